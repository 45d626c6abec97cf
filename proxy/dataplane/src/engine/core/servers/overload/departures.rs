//! Clients that leave while they wait for a slow server, or for their user's limits.
//!
//! A closed connection looks like one whose sending side is closed. Only the time tells them apart:
//! a client that has nothing more to say closes at once, and one that gives up has waited first.
//! The requests of the former still run. The session of the latter is closed, and what it has not
//! sent to a server is dropped.
//!
//! If the proxy is nearly full all the same, sessions that wait for slow servers make room.

use crate::clients::CutReason;
use crate::engine::core::connections::in_flight::since_us;
use crate::engine::core::{Core, Flags, Server, Stall};
use crate::ids::{BackendId, SessionId};

/// A client that leaves this long after its last byte has given up, in microseconds.
const WAITED_US_MIN: u32 = 10_000;

/// The part of a shard's share of `proxy_max_clients` that is kept free of waiting sessions.
const FREE_DIVISOR: usize = 16;

impl Core {
    /// A client has closed its connection, or its sending side.
    pub(crate) fn on_departure(&mut self, session: SessionId) {
        let Some(target) = self.sessions.get_mut(session) else { return };
        let waited_us = since_us(self.now_us).wrapping_sub(target.received_us);
        let waits = matches!(target.stall, Stall::Turn | Stall::Limit) || target.in_flight() > 0;
        if !waits || waited_us < WAITED_US_MIN || target.flags.contains(Flags::REPLY_OFF) {
            return;
        }
        target.flags.insert(Flags::GAVE_UP);
        if target.stall == Stall::Limit {
            // Its requests would use up the user's limits for nobody.
            return self.cut(session, CutReason::GaveUp);
        }
        let Some(backend) = self.throttled.iter().find(|it| self.delays(**it, session)) else {
            return;
        };
        if let Some(throttle) = &mut self.backends[*backend].throttle {
            for queue in throttle.queues_mut() {
                queue.note_timeout(waited_us.into(), self.now_us);
            }
        }
        self.cut(session, CutReason::GaveUp);
    }

    /// Whether a session waits for a throttled connection's server.
    fn delays(&self, backend: BackendId, session: SessionId) -> bool {
        let target = &self.backends[backend];
        let mut waiting = target.throttle.iter().flat_map(|throttle| throttle.waiting());
        let server = self.routes.servers.get(usize::from(target.server));
        waiting.any(|it| it == session)
            || server.is_some_and(|server| self.askers(server).any(|it| it == session))
    }

    /// The sessions whose requests a server has to answer.
    fn askers(&self, server: &Server) -> impl Iterator<Item = SessionId> {
        let connections = server.connections().map(|backend| &self.backends[backend]);
        // A blocked client waits for other clients.
        let connections = connections.filter(|target| target.lease.patience_us == 0);
        connections.flat_map(|it| &it.in_flight).filter_map(|entry| self.session_of(entry))
    }

    /// Closes the sessions that had given up on a server before it counted as silent.
    pub(super) fn end_departed(&mut self, server: usize) {
        let has_given_up = |session: &SessionId| {
            self.sessions.get(*session).is_some_and(|it| it.flags.contains(Flags::GAVE_UP))
        };
        let askers = self.askers(&self.routes.servers[server]);
        for session in askers.filter(has_given_up).collect::<Vec<_>>() {
            self.cut(session, CutReason::GaveUp);
        }
    }

    /// Takes a session that ends out of its queue.
    pub(crate) fn leave_queue(&mut self, session: SessionId) {
        for backend in &self.throttled {
            let throttle = self.backends[*backend].throttle.as_mut();
            if throttle
                .is_some_and(|it| it.queues_mut().into_iter().any(|queue| queue.remove(session)))
            {
                return;
            }
        }
    }

    /// Closes the session that has waited longest for a slow server, if such sessions take the last
    /// room of the shard.
    #[cold]
    pub(crate) fn make_room_for_session(&mut self) {
        let share = self.settings.config.proxy_max_clients / self.settings.shards;
        let throttles = self.throttled.iter().filter_map(|it| self.backends[*it].throttle.as_ref());
        let waiting: usize = throttles.clone().map(|it| it.waiting_count()).sum();
        let oldest = throttles
            .flat_map(|it| it.queues())
            .filter_map(|queue| queue.oldest())
            .min_by_key(|(_, since)| *since);
        if let Some((session, since_us)) = oldest
            && self.sessions.len() > share - share / FREE_DIVISOR
            && waiting > share / FREE_DIVISOR
            && self.now_us >= since_us + u64::from(self.settings.late_us)
            // The only group takes nothing from others.
            && (self.has_left(session) || self.routes.masters().nth(1).is_some())
        {
            self.leave_queue(session);
            self.cut(session, CutReason::Crowded);
        }
    }
}
