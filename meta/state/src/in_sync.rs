//! The in-sync set of a group: the replicas that confirm its writes, and may replace its master.
//!
//! | Membership | Proxies count its confirmations | A failover asks it |
//! |---|---|---|
//! | joining | yes, once they have the topology | yes |
//! | member | yes | yes |
//! | leaving | only those with an older topology | yes |
//!
//! The leader *settles* the set after each change. It passes a [`barrier`], so that no proxy uses
//! an older set. Then it reads the master's offset, and waits until all counted replicas have it.
//! Those that were joining become members, and those that were leaving are out.
//!
//! So while the set has a member, this holds for each acknowledged write: **either all members
//! have it, or [`acks`] replicas of the set do.** Without a member, the master may have the only
//! copy. If [`acks`] is 0, the members are only known to have lagged by little.

use std::borrow::Cow;

use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;
use pb::in_sync_change::Step;
pub use pb::in_sync_set::Membership;
use pb::in_sync_set::Replica;

use crate::refusal::Refusal;
use crate::settings::{self, Setting};
use crate::version::V7;
use crate::{groups, own_replicas, pairing};

/// Whether a group's writes wait for a replica only while its set has one.
#[must_use]
pub fn is_auto(data: &pb::State, group: &pb::Group) -> bool {
    group.write_acks.is_none() && settings::text(data, Setting::WriteAcks) == settings::AUTO
}

/// How many replicas confirm each write while the set has a member.
#[must_use]
pub fn acks(data: &pb::State, group: &pb::Group) -> u32 {
    match is_auto(data, group) {
        true => u32::from(!group.is_cache),
        false => settings::write_acks(data, group),
    }
}

/// How many replicas a write waits for now.
#[must_use]
pub fn awaited_acks(data: &pb::State, group: &pb::Group) -> u32 {
    let has_replica = group.in_sync.as_ref().is_some_and(|set| counted(set).next().is_some());
    if is_auto(data, group) && !has_replica { 0 } else { acks(data, group) }
}

/// Whether a failover of the group would lose no acknowledged write. Sentinels ignore the set.
#[must_use]
pub fn is_protected(data: &pb::State, group: &pb::Group) -> bool {
    let is_member = |it: &Replica| it.membership() == Membership::Member;
    data.sentinels.is_empty()
        && acks(data, group) > 0
        && of(data, group).replicas.values().any(is_member)
}

/// The set of a group.
#[must_use]
pub fn of<'a>(data: &pb::State, group: &'a pb::Group) -> Cow<'a, pb::InSyncSet> {
    match &group.in_sync {
        _ if data.version < V7 => Cow::Owned(of_replicas_in_step(data, group)),
        Some(set) => Cow::Borrowed(set),
        None => Cow::default(),
    }
}

/// A set whose members are the replicas in step. Earlier cluster versions store no other.
#[must_use]
pub fn of_replicas_in_step(data: &pb::State, group: &pb::Group) -> pb::InSyncSet {
    let members = group.servers.iter().skip(1).filter(|it| own_replicas::is_in_step(data, it));
    pb::InSyncSet {
        replicas: members.map(|server| entry(server, Membership::Member)).collect(),
        master: group.servers.first().map(|it| it.address.clone()).unwrap_or_default(),
        acks: settings::write_acks(data, group),
        ..pb::InSyncSet::default()
    }
}

fn entry(server: &pb::Server, membership: Membership) -> (String, Replica) {
    let replica = Replica { membership: membership.into(), run_id: server.run_id.clone() };
    (server.address.clone(), replica)
}

/// The part of a server in a set.
#[must_use]
pub fn membership(set: &pb::InSyncSet, address: &str) -> Membership {
    set.replicas.get(address).map_or(Membership::Out, Replica::membership)
}

/// Whether the newest topology counts the confirmations of such a replica.
#[must_use]
pub fn is_counted(membership: Membership) -> bool {
    matches!(membership, Membership::Joining | Membership::Member)
}

fn counted(set: &pb::InSyncSet) -> impl Iterator<Item = &String> {
    set.replicas.iter().filter(|(_, it)| is_counted(it.membership())).map(|(address, _)| address)
}

/// Whether a replica may join. It must also keep up with its master, which only the leader sees.
#[must_use]
pub fn may_join(server: &pb::Server) -> bool {
    server.in_step && server.deposed.is_none() && server.sync.is_none() && !server.incomplete
}

/// Whether the leader has yet to settle a group's set.
#[must_use]
pub fn is_unsettled(group: &pb::Group) -> bool {
    group.in_sync.as_ref().is_some_and(|set| {
        counted(set).next().is_some()
            && set.replicas.values().any(|it| it.membership() != Membership::Member)
    })
}

/// The epoch of the barrier that the group's master must pass first, if any.
#[must_use]
pub fn barrier(data: &pb::State, group: &pb::Group) -> Option<u64> {
    // A change that proxies cannot see has created no epoch.
    let epoch = group.in_sync.as_ref()?.epoch.min(data.epoch);
    (group.fence_epoch < epoch).then_some(epoch)
}

/// Refuses what was decided for another revision of a group's set.
pub(crate) fn check_revision(group: &pb::Group, revision: u64) -> Result<(), Refusal> {
    let now = group.in_sync.as_ref().map_or(0, |set| set.revision);
    Refusal::unless(now == revision, Code::EpochConflict, || {
        format!("the in-sync set of group {} has changed meanwhile: decide again", group.id)
    })
}

pub(crate) fn change(data: &mut pb::State, change: &pb::InSyncChange) -> Result<(), Refusal> {
    let group = groups::get(data, change.group)?;
    check_revision(group, change.revision)?;
    Refusal::unless(group.promotion.is_none(), Code::PromotionPhase, || {
        format!("group {} is changing its master: decide again afterwards", group.id)
    })?;
    let mut set = group.in_sync.clone().unwrap_or_default();
    let mut servers = Vec::new();
    for (address, run_id) in &change.replicas {
        let server = &group.servers[groups::position(group, address)?];
        let is_it = server.run_id == *run_id && server.address != group.servers[0].address;
        servers.push(is_it.then_some(server).ok_or_else(|| outdated(group))?);
    }
    let is_valid = match change.step() {
        Step::Join => {
            set.replicas.extend(servers.iter().map(|it| entry(it, Membership::Joining)));
            servers.iter().all(|server| may_join(server))
        }
        Step::Leave => {
            let were_counted = servers.iter().all(|it| is_counted(membership(&set, &it.address)));
            set.replicas.extend(servers.iter().map(|it| entry(it, Membership::Leaving)));
            were_counted && counted(&set).count() >= settings::write_acks(data, group) as usize
        }
        Step::Settle => {
            let has_all = counted(&set).eq(change.replicas.keys()) && !servers.is_empty();
            set.replicas = servers.iter().map(|it| entry(it, Membership::Member)).collect();
            has_all && barrier(data, group).is_none()
        }
        Step::Unspecified => false,
    };
    if !is_valid {
        return Err(outdated(group));
    }
    if change.step() == Step::Settle {
        // They have all that they had before a restart.
        let servers = groups::get_mut(data, change.group).servers.iter_mut();
        let members = servers.filter(|it| change.replicas.contains_key(&it.address));
        members.for_each(|server| server.restarted = false);
    }
    store(data, change.group, set);
    Ok(())
}

fn outdated(group: &pb::Group) -> Refusal {
    let message =
        format!("the step does not fit the in-sync set of group {}: decide again", group.id);
    Refusal::new(Code::EpochConflict, message)
}

/// Follows a planned promotion. The previous master has all acknowledged writes, so it takes the
/// place of the new one.
pub(crate) fn hand_over(data: &mut pb::State, id: u32, previous: &str) {
    let group = &data.groups[&id];
    let mut set = group.in_sync.clone().unwrap_or_default();
    (set.master, set.acks) = (group.servers[0].address.clone(), acks(data, group));
    set.replicas.remove(&set.master);
    let previous = group.servers.iter().filter(|server| server.address == previous);
    set.replicas.extend(previous.map(|server| entry(server, Membership::Member)));
    // Each proxy that may use the new master has this set.
    set.revision += 1;
    groups::get_mut(data, id).in_sync = Some(set);
}

/// Empties all sets, because nothing is known about the replicas any more.
pub(crate) fn forget(data: &mut pb::State) {
    for set in data.groups.values_mut().flat_map(|group| &mut group.in_sync) {
        *set = pb::InSyncSet { revision: set.revision + 1, ..pb::InSyncSet::default() };
    }
}

/// Adapts the sets to any other change of their groups, or of `write_acks`.
pub(crate) fn follow(data: &mut pb::State) {
    let adapted = |group: &pb::Group| Some((group.id, adapted(data, group)?));
    for (id, set) in Vec::from_iter(data.groups.values().filter_map(adapted)) {
        store(data, id, set);
    }
}

/// The set that a group must have, unless it has it already.
fn adapted(data: &pb::State, group: &pb::Group) -> Option<pb::InSyncSet> {
    let before = of(data, group);
    let mut set = before.as_ref().clone();
    let replicas = group.servers.get(1..).filter(|_| !pairing::is_standby(data));
    let replicas = replicas.unwrap_or_default();
    let server = |address: &String| replicas.iter().find(|server| server.address == *address);
    set.replicas.retain(|address, _| server(address).is_some());
    // The members may lack a write that only a server has confirmed which has left the replicas.
    let is_incomplete = set.replicas.len() < before.replicas.len()
        || group.servers.first().is_none_or(|master| master.address != set.master)
        || acks(data, group) > set.acks;
    for (address, replica) in &mut set.replicas {
        let is_restarted = server(address).is_some_and(|it| it.run_id != replica.run_id);
        if replica.membership() == Membership::Member && (is_incomplete || is_restarted) {
            replica.set_membership(Membership::Joining);
        }
    }
    // Writes fail for lack of replicas, so even a slow one helps.
    if counted(&set).count() < settings::write_acks(data, group) as usize {
        let is_new = |it: &&pb::Server| may_join(it) && !is_counted(membership(&set, &it.address));
        let new = replicas.iter().filter(is_new).map(|it| entry(it, Membership::Joining));
        let new = Vec::from_iter(new);
        set.replicas.extend(new);
    }
    let is_outdated = is_incomplete || acks(data, group) != set.acks;
    (set.replicas != before.replicas || is_outdated && !set.replicas.is_empty()).then_some(set)
}

/// Gives a group another set.
fn store(data: &mut pb::State, id: u32, mut set: pb::InSyncSet) {
    let group = &data.groups[&id];
    let (before, acks) = (of(data, group), acks(data, group));
    // No member is left that could lack their confirmations, or they have confirmed nothing.
    if acks == 0 || counted(&set).next().is_none() && is_auto(data, group) {
        set.replicas.retain(|_, it| it.membership() != Membership::Leaving);
    }
    let is_used = |slot: &pb::Slot| {
        slot.group == id || slot.action.as_ref().is_some_and(|action| action.target == id)
    };
    let is_stricter = acks > before.acks || !counted(&set).eq(counted(&before));
    if acks > 0 && is_stricter && data.slots.iter().any(is_used) {
        set.epoch = data.epoch + 1;
    }
    set.master = group.servers.first().map(|it| it.address.clone()).unwrap_or_default();
    (set.acks, set.revision) = (acks, before.revision + 1);
    groups::get_mut(data, id).in_sync = Some(set);
}

/// For [`crate::invariants`]: only replicas of the group are in its set.
pub(crate) fn is_sound(group: &pb::Group) -> bool {
    let is_replica =
        |address: &String| group.servers.iter().skip(1).any(|it| it.address == *address);
    group.in_sync.iter().flat_map(|set| set.replicas.keys()).all(is_replica)
}
