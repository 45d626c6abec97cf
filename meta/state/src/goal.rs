//! The goal: what the leader has to do until the product has the shape that an operator declared.

use super::address::{self, Kind};
use super::limits::{GROUP_ID_MAX, NAME_BYTES_MAX, SPARES_MAX};
use super::operations::{self, Scope, Wanted};
use super::refusal::Refusal;
use super::{groups, placement_rules, server_settings, settings, spares, text, version};
use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;
use pb::goal::Phase;
use std::collections::{BTreeMap, BTreeSet};

/// The goal, unless it has been reached or cancelled.
#[must_use]
pub fn running(data: &pb::State) -> Option<&pb::Goal> {
    data.goal.as_ref().filter(|goal| goal.phase() == Phase::Running)
}

/// What the steps carry that the leader derives from this state. The number is 0 if no goal runs.
#[must_use]
pub fn current_step(data: &pb::State) -> pb::GoalStep {
    let step = |goal: &pb::Goal| pb::GoalStep { number: goal.number, amendments: goal.amendments };
    running(data).map(step).unwrap_or_default()
}

/// The number that the next goal gets.
#[must_use]
pub fn next_number(data: &pb::State) -> u64 {
    data.goal.as_ref().map_or(0, |last| last.number).saturating_add(1)
}

/// The group that a server is to join.
#[must_use]
pub fn destination(goal: &pb::Goal, address: &str) -> Option<u32> {
    goal.joins.iter().find(|join| join.address == address).map(|join| join.group)
}

/// The order to leave for a server of this group. One that changes its group has none in the new
/// one.
#[must_use]
pub fn leave_of<'a>(goal: &'a pb::Goal, group: u32, address: &str) -> Option<&'a pb::goal::Leave> {
    let leave = goal.leaves.iter().find(|leave| leave.address == address);
    leave.filter(|_| destination(goal, address) != Some(group))
}

pub(super) fn set(data: &mut pb::State, change: &pb::GoalSet) -> Result<(), Refusal> {
    operations::admit(data, Wanted::Plan, &Scope::default())?;
    let mut goal = change.goal.clone().unwrap_or_default();
    let is_stored = |group: &u32| *group <= GROUP_ID_MAX;
    goal.must_fit = BTreeSet::from_iter(goal.must_fit).into_iter().filter(is_stored).collect();
    (goal.amendments, goal.fixed_slots, goal.emptied) = Default::default();
    let number = next_number(data);
    Refusal::unless([0, number].contains(&goal.number), Code::EpochConflict, || {
        "another create, scale or apply has begun since this one was planned: plan it again".into()
    })?;
    check(data, &goal)?;
    // The steps of the running goal go on while the next one is planned.
    let has_joined_another = |join: &&pb::goal::Join| {
        groups::find(data, &join.address).is_some_and(|(group, _)| group != join.group)
            && goal.leaves.iter().all(|leave| leave.address != join.address)
    };
    if let Some(join) =
        goal.joins.iter().find(has_joined_another).filter(|_| data.version >= version::V6)
    {
        let message = format!("{} has joined another group meanwhile: plan it again", join.address);
        return Err(Refusal::new(Code::EpochConflict, message));
    }
    let originals = change.originals.clone();
    if let Some(pb::Originals { settings, server_settings }) = &originals {
        check_settings(data, settings, server_settings)?;
    }
    Refusal::whole(data, |data| {
        for address in change.removed.iter().cloned() {
            spares::remove(data, &pb::SpareRemove { address, at_once: false })?;
        }
        change.added.iter().try_for_each(|added| spares::add(data, added))?;
        for (address, datacenter) in &change.datacenters {
            text::check_text("data center", datacenter, NAME_BYTES_MAX)?;
            if let Some((group, position)) = groups::find(data, address) {
                groups::get_mut(data, group).servers[position].datacenter.clone_from(datacenter);
            } else if let Some(spare) = data.spares.get_mut(address) {
                spare.datacenter.clone_from(datacenter);
            }
        }
        cancel_outdated_moves(data, &goal.drained);
        data.originals = originals.or(data.originals.take());
        // A command that repeats a running goal must hear of them too.
        let left_keys = running(data).map(|last| last.left_keys.clone()).unwrap_or_default();
        data.goal = Some(pb::Goal { number, phase: Phase::Running.into(), left_keys, ..goal });
        Ok(())
    })
}

/// The groups that the running goal drains, and that the next one keeps, which drains `drained`.
/// Before cluster version 5, their drain continues.
#[must_use]
pub fn kept_after_all(data: &pb::State, drained: &[u32]) -> Vec<u32> {
    let running = running(data).filter(|_| data.version >= version::V5);
    let before = running.into_iter().flat_map(|goal| &goal.drained);
    before.filter(|id| !drained.contains(id) && data.groups.contains_key(id)).copied().collect()
}

/// Cancels the moves that work against a goal which drains `drained`, unless proxies know of them
/// already.
pub fn cancel_outdated_moves(data: &mut pb::State, drained: &[u32]) {
    use pb::slot_action::Phase::{Copying, Pending};
    let kept = kept_after_all(data, drained);
    for pb::Slot { group, action, .. } in &mut data.slots {
        action.take_if(|action| {
            (drained.contains(&action.target) || kept.contains(group))
                && matches!(action.phase, Some(Pending(_) | Copying(_)))
        });
    }
}

/// Refuses names and values of settings that could not be stored.
///
/// # Errors
/// The first one that is wrong.
pub fn check_settings(
    data: &pb::State,
    of_product: &BTreeMap<String, String>,
    of_servers: &BTreeMap<String, String>,
) -> Result<(), Refusal> {
    let mut scratch = pb::State { version: data.version, ..pb::State::default() };
    settings::set_values(&mut scratch, of_product)?;
    of_servers.iter().try_for_each(|(name, it)| server_settings::check(data.version, name, it))
}

/// Refuses a goal with a step that could never be taken.
fn check(data: &pb::State, goal: &pb::Goal) -> Result<(), Refusal> {
    let count = goal.joins.len().max(goal.leaves.len()).max(goal.drained.len());
    let count = count.max(goal.masters.len()).max(goal.capacities.len());
    Refusal::unless(count <= SPARES_MAX, Code::LimitReached, || {
        format!("at most {SPARES_MAX} servers can join or leave at a time: take several steps")
    })?;
    let joining = goal.joins.iter().map(|join| &join.address).chain(&goal.masters);
    let keeper = Some(&goal.keeper).filter(|keeper| !keeper.is_empty());
    for address in joining.chain(goal.leaves.iter().map(|leave| &leave.address)).chain(keeper) {
        address::canonical(address, Kind::TcpOrPath)?;
    }
    for pb::goal::Join { group, .. } in &goal.joins {
        let is_fit = (1..=GROUP_ID_MAX).contains(group) && !goal.drained.contains(group);
        Refusal::unless(is_fit, Code::InvalidValue, || {
            format!(
                "no server can join group {group}: give one from 1 to {GROUP_ID_MAX} that stays"
            )
        })?;
    }
    check_settings(data, &goal.settings, &goal.server_settings)?;
    let rules = goal.placement.as_ref().map_or(&[][..], |placement| &placement.rules);
    placement_rules::check_rules(rules).map_err(|what| Refusal::new(Code::InvalidValue, what))
}

pub(super) fn cancel(data: &mut pb::State) -> Result<(), Refusal> {
    give_up(data);
    Ok(())
}

/// Cancels the running goal, if there is one.
pub(super) fn give_up(data: &mut pb::State) {
    if running(data).is_some() {
        end(data, Phase::Cancelled);
        spares::revoke_consents(data);
    }
}

pub(super) fn reached(data: &mut pb::State, change: &pb::GoalReached) -> Result<(), Refusal> {
    if running(data).is_some_and(|goal| goal.number == change.number) {
        end(data, Phase::Reached);
    }
    Ok(())
}

fn end(data: &mut pb::State, phase: Phase) {
    data.goal = data.goal.take().map(|pb::Goal { number, left_keys, amendments, .. }| pb::Goal {
        number,
        amendments,
        phase: phase.into(),
        left_keys,
        ..pb::Goal::default()
    });
}

/// Records that a drained master has left with keys.
pub(super) fn note_left_keys(data: &mut pb::State, change: &pb::ServerRetire) {
    if let Some(goal) = &mut data.goal
        && change.left_keys > 0
    {
        goal.left_keys.insert(change.address.clone(), change.left_keys);
    }
}

/// Follows a server to its new address.
pub(super) fn rename(data: &mut pb::State, old: &str, new: &str) {
    let Some(pb::Goal { joins, leaves, keeper, masters, .. }) = &mut data.goal else { return };
    let joining = joins.iter_mut().map(|join| &mut join.address).chain(masters);
    let all = joining.chain(leaves.iter_mut().map(|leave| &mut leave.address)).chain([keeper]);
    all.filter(|address| *address == old).for_each(|address| new.clone_into(address));
}
