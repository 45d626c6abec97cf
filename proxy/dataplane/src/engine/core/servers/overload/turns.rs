//! Sessions take turns on a throttled connection.
//!
//! Each of its requests first waits in its session's input. At the end of a turn of the shard, the
//! waiting sessions get equal parts of the room that the limit leaves. So a long pipeline does not
//! starve the others.
//!
//! A turn for each request would cost the proxy more than a cheap request costs the server. So a
//! turn of cheap requests has a least length, and is valid on every connection that has room for
//! them.
//!
//! The requests of such a batch leave together, and a server runs them in a row. So TIME before and
//! after them measures its work, whatever the network and its other clients do.

use super::Throttle;
use super::limit::Sample;
use super::load::Source;
use crate::command::ids;
use crate::engine::core::connections::backend::Refusal;
use crate::engine::core::connections::in_flight::since_us;
use crate::engine::core::servers::health::may_take_long;
use crate::engine::core::{Backend, Core, Flow, InFlight, Kind, Role, Stall};
use crate::ids::{BackendId, SessionId};
use crate::resp::read;
use std::collections::VecDeque;

/// The shortest time between two measured batches, in microseconds.
const MEASURE_EVERY_US: u64 = 5_000;

/// For how long a measurement tells that requests are cheap, in microseconds.
const CHEAP_FOR_US: u64 = 200_000;

/// The shortest turn of cheap requests.
const CHEAP_REQUESTS_MIN: usize = 32;

/// How many turns of a batch are measured separately.
const TURNS_MEASURED_MAX: usize = 8;

/// For how long late replies throttle no connection whose server refuses TIME, in microseconds.
const REFUSED_US: u64 = 60_000_000;

pub(super) const TIME: &[u8] = b"*1\r\n$4\r\nTIME\r\n";

/// The turn of a session on a connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Turn {
    session: SessionId,
    backend: BackendId,
    /// The sequence of its first request, and how many it may send.
    first: u32,
    requests: u32,
    /// How many requests were in flight on the connection before.
    in_flight: usize,
}

/// The batch that is being measured.
#[derive(Debug, Default)]
pub(super) struct Measurement {
    /// One for each TIME in flight: who has sent the requests since the one before, if that is
    /// known.
    marks: VecDeque<Option<Source>>,
    /// More turns may be added.
    is_open: bool,
    began_us: u64,
    /// The server's reply to the last TIME.
    clock_us: Option<u64>,
    sample: Sample,
}

impl Measurement {
    /// How many TIME requests are in flight.
    pub(super) fn pending(&self) -> usize {
        self.marks.len()
    }
}

impl Throttle {
    /// How many more requests the limit allows.
    fn room(&self, in_flight: usize) -> usize {
        self.limit.allowed().saturating_sub(in_flight.saturating_sub(self.measurement.pending()))
    }

    fn is_cheap(&self, now_us: u64) -> bool {
        self.limit.has_cheap_requests() && now_us < self.measurement.began_us + CHEAP_FOR_US
    }
}

/// The reply to TIME, in microseconds.
pub(super) fn time_us(reply: &[u8]) -> Option<u64> {
    let number = |part| str::from_utf8(read::text(part)?).ok()?.parse::<u64>().ok();
    let mut parts = read::elements(reply)?;
    number(parts.next()?)?.checked_mul(1_000_000)?.checked_add(number(parts.next()?)?)
}

impl Core {
    /// Makes a session's next request wait if a connection is full, or if it is not the session's
    /// turn there.
    pub(crate) fn await_room(&mut self, session: SessionId, backend: BackendId) -> Option<Flow> {
        let turn = self.await_turn(session, backend);
        turn.or_else(|| self.is_full(backend).then(|| self.wait_for(session, backend)))
    }

    /// Makes a session's next request wait if a connection is throttled, unless it is its turn. A
    /// request needs only one turn, even if it has several steps or servers.
    #[inline(always)]
    pub(crate) fn await_turn(&mut self, session: SessionId, backend: BackendId) -> Option<Flow> {
        if self.throttled.is_empty() { None } else { self.queue_for_turn(session, backend) }
    }

    #[inline(never)]
    fn queue_for_turn(&mut self, session: SessionId, backend: BackendId) -> Option<Flow> {
        let Backend { throttle, in_flight, .. } = &mut self.backends[backend];
        let (throttle, target) = (throttle.as_mut()?, &mut self.sessions[session]);
        let is_its = |turn: Turn| {
            turn.session == session
                && target.next.wrapping_sub(turn.first) < turn.requests
                && (turn.backend == backend
                    || throttle.is_cheap(self.now_us) && throttle.room(in_flight.len()) > 0)
        };
        if target.admitted == Some(target.next) || self.turn.is_some_and(is_its) {
            target.admitted = Some(target.next);
            return None;
        }
        target.stall = Stall::Turn;
        throttle.queue.push(session, self.now_us);
        Some(Flow::Wait)
    }

    /// The throttled connections, in the order of their turns. A turn may take room on later ones,
    /// so the one with the longest wait is first.
    pub(crate) fn turn_order(&self) -> Vec<BackendId> {
        let mut order = self.throttled.clone();
        order.sort_by_key(|backend| {
            let oldest = self.backends[*backend].throttle.as_ref().and_then(|it| it.queue.oldest());
            oldest.map_or(u64::MAX, |(_, since_us)| since_us)
        });
        order
    }

    /// Ends the present turn on a connection, and begins the next one if there is room. The caller
    /// resumes that session.
    pub(crate) fn next_turn(&mut self, backend: BackendId) -> Option<SessionId> {
        let ended = self.turn.take();
        self.backends.get(backend)?;
        if let Some(turn) = ended {
            self.measure_turn(backend, turn);
        }
        let Some((session, requests)) = self.choose_turn(backend) else {
            self.end_measurement(backend);
            self.relax(backend);
            return None;
        };
        self.begin_measurement(backend);
        let (first, in_flight) =
            (self.sessions[session].next, self.backends[backend].in_flight.len());
        self.turn = Some(Turn { session, backend, first, requests, in_flight });
        self.sessions[session].admitted = Some(first);
        Some(session)
    }

    /// The session that is next, and how many requests it may send.
    fn choose_turn(&mut self, backend: BackendId) -> Option<(SessionId, u32)> {
        let target = &mut self.backends[backend];
        let has_room = target.has_room(&self.settings);
        let throttle = target.throttle.as_mut()?;
        let room = match target.runs_on {
            // They are refused.
            true => usize::MAX,
            false => throttle.room(target.in_flight.len()) * usize::from(has_room),
        };
        if room == 0 {
            return None;
        }
        let least = if throttle.is_cheap(self.now_us) { CHEAP_REQUESTS_MIN.min(room) } else { 1 };
        loop {
            let share = least.max(room / throttle.queue.sessions().len().max(1));
            let session = throttle.queue.pop(self.now_us)?;
            if self.sessions.get(session).is_some_and(|it| it.stall == Stall::Turn) {
                return Some((session, u32::try_from(share).unwrap_or(u32::MAX)));
            }
        }
    }

    fn measurement(&mut self, backend: BackendId) -> Option<&mut Measurement> {
        Some(&mut self.backends[backend].throttle.as_mut()?.measurement)
    }

    fn begin_measurement(&mut self, backend: BackendId) {
        let (now_us, runs_on) = (self.now_us, self.backends[backend].runs_on);
        let Some(last) = self.measurement(backend) else { return };
        if last.marks.is_empty() && now_us >= last.began_us + MEASURE_EVERY_US && !runs_on {
            *last = Measurement { is_open: true, began_us: now_us, ..Measurement::default() };
            self.mark(backend, None);
        }
    }

    fn measure_turn(&mut self, backend: BackendId, turn: Turn) {
        let Some(measurement) = self.measurement(backend).filter(|it| it.is_open) else { return };
        let is_separate = measurement.pending() <= TURNS_MEASURED_MAX;
        let sent = self.backends[backend].in_flight.iter().skip(turn.in_flight);
        let requests = sent.len();
        let cause = sent.max_by_key(|entry| may_take_long(entry.command)).filter(|_| is_separate);
        let source = cause.zip(self.sessions.get(turn.session));
        let source = source.map(|(entry, session)| Source::of(entry.counted(), session));
        self.measurement(backend).into_iter().for_each(|it| it.sample.requests += requests);
        if source.is_some() {
            self.mark(backend, source);
        }
    }

    fn end_measurement(&mut self, backend: BackendId) {
        let in_flight = &self.backends[backend].in_flight;
        let is_marked = in_flight.back().is_some_and(|last| last.kind == Kind::Time);
        let in_flight = in_flight.len();
        let Some(measurement) = self.measurement(backend).filter(|it| it.is_open) else { return };
        measurement.is_open = false;
        measurement.sample.in_flight = in_flight - measurement.pending();
        if !is_marked {
            self.mark(backend, None);
        }
    }

    fn mark(&mut self, backend: BackendId, source: Option<Source>) {
        let Some(measurement) = self.measurement(backend) else { return };
        measurement.marks.push_back(source);
        self.ask(backend, ids::TIME, Kind::Time, TIME);
    }

    /// Ends the throttle of a server that has refused TIME, unless its error will pass.
    pub(super) fn on_time_refused(&mut self, backend: BackendId, error: &[u8]) {
        if Refusal::of(error).is_none() {
            self.backends[backend].times.unthrottled_until_us = self.now_us + REFUSED_US;
            self.end_throttle(backend);
        }
    }

    /// Handles the reply to the proxy's own TIME.
    pub(crate) fn on_time(&mut self, backend: BackendId, entry: &InFlight, reply: &[u8]) {
        let (now_us, target) = (self.now_us, &mut self.backends[backend]);
        if target.role != Role::Shared {
            return self.on_watched_time(backend, entry, reply);
        }
        let Some(clock_us) = time_us(reply) else {
            if let Some(measurement) = self.measurement(backend) {
                measurement.marks.pop_front();
                measurement.sample.requests = 0;
            }
            return self.on_time_refused(backend, reply);
        };
        let path = target.path(&self.settings);
        let Some(throttle) = &mut target.throttle else { return };
        let Measurement { marks, clock_us: before_us, sample, .. } = &mut throttle.measurement;
        let Some(source) = marks.pop_front() else { return };
        sample.latency_us = since_us(now_us).wrapping_sub(entry.since_us);
        // The server's clock may have been set.
        let work_us = clock_us.saturating_sub(before_us.replace(clock_us).unwrap_or(clock_us));
        let work_us = work_us.min(sample.latency_us.into());
        sample.work_us += work_us;
        throttle.load.add(source, work_us, now_us);
        if marks.is_empty() && sample.requests > 0 {
            throttle.limit.adapt(*sample, path);
            if throttle.queue.sessions().len() > throttle.limit.allowed() {
                throttle.note_late_reply(now_us);
            }
        }
    }
}
