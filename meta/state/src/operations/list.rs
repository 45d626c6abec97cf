//! Derives the running operations from the fields of the state.

use std::collections::BTreeMap;

use codis_proto::meta::v1 as pb;

use super::{Kind, Operation, Phase, Scope};
use crate::{actions, goal, pairing, placement_rules, promotion, recovery};

/// Every operation, in the order of [`Kind`].
#[must_use]
pub fn running(data: &pb::State) -> Vec<Operation> {
    let mut all: Vec<Operation> = data.groups.values().flat_map(of_group).collect();
    all.extend(of_slots(data));
    all.extend(data.placement.iter().flat_map(|placement| of_rules(data, placement)));
    let whole = |kind, phase| operation(kind, phase, Scope::default());
    all.extend(goal::running(data).map(|_| whole(Kind::Plan, Phase::Running)));
    let slots = recovery::in_doubt(data).to_vec();
    if !slots.is_empty() {
        all.push(operation(Kind::Recovery, Phase::Running, Scope { slots, ..Scope::default() }));
    }
    if pairing::phase(data) == pb::pairing::Phase::Yielding {
        all.push(whole(Kind::Switchover, Phase::AtBarrier));
    }
    let ordered = data.backups.as_ref().and_then(|backups| backups.ordered.as_ref());
    // A standby makes no backups.
    if let Some(order) = ordered.filter(|_| !pairing::is_standby(data)) {
        // No restore begins beside it, so those that are listed were there first.
        let has_to_wait = data.imports.iter().any(|import| import.is_restore);
        let phase = if has_to_wait { Phase::Queued } else { Phase::Running };
        all.push(Operation { subject: order.url.clone(), ..whole(Kind::Backup, phase) });
    }
    all.extend(data.imports.iter().map(of_import));
    all.extend(data.maintenances.values().map(|it| Operation {
        subject: it.machine.clone(),
        scope: Scope { servers: it.servers.clone(), ..Scope::default() },
        ..whole(Kind::Maintenance, Phase::Running)
    }));
    all.sort_by_key(|operation| operation.kind);
    all
}

fn operation(kind: Kind, phase: Phase, scope: Scope) -> Operation {
    Operation { kind, phase, scope, subject: String::new() }
}

fn of_import(import: &pb::Import) -> Operation {
    let kind = if import.is_restore { Kind::Restore } else { Kind::Import };
    let phase = if import.is_interrupted { Phase::Interrupted } else { Phase::Running };
    let scope = Scope { import: Some(import.clone()), ..Scope::default() };
    Operation { kind, phase, scope, subject: import.source.clone() }
}

fn of_group(group: &pb::Group) -> impl Iterator<Item = Operation> {
    let of = |kind, phase, server: &String| Operation {
        subject: server.clone(),
        ..operation(kind, phase, Scope::of_groups([group.id]))
    };
    let promotion = group.promotion.as_ref().map(|it| {
        let kind = if it.failover.is_some() { Kind::Failover } else { Kind::Promotion };
        let phase = if promotion::parks(group) { Phase::AtBarrier } else { Phase::Finishing };
        of(kind, phase, &it.target)
    });
    let syncs = group.servers.iter().filter_map(move |server| {
        let phase = if server.sync.as_ref()?.running { Phase::Running } else { Phase::Queued };
        Some(of(Kind::Sync, phase, &server.address))
    });
    promotion.into_iter().chain(syncs)
}

/// A move for each source, target and phase, and a sweep for each group with leftovers.
fn of_slots(data: &pb::State) -> impl Iterator<Item = Operation> {
    let mut found = BTreeMap::<(Kind, Phase, [u32; 2]), Vec<u32>>::new();
    for (number, slot) in data.slots.iter().enumerate() {
        if let Some(action) = &slot.action {
            let phase = match actions::has_copies(slot) {
                true if actions::is_preparing(slot) => Phase::AtBarrier,
                true => Phase::Running,
                false => Phase::Queued,
            };
            let route = [slot.group, action.target];
            found.entry((Kind::Move, phase, route)).or_default().push(number as u32);
        }
        for group in &slot.leftovers_at {
            if !actions::has_copies_at(slot, *group) {
                let sweep = (Kind::Sweep, Phase::Running, [*group, 0]);
                found.entry(sweep).or_default().push(number as u32);
            }
        }
    }
    found.into_iter().map(|((kind, phase, groups), slots)| {
        let groups = Scope::of_groups(groups.into_iter().filter(|group| *group != 0));
        operation(kind, phase, Scope { slots, ..groups })
    })
}

fn of_rules(data: &pb::State, placement: &pb::Placement) -> impl Iterator<Item = Operation> {
    use pb::placement_change::Phase as Stored;
    let change = placement.change.as_ref().map(|change| {
        let phase = match change.phase {
            None | Some(Stored::Pending(_)) => Phase::Queued,
            Some(Stored::Copying(_)) => Phase::Running,
            Some(Stored::Preparing(_)) => Phase::AtBarrier,
        };
        operation(Kind::Rules, phase, Scope::of_groups(placement_rules::groups_with_slots(data)))
    });
    let left = Scope::of_groups(placement.leftovers_at.iter().copied());
    let sweep =
        (!left.groups.is_empty()).then(|| operation(Kind::RulesSweep, Phase::Running, left));
    change.into_iter().chain(sweep)
}
