//! The cache for hot keys.
//!
//! A key is on one server, so a key that everybody reads can overload that server. With
//! `hot_keys = "on"`, the shard finds such keys ([`select`]) and answers reads of them itself, with
//! replies that it has fetched ([`fetch`]). These rules keep clients from noticing:
//!
//! - **A change removes the cached replies of its key.** They are fetched on a connection on which
//!   the server tracks keys (CLIENT TRACKING). The server's message about a change arrives before
//!   any newer data on that connection.
//! - **A reply is used only while its connection is known to work.** A request that was sent on it
//!   at most `hot_keys_stale_max` ago must have been answered. All changes up to that time are
//!   known then, so no reply is older than that.
//! - **A session never sees an older value of a key than before.** The cache remembers when a
//!   session has sent a request to a server that may read or change a hot key. It answers the
//!   session again once it knows all changes up to the time of that request's reply. So clients see
//!   their own writes, whatever the command.
//! - **A reply is not used after its key has expired.** The time to live is fetched with it.
//!
//! If a reply is missing, the session waits for the fetch, together with all others that need it.
//! It waits once per request, and not for long. If the reply is still missing then, the request
//! goes to the server.
//!
//! Slots with hot keys have no shortcuts ([`crate::engine::routing::route`]), so their requests
//! pass through here. Requests for other slots cost nothing extra.

mod entries;
mod fetch;
mod read;
mod resp2;
mod select;
pub(super) use entries::Cache;
pub(super) use select::{READS_PER_S_MIN, Selected};

use crate::command::{self, CommandId, Route, Split, ids};
use crate::engine::Engine;
use crate::engine::connections::flags::Flags;
use crate::engine::connections::session::{Flow, Session, Stall};
use crate::engine::servers::scripts::runs_script;
use crate::engine::servers::table;
use crate::ids::SessionId;
use crate::resp::{Request, write};
use crate::slots::SLOT_COUNT;
use entries::{Found, Times, WAIT_US_MAX};
use read::Read;

/// The largest reply that is joined from cached ones, in bytes.
const JOINED_BYTES_MAX: usize = 1 << 20;

/// Whether the session's requests can be answered from the cache: it is not in a transaction, does
/// not watch or track keys, and wants replies. Its requests would otherwise count as accesses.
fn reads_plainly(session: &Session) -> bool {
    let special = Flags::REPLY_OFF | Flags::REPLY_SKIP | Flags::NO_TOUCH | Flags::ACTS;
    session.own.is_none() && !session.flags.has(special)
}

impl Engine {
    /// Answers a request with one key, its first argument, if the key is hot. Returns `None` if the
    /// request has to go to its server.
    #[inline(never)]
    pub(super) fn read_hot_key(
        &mut self,
        session: SessionId,
        id: CommandId,
        slot: u16,
        request: &Request<'_>,
    ) -> Option<Flow> {
        let database = self.sessions[session].database;
        let read = if self.reads_master(session, slot) { Read::new(id, request) } else { None };
        let (Some(read), Some(times)) = (read, self.times(session)) else {
            if self.cache.is_hot(database, request.arg(1)) {
                self.pass_cache(session);
            }
            return None;
        };
        match self.cache.find(database, &read, times) {
            Found::Cold => None,
            Found::Missing => self.await_cache(session, &[read], times.known_us),
            Found::Uncached => {
                self.pass_cache(session);
                None
            }
            Found::Reply { reply, is_due } => {
                let target = &mut self.sessions[session];
                let sequence = target.sequence();
                target.reply(&mut self.pool, sequence, reply.bytes(target.protocol));
                self.count_hit(session, sequence, id, request);
                self.after_output(session);
                if is_due {
                    self.renew_reply(database, &read);
                }
                Some(Flow::Next)
            }
        }
    }

    /// Handles a request that does not have exactly one key while there are hot keys. Returns
    /// `None` if it has to go to its servers.
    #[cold]
    pub(super) fn read_hot_keys(
        &mut self,
        session: SessionId,
        id: CommandId,
        request: &Request<'_>,
    ) -> Option<Flow> {
        let may_show = match id.command().route {
            // EXEC calls `pass_cache` when it runs.
            Route::Key | Route::Local(_) | Route::Publish | Route::Unsupported => false,
            Route::Split(Split::Mget) => return self.read_all(session, id, ids::GET, request),
            Route::Split(_) if id == ids::EXISTS => return self.read_all(session, id, id, request),
            Route::Split(_) | Route::Keys | Route::Blocking if !runs_script(id) => {
                self.names_hot_key(session, id, request)
            }
            _ => true,
        };
        if may_show {
            self.pass_cache(session);
        }
        None
    }

    /// Answers MGET or EXISTS, if all keys are hot. `each` is the command for one key.
    fn read_all(
        &mut self,
        session: SessionId,
        id: CommandId,
        each: CommandId,
        request: &Request<'_>,
    ) -> Option<Flow> {
        let database = self.sessions[session].database;
        let keys = (1..request.len()).map(|place| request.arg(place));
        let hot = keys.clone().filter(|key| self.cache.is_hot(database, key)).count();
        if hot == 0 {
            return None;
        }
        let is_served = |key| self.reads_master(session, self.routes.slot(database, key));
        let may_answer = hot == keys.len() && keys.clone().all(is_served);
        let Some(times) = self.times(session).filter(|_| may_answer) else {
            self.pass_cache(session);
            return None;
        };
        let protocol = self.sessions[session].protocol;
        let reads: Vec<Read<'_>> = keys.map(|key| Read::of_key(each, key)).collect();
        let (mut found, mut sum) = (Vec::new(), 0);
        write::array(&mut found, reads.len());
        for read in &reads {
            let (reply, is_due) = match self.cache.find(database, read, times) {
                Found::Reply { reply, is_due } => (reply, is_due),
                Found::Missing => return self.await_cache(session, &reads, times.known_us),
                Found::Cold | Found::Uncached => {
                    self.pass_cache(session);
                    return None;
                }
            };
            sum += i64::from(reply.bytes(protocol) == b":1\r\n");
            found.extend_from_slice(reply.bytes(protocol));
            if found.len() > JOINED_BYTES_MAX {
                self.pass_cache(session);
                return None;
            }
            if is_due {
                self.renew_reply(database, read);
            }
        }
        if id == ids::EXISTS {
            found.clear();
            write::integer(&mut found, sum);
        }
        self.count_hit(session, self.sessions[session].next, id, request);
        self.reply(session, &found);
        Some(Flow::Next)
    }

    /// Whether a request with several keys names a hot one, or may do so.
    fn names_hot_key(&mut self, session: SessionId, id: CommandId, request: &Request<'_>) -> bool {
        let database = self.sessions[session].database;
        let mut places = std::mem::take(&mut self.keys);
        places.clear();
        let found = command::keys(id, request, &mut places);
        // COPY may name another database, and SORT reads the keys of its patterns.
        let named = found.is_err()
            || matches!(id, ids::COPY | ids::SORT | ids::SORT_RO)
            || places.iter().any(|place| self.cache.is_hot(database, request.arg(*place as usize)));
        self.keys = places;
        named
    }

    /// Whether the session's reads in this slot go to its master. If they go to a replica, which
    /// may lag, the cache would show newer data in between. Requests for other slots wait or fail.
    fn reads_master(&self, session: SessionId, slot: u16) -> bool {
        match self.routes.slots[usize::from(slot) % SLOT_COUNT] {
            table::Route::Server { replicas, .. } => {
                replicas == 0 || !self.may_read_replicas(session, true)
            }
            _ => false,
        }
    }

    /// The times that decide whether a reply can be used for a session's next request. `None` if
    /// the request has to go to its server.
    fn times(&mut self, session: SessionId) -> Option<Times> {
        let stale_us = self.settings.hot_keys.as_ref()?.stale_us;
        let (target, now_us) = (&self.sessions[session], self.now_us);
        if !reads_plainly(target) {
            return None;
        }
        let seen_us = self.cache.seen_us(session, target, now_us)?;
        let known_us = seen_us.max(now_us.saturating_sub(stale_us));
        Some(Times { now_us, known_us, due_us: now_us.saturating_sub(stale_us / 2) })
    }

    /// Counts a request that the cache has answered. Its time is that of its wait for the cache.
    fn count_hit(
        &mut self,
        session: SessionId,
        sequence: u32,
        id: CommandId,
        request: &Request<'_>,
    ) {
        self.cache.hits += 1;
        let since_us = self.cache.waited_since(session, sequence);
        let waited_us = since_us.map_or(0, |since_us| self.now_us - since_us);
        let elapsed_us = u32::try_from(waited_us).unwrap_or(u32::MAX - 1);
        let stats = self.command_stats(id);
        stats.calls += 1;
        stats.latency.record(elapsed_us);
        if elapsed_us >= self.settings.slow_us {
            self.on_slow_hit(session, request, elapsed_us);
        }
    }

    /// Records that a session's next request goes to a server and may read or change a hot key.
    #[cold]
    pub(super) fn pass_cache(&mut self, session: SessionId) {
        if !self.cache.is_empty() {
            self.cache.passed(session, self.sessions[session].next);
        }
    }

    /// Makes a session wait until replies have been fetched and all changes up to `known_us` are
    /// known. If they come from several servers, it waits for the last one only. Returns `None` if
    /// this is not possible, or if it has already waited for this request.
    #[cold]
    fn await_cache(
        &mut self,
        session: SessionId,
        reads: &[Read<'_>],
        known_us: u64,
    ) -> Option<Flow> {
        let Session { database, next: sequence, .. } = self.sessions[session];
        let mut awaited = None;
        if self.cache.waited_since(session, sequence).is_none() {
            for read in reads {
                awaited = self.source(database, read.key);
                let Some(source) = awaited else { break };
                self.fetch_if_missing(source, database, read, known_us);
            }
        }
        let Some(source) = awaited else {
            self.pass_cache(session);
            return None;
        };
        self.cache.wait(source, session, sequence, self.now_us);
        self.sessions[session].stall = Stall::Cache;
        let (timer_us, due_us) = (self.backends[source].timer_us, self.now_us + WAIT_US_MAX);
        if timer_us <= self.now_us || timer_us > due_us {
            self.arm(source, due_us);
        }
        Some(Flow::Wait)
    }
}
