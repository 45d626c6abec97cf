//! The failovers that may have lost more than a second of writes. They are in the state, so that
//! `status` names them under any leader.

use super::groups;
use codis_proto::meta::v1 as pb;

/// How many of them a group remembers, and for how many hours.
const COUNT_MAX: usize = 4;
const HOURS_MAX: u64 = 24;

/// Records the loss of a promotion that has just named the new master.
pub(super) fn record(data: &mut pb::State, change: &pb::GroupPromoteAdvance, unix_ms: u64) {
    let hour = data.hours;
    let group = groups::get_mut(data, change.group);
    // Whatever the new master lacks, the group lacks from now on.
    let has_skipped = std::mem::take(&mut group.servers[0].incomplete);
    group.servers.iter_mut().for_each(|server| server.awaited_tick = 0);
    let Some(pb::Promotion { failover: Some(failover), previous, epoch, .. }) = &group.promotion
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
    if loss.is_some() {
        group.losses.push(pb::PastLoss { loss, previous: previous.clone(), unix_ms, hour });
        group.losses.drain(..group.losses.len().saturating_sub(COUNT_MAX));
    }
}

pub(super) fn forget_old(data: &mut pb::State) {
    for group in data.groups.values_mut() {
        group.losses.retain(|loss| data.hours.saturating_sub(loss.hour) <= HOURS_MAX);
    }
}
