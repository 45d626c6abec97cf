//! `codis-admin slots recover`: gives slots that are in doubt to the groups that have their keys.

use std::collections::BTreeMap;

use super::Session;
use super::moves::PLAN_TIME;
use crate::cli::{Consent, Wait};
use crate::{Failure, confirm};
use api::slot_survey::Slot;
use codis_member::client::Api;
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as meta;
use codis_state::ranges;

impl Session {
    pub(super) async fn recover(&mut self, empty: bool, consent: Consent) -> Result<(), Failure> {
        let request = api::SurveySlotsRequest {};
        let survey = self.client.call_for(PLAN_TIME, request, Api::survey_slots).await?;
        if survey.slots.is_empty() {
            return self.changed("no slot is in doubt", &api::Changed::default());
        }
        let owners: BTreeMap<u32, u32> =
            survey.slots.iter().filter_map(|it| Some((it.slot, owner(it, empty)?))).collect();
        self.output.said(&findings(&survey.slots, empty));
        let left = survey.slots.len() - owners.len();
        if !owners.is_empty() {
            confirm::ask(&format!("this assigns {} slots", owners.len()), consent.confirm)?;
            let change = meta::SlotsRecover { owners: owners.into_iter().collect() };
            self.make(meta::command::Change::SlotsRecover(change), Wait { no_wait: false }).await?;
        }
        match left {
            0 => Ok(()),
            _ => Err(Failure::Said(format!("{left} slots stay in doubt, and offline"))),
        }
    }
}

/// The only group with keys of the slot. With `empty`, a slot without keys keeps its last owner.
fn owner(slot: &Slot, empty: bool) -> Option<u32> {
    match Vec::from_iter(slot.keys.keys())[..] {
        [] => Some(slot.last_gid).filter(|gid| empty && *gid != 0),
        [only] => Some(*only),
        _ => None,
    }
}

/// One line for the slots whose keys are on the same groups, and what to do about those in doubt.
fn findings(slots: &[Slot], empty: bool) -> String {
    let mut alike: BTreeMap<Vec<u32>, Vec<&Slot>> = BTreeMap::new();
    for slot in slots {
        let mut groups: Vec<u32> = slot.keys.keys().copied().collect();
        groups.sort_unstable();
        alike.entry(groups).or_default().push(slot);
    }
    let line = |(groups, slots): (&Vec<u32>, &Vec<&Slot>)| {
        let count = |gid: &u32| slots.iter().map(|slot| slot.keys[gid]).sum::<u64>();
        let places = groups.iter().map(|gid| format!("{} keys on group {gid}", count(gid)));
        let places = places.collect::<Vec<_>>().join(", ");
        let places = if groups.is_empty() { "no keys" } else { &places };
        format!("{places}: slots {}", ranges(slots.iter().map(|slot| slot.slot)))
    };
    let mut lines: Vec<String> = alike.iter().map(line).collect();
    if alike.keys().any(|groups| groups.len() > 1) {
        lines.push(
            "note: some slots have keys on several groups. If placement rules have changed since \
             the backup, correct them first, while all slots are offline. Otherwise a move has left \
             copies: compare them, and choose with `codis-admin slots assign`"
                .to_owned(),
        );
    }
    if slots.iter().any(|slot| slot.keys.is_empty() && owner(slot, empty).is_none()) {
        lines.push(
            "note: the keys of slots without any may be on a group that the backup lacks: add that \
             first, with `codis-admin group add`. If they are empty, use --empty or `slots assign`"
                .to_owned(),
        );
    }
    if slots.iter().any(|slot| !slot.keys.is_empty()) {
        lines.push(
            "note: only the groups in `codis-admin group list` were scanned. If slots have moved to \
             another one, these keys may be outdated copies: add that group first"
                .to_owned(),
        );
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_slot_whose_keys_are_on_one_group_is_assigned() {
        let slot = |slot, keys: &[(u32, u64)]| Slot {
            slot,
            last_gid: 1,
            keys: keys.iter().copied().collect(),
        };
        let slots =
            [slot(0, &[]), slot(1, &[(2, 5)]), slot(2, &[(2, 1)]), slot(3, &[(1, 4), (2, 3)])];
        let owners = |empty| slots.each_ref().map(|slot| owner(slot, empty));
        assert_eq!(owners(false), [None, Some(2), Some(2), None]);
        assert_eq!(owners(true), [Some(1), Some(2), Some(2), None]);
        let shown = findings(&slots, true);
        assert!(shown.contains("6 keys on group 2: slots 1-2\n"), "{shown}");
        assert!(shown.contains("4 keys on group 1, 3 keys on group 2: slots 3\n"), "{shown}");
    }
}
