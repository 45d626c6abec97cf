//! Takes and restores backups.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use codis_problems::{Notes as _, problem};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use pb::command::Change;
use tokio_stream::iter;
use tonic::{Request, Status, Streaming};

use super::{BoxStream, change, problems};
use crate::backup::{BACKUP_BYTES_MAX, Backup, BackupError};
use crate::server::serving::Serving;
use crate::server::{deadline, recovery};
use codis_raft::node::unix_ms;

/// Bytes per message of a backup.
const CHUNK_BYTES: usize = 256 << 10;

impl From<BackupError> for Status {
    fn from(error: BackupError) -> Self {
        Status::invalid_argument(error.to_string())
    }
}

/// The current state, in chunks.
pub(super) async fn backup(
    serving: &Arc<Serving>,
    _: Request<api::BackupRequest>,
) -> Result<BoxStream<api::BackupChunk>, Status> {
    let taken_unix_ms = unix_ms();
    let backup = serving
        .node
        .read(move |state| {
            let (data, snapshot) = (state.data(), state.snapshot_without_passwords().into());
            let (product, cluster, epoch) = (data.product.clone(), data.cluster, data.epoch);
            Backup { product, cluster, epoch, taken_unix_ms, snapshot }
        })
        .await?;
    let bytes = backup.encode();
    let length = bytes.len();
    let chunk = move |at: usize| {
        let data = bytes[at..bytes.len().min(at + CHUNK_BYTES)].to_vec();
        Ok(api::BackupChunk { data, id: None })
    };
    let starts = (0..length).step_by(CHUNK_BYTES);
    Ok(Box::pin(iter(starts.map(chunk))))
}

/// Makes a backup the state of this group, which must still be empty.
pub(super) async fn restore(
    serving: &Serving,
    request: Request<Streaming<api::BackupChunk>>,
) -> Result<api::Changed, Status> {
    let deadline = deadline::of_change(request.metadata());
    let (bytes, id) = gather(request.into_inner()).await?;
    let backup = Backup::decode(bytes)?;
    let Backup { taken_unix_ms, .. } = backup;
    let state = backup.into_state()?;
    let servers = state.groups.values().flat_map(|group| &group.servers);
    let addresses = servers.map(|server| server.address.clone()).collect();
    let check = Some(recovery::survey(&*serving.servers, addresses).await);
    let change = Change::StateRestore(pb::StateRestore { backup: Some(state), check });
    let call = api::Call { id, ..api::Call::default() };
    let outcome = change::make(serving, &call, change, deadline).await?;
    let minutes = unix_ms().saturating_sub(taken_unix_ms) / 60_000;
    let notes = [problem!(BackupAge { minutes }), problem!(BackupLostProxies {})];
    let doubts = serving.node.read_stale(|state| {
        let of_users = super::users::problems(state.data(), &api::Proxies::default());
        let admitted = super::users::admitted_by_restore(state.data());
        let schedule = state.data().backups.as_ref().and_then(super::data_backups::of_restored);
        let doubts = problems::doubts(state.data()).into_iter();
        Vec::from_iter(doubts.chain(of_users).chain(admitted).chain(schedule))
    });
    let doubts = doubts.await?;
    Ok(change::changed(&outcome).with_notes(notes).with_notes(doubts))
}

/// All bytes of a backup, and the request id of the change if there is one.
async fn gather(
    mut chunks: Streaming<api::BackupChunk>,
) -> Result<(Bytes, Option<api::RequestId>), Status> {
    let mut bytes = BytesMut::new();
    let mut id = None;
    while let Some(chunk) = chunks.message().await? {
        id = id.or(chunk.id);
        if bytes.len() + chunk.data.len() > BACKUP_BYTES_MAX {
            return Err(BackupError::Long.into());
        }
        bytes.extend_from_slice(&chunk.data);
    }
    Ok((bytes.freeze(), id))
}
