//! Compares a product with the shape that an operator wants, and makes the goal that leads there.

mod seating;
mod settings;

use std::collections::{BTreeMap, BTreeSet};

use api::plan_shape_request::Mode;
use codis_conventions::text::count;
use codis_problems::{Notes as _, Phrase, english, phrase, problem};
use codis_proto::admin::v1::{self as api};
use codis_proto::meta::v1 as pb;
use codis_reconcile::{Machines, Observation, Polled};
use codis_state::pairing::is_standby;
use codis_state::settings::write_acks;
use codis_state::spares::members;
use codis_state::{goal, ranges};

use super::capacity;
use super::layout::{Candidate, Seats};
use super::wanted::Wanted;
use super::world::{Condition, Looks};
use crate::server::admin::plan::reshape;
use crate::server::survival;

/// A plan, and the groups, slots and settings that the product has at its end. Slots that would
/// move have an action.
pub(in crate::server) struct Planned {
    pub(in crate::server) plan: api::ShapePlan,
    pub(in crate::server) after: pb::State,
}

/// The inputs of a plan, and the plan so far.
struct Planner<'a> {
    data: &'a pb::State,
    wanted: &'a Wanted,
    facts: &'a BTreeMap<String, Polled>,
    /// The wanted servers that are in no group.
    looks: &'a Looks,
    machines: &'a Machines,
    /// The wanted servers, by address.
    listed: BTreeMap<&'a str, &'a api::DeclaredServer>,
    /// The servers in groups, by address.
    grouped: BTreeMap<&'a str, (u32, &'a pb::Server)>,
    /// The servers that join with their data.
    kept: BTreeSet<&'a str>,
    goal: pb::Goal,
    change: pb::GoalSet,
    plan: api::ShapePlan,
}

/// Makes a plan. The error says why the product cannot have this shape.
pub(in crate::server) fn plan(
    data: &pb::State,
    (wanted, declared): (&Wanted, &api::Declaration),
    (facts, looks): (&BTreeMap<String, Polled>, &Looks),
    machines: &Machines,
) -> Result<Planned, String> {
    let grouped = data.groups.values().flat_map(|group| {
        group.servers.iter().map(|server| (server.address.as_str(), (group.id, server)))
    });
    let mut planner = Planner {
        data,
        wanted,
        facts,
        looks,
        machines,
        listed: wanted.servers.iter().map(|server| (server.addr.as_str(), server)).collect(),
        grouped: grouped.collect(),
        kept: BTreeSet::new(),
        goal: pb::Goal::default(),
        change: pb::GoalSet::default(),
        plan: api::ShapePlan { epoch: data.epoch, ..api::ShapePlan::default() },
    };
    planner.refuse_twins()?;
    let groups = planner.seat()?;
    let present = data.groups.values().filter(|group| !group.servers.is_empty());
    planner.goal.drained =
        present.map(|group| group.id).filter(|id| !groups.contains_key(id)).collect();
    planner.take_in(&groups);
    planner.join(&groups);
    let mut after = planner.after(&groups);
    planner.set(declared, &mut after)?;
    if !is_standby(data) {
        planner.move_slots(&mut after);
    }
    planner.leave(&groups);
    for group in groups.keys().filter_map(|id| after.groups.get(id)) {
        let (acks, replicas) = (write_acks(&after, group) as usize, group.servers.len() - 1);
        let had = data
            .groups
            .get(&group.id)
            .map(|it| (write_acks(data, it) as usize, members(it).count()));
        if replicas < acks && had != Some((acks, replicas + 1)) {
            return Err(format!(
                "group {} would have {}, and could confirm no write with write_acks = {acks}",
                group.id,
                count(replicas, "replica")
            ));
        }
    }
    after.goal = Some(planner.goal.clone());
    let seen = |address: &str| last_seen(facts, looks, address);
    let lessened = survival::lessened((data, &after), &seen, machines);
    Ok(Planned { plan: planner.finish(&groups).with_notes(lessened), after })
}

/// The last answer of a server.
pub(in crate::server) fn last_seen<'a>(
    facts: &'a BTreeMap<String, Polled>,
    looks: &'a Looks,
    address: &str,
) -> Option<&'a Observation> {
    looks.get(address).or(facts.get(address).map(|polled| &polled.last))
}

impl<'a> Planner<'a> {
    fn step(&mut self, phrase: Phrase) {
        self.plan.steps.push(english(&phrase));
        self.plan.phrases.push(phrase);
    }

    fn candidate<'b>(&self, address: &'b str) -> Candidate<'b>
    where
        'a: 'b,
    {
        let grouped = self.grouped.get(address);
        let known = grouped.map(|(_, server)| server.datacenter.as_str());
        let known = known.or_else(|| Some(&self.data.spares.get(address)?.datacenter));
        let declared = self.listed.get(address).and_then(|it| it.datacenter.as_deref());
        let answers = self.facts.get(address).is_some_and(|polled| polled.error.is_none());
        let facts = last_seen(self.facts, self.looks, address);
        let announced = facts.and_then(Observation::announced_zone);
        Candidate {
            address,
            machine: self.machines.of(address),
            zone: announced.or(declared).or(known).unwrap_or_default(),
            facts,
            group: grouped.map_or(0, |(id, _)| *id),
            is_sound: grouped.is_none_or(|(_, it)| {
                answers
                    && if is_standby(self.data) {
                        !it.incomplete
                    } else {
                        it.in_step && it.deposed.is_none()
                    }
            }),
            is_pinned: self.pin(address) != 0,
            ..Candidate::default()
        }
        .with_traits()
    }

    fn refuse_twins(&self) -> Result<(), String> {
        let grouped = self.grouped.iter().map(|(address, (_, it))| (*address, it.run_id.as_str()));
        let others = self.looks.iter().map(|(address, it)| (address.as_str(), it.stored_run_id()));
        let mut runs: BTreeMap<&str, &str> = grouped.map(|(address, run)| (run, address)).collect();
        for (address, run) in others.filter(|(_, run)| !run.is_empty()) {
            if let Some(known) = runs.insert(run, address) {
                return Err(format!("{address} is the same server as {known}: list it once"));
            }
        }
        Ok(())
    }

    /// Puts new servers into the pool, takes unlisted ones out, and updates zones.
    fn take_in(&mut self, groups: &BTreeMap<u32, Seats<'a>>) {
        let joining: BTreeSet<&str> =
            groups.values().flat_map(|it| &it.joining).map(|it| it.address).collect();
        let (data, wanted) = (self.data, self.wanted);
        for address in wanted.servers.iter().map(|server| server.addr.as_str()) {
            let zone = self.candidate(address).zone;
            let spare = data.spares.get(address).filter(|spare| !spare.leaves);
            let known = self
                .grouped
                .get(address)
                .map(|(_, it)| &it.datacenter)
                .or(spare.map(|it| &it.datacenter));
            if known.is_some_and(|known| known != zone) && wanted.mode != Mode::Shrink {
                self.change.datacenters.insert(address.to_owned(), zone.to_owned());
                self.step(phrase!(StepZone { server: address, zone }));
            }
            let Some(seen) = self.looks.get(address) else { continue };
            let run_id = seen.stored_run_id();
            let obstacle = match data.spares.contains_key(address) {
                _ if self.kept.contains(address) => None,
                true => Condition::of(seen).obstacle(address),
                false => Condition::of(seen).obstacle_to_adding(address),
            };
            let is_agreed = spare.is_some_and(|spare| spare.expendable_run == run_id);
            let wipes = obstacle.is_some() && wanted.wipe.contains(address);
            if wipes {
                self.step(phrase!(StepWipe { server: address, keys: seen.keys_of_clients() }));
            } else if !is_agreed && (spare.is_none() || joining.contains(address)) {
                self.plan.obstacles.extend(obstacle);
            }
            if spare.is_none() && !joining.contains(address) {
                self.step(phrase!(StepAddSpare { server: address }));
            }
            if spare.is_none() || wipes {
                let expendable_run = if wipes { run_id } else { "" }.to_owned();
                let (address, datacenter) = (address.to_owned(), zone.to_owned());
                self.change.added.push(pb::SpareAdd { address, datacenter, expendable_run });
            }
        }
        for (server, spare) in &data.spares {
            if !spare.leaves && !self.listed.contains_key(server.as_str()) {
                self.change.removed.push(server.clone());
                self.step(phrase!(StepRemoveSpare { server }));
            }
        }
    }

    fn join(&mut self, groups: &BTreeMap<u32, Seats<'a>>) {
        for (&group, seats) in groups {
            for Candidate { address: server, facts, group: from, .. } in &seats.joining {
                self.goal.joins.push(pb::goal::Join { address: (*server).to_owned(), group });
                let is_master = seats.master.is_some_and(|master| master.address == *server);
                if *from != 0 {
                    self.step(phrase!(StepTransfer { server, from, group }));
                }
                if is_master {
                    self.step(phrase!(StepCreateGroup { group, server }));
                } else if *from == 0 {
                    self.step(phrase!(StepAddReplica { server, group }));
                }
                let libraries = facts.and_then(|seen| seen.info.memory.libraries);
                let is_settled = self.kept.contains(server) || self.wanted.wipe.contains(*server);
                if libraries > Some(0) && *from == 0 && !is_master && !is_settled {
                    self.plan.obstacles.push(problem!(ServerLosesFunctions { server }));
                }
                if *server == self.goal.keeper {
                    self.step(phrase!(StepKeepKeys {
                        server,
                        keys: facts.map_or(0, |it| it.keys_of_clients())
                    }));
                }
            }
        }
        for (group, seats) in groups {
            let Some((Candidate { address: server, .. }, master)) =
                seats.successor.zip(seats.master)
            else {
                continue;
            };
            self.goal.masters.push(server.to_owned());
            if seats.all().any(|it| it.address == master.address) {
                self.step(phrase!(StepSpreadMaster { server, group }));
            }
        }
        let Some(running) = goal::running(self.data) else { return };
        // Servers that have joined for the last goal may still be copying their data.
        let stays = |join: &&pb::goal::Join| {
            groups
                .get(&join.group)
                .is_some_and(|it| it.staying.iter().any(|it| it.address == join.address))
        };
        self.goal.joins.splice(0..0, running.joins.iter().filter(stays).cloned());
        if self.goal.keeper.is_empty() && self.grouped.contains_key(running.keeper.as_str()) {
            self.goal.keeper.clone_from(&running.keeper);
        }
    }

    /// The state with the servers that the groups are to have. Other groups keep theirs.
    fn after(&self, groups: &BTreeMap<u32, Seats<'a>>) -> pb::State {
        let mut after = self.data.clone();
        goal::cancel_outdated_moves(&mut after, &self.goal.drained);
        for (&id, seats) in groups {
            let server = |it: &Candidate<'_>| pb::Server {
                address: it.address.to_owned(),
                datacenter: it.zone.to_owned(),
                ..Default::default()
            };
            let group =
                after.groups.entry(id).or_insert_with(|| pb::Group { id, ..Default::default() });
            group.servers = seats.all().map(server).collect();
            let master = seats.successor.or(seats.master).map(|it| it.address);
            group.servers.sort_by_key(|it| Some(it.address.as_str()) != master);
        }
        after
    }

    /// Plans which slots are assigned and move, and gives the moving ones an action in `after`.
    fn move_slots(&mut self, after: &mut pb::State) {
        let (data, running) = (self.data, goal::running(self.data).cloned().unwrap_or_default());
        let home = |slot: &pb::Slot| slot.action.as_ref().map_or(slot.group, |it| it.target);
        let homes: BTreeSet<u32> = data.slots.iter().map(home).collect();
        let is_idle = |group: &pb::Group| {
            !group.servers.is_empty()
                && !homes.contains(&group.id)
                && !self.goal.drained.contains(&group.id)
        };
        let grows = self.wanted.mode != Mode::Shrink;
        self.goal.assigns =
            grows && (running.assigns || (!data.has_served && homes == BTreeSet::from([0])));
        // A group that stays after all gets back what it has given away.
        self.goal.balances = grows && (running.balances || after.groups.values().any(is_idle))
            || !goal::kept_after_all(data, &self.goal.drained).is_empty();
        let is_kept =
            |it: &&pb::Group| !it.servers.is_empty() && !self.goal.drained.contains(&it.id);
        let seen = |address: &str| last_seen(self.facts, self.looks, address);
        let kept = after.groups.values().filter(is_kept);
        self.goal.capacities = capacity::of_groups(kept, &seen, self.machines);
        let (offline, moves) = reshape(after, &self.goal);
        if !offline.is_empty() {
            self.step(phrase!(StepAssign { count: offline.len() }));
        } else if homes.contains(&0) && grows {
            let count = data.slots.iter().filter(|slot| slot.group == 0).count();
            self.plan.note(problem!(PlanOmitsOffline { count }));
        }
        offline.iter().for_each(|one| after.slots[one.slot as usize].group = one.to);
        if !moves.is_empty() {
            self.step(phrase!(StepMove { count: moves.len() }));
        }
        for one in moves {
            after.slots[one.slot as usize].action =
                Some(pb::SlotAction { target: one.to, ..Default::default() });
        }
    }

    /// Plans that servers without a seat leave their groups.
    fn leave(&mut self, groups: &BTreeMap<u32, Seats<'a>>) {
        let data = self.data;
        for group in data.groups.values().filter(|group| !group.servers.is_empty()) {
            let seats = groups.get(&group.id);
            if seats.is_none() {
                self.step(phrase!(StepDrain { group: group.id }));
            }
            for (position, server) in group.servers.iter().enumerate() {
                let address = server.address.as_str();
                let is_listed = self.listed.contains_key(address);
                let is_replaced = codis_state::spares::is_replaced(position, server);
                if seats.is_some_and(|it| {
                    (is_listed && is_replaced) || it.staying.iter().any(|it| it.address == address)
                }) {
                    continue;
                }
                if position == 0 && seats.is_some() && !is_standby(data) {
                    self.step(phrase!(StepPromote { group: group.id, server: address }));
                }
                self.order_to_leave(address, group.id, (is_listed, seats.is_some()));
            }
        }
    }

    fn order_to_leave(&mut self, server: &str, group: u32, (is_listed, group_stays): (bool, bool)) {
        if goal::destination(&self.goal, server).is_some() {
            let address = server.to_owned();
            return self.goal.leaves.push(pb::goal::Leave { address, to_pool: true, wipe: false });
        }
        let to_pool = is_listed && self.wanted.mode != Mode::Scale;
        let wipe = if to_pool { self.wanted.wipe.contains(server) } else { self.wanted.prunes };
        let keys = self.facts.get(server).map_or(0, |polled| polled.last.keys_of_clients());
        self.step(match to_pool {
            true => phrase!(StepToPool { server, group }),
            false => phrase!(StepFree { server, group }),
        });
        if wipe && (to_pool || group_stays) {
            self.step(phrase!(StepWipe { server, keys }));
        } else if to_pool && group_stays && keys > 0 {
            self.plan.obstacles.push(problem!(ServerHasKeys { server, keys }));
        }
        self.goal.leaves.push(pb::goal::Leave { address: server.to_owned(), to_pool, wipe });
    }

    fn finish(mut self, groups: &BTreeMap<u32, Seats<'a>>) -> api::ShapePlan {
        let those = |kind: usize| {
            let ids =
                ranges(groups.iter().filter(|(_, it)| it.pairs()[kind] > 0).map(|(id, _)| *id));
            (!ids.is_empty()).then_some(ids)
        };
        let hosts = those(0).map(|groups| problem!(GroupsShareHost { groups }));
        let zones = those(1).map(|groups| problem!(GroupsShareZone { groups }));
        // With nothing to take out, a goal that only adds is left alone.
        let is_idle = self.wanted.mode == Mode::Shrink && self.plan.steps.is_empty();
        if goal::running(self.data).is_some_and(|goal| !is_idle || !goal.leaves.is_empty()) {
            self.step(phrase!(StepContinue {}));
        }
        for (server, (group, _)) in &self.grouped {
            let is_silent = self.facts.get(*server).is_some_and(|polled| polled.error.is_some());
            if is_silent && self.listed.contains_key(server) {
                self.plan.note(problem!(PlanHasSilentServer { server, group }));
            }
        }
        let mut servers = groups.values().flat_map(Seats::all);
        let is_spread = groups.values().any(|it| it.taken() > 1 && it.pairs()[0] == 0);
        if self.grouped.is_empty() && is_spread && servers.all(|it| it.zone.is_empty()) {
            self.plan.note(problem!(PlanWithoutZones {}));
        }
        if self.wanted.is_outdated {
            self.plan.note(problem!(ProductExists {}));
        }
        let mut plan = self.plan.with_notes(hosts.into_iter().chain(zones));
        if plan.obstacles.is_empty() && !plan.steps.is_empty() {
            let goal = pb::Goal { number: goal::next_number(self.data), ..self.goal };
            plan.change = Some(pb::GoalSet { goal: Some(goal), ..self.change });
        }
        plan
    }
}
