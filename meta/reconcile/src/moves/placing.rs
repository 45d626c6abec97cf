//! Puts new placement rules into force, for all keys at the same moment.
//!
//! This works like moving slots, except that keys leave several groups at once. Each group's keys
//! are copied to their place under the new rules, while clients still use them where they are. When
//! little is left in every group, proxies hold back the requests of all slots. Then the last copies
//! are made, and the rules take effect. The groups' own tasks remove what is left behind
//! ([`super::sweep`]).

use codis_problems::{Reason, reason};
use codis_service::backoff::Backoff;
use codis_state::reasons::is_stored;
use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use codis_proto::meta::v1 as pb;
use codis_state::placement_rules::{groups_of_slots, groups_with_slots};
use futures_util::future::{join, join_all};
use pb::PlacementStep as StepResult;
use pb::command::Change;

use super::backoff::Backoffs;
use super::copy::Copying;
use super::destinations::Destinations;
use super::exclusion::Moment;
use super::follow::Followers;
use super::misplaced::{Misplaced, slots_of_scripts};
use super::plan::{Placing, Plan};
use super::snapshot_history::SnapshotHistory;
use super::trouble::Trouble;
use super::{Member, Mover, Servers};
use crate::fence::barriers::Barrier;
use crate::leader::member::{IDLE_MAX, Lost};
use codis_client::Net;

/// The pause before a retry.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(30));

/// The pause before a retry after the state has changed.
const PAUSE: Duration = Duration::from_millis(5);

/// How long a finished group keeps its copies up to date before it checks whether the others have
/// finished.
const KEEP_UP: Duration = Duration::from_millis(10);

/// Fails if any result failed, with the most important error.
fn worst(results: Vec<Result<(), Trouble>>) -> Result<(), Trouble> {
    let problems = results.into_iter().filter_map(Result::err);
    let weight = |trouble: &Trouble| match trouble {
        Trouble::Lost(_) => 2,
        Trouble::Stale | Trouble::Untracked(_) => 0,
        _ => 1,
    };
    problems.max_by_key(weight).map_or(Ok(()), Err)
}

/// The latest receipt of each group. Fails if a group's receipts are of different processes.
fn latest(mut receipts: Vec<pb::Receipt>) -> Result<Vec<pb::Receipt>, Trouble> {
    receipts.sort_by_key(|receipt| (receipt.group, Reverse(receipt.offset)));
    receipts.dedup_by(|one, other| (one.group, &one.run_id) == (other.group, &other.run_id));
    let is_restarted = receipts.windows(2).any(|pair| pair[0].group == pair[1].group);
    if is_restarted { Err(Trouble::Stale) } else { Ok(receipts) }
}

/// The barrier before the rules take effect, if the change is still at it.
fn barrier_of(state: &pb::State, epoch: u64) -> Option<Barrier> {
    let at_it = Placing::of(state)?.barrier == epoch;
    at_it.then(|| Barrier::of(state, epoch, &groups_with_slots(state)))
}

/// Tells whether rules still change as planned. Slots that have begun to move since the plan was
/// made bring keys that must stay.
fn still_changes(placing: &Placing) -> impl Fn(&pb::State) -> bool + Clone + Send + use<> {
    let planned = Arc::clone(&placing.change);
    move |state| {
        Placing::is_wanted(state)
            && groups_of_slots(state) == planned.groups
            && state.slots.iter().all(|slot| slot.leftovers_at.is_empty())
    }
}

impl<M: Member, S: Servers, N: Net> Mover<'_, M, S, N> {
    /// Puts the pending rules into force.
    pub(super) async fn place(&self) -> Result<(), Lost> {
        let (mut backoffs, mut full) = (Backoffs::new(BACKOFF), None);
        let mut snapshots = SnapshotHistory::default();
        loop {
            let (applied, moment) = (self.member.applied(), self.exclusion.moment());
            let Some(placing) = self.member.read_linearizable(Placing::of).await? else {
                return Ok(());
            };
            if placing.barrier != 0 {
                // Another leader began this barrier.
                let reason = &reason!(BarrierInterrupted {});
                self.advance_placing(&placing, StepResult::RollBack, placing.barrier, Some(reason))
                    .await?;
                continue;
            }
            let now = self.net.now();
            let held = placing.held();
            if let Some(reason) = &held {
                self.note_placing(reason).await?;
            }
            if held.is_some() || backoffs.is_waiting(&(), now) {
                let next = backoffs.next(now).unwrap_or(IDLE_MAX).min(IDLE_MAX);
                self.member.applied_beyond(applied, next.max(PAUSE)).await;
                continue;
            }
            let followers = Followers::new();
            let attempt =
                self.try_to_place(&placing, &moment, full.take(), &followers, &mut snapshots);
            let tried = followers.alive_during(self.net, Box::pin(attempt)).await;
            snapshots.end_attempt(&tried);
            placing.sources.iter().for_each(|plan| self.board.leave(plan.source.group));
            match tried {
                Ok(()) => backoffs.reset(&()),
                Err(Trouble::Lost(lost)) => return Err(lost),
                Err(Trouble::Stale | Trouble::Untracked(_)) => self.net.sleep(PAUSE).await,
                Err(trouble) => {
                    backoffs.failed((), self.net.now());
                    self.note_placing(&Reason::from(&trouble)).await?;
                    full = trouble.is_full().then(|| Reason::from(&trouble));
                    if trouble.is_full()
                        && let Some(newest) = self.member.read_linearizable(Placing::of).await?
                    {
                        // Clients need the memory. An error shows again in the next attempt.
                        let _ = self.clear_destinations(&newest, &moment).await;
                    }
                }
            }
        }
    }

    /// `full` says which server had no room in the last attempt. It stays on show during this one.
    async fn try_to_place(
        &self,
        placing: &Placing,
        moment: &Moment,
        full: Option<Reason>,
        followers: &Followers<N::Connection>,
        snapshots: &mut SnapshotHistory,
    ) -> Result<(), Trouble> {
        self.clear_destinations(placing, moment).await?;
        // Slots may have moved since the plan was made. After the next step they no longer do.
        let holds = async || {
            let newest = self.member.read_linearizable(Placing::of).await?;
            Ok::<_, Lost>(newest.is_some_and(|newest| newest.change == placing.change))
        };
        if !holds().await?
            || self.advance_placing(placing, StepResult::Copy, 0, None).await?.is_none()
            || !holds().await?
        {
            return Err(Trouble::Stale);
        }
        if let Some(reason) = &full {
            self.note_placing(reason).await?;
        }
        let mut copies: Vec<Copying<'_, '_, M, S, N>> = Vec::new();
        let stop = Arc::new(AtomicBool::new(false));
        for plan in &placing.sources {
            let destinations = Destinations::of_change(plan.source.group, &placing.change);
            if !destinations.are_here() {
                self.board.enter(plan.source.group, &plan.source.address);
                self.board.doing(plan.source.group, &reason!(CopyingForRules {}));
                let mut copying =
                    Copying::begin(self, (plan, moment), destinations, followers, snapshots)
                        .await?;
                copying.stop = Arc::clone(&stop);
                copies.push(copying);
            }
        }
        let mut backoff = BACKOFF;
        loop {
            self.catch_up(&mut copies).await?;
            match self.enforce(placing, &mut copies).await {
                // The existing copies are still valid. Clients are served meanwhile.
                Err(Trouble::Unfit(why)) if copies.iter().all(Copying::is_whole) => {
                    tracing::warn!("placement rules are not in force yet: {why}");
                }
                ended => return ended,
            }
            let delay = backoff.failed();
            let kept = join_all(copies.iter_mut().map(|copying| copying.keep_up(delay)));
            let (kept, ()) = join(kept, self.net.sleep(delay)).await;
            worst(kept)?;
        }
    }

    /// Copies until little is left in every group.
    async fn catch_up(&self, copies: &mut [Copying<'_, '_, M, S, N>]) -> Result<(), Trouble> {
        let (all, ready) = (copies.len(), &AtomicUsize::new(0));
        let caught_up = join_all(copies.iter_mut().map(|copying| async move {
            let caught_up = async {
                copying.catch_up().await?;
                ready.fetch_add(1, Ordering::Relaxed);
                while ready.load(Ordering::Relaxed) < all {
                    copying.keep_up(KEEP_UP).await?;
                }
                match copying.take_blocked().into_values().next() {
                    Some(why) => Err(why),
                    None => Ok(()),
                }
            };
            let caught_up = caught_up.await;
            // The others stop as well.
            copying.stop.fetch_or(caught_up.is_err(), Ordering::Relaxed);
            caught_up
        }));
        worst(caught_up.await)
    }

    /// Removes the copies of earlier attempts, and brings misplaced keys to their owners.
    pub(super) async fn clear_destinations(
        &self,
        placing: &Placing,
        moment: &Moment,
    ) -> Result<(), Trouble> {
        self.refuse_shared_servers(placing).await?;
        let with_others = placing.sources.iter().filter(|plan| !plan.targets.is_empty());
        let cleared =
            join_all(with_others.map(|plan| self.clear_home(placing, plan, moment))).await;
        let mut all = Vec::new();
        worst(cleared.into_iter().map(|own| own.map(|own| all.push(own))).collect())?;
        let mut due = Vec::new();
        for (plan, mut misplaced) in placing.sources.iter().zip(all) {
            for owner in plan.targets.values() {
                let own =
                    misplaced.take(|slot| placing.change.groups[slot as usize] == owner.group);
                due.extend((!own.is_empty()).then_some((plan, [&plan.source, owner], own)));
            }
        }
        self.collect(moment, &due, still_changes(placing)).await
    }

    /// Fails if two groups use the same server: removing leftovers of one would delete data of the
    /// other.
    async fn refuse_shared_servers(&self, placing: &Placing) -> Result<(), Trouble> {
        let opened = placing.sources.iter().map(|plan| self.open(&plan.source));
        let opened: Result<Vec<_>, _> = join_all(opened).await.into_iter().collect();
        let mut links = opened?;
        links.sort_by(|one, other| one.run_id.cmp(&other.run_id));
        for later in 1..links.len() {
            let (before, after) = links.split_at_mut(later);
            before[later - 1].refuse_same_server(&mut after[0]).await?;
        }
        Ok(())
    }

    /// Removes the copies on one group. Returns the product's misplaced keys there that the change
    /// concerns.
    async fn clear_home(
        &self,
        placing: &Placing,
        plan: &Plan,
        moment: &Moment,
    ) -> Result<Misplaced, Trouble> {
        let (change, group) = (&placing.change, plan.source.group);
        let known = self.member.read_stale(move |state| slots_of_scripts(state, group)).await?;
        let is_data = |slot: u32| known.contains(&slot);
        let judge = |database, key: &[u8]| {
            let slot = change.before.place(database, key);
            if change.groups[usize::from(slot)] == group {
                return None;
            }
            let comes = change.group_after(database, key) == group;
            let is_concerned =
                change.before.slot(database, key) != change.after.slot(database, key);
            (comes
                || is_concerned && !placing.copying && (placing.is_lenient || is_data(slot.into())))
            .then_some((slot.into(), comes && placing.copying))
        };
        // Rules change only when no group has old copies of slots.
        let evidence = self.evidence_for_room(plan, &plan.source, &[]).await?;
        let means = (judge, still_changes(placing));
        let mut found = self.clear(plan, moment, (&plan.source, &evidence), means).await?;
        let unknown = found.take(|slot| !is_data(slot));
        match unknown.is_empty() {
            true => Ok(found),
            false => Err(Trouble::Unfit(unknown.of_unknown_origin(&plan.source))),
        }
    }

    /// Holds clients up, makes the last copies, and puts the rules into force.
    async fn enforce(
        &self,
        placing: &Placing,
        copies: &mut [Copying<'_, '_, M, S, N>],
    ) -> Result<(), Trouble> {
        let began = self.net.now();
        let epoch = self.advance_placing(placing, StepResult::Prepare, 0, None).await?;
        let epoch = epoch.ok_or(Trouble::Stale)?;
        let trouble = match self.at_placing_barrier(placing, copies, epoch, began).await {
            Ok(()) => {
                for copying in copies {
                    copying.hand_counts_over().await;
                }
                self.board.barrier(self.net.now().saturating_sub(began));
                return Ok(());
            }
            Err(Trouble::Lost(lost)) => return Err(lost.into()),
            Err(trouble) => trouble,
        };
        copies.iter_mut().for_each(|copying| copying.hurry(Duration::MAX));
        self.advance_placing(placing, StepResult::RollBack, epoch, Some(&Reason::from(&trouble)))
            .await?;
        Err(trouble)
    }

    async fn at_placing_barrier(
        &self,
        placing: &Placing,
        copies: &mut [Copying<'_, '_, M, S, N>],
        epoch: u64,
        began: Duration,
    ) -> Result<(), Trouble> {
        let over = &AtomicBool::new(false);
        let closing = async {
            let closed = self.close(began, move |state| barrier_of(state, epoch)).await;
            over.store(true, Ordering::Relaxed);
            closed
        };
        // Copying continues, so that little is left.
        let copying = join_all(copies.iter_mut().map(|copying| async move {
            // A server that hangs must not hold clients up for longer.
            copying.hurry(copying.deadline());
            while !over.load(Ordering::Relaxed) {
                copying.step().await?;
            }
            Ok(())
        }));
        let (closed, copied) = join(closing, copying).await;
        worst(copied)?;
        closed?;
        worst(join_all(copies.iter_mut().map(|copying| copying.finish(began))).await)?;
        // Only when all have finished, because this step makes the copies of large keys unusable
        // for another attempt.
        let concluded = join_all(copies.iter_mut().map(|copying| copying.conclude())).await;
        let mut receipts = Vec::new();
        worst(concluded.into_iter().map(|own| own.map(|own| receipts.extend(own))).collect())?;
        // Only now, because each server may be the target of any copy.
        worst(join_all(copies.iter_mut().map(|copying| copying.mark_handover())).await)?;
        let done = pb::PlacementAdvance {
            step: StepResult::Done.into(),
            phase_epoch: epoch,
            rules: placing.rules.clone(),
            receipts: latest(receipts)?,
            ..pb::PlacementAdvance::default()
        };
        let outcome = self.member.step(Change::PlacementAdvance(done), 0).await?;
        outcome.map(drop).map_err(|_| Trouble::Stale)
    }

    /// Records why the rules are not in force yet.
    pub(super) async fn note_placing(&self, reason: &Reason) -> Result<(), Lost> {
        let placing = self.member.read_linearizable(Placing::of).await?;
        if let Some(placing) =
            placing.filter(|placing| !is_stored(placing.failure.as_ref(), Some(reason)))
        {
            tracing::warn!("placement rules are not in force yet: {reason}");
            self.advance_placing(&placing, StepResult::Note, placing.barrier, Some(reason)).await?;
        }
        Ok(())
    }

    /// Takes a step, and returns the resulting epoch. `None` if the state refuses it because it has
    /// changed meanwhile.
    async fn advance_placing(
        &self,
        placing: &Placing,
        step: StepResult,
        phase_epoch: u64,
        reason: Option<&Reason>,
    ) -> Result<Option<u64>, Lost> {
        let change = pb::PlacementAdvance {
            step: step.into(),
            phase_epoch,
            reason_code: reason.cloned().map(Into::into),
            rules: placing.rules.clone(),
            ..pb::PlacementAdvance::default()
        };
        let outcome = self.member.step(Change::PlacementAdvance(change), 0).await?;
        Ok(outcome.ok().map(|outcome| outcome.epoch))
    }
}
