//! Barriers: whether any process could still send commands with an older topology to the servers
//! that a change concerns.
//!
//! A barrier checks the masters, not the list of proxies, because that list may be incomplete. A
//! process may have been removed, or started from a copy of another proxy's data directory or an
//! old backup. It may also have lost the group before it ever registered. So a barrier at epoch E
//! is passed once each master concerned
//!
//! - holds a fence of at least E, which prevents processes with an older topology from connecting,
//!   and
//! - has closed every older connection, except for those of processes that have acknowledged E.
//!
//! The leader does both, and [`advance_fence`] records it. Acknowledgements decide only whose
//! connections survive. So it is worth waiting for [`Waiting::tokens`]. A proxy that an earlier
//! barrier cut off, and that has been silent since, is not waited for.

use super::refusal::Refusal;
use super::{groups, migration, text, version};
use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;
use std::collections::BTreeSet;

/// The barrier at `epoch`.
#[must_use]
pub fn at(epoch: u64) -> pb::Barrier {
    pb::Barrier { epoch, ..pb::Barrier::default() }
}

/// What a barrier is still waiting for.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Waiting {
    /// Tokens of proxies that may still acknowledge the epoch. If they do not, their connections
    /// are killed.
    pub tokens: Vec<String>,
    /// Groups whose masters must be fenced.
    pub groups: BTreeSet<u32>,
}

impl Waiting {
    /// Whether the barrier is passed.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.groups.is_empty()
    }
}

/// What the barrier at `epoch` is still waiting for, if the change concerns the masters of
/// `groups`.
#[must_use]
pub fn waiting(data: &pb::State, epoch: u64, groups: &BTreeSet<u32>) -> Waiting {
    if data.version == version::V1 {
        return migration::v1::waiting(data, epoch);
    }
    let is_open = |id: &&u32| data.groups.get(id).is_some_and(|group| group.fence_epoch < epoch);
    let groups: BTreeSet<u32> = groups.iter().filter(is_open).copied().collect();
    let proxies = data.proxies.values().filter(|_| !groups.is_empty());
    let tokens = proxies.filter(|proxy| may_answer(proxy, epoch));
    Waiting { tokens: tokens.map(|proxy| proxy.token.clone()).collect(), groups }
}

/// Whether a proxy may still acknowledge the epoch by itself.
fn may_answer(proxy: &pb::Proxy, epoch: u64) -> bool {
    proxy.presence() != pb::Presence::Stopped
        && proxy.acked_epoch < epoch
        && proxy.fenced_epoch <= proxy.acked_epoch
}

/// Whether a proxy may be running, and may use a group's master. One that was lost before the last
/// barrier of that group is fenced off, and one that was lost before a failover has the old master.
#[must_use]
pub fn may_use(proxy: &pb::Proxy, group: &pb::Group) -> bool {
    let newest = proxy.lost_epoch.max(proxy.acked_epoch);
    let is_outdated = proxy.lost_epoch > 0 && newest < group.fence_epoch.max(group.failover_epoch);
    proxy.presence() != pb::Presence::Stopped && !is_outdated
}

/// The connected proxies that have not acknowledged the epoch yet. A failover waits only for these.
#[must_use]
pub fn online_without(data: &pb::State, epoch: u64) -> Vec<String> {
    let online = data.proxies.values().filter(|proxy| proxy.presence() == pb::Presence::Online);
    let late = online.filter(|proxy| may_answer(proxy, epoch));
    late.map(|proxy| proxy.token.clone()).collect()
}

/// The groups whose masters are affected by moves of slots: both the sources and the targets. A
/// process with an old topology may believe that a slot moves in the opposite direction, and would
/// move its keys back.
#[must_use]
pub fn groups_of_moves<'a>(slots: impl IntoIterator<Item = &'a pb::Slot>) -> BTreeSet<u32> {
    let both =
        |slot: &pb::Slot| [slot.group, slot.action.as_ref().map_or(0, |action| action.target)];
    slots.into_iter().flat_map(both).filter(|id| *id != 0).collect()
}

/// Refuses while the barrier at `epoch` is not passed.
pub(super) fn refuse_open(
    data: &pb::State,
    epoch: u64,
    groups: &BTreeSet<u32>,
) -> Result<(), Refusal> {
    let waiting = waiting(data, epoch, groups);
    Refusal::unless(waiting.is_over(), Code::BarrierOpen, || {
        let groups: Vec<String> = waiting.groups.iter().map(u32::to_string).collect();
        format!(
            "proxies may still send commands with topologies older than epoch {epoch} to the \
             masters of these groups: {}: write a fence there, or roll back",
            text::some_of(groups.iter().map(String::as_str))
        )
    })
}

pub(super) fn advance_fence(
    data: &mut pb::State,
    change: &pb::FenceAdvance,
) -> Result<(), Refusal> {
    let (fence, epoch) = (change.epoch, data.epoch);
    Refusal::unless(fence <= epoch, Code::FenceEpoch, || {
        format!(
            "a fence of epoch {fence} is ahead of the state, which is at epoch {epoch}: take the \
             state's epoch"
        )
    })?;
    for (id, address) in &change.masters {
        let master = groups::get(data, *id)?.servers.first();
        let is_it = master.is_some_and(|master| master.address == *address);
        Refusal::unless(is_it, Code::EpochConflict, || {
            format!("{address} is not the master of group {id} any more: fence the current master")
        })?;
    }
    data.fence_epoch = data.fence_epoch.max(fence);
    for id in change.masters.keys() {
        let group = groups::get_mut(data, *id);
        group.fence_epoch = group.fence_epoch.max(fence);
    }
    if !change.masters.is_empty() {
        let cut = data.proxies.values_mut().filter(|proxy| proxy.acked_epoch < fence);
        cut.for_each(|proxy| proxy.fenced_epoch = fence);
    }
    data.leaving.retain(|token, leaving| leaving.epoch > fence || !change.tokens.contains(token));
    Ok(())
}
