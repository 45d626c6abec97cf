//! Simulated histories of a group: the faults that strike it, and what is left afterwards.

use std::sync::Arc;
use std::time::Duration;

use codis_problems::{Reason, reasons};
use codis_proto::link::v1::Silence;
use codis_proto::meta::v1 as pb;
use codis_state::in_sync::{self, Membership};
use parking_lot::Mutex;
use pb::command::Change;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::model::{Shared, World};
use super::model_calls::ModelServers;
use super::model_defects::Broken;
use super::model_member::ModelMember;
use super::model_server::{Kept, YEAR_2027_MS};
use super::simulation::{PROXIES, at_rest, found, start_world};
use crate::Context;
use crate::leader;
use codis_client::Dialer;

pub(super) const SERVERS: [&str; 3] = ["10.0.0.1:1", "10.0.0.2:1", "10.0.0.3:1"];

/// How long faults are injected, and how long recovery may take after that, in virtual time. With a
/// defect recovery may never end; what is lost by then shows much earlier.
const STORM: Duration = Duration::from_secs(60);
const SETTLE_MAX: Duration = Duration::from_secs(300);
const REST_BROKEN: Duration = Duration::from_secs(30);

/// How long proxies pause between their writes. The cost of a history grows with their number.
const PACE: Duration = Duration::from_millis(10);

/// The same for short histories, of which `make soak` runs a million: mostly one trouble. Proxies
/// pause longer between their writes, and dead servers are restarted sooner.
pub(super) const STORM_SHORT: Duration = Duration::from_secs(4);
pub(super) const PACE_SHORT: Duration = Duration::from_millis(50);
const DOWNTIME_SHORT: Duration = Duration::from_secs(4);

/// What happens to a group each time it has recovered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Trouble {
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
    /// The master begins to shut down. At any step it exits, restarts, freezes or goes on.
    Shutdown,
    /// The master is restarted at once with its data, or a firewall rejects connections briefly.
    ShortOutage,
    /// The master answers every other second.
    Flapping,
    /// The leader cannot reach the master. Everybody else can.
    LeaderCutOff,
    /// A replica is away for a moment. Soon after that the master fails, but keeps its data.
    ReplicaThenMaster,
}

/// The problems of short histories.
pub(super) const TROUBLES: [Trouble; 4] =
    [Trouble::Fault, Trouble::SecondFault, Trouble::FaultWithoutMajority, Trouble::PowerCut];

impl Trouble {
    /// Whether all servers are well otherwise. Slow answers would be another trouble.
    pub(super) fn is_calm(self) -> bool {
        matches!(self, Trouble::ShortOutage | Trouble::Flapping | Trouble::LeaderCutOff)
    }
}

/// A kind of simulated history.
#[derive(Debug, Clone, Copy)]
pub(super) struct Plan {
    /// The number of servers.
    pub(super) servers: usize,
    pub(super) trouble: Trouble,
    /// The settings.
    pub(super) failover_after: &'static str,
    pub(super) write_acks: &'static str,
    pub(super) broken: Broken,
    /// How long problems are caused.
    pub(super) storm: Duration,
    /// The servers are full caches.
    pub(super) evicts: bool,
}

impl Plan {
    pub(super) fn new(servers: usize, trouble: Trouble) -> Self {
        let (failover_after, broken) = ("2s", Broken::Nothing);
        let write_acks = if servers > 2 { "1" } else { "auto" };
        Self { servers, trouble, failover_after, write_acks, broken, storm: STORM, evicts: false }
    }
}

/// What has happened in a history.
pub(super) struct End {
    /// How often a master was replaced.
    pub(super) replaced: usize,
    /// How often a leader gave up its place.
    pub(super) resigned: usize,
    /// The acknowledged writes that are lost.
    pub(super) lost: Vec<u64>,
    /// The group waits for an operator.
    pub(super) waits: bool,
}

/// Starts a new leader, to which proxies report. The previous leader may run for a while without
/// knowing.
pub(super) fn change_leader(world: &Shared, leaders: &mut Vec<JoinHandle<()>>) {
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
    let context = Arc::new(Context::new(member, servers, Dialer::default()));
    let (world, told) = (Arc::clone(world), Arc::clone(&context));
    leaders.push(tokio::spawn(async move {
        tokio::join!(leader::lead(&context, id), tell(&world, &told));
    }));
}

/// Sends the proxies' reports on masters, several times a second.
async fn tell(world: &Shared, context: &Context<ModelMember, ModelServers>) {
    loop {
        let silences: Vec<Silence> = {
            let world = world.lock();
            let silence = |address: &String, ms| Silence {
                address: address.clone(),
                ms,
                ..Silence::default()
            };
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
    let mut world = world.lock();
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
    let master = world.lock().group().servers[0].address.clone();
    let random_ms = |max| Duration::from_millis(world.lock().random.u64(0..max));
    match trouble {
        Trouble::Fault | Trouble::FaultBesideLateReplica => harm(world),
        Trouble::FaultWithoutMajority => {
            harm(world);
            sleep(random_ms(3000)).await;
            world.lock().has_no_majority = true;
            sleep(random_ms(6000)).await;
            world.lock().has_no_majority = false;
            change_leader(world, leaders);
        }
        Trouble::SecondFault => {
            world.lock().kill(&master);
            let end = Instant::now() + Duration::from_secs(4);
            while world.lock().group().promotion.is_none() && Instant::now() < end {
                sleep(Duration::from_millis(1)).await;
            }
            sleep(random_ms(30)).await;
            let mut world = world.lock();
            let others = world.servers.keys().filter(|address| **address != master);
            let others: Vec<String> = others.cloned().collect();
            let other = &others[world.random.usize(0..others.len())];
            match world.random.bool() {
                true => world.freeze(other, true),
                false => world.restart(other, Kept::All),
            }
        }
        Trouble::SuccessorRestarts => {
            world.lock().freeze(&master, true);
            let end = Instant::now() + Duration::from_secs(8);
            let replaced = || world.lock().group().servers[0].address != master;
            while !replaced() && Instant::now() < end {
                sleep(Duration::from_millis(5)).await;
            }
            sleep(random_ms(2000)).await;
            world.lock().freeze(&master, false);
            sleep(random_ms(1000)).await;
            let mut world = world.lock();
            let successor = world.group().servers[0].address.clone();
            world.restart(&successor, Kept::Nothing);
        }
        Trouble::PowerCut => {
            let others: Vec<String> = {
                let mut world = world.lock();
                let others = world.servers.keys().filter(|address| **address != master);
                let others: Vec<String> = others.cloned().collect();
                others.iter().for_each(|address| world.kill(address));
                world.restart(&master, Kept::Nothing);
                others
            };
            change_leader(world, leaders);
            for address in others {
                sleep(random_ms(20_000)).await;
                world.lock().restart(&address, Kept::All);
            }
        }
        Trouble::Shutdown => {
            world.lock().shut_down(&master, true);
            sleep(random_ms(1000)).await;
            let mut world = world.lock();
            world.shut_down(&master, false);
            match world.random.u32(0..4) {
                0 => world.kill(&master),
                1 => world.restart(&master, Kept::Snapshot(100)),
                2 => world.freeze(&master, true),
                _ => {}
            }
        }
        Trouble::ShortOutage => {
            world.lock().reject(&master, true);
            sleep(Duration::from_millis(950)).await;
            world.lock().reject(&master, false);
            sleep(Duration::from_secs(2)).await;
            world.lock().kill(&master);
            sleep(Duration::from_millis(200)).await;
            world.lock().restart(&master, Kept::All);
        }
        Trouble::Flapping => {
            for _ in 0..5 {
                world.lock().freeze(&master, true);
                sleep(Duration::from_secs(1)).await;
                world.lock().freeze(&master, false);
                sleep(Duration::from_secs(1)).await;
            }
        }
        Trouble::ReplicaThenMaster => fail_after_replica(world, &master, leaders).await,
        Trouble::LeaderCutOff => {
            let resigned = {
                let mut world = world.lock();
                world.cut_off = Some((world.leader, master));
                world.resigned
            };
            for _ in 0..100 {
                sleep(Duration::from_millis(100)).await;
                if world.lock().resigned > resigned {
                    change_leader(world, leaders);
                    break;
                }
            }
            world.lock().cut_off = None;
        }
    }
}

/// See [`Trouble::ReplicaThenMaster`]. Proxies that only the master hears go on writing, and so
/// does a replica that is cut off with them.
async fn fail_after_replica(world: &Shared, master: &str, leaders: &mut Vec<JoinHandle<()>>) {
    let random = |max| world.lock().random.u64(0..max);
    let replica = world.lock().group().servers[1].address.clone();
    world.lock().freeze(&replica, true);
    sleep(Duration::from_millis(random(4000))).await;
    if random(3) == 0 {
        change_leader(world, leaders);
    }
    let is_back_first = random(3) > 0;
    if is_back_first {
        world.lock().freeze(&replica, false);
        sleep(Duration::from_millis(random(1500))).await;
    }
    match random(3) {
        0 => world.lock().hide(master),
        1 => world.lock().freeze(master, true),
        _ => world.lock().kill(master),
    }
    world.lock().freeze(&replica, false);
    sleep(Duration::from_millis(2500 + random(2000))).await;
    let mut world = world.lock();
    match world.servers[master].dead {
        true => world.restart(master, Kept::All),
        false => world.freeze(master, false),
    }
}

/// Restarts dead servers after a while, as a service manager does.
fn revive(world: &Shared) {
    let mut world = world.lock();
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

/// Whether all servers are running and follow the master, as a user that no restarted master has,
/// and as members of the in-sync set.
pub(super) fn is_whole(world: &World) -> bool {
    let servers = &world.group().servers;
    // A server that was restarted before it ever followed is left to operators.
    let is_protected =
        |server: &pb::Server| server.has_followed && world.servers[&server.address].follows_as_user;
    let set = in_sync::of(world.state.data(), world.group());
    let is_member = |server: &pb::Server| match world.late.as_ref() == Some(&server.address) {
        true => in_sync::membership(&set, &server.address) == Membership::Out,
        false => in_sync::membership(&set, &server.address) == Membership::Member,
    };
    world.servers.values().all(|server| server.down_since.is_none())
        && servers.iter().all(|server| server.deposed.is_none())
        && servers[1..].iter().all(|server| is_protected(server) && is_member(server))
        && at_rest(world)
}

/// Waits until the group has recovered. Returns whether it has. With a defect that may never
/// happen. It also needs an operator if evidence was evicted, or if a server has keys of unknown
/// age: from before the first tick, or from a proxy whose topology is as old.
pub(super) async fn rest(world: &Shared, seed: u64, plan: Plan) -> bool {
    let began = Instant::now();
    while !is_whole(&world.lock()) {
        if began.elapsed() >= REST_BROKEN {
            let world = world.lock();
            let is_undated = world.servers.values().any(|server| server.seen().has_lost_tick());
            if plan.broken != Broken::Nothing || plan.evicts || is_undated {
                return false;
            }
            assert!(began.elapsed() < SETTLE_MAX, "seed {seed}: no rest: {:#?}", world.group());
        }
        revive(world);
        sync_kept(&mut world.lock());
        sleep(Duration::from_millis(100)).await;
    }
    true
}

/// Syncs a kept server as an operator would, but only after a failover that has named a loss, or
/// if the leader would do so a few minutes later. A snapshot cannot be told from a restored one if
/// it has no tick, or if the ticks have jumped since it because of an eviction. So it always needs
/// an operator.
fn sync_kept(world: &mut World) {
    let is_kept = |server: &&pb::Server| {
        let why = server.sync_failure_code.clone().map(Reason::from);
        // A sync fails if it begins before the state has the new process, and is then repeated.
        let codes = [reasons::Code::KeptBriefly, reasons::Code::OtherProcess];
        let is_brief = why.is_some_and(|it| codes.into_iter().any(|code| it.is(code)));
        let seen = world.servers[&server.address].seen();
        server.deposed.as_ref().is_some_and(|it| {
            let has_jumped = (seen.tick..it.tick).contains(&(YEAR_2027_MS / 1000 - 1));
            it.kept && (is_brief || seen.has_lost_tick() || has_jumped || it.loss.is_some())
        })
    };
    if let Some(address) = world.group().servers.iter().find(is_kept).map(|it| it.address.clone()) {
        world
            .apply(Change::GroupSyncBegin(pb::GroupSyncBegin { address, ..Default::default() }), 0);
    }
}

/// Runs one simulated history.
async fn simulate(seed: u64, plan: Plan) -> End {
    let Plan { trouble, broken, .. } = plan;
    let servers = &SERVERS[..plan.servers];
    let world: Shared = Arc::new(Mutex::new(World::new(seed, servers)));
    {
        let mut world = world.lock();
        world.broken = broken;
        world.distance = Duration::from_millis([0, 0, 15, 100][(seed / 7) as usize % 4]);
        world.servers.values_mut().for_each(|server| server.evicts = plan.evicts);
        world.pace = PACE;
        if plan.storm < STORM {
            (world.pace, world.downtime) = (PACE_SHORT, DOWNTIME_SHORT);
        }
        world.calm = trouble.is_calm();
        world.late = (trouble == Trouble::FaultBesideLateReplica).then(|| SERVERS[1].to_owned());
    }
    found(&world, servers, plan.failover_after);
    let values = [("write_acks".to_owned(), plan.write_acks.to_owned())].into();
    world.lock().apply(Change::SettingsSet(pb::SettingsSet { values }), 0);
    let tasks = start_world(&world);
    let mut leaders = Vec::new();
    change_leader(&world, &mut leaders);
    let end = Instant::now() + plan.storm;
    while Instant::now() < end {
        // One trouble at a time: two dead servers of two have no data.
        if is_whole(&world.lock()) {
            let pause = world.lock().random.u64(0..3000);
            sleep(Duration::from_millis(pause)).await;
            strike(&world, trouble, &mut leaders).await;
        }
        if world.lock().random.u32(0..40) == 0 {
            change_leader(&world, &mut leaders);
        }
        revive(&world);
        sleep(Duration::from_millis(100)).await;
    }
    world.lock().calm = true;
    change_leader(&world, &mut leaders);
    let waits = !rest(&world, seed, plan).await;
    let world = world.lock();
    let master = &world.servers[&world.group().servers[0].address];
    let mut lost = master.lacks(world.acknowledged.iter().copied());
    if waits && broken == Broken::Nothing && !master.is_admitted() {
        // It serves no client, and the operator can still choose any server.
        lost = world.servers.values().fold(lost, |lost, server| server.lacks(lost));
    }
    assert!(!world.acknowledged.is_empty(), "seed {seed}: nothing was written");
    tasks.into_iter().chain(leaders).for_each(|task| task.abort());
    End { replaced: world.promoted, resigned: world.resigned, lost, waits }
}

pub(super) fn run(seed: u64, plan: Plan) -> End {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build();
    runtime.expect("a runtime can be made").block_on(simulate(seed, plan))
}
