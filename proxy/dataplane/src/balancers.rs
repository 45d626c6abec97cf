//! Load balancers that name their clients with the PROXY protocol. The control thread reads the
//! header.

use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;

/// An address, or a range of them: an entry of `proxy_protocol_from`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Network {
    address: IpAddr,
    prefix_bits: u32,
}

impl Network {
    /// Parses `10.0.0.5` or `10.1.0.0/16`, or the same in IPv6.
    ///
    /// # Errors
    /// A sentence that says what is expected.
    pub fn parse(text: &str) -> Result<Self, String> {
        let wrong =
            || format!("\"{text}\" is not an IP address or a network, such as \"10.1.0.0/16\"");
        let (address, prefix) = text.split_once('/').map_or((text, None), |(a, p)| (a, Some(p)));
        let address = address.parse::<IpAddr>().map_err(|_| wrong())?.to_canonical();
        let (_, width) = bits(address);
        let prefix_bits = prefix.map_or(Some(width), |prefix| prefix.parse().ok());
        let prefix_bits = prefix_bits.filter(|bits| *bits <= width).ok_or_else(wrong)?;
        Ok(Self { address, prefix_bits })
    }

    /// Whether it includes an address.
    #[must_use]
    pub fn contains(self, address: IpAddr) -> bool {
        let ((own, width), (other, other_width)) =
            (bits(self.address), bits(address.to_canonical()));
        width == other_width && (own ^ other).unbounded_shr(width - self.prefix_bits) == 0
    }
}

/// An address as a number, and how many bits that has.
fn bits(address: IpAddr) -> (u128, u32) {
    match address {
        IpAddr::V4(address) => (address.to_bits().into(), 32),
        IpAddr::V6(address) => (address.to_bits(), 128),
    }
}

/// What a load balancer has sent first.
#[derive(Debug)]
pub enum Header {
    /// A valid header. It names no client if the load balancer itself connects.
    Read(OwnedFd, Option<SocketAddr>),
    /// Nothing: the connection has ended, as after a health check, or was never used.
    Nothing,
    /// No valid header, for this reason. The connection is closed.
    Invalid(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_contains_the_addresses_of_its_family_with_its_prefix() {
        for (network, address, is_inside) in [
            ("10.0.0.5", "10.0.0.5", true),
            ("10.0.0.5", "10.0.0.4", false),
            ("10.0.0.5", "::ffff:10.0.0.5", true),
            ("10.1.0.0/16", "10.1.255.9", true),
            ("10.1.0.0/16", "10.0.255.9", false),
            ("0.0.0.0/0", "192.0.2.1", true),
            ("0.0.0.0/0", "::1", false),
            ("::/0", "fd00::1", true),
            ("fd00::/8", "fdff::1", true),
            ("fd00::/8", "fe00::1", false),
        ] {
            let parsed = Network::parse(network).expect("a network");
            let found = parsed.contains(address.parse().expect("an address"));
            assert_eq!(found, is_inside, "{address} in {network}");
        }
        for wrong in ["", "balancer", "10.0.0.0/33", "10.0.0.0/", "10.0.0.5:80"] {
            assert!(Network::parse(wrong).is_err(), "{wrong}");
        }
    }
}
