//! The hot keys, their cached replies, and what the cache knows about connections and sessions.
//! Pure data: the engine sends the requests.

use super::asked::{Asked, Fetch, expires_us, no_field_expires};
use super::read::{self, Read};
use super::resp2::to_resp2;
use crate::command::CommandId;
use crate::engine::core::{Session, Stall};
use crate::ids::{Arena, BackendId, OfBackend, OfSession, SessionId, Table};
use crate::resp::Protocol;
use crate::slots::SlotSet;
use ahash::AHashMap;
use codis_conventions::server_errors::Condition;
use std::collections::VecDeque;

/// The largest reply that is cached, in bytes.
pub(super) const REPLY_BYTES_MAX: usize = 64 * 1024;

/// The most replies per key, and the most memory for all replies of a shard.
const REPLIES_MAX: usize = 64;
const BYTES_MAX: usize = 16 << 20;

/// How long a session waits for the cache, in microseconds.
pub(super) const WAIT_US_MAX: u64 = 20_000;

/// How long a reply is used, and when it is fetched again. Servers therefore see an access to each
/// hot key, which keeps it from being evicted. SWAPDB also needs this limit, because servers send
/// no message about the keys that it exchanges.
const REPLY_US_MAX: u64 = 1_000_000;
const RENEW_US: u64 = REPLY_US_MAX / 2;

/// The times that decide whether a reply can be used, in microseconds on the engine's clock.
#[derive(Debug, Clone, Copy)]
pub(super) struct Times {
    pub(super) now_us: u64,
    /// All changes up to this time must be known.
    pub(super) known_us: u64,
    /// A connection that was last asked before this time is due for a request.
    pub(super) due_us: u64,
}

/// The result of [`Cache::find`].
pub(super) enum Found<'a> {
    /// The key is not hot.
    Cold,
    /// The reply is missing, or changes may not be known yet.
    Missing,
    /// The reply cannot be cached.
    Uncached,
    /// The reply, and whether [`Cache::renew_reply`] is due.
    Reply { reply: &'a Reply, is_due: bool },
}

/// A cached reply. It is empty if the read was tried and its reply cannot be cached.
#[derive(Debug)]
pub(super) struct Reply {
    command: CommandId,
    rest: Box<[u8]>,
    resp3: Box<[u8]>,
    /// The reply in RESP2, if it differs.
    resp2: Option<Box<[u8]>>,
    /// It must not be used from this time on.
    until_us: u64,
    /// When to fetch it again.
    renew_us: u64,
}

impl Reply {
    fn is_to(&self, read: &Read<'_>) -> bool {
        self.command == read.command
            && self.rest.len() == read.rest.len()
            // Most reads have no further arguments.
            && (read.rest.is_empty() || *self.rest == *read.rest)
    }

    pub(super) fn bytes(&self, protocol: Protocol) -> &[u8] {
        match (&self.resp2, protocol) {
            (Some(resp2), Protocol::Resp2) => resp2,
            _ => &self.resp3,
        }
    }

    fn len(&self) -> usize {
        self.rest.len() + self.resp3.len() + self.resp2.as_ref().map_or(0, |reply| reply.len())
    }
}

/// A hot key.
#[derive(Debug, Default)]
pub(super) struct Entry {
    pub(super) slot: u16,
    /// The connection that its replies come from.
    pub(super) source: Option<BackendId>,
    replies: Vec<Reply>,
    /// Increases whenever the key may have changed. Each entry starts with another number, so that
    /// a reply for an earlier entry of the same key is not taken.
    changes: u64,
    /// Reads that the cache has answered since the last selection.
    pub(super) reads: u64,
    pub(super) balance: Balance,
    /// Reads per second according to the last selection.
    pub(super) reads_per_s: u64,
}

/// The use and the cost of a hot key since it was last judged by them.
#[derive(Debug, Default)]
pub(super) struct Balance {
    /// Reads that the cache has answered, until the last selection.
    pub(super) reads: u64,
    /// Replies that it has fetched, for any reason.
    pub(super) fetched: u64,
    /// Replies that it has dropped because the key changed.
    pub(super) dropped: u64,
}

/// A connection that replies are fetched on.
#[derive(Debug, Default)]
pub(super) struct Source {
    asked: VecDeque<(u64, Asked)>,
    /// When the newest request was sent.
    pub(super) asked_us: u64,
    /// When the newest request was sent that has been answered. All changes up to this time are
    /// known.
    known_us: u64,
    waiting: Vec<Waiting>,
    /// The server does not know HPTTL, so fields do not expire.
    keeps_fields: bool,
}

/// A session that waits for a connection.
#[derive(Debug)]
struct Waiting {
    session: SessionId,
    /// The changes up to this time must be known.
    known_us: u64,
    /// The wait ends at this time in any case.
    due_us: u64,
}

/// What a session may have seen.
#[derive(Debug, Default)]
struct Seen {
    /// The sequence of its newest request that went to a server, or is about to, and may read or
    /// change a hot key. `None` if that was answered before `until_us`.
    asked: Option<u32>,
    /// It may have seen data up to this time.
    until_us: u64,
    /// The sequence of its last request that has waited, and when that wait began.
    waited: Option<(u32, u64)>,
}

type Keys = AHashMap<Box<[u8]>, Entry>;

/// The cache of a shard.
#[derive(Debug, Default)]
pub(crate) struct Cache {
    /// The slots of all hot keys.
    slots: SlotSet,
    /// By database. Databases without hot keys are not listed.
    databases: Vec<(u16, Keys)>,
    sources: Table<OfBackend, Source>,
    sessions: AHashMap<SessionId, Seen>,
    /// How many keys have ever been added.
    added: u64,
    /// The size of all replies.
    bytes: usize,
    /// How many requests were answered from the cache.
    pub(super) hits: u64,
    /// No wait for a connection ends in any case before this time.
    due_us: Option<u64>,
}

/// A hot key in the list of databases.
fn entry<'a>(databases: &'a mut [(u16, Keys)], database: u16, key: &[u8]) -> Option<&'a mut Entry> {
    let (_, keys) = databases.iter_mut().find(|(number, _)| *number == database)?;
    keys.get_mut(key)
}

impl Cache {
    /// Whether there are no hot keys.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.databases.is_empty()
    }

    /// Whether a slot has a hot key.
    #[inline]
    pub(crate) fn has_slot(&self, slot: u16) -> bool {
        self.slots.contains(slot)
    }

    pub(crate) fn is_hot(&self, database: u16, key: &[u8]) -> bool {
        let mut databases = self.databases.iter();
        databases.any(|(number, keys)| *number == database && keys.contains_key(key))
    }

    /// Looks up the reply to a read.
    pub(super) fn find(&mut self, database: u16, read: &Read<'_>, times: Times) -> Found<'_> {
        let Self { databases, sources, .. } = self;
        let Some(entry) = entry(databases, database, read.key) else { return Found::Cold };
        let Some(source) = entry.source.and_then(|source| sources.get(source)) else {
            return Found::Missing;
        };
        match entry.replies.iter().find(|reply| reply.is_to(read)) {
            Some(reply) if reply.until_us > times.now_us && reply.resp3.is_empty() => {
                Found::Uncached
            }
            Some(reply) if reply.until_us > times.now_us && source.known_us >= times.known_us => {
                entry.reads += 1;
                let is_due = reply.renew_us <= times.now_us || source.asked_us < times.due_us;
                Found::Reply { reply, is_due }
            }
            _ => Found::Missing,
        }
    }

    /// Whether a read has a reply that has not expired.
    pub(super) fn has_reply(&mut self, database: u16, read: &Read<'_>, now_us: u64) -> bool {
        let entry = entry(&mut self.databases, database, read.key);
        let mut replies = entry.into_iter().flat_map(|entry| &entry.replies);
        replies.any(|reply| reply.is_to(read) && reply.until_us > now_us)
    }

    /// Whether a reply should be fetched again now. Returns this once.
    pub(super) fn take_renewal(&mut self, database: u16, read: &Read<'_>, now_us: u64) -> bool {
        let entry = entry(&mut self.databases, database, read.key);
        let mut replies = entry.into_iter().flat_map(|entry| &mut entry.replies);
        let due = replies.find(|reply| reply.is_to(read) && reply.renew_us <= now_us);
        due.map(|reply| reply.renew_us = reply.until_us).is_some()
    }

    /// Counts a fetch for a hot key.
    pub(super) fn count_fetch(&mut self, database: u16, key: &[u8]) {
        if let Some(entry) = entry(&mut self.databases, database, key) {
            entry.balance.fetched += 1;
        }
    }

    /// The connection of a hot key.
    pub(super) fn source_of(&mut self, database: u16, key: &[u8]) -> Option<BackendId> {
        entry(&mut self.databases, database, key)?.source
    }

    /// Sets the connection that a hot key's replies come from.
    pub(super) fn set_source(&mut self, database: u16, key: &[u8], source: BackendId) {
        if let Some(entry) = entry(&mut self.databases, database, key)
            && entry.source != Some(source)
        {
            self.bytes -= entry.forget();
            entry.source = Some(source);
        }
    }

    /// Whether a reply is being fetched on a connection.
    pub(super) fn is_fetching(&self, source: BackendId, database: u16, read: &Read<'_>) -> bool {
        let asked = self.sources.get(source).into_iter().flat_map(|source| &source.asked);
        asked.into_iter().any(|(_, asked)| match asked {
            Asked::Reply(fetch) | Asked::Fields(fetch) => fetch.is_of(database, read),
            Asked::Expiry | Asked::Ping => false,
        })
    }

    /// Whether a connection has to be asked so that changes up to `known_us` become known.
    pub(super) fn must_ask(&self, source: BackendId, known_us: u64) -> bool {
        let source = self.sources.get(source);
        source.is_none_or(|source| source.asked.is_empty() || source.asked_us < known_us)
    }

    fn source_mut(&mut self, source: BackendId) -> &mut Source {
        if self.sources.get(source).is_none() {
            self.sources.insert(source, Source::default());
        }
        self.sources.get_mut(source).expect("it was just inserted")
    }

    /// Records that a request was sent.
    pub(super) fn ask(&mut self, source: BackendId, asked: Asked, now_us: u64) {
        let source = self.source_mut(source);
        source.asked_us = now_us;
        source.asked.push_back((now_us, asked));
    }

    /// Records the next reply on a connection. Returns a hash's reply whose fields have to be
    /// checked for their expiry.
    pub(super) fn on_reply(&mut self, source_id: BackendId, reply: &[u8]) -> Option<Fetch> {
        let Self { databases, sources, .. } = self;
        let source = sources.get_mut(source_id)?;
        let (asked_us, asked) = source.asked.pop_front()?;
        let fetched = match asked {
            Asked::Expiry => {
                if let Some((_, Asked::Reply(fetch))) = source.asked.front_mut() {
                    fetch.expires_us = expires_us(reply, asked_us);
                    let entry = entry(databases, fetch.database, &fetch.key);
                    fetch.changes = entry.map_or(0, |entry| entry.changes);
                }
                return None;
            }
            Asked::Reply(fetch) => {
                let fetch = Fetch { reply: reply.into(), ..fetch };
                let checks = read::reads_fields(fetch.command) && !source.keeps_fields;
                match fetch.fields().map(|fields| fields.len()) {
                    Some(1..) if checks => return Some(fetch),
                    None if checks => Some(Fetch { reply: Box::default(), ..fetch }),
                    _ => Some(fetch),
                }
            }
            Asked::Fields(fetch) => {
                source.keeps_fields = Condition::of_reply(reply) == Some(Condition::UnknownCommand);
                let is_lasting = source.keeps_fields || no_field_expires(reply, fetch.missing());
                let reply = if is_lasting { fetch.reply } else { Box::default() };
                Some(Fetch { reply, ..fetch })
            }
            Asked::Ping => None,
        };
        source.known_us = asked_us;
        if let Some(fetch) = fetched {
            self.install(source_id, fetch, asked_us);
        }
        None
    }

    /// Stores a reply, unless its key has changed in the meantime. If the reply cannot be cached,
    /// that is stored instead.
    fn install(&mut self, source: BackendId, fetch: Fetch, asked_us: u64) {
        let Fetch { database, key, command, rest, expires_us, changes, reply } = fetch;
        let Some(entry) = entry(&mut self.databases, database, &key) else { return };
        let Some(expires_us) = expires_us else { return };
        if entry.source != Some(source) || entry.changes != changes {
            return;
        }
        let counts_down = read::is_about_time(command) && !reply.starts_with(b":-");
        let is_usable = !counts_down && !reply.starts_with(b"-") && reply.len() <= REPLY_BYTES_MAX;
        let resp2 = match is_usable {
            true => to_resp2(&reply, read::may_return_pairs(command)),
            false => None,
        };
        let until_us = expires_us.min(asked_us + REPLY_US_MAX);
        let reply = Reply {
            command,
            rest,
            resp3: if resp2.is_some() { reply.clone() } else { Box::default() },
            resp2: resp2.filter(|resp2| **resp2 != *reply).map(Vec::into_boxed_slice),
            until_us,
            renew_us: until_us.min(asked_us + RENEW_US),
        };
        let before = entry.size();
        entry.replies.retain(|old| {
            let is_same = old.command == reply.command && old.rest == reply.rest;
            !is_same && old.until_us > asked_us
        });
        self.bytes -= before - entry.size();
        if entry.replies.len() < REPLIES_MAX && self.bytes + reply.len() <= BYTES_MAX {
            self.bytes += reply.len();
            entry.replies.push(reply);
        }
    }

    /// Removes the replies of changed keys; `None` for all keys.
    pub(crate) fn on_change(&mut self, source: BackendId, database: u16, keys: Option<&[&[u8]]>) {
        let Self { databases, bytes, .. } = self;
        match keys {
            Some(keys) => {
                for key in keys {
                    if let Some(entry) = entry(databases, database, key) {
                        // Without a stored reply, the change has hit one that is being fetched.
                        entry.balance.dropped += entry.replies.len().max(1) as u64;
                        *bytes -= entry.forget();
                    }
                }
            }
            None => {
                let entries = databases.iter_mut().flat_map(|(_, keys)| keys.values_mut());
                for entry in entries.filter(|entry| entry.source == Some(source)) {
                    *bytes -= entry.forget();
                }
            }
        }
    }

    /// Removes a connection and its replies. Returns the sessions that waited for it.
    pub(super) fn remove_source(&mut self, source: BackendId) -> Vec<SessionId> {
        self.on_change(source, 0, None);
        let removed = self.sources.remove(source).unwrap_or_default();
        removed.waiting.into_iter().map(|waiting| waiting.session).collect()
    }

    /// Makes a session's request wait until everything asked on a connection has been answered, but
    /// not longer than [`WAIT_US_MAX`].
    pub(super) fn wait(
        &mut self,
        source: BackendId,
        session: SessionId,
        sequence: u32,
        now_us: u64,
    ) {
        let source = self.source_mut(source);
        let (known_us, due_us) = (source.asked_us, now_us + WAIT_US_MAX);
        source.waiting.push(Waiting { session, known_us, due_us });
        self.due_us.get_or_insert(due_us);
        self.sessions.entry(session).or_default().waited = Some((sequence, now_us));
    }

    /// The sessions whose wait for a connection is over.
    pub(super) fn take_ready(&mut self, source: BackendId, now_us: u64) -> Vec<SessionId> {
        let Some(source) = self.sources.get_mut(source) else { return Vec::new() };
        let known_us = source.known_us;
        let is_over = |one: &mut Waiting| one.known_us <= known_us || one.due_us <= now_us;
        source.waiting.extract_if(.., is_over).map(|one| one.session).collect()
    }

    /// When [`Cache::take_late`] is due; `u64::MAX` for never.
    #[inline]
    pub(crate) fn due_us(&self) -> u64 {
        self.due_us.unwrap_or(u64::MAX)
    }

    /// The sessions that have waited long enough.
    pub(super) fn take_late(&mut self, now_us: u64) -> Vec<SessionId> {
        let mut late = Vec::new();
        for (_, source) in self.sources.iter_mut() {
            late.extend(
                source.waiting.extract_if(.., |one| one.due_us <= now_us).map(|one| one.session),
            );
        }
        let waiting = self.sources.iter().flat_map(|(_, source)| &source.waiting);
        self.due_us = waiting.map(|one| one.due_us).min();
        late
    }

    /// Whether a connection has not answered the oldest request for longer than sessions wait.
    pub(super) fn is_late(&self, source: BackendId, now_us: u64) -> bool {
        let oldest = self.sources.get(source).and_then(|source| source.asked.front());
        oldest.is_some_and(|(asked_us, _)| asked_us + WAIT_US_MAX <= now_us)
    }

    pub(crate) fn is_waiting(&self, session: SessionId) -> bool {
        let mut waiting = self.sources.iter().flat_map(|(_, source)| &source.waiting);
        waiting.any(|one| one.session == session)
    }

    /// The time up to which a session may have seen data. `None` while a request is in flight that
    /// may read or change a hot key.
    #[inline]
    pub(super) fn seen_us(&mut self, id: SessionId, session: &Session, now_us: u64) -> Option<u64> {
        let Some(seen) = self.sessions.get_mut(&id) else { return Some(0) };
        if let Some(sequence) = seen.asked {
            if session.owes_up_to(sequence) {
                return None;
            }
            // Its reply arrived before now, at an unknown time.
            (seen.asked, seen.until_us) = (None, now_us);
        }
        Some(seen.until_us)
    }

    /// Records that a session's request goes to a server and may read or change a hot key.
    pub(super) fn passed(&mut self, session: SessionId, sequence: u32) {
        let seen = self.sessions.entry(session).or_default();
        (seen.asked, seen.waited) = (Some(sequence), None);
    }

    /// When a session's request began to wait for the cache. `None` if it has not waited.
    #[inline]
    pub(super) fn waited_since(&self, session: SessionId, sequence: u32) -> Option<u64> {
        let (waited, since_us) = self.sessions.get(&session)?.waited?;
        (waited == sequence).then_some(since_us)
    }

    /// Forgets sessions that have seen nothing newer than `stale_us` ago, because every reply from
    /// the cache is newer than that.
    pub(super) fn forget_sessions(
        &mut self,
        sessions: &Arena<OfSession, Session>,
        now_us: u64,
        stale_us: u64,
    ) {
        self.sessions.retain(|id, seen| {
            let Some(session) = sessions.get(*id) else { return false };
            let waits = |sequence| session.owes_up_to(sequence);
            if session.stall != Stall::None || seen.asked.is_some_and(waits) {
                return true;
            }
            if seen.asked.take().is_some() {
                seen.until_us = now_us;
            }
            seen.until_us + stale_us >= now_us
        });
    }

    /// Adds a hot key.
    pub(super) fn add(&mut self, database: u16, key: &[u8], slot: u16) {
        let known = self.databases.iter().position(|(number, _)| *number == database);
        let place = known.unwrap_or_else(|| {
            self.databases.push((database, Keys::default()));
            self.databases.len() - 1
        });
        self.added += 1;
        let entry = Entry { slot, changes: self.added << 32, ..Entry::default() };
        self.databases[place].1.insert(key.into(), entry);
        self.slots.insert(slot);
    }

    /// The slots of all hot keys.
    pub(super) fn slots(&self) -> SlotSet {
        self.slots
    }

    /// How many requests were answered from the cache.
    pub(crate) fn hits(&self) -> u64 {
        self.hits
    }

    pub(crate) fn reset_stats(&mut self) {
        self.hits = 0;
    }

    /// How many keys are hot.
    pub(crate) fn len(&self) -> usize {
        self.databases.iter().map(|(_, keys)| keys.len()).sum()
    }

    /// All hot keys, with their databases.
    pub(super) fn entries(&self) -> impl Iterator<Item = (u16, &[u8], &Entry)> {
        self.databases
            .iter()
            .flat_map(|(database, keys)| keys.iter().map(|(key, entry)| (*database, &**key, entry)))
    }

    /// Removes all keys. Replies that are on their way are ignored.
    pub(super) fn clear(&mut self) {
        self.databases.clear();
        (self.slots, self.bytes) = (SlotSet::default(), 0);
    }

    /// Checks that the totals are right, for the engine's audit.
    pub(crate) fn audit(&self) -> Result<(), String> {
        let size: usize = self.entries().map(|(_, _, entry)| entry.size()).sum();
        if size != self.bytes {
            return Err(format!("the cache holds {size} bytes and counts {}", self.bytes));
        }
        match self.entries().find(|(_, _, entry)| !self.slots.contains(entry.slot)) {
            Some((_, key, _)) => Err(format!("hot key {} may be missed", key.escape_ascii())),
            None => Ok(()),
        }
    }

    /// Keeps the keys for which `keep` returns true. It may change their entries.
    pub(super) fn retain(&mut self, mut keep: impl FnMut(u16, &[u8], &mut Entry) -> bool) {
        let Self { databases, bytes, slots, .. } = self;
        *slots = SlotSet::default();
        for (database, keys) in databases.iter_mut() {
            keys.retain(|key, entry| {
                let before = entry.size();
                let kept = keep(*database, key, entry);
                *bytes -= before - if kept { entry.size() } else { 0 };
                if kept {
                    slots.insert(entry.slot);
                }
                kept
            });
        }
        databases.retain(|(_, keys)| !keys.is_empty());
    }
}

impl Entry {
    fn size(&self) -> usize {
        self.replies.iter().map(Reply::len).sum()
    }

    /// Removes all replies, also those that are being fetched. Returns their size.
    pub(super) fn forget(&mut self) -> usize {
        let size = self.size();
        self.changes += 1;
        self.replies.clear();
        size
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::ids;

    #[test]
    fn a_reply_is_not_taken_if_its_key_was_removed_and_added_again() {
        let source = BackendId::from_bits(1 << 32).expect("an id");
        let read = Read::of_key(ids::GET, b"k");
        for is_removed in [false, true] {
            let mut cache = Cache::default();
            let add = |cache: &mut Cache| {
                cache.add(0, b"k", 5);
                cache.set_source(0, b"k", source);
            };
            add(&mut cache);
            cache.ask(source, Asked::Expiry, 1);
            cache.ask(source, Asked::Reply(Fetch::new(0, &read)), 1);
            assert!(cache.on_reply(source, b":-1\r\n").is_none());
            if is_removed {
                cache.clear();
                add(&mut cache);
            }
            assert!(cache.on_reply(source, b"$1\r\nv\r\n").is_none());
            assert_eq!(cache.has_reply(0, &read, 2), !is_removed);
        }
    }
}
