//! What a seed decides: the fleet, and the episodes of its history.

use crate::releases::Release;
use std::fmt;
use std::time::Duration;

#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    pub(crate) setup: Setup,
    pub(crate) episodes: Vec<Episode>,
    pub(crate) pressure: Option<Pressure>,
    /// A group of three loses two masters, and the operator does nothing in between.
    pub(crate) fails_twice: bool,
    pub(crate) rounds: Vec<Round>,
    pub(crate) import: Option<Import>,
    /// Seeds the choices of a continuous backup, if there is one.
    pub(crate) backups: Option<u64>,
    pub(crate) changes_password: bool,
    /// A standby follows the product, and takes over at the end.
    pub(crate) has_standby: bool,
    /// After the import. Empty unless the servers have host names.
    pub(crate) name_faults: Vec<NameFault>,
}

/// How the product addresses its servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Naming {
    Ip,
    Names,
    /// Each server also has its name as `replica-announce-ip`.
    Announced,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum NameFault {
    /// Servers restart at other addresses, and their names follow.
    Move(Move),
    /// No name can be resolved for some seconds. A master may die meanwhile.
    ServerDown { kills_master: bool },
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Move {
    /// All servers restart, or else two.
    pub(crate) is_of_all: bool,
    pub(crate) addresses: Addresses,
    pub(crate) disk: Disk,
    /// When the last name is right.
    pub(crate) late: Duration,
    /// Each name follows at a moment of its own.
    pub(crate) is_staggered: bool,
    pub(crate) choices: u64,
}

/// The addresses that restarted servers get.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Addresses {
    New,
    /// Each gets that of another.
    Swapped,
    /// The same, but one gets a new address, and one of the old ones is gone.
    Reused,
}

/// A change of the product's shape after the episodes, with a fault or without.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Round {
    pub(crate) change: Reshape,
    pub(crate) beside: Option<Beside>,
    pub(crate) fault: Option<Fault>,
    pub(crate) choices: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reshape {
    /// `scale` or `apply` adds a group.
    Grow,
    /// A replica dies, a spare replaces it, and it returns.
    Replace,
    /// `scale` or `apply` removes the last group.
    Shrink,
}

/// An import from a master with a replica, after the episodes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Import {
    pub(crate) release: Release,
    pub(crate) fault: ImportFault,
    /// Seeds the writes to the source.
    pub(crate) choices: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ImportFault {
    SourceStalls,
    SourceEvicts,
    /// Redis's FAILOVER command makes its replica the master.
    SourceHandsOver,
    /// It is killed, and its replica is promoted.
    SourceDies,
    /// Its replica is promoted, and it stays a master without clients.
    SourceSplits,
    TargetStalls,
    /// A master of the product is restarted.
    TargetDies,
}

#[derive(Debug, Clone)]
pub(crate) struct Setup {
    /// The servers of each group. The first is the master, and has the oldest release.
    pub(crate) groups: Vec<Vec<Release>>,
    pub(crate) members: usize,
    pub(crate) policy: &'static str,
    pub(crate) memory: Memory,
    pub(crate) persistence: Persistence,
    pub(crate) password: bool,
    pub(crate) config_renamed: bool,
    /// Servers start from a file, which CONFIG REWRITE can change, and not from arguments.
    pub(crate) config_files: bool,
    pub(crate) short_repl_timeout: bool,
    pub(crate) small_replica_buffers: bool,
    /// The speed at which the servers that start as replicas receive; `None` for no limit.
    pub(crate) replica_megabits: Option<u32>,
    pub(crate) write_acks: bool,
    pub(crate) keep_diverged: bool,
    /// Moves are throttled so that they take seconds.
    pub(crate) gentle_moves: bool,
    pub(crate) migration_snapshot: &'static str,
    pub(crate) migration_durability: &'static str,
    pub(crate) replication: Replication,
    pub(crate) naming: Naming,
    pub(crate) extras: Extras,
    /// `None` if all machines are in one place.
    pub(crate) regions: Option<Regions>,
    /// The first member or the first proxy has a clock that steps.
    pub(crate) wrong_clock: Option<Victim>,
}

/// Each machine is in one of three regions. Clients and the operator are near to all.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Regions {
    /// The time that a packet takes from one to another.
    pub(crate) delay: Duration,
    /// Seeds the region of each machine.
    pub(crate) choices: u64,
}

/// What happens in each episode, besides its operation and its fault.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Extras {
    /// A replica that is in no group follows the master.
    pub(crate) outside_replica: bool,
    /// A tool runs CONFIG REWRITE first.
    pub(crate) rewrites: bool,
    /// The leader is restarted after each loss, before the operator looks at it.
    pub(crate) new_leader: bool,
}

/// What the servers' own configuration says about replication.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Replication {
    /// Where the first replicas have `replicaof`; `None` if the product makes them follow.
    pub(crate) replicaof: Option<Place>,
    /// Each file includes another one, which defines a user.
    pub(crate) includes_user: bool,
    /// `min-replicas-to-write 1`
    pub(crate) min_replicas: bool,
    /// `replica-read-only no`
    pub(crate) writable: bool,
    /// The second server of a group is preferred, and the third must never be promoted.
    pub(crate) priorities: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    File,
    Argument,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Memory {
    /// There is no limit.
    Roomy,
    /// A server has room for its own keys, but not for those of another group.
    Tight,
    /// Servers are at their limit, and clients keep adding keys.
    Full,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Persistence {
    None,
    Snapshots,
    AppendOnly,
}

/// An operation, a fault, or both. Each begins on a healthy product.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Episode {
    pub(crate) operation: Option<Operation>,
    pub(crate) beside: Option<Beside>,
    pub(crate) fault: Option<Fault>,
    /// What the group is in the middle of when the operation begins and the fault strikes.
    pub(crate) during: Option<Transition>,
    /// When the fault strikes, from the start of the operation; `None` for right after its end.
    pub(crate) fault_after: Option<Duration>,
    /// Seeds the choices that depend on the state: groups, servers and durations.
    pub(crate) choices: u64,
}

/// A second operation, which runs to its end while slots move, before any fault.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Beside {
    pub(crate) operation: Operation,
    /// From the start of the first one.
    pub(crate) after: Duration,
    /// Seeds the choice of its group and its server.
    pub(crate) choices: u64,
}

/// A state of a group that passes by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transition {
    /// Replicas have not reached their master for seconds.
    BrokenLink,
    /// Replicas receive a snapshot, and still have their old keys.
    FullSync,
    /// Replicas load that snapshot.
    Load,
    /// The master writes a snapshot.
    Save,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    Migrate,
    Drain,
    Rebalance,
    Promote,
    Sync,
    AddReplica,
    RemoveReplica,
    /// Redis's own FAILOVER command.
    RedisFailover,
    /// After a FLUSHALL, the masters are restarted with a backup of their `dump.rdb`.
    RestoreDump,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The process is killed, and is started again later.
    Kill(Victim, Disk),
    /// The same for a master whose replicas have received nothing for a moment.
    KillAheadOfReplicas(Disk),
    /// The process is killed, and is started again at once.
    Restart(Victim, Disk),
    /// The machine of a master loses power, which closes no connection, and starts again later.
    Reboot(Disk),
    Freeze(Victim),
    /// The host is cut off from all others.
    Isolate(Victim),
    /// A master and a proxy are cut off from all others.
    IsolateMasterWithProxy,
    /// One proxy cannot reach one master.
    CutProxyFromMaster,
    /// All machines lose power at one moment.
    PowerCut,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Victim {
    Master,
    Replica,
    Leader,
    Proxy,
}

/// What keeps a running master from serving.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pressure {
    Stall,
    SlowPipeline,
    FullDisk,
}

/// What happens to the data files of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Disk {
    Kept,
    Lost,
}

impl Setup {
    /// Whether its groups replicate asynchronously by default.
    pub(crate) fn is_cache(&self) -> bool {
        self.persistence == Persistence::None && self.may_evict(false)
    }

    pub(crate) fn has_one_release(&self) -> bool {
        self.groups.iter().flatten().all(|release| *release == self.groups[0][0])
    }

    /// Whether a server may evict a key.
    pub(crate) fn may_evict(&self, expires: bool) -> bool {
        self.memory != Memory::Roomy
            && (self.policy.starts_with("allkeys") || (expires && self.policy != "noeviction"))
    }

    /// Whether servers start with a `replicaof` that the product cannot change.
    pub(crate) fn has_fixed_replicaof(&self) -> bool {
        let Replication { replicaof, includes_user, .. } = self.replication;
        replicaof.is_some_and(|place| place == Place::Argument || includes_user)
    }

    /// Whether restarts never leave a choice to the operator. Ticks and offsets must show whose
    /// data is newer, and any server must be able to become the master of any other.
    pub(crate) fn restarts_unattended(&self, how: Move) -> bool {
        let Replication { replicaof, priorities, .. } = self.replication;
        let has_one_release = self.has_one_release();
        let is_dated = how.disk == Disk::Lost
            || self.persistence != Persistence::Snapshots && !self.may_evict(false);
        let is_free = has_one_release && replicaof.is_none() && !priorities && !self.config_renamed;
        is_free && is_dated && !self.keep_diverged && !self.may_run_out_of_memory()
    }

    /// Whether a server may refuse a write for lack of memory.
    pub(crate) fn may_run_out_of_memory(&self) -> bool {
        self.memory != Memory::Roomy && !self.may_evict(false)
    }
}

impl Operation {
    pub(crate) fn moves_slots(self) -> bool {
        matches!(self, Self::Migrate | Self::Drain | Self::Rebalance)
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seed {}: {:?}", self.seed, self.setup)?;
        self.episodes.iter().try_for_each(|episode| write!(f, "\n  {episode}"))?;
        self.pressure.iter().try_for_each(|pressure| write!(f, "\n  {pressure:?}"))?;
        if self.fails_twice {
            f.write_str("\n  two failovers in a row")?;
        }
        self.rounds.iter().try_for_each(|round| write!(f, "\n  {round:?}"))?;
        if let Some(choices) = self.backups {
            let when =
                if crate::backups::begins_early(choices) { "from the start" } else { "at the end" };
            write!(f, "\n  a continuous backup {when}")?;
        }
        if self.has_standby {
            f.write_str("\n  a standby")?;
        }
        self.import.iter().try_for_each(|import| write!(f, "\n  {import:?}"))?;
        self.name_faults.iter().try_for_each(|fault| write!(f, "\n  {fault:?}"))
    }
}

impl fmt::Display for Episode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.during.iter().try_for_each(|during| write!(f, "during {during:?}: "))?;
        self.beside.iter().try_for_each(|it| write!(f, "with {:?} beside: ", it.operation))?;
        match (self.operation, self.fault, self.fault_after) {
            (Some(operation), Some(fault), Some(after)) => {
                write!(f, "{operation:?}, and {after:?} after its start {fault:?}")
            }
            (Some(operation), Some(fault), None) => write!(f, "{operation:?}, then {fault:?}"),
            (Some(operation), None, _) => write!(f, "{operation:?}"),
            (None, Some(fault), _) => write!(f, "{fault:?}"),
            (None, None, _) => f.write_str("nothing"),
        }
    }
}
