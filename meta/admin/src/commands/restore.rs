//! `codis-admin backup restore` and `backup export`. A restore imports an exported file.

use super::Session;
use super::backup::Source;
use super::import::{NAMED_MAX, OnConflict, Scope, lacking, which};
use super::import_record::{describe, recorded};
use super::restore_settings::{Missing, user_commands};
use super::stops::Stops;
use crate::cli::Consent;
use crate::cli::{Allow, MoveConsent};
use crate::output::backups::Listed;
use crate::output::restore::{self, Plan};
use crate::{Failure, confirm};
use clap::Args;
use codis_backup::restore::Options;
use codis_backup::{BackupError, Catalogue, Layout, moment};
use codis_conventions::text::count;
use codis_import::{Coverage, Differences, Extra, Progress, Server, Settings, Surplus};
use codis_member::client::Api;
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1::{BackupResult, Import};
use std::cell::Cell;
use std::fs::File;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::{oneshot, watch};

/// Which moment of a store is read, and how.
#[derive(Debug, Args)]
struct Moment {
    #[command(flatten)]
    source: Source,

    /// The time with its zone, such as '2027-01-05 14:03:26Z' or the output of `date`. Nothing that
    /// was written later is included. By default, the newest one, unless the store has a flush
    #[arg(long, value_name = "TIME", value_parser = moment::parse)]
    at: Option<u64>,

    /// Use only this backup of `backup list`
    #[arg(long, value_name = "NAME")]
    name: Option<String>,

    /// Only the keys of this database, and no function libraries; can be repeated
    #[arg(long, value_name = "NUMBER")]
    only_db: Vec<u64>,

    /// The command that starts a temporary server, which replays the writes after the snapshots; by
    /// default, redis-server or valkey-server
    #[arg(long, value_name = "COMMAND")]
    replay_server: Option<String>,

    /// A directory with room for the data; by default, the system's directory for temporary files
    #[arg(long, value_name = "FOLDER", default_value_os_t = std::env::temp_dir())]
    #[arg(hide_default_value = true)]
    spool_dir: PathBuf,
}

/// `codis-admin backup restore`
#[derive(Debug, Args)]
pub(crate) struct Restore {
    #[command(flatten)]
    moment: Moment,

    #[command(flatten)]
    scope: Scope,

    /// What to do with keys that the product has with other values
    #[arg(long, value_enum, default_value_t = OnConflict::Stop)]
    on_conflict: OnConflict,

    /// Overwrite keys with other values, and delete those that the moment did not have, as far as
    /// --filter and --only-db include them
    #[arg(long)]
    exact: bool,

    /// Compare all data at the end. A restore always does
    #[arg(long)]
    verify: bool,

    #[command(flatten)]
    consent: Consent,

    /// Wait for the end. A restore always does, because it runs in this program
    #[arg(long)]
    wait: bool,
}

/// `codis-admin backup export`
#[derive(Debug, Args)]
pub(crate) struct Export {
    #[command(flatten)]
    moment: Moment,

    /// The file to write. It must not exist
    #[arg(long, value_name = "FILE")]
    rdb: PathBuf,

    /// Only keys that match this pattern, as in KEYS; can be repeated
    #[arg(long, value_name = "PATTERN")]
    filter: Vec<String>,
}

/// The errors of `tempfile` name the file, whose name means nothing to the operator.
fn cannot_create(path: &Path, error: &std::io::Error) -> Failure {
    cannot_write(path, error.to_string().split(" at path ").next().unwrap_or_default())
}

fn cannot_write(path: &Path, error: impl std::fmt::Display) -> Failure {
    Failure::Said(format!("cannot write {}: {error}", path.display()))
}

impl Moment {
    fn is_chosen(&self) -> bool {
        self.at.is_some() || self.name.is_some()
    }

    fn takes_database(&self, database: u64) -> bool {
        self.only_db.is_empty() || self.only_db.contains(&database)
    }

    fn takes_libraries(&self, scope: &codis_import::Scope) -> bool {
        scope.takes_all() && self.only_db.is_empty()
    }

    /// Fails if the product knows of a later moment in this store. Returns a note on one elsewhere.
    fn check_newest(
        &self,
        (catalogue, found_ms): (&Catalogue, u64),
        known: &[BackupResult],
    ) -> Result<Option<String>, BackupError> {
        // The store may be mounted under another name here.
        let is_here = |url: &str| {
            let is_listed = |it: &BackupResult| {
                it.url == url
                    && catalogue.series.iter().any(|one| one.name.to_string() == it.series)
            };
            url.trim_end_matches('/') == self.source.from.trim_end_matches('/')
                || known.iter().any(is_listed)
        };
        // A moment that the store has is not newer than the one found, whatever its time is.
        let is_stored = |it: &BackupResult| {
            let own = catalogue.series.iter().filter(|one| one.name.to_string() == it.series);
            own.flat_map(codis_backup::Series::ranges)
                .any(|(from, to)| (from..=to).contains(&it.unix_ms))
        };
        let newer = known.iter().filter(|it| it.unix_ms > found_ms && !is_stored(it));
        let Some(newest) = newer.max_by_key(|it| (is_here(&it.url), it.unix_ms)) else {
            return Ok(None);
        };
        let BackupResult { url, series, unix_ms, .. } = newest;
        let made =
            format!("the product has stored {series} in {url}, up to {}", moment::text(*unix_ms));
        if !is_here(url) {
            return Ok(Some(format!("{}, which is newer", codis_import::printable(&made))));
        }
        let hint =
            if url.starts_with("file:") { ". It may be on the disk of another member" } else { "" };
        let why = format!("{made}, but the store here lacks that{hint}");
        Err(BackupError::NotNewest { why, older_ms: found_ms })
    }

    /// Only the operator knows whether a flush was a mistake that the restore should undo.
    fn refuse_after_flush(&self, store: &Listed, newest_ms: u64) -> Result<(), Failure> {
        let flushes = store.flushes_of(|database| self.takes_database(database));
        if flushes.is_empty() {
            return Ok(());
        }
        Err(Failure::Said(format!(
            "the newest moment lacks the data that was flushed before it, so nothing was done. \
             Choose a moment:\n  {}\n  the newest data is --at '{}'",
            flushes.join("\n  "),
            moment::text(newest_ms)
        )))
    }

    /// Writes the data to a file in a folder. Returns what it has, and the settings of its time.
    /// `known` are the backups that the product remembers.
    async fn export(
        &self,
        (scope, known): (&codis_import::Scope, &[BackupResult]),
        file: (&File, &Path),
    ) -> Result<(Plan, Layout), Failure> {
        let (store, catalogue) = self.source.open().await?;
        let point = catalogue.point(&store, self.at, self.name.as_deref()).await?;
        let is_chosen = self.is_chosen();
        let newer =
            self.check_newest((&catalogue, point.unix_ms()), if is_chosen { &[] } else { known })?;
        // The name of a continuous backup chooses no moment.
        if !is_chosen
            || self.at.is_none() && point.series.name.kind == codis_backup::Kind::Continuous
        {
            self.refuse_after_flush(&Listed::of(&store, &catalogue).await, point.unix_ms())?;
        }
        let options = Options {
            takes: &|database, key| self.takes_database(database) && scope.takes(key),
            takes_libraries: self.takes_libraries(scope),
            replay_server: self.replay_server.as_deref(),
            folder: &self.spool_dir,
        };
        let exported = codis_backup::restore::export(&store, &point, &options, file).await?;
        let mut plan = Plan::new(catalogue.product(), &point, exported);
        plan.newer = newer;
        Ok((plan, point.layout().clone()))
    }
}

/// Asks in a thread of its own, so that signals are handled meanwhile.
async fn ask(is_exact: bool, is_given: bool) -> Result<(), Failure> {
    let what = match is_exact {
        true => "this writes the keys to the product, and deletes the others",
        false => "this writes the keys to the product",
    };
    let (answer, answered) = oneshot::channel();
    std::thread::spawn(move || answer.send(confirm::ask(what, is_given)));
    answered.await.unwrap_or_else(|_| Err(Failure::Said("nothing was done".to_owned())))
}

impl Session {
    pub(super) async fn export(
        &self,
        Export { moment, rdb, filter }: Export,
    ) -> Result<(), Failure> {
        let scope = codis_import::Scope::new(filter, Default::default())
            .map_err(|error| Failure::Said(error.to_string()))?;
        if rdb.exists() {
            return Err(cannot_write(&rdb, "it exists already"));
        }
        let folder = rdb.parent().filter(|it| *it != Path::new("")).unwrap_or(Path::new("."));
        let file =
            tempfile::NamedTempFile::new_in(folder).map_err(|it| cannot_create(&rdb, &it))?;
        let (mut plan, layout) =
            Stops::new()?.interrupt(moment.export((&scope, &[]), (file.as_file(), folder))).await?;
        let missing = Missing::of(&layout, &[], None);
        (plan.rules, plan.settings) = (missing.rule_commands(), missing.settings);
        plan.users = user_commands(&layout, &[]);
        file.as_file().sync_all().map_err(|error| cannot_write(&rdb, error))?;
        file.persist_noclobber(&rdb).map_err(|error| cannot_write(&rdb, error.error))?;
        self.output.json_line(&plan);
        self.output.said(&format!("{}\n{} is written", plan.text(), rdb.display()));
        if scope.takes_all() { plan.check_modules() } else { Ok(()) }
    }

    pub(super) async fn restore_data(&mut self, restore: Restore) -> Result<(), Failure> {
        let Restore { moment, scope, mut on_conflict, exact, consent, .. } = restore;
        if exact && on_conflict == OnConflict::Skip {
            let text = "--exact overwrites keys, so it cannot be used with --on-conflict skip";
            return Err(Failure::Said(text.to_owned()));
        } else if exact {
            on_conflict = OnConflict::Replace;
        }
        let folder = &moment.spool_dir;
        self.check_clocks(&scope).await?;
        let new = Settings::new(self.proxies(&scope).await?, folder);
        let settings = Settings { scope: which(&scope)?, ..new };
        // With --to, there may be no metadata group to ask.
        let known = if scope.to.is_empty() { self.known_backups().await? } else { Vec::new() };
        // It has no name, so that it is gone however this process ends.
        let file = tempfile::tempfile_in(folder).map_err(|it| cannot_create(folder, &it))?;
        let path = PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
        let mut stops = Stops::new()?;
        let (mut plan, layout) =
            stops.interrupt(moment.export((&settings.scope, &known), (&file, folder))).await?;
        plan.move_databases(|database| settings.scope.database(database))?;
        let conflicts =
            stops.interrupt(async { Ok(codis_import::conflicts(&path, &settings).await?) });
        let conflicts = conflicts.await?;
        let was_served = layout.served()?;
        let coverage = Coverage {
            key: &|database, key| moment.takes_database(database) && was_served(database, key),
            libraries: moment.takes_libraries(&settings.scope),
        };
        let compare = async {
            // An empty product has nothing to lose, but it may have libraries.
            if conflicts.is_none() && !exact {
                return Ok((None, Extra::default()));
            }
            let surplus = Surplus::of(&path, &settings, coverage).await?;
            let found = surplus.find().await?;
            Ok((Some(surplus), found))
        };
        let (surplus, found) = stops.interrupt(compare).await?;
        let mut missing = match scope.to.is_empty() {
            true => self.missing(&layout).await?,
            false => Missing::of(&layout, &[], None),
        };
        let is_whole = scope.filter.is_empty() && scope.db.is_empty() && moment.only_db.is_empty();
        let gets_rules = conflicts.is_none() && is_whole && scope.to.is_empty();
        if gets_rules {
            plan.new_rules = missing.rules.len();
        } else {
            plan.rules = missing.rule_commands();
        }
        plan.settings = std::mem::take(&mut missing.settings);
        let is_asked = scope.to.is_empty() && !layout.users.is_empty();
        let present = if is_asked { self.users().await?.users } else { Vec::new() };
        plan.users = user_commands(&layout, &present);
        (plan.conflicts, plan.surplus) = (conflicts, Some(found));
        self.output.json_line(&plan);
        self.output.said(&plan.text());
        // The newest moment may be the one just after a flush.
        if plan.is_empty() && !(exact && moment.is_chosen()) {
            let text = "there is nothing to restore: choose another time or filter. `codis-admin \
                        backup list` shows the time before each flush";
            return Err(Failure::Said(text.to_owned()));
        }
        if let Some(Server { address, product: Some(product), .. }) = settings.proxies.first() {
            self.output.said(&format!("the target is {product}, at {address}"));
        }
        self.output.said(&restore::target(&plan, on_conflict.into(), exact));
        if on_conflict == OnConflict::Stop {
            self.refuse_conflicts(plan.conflicts.as_ref(), "nothing was done")?;
        }
        stops.interrupt(ask(exact, consent.confirm)).await?;
        let databases = moment.only_db.iter().map(|it| settings.scope.database(*it)).collect();
        let import =
            Import { is_restore: true, ..describe(&moment.source.from, &scope, databases) };
        let record = stops.interrupt(self.begin_record(&scope, import)).await?;
        let progress = Arc::new(Progress::default());
        let is_untouched = Cell::new(true);
        let write = async {
            if plan.new_rules > 0 {
                // The rules of a backup are those that its programs have used.
                let allow = Allow { separation: true, ..Allow::default() };
                let consent = MoveConsent { confirm: consent.confirm, allow };
                stops.interrupt(self.edit(missing.replaced, missing.rules, consent, false)).await?;
            }
            is_untouched.set(false);
            if let Some(surplus) = surplus.as_ref().filter(|_| exact) {
                // First, because the servers may need the room.
                let deleted = stops.interrupt(async { Ok(surplus.delete().await?) }).await?;
                self.output.said(&format!("deleted {}", count(deleted.all.count, "item")));
            }
            let has_keys = plan.conflicts.is_some();
            self.write_keys((&path, &progress), &settings, on_conflict, has_keys).await
        };
        recorded(record, (&progress, || is_untouched.get()), write).await?;
        // It has run to its end, and a repetition would not change the following.
        lacking(&progress)?;
        if on_conflict == OnConflict::Stop && progress.seen().skipped > 0 {
            let conflicts = codis_import::conflicts(&path, &settings).await?;
            self.refuse_conflicts(conflicts.as_ref(), "all others are restored")?;
        }
        let remaining = match &surplus {
            Some(surplus) => Stops::new()?.interrupt(async { Ok(surplus.find().await?) }).await?,
            None => Extra::default(),
        };
        self.output.said(&plan.result(&remaining));
        if exact && remaining.all.count > 0 {
            return Err(Failure::Said(format!(
                "applications have written {} during the restore: stop them, and repeat it",
                count(remaining.all.count, "new item")
            )));
        }
        if scope.filter.is_empty() {
            plan.check_modules()?;
        }
        self.output.said("nothing is missing");
        Ok(())
    }

    async fn write_keys(
        &mut self,
        (path, progress): (&Path, &Arc<Progress>),
        settings: &Settings,
        chosen: OnConflict,
        has_keys: bool,
    ) -> Result<(), Failure> {
        // Keys that an interrupted restore has written are skipped.
        let on_conflict = match chosen {
            OnConflict::Stop if has_keys => codis_import::OnConflict::Skip,
            chosen => chosen.into(),
        };
        let settings = Settings { on_conflict, ..settings.clone() };
        let work = codis_import::import_own_file(path, &settings, progress.clone());
        // Nobody listens to this channel, so the first signal ends it.
        self.show(work, progress, &watch::Sender::new(false)).await?;
        Ok(())
    }

    fn refuse_conflicts(&self, found: Option<&Differences>, outcome: &str) -> Result<(), Failure> {
        let Some(found) = found.filter(|found| found.count > 0) else { return Ok(()) };
        found.named.iter().take(NAMED_MAX).for_each(|conflict| self.output.said(conflict));
        Err(Failure::Said(format!(
            "the product has {} with another value than the backup; {outcome}. Use --on-conflict \
             skip to keep them, --on-conflict replace to overwrite them, --exact to also delete newer \
             keys, --only-db or --filter to restore less, or --db to restore into another database",
            count(found.count, "item")
        )))
    }

    /// The last good backups that the product remembers, each with its newest moment.
    async fn known_backups(&mut self) -> Result<Vec<BackupResult>, Failure> {
        let status = self.client.call(api::GetBackupsRequest {}, Api::get_backups).await?;
        let mut stored = status.stored.unwrap_or_default();
        if let Some(last) = &mut stored.last_scheduled {
            last.unix_ms = last.unix_ms.max(status.newest_unix_ms.unwrap_or(0));
        }
        let all = [stored.last_good, stored.last_ordered, stored.last_scheduled].into_iter();
        Ok(all.flatten().filter(|result| result.failure.is_empty()).collect())
    }

    async fn missing(&mut self, layout: &Layout) -> Result<Missing, Failure> {
        let settings = self.client.call(api::GetSettingsRequest {}, Api::get_settings).await?;
        Ok(Missing::of(layout, &self.get_placement().await?.rules, Some(&settings)))
    }
}
