//! Which addresses are on one machine.
//!
//! A machine is an IP address. Host names that lead to the same one are the same machine. A process
//! in a container has an address of its own, so it can announce the name of its machine.

use std::collections::BTreeMap;
use std::net::IpAddr;

use codis_service::address::host_port;

use crate::server::{Observation, Polled};

/// What is known about host names, and what processes announce.
#[derive(Debug, Clone, Default)]
pub struct Machines {
    /// The name of the machine, by its host names and its IP address.
    names: BTreeMap<String, String>,
    /// The announced names, by the address of the process and by the name in `names`. The second
    /// is for its neighbours that announce none.
    announced: BTreeMap<String, String>,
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
            seen.announced_machine().inspect(|name| self.announce(address, name));
        }
        self
    }

    /// Records where an address leads.
    pub fn learn(&mut self, address: &str, ip: IpAddr) {
        let (host, ip) = (host(address), ip.to_canonical().to_string());
        if host != plain(&ip) && !self.names.contains_key(host) {
            let name = self.names.entry(plain(&ip).to_owned()).or_insert(host.to_owned()).clone();
            if let Some(announced) = self.announced.get(plain(&ip)).cloned() {
                self.announced.entry(name.clone()).or_insert(announced);
            }
            self.names.insert(host.to_owned(), name);
        }
    }

    /// Records the name that the process at an address gives its machine, unless that is empty.
    pub fn announce(&mut self, address: &str, name: &str) {
        if !name.is_empty() {
            self.announced.entry(self.by_ip(address).to_owned()).or_insert(name.to_owned());
            self.announced.insert(address.to_owned(), name.to_owned());
        }
    }

    /// The name of the machine of an address.
    #[must_use]
    pub fn of<'a>(&'a self, address: &'a str) -> &'a str {
        let by_ip = self.by_ip(address);
        self.announced.get(address).or(self.announced.get(by_ip)).map_or(by_ip, String::as_str)
    }

    fn by_ip<'a>(&'a self, address: &'a str) -> &'a str {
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

    #[test]
    fn an_announced_machine_also_holds_for_silent_neighbours() {
        let mut machines = Machines::default();
        machines.announce("10.0.0.1:1", "one");
        machines.announce("10.0.0.1:2", "two");
        machines.announce("10.0.0.2:1", "one");
        machines.announce("10.0.0.3:1", "");
        machines.learn("a:1", [10, 0, 0, 2].into());
        let all = ["10.0.0.1:1", "10.0.0.1:2", "10.0.0.2:7", "a:1", "10.0.0.3:1"];
        assert_eq!(all.map(|it| machines.of(it)), ["one", "two", "one", "one", "10.0.0.3"]);
    }
}
