//! Collects the writes and the marks of a series into segments. It does no I/O.

use super::cut::Cut;
use super::timelines::is_set_back;
use crate::format::{Flush, Head, MARK_AGE_MS_MAX, Mark, Segment, Snapshot, Track, VERSION};
use crate::names::{Kind, SegmentName, SeriesName};
use std::collections::{BTreeMap, VecDeque};

/// A segment ends when it has this many bytes of writes, or this many marks.
const SEGMENT_BYTES: usize = 4 << 20;
const SEGMENT_MARKS: usize = 2;

/// How many cuts may wait for their writes.
const WAITING_MAX: usize = 600;

pub(super) struct Log {
    series: SeriesName,
    /// The number and the writers of the open segment.
    name: SegmentName,
    open: Segment,
    /// Cuts that a track has not reached yet, the oldest first.
    waiting: VecDeque<Cut>,
    /// Segments that are complete, but not stored yet.
    sealed: VecDeque<(SegmentName, Segment)>,
}

fn size(segment: &Segment) -> usize {
    segment.writes.values().map(Vec::len).sum()
}

impl Log {
    /// Continues after the `last` segment of a series, if it has one.
    pub(super) fn new(series: SeriesName, writer: u64, last: Option<(SegmentName, Head)>) -> Self {
        let (number, previous) = last.as_ref().map_or((0, 0), |(it, _)| (it.number, it.writer));
        let (first_ms, last_ms, has_flush) = Default::default();
        let name =
            SegmentName { number: number + 1, writer, previous, first_ms, last_ms, has_flush };
        let mut open = Self::after(&last.map(|(_, head)| head).unwrap_or_default());
        open.head.tracks.retain(|_, track| track.snapshot.is_some());
        Self { series, name, open, waiting: VecDeque::new(), sealed: VecDeque::new() }
    }

    /// The empty segment that follows one with this head.
    fn after(head: &Head) -> Segment {
        let mut tracks = head.tracks.clone();
        tracks.values_mut().for_each(|track| track.len = 0);
        let (marked_ms, marked_at) = (head.marked_ms, head.marked_at);
        let head = Head { format: VERSION, tracks, marked_ms, marked_at, ..Head::default() };
        Segment { head, writes: BTreeMap::new() }
    }

    /// A group's track, if its snapshot is stored.
    pub(super) fn complete(&self, group: u32) -> Option<&Track> {
        self.open.head.tracks.get(&group).filter(|track| track.snapshot.is_some())
    }

    /// Forgets a group's track. Earlier marks stay valid.
    pub(super) fn end(&mut self, group: u32) {
        self.seal();
        self.open.head.tracks.remove(&group);
    }

    /// Begins a new track, whose snapshot follows.
    pub(super) fn begin(&mut self, group: u32, id: String, offset: u64) {
        self.end(group);
        let track = Track { since: self.name.number, id, offset, ..Track::default() };
        self.open.head.tracks.insert(group, track);
    }

    /// Continues a track in the history `id`. The writes after `offset` are no longer part of it.
    pub(super) fn switch(&mut self, group: u32, id: String, offset: u64) {
        self.seal();
        if let Some(track) = self.open.head.tracks.get_mut(&group) {
            track.flushes.retain(|(at, _)| *at <= offset);
            (track.id, track.offset) = (id, offset);
        }
        self.settle();
    }

    pub(super) fn set_snapshot(&mut self, group: u32, snapshot: Snapshot) {
        if let Some(track) = self.open.head.tracks.get_mut(&group) {
            track.snapshot = Some(snapshot);
        }
    }

    /// Adds the next bytes of a group's replication stream, and the flushes in them.
    pub(super) fn write(&mut self, group: u32, bytes: &[u8], flushes: Vec<(u64, Flush)>) {
        let Some(track) = self.open.head.tracks.get_mut(&group) else { return };
        track.offset += bytes.len() as u64;
        track.len += bytes.len() as u64;
        track.flushes.extend(flushes);
        self.open.writes.entry(group).or_default().extend_from_slice(bytes);
        self.settle();
        if size(&self.open) >= SEGMENT_BYTES {
            self.seal();
        }
    }

    /// Makes a cut a mark, as soon as the log has all writes before it.
    pub(super) fn cut(&mut self, cut: Cut) {
        if self.waiting.len() < WAITING_MAX {
            self.waiting.push_back(cut);
        }
        self.settle();
    }

    /// Whether the log has the writes before a cut. `None` if it never will: the cut is in another
    /// history than a track, or before its snapshot.
    fn has_reached(&self, cut: &Cut) -> Option<bool> {
        let mut is_reached = true;
        for (group, (id, offset)) in &cut.positions {
            let track = self.complete(*group).filter(|track| track.id == *id)?;
            let snapshot = track.snapshot.as_ref()?;
            (snapshot.offset <= *offset && snapshot.suits(*group, &cut.layout)).then_some(())?;
            is_reached &= track.offset >= *offset;
        }
        let Head { marked_ms, marked_at, .. } = self.open.head;
        // The last mark of another writer is older, whatever its time is.
        let is_later = cut.until_unix_ms > marked_ms
            || marked_at.is_none() && is_set_back(marked_ms, cut.until_unix_ms);
        let is_wanted = self.series.kind == Kind::Continuous || marked_ms == 0;
        (is_wanted && is_later).then_some(is_reached)
    }

    fn settle(&mut self) {
        while let Some(cut) = self.waiting.pop_front() {
            match self.has_reached(&cut) {
                Some(true) => self.mark(cut),
                Some(false) => return self.waiting.push_front(cut),
                None => {}
            }
        }
    }

    /// The mark gets the cut's later time, because a restore must not have a later write.
    fn mark(&mut self, Cut { until_unix_ms: unix_ms, positions, layout, at, .. }: Cut) {
        let before_ms = self.open.head.marked_ms;
        let follows_gap = unix_ms.checked_sub(before_ms).is_none_or(|ms| ms > MARK_AGE_MS_MAX);
        if follows_gap && !self.open.head.marks.is_empty() {
            // The name of a segment says that all times between its marks can be restored.
            self.seal();
        }
        let head = &mut self.open.head;
        let offsets: BTreeMap<u32, u64> = positions.iter().map(|(to, it)| (*to, it.1)).collect();
        let mut flushes: Vec<Flush> = Vec::new();
        for (group, track) in &mut head.tracks {
            let offset = offsets.get(group).copied();
            let passed = track.flushes.extract_if(.., |(at, _)| offset.is_none_or(|to| *at <= to));
            for (_, flush) in passed.filter(|_| offset.is_some()) {
                if !flushes.iter().any(|it| it.is_like(&flush)) {
                    flushes.push(Flush { unix_ms: flush.unix_ms.min(unix_ms), before_ms, ..flush });
                }
            }
        }
        if flushes.iter().any(|flush| flush.all) {
            flushes.retain(|flush| flush.all || flush.restart_of.is_some());
        }
        (head.marked_ms, head.marked_at) = (unix_ms, at);
        head.marks.push(Mark { unix_ms, offsets, layout, flushes });
        if follows_gap || head.marks.len() >= SEGMENT_MARKS {
            self.seal();
        }
    }

    /// Whether the series has a mark, or a cut that will become one.
    pub(super) fn has_cut(&self) -> bool {
        self.open.head.marked_ms > 0 || !self.waiting.is_empty()
    }

    /// The number of the open segment.
    pub(super) fn number(&self) -> u64 {
        self.name.number
    }

    /// Completes the open segment, unless it is empty.
    pub(super) fn seal(&mut self) {
        let marks = &self.open.head.marks;
        if marks.is_empty() && size(&self.open) == 0 {
            return;
        }
        let name = SegmentName {
            first_ms: marks.first().map_or(0, |mark| mark.unix_ms),
            last_ms: marks.last().map_or(0, |mark| mark.unix_ms),
            has_flush: marks.iter().any(|mark| !mark.flushes.is_empty()),
            ..self.name
        };
        self.open.head.file = self.series.file(name);
        let next = Self::after(&self.open.head);
        self.sealed.push_back((name, std::mem::replace(&mut self.open, next)));
        (self.name.number, self.name.previous) = (name.number + 1, name.writer);
    }

    /// Takes the oldest segment that is not stored yet.
    pub(super) fn take(&mut self) -> Option<(SegmentName, Segment)> {
        self.sealed.pop_front()
    }

    /// The size of the segments that wait, roughly.
    pub(super) fn unstored_bytes(&self) -> usize {
        const HEAD_BYTES: usize = 16 << 10;
        self.sealed.iter().map(|(_, segment)| size(segment) + HEAD_BYTES).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A log with the groups 1 and 2, whose snapshots are at offset 10 of the history `a`.
    fn log(kind: Kind) -> Log {
        let mut log = Log::new(SeriesName::new(0, kind), 1, None);
        for group in [1, 2] {
            log.begin(group, "a".into(), 10);
            log.set_snapshot(group, Snapshot { offset: 10, ..Snapshot::default() });
        }
        log
    }

    fn cut(second: u64, positions: [(&str, u64); 2]) -> Cut {
        let positions = (1..).zip(positions.map(|(id, offset)| (id.to_owned(), offset))).collect();
        Cut {
            until_unix_ms: second * 1000,
            positions,
            at: Some(tokio::time::Instant::now()),
            ..Cut::default()
        }
    }

    fn marks(log: &mut Log) -> Vec<Mark> {
        log.seal();
        std::iter::from_fn(|| log.take()).flat_map(|(_, segment)| segment.head.marks).collect()
    }

    fn seconds(log: &mut Log) -> Vec<u64> {
        marks(log).iter().map(|mark| mark.unix_ms / 1000).collect()
    }

    #[test]
    fn a_cut_becomes_a_mark_only_with_all_writes_of_its_own_history() {
        let mut log = log(Kind::Continuous);
        log.cut(cut(10, [("a", 9), ("a", 10)]));
        log.cut(cut(11, [("a", 12), ("a", 12)]));
        log.cut(cut(12, [("a", 14), ("a", 14)]));
        log.write(1, b"1234", Vec::new());
        assert_eq!(seconds(&mut log), [0; 0]);
        log.write(2, b"12", Vec::new());
        // The new master of group 1 lacks writes before the waiting cut.
        log.switch(1, "b".into(), 13);
        log.write(1, b"5678", Vec::new());
        log.write(2, b"34", Vec::new());
        log.cut(cut(13, [("b", 17), ("a", 14)]));
        // A clock that was set back.
        log.cut(cut(12, [("b", 17), ("a", 14)]));
        assert_eq!(seconds(&mut log), [11, 13]);
    }

    #[test]
    fn a_flush_is_listed_once_with_the_last_mark_that_is_before_it() {
        let mut log = log(Kind::Continuous);
        log.cut(cut(10, [("a", 11), ("a", 11)]));
        log.cut(cut(11, [("a", 14), ("a", 14)]));
        // The log receives it late, together with the writes before it.
        let flush = Flush { unix_ms: 15_000, all: true, ..Flush::default() };
        [1, 2].into_iter().for_each(|group| log.write(group, b"1234", vec![(13, flush)]));
        let flushes: Vec<_> = marks(&mut log).into_iter().map(|mark| mark.flushes).collect();
        assert_eq!(flushes, [vec![], vec![Flush { unix_ms: 11_000, before_ms: 10_000, ..flush }]]);
    }

    #[test]
    fn a_new_writer_goes_on_after_a_mark_from_the_future() {
        let mut ahead = log(Kind::Continuous);
        ahead.cut(cut(3600, [("a", 10), ("a", 10)]));
        let (name, segment) = ahead.take().expect("the first mark ends a segment");
        let stored = Segment::decode(&segment.encode().expect("it is valid"), &segment.head.file);
        let mut log = Log::new(ahead.series, 2, Some((name, stored.expect("it is whole").head)));
        [10, 5, 11].into_iter().for_each(|second| log.cut(cut(second, [("a", 10), ("a", 10)])));
        assert_eq!(seconds(&mut log), [10, 11]);
    }

    #[test]
    fn a_single_backup_has_one_mark() {
        let mut log = log(Kind::Manual);
        [10, 11].into_iter().for_each(|second| log.cut(cut(second, [("a", 10), ("a", 10)])));
        assert_eq!(seconds(&mut log), [10]);
    }
}
