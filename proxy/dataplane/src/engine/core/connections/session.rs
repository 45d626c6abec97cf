//! One client's connection: its input, its requests in order and its output.

use super::lane::Row;
use super::output::Output;
use super::pool::Pool;
use super::reorder::ReorderBuffer;
use super::written::Written;
use crate::clients::Entrance;
use crate::command::{CommandId, ids};
use crate::engine::core::servers::heavy::Heavy;
use crate::engine::core::servers::tracked::Tracked;
use crate::engine::core::{Flags, InFlight, Kind};
use crate::ids::SessionId;
use crate::resp::request::Progress;
use crate::resp::{Protocol, Request};
use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;

/// Why a session's next request waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Stall {
    /// It does not wait.
    #[default]
    None,
    /// `session_max_pipeline` requests have no reply yet.
    Pipeline,
    /// `session_output_soft` bytes of replies are unsent.
    Output,
    /// The backend that it goes to has reached its limit of pending requests.
    Backend,
    /// The backend that it goes to is throttled.
    Turn,
    /// Its slot is locked or about to move, or its master is down and may be replaced.
    Parked,
    /// A server is being asked about its command.
    Learning,
    /// The control thread has yet to answer the last request.
    Answer,
    /// All earlier requests must be answered first: either this request or the one before it runs
    /// alone.
    Quiet,
    /// The same, for WAIT and WAITAOF, which may take for ever.
    Acks,
    /// It blocks on a dedicated connection.
    Blocked,
    /// Clients are paused.
    Held,
    /// Servers have yet to queue their parts of its transaction.
    Queuing,
    /// The server has yet to answer EXEC.
    Exec,
    /// The session's tracking connections are not ready yet.
    Tracking,
    /// A reply is being fetched for the cache of hot keys.
    Cache,
    /// Its user has reached a limit.
    Limit,
    /// A client that has left has an earlier write to one of its keys.
    Order,
}

/// Whether a session watches keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WatchState {
    None,
    Intact,
    /// Changes may have been missed, so EXEC replies as if a key had changed.
    Broken,
}

/// The elements of a reply to EXEC that the proxy sends as separate replies.
#[derive(Debug, Default)]
pub(crate) struct Elements {
    /// How many have yet to be sent or run.
    pub(crate) left: u32,
    /// The sequence of the last one, if it was still missing when the others were sent.
    pub(crate) last: Option<u32>,
}

/// How a client has identified itself. Most clients do not.
#[derive(Debug, Default, Clone)]
pub(crate) struct Identity {
    pub(crate) name: String,
    pub(crate) lib_name: String,
    pub(crate) lib_ver: String,
}

/// How many requests a session may have in flight.
///
/// A server runs all requests that it has read before it sends a reply. A few dozen requests for a
/// value of 50 MB make it silent for seconds, and other clients wait. So the window of a session
/// begins small, and depends on the size of its replies.
#[derive(Debug)]
pub(crate) struct Window {
    pub(crate) requests: u32,
    /// The session's first unanswered request and its bytes of replies, as of the last change.
    since: (u32, u64),
}

impl Default for Window {
    fn default() -> Self {
        Self { requests: WINDOW_START, since: (0, 0) }
    }
}

impl Window {
    /// Makes it no larger than `max`.
    pub(crate) fn limit(&mut self, max: u32) {
        self.requests = self.requests.min(max);
    }
}

/// The first window of a session.
const WINDOW_START: u32 = 8;

/// The replies to a full window should not have more bytes than this. Those of a user with a
/// limit on bytes wait in the proxy.
const WINDOW_BYTES: u64 = 64 << 20;
const PACED_WINDOW_BYTES: u64 = 4 << 20;

/// One client's connection.
#[derive(Debug)]
pub(crate) struct Session {
    /// Unique in the process.
    pub(crate) client: u64,
    /// Bytes that were read but not run: an incomplete request, or requests behind a stall.
    pub(crate) input: Vec<u8>,
    /// How many bytes at the start of `input` have been run. They are removed later, together.
    pub(crate) run: usize,
    /// How far a large incomplete request at the start of `input` has been parsed.
    pub(crate) partial: Option<Box<Progress>>,
    /// Replies.
    pub(crate) output: Output,
    reorder: Option<Box<ReorderBuffer>>,
    /// The sequence of the oldest request without a reply.
    pub(crate) head: u32,
    /// The sequence of the next request.
    pub(crate) next: u32,
    /// See [`Session::requests`].
    requests: Cell<u64>,
    /// The sequence of the last request that has had its turn at a slow server.
    pub(crate) admitted: Option<u32>,
    pub(crate) window: Window,
    pub(crate) heavy: Heavy,
    pub(crate) database: u16,
    /// The index of its user in the settings.
    pub(crate) user: u16,
    pub(crate) protocol: Protocol,
    pub(crate) row: Row,
    pub(crate) flags: Flags,
    pub(crate) stall: Stall,
    pub(crate) last_command: CommandId,
    /// Seconds on the engine's clock: when it was opened, last read from or replied to, and last
    /// made progress in sending its output.
    pub(crate) opened_s: u32,
    pub(crate) active_s: u32,
    pub(crate) progress_s: u32,
    /// Bytes read from the client, and sent to it.
    pub(crate) bytes_in: u64,
    pub(crate) bytes_out: u64,
    /// On the cluster port: `bytes_in` at its last request.
    pub(crate) bytes_seen: u64,
    pub(crate) peer: Option<SocketAddr>,
    pub(crate) entrance: Entrance,
    pub(crate) identity: Option<Box<Identity>>,
    pub(crate) watch: WatchState,
    pub(crate) written: Written,
    pub(crate) elements: Elements,
    /// Its own connections to servers, if it uses client tracking.
    pub(crate) tracked: Option<Box<Tracked>>,
}

impl Session {
    pub(crate) fn new(
        client: u64,
        peer: Option<SocketAddr>,
        flags: Flags,
        now_s: u32,
        command: CommandId,
    ) -> Self {
        Self {
            client,
            input: Vec::new(),
            run: 0,
            partial: None,
            output: Output::default(),
            reorder: None,
            head: 0,
            next: 0,
            requests: Cell::new(0),
            admitted: None,
            window: Window::default(),
            heavy: Heavy::default(),
            database: 0,
            user: 0,
            protocol: Protocol::Resp2,
            row: Row(0),
            flags,
            stall: Stall::None,
            last_command: command,
            opened_s: now_s,
            active_s: now_s,
            progress_s: now_s,
            bytes_in: 0,
            bytes_out: 0,
            bytes_seen: 0,
            peer,
            entrance: Entrance::default(),
            identity: None,
            watch: WatchState::None,
            written: Written::default(),
            elements: Elements::default(),
            tracked: None,
        }
    }

    /// Requests without a reply.
    #[inline]
    pub(crate) fn in_flight(&self) -> u32 {
        self.next.wrapping_sub(self.head)
    }

    /// How many sequences it has taken. Each call notes whether they have wrapped around.
    pub(crate) fn requests(&self) -> u64 {
        let known = self.requests.get();
        self.requests.set(known + u64::from(self.next.wrapping_sub(known as u32)));
        self.requests.get()
    }

    /// Counts bytes from the client, before they are run.
    #[inline(always)]
    pub(crate) fn count_received(&mut self, bytes: usize, now_us: u64) {
        self.active_s = (now_us / 1_000_000) as u32;
        self.bytes_in += bytes as u64;
        self.flags.remove(Flags::SENT_LARGE);
        self.flags.set(Flags::ONE_READ, self.in_flight() == 0);
    }

    /// Adapts the window to the replies since the last change. It grows to `max` at most.
    pub(crate) fn adapt_window(&mut self, max: u32) {
        let bytes = self.bytes_out + self.reply_bytes() as u64;
        let (head, before) = std::mem::replace(&mut self.window.since, (self.head, bytes));
        let replies = u64::from(self.head.wrapping_sub(head)).max(1);
        let per_reply = (bytes.saturating_sub(before) / replies).max(1);
        let most =
            if self.flags.contains(Flags::PACED) { PACED_WINDOW_BYTES } else { WINDOW_BYTES };
        let fits = u32::try_from(most / per_reply).unwrap_or(u32::MAX).max(1);
        self.window.requests = fits.min(self.window.requests.saturating_mul(16)).min(max);
    }

    /// Whether the request with this sequence has no reply yet.
    pub(crate) fn is_in_flight(&self, sequence: u32) -> bool {
        sequence.wrapping_sub(self.head) < self.in_flight()
    }

    /// Whether a request up to this sequence has no reply yet. The sequence may be the next one.
    pub(crate) fn owes_up_to(&self, sequence: u32) -> bool {
        self.in_flight() > 0 && sequence.wrapping_sub(self.head) < u32::MAX / 2
    }

    /// Takes the next request's sequence.
    #[inline]
    pub(crate) fn sequence(&mut self) -> u32 {
        let sequence = self.next;
        self.next = self.next.wrapping_add(1);
        sequence
    }

    /// Takes the next request's sequence, for a request that goes to a backend unchanged.
    #[inline(always)]
    pub(crate) fn entry(
        &mut self,
        session: SessionId,
        command: CommandId,
        now_us: u64,
    ) -> InFlight {
        let silent = self.wants_silence();
        let sequence = self.sequence();
        let kind = match silent {
            false => Kind::Reply { session, sequence },
            true => Kind::Silent { session, sequence },
        };
        InFlight::new(command, kind, now_us)
    }

    /// Whether the request that is being read gets no reply (CLIENT REPLY OFF or SKIP). SKIP
    /// applies to one request only, so this call resets it.
    #[inline]
    pub(crate) fn wants_silence(&mut self) -> bool {
        if !self.flags.intersects(Flags::REPLY_OFF | Flags::REPLY_SKIP) {
            return false;
        }
        self.flags.remove(Flags::REPLY_SKIP);
        true
    }

    /// Bytes of replies that are buffered for this session.
    #[inline]
    pub(crate) fn reply_bytes(&self) -> usize {
        self.output.unsent() + self.reorder.as_ref().map_or(0, |reorder| reorder.bytes())
    }

    /// Whether new output may end a wait or the session. `bytes_max` limits its buffered replies.
    #[inline(always)]
    pub(crate) fn needs_more_than_sending(&self, bytes_max: usize) -> bool {
        self.stall != Stall::None
            || self.flags.intersects(Flags::EOF | Flags::DEAF | Flags::CLOSING | Flags::LEAVING)
            || self.reply_bytes() > bytes_max
    }

    /// Replies that arrived before their turn.
    pub(crate) fn held_replies(&self) -> usize {
        self.reorder.as_ref().map_or(0, |reorder| reorder.replies())
    }

    /// Takes a whole reply. It is sent if it is its turn. Otherwise it waits in the reorder buffer.
    #[inline(always)]
    pub(crate) fn reply(&mut self, pool: &mut Pool, sequence: u32, reply: &[u8]) {
        debug_assert!(sequence.wrapping_sub(self.head) < self.in_flight(), "unexpected reply");
        if sequence == self.head {
            self.output.write(pool, reply);
            self.head = self.head.wrapping_add(1);
            if self.reorder.is_some() {
                self.release_held(pool);
            }
        } else {
            let place = sequence.wrapping_sub(self.head) as usize;
            let reorder = self.reorder.get_or_insert_with(|| pool.take_reorder_buffer());
            reorder.hold(pool, place, reply);
        }
    }

    /// Takes a piece of an incomplete reply whose turn it is.
    pub(crate) fn reply_piece(&mut self, pool: &mut Pool, piece: &[u8]) {
        self.flags.insert(Flags::HALF_OUT);
        self.output.write(pool, piece);
    }

    /// Takes a push message. It is sent after the replies that arrived before it, and never inside
    /// a reply.
    pub(crate) fn push(&mut self, pool: &mut Pool, bytes: &[u8]) {
        self.push_behind(pool, self.replies_before_push(), bytes);
    }

    /// [`Session::push`] without a copy, if no reply has to go before the message.
    pub(crate) fn push_shared(&mut self, pool: &mut Pool, bytes: &Rc<Vec<u8>>) {
        match self.replies_before_push() {
            0 => self.output.push_shared(Rc::clone(bytes)),
            replies => self.push_behind(pool, replies, bytes),
        }
    }

    /// Takes a part of the reply to the only request in flight. Push messages may follow it.
    pub(crate) fn reply_element(&mut self, pool: &mut Pool, element: &[u8]) {
        self.output.write(pool, element);
    }

    /// [`Session::push`], but also after the reply to the request with this sequence, if that reply
    /// has not been sent. The request may be the next one: its reply has arrived but was not yet
    /// taken.
    pub(crate) fn push_after(&mut self, pool: &mut Pool, sequence: u32, bytes: &[u8]) {
        let place = sequence.wrapping_sub(self.head);
        let least = if place <= self.in_flight() { place as usize + 1 } else { 0 };
        self.push_behind(pool, self.replies_before_push().max(least), bytes);
    }

    /// How many replies, counted from the oldest request, a push message that arrives now has to
    /// follow.
    fn replies_before_push(&self) -> usize {
        // The elements of EXEC are separate replies here. To the client they are one reply, with
        // its header.
        let Elements { left, last } = self.elements;
        if left > 0 {
            return (self.in_flight() + left) as usize;
        }
        let to_last = match last.filter(|last| self.is_in_flight(*last)) {
            Some(last) => last.wrapping_sub(self.head) as usize + 1,
            None => 0,
        };
        let reorder = self.reorder.as_ref();
        let come = reorder.map_or(0, |reorder| reorder.replies_before_push(self.head));
        come.max(to_last).max(usize::from(self.flags.contains(Flags::HALF_OUT)))
    }

    /// Takes a push message that has to follow this many replies.
    fn push_behind(&mut self, pool: &mut Pool, replies: usize, bytes: &[u8]) {
        match replies.checked_sub(1) {
            None => self.output.write(pool, bytes),
            Some(place) => {
                let after = self.head.wrapping_add(place as u32);
                self.reorder
                    .get_or_insert_with(|| pool.take_reorder_buffer())
                    .hold_push(after, bytes);
            }
        }
    }

    /// Sends the replies after the oldest one that have already arrived. The head has just moved on
    /// by one.
    #[inline(never)]
    fn release_held(&mut self, pool: &mut Pool) {
        let Some(reorder) = &mut self.reorder else { return };
        reorder.pass();
        if reorder.has_pushes() {
            release_pushes(reorder, &mut self.output, pool, self.head);
        }
        while let Some(reply) = reorder.next() {
            self.output.write(pool, reply);
            self.head = self.head.wrapping_add(1);
            reorder.pass();
            if reorder.has_pushes() {
                release_pushes(reorder, &mut self.output, pool, self.head);
            }
        }
        if reorder.is_empty()
            && let Some(reorder) = self.reorder.take()
        {
            pool.put_reorder_buffer(reorder);
        }
    }

    /// Whether every request has been answered and every byte sent.
    #[inline]
    pub(crate) fn is_drained(&self) -> bool {
        self.head == self.next && (self.output.unsent() == 0 || self.flags.contains(Flags::DEAF))
    }

    /// The bytes that were read and have not been run.
    pub(crate) fn waiting_input(&self) -> &[u8] {
        &self.input[self.run..]
    }

    /// Whether the session has no incomplete request and no open transaction.
    pub(crate) fn is_quiet(&self) -> bool {
        self.input.is_empty() && !self.has_transaction()
    }

    fn has_transaction(&self) -> bool {
        self.flags.contains(Flags::MULTI)
            || self.watches()
            || self.stall == Stall::Exec
            || self.elements.left > 0
    }

    /// Whether it has a transaction, tracks keys or is subscribed.
    pub(crate) fn has_state(&self) -> bool {
        self.has_transaction() || self.tracked.is_some() || self.is_subscribed()
    }

    #[inline]
    pub(crate) fn watches(&self) -> bool {
        self.watch != WatchState::None
    }

    /// Records that changes of watched keys may have been missed.
    pub(crate) fn break_watch(&mut self) {
        if self.watches() {
            self.watch = WatchState::Broken;
        }
    }

    pub(crate) fn is_subscribed(&self) -> bool {
        self.flags.contains(Flags::SUBSCRIBED)
    }

    /// Whether this is a quiet moment, at which the client expects that the connection may close.
    /// After CLIENT REPLY SKIP, the next request is on its way.
    pub(crate) fn may_leave(&self) -> bool {
        self.is_quiet() && !self.is_setting_up() && !self.flags.contains(Flags::REPLY_SKIP)
    }

    /// Whether its last request has only prepared or checked the connection. Such a client sends
    /// the next request at once, and many client libraries do not connect again if that one fails.
    pub(crate) fn is_setting_up(&self) -> bool {
        matches!(
            self.last_command,
            ids::HELLO
                | ids::AUTH
                | ids::SELECT
                | ids::PING
                | ids::READONLY
                | ids::CLIENT_ID
                | ids::CLIENT_MAINT_NOTIFICATIONS
                | ids::CLIENT_SETINFO
                | ids::CLIENT_SETNAME
        )
    }

    /// Whether its client is read from however much it sends. A client that may wait for ever is,
    /// so that a disconnect is noticed.
    pub(crate) fn is_read_from(&self) -> bool {
        matches!(self.stall, Stall::None | Stall::Blocked | Stall::Acks)
    }

    pub(crate) fn identity_mut(&mut self) -> &mut Identity {
        self.identity.get_or_insert_default()
    }

    /// Drops everything that a closing session holds.
    pub(crate) fn release(&mut self, pool: &mut Pool) {
        (self.input, self.run) = (Vec::new(), 0);
        self.partial = None;
        self.reorder = None;
        self.output.clear(pool);
    }
}

/// An unused entry of the session table.
impl Default for Session {
    fn default() -> Self {
        Self::new(0, None, Flags::default(), 0, ids::PING)
    }
}

/// Sends the push messages that no longer have to wait for a reply.
#[cold]
fn release_pushes(reorder: &mut ReorderBuffer, output: &mut Output, pool: &mut Pool, head: u32) {
    while let Some(push) = reorder.next_push(head) {
        output.write(pool, &push);
    }
}

/// A request of a session, and its command.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Call<'a> {
    pub(crate) session: SessionId,
    pub(crate) id: CommandId,
    pub(crate) request: &'a Request<'a>,
}

/// Whether the session continues with its next request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flow {
    /// The request was accepted.
    Next,
    /// The request was answered with an error, and has not run.
    Rejected,
    /// The request must wait. It was not accepted and will be offered again.
    Wait,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A session with this many requests in flight. The first sequence is close to the wrap-around.
    fn session_with_requests(count: u32) -> Session {
        let mut session = Session::new(1, None, Flags::default(), 0, ids::PING);
        session.head = u32::MAX - 1;
        session.next = session.head.wrapping_add(count);
        session
    }

    fn taken(session: &mut Session) -> String {
        let mut got = Vec::new();
        while let Some(segment) = session.output.take() {
            got.extend_from_slice(&segment);
        }
        String::from_utf8(got).expect("text")
    }

    #[test]
    fn a_push_message_is_sent_at_once_if_no_reply_is_waiting() {
        let mut pool = Pool::default();
        let mut session = session_with_requests(2);
        session.push(&mut pool, b"push ");
        assert_eq!(taken(&mut session), "push ");
    }

    #[test]
    fn a_push_message_follows_the_replies_that_came_before_it() {
        let mut pool = Pool::default();
        let mut session = session_with_requests(5);
        let first = session.head;
        session.reply(&mut pool, first.wrapping_add(2), b"2 ");
        session.push(&mut pool, b"push ");
        session.reply(&mut pool, first.wrapping_add(3), b"3 ");
        session.push(&mut pool, b"another ");
        session.reply(&mut pool, first, b"0 ");
        assert_eq!(taken(&mut session), "0 ");
        assert_eq!(session.reply_bytes(), "0 ".len() + "2 push 3 another ".len());
        session.reply(&mut pool, first.wrapping_add(1), b"1 ");
        assert_eq!(taken(&mut session), "1 2 push 3 another ");
        assert!(session.reorder.is_none());
    }

    #[test]
    fn a_push_message_never_appears_inside_a_reply() {
        let mut pool = Pool::default();
        let mut session = session_with_requests(2);
        let first = session.head;
        session.reply_piece(&mut pool, b"(");
        session.push(&mut pool, b"push ");
        session.reply_piece(&mut pool, b"...");
        assert_eq!(taken(&mut session), "(...");
        session.flags.remove(Flags::HALF_OUT);
        session.reply(&mut pool, first, b") ");
        assert_eq!(taken(&mut session), ") push ");
    }

    #[test]
    fn a_push_message_can_wait_for_a_reply_that_has_not_come() {
        let mut pool = Pool::default();
        let mut session = session_with_requests(4);
        let first = session.head;
        session.push_after(&mut pool, first.wrapping_sub(1), b"at once ");
        session.push_after(&mut pool, first.wrapping_add(2), b"push ");
        session.push(&mut pool, b"not before ");
        for number in 0..4 {
            session.reply(&mut pool, first.wrapping_add(number), format!("{number} ").as_bytes());
        }
        assert_eq!(taken(&mut session), "at once 0 1 2 push not before 3 ");
    }

    #[test]
    fn replies_leave_in_the_order_of_their_requests_whatever_order_they_come_in() {
        let mut random = fastrand::Rng::with_seed(7);
        for _ in 0..200 {
            let mut pool = Pool::default();
            let mut session = Session::new(1, None, Flags::default(), 0, ids::PING);
            // Sequences wrap around.
            session.head = u32::MAX - 3;
            session.next = session.head;
            let count = random.usize(1..30);
            let mut sequences: Vec<u32> = (0..count).map(|_| session.sequence()).collect();
            let expected: String =
                sequences.iter().map(|sequence| format!("+{sequence}\r\n")).collect();
            random.shuffle(&mut sequences);
            for sequence in sequences {
                session.reply(&mut pool, sequence, format!("+{sequence}\r\n").as_bytes());
            }
            let mut got = Vec::new();
            while let Some(segment) = session.output.take() {
                got.extend_from_slice(&segment);
            }
            assert_eq!(String::from_utf8(got).expect("text"), expected);
            assert_eq!(session.in_flight(), 0);
            assert!(session.reorder.is_none());
        }
    }
}
