//! What the state knows about requests that need keys of several slots, and what proxies do with
//! scripts that use keys of other servers.

use codis_proto::link::v1::CrossSlot;
use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;
use prost::Message as _;

use crate::placement_rules::groups_with_slots;
use crate::refusal::Refusal;
use crate::settings::{self, Setting};
use crate::version::{self, V6};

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

pub(crate) fn refuse(data: &mut pb::State, change: &pb::ScriptKeysRefuse) -> Result<(), Refusal> {
    version::need(data, V6, "misplaced keys cannot be moved")?;
    let ended = || Refusal::new(Code::InvalidValue, "that move has ended: check its state");
    if change.slots.is_empty() {
        let next = data.placement.as_mut().and_then(|placement| placement.change.as_mut());
        next.ok_or_else(ended)?.refuses_script_keys = true;
    }
    let moves = |slot: &u32| data.slots.get(*slot as usize).is_some_and(|it| it.action.is_some());
    if !change.slots.iter().all(moves) {
        return Err(ended());
    }
    for slot in &change.slots {
        if let Some(action) = &mut data.slots[*slot as usize].action {
            action.refuses_script_keys = true;
        }
    }
    Ok(())
}

pub(crate) fn record(data: &mut pb::State, seen: &pb::RequestsSeen) -> Result<(), Refusal> {
    version::need(data, V6, "requests cannot be recorded")?;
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
