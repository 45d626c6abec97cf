//! Whether one server has all keys of a request.
//!
//! If one master serves the slots of all keys, the request runs there unchanged, whatever the slots
//! are. This is always so for a product with one group.

use crate::command::{self, CommandId, FanOut, Pattern, Sort, ids};
use crate::engine::core::servers::table::{Route, Routes};
use crate::engine::core::{Call, Core, Flow, NoRoute, is_reserved, runs_script};
use crate::ids::SessionId;
use crate::slots::SlotSet;
use crate::topology::{GroupIndex, SlotState};
use codis_conventions::slots::hash_tag;

/// Where a request's keys are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Location {
    /// One master serves all of the slots: the one with this index in the list of servers.
    At(u16),
    /// No server serves this slot now.
    Nowhere(u16, NoRoute),
    /// Different masters serve these two slots.
    Apart(u16, u16),
}

impl Routes {
    /// Finds where the keys in these slots are. There must be at least one slot.
    pub(crate) fn locate(&self, slots: &SlotSet) -> Location {
        let mut met: Option<(u16, u16)> = None;
        let mut nowhere = None;
        for slot in slots.iter() {
            let reason = match (self.slots[usize::from(slot)], met) {
                (Route::Server { master, .. }, None) => {
                    met = Some((slot, master));
                    continue;
                }
                (Route::Server { master, .. }, Some((_, known))) if master == known => continue,
                (Route::Server { .. }, Some((other, _))) => return Location::Apart(other, slot),
                (Route::Parked, _) => NoRoute::Parked,
                (Route::Offline, _) => NoRoute::Offline,
                (Route::Moving, _) => NoRoute::Moving,
            };
            nowhere.get_or_insert((slot, reason));
        }
        match (nowhere, met) {
            (None, Some((_, master))) => Location::At(master),
            (Some((slot, reason)), _) => Location::Nowhere(slot, reason),
            (None, None) => Location::Nowhere(0, NoRoute::Offline),
        }
    }

    /// The master that serves a slot. The error tells why none does.
    pub(crate) fn master_of(&self, slot: u16) -> Result<u16, (u16, NoRoute)> {
        match self.locate(&SlotSet::of(slot)) {
            Location::At(server) => Ok(server),
            Location::Nowhere(slot, reason) => Err((slot, reason)),
            Location::Apart(..) => Err((slot, NoRoute::Offline)),
        }
    }

    /// Whether one server has all keys, whatever their names are. Slots that are locked or moving
    /// may have their keys in any group.
    pub(crate) fn has_one_server(&self) -> bool {
        let mut routes = self.slots.iter().filter(|route| **route != Route::Offline);
        let first = routes.next();
        self.topology.groups.len() <= 1
            || matches!(first, Some(Route::Server { .. }))
                && routes.all(|route| Some(route) == first)
    }

    /// The first pattern of a SORT that may name keys outside the slot of the sorted key, without
    /// its field.
    pub(crate) fn pattern_elsewhere<'a>(&self, database: u16, sort: &Sort<'a>) -> Option<&'a [u8]> {
        let slot = Some(self.slot(database, sort.key));
        let found = sort.patterns().find(|pattern| self.slot_of_pattern(database, pattern) != slot);
        found.map(|pattern| pattern.keys)
    }

    /// The slot of all keys that a pattern names, if they share one.
    fn slot_of_pattern(&self, database: u16, pattern: &Pattern<'_>) -> Option<u16> {
        // A hash tag must be closed before the `*`, because an element may contain braces.
        let is_whole = self.topology.placement.of_whole(database.into()).is_some();
        let prefix = pattern.prefix();
        (is_whole || hash_tag(prefix).is_some()).then(|| self.slot(database, prefix))
    }
}

impl Core {
    /// The error for a command that is refused wherever its keys are. Some commands are refused
    /// only if there are several groups. Groups whose slots are locked or moving count, because
    /// they have keys too.
    pub(crate) fn refusal(&self, id: CommandId) -> Option<String> {
        let command = id.command();
        if command.route != command::Route::FanOut(FanOut::Single) {
            return command::refusal(id);
        }
        (self.routes.topology.groups.len() > 1 && !command.why.is_empty()).then(|| {
            format!("ERR '{}' is not supported by this proxy: {}", command.name, command.why)
        })
    }

    /// Whether a rule keeps all keys of a database in one slot.
    pub(crate) fn is_whole(&self, database: u16) -> bool {
        self.routes.topology.placement.of_whole(database.into()).is_some()
    }

    /// Whether a group may have keys of a database.
    pub(crate) fn may_have_keys(&self, group: GroupIndex, database: u16) -> bool {
        let topology = &self.routes.topology;
        let whole = topology.placement.of_whole(database.into());
        let state = whole.map(|slot| topology.slots[usize::from(slot)].state);
        !matches!(state, Some(SlotState::Stable(home)) if home != group)
    }

    /// The form of a learned command for a database. A module's command that needs all keys on one
    /// server can run in a whole database. The error is how the request was handled instead.
    pub(crate) fn learned_in(
        &mut self,
        session: SessionId,
        id: CommandId,
        database: u16,
    ) -> Result<CommandId, Flow> {
        let Some(own) = command::in_whole_database(id) else { return Ok(id) };
        if self.is_whole(database) {
            return Ok(own);
        }
        let Some(text) = self.refusal(id) else { return Ok(id) };
        self.note_cross_slot(session, (id, database), [None, None], true);
        let text = format!("{text}; {}", command::advice_for_modules(database));
        Err(self.reject(session, id, &text))
    }

    /// Finds the keys of a request and returns their slots. At least one key is required. The error
    /// is how the request was handled instead.
    pub(crate) fn find_keys(
        &mut self,
        call: Call<'_>,
        keys: &mut Vec<u32>,
    ) -> Result<SlotSet, Flow> {
        let Call { session, id, request } = call;
        if let Some(text) = self.refusal(id) {
            return Err(self.reject(session, id, &text));
        }
        keys.clear();
        if let Err(error) = command::keys(id, request, keys) {
            return Err(self.reject(session, id, &error.to_string()));
        }
        if keys.is_empty() {
            if runs_script(id) || id.is_of_database() {
                return Err(self.run_keyless(call));
            }
            let name = id.command().name;
            let text = match id.is_learned() {
                // The server knows how many arguments the command takes, but no key is too few.
                true => format!("ERR wrong number of arguments for '{name}' command"),
                false => format!("ERR '{name}' without a key is not supported"),
            };
            return Err(self.reject(session, id, &text));
        }
        if keys.iter().any(|key| is_reserved(request.arg(*key as usize))) {
            return Err(self.refuse_reserved(session, id));
        }
        let database = self.sessions[session].database;
        Ok(self.routes.slots_in(database, id, request, keys))
    }

    /// Refuses a request whose keys are on several servers. The slots are on two of them.
    pub(crate) fn refuse_apart(
        &mut self,
        call: Call<'_>,
        keys: &[u32],
        (one, other): (u16, u16),
    ) -> Flow {
        let Call { session, id, request } = call;
        let database = self.sessions[session].database;
        let in_slot = |slot: u16| {
            let mut keys = keys.iter().copied();
            let key = keys.find(|key| self.routes.slot_in(database, id, request, *key) == slot);
            key.map(|key| request.arg(key as usize))
        };
        let named = [in_slot(one), in_slot(other)];
        self.refuse_keys(session, id, (id, database), named, None)
    }

    /// Refuses a request because these keys of a command are on different servers, and records
    /// that. See [`command::crossslot`].
    pub(crate) fn refuse_keys(
        &mut self,
        session: SessionId,
        id: CommandId,
        (command, database): (CommandId, u16),
        keys: [Option<&[u8]>; 2],
        why: Option<&str>,
    ) -> Flow {
        self.note_cross_slot(session, (command, database), keys, true);
        let is_pattern = matches!(command, ids::SORT | ids::SORT_RO)
            && keys[1].is_some_and(|name| name.contains(&b'*'));
        // No rule with a pattern is advised for an empty name.
        let known = if is_pattern { vec![&[][..]] } else { keys.into_iter().flatten().collect() };
        let advice = command::advice(&self.routes.topology.placement, database, &known);
        self.reject(session, id, &command::crossslot(keys, why, &advice))
    }

    /// Refuses a request because this MOVE would take its key to another server, and records that.
    pub(crate) fn refuse_move(&mut self, call: Call<'_>, database: u16) -> Flow {
        let Call { session, id, request } = call;
        let (key, to) = (request.arg(1), request.arg(2));
        self.note_cross_slot(session, (ids::MOVE, database), [Some(key), Some(to)], true);
        let databases = [database, command::database(to).unwrap_or(database)];
        let text = command::crossslot_of_move(&self.routes.topology.placement, key, databases);
        self.reject(session, id, &text)
    }
}
