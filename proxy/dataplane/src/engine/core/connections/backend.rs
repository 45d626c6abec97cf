//! One connection to a server: its state, the requests in flight on it and its counters.
//!
//! A `Backend` outlives its connections. When a connection is lost, it backs off and then asks for
//! a new one. The rules for failures are in [`crate::engine::core::servers::connection`]; this file
//! holds the data structures. [`super::kept`] has the bytes that have left its output.

use super::in_flight::Unconfirmed;
use super::kept::Kept;
use super::login::PendingLogin;
use super::output::{Output, SEGMENT_BYTES_MAX};
use super::pool::Pool;
use crate::engine::core::servers::overload::Throttle;
use crate::engine::core::{InFlight, Lane};
use crate::engine::settings::Settings;
use crate::ids::SessionId;
use crate::resp::reply::Scanner;
use crate::resp::{Protocol, read, write};
use crate::slots::SlotSet;
use crate::stats::{BackendMetrics, BackendState};
use crate::topology::{Address, Process, WriteAcks};
use ahash::{AHashMap, AHashSet};
use codis_conventions::server_errors::Condition;
use codis_service::backoff::Backoff;
use codis_state::scripts::Digest;
use std::collections::VecDeque;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

/// The first pause after a failure. It doubles up to `backend_reconnect_max`.
pub(crate) const RECONNECT_MIN: Duration = Duration::from_millis(20);

/// Which requests a connection takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// Requests of all sessions.
    Shared,
    /// Only WAIT-like commands, which wait for the server's replicas.
    Waiter,
    /// Only what a server also accepts while it runs a script, such as SCRIPT KILL, and PING.
    Controller,
    /// The proxy's own requests. It subscribes to everything that sessions are subscribed to.
    Subscriber,
    /// Requests of one session at a time, which may block the connection or leave state on it.
    Dedicated,
    /// Requests of one session, for as long as it uses client tracking.
    Tracker,
    /// Receives invalidations of keys read by the sessions that redirect them to one client.
    Receiver,
    /// Receives keyspace notifications for sessions that wait for keys on several servers.
    Lookout,
}

/// The connection's state, in more detail than is shown to operators.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    /// Not connected, and no connection was requested.
    Idle,
    /// The driver was asked to connect.
    Connecting,
    /// Connected, with this many replies to the handshake missing.
    Handshake(u8),
    /// Serving.
    Ready,
    /// The driver was asked to close the connection.
    Closing,
    /// Not connected until the timer expires.
    Down,
}

/// One connection to a server.
#[derive(Debug)]
pub(crate) struct Backend {
    pub(crate) address: Address,
    /// The server's index in the topology's list, unless it is retired.
    pub(crate) server: u16,
    pub(crate) group: u32,
    pub(crate) replica: bool,
    /// The process that answers on the present connection, or answered on the last one.
    pub(crate) process: Process,
    pub(crate) database: u16,
    pub(crate) state: State,
    /// The driver was asked for the present connection and has not reported it closed.
    pub(crate) asked: bool,
    /// It gets no more requests and is removed once nothing is in flight.
    pub(crate) retired: bool,
    /// When its last large request was passed on, as [`InFlight::since_us`].
    pub(crate) large_us: Option<u32>,
    /// Bytes of replies that the server has sent for clients that were gone.
    pub(crate) unwanted: usize,
    pub(crate) role: Role,
    /// It is shared by [heavy](crate::engine::core::servers::heavy) sessions only.
    pub(crate) is_twin: bool,
    /// Its commands do not count as accesses to keys, if the server supports CLIENT NO-TOUCH.
    pub(crate) no_touch: bool,
    pub(crate) protocol: Protocol,
    /// The user whose sessions it serves; see [`Lane::user`].
    pub(crate) user: u16,
    pub(crate) is_confined: bool,
    /// The server's client id for a dedicated connection.
    pub(crate) client_id: i64,
    /// The request that kills the present connection on its server, if one is known.
    pub(crate) kill: Option<Vec<u8>>,
    /// Whether it is in the list of backends with output.
    pub(crate) dirty: bool,
    /// Its index among the parts of the request that was split last.
    pub(crate) part: u16,
    pub(crate) in_flight: VecDeque<InFlight>,
    /// The conditions under which the reply to a write is passed on.
    pub(crate) write_acks: WriteAcks,
    /// Writes that replicas have yet to confirm, oldest first. All are older than those in flight.
    pub(crate) unconfirmed: VecDeque<Unconfirmed>,
    pub(crate) probes: Probes,
    /// The requests to send. They are sent in state `Ready` only.
    pub(crate) output: Output,
    pub(super) kept: Kept,
    /// All bytes ever written to `output`, wrapping.
    pub(crate) written: u32,
    /// Sessions that wait for fewer requests to be in flight.
    pub(crate) waiters: Vec<SessionId>,
    /// Its server is slow, so sessions take turns.
    pub(crate) throttle: Option<Box<Throttle>>,
    /// The shortest time that a reply has taken on the present connection, in microseconds.
    pub(crate) round_trip_us: u32,
    /// Failed attempts since the last successful handshake.
    pub(crate) attempts: u32,
    pub(crate) backoff: Backoff,
    /// It should speak RESP3, but the server does not support that.
    pub(crate) resp2_only: bool,
    /// The server has not accepted its user at the last attempt to connect.
    pub(crate) refuses_user: bool,
    /// The server's fence, if that is why there is no connection; otherwise 0.
    pub(crate) fenced: u64,
    /// A fence has ended the last attempt to connect.
    pub(crate) was_fenced: bool,
    /// The last connection has not ended because the server is dead, so no failover will follow.
    pub(crate) is_refused: bool,
    pub(crate) last_error: String,
    /// The temporary error of the server, if that is why it takes no requests.
    pub(crate) refusal: Option<Refusal>,
    /// It runs a script for so long that the server replies BUSY on all other connections. New
    /// requests get that reply too, which is in `refusal`.
    pub(crate) runs_on: bool,
    /// The scripts loaded on this connection; `None` until the first script is called.
    pub(crate) loaded: Option<Box<Loaded>>,
    pub(crate) counters: BackendMetrics,
    /// The requests of clients since the traffic was last evaluated.
    pub(crate) client_requests: u64,
    /// How long the newest PING took; 0 before the first.
    pub(crate) ping_us: u32,
    pub(crate) handshake: Handshake,
    pub(crate) lease: Lease,
    pub(crate) multi: Multi,
    pub(crate) reply: Reading,
    pub(crate) times: Times,
}

/// The handshake of a connection.
#[derive(Debug, Default)]
pub(crate) struct Handshake {
    /// The temporary error that has just ended it.
    pub(crate) refusal: Option<Refusal>,
    /// See [`Backend::is_refused`]; for the connection that is about to end.
    pub(crate) is_refused: bool,
    /// The handshake's requests.
    pub(crate) greeting: Vec<u8>,
    /// The driver is sending the greeting, so the sent bytes that it reports are not part of
    /// `output`.
    pub(crate) greeting_out: bool,
    pub(crate) greeted: Greeted,
    /// The run id that the server reported in the handshake; empty if it reported none.
    pub(crate) greeted_run: Box<str>,
    pub(crate) login: Option<PendingLogin>,
    /// The tracking commands to send at each handshake; may be empty.
    pub(crate) tracking: Vec<u8>,
}

/// The requests for the master's offset that follow writes, so that their confirmation can begin at
/// once.
#[derive(Debug, Default)]
pub(crate) struct Probes {
    /// A write was added to the output in this turn.
    pub(crate) is_due: bool,
    pub(crate) in_flight: u32,
    /// Replicas have confirmed the writes up to this offset while some were in flight.
    pub(crate) confirmed: Option<u64>,
}

/// The use of a connection by one session.
#[derive(Debug, Default)]
pub(crate) struct Lease {
    /// The session that a dedicated connection is lent to, if any.
    pub(crate) lessee: Option<SessionId>,
    /// The client address of that session; see [`crate::engine::core::servers::dedicated::Leases`].
    pub(crate) holder: Option<IpAddr>,
    /// The slots that it was last lent for.
    pub(crate) slots: SlotSet,
    /// It is lent for one large request and given back when that request has been answered.
    pub(crate) apart: bool,
    /// How much longer than usual a request on it may take, because it blocks.
    pub(crate) patience_us: u64,
    /// Requests in flight on other connections that may end the blocking command on this one.
    pub(crate) unblocks: u32,
}

/// The transaction on a connection.
#[derive(Debug, Default)]
pub(crate) struct Multi {
    /// MULTI was sent on it without EXEC or DISCARD yet. Any other request would be queued.
    pub(crate) queues: bool,
    /// The server has accepted MULTI, and the reply to EXEC has not arrived.
    pub(crate) in_multi: bool,
    /// EXEC or DISCARD will follow the queued requests, even if the session ends. Slots that leave
    /// the server wait for that.
    pub(crate) promised: bool,
    /// The queued requests log in as a restricted user, and as the proxy again.
    pub(crate) has_logins: bool,
    /// Why the server refused to queue a request of a transaction. The error of EXEC does not say
    /// why.
    pub(crate) refused: Option<Box<[u8]>>,
}

/// The reply that is being read.
#[derive(Debug, Default)]
pub(crate) struct Reading {
    pub(crate) scanner: Scanner,
    /// The part of an incomplete reply that has arrived and could not be passed on.
    pub(crate) partial: Vec<u8>,
    /// A part of the present reply has already been passed on.
    pub(crate) streaming: bool,
    /// How many bytes of the incomplete reply have arrived.
    pub(crate) bytes: usize,
    /// The last bytes were those of a large value.
    pub(crate) follows_large: bool,
}

/// Moments in the life of a connection, in microseconds on the engine's clock.
#[derive(Debug, Default)]
pub(crate) struct Times {
    /// When the present state began.
    pub(crate) since_us: u64,
    /// When it was last lost after it had worked, or first failed to connect.
    pub(crate) down_us: u64,
    /// When bytes last arrived from it.
    pub(crate) heard_us: u64,
    /// When the oldest request could last be sent on. Later sends prove nothing, because the socket
    /// of a frozen server accepts them too.
    pub(crate) begun_us: u64,
    /// When bytes could last be sent to it.
    pub(crate) sent_us: u64,
    /// When its timer expires. Entries of the timer heap with another time are stale.
    pub(crate) timer_us: u64,
    /// When the last PING was sent.
    pub(crate) pinged_us: u64,
    /// A replica that reported it cannot answer is not read from until this time.
    pub(crate) backoff_until_us: u64,
    /// Its server has refused TIME, so late replies do not throttle it until this time.
    pub(crate) unthrottled_until_us: u64,
}

/// The handshake replies that need special treatment.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Greeted {
    /// How many replies are missing when the one about the fence is next.
    pub(crate) fence: u8,
    /// The server is asked for its run id before its fence.
    pub(crate) run: bool,
    /// It is the master of a guarded group, so its run must be admitted.
    pub(crate) guarded: bool,
    /// The process that it must be, if it is a master with a host name and there is a leader.
    pub(crate) expected: Option<Process>,
    /// What the topology says about it, if it is a master.
    pub(crate) tenure: crate::topology::Tenure,
    /// When the server was last heard before this handshake.
    pub(crate) heard_us: u64,
    /// It is asked for its users, after its run id and before its fence.
    pub(crate) users: bool,
    /// What those users say about the fence.
    pub(crate) copy: codis_conventions::copies::FenceCopy,
    /// How many replies are missing when the one to HELLO is next; 0 if HELLO was not sent.
    pub(crate) hello: u8,
    /// The last reply is the one to CLIENT NO-TOUCH.
    pub(crate) no_touch: bool,
    /// How many replies are missing when the one to CLIENT ID is next; 0 if it was not sent.
    pub(crate) id: u8,
}

impl Backend {
    pub(crate) fn new(
        address: Address,
        server: u16,
        group: u32,
        replica: bool,
        lane: Lane,
    ) -> Self {
        Self {
            address,
            server,
            group,
            replica,
            process: Process::default(),
            database: lane.database,
            state: State::Idle,
            asked: false,
            retired: false,
            large_us: None,
            unwanted: 0,
            role: Role::Shared,
            is_twin: false,
            protocol: lane.protocol,
            user: lane.user,
            is_confined: lane.is_confined,
            no_touch: lane.no_touch,
            client_id: 0,
            kill: None,
            dirty: false,
            part: 0,
            in_flight: VecDeque::new(),
            write_acks: WriteAcks::default(),
            unconfirmed: VecDeque::new(),
            probes: Probes::default(),
            output: Output::default(),
            kept: Kept::default(),
            written: 0,
            waiters: Vec::new(),
            throttle: None,
            round_trip_us: 0,
            attempts: 0,
            backoff: Backoff::new(RECONNECT_MIN, Duration::MAX),
            refusal: None,
            resp2_only: false,
            refuses_user: false,
            fenced: 0,
            was_fenced: false,
            is_refused: false,
            last_error: String::new(),
            runs_on: false,
            loaded: None,
            counters: BackendMetrics::default(),
            client_requests: 0,
            ping_us: 0,
            times: Times::default(),
            reply: Reading::default(),
            multi: Multi::default(),
            lease: Lease::default(),
            handshake: Handshake::default(),
        }
    }

    /// Whether it accepts requests: it is ready, or is connecting for the first time.
    #[inline]
    pub(crate) fn takes_requests(&self) -> bool {
        match self.state {
            State::Ready => !self.runs_on,
            State::Idle => true,
            State::Connecting | State::Handshake(_) => self.attempts == 0,
            State::Closing | State::Down => false,
        }
    }

    /// Whether it has room for more requests.
    #[inline]
    pub(crate) fn has_room(&self, settings: &Settings) -> bool {
        self.in_flight.len() < settings.config.backend_max_pipeline
            && self.output.unsent() <= settings.backend_output_bytes_max
    }

    /// [`Backend::push`] for bytes that are copied.
    #[inline(always)]
    pub(crate) fn push_bytes(&mut self, pool: &mut Pool, mut entry: InFlight, bytes: &[u8]) {
        entry.offset = self.written;
        self.written = self.written.wrapping_add(bytes.len() as u32);
        self.in_flight.push_back(entry);
        self.counters.requests += 1;
        self.client_requests += u64::from(entry.is_of_client());
        self.output.write(pool, bytes);
    }

    /// Appends a request's bytes and records what to do with its reply.
    pub(crate) fn push(&mut self, pool: &mut Pool, mut entry: InFlight, body: Body<'_>) {
        entry.offset = self.written;
        let before = self.output.unsent();
        match body {
            Body::Copy(bytes) => return self.push_bytes(pool, entry, bytes),
            Body::Shared(bytes) => self.output.push_shared(Rc::clone(bytes)),
            Body::Header { args, name } => self.output.write_with(pool, |out| {
                write::array(out, args);
                write::bulk(out, name);
            }),
        }
        let len = self.output.unsent() - before;
        self.written = self.written.wrapping_add(len as u32);
        self.in_flight.push_back(entry);
        self.counters.requests += 1;
        self.client_requests += u64::from(entry.is_of_client());
    }

    /// Appends arguments to the request that was pushed last.
    #[inline]
    pub(crate) fn append(&mut self, pool: &mut Pool, bytes: &[u8]) {
        self.output.write(pool, bytes);
        self.written = self.written.wrapping_add(bytes.len() as u32);
    }

    /// Whether the next request would be sent at once, with nothing before it.
    pub(crate) fn can_send_now(&self) -> bool {
        self.state == State::Ready
            && !self.runs_on
            && self.throttle.is_none()
            && self.output.unsent() == 0
    }

    /// [`Backend::append`] that does not copy many bytes.
    pub(crate) fn append_buffer(&mut self, pool: &mut Pool, bytes: Vec<u8>) {
        if bytes.len() < SEGMENT_BYTES_MAX / 4 {
            self.append(pool, &bytes);
            return pool.put_buffer(bytes);
        }
        self.written = self.written.wrapping_add(bytes.len() as u32);
        self.output.push_shared(Rc::new(bytes));
    }

    /// The requests whose replies have not been passed on, oldest first.
    pub(crate) fn owed(&self) -> impl Iterator<Item = &InFlight> {
        self.unconfirmed.iter().map(|held| &held.entry).chain(&self.in_flight)
    }

    /// Whether every request has been answered.
    #[inline]
    pub(crate) fn owes_nothing(&self) -> bool {
        self.in_flight.is_empty() && self.unconfirmed.is_empty()
    }

    /// Whether every request written before this offset has been answered.
    pub(crate) fn has_answered(&self, offset: u32) -> bool {
        match self.owed().next() {
            Some(oldest) => before_or_at(offset, oldest.offset),
            None => !self.multi.promised,
        }
    }

    /// All bytes ever sent, wrapping.
    #[inline]
    fn sent_to(&self) -> u32 {
        self.written.wrapping_sub(self.output.unsent() as u32)
    }

    /// Counts bytes as sent.
    #[inline]
    pub(crate) fn count_sent(&mut self, bytes: usize, now_us: u64) {
        let end_of_oldest = self.in_flight.get(1).map_or(self.written, |next| next.offset);
        if !before_or_at(end_of_oldest, self.sent_to()) {
            self.times.begun_us = now_us;
        }
        self.times.sent_us = now_us;
        self.output.sent(bytes);
    }

    /// The oldest request that is not completely sent.
    fn oldest_unsent(&self) -> Option<&InFlight> {
        if self.output.unsent() == 0 {
            return None;
        }
        let sent = self.sent_to();
        let begun = |entry: &InFlight| before_or_at(entry.offset, sent);
        let count = self.in_flight.partition_point(begun);
        self.in_flight.get(count.checked_sub(1)?)
    }

    /// How long the server has left the oldest request unanswered, and how long it has accepted
    /// none of the bytes that wait for it; in microseconds.
    pub(crate) fn waits_us(&self, now_us: u64) -> (Option<u64>, Option<u64>) {
        let waited = |entry: &InFlight| u64::from((now_us as u32).wrapping_sub(entry.since_us));
        let alive_us = self.times.heard_us.max(self.times.begun_us);
        let answer = self.in_flight.front().map(|oldest| waited(oldest).min(now_us - alive_us));
        let taken_us = alive_us.max(self.times.sent_us);
        let send = self.oldest_unsent().map(|oldest| waited(oldest).min(now_us - taken_us));
        (answer, send)
    }

    /// The lane of the sessions that share it.
    pub(crate) fn lane(&self) -> Lane {
        let Self { database, protocol, no_touch, user, is_confined, .. } = *self;
        Lane { database, protocol, no_touch, tracker: None, user, is_confined, heavy_us: 0 }
    }

    /// Clears the state of the lost connection, with its requests in flight.
    pub(crate) fn reset(&mut self, pool: &mut Pool) {
        self.output.clear(pool);
        self.kept.clear(pool, self.written);
        self.handshake.greeting = Vec::new();
        self.handshake.greeting_out = false;
        (self.reply, self.probes) = Default::default();
        (self.multi.queues, self.multi.in_multi, self.multi.promised) = (false, false, false);
        if let Some(loaded) = &mut self.loaded {
            loaded.clear();
        }
        self.in_flight = VecDeque::new();
    }

    /// Whether no piece of the present reply has arrived yet.
    #[inline]
    pub(crate) fn is_between_pieces(&self) -> bool {
        self.reply.partial.is_empty() && !self.reply.streaming
    }

    /// The state as shown to operators.
    pub(crate) fn shown_state(&self) -> BackendState {
        match self.state {
            State::Idle => BackendState::Idle,
            // A backend that is reconnecting counts as down until it is ready, because requests
            // fail.
            State::Connecting | State::Handshake(_) if self.attempts > 0 => BackendState::Down,
            State::Connecting | State::Handshake(_) => BackendState::Connecting,
            State::Ready => BackendState::Ready,
            // The server is up and will accept requests soon.
            State::Closing | State::Down if self.refusal.is_some() => BackendState::Connecting,
            State::Closing | State::Down => BackendState::Down,
        }
    }
}

/// Whether offset `a` is not after offset `b`, both wrapping.
#[inline]
pub(super) fn before_or_at(a: u32, b: u32) -> bool {
    b.wrapping_sub(a) < u32::MAX / 2
}

/// An unused entry of the backend table.
impl Default for Backend {
    fn default() -> Self {
        Self::new(Address::from(""), 0, 0, false, Lane::own(0))
    }
}

/// The bytes of a request, in one of three forms.
pub(crate) enum Body<'a> {
    /// Bytes to copy.
    Copy(&'a [u8]),
    /// A large request that is already alone in a buffer.
    Shared(&'a Rc<Vec<u8>>),
    /// The start of a request whose other arguments follow by [`Backend::append`].
    Header {
        /// How many arguments the request has, including the command's name.
        args: usize,
        /// The command's name.
        name: &'a [u8],
    },
}

/// A temporary error of a server. Clients get it unchanged, because their libraries know it.
#[derive(Debug)]
pub(crate) struct Refusal {
    pub(crate) text: Box<str>,
    /// The server runs a script. Otherwise it loads its data.
    pub(crate) is_busy: bool,
}

impl Refusal {
    /// `None` if the reply is not a temporary error.
    pub(crate) fn of(reply: &[u8]) -> Option<Self> {
        let text = String::from_utf8_lossy(read::error(reply)?);
        let condition = Condition::of_reply(reply)?;
        let is_busy = condition == Condition::Busy;
        (is_busy || condition == Condition::Loading).then(|| Self { text: text.into(), is_busy })
    }
}

/// The digests of the scripts that were loaded on one connection.
#[derive(Debug, Default)]
pub(crate) struct Loaded {
    pub(crate) digests: AHashSet<Digest>,
    /// Scripts with checks that were sent with EVAL, each with the offset of the last such request.
    pub(crate) texts: AHashMap<Digest, u32>,
    /// A script with checks was called on it, and whether one was in a transaction.
    pub(crate) has_checks: bool,
    pub(crate) has_queued_checks: bool,
}

impl Loaded {
    /// Forgets them after a reconnect, or after the server's scripts have changed.
    pub(crate) fn clear(&mut self) {
        (self.digests, self.texts) = Default::default();
    }
}
