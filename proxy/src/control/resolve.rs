//! Resolves host names for the shards, which must not wait for a name server themselves.

use super::LOOKUPS_AT_A_TIME;
use crate::config::ProtoType;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// How long to wait for a lookup. The system's resolver gives up on one name server after 5 s, and
/// then tries the next.
const LOOKUP_MAX: Duration = Duration::from_secs(6);

/// The addresses of a name, or why there are none. `None` while the lookup runs.
type Found = Option<Result<Vec<SocketAddr>, String>>;

/// Asks the system's resolver, which blocks the thread.
type LookUp = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

/// The lookups that are running. All that want the same name share one.
pub(super) struct Lookups {
    permits: Arc<Semaphore>,
    running: Mutex<HashMap<String, watch::Receiver<Found>>>,
    look_up: Box<LookUp>,
}

impl Default for Lookups {
    fn default() -> Self {
        Self::by(|address| address.to_socket_addrs().map(Iterator::collect))
    }
}

impl Lookups {
    fn by(look_up: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static) -> Self {
        let permits = Arc::new(Semaphore::new(LOOKUPS_AT_A_TIME));
        Self { permits, running: Mutex::default(), look_up: Box::new(look_up) }
    }

    /// Resolves `address` (`host:port`). Prefers an address of the family that clients use to
    /// connect.
    ///
    /// # Errors
    /// A sentence that names the address.
    pub(super) async fn resolve(
        self: &Arc<Self>,
        address: &str,
        proto: ProtoType,
    ) -> Result<SocketAddr, String> {
        let mut running = self.begin(address);
        let found = match timeout(LOOKUP_MAX, running.wait_for(Option::is_some)).await {
            Ok(Ok(found)) => found.clone(),
            _ => None,
        };
        let found = found.unwrap_or_else(|| Err(format!("no answer within {LOOKUP_MAX:?}")));
        found
            .and_then(|found| choose(&found, proto).ok_or_else(|| "it has no address".to_owned()))
            .map_err(|why| format!("cannot resolve {address}: {why}"))
    }

    /// Starts a lookup of `address`, unless one is running.
    fn begin(self: &Arc<Self>, address: &str) -> watch::Receiver<Found> {
        let mut running = self.running.lock();
        if let Some(found) = running.get(address) {
            return found.clone();
        }
        let (sender, found) = watch::channel(None);
        running.insert(address.to_owned(), found.clone());
        let (lookups, address) = (Arc::clone(self), address.to_owned());
        tokio::spawn(async move {
            let result = lookups.run(&address).await;
            lookups.running.lock().remove(&address);
            sender.send_replace(Some(result));
        });
        found
    }

    async fn run(self: &Arc<Self>, address: &str) -> Result<Vec<SocketAddr>, String> {
        // The semaphore is never closed.
        let permit = Arc::clone(&self.permits).acquire_owned().await;
        let (lookups, address) = (Arc::clone(self), address.to_owned());
        let found = spawn_blocking(move || {
            // If no name server answers, the thread hangs for longer than anybody waits. It keeps
            // its permit, so that other work always finds a free thread.
            let _permit = permit;
            (lookups.look_up)(&address)
        });
        found.await.map_err(|ended| ended.to_string())?.map_err(|error| error.to_string())
    }
}

/// Prefers IPv4 unless clients connect over IPv6. A name such as `localhost` often has both, but
/// most servers listen only on IPv4.
fn choose(found: &[SocketAddr], proto: ProtoType) -> Option<SocketAddr> {
    let wants_v6 = proto == ProtoType::Tcp6;
    let of_family = found.iter().find(|address| address.is_ipv6() == wants_v6);
    of_family.or(found.first()).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::mpsc;

    fn address(text: &str) -> SocketAddr {
        text.parse().expect("an address")
    }

    async fn resolve(address: &str) -> Result<SocketAddr, String> {
        Arc::new(Lookups::default()).resolve(address, ProtoType::Tcp4).await
    }

    #[test]
    fn ipv4_is_preferred_unless_clients_connect_by_ipv6() {
        let (v4, v6) = (address("127.0.0.1:1"), address("[::1]:1"));
        assert_eq!(choose(&[v6, v4], ProtoType::Tcp4), Some(v4));
        assert_eq!(choose(&[v6, v4], ProtoType::Unix), Some(v4));
        assert_eq!(choose(&[v4, v6], ProtoType::Tcp6), Some(v6));
        assert_eq!(choose(&[v6], ProtoType::Tcp4), Some(v6));
        assert_eq!(choose(&[], ProtoType::Tcp4), None);
    }

    #[tokio::test]
    async fn an_address_that_is_no_name_resolves_to_itself() {
        assert_eq!(resolve("127.0.0.1:6379").await, Ok(address("127.0.0.1:6379")));
    }

    #[tokio::test]
    async fn a_name_that_cannot_be_resolved_is_named_in_the_error() {
        let error = resolve("no port here").await.expect_err("not an address");
        assert!(error.starts_with("cannot resolve no port here: "), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_lookup_that_hangs_keeps_its_permit_and_is_not_repeated() {
        let (end, ended) = mpsc::channel::<()>();
        let (ended, begun) = (Mutex::new(ended), Arc::new(AtomicUsize::new(0)));
        let count = Arc::clone(&begun);
        let lookups = Arc::new(Lookups::by(move |_| {
            count.fetch_add(1, Ordering::Relaxed);
            // Returns when `end` is dropped.
            let _ = ended.lock().recv();
            Ok(vec![address("10.0.0.1:6379")])
        }));
        for _ in 0..2 {
            let resolved = lookups.resolve("name:6379", ProtoType::Tcp4);
            let (resolved, ()) = tokio::join!(resolved, tokio::time::advance(2 * LOOKUP_MAX));
            let error = resolved.expect_err("it hangs");
            assert_eq!(error, "cannot resolve name:6379: no answer within 6s");
            assert_eq!(lookups.permits.available_permits(), LOOKUPS_AT_A_TIME - 1);
        }
        drop(end);
        let resolved = lookups.resolve("name:6379", ProtoType::Tcp4).await;
        assert_eq!(resolved, Ok(address("10.0.0.1:6379")));
        assert_eq!(begun.load(Ordering::Relaxed), 1);
    }
}
