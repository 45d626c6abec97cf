//! The rules of the goal: its next steps, and what it waits for.
//!
//! Servers join first, and slots go only to groups whose new replicas are in step. Servers leave
//! last, so a group never has fewer copies than it has before or after. A server that changes its
//! group leaves one, is emptied in the pool, and joins the other.

use std::collections::{BTreeMap, BTreeSet};

use codis_problems::{Code, Problem, Subject, problem, reason};
use codis_proto::meta::v1 as pb;
use codis_reconcile::risks::must_fit_successor;
use codis_reconcile::{Observation, can_restore};
use codis_state::goal::{destination, leave_of};
use codis_state::settings::{self, Setting};
use codis_state::spares::members;
use pb::command::Change;
use pb::server_retire::Fate;

use super::wanted::{giver, joiners};
use super::world::{Condition, Next, Step, SyncBudget, World, follows};
use crate::server::admin::plan::{assignments, reshape};

/// How long a server that is to leave must be down until nobody waits for it.
const DEAD_AFTER_MS: u64 = 5000;

/// The goal is reached when this has neither steps nor problems.
pub(super) fn next(world: &World<'_>, goal: &pb::Goal, syncs: &mut SyncBudget) -> Next {
    let mut next = Next::default();
    set(world, goal, &mut next);
    if !next.steps.is_empty() {
        return next;
    }
    let growing = join(world, goal, syncs, &mut next);
    let staying = world.data.groups.values().filter(|group| !goal.drained.contains(&group.id));
    for group in staying.filter(|group| !growing.contains_key(&group.id)) {
        match group.servers.iter().any(|it| leave_of(goal, group.id, &it.address).is_some()) {
            true => leave(world, goal, group, &mut next),
            false => promote(world, goal, group, &mut next),
        }
    }
    for (id, _) in growing.iter().filter(|(_, wait)| **wait == Wait::ForDrain) {
        world
            .data
            .groups
            .get(id)
            .inspect(|group| drop_dead_replicas(world, goal, group, &mut next));
    }
    if growing.values().all(|wait| *wait == Wait::ForDrain) {
        let is_new = |(name, value): &(&String, &String)| {
            world.data.server_settings.get(*name) != Some(value)
        };
        let new = goal.server_settings.iter().filter(is_new);
        let new: BTreeMap<_, _> = new.map(|(name, value)| (name.clone(), value.clone())).collect();
        next.steps.extend((!new.is_empty()).then_some(Step::ServerSettings(new)));
        place(world, goal, &mut next);
    }
    let is_pending = |(address, spare): &(&String, &pb::Spare)| {
        let condition = world.looks.get(*address).map(Condition::of);
        let is_emptied = condition.is_some() && !spare.expendable_run.is_empty();
        spare.leaves
            || (spare.former.is_none() && (is_emptied || condition == Some(Condition::Marked)))
    };
    let pending = world.data.spares.iter().filter(is_pending);
    let pending = pending.filter(|(address, _)| world.reserved_for(address).is_none());
    next.problems.extend(pending.map(|(server, _)| problem!(AwaitsServer { server })));
    let dead: Vec<_> = next.problems.iter().filter_map(|wait| dead_server(world, wait)).collect();
    next.problems.extend(dead);
    next
}

/// Names the server of a wait if it is down.
fn dead_server(world: &World<'_>, wait: &Problem) -> Option<Problem> {
    let Subject { gid: group, server, .. } = wait.subject.as_ref()?;
    let server = match Code::AwaitsMaster.is_of(wait) {
        true => &world.data.groups.get(group)?.servers.first()?.address,
        false => Code::AwaitsReplica.is_of(wait).then_some(server)?,
    };
    world.down_ms(server).map(|_| problem!(AwaitsDeadServer { server, group }))
}

/// Changes the product's settings. A higher `write_acks` waits for the replicas that it needs.
fn set(world: &World<'_>, goal: &pb::Goal, next: &mut Next) {
    let data = world.data;
    let is_new = |name: &String, value: &mut String| {
        let spec = settings::find(name);
        spec.is_some_and(|spec| settings::text(data, spec.setting) != value && !value.is_empty())
    };
    let mut values = goal.settings.clone();
    values.retain(is_new);
    let acks = values.get("write_acks").and_then(|acks| acks.parse::<usize>().ok());
    if let Some(acks) =
        acks.filter(|acks| *acks as u64 > settings::number(data, Setting::WriteAcks))
    {
        let lacks = |group: &&pb::Group| {
            let replicas = group.servers.iter().skip(1).filter(|it| world.is_in_step(group, it));
            group.write_acks.is_none() && replicas.count() < acks && world.has_slots(group.id)
        };
        if let Some(group) = data.groups.values().find(lacks) {
            values.remove("write_acks");
            next.problems.push(problem!(AwaitsWriteAcks { group: group.id, wanted: acks }));
        }
    }
    if !values.is_empty() {
        next.change(Change::SettingsSet(pb::SettingsSet { values }));
    }
}

/// What a group that is not complete waits for. The later one counts if it waits for both.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Wait {
    /// A server of a group that gives its slots away first.
    ForDrain,
    ForServer,
}

/// Takes servers from the pool into their groups. Returns the groups that are not complete yet.
fn join(
    world: &World<'_>,
    goal: &pb::Goal,
    syncs: &mut SyncBudget,
    next: &mut Next,
) -> BTreeMap<u32, Wait> {
    let mut growing = BTreeMap::new();
    for join @ pb::goal::Join { address, group: id } in &goal.joins {
        let mut wait = Wait::ForServer;
        let group = world.data.groups.get(id).filter(|group| !group.servers.is_empty());
        let joined = group.and_then(|it| it.servers.iter().position(|it| it.address == *address));
        let is_in_pool =
            world.data.spares.get(address).is_some_and(|it| !it.leaves && it.former.is_none());
        match (group, joined) {
            (Some(group), Some(0)) if world.master(group).is_some() => continue,
            (Some(_), Some(0)) if world.standby.is_none() => {
                next.problems.push(problem!(AwaitsMaster { group: id }))
            }
            (Some(group), Some(at)) if world.is_in_step(group, &group.servers[at]) => continue,
            (Some(group), Some(at)) => await_replica(world, group, &group.servers[at], syncs, next),
            _ if !is_in_pool => {
                let Some(giver) = giver(world.data, goal, join) else { continue };
                next.problems.push(problem!(AwaitsTransfer { server: address, group: giver }));
                wait = if goal.drained.contains(&giver) { Wait::ForDrain } else { wait };
            }
            // Its master comes first.
            (None, _) if growing.contains_key(id) => {}
            _ => take(world, goal, (address, *id), syncs, next),
        }
        growing.entry(*id).and_modify(|known| *known = wait.max(*known)).or_insert(wait);
    }
    growing
}

/// Takes one server from the pool, if it is empty or is to keep its data.
fn take(
    world: &World<'_>,
    goal: &pb::Goal,
    (address, id): (&String, u32),
    syncs: &mut SyncBudget,
    next: &mut Next,
) {
    let Some(seen) = world.looks.get(address) else {
        return next.problems.push(problem!(SpareSilent { server: address }));
    };
    let group = world.data.groups.get(&id).filter(|group| !group.servers.is_empty());
    let (is_ready, condition) = (world.ready(address).is_some(), Condition::of(seen));
    let is_doomed = world.data.spares.get(address).is_some_and(|it| !it.expendable_run.is_empty());
    let syncs = match group.map(|group| world.master(group)) {
        _ if is_doomed => None,
        _ if world.standby.is_some() => is_ready.then_some(false),
        None if is_ready
            || (*address == goal.keeper && matches!(condition, Condition::Filled(_))) =>
        {
            Some(false)
        }
        Some(None) => return next.problems.push(problem!(AwaitsMaster { group: id })),
        Some(Some(master)) if follows(seen, master) => Some(false),
        Some(Some(_)) if is_ready && syncs.take(world, id) => Some(true),
        _ => None,
    };
    let Some(syncs) = syncs else {
        let obstacle = world.obstacle(address, seen).filter(|_| !is_doomed);
        return next
            .problems
            .push(obstacle.unwrap_or_else(|| problem!(AwaitsServer { server: address })));
    };
    let (address, run_id) = (address.clone(), seen.stored_run_id().to_owned());
    next.steps.push(Step::Join(pb::SpareUse {
        address,
        group: id,
        run_id,
        syncs,
        replaces: String::new(),
    }));
}

/// Whether a server came from the pool and has never finished a sync. The reconciler leaves such a
/// server to whoever has added it.
pub(super) fn is_unsynced(server: &pb::Server) -> bool {
    // A group's first master has never followed either, and may be kept after a failover.
    let is_new = !server.has_followed && server.deposed.is_none();
    is_new && server.sync.is_none() && server.sync_failure_code.is_some()
}

fn await_replica(
    world: &World<'_>,
    group: &pb::Group,
    server: &pb::Server,
    syncs: &mut SyncBudget,
    next: &mut Next,
) {
    // It was empty when it joined, so keys that are marked as this group's came from its master.
    let has_nothing_else = |seen: &&Observation| {
        seen.marks.is_some() && (seen.keys_of_clients() == 0 || seen.group == group.id)
    };
    let master = world.master(group).filter(|_| is_unsynced(server));
    let seen = world.looks.get(&server.address).filter(has_nothing_else);
    if let Some((master, seen)) = master.zip(seen)
        && seen.keys_of_clients() <= 2 * master.keys_of_clients()
        && syncs.take(world, group.id)
    {
        let (address, run_id) = (server.address.clone(), seen.stored_run_id().to_owned());
        next.change(Change::GroupSyncBegin(pb::GroupSyncBegin {
            address,
            run_id,
            saves_data: false,
        }));
    }
    next.problems.push(match &server.sync_failure_code {
        None => problem!(AwaitsReplica { server: server.address, group: group.id }),
        Some(reason) => {
            problem!(ReplicaUnsynced { server: server.address, group: group.id, reason })
        }
    });
}

/// Frees the dead replicas that are to leave. Their successors come only after moves, which would
/// wait for these replicas.
fn drop_dead_replicas(world: &World<'_>, goal: &pb::Goal, group: &pb::Group, next: &mut Next) {
    for server in group.servers.iter().skip(1).filter(|_| world.master(group).is_some()) {
        let is_dead = world.down_ms(&server.address).is_some_and(|ms| ms >= DEAD_AFTER_MS);
        if is_dead && leave_of(goal, group.id, &server.address).is_some_and(|it| !it.to_pool) {
            next.retire(server, Fate::Freed);
        }
    }
}

/// Takes servers out of a group that stays, once all others are in step.
fn leave(world: &World<'_>, goal: &pb::Goal, group: &pb::Group, next: &mut Next) {
    let order = |server: &pb::Server| leave_of(goal, group.id, &server.address);
    let Some(master) = group.servers.first() else { return };
    if world.master(group).is_none() && world.standby.is_none() {
        return next.problems.push(problem!(AwaitsMaster { group: group.id }));
    }
    // A spare has taken the place of one that is away.
    let is_gone = |join: &&pb::goal::Join| {
        group.servers.iter().all(|it| it.address != join.address)
            && world.data.spares.get(&join.address).is_none_or(|it| it.former.is_none())
    };
    if let Some(gone) = goal.joins.iter().filter(|join| join.group == group.id).find(is_gone) {
        return next
            .problems
            .push(problem!(SuccessorRemoved { server: gone.address, group: group.id }));
    }
    let staying = world.replicas(group).filter(|server| order(server).is_none());
    let behind = staying.clone().find(|server| !world.is_in_step(group, server));
    next.problems
        .extend(behind.map(|it| problem!(AwaitsReplica { server: it.address, group: group.id })));
    if order(master).is_some() && world.standby.is_none() {
        let failure = group.promotion_failure_code.as_ref();
        next.problems.extend(failure.map(|reason| problem!(StepRefused { reason })));
        let is_small = |it: &pb::Server| {
            world.answer(&it.address).is_some_and(|seen| world.is_too_small(group, seen))
        };
        let rank = |it: &&pb::Server| {
            let is_willing = world.answer(&it.address).is_some_and(Observation::may_be_master);
            (!goal.masters.contains(&it.address), !is_willing, is_small(it))
        };
        match staying.min_by_key(rank).filter(|_| behind.is_none()) {
            // Each attempt would hold the clients up.
            Some(it) if is_small(it) && must_fit_successor(world.data, group.id) => {
                let reason = reason!(SuccessorTooSmall { server: it.address, group: group.id });
                next.problems.push(problem!(StepRefused { reason }));
            }
            Some(successor) => next.promote(group, successor),
            None => next.problems.push(problem!(AwaitsMaster { group: group.id })),
        }
        return;
    }
    for (server, leave) in group.servers.iter().filter_map(|server| Some((server, order(server)?)))
    {
        let is_empty =
            world.answer(&server.address).is_some_and(|facts| facts.keys_of_clients() == 0);
        let is_transferred = destination(goal, &server.address).is_some();
        let is_copy = (is_empty || is_transferred) && world.is_in_step(group, server);
        // A former master is a copy only when it has caught up with its successor.
        let is_discarded = leave.wipe && !leave.to_pool && becomes_a_copy(world, group, server);
        let fate = match leave.to_pool {
            false if is_discarded && world.is_in_step(group, server) => Fate::Discarded,
            false => Fate::Freed,
            true if leave.wipe || is_copy => Fate::Emptied,
            true => Fate::Pool,
        };
        // Clients keep a replica to read from.
        let reader = staying.clone().max_by_key(|it| it.replica_reads);
        let reader =
            reader.filter(|it| is_transferred && server.replica_reads && !it.replica_reads);
        match reader {
            _ if behind.is_some() => {}
            _ if is_transferred && fate != Fate::Emptied || is_discarded && fate == Fate::Freed => {
                next.problems
                    .push(problem!(AwaitsReplica { server: server.address, group: group.id }));
            }
            Some(reader) => next.change(Change::ServerSetReplicaReads(pb::ServerSetReplicaReads {
                group: group.id,
                address: reader.address.clone(),
                enabled: true,
            })),
            None => next.retire(server, fate),
        }
    }
}

/// Whether a replica is in step, or will be without an operator.
fn becomes_a_copy(world: &World<'_>, group: &pb::Group, replica: &pb::Server) -> bool {
    let is_kept = replica.deposed.as_ref().is_some_and(|deposed| deposed.kept);
    world.answer(&replica.address).is_some_and(|seen| !seen.is_master() || seen.group == group.id)
        && replica.sync_failure_code.is_none()
        && !is_kept
}

/// Gives a group the master that the goal prefers. That is not worth a wait, or a second attempt.
fn promote(world: &World<'_>, goal: &pb::Goal, group: &pb::Group, next: &mut Next) {
    let mut servers = group.servers.iter().enumerate();
    let Some((at, server)) = servers.find(|(_, it)| goal.masters.contains(&it.address)) else {
        return;
    };
    let is_fit = world.is_in_step(group, server) && !world.is_leaving(&server.address);
    if group.promotion.is_some() {
        next.problems.push(problem!(AwaitsMaster { group: group.id }));
    } else if at > 0 && group.promotion_failure_code.is_none() && is_fit {
        next.promote(group, server);
    }
}

/// Changes the rules, assigns and moves slots, and removes the groups that have given all away.
fn place(world: &World<'_>, goal: &pb::Goal, next: &mut Next) {
    let data = world.data;
    let placement = data.placement.clone().unwrap_or_default();
    let (offline, mut moves) = reshape(data, goal);
    // Only the moves of the first plan were checked. An even balance is not worth an endless wait.
    if goal.amendments > 0 {
        let master = |id: u32| world.answer(&data.groups.get(&id)?.servers.first()?.address);
        moves.retain(|one| {
            let both = master(one.to).zip(master(one.from));
            goal.drained.contains(&one.from) || both.is_none_or(|(to, from)| can_restore(to, from))
        });
    }
    // The keys of a keeper are where no rule has put them, and the assignment removes all rules.
    let keeps = !goal.keeper.is_empty() && !offline.is_empty();
    let rules = goal.placement.as_ref().filter(|it| it.rules != placement.rules && !keeps);
    let has_work =
        rules.is_some() || !offline.is_empty() || goal.balances || !goal.drained.is_empty();
    let is_moving = data.slots.iter().any(|slot| slot.action.is_some());
    if !has_work {
        return;
    }
    if is_moving {
        return next.problems.push(problem!(AwaitsMoves {}));
    }
    let changes_slots = !offline.is_empty() || !moves.is_empty();
    let is_blocked = changes_slots && !placement.leftovers_at.is_empty();
    if placement.change.is_some() || is_blocked {
        return next.problems.push(problem!(AwaitsRules {}));
    }
    if let Some(wanted) = rules {
        let edit = pb::PlacementEdit {
            remove: placement.rules,
            add: wanted.rules.clone(),
            must_fit: goal.must_fit.clone(),
        };
        return next.change(Change::PlacementEdit(edit));
    }
    let targets = BTreeSet::from_iter(offline.iter().chain(&moves).map(|one| one.to));
    if let Some(problem) = targets.into_iter().find_map(|id| lacks_replica(world, goal, id)) {
        return next.problems.push(problem);
    }
    if !offline.is_empty() {
        return next.steps.extend(assignments(&offline).into_iter().map(Step::Assign));
    }
    if let Some(first) = moves.first() {
        let reason = &data.slots[first.slot as usize].given_up_code;
        let (count, first) = (moves.len(), first.slot);
        next.problems
            .extend(reason.is_some().then(|| problem!(MovesAbandoned { count, first, reason })));
        return next.steps.push(Step::Move(moves));
    }
    for group in goal.drained.iter().filter_map(|id| data.groups.get(id)) {
        if world.has_slots(group.id) {
            next.problems.push(problem!(AwaitsMoves {}));
            continue;
        }
        let has_copies = |groups: &[u32]| groups.contains(&group.id);
        // A dead server cannot remove its copies. Without a receipt, they are of an unfinished
        // move.
        let down_ms = group.servers.first().and_then(|master| world.down_ms(&master.address));
        let is_dead = down_ms.is_some_and(|ms| ms >= DEAD_AFTER_MS);
        let is_awaited =
            |it: &pb::Slot| has_copies(&it.leftovers_at) && (!is_dead || it.receipt.is_some());
        // A standby has only copies, and deletes none itself.
        let is_standby = world.standby.is_some();
        if !is_standby && (has_copies(&placement.leftovers_at) || data.slots.iter().any(is_awaited))
        {
            next.problems.push(problem!(AwaitsOldCopies { group: group.id }));
            continue;
        }
        match (!is_dead && !is_standby).then(|| keys_in_the_way(world, goal, group)).flatten() {
            None => dissolve(world, (goal, group), next),
            Some(problem) => next.problems.push(problem),
        }
    }
}

/// Names a target that was planned with a replica, and has none because that was removed.
fn lacks_replica(world: &World<'_>, goal: &pb::Goal, id: u32) -> Option<Problem> {
    let group = world.data.groups.get(&id)?;
    let is_gone = |join: &&pb::goal::Join| {
        group.servers.iter().all(|server| server.address != join.address)
            && joiners(world.data).all(|it| it.address != join.address)
    };
    let gone = goal.joins.iter().filter(|join| join.group == id).find(is_gone)?;
    let has_replica = members(group).skip(1).any(|replica| world.is_in_step(group, replica));
    (!has_replica).then(|| problem!(AwaitsNewReplica { server: gone.address, group: id }))
}

/// Why a drained master must stay, if it may still have keys. The pool names such keys itself.
fn keys_in_the_way(world: &World<'_>, goal: &pb::Goal, group: &pb::Group) -> Option<Problem> {
    let is_pooled =
        |master: &&String| goal.leaves.iter().any(|it| it.address == **master && it.to_pool);
    let master = group.servers.first().map(|master| &master.address);
    let server = master.filter(|master| !is_pooled(master))?;
    match world.answer(server).map(Observation::keys_of_clients) {
        None => Some(problem!(AwaitsMaster { group: group.id })),
        Some(0) => None,
        Some(keys) => Some(problem!(DrainedServerHasKeys { server, keys })),
    }
}

/// Removes a group that has neither slots nor old copies.
fn dissolve(world: &World<'_>, (goal, group): (&pb::Goal, &pb::Group), next: &mut Next) {
    for (position, server) in group.servers.iter().enumerate().rev() {
        let leave = goal.leaves.iter().find(|leave| leave.address == server.address);
        let is_copy = (position > 0 || world.standby.is_some()) && world.is_in_step(group, server);
        let fate = match leave {
            Some(leave) if leave.to_pool && is_copy => Fate::Emptied,
            Some(leave) if leave.wipe && is_copy => Fate::Discarded,
            Some(leave) if leave.to_pool && leave.wipe => Fate::Emptied,
            Some(leave) if leave.to_pool => Fate::Pool,
            _ => Fate::Freed,
        };
        next.retire(server, fate);
    }
    next.change(Change::GroupRemove(pb::GroupRemove { group: group.id }));
}
