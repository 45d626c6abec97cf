//! What the gate has last found about old copies ([`super::evidence`]), for operators.
//!
//! The state says which old copies exist. They are needed unless a verdict of this leader says that
//! their keys are safe, so a new leader reports all of them at first.

use std::collections::BTreeMap;

use codis_problems::{Reason, reason};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_state::actions::has_copies_at;
use codis_state::reasons::text_of;

/// Whether the keys of old copies survive at their owner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Safety {
    Safe,
    /// What is missing so far.
    Pending(Reason),
    /// Only an operator can decide.
    Lost(Reason),
}

/// The result of a search for evidence at one owner.
#[derive(Debug, Clone)]
pub(super) struct CopyVerdict {
    pub(super) owner: u32,
    /// In ascending order. Empty for keys that were moved by placement rules.
    pub(super) slots: Vec<u32>,
    pub(super) receipts: Vec<pb::Receipt>,
    /// `None` if the group with the old copies does not answer, which says nothing about the owner.
    pub(super) safety: Option<Safety>,
}

/// See the module documentation.
#[derive(Debug, Default, Clone)]
pub struct Verdicts(BTreeMap<u32, OldCopies>);

/// What is known about the old copies at one group.
#[derive(Debug, Default, Clone)]
struct OldCopies {
    verdicts: Vec<CopyVerdict>,
    /// Why the group could not be asked.
    silence: Option<Reason>,
}

impl Verdicts {
    /// Replaces the verdicts about a group's old copies. If the group is silent, the earlier ones
    /// stay: an operator may switch it off once its keys are safe.
    pub(super) fn set(&mut self, holder: u32, new: Vec<CopyVerdict>, silence: Option<Reason>) {
        let held = self.0.entry(holder).or_default();
        let is_open = |owner| new.iter().any(|one| one.owner == owner && one.safety.is_none());
        held.verdicts.retain(|old| is_open(old.owner));
        held.verdicts.extend(new.into_iter().filter(|one| one.safety.is_some()));
        held.silence = silence;
    }

    pub(super) fn forget(&mut self, holder: u32) {
        self.0.remove(&holder);
    }

    /// The safety of the keys of a slot, or of those that rules have moved.
    fn safety(
        &self,
        (holder, owner): (u32, u32),
        slot: Option<u32>,
        of: Option<&pb::Receipt>,
    ) -> Safety {
        let held = self.0.get(&holder);
        let covers = |one: &&CopyVerdict| {
            one.owner == owner
                && slot.map_or(one.slots.is_empty(), |slot| one.slots.binary_search(&slot).is_ok())
                && of.is_none_or(|receipt| one.receipts.contains(receipt))
        };
        let found = held.and_then(|held| held.verdicts.iter().find(covers)?.safety.clone());
        match (found, held.and_then(|held| held.silence.clone())) {
            (Some(Safety::Pending(_)) | None, Some(silence)) => Safety::Pending(silence),
            (Some(safety), _) => safety,
            (None, None) => Safety::Pending(reason!(NotChecked { group: holder })),
        }
    }

    /// The handovers whose old copies are still needed.
    #[must_use]
    pub fn unsafe_moves(&self, state: &pb::State) -> Vec<api::UnsafeMove> {
        let mut all: Vec<api::UnsafeMove> = Vec::new();
        let mut add = |(from, to), slot, receipt| {
            let (reason, lost) = match self.safety((from, to), slot, receipt) {
                Safety::Safe => return,
                Safety::Pending(reason) => (reason, false),
                Safety::Lost(reason) => (reason, true),
            };
            let reason_code = Some(reason.into());
            let same = |it: &&mut api::UnsafeMove| {
                (it.from, it.to, &it.reason_code) == (from, to, &reason_code)
            };
            match all.iter_mut().find(same) {
                Some(same) => same.slots.extend(slot),
                None => {
                    let (slots, reason) =
                        (slot.into_iter().collect(), text_of(reason_code.as_ref()));
                    all.push(api::UnsafeMove { from, to, slots, reason, reason_code, lost });
                }
            }
        };
        // Without a receipt, the copies are of a move that was cancelled.
        for (number, slot) in (0..).zip(&state.slots) {
            if slot.receipt.is_some() {
                for holder in slot.leftovers_at.iter().filter(|at| !has_copies_at(slot, **at)) {
                    add((*holder, slot.group), Some(number), slot.receipt.as_ref());
                }
            }
        }
        if let Some(rules) = &state.placement {
            for holder in &rules.leftovers_at {
                for receipt in rules.receipts.iter().filter(|receipt| receipt.group != *holder) {
                    add((*holder, receipt.group), None, Some(receipt));
                }
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn receipt(offset: u64) -> pb::Receipt {
        pb::Receipt { group: 2, offset, ..Default::default() }
    }

    /// Slot 0 has moved from group 1 to group 2. A move of slot 1 to group 1 was cancelled.
    fn state(offset: u64) -> pb::State {
        let slot =
            |receipt| pb::Slot { group: 2, leftovers_at: vec![1], receipt, ..Default::default() };
        let slots = vec![slot(Some(receipt(offset))), slot(None)];
        pb::State { slots, ..Default::default() }
    }

    fn verdict(safety: Option<Safety>) -> Vec<CopyVerdict> {
        vec![CopyVerdict { owner: 2, slots: vec![0, 1], receipts: vec![receipt(7)], safety }]
    }

    #[test]
    fn old_copies_are_needed_until_this_handover_is_known_to_be_safe() {
        let mut verdicts = Verdicts::default();
        let found = verdicts.unsafe_moves(&state(7));
        assert_eq!((found.len(), found[0].from, found[0].to), (1, 1, 2));
        assert_eq!((&found[0].slots[..], found[0].lost), (&[0][..], false));
        verdicts.set(1, verdict(Some(Safety::Safe)), None);
        assert_eq!(verdicts.unsafe_moves(&state(7)), []);
        assert_eq!(verdicts.unsafe_moves(&state(8)).len(), 1, "it has moved again");
        verdicts.set(1, verdict(Some(Safety::Lost(Reason::quote("gone")))), None);
        assert!(verdicts.unsafe_moves(&state(7))[0].lost);
    }

    #[test]
    fn a_source_that_is_switched_off_changes_no_verdict() {
        let mut verdicts = Verdicts::default();
        verdicts.set(1, verdict(None), Some(Reason::quote("it is off")));
        assert_eq!(verdicts.unsafe_moves(&state(7))[0].reason, "it is off");
        verdicts.set(1, verdict(Some(Safety::Safe)), None);
        verdicts.set(1, verdict(None), Some(Reason::quote("it is off")));
        assert_eq!(verdicts.unsafe_moves(&state(7)), []);
    }
}
