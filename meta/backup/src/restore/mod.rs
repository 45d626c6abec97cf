//! Reads backups: [`export`] writes the data at one moment as an RDB file, and [`verify`] checks a
//! series.
//!
//! For each group, `spool` collects the writes between its snapshot and the mark. `effects` finds
//! the keys that they use. All other keys go from the snapshot to the file as they are. Only a
//! server knows what every command does, so `replay` has one run the writes on the rest. `program`
//! starts it.

mod effects;
mod program;
mod replay;
mod snapshot;
mod spool;
mod verify;

pub use verify::{Verified, verify};

use crate::format::Snapshot;
use crate::layout::{KeyRole, Sorter};
use crate::{BackupError, Point, Result, Store, moment};
use codis_conventions::library::original;
use codis_conventions::reserved::{LENT_PREFIX, is_reserved};
use codis_replication::{Event, Key, RdbWriter};
use effects::Effects;
use replay::Replay;
use serde::Serialize;
use spool::Spool;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::path::Path;

/// How data is read from a backup.
pub struct Options<'a> {
    /// Whether a key of a database is wanted.
    pub takes: &'a dyn Fn(u64, &[u8]) -> bool,
    /// Whether the function libraries are.
    pub takes_libraries: bool,
    /// The command that starts the server which replays writes. By default, `redis-server` or
    /// `valkey-server`.
    pub replay_server: Option<&'a str>,
    /// A folder for temporary files.
    pub folder: &'a Path,
}

/// What an exported file has, and what it lacks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Exported {
    /// The number of keys in each database.
    pub keys: BTreeMap<u64, u64>,
    /// The size of the file.
    pub bytes: u64,
    /// The number of function libraries.
    pub libraries: usize,
    /// How many function libraries the options have left out.
    pub libraries_left_out: usize,
    /// About how many keys have expired since the moment of the backup.
    pub expired: u64,
    /// How many keys were on a group that did not serve them, and were no copies of a move.
    pub strays: u64,
    /// The modules with data that belongs to no key.
    pub modules: BTreeSet<String>,
}

/// Writes the keys and the function libraries of a moment to an empty file.
///
/// # Errors
/// The backup is damaged, the writes cannot be replayed, or a disk is full.
pub async fn export(
    store: &Store,
    point: &Point<'_>,
    options: &Options<'_>,
    (file, folder): (&File, &Path),
) -> Result<Exported> {
    point.series.check_snapshots(store, &point.head)?;
    let full = |error| BackupError::local(folder, error);
    let mut output = Output {
        file: RdbWriter::new(file).map_err(full)?,
        folder,
        options,
        now_ms: moment::now(),
        libraries: BTreeSet::new(),
        is_taken: false,
        exported: Exported::default(),
    };
    for (group, spool) in spool::collect(store, point, options.folder).await? {
        let sorter = point.layout().sorter(group)?;
        let source = Source { store, point, group, sorter: &sorter, options };
        source.export(spool, &mut output).await?;
    }
    output.file.finish().map_err(full)?;
    let bytes = file.metadata().map_err(full)?.len();
    let all = output.libraries.len();
    let (libraries, libraries_left_out) = if options.takes_libraries { (all, 0) } else { (0, all) };
    Ok(Exported { bytes, libraries, libraries_left_out, ..output.exported })
}

/// The file that is exported.
struct Output<'a> {
    file: RdbWriter<&'a File>,
    folder: &'a Path,
    options: &'a Options<'a>,
    now_ms: u64,
    /// Every group has all libraries. They are known by their first lines, which name them.
    libraries: BTreeSet<Vec<u8>>,
    /// Whether the last key is in the file.
    is_taken: bool,
    exported: Exported,
}

impl Output<'_> {
    /// Adds a part of a group's data, if it is the product's.
    fn add(&mut self, event: Event<'_>, sorter: &Sorter) -> Result<()> {
        let written: io::Result<()> = match event {
            Event::Key(key) => {
                self.is_taken = self.counts(&key, sorter);
                if self.is_taken { self.file.key(&key) } else { Ok(()) }
            }
            Event::Value { bytes, .. } if self.is_taken => self.file.value(bytes),
            Event::Function(code) => {
                let title = code.split(|byte| *byte == b'\n').next().unwrap_or_default();
                if self.libraries.insert(title.to_vec()) && self.options.takes_libraries {
                    self.file.function(original(code))
                } else {
                    Ok(())
                }
            }
            Event::ModuleData(module) => {
                self.exported.modules.insert(module.to_string());
                Ok(())
            }
            _ => Ok(()),
        };
        written.map_err(|error| BackupError::local(self.folder, error))
    }

    /// Counts a key, and returns whether it belongs in the file.
    fn counts(&mut self, key: &Key<'_>, sorter: &Sorter) -> bool {
        if is_reserved(key.name)
            || key.name.starts_with(LENT_PREFIX)
            || !(self.options.takes)(key.database, key.name)
        {
            return false;
        }
        let has_expired = key.expires_at_ms.is_some_and(|time| time <= self.now_ms);
        match sorter.role(key.database, key.name) {
            KeyRole::Copy => {}
            _ if has_expired => self.exported.expired += 1,
            KeyRole::Stray => self.exported.strays += 1,
            KeyRole::Own => {
                *self.exported.keys.entry(key.database).or_default() += 1;
                return true;
            }
        }
        false
    }
}

/// One group of a backup.
struct Source<'a> {
    store: &'a Store,
    point: &'a Point<'a>,
    group: u32,
    sorter: &'a Sorter,
    options: &'a Options<'a>,
}

impl Source<'_> {
    async fn export(
        &self,
        (snapshot, spool): (Snapshot, Spool),
        out: &mut Output<'_>,
    ) -> Result<()> {
        let Self { store, sorter, options, group, .. } = *self;
        let full = |error| BackupError::local(options.folder, error);
        let left_out = snapshot.sorted_by.as_ref().map(|it| it.sorter(group)).transpose()?;
        let writes = spool.writes(snapshot.database, left_out);
        let effects = Effects::of(&writes)?;
        let mut replay = effects.needs_server().then(|| Replay::new(options)).transpose()?;
        let (mut is_replayed, mut release) = (false, "an unknown release".to_owned());
        let sort = |mut event: Event<'_>| {
            match &mut event {
                Event::Key(key) if effects.may_use(key) => is_replayed = true,
                Event::Key(key) => {
                    (is_replayed, out.is_taken) = (false, false);
                    let Some(database) = effects.database(key.database) else { return Ok(()) };
                    key.database = database;
                }
                Event::Function(_) => is_replayed = effects.changes_functions,
                Event::Value { .. } => {}
                Event::Aux { name: name @ (b"redis-ver" | b"valkey-ver"), value } => {
                    let vendor = if *name == b"redis-ver" { "Redis" } else { "Valkey" };
                    release = format!("{vendor} {}", value.escape_ascii());
                }
                _ => is_replayed = false,
            }
            match replay.as_mut().filter(|_| is_replayed) {
                Some(replay) => replay.add(event).map_err(full),
                None => out.add(event, sorter),
            }
        };
        snapshot::read(store, &self.point.series.name, &snapshot, sort).await?;
        if let Some(replay) = replay {
            let add = |event: Event<'_>| out.add(event, sorter);
            replay.run((&writes, &effects), &release, add).await?;
        }
        Ok(())
    }
}
