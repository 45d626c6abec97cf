//! Deletes series that are no longer needed. No series needs the files of another.

use crate::names::SegmentName;
use crate::{Kind, Result, Series, SeriesName, Store, moment};
use std::time::Duration;

/// Deletes the files of a series, and no others that its folder may have.
pub(super) async fn delete(store: &Store, series: &SeriesName) -> Result<()> {
    let is_own = |name: &String| {
        let is_snapshot = name.starts_with("group-") && name.ends_with(".rdb.zst");
        is_snapshot || name.starts_with(".tmp") || SegmentName::parse(name).is_some()
    };
    let folder = series.to_string();
    let mut files: Vec<String> =
        store.list(&folder).await?.files.into_iter().map(|it| it.0).collect();
    files.retain(is_own);
    // The log from its end, and then the snapshots: what an interruption leaves is still valid.
    files.sort_unstable_by(|a, b| b.cmp(a));
    store.delete(&folder, files).await
}

/// Deletes series before `newest`, if that is intact: those that were never completed, and the
/// scheduled ones that are not needed to go back as far as `keep`.
pub(super) async fn prune(
    store: &Store,
    newest: &str,
    running: &[SeriesName],
    keep: Option<Duration>,
) -> Result<()> {
    let Some(newest) = SeriesName::parse(newest) else { return Ok(()) };
    let good = Series::read(store, newest.clone()).await?;
    if good.ranges().is_empty() {
        return Ok(());
    }
    good.check(store).await?;
    let oldest_ms = keep.map_or(0, |keep| moment::now().saturating_sub(keep.as_millis() as u64));
    let reaches_back = |it: &Series| it.ranges().first().is_some_and(|(ms, _)| *ms <= oldest_ms);
    // Until a later series reaches back that far, an earlier one has the data of that time.
    let mut is_covered = reaches_back(&good);
    for name in Series::names(store).await?.into_iter().rev() {
        if name >= newest || running.contains(&name) {
            continue;
        }
        let series = Series::read(store, name).await?;
        let is_needless = match series.ranges().last() {
            Some(_) if !is_covered => {
                is_covered = reaches_back(&series) && series.check(store).await.is_ok();
                false
            }
            Some((_, last_ms)) => series.name.kind != Kind::Manual && *last_ms < oldest_ms,
            // A manual backup that has lost its log may still be worth something.
            None => {
                series.missing.is_none()
                    && (series.name.kind != Kind::Manual || !series.log.is_empty())
            }
        };
        if is_needless {
            tracing::info!("deleting the backup {}", store.url(&series.name.to_string()));
            delete(store, &series.name).await?;
        }
    }
    Ok(())
}
