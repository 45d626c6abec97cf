//! Sends requests to the server that the topology names for them.

use crate::command::{self, CommandId, ids};
use crate::engine::core::servers::requests::enlist;
use crate::engine::core::{Call, Core, Destination, Flow, Lane, NoRoute, Stall, runs_script};
use crate::ids::{BackendId, SessionId};
use crate::resp::Request;
use crate::topology::{Group, GroupIndex, SlotState, Topology};
use codis_conventions::errors::ErrorClass;

/// The index of the first argument of a script without keys: `EVAL script 0 argument`.
pub(crate) const FIRST_ARGUMENT: usize = 3;

/// Groups without a number are numbered from here on, by their index in the topology. Other numbers
/// end at 9999.
const NUMBERS_OF_NAMELESS: u16 = 10_000;

/// The master of a group that serves slots.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Master {
    pub(crate) number: u16,
    pub(crate) group: GroupIndex,
    pub(crate) server: u16,
}

/// The number of a group, given its index in the topology.
fn number(index: usize, group: &Group) -> u16 {
    match group.id {
        0 => NUMBERS_OF_NAMELESS + index as u16,
        id => id as u16,
    }
}

/// The numbers of all groups, in ascending order.
pub(crate) fn numbers(topology: &Topology) -> Vec<u16> {
    let groups = topology.groups.iter().enumerate();
    let mut numbers: Vec<u16> = groups.map(|(index, group)| number(index, group)).collect();
    numbers.sort_unstable();
    numbers
}

/// The group with this number, if the topology has it.
pub(crate) fn numbered(topology: &Topology, wanted: u16) -> Option<GroupIndex> {
    let mut groups = topology.groups.iter().enumerate();
    let found = groups.position(|(index, group)| number(index, group) == wanted);
    found.map(|index| GroupIndex(index as u16))
}

impl Core {
    pub(crate) fn forward(&mut self, call: Call<'_>, slot: u16) -> Flow {
        let Call { session, id, request } = call;
        let lane = self.sessions[session].lane();
        let read_only = command::is_read_only(id);
        // SCRIPT LOAD reaches masters only, and this shard can load only scripts that it knows.
        let is_known = id != ids::EVALSHA_RO || self.scripts.has(request.arg(1));
        // A search's cursor lives on one server.
        let replicas_too =
            is_known && !id.is_of_database() && self.may_read_replicas(session, read_only);
        let mut destination = self.route(slot, lane, replicas_too);
        // As in a plain walk, an iteration that starts again does so at the master.
        if replicas_too
            && runs_script(id)
            && let Destination::To(backend) = destination
            && self.has_foreign_cursor(request, backend)
        {
            destination = self.route(slot, lane, false);
        }
        match destination {
            Destination::To(backend) if runs_script(id) => self.send_script(call, slot, backend),
            Destination::To(backend) => self.send(call, backend),
            Destination::Nowhere(reason) => self.no_route(session, id, slot, reason),
        }
    }

    #[cold]
    pub(crate) fn no_route(
        &mut self,
        session: SessionId,
        id: CommandId,
        slot: u16,
        reason: NoRoute,
    ) -> Flow {
        match reason {
            NoRoute::Parked => {
                self.sessions[session].stall = Stall::Parked;
                enlist(&mut self.parked, &self.sessions, session);
                Flow::Wait
            }
            NoRoute::Offline => self.fail(session, id, &ErrorClass::SlotOffline.text(slot, "")),
            NoRoute::Moving => self.fail(session, id, &ErrorClass::SlotMoving.text(slot, "")),
        }
    }

    /// Sends a request that runs a script and declares no keys.
    pub(super) fn run_keyless(&mut self, call: Call<'_>) -> Flow {
        let Call { session, id, request } = call;
        match self.slot_of_keyless(self.sessions[session].database, request) {
            Some(slot) => self.forward(call, slot),
            None => self.refuse_nowhere(session, id),
        }
    }

    /// The slot for a script that declares no keys. If a placement rule puts all keys of its
    /// database into one slot, it is that one. Otherwise it is the slot of the first argument, as
    /// if that were a key, as in Codis. Without an argument, it is a slot of the group with the
    /// lowest number. `None` if no slot is served.
    pub(crate) fn slot_of_keyless(&self, database: u16, request: &Request<'_>) -> Option<u16> {
        let of_database = self.routes.topology.placement.of_database(database.into());
        let of_argument = || {
            let argument = (request.len() > FIRST_ARGUMENT).then(|| request.arg(FIRST_ARGUMENT))?;
            Some(self.routes.slot(database, argument))
        };
        // The script may write, so it waits like a request for a key while its master changes.
        let of_first = || {
            let slots = &self.routes.topology.slots;
            let stable = |master: &Master| {
                slots.iter().position(|slot| slot.state == SlotState::Stable(master.group))
            };
            let served = || slots.iter().position(|slot| slot.state != SlotState::Offline);
            let slot = self.masters().iter().find_map(stable).or_else(served);
            slot.map(|slot| slot as u16)
        };
        of_database.or_else(of_argument).or_else(of_first)
    }

    /// The masters of all groups that serve slots, by rising group number.
    pub(crate) fn masters(&self) -> Vec<Master> {
        let groups = self.routes.topology.groups.iter().enumerate();
        let mut masters: Vec<Master> = groups
            .filter_map(|(index, group)| {
                let number = number(index, group);
                let group = GroupIndex(index as u16);
                Some(Master { number, group, server: self.routes.master(group)? })
            })
            .collect();
        masters.sort_unstable_by_key(|master| master.number);
        masters
    }

    /// The connection to a server that fan-outs of this lane use: the first of the parallel ones.
    pub(crate) fn lane_to(&mut self, server: u16, lane: Lane) -> BackendId {
        self.backend_at(server, lane, 0)
    }

    pub(crate) fn refuse_nowhere(&mut self, session: SessionId, id: CommandId) -> Flow {
        self.fail(session, id, "ERR no group serves a slot")
    }

    /// The connection to the master of the group with the lowest number.
    pub(crate) fn first_lane(&mut self, session: SessionId) -> Option<BackendId> {
        let first = self.masters().first()?.server;
        let lane = self.sessions[session].lane();
        Some(self.lane_to(first, lane))
    }
}
