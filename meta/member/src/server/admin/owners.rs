//! Which groups have which keys.

use std::collections::BTreeMap;

use codis_conventions::slots;
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_state::placement::Placement;

use codis_reconcile::KeySample;

/// What determines the group of a key.
pub(super) struct KeyOwners {
    /// The placement rules.
    pub(super) rules: Vec<pb::PlacementRule>,
    /// The group of each slot; 0 for none.
    pub(super) groups: Vec<u32>,
    /// The master of each group that has one.
    pub(super) masters: BTreeMap<u32, String>,
    /// Groups have had slots.
    pub(super) has_served: bool,
}

impl KeyOwners {
    pub(super) fn of(data: &pb::State) -> Self {
        let master = |group: &pb::Group| Some((group.id, group.servers.first()?.address.clone()));
        let rules = data.placement.as_ref().map(|placement| placement.rules.clone());
        Self {
            rules: rules.unwrap_or_default(),
            groups: data.slots.iter().map(|slot| slot.group).collect(),
            masters: data.groups.values().filter_map(master).collect(),
            has_served: data.has_served,
        }
    }

    /// Finds a key on the group that is about to get these slots, which clients would look for on
    /// another group. The flag says whether a placement rule is the reason.
    pub(super) fn misplaced<'a>(
        &self,
        request: &api::AssignSlotsRequest,
        samples: &'a [KeySample],
    ) -> Result<Option<(&'a [u8], bool)>, String> {
        let placement = Placement::of(&self.rules)?;
        let group = |slot: u16| match (request.beg..=request.end).contains(&slot.into()) {
            true => request.gid,
            false => self.groups.get(usize::from(slot)).copied().unwrap_or_default(),
        };
        let is_elsewhere = |slot: u16| group(slot) != 0 && group(slot) != request.gid;
        let keys = samples.iter().flat_map(|sample| {
            sample.keys.iter().map(|key| (placement.place(sample.database, key), key.as_slice()))
        });
        let misplaced = keys.filter(|(placed, _)| is_elsewhere(*placed));
        let by_rule = misplaced.map(|(_, key)| (key, group(slots::slot(key)) == request.gid));
        Ok(by_rule.max_by_key(|(_, by_rule)| *by_rule))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_misplaced_if_a_rule_assigns_it_to_another_group() {
        let rule = pb::PlacementRule {
            database: None,
            keys: "my:*".into(),
            tag: "my".into(),
            whole: false,
        };
        let (own, placed) = (u32::from(slots::slot(b"my:a")), usize::from(slots::slot(b"my")));
        let samples =
            [KeySample { database: 0, total: 2, keys: vec![b"x".to_vec(), b"my:a".to_vec()] }];
        let request = api::AssignSlotsRequest { beg: own, end: own, gid: 2, ..Default::default() };
        let mut owners = KeyOwners {
            rules: vec![rule],
            groups: vec![0; 1024],
            ..KeyOwners::of(&pb::State::default())
        };
        let misplaced =
            |owners: &KeyOwners| owners.misplaced(&request, &samples).expect("good rules");
        assert_eq!(misplaced(&owners), None, "that slot may be assigned next");
        owners.groups[placed] = 1;
        assert_eq!(misplaced(&owners), Some((&b"my:a"[..], true)));
        owners.groups[placed] = 2;
        assert_eq!(misplaced(&owners), None);
        owners.groups[usize::from(slots::slot(b"x"))] = 1;
        assert_eq!(misplaced(&owners), Some((&b"x"[..], false)), "by its name");
    }
}
