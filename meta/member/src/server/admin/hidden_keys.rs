//! Finds the keys that an assignment of offline slots would put out of clients' reach.

use std::collections::BTreeMap;

use codis_problems::{Code, Problem, Reason, attach, consent, problem};
use codis_proto::admin::v1::Harm;
use codis_proto::meta::v1 as pb;
use futures_util::future::join_all;
use tonic::Status;

use super::groups;
use super::owners::KeyOwners;
use crate::server::serving::Serving;

/// How many assignments one advice has.
const COMMANDS_MAX: usize = 8;

/// How many keys each group has in each slot, by group.
type Counts = BTreeMap<u32, Vec<u64>>;

/// Fails if there is an [`obstacle`].
pub(super) async fn refuse(
    serving: &Serving,
    data: &pb::State,
    after: &[u32],
) -> Result<(), Status> {
    let Some(problem) = obstacle(serving, data, after).await else { return Ok(()) };
    let is_by_rules = data.has_served && Code::KeysNeedImport.is_of(&problem);
    let more = is_by_rules.then(|| problem!(RulesMayHideKeys {}));
    let all = [problem.clone()].into_iter().chain(more).chain([consent::refusal(Harm::HiddenKeys)]);
    let text = Vec::from_iter(all.map(|it| it.text)).join(". ");
    Err(attach(groups::not_fit(serving, text), &problem))
}

/// Why the slots cannot get the groups in `after`. It scans the masters that may lose keys.
pub(super) async fn obstacle(
    serving: &Serving,
    data: &pb::State,
    after: &[u32],
) -> Option<Problem> {
    let owners = KeyOwners::of(data);
    if !owners.groups.iter().zip(after).any(|(before, after)| *before == 0 && *after != 0) {
        return None;
    }
    // The first assignment removes the rules if servers have keys.
    let rules = if owners.is_new() { &[][..] } else { &owners.rules };
    let is_at_risk = |group: u32| (0..after.len()).any(|slot| hides(&owners, after, group, slot));
    if !owners.masters.keys().any(|group| is_at_risk(*group)) {
        return None;
    }
    let weigh = async |master: &String| serving.servers.weigh_by(master, rules, u64::MAX).await;
    let mut counts = Counts::new();
    for (group, weights) in
        owners.masters.keys().zip(join_all(owners.masters.values().map(weigh)).await)
    {
        match weights {
            Ok(weights) => {
                let is_copy = |slot: &pb::Slot| slot.leftovers_at.contains(group);
                let all = weights.iter().zip(&data.slots);
                counts.insert(
                    *group,
                    all.map(|(it, slot)| if is_copy(slot) { 0 } else { it.keys }).collect(),
                );
            }
            // One that has never answered has served nobody.
            Err(_) if !is_at_risk(*group) || data.groups[group].servers[0].run_id.is_empty() => {}
            Err(reason) => return Some(problem!(KeysNotCounted { group, reason })),
        }
    }
    judge(&owners, after, &counts)
}

/// Whether the assignment keeps clients from a group's keys of a slot. A group that gets its first
/// slots must not bring keys of any others.
fn hides(owners: &KeyOwners, after: &[u32], group: u32, slot: usize) -> bool {
    ![0, group].contains(&after[slot])
        && (owners.groups[slot] == 0 || !owners.groups.contains(&group) && after.contains(&group))
}

fn judge(owners: &KeyOwners, after: &[u32], counts: &Counts) -> Option<Problem> {
    let hidden = |(group, keys): (&u32, &Vec<u64>)| {
        let slots = keys.iter().enumerate().filter(|(at, _)| hides(owners, after, *group, *at));
        Some((*group, slots.map(|(_, count)| count).sum::<u64>())).filter(|(_, count)| *count > 0)
    };
    let (group, count) = counts.iter().rev().find_map(hidden)?;
    let holders = |slot: usize| {
        counts.iter().filter(move |(_, keys)| keys.get(slot) > Some(&0)).map(|(group, _)| *group)
    };
    // A slot that several groups need: one has it or has its keys, and another one has keys too.
    let is_contested = |slot: usize, group: u32| match owners.groups[slot] {
        0 => holders(slot).any(|other| other != group),
        owner => owner != group && !owners.groups.contains(&group),
    };
    let has_contested = |group: &u32| {
        (0..after.len())
            .any(|slot| holders(slot).any(|it| it == *group) && is_contested(slot, *group))
    };
    let contested = Vec::from_iter(counts.keys().copied().filter(has_contested));
    if let Some(group) = contested.iter().rfind(|group| !owners.groups.contains(group)) {
        let (server, count) = (&owners.masters[group], counts[group].iter().sum::<u64>());
        return Some(problem!(KeysNeedImport { group, server, count }));
    }
    let server = &owners.masters[&group];
    if !contested.is_empty() {
        return Some(problem!(KeysOnTwoGroups { group, server, count }));
    }
    // An empty slot goes with its neighbours, which keeps the ranges few.
    let offline = || (0..after.len()).filter(|slot| owners.groups[*slot] == 0);
    let mut holder = offline().find_map(|slot| holders(slot).next()).unwrap_or(group);
    let wanted = Vec::from_iter(offline().map(|slot| {
        holder = holders(slot).next().unwrap_or(holder);
        (slot, holder)
    }));
    let command = |range: &[(usize, u32)]| {
        let ((beg, gid), (end, _)) = (range[0], range[range.len() - 1]);
        format!("`codis-admin slots assign --beg {beg} --end {end} --gid {gid}`")
    };
    let ranges = wanted.chunk_by(|one, next| (one.0 + 1, one.1) == *next).take(COMMANDS_MAX);
    let commands = Reason::quote(Vec::from_iter(ranges.map(command)).join(", "));
    Some(problem!(KeysNeedTheirSlots { group, server, count, commands }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_depends_on_which_groups_need_a_slot() {
        let both =
            "assign --beg 0 --end 1 --gid 2`, `codis-admin slots assign --beg 2 --end 3 --gid 1`.";
        for (before, after, keys, expected) in [
            ([0; 4], [1, 1, 2, 2], [[1, 1, 0, 0], [0, 0, 0, 1]], ""),
            ([0; 4], [1, 1, 0, 0], [[1, 1, 1, 1], [0; 4]], ""),
            ([0; 4], [1, 1, 2, 2], [[1, 0, 0, 1], [0; 4]], "assign --beg 0 --end 3 --gid 1`."),
            ([0; 4], [1, 1, 2, 2], [[0, 0, 1, 0], [0, 1, 0, 0]], both),
            ([0; 4], [1, 1, 2, 2], [[1; 4], [1; 4]], "import --from b:1"),
            ([1, 1, 0, 0], [1, 1, 2, 2], [[0; 4], [1, 0, 0, 0]], "import --from b:1"),
            ([1, 2, 0, 0], [1, 2, 2, 2], [[0, 1, 0, 0], [1, 0, 0, 0]], ""),
            ([1, 2, 0, 0], [1, 2, 2, 2], [[0, 0, 1, 0], [0, 0, 1, 0]], "Compare them"),
        ] {
            let masters = [(1, "a:1".into()), (2, "b:1".into())].into();
            let owners = KeyOwners {
                groups: before.into(),
                masters,
                ..KeyOwners::of(&pb::State::default())
            };
            let found = judge(&owners, &after, &(1..).zip(keys.map(Vec::from)).collect());
            let text = found.map(|it| it.text).unwrap_or_default();
            assert!(
                text.contains(expected) && text.is_empty() == expected.is_empty(),
                "{keys:?}: {text}"
            );
        }
    }
}
