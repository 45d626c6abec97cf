//! A held request ends with its client.
//!
//! A request is *held* while it waits for a failover, a slot or the end of a pause. Its client may
//! give up meanwhile, and send a newer request on another connection. So the held one must not run
//! later, and neither must those behind it. Redis does the same during CLIENT PAUSE.
//!
//! A closed connection looks like one whose sending side is closed, so both count as gone. The end
//! of a connection arrives after its last byte. So a session that stalls is still read from, up to
//! a limit.

use super::in_flight::since_us;
use crate::engine::core::{Core, Flags, Stall};
use crate::engine::effect::Effect;
use crate::ids::SessionId;

/// How many bytes of waiting requests any stalled session may have before it is paused.
const AHEAD_BYTES_MIN: usize = 64 << 10;

/// The same for a held session, and for all sessions of a shard together. The former is more than
/// the socket buffers of both sides hold by default.
const AHEAD_BYTES_MAX: usize = 16 << 20;
const AHEAD_BYTES_TOTAL: usize = 256 << 20;

/// What may still arrive after a pause. There must be room for it under `session_input_max`.
const LATE_BYTES: usize = 512 << 10;

impl Core {
    /// While slots are held back, any wait for a server may be one for a master that is replaced.
    fn may_be_held(&self, session: SessionId) -> bool {
        let stall = self.sessions[session].stall;
        matches!(stall, Stall::Parked | Stall::Held)
            || !self.routes.is_steady && stall != Stall::Output
            || self.resends.has_requests_of(session)
    }

    /// Whether a session's input can take another read.
    pub(crate) fn has_input_room(&self, session: SessionId) -> bool {
        self.sessions[session].waiting_input().len() + LATE_BYTES <= self.settings.input_bytes_max
    }

    /// Whether a stalled session has so little input that it is still read from.
    pub(crate) fn reads_ahead(&self, session: SessionId) -> bool {
        let share = match self.may_be_held(session) {
            true => AHEAD_BYTES_TOTAL / self.sessions.len(),
            false => 0,
        };
        let max = share.clamp(AHEAD_BYTES_MIN, AHEAD_BYTES_MAX);
        self.sessions[session].waiting_input().len() < max && self.has_input_room(session)
    }

    /// Stops reading from a session, unless it is always read from in its present state.
    pub(crate) fn pause_reading(&mut self, session: SessionId) {
        let target = &mut self.sessions[session];
        if !target.is_read_from()
            && !target.flags.intersects(Flags::EOF | Flags::DEAD)
            && target.flags.raise(Flags::PAUSED)
        {
            self.effects.push(Effect::Pause { session });
        }
    }

    /// Reads from a paused session again, if its state allows that now.
    pub(crate) fn resume_reading(&mut self, session: SessionId) {
        let target = &self.sessions[session];
        if target.flags.contains(Flags::PAUSED)
            && (target.is_read_from() || self.reads_ahead(session))
        {
            // What the client has sent meanwhile arrives only now, including its end.
            self.sessions[session].received_us = since_us(self.now_us);
            let flags = &mut self.sessions[session].flags;
            flags.remove(Flags::PAUSED);
            if !flags.intersects(Flags::EOF | Flags::CLOSING | Flags::DEAD) {
                self.effects.push(Effect::Resume { session });
            }
        }
    }

    /// Finds out whether the clients of paused sessions have left, if a topology holds slots back.
    pub(crate) fn resume_reading_all(&mut self) {
        if !self.routes.is_steady {
            let all: Vec<SessionId> = self.sessions.iter().map(|(session, _)| session).collect();
            all.into_iter().for_each(|session| self.resume_reading(session));
        }
    }

    /// Whether a session's client has sent its last byte.
    pub(crate) fn has_left(&self, session: SessionId) -> bool {
        self.sessions.get(session).is_some_and(|target| target.flags.contains(Flags::EOF))
    }

    /// Ends a session whose client has sent its last byte, if it is held.
    #[cold]
    pub(crate) fn end_if_held(&mut self, session: SessionId) {
        let stall = self.sessions[session].stall;
        // These find out by themselves whether they are held.
        self.resends.is_due |= stall == Stall::Acks || self.resends.has_requests_of(session);
        if matches!(stall, Stall::Parked | Stall::Held) {
            self.drop_waiting_input(session);
        }
    }

    /// Drops the requests of a client that has left, unless they have begun to run. It still gets
    /// the replies to earlier ones.
    pub(crate) fn drop_waiting_input(&mut self, session: SessionId) {
        let target = &mut self.sessions[session];
        if target.flags.intersects(Flags::DEAD | Flags::CLOSING) {
            return;
        }
        self.stats.shard.held_sessions_ended += u64::from(!target.waiting_input().is_empty());
        if target.stall == Stall::Exec || target.elements.left > 0 {
            // Servers have run a transaction, so the proxy runs its own part too.
            (target.input, target.run, target.partial) = (Vec::new(), 0, None);
        } else {
            self.close_when_drained(session);
        }
    }
}
