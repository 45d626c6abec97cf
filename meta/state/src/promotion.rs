//! Promotions: a replica becomes the master, and no acknowledged write is lost.
//!
//! preparing (the group's slots are locked; proxies acknowledge) -> prepared (nothing is in flight;
//! the replica catches up and stops following) -> finished (the topology names it; the other
//! servers are told to follow it, and the slots may stay locked until they do) -> none. A promotion
//! can be aborted until the topology names the new master. After that it must be completed. Each
//! phase records everything that another leader needs to continue.
//!
//! A *failover* is the same without the previous master, which is gone or has lost data. Its steps
//! need nothing that only that master could provide: no fence on it, and no last write. From the
//! topology that names the new master on, the old one counts as deposed, and so does every server
//! that did not answer. When they are back, the new master's data replaces their own, see
//! `codis-reconcile`.

use super::address::{self, Kind};
use super::operations::{self, Scope, Wanted};
use super::refusal::Refusal;
use super::version::{V4, V7};
use super::{actions, barrier, groups, identity, in_sync, losses, placement_rules, reasons};
use codis_problems::reason;
use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;
use pb::promotion::{Failover, Finished, Phase, Prepared};
use std::collections::BTreeSet;

/// Whether clients of the group's slots are waiting for a promotion that can still be aborted.
#[must_use]
pub fn parks(group: &pb::Group) -> bool {
    let phase = group.promotion.as_ref().and_then(|promotion| promotion.phase.as_ref());
    matches!(phase, Some(Phase::Preparing(_) | Phase::Prepared(_)))
}

/// Whether they are waiting for a promotion in any phase.
#[must_use]
pub fn holds_clients(group: &pb::Group) -> bool {
    let phase = group.promotion.as_ref().and_then(|promotion| promotion.phase.as_ref());
    parks(group) || matches!(phase, Some(Phase::Finished(Finished { holds_clients: true })))
}

/// The groups whose masters must be fenced before the promotion in group `id` is prepared. There
/// are none in a failover, because the master does not answer.
#[must_use]
pub fn fenced_groups(id: u32, promotion: &pb::Promotion) -> BTreeSet<u32> {
    match promotion.failover {
        None => [id].into(),
        Some(_) => BTreeSet::new(),
    }
}

/// The position of the replica to promote.
fn position_of_target(group: &pb::Group, target: &str) -> Result<usize, Refusal> {
    let position = groups::position(group, target)?;
    Refusal::unless(position != 0, Code::ServerIsMaster, || {
        format!("{target} is already the master of group {}: name a replica", group.id)
    })?;
    Ok(position)
}

pub(super) fn begin(data: &mut pb::State, change: &pb::GroupPromoteBegin) -> Result<(), Refusal> {
    let target = address::canonical(&change.target, Kind::TcpOrPath)?;
    let group = groups::get(data, change.group)?;
    groups::admit_edit(data, group.id)?;
    let position = position_of_target(group, &target)?;
    Refusal::unless(group.servers[position].sync.is_none(), Code::SyncUnderWay, || {
        format!("{target} is waiting for a sync: wait for it to finish, or promote another replica")
    })?;
    let scope = Scope { servers: vec![target.clone()], ..Scope::of_groups([group.id]) };
    operations::admit(data, Wanted::Promotion, &scope)?;
    identity::refuse_twins(data, &[group.id].into())?;
    let previous = group.servers[0].address.clone();
    // Proxies see the lock, so this change creates the next epoch.
    let epoch = data.epoch + 1;
    let phase = Some(Phase::Preparing(barrier::at(epoch)));
    let group = groups::get_mut(data, change.group);
    group.promotion = Some(pb::Promotion { target, previous, epoch, phase, failover: None });
    group.promotion_failure_code = None;
    Ok(())
}

/// Begins a promotion without the group's previous master.
pub(super) fn begin_failover(
    data: &mut pb::State,
    change: &pb::GroupFailover,
) -> Result<(), Refusal> {
    let target = address::canonical(&change.target, Kind::TcpOrPath)?;
    let group = groups::get(data, change.group)?;
    operations::admit(data, Wanted::Failover, &Scope::of_groups([group.id]))?;
    let position = position_of_target(group, &target)?;
    identity::refuse_twin(data, &target)?;
    let donor = change.donor.clone();
    if !donor.is_empty() {
        let is_other = ![0, position].contains(&groups::position(group, &donor)?);
        Refusal::unless(is_other, Code::Malformed, || {
            format!("{donor} is not another replica of group {}: report it", group.id)
        })?;
        identity::refuse_twin(data, &donor)?;
    }
    let is_current = !change.cut_off || change.sync_steps == group.sync_steps;
    Refusal::unless(is_current, Code::EpochConflict, || {
        format!("a server of group {} was synced meanwhile: compare its servers again", group.id)
    })?;
    change.in_sync_revision.map_or(Ok(()), |revision| in_sync::check_revision(group, revision))?;
    let compared = change.compared.clone();
    for (address, run_id) in &compared {
        groups::position(group, address)?;
        identity::check_run(address, run_id)?;
    }
    actions::yield_to_failover(data, change.group);
    placement_rules::yield_to_failover(data, change.group);
    let epoch = data.epoch + 1;
    let group = groups::get_mut(data, change.group);
    // Nothing can be copied from a master that is gone. Running syncs wait for the new one.
    for sync in group.servers.iter_mut().filter_map(|server| server.sync.as_mut()) {
        sync.running = false;
    }
    group.servers[position].sync = None;
    group.servers[position].expendable_run.clear();
    group.stranded = false;
    group.promotion = Some(pb::Promotion {
        target,
        previous: group.servers[0].address.clone(),
        epoch,
        phase: Some(Phase::Preparing(barrier::at(epoch))),
        failover: Some(Failover {
            reason: String::new(),
            reason_code: reasons::stored(change.reason_code.as_ref()),
            tick: change.tick,
            cut_off: change.cut_off,
            acks: change.acks,
            donor,
            shutdown: change.shutdown,
            loss: change.loss,
            compared,
        }),
    });
    group.promotion_failure_code = None;
    Ok(())
}

/// The promotion of group `id` that began at `epoch`.
fn get(data: &pb::State, id: u32, epoch: u64) -> Result<(&pb::Promotion, &Phase), Refusal> {
    let found = groups::get(data, id)?.promotion.as_ref().filter(|found| found.epoch == epoch);
    found.and_then(|promotion| Some((promotion, promotion.phase.as_ref()?))).ok_or_else(|| {
        let message = format!("group {id} has no promotion of epoch {epoch}: check its state");
        Refusal::new(Code::PromotionPhase, message)
    })
}

fn wrong_phase(id: u32, needs: &str) -> Refusal {
    let message = format!("the promotion in group {id} is not {needs}: check the group's state");
    Refusal::new(Code::PromotionPhase, message)
}

pub(super) fn advance(
    data: &mut pb::State,
    change: &pb::GroupPromoteAdvance,
    now: u64,
) -> Result<(), Refusal> {
    let id = change.group;
    let (promotion, phase) = get(data, id, change.epoch)?;
    match (change.step(), phase) {
        (pb::PromoteStep::Unspecified, _) => Err(Refusal::new(
            Code::Malformed,
            "the command names no step of a promotion: report it",
        )),
        (pb::PromoteStep::Prepared, Phase::Preparing(begun)) => {
            barrier::refuse_open(data, begun.epoch, &fenced_groups(id, promotion))?;
            let deadline_unix_ms = begun.deadline_unix_ms;
            set_phase(data, id, Phase::Prepared(Prepared { deadline_unix_ms }));
            Ok(())
        }
        (pb::PromoteStep::Prepared, _) => Err(wrong_phase(id, "preparing")),
        (pb::PromoteStep::Finished, Phase::Prepared(_)) => {
            let handed_over = promotion.failover.is_none().then(|| promotion.previous.clone());
            let stores_acks = data.version >= V7;
            name_new_master(groups::get_mut(data, id), now, stores_acks);
            if let Some(previous) = handed_over.filter(|_| data.version >= V7) {
                in_sync::hand_over(data, id, &previous);
            }
            if data.version >= V4 {
                losses::of_promotion(data, change, now);
            }
            let holds_clients = change.holds_clients;
            set_phase(data, id, Phase::Finished(Finished { holds_clients }));
            Ok(())
        }
        (pb::PromoteStep::Finished, _) => Err(wrong_phase(id, "prepared")),
        (pb::PromoteStep::Released, Phase::Finished(Finished { holds_clients: true })) => {
            set_phase(data, id, Phase::Finished(Finished { holds_clients: false }));
            Ok(())
        }
        (pb::PromoteStep::Released, _) => Err(wrong_phase(id, "waiting for replicas")),
    }
}

fn set_phase(data: &mut pb::State, id: u32, phase: Phase) {
    if let Some(promotion) = groups::get_mut(data, id).promotion.as_mut() {
        promotion.phase = Some(phase);
    }
}

fn name_new_master(group: &mut pb::Group, now: u64, stores_acks: bool) {
    let Some(promotion) = &group.promotion else { return };
    let is_target = |server: &pb::Server| server.address == promotion.target;
    let position = group.servers.iter().position(is_target);
    let position = position.expect("no server leaves a group while its master is being changed");
    if let Some(Failover { reason_code, tick, acks, .. }) = &promotion.failover {
        let acks = if stores_acks { *acks } else { 0 };
        let (epoch, tick, reason_code) = (promotion.epoch, *tick, reason_code.clone());
        let deposed =
            pb::Deposed { epoch, tick, acks, reason_code, unix_ms: now, ..Default::default() };
        group.servers[0].deposed = Some(deposed);
        // From now on: whether it was restarted since it was replaced.
        group.servers[0].restarted = false;
    }
    let previous = &mut group.servers[0];
    if promotion.failover.is_none() {
        // It has handed over all its data.
        (previous.in_step, previous.has_followed, previous.restarted) = (true, true, false);
    }
    let mut master = group.servers.remove(position);
    // Old failures to follow do not matter any more: the others follow it now.
    master.sync_failure_code = None;
    (master.deposed, master.in_step, master.restarted) = (None, false, false);
    group.servers.insert(0, master);
}

pub(super) fn abort(
    data: &mut pb::State,
    change: &pb::GroupPromoteAbort,
    now: u64,
) -> Result<(), Refusal> {
    let (promotion, phase) = get(data, change.group, change.epoch)?;
    Refusal::unless(!matches!(phase, Phase::Finished(_)), Code::PromotionPhase, || {
        format!(
            "group {} has {} as its master already: let the promotion end, then promote {} back",
            change.group, promotion.target, promotion.previous
        )
    })?;
    let target = promotion.target.clone();
    let tick = promotion.failover.as_ref().map_or(0, |failover| failover.tick);
    // From this phase on, a leader may have told it to stop following.
    let may_have_left = matches!(phase, Phase::Prepared(_));
    let hour = data.hours;
    let group = groups::get_mut(data, change.group);
    let found = group.servers.iter_mut().find(|server| server.address == target);
    if let Some(server) = found.filter(|_| may_have_left) {
        let reason_code = Some(reason!(PromotionWasAborted {}).into());
        let epoch = change.epoch;
        let (unix_ms, spare) = (now, true);
        let deposed =
            pb::Deposed { epoch, tick, reason_code, unix_ms, spare, ..Default::default() };
        server.deposed = Some(deposed);
        // It has all data, until the leader sees that it falls behind.
        server.in_step = true;
    }
    group.promotion = None;
    group.promotion_failure_code = reasons::stored(change.reason_code.as_ref());
    (group.promotion_failure_unix_ms, group.promotion_failure_hour) = (now, hour);
    Ok(())
}

pub(super) fn finish(
    data: &mut pb::State,
    change: &pb::GroupPromoteFinish,
    now: u64,
) -> Result<(), Refusal> {
    let (_, phase) = get(data, change.group, change.epoch)?;
    let finished = matches!(phase, Phase::Finished(_));
    Refusal::unless(finished, Code::PromotionPhase, || {
        format!(
            "group {} has not changed its master yet: advance or abort the promotion",
            change.group
        )
    })?;
    let group = groups::get(data, change.group)?;
    for address in change.not_following_code.keys().chain(&change.absent) {
        let position = groups::position(group, address)?;
        Refusal::unless(position != 0, Code::ServerIsMaster, || {
            format!("{address} is the master of group {} and follows no one", group.id)
        })?;
    }
    let group = groups::get_mut(data, change.group);
    let promotion = group.promotion.take().unwrap_or_default();
    group.promotion_failure_code = None;
    let previous = group.servers.iter().find(|server| server.address == promotion.previous);
    let replaced = previous.and_then(|server| server.deposed.as_ref());
    let (loss, successor_tick) = replaced.map_or((None, 0), |it| (it.loss, it.successor_tick));
    for server in &mut group.servers {
        let is_absent = change.absent.contains(&server.address) && server.deposed.is_none();
        let reason = reason!(AbsentAtPromotion {});
        if let Some(why) = change.not_following_code.get(&server.address) {
            server.sync_failure_code = reasons::stored(Some(why));
        } else if is_absent && (server.has_followed || server.address == promotion.previous) {
            let tick = promotion.failover.as_ref().map_or(0, |failover| failover.tick);
            let (epoch, unix_ms, spare, absent) = (change.epoch, now, true, true);
            let deposed = pb::Deposed {
                epoch,
                tick,
                acks: 0,
                reason: String::new(),
                reason_code: Some(reason.into()),
                unix_ms,
                spare,
                absent,
                kept: false,
                loss,
                successor_tick,
            };
            server.deposed = Some(deposed);
        } else if is_absent {
            // It may have data of its own, which only an operator may give up.
            server.sync_failure_code = Some(reason!(SyncWhenBack { reason }).into());
        }
    }
    Ok(())
}
