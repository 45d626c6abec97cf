//! Backups of the data, as operators order and see them.

use std::time::Duration;

use codis_backup::Retries;
use codis_backup::capture::{View, shortened_retention};
use codis_problems::{Notes as _, Problem, Reason, problem};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_service::config::Period;
use pb::command::Change;
use tokio::time::timeout;
use tonic::metadata::MetadataMap;
use tonic::{Request, Status};

use super::change;
use super::groups::not_fit;
use crate::clock::time_text;
use crate::server::backups::overdue_since;
use crate::server::refused;
use crate::server::serving::Serving;

/// How long a store may take to answer when an operator names it.
const STORE_TIMEOUT: Duration = Duration::from_secs(8);

/// A continuous backup that lags by more than this is a problem, in milliseconds.
const LAG_MS_MAX: u64 = 30_000;

pub(super) async fn create(
    serving: &Serving,
    request: Request<api::CreateBackupRequest>,
) -> Result<api::Changed, Status> {
    let (metadata, _, api::CreateBackupRequest { call, order }) = request.into_parts();
    let order = order.unwrap_or_default();
    with_store(serving, (&metadata, call), &order.url.clone(), Change::BackupOrder(order)).await
}

pub(super) async fn schedule(
    serving: &Serving,
    request: Request<api::ScheduleBackupsRequest>,
) -> Result<api::Changed, Status> {
    let (metadata, _, api::ScheduleBackupsRequest { call, schedule }) = request.into_parts();
    let schedule = schedule.unwrap_or_default();
    let url = schedule.url.clone();
    with_store(serving, (&metadata, call), &url, Change::BackupSchedule(schedule)).await
}

/// Reports the backups that a schedule would delete, or delete earlier than the present one.
pub(super) async fn check_schedule(
    serving: &Serving,
    request: Request<api::ScheduleBackupsRequest>,
) -> Result<api::Changed, Status> {
    let Some(new) = request.into_inner().schedule.filter(|it| !it.url.is_empty()) else {
        return Ok(api::Changed::default());
    };
    let change = Change::BackupSchedule(new.clone());
    let found = serving.node.read(move |it| {
        it.after(&change).map(|_| it.data().backups.as_ref().and_then(|it| it.schedule.clone()))
    });
    let old = found.await?.map_err(refused::by_rule)?;
    let lost =
        from_store(serving, &new.url, shortened_retention(old.as_ref(), &new, &brief())).await?;
    Ok(api::Changed::default().with_notes(lost.map(|lost| {
        let (url, keep) = (&new.url, Period::from_secs(new.keep_s).in_days());
        problem!(BackupsExpire { url, keep, count: lost.expired, total: lost.scheduled })
    })))
}

pub(super) fn brief() -> Retries {
    Retries { limit: Retries::BRIEF, ..Retries::default() }
}

/// The result of work on a store that an operator has named.
async fn from_store<T>(
    serving: &Serving,
    url: &str,
    work: impl Future<Output = codis_backup::Result<T>>,
) -> Result<T, Status> {
    let done = timeout(STORE_TIMEOUT, work).await;
    let done = done.unwrap_or_else(|_| Err(format!("{url} does not answer").into()));
    let member = serving.node.id();
    done.map_err(|error| not_fit(serving, format!("on member {member}: {error}")))
}

/// Makes a change if the leader can use the store that it names.
async fn with_store(
    serving: &Serving,
    (metadata, call): (&MetadataMap, Option<api::Call>),
    url: &str,
    change: Change,
) -> Result<api::Changed, Status> {
    // The rules are checked before the store is.
    let checked = change.clone();
    let found = serving.node.read(move |it| (it.after(&checked).map(drop), View::of(it.data())));
    let (checked, view) = found.await?;
    match checked {
        // The call may be a retry, which the change recognises.
        Err(refusal) if refusal.code == pb::RefusalCode::LimitReached => {}
        Err(refusal) => return Err(refused::by_rule(refusal)),
        Ok(()) if url.is_empty() => {}
        Ok(()) => drop(from_store(serving, url, view.claim(url, &brief())).await?),
    }
    let mut changed = change::with(serving, metadata, call, change).await?;
    if url.starts_with("file:") && serving.node.members().borrow().addresses.len() > 1 {
        changed.note(problem!(BackupFolderOfLeader { url }));
    }
    Ok(changed)
}

pub(super) async fn get(
    serving: &Serving,
    _: Request<api::GetBackupsRequest>,
) -> Result<api::BackupStatus, Status> {
    let backups = std::sync::Arc::clone(&serving.backups);
    Ok(serving.node.read(move |state| backups.status(state.data())).await?)
}

/// The problem of the schedule, if it has one.
pub(super) fn problems(status: &api::Status) -> Vec<Problem> {
    let of_schedule = |status: &api::BackupStatus| {
        let stored = status.stored.as_ref()?;
        let (url, work) = (&stored.schedule.as_ref()?.url, status.scheduled.as_ref()?);
        let reason = match (work.trouble.as_str(), work.groups_left) {
            ("", 0) => "it is under way".to_owned(),
            ("", left) => format!("{left} of {} groups still need a snapshot", work.groups),
            (trouble, _) => trouble.to_owned(),
        };
        let lag_ms = status.lag_ms.filter(|_| stored.last_scheduled.is_some());
        if let Some(lag_ms) = lag_ms.filter(|lag_ms| *lag_ms > LAG_MS_MAX) {
            Some(problem!(BackupLags {
                url,
                seconds: lag_ms / 1000,
                reason: Reason::quote(reason)
            }))
        } else if let Some(due_ms) = overdue_since(status) {
            Some(problem!(BackupOverdue {
                url,
                since: time_text(due_ms),
                reason: Reason::quote(reason)
            }))
        } else {
            (!work.trouble.is_empty())
                .then(|| problem!(BackupHeldUp { url, reason: Reason::quote(reason) }))
        }
    };
    let backups = status.backups.iter().filter(|_| !super::problems::is_standby(status));
    let restored = backups.clone().filter_map(|it| of_restored(it.stored.as_ref()?));
    backups.filter_map(of_schedule).chain(restored).collect()
}

/// The note on a schedule that nobody has confirmed since it was restored.
pub(super) fn of_restored(stored: &pb::Backups) -> Option<Problem> {
    let pb::BackupSchedule { url, keep_s, .. } =
        stored.schedule.as_ref().filter(|it| it.is_restored)?;
    Some(problem!(BackupScheduleRestored { url, keep: Period::from_secs(*keep_s).in_days() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_continuous_backup_that_lags_by_more_than_30_s_is_a_problem() {
        let found = |lag_ms| {
            let schedule =
                pb::BackupSchedule { every_s: 3600, continuous: true, ..Default::default() };
            let last =
                pb::BackupResult { unix_ms: codis_backup::moment::now(), ..Default::default() };
            let stored = pb::Backups {
                schedule: Some(schedule),
                last_scheduled: Some(last),
                ..Default::default()
            };
            let (stored, scheduled) = (Some(stored), Some(api::BackupWork::default()));
            let backups = Some(api::BackupStatus {
                stored,
                scheduled,
                lag_ms: Some(lag_ms),
                ..Default::default()
            });
            let found = problems(&api::Status { backups, ..Default::default() });
            found.into_iter().map(|problem| problem.code).collect::<Vec<_>>()
        };
        assert_eq!([found(30_000), found(30_001)], [vec![], vec!["BackupLags"]]);
    }
}
