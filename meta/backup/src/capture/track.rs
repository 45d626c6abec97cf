//! Keeps a snapshot of one group, and all of its writes since, through failovers.
//!
//! The master is followed as by a replica. A new master continues the replication stream of the old
//! one, possibly from an earlier offset. If it cannot, the track begins again with a snapshot.

use super::run::Run;
use super::server::{ServerConnection, log_in};
use super::snapshot::Begun;
use crate::format::{Flush, Track};
use crate::{BackupError, Kind, Result, moment};
use codis_client::{FollowError, Follower, Socket, Timeouts};
use codis_conventions::info::Replication;
use codis_conventions::reserved::{WAIT_KEY, is_reserved};
use codis_replication::{Command, LinkEvent, Writes};
use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;
use tokio::time::sleep;

/// The pause after a failure. It doubles with each snapshot that has failed, as those load servers.
const PAUSE: Duration = Duration::from_millis(100);
const DOUBLINGS_MAX: u32 = 10;

/// How many snapshots of a group may fail before a new series is given up.
const SNAPSHOTS_MAX: u32 = 5;

/// Runs until the store fails, or the group is gone.
pub(super) async fn keep(run: &Run, group: u32) -> Result<()> {
    let mut keeper = TrackKeeper { run, group, failures: 0, snapshots: 0, flushes: Vec::new() };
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
        let error = tokio::select! {
            Err(error) = keeper.follow() => error,
            _ = replaced => continue,
            () = outgrown(run, group) => continue,
        };
        let is_hopeless = keeper.failures >= SNAPSHOTS_MAX && run.is_new();
        if is_hopeless || matches!(error, BackupError::Store { .. }) {
            return Err(error);
        }
        run.troubled(group, Some(&error));
        sleep(PAUSE * (1 << keeper.failures.min(DOUBLINGS_MAX))).await;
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

/// The offset from which a master continues a track, if it can.
fn continuation(track: &Track, master: &Replication) -> Option<u64> {
    let mut positions = [master.position(), master.former_position()].into_iter().flatten();
    let shared = positions.find(|position| position.id == track.id)?.offset;
    let from = track.offset.min(shared);
    (track.snapshot.as_ref()?.offset <= shared && master.backlog_start()? <= from).then_some(from)
}

struct TrackKeeper<'a> {
    run: &'a Run,
    group: u32,
    /// How many snapshots were begun, and how many since the last one that was stored.
    snapshots: u32,
    failures: u32,
    /// The flushes of a track that has ended, which its successor lists.
    flushes: Vec<Flush>,
}

impl TrackKeeper<'_> {
    async fn follow(&mut self) -> Result<Infallible> {
        let (run, group, product) = (self.run, self.group, &*self.run.shared.product);
        let track = run.log.lock().complete(group).cloned();
        if let Some(track) = track {
            let mut master = ServerConnection::master(product, &run.shared.view(), group).await?;
            let (id, _, replication) = master.stream().await?;
            if let Some(from) = continuation(&track, &replication) {
                let (follower, id) = self.attach(&master, track.id, from).await?;
                run.log.lock().switch(group, id, from);
                run.troubled(group, None);
                return follower.pump().await;
            }
            tracing::warn!(
                "the backup of group {group} has a gap: {} no longer has the writes after offset \
                 {}. A larger repl-backlog-size helps. A new snapshot follows",
                master.address,
                track.offset
            );
            let restart =
                Flush { unix_ms: moment::now(), restart_of: Some(group), ..Flush::default() };
            self.flushes.extend(track.flushes.iter().map(|(_, flush)| *flush));
            self.flushes.extend((id != track.id).then_some(restart));
            run.log.lock().end(group);
        }
        self.begin().await
    }

    async fn begin(&mut self) -> Result<Infallible> {
        let (run, group, product) = (self.run, self.group, &*self.run.shared.product);
        let turn = run.shared.snapshots.acquire().await;
        let view = run.shared.view();
        let mut master = ServerConnection::master(product, &view, group).await?;
        let (mut id, mut offset, replication) = master.stream().await?;
        self.failures += 1;
        run.troubled(group, None);
        // A master keeps its writes for replicas only after one has asked for a snapshot.
        let mut early = None;
        if replication.has_backlog != Some(true) {
            let begun = Begun::at(product, &mut master).await?;
            (id, offset) = (begun.id.clone(), begun.offset);
            early = Some(begun);
        }
        let (follower, id) = self.attach(&master, id, offset).await?;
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
            begun.store(run, group, Some(layout).filter(|_| leaves_copies_out && is_steady)).await
        };
        let mut pump = pin!(follower.pump());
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

    /// Follows a master from an offset. Also returns its replication id.
    async fn attach<'a>(
        &self,
        master: &ServerConnection,
        id: String,
        offset: u64,
    ) -> Result<(TrackWriter<'a>, String)>
    where
        Self: 'a,
    {
        let (run, group, address) = (self.run, self.group, master.address.clone());
        let socket = log_in(&*run.shared.product, &address).await?;
        let resumed = Follower::resume(socket, (id, offset), Timeouts::default()).await;
        let replica = resumed.map_err(|error| match error {
            FollowError::CannotResume => master.failed("its repl-backlog-size is too small"),
            error => master.failed(error),
        })?;
        let id = replica.link.id().to_owned();
        Ok((TrackWriter { run, group, address, replica, offset, database: None }, id))
    }
}

/// Passes a master's writes to the log.
struct TrackWriter<'a> {
    run: &'a Run,
    group: u32,
    address: String,
    replica: Follower<Socket>,
    offset: u64,
    /// `None` before the first SELECT.
    database: Option<u64>,
}

/// Whether a command belongs to the product's data. Messages and the leader's marks do not.
fn is_data(command: &Command<'_>) -> bool {
    let (mut keys, mut reserved) = (0, 0);
    let count = |at: usize, _| {
        keys += 1;
        reserved += usize::from(is_reserved(command.arg(at)));
    };
    match Writes::of(command.name()) {
        Writes::Nothing => ["SELECT", "MULTI", "EXEC", "SCRIPT"].iter().any(|it| command.is(it)),
        writes => {
            writes.visit(command.len(), |at| command.arg(at), count);
            keys == 0 || reserved < keys
        }
    }
}

/// Proxies flush each database on its own, and then leave this trace.
fn is_flushall(command: &Command<'_>) -> bool {
    command.is("FLUSHALL") || command.args().eq(["SET", WAIT_KEY, "FLUSHALL"].map(str::as_bytes))
}

impl TrackWriter<'_> {
    async fn pump(mut self) -> Result<Infallible> {
        loop {
            self.run.wait_for_room().await?;
            let filled = self.replica.fill(Duration::MAX).await;
            filled.map_err(|error| BackupError::server(&self.address, error))?;
            self.pass_on()?;
        }
    }

    /// Commands that are no data become empty lines, so that the offsets stay the master's.
    fn pass_on(&mut self) -> Result<()> {
        let (mut bytes, mut flushes) = (Vec::new(), Vec::new());
        let failed = |why: &dyn std::fmt::Display| BackupError::server(&self.address, why);
        while let Some(event) = self.replica.link.next().map_err(|error| failed(&error))? {
            let LinkEvent::Command(command) = event else { continue };
            if !command.is_whole() {
                // Only a new snapshot has its effect.
                self.run.log.lock().end(self.group);
                return Err(failed(&"a write has an argument of more than 512 MB"));
            }
            let kept = if is_data(&command) { command.as_resp() } else { &[] };
            bytes.resize((command.offset - self.offset) as usize - kept.len(), b'\n');
            bytes.extend_from_slice(kept);
            let all = is_flushall(&command);
            if all || command.is("FLUSHDB") {
                let (unix_ms, database) = (moment::now(), self.database.filter(|_| !all));
                flushes
                    .push((command.offset, Flush { unix_ms, all, database, ..Flush::default() }));
            } else if command.is("SELECT") && command.len() == 2 {
                self.database = String::from_utf8_lossy(command.arg(1)).parse().ok();
            }
        }
        self.offset += bytes.len() as u64;
        self.run.change_log(|log| log.write(self.group, &bytes, flushes));
        Ok(())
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
            continuation(&track, &master)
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
