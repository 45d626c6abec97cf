//! Event counters for the metrics page.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use codis_problems::{Problem, Reason, ToReason as _, problem, reason};
use codis_proto::meta::v1 as pb;
use parking_lot::Mutex;
use pb::command::Change;
use tokio::sync::broadcast::error::RecvError;
use tokio::task::JoinSet;

use crate::clock::time_text;
use codis_raft::node::{Event, Node};

/// Changes of the state since this process started.
#[derive(Debug, Default)]
pub(super) struct Counters {
    /// All changes.
    pub(super) changes: AtomicU64,
    /// Those that record proxies' acknowledgements.
    pub(super) acks: AtomicU64,
    /// Those that made another server the master because the old one had failed.
    pub(super) failovers: AtomicU64,
    /// Each group's latest failover.
    latest: Mutex<BTreeMap<u32, Failover>>,
}

/// How long a failover is news.
const NEWS: Duration = Duration::from_secs(3600);

/// The steps of a failover, with their times as unix timestamps in milliseconds.
type Steps = Vec<(&'static str, u64)>;

#[derive(Debug)]
struct Failover {
    target: String,
    reason: Reason,
    steps: Steps,
    heard: Instant,
}

impl Failover {
    fn is_over(&self) -> bool {
        self.steps.last().is_some_and(|(step, _)| ["ended", "aborted"].contains(step))
    }

    /// What happened and when.
    fn problem(&self, group: u32) -> Problem {
        let began = self.steps.first().map_or(0, |(_, at)| *at);
        let before = |later: Option<Reason>, (step, at): &(&str, u64)| {
            let ms = at.saturating_sub(began);
            let step = match *step {
                "prepared" => reason!(Prepared {}),
                "switched" => reason!(Switched {}),
                "ended" => reason!(Ended {}),
                _ => reason!(Aborted {}),
            };
            Some(match later {
                Some(steps) => reason!(EarlierStep { step, ms, steps }),
                None => reason!(LastStep { step, ms }),
            })
        };
        let steps = self.steps.iter().skip(1).rfold(None, before);
        let steps = steps.unwrap_or_else(|| reason!(NoStepYet {}));
        let (successor, time) = (&self.target, time_text(began));
        problem!(Failover { group, successor, time, steps, reason: self.reason })
    }
}

impl Counters {
    /// Counts until `tasks` is dropped.
    pub(super) fn start(node: &Node, tasks: &mut JoinSet<()>) -> Arc<Self> {
        let counters = Arc::new(Self::default());
        let (counting, mut events) = (Arc::clone(&counters), node.events());
        tasks.spawn(async move {
            loop {
                match events.recv().await {
                    Ok(event) => counting.count(&event),
                    Err(RecvError::Lagged(missed)) => {
                        counting.changes.fetch_add(missed, Ordering::Relaxed);
                    }
                    Err(RecvError::Closed) => return,
                }
            }
        });
        counters
    }

    fn count(&self, event: &Event) {
        let Event::Accepted(accepted) = event else { return };
        self.changes.fetch_add(1, Ordering::Relaxed);
        if matches!(accepted.command.change, Some(Change::ProxyAck(_))) {
            self.acks.fetch_add(1, Ordering::Relaxed);
        }
        let now = accepted.command.time_unix_ms;
        let mut latest = self.latest.lock();
        let mut next = |group: &u32, step| {
            // Planned promotions have the same steps, but no failover before them.
            if let Some(failover) = latest.get_mut(group).filter(|failover| !failover.is_over()) {
                failover.steps.push((step, now));
            }
        };
        match &accepted.command.change {
            Some(Change::GroupFailover(change)) => {
                self.failovers.fetch_add(1, Ordering::Relaxed);
                let (target, reason) = (change.target.clone(), change.reason_code.to_reason());
                let (steps, heard) = (vec![("began", now)], Instant::now());
                latest.insert(change.group, Failover { target, reason, steps, heard });
            }
            Some(Change::GroupPromoteAdvance(change)) => match change.step() {
                pb::PromoteStep::Finished => next(&change.group, "switched"),
                _ => next(&change.group, "prepared"),
            },
            Some(Change::GroupPromoteFinish(change)) => next(&change.group, "ended"),
            Some(Change::GroupPromoteAbort(change)) => next(&change.group, "aborted"),
            Some(Change::GroupRemove(change)) => drop(latest.remove(&change.group)),
            _ => {}
        }
    }

    /// The steps of each group's latest failover, by group.
    pub(super) fn steps(&self) -> BTreeMap<u32, Steps> {
        let latest = self.latest.lock();
        latest.iter().map(|(group, failover)| (*group, failover.steps.clone())).collect()
    }

    /// The failovers of the last hour.
    pub(super) fn news(&self) -> Vec<Problem> {
        let latest = self.latest.lock();
        let news = latest.iter().filter(|(_, failover)| failover.heard.elapsed() < NEWS);
        news.map(|(group, failover)| failover.problem(*group)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use codis_raft::node::Accepted;

    #[test]
    fn each_step_of_a_failover_is_reported_with_its_time() {
        let counters = Counters::default();
        let happens = |time_unix_ms, change| {
            let change = Some(change);
            let command = pb::Command { time_unix_ms, change, ..pb::Command::default() };
            counters.count(&Event::Accepted(Arc::new(Accepted { index: 1, epoch: 1, command })));
        };
        let (target, reason) = ("b:2".to_owned(), "it is down".to_owned());
        let step = |step: pb::PromoteStep| {
            let step = step.into();
            Change::GroupPromoteAdvance(pb::GroupPromoteAdvance {
                group: 7,
                step,
                epoch: 1,
                ..Default::default()
            })
        };
        happens(500, step(pb::PromoteStep::Prepared));
        assert!(counters.news().is_empty(), "a planned promotion");
        let began = pb::GroupFailover {
            group: 7,
            target,
            reason_code: Some(Reason::quote(reason).into()),
            ..Default::default()
        };
        happens(1_000, Change::GroupFailover(began));
        let words = counters.news().pop().expect("a failover").text;
        assert!(words.contains("group 7 to b:2 began at 1970-01-01T00:00:01Z (still"), "{words}");
        happens(1_020, step(pb::PromoteStep::Prepared));
        happens(1_050, step(pb::PromoteStep::Finished));
        let end = pb::GroupPromoteFinish { group: 7, epoch: 1, ..Default::default() };
        happens(1_300, Change::GroupPromoteFinish(end));
        happens(9_000, step(pb::PromoteStep::Prepared));
        let words = counters.news().pop().expect("a failover").text;
        let steps = "(prepared after 20 ms, switched after 50 ms, ended after 300 ms). ";
        assert!(
            words.ends_with(&format!("{steps}Why its master was replaced: it is down")),
            "{words}"
        );
        assert_eq!(counters.steps()[&7].len(), 4);
        happens(9_500, Change::GroupRemove(pb::GroupRemove { group: 7 }));
        assert!(counters.steps().is_empty(), "its metrics leave with the group");
    }
}
