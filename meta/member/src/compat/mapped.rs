//! Slots in the form that Codis's dashboard sent to proxies.

use std::collections::BTreeMap;

use codis_proto::meta::v1 as pb;
use serde::Serialize;

use super::shapes::is_zero;

/// A slot, in the form that Codis's dashboard sent to proxies.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct MappedSlot {
    id: u32,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    locked: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    backend_addr: String,
    #[serde(skip_serializing_if = "is_zero")]
    backend_addr_group_id: u32,
    /// Only during a move of the first release, while the slot's keys are on two groups.
    #[serde(skip_serializing_if = "String::is_empty")]
    migrate_from: String,
    #[serde(skip_serializing_if = "is_zero")]
    migrate_from_group_id: u32,
    /// Codis's value for moving one key at a time, without blocking the server for long.
    forward_method: u8,
    /// The replicas that serve reads.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    replica_groups: Vec<Vec<String>>,
}

impl MappedSlot {
    pub(super) fn all(topology: &pb::Topology) -> Vec<Self> {
        let groups: BTreeMap<u32, &pb::TopologyGroup> =
            topology.groups.iter().map(|group| (group.id, group)).collect();
        let replicas = |group: &pb::TopologyGroup| -> Vec<Vec<String>> {
            let all: Vec<String> = group.replicas.iter().map(|one| one.address.clone()).collect();
            if all.is_empty() { Vec::new() } else { vec![all] }
        };
        let one = |(id, slot): (u32, &pb::TopologySlot)| {
            // A slot that is about to change hands is shown as locked, and on the group that it
            // comes from.
            let preparing = slot.kind() == pb::SlotKind::Preparing;
            let serves = if preparing { slot.from } else { slot.to };
            let group = groups.get(&serves);
            let waits = preparing || slot.kind() == pb::SlotKind::Placing;
            let from = groups.get(&slot.from).filter(|_| !waits);
            Self {
                id,
                locked: slot.locked || waits,
                backend_addr: group.map_or_else(String::new, |group| group.master.clone()),
                backend_addr_group_id: serves,
                migrate_from: from.map_or_else(String::new, |group| group.master.clone()),
                migrate_from_group_id: from.map_or(0, |group| group.id),
                forward_method: 1,
                replica_groups: group.map_or_else(Vec::new, |group| replicas(group)),
            }
        };
        (0..).zip(&topology.slots).map(one).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{json, to_value};

    use super::*;

    #[test]
    fn a_moving_slot_is_mapped_as_codis_would_have_filled_it() {
        let slot = |kind: pb::SlotKind, from, to| pb::TopologySlot {
            kind: kind.into(),
            from,
            to,
            ..Default::default()
        };
        let group = |id, master: &str| pb::TopologyGroup {
            id,
            master: master.into(),
            ..Default::default()
        };
        let topology = pb::Topology {
            groups: vec![
                group(1, "a:1"),
                pb::TopologyGroup {
                    replicas: vec![pb::TopologyReplica {
                        address: "c:3".into(),
                        ..Default::default()
                    }],
                    ..group(2, "b:2")
                },
            ],
            slots: vec![
                slot(pb::SlotKind::Offline, 0, 0),
                slot(pb::SlotKind::Stable, 0, 1),
                slot(pb::SlotKind::Preparing, 1, 2),
                slot(pb::SlotKind::Stable, 0, 2),
            ],
            ..Default::default()
        };
        let expected = json!([
            {"id": 0, "forward_method": 1},
            {"id": 1, "backend_addr": "a:1", "backend_addr_group_id": 1, "forward_method": 1},
            {"id": 2, "locked": true, "backend_addr": "a:1", "backend_addr_group_id": 1,
             "forward_method": 1},
            {"id": 3, "backend_addr": "b:2", "backend_addr_group_id": 2, "forward_method": 1,
             "replica_groups": [["c:3"]]},
        ]);
        assert_eq!(to_value(MappedSlot::all(&topology)).expect("JSON"), expected);
    }
}
