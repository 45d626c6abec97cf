//! Requests of sessions that need checks first: some are refused, some are queued, and some are
//! shown to MONITOR clients.

use crate::clients::Port;
use crate::command::{self, CommandId, ids};
use crate::engine::Engine;
use crate::engine::commands::acl;
use crate::engine::core::{Call, Flags, Flow, runs_script};
use crate::engine::features::pubsub::{self, subscribes};
use crate::engine::inspect::monitor;
use crate::ids::SessionId;
use crate::slots::SlotSet;
use crate::topology::Access;

/// Redis's own text, by which libraries know that they must look for another server.
const READ_ONLY: &str = "READONLY You can't write against a read only replica.";

impl Engine {
    /// Dispatches a request of such a session. Returns `None` for a request with one key that only
    /// had to be permitted or steered, and goes on as an ordinary one.
    #[inline(never)]
    pub(super) fn dispatch_unless_plain(&mut self, call: Call<'_>) -> Option<Flow> {
        let Call { session, id, request } = call;
        let target = &self.core.sessions[session];
        let is_plain = (target.flags - Flags::STEERED - Flags::CHECKED_USER).are_ordinary()
            && id.command().route == command::Route::Key
            && (!target.flags.contains(Flags::CHECKED_USER)
                || self.core.users.get(target.user).owns_key(id, request.arg(1)));
        match is_plain {
            true if target.flags.contains(Flags::STEERED) => self.steer(call),
            true => None,
            false => Some(self.dispatch_special(call)),
        }
    }

    /// Checks a request before it is routed, and shows it to MONITOR clients.
    #[inline(never)]
    pub(super) fn dispatch_special(&mut self, call: Call<'_>) -> Flow {
        match self.core.sessions[call.session].flags.contains(Flags::STEERED) {
            true => self.dispatch_steered(call),
            false => self.dispatch_checked(call),
        }
    }

    pub(super) fn dispatch_checked(&mut self, call: Call<'_>) -> Flow {
        let database = self.core.sessions[call.session].database;
        let flow = match self.check(call).unwrap_or_else(|| self.dispatch_other(call)) {
            Flow::Wait if self.core.has_left(call.session) => self.review_wait(call),
            flow => flow,
        };
        if flow == Flow::Next {
            self.monitors.show_to_monitors(&mut self.core, call, database);
        }
        flow
    }

    /// Checks a request before it is routed. The session may not be allowed to send it, or it may
    /// have to wait. Returns `None` if it can be routed.
    fn check(&mut self, call: Call<'_>) -> Option<Flow> {
        let Call { session, id, .. } = call;
        let flags = self.core.sessions[session].flags;
        let port = self.core.sessions[session].entrance.port;
        if port == Port::Sentinel {
            return Some(self.dispatch_as_sentinel(call));
        }
        // Subscriptions do not wait for each other.
        let goes_on = subscribes(id) && self.pubsub.is_subscribing(session);
        if flags.contains(Flags::BEHIND) && !goes_on {
            if let Some(flow) = self.core.wait_until_quiet(session) {
                return Some(flow);
            }
            self.core.sessions[session].flags.remove(Flags::BEHIND);
        }
        if flags.contains(Flags::HEAVY)
            && !self.has_begun(session)
            && !self.core.sessions[session].has_state()
            && let Some(flow) = self.core.choose_twins(session)
        {
            return Some(flow);
        }
        if !flags.contains(Flags::AUTHENTICATED)
            && !id.command().flags.intersects(command::Flags::NO_AUTH)
        {
            let text = self.access.refusal(&self.core, session, "NOAUTH Authentication required.");
            return Some(self.core.reject(session, id, text));
        }
        if flags.contains(Flags::CHECKED_USER) {
            if self.has_begun(session) {
                self.revoke_wait(call);
            } else if let Some(flow) = self.forbid(call) {
                return Some(flow);
            }
            self.handle_events();
        }
        if flags.intersects(Flags::CHECKED_USER | Flags::AS_USER)
            && let Some(flow) = self.choose_login(call)
        {
            return Some(flow);
        }
        if flags.contains(Flags::HELD)
            && !self.blocking.is_answered(session)
            && let Some(flow) = self.pause.hold(&mut self.core, call, &self.transactions)
        {
            return Some(flow);
        }
        if flags.contains(Flags::NEEDS_CHECKS)
            && let Some(flow) = self.refuse_unsafe(call)
        {
            return Some(flow);
        }
        let refused = if flags.contains(Flags::SUBSCRIBED_RESP2) {
            pubsub::refuse_while_subscribed(&mut self.core, session, id)
        } else if flags.contains(Flags::MONITOR) {
            monitor::refuse_to_monitor(&mut self.core, session, id)
        } else {
            None
        };
        if refused.is_some() {
            return refused;
        }
        if flags.contains(Flags::STEERED)
            && !self.has_begun(session)
            && let Some(flow) = self.steer(call)
        {
            return Some(flow);
        }
        if flags.contains(Flags::MULTI)
            && let Some(flow) = self.transactions.queue(&mut self.core, call)
        {
            return Some(flow);
        }
        if flags.intersects(Flags::EOF | Flags::DEAF)
            && let Some(flow) = self.refuse_departed(call)
        {
            return Some(flow);
        }
        if flags.contains(Flags::ORDERED)
            && let Some(flow) = self.await_departed(call)
        {
            return Some(flow);
        }
        // CLIENT CACHING does not apply to other CLIENT commands.
        if flags.contains(Flags::CACHING) && !id.command().name.starts_with("client") {
            return Some(self.run_with_caching(call));
        }
        None
    }

    /// Runs a request for which CLIENT CACHING was sent. Each server that gets the request gets
    /// CLIENT CACHING first. A transaction counts as one request.
    #[cold]
    fn run_with_caching(&mut self, call: Call<'_>) -> Flow {
        let flow = self.dispatch_other(call);
        let flags = &mut self.core.sessions[call.session].flags;
        if flow != Flow::Wait && !flags.contains(Flags::MULTI) {
            flags.remove(Flags::CACHING);
        }
        flow
    }

    /// Refuses a write that is not allowed or could not be confirmed, and a read that could be
    /// stale. Delays a write that an older one could undo.
    #[cold]
    fn refuse_unsafe(&mut self, call: Call<'_>) -> Option<Flow> {
        let Call { session, id, .. } = call;
        let commands = self.commands_of(session, id);
        let writes = commands.iter().copied().any(command::may_write);
        let reads = commands.iter().copied().any(command::is_read_only);
        // A request that has already begun must be completed.
        if !(writes || reads) || self.has_begun(session) {
            return None;
        }
        let is_refused = |id: &CommandId| match self.core.routes.topology.rules.access {
            Access::ReadWrite => false,
            // Its servers are replicas, which refuse the writes of a script themselves.
            Access::Standby => command::may_write(*id) && !runs_script(*id),
            Access::Switching | Access::ReadOnly => command::may_write(*id),
        };
        if commands.iter().any(is_refused) {
            return Some(self.refuse(session, id, READ_ONLY));
        }
        let slots = self.slots_concerned(call)?;
        if let Some(text) = self.core.why_unsafe(&slots, writes) {
            return Some(self.refuse(session, id, &text));
        }
        let is_queued = id != ids::EXEC && self.core.sessions[session].flags.contains(Flags::MULTI);
        let master = self.core.master_that(&slots, |server| !server.health.abandoned.is_empty())?;
        if !writes || is_queued {
            return None;
        }
        let waits = self.core.await_kills(session, master);
        Some(waits.unwrap_or_else(|text| self.fail_unsent(session, id, &text)))
    }

    /// Fails a request like any other for a server that is down.
    pub(super) fn fail_unsent(&mut self, session: SessionId, id: CommandId, text: &str) -> Flow {
        if id == ids::EXEC {
            self.transactions.discard_all(&mut self.core, session);
        }
        self.core.fail(session, id, text)
    }

    /// Refuses a request before it runs. For EXEC, this discards the transaction.
    fn refuse(&mut self, session: SessionId, id: CommandId, text: &str) -> Flow {
        match id {
            ids::EXEC => self.transactions.refuse_exec(&mut self.core, session, text),
            _ => self.core.reject(session, id, text),
        }
    }

    /// The slots of a request; empty if it is for all servers. `None` if its keys cannot be found:
    /// it is refused for that reason later.
    pub(super) fn slots_concerned(&self, call: Call<'_>) -> Option<SlotSet> {
        let Call { session, id, request } = call;
        if id == ids::EXEC {
            return Some(self.transactions.queued_slots(&self.core, session));
        }
        if matches!(id.command().route, command::Route::Split(split) if split.of(request).is_none())
        {
            return None;
        }
        let (mut keys, database) =
            (Vec::new(), self.transactions.next_database(&self.core, session));
        command::keys(id, request, &mut keys).ok()?;
        let mut slots = self.core.routes.slots_in(database, id, request, &keys);
        if keys.is_empty() && (runs_script(id) || id.is_of_database()) {
            slots.insert(self.core.slot_of_keyless(database, request)?);
        }
        Some(slots)
    }

    /// Whether the session's next request was offered before and has begun.
    pub(super) fn has_begun(&self, session: SessionId) -> bool {
        self.blocking.has_request(session)
            || self.core.loans.contains_key(&session)
            || self.transactions.has_parts(session)
    }

    /// Refuses a request that the session's user may not run.
    pub(super) fn forbid(&mut self, call: Call<'_>) -> Option<Flow> {
        let Call { session, id, request } = call;
        let user = self.core.user(session);
        if let Err(denied) = user.check(id, request) {
            let text = acl::note_denied(&mut self.core, session, &denied);
            return Some(self.refuse(session, id, &text));
        }
        if id == ids::EXEC {
            self.forbid_queued(session);
        }
        None
    }

    /// The rules may have changed since requests were queued. As in Redis, the others still run.
    fn forbid_queued(&mut self, session: SessionId) {
        let (user, mut all) = (self.core.user(session), Vec::new());
        self.transactions.queued_requests(session, |id, request| {
            all.push(user.check(id, request).err());
        });
        if all.iter().any(Option::is_some) {
            let mut error = |denied| acl::note_denied(&mut self.core, session, &denied);
            let errors = all.into_iter().map(|denied| denied.map(&mut error)).collect();
            self.transactions.refuse_queued(session, errors);
        }
    }

    /// Ends a blocked request that is forbidden by now. It still returns what it has taken.
    fn revoke_wait(&mut self, Call { session, id, request }: Call<'_>) {
        if self.blocking.has_request(session)
            && let Err(denied) = self.core.user(session).check(id, request)
            && self.core.sessions[session].flags.raise(Flags::REVOKED)
            && self.blocking.release_wait(&mut self.core, session, true)
        {
            acl::note_denied(&mut self.core, session, &denied);
        }
    }

    /// The commands that a request would run on servers.
    fn commands_of(&self, session: SessionId, id: CommandId) -> Vec<CommandId> {
        if id == ids::EXEC { self.transactions.queued_commands(session) } else { vec![id] }
    }
}
