//! What each user has used.
//!
//! Requests and bytes are counted per session anyway, so this costs nothing per request. A user's
//! traffic is that of its sessions plus a balance. The balance takes what a session has when it
//! leaves the user, and gives up what it has when it comes. So it may wrap around.

use super::{Core, Flags, Session};
use crate::ids::SessionId;
use crate::stats::UserMetrics;
use std::collections::BTreeMap;

fn count(metrics: &mut UserMetrics, session: &Session, combine: fn(u64, u64) -> u64) {
    metrics.requests = combine(metrics.requests, session.requests());
    metrics.bytes_in = combine(metrics.bytes_in, session.bytes_in);
    metrics.bytes_out = combine(metrics.bytes_out, session.bytes_out);
}

fn of_user(all: &mut Vec<UserMetrics>, user: u16) -> &mut UserMetrics {
    let place = usize::from(user);
    if place >= all.len() {
        all.resize(place + 1, UserMetrics::default());
    }
    &mut all[place]
}

impl Core {
    /// The counters of a user, for all but its traffic.
    pub(crate) fn user_stats(&mut self, user: u16) -> &mut UserMetrics {
        of_user(&mut self.stats.users, user)
    }

    /// Leaves the traffic of a session with its user, before it ends or gets another one.
    pub(crate) fn end_usage(&mut self, session: SessionId) {
        let target = &self.sessions[session];
        count(of_user(&mut self.stats.users, target.user), target, u64::wrapping_add);
    }

    /// Counts only the traffic from now on for the user of a session.
    pub(crate) fn begin_usage(&mut self, session: SessionId) {
        let target = &self.sessions[session];
        count(of_user(&mut self.stats.users, target.user), target, u64::wrapping_sub);
    }

    /// The counters of each user that has any.
    pub(crate) fn usage(&self) -> BTreeMap<String, UserMetrics> {
        let mut all = self.stats.users.clone();
        for (_, session) in self.sessions.iter() {
            let metrics = of_user(&mut all, session.user);
            count(metrics, session, u64::wrapping_add);
            metrics.connections += u64::from(session.flags.contains(Flags::AUTHENTICATED));
        }
        let users = self.users.places().map(|(_, user)| user).zip(all);
        let used = users.filter(|(user, it)| !user.is_nobody() && *it != UserMetrics::default());
        used.map(|(user, metrics)| (user.name().to_owned(), metrics)).collect()
    }

    /// All sessions, for work that changes the core.
    pub(crate) fn session_ids(&self) -> Vec<SessionId> {
        self.sessions.iter().map(|(session, _)| session).collect()
    }
}
