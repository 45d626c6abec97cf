//! Sends the replies to a pipeline together.
//!
//! The replies to a pipeline come from several servers, in different turns. To send each part at
//! once would cost a system call in the proxy and in the client, a packet, and often a bare TCP
//! acknowledgement. The client usually waits for all replies anyway, and a single Redis sends them
//! together too. So the first replies wait for the rest, but at most for [`DELAY_US_MAX`].

use crate::ids::{OfSession, SessionId, Table};
use std::collections::VecDeque;

/// The longest time that a reply waits for later ones, in microseconds.
const DELAY_US_MAX: u64 = 2_000;

/// The sessions whose output is held back. Times are in microseconds.
#[derive(Debug, Default)]
pub(super) struct Batching {
    /// When the output of each session must be sent.
    due_us: Table<OfSession, u64>,
    /// The same, earliest first. Entries that differ from `due_us` are skipped.
    queue: VecDeque<(u64, SessionId)>,
}

impl Batching {
    /// Holds a session's output back. If it is held already, its deadline stays.
    pub(super) fn hold(&mut self, session: SessionId, now_us: u64) {
        if self.due_us.get(session).is_none() {
            self.due_us.insert(session, now_us + DELAY_US_MAX);
            self.queue.push_back((now_us + DELAY_US_MAX, session));
        }
    }

    /// Records that a session's output is no longer held back.
    #[inline]
    pub(super) fn release(&mut self, session: SessionId) {
        if !self.queue.is_empty() {
            self.due_us.remove(session);
        }
    }

    /// Releases the next session whose output must be sent now.
    #[inline]
    pub(super) fn next_due(&mut self, now_us: u64) -> Option<SessionId> {
        while let Some(&(due_us, session)) = self.queue.front() {
            let is_held = self.due_us.get(session) == Some(&due_us);
            if is_held && due_us > now_us {
                break;
            }
            self.queue.pop_front();
            if is_held {
                self.due_us.remove(session);
                return Some(session);
            }
        }
        None
    }

    /// When [`Self::next_due`] must be called next.
    pub(super) fn deadline_us(&self) -> Option<u64> {
        self.queue.front().map(|(due_us, _)| *due_us)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session(index: u64) -> SessionId {
        SessionId::from_bits(1 << 32 | index).expect("an id")
    }

    #[test]
    fn further_replies_do_not_put_off_the_deadline() {
        let mut batching = Batching::default();
        batching.hold(session(0), 10);
        batching.hold(session(0), 20);
        assert_eq!(batching.deadline_us(), Some(10 + DELAY_US_MAX));
        assert_eq!(batching.next_due(9 + DELAY_US_MAX), None);
        assert_eq!(batching.next_due(10 + DELAY_US_MAX), Some(session(0)));
        assert_eq!((batching.next_due(u64::MAX), batching.deadline_us()), (None, None));
    }

    #[test]
    fn a_completed_pipeline_leaves_no_deadline_for_the_next_one() {
        let mut batching = Batching::default();
        batching.hold(session(0), 10);
        batching.hold(session(1), 10);
        batching.release(session(1));
        batching.hold(session(1), 500);
        assert_eq!(batching.next_due(10 + DELAY_US_MAX), Some(session(0)));
        assert_eq!(batching.next_due(10 + DELAY_US_MAX), None);
        assert_eq!(batching.deadline_us(), Some(500 + DELAY_US_MAX));
        batching.release(session(1));
        assert_eq!((batching.next_due(600), batching.deadline_us()), (None, None));
    }
}
