//! The decisions that are derived from a seed before the run starts: sizes, limits and faults.

use codis_dataplane::config::{ProxyConfig, Transactions};
use codis_dataplane::engine::Settings;
use codis_dataplane::topology::WriteAcks;

/// A bug that is injected into the model, to see that the checks detect it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Bug {
    None,
    /// A server sends two replies in the wrong order.
    SwappedReplies,
    /// A server omits a reply.
    MissingReply,
    /// The last data sent on a lost connection is sent again on the next one.
    SentTwice,
    /// The driver does not report that a backend's connection is lost.
    LossUntold,
    /// The driver sends a client's output to another client.
    WrongClient,
    /// The driver loses the last byte of a partial send.
    LostByte,
    /// The driver continues to read from a paused session.
    PauseIgnored,
    /// The driver does not report that a client's connection is closed.
    CloseUntold,
    /// A server acknowledges a write without executing it.
    WriteNotRun,
    /// A server executes everything in database 0.
    WrongDatabase,
    /// Requests for one server reach another one.
    WrongServer,
    /// A query to the control thread is never answered.
    NoAnswer,
    /// A server executes only a part of a transaction.
    HalfExecuted,
    /// A server executes a transaction although the watched key has changed.
    WatchForgotten,
    /// A server gives one element to two waiting clients.
    GivenTwice,
    /// A master reports that a replica has a write that it does not have.
    ReplicaLacksWrites,
    /// A server executes its part of a transaction although another server has refused its own.
    RefusalIgnored,
    /// A server executes its part of a transaction although a key that is watched on another server
    /// has changed.
    GuardIgnored,
    /// A server confirms CLIENT KILL, but still executes the requests of that connection.
    KillIgnored,
}

impl Bug {
    pub(crate) const ALL: [Self; 19] = [
        Self::SwappedReplies,
        Self::MissingReply,
        Self::SentTwice,
        Self::LossUntold,
        Self::WrongClient,
        Self::LostByte,
        Self::PauseIgnored,
        Self::CloseUntold,
        Self::WriteNotRun,
        Self::WrongDatabase,
        Self::WrongServer,
        Self::NoAnswer,
        Self::HalfExecuted,
        Self::WatchForgotten,
        Self::GivenTwice,
        Self::ReplicaLacksWrites,
        Self::RefusalIgnored,
        Self::GuardIgnored,
        Self::KillIgnored,
    ];
}

/// The type of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    /// All faults are possible.
    Chaos,
    /// The only faults are masters that die and are replaced in time. Clients must notice nothing
    /// but writes that were in flight.
    Failovers,
    /// There are no faults, and every session has its own keys. Its replies depend on nothing else.
    Calm {
        /// Whether byte streams are cut and delayed at random.
        cut: bool,
    },
}

/// The decisions.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    pub(crate) bug: Bug,
    pub(crate) calm: bool,
    pub(crate) cut: bool,
    pub(crate) settings: Settings,
    /// The number of engines.
    pub(crate) nodes: usize,
    pub(crate) clients: usize,
    /// Datasets: sets of servers with the same data, a master and its replicas.
    pub(crate) datasets: usize,
    pub(crate) replicas: usize,
    /// The number of key names.
    pub(crate) names: usize,
    pub(crate) requests: usize,
    pub(crate) databases: u16,
    /// The maximum delay of any event, in microseconds.
    pub(crate) delay_us: u64,
    /// Times are multiples of this. Events at the same time belong to one turn.
    pub(crate) quantum_us: u64,
    /// The size of a socket's buffer.
    pub(crate) socket_bytes: usize,
    /// Values may be larger than an output segment.
    pub(crate) large: bool,
    /// How long faults are injected, in microseconds.
    pub(crate) chaos_us: u64,
    pub(crate) server_faults: usize,
    /// In each of these faults, a server runs out of memory. Otherwise few parts of transactions
    /// would be refused.
    pub(crate) fills: bool,
    /// Relays between proxies and servers fail too.
    pub(crate) relays: bool,
    pub(crate) topology_changes: usize,
    /// How many masters die and are replaced.
    pub(crate) failovers: usize,
    /// How many times a fence is raised.
    pub(crate) fences: usize,
    /// Some clients stop reading, temporarily or permanently.
    pub(crate) unread: bool,
    /// Engines are told to drain, instead of clients disconnecting.
    pub(crate) drain: bool,
    pub(crate) password: bool,
    /// The number of sessions that are killed.
    pub(crate) kills: usize,
    /// The number of clients whose hosts reset the connection at any moment.
    pub(crate) resets: usize,
    /// The number of engine panics.
    pub(crate) panics: usize,
    /// Servers have host names, which must be resolved.
    pub(crate) resolves: bool,
    /// Some clients track the keys that they read.
    pub(crate) tracks: bool,
    /// What a write needs to be acknowledged.
    pub(crate) write_acks: WriteAcks,
    /// The default user's limit on requests per second; 0 for none.
    pub(crate) request_limit: u64,
}

/// Usually at most `few`, and occasionally up to `many`.
fn skewed(rng: &mut fastrand::Rng, few: usize, many: usize) -> usize {
    if rng.u8(..4) == 0 { rng.usize(1..=many) } else { rng.usize(1..=few) }
}

impl Plan {
    pub(crate) fn new(seed: u64, mode: Mode, bug: Bug) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed ^ 0x9e37_79b9_7f4a_7c15);
        let rng = &mut rng;
        let calm = matches!(mode, Mode::Calm { .. });
        let large = rng.u8(..20) == 0;
        let password = rng.u8(..4) == 0;
        let mut plan = Self {
            seed,
            bug,
            calm,
            cut: mode != Mode::Calm { cut: false },
            settings: Settings::new(
                &ProxyConfig { transactions: Transactions::Split, ..ProxyConfig::default() },
                "token",
            ),
            nodes: if calm { 1 } else { rng.usize(1..=2) },
            clients: skewed(rng, 4, 16),
            datasets: rng.usize(1..=4),
            replicas: if rng.u8(..3) == 0 { rng.usize(1..=2) } else { 0 },
            names: rng.usize(1..=16),
            requests: skewed(rng, 40, 250),
            databases: if rng.bool() { 1 } else { 3 },
            delay_us: [0, 10, 200, 3_000][rng.usize(..4)],
            quantum_us: [1, 20, 500][rng.usize(..3)],
            socket_bytes: [300, 4_000, 70_000, 1 << 20][rng.usize(..4)],
            large,
            chaos_us: [20_000, 300_000, 3_000_000][rng.usize(..3)],
            server_faults: 0,
            relays: false,
            fills: seed % 16 == 15 || bug == Bug::RefusalIgnored,
            topology_changes: 0,
            failovers: 0,
            fences: 0,
            unread: !calm && rng.u8(..3) == 0,
            drain: !calm && rng.u8(..8) == 0,
            password,
            kills: 0,
            resets: 0,
            panics: 0,
            resolves: rng.u8(..4) == 0,
            tracks: !calm && rng.bool(),
            write_acks: WriteAcks::default(),
            request_limit: 0,
        };
        if large {
            plan.socket_bytes = plan.socket_bytes.max(70_000);
            plan.requests = plan.requests.min(12);
            plan.clients = plan.clients.min(3);
        }
        if mode == (Mode::Calm { cut: false }) {
            plan.delay_us = 0;
            plan.socket_bytes = 1 << 24;
        }
        if !calm && rng.u8(..4) != 0 {
            plan.server_faults = skewed(rng, 4, 20);
            plan.relays = plan.server_faults > 0 && seed.is_multiple_of(4);
        }
        if !calm && rng.bool() {
            plan.topology_changes = skewed(rng, 4, 16);
        }
        if plan.topology_changes > 0 && rng.bool() {
            plan.fences = skewed(rng, 3, 8);
        }
        if !calm && rng.u8(..6) == 0 {
            plan.kills = rng.usize(1..=3);
        }
        if !calm && rng.u8(..4) == 0 {
            plan.resets = rng.usize(1..=4);
        }
        if !calm && cfg!(debug_assertions) && rng.u8(..6) == 0 {
            plan.panics = rng.usize(1..=3);
        }
        plan.choose_settings(rng);
        if rng.u8(..4) == 0 || bug == Bug::ReplicaLacksWrites {
            let timeout_us = if calm { 10_000_000 } else { [10_000, 200_000][rng.usize(..2)] };
            plan.write_acks = WriteAcks { replicas: 1, timeout_us };
        }
        if matches!(bug, Bug::RefusalIgnored | Bug::GuardIgnored) && !large {
            // The bugs need transactions over several servers, and clients that share keys.
            (plan.datasets, plan.names, plan.databases) = (3, 4, 1);
            (plan.clients, plan.requests) = (8, 250);
        }
        if bug == Bug::PauseIgnored {
            // The bug only has an effect if much data waits behind a stall.
            plan.requests = 1_000;
            plan.socket_bytes = 70_000;
            plan.settings.session_requests_max = 1;
        }
        plan.settings.failover_wait_us = [0, 150_000, 5_000_000][rng.usize(..3)];
        if !calm && rng.bool() {
            plan.replicas = plan.replicas.max(1);
        }
        if seed % 8 == 5 && bug == Bug::None && mode != Mode::Failovers {
            plan.request_limit = (plan.clients * plan.requests / rng.usize(1..4)).max(20) as u64;
        }
        if mode == Mode::Failovers {
            plan.only_failovers(rng);
        }
        plan
    }

    fn only_failovers(&mut self, rng: &mut fastrand::Rng) {
        (self.server_faults, self.topology_changes, self.fences, self.panics) = (0, 0, 0, 0);
        (self.relays, self.fills, self.write_acks) = (false, false, WriteAcks::default());
        self.failovers = rng.usize(1..=self.datasets);
        self.replicas = self.replicas.max(1);
        // Clients are busy for about as long.
        self.chaos_us = self.chaos_us.min(20 * self.delay_us.max(10) * self.requests as u64);
        let settings = &mut self.settings;
        (settings.failover_wait_us, settings.config.backend_primary_only) = (5_000_000, true);
        (settings.recv_timeout_us, settings.send_timeout_us) = (0, 0);
        (settings.ping_timeout_us, settings.connect_timeout_us) = (1_000_000, 1_000_000);
        settings.session_recv_timeout_s = 0;
    }

    fn choose_settings(&mut self, rng: &mut fastrand::Rng) {
        let (calm, large, seed) = (self.calm, self.large, self.seed);
        let settings = &mut self.settings;
        if self.password {
            settings.users = settings.users.with_default_password("sesame");
        }
        if rng.u8(..3) == 0 {
            settings.product_auth = "product".into();
        }
        settings.databases = 16;
        // With a small limit, ordinary values take the paths of large ones.
        settings.large_bytes = [4, 24, settings.large_bytes][seed as usize % 3];
        settings.session_requests_max = [1, 2, 7, 100, 10_000][rng.usize(..5)];
        settings.config.backend_max_pipeline = [1, 2, 9, 1000][rng.usize(..4)];
        settings.backend_output_bytes_max = [100, 5_000, 1 << 20][rng.usize(..3)];
        settings.output_bytes_soft = [50, 3_000, 1 << 20][rng.usize(..3)];
        settings.output_bytes_hard = 64 << 20;
        // More than the data that is read ahead while a client is blocked.
        settings.input_bytes_max = if calm || large { 64 << 20 } else { 130_000 };
        settings.limits.request_bytes_max = settings.input_bytes_max;
        settings.config.backend_primary_parallel = rng.usize(1..=2);
        settings.config.backend_replica_parallel = rng.usize(1..=2);
        settings.config.backend_primary_only = rng.u8(..3) == 0;
        settings.slow_us = [0, 500, u32::MAX][rng.usize(..3)];
        settings.config.slowlog_max_len = 8;
        settings.config.session_break_on_failure = !calm && rng.u8(..6) == 0;
        settings.recv_timeout_us = [0, 250_000, 250_000][rng.usize(..3)];
        settings.send_timeout_us = [0, 150_000, 400_000][rng.usize(..3)];
        settings.connect_timeout_us = 100_000;
        settings.reconnect_us_max = [25_000, 200_000][rng.usize(..2)];
        settings.ping_us = [0, 40_000, 1_000_000][rng.usize(..3)];
        settings.ping_timeout_us = [0, 120_000, 1_000_000][rng.usize(..3)];
        settings.late_us = [20, 1_000, 50_000][seed as usize / 3 % 3];
        settings.silent_us = [60_000, 500_000][seed as usize / 9 % 2];
        settings.replica_lag_us = [0, 800_000][rng.usize(..2)];
        settings.session_recv_timeout_s = 0;
        settings.session_send_timeout_s = 0;
        if calm {
            // A read from a replica and a write to its master could overtake each other.
            settings.config.backend_primary_only = true;
            settings.recv_timeout_us = 0;
            settings.ping_timeout_us = 0;
            settings.send_timeout_us = 0;
        } else {
            settings.session_recv_timeout_s = [0, 2, 60][rng.usize(..3)];
            settings.session_send_timeout_s = if self.unread { [1, 3][rng.usize(..2)] } else { 0 };
            if rng.u8(..10) == 0 {
                settings.output_bytes_hard = 20_000;
                settings.output_bytes_soft = settings.output_bytes_soft.min(10_000);
            }
            settings.bearer = format!("token{}", seed % 7);
        }
    }
}
