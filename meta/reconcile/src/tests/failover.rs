//! Masters die, freeze, flap, and restart with less data, also during a failover. Each time, only
//! one master must be left, and every other server must follow it, without an operator. No
//! acknowledged write may be lost that a replica had.

use std::sync::Arc;
use std::time::Duration;

use codis_proto::meta::v1 as pb;
use codis_testbed::{Seeds, caught, sized};
use parking_lot::Mutex;
use pb::command::Change;
use tokio::time::{Instant, sleep};

use super::model::{Shared, World};
use super::model_defects::Broken;
use super::model_faults::{
    End, PACE_SHORT, Plan, SERVERS, STORM_SHORT, TROUBLES, Trouble, change_leader, is_whole, rest,
    run,
};
use super::simulation::{found, start_world};

const SEEDS: Seeds = Seeds { few: 1, all: 20 };
const SHORT: Seeds = Seeds { few: 15, all: 500 };

/// Runs all histories of a plan, in which no acknowledged write may be lost. Returns how often a
/// master was replaced, and how often a leader gave up its place.
fn keeps_all(plan: Plan) -> [u64; 2] {
    let one = |seed| {
        caught(|| match run(seed, plan) {
            End { lost, .. } if !lost.is_empty() => {
                Err(format!("acknowledged writes were lost: {lost:?}"))
            }
            End { replaced, resigned, .. } => Ok([replaced as u64, resigned as u64]),
        })
    };
    // Without faults more is written, so these histories take much longer.
    let share = if plan.trouble.is_calm() { 10 } else { 1 };
    SEEDS.run(SEEDS.all / share, one).1
}

/// Whether a defect shows in one of these histories.
fn loses_some(seeds: u64, plan: Plan) -> bool {
    (0..seeds).any(|seed| !run(seed, plan).lost.is_empty())
}

/// Freezes the master. Returns how long the other replica takes to follow the new master, and the
/// new master's ticks when it was chosen and when it is followed.
async fn freeze_master(seed: u64) -> (Duration, [u64; 2]) {
    let world: Shared = Arc::new(Mutex::new(World::new(seed, &SERVERS)));
    world.lock().calm = true;
    found(&world, &SERVERS, "2s");
    let tasks = start_world(&world);
    let mut leaders = Vec::new();
    change_leader(&world, &mut leaders);
    while !is_whole(&world.lock()) {
        sleep(Duration::from_millis(1)).await;
    }
    world.lock().freeze(SERVERS[0], true);
    while world.lock().group().servers[0].address == SERVERS[0] {
        sleep(Duration::from_millis(1)).await;
    }
    let named = Instant::now();
    let is_followed = |world: &World| {
        let master = &world.servers[&world.group().servers[0].address];
        world.servers.values().any(|server| server.is_linked_to(master))
    };
    while !is_followed(&world.lock()) {
        sleep(Duration::from_millis(1)).await;
    }
    let ticks = {
        let world = world.lock();
        let servers = &world.group().servers;
        let chosen = servers.iter().find_map(|server| Some(server.deposed.as_ref()?.tick));
        let now = world.servers[&servers[0].address].history.reserved().tick;
        [chosen.expect("the old master is away"), now]
    };
    tasks.into_iter().chain(leaders).for_each(|task| task.abort());
    (named.elapsed(), ticks)
}

#[tokio::test(start_paused = true)]
async fn a_follower_of_a_new_master_has_a_later_tick_than_the_others() {
    let (_, [chosen, followed]) = freeze_master(1).await;
    assert!(followed > chosen, "{followed} {chosen}");
}

#[tokio::test(start_paused = true)]
async fn replicas_do_not_wait_for_a_silent_machine_before_they_follow_a_new_master() {
    let mut shortest = Duration::MAX;
    // A few rounds of polls wait longer.
    for seed in 0..5 {
        shortest = shortest.min(freeze_master(seed).await.0);
    }
    assert!(shortest < Duration::from_millis(700), "{shortest:?}");
}

#[test]
fn a_group_repairs_itself_and_keeps_every_write_that_a_replica_had() {
    assert!(keeps_all(Plan::new(2, Trouble::Fault))[0] > 0, "no master was replaced");
}

#[test]
fn with_write_acks_no_confirmed_write_is_lost_whichever_replica_has_it() {
    assert!(keeps_all(Plan::new(3, Trouble::Fault))[0] > 0, "no master was replaced");
}

#[test]
fn in_many_short_histories_no_confirmed_write_is_lost() {
    let one = |seed: u64| {
        let trouble = TROUBLES[seed as usize % TROUBLES.len()];
        let plan = Plan { storm: STORM_SHORT, ..Plan::new(3, trouble) };
        caught(|| match run(seed, plan) {
            End { lost, .. } if !lost.is_empty() => {
                Err(format!("confirmed writes were lost: {lost:?}"))
            }
            End { replaced, waits, .. } => Ok([replaced as u64, waits.into()]),
        })
    };
    let (seeds, [replaced, waits]) = SHORT.run(SHORT.all, one);
    assert!(replaced > 0 && waits <= seeds.div_ceil(10), "{replaced} replaced, {waits} wait");
}

#[test]
fn a_write_that_only_the_former_master_has_confirmed_survives_a_restart_of_its_successor() {
    let plan =
        Plan { storm: STORM_SHORT, evicts: true, ..Plan::new(3, Trouble::SuccessorRestarts) };
    assert_eq!(run(84, plan).lost, [0; 0]);
}

#[test]
fn full_caches_lose_no_confirmed_write_and_seldom_need_an_operator() {
    let one = |seed: u64| {
        let problems = [&TROUBLES[..], &[Trouble::SuccessorRestarts]].concat();
        let trouble = problems[seed as usize % problems.len()];
        let plan = Plan { storm: STORM_SHORT, evicts: true, ..Plan::new(3, trouble) };
        caught(|| match run(seed, plan) {
            End { lost, .. } if !lost.is_empty() => {
                Err(format!("confirmed writes were lost: {lost:?}"))
            }
            End { waits: true, .. } if trouble == Trouble::Fault => {
                Err("one fault needs an operator".to_owned())
            }
            End { replaced, waits, .. } => Ok([replaced as u64, waits.into()]),
        })
    };
    let (seeds, [replaced, waits]) = SHORT.run(SHORT.all / 2, one);
    assert!(replaced > 0 && waits <= seeds.div_ceil(3), "{replaced} replaced, {waits} wait");
}

/// Kills the master of a group in which the only replica with the last writes is of a newer
/// release. Returns whether an older one is the master afterwards.
async fn fail_over_mixed(seed: u64, changes_leader: bool) -> bool {
    let world: Shared = Arc::new(Mutex::new(World::new(seed, &SERVERS)));
    {
        let mut world = world.lock();
        (world.calm, world.waits_for_replica, world.pace) = (true, true, PACE_SHORT);
        world.distance = Duration::from_millis([0, 100, 0][seed as usize % 3]);
        world.servers.get_mut(SERVERS[2]).expect("it is there").is_newer = true;
    }
    found(&world, &SERVERS, "2s");
    let values = [("write_acks".to_owned(), (seed % 2).to_string())].into();
    world.lock().apply(Change::SettingsSet(pb::SettingsSet { values }), 0);
    let tasks = start_world(&world);
    let mut leaders = Vec::new();
    change_leader(&world, &mut leaders);
    rest(&world, seed, Plan::new(3, Trouble::Fault)).await;
    world.lock().freeze(SERVERS[1], true);
    sleep(Duration::from_secs(3)).await;
    world.lock().kill(SERVERS[0]);
    world.lock().freeze(SERVERS[1], false);
    while world.lock().group().promotion.is_none() {
        sleep(Duration::from_millis(1)).await;
    }
    if changes_leader {
        let pause = world.lock().random.u64(0..400);
        sleep(Duration::from_millis(pause)).await;
        change_leader(&world, &mut leaders);
    }
    rest(&world, seed, Plan::new(3, Trouble::Fault)).await;
    tasks.into_iter().chain(leaders).for_each(|task| task.abort());
    let world = world.lock();
    let master = &world.servers[&world.group().servers[0].address];
    assert_eq!(master.lacks(world.acknowledged.iter().copied()), [0; 0], "seed {seed}");
    !master.is_newer
}

#[tokio::test(start_paused = true)]
async fn the_oldest_release_becomes_the_master_and_gets_the_last_writes_of_a_newer_one() {
    for seed in 0..sized(4, 40) {
        assert!(fail_over_mixed(seed, seed > 1).await, "seed {seed}");
    }
}

#[test]
fn writes_are_lost_if_replicas_keep_confirming_while_one_of_them_is_chosen() {
    let plan = Plan { broken: Broken::CutOff, ..Plan::new(3, Trouble::Fault) };
    assert!(loses_some(20 * SEEDS.all, plan), "the simulation is blind to it");
}

#[test]
fn writes_are_lost_if_a_restarted_master_accepts_its_replicas_at_once() {
    let plan = Plan { broken: Broken::ReplicaUser, ..Plan::new(2, Trouble::Fault) };
    assert!(loses_some(SEEDS.all, plan), "the simulation is blind to it");
}

#[test]
fn a_leader_that_does_not_compare_data_loses_writes() {
    let plan = Plan { broken: Broken::Comparison, ..Plan::new(2, Trouble::Fault) };
    assert!(loses_some(SEEDS.all, plan), "the simulation is blind to it");
}

#[test]
#[ignore = "runs in make test-full"]
fn a_replica_that_is_always_late_does_not_replace_a_master() {
    let plan = Plan::new(3, Trouble::FaultBesideLateReplica);
    assert!(keeps_all(plan)[0] > 0, "no master was replaced");
    let blind = Plan { broken: Broken::Comparison, ..plan };
    assert!(loses_some(SEEDS.all, blind), "the simulation is blind to it");
}

#[test]
fn a_failover_survives_the_loss_of_the_majority() {
    let plan = Plan::new(3, Trouble::FaultWithoutMajority);
    assert!(keeps_all(plan)[0] > 0, "no master was replaced");
    let blind = Plan { broken: Broken::Comparison, ..plan };
    assert!(loses_some(SEEDS.all, blind), "the simulation is blind to it");
}

#[test]
fn a_replaced_master_does_not_return_in_place_of_newer_writes() {
    let plan = Plan::new(3, Trouble::SuccessorRestarts);
    assert!(keeps_all(plan)[0] > 0, "no master was replaced");
}

#[test]
#[ignore = "runs in make test-full"]
fn a_long_search_finds_a_leader_that_forgets_successors() {
    let blind = Plan { broken: Broken::Successors, ..Plan::new(3, Trouble::SuccessorRestarts) };
    assert!(loses_some(10 * SEEDS.all, blind), "the simulation is blind to it");
}

#[test]
fn a_second_fault_during_a_failover_loses_nothing() {
    let plan = Plan::new(3, Trouble::SecondFault);
    assert!(keeps_all(plan)[0] > 0, "no master was replaced");
    let blind = Plan { broken: Broken::Comparison, ..plan };
    assert!(loses_some(SEEDS.all, blind), "the simulation is blind to it");
}

#[test]
fn after_a_power_cut_a_master_without_its_data_waits_for_its_replicas() {
    assert!(keeps_all(Plan::new(2, Trouble::PowerCut))[0] > 0, "no master was replaced");
}

#[test]
fn after_a_power_cut_the_replica_with_all_confirmed_writes_is_found() {
    let plan = Plan::new(3, Trouble::PowerCut);
    assert!(keeps_all(plan)[0] > 0, "no master was replaced");
}

#[test]
#[ignore = "runs in make test-full"]
fn a_long_search_finds_a_leader_that_ignores_ticks_or_silence() {
    for broken in [Broken::Ticks, Broken::Silence] {
        let blind = Plan { broken, ..Plan::new(3, Trouble::PowerCut) };
        assert!(loses_some(10 * SEEDS.all, blind), "the simulation is blind to {broken:?}");
    }
}

#[test]
fn a_master_that_answers_every_other_second_is_not_replaced() {
    let plan = Plan::new(3, Trouble::Flapping);
    assert_eq!(keeps_all(plan)[0], 0);
    let hasty = Plan { failover_after: "500ms", ..plan };
    assert!(keeps_all(hasty)[0] > 0, "the simulation is blind to it");
}

#[test]
fn a_master_that_is_restarted_at_once_or_rejected_by_a_firewall_for_a_moment_is_not_replaced() {
    let plan = Plan { storm: 4 * STORM_SHORT, ..Plan::new(3, Trouble::ShortOutage) };
    assert_eq!(keeps_all(plan)[0], 0);
    let hasty = Plan { failover_after: "500ms", ..plan };
    assert!(keeps_all(hasty)[0] > 0, "the simulation is blind to it");
}

#[test]
fn no_confirmed_write_is_lost_however_the_shutdown_of_a_master_ends() {
    let plan = Plan { storm: 8 * STORM_SHORT, ..Plan::new(3, Trouble::Shutdown) };
    assert!(keeps_all(plan)[0] > 0, "no master was replaced");
}

#[tokio::test(start_paused = true)]
async fn a_killed_master_is_replaced_long_before_half_of_failover_after() {
    for seed in 0..4 {
        let world: Shared = Arc::new(Mutex::new(World::new(seed, &SERVERS)));
        world.lock().calm = true;
        found(&world, &SERVERS, "2s");
        let values = [("write_acks".to_owned(), (seed % 2).to_string())].into();
        world.lock().apply(Change::SettingsSet(pb::SettingsSet { values }), 0);
        let (tasks, mut leaders) = (start_world(&world), Vec::new());
        change_leader(&world, &mut leaders);
        rest(&world, seed, Plan::new(3, Trouble::Fault)).await;
        sleep(Duration::from_millis(130 * (seed + 1))).await;
        world.lock().kill(SERVERS[0]);
        sleep(Duration::from_millis(700)).await;
        assert_ne!(world.lock().group().servers[0].address, SERVERS[0], "seed {seed}");
        tasks.into_iter().chain(leaders).for_each(|task| task.abort());
    }
}

#[test]
fn a_master_that_only_the_leader_cannot_reach_is_not_replaced_but_the_leader_is() {
    let plan = Plan::new(3, Trouble::LeaderCutOff);
    let [replaced, resigned] = keeps_all(plan);
    assert_eq!(replaced, 0);
    assert!(resigned > 0, "no leader gave up its place");
    let trusting = Plan { broken: Broken::Reports, ..plan };
    assert!((0..SEEDS.all).any(|seed| run(seed, trusting).replaced > 0), "the simulation is blind");
}
