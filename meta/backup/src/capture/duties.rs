//! Makes the backups that the replicated state asks for, and records their results there.

use super::run::Running;
use super::takeover::take_over;
use super::{Shared, View, retention};
use crate::{BackupError, Kind, Retries, Series, SeriesName, Store, moment};
use codis_proto::meta::v1 as pb;
use codis_service::backoff::Backoff;
use codis_service::clock;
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

/// The longest pause after a failure that has cost the servers nothing.
const HARMLESS_PAUSE_MAX: Duration = Duration::from_secs(10);

/// How often a store that fails is searched for expired backups.
const PRUNE_EVERY: Duration = Duration::from_secs(20);

/// How often the last scheduled backup is looked for in its store.
const WATCH_EVERY: Duration = Duration::from_secs(60);

/// A series with its first mark, which is still being written.
struct Made {
    running: Running,
    result: pb::BackupResult,
}

/// Why a series was not made.
struct Failed {
    error: BackupError,
    has_forked: bool,
}

impl From<BackupError> for Failed {
    fn from(error: BackupError) -> Self {
        Self { error, has_forked: false }
    }
}

/// Waits until no restore runs, or is left half done. Returns the newest state.
async fn after_restores(shared: &Shared, kind: Kind) -> crate::Result<View> {
    let say = |why: &str| {
        if kind != Kind::Manual {
            why.clone_into(&mut shared.failure.lock());
        }
    };
    loop {
        let view = shared.product.view(true).await?;
        let Some(why) = &view.restore else { return Ok(view) };
        say(why);
        sleep(PAUSE_MIN).await;
        say("");
    }
}

/// Writes a series up to its first mark. If that fails, its files are deleted.
async fn make(shared: &Arc<Shared>, url: &str, kind: Kind) -> Result<Made, Failed> {
    let before = after_restores(shared, kind).await?;
    if before.layout.owners().next().is_none() {
        return Err(BackupError::from("no group has slots".to_owned()).into());
    }
    let store = shared.claim(url, kind).await?;
    shared.after_clocks(|| clock::agreed().is_some()).await;
    if before.terms_before > 0 {
        // The same topology may have been restored before, with a clock that was ahead.
        for name in Series::names(&store).await? {
            shared.timelines.pass(&before, Series::read(&store, name).await?.writer);
        }
    }
    let series = SeriesName::new(moment::now(), kind);
    let mut running = Running::begin(shared, &store, series.clone()).await?;
    let made = async {
        let result = running.first_mark().await?;
        match shared.product.view(true).await?.restore_id_last == before.restore_id_last {
            true => Ok(result),
            false => Err(BackupError::RestoreBegun),
        }
    };
    match made.await {
        Ok(result) => {
            tracing::info!("the backup {} is complete", store.url(&result.series));
            Ok(Made { running, result: pb::BackupResult { url: url.to_owned(), ..result } })
        }
        Err(error) => {
            let has_forked = running.run.has_forked.load(Relaxed);
            running.end().await;
            // What stays is deleted after a later backup.
            let _ = retention::delete(&store.optional(), &series).await;
            let is_of_store =
                matches!(error, BackupError::Store { .. } | BackupError::Behind { .. });
            if has_forked && is_of_store && kind != Kind::Manual {
                shared.setback.note(&store, &error).await;
            }
            Err(Failed { error, has_forked })
        }
    }
}

async fn record(shared: &Shared, result: &pb::BackupResult) {
    loop {
        shared.unless_retired().await;
        let Err(error) = shared.product.record(result.clone()).await else { return };
        tracing::warn!("the result of a backup is not recorded yet: {error}");
        sleep(PAUSE_MIN).await;
    }
}

/// Deletes what the good backup `newest` makes needless. See [`retention::prune`].
async fn prune(shared: &Shared, newest: &pb::BackupResult, keep: Option<Duration>, count_min: u64) {
    let pruned = async {
        let store = match keep {
            Some(_) => shared.claim(&newest.url, Kind::Scheduled).await?,
            // The next single backup would wait for it, whatever its store is.
            None => Store::open(&newest.url, &Retries::default())?.optional(),
        };
        let is_running = |name: &SeriesName| shared.runs().iter().any(|run| run.series == *name);
        // One machine's clock is no evidence that a backup has expired.
        let is_certain = || clock::agreed().is_some_and(|it| it.is_certain);
        shared.after_clocks(is_certain).await;
        let keep = keep.filter(|_| is_certain());
        let oldest_ms = keep.map_or(0, |it| moment::now().saturating_sub(it.as_millis() as u64));
        retention::prune(&store, &newest.series, is_running, (oldest_ms, count_min)).await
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
            let store = shared.claim(url, name.kind).await?;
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
            Err(Failed { error, .. }) => {
                tracing::error!("the backup to {url} has failed: {error}");
                let (url, failure) = (url.clone(), error.to_string());
                pb::BackupResult { url, failure, unix_ms: moment::now(), ..Default::default() }
            }
        };
        record(&shared, &pb::BackupResult { id: *id, ..result.clone() }).await;
        if result.failure.is_empty() {
            prune(&shared, &result, None, 0).await;
        }
        shared.until(|view| view.backups.ordered.as_ref() != Some(order)).await;
    }
}

/// Whether a new schedule goes on with the snapshots and the log of the old one.
fn continues(new: &pb::BackupSchedule, old: &pb::BackupSchedule) -> bool {
    (&new.url, new.continuous) == (&old.url, old.continuous)
}

pub(super) async fn follow_schedules(shared: Arc<Shared>) {
    let mut url = String::new();
    loop {
        let view = shared.until(|view| view.backups.schedule.is_some()).await;
        let Some(plan) = &view.backups.schedule else { continue };
        // After a schedule has ended, a restore still needs to know how far its log went.
        if std::mem::replace(&mut url, plan.url.clone()) != plan.url {
            shared.newest.lock().take();
        }
        let is_same = |new: &pb::BackupSchedule| continues(new, plan);
        tokio::select! {
            biased;
            _ = shared.until(|view| !view.backups.schedule.as_ref().is_some_and(is_same)) => {}
            () = follow(&shared, plan.clone(), view.backups.last_scheduled.clone()) => {}
            () = keep_pruning(&shared) => {}
        }
        shared.failure.lock().clear();
        shared.setback.clear();
    }
}

/// Deletes expired backups after each base and each new schedule, and while the store fails,
/// because it may be full of them.
async fn keep_pruning(shared: &Shared) {
    let troubles = || {
        let mut all = Vec::from_iter(shared.runs().iter().map(|run| run.work().trouble));
        all.extend(shared.retried(Kind::Scheduled));
        all.push(shared.failure.lock().clone());
        all
    };
    let is_failing = || troubles().iter().any(|it| !it.is_empty());
    loop {
        let view = shared.view();
        let pb::Backups { schedule, last_scheduled, .. } = &view.backups;
        if let (Some(plan), Some(last)) = (schedule, last_scheduled) {
            let keep_s = if plan.is_restored { u64::MAX / 1000 } else { plan.keep_s };
            let count_min = retention::count_min((keep_s, plan.every_s), &troubles());
            prune(shared, last, Some(Duration::from_secs(keep_s)), count_min).await;
        }
        let fails = async {
            while !is_failing() {
                sleep(PAUSE_MIN).await;
            }
        };
        tokio::select! {
            () = async { sleep(PRUNE_EVERY).await; fails.await } => {}
            _ = shared.until(|view| view.backups.schedule != *schedule) => {}
            _ = shared.until(|view| view.backups.last_scheduled != *last_scheduled) => {
                if schedule.as_ref().is_some_and(|plan| plan.continuous) {
                    sleep(OVERLAP + PAUSE_MIN).await;
                }
            }
        }
    }
}

/// Makes a base whenever one is due. `last` is the previous one.
async fn follow(
    shared: &Arc<Shared>,
    mut plan: pb::BackupSchedule,
    mut last: Option<pb::BackupResult>,
) {
    let kind = if plan.continuous { Kind::Continuous } else { Kind::Scheduled };
    // It has one task, if any, which continues the last series.
    let mut log = JoinSet::new();
    if plan.continuous {
        let series = last.as_ref().and_then(|last| SeriesName::parse(&last.series));
        if let Some(series) = series.filter(|series| series.kind == kind) {
            log.spawn(continue_log(Arc::clone(shared), plan.url.clone(), series, None));
        }
    }
    let (mut pauses, mut pause) = (Backoff::new(PAUSE_MIN, BASE_PAUSE_MAX), Duration::ZERO);
    loop {
        let every = Duration::from_secs(plan.every_s);
        let due = async {
            sleep(std::mem::take(&mut pause).min(every)).await;
            shared.after_clocks(|| clock::agreed().is_some()).await;
            // A time in the future is no reason to wait for longer.
            let age_ms = last.as_ref().map(|last| moment::now().abs_diff(last.unix_ms));
            let left = every.saturating_sub(age_ms.map_or(every, Duration::from_millis));
            tokio::select! {
                () = sleep(left) => {}
                _ = log.join_next(), if plan.continuous => {}
                damage = until_lost(shared, last.as_ref()), if !plan.continuous => {
                    tracing::error!("the last backup is lost, so another one is made: {damage}");
                    *shared.failure.lock() = damage.to_string();
                }
            }
        };
        let is_set_again = |view: &View| {
            view.backups.schedule.as_ref().is_some_and(|it| *it != plan && continues(it, &plan))
        };
        let changed = tokio::select! {
            biased;
            view = shared.until(is_set_again) => view.backups.schedule.clone(),
            () = due => None,
        };
        if let Some(changed) = changed {
            plan = changed;
            shared.setback.clear();
            continue;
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
                record(shared, last.insert(result)).await;
                shared.failure.lock().clear();
                pauses.reset();
                if !former.is_empty() {
                    sleep(OVERLAP).await;
                }
            }
            Err(Failed { error, has_forked }) => {
                tracing::error!("the backup to {} has failed: {error}", plan.url);
                *shared.failure.lock() = error.to_string();
                // The setback spaces out the snapshots for a store that fails.
                let is_harmless = !has_forked || matches!(error, BackupError::Store { .. });
                pause = pauses.failed();
                if is_harmless {
                    pause = pause.min(HARMLESS_PAUSE_MAX);
                }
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
            shared.unless_retired().await;
            let takeover = take_over(&shared, &url, &name).await?;
            Ok(Running::resume(&shared, name.clone(), takeover))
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
