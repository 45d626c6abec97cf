//! Answers the standby's request for one group from a recording.

use std::sync::Arc;

use codis_backup::BackupError;
use codis_backup::capture::ServerConnection;
use codis_conventions::info::Replication;
use codis_proto::meta::v1 as pb;
use codis_proto::standby::v1::demand::{Received, Start, Want};
use codis_proto::standby::v1::supply::{self, Begin, OfGroup, Piece, of_group::What};
use codis_state::pairing;
use pb::StreamPosition;
use tokio::sync::{SemaphorePermit, watch};

use super::feed::Feed;
use super::history;
use super::recording::{self, Contents, Recording, backlog_continuation, master_of};
use crate::capture;
use crate::{Result, StandbyError};

struct Sender<'a> {
    feed: &'a Feed,
    want: Want,
    state: Arc<pb::State>,
    /// What the standby has; `None` before its first copy.
    moment: Option<pb::Moment>,
    /// What it has received since.
    received: watch::Sender<Received>,
}

/// Where a recording is sent from.
struct Chosen<'a> {
    recording: Arc<Recording>,
    position: StreamPosition,
    /// The index of the start that it continues.
    start: Option<u32>,
    /// The id of its snapshot, and how much of that the standby has.
    snapshot: Option<(u64, u64)>,
    /// Few snapshots are in the spool at a time.
    turn: Option<SemaphorePermit<'a>>,
}

/// Serves a request until it fails, and then tells the standby why.
pub(super) async fn send(feed: Arc<Feed>, want: Want, received: watch::Sender<Received>) {
    let (state, group) = (feed.context.state(), want.group);
    let moment = want.moment.clone().or_else(|| feed.moment.lock().clone());
    let sender = Sender { feed: &feed, want, state: Arc::clone(&state), moment, received };
    let replaced = feed.context.until(|now| master_of(now, group) != master_of(&state, group));
    let error = tokio::select! {
        Err(error) = sender.send() => error,
        _ = replaced => StandbyError::NewMaster(group),
    };
    feed.sent.lock().remove(&group);
    let _ = feed.writes.send(sender.message(What::Failure(error.to_string()))).await;
}

fn compressed(piece: Piece) -> Piece {
    Piece { data: capture::compress(&piece.data), ..piece }
}

impl<'a> Sender<'a> {
    fn message(&self, what: What) -> supply::What {
        let Want { group, serial, .. } = self.want;
        supply::What::OfGroup(OfGroup { group, serial, what: Some(what) })
    }

    /// The master, if the standby may have its history.
    async fn connect(&self) -> Result<(ServerConnection, Replication)> {
        let (context, group) = (&self.feed.context, self.want.group);
        let (master, info) = recording::connect(context, &self.state, group).await?;
        if let Some(moment) = self.moment.as_ref().filter(|_| !pairing::is_standby(&self.state)) {
            history::check(context, &*context.read().await?, moment, (group, Some(&info))).await?;
        }
        Ok((master, info))
    }

    async fn send(&self) -> Result<!> {
        let turn =
            self.want.copy.as_ref().and_then(|_| self.feed.snapshot_turns.try_acquire().ok());
        let master = self.connect().await?;
        // A master that refuses CONFIG can still be followed.
        let capacity = self.feed.context.inspect(&master.0.address).await.ok().map(|it| it.1);
        let Chosen { recording, position, start, snapshot, turn } =
            self.choose(master, turn).await?;
        let snapshot_id = snapshot.map_or(0, |(id, _)| id);
        let begin =
            Begin { position: Some(position.clone()), start, master: capacity, snapshot_id };
        let _ = self.feed.writes.send(self.message(What::Begin(begin))).await;
        let copy = async {
            let offset = match snapshot {
                Some(snapshot) => self.send_snapshot(&recording, snapshot).await?,
                None => position.offset,
            };
            drop(turn);
            let position = StreamPosition { offset, ..position.clone() };
            self.feed.sent.lock().insert(self.want.group, position);
            std::future::pending().await
        };
        let trim = async {
            let mut received = self.received.subscribe();
            while received.changed().await.is_ok() {
                recording.acknowledge(&received.borrow_and_update());
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            failed = copy => failed,
            failed = self.send_writes(&recording, &position) => failed,
            never = trim => never,
        }
    }

    /// Takes the first of these that has what the standby lacks: the spool, the master's backlog,
    /// and a new snapshot.
    async fn choose(
        &self,
        master: (ServerConnection, Replication),
        turn: Option<SemaphorePermit<'a>>,
    ) -> Result<Chosen<'a>> {
        let (Feed { context, source, .. }, group) = (self.feed, self.want.group);
        let known = Recording::of(context, *source, group);
        let spooled = |start: &Start, has_rest: &dyn Fn(&Contents) -> bool| {
            let recording = known.clone()?;
            let contents = recording.contents.lock();
            let position =
                contents.writes.track.continuation(start).filter(|_| has_rest(&contents))?;
            drop(contents);
            // No other history has been checked.
            let ids = [master.1.id.as_ref(), start.position.as_ref().map(|it| &it.replication_id)];
            let is_checked = ids.contains(&Some(&position.replication_id));
            is_checked.then_some(Chosen {
                recording,
                position,
                start: None,
                snapshot: None,
                turn: None,
            })
        };
        if let Some(Received { writes: Some(start), snapshot_id, snapshot_bytes }) = &self.want.copy
        {
            let has_rest = |contents: &Contents| {
                let mut snapshot = contents.snapshot.iter().filter(|it| it.id == *snapshot_id);
                snapshot.any(|it| it.queue.track.start() <= *snapshot_bytes)
            };
            if let Some(chosen) = spooled(start, &has_rest) {
                return Ok(Chosen {
                    snapshot: Some((*snapshot_id, *snapshot_bytes)),
                    turn,
                    ..chosen
                });
            }
        }
        drop(turn);
        let begin =
            |master, after| Recording::begin((context, *source, group), &self.state, master, after);
        for (index, start) in (0..).zip(&self.want.starts) {
            let is_read = |contents: &Contents| contents.snapshot.iter().all(|it| it.end.is_some());
            if let Some(chosen) = spooled(start, &is_read) {
                return Ok(Chosen { start: Some(index), ..chosen });
            } else if let Some(position) = backlog_continuation(start, &master.1) {
                let recording = begin(master, Some(position.clone())).await?;
                return Ok(Chosen {
                    recording,
                    position,
                    start: Some(index),
                    snapshot: None,
                    turn: None,
                });
            }
        }
        drop(master);
        known.into_iter().for_each(|useless| useless.stop());
        let turn = self.feed.snapshot_turns.acquire().await.ok();
        let recording = begin(self.connect().await?, None).await?;
        let (position, snapshot) = {
            let Contents { writes, snapshot, .. } = &*recording.contents.lock();
            let position = StreamPosition { offset: writes.track.start(), ..writes.track.end() };
            (position, snapshot.as_ref().ok_or(StandbyError::NotSpooled(group))?.id)
        };
        Ok(Chosen { recording, position, start: None, snapshot: Some((snapshot, 0)), turn })
    }

    /// Waits for the next thing that `take` finds in a recording.
    async fn next<T>(
        &self,
        recording: &Recording,
        take: impl Fn(&Contents) -> Result<Option<T>>,
    ) -> Result<T> {
        let mut grown = recording.grown.subscribe();
        loop {
            if let Some(next) = take(&recording.contents.lock())? {
                return Ok(next);
            }
            // The recording holds the sender.
            let _ = grown.changed().await;
        }
    }

    /// Returns the offset that the snapshot includes.
    async fn send_snapshot(
        &self,
        recording: &Recording,
        (id, mut sent): (u64, u64),
    ) -> Result<u64> {
        loop {
            let take = |Contents { snapshot, trouble, .. }: &Contents| {
                let gone = || {
                    trouble.clone().map_or(StandbyError::NotSpooled(self.want.group), |it| {
                        BackupError::from(it).into()
                    })
                };
                let snapshot = snapshot.as_ref().filter(|it| it.id == id).ok_or_else(gone)?;
                Ok(snapshot.queue.read(sent)?.map(Ok).or(snapshot.end.map(Err)))
            };
            match self.next(recording, take).await? {
                Ok(piece) => {
                    sent += piece.data.len() as u64;
                    let piece = What::Snapshot(compressed(Piece { is_partial: false, ..piece }));
                    let _ = self.feed.snapshots.send(self.message(piece)).await;
                }
                Err(end) => {
                    let _ = self.feed.snapshots.send(self.message(What::SnapshotEnd(end))).await;
                    return Ok(end.offset);
                }
            }
        }
    }

    async fn send_writes(&self, recording: &Recording, after: &StreamPosition) -> Result<!> {
        let (group, mut end) = (self.want.group, after.clone());
        loop {
            let take = |Contents { writes, trouble, .. }: &Contents| {
                if writes.track.end().replication_id != end.replication_id {
                    return Err(StandbyError::NewMaster(group));
                }
                match (writes.read(end.offset)?, trouble) {
                    (None, Some(trouble)) => Err(BackupError::from(trouble.clone()).into()),
                    (piece, _) => Ok(piece),
                }
            };
            let piece = self.next(recording, take).await?;
            end.offset += piece.data.len() as u64;
            let _ = self.feed.writes.send(self.message(What::Writes(compressed(piece)))).await;
        }
    }
}
