//! Groups and their servers.

use super::address::{self, Kind};
use super::limits::{GROUP_ID_MAX, GROUP_SERVERS_MAX, NAME_BYTES_MAX, WRITE_ACKS_MAX};
use super::operations::{self, Scope, Wanted};
use super::refusal::Refusal;
use super::{goal, identity, pairing, slots, spares, sync, text, version};
use codis_conventions::text::count;
use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;

/// The group `id`.
pub(super) fn get(data: &pb::State, id: u32) -> Result<&pb::Group, Refusal> {
    data.groups.get(&id).ok_or_else(|| {
        Refusal::new(
            Code::GroupUnknown,
            format!("there is no group {id}: see the list of groups, or create it"),
        )
    })
}

pub(super) fn get_mut(data: &mut pb::State, id: u32) -> &mut pb::Group {
    data.groups.get_mut(&id).expect("the group was found when the rules were checked")
}

/// The group `id`, if it has a master, so that slots can go to it.
pub(super) fn get_with_master(data: &pb::State, id: u32) -> Result<&pb::Group, Refusal> {
    let group = get(data, id)?;
    Refusal::unless(!group.servers.is_empty(), Code::GroupEmpty, || {
        format!("group {id} has no server: add one before slots go to it")
    })?;
    Ok(group)
}

/// The position of `address` in `group`; 0 is the master.
pub(super) fn position(group: &pb::Group, address: &str) -> Result<usize, Refusal> {
    group.servers.iter().position(|server| server.address == address).ok_or_else(|| {
        Refusal::new(
            Code::ServerUnknown,
            format!("group {} has no server {address}: see the list of groups", group.id),
        )
    })
}

/// The group of the server `address`, and its position there.
pub(super) fn find(data: &pb::State, address: &str) -> Option<(u32, usize)> {
    data.groups.values().find_map(|group| {
        let place = group.servers.iter().position(|server| server.address == address)?;
        Some((group.id, place))
    })
}

/// Refuses while the servers of a group must stay as they are.
pub(super) fn admit_edit(data: &pb::State, group: u32) -> Result<(), Refusal> {
    operations::admit(data, Wanted::Servers, &Scope::of_groups([group]))
}

/// The number of slots that are on the group or moving to it.
fn slots_in_use(data: &pb::State, id: u32) -> usize {
    let uses = |slot: &&pb::Slot| {
        slot.group == id || slot.action.as_ref().is_some_and(|action| action.target == id)
    };
    data.slots.iter().filter(uses).count()
}

pub(super) fn create(data: &mut pb::State, change: &pb::GroupCreate) -> Result<(), Refusal> {
    let id = change.group;
    Refusal::unless((1..=GROUP_ID_MAX).contains(&id), Code::InvalidValue, || {
        format!("{id} is not a group's id: give a number between 1 and {GROUP_ID_MAX}")
    })?;
    Refusal::unless(!data.groups.contains_key(&id), Code::GroupExists, || {
        format!("group {id} exists already: take another id")
    })?;
    data.groups.insert(id, pb::Group { id, ..pb::Group::default() });
    Ok(())
}

pub(super) fn remove(data: &mut pb::State, change: &pb::GroupRemove) -> Result<(), Refusal> {
    let group = get(data, change.group)?;
    admit_edit(data, group.id)?;
    refuse_in_use(data, group.id)?;
    Refusal::unless(group.servers.is_empty(), Code::GroupNotEmpty, || {
        let servers = group.servers.iter().map(|server| server.address.as_str());
        format!(
            "group {} still has servers ({}): remove them first, the master last",
            group.id,
            text::some_of(servers)
        )
    })?;
    data.groups.remove(&change.group);
    data.acknowledged_risks.retain(|risk| risk.group != change.group);
    spares::forget_group(data, change.group);
    Ok(())
}

fn refuse_in_use(data: &pb::State, id: u32) -> Result<(), Refusal> {
    let used = slots_in_use(data, id);
    Refusal::unless(used == 0, Code::GroupInUse, || {
        format!(
            "group {id} holds {} or is the target of their actions: move them to other groups or \
             cancel the actions first",
            count(used, "slot")
        )
    })
}

pub(super) fn add_server(data: &mut pb::State, change: &pb::ServerAdd) -> Result<(), Refusal> {
    let address = address::canonical(&change.address, Kind::TcpOrPath)?;
    text::check_text("data center", &change.datacenter, NAME_BYTES_MAX)?;
    let group = get(data, change.group)?;
    admit_edit(data, group.id)?;
    refuse_taken(data, &address)?;
    identity::refuse_known(data, &address, &change.run_id)?;
    Refusal::unless(group.servers.len() < GROUP_SERVERS_MAX, Code::LimitReached, || {
        format!(
            "group {} has {GROUP_SERVERS_MAX} servers, which is the limit: remove one",
            group.id
        )
    })?;
    data.spares.remove(&address);
    get_mut(data, change.group).servers.push(pb::Server {
        address,
        datacenter: change.datacenter.clone(),
        replica_reads: change.replica_reads,
        run_id: change.run_id.clone(),
        ..pb::Server::default()
    });
    Ok(())
}

/// Refuses an address that belongs to a server or a sentinel.
pub(super) fn refuse_taken(data: &pb::State, address: &str) -> Result<(), Refusal> {
    if let Some((group, _)) = find(data, address) {
        let message =
            format!("{address} is already a server of group {group}: remove it there first");
        return Err(Refusal::new(Code::AddressTaken, message));
    }
    Refusal::unless(!data.sentinels.contains_key(address), Code::AddressTaken, || {
        format!("{address} is already a sentinel: remove it from the sentinels first")
    })
}

pub(super) fn remove_server(
    data: &mut pb::State,
    change: &pb::ServerRemove,
) -> Result<(), Refusal> {
    let address = address::canonical(&change.address, Kind::TcpOrPath)?;
    let group = get(data, change.group)?;
    let position = position(group, &address)?;
    admit_edit(data, group.id)?;
    if position == 0 && group.servers.len() > 1 && pairing::is_standby(data) {
        get_mut(data, change.group).servers.remove(0);
        return pairing::lose_reader(data, change.group);
    } else if position == 0 {
        Refusal::unless(group.servers.len() == 1, Code::ServerIsMaster, || {
            format!(
                "{address} is the master of group {} and has replicas: promote one of them first, \
                 or remove them",
                group.id
            )
        })?;
        refuse_in_use(data, group.id)?;
    }
    get_mut(data, change.group).servers.remove(position);
    if position == 0 {
        get_mut(data, change.group).fence_epoch = 0;
        slots::forget_leftovers(data, change.group);
    }
    Ok(())
}

/// Gives a server another address. The replicas of a master are synced, which points them there.
pub(super) fn set_address(
    data: &mut pb::State,
    change: &pb::ServerSetAddress,
) -> Result<(), Refusal> {
    let (id, position) = sync::place(data, &change.address)?;
    let new = address::canonical(&change.new_address, Kind::TcpOrPath)?;
    admit_edit(data, id)?;
    refuse_taken(data, &new)?;
    Refusal::whole(data, |data| {
        let server = &mut get_mut(data, id).servers[position];
        let old = std::mem::replace(&mut server.address, new.clone());
        let known_run = std::mem::take(&mut server.run_id);
        identity::refuse_known(data, &new, &change.run_id)?;
        data.spares.remove(&new);
        goal::rename(data, &old, &new);
        let epoch = data.epoch + 1;
        let group = get_mut(data, id);
        if position == 0 && known_run != change.run_id {
            group.failover_epoch = epoch;
        }
        let server = &mut group.servers[position];
        server.restarted |= known_run != change.run_id;
        server.run_id.clone_from(&change.run_id);
        let follows = |server: &&pb::Server| {
            position == 0
                && server.has_followed
                && server.sync.is_none()
                && server.deposed.is_none()
        };
        let replicas = group.servers[1..].iter().filter(follows).map(|it| it.address.clone());
        for address in Vec::from_iter(replicas) {
            sync::begin(data, &pb::GroupSyncBegin { address, ..Default::default() })?;
        }
        if position == 0 && data.version >= version::V6 {
            let syncs = get_mut(data, id).servers.iter_mut().flat_map(|it| &mut it.sync);
            syncs.for_each(|sync| sync.has_new_address = true);
        }
        Ok(())
    })
}

pub(super) fn set_write_acks(
    data: &mut pb::State,
    change: &pb::GroupSetWriteAcks,
) -> Result<(), Refusal> {
    get(data, change.group)?;
    let replicas = change.replicas.unwrap_or(0);
    Refusal::unless(replicas <= WRITE_ACKS_MAX, Code::SettingInvalid, || {
        format!("write_acks cannot be {replicas}: give a whole number from 0 to {WRITE_ACKS_MAX}")
    })?;
    get_mut(data, change.group).write_acks = change.replicas;
    Ok(())
}

pub(super) fn acknowledge(
    data: &mut pb::State,
    change: &pb::ServerAcknowledge,
) -> Result<(), Refusal> {
    let (group, position) = sync::place(data, &change.address)?;
    get_mut(data, group).servers[position].acknowledged = change.acknowledged;
    Ok(())
}

pub(super) fn set_replica_reads(
    data: &mut pb::State,
    change: &pb::ServerSetReplicaReads,
) -> Result<(), Refusal> {
    let address = address::canonical(&change.address, Kind::TcpOrPath)?;
    let position = position(get(data, change.group)?, &address)?;
    get_mut(data, change.group).servers[position].replica_reads = change.enabled;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_acks_are_set_for_a_known_group_within_limits() {
        let mut data = pb::State::default();
        create(&mut data, &pb::GroupCreate { group: 1 }).expect("it is new");
        let mut set = |group, replicas| {
            let change = pb::GroupSetWriteAcks { group, replicas };
            let done = set_write_acks(&mut data, &change).map_err(|refusal| refusal.code);
            done.map(|()| data.groups[&1].write_acks)
        };
        assert_eq!(set(1, Some(WRITE_ACKS_MAX)), Ok(Some(WRITE_ACKS_MAX)));
        assert_eq!(set(1, Some(WRITE_ACKS_MAX + 1)), Err(Code::SettingInvalid));
        assert_eq!(set(2, None), Err(Code::GroupUnknown));
        assert_eq!(set(1, None), Ok(None));
    }
}
