//! The keys that the target had before a live import.
//!
//! RESTORE refuses to overwrite one of them. But a source may also create such a key later, and its
//! INCR or RPUSH would build on the target's value. So the import lists them first, as hashes.

use crate::census::listed_databases;
use crate::lane::Lane;
use crate::wire::scanned;
use crate::{ImportError, Result, Scope, Settings};
use codis_service::private_file;
use crc_fast::{CrcAlgorithm, Digest};
use std::collections::BTreeSet;
use std::io::{ErrorKind, Write as _};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Some services accept SELECT with any number.
const PROBED_DATABASES_MAX: u64 = 1024;

/// See the module documentation.
#[derive(Debug, Default)]
pub(crate) struct OwnKeys {
    /// In ascending order.
    hashes: Vec<u64>,
    /// Whether the import has written each of them since.
    is_written: Vec<AtomicBool>,
}

/// It is stored, so it must stay the same in every release.
fn hash(database: u64, key: &[u8]) -> u64 {
    let mut digest = Digest::new(CrcAlgorithm::Crc64Xz);
    digest.update(&database.to_le_bytes());
    digest.update(key);
    digest.finalize()
}

/// The file for an import that continues. It has eight bytes for each hash, the lowest first.
fn path(settings: &Settings) -> PathBuf {
    settings.state.with_added_extension("own")
}

/// The databases with keys. If INFO does not list them, each one is asked.
async fn databases(part: &mut Lane) -> Result<Vec<u64>> {
    if let Some(listed) = listed_databases(&part.call(0, &[b"INFO"]).await?.into_text()) {
        return Ok(listed);
    }
    let mut found = Vec::new();
    for database in 0..PROBED_DATABASES_MAX {
        let size = match part.call(database, &[b"DBSIZE"]).await {
            Err(ImportError::Database { .. }) if database > 0 => break,
            size => ImportError::of_target(size?)?,
        };
        found.extend((size.integer() != Some(0)).then_some(database));
    }
    Ok(found)
}

/// Lists the target's keys that are in the scope. A key may come twice.
pub(crate) struct TargetScan<'a> {
    scope: &'a Scope,
    /// The [parts](Lane::parts) of the target, with their databases. The cursor is in the last one.
    left: Vec<(Lane, Vec<u64>)>,
    cursor: Option<Vec<u8>>,
}

impl<'a> TargetScan<'a> {
    pub(crate) async fn new(lane: &mut Lane, scope: &'a Scope) -> Result<Self> {
        let mut left = Vec::new();
        for mut part in lane.parts().await? {
            let mut databases = databases(&mut part).await?;
            databases.retain(|database| !scope.sources_of(*database).is_empty());
            databases.reverse();
            left.push((part, databases));
        }
        Ok(Self { scope, left, cursor: None })
    }

    /// Leaves out the databases for which `is_wanted` is false. It must come before the first keys.
    pub(crate) fn retain(&mut self, is_wanted: impl Fn(u64) -> bool) {
        self.left.iter_mut().for_each(|(_, databases)| databases.retain(|it| is_wanted(*it)));
    }

    /// The databases that are left to scan.
    pub(crate) fn databases(&self) -> BTreeSet<u64> {
        self.left.iter().flat_map(|(_, databases)| databases).copied().collect()
    }

    /// The next keys, and their database.
    pub(crate) async fn next(&mut self) -> Result<Option<(u64, Vec<Vec<u8>>)>> {
        self.left.retain(|(_, databases)| !databases.is_empty());
        let Some((lane, databases)) = self.left.last_mut() else { return Ok(None) };
        let (database, at) =
            (databases[databases.len() - 1], self.cursor.as_deref().unwrap_or(b"0"));
        let reply = lane.call(database, &[b"SCAN", at, b"COUNT", b"1000"]).await?;
        let mut keys;
        (self.cursor, keys) = scanned(ImportError::of_target(reply)?);
        databases.pop_if(|_| self.cursor.is_none());
        keys.retain(|key| self.scope.takes(key));
        Ok(Some((database, keys)))
    }
}

impl OwnKeys {
    fn new(mut hashes: Vec<u64>) -> Self {
        hashes.sort_unstable();
        hashes.dedup();
        Self { is_written: hashes.iter().map(|_| false.into()).collect(), hashes }
    }

    /// Lists the keys that the import may write.
    pub(crate) async fn scan(settings: &Settings) -> Result<Self> {
        let (mut scan, mut hashes) =
            (TargetScan::new(&mut settings.lane(), &settings.scope).await?, Vec::new());
        while let Some((database, keys)) = scan.next().await? {
            hashes.extend(keys.iter().map(|key| hash(database, key)));
        }
        Ok(Self::new(hashes))
    }

    /// Saves them for an import that continues this one.
    pub(crate) fn save(self, settings: &Settings) -> Result<Self> {
        let hashes = &self.hashes;
        let saved = match hashes.is_empty() {
            true => std::fs::remove_file(path(settings)),
            false => private_file::create(path(settings)).and_then(|mut file| {
                file.write_all(&Vec::from_iter(hashes.iter().flat_map(|it| it.to_le_bytes())))
            }),
        };
        match saved {
            Err(error) if !hashes.is_empty() || error.kind() != ErrorKind::NotFound => {
                Err(ImportError::state(&path(settings), error))
            }
            _ => Ok(self),
        }
    }

    /// Those that an earlier import has saved.
    pub(crate) fn load(settings: &Settings) -> Result<Self> {
        match std::fs::read(path(settings)) {
            Ok(bytes) => {
                Ok(Self::new(bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect()))
            }
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(ImportError::state(&path(settings), error)),
        }
    }

    fn find(&self, database: u64, key: &[u8]) -> Option<&AtomicBool> {
        (!self.hashes.is_empty()).then_some(())?;
        self.hashes.binary_search(&hash(database, key)).ok().map(|at| &self.is_written[at])
    }

    /// Whether the target had this key, and the import has not written it.
    pub(crate) fn has(&self, database: u64, key: &[u8]) -> bool {
        self.find(database, key).is_some_and(|is_written| !is_written.load(Relaxed))
    }

    /// Whether the import has written any of them.
    pub(crate) fn is_any_replaced(&self) -> bool {
        self.is_written.iter().any(|is_written| is_written.load(Relaxed))
    }

    pub(crate) fn note_written(&self, database: u64, key: &[u8]) {
        self.find(database, key).inspect(|is_written| is_written.store(true, Relaxed));
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_stored_hash_is_the_crc_of_xz() {
        // The check value of that CRC, for "123456789".
        assert_eq!(super::hash(u64::from_le_bytes(*b"12345678"), b"9"), 0x995d_c9bb_df19_39fa);
    }
}
