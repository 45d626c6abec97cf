//! Deletes series that are no longer needed. No series needs the files of another.

use crate::names::{EndName, SegmentName};
use crate::restore::verify;
use crate::{Kind, Result, Retries, Series, SeriesName, Store, moment};
use codis_proto::meta::v1 as pb;
use std::collections::VecDeque;

/// Deletes the files of a series, and no others that its folder may have.
pub(super) async fn delete(store: &Store, series: &SeriesName) -> Result<()> {
    let is_own = |name: &String| {
        let is_snapshot = name.starts_with("group-") && name.ends_with(".rdb.zst");
        is_snapshot || name.starts_with(".tmp") || SegmentName::parse(name).is_some()
    };
    let folder = series.to_string();
    let files = store.list(&folder).await?.files.into_iter().map(|it| it.0);
    let (ends, mut files): (Vec<_>, Vec<_>) = files.partition(|it| EndName::parse(it).is_some());
    files.retain(is_own);
    // The log from its end, and then the snapshots: what an interruption leaves is still valid.
    files.sort_unstable_by(|a, b| b.cmp(a));
    store.delete(&folder, [ends, files].concat()).await
}

/// The series that go back as far as the retention must.
#[derive(Default)]
struct Cover {
    /// The newest comes first.
    unread: VecDeque<Series>,
    is_verified: bool,
}

impl Cover {
    fn offer(&mut self, series: Series, oldest_ms: u64) {
        if series.ranges().first().is_some_and(|(ms, _)| *ms <= oldest_ms) {
            self.unread.push_back(series);
        }
    }

    /// Whether one of them can be restored. Only reading all of its files shows that, so this is
    /// asked just before an older series is deleted.
    async fn is_intact(&mut self, store: &Store) -> bool {
        while !self.is_verified
            && let Some(series) = self.unread.pop_front()
        {
            match verify(store, &series).await {
                Ok(_) => self.is_verified = true,
                Err(error) => tracing::warn!("an older backup is kept: {error}"),
            }
        }
        self.is_verified
    }
}

/// How many backups of a schedule stay whatever their times are. All clocks of a product on one
/// machine jump together, but the number of its backups does not. A full store cannot reach that
/// number, so it has none.
pub(super) fn count_min((keep_s, every_s): (u64, u64), troubles: &[String]) -> u64 {
    // ENOSPC and EDQUOT, and the errors of buckets.
    const FULL: [&str; 5] =
        ["(os error 28)", "(os error 122)", "507 Insufficient", "QuotaExceeded", "StorageFull"];
    let is_full = troubles.iter().any(|it| FULL.iter().any(|sign| it.contains(sign)));
    if is_full { 0 } else { keep_s / every_s.max(1) }
}

/// Deletes series before `newest`, if that is intact: those that were never completed, and the
/// scheduled ones that are not needed to go back to `oldest_ms`. The newest `count_min` scheduled
/// ones stay, whatever their times are.
pub(super) async fn prune(
    store: &Store,
    newest: &str,
    is_running: impl Fn(&SeriesName) -> bool,
    (oldest_ms, count_min): (u64, u64),
) -> Result<()> {
    let Some(newest) = SeriesName::parse(newest) else { return Ok(()) };
    let good = Series::read(store, newest.clone()).await?;
    if good.ranges().is_empty() {
        return Ok(());
    }
    good.check(store).await?;
    // Until a later series reaches back that far, an earlier one has the data of that time.
    let (mut cover, mut older) = (Cover::default(), Vec::new());
    for name in Series::names(store).await?.into_iter().filter(|name| *name != newest) {
        let series = Series::read(store, name).await?;
        older.extend((series.began_before(&good) && !is_running(&series.name)).then_some(series));
    }
    older.sort_by_key(Series::first_timeline);
    cover.offer(good, oldest_ms);
    let mut kept = 1;
    for series in older.into_iter().rev() {
        let is_manual = series.name.kind == Kind::Manual;
        let is_needless = match series.ranges().is_empty() && series.missing.is_none() {
            // A manual backup that has lost its log may still be worth something.
            true => !is_manual || !series.log.is_empty(),
            false => {
                let is_old = series.last_ms < oldest_ms && kept >= count_min;
                !is_manual && is_old && cover.is_intact(store).await
            }
        };
        if is_needless {
            tracing::info!("deleting the backup {}", store.url(&series.name.to_string()));
            delete(store, &series.name).await?;
        } else {
            kept += u64::from(!is_manual);
            cover.offer(series, oldest_ms);
        }
    }
    Ok(())
}

/// What a new schedule means for the backups that its store has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shortening {
    /// How many backups of schedules there are.
    pub scheduled: usize,
    /// How many of them are too old already.
    pub expired: usize,
}

/// Whether a new schedule deletes backups earlier than the present one, if there is any.
///
/// # Errors
/// The store cannot be listed.
pub async fn shortened_retention(
    old: Option<&pb::BackupSchedule>,
    new: &pb::BackupSchedule,
    retries: &Retries,
) -> Result<Option<Shortening>> {
    let is_same_store =
        |old: &&pb::BackupSchedule| old.url.trim_end_matches('/') == new.url.trim_end_matches('/');
    let old_keep_s = old.filter(is_same_store).filter(|old| !old.is_restored).map(|old| old.keep_s);
    if old_keep_s.is_some_and(|old_keep_s| old_keep_s <= new.keep_s) {
        return Ok(None);
    }
    let mut names = Series::names(&Store::open(&new.url, retries)?).await?;
    names.retain(|name| name.kind != Kind::Manual);
    let oldest_ms = moment::now().saturating_sub(new.keep_s.saturating_mul(1000));
    // Names sort by time. The last backup before that time stays.
    let limit = SeriesName::new(oldest_ms, Kind::Continuous);
    let older = names.partition_point(|name| *name <= limit);
    let is_shortened = older > 0 || (old_keep_s.is_some() && !names.is_empty());
    let expired = older.saturating_sub(1);
    Ok(is_shortened.then_some(Shortening { scheduled: names.len(), expired }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[tokio::test]
    async fn a_schedule_shortens_the_retention_only_if_backups_go_earlier_because_of_it() {
        const DAY_S: u64 = 86_400;
        let folder = tempfile::tempdir().expect("a folder");
        let url = format!("file://{}/store", folder.path().display());
        let check = async |old: Option<(&str, u64)>, days: u64| {
            let plan = |(url, days): (&str, u64)| pb::BackupSchedule {
                url: url.to_owned(),
                keep_s: days * DAY_S,
                ..Default::default()
            };
            let found = shortened_retention(
                old.map(plan).as_ref(),
                &plan((&url, days)),
                &Retries::default(),
            )
            .await;
            found.expect("it can be listed").map(|it| (it.expired, it.scheduled))
        };
        assert_eq!(check(Some((&url, 30)), 1).await, None, "the store is empty");
        let (manual, scheduled) = (Kind::Manual, Kind::Scheduled);
        for (days, kind) in [(40, manual), (20, scheduled), (10, Kind::Continuous), (5, scheduled)]
        {
            let name = SeriesName::new(moment::now() - days * DAY_S * 1000, kind);
            fs::create_dir_all(folder.path().join(format!("store/{name}"))).expect("it is new");
        }
        assert_eq!(check(Some((&url, 30)), 7).await, Some((1, 3)));
        assert_eq!(check(Some((&url, 30)), 25).await, Some((0, 3)));
        assert_eq!(check(Some((&url, 1)), 1).await, None);
        assert_eq!(check(Some(("file:///other", 1)), 1).await, Some((2, 3)));
        assert_eq!((check(None, 15).await, check(None, 25).await), (Some((0, 3)), None));
    }

    #[test]
    fn only_a_full_store_gives_up_the_minimum_of_backups() {
        let during = |trouble: &str| count_min((600, 60), &[String::new(), trouble.to_owned()]);
        assert_eq!(during("group 1: connection refused"), 10);
        assert_eq!(during("cannot write s3://a: 503 Service Unavailable"), 10);
        assert_eq!(during("cannot write s3://a: 507 Insufficient Storage"), 0);
        assert_eq!(during(&std::io::Error::from(rustix::io::Errno::NOSPC).to_string()), 0);
    }

    #[tokio::test]
    async fn a_backup_is_deleted_only_if_enough_later_ones_exist_and_one_can_be_read() {
        let names = ["20261227T052007.000Z-continuous", "20261227T052008.220Z-continuous"];
        let folder = tempfile::tempdir().expect("a folder");
        let [older, newer] = names.map(|name| folder.path().join(name));
        for copy in [&older, &newer] {
            fs::create_dir(copy).expect("it is new");
            let files = fs::read_dir(format!("testdata/format-1/{}", names[1])).expect("a fixture");
            for file in files.flatten() {
                fs::copy(file.path(), copy.join(file.file_name())).expect("there is room");
            }
        }
        let store =
            Store::open(&format!("file://{}", folder.path().display()), &Retries::default())
                .expect("a URL");
        let snapshot = newer.join("group-1-1798348808233.rdb.zst");
        let whole = fs::read(&snapshot).expect("a file");
        let mut altered = whole.clone();
        altered[whole.len() / 2] ^= 1;
        for (content, count_min, is_kept) in
            [(&altered, 0, true), (&whole, 2, true), (&whole, 1, false)]
        {
            fs::write(&snapshot, content).expect("it can be written");
            prune(&store, names[1], |_| false, (u64::MAX, count_min))
                .await
                .expect("it can be read");
            assert_eq!(older.exists(), is_kept);
        }
    }
}
