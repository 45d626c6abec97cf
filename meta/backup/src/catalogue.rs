//! The series in a store, and the times that they can restore.

use crate::format::{Flush, Head, MARK_AGE_MS_MAX, Mark, OWNER_FILE, Owner, Segment};
use crate::names::{SegmentName, SeriesName};
use crate::{BackupError, Kind, Layout, Result, Series, Store, moment};
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};

/// How many requests to a store run together.
pub(crate) const REQUESTS_MAX: usize = 8;

/// A series that is being made has stored a segment of its log after this long.
const LOG_BEGINS_MS_MAX: u64 = 60_000;

/// Series that overlap have the same flush at most this far apart, in milliseconds.
const SAME_FLUSH_MS: u64 = 500;

/// What a list shows besides the names of the files.
#[derive(Debug, Default)]
pub struct Contents {
    /// For each series of the catalogue, what is wrong with it.
    pub damages: Vec<Option<BackupError>>,
    /// Each one once. Its `before_ms` is a full second if that is before it too.
    pub flushes: Vec<Flush>,
}

/// The content of a store.
#[derive(Debug)]
pub struct Catalogue {
    /// Whose backups these are, or why that is unknown. They can be restored without it.
    pub owner: Result<Owner>,
    /// The oldest first.
    pub series: Vec<Series>,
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

    /// Checks each series, and reads its flushes.
    pub async fn contents(&self, store: &Store) -> Contents {
        let mut contents = Contents::default();
        for series in &self.series {
            let (checked, flushes) = tokio::join!(self.check(store, series), series.flushes(store));
            contents.damages.push(checked.err().or(flushes.clone().err()));
            let known = contents.flushes.len();
            for flush in flushes.unwrap_or_default() {
                let is_same = |it: &Flush| {
                    it.is_like(&flush) && it.unix_ms.abs_diff(flush.unix_ms) < SAME_FLUSH_MS
                };
                if !contents.flushes[..known].iter().any(is_same) {
                    let second = moment::next_second(flush.before_ms);
                    let before_ms = if second < flush.unix_ms { second } else { flush.before_ms };
                    contents.flushes.push(Flush { before_ms, ..flush });
                }
            }
        }
        contents
    }

    /// Fails if a series is damaged, and has or may have had a later moment than this.
    async fn check_newer(&self, store: &Store, series: &Series, older_ms: u64) -> Result<()> {
        let is_newer = match series.last_ms {
            0 => series.name > SeriesName::new(older_ms, Kind::Continuous),
            last_ms => last_ms > older_ms,
        };
        let is_cut =
            series.missing.is_some() && series.ranges().last().is_some_and(|it| it.1 == older_ms);
        if !is_newer && !is_cut {
            return Ok(());
        }
        self.check(store, series).await.map_err(|error| match error {
            BackupError::Damaged { url, what } => {
                BackupError::NotNewest { why: format!("{url} {what}"), older_ms }
            }
            error => error,
        })
    }

    /// The last moment that is not after `at`, or the last of all. Where series overlap, `only`
    /// chooses one by its name.
    ///
    /// # Errors
    /// There is none just before that time. Without a time, a later one is damaged.
    pub async fn point(
        &self,
        store: &Store,
        at: Option<u64>,
        only: Option<&str>,
    ) -> Result<Point<'_>> {
        let limit = at.unwrap_or(u64::MAX);
        let chosen =
            self.series.iter().filter(|it| only.is_none_or(|to| it.name.to_string() == to));
        let segments =
            chosen.clone().flat_map(|it| it.log.iter().map(move |segment| (it, *segment)));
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
        for other in chosen.filter(|_| at.is_none()) {
            self.check_newer(store, other, name.last_ms).await?;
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
