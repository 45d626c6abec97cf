//! What the target should have after the import of a file, and the comparison with that.
//!
//! A file has the value of a key if the key's last record is in a snapshot, or is a SET or a DEL.
//! Other commands build a value that only a server knows. For those keys, the evidence is that the
//! target has run every command, and has lost nothing since.

use crate::compare::{Differences, Summary, Wanted, compare, exist};
use crate::lane::Lane;
use crate::wire::{is, is_any, number};
use crate::write::Item;
use crate::{Result, Shared};
use codis_replication::payload;
use codis_replication::rdb::{Event, Key};
use std::collections::BTreeMap;

/// Fields that expire within this time do not count, because their batch is compared later.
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

/// Compares keys of a file with the target, in batches.
#[derive(Debug)]
pub(super) struct Comparison<'a> {
    shared: &'a Shared,
    lane: Lane,
    /// The key whose value is being read, with its database.
    open: Option<(u64, Summary)>,
    batches: BTreeMap<u64, Vec<Wanted>>,
    /// The number of keys in the batches, and their size.
    size: (usize, usize),
    differences: Differences,
    /// Keys that the target lacks are no difference.
    pub(super) allows_missing: bool,
}

impl<'a> Comparison<'a> {
    pub(super) fn new(shared: &'a Shared) -> Self {
        let lane = Lane::comparing(shared.proxies.clone());
        let (open, batches, size, differences) = Default::default();
        Self { shared, lane, open, batches, size, differences, allows_missing: false }
    }

    /// A part of a snapshot. A key is compared if it has a `database` of the target.
    pub(super) async fn event(&mut self, event: Event<'_>, database: Option<u64>) -> Result<()> {
        match (event, database) {
            (Event::Key(Key { name, kind, expires_at_ms, .. }), Some(database)) => {
                let summary = Summary::new(name, kind, expires_at_ms, BATCH_WITHIN_MS);
                self.open = Some((database, summary));
            }
            (Event::Value { bytes, last }, _) => {
                self.open.iter_mut().for_each(|(_, summary)| summary.feed(bytes));
                if let Some((database, summary)) = self.open.take_if(|_| last) {
                    self.add(database, summary.finish()).await?;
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
            self.shared.progress.compared.add(&keys);
            if self.allows_missing {
                let names: Vec<&[u8]> = keys.iter().map(|key| &key.name[..]).collect();
                let mut is_there = exist(&mut self.lane, database, &names).await?.into_iter();
                keys.retain(|_| is_there.next() == Some(true));
            }
            for (key, how) in compare(&mut self.lane, database, keys).await? {
                self.differences.add(database, &key, how);
            }
        }
        Ok(())
    }

    pub(super) async fn finish(mut self) -> Result<Differences> {
        self.flush().await.map(|()| self.differences)
    }
}
