//! The rules of the pool: they keep spares ready, and replace replicas that stay down.
//!
//! A replica that is down stays in its group until its successor is in step, because until then it
//! may have the only other copy. If it answers again, it returns to the group, where the
//! reconciler's gate decides about its data. It becomes a spare only after it has been in step
//! again.

use std::collections::BTreeSet;

use codis_conventions::text::bytes;
use codis_problems::problem;
use codis_proto::meta::v1 as pb;
use codis_reconcile::{Observation, Reset, can_follow};
use codis_state::settings::{self, Setting};
use codis_state::spares::{is_replaced, members};
use pb::command::Change;
use pb::server_retire::Fate;

use super::world::{Condition, Next, Step, SyncBudget, World, host, memory_limit};

/// Nothing is replaced while at least this many servers are down, if they are also more than one in
/// [`DOWN_SHARE`]. Then the cause is more likely a network or a zone than the servers.
const DOWN_MANY: usize = 3;
const DOWN_SHARE: usize = 4;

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
    world.data.groups.values().for_each(|group| retire_replaced(world, group, &mut next));
    replace(world, syncs, &mut next);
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
    } else if spare.leaves && (spare.detaches || obstacle.is_none()) {
        next.steps.push(reset(Reset::Free));
    } else if spare.leaves {
        forget(address, next);
    } else if spare.expendable_run == run_id && !run_id.is_empty() {
        next.steps.push(reset(Reset::Empty));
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

/// Gives a spare to each group with a replica that has been down for `replace_after`.
fn replace(world: &World<'_>, syncs: &mut SyncBudget, next: &mut Next) {
    let data = world.data;
    let after_ms = settings::number(data, Setting::ReplaceAfter).div_ceil(1000);
    let is_offered = |(address, spare): &(&String, &pb::Spare)| {
        !spare.leaves && spare.former.is_none() && world.reserved_for(address).is_none()
    };
    let mut pool: Vec<_> = data.spares.iter().filter(is_offered).collect();
    if after_ms == 0 || pool.is_empty() {
        return;
    }
    let leaves = codis_state::goal::running(data).map_or(&[][..], |goal| &goal.leaves);
    let is_due = |server: &&pb::Server| {
        world.down_ms(&server.address).is_some_and(|ms| ms >= after_ms)
            && leaves.iter().all(|leave| leave.address != server.address)
    };
    let due = data.groups.values().filter_map(|group| {
        Some((group, world.master(group)?, members(group).skip(1).find(is_due)?))
    });
    let due: Vec<_> = due.collect();
    let all = || data.groups.values().flat_map(members);
    let count = all().filter(|server| world.down_ms(&server.address).is_some()).count();
    let total = all().count();
    if !due.is_empty() && count >= DOWN_MANY && count * DOWN_SHARE > total {
        return next.problems.push(problem!(TooManyDown { count, total }));
    }
    for (group, master, dead) in due {
        let rated = pool.iter().enumerate().filter_map(|(place, (address, spare))| {
            let seen = world.ready(address).filter(|_| !world.shunned.contains(*address))?;
            Some((rate((address, spare), seen, (group, master), dead)?, place, seen))
        });
        match rated.min_by_key(|(rating, place, _)| (*rating, *place)) {
            Some((_, place, seen)) if syncs.take(world, group.id) => {
                next.steps.push(Step::Join(pb::SpareUse {
                    address: pool.remove(place).0.clone(),
                    group: group.id,
                    run_id: seen.stored_run_id().to_owned(),
                    syncs: true,
                    replaces: dead.address.clone(),
                }));
            }
            Some(_) => {}
            None => {
                let (server, size) = (&dead.address, bytes(memory_needed(master)));
                next.problems.push(problem!(NoSpareFits { server, group: group.id, size }));
            }
        }
    }
}

/// A replica may become the master, so it needs as much memory as that may use.
fn memory_needed(master: &Observation) -> u64 {
    let memory = &master.info.memory;
    match memory.limit_bytes() {
        None => memory.used_bytes.map_or(0, |used| used + used / 10),
        _ => memory_limit(master),
    }
}

/// How badly a spare suits a group; `None` if it must not be used. It shares the master's host or
/// zone only if the dead replica did.
fn rate(
    (address, spare): (&str, &pb::Spare),
    facts: &Observation,
    (group, master): (&pb::Group, &Observation),
    dead: &pb::Server,
) -> Option<(usize, usize, bool, u64)> {
    let on_host = |address: &str, other: &pb::Server| host(address) == host(&other.address);
    let in_zone = |zone: &str, other: &pb::Server| !zone.is_empty() && zone == other.datacenter;
    let first = group.servers.first()?;
    let is_apart = (!on_host(address, first) || on_host(&dead.address, first))
        && (!in_zone(&spare.datacenter, first) || in_zone(&dead.datacenter, first));
    let others = || members(group).filter(|other| other.address != dead.address);
    let fits =
        is_apart && can_follow(facts, master) && memory_limit(facts) >= memory_needed(master);
    fits.then(|| {
        let hosts = others().filter(|other| on_host(address, other)).count();
        let zones = others().filter(|other| in_zone(&spare.datacenter, other)).count();
        // The master could not follow a newer release after a failover. Large spares are saved.
        (hosts, zones, !can_follow(master, facts), memory_limit(facts))
    })
}
