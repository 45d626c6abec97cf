//! The rules for stopping servers: whether one is ready, and whether some may stop now.
//!
//! Pods ask through their [titles](Answer), and operators through `codis-admin maintenance`.

use std::collections::BTreeSet;

use codis_problems::{Problem, problem};
use codis_proto::meta::v1 as pb;
use codis_reconcile::{Answer, Observation};
use codis_state::in_sync::{self, Membership};
use codis_state::maintenance;
use codis_state::settings::write_acks;
use codis_state::spares::members;

use super::world::{Next, Step, World};

/// Some of a group's servers.
type Among<'a> = &'a dyn Fn(&pb::Server) -> bool;

/// Whether a server is a master that serves, or has its group's newest data.
pub(in crate::server) fn is_ready(
    world: &World<'_>,
    group: &pb::Group,
    server: &pb::Server,
) -> bool {
    let Some(polled) = world.facts.get(&server.address).filter(|it| it.answer().is_some()) else {
        return false;
    };
    match world.standby {
        // The primary may have no data for such a group.
        Some(_) => world.is_in_step(group, server) || !world.has_slots(group.id),
        None if group.servers[0] == *server => polled.is_serving() && polled.last.is_master(),
        None => {
            let membership = in_sync::membership(&in_sync::of(world.data, group), &server.address);
            world.is_in_step(group, server)
                && !server.incomplete
                && membership == Membership::Member
        }
    }
}

/// How many replicas must have each write.
fn replicas_needed(world: &World<'_>, group: &pb::Group) -> usize {
    if world.standby.is_some() || !world.has_slots(group.id) {
        return 0;
    }
    let own = group.servers.iter().filter_map(|it| world.answer(&it.address)?.min_replicas());
    own.fold(u64::from(write_acks(world.data, group)), u64::max) as usize
}

/// Why requests fail without the servers that `stop`, even if all others work.
pub(in crate::server) fn obstacle(
    world: &World<'_>,
    group: &pb::Group,
    stops: Among<'_>,
) -> Option<Problem> {
    if !world.has_slots(group.id) || !group.servers.iter().any(stops) {
        return None;
    }
    let wanted = replicas_needed(world, group);
    match members(group).filter(|it| !stops(it)).count().checked_sub(1) {
        None => Some(problem!(StopLeavesNoServer { group: group.id })),
        Some(count) if count < wanted => {
            Some(problem!(StopLeavesTooFewReplicas { group: group.id, count, wanted }))
        }
        Some(_) => None,
    }
}

/// What must happen before the servers that `stop` do so. Those that `leave` may stop already.
pub(in crate::server) fn wait(
    world: &World<'_>,
    group: &pb::Group,
    (stops, leaves): (Among<'_>, Among<'_>),
) -> Option<Problem> {
    let (id, own) = (group.id, || group.servers.iter().filter(|it| stops(it)));
    for (server, seen) in own().filter_map(|it| Some((it, world.answer(&it.address)?))) {
        if server.deposed.as_ref().is_some_and(|it| it.kept) {
            return Some(problem!(StopLosesWrites { server: server.address, group: id }));
        } else if seen.info.persistence.is_rewriting == Some(true) {
            // Redis ignores SIGTERM while it writes its first log after a sync.
            return Some(problem!(StopAwaitsLog { server: server.address }));
        }
    }
    let replicas = members(group).filter(|it| !stops(it)).count().checked_sub(1)?;
    let (first, is_in_step) = (&group.servers[0], |it| world.is_in_step(group, it));
    let is_empty = |it: &pb::Pairing| it.moment.is_none() && it.last_writes.is_none();
    if world.standby.is_some() && world.data.pairing.as_ref().is_some_and(is_empty) {
        // It has no complete copy yet, and serves nothing.
        return None;
    } else if world.master(group).is_none() {
        // One of them may have the only copy, or be the target of a promotion.
        let matters = world.has_slots(id) || group.promotion.is_some();
        return matters.then(|| problem!(AwaitsMaster { group: id }));
    } else if stops(first) {
        return Some(problem!(MasterAwaitsSuccessor { server: first.address, group: id }));
    }
    let wanted = replicas_needed(world, group).min(replicas);
    let staying = world.replicas(group).filter(|it| !stops(it) && !leaves(it));
    let count = staying.filter(|it| is_in_step(it)).count();
    (count < wanted && own().any(is_in_step))
        .then(|| problem!(StopLeavesTooFewReplicas { group: id, count, wanted }))
}

/// Brings the answers in the titles up to date. A server that its group can never do without may
/// stop too, because nothing can take the deletion of a pod back.
///
/// `released` are the servers that may stop. A poll can be older than their answers.
pub(super) fn answer(world: &World<'_>, released: &mut BTreeSet<String>, next: &mut Next) {
    released.retain(|address| world.answer(address).is_some_and(Observation::is_stopping));
    for group in world.data.groups.values() {
        let asking = group.servers.iter().filter_map(|server| {
            let seen = world.answer(&server.address)?;
            Some((server, seen, seen.answer_in_title()?))
        });
        let told = asking.clone().filter(|(.., known)| known.may_stop);
        released.extend(told.map(|(server, ..)| server.address.clone()));
        for (server, seen, known) in asking {
            let leaves = |it: &pb::Server| {
                released.contains(&it.address) || maintenance::has_server(world.data, &it.address)
            };
            let may_stop =
                seen.is_stopping() && wait(world, group, (&|it| it == server, &leaves)).is_none();
            released.remove(&server.address);
            released.extend(may_stop.then(|| server.address.clone()));
            let answer = Answer { is_ready: is_ready(world, group, server), may_stop };
            next.steps.extend((answer != known).then(|| Step::Answer {
                address: server.address.clone(),
                run_id: seen.stored_run_id().to_owned(),
                answer,
                is_expendable: may_stop && group.servers[0] != *server,
            }));
        }
    }
}
