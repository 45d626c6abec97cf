//! Hands slots over to their new groups.
//!
//! Proxies hold the requests of the slots back until all proxies have acknowledged this, or are
//! shut out of the source. The source's offset then shows how far its stream must be followed. The
//! last written keys are copied, and the targets' replicas receive them. Finally the state assigns
//! the slots to the targets. Until that last step the source has the valid keys, and any failure
//! returns the slots to it. Clients only notice a delay of some milliseconds.

use std::collections::BTreeSet;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use codis_problems::{Reason, reason};
use codis_proto::meta::v1 as pb;
use codis_state::barrier;
use pb::SlotStep;
use pb::command::Change;

use super::copy::Copying;
use super::follow;
use super::plan::{Phase, Plan};
use super::trouble::Trouble;
use super::{Member, Mover, Servers};
use crate::fence::barriers::{self, Barrier, Fencing};
use codis_client::Net;

/// The barrier of these slots, if all of them are still at it.
fn barrier_of(
    state: &pb::State,
    source: u32,
    slots: &BTreeSet<u32>,
    epoch: u64,
) -> Option<Barrier> {
    let plans = Plan::all(state);
    let at_it = plans.get(&source)?.moves.iter().filter(|one| one.phase == Phase::Preparing(epoch));
    let at_it: BTreeSet<u32> = at_it.map(|one| one.slot).collect();
    let concerned = slots.iter().filter_map(|slot| state.slots.get(*slot as usize));
    let concerned = barrier::groups_of_moves(concerned);
    (at_it == *slots).then(|| Barrier::of(state, epoch, &concerned))
}

impl<M: Member, S: Servers, N: Net> Copying<'_, '_, M, S, N> {
    /// Gives the slots to their targets. Returns `false` if the state does not allow it at present.
    pub(super) async fn hand_over(&mut self) -> Result<bool, Trouble> {
        let targets = self.slots();
        if targets.is_empty() {
            return Ok(false);
        }
        self.bring_functions().await?;
        let (source, began) = (self.plan.source.group, self.mover.net.now());
        self.mover.board.doing(source, &reason!(AtBarrier {}));
        let epoch = self.mover.advance_to(SlotStep::Prepare, &targets, None).await?;
        let Some(epoch) = epoch else { return Ok(false) };
        let slots: BTreeSet<u32> = targets.keys().copied().collect();
        let trouble = match self.at_barrier(&slots, epoch, began).await {
            Ok(()) => {
                self.hand_counts_over().await;
                self.mover.board.barrier(self.mover.net.now().saturating_sub(began));
                self.mover.board.done(source, slots.len());
                return Ok(true);
            }
            // This member is no longer the leader, and the next leader rolls back.
            Err(Trouble::Lost(lost)) => return Err(lost.into()),
            Err(trouble) => trouble,
        };
        self.hurry(Duration::MAX);
        tracing::warn!("{} slots do not move yet: {trouble}", slots.len());
        let reason = Reason::from(&trouble);
        if self.mover.advance(&slots, SlotStep::RollBack, epoch, Some(&reason)).await?.is_none() {
            // One of the moves was cancelled. The others are still at the barrier.
            return Err(Trouble::Stale);
        }
        match trouble {
            // The existing copies are still valid.
            Trouble::Unfit(_) => Ok(false),
            trouble => Err(trouble),
        }
    }

    async fn at_barrier(
        &mut self,
        slots: &BTreeSet<u32>,
        epoch: u64,
        began: Duration,
    ) -> Result<(), Trouble> {
        let mover = self.mover;
        let (source, length) = (self.plan.source.group, self.deadline());
        // A server that hangs must not hold clients up for longer.
        self.hurry(length);
        {
            let slots = slots.clone();
            let look = move |state: &pb::State| barrier_of(state, source, &slots, epoch);
            let mut closing = pin!(mover.close(began, look));
            loop {
                // Copying continues, so that little is left.
                let now = poll_fn(|context| Poll::Ready(closing.as_mut().poll(context)));
                if let Poll::Ready(closed) = now.await {
                    break closed?;
                }
                self.step().await?;
            }
        }
        self.finish(began).await?;
        self.bring_functions().await?;
        let receipts = self.conclude().await?;
        self.mark_handover().await?;
        let done = pb::SlotActionAdvance {
            slots: slots.iter().copied().collect(),
            step: SlotStep::Done.into(),
            phase_epoch: epoch,
            receipts,
            ..pb::SlotActionAdvance::default()
        };
        let outcome = mover.member.step(Change::SlotActionAdvance(done), 0).await?;
        outcome.map(drop).map_err(|_| Trouble::Stale)
    }

    /// Copies what was written before clients were held up, at `began`, and ensures that the
    /// targets have it. The copies stay valid if the handover fails after this.
    pub(super) async fn finish(&mut self, began: Duration) -> Result<(), Trouble> {
        // Clients wait, so a mass of keys that expire at once gets only a part of the time.
        let until = self.mover.net.now() + self.rules.deadline / 16;
        while self.expire_due().await? && self.mover.net.now() < until {}
        let end = follow::written(&mut self.source).await?;
        let copied = self.copy_up_to(end, began).await;
        self.follow_expiry();
        copied?;
        self.settle_all_targets().await
    }

    /// Copies the writes before the offset `end`.
    async fn copy_up_to(&mut self, end: u64, began: Duration) -> Result<(), Trouble> {
        while self.offset() < end || !self.is_done() {
            self.drop_busy(false);
            let waited = self.mover.net.now().saturating_sub(began);
            if waited >= self.deadline() || !self.large_are_nearly_equal() {
                return Err(Trouble::Unfit(self.too_fast()));
            }
            if self.offset() >= end {
                self.leave_expiry_to_targets(waited);
            }
            self.step().await?;
        }
        Ok(())
    }

    /// The last step before the handover: gives large keys their times to live, and checks that no
    /// server has lost keys. If the handover fails after this, the copies of these keys start over.
    /// Returns the receipts of the targets.
    pub(super) async fn conclude(&mut self) -> Result<Vec<pb::Receipt>, Trouble> {
        if self.copy_times_to_live().await? {
            self.settle_all_targets().await?;
        }
        let receipts = self.check_counts().await?;
        // An answer proves that this is still the run whose writes were followed.
        follow::written(&mut self.source).await?;
        Ok(receipts)
    }

    /// Like [`Self::settle`], but fails if a target cannot take the copies.
    async fn settle_all_targets(&mut self) -> Result<(), Trouble> {
        self.settle().await?;
        match self.take_blocked().into_values().next() {
            Some(why) => Err(Trouble::Unfit(Reason::from(&why))),
            None => Ok(()),
        }
    }
}

impl<M: Member, S: Servers, N: Net> Mover<'_, M, S, N> {
    /// Waits until no client can write with a topology older than that of the barrier. `look`
    /// returns `None` if the barrier was given up or replaced.
    pub(super) async fn close(
        &self,
        began: Duration,
        look: impl Fn(&pb::State) -> Option<Barrier> + Clone + Send + 'static,
    ) -> Result<(), Trouble> {
        let mut fencing = Fencing::default();
        loop {
            let applied = self.member.applied();
            let mut barrier =
                self.member.read_linearizable(look.clone()).await?.ok_or(Trouble::Stale)?;
            if barrier.is_over() {
                return Ok(());
            }
            barrier.length = self.distance(barrier.masters()).barrier(barrier.length);
            let left = (began + barrier.length).saturating_sub(self.net.now());
            let sleep = |length| self.net.sleep(length);
            let given_up = barriers::bring_about(
                (self.member, self.servers, &sleep),
                &barrier,
                left,
                &mut fencing,
                applied,
                std::future::ready(()),
            );
            if let Some(reason) = given_up.await? {
                return Err(Trouble::Unfit(reason));
            }
        }
    }
}
