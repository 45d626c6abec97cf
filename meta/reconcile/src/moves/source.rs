//! Drives the slots that leave one group, and cleans up after those that have left.

use codis_problems::{Reason, reason};
use codis_service::backoff::Backoff;
use codis_state::reasons::is_stored;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use codis_proto::meta::v1 as pb;
use pb::SlotStep;
use pb::command::Change;

use super::copy::Copying;
use super::destinations::Destinations;
use super::exclusion::Moment;
use super::follow::Followers;
use super::plan::{Phase, Plan, SlotMove};
use super::snapshot_history::SnapshotHistory;
use super::trouble::Trouble;
use super::{Member, Mover, Servers, indexes};
use crate::leader::member::{IDLE_MAX, Lost};
use codis_client::Net;

/// The pause before clients are held up for the same slots again.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(30));

/// The pause before a retry after the state has changed.
const PAUSE: Duration = Duration::from_millis(5);

impl<M: Member, S: Servers, N: Net> Mover<'_, M, S, N> {
    /// Moves slots away from a group, and removes their leftovers there, until nothing is left to
    /// do.
    pub(super) async fn drive(&self, group: u32) -> Result<(), Lost> {
        let (mut sweep, mut snapshots) = (None, SnapshotHistory::default());
        loop {
            let applied = self.member.applied();
            let (moment, sweeps) = (self.exclusion.moment(), self.sweeps.moment());
            let plan = self.newest_plan(group).await?;
            if plan.as_ref().is_none_or(|plan| plan.leftovers.is_empty() && plan.past.is_none()) {
                self.board.keeps(group, None);
                self.board.judge(|all| all.forget(group));
            }
            let Some(plan) = plan else { return Ok(()) };
            if plan.moves.is_empty() {
                self.board.leave(group);
                snapshots = SnapshotHistory::default();
            } else {
                self.board.enter(group, &plan.source.address);
            }
            self.board.still_full(group, |target| plan.moves.iter().any(|it| it.target == target));
            if self.roll_back_others(&plan).await? {
                continue;
            }
            let admitted = self.admission.admit(&plan, self.net.now());
            if !admitted.slots.is_empty() {
                self.carry(&plan, &moment, &admitted.slots, &mut snapshots).await?;
                continue;
            }
            drop(admitted);
            if !self.sweep(&plan, (&moment, &sweeps), &mut sweep).await? {
                self.idle(&plan, applied).await;
            }
        }
    }

    /// Rolls back handovers that another leader has begun, because this one does not know what was
    /// copied.
    async fn roll_back_others(&self, plan: &Plan) -> Result<bool, Lost> {
        let mut by_epoch: BTreeMap<u64, BTreeSet<u32>> = BTreeMap::new();
        for one in &plan.moves {
            if let Phase::Preparing(epoch) = one.phase {
                by_epoch.entry(epoch).or_default().insert(one.slot);
            }
        }
        let reason = &reason!(HandoverInterrupted {});
        for (epoch, slots) in &by_epoch {
            self.advance(slots, SlotStep::RollBack, *epoch, Some(reason)).await?;
        }
        Ok(!by_epoch.is_empty())
    }

    /// Moves slots, or records why they cannot move.
    async fn carry(
        &self,
        plan: &Plan,
        moment: &Moment,
        slots: &[SlotMove],
        snapshots: &mut SnapshotHistory,
    ) -> Result<(), Lost> {
        self.board.attempt(plan.source.group, self.net.now());
        let followers = Followers::new();
        let attempt = Box::pin(self.try_to_carry(plan, moment, slots, &followers, snapshots));
        let carried = followers.alive_during(self.net, attempt).await;
        snapshots.end_attempt(&carried);
        if let Err(trouble @ Trouble::Untracked(_)) = &carried {
            tracing::info!("slots are copied from the beginning: {trouble}");
        }
        self.board.attempted(plan.source.group, carried.as_ref().err().map(Reason::from));
        match carried {
            Ok(()) => Ok(()),
            Err(Trouble::Lost(lost)) => Err(lost),
            // The state is read again at once.
            Err(Trouble::Stale | Trouble::Untracked(_)) => {
                self.net.sleep(PAUSE).await;
                Ok(())
            }
            Err(trouble) => self.put_off(slots, &Reason::from(&trouble)).await,
        }
    }

    async fn try_to_carry(
        &self,
        plan: &Plan,
        moment: &Moment,
        slots: &[SlotMove],
        followers: &Followers<N::Connection>,
        snapshots: &mut SnapshotHistory,
    ) -> Result<(), Trouble> {
        // If the source cannot be followed, fail before anything has begun.
        let mut source = self.open(&plan.source).await?;
        drop(self.follow(&mut source).await?);
        let (destinations, mut slots) = (Destinations::of_slots(plan, slots), slots.to_vec());
        for (slot, reason) in indexes::obstacles(&mut source, &destinations).await? {
            let staying: Vec<_> = slots.extract_if(.., |one| one.slot == slot).collect();
            self.put_off(&staying, &reason).await?;
        }
        drop(source);
        if slots.is_empty() {
            return Ok(());
        }
        self.collect_from_source(plan, moment).await?;
        let ready = self.make_room(plan, moment, &slots).await?;
        if ready.is_empty() {
            return Ok(());
        }
        self.board.doing(plan.source.group, &reason!(Copying {}));
        let destinations = Destinations::of_slots(plan, &ready);
        let mut copying =
            Copying::begin(self, (plan, moment), destinations, followers, snapshots).await?;
        let (mut backoff, mut full) = (BACKOFF, BTreeMap::new());
        loop {
            copying.catch_up().await?;
            for (target, why) in copying.take_blocked() {
                let to: Vec<SlotMove> =
                    ready.iter().filter(|one| one.target == target).cloned().collect();
                self.put_off(&to, &Reason::from(&why)).await?;
                if why.is_full() {
                    self.board.full(plan.source.group, target, &Reason::from(&why));
                    full.insert(target, to);
                }
            }
            if copying.slots().is_empty() || copying.hand_over().await? {
                break;
            }
            // Clients are served meanwhile, so retries must not be too frequent.
            copying.keep_up(backoff.failed()).await?;
        }
        let handed: BTreeSet<u32> = copying.slots().into_values().collect();
        self.board.still_full(plan.source.group, |target| !handed.contains(&target));
        copying.count_last_evictions().await;
        drop(copying);
        // The clients of a full target need its memory until the next attempt.
        for (target, mut slots) in full {
            let Some(place) = plan.targets.get(&target) else { continue };
            slots.iter_mut().for_each(|one| (one.copying, one.leftovers) = (true, true));
            // An error shows again in the next attempt.
            let _ = self.remove_copies(plan, moment, place, &slots).await;
        }
        Ok(())
    }

    /// Records why slots do not move, and lets them rest.
    pub(super) async fn put_off(&self, slots: &[SlotMove], reason: &Reason) -> Result<(), Lost> {
        let now = self.net.now();
        slots.iter().for_each(|one| self.admission.failed(one, now));
        if let Some(one) = slots.first() {
            self.board.trouble(one.source, reason);
        }
        let (chosen, kept) = (slots.to_vec(), reason.clone());
        let is_news = move |state: &pb::State, one: &SlotMove| {
            let action = state.slots[one.slot as usize].action.as_ref();
            action.is_some_and(|action| !is_stored(action.failure_code.as_ref(), Some(&kept)))
        };
        let news = move |state: &pb::State| {
            let news = chosen.iter().filter(|one| is_news(state, one));
            news.map(|one| one.slot).collect::<BTreeSet<u32>>()
        };
        let news = self.member.read_stale(news).await?;
        if !news.is_empty() {
            tracing::warn!("{} slots cannot move yet: {reason}", news.len());
            self.advance(&news, SlotStep::Note, 0, Some(reason)).await?;
        }
        Ok(())
    }

    /// Leaves slots where they are, because their target has been silent for too long.
    pub(super) async fn give_up(
        &self,
        slots: &[SlotMove],
        trouble: &Trouble,
        silence: Duration,
    ) -> Result<(), Lost> {
        let Some(one) = slots.first() else { return Ok(()) };
        let (seconds, group) = (silence.as_secs(), one.target);
        let reason = reason!(GivenUp { reason: trouble, seconds, group });
        tracing::warn!("the move of {} slots is given up: {reason}", slots.len());
        let targets = slots.iter().map(|one| (one.slot, one.target)).collect();
        self.advance_to(SlotStep::GiveUp, &targets, Some(&reason)).await?;
        Ok(())
    }

    /// Waits for a change, or until something may be retried.
    async fn idle(&self, plan: &Plan, applied: u64) {
        if !plan.moves.is_empty() {
            let doing = match () {
                () if plan.rules.paused => reason!(Paused {}),
                () if plan.awaits_rules => reason!(WaitingForRules {}),
                () => reason!(Waiting {}),
            };
            self.board.doing(plan.source.group, &doing);
        }
        let now = self.net.now();
        let next =
            [self.admission.next(now), self.retries.lock().next(now)].into_iter().flatten().min();
        let next = next.unwrap_or(IDLE_MAX).min(IDLE_MAX);
        self.member.applied_beyond(applied, next).await;
    }

    /// Takes a step, and returns the resulting epoch. `None` if the state refuses it because it has
    /// changed meanwhile.
    pub(super) async fn advance(
        &self,
        slots: &BTreeSet<u32>,
        step: SlotStep,
        phase_epoch: u64,
        reason: Option<&Reason>,
    ) -> Result<Option<u64>, Lost> {
        let change = pb::SlotActionAdvance {
            slots: slots.iter().copied().collect(),
            step: step.into(),
            phase_epoch,
            reason_code: reason.cloned().map(Into::into),
            ..pb::SlotActionAdvance::default()
        };
        let outcome = self.member.step(Change::SlotActionAdvance(change), 0).await?;
        Ok(outcome.ok().map(|outcome| outcome.epoch))
    }

    /// The same for pending slots, if each must still move to its given target.
    pub(super) async fn advance_to(
        &self,
        step: SlotStep,
        targets: &BTreeMap<u32, u32>,
        reason: Option<&Reason>,
    ) -> Result<Option<u64>, Lost> {
        let change = pb::SlotActionAdvance {
            slots: targets.keys().copied().collect(),
            step: step.into(),
            phase_epoch: 0,
            reason_code: reason.cloned().map(Into::into),
            targets: targets.values().copied().collect(),
            ..pb::SlotActionAdvance::default()
        };
        let outcome = self.member.step(Change::SlotActionAdvance(change), 0).await?;
        Ok(outcome.ok().map(|outcome| outcome.epoch))
    }
}
