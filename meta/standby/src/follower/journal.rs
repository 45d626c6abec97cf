//! The primary's snapshots and streams, on the disk of the standby's leader.
//!
//! A *track* is one group's stream from some offset on, with or without a snapshot. It is a folder:
//!
//! ```text
//! GROUP-NUMBER/
//!     OFFSET-SEQUENCE-ID.log    the bytes after OFFSET, under the replication id ID
//!     OFFSET-VERSION.rdb        a complete snapshot that includes OFFSET
//! ```
//!
//! A moment is on the disk before it is released. So its holder can complete it after a crash.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use codis_proto::meta::v1 as pb;
use parking_lot::Mutex;
use pb::StreamPosition;

use crate::{Result, StandbyError};

/// A file of a stream ends after this many bytes, so that it can be deleted.
const SEGMENT_BYTES: u64 = 8 << 20;

/// What stays free for the Raft log: this many bytes, or this part of a small disk.
const RESERVE_BYTES: u64 = 1 << 30;
const RESERVE_DIVISOR: u64 = 10;

/// The name of a snapshot that is still arriving.
const PARTIAL: &str = "partial";

pub(super) type SharedTrack = Arc<Mutex<Track>>;

struct Segment {
    id: String,
    start: u64,
    len: u64,
    path: PathBuf,
    /// How many of its bytes are known to be on the disk; `None` for not even its name.
    synced: Option<u64>,
}

impl Segment {
    fn end(&self) -> u64 {
        self.start + self.len
    }
}

/// A complete RDB file.
#[derive(Debug, Clone)]
pub(super) struct Snapshot {
    pub(super) offset: u64,
    pub(super) format: u16,
    pub(super) path: PathBuf,
}

/// See the module documentation.
pub(super) struct Track {
    folder: PathBuf,
    /// Never empty. The last one is `file`.
    segments: VecDeque<Segment>,
    file: File,
    sequence: u64,
    /// The end of its last whole command.
    whole_end: u64,
    pub(super) snapshot: Option<Snapshot>,
    /// It is of no use until its snapshot is complete.
    pub(super) awaits_snapshot: bool,
    /// Servers may have the stream up to here, so it is never cut before this offset.
    pub(super) floor: u64,
}

/// A snapshot that is being written.
pub(super) struct PartialSnapshot {
    folder: PathBuf,
    file: File,
    pub(super) bytes: u64,
}

/// The tracks in one folder.
pub(super) struct Journal {
    folder: PathBuf,
    number: u64,
    tracks: Vec<(PathBuf, Weak<Mutex<Track>>)>,
}

fn open_for_writing(path: &Path) -> io::Result<File> {
    File::options().write(true).create(true).truncate(false).open(path)
}

fn check_room(folder: &Path) -> Result<()> {
    let disk =
        rustix::fs::statvfs(folder).map_err(|it| StandbyError::journal(folder)(it.into()))?;
    let reserve = RESERVE_BYTES.min(disk.f_blocks * disk.f_frsize / RESERVE_DIVISOR);
    match disk.f_bavail * disk.f_frsize >= reserve {
        true => Ok(()),
        false => Err(StandbyError::DiskFull(folder.parent().unwrap_or(folder).to_owned())),
    }
}

/// An id becomes part of a file's name.
pub(super) fn is_id(id: &str) -> bool {
    (1..=64).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

impl Journal {
    /// Opens a folder, with a track for each group of `moment`. They end there.
    pub(super) fn open(
        folder: &Path,
        moment: Option<&pb::Moment>,
    ) -> Result<(Self, BTreeMap<u32, SharedTrack>)> {
        let failed = StandbyError::journal(folder);
        // It has the product's data.
        fs::DirBuilder::new().recursive(true).mode(0o700).create(folder).map_err(&failed)?;
        let mut journal = Self { folder: folder.to_owned(), number: 0, tracks: Vec::new() };
        let positions = moment.map(|it| it.positions.clone()).unwrap_or_default();
        let mut found = BTreeMap::<u32, Track>::new();
        for entry in fs::read_dir(folder).map_err(&failed)? {
            let path = entry.map_err(&failed)?.path();
            journal.tracks.push((path.clone(), Weak::new()));
            let name = path.file_name().and_then(|name| name.to_str()?.split_once('-'));
            let name = name.and_then(|(a, b)| a.parse::<u32>().ok().zip(b.parse::<u64>().ok()));
            let Some((group, number)) = name else { continue };
            journal.number = journal.number.max(number);
            let Some(position) = positions.get(&group) else { continue };
            let Some(track) = Track::read(&path, position).map_err(&failed)? else { continue };
            let rank = |it: &Track| (it.snapshot.is_some(), std::cmp::Reverse(it.start()));
            if found.get(&group).is_none_or(|known| rank(known) < rank(&track)) {
                found.insert(group, track);
            }
        }
        let mut tracks = BTreeMap::new();
        for (group, position) in &positions {
            let track = match found.remove(group) {
                Some(track) => journal.adopt(track),
                None => journal.begin(*group, position, false)?,
            };
            tracks.insert(*group, track);
        }
        Ok((journal, tracks))
    }

    fn adopt(&mut self, track: Track) -> SharedTrack {
        self.tracks.retain(|(folder, _)| *folder != track.folder);
        let (folder, track) = (track.folder.clone(), Arc::new(Mutex::new(track)));
        self.tracks.push((folder, Arc::downgrade(&track)));
        track
    }

    /// Begins a track after a position.
    pub(super) fn begin(
        &mut self,
        group: u32,
        position: &StreamPosition,
        awaits_snapshot: bool,
    ) -> Result<SharedTrack> {
        self.number += 1;
        let folder = self.folder.join(format!("{group}-{}", self.number));
        let begun = fs::create_dir(&folder).and_then(|()| Track::segment(&folder, position, 0));
        let (segment, file) = begun.map_err(StandbyError::journal(&self.folder))?;
        Ok(self.adopt(Track {
            folder,
            segments: [segment].into(),
            file,
            sequence: 0,
            whole_end: position.offset,
            snapshot: None,
            awaits_snapshot,
            floor: position.offset,
        }))
    }

    /// Takes the folders of the tracks that nobody uses any more.
    pub(super) fn take_unused(&mut self) -> Vec<PathBuf> {
        let unused = self.tracks.extract_if(.., |(_, track)| track.strong_count() == 0);
        unused.map(|(folder, _)| folder).collect()
    }
}

impl Track {
    fn segment(folder: &Path, at: &StreamPosition, sequence: u64) -> io::Result<(Segment, File)> {
        let (id, start) = (at.replication_id.clone(), at.offset);
        if !is_id(&id) {
            return Err(io::Error::other("a replication id is invalid"));
        }
        let path = folder.join(format!("{start}-{sequence}-{id}.log"));
        let file = File::create(&path)?;
        Ok((Segment { id, start, len: 0, path, synced: None }, file))
    }

    /// Reads a folder, and cuts it at `end`. `None` if it lacks that position.
    fn read(folder: &Path, end: &StreamPosition) -> io::Result<Option<Self>> {
        let (mut segments, mut snapshot) = (BTreeMap::new(), None);
        for entry in fs::read_dir(folder)? {
            let (path, len) = entry.and_then(|it| Ok((it.path(), it.metadata()?.len())))?;
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            let parts: Vec<&str> = name.split(['-', '.']).collect();
            let numbers = parts.first().zip(parts.get(1));
            let numbers = numbers.and_then(|(a, b)| a.parse().ok().zip(b.parse::<u64>().ok()));
            match (&parts[..], numbers) {
                ([_, _, id, "log"], Some((start, sequence))) => {
                    let (id, path) = ((*id).to_owned(), path.clone());
                    segments.insert(sequence, Segment { id, start, len, path, synced: None });
                }
                ([_, _, "rdb"], Some((offset, format))) if offset <= end.offset => {
                    snapshot = Some(Snapshot { offset, format: format as u16, path: path.clone() });
                }
                _ => fs::remove_file(&path)?,
            }
        }
        let sequence = segments.keys().last().copied().unwrap_or(0);
        let mut segments = Vec::from_iter(segments.into_values());
        let has_end = |it: &Segment| {
            it.id == end.replication_id && (it.start..=it.end()).contains(&end.offset)
        };
        let Some(last) = segments.iter().position(has_end) else { return Ok(None) };
        segments.drain(last + 1..).try_for_each(|later| fs::remove_file(later.path))?;
        // Deleted files may return after a power cut, with holes between them.
        let hole = segments.windows(2).rposition(|pair| pair[0].end() != pair[1].start);
        segments.drain(..hole.map_or(0, |at| at + 1));
        let file = open_for_writing(&segments[segments.len() - 1].path)?;
        let mut track = Self {
            folder: folder.to_owned(),
            snapshot: snapshot.filter(|it| it.offset >= segments[0].start),
            segments: segments.into(),
            file,
            sequence,
            whole_end: end.offset,
            awaits_snapshot: false,
            floor: end.offset,
        };
        track.cut(end.offset).map(|()| Some(track))
    }

    fn last(&self) -> &Segment {
        self.segments.back().expect("a track has a segment")
    }

    /// The offset before its first byte.
    pub(super) fn start(&self) -> u64 {
        self.segments[0].start
    }

    /// The position after its last whole command.
    pub(super) fn end(&self) -> StreamPosition {
        StreamPosition { replication_id: self.last().id.clone(), offset: self.whole_end }
    }

    /// Whether the track leads to a position, or on from it. As in Redis, an id also stands for the
    /// history before it.
    pub(super) fn includes(&self, position: &StreamPosition) -> bool {
        let last = self.segments.iter().rfind(|it| it.id == position.replication_id);
        last.is_some_and(|it| {
            (self.start()..=it.end().min(self.whole_end)).contains(&position.offset)
        })
    }

    /// Drops the bytes after an offset.
    fn cut(&mut self, offset: u64) -> io::Result<()> {
        while self.segments.len() > 1 && self.last().start > offset {
            self.segments.pop_back().into_iter().try_for_each(|it| fs::remove_file(it.path))?;
        }
        self.file = open_for_writing(&self.last().path)?;
        if let Some(last) = self.segments.back_mut() {
            last.len = offset - last.start;
            last.synced = last.synced.map(|synced| synced.min(last.len));
            self.file.set_len(last.len)?;
        }
        self.whole_end = offset;
        Ok(())
    }

    fn add_segment(&mut self, at: &StreamPosition) -> io::Result<()> {
        let (segment, file) = Self::segment(&self.folder, at, self.sequence + 1)?;
        (self.file, self.sequence) = (file, self.sequence + 1);
        self.segments.push_back(segment);
        Ok(())
    }

    /// The lowest offset at which it may be cut. A snapshot may be ahead of the stream.
    fn kept_end(&self) -> u64 {
        self.floor.clamp(self.start(), self.whole_end)
    }

    /// Drops the bytes that no server may have.
    pub(super) fn drop_unreleased(&mut self) -> Result<()> {
        self.cut(self.kept_end()).map_err(StandbyError::journal(&self.folder))
    }

    /// Goes on after a position. Returns `false` if servers may have later bytes, or it lacks some.
    pub(super) fn resume(&mut self, at: &StreamPosition) -> Result<bool> {
        if !(self.kept_end()..=self.whole_end).contains(&at.offset) {
            return Ok(false);
        }
        let resumed =
            self.cut(at.offset).and_then(|()| match self.last().id == at.replication_id {
                true => Ok(()),
                false => self.add_segment(at),
            });
        resumed.map(|()| true).map_err(StandbyError::journal(&self.folder))
    }

    /// Adds the next bytes of the stream.
    pub(super) fn append(&mut self, bytes: &[u8], ends_command: bool) -> Result<()> {
        check_room(&self.folder)?;
        let written = self.file.write_all_at(bytes, self.last().len);
        written.map_err(StandbyError::journal(&self.folder))?;
        self.segments.back_mut().into_iter().for_each(|last| last.len += bytes.len() as u64);
        if ends_command {
            self.whole_end = self.last().end();
        }
        match ends_command && self.last().len >= SEGMENT_BYTES {
            true => self.add_segment(&self.end()).map_err(StandbyError::journal(&self.folder)),
            false => Ok(()),
        }
    }

    /// The file that has the byte after `offset`, and the range in it from there up to `end`.
    pub(super) fn locate(&self, offset: u64, end: u64) -> Option<(PathBuf, std::ops::Range<u64>)> {
        let found = self.segments.iter().rfind(|it| (it.start..it.end()).contains(&offset))?;
        Some((found.path.clone(), offset - found.start..end.min(found.end()) - found.start))
    }

    /// The files and folders that have to be synced for all that it has now. They count as synced.
    pub(super) fn take_unsynced(&mut self) -> Vec<PathBuf> {
        let has_new_names = self.segments.iter().any(|it| it.synced.is_none());
        let unsynced = self.segments.iter_mut().filter(|it| it.synced != Some(it.len));
        let take = |it: &mut Segment| (it.synced = Some(it.len), it.path.clone()).1;
        let folders = self.folder.ancestors().take(if has_new_names { 2 } else { 0 });
        unsynced.map(take).chain(folders.map(Path::to_owned)).collect()
    }

    /// Takes the files that end before an offset, unless its snapshot needs them.
    pub(super) fn take_before(&mut self, offset: u64) -> Vec<PathBuf> {
        let offset = self.snapshot.as_ref().map_or(offset, |it| it.offset.min(offset));
        let count = self.segments.iter().take_while(|it| it.end() < offset).count();
        self.segments.drain(..count.min(self.segments.len() - 1)).map(|it| it.path).collect()
    }

    pub(super) fn begin_snapshot(&self) -> Result<PartialSnapshot> {
        let file = File::create(self.folder.join(PARTIAL));
        let file = file.map_err(StandbyError::journal(&self.folder))?;
        Ok(PartialSnapshot { folder: self.folder.clone(), file, bytes: 0 })
    }

    pub(super) fn set_snapshot(&mut self, snapshot: Snapshot) {
        self.floor = self.floor.max(snapshot.offset);
        (self.snapshot, self.awaits_snapshot) = (Some(snapshot), false);
    }
}

impl PartialSnapshot {
    pub(super) fn write(&mut self, bytes: &[u8]) -> Result<()> {
        check_room(&self.folder)?;
        self.bytes += bytes.len() as u64;
        self.file.write_all(bytes).map_err(StandbyError::journal(&self.folder))
    }

    /// Puts it on the disk under its final name. That may take long.
    pub(super) fn finish(self, offset: u64, format: u16) -> Result<Snapshot> {
        let path = self.folder.join(format!("{offset}-{format}.rdb"));
        let finished =
            self.file.sync_data().and_then(|()| fs::rename(self.folder.join(PARTIAL), &path));
        let finished = finished.and_then(|()| File::open(&self.folder)?.sync_all());
        finished
            .map(|()| Snapshot { offset, format, path })
            .map_err(StandbyError::journal(&self.folder))
    }
}

impl Drop for PartialSnapshot {
    fn drop(&mut self) {
        // A finished one has another name. What stays goes with its track.
        let _ = fs::remove_file(self.folder.join(PARTIAL));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(id: &str, offset: u64) -> StreamPosition {
        StreamPosition { replication_id: id.to_owned(), offset }
    }

    fn text(track: &Track) -> String {
        let (mut bytes, end) = (Vec::new(), track.end().offset);
        while let Some((path, range)) = track.locate(track.start() + bytes.len() as u64, end) {
            bytes.extend(
                &fs::read(path).expect("it exists")[range.start as usize..range.end as usize],
            );
            if range.is_empty() {
                break;
            }
        }
        String::from_utf8(bytes).expect("it is text")
    }

    /// A track with "0123" under the id `a`, then "xyz" under `b`, and half a command.
    fn written(folder: &Path) -> SharedTrack {
        let (mut journal, _) = Journal::open(folder, None).expect("it is empty");
        let shared = journal.begin(1, &at("a", 10), true).expect("it has room");
        let mut track = shared.lock();
        track.append(b"012345", true).expect("it has room");
        let snapshot = track.begin_snapshot().and_then(|it| it.finish(12, 10));
        track.set_snapshot(snapshot.expect("it has room"));
        assert!(!track.resume(&at("b", 11)).expect("it is read"), "the snapshot has later bytes");
        assert!(track.resume(&at("b", 14)).expect("it is cut"));
        track.append(b"xyz", true).expect("it has room");
        track.append(b"half", false).expect("it has room");
        drop(track);
        shared
    }

    #[test]
    fn a_track_loses_what_a_new_master_lacks() {
        let folder = tempfile::tempdir().expect("a folder can be made");
        let track = written(folder.path());
        let track = track.lock();
        assert_eq!((text(&track), track.end()), ("0123xyz".to_owned(), at("b", 17)));
        let positions =
            [("a", 9), ("a", 14), ("a", 15), ("b", 12), ("b", 17), ("b", 18), ("c", 14)];
        let included = positions.map(|(id, offset)| track.includes(&at(id, offset)));
        assert_eq!(included, [false, true, false, true, true, false, false]);
    }

    #[test]
    fn a_track_goes_on_while_its_snapshot_is_ahead_and_can_give_up_what_is_not_released() {
        let folder = tempfile::tempdir().expect("a folder can be made");
        let (mut journal, _) = Journal::open(folder.path(), None).expect("it is empty");
        let track = journal.begin(1, &at("a", 10), true).expect("it has room");
        let mut track = track.lock();
        let snapshot = track.begin_snapshot().and_then(|it| it.finish(12, 10));
        track.set_snapshot(snapshot.expect("it has room"));
        assert!(track.resume(&at("a", 10)).expect("it is cut"));
        track.append(b"012345", true).expect("it has room");
        track.floor = 13;
        track.drop_unreleased().expect("it is cut");
        assert_eq!((text(&track), track.end()), ("012".to_owned(), at("a", 13)));
    }

    #[test]
    fn a_journal_that_is_opened_again_ends_at_the_released_moment() {
        for (end, wanted, has_snapshot) in
            [(at("b", 16), "0123xy", true), (at("a", 13), "012", true), (at("c", 16), "", false)]
        {
            let folder = tempfile::tempdir().expect("a folder can be made");
            written(folder.path());
            let positions = [(1, end.clone())].into();
            let moment = pb::Moment { positions, ..Default::default() };
            let (mut journal, tracks) =
                Journal::open(folder.path(), Some(&moment)).expect("it is read");
            let track = tracks[&1].lock();
            assert_eq!((text(&track).as_str(), track.end()), (wanted, end));
            assert_eq!(track.snapshot.is_some(), has_snapshot);
            assert_eq!(journal.take_unused().len(), usize::from(!has_snapshot));
        }
    }
}
