//! Compares the data of running sources and the target, key by key.
//!
//! Keys that differ are checked again before they are reported, because a running import is
//! slightly behind.

use crate::compare::{Differences, Different, EXTRA, Wanted, compare};
use crate::lane::Lane;
use crate::origin::Origin;
use crate::own::TargetScan;
use crate::reconcile::Extent;
use crate::scan::copy_keys;
use crate::wire::Pipeline;
use crate::{ImportError, Result, Scope, Server, Shared};
use codis_conventions::text::count;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::sleep;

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
    pub(crate) fn add(&self, keys: &[Wanted]) {
        self.keys.fetch_add(keys.len() as u64, Relaxed);
        self.values.fetch_add(keys.iter().filter(|key| key.bytes > 0).count() as u64, Relaxed);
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
        *self.strays.lock() = Default::default();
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
    let origins = sources.into_iter().map(Origin::new).collect();
    let mut verifier = Verifier::new(proxies.into(), origins, scope, compared);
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
    scope: &'a Scope,
    /// The import whose copy is compared, if there is one.
    import: Option<&'a Shared>,
    extent: Extent,
    /// Whether the import copies keys again that differ.
    pub(crate) repairs: bool,
    /// If set, it gets the keys that differ, and they are neither checked again nor named.
    pub(crate) defer: Option<Box<dyn Fn(Vec<u8>) + Send + Sync + 'a>>,
    compared: &'a Compared,
    /// The size of the values that were read from the sources.
    pub(crate) bytes: usize,
    pub(crate) differences: Differences,
}

impl<'a> Verifier<'a> {
    fn new(
        proxies: Arc<[Server]>,
        mut origins: Vec<Origin>,
        scope: &'a Scope,
        compared: &'a Compared,
    ) -> Self {
        origins.iter_mut().for_each(Origin::begin_comparison);
        Self {
            lane: Lane::comparing(proxies),
            origins,
            scope,
            import: None,
            extent: Extent::All,
            repairs: false,
            defer: None,
            compared,
            bytes: 0,
            differences: Differences::default(),
        }
    }

    pub(crate) fn of_import(shared: &'a Shared, origins: Vec<Origin>, extent: Extent) -> Self {
        let compared = &shared.progress.compared;
        let new = Self::new(shared.proxies.clone(), origins, &shared.scope, compared);
        Self { import: Some(shared), extent, ..new }
    }

    /// Whether a key is copied to this database of the target.
    fn is_copied(&self, database: u64, key: &[u8]) -> bool {
        self.scope.takes(key) && !self.import.is_some_and(|it| it.is_skipped(database, key))
    }

    /// Looks up the keys of the sources in the target.
    pub(crate) async fn sources(&mut self) -> Result<()> {
        for source in 0..self.origins.len() {
            for database in self.origins[source].databases().await? {
                self.source(source, database).await?;
            }
        }
        Ok(())
    }

    async fn source(&mut self, source: usize, database: u64) -> Result<()> {
        let (to, server) = (self.scope.database(database), self.origins[source].source.server());
        let (mut cursor, mut suspects) = (Some(b"0".to_vec()), Vec::new());
        while let Some(at) = cursor.take() {
            let mut keys;
            (cursor, keys) = self.origins[source].scan(database, &at).await?;
            keys.retain(|key| self.is_copied(to, key));
            keys.extract_if(.., |key| !server.owns(key)).for_each(|key| self.compared.stray(key));
            suspects.extend(self.compare(source, database, keys, true).await?);
            self.compared.suspects.store(suspects.len() as u64, Relaxed);
            // A deferred key must be known before its next change is.
            if suspects.len() >= SUSPECTS_MAX || self.defer.is_some() {
                self.check_again(source, database, std::mem::take(&mut suspects)).await?;
            }
        }
        self.check_again(source, database, suspects).await
    }

    /// Compares the keys with these names, in all databases of both sides.
    pub(crate) async fn names(&mut self, names: &[Vec<u8>], extras: Extras) -> Result<()> {
        if names.is_empty() {
            return Ok(());
        }
        for source in 0..self.origins.len() {
            let server = self.origins[source].source.server();
            for database in self.origins[source].databases().await? {
                let to = self.scope.database(database);
                let own = names.iter().filter(|key| self.is_copied(to, key) && server.owns(key));
                let mut keys = Vec::from_iter(own.cloned());
                let mut is_there = self.origins[source].exist(database, &keys).await?.into_iter();
                keys.retain(|_| is_there.next() == Some(true));
                self.keys(source, database, keys).await?;
            }
        }
        let Some(scan) = self.target_scan().await? else { return Ok(()) };
        let mut suspects = Suspects::default();
        for database in scan.databases() {
            for some in names.chunks(SUSPECTS_MAX) {
                self.look_up(database, some.to_vec(), &mut suspects, extras).await?;
            }
        }
        self.settle(suspects, extras).await
    }

    /// Compares these keys of a source.
    pub(crate) async fn keys(
        &mut self,
        source: usize,
        database: u64,
        keys: Vec<Vec<u8>>,
    ) -> Result<()> {
        let suspects = self.compare(source, database, keys, true).await?;
        self.check_again(source, database, suspects).await
    }

    /// Names those of these keys that still differ after some time.
    async fn check_again(
        &mut self,
        source: usize,
        database: u64,
        mut suspects: Vec<Different>,
    ) -> Result<()> {
        if let Some(defer) = &self.defer {
            suspects.drain(..).for_each(|(key, _)| defer(key));
        }
        for _ in 0..LOOKS {
            self.compared.suspects.store(suspects.len() as u64, Relaxed);
            if suspects.is_empty() {
                break;
            }
            let keys: Vec<_> = suspects.into_iter().map(|(key, _)| key).collect();
            match self.import.filter(|_| self.repairs) {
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
            let keys = keys.into_iter().filter(|key| self.is_copied(to, key)).collect();
            suspects = self.compare(source, database, keys, false).await?;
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

    /// Those of these keys of a source that differ. `counts` is false for a second look.
    async fn compare(
        &mut self,
        source: usize,
        database: u64,
        mut keys: Vec<Vec<u8>>,
        counts: bool,
    ) -> Result<Vec<Different>> {
        let mut different = Vec::new();
        while !keys.is_empty() {
            let copies = self.origins[source].copy(database, &mut keys).await?;
            let wanted = copies.iter().map(|copy| Wanted::of(&copy.item).with_skew(copy.skew_ms));
            // A link does not bring the counts of deliveries, and a new copy does.
            let mut wanted = Vec::from_iter(wanted.map(|key| key.with_deliveries(self.repairs)));
            self.origins[source].add_rules(database, &mut wanted).await?;
            self.bytes += wanted.iter().map(|key| key.bytes).sum::<usize>();
            if counts {
                self.compared.add(&wanted);
            }
            different.extend(compare(&mut self.lane, self.scope.database(database), wanted).await?);
        }
        Ok(different)
    }

    /// A scan of the databases that an import writes to. `None` if their other keys do not count.
    async fn target_scan(&mut self) -> Result<Option<TargetScan<'a>>> {
        if self.extent == Extent::Nothing {
            return Ok(None);
        }
        let mut scan = TargetScan::new(&mut self.lane, self.scope).await?;
        let is_copied = |of: u64| self.origins.iter().any(|origin| origin.has(of));
        scan.retain(|database| self.scope.sources_of(database).into_iter().any(is_copied));
        Ok(Some(scan))
    }

    /// Looks up the keys of the target in the sources.
    pub(crate) async fn target(&mut self, extras: Extras) -> Result<()> {
        let Some(mut scan) = self.target_scan().await? else { return Ok(()) };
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
        let spared = self.import.filter(|_| self.extent == Extent::New).map(|it| &it.own);
        keys.retain(|key| {
            self.is_copied(database, key) && !spared.is_some_and(|own| own.has(database, key))
        });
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
            let extra = compare(&mut self.lane, database, absent).await?;
            keys = extra.into_iter().map(|(key, _)| key).collect();
            if let Some(defer) = &self.defer {
                keys.drain(..).for_each(defer);
            }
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
