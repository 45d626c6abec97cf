//! The steps by which a standby keeps up with its primary.
//!
//! A moment is *released* before any server gets its writes, so every leader knows where the
//! servers may be. Its layout is pending until they have reached it. Meanwhile, the reads of the
//! slots that change their group wait.

use std::collections::BTreeSet;

use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;
use pb::pairing::Phase;
use pb::pairing_change::{Incomplete, Release, Serve, Staff};

use super::roles::{Event, Role};
use super::{as_stored, check_moment, get_mut, in_phase, settings};
use crate::limits::SLOT_COUNT;
use crate::refusal::Refusal;
use crate::{groups, identity, placement_rules, slots, spares, sync, users, version};

/// The layout of a primary at a moment between two of its states, which serve all keys alike.
#[must_use]
pub fn layout_of(before: &pb::State, after: &pb::State) -> pb::Layout {
    let slot = |(earlier, later): (&pb::Slot, &pb::Slot)| {
        let mut slot = pb::Slot { group: later.group, ..pb::Slot::default() };
        let source = earlier.action.as_ref().filter(|_| later.group != 0).map(|_| &earlier.group);
        let others = earlier.leftovers_at.iter().chain(source).chain(&later.leftovers_at);
        for group in others.filter(|it| **it != later.group) {
            slots::note_leftovers(&mut slot, *group);
        }
        slot
    };
    let [earlier, later] = [before, after].map(placement_rules::as_if_cancelled);
    let was_swept =
        earlier.rules == later.rules && earlier.leftovers_at.len() > later.leftovers_at.len();
    let placement = Some(if was_swept { earlier } else { later });
    pb::Layout { slots: before.slots.iter().zip(&after.slots).map(slot).collect(), placement }
}

/// The groups that have slots at the standby's newest moment.
#[must_use]
pub fn owners(data: &pb::State) -> BTreeSet<u32> {
    let pending = data.pairing.as_ref().and_then(|pairing| pairing.pending.as_ref());
    owners_in(pending.map_or(&data.slots, |layout| &layout.slots))
}

/// A standby's newest moment, without the other groups; `None` before the first one.
#[must_use]
pub fn moment_of_group(data: &pb::State, group: u32) -> Option<pb::Moment> {
    let mut moment = data.pairing.as_ref()?.moment.clone()?;
    moment.positions.retain(|own, _| *own == group);
    moment.ticks.retain(|own, _| *own == group);
    Some(moment)
}

fn owners_in(slots: &[pb::Slot]) -> BTreeSet<u32> {
    slots.iter().map(|slot| slot.group).filter(|group| *group != 0).collect()
}

/// Whether a slot's keys are about to be elsewhere.
pub(crate) fn is_changing(data: &pb::State) -> impl Fn(usize) -> bool {
    fn rules(placement: Option<&pb::Placement>) -> &[pb::PlacementRule] {
        placement.map_or(&[], |placement| &placement.rules)
    }
    let pending = data.pairing.as_ref().and_then(|pairing| pairing.pending.as_ref());
    let has_other_rules =
        pending.is_some_and(|it| rules(it.placement.as_ref()) != rules(data.placement.as_ref()));
    move |slot| {
        has_other_rules || pending.is_some_and(|it| it.slots[slot].group != data.slots[slot].group)
    }
}

pub(super) fn check_layout(layout: &pb::Layout) -> Result<(), Refusal> {
    let invalid = |what: String| {
        Refusal::new(Code::InvalidValue, format!("the primary's layout is invalid: {what}"))
    };
    let placement = layout.placement.clone().unwrap_or_default();
    let has_groups = placement.leftovers_at.is_empty() || placement.groups.len() == SLOT_COUNT;
    if layout.slots.len() != SLOT_COUNT || !has_groups {
        return Err(invalid("it lacks slots".into()));
    }
    [&placement.rules, &placement.past]
        .into_iter()
        .try_for_each(|rules| placement_rules::check_rules(rules).map_err(invalid))
}

/// The slots and the placement of a layout, without the leftovers of groups that are missing here.
fn adapted(data: &pb::State, layout: &pb::Layout) -> Result<pb::Layout, Refusal> {
    for group in owners_in(&layout.slots) {
        groups::get_with_master(data, group)?;
    }
    let exists = |group: &&u32| data.groups.get(group).is_some_and(|it| !it.servers.is_empty());
    let slot = |given: &pb::Slot| {
        let mut slot = pb::Slot { group: given.group, ..pb::Slot::default() };
        let others = given.leftovers_at.iter().filter(exists).filter(|it| **it != given.group);
        others.for_each(|group| slots::note_leftovers(&mut slot, *group));
        slot
    };
    let given = layout.placement.clone().unwrap_or_default();
    let mut placement = pb::Placement { rules: given.rules, ..pb::Placement::default() };
    placement.leftovers_at = given.leftovers_at.iter().filter(exists).copied().collect();
    if !placement.leftovers_at.is_empty() {
        (placement.past, placement.groups) = (given.past, given.groups);
    }
    Ok(pb::Layout { slots: layout.slots.iter().map(slot).collect(), placement: Some(placement) })
}

pub(super) fn staff(data: &mut pb::State, step: &Staff) -> Result<(), Refusal> {
    let is_first_copy =
        in_phase(data, &[Phase::Standby], "only a standby mirrors groups")?.moment.is_none();
    let id = step.group;
    let is_empty = data.groups.get(&id).is_none_or(|group| group.servers.is_empty());
    Refusal::unless(is_empty, Code::GroupNotEmpty, || format!("group {id} has servers already"))?;
    if !data.groups.contains_key(&id) {
        groups::create(data, &pb::GroupCreate { group: id })?;
    }
    if step.from_group != 0 {
        let from = groups::get_with_master(data, step.from_group)?.id;
        let is_used = owners(data).contains(&from) || owners_in(&data.slots).contains(&from);
        Refusal::unless(is_first_copy || !is_used, Code::GroupInUse, || {
            format!("group {from} holds slots")
        })?;
        slots::forget_leftovers(data, from);
        data.slots.iter_mut().filter(|slot| slot.group == from).for_each(|slot| slot.group = id);
        groups::get_mut(data, id).servers =
            std::mem::take(&mut groups::get_mut(data, from).servers);
        groups::remove(data, &pb::GroupRemove { group: from })?;
        let pairing = get_mut(data);
        pairing.runs.remove(&from);
        pairing.moment.iter_mut().for_each(|moment| _ = moment.positions.remove(&from));
    }
    step.spares.iter().try_for_each(|address| {
        let address = address.clone();
        spares::take(data, &pb::SpareUse { address, group: id, ..pb::SpareUse::default() })
    })
}

pub(super) fn release(data: &mut pb::State, step: &Release) -> Result<(), Refusal> {
    let pairing = in_phase(data, &[Phase::Standby], "only a standby releases moments")?;
    Refusal::unless(pairing.releases == step.after, Code::StandbyPhase, || {
        "another leader has released a moment meanwhile".into()
    })?;
    let mut moment = step.moment.clone().unwrap_or_default();
    if pairing.hands_over {
        // It is this product's own, and comes before all losses and moves of the next primary.
        (moment.loss_id_last, moment.epoch) = (Some(0), Some(0));
    }
    let moment = as_stored(data, moment);
    check_moment(&moment)?;
    step.users.iter().try_for_each(|list| users::check(&list.users))?;
    step.layout.iter().try_for_each(check_layout)?;
    let layout = step.layout.as_ref().map(|layout| adapted(data, layout)).transpose()?;
    let is_current = |layout: &pb::Layout| {
        pairing.pending.is_none()
            && layout.slots == data.slots
            && layout.placement == data.placement
    };
    let layout = layout.filter(|layout| !is_current(layout));
    let mut role = Role::of(data);
    if step.is_last {
        let generation = step.generation.filter(|_| data.version >= version::V6);
        role =
            role.after(Event::LastMoment { generation: generation.unwrap_or(role.generation) })?;
    }
    step.settings.iter().for_each(|primary| settings::take(data, primary));
    role.store(data);
    if let Some(list) = &step.users {
        data.users.clone_from(&list.users);
    }
    let pairing = get_mut(data);
    (pairing.releases, pairing.holder, pairing.moment) =
        (step.after + 1, step.holder, Some(moment));
    if layout.is_some() {
        (pairing.pending, pairing.pending_since) = (layout, pairing.releases);
    }
    Ok(())
}

pub(super) fn serve(data: &mut pb::State, step: &Serve) -> Result<(), Refusal> {
    let phases = [Phase::Standby, Phase::Promoting];
    let pairing = in_phase(data, &phases, "only a standby chooses servers for reads")?;
    let is_reached = step.reached >= pairing.pending_since;
    Refusal::whole(data, |data| {
        for (address, run_id) in &step.runs {
            identity::check_run(address, run_id)?;
            let group = put_first(data, address)?;
            get_mut(data).runs.insert(group, run_id.clone());
        }
        if is_reached { apply_pending(data) } else { Ok(()) }
    })
}

pub(super) fn note_incomplete(data: &mut pb::State, step: &Incomplete) -> Result<(), Refusal> {
    in_phase(data, &[Phase::Standby, Phase::Promoting], "only a standby feeds its servers")?;
    let (group, position) = sync::place(data, &step.address)?;
    groups::get_mut(data, group).servers[position].incomplete = step.is_incomplete;
    if step.is_incomplete && position == 0 {
        // Its answers may be wrong.
        get_mut(data).runs.remove(&group);
    }
    Ok(())
}

/// Makes a server the first of its group. Returns the group.
pub(super) fn put_first(data: &mut pb::State, address: &str) -> Result<u32, Refusal> {
    let (group, position) = sync::place(data, address)?;
    let servers = &mut groups::get_mut(data, group).servers;
    servers[..=position].rotate_right(1);
    (servers[0].deposed, servers[0].replaced_by) = (None, 0);
    Ok(group)
}

/// Lets a group's reads wait for the leader's choice, after its first server has left.
pub(crate) fn lose_reader(data: &mut pb::State, group: u32) -> Result<(), Refusal> {
    let next = groups::get_with_master(data, group)?.servers[0].address.clone();
    get_mut(data).runs.remove(&group);
    put_first(data, &next).map(drop)
}

pub(super) fn apply_pending(data: &mut pb::State) -> Result<(), Refusal> {
    let Some(pending) = get_mut(data).pending.take() else { return Ok(()) };
    let pb::Layout { slots, placement } = adapted(data, &pending)?;
    (data.slots, data.placement, data.has_served) = (slots, placement, true);
    Ok(())
}

/// Prepares the sweeps after a promotion. An `outdated` master without slots has missed the
/// primary's deletions, so it may have leftovers of any slot. All leftovers stay until their slot's
/// master proves that it has the released moment.
pub(super) fn secure_leftovers(data: &mut pb::State, outdated: &[String]) {
    let Some(moment) = get_mut(data).moment.clone() else { return };
    let owners = owners(data);
    let has_outdated = |it: &&pb::Group| it.servers.iter().any(|it| outdated.contains(&it.address));
    let behind = data.groups.values().filter(has_outdated).filter(|it| !owners.contains(&it.id));
    let behind = Vec::from_iter(behind.map(|group| group.id));
    let receipt = |group: u32| {
        let pb::StreamPosition { replication_id, offset } =
            moment.positions.get(&group).cloned().unwrap_or_default();
        pb::Receipt { group, replication_id, offset, run_id: String::new() }
    };
    for slot in data.slots.iter_mut().filter(|slot| slot.group != 0) {
        let room = slots::LEFTOVERS_MAX.saturating_sub(slot.leftovers_at.len());
        behind.iter().take(room).for_each(|group| slots::note_leftovers(slot, *group));
        slot.receipt = (!slot.leftovers_at.is_empty()).then(|| receipt(slot.group));
    }
    if let Some(placement) = data.placement.as_mut().filter(|it| !it.leftovers_at.is_empty()) {
        placement.receipts = owners.into_iter().map(receipt).collect();
    }
}
