//! The decisions that are derived from a seed before the run starts.

use codis_dataplane::config::{ProxyConfig, Transactions};
use codis_dataplane::engine::Settings;
use codis_simulation::data::DbKey;

/// A rule of the protocol that the model breaks on purpose, to see that the checks detect it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Bug {
    None,
    /// The source does not report which keys were written.
    WritesUntold,
    /// The source reports an offset that is too old.
    OffsetOld,
    /// A snapshot lacks writes from before the source was followed.
    SnapshotOld,
    /// The target is not scanned for old keys before the slot is prepared.
    TargetNotWalked,
    /// Proxies acknowledge a topology before earlier requests have been answered.
    NotDrained,
    /// A fence is reported as raised, but is not.
    NoFence,
    /// Keys that an earlier migration has left on the target are not removed.
    LeftoversKept,
    /// SCAN visits each group only once, even if keys have moved there in the meantime.
    OnePass,
    /// EXEC runs even if watched keys have changed.
    WatchForgotten,
    /// Queued commands run at once instead of together.
    TransactionSplit,
    /// A blocked client takes two elements, as if it waited on two servers.
    WaitDoubled,
    /// A blocked client takes an element, but continues to wait.
    ElementDropped,
    /// BLMOVE takes an element, but does not add it to the other list.
    MovedNowhere,
    /// When the slot of a blocked XREAD moves, the read starts at the stream's new end.
    EndAskedAnew,
    /// Clients with caches are not told to clear them when a slot leaves or a connection is lost.
    AllUntold,
    /// A client is notified about the changes of its own command before it gets the reply.
    ToldTooEarly,
    /// A master is replaced by a replica that lacks confirmed writes.
    OlderReplica,
    /// A pop of lists on several servers takes an element at two of them.
    PoppedAtTwoServers,
    /// A server does not report a change of a list that such a pop waits for.
    WaiterUntold,
    /// One proxy applies new placement rules when it should hold requests back.
    RulesEarly,
    /// New placement rules take effect without the writes that followed the first copy.
    RulesBeforeWrites,
    /// BGSAVE reports success, but writes nothing.
    SaveFaked,
    /// WAIT counts a replica that has not received the writes.
    ReplicaFaked,
    /// A server that has lost data reports that it continues its whole former history.
    HistoryFaked,
    /// A server tells the leader that a key exists which it has evicted.
    EvictionHidden,
}

/// In one of this many seeds, the servers are Codis servers.
pub(crate) const CODIS_EVERY: u64 = 5;

/// The password of Codis servers.
pub(crate) const PASSWORD: &str = "secret";

impl Bug {
    pub(crate) const ALL: [Self; 25] = [
        Self::WritesUntold,
        Self::OffsetOld,
        Self::SnapshotOld,
        Self::TargetNotWalked,
        Self::NotDrained,
        Self::NoFence,
        Self::LeftoversKept,
        Self::OnePass,
        Self::WatchForgotten,
        Self::TransactionSplit,
        Self::WaitDoubled,
        Self::ElementDropped,
        Self::MovedNowhere,
        Self::EndAskedAnew,
        Self::AllUntold,
        Self::ToldTooEarly,
        Self::OlderReplica,
        Self::PoppedAtTwoServers,
        Self::WaiterUntold,
        Self::RulesEarly,
        Self::RulesBeforeWrites,
        Self::SaveFaked,
        Self::ReplicaFaked,
        Self::HistoryFaked,
        Self::EvictionHidden,
    ];
}

/// The type of the value under a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Register,
    Counter,
    List,
    Set,
}

/// A key that clients use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Key {
    pub(crate) place: DbKey,
    pub(crate) kind: Kind,
    /// Some of its values are large enough to make it a big key.
    pub(crate) large: bool,
}

/// The protocol of a client's sessions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Speaks {
    Resp2,
    Resp3,
    /// RESP3 with client-side caching.
    Tracks {
        bcast: bool,
    },
}

/// The faults that may occur in a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trouble {
    /// None.
    None,
    /// Proxies freeze and fail.
    Proxies,
    /// Packets are lost for longer than any timeout.
    Network,
    /// All faults except loss of data on servers.
    Everything,
    /// All faults. Servers also lose data: they restart from old snapshots, fail over to replicas,
    /// and evict keys.
    Losses,
}

/// The decisions.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    pub(crate) bug: Bug,
    pub(crate) trouble: Trouble,
    pub(crate) settings: Settings,
    pub(crate) cut: bool,
    pub(crate) groups: usize,
    pub(crate) replicas: bool,
    pub(crate) proxies: usize,
    /// A further process serves clients. It was started with a copy of a proxy's data directory,
    /// and never reaches the group.
    pub(crate) copy: bool,
    pub(crate) shards: usize,
    pub(crate) databases: u32,
    pub(crate) clients: usize,
    /// Further clients that iterate over the keys.
    pub(crate) walkers: usize,
    pub(crate) walk_us: u64,
    pub(crate) requests: usize,
    /// The maximum number of requests in flight per client.
    pub(crate) window: usize,
    pub(crate) think_us: u64,
    /// Clients delete keys and set expiry times.
    pub(crate) deletes: bool,
    pub(crate) keys: Vec<Key>,
    /// The hash tags of the keys. Each is in a separate slot.
    pub(crate) tags: Vec<String>,
    /// There are unrelated keys on the wrong servers.
    pub(crate) strays: bool,
    pub(crate) delay_us: u64,
    pub(crate) chaos_us: u64,
    pub(crate) faults: usize,
    pub(crate) operations: usize,
    pub(crate) deadline_ms: u64,
    pub(crate) durability: &'static str,
    /// Some keys are big.
    pub(crate) big: bool,
    /// Keys are copied from snapshots.
    pub(crate) snapshots: bool,
    /// How many milliseconds the migrator pauses after each key. With 0, it copies many keys at a
    /// time without pauses. Pauses make faults hit the middle of a migration.
    pub(crate) interval_ms: u64,
    /// By client.
    pub(crate) speaks: Vec<Speaks>,
    /// Pairs of lists in the same slot. Elements are moved between them.
    pub(crate) pairs: Vec<(DbKey, DbKey)>,
    /// Lists in different slots. Clients pop from several at once. With these, transactions also
    /// use keys of any slots.
    pub(crate) queues: Vec<Key>,
    /// The streams that clients add entries to.
    pub(crate) streams: Vec<DbKey>,
    /// Further clients that read the streams, one for each.
    pub(crate) readers: usize,
    /// Followers of a server receive its writes with a delay.
    pub(crate) lags: bool,
    /// Most keys have no hash tag, and the operator uses placement rules to keep them together.
    pub(crate) placed: bool,
    /// The servers save snapshots by themselves.
    pub(crate) persists: bool,
    /// The servers may evict any key.
    pub(crate) evicts: bool,
    /// The servers are Codis servers with a password.
    pub(crate) codis: bool,
}

impl Plan {
    pub(crate) fn new(seed: u64, bug: Bug) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed ^ 0x51_7c_c1_b7_27_22_0a_95);
        let rng = &mut rng;
        let trouble = match rng.u8(..9) {
            0 => Trouble::None,
            1 | 2 => Trouble::Proxies,
            3..6 => Trouble::Everything,
            6 => Trouble::Network,
            _ => Trouble::Losses,
        };
        let replicas = rng.u8(..3) == 0;
        let big = rng.u8(..4) == 0;
        let databases = if rng.u8(..3) == 0 { 2 } else { 1 };
        let tags: Vec<String> = (0..rng.usize(1..=3)).map(|tag| format!("t{tag}")).collect();
        let chaos_us = [400_000, 1_500_000, 3_000_000][rng.usize(..3)];
        let requests = rng.usize(8..=24);
        let mut plan = Self {
            seed,
            bug,
            trouble,
            settings: settings(rng),
            cut: rng.bool(),
            groups: if rng.u8(..3) == 0 { 3 } else { 2 },
            replicas,
            proxies: rng.usize(1..=2),
            copy: matches!(trouble, Trouble::Proxies | Trouble::Everything)
                && (seed / 5).is_multiple_of(3),
            shards: rng.usize(1..=2),
            databases,
            clients: rng.usize(2..=5),
            requests,
            window: [1, 1, 4][rng.usize(..3)],
            think_us: 2 * chaos_us / requests as u64,
            deletes: trouble != Trouble::Losses || rng.bool(),
            keys: Vec::new(),
            tags,
            strays: rng.u8(..12) == 0,
            delay_us: [30, 300, 3_000][rng.usize(..3)],
            chaos_us,
            faults: if trouble == Trouble::None { 0 } else { rng.usize(1..=8) },
            operations: rng.usize(1..=8),
            deadline_ms: 300,
            durability: if replicas && rng.u8(..4) != 0 { "replica" } else { "none" },
            big,
            snapshots: (seed / 7).is_multiple_of(2),
            interval_ms: [0, 0, 20, 60][(seed / 3 % 4) as usize],
            walkers: rng.usize(0..=1),
            walk_us: [2_000, 20_000, 60_000][rng.usize(..3)],
            speaks: Vec::new(),
            pairs: Vec::new(),
            queues: Vec::new(),
            streams: Vec::new(),
            readers: 0,
            lags: (seed / 4).is_multiple_of(4),
            placed: seed % 4 == 1,
            persists: seed.is_multiple_of(3),
            evicts: trouble == Trouble::Losses && !(seed / 11).is_multiple_of(3),
            codis: seed.is_multiple_of(CODIS_EVERY),
        };
        if plan.persists && !replicas {
            plan.durability = "replica";
        }
        if plan.codis {
            PASSWORD.clone_into(&mut plan.settings.product_auth);
            plan.durability = "none";
        }
        if trouble == Trouble::Network {
            plan.faults = 12;
            plan.operations = 8;
        }
        plan.favour(bug);
        plan.choose_keys(rng);
        if plan.tags.len() > 1 && ((seed / 2).is_multiple_of(3) || bug == Bug::WaiterUntold) {
            plan.choose_queues(rng);
        }
        plan.speaks = vec![Speaks::Resp2; plan.all_clients()];
        // Codis servers support neither BLMOVE nor streams, and only RESP2.
        if !plan.codis {
            plan.choose_pairs(rng);
            plan.choose_streams(rng);
            plan.choose_protocols(rng);
        }
        plan
    }

    /// Creates the conditions in which a rare bug has an effect, so that few seeds find it.
    fn favour(&mut self, bug: Bug) {
        match bug {
            // Another proxy must still use the old rules.
            Bug::RulesEarly => (self.placed, self.proxies) = (true, 2),
            // A key must be created between the target's snapshot and the handover.
            Bug::HistoryFaked if !self.codis => {
                (self.trouble, self.copy, self.deletes) = (Trouble::Losses, false, true);
                (self.persists, self.durability, self.operations) = (true, "replica", 8);
                (self.chaos_us, self.think_us, self.requests) = (600_000, 40_000, 24);
                self.interval_ms = 0;
            }
            Bug::EvictionHidden => {
                (self.trouble, self.copy) = (Trouble::Losses, false);
                (self.evicts, self.big, self.operations) = (true, true, 8);
            }
            // A write must come just before a handover, and reach the leader late.
            Bug::OffsetOld => {
                (self.lags, self.delay_us, self.interval_ms, self.operations) = (true, 30, 0, 8);
                (self.chaos_us, self.think_us, self.requests) = (200_000, 15_000, 24);
            }
            _ => {}
        }
    }

    fn choose_queues(&mut self, rng: &mut fastrand::Rng) {
        for database in 0..self.databases {
            for tag in &self.tags {
                let name = match self.placed && rng.bool() {
                    true => format!("{tag}:queue"),
                    false => format!("{{{tag}}}queue"),
                };
                let (place, large) = ((database * 5, name.into_bytes()), self.big && rng.bool());
                self.queues.push(Key { place, kind: Kind::List, large });
            }
        }
        self.keys.extend(self.queues.iter().cloned());
    }

    fn choose_pairs(&mut self, rng: &mut fastrand::Rng) {
        for database in 0..self.databases {
            if rng.u8(..3) != 0 {
                continue;
            }
            let tag = &self.tags[rng.usize(..self.tags.len())];
            let place = |name: &str| (database * 5, format!("{{{tag}}}{name}").into_bytes());
            let pair = (place("from"), place("to"));
            for place in [&pair.0, &pair.1] {
                let place = place.clone();
                self.keys.push(Key { place, kind: Kind::List, large: false });
            }
            self.pairs.push(pair);
        }
    }

    /// What a reader gets is compared with the final stream, so no data may be lost.
    fn choose_streams(&mut self, rng: &mut fastrand::Rng) {
        if self.trouble == Trouble::Losses || rng.u8(..3) != 0 {
            return;
        }
        self.readers = rng.usize(1..=2);
        for number in 0..self.readers {
            let tag = &self.tags[rng.usize(..self.tags.len())];
            let database = rng.u32(..self.databases) * 5;
            self.streams.push((database, format!("{{{tag}}}stream{number}").into_bytes()));
        }
    }

    fn choose_protocols(&mut self, rng: &mut fastrand::Rng) {
        let tracks = rng.bool();
        let of_client = |_| match rng.u8(..4) {
            0 => Speaks::Resp3,
            1 | 2 if tracks => Speaks::Tracks { bcast: rng.bool() },
            _ => Speaks::Resp2,
        };
        self.speaks = (0..self.all_clients()).map(of_client).collect();
    }

    /// Whether any client has a cache.
    pub(crate) fn has_caches(&self) -> bool {
        self.speaks.iter().any(|speaks| matches!(speaks, Speaks::Tracks { .. }))
    }

    /// The number of proxies, including the copy, which is the last one.
    pub(crate) fn all_proxies(&self) -> usize {
        self.proxies + usize::from(self.copy)
    }

    /// The number of clients of all types.
    pub(crate) fn all_clients(&self) -> usize {
        self.clients + self.walkers + self.readers
    }

    fn choose_keys(&mut self, rng: &mut fastrand::Rng) {
        let kinds = [Kind::Register, Kind::Counter, Kind::List, Kind::Set];
        for database in 0..self.databases {
            for number in 0..rng.usize(3..=8) {
                let tag = rng.usize(..self.tags.len());
                let tag = &self.tags[tag];
                // A name that requires correct quoting.
                let odd = if rng.u8(..4) == 0 { " \r\n\0\u{ff}\"" } else { "" };
                let name = match self.placed && rng.u8(..4) != 0 {
                    true => format!("{tag}:{number}{odd}").into_bytes(),
                    false => format!("{{{tag}}}{number}{odd}").into_bytes(),
                };
                // Most keys are registers, so that MSET and MGET have several to use.
                let kind = if rng.bool() { Kind::Register } else { kinds[rng.usize(..4)] };
                let large = self.big && kind != Kind::Counter && rng.bool();
                self.keys.push(Key { place: (database * 5, name), kind, large });
            }
        }
    }
}

fn settings(rng: &mut fastrand::Rng) -> Settings {
    let mut settings = Settings::new(
        &ProxyConfig { transactions: Transactions::Split, ..ProxyConfig::default() },
        "token",
    );
    settings.follows_group = true;
    settings.databases = 16;
    settings.config.backend_primary_only = true;
    settings.config.backend_primary_parallel = rng.usize(1..=2);
    settings.session_requests_max = [1, 3, 100][rng.usize(..3)];
    settings.config.backend_max_pipeline = [1, 9, 1000][rng.usize(..3)];
    settings.recv_timeout_us = [0, 400_000][rng.usize(..2)];
    settings.send_timeout_us = 400_000;
    settings.connect_timeout_us = 200_000;
    settings.reconnect_us_max = 60_000;
    settings.ping_us = 0;
    settings.session_recv_timeout_s = 0;
    settings.session_send_timeout_s = 0;
    settings
}
