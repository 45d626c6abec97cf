//! Syncs: a server becomes a replica of its group's master, and the master's data replaces its own.
//!
//! Each group runs one sync at a time. The order of a sync on the servers is the epoch of the state
//! that was read just before. The master gets the order first, and the replica receives it with the
//! data. So once the sync is over, no former leader can change the replica. A promotion that begins
//! later has a newer epoch.
//!
//! Some syncs first save the server's data. If the leader cannot store it, the server is kept.

use std::time::Duration;

use codis_conventions::shell::word;
use codis_problems::{Code, Reason, reason};
use codis_proto::meta::v1 as pb;
use pb::command::Change;
use tokio::time::{Instant, sleep};

use super::Context;
use super::failover::decide::roles::foreign;
use super::failover::decide::sync::{SyncStep, decide};
use super::failover::gate::{Expendable, Objection};
use super::failover::group::Group;
use super::failover::{act, observe};
use super::server::{Guard, Marks, Masters, NotSaved, Observation, Polled, ServerError};
use crate::failover::inquiry;
use crate::leader::member::{IDLE_MAX, Lost, Member};
use crate::timeouts;

/// How often to check a server that is being filled.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// The pause after the state has refused to begin a sync.
const REFUSED_PAUSE: Duration = Duration::from_secs(1);

/// The next thing to do in a group.
enum Task {
    /// Begin the next sync.
    Begin { address: String, order: u64 },
    /// Continue the running sync.
    Run(Box<Running>),
}

/// A running sync, as recorded in the state.
struct Running {
    group: Group,
    server: pb::Server,
    order: u64,
}

impl Task {
    fn of(state: &pb::State, id: u32) -> Option<Task> {
        let group = state.groups.get(&id)?;
        let syncs = group.servers.iter().filter_map(|server| Some((server, server.sync?)));
        // The running sync, or else the first one that is waiting.
        let (server, sync) = syncs.min_by_key(|(_, sync)| (!sync.running, sync.order))?;
        let address = server.address.clone();
        if sync.running {
            let (group, server) = (Group::of(state, id)?, server.clone());
            return Some(Task::Run(Box::new(Running { group, server, order: sync.order })));
        }
        group.promotion.is_none().then_some(Task::Begin { address, order: sync.order })
    }
}

/// What a leader knows about a sync beyond the state.
struct Attempt {
    order: u64,
    /// The server has been told to follow the master.
    told: bool,
    /// This leader has saved the server's data.
    is_saved: bool,
    /// The last progress of the server, and when it was made.
    progress: (Option<u64>, Option<u64>, bool),
    since: Instant,
    /// The last failure.
    failure: Reason,
}

impl Attempt {
    fn new(order: u64) -> Attempt {
        let failure = reason!(CannotConnect {});
        Attempt {
            order,
            told: false,
            is_saved: false,
            progress: (None, None, false),
            since: Instant::now(),
            failure,
        }
    }

    /// Records whether the server has made progress since the last check.
    fn note(&mut self, seen: &Observation, master: Option<&Polled>) {
        let info = &seen.info.replication;
        let progress = (info.sync_left_bytes, info.data_offset(), seen.is_copying());
        // A transfer does not always show its progress. Redis ends it if the master sends nothing.
        let is_copying = seen.is_copying() || seen.is_loading();
        // It may have to wait for another snapshot to end.
        let is_stalled = |it: &Polled| it.problem.iter().any(|it| Code::SnapshotStalled.is_of(it));
        let master = master.filter(|master| !is_stalled(master)).and_then(Polled::answer);
        let is_queued = self.told && master.is_some_and(|master| master.is_filling(seen));
        if progress != self.progress || is_copying || is_queued {
            self.progress = progress;
            self.since = Instant::now();
        }
    }
}

/// Drives the syncs of a group one after the other, until there are none.
pub(super) async fn drive<M: Member, S: Masters>(
    context: &Context<M, S>,
    id: u32,
) -> Result<(), Lost> {
    let mut attempt: Option<Attempt> = None;
    loop {
        let task = context.member.read_linearizable(move |state| Task::of(state, id)).await?;
        let running = match task {
            None => return Ok(()),
            Some(Task::Begin { address, order }) => {
                let change = pb::GroupSyncAdvance { address, order };
                // Refused if the state has changed meanwhile, or while a server has two addresses.
                if context.member.step(Change::GroupSyncAdvance(change), 0).await?.is_err() {
                    pause(context, id).await?;
                }
                continue;
            }
            Some(Task::Run(running)) => running,
        };
        let attempt = match &mut attempt {
            Some(attempt) if attempt.order == running.order => attempt,
            other => other.insert(Attempt::new(running.order)),
        };
        if let Some(ended) = turn(context, &running, attempt).await? {
            let failure_code = ended.err().map(Into::into);
            let (address, order) = (running.server.address, running.order);
            let change = pb::GroupSyncFinish { address, order, failure_code, ..Default::default() };
            let _ = context.member.step(Change::GroupSyncFinish(change), 0).await?;
        } else {
            sleep(LOOK_EVERY).await;
        }
    }
}

/// Waits for [`REFUSED_PAUSE`], or until the group is to get another master.
async fn pause<M: Member, S: Masters>(context: &Context<M, S>, id: u32) -> Result<(), Lost> {
    let until = Instant::now() + REFUSED_PAUSE;
    loop {
        let applied = context.member.applied();
        let promotes = move |state: &pb::State| {
            state.groups.get(&id).is_none_or(|group| group.promotion.is_some())
        };
        let left = until.saturating_duration_since(Instant::now());
        if left.is_zero() || context.member.read_stale(promotes).await? {
            return Ok(());
        }
        context.member.applied_beyond(applied, left).await;
    }
}

/// Checks the progress of a sync and takes the next step. `None` while it is running.
async fn turn<M: Member, S: Masters>(
    context: &Context<M, S>,
    running: &Running,
    attempt: &mut Attempt,
) -> Result<Option<Result<(), Reason>>, Lost> {
    let Running { group, server, .. } = running;
    let (mut facts, told) = (observe::begin(context), attempt.told);
    let step = inquiry::until(context, &mut facts, |facts| decide(group, server, told, facts));
    let step = step.await?;
    let seen = facts.server(&server.address).ok().and_then(|answer| answer.as_ref().ok());
    seen.inspect(|seen| attempt.note(seen, facts.poll().get(&group.master.address)));
    let objection = match (step, seen) {
        (Ok(SyncStep::Done), _) => return Ok(Some(Ok(()))),
        (Ok(SyncStep::Follow(expendable)), Some(seen))
            if server.sync.is_some_and(|it| it.saves_data)
                && !attempt.is_saved
                && seen.is_master() =>
        {
            // The server is told to follow in the next turn, after another look at the state.
            return Ok(save(context, running, &expendable, attempt).await?.map(Err));
        }
        (Ok(SyncStep::Follow(expendable)), Some(seen)) => {
            let followed = follow(context, running, &expendable, seen).await?;
            attempt.told |= followed.is_ok();
            followed.err()
        }
        (Ok(SyncStep::Detach(it)), _) => {
            let detached = context.servers.follow(it.process(), None, Guard::AtMost(group.epoch));
            detached.await.as_ref().err().map(Objection::from)
        }
        (step, _) => step.err(),
    };
    match objection {
        Some(Objection::Refuse(failure)) => return Ok(Some(Err(failure))),
        Some(Objection::Wait(failure)) => attempt.failure = failure,
        None => {}
    }
    let patience = timeouts::sync_without_progress(attempt.told);
    let stuck = attempt.since.elapsed() >= patience;
    Ok(stuck.then(|| {
        Err(reason!(NoProgress { time: format!("{patience:?}"), reason: attempt.failure }))
    }))
}

/// Saves the server's data, unless its sync ends first. Returns the reason if that has failed.
async fn save<M: Member, S: Masters>(
    context: &Context<M, S>,
    Running { group, server, order }: &Running,
    expendable: &Expendable,
    attempt: &mut Attempt,
) -> Result<Option<Reason>, Lost> {
    let saved = tokio::select! {
        biased;
        ended = end(&context.member, group.id, *order) => return ended.map(|()| None),
        saved = context.servers.save(expendable.process()) => saved,
    };
    (attempt.is_saved, attempt.since) = (saved.is_ok(), Instant::now());
    match saved {
        Ok(()) => Ok(None),
        Err(NotSaved::Server(reason)) => Ok(Some(reason!(SaveInterrupted { reason }))),
        Err(NotSaved::Leader(reason)) => {
            let (group, quoted) = (group.id, word(&server.address));
            let why = reason!(KeptUnsaved { reason, group, quoted });
            let kept_code = [(server.address.clone(), why.clone().into())].into();
            let seen = pb::ServersSeen { kept_code, ..Default::default() };
            let _ = context.member.step(Change::ServersSeen(seen), 0).await?;
            Ok(Some(why))
        }
    }
}

/// Waits until a sync no longer runs.
async fn end(member: &impl Member, id: u32, order: u64) -> Result<(), Lost> {
    let runs = move |state: &pb::State| match Task::of(state, id) {
        Some(Task::Run(running)) => running.order == order,
        Some(Task::Begin { .. }) | None => false,
    };
    loop {
        let applied = member.applied();
        if !member.read_stale(runs).await? {
            return Ok(());
        }
        member.applied_beyond(applied, IDLE_MAX).await;
    }
}

/// Writes the order on the master, and makes the server follow it.
async fn follow<M: Member, S: Masters>(
    context: &Context<M, S>,
    Running { group, server, .. }: &Running,
    expendable: &Expendable,
    seen: &Observation,
) -> Result<Result<(), Objection>, Lost> {
    let (address, master, order) = (&server.address, &group.master.address, group.epoch);
    let held = match context.servers.raise(master, Marks { fence: 0, order }).await {
        Ok(held) => held,
        Err(error) => return Ok(Err((&error).into())),
    };
    // Barriers may have written newer fences since the state was read.
    let now = context.member.read_linearizable(|state| state.epoch).await?;
    let of_others = foreign(master, group.id, held, now);
    let marks = seen.marks.unwrap_or_default();
    if let Some(problem) = of_others.or_else(|| foreign(address, group.id, marks, now)) {
        return Ok(Err(Objection::Refuse(problem.into())));
    }
    let followed = async {
        if !server.has_followed && server.deposed.is_none() && seen.is_master() {
            context.servers.forget_ticks(address).await?;
        }
        // The state was read just before, and said that this sync is running.
        act::follow(context, expendable, Guard::AtMost(order)).await.map(drop)
    };
    Ok(followed.await.map_err(|error: ServerError| (&error).into()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use codis_problems::problem;

    #[tokio::test(start_paused = true)]
    async fn a_sync_that_waits_for_a_snapshot_has_no_deadline_unless_that_snapshot_hangs() {
        let seen = Observation::with_fields("role:slave tcp_port:2");
        let master = Observation::with_fields("role:master slave0:ip=b,port=2,state=wait_bgsave");
        let stalled =
            problem!(SnapshotStalled { role: "master", server: "a:1", group: 1, seconds: 50 });
        let mut attempt = Attempt { told: true, ..Attempt::new(1) };
        for (problem, idle_s) in [(None, 0), (Some(stalled), 100)] {
            tokio::time::advance(Duration::from_secs(100)).await;
            attempt.note(&seen, Some(&Polled { problem, ..master.clone().into() }));
            assert_eq!(attempt.since.elapsed().as_secs(), idle_s);
        }
    }
}
