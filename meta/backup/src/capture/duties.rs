//! Makes the backups that the replicated state asks for, and records their results there.

use super::run::Running;
use super::{Shared, retention};
use crate::{BackupError, Kind, Result, Series, SeriesName, Store, moment};
use codis_proto::meta::v1 as pb;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// The pause after a failure. It doubles up to a limit, because snapshots load the servers.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const BASE_PAUSE_MAX: Duration = Duration::from_secs(600);
const LOG_PAUSE_MAX: Duration = Duration::from_secs(30);

/// How long a series continues beside its successor, so that its last marks are stored.
const OVERLAP: Duration = Duration::from_secs(3);

/// How often the last scheduled backup is looked for in its store.
const WATCH_EVERY: Duration = Duration::from_secs(60);

/// A series with its first mark, which is still being written.
struct Made {
    running: Running,
    result: pb::BackupResult,
}

/// Writes a series up to its first mark. If that fails, its files are deleted.
async fn make(shared: &Arc<Shared>, url: &str, kind: Kind) -> Result<Made> {
    let view = shared.product.view(true).await?;
    if view.layout.owners().next().is_none() {
        return Err("no group has slots".to_owned().into());
    }
    let store = view.claim(url).await?;
    let series = SeriesName::new(moment::now(), kind);
    let mut running = Running::begin(shared, &store, series.clone()).await?;
    match running.first_mark().await {
        Ok(result) => {
            tracing::info!("the backup {} is complete", store.url(&result.series));
            Ok(Made { running, result: pb::BackupResult { url: url.to_owned(), ..result } })
        }
        Err(error) => {
            running.end().await;
            // What stays is deleted after a later backup.
            let _ = retention::delete(&store, &series).await;
            Err(error)
        }
    }
}

async fn record(shared: &Shared, result: &pb::BackupResult) {
    while let Err(error) = shared.product.record(result.clone()).await {
        tracing::warn!("the result of a backup is not recorded yet: {error}");
        sleep(PAUSE_MIN).await;
    }
}

/// Deletes what the good backup `newest` makes needless.
async fn prune(shared: &Shared, newest: &pb::BackupResult, keep: Option<Duration>) {
    let pruned = async {
        let store = shared.product.view(true).await?.claim(&newest.url).await?;
        let running: Vec<_> = shared.runs().iter().map(|run| run.series.clone()).collect();
        let oldest_ms = keep.map_or(0, |it| moment::now().saturating_sub(it.as_millis() as u64));
        retention::prune(&store, &newest.series, &running, oldest_ms).await
    };
    if let Err(error) = pruned.await {
        tracing::warn!("old backups are not deleted: {error}");
    }
}

/// Returns when a backup is missing or damaged. A store that does not answer shows neither.
async fn until_lost(shared: &Shared, backup: Option<&pb::BackupResult>) -> BackupError {
    let named = backup.and_then(|it| Some((&it.url, SeriesName::parse(&it.series)?)));
    let Some((url, name)) = named else { return std::future::pending().await };
    loop {
        let checked = async {
            let store = shared.product.view(true).await?.claim(url).await?;
            Series::read(&store, name.clone()).await?.check_complete(&store).await
        };
        match checked.await {
            Err(damage @ BackupError::Damaged { .. }) => return damage,
            _ => sleep(WATCH_EVERY).await,
        }
    }
}

pub(super) async fn make_ordered(shared: Arc<Shared>) {
    loop {
        let view = shared.until(|view| view.backups.ordered.is_some()).await;
        let Some(order @ pb::BackupOrder { id, url }) = &view.backups.ordered else { continue };
        let result = match make(&shared, url, Kind::Manual).await {
            Ok(Made { running, result }) => {
                running.end().await;
                result
            }
            Err(error) => {
                tracing::error!("the backup to {url} has failed: {error}");
                let (url, failure) = (url.clone(), error.to_string());
                pb::BackupResult { url, failure, unix_ms: moment::now(), ..Default::default() }
            }
        };
        record(&shared, &pb::BackupResult { id: *id, ..result.clone() }).await;
        if result.failure.is_empty() {
            prune(&shared, &result, None).await;
        }
        shared.until(|view| view.backups.ordered.as_ref() != Some(order)).await;
    }
}

pub(super) async fn follow_schedules(shared: Arc<Shared>) {
    loop {
        let view = shared.until(|view| view.backups.schedule.is_some()).await;
        let Some(schedule) = &view.backups.schedule else { continue };
        tokio::select! {
            () = follow(&shared, schedule, view.backups.last_scheduled.clone()) => {}
            _ = shared.until(|view| view.backups.schedule.as_ref() != Some(schedule)) => {}
        }
        shared.failure.lock().clear();
        shared.newest_ms.store(0, Relaxed);
    }
}

/// Makes a base whenever one is due. `last` is the previous one.
async fn follow(
    shared: &Arc<Shared>,
    plan: &pb::BackupSchedule,
    mut last: Option<pb::BackupResult>,
) {
    let kind = if plan.continuous { Kind::Continuous } else { Kind::Scheduled };
    let keep = Some(Duration::from_secs(plan.keep_s));
    let every = Duration::from_secs(plan.every_s);
    // It has one task, if any, which continues the last series.
    let mut log = JoinSet::new();
    if plan.continuous {
        let series = last.as_ref().and_then(|last| SeriesName::parse(&last.series));
        if let Some(series) = series.filter(|series| series.kind == kind) {
            log.spawn(continue_log(Arc::clone(shared), plan.url.clone(), series, None));
        }
    }
    let mut pause = PAUSE_MIN;
    loop {
        let age_ms = last.as_ref().map(|last| moment::now().saturating_sub(last.unix_ms));
        let left =
            age_ms.map_or(Duration::ZERO, |it| every.saturating_sub(Duration::from_millis(it)));
        tokio::select! {
            () = sleep(left) => {}
            _ = log.join_next(), if plan.continuous => {}
            damage = until_lost(shared, last.as_ref()), if !plan.continuous => {
                tracing::error!("the last backup is lost, so another one is made: {damage}");
                *shared.failure.lock() = damage.to_string();
            }
        }
        match make(shared, &plan.url, kind).await {
            Ok(Made { running, result }) => {
                let former = std::mem::take(&mut log);
                if plan.continuous {
                    let (url, series) = (plan.url.clone(), running.run.series.clone());
                    log.spawn(continue_log(Arc::clone(shared), url, series, Some(running)));
                } else {
                    running.end().await;
                }
                record(shared, &result).await;
                shared.failure.lock().clear();
                if !former.is_empty() {
                    sleep(OVERLAP).await;
                }
                drop(former);
                prune(shared, last.insert(result), keep).await;
                pause = PAUSE_MIN;
            }
            Err(error) => {
                tracing::error!("the backup to {} has failed: {error}", plan.url);
                *shared.failure.lock() = error.to_string();
                // The store may be full of backups that have expired meanwhile.
                if let Some(last) = &last {
                    prune(shared, last, keep).await;
                }
                sleep(pause).await;
                pause = (pause * 2).min(BASE_PAUSE_MAX).min(every);
            }
        }
    }
}

/// Keeps writing the log of a series. Returns if that is not in the store, or damaged.
async fn continue_log(
    shared: Arc<Shared>,
    url: String,
    name: SeriesName,
    mut first: Option<Running>,
) {
    let mut pause = PAUSE_MIN;
    loop {
        let began = Instant::now();
        let running = async {
            if let Some(running) = first.take() {
                return Ok(running);
            }
            let store: Store = shared.product.view(true).await?.claim(&url).await?;
            Running::resume(&shared, &store, name.clone()).await
        };
        let error = match running.await {
            Ok(mut running) => running.failure().await,
            Err(error) => error,
        };
        tracing::error!("the continuous backup to {url} is interrupted: {error}");
        *shared.failure.lock() = error.to_string();
        if matches!(error, BackupError::Damaged { .. }) {
            return;
        }
        pause = if began.elapsed() > LOG_PAUSE_MAX { PAUSE_MIN } else { pause };
        sleep(pause).await;
        pause = (pause * 2).min(LOG_PAUSE_MAX);
    }
}
