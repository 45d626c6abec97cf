//! The setting `script_keys`, which let scripts use keys of other servers up to version 6.

use std::collections::BTreeMap;

use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;
use pb::placement_change::Phase;

use super::settings::former_text;
use crate::actions::has_copies;
use crate::placement_rules::groups_with_slots;
use crate::refusal::Refusal;
use crate::requests_seen::may_have_misplaced;
use crate::version::{V6, V7};

pub(crate) const SCRIPT_KEYS: &str = "script_keys";

fn setting(data: &pb::State) -> &str {
    former_text(data, SCRIPT_KEYS).unwrap_or("refuse")
}

pub(super) fn may_run_unchecked(data: &pb::State) -> bool {
    setting(data) != "refuse"
}

/// Whether moves wait for the end of a rolling upgrade. Proxies of the earlier release may let
/// scripts write on any server, and a move could lose such a write.
#[must_use]
pub fn pauses_moves(data: &pb::State) -> bool {
    data.version == V6 && may_run_unchecked(data)
}

/// Whether a move has begun to bring misplaced keys to their owners, and has not ended.
fn is_collecting(data: &pb::State) -> bool {
    let change = data.placement.as_ref().and_then(|placement| placement.change.as_ref());
    let mut moves = data.slots.iter().filter_map(|slot| slot.action.as_ref());
    change.is_some_and(|change| change.refuses_script_keys)
        || moves.any(|action| action.refuses_script_keys)
}

/// What proxies do now. That is the setting, unless a move has found misplaced keys.
fn in_force(data: &pb::State) -> pb::ScriptKeys {
    match setting(data) {
        setting if setting == "refuse" || is_collecting(data) => pb::ScriptKeys::Refuse,
        "report" => pb::ScriptKeys::Report,
        _ => pb::ScriptKeys::Off,
    }
}

/// Whether scripts can use keys of other servers, and nobody would hear of it.
pub(crate) fn is_unseen(data: &pb::State) -> bool {
    data.version == V6 && in_force(data) == pb::ScriptKeys::Off && groups_with_slots(data).len() > 1
}

/// Whether the checks may let a script use keys of other servers, so that they must keep it away
/// from copies.
pub(crate) fn guards_copies(data: &pb::State) -> bool {
    data.version == V6
        && match setting(data) {
            "report" => true,
            // Scripts may have written such keys before they were refused.
            "refuse" => may_have_misplaced(data),
            _ => false,
        }
}

/// Tells proxies what to do with scripts.
pub(super) fn adapt_topology(data: &pb::State, topology: &mut pb::Topology) {
    let mut copies = copies(data);
    for group in &mut topology.groups {
        group.copies = copies.remove(&group.id).unwrap_or_default();
    }
    if let Some(rules) = &mut topology.rules {
        (rules.script_keys, rules.collects_misplaced) =
            (in_force(data).into(), is_collecting(data));
    }
}

/// Records what scripts may have done so far.
pub(super) fn enter_v7(data: &mut pb::State) {
    if may_run_unchecked(data) && groups_with_slots(data).len() > 1 {
        let is_off = setting(data) == "off";
        let seen = data.requests_seen.get_or_insert_default();
        seen.ran_unchecked = true;
        seen.may_have_misplaced |= is_off;
    }
    for action in data.slots.iter_mut().filter_map(|slot| slot.action.as_mut()) {
        (action.refuses_script_keys, action.guards_copies) = (false, false);
    }
    if let Some(change) = data.placement.as_mut().and_then(|placement| placement.change.as_mut()) {
        (change.refuses_script_keys, change.guards_copies) = (false, false);
    }
}

/// Where each group with slots has copies, or is about to get them, if [`guards_copies`] holds.
fn copies(data: &pb::State) -> BTreeMap<u32, Vec<pb::Copies>> {
    if !guards_copies(data) {
        return BTreeMap::new();
    }
    let slots_where = |is_chosen: &dyn Fn(&pb::Slot) -> bool| -> Vec<u32> {
        (0..).zip(&data.slots).filter(|(_, it)| is_chosen(it)).map(|(number, _)| number).collect()
    };
    let of_group = |group: u32| {
        let slots = slots_where(&|slot| {
            let coming = slot.action.as_ref().filter(|action| action.target == group);
            slot.leftovers_at.contains(&group)
                || coming.is_some_and(|action| action.guards_copies || has_copies(slot))
        });
        let mut all = vec![pb::Copies { slots, ..Default::default() }];
        if let Some(placement) = &data.placement {
            let next = placement.change.iter().filter(|change| {
                change.guards_copies || !matches!(change.phase, Some(Phase::Pending(_)))
            });
            let past = placement.leftovers_at.contains(&group).then_some(&placement.past);
            all.extend(next.map(|change| &change.rules).chain(past).map(|rules| pb::Copies {
                slots: slots_where(&|slot| slot.group == group),
                has_rules: true,
                rules: rules.clone(),
            }));
        }
        all.retain(|copies| !copies.slots.is_empty());
        (group, all)
    };
    groups_with_slots(data).into_iter().map(of_group).collect()
}

pub(crate) fn refuse(data: &mut pb::State, change: &pb::ScriptKeysRefuse) -> Result<(), Refusal> {
    let ended = || Refusal::new(Code::InvalidValue, "that move has ended: check its state");
    Refusal::unless(data.version < V7, Code::UnsupportedVersion, || {
        "scripts are always checked".into()
    })?;
    if change.slots.is_empty() {
        let next = data.placement.as_mut().and_then(|placement| placement.change.as_mut());
        let next = next.ok_or_else(ended)?;
        next.refuses_script_keys |= !change.only_copies;
        next.guards_copies = true;
    }
    let moves = |slot: &u32| data.slots.get(*slot as usize).is_some_and(|it| it.action.is_some());
    if !change.slots.iter().all(moves) {
        return Err(ended());
    }
    for slot in &change.slots {
        if let Some(action) = &mut data.slots[*slot as usize].action {
            action.refuses_script_keys |= !change.only_copies;
            action.guards_copies = true;
        }
    }
    Ok(())
}
