//! Removes the fields that the first two releases do not know, as their decoders do.

use codis_proto::meta::v1 as pb;
use pb::command::Change;
use pb::slot_action::Phase;

/// A change as the release of version 1 reads it. `None` if it does not know the kind.
pub(super) fn change_as_v1(mut change: Change) -> Option<Change> {
    match &mut change {
        Change::ProductCreate(create) => create.placement.clear(),
        Change::ServerAdd(add) => add.run_id.clear(),
        Change::GroupPromoteFinish(finish) => finish.absent.clear(),
        Change::ProxyRegister(register) => register.process = 0,
        Change::ProxyOnline(online) => online.process = 0,
        Change::ProxyOffline(offline) => offline.process = 0,
        Change::ProxyAck(acks) => acks.proxies.values_mut().for_each(|ack| ack.process = 0),
        Change::FenceAdvance(fence) => fence.masters.clear(),
        Change::StateRestore(restore) => {
            restore.check = None;
            restore.backup.iter_mut().for_each(state_as_v1);
        }
        Change::GroupCreate(_)
        | Change::GroupRemove(_)
        | Change::ServerRemove(_)
        | Change::ServerSetReplicaReads(_)
        | Change::SlotsAssign(_)
        | Change::SlotsOffline(_)
        | Change::SlotActionCreate(_)
        | Change::SlotActionCancel(_)
        | Change::SlotActionAdvance(_)
        | Change::GroupPromoteBegin(_)
        | Change::GroupPromoteAdvance(_)
        | Change::GroupPromoteAbort(_)
        | Change::GroupSyncBegin(_)
        | Change::GroupSyncAdvance(_)
        | Change::GroupSyncFinish(_)
        | Change::ProxyRemove(_)
        | Change::SentinelAdd(_)
        | Change::SentinelRemove(_)
        | Change::SettingsSet(_)
        | Change::MemberStarted(_) => {}
        _ => return None,
    }
    Some(change)
}

/// A change as the release of version 2 reads it.
#[allow(clippy::unnecessary_wraps, reason = "it has the type of `change_as_v1`")]
pub(super) fn change_as_v2(mut change: Change) -> Option<Change> {
    if let Change::StateRestore(restore) = &mut change {
        restore.backup.iter_mut().for_each(state_as_v2);
    }
    Some(change)
}

/// Removes the fields that came after version 1. A reason stays, as a text in stored data, and as a
/// code in memory.
pub(super) fn state_as_v1(data: &mut pb::State) {
    (data.terms_before, data.placement, data.hours, data.has_served) = (0, None, 0, false);
    data.server_settings.clear();
    (data.backups, data.goal) = (None, None);
    data.spares.clear();
    for slot in &mut data.slots {
        slot.swept_at.clear();
        (slot.given_up, slot.given_up_code) = Default::default();
        slot.receipt = None;
        if let Some(action) = &mut slot.action {
            action.phase.take_if(|phase| matches!(phase, Phase::Copying(_)));
        }
    }
    for group in data.groups.values_mut() {
        let pb::Group { id, servers, promotion, promotion_failure, promotion_failure_code, .. } =
            std::mem::take(group);
        let promotion = promotion.map(|promotion| pb::Promotion { failover: None, ..promotion });
        let servers = servers.into_iter().map(server_as_v1).collect();
        *group = pb::Group {
            id,
            servers,
            promotion,
            promotion_failure,
            promotion_failure_code,
            ..Default::default()
        };
    }
    data.proxies.values_mut().for_each(|proxy| proxy.process = 0);
    data.leaving.values_mut().for_each(|proxy| proxy.process = 0);
}

fn server_as_v1(server: pb::Server) -> pb::Server {
    let pb::Server {
        address,
        datacenter,
        replica_reads,
        sync,
        sync_failure,
        sync_failure_code,
        ..
    } = server;
    pb::Server {
        address,
        datacenter,
        replica_reads,
        sync,
        sync_failure,
        sync_failure_code,
        ..Default::default()
    }
}

/// Removes the fields of version 1 that version 2 does not have.
pub(super) fn state_as_v2(data: &mut pb::State) {
    forget_times(data);
    data.server_settings.clear();
    (data.backups, data.goal) = (None, None);
    data.spares.clear();
    data.slots.iter_mut().for_each(|slot| slot.receipt = None);
    data.placement.iter_mut().for_each(|placement| placement.receipts.clear());
    for action in data.slots.iter_mut().filter_map(|slot| slot.action.as_mut()) {
        action.phase.take_if(|phase| matches!(phase, Phase::Migrating(_)));
    }
}

/// Removes the times and the epoch that only the rules of version 1 use.
pub(super) fn forget_times(data: &mut pb::State) {
    (data.time_unix_ms, data.retired_epoch) = (0, 0);
    data.remembered.iter_mut().for_each(|request| request.time_unix_ms = 0);
    for action in data.slots.iter_mut().filter_map(|slot| slot.action.as_mut()) {
        if let Some(Phase::Preparing(barrier)) = &mut action.phase {
            barrier.deadline_unix_ms = 0;
        }
    }
    for promotion in data.groups.values_mut().filter_map(|group| group.promotion.as_mut()) {
        match &mut promotion.phase {
            Some(pb::promotion::Phase::Preparing(barrier)) => barrier.deadline_unix_ms = 0,
            Some(pb::promotion::Phase::Prepared(prepared)) => prepared.deadline_unix_ms = 0,
            _ => {}
        }
    }
}
