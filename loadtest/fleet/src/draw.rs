//! What a seed decides: the fleet, and the episodes of its history.

use crate::releases::Release;
use fastrand::Rng;
use std::fmt;
use std::time::Duration;

/// A planned promotion follows them.
const EPISODES: usize = 3;

#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    pub(crate) setup: Setup,
    pub(crate) episodes: Vec<Episode>,
    pub(crate) pressure: Option<Pressure>,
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
    fn has_one_release(&self) -> bool {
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

/// The plan of a seed. An installed release takes the place of each missing one.
pub(crate) fn plan(seed: u64, installed: &[Release], wants_standby: bool) -> Plan {
    let rng = &mut Rng::with_seed(seed);
    let mut setup = setup(rng);
    // A standby needs CONFIG, and a switchover the same release at both sites.
    let recent = Vec::from_iter(installed.iter().copied().filter(|it| *it >= Release::Redis70));
    let of_standby = Rng::with_seed(seed).choice(recent).filter(|_| wants_standby);
    if let Some(release) = of_standby {
        setup.config_renamed = false;
        setup.groups.iter_mut().for_each(|group| group.fill(release));
    }
    let has_standby = of_standby.is_some();
    for group in &mut setup.groups {
        if !group.iter().all(|release| installed.contains(release)) {
            group.fill(installed[0]);
        }
    }
    configure(&mut Rng::with_seed(!seed), &mut setup);
    setup.regions = regions(&mut Rng::with_seed(seed.rotate_left(32) ^ 3));
    let clocks = [(3, None), (3, Some(Victim::Leader)), (1, Some(Victim::Proxy))];
    setup.wrong_clock = weighted(&mut Rng::with_seed(seed.rotate_left(32) ^ 4), &clocks);
    let (beside, fault, during, fault_after) = Default::default();
    let operation = Some(Operation::Promote);
    let promotion = Episode { operation, beside, fault, during, fault_after, choices: seed };
    let episodes = (0..EPISODES).map(|_| episode(rng, &setup)).chain([promotion]).collect();
    let import = percent(rng, if setup.memory == Memory::Roomy { 80 } else { 30 })
        .then(|| import(rng, installed));
    // It would only wait for room.
    let import =
        import.filter(|_| !(setup.memory == Memory::Full && setup.may_run_out_of_memory()));
    // A server that evicts or refuses writes would make transfers fail by itself.
    let has_one_release = setup.has_one_release();
    let backups = (setup.memory == Memory::Roomy && has_one_release).then(|| rng.u64(..));
    // Slots must be able to move in both directions.
    let can_reshape = has_one_release && !setup.may_run_out_of_memory() && percent(rng, 60);
    // With these, a fault beside a new or a dead server may need an operator.
    let Replication { replicaof, min_replicas, priorities, .. } = setup.replication;
    let can_reshape = can_reshape && replicaof.is_none() && !min_replicas && !priorities;
    let changes = [Reshape::Grow, Reshape::Replace, Reshape::Shrink].into_iter();
    let rounds = changes.filter(|_| can_reshape).map(|it| round(rng, &setup, it)).collect();
    // No write may fail for another reason.
    let is_calm = !setup.may_run_out_of_memory() && setup.replica_megabits.is_none();
    let changes_password = setup.password && is_calm && !setup.config_renamed && !has_standby;
    let name_faults = name_faults(&mut Rng::with_seed(seed.rotate_left(32) ^ 1), &mut setup);
    let persists = u32::from(setup.persistence != Persistence::None);
    let pressures =
        [(1, Pressure::Stall), (1, Pressure::SlowPipeline), (2 * persists, Pressure::FullDisk)];
    let pressure = Some(weighted(&mut Rng::with_seed(seed.rotate_left(32) ^ 2), &pressures));
    Plan {
        seed,
        setup,
        episodes,
        pressure,
        rounds,
        import,
        backups,
        changes_password,
        has_standby,
        name_faults,
    }
}

fn regions(rng: &mut Rng) -> Option<Regions> {
    let delay_ms = weighted(rng, &[(6, None), (1, Some(5)), (1, Some(30)), (2, Some(100))])?;
    Some(Regions { delay: Duration::from_millis(delay_ms), choices: rng.u64(..) })
}

/// Decides whether the servers have host names, and what then happens to these.
fn name_faults(rng: &mut Rng, setup: &mut Setup) -> Vec<NameFault> {
    use Addresses::{New, Reused, Swapped};
    setup.naming = weighted(rng, &[(3, Naming::Ip), (5, Naming::Names), (2, Naming::Announced)]);
    // Without CONFIG, or with `replicaof`, a replica copies whichever server a name leads to.
    let is_protected = !setup.config_renamed && setup.replication.replicaof.is_none();
    let addresses =
        [(1, New), (3 * u32::from(is_protected), Swapped), (2 * u32::from(is_protected), Reused)];
    let moved = NameFault::Move(Move {
        is_of_all: percent(rng, 60),
        addresses: weighted(rng, &addresses),
        disk: if percent(rng, 75) { Disk::Kept } else { Disk::Lost },
        late: Duration::from_secs(weighted(rng, &[(1, 0), (3, 5), (3, 10)])),
        is_staggered: percent(rng, 30),
        choices: rng.u64(..),
    });
    let down = percent(rng, 35).then(|| NameFault::ServerDown { kills_master: rng.bool() });
    down.into_iter().chain([moved]).filter(|_| setup.naming != Naming::Ip).collect()
}

/// Only faults after which nobody has to choose a master.
fn round(rng: &mut Rng, setup: &Setup, change: Reshape) -> Round {
    use Victim::{Leader, Master, Proxy, Replica};
    // A group that has lost its replica has nothing to fail over to.
    let on_servers = u32::from(change != Reshape::Replace && !setup.config_renamed);
    let faults = [
        (4, None),
        (3, Some(Fault::Kill(Leader, Disk::Kept))),
        (1, Some(Fault::Isolate(Leader))),
        (1, Some(Fault::Kill(Proxy, Disk::Kept))),
        (3 * on_servers, Some(Fault::Kill(Master, Disk::Kept))),
        (on_servers, Some(Fault::Freeze(Master))),
        (on_servers, Some(Fault::Kill(Replica, Disk::Lost))),
    ];
    let (fault, choices) = (weighted(rng, &faults), rng.u64(..));
    // A further replica would not be the declared shape.
    let beside = beside(choices, setup)
        .filter(|it| change != Reshape::Replace && it.operation != Operation::AddReplica);
    Round { change, beside, fault, choices }
}

fn beside(choices: u64, setup: &Setup) -> Option<Beside> {
    let rng = &mut Rng::with_seed(choices.rotate_left(32));
    // With two releases, another master would change whether slots can move.
    let operations = [
        (4, None),
        (4 * u32::from(setup.has_one_release()), Some(Operation::Promote)),
        (1, Some(Operation::Sync)),
        (1, Some(Operation::AddReplica)),
    ];
    let after = Duration::from_millis(rng.u64(..if setup.gentle_moves { 2000 } else { 300 }));
    Some(Beside { operation: weighted(rng, &operations)?, after, choices: rng.u64(..) })
}

fn import(rng: &mut Rng, installed: &[Release]) -> Import {
    use ImportFault::*;
    let faults = [
        SourceStalls,
        SourceEvicts,
        SourceHandsOver,
        SourceDies,
        SourceSplits,
        TargetStalls,
        TargetDies,
    ];
    let fault = faults[rng.usize(..faults.len())];
    Import { fault, choices: rng.u64(..), release: installed[rng.usize(..installed.len())] }
}

fn weighted<T: Copy>(rng: &mut Rng, choices: &[(u32, T)]) -> T {
    let mut left = rng.u32(..choices.iter().map(|(weight, _)| weight).sum::<u32>());
    let chosen = choices.iter().find(|(weight, _)| {
        let is_it = left < *weight;
        left = left.saturating_sub(*weight);
        is_it
    });
    chosen.expect("the number is below the sum of the weights").1
}

fn percent(rng: &mut Rng, chance: u32) -> bool {
    rng.u32(..100) < chance
}

fn setup(rng: &mut Rng) -> Setup {
    let write_acks = percent(rng, 35);
    let policies = [
        (4, "noeviction"),
        (3, "allkeys-lfu"),
        (2, "allkeys-random"),
        (1, "allkeys-lru"),
        (2, "volatile-lru"),
    ];
    let persistences =
        [(2, Persistence::None), (2, Persistence::Snapshots), (1, Persistence::AppendOnly)];
    let replica_megabits = weighted(rng, &[(6, None), (1, Some(16)), (1, Some(40))]);
    Setup {
        groups: groups(rng, write_acks),
        members: weighted(rng, &[(6, 1), (1, 3)]),
        policy: weighted(rng, &policies),
        memory: weighted(rng, &[(2, Memory::Roomy), (1, Memory::Tight), (2, Memory::Full)]),
        persistence: weighted(rng, &persistences),
        password: percent(rng, 65),
        config_renamed: percent(rng, 12),
        config_files: percent(rng, 70),
        short_repl_timeout: percent(rng, 30),
        small_replica_buffers: percent(rng, if replica_megabits.is_some() { 70 } else { 15 }),
        replica_megabits,
        write_acks,
        keep_diverged: percent(rng, 20),
        gentle_moves: percent(rng, 25),
        migration_snapshot: weighted(rng, &[(2, "auto"), (1, "always")]),
        migration_durability: "replica",
        replication: Replication::default(),
        naming: Naming::Ip,
        extras: Extras::default(),
        regions: None,
        wrong_clock: None,
    }
}

/// Draws the settings that fit only some setups.
fn configure(rng: &mut Rng, setup: &mut Setup) {
    let has_waitaof = setup.groups.iter().flatten().all(|release| *release > Release::Redis70);
    let durabilities = [(5, "replica"), (1, "none"), (3 * u32::from(has_waitaof), "aof")];
    setup.migration_durability = weighted(rng, &durabilities);
    if setup.migration_durability == "aof" {
        setup.persistence = Persistence::AppendOnly;
    }
    let in_file = 2 * u32::from(setup.config_files);
    let places = [(6, None), (in_file, Some(Place::File)), (2, Some(Place::Argument))];
    // Without CONFIG, the product can do nothing about these settings.
    let (has_config, has_replicas) =
        (!setup.config_renamed, setup.groups.iter().all(|group| group.len() > 1));
    setup.replication = Replication {
        replicaof: weighted(rng, &places).filter(|_| has_config),
        includes_user: percent(rng, 40) && setup.config_files,
        min_replicas: percent(rng, 30) && has_config && has_replicas,
        writable: percent(rng, 30) && has_config,
        priorities: percent(rng, 25),
    };
    // A server does not start if two of its files define the same user.
    let can_rewrite = setup.config_files && has_config && !setup.replication.includes_user;
    setup.extras = Extras {
        outside_replica: percent(rng, if setup.write_acks { 60 } else { 20 }),
        rewrites: percent(rng, 60) && can_rewrite,
        new_leader: percent(rng, 70),
    };
}

fn groups(rng: &mut Rng, write_acks: bool) -> Vec<Vec<Release>> {
    use Release::{Redis62, Redis70, Redis88, Valkey91};
    // A fleet has one release, or is in the middle of an upgrade.
    let (old, new) = weighted(
        rng,
        &[
            (3, (Redis62, Redis62)),
            (4, (Redis70, Redis70)),
            (4, (Redis88, Redis88)),
            (4, (Valkey91, Valkey91)),
            (1, (Redis62, Redis70)),
            (1, (Redis62, Redis88)),
            (1, (Redis62, Valkey91)),
            (1, (Redis70, Redis88)),
            (1, (Redis70, Valkey91)),
        ],
    );
    let sizes = if write_acks { [(0, 1), (1, 2), (3, 3)] } else { [(1, 1), (6, 2), (2, 3)] };
    let count = weighted(rng, &[(5, 2), (1, 3)]);
    let mut group = || {
        let size = weighted(rng, &sizes);
        let mut servers: Vec<_> = (0..size).map(|_| if rng.bool() { old } else { new }).collect();
        servers.sort();
        servers
    };
    (0..count).map(|_| group()).collect()
}

fn episode(rng: &mut Rng, setup: &Setup) -> Episode {
    use Operation::*;
    // A server with an append-only file does not load `dump.rdb`.
    let restores = u32::from(setup.persistence != Persistence::AppendOnly);
    let operations = [
        (9, None),
        (5, Some(Migrate)),
        (4, Some(Drain)),
        (2, Some(Rebalance)),
        (3, Some(Promote)),
        (1, Some(Sync)),
        (1, Some(AddReplica)),
        (1, Some(RemoveReplica)),
        (3, Some(RedisFailover)),
        (restores, Some(RestoreDump)),
    ];
    let operation = weighted(rng, &operations);
    let has_fault = match operation {
        None => true,
        // With a fault, these would lose data through what the operator does.
        Some(RemoveReplica | RedisFailover | RestoreDump) => false,
        Some(_) => percent(rng, 65),
    };
    let delay = Duration::from_millis(rng.u64(..if setup.gentle_moves { 4000 } else { 600 }));
    let fault_after = (operation.is_some() && rng.bool()).then_some(delay);
    let fault = has_fault.then(|| fault(rng, setup));
    let choices = rng.u64(..);
    let beside = beside(choices, setup).filter(|_| operation.is_some_and(Operation::moves_slots));
    let episode = Episode { operation, beside, fault, during: None, fault_after, choices };
    let rng = &mut Rng::with_seed(!episode.choices);
    let chance = match operation {
        None => 65,
        Some(Migrate | Drain) => 25,
        Some(_) => 0,
    };
    if percent(rng, chance) { with_transition(rng, setup, episode) } else { episode }
}

/// Lets the master fail while its group is between two states.
fn with_transition(rng: &mut Rng, setup: &Setup, episode: Episode) -> Episode {
    use Transition::{BrokenLink, FullSync, Load, Save};
    // CONFIG SET makes these last.
    let slowed = u32::from(!setup.config_renamed);
    let transitions = [(4, BrokenLink), (3 * slowed, FullSync), (2 * slowed, Load), (slowed, Save)];
    let disk = if rng.bool() { Disk::Kept } else { Disk::Lost };
    let faults = [
        (3, Fault::Reboot(disk)),
        (2, Fault::Kill(Victim::Master, disk)),
        (1, Fault::Restart(Victim::Master, disk)),
        (1, Fault::Freeze(Victim::Master)),
    ];
    Episode {
        during: Some(weighted(rng, &transitions)),
        fault: Some(weighted(rng, &faults)),
        // It would end the transition.
        beside: None,
        // The move may wait for the replicas.
        fault_after: episode.operation.map(|_| Duration::from_secs(6)),
        ..episode
    }
}

pub(crate) fn fault(rng: &mut Rng, setup: &Setup) -> Fault {
    use Victim::{Leader, Master, Proxy, Replica};
    let victim = weighted(rng, &[(12, Master), (3, Replica), (2, Leader), (1, Proxy)]);
    let disk = if rng.bool() { Disk::Kept } else { Disk::Lost };
    let faults = [
        (4, Fault::Kill(victim, disk)),
        (2, Fault::Reboot(disk)),
        (6, Fault::Restart(victim, disk)),
        (2, Fault::Freeze(victim)),
        (2, Fault::Isolate(victim)),
        (1, Fault::IsolateMasterWithProxy),
        (2, Fault::CutProxyFromMaster),
        (if setup.persistence == Persistence::None { 1 } else { 6 }, Fault::PowerCut),
    ];
    weighted(rng, &faults)
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seed {}: {:?}", self.seed, self.setup)?;
        self.episodes.iter().try_for_each(|episode| write!(f, "\n  {episode}"))?;
        self.pressure.iter().try_for_each(|pressure| write!(f, "\n  {pressure:?}"))?;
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

#[cfg(test)]
mod tests {
    use super::{Release, plan};

    #[test]
    fn every_replica_can_read_its_first_master_whichever_releases_are_installed() {
        for installed in [&Release::ALL[..], &Release::ALL[1..2], &Release::ALL[2..]] {
            for group in (0..200).flat_map(|seed| plan(seed, installed, false).setup.groups) {
                assert!(group.iter().all(|release| installed.contains(release)), "{group:?}");
                assert!(group.iter().all(|release| release.reads(group[0])), "{group:?}");
            }
        }
    }
}
