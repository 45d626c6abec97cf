//! Finds the last moment of a primary that has yielded.
//!
//! A master goes on writing by itself: it expires keys, and pings its replicas. As a replica it
//! does neither, and refuses the writes of any proxy. So its offset then is the exact end of its
//! stream, from which it can later follow the new primary without a snapshot.

use std::collections::BTreeMap;
use std::time::Duration;

use codis_conventions::reserved::StandbyLabel;
use codis_problems::Reason;
use codis_proto::meta::v1 as pb;
use codis_raft::node::{Node, unix_ms};
use futures_util::future::join_all;
use pb::StreamPosition;
use pb::pairing_change::{Release, Serve, Step};
use tokio::time::{sleep, timeout};

use super::act::record;
use super::watch::position_of;
use crate::leader::member::{AttemptError, Lost, Member};
use crate::redis::follow::LeadersPort;
use crate::redis::servers::RedisServers;
use crate::server::{Guard, Masters, ProcessAt, ServerError, Servers};

type Context = crate::Context<Node, RedisServers>;

/// How long a group without slots, or a replica that lags, may hold up the switchover.
const OPTIONAL_MAX: Duration = Duration::from_millis(200);
const LOOK_EVERY: Duration = Duration::from_millis(2);

/// A server whose offset stands still.
struct Frozen<'a> {
    server: &'a pb::Server,
    position: StreamPosition,
}

/// Does nothing unless the product has yielded, and lacks that moment.
pub(super) async fn if_yielded(context: &Context) -> Result<(), AttemptError> {
    let if_due = |state: &pb::State| {
        let is_due = |it: &pb::Pairing| it.hands_over && it.moment.is_none() && !it.is_partial;
        state.pairing.iter().any(is_due).then(|| state.clone())
    };
    let Some(state) = context.member.read_linearizable(if_due).await? else { return Ok(()) };
    let pb::Pairing { last_writes, releases, .. } = state.pairing.clone().unwrap_or_default();
    let (last_writes, state) = (&last_writes.unwrap_or_default().positions, &state);
    let one = |group: u32| async move {
        let frozen = freeze_group(context, (state, &state.groups[&group]), last_writes.get(&group));
        let frozen = match last_writes.contains_key(&group) {
            true => Some(frozen.await?),
            false => timeout(OPTIONAL_MAX, frozen).await.ok().and_then(Result::ok),
        };
        Ok::<_, Reason>(frozen.map(|it| (group, it)))
    };
    let frozen = join_all(state.groups.keys().copied().map(one)).await.into_iter();
    let frozen: BTreeMap<u32, Frozen<'_>> =
        frozen.filter_map(Result::transpose).collect::<Result<_, _>>()?;
    let replaced = frozen.iter().filter(|(id, it)| state.groups[id].servers[0] != *it.server);
    let runs = replaced.map(|(_, it)| (it.server.address.clone(), it.server.run_id.clone()));
    let runs = BTreeMap::from_iter(runs);
    if !runs.is_empty() && !record(&context.member, Step::Serve(Serve { runs, reached: 0 })).await?
    {
        return Err(Lost.into());
    }
    let positions = frozen.into_iter().map(|(group, it)| (group, it.position)).collect();
    let moment = Some(pb::Moment { unix_ms: unix_ms(), positions, ..Default::default() });
    let release =
        Release { after: releases, holder: context.member.id(), moment, ..Release::default() };
    match record(&context.member, Step::Release(release)).await? {
        true => Ok(()),
        false => Err(Lost.into()),
    }
}

/// Freezes the master. If that has failed since, a replica with all writes of clients will do.
async fn freeze_group<'a>(
    context: &Context,
    (state, group): (&pb::State, &'a pb::Group),
    least: Option<&StreamPosition>,
) -> Result<Frozen<'a>, Reason> {
    let mut first_error = None;
    for server in group.servers.iter().take(if least.is_some() { usize::MAX } else { 1 }) {
        match freeze(context, (state, group.id), server, least).await {
            Ok(position) => {
                let others =
                    group.servers.iter().filter(|it| it.address != server.address && it.in_step);
                let caught_up = others.map(|it| catch_up(context, &it.address, &position));
                // One that is late gets a snapshot.
                let _ = timeout(OPTIONAL_MAX, join_all(caught_up)).await;
                return Ok(Frozen { server, position });
            }
            Err(error) => drop(first_error.get_or_insert(Reason::from(&error))),
        }
    }
    Err(first_error.unwrap_or_else(|| Reason::quote(format!("group {} has no server", group.id))))
}

async fn freeze(
    context: &Context,
    (state, group): (&pb::State, u32),
    pb::Server { address, run_id, incomplete, .. }: &pb::Server,
    least: Option<&StreamPosition>,
) -> Result<StreamPosition, ServerError> {
    let (servers, seen) = (&context.servers, context.servers.inspect(address).await?);
    let has_all = |it: &StreamPosition| {
        least.is_none_or(|least| {
            it.replication_id == least.replication_id && it.offset >= least.offset
        })
    };
    let lacks = || {
        let why = Reason::quote("it lacks the last writes of its group");
        ServerError::Silent { address: address.clone(), why }
    };
    if !seen.is_run(run_id) || *incomplete || position_of(&seen).filter(has_all).is_none() {
        return Err(lacks());
    }
    let password = &StandbyLabel { cluster: state.cluster, group }.to_string();
    let nowhere = LeadersPort { host: "127.0.0.1", number: 0, password };
    servers
        .follow_leader(ProcessAt { address, run_id }, nowhere, Guard::AtMost(state.epoch))
        .await?;
    position_of(&servers.info(address).await?).filter(has_all).ok_or_else(lacks)
}

async fn catch_up(context: &Context, address: &str, end: &StreamPosition) {
    while let Ok(seen) = context.servers.info(address).await
        && seen.info.replication.data_offset() < Some(end.offset)
    {
        sleep(LOOK_EVERY).await;
    }
}
