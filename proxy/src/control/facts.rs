//! Facts that do not change while the process runs: its identity, its addresses, its start time.

use codis_conventions::identity::{TOKEN_BYTES, TOKEN_DIGITS};
use codis_dataplane::config::ProxyConfig;
use codis_proto::link::v1::Peer;
use codis_service::address::{self, host_port};
use codis_service::compat::time_text;
use codis_service::hex::hex;
use parking_lot::Mutex;
use serde::Serialize;
use sha2::{Digest, Sha256};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use time::OffsetDateTime;
use tokio::time::Instant;

/// The version of this proxy.
pub const CODIS_VERSION: &str = env!("CARGO_PKG_VERSION");

/// Identifies a proxy within its product: 32 hexadecimal digits. All parts of the process share it,
/// because it changes if another process turns out to use the same token.
#[derive(Debug, Clone)]
pub struct SharedToken(Arc<Mutex<String>>);

impl SharedToken {
    fn new(token: &str) -> Self {
        Self(Arc::new(Mutex::new(token.to_owned())))
    }

    /// The token.
    #[must_use]
    pub fn get(&self) -> String {
        // No panic can leave the data under this lock half changed.
        self.0.lock().clone()
    }

    /// Replaces the token.
    pub fn set(&self, token: &str) {
        token.clone_into(&mut self.0.lock());
    }

    /// A new random token.
    #[must_use]
    pub fn draw() -> String {
        random_hex(TOKEN_BYTES)
    }
}

/// Facts about this process, gathered once at start.
#[derive(Debug, Clone)]
pub struct Facts {
    /// Where the leader of the metadata group is published, if a flag says so.
    pub coordinator: Option<codis_member::coordinator::Coordinator>,
    /// The first digits of `run_id`, which is random. A proxy that follows a metadata group uses
    /// the token in its data directory instead, any other proxy [`Self::lasting_token`].
    pub token: SharedToken,
    /// Identifies this process to the metadata group and to servers: the first 16 digits of
    /// `run_id` as a number.
    pub process: u64,
    /// Redis's id for one run of a server: 40 random hexadecimal digits.
    pub run_id: String,
    /// When the process started.
    pub started: OffsetDateTime,
    /// The same moment on the monotonic clock, to measure the uptime.
    pub started_at: Instant,
    /// The machine's name.
    pub hostname: String,
    /// The address of the admin pages for others: as bound, unless [`Self::shown_as`] replaces it.
    pub admin_addr: String,
    /// The address for clients, in the same way: `ip:port`, or a path.
    pub proxy_addr: String,
    /// The address for clients that use TLS, in the same way. Empty if there is none.
    pub proxy_tls_addr: String,
    /// The addresses that other proxies tell their clients.
    pub peer: Peer,
    /// The process id.
    pub pid: u32,
    /// The working directory.
    pub pwd: String,
    /// The operating system: name, release and machine, as `uname -srm` prints them.
    pub os: String,
    /// Like `os`, with the machine's name and the kernel's build, as `uname -a` prints it.
    pub sys: String,
    /// The path of the running program.
    pub executable: String,
    /// The configuration file; empty without one.
    pub config_file: String,
    /// The number of shards.
    pub shards: usize,
    /// The name of the socket driver.
    pub multiplexing: &'static str,
}

impl Facts {
    /// Gathers the facts of this process. `admin` and `proxy` are the addresses as bound, and
    /// `multiplexing` is the name of the socket driver.
    #[must_use]
    pub fn gather(
        admin: SocketAddr,
        proxy: &str,
        (shards, multiplexing): (usize, &'static str),
        config_file: Option<&Path>,
    ) -> Self {
        let uname = rustix::system::uname();
        let text = |name: &std::ffi::CStr| name.to_string_lossy().into_owned();
        let (os, host) = (text(uname.sysname()), text(uname.nodename()));
        let (release, machine) = (text(uname.release()), text(uname.machine()));
        let run_id = random_hex(20);
        let path = |path: std::io::Result<std::path::PathBuf>| {
            path.map(|path| path.display().to_string()).unwrap_or_default()
        };
        Self {
            token: SharedToken::new(&run_id[..TOKEN_DIGITS]),
            process: u64::from_str_radix(&run_id[..16], 16).expect("they are hexadecimal digits"),
            run_id,
            started: OffsetDateTime::now_utc(),
            started_at: Instant::now(),
            admin_addr: reachable(admin, &host),
            proxy_addr: proxy.parse().map_or_else(|_| proxy.to_owned(), |ip| reachable(ip, &host)),
            proxy_tls_addr: String::new(),
            peer: Peer::default(),
            coordinator: None,
            pid: std::process::id(),
            pwd: path(std::env::current_dir()),
            os: format!("{os} {release} {machine}"),
            sys: format!("{os} {host} {release} {} {machine}", text(uname.version())),
            hostname: host,
            executable: path(std::env::current_exe()),
            config_file: config_file.map(|path| path.display().to_string()).unwrap_or_default(),
            shards,
            multiplexing,
        }
    }

    /// A token that stays the same after a restart, made from the machine's name and the addresses.
    /// Codis's dashboard recognizes a restarted proxy by its token.
    #[must_use]
    pub fn lasting_token(&self) -> String {
        let Self { hostname, proxy_addr, admin_addr, .. } = self;
        let digest = Sha256::digest(format!("{hostname} {proxy_addr} {admin_addr}"));
        hex(&digest[..TOKEN_BYTES])
    }

    /// Replaces the addresses that are shown, where given. This is for a proxy that others do not
    /// reach at its bound addresses.
    #[must_use]
    pub fn shown_as(mut self, admin: Option<&str>, proxy: Option<&str>) -> Self {
        if let Some(admin) = admin {
            admin.clone_into(&mut self.admin_addr);
        }
        if let Some(proxy) = proxy {
            proxy.clone_into(&mut self.proxy_addr);
            // TLS has the same host, and its own port.
            if let (Ok((host, _)), Some((_, port))) =
                (host_port(proxy), self.proxy_tls_addr.rsplit_once(':'))
            {
                self.proxy_tls_addr = address::join(host, port);
            }
        }
        self
    }

    /// Sets the address for clients that use TLS, given the `bound` one. Empty if there is none.
    #[must_use]
    pub fn with_tls_at(mut self, bound: &str) -> Self {
        let shown = bound.parse().map(|ip| reachable(ip, &self.hostname));
        self.proxy_tls_addr = shown.unwrap_or_default();
        self
    }

    /// The port that clients connect to; 0 for a unix socket.
    #[must_use]
    pub fn tcp_port(&self) -> u16 {
        let port = self.proxy_addr.rsplit_once(':').map(|(_, port)| port.parse());
        port.and_then(Result::ok).unwrap_or(0)
    }

    /// Seconds since the start.
    #[must_use]
    pub fn uptime_s(&self) -> u64 {
        self.started_at.elapsed().as_secs()
    }

    /// The proxy's identity, which Codis's pages call its model.
    #[must_use]
    pub fn model(&self, config: &ProxyConfig) -> Model<'_> {
        Model {
            token: self.token.get(),
            start_time: time_text(self.started),
            admin_addr: &self.admin_addr,
            proto_type: config.proto_type.to_string(),
            proxy_addr: &self.proxy_addr,
            product_name: config.product_name.clone(),
            pid: self.pid,
            pwd: &self.pwd,
            sys: &self.sys,
            hostname: &self.hostname,
            datacenter: config.proxy_datacenter.clone(),
        }
    }
}

/// The identity of a proxy, with Codis's keys in Codis's order.
#[derive(Debug, Serialize)]
pub struct Model<'a> {
    token: String,
    start_time: String,
    admin_addr: &'a str,
    proto_type: String,
    proxy_addr: &'a str,
    product_name: String,
    pid: u32,
    pwd: &'a str,
    sys: &'a str,
    hostname: &'a str,
    datacenter: String,
}

impl Model<'_> {
    /// The time when the process started, as Codis writes it.
    pub(crate) fn start_time(&self) -> &str {
        &self.start_time
    }
}

/// The address at which others reach a socket bound to `bound`: "any address" becomes the machine's
/// name.
fn reachable(bound: SocketAddr, hostname: &str) -> String {
    if bound.ip().is_unspecified() && !hostname.is_empty() {
        format!("{hostname}:{}", bound.port())
    } else {
        bound.to_string()
    }
}

/// `bytes` random bytes in hexadecimal.
fn random_hex(bytes: usize) -> String {
    let mut random = vec![0_u8; bytes];
    // The kernel's generator fails only if seccomp forbids it. The user-space generator is good
    // enough for a unique id.
    if rustix::rand::getrandom(&mut random, rustix::rand::GetRandomFlags::empty()) != Ok(bytes) {
        fastrand::Rng::new().fill(&mut random);
    }
    hex(&random)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn facts(admin: &str, proxy: &str) -> Facts {
        Facts::gather(admin.parse().expect("an address"), proxy, (1, "io_uring"), None)
    }

    #[test]
    fn each_run_has_its_own_token() {
        let (one, other) =
            (facts("127.0.0.1:1", "/run/x.sock"), facts("127.0.0.1:1", "/run/x.sock"));
        assert_eq!(one.token.get().len(), 32);
        assert_eq!(one.run_id.len(), 40);
        assert!(one.run_id.bytes().all(|byte| byte.is_ascii_hexdigit()));
        assert_ne!(one.token.get(), other.token.get());
        assert!(one.run_id.starts_with(&format!("{:016x}", one.process)));
    }

    #[test]
    fn a_permanent_token_depends_only_on_the_addresses() {
        let token = |admin, proxy| facts(admin, proxy).lasting_token();
        let one = token("127.0.0.1:1", "127.0.0.1:2");
        assert_eq!((one.len(), &one), (32, &token("127.0.0.1:1", "127.0.0.1:2")));
        assert_ne!(one, token("127.0.0.1:1", "127.0.0.1:3"));
    }

    #[test]
    fn a_wildcard_address_is_shown_with_the_name_of_the_machine() {
        let facts = facts("0.0.0.0:11080", "[::]:19000");
        assert_eq!(facts.admin_addr, format!("{}:11080", facts.hostname));
        assert_eq!(facts.proxy_addr, format!("{}:19000", facts.hostname));
        assert_eq!(facts.tcp_port(), 19_000);
    }

    #[test]
    fn advertised_addresses_replace_the_bound_ones() {
        let bound = facts("127.0.0.1:11080", "127.0.0.1:19000");
        let shown = bound.shown_as(Some("10.0.0.5:1"), None);
        assert_eq!(
            (shown.admin_addr.as_str(), shown.proxy_addr.as_str()),
            ("10.0.0.5:1", "127.0.0.1:19000")
        );
    }

    #[test]
    fn a_unix_socket_has_no_port() {
        assert_eq!(facts("127.0.0.1:1", "/run/codis.sock").tcp_port(), 0);
        assert_eq!(facts("127.0.0.1:1", "127.0.0.1:19000").tcp_port(), 19_000);
    }

    #[test]
    fn times_are_formatted_as_in_golang() {
        let at =
            OffsetDateTime::from_unix_timestamp_nanos(1_795_373_592_093_250_565).expect("a time");
        assert_eq!(time_text(at), "2026-11-22 18:53:12.093250565 +0000 UTC");
    }
}
