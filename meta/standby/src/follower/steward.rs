//! Chooses the servers for reads, copies a group within the standby, and deletes old files.

use std::convert::Infallible;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use codis_backup::capture::{Begun, ServerConnection};
use codis_proto::meta::v1 as pb;
use pb::pairing_change::{Serve, Step};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::journal::check_room;
use super::model::{Model, servers_of};
use super::{Session, blocking};
use crate::capture::{self, SnapshotReader};
use crate::track::{SharedTrack, Snapshot};
use crate::{Result, StandbyError};

/// The shortest and the longest time between two passes.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// The pause after a snapshot within the standby. Snapshots load the server that makes them.
const SNAPSHOT_PAUSE: Duration = Duration::from_secs(2);

/// How much of a group's stream is kept for a server that is not in step, while the disk has room.
const ABSENT_BYTES: u64 = 1 << 30;

/// How long a leader tries to complete a moment of another member's journal without that member.
const HOLDER_AFTER: Duration = Duration::from_secs(1);

pub(super) async fn run(session: Arc<Session>) -> Result<Infallible> {
    let (mut answered, mut chores) = (session.answered.subscribe(), JoinSet::new());
    loop {
        answered.mark_unchanged();
        serve(&session).await?;
        let state = session.context.state();
        let (unused, sources) = {
            let mut model = session.model.lock();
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
        sleep(PAUSE_MIN).await;
        let _ = timeout(PAUSE_MAX, answered.changed()).await;
    }
}

/// Records the servers for reads, and the layout that they have reached.
async fn serve(session: &Session) -> Result<()> {
    let state = session.context.state();
    let Some(pairing) = &state.pairing else { return Ok(()) };
    let (runs, reached, has_served) = {
        let model = session.model.lock();
        let changed = |group: &pb::Group| {
            let (address, facts) = model.reader(&state, group.id)?;
            let is_known = group.servers[0].address == address
                && pairing.runs.get(&group.id) == Some(&facts.run_id);
            (!is_known).then(|| (address.to_owned(), facts.run_id.clone()))
        };
        let runs = state.groups.values().filter_map(changed).collect();
        (runs, model.newest_reached(&state), model.reached.is_some())
    };
    let step = Serve { runs, reached: reached.unwrap_or(0) };
    let ends_pending = pairing.pending.is_some() && step.reached >= pairing.pending_since;
    // The first reads are served when all groups have their data.
    let may_serve = has_served || !pairing.runs.is_empty() || reached.is_some();
    let has_news = may_serve && !step.runs.is_empty() || ends_pending;
    if has_news {
        match session.context.step(Step::Serve(step)).await {
            // An operator has removed a server meanwhile.
            Err(StandbyError::Refused(_)) => return Ok(()),
            stepped => drop(stepped?),
        }
    }
    let mut model = session.model.lock();
    while let Some(next) = model.unreached.pop_front_if(|it| Some(it.number) <= reached) {
        model.reached = Some((next.moment.unix_ms, next.age));
    }
    Ok(())
}

/// Takes the files and folders that no server needs.
fn take_unused(model: &mut Model, state: &pb::State) -> Vec<PathBuf> {
    model.groups.retain(|group, _| !servers_of(state, *group).is_empty());
    let mut unused = model.journal.take_unused();
    let absent_bytes = if std::mem::take(&mut model.lacks_room) { 0 } else { ABSENT_BYTES };
    for (group, copy) in model.groups.iter().filter(|(_, copy)| !copy.is_copied_locally) {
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

/// Makes the holder of the released moment the leader, if servers lack what only its journal has.
pub(super) async fn return_to_holder(session: Arc<Session>) -> Result<Infallible> {
    let (context, mut was_needed) = (&session.context, false);
    loop {
        sleep(HOLDER_AFTER).await;
        let (state, holder) = (context.state(), context.pairing().holder);
        let is_needed = {
            let model = session.model.lock();
            let answers = |group: u32| model.fed(&state, group).next().is_some();
            model.heartbeat.is_none() && model.incomplete(&state).into_iter().any(answers)
        };
        if was_needed && is_needed && context.node.hand_over_to_member(holder).await {
            tracing::warn!(
                "member {holder} is to lead, because it has the standby's newest moment"
            );
        }
        was_needed = is_needed;
    }
}

/// The groups in which one server needs a snapshot, each with another server and the track.
fn begin_snapshots(model: &mut Model, state: &pb::State) -> Vec<(u32, (String, SharedTrack))> {
    let source = |group: u32| {
        let copy = model.groups.get(&group).filter(|it| it.is_steady() && !it.is_copied_locally)?;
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
        model.groups.entry(*group).or_default().is_copied_locally = true;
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
    session.released.send_replace(());
    sleep(SNAPSHOT_PAUSE).await;
    session.model.lock().groups.entry(group).and_modify(|copy| copy.is_copied_locally = false);
}
