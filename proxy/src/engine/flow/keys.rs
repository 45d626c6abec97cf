//! Requests with several keys that must be on one server.
//!
//! If they are on several servers, some requests can still be served
//! ([`crate::engine::features::blocking`], [`crate::engine::core::routing::lending`]). The others
//! are refused.

use crate::command::{CommandId, Sort, ids};
use crate::engine::Engine;
use crate::engine::core::Core;
use crate::engine::core::connections::session::Flow;
use crate::engine::core::routing::keys::Location;
use crate::engine::core::routing::lending;
use crate::engine::features::blocking;
use crate::ids::SessionId;
use crate::resp::Request;
use crate::slots::SlotSet;

/// Whether a request outside a transaction is served even if its keys are on several servers.
fn is_served_apart(id: CommandId, keys: &[u32]) -> bool {
    blocking::is_served_apart(id, keys)
        || lending::is_served(id) && keys.len() <= lending::KEYS_MAX
        || id == ids::SORT
}

impl Engine {
    /// Sends a request whose keys must be on one server.
    pub(super) fn forward_keys(
        &mut self,
        session: SessionId,
        id: CommandId,
        request: &Request<'_>,
    ) -> Flow {
        let known = self
            .blocking
            .continue_wait(&mut self.core, session, id)
            .or_else(|| self.core.continue_loan(session, id));
        if let Some(flow) = known {
            return flow;
        }
        let mut keys = std::mem::take(&mut self.core.keys);
        let flow = match self.core.find_keys(session, id, request, &mut keys) {
            Ok(slots) => self.forward_slots(session, id, &slots, &keys, request),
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
    fn forward_slots(
        &mut self,
        session: SessionId,
        id: CommandId,
        slots: &SlotSet,
        keys: &[u32],
        request: &Request<'_>,
    ) -> Flow {
        if matches!(id, ids::SORT | ids::SORT_RO)
            && let Some(flow) = forward_sort(&mut self.core, session, id, slots, request)
        {
            return flow;
        }
        if let Some(slot) = slots.only() {
            return self.core.forward(session, id, slot, request);
        }
        match self.core.routes.locate(slots) {
            Location::At(_) => note_together(&mut self.core, session, id, request, keys),
            Location::Nowhere(slot, reason) => {
                return self.core.no_route(session, id, slot, reason);
            }
            Location::Apart(one, other) => {
                let taken = match self.core.would_lose_watch(session) {
                    true => None,
                    false => self
                        .blocking
                        .take_apart(&mut self.core, session, id, *slots, keys, request)
                        .or_else(|| self.core.lend_keys(session, id, keys, request)),
                };
                return taken.unwrap_or_else(|| {
                    self.core.refuse_apart(session, id, request, keys, (one, other))
                });
            }
        }
        let spread = self.core.takes_several_connections(slots);
        if spread && let Some(flow) = self.core.wait_until_quiet(session) {
            return flow;
        }
        self.core.reads_slots(session, slots);
        let first = slots.iter().next().unwrap_or(0);
        let flow = self.core.forward(session, id, first, request);
        if spread && flow != Flow::Wait {
            self.core.wait_for_answer(session);
        }
        flow
    }
}

/// Handles a SORT whose keys may be on several servers, including those that its patterns name.
/// Returns `None` if one server has them all.
#[inline(never)]
fn forward_sort(
    core: &mut Core,
    session: SessionId,
    id: CommandId,
    slots: &SlotSet,
    request: &Request<'_>,
) -> Option<Flow> {
    let database = core.sessions[session].database;
    let Some(sort) = Sort::parse(id, request) else {
        // The server reports the error before it uses any key.
        let slot = core.routes.slot(database, request.arg(1));
        return Some(core.forward(session, id, slot, request));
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
pub(super) fn note_together(
    core: &mut Core,
    session: SessionId,
    id: CommandId,
    request: &Request<'_>,
    keys: &[u32],
) {
    if core.notes_cross_slots() && (!is_served_apart(id, keys) || core.would_lose_watch(session)) {
        let database = core.sessions[session].database;
        core.find_cross_slot(session, (id, request, database), keys);
    }
}
