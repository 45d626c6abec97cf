//! Decides which keys are hot.
//!
//! A key becomes hot when the samples of the shard's traffic ([`crate::engine::inspect::traffic`])
//! show many reads per second and few writes. It stays hot while it is read often and changes
//! seldom.

use super::Cache;
use super::entries::{Balance, Entry};
use crate::command::glob_matches_exactly;
use crate::engine::core::{Core, Stall, is_reserved};
use crate::engine::settings::HotKeySettings;
use crate::slots::SlotSet;
use crate::topology::Address;
use codis_proto::link::v1::HotKey;
use std::mem::take;

/// The most hot keys per shard.
const KEYS_MAX: usize = 512;

/// The longest hot key, in bytes.
const KEY_BYTES_MAX: usize = 1024;

/// A key with this many reads per second on a shard becomes hot. It stays hot above a quarter of
/// that.
pub(crate) const READS_PER_S_MIN: u64 = 100;

/// A key with fewer reads per fetch than this does not relieve its server: it changes too often, or
/// its replies cannot be cached.
const READS_PER_FETCH_MIN: u64 = 4;

/// A key with fewer reads per dropped reply than this costs more in the cache than outside. A
/// request on a shared connection travels with many others. A change takes separate messages, and
/// its readers hold up their pipelines meanwhile. This limit does not apply to a key that would at
/// least double the load of an average server.
const READS_PER_DROP_MIN: u64 = 64;

/// A key is judged by its [`Balance`] after this many fetches. A few say little: its server may
/// have stopped for a while.
const FETCHES_MIN: u64 = 10;

impl HotKeySettings {
    fn allows(&self, database: u16, key: &[u8]) -> bool {
        let in_any = |patterns: &[String]| {
            patterns.iter().any(|pattern| glob_matches_exactly(pattern.as_bytes(), key))
        };
        (self.databases.is_empty() || self.databases.contains(&database))
            && (self.include.is_empty() || in_any(&self.include))
            && !in_any(&self.exclude)
    }
}

/// What happens to a hot key at the end of a period.
#[derive(Debug, PartialEq, Eq)]
enum Selection {
    Stays,
    /// It is no longer read often. It may become hot again at any time.
    Cools,
    /// It gains nothing from the cache.
    Rejected,
}

/// The keys that have changed at the end of a period, by database.
#[derive(Debug, Default)]
pub(crate) struct Selected {
    /// The cache has begun to answer their reads.
    pub(crate) answered: Vec<(u16, Box<[u8]>)>,
    /// They gain nothing from the cache.
    pub(crate) rejected: Vec<(u16, Box<[u8]>)>,
}

/// Judges a hot key after a period of this length. `per_server` is the number of requests per
/// second that the shard sends to an average master.
fn judge(entry: &mut Entry, elapsed_us: u64, per_server: u64) -> Selection {
    let reads = take(&mut entry.reads);
    entry.reads_per_s = reads * 1_000_000 / elapsed_us.max(1);
    entry.balance.reads += reads;
    let is_heavy = entry.reads_per_s >= per_server;
    let pays = |Balance { reads, fetched, dropped }| {
        reads >= fetched * READS_PER_FETCH_MIN
            && (is_heavy || reads >= dropped * READS_PER_DROP_MIN)
    };
    if entry.balance.fetched >= FETCHES_MIN && !pays(take(&mut entry.balance)) {
        Selection::Rejected
    } else if entry.reads_per_s < READS_PER_S_MIN / 4 {
        Selection::Cools
    } else {
        Selection::Stays
    }
}

impl Cache {
    /// Selects the hot keys again, `elapsed_us` after the last time. `often_read` has the keys that
    /// the servers get many reads for, by database. They get `calls_per_s` requests with keys.
    pub(crate) fn select_hot_keys(
        &mut self,
        core: &mut Core,
        elapsed_us: u64,
        often_read: Vec<(u16, Box<[u8]>)>,
        calls_per_s: u64,
    ) -> Selected {
        let mut selected = Selected::default();
        let Some(hot) = core.settings.hot_keys.clone() else { return selected };
        let now_us = core.now_us;
        self.forget_sessions(&core.sessions, now_us, hot.stale_us);
        let per_server = calls_per_s / core.routes.groups.len().max(1) as u64;
        self.retain(|database, key, entry| {
            let was_answered = entry.reads_per_s > 0;
            let is_it = |(of, name): &(u16, Box<[u8]>)| (*of, &**name) == (database, key);
            let handling = match judge(entry, elapsed_us, per_server) {
                // Its reads go to a server all the same.
                Selection::Cools if often_read.iter().any(is_it) => Selection::Rejected,
                handling => handling,
            };
            match handling {
                Selection::Stays if !was_answered => selected.answered.push((database, key.into())),
                Selection::Rejected => selected.rejected.push((database, key.into())),
                Selection::Stays | Selection::Cools => {}
            }
            handling == Selection::Stays
        });
        core.routes.checked = self.slots();
        let mut any_added = false;
        for (database, key) in often_read {
            let allowed = key.len() <= KEY_BYTES_MAX
                && self.len() < KEYS_MAX
                && hot.allows(database, &key)
                && !is_reserved(&key)
                && !selected.rejected.iter().any(|(of, name)| (*of, name) == (database, &key));
            if allowed && !self.is_hot(database, &key) {
                self.add_hot_key(core, database, &key);
                // Connect before the first read needs the connection.
                self.source(core, database, &key);
                any_added = true;
            }
        }
        if any_added {
            self.suspect_all(core);
        }
        selected
    }

    /// Makes requests for a key pass through the cache.
    pub(crate) fn add_hot_key(&mut self, core: &mut Core, database: u16, key: &[u8]) {
        self.add(database, key, core.routes.slot(database, key));
        core.routes.checked = self.slots();
        core.routes.forget_shortcuts();
    }

    /// Removes all keys.
    pub(crate) fn remove_all(&mut self, core: &mut Core) {
        self.clear();
        core.routes.checked = SlotSet::default();
    }

    /// Records that all requests in flight may read or change a hot key. They were sent before the
    /// key was hot.
    fn suspect_all(&mut self, core: &Core) {
        for (id, session) in core.sessions.iter() {
            if session.in_flight() > 0 || session.stall != Stall::None {
                self.passed(id, session.next.wrapping_sub(1));
            }
        }
    }

    /// Ends the use of the cache if `hot_keys` is off.
    pub(crate) fn on_settings(&mut self, core: &mut Core) {
        match &core.settings.hot_keys {
            None => self.clear(),
            Some(hot) => self.retain(|database, key, _| hot.allows(database, key)),
        }
        core.routes.checked = self.slots();
    }

    /// The keys whose reads the cache answers, and their load.
    pub(crate) fn cached_keys(&self, core: &Core) -> Vec<HotKey> {
        let one = |(database, key, entry): (u16, &[u8], &Entry)| {
            let server = entry.source.and_then(|source| core.backends.get(source));
            let address =
                server.map_or_else(|| Address::from(""), |one| Address::clone(&one.address));
            HotKey {
                database: database.into(),
                key: key.to_vec(),
                ops_per_s: entry.reads_per_s,
                ops_per_s_error: Some(0),
                server: address.to_string(),
                cached: true,
                writers: Vec::new(),
            }
        };
        self.entries().filter(|(.., entry)| entry.reads_per_s > 0).map(one).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_cached_by_pattern_and_database() {
        let hot = |include: &[&str], exclude: &[&str], databases: &[u16]| HotKeySettings {
            stale_us: 0,
            include: include.iter().map(|pattern| (*pattern).to_owned()).collect(),
            exclude: exclude.iter().map(|pattern| (*pattern).to_owned()).collect(),
            databases: databases.to_vec(),
        };
        assert!(hot(&[], &[], &[]).allows(3, b"any"));
        let some = hot(&["item:*", "flag:*"], &["*:private"], &[0, 3]);
        assert!(some.allows(3, b"item:1") && some.allows(0, b"flag:x"));
        assert!(!some.allows(1, b"item:1"), "another database");
        assert!(!some.allows(0, b"user:1") && !some.allows(0, b"item:private"));
    }

    #[test]
    fn a_key_stays_hot_while_it_is_read_often_and_fetched_seldom() {
        let judge = |reads, fetched| {
            let mut entry = Entry::default();
            (entry.reads, entry.balance.fetched) = (reads, fetched);
            judge(&mut entry, 1_000_000, 0)
        };
        assert_eq!((judge(25, 2), judge(1_000, 250)), (Selection::Stays, Selection::Stays));
        assert_eq!((judge(24, 2), judge(0, 1)), (Selection::Cools, Selection::Cools));
        assert_eq!((judge(999, 250), judge(0, 10)), (Selection::Rejected, Selection::Rejected));
    }

    #[test]
    fn a_key_that_does_not_burden_its_server_stays_only_if_it_hardly_changes() {
        let judge = |dropped, per_server| {
            let mut entry = Entry::default();
            (entry.reads, entry.balance) = (6_400, Balance { reads: 0, fetched: 1_000, dropped });
            judge(&mut entry, 1_000_000, per_server)
        };
        assert_eq!(judge(100, 6_401), Selection::Stays, "most fetches are routine");
        assert_eq!(judge(101, 6_401), Selection::Rejected);
        assert_eq!(judge(1_000, 6_400), Selection::Stays, "it doubles the load of its server");
    }

    #[test]
    fn few_changes_per_period_add_up() {
        let rejected_in = |reads| {
            let mut entry = Entry::default();
            let mut period = || {
                entry.reads = reads;
                entry.balance.fetched += 4;
                entry.balance.dropped += 4;
                judge(&mut entry, 1_000_000, 10_000)
            };
            (1..=10).find(|_| period() == Selection::Rejected)
        };
        assert_eq!((rejected_in(255), rejected_in(256)), (Some(3), None));
    }
}
