//! Later commands change the running goal, so that the leader never undoes them.
//!
//! ```text
//! apply:  migration_interval = 100ms, rules [cart], balance groups 1 to 3
//! later:  config set migration_interval=7ms; placement add jobs; group drain 1
//! goal:   rules [cart, jobs], balance groups 2 and 3
//! ```
//!
//! The leader's own steps name the goal that they come from. So they amend nothing, and a step that
//! was derived before an amendment is refused.

use std::collections::BTreeSet;

use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;
use pb::command::Change;

use crate::operations::table::{self, Verdict};
use crate::operations::{Kind, Phase, Wanted};
use crate::refusal::Refusal;
use crate::{goal, placement, placement_rules, server_address, settings, slots, version};

/// Refuses a step that was chosen under another goal. Returns whether the command is a step.
pub(super) fn check_step(data: &pb::State, command: &pb::Command) -> Result<bool, Refusal> {
    let Some(step) = command.goal_step.filter(|_| data.version >= version::V6) else {
        return Ok(false);
    };
    Refusal::unless(step == goal::current_step(data), Code::EpochConflict, || {
        "the plan has changed since this step was chosen: choose it again".into()
    })?;
    Ok(true)
}

/// The goal that an operator's change amends, by the table of operations.
fn amended<'a>(data: &'a pb::State, change: &Change) -> Option<&'a pb::Goal> {
    let wanted = Wanted::of(change).filter(|wanted| *wanted != Wanted::Plan)?;
    let rule = table::rule(wanted, Kind::Plan, Phase::Running);
    goal::running(data).filter(|_| rule.verdict == Verdict::Amends && data.version >= rule.since)
}

/// Refuses a change that needs what the goal removes. Somebody is about to switch that off.
pub(super) fn check(data: &pb::State, change: &Change) -> Result<(), Refusal> {
    let Some(goal) = amended(data, change) else { return Ok(()) };
    let drained = |group: u32| goal.drained.contains(&group).then(|| format!("group {group}"));
    let removed = match change {
        Change::ServerAdd(add) => drained(add.group),
        Change::SlotsAssign(assign) => drained(assign.group),
        Change::SlotActionCreate(create) if create.moves.is_empty() => drained(create.target),
        Change::SlotActionCreate(create) => create.moves.iter().find_map(|one| drained(one.target)),
        Change::GroupPromoteBegin(pb::GroupPromoteBegin { group, target }) => {
            let leaves = |address: &String| goal::leave_of(goal, *group, address).is_some();
            // A group that is drained keeps its servers until the end.
            server_address(target).ok().filter(|it| drained(*group).is_none() && leaves(it))
        }
        Change::PlacementEdit(edit) => {
            let rules = goal.placement.as_ref().map(|it| edited(&it.rules, edit));
            let checked = rules.map_or(Ok(()), |rules| placement_rules::check_rules(&rules));
            return checked.map_err(|what| Refusal::new(Code::InvalidValue, what));
        }
        _ => None,
    };
    let Some(removed) = removed else { return Ok(()) };
    let message = format!(
        "the plan of create, scale or apply is under way, and removes {removed}: choose another one, \
         or run `codis-admin scale --cancel`"
    );
    Err(Refusal::new(Code::PlanUnderWay, message))
}

/// Makes the goal agree with an operator's change that has been made.
pub(super) fn amend(data: &mut pb::State, change: &Change, order_before: u64) {
    let Some(before) = amended(data, change) else { return };
    let mut goal = before.clone();
    let range = |range: Option<&pb::SlotRange>| slots::indices(range).into_iter().flatten();
    match change {
        Change::SettingsSet(set) => {
            let names = set.values.keys().filter_map(|name| settings::find(name));
            names.for_each(|spec| drop(goal.settings.remove(spec.name)));
        }
        Change::ServerSettingsSet(set) => {
            let names = set.values.keys().chain(&set.remove);
            names.for_each(|name| drop(goal.server_settings.remove(name)));
        }
        Change::PlacementEdit(edit) if edit.add.is_empty() && edit.remove.is_empty() => {
            let present = data.placement.as_ref().map_or(&[][..], |it| &it.rules);
            // Otherwise the leader would begin the change again.
            if goal.placement.is_some_and(|wanted| wanted.rules != present) {
                goal::give_up(data);
            }
            return;
        }
        Change::PlacementEdit(edit) => {
            goal.placement.iter_mut().for_each(|it| it.rules = edited(&it.rules, edit));
        }
        Change::SlotsAssign(assign) => fix(&mut goal, range(assign.slots.as_ref())),
        Change::SlotsOffline(offline) => fix(&mut goal, range(offline.slots.as_ref())),
        Change::SlotActionCreate(create) => keep_moves(&mut goal, data, create, order_before),
        Change::GroupPromoteBegin(pb::GroupPromoteBegin { group, .. })
        | Change::GroupFailover(pb::GroupFailover { group, .. }) => {
            let servers = data.groups.get(group).into_iter().flat_map(|it| &it.servers);
            let own = BTreeSet::from_iter(servers.map(|server| &server.address));
            goal.masters.retain(|master| {
                goal::destination(before, master).map_or(!own.contains(master), |to| to != *group)
            });
        }
        Change::ServerAdd(add) => {
            let address = server_address(&add.address).unwrap_or_default();
            goal.leaves.retain(|leave| leave.address != address);
        }
        _ => {}
    }
    if goal != *before {
        data.goal = Some(pb::Goal { amendments: goal.amendments + 1, ..goal });
    }
}

/// The rules of a goal with an edit. An added rule replaces one for the same keys.
fn edited(rules: &[pb::PlacementRule], edit: &pb::PlacementEdit) -> Vec<pb::PlacementRule> {
    let is_gone = |rule: &pb::PlacementRule| {
        let is_same =
            |it: &pb::PlacementRule| (it.database, &it.keys) == (rule.database, &rule.keys);
        edit.remove.iter().any(is_same) || edit.add.iter().any(|it| is_same(it) && it != rule)
    };
    let kept = Vec::from_iter(rules.iter().filter(|rule| !is_gone(rule)).cloned());
    placement::extended(&kept, &edit.add)
}

/// The group that a slot has when its move has ended.
fn home(slot: &pb::Slot) -> u32 {
    slot.action.as_ref().map_or(slot.group, |action| action.target)
}

/// Leaves slots where they are going.
fn fix(goal: &mut pb::Goal, slots: impl Iterator<Item = usize>) {
    let mut fixed = BTreeSet::from_iter(goal.fixed_slots.iter().copied());
    fixed.extend(slots.map(|slot| slot as u32));
    goal.fixed_slots = fixed.into_iter().collect();
}

/// Keeps the result of the moves that were created after `order_before`. That of a drain is the
/// empty group, wherever its slots go.
fn keep_moves(
    goal: &mut pb::Goal,
    data: &pb::State,
    create: &pb::SlotActionCreate,
    order_before: u64,
) {
    let is_new = |slot: &usize| data.slots[*slot].action.iter().any(|it| it.order > order_before);
    let moved = Vec::from_iter((0..data.slots.len()).filter(is_new));
    let mut sources = BTreeSet::from_iter(moved.iter().map(|slot| data.slots[*slot].group));
    if create.drained != 0 {
        sources = [create.drained].into();
    } else if create.moves.is_empty() && create.from == 0 {
        // Also those of the range that were on the target already.
        let named = slots::indices(create.slots.as_ref()).into_iter().flatten();
        fix(goal, named.filter(|slot| home(&data.slots[*slot]) == create.target));
    } else {
        fix(goal, moved.iter().copied());
    }
    sources.retain(|group| data.slots.iter().all(|slot| home(slot) != *group));
    // A group that takes over from another one is in use again.
    if !sources.is_empty() {
        goal.emptied.retain(|group| moved.iter().all(|slot| home(&data.slots[*slot]) != *group));
    }
    sources.retain(|group| !goal.drained.contains(group) && !goal.emptied.contains(group));
    goal.emptied.extend(sources);
}
