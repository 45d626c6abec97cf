//! Promotes a replica in place of a master that has announced its stop, or is in maintenance.
//!
//! Whoever stops the server waits until it has become a replica, so no request fails.

use codis_problems::problem;
use codis_proto::meta::v1 as pb;
use codis_reconcile::{Observation, can_follow};
use codis_state::spares::members;

use super::world::{Next, World};

pub(super) fn next(world: &World<'_>, next: &mut Next) {
    for group in
        world.data.groups.values().filter(|it| it.servers.len() > 1 && world.standby.is_none())
    {
        if world.master(group).is_none() || !world.is_leaving(&group.servers[0].address) {
            continue;
        }
        match successor(world, group) {
            Some(successor) => next.promote(group, successor),
            None => next.problems.push(problem!(MasterAwaitsSuccessor {
                server: group.servers[0].address,
                group: group.id
            })),
        }
    }
}

/// The replica in step that holds the data, and that most servers of the group could follow.
fn successor<'a>(world: &World<'_>, group: &'a pb::Group) -> Option<&'a pb::Server> {
    let answers = || members(group).filter_map(|it| Some((it, world.answer(&it.address)?)));
    let is_fit = |(server, seen): &(&pb::Server, &Observation)| {
        world.is_in_step(group, server)
            && !server.incomplete
            && seen.may_be_master()
            && !world.is_leaving(&server.address)
    };
    let too_old = |master| answers().filter(|(_, seen)| !can_follow(seen, master)).count();
    let is_small = |seen: &Observation| world.is_too_small(group, seen);
    let best = answers().filter(is_fit).min_by_key(|(_, seen)| (is_small(seen), too_old(seen)));
    best.map(|(server, _)| server)
}
