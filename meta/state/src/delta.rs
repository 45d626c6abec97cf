//! Differences between topologies, so that a proxy that has one need not be sent all of the next.

use codis_proto::link::v1::{PlacementRules, SlotRun, TopologyChange};
use codis_proto::meta::v1 as pb;

/// A change does not fit the topology that it is applied to.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DeltaError {
    /// It is for another epoch.
    #[error("a change of epoch {change} cannot be applied to a topology of epoch {topology}")]
    Epoch {
        /// The topology's epoch.
        topology: u64,
        /// The epoch that the change applies to.
        change: u64,
    },
    /// It names slots that do not exist.
    #[error("a change names the slots {first} to {last}, which do not exist")]
    Slots {
        /// The first slot of the run.
        first: u32,
        /// The last one.
        last: u32,
    },
}

/// The change that turns `from` into `to`.
#[must_use]
pub fn diff(from: &pb::Topology, to: &pb::Topology) -> TopologyChange {
    // Without `..`, so that a new field does not compile until a change carries it.
    let pb::Topology { epoch, groups, slots, moves, removals, placement, rules, users, proxies } =
        to;
    let known = |group: &&pb::TopologyGroup| {
        let place = from.groups.binary_search_by_key(&group.id, |group| group.id);
        place.is_ok_and(|place| from.groups[place] == **group)
    };
    let is_gone = |group: &&pb::TopologyGroup| {
        groups.binary_search_by_key(&group.id, |group| group.id).is_err()
    };
    let changed_users = users.iter().filter(|(name, user)| from.users.get(*name) != Some(user));
    TopologyChange {
        from_epoch: from.epoch,
        epoch: *epoch,
        slots: slot_runs(&from.slots, slots),
        groups: groups.iter().filter(|group| !known(group)).cloned().collect(),
        groups_gone: from.groups.iter().filter(is_gone).map(|group| group.id).collect(),
        moves: moves.filter(|_| from.moves != *moves),
        moves_gone: from.moves.is_some() && moves.is_none(),
        removals: *removals,
        rules: *rules,
        placement: (from.placement != *placement)
            .then(|| PlacementRules { rules: placement.clone() }),
        users: changed_users.map(|(name, user)| (name.clone(), user.clone())).collect(),
        users_gone: from.users.keys().filter(|name| !users.contains_key(*name)).cloned().collect(),
        proxies: *proxies,
    }
}

fn slot_runs(from: &[pb::TopologySlot], to: &[pb::TopologySlot]) -> Vec<SlotRun> {
    let mut runs: Vec<SlotRun> = Vec::new();
    for (number, (old, new)) in (0..).zip(from.iter().zip(to)) {
        if old == new {
            continue;
        }
        match runs.last_mut() {
            Some(run) if run.last + 1 == number && run.slot.as_ref() == Some(new) => {
                run.last = number;
            }
            _ => runs.push(SlotRun { first: number, last: number, slot: Some(*new) }),
        }
    }
    runs
}

/// Applies `change` to `topology`.
///
/// # Errors
/// The change is for another topology. `topology` is unchanged.
pub fn apply(topology: &mut pb::Topology, change: &TopologyChange) -> Result<(), DeltaError> {
    if topology.epoch != change.from_epoch {
        return Err(DeltaError::Epoch { topology: topology.epoch, change: change.from_epoch });
    }
    let count = topology.slots.len();
    let wrong = |run: &&SlotRun| run.first > run.last || run.last as usize >= count;
    if let Some(run) = change.slots.iter().find(wrong) {
        return Err(DeltaError::Slots { first: run.first, last: run.last });
    }
    let pb::Topology { epoch, groups, slots, moves, removals, placement, rules, users, proxies } =
        topology;
    for run in &change.slots {
        slots[run.first as usize..=run.last as usize].fill(run.slot.unwrap_or_default());
    }
    groups.retain(|group| !change.groups_gone.contains(&group.id));
    for group in &change.groups {
        match groups.binary_search_by_key(&group.id, |group| group.id) {
            Ok(place) => groups[place] = group.clone(),
            Err(place) => groups.insert(place, group.clone()),
        }
    }
    if let Some(new) = &change.placement {
        placement.clone_from(&new.rules);
    }
    *moves = change.moves.or(*moves).filter(|_| !change.moves_gone);
    *removals = change.removals;
    *rules = change.rules;
    change.users_gone.iter().for_each(|name| _ = users.remove(name));
    users.extend(change.users.clone());
    *proxies = change.proxies;
    *epoch = change.epoch;
    Ok(())
}
