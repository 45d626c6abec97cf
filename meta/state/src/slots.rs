//! Assigns offline slots to groups, and takes slots offline, without moving keys. Moves are in
//! `actions.rs`.

use super::limits::SLOT_COUNT;
use super::operations::{self, Scope, Wanted};
use super::refusal::Refusal;
use super::{groups, identity, placement_rules, recovery, text};
use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;
use std::ops::RangeInclusive;

/// For each slot, how many groups that may have leftovers are remembered.
pub(super) const LEFTOVERS_MAX: usize = 16;

/// The slots of `range`.
pub(super) fn indices(range: Option<&pb::SlotRange>) -> Result<RangeInclusive<usize>, Refusal> {
    let range = range
        .ok_or_else(|| Refusal::new(Code::Malformed, "the command names no slots: report it"))?;
    let (first, last) = (range.first as usize, range.last as usize);
    Refusal::unless(first <= last && last < SLOT_COUNT, Code::InvalidValue, || {
        format!(
            "{first} to {last} are not slots: give the first and the last, between 0 and {}",
            SLOT_COUNT - 1
        )
    })?;
    Ok(first..=last)
}

/// Refuses if `wrong` is true for any of the slots. `message` receives their numbers.
pub(super) fn refuse_where(
    data: &pb::State,
    slots: impl IntoIterator<Item = usize>,
    code: Code,
    wrong: impl Fn(&pb::Slot) -> bool,
    message: impl FnOnce(String) -> String,
) -> Result<(), Refusal> {
    let found = slots.into_iter().filter(|&slot| wrong(&data.slots[slot]));
    let found: Vec<String> = found.map(|slot| slot.to_string()).collect();
    Refusal::unless(found.is_empty(), code, || {
        message(text::some_of(found.iter().map(String::as_str)))
    })
}

pub(super) fn assign(data: &mut pb::State, change: &pb::SlotsAssign) -> Result<(), Refusal> {
    let slots = indices(change.slots.as_ref())?;
    let id = change.group;
    groups::get_with_master(data, id)?;
    operations::admit(data, Wanted::Assign, &Scope::of_groups([id]).with_slots(slots.clone()))?;
    identity::refuse_twins(data, &[id].into())?;
    refuse_where(
        data,
        slots.clone(),
        Code::SlotOwned,
        |slot| slot.group != 0 && slot.group != id,
        |found| {
            format!(
                "slots on another group: {found}: move them, or take them offline first, after \
                 which their keys are out of reach"
            )
        },
    )?;
    data.has_served = true;
    recovery::choose(data, slots.clone().map(|slot| slot as u32));
    for slot in &mut data.slots[slots] {
        slot.group = id;
        // From now on, the group's keys of the slot are valid, even if they were leftovers before.
        own(slot, id);
    }
    Ok(())
}

pub(super) fn offline(data: &mut pb::State, change: &pb::SlotsOffline) -> Result<(), Refusal> {
    let slots = indices(change.slots.as_ref())?;
    operations::admit(data, Wanted::Offline, &Scope::default().with_slots(slots.clone()))?;
    recovery::choose(data, slots.clone().map(|slot| slot as u32));
    data.slots[slots].iter_mut().for_each(|slot| slot.group = 0);
    Ok(())
}

/// Records that a group's servers may have leftover keys of a slot.
pub(super) fn note_leftovers(slot: &mut pb::Slot, group: u32) {
    own(slot, group);
    note(&mut slot.leftovers_at, group);
}

/// Records that a group's leftover keys have been removed, if there were any.
pub(super) fn note_swept(slot: &mut pb::Slot, group: u32) {
    if slot.leftovers_at.contains(&group) {
        own(slot, group);
        note(&mut slot.swept_at, group);
    }
}

/// The group's keys of a slot no longer count as leftovers.
pub(super) fn own(slot: &mut pb::Slot, group: u32) {
    slot.leftovers_at.retain(|other| *other != group);
    slot.swept_at.retain(|other| *other != group);
    slot.receipt.take_if(|_| slot.leftovers_at.is_empty());
}

fn note(groups: &mut Vec<u32>, group: u32) {
    groups.push(group);
    let surplus = groups.len().saturating_sub(LEFTOVERS_MAX);
    groups.drain(..surplus);
}

/// Whether a group has leftovers of a slot, or would have them again with older data.
pub fn has_leftovers_at(slot: &pb::Slot, group: u32) -> bool {
    slot.leftovers_at.contains(&group) || slot.swept_at.contains(&group)
}

/// Gives the slot to `group`, whose copies become the valid keys. The keys of the previous group
/// become leftovers.
pub(super) fn hand_over(slot: &mut pb::Slot, group: u32) {
    note_leftovers(slot, slot.group);
    own(slot, group);
    slot.group = group;
    slot.action = None;
}

/// Forgets the leftovers of a group whose servers have been replaced: the new servers never had
/// them.
pub(super) fn forget_leftovers(data: &mut pb::State, group: u32) {
    data.slots.iter_mut().for_each(|slot| own(slot, group));
    data.groups.entry(group).and_modify(|group| group.sweeps.clear());
    placement_rules::forget_leftovers(data, group);
}
