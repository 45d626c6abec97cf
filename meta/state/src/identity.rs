//! Keeps track of which process is which server.
//!
//! A server is named by its address, but several addresses may lead to one process: `localhost` and
//! 127.0.0.1, two names of a host, a forwarded port, or a name that now belongs to another host.
//! Removing a group's leftover keys under one address would then delete live keys of the other
//! group. So the leader records the run id of each server's process, which is unique. If two
//! servers have the same run id, no operation starts in their groups that could delete keys.
//!
//! What the state knows about a server is about that process. If the process turns up under the
//! address of another server, its record follows it, see [`found`].

use std::collections::{BTreeMap, BTreeSet};
use std::mem::replace;

use super::limits::NAME_BYTES_MAX;
use super::refusal::Refusal;
use super::version::V5;
use super::{groups, sync, text};
use codis_problems::{Problem, problem};
use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;

/// Two addresses of one server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Twins<'a> {
    /// The two addresses, each with its group.
    pub servers: [(u32, &'a str); 2],
}

impl Twins<'_> {
    /// Whether either of them is in the group.
    #[must_use]
    pub fn concern(&self, group: u32) -> bool {
        self.servers.iter().any(|(of, _)| *of == group)
    }

    /// What operators are told.
    #[must_use]
    pub fn problem(&self) -> Problem {
        let [(group, server), (other_group, other)] = self.servers;
        problem!(ServerTwice { server, group, other, other_group })
    }
}

/// Every server that has more than one address in the groups.
#[must_use]
pub fn twins(data: &pb::State) -> Vec<Twins<'_>> {
    let mut runs = BTreeMap::new();
    let mut twins = Vec::new();
    for (group, server) in servers(data).filter(|(_, server)| !server.run_id.is_empty()) {
        let this = (group, server.address.as_str());
        match runs.get(server.run_id.as_str()) {
            None => drop(runs.insert(server.run_id.as_str(), this)),
            Some(first) => twins.push(Twins { servers: [*first, this] }),
        }
    }
    twins
}

fn servers(data: &pb::State) -> impl Iterator<Item = (u32, &pb::Server)> {
    data.groups.values().flat_map(|group| group.servers.iter().map(|server| (group.id, server)))
}

/// Refuses operations that could delete keys in one of these groups while one of its servers has
/// another address.
pub(super) fn refuse_twins(data: &pb::State, groups: &BTreeSet<u32>) -> Result<(), Refusal> {
    let found = twins(data);
    let found = found.iter().find(|twins| groups.iter().any(|group| twins.concern(*group)));
    match found {
        None => Ok(()),
        Some(twins) => Err(Refusal::new(Code::ServerTwice, twins.problem().text)),
    }
}

/// The same for a failover, which only needs a sound target. Other servers are checked before they
/// are made to follow, and the address of the master may have been given to another group's server.
pub(super) fn refuse_twin(data: &pb::State, address: &str) -> Result<(), Refusal> {
    let twins = twins(data);
    let is_target = |twins: &&Twins<'_>| twins.servers.iter().any(|(_, one)| *one == address);
    match twins.iter().find(is_target) {
        None => Ok(()),
        Some(twins) => Err(Refusal::new(Code::ServerTwice, twins.problem().text)),
    }
}

/// Refuses a new server that is already in a group under another address.
///
/// # Errors
/// The message names the known address.
pub fn refuse_known(data: &pb::State, address: &str, run_id: &str) -> Result<(), Refusal> {
    check_run(address, run_id)?;
    let known = servers(data).find(|(_, server)| !run_id.is_empty() && server.run_id == run_id);
    match known {
        None => Ok(()),
        Some((group, known)) => Err(Refusal::new(
            Code::ServerTwice,
            format!(
                "{address} is the same server as {} of group {group}: give another server",
                known.address
            ),
        )),
    }
}

pub(super) fn check_run(address: &str, run_id: &str) -> Result<(), Refusal> {
    text::check_text(&format!("run id of {address}"), run_id, NAME_BYTES_MAX)
}

/// Records what a leader has observed about servers.
pub(super) fn seen(data: &mut pb::State, change: &pb::ServersSeen) -> Result<(), Refusal> {
    for (address, run_id) in &change.run_ids {
        check_run(address, run_id)?;
    }
    for id in &change.guarded {
        if let Some(group) = data.groups.get_mut(id) {
            group.guarded = true;
        }
    }
    for (address, run_id) in &change.run_ids {
        // A server that was removed meanwhile is ignored.
        if let Some((group, place)) = groups::find(data, address) {
            let keeps_former = data.version >= V5;
            let server = &mut groups::get_mut(data, group).servers[place];
            if keeps_former && ![run_id, ""].contains(&server.run_id.as_str()) {
                server.former_run_id.clone_from(&server.run_id);
            }
            server.restarted |= !server.run_id.is_empty() && server.run_id != *run_id;
            if server.run_id != *run_id {
                server.errors = 0;
            }
            server.run_id.clone_from(run_id);
        }
    }
    note_contents(data, change);
    for (id, stranded) in &change.stranded {
        if let Some(group) = data.groups.get_mut(id) {
            group.stranded = *stranded && group.promotion.is_none();
        }
    }
    for (id, is_cache) in &change.caches {
        if let Some(group) = data.groups.get_mut(id) {
            group.is_cache = *is_cache;
        }
    }
    for (address, announces) in &change.announces {
        if let Some((group, place)) = groups::find(data, address) {
            groups::get_mut(data, group).servers[place].announces = *announces;
        }
    }
    for (address, name) in change.listed_as.iter().filter(|(_, it)| it.len() <= NAME_BYTES_MAX) {
        if let Some((group, place)) = groups::find(data, address) {
            groups::get_mut(data, group).servers[place].listed_as.clone_from(name);
        }
    }
    for (address, zone) in &change.zones {
        let is_valid = text::check_text("zone", zone, NAME_BYTES_MAX).is_ok();
        if let Some((group, place)) = groups::find(data, address).filter(|_| is_valid) {
            groups::get_mut(data, group).servers[place].datacenter.clone_from(zone);
        }
    }
    for (address, in_step) in &change.in_step {
        let run = change.in_step_runs.get(address);
        let is_of_now = |server: &&mut pb::Server| run.is_none_or(|run| *run == server.run_id);
        if let Some(server) = replica_mut(data, address).filter(is_of_now) {
            server.in_step = *in_step;
            server.has_followed |= *in_step;
            server.restarted &= !*in_step;
        }
    }
    for (address, reason) in &change.kept_code {
        if let Some(server) = replica_mut(data, address)
            && let Some(deposed) = &mut server.deposed
        {
            deposed.kept = true;
            server.sync_failure_code = crate::reasons::stored(Some(reason));
        }
    }
    Ok(())
}

/// Records that a process has turned up under the address of another server.
pub(super) fn found(data: &mut pb::State, change: &pb::ServerFound) -> Result<(), Refusal> {
    let pb::ServerFound { address, run_id, known_as, keeps_place } = change;
    let own = sync::place(data, known_as)?;
    let other = match data.spares.contains_key(address) {
        true => None,
        false => Some(sync::place(data, address)?),
    };
    let server = &data.groups[&own.0].servers[own.1];
    let is_its = server.run_id == *run_id || !keeps_place && server.former_run_id == *run_id;
    Refusal::unless(
        is_its && !run_id.is_empty() && other != Some(own),
        Code::ServerUnknown,
        || format!("{known_as} is not known as the process that answers at {address}"),
    )?;
    for (group, _) in [own].into_iter().chain(other) {
        groups::admit_edit(data, group)?;
    }
    if *keeps_place {
        exchange(data, own, address, other);
        return Ok(());
    }
    let server = &mut groups::get_mut(data, own.0).servers[own.1];
    if server.run_id == *run_id {
        (server.run_id, server.restarted, server.errors) = (String::new(), true, 0);
        // The topology now names no master process, so proxies must wait for an admitted one.
        groups::get_mut(data, own.0).guarded |= own.1 == 0;
    } else {
        server.former_run_id.clear();
    }
    Ok(())
}

/// Exchanges the address of the server at `own` with that of the server at `other`, or else of the
/// spare `address`. A data center is that of the name's machine, so it goes with the address.
fn exchange(data: &mut pb::State, own: (u32, usize), address: &str, other: Option<(u32, usize)>) {
    let server = &data.groups[&own.0].servers[own.1];
    let (left, datacenter) = (server.address.clone(), server.datacenter.clone());
    let taken = if let Some((group, place)) = other {
        let other = &mut groups::get_mut(data, group).servers[place];
        (replace(&mut other.address, left), replace(&mut other.datacenter, datacenter))
    } else {
        let mut spare = data.spares.remove(address).unwrap_or_default();
        let taken = replace(&mut spare.datacenter, datacenter);
        data.spares.insert(left, spare);
        (address.to_owned(), taken)
    };
    let server = &mut groups::get_mut(data, own.0).servers[own.1];
    (server.address, server.datacenter) = taken;
}

/// Records what offsets and ticks do not show about the data of servers.
fn note_contents(data: &mut pb::State, change: &pb::ServersSeen) {
    for (address, errors) in &change.errors {
        if let Some((group, place)) = groups::find(data, address) {
            let server = &mut groups::get_mut(data, group).servers[place];
            server.incomplete |= place > 0 && is_new_error(server, *errors);
            server.errors = *errors;
        }
    }
    for (address, tick) in &change.awaited_ticks {
        if let Some(server) = replica_mut(data, address) {
            server.awaited_tick = *tick;
        }
    }
    let is_short =
        |it: &pb::Receipt| it.run_id.len().max(it.replication_id.len()) <= NAME_BYTES_MAX;
    for (address, position) in change.unsaved.iter().filter(|(_, it)| is_short(it)) {
        if let Some(server) = replica_mut(data, address) {
            server.unsaved = Some(position.clone());
        }
    }
}

/// Whether a server that reports this many `errors` has had one that its record lacks. CONFIG
/// RESETSTAT starts the count again.
#[must_use]
pub fn is_new_error(server: &pb::Server, errors: u64) -> bool {
    ![0, server.errors].contains(&errors)
}

/// The server at that address, if it is a replica. `None` if it was removed or has become the
/// master, because the observation no longer applies.
fn replica_mut<'a>(data: &'a mut pb::State, address: &str) -> Option<&'a mut pb::Server> {
    let (group, place) = groups::find(data, address)?;
    (place > 0).then(|| &mut groups::get_mut(data, group).servers[place])
}
