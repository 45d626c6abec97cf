//! Sends each request to the place that answers it.

use crate::clients::CutReason;
use crate::command::{self, Local, LookupError, Route, ids};
use crate::engine::Engine;
use crate::engine::commands::{acl, local};
use crate::engine::core::routing::walk::is_walk;
use crate::engine::core::{Call, Flags, Flow, Location, Login, is_reserved};
use crate::engine::features::modes::{cluster, sentinel};
use crate::engine::features::pubsub::{self, Form};
use crate::engine::features::transaction::Later;
use crate::engine::flow::keys::note_together;
use crate::ids::SessionId;
use crate::resp::Request;
use crate::resp::request::{Limits, Parsed, Progress, parse};
use crate::slots;

impl Engine {
    /// Routes one request to the place that answers it.
    #[inline(always)]
    pub(super) fn dispatch(&mut self, session: SessionId, request: &Request<'_>) -> Flow {
        let id = match command::resolve(request) {
            Ok(id) => id,
            Err(error) => return self.dispatch_unresolved(session, request, error),
        };
        let target = &mut self.core.sessions[session];
        target.last_command = id;
        let (command, row, database) = (id.command(), target.row, target.database);
        if !target.flags.are_ordinary()
            && let Some(flow) = self.dispatch_unless_plain(Call { session, id, request })
        {
            return flow;
        }
        #[cfg(feature = "fault-injection")]
        if let Some(flow) = self.core.inject_fault(session, id, request) {
            return flow;
        }
        if command.route == Route::Key {
            let key = request.arg(1);
            let slot = slots::slot(key);
            let known = match self.core.routes.shortcut(slot, row) {
                None => self.core.routes.shortcut_by_rules(database, id, (slot, key), row),
                known => known,
            };
            return match known {
                Some(backend) => self.core.send_ordinary(session, backend, id, request),
                None => self.forward_key(Call { session, id, request }, slot),
            };
        }
        self.dispatch_other(Call { session, id, request })
    }

    /// Handles every route except the single-key route, which nearly all requests take.
    #[inline(never)]
    pub(super) fn dispatch_other(&mut self, call: Call<'_>) -> Flow {
        let Call { session, id, request } = call;
        if !self.cache.is_empty()
            && let Some(flow) = self.cache.read_hot_keys(&mut self.core, call)
        {
            return flow;
        }
        let command = id.command();
        match command.route {
            Route::Key => self.forward_key(call, slots::slot(request.arg(1))),
            Route::Local(local) => self.dispatch_local(call, local),
            Route::Keys if is_walk(id) => self.core.walk(call),
            Route::Keys => self.forward_keys(call),
            Route::Split(split) => self.core.split(call, split),
            Route::Publish => pubsub::publish(&mut self.core, call),
            Route::FanOut(what) => self.fan_out(call, what),
            Route::Blocking => match self.blocking.block(&mut self.core, call) {
                Some(flow) => flow,
                None => self.forward_keys(call),
            },
            Route::Unsupported => {
                if id == ids::SCRIPT_DEBUG {
                    self.core.note_debug_mode(call);
                }
                let text = cluster::refusal(&self.core, session, id);
                let text = text.or_else(|| self.core.refusal(id)).unwrap_or_else(|| {
                    format!("ERR '{}' is not supported by this proxy", command.name)
                });
                self.core.reject(session, id, &text)
            }
        }
    }

    /// Passes a command that the proxy answers itself to its feature, if it has one.
    fn dispatch_local(&mut self, call: Call<'_>, local: Local) -> Flow {
        let Call { session, id, .. } = call;
        if matches!(local, Local::Info | Local::Ping)
            && let Some(flow) = self.fans.ask_named(&mut self.core, call)
        {
            return flow;
        }
        if local == Local::Ping
            && let Some(flow) = self.fans.ping_busy(&mut self.core, call)
        {
            return flow;
        }
        match local {
            Local::Auth => self.auth(call),
            // These need a rule of their own, which a user with all permissions may lack.
            Local::AclSetUser | Local::AclDelUser | Local::AclLog => {
                self.forbid(call).unwrap_or_else(|| local::run(&mut self.core, call, local))
            }
            Local::Hello => self.hello(call),
            Local::Cluster => self.modes.cluster(&mut self.core, call),
            Local::ClientMaintNotifications => self.modes.maint_notifications(&mut self.core, call),
            Local::Reset => self.reset(session, id),
            Local::Subscribe => self.pubsub.subscribe(&mut self.core, call, Form::Channel),
            Local::Psubscribe => self.pubsub.subscribe(&mut self.core, call, Form::Pattern),
            Local::Ssubscribe => self.pubsub.subscribe(&mut self.core, call, Form::Shard),
            Local::Unsubscribe => self.pubsub.unsubscribe(&mut self.core, call, Form::Channel),
            Local::Punsubscribe => self.pubsub.unsubscribe(&mut self.core, call, Form::Pattern),
            Local::Sunsubscribe => self.pubsub.unsubscribe(&mut self.core, call, Form::Shard),
            Local::Multi | Local::Discard | Local::Watch | Local::Unwatch => {
                self.transactions.transact(&mut self.core, call, local)
            }
            Local::Exec => {
                // The transaction may read or change hot keys.
                self.cache.pass_cache(&self.core, session);
                let flow = self.transactions.transact(&mut self.core, call, local);
                self.replay(session);
                flow
            }
            Local::ClientTracking
            | Local::ClientCaching
            | Local::ClientTrackingInfo
            | Local::ClientGetRedir => self.trackers.track(&mut self.core, call, local),
            _ => local::run(&mut self.core, call, local),
        }
    }

    fn auth(&mut self, Call { session, id, request }: Call<'_>) -> Flow {
        let waits = acl::credentials(request).and_then(|it| self.await_seat(session, it));
        waits.unwrap_or_else(|| {
            let answer = self.access.auth(&mut self.core, session, request);
            self.handle_events();
            self.core.answer(session, id, answer)
        })
    }

    /// Continues with what follows the header of the reply to EXEC, and runs the queued requests
    /// that are not for servers.
    pub(super) fn replay(&mut self, session: SessionId) {
        while let Some(work) = self.transactions.next_to_replay(&mut self.core, session) {
            let waiting = match work {
                Later::Run(bytes) => {
                    (self.run_queued(session, &bytes) == Flow::Wait).then_some(Later::Run(bytes))
                }
                Later::Save(reply) if self.core.change_login(session, Login::Proxy).is_some() => {
                    Some(Later::Save(reply))
                }
                Later::Save(reply) => {
                    self.fans.after_flush(&mut self.core, session, reply);
                    None
                }
            };
            let waits = waiting.is_some();
            self.transactions.after_replayed(&mut self.core, session, waiting);
            self.handle_events();
            if waits {
                return;
            }
        }
    }

    fn run_queued(&mut self, session: SessionId, bytes: &[u8]) -> Flow {
        let mut progress = Progress::default();
        let limits = Limits { request_bytes_max: bytes.len(), ..self.core.settings.limits };
        let Parsed::Complete(_) = parse(bytes, &mut progress, &limits) else {
            let text = "ERR the queued request is larger than the settings allow now";
            self.core.reply_error(session, text);
            return Flow::Rejected;
        };
        self.core.sessions[session].flags.insert(Flags::REPLAYING);
        let flow = self.dispatch(session, &Request::new(bytes, &progress.args));
        self.core.sessions[session].flags.remove(Flags::REPLAYING);
        flow
    }

    /// Sends a request with one key, its first argument.
    #[cold]
    #[inline(never)]
    fn forward_key(&mut self, call: Call<'_>, slot: u16) -> Flow {
        let Call { session, id, request } = call;
        if self.core.routes.has_rules() {
            return self.forward_placed(call, slot);
        }
        if is_reserved(request.arg(1)) {
            return self.core.refuse_reserved(session, id);
        }
        self.forward_one(call, slot)
    }

    /// Sends a request with one key to the key's slot, unless the cache has the reply.
    fn forward_one(&mut self, call: Call<'_>, slot: u16) -> Flow {
        if call.id == ids::MOVE {
            // The key may be hot in the other database.
            self.cache.pass_cache(&self.core, call.session);
        }
        if self.cache.has_slot(slot)
            && let Some(flow) = self.cache.read_hot_key(&mut self.core, call, slot)
        {
            return flow;
        }
        self.core.forward(call, slot)
    }

    /// [`Engine::forward_key`] when placement rules may put the key in another slot than its own.
    fn forward_placed(&mut self, call: Call<'_>, own: u16) -> Flow {
        let Call { session, id, request } = call;
        // A placement rule may match reserved keys too.
        if is_reserved(request.arg(1)) {
            return self.core.refuse_reserved(session, id);
        }
        let database = self.core.sessions[session].database;
        let placed = self.core.routes.topology.placement.slot(database.into(), request.arg(1));
        if id == ids::MOVE {
            let slots = self.core.routes.slots_in(database, id, request, &[1]);
            match self.core.routes.locate(&slots) {
                Location::At(_) => note_together(&mut self.core, call, &[1]),
                Location::Apart(..) => {
                    return self.core.refuse_move(call, database);
                }
                Location::Nowhere(slot, reason) => {
                    return self.core.no_route(session, id, slot, reason);
                }
            }
        }
        self.forward_one(call, placed.unwrap_or(own))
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
            self.core.cut(session, CutReason::Http);
            return Flow::Next;
        }
        if sentinel::is_sentinel(request) {
            return self.sentinel(session, request);
        }
        let flags = self.core.sessions[session].flags;
        if error != LookupError::UnknownCommand || !flags.contains(Flags::AUTHENTICATED) {
            return self.refuse_unresolved(session, request, error);
        }
        if name.eq_ignore_ascii_case(b"slotsrestore") {
            return self.slots_restore(session, request);
        }
        match self.learned.resolve_unknown(&mut self.core, session, request) {
            Err(flow) => flow,
            Ok(None) => self.refuse_unresolved(session, request, error),
            Ok(Some(id)) => {
                self.core.sessions[session].last_command = id;
                let database = self.transactions.next_database(&self.core, session);
                let id = match self.core.learned_in(session, id, database) {
                    Ok(id) => id,
                    Err(flow) => return flow,
                };
                match flags.are_ordinary() {
                    true => self.dispatch_other(Call { session, id, request }),
                    false => self.dispatch_special(Call { session, id, request }),
                }
            }
        }
    }

    pub(super) fn refuse_unresolved(
        &mut self,
        session: SessionId,
        request: &Request<'_>,
        error: LookupError,
    ) -> Flow {
        match error {
            LookupError::WrongArity(id) => self.core.command_stats(id).rejected += 1,
            _ => self.core.stats.shard.unknown_commands += 1,
        }
        if self.transactions.abort(&mut self.core, session)
            && error == LookupError::WrongArity(ids::EXEC)
        {
            return self.transactions.refuse_exec(
                &mut self.core,
                session,
                "wrong number of arguments for 'exec' command",
            );
        }
        let mut reply = b"-".to_vec();
        reply.extend_from_slice(&error.text(request));
        if sentinel::is_sentinel(request) {
            reply.extend_from_slice(sentinel::HINT.as_bytes());
        }
        reply.extend_from_slice(b"\r\n");
        self.core.count_error(&reply);
        self.core.reply(session, &reply);
        Flow::Next
    }
}
