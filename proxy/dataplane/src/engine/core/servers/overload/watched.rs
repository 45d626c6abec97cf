//! Transactions after WATCH, which run on dedicated connections.
//!
//! They take turns too, at a throttled connection to the same server. They have their own queue and
//! limit, because one slow transaction says nothing about the cost of other requests.

use super::limit::{Limit, Sample};
use super::load::Source;
use super::queue::Queue;
use super::turns::{TIME, time_us};
use crate::command::{CommandId, ids};
use crate::engine::core::connections::in_flight::since_us;
use crate::engine::core::{Backend, Core, Flow, InFlight, Kind, Stall};
use crate::ids::{BackendId, SessionId};

/// The transactions for one server.
#[derive(Debug, Default)]
pub(super) struct Watched {
    pub(super) queue: Queue,
    pub(super) limit: Limit,
    running: Vec<Running>,
}

/// A transaction between two TIME requests.
#[derive(Debug)]
struct Running {
    lease: BackendId,
    source: Source,
    /// The reply to the first one.
    clock_us: Option<u64>,
}

impl Watched {
    pub(super) fn is_running(&self) -> bool {
        !self.running.is_empty()
    }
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

    fn watched(&mut self, backend: BackendId) -> Option<&mut Watched> {
        Some(&mut self.backends.get_mut(backend)?.throttle.as_mut()?.watched)
    }

    /// Makes a session's EXEC wait if the server of its connection is slow, unless it is its turn.
    pub(crate) fn await_watched_turn(
        &mut self,
        session: SessionId,
        lease: BackendId,
    ) -> Option<Flow> {
        let (backend, now_us) = (self.throttled_beside(lease)?, self.now_us);
        if self.sessions[session].admitted == Some(self.sessions[session].next) {
            return None;
        }
        self.watched(backend)?.queue.push(session, now_us);
        self.sessions[session].stall = Stall::Turn;
        Some(Flow::Wait)
    }

    /// Admits the next such EXEC, if there is room. The caller resumes that session.
    pub(crate) fn next_watched_turn(&mut self, backend: BackendId) -> Option<SessionId> {
        // A connection that has failed answers no TIME.
        let mut running = std::mem::take(&mut self.watched(backend)?.running);
        running.retain(|it| self.backends.get(it.lease).is_some_and(Backend::awaits_time));
        let (now_us, is_refused) = (self.now_us, self.backends[backend].runs_on);
        let watched = self.watched(backend)?;
        watched.running = running;
        if watched.running.len() >= watched.limit.allowed() && !is_refused {
            return None;
        }
        loop {
            let session = self.watched(backend)?.queue.pop(now_us)?;
            if let Some(target) =
                self.sessions.get_mut(session).filter(|it| it.stall == Stall::Turn)
            {
                target.admitted = Some(target.next);
                return Some(session);
            }
        }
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
        let Some(backend) = backend else { return send(self) };
        let running =
            Running { lease, source: Source::of(command, &self.sessions[session]), clock_us: None };
        self.ask(lease, ids::TIME, Kind::Time, TIME);
        send(self);
        self.ask(lease, ids::TIME, Kind::Time, TIME);
        if let Some(watched) = self.watched(backend) {
            watched.running.retain(|it| it.lease != lease);
            watched.running.push(running);
        }
    }

    /// Handles the reply to TIME on a dedicated connection.
    pub(super) fn on_watched_time(&mut self, lease: BackendId, entry: &InFlight, reply: &[u8]) {
        let Some(backend) = self.throttled_beside(lease) else { return };
        let (now_us, path) = (self.now_us, self.backends[backend].path(&self.settings));
        let Some(throttle) = &mut self.backends[backend].throttle else { return };
        let Watched { queue, limit, running } = &mut throttle.watched;
        let Some(at) = running.iter().position(|it| it.lease == lease) else { return };
        let Some(clock_us) = time_us(reply) else {
            running.swap_remove(at);
            return self.on_time_refused(backend, reply);
        };
        let Some(before_us) = running[at].clock_us.replace(clock_us) else { return };
        let latency_us = since_us(now_us).wrapping_sub(entry.since_us);
        let work_us = clock_us.saturating_sub(before_us).min(latency_us.into());
        limit.adapt(Sample { requests: 1, work_us, in_flight: running.len(), latency_us }, path);
        throttle.load.add(Some(running.swap_remove(at).source), work_us, now_us);
        if queue.sessions().len() > limit.allowed() {
            throttle.note_late_reply(now_us);
        }
    }
}
