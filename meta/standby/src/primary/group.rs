//! Sends one group to the standby: its master's replication stream, and a snapshot if need be.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use codis_backup::BackupError;
use codis_backup::capture::{Begun, ServerConnection, View, continuation};
use codis_client::{Follower, Socket, Timeouts};
use codis_conventions::info::Position;
use codis_proto::meta::v1 as pb;
use codis_proto::standby::v1::Capacity;
use codis_proto::standby::v1::demand::{Held, Start, Want};
use codis_proto::standby::v1::supply::{self, Begin, OfGroup, Piece, SnapshotEnd, of_group::What};
use codis_replication::LinkEvent;
use codis_state::pairing;
use tokio::time::{Instant, timeout};

use super::feed::Feed;
use super::history;
use crate::capture::{self, PIECE_BYTES_MAX, SnapshotReader};
use crate::follower::Inspected;
use crate::{Result, StandbyError};

/// For how long a master may have to keep writes for a link that is behind. That costs it memory.
const DELAY_MAX: Duration = Duration::from_secs(8);

/// For how long writes are gathered for one message.
const GATHER_MAX: Duration = Duration::from_millis(25);

struct Sender<'a> {
    feed: &'a Feed,
    group: u32,
    serial: u64,
    /// What the standby has; `None` before its first copy.
    held: Option<Held>,
    /// What the master can load. The standby warns if its own servers can load less.
    master: Option<Capacity>,
}

fn master_of(state: &pb::State, group: u32) -> Option<(&str, &str)> {
    let master = state.groups.get(&group)?.servers.first()?;
    Some((&master.address, &master.run_id))
}

/// Serves a request until it fails, and then tells the standby why.
pub(super) async fn send(feed: Arc<Feed>, Want { group, serial, starts, held }: Want) {
    let state = feed.context.state();
    let held = held.or_else(|| Some(history::held_at(&state, group, feed.moment.lock().clone()?)));
    let mut sender = Sender { feed: &feed, group, serial, held, master: None };
    let replaced = feed.context.until(|now| master_of(now, group) != master_of(&state, group));
    let error = tokio::select! {
        Err(error) = sender.send(&state, &starts) => error,
        _ = replaced => StandbyError::NewMaster(group),
    };
    feed.sent.lock().remove(&group);
    let _ = feed.writes.send(sender.message(What::Failure(error.to_string()))).await;
}

impl Sender<'_> {
    fn message(&self, what: What) -> supply::What {
        supply::What::OfGroup(OfGroup { group: self.group, serial: self.serial, what: Some(what) })
    }

    fn replicas(&self, state: &pb::State) -> Vec<String> {
        let servers = state.groups.get(&self.group).map_or(&[][..], |group| &group.servers);
        servers.iter().skip(1).map(|server| server.address.clone()).collect()
    }

    /// The master, if the standby may have its history. After the primary has yielded, that is a
    /// replica whose offset stands still.
    async fn connect(&self, state: &pb::State) -> Result<ServerConnection> {
        let (context, mut view) = (&self.feed.context, View::of(state));
        let record = state.groups.get(&self.group).and_then(|group| group.servers.first());
        if let Some(frozen) = record.filter(|_| pairing::is_standby(state)) {
            return Ok(ServerConnection::connect(&*context.product, &frozen.address).await?);
        }
        // The leader lists the loss of a restarted master before it admits it.
        if record.is_some_and(|master| master.restarted) {
            view.guard(self.group);
        }
        let mut master = ServerConnection::master(&*context.product, &view, self.group).await?;
        let (.., info) = master.stream().await?;
        if let Some(held) = &self.held {
            history::check(&*context.read().await?, self.group, &info, held)?;
        }
        Ok(master)
    }

    async fn send(&mut self, state: &pb::State, starts: &[Start]) -> Result<Infallible> {
        let product = &*self.feed.context.product;
        let mut master = self.connect(state).await?;
        // A master that refuses CONFIG can still be followed.
        let inspected = Inspected::at(&self.feed.context, &master.address).await;
        self.master = inspected.ok().map(|it| it.capacity());
        let (sockets, info) = (master.for_follower(product).await?, master.replication().await?);
        let continued = (0..).zip(starts).find_map(|(index, start)| {
            let pb::StreamPosition { replication_id: id, offset } = start.position.as_ref()?;
            let from = continuation(Position { id, offset: *offset }, start.floor, &info)?;
            Some((index, (id.clone(), from)))
        });
        let Some((index, position)) = continued else {
            drop(sockets);
            return self.send_anew(state).await;
        };
        let follower = self.begin(&master, sockets, position, Some(index)).await?;
        self.note_sent(follower.link.id(), follower.link.offset());
        self.pump(&master.address, follower).await
    }

    async fn begin(
        &self,
        master: &ServerConnection,
        sockets: [Socket; 2],
        (id, offset): (String, u64),
        start: Option<u32>,
    ) -> Result<Follower<Socket>> {
        let follower = Follower::resume(sockets, (id, offset), Timeouts::default()).await;
        let follower = follower.map_err(|error| master.failed(error))?;
        let position =
            Some(pb::StreamPosition { replication_id: follower.link.id().into(), offset });
        let begin = Begin { position, start, master: self.master.clone() };
        let _ = self.feed.writes.send(self.message(What::Begin(begin))).await;
        Ok(follower)
    }

    fn note_sent(&self, id: &str, offset: u64) {
        let position = pb::StreamPosition { replication_id: id.to_owned(), offset };
        self.feed.sent.lock().insert(self.group, position);
    }

    /// Sends the stream from now on, and a snapshot beside it.
    async fn send_anew(&self, state: &pb::State) -> Result<Infallible> {
        let product = &*self.feed.context.product;
        let turn = self.feed.snapshot_turns.acquire().await;
        let mut master = self.connect(state).await?;
        let (sockets, info) = (master.for_follower(product).await?, master.replication().await?);
        let now = info.position().filter(|_| info.has_backlog == Some(true));
        // A master keeps its writes for replicas only after one has asked for a snapshot.
        let (early, (id, offset)) = match now {
            Some(now) => (None, (now.id.to_owned(), now.offset)),
            None => {
                let begun = Begun::at(product, &mut master).await?;
                let position = (begun.id.clone(), begun.offset);
                (Some(begun), position)
            }
        };
        let follower = self.begin(&master, sockets, (id.clone(), offset), None).await?;
        let (address, replicas) = (master.address.clone(), self.replicas(state));
        let snapshot = async {
            let begun = match early {
                Some(begun) => begun,
                None => Begun::including(product, (&mut master, &replicas), (&id, offset)).await?,
            };
            let label = capture::label(self.feed.standby, self.group);
            self.send_snapshot(SnapshotReader::new(begun, &label)).await
        };
        let mut pump = pin!(self.pump(&address, follower));
        let included = tokio::select! {
            included = snapshot => included?,
            failed = &mut pump => return failed,
        };
        self.note_sent(&id, included);
        drop(turn);
        pump.await
    }

    /// Returns the offset that the snapshot includes.
    async fn send_snapshot(&self, mut reader: SnapshotReader) -> Result<u64> {
        let (address, group) = (&reader.begun.address, self.group);
        tracing::info!("{address} makes a snapshot of group {group} for the standby");
        while let Some(bytes) = reader.next().await? {
            for piece in bytes.chunks(PIECE_BYTES_MAX) {
                let piece = Piece { data: capture::compress(piece), is_partial: false };
                let _ = self.feed.snapshots.send(self.message(What::Snapshot(piece))).await;
            }
        }
        let (offset, format) = (reader.begun.offset, reader.format().into());
        drop(reader);
        let end = self.message(What::SnapshotEnd(SnapshotEnd { offset, format }));
        let _ = self.feed.snapshots.send(end).await;
        Ok(offset)
    }

    async fn pump(&self, address: &str, mut follower: Follower<Socket>) -> Result<Infallible> {
        let failed = |why: &dyn ToString| BackupError::Server {
            address: address.into(),
            why: why.to_string(),
        };
        let label = capture::label(self.feed.standby, self.group);
        let mut offset = follower.link.offset();
        // The time spent waiting for the link, less the time since then that had room.
        let mut delay = Duration::ZERO;
        loop {
            let (began, mut bytes) = (Instant::now(), Vec::new());
            let mut until = None;
            while bytes.len() < PIECE_BYTES_MAX / 2 && until.is_none_or(|it| Instant::now() < it) {
                let wait = until.map_or(Duration::MAX, |until: Instant| until - Instant::now());
                follower.fill(wait).await.map_err(|error| failed(&error))?;
                while let Some(event) = follower.link.next().map_err(|error| failed(&error))? {
                    let LinkEvent::Command(command) = event else { continue };
                    if !command.is_whole() {
                        return Err(failed(&"a write has an argument of more than 512 MB").into());
                    }
                    let len = command.offset - std::mem::replace(&mut offset, command.offset);
                    capture::pass_on(&command, len as usize, &label, &mut bytes);
                }
                until = until.or((!bytes.is_empty()).then(|| Instant::now() + GATHER_MAX));
            }
            delay = delay.saturating_sub(began.elapsed());
            let pieces = bytes.chunks(PIECE_BYTES_MAX);
            for (left, piece) in (0..pieces.len()).rev().zip(pieces) {
                let piece = Piece { data: capture::compress(piece), is_partial: left > 0 };
                let sent = self.feed.writes.send(self.message(What::Writes(piece)));
                let (began, limit) = (Instant::now(), DELAY_MAX.saturating_sub(delay));
                let sent = follower.alive_during(timeout(limit, sent)).await;
                sent.map_err(|it| failed(&it))?
                    .map_err(|_| StandbyError::SlowLink(self.group))?
                    .ok();
                // A large command would never pass if all its pieces counted.
                delay += if left == 0 { began.elapsed() } else { Duration::ZERO };
            }
            if let Some(sent) = self.feed.sent.lock().get_mut(&self.group) {
                sent.offset = sent.offset.max(offset);
            }
        }
    }
}
