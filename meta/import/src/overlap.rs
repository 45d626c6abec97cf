//! Finds keys that two sources of an import have. One would overwrite the other, or delete it.
//!
//! A table of fixed size tells which sources may have a key. Before a source's write is applied,
//! those others are asked. RESTORE finds most such keys in snapshots, and [`find`] the rest.

use crate::expiry::hash;
use crate::origin::Origin;
use crate::source::Source;
use crate::{ImportError, Result, Scope, Shared};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

/// The number of entries of [`Owners`]. With as many keys, about one source is asked per write.
const ENTRIES: usize = 1 << 23;

/// The sources that may have each key. Keys share entries, and sources share bits.
#[derive(Debug)]
pub(crate) struct Owners {
    /// Each is shared with its import, which follows it through a failover.
    pub(crate) sources: Vec<Arc<Source>>,
    entries: Box<[AtomicU32]>,
}

fn bit(source: usize) -> u32 {
    1 << (source % 32)
}

impl Owners {
    /// If an earlier import has copied keys, any source may have any key.
    pub(crate) fn new(sources: Vec<Arc<Source>>, has_begun: bool) -> Self {
        let known = if has_begun { u32::MAX } else { 0 };
        Self { sources, entries: (0..ENTRIES).map(|_| known.into()).collect() }
    }

    /// Notes that a source has a key for this database of the target. Returns the other sources
    /// that may have it.
    pub(crate) fn claim(
        &self,
        source: usize,
        database: u64,
        key: &[u8],
    ) -> impl Iterator<Item = usize> + use<> {
        let entry = &self.entries[hash((database, key)) as usize % ENTRIES];
        let bits = entry.fetch_or(bit(source), Relaxed);
        (0..self.sources.len()).filter(move |other| *other != source && bits & bit(*other) != 0)
    }
}

/// Questions about one source's keys to the other sources.
#[derive(Debug, Default)]
pub(crate) struct Rivals {
    origins: BTreeMap<usize, Origin>,
    /// By the source to ask, and the database of the target.
    keys: BTreeMap<(usize, u64), Vec<Vec<u8>>>,
}

impl Rivals {
    /// Notes that `source` has a key for this database of the target.
    pub(crate) fn claim(&mut self, owners: &Owners, source: usize, database: u64, key: &[u8]) {
        for other in owners.claim(source, database, key) {
            self.keys.entry((other, database)).or_default().push(key.to_vec());
        }
    }

    /// Asks about the keys since the last call. Returns those for which no answer came, each with
    /// its database of the target.
    ///
    /// # Errors
    /// Another source has one of them.
    pub(crate) async fn ask(
        &mut self,
        (owners, scope): (&Owners, &Scope),
        source: usize,
    ) -> Result<Vec<(u64, Vec<u8>)>> {
        let mut unknown = Vec::new();
        for ((other, to), keys) in std::mem::take(&mut self.keys) {
            let connect = || Origin::of(owners.sources[other].clone());
            let origin = self.origins.entry(other).or_insert_with(connect);
            for database in scope.sources_of(to) {
                if !origin.has(database) {
                    continue;
                }
                let Ok(found) = origin.exist(database, &keys).await else {
                    // It may have fewer databases than the other source.
                    let filled = origin.databases().await;
                    if !filled.is_ok_and(|all| !all.contains(&database)) {
                        unknown.extend(keys.iter().map(|key| (to, key.clone())));
                    }
                    continue;
                };
                if let Some(at) = found.iter().position(|is_there| *is_there) {
                    return Err(ImportError::Overlap {
                        key: keys[at].escape_ascii().to_string(),
                        sources: [source, other].map(|it| owners.sources[it].server().name()),
                    });
                }
            }
        }
        Ok(unknown)
    }
}

/// Scans the sources, in the order of `owners`, for a key that two of them have.
///
/// # Errors
/// There is one, or a source does not answer.
pub(crate) async fn find(Shared { owners, scope, .. }: &Shared) -> Result<()> {
    let Some(owners) = owners.get() else { return Ok(()) };
    let mut rivals = Rivals::default();
    for (source, server) in owners.sources.iter().enumerate() {
        let mut origin = Origin::of(server.clone());
        for database in origin.databases().await? {
            let mut cursor = Some(b"0".to_vec());
            while let Some(at) = cursor.take() {
                let keys;
                (cursor, keys) = origin.scan(database, &at).await?;
                for key in keys.iter().filter(|key| scope.takes(key)) {
                    rivals.claim(owners, source, scope.database(database), key);
                }
                if !rivals.ask((owners, scope), source).await?.is_empty() {
                    return Err(
                        origin.failed("another source does not say whether it has its keys")
                    );
                }
            }
        }
    }
    Ok(())
}

/// Looks for a key in two databases of one source that go to the same database of the target.
///
/// # Errors
/// There is one, or a source does not answer.
pub(crate) async fn find_merged(origins: &mut [Origin], scope: &Scope) -> Result<()> {
    for origin in origins {
        let (server, filled) = (origin.source.server(), origin.databases().await?);
        for database in &filled {
            let is_merged = |other: &u64| {
                other < database && scope.database(*other) == scope.database(*database)
            };
            let others = Vec::from_iter(filled.iter().copied().filter(is_merged));
            let mut cursor = (!others.is_empty()).then(|| b"0".to_vec());
            while let Some(at) = cursor.take() {
                let mut keys;
                (cursor, keys) = origin.scan(*database, &at).await?;
                keys.retain(|key| scope.takes(key));
                for other in &others {
                    let found = origin.exist(*other, &keys).await?;
                    if let Some(at) = found.iter().position(|is_there| *is_there) {
                        return Err(ImportError::Overlap {
                            key: keys[at].escape_ascii().to_string(),
                            sources: [other, database].map(|it| format!("{}/{it}", server.address)),
                        });
                    }
                }
            }
        }
    }
    Ok(())
}
