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
            let said = || "no slot is in doubt".to_owned();
            return self.output.answer("codis.admin.v1.Changed", &api::Changed::default(), said);
        }
        let owners = owners(&survey.slots, empty);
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

/// None if any slot has keys on several groups. A placement rule may be missing, and can be added
/// only while all slots are offline.
fn owners(slots: &[Slot], empty: bool) -> BTreeMap<u32, u32> {
    let is_clear = slots.iter().all(|slot| slot.keys.len() <= 1);
    slots.iter().filter(|_| is_clear).filter_map(|it| Some((it.slot, owner(it, empty)?))).collect()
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
            "note: nothing is assigned, because some slots have keys on several groups. If placement \
             rules have changed since the backup, correct them now with `codis-admin placement`, \
             and try again. Otherwise a move has left copies: compare them, and choose with `slots \
             assign --allow-hidden-keys`. Clients then cannot reach the keys on the other group"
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
            "note: only the masters in `codis-admin group list` were scanned. If slots have moved to \
             another group, or another server has replaced a master, these keys may be outdated: \
             add that server first, and promote it"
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
        assert_eq!(owners(&slots[..3], false), [(1, 2), (2, 2)].into());
        assert_eq!(owners(&slots[..3], true), [(0, 1), (1, 2), (2, 2)].into());
        assert_eq!(owners(&slots, true), [].into());
        let shown = findings(&slots, true);
        assert!(shown.contains("6 keys on group 2: slots 1-2\n"), "{shown}");
        assert!(shown.contains("4 keys on group 1, 3 keys on group 2: slots 3\n"), "{shown}");
    }
}
