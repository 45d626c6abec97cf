//! Sends each request to the place that answers it.

use crate::clients::CutReason;
use crate::command::{self, CommandId, LookupError, Route, ids};
use crate::engine::Engine;
use crate::engine::connections::flags::Flags;
use crate::engine::connections::session::Flow;
use crate::engine::routing::keys::Meeting;
use crate::engine::routing::route::is_reserved;
use crate::ids::SessionId;
use crate::resp::Request;
use crate::slots;

impl Engine {
    /// Routes one request to the place that answers it.
    #[inline(always)]
    pub(in crate::engine) fn dispatch(
        &mut self,
        session: SessionId,
        request: &Request<'_>,
    ) -> Flow {
        let id = match command::resolve(request) {
            Ok(id) => id,
            Err(error) => return self.dispatch_unresolved(session, request, error),
        };
        let command = id.command();
        let target = &mut self.sessions[session];
        target.last_command = id;
        let (row, database) = (target.row, target.database);
        if !target.flags.are_ordinary() {
            return self.dispatch_special(session, id, request);
        }
        #[cfg(feature = "fault-injection")]
        if let Some(flow) = self.inject_fault(session, id, request) {
            return flow;
        }
        if command.route == Route::Key {
            let key = request.arg(1);
            let slot = slots::slot(key);
            let known = match self.routes.shortcut(slot, row) {
                None => self.routes.shortcut_by_rules(database, id, (slot, key), row),
                known => known,
            };
            return match known {
                Some(backend) => self.send(session, backend, id, request),
                None => self.forward_key(session, id, slot, request),
            };
        }
        self.dispatch_other(session, id, request)
    }

    /// Handles every route except the single-key route, which nearly all requests take.
    #[inline(never)]
    pub(in crate::engine) fn dispatch_other(
        &mut self,
        session: SessionId,
        id: CommandId,
        request: &Request<'_>,
    ) -> Flow {
        if !self.cache.is_empty()
            && let Some(flow) = self.read_hot_keys(session, id, request)
        {
            return flow;
        }
        let command = id.command();
        match command.route {
            Route::Key => self.forward_key(session, id, slots::slot(request.arg(1)), request),
            Route::Local(local) => self.local(session, id, local, request),
            Route::Keys => self.forward_keys(session, id, request),
            Route::Split(split) => self.split(session, id, split, request),
            Route::Publish => self.publish(session, id, request),
            Route::FanOut(what) => self.fan_out(session, id, what, request),
            Route::Blocking => match self.block(session, id, request) {
                Some(flow) => flow,
                None => self.forward_keys(session, id, request),
            },
            Route::Unsupported => {
                let text = self.refusal(id).unwrap_or_else(|| {
                    format!("ERR '{}' is not supported by this proxy", command.name)
                });
                self.reject(session, id, &text)
            }
        }
    }

    /// Sends a request with one key, its first argument.
    #[cold]
    #[inline(never)]
    fn forward_key(
        &mut self,
        session: SessionId,
        id: CommandId,
        slot: u16,
        request: &Request<'_>,
    ) -> Flow {
        if self.routes.has_rules() {
            return self.forward_placed(session, id, slot, request);
        }
        if is_reserved(request.arg(1)) {
            return self.refuse_reserved(session, id);
        }
        self.forward_one(session, id, slot, request)
    }

    /// Sends a request with one key to the key's slot, unless the cache has the reply.
    fn forward_one(
        &mut self,
        session: SessionId,
        id: CommandId,
        slot: u16,
        request: &Request<'_>,
    ) -> Flow {
        if id == ids::MOVE {
            // The key may be hot in the other database.
            self.pass_cache(session);
        }
        if self.cache.has_slot(slot)
            && let Some(flow) = self.read_hot_key(session, id, slot, request)
        {
            return flow;
        }
        self.forward(session, id, slot, request)
    }

    /// [`Engine::forward_key`] when placement rules may put the key in another slot than its own.
    fn forward_placed(
        &mut self,
        session: SessionId,
        id: CommandId,
        own: u16,
        request: &Request<'_>,
    ) -> Flow {
        // A placement rule may match reserved keys too.
        if is_reserved(request.arg(1)) {
            return self.refuse_reserved(session, id);
        }
        let database = self.sessions[session].database;
        let placed = self.routes.topology.placement.slot(database.into(), request.arg(1));
        if id == ids::MOVE {
            let slots = self.routes.slots_in(database, id, request, &[1]);
            match self.routes.meeting(&slots) {
                Meeting::At(_) => self.note_together(session, id, request, &[1]),
                Meeting::Apart(..) => return self.refuse_move(session, id, database, request),
                Meeting::Nowhere(slot, reason) => return self.no_route(session, id, slot, reason),
            }
        }
        self.forward_one(session, id, placed.unwrap_or(own), request)
    }

    /// Handles a request that is not a valid call of a command in the table. A server may know the
    /// command.
    #[cold]
    fn dispatch_unresolved(
        &mut self,
        session: SessionId,
        request: &Request<'_>,
        error: LookupError,
    ) -> Flow {
        // A browser or a forged request is speaking HTTP to this port. What follows may be commands
        // chosen by an attacker, so none of it is run. Redis does the same.
        let name = request.arg(0);
        if name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:") {
            self.cut(session, CutReason::Http);
            return Flow::Next;
        }
        let flags = self.sessions[session].flags;
        if error != LookupError::UnknownCommand || !flags.has(Flags::AUTHENTICATED) {
            return self.refuse_unresolved(session, request, error);
        }
        if name.eq_ignore_ascii_case(b"slotsrestore") {
            return self.slots_restore(session, request);
        }
        match self.learned(session, request) {
            Err(flow) => flow,
            Ok(None) => self.refuse_unresolved(session, request, error),
            Ok(Some(id)) => {
                self.sessions[session].last_command = id;
                match flags.are_ordinary() {
                    true => self.dispatch_other(session, id, request),
                    false => self.dispatch_special(session, id, request),
                }
            }
        }
    }

    fn refuse_unresolved(
        &mut self,
        session: SessionId,
        request: &Request<'_>,
        error: LookupError,
    ) -> Flow {
        match error {
            LookupError::WrongArity(id) => self.command_stats(id).rejected += 1,
            _ => self.counters.unknown_commands += 1,
        }
        if self.abort_transaction(session) && error == LookupError::WrongArity(ids::EXEC) {
            return self.refuse_exec(session, "wrong number of arguments for 'exec' command");
        }
        let mut reply = b"-".to_vec();
        reply.extend_from_slice(&error.text(request));
        reply.extend_from_slice(b"\r\n");
        self.count_error(&reply);
        self.reply(session, &reply);
        Flow::Next
    }
}
