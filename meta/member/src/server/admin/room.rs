//! Compares the bytes that moves would bring with the room on their targets.

use std::collections::{BTreeMap, BTreeSet};

use codis_conventions::text::bytes;
use codis_problems::{Problem, problem};
use codis_proto::meta::v1 as pb;
use futures_util::future::{join, join_all};

use crate::server::serving::Serving;
use codis_reconcile::OperationResult;
use codis_reconcile::SlotWeight;
use codis_reconcile::moves::{Evicts, Memory};

/// How many keys per database are measured. Larger databases are estimated from them.
const SAMPLE_KEYS: u64 = 20_000;

/// What the moves mean for a target, with a note for the operator.
#[derive(Debug)]
pub(super) enum Capacity {
    Fits(Problem),
    /// It will evict keys, or too little is known.
    Warning(Problem),
    NoRoom(Problem),
}

/// A group that gets new moves.
#[derive(Debug, Default)]
struct Target {
    /// The slots of all its moves, including those that were queued before, by source.
    coming: BTreeMap<u32, Vec<usize>>,
    /// The slots of other groups that it has copies of. These are replaced or deleted.
    copies: Vec<usize>,
}

/// The groups that new moves concern.
#[derive(Debug)]
pub(super) struct Moves {
    targets: BTreeMap<u32, Target>,
    masters: BTreeMap<u32, String>,
}

/// By group, what its master has answered.
type Answers<T> = BTreeMap<u32, OperationResult<T>>;

fn answer<T>(answers: &Answers<T>, group: u32) -> Result<&T, String> {
    let answer = answers.get(&group).ok_or_else(|| format!("group {group} has no server"))?;
    answer.as_ref().map_err(ToString::to_string)
}

impl Moves {
    /// The moves that the state `after` has in addition to `before`.
    pub(super) fn between(before: &pb::State, after: &pb::State) -> Self {
        let target_of = |slot: &pb::Slot| Some(slot.action.as_ref()?.target);
        let new = before.slots.iter().zip(&after.slots).filter(|(old, _)| old.action.is_none());
        let new = new.filter_map(|(_, slot)| Some((target_of(slot)?, Target::default())));
        let mut targets: BTreeMap<u32, Target> = new.collect();
        for (number, slot) in after.slots.iter().enumerate() {
            if let Some(target) = target_of(slot).and_then(|group| targets.get_mut(&group)) {
                target.coming.entry(slot.group).or_default().push(number);
            }
            for group in &slot.leftovers_at {
                targets.entry(*group).and_modify(|target| target.copies.push(number));
            }
        }
        let master = |group: &pb::Group| Some((group.id, group.servers.first()?.address.clone()));
        Self { targets, masters: after.groups.values().filter_map(master).collect() }
    }

    /// Asks the servers. A target without `maxmemory` that could take all data of its sources gets
    /// no verdict, and nothing is measured for it.
    pub(super) async fn judge(&self, serving: &Serving) -> Vec<Capacity> {
        self.judge_unless(serving, |memory, fits| fits && memory.max_bytes.is_none()).await
    }

    /// Why the keys cannot fit, if that is so. Nothing is measured for a target that could take all
    /// data of its sources, or that makes room by itself.
    pub(super) async fn refusal(&self, serving: &Serving) -> Option<String> {
        let verdicts = self.judge_unless(serving, |memory, fits| fits || memory.can_evict()).await;
        verdicts.into_iter().find_map(|verdict| match verdict {
            Capacity::NoRoom(problem) => Some(problem.text),
            Capacity::Fits(_) | Capacity::Warning(_) => None,
        })
    }

    /// `skips` gets a target's memory, and whether all data of its sources fits.
    async fn judge_unless(
        &self,
        serving: &Serving,
        skips: fn(&Memory, bool) -> bool,
    ) -> Vec<Capacity> {
        let sources = |target: &Target| target.coming.keys().copied().collect::<Vec<u32>>();
        let all = self.targets.values().flat_map(sources).chain(self.targets.keys().copied());
        let memories = self.ask(all.collect(), |master| serving.servers.memory(master)).await;
        let is_ample = |group: u32, target: &Target| {
            let used = |source| answer(&memories, source).ok()?.used_bytes;
            let needed: u64 = sources(target).into_iter().map(used).sum::<Option<u64>>()?;
            let memory = answer(&memories, group).ok()?;
            Some(skips(memory, needed <= memory.room_bytes()?))
        };
        let open = self.targets.iter().filter(|(id, target)| is_ample(**id, target) != Some(true));
        let with_copies = open.clone().filter(|(_, target)| !target.copies.is_empty());
        let weigh = |master| serving.servers.weigh(master, SAMPLE_KEYS);
        let (weights, copies) = join(
            self.ask(open.clone().flat_map(|(_, target)| sources(target)).collect(), weigh),
            self.ask(with_copies.map(|(group, _)| *group).collect(), weigh),
        )
        .await;
        let judged = open.map(|(group, target)| {
            let server = self.masters.get(group).map_or("", String::as_str);
            let verdict = need(target, &weights, &memories).and_then(|(needed, expiring)| {
                let freed = answer(&copies, *group).map_or(0, |all| sum(all, &target.copies));
                let needed = needed.saturating_sub(freed);
                verdict((*group, server), answer(&memories, *group)?, needed, expiring)
            });
            let unknown =
                |reason: String| Capacity::Warning(problem!(RoomUnknown { group, server, reason }));
            verdict.unwrap_or_else(unknown)
        });
        judged.collect()
    }

    async fn ask<'a, T, F: Future<Output = OperationResult<T>>>(
        &'a self,
        groups: BTreeSet<u32>,
        question: impl Fn(&'a str) -> F,
    ) -> Answers<T> {
        let (mut asked, mut answers) = (Vec::new(), Vec::new());
        for (group, master) in self.masters.iter().filter(|(group, _)| groups.contains(group)) {
            asked.push(*group);
            answers.push(question(master));
        }
        asked.into_iter().zip(join_all(answers).await).collect()
    }
}

fn sum(weights: &[SlotWeight], slots: &[usize]) -> u64 {
    slots.iter().filter_map(|slot| weights.get(*slot)).map(|weight| weight.bytes).sum()
}

/// The bytes that a target receives, and whether its sources have keys with a time to live.
fn need(
    target: &Target,
    weights: &Answers<Vec<SlotWeight>>,
    memories: &Answers<Memory>,
) -> Result<(u64, bool), String> {
    let (mut needed, mut expiring) = (0, false);
    for (source, slots) in &target.coming {
        let memory = answer(memories, *source)?;
        // A rare large key in the sample stands for many.
        needed += sum(answer(weights, *source)?, slots).min(memory.used_bytes.unwrap_or(u64::MAX));
        expiring |= memory.has_expiring;
    }
    Ok((needed, expiring))
}

fn verdict(
    (group, server): (u32, &str),
    memory: &Memory,
    needed: u64,
    expiring: bool,
) -> Result<Capacity, String> {
    let memory = Memory { has_expiring: memory.has_expiring || expiring, ..*memory };
    let room = memory.room_bytes().ok_or("it does not report its memory in INFO")?;
    let (fits, needed, room) = (needed <= room, bytes(needed), bytes(room));
    Ok(if fits {
        Capacity::Fits(problem!(RoomEnough { group, server, needed, room }))
    } else if memory.can_evict() && memory.evicts == Evicts::Any {
        Capacity::Warning(problem!(RoomByEviction { group, server, needed, room }))
    } else if memory.can_evict() {
        Capacity::Warning(problem!(RoomByEvictionOfExpiring { group, server, needed, room }))
    } else if memory.max_bytes.is_some() {
        Capacity::NoRoom(problem!(NoRoomInMaxmemory { group, server, needed, room }))
    } else {
        Capacity::NoRoom(problem!(NoRoomInMachine { group, server, needed, room }))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_target_that_cannot_evict_enough_is_refused() {
        let of = |evicts, needed, expiring| {
            let (max_bytes, used_bytes) = (Some(1000), Some(250));
            let memory = Memory { max_bytes, used_bytes, evicts, ..Memory::default() };
            verdict((2, "b:1"), &memory, needed, expiring).expect("its memory is known")
        };
        let fits = "group 2 (b:1) gets about 500 B, and has room for 500 B";
        assert!(matches!(of(Evicts::Nothing, 500, true), Capacity::Fits(it) if it.text == fits));
        assert!(matches!(of(Evicts::Nothing, 501, true), Capacity::NoRoom(_)));
        assert!(matches!(of(Evicts::Expiring, 800, false), Capacity::NoRoom(_)));
        assert!(matches!(of(Evicts::Expiring, 800, true), Capacity::Warning(_)));
        assert!(matches!(of(Evicts::Any, 800, false), Capacity::Warning(_)));
        assert!(
            verdict((2, "b:1"), &Memory::default(), 0, false).is_err(),
            "unknown is not enough"
        );
    }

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
