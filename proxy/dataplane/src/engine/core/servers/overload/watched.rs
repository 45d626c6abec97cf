//! Transactions after WATCH, which run on dedicated connections.
//!
//! They take turns at a throttled connection to the same server, and count toward its limit. They
//! are measured on their own connection.

use super::costs::CHEAP_NS;
use super::limit::Sample;
use super::load::Source;
use super::meter::{TIME, time_us};
use crate::command::{CommandId, ids};
use crate::engine::core::connections::in_flight::since_us;
use crate::engine::core::{Backend, Core, Flow, InFlight, Kind};
use crate::ids::{BackendId, SessionId};

/// A transaction between two TIME requests.
#[derive(Debug)]
pub(super) struct Watched {
    session: SessionId,
    lease: BackendId,
    source: Source,
    /// What counts toward the limit.
    pub(super) counted_ns: u64,
    /// The limit, and the work ahead of it.
    start: Sample,
    /// The reply to the first TIME.
    clock_us: Option<u64>,
}

impl Backend {
    fn awaits_time(&self) -> bool {
        self.in_flight.iter().any(|entry| entry.kind == Kind::Time)
    }
}

impl Core {
    /// The throttled connection to the server of a dedicated one.
    fn throttled_beside(&self, lease: BackendId) -> Option<BackendId> {
        let is_beside = |it: &BackendId| self.backends[*it].address == self.backends[lease].address;
        self.throttled.iter().copied().find(is_beside)
    }

    /// Makes a session's EXEC wait if the server of its connection is slow, unless it is its turn.
    pub(crate) fn await_watched_turn(
        &mut self,
        session: SessionId,
        lease: BackendId,
    ) -> Option<Flow> {
        let backend = self.throttled_beside(lease)?;
        self.admit(session, backend).is_none().then_some(Flow::Wait)
    }

    /// A connection that has failed answers no TIME.
    pub(super) fn forget_lost_transactions(&mut self, backend: BackendId) {
        let Some(mut throttle) = self.backends[backend].throttle.take() else { return };
        throttle.watched.retain(|it| self.backends.get(it.lease).is_some_and(Backend::awaits_time));
        self.backends[backend].throttle = Some(throttle);
    }

    /// Calls `send` for a session's transaction, and measures it if its server is slow. `command`
    /// is the one of it that may take longest.
    pub(crate) fn measure_watched(
        &mut self,
        (session, lease): (SessionId, BackendId),
        command: CommandId,
        send: impl FnOnce(&mut Self),
    ) {
        let backend = self.throttled_beside(lease).filter(|_| !self.backends[lease].awaits_time());
        let Some(throttle) = backend.and_then(|it| self.backends[it].throttle.as_mut()) else {
            return send(self);
        };
        let source = Source::of(command, &self.sessions[session]);
        let expected_ns = throttle.costs.expected_ns(session, ids::EXEC);
        let counted_ns = if expected_ns < CHEAP_NS { 0 } else { expected_ns };
        let start = throttle.start_sample();
        throttle.watched.retain(|it| it.lease != lease);
        throttle.watched.push(Watched {
            session,
            lease,
            source,
            counted_ns,
            start,
            clock_us: None,
        });
        self.ask(lease, ids::TIME, Kind::Time, TIME);
        send(self);
        self.ask(lease, ids::TIME, Kind::Time, TIME);
    }

    /// Handles the reply to TIME on a dedicated connection.
    pub(super) fn on_watched_time(&mut self, lease: BackendId, entry: &InFlight, reply: &[u8]) {
        let Some(backend) = self.throttled_beside(lease) else { return };
        let Some(throttle) = &mut self.backends[backend].throttle else { return };
        let Some(at) = throttle.watched.iter().position(|it| it.lease == lease) else { return };
        let Some(clock_us) = time_us(reply) else {
            throttle.watched.swap_remove(at);
            return self.on_time_refused(backend, reply);
        };
        let Some(before_us) = throttle.watched[at].clock_us.replace(clock_us) else { return };
        let Watched { session, source, start, .. } = throttle.watched.swap_remove(at);
        let latency_us = since_us(self.now_us).wrapping_sub(entry.since_us).into();
        let work_us = clock_us.saturating_sub(before_us).min(latency_us);
        let sample = Sample { latency_us, own_us: start.own_us + work_us, ..start };
        throttle.on_measured(Some(source), work_us, sample, self.now_us);
        throttle.costs.record((session, ids::EXEC), 1, work_us);
    }
}
