//! One group's stream from some offset on, with or without a snapshot. It is a folder:
//!
//! ```text
//! OFFSET-SEQUENCE-ID.log    the bytes after OFFSET, under the replication id ID
//! OFFSET-VERSION.rdb        a complete snapshot that includes OFFSET
//! ```
//!
//! Each file of the stream ends with a whole command, except for the last one.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use codis_proto::meta::v1::StreamPosition;
use codis_proto::standby::v1::demand::Start;
use parking_lot::Mutex;

use crate::{Result, StandbyError};

/// A file of a stream ends after this many bytes, so that it can be deleted.
pub(crate) const SEGMENT_BYTES: u64 = 2 << 20;

/// The name of a snapshot that is still arriving.
const PARTIAL: &str = "partial";

pub(crate) type SharedTrack = Arc<Mutex<Track>>;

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
pub(crate) struct Snapshot {
    pub(crate) offset: u64,
    pub(crate) format: u16,
    pub(crate) path: PathBuf,
}

/// See the module documentation.
pub(crate) struct Track {
    pub(crate) folder: PathBuf,
    /// Never empty. The last one is `file`.
    segments: VecDeque<Segment>,
    file: File,
    sequence: u64,
    /// The end of its last whole command.
    whole_end: u64,
    pub(crate) snapshot: Option<Snapshot>,
    /// It is of no use until its snapshot is complete.
    pub(crate) awaits_snapshot: bool,
    /// Servers may have the stream up to here, so it is never cut before this offset.
    pub(crate) floor: u64,
}

/// A snapshot that is being written.
pub(crate) struct PartialSnapshot {
    folder: PathBuf,
    file: File,
    pub(crate) bytes: u64,
}

fn open_for_writing(path: &Path) -> io::Result<File> {
    File::options().write(true).create(true).truncate(false).open(path)
}

/// An id becomes part of a file's name.
fn is_id(id: &str) -> bool {
    (1..=64).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

impl Track {
    /// Begins one after a position, in a new folder.
    pub(crate) fn create(folder: PathBuf, position: &StreamPosition) -> Result<Self> {
        // It has the product's data.
        let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder);
        let begun = created.and_then(|()| Self::segment(&folder, position, 0));
        let (segment, file) = begun.map_err(StandbyError::journal(&folder))?;
        Ok(Self {
            folder,
            segments: [segment].into(),
            file,
            sequence: 0,
            whole_end: position.offset,
            snapshot: None,
            awaits_snapshot: false,
            floor: position.offset,
        })
    }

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
    pub(crate) fn read(folder: &Path, end: &StreamPosition) -> io::Result<Option<Self>> {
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
    pub(crate) fn start(&self) -> u64 {
        self.segments[0].start
    }

    /// The position after its last whole command.
    pub(crate) fn end(&self) -> StreamPosition {
        StreamPosition { replication_id: self.last().id.clone(), offset: self.whole_end }
    }

    /// From where a primary can continue it.
    pub(crate) fn wanted(&self) -> Start {
        let partial_bytes = self.last().end() - self.whole_end;
        Start { position: Some(self.end()), floor: self.floor, partial_bytes }
    }

    /// The position from which it continues another track, if it can. A history that it has left
    /// may end earlier here.
    pub(crate) fn continuation(&self, other: &Start) -> Option<StreamPosition> {
        let (StreamPosition { replication_id: id, offset }, end) =
            (other.position.as_ref()?, self.end());
        let from = match self.segments.iter().rfind(|it| it.id == *id)? {
            _ if *id == end.replication_id => offset.checked_add(other.partial_bytes)?,
            left => Some(left.end()).filter(|shared| *shared >= other.floor)?.min(*offset),
        };
        (self.start()..=end.offset)
            .contains(&from)
            .then_some(StreamPosition { offset: from, ..end })
    }

    /// Whether the track leads to a position, or on from it. As in Redis, an id also stands for the
    /// history before it.
    pub(crate) fn includes(&self, position: &StreamPosition) -> bool {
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
    pub(crate) fn drop_unreleased(&mut self) -> Result<()> {
        self.cut(self.kept_end()).map_err(StandbyError::journal(&self.folder))
    }

    /// Goes on after a position. Returns `false` if servers may have later bytes, or it lacks some.
    pub(crate) fn resume(&mut self, at: &StreamPosition) -> Result<bool> {
        if (&at.replication_id, at.offset) == (&self.last().id, self.last().end()) {
            return Ok(true);
        } else if !(self.kept_end()..=self.whole_end).contains(&at.offset) {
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
    pub(crate) fn append(&mut self, bytes: &[u8], ends_command: bool) -> Result<()> {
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
    pub(crate) fn locate(&self, offset: u64, end: u64) -> Option<(PathBuf, std::ops::Range<u64>)> {
        let found = self.segments.iter().rfind(|it| (it.start..it.end()).contains(&offset))?;
        Some((found.path.clone(), offset - found.start..end.min(found.end()) - found.start))
    }

    /// The files and folders that have to be synced for all that it has now. They count as synced.
    pub(crate) fn take_unsynced(&mut self) -> Vec<PathBuf> {
        let has_new_names = self.segments.iter().any(|it| it.synced.is_none());
        let unsynced = self.segments.iter_mut().filter(|it| it.synced != Some(it.len));
        let take = |it: &mut Segment| (it.synced = Some(it.len), it.path.clone()).1;
        let folders = self.folder.ancestors().take(if has_new_names { 2 } else { 0 });
        unsynced.map(take).chain(folders.map(Path::to_owned)).collect()
    }

    /// Takes the files that end before an offset, unless its snapshot needs them.
    pub(crate) fn take_before(&mut self, offset: u64) -> Vec<PathBuf> {
        let offset = self.snapshot.as_ref().map_or(offset, |it| it.offset.min(offset));
        let count = self.segments.iter().take_while(|it| it.end() < offset).count();
        self.segments.drain(..count.min(self.segments.len() - 1)).map(|it| it.path).collect()
    }

    pub(crate) fn begin_snapshot(&self) -> Result<PartialSnapshot> {
        let file = File::create(self.folder.join(PARTIAL));
        let file = file.map_err(StandbyError::journal(&self.folder))?;
        Ok(PartialSnapshot { folder: self.folder.clone(), file, bytes: 0 })
    }

    pub(crate) fn set_snapshot(&mut self, snapshot: Snapshot) {
        self.floor = self.floor.max(snapshot.offset);
        (self.snapshot, self.awaits_snapshot) = (Some(snapshot), false);
    }
}

impl PartialSnapshot {
    pub(crate) fn write(&mut self, bytes: &[u8]) -> Result<()> {
        // After a failure, the same bytes come again.
        self.file.write_all_at(bytes, self.bytes).map_err(StandbyError::journal(&self.folder))?;
        self.bytes += bytes.len() as u64;
        Ok(())
    }

    /// Puts it on the disk under its final name. That may take long.
    pub(crate) fn finish(self, offset: u64, format: u16) -> Result<Snapshot> {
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
