//! Converts the metadata group's topology into the one that the proxy uses.
//!
//! The group checks everything that it accepts. Whatever is refused here comes from a bug or from
//! corrupted bytes, and would make the proxy send requests to the wrong servers.

use super::{
    Address, Group, GroupIndex, Process, Rules, Slot, SlotState, Tenure, Topology, WriteAcks,
};
use crate::address::check_server;
use crate::slots::SLOT_COUNT;
use crate::users::CentralUsers;
use codis_conventions::identity::GROUP_ID_MAX;
use codis_proto::meta::v1 as pb;
use codis_state::placement::Placement;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

/// How the topology from the group is inconsistent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotATopology {
    /// It has the wrong number of slots.
    #[error("it has {0} slots, not {SLOT_COUNT}")]
    SlotCount(usize),
    /// A group's number is out of range or is listed twice.
    #[error("group {0} is listed twice, or is not between 1 and {GROUP_ID_MAX}")]
    GroupId(u32),
    /// A server's address is not valid.
    #[error("group {group}: {what}")]
    Address {
        /// The group's number.
        group: u32,
        /// What is wrong with the address.
        what: String,
    },
    /// A server is listed twice.
    #[error("group {group}: the server {address} is listed twice")]
    Twice {
        /// The group's number.
        group: u32,
        /// The address.
        address: String,
    },
    /// A slot is on a group that is not listed.
    #[error("slot {slot} is on group {group}, which it does not list")]
    GroupUnknown {
        /// The slot.
        slot: usize,
        /// The group's number.
        group: u32,
    },
    /// A placement rule is not valid.
    #[error("its placement rules: {0}")]
    Placement(String),
    /// The state of a slot is not possible.
    #[error("slot {slot} cannot be of kind {kind} from group {from} to group {to}")]
    Slot {
        /// The slot.
        slot: usize,
        /// The kind as it was sent.
        kind: i32,
        /// The group that the slot's keys are moving from.
        from: u32,
        /// The group that serves the slot, or will serve it.
        to: u32,
    },
}

/// Converts the group's `topology` for a proxy in data center `datacenter`. The result has the
/// groups that slots refer to. Replicas in the same data center come first, as a separate set.
///
/// # Errors
/// The topology is inconsistent.
pub fn from_group(topology: &pb::Topology, datacenter: &str) -> Result<Topology, NotATopology> {
    if topology.slots.len() != SLOT_COUNT {
        return Err(NotATopology::SlotCount(topology.slots.len()));
    }
    let known = check_groups(&topology.groups)?;
    let named: BTreeSet<u32> =
        topology.slots.iter().flat_map(|slot| [slot.from, slot.to]).filter(|id| *id != 0).collect();
    let named: Vec<&pb::TopologyGroup> =
        named.iter().filter_map(|id| known.get(id).copied()).collect();
    let slots = topology.slots.iter().enumerate();
    let rules = topology.rules.unwrap_or_default();
    Ok(Topology {
        epoch: topology.epoch,
        slots: slots.map(|(id, slot)| read_slot(id, slot, &named)).collect::<Result<_, _>>()?,
        groups: named.iter().map(|group| read_group(topology, group, datacenter)).collect(),
        placement: Arc::new(Placement::of(&topology.placement).map_err(NotATopology::Placement)?),
        has_plain_fences: topology.moves.is_some(),
        users: CentralUsers::of(topology),
        rules: Rules {
            access: rules.access(),
            manual_failover: rules.manual_failover,
            maint_notifications: rules.maint_notifications,
        },
    })
}

/// The groups by number.
fn check_groups(
    groups: &[pb::TopologyGroup],
) -> Result<BTreeMap<u32, &pb::TopologyGroup>, NotATopology> {
    let mut known = BTreeMap::new();
    let mut servers = HashSet::new();
    for group in groups {
        let id = group.id;
        if !(1..=GROUP_ID_MAX).contains(&id) || known.insert(id, group).is_some() {
            return Err(NotATopology::GroupId(id));
        }
        let replicas = group.replicas.iter().map(|replica| &replica.address);
        for address in std::iter::once(&group.master).chain(replicas) {
            check_server(address)
                .map_err(|what| NotATopology::Address { group: id, what: what.into() })?;
            if !servers.insert(address) {
                return Err(NotATopology::Twice { group: id, address: address.clone() });
            }
        }
    }
    Ok(known)
}

fn read_group(topology: &pb::Topology, group: &pb::TopologyGroup, datacenter: &str) -> Group {
    let near = |replica: &&pb::TopologyReplica| replica.datacenter == datacenter;
    let (near, far): (Vec<_>, Vec<_>) = group.replicas.iter().partition(near);
    // A proxy without a data center has no preference.
    let sets =
        if datacenter.is_empty() { vec![group.replicas.iter().collect()] } else { vec![near, far] };
    let addresses = |set: Vec<&pb::TopologyReplica>| -> Vec<Address> {
        set.into_iter().map(|replica| Arc::from(replica.address.as_str())).collect()
    };
    let sets = sets.into_iter().filter(|set| !set.is_empty());
    Group {
        id: group.id,
        master: Arc::from(group.master.as_str()),
        replicas: sets.map(addresses).collect(),
        has_replicas: group.has_replicas,
        guarded: group.guarded,
        write_acks: WriteAcks {
            replicas: u8::try_from(group.write_acks).unwrap_or(u8::MAX),
            timeout_us: group.write_acks_timeout_us,
        },
        own_replicas: group.own_replicas.clone().map(Arc::new),
        tenure: Tenure {
            process: Process::of(&group.run_id),
            checks_run: group.checks_run,
            failover_epoch: topology.rules.is_some().then_some(group.failover_epoch),
            is_stranded: group.stranded,
            is_failing_over: group.failing_over,
            is_promoting: group.promoting,
        },
    }
}

/// The slot `id`. `groups` are those that slots refer to, in ascending order.
fn read_slot(
    id: usize,
    slot: &pb::TopologySlot,
    groups: &[&pb::TopologyGroup],
) -> Result<Slot, NotATopology> {
    let &pb::TopologySlot { kind, from, to, locked, .. } = slot;
    let index = |number: u32| {
        let place = groups.binary_search_by_key(&number, |group| group.id);
        let place = place.ok().and_then(|place| u16::try_from(place).ok());
        place.map(GroupIndex).ok_or(NotATopology::GroupUnknown { slot: id, group: number })
    };
    let wrong = NotATopology::Slot { slot: id, kind, from, to };
    let moves = from != 0 && to != 0 && from != to;
    let state = match pb::SlotKind::try_from(kind) {
        Ok(pb::SlotKind::Offline) if from == 0 && to == 0 => SlotState::Offline,
        Ok(pb::SlotKind::Stable) if from == 0 && to != 0 => SlotState::Stable(index(to)?),
        // Requests for a migrating slot wait until the leader has moved all of its keys.
        Ok(pb::SlotKind::Preparing | pb::SlotKind::Migrating) if moves => {
            SlotState::Preparing { from: index(from)?, to: index(to)? }
        }
        Ok(pb::SlotKind::Placing) if from == 0 && to != 0 => {
            SlotState::Preparing { from: index(to)?, to: index(to)? }
        }
        _ => return Err(wrong),
    };
    Ok(Slot { state, locked })
}

#[cfg(test)]
mod tests;
