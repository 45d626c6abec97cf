//! Reads a group's stream, and a snapshot if need be, into the spool.
//!
//! A recording needs no link to the standby, and follows failovers. Servers do not wait for it: if
//! the spool is full, it leaves the master, and later goes on from the backlog.

use std::sync::Arc;
use std::time::Duration;

use codis_backup::BackupError;
use codis_backup::capture::{Begun, ServerConnection, View, continuation};
use codis_client::{FollowError, Follower, Socket, Timeouts};
use codis_conventions::info::{Position, Replication};
use codis_proto::meta::v1 as pb;
use codis_proto::standby::v1::demand::{Received, Start};
use codis_proto::standby::v1::supply::SnapshotEnd;
use codis_replication::CommandStream;
use codis_state::pairing;
use parking_lot::Mutex;
use pb::StreamPosition;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use super::Source;
use super::spool::{Kind, Queue};
use crate::capture::{self, PIECE_BYTES_MAX, SnapshotReader};
use crate::context::Context;
use crate::{Result, StandbyError};

/// For how long writes are gathered for one piece.
const GATHER_MAX: Duration = Duration::from_millis(25);

/// The pause before a master is asked again.
const PAUSE: Duration = Duration::from_millis(200);

/// For how long a server's snapshot waits for a full spool that does not drain.
const STALL_MAX: Duration = Duration::from_secs(30);

/// A snapshot in the spool.
pub(super) struct Snapshot {
    pub(super) id: u64,
    pub(super) queue: Queue,
    /// Set when it is complete.
    pub(super) end: Option<SnapshotEnd>,
}

/// What a recording has.
pub(super) struct Contents {
    pub(super) writes: Queue,
    pub(super) snapshot: Option<Snapshot>,
    /// Why no more writes come now, unless that is for lack of room.
    pub(super) trouble: Option<String>,
}

pub(crate) struct Recording {
    context: Arc<Context>,
    source: Source,
    group: u32,
    pub(super) contents: Mutex<Contents>,
    /// Signals each change of the contents.
    pub(super) grown: watch::Sender<()>,
    stop: Notify,
}

pub(super) fn master_of(state: &pb::State, group: u32) -> Option<(&str, &str)> {
    let master = state.groups.get(&group)?.servers.first()?;
    Some((&master.address, &master.run_id))
}

/// A group's master. After the primary has yielded, that is a replica whose offset stands still.
pub(super) async fn connect(
    context: &Context,
    state: &pb::State,
    group: u32,
) -> Result<(ServerConnection, Replication)> {
    let record = state.groups.get(&group).and_then(|group| group.servers.first());
    if let Some(frozen) = record.filter(|_| pairing::is_standby(state)) {
        let mut server = ServerConnection::connect(&*context.product, &frozen.address).await?;
        let info = server.replication().await?;
        return Ok((server, info));
    }
    let mut view = View::of(state);
    // The leader lists the loss of a restarted master before it admits it.
    if record.is_some_and(|master| master.restarted) {
        view.guard(group);
    }
    let mut master = ServerConnection::master(&*context.product, &view, group).await?;
    let (.., info) = master.stream().await?;
    Ok((master, info))
}

/// The position from which a master's backlog continues a track, under the master's id.
pub(super) fn backlog_continuation(start: &Start, master: &Replication) -> Option<StreamPosition> {
    let StreamPosition { replication_id: id, offset } = start.position.as_ref()?;
    let offset = continuation(Position { id, offset: *offset }, start.floor, master)?;
    Some(StreamPosition { replication_id: master.id.clone()?, offset })
}

/// A master's stream.
struct Attached {
    address: String,
    follower: Follower<Socket>,
}

async fn attach(
    context: &Context,
    master: &ServerConnection,
    after: &StreamPosition,
) -> Result<Attached> {
    let sockets = master.for_follower(&*context.product).await?;
    let position = (after.replication_id.clone(), after.offset);
    let follower = Follower::resume(sockets, position, Timeouts::default()).await;
    let follower = follower.map_err(|error| master.failed(error))?;
    match follower.link.id() == after.replication_id {
        true => Ok(Attached { address: master.address.clone(), follower }),
        false => Err(master.failed("it has just begun another history").into()),
    }
}

/// Adds the next writes to `bytes`, also those that arrive before an error.
async fn gather(
    follower: &mut Follower<Socket>,
    bytes: &mut Vec<u8>,
) -> std::result::Result<(), FollowError> {
    bytes.extend(follower.receive(Duration::MAX).await?);
    let until = Instant::now() + GATHER_MAX;
    while bytes.len() < PIECE_BYTES_MAX / 2 && Instant::now() < until {
        bytes.extend(follower.receive(until - Instant::now()).await?);
    }
    Ok(())
}

impl Recording {
    /// The one that runs for a group.
    pub(super) fn of(context: &Context, source: Source, group: u32) -> Option<Arc<Self>> {
        context.recordings.lock().get(&group).filter(|it| it.source == source).cloned()
    }

    /// Begins one in place of the group's last one. Without a position, it has a snapshot.
    pub(super) async fn begin(
        (context, source, group): (&Arc<Context>, Source, u32),
        state: &Arc<pb::State>,
        (mut master, info): (ServerConnection, Replication),
        after: Option<StreamPosition>,
    ) -> Result<Arc<Self>> {
        let has_snapshot = after.is_none();
        let position = |id: &str, offset| StreamPosition { replication_id: id.to_owned(), offset };
        let now = info.position().filter(|_| info.has_backlog == Some(true));
        // A master keeps its writes for replicas only after one has asked for a snapshot.
        let (after, early) = match after.or(now.map(|now| position(now.id, now.offset))) {
            Some(after) => (after, None),
            None => {
                let begun = Begun::at(&*context.product, &mut master).await?;
                (position(&begun.id, begun.offset), Some(begun))
            }
        };
        let attached = attach(context, &master, &after).await?;
        let snapshot = || {
            let queue = context.spool.begin(Kind::Snapshot, &position("snapshot", 0))?;
            Ok::<_, StandbyError>(Snapshot { id: super::random_id(), queue, end: None })
        };
        let snapshot = has_snapshot.then(snapshot).transpose()?;
        let writes = context.spool.begin(Kind::Writes, &after)?;
        let recording = Arc::new(Self {
            context: Arc::clone(context),
            source,
            group,
            contents: Mutex::new(Contents { writes, snapshot, trouble: None }),
            grown: watch::Sender::new(()),
            stop: Notify::new(),
        });
        context.recordings.lock().insert(group, Arc::clone(&recording)).inspect(|last| last.stop());
        let (own, state) = (Arc::clone(&recording), Arc::clone(state));
        tokio::spawn(async move {
            let record = async {
                let first = own.read_from(&state, attached);
                let mut first = std::pin::pin!(first);
                if has_snapshot {
                    tokio::select! {
                        read = own.read_snapshot(&state, master, (&after, early)) => read?,
                        Err(error) = &mut first => return Err(error),
                    }
                }
                let Err(error) = first.await;
                own.follow_masters(error).await
            };
            let error = tokio::select! {
                Err(error) = record => error,
                () = source.ended(&own.context) => StandbyError::NotPrimary,
                () = own.stop.notified() => StandbyError::NotSpooled(group),
            };
            own.end(&error);
        });
        Ok(recording)
    }

    pub(super) fn stop(&self) {
        self.stop.notify_one();
    }

    fn end(self: &Arc<Self>, error: &StandbyError) {
        tracing::info!("group {} is no longer spooled for the standby: {error}", self.group);
        self.context.recordings.lock().retain(|_, known| !Arc::ptr_eq(known, self));
        self.change(|contents| {
            contents.snapshot.take_if(|snapshot| snapshot.end.is_none());
            contents.trouble = Some(error.to_string());
        });
    }

    fn change<T>(&self, change: impl FnOnce(&mut Contents) -> T) -> T {
        let result = change(&mut self.contents.lock());
        self.grown.send_replace(());
        result
    }

    /// Deletes what the standby no longer needs. Its next leader goes on from the `floor`.
    pub(super) fn acknowledge(&self, received: &Received) {
        let Some(Start { position: Some(end), floor, .. }) = &received.writes else { return };
        let (contents, is_tight) = (&mut *self.contents.lock(), self.context.spool.is_tight());
        contents.writes.drop_up_to(if is_tight { end.offset } else { end.offset.min(*floor) });
        contents.snapshot.take_if(|it| it.id != received.snapshot_id && it.end.is_some());
        if let Some(snapshot) = &mut contents.snapshot {
            snapshot.queue.drop_up_to(received.snapshot_bytes);
        }
    }

    async fn read_snapshot(
        &self,
        state: &pb::State,
        mut master: ServerConnection,
        (after, early): (&StreamPosition, Option<Begun>),
    ) -> Result<()> {
        let (product, group) = (&*self.context.product, self.group);
        let servers = state.groups.get(&group).into_iter().flat_map(|group| &group.servers);
        let replicas = Vec::from_iter(servers.skip(1).map(|server| server.address.clone()));
        let included = (after.replication_id.as_str(), after.offset);
        let begun = match early {
            Some(begun) => begun,
            None => Begun::including(product, (&mut master, &replicas), included).await?,
        };
        tracing::info!("{} makes a snapshot of group {group} for the standby", begun.address);
        let mut reader = SnapshotReader::new(begun, &capture::label(self.source.standby, group));
        let has_room = || self.contents.lock().snapshot.iter().all(|it| it.queue.has_room());
        while let Some(bytes) = reader.next().await? {
            let room = async {
                while !has_room() {
                    sleep(GATHER_MAX).await;
                }
            };
            timeout(STALL_MAX, room).await.map_err(|_| StandbyError::SpoolFull(group))?;
            let append = |it: &mut Snapshot| it.queue.change(|track| track.append(&bytes, true));
            self.change(|contents| contents.snapshot.iter_mut().try_for_each(append))?;
        }
        let end = SnapshotEnd { offset: reader.begun.offset, format: reader.format().into() };
        self.change(|contents| {
            contents.writes.track.floor = end.offset;
            contents.snapshot.iter_mut().for_each(|snapshot| snapshot.end = Some(end));
        });
        Ok(())
    }

    /// Goes on after each error, until the master cannot continue the stream.
    async fn follow_masters(&self, mut error: StandbyError) -> Result<!> {
        let (context, group, mut was_full) = (&self.context, self.group, false);
        loop {
            let is_full = matches!(error, StandbyError::SpoolFull(_));
            self.change(|contents| contents.trouble = (!is_full).then(|| error.to_string()));
            if !matches!(error, StandbyError::NewMaster(_)) {
                sleep(PAUSE).await;
            }
            was_full |= is_full;
            let state = context.state();
            master_of(&state, group).ok_or(StandbyError::NotSpooled(group))?;
            let (master, info) = match connect(context, &state, group).await {
                Ok(connected) => connected,
                Err(failure) => {
                    error = failure;
                    continue;
                }
            };
            let resume = |contents: &mut Contents| {
                let after = backlog_continuation(&contents.writes.track.wanted(), &info)?;
                let resumed = contents.writes.change(|track| track.resume(&after));
                matches!(resumed, Ok(true)).then(|| (after, contents.writes.has_room()))
            };
            let Some((after, has_room)) = self.change(resume) else {
                return Err(if was_full { StandbyError::SpoolFull(group) } else { error });
            };
            let read = async {
                if !has_room {
                    return Err(StandbyError::SpoolFull(group));
                }
                let attached = attach(context, &master, &after).await?;
                was_full = false;
                self.change(|contents| contents.trouble = None);
                self.read_from(&state, attached).await
            };
            Err(error) = read.await;
        }
    }

    /// Reads the stream of a master that `state` has.
    async fn read_from(&self, state: &pb::State, master: Attached) -> Result<!> {
        let group = self.group;
        tokio::select! {
            failed = self.read_writes(master) => failed,
            _ = self.context.until(|now| master_of(now, group) != master_of(state, group)) => {
                Err(StandbyError::NewMaster(group))
            }
        }
    }

    async fn read_writes(&self, Attached { address, mut follower }: Attached) -> Result<!> {
        let failed = |why: &dyn ToString| BackupError::Server {
            address: address.clone(),
            why: why.to_string(),
        };
        let (label, mut offset) =
            (capture::label(self.source.standby, self.group), follower.link.offset());
        let backups = self.context.product.streams().publish(&address, follower.link.id(), offset);
        let mut commands = CommandStream::new(offset);
        loop {
            let mut bytes = Vec::new();
            let gathered = gather(&mut follower, &mut bytes).await;
            backups.send(&bytes);
            commands.feed(&bytes);
            bytes.clear();
            while let Some(command) = commands.next().map_err(|error| failed(&error))? {
                if !command.is_whole() {
                    // Only a new snapshot has its effect.
                    self.stop();
                    return Err(failed(&"a write has an argument of more than 512 MB").into());
                }
                let len = command.offset - std::mem::replace(&mut offset, command.offset);
                capture::pass_on(&command, len as usize, &label, &mut bytes);
            }
            let append = |Contents { writes, .. }: &mut Contents| {
                writes.change(|track| track.append(&bytes, true)).map(|()| writes.has_room())
            };
            if !bytes.is_empty() && !self.change(append)? {
                return Err(StandbyError::SpoolFull(self.group));
            }
            gathered.map_err(|error| failed(&error))?;
        }
    }
}
