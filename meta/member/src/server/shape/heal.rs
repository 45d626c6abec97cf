//! The rules of the pool: they keep spares ready, and replace replicas that stay down.
//!
//! A replica that is down stays in its group until its successor is in step, because until then it
//! may have the only other copy. If it answers again, it returns to the group, where the
//! reconciler's gate decides about its data. It becomes a spare only after it has been in step
//! again.

use std::collections::BTreeSet;

use codis_problems::problem;
use codis_proto::meta::v1 as pb;
use codis_reconcile::{Observation, Reset};
use codis_state::spares::{is_replaced, members};
use pb::command::Change;
use pb::server_retire::Fate;

use super::spares::replace;
use super::staffing;
use super::world::{Condition, Next, Step, SyncBudget, World};

/// Everything that the pool needs now. `overdue` are the leaving servers that have not answered for
/// a while.
pub(super) fn next(world: &World<'_>, overdue: &BTreeSet<String>, syncs: &mut SyncBudget) -> Next {
    let mut next = Next::default();
    for (address, spare) in &world.data.spares {
        match world.looks.get(address) {
            Some(seen) if seen.marks.is_none() => {}
            Some(seen) => tend(world, (address, spare), seen, &mut next),
            None if spare.leaves && overdue.contains(address) => forget(address, &mut next),
            None if spare.leaves || spare.former.is_some() => {}
            None => next.problems.push(problem!(SpareSilent { server: address })),
        }
    }
    // A group of the primary without any server comes first.
    if let Some(step) = staffing::next(world) {
        next.change(step);
    } else {
        world.data.groups.values().for_each(|group| retire_replaced(world, group, &mut next));
        replace(world, syncs, &mut next);
    }
    next
}

fn forget(address: &str, next: &mut Next) {
    next.change(Change::SpareRemove(pb::SpareRemove { address: address.into(), at_once: true }));
}

/// The next step for a server of the pool that answers.
fn tend(
    world: &World<'_>,
    (address, spare): (&String, &pb::Spare),
    seen: &Observation,
    next: &mut Next,
) {
    let (condition, run_id) = (Condition::of(seen), seen.stored_run_id().to_owned());
    let reset = |how| Step::Reset { address: address.clone(), run_id: run_id.clone(), how };
    let obstacle = world.obstacle(address, seen);
    if let Some(former) = &spare.former {
        let home = world.data.groups.get(&former.group).filter(|group| !group.servers.is_empty());
        if home.is_some_and(|group| [0, group.id].contains(&seen.group)) {
            let back = pb::SpareReturn { address: address.clone(), run_id, tick: seen.tick + 1 };
            return next.change(Change::SpareReturn(back));
        }
        // Proxies with an old topology may still take it for a master.
        next.steps.extend((seen.is_master()).then(|| Step::Fence(address.clone())));
        let (address, datacenter) = (address.clone(), spare.datacenter.clone());
        next.change(Change::SpareAdd(pb::SpareAdd { address, datacenter, ..Default::default() }));
    } else if spare.expendable_run == run_id && !run_id.is_empty() {
        next.steps.push(reset(Reset::Empty));
    } else if spare.leaves && (spare.detaches || obstacle.is_none()) {
        next.steps.push(reset(Reset::Free));
    } else if spare.leaves {
        forget(address, next);
    } else if !spare.expendable_run.is_empty() {
        // It was restarted, and the consent was for what it had before.
        let run_id = spare.expendable_run.clone();
        next.change(Change::SpareEmptied(pb::SpareEmptied { address: address.clone(), run_id }));
    } else if condition == Condition::Marked {
        next.steps.push(reset(Reset::Clean));
    } else if world.reserved_for(address).is_none() {
        next.problems.extend(obstacle);
    }
}

/// Takes replaced replicas out of a group that is whole without them.
fn retire_replaced(world: &World<'_>, group: &pb::Group, next: &mut Next) {
    let replaced = group.servers.iter().enumerate().filter(|(at, it)| is_replaced(*at, it));
    for (_, server) in replaced.filter(|_| world.master(group).is_some()) {
        let replicas = members(group).skip(1).filter(|it| world.is_in_step(group, it)).count();
        if replicas + 1 < server.replaced_by as usize {
            continue;
        }
        if world.down_ms(&server.address).is_some() {
            next.retire(server, Fate::Away);
        } else if world.is_in_step(group, server) {
            next.retire(server, Fate::Emptied);
        }
    }
}
