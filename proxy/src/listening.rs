//! The sockets that a proxy listens on. They are bound by the proxy itself, or handed over by its
//! predecessor ([`crate::successor`]).

use crate::successor::{Inheritance, Named};
use codis_dataplane::clients::{Entrance, Port};
use codis_dataplane::config::{Listen, ProtoType, ProxyConfig};
use codis_service::protected::OpenPort;
use socket2::{Domain, SockAddr, Socket, Type};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::time::Duration;

/// The most connections that the kernel queues until they are accepted.
const LISTEN_BACKLOG: i32 = 4096;

/// A socket that clients connect to.
#[derive(Debug)]
pub struct Listener {
    /// The setting that has its address.
    pub key: &'static str,
    /// The value of that setting. The socket is inherited only if it is unchanged.
    setting: String,
    /// The socket.
    pub socket: OwnedFd,
    /// Its address: `ip:port` as bound, or the path of a unix socket.
    pub bound: String,
    /// What its clients get.
    pub entrance: Entrance,
}

/// The sockets.
#[derive(Debug)]
pub struct Listening {
    /// `proxy_addr`, and the further addresses for clients that are set.
    pub clients: Vec<Listener>,
    /// `admin_addr`.
    pub admin: TcpListener,
}

impl Listening {
    /// Listens on the addresses in `config`. Sockets in `inheritance` are used if they are for the
    /// same addresses.
    ///
    /// # Errors
    /// A sentence that names the setting, and says what to do.
    pub fn open(config: &ProxyConfig, inheritance: &mut Inheritance) -> Result<Self, String> {
        let (cluster, sentinel) = (&config.proxy_cluster_addr, &config.proxy_sentinel_addr);
        let further = [
            ("proxy_tls_addr", &config.proxy_tls_addr, Port::Ordinary, true),
            ("proxy_cluster_addr", cluster, Port::Cluster, config.proxy_cluster_tls),
            ("proxy_sentinel_addr", sentinel, Port::Sentinel, config.proxy_sentinel_tls),
        ];
        let mut clients = Vec::new();
        for (key, address, port, is_encrypted) in further {
            let (socket, bound) = match inheritance.take(key, address) {
                _ if address.is_empty() => continue,
                Some(socket) => inherited(socket, address),
                None => listen_further(key, address)?,
            };
            let entrance = Entrance { port, is_encrypted, ..Entrance::default() };
            clients.push(Listener { key, setting: address.clone(), socket, bound, entrance });
        }
        let admin = match inheritance.take("admin_addr", &config.admin_addr) {
            Some(socket) => inherited_admin(config, socket.into())?,
            None => listen_admin(config)?,
        };
        // Last: whoever can connect to `proxy_addr` may expect the others to listen, too.
        let (key, setting) = ("proxy_addr", client_address(config));
        let (socket, bound) = match inheritance.take(key, &setting) {
            Some(socket) => inherited(socket, &config.proxy_addr),
            None => listen(config)?,
        };
        clients.push(Listener { key, setting, socket, bound, entrance: Entrance::default() });
        Ok(Self { clients, admin })
    }

    /// The address of the setting `key`, as bound. Empty if it is not set.
    #[must_use]
    pub fn bound(&self, key: &str) -> String {
        let listener = self.clients.iter().find(|listener| listener.key == key);
        listener.map(|listener| listener.bound.clone()).unwrap_or_default()
    }

    /// Copies of the sockets, each with the name and the value of its setting.
    ///
    /// # Errors
    /// No file descriptor is free.
    pub fn copies(&self, config: &ProxyConfig) -> io::Result<Vec<Named>> {
        let admin = self.admin.as_fd().try_clone_to_owned()?;
        let mut copies = vec![("admin_addr", config.admin_addr.clone(), admin)];
        for Listener { key, setting, socket, .. } in &self.clients {
            copies.push((key, setting.clone(), socket.try_clone()?));
        }
        Ok(copies)
    }
}

/// What identifies the listener of `proxy_addr`: a socket is inherited only if this is unchanged.
fn client_address(config: &ProxyConfig) -> String {
    format!("{} {}", config.proto_type, config.proxy_addr)
}

/// An inherited socket, and its address as bound. That of a unix socket is the `configured` one.
fn inherited(socket: OwnedFd, configured: &str) -> (OwnedFd, String) {
    let address = socket2::SockRef::from(&socket).local_addr().ok();
    let address = address.and_then(|address| address.as_socket());
    (socket, address.map_or_else(|| configured.to_owned(), |address| address.to_string()))
}

/// The error for an address that cannot be listened on, with a hint what to do.
fn cannot_listen(key: &str, address: &str, error: &io::Error) -> String {
    use std::io::ErrorKind;
    let hint = match error.kind() {
        ErrorKind::AddrInUse => "; another process listens there (ss -ltnp shows which)",
        ErrorKind::AddrNotAvailable => "; this machine has no such address (ip addr shows its own)",
        ErrorKind::PermissionDenied => {
            "; ports below 1024 need root or CAP_NET_BIND_SERVICE, a unix socket needs a writable \
             folder"
        }
        _ => "",
    };
    format!("cannot listen on {key} {address}: {error}{hint}")
}

/// Where to listen for the admin pages. In protected mode without `product_auth`, only this machine
/// can reach them, because anybody could make their calls.
fn admin_addresses(config: &ProxyConfig) -> Result<Vec<SocketAddr>, String> {
    let addresses = Listen::parse(ProtoType::Tcp, &config.admin_addr)?.addresses();
    let addresses =
        addresses.map_err(|error| cannot_listen("admin_addr", &config.admin_addr, &error))?;
    if config.protected_mode && config.product_auth.is_empty() {
        let port = OpenPort { address_key: "admin_addr", password_key: "product_auth" };
        return port.protect(addresses);
    }
    Ok(addresses)
}

fn listen_admin(config: &ProxyConfig) -> Result<TcpListener, String> {
    TcpListener::bind(&admin_addresses(config)?[..])
        .map_err(|error| cannot_listen("admin_addr", &config.admin_addr, &error))
}

/// Checks that the predecessor's socket can be reached by those whom the settings allow.
fn inherited_admin(config: &ProxyConfig, admin: TcpListener) -> Result<TcpListener, String> {
    let bound = admin.local_addr().map_err(|error| format!("admin_addr: {error}"))?;
    if admin_addresses(config)?.iter().any(|address| address.ip() == bound.ip()) {
        return Ok(admin);
    }
    Err(format!(
        "admin_addr: the running process listens on {bound}, which no longer fits product_auth and \
         protected_mode: stop the proxy and start it again"
    ))
}

/// Listens on `proxy_addr`. Returns the address as bound.
fn listen(config: &ProxyConfig) -> Result<(OwnedFd, String), String> {
    let refused = |error: io::Error| cannot_listen("proxy_addr", &config.proxy_addr, &error);
    let listen = config.listen()?;
    if let Listen::Unix(path) = &listen {
        return listen_unix(path).map_err(refused).map(|fd| (fd, path.display().to_string()));
    }
    listen_tcp(&listen, config.proto_type).map_err(refused)
}

/// Listens on a further address for clients. Returns the address as bound.
fn listen_further(key: &str, address: &str) -> Result<(OwnedFd, String), String> {
    let bound = listen_tcp(&Listen::parse(ProtoType::Tcp, address)?, ProtoType::Tcp);
    bound.map_err(|error| cannot_listen(key, address, &error))
}

/// Listens on the first address that can be bound, and returns it as bound.
fn listen_tcp(listen: &Listen, proto: ProtoType) -> io::Result<(OwnedFd, String)> {
    let mut last = None;
    for address in listen.addresses()? {
        match bind_tcp(&SockAddr::from(address), proto) {
            Ok(socket) => {
                let bound = socket.local_addr()?.as_socket();
                let bound = bound.as_ref().map_or_else(String::new, SocketAddr::to_string);
                return Ok((socket.into(), bound));
            }
            Err(error) => last = Some(error),
        }
    }
    Err(last.unwrap_or_else(|| io::Error::other("the host name has no address")))
}

fn bind_tcp(address: &SockAddr, proto: ProtoType) -> io::Result<Socket> {
    let socket = Socket::new(address.domain(), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    if address.domain() == Domain::IPV6 {
        socket.set_only_v6(proto == ProtoType::Tcp6)?;
    }
    socket.bind(address)?;
    socket.listen(LISTEN_BACKLOG)?;
    Ok(socket)
}

/// Listens on a unix socket. A socket file that nobody listens on was left by a killed process and
/// is replaced. Any other file at that path stays.
fn listen_unix(path: &Path) -> io::Result<OwnedFd> {
    let address = SockAddr::unix(path)?;
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    let is_socket = std::fs::symlink_metadata(path).is_ok_and(|file| file.file_type().is_socket());
    if is_socket {
        let probe = Socket::new(Domain::UNIX, Type::STREAM, None)?;
        match probe.connect_timeout(&address, Duration::from_secs(1)) {
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                std::fs::remove_file(path)?;
            }
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                return Err(error);
            }
            // A process listens there. It may be too busy to answer.
            _ => return Err(io::ErrorKind::AddrInUse.into()),
        }
    }
    socket.bind(&address)?;
    socket.listen(LISTEN_BACKLOG)?;
    Ok(socket.into())
}
