//! The rules of cluster version 1, where they differ from today's. They must never change.
//!
//! - A slot moves by pending -> preparing -> migrating -> done.
//! - A barrier waits for every proxy on the list, and a fence is written on all masters.
//! - The start time of a proxy identifies its process. In memory it is also in `Proxy.process`.

use std::collections::BTreeSet;

use codis_problems::Reason;
use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;
use pb::SlotStep as Step;
use pb::command::Change;
use pb::slot_action::{Migrating, Pending, Phase};

use super::v1_fields;
use crate::barrier::{self, Waiting};
use crate::refusal::Refusal;
use crate::settings::{self, Setting};
use crate::version::V1;
use crate::{actions, changes, groups, promotion, proxies, reasons, restore, slots};

/// How long a source waits for the target within a MIGRATE of a proxy.
const MIGRATE_TIMEOUT_MS: u64 = 500;

/// Makes a change that has only the fields of version 1. Returns the id of a proxy that registered.
pub(super) fn make(data: &mut pb::State, change: &Change, now: u64) -> Result<u64, Refusal> {
    let (removals, next_epoch) = (data.removals, data.epoch + 1);
    let proxy_id = match change {
        Change::SlotActionAdvance(change) => advance_slots(data, change, now).map(|()| 0),
        Change::GroupPromoteBegin(change) => begin_promotion(data, change, now).map(|()| 0),
        Change::FenceAdvance(change) => advance_fence(data, change).map(|()| 0),
        Change::ProxyRegister(change) => register(data, change),
        change => changes::make(data, &with_processes(change.clone()), now),
    }?;
    if data.removals != removals && !matches!(change, Change::StateRestore(_)) {
        data.retired_epoch = next_epoch;
    }
    data.time_unix_ms = data.time_unix_ms.max(now);
    v1_fields::state_as_v1(data);
    name_processes(data);
    Ok(proxy_id)
}

/// Lets the start time of each proxy identify its process.
pub(super) fn name_processes(data: &mut pb::State) {
    data.proxies.values_mut().for_each(|proxy| proxy.process = proxy.start_unix_ms);
}

fn with_processes(mut change: Change) -> Change {
    match &mut change {
        Change::ProxyOnline(online) => online.process = online.start_unix_ms,
        Change::ProxyOffline(offline) => offline.process = offline.start_unix_ms,
        Change::ProxyAck(acks) => {
            acks.proxies.values_mut().for_each(|ack| ack.process = ack.start_unix_ms);
        }
        _ => {}
    }
    change
}

/// Queues the slots at a barrier again. Under version 1, the barrier comes before the first key.
pub(super) fn roll_back_moves_at_barriers(data: &mut pb::State) {
    let slots = data.slots.iter_mut().filter(|slot| actions::is_preparing(slot));
    for action in slots.filter_map(|slot| slot.action.as_mut()) {
        action.phase = Some(Phase::Pending(Pending {}));
    }
}

/// Refuses to enter a version before 7 while a barrier depends on the rules of version 1.
pub(super) fn refuse_barriers(data: &pb::State) -> Result<(), Refusal> {
    data.groups.keys().try_for_each(|group| groups::admit_edit(data, *group))?;
    Refusal::unless(!data.slots.iter().any(actions::is_preparing), Code::SlotBusy, || {
        "slots are at their barrier: try again in a moment".into()
    })
}

/// Adapts a state of version 1 to later rules.
pub(super) fn convert(data: &mut pb::State) {
    v1_fields::forget_times(data);
    data.has_served = data.groups.values().any(|group| !group.servers.is_empty());
    // Proxies register again, and name their processes.
    data.proxies.values_mut().for_each(|proxy| proxy.process = 0);
}

/// How proxies move keys; `None` under later versions.
pub(super) fn move_rules(data: &pb::State) -> Option<pb::MoveRules> {
    (data.version == V1 && !data.product.is_empty()).then(|| move_rules_of(data))
}

/// The same for a product without settings.
pub(crate) fn default_move_rules() -> pb::MoveRules {
    move_rules_of(&pb::State::default())
}

fn move_rules_of(data: &pb::State) -> pb::MoveRules {
    let durability = match settings::text(data, Setting::MigrationDurability) {
        "aof" => pb::Durability::Aof,
        "none" => pb::Durability::None,
        _ => pb::Durability::Replica,
    };
    let big_elements = data.settings.get("migration_big_elements").and_then(|it| it.parse().ok());
    pb::MoveRules {
        timeout_ms: MIGRATE_TIMEOUT_MS,
        durability: durability.into(),
        big_bytes: settings::number(data, Setting::MigrationBigBytes),
        big_elements: big_elements.unwrap_or(10_000),
        patience_ms: settings::number(data, Setting::BarrierDeadline) / 1000,
        big_patience_ms: settings::number(data, Setting::MigrationTimeout) / 1000,
    }
}

/// What the barrier at `epoch` waits for. Every running proxy must have acknowledged the epoch or
/// be fenced. Proxies that have stopped or were removed need a fence on every master.
pub(crate) fn waiting(data: &pb::State, epoch: u64) -> Waiting {
    let is_open = |proxy: &&pb::Proxy| proxy.acked_epoch.max(proxy.fenced_epoch) < epoch;
    let (stopped, running): (Vec<_>, Vec<_>) = (data.proxies.values().filter(is_open))
        .partition(|proxy| proxy.presence() == pb::Presence::Stopped);
    let running = running.into_iter().map(|proxy| &proxy.token);
    let tokens: Vec<String> = running.chain(data.leaving.keys()).cloned().collect();
    let fence_min = data.retired_epoch.max(if stopped.is_empty() { 0 } else { epoch });
    let is_over = tokens.is_empty() && data.fence_epoch >= fence_min;
    Waiting { tokens, groups: data.groups.keys().copied().filter(|_| !is_over).collect() }
}

fn advance_fence(data: &mut pb::State, change: &pb::FenceAdvance) -> Result<(), Refusal> {
    let (fence, allowed) = (change.epoch, data.fence_epoch..=data.epoch);
    Refusal::unless(allowed.contains(&fence), Code::FenceEpoch, || {
        format!("a fence of epoch {fence} is not within {allowed:?}: take the state's epoch")
    })?;
    for token in &change.tokens {
        let is_known = data.proxies.contains_key(token) || data.leaving.contains_key(token);
        Refusal::unless(is_known, Code::ProxyUnknown, || {
            format!("there is no proxy {token:?} to fence: see the list of proxies")
        })?;
    }
    data.fence_epoch = fence;
    let fenced = data.proxies.values_mut().filter(|proxy| change.tokens.contains(&proxy.token));
    fenced.for_each(|proxy| proxy.fenced_epoch = fence);
    data.leaving.retain(|token, leaving| leaving.epoch > fence || !change.tokens.contains(token));
    Ok(())
}

fn register(data: &mut pb::State, change: &pb::ProxyRegister) -> Result<u64, Refusal> {
    let fenced_epoch = data.proxies.get(&change.token).map_or(0, |proxy| proxy.fenced_epoch);
    let change = pb::ProxyRegister { process: change.start_unix_ms, ..change.clone() };
    let id = proxies::register(data, &change)?;
    data.proxies.entry(change.token).and_modify(|proxy| proxy.fenced_epoch = fenced_epoch);
    Ok(id)
}

/// The barrier of a change that begins `now`.
fn next_barrier(data: &pb::State, now: u64) -> pb::Barrier {
    let length_ms = settings::number(data, Setting::BarrierDeadline) / 1000;
    pb::Barrier { epoch: data.epoch + 1, deadline_unix_ms: now.saturating_add(length_ms) }
}

fn begin_promotion(
    data: &mut pb::State,
    change: &pb::GroupPromoteBegin,
    now: u64,
) -> Result<(), Refusal> {
    let failure =
        data.groups.get(&change.group).and_then(|group| group.promotion_failure_code.clone());
    promotion::begin(data, change)?;
    let phase = Some(pb::promotion::Phase::Preparing(next_barrier(data, now)));
    let group = groups::get_mut(data, change.group);
    group.promotion_failure_code = failure;
    group.promotion.iter_mut().for_each(|promotion| promotion.phase = phase);
    Ok(())
}

fn advance_slots(
    data: &mut pb::State,
    change: &pb::SlotActionAdvance,
    now: u64,
) -> Result<(), Refusal> {
    let (chosen, step) = (actions::distinct(change.slots.iter().copied())?, change.step());
    for &slot in &chosen {
        check_phase(data, slot, step, change.phase_epoch)?;
    }
    actions::check_targets(data, change)?;
    match step {
        Step::Prepare => check_prepare(data, &chosen)?,
        Step::Migrate => barrier::refuse_open(data, change.phase_epoch, &BTreeSet::new())?,
        _ => {}
    }
    let next = next_barrier(data, now);
    for slot in chosen {
        let slot = &mut data.slots[slot];
        let Some(action) = slot.action.as_mut() else { continue };
        match step {
            Step::Prepare => action.phase = Some(Phase::Preparing(next)),
            Step::Migrate => action.phase = Some(Phase::Migrating(Migrating { epoch: next.epoch })),
            Step::Done => {
                let target = action.target;
                slot.leftovers_at.retain(|group| *group != target);
                slots::hand_over(slot, target);
            }
            Step::RollBack => {
                action.phase = Some(Phase::Pending(Pending {}));
                action.failure_code = reasons::stored(change.reason_code.as_ref());
            }
            _ if change.reason_code.is_none() => action.failure_code = None,
            _ => action.failure_code = reasons::stored(change.reason_code.as_ref()),
        }
    }
    Ok(())
}

fn check_phase(data: &pb::State, slot: usize, step: Step, epoch: u64) -> Result<(), Refusal> {
    let wrong = || format!("slot {slot} is not in the phase for this step: check its state");
    let phase = data.slots[slot].action.as_ref().and_then(|action| action.phase);
    let phase = phase.ok_or_else(|| Refusal::new(Code::ActionPhase, wrong()))?;
    let fits = match (step, phase) {
        (Step::Unspecified | Step::Copy | Step::GiveUp, _) => {
            let message = "the command names no step of an action: report it";
            return Err(Refusal::new(Code::Malformed, message));
        }
        (Step::Prepare | Step::Note, Phase::Pending(_)) => epoch == 0,
        (Step::Migrate | Step::RollBack | Step::Note, Phase::Preparing(at)) => epoch == at.epoch,
        (Step::Done | Step::Note, Phase::Migrating(since)) => epoch == since.epoch,
        _ => false,
    };
    Refusal::unless(fits, Code::ActionPhase, wrong)
}

fn check_prepare(data: &pb::State, chosen: &BTreeSet<usize>) -> Result<(), Refusal> {
    actions::check_groups(data, chosen)?;
    let moving = data.slots.iter().filter(|slot| actions::has_copies(slot)).count();
    let max = settings::number(data, Setting::MigrationParallelSlots);
    Refusal::unless((moving + chosen.len()) as u64 <= max, Code::LimitReached, || {
        format!("{moving} slots are moving, and {max} may (migration_parallel_slots): wait")
    })
}

/// The state of this group with the contents of a backup.
pub(crate) fn merged(data: &pb::State, backup: &pb::State) -> pb::State {
    let epoch = backup.epoch.max(data.epoch).saturating_add(restore::EPOCHS_SKIPPED);
    let mut restored = pb::State {
        epoch,
        time_unix_ms: data.time_unix_ms.max(backup.time_unix_ms),
        retired_epoch: epoch,
        removals: backup.removals.saturating_add(1),
        order_last: data.order_last.max(backup.order_last),
        proxy_id_last: data.proxy_id_last.max(backup.proxy_id_last),
        members_seen: data.members_seen.clone(),
        remembered: Vec::new(),
        ..backup.clone()
    };
    for proxy in restored.proxies.values_mut() {
        proxy.set_presence(pb::Presence::Lost);
        proxy.acked_epoch = 0;
    }
    for group in restored.groups.values_mut().filter(|group| promotion::parks(group)) {
        group.promotion = None;
        let text = format!("{ROLLED_BACK}: see which server is master");
        group.promotion_failure_code = Some(Reason::quote(text).into());
    }
    for slot in &mut restored.slots {
        slot.leftovers_at.clear();
        let is_preparing = actions::is_preparing(slot);
        if let Some(action) = slot.action.as_mut().filter(|_| is_preparing) {
            action.phase = Some(Phase::Pending(Pending {}));
            action.failure_code = Some(Reason::quote(ROLLED_BACK).into());
        }
    }
    restored
}

/// Why changes at a barrier were rolled back. The text is part of the state.
const ROLLED_BACK: &str = "it was at its barrier when the backup was taken that has been restored";
