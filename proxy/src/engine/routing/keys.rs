//! Whether one server has all keys of a request.
//!
//! If one master serves the slots of all keys, the request runs there unchanged, whatever the slots
//! are. This is always so for a product with one group.

use super::route::{NoRoute, Route, Routes, is_reserved};
use crate::command::{self, CommandId, FanOut};
use crate::engine::Engine;
use crate::engine::connections::session::Flow;
use crate::engine::servers::scripts::runs_script;
use crate::ids::SessionId;
use crate::resp::Request;
use crate::slots::SlotSet;

/// Where a request's keys are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::engine) enum Meeting {
    /// One master serves all of the slots: the one with this index in the list of servers.
    At(u16),
    /// No server serves this slot now.
    Nowhere(u16, NoRoute),
    /// Different masters serve these two slots.
    Apart(u16, u16),
}

impl Routes {
    /// Finds where the keys in these slots are. There must be at least one slot.
    pub(in crate::engine) fn meeting(&self, slots: &SlotSet) -> Meeting {
        let mut met: Option<(u16, u16)> = None;
        let mut nowhere = None;
        for slot in slots.iter() {
            let reason = match (self.slots[usize::from(slot)], met) {
                (Route::Server { master, .. }, None) => {
                    met = Some((slot, master));
                    continue;
                }
                (Route::Server { master, .. }, Some((_, known))) if master == known => continue,
                (Route::Server { .. }, Some((other, _))) => return Meeting::Apart(other, slot),
                (Route::Parked, _) => NoRoute::Parked,
                (Route::Offline, _) => NoRoute::Offline,
                (Route::Moving, _) => NoRoute::Moving,
            };
            nowhere.get_or_insert((slot, reason));
        }
        match (nowhere, met) {
            (None, Some((_, master))) => Meeting::At(master),
            (Some((slot, reason)), _) => Meeting::Nowhere(slot, reason),
            (None, None) => Meeting::Nowhere(0, NoRoute::Offline),
        }
    }
}

impl Engine {
    /// [`Engine::refusal_in`] for the session's database.
    pub(in crate::engine) fn refusal(
        &self,
        session: SessionId,
        id: CommandId,
        request: &Request<'_>,
    ) -> Option<String> {
        self.refusal_in(self.sessions[session].database, id, request)
    }

    /// The error for a request that is refused in this database wherever its keys are; see
    /// [`command::refusal`]. Some requests are refused only if there are several groups. Groups
    /// whose slots are locked or moving count, because they have keys too.
    pub(in crate::engine) fn refusal_in(
        &self,
        database: u16,
        id: CommandId,
        request: &Request<'_>,
    ) -> Option<String> {
        let command = id.command();
        let has_several_groups = self.routes.topology.groups.len() > 1;
        if command.route == command::Route::FanOut(FanOut::Single) {
            let is_refused = has_several_groups && !command.why.is_empty();
            return is_refused.then(|| {
                format!("ERR '{}' is not supported by this proxy: {}", command.name, command.why)
            });
        }
        let text = command::refusal(id, request, |key| self.routes.slot(database, key))?;
        if command.route == command::Route::Unsupported {
            return Some(text);
        }
        (has_several_groups && !self.sorts_in_one_slot(database, request)).then_some(text)
    }

    /// Whether a placement rule puts all keys that a SORT may read into one slot.
    fn sorts_in_one_slot(&self, database: u16, request: &Request<'_>) -> bool {
        let all = self.routes.topology.placement.of_database(database.into());
        let patterns = command::sort_patterns(request);
        all == Some(self.routes.slot(database, request.arg(1)))
            && patterns.iter().all(|(_, pattern)| !pattern.contains(&b'{'))
    }

    /// Finds the keys of a request and returns their slots. At least one key is required. The error
    /// is how the request was handled instead.
    pub(in crate::engine) fn find_keys(
        &mut self,
        session: SessionId,
        id: CommandId,
        request: &Request<'_>,
        keys: &mut Vec<u32>,
    ) -> Result<SlotSet, Flow> {
        if let Some(text) = self.refusal(session, id, request) {
            return Err(self.reject(session, id, &text));
        }
        keys.clear();
        if let Err(error) = command::keys(id, request, keys) {
            return Err(self.reject(session, id, &error.to_string()));
        }
        if keys.is_empty() {
            if runs_script(id) {
                return Err(self.run_keyless(session, id, request));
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
    pub(in crate::engine) fn refuse_apart(
        &mut self,
        session: SessionId,
        id: CommandId,
        request: &Request<'_>,
        keys: &[u32],
        (one, other): (u16, u16),
    ) -> Flow {
        let database = self.sessions[session].database;
        let in_slot = |slot: u16| {
            let mut keys = keys.iter().copied();
            let key = keys.find(|key| self.routes.slot_in(database, id, request, *key) == slot);
            key.map(|key| request.arg(key as usize))
        };
        let named = [in_slot(one), in_slot(other)];
        self.note_cross_slot(session, (id, database), named, true);
        self.reject(session, id, &command::crossslot(database, named))
    }
}
