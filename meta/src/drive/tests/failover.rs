//! Masters die, freeze, flap, and restart with less data, also during a failover. Each time, only
//! one master must be left, and every other server must follow it, without an operator. No
//! acknowledged write may be lost that a replica had.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use codis_proto::link::v1::Silence;
use codis_proto::meta::v1 as pb;
use codis_testbed::{Seeds, caught};
use pb::command::Change;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::model::{Broken, ModelMember, ModelServers, Shared, World, lock};
use super::model_server::Kept;
use super::simulation::{PROXIES, at_rest, found, start_world};
use crate::drive::{Context, Sockets, work};

const SERVERS: [&str; 3] = ["10.0.0.1:1", "10.0.0.2:1", "10.0.0.3:1"];
const SEEDS: Seeds = Seeds { program: "-p codis-meta --lib", all: 20 };
const SHORT: Seeds = Seeds { program: "-p codis-meta --lib", all: 500 };

/// How long faults are injected, and how long recovery may take after that, in virtual time. With a
/// defect recovery may never end; what is lost by then shows much earlier.
const STORM: Duration = Duration::from_secs(60);
const REST_MAX: Duration = Duration::from_secs(300);
const REST_BROKEN: Duration = Duration::from_secs(30);

/// The same for short histories, of which `make soak` runs a million: mostly one trouble. Proxies
/// pause longer between their writes, and dead servers are restarted sooner.
const STORM_SHORT: Duration = Duration::from_secs(4);
const PACE_SHORT: Duration = Duration::from_millis(50);
const DOWNTIME_SHORT: Duration = Duration::from_secs(4);

/// What happens to a group each time it has recovered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trouble {
    /// One fault of one server.
    Fault,
    /// The same, while one of the replicas is always 10 s behind.
    FaultBesideLateReplica,
    /// The same, and soon after that too few members are left for some seconds.
    FaultWithoutMajority,
    /// The master dies, and during the failover another server fails as well.
    SecondFault,
    /// The master freezes. When it is back, its successor restarts without its data.
    SuccessorRestarts,
    /// All machines lose power. The master is back at once, without its data.
    PowerCut,
    /// The master answers every other second.
    Flapping,
    /// The leader cannot reach the master. Everybody else can.
    LeaderCutOff,
}

/// The troubles of short histories.
const TROUBLES: [Trouble; 4] =
    [Trouble::Fault, Trouble::SecondFault, Trouble::FaultWithoutMajority, Trouble::PowerCut];

impl Trouble {
    /// Whether all servers are well otherwise. Slow answers would be another trouble.
    fn is_calm(self) -> bool {
        matches!(self, Trouble::Flapping | Trouble::LeaderCutOff)
    }
}

/// A kind of simulated history.
#[derive(Debug, Clone, Copy)]
struct Plan {
    /// The number of servers. With more than two, one replica must confirm each write.
    servers: usize,
    trouble: Trouble,
    /// The setting.
    failover_after: &'static str,
    broken: Broken,
    /// How long troubles are caused.
    storm: Duration,
    /// The servers are full caches.
    evicts: bool,
}

impl Plan {
    fn new(servers: usize, trouble: Trouble) -> Self {
        let (failover_after, broken) = ("2s", Broken::Nothing);
        Self { servers, trouble, failover_after, broken, storm: STORM, evicts: false }
    }
}

/// What has happened in a history.
struct End {
    /// How often a master was replaced.
    replaced: usize,
    /// How often a leader gave up its place.
    resigned: usize,
    /// The acknowledged writes that are lost.
    lost: Vec<u64>,
    /// The group waits for an operator.
    waits: bool,
}

/// Starts a new leader, to which proxies report. The previous leader may run for a while without
/// knowing.
fn change_leader(world: &Shared, leaders: &mut Vec<JoinHandle<()>>) {
    let id = {
        let mut world = lock(world);
        world.leader += 1;
        if world.random.bool() {
            leaders.drain(..).for_each(|leader| leader.abort());
        }
        world.leader
    };
    let member = ModelMember { world: Arc::clone(world), id };
    let servers = ModelServers { world: Arc::clone(world), leader: id };
    let context = Arc::new(Context::new(member, servers, Sockets::default()));
    let (world, told) = (Arc::clone(world), Arc::clone(&context));
    leaders.push(tokio::spawn(async move {
        tokio::join!(work::lead(&context, id), tell(&world, &told));
    }));
}

/// Sends the proxies' reports on masters, several times a second.
async fn tell(world: &Shared, context: &Context<ModelMember, ModelServers>) {
    loop {
        let silences: Vec<Silence> = {
            let world = lock(world);
            let silence =
                |address: &String, ms| Silence { address: address.clone(), ms, busy: false };
            let silent = world.servers.iter().filter_map(|(address, server)| {
                let ms = server.down_since?.elapsed().as_millis() as u64;
                Some(silence(address, ms.max(1)))
            });
            let repeated = world.cut_off.iter().filter(|_| world.broken == Broken::Reports);
            silent.chain(repeated.map(|(_, address)| silence(address, 5000))).collect()
        };
        for (token, _) in PROXIES {
            context.reports.note(token, silences.clone());
        }
        sleep(Duration::from_millis(200)).await;
    }
}

/// Injects a fault into a server, mostly the master.
fn harm(world: &Shared) {
    let mut world = lock(world);
    let place = usize::from(world.random.u32(0..4) == 0);
    let has_others = world.group().servers.len() > 2;
    let address = world.group().servers[place].address.clone();
    let percent = world.random.usize(0..100);
    let kept = [Kept::Nothing, Kept::Snapshot(percent), Kept::All][world.random.usize(0..3)];
    match world.random.u32(0..10) {
        0..=2 => world.kill(&address),
        3..=5 => world.restart(&address, kept),
        6 => world.freeze(&address, true),
        7 => world.freeze(&address, false),
        8 => {
            let target = world.group().servers[1].address.clone();
            world.apply(Change::GroupPromoteBegin(pb::GroupPromoteBegin { group: 1, target }), 0);
        }
        _ if has_others && place == 0 => world.hide(&address),
        _ => {}
    }
}

/// Causes a trouble, and returns when it is over. Its effects may last.
async fn strike(world: &Shared, trouble: Trouble, leaders: &mut Vec<JoinHandle<()>>) {
    let master = lock(world).group().servers[0].address.clone();
    let random_ms = |max| Duration::from_millis(lock(world).random.u64(0..max));
    match trouble {
        Trouble::Fault | Trouble::FaultBesideLateReplica => harm(world),
        Trouble::FaultWithoutMajority => {
            harm(world);
            sleep(random_ms(3000)).await;
            lock(world).has_no_majority = true;
            sleep(random_ms(6000)).await;
            lock(world).has_no_majority = false;
            change_leader(world, leaders);
        }
        Trouble::SecondFault => {
            lock(world).kill(&master);
            let end = Instant::now() + Duration::from_secs(4);
            while lock(world).group().promotion.is_none() && Instant::now() < end {
                sleep(Duration::from_millis(1)).await;
            }
            sleep(random_ms(30)).await;
            let mut world = lock(world);
            let others = world.servers.keys().filter(|address| **address != master);
            let others: Vec<String> = others.cloned().collect();
            let other = &others[world.random.usize(0..others.len())];
            match world.random.bool() {
                true => world.freeze(other, true),
                false => world.restart(other, Kept::All),
            }
        }
        Trouble::SuccessorRestarts => {
            lock(world).freeze(&master, true);
            let end = Instant::now() + Duration::from_secs(8);
            let replaced = || lock(world).group().servers[0].address != master;
            while !replaced() && Instant::now() < end {
                sleep(Duration::from_millis(5)).await;
            }
            sleep(random_ms(2000)).await;
            lock(world).freeze(&master, false);
            sleep(random_ms(1000)).await;
            let mut world = lock(world);
            let successor = world.group().servers[0].address.clone();
            world.restart(&successor, Kept::Nothing);
        }
        Trouble::PowerCut => {
            let others: Vec<String> = {
                let mut world = lock(world);
                let others = world.servers.keys().filter(|address| **address != master);
                let others: Vec<String> = others.cloned().collect();
                others.iter().for_each(|address| world.kill(address));
                world.restart(&master, Kept::Nothing);
                others
            };
            change_leader(world, leaders);
            for address in others {
                sleep(random_ms(20_000)).await;
                lock(world).restart(&address, Kept::All);
            }
        }
        Trouble::Flapping => {
            for _ in 0..5 {
                lock(world).freeze(&master, true);
                sleep(Duration::from_secs(1)).await;
                lock(world).freeze(&master, false);
                sleep(Duration::from_secs(1)).await;
            }
        }
        Trouble::LeaderCutOff => {
            let resigned = {
                let mut world = lock(world);
                world.cut_off = Some((world.leader, master));
                world.resigned
            };
            for _ in 0..100 {
                sleep(Duration::from_millis(100)).await;
                if lock(world).resigned > resigned {
                    change_leader(world, leaders);
                    break;
                }
            }
            lock(world).cut_off = None;
        }
    }
}

/// Restarts dead servers after a while, as a service manager does.
fn revive(world: &Shared) {
    let mut world = lock(world);
    let addresses: Vec<String> = world.servers.keys().cloned().collect();
    for address in &addresses {
        let server = &world.servers[address];
        let down = server.down_since.is_some_and(|since| since.elapsed() > world.downtime);
        match (down, server.dead) {
            (true, true) => {
                let kept = if world.random.bool() { Kept::Nothing } else { Kept::Snapshot(50) };
                world.restart(address, kept);
            }
            (true, false) => world.freeze(address, false),
            (false, _) => {}
        }
    }
}

/// Whether all servers are running and follow the master, as a user that no restarted master has.
fn is_whole(world: &World) -> bool {
    let servers = &world.group().servers;
    // A server that was restarted before it ever followed is left to operators.
    let is_protected =
        |server: &pb::Server| server.has_followed && world.servers[&server.address].follows_as_user;
    world.servers.values().all(|server| server.down_since.is_none())
        && servers.iter().all(|server| server.deposed.is_none())
        && servers[1..].iter().all(is_protected)
        && at_rest(world)
}

/// Waits until the group has recovered. Returns whether it has. With a defect that may never
/// happen. It also needs an operator if the evidence was evicted, or if a proxy with a topology from
/// before the group was guarded has written to an empty master, whose data is then of unknown age.
async fn rest(world: &Shared, seed: u64, plan: Plan) -> bool {
    let sound = plan.broken == Broken::Nothing;
    let end = Instant::now() + if sound && !plan.evicts { REST_MAX } else { REST_BROKEN };
    while !is_whole(&lock(world)) {
        if Instant::now() >= end {
            let world = lock(world);
            let master = &world.servers[&world.group().servers[0].address];
            let may_wait = !sound || plan.evicts || master.seen().has_lost_tick();
            assert!(may_wait, "seed {seed}: no rest: {:#?}", world.group());
            return false;
        }
        revive(world);
        sleep(Duration::from_millis(100)).await;
    }
    true
}

/// Runs one simulated history.
async fn simulate(seed: u64, plan: Plan) -> End {
    let Plan { trouble, broken, .. } = plan;
    let servers = &SERVERS[..plan.servers];
    let world: Shared = Arc::new(Mutex::new(World::new(seed, servers)));
    {
        let mut world = lock(&world);
        world.waits_for_replica = true;
        world.broken = broken;
        world.servers.values_mut().for_each(|server| server.evicts = plan.evicts);
        if plan.storm < STORM {
            (world.pace, world.downtime) = (PACE_SHORT, DOWNTIME_SHORT);
        }
        world.calm = trouble.is_calm();
        world.late = (trouble == Trouble::FaultBesideLateReplica).then(|| SERVERS[1].to_owned());
    }
    found(&world, servers, plan.failover_after);
    if servers.len() > 2 {
        let values = [("write_acks".to_owned(), "1".to_owned())].into();
        lock(&world).apply(Change::SettingsSet(pb::SettingsSet { values }), 0);
    }
    let tasks = start_world(&world);
    let mut leaders = Vec::new();
    change_leader(&world, &mut leaders);
    let end = Instant::now() + plan.storm;
    while Instant::now() < end {
        // One trouble at a time: two dead servers of two have no data.
        if is_whole(&lock(&world)) {
            let pause = lock(&world).random.u64(0..3000);
            sleep(Duration::from_millis(pause)).await;
            strike(&world, trouble, &mut leaders).await;
        }
        if lock(&world).random.u32(0..40) == 0 {
            change_leader(&world, &mut leaders);
        }
        revive(&world);
        sleep(Duration::from_millis(100)).await;
    }
    lock(&world).calm = true;
    change_leader(&world, &mut leaders);
    let waits = !rest(&world, seed, plan).await;
    let world = lock(&world);
    let master = &world.servers[&world.group().servers[0].address];
    let mut lost = master.lacks(world.acknowledged.iter().copied());
    if waits && broken == Broken::Nothing && !master.is_let_in() {
        // It serves no client, and the operator can still choose any server.
        lost = world.servers.values().fold(lost, |lost, server| server.lacks(lost));
    }
    assert!(!world.acknowledged.is_empty(), "seed {seed}: nothing was written");
    tasks.into_iter().chain(leaders).for_each(|task| task.abort());
    End { replaced: world.promoted, resigned: world.resigned, lost, waits }
}

fn run(seed: u64, plan: Plan) -> End {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build();
    runtime.expect("a runtime can be made").block_on(simulate(seed, plan))
}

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
    SEEDS.run("failover", SEEDS.all / share, one).1
}

/// Whether a defect shows in one of these histories.
fn loses_some(seeds: u64, plan: Plan) -> bool {
    (0..seeds).any(|seed| !run(seed, plan).lost.is_empty())
}

/// Freezes the master. Returns how long the other replica takes to follow the new master, and the
/// new master's ticks when it was chosen and when it is followed.
async fn freeze_master(seed: u64) -> (Duration, [u64; 2]) {
    let world: Shared = Arc::new(Mutex::new(World::new(seed, &SERVERS)));
    lock(&world).calm = true;
    found(&world, &SERVERS, "2s");
    let tasks = start_world(&world);
    let mut leaders = Vec::new();
    change_leader(&world, &mut leaders);
    while !is_whole(&lock(&world)) {
        sleep(Duration::from_millis(1)).await;
    }
    lock(&world).freeze(SERVERS[0], true);
    while lock(&world).group().servers[0].address == SERVERS[0] {
        sleep(Duration::from_millis(1)).await;
    }
    let named = Instant::now();
    let is_followed = |world: &World| {
        let master = &world.servers[&world.group().servers[0].address];
        world.servers.values().any(|server| server.is_linked_to(master))
    };
    while !is_followed(&lock(&world)) {
        sleep(Duration::from_millis(1)).await;
    }
    let ticks = {
        let world = lock(&world);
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
            End { replaced, .. } => Ok([replaced as u64]),
        })
    };
    let (_, [replaced]) = SHORT.run("in_many_short_histories", SHORT.all, one);
    assert!(replaced > 0, "no master was replaced");
}

#[test]
fn full_caches_lose_no_confirmed_write_and_seldom_need_an_operator() {
    let one = |seed: u64| {
        let troubles = [&TROUBLES[..], &[Trouble::SuccessorRestarts]].concat();
        let trouble = troubles[seed as usize % troubles.len()];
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
    let (seeds, [replaced, waits]) = SHORT.run("full_caches", SHORT.all / 2, one);
    assert!(replaced > 0 && waits <= seeds.div_ceil(3), "{replaced} replaced, {waits} wait");
}

/// Kills the master of a group in which the only replica with the last writes is of a newer
/// release. Returns whether an older one is the master afterwards.
async fn fail_over_mixed(seed: u64, changes_leader: bool) -> bool {
    let world: Shared = Arc::new(Mutex::new(World::new(seed, &SERVERS)));
    {
        let mut world = lock(&world);
        (world.calm, world.waits_for_replica, world.pace) = (true, true, PACE_SHORT);
        world.servers.get_mut(SERVERS[2]).expect("it is there").is_newer = true;
    }
    found(&world, &SERVERS, "2s");
    let values = [("write_acks".to_owned(), (seed % 2).to_string())].into();
    lock(&world).apply(Change::SettingsSet(pb::SettingsSet { values }), 0);
    let tasks = start_world(&world);
    let mut leaders = Vec::new();
    change_leader(&world, &mut leaders);
    rest(&world, seed, Plan::new(3, Trouble::Fault)).await;
    lock(&world).freeze(SERVERS[1], true);
    sleep(Duration::from_secs(3)).await;
    lock(&world).kill(SERVERS[0]);
    lock(&world).freeze(SERVERS[1], false);
    while lock(&world).group().promotion.is_none() {
        sleep(Duration::from_millis(1)).await;
    }
    if changes_leader {
        let pause = lock(&world).random.u64(0..400);
        sleep(Duration::from_millis(pause)).await;
        change_leader(&world, &mut leaders);
    }
    rest(&world, seed, Plan::new(3, Trouble::Fault)).await;
    tasks.into_iter().chain(leaders).for_each(|task| task.abort());
    let world = lock(&world);
    let master = &world.servers[&world.group().servers[0].address];
    assert_eq!(master.lacks(world.acknowledged.iter().copied()), [0; 0], "seed {seed}");
    !master.is_newer
}

#[tokio::test(start_paused = true)]
async fn the_oldest_release_becomes_the_master_and_gets_the_last_writes_of_a_newer_one() {
    for seed in 0..2 * SEEDS.all {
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
    let blind = Plan { broken: Broken::Successors, ..plan };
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
    for broken in [Broken::Ticks, Broken::Silence] {
        let blind = Plan { broken, ..plan };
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
fn a_master_that_only_the_leader_cannot_reach_is_not_replaced_but_the_leader_is() {
    let plan = Plan::new(3, Trouble::LeaderCutOff);
    let [replaced, resigned] = keeps_all(plan);
    assert_eq!(replaced, 0);
    assert!(resigned > 0, "no leader gave up its place");
    let trusting = Plan { broken: Broken::Reports, ..plan };
    assert!((0..SEEDS.all).any(|seed| run(seed, trusting).replaced > 0), "the simulation is blind");
}
