//! The rules of cluster versions 1 and 2, where they differ from today's.
//!
//! Their releases both stored the version number 1, although their rules differ. So the data has to
//! show which one wrote it:
//!
//! - A snapshot of version 1 has a time. One of version 2 has none.
//! - A product of version 2 is created with placement rules.
//! - The release of version 2 also opened data of version 1, and read that log by its own rules.
//!   Once it has been the leader, the entries that follow fit only its reading. So a state of
//!   version 1 keeps that reading beside its own, and takes it over at the first entry that only
//!   that release can have written.
//!
//! [`v1`] has the rules of version 1. Those of version 2 are today's.

pub(crate) mod fields;
pub(crate) mod v1;

use std::borrow::Cow;

use codis_proto::meta::v1 as pb;
use pb::command::Change;

use crate::refusal::Refusal;
use crate::version::{self, V1, V2};
use crate::{State, actions, changes, invariants};

/// A move that the release of version 1 had begun or finished, and that of version 2 has forgotten.
/// Both groups may have valid keys of the slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UndoneMove {
    /// The slot.
    pub slot: u32,
    /// The group that the keys had moved to.
    pub moved_to: u32,
}

/// Makes a change by the rules of the state's version. Returns the id of the proxy that registered.
pub(crate) fn make(data: &mut pb::State, change: &Change, now: u64) -> Result<u64, Refusal> {
    match data.version {
        V1 => v1::make(data, change, now),
        _ => changes::make(data, change, now),
    }
}

/// A command as the release of `version` reads it: without the fields that it does not know.
pub(crate) fn as_read(version: u32, command: &pb::Command) -> Cow<'_, pb::Command> {
    let read = match version {
        V1 => fields::change_as_v1,
        V2 if matches!(command.change, Some(Change::StateRestore(_))) => fields::change_as_v2,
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
    data
}

/// The data as the release of its version stores it.
pub(crate) fn to_stored(data: &pb::State) -> Cow<'_, pb::State> {
    if data.version > V2 {
        return Cow::Borrowed(data);
    }
    let mut stored = pb::State { version: version::stored(data.version), ..data.clone() };
    if data.version == V1 {
        fields::state_as_v1(&mut stored);
    }
    Cow::Owned(stored)
}

impl State {
    /// What the release of version 2 makes of a snapshot of this state. `None` unless this is of
    /// version 1, and that release can open it.
    pub(crate) fn read_as_v2(&self) -> Option<Box<State>> {
        if self.data.version != V1 || self.data.product.is_empty() {
            return None;
        }
        let remembered = self.retries.to_list();
        let mut data = pb::State { version: V2, remembered, ..self.data.clone() };
        fields::state_as_v1(&mut data);
        fields::state_as_v2(&mut data);
        invariants::check(&data).ok()?;
        Some(Box::new(State::of(data)))
    }

    /// Keeps the reading of version 2 up to date, or takes it over if that release has proposed the
    /// command.
    pub(crate) fn follow_v2(&mut self, index: u64, command: &pb::Command) {
        let Some(mut other) = self.as_v2.take() else { return };
        let is_of_v2 = (command.version, command.proposer_version) == (V1, 0)
            && (!command.operator.is_empty() || *as_read(V1, command) != *command);
        if is_of_v2 {
            other.undone = undone(&self.data, &other.data);
            *self = *other;
        } else {
            if !matches!(command.change, Some(Change::VersionRaise(_))) {
                other.apply_command(index, command);
            }
            self.as_v2 = Some(other);
        }
    }

    /// The moves that the release of version 2 forgot when it opened this log. They are known only
    /// for as long as this member has the log of that time.
    #[must_use]
    pub fn undone_moves(&self) -> &[UndoneMove] {
        &self.undone
    }
}

fn undone(v1: &pb::State, v2: &pb::State) -> Vec<UndoneMove> {
    let one = |(slot, (was, is)): (u32, (&pb::Slot, &pb::Slot))| {
        let moved_to = match (&was.action, actions::migrating_since(was)) {
            (Some(action), Some(_)) => action.target,
            _ => was.group,
        };
        (moved_to != is.group && moved_to != 0).then_some(UndoneMove { slot, moved_to })
    };
    (0..).zip(v1.slots.iter().zip(&v2.slots)).filter_map(one).collect()
}
