//! The clients that write a key, as the samples show them.

use crate::clients::address;
use codis_proto::link::v1::KeyWriter;
use std::cmp::Reverse;
use std::net::{IpAddr, SocketAddr};

/// How many clients are counted for each key, and how many of them are reported.
const WRITERS_MAX: usize = 8;
const LIST_MAX: usize = 3;

/// How many bytes of a client's name are kept.
const NAME_BYTES_MAX: usize = 64;

/// A client that writes. Many clients use several connections, or a new one for each request. So
/// all connections from one host with the same name are one client.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Writer {
    /// `None` over a unix socket.
    host: Option<IpAddr>,
    name: Box<str>,
}

impl Writer {
    pub(super) fn new(peer: Option<SocketAddr>, name: &str) -> Self {
        let name = name.get(..NAME_BYTES_MAX).unwrap_or(name);
        Self { host: peer.map(|peer| peer.ip()), name: name.into() }
    }
}

#[derive(Debug)]
struct Count {
    writer: Writer,
    writes: u64,
    /// The part of `writes` that was inherited from the replaced client.
    inherited: u64,
}

/// Counts the clients that write a key, in the same way as [`HotKeys`](super::keys::HotKeys) counts
/// keys.
#[derive(Debug, Default)]
pub(super) struct Writers(Vec<Count>);

impl Writers {
    /// Counts a sample that stands for this many writes.
    pub(super) fn count(&mut self, writer: Writer, writes: u64) {
        if let Some(known) = self.0.iter_mut().find(|known| known.writer == writer) {
            known.writes += writes;
            return;
        }
        let mut inherited = 0;
        if self.0.len() >= WRITERS_MAX
            && let Some(least) = (0..self.0.len()).min_by_key(|place| self.0[*place].writes)
        {
            inherited = self.0.swap_remove(least).writes;
        }
        self.0.push(Count { writer, writes: inherited + writes, inherited });
    }

    /// Halves the counts this many times.
    pub(super) fn halve(&mut self, times: u32) {
        self.0.retain_mut(|count| {
            count.writes >>= times;
            count.inherited >>= times;
            count.writes > 0
        });
    }

    /// The clients that write most, the most frequent first. `per_s` converts writes to a rate.
    pub(super) fn most(&self, per_s: impl Fn(u64) -> u64) -> Vec<KeyWriter> {
        let one = |count: &Count| KeyWriter {
            host: count.writer.host.map_or_else(|| address(None), |host| host.to_string()),
            name: count.writer.name.to_string(),
            ops_per_s: per_s(count.writes - count.inherited),
        };
        let mut most: Vec<KeyWriter> = self.0.iter().map(one).collect();
        most.retain(|writer| writer.ops_per_s > 0);
        most.sort_by_key(|writer| Reverse(writer.ops_per_s));
        most.truncate(LIST_MAX);
        most
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn writer(address: &str, name: &str) -> Writer {
        Writer::new(Some(address.parse().expect("an address")), name)
    }

    #[test]
    fn the_connections_of_a_host_with_the_same_name_are_one_client() {
        let mut writers = Writers::default();
        for port in 1..=30 {
            writers.count(writer(&format!("10.0.0.1:{port}"), "cart"), 1);
            if port % 2 == 0 {
                writers.count(writer(&format!("10.0.0.1:{port}"), "stock"), 1);
            }
            if port % 3 == 0 {
                writers.count(Writer::new(None, ""), 1);
            }
        }
        let most = writers.most(|writes| writes);
        let shown = |one: &KeyWriter| format!("{} {} {}", one.host, one.name, one.ops_per_s);
        let shown: Vec<String> = most.iter().map(shown).collect();
        assert_eq!(shown, ["10.0.0.1 cart 30", "10.0.0.1 stock 15", "unix:0  10"]);
    }

    #[test]
    fn the_most_frequent_client_is_found_among_more_clients_than_are_counted() {
        let mut writers = Writers::default();
        for sample in 0..400 {
            let host = if sample % 4 == 0 { 0 } else { 1 + sample % 200 };
            writers.count(writer(&format!("10.0.0.{host}:1"), &"n".repeat(100)), 1);
        }
        assert_eq!(writers.0.len(), WRITERS_MAX);
        let most = writers.most(|writes| writes);
        assert_eq!((most.len(), &*most[0].host), (LIST_MAX, "10.0.0.0"));
        assert_eq!(most[0].name.len(), NAME_BYTES_MAX);
    }
}
