//! The list of writes that groups have lost, or may have lost. It is in the state, so that `status`
//! names each loss under any leader until an operator acknowledges it.

use super::groups;
use super::pairing::holds::{self, unlist};
use super::refusal::Refusal;
use super::version::{V5, V6};
use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;
use pb::data_loss::{Cause, Extent};

/// How many losses of one group are listed. Beyond that, the smallest are only counted.
pub const LISTED_MAX: usize = 8;

/// The same before cluster version 5, where the oldest is forgotten.
const PAST_MAX: usize = 4;

/// For how many hours a loss that expires is listed.
const HOURS_MAX: u64 = 24;

/// A failover may lose this much without breaking its promise.
const PROMISED_MS: u64 = 1000;

/// All losses. Those of a cluster version before 5 have no id.
#[must_use]
pub fn all(data: &pb::State) -> Vec<pb::DataLoss> {
    let past = data.groups.values().flat_map(|it| it.losses.iter().map(|one| of_past(it.id, one)));
    past.chain(data.losses.iter().cloned()).collect()
}

/// Whether more than the last second of writes is known to be gone.
#[must_use]
pub fn is_certain(loss: &pb::DataLoss) -> bool {
    match loss.extent() {
        Extent::All | Extent::SkippedCommands => true,
        Extent::Seconds => loss.lag_ms > PROMISED_MS,
        Extent::Unknown => loss.keys.is_some_and(|keys| keys.after < keys.before / 2),
        Extent::LastSecond | Extent::WritesOfProxy => false,
    }
}

/// Whether it is no more than a failover may lose.
#[must_use]
pub fn is_ordinary(loss: &pb::DataLoss) -> bool {
    loss.extent() != Extent::Unknown && !is_certain(loss)
}

fn of_past(group: u32, past: &pb::PastLoss) -> pb::DataLoss {
    let loss = past.loss.unwrap_or_default();
    let extent = match loss {
        pb::Loss { skipped: true, .. } => Extent::SkippedCommands,
        pb::Loss { lag_ms: None, .. } => Extent::Unknown,
        pb::Loss { lag_ms: Some(..=PROMISED_MS), in_use: true, .. } => Extent::WritesOfProxy,
        pb::Loss { lag_ms: Some(_), .. } => Extent::Seconds,
    };
    pb::DataLoss {
        group,
        unix_ms: past.unix_ms,
        hour: past.hour,
        cause: Cause::Failover.into(),
        server: past.previous.clone(),
        extent: extent.into(),
        lag_ms: loss.lag_ms.unwrap_or(0),
        expires: true,
        ..pb::DataLoss::default()
    }
}

/// Moves the losses of cluster version 4 to the list. They still expire, because an operator may
/// have dealt with them.
pub(super) fn convert(data: &mut pb::State) {
    let past = all(data);
    data.groups.values_mut().for_each(|group| group.losses.clear());
    data.losses.clear();
    past.into_iter().for_each(|loss| add(data, loss));
}

fn add(data: &mut pb::State, loss: pb::DataLoss) {
    data.loss_id_last += 1;
    let group = loss.group;
    let arrival_epoch = data.groups.get(&group).map_or(0, |group| group.arrival_epoch);
    data.losses.push(pb::DataLoss { id: data.loss_id_last, arrival_epoch, ..loss });
    while let Some((id, omitted)) = surplus(data, group).map(|loss| (loss.id, loss.omitted)) {
        unlist(data, |loss| loss.id == id);
        if let Some(newest) = data.losses.iter_mut().rfind(|loss| loss.group == group) {
            newest.omitted = newest.omitted.saturating_add(omitted).saturating_add(1);
        }
    }
}

/// The smallest loss of a group that has too many.
fn surplus(data: &pb::State, group: u32) -> Option<&pb::DataLoss> {
    let own = || data.losses.iter().filter(|loss| loss.group == group);
    let size = |loss: &&pb::DataLoss| {
        let keys = loss.keys.map_or(0, |keys| keys.before.saturating_sub(keys.after));
        let is_total = loss.extent() == Extent::All;
        (loss.holds_standby, !loss.expires, is_certain(loss), is_total, keys, loss.lag_ms)
    };
    // A standby names the newest loss that holds it back, which would return at once.
    let is_paired = data.version >= V6 && data.pairing.is_some();
    let older = own().filter(|loss| !is_paired || loss.id != data.loss_id_last);
    older.min_by_key(size).filter(|_| own().count() > LISTED_MAX)
}

/// Records the loss of a promotion that has just named the new master.
pub(super) fn of_promotion(data: &mut pb::State, change: &pb::GroupPromoteAdvance, unix_ms: u64) {
    let (hour, has_list, has_ticks) = (data.hours, data.version >= V5, data.version >= V6);
    let group = groups::get_mut(data, change.group);
    // Whatever the new master lacks, the group lacks from now on.
    let has_skipped = std::mem::take(&mut group.servers[0].incomplete);
    group.servers.iter_mut().for_each(|server| server.awaited_tick = 0);
    let Some(pb::Promotion { failover: Some(failover), previous, target, epoch, .. }) =
        &group.promotion
    else {
        return;
    };
    if !failover.shutdown {
        group.failover_epoch = *epoch;
    }
    let mut loss = failover.loss.or(change.unchecked_tick.map(|_| pb::Loss::default()));
    if has_skipped {
        loss.get_or_insert_default().skipped = true;
    }
    let replaced = group.servers.iter_mut().find(|server| server.address == *previous);
    if let Some(deposed) = replaced.and_then(|server| server.deposed.as_mut()) {
        (deposed.loss, deposed.successor_tick) =
            (loss, change.unchecked_tick.unwrap_or(failover.tick));
    }
    if loss.is_none() {
        return;
    }
    let past = pb::PastLoss { loss, previous: previous.clone(), unix_ms, hour };
    if !has_list {
        group.losses.push(past);
        group.losses.drain(..group.losses.len().saturating_sub(PAST_MAX));
        return;
    }
    let (successor, keys, expires) = (target.clone(), change.keys, change.is_cache);
    let tick = if has_ticks { change.unchecked_tick.unwrap_or(failover.tick) } else { 0 };
    let mut loss = pb::DataLoss { successor, keys, expires, tick, ..of_past(group.id, &past) };
    if loss.extent() == Extent::Unknown && keys.is_some_and(|it| it.before > 0 && it.after == 0) {
        loss.set_extent(Extent::All);
    }
    add(data, loss);
}

/// Records the loss of a restarted master, once for each of its processes.
pub(super) fn of_restart(
    data: &mut pb::State,
    change: &pb::MasterRestarted,
    unix_ms: u64,
) -> Result<(), Refusal> {
    let loss = change.loss.clone().unwrap_or_default();
    super::identity::check_run(&loss.server, &change.run_id)?;
    let group = groups::get(data, loss.group)?;
    Refusal::unless(groups::position(group, &loss.server)? == 0, Code::EpochConflict, || {
        format!("{} is not the master of group {}: check its state", loss.server, group.id)
    })?;
    if group.restarted_run_id != change.run_id {
        groups::get_mut(data, loss.group).restarted_run_id.clone_from(&change.run_id);
        let (hour, cause, successor) = (data.hours, Cause::Restart.into(), String::new());
        if !change.has_all_data {
            add(data, pb::DataLoss { unix_ms, hour, cause, successor, omitted: 0, ..loss });
        }
    }
    Ok(())
}

/// Removes losses from the list. One that is gone already is no error.
pub(super) fn acknowledge(
    data: &mut pb::State,
    change: &pb::LossesAcknowledge,
) -> Result<(), Refusal> {
    if let Some(id) = change.ids.iter().find(|id| !(1..=data.loss_id_last).contains(id)) {
        let message = format!("there is no loss {id}: see `codis-admin loss list`");
        return Err(Refusal::new(Code::InvalidValue, message));
    }
    holds::acknowledge(data, &change.ids);
    Ok(())
}

pub(super) fn forget_old(data: &mut pb::State) {
    let hours = data.hours;
    let is_recent = |hour: u64| hours.saturating_sub(hour) <= HOURS_MAX;
    data.groups.values_mut().for_each(|group| group.losses.retain(|loss| is_recent(loss.hour)));
    unlist(data, |loss| loss.expires && !loss.holds_standby && !is_recent(loss.hour));
}
