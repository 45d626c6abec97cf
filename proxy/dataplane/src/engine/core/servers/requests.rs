//! Writes requests to the connections of servers.

use crate::command::{self, CommandId, Route, ids};
use crate::engine::core::{
    Body, Call, Core, Flags, Flow, InFlight, Kind, Lane, Session, Stall, State,
};
use crate::ids::{Arena, BackendId, OfSession, SessionId};
use crate::resp::{Protocol, Request, encode};
use crate::slots::SlotSet;
use codis_conventions::errors::ErrorClass;

pub(crate) const MULTI: &[u8] = b"*1\r\n$5\r\nMULTI\r\n";
pub(crate) const EXEC: &[u8] = b"*1\r\n$4\r\nEXEC\r\n";

/// How long a server counts as not supporting RESP3, in microseconds. It may be upgraded in the
/// meantime.
const RESP2_ONLY_US: u64 = 10_000_000;

/// Appends to a list of waiting sessions. Once the list has 64 entries and twice as many as there
/// are sessions, those that no longer wait are removed. This keeps clients that come and go from
/// growing it.
pub(crate) fn enlist(
    list: &mut Vec<SessionId>,
    sessions: &Arena<OfSession, Session>,
    session: SessionId,
) {
    if list.len() >= 64 && list.len() >= 2 * sessions.len() {
        let waits = |waiter: &SessionId| {
            let waiter = sessions.get(*waiter);
            waiter.is_some_and(|waiter| waiter.stall != Stall::None)
        };
        let mut seen = ahash::AHashSet::new();
        list.retain(|waiter| waits(waiter) && seen.insert(*waiter));
    }
    list.push(session);
}

impl Core {
    /// Passes a request to a backend unchanged.
    pub(crate) fn send(&mut self, call: Call<'_>, backend: BackendId) -> Flow {
        let Call { session, id: command, request } = call;
        if self.sessions[session].flags.contains(Flags::CACHING) {
            return self.send_slowly(call, backend);
        }
        let group = self.backends[backend].group;
        let flow = self.send_ordinary(session, backend, command, request);
        if flow == Flow::Next && command::may_write(command) {
            self.sessions[session].written.recent.insert(group);
            self.backends[backend].probes.is_due = true;
        }
        flow
    }

    /// [`Core::send`] for a session that has not sent CLIENT CACHING.
    #[inline(always)]
    pub(crate) fn send_ordinary(
        &mut self,
        session: SessionId,
        backend: BackendId,
        command: CommandId,
        request: &Request<'_>,
    ) -> Flow {
        let server = &mut self.backends[backend];
        if server.state != State::Ready
            || server.runs_on
            || server.throttle.is_some()
            || !server.has_room(&self.settings)
            || request.buffer.is_some()
        {
            return self.send_slowly(Call { session, id: command, request }, backend);
        }
        let target = &mut self.sessions[session];
        // Scripts have no such flag, and come through `send`.
        if command.command().flags.intersects(command::Flags::WRITE) {
            target.written.recent.insert(server.group);
            server.probes.is_due = true;
        }
        let entry = target.entry(session, command, self.now_us);
        server.push_bytes(&mut self.pool, entry, request.bytes);
        if !server.dirty {
            server.dirty = true;
            self.dirty_backends.push(backend);
        }
        #[cfg(feature = "fault-injection")]
        self.inject_swap(backend);
        Flow::Next
    }

    /// [`Core::send`] when the request cannot simply be copied to a ready backend.
    #[cold]
    #[inline(never)]
    fn send_slowly(&mut self, call: Call<'_>, backend: BackendId) -> Flow {
        self.send_as(call, backend, |kind| kind)
    }

    /// [`Core::send`] for a request whose reply needs more than to be passed on.
    pub(crate) fn send_as(
        &mut self,
        call: Call<'_>,
        backend: BackendId,
        kind: impl FnOnce(Kind) -> Kind,
    ) -> Flow {
        let Call { session, id: command, request } = call;
        if !self.backends[backend].takes_requests() {
            return self.refuse_down(session, command, backend);
        }
        if let Some(flow) = self.await_turn(session, backend) {
            return flow;
        }
        let mut own = [backend];
        if let Err(flow) = self.keep_apart(session, command, request.bytes.len(), &mut own) {
            return flow;
        }
        let [backend] = own;
        if self.is_full(backend) {
            return self.wait_for(session, backend);
        }
        self.push_caching(session, backend);
        let mut entry = self.sessions[session].entry(session, command, self.now_us);
        entry.kind = kind(entry.kind);
        match request.buffer {
            Some(buffer) => {
                self.note_large(session, backend);
                self.push(backend, entry, Body::Shared(buffer));
            }
            None => self.push(backend, entry, Body::Copy(request.bytes)),
        }
        Flow::Next
    }

    /// Sends a request of the proxy. `kind` says what to do with its reply.
    pub(crate) fn ask(&mut self, backend: BackendId, id: CommandId, kind: Kind, request: &[u8]) {
        self.push(backend, InFlight::new(id, kind, self.now_us), Body::Copy(request));
    }

    pub(crate) fn push(&mut self, backend: BackendId, entry: InFlight, body: Body<'_>) {
        if command::may_write(entry.command)
            && let Some(session) = self.session_of(&entry)
            && let Some(writer) = self.sessions.get_mut(session)
        {
            writer.written.recent.insert(self.backends[backend].group);
            self.backends[backend].probes.is_due = true;
        }
        let target = &mut self.backends[backend];
        target.push(&mut self.pool, entry, body);
        if !std::mem::replace(&mut target.dirty, true) {
            self.dirty_backends.push(backend);
        }
        if target.state == State::Idle {
            self.connect(backend);
        }
    }

    /// Whether a connection in RESP3 cannot be made because the server does not support that, as
    /// far as is known.
    pub(super) fn is_resp2_only(&self, backend: BackendId) -> bool {
        let target = &self.backends[backend];
        target.resp2_only && self.now_us - target.times.since_us < RESP2_ONLY_US
    }

    /// Refuses a request that needs RESP3 if a master does not support that; `error` gets the
    /// address. The first client waits for the connections to the masters. Returns `None` if all of
    /// them support RESP3, as far as is known.
    pub(crate) fn need_resp3(
        &mut self,
        session: SessionId,
        id: CommandId,
        error: fn(&str) -> String,
    ) -> Option<Flow> {
        let lane = Lane { protocol: Protocol::Resp3, ..Lane::own(0) };
        let masters: Vec<u16> = self.routes.masters().collect();
        let mut unknown = None;
        for server in masters {
            let backend = self.backend_at(server, lane, 0);
            let target = &self.backends[backend];
            match target.state {
                State::Ready => {}
                _ if self.is_resp2_only(backend) => {
                    let text = error(&target.address);
                    return Some(self.reject(session, id, &text));
                }
                State::Idle => {
                    self.connect(backend);
                    unknown = Some(backend);
                }
                State::Connecting | State::Handshake(_) if target.attempts == 0 => {
                    unknown = Some(backend);
                }
                // The server is down. If it supports only RESP2 when it is back, the clients in
                // RESP3 are closed.
                _ => {}
            }
        }
        unknown.map(|backend| self.wait_for(session, backend))
    }

    /// Whether the client has sent nothing after this request yet.
    pub(crate) fn ends_input(&self, request: &Request<'_>) -> bool {
        request.bytes.as_ptr_range().end.addr() == self.input_end
    }

    /// Whether a backend has reached its limit of pending requests.
    #[inline]
    pub(crate) fn is_full(&self, backend: BackendId) -> bool {
        !self.backends[backend].has_room(&self.settings)
    }

    #[cold]
    pub(crate) fn wait_for(&mut self, session: SessionId, backend: BackendId) -> Flow {
        self.sessions[session].stall = Stall::Backend;
        let waiters = &mut self.backends[backend].waiters;
        enlist(waiters, &self.sessions, session);
        Flow::Wait
    }

    /// Handles a request for a backend that takes none. It waits for a failover, or fails.
    #[cold]
    pub(crate) fn refuse_down(
        &mut self,
        session: SessionId,
        id: CommandId,
        backend: BackendId,
    ) -> Flow {
        self.await_failover(session, backend).unwrap_or_else(|| {
            let text = self.down_text(backend);
            self.fail(session, id, &text)
        })
    }

    /// The error for a request to a backend that accepts no requests.
    pub(crate) fn down_text(&self, backend: BackendId) -> String {
        let backend = &self.backends[backend];
        match &backend.refusal {
            Some(refusal) => refusal.text.to_string(),
            None => ErrorClass::ServerDown.text(&backend.address, &backend.last_error),
        }
    }

    pub(super) fn mark_dirty(&mut self, backend: BackendId) {
        let target = &mut self.backends[backend];
        if !target.dirty {
            target.dirty = true;
            self.dirty_backends.push(backend);
        }
    }

    /// Sends a request whose reply is ignored, unless it is an error.
    pub(crate) fn push_swallowed(&mut self, backend: BackendId, id: CommandId, args: &[&[u8]]) {
        self.ask(backend, id, Kind::Swallow, &encode::request(args));
    }

    /// A new number for questions to several servers. It differs from those of all questions that
    /// are still pending.
    pub(crate) fn new_round(&mut self) -> u32 {
        self.rounds = self.rounds.wrapping_add(1);
        self.rounds
    }

    /// Handles the reply to a request whose reply is ignored.
    #[cold]
    pub(crate) fn on_swallowed(&mut self, backend: BackendId, entry: &InFlight, reply: &[u8]) {
        if entry.command == ids::CLIENT_KILL {
            return self.on_killed(backend, reply);
        }
        if entry.command == ids::AUTH && reply != b"+OK\r\n" {
            return self.fail_backend(backend, "the server refused AUTH (see product_auth)");
        }
        // A SELECT in the transaction has this command too, but is answered with QUEUED.
        if entry.command == ids::MULTI && reply == b"+OK\r\n" {
            self.backends[backend].multi.in_multi = true;
        }
        if reply.first() != Some(&b'-') {
            return;
        }
        let is_own = match entry.command {
            // A SELECT between MULTI and EXEC has this command, too.
            ids::MULTI => false,
            ids::SCRIPT_LOAD => true,
            id => matches!(id.command().route, Route::Local(_)),
        };
        // An error of the proxy's own requests, such as CLIENT NO-TOUCH, is no reason to discard a
        // transaction.
        if !is_own
            && let Some(words) = reply.strip_prefix(b"-")
            && let Some(words) = words.strip_suffix(b"\r\n")
        {
            self.backends[backend].multi.refused = Some(words.into());
        }
        if matches!(entry.command, ids::SELECT | ids::DISCARD) {
            // Later requests would go to the wrong database, or would be queued.
            let words = String::from_utf8_lossy(reply);
            let name = entry.command.command().name.to_ascii_uppercase();
            let reason = format!("the server refused {name}: {}", words.trim_end());
            self.fail_backend(backend, &reason);
        }
    }

    /// Whether a session's requests for these slots of one master use different connections, so
    /// that one could overtake another.
    pub(crate) fn takes_several_connections(&self, slots: &SlotSet) -> bool {
        let parallel = self.settings.config.backend_primary_parallel;
        let mut places = slots.iter().map(|slot| usize::from(slot) % parallel.max(1));
        let first = places.next();
        parallel > 1 && places.any(|place| Some(place) != first)
    }
}
