//! Reads the first copy of the keys from a snapshot of the source.
//!
//! A forked process of the server sends all its keys, as for a new replica. That costs the server's
//! own thread hardly anything, and both sides a fraction of SCAN, DUMP and RESTORE.
//! [`super::begin`] chooses the server.
//!
//! The snapshot is older than what the replication stream reports. So keys that were written to are
//! skipped here: they are copied from the source itself. They are remembered by a hash, which needs
//! little memory, however many there are. If another key has the same hash, it is also copied from
//! the source.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use codis_replication::{Event, Key, Kind, LinkEvent, payload};

use super::super::destinations::Destinations;
use super::super::keys::Named;
use super::super::plan::Rules;
use super::super::usage::Usage;
use super::batch::Batch;
use codis_client::{Connection, FollowError, Follower, Net, Value};

/// The longest time to wait for keys in one step.
const FILL_MAX: Duration = Duration::from_millis(5);

/// How long to wait for a server that sends nothing. A real replica that hangs can stop it for 60 s
/// (`repl-timeout`), because both get the same snapshot.
pub(super) const SILENT_MAX: Duration = Duration::from_secs(180);

/// How often the source's clock is read. Expiry times in a snapshot refer to it.
const CLOCK_EVERY: Duration = Duration::from_millis(100);

/// The size of [`Written`] in bits: 8 MB, of which the kernel provides only the used pages.
const WRITTEN_BITS: usize = 1 << 26;

/// The result of a step.
#[derive(Default)]
pub(super) struct Part {
    /// Keys that expire or have expired, each after its time to live in ms.
    pub(super) expiring: Vec<(u64, Named)>,
    /// By group and database.
    pub(super) batches: BTreeMap<(u32, u32), Batch>,
    /// Keys that must be copied from the source: those that are large or incomplete here, and those
    /// that were written to.
    pub(super) skipped: Vec<Named>,
    pub(super) written: Vec<Named>,
    /// How many keys were read, and how many of them move.
    pub(super) passed: u64,
    pub(super) moving: u64,
    pub(super) is_last: bool,
    /// The size of the values in the batches.
    pub(super) bytes: u64,
}

/// The keys that were written to, by hash.
#[derive(Default)]
struct Written(Vec<u64>);

impl Written {
    fn place(database: u32, key: &[u8]) -> (usize, u64) {
        let mut hasher = DefaultHasher::new();
        (database, key).hash(&mut hasher);
        let bit = hasher.finish() as usize % WRITTEN_BITS;
        (bit / 64, 1 << (bit % 64))
    }

    fn add(&mut self, database: u32, key: &[u8]) {
        let (word, bit) = Self::place(database, key);
        if self.0.is_empty() {
            self.0 = vec![0; WRITTEN_BITS / 64];
        }
        self.0[word] |= bit;
    }

    fn may_have(&self, database: u32, key: &[u8]) -> bool {
        if self.0.is_empty() {
            return false;
        }
        let (word, bit) = Self::place(database, key);
        self.0[word] & bit != 0
    }
}

/// A key whose value is being read.
struct Open {
    database: u32,
    kind: Kind,
    expires_at_ms: Option<u64>,
    /// The group that it goes to.
    group: u32,
    usage: Option<Usage>,
    is_skipped: bool,
}

/// See the module documentation.
pub(super) struct Snapshot<C> {
    follower: Follower<C>,
    is_of_replica: bool,
    began: Duration,
    written: Written,
    /// The databases that are scanned instead.
    skipped: BTreeSet<u32>,
    /// The source's time in ms, and when it was read.
    clock: (i64, Duration),
    /// The targets to which the deadlines of fields can go as they are.
    pub(super) same_clocks: BTreeSet<u32>,
    /// The same for the values of modules.
    pub(super) take_modules: BTreeSet<u32>,
    /// Whether parts list the keys that expire.
    pub(super) lists_expiries: bool,
    open: Option<Open>,
    buffers: Buffers,
}

/// The open key with the type and the bytes of its value, and the text of the last string. They
/// keep their memory.
#[derive(Default)]
struct Buffers {
    key: Vec<u8>,
    value: Vec<u8>,
    text: Vec<u8>,
}

/// The time in an answer to TIME, in ms.
pub(super) fn read_clock(answer: &Value) -> Option<i64> {
    let Value::Array(parts) = answer else { return None };
    let [seconds, micros] = parts.as_slice() else { return None };
    Some(seconds.integer()? * 1_000 + micros.integer()? / 1_000)
}

impl<C: Connection> Snapshot<C> {
    /// Reads a snapshot that has begun. `clock` is the source's time in ms, and when it was read.
    pub(super) fn new(follower: Follower<C>, is_of_replica: bool, clock: (i64, Duration)) -> Self {
        Self {
            follower,
            is_of_replica,
            began: clock.1,
            written: Written::default(),
            skipped: BTreeSet::new(),
            clock,
            same_clocks: BTreeSet::new(),
            take_modules: BTreeSet::new(),
            lists_expiries: false,
            open: None,
            buffers: Buffers::default(),
        }
    }

    /// Notes that a key was written to.
    pub(super) fn note(&mut self, database: u32, key: &[u8]) {
        self.written.add(database, key);
    }

    /// Leaves out the keys of a database from now on.
    pub(super) fn skip(&mut self, database: u32) {
        self.skipped.insert(database);
        self.open.take_if(|open| open.database == database);
    }

    /// Whether TIME should be asked.
    pub(super) fn needs_clock(&self, now: Duration) -> bool {
        now.saturating_sub(self.clock.1) >= CLOCK_EVERY
    }

    /// Takes the answer to TIME.
    pub(super) fn set_clock(&mut self, answer: &Value, now: Duration) {
        if let Some(time) = read_clock(answer) {
            self.clock = (time, now);
        }
    }

    /// Reads the next keys, up to about `bytes_max`.
    pub(super) async fn fill<N: Net<Connection = C>>(
        &mut self,
        net: &N,
        destinations: &Destinations,
        rules: &Rules,
        bytes_max: u64,
    ) -> Result<Part, FollowError> {
        // The slot of a key that has arrived in part may have been left out since the last call.
        let name = &self.buffers.key;
        if self.open.as_ref().is_some_and(|open| destinations.of(open.database, name) != open.group)
        {
            self.open = None;
        }
        let mut part = Part::default();
        let began = net.now();
        let elapsed_ms = i64::try_from(began.saturating_sub(self.clock.1).as_millis());
        let now_ms = self.clock.0 + elapsed_ms.unwrap_or(0);
        let age_s = began.saturating_sub(self.began).as_secs();
        loop {
            while let Some(event) = self.follower.link.next()? {
                let LinkEvent::Snapshot(event) = event else { continue };
                match event {
                    Event::Key(key) => {
                        part.passed += 1;
                        let database = u32::try_from(key.database).unwrap_or(0);
                        let group = destinations.of(database, key.name);
                        self.open = (group != 0 && !self.skipped.contains(&database))
                            .then(|| Open::new(&key, group, self.is_of_replica, age_s));
                        if let Some(open) = &mut self.open {
                            let (kind, group) = (key.kind, &group);
                            open.is_skipped |= kind.has_field_times()
                                && !self.same_clocks.contains(group)
                                || kind.name() == "module" && !self.take_modules.contains(group);
                        }
                        let Buffers { key: name, value, .. } = &mut self.buffers;
                        name.clear();
                        name.extend_from_slice(key.name);
                        value.clear();
                        value.push(key.kind.code);
                    }
                    Event::Value { bytes, last } => {
                        let Some(open) = &mut self.open else { continue };
                        let value = &mut self.buffers.value;
                        open.is_skipped |= (value.len() + bytes.len()) as u64 > rules.big_bytes;
                        if !open.is_skipped {
                            value.extend_from_slice(bytes);
                        }
                        if !last {
                            continue;
                        }
                        if let Some(open) = self.open.take() {
                            part.moving += 1;
                            if let Some(at) = open.expires_at_ms.filter(|_| self.lists_expiries) {
                                let left_ms = at.saturating_sub(now_ms.unsigned_abs());
                                let key = (open.database, self.buffers.key.clone());
                                part.expiring.push((left_ms, key));
                            }
                            let is_written =
                                self.written.may_have(open.database, &self.buffers.key);
                            open.close(&mut part, &mut self.buffers, is_written, now_ms);
                        }
                        if part.moving >= rules.batch_keys || part.bytes >= bytes_max {
                            return Ok(part);
                        }
                    }
                    Event::End => {
                        part.is_last = true;
                        return Ok(part);
                    }
                    Event::Aux { .. }
                    | Event::Size { .. }
                    | Event::Function(_)
                    | Event::ModuleData(_) => {}
                }
            }
            let left = (began + FILL_MAX).saturating_sub(net.now());
            if left.is_zero() {
                return Ok(part);
            }
            self.follower.fill(left).await?;
        }
    }
}

impl Open {
    fn new(key: &Key<'_>, group: u32, is_of_replica: bool, age_s: u64) -> Self {
        // Masters do not replicate all counters and times of a stream's groups.
        let is_incomplete =
            key.has_metadata || key.is_pinned || (is_of_replica && key.kind.name() == "stream");
        Self {
            database: u32::try_from(key.database).unwrap_or(0),
            kind: key.kind,
            expires_at_ms: key.expires_at_ms,
            group,
            usage: Usage::in_snapshot(key, age_s),
            is_skipped: is_incomplete,
        }
    }

    /// Adds the key with its whole value, unless it must be copied from the source.
    fn close(
        self,
        part: &mut Part,
        Buffers { key, value, text }: &mut Buffers,
        is_written: bool,
        now_ms: i64,
    ) {
        if is_written {
            return part.written.push((self.database, key.clone()));
        }
        if self.is_skipped {
            return part.skipped.push((self.database, key.clone()));
        }
        let batch = part.batches.entry((self.group, self.database)).or_default();
        batch.database = self.database;
        part.bytes += value.len() as u64;
        match self.expires_at_ms {
            None if self.usage.is_none() && payload::text(self.kind, &value[1..], text) => {
                batch.text(key, text)
            }
            expires_at_ms => {
                let left = |at: u64| i64::try_from(at).unwrap_or(i64::MAX).saturating_sub(now_ms);
                let left_ms = match expires_at_ms.map(left) {
                    None => 0,
                    // The source has removed it, or will.
                    Some(..=0) => return,
                    Some(left) => left.unsigned_abs(),
                };
                payload::finish(self.kind, value);
                batch.value(key, left_ms, value, self.usage);
            }
        }
    }
}
