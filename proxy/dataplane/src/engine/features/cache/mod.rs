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
//! Slots with hot keys have no shortcuts ([`crate::engine::core::routing::route`]), so their
//! requests pass through here. Requests for other slots cost nothing extra.

mod asked;
mod entries;
mod fetch;
mod read;
mod resp2;
mod select;
pub(crate) use entries::Cache;
pub(crate) use select::{READS_PER_S_MIN, Selected};

use crate::command::{self, CommandId, Route, Split, ids};
use crate::engine::core::servers::table;
use crate::engine::core::{Call, Core, Event, Flags, Flow, Session, Stall, runs_script};
use crate::ids::SessionId;
use crate::resp::write;
use crate::slots::SLOT_COUNT;
use entries::{Found, Times};
pub(crate) use fetch::on_piece;
use read::Read;

/// The largest reply that is joined from cached ones, in bytes.
const JOINED_BYTES_MAX: usize = 1 << 20;

/// Whether the session's requests can be answered from the cache: it is not in a transaction, does
/// not watch or track keys, and wants replies. Its requests would otherwise count as accesses.
fn reads_plainly(session: &Session) -> bool {
    let special = Flags::REPLY_OFF | Flags::REPLY_SKIP | Flags::NO_TOUCH | Flags::AS_USER;
    !session.has_state() && !session.flags.intersects(special)
}

impl Cache {
    /// Answers a request with one key, its first argument, if the key is hot. Returns `None` if the
    /// request has to go to its server.
    #[inline(never)]
    pub(crate) fn read_hot_key(
        &mut self,
        core: &mut Core,
        call: Call<'_>,
        slot: u16,
    ) -> Option<Flow> {
        let Call { session, id, request } = call;
        let database = core.sessions[session].database;
        let read = if reads_master(core, session, slot) { Read::new(id, request) } else { None };
        let (Some(read), Some(times)) = (read, self.times(core, session)) else {
            if self.is_hot(database, request.arg(1)) {
                self.pass_cache(core, session);
            }
            return None;
        };
        match self.find(database, &read, times) {
            Found::Cold => None,
            Found::Missing => self.await_cache(core, session, &[read], times.known_us),
            Found::Uncached => {
                self.pass_cache(core, session);
                None
            }
            Found::Reply { reply, is_due } => {
                let target = &mut core.sessions[session];
                let sequence = target.sequence();
                target.reply(&mut core.pool, sequence, reply.bytes(target.protocol));
                self.count_hit(core, call, sequence);
                core.after_output(session);
                if is_due {
                    self.renew_reply(core, database, &read);
                }
                Some(Flow::Next)
            }
        }
    }

    /// Handles a request that does not have exactly one key while there are hot keys. Returns
    /// `None` if it has to go to its servers.
    #[cold]
    pub(crate) fn read_hot_keys(&mut self, core: &mut Core, call: Call<'_>) -> Option<Flow> {
        let Call { session, id, .. } = call;
        let may_show = match id.command().route {
            // EXEC calls `pass_cache` when it runs.
            Route::Key | Route::Local(_) | Route::Publish | Route::Unsupported => false,
            Route::Split(Split::Mget) => {
                return self.read_all(core, call, ids::GET);
            }
            Route::Split(_) if id == ids::EXISTS => {
                return self.read_all(core, call, id);
            }
            Route::Split(_) | Route::Keys | Route::Blocking if !runs_script(id) => {
                self.names_hot_key(core, call)
            }
            _ => true,
        };
        if may_show {
            self.pass_cache(core, session);
        }
        None
    }

    /// Answers MGET or EXISTS, if all keys are hot. `each` is the command for one key.
    fn read_all(&mut self, core: &mut Core, call: Call<'_>, each: CommandId) -> Option<Flow> {
        let Call { session, id, request } = call;
        let database = core.sessions[session].database;
        let keys = (1..request.len()).map(|place| request.arg(place));
        let hot = keys.clone().filter(|key| self.is_hot(database, key)).count();
        if hot == 0 {
            return None;
        }
        let is_served = |key| reads_master(core, session, core.routes.slot(database, key));
        let may_answer = hot == keys.len() && keys.clone().all(is_served);
        let Some(times) = self.times(core, session).filter(|_| may_answer) else {
            self.pass_cache(core, session);
            return None;
        };
        let protocol = core.sessions[session].protocol;
        let reads: Vec<Read<'_>> = keys.map(|key| Read::of_key(each, key)).collect();
        let (mut found, mut sum) = (Vec::new(), 0);
        write::array(&mut found, reads.len());
        for read in &reads {
            let (reply, is_due) = match self.find(database, read, times) {
                Found::Reply { reply, is_due } => (reply, is_due),
                Found::Missing => return self.await_cache(core, session, &reads, times.known_us),
                Found::Cold | Found::Uncached => {
                    self.pass_cache(core, session);
                    return None;
                }
            };
            sum += i64::from(reply.bytes(protocol) == b":1\r\n");
            found.extend_from_slice(reply.bytes(protocol));
            if found.len() > JOINED_BYTES_MAX {
                self.pass_cache(core, session);
                return None;
            }
            if is_due {
                self.renew_reply(core, database, read);
            }
        }
        if id == ids::EXISTS {
            found.clear();
            write::integer(&mut found, sum);
        }
        self.count_hit(core, call, core.sessions[session].next);
        core.reply(session, &found);
        Some(Flow::Next)
    }

    /// Whether a request with several keys names a hot one, or may do so.
    fn names_hot_key(&self, core: &mut Core, call: Call<'_>) -> bool {
        let Call { session, id, request } = call;
        let database = core.sessions[session].database;
        let mut places = std::mem::take(&mut core.keys);
        places.clear();
        let found = command::keys(id, request, &mut places);
        // COPY may name another database, and SORT reads the keys of its patterns.
        let named = found.is_err()
            || matches!(id, ids::COPY | ids::SORT | ids::SORT_RO)
            || places.iter().any(|place| self.is_hot(database, request.arg(*place as usize)));
        core.keys = places;
        named
    }

    /// The times that decide whether a reply can be used for a session's next request. `None` if
    /// the request has to go to its server.
    fn times(&mut self, core: &Core, session: SessionId) -> Option<Times> {
        let stale_us = core.settings.hot_keys.as_ref()?.stale_us;
        let (target, now_us) = (&core.sessions[session], core.now_us);
        if !reads_plainly(target) {
            return None;
        }
        let seen_us = self.seen_us(session, target, now_us)?;
        let known_us = seen_us.max(now_us.saturating_sub(stale_us));
        Some(Times { now_us, known_us, due_us: now_us.saturating_sub(stale_us / 2) })
    }

    /// Counts a request that the cache has answered. Its time is that of its wait for the cache.
    fn count_hit(&mut self, core: &mut Core, call: Call<'_>, sequence: u32) {
        let Call { session, id, request } = call;
        self.hits += 1;
        let since_us = self.waited_since(session, sequence);
        let waited_us = since_us.map_or(0, |since_us| core.now_us - since_us);
        let elapsed_us = u32::try_from(waited_us).unwrap_or(u32::MAX - 1);
        let stats = core.command_stats(id);
        stats.calls += 1;
        stats.latency.record(elapsed_us);
        if elapsed_us >= core.settings.slow_us {
            core.emit(Event::SlowHit { session, request: request.bytes.to_vec(), elapsed_us });
        }
    }

    /// Records that a session's next request goes to a server and may read or change a hot key.
    #[cold]
    pub(crate) fn pass_cache(&mut self, core: &Core, session: SessionId) {
        if !self.is_empty() {
            self.passed(session, core.sessions[session].next);
        }
    }

    /// Makes a session wait until replies have been fetched and all changes up to `known_us` are
    /// known. If they come from several servers, it waits for the last one only. Returns `None` if
    /// this is not possible, or if it has already waited for this request.
    #[cold]
    fn await_cache(
        &mut self,
        core: &mut Core,
        session: SessionId,
        reads: &[Read<'_>],
        known_us: u64,
    ) -> Option<Flow> {
        let Session { database, next: sequence, .. } = core.sessions[session];
        let mut awaited = None;
        if self.waited_since(session, sequence).is_none() {
            for read in reads {
                awaited = self.source(core, database, read.key);
                let Some(source) = awaited else { break };
                self.fetch_if_missing(core, source, database, read, known_us);
            }
        }
        let Some(source) = awaited else {
            self.pass_cache(core, session);
            return None;
        };
        self.wait(source, session, sequence, core.now_us);
        core.sessions[session].stall = Stall::Cache;
        Some(Flow::Wait)
    }
}

/// Whether the session's reads in this slot go to its master. If they go to a replica, which
/// may lag, the cache would show newer data in between. Requests for other slots wait or fail.
fn reads_master(core: &Core, session: SessionId, slot: u16) -> bool {
    match core.routes.slots[usize::from(slot) % SLOT_COUNT] {
        table::Route::Server { replicas, .. } => {
            replicas == 0 || !core.may_read_replicas(session, true)
        }
        _ => false,
    }
}
