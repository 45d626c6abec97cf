//! The address that the proxy listens on.

use super::ProxyConfig;
use crate::address::host_port;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::path::PathBuf;

/// The kind of socket that the proxy listens on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum ProtoType {
    /// TCP over IPv4 or IPv6, depending on the address.
    Tcp,
    /// TCP over IPv4.
    #[default]
    Tcp4,
    /// TCP over IPv6.
    Tcp6,
    /// A unix socket; the address is its path.
    Unix,
}

codis_service::choices! {
    ProtoType { Tcp = "tcp", Tcp4 = "tcp4", Tcp6 = "tcp6", Unix = "unix" }
    needs: "one of \"tcp\", \"tcp4\", \"tcp6\", \"unix\"",
    unknown: |text| format!("\"{text}\" is not one of \"tcp\", \"tcp4\", \"tcp6\", \"unix\""),
}

/// The address for clients: `proto_type` and `proxy_addr` together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Listen {
    /// A TCP port.
    Tcp {
        /// Which addresses to use if `host` has several.
        proto: ProtoType,
        /// A name, an address, or empty for all addresses of this machine.
        host: String,
        /// The port; 0 lets the system choose.
        port: u16,
    },
    /// A unix socket.
    Unix(PathBuf),
}

/// The longest path of a unix socket, without the terminating zero byte (`sun_path`).
const UNIX_PATH_MAX: usize = 107;

impl Listen {
    /// Parses `addr` as an address of type `proto`.
    ///
    /// # Errors
    /// What is wrong, as the end of "`key`: ...".
    pub fn parse(proto: ProtoType, addr: &str) -> Result<Self, String> {
        if proto == ProtoType::Unix {
            return match addr.len() {
                0 => Err("is empty; proto_type \"unix\" needs the path of a socket".into()),
                1..=UNIX_PATH_MAX => Ok(Self::Unix(addr.into())),
                _ => Err(format!(
                    "\"{addr}\" is longer than a unix socket's path can be (107 bytes)"
                )),
            };
        }
        let (host, port) = host_port(addr)?;
        let ip = host.parse::<IpAddr>().ok();
        match (proto, ip) {
            (ProtoType::Tcp4, Some(IpAddr::V6(_))) => {
                Err(format!("\"{addr}\" is an IPv6 address, and proto_type \"tcp4\" needs IPv4"))
            }
            (ProtoType::Tcp6, Some(IpAddr::V4(_))) => {
                Err(format!("\"{addr}\" is an IPv4 address, and proto_type \"tcp6\" needs IPv6"))
            }
            _ => Ok(Self::Tcp { proto, host: host.to_owned(), port }),
        }
    }

    /// The addresses to try in order until one can be bound; none for a unix socket.
    ///
    /// # Errors
    /// The name could not be resolved, or has no address of the type in `proto_type`.
    pub fn addresses(&self) -> io::Result<Vec<SocketAddr>> {
        let Self::Tcp { proto, host, port } = self else {
            return Ok(Vec::new());
        };
        let wanted = |address: &SocketAddr| match proto {
            ProtoType::Tcp4 => address.is_ipv4(),
            ProtoType::Tcp6 => address.is_ipv6(),
            _ => true,
        };
        let all: Vec<SocketAddr> = if host.is_empty() {
            // IPv6 first, because such a socket also accepts IPv4 clients unless the system forbids
            // it.
            vec![(Ipv6Addr::UNSPECIFIED, *port).into(), (Ipv4Addr::UNSPECIFIED, *port).into()]
        } else {
            (host.as_str(), *port).to_socket_addrs()?.collect()
        };
        let chosen: Vec<SocketAddr> = all.into_iter().filter(wanted).collect();
        if chosen.is_empty() {
            let why = format!("{host} has no address that proto_type \"{proto}\" can use");
            return Err(io::Error::new(io::ErrorKind::AddrNotAvailable, why));
        }
        Ok(chosen)
    }
}

impl ProxyConfig {
    /// The address for clients.
    ///
    /// # Errors
    /// As [`Listen::parse`]. This cannot fail for a loaded configuration, because loading checks
    /// it.
    pub fn listen(&self) -> Result<Listen, String> {
        Listen::parse(self.proto_type, &self.proxy_addr)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_of_the_other_family_is_refused() {
        assert_eq!(
            Listen::parse(ProtoType::Tcp4, "[::1]:1"),
            Err("\"[::1]:1\" is an IPv6 address, and proto_type \"tcp4\" needs IPv4".into())
        );
        assert_eq!(
            Listen::parse(ProtoType::Tcp6, "127.0.0.1:1"),
            Err("\"127.0.0.1:1\" is an IPv4 address, and proto_type \"tcp6\" needs IPv6".into())
        );
        assert!(Listen::parse(ProtoType::Tcp, "[::1]:1").is_ok());
    }

    #[test]
    fn an_empty_host_means_every_address_of_the_family() {
        let addresses = |proto| {
            let listen = Listen::parse(proto, ":7").expect("an address");
            listen.addresses().expect("no name to resolve")
        };
        let v4: SocketAddr = "0.0.0.0:7".parse().expect("an address");
        let v6: SocketAddr = "[::]:7".parse().expect("an address");
        assert_eq!(addresses(ProtoType::Tcp4), [v4]);
        assert_eq!(addresses(ProtoType::Tcp6), [v6]);
        assert_eq!(addresses(ProtoType::Tcp), [v6, v4]);
    }

    #[test]
    fn a_unix_socket_has_a_path_that_the_system_can_hold() {
        assert_eq!(
            Listen::parse(ProtoType::Unix, "/run/proxy.sock"),
            Ok(Listen::Unix("/run/proxy.sock".into()))
        );
        assert!(Listen::parse(ProtoType::Unix, "").is_err());
        assert!(Listen::parse(ProtoType::Unix, &"x".repeat(108)).is_err());
    }
}
