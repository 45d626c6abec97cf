//! The clients of the product: they load its data, keep writing, and read everything back.

use crate::cluster::say;
use crate::ledger::{Ledger, Write};
use crate::plan::{Memory, Setup};
use crate::rules::{Checked, PATIENCE, Rule};
use crate::server::MEMORY_BYTES_MAX;
use crate::status::key_in_part;
use crate::values::{Command, Item, Kind, Seen, Shape, command};
use codis_testbed::{Client, Value, encode};
use fastrand::Rng;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{HashSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

/// With its head, such a string fills an allocation of 4 kB.
const STRING_BYTES: usize = 4000;

/// A collection of this size is several times `migration_big_bytes`.
const LARGE_ELEMENTS: usize = 400;

const BATCH_INTERVAL: Duration = Duration::from_millis(50);

/// So about 200 keys expire in each second.
const SESSIONS_PER_BATCH: usize = 10;

/// How many items a pipeline has when the data is loaded or read back. The buffers for more would
/// make a small server evict.
const PIPELINE_ITEMS: usize = 32;

/// One writer per proxy, and what they share.
#[derive(Debug)]
pub(crate) struct Clients {
    setup: Setup,
    proxies: Vec<String>,
    ledger: Mutex<Ledger>,
    paused: AtomicBool,
    /// How many writers may have requests in flight.
    busy: AtomicUsize,
    /// How many batches of the writers have got an error.
    failures: AtomicUsize,
    /// The errors that the history already has.
    errors: Mutex<HashSet<String>>,
}

/// A connection to a proxy that is opened again after it has failed.
#[derive(Debug)]
pub(crate) struct Session {
    address: String,
    client: Option<Client>,
}

impl Session {
    pub(crate) fn to(address: &str) -> Self {
        Self { address: address.to_owned(), client: None }
    }

    pub(crate) fn pipeline(&mut self, commands: &[Command]) -> io::Result<Vec<Value>> {
        let mut client =
            self.client.take().map_or_else(|| Client::try_connect(&self.address), Ok)?;
        client.try_send(
            commands.iter().map(|command| encode(command)).collect::<Vec<_>>().concat(),
        )?;
        let replies = commands.iter().map(|_| client.try_read()).collect::<io::Result<_>>()?;
        self.client = Some(client);
        Ok(replies)
    }

    /// Sends one command. An error reply is an error, too.
    pub(crate) fn call(&mut self, words: &[&str]) -> Result<Value, String> {
        let reply = self.pipeline(&[command(words)]).map_err(|error| error.to_string())?.remove(0);
        reply.error().map_or(Ok(reply), Err)
    }
}

/// Whether a write, or each command of a transaction, has succeeded.
fn has_succeeded(reply: &Value) -> bool {
    match reply {
        Value::Array(replies) => replies.iter().all(|reply| reply.error().is_none()),
        other => other.error().is_none() && !other.is_null(),
    }
}

impl Clients {
    /// Starts the writers, paused. They run until this process ends.
    pub(crate) fn start(setup: &Setup, proxies: Vec<String>, seed: u64) -> Arc<Self> {
        let clients = Arc::new(Self {
            setup: setup.clone(),
            proxies,
            ledger: Mutex::default(),
            paused: AtomicBool::new(true),
            busy: AtomicUsize::new(0),
            failures: AtomicUsize::new(0),
            errors: Mutex::default(),
        });
        for (number, proxy) in (0..).zip(&clients.proxies) {
            let writer = Writer {
                clients: Arc::clone(&clients),
                session: Session::to(proxy),
                rng: Rng::with_seed(seed ^ (number << 32)),
                own: Vec::new(),
                failed: VecDeque::new(),
            };
            spawn(move || writer.run());
        }
        let own = Arc::clone(&clients);
        spawn(move || own.write_sessions(&mut Rng::with_seed(seed)));
        clients
    }

    /// Writes keys that expire soon, and that nobody reads, while the writers run.
    fn write_sessions(&self, rng: &mut Rng) {
        let mut session = Session::to(&self.proxies[0]);
        loop {
            let set = |_| {
                let (key, ms) = (format!("session:{}", rng.u32(..)), rng.u32(50..1500));
                command(&["SET", &key, "x", "PX", &ms.to_string()])
            };
            let sets = Vec::from_iter((0..SESSIONS_PER_BATCH).map(set));
            // The writers count the errors.
            self.unless_paused(|| drop(session.pipeline(&sets)));
        }
    }

    /// Sends a batch unless the writers are paused, and waits until the next one is due.
    fn unless_paused(&self, send: impl FnOnce()) {
        // In this order, so that `are_idle` cannot miss a batch that is about to begin.
        self.busy.fetch_add(1, SeqCst);
        if !self.paused.load(SeqCst) {
            send();
        }
        self.busy.fetch_sub(1, SeqCst);
        sleep(BATCH_INTERVAL);
    }

    pub(crate) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock()
    }

    /// Asks the writers to pause. See [`Clients::are_idle`].
    pub(crate) fn pause(&self) {
        self.paused.store(true, SeqCst);
    }

    /// Whether the writers have paused, with a reply to each request.
    pub(crate) fn are_idle(&self) -> bool {
        self.paused.load(SeqCst) && self.busy.load(SeqCst) == 0
    }

    pub(crate) fn failures(&self) -> usize {
        self.failures.load(SeqCst)
    }

    pub(crate) fn resume(&self) {
        self.errors.lock().clear();
        self.paused.store(false, SeqCst);
    }

    /// Writes an error to the history, once until the writers resume again.
    fn log(&self, error: String) {
        let line = format!("a write fails: {error}");
        if self.errors.lock().insert(error) {
            say(&line);
        }
    }

    fn add(&self, shape: Shape, expires: bool) -> usize {
        let mut ledger = self.ledger();
        let key = format!("key:{}", ledger.entries.len());
        ledger.add(Item { key, shape, expires })
    }

    /// Adds a field to one of a few hashes, which grow large and change while they move.
    fn add_field(&self) -> usize {
        let mut ledger = self.ledger();
        let number = ledger.entries.len();
        let key = key_in_part("hash", number % 3, 3);
        ledger.add(Item { key, shape: Shape::Field(number), expires: false })
    }

    /// Writes or deletes items in one pipeline, and records that. Returns whether each succeeded.
    fn write(&self, session: &mut Session, batch: &[(usize, bool)]) -> io::Result<Vec<bool>> {
        let (mut commands, mut ends) = (Vec::new(), Vec::new());
        for &(index, deletes) in batch {
            let entry = &mut self.ledger().entries[index];
            let version = entry.writes.len();
            entry.writes.push(Write { deletes, sent: Instant::now(), acknowledged: None });
            commands.extend(match deletes {
                true => vec![entry.item.delete()],
                false => entry.item.write(version),
            });
            ends.push((index, version, commands.len() - 1));
        }
        let replies = session.pipeline(&commands).inspect_err(|it| self.log(it.to_string()))?;
        replies.iter().filter_map(Value::error).for_each(|error| self.log(error));
        let mut ledger = self.ledger();
        let record = |(index, version, end): (usize, usize, usize)| {
            let succeeded = has_succeeded(&replies[end]);
            ledger.entries[index].writes[version].acknowledged = succeeded.then(Instant::now);
            succeeded
        };
        Ok(ends.into_iter().map(record).collect())
    }

    fn load(&self, items: &[usize], per_pipeline: usize) {
        let mut session = Session::to(&self.proxies[0]);
        for items in items.chunks(per_pipeline) {
            let batch: Vec<_> = items.iter().map(|&index| (index, false)).collect();
            // A write that fails is in the ledger as such.
            let _ = self.write(&mut session, &batch);
        }
    }

    /// Writes the data that the product has before its history begins.
    pub(crate) fn load_stock(&self) {
        self.load_collections();
        if !self.setup.may_evict(false) {
            self.load(&(0..900).map(|_| self.add_field()).collect::<Vec<_>>(), PIPELINE_ITEMS);
        }
        let bytes_per_group = match self.setup.memory {
            Memory::Roomy => 4 << 20,
            Memory::Tight => MEMORY_BYTES_MAX / 3,
            Memory::Full => MEMORY_BYTES_MAX * 5 / 6,
        };
        let count = self.setup.groups.len() * bytes_per_group / STRING_BYTES;
        let add = |number: usize| self.add(Shape::String(STRING_BYTES), !number.is_multiple_of(4));
        self.load(&(0..count).map(add).collect::<Vec<_>>(), PIPELINE_ITEMS);
    }

    /// Writes small and large keys of each type, with and without a time to live.
    pub(crate) fn load_collections(&self) {
        let mut items = Vec::new();
        for expires in [false, true] {
            for kind in [Kind::Hash, Kind::List, Kind::Set, Kind::SortedSet, Kind::Stream] {
                let add = |count| self.add(Shape::Collection(kind, count), expires);
                items.extend([5, LARGE_ELEMENTS].map(add));
            }
            items.push(self.add(Shape::String(100_000), expires));
        }
        self.load(&items, 1);
    }

    /// Reads every item that has an acknowledged write. The writers must be idle.
    pub(crate) fn read_back(&self, proxy: usize) -> Checked<Vec<(usize, Seen)>> {
        self.read_back_at(&self.proxies[proxy])
    }

    /// The same through any proxy.
    pub(crate) fn read_back_at(&self, proxy: &str) -> Checked<Vec<(usize, Seen)>> {
        let ledger = self.ledger();
        let owed = ledger.entries.iter().enumerate().filter(|(_, entry)| entry.is_owed());
        let owed: Vec<(usize, &Item)> = owed.map(|(index, entry)| (index, &entry.item)).collect();
        let (mut session, mut seen) = (Session::to(proxy), Vec::new());
        for items in owed.chunks(PIPELINE_ITEMS) {
            let reads: Vec<Vec<Command>> = items.iter().map(|(_, item)| item.read()).collect();
            let replies = read_patiently(&mut session, &reads.concat())?;
            let mut rest = &replies[..];
            for ((index, item), commands) in items.iter().zip(&reads) {
                let (its, others) = rest.split_at(commands.len());
                seen.push((*index, item.recognise(its)));
                rest = others;
            }
        }
        Ok(seen)
    }
}

/// Repeats reads until they fail for no other reason than the state of their keys.
pub(crate) fn read_patiently(session: &mut Session, commands: &[Command]) -> Checked<Vec<Value>> {
    let is_about_key =
        |error: &String| error.starts_with("NOGROUP") || error.starts_with("WRONGTYPE");
    let began = Instant::now();
    loop {
        let failure = match session.pipeline(commands) {
            Ok(replies) => match replies.iter().filter_map(Value::error).find(|e| !is_about_key(e))
            {
                Some(error) => error,
                None => return Ok(replies),
            },
            Err(error) => error.to_string(),
        };
        if began.elapsed() > PATIENCE {
            return Err(Rule::Heals.broken(format!("keys cannot be read: {failure}")));
        }
        sleep(Duration::from_millis(200));
    }
}

/// A client that adds, overwrites and deletes items, and tries again after an error.
struct Writer {
    clients: Arc<Clients>,
    session: Session,
    rng: Rng,
    /// The items that it has written on its current connection. Only their writes have an order.
    own: Vec<usize>,
    /// Those of them whose last write has failed, the oldest first.
    failed: VecDeque<usize>,
}

impl Writer {
    fn run(mut self) {
        let clients = Arc::clone(&self.clients);
        loop {
            clients.unless_paused(|| self.write_batch());
        }
    }

    fn write_batch(&mut self) {
        let setup = &self.clients.setup;
        let mut new = vec![self.clients.add(Shape::String(50), self.rng.bool())];
        if !setup.may_evict(false) {
            new.push(self.clients.add_field());
        }
        if setup.memory == Memory::Full {
            // About 300 kB per second and group, which the slowest link carries with ease.
            let add = |_| self.clients.add(Shape::String(STRING_BYTES), true);
            new.extend((0..2 * setup.groups.len()).map(add));
        }
        let mut batch: Vec<(usize, bool)> = new.iter().map(|&index| (index, false)).collect();
        if !self.own.is_empty() {
            batch.push((self.own[self.rng.usize(..self.own.len())], self.rng.u8(..4) == 0));
        }
        let retries = self.failed.len().min(8);
        batch.extend(self.failed.drain(..retries).map(|index| (index, false)));
        self.own.extend(new);
        let written = self.clients.write(&mut self.session, &batch);
        let has_failed = !written.as_ref().is_ok_and(|results| results.iter().all(|it| *it));
        self.clients.failures.fetch_add(usize::from(has_failed), SeqCst);
        match written {
            Ok(results) => {
                let failed = batch.iter().zip(results).filter(|(_, succeeded)| !succeeded);
                self.failed.extend(failed.map(|((index, _), _)| index));
            }
            Err(_) => {
                self.own.clear();
                self.failed.clear();
            }
        }
        // Reads make the clients' keys more popular than keys that are only written.
        if setup.policy == "allkeys-lfu" {
            let read =
                |&(index, _): &(usize, bool)| self.clients.ledger().entries[index].item.read();
            let reads: Vec<Command> = batch.iter().flat_map(read).collect();
            if self.session.pipeline(&reads).is_err() {
                self.own.clear();
                self.failed.clear();
            }
        }
    }
}
