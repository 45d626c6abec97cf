//! Collects the writes of each group, from its snapshot to a mark, in a temporary file.

use crate::catalogue::REQUESTS_MAX;
use crate::format::{Segment, Snapshot};
use crate::layout::{KeyRole, Sorter};
use crate::names::SegmentName;
use crate::{BackupError, Point, Result, Series, Store};
use codis_replication::{Command, CommandStream, Writes};
use futures_util::stream::{self, Stream, StreamExt as _};
use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::pin::pin;

/// How much is read at once.
const PIECE_BYTES: usize = 256 << 10;

/// A part of a replication stream.
pub(super) struct Spool {
    file: File,
    folder: PathBuf,
    /// The offsets before and after it.
    start: u64,
    end: u64,
    /// The offset and the time of each mark up to the moment, the oldest first.
    marks: Vec<(u64, u64)>,
}

/// These segments of a series, in their order.
pub(super) fn segments<'a>(
    store: &'a Store,
    series: &'a Series,
    names: &'a [SegmentName],
) -> impl Stream<Item = Result<Segment>> + 'a {
    let fetch = move |name: &SegmentName| {
        let file = series.name.file(name);
        async move { Segment::fetch(store, &file).await.map(|bytes| (file, bytes)) }
    };
    stream::iter(names).map(fetch).buffered(REQUESTS_MAX).map(|fetched| {
        let (file, bytes) = fetched?;
        Segment::decode(&bytes, &file).map_err(|what| store.damaged(&file, what))
    })
}

/// The snapshot and the later writes of each group that has slots at a moment.
pub(super) async fn collect(
    store: &Store,
    point: &Point<'_>,
    folder: &Path,
) -> Result<BTreeMap<u32, (Snapshot, Spool)>> {
    let full = |error| BackupError::local(folder, error);
    let lacking = |group: u32| {
        store.damaged(&point.series.name.to_string(), format!("lacks writes of group {group}"))
    };
    let (mut groups, mut first) = (BTreeMap::new(), point.number);
    for group in point.mark.offsets.keys().copied() {
        let track = point.head.tracks.get(&group).ok_or_else(|| lacking(group))?;
        let snapshot = track.snapshot.clone().ok_or_else(|| lacking(group))?;
        let (file, start) = (tempfile::tempfile_in(folder).map_err(full)?, snapshot.offset);
        let spool = Spool { file, folder: folder.into(), start, end: start, marks: Vec::new() };
        groups.insert(group, (snapshot, spool));
        first = first.min(track.since);
    }
    let log = &point.series.log[first.saturating_sub(1) as usize..point.number as usize];
    let mut segments = pin!(segments(store, point.series, log));
    while let Some(segment) = segments.next().await {
        let Segment { head, writes } = segment?;
        for ((group, track), writes) in head.tracks.iter().zip(writes.values()) {
            let Some((_, spool)) = groups.get_mut(group) else { continue };
            if track.since != point.head.tracks[group].since {
                continue;
            }
            let start = track.offset - track.len;
            let before = spool.start.saturating_sub(start).min(track.len);
            if start > spool.end {
                return Err(lacking(*group));
            }
            // Writes that a failover has lost are overwritten.
            let (place, end_before) = (start.saturating_sub(spool.start), spool.end);
            spool.file.write_all_at(&writes[before as usize..], place).map_err(full)?;
            spool.end = track.offset.max(spool.start);
            if start < end_before {
                spool.marks.retain(|(offset, _)| *offset <= start);
            }
            let marks = head.marks.iter();
            spool.marks.extend(marks.filter_map(|it| Some((*it.offsets.get(group)?, it.unix_ms))));
        }
    }
    for ((group, (_, spool)), offset) in groups.iter_mut().zip(point.mark.offsets.values()) {
        if !(spool.start..=spool.end).contains(offset) {
            return Err(lacking(*group));
        }
        spool.end = *offset;
        spool.marks.push((u64::MAX, point.unix_ms()));
    }
    Ok(groups)
}

/// The commands of a spool that a restore needs.
pub(super) struct SpooledWrites {
    spool: Spool,
    /// The database of the first command.
    pub(super) database: u64,
    /// Finds the copies that the snapshot lacks. Commands for those would fail.
    left_out: Option<Sorter>,
}

impl Spool {
    pub(super) fn writes(self, database: u64, left_out: Option<Sorter>) -> SpooledWrites {
        SpooledWrites { spool: self, database, left_out }
    }
}

/// An argument as a number.
pub(super) fn number(command: &Command<'_>, at: usize) -> Option<u64> {
    std::str::from_utf8(command.args().nth(at)?).ok()?.parse().ok()
}

impl SpooledWrites {
    /// Visits each command with its database.
    pub(super) fn visit(
        &self,
        mut visit: impl FnMut(Command<'_>, u64) -> Result<()>,
    ) -> Result<()> {
        let Spool { file, folder, start, end, .. } = &self.spool;
        let (mut stream, mut piece) = (CommandStream::new(*start), vec![0; PIECE_BYTES]);
        let mut database = self.database;
        while stream.received() < *end {
            let piece = &mut piece[..PIECE_BYTES.min((end - stream.received()) as usize)];
            let read = file.read_exact_at(piece, stream.received() - start);
            read.map_err(|error| BackupError::local(folder, error))?;
            stream.feed(piece);
            while let Some(command) = stream.next().map_err(|error| error.to_string())? {
                if command.is("SELECT") {
                    database = number(&command, 1).unwrap_or(database);
                }
                if !self.is_left_out(&command, database) {
                    visit(command, database)?;
                }
            }
        }
        match stream.offset() == *end {
            true => Ok(()),
            false => Err("the log of the backup ends within a command".to_owned().into()),
        }
    }

    /// The time of the first mark after a command.
    pub(super) fn time_of(&self, command: &Command<'_>) -> u64 {
        let marks = &self.spool.marks;
        marks[marks.partition_point(|(offset, _)| *offset < command.offset)].1
    }

    fn is_left_out(&self, command: &Command<'_>, database: u64) -> bool {
        let Some(sorter) = &self.left_out else { return false };
        let key = match Writes::of(command.name()) {
            Writes::First => command.args().nth(1),
            Writes::Second => command.args().nth(2),
            _ => None,
        };
        let is_lent = |key: &[u8]| key.starts_with(codis_conventions::reserved::LENT_PREFIX);
        key.is_some_and(|key| !is_lent(key) && sorter.role(database, key) == KeyRole::Copy)
    }
}
