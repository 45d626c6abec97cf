//! What each group has swept, so that old copies can be removed again if they return.
//!
//! A sweep ends by writing its number to the server. Data with a lower number is from before the
//! sweep: a snapshot, or a replica that lagged. Only then are keys of these slots old copies. Other
//! keys there may be in use, by scripts that do not declare them.

use std::collections::BTreeMap;

use codis_proto::meta::v1 as pb;

use super::operations::{self, Scope, Wanted};
use super::refusal::Refusal;
use super::{actions, groups, requests_seen, slots};

/// How many sweeps a group remembers. Those of one hour between the same servers count as one.
///
/// Neither applies if there may be misplaced keys, because only the number of a slot's own sweep
/// tells them from old copies. A slot is in one sweep of a group at most, which bounds the list.
const COUNT_MAX: usize = 64;

/// Records the slots of a sweep, while they still have their receipts.
pub(super) fn record(data: &mut pb::State, group: u32, number: u64, swept: &[u32]) {
    let is_exact = requests_seen::tolerates_misplaced(data);
    let (hour, all) = (data.hours, &data.slots);
    let Some(group) = data.groups.get_mut(&group) else { return };
    let run_id = group.servers.first().map(|master| master.run_id.clone()).unwrap_or_default();
    for earlier in &mut group.sweeps {
        earlier.slots.retain(|slot| swept.binary_search(slot).is_err());
    }
    let mut by_history: BTreeMap<_, pb::Sweep> = BTreeMap::new();
    let mut add = |slots: &[u32], receipt: Option<&pb::Receipt>| {
        let first = || pb::Sweep {
            number,
            hour,
            run_id: run_id.clone(),
            receipt: receipt.cloned(),
            ..Default::default()
        };
        let sweep = by_history.entry(history(receipt)).or_insert_with(first);
        sweep.slots.extend(slots);
        if let (Some(latest), Some(receipt)) = (&mut sweep.receipt, receipt) {
            latest.offset = latest.offset.max(receipt.offset);
        }
    };
    for slot in swept {
        add(&[*slot], all[*slot as usize].receipt.as_ref());
    }
    let is_of = |sweep: &pb::Sweep, slot: &u32| {
        history(all[*slot as usize].receipt.as_ref()) == history(sweep.receipt.as_ref())
    };
    group.sweeps.retain(|earlier| {
        let is_continued = !is_exact
            && !earlier.of_rules
            && (earlier.hour, &earlier.run_id) == (hour, &run_id)
            && swept.iter().any(|slot| is_of(earlier, slot));
        if is_continued {
            add(&earlier.slots, earlier.receipt.as_ref());
        }
        earlier.of_rules || !is_continued && !earlier.slots.is_empty()
    });
    group.sweeps.extend(by_history.into_values());
    if !is_exact {
        let surplus = group.sweeps.len().saturating_sub(COUNT_MAX);
        group.sweeps.extract_if(..surplus, |sweep| !sweep.of_rules).for_each(drop);
    }
}

/// Records a sweep of the old copies of placement rules. Data that includes it has all earlier
/// ones.
pub(super) fn record_of_rules(data: &mut pb::State, group: u32, number: u64) {
    let Some(group) = data.groups.get_mut(&group) else { return };
    let run_id = group.servers.first().map(|master| master.run_id.clone()).unwrap_or_default();
    group.sweeps.retain(|earlier| !earlier.of_rules);
    let hour = data.hours;
    group.sweeps.push(pb::Sweep { number, hour, run_id, of_rules: true, ..Default::default() });
}

/// The part of a receipt that stays the same while its server writes on.
fn history(receipt: Option<&pb::Receipt>) -> Option<(u32, String, String)> {
    receipt.map(|it| (it.group, it.run_id.clone(), it.replication_id.clone()))
}

/// The slots whose old copies a group has again, if its data ends with the sweep `number`. Each
/// comes with the receipt of its handover.
pub fn undone(
    data: &pb::State,
    group: u32,
    number: u64,
) -> impl Iterator<Item = (u32, Option<&pb::Receipt>)> {
    let sweeps = data.groups.get(&group).into_iter().flat_map(|group| &group.sweeps);
    let later = sweeps.filter(move |sweep| sweep.number > number);
    let all =
        later.flat_map(|sweep| sweep.slots.iter().map(|slot| (*slot, sweep.receipt.as_ref())));
    all.filter(move |(slot, _)| {
        data.slots.get(*slot as usize).is_some_and(|slot| {
            slot.swept_at.contains(&group) && !actions::has_copies_at(slot, group)
        })
    })
}

/// Makes the keys of sweeps that were undone leftovers again.
pub(super) fn undo(data: &mut pb::State, change: &pb::SweepsUndone) -> Result<(), Refusal> {
    groups::get(data, change.group)?;
    operations::admit(data, Wanted::Sweep, &Scope::default())?;
    let handed = |(slot, receipt): (u32, Option<&pb::Receipt>)| {
        (slot as usize, receipt.map(|_| last_receipt(data, slot)))
    };
    let found: Vec<_> = undone(data, change.group, change.number).map(handed).collect();
    for (slot, receipt) in found {
        let slot = &mut data.slots[slot];
        let newer = slot.receipt.take();
        slots::note_leftovers(slot, change.group);
        slot.receipt = newer.or(receipt);
    }
    groups::get_mut(data, change.group).sweeps.retain(|sweep| sweep.number <= change.number);
    Ok(())
}

/// The receipt of the handover to a slot's present owner, which may not be the one that a sweep has
/// followed. If no group remembers it, no server matches the result.
fn last_receipt(data: &pb::State, slot: u32) -> pb::Receipt {
    let group = data.slots[slot as usize].group;
    let sweeps = data.groups.values().flat_map(|group| &group.sweeps);
    let receipts = sweeps.filter_map(|sweep| Some((sweep, sweep.receipt.as_ref()?)));
    let own = receipts.filter(|(sweep, it)| it.group == group && sweep.slots.contains(&slot));
    let last = own.max_by_key(|(sweep, _)| sweep.number).map(|(_, receipt)| receipt.clone());
    last.unwrap_or(pb::Receipt { group, ..Default::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn with_misplaced_keys_a_snapshot_undoes_only_the_sweeps_after_it() {
        let mut data = pb::State {
            version: crate::VERSION,
            groups: [(1, pb::Group::default())].into(),
            slots: vec![pb::Slot { group: 2, swept_at: vec![1], ..Default::default() }; 100],
            requests_seen: Some(pb::RequestsSeen {
                may_have_misplaced: true,
                ..Default::default()
            }),
            ..Default::default()
        };
        (0..100).for_each(|slot| record(&mut data, 1, u64::from(slot) + 1, &[slot]));
        assert!(undone(&data, 1, 10).map(|(slot, _)| slot).eq(10..100));
    }
}
