//! Deletes the files of the journal that no server needs, and gets the snapshots that one does.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use codis_backup::capture::{Begun, ServerConnection};
use codis_proto::meta::v1 as pb;
use codis_reconcile::standby::servers_of;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::folder::check_room;
use super::journal::Model;
use super::{Session, blocking};
use crate::capture::{self, SnapshotReader};
use crate::track::{SharedTrack, Snapshot};
use crate::{Result, StandbyError};

const PASS_EVERY: Duration = Duration::from_millis(100);

/// The pause after a snapshot within the standby. Snapshots load the server that makes them.
const SNAPSHOT_PAUSE: Duration = Duration::from_secs(2);

/// How much of a group's stream is kept for a server that is not in step, while the disk has room.
const ABSENT_BYTES: u64 = 1 << 30;

pub(super) async fn run(session: Arc<Session>) -> Result<!> {
    let mut chores = JoinSet::new();
    loop {
        let state = session.context.state();
        let (unused, sources) = {
            let mut model = session.model();
            (take_unused(&mut model, &state), begin_snapshots(&mut model, &state))
        };
        if !unused.is_empty() {
            // The next session deletes what stays.
            let remove =
                |path: &PathBuf| fs::remove_file(path).or_else(|_| fs::remove_dir_all(path));
            chores.spawn_blocking(move || unused.iter().for_each(|path| drop(remove(path))));
        }
        for (group, source) in sources {
            chores.spawn(copy_locally(Arc::clone(&session), group, source));
        }
        while chores.try_join_next().is_some() {}
        sleep(PASS_EVERY).await;
    }
}

/// Takes the files and folders that no server needs.
fn take_unused(model: &mut Model, state: &pb::State) -> Vec<PathBuf> {
    model.journal.groups.retain(|group, _| !servers_of(state, *group).is_empty());
    let mut unused = model.journal.folder.take_unused();
    let absent_bytes = if std::mem::take(&mut model.journal.lacks_room) { 0 } else { ABSENT_BYTES };
    for (group, copy) in model.journal.groups.iter().filter(|(_, copy)| !copy.is_copied_locally) {
        let Some((track, released)) = &copy.released else { continue };
        let following = model.in_step(state, *group).filter(|(_, facts)| !facts.is_cut_off);
        let offsets = Vec::from_iter(following.map(|(_, facts)| facts.position.offset));
        let is_anyone_absent = offsets.len() < servers_of(state, *group).len();
        let lowest = offsets.iter().min().unwrap_or(&released.offset);
        let start = lowest.saturating_sub(if is_anyone_absent { absent_bytes } else { 0 });
        let is_awaited =
            model.is_loading(state, *group) || offsets.is_empty() && model.can_reach(state, *group);
        let is_unused = |it: &mut Snapshot| !is_anyone_absent || !is_awaited && it.offset < start;
        let mut track = track.lock();
        unused.extend(track.snapshot.take_if(is_unused).map(|snapshot| snapshot.path));
        unused.extend(track.take_before(start));
    }
    unused
}

/// The groups in which one server needs a snapshot, each with another server and the track.
fn begin_snapshots(model: &mut Model, state: &pb::State) -> Vec<(u32, (String, SharedTrack))> {
    let source = |group: u32| {
        let copy = model
            .journal
            .groups
            .get(&group)
            .filter(|it| it.is_steady() && !it.is_copied_locally)?;
        let mut fed = model.fed(state, group);
        if copy.snapshot().is_some()
            || fed.all(|(_, it)| it.is_cut_off || copy.continues(&it.position))
        {
            return None;
        }
        // The server for reads comes first, so it makes the snapshot only if no other can.
        let sources =
            model.in_step(state, group).filter(|(_, it)| !it.is_promoted && !it.is_cut_off);
        let (address, _) = sources.last()?;
        Some((group, (address.to_owned(), Arc::clone(&copy.released.as_ref()?.0))))
    };
    let sources = Vec::from_iter(state.groups.keys().copied().filter_map(source));
    for (group, _) in &sources {
        model.journal.groups.entry(*group).or_default().is_copied_locally = true;
    }
    sources
}

async fn copy_locally(session: Arc<Session>, group: u32, (source, track): (String, SharedTrack)) {
    let copied = async {
        let product = &*session.context.product;
        let begun =
            Begun::at(product, &mut ServerConnection::connect(product, &source).await?).await?;
        let position =
            pb::StreamPosition { replication_id: begun.id.clone(), offset: begun.offset };
        if !track.lock().includes(&position) {
            return Ok(());
        }
        tracing::info!("{source} makes a snapshot for another server of group {group}");
        let label = capture::label(session.context.state().cluster, group);
        let (mut reader, mut file) =
            (SnapshotReader::new(begun, &label), track.lock().begin_snapshot()?);
        while let Some(bytes) = reader.next().await? {
            check_room(&session.context.folder)?;
            file.write(&bytes)?;
        }
        let format = reader.format();
        let snapshot = blocking(move || file.finish(position.offset, format)).await?;
        track.lock().set_snapshot(snapshot);
        Ok::<_, StandbyError>(())
    };
    if let Err(error) = copied.await {
        tracing::warn!("group {group} cannot be copied within the standby: {error}");
    }
    session.upstream.released.send_replace(());
    sleep(SNAPSHOT_PAUSE).await;
    session.model().journal.groups.entry(group).and_modify(|copy| copy.is_copied_locally = false);
}
