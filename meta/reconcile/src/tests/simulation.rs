//! Promotions while leaders change, freeze and act late, servers freeze, and proxies do not answer.
//! No acknowledged write may ever be lost. Once the faults stop, every server must be where the
//! state wants it.

use std::sync::Arc;
use std::time::Duration;

use codis_proto::meta::v1 as pb;
use codis_testbed::{Seeds, caught};
use parking_lot::Mutex;
use pb::command::Change;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::model::{Shared, World};
use super::model_calls::ModelServers;
use super::model_defects::Broken;
use super::model_member::ModelMember;
use super::model_writers::{run_copies, run_mover, run_proxy};
use crate::Context;
use crate::leader;
use codis_client::Dialer;

const SERVERS: [&str; 3] = ["10.0.0.1:1", "10.0.0.2:1", "10.0.0.3:1"];
/// The proxies and their process numbers.
pub(super) const PROXIES: [(&str, u64); 2] = [("a", 1), ("b", 2)];
const SEEDS: Seeds = Seeds { few: 2, all: 30 };

/// How long faults are injected, and how long recovery may take after that, in virtual time.
const STORM: Duration = Duration::from_secs(40);
const SETTLE_MAX: Duration = Duration::from_secs(300);

/// Creates the product with one group of these servers, master first, which has all slots.
pub(super) fn found(world: &Shared, servers: &[&str], failover_after: &str) {
    let mut world = world.lock();
    let mut ok = |change: Change| {
        let outcome = world.apply(change, 0);
        assert!(matches!(outcome.result, Some(pb::outcome::Result::Accepted(_))), "{outcome:?}");
    };
    ok(Change::ProductCreate(pb::ProductCreate {
        name: "demo".into(),
        cluster: 1,
        settings: [("failover_after".to_owned(), failover_after.to_owned())].into(),
        ..pb::ProductCreate::default()
    }));
    ok(Change::GroupCreate(pb::GroupCreate { group: 1 }));
    for address in servers {
        let address = (*address).to_owned();
        ok(Change::ServerAdd(pb::ServerAdd { group: 1, address, ..Default::default() }));
    }
    let slots = Some(pb::SlotRange { first: 0, last: 1023 });
    ok(Change::SlotsAssign(pb::SlotsAssign { slots, group: 1 }));
    for (token, process) in PROXIES {
        ok(Change::ProxyRegister(pb::ProxyRegister {
            product: "demo".into(),
            protocol: codis_state::VERSION,
            token: token.to_owned(),
            admin_addr: format!("10.1.0.{process}:1"),
            proxy_addr: format!("10.1.0.{process}:2"),
            proto_type: "tcp4".into(),
            process,
            ..Default::default()
        }));
    }
    for address in &servers[1..] {
        let server = world.servers.get_mut(*address).expect("it is there");
        server.follows = Some(servers[0].to_owned());
    }
}

/// Starts a new leader. The previous one may run for a while without knowing.
fn change_leader(world: &Shared, leaders: &mut Vec<JoinHandle<()>>) {
    let id = {
        let mut world = world.lock();
        world.leader += 1;
        if world.random.bool() {
            leaders.drain(..).for_each(|leader| leader.abort());
        }
        world.leader
    };
    let member = ModelMember { world: Arc::clone(world), id };
    let servers = ModelServers::new(world, id);
    let context = Arc::new(Context::new(member.clone(), servers, Dialer::default()));
    leaders.push(tokio::spawn(async move {
        tokio::join!(leader::lead(&context, id), run_mover(member, &context.exclusion));
    }));
}

/// Acts as operators do: promotes a server, syncs those that do not follow, and sometimes does
/// something that they should not.
fn operate(world: &Shared) {
    let mut world = world.lock();
    let group = world.group().clone();
    let place = world.random.usize(1..group.servers.len());
    let address = group.servers[place].address.clone();
    let chance = world.random.u32(0..10);
    if chance == 0 {
        world.meddle(&address);
    }
    let change = if chance <= 2 || world.servers[&address].follows.is_some() {
        Change::GroupPromoteBegin(pb::GroupPromoteBegin { group: 1, target: address })
    } else {
        Change::GroupSyncBegin(pb::GroupSyncBegin { address, ..Default::default() })
    };
    world.apply(change, 0);
}

/// Freezes a server, or resumes it.
fn freeze_or_thaw(world: &Shared) {
    let mut world = world.lock();
    let place = world.random.usize(0..SERVERS.len());
    let freeze = world.random.u32(0..4) == 0;
    world.servers.get_mut(SERVERS[place]).expect("it is there").frozen = freeze;
}

async fn storm(world: &Shared, leaders: &mut Vec<JoinHandle<()>>) {
    let end = Instant::now() + STORM;
    while Instant::now() < end {
        let (chance, length) = {
            let mut world = world.lock();
            (world.random.u32(0..10), world.random.u64(0..400))
        };
        match chance {
            0..=1 => change_leader(world, leaders),
            2..=5 => operate(world),
            6..=8 => freeze_or_thaw(world),
            _ => {}
        }
        sleep(Duration::from_millis(length)).await;
    }
}

/// Whether no change is running and every replica follows the master.
pub(super) fn at_rest(world: &World) -> bool {
    let group = world.group();
    let master = &group.servers[0].address;
    let follows = |server: &pb::Server| {
        let model = &world.servers[&server.address];
        model.is_linked_to(&world.servers[master]) && server.sync.is_none()
    };
    let replicas = &group.servers[1..];
    group.promotion.is_none()
        && world.servers[master].follows.is_none()
        && replicas.iter().all(follows)
}

/// Waits until the group is at rest, and syncs servers that do not follow, as an operator would.
async fn calm_down(world: &Shared, seed: u64) {
    let end = Instant::now() + SETTLE_MAX;
    while !at_rest(&world.lock()) {
        assert!(Instant::now() < end, "seed {seed}: no rest: {:?}", world.lock().group());
        let strays: Vec<String> = {
            let world = world.lock();
            let master = &world.group().servers[0].address;
            let master = &world.servers[master];
            let stray = |address: &&String| {
                let server = &world.servers[*address];
                server.follows.is_none() || server.linked && !server.is_linked_to(master)
            };
            let replicas = world.group().servers[1..].iter().map(|server| &server.address);
            replicas.filter(stray).cloned().collect()
        };
        for address in strays {
            let change =
                Change::GroupSyncBegin(pb::GroupSyncBegin { address, ..Default::default() });
            world.lock().apply(change, 0);
        }
        sleep(Duration::from_secs(1)).await;
    }
}

/// Starts everything but the leaders: proxies, a copy of one, and replication.
pub(super) fn start_world(world: &Shared) -> Vec<JoinHandle<()>> {
    let proxy = |(token, process)| tokio::spawn(run_proxy(Arc::clone(world), token, process));
    let mut tasks: Vec<JoinHandle<()>> = PROXIES.map(proxy).into();
    tasks.push(tokio::spawn(run_copies(Arc::clone(world))));
    let replicating = Arc::clone(world);
    tasks.push(tokio::spawn(async move {
        loop {
            let pace = {
                let mut world = replicating.lock();
                world.replicate();
                world.pace
            };
            sleep(Duration::from_millis(3) + pace).await;
        }
    }));
    tasks
}

/// Runs one simulated history. Returns how many promotions finished, and which acknowledged writes
/// were lost.
async fn simulate(seed: u64, broken: Broken) -> (usize, Vec<u64>) {
    let world: Shared = Arc::new(Mutex::new(World::new(seed, &SERVERS)));
    world.lock().broken = broken;
    world.lock().distance = Duration::from_millis([0, 0, 15, 100][seed as usize % 4]);
    // Only operators change masters: without them, a replica may lack the last writes.
    found(&world, &SERVERS, "1h");
    let tasks = start_world(&world);
    let mut leaders = Vec::new();
    change_leader(&world, &mut leaders);
    storm(&world, &mut leaders).await;
    {
        let mut world = world.lock();
        world.calm = true;
        world.servers.values_mut().for_each(|server| server.frozen = false);
    }
    change_leader(&world, &mut leaders);
    calm_down(&world, seed).await;
    let world = world.lock();
    let master = &world.servers[&world.group().servers[0].address];
    let lost = master.lacks(world.acknowledged.iter().copied());
    assert!(!world.acknowledged.is_empty(), "seed {seed}: nothing was written");
    tasks.into_iter().chain(leaders).for_each(|task| task.abort());
    (world.promoted, lost)
}

fn run(seed: u64, broken: Broken) -> (usize, Vec<u64>) {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build();
    runtime.expect("a runtime can be made").block_on(simulate(seed, broken))
}

#[test]
fn no_acknowledged_write_is_lost_whatever_leaders_servers_and_proxies_do() {
    let one = |seed| {
        caught(|| match run(seed, Broken::Nothing) {
            (promoted, lost) if lost.is_empty() => Ok([promoted as u64]),
            (_, lost) => Err(format!("acknowledged writes were lost: {lost:?}")),
        })
    };
    let (_, [promoted]) = SEEDS.run(SEEDS.all, one);
    assert!(promoted > 0, "no promotion came to its end");
}

#[test]
fn a_copy_of_a_proxy_that_is_not_shut_out_loses_writes() {
    assert!(
        (0..SEEDS.all).any(|seed| !run(seed, Broken::Copies).1.is_empty()),
        "the simulation is blind to it"
    );
}

#[test]
#[ignore = "runs in make test-full"]
fn servers_that_obey_former_leaders_lose_writes_or_follow_the_wrong_master() {
    let is_harmed = |seed| {
        let ended = caught(|| Ok(run(seed, Broken::Orders)));
        ended.map_or(true, |(_, lost)| !lost.is_empty())
    };
    assert!((0..20 * SEEDS.all).any(is_harmed), "the simulation is blind to it");
}

#[tokio::test(start_paused = true)]
async fn a_promotion_succeeds_whatever_the_clocks_of_members_say() {
    promote_each(Duration::ZERO).await;
}

#[tokio::test(start_paused = true)]
async fn a_promotion_succeeds_with_100_ms_between_machines() {
    promote_each(Duration::from_millis(100)).await;
}

async fn promote_each(distance: Duration) {
    let world: Shared = Arc::new(Mutex::new(World::new(1, &SERVERS)));
    world.lock().calm = true;
    world.lock().distance = distance;
    found(&world, &SERVERS, "1h");
    let tasks = start_world(&world);
    let mut leaders = Vec::new();
    change_leader(&world, &mut leaders);
    for target in [SERVERS[1], SERVERS[2], SERVERS[0]] {
        calm_down(&world, 1).await;
        let begin = pb::GroupPromoteBegin { group: 1, target: target.to_owned() };
        world.lock().apply(Change::GroupPromoteBegin(begin), 0);
        while world.lock().group().promotion.is_some() {
            sleep(Duration::from_millis(1)).await;
        }
        let world = world.lock();
        assert_eq!(world.group().promotion_failure_code, None);
        assert_eq!(world.group().servers[0].address, target);
    }
    tasks.into_iter().chain(leaders).for_each(|task| task.abort());
}
