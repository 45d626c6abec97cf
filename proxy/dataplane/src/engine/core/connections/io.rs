//! Opens and removes sessions, and hands output to the driver.

use crate::engine::Segment;
use crate::engine::core::routing::split::SpareParts;
use crate::engine::core::{Core, Flags, Session, Stall, State};
use crate::ids::{BackendId, SessionId};
use std::net::SocketAddr;

impl Core {
    /// Adds the session of a client that has connected.
    pub(crate) fn open_session(
        &mut self,
        client: u64,
        peer: Option<SocketAddr>,
        mut flags: Flags,
    ) -> SessionId {
        let user = self.users.get(0);
        flags.set(Flags::AUTHENTICATED, user.needs_no_password());
        flags.set(Flags::CHECKED_USER, user.needs_checks());
        flags.set(Flags::NEEDS_CHECKS, self.needs_checks());
        let none_yet = crate::command::ids::PING;
        let mut session = Session::new(client, peer, flags, self.now_s(), none_yet);
        session.window.limit(self.settings.session_requests_max);
        let session = self.sessions.insert(session);
        self.stats.shard.sessions_total += 1;
        if !self.throttled.is_empty() {
            self.make_room_for_session();
        }
        if self.sweep_us == u64::MAX {
            self.schedule_sweep();
        }
        session
    }

    pub(crate) fn remove_session(&mut self, session: SessionId) {
        if self.sessions[session].stall == Stall::Turn {
            self.leave_queue(session);
        }
        self.end_claims(session);
        self.departures.end_session(session);
        self.end_usage(session);
        self.sessions.remove(session);
        self.failover.end_session(session);
        if self.sessions.is_empty() {
            self.pool.shrink();
            self.spare_parts = SpareParts::default();
            self.sessions.shrink_if_empty();
        }
    }

    pub(crate) fn on_client_lost(&mut self, session: SessionId) {
        if let Some(target) = self.sessions.get_mut(session) {
            target.flags.insert(Flags::DEAD);
            target.release(&mut self.pool);
        }
    }

    #[inline]
    pub(crate) fn next_dirty_session(&mut self) -> Option<SessionId> {
        while let Some(session) = self.dirty_sessions.pop() {
            if let Some(target) = self.sessions.get_mut(session) {
                target.flags.remove(Flags::DIRTY);
                if !target.flags.intersects(Flags::DEAD | Flags::DEAF) {
                    return Some(session);
                }
            }
        }
        None
    }

    #[inline]
    pub(crate) fn next_dirty_backend(&mut self) -> Option<BackendId> {
        while let Some(backend) = self.dirty_backends.pop() {
            if let Some(target) = self.backends.get_mut(backend) {
                target.dirty = false;
                return Some(backend);
            }
        }
        None
    }

    /// Adds the connections that have got writes in this turn which replicas must confirm.
    #[inline]
    pub(crate) fn find_new_writes(&mut self, found: &mut Vec<BackendId>) {
        for backend in &self.dirty_backends {
            if let Some(target) = self.backends.get_mut(*backend)
                && std::mem::take(&mut target.probes.is_due)
                && target.write_acks.replicas > 0
                && !found.contains(backend)
            {
                found.push(*backend);
            }
        }
    }

    /// Sends the output of a connection after that of the others in this turn.
    pub(crate) fn send_last(&mut self, backend: BackendId) {
        if let Some(place) = self.dirty_backends.iter().rposition(|it| *it == backend) {
            self.dirty_backends[..=place].rotate_right(1);
        }
    }

    #[inline]
    pub(crate) fn on_backend_sent(&mut self, backend: BackendId, bytes: usize) {
        let Some(target) = self.backends.get_mut(backend) else {
            return;
        };
        target.counters.bytes_out += bytes as u64;
        if target.state != State::Ready || target.handshake.greeting_out {
            return;
        }
        target.count_sent(bytes, self.now_us);
        // Output that accumulated during this send goes next.
        if target.output.unsent() > 0 && !target.dirty {
            target.dirty = true;
            self.dirty_backends.push(backend);
        }
        if !target.waiters.is_empty()
            && target.output.unsent() <= self.settings.backend_output_bytes_max / 2
            && target.in_flight.len() <= self.settings.config.backend_max_pipeline / 2
        {
            self.wake_waiters(backend);
        }
    }

    #[inline]
    pub(crate) fn recycle_backend(&mut self, backend: BackendId, segment: Segment) {
        match self.backends.get_mut(backend) {
            Some(target) if target.handshake.greeting_out => {
                target.handshake.greeting_out = false;
                self.pool.put(segment);
            }
            Some(target) if target.state == State::Ready => {
                target.keep_sent(&mut self.pool, segment);
            }
            _ => self.pool.put(segment),
        }
    }
}
