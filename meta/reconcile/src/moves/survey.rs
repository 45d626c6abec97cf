//! Makes room at a target: before a slot is copied there, the target must not have any key of it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use codis_conventions::reserved::WAIT_KEY;
use codis_conventions::server_errors::Condition;
use codis_problems::{Reason, reason};
use codis_proto::meta::v1 as pb;
use pb::SlotStep;

use super::evidence::Evidence;
use super::exclusion::{Inside, Moment};
use super::foreign_counts::ForeignCounts;
use super::link::{CALL_MAX, Link};
use super::misplaced::{Misplaced, slots_of_scripts};
use super::plan::{GroupMaster, Plan, Rules, SlotMove, are_in_force};
use super::trouble::{Trouble, unfit};
use super::walk::{Page, SCAN_COUNT, Walk};
use super::{Member, Mover, Servers};
use crate::server::Marks;
use codis_client::{Net, Request, Value, request};

/// Returns a value as DUMP writes it. After the DEL, a server that is out of memory accepts SET.
const WRITE_AND_DUMP: &str = "\
redis.call('DEL', KEYS[1])
redis.call('SET', KEYS[1], '0')
return redis.call('DUMP', KEYS[1])";

impl<M: Member, S: Servers, N: Net> Mover<'_, M, S, N> {
    /// Removes leftover keys of the slots on their targets, and announces the copies. Returns the
    /// slots that can be copied now. The reasons for the others are recorded.
    pub(super) async fn make_room(
        &self,
        plan: &Plan,
        moment: &Moment,
        slots: &[SlotMove],
    ) -> Result<Vec<SlotMove>, Trouble> {
        self.board.doing(plan.source.group, &reason!(Surveying {}));
        let mut by_target: BTreeMap<u32, Vec<SlotMove>> = BTreeMap::new();
        for one in slots {
            by_target.entry(one.target).or_default().push(one.clone());
        }
        let mut ready = Vec::new();
        for (target, slots) in by_target {
            let Some(place) = plan.targets.get(&target) else { continue };
            match self.look_at_target(plan, moment, place, &slots).await {
                Ok(mut obstacles) => {
                    self.absent.answered(target);
                    for one in slots {
                        match obstacles.remove(&one.slot) {
                            None => ready.push(one),
                            Some(reason) => self.put_off(&[one], &reason).await?,
                        }
                    }
                }
                Err(trouble @ (Trouble::Lost(_) | Trouble::Stale)) => return Err(trouble),
                Err(trouble) => {
                    let silence = self.absent.failed(place, &trouble, self.net.now());
                    self.board
                        .still_full(plan.source.group, |it| it != target || silence.is_none());
                    match silence.filter(|silence| *silence >= plan.rules.timeout) {
                        Some(silence) => self.give_up(&slots, &trouble, silence).await?,
                        None => self.put_off(&slots, &Reason::from(&trouble)).await?,
                    }
                }
            }
        }
        let targets: BTreeMap<u32, u32> = ready.iter().map(|one| (one.slot, one.target)).collect();
        if !targets.is_empty() && self.advance_to(SlotStep::Copy, &targets, None).await?.is_none() {
            // Paused, cancelled, replaced or promoted meanwhile.
            return Err(Trouble::Stale);
        }
        let news = ready.iter().filter(|one| self.admission.is_news_to_sweeps(one));
        for target in news.map(|one| one.target).collect::<BTreeSet<u32>>() {
            // Later sweeps there will check again what may be removed.
            self.sweeps.shut(target).emptied().await;
        }
        Ok(ready)
    }

    /// Clears a target of the keys of the slots. Returns why some remain, by slot.
    async fn look_at_target(
        &self,
        plan: &Plan,
        moment: &Moment,
        target: &GroupMaster,
        slots: &[SlotMove],
    ) -> Result<BTreeMap<u32, Reason>, Trouble> {
        self.compare(plan, target).await?;
        if target.has_replicas || target.acks > 0 {
            // Better to wait now than to find out when everything has been copied.
            self.settle_on_replicas(&mut self.open(target).await?, &plan.rules, target).await?;
        }
        let mut unknown = self.remove_copies(plan, moment, target, slots).await?;
        let (group, groups) = (target.group, [target, &plan.source]);
        let known = self.member.read_stale(move |state| slots_of_scripts(state, group)).await?;
        let (mut new, mut obstacles) =
            (unknown.take(|slot| known.contains(&slot)), BTreeMap::new());
        if !new.is_empty() {
            let conflicts = self.conflicts(plan, groups, &new).await?;
            obstacles.extend(conflicts.slots().map(|slot| (slot, conflicts.in_conflict(groups))));
            new.take(|slot| obstacles.contains_key(&slot));
        }
        if !new.is_empty() {
            let (moves, own) = (still_move(plan, group, slots), BTreeSet::from_iter(new.slots()));
            let still = move |state: &pb::State| {
                moves(state) && own.is_subset(&slots_of_scripts(state, group))
            };
            self.bring_to_owner((plan, moment), groups, &new, still).await?;
            return Err(Trouble::Stale);
        }
        obstacles.extend(unknown.slots().map(|slot| (slot, unknown.of_unknown_origin(target))));
        Ok(obstacles)
    }

    /// Removes the leftovers of the slots on their target. Returns their other keys, by slot.
    pub(super) async fn remove_copies(
        &self,
        plan: &Plan,
        moment: &Moment,
        target: &GroupMaster,
        slots: &[SlotMove],
    ) -> Result<Misplaced, Trouble> {
        let evidence = self.evidence_for_room(plan, target, slots).await?;
        let leftovers: BTreeMap<u32, bool> =
            slots.iter().map(|one| (one.slot, one.leftovers)).collect();
        let still = still_move(plan, target.group, slots);
        let judge = |database, key: &[u8]| {
            let slot = u32::from(plan.placement.place(database, key));
            Some((slot, *leftovers.get(&slot)?))
        };
        self.clear(plan, moment, (target, &evidence), (judge, still)).await
    }

    /// Slots may move back before their old copies are deleted. Making room deletes these, so it
    /// needs the same evidence as a sweep.
    pub(super) async fn evidence_for_room(
        &self,
        plan: &Plan,
        target: &GroupMaster,
        slots: &[SlotMove],
    ) -> Result<Evidence, Trouble> {
        let group = target.group;
        let mut back: Vec<u32> =
            slots.iter().filter(|one| !one.copying).map(|one| one.slot).collect();
        back.sort_unstable();
        let given_away = move |state: &pb::State| {
            let is_kept =
                |slot: &pb::Slot| slot.receipt.is_some() && slot.leftovers_at.contains(&group);
            back.into_iter().filter(|slot| is_kept(&state.slots[*slot as usize])).collect()
        };
        let found = self
            .evidence_for_slots(plan, target, self.member.read_stale(given_away).await?)
            .await?;
        if !found.is_partial {
            return Ok(found.evidence);
        }
        let awaits = || reason!(AwaitsOwner { group });
        Err(Trouble::Unfit(found.obstacle.map_or_else(awaits, Reason::from)))
    }

    /// Ensures that the target is fit for the source's data.
    pub(super) async fn compare(&self, plan: &Plan, target: &GroupMaster) -> Result<(), Trouble> {
        if plan.fence > 0 {
            let marks = Marks { fence: plan.fence, order: 0 };
            self.servers.raise(&target.address, marks).await?;
        }
        let mut source = self.open(&plan.source).await?;
        let mut link = self.open(target).await?;
        source.refuse_same_server(&mut link).await?;
        // Nothing is converted for the servers of Codis 3.2.
        if source.release != link.release && !link.abilities.restores_usage {
            Self::try_dump(&mut source, &mut link).await?;
        }
        self.bring_functions(&mut source, &mut link, target.group).await
    }

    /// Copies function libraries to the master of a group.
    pub(super) async fn bring_functions(
        &self,
        source: &mut Link<N::Connection>,
        target: &mut Link<N::Connection>,
        group: u32,
    ) -> Result<(), Trouble> {
        let has_none = move |state: &pb::State| state.slots.iter().all(|slot| slot.group != group);
        let mut replaces = self.member.read_stale(has_none).await?;
        let mut gone = BTreeSet::new();
        if replaces {
            gone = super::functions::names(target).await?;
            let own = super::functions::names(source).await?;
            gone.retain(|name| !own.contains(name));
        }
        if !gone.is_empty() {
            // Other groups whose slots move there may need them.
            let plans = self.plans().await?;
            for plan in plans.values() {
                let moves_there = plan.moves.iter().any(|one| one.target == group);
                if moves_there && plan.source.address != source.address() {
                    match self.functions_of(&plan.source).await {
                        Ok(needed) => gone.retain(|name| !needed.contains(name)),
                        Err(_) => gone.clear(),
                    }
                }
            }
            // One of them may have handed its slots over meanwhile.
            replaces = self.member.read_stale(has_none).await?;
            if !replaces {
                gone.clear();
            }
        }
        super::functions::bring(source, target, replaces, &gone).await
    }

    /// The names of the function libraries of a group's master.
    async fn functions_of(&self, place: &GroupMaster) -> Result<BTreeSet<Vec<u8>>, Trouble> {
        super::functions::names(&mut self.open(place).await?).await
    }

    /// Looks for keys that are in the way of copies. `judge` returns the slot of a key, and whether
    /// it is a leftover. Removes the leftovers as long as `still` is true for the state, and
    /// returns the others, by slot.
    pub(super) async fn clear(
        &self,
        plan: &Plan,
        moment: &Moment,
        (target, evidence): (&GroupMaster, &Evidence),
        (judge, still): (
            impl Fn(u32, &[u8]) -> Option<(u32, bool)>,
            impl Fn(&pb::State) -> bool + Clone + Send + 'static,
        ),
    ) -> Result<Misplaced, Trouble> {
        let mut link = self.open(target).await?;
        let mut misplaced = Misplaced::default();
        let mut walk = Walk::begin(&mut link).await?;
        let mut removals: Vec<(u32, Request)> = Vec::new();
        let mut left = ForeignCounts::left();
        loop {
            let groups = [plan.source.group, target.group];
            let (inside, rules) = self.enter_while(moment, groups, still.clone()).await?;
            let (count, removes) = (rules.scan_count(SCAN_COUNT), !removals.is_empty());
            let requests = left.with_removals(std::mem::take(&mut removals), self.net.now());
            let (answers, page) = walk.next_of(count, &mut link, requests).await?;
            if let Some(Value::Error(why)) = answers.first().filter(|_| removes) {
                return Err(link.refused("UNLINK", why));
            }
            let Some(page) = page else { break };
            removals.extend(evidence.removal(left_over(page, &judge, &mut misplaced)));
            drop(inside);
            if !rules.scan_pause().is_zero() {
                self.net.sleep(rules.scan_pause()).await;
            }
        }
        self.note_cleared((plan.source.group, target.group), &link.run_id);
        Ok(misplaced)
    }

    /// Begins a step in two groups, if `still` is true for the state. Returns the settings too.
    pub(super) async fn enter_while(
        &self,
        moment: &Moment,
        groups: [u32; 2],
        still: impl Fn(&pb::State) -> bool + Send + 'static,
    ) -> Result<(Inside<'_>, Rules), Trouble> {
        let inside = self.exclusion.enter(moment, groups).ok_or(Trouble::Stale)?;
        let rules = self.member.read_stale(move |state| still(state).then(|| Rules::of(state)));
        Ok((inside, rules.await?.ok_or(Trouble::Stale)?))
    }

    /// Makes the target read a value that the source has written.
    async fn try_dump(
        source: &mut Link<N::Connection>,
        target: &mut Link<N::Connection>,
    ) -> Result<(), Trouble> {
        let dump = vec![request(&["EVAL", WRITE_AND_DUMP, "1", WAIT_KEY])];
        let dump = source.all_well_in(0, dump, CALL_MAX).await?;
        let Some(dump) = dump.into_iter().next().and_then(Value::into_bytes) else {
            return Err(source.refused("DUMP", "the key that was just written is not there"));
        };
        let mut restore = request(&["RESTORE", WAIT_KEY, "0"]);
        restore.extend([dump, b"REPLACE".to_vec()]);
        match target.ask(vec![(0, restore)], CALL_MAX).await?.pop() {
            Some(Value::Error(why)) if why.contains("DUMP payload") => {
                Err(unfit!(target, OlderTarget { source: source.address(), error: why }))
            }
            // A full target may have room when its leftovers are removed.
            Some(Value::Error(why)) if !Condition::OutOfMemory.is_in(&why) => {
                Err(target.refused("RESTORE", &why))
            }
            _ => Ok(()),
        }
    }
}

/// Tells whether slots still move as planned. Keys that other moves or rules have brought since the
/// plan was made must stay.
fn still_move(
    plan: &Plan,
    target: u32,
    slots: &[SlotMove],
) -> impl Fn(&pb::State) -> bool + Clone + Send + use<> {
    let (source, placement) = (plan.source.group, Arc::clone(&plan.placement));
    let slots: Arc<[u32]> = slots.iter().map(|one| one.slot).collect();
    move |state| {
        let moves = |slot: &u32| {
            let slot = &state.slots[*slot as usize];
            slot.group == source && slot.action.as_ref().is_some_and(|it| it.target == target)
        };
        are_in_force(&placement, state) && slots.iter().all(moves)
    }
}

/// The leftover keys of a page. The others that `judge` names are added to `misplaced`.
fn left_over(
    page: Page,
    judge: impl Fn(u32, &[u8]) -> Option<(u32, bool)>,
    misplaced: &mut Misplaced,
) -> Page {
    let Page { database, keys } = page;
    let is_left_over = |key: &Vec<u8>| {
        let Some((slot, is_left_over)) = judge(database, key) else { return false };
        if !is_left_over {
            misplaced.add(slot, (database, key.clone()));
        }
        is_left_over
    };
    Page { database, keys: keys.into_iter().filter(is_left_over).collect() }
}
