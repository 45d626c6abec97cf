//! Measures the work that a throttled connection gives its server.
//!
//! The requests of one turn of the shard leave together, and the server runs them in a row. So TIME
//! before and after some of them measures their work, whatever the network and the server's other
//! clients do. The requests between two TIME requests are a *span*. Costly requests have a span for
//! each session and command. Cheap ones share spans, except for samples.

use super::costs::CHEAP_NS;
use super::limit::Sample;
use super::load::Source;
use super::turns::Admission;
use crate::command::{CommandId, ids};
use crate::engine::core::connections::backend::Refusal;
use crate::engine::core::connections::in_flight::since_us;
use crate::engine::core::servers::health::may_take_long;
use crate::engine::core::{Backend, Core, InFlight, Kind, Role, Stall};
use crate::ids::{BackendId, SessionId};
use crate::resp::read;
use std::collections::VecDeque;

/// At most this many samples of cheap requests are taken within this many microseconds.
const SAMPLES_MAX: u32 = 8;
const SAMPLES_US: u64 = 5_000;

/// For how long late replies throttle no connection whose server refuses TIME, in microseconds.
const REFUSED_US: u64 = 60_000_000;

pub(super) const TIME: &[u8] = b"*1\r\n$4\r\nTIME\r\n";

#[derive(Debug, Default)]
struct Span {
    /// The session and the command, if all its requests have the same.
    sender: Option<(SessionId, CommandId)>,
    requests: u64,
    /// See [`Admission::counted_ns`].
    counted_ns: u64,
}

/// The meaning of a TIME request.
#[derive(Debug)]
enum Mark {
    /// It comes before the first span of a batch, which has this limit and this work ahead.
    Start(Sample),
    End(Span, Option<Source>),
}

/// See the module documentation.
#[derive(Debug, Default)]
pub(super) struct Meter {
    /// One for each TIME in flight.
    marks: VecDeque<Mark>,
    /// The span that more requests may join.
    open: Option<Span>,
    /// The sum of all spans in flight.
    pub(super) counted_ns: u64,
    /// The present period of samples, and their number.
    samples: (u64, u32),
    /// The server's reply to the last TIME, and the batch that it belongs to.
    clock_us: Option<u64>,
    batch: Sample,
}

impl Meter {
    /// The connection may still have TIME requests of an earlier throttle.
    pub(super) fn new(target: &Backend) -> Self {
        let earlier = target.in_flight.iter().filter(|entry| entry.kind == Kind::Time);
        Self { marks: earlier.map(|_| Mark::Start(Sample::default())).collect(), ..Self::default() }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.marks.is_empty()
    }

    fn takes_sample(&mut self, now_us: u64) -> bool {
        let period = now_us / SAMPLES_US;
        self.samples = (period, if self.samples.0 == period { self.samples.1 + 1 } else { 1 });
        self.samples.1 <= SAMPLES_MAX
    }
}

/// The reply to TIME, in microseconds.
pub(super) fn time_us(reply: &[u8]) -> Option<u64> {
    let number = |part| str::from_utf8(read::text(part)?).ok()?.parse::<u64>().ok();
    let mut parts = read::elements(reply)?;
    number(parts.next()?)?.checked_mul(1_000_000)?.checked_add(number(parts.next()?)?)
}

impl Core {
    /// Adds the request that a session is about to send to a span.
    pub(super) fn measure(&mut self, session: SessionId, backend: BackendId, cost: Admission) {
        let Some(throttle) = &mut self.backends[backend].throttle else { return };
        let start = throttle.meter.open.is_none().then(|| throttle.start_sample());
        let meter = &mut throttle.meter;
        let open = meter.open.as_ref().map(|span| span.sender);
        let own = Some((session, self.sessions[session].last_command));
        let is_apart =
            open == Some(own) || cost.expected_ns >= CHEAP_NS || meter.takes_sample(self.now_us);
        let sender = own.filter(|_| is_apart);
        if let Some(start) = start {
            meter.marks.push_back(Mark::Start(start));
            self.ask(backend, ids::TIME, Kind::Time, TIME);
        } else if open != Some(sender) {
            self.end_span(backend);
        }
        let Some(throttle) = &mut self.backends[backend].throttle else { return };
        let span = throttle.meter.open.get_or_insert(Span { sender, ..Span::default() });
        span.requests += 1;
        span.counted_ns += cost.counted_ns;
        throttle.meter.counted_ns += cost.counted_ns;
    }

    /// Ends the open span of a connection, if it has one.
    pub(super) fn end_span(&mut self, backend: BackendId) {
        let Backend { throttle: Some(throttle), in_flight, .. } = &mut self.backends[backend]
        else {
            return;
        };
        let Some(mut span) = throttle.meter.open.take() else { return };
        let sent = in_flight.iter().rev().take_while(|entry| entry.kind != Kind::Time);
        let cause = span.sender.and_then(|_| sent.max_by_key(|entry| may_take_long(entry.command)));
        // Its requests may have used dedicated connections.
        span.sender.take_if(|_| cause.is_none());
        let sender = span.sender.and_then(|(session, _)| self.sessions.get(session));
        let source = cause.zip(sender).map(|(entry, sender)| Source::of(entry.counted(), sender));
        throttle.meter.marks.push_back(Mark::End(span, source));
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
        let Some(throttle) = &mut target.throttle else { return };
        let meter = &mut throttle.meter;
        let before_us = std::mem::replace(&mut meter.clock_us, time_us(reply));
        let (span, source) = match meter.marks.pop_front() {
            Some(Mark::End(span, source)) => (span, source),
            Some(Mark::Start(batch)) => return meter.batch = batch,
            None => return,
        };
        meter.counted_ns -= span.counted_ns;
        let Some(clock_us) = meter.clock_us else { return self.on_time_refused(backend, reply) };
        let Some(before_us) = before_us else { return };
        let latency_us = since_us(now_us).wrapping_sub(entry.since_us).into();
        // The server's clock may have been set.
        let work_us = clock_us.saturating_sub(before_us).min(latency_us);
        meter.batch.own_us += work_us;
        let sample = Sample { latency_us, ..meter.batch };
        throttle.on_measured(source, work_us, sample, now_us);
        let Some(sender @ (session, command)) = span.sender else { return };
        let was_costly = throttle.costs.expected_ns(session, command) >= CHEAP_NS;
        throttle.costs.record(sender, span.requests, work_us);
        if was_costly
            && throttle.costs.expected_ns(session, command) < CHEAP_NS
            && throttle.queue.remove(session).is_some()
        {
            self.wake(vec![session], Stall::Turn);
        }
    }
}
