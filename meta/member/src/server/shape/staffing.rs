//! Finds servers for the groups of the primary that a standby lacks.

use std::collections::BTreeSet;

use codis_proto::meta::v1 as pb;
use codis_reconcile::standby::servers_of;
use codis_state::{goal, pairing};
use pb::command::Change;
use pb::pairing::Phase;
use pb::pairing_change::{Staff, Step};

use super::world::World;

/// Gives one such group the servers of a group that the primary lacks, or else spares.
pub(super) fn next(world: &World<'_>) -> Option<Change> {
    let (data, primary) = (world.data, world.standby?);
    let is_planned = |id: u32| {
        goal::running(data)
            .is_some_and(|it| it.drained.contains(&id) || it.joins.iter().any(|it| it.group == id))
    };
    let lacks = |id: &u32| servers_of(data, *id).is_empty() && !is_planned(*id);
    let missing = Vec::from_iter(primary.groups.keys().copied().filter(lacks));
    let group = missing.iter().copied().min_by_key(|id| !primary.owners.contains(id))?;
    let is_first_copy = data.pairing.iter().all(|it| it.moment.is_none());
    let is_unused = |it: &&pb::Group| {
        it.servers.iter().any(|server| world.answer(&server.address).is_some())
            && !primary.groups.contains_key(&it.id)
            && !is_planned(it.id)
            && (is_first_copy || !world.has_slots(it.id))
    };
    let staff = match data.groups.values().find(is_unused) {
        Some(unused) => Staff { group, from_group: unused.id, spares: Vec::new() },
        None => {
            let is_free =
                |it: &&String| world.ready(it).is_some() && world.reserved_for(it).is_none();
            let mut others = Vec::from_iter(data.spares.keys().filter(is_free));
            // Each missing group gets one before any gets more.
            let count = others.len().div_ceil(missing.len()).min(primary.groups[&group] as usize);
            let mut machines = BTreeSet::new();
            let apart =
                Vec::from_iter(others.extract_if(.., |it| machines.insert(world.machines.of(it))));
            let spares = Vec::from_iter(apart.into_iter().chain(others).take(count).cloned());
            Some(Staff { group, from_group: 0, spares }).filter(|it| !it.spares.is_empty())?
        }
    };
    let change = pb::PairingChange { step: Some(Step::Staff(staff)), pairing_id: 0 };
    (pairing::phase(data) == Phase::Standby).then_some(Change::PairingChange(change))
}
