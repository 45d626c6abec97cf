//! What the leader of a standby has received from the primary. Nothing here waits.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use codis_proto::meta::v1 as pb;
use codis_proto::standby::v1::Capacity;
use codis_proto::standby::v1::supply::Heartbeat;
use codis_reconcile::standby::{self, Mirror};
use pb::StreamPosition;
use tokio::time::Instant;

use super::folder::Folder;
use crate::track::{SharedTrack, Snapshot};

/// The journal, with what the reconciler knows about the servers.
pub(super) type Model = Mirror<Journal>;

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

pub(super) struct Journal {
    pub(super) folder: Folder,
    pub(super) groups: BTreeMap<u32, GroupCopy>,
    /// The marks that are not released, the oldest first.
    pub(super) marks: VecDeque<Mark>,
    /// The last one, also of an earlier connection.
    pub(super) heartbeat: Option<Heartbeat>,
    /// The link is up, and has brought a heartbeat.
    pub(super) is_connected: bool,
    /// Those of the last mark that was released.
    pub(super) primary_settings: Option<pb::SiteSettings>,
    /// The disk was found full, and the journal has not been cleaned since.
    pub(super) lacks_room: bool,
    /// Why the journal has last failed; empty if a moment has been released since.
    pub(super) problem: String,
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

impl standby::Journal for Journal {
    fn released(&self, group: u32) -> Option<&StreamPosition> {
        Some(&self.groups.get(&group)?.released.as_ref()?.1)
    }

    fn continues(&self, group: u32, position: &StreamPosition) -> bool {
        self.groups.get(&group).is_some_and(|copy| copy.continues(position))
    }

    fn snapshot_format(&self, group: u32) -> Option<u16> {
        Some(self.groups.get(&group)?.snapshot()?.format)
    }
}

impl Journal {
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
}
