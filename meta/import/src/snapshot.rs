//! Copies a snapshot: many keys at a time, over several connections, because no key occurs twice.

use crate::functions;
use crate::lane::Lane;
use crate::large::{Large, is_large};
use crate::write::{Existing, Item, VALUE_BYTES_MAX, may_write, too_large, write, wrote_large};
use crate::{ImportError, Result, Share, Shared};
use codis_replication::rdb::{Event, Key, Kind};
use codis_replication::{payload, rewrite};
use std::mem;
use std::sync::Arc;
use tokio::task::JoinSet;

/// The number of connections for writing.
const LANES: usize = 4;
/// The maximum number of keys in a batch.
const BATCH_KEYS: usize = 512;
/// The maximum size of a batch, unless a single value is larger.
const BATCH_BYTES: usize = 1 << 20;
/// A batch larger than this is written while no other one is.
const LARGE_BYTES: usize = 32 << 20;

/// Receives the events of a snapshot, and writes its keys.
#[derive(Debug)]
pub(crate) struct Snapshot {
    shared: Arc<Shared>,
    /// The only database that is copied.
    only: Option<u64>,
    /// The only keys that are copied.
    pub(crate) share: Option<Share>,
    existing: Existing,
    /// Changes the times of fields.
    pub(crate) field_time: Option<fn(u64) -> u64>,
    /// The number of its source, in an import from servers.
    pub(crate) source: usize,
    idle: Vec<Lane>,
    at_work: JoinSet<(Lane, Result<()>)>,
    /// The key whose value is being read.
    open: Option<(Kind, u64, Item)>,
    /// That key, once it has turned out to be large.
    large: Option<Pieces>,
    batch: Vec<Item>,
    /// The target database of the batch.
    database: u64,
    /// A key for another database, which completes the batch.
    next: Option<(u64, Item)>,
    bytes: usize,
    functions: Vec<Vec<u8>>,
}

/// A key that is written while it is read.
#[derive(Debug)]
struct Pieces {
    large: Large,
    /// How much of its value had arrived when it was last written.
    written: u64,
    /// All of it has arrived.
    is_whole: bool,
}

impl Snapshot {
    pub(crate) fn new(shared: Arc<Shared>, only: Option<u64>, existing: Existing) -> Self {
        let idle = (0..LANES).map(|number| Lane::new(shared.proxies.clone(), number)).collect();
        Self {
            shared,
            only,
            share: None,
            existing,
            field_time: None,
            source: 0,
            large: None,
            idle,
            at_work: JoinSet::new(),
            open: None,
            batch: Vec::new(),
            database: 0,
            next: None,
            bytes: 0,
            functions: Vec::new(),
        }
    }

    /// Processes an event. After that, [`Self::is_full`] must be checked.
    pub(crate) fn take(&mut self, event: Event<'_>) {
        match event {
            Event::Key(key) => {
                let database = self.shared.scope.database(key.database);
                // An earlier attempt may have found that the target has a key of its own.
                let is_meant = self.only.is_none_or(|only| only == key.database)
                    && self.shared.scope.takes(key.name)
                    && self.share.as_ref().is_none_or(|share| share.has(key.name))
                    && !self.shared.is_skipped(database, key.name);
                if let Some(owners) = self.shared.owners.get().filter(|_| is_meant) {
                    owners.claim(self.source, database, key.name).for_each(drop);
                }
                if is_meant {
                    self.take_key(database, key);
                }
            }
            Event::Value { bytes, last } => self.value(bytes, last),
            Event::Function(code) => self.functions.push(code.to_vec()),
            Event::ModuleData(module) => self.shared.progress.trouble(format!(
                "module '{module}' has data outside of its keys, which no command can copy: only \
                 its keys are copied"
            )),
            Event::Aux { .. } | Event::Size { .. } | Event::End => {}
        }
    }

    /// Begins a key for this database of the target, whatever the scope is.
    pub(crate) fn take_key(&mut self, database: u64, key: Key<'_>) {
        let frequency = key.frequency.map(|number| (&b"FREQ"[..], u64::from(number)));
        let usage = frequency.or_else(|| key.idle_s.map(|seconds| (&b"IDLETIME"[..], seconds)));
        if key.has_metadata {
            let name = key.name.escape_ascii();
            self.shared.progress.trouble(format!(
                "a module has data about key '{name}' of database {database}: only its value is \
                 copied"
            ));
        }
        let item = Item {
            name: key.name.to_vec(),
            payload: Some(vec![key.kind.code]),
            from: key.kind.flavour,
            expires_at_ms: key.expires_at_ms,
            usage,
        };
        self.open = Some((key.kind, database, item));
    }

    fn value(&mut self, bytes: &[u8], last: bool) {
        if let Some(pieces) = &mut self.large {
            pieces.large.feed(bytes);
            pieces.is_whole = last;
        }
        let Some((kind, database, item)) = &mut self.open else {
            return;
        };
        let size = item.payload.as_ref().map_or(0, Vec::len) + bytes.len();
        let field_time = self.field_time.unwrap_or(|time| time);
        if is_large(*kind, size)
            && let Some(mut large) = Large::new(*database, item, *kind, field_time)
        {
            // The payload begins with the type.
            item.payload.iter().for_each(|payload| large.feed(&payload[1..]));
            large.feed(bytes);
            (self.open, self.large) = (None, Some(Pieces { large, written: 0, is_whole: last }));
            return;
        }
        if size > VALUE_BYTES_MAX {
            too_large(&self.shared, *database, kind.name(), &item.name);
            self.open = None;
            return;
        }
        let payload = item.payload.get_or_insert_default();
        payload.extend_from_slice(bytes);
        if last {
            let change = |time| rewrite::with_field_times(*kind, &payload[1..], time);
            match self.field_time.and_then(change) {
                Some((kind, value)) => *payload = payload::seal(kind, &value),
                None => payload::finish(*kind, payload),
            }
            if let Some((_, database, item)) = self.open.take() {
                self.add(database, item);
            }
        }
    }

    fn add(&mut self, database: u64, item: Item) {
        if database != self.database && !self.batch.is_empty() {
            self.next = Some((database, item));
            return;
        }
        self.database = database;
        self.bytes += item.payload.as_ref().map_or(0, Vec::len);
        self.batch.push(item);
    }

    /// Whether [`Self::flush`] must be called before the next event.
    pub(crate) fn is_full(&self) -> bool {
        self.batch.len() >= BATCH_KEYS
            || self.bytes >= BATCH_BYTES
            || self.next.is_some()
            || !self.functions.is_empty()
            || self
                .large
                .as_ref()
                .is_some_and(|it| it.is_whole || it.large.bytes - it.written >= BATCH_BYTES as u64)
    }

    /// Sends the gathered keys as soon as a connection is free.
    pub(crate) async fn flush(&mut self) -> Result<()> {
        for code in mem::take(&mut self.functions) {
            let mut lane = self.free_lane().await?;
            functions::load(&mut lane, &self.shared, &code).await?;
            self.idle.push(lane);
        }
        if let Some(pieces) = self.large.take() {
            let mut lane = self.free_lane().await?;
            self.large = self.write_pieces(&mut lane, pieces).await?;
            self.idle.push(lane);
        }
        if self.bytes > LARGE_BYTES {
            // One at a time, because each needs twice its size in memory.
            while let Some(done) = self.at_work.join_next().await {
                self.idle.push(ended(done)?);
            }
        }
        if !self.batch.is_empty() {
            let mut lane = self.free_lane().await?;
            let (shared, database, existing) = (self.shared.clone(), self.database, self.existing);
            let items = mem::take(&mut self.batch);
            self.bytes = 0;
            self.at_work.spawn(async move {
                let written = write(&mut lane, &shared, database, items, existing).await;
                (lane, written)
            });
        }
        if let Some((database, item)) = self.next.take() {
            self.add(database, item);
        }
        Ok(())
    }

    /// Writes what has arrived of a large key. Returns it unless that was the end of it.
    async fn write_pieces(&self, lane: &mut Lane, pieces: Pieces) -> Result<Option<Pieces>> {
        let Pieces { mut large, written, is_whole } = pieces;
        let (database, name) = (large.database, large.item.name.clone());
        if written == 0 && !may_write(lane, &self.shared, (database, &name), self.existing).await? {
            return Ok(None);
        }
        let result = match large.write(lane).await? {
            Ok(()) if is_whole => large.finish(lane).await?,
            Ok(()) => return Ok(Some(Pieces { written: large.bytes, large, is_whole })),
            refused => refused,
        };
        large.item.note(&self.shared, database, Some(large.kind));
        let about = (large.kind.name(), large.bytes);
        wrote_large(lane, &self.shared, (database, &name), about, result).await.map(|()| None)
    }

    /// Sends everything, and waits until it is written.
    pub(crate) async fn finish(mut self) -> Result<()> {
        while !self.batch.is_empty() || !self.functions.is_empty() {
            self.flush().await?;
        }
        while let Some(done) = self.at_work.join_next().await {
            ended(done)?;
        }
        Ok(())
    }

    async fn free_lane(&mut self) -> Result<Lane> {
        if let Some(lane) = self.idle.pop() {
            return Ok(lane);
        }
        match self.at_work.join_next().await {
            Some(done) => ended(done),
            None => Ok(Lane::new(self.shared.proxies.clone(), 0)),
        }
    }
}

fn ended(done: Result<(Lane, Result<()>), tokio::task::JoinError>) -> Result<Lane> {
    let (lane, written) = done.map_err(|error| ImportError::Target(error.to_string()))?;
    written.map(|()| lane)
}
