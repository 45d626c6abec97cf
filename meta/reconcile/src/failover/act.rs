//! The executor: carries out what the rules have decided. It decides nothing itself.
//!
//! Before it changes who may use a master, it reads the state again (linearizable). So a former
//! leader cannot act on a group that has moved on.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use codis_problems::{Problem, Reason, ToReason as _, problem, reason};
use codis_proto::meta::v1 as pb;
use codis_state::recovery;
use codis_state::version::V7;
use futures_util::future::join_all;
use pb::command::Change;
use tokio::time::Instant;

use super::decide::choice::Successor;
use super::gate::{Admission, Expendable, Superseded};
use super::group::Group;
use super::memory::Note;
use crate::leader::member::{Lost, Member};
use crate::leader::problems::About;
use crate::server::identity;
use crate::server::{Guard, Marks, Masters, ProcessAt, Processes, Repair, ServerError};
use crate::timeouts::Wait;
use crate::{Context, fence};

/// The minimum time between two occasions on which a member gives up leadership because it alone
/// cannot reach a master.
const STEP_DOWN_EVERY: Duration = Duration::from_secs(60);

/// Something to do in a group. Actions that can destroy data carry the evidence of the gate.
#[derive(Debug, Clone)]
#[allow(clippy::large_enum_variant, reason = "a pass has few actions, and runs them at once")]
pub(crate) enum Action {
    /// Sets or clears a problem that `status` shows.
    Report(About, Option<Problem>),
    Log(String),
    Remember(Note),
    /// Adds what a restarted master has lost to the list of losses.
    RecordLoss(pb::MasterRestarted),
    /// Lets replicas and proxies use the master in its current run.
    Admit(Admission),
    /// The same for a master that serves clients already.
    Readmit(Admission),
    /// Corrects the setup of the server at this address.
    Repair(String, Repair),
    /// Raises the marks on the master.
    Renew(Marks),
    /// Lets the stream of a server go on, which a promotion has left stopped.
    ResumeStream(String),
    /// Cuts all replicas off from the master. The rules then decide again.
    CutOff,
    /// Begins a failover. If the replicas were cut off before the choice, `cut_off` has the run ids
    /// of those for which that has succeeded, by address.
    FailOver {
        successor: Successor,
        cut_off: Option<BTreeMap<String, String>>,
        reason: Reason,
    },
    /// Begins a failover that loses no write, because the master shuts down and still answers.
    HandOver(Successor),
    /// Stops a restarted master from following another server. Its data is compared next.
    Detach {
        run_id: String,
    },
    /// Lets another member lead.
    StepDown,
    /// Makes proxies check that the master's run is admitted.
    Guard,
    /// Tells proxies whether it is useless to wait for a failover.
    Strand(bool),
    /// Shuts all proxies out of a former master. Only if that succeeds, `then` follows.
    Fence {
        address: String,
        then: Vec<Action>,
    },
    Sync(Superseded),
    /// Makes a replica give up a connection that does not lead to its master's process.
    Reconnect(Superseded),
    /// Records that a former master keeps its data until an operator decides.
    Keep {
        address: String,
        why: Reason,
    },
    /// Ends the script that a former master still runs.
    EndScript(String),
    /// Protects a run of a replica, which reaches its master at `link`; or reports why not.
    Protect {
        address: String,
        run_id: String,
        link: Result<String, Reason>,
    },
}

/// What came of a pass's actions.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) notes: Vec<Note>,
    /// After [`Action::CutOff`]: the replicas that could not be cut off, with the reason.
    pub(crate) uncut: Option<BTreeMap<String, Reason>>,
}

/// Carries out actions in their order.
pub(crate) async fn run<M: Member, S: Masters>(
    context: &Context<M, S>,
    group: &Group,
    mut actions: Vec<Action>,
    outcome: &mut Outcome,
) -> Result<(), Lost> {
    actions.reverse();
    while let Some(action) = actions.pop() {
        match action {
            Action::Report(about, problem) => context.problems.set(about, problem),
            Action::Log(sentence) => tracing::warn!("{sentence}"),
            Action::Remember(note) => outcome.notes.push(note),
            Action::RecordLoss(restart) => record_loss(context, group, restart).await?,
            Action::Admit(admission) => {
                outcome.notes.extend(admit_master(context, group, &admission).await?);
            }
            Action::Readmit(admission) => {
                let marks = Marks { fence: group.fence, order: 0 };
                if let Err(error) = admit(context, &admission, group.id, marks).await {
                    tracing::debug!("replicas of group {} cannot reconnect: {error}", group.id);
                }
            }
            Action::Repair(address, what) => {
                if let Err(error) = repair(&context.servers, &address, what).await {
                    tracing::debug!("a server cannot be repaired: {error}");
                }
            }
            Action::Renew(marks) => {
                let (server, group) = (&group.master.address, group.id);
                let error = context.servers.raise(server, marks).await.err();
                let problem =
                    error.map(|reason| problem!(FenceNotRenewed { server, group, reason }));
                context.problems.set(About::Server(server.clone()), problem);
            }
            Action::ResumeStream(address) => resume_stream(context, &address).await,
            Action::CutOff => outcome.uncut = Some(cut_off(context, group, Wait::Urgent).await),
            Action::FailOver { successor, cut_off, reason } => {
                let how = pb::GroupFailover {
                    reason_code: Some(reason.into()),
                    cut_off: cut_off.is_some(),
                    compared: cut_off.unwrap_or_default(),
                    ..Default::default()
                };
                fail_over(context, group, successor, how).await?;
            }
            Action::HandOver(successor) => {
                let reason_code = Some(reason!(ShuttingDown {}).into());
                let how = pb::GroupFailover { reason_code, shutdown: true, ..Default::default() };
                fail_over(context, group, successor, how).await?;
            }
            Action::Detach { run_id } => detach(context, group, &run_id).await?,
            Action::StepDown => step_down(context).await,
            Action::Guard => {
                let seen = pb::ServersSeen { guarded: vec![group.id], ..Default::default() };
                record(context, Change::ServersSeen(seen)).await?;
            }
            Action::Strand(is_stranded) => {
                let stranded = [(group.id, is_stranded)].into();
                let seen = pb::ServersSeen { stranded, ..Default::default() };
                record(context, Change::ServersSeen(seen)).await?;
            }
            Action::Fence { address, then } => {
                let all = Processes::AllBut(BTreeSet::new());
                match fence::shut_out_of(&context.servers, &address, group.epoch, &all).await {
                    Ok(()) => actions.extend(then.into_iter().rev()),
                    Err(error) => tracing::warn!(
                        "{address} is back after a failover, and cannot be fenced yet: {error}"
                    ),
                }
            }
            Action::Sync(superseded) => {
                let ProcessAt { address, run_id } = superseded.process();
                outcome.notes.push(Note::Synced { address: address.into(), run_id: run_id.into() });
                begin_sync(context, &superseded).await?;
            }
            Action::Reconnect(it) => match context.servers.reconnect(it.process()).await {
                Ok(()) => tracing::info!("{} connects to its master again", it.process().address),
                Err(error) => tracing::debug!("a replica cannot be reconnected: {error}"),
            },
            Action::Keep { address, why } => {
                let kept_code = [(address, why.into())].into();
                let seen = pb::ServersSeen { kept_code, ..Default::default() };
                record(context, Change::ServersSeen(seen)).await?;
            }
            Action::EndScript(address) => end_script(context, group.id, address).await,
            Action::Protect { address, run_id, link } => {
                outcome.notes.extend(protect(context, group.id, (address, run_id), link).await);
            }
        }
    }
    Ok(())
}

/// Proposes a change. If it is refused, the state has moved on, and the next pass sees that.
async fn record<M: Member, S>(context: &Context<M, S>, change: Change) -> Result<(), Lost> {
    context.member.step(change, 0).await.map(drop)
}

/// Lets replicas join or leave the in-sync set.
pub(super) async fn change_in_sync<M: Member, S>(
    context: &Context<M, S>,
    change: pb::InSyncChange,
) -> Result<Vec<Note>, Lost> {
    let is_made = context.member.step(Change::InSyncChange(change.clone()), 0).await?.is_ok();
    let have_left = is_made && change.step() == pb::in_sync_change::Step::Leave;
    let note = |address: String| {
        let group = change.group;
        tracing::warn!("{address} has left the in-sync set of group {group}: it does not keep up");
        Note::Left(address)
    };
    Ok(change.replicas.keys().filter(|_| have_left).cloned().map(note).collect())
}

async fn record_loss<M: Member, S>(
    context: &Context<M, S>,
    group: &Group,
    restart: pb::MasterRestarted,
) -> Result<(), Lost> {
    // A group without slots has no data to lose. But slots in doubt may be its own.
    let id = group.id;
    let has_slots = move |state: &pb::State| {
        state.slots.iter().any(|it| it.group == id) || !recovery::in_doubt(state).is_empty()
    };
    let (Some(loss), true) = (&restart.loss, context.member.read_stale(has_slots).await?) else {
        return Ok(());
    };
    let pb::DataLoss { server, lag_ms, keys, .. } = loss;
    let extent = loss.extent().as_str_name();
    match restart.has_all_data {
        true => tracing::info!("the master {server} of group {id} was restarted with all its data"),
        false => {
            tracing::warn!(extent, lag_ms, ?keys, "the master {server} of group {id} was restarted")
        }
    }
    record(context, Change::MasterRestarted(restart)).await
}

/// Lets replicas and proxies use a master, and raises its marks. Fails if the server
/// has been restarted since the evidence was found.
pub(crate) async fn admit<M, S: Masters>(
    context: &Context<M, S>,
    admission: &Admission,
    group: u32,
    marks: Marks,
) -> Result<(), ServerError> {
    let run = (admission.seen().stored_run_id(), group);
    context.servers.admit(admission.address(), run, marks).await
}

/// Corrects a server's setup. Returns whether the server has accepted that.
pub(super) async fn repair(
    servers: &impl Masters,
    address: &str,
    repair: Repair,
) -> Result<bool, ServerError> {
    servers.repair(address, repair).await
}

/// Makes a server follow a master, which replaces its data. See [`crate::Servers::follow`].
pub(crate) async fn follow<M, S: Masters>(
    context: &Context<M, S>,
    server: &Expendable,
    guard: Guard,
) -> Result<bool, ServerError> {
    context.servers.follow(server.process(), Some(server.master()), guard).await
}

/// Lets the stream of a server go on. If that fails, its next poll leads to another attempt.
pub(crate) async fn resume_stream<M, S: Masters>(context: &Context<M, S>, address: &str) {
    if let Err(error) = context.servers.resume_stream(address).await {
        tracing::debug!("a replication stream cannot be resumed: {error}");
    }
}

/// Begins a sync, unless an operator has already started one.
pub(crate) async fn begin_sync<M: Member, S>(
    context: &Context<M, S>,
    server: &Superseded,
) -> Result<(), Lost> {
    let can_save = context.member.read_stale(|state| state.version >= V7).await?;
    let begin = pb::GroupSyncBegin {
        address: server.process().address.into(),
        run_id: server.process().run_id.into(),
        saves_data: server.saves_data && can_save,
    };
    record(context, Change::GroupSyncBegin(begin)).await
}

/// Cuts the replicas of a group off from their master, so that they confirm no more writes there.
/// Returns those that could not be cut off, with the reason.
pub(crate) async fn cut_off<M, S: Masters>(
    context: &Context<M, S>,
    group: &Group,
    wait: Wait,
) -> BTreeMap<String, Reason> {
    let cut = async |pb::Server { address, .. }: &pb::Server| {
        let cut = identity::cut_off(context, group.id, address);
        let error = context.servers.timeouts().within(address, wait, cut).await.err()?;
        Some((address.clone(), Reason::from(&error)))
    };
    join_all(group.replicas.iter().map(cut)).await.into_iter().flatten().collect()
}

/// The group as it is now, if it still has the same master and this member is the leader.
async fn unchanged<M: Member, S>(
    context: &Context<M, S>,
    group: &Group,
) -> Result<Option<Group>, Lost> {
    let (id, master) = (group.id, group.master.address.clone());
    context.member.read_linearizable(move |state| Group::led_by(state, id, &master)).await
}

async fn admit_master<M: Member, S: Masters>(
    context: &Context<M, S>,
    group: &Group,
    admission: &Admission,
) -> Result<Option<Note>, Lost> {
    // A former leader must not admit a master that the current leader is about to replace.
    let Some(Group { id, fence, .. }) = unchanged(context, group).await? else { return Ok(None) };
    let admitted = admit(context, admission, id, Marks { fence, order: 0 }).await;
    let problem = |reason: &ServerError| {
        problem!(MasterNotAdmitted { server: admission.address(), group: id, reason })
    };
    context.problems.set(About::Master(id), admitted.as_ref().err().map(problem));
    Ok(admitted.ok().map(|()| Note::Admitted(Box::new(admission.seen().clone()))))
}

async fn detach<M: Member, S: Masters>(
    context: &Context<M, S>,
    group: &Group,
    run_id: &str,
) -> Result<(), Lost> {
    let Some(now) = unchanged(context, group).await? else { return Ok(()) };
    let (server, group) = (&group.master.address, group.id);
    let process = ProcessAt { address: server, run_id };
    let error = context.servers.follow(process, None, Guard::AtMost(now.epoch)).await.err();
    let problem = error.map(|reason| problem!(MasterNotAdmitted { server, group, reason }));
    context.problems.set(About::Master(group), problem);
    Ok(())
}

async fn fail_over<M: Member, S: Masters>(
    context: &Context<M, S>,
    group: &Group,
    successor: Successor,
    how: pb::GroupFailover,
) -> Result<(), Lost> {
    let Some(now) = unchanged(context, group).await? else { return Ok(()) };
    let Successor { address: target, data, donor, loss, .. } = successor;
    let (tick, acks) = data.stored();
    let (id, master, reason) = (group.id, &group.master.address, how.reason_code.to_reason());
    let lag_ms = loss.and_then(|loss| loss.lag_ms).filter(|ms| *ms > 0);
    let lacks = lag_ms.map(|ms| format!("; any writes of about {} s are lost", ms.div_ceil(1000)));
    let lacks = lacks.unwrap_or_default();
    let said = format!("group {id}: {target} replaces its master {master}: {reason}{lacks}");
    let twice = problem!(SuccessorTwice { server: master, group: id, successor: target, reason });
    let (sync_steps, donor) = (group.sync_steps, donor.unwrap_or_default());
    let how = pb::GroupFailover { in_sync_revision: Some(group.in_sync.revision), ..how };
    let change =
        pb::GroupFailover { group: id, target, tick, acks, sync_steps, donor, loss, ..how };
    match context.member.step(Change::GroupFailover(change), now.epoch).await? {
        Ok(_) => {
            tracing::warn!("{said}");
            context.problems.set(About::Master(id), None);
        }
        Err(pb::RefusalCode::ServerTwice) => context.problems.set(About::Master(id), Some(twice)),
        // The group has changed meanwhile, and is checked again.
        Err(_) => {}
    }
    Ok(())
}

async fn step_down<M: Member, S>(context: &Context<M, S>) {
    {
        let mut last = context.stepped_down.lock();
        if last.is_some_and(|last| last.elapsed() < STEP_DOWN_EVERY) {
            return;
        }
        *last = Some(Instant::now());
    }
    context.member.step_down().await;
}

/// The script's client has been told that the server is lost.
async fn end_script<M, S: Masters>(context: &Context<M, S>, group: u32, address: String) {
    let stays = match context.servers.end_script(&address).await {
        Ok(()) => {
            tracing::warn!("ended the script that {address} ran when it was replaced");
            None
        }
        Err(reason) => Some(problem!(ScriptRunning { server: address, group, reason })),
    };
    context.problems.set(About::Script(address), stays);
}

async fn protect<M, S: Masters>(
    context: &Context<M, S>,
    group: u32,
    (address, run_id): (String, String),
    link: Result<String, Reason>,
) -> Option<Note> {
    let why = match link {
        Ok(link) => context.servers.protect(&address, &link).await.ok()?,
        Err(why) => Some(why),
    };
    let problem = |reason: &Reason| problem!(ReplicaUnprotected { server: address, group, reason });
    context.problems.set(About::Unprotected(address.clone()), why.as_ref().map(problem));
    Some(Note::Protected { address, run_id, failed: why.is_some() })
}
