//! Takes over a server that another metadata group has used.
//!
//! The marks of that group under the reserved keys shut out the proxies and leaders of this one.
//! That is intended while both groups are alive, and only an operator can know that the other one
//! is gone. So the operator first sees the evidence: the marks, whose proxies are connected, and
//! how many keys there are.

use std::collections::BTreeSet;

use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;

use crate::failover::inquiry;
use crate::leader::member::Member;
use crate::redis::servers::RedisServers;
use crate::server::Marks;
use crate::{Context, OperationError, OperationResult};
use codis_conventions::reserved::MOVER_KEY;
use codis_raft::node::Node;

/// The part of the state that concerns a server.
struct Membership {
    /// The server's group; 0 if it is in none.
    gid: u32,
    promoting: bool,
    marks: Marks,
    terms_before: u64,
    /// The processes of this group's proxies.
    proxies: BTreeSet<u64>,
}

impl Membership {
    fn of(state: &pb::State, address: &str) -> Membership {
        let has = |group: &&pb::Group| group.servers.iter().any(|server| server.address == address);
        let group = state.groups.values().find(has);
        Membership {
            gid: group.map_or(0, |group| group.id),
            promoting: group.is_some_and(|group| group.promotion.is_some()),
            marks: Marks { fence: state.fence_epoch, order: state.epoch },
            terms_before: state.terms_before,
            proxies: {
                let present = state.proxies.values().map(|proxy| proxy.process);
                present.chain(state.leaving.values().map(|proxy| proxy.process)).collect()
            },
        }
    }
}

/// Reports what another group has left on a server. With `confirm`, replaces it with the marks of
/// this group.
pub(crate) async fn take_over(
    context: &Context<Node, RedisServers>,
    address: &str,
    confirm: bool,
) -> OperationResult<api::TakenOver> {
    let seen = inquiry::poll(&context.servers, address).await?;
    let (marks, left) = left(context, address).await?;
    let done = confirm && !left.marks.is_empty();
    if done {
        context.servers.take_over(address, !seen.is_master(), marks).await?;
        tracing::warn!("took {address} over from another metadata group: {:?}", left.marks);
    }
    let keys = seen.keys_of_clients();
    Ok(api::TakenOver { keys, master_addr: seen.master().unwrap_or_default(), done, ..left })
}

/// The marks of this group, and the marks and proxies of others on a server. Changes nothing.
pub(crate) async fn left(
    context: &Context<Node, RedisServers>,
    address: &str,
) -> OperationResult<(Marks, api::TakenOver)> {
    // Read the marks before the state, which then has the newest that this group has written.
    let mut left = context.servers.left_by_others(address).await?;
    let own = address.to_owned();
    let place =
        Member::read_linearizable(&context.member, move |state| Membership::of(state, &own))
            .await?;
    let Membership { gid, promoting, marks, terms_before, proxies } = place;
    if promoting {
        return Err(OperationError::Promoting(gid));
    }
    let term = terms_before + context.member.standing().borrow().term;
    // Marks that are not higher than this group's own do no harm, and may be its own.
    left.marks.retain(|name, held| {
        let own = if name == MOVER_KEY { term } else { marks.order };
        *held > own
    });
    let strangers = left.proxies.into_iter().filter(|(process, _)| !proxies.contains(process));
    let strangers = BTreeSet::from_iter(strangers.map(|(_, token)| token)).into_iter().collect();
    Ok((marks, api::TakenOver { marks: left.marks, strangers, gid, ..Default::default() }))
}
