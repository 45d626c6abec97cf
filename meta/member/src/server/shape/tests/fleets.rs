//! Plans for random fleets, with unequal machines, zones and memory.

use codis_reconcile::SlotWeight;
use codis_reconcile::moves::Memory;
use codis_state::{State, goal};
use codis_testbed::sized;
use fastrand::Rng;
use pb::command::Change;

use super::*;
use crate::server::admin::room::{Answers, Capacity, Moves};
use crate::server::shape::plan::Planned;
use crate::server::shape::steps;

const MEGABYTE: u64 = 1 << 20;

/// A server, with its `maxmemory`.
#[derive(Debug, Clone)]
struct Server {
    address: String,
    zone: String,
    limit: u64,
}

fn machine(address: &str) -> &str {
    address.split(':').next().unwrap_or_default()
}

/// A product whose servers do at once what they are told.
struct Fleet {
    rng: Rng,
    data: pb::State,
    servers: Vec<Server>,
    size: usize,
    zones: usize,
    /// The sizes that machines have, and the bytes of every slot.
    limits: &'static [u64],
    slot_bytes: u64,
    machines: usize,
    /// The machines that the operator has given up.
    unlisted: Vec<String>,
}

impl Fleet {
    fn new(seed: u64, limits: &'static [u64]) -> Self {
        let mut rng = Rng::with_seed(seed);
        let mut data = State::default().data().clone();
        (data.version, data.product) = (VERSION, "p".to_owned());
        data.slots.resize(1024, pb::Slot::default());
        let (size, zones) = (rng.usize(2..=3), rng.usize(0..=3));
        let (servers, unlisted) = Default::default();
        Self { rng, data, servers, size, zones, limits, slot_bytes: 0, machines: 0, unlisted }
    }

    /// Adds machines with this many servers in all, and at most `each` on one.
    fn buy(&mut self, count: usize, each: usize) {
        let wanted = self.servers.len() + count;
        while self.servers.len() < wanted {
            self.machines += 1;
            let zone = (self.zones > 0).then(|| format!("z{}", self.rng.usize(..self.zones)));
            let limit = self.limits[self.rng.usize(..self.limits.len())] * MEGABYTE;
            for port in 1..=self.rng.usize(1..=each).min(wanted - self.servers.len()) {
                let address = format!("m{}:{port}", self.machines);
                self.servers.push(Server {
                    address,
                    zone: zone.clone().unwrap_or_default(),
                    limit,
                });
            }
        }
    }

    fn listed(&self) -> impl Iterator<Item = &Server> {
        self.servers
            .iter()
            .filter(|it| self.unlisted.iter().all(|gone| gone != machine(&it.address)))
    }

    fn server(&self, address: &str) -> &Server {
        self.servers.iter().find(|it| it.address == address).expect("it was bought")
    }

    fn bytes_of(&self, data: &pb::State, group: u32) -> u64 {
        let home = |slot: &pb::Slot| slot.action.as_ref().map_or(slot.group, |it| it.target);
        data.slots.iter().filter(|slot| home(slot) == group).count() as u64 * self.slot_bytes
    }

    fn seen(&self) -> (BTreeMap<String, Polled>, Looks) {
        let mut looks: Looks =
            self.servers.iter().map(|it| (it.address.clone(), facts("7.0.15", it.limit))).collect();
        looks.values_mut().for_each(|it| it.info.memory.used_bytes = Some(0));
        let mut poll = BTreeMap::new();
        for group in self.data.groups.values() {
            let used = self.bytes_of(&self.data, group.id);
            for (at, server) in group.servers.iter().enumerate() {
                let Some(old) = looks.remove(&server.address) else { continue };
                let role = if at == 0 { "master" } else { "slave\nmaster_link_status:up" };
                let mut seen = Observation::of_info(&format!(
                    "role:{role}\nredis_version:7.0.15\nmaster_replid:g{}\ndb0:keys={},expires=0",
                    group.id,
                    used / 100
                ));
                (seen.info.memory, seen.marks) = (old.info.memory, old.marks);
                seen.info.memory.used_bytes = Some(used);
                poll.insert(server.address.clone(), seen.into());
            }
        }
        (poll, looks)
    }

    /// Plans `apply` with all servers that it has now.
    fn plan(&self, groups: usize) -> Result<Planned, String> {
        let server = |it: &Server| api::DeclaredServer {
            addr: it.address.clone(),
            datacenter: Some(it.zone.clone()),
            gid: 0,
        };
        let declared = api::Declaration {
            servers: self.listed().map(server).collect(),
            groups: Some(groups as u32),
            replicas: Some(self.size as u32 - 1),
            ..Default::default()
        };
        let request = api::PlanShapeRequest {
            declaration: Some(declared.clone()),
            caller_version: VERSION,
            ..Default::default()
        };
        let (wanted, (poll, looks)) = (Wanted::of(&self.data, &request)?, self.seen());
        plan(&self.data, (&wanted, &declared), (&poll, &looks), &Machines::default())
    }

    /// Plans `scale --add`.
    fn plan_scale(&self, added: &[Server]) -> Result<Planned, String> {
        let server = |it: &Server| api::DeclaredServer {
            addr: it.address.clone(),
            datacenter: Some(it.zone.clone()),
            gid: 0,
        };
        let declared =
            api::Declaration { servers: added.iter().map(server).collect(), ..Default::default() };
        let (mode, declaration) = (Mode::Scale.into(), Some(declared.clone()));
        let request = api::PlanShapeRequest {
            mode,
            declaration,
            caller_version: VERSION,
            ..Default::default()
        };
        let (wanted, (poll, looks)) = (Wanted::of(&self.data, &request)?, self.seen());
        plan(&self.data, (&wanted, &declared), (&poll, &looks), &Machines::default())
    }

    /// Whether the check of memory lets a plan pass.
    fn has_room(&self, after: &pb::State) -> bool {
        let ((poll, looks), moves) = (self.seen(), Moves::between(&self.data, after));
        let all = poll.iter().map(|(address, it)| (address, &it.last)).chain(&looks);
        let weights = vec![SlotWeight { keys: 1, bytes: self.slot_bytes }; 1024];
        let answers = Answers {
            memories: all.map(|(at, it)| (at.clone(), Ok(Memory::read(&it.info)))).collect(),
            weights: moves.sources().into_iter().map(|id| (id, Ok(weights.clone()))).collect(),
            ..Answers::default()
        };
        moves.judge(&answers).verdicts.iter().all(|it| matches!(it, Capacity::Fits(_)))
    }

    /// Takes all steps of a goal. No group with slots may lack a copy meanwhile.
    fn carry_out(&mut self, change: pb::GoalSet, mut between: impl FnMut(&mut Self)) {
        change.added.into_iter().for_each(|it| self.pool(it.address));
        self.data.spares.retain(|address, _| !change.removed.contains(address));
        self.data.goal = change.goal;
        for _ in 0..1000 {
            let (none, (facts, looks)) = (BTreeSet::new(), self.seen());
            let (data, machines) = (&self.data, &Machines::default());
            let world = World {
                data,
                facts: &facts,
                looks: &looks,
                machines,
                shunned: &none,
                now: at(0),
                standby: None,
            };
            let goal = goal::running(data).expect("it is set");
            let next = steps::next(&world, goal, &mut SyncBudget::of(&world));
            if next.steps.is_empty() {
                assert_eq!(next.problems, [], "it waits for ever");
                self.data.goal = None;
                return;
            }
            next.steps.into_iter().for_each(|step| self.take(step));
            let homes: BTreeSet<u32> = self.data.slots.iter().map(|slot| slot.group).collect();
            let mut serving = homes.iter().filter_map(|id| self.data.groups.get(id));
            assert!(serving.all(|group| group.servers.len() >= self.size));
            between(self);
        }
        panic!("the goal is not reached");
    }

    fn pool(&mut self, address: String) {
        let spare =
            pb::Spare { datacenter: self.server(&address).zone.clone(), ..Default::default() };
        self.data.spares.insert(address, spare);
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Join(pb::SpareUse { address, group: id, .. }) => {
                self.data.spares.remove(&address).expect("it is in the pool");
                let datacenter = self.server(&address).zone.clone();
                let group =
                    self.data.groups.entry(id).or_insert(pb::Group { id, ..Default::default() });
                group.servers.push(pb::Server {
                    address,
                    datacenter,
                    in_step: true,
                    ..Default::default()
                });
            }
            Step::Assign(range) => {
                (range.beg..=range.end)
                    .for_each(|it| self.data.slots[it as usize].group = range.gid);
                self.data.has_served = true;
            }
            Step::Move(moves) => {
                moves.iter().for_each(|it| self.data.slots[it.slot as usize].group = it.to)
            }
            Step::Change(Change::GroupRemove(it)) => drop(self.data.groups.remove(&it.group)),
            Step::Change(Change::GroupPromoteBegin(it)) => {
                let group = self.data.groups.get_mut(&it.group).expect("it exists");
                group.servers.sort_by_key(|server| server.address != it.target);
            }
            Step::Change(Change::ServerRetire(it)) => {
                let groups = self.data.groups.values_mut();
                groups
                    .for_each(|group| group.servers.retain(|server| server.address != it.address));
                if it.fate() != pb::server_retire::Fate::Freed {
                    self.pool(it.address);
                }
            }
            other => panic!("{other:?}"),
        }
    }

    /// Buys servers for more groups, and makes these.
    fn grow(&mut self, groups: usize, each: usize) {
        self.buy(groups * self.size, each);
        let planned = self.plan(self.data.groups.len() + groups).expect("a plan");
        self.carry_out(planned.plan.change.expect("no obstacle"), |_| {});
    }

    fn layout(&self) -> Vec<Vec<&Server>> {
        let servers =
            |it: &pb::Group| it.servers.iter().map(|it| self.server(&it.address)).collect();
        self.data.groups.values().map(servers).collect()
    }
}

/// The machines, and the zones, that have a whole group.
fn fatal(layout: &[Vec<&Server>]) -> [Vec<String>; 2] {
    with_master(layout, usize::MAX)
}

/// Those that have a master, and this many servers of its group, or all.
fn with_master(layout: &[Vec<&Server>], count: usize) -> [Vec<String>; 2] {
    let places: [fn(&Server) -> &str; 2] = [|it| machine(&it.address), |it| &it.zone];
    places.map(|place| {
        let has_enough = |group: &&Vec<&Server>| {
            group.iter().filter(|it| place(it) == place(group[0])).count() >= count.min(group.len())
        };
        let places = layout.iter().filter(has_enough).map(|group| place(group[0]).to_owned());
        places.filter(|it| !it.is_empty()).collect()
    })
}

#[test]
fn no_plan_overfills_a_server_or_survives_less_without_saying_so() {
    let (mut done, mut refused, mut transfers) = (0, 0, 0);
    for seed in 0..sized(12, 200) {
        let mut fleet = Fleet::new(seed, &[100, 100, 200, 800]);
        let servers = if seed % 12 == 0 { 170 } else { 20 };
        let (groups, each) = (fleet.rng.usize(1..=servers / fleet.size), fleet.rng.usize(1..=8));
        fleet.grow(groups, each);
        fleet.slot_bytes = 1;
        let room = fleet.layout().into_iter().zip(fleet.data.groups.keys()).map(|(servers, id)| {
            servers.iter().map(|it| it.limit).min().unwrap_or(0) / fleet.bytes_of(&fleet.data, *id)
        });
        fleet.slot_bytes = room.min().unwrap_or(0) * fleet.rng.u64(10..90) / 100;
        for _ in 0..3 {
            // One replica may be the only one with a confirmed write.
            let before = with_master(&fleet.layout(), 2).concat();
            let (servers, unlisted) = (fleet.servers.clone(), fleet.unlisted.clone());
            if fleet.rng.bool() {
                let gone = machine(&servers[fleet.rng.usize(..servers.len())].address);
                fleet.unlisted.push(gone.to_owned());
            }
            let more = fleet.rng.usize(..=8);
            fleet.buy(more, 8);
            let groups = fleet.listed().count() / fleet.size;
            let planned = fleet.plan(groups).ok().filter(|it| fleet.has_room(&it.after));
            let Some((change, notes)) =
                planned.and_then(|it| Some((it.plan.change?, it.plan.problems)))
            else {
                (fleet.servers, fleet.unlisted, refused) = (servers, unlisted, refused + 1);
                continue;
            };
            let goal = change.goal.clone().unwrap_or_default();
            transfers += goal
                .leaves
                .iter()
                .filter(|it| goal::destination(&goal, &it.address).is_some())
                .count();
            fleet.carry_out(change, |_| {});
            let layout = fleet.layout();
            assert!(
                layout.len() == groups && layout.iter().all(|it| it.len() == fleet.size),
                "seed {seed}"
            );
            let is_worse =
                with_master(&layout, 2).concat().iter().any(|place| !before.contains(place));
            assert_eq!(is_worse, codes(&notes).contains(&"PlanSurvivesLess"), "seed {seed}");
            for (servers, id) in layout.iter().zip(fleet.data.groups.keys()) {
                let bytes = fleet.bytes_of(&fleet.data, *id);
                assert!(servers.iter().all(|it| bytes <= it.limit), "seed {seed}: {goal:?}");
            }
            assert_eq!(fleet.plan(groups).expect("a plan").plan.steps, [""; 0], "seed {seed}");
            done += 1;
        }
    }
    assert!(done > refused && transfers > 0, "{done} {refused} {transfers}");
}

#[test]
fn a_command_that_is_repeated_during_an_exchange_plans_nothing_else() {
    for seed in 0..sized(6, 200) {
        let mut fleet = Fleet::new(seed, &[100]);
        fleet.grow(4, 2);
        fleet.buy(2 * fleet.size, 100);
        let Planned { plan, after } = fleet.plan(6).expect("a plan");
        let sets = |state: &pb::State| {
            let set = |it: &pb::Group| {
                BTreeSet::from_iter(it.servers.iter().map(|it| it.address.clone()))
            };
            state.groups.values().map(set).collect::<Vec<_>>()
        };
        let repeat = |fleet: &mut Fleet| {
            fleet.data.goal = fleet.plan(6).expect("a plan").plan.change.expect("no obstacle").goal;
        };
        fleet.carry_out(plan.change.expect("no obstacle"), repeat);
        assert_eq!(sets(&fleet.data), sets(&after), "seed {seed}");
    }
}

/// The fewest whole groups on one machine, and then in one zone, of all ways to fill the groups.
fn best<'a>(groups: &mut Vec<Vec<&'a Server>>, size: usize, free: &[&'a Server]) -> [usize; 2] {
    let Some((server, rest)) = free.split_first() else { return fatal(groups).map(|it| it.len()) };
    let mut fewest = [usize::MAX; 2];
    for at in 0..groups.len() {
        // Empty groups are all alike.
        if groups[at].len() < size && (at == 0 || !groups[at - 1].is_empty()) {
            groups[at].push(server);
            fewest = fewest.min(best(groups, size, rest));
            groups[at].pop();
        }
    }
    fewest
}

#[test]
fn no_layout_of_a_small_fleet_survives_more_or_spreads_its_masters_better() {
    for seed in 0..sized(40, 2000) {
        let mut fleet = Fleet::new(seed, &[100]);
        let (all, each) = (fleet.rng.usize(2..=10 / fleet.size), fleet.rng.usize(1..=4));
        let first = fleet.rng.usize(1..=all);
        for groups in [first, all - first].into_iter().filter(|groups| *groups > 0) {
            let masters: Vec<String> =
                fleet.layout().iter().map(|it| it[0].address.clone()).collect();
            fleet.grow(groups, each);
            let (layout, is_new) = (fleet.layout(), masters.is_empty());
            let mut seats: Vec<_> = masters.iter().map(|it| vec![fleet.server(it)]).collect();
            seats.resize(layout.len(), Vec::new());
            let free: Vec<_> =
                fleet.servers.iter().filter(|it| !masters.contains(&it.address)).collect();
            let found = fatal(&layout).map(|it| it.len());
            assert_eq!(found, best(&mut seats, fleet.size, &free), "seed {seed}: {layout:?}");
            let most = |choice: usize| {
                let master =
                    |at: usize| &layout[at][choice / fleet.size.pow(at as u32) % fleet.size];
                let machines: Vec<_> =
                    (0..layout.len()).map(|at| machine(&master(at).address)).collect();
                machines.iter().map(|one| machines.iter().filter(|it| *it == one).count()).max()
            };
            if is_new || fleet.zones <= 1 {
                let fewest = (0..fleet.size.pow(layout.len() as u32)).filter_map(most).min();
                assert_eq!(most(0), fewest, "seed {seed}: {layout:?}");
            }
        }
    }
}

/// The next steps of a goal, and the codes of its waits.
fn pass(fleet: &Fleet, dead: &str) -> (Vec<Step>, Vec<String>) {
    let (none, (mut facts, looks)) = (BTreeSet::new(), fleet.seen());
    for (address, polled) in facts.iter_mut().filter(|it| machine(it.0) == dead) {
        polled.error =
            Some(ServerError::Silent { address: address.clone(), why: Reason::quote("") });
        polled.down_since = Some(at(0));
    }
    let (data, machines) = (&fleet.data, &Machines::default());
    let world = World {
        data,
        facts: &facts,
        looks: &looks,
        machines,
        shunned: &none,
        now: at(MINUTE_MS),
        standby: None,
    };
    let next =
        steps::next(&world, goal::running(data).expect("it is set"), &mut SyncBudget::of(&world));
    (next.steps, next.problems.into_iter().map(|it| it.code).collect())
}

/// Two groups on four machines.
fn small_fleet() -> Fleet {
    let mut fleet = Fleet::new(0, &[100]);
    (fleet.size, fleet.zones) = (2, 0);
    fleet.grow(2, 1);
    fleet
}

fn retired(step: &Step) -> Option<&str> {
    if let Step::Change(Change::ServerRetire(it)) = step { Some(&it.address) } else { None }
}

#[test]
fn a_replica_stays_in_its_group_if_its_successor_is_removed() {
    let mut fleet = small_fleet();
    let join = |address: &str, group| pb::goal::Join { address: address.into(), group };
    let leaves = vec![pb::goal::Leave { address: "m2:1".into(), to_pool: true, wipe: false }];
    let joins = vec![join("gone:1", 1), join("m2:1", 2)];
    fleet.data.goal = Some(pb::Goal { joins, leaves, ..Default::default() });
    assert_eq!(
        pass(&fleet, ""),
        (vec![], vec!["AwaitsTransfer".into(), "SuccessorRemoved".into()])
    );
}

#[test]
fn a_dead_replica_does_not_hold_up_the_drain_that_frees_its_successor() {
    let mut fleet = small_fleet();
    let all = fleet.servers.clone();
    fleet.servers.retain(|it| !["m2:1", "m4:1"].contains(&&*it.address));
    fleet.data.goal = fleet.plan(1).expect("a plan").plan.change.expect("no obstacle").goal;
    fleet.servers = all;
    assert!(!pass(&fleet, "").0.iter().any(|it| retired(it).is_some()));
    assert_eq!(Vec::from_iter(pass(&fleet, "m2").0.iter().filter_map(retired)), ["m2:1"]);
}

#[test]
fn a_command_that_is_repeated_after_a_cancel_at_any_step_completes_the_exchange() {
    for (size, groups, more) in [(2, 1, 1), (2, 2, 1), (2, 4, 2), (3, 1, 1), (3, 3, 1), (3, 4, 2)] {
        for cancelled_at in 0..6 {
            let mut fleet = Fleet::new(0, &[100]);
            (fleet.size, fleet.zones) = (size, 0);
            fleet.grow(groups, 1);
            let server =
                |port| Server { address: format!("new:{port}"), ..fleet.servers[0].clone() };
            let added: Vec<_> = (1..=more * size).map(server).collect();
            fleet.servers.extend(added.clone());
            let change = |fleet: &Fleet| fleet.plan_scale(&added).map(|it| it.plan.change);
            let mut step = 0;
            fleet.carry_out(change(&fleet).expect("a plan").expect("no obstacle"), |fleet| {
                if step == cancelled_at {
                    let cancelled = fleet.data.goal.take();
                    let repeated = change(fleet).unwrap_or_else(|refusal| {
                        let is_as_before = fleet.layout().iter().all(|it| it.len() == size);
                        assert!(is_as_before && refusal.starts_with("no group has"), "{refusal}");
                        None
                    });
                    fleet.data.goal = repeated.map_or(cancelled, |it| it.goal);
                }
                step += 1;
            });
            let sizes = Vec::from_iter(fleet.layout().iter().map(Vec::len));
            assert_eq!(sizes, vec![size; groups + more], "cancelled at step {cancelled_at}");
        }
    }
}

#[test]
fn a_new_group_that_lacks_a_replica_gets_no_slots_from_a_repeated_command() {
    let mut fleet = small_fleet();
    let new = Server { address: "new:1".into(), ..fleet.servers[0].clone() };
    fleet.servers.push(new.clone());
    fleet.pool(new.address.clone());
    let address = new.address.clone();
    fleet.take(Step::Join(pb::SpareUse { address, group: 3, ..Default::default() }));
    let refusal = fleet.plan_scale(&[new]).err().unwrap_or_default();
    assert!(refusal.starts_with("group 3 has fewer servers"), "{refusal}");
}

#[test]
fn slots_are_shared_by_the_memory_of_each_groups_smallest_server() {
    let mut fleet = Fleet::new(0, &[100]);
    (fleet.size, fleet.zones) = (2, 0);
    fleet.buy(4, 1);
    for (server, megabytes) in fleet.servers.iter_mut().zip([300, 100, 300, 100]) {
        server.limit = megabytes * MEGABYTE;
    }
    fleet.carry_out(fleet.plan(2).expect("a plan").plan.change.expect("no obstacle"), |_| {});
    fleet.slot_bytes = 1;
    let mut shares = [1, 2].map(|id| fleet.bytes_of(&fleet.data, id));
    shares.sort_unstable();
    assert_eq!(shares, [256, 768]);
}
