//! The open streams of proxies to this member.

use std::collections::BTreeMap;

use codis_proto::TOKEN_TAKEN_KEY;
use codis_proto::link::v1::order::What;
use codis_proto::link::v1::{CrossSlot, Done, Stats};
use codis_state::placement::{fails, merged};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Status};

use codis_raft::node::unix_ms;
use codis_service::clock::Reading;

/// How many orders may wait for a proxy's stream: those of an operator, and those of backups.
const ORDERS_MAX: usize = 4;

/// The streams, by the token of the proxy.
#[derive(Default)]
pub(super) struct Registry {
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    serial_last: u64,
    streams: BTreeMap<String, Entry>,
    /// Proxies that are registering, and how many registrations each has in progress.
    arriving: BTreeMap<String, usize>,
    /// The callers that wait for the outcomes of orders, by the number of the order. A proxy may
    /// report an outcome on a later stream than the one that the order was sent on.
    orders: BTreeMap<u64, oneshot::Sender<Done>>,
    /// The last counters of each proxy, and when they arrived.
    stats: BTreeMap<String, (u64, Stats)>,
    /// The last two readings of each proxy's clock.
    clocks: BTreeMap<String, [Option<Reading>; 2]>,
    failures: super::failures::Failures,
}

struct Entry {
    /// Identifies the stream. Later streams of the same proxy have other numbers.
    serial: u64,
    /// Identifies the process.
    process: u64,
    /// The version of the link protocol that it speaks.
    protocol: u32,
    end: oneshot::Sender<Status>,
    orders: mpsc::Sender<Order>,
}

/// An operator's order to a proxy. Its outcome goes to [`Registry::done`].
pub(super) struct Order {
    pub(super) number: u64,
    pub(super) what: What,
}

/// The wait for the outcome of an order.
pub(super) struct Waiting<'a> {
    registry: &'a Registry,
    /// The number of the order.
    pub(super) number: u64,
    pub(super) done: oneshot::Receiver<Done>,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.registry.inner.lock().orders.remove(&self.number);
    }
}

/// A stream's place in the registry.
pub(super) struct RegistryEntry {
    pub(super) serial: u64,
    /// Receives the status to end the stream with.
    pub(super) ended: oneshot::Receiver<Status>,
    /// Orders to send to the proxy.
    pub(super) orders: mpsc::Receiver<Order>,
}

/// A registration in progress.
pub(super) struct Arriving<'a> {
    registry: &'a Registry,
    token: String,
}

impl Drop for Arriving<'_> {
    fn drop(&mut self) {
        let mut inner = self.registry.inner.lock();
        if let Some(count) = inner.arriving.get_mut(&self.token) {
            *count -= 1;
            if *count == 0 {
                inner.arriving.remove(&self.token);
            }
        }
    }
}

impl Registry {
    /// Records that a proxy is registering, so that it does not count as a proxy without a stream.
    pub(super) fn arrive(&self, token: &str) -> Arriving<'_> {
        *self.inner.lock().arriving.entry(token.to_owned()).or_default() += 1;
        Arriving { registry: self, token: token.to_owned() }
    }

    /// Adds a stream. An earlier stream with the same token ends.
    pub(super) fn enter(&self, token: &str, process: u64, protocol: u32) -> RegistryEntry {
        let (end, ended) = oneshot::channel();
        let (sender, orders) = mpsc::channel(ORDERS_MAX);
        let mut inner = self.inner.lock();
        inner.serial_last += 1;
        let serial = inner.serial_last;
        let entry = Entry { serial, process, protocol, end, orders: sender };
        if let Some(older) = inner.streams.insert(token.to_owned(), entry) {
            // An error means that the earlier stream is already ending.
            let _ = older.end.send(replaced(token, older.process == process));
        }
        RegistryEntry { serial, ended, orders }
    }

    /// The version of the link protocol of each proxy with a stream, by token.
    pub(super) fn protocols(&self) -> BTreeMap<String, u32> {
        self.inner
            .lock()
            .streams
            .iter()
            .map(|(token, entry)| (token.clone(), entry.protocol))
            .collect()
    }

    /// Whether a stream is the proxy's newest.
    pub(super) fn is_newest(&self, token: &str, serial: u64) -> bool {
        self.inner.lock().streams.get(token).is_some_and(|entry| entry.serial == serial)
    }

    /// Removes a stream. Returns whether it was still the proxy's newest one.
    pub(super) fn leave(&self, token: &str, serial: u64) -> bool {
        let mut inner = self.inner.lock();
        let own = inner.streams.get(token).is_some_and(|entry| entry.serial == serial);
        if own {
            inner.streams.remove(token);
        }
        own
    }

    /// Ends the stream of a process, if it is open.
    pub(super) fn end(&self, token: &str, process: u64, status: Status) {
        let mut inner = self.inner.lock();
        if inner.streams.get(token).is_some_and(|entry| entry.process == process)
            && let Some(entry) = inner.streams.remove(token)
        {
            let _ = entry.end.send(status);
        }
    }

    /// The process of a proxy, and where to put orders for it. `None` if the proxy has no stream to
    /// this member.
    pub(super) fn orders(&self, token: &str) -> Option<(u64, mpsc::Sender<Order>)> {
        self.inner.lock().streams.get(token).map(|entry| (entry.process, entry.orders.clone()))
    }

    /// Whether a process has a stream, under any token.
    pub(super) fn has_process(&self, process: u64) -> bool {
        self.inner.lock().streams.values().any(|entry| entry.process == process)
    }

    /// Starts to wait for the outcome of a new order.
    pub(super) fn expect_done(&self) -> Waiting<'_> {
        let (sender, done) = oneshot::channel();
        // Random, so that it differs from the numbers of an earlier leader's orders.
        let number = fastrand::u64(1..);
        self.inner.lock().orders.insert(number, sender);
        Waiting { registry: self, number, done }
    }

    /// Passes on the outcome of an order. The caller may have stopped waiting.
    pub(super) fn done(&self, done: Done) {
        let waiting = self.inner.lock().orders.remove(&done.number);
        if let Some(waiting) = waiting {
            let _ = waiting.send(done);
        }
    }

    /// Stores a proxy's counters.
    pub(super) fn count_up(&self, token: &str, stats: Stats) {
        let Inner { stats: all, failures, clocks, .. } = &mut *self.inner.lock();
        let readings = clocks.entry(token.to_owned()).or_default();
        *readings = [readings[1], Reading::of(stats.clock_unix_ms)];
        let before = all.get(token).map_or(&[][..], |(_, before)| &before.cross_slots);
        failures.add(before, &stats.cross_slots);
        all.insert(token.to_owned(), (unix_ms(), stats));
    }

    /// See [`Links::seen`](super::Links::seen).
    pub(super) fn seen(&self, token: &str) -> (bool, u64, Option<Stats>) {
        let inner = self.inner.lock();
        let (unix_ms, stats) = inner.stats.get(token).cloned().unzip();
        (inner.streams.contains_key(token), unix_ms.unwrap_or(0), stats)
    }

    /// See [`Links::seen_briefly`](super::Links::seen_briefly).
    pub(super) fn seen_briefly(&self, token: &str) -> (bool, u64, Option<Stats>) {
        let inner = self.inner.lock();
        let brief = |(unix_ms, stats): &(u64, Stats)| {
            let stats = Stats {
                page: Vec::new(),
                silences: Vec::new(),
                cross_slots: Vec::new(),
                latencies: stats.latencies.clone(),
                shards: stats.shards.clone(),
                slow: stats.slow.clone(),
                server_rates: stats.server_rates.clone(),
                hot_keys: stats.hot_keys.clone(),
                big_keys: stats.big_keys.clone(),
                busy_clients: stats.busy_clients.clone(),
                proxy_tls_addr: stats.proxy_tls_addr.clone(),
                machine: stats.machine.clone(),
                peer: None,
                slot_loads: Vec::new(),
                commands: stats.commands.clone(),
                kept_authentication: stats.kept_authentication.clone(),
                refused_connections: stats.refused_connections.clone(),
                overloads: stats.overloads.clone(),
                unresolved_names: stats.unresolved_names.clone(),
                unreached_admin_addrs: stats.unreached_admin_addrs.clone(),
                certificates: stats.certificates.clone(),
                users: stats.users.clone(),
                configured_users: stats.configured_users.clone(),
                ..*stats
            };
            (*unix_ms, stats)
        };
        let (unix_ms, stats) = inner.stats.get(token).map(brief).unzip();
        (inner.streams.contains_key(token), unix_ms.unwrap_or(0), stats)
    }

    /// The requests that need keys in several slots on one server, as reported by all proxies, by
    /// kind.
    pub(super) fn cross_slots(&self) -> Vec<CrossSlot> {
        let inner = self.inner.lock();
        let reported = inner.stats.values().flat_map(|(_, stats)| &stats.cross_slots);
        let mut kinds = merged(reported.filter(|kind| !fails(kind)));
        kinds.extend_from_slice(inner.failures.all());
        kinds
    }

    /// See [`Links::slot_loads`](super::Links::slot_loads).
    pub(super) fn slot_loads(&self) -> Vec<u64> {
        let (inner, mut loads) = (self.inner.lock(), vec![0u64; codis_state::limits::SLOT_COUNT]);
        for (_, stats) in inner.streams.keys().filter_map(|token| inner.stats.get(token)) {
            let both = loads.iter_mut().zip(&stats.slot_loads);
            both.for_each(|(sum, load)| *sum += (*load).min(u64::from(u32::MAX)));
        }
        loads
    }

    /// The number of open streams.
    pub(super) fn count(&self) -> usize {
        self.inner.lock().streams.len()
    }

    /// The process of each open stream, by token.
    pub(super) fn processes(&self) -> BTreeMap<String, u64> {
        let entry = |(token, entry): (&String, &Entry)| (token.clone(), entry.process);
        self.inner.lock().streams.iter().map(entry).collect()
    }

    /// The clock of each connected proxy, by its token. A late report only seems to be behind.
    pub(super) fn clocks(&self) -> BTreeMap<String, Reading> {
        let Inner { streams, clocks, .. } = &*self.inner.lock();
        let latest =
            |token: &String| Some((token.clone(), clocks.get(token)?.iter().max().copied()??));
        streams.keys().filter_map(latest).collect()
    }

    /// Whether the proxy has a stream, or is about to.
    pub(super) fn expects(&self, token: &str) -> bool {
        let inner = self.inner.lock();
        inner.streams.contains_key(token) || inner.arriving.contains_key(token)
    }

    /// Deletes the counters of all proxies that are not `known`.
    pub(super) fn keep_stats(&self, known: impl Fn(&str) -> bool) {
        let Inner { stats, clocks, .. } = &mut *self.inner.lock();
        stats.retain(|token, _| known(token));
        clocks.retain(|token, _| known(token));
    }
}

/// The status that ends a stream when a newer one with the same token opens. If it reaches a
/// running process, two processes have the same token, and that process then chooses a new one.
fn replaced(token: &str, same_process: bool) -> Status {
    if same_process {
        return Status::aborted("the proxy has opened another stream");
    }
    let mut metadata = MetadataMap::new();
    metadata.insert(TOKEN_TAKEN_KEY, MetadataValue::from_static("1"));
    let message = format!("another process has registered as proxy {token}");
    Status::with_metadata(Code::FailedPrecondition, message, metadata)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_newer_stream_of_a_token_ends_the_older_one() {
        let registry = Registry::default();
        let mut first = registry.enter("a", 1, 3);
        let mut second = registry.enter("a", 1, 3);
        let status = first.ended.try_recv().expect("it was told to end");
        assert_eq!(status.code(), Code::Aborted);
        assert!(!status.metadata().contains_key(TOKEN_TAKEN_KEY));
        assert!(!registry.leave("a", first.serial), "the place is the newer one's");
        assert_eq!(registry.count(), 1);
        let third = registry.enter("a", 2, 3);
        let status = second.ended.try_recv().expect("it was told to end");
        assert!(status.metadata().contains_key(TOKEN_TAKEN_KEY), "another process has its token");
        assert!(registry.leave("a", third.serial));
        assert_eq!(registry.count(), 0);
    }

    #[test]
    fn a_proxy_is_expected_while_it_registers() {
        let registry = Registry::default();
        let once = registry.arrive("a");
        let twice = registry.arrive("a");
        drop(once);
        assert!(registry.expects("a"));
        drop(twice);
        assert!(!registry.expects("a"));
        let _place = registry.enter("a", 1, 3);
        assert!(registry.expects("a"));
    }

    #[test]
    fn only_the_intended_process_is_ended() {
        let registry = Registry::default();
        let mut place = registry.enter("a", 2, 3);
        registry.end("a", 1, Status::aborted("old"));
        assert!(place.ended.try_recv().is_err());
        registry.end("a", 2, Status::aborted("now"));
        assert_eq!(
            place.ended.try_recv().map(|status| status.message().to_owned()),
            Ok("now".into())
        );
        assert!(!registry.expects("a"));
    }
}
