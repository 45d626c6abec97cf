//! Waits until the leader has reached the goal of `create`, `scale` or `apply`.

use super::Session;
use super::shape::LOOK_EVERY;
use crate::{Failure, output};
use codis_member::client::{Api, ClientError};
use codis_problems::{Code, Problem};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1::goal::Phase;
use codis_state::operations::Kind;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// Waits that are shorter than this are not mentioned.
const QUIET: Duration = Duration::from_secs(1);

/// The waits that may never end without an operator.
const OBSTACLES: [Code; 14] = [
    Code::AwaitsNewReplica,
    Code::StepRefused,
    Code::SpareSilent,
    Code::ServerHasKeys,
    Code::DrainedServerHasKeys,
    Code::ServerHasOnlyCopy,
    Code::ServerFollowsAnother,
    Code::ReplicaUnsynced,
    Code::AwaitsDeadServer,
    Code::SuccessorRemoved,
    Code::PlacementPending,
    Code::MovesAbandoned,
    Code::MovesFailed,
    Code::TargetFull,
];

/// An obstacle that returns within this time has lasted. It is absent while its step is retried.
const GAP_MAX: Duration = Duration::from_secs(10);

/// When each obstacle was seen first and last, by its code and its server.
#[derive(Default)]
struct Obstacles(BTreeMap<(String, String), (Instant, Instant)>);

impl Obstacles {
    /// Records the present waits, and returns an obstacle that has lasted for `limit`.
    fn lasting<'a>(
        &mut self,
        waits: &'a [Problem],
        now: Instant,
        limit: Duration,
    ) -> Option<&'a Problem> {
        self.0.retain(|_, (_, last)| now - *last <= GAP_MAX);
        let mut obstacles = waits.iter().filter(|it| OBSTACLES.iter().any(|code| code.is_of(it)));
        obstacles.find(|it| {
            let server = it.subject.as_ref().map(|subject| subject.server.clone());
            let key = (it.code.clone(), server.unwrap_or_default());
            let (first, last) = self.0.entry(key).or_insert((now, now));
            *last = now;
            !limit.is_zero() && now - *first >= limit
        })
    }
}

impl Session {
    /// Waits for the end of a goal. Ctrl-C ends the wait, but not the work.
    pub(super) async fn follow_goal(
        &mut self,
        number: u64,
        limit: Duration,
    ) -> Result<(), Failure> {
        let left = |why: String| {
            Failure::Said(format!(
                "{why}. The leader continues without this command: `codis-admin status` shows the \
                 progress. Keep all servers running"
            ))
        };
        tokio::select! {
            ended = self.follow_goal_to_the_end(number, limit) => {
                ended.map_err(|error| left(error.to_string()))?
            }
            _ = tokio::signal::ctrl_c() => Err(left("interrupted".to_owned())),
        }
    }

    async fn evicted(&mut self) -> Result<u64, ClientError> {
        Ok(self.client.call(api::GetMovesRequest {}, Api::get_moves).await?.keys_evicted)
    }

    /// Adds what holds up moves and rules to the waits for them.
    async fn with_causes(&mut self, mut waits: Vec<Problem>) -> Result<Vec<Problem>, ClientError> {
        let has = |code: Code| waits.iter().any(|it| code.is_of(it));
        if [Code::AwaitsMoves, Code::AwaitsOldCopies, Code::AwaitsRules].into_iter().any(has) {
            let kinds = [Kind::Move, Kind::Sweep, Kind::Rules, Kind::RulesSweep].map(Kind::name);
            let listed = self.operations().await?.operations.into_iter();
            waits
                .extend(listed.filter(|it| kinds.contains(&&*it.kind)).flat_map(|it| it.obstacles));
        }
        Ok(waits)
    }

    async fn follow_goal_to_the_end(
        &mut self,
        number: u64,
        limit: Duration,
    ) -> Result<Result<(), Failure>, ClientError> {
        let (began, mut said) = (Instant::now(), BTreeSet::new());
        let (mut obstacles, evicted) = (Obstacles::default(), self.evicted().await?);
        loop {
            let shape = self.shape().await?;
            let goal = shape.goal.clone().unwrap_or_default();
            let failed =
                |why: &str| Ok(Err(Failure::Said(format!("{why}: see `codis-admin status`"))));
            match goal.phase() {
                _ if goal.number != number => {
                    return failed("a later create, scale or apply has taken over the work");
                }
                Phase::Cancelled => return failed("the change was cancelled before its end"),
                Phase::Reached => {
                    // A new leader counts from 0.
                    let now = self.evicted().await?;
                    self.warn_of_evictions(now.checked_sub(evicted).unwrap_or(now));
                    if goal.amendments > 0 {
                        self.output.said(
                            "note: later commands have changed the plan, and stay in effect: see \
                             `codis-admin history`",
                        );
                    }
                    return Ok(self
                        .output
                        .line("codis.admin.v1.Shape", &shape, || output::shape::reached(&shape)));
                }
                Phase::Running if began.elapsed() < QUIET => {}
                Phase::Running => {
                    let waits = self.with_causes(shape.waits).await?;
                    if let Some(obstacle) = obstacles.lasting(&waits, Instant::now(), limit) {
                        return Ok(Err(Failure::Said(format!(
                            "the product cannot take this shape: {}\nThe leader keeps trying. \
                             Remove the cause and repeat the command, or run `codis-admin scale \
                             --cancel`",
                            output::problem(obstacle)
                        ))));
                    }
                    let mut waits: Vec<String> = waits.iter().map(output::problem).collect();
                    // Texts that differ only in their figures are one cause.
                    let cause = |text: &String| {
                        text.split(' ')
                            .filter(|word| word.parse::<f64>().is_err())
                            .collect::<String>()
                    };
                    waits.retain(|wait| said.insert(cause(wait)));
                    waits.iter().for_each(|wait| self.output.said(&format!("waiting: {wait}")));
                }
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use codis_problems::problem;

    #[test]
    fn only_an_obstacle_that_lasts_ends_the_wait() {
        let (silent, syncing) = (
            problem!(SpareSilent { server: "a:1" }),
            problem!(AwaitsReplica { server: "a:1", group: 1 }),
        );
        let ends = |wait: &Problem, seconds: &[u64], limit| {
            let (mut obstacles, began) = (Obstacles::default(), Instant::now());
            let (waits, limit) = ([wait.clone()], Duration::from_secs(limit));
            let mut times = seconds.iter().map(|it| began + Duration::from_secs(*it));
            times.any(|now| obstacles.lasting(&waits, now, limit).is_some())
        };
        assert!(ends(&silent, &[0, 6, 12, 20], 20));
        assert!(!ends(&silent, &[0, 6, 20, 26], 20), "it was gone for a while");
        assert!(!ends(&silent, &[0, 6, 12, 20], 0) && !ends(&syncing, &[0, 6, 12, 20], 20));
    }
}
