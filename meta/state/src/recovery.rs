//! Finds out what a lost metadata group did after the backup that is [restored](super::restore).
//!
//! Each move, promotion and change of placement rules has left its epoch on its servers, as a
//! fence. So the fences show whether a topology is the last one. Proxies may have a newer one than
//! the backup. A slot is offline until a topology is found that no fence exceeds, and its master
//! has shown its fence. An operator can also choose its owner.

use std::collections::BTreeSet;

use codis_problems::problem;
use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;
use pb::restore_check::Marks;

use super::limits::SLOT_COUNT;
use super::operations::{self, Scope, Wanted};
use super::refusal::Refusal;
use super::version;
use super::{
    actions, goal, groups, identity, in_sync, invariants, placement_rules, slots, topology, users,
};

/// For how many hours evidence counts if no slot is in doubt.
const HOURS: u64 = 24;

/// The slots whose owner is in doubt.
#[must_use]
pub fn in_doubt(data: &pb::State) -> &[u32] {
    data.restored.as_ref().map_or(&[], |restored| &restored.in_doubt)
}

/// Whether a server that nobody knows of may have replaced a group's master. That leaves no fence
/// on other groups, nor on a master that was down.
#[must_use]
pub fn is_unconfirmed(data: &pb::State, group: u32) -> bool {
    let doubts = |it: &pb::Restored| {
        let is_same = data.groups.get(&group).is_some_and(|own| own.failover_epoch == it.epoch);
        let is_last = it.is_seconded && it.fence <= it.found_epoch;
        let is_suspect = it.out_of_service.contains(&group) || !it.checked.contains(&group);
        let is_served = |(number, slot): (u32, &pb::Slot)| {
            slot.group == group && it.in_doubt.binary_search(&number).is_err()
        };
        is_same && !is_last && is_suspect && (0..).zip(&data.slots).any(is_served)
    };
    data.restored.as_ref().is_some_and(doubts)
}

/// Whether a topology of this epoch is from the lost group, and newer than all that were found.
fn is_newer(restored: &pb::Restored, epoch: u64) -> bool {
    restored.found_epoch < epoch && epoch < restored.epoch
}

/// Whether a proxy's topology of this epoch adds to the evidence.
#[must_use]
pub fn wants(restored: &pb::Restored, epoch: u64) -> bool {
    is_newer(restored, epoch) || epoch == restored.found_epoch && !restored.is_seconded
}

/// Whether the marks of servers show anything that the state lacks.
#[must_use]
pub fn is_news(data: &pb::State, check: &pb::RestoreCheck) -> bool {
    let Some(known) = &data.restored else { return false };
    let mut noted = known.clone();
    note_marks(data, &mut noted, check);
    noted != *known || data.groups.values().any(|it| promoted(it, known, check).is_some())
}

/// Begins the check of `data`, which has just been made from `backup`.
pub(super) fn begin(data: &mut pb::State, backup: &pb::State, check: &pb::RestoreCheck) {
    let mut restored = pb::Restored { epoch: data.epoch, hour: data.hours, ..Default::default() };
    note_topology(&mut restored, &topology::of(backup), data.version);
    // An operator has vouched for the masters of an earlier restore only.
    let of_restore = problem!(MastersUnconfirmed { groups: "" }).code;
    data.acknowledged_risks.retain(|risk| risk.code != of_restore);
    // The evidence against these is in fences that the backup's epoch exceeds.
    if let Some(earlier) = &backup.restored {
        restored.contested.clone_from(&earlier.in_doubt);
        for slot in earlier.in_doubt.iter().map(|slot| *slot as usize) {
            (restored.owners[slot], data.slots[slot].group) = (earlier.owners[slot], 0);
        }
    }
    weigh(data, restored, check);
}

pub(super) fn check(data: &mut pb::State, check: &pb::RestoreCheck) -> Result<(), Refusal> {
    let mut next = data.clone();
    let Some(mut restored) = next.restored.take() else { return Ok(()) };
    // Keys of a slot that migrates under cluster version 1 are on two groups.
    let counts = |it: &&pb::Topology| {
        wants(&restored, it.epoch) && it.slots.len() == SLOT_COUNT && it.moves.is_none()
    };
    let mut replaced = None;
    if let Some(topology) = check.topology.as_ref().filter(counts) {
        if is_newer(&restored, topology.epoch) {
            replaced = restored.found_placement.take();
            adopt(&mut next, &mut restored, topology)?;
        }
        users::recover(&mut next.users, &topology.users, &restored.changed_users);
        restored.is_seconded = true;
    }
    weigh(&mut next, restored, check);
    if let Some(replaced) = replaced {
        placement_rules::repeat_edits(&mut next, &replaced.rules, data);
    }
    if next.version >= version::V7 {
        in_sync::follow(&mut next);
    }
    invariants::check(&next).map_err(|what| {
        Refusal::new(Code::InvalidValue, format!("the proxy's topology cannot be used: {what}"))
    })?;
    *data = next;
    Ok(())
}

fn note_topology(restored: &mut pb::Restored, topology: &pb::Topology, version: u32) {
    let owner = |slot: &pb::TopologySlot| if slot.from == 0 { slot.to } else { slot.from };
    let is_open = |slot: &pb::TopologySlot| {
        matches!(slot.kind(), pb::SlotKind::Preparing | pb::SlotKind::Placing)
    };
    restored.found_epoch = topology.epoch;
    let rules = placement_rules::with_whole_as(&topology.placement, "");
    restored.found_placement =
        (version >= version::V6).then(|| pb::Placement { rules, ..Default::default() });
    restored.owners = topology.slots.iter().map(owner).collect();
    let open = (0..).zip(&topology.slots).filter(|(_, slot)| is_open(slot));
    restored.at_barrier = open.map(|(number, _)| number).collect();
}

fn note_marks(data: &pb::State, restored: &mut pb::Restored, check: &pb::RestoreCheck) {
    let fences = check.servers.values().map(|marks| marks.fence);
    restored.fence = fences.filter(|it| *it < restored.epoch).fold(restored.fence, u64::max);
    for group in data.groups.values().filter(|group| !group.servers.is_empty()) {
        let address = &group.servers[0].address;
        let Some(marks) = check.servers.get(address).filter(|it| it.is_master) else { continue };
        if restored.checked.contains(&group.id) {
            continue;
        }
        // Its slots may have moved to unknown groups before it was emptied. The marks that this
        // group's leader gives it do not change that.
        let was_blank = restored.blank.contains(address);
        if restored.is_seconded || !(was_blank || marks.is_blank) {
            restored.checked.push(group.id);
            restored.out_of_service.extend((marks.admitted_for != group.id).then_some(group.id));
        } else if !was_blank {
            restored.blank.push(address.clone());
        }
    }
}

/// The place of a replica that the lost group has made the master, by the servers' orders.
fn promoted(group: &pb::Group, restored: &pb::Restored, check: &pb::RestoreCheck) -> Option<usize> {
    // A server that has left the group is a master with a newer order too.
    let serves = |it: &&Marks| it.is_master && it.admitted_for == group.id;
    let order = |server: &pb::Server| {
        check.servers.get(&server.address).filter(serves).map_or(0, |marks| marks.order)
    };
    let (place, newest) = group.servers.iter().map(order).enumerate().max_by_key(|it| it.1)?;
    let is_unchanged = group.promotion.is_none() && group.failover_epoch == restored.epoch;
    let is_later = newest > order(&group.servers[0]) && is_newer(restored, newest);
    (is_unchanged && is_later).then_some(place)
}

/// Makes a server the master. What was known about it as a replica is outdated.
fn lead(group: &mut pb::Group, server: pb::Server) {
    let pb::Server { address, datacenter, replica_reads, run_id, acknowledged, .. } = server;
    let kept = pb::Server { address, datacenter, replica_reads, run_id, ..Default::default() };
    group.servers.insert(0, pb::Server { acknowledged, ..kept });
    // They may have been begun for the wrong master.
    group.servers.iter_mut().for_each(|server| (server.sync, server.in_step) = (None, false));
}

/// Takes over the groups, rules and owners of a proxy's topology.
fn adopt(
    data: &mut pb::State,
    restored: &mut pb::Restored,
    topology: &pb::Topology,
) -> Result<(), Refusal> {
    let mut served: Vec<bool> =
        data.slots.iter().map(|slot| restored.has_proxies && slot.group != 0).collect();
    restored.in_doubt.iter().for_each(|slot| served[*slot as usize] = false);
    let rules = data.placement.as_ref().map_or(&[][..], |placement| &placement.rules);
    let newer = placement_rules::with_whole_as(&topology.placement, "");
    if rules != newer {
        Refusal::unless(!served.contains(&true), Code::SlotOwned, || {
            format!("clients have written since, but without its placement rules: {newer:?}")
        })?;
        data.placement = Some(pb::Placement { rules: newer, ..Default::default() });
    }
    // The others have changed since the restore, and know better.
    let epoch = restored.epoch;
    let is_of_backup =
        |group: &pb::Group| group.failover_epoch == epoch && group.promotion.is_none();
    let has_new_master = |found: &&pb::TopologyGroup| {
        data.groups.get(&found.id).is_some_and(is_of_backup)
            && groups::find(data, &found.master) != Some((found.id, 0))
    };
    let led_anew: Vec<u32> =
        topology.groups.iter().filter(has_new_master).map(|it| it.id).collect();
    let before = restored.owners.clone();
    note_topology(restored, topology, data.version);
    for (place, (number, slot)) in (0..).zip(&mut data.slots).enumerate() {
        let owner = restored.owners[place];
        let is_chosen = restored.chosen.contains(&number);
        let is_same =
            [slot.group, before[place]].contains(&owner) && (owner != 0 || before[place] == 0);
        let is_split = served[place] && led_anew.contains(&slot.group);
        if is_same && !is_split || is_chosen && (slot.group == 0 || owner == 0) {
            continue;
        }
        // Its group may have been restored too, and have had the slot in doubt.
        if owner == 0 {
            restored.owners[place] = before[place];
        }
        if (served[place] || owner == 0) && !restored.contested.contains(&number) {
            restored.contested.push(number);
        }
        restored.chosen.retain(|chosen| *chosen != number);
        (slot.group, slot.action) = (0, None);
    }
    for found in &topology.groups {
        if data.groups.get(&found.id).is_none_or(|it| is_of_backup(it) || it.servers.is_empty()) {
            adopt_group(data, restored, found);
        }
    }
    let is_gone = |group: &&pb::Group| {
        is_of_backup(group) && !topology.groups.iter().any(|found| found.id == group.id)
    };
    let gone: Vec<u32> = data.groups.values().filter(is_gone).map(|group| group.id).collect();
    for id in gone {
        data.slots.iter_mut().for_each(|it| _ = it.action.take_if(|action| action.target == id));
        if data.slots.iter().all(|slot| slot.group != id) {
            groups::get_mut(data, id).servers.clear();
        }
    }
    Ok(())
}

/// A topology has a group's master, but only those of its replicas that serve reads.
fn adopt_group(data: &mut pb::State, restored: &mut pb::Restored, found: &pb::TopologyGroup) {
    let new = || pb::Group { id: found.id, failover_epoch: restored.epoch, ..Default::default() };
    data.groups.entry(found.id).or_insert_with(new);
    for pb::TopologyReplica { address, datacenter } in &found.replicas {
        if groups::find(data, address).is_none_or(|(group, _)| group != found.id) {
            let (server, datacenter) = (take(data, address, found.id), datacenter.clone());
            let server = pb::Server { datacenter, replica_reads: true, ..server };
            groups::get_mut(data, found.id).servers.push(server);
        }
    }
    if groups::find(data, &found.master) != Some((found.id, 0)) {
        let server =
            pb::Server { run_id: found.run_id.clone(), ..take(data, &found.master, found.id) };
        lead(groups::get_mut(data, found.id), server);
        restored.checked.retain(|group| *group != found.id);
    }
    let known = &data.groups[&found.id];
    let is_same = super::settings::write_acks(data, known) == found.write_acks;
    let write_acks = match found.has_auto_acks {
        // Only the setting can be `auto`, and no topology has the settings.
        Some(true) => None,
        Some(false) if in_sync::is_auto(data, known) => Some(found.write_acks),
        _ if is_same => known.write_acks,
        _ => Some(found.write_acks),
    };
    let group = groups::get_mut(data, found.id);
    (group.guarded, group.write_acks) = (group.guarded || found.guarded, write_acks);
}

/// Removes a server from its group or from the pool. Returns its record for the group `id`.
fn take(data: &mut pb::State, address: &str, id: u32) -> pb::Server {
    let mut datacenter = data.spares.remove(address).unwrap_or_default().datacenter;
    if let Some((group, place)) = groups::find(data, address) {
        let server = groups::get_mut(data, group).servers.remove(place);
        if group == id {
            return server;
        }
        datacenter = server.datacenter;
    }
    pb::Server { address: address.to_owned(), datacenter, ..Default::default() }
}

/// Adds the marks of servers to the evidence. Then it assigns the slots that are certain, and takes
/// the others offline.
fn weigh(data: &mut pb::State, mut restored: pb::Restored, check: &pb::RestoreCheck) {
    for group in data.groups.values_mut() {
        if let Some(place) = promoted(group, &restored, check) {
            let server = group.servers.remove(place);
            lead(group, server);
        }
    }
    note_marks(data, &mut restored, check);
    let pb::Restored { found_epoch, fence, .. } = restored;
    restored.in_doubt.clear();
    let mut has_lost_owners = false;
    let [chosen, at_barrier, contested] =
        [&restored.chosen, &restored.at_barrier, &restored.contested]
            .map(|slots| slots.iter().copied().collect::<BTreeSet<u32>>());
    for (number, slot) in (0..).zip(&mut data.slots) {
        let owner = restored.owners[number as usize];
        let has_moved =
            ![0, owner].contains(&slot.group) || actions::migrating_since(slot).is_some();
        let is_last = fence < found_epoch || fence == found_epoch && !at_barrier.contains(&number);
        let has_master = data.groups.get(&owner).is_some_and(|group| !group.servers.is_empty());
        if has_moved || chosen.contains(&number) {
            continue;
        }
        let is_likely = is_last && (has_master || owner == 0) && !contested.contains(&number);
        if is_likely {
            slot.group = owner;
            slots::own(slot, owner);
        } else {
            (slot.group, slot.action) = (0, None);
            has_lost_owners = true;
        }
        if !is_likely || owner != 0 && !restored.checked.contains(&owner) {
            restored.in_doubt.push(number);
        }
    }
    if has_lost_owners {
        goal::give_up(data);
        // Without slots, it would take effect without moving any key.
        data.placement.iter_mut().for_each(|placement| placement.change = None);
    }
    data.restored = Some(restored);
}

/// Records that an operator has assigned these slots, or has taken them offline.
pub(super) fn choose(data: &mut pb::State, slots: impl IntoIterator<Item = u32>) {
    let Some(restored) = &mut data.restored else { return };
    let chosen: BTreeSet<u32> = slots.into_iter().chain(restored.chosen.iter().copied()).collect();
    restored.in_doubt.retain(|slot| !chosen.contains(slot));
    restored.contested.retain(|slot| !chosen.contains(slot));
    restored.chosen = chosen.into_iter().collect();
}

pub(super) fn recover(data: &mut pb::State, change: &pb::SlotsRecover) -> Result<(), Refusal> {
    let mut admitted = BTreeSet::new();
    for (slot, group) in &change.owners {
        if admitted.insert(groups::get_with_master(data, *group)?.id) {
            groups::admit_edit(data, *group)?;
        }
        Refusal::unless(in_doubt(data).contains(slot), Code::SlotOwned, || {
            format!("slot {slot} is not in doubt: see the list of slots")
        })?;
    }
    identity::refuse_twins(data, &change.owners.values().copied().collect())?;
    for (number, group) in &change.owners {
        let slot = &mut data.slots[*number as usize];
        slot.action.take_if(|_| slot.group != *group);
        slot.group = *group;
        slots::own(slot, *group);
    }
    choose(data, change.owners.keys().copied());
    Ok(())
}

/// Whether a group's keys of a slot are copies, if its mark says that `source` was sending them.
/// An operator who chooses an owner may be wrong, and keys that come after a sweep are new.
#[must_use]
pub fn has_unknown_copies(data: &pb::State, group: u32, (slot, source): (u32, u32)) -> bool {
    let is_certain = |it: &pb::Restored| !it.in_doubt.contains(&slot) && !it.chosen.contains(&slot);
    let is_unknown = |it: &pb::Slot| it.group == source && !slots::has_leftovers_at(it, group);
    ![0, group].contains(&source)
        && data.restored.as_ref().is_some_and(is_certain)
        && data.slots.get(slot as usize).is_some_and(is_unknown)
}

/// Makes the copies of a move that the lost group had begun leftovers.
pub(super) fn note_copies(data: &mut pb::State, change: &pb::CopiesFound) -> Result<(), Refusal> {
    groups::get_with_master(data, change.group)?;
    operations::admit(data, Wanted::Sweep, &Scope::default())?;
    Refusal::unless(change.order_last == data.order_last, Code::EpochConflict, || {
        format!("new moves of slots have started since group {} was asked", change.group)
    })?;
    for (slot, source) in &change.slots {
        if has_unknown_copies(data, change.group, (*slot, *source)) {
            slots::note_leftovers(&mut data.slots[*slot as usize], change.group);
        }
    }
    Ok(())
}

/// Ends the check when nothing is in doubt, and proxies have had time to show their topologies.
pub(super) fn forget_old(data: &mut pb::State) {
    let hours = data.hours;
    data.restored.take_if(|it| it.in_doubt.is_empty() && it.hour + HOURS < hours);
}

/// For [`invariants`].
pub(super) fn is_sound(data: &pb::State) -> bool {
    data.restored.as_ref().is_none_or(|it| it.owners.len() == SLOT_COUNT)
        && in_doubt(data).iter().all(|slot| (*slot as usize) < SLOT_COUNT)
}
