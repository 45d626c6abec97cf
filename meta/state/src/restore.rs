//! Restores a backup into a new group, after all members of the old one were lost.
//!
//! It is unknown what the lost group did after the backup, and proxies may still use its later
//! topologies. So this code assumes the worst:
//!
//! - The epoch jumps far beyond that of the backup, so that no proxy has seen a later one.
//! - So do the numbers that leaders write on servers. The terms of this group start from the
//!   beginning, while those of the lost group are still on the servers.
//! - Every proxy counts as lost: the next barrier waits for it, or fences it. That barrier also
//!   shuts out proxies that the backup does not contain, like any other unknown process. Proxies
//!   that have registered with the new group already register again.
//! - No group counts as having leftovers of a slot. The slot may have moved back there since, and
//!   removing the leftovers would delete its only data.
//! - No barrier stays open. A proxy may have acknowledged it and then applied a later topology.
//!   Changes that were at a barrier go back to their start.
//! - Slots may have other owners by now, which [`recovery`] finds out.
//! - A standby may have been promoted, which its servers show.

use super::refusal::Refusal;
use super::{actions, goal, invariants, migration, pairing, promotion, recovery, spares, version};
use codis_problems::{Reason, reason};
use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;
use pb::slot_action::{Pending, Phase};

/// How far the epoch jumps beyond that of the backup: more changes than a group makes between two
/// backups.
pub const EPOCHS_SKIPPED: u64 = 1_000_000;

/// How far the leaders' numbers jump beyond those of the lost group: more terms than a group has in
/// its lifetime.
pub const TERMS_SKIPPED: u64 = 1_000_000;

/// How far the ids of losses jump, so that a standby takes none of the new ones for an old one.
pub const LOSSES_SKIPPED: u64 = 1_000_000;

/// Why changes at a barrier were rolled back.
fn rolled_back() -> Reason {
    reason!(AtBarrierInBackup {})
}

pub(super) fn restore(
    data: &mut pb::State,
    change: &pb::StateRestore,
    now: u64,
) -> Result<(), Refusal> {
    check_room(data)?;
    let backup = change.backup.as_ref().ok_or_else(|| {
        Refusal::new(Code::Malformed, "the command contains no backup: report it")
    })?;
    let backup = read_backup(data, backup)?;
    let mut restored = match data.version {
        version::V1 => migration::v1::merged(data, &backup),
        _ => merged(data, &backup, now),
    };
    if data.version >= version::V7 {
        crate::users::lock(&mut restored.users);
    }
    pairing::restore(&mut restored, change.check.as_ref());
    if !pairing::is_standby(&restored) {
        pairing::holds::note_gap(&mut restored, now);
    }
    // A standby gets its slots from its primary.
    let has_own_slots = data.version >= version::V5 && !pairing::is_standby(&restored);
    if let Some(check) = change.check.as_ref().filter(|_| has_own_slots) {
        recovery::begin(&mut restored, &backup, check);
    }
    // A valid backup results in a valid state, but the counters of a forged one may be out of
    // range.
    invariants::check(&restored).map_err(broken)?;
    // Proxies see the change, so applying it raises the epoch by one.
    restored.epoch -= 1;
    *data = restored;
    Ok(())
}

/// A backup can be restored only into a metadata group without groups of servers. Proxies may have
/// registered: those with a member inside do so as soon as the metadata group is founded.
fn check_room(data: &pb::State) -> Result<(), Refusal> {
    let (groups, proxies) = (data.groups.len(), data.proxies.len() + data.leaving.len());
    Refusal::unless(data.version > version::V1 || proxies == 0, Code::StateNotEmpty, || {
        "proxies have registered with this metadata group: restore the backup into a new one".into()
    })?;
    Refusal::unless(groups == 0, Code::StateNotEmpty, || {
        format!(
            "this metadata group already has {groups} groups of servers: restore the backup into a \
             new one"
        )
    })
}

/// Checks a backup, and converts it to the cluster version of this group.
fn read_backup(data: &pb::State, backup: &pb::State) -> Result<pb::State, Refusal> {
    let known = backup.version <= migration::stored_version(data.version);
    Refusal::unless(known, Code::UnsupportedVersion, || {
        format!(
            "the backup has cluster version {}, but this group has {}: upgrade every member and \
             proxy to {} first",
            backup.version,
            data.version,
            version::release_of(backup)
        )
    })?;
    Refusal::unless(backup.product == data.product, Code::ProductMismatch, || {
        format!(
            "the backup belongs to product {:?}, but this group to {:?}: restore it into a group \
             of the same product",
            backup.product, data.product
        )
    })?;
    let mut backup = backup.clone();
    if data.version > version::V2 {
        backup = migration::from_stored(backup);
    } else if backup.version != 0 {
        // These releases take every backup for one of their own.
        backup.version = data.version;
        migration::reasons::read(&mut backup);
    }
    invariants::check(&backup).map_err(broken)?;
    migration::convert(&mut backup, data.version);
    Ok(backup)
}

fn broken(what: String) -> Refusal {
    let message = format!("the backup contradicts itself ({what}): it is damaged; use another one");
    Refusal::new(Code::InvalidValue, message)
}

/// The state of this group with the contents of the backup.
fn merged(data: &pb::State, backup: &pb::State, now: u64) -> pb::State {
    // The same backup may have been restored into another group, which has gone on since. The time
    // makes a difference between the two. If clocks are wrong, the epoch is still a later one.
    let epoch = backup.epoch.max(data.epoch).saturating_add(EPOCHS_SKIPPED).max(now);
    let terms_before = data.terms_before.max(backup.terms_before).saturating_add(TERMS_SKIPPED);
    let mut restored = pb::State {
        version: data.version,
        epoch,
        removals: backup.removals.saturating_add(1),
        order_last: data.order_last.max(backup.order_last),
        proxy_id_last: data.proxy_id_last.max(backup.proxy_id_last),
        members_seen: data.members_seen.clone(),
        hours: data.hours.max(backup.hours),
        terms_before: terms_before.max(now),
        // The remembered requests belong to this group, and are stored elsewhere.
        remembered: Vec::new(),
        restored: None,
        ..backup.clone()
    };
    if restored.version >= version::V6 && restored.pairing.is_some() {
        restored.loss_id_last = backup.loss_id_last.saturating_add(LOSSES_SKIPPED).max(now);
    }
    // The servers of the pool may have joined groups since.
    goal::give_up(&mut restored);
    spares::revoke_consents(&mut restored);
    restored.spares.retain(|_, spare| !spare.leaves && spare.former.is_none());
    restored.maintenances.clear();
    for proxy in restored.proxies.values_mut() {
        proxy.set_presence(pb::Presence::Lost);
        (proxy.acked_epoch, proxy.fenced_epoch, proxy.lost_epoch) = (0, 0, 0);
    }
    if restored.version >= version::V4 {
        // Any master may have been replaced since.
        for group in restored.groups.values_mut() {
            (group.failover_epoch, group.stranded) = (epoch, false);
        }
    }
    if let Some(schedule) = restored.backups.as_mut().and_then(|it| it.schedule.as_mut()) {
        schedule.is_restored = restored.version >= version::V6;
    }
    let parked = restored.groups.values_mut().filter(|group| promotion::parks(group));
    parked.for_each(|group| abort(group, now, restored.hours));
    for server in restored.groups.values_mut().flat_map(|group| &mut group.servers) {
        // The master may have changed since. Do not discard a server's data because of outdated
        // facts.
        (server.deposed, server.in_step, server.replaced_by) = (None, false, 0);
        server.listed_as.clear();
        server.has_missed_promotion = false;
        if server.sync.take().is_some() {
            server.sync_failure_code =
                Some(reason!(CheckMasterAndSync { reason: rolled_back() }).into());
        }
    }
    crate::in_sync::forget(&mut restored);
    restored.slots.iter_mut().filter(|slot| actions::is_preparing(slot)).for_each(roll_back);
    if let Some(placement) = &mut restored.placement {
        placement.leftovers_at.clear();
        placement.past.clear();
        placement.groups.clear();
        placement.receipts.clear();
        if let Some(change) = &mut placement.change {
            // It may have ended since. Then the keys at their new places are not copies.
            change.phase = Some(pb::placement_change::Phase::Pending(Pending {}));
            change.failure_code = Some(rolled_back().into());
        }
    }
    restored.groups.values_mut().for_each(|group| group.sweeps.clear());
    for slot in &mut restored.slots {
        slot.leftovers_at.clear();
        slot.swept_at.clear();
        slot.receipt = None;
    }
    restored
}

fn abort(group: &mut pb::Group, now: u64, hour: u64) {
    group.promotion = None;
    (group.promotion_failure_unix_ms, group.promotion_failure_hour) = (now, hour);
    group.promotion_failure_code = Some(reason!(CheckMaster { reason: rolled_back() }).into());
}

fn roll_back(slot: &mut pb::Slot) {
    if let Some(action) = slot.action.as_mut() {
        action.phase = Some(Phase::Pending(Pending {}));
        action.failure_code = Some(rolled_back().into());
    }
}
