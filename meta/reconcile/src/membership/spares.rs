//! Servers that are in no group: spares, and servers that join or leave.

use std::collections::BTreeMap;

use codis_problems::{Problem, Reason, problem};
use codis_proto::admin::v1::{self as api};
use codis_proto::meta::v1 as pb;
use codis_raft::node::Node;
use codis_state::losses::is_certain;

use crate::failover::inquiry;
use crate::leader::member::Member;
use crate::membership::join;
use crate::membership::release;
use crate::membership::take_over;
use crate::redis::servers::RedisServers;
use crate::server::{Guard, Marks, Observation, Polled, ProcessAt, Servers};
use crate::{Context, OperationError, OperationResult, Unfit};

/// What is done to a server in the pool. Each begins by removing what its last group has left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reset {
    /// An empty master becomes a spare.
    Clean,
    /// It stops following, loses its keys, and becomes a spare.
    Empty,
    /// It leaves the product with its keys.
    Free,
}

/// Checks a server before it enters the pool.
pub(crate) async fn examine(
    context: &Context<Node, RedisServers>,
    address: &str,
) -> OperationResult<Observation> {
    let (seen, _) = join::examine(&context.servers, address, 0).await?;
    let (_, left) = take_over::left(context, address).await?;
    match left.marks.is_empty() && left.strangers.is_empty() {
        true => Ok(seen),
        false => Err(Unfit::ForeignMarks(address.to_owned()).into()),
    }
}

/// The problem of a server outside the groups that may have the only copy of a group's data.
#[must_use]
pub fn only_copy(
    state: &pb::State,
    polled: &BTreeMap<String, Polled>,
    (server, seen): (&str, &Observation),
) -> Option<Problem> {
    let group = seen.group;
    let master = state.groups.get(&group)?.servers.first()?;
    let serves = polled.get(&master.address).is_some_and(Polled::is_serving);
    let is_its = |loss: &pb::DataLoss| loss.group == group && !loss.expires && is_certain(loss);
    // A replica has only what its master has.
    let may_lack = !serves || seen.is_master() && state.losses.iter().any(is_its);
    let is_needed = seen.keys_of_clients() > 0 && state.slots.iter().any(|it| it.group == group);
    (may_lack && is_needed).then(|| problem!(ServerHasOnlyCopy { server, group }))
}

/// Resets the process `run_id` at an address of the pool. Every step can be repeated.
pub(crate) async fn reset(
    context: &Context<Node, RedisServers>,
    (address, run_id): (&str, &str),
    how: Reset,
) -> OperationResult<()> {
    let servers = &context.servers;
    let seen = inquiry::poll(servers, address).await?;
    // The address may lead to a server of a group.
    join::refuse_known(context, address, &seen).await?;
    if how == Reset::Empty {
        let (own, seen, polled) = (address.to_owned(), seen.clone(), context.polled());
        let find = move |state: &pb::State| only_copy(state, &polled, (&own, &seen));
        if let Some(problem) = Member::read_linearizable(&context.member, find).await? {
            return Err(Reason::from(problem).into());
        }
    }
    let (own, run) = (address.to_owned(), run_id.to_owned());
    let allowed = Member::read_linearizable(&context.member, move |state: &pb::State| {
        let spare = state.spares.get(&own)?;
        let marks = Marks { fence: state.fence_epoch, order: state.epoch };
        // A stopped proxy can start again with its stored topology, and so can a removed one.
        let is_behind = |proxy: &pb::Proxy| {
            proxy.presence() != pb::Presence::Online && proxy.acked_epoch < state.fence_epoch
        };
        let has_stale_proxy = state.proxies.values().any(is_behind) || state.removals > 0;
        (how != Reset::Empty || spare.expendable_run == run).then_some((marks, has_stale_proxy))
    });
    let allowed = allowed.await?;
    let Some((marks, has_stale_proxy)) = allowed.filter(|_| seen.is_run(run_id)) else {
        return Err(OperationError::LeftPool(address.to_owned()));
    };
    // A server that has become a master of a group since holds a higher order.
    let guard = Guard::AtMost(marks.order);
    if !seen.is_master() && how != Reset::Clean {
        servers.follow(ProcessAt { address, run_id }, None, guard).await?;
    }
    if how == Reset::Empty {
        servers.flush(address, run_id, guard).await?;
    }
    let addrs = vec![address.to_owned()];
    let request = api::ReleaseServersRequest { addrs, confirm: true, force: false };
    let released = release::release(context, request).await?;
    if let Some(failed) = released.servers.into_iter().find(|server| !server.error.is_empty()) {
        return Err(Reason::quote(failed.error).into());
    }
    // A proxy with an old topology must not write to a server that nobody reads.
    if how != Reset::Free || has_stale_proxy {
        servers.raise(address, marks).await?;
    }
    Ok(())
}
