//! The releases of cluster versions 1 and 2 both stored the version number 1, although their rules
//! differ. So the data has to show which one wrote it:
//!
//! - A snapshot of version 1 has a time. One of version 2 has none.
//! - A product of version 2 is created with placement rules.
//! - The release of version 2 also opened data of version 1, and read that log by its own rules.
//!   Once it has been the leader, the entries that follow fit only its reading. So a state of
//!   version 1 keeps that reading beside its own, and takes it over at the first entry that only
//!   that release can have written.

use std::collections::BTreeMap;

use codis_proto::meta::v1 as pb;
use pb::command::Change;

use super::{as_read, v1_fields};
use crate::version::{V1, V2, V7};
use crate::{State, actions, invariants};

impl State {
    /// What the release of version 2 makes of a snapshot of this state. `None` unless this is of
    /// version 1, and that release can open it.
    pub(crate) fn read_as_v2(&self) -> Option<Box<State>> {
        if self.data.version != V1 || self.data.product.is_empty() {
            return None;
        }
        let remembered = self.retries.to_list();
        let mut data = pb::State { version: V2, remembered, ..self.data.clone() };
        v1_fields::state_as_v1(&mut data);
        v1_fields::state_as_v2(&mut data);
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

    /// The moves that the release of version 1 had begun or finished, and that of version 2 has
    /// forgotten: the group that the keys of each slot had moved to. Both groups may have valid
    /// keys until the slot is there again.
    #[must_use]
    pub fn undone_moves(&self) -> BTreeMap<u32, u32> {
        // Earlier versions cannot store them, so only the log shows them.
        let known = if self.data.version < V7 { &self.undone } else { &self.data.undone_moves };
        unrepaired(&self.data, known)
    }
}

/// Those of the undone `moves` whose slots are not on their targets.
pub(crate) fn unrepaired(data: &pb::State, moves: &BTreeMap<u32, u32>) -> BTreeMap<u32, u32> {
    let is_open =
        |(slot, to): &(u32, u32)| data.slots.get(*slot as usize).is_some_and(|it| it.group != *to);
    moves.iter().map(|(slot, to)| (*slot, *to)).filter(is_open).collect()
}

fn undone(v1: &pb::State, v2: &pb::State) -> BTreeMap<u32, u32> {
    let one = |(slot, (was, is)): (u32, (&pb::Slot, &pb::Slot))| {
        let moved_to = match (&was.action, actions::migrating_since(was)) {
            (Some(action), Some(_)) => action.target,
            _ => was.group,
        };
        (moved_to != is.group && moved_to != 0).then_some((slot, moved_to))
    };
    (0..).zip(v1.slots.iter().zip(&v2.slots)).filter_map(one).collect()
}
