//! The list of running operations, with what only the leader knows about them.

use std::collections::BTreeMap;
use std::sync::Arc;

use codis_problems::{Code, Phrase, Problem, Reason, english, phrase, problem};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_state::operations::{self, Kind, Operation, Phase};
use codis_state::settings::{self, Setting};
use pb::command::Change;
use pb::import_change::Step;
use tonic::{Request, Status};

use super::change;
use crate::server::backups::Backups;
use crate::server::imports::Renewals;
use crate::server::serving::Serving;

/// How many operations of each kind are listed. Those with an obstacle come first.
const KIND_MAX: usize = 20;

/// How many of the operations that one waits for are named.
const AWAITED_MAX: usize = 5;

/// What the leader knows beyond the state.
pub(super) struct LeaderFacts {
    moves: api::Moves,
    plan_waits: Vec<Problem>,
    backups: Arc<Backups>,
    renewals: Arc<Renewals>,
    failed_jobs: BTreeMap<&'static str, String>,
}

impl LeaderFacts {
    pub(super) fn of(serving: &Serving) -> Self {
        let plan_waits = serving.shape.lock().waits.clone();
        Self {
            moves: serving.servers.moves(),
            plan_waits,
            backups: Arc::clone(&serving.backups),
            renewals: Arc::clone(&serving.renewals),
            failed_jobs: serving.node.failed_jobs(),
        }
    }

    pub(super) fn list(self, data: &pb::State) -> api::Operations {
        let running = operations::running(data);
        let mut listed = Vec::new();
        for same in running.chunk_by(|one, next| one.kind == next.kind) {
            let mut same = Vec::from_iter(same.iter().map(|it| (it, self.obstacles(data, it))));
            same.sort_by_key(|(it, obstacles)| (obstacles.is_empty(), it.phase == Phase::Queued));
            for (operation, obstacles) in same.into_iter().take(KIND_MAX) {
                let awaited = operation.awaited((data, &running)).take(AWAITED_MAX);
                listed.push(api::Operation {
                    kind: operation.kind.name().to_owned(),
                    phase: operation.phase.name().to_owned(),
                    text: english(&operation.name()),
                    phrase: Some(operation.name()),
                    gids: operation.scope.groups.clone(),
                    slots: codis_state::ranges(operation.scope.slots.iter().copied()),
                    id: operation.id(),
                    progress: self.progress(data, operation),
                    awaits: awaited.map(Operation::name).collect(),
                    obstacles,
                });
            }
        }
        let failed_jobs = self.failed_jobs.into_iter();
        api::Operations {
            omitted: u32::try_from(running.len() - listed.len()).unwrap_or(u32::MAX),
            operations: listed,
            failed_jobs: failed_jobs.map(|(name, error)| (name.to_owned(), error)).collect(),
        }
    }

    fn source(&self, operation: &Operation) -> Option<&api::MoveSource> {
        self.moves.sources.iter().find(|source| operation.scope.groups.first() == Some(&source.gid))
    }

    fn backup(&self, data: &pb::State) -> Option<api::BackupWork> {
        self.backups.status(data).ordered
    }

    fn progress(&self, data: &pb::State, operation: &Operation) -> Option<Phrase> {
        match operation.kind {
            _ if operation.phase == Phase::Queued => None,
            Kind::Move => self.source(operation).filter(|it| it.keys_total > 0).map(|it| {
                phrase!(ProgressOfMove {
                    count: it.keys_moved,
                    total: it.keys_total,
                    group: it.gid
                })
            }),
            Kind::Maintenance => {
                let until = data.maintenances.get(&operation.subject)?.until_unix_ms;
                Some(phrase!(ProgressOfMaintenance { time: crate::clock::time_text(until) }))
            }
            Kind::Backup => self.backup(data).filter(|it| it.groups > 0).map(|it| {
                let count = it.groups.saturating_sub(it.groups_left);
                phrase!(ProgressOfBackup { count, total: it.groups })
            }),
            _ => {
                let count = self.renewals.keys(operation.scope.import.as_ref()?.token)?;
                Some(phrase!(ProgressOfImport { count }))
            }
        }
    }

    fn obstacles(&self, data: &pb::State, operation: &Operation) -> Vec<Problem> {
        let groups = &operation.scope.groups;
        let is_paused = settings::flag(data, Setting::MigrationDisabled);
        let about = |code: Code, groups: &[u32]| {
            let is_there = |it: &Problem| it.subject.iter().any(|it| groups.contains(&it.gid));
            let found = self.moves.problems.iter().filter(|it| code.is_of(it) && is_there(it));
            Vec::from_iter(found.cloned())
        };
        match operation.kind {
            Kind::Move | Kind::Rules if is_paused => vec![problem!(QueuePaused {})],
            Kind::Move => {
                let failure = |slot: &u32| {
                    let action = data.slots[*slot as usize].action.as_ref()?;
                    Some((*slot, action.failure_code.as_ref()?))
                };
                let failed = operation.scope.slots.iter().filter_map(failure);
                let mut found = about(Code::TargetFull, &groups[..1]);
                // The others would repeat it.
                if !found.is_empty() {
                    return found;
                }
                found.extend(self.source(operation).and_then(|source| source.problem.clone()));
                found.extend(failed.clone().next().map(|(first, reason)| {
                    problem!(MovesFailed { count: failed.count(), first, reason })
                }));
                found
            }
            Kind::Sweep | Kind::RulesSweep => about(Code::OldCopiesKept, groups),
            Kind::Rules => {
                let changes = data.placement.iter().flat_map(|placement| &placement.change);
                let failures = changes.filter_map(|change| change.failure_code.as_ref());
                failures.map(|reason| problem!(PlacementPending { reason })).collect()
            }
            Kind::Plan => self.plan_waits.clone(),
            Kind::Backup => {
                let work = self.backup(data).filter(|work| !work.trouble.is_empty());
                let url = &operation.subject;
                Vec::from_iter(
                    work.map(|it| {
                        problem!(BackupHeldUp { url, reason: Reason::quote(&it.trouble) })
                    }),
                )
            }
            _ => operation.scope.import.iter().filter_map(interrupted).collect(),
        }
    }
}

/// The problem of an import or a restore that was interrupted.
pub(super) fn interrupted(import: &pb::Import) -> Option<Problem> {
    let pb::Import { source, id, .. } = import;
    import.is_interrupted.then(|| match import.is_restore {
        true => problem!(RestoreInterrupted { source, id }),
        false => problem!(ImportInterrupted { source, id }),
    })
}

pub(super) async fn list(
    serving: &Serving,
    _: Request<api::ListOperationsRequest>,
) -> Result<api::Operations, Status> {
    let facts = LeaderFacts::of(serving);
    Ok(serving.node.read(move |state| facts.list(state.data())).await?)
}

pub(super) async fn change_import(
    serving: &Serving,
    request: Request<api::ChangeImportRequest>,
) -> Result<api::Changed, Status> {
    let (metadata, _, api::ChangeImportRequest { call, change, keys }) = request.into_parts();
    let change = change.unwrap_or_default();
    let token = change.import.as_ref().map_or(0, |import| import.token);
    serving.renewals.note(token, keys);
    let is_running = move |state: &codis_state::State| {
        state.data().imports.iter().any(|it| it.token == token && !it.is_interrupted)
    };
    if change.step() == Step::Renew && serving.node.read(is_running).await? {
        return Ok(api::Changed::default());
    }
    change::with(serving, &metadata, call, Change::ImportChange(change)).await
}
