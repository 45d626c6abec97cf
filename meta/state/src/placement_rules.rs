//! The rules that place keys together, and how they change.
//!
//! pending -> copying (keys are copied to their new places, while clients use the old ones) ->
//! preparing (requests for all slots are held back; proxies acknowledge, and the last copies are
//! made) -> done: the new rules are in force, for all keys at the same epoch.
//!
//! Slots and rules both determine where a key is, so they cannot change at the same time. Each
//! waits until the other has finished, including the removal of leftovers. But slots can be taken
//! offline while there are leftovers: otherwise a group that is lost could never be removed. The
//! state keeps the groups that the slots had before, because they show which keys are leftovers.

use std::collections::BTreeSet;

use codis_problems::reason;
use codis_proto::meta::v1 as pb;
use pb::PlacementStep as Step;
use pb::RefusalCode as Code;
use pb::placement_change::Phase;
use pb::slot_action::{Copying, Pending};

use crate::limits::SLOT_COUNT;
use crate::operations::{self, Kind, Scope, Wanted};
use crate::placement;
use crate::refusal::Refusal;
use crate::{actions, barrier, text};

/// The maximum number of rules.
pub(super) const RULES_MAX: usize = 64;

/// The maximum length of a rule's pattern and tag, in bytes.
pub(super) const TEXT_BYTES_MAX: usize = 256;

/// The placement data; empty if there have never been any rules.
fn of(data: &pb::State) -> pb::Placement {
    data.placement.clone().unwrap_or_default()
}

fn phase(data: &pb::State) -> Option<&Phase> {
    data.placement.as_ref()?.change.as_ref()?.phase.as_ref()
}

/// Whether the requests of all slots are held back for a change of rules.
pub(super) fn is_preparing(data: &pb::State) -> bool {
    matches!(phase(data), Some(Phase::Preparing(_)))
}

/// Rules in which each whole database has this pattern: that for proxies, or none.
pub(super) fn with_whole_as(rules: &[pb::PlacementRule], keys: &str) -> Vec<pb::PlacementRule> {
    let mut rules = rules.to_vec();
    rules.iter_mut().filter(|rule| rule.whole).for_each(|rule| keys.clone_into(&mut rule.keys));
    rules
}

/// Whether a rule for a whole database is in force, or will be.
pub(super) fn has_whole(data: &pb::State) -> bool {
    let Some(placement) = &data.placement else { return false };
    let next = placement.change.iter().flat_map(|change| &change.rules);
    placement.rules.iter().chain(next).any(|rule| rule.whole)
}

/// The group of each slot; 0 if it is offline.
pub fn groups_of_slots(data: &pb::State) -> Vec<u32> {
    data.slots.iter().map(|slot| slot.group).collect()
}

/// The groups that have slots.
pub fn groups_with_slots(data: &pb::State) -> BTreeSet<u32> {
    data.slots.iter().map(|slot| slot.group).filter(|group| *group != 0).collect()
}

/// Checks that rules can be in force together.
///
/// # Errors
/// The message says which rule is wrong, and why.
pub(super) fn check_rules(rules: &[pb::PlacementRule]) -> Result<(), String> {
    if rules.len() > RULES_MAX {
        return Err(format!(
            "there are {} rules, but at most {RULES_MAX} are allowed",
            rules.len()
        ));
    }
    for (place, rule) in rules.iter().enumerate() {
        text::check_text("pattern of keys", &rule.keys, TEXT_BYTES_MAX).map_err(|e| e.message)?;
        text::check_text("tag", &rule.tag, TEXT_BYTES_MAX).map_err(|error| error.message)?;
        if rule.whole && !rule.keys.is_empty() {
            return Err("a rule for a whole database has no pattern".into());
        }
        let same = |other: &&pb::PlacementRule| {
            (other.database, &other.keys) == (rule.database, &rule.keys)
        };
        if let Some(other) = rules[..place].iter().find(same) {
            let about = placement::shown(rule);
            let how = if other.tag == rule.tag { "of another kind" } else { "with another tag" };
            return Err(format!("there is a rule for {about} {how}: remove it first"));
        }
    }
    placement::Placement::of(rules).map(drop)
}

/// The rules of a new product.
pub(super) fn begin(data: &mut pb::State, rules: &[pb::PlacementRule]) -> Result<(), Refusal> {
    if !rules.is_empty() {
        let change = pb::PlacementEdit { add: rules.to_vec(), ..Default::default() };
        edit(data, &change)?;
    }
    Ok(())
}

pub(super) fn edit(data: &mut pb::State, change: &pb::PlacementEdit) -> Result<(), Refusal> {
    let mut placement = of(data);
    if change.remove.is_empty() && change.add.is_empty() {
        return cancel(data, placement);
    }
    let waiting = placement.change.take();
    operations::admit_beside(data, Wanted::Rules, Kind::Rules)?;
    let refuses_script_keys = waiting.as_ref().is_some_and(|it| it.refuses_script_keys);
    let mut rules = waiting.map_or_else(|| placement.rules.clone(), |waiting| waiting.rules);
    for rule in &change.remove {
        // Programs of release 0.4 drop `whole` from a rule that they have read.
        let is_it = |known: &pb::PlacementRule| {
            (known.database, &known.keys, &known.tag) == (rule.database, &rule.keys, &rule.tag)
        };
        let place = rules.iter().position(is_it).ok_or_else(|| {
            let message = format!("there is no rule for {}: list them", placement::shown(rule));
            Refusal::new(Code::PlacementUnknown, message)
        })?;
        rules.remove(place);
    }
    let rules = placement::extended(&rules, &change.add);
    check_rules(&rules).map_err(|what| Refusal::new(Code::InvalidValue, what))?;
    if groups_with_slots(data).is_empty() && placement.leftovers_at.is_empty() {
        // There are no keys yet. Leftovers are told from other keys by the current rules, which
        // therefore stay until the leftovers are removed.
        let is_swept = data.slots.iter().all(|slot| slot.leftovers_at.is_empty());
        Refusal::unless(is_swept || rules == placement.rules, Code::PlacementBusy, || {
            "keys that moves have left behind are still being removed, by the present rules: try \
             again when that has finished. If their group is lost for good, remove its servers"
                .into()
        })?;
        placement.rules = rules;
    } else if rules != placement.rules {
        operations::admit(data, Wanted::Rules, &Scope::default())?;
        let phase = Some(Phase::Pending(Pending {}));
        let must_fit = crate::eviction::checked(data, &change.must_fit);
        placement.change = Some(pb::PlacementChange {
            rules,
            phase,
            refuses_script_keys,
            must_fit,
            ..Default::default()
        });
    }
    data.placement = Some(placement);
    Ok(())
}

/// Adds and removes what operators had in `edited`, compared with the rules `found`. A proxy's
/// topology has replaced those since, and shows where the keys are.
pub(super) fn repeat_edits(data: &mut pb::State, found: &[pb::PlacementRule], edited: &pb::State) {
    let (mut placement, edited) = (of(data), of(edited));
    let refuses_script_keys = edited.change.as_ref().is_some_and(|it| it.refuses_script_keys);
    let mut own = edited.change.map_or(edited.rules, |change| change.rules);
    let mut kept = placement.rules.clone();
    kept.retain(|rule| own.contains(rule) || !found.contains(rule));
    own.retain(|rule| !found.contains(rule));
    let rules = placement::extended(&kept, &own);
    if rules == placement.rules || placement.change.is_some() || check_rules(&rules).is_err() {
        return;
    }
    let must_fit = Vec::from_iter(groups_with_slots(data));
    if must_fit.is_empty() {
        placement.rules = rules;
    } else {
        let phase = Some(Phase::Pending(Pending {}));
        let change = pb::PlacementChange { rules, phase, must_fit, ..Default::default() };
        placement.change = Some(pb::PlacementChange { refuses_script_keys, ..change });
    }
    data.placement = Some(placement);
}

/// Cancels a change. Its copies become leftovers.
fn cancel(data: &mut pb::State, mut placement: pb::Placement) -> Result<(), Refusal> {
    let change = placement.change.take().ok_or_else(|| {
        Refusal::new(Code::PlacementPhase, "no change of placement rules is in progress")
    })?;
    if !matches!(change.phase, Some(Phase::Pending(_))) {
        note_leftovers(data, &mut placement, change.rules);
    }
    data.placement = Some(placement);
    Ok(())
}

/// The placement as it would be if a change that is under way were cancelled, without receipts.
pub(super) fn as_if_cancelled(data: &pb::State) -> pb::Placement {
    let mut placement = pb::Placement { receipts: Vec::new(), ..of(data) };
    let change = placement.change.take();
    if let Some(change) = change.filter(|it| !matches!(it.phase, Some(Phase::Pending(_)))) {
        note_leftovers(data, &mut placement, change.rules);
    }
    placement
}

/// Records that every group with slots may have keys in the places of the rules `past`.
fn note_leftovers(data: &pb::State, placement: &mut pb::Placement, past: Vec<pb::PlacementRule>) {
    placement.past = past;
    placement.leftovers_at = groups_with_slots(data).into_iter().collect();
    placement.groups = groups_of_slots(data);
}

pub(super) fn advance(data: &mut pb::State, change: &pb::PlacementAdvance) -> Result<(), Refusal> {
    let mut placement = of(data);
    let wrong = || {
        let message = "the change of placement rules is not in that phase: check its state";
        Refusal::new(Code::PlacementPhase, message)
    };
    let mut under_way = placement.change.take().ok_or_else(wrong)?;
    let (is_preparing, epoch) = match &under_way.phase {
        Some(Phase::Preparing(barrier)) => (true, barrier.epoch),
        _ => (false, 0),
    };
    let is_copying = matches!(under_way.phase, Some(Phase::Copying(_)));
    let step = change.step();
    let fits = match step {
        Step::Unspecified => false,
        Step::Copy => !is_preparing,
        Step::Prepare => is_copying,
        Step::Done | Step::RollBack => is_preparing,
        Step::Note => true,
    };
    if !fits || epoch != change.phase_epoch || under_way.rules != change.rules {
        return Err(wrong());
    }
    let receipts = &change.receipts;
    actions::check_receipts(receipts)?;
    match step {
        Step::Copy | Step::Prepare => check_calm(data)?,
        Step::Done => barrier::refuse_open(data, epoch, &groups_with_slots(data))?,
        _ => {}
    }
    if matches!(step, Step::Copy | Step::Prepare) && groups_with_slots(data).is_empty() {
        // There are no keys any more.
        placement.rules = under_way.rules;
        data.placement = Some(placement);
        return Ok(());
    }
    if step == Step::Copy && data.version >= crate::version::V6 {
        data.restored.iter_mut().for_each(|restored| restored.has_proxies = true);
    }
    match step {
        Step::Copy => under_way.phase = Some(Phase::Copying(Copying {})),
        Step::Prepare => {
            // Proxies see this phase, so it creates the next epoch.
            under_way.phase = Some(Phase::Preparing(barrier::at(data.epoch + 1)));
        }
        Step::RollBack => under_way.phase = Some(Phase::Copying(Copying {})),
        _ => {}
    }
    match step {
        // The problem is over. It may have told the operator to remove keys, which are now the
        // copies.
        Step::Copy => under_way.failure_code = None,
        Step::Note if change.reason_code.is_none() => under_way.failure_code = None,
        Step::RollBack | Step::Note => {
            under_way.failure_code = crate::reasons::stored(change.reason_code.as_ref())
        }
        _ => {}
    }
    if step == Step::Done {
        let past = std::mem::replace(&mut placement.rules, under_way.rules);
        note_leftovers(data, &mut placement, past);
        for group in groups_with_slots(data) {
            crate::pairing::holds::note_arrival(data, group);
        }
        let of = |group: &u32| receipts.iter().find(|receipt| receipt.group == *group).cloned();
        placement.receipts = placement.leftovers_at.iter().filter_map(of).collect();
    } else {
        placement.change = Some(under_way);
    }
    data.placement = Some(placement);
    Ok(())
}

/// Refuses while other operations change where keys are.
fn check_calm(data: &pb::State) -> Result<(), Refusal> {
    actions::refuse_paused(data)?;
    operations::start(data, Wanted::Rules, &Scope::default())?;
    actions::refuse_unstable(data, Wanted::Rules, &groups_with_slots(data))
}

/// Records that a group no longer has keys from earlier rules.
pub(super) fn swept(data: &mut pb::State, change: &pb::PlacementSwept) -> Result<(), Refusal> {
    if change.number > 0 {
        super::sweeps::record_of_rules(data, change.group, change.number);
    }
    forget_leftovers(data, change.group);
    Ok(())
}

/// The group's servers have been replaced, or the group is gone.
pub(super) fn forget_leftovers(data: &mut pb::State, group: u32) {
    let Some(placement) = &mut data.placement else { return };
    placement.leftovers_at.retain(|other| *other != group);
    if placement.leftovers_at.is_empty() {
        (placement.past, placement.groups) = (Vec::new(), Vec::new());
        placement.receipts.clear();
    }
}

/// Gives up a barrier, because a group gets a new master and its old one is gone.
/// The change returns to the copying phase.
pub(super) fn yield_to_failover(data: &mut pb::State, id: u32) {
    let change = data.placement.as_mut().and_then(|placement| placement.change.as_mut());
    if let Some(change) = change
        && matches!(change.phase, Some(Phase::Preparing(_)))
    {
        change.phase = Some(Phase::Copying(Copying {}));
        change.failure_code = Some(reason!(NewMasterMeanwhile { group: id }).into());
    }
}

/// See [`crate::invariants`].
pub(super) fn check(data: &pb::State) -> Result<(), String> {
    let Some(placement) = &data.placement else { return Ok(()) };
    for rules in [&placement.rules, &placement.past] {
        check_rules(rules).map_err(|what| format!("its placement rules: {what}"))?;
    }
    let known = |group: &u32| data.groups.contains_key(group);
    if !placement.leftovers_at.iter().all(known) {
        return Err("its placement rules have left keys at a group that is missing".into());
    }
    let slots = if placement.leftovers_at.is_empty() { 0 } else { SLOT_COUNT };
    if placement.groups.len() != slots {
        return Err(format!(
            "its placement rules have left keys of {slots} slots, but the groups of {} are known",
            placement.groups.len()
        ));
    }
    let Some(change) = &placement.change else { return Ok(()) };
    check_rules(&change.rules).map_err(|what| format!("its next placement rules: {what}"))?;
    match &change.phase {
        None => Err("its change of placement rules has no phase".into()),
        Some(Phase::Preparing(barrier)) if barrier.epoch == 0 || barrier.epoch > data.epoch => {
            Err("its change of placement rules is ahead of its epoch".into())
        }
        Some(_) => Ok(()),
    }
}
