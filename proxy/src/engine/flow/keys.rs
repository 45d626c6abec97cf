//! Requests with several keys that must be on one server.
//!
//! If they are on several servers, some requests can still be served ([`super::super::blocking`],
//! [`crate::engine::routing::lending`]). The others are refused.

use crate::command::{CommandId, Sort, ids};
use crate::engine::connections::session::Flow;
use crate::engine::routing::keys::Meeting;
use crate::engine::routing::lending;
use crate::engine::{Engine, blocking};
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
    pub(in crate::engine) fn forward_keys(
        &mut self,
        session: SessionId,
        id: CommandId,
        request: &Request<'_>,
    ) -> Flow {
        let known = self.continue_wait(session, id).or_else(|| self.loan_goes_on(session, id));
        if let Some(flow) = known {
            return flow;
        }
        let mut keys = std::mem::take(&mut self.keys);
        let flow = match self.find_keys(session, id, request, &mut keys) {
            Ok(slots) => self.forward_slots(session, id, &slots, &keys, request),
            Err(flow) => flow,
        };
        self.keys = keys;
        if flow == Flow::Next {
            self.stop_waiting(session);
            self.end_loan(session);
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
            && let Some(flow) = self.forward_sort(session, id, slots, request)
        {
            return flow;
        }
        if let Some(slot) = slots.only() {
            return self.forward(session, id, slot, request);
        }
        match self.routes.meeting(slots) {
            Meeting::At(_) => self.note_together(session, id, request, keys),
            Meeting::Nowhere(slot, reason) => return self.no_route(session, id, slot, reason),
            Meeting::Apart(one, other) => {
                let taken = match self.would_lose_watch(session) {
                    true => None,
                    false => self
                        .take_apart(session, id, *slots, keys, request)
                        .or_else(|| self.lend_keys(session, id, keys, request)),
                };
                return taken.unwrap_or_else(|| {
                    self.refuse_apart(session, id, request, keys, (one, other))
                });
            }
        }
        let spread = self.takes_several_connections(slots);
        if spread && let Some(flow) = self.wait_until_quiet(session) {
            return flow;
        }
        self.reads_slots(session, slots);
        let first = slots.iter().next().unwrap_or(0);
        let flow = self.forward(session, id, first, request);
        if spread && flow == Flow::Next {
            self.wait_for_answer(session);
        }
        flow
    }

    /// Handles a SORT whose keys may be on several servers, including those that its patterns name.
    /// Returns `None` if one server has them all.
    #[inline(never)]
    fn forward_sort(
        &mut self,
        session: SessionId,
        id: CommandId,
        slots: &SlotSet,
        request: &Request<'_>,
    ) -> Option<Flow> {
        let database = self.sessions[session].database;
        let Some(sort) = Sort::parse(id, request) else {
            // The server reports the error before it uses any key.
            let slot = self.routes.slot(database, request.arg(1));
            return Some(self.forward(session, id, slot, request));
        };
        let pattern = self.routes.pattern_elsewhere(database, &sort);
        let other = pattern.or(sort.store)?;
        let is_apart = matches!(self.routes.meeting(slots), Meeting::Apart(..))
            || pattern.is_some() && !self.routes.has_one_server();
        let obstacle = if sort.store == Some(sort.key) {
            Some("STORE would overwrite concurrent changes of the sorted key")
        } else {
            self.would_lose_watch(session).then_some("the client both tracks and watches keys")
        };
        let named = [Some(sort.key), Some(other)];
        match (is_apart, obstacle) {
            (true, None) => Some(self.sort_apart(session, id, &sort, other)),
            (true, why) => Some(self.refuse_keys(session, id, (id, database), named, why)),
            (false, why) => {
                if why.is_some() && pattern.is_some() && self.notes_cross_slots() {
                    self.note_cross_slot(session, (id, database), named, false);
                }
                None
            }
        }
    }

    /// Records a request with keys of several slots that runs because one server has them all.
    #[inline]
    pub(in crate::engine) fn note_together(
        &mut self,
        session: SessionId,
        id: CommandId,
        request: &Request<'_>,
        keys: &[u32],
    ) {
        if self.notes_cross_slots()
            && (!is_served_apart(id, keys) || self.would_lose_watch(session))
        {
            let database = self.sessions[session].database;
            self.find_cross_slot(session, (id, request, database), keys);
        }
    }
}
