//! What the leader of a standby knows, and the rules that follow from it. Nothing here waits.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use codis_proto::meta::v1 as pb;
use codis_proto::standby::v1::Capacity;
use codis_proto::standby::v1::supply::Heartbeat;
use codis_replication::rdb::{SHARED_VERSION_MAX, VALKEY_VERSION_MIN};
use codis_state::pairing;
use pb::StreamPosition;
use tokio::time::Instant;

use super::journal::Journal;
use crate::error::Unfit;
use crate::track::{SharedTrack, Snapshot};

/// A server that has not answered for this long counts as silent.
const SILENT_AFTER: Duration = Duration::from_secs(2);

/// How long the server for reads may lack a moment that another one has.
const LATE_AFTER: Duration = Duration::from_secs(2);

/// The replication id of a server without a history, as in PSYNC.
pub(super) const NO_ID: &str = "?";

/// A mark of the primary, with all that was unchanged filled in.
#[derive(Debug, Clone)]
pub(super) struct Mark {
    pub(super) moment: pb::Moment,
    pub(super) layout: Arc<pb::Layout>,
    pub(super) users: Arc<pb::UserList>,
    /// `None` from release 0.5.
    pub(super) settings: Option<pb::SiteSettings>,
    pub(super) is_last: bool,
    pub(super) generation: u64,
    pub(super) age: Age,
}

/// How old something of the primary is. It grows with the monotonic clock.
#[derive(Debug, Clone, Copy)]
pub(super) struct Age {
    first_ms: u64,
    since: Instant,
}

impl Age {
    pub(super) fn new(first_ms: u64) -> Self {
        Self { first_ms, since: Instant::now() }
    }

    pub(super) fn ms(self) -> u64 {
        self.first_ms.saturating_add(self.since.elapsed().as_millis() as u64)
    }
}

/// A group in the journal.
#[derive(Default)]
pub(super) struct GroupCopy {
    /// The track that servers get, and the position up to which they get it.
    pub(super) released: Option<(SharedTrack, StreamPosition)>,
    /// The track that the link writes. It replaces the other with the first moment that it has.
    pub(super) received: Option<SharedTrack>,
    /// How much of a snapshot has arrived, while one is expected from the primary.
    pub(super) copied_bytes: Option<u64>,
    /// A server of the group is making a snapshot for the others.
    pub(super) is_copied_locally: bool,
    /// Why the primary does not send it; empty if it does.
    pub(super) problem: String,
    /// What the group's master at the primary can load, if it has said so.
    pub(super) master: Option<Capacity>,
}

/// What a server that the leader feeds has said.
#[derive(Debug, Clone)]
pub(super) struct Facts {
    pub(super) run_id: String,
    pub(super) position: StreamPosition,
    pub(super) has_keys: bool,
    pub(super) capacity: Capacity,
    /// It has become a master at `position`.
    pub(super) is_promoted: bool,
    /// It has skipped commands, so it lacks writes whatever its position is.
    pub(super) has_skipped: bool,
    /// It does not connect to the port, so it stays at its position.
    pub(super) is_cut_off: bool,
    /// The bytes that it uses and its `maxmemory`, if it is beyond that.
    pub(super) excess: Option<(u64, u64)>,
}

fn rdb_version(server: &Capacity) -> u16 {
    u16::try_from(server.format).unwrap_or(u16::MAX)
}

/// Whether a server reads a snapshot with an RDB version.
fn reads(server: &Capacity, format: u16) -> bool {
    let is_of_redis = format > SHARED_VERSION_MAX && format < VALKEY_VERSION_MIN;
    let own = rdb_version(server);
    format <= own && !(is_of_redis && own >= VALKEY_VERSION_MIN)
}

/// Why a server could not load all that a master of the primary may send.
pub(super) fn shortfall(server: &Capacity, master: &Capacity) -> Option<Unfit> {
    if !reads(server, rdb_version(master)) {
        return Some(Unfit::Format(rdb_version(master)));
    }
    (server.databases < master.databases).then_some(Unfit::Databases(master.databases))
}

impl Facts {
    /// Whether more data would be of use to it.
    pub(super) fn takes_data(&self) -> bool {
        !self.has_skipped && !self.is_cut_off
    }

    /// Whether it has every write that another server has.
    pub(super) fn includes(&self, other: &Self) -> bool {
        let (own, other) = (&self.position, &other.position);
        !self.has_skipped
            && own.replication_id == other.replication_id
            && own.offset >= other.offset
    }

    pub(super) fn reads(&self, format: u16) -> bool {
        reads(&self.capacity, format)
    }
}

#[derive(Debug, Clone)]
pub(super) enum Condition {
    Silent,
    Loading,
    Unfit(Unfit),
    Fed(Facts),
}

/// A moment that is released, but that not all groups have reached.
pub(super) struct Unreached {
    pub(super) number: u64,
    pub(super) moment: pb::Moment,
    pub(super) owners: BTreeSet<u32>,
    pub(super) since: Instant,
    pub(super) age: Age,
}

pub(super) struct Model {
    pub(super) journal: Journal,
    pub(super) groups: BTreeMap<u32, GroupCopy>,
    /// By address, each with the time of its last answer.
    pub(super) servers: BTreeMap<String, (Instant, Condition)>,
    /// The marks that are not released, the oldest first.
    pub(super) marks: VecDeque<Mark>,
    pub(super) unreached: VecDeque<Unreached>,
    /// The time and the age of the newest moment that the servers for reads have had.
    pub(super) reached: Option<(u64, Age)>,
    /// The last one, while the link is up.
    pub(super) heartbeat: Option<Heartbeat>,
    /// Those of the last mark that was released.
    pub(super) primary_settings: Option<pb::SiteSettings>,
    /// The primary's groups that lack servers here.
    pub(super) unstaffed: Vec<u32>,
    /// The servers that have told the port that they have no history. After a snapshot that they
    /// could not load, INFO still shows their former one.
    pub(super) blank: BTreeSet<String>,
    /// When each server was last connected to the port, or began to be fed.
    pub(super) linked: BTreeMap<String, Instant>,
    /// The disk was found full, and the journal has not been cleaned since.
    pub(super) lacks_room: bool,
    /// Why the journal has last failed; empty if a moment has been released since.
    pub(super) problem: String,
}

/// What a server gets that asks for the stream.
pub(super) enum Offer {
    Stream,
    Snapshot(Snapshot),
}

pub(super) fn servers_of(state: &pb::State, group: u32) -> &[pb::Server] {
    state.groups.get(&group).map_or(&[], |group| &group.servers)
}

impl GroupCopy {
    /// Whether a server at this position needs only the stream.
    pub(super) fn continues(&self, position: &StreamPosition) -> bool {
        self.released.as_ref().is_some_and(|(track, released)| {
            position.offset <= released.offset && track.lock().includes(position)
        })
    }

    pub(super) fn snapshot(&self) -> Option<Snapshot> {
        self.released.as_ref()?.0.lock().snapshot.clone()
    }

    /// Gives up a track that is not released.
    pub(super) fn drop_received(&mut self) {
        self.received = self.released.as_ref().map(|(track, _)| Arc::clone(track));
    }

    /// Whether the link writes the track that servers get.
    pub(super) fn is_steady(&self) -> bool {
        let released = self.released.as_ref().map(|(track, _)| track);
        released.zip(self.received.as_ref()).is_some_and(|(one, other)| Arc::ptr_eq(one, other))
    }

    /// The track with which a position can be released.
    fn track_for(&self, position: &StreamPosition) -> Option<&SharedTrack> {
        self.received.as_ref().filter(|track| {
            let track = track.lock();
            !track.awaits_snapshot && position.offset >= track.floor && track.includes(position)
        })
    }
}

impl Model {
    /// `None` if it has not been asked yet.
    pub(super) fn condition(&self, address: &str) -> Option<&Condition> {
        let (at, condition) = self.servers.get(address)?;
        Some(if at.elapsed() < SILENT_AFTER { condition } else { &Condition::Silent })
    }

    /// The servers of a group that answer and are fed, in their order.
    pub(super) fn fed<'a>(
        &'a self,
        state: &'a pb::State,
        group: u32,
    ) -> impl Iterator<Item = (&'a str, &'a Facts)> + Clone {
        servers_of(state, group).iter().filter_map(|it| match self.condition(&it.address)? {
            Condition::Fed(facts) => Some((it.address.as_str(), facts)),
            _ => None,
        })
    }

    /// Those of them that have the released history, without a hole.
    pub(super) fn in_step<'a>(
        &'a self,
        state: &'a pb::State,
        group: u32,
    ) -> impl Iterator<Item = (&'a str, &'a Facts)> + Clone {
        let copy = self.groups.get(&group);
        self.fed(state, group).filter(move |(_, facts)| {
            !facts.has_skipped && copy.is_some_and(|copy| copy.continues(&facts.position))
        })
    }

    pub(super) fn is_loading(&self, state: &pb::State, group: u32) -> bool {
        let loads =
            |it: &pb::Server| matches!(self.condition(&it.address), Some(Condition::Loading));
        servers_of(state, group).iter().any(loads)
    }

    /// Whether a server of the group has the released moment, or will have it without the primary.
    pub(super) fn can_reach(&self, state: &pb::State, group: u32) -> bool {
        let Some(copy) = self.groups.get(&group) else { return false };
        let can_load = |snapshot: Snapshot| {
            let mut fed = self.fed(state, group);
            self.is_loading(state, group)
                || fed.any(|(_, it)| it.takes_data() && it.reads(snapshot.format))
        };
        let released = copy.released.as_ref().map(|(_, position)| position);
        let arrives = |facts: &Facts| !facts.is_cut_off || released == Some(&facts.position);
        self.in_step(state, group).any(|(_, it)| arrives(it))
            || copy.snapshot().is_some_and(can_load)
    }

    /// The groups with slots that cannot reach the released moment.
    pub(super) fn incomplete(&self, state: &pb::State) -> Vec<u32> {
        pairing::owners(state).into_iter().filter(|it| !self.can_reach(state, *it)).collect()
    }

    /// What a server at a position gets now; `None` if it has to wait.
    pub(super) fn offer(
        &self,
        state: &pb::State,
        (group, address): (u32, &str),
        position: &StreamPosition,
    ) -> Option<Offer> {
        let copy = self.groups.get(&group)?;
        if copy.continues(position) {
            return Some(Offer::Stream);
        }
        let snapshot = copy.snapshot()?;
        let readers = self.fed(state, group).filter(|(_, facts)| facts.reads(snapshot.format));
        let (_, own) = readers.clone().find(|(other, _)| *other == address)?;
        // The server for reads keeps the last good moment until another one has loaded the new one.
        let serves = state.pairing.as_ref()?.runs.get(&group) == Some(&own.run_id);
        let has_other = readers.filter(|it| it.1.takes_data()).any(|(other, _)| other != address);
        let is_awaited = has_other || self.is_loading(state, group);
        let waits = serves && is_awaited && self.in_step(state, group).next().is_none();
        (!waits).then_some(Offer::Snapshot(snapshot))
    }

    /// Takes the newest mark that the journal has for all groups with slots. Returns it with the
    /// tracks of all groups that have their part of it.
    pub(super) fn take_complete(&mut self) -> Option<(Mark, BTreeMap<u32, SharedTrack>)> {
        let track = |(group, position): (&u32, &StreamPosition)| {
            Some((*group, Arc::clone(self.groups.get(group)?.track_for(position)?)))
        };
        let (place, tracks) = self.marks.iter().enumerate().rev().find_map(|(place, mark)| {
            let tracks: BTreeMap<_, _> = mark.moment.positions.iter().filter_map(track).collect();
            let has = |slot: &pb::Slot| slot.group == 0 || tracks.contains_key(&slot.group);
            mark.layout.slots.iter().all(has).then_some((place, tracks))
        })?;
        let mut mark = self.marks.drain(..=place).next_back()?;
        mark.moment.positions.retain(|group, _| tracks.contains_key(group));
        for (track, position) in tracks.values().zip(mark.moment.positions.values()) {
            track.lock().floor = position.offset;
        }
        Some((mark, tracks))
    }

    /// The server that is to serve a group's reads, if any has the released history.
    pub(super) fn reader<'a>(
        &'a self,
        state: &'a pb::State,
        group: u32,
    ) -> Option<(&'a str, &'a Facts)> {
        let in_step = self.in_step(state, group);
        let late = self.unreached.iter().take_while(|it| it.since.elapsed() >= LATE_AFTER).last();
        let due = late.and_then(|it| it.moment.positions.get(&group)).map_or(0, |it| it.offset);
        // The first one has served so far. A change is only worth it for more data.
        let mut on_time = in_step.clone().filter(|(_, facts)| facts.position.offset >= due);
        on_time.next().or_else(|| in_step.clone().next())
    }

    /// The number of the newest release that the readers of all groups with slots have.
    pub(super) fn newest_reached(&self, state: &pb::State) -> Option<u64> {
        let has = |it: &Unreached, group: &u32| {
            let offset = self.reader(state, *group).map(|(_, facts)| facts.position.offset);
            offset.zip(it.moment.positions.get(group)).is_some_and(|(own, due)| own >= due.offset)
        };
        let mut newest_first = self.unreached.iter().rev();
        newest_first.find(|it| it.owners.iter().all(|group| has(it, group))).map(|it| it.number)
    }

    /// How much of the primary's streams the readers lack, if the link shows that.
    pub(super) fn lag_bytes(&self, state: &pb::State) -> Option<u64> {
        self.heartbeat.as_ref()?;
        let of = |group: u32| {
            let copy =
                self.groups.get(&group).filter(|it| it.is_steady() && it.problem.is_empty())?;
            let received = copy.received.as_ref()?.lock().end().offset;
            let marked = self.marks.back().and_then(|mark| mark.moment.positions.get(&group));
            let newest = received.max(marked.map_or(0, |position| position.offset));
            Some(newest.saturating_sub(self.reader(state, group)?.1.position.offset))
        };
        self.reached.as_ref().and_then(|_| pairing::owners(state).into_iter().map(of).sum())
    }
}
