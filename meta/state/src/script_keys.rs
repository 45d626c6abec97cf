//! What the state knows about requests that need keys of several slots, and what proxies do with
//! scripts that use keys of other servers.

use std::collections::BTreeMap;

use codis_proto::link::v1::CrossSlot;
use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;
use pb::placement_change::Phase;
use prost::Message as _;

use crate::actions::has_copies;
use crate::placement_rules::groups_with_slots;
use crate::refusal::Refusal;
use crate::settings::{self, Setting};
use crate::version::V6;

/// How many kinds of requests are stored.
pub const KINDS_MAX: usize = 96;

/// The largest size of one, in bytes.
pub const KIND_BYTES_MAX: usize = 1024;

/// Whether a move has begun to bring misplaced keys to their owners, and has not ended.
pub(crate) fn is_collecting(data: &pb::State) -> bool {
    let change = data.placement.as_ref().and_then(|placement| placement.change.as_ref());
    let mut moves = data.slots.iter().filter_map(|slot| slot.action.as_ref());
    change.is_some_and(|change| change.refuses_script_keys)
        || moves.any(|action| action.refuses_script_keys)
}

/// What proxies do now. That is the setting, unless a move has found misplaced keys.
pub(crate) fn in_force(data: &pb::State) -> pb::ScriptKeys {
    match settings::text(data, Setting::ScriptKeys) {
        setting if setting == "refuse" || is_collecting(data) => pb::ScriptKeys::Refuse,
        "report" => pb::ScriptKeys::Report,
        _ => pb::ScriptKeys::Off,
    }
}

/// Whether code without checks is refused once several groups have slots.
#[must_use]
pub fn refuses_unchecked_code(data: &pb::State) -> bool {
    settings::text(data, Setting::ScriptKeys) == "refuse"
}

/// Whether the checks may let a script use keys of other servers, so that they must keep it away
/// from copies.
#[must_use]
pub fn guards_copies(data: &pb::State) -> bool {
    data.version >= V6
        && match settings::text(data, Setting::ScriptKeys) {
            "report" => true,
            // Scripts may have written such keys before they were refused.
            "refuse" => may_have_misplaced(data),
            _ => false,
        }
}

/// Where each group with slots has copies, or is about to get them, if [`guards_copies`] holds.
pub(crate) fn copies(data: &pb::State) -> BTreeMap<u32, Vec<pb::Copies>> {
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

pub(crate) fn record(data: &mut pb::State, seen: &pb::RequestsSeen) -> Result<(), Refusal> {
    let fits = seen.kinds.len() <= KINDS_MAX
        && seen.kinds.iter().all(|kind| kind.cross_slot.len() <= KIND_BYTES_MAX);
    Refusal::unless(fits, Code::LimitReached, || {
        "the record of requests is too large: report it".into()
    })?;
    data.requests_seen = Some(seen.clone());
    Ok(())
}

/// The stored kinds of requests, each with the hour in which it was last seen.
pub fn recorded(data: &pb::State) -> impl Iterator<Item = (CrossSlot, u64)> {
    let kinds = data.requests_seen.iter().flat_map(|seen| &seen.kinds);
    kinds.filter_map(|kind| Some((CrossSlot::decode(&kind.cross_slot[..]).ok()?, kind.hour)))
}

/// Whether scripts have used keys on other servers than their owners, or could do so unseen.
#[must_use]
pub fn may_have_misplaced(data: &pb::State) -> bool {
    let is_unseen = in_force(data) == pb::ScriptKeys::Off && groups_with_slots(data).len() > 1;
    data.version >= V6 && is_unseen
        || data.requests_seen.as_ref().is_some_and(|seen| seen.may_have_misplaced)
}

/// Whether a foreign key may be a script's only value: scripts have written such keys, or may
/// write the first one at any moment.
#[must_use]
pub fn tolerates_misplaced(data: &pb::State) -> bool {
    guards_copies(data) || may_have_misplaced(data)
}
