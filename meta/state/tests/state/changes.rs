//! Shorthands for creating changes.

use codis_problems::{Phrase, Reason};
use codis_proto::meta::v1 as pb;
use pb::command::Change;
use pb::{PromoteStep, SlotStep};

pub(crate) const CLUSTER: u64 = 77;

pub(crate) fn product(name: &str) -> Change {
    let (name, cluster) = (name.into(), CLUSTER);
    Change::ProductCreate(pb::ProductCreate { name, cluster, ..Default::default() })
}

/// A reason with these words; none if there are no words.
pub(crate) fn code(text: &str) -> Option<Phrase> {
    (!text.is_empty()).then(|| Reason::quote(text).into())
}

/// The English text of a stored reason.
pub(crate) trait Text {
    fn text(&self) -> String;
}

impl Text for Option<Phrase> {
    fn text(&self) -> String {
        codis_state::reasons::text_of(self.as_ref())
    }
}

pub(crate) fn group(group: u32) -> Change {
    Change::GroupCreate(pb::GroupCreate { group })
}

pub(crate) fn group_remove(group: u32) -> Change {
    Change::GroupRemove(pb::GroupRemove { group })
}

pub(crate) fn server(group: u32, address: &str) -> Change {
    let address = address.into();
    Change::ServerAdd(pb::ServerAdd { group, address, ..Default::default() })
}

/// A server as the leader adds it, with its run id.
pub(crate) fn server_in_run(group: u32, address: &str, run_id: &str) -> Change {
    let (address, run_id) = (address.into(), run_id.into());
    Change::ServerAdd(pb::ServerAdd { group, address, run_id, ..Default::default() })
}

/// Servers seen by the leader, as (address, run id).
pub(crate) fn steps(in_step: &[(&str, bool)]) -> Change {
    let in_step = in_step.iter().map(|(address, is)| ((*address).into(), *is)).collect();
    Change::ServersSeen(pb::ServersSeen { in_step, ..pb::ServersSeen::default() })
}

/// A step with these replicas, for the group's in-sync set as it is.
pub(crate) fn in_sync_step(
    group: &pb::Group,
    step: pb::in_sync_change::Step,
    replicas: &[String],
) -> Change {
    let replicas = group.servers.iter().filter(|it| replicas.contains(&it.address));
    Change::InSyncChange(pb::InSyncChange {
        group: group.id,
        revision: group.in_sync.as_ref().map_or(0, |set| set.revision),
        step: step.into(),
        replicas: replicas.map(|it| (it.address.clone(), it.run_id.clone())).collect(),
    })
}

pub(crate) fn seen(runs: &[(&str, &str)]) -> Change {
    let owned = |(address, run): &(&str, &str)| ((*address).into(), (*run).into());
    Change::ServersSeen(pb::ServersSeen {
        run_ids: runs.iter().map(owned).collect(),
        ..Default::default()
    })
}

pub(crate) fn server_remove(group: u32, address: &str) -> Change {
    Change::ServerRemove(pb::ServerRemove { group, address: address.into() })
}

pub(crate) fn reads(group: u32, address: &str, enabled: bool) -> Change {
    let address = address.into();
    Change::ServerSetReplicaReads(pb::ServerSetReplicaReads { group, address, enabled })
}

pub(crate) fn write_acks(group: u32, replicas: Option<u32>) -> Change {
    Change::GroupSetWriteAcks(pb::GroupSetWriteAcks { group, replicas })
}

fn range(first: u32, last: u32) -> Option<pb::SlotRange> {
    Some(pb::SlotRange { first, last })
}

pub(crate) fn assign(first: u32, last: u32, group: u32) -> Change {
    Change::SlotsAssign(pb::SlotsAssign { slots: range(first, last), group })
}

pub(crate) fn offline(first: u32, last: u32) -> Change {
    Change::SlotsOffline(pb::SlotsOffline { slots: range(first, last) })
}

pub(crate) fn action(first: u32, last: u32, target: u32) -> Change {
    let slots = range(first, last);
    Change::SlotActionCreate(pb::SlotActionCreate { slots, target, ..Default::default() })
}

/// Moves `count` slots from group `from`, or all of them if `count` is 0.
pub(crate) fn action_from(from: u32, target: u32, count: u32) -> Change {
    let slots = range(0, 1023);
    let change = pb::SlotActionCreate { slots, target, from, count, ..Default::default() };
    Change::SlotActionCreate(change)
}

/// Planned moves, as (slot, from, target).
pub(crate) fn planned(moves: &[(u32, u32, u32)]) -> Change {
    let one = |&(slot, from, target): &(u32, u32, u32)| pb::SlotMove { slot, from, target };
    let moves = moves.iter().map(one).collect();
    Change::SlotActionCreate(pb::SlotActionCreate { moves, ..Default::default() })
}

pub(crate) fn cancel(first: u32, last: u32) -> Change {
    Change::SlotActionCancel(pb::SlotActionCancel { slots: range(first, last) })
}

pub(crate) fn step(slots: &[u32], step: SlotStep, phase_epoch: u64, reason: &str) -> Change {
    Change::SlotActionAdvance(pb::SlotActionAdvance {
        slots: slots.to_vec(),
        step: step.into(),
        phase_epoch,
        reason_code: code(reason),
        ..Default::default()
    })
}

pub(crate) fn promote(group: u32, target: &str) -> Change {
    Change::GroupPromoteBegin(pb::GroupPromoteBegin { group, target: target.into() })
}

pub(crate) fn failover(group: u32, target: &str) -> Change {
    let (target, reason_code) = (target.into(), code("it is down"));
    Change::GroupFailover(pb::GroupFailover {
        group,
        target,
        reason_code,
        tick: 7,
        ..Default::default()
    })
}

pub(crate) fn promote_step(group: u32, epoch: u64, step: PromoteStep) -> Change {
    Change::GroupPromoteAdvance(pb::GroupPromoteAdvance {
        group,
        epoch,
        step: step.into(),
        ..Default::default()
    })
}

pub(crate) fn promote_abort(group: u32, epoch: u64, reason: &str) -> Change {
    Change::GroupPromoteAbort(pb::GroupPromoteAbort {
        group,
        epoch,
        reason_code: code(reason),
        ..Default::default()
    })
}

pub(crate) fn promote_finish(group: u32, epoch: u64, not_following: &[(&str, &str)]) -> Change {
    let owned = |(address, why): &(&str, &str)| ((*address).into(), Reason::quote(why).into());
    let not_following_code = not_following.iter().map(owned).collect();
    Change::GroupPromoteFinish(pb::GroupPromoteFinish {
        group,
        epoch,
        not_following_code,
        ..Default::default()
    })
}

pub(crate) fn sync(address: &str) -> Change {
    Change::GroupSyncBegin(pb::GroupSyncBegin { address: address.into(), ..Default::default() })
}

pub(crate) fn sync_run(address: &str, order: u64) -> Change {
    Change::GroupSyncAdvance(pb::GroupSyncAdvance { address: address.into(), order })
}

pub(crate) fn sync_end(address: &str, order: u64, failure: &str) -> Change {
    let (address, failure_code) = (address.into(), code(failure));
    Change::GroupSyncFinish(pb::GroupSyncFinish {
        address,
        order,
        failure_code,
        ..Default::default()
    })
}

/// A proxy `token` with its process, at an admin address made from `place`.
pub(crate) fn registration(token: &str, place: u8, process: u64, epoch: u64) -> pb::ProxyRegister {
    pb::ProxyRegister {
        product: "demo".into(),
        protocol: codis_state::VERSION,
        token: token.into(),
        admin_addr: format!("10.9.0.{place}:11080"),
        proxy_addr: format!("10.9.0.{place}:19000"),
        proto_type: "tcp4".into(),
        process,
        version: "0.1.0".into(),
        shards: 2,
        epoch,
        ..Default::default()
    }
}

pub(crate) fn register(token: &str, place: u8, process: u64, epoch: u64) -> Change {
    Change::ProxyRegister(registration(token, place, process, epoch))
}

pub(crate) fn online(token: &str, process: u64) -> Change {
    Change::ProxyOnline(pb::ProxyOnline { token: token.into(), process, start_unix_ms: 0 })
}

pub(crate) fn gone(token: &str, process: u64, stopped: bool) -> Change {
    Change::ProxyOffline(pb::ProxyOffline {
        token: token.into(),
        process,
        stopped,
        start_unix_ms: 0,
    })
}

pub(crate) fn proxy_remove(token: &str, force: bool) -> Change {
    Change::ProxyRemove(pb::ProxyRemove { token: token.into(), force })
}

/// Acknowledgements, as (token, process, epoch).
pub(crate) fn ack(proxies: &[(&str, u64, u64)]) -> Change {
    let acked = |&(token, process, epoch): &(&str, u64, u64)| {
        (token.to_owned(), pb::proxy_ack::Acked { process, epoch, start_unix_ms: 0 })
    };
    Change::ProxyAck(pb::ProxyAck { proxies: proxies.iter().map(acked).collect() })
}

/// Reports that the masters of these groups hold the fence.
pub(crate) fn fence(data: &pb::State, epoch: u64, groups: &[u32]) -> Change {
    let master = |id: &u32| Some((*id, data.groups.get(id)?.servers.first()?.address.clone()));
    let masters = groups.iter().filter_map(master).collect();
    Change::FenceAdvance(pb::FenceAdvance { epoch, masters, ..Default::default() })
}

/// Reports that removed proxies are shut out of every master.
pub(crate) fn shut_out(epoch: u64, tokens: &[&str]) -> Change {
    let tokens = tokens.iter().map(|token| (*token).into()).collect();
    Change::FenceAdvance(pb::FenceAdvance { epoch, tokens, ..Default::default() })
}

pub(crate) fn member(id: u64) -> Change {
    let version = "0.1.0".into();
    Change::MemberStarted(pb::MemberStarted { id, version, start_unix_ms: 5, ..Default::default() })
}

pub(crate) fn restore(backup: &pb::State) -> Change {
    Change::StateRestore(pb::StateRestore { backup: Some(backup.clone()), check: None })
}

pub(crate) fn sentinel(address: &str) -> Change {
    Change::SentinelAdd(pb::SentinelAdd { address: address.into() })
}

pub(crate) fn sentinel_remove(address: &str) -> Change {
    Change::SentinelRemove(pb::SentinelRemove { address: address.into() })
}

pub(crate) fn set(values: &[(&str, &str)]) -> Change {
    let owned = |(name, value): &(&str, &str)| ((*name).into(), (*value).into());
    Change::SettingsSet(pb::SettingsSet { values: values.iter().map(owned).collect() })
}

/// Planned moves that leave a group without slots.
pub(crate) fn drain(drained: u32, moves: &[(u32, u32, u32)]) -> Change {
    let Change::SlotActionCreate(create) = planned(moves) else { unreachable!() };
    Change::SlotActionCreate(pb::SlotActionCreate { drained, ..create })
}

pub(crate) fn goal(goal: pb::Goal) -> Change {
    Change::GoalSet(pb::GoalSet { goal: Some(goal), ..Default::default() })
}

pub(crate) fn rule(keys: &str) -> pb::PlacementRule {
    pb::PlacementRule { keys: keys.into(), tag: "tag".into(), ..Default::default() }
}

pub(crate) fn add_rule(keys: &str) -> Change {
    Change::PlacementEdit(pb::PlacementEdit { add: vec![rule(keys)], ..Default::default() })
}

pub(crate) fn backup(id: u64) -> Change {
    Change::BackupOrder(pb::BackupOrder { id, url: "file:///backups".into() })
}

/// A step of an import with this token. Those with even tokens are restores.
pub(crate) fn import(step: pb::import_change::Step, token: u64, patterns: &[&str]) -> Change {
    let patterns = patterns.iter().map(|it| (*it).to_owned()).collect();
    let (is_restore, source) = (token.is_multiple_of(2), "there".to_owned());
    let import =
        pb::Import { id: token, token, is_restore, source, patterns, ..Default::default() };
    Change::ImportChange(pb::ImportChange { step: step.into(), import: Some(import) })
}

pub(crate) fn maintenance(server: &str, seconds: u64) -> Change {
    let (machine, servers) = (server.to_owned(), vec![server.to_owned()]);
    let maintenance = Some(pb::Maintenance { machine, servers, ..Default::default() });
    Change::MaintenanceBegin(pb::MaintenanceBegin { maintenance, seconds })
}
