//! Finds the last moment of a primary that has yielded.
//!
//! A master goes on writing by itself: it expires keys, and pings its replicas. As a replica it
//! does neither, and refuses the writes of any proxy. So its offset then is the exact end of its
//! stream, from which it can later follow the new primary without a snapshot.

use std::collections::BTreeMap;
use std::time::Duration;

use codis_backup::BackupError;
use codis_backup::capture::ServerConnection;
use codis_proto::meta::v1 as pb;
use codis_raft::node::unix_ms;
use futures_util::future::join_all;
use pb::pairing_change::{Release, Serve, Step};
use tokio::time::{sleep, timeout};

use super::server::{Inspected, stream_position};
use crate::context::Context;
use crate::{Result, capture};

/// Nothing can listen there.
const NOWHERE: (&str, u16) = ("127.0.0.1", 0);

/// How long a group without slots, or a replica that lags, may hold up the switchover.
const OPTIONAL_MAX: Duration = Duration::from_millis(200);
const LOOK_EVERY: Duration = Duration::from_millis(2);

/// A server whose offset stands still.
struct Frozen {
    address: String,
    run_id: String,
    position: pb::StreamPosition,
}

pub(super) async fn run(context: &Context, state: &pb::State) -> Result<()> {
    let pb::Pairing { last_writes, releases, .. } = context.pairing();
    let last_writes = last_writes.unwrap_or_default().positions;
    let one = async |group: &pb::Group| match last_writes.get(&group.id) {
        Some(least) => {
            freeze_group(context, group, Some(least)).await.map(|it| Some((group.id, it)))
        }
        None => {
            let frozen = timeout(OPTIONAL_MAX, freeze_group(context, group, None)).await;
            Ok(frozen.ok().and_then(Result::ok).map(|it| (group.id, it)))
        }
    };
    let frozen = join_all(state.groups.values().map(one)).await.into_iter();
    let frozen: BTreeMap<u32, Frozen> =
        frozen.filter_map(Result::transpose).collect::<Result<_>>()?;
    let replaced =
        frozen.iter().filter(|(id, it)| state.groups[id].servers[0].address != it.address);
    let runs = BTreeMap::from_iter(replaced.map(|(_, it)| (it.address.clone(), it.run_id.clone())));
    if !runs.is_empty() {
        context.step(Step::Serve(Serve { runs, reached: 0 })).await?;
    }
    let positions = frozen.into_iter().map(|(group, it)| (group, it.position)).collect();
    let moment = Some(pb::Moment { unix_ms: unix_ms(), positions, ..Default::default() });
    let release =
        Release { after: releases, holder: context.node.id(), moment, ..Release::default() };
    context.step(Step::Release(release)).await.map(drop)
}

/// Freezes the master. If that has failed since, a replica with all writes of clients will do.
async fn freeze_group(
    context: &Context,
    group: &pb::Group,
    least: Option<&pb::StreamPosition>,
) -> Result<Frozen> {
    let mut error = BackupError::from(format!("group {} has no server", group.id)).into();
    for server in group.servers.iter().take(if least.is_some() { usize::MAX } else { 1 }) {
        match freeze(context, (group.id, server), least).await {
            Ok(frozen) => {
                let others =
                    group.servers.iter().filter(|it| it.address != server.address && it.in_step);
                let caught_up = others.map(|it| catch_up(context, &it.address, &frozen.position));
                // One that is late gets a snapshot.
                let _ = timeout(OPTIONAL_MAX, join_all(caught_up)).await;
                return Ok(frozen);
            }
            Err(first) if server.address == group.servers[0].address => error = first,
            Err(_) => {}
        }
    }
    Err(error)
}

async fn freeze(
    context: &Context,
    (group, record): (u32, &pb::Server),
    least: Option<&pb::StreamPosition>,
) -> Result<Frozen> {
    let mut server = Inspected::at(context, &record.address).await?;
    let has_all = |it: &pb::StreamPosition| {
        least.is_none_or(|least| {
            it.replication_id == least.replication_id && it.offset >= least.offset
        })
    };
    let before = server.info.replication.position().map(stream_position);
    if server.run_id() != record.run_id
        || record.incomplete
        || !before.is_some_and(|it| has_all(&it))
    {
        return Err(server.connection.failed("it lacks the last writes of its group").into());
    }
    let state = server.take_control(context).await?;
    server.follow(NOWHERE, &capture::label(state.cluster, group)).await?;
    let position = server.connection.replication().await?.position().map(stream_position);
    let position = position.ok_or_else(|| server.connection.failed("it reports no offset"))?;
    Ok(Frozen { address: record.address.clone(), run_id: record.run_id.clone(), position })
}

async fn catch_up(context: &Context, address: &str, end: &pb::StreamPosition) -> Result<()> {
    let mut replica = ServerConnection::connect(&*context.product, address).await?;
    while replica.replication().await?.data_offset() < Some(end.offset) {
        sleep(LOOK_EVERY).await;
    }
    Ok(())
}
