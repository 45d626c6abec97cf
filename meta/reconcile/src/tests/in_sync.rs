//! Replicas leave the in-sync set and join it again, and the master fails at any step of that. With
//! default settings, no acknowledged write may be lost.

use std::time::Duration;

use codis_state::in_sync::{awaited_acks, is_protected};
use codis_testbed::{Seeds, caught};
use tokio::time::{Instant, sleep};

use super::model::{Shared, World};
use super::model_defects::Broken;
use super::model_faults::{End, Plan, SERVERS, STORM_SHORT, Trouble, change_leader, rest, run};
use super::simulation::{found, start_world};

const SEEDS: Seeds = Seeds { few: 12, all: 400 };

fn plan(seed: u64, broken: Broken) -> Plan {
    let plan = Plan::new(2 + seed as usize % 2, Trouble::ReplicaThenMaster);
    Plan { storm: STORM_SHORT, write_acks: "auto", broken, ..plan }
}

#[test]
fn no_acknowledged_write_is_lost_whenever_the_master_fails() {
    let one = |seed: u64| {
        caught(|| match run(seed, plan(seed, Broken::Nothing)) {
            End { lost, .. } if !lost.is_empty() => Err(format!("writes were lost: {lost:?}")),
            End { waits: true, .. } => Err("it needs an operator".to_owned()),
            End { replaced, .. } => Ok([replaced as u64]),
        })
    };
    let (seeds, [replaced]) = SEEDS.run(SEEDS.all, one);
    assert!(replaced >= seeds / 4, "only {replaced} masters were replaced");
}

#[test]
fn each_rule_of_the_set_is_needed() {
    for broken in [Broken::Leave, Broken::Join, Broken::Election] {
        let loses = |seed| !run(seed, plan(seed, broken)).lost.is_empty();
        assert!((0..SEEDS.all).any(loses), "the simulation is blind to {broken:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn writes_stop_waiting_for_a_killed_replica_within_half_a_second_and_a_frozen_one_within_two()
{
    for seed in 0..8 {
        let world: Shared = Shared::new(World::new(seed, &SERVERS[..2]).into());
        world.lock().calm = true;
        found(&world, &SERVERS[..2], "2s");
        let (tasks, mut leaders) = (start_world(&world), Vec::new());
        change_leader(&world, &mut leaders);
        rest(&world, seed, Plan::new(2, Trouble::Fault)).await;
        sleep(Duration::from_millis(1000 + 90 * seed)).await;
        let of_group = |ask: fn(&_, &_) -> u32| {
            let world = world.lock();
            ask(world.state.data(), world.group())
        };
        assert_eq!(of_group(|state, group| is_protected(state, group).into()), 1);
        let (began, is_killed) = (Instant::now(), seed % 2 == 0);
        match is_killed {
            true => world.lock().kill(SERVERS[1]),
            false => world.lock().freeze(SERVERS[1], true),
        }
        while of_group(awaited_acks) > 0 {
            sleep(Duration::from_millis(5)).await;
        }
        let expected_ms = if is_killed { 0..450 } else { 300..1900 };
        let ms = began.elapsed().as_millis();
        assert!(expected_ms.contains(&ms), "seed {seed}: {ms} ms");
        tasks.into_iter().chain(leaders).for_each(|task| task.abort());
    }
}
