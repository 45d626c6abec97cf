//! Which groups have which keys.

use std::collections::BTreeMap;

use codis_proto::meta::v1 as pb;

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

    /// Whether no key can have been placed by the rules yet.
    pub(super) fn is_new(&self) -> bool {
        !self.has_served && self.groups.iter().all(|group| *group == 0)
    }
}
