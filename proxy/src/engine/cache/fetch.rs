//! Fetches replies for the cache.
//!
//! The requests go to the shard's lookout connection ([`crate::engine::servers::lookout`]), on
//! which the server tracks keys. Each read comes after a PTTL of its key. The server tracks the key
//! from then on, so a change between the two replies is reported between them.

use super::entries::{Asked, Fetch, REPLY_BYTES_MAX};
use super::read::Read;
use crate::command::{CommandId, ids};
use crate::engine::Engine;
use crate::engine::connections::backend::{Body, State};
use crate::engine::connections::in_flight::InFlight;
use crate::engine::connections::session::Stall;
use crate::engine::servers::table::Route;
use crate::ids::BackendId;
use crate::resp::write;

impl Engine {
    /// The connection to fetch a hot key's replies on, if it is ready. It is made on first use.
    /// `None` also for a server that does not support tracking, or whose replicas have to confirm
    /// writes.
    pub(super) fn source(&mut self, database: u16, key: &[u8]) -> Option<BackendId> {
        let slot = self.routes.slot(database, key);
        let Route::Server { master, .. } = self.routes.slots[usize::from(slot)] else {
            return None;
        };
        if self.routes.servers[usize::from(master)].write_acks.replicas > 0 {
            return None;
        }
        let source = self.lookout(master, database)?;
        if self.backends[source].state == State::Idle {
            self.connect(source);
        }
        let is_ready = self.backends[source].state == State::Ready
            && !self.is_full(source)
            && !self.cache.is_late(source, self.now_us);
        if is_ready {
            self.cache.set_source(database, key, source);
        }
        is_ready.then_some(source)
    }

    /// Fetches a reply, unless it is there or on its way. Makes sure that changes up to `known_us`
    /// become known.
    pub(super) fn fetch_if_missing(
        &mut self,
        source: BackendId,
        database: u16,
        read: &Read<'_>,
        known_us: u64,
    ) {
        if !self.cache.has_reply(database, read, self.now_us)
            && !self.cache.is_fetching(source, database, read)
        {
            self.fetch(source, database, read);
        }
        if self.cache.must_ask(source, known_us) {
            self.ask_source(source, ids::PING, b"*1\r\n$4\r\nPING\r\n", Asked::Ping);
        }
    }

    /// Fetches a reply again before it is too old, and shows that its connection still works.
    #[cold]
    pub(super) fn renew_reply(&mut self, database: u16, read: &Read<'_>) {
        let Some(source) = self.cache.source_of(database, read.key) else { return };
        if self.backends.get(source).is_none_or(|target| target.state != State::Ready) {
            return;
        }
        match self.cache.take_renewal(database, read, self.now_us) {
            true => self.fetch(source, database, read),
            false => self.ask_source(source, ids::PING, b"*1\r\n$4\r\nPING\r\n", Asked::Ping),
        }
    }

    fn fetch(&mut self, source: BackendId, database: u16, read: &Read<'_>) {
        let mut expiry = Vec::new();
        write::request(&mut expiry, &[b"PTTL", read.key]);
        self.ask_source(source, ids::PTTL, &expiry, Asked::Expiry);
        let fetch = Asked::Reply(Fetch::new(database, read));
        self.ask_source(source, read.command, &read.request(), fetch);
        self.cache.count_fetch(database, read.key);
    }

    fn ask_source(&mut self, source: BackendId, command: CommandId, request: &[u8], asked: Asked) {
        let entry = InFlight::cache(command, self.now_us);
        self.cache.ask(source, asked, self.now_us);
        self.push(source, entry, Body::Copy(request));
    }

    /// Handles the reply to a request of the cache. It is empty if it was too large.
    #[cold]
    pub(in crate::engine) fn on_cache_reply(&mut self, source: BackendId, reply: &[u8]) {
        if let Some(fetch) = self.cache.on_reply(source, reply) {
            let mut request = Vec::new();
            let fields = fetch.fields().unwrap_or_default();
            let count = fields.len().to_string();
            let start: [&[u8]; 4] = [b"HPTTL", &fetch.key, b"FIELDS", count.as_bytes()];
            write::request(&mut request, &[&start[..], &fields].concat());
            self.ask_source(source, ids::HPTTL, &request, Asked::Fields(fetch));
        }
        self.end_cache_waits(source);
    }

    /// Resumes the sessions whose wait for a connection is over.
    pub(in crate::engine) fn end_cache_waits(&mut self, source: BackendId) {
        let ready = self.cache.take_ready(source, self.now_us);
        self.wake(ready, Stall::Cache);
    }

    /// Handles a piece of such a reply. A reply that is too large to be cached is dropped.
    #[cold]
    pub(in crate::engine) fn on_cache_piece(&mut self, source: BackendId, piece: &[u8]) {
        let target = &mut self.backends[source];
        if !target.streaming && target.partial.len() + piece.len() <= REPLY_BYTES_MAX {
            target.partial.extend_from_slice(piece);
        } else {
            target.partial = Vec::new();
            target.streaming = true;
        }
    }

    /// Handles the loss of a connection that replies may have been fetched on.
    #[cold]
    pub(in crate::engine) fn on_cache_source_lost(&mut self, source: BackendId) {
        let waiting = self.cache.remove_source(source);
        self.wake(waiting, Stall::Cache);
    }

    /// Applies a new topology. Replies from servers that no longer have the key's slot are removed.
    pub(in crate::engine) fn keep_cache_true(&mut self) {
        let Self { cache, routes, backends, .. } = self;
        cache.retain(|database, key, entry| {
            entry.slot = routes.slot(database, key);
            let server = entry.source.and_then(|source| backends.get(source));
            let stays = match routes.newest(usize::from(entry.slot)) {
                Route::Server { master, .. } => {
                    routes.servers[usize::from(master)].write_acks.replicas == 0
                        && server.is_some_and(|server| !server.retired && server.server == master)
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
    }
}
