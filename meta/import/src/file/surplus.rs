//! Finds and deletes what the target has, but an RDB file has not.

use super::Files;
use super::records::Record;
use crate::compare::Differences;
use crate::expiry::hash;
use crate::own::TargetScan;
use crate::wire::Pipeline;
use crate::{ImportError, Result, Settings, functions};
use codis_replication::rdb::Event;
use std::collections::{BTreeMap, HashSet};
use std::path::Path;

/// What a file would have if it had existed.
pub struct Coverage<'a> {
    /// A key of one of the file's databases.
    pub key: &'a dyn Fn(u64, &[u8]) -> bool,
    /// Function libraries.
    pub libraries: bool,
}

/// What only the target has.
#[derive(Debug, Default, serde::Serialize)]
pub struct Extra {
    /// The keys and the function libraries.
    #[serde(flatten)]
    pub all: Differences,
    /// The number of keys in each database.
    pub keys: BTreeMap<u64, u64>,
}

/// The names in a file, to compare the target with.
pub struct Surplus<'a> {
    settings: &'a Settings,
    coverage: Coverage<'a>,
    /// The hashes of its keys in the target, in ascending order. An equal hash only keeps a key.
    keys: Vec<u64>,
    /// In lower case.
    libraries: Vec<String>,
}

impl<'a> Surplus<'a> {
    /// Reads the file.
    ///
    /// # Errors
    /// It cannot be read.
    pub async fn of(path: &Path, settings: &'a Settings, coverage: Coverage<'a>) -> Result<Self> {
        let (files, mut keys, mut libraries) =
            (Files::unwritten(path, settings, None)?, Vec::new(), Vec::new());
        let take = async |record: Record<'_>| {
            match record {
                Record::Snapshot(Event::Key(key)) => {
                    keys.extend(files.database_of(&key).map(|database| hash((database, key.name))));
                }
                Record::Snapshot(Event::Function(code)) => {
                    let name = functions::name(code).unwrap_or_default();
                    libraries.push(
                        String::from_utf8_lossy(name).trim_matches(['"', '\'']).to_lowercase(),
                    );
                }
                _ => {}
            }
            Ok(())
        };
        files.records().for_each(take).await?;
        keys.sort_unstable();
        Ok(Self { settings, coverage, keys, libraries })
    }

    /// The keys and the function libraries that only the target has.
    ///
    /// # Errors
    /// The target cannot be read.
    pub async fn find(&self) -> Result<Extra> {
        self.visit(false).await
    }

    /// Deletes them, and returns them.
    ///
    /// # Errors
    /// The target refuses that, or cannot be read.
    pub async fn delete(&self) -> Result<Extra> {
        self.visit(true).await
    }

    async fn visit(&self, deletes: bool) -> Result<Extra> {
        let (mut found, mut seen) = (Extra::default(), HashSet::new());
        let mut lane = self.settings.lane();
        let mut scan = TargetScan::new(&mut lane, &self.settings.scope).await?;
        while let Some((database, keys)) = scan.next().await? {
            let (sources, mut requests) =
                (self.settings.scope.sources_of(database), Pipeline::default());
            for key in keys {
                let hash = hash((database, &key[..]));
                if self.keys.binary_search(&hash).is_ok()
                    || !sources.iter().any(|source| (self.coverage.key)(*source, &key))
                {
                    continue;
                }
                if seen.insert(hash) {
                    found.all.add(database, &key, "is not restored");
                    *found.keys.entry(database).or_default() += 1;
                }
                if deletes {
                    requests.add(&[b"UNLINK", &key]);
                }
            }
            for reply in lane.ask(database, &requests).await? {
                ImportError::of_target(reply)?;
            }
        }
        if !self.coverage.libraries {
            return Ok(found);
        }
        // Servers without functions refuse this.
        for library in lane.call(0, &[b"FUNCTION", b"LIST"]).await?.into_list() {
            let Some(name) = library.into_fields().remove("library_name") else { continue };
            if !self.libraries.contains(&name.to_lowercase()) {
                found.all.count += 1;
                found
                    .all
                    .named
                    .insert(0, format!("the library '{}' is not restored", name.escape_debug()));
                if deletes {
                    ImportError::of_target(
                        lane.call(0, &[b"FUNCTION", b"DELETE", name.as_bytes()]).await?,
                    )?;
                }
            }
        }
        Ok(found)
    }
}
