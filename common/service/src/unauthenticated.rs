//! Limits the connections of unauthenticated clients.
//!
//! A port cannot tell an operator from a stranger before the first request, so all of them are
//! accepted. Beyond the limit, the address with the most connections loses its oldest one. Clients
//! that hold connections open for nothing push out their own connections.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv6Addr};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{AbortHandle, JoinHandle, JoinSet};

/// The connections of unauthenticated clients, each with the value that ends it.
#[derive(Debug)]
pub struct Unauthenticated<T> {
    all_max: usize,
    by_address_max: usize,
    next: u64,
    /// In the order in which they arrived.
    open: BTreeMap<u64, (IpAddr, T)>,
}

impl<T> Unauthenticated<T> {
    /// Allows at most `all_max` connections at a time, and at most `by_address_max` per address.
    #[must_use]
    pub fn new(all_max: usize, by_address_max: usize) -> Self {
        Self { all_max, by_address_max, next: 0, open: BTreeMap::new() }
    }

    /// Adds a connection. Returns its number, and the connection to end if there are too many.
    pub fn come(&mut self, from: IpAddr, connection: T) -> (u64, Option<T>) {
        let from = place(from);
        let held = self.held();
        let victim = if held.get(&from).is_some_and(|held| *held >= self.by_address_max) {
            Some(from)
        } else if self.open.len() >= self.all_max {
            held.into_iter().max_by_key(|(_, held)| *held).map(|(from, _)| from)
        } else {
            None
        };
        let ended = victim.and_then(|victim| self.end_oldest(victim));
        self.next += 1;
        self.open.insert(self.next, (from, connection));
        (self.next, ended)
    }

    /// Removes a connection that has ended, or whose client has authenticated.
    pub fn forget(&mut self, number: u64) -> Option<T> {
        self.open.remove(&number).map(|(_, connection)| connection)
    }

    fn held(&self) -> BTreeMap<IpAddr, usize> {
        let mut held = BTreeMap::new();
        for (from, _) in self.open.values() {
            *held.entry(*from).or_default() += 1;
        }
        held
    }

    fn end_oldest(&mut self, victim: IpAddr) -> Option<T> {
        let oldest = self.open.iter().find(|(_, (from, _))| *from == victim).map(|(at, _)| *at);
        self.forget(oldest?)
    }
}

/// The unit that connections are counted by: an IPv4 address, or an IPv6 /64 network, because one
/// machine may have any number of addresses in it.
fn place(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) if !address.is_loopback() => {
            Ipv6Addr::from_bits(address.to_bits() & !u128::from(u64::MAX)).into()
        }
        address => address,
    }
}

/// A port whose clients never authenticate, with one task per connection.
#[derive(Debug)]
pub struct Acceptor {
    listener: TcpListener,
    open: Unauthenticated<AbortHandle>,
    ended: JoinSet<u64>,
}

impl Acceptor {
    /// Accepts from `listener`, with the limits of [`Unauthenticated::new`].
    #[must_use]
    pub fn new(listener: TcpListener, all_max: usize, by_address_max: usize) -> Self {
        let open = Unauthenticated::new(all_max, by_address_max);
        Self { listener, open, ended: JoinSet::new() }
    }

    /// Passes each connection to `spawn`, until accepting fails. It may be cancelled at any time.
    pub async fn run(&mut self, spawn: impl Fn(TcpStream) -> JoinHandle<()>) -> io::Error {
        loop {
            let (stream, from) = tokio::select! {
                accepted = self.listener.accept() => match accepted {
                    Ok(accepted) => accepted,
                    Err(error) => return error,
                },
                Some(Ok(number)) = self.ended.join_next() => {
                    self.open.forget(number);
                    continue;
                }
            };
            let connection = spawn(stream);
            let (number, one_too_many) = self.open.come(from.ip(), connection.abort_handle());
            if let Some(connection) = one_too_many {
                connection.abort();
            }
            self.ended.spawn(async move {
                // An error means that it was aborted or panicked. It has ended either way.
                let _ = connection.await;
                number
            });
        }
    }

    /// Closes the port, and waits for the open connections to end.
    pub async fn finish(mut self) {
        drop(self.listener);
        while self.ended.join_next().await.is_some() {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().expect("an address")
    }

    #[test]
    fn the_address_with_the_most_connections_loses_its_oldest_one() {
        let mut unauthenticated = Unauthenticated::new(4, 10);
        unauthenticated.come(ip("10.0.0.1"), "operator");
        for name in ["flood 1", "flood 2", "flood 3"] {
            assert_eq!(unauthenticated.come(ip("10.0.0.9"), name).1, None);
        }
        assert_eq!(unauthenticated.come(ip("10.0.0.2"), "probe").1, Some("flood 1"));
        assert_eq!(unauthenticated.come(ip("10.0.0.9"), "flood 4").1, Some("flood 2"));
    }

    #[test]
    fn each_address_has_its_own_limit() {
        let mut unauthenticated = Unauthenticated::new(100, 2);
        let (first, _) = unauthenticated.come(ip("10.0.0.1"), 1);
        unauthenticated.come(ip("10.0.0.1"), 2);
        unauthenticated.come(ip("10.0.0.2"), 3);
        assert_eq!(unauthenticated.come(ip("::ffff:10.0.0.1"), 4).1, Some(1));
        assert_eq!(unauthenticated.forget(first), None, "it was ended");
    }

    #[test]
    fn an_authenticated_connection_is_never_closed() {
        let mut unauthenticated = Unauthenticated::new(1, 1);
        let (known, _) = unauthenticated.come(ip("10.0.0.1"), "known");
        assert_eq!(unauthenticated.forget(known), Some("known"));
        assert_eq!(unauthenticated.come(ip("10.0.0.1"), "next").1, None);
    }

    #[test]
    fn a_machine_with_many_addresses_of_one_network_counts_once() {
        let mut unauthenticated = Unauthenticated::new(100, 1);
        unauthenticated.come(ip("2001:db8::1"), 1);
        assert_eq!(unauthenticated.come(ip("2001:db8::2"), 2).1, Some(1));
        assert_eq!(unauthenticated.come(ip("2001:db8:0:1::1"), 3).1, None);
    }
}
