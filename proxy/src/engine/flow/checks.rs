//! Requests of sessions that need checks first: some are refused, some are queued, and some are
//! shown to MONITOR clients.

use crate::command::{self, CommandId, ids};
use crate::engine::Engine;
use crate::engine::connections::flags::Flags;
use crate::engine::connections::session::Flow;
use crate::engine::pubsub::subscribes;
use crate::engine::servers::table::Route;
use crate::engine::tracking::Tracking;
use crate::ids::SessionId;
use crate::resp::Request;
use crate::slots::SlotSet;
use std::rc::Rc;

impl Engine {
    /// Dispatches a request of such a session. The request is checked before it is routed, and
    /// shown to MONITOR clients.
    #[cold]
    #[inline(never)]
    pub(in crate::engine) fn dispatch_special(
        &mut self,
        session: SessionId,
        id: CommandId,
        request: &Request<'_>,
    ) -> Flow {
        let database = self.sessions[session].database;
        let rejected = self.command_stats(id).rejected;
        let flow = match self.look_at(session, id, request) {
            Some(flow) => flow,
            None => self.dispatch_other(session, id, request),
        };
        if flow == Flow::Next && self.command_stats(id).rejected == rejected {
            self.show_to_monitors(session, database, id, request);
        }
        flow
    }

    /// Checks a request before it is routed. The session may not be allowed to send it, or it may
    /// have to wait. Returns `None` if it can be routed.
    fn look_at(
        &mut self,
        session: SessionId,
        id: CommandId,
        request: &Request<'_>,
    ) -> Option<Flow> {
        let flags = self.sessions[session].flags;
        // Subscriptions do not wait for each other.
        let goes_on = subscribes(id) && self.is_subscribing(session);
        if flags.has(Flags::BEHIND) && !goes_on {
            if let Some(flow) = self.wait_until_quiet(session) {
                return Some(flow);
            }
            self.sessions[session].flags.unset(Flags::BEHIND);
        }
        if !flags.has(Flags::AUTHENTICATED) && !id.command().flags.any(command::Flags::NO_AUTH) {
            return Some(self.reject(session, id, "NOAUTH Authentication required."));
        }
        if flags.has(Flags::RESTRICTED) {
            // New rules apply from the next request on. This one may have taken something already.
            let refused = match self.has_begun(session) {
                true => None,
                false => self.forbid(session, id, request),
            };
            if let Some(flow) = refused.or_else(|| self.act_as_user(session, id)) {
                return Some(flow);
            }
        }
        if flags.has(Flags::HELD)
            && let Some(flow) = self.hold(session, id)
        {
            return Some(flow);
        }
        if flags.has(Flags::WARY)
            && let Some(flow) = self.refuse_unsafe(session, id, request)
        {
            return Some(flow);
        }
        let refused = if flags.has(Flags::HEARS_ONLY) {
            self.refuse_while_subscribed(session, id)
        } else if flags.has(Flags::MONITOR) {
            self.refuse_to_monitor(session, id)
        } else {
            None
        };
        if refused.is_some() {
            return refused;
        }
        if flags.has(Flags::MULTI)
            && let Some(flow) = self.queue(session, id, request)
        {
            return Some(flow);
        }
        // CLIENT CACHING does not apply to other CLIENT commands.
        if flags.has(Flags::CACHING) && !id.command().name.starts_with("client") {
            return Some(self.run_with_caching(session, id, request));
        }
        None
    }

    /// [`Engine::dispatch`] for a request that was queued.
    #[cold]
    pub(in crate::engine) fn dispatch_queued(
        &mut self,
        session: SessionId,
        request: &Request<'_>,
    ) -> Flow {
        // MONITOR clients saw the request when it was queued.
        let on = self.monitors.pause();
        let flow = self.dispatch(session, request);
        self.monitors.set_back(on);
        flow
    }

    /// Runs a request for which CLIENT CACHING was sent. Each server that gets the request gets
    /// CLIENT CACHING first. A transaction counts as one request.
    #[cold]
    pub(in crate::engine) fn run_with_caching(
        &mut self,
        session: SessionId,
        id: CommandId,
        request: &Request<'_>,
    ) -> Flow {
        self.caching = self.tracking(session).map(Tracking::is_optin);
        // A request in its own buffer takes the slower path, which checks `caching`.
        self.large.get_or_insert_with(|| Rc::new(request.bytes.to_vec()));
        let flow = self.dispatch_other(session, id, request);
        self.large = None;
        self.caching = None;
        let flags = &mut self.sessions[session].flags;
        if flow == Flow::Next && !flags.has(Flags::MULTI) {
            flags.unset(Flags::CACHING);
        }
        flow
    }

    /// Refuses a write that could not be confirmed.
    #[cold]
    pub(in crate::engine) fn refuse_unsafe(
        &mut self,
        session: SessionId,
        id: CommandId,
        request: &Request<'_>,
    ) -> Option<Flow> {
        let writes = match id {
            ids::EXEC => self.queued_commands(session).into_iter().any(command::may_write),
            id => command::may_write(id),
        };
        // A request that has already begun must be completed.
        if !writes || self.has_begun(session) {
            return None;
        }
        let slots = match id {
            ids::EXEC => self.queued_slots(session),
            id => {
                let mut keys = Vec::new();
                // A request whose keys cannot be found is refused for that reason later.
                command::keys(id, request, &mut keys).ok()?;
                self.routes.slots_in(self.next_database(session), id, request, &keys)
            }
        };
        let master = |slot: u16| match self.routes.slots[usize::from(slot)] {
            Route::Server { master, .. } => Some(&self.routes.servers[usize::from(master)]),
            _ => None,
        };
        let concerned = match slots == SlotSet::default() {
            // FLUSHALL and similar commands.
            true => self.routes.servers.iter().find(|server| server.lacks_replicas()),
            false => slots.iter().filter_map(master).find(|server| server.lacks_replicas()),
        };
        let text = format!(
            "NOREPLICAS Not enough good replicas to write: {} has fewer than the {} that \
             write_acks requires",
            concerned?.address(),
            concerned?.write_acks.replicas
        );
        Some(match id {
            ids::EXEC => self.refuse_exec(session, &text),
            _ => self.reject(session, id, &text),
        })
    }

    /// Whether the session's next request was offered before and has begun.
    fn has_begun(&self, session: SessionId) -> bool {
        let target = &self.sessions[session];
        let own = target.own.as_ref();
        own.is_some_and(|own| own.blocked.is_some() || own.loan.is_some()) || self.has_parts(target)
    }
}
