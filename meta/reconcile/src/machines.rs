//! Which addresses are on one machine.
//!
//! A machine is an IP address. Host names that lead to the same one are the same machine.

use std::collections::BTreeMap;
use std::net::IpAddr;

use codis_service::address::host_port;

use crate::server::{Observation, Polled};

/// What is known about host names.
#[derive(Debug, Clone, Default)]
pub struct Machines {
    /// The name of the machine, by its host names and its IP address.
    names: BTreeMap<String, String>,
}

/// All spellings of this machine's own address, and Unix sockets.
const LOCAL: &str = "localhost";

fn plain(host: &str) -> &str {
    if ["127.0.0.1", "::1"].contains(&host) { LOCAL } else { host }
}

fn host(address: &str) -> &str {
    host_port(address).map_or(LOCAL, |(host, _)| plain(host))
}

impl Machines {
    /// The machines of the servers that have ever answered a poll.
    #[must_use]
    pub fn polled(poll: &BTreeMap<String, Polled>) -> Self {
        Self::default().with(poll.iter().map(|(address, polled)| (address, &polled.last)))
    }

    /// Adds the machines on which these servers have answered.
    #[must_use]
    pub fn with<'a>(
        mut self,
        servers: impl IntoIterator<Item = (&'a String, &'a Observation)>,
    ) -> Self {
        for (address, seen) in servers {
            seen.peer.inspect(|peer| self.learn(address, peer.ip()));
        }
        self
    }

    /// Records where an address leads.
    pub fn learn(&mut self, address: &str, ip: IpAddr) {
        let (host, ip) = (host(address), ip.to_canonical().to_string());
        if host != plain(&ip) && !self.names.contains_key(host) {
            let name = self.names.entry(plain(&ip).to_owned()).or_insert(host.to_owned()).clone();
            self.names.insert(host.to_owned(), name);
        }
    }

    /// The name of the machine of an address.
    #[must_use]
    pub fn of<'a>(&'a self, address: &'a str) -> &'a str {
        let host = host(address);
        self.names.get(host).map_or(host, String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_one_ip_address_are_one_machine() {
        let mut machines = Machines::default();
        for (address, last) in [("a:1", 1), ("b:2", 1), ("c:1", 2), ("10.0.0.3:1", 3)] {
            machines.learn(address, [10, 0, 0, last].into());
        }
        let all = ["a:7", "b:2", "10.0.0.1:3", "c:1", "10.0.0.3:1", "[::1]:1", "/run/r.sock"];
        assert_eq!(all.map(|it| machines.of(it)), ["a", "a", "a", "c", "10.0.0.3", LOCAL, LOCAL]);
    }
}
