//! The part of the state that proxies see.

use codis_proto::meta::v1 as pb;
use pb::slot_action::Phase;
use std::collections::BTreeSet;

use super::settings::{self, Setting};
use super::{
    in_sync, migration, own_replicas, pairing, placement_rules, promotion, recovery, users, version,
};

/// What `write_acks=auto` adds to `write_acks_timeout`. The leader needs it to take a dead replica
/// out of the in-sync set, and may have to be elected first.
const LEAVE_US: u64 = 4_000_000;

/// The topology of `data`, at its epoch.
#[must_use]
pub fn of(data: &pb::State) -> pb::Topology {
    let promoting: BTreeSet<u32> = data
        .groups
        .values()
        .filter(|group| promotion::holds_clients(group))
        .map(|group| group.id)
        .collect();
    let parked = placement_rules::is_preparing(data);
    let has_servers = data.groups.values().any(|group| !group.servers.is_empty());
    let mut slots: Vec<_> = data.slots.iter().map(|one| slot(one, &promoting, parked)).collect();
    for number in recovery::in_doubt(data) {
        slots[*number as usize] = slot(&pb::Slot::default(), &promoting, parked);
    }
    let runs = slots.chunk_by(|one, next| (one.from, one.to) == (next.from, next.to));
    let used: BTreeSet<u32> = runs.flat_map(|run| [run[0].from, run[0].to]).collect();
    let group = |one: &pb::Group| group(data, one, used.contains(&one.id));
    let mut groups: Vec<_> = data.groups.values().filter_map(group).collect();
    if let Some(pairing) = data.pairing.as_ref().filter(|_| pairing::is_standby(data)) {
        groups = groups.into_iter().map(|group| of_standby(pairing, group)).collect();
        let is_changing = pairing::is_changing(data);
        for (number, one) in slots.iter_mut().enumerate() {
            // Until the first moment, the servers have other data than the primary.
            if pairing.runs.is_empty() {
                *one = slot(&pb::Slot::default(), &promoting, false);
            }
            one.locked |= one.to != 0 && is_changing(number);
        }
    }
    let mut topology = pb::Topology {
        epoch: data.epoch,
        groups,
        slots,
        moves: None,
        removals: data.removals,
        placement: placement_rules::with_whole_as(
            data.placement.as_ref().map_or(&[], |all| &all.rules),
            crate::placement::WHOLE_FOR_PROXIES,
        ),
        rules: has_servers.then(|| rules(data)),
        users: data.users.clone(),
        proxies: if users::have_limits(&data.users) { data.proxies.len() as u32 } else { 0 },
    };
    migration::adapt_topology(data, &mut topology);
    topology
}

fn rules(data: &pb::State) -> pb::ProxyRules {
    let leaves_it = settings::number(data, Setting::FailoverAfter) == 0;
    pb::ProxyRules {
        script_keys: pb::ScriptKeys::Refuse.into(),
        manual_failover: leaves_it && data.sentinels.is_empty(),
        maint_notifications: settings::flag(data, Setting::MaintNotifications),
        access: pairing::access(data).into(),
        ..Default::default()
    }
}

/// `None` for a group without servers, which cannot have slots.
fn group(data: &pb::State, group: &pb::Group, is_used: bool) -> Option<pb::TopologyGroup> {
    let (master, others) = group.servers.split_first()?;
    // While the master is being changed, it is unknown whose data the other servers have.
    let others = if group.promotion.is_some() { &[] } else { others };
    let is_auto = in_sync::is_auto(data, group);
    // Proxies ignore a group without slots, so the changes of its set need no epochs.
    let write_acks = if is_auto && !is_used { 0 } else { in_sync::awaited_acks(data, group) };
    let timeout_us =
        settings::number(data, Setting::WriteAcksTimeout) + if is_auto { LEAVE_US } else { 0 };
    // Its process has turned out to be another server, and its name may lead to a third one.
    let has_no_process =
        data.version >= version::V5 && master.restarted && master.run_id.is_empty();
    let is_failover = group.promotion.as_ref().is_some_and(|it| it.failover.is_some());
    Some(pb::TopologyGroup {
        id: group.id,
        master: master.address.clone(),
        replicas: others.iter().filter(|server| may_serve_reads(server)).map(replica).collect(),
        promoting: promotion::holds_clients(group),
        has_replicas: group.servers.len() > 1,
        // If no other server can have more data than the master, it needs no comparison.
        guarded: group.guarded && (group.servers.len() > 1 || has_no_process),
        write_acks,
        write_acks_timeout_us: if write_acks > 0 { timeout_us } else { 0 },
        run_id: if data.version >= version::V4 { master.run_id.clone() } else { String::new() },
        failover_epoch: group.failover_epoch,
        stranded: group.stranded,
        own_replicas: own_replicas::of(data, group).filter(|_| write_acks > 0),
        failing_over: data.version >= version::V5 && promotion::parks(group) && is_failover,
        copies: Vec::new(),
        has_auto_acks: (data.version >= version::V7).then_some(is_auto),
        checks_run: data.version >= version::V7,
    })
}

/// A standby's group has one server for proxies, which is a replica of the leader.
fn of_standby(pairing: &pb::Pairing, group: pb::TopologyGroup) -> pb::TopologyGroup {
    /// No process has this run id, and an empty one would stand for any.
    const NOBODY: &str = "none";
    let pb::TopologyGroup { id, master, has_replicas, failover_epoch, .. } = group;
    let run_id = pairing.runs.get(&id).map_or(NOBODY, String::as_str).to_owned();
    pb::TopologyGroup { id, master, has_replicas, failover_epoch, run_id, ..Default::default() }
}

/// A replica that is being filled, or could not be, has old data or none.
fn may_serve_reads(server: &pb::Server) -> bool {
    let filling = server.sync.as_ref().is_some_and(|sync| sync.running);
    let is_sound =
        server.sync_failure_code.is_none() && server.deposed.is_none() && !server.incomplete;
    server.replica_reads && !filling && is_sound
}

fn replica(server: &pb::Server) -> pb::TopologyReplica {
    pb::TopologyReplica { address: server.address.clone(), datacenter: server.datacenter.clone() }
}

fn slot(slot: &pb::Slot, promoting: &BTreeSet<u32>, parked: bool) -> pb::TopologySlot {
    let own = slot.group;
    let phase =
        slot.action.as_ref().and_then(|action| Some((action.target, action.phase.as_ref()?)));
    let (kind, from, to) = match phase {
        _ if parked && own != 0 => (pb::SlotKind::Placing, 0, own),
        None | Some((_, Phase::Pending(_) | Phase::Copying(_))) if own == 0 => {
            (pb::SlotKind::Offline, 0, 0)
        }
        None | Some((_, Phase::Pending(_) | Phase::Copying(_))) => (pb::SlotKind::Stable, 0, own),
        Some((target, Phase::Preparing(_))) => (pb::SlotKind::Preparing, own, target),
        Some((target, Phase::Migrating(_))) => (pb::SlotKind::Migrating, own, target),
    };
    let locked = promoting.contains(&from) || promoting.contains(&to);
    let migrating_since = super::actions::migrating_since(slot).unwrap_or(0);
    pb::TopologySlot { kind: kind.into(), from, to, locked, migrating_since }
}
