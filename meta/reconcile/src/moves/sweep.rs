//! Removes the leftover keys of slots that belong to another group: keys that stayed behind after a
//! move, and copies of moves that were cancelled.
//!
//! No client reads them, so this is done slowly: the server rests at least half of the time. The
//! state that was read before the scan decides what may be removed. If new moves have started since
//! then, the state is read again, because their slots may be moving here.
//!
//! Nothing is removed without [`Evidence`] that the keys survive at their owner.
//!
//! Slots that may leave the group go first: the scan is interrupted for them, and then goes on.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use codis_proto::meta::v1 as pb;
use codis_state::actions::has_copies_at;
use codis_state::placement::Placement;
use pb::command::Change;

use super::evidence::{Evidence, Findings};
use super::exclusion::Moment;
use super::foreign_counts::{ForeignCounts, unmark};
use super::link::{CALL_MAX, Link};
use super::plan::{self, GroupMaster, Plan};
use super::sweep_pace::SweepPace;
use super::trouble::Trouble;
use super::walk::{Page, Walk};
use super::{Member, Mover, Servers};
use crate::leader::member::Lost;
use codis_client::{Connection, Net, Request, Value};

/// How often a sweep checks that the owners of the keys are still running.
const RECHECK_EVERY: Duration = Duration::from_millis(250);

/// Whether there was evidence for any leftovers.
enum Swept {
    Some,
    /// It is on its way.
    NotYet,
    /// Something must be repaired first.
    Blocked,
}

/// What a sweep removes, and where.
#[derive(PartialEq, Eq)]
struct Aim {
    run_id: String,
    order_last: u64,
    slots: Vec<u32>,
    placement: Arc<Placement>,
    past: Option<Arc<plan::Change>>,
}

impl Aim {
    fn of(plan: &Plan, slots: &[u32], run_id: &str) -> Self {
        Self {
            run_id: run_id.to_owned(),
            order_last: plan.order_last,
            slots: slots.to_vec(),
            placement: Arc::clone(&plan.placement),
            past: plan.past.clone(),
        }
    }
}

/// A scan for leftover keys. It can be interrupted, and goes on later if its aim is still the same.
pub(super) struct Sweep {
    aim: Aim,
    /// The moments when it began. After that, no other master and no new copies may have come.
    moments: (Moment, Moment),
    walk: Walk,
    /// All databases that it scans.
    databases: Vec<u32>,
    /// The requests that remove the keys found last.
    removals: Vec<(u32, Request)>,
    left: ForeignCounts,
    removed: i64,
}

impl Sweep {
    async fn begin<C: Connection>(
        aim: Aim,
        (moment, sweeps): (&Moment, &Moment),
        link: &mut Link<C>,
    ) -> Result<Self, Trouble> {
        let walk = Walk::begin(link).await?;
        Ok(Self {
            aim,
            moments: (moment.clone(), sweeps.clone()),
            databases: walk.left(),
            walk,
            removals: Vec::new(),
            left: ForeignCounts::left(),
            removed: 0,
        })
    }

    /// Reads the answers to removals.
    fn count<C: Connection>(&mut self, link: &Link<C>, answers: &[Value]) -> Result<(), Trouble> {
        for answer in answers {
            match answer {
                Value::Error(why) => return Err(link.refused("UNLINK", why)),
                answer => self.removed += answer.integer().unwrap_or(0),
            }
        }
        Ok(())
    }
}

impl<M: Member, S: Servers, N: Net> Mover<'_, M, S, N> {
    /// Removes leftover keys on a group's master. Returns whether there was anything to do.
    ///
    /// If slots may leave the group meanwhile, they go first: the scan is kept in `begun`, and the
    /// next call goes on with it.
    pub(super) async fn sweep(
        &self,
        plan: &Plan,
        moments: (&Moment, &Moment),
        begun: &mut Option<Sweep>,
    ) -> Result<bool, Lost> {
        let group = plan.source.group;
        let slots = self.filling.without(group, &plan.leftovers);
        let waits = match plan.past {
            Some(_) => self.filling.has_of_rules(group),
            None => slots.is_empty(),
        };
        if waits || plan.source.held || self.retries.lock().is_waiting(&group, self.net.now()) {
            return Ok(false);
        }
        match self.sweep_what_is_safe(plan, slots, moments, begun).await {
            Ok(Swept::Some) => self.retries.lock().reset(&group),
            Ok(Swept::NotYet) => {
                self.retries.lock().failed_up_to(group, self.net.now(), super::PENDING_MAX)
            }
            Ok(Swept::Blocked) => self.retries.lock().failed(group, self.net.now()),
            Err(Trouble::Lost(lost)) => return Err(lost),
            Err(trouble) => {
                if trouble != Trouble::Stale {
                    tracing::info!("cannot remove leftover keys yet: {trouble}");
                }
                self.retries.lock().failed(group, self.net.now());
            }
        }
        Ok(true)
    }

    /// Removes the leftovers for which there is evidence.
    async fn sweep_what_is_safe(
        &self,
        plan: &Plan,
        slots: Vec<u32>,
        moments: (&Moment, &Moment),
        begun: &mut Option<Sweep>,
    ) -> Result<Swept, Trouble> {
        let Findings { evidence, is_partial, obstacle, verdicts, silence } = match &plan.past {
            Some(_) => self.evidence_for_rules(plan).await?,
            None => self.evidence_for_slots(plan, &plan.source, slots).await?,
        };
        let otherwise = if obstacle.is_some() { Swept::Blocked } else { Swept::NotYet };
        self.board.keeps(plan.source.group, obstacle);
        self.board.judge(|all| all.set(plan.source.group, verdicts, silence));
        match &plan.past {
            Some(past) if !is_partial => {
                self.sweep_past(plan, (past, &evidence), moments, begun).await?
            }
            None if !evidence.slots().is_empty() => {
                self.sweep_slots(plan, &evidence, moments, begun).await?
            }
            _ => return Ok(otherwise),
        }
        Ok(Swept::Some)
    }

    /// Removes the keys of slots that belong to another group.
    async fn sweep_slots(
        &self,
        plan: &Plan,
        evidence: &Evidence,
        moments: (&Moment, &Moment),
        begun: &mut Option<Sweep>,
    ) -> Result<(), Trouble> {
        let slots = evidence.slots().to_vec();
        let is_left = |database, key: &[u8]| {
            slots.binary_search(&u32::from(plan.placement.place(database, key))).is_ok()
        };
        let group = plan.source.group;
        // An operator may have given the slots back to the group, because the other one is lost.
        let (order_last, wanted) = (plan.order_last, slots.clone());
        let placement = Arc::clone(&plan.placement);
        let still = move |state: &pb::State| {
            let is_left = |slot: &u32| {
                let slot = &state.slots[*slot as usize];
                slot.group != group && slot.leftovers_at.contains(&group)
            };
            // While no group has slots, other rules take effect at once.
            plan::are_in_force(&placement, state)
                && state.order_last == order_last
                && wanted.iter().all(is_left)
        };
        if let Some(number) =
            self.sweep_all(plan, evidence, (is_left, still), moments, begun).await?
        {
            let change = pb::SlotsSwept { group, slots, order_last: plan.order_last, number };
            let _ = self.member.step(Change::SlotsSwept(change), 0).await?;
        }
        Ok(())
    }

    /// Removes the keys that earlier rules placed here and the current rules place elsewhere.
    async fn sweep_past(
        &self,
        plan: &Plan,
        (past, evidence): (&plan::Change, &Evidence),
        moments: (&Moment, &Moment),
        begun: &mut Option<Sweep>,
    ) -> Result<(), Trouble> {
        let group = plan.source.group;
        let is_left = |database, key: &[u8]| past.has_left(group, database, key);
        let order_last = plan.order_last;
        let still = move |state: &pb::State| {
            let left = state.placement.as_ref().map(|all| &all.leftovers_at);
            state.order_last == order_last && left.is_some_and(|left| left.contains(&group))
        };
        if let Some(number) =
            self.sweep_all(plan, evidence, (is_left, still), moments, begun).await?
        {
            let change = Change::PlacementSwept(pb::PlacementSwept { group, number });
            let _ = self.member.step(change, 0).await?;
        }
        Ok(())
    }

    /// Removes keys for which `is_left` is true, as long as `still` is true for the state. Returns
    /// the number of the sweep if it has reached the end.
    async fn sweep_all(
        &self,
        plan: &Plan,
        evidence: &Evidence,
        (is_left, still): (
            impl Fn(u32, &[u8]) -> bool,
            impl Fn(&pb::State) -> bool + Clone + Send + 'static,
        ),
        moments: (&Moment, &Moment),
        begun: &mut Option<Sweep>,
    ) -> Result<Option<u64>, Trouble> {
        let group = plan.source.group;
        let mut link = self.open(&plan.source).await?;
        let aim = Aim::of(plan, evidence.slots(), &link.run_id);
        let mut sweep = match begun.take().filter(|begun| begun.aim == aim) {
            Some(sweep) => sweep,
            None => Sweep::begin(aim, moments, &mut link).await?,
        };
        let round_trip = self.timeouts.map(|it| it.contact(&plan.source.address).round_trip());
        let mut pace = SweepPace::new(plan.slots > 0, round_trip.unwrap_or_default());
        let mut rules = plan.rules.clone();
        let mut checked = self.net.now();
        loop {
            if self.net.now().saturating_sub(checked) >= RECHECK_EVERY {
                let is_there = self.recheck(evidence).await;
                is_there.inspect_err(|_| self.board.judge(|all| all.forget(group)))?;
                checked = self.net.now();
            }
            let pause = {
                let (moment, sweeps) = &sweep.moments;
                let inside = self.exclusion.enter(moment, [group, group]);
                let _inside = inside.ok_or(Trouble::Stale)?;
                let _sweeping = self.sweeps.enter(sweeps, [group, group]).ok_or(Trouble::Stale)?;
                let (still, address) = (still.clone(), plan.source.address.clone());
                let is_valid = self.member.read_stale(move |state| {
                    let master = state.groups.get(&group).and_then(|group| group.servers.first());
                    master.is_some_and(|master| master.address == address) && still(state)
                });
                if !is_valid.await? {
                    return Err(Trouble::Stale);
                }
                let (removals, sent) = (sweep.removals.len(), self.net.now());
                let requests = sweep.left.with_removals(std::mem::take(&mut sweep.removals), sent);
                let count = rules.scan_count(pace.count);
                let (answers, page) = sweep.walk.next_of(count, &mut link, requests).await?;
                let pause = pace.after((sent, self.net.now()), rules.scan_pause());
                sweep.count(&link, &answers[..removals])?;
                let Some(Page { database, mut keys }) = page else {
                    // No copy to this group begins before this has ended, so its mark is safe.
                    self.end_sweep(plan, &mut sweep, &mut link).await?;
                    let number = self.number_sweep(plan, &mut link).await?;
                    self.inquiries.close(group);
                    return Ok(Some(number));
                };
                keys.retain(|key| is_left(database, key));
                sweep.removals.extend(evidence.removal(Page { database, keys }));
                pause
            };
            if let Some(pause) = pause {
                self.net.sleep(pause).await;
            }
            // The plan of the sweep may be old: moves may have been paused then.
            let Some(newest) = self.known_plan(group).await? else { continue };
            if self.admission.would_admit(&newest, self.net.now()) {
                *begun = Some(sweep);
                return Ok(None);
            }
            rules = newest.rules.clone();
        }
    }

    /// Removes the count of leftover keys, and the marks of abandoned copies.
    async fn end_sweep(
        &self,
        plan: &Plan,
        sweep: &mut Sweep,
        link: &mut Link<N::Connection>,
    ) -> Result<(), Trouble> {
        let GroupMaster { group, address, .. } = &plan.source;
        if sweep.removed > 0 {
            tracing::info!("removed {} leftover keys of moves on {address}", sweep.removed);
        }
        let group = *group;
        let sources = move |state: &pb::State| {
            let copied = state.slots.iter().filter(|slot| has_copies_at(slot, group));
            copied.map(|slot| slot.group).collect::<BTreeSet<u32>>()
        };
        let sources = self.member.read_stale(sources).await?;
        // The server's own errors are harmless: the count expires.
        link.ask(sweep.left.end(), CALL_MAX).await?;
        link.ask(unmark(&sweep.databases, &sources), CALL_MAX).await?;
        Ok(())
    }
}
