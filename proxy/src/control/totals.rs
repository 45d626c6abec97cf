//! The counters of all shards added up.

use codis_dataplane::clients::CutReason;
use codis_dataplane::stats::{
    BackendMetrics, BackendState, BackendStats, CommandStats, Histogram, PubsubStats, ShardMetrics,
    ShardStats, UserMetrics,
};
use std::collections::BTreeMap;

/// Sums over all shards.
#[derive(Debug, Clone, Default)]
pub(crate) struct Totals {
    /// By command, in alphabetical order.
    pub(crate) commands: BTreeMap<&'static str, CommandStats>,
    /// By user.
    pub(super) users: BTreeMap<String, UserMetrics>,
    /// By server, in the order of group, role and address.
    pub(crate) servers: BTreeMap<ServerKey, ServerTotals>,
    /// Everything that is not specific to a command or a server.
    pub(crate) metrics: ShardMetrics,
    pub(super) pubsub: PubsubStats,
    /// Client connections that the proxy has closed, by reason.
    pub(super) sessions_cut: BTreeMap<CutReason, u64>,
    /// Error replies sent to clients, by code.
    pub(super) errors: BTreeMap<String, u64>,
}

/// One server, as the topology names it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ServerKey {
    /// The group's number.
    pub(crate) group: u32,
    /// Whether it is a replica there.
    pub(super) replica: bool,
    /// Its address.
    pub(crate) address: String,
}

impl ServerKey {
    /// The role in the group, in Redis's words.
    pub(crate) fn role(&self) -> &'static str {
        if self.replica { "replica" } else { "master" }
    }
}

/// The connections of all shards and databases to one server.
#[derive(Debug, Clone, Default)]
pub(crate) struct ServerTotals {
    /// Connections in each state, in the order of [`STATES`].
    pub(crate) states: [u64; STATES.len()],
    /// What they have sent and received.
    pub(crate) metrics: BackendMetrics,
    /// The last error of a connection that is down now, else the last known error.
    pub(crate) last_error: String,
    /// That error was a fence.
    pub(crate) is_fenced: bool,
    /// The slowest of the newest PINGs, in microseconds.
    pub(crate) ping_us: u32,
    /// For a replica, the greatest age of its data that any shard has seen, in microseconds.
    pub(super) lag_us: Option<u64>,
    /// Whether a shard reads from it.
    pub(super) is_read: bool,
}

/// The states of a connection, with their names.
pub(crate) const STATES: [(BackendState, &str); 4] = [
    (BackendState::Idle, "idle"),
    (BackendState::Connecting, "connecting"),
    (BackendState::Ready, "ready"),
    (BackendState::Down, "down"),
];

impl ServerTotals {
    /// How many connections are in `state`.
    pub(super) fn in_state(&self, state: BackendState) -> u64 {
        let place = STATES.iter().position(|&(known, _)| known == state);
        place.map_or(0, |place| self.states[place])
    }

    fn add(&mut self, backend: &BackendStats) {
        for (count, (state, _)) in self.states.iter_mut().zip(STATES) {
            *count += u64::from(state == backend.state);
        }
        self.metrics.merge(&backend.metrics);
        self.ping_us = self.ping_us.max(backend.ping_us);
        self.lag_us = self.lag_us.max(backend.lag_us);
        self.is_read |= backend.is_read;
        let newer = backend.state == BackendState::Down || self.last_error.is_empty();
        if newer && !backend.last_error.is_empty() {
            self.last_error.clone_from(&backend.last_error);
            self.is_fenced = backend.is_fenced;
        }
    }
}

impl Totals {
    /// Adds up the counters of `shards`.
    pub(super) fn of<'a>(shards: impl IntoIterator<Item = &'a ShardStats>) -> Self {
        let mut totals = Self::default();
        for shard in shards {
            totals.add(shard);
        }
        totals
    }

    fn add(&mut self, shard: &ShardStats) {
        for (name, stats) in &shard.commands {
            self.commands.entry(name).or_default().merge(stats);
        }
        for (name, metrics) in &shard.users {
            self.users.entry(name.clone()).or_default().merge(metrics);
        }
        for backend in &shard.backends {
            let key = ServerKey {
                group: backend.group,
                replica: backend.replica,
                address: backend.address.clone(),
            };
            self.servers.entry(key).or_default().add(backend);
        }
        for &(reason, count) in &shard.sessions_cut {
            *self.sessions_cut.entry(reason).or_default() += count;
        }
        for (code, count) in &shard.errors {
            *self.errors.entry(code.clone()).or_default() += count;
        }
        self.metrics.merge(&shard.metrics);
        self.pubsub.merge(&shard.pubsub);
    }

    /// The sum of one counter over all commands.
    pub(crate) fn sum(&self, counter: impl Fn(&CommandStats) -> u64) -> u64 {
        self.commands.values().map(counter).sum()
    }

    /// Requests answered.
    pub(crate) fn ops(&self) -> u64 {
        self.sum(|stats| stats.calls)
    }
}

/// How many requests one shard has answered.
pub(crate) fn shard_ops(shard: &ShardStats) -> u64 {
    shard.commands.iter().map(|(_, stats)| stats.calls).sum()
}

/// The duration in microseconds that `percent` of the requests did not exceed; 0 if there were
/// none.
pub(super) fn percentile_us(histogram: &Histogram, percent: f64) -> f64 {
    codis_service::latency::percentile_us(&histogram.counts, percent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counters_of_two_shards_are_added_up_by_command_and_by_server() {
        let totals =
            Totals::of(&[crate::control::testing::stats(0), crate::control::testing::stats(1)]);
        assert_eq!(totals.commands["get"].calls, 200);
        assert_eq!(totals.commands["get"].latency.count(), 200);
        assert_eq!(totals.sessions_cut[&CutReason::Output], 2);
        let key = ServerKey { group: 1, replica: false, address: "127.0.0.1:6380".into() };
        let server = &totals.servers[&key];
        assert_eq!(server.metrics.requests, 180);
        assert_eq!(server.in_state(BackendState::Ready), 2);
        assert_eq!(server.in_state(BackendState::Down), 0);
        assert_eq!(server.ping_us, 150);
        assert_eq!(totals.servers.len(), 2);
    }

    #[test]
    fn a_percentile_lies_in_the_bucket_that_holds_it() {
        let mut histogram = Histogram::default();
        assert_eq!(percentile_us(&histogram, 50.0), 0.0);
        for us in [100, 100, 100, 3000] {
            histogram.record(us);
        }
        let median = percentile_us(&histogram, 50.0);
        assert!((64.0..128.0).contains(&median), "{median}");
        let p99 = percentile_us(&histogram, 99.0);
        assert!((2048.0..4096.0).contains(&p99), "{p99}");
        histogram.record(u32::MAX);
        let max = percentile_us(&histogram, 100.0);
        assert!(max >= (1_u64 << 26) as f64, "{max}");
    }
}
