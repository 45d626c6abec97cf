//! Asks the primary for its groups, and writes what it sends into the journal.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use codis_proto::meta::v1 as pb;
use codis_proto::standby::v1::Demand;
use codis_proto::standby::v1::demand::{self, Received, Start, Want};
use codis_proto::standby::v1::supply::{self, Begin, Heartbeat, OfGroup, SnapshotEnd, of_group};
use codis_raft::node::unix_ms;
use codis_reconcile::standby::servers_of;
use codis_service::backoff::Backoff;
use codis_state::pairing::{self, messages};
use pb::StreamPosition;
use pb::pairing::Phase;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use tokio_stream::wrappers::UnboundedReceiverStream;

use super::folder::check_room;
use super::journal::{Age, Mark, Model};
use super::{Session, blocking};
use crate::peer::{self, Greeted};
use crate::track::{PartialSnapshot, SharedTrack};
use crate::{Result, StandbyError, capture};

/// The link counts as cut after this long without a message. Heartbeats come every second.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// The pause before the next attempt, of the link and of a group.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The pause after a snapshot that was never released. Snapshots load the primary's servers.
const SNAPSHOT_PAUSE_MIN: Duration = Duration::from_millis(500);
const SNAPSHOT_PAUSE_MAX: Duration = Duration::from_secs(300);

const LOOK_EVERY: Duration = Duration::from_millis(50);
const REPORT_EVERY: Duration = Duration::from_millis(500);

/// How long a silent server, which may have a group's data, delays a new snapshot of the group.
const SILENT_SERVER_WAIT: Duration = Duration::from_secs(10);

/// How many marks may wait for their writes.
const MARKS_MAX: usize = 256;

/// A new track, and its snapshot while that arrives. It outlasts a connection.
struct PartialCopy {
    /// 0 if the primary cannot continue it.
    snapshot_id: u64,
    track: SharedTrack,
    snapshot: PartialSnapshot,
}

/// The state of the request for one group.
struct Request {
    /// While the primary serves it: its serial, and the track of each start. A start without one
    /// is the position of a server.
    open: Option<(u64, Vec<Option<SharedTrack>>)>,
    /// The track that is being written.
    track: Option<SharedTrack>,
    copy: Option<PartialCopy>,
    /// The primary has been asked whether it can go on from a server that is behind the journal.
    has_offered_server: bool,
    /// Since when no server can reach the released moment.
    lost_since: Option<Instant>,
    due: Instant,
    pause: Backoff,
    snapshot_pause: Backoff,
    snapshot_due: Instant,
}

impl Request {
    fn new() -> Self {
        Self {
            open: None,
            track: None,
            copy: None,
            has_offered_server: false,
            lost_since: None,
            due: Instant::now(),
            pause: Backoff::new(PAUSE_MIN, PAUSE_MAX),
            snapshot_pause: Backoff::new(SNAPSHOT_PAUSE_MIN, SNAPSHOT_PAUSE_MAX),
            snapshot_due: Instant::now(),
        }
    }

    fn received(&self, track: &SharedTrack) -> Received {
        let copy = self.copy.as_ref().map(|copy| (copy.snapshot_id, copy.snapshot.bytes));
        let (snapshot_id, snapshot_bytes) = copy.unwrap_or_default();
        Received { writes: Some(track.lock().wanted()), snapshot_id, snapshot_bytes }
    }

    /// Snapshots load the primary's servers, so the next one waits.
    fn give_up_copy(&mut self) {
        if self.copy.take().is_some() {
            self.snapshot_due = Instant::now() + self.snapshot_pause.delay();
        }
    }
}

struct Link {
    session: Arc<Session>,
    requests: BTreeMap<u32, Request>,
    serial: u64,
    /// The primary's, when this connection began.
    generation: u64,
    /// The last mark of this connection.
    mark: Option<Mark>,
    /// The clock of the heartbeats and marks of this connection.
    clock: Option<Age>,
    /// Snapshots that are being put on the disk.
    finishing: JoinSet<Result<()>>,
}

/// Keeps the link up until the standby is being promoted.
pub(super) async fn run(session: Arc<Session>) -> Result<!> {
    let (requests, serial, generation, mark, clock, finishing) = Default::default();
    let mut link = Link {
        session: Arc::clone(&session),
        requests,
        serial,
        generation,
        mark,
        clock,
        finishing,
    };
    let (context, mut pause) = (&session.context, Backoff::new(PAUSE_MIN, PAUSE_MAX));
    loop {
        let began = Instant::now();
        let Err(error) = tokio::select! {
            failed = link.follow() => failed,
            _ = context.until(|state| pairing::phase(state) != Phase::Standby) => {
                return std::future::pending().await;
            }
        };
        context.set_problem(&error);
        if matches!(error, StandbyError::DiskFull(_) | StandbyError::Journal { .. }) {
            session.model().journal.problem = error.to_string();
        }
        link.close(matches!(error, StandbyError::DiskFull(_)));
        // Clients wait for the end of a switchover.
        let is_urgent =
            context.pairing().last_writes.is_some_and(|it| unix_ms().abs_diff(it.unix_ms) < 5000);
        if is_urgent || began.elapsed() > SILENCE_MAX {
            pause.reset();
        }
        sleep(pause.failed()).await;
    }
}

impl Link {
    async fn follow(&mut self) -> Result<!> {
        let context = Arc::clone(&self.session.context);
        let Greeted { address, mut client, site } = context.greet_peer().await?;
        messages::check_release(&site).map_err(StandbyError::OldRelease)?;
        if context.pairing().hands_over || !messages::is_in_step(&context.state(), &site) {
            return Err(StandbyError::NotPrimary);
        }
        (self.generation, self.session.model().runs_of_primary) = (site.generation, site.run_ids);
        let (demands, outgoing) = mpsc::unbounded_channel();
        // A closed stream is noticed on its other half.
        let send = |what| drop(demands.send(Demand { what: Some(what) }));
        send(demand::What::Hello(context.site(&context.state())));
        let call = client.follow(context.request(UnboundedReceiverStream::new(outgoing)));
        let mut supplies = peer::reply(&address, SILENCE_MAX, call).await?;
        let (mut looks, mut heard, mut reported) = (interval(LOOK_EVERY), Instant::now(), None);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                supply = supplies.message() => {
                    let ended = || StandbyError::Unreachable {
                        address: address.clone(),
                        why: "it has ended the stream".to_owned(),
                    };
                    let supply = supply.map_err(|it| peer::failed(&address, &it))?;
                    let what = supply.ok_or_else(ended)?.what;
                    what.into_iter().try_for_each(|what| self.take(what))?;
                    heard = Instant::now();
                }
                Some(Ok(finished)) = self.finishing.join_next() => finished?,
                _ = looks.tick() => {
                    if heard.elapsed() > SILENCE_MAX {
                        return Err(peer::silent(&address));
                    }
                    let mut wants = self.wants()?;
                    // They get the primary's turns for snapshots.
                    wants.sort_by_key(|want| want.copy.is_none());
                    wants.into_iter().map(demand::What::Want).for_each(send);
                    if reported.is_none_or(|at: Instant| at.elapsed() >= REPORT_EVERY) {
                        send(demand::What::Progress(self.progress()));
                        reported = Some(Instant::now());
                    }
                }
            }
        }
    }

    fn progress(&self) -> demand::Progress {
        let of = |(group, it): (&u32, &Request)| Some((*group, it.received(it.track.as_ref()?)));
        let received = self.requests.iter().filter_map(of).collect();
        demand::Progress { received, ..self.session.progress() }
    }

    /// Forgets a connection. With `frees_disk`, all that is not released is given up too.
    fn close(&mut self, frees_disk: bool) {
        let session = Arc::clone(&self.session);
        let mut model = session.model();
        for group in Vec::from_iter(self.requests.keys().copied()) {
            self.end(&mut model, group);
        }
        self.requests.values_mut().filter(|_| frees_disk).for_each(Request::give_up_copy);
        for copy in model.journal.groups.values_mut().filter(|_| frees_disk) {
            copy.drop_received();
            if let Some(Err(error)) = copy.received.as_ref().map(|it| it.lock().drop_unreleased()) {
                tracing::warn!("{error}");
            }
        }
        model.journal.lacks_room |= frees_disk;
        (model.journal.is_connected, self.mark, self.clock) = (false, None, None);
    }

    /// Ends the request for a group.
    fn end(&mut self, model: &mut Model, group: u32) {
        let Some(request) = self.requests.get_mut(&group) else { return };
        let copy = model.journal.groups.entry(group).or_default();
        if let Some(PartialCopy { snapshot_id, .. }) = request.copy {
            copy.drop_received();
            if snapshot_id == 0 {
                request.give_up_copy();
            }
        }
        (request.open, request.track, copy.copied_bytes) = (None, None, None);
    }

    /// The requests that are due.
    fn wants(&mut self) -> Result<Vec<Want>> {
        let session = Arc::clone(&self.session);
        let (state, mut model) = (session.context.state(), session.model());
        let heartbeat = model.journal.heartbeat.clone().filter(|_| model.journal.is_connected);
        let Some(Heartbeat { groups, owners, .. }) = heartbeat else {
            return Ok(Vec::new());
        };
        let is_staffed = |group: &u32| !servers_of(&state, *group).is_empty();
        let is_gone = |group: &u32| !groups.contains_key(group) || !is_staffed(group);
        for group in Vec::from_iter(self.requests.keys().copied().filter(is_gone)) {
            self.end(&mut model, group);
            self.requests.remove(&group);
            model.journal.groups.entry(group).or_default().problem.clear();
        }
        if let Some(missing) = owners.iter().find(|group| !is_staffed(group)) {
            // No moment can be released, so the other groups would only fill the disk.
            return match self.requests.values().any(|request| request.open.is_some()) {
                true => Err(StandbyError::GroupMissing(*missing)),
                false => Ok(Vec::new()),
            };
        }
        let groups = groups.into_keys().filter(is_staffed);
        Ok(groups.filter_map(|group| self.want(&mut model, &state, group)).collect())
    }

    fn want(&mut self, model: &mut Model, state: &pb::State, group: u32) -> Option<Want> {
        let (request, now) =
            (self.requests.entry(group).or_insert_with(Request::new), Instant::now());
        let servers = servers_of(state, group);
        if !model.has_asked(state, group) {
            return None;
        }
        let (fed, can_reach) = (model.fed(state, group).count(), model.can_reach(state, group));
        let copy = model.journal.groups.get(&group);
        let is_steady = copy.is_some_and(|copy| copy.is_steady());
        // Another copy is of no use to a server that takes none, or cannot read the last one.
        let needs_data = model.fed(state, group).any(|(_, it)| it.takes_data())
            && copy.is_none_or(|copy| copy.snapshot().is_none());
        let is_lost = is_steady && !can_reach && needs_data;
        request.lost_since = request.lost_since.or(Some(now)).filter(|_| is_lost);
        let is_lost = request
            .lost_since
            .is_some_and(|since| fed == servers.len() || now - since > SILENT_SERVER_WAIT);
        if is_steady && can_reach {
            request.snapshot_pause.reset();
            request.snapshot_due = now;
        }
        let is_served = request.open.is_some() && !(is_lost && request.track.is_some());
        if is_served || now < request.due || !self.finishing.is_empty() {
            return None;
        }
        let behind = copy.and_then(|copy| copy.released.as_ref()).filter(|_| is_steady).and_then(
            |(_, released)| {
                let positions = model.fed(state, group).map(|(_, facts)| &facts.position);
                let is_behind = |it: &&StreamPosition| {
                    it.replication_id == released.replication_id && it.offset < released.offset
                };
                let outside = positions
                    .filter(is_behind)
                    .filter(|it| !copy.is_some_and(|copy| copy.continues(it)));
                outside.min_by_key(|it| it.offset).cloned()
            },
        );
        let behind = behind.filter(|_| is_lost || !request.has_offered_server);
        let of_server =
            |it: StreamPosition| Start { floor: it.offset, position: Some(it), partial_bytes: 0 };
        let mut starts = Vec::from_iter(behind.map(|it| (None, of_server(it))));
        if let Some(track) = copy.and_then(|copy| copy.received.as_ref()).filter(|_| !is_lost) {
            starts.push((Some(Arc::clone(track)), track.lock().wanted()));
        }
        // Each request may lead to a snapshot, unless the last one was put to use.
        if now < request.snapshot_due || starts.is_empty() && fed == 0 {
            return None;
        }
        self.serial += 1;
        let (tracks, starts) = starts.into_iter().unzip();
        (request.open, request.track) = (Some((self.serial, tracks)), None);
        let copy = request.copy.as_ref().map(|copy| request.received(&copy.track));
        let moment = pairing::moment_of_group(state, group);
        Some(Want { group, serial: self.serial, starts, moment, copy, acknowledges: true })
    }

    fn take(&mut self, what: supply::What) -> Result<()> {
        match what {
            supply::What::Heartbeat(heartbeat) => self.take_heartbeat(heartbeat),
            supply::What::Mark(mark) => self.take_mark(mark)?,
            supply::What::OfGroup(OfGroup { group, serial, what }) => {
                let open = self.requests.get(&group).and_then(|request| request.open.as_ref());
                match what.filter(|_| open.is_some_and(|(own, _)| *own == serial)) {
                    Some(what) => self.take_of_group(group, what)?,
                    None => return Ok(()),
                }
            }
            supply::What::Scripts(scripts) => self.session.context.host.add_scripts(scripts),
        }
        self.session.received.send_replace(());
        Ok(())
    }

    /// The age of something that has just come, from its time on the primary's clock.
    fn age(&mut self, made_ms: u64) -> Age {
        // The message with the shortest way shows that clock best.
        let clock = self.clock.filter(|clock| clock.ms() >= made_ms).unwrap_or(Age::new(made_ms));
        self.clock = Some(clock);
        Age::new(clock.ms() - made_ms)
    }

    fn take_heartbeat(&mut self, heartbeat: Heartbeat) {
        self.age(heartbeat.stream_ms.unwrap_or(heartbeat.unix_ms));
        let mut model = self.session.model();
        (model.journal.heartbeat, model.journal.is_connected) = (Some(heartbeat), true);
        drop(model);
        self.session.context.seen.lock().problem.clear();
    }

    fn take_mark(&mut self, mark: supply::Mark) -> Result<()> {
        let last = self.mark.take().map(|it| (it.layout, it.users)).unzip();
        let (layout, users) =
            (mark.layout.map(Arc::new).or(last.0), mark.users.map(Arc::new).or(last.1));
        let (Some(moment), Some(layout), Some(users)) = (mark.moment, layout, users) else {
            return Err(StandbyError::Protocol("an incomplete mark"));
        };
        let age = self.age(mark.stream_ms.unwrap_or(moment.unix_ms));
        let (settings, is_last, generation) = (mark.settings, mark.is_last, self.generation);
        let mark =
            self.mark.insert(Mark { moment, layout, users, settings, is_last, generation, age });
        let marks = &mut self.session.model().journal.marks;
        if marks.len() >= MARKS_MAX {
            // The oldest ones are the next to be complete.
            marks.pop_back();
        }
        marks.push_back(mark.clone());
        Ok(())
    }

    fn take_of_group(&mut self, group: u32, what: of_group::What) -> Result<()> {
        let session = Arc::clone(&self.session);
        let Some(request) = self.requests.get_mut(&group) else { return Ok(()) };
        let early = || StandbyError::Protocol("data before its beginning");
        match what {
            of_group::What::Begin(begin) => self.begin(group, begin)?,
            of_group::What::Writes(piece) => {
                let bytes = capture::decompress(&piece.data)?;
                check_room(&session.context.folder)?;
                request
                    .track
                    .as_ref()
                    .ok_or_else(early)?
                    .lock()
                    .append(&bytes, !piece.is_partial)?;
                request.pause.reset();
            }
            of_group::What::Snapshot(piece) => {
                let PartialCopy { snapshot, .. } = request.copy.as_mut().ok_or_else(early)?;
                check_room(&session.context.folder)?;
                snapshot.write(&capture::decompress(&piece.data)?)?;
                session.model().journal.groups.entry(group).or_default().copied_bytes =
                    Some(snapshot.bytes);
            }
            of_group::What::SnapshotEnd(SnapshotEnd { offset, format }) => {
                let PartialCopy { snapshot, track, .. } = request.copy.take().ok_or_else(early)?;
                self.finishing.spawn(async move {
                    let format = u16::try_from(format).unwrap_or(u16::MAX);
                    let finished = blocking(move || snapshot.finish(offset, format)).await;
                    let mut model = session.model();
                    let copy = model.journal.groups.entry(group).or_default();
                    copy.copied_bytes = None;
                    if finished.is_err() {
                        copy.drop_received();
                    }
                    track.lock().set_snapshot(finished?);
                    session.received.send_replace(());
                    Ok(())
                });
            }
            of_group::What::Failure(why) => {
                request.due = Instant::now() + request.pause.failed();
                let mut model = session.model();
                self.end(&mut model, group);
                let copy = model.journal.groups.entry(group).or_default();
                if copy.problem != why {
                    tracing::info!("the primary does not send group {group} now: {why}");
                    copy.problem = why;
                }
            }
        }
        Ok(())
    }

    fn begin(&mut self, group: u32, begin: Begin) -> Result<()> {
        let Begin { position, start, master, snapshot_id } = begin;
        let Some(request) = self.requests.get_mut(&group) else { return Ok(()) };
        let position = position.ok_or(StandbyError::Protocol("no position"))?;
        let tracks = request.open.as_mut().map(|(_, tracks)| std::mem::take(tracks));
        request.copy.take_if(|copy| copy.snapshot_id != snapshot_id);
        let chosen = match &request.copy {
            Some(copy) => Some(Some(Some(Arc::clone(&copy.track)))),
            None => start.map(|index| tracks?.into_iter().nth(index as usize)),
        };
        let mut model = self.session.model();
        let track = match chosen {
            Some(None) => return Err(StandbyError::Protocol("an unknown start")),
            Some(Some(Some(track))) => {
                if !track.lock().resume(&position)? {
                    // A later moment has been released since the request.
                    request.open = None;
                    request.give_up_copy();
                    return Ok(());
                }
                track
            }
            Some(Some(None)) => model.journal.folder.begin(group, &position, false)?,
            None => {
                tracing::info!("the primary sends a snapshot of group {group}");
                let track = model.journal.folder.begin(group, &position, true)?;
                let snapshot = track.lock().begin_snapshot()?;
                request.copy =
                    Some(PartialCopy { snapshot_id, track: Arc::clone(&track), snapshot });
                request.snapshot_due = Instant::now() + request.snapshot_pause.failed();
                track
            }
        };
        let copy = model.journal.groups.entry(group).or_default();
        copy.received = Some(Arc::clone(&track));
        copy.copied_bytes = request.copy.as_ref().map(|copy| copy.snapshot.bytes);
        copy.problem.clear();
        copy.master = master;
        (request.track, request.has_offered_server, request.lost_since) = (Some(track), true, None);
        Ok(())
    }
}
