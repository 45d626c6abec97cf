//! Servers that are in no group: spares, and servers that join or leave.

use codis_conventions::shell::word;
use codis_proto::admin::v1::{self as api};
use codis_proto::meta::v1 as pb;
use codis_raft::node::Node;

use crate::Context;
use crate::failover::inquiry;
use crate::leader::member::Member;
use crate::membership::join::{self, Unfit};
use crate::membership::release;
use crate::membership::take_over;
use crate::redis::servers::RedisServers;
use crate::server::{Guard, Marks, Observation, Servers};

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

/// Checks a server before it enters the pool. The inner error is about a server that answers.
pub(crate) async fn examine(
    context: &Context<Node, RedisServers>,
    address: &str,
) -> Result<Result<Observation, Unfit>, String> {
    let examined = join::examine(&context.servers, address).await.map_err(|it| it.to_string())?;
    let fit = examined.and_then(|(seen, _)| join::refuse_unfit(address, 0, &seen).map(|()| seen));
    let Ok(seen) = fit else { return Ok(fit) };
    let (_, left) = take_over::left(context, address).await?;
    Ok(match left.marks.is_empty() && left.strangers.is_empty() {
        true => Ok(seen),
        false => Err(Unfit::from(format!(
            "{address} has marks or proxies of another metadata group: `codis-admin group \
             take-over --addr {typed}` shows them, and clears the marks",
            typed = word(address)
        ))),
    })
}

/// Resets the process `run_id` at an address of the pool. Every step can be repeated.
pub(crate) async fn reset(
    context: &Context<Node, RedisServers>,
    (address, run_id): (&str, &str),
    how: Reset,
) -> Result<(), String> {
    let servers = &context.servers;
    let seen = inquiry::repaired(servers, address, servers.observe(address).await).await;
    let seen = seen.map_err(|error| error.to_string())?;
    // The address may lead to a server of a group.
    join::refuse_known(context, address, &seen).await?;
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
    let allowed = allowed.await.map_err(|lost| lost.to_string())?;
    let Some((marks, has_stale_proxy)) = allowed.filter(|_| seen.is_run(run_id)) else {
        return Err(format!("{address} was restarted, or has left the pool"));
    };
    // A server that has become a master of a group since holds a higher order.
    let guard = Guard::AtMost(marks.order);
    if !seen.is_master() && how != Reset::Clean {
        servers.follow(address, None, guard).await.map_err(|error| error.to_string())?;
    }
    if how == Reset::Empty {
        servers.flush(address, run_id, guard).await.map_err(|error| error.to_string())?;
    }
    let addrs = vec![address.to_owned()];
    let request = api::ReleaseServersRequest { addrs, confirm: true, force: false };
    let released = release::release(context, request).await?;
    if let Some(failed) = released.servers.into_iter().find(|server| !server.error.is_empty()) {
        return Err(failed.error);
    }
    // A proxy with an old topology must not write to a server that nobody reads.
    if how != Reset::Free || has_stale_proxy {
        servers.raise(address, marks).await.map_err(|error| error.to_string())?;
    }
    Ok(())
}
