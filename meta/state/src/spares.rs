//! The pool of servers that are in no group, and the ways between it and the groups.
//!
//! ```text
//!            add                 use
//! outside ────────> pool ────────────────────> group
//!         <────────      <────────────────────
//!           remove              retire
//! ```
//!
//! A replica that is retired while it is down keeps its record. It returns to its group when it
//! answers again, because only there can the leader compare its data.

use super::address::{self, Kind};
use super::limits::{GROUP_ID_MAX, NAME_BYTES_MAX, SPARES_MAX};
use super::refusal::Refusal;
use super::{goal, groups, identity, pairing, sync, text, version};
use codis_problems::reason;
use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;
use pb::server_retire::Fate;

/// Whether the server at this position of a group only waits until it can leave.
#[must_use]
pub fn is_replaced(position: usize, server: &pb::Server) -> bool {
    position > 0 && server.replaced_by > 0
}

/// The servers that make up a group, the master first.
pub fn members(group: &pb::Group) -> impl Iterator<Item = &pb::Server> + Clone {
    let servers = group.servers.iter().enumerate();
    servers.filter(|(position, server)| !is_replaced(*position, server)).map(|(_, server)| server)
}

fn get<'a>(data: &'a pb::State, address: &str) -> Result<(String, &'a pb::Spare), Refusal> {
    let address = address::canonical(address, Kind::TcpOrPath)?;
    match data.spares.get(&address) {
        Some(spare) => Ok((address, spare)),
        None => Err(Refusal::new(
            Code::ServerUnknown,
            format!("{address} is not a spare: see the list of spares"),
        )),
    }
}

fn refuse_full(data: &pb::State, address: &str) -> Result<(), Refusal> {
    let fits = data.spares.len() < SPARES_MAX || data.spares.contains_key(address);
    Refusal::unless(fits, Code::LimitReached, || {
        format!("the pool has {SPARES_MAX} servers, which is the limit: remove one")
    })
}

pub(super) fn add(data: &mut pb::State, change: &pb::SpareAdd) -> Result<(), Refusal> {
    let address = address::canonical(&change.address, Kind::TcpOrPath)?;
    text::check_text("data center", &change.datacenter, NAME_BYTES_MAX)?;
    groups::refuse_taken(data, &address)?;
    identity::refuse_known(data, &address, &change.expendable_run)?;
    refuse_full(data, &address)?;
    let pb::SpareAdd { datacenter, expendable_run, .. } = change.clone();
    data.spares.insert(address, pb::Spare { datacenter, expendable_run, ..Default::default() });
    Ok(())
}

pub(super) fn remove(data: &mut pb::State, change: &pb::SpareRemove) -> Result<(), Refusal> {
    let (address, spare) = get(data, &change.address)?;
    if change.at_once || spare.former.is_some() {
        data.spares.remove(&address);
    } else {
        let spare = pb::Spare { leaves: true, expendable_run: String::new(), ..spare.clone() };
        data.spares.insert(address, spare);
    }
    Ok(())
}

pub(super) fn emptied(data: &mut pb::State, change: &pb::SpareEmptied) -> Result<(), Refusal> {
    let (address, spare) = get(data, &change.address)?;
    if spare.expendable_run == change.run_id {
        data.spares.entry(address).and_modify(|spare| spare.expendable_run.clear());
    }
    Ok(())
}

pub(super) fn take(data: &mut pb::State, change: &pb::SpareUse) -> Result<(), Refusal> {
    let (address, spare) = get(data, &change.address)?;
    Refusal::unless(!spare.leaves && spare.former.is_none(), Code::ServerUnknown, || {
        format!("{address} cannot be used: see the list of spares")
    })?;
    let (group, datacenter, run_id) =
        (change.group, spare.datacenter.clone(), change.run_id.clone());
    Refusal::whole(data, |data| {
        if !data.groups.contains_key(&group) {
            groups::create(data, &pb::GroupCreate { group })?;
        }
        let mut replica_reads = false;
        if !change.replaces.is_empty() {
            let known = groups::get(data, group)?;
            let (position, size) =
                (replica(data, known, &change.replaces)?, members(known).count());
            let replaced = &mut groups::get_mut(data, group).servers[position];
            replaced.replaced_by = u32::try_from(size).unwrap_or(u32::MAX);
            replica_reads = replaced.replica_reads;
        }
        let add = pb::ServerAdd { group, address, datacenter, replica_reads, run_id };
        groups::add_server(data, &add)?;
        match change.syncs {
            true => sync::begin(
                data,
                &pb::GroupSyncBegin { address: add.address, ..Default::default() },
            ),
            false => Ok(()),
        }
    })
}

/// The position of a replica that has not been replaced. A standby has only replicas.
fn replica(data: &pb::State, group: &pb::Group, address: &str) -> Result<usize, Refusal> {
    let position = groups::position(group, address)?;
    let is_replica =
        (position > 0 || pairing::is_standby(data)) && group.servers[position].replaced_by == 0;
    Refusal::unless(is_replica, Code::ServerIsMaster, || {
        format!("{address} is the master of group {}, or has been replaced already", group.id)
    })?;
    Ok(position)
}

pub(super) fn take_back(
    data: &mut pb::State,
    change: &pb::SpareReturn,
    now: u64,
) -> Result<(), Refusal> {
    let (address, spare) = get(data, &change.address)?;
    let pb::spare::Former { group, server } = spare.former.clone().unwrap_or_default();
    groups::get_with_master(data, group)?;
    let (record, epoch) = (server.unwrap_or_default(), data.epoch);
    let (datacenter, run_id) = (spare.datacenter.clone(), change.run_id.clone());
    let add = pb::ServerAdd { group, address, datacenter, replica_reads: false, run_id };
    groups::add_server(data, &add)?;
    let reason_code = Some(reason!(ReplacedBySpare {}).into());
    let absent =
        pb::Deposed { epoch, reason_code, unix_ms: now, spare: true, ..Default::default() };
    let deposed = record.deposed.unwrap_or(absent);
    if let Some(server) = groups::get_mut(data, group).servers.last_mut() {
        server.deposed =
            Some(pb::Deposed { tick: change.tick, absent: deposed.spare, kept: false, ..deposed });
        server.restarted = record.restarted || record.run_id != server.run_id;
        (server.has_followed, server.replaced_by) = (record.has_followed, record.replaced_by);
    }
    Ok(())
}

pub(super) fn retire(data: &mut pb::State, change: &pb::ServerRetire) -> Result<(), Refusal> {
    let (group, position) = sync::place(data, &change.address)?;
    let server = data.groups[&group].servers[position].clone();
    let address = server.address.clone();
    refuse_full(data, &address)?;
    groups::remove_server(data, &pb::ServerRemove { group, address: address.clone() })?;
    let mut spare = pb::Spare { datacenter: server.datacenter.clone(), ..Default::default() };
    match change.fate() {
        Fate::Away => spare.former = Some(pb::spare::Former { group, server: Some(server) }),
        Fate::Pool => {}
        Fate::Emptied => spare.expendable_run = server.run_id,
        Fate::Freed => (spare.leaves, spare.detaches) = (true, true),
        Fate::Discarded => {
            (spare.leaves, spare.detaches, spare.expendable_run) = (true, true, server.run_id);
        }
    }
    data.spares.insert(address, spare);
    goal::note_left_keys(data, change);
    Ok(())
}

/// A later group with the same id has nothing to do with the replicas of a removed one.
pub(super) fn forget_group(data: &mut pb::State, group: u32) {
    let formers = data.spares.values_mut().filter_map(|spare| spare.former.as_mut());
    formers.filter(|former| former.group == group).for_each(|former| former.group = 0);
}

/// Takes back every consent to delete data that has not been used yet.
pub(super) fn revoke_consents(data: &mut pb::State) {
    data.spares.values_mut().for_each(|spare| spare.expendable_run.clear());
}

/// The invariants of the pool.
pub(super) fn check(data: &pb::State) -> Result<(), String> {
    if data.version < version::V4 && !(data.spares.is_empty() && data.goal.is_none()) {
        return Err("it has spares or a goal before version 4".into());
    }
    let is_sound = |(address, spare): &(&String, &pb::Spare)| {
        address::canonical(address, Kind::TcpOrPath).is_ok_and(|spelling| spelling == **address)
            && groups::find(data, address).is_none()
            && spare.former.as_ref().is_none_or(|former| former.group <= GROUP_ID_MAX)
    };
    match data.spares.iter().find(|spare| !is_sound(spare)) {
        Some((address, _)) => Err(format!("the spare {address:?}")),
        None if data.spares.len() > SPARES_MAX => Err("it has too many spares".into()),
        None => Ok(()),
    }
}
