//! Resolves the host names of servers, and notices when their addresses change.
//!
//! Every new connection asks the system's resolver. If that fails or is slow, the last good answer
//! is used. An answer may be outdated in any case, so the caller must check whom it has reached.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// The most names that are looked up at a time. Each lookup blocks a thread.
pub const LOOKUPS_AT_A_TIME: usize = 16;

/// How long to wait for a lookup. The system's resolver gives up on one name server after 5 s, and
/// then tries the next.
const LOOKUP_MAX: Duration = Duration::from_secs(6);

/// The same if there is an earlier answer.
const LOOKUP_AGAIN_MAX: Duration = Duration::from_millis(100);

/// Names in use are looked up this often, but more seldom if that would be over 50 per second.
const PERIOD_MIN: Duration = Duration::from_secs(2);
const PERIOD_PER_NAME: Duration = Duration::from_millis(20);
const PERIOD_MAX: Duration = Duration::from_secs(10);

/// A name that has failed for this long is reported.
const FAILURE_MAX: Duration = Duration::from_secs(3);

/// Asks the system's resolver, which blocks the thread.
type LookUp = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

/// A name has no address, and has never had one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot resolve {address}: {why}")]
pub struct NameError {
    /// `host:port`.
    pub address: String,
    /// The words of the resolver.
    pub why: String,
}

/// What is known about the names, each of them `host:port`.
pub struct Names {
    permits: Arc<Semaphore>,
    entries: Mutex<HashMap<String, Entry>>,
    /// See [`Names::set_fallbacks`].
    fallbacks: Mutex<HashMap<String, SocketAddr>>,
    /// How often a name has moved.
    moves: watch::Sender<u64>,
    look_up: Box<LookUp>,
}

#[derive(Default)]
struct Entry {
    /// The last good answer. Addresses that were in the one before come first.
    addresses: Vec<SocketAddr>,
    /// When the running lookup began.
    running: Option<Instant>,
    /// Changes at the end of a lookup. Callers keep a receiver until they have read the result.
    ended: watch::Sender<()>,
    /// Since when the lookups have failed, and why.
    failure: Option<(Instant, String)>,
    /// The number of its last move.
    moved: u64,
}

/// Whether an address has a host name, and is neither an IP address nor the path of a socket.
#[must_use]
pub fn is_name(address: &str) -> bool {
    !address.starts_with(['/', '[']) && address.parse::<SocketAddr>().is_err()
}

impl std::fmt::Debug for Names {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Names").finish_non_exhaustive()
    }
}

impl Default for Names {
    fn default() -> Self {
        Self::by(|address| address.to_socket_addrs().map(Iterator::collect))
    }
}

impl Entry {
    fn lasting_failure(&self) -> Option<&String> {
        self.failure.as_ref().filter(|(at, _)| at.elapsed() >= FAILURE_MAX).map(|(_, why)| why)
    }
}

impl Names {
    /// Uses another resolver than the system's.
    pub fn by(
        look_up: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static,
    ) -> Self {
        let permits = Arc::new(Semaphore::new(LOOKUPS_AT_A_TIME));
        let (entries, fallbacks, moves) = Default::default();
        Self { permits, entries, fallbacks, moves, look_up: Box::new(look_up) }
    }

    /// The addresses of a name, at least one. All that want the same name share a lookup.
    ///
    /// # Errors
    /// The lookup fails, and there is no earlier answer.
    pub async fn resolve(self: &Arc<Self>, address: &str) -> Result<Vec<SocketAddr>, NameError> {
        if let Ok(numeric) = address.parse() {
            return Ok(vec![numeric]);
        }
        let (began, mut ended) = self.begin(address);
        let is_new = self.known(address).is_empty();
        let due = if is_new { Instant::now() + LOOKUP_MAX } else { began + LOOKUP_AGAIN_MAX };
        // The result is in the entry.
        let _ = timeout_at(due, ended.changed()).await;
        Some(self.known(address)).filter(|known| !known.is_empty()).ok_or_else(|| {
            let failure = self.entries.lock().get(address).and_then(|it| it.failure.clone());
            let why = failure.map_or_else(no_answer, |(_, why)| why);
            NameError { address: address.to_owned(), why }
        })
    }

    /// The last good answer for a name; empty if there is none.
    #[must_use]
    pub fn known(&self, address: &str) -> Vec<SocketAddr> {
        let own = self.entries.lock().get(address).map(|it| it.addresses.clone());
        let fallback = || Vec::from_iter(self.fallbacks.lock().get(address).copied());
        own.filter(|own| !own.is_empty()).unwrap_or_else(fallback)
    }

    /// Whether a name is known to have left an address that it had.
    #[must_use]
    pub fn has_left(&self, address: &str, peer: SocketAddr) -> bool {
        let is_elsewhere = |it: &Entry| !it.addresses.is_empty() && !it.addresses.contains(&peer);
        self.entries.lock().get(address).is_some_and(is_elsewhere)
    }

    /// One address of each name, for [`Names::set_fallbacks`] of another process.
    #[must_use]
    pub fn to_fallbacks(&self) -> BTreeMap<String, String> {
        let one = |(name, entry): (&String, &Entry)| {
            let address = entry.addresses.iter().min_by_key(|it| it.is_ipv6())?;
            Some((name.clone(), address.to_string()))
        };
        self.entries.lock().iter().filter_map(one).collect()
    }

    /// Takes the answers that another process has got. They are used for names without an answer
    /// here, such as that of a new master while the name server is down.
    pub fn set_fallbacks(&self, answers: &BTreeMap<String, String>) {
        let parsed = answers.iter().filter_map(|(name, it)| Some((name.clone(), it.parse().ok()?)));
        *self.fallbacks.lock() = parsed.collect();
    }

    /// Whether a name is among the [`failures`](Self::failures).
    #[must_use]
    pub fn fails(&self, address: &str) -> bool {
        self.entries.lock().get(address).is_some_and(|entry| entry.lasting_failure().is_some())
    }

    /// The name among the [`failures`](Self::failures) that had this address last, if only one had.
    #[must_use]
    pub fn failing_name_of(&self, peer: SocketAddr) -> Option<String> {
        let entries = self.entries.lock();
        let had_it = |it: &Entry| it.lasting_failure().is_some() && it.addresses.contains(&peer);
        let mut names = entries.iter().filter(|(_, entry)| had_it(entry)).map(|(name, _)| name);
        names.next().filter(|_| names.next().is_none()).cloned()
    }

    /// The names whose lookups have failed for some seconds, in their order, each with the reason.
    #[must_use]
    pub fn failures(&self) -> BTreeMap<String, String> {
        let one =
            |(name, it): (&String, &Entry)| Some((name.clone(), it.lasting_failure()?.clone()));
        self.entries.lock().iter().filter_map(one).collect()
    }

    /// Waits until names have moved that `seen` does not include yet, and returns them. A name
    /// moves if it loses its first address of a family, which is the one in use.
    pub async fn moved(&self, seen: &mut u64) -> Vec<String> {
        // The sender lives as long as `self`.
        let _ = self.moves.subscribe().wait_for(|count| count > seen).await;
        let entries = self.entries.lock();
        let before = std::mem::replace(seen, *self.moves.borrow());
        entries.iter().filter(|(_, it)| it.moved > before).map(|(name, _)| name.clone()).collect()
    }

    /// Looks names up again, and waits a moment for the answers.
    pub async fn refresh(self: &Arc<Self>, addresses: &[String]) {
        let names = addresses.iter().filter(|address| is_name(address));
        for (began, mut ended) in Vec::from_iter(names.map(|name| self.begin(name))) {
            // A later answer is recorded too.
            let _ = timeout_at(began + LOOKUP_AGAIN_MAX, ended.changed()).await;
        }
    }

    /// Keeps the names among the addresses `in_use` up to date, and forgets all others. It never
    /// returns.
    pub async fn follow<F: Future<Output = Vec<String>>>(self: &Arc<Self>, in_use: impl Fn() -> F) {
        loop {
            let (mut names, mut moves) = (in_use().await, self.moves.subscribe());
            names.retain(|address| is_name(address));
            names.sort();
            let is_used = |name: &String| names.binary_search(name).is_ok();
            let is_awaited = |it: &Entry| it.running.is_some() || it.ended.receiver_count() > 0;
            self.entries.lock().retain(|name, it| is_used(name) || is_awaited(it));
            self.refresh(&names).await;
            let count = u32::try_from(names.len()).unwrap_or(u32::MAX);
            let period = PERIOD_PER_NAME.saturating_mul(count).clamp(PERIOD_MIN, PERIOD_MAX);
            sleep(period / 8).await;
            // Names often move together.
            let _ = timeout(period - period / 8, moves.changed()).await;
        }
    }

    /// Starts a lookup, unless one is running. Returns when it began, and [`Entry::ended`].
    fn begin(self: &Arc<Self>, address: &str) -> (Instant, watch::Receiver<()>) {
        let mut entries = self.entries.lock();
        let entry = entries.entry(address.to_owned()).or_default();
        let start = || {
            let began = Instant::now();
            tokio::spawn(Arc::clone(self).run(address.to_owned(), began));
            began
        };
        (*entry.running.get_or_insert_with(start), entry.ended.subscribe())
    }

    async fn run(self: Arc<Self>, address: String, began: Instant) {
        let (names, name) = (Arc::clone(&self), address.clone());
        let mut found = std::pin::pin!(async {
            // The semaphore is never closed.
            let permit = Arc::clone(&self.permits).acquire_owned().await;
            let found = spawn_blocking(move || {
                // If no name server answers, the thread hangs for longer than anybody waits. It
                // keeps its permit, so that other work always finds a free thread.
                let _permit = permit;
                (names.look_up)(&name)
            });
            found.await.map_err(io::Error::other)?
        });
        let found = match timeout_at(began + LOOKUP_MAX, &mut found).await {
            Ok(found) => found,
            Err(_) => {
                self.fail(&address, began, no_answer());
                found.await
            }
        };
        match found {
            Ok(found) if !found.is_empty() => self.record(&address, found),
            Ok(_) => self.fail(&address, began, "it has no address".to_owned()),
            Err(error) => self.fail(&address, began, error.to_string()),
        }
        let mut entries = self.entries.lock();
        let entry = entries.entry(address).or_default();
        entry.running = None;
        entry.ended.send_replace(());
    }

    fn fail(&self, address: &str, began: Instant, why: String) {
        let mut entries = self.entries.lock();
        let entry = entries.entry(address.to_owned()).or_default();
        if let (None, Some(last)) = (&entry.failure, entry.addresses.first()) {
            tracing::warn!("cannot resolve {address}, so {last} stays in use: {why}");
        }
        entry.failure = Some((entry.failure.take().map_or(began, |(since, _)| since), why));
    }

    fn record(&self, address: &str, mut found: Vec<SocketAddr>) {
        let mut entries = self.entries.lock();
        let entry = entries.entry(address.to_owned()).or_default();
        let before = std::mem::take(&mut entry.addresses);
        found.sort_by_key(|it| before.iter().position(|old| old == it).unwrap_or(usize::MAX));
        let in_use = [false, true].map(|is_v6| before.iter().find(|it| it.is_ipv6() == is_v6));
        if let Some(left) = in_use.into_iter().flatten().find(|it| !found.contains(it)) {
            tracing::info!("{address} has moved from {left} to {}", found[0]);
            self.moves.send_modify(|count| *count += 1);
            entry.moved = *self.moves.borrow();
        }
        (entry.addresses, entry.failure) = (found, None);
    }
}

fn no_answer() -> String {
    format!("no answer within {LOOKUP_MAX:?}")
}

#[cfg(test)]
mod tests;
