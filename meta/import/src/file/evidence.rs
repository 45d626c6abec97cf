//! What the target should have after the import of a file, and the comparison with that.
//!
//! A file has the value of a key if the key's last record is in a snapshot, or is a SET or a DEL.
//! Other commands build a value that only a server knows. For those keys, the evidence is that the
//! target has run every command, and has lost nothing since.

use crate::census::{Count, Counts};
use crate::compare::{Depth, Differences, EXPIRY_SLACK_MS, Summary, Wanted, compare, exist};
use crate::expiry::{hash, now_ms};
use crate::lane::Lane;
use crate::verify::{SAMPLE_BYTES, SAMPLE_KEYS};
use crate::wire::{is, is_any, number};
use crate::write::Item;
use crate::{Result, Shared};
use codis_replication::payload;
use codis_replication::rdb::{Event, Key};
use std::collections::{BTreeMap, HashMap};

/// Fields that expire within this time do not count in a sample, which is compared at the end.
const SAMPLE_WITHIN_MS: u64 = 7 * 24 * 3_600_000;
/// The same if all keys are compared, in batches.
const BATCH_WITHIN_MS: u64 = 600_000;
/// The size of the values that are compared together.
const BATCH_BYTES: usize = 16 << 20;
const BATCH_KEYS: usize = 500;

/// What a command makes of its key, if the command alone says that.
pub(super) fn stated(words: &[&[u8]]) -> Option<Wanted> {
    let (key, value, expires_at_ms) = match *words {
        [name, key] if is_any(name, &["DEL", "UNLINK"]) => return Some(Wanted::absent(key)),
        [name, key, value] if is(name, "SET") => (key, value, None),
        [name, key, value, at, time] if is(name, "SET") && is(at, "PXAT") => {
            (key, value, Some(number(time)?))
        }
        _ => return None,
    };
    Some(Wanted::of(&Item::dumped(key.to_vec(), Some(payload::of_text(value)), expires_at_ms)))
}

/// Summarizes one key of a snapshot at a time.
#[derive(Debug, Default)]
struct Open(Option<(u64, Summary)>);

impl Open {
    fn begin(&mut self, database: u64, key: &Key<'_>, within_ms: u64) {
        self.0 = Some((database, Summary::new(key.name, key.kind, key.expires_at_ms, within_ms)));
    }

    fn value(&mut self, bytes: &[u8], last: bool) -> Option<(u64, Wanted)> {
        self.0.as_mut()?.1.feed(bytes);
        self.0.take_if(|_| last).map(|(database, summary)| (database, summary.finish()))
    }
}

/// Gathers evidence while a file is written: the number of its keys, and some of them.
#[derive(Debug, Default)]
pub(super) struct Sample {
    pub(super) counts: Counts,
    /// The keys whose hash ends with `bits` zeros.
    keys: HashMap<u64, (u64, Wanted)>,
    bits: u32,
    bytes: usize,
    open: Open,
}

impl Sample {
    /// The hash of a key, if it belongs to the sample.
    fn chosen(&self, database: u64, key: &[u8]) -> Option<u64> {
        Some(hash((database, key))).filter(|hash| hash.trailing_zeros() >= self.bits)
    }

    /// A key of a snapshot, for this database of the target.
    pub(super) fn key(&mut self, database: u64, key: &Key<'_>) {
        if key.expires_at_ms.is_none_or(|time| time > now_ms()) {
            let count = Count { keys: 1, expiring: key.expires_at_ms.is_some().into() };
            self.counts.entry(database).or_default().add(count);
        }
        if self.chosen(database, key.name).is_some() {
            self.open.begin(database, key, SAMPLE_WITHIN_MS);
        }
    }

    pub(super) fn value(&mut self, bytes: &[u8], last: bool) {
        if let Some((database, wanted)) = self.open.value(bytes, last) {
            self.insert(database, wanted);
        }
        // A large key would be all of the sample.
        self.open.0.take_if(|(_, summary)| summary.bytes() > SAMPLE_BYTES / 2);
    }

    /// A command writes a key.
    pub(super) fn command(&mut self, database: u64, key: &[u8], words: &[&[u8]]) {
        let Some(hash) = self.chosen(database, key) else { return };
        self.bytes -= self.keys.remove(&hash).map_or(0, |(_, wanted)| wanted.bytes);
        if let Some(wanted) = stated(words).filter(|wanted| wanted.bytes <= SAMPLE_BYTES / 2) {
            self.insert(database, wanted);
        }
    }

    fn insert(&mut self, database: u64, wanted: Wanted) {
        self.bytes += wanted.bytes;
        self.keys.insert(hash((database, &wanted.name[..])), (database, wanted));
        while self.keys.len() > 2 * SAMPLE_KEYS || self.bytes > SAMPLE_BYTES {
            self.bits += 1;
            self.keys.retain(|hash, _| hash.trailing_zeros() >= self.bits);
            self.bytes = self.keys.values().map(|(_, wanted)| wanted.bytes).sum();
        }
    }

    /// Compares the sample with the target.
    pub(super) async fn compare(self, shared: &Shared) -> Result<Differences> {
        let mut comparison = Comparison::new(shared, Depth::Sample);
        for (database, wanted) in self.keys.into_values() {
            comparison.add(database, wanted).await?;
        }
        comparison.finish().await
    }
}

/// Compares keys of a file with the target, in batches.
#[derive(Debug)]
pub(super) struct Comparison<'a> {
    shared: &'a Shared,
    lane: Lane,
    depth: Depth,
    open: Open,
    batches: BTreeMap<u64, Vec<Wanted>>,
    /// The number of keys in the batches, and their size.
    size: (usize, usize),
    differences: Differences,
    /// Keys that the target lacks are no difference.
    pub(super) allows_missing: bool,
}

impl<'a> Comparison<'a> {
    pub(super) fn new(shared: &'a Shared, depth: Depth) -> Self {
        let lane = Lane::new(shared.proxies.clone(), 0);
        let (open, batches, size, differences) = Default::default();
        Self { shared, lane, depth, open, batches, size, differences, allows_missing: false }
    }

    /// A part of a snapshot. A key is compared if it has a `database` of the target.
    pub(super) async fn event(&mut self, event: Event<'_>, database: Option<u64>) -> Result<()> {
        match (event, database) {
            (Event::Key(key), Some(database)) if self.depth == Depth::Values => {
                self.open.begin(database, &key, BATCH_WITHIN_MS);
            }
            // Whether it exists depends on its fields.
            (Event::Key(key), Some(database)) if key.kind.has_field_times() => {
                self.open.begin(database, &key, BATCH_WITHIN_MS);
            }
            (Event::Key(key), Some(database))
                if key.expires_at_ms.is_none_or(|at| at > now_ms() + EXPIRY_SLACK_MS) =>
            {
                self.add(database, Wanted::any(key.name, key.expires_at_ms)).await?;
            }
            (Event::Value { bytes, last }, _) => {
                if let Some((database, wanted)) = self.open.value(bytes, last) {
                    self.add(database, wanted).await?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    pub(super) async fn add(&mut self, database: u64, wanted: Wanted) -> Result<()> {
        if self.shared.is_skipped(database, &wanted.name) {
            return Ok(());
        }
        self.size = (self.size.0 + 1, self.size.1 + wanted.bytes);
        self.batches.entry(database).or_default().push(wanted);
        if self.size.0 >= BATCH_KEYS || self.size.1 >= BATCH_BYTES {
            self.flush().await
        } else {
            Ok(())
        }
    }

    async fn flush(&mut self) -> Result<()> {
        self.size = (0, 0);
        for (database, mut keys) in std::mem::take(&mut self.batches) {
            self.shared.progress.compared.add(&keys, self.depth);
            if self.depth == Depth::Keys || self.allows_missing {
                let names: Vec<&[u8]> = keys.iter().map(|key| &key.name[..]).collect();
                let mut is_there = exist(&mut self.lane, database, &names).await?.into_iter();
                keys.retain(|_| is_there.next() == Some(self.allows_missing));
            }
            for (key, how) in
                compare(&mut self.lane, database, keys, self.depth == Depth::Values).await?
            {
                self.differences.add(database, &key, how);
            }
        }
        Ok(())
    }

    pub(super) async fn finish(mut self) -> Result<Differences> {
        self.flush().await.map(|()| self.differences)
    }
}
