//! The series in a store, and the times that they can restore.

use crate::format::{Flush, Head, MARK_AGE_MS_MAX, Mark, OWNER_FILE, Owner, Segment};
use crate::names::{self, SegmentName, SeriesName};
use crate::{BackupError, Kind, Layout, Result, Store, moment};
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use std::collections::BTreeMap;

/// How many requests to a store run together.
pub(crate) const REQUESTS_MAX: usize = 8;

/// A series that is being made has stored a segment of its log after this long.
const LOG_BEGINS_MS_MAX: u64 = 60_000;

/// The content of a store.
#[derive(Debug)]
pub struct Catalogue {
    /// Whose backups these are, or why that is unknown. They can be restored without it.
    pub owner: Result<Owner>,
    /// The oldest first.
    pub series: Vec<Series>,
}

/// What the names of its files say about a series.
#[derive(Debug, Clone)]
pub struct Series {
    /// Its folder.
    pub name: SeriesName,
    /// The size of its files.
    pub bytes: u64,
    /// The number of a segment that is missing. Later times cannot be restored.
    pub missing: Option<u64>,
    pub(crate) log: Vec<SegmentName>,
    /// The highest number of its writers.
    pub(crate) writer: u64,
    /// The sizes of its other files.
    pub(crate) others: BTreeMap<String, u64>,
}

/// A moment that can be restored.
#[derive(Debug)]
pub struct Point<'a> {
    /// The series that has it.
    pub series: &'a Series,
    /// The segment with the mark.
    pub(crate) number: u64,
    pub(crate) head: Head,
    pub(crate) mark: Mark,
}

impl Point<'_> {
    /// The moment, in milliseconds since 1970.
    #[must_use]
    pub fn unix_ms(&self) -> u64 {
        self.mark.unix_ms
    }

    /// The topology and the settings at that moment.
    #[must_use]
    pub fn layout(&self) -> &Layout {
        &self.mark.layout
    }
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
        let again = store.list(&first.name.to_string()).await?.files;
        files.extend(again.into_iter().filter(|(file, _)| number(file) <= last));
        Ok(Self::of(first.name, files))
    }

    fn of(name: SeriesName, files: BTreeMap<String, u64>) -> Self {
        let bytes = files.values().sum();
        let (mut segments, mut others) = (Vec::new(), BTreeMap::new());
        for (file, size) in files {
            match SegmentName::parse(&file) {
                Some(segment) => segments.push(segment),
                None => _ = others.insert(file, size),
            }
        }
        let writer = segments.iter().map(|segment| segment.writer).max().unwrap_or(0);
        let (log, missing) = names::chain(segments);
        Self { name, bytes, missing, log, writer, others }
    }

    /// The series of a store, without their content.
    pub(crate) async fn names(store: &Store) -> Result<Vec<SeriesName>> {
        let folders = store.list("").await?.folders;
        let mut names: Vec<_> = folders.iter().filter_map(|it| SeriesName::parse(it)).collect();
        names.sort();
        Ok(names)
    }

    /// The first and the last mark of each time without a gap, in milliseconds since 1970.
    #[must_use]
    pub fn ranges(&self) -> Vec<(u64, u64)> {
        let mut ranges: Vec<(u64, u64)> = Vec::new();
        for segment in self.log.iter().filter(|segment| segment.has_marks()) {
            match ranges.last_mut() {
                Some((_, last)) if segment.first_ms.saturating_sub(*last) <= MARK_AGE_MS_MAX => {
                    *last = segment.last_ms;
                }
                _ => ranges.push((segment.first_ms, segment.last_ms)),
            }
        }
        ranges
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
            let what = format!("lacks segment {number} of its log, so the rest cannot be restored");
            return Err(store.damaged(&self.name.to_string(), what));
        }
        let Some(last) = self.log.iter().rfind(|name| name.has_marks()) else { return Ok(()) };
        self.check_snapshots(store, &Segment::read(store, &self.name, *last).await?.head)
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

impl Catalogue {
    /// Lists a store.
    ///
    /// # Errors
    /// It cannot be read, or has no backups.
    pub async fn read(store: &Store) -> Result<Self> {
        let names = Series::names(store).await?;
        let owner = match Owner::of(store).await {
            Ok(Some(owner)) => Ok(owner),
            Ok(None) if names.is_empty() => {
                let url = store.url("");
                let hint = match url.starts_with("file:") {
                    true => ". A folder is written on the machine of the leading member",
                    false => "",
                };
                return Err(format!("{url} has no backups{hint}").into());
            }
            Ok(None) => Err(store.damaged(OWNER_FILE, "is missing")),
            Err(damage @ BackupError::Damaged { .. }) if !names.is_empty() => Err(damage),
            Err(error) => return Err(error),
        };
        let series = stream::iter(names).map(|name| Series::read(store, name));
        Ok(Self { owner, series: series.buffered(REQUESTS_MAX).try_collect().await? })
    }

    /// The name of the product, as far as it is known.
    #[must_use]
    pub fn product(&self) -> &str {
        self.owner.as_ref().map_or("(unknown)", |owner| &owner.product)
    }

    /// Like [`Series::check`], but also finds a manual backup that has lost all of its log. One
    /// that is being made has a log before a later one is complete.
    ///
    /// # Errors
    /// A file is missing or has the wrong size.
    pub async fn check(&self, store: &Store, series: &Series) -> Result<()> {
        let is_later = |other: &Series| other.name > series.name && !other.ranges().is_empty();
        let is_old = series.name < SeriesName::new(moment::now() - LOG_BEGINS_MS_MAX, Kind::Manual);
        let has_only_snapshots =
            series.log.is_empty() && series.others.keys().any(|file| file.starts_with("group-"));
        let has_ended = is_old || self.series.iter().any(is_later);
        match series.name.kind == Kind::Manual && has_only_snapshots && has_ended {
            true => {
                let what = "has lost its log, or was interrupted before it had one. Only its snapshots \
                            can be imported; move its folder elsewhere to end this error";
                Err(store.damaged(&series.name.to_string(), what))
            }
            false => series.check(store).await,
        }
    }

    /// The last moment that is not after `at`, or the last of all. Where series overlap, `only`
    /// chooses one by its name.
    ///
    /// # Errors
    /// There is none just before that time.
    pub async fn point(
        &self,
        store: &Store,
        at: Option<u64>,
        only: Option<&str>,
    ) -> Result<Point<'_>> {
        let limit = at.unwrap_or(u64::MAX);
        let chosen =
            self.series.iter().filter(|it| only.is_none_or(|to| it.name.to_string() == to));
        let segments = chosen.flat_map(|it| it.log.iter().map(move |segment| (it, *segment)));
        let (before, after): (Vec<_>, Vec<_>) = segments
            .filter(|(_, segment)| segment.has_marks())
            .partition(|(_, segment)| segment.first_ms <= limit);
        let found = before.into_iter().max_by_key(|(_, segment)| segment.last_ms.min(limit));
        let is_near = |segment: &SegmentName| {
            at.is_none_or(|at| at.saturating_sub(segment.last_ms) < MARK_AGE_MS_MAX)
        };
        let Some((series, name)) = found.filter(|(_, segment)| is_near(segment)) else {
            let earlier = found.map(|(_, segment)| segment.last_ms);
            let later = after.iter().map(|(_, segment)| segment.first_ms).min();
            return Err(no_point(store, at, [earlier, later]));
        };
        if let (None, Some(_)) = (at, series.missing) {
            // Its last moment is not the one that the operator expects.
            series.check(store).await?;
        }
        let mut head = Segment::read(store, &series.name, name).await?.head;
        let mark = std::mem::take(&mut head.marks).into_iter().rfind(|it| it.unix_ms <= limit);
        let mark = mark.ok_or_else(|| store.damaged(&series.name.file(name), "lacks its marks"))?;
        Ok(Point { series, number: name.number, head, mark })
    }
}

fn no_point(store: &Store, at: Option<u64>, nearest: [Option<u64>; 2]) -> BackupError {
    let nearest = nearest.into_iter().flatten().map(moment::next_second);
    let nearest: Vec<String> = nearest.map(|time| format!("'{}'", moment::text(time))).collect();
    let url = store.url("");
    BackupError::Other(match at {
        Some(at) if !nearest.is_empty() => format!(
            "{url} cannot restore {}. The nearest it can is {}: see `codis-admin backup list`",
            moment::text(at),
            nearest.join(" or ")
        ),
        _ => format!("{url} has no such complete backup: see `codis-admin backup list`"),
    })
}
