//! A user's limit on connections. A session needs a seat before it may act as the user.

use crate::engine::core::{Core, Stall};
use crate::engine::effect::Effect;
use crate::ids::SessionId;
use ahash::AHashSet;
use codis_conventions::text::count;
use std::collections::VecDeque;

/// How long a session waits for a seat, in microseconds. Other shards and proxies give up their
/// free ones much sooner.
const WAIT_US_MAX: u64 = 1_000_000;

/// See the module's documentation.
#[derive(Debug, Default)]
pub(super) struct Seats {
    /// The limit for all proxies.
    pub(super) limit: u32,
    /// This shard's share of it.
    pub(super) allowed: u32,
    pub(super) taken: AHashSet<SessionId>,
    /// The waiting sessions, and their order with the start of each wait. That may also name
    /// sessions that no longer wait.
    pub(super) waiting: AHashSet<SessionId>,
    order: VecDeque<(SessionId, u64)>,
}

impl Seats {
    fn has_free(&self) -> bool {
        self.taken.len() < self.allowed.min(self.limit) as usize
    }

    /// Whether a session has a seat, or gets one now.
    pub(super) fn take(&mut self, session: SessionId) -> bool {
        self.taken.contains(&session)
            || self.waiting.is_empty() && self.has_free() && self.taken.insert(session)
    }

    /// Makes a session wait for a seat.
    pub(super) fn hold(&mut self, core: &mut Core, session: SessionId) {
        core.sessions[session].stall = Stall::Limit;
        if self.waiting.is_empty() {
            core.effects.push(Effect::Short);
        }
        if self.waiting.insert(session) {
            self.order.push_back((session, core.now_us));
        }
    }

    /// Frees the seat of a session, or ends its wait.
    pub(super) fn leave(&mut self, session: SessionId) {
        self.taken.remove(&session);
        self.waiting.remove(&session);
    }

    /// When the oldest wait ends; `u64::MAX` for never.
    pub(super) fn due_us(&self) -> u64 {
        self.order.front().map_or(u64::MAX, |(_, since_us)| since_us + WAIT_US_MAX)
    }

    /// Gives free seats of `user` to waiting sessions, and refuses those that have waited too long.
    pub(super) fn serve(&mut self, core: &mut Core, user: u16) {
        while (self.has_free() || self.due_us() <= core.now_us)
            && let Some((session, since_us)) = self.order.pop_front()
        {
            if !self.waiting.remove(&session) || !core.is_open(session) {
                continue;
            }
            core.user_stats(user).held_us += core.now_us - since_us;
            if self.has_free() {
                self.taken.insert(session);
                core.wake(vec![session], Stall::Limit);
                continue;
            }
            core.user_stats(user).refusals += 1;
            let (name, limit) = (core.users.get(user).name(), count(self.limit, "connection"));
            let text = format!("ERR max number of clients reached: user '{name}' may have {limit}");
            core.reply_error(session, &text);
            core.close_when_drained(session);
        }
    }
}
