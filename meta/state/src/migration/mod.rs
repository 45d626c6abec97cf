//! Opens the data of every release, and converts it to today's cluster version.
//!
//! A log holds requests, so replaying it needs the rules of its version. They are today's rules,
//! except for what this folder says, and for the places in other files that compare the version.
//! The replay ends with a [`raise`], after which a member writes a snapshot. So the old rules run
//! only once.
//!
//! - `commands`: the changes and the fields that each version knows.
//! - [`settings`]: removed settings, and former defaults.
//! - [`scripts`]: the setting that let scripts run unchecked.
//! - [`reasons`]: reasons that were stored as English text.
//! - `v1`, `v1_fields` and `v2`: the rules of the first two releases.

mod commands;
pub mod reasons;
pub mod scripts;
pub mod settings;
pub(crate) mod v1;
mod v1_fields;
mod v2;

use std::borrow::Cow;

use codis_proto::meta::v1 as pb;
use pb::command::Change;

use crate::refusal::Refusal;
use crate::version::{self, V1, V2, V3, V4, V5, V6, V7, VERSION};
use crate::{State, changes, in_sync, losses, placement_rules};

/// Makes a change by the rules of the state's version. Returns the id of the proxy that registered.
pub(crate) fn make(data: &mut pb::State, change: &Change, now: u64) -> Result<u64, Refusal> {
    commands::check(data.version, change)?;
    let mut change = change.clone();
    commands::remove_later_fields(data.version, &mut change);
    // Also under today's version: the proposer may not have known that the version has risen.
    reasons::read(&mut change);
    let proxy_id = match data.version {
        V1 => v1::make(data, &change, now),
        _ => changes::make(data, &change, now),
    }?;
    data.undone_moves = v2::unrepaired(data, &data.undone_moves);
    Ok(proxy_id)
}

/// Raises the version of the state.
pub(crate) fn raise(
    data: &mut pb::State,
    change: &pb::VersionRaise,
    version: u32,
) -> Result<(), Refusal> {
    if data.version < V7 && version >= V7 {
        data.undone_moves = v2::unrepaired(data, &change.undone_moves);
    }
    match data.version {
        V1 if version >= V7 => v1::roll_back_moves_at_barriers(data),
        V1 if version > V1 => v1::refuse_barriers(data)?,
        _ => {}
    }
    convert(data, version);
    Ok(())
}

/// Adapts a state to the rules of a higher version.
pub(crate) fn convert(data: &mut pb::State, version: u32) {
    let enters = |next: u32, data: &pb::State| data.version < next && next <= version;
    if enters(V2, data) {
        v1::convert(data);
        if version < V7 {
            settings::leave_v1(data);
        }
    }
    if enters(V5, data) {
        losses::convert(data);
    }
    if enters(V7, data) {
        scripts::enter_v7(data);
        settings::enter_v7(data);
        store_in_sync_sets(data);
        data.version = version;
        in_sync::follow(data);
    } else if enters(V6, data) {
        settings::enter_v6(data);
    }
    data.version = version;
}

/// Makes the replicas that are in step the members of their sets.
fn store_in_sync_sets(data: &mut pb::State) {
    let set = |group: &pb::Group| in_sync::of_replicas_in_step(data, group);
    let sets = Vec::from_iter(data.groups.values().map(set));
    for (group, set) in data.groups.values_mut().zip(sets) {
        group.in_sync = Some(set).filter(|set| !set.replicas.is_empty());
        group.servers.iter_mut().for_each(|server| server.awaited_tick = 0);
    }
}

impl State {
    /// The lines for the log that say what a command does to the settings of an earlier release.
    #[must_use]
    pub fn migration_notes(&self, command: &pb::Command) -> Vec<String> {
        let before = match &command.change {
            Some(Change::VersionRaise(_)) if command.version == VERSION => &self.data,
            Some(Change::StateRestore(pb::StateRestore { backup: Some(backup), .. }))
                if self.data.version == VERSION && crate::invariants::check(backup).is_ok() =>
            {
                backup
            }
            _ => return Vec::new(),
        };
        let mut after = before.clone();
        convert(&mut after, VERSION);
        settings::notes(before, &after)
    }
}

/// Refuses a proxy that the rules of the state's version do not accept.
pub(crate) fn check_proxy(data: &pb::State, register: &pb::ProxyRegister) -> Result<(), Refusal> {
    let is_of_v1 = register.protocol == V1 && register.process == 0;
    let needs_v5 = !data.users.is_empty() || placement_rules::has_whole(data);
    let oldest = match data.version {
        V7.. => data.version,
        _ if needs_v5 => V5,
        V3.. if is_of_v1 => V2,
        _ => V1,
    };
    match register.protocol < oldest {
        true => version::check_proxy(register, data.version),
        false => Ok(()),
    }
}

/// The version whose rules apply to a command while there is no product.
pub(crate) fn version_of_new_product(command: &pb::Command) -> u32 {
    match &command.change {
        _ if command.version > V1 => command.version,
        // Only the release of version 2 creates products with placement rules.
        Some(Change::ProductCreate(create)) if !create.placement.is_empty() => V2,
        _ => V1,
    }
}

/// A version as commands and snapshots have it. The release of version 2 did not raise the number.
#[must_use]
pub fn stored_version(version: u32) -> u32 {
    if version == V2 { V1 } else { version }
}

/// A command as the release of `version` decodes it, where that decides its checksum.
pub(crate) fn as_read(version: u32, command: &pb::Command) -> Cow<'_, pb::Command> {
    let read = match version {
        V1 => v1_fields::change_as_v1,
        V2 if matches!(command.change, Some(Change::StateRestore(_))) => v1_fields::change_as_v2,
        _ => return Cow::Borrowed(command),
    };
    Cow::Owned(pb::Command { change: command.change.clone().and_then(read), ..command.clone() })
}

/// The data of a snapshot, with its true version.
pub(crate) fn from_stored(mut data: pb::State) -> pb::State {
    if data.version == V1 && !data.product.is_empty() && data.time_unix_ms == 0 {
        data.version = V2;
    }
    if data.version == V1 {
        v1::name_processes(&mut data);
    }
    reasons::read(&mut data);
    data
}

/// The data as the release of its version stores it.
pub(crate) fn to_stored(data: &pb::State) -> Cow<'_, pb::State> {
    if data.version == VERSION {
        return Cow::Borrowed(data);
    }
    let mut stored = pb::State { version: stored_version(data.version), ..data.clone() };
    if data.version == V1 {
        v1_fields::state_as_v1(&mut stored);
    }
    reasons::write(data.version, &mut stored);
    Cow::Owned(stored)
}

/// Turns today's topology into the one that proxies get under the state's version.
pub(crate) fn adapt_topology(data: &pb::State, topology: &mut pb::Topology) {
    let version = data.version;
    if version >= V7 {
        return;
    }
    topology.moves = v1::move_rules(data);
    topology.rules.take_if(|_| version < V4);
    scripts::adapt_topology(data, topology);
    if let Some(rules) = &mut topology.rules {
        rules.checks_functions = version >= V5;
        rules.compatibility = if version == V6 { settings::behaves_as(data) } else { 0 };
    }
}
