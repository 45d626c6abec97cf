//! The consent that a target evicts keys for a move.
//!
//! An operator consents by accepting a move whose check has foreseen the eviction. Any other move
//! must fit: it waits if its target gets full, until an operator [allows](pb::EvictionAllow) it.

use std::collections::BTreeSet;

use codis_proto::meta::v1 as pb;

use crate::groups;
use crate::refusal::Refusal;

/// The targets of slot moves that must not evict keys for them.
#[must_use]
pub fn must_fit(data: &pb::State) -> BTreeSet<u32> {
    let actions = data.slots.iter().filter_map(|slot| slot.action.as_ref());
    actions.filter(|action| action.must_fit).map(|action| action.target).collect()
}

/// Those of a command's groups that exist.
pub(super) fn checked(data: &pb::State, must_fit: &[u32]) -> Vec<u32> {
    let is_stored = |group: &&u32| data.groups.contains_key(group);
    BTreeSet::from_iter(must_fit.iter().filter(is_stored).copied()).into_iter().collect()
}

/// Gives the consent to all moves that are queued for these targets.
pub(super) fn allow_moves(data: &mut pb::State, is_allowed: impl Fn(u32) -> bool) {
    for action in data.slots.iter_mut().filter_map(|slot| slot.action.as_mut()) {
        action.must_fit &= !is_allowed(action.target);
    }
}

pub(super) fn allow(data: &mut pb::State, change: &pb::EvictionAllow) -> Result<(), Refusal> {
    groups::get(data, change.group)?;
    allow_moves(data, |target| target == change.group);
    let of_rules =
        data.placement.iter_mut().flat_map(|it| &mut it.change).map(|it| &mut it.must_fit);
    for groups in of_rules.chain(data.goal.iter_mut().map(|goal| &mut goal.must_fit)) {
        groups.retain(|group| *group != change.group);
    }
    Ok(())
}
