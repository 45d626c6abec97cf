//! `codis-admin backup restore` and `backup export`. A restore imports an exported file.

use super::Session;
use super::backup::Source;
use super::import::{NAMED_MAX, OnConflict, Scope, lacking, which};
use super::stops::Stops;
use crate::cli::Consent;
use crate::output::backups::{self, Listed, Plan};
use crate::{Failure, confirm};
use clap::Args;
use codis_backup::restore::Options;
use codis_backup::{Layout, moment};
use codis_conventions::shell;
use codis_conventions::text::count;
use codis_import::{Differences, Progress, Settings};
use codis_member::client::Api;
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1::PlacementRule;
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
    /// was written later is included. By default, the newest one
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

    /// Compare all data at the end; by default, only counts and a sample unless they raise doubts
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
    /// Writes the data to a file in a folder. Returns what it has, and the settings of its time.
    async fn export(
        &self,
        scope: &codis_import::Scope,
        file: (&File, &Path),
    ) -> Result<(Plan, Layout), Failure> {
        let (store, catalogue) = self.source.open().await?;
        let point = catalogue.point(&store, self.at, self.name.as_deref()).await?;
        let options = Options {
            takes: &|database, key| {
                (self.only_db.is_empty() || self.only_db.contains(&database)) && scope.takes(key)
            },
            takes_libraries: scope.takes_all() && self.only_db.is_empty(),
            replay_server: self.replay_server.as_deref(),
            folder: &self.spool_dir,
        };
        let exported = codis_backup::restore::export(&store, &point, &options, file).await?;
        let mut plan = Plan::new(catalogue.product(), &point, exported);
        if self.at.is_none() && self.name.is_none() {
            plan.last_flush = Listed::of(&store, &catalogue).await.last_flush();
        }
        Ok((plan, point.layout().clone()))
    }
}

/// Asks in a thread of its own, so that signals are handled meanwhile.
async fn ask(is_given: bool) -> Result<(), Failure> {
    let (answer, answered) = oneshot::channel();
    std::thread::spawn(move || {
        answer.send(confirm::ask("this writes the keys to the product", is_given))
    });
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
        let (plan, _) =
            Stops::new()?.interrupt(moment.export(&scope, (file.as_file(), folder))).await?;
        file.as_file().sync_all().map_err(|error| cannot_write(&rdb, error))?;
        file.persist_noclobber(&rdb).map_err(|error| cannot_write(&rdb, error.error))?;
        self.output.json_line(&plan);
        self.output.said(&format!("{}\n{} is written", plan.text(), rdb.display()));
        Ok(())
    }

    pub(super) async fn restore_data(&mut self, restore: Restore) -> Result<(), Failure> {
        let Restore { moment, scope, on_conflict, verify, consent, .. } = restore;
        let folder = &moment.spool_dir;
        let new = Settings::new(self.proxies(&scope).await?, folder);
        let mut settings = Settings { scope: which(&scope)?, verify, ..new };
        // It has no name, so that it is gone however this process ends.
        let file = tempfile::tempfile_in(folder).map_err(|it| cannot_create(folder, &it))?;
        let path = PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
        let mut stops = Stops::new()?;
        let (mut plan, layout) =
            stops.interrupt(moment.export(&settings.scope, (&file, folder))).await?;
        plan.move_databases(|database| settings.scope.database(database))?;
        let conflicts =
            stops.interrupt(async { Ok(codis_import::conflicts(&path, &settings).await?) });
        let conflicts = conflicts.await?;
        let mut rules = (Vec::new(), Vec::new());
        if conflicts.is_none()
            && scope.filter.is_empty()
            && scope.db.is_empty()
            && moment.only_db.is_empty()
            && scope.to.is_empty()
        {
            rules = self.missing_rules(&layout).await?;
            plan.settings = self.missing_settings(&layout).await?;
        }
        (plan.conflicts, plan.new_rules) = (conflicts, rules.1.len());
        self.output.json_line(&plan);
        self.output.said(&plan.text());
        self.output.said(&backups::target(&plan, on_conflict.into()));
        if plan.is_empty() {
            let text = "there is nothing to restore: choose another time or filter. `codis-admin \
                        backup list` shows the time before each flush";
            return Err(Failure::Said(text.to_owned()));
        }
        if on_conflict == OnConflict::Stop {
            self.refuse_conflicts(plan.conflicts.as_ref(), "nothing was done")?;
        }
        stops.interrupt(ask(consent.confirm)).await?;
        if !rules.1.is_empty() {
            stops.interrupt(self.edit(rules.0, rules.1, consent, false)).await?;
        }
        // Keys that an interrupted restore has written are skipped.
        settings.on_conflict = match on_conflict {
            OnConflict::Stop if plan.conflicts.is_some() => codis_import::OnConflict::Skip,
            chosen => chosen.into(),
        };
        let progress = Arc::new(Progress::default());
        let work = codis_import::import_own_file(&path, &settings, progress.clone());
        // Nobody listens to this channel, so the first signal ends it.
        self.show(work, &progress, &watch::Sender::new(false)).await?;
        lacking(&progress)?;
        if on_conflict == OnConflict::Stop && progress.seen().skipped > 0 {
            let conflicts = codis_import::conflicts(&path, &settings).await?;
            self.refuse_conflicts(conflicts.as_ref(), "all others are restored")?;
        }
        self.output.said("nothing is missing");
        Ok(())
    }

    fn refuse_conflicts(&self, found: Option<&Differences>, outcome: &str) -> Result<(), Failure> {
        let Some(found) = found.filter(|found| found.count > 0) else { return Ok(()) };
        found.named.iter().take(NAMED_MAX).for_each(|conflict| self.output.said(conflict));
        Err(Failure::Said(format!(
            "the product has {} with another value than the backup; {outcome}. Use --on-conflict \
             skip to keep them, --on-conflict replace to overwrite them, --only-db or \
             --filter to restore less, or --db to restore into another database",
            count(found.count, "item")
        )))
    }

    /// The placement rules to remove and to add, so that the product has those of the backup.
    async fn missing_rules(
        &mut self,
        layout: &Layout,
    ) -> Result<(Vec<PlacementRule>, Vec<PlacementRule>), Failure> {
        let (mut present, mut missing) = (self.get_placement().await?.rules, layout.rules());
        missing.retain(|rule| !present.contains(rule));
        present.retain(|it| {
            missing.iter().any(|new| (new.database, &new.keys) == (it.database, &it.keys))
        });
        Ok((present, missing))
    }

    /// The commands that give the product the settings of the backup. They may not suit its groups.
    async fn missing_settings(&mut self, layout: &Layout) -> Result<Vec<String>, Failure> {
        let present = self.client.call(api::GetSettingsRequest {}, Api::get_settings).await?;
        let own = present.settings.iter().filter_map(|setting| {
            let value = layout.settings.get(&setting.name).unwrap_or(&setting.default);
            (*value != setting.value).then_some(("config set", &setting.name, value))
        });
        let servers = layout.server_settings.iter();
        let servers = servers.filter(|(name, value)| present.servers.get(*name) != Some(value));
        let all = own.chain(servers.map(|(name, value)| ("config servers set", name, value)));
        let line = |(command, name, value): (&str, &String, &String)| {
            format!("codis-admin {command} {}", shell::word(&format!("{name}={value}")))
        };
        Ok(all.map(line).collect())
    }
}
