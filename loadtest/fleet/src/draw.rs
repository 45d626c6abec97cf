//! Draws the plan of a seed.

use crate::plan::{
    Addresses, Beside, Disk, Episode, Extras, Fault, Import, ImportFault, Memory, Move, NameFault,
    Naming, Operation, Persistence, Place, Plan, Pressure, Regions, Replication, Reshape, Round,
    Setup, Transition, Victim,
};
use crate::releases::Release;
use fastrand::Rng;
use std::time::Duration;

/// A planned promotion follows them.
const EPISODES: usize = 3;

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
    // Each of the three must be able to follow any other, and to become the master.
    let fails_twice = has_one_release
        && !(priorities || setup.config_renamed)
        && setup.groups.iter().any(|group| group.len() == 3);
    Plan {
        seed,
        setup,
        episodes,
        pressure,
        fails_twice,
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
        (4, Fault::KillAheadOfReplicas(disk)),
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
