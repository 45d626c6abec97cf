//! Commands that wait at the server until there is something to return: BLPOP and similar, and
//! XREAD with BLOCK.
//!
//! Such a request goes to a dedicated connection ([`crate::engine::servers::dedicated`]), so it
//! delays no other client. The session stalls, and the request stays in its input until the reply
//! is there. It is offered again when the server has replied, exactly like a request that waits for
//! a slot to move.
//!
//! This makes it easy to move the request when the slot goes to another server ([`carry`]). The old
//! server is told to unblock it. The request is offered again and routed to the new server, with
//! the remaining timeout.
//!
//! If the keys are on several servers, no server can wait for all of them. The proxy does it
//! instead ([`several`]).
//!
//! When a client disconnects, its connection to the server is closed, and the server drops the
//! blocked request. A client that has only closed its sending side may still read. It gets what is
//! available, as with CLIENT UNBLOCK.

mod arguments;
mod carry;
mod lookout;
mod several;
pub(super) use lookout::Lookouts;

use crate::command::CommandId;
use crate::engine::Engine;
use crate::engine::connections::backend::{Body, State as Connection};
use crate::engine::connections::flags::Flags;
use crate::engine::connections::in_flight::InFlight;
use crate::engine::connections::session::{Flow, Stall};
use crate::engine::routing::keys::Meeting;
use crate::ids::{BackendId, SessionId};
use crate::resp::{Request, write};
use crate::slots::SlotSet;
use arguments::Arguments;
use several::{Several, Spread};

/// Whether a request with these keys is served even if they are on several servers.
pub(super) fn is_served_apart(id: CommandId, keys: &[u32]) -> bool {
    Spread::is_served(id, keys)
}

/// A session's blocking request.
#[derive(Debug)]
pub(super) struct Blocked {
    /// The request's sequence in its session.
    sequence: u32,
    slots: SlotSet,
    /// When its timeout expires; `None` for never.
    deadline_us: Option<u64>,
    /// It has been sent before, or its keys were on several servers. So its original timeout and
    /// stream ends (`$`) are no longer valid.
    carried: bool,
    /// A server has checked the keys and found nothing.
    looked: bool,
    /// The last id of each stream that is read from its end, as of the request's arrival.
    ends: Vec<Vec<u8>>,
    state: State,
}

#[derive(Debug)]
enum State {
    /// It has yet to be sent, possibly again.
    Offered,
    /// The server is being asked for the ends of streams.
    Asking(BackendId),
    /// The server has reported the ends of streams.
    Asked(BackendId),
    /// It blocks at the server.
    Waiting(Waiting),
    /// Its keys are on several servers.
    Several(Box<Several>),
    /// Its reply is available.
    Answered(Vec<u8>),
}

#[derive(Debug, Clone, Copy)]
struct Waiting {
    lease: BackendId,
    /// The server was asked to unblock it because the slot is leaving.
    leaves: bool,
    /// A client has requested the end of the wait by CLIENT UNBLOCK. Contains whether it ends with
    /// an error.
    released: Option<bool>,
}

impl Blocked {
    /// Whether a reply has yet to arrive or to be processed.
    pub(super) fn is_awaited(&self) -> bool {
        match &self.state {
            State::Asking(_) | State::Waiting(_) => true,
            State::Several(several) => several.is_awaited() || several.has_unread(),
            State::Offered | State::Asked(_) | State::Answered(_) => false,
        }
    }

    fn lease(&self) -> Option<BackendId> {
        match self.state {
            State::Asking(lease) | State::Asked(lease) => Some(lease),
            State::Waiting(waiting) => Some(waiting.lease),
            State::Offered | State::Several(_) | State::Answered(_) => None,
        }
    }
}

impl Engine {
    /// Whether a session's blocking request is served if its keys are on several servers.
    fn can_spread(&self, session: SessionId, id: CommandId, keys: &[u32]) -> bool {
        Spread::is_served(id, keys) && !self.would_lose_watch(session)
    }

    /// Runs a request that may block. Returns `None` if this one does not.
    pub(super) fn block(
        &mut self,
        session: SessionId,
        id: CommandId,
        request: &Request<'_>,
    ) -> Option<Flow> {
        let arguments = Arguments::of(id, request)?;
        if let Some(flow) = self.continue_wait(session, id) {
            return Some(flow);
        }
        if let Some(flow) = self.wait_until_quiet(session) {
            return Some(flow);
        }
        let mut keys = std::mem::take(&mut self.keys);
        let flow = match self.find_keys(session, id, request, &mut keys) {
            Ok(slots) => match self.routes.meeting(&slots) {
                Meeting::At(server) => {
                    if self.notes_cross_slots() && !self.can_spread(session, id, &keys) {
                        let database = self.sessions[session].database;
                        self.find_cross_slot(session, (id, request, database), &keys);
                    }
                    self.block_at(session, id, (server, slots), &arguments, request)
                }
                Meeting::Nowhere(slot, reason) => {
                    // Those behind it in line need not wait for this slot.
                    self.leave_lines(session, true);
                    self.no_route(session, id, slot, reason)
                }
                Meeting::Apart(one, other) => {
                    let spread = Spread { id, keys: &keys, arguments: Some(&arguments), request };
                    match self.can_spread(session, id, &keys) {
                        true => self.block_apart(session, slots, &spread),
                        false => self.refuse_apart(session, id, request, &keys, (one, other)),
                    }
                }
            },
            Err(flow) => flow,
        };
        self.keys = keys;
        if flow == Flow::Next {
            self.stop_waiting(session);
        }
        Some(flow)
    }

    /// Runs a non-blocking request whose keys are on several servers, if it can be served in this
    /// way.
    pub(super) fn take_apart(
        &mut self,
        session: SessionId,
        id: CommandId,
        slots: SlotSet,
        keys: &[u32],
        request: &Request<'_>,
    ) -> Option<Flow> {
        let spread = Spread { id, keys, arguments: None, request };
        Spread::is_served(id, keys).then(|| self.block_apart(session, slots, &spread))
    }

    /// Continues the session's next request if it was offered before. Returns `None` if it has to
    /// be sent.
    pub(super) fn continue_wait(&mut self, session: SessionId, id: CommandId) -> Option<Flow> {
        let target = &mut self.sessions[session];
        let next = target.next;
        let blocked = target.own.as_mut()?.blocked.as_mut()?;
        debug_assert_eq!(blocked.sequence, next, "a wait of another request");
        match &mut blocked.state {
            State::Offered | State::Asked(_) => None,
            State::Several(several) if !several.is_awaited() => None,
            State::Asking(_) | State::Waiting(_) | State::Several(_) => {
                target.stall = Stall::Blocked;
                Some(Flow::Wait)
            }
            State::Answered(reply) => {
                let reply = std::mem::take(reply);
                self.stop_waiting(session);
                self.count_local(id);
                self.reply(session, &reply);
                Some(Flow::Next)
            }
        }
    }

    fn block_at(
        &mut self,
        session: SessionId,
        id: CommandId,
        (server, slots): (u16, SlotSet),
        arguments: &Arguments,
        request: &Request<'_>,
    ) -> Flow {
        self.begin_blocking(session, slots, Some(arguments));
        let released = self.leave_several(session);
        if self.is_over(session) {
            self.count_local(id);
            let reply = self.nothing(session, released.unwrap_or(false));
            self.reply(session, &reply);
            return Flow::Next;
        }
        let lease = match self.blocking_lease(session) {
            Some(lease) => lease,
            None => {
                let lane = self.sessions[session].own_lane();
                match self.lend(session, server, slots, lane) {
                    Ok(lease) => lease,
                    Err(text) => return self.fail(session, id, &text),
                }
            }
        };
        match self.asks_for_ends(session, arguments) {
            true => self.ask_for_ends(session, lease, arguments, request),
            false => self.send_blocking(session, id, lease, arguments, request),
        }
        let leaves = self.sessions[session].flags.has(Flags::EOF | Flags::LEAVING);
        if let Some(error) = released.or(leaves.then_some(false)) {
            self.release_wait(session, error);
        }
        Flow::Wait
    }

    fn begin_blocking(
        &mut self,
        session: SessionId,
        slots: SlotSet,
        arguments: Option<&Arguments>,
    ) {
        let timeout_us = arguments.and_then(|arguments| arguments.timeout_us);
        let deadline_us = timeout_us.map(|timeout| self.now_us.saturating_add(timeout));
        let target = &mut self.sessions[session];
        let sequence = target.next;
        let blocked = target.own_mut().blocked.get_or_insert_with(|| Blocked {
            sequence,
            slots,
            deadline_us,
            carried: false,
            looked: false,
            ends: Vec::new(),
            state: State::Offered,
        });
        // Placement rules may have changed since it was offered first.
        blocked.slots = slots;
    }

    fn blocked(&mut self, session: SessionId) -> Option<&mut Blocked> {
        self.sessions.get_mut(session)?.own.as_mut()?.blocked.as_mut()
    }

    /// Whether the reply to the session's next request is available.
    pub(super) fn is_answered(&mut self, session: SessionId) -> bool {
        self.blocked(session).is_some_and(|blocked| matches!(blocked.state, State::Answered(_)))
    }

    /// Whether a request that was sent again has reached its timeout. At least one server must have
    /// checked the keys before.
    fn is_over(&mut self, session: SessionId) -> bool {
        let now_us = self.now_us;
        self.blocked(session).is_some_and(|blocked| {
            blocked.looked && blocked.deadline_us.is_some_and(|deadline| deadline <= now_us)
        })
    }

    /// The connection on which the request's questions were sent.
    fn blocking_lease(&mut self, session: SessionId) -> Option<BackendId> {
        let lease = self.blocked(session)?.lease()?;
        self.leased(lease).map(|_| lease)
    }

    fn asks_for_ends(&mut self, session: SessionId, arguments: &Arguments) -> bool {
        let Some(blocked) = self.blocked(session) else { return false };
        blocked.ends.len() < arguments.from_end.len()
    }

    /// Asks for the ends of the streams that are read from their end. The request may be sent
    /// twice, and no entry may be missed between the two.
    fn ask_for_ends(
        &mut self,
        session: SessionId,
        lease: BackendId,
        arguments: &Arguments,
        request: &Request<'_>,
    ) {
        for &(key, _) in &arguments.from_end {
            let mut bytes = Vec::new();
            write::request(&mut bytes, &[b"XINFO", b"STREAM", request.arg(key as usize)]);
            let entry = InFlight::stream_end(session, self.now_us);
            self.push(lease, entry, Body::Copy(&bytes));
        }
        self.sessions[session].stall = Stall::Blocked;
        if let Some(blocked) = self.blocked(session) {
            blocked.ends.clear();
            blocked.state = State::Asking(lease);
        }
    }

    fn send_blocking(
        &mut self,
        session: SessionId,
        id: CommandId,
        lease: BackendId,
        arguments: &Arguments,
        request: &Request<'_>,
    ) {
        let now_us = self.now_us;
        let Some(blocked) = self.blocked(session) else { return };
        let left_us = blocked.deadline_us.filter(|_| blocked.carried);
        let left_us = left_us.map(|deadline| deadline.saturating_sub(now_us));
        let rewritten = arguments.rewrite(request, left_us, &blocked.ends);
        blocked.carried = true;
        blocked.state = State::Waiting(Waiting { lease, leaves: false, released: None });
        self.sessions[session].stall = Stall::Blocked;
        let patience_us = arguments.timeout_us.unwrap_or(u64::MAX);
        let entry = InFlight::blocked(id, session, self.now_us);
        if let Some(backend) = self.leased(lease) {
            backend.patience_us = patience_us;
        }
        let bytes = rewritten.as_deref().unwrap_or(request.bytes);
        self.push(lease, entry, Body::Copy(bytes));
    }

    /// The session's blocking request, if it uses this connection.
    fn wait_on(&mut self, backend: BackendId, session: SessionId) -> Option<&mut Blocked> {
        self.blocked(session).filter(|blocked| blocked.lease() == Some(backend))
    }

    /// Handles the server's reply to a blocking request.
    #[cold]
    pub(super) fn on_unblocked(&mut self, backend: BackendId, session: SessionId, reply: &[u8]) {
        let Some(blocked) = self.wait_on(backend, session) else { return };
        let State::Waiting(waiting) = blocked.state else { return };
        let ended = matches!(reply, b"*-1\r\n" | b"$-1\r\n" | b"_\r\n");
        let state = match waiting.released {
            Some(error) if ended => State::Answered(self.nothing(session, error)),
            None if ended && waiting.leaves => State::Offered,
            _ => State::Answered(reply.to_vec()),
        };
        if let Some(blocked) = self.blocked(session) {
            blocked.looked = true;
            blocked.state = state;
        }
        self.give_back(backend);
        self.make_resumable(session);
    }

    /// Handles the server's reply about a stream's end.
    #[cold]
    pub(super) fn on_stream_end(&mut self, backend: BackendId, session: SessionId, reply: &[u8]) {
        let Some(blocked) = self.wait_on(backend, session) else { return };
        let State::Asking(lease) = blocked.state else { return };
        blocked.ends.push(arguments::stream_end(reply));
        let all = self.leased(lease).is_some_and(|backend| backend.in_flight.is_empty());
        if all && let Some(blocked) = self.blocked(session) {
            blocked.state = State::Asked(lease);
            self.make_resumable(session);
        }
    }

    /// Handles the loss of the connection that a request blocks on. The request may have run, so it
    /// is not sent again.
    #[cold]
    pub(super) fn on_wait_lost(
        &mut self,
        backend: BackendId,
        session: SessionId,
        command: CommandId,
        error: &[u8],
    ) {
        let Some(blocked) = self.wait_on(backend, session) else { return };
        blocked.state = State::Answered(error.to_vec());
        self.command_stats(command).fails += 1;
        // The connection still exists if only the replicas were late.
        self.give_back(backend);
        self.make_resumable(session);
    }

    /// Ends the session's blocking request, whatever its state.
    pub(super) fn stop_waiting(&mut self, session: SessionId) {
        let Some(own) = &mut self.sessions[session].own else { return };
        let Some(blocked) = own.blocked.take() else { return };
        if !own.may_have_lease() {
            self.leases.sessions.remove(&session);
        }
        self.sessions[session].tidy_own();
        if let State::Several(several) = &blocked.state {
            self.leave_lines(session, several.may_leave_something());
        }
        match (blocked.lease(), blocked.state) {
            (Some(lease), State::Waiting(_) | State::Asking(_)) => {
                self.abandon(lease, "the client of its blocking command is gone");
            }
            (Some(lease), _) => self.give_back(lease),
            (None, _) => {}
        }
    }

    /// Whether the requests on a dedicated connection may have reached its server.
    fn is_sent(&self, lease: BackendId) -> bool {
        let backend = self.backends.get(lease);
        backend.is_some_and(|backend| backend.state == Connection::Ready)
    }

    /// How many sessions are blocked.
    pub(super) fn blocked_sessions(&self) -> usize {
        self.sessions.iter().filter(|(_, session)| session.stall == Stall::Blocked).count()
    }
}
