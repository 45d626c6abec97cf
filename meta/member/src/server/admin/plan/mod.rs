//! Plans moves of slots that balance the groups, or that empty one of them. The code is pure and
//! deterministic.

use std::collections::{BTreeMap, BTreeSet};

use codis_proto::admin::v1::AssignSlotsRequest;
pub(super) use codis_proto::admin::v1::PlannedMove as Move;
use codis_proto::meta::v1 as pb;

/// The groups that can take slots, each with its size. Their shares have these proportions.
pub(super) type Sizes = BTreeMap<u32, u64>;

/// The sizes of groups: their `capacities` if all have one, or else the same.
pub(super) fn sizes(groups: impl Iterator<Item = u32> + Clone, capacities: &Sizes) -> Sizes {
    let known = groups.clone().map(|id| Some((id, *capacities.get(&id).filter(|it| **it > 0)?)));
    known.collect::<Option<_>>().unwrap_or_else(|| groups.map(|id| (id, 1)).collect())
}

/// A load as a part of a group's size, in a form that can be compared exactly.
fn fill(load: u128, size: u64) -> u128 {
    (load << u64::BITS) / u128::from(size)
}

/// A slot that is assigned to a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Slot {
    pub(super) number: u32,
    /// The group that the slot counts for: the target if it is moving already, else its current
    /// one.
    pub(super) group: u32,
    /// The weight of the slot: 1, its bytes or its keys.
    pub(super) weight: u64,
    /// The plan leaves the slot alone, because it is moving already or cannot move.
    pub(super) moves: bool,
}

/// Plans the fewest moves after which each group has its share of the slots, and at least one, as
/// far as the running moves allow.
pub(super) fn even_slots(groups: &Sizes, slots: &[Slot]) -> Vec<Move> {
    let mut counts: BTreeMap<u32, usize> = groups.keys().map(|group| (*group, 0)).collect();
    let mut movable: BTreeMap<u32, BTreeSet<u32>> = BTreeMap::new();
    for slot in slots {
        *counts.entry(slot.group).or_default() += 1;
        if !slot.moves {
            movable.entry(slot.group).or_default().insert(slot.number);
        }
    }
    let mut moves = Vec::new();
    loop {
        // From the fullest group to the emptiest. No group both gives and takes, because the two
        // meet in the middle.
        let with = |group: &u32, more: usize| match (counts[group], groups.get(group)) {
            (_, None) => u128::MAX,
            (count, _) if count + more <= 1 => 0,
            (count, Some(size)) => fill((count + more) as u128, *size),
        };
        let fullest = movable.iter().filter(|(_, slots)| !slots.is_empty());
        let fullest =
            fullest.map(|(group, _)| *group).max_by_key(|group| (with(group, 0), !*group));
        let emptiest = groups.keys().copied().min_by_key(|group| (with(group, 1), *group));
        let (Some(from), Some(to)) = (fullest, emptiest) else { break };
        if with(&from, 0) <= with(&to, 1) {
            break;
        }
        let Some(slot) = movable.get_mut(&from).and_then(BTreeSet::pop_first) else { break };
        *counts.entry(from).or_default() -= 1;
        *counts.entry(to).or_default() += 1;
        moves.push(Move { slot, from, to });
    }
    in_ranges(moves)
}

/// Exchanges the targets of moves from one group, so that each target gets neighbouring slots. The
/// slots must have the same weight.
fn in_ranges(mut moves: Vec<Move>) -> Vec<Move> {
    let mut targets: Vec<(u32, u32)> = moves.iter().map(|one| (one.from, one.to)).collect();
    targets.sort_unstable();
    let mut sorted: Vec<&mut Move> = moves.iter_mut().collect();
    sorted.sort_unstable_by_key(|one| (one.from, one.slot));
    sorted.into_iter().zip(targets).for_each(|(one, (_, to))| one.to = to);
    moves
}

/// Plans few moves after which no group exceeds the mean by more than the heaviest slot, as far as
/// the running moves allow. The mean of a group is its share of the total weight.
///
/// Each step moves a slot from the heaviest group to the lightest. It chooses the largest slot that
/// takes neither group past the mean, or else the smallest that keeps the giver above it. So groups
/// that start above the mean only give, and groups that start below it only take. While one group
/// is too heavy, another is too light.
///
/// Planning ends when no group exceeds the mean by more than an average slot. Once a group's
/// surplus is at most the heaviest slot, slots lighter than a quarter of an average one stay: the
/// gain is not worth a move.
pub(super) fn even_weights(groups: &Sizes, slots: &[Slot]) -> Vec<Move> {
    // Weights are multiplied by the sum of the sizes, so that the means are whole numbers.
    let parts: i128 = groups.values().map(|size| i128::from(*size)).sum();
    let total: i128 = slots.iter().map(|slot| i128::from(slot.weight)).sum();
    let mut above: BTreeMap<u32, i128> =
        groups.iter().map(|(group, size)| (*group, -total * i128::from(*size))).collect();
    let mut movable: BTreeMap<u32, BTreeSet<(i128, u32)>> = BTreeMap::new();
    for slot in slots {
        let weight = i128::from(slot.weight) * parts;
        *above.entry(slot.group).or_default() += weight;
        if !slot.moves && weight > 0 {
            movable.entry(slot.group).or_default().insert((weight, slot.number));
        }
    }
    movable.retain(|group, _| above[group] > 0);
    let average = total * parts / (slots.len() as i128).max(1);
    let heaviest = slots.iter().map(|slot| i128::from(slot.weight) * parts).max().unwrap_or(0);
    let mut moves = Vec::new();
    while let Some((to, missing)) = lightest(&above) {
        let mut givers: Vec<(i128, u32)> = above
            .iter()
            .filter(|(_, above)| **above > average)
            .map(|(group, above)| (-above, *group))
            .collect();
        givers.sort_unstable();
        let found = givers.into_iter().find_map(|(surplus, from)| {
            let surplus = -surplus;
            let (weight, slot) = fitting(movable.get(&from)?, surplus, missing)?;
            let is_worth_it = surplus > heaviest || weight * 4 >= average;
            is_worth_it.then_some((from, (weight, slot)))
        });
        let Some((from, (weight, slot))) = found else { break };
        movable.entry(from).or_default().remove(&(weight, slot));
        *above.entry(from).or_default() -= weight;
        *above.entry(to).or_default() += weight;
        moves.push(Move { slot, from, to });
    }
    moves
}

/// The lightest group and its distance to the mean, if it is below the mean.
fn lightest(above: &BTreeMap<u32, i128>) -> Option<(u32, i128)> {
    let (group, above) = above.iter().min_by_key(|(group, above)| (**above, **group))?;
    (*above < 0).then_some((*group, -above))
}

/// The largest slot that takes neither group past the mean, or else the smallest that keeps the
/// giver above it.
fn fitting(slots: &BTreeSet<(i128, u32)>, surplus: i128, missing: i128) -> Option<(i128, u32)> {
    let largest = slots.range(..=(surplus.min(missing), u32::MAX)).next_back();
    let smallest = || slots.first().filter(|(weight, _)| *weight <= surplus);
    largest.or_else(smallest).copied()
}

/// Plans the moves that empty `leaving` onto the other groups, as evenly as possible. No moves if
/// there is no other group.
pub(super) fn drain(groups: &Sizes, slots: &[Slot], leaving: u32) -> Vec<Move> {
    let mut loads: BTreeMap<u32, (u128, usize)> = BTreeMap::new();
    for slot in slots {
        let (weight, count) = loads.entry(slot.group).or_default();
        (*weight, *count) = (*weight + u128::from(slot.weight), *count + 1);
    }
    let others = groups.iter().filter(|(group, _)| **group != leaving);
    let with_load =
        |(id, size): (&u32, &u64)| (*id, *size, loads.get(id).copied().unwrap_or_default());
    let mut others: Vec<_> = others.map(with_load).collect();
    let mut going: Vec<&Slot> =
        slots.iter().filter(|slot| slot.group == leaving && !slot.moves).collect();
    // Heavy slots first; the light ones then even out the differences.
    going.sort_by_key(|slot| (std::cmp::Reverse(slot.weight), slot.number));
    let are_alike = going.windows(2).all(|pair| pair[0].weight == pair[1].weight);
    let mut moves = Vec::new();
    for slot in going {
        let rank = |(_, size, (weight, count)): &&mut (u32, u64, (u128, usize))| {
            (fill(weight + u128::from(slot.weight), *size), *count)
        };
        let Some((to, _, load)) = others.iter_mut().min_by_key(rank) else { break };
        load.0 += u128::from(slot.weight);
        load.1 += 1;
        moves.push(Move { slot: slot.number, from: leaving, to: *to });
    }
    if are_alike { in_ranges(moves) } else { moves }
}

/// Gives the slots of all other groups, and offline ones, to `groups`, as evenly as possible. Each
/// group gets one contiguous range if the slots are contiguous. They then count as moving there.
pub(super) fn rehome(groups: &Sizes, slots: &mut [Slot]) -> Vec<Move> {
    let is_homeless = |slot: &Slot| !groups.contains_key(&slot.group) && !slot.moves;
    let counted = |slot: &Slot| Slot {
        weight: 1,
        group: if is_homeless(slot) { 0 } else { slot.group },
        ..*slot
    };
    let mut shares = BTreeMap::<u32, usize>::new();
    for one in drain(groups, &slots.iter().map(counted).collect::<Vec<_>>(), 0) {
        *shares.entry(one.to).or_default() += 1;
    }
    let targets = shares.into_iter().flat_map(|(group, share)| std::iter::repeat_n(group, share));
    let mut moves = Vec::new();
    for (slot, to) in slots.iter_mut().filter(|slot| is_homeless(slot)).zip(targets) {
        moves.push(Move { slot: slot.number, from: slot.group, to });
        (slot.group, slot.moves) = (to, true);
    }
    moves
}

/// The offline slots that a goal assigns, and the slots that it then moves.
pub(in crate::server) fn reshape(data: &pb::State, goal: &pb::Goal) -> (Vec<Move>, Vec<Move>) {
    let stays = |group: &&pb::Group| {
        !group.servers.is_empty()
            && !goal.drained.contains(&group.id)
            && !goal.emptied.contains(&group.id)
    };
    let groups = sizes(data.groups.values().filter(stays).map(|group| group.id), &goal.capacities);
    let one = |(number, slot): (u32, &pb::Slot)| {
        let group = slot.action.as_ref().map_or(slot.group, |action| action.target);
        let is_fixed = goal.fixed_slots.binary_search(&number).is_ok();
        Slot { number, group, weight: 1, moves: is_fixed && !goal.drained.contains(&group) }
    };
    let mut slots: Vec<Slot> = (0..).zip(&data.slots).map(one).collect();
    slots.retain(|slot| slot.group != 0 || goal.assigns && !slot.moves);
    let has_keys = |group: &&pb::Group| group.servers.iter().any(|it| it.address == goal.keeper);
    let mut offline = Vec::new();
    if let Some(keeper) = data.groups.values().find(has_keys) {
        for slot in slots.iter_mut().filter(|slot| slot.group == 0) {
            offline.push(Move { slot: slot.number, from: 0, to: keeper.id });
            slot.group = keeper.id;
        }
    }
    let (assigned, mut moves): (Vec<Move>, Vec<Move>) =
        rehome(&groups, &mut slots).into_iter().partition(|one| one.from == 0);
    offline.extend(assigned);
    if goal.balances {
        moves.extend(even_slots(&groups, &slots));
    }
    (offline, moves)
}

/// The calls that assign offline slots, one for each range.
pub(in crate::server) fn assignments(offline: &[Move]) -> Vec<AssignSlotsRequest> {
    let ranges = offline.chunk_by(|one, next| (one.slot + 1, one.to) == (next.slot, next.to));
    let call = |range: &[Move]| {
        let (first, last) = (range.first()?, range.last()?);
        Some(AssignSlotsRequest { call: None, beg: first.slot, end: last.slot, gid: first.to })
    };
    ranges.filter_map(call).collect()
}

#[cfg(test)]
mod tests;
