//! One series in a store, as the list of its files shows it.

use crate::format::{Flush, Head, MARK_AGE_MS_MAX, Segment};
use crate::names::{self, EndName, SegmentName, SeriesName, Timeline};
use crate::{Result, Store, moment};
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// What the names of its files say about a series.
#[derive(Debug, Clone)]
pub struct Series {
    /// Its folder.
    pub name: SeriesName,
    /// The size of its files.
    pub bytes: u64,
    /// The number of a segment that is missing. Later times cannot be restored.
    pub missing: Option<u64>,
    /// The last time that its files name, even if it cannot be restored; 0 if there is none.
    pub(crate) last_ms: u64,
    pub(crate) log: Vec<SegmentName>,
    pub(crate) end: Option<EndName>,
    /// The highest number of its writers.
    pub(crate) writer: u64,
    /// The sizes of its other files.
    pub(crate) others: BTreeMap<String, u64>,
}

impl Series {
    pub(crate) async fn read(store: &Store, name: SeriesName) -> Result<Self> {
        let mut files = BTreeMap::from_iter(store.list(&name.to_string()).await?.files);
        let first = Self::of(name, files.clone());
        if first.missing.is_none() {
            return Ok(first);
        }
        // A list may have a segment that was written meanwhile, and lack the one before it.
        let number = |file: &str| SegmentName::parse(file).map(|segment| segment.number);
        let last = files.keys().filter_map(|file| number(file)).max();
        let last = last.max(first.end.map(|end| end.number));
        let is_earlier = |file: &str| number(file) <= last && EndName::parse(file).is_none();
        let again = store.list(&first.name.to_string()).await?.files;
        files.extend(again.into_iter().filter(|(file, _)| is_earlier(file)));
        Ok(Self::of(first.name, files))
    }

    pub(crate) fn of(name: SeriesName, files: BTreeMap<String, u64>) -> Self {
        let bytes = files.values().sum();
        let (mut segments, mut others) = (Vec::new(), BTreeMap::new());
        for (file, size) in files {
            match SegmentName::parse(&file) {
                Some(segment) => segments.push(segment),
                None => _ = others.insert(file, size),
            }
        }
        let end = others.keys().filter_map(|file| EndName::parse(file)).max();
        let writer = segments.iter().map(|segment| segment.writer).max().unwrap_or(0);
        let times = segments.iter().map(|segment| segment.last_ms);
        let last_ms = times.chain(end.map(|end| end.marked_ms)).max().unwrap_or(0);
        let has_lost_end = end.is_some_and(|end| {
            !segments.iter().any(|it| (it.writer, it.number) == (end.writer, end.number))
        });
        let (log, hole) = names::chain(segments);
        // Segments after the end are written in parallel. They arrive in any order, or never.
        let is_open =
            |hole: &u64| end.is_some_and(|end| end.writer == writer && end.number < *hole);
        let missing = hole.filter(|hole| !is_open(hole));
        let missing = missing.or(has_lost_end.then_some(log.len() as u64 + 1));
        Self { name, bytes, missing, last_ms, log, end, writer, others }
    }

    /// The series of a store, without their content.
    pub(crate) async fn names(store: &Store) -> Result<Vec<SeriesName>> {
        let folders = store.list("").await?.folders;
        let mut names: Vec<_> = folders.iter().filter_map(|it| SeriesName::parse(it)).collect();
        names.sort();
        Ok(names)
    }

    /// The timeline in which it began, if it has a log.
    pub(crate) fn first_timeline(&self) -> Option<Timeline> {
        self.log.first().map(SegmentName::timeline)
    }

    /// Whether it began before another one. Times decide only within a timeline.
    pub(crate) fn began_before(&self, other: &Self) -> bool {
        let timelines = self.first_timeline().zip(other.first_timeline());
        let by_timeline = timelines.map_or(Ordering::Equal, |(own, other)| own.cmp(&other));
        by_timeline.then(self.name.cmp(&other.name)).is_lt()
    }

    /// The segment with its newest mark.
    pub(crate) fn last_marked(&self) -> Option<SegmentName> {
        self.log.iter().copied().rfind(SegmentName::has_marks)
    }

    /// The first and the last mark of each time without a gap, in milliseconds since 1970.
    #[must_use]
    pub fn ranges(&self) -> Vec<(u64, u64)> {
        let mut ranges: Vec<(u64, u64)> = Vec::new();
        for segment in self.log.iter().filter(|segment| segment.has_marks()) {
            match ranges.last_mut() {
                Some((_, last))
                    if (*last..=last.saturating_add(MARK_AGE_MS_MAX))
                        .contains(&segment.first_ms) =>
                {
                    *last = segment.last_ms;
                }
                _ => ranges.push((segment.first_ms, segment.last_ms)),
            }
        }
        ranges
    }

    /// The same as `--at` takes them. A mark is made just before the full second that it stands
    /// for.
    #[must_use]
    pub fn seconds(&self) -> Vec<(u64, u64)> {
        let rounded = |(from, to)| match from == to {
            true => (from, to),
            false => (moment::next_second(from), moment::next_second(to)),
        };
        self.ranges().into_iter().map(rounded).collect()
    }

    /// Its FLUSHALL and FLUSHDB commands.
    ///
    /// # Errors
    /// A segment cannot be read.
    pub async fn flushes(&self, store: &Store) -> Result<Vec<Flush>> {
        let mut flushes = Vec::new();
        for name in self.log.iter().filter(|name| name.has_flush) {
            let marks = Segment::read(store, &self.name, *name).await?.head.marks;
            flushes.extend(marks.into_iter().flat_map(|mark| mark.flushes));
        }
        Ok(flushes)
    }

    /// Fails unless the snapshots of these tracks are there, with their sizes.
    pub(crate) fn check_snapshots(&self, store: &Store, head: &Head) -> Result<()> {
        for snapshot in head.tracks.values().filter_map(|track| track.snapshot.as_ref()) {
            let what = match self.others.get(&snapshot.file) {
                Some(size) if *size == snapshot.bytes => continue,
                Some(size) => format!("has {size} bytes instead of {}", snapshot.bytes),
                None => "is missing".to_owned(),
            };
            return Err(store.damaged(&self.name.file(&snapshot.file), what));
        }
        Ok(())
    }

    /// A quick check of its last moment, which reads no snapshot.
    ///
    /// # Errors
    /// A file is missing or has the wrong size.
    pub async fn check(&self, store: &Store) -> Result<()> {
        if let Some(number) = self.missing {
            let lost = match self.log.is_empty() && self.writer == 0 {
                true => "has lost its log".to_owned(),
                false => format!("lacks segment {number} of its log"),
            };
            let what = match self.last_ms {
                0 => format!("{lost}, so the rest cannot be restored"),
                ms => format!("{lost}, so the rest up to {} cannot be restored", moment::text(ms)),
            };
            return Err(store.damaged(&self.name.to_string(), what));
        }
        let Some(last) = self.last_marked() else { return Ok(()) };
        self.check_snapshots(store, &Segment::read(store, &self.name, last).await?.head)
    }

    /// The same for a series that was completed, and so must have a moment.
    pub(crate) async fn check_complete(&self, store: &Store) -> Result<()> {
        self.check(store).await?;
        match self.ranges().is_empty() {
            true => Err(store.damaged(&self.name.to_string(), "is missing, or has lost its log")),
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Kind;

    #[test]
    fn a_segment_is_missing_if_it_was_stored_but_not_if_it_may_be_on_its_way() {
        let read = |numbers: &[u64], end: &str| {
            let log = numbers.iter().map(|n| format!("log-{n:010}-7-7-{n}000-{n}000.zst"));
            let files = log.chain([end.to_owned()]).map(|file| (file, 1)).collect();
            let series = Series::of(SeriesName::new(0, Kind::Continuous), files);
            (series.log.len(), series.missing, series.last_ms)
        };
        assert_eq!(read(&[1, 2, 4], "last-7-2-2000"), (2, None, 4000));
        assert_eq!(read(&[1, 2, 4], "last-7-4-4000"), (2, Some(3), 4000));
        assert_eq!(read(&[1, 2], "last-7-4-4000"), (2, Some(3), 4000));
        assert_eq!(read(&[], "last-7-4-4000"), (0, Some(1), 4000));
        assert_eq!(read(&[1, 2, 4], "of release 0.4"), (2, Some(3), 4000));
    }
}
