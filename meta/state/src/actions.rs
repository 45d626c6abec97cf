//! Slot actions: a slot's pending move to another group.
//!
//! pending -> copying (the target receives copies, while the source serves clients) -> preparing
//! (requests for the slot are held back; proxies acknowledge, and the last copies are made) ->
//! done: the target has the slot.
//!
//! The main rule: until a move is done, only the source has the valid keys of the slot. So a move
//! can be cancelled at any moment before that, by anyone. It becomes done only when the barrier of
//! preparing is closed, because from then on no proxy can write to the source.
//!
//! The exception is a slot that is *migrating*, which only cluster version 1 starts. Its keys are
//! on both groups, so the only step that it can take is to be done.

use super::limits::SLOT_COUNT;
use super::operations::{self, Kind, Scope, Wanted};
use super::refusal::Refusal;
use super::settings::{self, Setting};
use super::{barrier, eviction, groups, identity, slots, sweeps, text};
use codis_problems::reason;
use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;
use pb::SlotStep as Step;
use pb::slot_action::{Copying, Pending, Phase};
use std::collections::BTreeSet;

/// Run ids and replication ids have 40 bytes.
const SERVER_ID_BYTES_MAX: usize = 64;

fn phase(slot: &pb::Slot) -> Option<&Phase> {
    slot.action.as_ref()?.phase.as_ref()
}

/// Whether the slot is at its barrier.
pub(super) fn is_preparing(slot: &pb::Slot) -> bool {
    matches!(phase(slot), Some(Phase::Preparing(_)))
}

/// The epoch at which the slot began to migrate, if it is migrating.
#[must_use]
pub fn migrating_since(slot: &pb::Slot) -> Option<u64> {
    match phase(slot)? {
        Phase::Migrating(migrating) => Some(migrating.epoch),
        _ => None,
    }
}

/// Whether the slot's target may be receiving copies of its keys.
pub(super) fn has_copies(slot: &pb::Slot) -> bool {
    matches!(phase(slot), Some(Phase::Copying(_) | Phase::Preparing(_) | Phase::Migrating(_)))
}

/// Whether a group may be receiving copies of the slot's keys.
pub fn has_copies_at(slot: &pb::Slot, group: u32) -> bool {
    has_copies(slot) && slot.action.as_ref().is_some_and(|action| action.target == group)
}

/// A slot and the group that it moves to.
type Move = (usize, u32);

pub(super) fn create(data: &mut pb::State, change: &pb::SlotActionCreate) -> Result<(), Refusal> {
    operations::admit_beside(data, Wanted::Move, Kind::Recovery)?;
    if change.drained != 0 {
        return Refusal::whole(data, |data| drain(data, change));
    }
    let moves = match change.moves.is_empty() {
        true => moves_of_range(data, change)?,
        false => named_moves(data, &change.moves)?,
    };
    queue(data, moves, &change.must_fit)
}

/// Cancels the moves to a group, and queues those that leave it without slots.
fn drain(data: &mut pb::State, change: &pb::SlotActionCreate) -> Result<(), Refusal> {
    let drained = groups::get(data, change.drained)?.id;
    for slot in data.slots.iter_mut().filter(|slot| migrating_since(slot).is_none()) {
        slot.action.take_if(|action| action.target == drained);
    }
    // The leader may have begun to move some of them since the plan was made.
    let is_leaving = |one: &&pb::SlotMove| {
        let slot = data.slots.get(one.slot as usize).filter(|_| one.from == drained);
        slot.is_some_and(|slot| slot.group != drained || slot.action.is_some())
    };
    let left = Vec::from_iter(change.moves.iter().filter(|one| !is_leaving(one)).copied());
    let moves = if left.is_empty() { Vec::new() } else { named_moves(data, &left)? };
    queue(data, moves, &change.must_fit)?;
    let stays =
        |slot: &pb::Slot| slot.action.as_ref().map_or(slot.group, |it| it.target) == drained;
    Refusal::unless(!data.slots.iter().any(stays), Code::EpochConflict, || {
        format!("group {drained} has got more slots since its drain was planned: drain it again")
    })
}

fn queue(data: &mut pb::State, moves: Vec<Move>, must_fit: &[u32]) -> Result<(), Refusal> {
    let concerned = moves.iter().flat_map(|(slot, target)| [data.slots[*slot].group, *target]);
    identity::refuse_twins(data, &concerned.collect())?;
    let must_fit = eviction::checked(data, must_fit);
    // The check of these moves has counted those that were queued before.
    let targets = BTreeSet::from_iter(moves.iter().map(|(_, target)| *target));
    eviction::allow_moves(data, |group| targets.contains(&group) && !must_fit.contains(&group));
    for (slot, target) in moves {
        data.order_last += 1;
        let phase = Some(Phase::Pending(Pending {}));
        let action = pb::SlotAction {
            target,
            order: data.order_last,
            failure: String::new(),
            failure_code: None,
            refuses_script_keys: false,
            guards_copies: false,
            must_fit: must_fit.contains(&target),
            phase,
        };
        let slot = &mut data.slots[slot];
        slot.action = Some(action);
        slot.given_up_code = None;
    }
    Ok(())
}

/// The moves that a range stands for, at least one.
fn moves_of_range(data: &pb::State, change: &pb::SlotActionCreate) -> Result<Vec<Move>, Refusal> {
    let slots = slots::indices(change.slots.as_ref())?;
    let (target, from) = (change.target, change.from);
    groups::get_with_master(data, target)?;
    if from == 0 {
        refuse_elsewhere(data, slots.clone(), target)?;
    } else {
        groups::get(data, from)?;
    }
    let is_wanted = |slot: &pb::Slot| {
        let is_there = if from == 0 { slot.group != target } else { slot.group == from };
        is_there && slot.action.is_none()
    };
    let count = if change.count == 0 { SLOT_COUNT } else { change.count as usize };
    let wanted = slots.clone().filter(|&slot| is_wanted(&data.slots[slot]) && from != target);
    let moves: Vec<Move> = wanted.take(count).map(|slot| (slot, target)).collect();
    Refusal::unless(!moves.is_empty(), Code::ActionTarget, || {
        let (first, last) = (slots.start(), slots.end());
        let which = match from {
            0 => format!("every slot from {first} to {last}"),
            from => format!("every slot from {first} to {last} that is on group {from}"),
        };
        format!(
            "there is nothing to move: {which} is on group {target} already, or has an action: see \
             the list of slots"
        )
    })?;
    Ok(moves)
}

/// Refuses slots that cannot go to `target`: offline ones, and those that are moving to another
/// group.
fn refuse_elsewhere(
    data: &pb::State,
    slots: std::ops::RangeInclusive<usize>,
    target: u32,
) -> Result<(), Refusal> {
    refuse_offline(data, slots.clone())?;
    let goes_there = |slot: &usize| data.slots[*slot].action.iter().any(|it| it.target == target);
    let others = Scope::default().with_slots(slots.filter(|slot| !goes_there(slot)));
    operations::admit(data, Wanted::Move, &others)
}

fn refuse_offline(data: &pb::State, slots: impl IntoIterator<Item = usize>) -> Result<(), Refusal> {
    slots::refuse_where(
        data,
        slots,
        Code::SlotOffline,
        |slot| slot.group == 0,
        |found| format!("offline slots: {found}: there is nothing to move, assign them"),
    )
}

/// The moves of a plan, if all of them can still be made as planned.
fn named_moves(data: &pb::State, moves: &[pb::SlotMove]) -> Result<Vec<Move>, Refusal> {
    let chosen = distinct(moves.iter().map(|one| one.slot))?;
    refuse_offline(data, chosen.iter().copied())?;
    operations::admit(data, Wanted::Move, &Scope::default().with_slots(chosen))?;
    for pb::SlotMove { slot, from, target } in moves {
        let group = data.slots[*slot as usize].group;
        Refusal::unless(group == *from, Code::EpochConflict, || {
            format!(
                "slot {slot} is on group {group} now, not on {from}: check the list of slots, then \
                 decide"
            )
        })?;
        Refusal::unless(group != *target, Code::ActionTarget, || {
            format!("slot {slot} is on group {target} already: name another target")
        })?;
        groups::get_with_master(data, *target)?;
    }
    Ok(moves.iter().map(|one| (one.slot as usize, one.target)).collect())
}

pub(super) fn cancel(data: &mut pb::State, change: &pb::SlotActionCancel) -> Result<(), Refusal> {
    let slots = slots::indices(change.slots.as_ref())?;
    let is_migrating = |slot: &pb::Slot| migrating_since(slot).is_some();
    slots::refuse_where(data, slots.clone(), Code::ActionPhase, is_migrating, |found| {
        format!("slots with keys on both groups: {found}: let their move end, then move them back")
    })?;
    let is_any = |slot: &pb::Slot| slot.action.is_some() || slot.given_up_code.is_some();
    let any = data.slots[slots.clone()].iter().any(is_any);
    Refusal::unless(any, Code::ActionPhase, || {
        format!("slots {} to {} have no action to cancel", slots.start(), slots.end())
    })?;
    for slot in &mut data.slots[slots] {
        slot.action = None;
        slot.given_up_code = None;
    }
    Ok(())
}

pub(super) fn advance(data: &mut pb::State, change: &pb::SlotActionAdvance) -> Result<(), Refusal> {
    let chosen = distinct(change.slots.iter().copied())?;
    let step = change.step();
    for &slot in &chosen {
        check_phase(data, slot, step, change.phase_epoch)?;
    }
    check_targets(data, change)?;
    let receipts = &change.receipts;
    check_receipts(receipts)?;
    match step {
        Step::Copy | Step::Prepare => check_groups(data, &chosen)?,
        Step::Done => {
            // A slot that is migrating has passed its barrier.
            let slots = chosen.iter().map(|slot| &data.slots[*slot]);
            let groups = barrier::groups_of_moves(slots.filter(|slot| is_preparing(slot)));
            barrier::refuse_open(data, change.phase_epoch, &groups)?;
        }
        _ => {}
    }
    // Proxies see the preparing phase, so entering it creates the next epoch.
    let epoch = data.epoch + 1;
    for slot in chosen {
        let slot = &mut data.slots[slot];
        let Some(action) = slot.action.as_mut() else { continue };
        match step {
            Step::Copy => {
                action.phase = Some(Phase::Copying(Copying {}));
                // It may have told the operator to remove keys, which are now the copies.
                action.failure_code = None;
                let target = action.target;
                slots::note_leftovers(slot, target);
            }
            Step::Prepare => {
                action.phase = Some(Phase::Preparing(barrier::at(epoch)));
            }
            Step::Done => {
                let target = action.target;
                slots::hand_over(slot, target);
                slot.receipt = receipts.iter().find(|receipt| receipt.group == target).cloned();
                crate::pairing::holds::note_arrival(data, target);
            }
            Step::RollBack => {
                action.phase = Some(Phase::Copying(Copying {}));
                action.failure_code = crate::reasons::stored(change.reason_code.as_ref());
            }
            // The problem is over.
            Step::Note if change.reason_code.is_none() => action.failure_code = None,
            Step::Note => action.failure_code = crate::reasons::stored(change.reason_code.as_ref()),
            Step::GiveUp => {
                slot.action = None;
                slot.given_up_code = crate::reasons::stored(change.reason_code.as_ref());
            }
            Step::Unspecified | Step::Migrate => {}
        }
    }
    Ok(())
}

pub(super) fn check_receipts(receipts: &[pb::Receipt]) -> Result<(), Refusal> {
    for id in receipts.iter().flat_map(|receipt| [&receipt.run_id, &receipt.replication_id]) {
        text::check_text("id of a server", id, SERVER_ID_BYTES_MAX)?;
    }
    Ok(())
}

/// Makes way for a new master in group `id`, whose old one is gone. Slots at the barrier of a move
/// to or from the group go back to pending. Slots that are being copied continue with the new
/// master, which the migrator treats as a new run.
pub(super) fn yield_to_failover(data: &mut pb::State, id: u32) {
    for slot in data.slots.iter_mut().filter(|slot| is_preparing(slot)) {
        let from = slot.group;
        if let Some(action) =
            slot.action.as_mut().filter(|action| [from, action.target].contains(&id))
        {
            action.phase = Some(Phase::Pending(Pending {}));
            action.failure_code = Some(reason!(NewMasterMeanwhile { group: id }).into());
        }
    }
}

/// The slots, if there is at least one, and all are valid and distinct.
pub(super) fn distinct(
    named: impl ExactSizeIterator<Item = u32>,
) -> Result<BTreeSet<usize>, Refusal> {
    let count = named.len();
    let chosen: BTreeSet<usize> = named.map(|slot| slot as usize).collect();
    let good = !chosen.is_empty()
        && chosen.len() == count
        && chosen.last().is_some_and(|&last| last < SLOT_COUNT);
    Refusal::unless(good, Code::InvalidValue, || {
        format!("name at least one slot, each only once and between 0 and {}", SLOT_COUNT - 1)
    })?;
    Ok(chosen)
}

/// Refuses unless the slot is in the phase that the step requires, with the right epoch.
fn check_phase(data: &pb::State, slot: usize, step: Step, epoch: u64) -> Result<(), Refusal> {
    let found = phase(&data.slots[slot]);
    let is_at = match found {
        None => {
            let message = format!("slot {slot} has no action: check its state");
            return Err(Refusal::new(Code::ActionPhase, message));
        }
        Some(Phase::Pending(_) | Phase::Copying(_)) => 0,
        Some(Phase::Preparing(barrier)) => barrier.epoch,
        Some(Phase::Migrating(migrating)) => migrating.epoch,
    };
    let (needs, is_there) = match step {
        Step::Unspecified | Step::Migrate => {
            let message = "the command names no step of an action: report it";
            return Err(Refusal::new(Code::Malformed, message));
        }
        Step::Copy | Step::GiveUp => {
            ("before its barrier", matches!(found, Some(Phase::Pending(_) | Phase::Copying(_))))
        }
        Step::Prepare => ("copying", matches!(found, Some(Phase::Copying(_)))),
        Step::Done if matches!(found, Some(Phase::Migrating(_))) => ("migrating", true),
        Step::Done | Step::RollBack => ("preparing", matches!(found, Some(Phase::Preparing(_)))),
        Step::Note => ("in that phase", true),
    };
    Refusal::unless(is_there && is_at == epoch, Code::ActionPhase, || {
        format!("slot {slot}'s action is not {needs} since epoch {epoch}: check its state")
    })
}

/// Checks that each slot is still to move to the target that the command names.
pub(super) fn check_targets(
    data: &pb::State,
    change: &pb::SlotActionAdvance,
) -> Result<(), Refusal> {
    let (slots, targets) = (&change.slots, &change.targets);
    Refusal::unless(targets.is_empty() || targets.len() == slots.len(), Code::Malformed, || {
        "the command names targets, but not one for each slot: report it".into()
    })?;
    for (&slot, &target) in slots.iter().zip(targets) {
        let action = data.slots[slot as usize].action.as_ref();
        Refusal::unless(
            action.is_some_and(|action| action.target == target),
            Code::ActionPhase,
            || format!("slot {slot} is not to move to group {target} any more: check its state"),
        )?;
    }
    Ok(())
}

/// Refuses if moves are paused, or if one of the groups concerned does not allow them now.
pub(super) fn check_groups(data: &pb::State, chosen: &BTreeSet<usize>) -> Result<(), Refusal> {
    operations::start(data, Wanted::Move, &Scope::default())?;
    refuse_paused(data)?;
    let ends = |slot: &usize| {
        let slot = &data.slots[*slot];
        [slot.group, slot.action.as_ref().map_or(0, |action| action.target)]
    };
    refuse_unstable(data, Wanted::Move, &chosen.iter().flat_map(ends).collect())
}

pub(super) fn refuse_paused(data: &pb::State) -> Result<(), Refusal> {
    Refusal::unless(!settings::flag(data, Setting::MigrationDisabled), Code::ActionsPaused, || {
        "moves of keys are paused: resume them (migration_disabled = false)".into()
    })
}

/// Refuses to move keys between groups whose master is changing, or that have a server twice.
pub(super) fn refuse_unstable(
    data: &pb::State,
    wanted: Wanted,
    concerned: &BTreeSet<u32>,
) -> Result<(), Refusal> {
    concerned.iter().try_for_each(|id| groups::get(data, *id).map(drop))?;
    operations::start(data, wanted, &Scope::of_groups(concerned.iter().copied()))?;
    identity::refuse_twins(data, concerned)
}

/// Records that a group no longer has keys of slots that belong to other groups.
pub(super) fn swept(data: &mut pb::State, change: &pb::SlotsSwept) -> Result<(), Refusal> {
    let chosen = distinct(change.slots.iter().copied())?;
    // A newer action may have brought copies there since.
    Refusal::unless(change.order_last == data.order_last, Code::EpochConflict, || {
        format!("new moves of slots have started since group {} was scanned", change.group)
    })?;
    let is_left = |slot: &pb::Slot| {
        slot.leftovers_at.contains(&change.group) && !has_copies_at(slot, change.group)
    };
    let left =
        (0..).zip(&data.slots).filter(|(at, it)| chosen.contains(&(*at as usize)) && is_left(it));
    let left: Vec<u32> = left.map(|(number, _)| number).collect();
    if change.number > 0 {
        sweeps::record(data, change.group, change.number, &left);
    }
    for slot in left {
        slots::note_swept(&mut data.slots[slot as usize], change.group);
    }
    Ok(())
}
