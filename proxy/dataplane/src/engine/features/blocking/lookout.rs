//! Notifications about keys on several servers that sessions wait for.
//!
//! Keys are checked on their master's lookout connection
//! ([`crate::engine::core::servers::lookout`]), where the server reports the next change. A session
//! that reads a key first and finds nothing therefore misses no change. Each key has a line of
//! waiting sessions.
//!
//! Sessions that take elements are woken one at a time. The first in line checks the key, and the
//! next one does so when the first leaves the line. A new request checks immediately, so it may be
//! served before a waiting one. Sessions that only read are woken together.
//!
//! Servers before Redis 6.0 do not support tracking. There the sessions check again every
//! [`POLL_US`].

use super::Blocking;
use super::several::reads_streams;
use crate::command::CommandId;
use crate::engine::core::{Core, Lane};
use crate::ids::{BackendId, SessionId};
use ahash::AHashMap;
use std::collections::{BTreeMap, BTreeSet};

/// How often keys are checked on a server without tracking, in microseconds.
const POLL_US: u64 = 100_000;

/// The waiting sessions of a shard. Thousands may wait for one key, so the others are not looked at
/// when one comes or goes.
#[derive(Debug, Default)]
pub(super) struct Lookouts {
    lines: AHashMap<Box<[u8]>, Line>,
    /// The sessions that are in a line.
    waiters: AHashMap<SessionId, Waiter>,
    /// When each session has to check again.
    timers: BTreeSet<(u64, SessionId)>,
    /// How many sessions have entered lines.
    entered: u64,
    /// How many questions have gone to servers that do not report changes.
    untracked: u64,
}

/// The sessions that wait for a key, by [`Waiter::kind`]; each with its [`Waiter::number`], so the
/// one that has waited longest is first.
type Line = BTreeMap<(u16, CommandId), BTreeSet<(u64, SessionId)>>;

#[derive(Debug)]
struct Waiter {
    keys: Vec<Box<[u8]>>,
    /// The database and the command.
    kind: (u16, CommandId),
    /// Its number in the order of arrival.
    number: u64,
    /// When it has to check again, as in [`Lookouts::timers`].
    timer_us: Option<u64>,
    /// [`Lookouts::untracked`] when it last began to check its keys.
    untracked: u64,
}

impl Lookouts {
    /// When the next session has to check again; `u64::MAX` for never.
    pub(crate) fn due_us(&self) -> u64 {
        self.timers.first().map_or(u64::MAX, |(at, _)| *at)
    }

    /// The sessions to wake for a key: all that read, and the first of those that take with the
    /// same command.
    fn to_wake(&self, key: &[u8]) -> Vec<SessionId> {
        let line = self.lines.get(key).into_iter().flatten();
        let to_wake = line.flat_map(|((_, command), sessions)| {
            let count = if reads_streams(*command) { sessions.len() } else { 1 };
            sessions.iter().take(count).map(|(_, session)| *session)
        });
        to_wake.collect()
    }

    /// Adds a session that begins to check its keys to their lines, unless it is in them.
    fn enter<'a>(
        &mut self,
        session: SessionId,
        kind: (u16, CommandId),
        keys: impl Iterator<Item = &'a [u8]>,
    ) {
        let Self { lines, waiters, entered, untracked, .. } = self;
        let waiter = waiters.entry(session).or_insert_with(|| {
            *entered += 1;
            let keys: BTreeSet<Box<[u8]>> = keys.map(Box::from).collect();
            for key in &keys {
                let line = lines.entry(key.clone()).or_default();
                line.entry(kind).or_default().insert((*entered, session));
            }
            let keys = keys.into_iter().collect();
            Waiter { keys, kind, number: *entered, timer_us: None, untracked: 0 }
        });
        waiter.untracked = *untracked;
    }

    /// Whether a session's last check may have asked a server that does not report changes.
    fn may_miss_changes(&self, session: SessionId) -> bool {
        self.waiters.get(&session).is_some_and(|waiter| waiter.untracked != self.untracked)
    }

    /// Sets when a session in a line has to check again; `None` for never.
    fn set_timer(&mut self, session: SessionId, at_us: Option<u64>) {
        let Some(waiter) = self.waiters.get_mut(&session) else { return };
        if let Some(before) = std::mem::replace(&mut waiter.timer_us, at_us) {
            self.timers.remove(&(before, session));
        }
        if let Some(at) = at_us {
            self.timers.insert((at, session));
        }
    }

    /// Removes a session from all lines and returns its keys.
    fn leave(&mut self, session: SessionId) -> Vec<Box<[u8]>> {
        self.set_timer(session, None);
        let Some(waiter) = self.waiters.remove(&session) else { return Vec::new() };
        for key in &waiter.keys {
            let Some(line) = self.lines.get_mut(key) else { continue };
            if let Some(sessions) = line.get_mut(&waiter.kind) {
                sessions.remove(&(waiter.number, session));
                if sessions.is_empty() {
                    line.remove(&waiter.kind);
                }
            }
            if line.is_empty() {
                self.lines.remove(key);
            }
        }
        waiter.keys
    }
}

impl Blocking {
    /// The connection on which to check keys of a server: its lookout, or a shared connection if it
    /// does not support tracking.
    pub(super) fn backend_for_looks(
        &mut self,
        core: &mut Core,
        server: u16,
        database: u16,
    ) -> BackendId {
        core.lookout(server, database).unwrap_or_else(|| {
            self.lookouts.untracked += 1;
            core.backend_at(server, Lane::own(database), 0)
        })
    }

    /// Adds a session to the lines of its keys.
    pub(super) fn enter_lines<'a>(
        &mut self,
        core: &Core,
        session: SessionId,
        command: CommandId,
        keys: impl Iterator<Item = &'a [u8]>,
    ) {
        let database = core.sessions[session].database;
        self.lookouts.enter(session, (database, command), keys);
    }

    /// Sets when a session checks again if there is no notification.
    pub(super) fn set_timer(&mut self, core: &Core, session: SessionId) {
        let deadline = self.blocked(session).and_then(|blocked| blocked.deadline_us);
        let asks_again = self.lookouts.may_miss_changes(session);
        let again = asks_again.then_some(core.now_us + POLL_US);
        self.lookouts.set_timer(session, deadline.into_iter().chain(again).min());
    }

    /// Wakes the sessions that have to check again.
    pub(crate) fn wake_due_waiters(&mut self, core: &mut Core) {
        while self.lookouts.due_us() <= core.now_us {
            if let Some((_, session)) = self.lookouts.timers.pop_first() {
                self.on_key_notified(core, session);
            }
        }
    }

    /// Removes a session that no longer waits from its lines. If it may have left elements, the
    /// next session checks.
    pub(super) fn leave_lines(&mut self, core: &mut Core, session: SessionId, passes_on: bool) {
        let keys = self.lookouts.leave(session);
        if passes_on {
            keys.iter().for_each(|key| self.wake_line(core, key));
        }
    }

    fn wake_line(&mut self, core: &mut Core, key: &[u8]) {
        self.lookouts
            .to_wake(key)
            .into_iter()
            .for_each(|session| self.on_key_notified(core, session));
    }

    /// Wakes sessions that wait for keys that have changed. `None` stands for all keys.
    pub(crate) fn wake_waiters_of(&mut self, core: &mut Core, keys: Option<Vec<&[u8]>>) {
        match keys {
            Some(keys) => keys.into_iter().for_each(|key| self.wake_line(core, key)),
            None => self.on_lookout_lost(core),
        }
    }

    /// Wakes all sessions, because any key may have changed.
    pub(crate) fn on_lookout_lost(&mut self, core: &mut Core) {
        let sessions: Vec<SessionId> = self.lookouts.waiters.keys().copied().collect();
        sessions.into_iter().for_each(|session| self.on_key_notified(core, session));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::ids;
    use crate::ids::{Arena, OfSession};

    #[test]
    fn a_session_that_leaves_is_removed_from_queues_and_timers_and_the_next_one_is_woken() {
        let mut lookouts = Lookouts::default();
        let mut arena = Arena::<OfSession, u8>::default();
        let [pops, then_pops, reads, also_reads] = [(); 4].map(|()| arena.insert(0));
        let all = [pops, then_pops, reads, also_reads];
        for (session, at) in all.into_iter().zip(10..) {
            let command = if session < reads { ids::BLPOP } else { ids::XREAD };
            lookouts.enter(session, (0, command), [&b"k"[..], b"l", b"k"].into_iter());
            lookouts.set_timer(session, Some(1));
            lookouts.set_timer(session, Some(at));
        }
        assert_eq!((lookouts.timers.len(), lookouts.due_us()), (4, 10));
        assert_eq!(lookouts.to_wake(b"k"), [pops, reads, also_reads]);
        assert_eq!(lookouts.leave(pops).len(), 2, "its keys");
        assert_eq!((lookouts.timers.len(), lookouts.due_us()), (3, 11));
        assert_eq!(lookouts.to_wake(b"k"), [then_pops, reads, also_reads]);
        for session in all {
            lookouts.leave(session);
        }
        assert!(lookouts.lines.is_empty() && lookouts.timers.is_empty());
    }

    #[test]
    fn a_session_whose_check_asked_an_old_server_may_miss_changes_until_its_next_check() {
        let mut lookouts = Lookouts::default();
        let session = Arena::<OfSession, u8>::default().insert(0);
        for (asked, misses) in [(0, false), (1, true), (0, false)] {
            lookouts.enter(session, (0, ids::BLPOP), [&b"k"[..]].into_iter());
            lookouts.untracked += asked;
            assert_eq!(lookouts.may_miss_changes(session), misses);
        }
    }
}
