//! The order in which sessions get their turn.
//!
//! It is the order of arrival. But if the wait is as long as the clients' timeout, each of them
//! would leave just before its reply, and all work would be wasted. So while clients give up, those
//! that are about to do so are passed over. One that stays much longer is first again.

use crate::ids::SessionId;
use std::collections::VecDeque;

/// For how long a client that has given up says something about the others, in microseconds.
const REMEMBERED_US: u64 = 2_000_000;

/// See the module documentation.
#[derive(Debug, Default)]
pub(super) struct Queue {
    /// Sessions, and since when they have waited.
    waiting: VecDeque<(SessionId, u64)>,
    /// How long the last client that gave up had waited, and when that was.
    timeout: Option<(u64, u64)>,
}

impl Queue {
    pub(super) fn sessions(&self) -> impl ExactSizeIterator<Item = SessionId> {
        self.waiting.iter().map(|(session, _)| *session)
    }

    /// The sessions that have waited at least since this time, the oldest first.
    pub(super) fn since(&self, at_us: u64) -> impl Iterator<Item = SessionId> {
        self.waiting.iter().take_while(move |it| it.1 <= at_us).map(|(session, _)| *session)
    }

    /// The time after which clients give up, if one has just done so.
    pub(super) fn timeout_us(&self, now_us: u64) -> Option<u64> {
        Some(self.timeout.filter(|(_, at_us)| now_us < at_us + REMEMBERED_US)?.0)
    }

    pub(super) fn push(&mut self, session: SessionId, now_us: u64) {
        self.waiting.push_back((session, now_us));
    }

    pub(super) fn pop(&mut self, now_us: u64) -> Option<SessionId> {
        let (_, since_us) = *self.waiting.front()?;
        let place = match self.timeout_us(now_us) {
            Some(timeout_us) if now_us - since_us < 2 * timeout_us => {
                let is_hopeless = |(_, since_us): &(_, u64)| now_us - since_us > timeout_us / 2;
                self.waiting.partition_point(is_hopeless).min(self.waiting.len() - 1)
            }
            _ => 0,
        };
        self.waiting.remove(place).map(|(session, _)| session)
    }

    /// Returns since when the session was waiting, if it was.
    pub(super) fn remove(&mut self, session: SessionId) -> Option<u64> {
        let place = self.waiting.iter().rposition(|(other, _)| *other == session)?;
        Some(self.waiting.remove(place)?.1)
    }

    /// A client has given up after this time.
    pub(super) fn note_timeout(&mut self, waited_us: u64, now_us: u64) {
        self.timeout = Some((waited_us, now_us));
    }
}
