//! Keeps a snapshot of one group, and all of its writes since, through failovers.
//!
//! The master is followed as by a replica. A new master continues the replication stream of the old
//! one, possibly from an earlier offset. If it cannot, the track begins again with a snapshot.

use super::run::Run;
use super::server::ServerConnection;
use super::snapshot::Begun;
use super::stream::Stream;
use crate::format::{Flush, Track};
use crate::{BackupError, Kind, Result, moment};
use codis_conventions::info::{Position, Replication};
use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::sleep;

/// The pause after a failure. It doubles with each snapshot that has failed, as those load servers.
const PAUSE: Duration = Duration::from_millis(100);
const DOUBLINGS_MAX: u32 = 10;

/// How many snapshots of a group may fail before a new series is given up.
const SNAPSHOTS_MAX: u32 = 5;

/// How often a track asks whether the store can take its snapshot.
const REST: Duration = Duration::from_secs(1);

/// Runs until a new series fails, or the group is gone. `early` already follows its master.
pub(super) async fn keep(run: &Run, group: u32, early: Option<Stream>) -> Result<()> {
    let (failures, snapshots, flushes) = Default::default();
    let mut keeper = TrackKeeper { run, group, early, failures, snapshots, flushes };
    loop {
        let Some(master) = run.shared.view().layout.master(group).map(str::to_owned) else {
            run.log.lock().end(group);
            run.troubled(group, None);
            return Ok(());
        };
        let process = run.shared.view().runs.get(&group).cloned();
        let replaced = run.shared.until(|view| {
            let is_other = process.is_some() && view.runs.get(&group) != process.as_ref();
            is_other || view.layout.master(group) != Some(&master)
        });
        let failures = keeper.failures;
        let error = tokio::select! {
            Err(error) = keeper.follow() => error,
            _ = replaced => continue,
            () = outgrown(run, group) => continue,
        };
        let is_too_slow = matches!(error, BackupError::Behind { .. }) && !run.is_refused();
        let is_of_store =
            is_too_slow || matches!(error, BackupError::Store { .. } | BackupError::Resting { .. });
        if run.is_new() && (is_of_store || keeper.failures >= SNAPSHOTS_MAX) {
            return Err(error);
        }
        run.troubled(group, Some(&error));
        if is_too_slow || (is_of_store && keeper.failures > failures) {
            run.shared.setback.note(&run.store, &error).await;
        }
        let doubled = PAUSE * (1 << keeper.failures.min(DOUBLINGS_MAX));
        sleep(if is_of_store { REST } else { doubled }).await;
    }
}

/// Ends the track when its group gets keys that were left out of its snapshot.
async fn outgrown(run: &Run, group: u32) {
    loop {
        sleep(PAUSE).await;
        let (view, mut log) = (run.shared.view(), run.log.lock());
        let snapshot = log.complete(group).and_then(|track| track.snapshot.as_ref());
        if snapshot.is_some_and(|snapshot| !snapshot.suits(group, &view.layout)) {
            return log.end(group);
        }
    }
}

/// The offset from which a master continues a stream that has reached `end`, if it can. It may be
/// an earlier one, but not below `floor`.
#[must_use]
pub fn continuation(end: Position<'_>, floor: u64, master: &Replication) -> Option<u64> {
    let mut positions = [master.position(), master.former_position()].into_iter().flatten();
    let shared = positions.find(|position| position.id == end.id)?.offset;
    let from = end.offset.min(shared);
    (floor <= shared && master.backlog_start()? <= from).then_some(from)
}

fn continuation_of(track: &Track, master: &Replication) -> Option<u64> {
    let end = Position { id: &track.id, offset: track.offset };
    continuation(end, track.snapshot.as_ref()?.offset, master)
}

struct TrackKeeper<'a> {
    run: &'a Run,
    group: u32,
    early: Option<Stream>,
    /// How many snapshots were begun, and how many since the last one that was stored.
    snapshots: u32,
    failures: u32,
    /// The flushes of a track that has ended, which its successor lists.
    flushes: Vec<Flush>,
}

impl TrackKeeper<'_> {
    async fn follow(&mut self) -> Result<!> {
        let (run, group, product) = (self.run, self.group, &*self.run.shared.product);
        let track = run.log.lock().complete(group).cloned();
        let continues = |early: &Stream| {
            let is_next = |track: &Track| track.id == early.id() && track.offset >= early.offset;
            track.as_ref().is_some_and(is_next)
                && run.shared.view().layout.master(group) == Some(&early.address)
        };
        if let Some(early) = self.early.take().filter(continues) {
            return self.go_on(early).await;
        }
        run.until_caught_up().await;
        if let Some(track) = track {
            let mut master = ServerConnection::master(product, &run.shared.view(), group).await?;
            let sockets = master.for_follower(product).await?;
            let (id, _, replication) = master.stream().await?;
            if let Some(from) = continuation_of(&track, &replication) {
                return self.go_on(Stream::attach(&master, sockets, track.id, from).await?).await;
            }
            // A leader that retires leaves the gap to its successor.
            run.shared.unless_retired().await;
            tracing::warn!(
                "the backup of group {group} has a gap: {} no longer has the writes after offset \
                 {}. Unless the store was too slow, a larger repl-backlog-size helps. A new snapshot follows",
                master.address,
                track.offset
            );
            let restart =
                Flush { unix_ms: moment::now(), restart_of: Some(group), ..Flush::default() };
            self.flushes.extend(track.flushes.iter().map(|(_, flush)| *flush));
            // Switchovers change the id too.
            let promoted_ms = run.shared.view().promoted_ms;
            let was_standby = run.stored.borrow().iter().any(|last| last.unix_ms < promoted_ms);
            self.flushes.extend((id != track.id && !was_standby).then_some(restart));
            run.log.lock().end(group);
        }
        self.begin().await
    }

    async fn go_on(&self, stream: Stream) -> Result<!> {
        self.run.change_log(|log| log.switch(self.group, stream.id(), stream.offset));
        self.run.troubled(self.group, None);
        stream.pump(self.run, self.group).await
    }

    async fn begin(&mut self) -> Result<!> {
        let (run, (turn, ended)) = (self.run, oneshot::channel());
        let held = run.take_turn(ended).await;
        tokio::join!(held, self.begin_in(turn)).1
    }

    /// Drops `turn` when the snapshot is stored.
    async fn begin_in(&mut self, turn: oneshot::Sender<()>) -> Result<!> {
        let (run, group, product) = (self.run, self.group, &*self.run.shared.product);
        run.admit_snapshot().await?;
        let view = run.shared.view();
        let mut master = ServerConnection::master(product, &view, group).await?;
        let sockets = master.for_follower(product).await?;
        let (mut id, mut offset, replication) = master.stream().await?;
        self.failures += 1;
        run.has_forked.store(true, Relaxed);
        run.troubled(group, None);
        // A master keeps its writes for replicas only after one has asked for a snapshot.
        let mut early = None;
        if replication.has_backlog != Some(true) {
            let begun = Begun::at(product, &mut master).await?;
            (id, offset) = (begun.id.clone(), begun.offset);
            early = Some(begun);
        }
        let stream = Stream::attach(&master, sockets, id, offset).await?;
        let id = stream.id();
        run.log.lock().begin(group, id.clone(), offset);
        // A move may give the group the keys that are left out. Then this snapshot is useless.
        let leaves_copies_out = run.series.kind != Kind::Continuous && self.snapshots == 0;
        self.snapshots += 1;
        let snapshot = async {
            let replicas = view.layout.groups.get(&group).map_or(&[][..], |all| &all[1..]);
            let begun = match early {
                Some(begun) => begun,
                None => Begun::including(product, (&mut master, replicas), (&id, offset)).await?,
            };
            let layout = product.view(true).await?.layout;
            let is_steady = layout.serves_like(&view.layout);
            begun.store(run, group, (leaves_copies_out && is_steady).then_some(layout)).await
        };
        let mut pump = pin!(stream.pump(run, group));
        let snapshot = tokio::select! {
            snapshot = snapshot => snapshot?,
            failed = &mut pump => return failed,
        };
        run.change_log(|log| {
            log.write(group, &[], self.flushes.drain(..).map(|flush| (0, flush)).collect());
            log.set_snapshot(group, snapshot);
        });
        self.failures = 0;
        drop(turn);
        pump.await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::Snapshot;

    #[test]
    fn a_track_continues_where_the_histories_part_if_that_is_after_its_snapshot() {
        let snapshot = Some(Snapshot { offset: 50, ..Snapshot::default() });
        let track = Track { id: "a".into(), offset: 100, snapshot, ..Track::default() };
        let from = |id: &str, former: &str, switch: u64, backlog: u64| {
            let master = Replication {
                id: Some(id.into()),
                offset: Some(200),
                former_id: Some(former.into()),
                former_end: Some(switch + 1),
                backlog_first_byte: Some(backlog + 1),
                ..Replication::default()
            };
            continuation_of(&track, &master)
        };
        assert_eq!(from("a", "", 0, 100), Some(100));
        assert_eq!(from("b", "a", 150, 0), Some(100));
        assert_eq!(from("b", "a", 70, 0), Some(70));
        assert_eq!(
            [from("b", "a", 49, 0), from("a", "", 0, 101), from("c", "b", 150, 0)],
            [None; 3]
        );
    }
}
