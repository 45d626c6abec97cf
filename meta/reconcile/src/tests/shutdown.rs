//! A master shuts down. No acknowledged write may be lost, even without `write_acks`.

use std::sync::Arc;
use std::time::Duration;

use codis_testbed::{Seeds, caught};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::model::{Shared, World};
use super::model_defects::Broken;
use super::model_faults::{PACE_SHORT, Plan, SERVERS, Trouble, change_leader, rest};
use super::simulation::{found, start_world};

const SEEDS: Seeds = Seeds { few: 6, all: 60 };

/// Shuts the master down beside a replica that hangs. Then it exits, or the shutdown is aborted.
/// Returns whether the master was replaced before that, and the acknowledged writes that are lost.
async fn simulate(seed: u64, broken: Broken) -> (bool, Vec<u64>) {
    let [master, replica, hung] = SERVERS;
    let world: Shared = Arc::new(Mutex::new(World::new(seed, &SERVERS)));
    // In a quarter of the histories, no replica gets all writes.
    let is_late = seed % 4 == 3;
    {
        let mut world = world.lock();
        (world.broken, world.pace) = (broken, PACE_SHORT);
        world.late = is_late.then(|| replica.to_owned());
    }
    found(&world, &SERVERS, "2s");
    let (tasks, mut leaders) = (start_world(&world), Vec::new());
    let random_ms = |max| Duration::from_millis(world.lock().random.u64(0..max));
    change_leader(&world, &mut leaders);
    rest(&world, seed, Plan::new(3, Trouble::Fault)).await;
    sleep(random_ms(1000)).await;
    world.lock().freeze(hung, true);
    world.lock().shut_down(master, true);
    sleep(random_ms(2000)).await;
    if world.lock().random.bool() {
        change_leader(&world, &mut leaders);
    }
    sleep(random_ms(2000)).await;
    let is_replaced = {
        let mut world = world.lock();
        // A real master waits for this.
        let has_all = world.servers[replica].history.len() >= world.servers[master].history.len();
        match has_all && world.random.bool() {
            true => {
                // A failover does not wait for a replica that is slow too, and may lose writes.
                world.calm = true;
                world.kill(master);
            }
            false => world.shut_down(master, false),
        }
        world.group().servers[0].address != master
    };
    sleep(Duration::from_secs(1)).await;
    world.lock().freeze(hung, false);
    world.lock().calm = true;
    rest(&world, seed, Plan { broken, ..Plan::new(3, Trouble::Fault) }).await;
    tasks.into_iter().chain(leaders).for_each(|task| task.abort());
    let world = world.lock();
    assert!(!(is_late && is_replaced), "seed {seed}: a replica that lags has taken over");
    let now = &world.servers[&world.group().servers[0].address];
    (is_replaced, now.lacks(world.acknowledged.iter().copied()))
}

fn run(seed: u64, broken: Broken) -> (bool, Vec<u64>) {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build();
    runtime.expect("a runtime can be made").block_on(simulate(seed, broken))
}

#[test]
fn a_master_that_shuts_down_is_replaced_without_a_loss() {
    let one = |seed| {
        caught(|| match run(seed, Broken::Nothing) {
            (is_replaced, lost) if lost.is_empty() => Ok([is_replaced.into()]),
            (_, lost) => Err(format!("acknowledged writes were lost: {lost:?}")),
        })
    };
    let (seeds, [replaced]) = SEEDS.run(SEEDS.all, one);
    assert!(replaced >= seeds / 6, "only {replaced} of {seeds} were replaced before their end");
}

#[test]
fn without_a_fence_writes_are_lost_after_a_shutdown_is_aborted() {
    let loses = |seed| !run(seed, Broken::Copies).1.is_empty();
    assert!((0..SEEDS.all).any(loses), "the simulation is blind to it");
}
