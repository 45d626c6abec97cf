//! Compares the data of running sources and the target, key by key.
//!
//! Keys that differ are checked again before they are reported, because a running import is
//! slightly behind.

use crate::compare::{Depth, Differences, Different, EXTRA, Wanted, compare, exist};
use crate::lane::Lane;
use crate::origin::Origin;
use crate::own::TargetScan;
use crate::scan::copy_keys;
use crate::wire::Pipeline;
use crate::{ImportError, Result, Scope, Server, Shared};
use codis_conventions::text::count;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::sleep;

/// A sample of a database ends after this many keys, or this many bytes of values.
pub(crate) const SAMPLE_KEYS: usize = 1000;
pub(crate) const SAMPLE_BYTES: usize = 512 << 10;
/// How often a key that differs is checked again before it is reported, and the pause before that.
const LOOKS: u32 = 4;
const PAUSE: Duration = Duration::from_millis(400);
/// How many keys that differ are checked again together.
const SUSPECTS_MAX: usize = 100_000;

/// The progress of a comparison.
#[derive(Debug, Default)]
pub struct Compared {
    /// The number of keys of the sources that were compared.
    pub keys: AtomicU64,
    /// How many of them were compared by value.
    pub(crate) values: AtomicU64,
    /// The number of keys of the target that were looked up in the sources.
    pub target_keys: AtomicU64,
    /// How many of them were deleted, because no source has them.
    pub(crate) deleted: AtomicU64,
    /// The number of keys that differ.
    pub different: AtomicU64,
    /// The number of keys that seem to differ, and are checked again.
    pub suspects: AtomicU64,
    /// The number of keys on servers of a pool that do not own them, and an example.
    strays: Mutex<(u64, Vec<u8>)>,
}

impl Compared {
    /// Counts keys that are about to be compared.
    pub(crate) fn add(&self, keys: &[Wanted], depth: Depth) {
        self.keys.fetch_add(keys.len() as u64, Relaxed);
        let values = keys.iter().filter(|key| key.has_value(depth == Depth::Values));
        self.values.fetch_add(values.count() as u64, Relaxed);
    }

    /// What to say about the keys that a pool does not show, if there are any.
    #[must_use]
    pub fn strays(&self) -> Option<String> {
        let (number, example) = self.strays.lock().clone();
        let arm = if example.is_ascii() { "" } else { ". If twemproxy runs on ARM, give --arm" };
        (number > 0).then(|| {
            format!(
                "left out {}, such as '{}', on servers that do not own them. twemproxy does not show \
                 such keys, but scripts may use them{arm}",
                count(number, "key"),
                example.escape_ascii()
            )
        })
    }

    /// Forgets the keys of the sources, which are compared again.
    pub(crate) fn restart(&self) {
        self.keys.store(0, Relaxed);
        self.values.store(0, Relaxed);
    }

    fn stray(&self, key: Vec<u8>) {
        let mut strays = self.strays.lock();
        strays.0 += 1;
        if strays.0 == 1 || strays.1.is_ascii() && !key.is_ascii() {
            strays.1 = key;
        }
    }
}

/// Compares the keys of `scope` in all `sources` with those of the product behind the `proxies`.
///
/// # Errors
/// One side does not answer.
pub async fn verify(
    sources: Vec<Server>,
    proxies: Vec<Server>,
    scope: &Scope,
    compared: &Compared,
) -> Result<Differences> {
    let mut verifier = Verifier {
        lane: Lane::new(proxies.into(), 0),
        origins: sources.into_iter().map(Origin::new).collect(),
        scope,
        is_skipped: &|_, _| false,
        repairs: None,
        depth: Depth::Values,
        compared,
        differences: Differences::default(),
    };
    verifier.sources().await?;
    verifier.target(Extras::Name).await?;
    Ok(verifier.differences)
}

/// What to do with keys that only the target has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Extras {
    Name,
    /// They are named instead if a source may have lost them.
    Delete,
}

/// Keys of a database of the target that no source had when it was asked.
#[derive(Debug, Default)]
pub(crate) struct Suspects {
    database: u64,
    keys: Vec<Vec<u8>>,
}

/// A comparison.
pub(crate) struct Verifier<'a> {
    pub(crate) lane: Lane,
    pub(crate) origins: Vec<Origin>,
    pub(crate) scope: &'a Scope,
    /// Whether a key in a database of the target is the target's own.
    pub(crate) is_skipped: &'a (dyn Fn(u64, &[u8]) -> bool + Sync),
    /// Set if keys that differ are copied again.
    pub(crate) repairs: Option<&'a Shared>,
    pub(crate) depth: Depth,
    pub(crate) compared: &'a Compared,
    pub(crate) differences: Differences,
}

impl Verifier<'_> {
    /// Looks up the keys of the sources in the target.
    pub(crate) async fn sources(&mut self) -> Result<()> {
        for source in 0..self.origins.len() {
            for (database, _) in self.origins[source].counts().await? {
                self.source(source, database).await?;
            }
        }
        Ok(())
    }

    async fn source(&mut self, source: usize, database: u64) -> Result<()> {
        let (to, server) = (self.scope.database(database), self.origins[source].source.server());
        let (mut cursor, mut suspects) = (Some(b"0".to_vec()), Vec::new());
        let (mut count, mut bytes) = (0, 0);
        let is_sampled = |count, bytes| count >= SAMPLE_KEYS || bytes >= SAMPLE_BYTES;
        while let Some(at) = cursor.take() {
            let mut keys;
            (cursor, keys) = self.origins[source].scan(database, &at).await?;
            keys.retain(|key| self.scope.takes(key) && !(self.is_skipped)(to, key));
            keys.extract_if(.., |key| !server.owns(key)).for_each(|key| self.compared.stray(key));
            while !keys.is_empty() && (self.depth == Depth::Values || !is_sampled(count, bytes)) {
                let wanted = self.read(source, database, &mut keys).await?;
                self.compared.add(&wanted, self.depth);
                count += wanted.len();
                bytes += wanted.iter().map(|key| key.bytes).sum::<usize>();
                suspects.extend(self.differing(to, wanted).await?);
            }
            if self.depth == Depth::Sample && is_sampled(count, bytes) {
                break;
            }
            self.compared.keys.fetch_add(keys.len() as u64, Relaxed);
            let mut is_there = exist(&mut self.lane, to, &keys).await?.into_iter();
            keys.retain(|_| is_there.next() == Some(false));
            suspects.extend(self.compare(source, database, keys).await?);
            self.compared.suspects.store(suspects.len() as u64, Relaxed);
            if suspects.len() >= SUSPECTS_MAX {
                self.check_again(source, database, std::mem::take(&mut suspects)).await?;
            }
        }
        self.check_again(source, database, suspects).await
    }

    /// Compares these keys of a source.
    pub(crate) async fn keys(
        &mut self,
        source: usize,
        database: u64,
        keys: Vec<Vec<u8>>,
    ) -> Result<()> {
        self.compared.keys.fetch_add(keys.len() as u64, Relaxed);
        let suspects = self.compare(source, database, keys).await?;
        self.check_again(source, database, suspects).await
    }

    /// Names those of these keys that still differ after some time.
    async fn check_again(
        &mut self,
        source: usize,
        database: u64,
        mut suspects: Vec<Different>,
    ) -> Result<()> {
        for _ in 0..LOOKS {
            self.compared.suspects.store(suspects.len() as u64, Relaxed);
            if suspects.is_empty() {
                break;
            }
            let keys: Vec<_> = suspects.into_iter().map(|(key, _)| key).collect();
            match self.repairs {
                Some(shared) => {
                    copy_keys(
                        (&mut self.lane, shared),
                        &mut self.origins[source],
                        database,
                        keys.clone(),
                    )
                    .await?
                }
                None => sleep(PAUSE).await,
            }
            let to = self.scope.database(database);
            let keys = keys.into_iter().filter(|key| !(self.is_skipped)(to, key)).collect();
            suspects = self.compare(source, database, keys).await?;
        }
        self.compared.suspects.store(0, Relaxed);
        self.name(database, suspects).await
    }

    async fn name(&mut self, database: u64, mut keys: Vec<Different>) -> Result<()> {
        for origin in &mut self.origins {
            // The target may keep what a source evicts after the import.
            if keys.iter().any(|(_, how)| *how == EXTRA) && origin.has_evicted().await? {
                keys.retain(|(_, how)| *how != EXTRA);
            }
        }
        self.compared.different.fetch_add(keys.len() as u64, Relaxed);
        keys.iter().for_each(|(key, how)| self.differences.add(database, key, how));
        Ok(())
    }

    async fn compare(
        &mut self,
        source: usize,
        database: u64,
        mut keys: Vec<Vec<u8>>,
    ) -> Result<Vec<Different>> {
        let mut different = Vec::new();
        while !keys.is_empty() {
            let wanted = self.read(source, database, &mut keys).await?;
            different.extend(self.differing(self.scope.database(database), wanted).await?);
        }
        Ok(different)
    }

    /// Reads some of these keys from a source, and removes them from the list.
    async fn read(
        &mut self,
        source: usize,
        database: u64,
        keys: &mut Vec<Vec<u8>>,
    ) -> Result<Vec<Wanted>> {
        let copies = self.origins[source].copy(database, keys).await?;
        // A link does not bring them, and a new copy does.
        let has_deliveries = self.repairs.is_some();
        let wanted = copies.iter().map(|copy| Wanted::of(&copy.item).with_skew(copy.skew_ms));
        Ok(wanted.map(|key| key.with_deliveries(has_deliveries)).collect())
    }

    async fn differing(&mut self, database: u64, keys: Vec<Wanted>) -> Result<Vec<Different>> {
        compare(&mut self.lane, database, keys, self.depth == Depth::Values).await
    }

    /// Looks up the keys of the target in the sources, in each database that an import writes to.
    pub(crate) async fn target(&mut self, extras: Extras) -> Result<()> {
        let mut scan = TargetScan::new(&mut self.lane, self.scope).await?;
        let is_copied = |of: u64| self.origins.iter().any(|origin| origin.has(of));
        scan.retain(|database| self.scope.sources_of(database).into_iter().any(is_copied));
        let mut suspects = Suspects::default();
        while let Some((database, keys)) = scan.next().await? {
            self.look_up(database, keys, &mut suspects, extras).await?;
        }
        self.settle(suspects, extras).await
    }

    /// Adds the keys of the target that no source has to the suspects.
    pub(crate) async fn look_up(
        &mut self,
        database: u64,
        mut keys: Vec<Vec<u8>>,
        suspects: &mut Suspects,
        extras: Extras,
    ) -> Result<()> {
        keys.retain(|key| !(self.is_skipped)(database, key));
        self.compared.target_keys.fetch_add(keys.len() as u64, Relaxed);
        if suspects.database != database || suspects.keys.len() >= SUSPECTS_MAX {
            self.settle(std::mem::take(suspects), extras).await?;
        }
        suspects.database = database;
        suspects.keys.extend(self.missing(&self.scope.sources_of(database), keys).await?);
        Ok(())
    }

    /// See [`Origin::is_trusted`].
    pub(crate) async fn are_trusted(&mut self) -> Result<bool> {
        for origin in &mut self.origins {
            if !origin.is_trusted().await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Names or deletes those of the suspects that are still only in the target.
    pub(crate) async fn settle(&mut self, suspects: Suspects, extras: Extras) -> Result<()> {
        let Suspects { database, mut keys } = suspects;
        let sources = self.scope.sources_of(database);
        while extras == Extras::Delete && !keys.is_empty() {
            let some = keys.split_off(keys.len().saturating_sub(1000));
            let missing = self.missing(&sources, some).await?;
            // Asked afterwards, because a lost connection is made again.
            if !self.are_trusted().await? {
                keys.extend(missing);
                break;
            }
            let mut requests = Pipeline::default();
            missing.iter().for_each(|key| requests.add(&[b"UNLINK", key]));
            for reply in self.lane.ask(database, &requests).await? {
                let deleted = ImportError::of_target(reply)?.integer().unwrap_or(0);
                self.compared.deleted.fetch_add(deleted.unsigned_abs(), Relaxed);
            }
        }
        for look in 0..=LOOKS {
            if keys.is_empty() {
                return Ok(());
            } else if look > 0 {
                sleep(PAUSE).await;
                keys = self.missing(&sources, keys).await?;
            }
            // It may have been deleted from the target meanwhile.
            let absent = keys.iter().map(|key| Wanted::absent(key)).collect();
            let extra = compare(&mut self.lane, database, absent, true).await?;
            keys = extra.into_iter().map(|(key, _)| key).collect();
        }
        self.name(database, keys.into_iter().map(|key| (key, EXTRA)).collect()).await
    }

    /// The keys that no source has.
    async fn missing(&mut self, databases: &[u64], mut keys: Vec<Vec<u8>>) -> Result<Vec<Vec<u8>>> {
        for origin in &mut self.origins {
            for database in databases {
                if origin.has(*database) {
                    let server = origin.source.server();
                    let mut own = Vec::from_iter(keys.extract_if(.., |key| server.owns(key)));
                    let mut is_there = origin.exist(*database, &own).await?.into_iter();
                    own.retain(|_| is_there.next() != Some(true));
                    keys.extend(own);
                }
            }
        }
        Ok(keys)
    }
}
