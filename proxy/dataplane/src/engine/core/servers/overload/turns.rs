//! Sessions share the time of a slow server.
//!
//! A request is sent at once if nobody waits, and the work in flight is below the limit. Otherwise
//! its session waits for a turn. Each turn has the same time, however many requests that is.
//!
//! A short pipeline of cheap requests needs no turn: its wait would be far longer than the time
//! that it takes from others.

use super::costs::CHEAP_NS;
use crate::engine::core::{Backend, Core, Flags, Flow, Stall};
use crate::ids::{BackendId, SessionId};

/// A pipeline is short while it has less work in flight than this part of a turn.
const SHORT_DIVISOR: u64 = 4;

/// The turn of a session on a connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Turn {
    session: SessionId,
    backend: BackendId,
    left_ns: u64,
}

/// The work of a request that may be sent.
#[derive(Debug, Clone, Copy)]
pub(super) struct Admission {
    pub(super) expected_ns: u64,
    /// What counts toward the limit. Requests without a turn do not, or they could starve the
    /// queue.
    pub(super) counted_ns: u64,
}

impl Backend {
    /// Whether it has not replied since its server began to count as silent.
    fn is_silent(&self) -> bool {
        let since_us = self.throttle.as_ref().and_then(|throttle| throttle.silent_us);
        since_us.is_some_and(|us| self.times.heard_us <= us) && !self.in_flight.is_empty()
    }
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
        if self.throttled.is_empty() { None } else { self.take_turn(session, backend) }
    }

    #[inline(never)]
    fn take_turn(&mut self, session: SessionId, backend: BackendId) -> Option<Flow> {
        let target = &self.backends[backend];
        // A server that runs a script refuses requests at once.
        if target.throttle.is_none() || target.runs_on {
            return None;
        }
        // TIME must not take the last place.
        let has_room = target.has_room(&self.settings)
            && target.in_flight.len() + 1 < self.settings.config.backend_max_pipeline;
        match self.admit(session, backend) {
            None => return Some(Flow::Wait),
            Some(admission) if has_room => self.measure(session, backend, admission),
            Some(_) => {}
        }
        None
    }

    /// Admits a session's next request to a throttled connection, or queues the session.
    pub(super) fn admit(&mut self, session: SessionId, backend: BackendId) -> Option<Admission> {
        let is_silent = self.backends[backend].is_silent();
        let throttle = self.backends[backend].throttle.as_mut().expect("it is throttled");
        let target = &mut self.sessions[session];
        let expected_ns = throttle.costs.expected_ns(session, target.last_command);
        let pipeline_us = expected_ns.saturating_mul(target.in_flight().into()) / 1000;
        let is_short =
            expected_ns < CHEAP_NS && pipeline_us < throttle.limit.quantum_us / SHORT_DIVISOR;
        let is_free = is_short || throttle.waiting_count() == 0 && throttle.has_room();
        let turn = self.turn.as_mut();
        let turn = turn.filter(|turn| (turn.session, turn.backend) == (session, backend));
        let is_admitted = is_free && !is_silent
            || turn.as_ref().is_some_and(|turn| turn.left_ns >= expected_ns)
            || target.admitted == Some(target.next)
            || target.flags.contains(Flags::URGENT);
        if !is_admitted {
            target.stall = Stall::Turn;
            throttle.queue.push(session, self.now_us);
            return None;
        }
        if let Some(turn) = turn {
            turn.left_ns = turn.left_ns.saturating_sub(expected_ns);
        }
        target.admitted = Some(target.next);
        Some(Admission { expected_ns, counted_ns: if is_short { 0 } else { expected_ns } })
    }

    /// Ends the present turn, and begins the next one on a connection if there is room. The caller
    /// resumes that session.
    pub(crate) fn next_turn(&mut self, backend: BackendId) -> Option<SessionId> {
        self.turn = None;
        self.backends.get(backend)?;
        self.forget_lost_transactions(backend);
        let target = &mut self.backends[backend];
        let is_open = target.has_room(&self.settings) && !target.is_silent();
        let throttle = target.throttle.as_mut()?;
        if !(target.runs_on || is_open && throttle.has_room()) {
            return None;
        }
        loop {
            let session = throttle.queue.pop(self.now_us)?;
            if let Some(next) = self.sessions.get_mut(session)
                && next.stall == Stall::Turn
            {
                next.admitted = Some(next.next);
                self.turn =
                    Some(Turn { session, backend, left_ns: throttle.limit.quantum_us * 1000 });
                return Some(session);
            }
        }
    }

    /// Completes the batches of all throttled connections, at the end of a turn of the shard.
    pub(crate) fn end_batches(&mut self) {
        for backend in self.throttled.clone() {
            if self.backends.contains(backend) {
                self.end_span(backend);
                self.relax(backend);
            }
        }
    }

    /// Takes a session out of its queue. If its client has left, others may be as impatient.
    pub(crate) fn leave_queue(&mut self, session: SessionId) {
        let has_left = self.has_left(session);
        for backend in &self.throttled {
            if let Some(throttle) = &mut self.backends[*backend].throttle
                && let Some(since_us) = throttle.queue.remove(session)
                && has_left
                && self.now_us - since_us > throttle.limit.quantum_us
            {
                throttle.queue.note_timeout(self.now_us - since_us, self.now_us);
            }
        }
    }
}
