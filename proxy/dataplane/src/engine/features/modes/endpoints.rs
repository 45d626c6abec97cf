//! The kinds of addresses that a client can ask for in MOVING. A proxy announces one address, so a
//! client that asks for another kind gets none.

use crate::peers::Endpoint;
use std::net::IpAddr;

/// The last labels of names that only a private network resolves.
const PRIVATE_DOMAINS: [&str; 6] = ["internal", "lan", "local", "localdomain", "localhost", "svc"];

/// A value of `moving-endpoint-type` other than `none`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct EndpointType {
    /// The client has connected to a public address.
    is_external: bool,
    /// It needs a host name, usually to verify a certificate.
    is_name: bool,
}

impl EndpointType {
    pub(super) const ALL: [(&str, Self); 4] = [
        ("internal-ip", Self { is_external: false, is_name: false }),
        ("internal-fqdn", Self { is_external: false, is_name: true }),
        ("external-ip", Self { is_external: true, is_name: false }),
        ("external-fqdn", Self { is_external: true, is_name: true }),
    ];

    /// Whether an address is of this kind, for a client at `client`.
    pub(super) fn fits(self, endpoint: &Endpoint, client: IpAddr) -> bool {
        let address = endpoint.host.parse::<IpAddr>().ok();
        if self.is_name != address.is_none() {
            return false;
        }
        // node-redis takes loopback for a public network.
        if endpoint.is_loopback() {
            return client.is_loopback();
        }
        let is_private_name = || {
            let domain = endpoint.host.rsplit_once('.').map(|(_, domain)| domain);
            domain.is_none_or(|domain| PRIVATE_DOMAINS.contains(&domain))
        };
        match (self.is_external, address) {
            (false, address) => address.is_none_or(is_private),
            // A connection to a public address from a private one has come through a gateway.
            (true, _) if is_private(client) => false,
            (true, Some(address)) => !is_private(address),
            (true, None) => !is_private_name(),
        }
    }
}

fn is_private(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => {
            // RFC 6598, which some clouds use for pods.
            let is_shared = matches!(address.octets(), [100, 64..=127, ..]);
            address.is_private() || address.is_loopback() || address.is_link_local() || is_shared
        }
        IpAddr::V6(address) => {
            address.is_loopback() || address.is_unique_local() || address.is_unicast_link_local()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_fits_only_the_kind_that_it_is() {
        for (host, client, kinds) in [
            ("10.0.0.2", "10.0.0.9", "internal-ip"),
            ("10.0.0.2", "198.51.100.9", "internal-ip"),
            ("fd00::2", "fd00::9", "internal-ip"),
            ("198.51.100.2", "198.51.100.9", "external-ip"),
            ("198.51.100.2", "10.0.0.9", ""),
            ("proxy-2", "198.51.100.9", "internal-fqdn"),
            ("proxy-2.codis.svc", "198.51.100.9", "internal-fqdn"),
            ("proxy-2.example.com", "10.0.0.9", "internal-fqdn"),
            ("proxy-2.example.com", "198.51.100.9", "internal-fqdn external-fqdn"),
            ("127.0.0.3", "127.0.0.1", "internal-ip external-ip"),
            ("127.0.0.3", "10.0.0.9", ""),
        ] {
            let endpoint = Endpoint { host: host.into(), port: 1 };
            let client = client.parse().expect("an address");
            let fitting = EndpointType::ALL.iter().filter(|it| it.1.fits(&endpoint, client));
            assert_eq!(fitting.map(|it| it.0).collect::<Vec<_>>().join(" "), kinds, "{host}");
        }
    }
}
