//! Draining: how a proxy that stops closes its client connections.
//!
//! A connection is closed at a quiet moment: every request that has arrived is answered, and no
//! transaction is open. For an active client, that moment is its next reply. The FIN arrives
//! together with the reply (see [`Engine::ends_with_output`]), so a client that checks its
//! connection before the next request notices. Connections that have been idle for some time are
//! closed one after another, so that their clients do not all reconnect at once.
//!
//! Clients that were told to move to another proxy get time to do that first.
//!
//! Some clients are never quiet. After half of the time, their new requests are no longer read.

use crate::engine::Engine;
use crate::engine::core::{Core, Flags, Stall};
use crate::engine::effect::Effect;
use crate::engine::features::modes::Modes;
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

/// The drain of a shard.
#[derive(Debug, Default)]
pub(crate) struct Drain {
    /// The sessions to close, each with its time, the earliest first.
    waiting: VecDeque<(u64, SessionId)>,
    /// From this time on, new requests are no longer read. `None` before the drain.
    hurry_us: Option<u64>,
}

impl Drain {
    /// `earliest_us` gives the time before which a session is not closed.
    fn begin(&mut self, core: &Core, patience_us: u64, earliest_us: impl Fn(SessionId) -> u64) {
        let pause_us = (SPREAD_US / core.sessions.len().max(1) as u64).min(PAUSE_US_MAX);
        let times = (0..).map(|place| core.now_us + place * pause_us);
        let due = |(at, (session, _)): (u64, _)| (at.max(earliest_us(session)), session);
        self.waiting = times.zip(core.sessions.iter()).map(due).collect();
        self.waiting.make_contiguous().sort_by_key(|(at, _)| *at);
        self.hurry_us = Some(core.now_us.saturating_add(patience_us / 2));
    }

    /// The same drain for an engine that has lost its sessions.
    pub(crate) fn emptied(&self) -> Self {
        Self { waiting: VecDeque::new(), hurry_us: self.hurry_us }
    }

    /// When [`Engine::continue_draining`] is due next.
    pub(crate) fn due_us(&self) -> u64 {
        let next_us = self.waiting.front().map_or(u64::MAX, |(at, _)| *at);
        next_us.min(self.hurry_us.unwrap_or(u64::MAX))
    }

    /// Schedules the end of a session that opens while the proxy drains. Its connection was
    /// accepted before the drain, so it gets time for a request.
    pub(crate) fn on_session(&mut self, core: &Core, session: SessionId) {
        if self.hurry_us.is_some() {
            self.waiting.push_back((core.now_us + SPREAD_US, session));
        }
    }

    /// Keeps a session until this time, because its client has just been told to move.
    pub(crate) fn postpone(&mut self, core: &mut Core, session: SessionId, until_us: u64) {
        if self.hurry_us.is_some_and(|hurry_us| hurry_us != u64::MAX) {
            core.sessions[session].flags.remove(Flags::LEAVING);
            self.waiting.push_back((until_us, session));
        }
    }

    /// Marks the sessions whose time has come, and closes those that are quiet. Stops at one that
    /// is blocked, and returns it.
    fn release_due(&mut self, core: &mut Core, modes: &Modes) -> Option<SessionId> {
        while let Some((_, session)) = self.waiting.pop_front_if(|(at, _)| *at <= core.now_us) {
            let Some(target) = core.sessions.get_mut(session) else { continue };
            if target.flags.contains(Flags::DEAD) {
                continue;
            }
            if core.now_us < modes.spared_until_us(session) {
                self.waiting.push_back((modes.spared_until_us(session), session));
                continue;
            }
            target.flags.insert(Flags::LEAVING);
            if target.stall == Stall::Blocked {
                return Some(session);
            }
            if target.stall != Stall::None || !target.is_drained() || !target.is_quiet() {
                continue;
            }
            if (core.now_us / 1_000_000) as u32 - target.active_s < IDLE_S {
                // Its next request is probably on its way.
                self.waiting.push_back((core.now_us + CHECK_US, session));
                continue;
            }
            target.flags.insert(Flags::DEAD);
            target.release(&mut core.pool);
            core.effects.push(Effect::CloseClient { session });
        }
        None
    }

    /// After half of the drain, stops reading requests. Returns the sessions with work that is half
    /// done, such as a blocking command or the replies of a transaction, or with requests that had
    /// to wait. These end as if their clients had sent their last byte.
    fn hurry(&mut self, core: &mut Core) -> Vec<SessionId> {
        let Some(hurry_us) = self.hurry_us.as_mut().filter(|at| **at <= core.now_us) else {
            return Vec::new();
        };
        *hurry_us = u64::MAX;
        self.waiting.clear();
        let mut sessions: Vec<SessionId> = core.sessions.iter().map(|(id, _)| id).collect();
        sessions.retain(|&session| {
            let target = &mut core.sessions[session];
            if target.flags.contains(Flags::DEAD) {
                return false;
            }
            target.flags.insert(Flags::LEAVING);
            let waits = target.stall != Stall::None && !target.input.is_empty();
            let is_busy = target.has_state() || waits;
            if !is_busy {
                core.close_when_drained(session);
            }
            is_busy
        });
        sessions
    }

    fn ends_with_output(&self, core: &Core, session: SessionId, bytes: usize) -> bool {
        self.hurry_us.is_some()
            && core.sessions.get(session).is_some_and(|session| {
                session.flags.intersects(Flags::LEAVING | Flags::CLOSING)
                    && session.stall == Stall::None
                    && session.in_flight() == 0
                    && session.output.unsent() == bytes
                    && session.may_leave()
            })
    }
}

impl Engine {
    /// Closes every session at its next quiet moment. `patience_us` is the time until the driver
    /// closes the sessions that are left.
    pub fn drain(&mut self, patience_us: u64) {
        self.modes.on_drain(&self.core);
        self.drain.begin(&self.core, patience_us, |session| self.modes.spared_until_us(session));
        self.continue_draining();
        self.handle_events();
    }

    /// Closes the sessions whose time has come.
    pub(in crate::engine) fn continue_draining(&mut self) {
        while let Some(blocked) = self.drain.release_due(&mut self.core, &self.modes) {
            self.blocking.release_wait(&mut self.core, blocked, false);
        }
        for session in self.drain.hurry(&mut self.core) {
            self.core.make_urgent(session);
            self.on_client_eof(session);
        }
    }

    /// Whether a session is closed as soon as the `bytes` that were taken last are sent. The driver
    /// can then send the FIN in the same packet.
    #[must_use]
    pub fn ends_with_output(&self, session: SessionId, bytes: usize) -> bool {
        self.drain.ends_with_output(&self.core, session, bytes)
    }
}
