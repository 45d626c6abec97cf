//! How far the proxy reads from a client whose next request waits.
//!
//! The end of a connection arrives after its last byte, and the proxy must
//! [notice it](super::departures) before the client's retry. So a session that stalls is still read
//! from, up to a limit. The limit is higher while it is *held*: while it waits for something else
//! than the usual flow of its own requests and replies.

use crate::engine::core::{Core, Flags, Stall};
use crate::engine::effect::Effect;
use crate::ids::SessionId;
use crate::resp::request::{Parsed, Progress, parse};

/// How many bytes of waiting requests any stalled session may have before it is paused.
const AHEAD_BYTES_MIN: usize = 64 << 10;

/// The same for a held session, and for all sessions of a shard together. The former is more than
/// the socket buffers of both sides hold by default.
const AHEAD_BYTES_MAX: usize = 16 << 20;
pub(super) const AHEAD_BYTES_TOTAL: usize = 256 << 20;

/// What may still arrive after a pause. There must be room for it under `session_input_max`.
const LATE_BYTES: usize = 512 << 10;

/// The shortest time between two sums of all input, in microseconds.
const SUM_EVERY_US: u64 = 10_000;

/// The waiting input of all sessions. Counting it per request would cost more.
#[derive(Debug, Default)]
pub(crate) struct InputSum {
    bytes: usize,
    due_us: u64,
}

impl Core {
    /// While slots are held back or a server is slow, any wait for a server may be long.
    fn may_be_held(&self, session: SessionId) -> bool {
        let stall = self.sessions[session].stall;
        matches!(stall, Stall::Parked | Stall::Held | Stall::Limit | Stall::Order)
            || (!self.routes.is_steady || !self.throttled.is_empty()) && stall != Stall::Output
            || self.resends.has_requests_of(session)
    }

    /// Whether a session's input can take another read.
    pub(crate) fn has_input_room(&self, session: SessionId) -> bool {
        self.sessions[session].waiting_input().len() + LATE_BYTES <= self.settings.input_bytes_max
    }

    /// Whether a stalled session has so little input that it is still read from.
    pub(crate) fn reads_ahead(&mut self, session: SessionId) -> bool {
        let bytes = self.sessions[session].waiting_input().len();
        self.has_input_room(session)
            && (bytes < AHEAD_BYTES_MIN
                || self.may_be_held(session)
                    && (bytes < AHEAD_BYTES_MAX && self.has_shared_input_room()
                        || bytes < self.first_request_bytes(session) + AHEAD_BYTES_MIN))
    }

    fn has_shared_input_room(&mut self) -> bool {
        let InputSum { bytes, due_us } = &mut self.input_sum;
        if self.now_us >= *due_us {
            *bytes = self.sessions.iter().map(|(_, target)| target.waiting_input().len()).sum();
            *due_us = self.now_us + SUM_EVERY_US;
        }
        *bytes < AHEAD_BYTES_TOTAL.min(self.settings.held_bytes_max() / self.settings.shards)
    }

    /// The size of a session's next request, or 0 if that is incomplete.
    fn first_request_bytes(&self, session: SessionId) -> usize {
        let input = self.sessions[session].waiting_input();
        match parse(input, &mut Progress::default(), &self.settings.limits) {
            Parsed::Complete(len) => len,
            _ => 0,
        }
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
            let flags = &mut self.sessions[session].flags;
            flags.remove(Flags::PAUSED);
            if !flags.intersects(Flags::EOF | Flags::CLOSING | Flags::DEAD) {
                self.effects.push(Effect::Resume { session });
            }
        }
    }

    /// Finds out whether the clients of paused sessions have left, if they may be held now.
    pub(crate) fn resume_reading_all(&mut self) {
        if !self.routes.is_steady || !self.throttled.is_empty() {
            self.session_ids().into_iter().for_each(|session| self.resume_reading(session));
        }
    }
}
