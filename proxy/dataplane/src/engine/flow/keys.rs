//! Requests with several keys that must be on one server.
//!
//! If they are on several servers, some requests can still be served
//! ([`crate::engine::features::blocking`], [`crate::engine::core::routing::lending`],
//! [`Splittable`]). The others are refused.

use crate::command::{Sort, Splittable, ids};
use crate::engine::Engine;
use crate::engine::core::routing::lending;
use crate::engine::core::{Call, Core, Flow, Location};
use crate::engine::features::blocking;
use crate::slots::SlotSet;

/// Whether a request outside a transaction is served even if its keys are on several servers.
fn is_served_apart(Call { id, request, .. }: Call<'_>, keys: &[u32]) -> bool {
    blocking::is_served_apart(id, keys)
        || lending::is_served(id) && keys.len() <= lending::KEYS_MAX
        || id == ids::SORT
        || Splittable::of(id, request).is_some()
}

impl Engine {
    /// Sends a request whose keys must be on one server.
    pub(super) fn forward_keys(&mut self, call: Call<'_>) -> Flow {
        let Call { session, id, .. } = call;
        let known = self
            .blocking
            .continue_wait(&mut self.core, session, id)
            .or_else(|| self.core.continue_loan(session, id));
        if let Some(flow) = known {
            return flow;
        }
        let mut keys = std::mem::take(&mut self.core.keys);
        let flow = match self.core.find_keys(call, &mut keys) {
            Ok(slots) => self.forward_slots(call, &slots, &keys),
            Err(flow) => flow,
        };
        self.core.keys = keys;
        if flow != Flow::Wait {
            self.blocking.stop_waiting(&mut self.core, session);
            self.core.end_loan(session);
        }
        flow
    }

    /// Sends a request with keys in these slots.
    fn forward_slots(&mut self, call: Call<'_>, slots: &SlotSet, keys: &[u32]) -> Flow {
        let Call { session, id, .. } = call;
        if matches!(id, ids::SORT | ids::SORT_RO)
            && let Some(flow) = forward_sort(&mut self.core, call, slots)
        {
            return flow;
        }
        if let Some(slot) = slots.only() {
            if keys.len() > 1 && self.core.notes_joined_keys() && !is_served_apart(call, keys) {
                let database = self.core.sessions[session].database;
                self.core.find_joined_keys(session, (id, call.request, database), keys);
            }
            return self.core.forward(call, slot);
        }
        match self.core.routes.locate(slots) {
            Location::At(_) => note_together(&mut self.core, call, keys),
            Location::Nowhere(slot, reason) => {
                return self.core.no_route(session, id, slot, reason);
            }
            Location::Apart(one, other) => {
                let taken = match self.core.would_lose_watch(session) {
                    true => None,
                    false => self
                        .blocking
                        .take_apart(&mut self.core, call, *slots, keys)
                        .or_else(|| self.core.lend_keys(call, keys))
                        .or_else(|| {
                            Some(self.core.split_keys(call, Splittable::of(id, call.request)?))
                        }),
                };
                return taken.unwrap_or_else(|| self.core.refuse_apart(call, keys, (one, other)));
            }
        }
        let spread = self.core.takes_several_connections(slots);
        if spread && let Some(flow) = self.core.wait_until_quiet(session) {
            return flow;
        }
        self.core.reads_slots(session, slots);
        let first = slots.iter().next().unwrap_or(0);
        let flow = self.core.forward(call, first);
        if spread && flow != Flow::Wait {
            self.core.wait_for_answer(session);
        }
        flow
    }
}

/// Handles a SORT whose keys may be on several servers, including those that its patterns name.
/// Returns `None` if one server has them all.
#[inline(never)]
fn forward_sort(core: &mut Core, call: Call<'_>, slots: &SlotSet) -> Option<Flow> {
    let Call { session, id, request } = call;
    let database = core.sessions[session].database;
    let Some(sort) = Sort::parse(id, request) else {
        // The server reports the error before it uses any key.
        let slot = core.routes.slot(database, request.arg(1));
        return Some(core.forward(call, slot));
    };
    let pattern = core.routes.pattern_elsewhere(database, &sort);
    let other = pattern.or(sort.store)?;
    let is_apart = matches!(core.routes.locate(slots), Location::Apart(..))
        || pattern.is_some() && !core.routes.has_one_server();
    let obstacle = if sort.store == Some(sort.key) {
        Some("STORE would overwrite concurrent changes of the sorted key")
    } else {
        core.would_lose_watch(session).then_some("the client both tracks and watches keys")
    };
    let named = [Some(sort.key), Some(other)];
    match (is_apart, obstacle) {
        (true, None) => Some(core.sort_apart(session, id, &sort, other)),
        (true, why) => Some(core.refuse_keys(session, id, (id, database), named, why)),
        (false, why) => {
            if why.is_some() && pattern.is_some() && core.notes_cross_slots() {
                core.note_cross_slot(session, (id, database), named, false);
            }
            None
        }
    }
}

/// Records a request with keys of several slots that runs because one server has them all.
#[inline]
pub(super) fn note_together(core: &mut Core, call: Call<'_>, keys: &[u32]) {
    let Call { session, id, request } = call;
    if core.notes_cross_slots() && (!is_served_apart(call, keys) || core.would_lose_watch(session))
    {
        let database = core.sessions[session].database;
        core.find_cross_slot(session, (id, request, database), keys);
    }
}
