//! Fetches replies for the cache.
//!
//! The requests go to the shard's lookout connection ([`crate::engine::core::servers::lookout`]),
//! on which the server tracks keys. Each read comes after a PTTL of its key. The server tracks the
//! key from then on, so a change between the two replies is reported between them.

use super::Cache;
use super::asked::{Asked, Fetch};
use super::entries::REPLY_BYTES_MAX;
use super::read::Read;
use crate::command::{CommandId, ids};
use crate::engine::core::servers::table::Route;
use crate::engine::core::{Core, Kind, Stall, State};
use crate::ids::BackendId;
use crate::resp::{encode, write};

impl Cache {
    /// The connection to fetch a hot key's replies on, if it is ready. It is made on first use.
    /// `None` also for a server that does not support tracking.
    pub(super) fn source(
        &mut self,
        core: &mut Core,
        database: u16,
        key: &[u8],
    ) -> Option<BackendId> {
        let slot = core.routes.slot(database, key);
        let Route::Server { master, .. } = core.routes.slots[usize::from(slot)] else {
            return None;
        };
        let source = core.lookout(master, database)?;
        if core.backends[source].state == State::Idle {
            core.connect(source);
        }
        let is_ready = core.backends[source].state == State::Ready
            && !core.is_full(source)
            && !self.is_late(source, core.now_us);
        if is_ready {
            self.set_source(database, key, source);
        }
        is_ready.then_some(source)
    }

    /// Fetches a reply, unless it is there or on its way. Makes sure that changes up to `known_us`
    /// become known.
    pub(super) fn fetch_if_missing(
        &mut self,
        core: &mut Core,
        source: BackendId,
        database: u16,
        read: &Read<'_>,
        known_us: u64,
    ) {
        if !self.has_reply(database, read, core.now_us) && !self.is_fetching(source, database, read)
        {
            self.fetch(core, source, database, read);
        }
        if self.must_ask(source, known_us) {
            self.ask_source(core, source, ids::PING, b"*1\r\n$4\r\nPING\r\n", Asked::Ping);
        }
    }

    /// Fetches a reply again before it is too old, and shows that its connection still works.
    #[cold]
    pub(super) fn renew_reply(&mut self, core: &mut Core, database: u16, read: &Read<'_>) {
        let Some(source) = self.source_of(database, read.key) else { return };
        if core.backends.get(source).is_none_or(|target| target.state != State::Ready) {
            return;
        }
        match self.take_renewal(database, read, core.now_us) {
            true => self.fetch(core, source, database, read),
            false => self.ask_source(core, source, ids::PING, b"*1\r\n$4\r\nPING\r\n", Asked::Ping),
        }
    }

    fn fetch(&mut self, core: &mut Core, source: BackendId, database: u16, read: &Read<'_>) {
        let expiry = encode::request(&[b"PTTL", read.key]);
        self.ask_source(core, source, ids::PTTL, &expiry, Asked::Expiry);
        let fetch = Asked::Reply(Fetch::new(database, read));
        self.ask_source(core, source, read.command, &read.request(), fetch);
        self.count_fetch(database, read.key);
    }

    fn ask_source(
        &mut self,
        core: &mut Core,
        source: BackendId,
        command: CommandId,
        request: &[u8],
        asked: Asked,
    ) {
        self.ask(source, asked, core.now_us);
        core.ask(source, command, Kind::Cache, request);
    }

    /// Handles the reply to a request of the cache. It is empty if it was too large.
    #[cold]
    pub(crate) fn on_fetched(&mut self, core: &mut Core, source: BackendId, reply: &[u8]) {
        if let Some(fetch) = self.on_reply(source, reply) {
            let mut request = Vec::new();
            let fields = fetch.fields().unwrap_or_default();
            let count = fields.len().to_string();
            let start: [&[u8]; 4] = [b"HPTTL", &fetch.key, b"FIELDS", count.as_bytes()];
            write::request(&mut request, &[&start[..], &fields].concat());
            self.ask_source(core, source, ids::HPTTL, &request, Asked::Fields(fetch));
        }
        let ready = self.take_ready(source, core.now_us);
        core.wake(ready, Stall::Cache);
    }

    /// Resumes the sessions that have waited long enough.
    pub(crate) fn end_late_waits(&mut self, core: &mut Core) {
        let late = self.take_late(core.now_us);
        core.wake(late, Stall::Cache);
    }

    /// Handles the loss of a connection that replies may have been fetched on.
    #[cold]
    pub(crate) fn on_source_lost(&mut self, core: &mut Core, source: BackendId) {
        let waiting = self.remove_source(source);
        core.wake(waiting, Stall::Cache);
    }

    /// Applies a new topology. Replies from servers that no longer have the key's slot are removed.
    pub(crate) fn on_topology(&mut self, core: &mut Core) {
        let (routes, backends) = (&core.routes, &core.backends);
        self.retain(|database, key, entry| {
            entry.slot = routes.slot(database, key);
            let server = entry.source.and_then(|source| backends.get(source));
            let stays = match routes.newest(usize::from(entry.slot)) {
                Route::Server { master, .. } => {
                    server.is_some_and(|server| !server.retired && server.server == master)
                }
                // Another server may have the slot for a while before it returns.
                Route::Parked | Route::Offline | Route::Moving => false,
            };
            if !stays {
                entry.forget();
                entry.source = None;
            }
            true
        });
        core.routes.checked = self.slots();
    }
}

/// Handles a piece of such a reply. A reply that is too large to be cached is dropped.
#[cold]
pub(crate) fn on_piece(core: &mut Core, source: BackendId, piece: &[u8]) {
    let target = &mut core.backends[source];
    if !target.reply.streaming && target.reply.partial.len() + piece.len() <= REPLY_BYTES_MAX {
        target.reply.partial.extend_from_slice(piece);
    } else {
        target.reply.partial = Vec::new();
        target.reply.streaming = true;
    }
}
