//! Gives sessions with large values other shared connections, so that small requests do not wait
//! behind them.
//!
//! A session is *heavy* while large requests or replies are frequent in it. Each shared connection
//! then has a twin for heavy sessions. A twin is optional: no request waits for it, and a session
//! uses the ordinary connection if the twin is not ready, or if the server refuses it.
//!
//! **Order.** A session chooses its connections only when it has nothing in flight. Until its next
//! choice, it uses exactly the twins that were ready at that time. So two requests for one key
//! never travel on different connections at once. A twin that is lost is retired, and its requests
//! fail or are sent again like those of any shared connection.

use crate::engine::core::{Core, Flags, Flow, Lane, Role, State};
use crate::ids::{BackendId, SessionId};

/// A session is heavy while its large values are fewer than this many requests apart.
const GAP_MAX: u32 = 32;

/// A session that always has requests in flight is paused to choose again, at most this often.
const CHOOSE_EVERY_US: u64 = 100_000;

/// How long a server gets no new twin after one has been lost or refused.
const RETRY_US: u64 = 5_000_000;

/// What a session knows about its large values.
#[derive(Debug, Default)]
pub(crate) struct Heavy {
    /// The session's oldest request when it last had a large value.
    last: Option<u32>,
    /// See [`Lane::heavy_us`].
    pub(crate) chosen_us: u64,
    /// A large value has used an ordinary connection since then.
    is_misplaced: bool,
}

impl Core {
    /// Records that a large request or reply of a session is on this connection.
    #[cold]
    pub(crate) fn note_large(&mut self, session: SessionId, backend: BackendId) {
        let Some(target) = self.sessions.get_mut(session) else { return };
        let last = target.heavy.last.replace(target.head);
        let source = &self.backends[backend];
        if source.role == Role::Shared && last.is_some_and(|last| is_near(last, target.head)) {
            target.flags.insert(Flags::HEAVY);
            target.heavy.is_misplaced |= !source.is_twin;
        }
    }

    /// Lets a heavy session choose its connections again, if it can. Returns `None` if its next
    /// request can be routed.
    pub(crate) fn choose_twins(&mut self, session: SessionId) -> Option<Flow> {
        let target = &mut self.sessions[session];
        let heavy = &mut target.heavy;
        if target.head != target.next {
            let is_due = heavy.is_misplaced && self.now_us >= heavy.chosen_us + CHOOSE_EVERY_US;
            return is_due.then(|| self.wait_until_quiet(session)).flatten();
        }
        let is_heavy = heavy.last.is_some_and(|last| is_near(last, target.head));
        (heavy.chosen_us, heavy.is_misplaced) = (if is_heavy { self.now_us } else { 0 }, false);
        target.flags.set(Flags::HEAVY, is_heavy);
        target.choose_row();
        None
    }

    /// The twin of the connection at this place, if a session of this lane uses it. A missing twin
    /// is made for later requests.
    #[inline(never)]
    pub(super) fn twin_at(&mut self, server: u16, lane: Lane, place: usize) -> Option<BackendId> {
        let entry = &self.routes.servers[usize::from(server)];
        if let Some(twin) = entry.backend(lane.table_of_twins(), place) {
            let target = &self.backends[twin];
            let was_ready = target.state == State::Ready && target.times.since_us < lane.heavy_us;
            return was_ready.then_some(twin);
        }
        let ordinary = entry.backend(lane.table(), place)?;
        if self.backends[ordinary].state == State::Ready
            && entry.health.silence.is_none()
            && self.now_us >= entry.health.twins_from_us
        {
            let twin = self.make_backend(server, lane, (lane.table_of_twins(), place));
            self.backends[twin].is_twin = true;
            self.connect(twin);
        }
        None
    }

    /// Retires a twin that is being lost.
    pub(super) fn forget_twin(&mut self, twin: BackendId, reason: &str) {
        let target = &mut self.backends[twin];
        if std::mem::replace(&mut target.retired, true) {
            return;
        }
        tracing::warn!(
            shard = self.shard,
            backend = %target.address,
            in_flight = target.in_flight.len(),
            reason,
            "no connection for large values to a server: they use the ordinary one for now"
        );
        if let Some(server) = self.routes.servers.get_mut(usize::from(target.server)) {
            server.replace(twin);
            server.health.twins_from_us = self.now_us + RETRY_US;
        }
    }
}

fn is_near(last: u32, head: u32) -> bool {
    head.wrapping_sub(last) < GAP_MAX
}
