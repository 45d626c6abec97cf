//! The series in a store, and the times that they can restore.

use crate::format::{Flush, Head, MARK_AGE_MS_MAX, Mark, OWNER_FILE, Owner, Segment};
use crate::names::{SegmentName, SeriesName, Timeline};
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
    async fn check_newer(&self, store: &Store, series: &Series, older: SegmentName) -> Result<()> {
        let older_ms = older.last_ms;
        let is_newer = match series.last_ms {
            0 => series.name > SeriesName::new(older_ms, Kind::Continuous),
            last_ms => (Timeline::of(series.writer), last_ms) > (older.timeline(), older_ms),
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
        let (series, name) = find(chosen.clone(), at).map_err(|near| no_point(store, at, near))?;
        for other in chosen.filter(|_| at.is_none()) {
            self.check_newer(store, other, name).await?;
        }
        let mut head = Segment::read(store, &series.name, name).await?.head;
        let mark = std::mem::take(&mut head.marks).into_iter().rfind(|it| it.unix_ms <= limit);
        let mark = mark.ok_or_else(|| store.damaged(&series.name.file(name), "lacks its marks"))?;
        Ok(Point { series, number: name.number, head, mark })
    }
}

/// The segment with the last mark that is not after `at`, or with the newest of all. If a time has
/// passed twice, the later timeline counts. The error has the nearest times before and after `at`.
fn find<'a>(
    all: impl Iterator<Item = &'a Series>,
    at: Option<u64>,
) -> std::result::Result<(&'a Series, SegmentName), [Option<u64>; 2]> {
    let Some(at) = at else {
        let lasts = all.filter_map(|series| Some((series, series.last_marked()?)));
        return lasts.max_by_key(|(_, it)| (it.timeline(), it.last_ms)).ok_or([None; 2]);
    };
    let segments = all.flat_map(|it| it.log.iter().map(move |segment| (it, *segment)));
    let (before, after): (Vec<_>, Vec<_>) =
        segments.filter(|(_, it)| it.has_marks()).partition(|(_, it)| it.first_ms <= at);
    let near = before.iter().filter(|(_, it)| at.saturating_sub(it.last_ms) < MARK_AGE_MS_MAX);
    near.max_by_key(|(_, it)| (it.timeline(), it.last_ms.min(at))).copied().ok_or_else(|| {
        [
            before.iter().map(|(_, it)| it.last_ms).max(),
            after.iter().map(|(_, it)| it.first_ms).min(),
        ]
    })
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

#[cfg(test)]
mod tests {
    use super::*;

    /// A series whose segments have one mark each, by their terms and seconds.
    fn series(marks: &[(u64, u64)]) -> Series {
        let writer = |place: usize| Timeline::new(marks[place].0, 0).first_writer();
        let file = |(place, (_, second)): (usize, &(u64, u64))| {
            let (number, previous, ms) = (place + 1, writer(place.max(1) - 1), second * 1000);
            (format!("log-{number:010}-{}-{previous}-{ms}-{ms}.zst", writer(place)), 1)
        };
        let name = SeriesName::new(marks[0].1 * 1000, Kind::Continuous);
        Series::of(name, marks.iter().enumerate().map(file).collect())
    }

    #[test]
    fn the_newest_moment_is_that_of_the_last_timeline_whatever_its_time() {
        let all = [
            series(&[(1, 10), (2, 3611), (3, 12), (3, 13)]),
            series(&[(2, 3612)]),
            series(&[(1, 12)]),
        ];
        let found = |at: Option<u64>| {
            let found = find(all.iter(), at.map(|second| second * 1000));
            found.map(|(_, segment)| (segment.number, segment.last_ms / 1000))
        };
        assert_eq!(
            [None, Some(12), Some(3611)].map(found),
            [Ok((4, 13)), Ok((3, 12)), Ok((2, 3611))]
        );
        assert_eq!(found(Some(100)), Err([Some(13_000), Some(3_611_000)]));
        assert_eq!(all[0].ranges(), [(10_000, 10_000), (3_611_000, 3_611_000), (12_000, 13_000)]);
        assert!(all[1].began_before(&series(&[(3, 20)])) && !all[1].began_before(&all[2]));
    }
}
