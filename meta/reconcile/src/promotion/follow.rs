//! Makes the other servers follow the new master after a promotion.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use codis_conventions::shell::word;
use codis_problems::reason;
use codis_proto::meta::v1 as pb;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout_at};

use super::view::View;
use crate::Context;
use crate::failover::gate::{self, Ground, Objection};
use crate::failover::inquiry;
use crate::failover::{act, observe};
use crate::leader::member::{Lost, Member};
use crate::server::findings::Finding;
use crate::server::{Guard, Masters, Observation, Polled, ServerError};
use crate::timeouts::Wait;

/// How often a server is told to follow before it is left to the operator.
const ATTEMPTS_MAX: usize = 3;

/// The pause between these attempts.
const PAUSE: Duration = Duration::from_millis(300);

/// The servers that do not follow a new master.
#[derive(Debug, Default)]
pub(super) struct Left {
    /// Servers that the operator must look after, with the reasons.
    pub(super) not_following: BTreeMap<String, codis_problems::Phrase>,
    /// Servers that did not answer. They will be made to follow when they are back.
    pub(super) absent: Vec<String>,
}

/// The answers of the servers of the group that have them at once, and need no repair first.
/// There are none unless all are protected: the others would copy a target that restarts meanwhile.
pub(super) async fn inspect<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
) -> Vec<(String, Observation)> {
    let (poll, servers) = (context.polled(), &context.servers);
    let one = async |pb::Server { address, .. }: &pb::Server| {
        let seen = servers.timeouts().within(address, Wait::Doubtful, servers.inspect(address));
        Some((address.clone(), seen.await.ok().filter(|seen| seen.marks.is_some())?))
    };
    let mut asked = Vec::new();
    for server in view.servers.replicas.iter().chain([&view.servers.master]) {
        if !poll.get(&server.address).is_some_and(Polled::is_silent) {
            asked.push(one(server));
        }
    }
    let all = Vec::from_iter(join_all(asked).await.into_iter().flatten());
    let is_protected = |it: &Observation| !it.has(Finding::NoUsers) && !it.has(Finding::NoConfig);
    if all.iter().all(|(_, seen)| is_protected(seen)) { all } else { Vec::new() }
}

/// Makes one attempt for each server that has answered the last poll. Returns those that follow the
/// target by the `deadline`. `inspected` is empty unless this leader has just named the target.
pub(super) async fn answering<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    inspected: &[(String, Observation)],
    deadline: Instant,
) -> Result<BTreeSet<String>, Lost> {
    let poll = context.polled();
    let (mut servers, mut told) = (Vec::new(), Vec::new());
    for server in &view.servers.replicas {
        if !poll.get(&server.address).is_some_and(Polled::is_silent) {
            servers.push(server.address.clone());
            told.push(timeout_at(deadline, try_one(context, view, server, inspected)));
        }
    }
    let mut attached = BTreeSet::new();
    for (address, told) in servers.into_iter().zip(join_all(told).await) {
        if told.ok().transpose()? == Some(Ok(())) {
            attached.insert(address);
        }
    }
    Ok(attached)
}

/// Makes the servers that are not `attached` follow the target. Returns those that do not.
///
/// After a failover the previous master is left alone. It follows by a sync, so that it confirms no
/// writes before the state says that it may.
pub(super) async fn all<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    attached: &BTreeSet<String>,
) -> Result<Left, Lost> {
    let is_other = |server: &&pb::Server| {
        let is_replaced = view.is_failover && server.address == view.previous;
        !is_replaced && !attached.contains(&server.address)
    };
    let others: Vec<&pb::Server> = view.servers.replicas.iter().filter(is_other).collect();
    let mut told = Vec::new();
    for server in &others {
        told.push(one(context, view, server));
    }
    let mut left = Left::default();
    for (server, told) in others.iter().zip(join_all(told).await) {
        match told? {
            Ok(()) => {}
            Err(Objection::Wait(_)) => left.absent.push(server.address.clone()),
            Err(Objection::Refuse(why)) => {
                left.not_following.insert(server.address.clone(), why.into());
            }
        }
    }
    Ok(left)
}

async fn one<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    server: &pb::Server,
) -> Result<Result<(), Objection>, Lost> {
    for _ in 1..ATTEMPTS_MAX {
        match try_one(context, view, server, &[]).await? {
            // The next failover must not wait for silent servers. They are handled later.
            Err(Objection::Wait(why)) if view.is_failover => return Ok(Err(Objection::Wait(why))),
            Err(_) => sleep(PAUSE).await,
            Ok(()) => return Ok(Ok(())),
        }
    }
    try_one(context, view, server, &[]).await
}

async fn try_one<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    server: &pb::Server,
    inspected: &[(String, Observation)],
) -> Result<Result<(), Objection>, Lost> {
    let (address, mut facts) = (&server.address, observe::begin(context));
    inspected.iter().for_each(|(address, seen)| facts.add(address, Ok(seen.clone())));
    let ground = Ground::Promotion(&view.promotion);
    let rule = |facts: &_| gate::expendable(&view.servers, server, &view.target, ground, facts);
    // The commit that has just named the target has shown that this member leads.
    let is_checked = rule(&facts).is_ok();
    let expendable = match inquiry::until(context, &mut facts, rule).await? {
        Ok(expendable) => expendable,
        // A server that runs a long script does not answer either.
        Err(Objection::Refuse(why)) if matches!(facts.server(address), Ok(Err(_))) => {
            return Ok(Err(Objection::Wait(why)));
        }
        Err(objection) => return Ok(Err(objection)),
    };
    let (id, epoch) = (view.group, view.epoch);
    let is_current = move |state: &pb::State| {
        let promotion = state.groups.get(&id).and_then(|group| group.promotion.as_ref());
        promotion.is_some_and(|promotion| promotion.epoch == epoch)
    };
    if !is_checked && !context.member.read_linearizable(is_current).await? {
        return Ok(Ok(()));
    }
    match act::follow(context, &expendable, Guard::AtMost(view.final_order())).await {
        Ok(true) => return Ok(Ok(())),
        Ok(false) => {}
        // The new master was restarted, and accepts no replicas yet.
        Err(ServerError::Silent { address, why }) if address == expendable.master().address => {
            return Ok(Err(Objection::Wait(why)));
        }
        Err(error @ ServerError::Wrong { .. }) => return Ok(Err((&error).into())),
        Err(error) => {
            let again = reason!(SyncAgain { reason: error, quoted: word(address) });
            return Ok(Err(Objection::Refuse(again)));
        }
    }
    let Ok(Ok(target)) = facts.server(&view.target) else { return Ok(Ok(())) };
    let began = Instant::now();
    while began.elapsed() < view.distance.attachment() {
        let (asked, now) = (Instant::now(), context.servers.observe(address).await);
        if now.is_ok_and(|now| now.is_linked_to(target) || now.is_copying()) {
            break;
        }
        sleep((began.elapsed() / 8).saturating_sub(asked.elapsed())).await;
    }
    Ok(Ok(()))
}
