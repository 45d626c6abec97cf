//! Draining: how a proxy that stops closes its client connections.
//!
//! A connection is closed at a quiet moment: every request that has arrived is answered, and no
//! transaction is open. For an active client, that moment is its next reply. The FIN arrives
//! together with the reply (see [`Engine::ends_with_output`]), so a client that checks its
//! connection before the next request notices. Connections that have been idle for some time are
//! closed one after another, so that their clients do not all reconnect at once.
//!
//! Some clients are never quiet. After half of the time, their new requests are no longer read.

use crate::engine::Engine;
use crate::engine::core::{Flags, Stall};
use crate::engine::effect::Effect;
use crate::ids::SessionId;
use std::collections::VecDeque;

/// The time over which idle connections are closed, in microseconds.
const SPREAD_US: u64 = 1_000_000;

/// The longest pause between closing two idle connections, in microseconds. It keeps the drain
/// short when there are only a few.
const PAUSE_US_MAX: u64 = 1_000;

/// A connection is idle if nothing has arrived from its client for `IDLE_S` seconds. An active one
/// is checked again after `CHECK_US` microseconds.
const IDLE_S: u32 = 2;
const CHECK_US: u64 = 1_000_000;

/// A drain under way.
#[derive(Debug)]
pub(crate) struct Drain {
    /// The sessions to close, each with its time, the earliest first.
    waiting: VecDeque<(u64, SessionId)>,
    /// From this time on, new requests are no longer read.
    hurry_us: u64,
}

impl Drain {
    fn new(sessions: Vec<SessionId>, now_us: u64, patience_us: u64) -> Self {
        let pause_us = (SPREAD_US / sessions.len().max(1) as u64).min(PAUSE_US_MAX);
        let times = (0..).map(|place| now_us + place * pause_us);
        let hurry_us = now_us.saturating_add(patience_us / 2);
        Self { waiting: times.zip(sessions).collect(), hurry_us }
    }

    /// The same drain for an engine that has lost its sessions.
    pub(crate) fn emptied(&self) -> Self {
        Self { waiting: VecDeque::new(), hurry_us: self.hurry_us }
    }

    fn due_us(&self) -> u64 {
        self.waiting.front().map_or(u64::MAX, |(at, _)| *at).min(self.hurry_us)
    }
}

impl Engine {
    /// Closes every session at its next quiet moment. `patience_us` is the time until the driver
    /// closes the sessions that are left.
    pub fn drain(&mut self, patience_us: u64) {
        let sessions = self.core.sessions.iter().map(|(session, _)| session).collect();
        self.drain = Some(Drain::new(sessions, self.core.now_us, patience_us));
        self.continue_draining();
        self.handle_events();
    }

    /// Schedules the end of a session that opens while the proxy drains. Its connection was
    /// accepted before the drain, so it gets time for a request.
    pub(in crate::engine) fn drain_newcomer(&mut self, session: SessionId) {
        let at = self.core.now_us + SPREAD_US;
        if let Some(drain) = &mut self.drain {
            drain.waiting.push_back((at, session));
        }
    }

    /// When [`Self::continue_draining`] is due next.
    pub(in crate::engine) fn drain_due_us(&self) -> u64 {
        self.drain.as_ref().map_or(u64::MAX, Drain::due_us)
    }

    /// Closes the sessions whose time has come. After half of the drain, stops reading requests.
    pub(in crate::engine) fn continue_draining(&mut self) {
        while let Some(drain) = &mut self.drain
            && let Some((_, session)) =
                drain.waiting.pop_front_if(|(at, _)| *at <= self.core.now_us)
        {
            self.release_session(session);
        }
        if let Some(drain) = &mut self.drain
            && drain.hurry_us <= self.core.now_us
        {
            drain.hurry_us = u64::MAX;
            drain.waiting.clear();
            self.hurry();
        }
    }

    /// Marks a session to be closed at its next quiet moment, or closes it now if it is quiet.
    fn release_session(&mut self, session: SessionId) {
        let Some(target) = self.core.sessions.get_mut(session) else { return };
        if target.flags.contains(Flags::DEAD) {
            return;
        }
        target.flags.insert(Flags::LEAVING);
        if target.stall == Stall::Blocked {
            self.blocking.release_wait(&mut self.core, session, false);
        } else if target.stall == Stall::None && target.is_drained() && target.is_quiet() {
            if (self.core.now_us / 1_000_000) as u32 - target.active_s < IDLE_S {
                // Its next request is probably on its way.
                if let Some(drain) = &mut self.drain {
                    drain.waiting.push_back((self.core.now_us + CHECK_US, session));
                }
                return;
            }
            target.flags.insert(Flags::DEAD);
            target.release(&mut self.core.pool);
            self.core.effects.push(Effect::CloseClient { session });
        }
    }

    /// Whether a session is closed as soon as the `bytes` that were taken last are sent. The driver
    /// can then send the FIN in the same packet.
    #[must_use]
    pub fn ends_with_output(&self, session: SessionId, bytes: usize) -> bool {
        self.drain.is_some()
            && self.core.sessions.get(session).is_some_and(|session| {
                session.flags.intersects(Flags::LEAVING | Flags::CLOSING)
                    && session.stall == Stall::None
                    && session.in_flight() == 0
                    && session.output.unsent() == bytes
                    && session.may_leave()
            })
    }

    /// Answers the requests that have arrived, and reads no more.
    fn hurry(&mut self) {
        let sessions: Vec<SessionId> =
            self.core.sessions.iter().map(|(session, _)| session).collect();
        for session in sessions {
            let target = &mut self.core.sessions[session];
            if target.flags.contains(Flags::DEAD) {
                continue;
            }
            target.flags.insert(Flags::LEAVING);
            // Finish work that is half done, such as a blocking command or the replies of a
            // transaction, and requests that had to wait.
            let waits = target.stall != Stall::None && !target.input.is_empty();
            match target.has_state() || waits {
                true => self.on_client_eof(session),
                false => self.core.close_when_drained(session),
            }
        }
    }
}
