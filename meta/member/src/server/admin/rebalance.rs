//! Plans that balance the groups, or that empty one of them.

use std::collections::{BTreeMap, BTreeSet};

use api::rebalance_request::By;
use codis_problems::{Code as ProblemCode, Problem, problem, texts};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_state::operations::{self, Scope, Wanted};
use codis_state::placement_rules::{groups_of_slots, groups_with_slots};
use codis_state::{Refusal, goal};
use futures_util::future::try_join_all;
use pb::RefusalCode as Code;
use tonic::{Request, Status};

use super::plan::{self, Move, Sizes, Slot};
use super::{groups, hidden_keys, indexes, moves};
use crate::server::refused;
use crate::server::serving::Serving;
use crate::server::shape::capacity;
use codis_reconcile::{Machines, SlotWeight};

/// The input of a plan.
struct Look {
    epoch: u64,
    /// The master of each group that has one.
    masters: BTreeMap<u32, String>,
    slots: Vec<pb::Slot>,
    notes: Vec<Problem>,
    whole_databases: Vec<indexes::Holder>,
    /// The groups that get no slots, because other commands are emptying them.
    leaving: BTreeSet<u32>,
    /// The drain changes moves or a goal that run.
    amends: bool,
}

/// The weights of the slots, by group.
type Weights = BTreeMap<u32, Vec<SlotWeight>>;

/// Plans moves without making them.
pub(super) async fn plan(
    serving: &Serving,
    request: Request<api::RebalanceRequest>,
) -> Result<api::RebalancePlan, Status> {
    let request = request.into_inner();
    let drained = request.drain_gid;
    let mut look = serving
        .node
        .read(move |state| look(state.data(), drained))
        .await?
        .map_err(refused::by_rule)?;
    let weights = match request.by() {
        By::Slots => Weights::new(),
        By::Bytes | By::Keys => weigh(serving, &look).await?,
        By::Load => loads(serving, &look)?,
    };
    let mut slots = weighed(&look.slots, request.by(), &weights);
    // The drain also takes the slots that are moving to its group.
    for (slot, stored) in slots.iter_mut().zip(&look.slots).filter(|_| look.amends) {
        slot.moves &= stored.action.as_ref().is_some_and(|action| action.target != drained);
    }
    if request.by() == By::Bytes {
        serving.servers.ask_all().await.map_err(|lost| Status::unavailable(lost.to_string()))?;
    }
    let mut capacities = capacities(serving).await?;
    if request.by() != By::Bytes && (request.by() != By::Slots || drained == 0) {
        look.notes.extend((!capacities.is_empty()).then(|| problem!(PlanIgnoresMemory {})));
        capacities.clear();
    }
    let staying = look.masters.keys().copied().filter(|group| !look.leaving.contains(group));
    let groups = plan::sizes(staying, &capacities);
    let before = slots.clone();
    let assigns = request.assign_offline && drained == 0;
    let offline = if assigns { plan::rehome(&groups, &mut slots) } else { Vec::new() };
    slots.retain(|slot| slot.group != 0);
    if assigns {
        look.notes.retain(|note| !ProblemCode::PlanOmitsOffline.is_of(note));
        let data = serving.node.read_stale(|state| state.data().clone()).await?;
        let mut after = groups_of_slots(&data);
        offline.iter().for_each(|one| after[one.slot as usize] = one.to);
        hidden_keys::refuse(serving, &data, &after).await?;
    }
    if drained == 0 {
        let fixed = indexes::fixed_slots(serving, &look.whole_databases).await;
        slots.iter_mut().for_each(|slot| slot.moves |= fixed.contains(&slot.number));
    }
    let mut moves = match request.by() {
        _ if drained != 0 => plan::drain(&groups, &slots, drained),
        By::Slots => plan::even_slots(&groups, &slots),
        By::Bytes | By::Keys | By::Load => plan::even_weights(&groups, &slots),
    };
    let shares = shares(&groups, &before, &[&offline[..], &moves].concat());
    moves.iter_mut().for_each(|one| one.from = look.slots[one.slot as usize].group);
    moves.retain(|one| one.from != one.to);
    Ok(api::RebalancePlan {
        epoch: look.epoch,
        shares,
        amends: look.amends,
        assignments: plan::assignments(&offline),
        moves,
        notes: texts(&look.notes),
        problems: look.notes,
        memory: None,
    })
}

/// Plans moves after which all groups have the same number of slots, including the offline ones.
/// Moves from group 0 are offline slots to be assigned.
pub(crate) async fn plan_all(serving: &Serving) -> Result<Vec<api::PlannedMove>, Status> {
    let look = serving.node.read(|state| look(state.data(), 0)).await?.map_err(refused::by_rule)?;
    Ok(even_all(&plan::sizes(look.masters.keys().copied(), &Sizes::new()), &look.slots))
}

/// The memory of the groups, as their servers have last reported it.
async fn capacities(serving: &Serving) -> Result<Sizes, Status> {
    let poll = serving.servers.polled();
    let read = serving.node.read_stale(move |state| {
        let groups = state.data().groups.values().filter(|group| !group.servers.is_empty());
        let facts = |address: &str| poll.get(address).map(|polled| &polled.last);
        capacity::of_groups(groups, &facts, &Machines::polled(&poll))
    });
    Ok(read.await?)
}

fn even_all(groups: &Sizes, slots: &[pb::Slot]) -> Vec<api::PlannedMove> {
    let mut slots = weighed(slots, By::Slots, &Weights::new());
    let mut moves = plan::rehome(groups, &mut slots);
    moves.extend(plan::even_slots(groups, &slots));
    moves
}

fn look(data: &pb::State, drained: u32) -> Result<Look, Refusal> {
    operations::admit(data, Wanted::Move, &Scope::default())?;
    let with_master = data.groups.values().filter_map(|group| {
        let master = group.servers.first()?;
        Some((group.id, master.address.clone()))
    });
    let masters: BTreeMap<u32, String> = with_master.collect();
    let refused = |code, message: String| Err(Refusal { code, message });
    if drained != 0 && !data.groups.contains_key(&drained) {
        let message = format!("there is no group {drained}: see the list of groups");
        return refused(Code::GroupUnknown, message);
    }
    if !masters.keys().any(|group| *group != drained) {
        let message =
            "no group has a server that could take slots: add a server to a group".to_owned();
        return refused(Code::GroupEmpty, message);
    }
    let goal = goal::running(data);
    let is_coming = |slot: &pb::Slot| slot.action.iter().any(|action| action.target == drained);
    let amends = drained != 0 && (goal.is_some() || data.slots.iter().any(is_coming));
    let mut leaving = BTreeSet::from_iter(goal.into_iter().flat_map(|goal| goal.drained.clone()));
    if drained != 0 {
        let home = |slot: &pb::Slot| slot.action.as_ref().map_or(slot.group, |it| it.target);
        let homes = BTreeSet::from_iter(data.slots.iter().map(home));
        let mut emptied = &groups_with_slots(data) - &homes;
        emptied.extend(goal.iter().flat_map(|goal| &goal.emptied));
        let takes = |id: &u32| *id != drained && !leaving.contains(id);
        if masters.keys().any(|id| takes(id) && !emptied.contains(id)) {
            leaving.extend(emptied);
        }
        leaving.remove(&drained);
    }
    if masters.keys().all(|id| *id == drained || leaving.contains(id)) {
        let message = "the plan of create, scale or apply is under way, and removes all groups that \
                       could take slots: wait for the end, or run `codis-admin scale --cancel`";
        return refused(Code::PlanUnderWay, message.to_owned());
    }
    let notes =
        notes(data, if amends { 0 } else { drained }).chain(moves::promotions(data)).collect();
    Ok(Look {
        leaving,
        amends,
        epoch: data.epoch,
        masters,
        slots: data.slots.clone(),
        notes,
        whole_databases: indexes::holders(data),
    })
}

/// What the plan does not cover.
fn notes(data: &pb::State, drained: u32) -> impl Iterator<Item = Problem> + use<> {
    let count = |wanted: &dyn Fn(&&pb::Slot) -> bool| data.slots.iter().filter(wanted).count();
    let offline = count(&|slot| slot.group == 0);
    let moving = count(&|slot| slot.action.is_some());
    let coming = count(&|slot| slot.action.as_ref().is_some_and(|one| one.target == drained));
    [
        (offline, problem!(PlanOmitsOffline { count: offline })),
        (moving, problem!(PlanCountsMoving { count: moving })),
        (coming, problem!(PlanDrainsTarget { count: coming, group: drained })),
    ]
    .into_iter()
    .filter_map(|(count, note)| (count > 0).then_some(note))
}

/// Scans the master of every group that has keys in slots.
async fn weigh(serving: &Serving, look: &Look) -> Result<Weights, Status> {
    let with_keys: BTreeSet<u32> = look.slots.iter().flat_map(groups_of).collect();
    let walks = look.masters.iter().filter(|(group, _)| with_keys.contains(group));
    let walks =
        walks.map(async |(group, master)| match serving.servers.weigh(master, u64::MAX).await {
            Ok(weights) => Ok((*group, weights)),
            Err(why) => {
                let why = format!(
                    "group {group} cannot be weighed: {why}: plan by slots, or fix the server"
                );
                Err(groups::not_fit(serving, why))
            }
        });
    Ok(try_join_all(walks).await?.into_iter().collect())
}

/// The requests for each slot, in the place of its keys.
fn loads(serving: &Serving, look: &Look) -> Result<Weights, Status> {
    let loads = serving.links.slot_loads();
    if loads.iter().all(|load| *load == 0) {
        let why = "no proxy reports requests for slots: plan while clients are active and all \
                   proxies run this release, or plan by slots";
        return Err(groups::not_fit(serving, why.to_owned()));
    }
    let weights: Vec<_> = loads.into_iter().map(|keys| SlotWeight { keys, bytes: 0 }).collect();
    Ok(look.masters.keys().map(|group| (*group, weights.clone())).collect())
}

/// The groups that may have keys of a slot.
fn groups_of(slot: &pb::Slot) -> impl Iterator<Item = u32> + use<> {
    let target = slot.action.as_ref().map(|action| action.target);
    std::iter::once(slot.group).chain(target)
}

/// The slots as input for the planner; group 0 means offline. A moving slot has keys on both of its
/// groups.
fn weighed(slots: &[pb::Slot], by: By, weights: &Weights) -> Vec<Slot> {
    let weight = |number: u32, group: u32| {
        let found = weights.get(&group).and_then(|slots| slots.get(number as usize));
        found.copied().unwrap_or_default()
    };
    let one = |(number, slot): (u32, &pb::Slot)| {
        let all = groups_of(slot).map(|group| weight(number, group));
        let weight = match by {
            By::Slots => 1,
            By::Bytes => all.map(|weight| weight.bytes).sum(),
            By::Keys => all.map(|weight| weight.keys).sum(),
            By::Load => weight(number, slot.group).keys,
        };
        let group = slot.action.as_ref().map_or(slot.group, |action| action.target);
        Slot { number, group, weight, moves: slot.action.is_some() }
    };
    (0..).zip(slots).map(one).collect()
}

fn shares(groups: &Sizes, slots: &[Slot], moves: &[Move]) -> Vec<api::GroupShare> {
    let targets: BTreeMap<u32, u32> = moves.iter().map(|one| (one.slot, one.to)).collect();
    let empty = |gid: &u32| (*gid, api::GroupShare { gid: *gid, ..Default::default() });
    let mut shares: BTreeMap<u32, api::GroupShare> = groups.keys().map(empty).collect();
    for slot in slots {
        if let Some(share) = shares.get_mut(&slot.group) {
            share.slots_before += 1;
            share.weight_before += slot.weight;
        }
        let to = targets.get(&slot.number).unwrap_or(&slot.group);
        if let Some(share) = shares.get_mut(to) {
            share.slots_after += 1;
            share.weight_after += slot.weight;
        }
    }
    shares.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offline_slots_fill_the_groups_in_contiguous_ranges_before_others_move() {
        let slots = |groups: &[(u32, usize)]| -> Vec<pb::Slot> {
            let one = |group| pb::Slot { group, ..pb::Slot::default() };
            groups.iter().flat_map(|&(group, count)| vec![one(group); count]).collect()
        };
        let plan = |slots: &[pb::Slot]| -> Vec<(u32, u32, u32)> {
            let moves = even_all(&[(1, 1), (2, 1)].into(), slots);
            moves.iter().map(|one| (one.slot, one.from, one.to)).collect()
        };
        let new = plan(&slots(&[(0, 6)]));
        assert_eq!(new, [(0, 0, 1), (1, 0, 1), (2, 0, 1), (3, 0, 2), (4, 0, 2), (5, 0, 2)]);
        assert_eq!(plan(&slots(&[(1, 5), (0, 1)])), [(5, 0, 2), (0, 1, 2), (1, 1, 2)]);
        assert_eq!(plan(&slots(&[(1, 3), (2, 3)])), []);
    }
}
