//! The check of memory for everything that moves keys: slot moves, placement rules and plans.
//!
//! This module finds out what moves, and asks the servers. [`forecast`] judges their answers.

mod forecast;

use std::collections::{BTreeMap, BTreeSet};

use codis_problems::{Problem, problem};
use codis_proto::meta::v1 as pb;
use codis_reconcile::moves::Memory;
use codis_reconcile::{Machines, Observation, SlotWeight, can_restore};
use codis_state::placement_rules::groups_with_slots;
use codis_state::spares::members;
use futures_util::{StreamExt as _, stream};

use crate::server::serving::Serving;
pub(in crate::server) use forecast::{Capacity, Forecast};

/// How many keys per database are measured. Larger databases are estimated from them.
const SAMPLE_KEYS: u64 = 20_000;

/// How many servers are asked at a time.
const ASKED_MAX: usize = 128;

/// A group that gets new keys.
#[derive(Debug, Default)]
struct Target {
    /// The slots whose keys come, including those of moves that were queued before, by source.
    coming: BTreeMap<u32, Vec<usize>>,
    /// The slots of other groups that it has copies of. These are replaced or deleted.
    copies: Vec<usize>,
}

/// A server of a group, after the change.
#[derive(Debug)]
struct Holder {
    address: String,
    zone: String,
    /// It is not in this group yet.
    joins: bool,
}

/// The keys and servers that a change moves.
#[derive(Debug)]
pub(in crate::server) struct Moves {
    targets: BTreeMap<u32, Target>,
    /// The server that has each group's keys before they move.
    masters: BTreeMap<u32, String>,
    holders: BTreeMap<u32, Vec<Holder>>,
    /// The new groups that begin without keys, whatever their servers have now.
    empty: BTreeSet<u32>,
    /// The placement rules that give keys their slots, if they are new.
    rules: Option<Vec<pb::PlacementRule>>,
}

/// What the servers have answered, or why they have not.
#[derive(Debug, Default)]
pub(in crate::server) struct Answers {
    /// By address.
    pub(in crate::server) memories: BTreeMap<String, Result<Memory, String>>,
    /// By group.
    pub(in crate::server) weights: BTreeMap<u32, Result<Vec<SlotWeight>, String>>,
    pub(in crate::server) machines: Machines,
}

/// The rules after all changes that are queued.
pub(super) fn last_rules(data: &pb::State) -> &[pb::PlacementRule] {
    data.placement.as_ref().map_or(&[], |it| it.change.as_ref().map_or(&it.rules, |it| &it.rules))
}

impl Moves {
    /// The moves of slots that the state `after` has in addition to `before`.
    pub(in crate::server) fn between(before: &pb::State, after: &pb::State) -> Self {
        let target_of = |slot: &pb::Slot| Some(slot.action.as_ref()?.target);
        let new = before.slots.iter().zip(&after.slots);
        let new = new.filter(|(old, new)| target_of(old) != target_of(new));
        let routes: BTreeSet<_> =
            new.filter_map(|(_, slot)| Some((slot.group, target_of(slot)?))).collect();
        let mut targets =
            BTreeMap::from_iter(routes.iter().map(|(_, to)| (*to, Target::default())));
        // Rules that are queued take effect first, and bring the slots keys of any group.
        let queued = before.placement.as_ref().and_then(|placement| placement.change.as_ref());
        let rules = queued.map(|change| change.rules.clone());
        let owners = groups_with_slots(before);
        for (number, slot) in after.slots.iter().enumerate() {
            if let Some((to, target)) =
                target_of(slot).and_then(|to| Some((to, targets.get_mut(&to)?)))
            {
                let others =
                    owners.iter().filter(|it| rules.is_some() && ![to, slot.group].contains(it));
                for source in others.chain([&slot.group]) {
                    target.coming.entry(*source).or_default().push(number);
                }
            }
            for group in &slot.leftovers_at {
                targets.entry(*group).and_modify(|target| target.copies.push(number));
            }
        }
        let (mut masters, mut holders, mut empty) =
            (BTreeMap::new(), BTreeMap::new(), BTreeSet::new());
        let grouped = before.groups.values().flat_map(|group| &group.servers);
        let grouped: BTreeSet<&String> = grouped.map(|server| &server.address).collect();
        let keeper = after.goal.as_ref().map(|goal| &goal.keeper);
        for (id, group) in &after.groups {
            let present = before.groups.get(id).map_or(&[][..], |group| &group.servers);
            let master = present.first().or(group.servers.first());
            masters.extend(master.map(|it| (*id, it.address.clone())));
            let holder = |it: &pb::Server| Holder {
                address: it.address.clone(),
                zone: it.datacenter.clone(),
                joins: present.iter().all(|known| known.address != it.address),
            };
            let mut all: Vec<Holder> = members(group).map(holder).collect();
            // A leaving master gets the keys too, while its group waits for another's server.
            let waits = all.iter().any(|it| it.joins && grouped.contains(&it.address));
            let leaving =
                present.first().filter(|master| all.iter().all(|it| it.address != master.address));
            all.extend(leaving.filter(|_| waits).map(holder));
            holders.insert(*id, all);
            empty.extend(
                (present.is_empty() && master.map(|it| &it.address) != keeper).then_some(*id),
            );
        }
        Self { targets, masters, holders, empty, rules }
    }

    /// The keys that go to other groups if these rules take effect, with the slots on the groups
    /// that they have after all moves of `after`. `None` if the rules are those of `before`.
    pub(super) fn by_rules(
        (before, after): (&pb::State, &pb::State),
        rules: &[pb::PlacementRule],
    ) -> Option<Self> {
        let present = before.placement.as_ref().map_or(&[][..], |it| &it.rules);
        let sources: BTreeSet<u32> = after.slots.iter().map(|slot| slot.group).collect();
        let mut targets = BTreeMap::<u32, Target>::new();
        for (number, slot) in after.slots.iter().enumerate().filter(|(_, it)| it.group != 0) {
            let home = slot.action.as_ref().map_or(slot.group, |it| it.target);
            for source in sources.iter().filter(|source| ![0, home].contains(source)) {
                targets.entry(home).or_default().coming.entry(*source).or_default().push(number);
            }
        }
        let moves = Self { targets, rules: Some(rules.to_vec()), ..Self::between(before, after) };
        (rules != present).then_some(moves)
    }

    /// What a change of the state moves, whether it is one of slots or of rules.
    pub(super) fn of_change(before: &pb::State, after: &pb::State) -> Self {
        let rules = Some(last_rules(after)).filter(|rules| *rules != last_rules(before));
        let by_rules = rules.and_then(|rules| Self::by_rules((before, after), rules));
        by_rules.unwrap_or_else(|| Self::between(before, after))
    }

    /// The groups that give keys.
    pub(in crate::server) fn sources(&self) -> BTreeSet<u32> {
        self.targets.values().flat_map(|target| target.coming.keys().copied()).collect()
    }

    /// The groups whose servers get or give keys.
    fn concerned(&self) -> BTreeSet<u32> {
        let growing = self.holders.iter().filter(|(_, all)| all.iter().any(|it| it.joins));
        let ids = growing.map(|(id, _)| *id).chain(self.targets.keys().copied());
        ids.chain(self.sources()).collect()
    }

    /// Measures the keys, and compares them with the memory of the servers.
    pub(super) async fn forecast(&self, serving: &Serving) -> Forecast {
        let answers = self.memories(serving).await;
        self.judge(&self.with_weights(serving, answers).await)
    }

    /// Why keys could never reach their target. A server that does not answer is no reason.
    pub(super) async fn lacking_type<'a>(
        &self,
        serving: &Serving,
        facts: impl Fn(&str) -> Option<&'a Observation>,
    ) -> Option<Problem> {
        let master = |id: &u32| self.masters.get(id).and_then(|at| Some((at, facts(at)?)));
        // Targets of one release lack the same types.
        let mut asked = BTreeSet::new();
        for (to, Target { coming, .. }) in &self.targets {
            for from in coming.keys() {
                let Some(((source, newer), (target, older))) = master(from).zip(master(to)) else {
                    continue;
                };
                let is_converted = !can_restore(older, newer);
                let [version, older] = [newer, older].map(|it| it.version().unwrap_or_default());
                if is_converted
                    && asked.insert((source, older))
                    && let Ok(Some(kind)) = serving.servers.lacking_type(source, target).await
                {
                    return Some(problem!(TargetTooOld { source, version, target, older, kind }));
                }
            }
        }
        None
    }

    /// Like [`Self::forecast`], but nothing is measured if each target could take all data of its
    /// sources.
    ///
    /// # Errors
    /// The keys cannot fit, or a target lacks their type.
    pub(super) async fn check(&self, serving: &Serving) -> Result<Forecast, Box<Problem>> {
        let poll = serving.servers.polled();
        let facts = |address: &str| poll.get(address).map(|it| &it.last);
        if let Some(problem) = self.lacking_type(serving, facts).await {
            return Err(problem.into());
        }
        let answers = self.memories(serving).await;
        if self.cannot_fail(&answers) {
            return Ok(Forecast { must_fit: self.must_fit(&answers, &[]), ..Forecast::default() });
        }
        let forecast = self.judge(&self.with_weights(serving, answers).await);
        let refusal = forecast.verdicts.iter().find_map(|verdict| match verdict {
            Capacity::NoRoom(problem) => Some(problem.clone()),
            Capacity::Fits(_) | Capacity::Warning(_) => None,
        });
        refusal.map_or(Ok(forecast), |problem| Err(problem.into()))
    }

    /// Masters and new servers are asked now. For the others, the last poll is enough.
    async fn memories(&self, serving: &Serving) -> Answers {
        let (poll, concerned) = (serving.servers.polled(), self.concerned());
        let polled = poll.iter().filter(|(_, polled)| polled.last.info.memory.used_bytes.is_some());
        let polled = polled.map(|(address, it)| (address.clone(), Ok(Memory::read(&it.last.info))));
        let mut memories: BTreeMap<_, _> = polled.collect();
        let holders = concerned.iter().filter_map(|id| self.holders.get(id)).flatten();
        let new = holders.filter(|it| it.joins && !memories.contains_key(&it.address));
        let new = new.map(|it| it.address.clone());
        let masters =
            concerned.difference(&self.empty).filter_map(|id| self.masters.get(id).cloned());
        let asked =
            stream::iter(BTreeSet::from_iter(masters.chain(new))).map(|address| async move {
                let answer = serving.servers.memory(&address).await;
                (address, answer.map_err(|why| why.to_string()))
            });
        memories.extend(asked.buffer_unordered(ASKED_MAX).collect::<Vec<_>>().await);
        Answers { memories, machines: Machines::polled(&poll), ..Answers::default() }
    }

    async fn with_weights(&self, serving: &Serving, answers: Answers) -> Answers {
        let with_copies = self.targets.iter().filter(|(_, target)| !target.copies.is_empty());
        let mut groups = self.sources();
        groups.extend(with_copies.map(|(id, _)| *id));
        let asked = stream::iter(groups).map(|id| async move {
            let master = self.masters.get(&id).map_or("", String::as_str);
            let weights = match &self.rules {
                Some(rules) => serving.servers.weigh_by(master, rules, SAMPLE_KEYS).await,
                None => serving.servers.weigh(master, SAMPLE_KEYS).await,
            };
            (id, weights.map_err(|why| why.to_string()))
        });
        Answers { weights: asked.buffer_unordered(ASKED_MAX).collect().await, ..answers }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moves_that_were_queued_before_count_for_the_targets_of_new_ones() {
        let slot = |group, target: Option<u32>| pb::Slot {
            group,
            action: target.map(|target| pb::SlotAction { target, ..Default::default() }),
            ..Default::default()
        };
        let slots = vec![slot(1, Some(2)), slot(1, Some(3)), slot(4, None)];
        let before = pb::State { slots, ..Default::default() };
        let mut after = before.clone();
        after.slots[2] = slot(4, Some(2));
        let moves = Moves::between(&before, &after);
        assert!(moves.targets.keys().eq(&[2]));
        assert_eq!(moves.targets[&2].coming, [(1, vec![0]), (4, vec![2])].into());
    }
}
