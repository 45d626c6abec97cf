//! A master starts from its last snapshot, after a crash or because an operator wants that data.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::sleep;

use super::model::{Shared, World};
use super::model_faults::{Plan, SERVERS, Trouble, change_leader, is_whole, rest};
use super::model_server::Kept;
use super::simulation::{found, start_world};

#[tokio::test(start_paused = true)]
async fn a_master_with_its_last_snapshot_is_kept_for_five_minutes_and_then_follows_by_itself() {
    let world: Shared = Arc::new(Mutex::new(World::new(1, &SERVERS)));
    {
        let mut world = world.lock();
        (world.calm, world.pace) = (true, Duration::from_millis(100));
    }
    found(&world, &SERVERS, "2s");
    let (_tasks, mut leaders) = (start_world(&world), Vec::new());
    change_leader(&world, &mut leaders);
    rest(&world, 1, Plan::new(3, Trouble::Fault)).await;
    sleep(Duration::from_secs(20)).await;
    world.lock().restart(SERVERS[0], Kept::Snapshot(50));
    sleep(Duration::from_secs(60)).await;
    // A new leader counts the time anew.
    leaders.drain(..).for_each(|leader| leader.abort());
    change_leader(&world, &mut leaders);
    sleep(Duration::from_secs(290)).await;
    assert_ne!(world.lock().group().servers[0].address, SERVERS[0]);
    assert_eq!(world.lock().servers[SERVERS[0]].follows, None);
    sleep(Duration::from_secs(30)).await;
    let world = world.lock();
    assert!(is_whole(&world), "{:#?}", world.group());
}
