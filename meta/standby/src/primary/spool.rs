//! The room on the leader's disk for what the standby has yet to receive.
//!
//! Nothing in it is synced, or read by another process: the next leader begins with the masters'
//! backlogs.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use codis_proto::meta::v1::StreamPosition;
use codis_proto::standby::v1::supply::Piece;

use crate::capture::PIECE_BYTES_MAX;
use crate::track::{SEGMENT_BYTES, Track};
use crate::{Result, SpoolSettings, StandbyError};

/// What a queue has.
#[derive(Debug, Clone, Copy)]
pub(super) enum Kind {
    Writes,
    Snapshot,
}

pub(crate) struct Spool {
    settings: SpoolSettings,
    /// By [`Kind`].
    used: [AtomicU64; 2],
    queues: AtomicU64,
}

/// A track in the spool. Dropping it deletes its files.
pub(super) struct Queue {
    spool: Arc<Spool>,
    kind: Kind,
    pub(super) track: Track,
    /// Its size without one file, which even an empty queue has.
    counted: u64,
}

fn remove_folder(folder: PathBuf) {
    // That can take seconds. The next start of the member deletes what stays.
    drop(std::thread::Builder::new().spawn(|| fs::remove_dir_all(folder)));
}

impl Spool {
    /// Deletes what an earlier process has left.
    pub(crate) fn new(mut settings: SpoolSettings) -> Self {
        let left = fs::read_dir(&settings.folder).into_iter().flatten().flatten();
        left.for_each(|entry| remove_folder(entry.path()));
        settings.folder.push(format!("{:x}", super::random_id()));
        Self { settings, used: Default::default(), queues: AtomicU64::new(0) }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.used.iter().map(|used| used.load(Relaxed)).sum()
    }

    /// It takes at most half of the room that the disk would have without it.
    fn limit(&self) -> u64 {
        let disk = rustix::fs::statvfs(&self.settings.folder);
        let free = disk.map_or(0, |disk| disk.f_bavail * disk.f_frsize);
        self.settings.bytes_max.min((free + self.bytes()) / 2)
    }

    /// Whether it should keep only what the standby has not received.
    pub(super) fn is_tight(&self) -> bool {
        self.bytes() > self.limit() / 2
    }

    pub(super) fn begin(self: &Arc<Self>, kind: Kind, after: &StreamPosition) -> Result<Queue> {
        let folder = self.settings.folder.join(self.queues.fetch_add(1, Relaxed).to_string());
        Ok(Queue {
            spool: Arc::clone(self),
            kind,
            track: Track::create(folder, after)?,
            counted: 0,
        })
    }
}

impl Queue {
    /// Whether more may be added. Snapshots leave half of the spool to the writes.
    pub(super) fn has_room(&self) -> bool {
        let (spool, snapshots) =
            (&self.spool, self.spool.used[Kind::Snapshot as usize].load(Relaxed));
        let fits = |limit: u64| {
            spool.bytes() < limit && (matches!(self.kind, Kind::Writes) || snapshots < limit / 2)
        };
        self.counted == 0 || fits(spool.limit())
    }

    fn count(&mut self, bytes: u64) {
        let before = std::mem::replace(&mut self.counted, bytes);
        self.spool.used[self.kind as usize].fetch_add(bytes.wrapping_sub(before), Relaxed);
    }

    /// Changes the track.
    pub(super) fn change<T>(&mut self, change: impl FnOnce(&mut Track) -> T) -> T {
        let result = change(&mut self.track);
        self.count((self.track.end().offset - self.track.start()).saturating_sub(SEGMENT_BYTES));
        result
    }

    /// Deletes the files that end at an offset, or before it.
    pub(super) fn drop_up_to(&mut self, offset: u64) {
        let unused = self.change(|track| track.take_before(offset.saturating_add(1)));
        // What stays goes with the folder.
        unused.into_iter().for_each(|path| drop(fs::remove_file(path)));
    }

    /// The next bytes after an offset, not yet compressed. `None` at its end.
    pub(super) fn read(&self, offset: u64) -> Result<Option<Piece>> {
        let end = self.track.end().offset;
        if offset == end {
            return Ok(None);
        }
        let read = || {
            let (path, range) =
                self.track.locate(offset, end).ok_or(std::io::ErrorKind::NotFound)?;
            let left = (range.end - range.start) as usize;
            let mut data = vec![0; left.min(PIECE_BYTES_MAX)];
            File::open(path)?.read_exact_at(&mut data, range.start)?;
            Ok(Some(Piece { is_partial: data.len() < left, data }))
        };
        read().map_err(StandbyError::journal(&self.track.folder))
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        self.count(0);
        remove_folder(self.track.folder.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_spool_is_bounded_and_snapshots_leave_room_for_writes() {
        let folder = tempfile::tempdir().expect("a folder can be made");
        let settings = SpoolSettings { folder: folder.path().into(), bytes_max: 4 * SEGMENT_BYTES };
        let spool = Arc::new(Spool::new(settings));
        let start = StreamPosition { replication_id: "a".into(), offset: 0 };
        let filled = |kind| {
            let mut queue = spool.begin(kind, &start).expect("it has room");
            while queue.has_room() {
                let bytes = vec![7; SEGMENT_BYTES as usize];
                queue.change(|track| track.append(&bytes, true)).expect("it has room");
            }
            queue
        };
        let (snapshot, mut writes) = (filled(Kind::Snapshot), filled(Kind::Writes));
        assert_eq!([snapshot.counted, writes.counted], [2 * SEGMENT_BYTES; 2]);
        let is_partial = |offset| writes.read(offset).expect("it is there").map(|it| it.is_partial);
        let offsets = [0, SEGMENT_BYTES - 1, 3 * SEGMENT_BYTES];
        assert_eq!(offsets.map(is_partial), [Some(true), Some(false), None]);
        writes.drop_up_to(SEGMENT_BYTES);
        assert!(writes.has_room() && writes.read(0).is_err());
        drop((snapshot, writes));
        assert_eq!(spool.bytes(), 0);
    }
}
