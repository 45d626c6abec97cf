//! Requests that take from, or wait for, the first available of several keys on several servers.
//!
//! No server can check all of the keys. So the proxy checks them and then takes from only one
//! server. Nothing is ever taken in two places, or put back. A round has two steps:
//!
//! 1. EXISTS for each key, on a connection with tracking ([`super::lookout`]). The server reports
//!    whether the key exists, and notifies the proxy when that changes.
//! 2. The request itself for the first key that exists, then for the next one, until there is a
//!    result. It is sent between MULTI and EXEC, where nothing blocks. Streams are all read, as a
//!    single server would do.
//!
//! If nothing is found, the session waits for a notification about one of its keys and checks
//! again. Like every blocking request, the request is offered again for each step.

use super::arguments::Arguments;
use super::{Blocking, State};
use crate::command::{CommandId, ids};
use crate::engine::core::servers::requests::{EXEC, MULTI};
use crate::engine::core::{Core, Flags, Flow, Kind, Lane, Location, Replies, Stall};
use crate::engine::features::blocking::carry::nothing;
use crate::ids::{BackendId, SessionId};
use crate::resp::{Protocol, Request, encode, read, write};
use crate::slots::SlotSet;

/// The maximum number of keys of a request whose keys are on several servers.
const KEYS_MAX: usize = 1024;

/// The progress of such a request.
#[derive(Debug)]
pub(super) struct Several {
    step: Step,
    /// Whether it reads streams. Then all of them are read.
    reads_streams: bool,
    /// By key: whether entries that a server returns are gone for other consumers.
    consumed: Vec<bool>,
    /// The number of the present questions. Replies to other questions are ignored.
    round: Option<u32>,
    /// By key: the server's reply in this step.
    replies: Replies,
    /// The keys to take from, by index; the next one is last.
    there: Vec<usize>,
    /// A key has changed since the present round began.
    has_changed: bool,
    /// A client has requested the end of the wait. Contains whether it ends with an error.
    released: Option<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// A round begins.
    Begins,
    /// Servers were asked for the ends of streams.
    Ends,
    /// Servers were asked which keys exist.
    Looks,
    /// The request was sent for a key, or for each stream.
    Takes,
    /// There is nothing to take.
    Waits,
}

/// A request whose keys are on several servers.
pub(super) struct Spread<'a> {
    pub(super) id: CommandId,
    /// The argument indexes of the keys.
    pub(super) keys: &'a [u32],
    /// `None` if it does not block.
    pub(super) arguments: Option<&'a Arguments>,
    pub(super) request: &'a Request<'a>,
}

impl Spread<'_> {
    /// Whether a request is served even if its keys are on several servers.
    pub(super) fn is_served(id: CommandId, keys: &[u32]) -> bool {
        let takes = matches!(
            id,
            ids::BLPOP
                | ids::BRPOP
                | ids::BZPOPMIN
                | ids::BZPOPMAX
                | ids::BLMPOP
                | ids::BZMPOP
                | ids::LMPOP
                | ids::ZMPOP
        );
        (takes || reads_streams(id)) && keys.len() <= KEYS_MAX
    }

    fn key(&self, place: usize) -> &[u8] {
        self.request.arg(self.keys[place] as usize)
    }

    /// The request for one of its keys. `ends` has the last ids of the streams that are read from
    /// their end.
    fn of_one(&self, place: usize, ends: &[Vec<u8>]) -> Vec<u8> {
        let (first, count) = (self.keys[0] as usize, self.keys.len());
        let counted = matches!(self.id, ids::BLMPOP | ids::BZMPOP | ids::LMPOP | ids::ZMPOP);
        let from = first + count + place;
        let from_end = self.arguments.iter().flat_map(|arguments| &arguments.from_end);
        let end = from_end.zip(ends).find(|((_, at), _)| *at as usize == from).map(|(_, end)| end);
        let mut args: Vec<&[u8]> = (0..first).map(|i| self.request.arg(i)).collect();
        if counted && let Some(number) = args.last_mut() {
            *number = b"1";
        }
        args.push(self.key(place));
        match reads_streams(self.id) {
            true => args.push(end.map_or_else(|| self.request.arg(from), Vec::as_slice)),
            false => args.extend((first + count..self.request.len()).map(|i| self.request.arg(i))),
        }
        encode::request(&args)
    }
}

/// Whether a request reads streams. It returns entries of all streams that have some.
pub(super) fn reads_streams(id: CommandId) -> bool {
    matches!(id, ids::XREAD | ids::XREADGROUP)
}

/// Extracts the reply to the only request in a transaction. The client does not know about the
/// transaction.
fn of_transaction(reply: &[u8]) -> Vec<u8> {
    let first = || read::elements(reply).and_then(|mut all| all.next()).unwrap_or(reply).to_vec();
    read::refusal(reply).unwrap_or_else(first)
}

fn is_nothing(reply: &[u8]) -> bool {
    matches!(reply, b"*-1\r\n" | b"$-1\r\n" | b"_\r\n")
}

impl Several {
    pub(super) fn new(spread: &Spread<'_>) -> Self {
        let (id, ids_from) = (spread.id, spread.keys[0] as usize + spread.keys.len());
        let is_new = |place| spread.request.arg(ids_from + place) == b">";
        let places = if id == ids::XREADGROUP { 0..spread.keys.len() } else { 0..0 };
        Self {
            step: Step::Begins,
            reads_streams: reads_streams(id),
            consumed: places.map(is_new).collect(),
            round: None,
            replies: Replies::default(),
            there: Vec::new(),
            has_changed: false,
            released: None,
        }
    }

    /// Whether it reads the pending entries of a key. That never blocks, and must not be in a
    /// transaction: Redis 6.2 would replicate only the EXEC, which replicas count as an error.
    fn reads_pending(&self, place: usize) -> bool {
        self.consumed.get(place) == Some(&false)
    }

    /// Begins a step that expects replies for some of the request's keys.
    fn expect(&mut self, step: Step, count: usize, round: u32) {
        (self.step, self.round, self.replies) = (step, Some(round), Replies::of(count));
    }

    /// Begins a step that expects no replies.
    fn go_to(&mut self, step: Step) {
        (self.step, self.round, self.replies) = (step, None, Replies::default());
    }

    /// Whether any server has not replied yet.
    pub(super) fn is_awaited(&self) -> bool {
        self.replies.is_awaited()
    }

    /// Whether one of its keys may have something for the next session in line.
    pub(super) fn may_leave_something(&self) -> bool {
        self.has_changed || self.step != Step::Waits
    }

    /// Whether a reply has arrived that may contain elements, and was not processed.
    pub(super) fn has_unread(&self) -> bool {
        self.step == Step::Takes && !self.is_awaited()
    }

    /// Whether the request may have run, so that its reply has to be awaited.
    fn may_take(&self) -> bool {
        self.step == Step::Takes && self.is_awaited()
    }

    /// The result of the request itself, or `None` if nothing was found. With `looked`, it has
    /// waited before.
    fn taken(&mut self, protocol: Protocol, looked: bool) -> Option<Vec<u8>> {
        if self.reads_streams {
            return self.streams(protocol);
        }
        let reply = self.replies.take().into_iter().next()?;
        // Like on a server, the wait continues if the key has become another type.
        let is_other = looked && reply.starts_with(b"-WRONGTYPE ");
        (!is_nothing(&reply) && !is_other).then_some(reply)
    }

    /// Combines the replies about streams. Returns `None` if there were no entries.
    fn streams(&mut self, protocol: Protocol) -> Option<Vec<u8>> {
        let has_entries = |reply: &&Vec<u8>| !reply.starts_with(b"-") && !is_nothing(reply);
        // One server would have checked all groups first. Here another one has delivered entries
        // to the consumer already, so the client must get them. It sees the error next time.
        let mut given =
            self.replies.collected.iter().zip(&self.consumed).filter(|(_, is_new)| **is_new);
        let keeps = given.any(|(reply, _)| reply.as_ref().is_some_and(|reply| has_entries(&reply)));
        let replies = self.replies.take();
        if let Some(error) = replies.iter().find(|reply| reply.starts_with(b"-") && !keeps) {
            return Some(error.clone());
        }
        let found = replies.iter().filter(has_entries);
        // Each reply has its own header, for one stream.
        let found: Vec<&[u8]> =
            found.filter_map(|reply| Some(&reply[memchr::memchr(b'\n', reply)? + 1..])).collect();
        let mut whole = Vec::new();
        match protocol {
            _ if found.is_empty() => return None,
            Protocol::Resp2 => write::array(&mut whole, found.len()),
            Protocol::Resp3 => write::map(&mut whole, protocol, found.len()),
        }
        found.iter().for_each(|stream| whole.extend_from_slice(stream));
        Some(whole)
    }
}

impl Blocking {
    fn several(&mut self, session: SessionId) -> Option<&mut Several> {
        match &mut self.blocked(session)?.state {
            State::Several(several) => Some(several),
            _ => None,
        }
    }

    /// Continues a request whose keys are on several servers.
    pub(super) fn block_apart(
        &mut self,
        core: &mut Core,
        session: SessionId,
        slots: SlotSet,
        spread: &Spread<'_>,
    ) -> Flow {
        if let Some(flow) = core.wait_until_quiet(session) {
            return flow;
        }
        self.begin_blocking(core, session, slots, spread.arguments);

        if let Some(blocked) = self.blocked(session)
            && !matches!(blocked.state, State::Several(_))
        {
            blocked.state = State::Several(Box::new(Several::new(spread)));
        }
        if core.sessions[session].flags.intersects(Flags::EOF | Flags::LEAVING)
            && let Some(several) = self.several(session)
        {
            // Nobody will end its wait. It gets what there is now.
            several.released.get_or_insert(false);
        }
        loop {
            let now_us = core.now_us;
            let Some(blocked) = self.blocked(session) else { return Flow::Next };
            let is_late = blocked.deadline_us.is_some_and(|deadline| deadline <= now_us);
            let State::Several(several) = &mut blocked.state else { return Flow::Next };
            if several.is_awaited() {
                return waits_apart(core, session);
            }
            let over = several.released.or(is_late.then_some(false)).filter(|_| blocked.looked);
            let outcome = match (several.step, over) {
                (Step::Begins | Step::Waits, Some(error)) => {
                    let reply = nothing(core, session, error);
                    return answer_apart(core, session, spread.id, &reply);
                }
                (Step::Waits, None) if !several.has_changed => return waits_apart(core, session),
                (Step::Begins | Step::Waits, None) => self.begin_round(core, session, spread),
                (Step::Ends, _) => {
                    let replies = several.replies.take();
                    let end = |reply: &Vec<u8>| super::arguments::stream_end(reply);
                    blocked.ends = replies.iter().map(end).collect();
                    // Each round would begin at the stream's end of that moment, and find nothing.
                    let failed = |reply: &&Vec<u8>| reply.starts_with(b"-") && end(reply) == b"$";
                    if let Some(error) = replies.iter().find(failed) {
                        return answer_apart(core, session, spread.id, error);
                    }
                    // If the next questions have to wait for room, the ends stay known.
                    self.start_over(session);
                    self.look_for_keys(core, session, spread)
                }
                (Step::Looks | Step::Takes, _) => match self.take_next(core, session, spread) {
                    Ok(Some(reply)) => return answer_apart(core, session, spread.id, &reply),
                    Ok(None) => Ok(()),
                    Err(flow) => Err(flow),
                },
            };
            if let Err(flow) = outcome {
                return flow;
            }
        }
    }

    /// Begins a round by checking the keys. A request that does not block is sent immediately.
    fn begin_round(
        &mut self,
        core: &mut Core,
        session: SessionId,
        spread: &Spread<'_>,
    ) -> Result<(), Flow> {
        let Some(arguments) = spread.arguments else {
            let Some(several) = self.several(session) else { return Err(Flow::Next) };
            several.go_to(Step::Looks);
            several.there = (0..spread.keys.len()).rev().collect();
            return Ok(());
        };
        let known = self.blocked(session).map_or(0, |blocked| blocked.ends.len());
        if known == arguments.from_end.len() {
            return self.look_for_keys(core, session, spread);
        }
        let place = |key: &u32| spread.keys.iter().position(|known| known == key);
        let streams: Vec<usize> =
            arguments.from_end.iter().filter_map(|(key, _)| place(key)).collect();
        self.ask_each(core, session, spread, Step::Ends, &streams)
    }

    /// Asks which keys exist, and requests notifications of changes.
    fn look_for_keys(
        &mut self,
        core: &mut Core,
        session: SessionId,
        spread: &Spread<'_>,
    ) -> Result<(), Flow> {
        let all: Vec<usize> = (0..spread.keys.len()).collect();
        self.enter_lines(core, session, spread.id, all.iter().map(|place| spread.key(*place)));
        self.ask_each(core, session, spread, Step::Looks, &all)?;
        if let Some(several) = self.several(session) {
            several.has_changed = false;
        }
        Ok(())
    }

    /// Sends a question, or the request itself, for each of these keys.
    fn ask_each(
        &mut self,
        core: &mut Core,
        session: SessionId,
        spread: &Spread<'_>,
        step: Step,
        places: &[usize],
    ) -> Result<(), Flow> {
        let lane = core.sessions[session].lane();
        let mut backends = Vec::with_capacity(places.len());
        for place in places {
            let slot = core.routes.slot(lane.database, spread.key(*place));
            let server = match core.routes.locate(&SlotSet::of(slot)) {
                Location::At(server) => server,
                Location::Nowhere(slot, reason) => {
                    self.start_over(session);
                    // Those behind it in line need not wait for this slot.
                    self.leave_lines(core, session, true);
                    return Err(core.no_route(session, spread.id, slot, reason));
                }
                Location::Apart(..) => return Err(Flow::Next),
            };
            let backend = match step {
                Step::Looks => self.backend_for_looks(core, server, lane.database),
                Step::Ends => core.backend_at(server, Lane::own(lane.database), slot),
                _ => core.backend_at(server, lane, slot),
            };
            if !core.backends[backend].takes_requests() {
                self.start_over(session);
                self.leave_lines(core, session, true);
                return Err(core.refuse_down(session, spread.id, backend));
            }
            if core.is_full(backend) {
                return Err(core.wait_for(session, backend));
            }
            backends.push(backend);
        }
        let round = core.new_round();
        let Some(several) = self.several(session) else { return Err(Flow::Next) };
        several.expect(step, places.len(), round);
        let ends = self.blocked(session).map(|blocked| blocked.ends.clone()).unwrap_or_default();
        if spread.arguments.is_none() {
            // While a request blocks, invalidations do not wait for its reply.
            let target = &mut core.sessions[session];
            target.on_reply_in_parts(target.next);
        }
        for (place, backend) in places.iter().zip(backends) {
            let (kind, key) =
                (Kind::OfSeveral { session, round, key: *place as u16 }, spread.key(*place));
            match step {
                Step::Looks => {
                    core.ask(backend, ids::EXISTS, kind, &encode::request(&[b"EXISTS", key]))
                }
                Step::Ends => {
                    let request = encode::request(&[b"XINFO", b"STREAM", key]);
                    core.ask(backend, ids::XINFO_STREAM, kind, &request);
                }
                _ => {
                    if lane.tracker.is_some() {
                        core.push_caching(session, backend);
                    }
                    let request = spread.of_one(*place, &ends);
                    if self.several(session).is_some_and(|it| it.reads_pending(*place)) {
                        core.ask(backend, spread.id, kind, &request);
                        continue;
                    }
                    core.ask(backend, ids::MULTI, Kind::Swallow, MULTI);
                    core.ask(backend, spread.id, Kind::Swallow, &request);
                    core.ask(backend, spread.id, kind, EXEC);
                }
            }
        }
        Ok(())
    }

    /// Sends the request for the next key that exists. Returns the reply to the whole request if it
    /// is complete.
    fn take_next(
        &mut self,
        core: &mut Core,
        session: SessionId,
        spread: &Spread<'_>,
    ) -> Result<Option<Vec<u8>>, Flow> {
        let Some(blocked) = self.blocked(session) else { return Err(Flow::Next) };
        let State::Several(several) = &mut blocked.state else { return Err(Flow::Next) };
        let streams = several.reads_streams;
        if several.step == Step::Looks && !several.replies.collected.is_empty() {
            let replies = std::mem::take(&mut several.replies.collected).into_iter().enumerate();
            let replies: Vec<(usize, Vec<u8>)> =
                replies.filter_map(|(place, reply)| Some((place, reply?))).collect();
            if let Some((_, error)) = replies.iter().find(|(_, reply)| reply.starts_with(b"-")) {
                return Ok(Some(error.clone()));
            }
            // A server has to see a request that it may refuse, even if there is nothing to take.
            let is_doubtful =
                !blocked.looked && spread.arguments.is_some_and(|arguments| !arguments.are_sound);
            let there = replies.iter().filter(|(place, reply)| {
                streams || reply != b":0\r\n" || (is_doubtful && *place == 0)
            });
            several.there = there.map(|(place, _)| *place).rev().collect();
        }
        let next = match streams {
            true => std::mem::take(&mut several.there),
            false => several.there.pop().into_iter().collect(),
        };
        if !next.is_empty() {
            let sent = self.ask_each(core, session, spread, Step::Takes, &next);
            if let (Err(_), Some(several)) = (&sent, self.several(session)) {
                // The request is offered again, or was answered with an error.
                several.there.extend(next);
            }
            return sent.map(|()| None);
        }
        several.go_to(Step::Waits);
        blocked.looked = true;
        if spread.arguments.is_none() {
            return Ok(Some(nothing(core, session, false)));
        }
        self.set_timer(core, session);
        Ok(None)
    }

    /// Continues a request as one whose keys are all on one server. If a client has requested the
    /// end of its wait, returns whether it ends with an error.
    pub(super) fn leave_several(&mut self, core: &mut Core, session: SessionId) -> Option<bool> {
        let released = self.several(session)?.released;
        if let Some(blocked) = self.blocked(session) {
            // Its timeout began when it arrived.
            blocked.carried = true;
            blocked.state = State::Offered;
        }
        // It was perhaps the only session that was told of new elements.
        self.leave_lines(core, session, true);
        released
    }

    /// Makes the request start over with a new round.
    fn start_over(&mut self, session: SessionId) {
        if let Some(several) = self.several(session) {
            several.go_to(Step::Begins);
        }
    }

    /// Begins a new round because the connection with a question of this one is lost.
    pub(crate) fn look_again(&mut self, core: &mut Core, session: SessionId, round: u32) {
        if let Some(several) = self.several(session).filter(|it| it.round == Some(round)) {
            several.go_to(Step::Begins);
            core.make_resumable(session);
        }
    }

    /// Handles the reply to one of the questions, or its loss.
    #[cold]
    pub(crate) fn on_of_several(
        &mut self,
        core: &mut Core,
        backend: BackendId,
        session: SessionId,
        (round, key): (u32, u16),
        reply: &[u8],
    ) {
        let old = core.backends.get(backend).is_some_and(|backend| backend.resp2_only);
        let Some(several) = self.several(session).filter(|several| several.round == Some(round))
        else {
            return;
        };
        let reply = match several.step {
            // The server does not support tracking. Ask it on another connection.
            Step::Looks if old && reply.starts_with(b"-") => {
                several.go_to(Step::Begins);
                return core.make_resumable(session);
            }
            Step::Takes if !several.reads_pending(key.into()) => of_transaction(reply),
            _ => reply.to_vec(),
        };
        if !several.replies.add(key, reply) {
            return;
        }
        let protocol = core.sessions[session].protocol;
        if let Some(blocked) = self.blocked(session)
            && let State::Several(several) = &mut blocked.state
            && several.step == Step::Takes
            && let Some(reply) = several.taken(protocol, blocked.looked)
        {
            // The reply is kept even if the slots have moved by the time the request is offered
            // again.
            blocked.state = State::Answered(reply);
            self.leave_lines(core, session, true);
        }
        core.make_resumable(session);
    }

    /// Handles a notification about a key that a session waits for.
    pub(super) fn on_key_notified(&mut self, core: &mut Core, session: SessionId) {
        if let Some(several) = self.several(session) {
            several.has_changed = true;
            if several.step == Step::Waits {
                core.make_resumable(session);
            }
        }
    }

    /// Starts the round over because slots leave their servers. If the request may have run, that
    /// happens once it is known to have found nothing.
    pub(super) fn carry_several(&mut self, core: &mut Core, session: SessionId) {
        let Some(several) = self.several(session) else { return };
        if several.may_take() {
            several.has_changed = true;
        } else {
            self.start_over(session);
            core.make_resumable(session);
        }
    }

    /// Ends the wait as soon as a check finds nothing.
    pub(super) fn release_several(&mut self, core: &mut Core, session: SessionId, error: bool) {
        if let Some(several) = self.several(session) {
            several.released = Some(error);
            if several.step == Step::Waits {
                core.make_resumable(session);
            }
        }
    }
}

fn waits_apart(core: &mut Core, session: SessionId) -> Flow {
    core.sessions[session].stall = Stall::Blocked;
    Flow::Wait
}

fn answer_apart(core: &mut Core, session: SessionId, id: CommandId, reply: &[u8]) -> Flow {
    core.count_local(id);
    core.reply(session, reply);
    Flow::Next
}
