//! What the rules of each cluster version read of a command. A member of an older release knows
//! neither the changes nor the fields that came later, so all members ignore them.

use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;
use pb::command::Change;

use crate::refusal::Refusal;
use crate::version::{FINISH_UPGRADE, V1, V3, V4, V5, V6, V7};

/// The first version that has a change, if that is later than version 2.
fn since(change: &Change) -> u32 {
    match change {
        Change::ServerRetire(it) if it.fate() == pb::server_retire::Fate::Discarded => V5,
        Change::BackupOrder(_)
        | Change::BackupResult(_)
        | Change::BackupSchedule(_)
        | Change::GoalCancel(_)
        | Change::GoalReached(_)
        | Change::GoalSet(_)
        | Change::ServerAcknowledge(_)
        | Change::ServerRetire(_)
        | Change::ServerSetAddress(_)
        | Change::SpareAdd(_)
        | Change::SpareEmptied(_)
        | Change::SpareRemove(_)
        | Change::SpareReturn(_)
        | Change::SpareUse(_)
        | Change::SweepsUndone(_) => V4,
        Change::Flush(_)
        | Change::LossesAcknowledge(_)
        | Change::MasterRestarted(_)
        | Change::RestoreCheck(_)
        | Change::RiskAcknowledge(_)
        | Change::ServerFound(_)
        | Change::SlotsRecover(_)
        | Change::UsersChange(_) => V5,
        Change::PairingChange(it) => match it.step {
            Some(pb::pairing_change::Step::Hold(_)) => V6,
            _ => V5,
        },
        Change::CopiesFound(_)
        | Change::EvictionAllow(_)
        | Change::ImportChange(_)
        | Change::MaintenanceBegin(_)
        | Change::MaintenanceEnd(_)
        | Change::RequestsSeen(_)
        | Change::ScriptKeysRefuse(_) => V6,
        Change::InSyncChange(_) => V7,
        _ => V1,
    }
}

/// Refuses a change that a version lacks.
pub(super) fn check(version: u32, change: &Change) -> Result<(), Refusal> {
    Refusal::unless(version >= since(change), Code::UnsupportedVersion, || {
        format!("cluster version {version} does not have this change: {FINISH_UPGRADE}")
    })
}

/// Removes the fields that a version lacks.
pub(super) fn remove_later_fields(version: u32, change: &mut Change) {
    if version < V7 {
        before_v7(change);
    }
    if version < V6 {
        before_v6(change);
    }
    if version < V5 {
        before_v5(change);
    }
    if version < V4 {
        before_v4(change);
    }
    if version < V3 {
        before_v3(change);
    }
}

fn before_v7(change: &mut Change) {
    match change {
        Change::RequestsSeen(it) => it.ran_unchecked = false,
        Change::ServersSeen(it) => it.caches.clear(),
        Change::GroupFailover(it) => it.in_sync_revision = None,
        _ => {}
    }
}

fn before_v6(change: &mut Change) {
    match change {
        Change::SlotActionCreate(it) => (it.drained, it.must_fit) = Default::default(),
        Change::PlacementEdit(it) => it.must_fit.clear(),
        Change::PlacementSwept(it) => it.number = 0,
        Change::GoalSet(it) => it.goal.iter_mut().for_each(|goal| goal.must_fit.clear()),
        Change::ServerRetire(it) => it.left_keys = 0,
        Change::GroupFailover(it) => it.compared.clear(),
        Change::GroupPromoteAdvance(it) => it.holds_clients = false,
        Change::MasterRestarted(it) => it.has_all_data = false,
        Change::PairingChange(it) => it.pairing_id = 0,
        _ => {}
    }
}

fn before_v5(change: &mut Change) {
    match change {
        Change::GoalSet(it) => {
            it.originals = None;
            if let Some(goal) = &mut it.goal {
                (goal.masters, goal.capacities) = Default::default();
            }
        }
        Change::ServersSeen(it) => (it.announces, it.listed_as, it.zones) = Default::default(),
        Change::MemberStarted(it) => (it.zone, it.machine) = Default::default(),
        _ => {}
    }
}

fn before_v4(change: &mut Change) {
    match change {
        Change::ServersSeen(it) => {
            (it.errors, it.unsaved, it.awaited_ticks, it.stranded) = Default::default();
        }
        Change::GroupFailover(it) => (it.shutdown, it.loss) = (false, None),
        Change::SlotsSwept(it) => it.number = 0,
        _ => {}
    }
}

fn before_v3(change: &mut Change) {
    match change {
        Change::GroupFailover(it) => it.donor.clear(),
        Change::SlotActionAdvance(it) => it.receipts.clear(),
        Change::PlacementAdvance(it) => it.receipts.clear(),
        _ => {}
    }
}
