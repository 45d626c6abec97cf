//! Promotions: a replica becomes the master of its group, and no acknowledged write is lost.
//!
//! The steps, and what each leader may do, are in `state/promotion.rs`. E is the promotion's epoch.
//!
//! 1. *Preparing.* No keys move to or from the group any more. The leader waits for its own moves,
//!    and the servers refuse the moves of older leaders. Proxies acknowledge E, and all others are
//!    fenced off. After that no client command is in flight to the group.
//! 2. *Prepared* is committed. Meanwhile the order E is written on the previous master, after the
//!    last write of any client. Replication keeps the order of writes, so a target that has
//!    received it has everything before it. The previous master's stream is then stopped, and the
//!    target gets the rest too: see [`catch_up`].
//! 3. The target stops following **if its order is exactly E**. The target itself checks this, in
//!    one transaction.
//! 4. The target gets the *final order* E+1, which only a master accepts. From then on,
//!    neither this promotion nor an older change can make it follow again.
//! 5. *Finished* is committed: the topology names the target. Its tick is raised, and the other
//!    servers are made to follow it. So whoever has its writes has a later tick than the rest.
//! 6. Clients are *released* when those servers have their links. So these resume from the backlog,
//!    and the first write has replicas.
//!
//! Clients wait meanwhile, so each step is one round trip. The servers are read, and the leadership
//! is checked, while an earlier step waits.
//!
//! **A new leader** may find in Prepared a target that still follows, and continues at step 2. Or
//! the target is a master with order E or E+1. Such a target has all data. The order E has existed
//! only since the barrier was passed, and reached the target from the previous master. Clients
//! of that master have been waiting ever since, or the promotion would not be in Prepared. So the
//! leader continues at step 4. A master *without* that order was not made by the reconciler, which
//! leaves it alone.
//!
//! **Rollback** while preparing is to abort. In Prepared, a target that has stopped following is
//! never made to follow again by this promotion: if it answers, going on is just as quick. If it
//! does not answer, and may have been told to stop, the promotion is aborted and a sync of the
//! target begins. The sync makes it follow when it answers again. The previous master then gets a
//! newer order, so that the target refuses a delayed command of the promotion. A command that
//! arrives before that leaves a replica that does not follow. That is detected, and no write is
//! lost, because the clients are back on the previous master.
//!
//! **A master that cannot write** to its disk may accept no key. Its marks are raised in their
//! copies only, and the target must reach the offset that it reports after the barrier. A new
//! leader cannot tell that, and rolls the promotion back.
//!
//! **A failover** uses the same steps, without the previous master: see [`previous`] and
//! [`donor`]. A master that is about to exit has [`shutdown`].
//!
//! **The fence.** The new master must hold every fence that the state mentions. It gets the state's
//! own epoch S, which is at least as high as all of them, and Finished is proposed only for a
//! topology at epoch S. So every proxy that knows the new master has a topology newer than S. The
//! run of the new master's process is admitted as well (`redis/admission.rs`), because the run that
//! it replicated is that of the previous master.

mod catch_up;
mod donor;
mod follow;
mod previous;
mod shutdown;
mod view;

use std::collections::BTreeSet;
use std::mem::take;
use std::time::Duration;

use codis_problems::{Reason, reason};
use codis_proto::meta::v1 as pb;
use futures_util::FutureExt as _;
use futures_util::future::OptionFuture;
use pb::command::Change;
use pb::promotion::Phase;
use tokio::time::{Instant, sleep, timeout_at};

use super::failover::act;
use super::failover::decide::lineage::first_tick;
use super::failover::gate::{Admission, Superseded};
use super::moves::Shut;
use super::server::{Guard, Marks, Masters, Observation, ServerError, Servers};
use crate::fence::barriers;
use crate::leader::member::{AttemptError, Lost, Member};
use crate::leader::problems::About;
use crate::server::findings::Finding;
use crate::server::recency::Recency;
use crate::timeouts::Wait;
use crate::{Context, poll};
use catch_up::{Stream, catch_up, check_both, end_stream, keep_movers_off, look_at_both};
use view::View;

/// How often to check the target while it catches up.
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// What a leader knows about a promotion beyond the state.
struct Attempt {
    epoch: u64,
    began: Instant,
    deadline: Instant,
    is_failover: bool,
    /// Both servers were checked, before clients have to wait for long.
    checked: bool,
    /// The target may have been told to stop following.
    told: bool,
    /// No keys move to or from the previous master any more.
    without_movers: bool,
    /// The previous master has answered and been fenced, so its last write may still arrive. Always
    /// true except in a failover.
    has_previous: bool,
    /// How often [`donor::connect`] has extended the deadline.
    donor_steps: u8,
    stream: Stream,
    /// Another leader may have stopped it.
    may_find_pause: bool,
    /// The answers of the servers while this leader committed Finished.
    inspected: Vec<(String, Observation)>,
    /// The tick of the new master has been raised, and these servers follow it.
    has_tick: bool,
    attached: BTreeSet<String>,
    /// The leader's term.
    term: u64,
    fencing: barriers::Fencing,
}

impl Attempt {
    fn new(view: &View, term: u64) -> Attempt {
        Attempt {
            epoch: view.epoch,
            began: Instant::now(),
            deadline: Instant::now() + view.barrier.length,
            is_failover: view.is_failover,
            checked: false,
            told: false,
            without_movers: false,
            has_previous: !view.is_failover,
            donor_steps: 0,
            stream: match view.is_failover {
                true => Stream::Unstoppable,
                false => Stream::Flowing,
            },
            may_find_pause: true,
            inspected: Vec::new(),
            has_tick: false,
            attached: BTreeSet::new(),
            term,
            fencing: barriers::Fencing::default(),
        }
    }

    /// Whether the last write of a master that is being replaced may still reach the target.
    fn waits_for_last_write(&self, view: &View) -> bool {
        let limit = view.distance.barrier(Wait::Usual.length() * 2).min(view.barrier.length);
        self.has_previous && self.began.elapsed() < limit / 2
    }

    /// Waits for a server's answer for as long as clients may wait. Those of a failover have no
    /// master to return to, so only a silent server ends that wait.
    async fn in_time<T>(
        &self,
        call: impl Future<Output = Result<T, ServerError>>,
    ) -> Result<T, Reason> {
        if self.is_failover {
            return call.await.map_err(|error| Reason::from(&error));
        }
        let until = self.deadline.max(Instant::now() + Wait::Doubtful.length());
        match timeout_at(until, call).await {
            Ok(Ok(value)) => Ok(value),
            Ok(Err(error)) => Err(Reason::from(&error)),
            Err(_) => Err(reason!(PastDeadline {})),
        }
    }
}

/// Drives the promotion of a group to its end. Returns at once if there is none.
pub(super) async fn drive<M: Member, S: Masters>(
    context: &Context<M, S>,
    id: u32,
    term: u64,
) -> Result<(), Lost> {
    let mut attempt: Option<Attempt> = None;
    let mut shut = None;
    loop {
        let applied = context.member.applied();
        // Each command that changes a role has a check of its own.
        let view = context.member.read_stale(move |state| View::of(state, id)).await?;
        let Some(mut view) = view else { return Ok(()) };
        // Clients would wait for it at the start of a planned promotion, which checks meanwhile.
        let is_checked_later = !view.is_failover && matches!(view.phase, Phase::Preparing(_));
        if attempt.is_none() && !is_checked_later && !is_current(context, &view).await? {
            continue;
        }
        view.measure(context.servers.timeouts());
        // Held to the end, because moves must check again which server is the master.
        let shut = shut.get_or_insert_with(|| context.exclusion.shut(id));
        let fresh = || Attempt::new(&view, term);
        let attempt = match &mut attempt {
            Some(attempt) if attempt.epoch == view.epoch => attempt,
            other => other.insert(fresh()),
        };
        attempt.deadline = attempt.deadline.max(attempt.began + view.barrier.length);
        let failed = match view.phase {
            Phase::Preparing(_) => preparing(context, &view, attempt, (shut, applied)).await?,
            Phase::Prepared(_) => prepared(context, &view, attempt, shut).await?,
            Phase::Finished(pb::promotion::Finished { holds_clients: true }) => {
                release(context, &view, attempt).await?;
                None
            }
            Phase::Finished(_) => {
                finished(context, &view, attempt).await?;
                None
            }
        };
        if let Some(reason) = failed {
            abort(context, &view, attempt, reason).await?;
        }
    }
}

/// Waits for the barrier. The result is the reason to abort the promotion, if any.
async fn preparing<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    attempt: &mut Attempt,
    (shut, applied): (&Shut<'_>, u64),
) -> Result<Option<Reason>, Lost> {
    if !attempt.checked {
        if view.shutdown {
            if let Some(reason) = shutdown::prepare(context, view).await? {
                return Ok(Some(reason));
            }
        } else if view.is_failover {
            previous::acknowledged(&context.member, view, Wait::Urgent).await;
            let is_fenced = previous::fence_previous(context, view).await;
            if !is_fenced && !view.cut_off && view.servers.acks > 0 {
                previous::cut_off_replicas(context, view).await;
            }
            attempt.has_previous = is_fenced && !view.cut_off;
        } else {
            let (both, is_current) =
                tokio::join!(look_at_both(context, view, attempt), is_current(context, view));
            if !is_current? {
                return Ok(None);
            }
            let fit = both.and_then(|(master, target)| {
                attempt.may_find_pause =
                    master.has(Finding::StreamStopped) || master.has(Finding::NoUsers);
                check_both(view, &master, &target)?;
                view.refuse_clock_ahead(&master, &target)?;
                view.refuse_too_new(&master, &target, &context.polled())?;
                view.refuse_too_small(&master, &target)
            });
            if let Err(reason) = fit {
                return Ok(Some(reason));
            }
            // A failure is tried again in Prepared.
            let _ = keep_movers_off(context, view, attempt, shut).await;
        }
        attempt.checked = true;
    }
    if view.barrier.is_over() {
        return prepare(context, view, attempt).await.map(|()| None);
    }
    let left = attempt.deadline.saturating_duration_since(Instant::now());
    let (means, mut fencing) =
        ((&context.member, &context.servers, &sleep), take(&mut attempt.fencing));
    let next = prepare(context, view, attempt).map(drop);
    let failed =
        barriers::bring_about(means, &view.barrier, left, &mut fencing, applied, next).await;
    attempt.fencing = fencing;
    failed
}

/// Proposes Prepared, once the barrier is passed. The previous master's stream ends meanwhile.
async fn prepare<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    attempt: &mut Attempt,
) -> Result<(), Lost> {
    let ended = async {
        if attempt.stream == Stream::Flowing && attempt.without_movers {
            // A failure is tried again in Prepared.
            let _ = end_stream(context, view, attempt).await;
        }
    };
    tokio::join!(biased; advance(context, step(view, pb::PromoteStep::Prepared), 0), ended)
        .0
        .map(drop)
}

/// Lets the target catch up and stop following. The result is the reason to abort the promotion, if
/// any.
async fn prepared<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    attempt: &mut Attempt,
    shut: &Shut<'_>,
) -> Result<Option<Reason>, Lost> {
    // A donor that has become a master could not be chosen as a donor again.
    if view.cut_off && !attempt.told && attempt.donor_steps == 0 {
        let reason = previous::reconnected(context, view).await;
        if reason.is_some() {
            // The next attempt compares all replicas again.
            return Ok(reason);
        }
    }
    let reason = match hand_over(context, view, attempt, shut).await {
        Ok(()) => return Ok(None),
        Err(AttemptError::Lost(lost)) => return Err(lost),
        Err(AttemptError::Failed(reason)) => reason,
    };
    if Instant::now() >= attempt.deadline {
        return Ok(Some(reason));
    }
    sleep(LOOK_EVERY).await;
    Ok(None)
}

/// Makes one attempt at the whole handover.
async fn hand_over<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    attempt: &mut Attempt,
    shut: &Shut<'_>,
) -> Result<(), AttemptError> {
    let previous = async {
        match attempt.has_previous && view.donor.is_none() {
            true => attempt.in_time(context.servers.observe(&view.previous)).await,
            false => Err(reason!(NoAnswer { server: view.previous })),
        }
    };
    let seen = attempt.in_time(context.servers.inspect(&view.target));
    let (seen, previous, is_current) = tokio::join!(seen, previous, is_current(context, view));
    if !is_current? {
        return Ok(());
    }
    // Another leader may have told a target that does not answer to stop following.
    attempt.told |= seen.is_err();
    let seen = seen?;
    if view.donor.is_some() && !view.is_detached(&seen) && seen.order() != view.epoch {
        donor::connect(context, view, attempt).await?;
        let (donor, target) = look_at_both(context, view, attempt).await?;
        catch_up(context, view, attempt, (&donor, &target)).await?;
        return Err(reason!(CatchingUp { server: view.target }).into());
    }
    let admission = Admission::of_chosen(&view.target, &seen, (&view.target_run, view.data))?;
    if view.is_detached(&seen) {
        // It had stopped following by itself, so the last write has not reached it.
        attempt.has_previous &= !view.is_failover || attempt.told || seen.order() == view.epoch;
    } else {
        keep_movers_off(context, view, attempt, shut).await?;
        let caught_up = match (&view.donor, previous) {
            (Some(_), _) => {
                view.refuse_incomplete(&seen)?;
                Ok(Guard::Exactly(view.epoch))
            }
            (None, Ok(previous)) => catch_up(context, view, attempt, (&previous, &seen)).await,
            (None, Err(reason)) => Err(reason),
        };
        let guard = match caught_up {
            Ok(guard) => guard,
            Err(reason) if !view.is_failover || attempt.waits_for_last_write(view) => {
                return Err(reason.into());
            }
            Err(_) => {
                attempt.has_previous = false;
                Guard::AtMost(view.epoch)
            }
        };
        attempt.told = true;
        attempt.in_time(context.servers.follow(admission.process(), None, guard)).await?;
    }
    name_target(context, view, attempt, &admission).await
}

/// Whether the promotion is still in its phase. Fails unless this member is the leader.
async fn is_current<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
) -> Result<bool, Lost> {
    let asked = Instant::now();
    let now = context.member.read_linearizable(view.in_same_phase()).await?;
    context.servers.timeouts().majority.note(asked.elapsed());
    Ok(now.is_some())
}

/// Gives the final order to the target, which has stopped following, and makes it the master.
async fn name_target<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    attempt: &mut Attempt,
    admission: &Admission,
) -> Result<(), AttemptError> {
    let Some(view) = context.member.read_stale(view.in_same_phase()).await? else { return Ok(()) };
    let marks = Marks { fence: view.state_epoch, order: view.final_order() };
    attempt.in_time(act::admit(context, admission, view.group, marks)).await?;
    // An operator or a sentinel has chosen it, and nobody knows what the previous master had.
    let is_unchecked = view.data == Recency::Empty && !attempt.has_previous;
    let (poll, after) = (context.polled(), admission.seen().keys_of_clients());
    // The keys of a restarted master do not show what the group had.
    let before = poll.get(&view.previous).filter(|it| it.last.unix_ms > 0);
    let before = before.filter(|it| it.last.is_admitted || is_unchecked);
    let keys = before.map(|it| pb::KeyCounts { before: it.last.keys_of_clients(), after });
    let last = pb::GroupPromoteAdvance {
        unchecked_tick: is_unchecked.then_some(admission.seen().tick),
        keys,
        is_cache: !admission.seen().may_persist() && view.servers.is_volatile(&poll),
        // Servers that cannot be paused take up to a second to connect, which clients would feel.
        holds_clients: !view.is_failover
            && (attempt.stream != Stream::Unstoppable || admission.seen().min_replicas().is_some()),
        ..step(&view, pb::PromoteStep::Finished)
    };
    let inspected = OptionFuture::from(last.holds_clients.then(|| follow::inspect(context, &view)));
    let (is_named, inspected) = tokio::join!(advance(context, last, view.state_epoch), inspected);
    if is_named? {
        attempt.inspected = inspected.unwrap_or_default();
        let View { group, target, previous, .. } = view;
        context.problems.set(About::Unprotected(target.clone()), None);
        context.problems.set(About::Link(target.clone()), None);
        let ms = attempt.began.elapsed().as_millis();
        tracing::info!("{target} serves group {group} in place of {previous}, after {ms} ms");
    }
    Ok(())
}

fn step(view: &View, step: pb::PromoteStep) -> pb::GroupPromoteAdvance {
    let (group, epoch, step) = (view.group, view.epoch, step.into());
    pb::GroupPromoteAdvance { group, epoch, step, ..Default::default() }
}

/// Proposes a step of the promotion, for a topology at `expect_epoch` (0 for any). Returns whether
/// it was made.
async fn advance<M: Member, S: Servers>(
    context: &Context<M, S>,
    change: pb::GroupPromoteAdvance,
    expect_epoch: u64,
) -> Result<bool, Lost> {
    // Refused if the state has moved on meanwhile: the caller checks again.
    Ok(context.member.step(Change::GroupPromoteAdvance(change), expect_epoch).await?.is_ok())
}

/// Aborts the promotion.
async fn abort<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    attempt: &Attempt,
    reason: Reason,
) -> Result<(), Lost> {
    let View { group, epoch, target, previous, .. } = view;
    tracing::warn!("the promotion of {target} in group {group} is aborted: {reason}");
    let change = pb::GroupPromoteAbort {
        group: *group,
        epoch: *epoch,
        reason_code: Some(reason.clone().into()),
        ..Default::default()
    };
    // Another leader may have stopped the stream.
    let resumed = async {
        if !view.is_failover {
            act::resume_stream(context, previous).await;
        }
    };
    let aborted = context.member.step(Change::GroupPromoteAbort(change), 0);
    let Ok(outcome) = tokio::join!(aborted, resumed).0? else {
        // The promotion went on after all.
        return Ok(());
    };
    if !matches!(view.phase, Phase::Prepared(_)) {
        return Ok(());
    }
    if view.is_failover {
        // The next check of the group decides which server has more data.
        return Ok(());
    }
    // Clients are served again, so nothing is urgent from here on.
    let marks = Marks { fence: 0, order: outcome.epoch };
    if let Err(error) = context.servers.raise(previous, marks).await {
        tracing::warn!("after the promotion of {target} was aborted: {error}");
    }
    if let Some(target) =
        Superseded::of_aborted(&view.promotion, &view.target_run).filter(|_| attempt.told)
    {
        act::begin_sync(context, &target).await?;
    }
    Ok(())
}

/// Raises the tick of the new master. If that master fails soon, the tick tells the servers that
/// have followed it from those that have not. The promotion must be certain first: after an abort,
/// the target would seem to have more data than the servers that follow the previous master.
async fn raise_tick<M, S: Masters>(context: &Context<M, S>, view: &View, attempt: &mut Attempt) {
    if std::mem::replace(&mut attempt.has_tick, true) {
        return;
    }
    let raised = async {
        // The data of a restarted master is compared first, see `reconcile`.
        let seen = match attempt.inspected.iter().find(|(address, _)| *address == view.target) {
            Some((_, seen)) => Some(seen.clone()),
            None => context.servers.observe(&view.target).await.ok(),
        };
        if let Some(seen) = seen.filter(|seen| seen.is_master() && seen.is_admitted) {
            let raise = (seen.stored_run_id(), first_tick(&seen).max(seen.tick + 1));
            context.servers.check_health(&view.target, Some(raise)).await;
        }
    };
    // If it is gone too, the next failover must not wait for long. Otherwise its supervision raises
    // the tick about a second later.
    let _ = context.servers.timeouts().unless_silent(&view.target, Wait::Doubtful, raised).await;
}

/// Lets clients go on, once the servers that answer have their links to the new master.
async fn release<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    attempt: &mut Attempt,
) -> Result<(), Lost> {
    let until = attempt.deadline.max(Instant::now() + view.distance.attachment());
    let inspected = attempt.inspected.clone();
    let attached = follow::answering(context, view, &inspected, until);
    // No client writes before both have ended.
    attempt.attached = tokio::join!(biased; attached, raise_tick(context, view, attempt)).0?;
    attempt.inspected.clear();
    advance(context, step(view, pb::PromoteStep::Released), 0).await.map(drop)
}

/// Makes the other servers follow the new master, as far as they answer.
async fn finished<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    attempt: &mut Attempt,
) -> Result<(), Lost> {
    raise_tick(context, view, attempt).await;
    let follow::Left { not_following, absent } =
        follow::all(context, view, &attempt.attached).await?;
    // So that nobody sees the old roles. If it fails, this member is no longer the leader, and the
    // step below fails too.
    let _ = poll::now(context).await;
    let (group, epoch) = (view.group, view.epoch);
    let change = pb::GroupPromoteFinish {
        group,
        epoch,
        not_following_code: not_following,
        absent,
        ..Default::default()
    };
    // Refused if another leader has already done so.
    let _ = context.member.step(Change::GroupPromoteFinish(change), 0).await?;
    Ok(())
}
