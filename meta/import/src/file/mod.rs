//! Copies an RDB file or an append-only file.
//!
//! [`input`] and [`manifest`] find and unpack the files, and [`records`] reads them, several times:
//!
//! 1. For their outline. Nothing is written if they are damaged.
//! 2. If they have commands and the target has keys, for conflicts.
//! 3. To write them. [`replay`] runs the commands in their [`Replayed`] form, and [`hold`] delays
//!    all expiry until the end. [`scratch`] has keys that are needed only for a while.
//! 4. To compare them with the target, as far as they are [`evidence`] of the values.
//!
//! [`surplus`] finds what only the target has, for the restore of a backup.

mod emulate;
mod evidence;
mod hold;
mod input;
mod keys;
mod manifest;
mod records;
mod replay;
mod scratch;
mod surplus;

pub use surplus::{Coverage, Extra, Surplus};

use crate::census::Census;
use crate::compare::{Differences, EXTRA, exist};
use crate::expiry::hash;
use crate::lane::Lane;
use crate::own::{OwnKeys, TargetScan};
use crate::progress::{Phase, Progress};
use crate::snapshot::Snapshot;
use crate::state::State;
use crate::wire::{Pipeline, is_any};
use crate::write::{Existing, conflict};
use crate::{ImportError, OnConflict, Result, Settings, Shared, functions, reconcile};
use codis_replication::rdb::{Event, Key};
use codis_replication::replay::Replayed;
use evidence::{Comparison, stated};
use input::Part;
use keys::{Finder, written};
use records::{Outline, Record, Records};
use replay::Replay;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// How many keys are checked for conflicts together.
const CONFLICT_KEYS: usize = 10_000;

/// Copies an RDB file or an append-only file, whichever it is. `path` may also be the folder
/// `appendonlydir`, a manifest, or `-` for standard input.
///
/// # Errors
/// The reason why it ended early, or why the target does not have the file's data.
pub async fn import_file(path: &Path, settings: &Settings, progress: Arc<Progress>) -> Result<()> {
    progress.add_source(&path.display().to_string());
    let parts = input::parts(path, &settings.folder).await?;
    let outline = Records::outline(&parts, &progress).await?;
    if let (Some(cut), Some(last)) = (outline.cut, parts.last()) {
        let path = last.path.display();
        progress.note(format!(
            "{path} ends {cut}. That end was never completely written, and is left out"
        ));
    }
    let own = match settings.on_conflict {
        OnConflict::Replace => OwnKeys::scan(settings).await?,
        OnConflict::Stop | OnConflict::Skip => OwnKeys::default(),
    };
    import_parts(parts, outline, settings, progress, own).await
}

/// The same for an RDB file that the caller has just written. It is not searched for damage first,
/// and other keys are left to [`Surplus`].
///
/// # Errors
/// As for [`import_file`].
pub async fn import_own_file(
    path: &Path,
    settings: &Settings,
    progress: Arc<Progress>,
) -> Result<()> {
    progress.add_source("the backup");
    let (parts, own) = (vec![Part::open(path)?], OwnKeys::default());
    import_parts(parts, Outline::default(), settings, progress, own).await
}

async fn import_parts(
    parts: Vec<Part>,
    outline: Outline,
    settings: &Settings,
    progress: Arc<Progress>,
    own: OwnKeys,
) -> Result<()> {
    let state = State { census: settings.prepare_target().await?, ..State::default() };
    let shared = Shared::new(settings, progress, (state, Default::default(), own));
    let files = Files { shared, parts, outline };
    if files.outline.has_commands && !files.shared.was_empty() {
        files.meet_conflicts().await?;
    }
    let mut replay = Replay::new(&files.shared);
    let written = files.write(&mut replay).await;
    // Also after an error, because the target has the keys.
    written.and(replay.release().await)?;
    files.shared.progress.source(0, |source| source.phase = Phase::Ended);
    if files.shared.progress.has_troubles() {
        return Ok(());
    }
    files.judge().await
}

/// The keys and the function libraries of an RDB file that the target has with other values. `None`
/// if there are none, and the target has no keys. Nothing is written.
///
/// # Errors
/// The file or the target cannot be read.
pub async fn conflicts(path: &Path, settings: &Settings) -> Result<Option<Differences>> {
    let files = Files::unwritten(path, settings, settings.prepare_target().await?)?;
    let (mut lane, is_empty) =
        (Lane::new(files.shared.proxies.clone(), 0), files.shared.was_empty());
    if is_empty && lane.call(0, &[b"FUNCTION", b"LIST"]).await?.into_list().is_empty() {
        return Ok(None);
    }
    let (mut comparison, mut libraries) = (Comparison::new(&files.shared), Vec::new());
    comparison.allows_missing = true;
    let take = async |record: Record<'_>| {
        let Record::Snapshot(event) = record else { return Ok(()) };
        let database = match &event {
            Event::Key(key) if !is_empty => files.database_of(key),
            Event::Function(code)
                if functions::is_loaded(&mut lane, code).await? == Some(false) =>
            {
                libraries.push(format!("the library '{}' has other code", functions::shown(code)));
                None
            }
            _ => None,
        };
        comparison.event(event, database).await
    };
    files.records().for_each(take).await?;
    let mut found = comparison.finish().await?;
    found.count += libraries.len() as u64;
    found.named.splice(..0, libraries);
    Ok((!is_empty || found.count > 0).then_some(found))
}

struct Files {
    shared: Arc<Shared>,
    parts: Vec<Part>,
    outline: Outline,
}

impl Files {
    /// An RDB file that is only read.
    fn unwritten(path: &Path, settings: &Settings, census: Option<Census>) -> Result<Self> {
        let state = (State { census, ..State::default() }, Default::default(), Default::default());
        let shared = Shared::new(settings, Arc::default(), state);
        shared.progress.add_source("");
        Ok(Self { shared, parts: vec![Part::open(path)?], outline: Outline::default() })
    }

    fn records(&self) -> Records<'_> {
        Records::new(&self.parts, &self.shared.progress, Some(&self.outline))
    }

    /// The database of the target for a key of a snapshot, if it is copied.
    fn database_of(&self, key: &Key<'_>) -> Option<u64> {
        self.shared.scope.takes(key.name).then(|| self.shared.scope.database(key.database))
    }

    /// Visits each key that a command writes, with its database of the target and the position of
    /// the command. The keys come in batches.
    async fn written_keys(
        &self,
        mut visit: impl AsyncFnMut(Vec<(u64, Vec<u8>, u64)>) -> Result<()>,
    ) -> Result<()> {
        let mut finder = Finder::new(&self.shared).await?;
        let mut batch = Vec::new();
        let take = async |record: Record<'_>| {
            let Record::Command(command, place) = record else { return Ok(()) };
            let replayed = Replayed::of(command.args().collect());
            for words in replayed.commands() {
                let keys = finder.keys(&self.shared, &words, place).await?;
                batch.extend(
                    written(&keys).map(|(database, key)| (database, key.to_vec(), place.position)),
                );
            }
            if batch.len() >= CONFLICT_KEYS {
                visit(std::mem::take(&mut batch)).await?;
            }
            Ok(())
        };
        self.records().for_each(take).await?;
        visit(batch).await
    }

    /// Handles the keys of commands that the target has already. RESTORE finds those of snapshots.
    async fn meet_conflicts(&self) -> Result<()> {
        let (shared, mut lane) = (&self.shared, Lane::new(self.shared.proxies.clone(), 0));
        self.written_keys(async |batch| {
            let mut databases: BTreeMap<u64, BTreeSet<Vec<u8>>> = BTreeMap::new();
            batch.into_iter().for_each(|(database, key, _)| {
                _ = databases.entry(database).or_default().insert(key)
            });
            for (database, keys) in databases {
                let (keys, mut deletes) = (Vec::from_iter(keys), Pipeline::default());
                let is_there = exist(&mut lane, database, &keys).await?;
                for (key, _) in keys.iter().zip(is_there).filter(|(_, is_there)| *is_there) {
                    match shared.on_conflict {
                        OnConflict::Replace => {
                            shared.own.note_written(database, key);
                            deletes.add(&[b"UNLINK", key]);
                        }
                        _ => conflict(shared, database, key)?,
                    }
                }
                for reply in lane.ask(database, &deletes).await? {
                    ImportError::of_target(reply)?;
                }
            }
            Ok(())
        })
        .await
    }

    async fn write(&self, replay: &mut Replay<'_>) -> Result<()> {
        let (shared, holds) = (&self.shared, self.outline.has_commands);
        let mut snapshot = None;
        let mut lane = Lane::new(shared.proxies.clone(), 0);
        let begin = || {
            let mut snapshot = Snapshot::new(shared.clone(), None, Existing::Conflict);
            snapshot.field_time = holds.then_some(hold::shifted);
            snapshot
        };
        let mut finder = if holds { Some(Finder::new(shared).await?) } else { None };
        let take = async |record: Record<'_>| {
            match record {
                Record::Snapshot(Event::End) => {
                    if let Some(snapshot) = snapshot.take() {
                        Snapshot::finish(snapshot).await?;
                    }
                }
                Record::Scratch(key, content) => {
                    let name = replay.scratch.name(content, key.name)?;
                    let mut key = Key { name: &name, ..key };
                    replay.hold.snapshot_key(scratch::DATABASE, &mut key)?;
                    snapshot.get_or_insert_with(begin).take_key(scratch::DATABASE, key);
                }
                Record::Snapshot(mut event) => {
                    // Its expiry is delayed if commands follow.
                    if let (Event::Key(key), true) = (&mut event, holds)
                        && let Some(database) = self.database_of(key)
                    {
                        replay.hold.snapshot_key(database, key)?;
                    }
                    let snapshot = snapshot.get_or_insert_with(begin);
                    snapshot.take(event);
                    if snapshot.is_full() {
                        snapshot.flush().await?;
                    }
                }
                Record::Command(command, place)
                    if is_any(command.name(), &["FUNCTION", "SCRIPT"]) =>
                {
                    if place.keeps_functions() {
                        functions::run(&mut lane, shared, &command.args().collect::<Vec<_>>())
                            .await?;
                        shared.progress.commands.fetch_add(1, Relaxed);
                    }
                }
                Record::Command(command, _)
                    if is_any(command.name(), &["PING", "PUBLISH", "SPUBLISH"]) => {}
                Record::Command(command, _) if !command.is_whole() => {
                    shared.progress.trouble(format!(
                        "{} has an argument of more than 512 MB",
                        command.name().escape_ascii()
                    ));
                }
                Record::Command(command, place) => {
                    let Some(finder) = &mut finder else { return Ok(()) };
                    let replayed = Replayed::of(command.args().collect());
                    for words in replayed.commands() {
                        let keys = finder.keys(shared, &words, place).await?;
                        if keys.is_empty() && place.database().is_some() {
                            replay.unknown(words[0]);
                        }
                        replay.run(words, &keys).await?;
                    }
                }
                Record::Nothing => {}
            }
            Ok(())
        };
        self.records().for_each(take).await?;
        replay.flush().await
    }

    /// Gives the verdict.
    async fn judge(&self) -> Result<()> {
        let (shared, mut lane) = (&self.shared, Lane::new(self.shared.proxies.clone(), 0));
        shared.progress.is_judging.store(true, Relaxed);
        let (mut differences, built) = self.compare().await?;
        if shared.is_exact || shared.own.is_any_replaced() {
            self.settle_other_keys(&mut lane, &mut differences).await?;
        }
        let now = Census::take(&mut lane).await?;
        let losses = Census::losses(shared.census.as_ref(), now.as_ref());
        match losses.clone() {
            _ if built == 0 || differences.count > 0 => {}
            Some(why) => return Err(ImportError::Unproven(why)),
            None => shared.progress.note(format!(
                "the file does not have the values of {built} keys, because its commands build \
                 them. The target has run all of these commands, and has lost no key"
            )),
        }
        reconcile::verdict(differences, losses)
    }

    /// Deletes or names the keys that the target had before, and that the file lacks. They may be
    /// what is left of an older copy.
    async fn settle_other_keys(&self, lane: &mut Lane, found: &mut Differences) -> Result<()> {
        let Shared { own, scope, progress, is_exact, .. } = &*self.shared;
        let mut scan = TargetScan::new(lane, scope).await?;
        while let Some((database, keys)) = scan.next().await? {
            let mut deletes = Pipeline::default();
            for key in keys.iter().filter(|key| own.has(database, key)) {
                match is_exact {
                    true => deletes.add(&[b"UNLINK", key]),
                    false => found.add(database, key, EXTRA),
                }
            }
            for reply in lane.ask(database, &deletes).await? {
                let deleted = ImportError::of_target(reply)?.integer().unwrap_or(0);
                progress.compared.deleted.fetch_add(deleted.unsigned_abs(), Relaxed);
            }
        }
        Ok(())
    }

    /// Compares every key whose value the file has. Also returns the number of the others.
    async fn compare(&self) -> Result<(Differences, usize)> {
        // The position of the last command for each key.
        let mut last: HashMap<u64, u64> = HashMap::new();
        if self.outline.has_commands {
            self.written_keys(async |batch| {
                last.extend(
                    batch.into_iter().map(|(database, key, at)| (hash((database, &key[..])), at)),
                );
                Ok(())
            })
            .await?;
        }
        let shared = &self.shared;
        let mut comparison = Comparison::new(shared);
        let take = async |record: Record<'_>| {
            match record {
                Record::Snapshot(event) => {
                    let is_final = |key: &Key<'_>, database: &u64| {
                        !last.contains_key(&hash((*database, key.name)))
                    };
                    let database = match &event {
                        Event::Key(key) => self.database_of(key).filter(|it| is_final(key, it)),
                        _ => None,
                    };
                    comparison.event(event, database).await?;
                }
                Record::Command(command, place) => {
                    let Some(database) = place.database().map(|it| shared.scope.database(it))
                    else {
                        return Ok(());
                    };
                    // Of a key that a command has twice, the later value counts.
                    let replayed = Replayed::of(command.args().collect());
                    for words in replayed.commands().rev() {
                        let key = hash((database, words.get(1).copied().unwrap_or_default()));
                        if let Some(wanted) = (last.get(&key) == Some(&place.position))
                            .then(|| stated(&words))
                            .flatten()
                        {
                            last.remove(&key);
                            comparison.add(database, wanted).await?;
                        }
                    }
                }
                Record::Scratch(..) | Record::Nothing => {}
            }
            Ok(())
        };
        self.records().for_each(take).await?;
        Ok((comparison.finish().await?, last.len()))
    }
}
