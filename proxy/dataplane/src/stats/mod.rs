//! Counters of a shard. They are plain numbers: one shard writes them, and copies them out on
//! request.

mod metric;

use crate::clients::{CutReason, SlowEntry};
use codis_proto::link::v1::{BigKey, BusyClient, CrossSlot, HotKey};
use metric::metrics;
use std::collections::BTreeMap;

pub use codis_service::exposition::Kind;
pub use metric::Metric;

/// How many buckets a [`Histogram`] has.
pub const HISTOGRAM_BUCKETS: usize = 28;

/// Durations in microseconds, counted by powers of two.
///
/// Bucket `i` counts durations `d` with `d < 2^i` that no lower bucket took; the last bucket takes
/// the rest. Prometheus needs fixed buckets and the hot path needs few instructions: recording is
/// one `lzcnt` and one add. A histogram takes 224 bytes of counts per command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Histogram {
    /// How many durations fell into each bucket (not cumulative).
    pub counts: [u64; HISTOGRAM_BUCKETS],
    /// The sum of all durations, in microseconds.
    pub sum_us: u64,
}

impl Default for Histogram {
    fn default() -> Self {
        Self { counts: [0; HISTOGRAM_BUCKETS], sum_us: 0 }
    }
}

impl Histogram {
    /// Counts one duration.
    #[inline]
    pub fn record(&mut self, us: u32) {
        let bucket = (u32::BITS - us.leading_zeros()) as usize;
        self.counts[bucket.min(HISTOGRAM_BUCKETS - 1)] += 1;
        self.sum_us += u64::from(us);
    }

    /// How many durations were counted.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// The upper bound (exclusive) of bucket `i` in microseconds; `None` for the last bucket.
    #[must_use]
    pub fn bound_us(i: usize) -> Option<u64> {
        (i + 1 < HISTOGRAM_BUCKETS).then(|| 1 << i)
    }

    /// Adds another histogram's counts to this one.
    pub fn merge(&mut self, other: &Self) {
        for (mine, theirs) in self.counts.iter_mut().zip(other.counts) {
            *mine += theirs;
        }
        self.sum_us += other.sum_us;
    }
}

metrics! {
    /// Counters of one command on one shard.
    #[derive(Debug, Clone, Default, PartialEq, Eq)]
    pub struct CommandStats {
        /// Requests answered, by a server or by the proxy itself.
        Counter calls: "codis_command_calls_total";
        /// Requests refused before they ran: wrong arity, NOAUTH, CROSSSLOT, unsupported.
        Counter rejected: "codis_command_rejected_total";
        /// Error replies from servers.
        Counter errors: "codis_command_errors_total";
        /// Requests that failed in the proxy: no server, timeout, connection lost.
        Counter fails: "codis_command_fails_total";
    }
    /// From the last byte of the request read to the last byte of the reply read.
    with latency: Histogram;
}

/// What a backend connection is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackendState {
    /// Not connected, and no request needs it.
    Idle,
    /// Resolving, connecting or in the handshake.
    Connecting,
    /// Serving requests.
    Ready,
    /// Failed, and waiting before the next attempt. Requests fail at once.
    Down,
}

metrics! {
    /// Metrics of one backend connection.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
    pub struct BackendMetrics {
        /// Requests sent to the server.
        Counter requests: "codis_backend_requests_total";
        /// Requests that are waiting for the server's reply now.
        Gauge in_flight: "codis_backend_in_flight";
        /// Clients that wait in the proxy now, because the server is slow.
        Gauge waiting: "codis_backend_waiting_sessions";
        /// Bytes waiting to be sent to the server now.
        Gauge output_bytes: "codis_backend_output_bytes";
        /// Bytes read from the server.
        Counter bytes_in: "codis_backend_received_bytes_total";
        /// Bytes sent to the server.
        Counter bytes_out: "codis_backend_sent_bytes_total";
        /// Error replies of any kind.
        Counter errors: "codis_backend_errors_total";
        /// LOADING replies.
        Counter loading: "codis_backend_loading_total";
        /// MASTERDOWN replies.
        Counter masterdown: "codis_backend_masterdown_total";
        /// READONLY replies.
        Counter readonly: "codis_backend_readonly_total";
        /// Connections made.
        Counter connects: "codis_backend_connects_total";
        /// Failed attempts to connect, and lost connections.
        Counter failures: "codis_backend_failures_total";
        /// Connections lost because a reply did not arrive in time; the failures include them.
        Counter timeouts: "codis_backend_timeouts_total";
    }
}

metrics! {
    /// Metrics of one user.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
    pub struct UserMetrics {
        /// Requests of the user.
        Counter requests: "codis_user_requests_total";
        /// Bytes read from the user's clients.
        Counter bytes_in: "codis_user_received_bytes_total";
        /// Bytes sent to the user's clients.
        Counter bytes_out: "codis_user_sent_bytes_total";
        /// Connections that are logged in as the user now.
        Gauge connections: "codis_user_connections";
        /// How long the user's connections have waited for its limits, all together.
        Counter held_us: "codis_user_held_seconds_total";
        /// The user's forbidden requests, wrong passwords, and connections over its limit.
        Counter refusals: "codis_user_refusals_total";
    }
}

/// One backend connection at one moment.
#[derive(Debug, Clone)]
pub struct BackendStats {
    /// The server's address, as the topology writes it.
    pub address: String,
    /// The group's number.
    pub group: u32,
    /// Whether the connection is to a replica.
    pub replica: bool,
    /// The database that the connection has selected.
    pub database: u32,
    /// The state of the connection.
    pub state: BackendState,
    /// What it has sent and received.
    pub metrics: BackendMetrics,
    /// Why it last failed; empty when it never did.
    pub last_error: String,
    /// That failure was a fence newer than the proxy's topology.
    pub is_fenced: bool,
    /// How long the newest PING took, in microseconds; 0 before the first.
    pub ping_us: u32,
    /// For a replica, the maximum age of its data in microseconds, if known.
    pub lag_us: Option<u64>,
    /// Whether this is a replica whose data is recent enough to serve reads.
    pub is_read: bool,
}

metrics! {
    /// Metrics of publish and subscribe. A channel that is used on several shards counts once for
    /// each of them.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
    pub struct PubsubStats {
        /// Channels that clients are subscribed to now.
        Gauge channels: "codis_pubsub_channels";
        /// Patterns that clients are subscribed to now.
        Gauge patterns: "codis_pubsub_patterns";
        /// Shard channels that clients are subscribed to now.
        Gauge shard_channels: "codis_pubsub_shard_channels";
        /// Subscriptions that a server refuses now: their subscribers miss messages.
        Gauge refused: "codis_pubsub_refused", INFO "pubsub_refused";
        /// Messages received from servers.
        Counter received: "codis_pubsub_received_total", INFO "pubsub_messages_received";
        /// Messages delivered to clients.
        Counter delivered: "codis_pubsub_delivered_total", INFO "pubsub_messages_delivered";
        /// Reconnects for messages; messages published in between were missed.
        Counter reconnects: "codis_pubsub_reconnects_total", INFO "pubsub_reconnects";
    }
}

metrics! {
    /// Metrics of a shard that are not specific to a command or a server.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
    pub struct ShardMetrics {
        /// Client connections open now.
        Gauge sessions_alive: "codis_sessions_alive";
        /// Clients in a blocking command, waiting for a server's reply.
        Gauge sessions_blocked: "codis_sessions_blocked";
        /// Dedicated connections: server connections lent to one client.
        Gauge dedicated_connections: "codis_dedicated_connections";
        /// Client connections accepted.
        Counter sessions_total: "codis_sessions_opened_total";
        /// Bytes read from clients.
        Counter client_bytes_in: "codis_client_received_bytes_total";
        /// Bytes sent to clients.
        Counter client_bytes_out: "codis_client_sent_bytes_total";
        /// Bytes of large replies that went from a server to a client without a copy.
        Counter reply_bytes_spliced: "codis_client_spliced_bytes_total";
        /// Bytes of large writes that went from a client to a server without a copy.
        Counter request_bytes_spliced: "codis_request_spliced_bytes_total";
        /// Bytes waiting to be sent to clients.
        Gauge client_output_bytes: "codis_client_output_bytes";
        /// Protocol errors made by clients.
        Counter protocol_errors: "codis_protocol_errors_total", INFO "protocol_errors";
        /// Requests whose command neither the proxy nor a server knows.
        Counter unknown_commands: "codis_unknown_commands_total", INFO "unknown_commands";
        /// Requests that were sent again after their connection was lost: reads, and unsent ones.
        Counter requests_resent: "codis_requests_resent_total", INFO "requests_resent";
        /// Sessions whose held requests were dropped, because their client had left.
        Counter held_sessions_ended: "codis_held_sessions_ended_total", INFO "held_sessions_ended";
        /// Wrong user names and passwords of clients.
        Counter failed_logins: "codis_failed_logins_total", INFO "failed_logins";
        /// Requests answered from the cache for hot keys.
        Counter hot_key_hits: "codis_hot_key_hits_total", INFO "hot_key_hits";
        /// Keys in the cache for hot keys.
        Gauge cached_keys: "codis_hot_keys", INFO "hot_keys";
        /// Panics that a shard has contained.
        Counter faults: "codis_shard_faults_total", INFO "faults";
        /// Panics that closed all of the shard's sessions.
        Counter restarts: "codis_shard_restarts_total", INFO "restarts";
        /// Shards that copy large values, because the system refuses `splice` or its pipe.
        Gauge without_splice: "codis_shards_without_splice", INFO "shards_without_splice";
        /// Iterations of the shard's event loop.
        Counter turns: "codis_shard_turns_total";
        /// CPU time of the shard in user space.
        Counter cpu_user_us: "codis_shard_cpu_user_seconds_total";
        /// CPU time of the shard in the kernel.
        Counter cpu_system_us: "codis_shard_cpu_system_seconds_total";
    }
}

/// A master that has lost replicas while the proxy is cut off from the metadata group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IsolatedMaster {
    /// Its address.
    pub address: String,
    /// Its replication id.
    pub replication_id: String,
    /// The replicas that it has lost; empty unless all of them are known.
    pub lost: Vec<LostReplica>,
}

/// A replica that no longer follows its master.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostReplica {
    /// Its address, according to the master.
    pub address: String,
    /// It fell silent, instead of closing its connection to the master.
    pub has_hung: bool,
}

/// A shard at one moment.
#[derive(Debug, Clone, Default)]
pub struct ShardStats {
    /// The shard's number, from 0.
    pub shard: usize,
    /// The core that it runs on.
    pub core: usize,
    /// The epoch of the topology it has installed.
    pub epoch: u64,
    /// Everything that is neither specific to a command or a server, nor in the fields below.
    pub metrics: ShardMetrics,
    /// Publish and subscribe.
    pub pubsub: PubsubStats,
    /// Client connections that the proxy has closed, by reason. Only reasons that occurred.
    pub sessions_cut: Vec<(CutReason, u64)>,
    /// Error replies sent to clients, by code.
    pub errors: BTreeMap<String, u64>,
    /// By command: (name, counters). Only commands that were called.
    pub commands: Vec<(&'static str, CommandStats)>,
    /// By user. Only users that were used.
    pub users: BTreeMap<String, UserMetrics>,
    /// One entry per backend connection.
    pub backends: Vec<BackendStats>,
    /// One entry per master that the shard has connections to.
    pub silences: Vec<MasterSilence>,
    /// One entry per connection whose server is overloaded.
    pub overloads: Vec<codis_proto::link::v1::Overload>,
    /// Masters that have refused a connection lately.
    pub refused_connections: Vec<codis_proto::link::v1::RefusedConnection>,
    /// Masters that have lost replicas while the proxy is cut off from the metadata group.
    pub isolated_masters: Vec<IsolatedMaster>,
    /// The latest requests that needed keys of several slots on one server, by kind.
    pub cross_slots: Vec<CrossSlot>,
    /// The newest entries of the slow log, newest first.
    pub slow: Vec<SlowEntry>,
    /// The keys with the most requests, estimated from samples of the last minute.
    pub hot_keys: Vec<HotKey>,
    /// The largest keys among those sampled in the last minutes.
    pub big_keys: Vec<BigKey>,
    /// The clients with the most traffic.
    pub busy_clients: Vec<BusyClient>,
    /// The requests for each slot in 1,000 seconds, from samples. Empty without samples.
    pub slot_loads: Vec<u64>,
    /// The requests of clients per second, by the address of their server.
    pub server_rates: Vec<(String, u64)>,
}

/// How long a master has been silent, as one shard sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MasterSilence {
    /// Its address, as the topology writes it.
    pub address: String,
    /// How long the oldest request has waited for its reply, in microseconds.
    pub waited_us: u64,
    /// Time since anything was received from it, in microseconds.
    pub unheard_us: u64,
    /// The age of the oldest request in flight that may take long, in microseconds.
    pub work_us: Option<u64>,
    /// The shard has a connection to it that is ready.
    pub is_connected: bool,
}

impl MasterSilence {
    /// A server runs all requests that it has read before it replies. So a request can delay the
    /// reply to one that was sent this much earlier, in microseconds.
    const BATCH_US: u64 = 50_000;

    /// How long the master has sent nothing while a request was waiting, in microseconds.
    #[must_use]
    pub fn silent_us(&self) -> u64 {
        self.waited_us.min(self.unheard_us)
    }

    /// Whether a request that may take long was sent before the silence began.
    #[must_use]
    pub fn is_explained(&self) -> bool {
        self.work_us.is_some_and(|work_us| work_us + Self::BATCH_US >= self.silent_us())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metric_has_the_description_the_unit_and_the_names_of_its_row() {
        let metrics =
            ShardMetrics { failed_logins: 3, cpu_user_us: 1_500_000, ..Default::default() };
        let find = |family: &str| {
            let found = ShardMetrics::METRICS.iter().find(|metric| metric.family == family);
            found.expect("a metric with this name")
        };
        let logins = find("codis_failed_logins_total");
        assert_eq!((logins.value)(&metrics), 3.0);
        assert_eq!(logins.help, "Wrong user names and passwords of clients.");
        assert_eq!((logins.kind, logins.info), (Kind::Counter, Some("failed_logins")));
        let cpu = find("codis_shard_cpu_user_seconds_total");
        assert_eq!(((cpu.value)(&metrics), cpu.info), (1.5, None));
    }

    #[test]
    fn metrics_of_two_shards_add_up() {
        let mut latency = Histogram::default();
        latency.record(8);
        let mut sum =
            CommandStats { calls: 1, errors: 2, latency: latency.clone(), ..Default::default() };
        sum.merge(&CommandStats { calls: 10, fails: 5, latency, ..Default::default() });
        assert_eq!((sum.calls, sum.rejected, sum.errors, sum.fails), (11, 0, 2, 5));
        assert_eq!(sum.latency.count(), 2);
    }

    #[test]
    fn a_duration_falls_into_the_bucket_of_the_next_power_of_two() {
        let mut histogram = Histogram::default();
        for (us, bucket) in [(0, 0), (1, 1), (2, 2), (3, 2), (4, 3), (1023, 10), (1024, 11)] {
            let before = histogram.counts[bucket];
            histogram.record(us);
            assert_eq!(histogram.counts[bucket], before + 1, "{us} us");
            assert!(u64::from(us) < Histogram::bound_us(bucket).expect("not the last"));
        }
        histogram.record(u32::MAX);
        assert_eq!(histogram.counts[HISTOGRAM_BUCKETS - 1], 1);
        assert_eq!(histogram.count(), 8);
    }
}
