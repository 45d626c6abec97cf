//! Commands that wait at the server until there is something to return: BLPOP and similar, and
//! XREAD with BLOCK.
//!
//! Such a request goes to a dedicated connection ([`crate::engine::core::servers::dedicated`]), so
//! it delays no other client. The session stalls, and the request stays in its input until the
//! reply is there. It is offered again when the server has replied, exactly like a request that
//! waits for a slot to move.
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
use crate::command::{CommandId, ids};
use crate::engine::core::{Call, Core, Flags, Flow, Kind, Location, Stall, State as Connection};
use crate::engine::features::blocking::carry::nothing;
use crate::ids::{BackendId, SessionId};
use crate::resp::{Request, encode};
use crate::slots::SlotSet;
use arguments::Arguments;
pub(crate) use carry::on_unblock_lost;
use lookout::Lookouts;
use several::{Several, Spread};
use std::collections::BTreeMap;

/// Whether a request with these keys is served even if they are on several servers.
pub(crate) fn is_served_apart(id: CommandId, keys: &[u32]) -> bool {
    Spread::is_served(id, keys)
}

/// The blocking requests of a shard's sessions.
#[derive(Debug, Default)]
pub(crate) struct Blocking {
    requests: BTreeMap<SessionId, Blocked>,
    lookouts: Lookouts,
}

/// A session's blocking request.
#[derive(Debug)]
struct Blocked {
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
    fn is_awaited(&self) -> bool {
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

impl Blocking {
    /// Runs a request that may block. Returns `None` if this one does not.
    pub(crate) fn block(&mut self, core: &mut Core, call: Call<'_>) -> Option<Flow> {
        let Call { session, id, request } = call;
        let arguments = Arguments::of(id, request)?;
        if let Some(flow) = self.continue_wait(core, session, id) {
            return Some(flow);
        }
        if let Some(flow) = core.wait_until_quiet(session) {
            return Some(flow);
        }
        let mut keys = std::mem::take(&mut core.keys);
        let found = match core.await_replacement(session, id) {
            Some(flow) => Err(flow),
            None => core.find_keys(call, &mut keys),
        };
        let flow = match found {
            Ok(slots) => match core.routes.locate(&slots) {
                Location::At(server) => {
                    if core.notes_cross_slots() && !can_spread(core, session, id, &keys) {
                        let database = core.sessions[session].database;
                        core.find_cross_slot(session, (id, request, database), &keys);
                    }
                    self.block_at(core, call, (server, slots), &arguments)
                }
                Location::Nowhere(slot, reason) => {
                    // Those behind it in line need not wait for this slot.
                    self.leave_lines(core, session, true);
                    core.no_route(session, id, slot, reason)
                }
                Location::Apart(one, other) => {
                    let spread = Spread { id, keys: &keys, arguments: Some(&arguments), request };
                    match can_spread(core, session, id, &keys) {
                        true => self.block_apart(core, session, slots, &spread),
                        false => core.refuse_apart(call, &keys, (one, other)),
                    }
                }
            },
            Err(flow) => flow,
        };
        core.keys = keys;
        if flow != Flow::Wait {
            self.stop_waiting(core, session);
        }
        Some(flow)
    }

    /// Runs a non-blocking request whose keys are on several servers, if it can be served in this
    /// way.
    pub(crate) fn take_apart(
        &mut self,
        core: &mut Core,
        call: Call<'_>,
        slots: SlotSet,
        keys: &[u32],
    ) -> Option<Flow> {
        let Call { session, id, request } = call;
        let spread = Spread { id, keys, arguments: None, request };
        Spread::is_served(id, keys).then(|| self.block_apart(core, session, slots, &spread))
    }

    /// Whether a session's next request has blocked before, and is on its way to another server.
    pub(crate) fn has_waited(&self, session: SessionId) -> bool {
        self.requests.get(&session).is_some_and(|blocked| blocked.carried)
    }

    /// Continues the session's next request if it was offered before. Returns `None` if it has to
    /// be sent.
    pub(crate) fn continue_wait(
        &mut self,
        core: &mut Core,
        session: SessionId,
        id: CommandId,
    ) -> Option<Flow> {
        let blocked = self.requests.get_mut(&session)?;
        let target = &mut core.sessions[session];
        debug_assert_eq!(blocked.sequence, target.next, "a wait of another request");
        match &mut blocked.state {
            State::Offered | State::Asked(_) => None,
            State::Several(several) if !several.is_awaited() => None,
            State::Asking(_) | State::Waiting(_) | State::Several(_) => {
                target.stall = Stall::Blocked;
                Some(Flow::Wait)
            }
            State::Answered(reply) => {
                let reply = std::mem::take(reply);
                self.stop_waiting(core, session);
                core.count_local(id);
                core.reply(session, &reply);
                Some(Flow::Next)
            }
        }
    }

    fn block_at(
        &mut self,
        core: &mut Core,
        call: Call<'_>,
        (server, slots): (u16, SlotSet),
        arguments: &Arguments,
    ) -> Flow {
        let Call { session, id, request } = call;
        self.begin_blocking(core, session, slots, Some(arguments));
        let released = self.leave_several(core, session);
        if self.is_over(core, session) {
            core.count_local(id);
            let reply = nothing(core, session, released.unwrap_or(false));
            core.reply(session, &reply);
            return Flow::Next;
        }
        let lease = match self.blocking_lease(core, session) {
            Some(lease) => lease,
            None => {
                if let Some(flow) = core.await_master(session, server) {
                    if let Some(error) = released {
                        self.release_wait(core, session, error);
                    }
                    return flow;
                }
                let lane = core.sessions[session].lane();
                match core.lend(session, server, slots, lane) {
                    Ok(lease) => lease,
                    Err(text) => return core.fail(session, id, &text),
                }
            }
        };
        match self.asks_for_ends(session, arguments) {
            true => self.ask_for_ends(core, session, lease, arguments, request),
            false => self.send_blocking(core, call, lease, arguments),
        }
        let leaves = core.sessions[session].flags.intersects(Flags::EOF | Flags::LEAVING);
        if let Some(error) = released.or(leaves.then_some(false)) {
            self.release_wait(core, session, error);
        }
        Flow::Wait
    }

    fn begin_blocking(
        &mut self,
        core: &Core,
        session: SessionId,
        slots: SlotSet,
        arguments: Option<&Arguments>,
    ) {
        let timeout_us = arguments.and_then(|arguments| arguments.timeout_us);
        let deadline_us = timeout_us.map(|timeout| core.now_us.saturating_add(timeout));
        let sequence = core.sessions[session].next;
        let blocked = self.requests.entry(session).or_insert_with(|| Blocked {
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
        self.requests.get_mut(&session)
    }

    /// Whether the session's next request has begun to block.
    pub(crate) fn has_request(&self, session: SessionId) -> bool {
        self.requests.contains_key(&session)
    }

    /// Whether a reply to the session's blocking request has yet to arrive or to be processed.
    pub(crate) fn awaits_reply(&self, session: SessionId) -> bool {
        self.requests.get(&session).is_some_and(Blocked::is_awaited)
    }

    /// When [`Blocking::wake_due_waiters`] is due; `u64::MAX` for never.
    pub(crate) fn due_us(&self) -> u64 {
        self.lookouts.due_us()
    }

    /// Whether the reply to the session's next request is available.
    pub(crate) fn is_answered(&mut self, session: SessionId) -> bool {
        self.blocked(session).is_some_and(|blocked| matches!(blocked.state, State::Answered(_)))
    }

    /// Whether a request that was sent again has reached its timeout. At least one server must have
    /// checked the keys before.
    fn is_over(&mut self, core: &Core, session: SessionId) -> bool {
        let now_us = core.now_us;
        self.blocked(session).is_some_and(|blocked| {
            blocked.looked && blocked.deadline_us.is_some_and(|deadline| deadline <= now_us)
        })
    }

    /// The connection on which the request's questions were sent.
    fn blocking_lease(&mut self, core: &mut Core, session: SessionId) -> Option<BackendId> {
        let lease = self.blocked(session)?.lease()?;
        core.leased(lease).map(|_| lease)
    }

    fn asks_for_ends(&mut self, session: SessionId, arguments: &Arguments) -> bool {
        let Some(blocked) = self.blocked(session) else { return false };
        blocked.ends.len() < arguments.from_end.len()
    }

    /// Asks for the ends of the streams that are read from their end. The request may be sent
    /// twice, and no entry may be missed between the two.
    fn ask_for_ends(
        &mut self,
        core: &mut Core,
        session: SessionId,
        lease: BackendId,
        arguments: &Arguments,
        request: &Request<'_>,
    ) {
        for &(key, _) in &arguments.from_end {
            let bytes = encode::request(&[b"XINFO", b"STREAM", request.arg(key as usize)]);
            core.ask(lease, ids::XINFO_STREAM, Kind::StreamEnd { session }, &bytes);
        }
        core.sessions[session].stall = Stall::Blocked;
        if let Some(blocked) = self.blocked(session) {
            blocked.ends.clear();
            blocked.state = State::Asking(lease);
        }
    }

    fn send_blocking(
        &mut self,
        core: &mut Core,
        call: Call<'_>,
        lease: BackendId,
        arguments: &Arguments,
    ) {
        let Call { session, id, request } = call;
        let now_us = core.now_us;
        let Some(blocked) = self.blocked(session) else { return };
        let left_us = blocked.deadline_us.filter(|_| blocked.carried);
        let left_us = left_us.map(|deadline| deadline.saturating_sub(now_us));
        let rewritten = arguments.rewrite(request, left_us, &blocked.ends);
        blocked.carried = true;
        blocked.state = State::Waiting(Waiting { lease, leaves: false, released: None });
        core.sessions[session].stall = Stall::Blocked;
        let patience_us = arguments.timeout_us.unwrap_or(u64::MAX);
        if let Some(backend) = core.leased(lease) {
            backend.lease.patience_us = patience_us;
        }
        let bytes = rewritten.as_deref().unwrap_or(request.bytes);
        core.ask(lease, id, Kind::Blocked { session }, bytes);
    }

    /// The session's blocking request, if it uses this connection.
    fn wait_on(&mut self, backend: BackendId, session: SessionId) -> Option<&mut Blocked> {
        self.blocked(session).filter(|blocked| blocked.lease() == Some(backend))
    }

    /// Handles the server's reply to a blocking request.
    #[cold]
    pub(crate) fn on_unblocked(
        &mut self,
        core: &mut Core,
        backend: BackendId,
        session: SessionId,
        reply: &[u8],
    ) {
        let Some(blocked) = self.wait_on(backend, session) else { return };
        let State::Waiting(waiting) = blocked.state else { return };
        let ended = matches!(reply, b"*-1\r\n" | b"$-1\r\n" | b"_\r\n");
        let state = match waiting.released {
            Some(error) if ended => State::Answered(nothing(core, session, error)),
            None if ended && waiting.leaves => State::Offered,
            _ => State::Answered(reply.to_vec()),
        };
        if let Some(blocked) = self.blocked(session) {
            blocked.looked = true;
            blocked.state = state;
        }
        core.give_back(backend);
        core.make_resumable(session);
    }

    /// Handles the server's reply about a stream's end.
    #[cold]
    pub(crate) fn on_stream_end(
        &mut self,
        core: &mut Core,
        backend: BackendId,
        session: SessionId,
        reply: &[u8],
    ) {
        let Some(blocked) = self.wait_on(backend, session) else { return };
        let State::Asking(lease) = blocked.state else { return };
        blocked.ends.push(arguments::stream_end(reply));
        let all = core.leased(lease).is_some_and(|backend| backend.in_flight.is_empty());
        if all && let Some(blocked) = self.blocked(session) {
            blocked.state = State::Asked(lease);
            core.make_resumable(session);
        }
    }

    /// Offers a request again whose connection is lost, for the master's replacement. Returns
    /// whether it does.
    #[cold]
    pub(crate) fn on_master_lost(
        &mut self,
        core: &mut Core,
        backend: BackendId,
        session: SessionId,
        error: &[u8],
    ) -> bool {
        let Some(blocked) = self.wait_on(backend, session) else { return false };
        if matches!(blocked.state, State::Waiting(Waiting { released: Some(_), .. })) {
            return false;
        }
        blocked.state = State::Offered;
        core.note_loss(session, backend, error);
        core.make_resumable(session);
        true
    }

    /// Handles the loss of the connection that a request blocks on. The request may have run, so it
    /// is not sent again.
    #[cold]
    pub(crate) fn on_wait_lost(
        &mut self,
        core: &mut Core,
        backend: BackendId,
        session: SessionId,
        command: CommandId,
        error: &[u8],
    ) {
        let Some(blocked) = self.wait_on(backend, session) else { return };
        blocked.state = State::Answered(error.to_vec());
        core.command_stats(command).fails += 1;
        // The connection still exists if only the replicas were late.
        core.give_back(backend);
        core.make_resumable(session);
    }

    /// Ends the session's blocking request, whatever its state.
    pub(crate) fn stop_waiting(&mut self, core: &mut Core, session: SessionId) {
        let Some(blocked) = self.requests.remove(&session) else { return };
        if let Some(target) = core.sessions.get_mut(session) {
            target.flags.remove(Flags::REVOKED);
        }
        if let State::Several(several) = &blocked.state {
            self.leave_lines(core, session, several.may_leave_something());
        }
        match (blocked.lease(), blocked.state) {
            (Some(lease), State::Waiting(_) | State::Asking(_)) => {
                core.abandon(lease, "the client of its blocking command is gone");
            }
            (Some(lease), _) => core.give_back(lease),
            (None, _) => {}
        }
    }

    /// For the audit: the sessions for which it holds anything.
    pub(crate) fn sessions(&self) -> impl Iterator<Item = &SessionId> {
        self.requests.keys()
    }
}

/// Whether a session's blocking request is served if its keys are on several servers.
fn can_spread(core: &Core, session: SessionId, id: CommandId, keys: &[u32]) -> bool {
    Spread::is_served(id, keys) && !core.would_lose_watch(session)
}

/// Whether the requests on a dedicated connection may have reached its server.
fn is_sent(core: &Core, lease: BackendId) -> bool {
    let backend = core.backends.get(lease);
    backend.is_some_and(|backend| backend.state == Connection::Ready)
}
