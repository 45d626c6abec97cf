//! A user's limits on requests and bytes per second, and its sessions that wait for them.

use super::bucket::{Bucket, WINDOW_US};
use crate::engine::core::{Core, Flags, Stall};
use crate::engine::effect::Effect;
use crate::ids::SessionId;
use std::collections::VecDeque;

/// The size of the shortest request that is not inline.
const REQUEST_BYTES_MIN: f64 = 14.0;

/// The size of a reply that is expected before any is known.
const REPLY_BYTES_START: f64 = 16_384.0;

/// The shortest time between turns, in microseconds, so that they have batches.
const TURN_US: u64 = 1_000;

/// See the module's documentation.
#[derive(Debug)]
pub(super) struct Rates {
    pub(super) requests: Bucket,
    pub(super) bytes: Bucket,
    /// The waiting sessions, each with the time up to which its wait has been counted.
    queue: VecDeque<(SessionId, u64)>,
    /// Each request pays for a reply of the usual size beforehand. Otherwise a pipeline could ask
    /// for the bytes of minutes at once.
    reply_bytes: f64,
    prepaid_bytes: f64,
    /// The requests of the present window, the bytes of its replies, and its start.
    window: (f64, f64, u64),
}

impl Rates {
    pub(super) fn new(now_us: u64) -> Self {
        Self {
            requests: Bucket::default(),
            bytes: Bucket::default(),
            queue: VecDeque::new(),
            reply_bytes: REPLY_BYTES_START,
            prepaid_bytes: 0.0,
            window: (0.0, 0.0, now_us),
        }
    }

    /// Within how many bytes of input requests may begin now; 0 if none may.
    #[inline]
    pub(super) fn room(&mut self, now_us: u64) -> usize {
        let bytes = self.bytes.fill(now_us);
        let requests = self.requests.fill(now_us).min(bytes / self.reply_bytes);
        match requests > 0.0 {
            true => (((requests - 1.0) * REQUEST_BYTES_MIN).min(bytes) as usize).saturating_add(1),
            false => 0,
        }
    }

    /// Counts requests that have run.
    #[inline]
    pub(super) fn charge(&mut self, requests: u32, bytes: usize) {
        let (requests, replies) = (f64::from(requests), f64::from(requests) * self.reply_bytes);
        self.requests.take(requests);
        self.bytes.take(bytes as f64 + replies);
        self.prepaid_bytes += replies;
        self.window.0 += requests;
    }

    /// Counts bytes of replies.
    #[inline]
    pub(super) fn charge_replies(&mut self, bytes: usize) {
        let (bytes, paid) = (bytes as f64, self.prepaid_bytes.min(bytes as f64));
        self.prepaid_bytes -= paid;
        self.bytes.take(bytes - paid);
        self.window.1 += bytes;
    }

    #[inline]
    pub(super) fn has_waiting(&self) -> bool {
        !self.queue.is_empty()
    }

    pub(super) fn is_waiting(&self, session: SessionId) -> bool {
        self.queue.iter().any(|(waiting, _)| *waiting == session)
    }

    /// Makes a session wait for its turn.
    pub(super) fn hold(&mut self, core: &mut Core, session: SessionId) {
        let target = &mut core.sessions[session];
        target.stall = Stall::Limit;
        if target.flags.raise(Flags::QUEUED) {
            self.queue.push_back((session, core.now_us));
        }
        if self.requests.note_waiting() | self.bytes.note_waiting() {
            core.effects.push(Effect::Short);
        }
    }

    /// When the next turn is due; `u64::MAX` for never.
    pub(super) fn due_us(&self, now_us: u64) -> u64 {
        match self.has_waiting() {
            true => self.requests.due_us().max(self.bytes.due_us()).max(now_us + TURN_US),
            false => u64::MAX,
        }
    }

    /// Takes the session that has waited longest out of the queue of `user`.
    pub(super) fn next(&mut self, core: &mut Core, user: u16) -> Option<SessionId> {
        while let Some((session, since_us)) = self.queue.pop_front() {
            let Some(target) = core.sessions.get_mut(session) else { continue };
            target.flags.remove(Flags::QUEUED);
            if target.stall == Stall::Limit {
                core.user_stats(user).held_us += core.now_us - since_us;
                return Some(session);
            }
        }
        None
    }

    /// Takes a session out of the queue, which has logged in as another user.
    pub(super) fn forget(&mut self, session: SessionId) {
        self.queue.retain(|(waiting, _)| *waiting != session);
    }

    /// Measures the demand of `user`, if a window is over.
    pub(super) fn measure(&mut self, core: &mut Core, user: u16) {
        let ((requests, replied_bytes, since_us), now_us) = (self.window, core.now_us);
        if now_us < since_us + WINDOW_US {
            return;
        }
        if requests > 0.0 && replied_bytes > 0.0 {
            self.reply_bytes = (replied_bytes / requests).max(1.0);
        }
        // Replies that are still on their way pay when they are sent.
        self.bytes.take(-std::mem::take(&mut self.prepaid_bytes));
        self.window = (0.0, 0.0, now_us);
        self.queue.retain(|(session, _)| core.is_open(*session));
        for (_, counted_us) in &mut self.queue {
            core.user_stats(user).held_us += now_us - std::mem::replace(counted_us, now_us);
        }
        for bucket in [&mut self.requests, &mut self.bytes] {
            bucket.measure(now_us - since_us);
            if !self.queue.is_empty() {
                bucket.note_waiting();
            }
        }
    }
}
