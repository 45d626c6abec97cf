//! `codis-admin backup`: the leader makes backups, and this program reads them.

use super::Session;
use super::operation::WaitReport;
use super::restore::{Export, Restore};
use crate::cli::Consent;
use crate::output::backups::{self, Listed};
use crate::{Failure, confirm, output};
use clap::{Args, Subcommand};
use codis_backup::{BackupError, Catalogue, Retries, Store};
use codis_conventions::text::count;
use codis_member::client::Api;
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as meta;
use codis_service::config::Period;
use codis_state::backups::{Location, TIME_S_MAX};
use codis_state::operations::Kind;
use std::hash::{BuildHasher as _, RandomState};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// How often the leader is asked about a backup, and how often its progress is printed.
const LOOK_EVERY: Duration = Duration::from_millis(50);
const SAY_EVERY: Duration = Duration::from_secs(5);

#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Make one consistent backup of all groups
    #[command(
        after_help = "Example:\n  codis-admin backup create --to file:///var/backups/shop --wait"
    )]
    Create {
        /// The store: file:///FOLDER on the machine of the leader, or s3://BUCKET/PREFIX
        #[arg(long, value_name = "URL", value_parser = url)]
        to: String,
        /// Wait until the backup is complete
        #[arg(long)]
        wait: bool,
    },
    /// Make backups regularly, and with --continuous of every second
    #[command(after_help = "Examples:
  codis-admin backup schedule --to s3://bucket/shop --every 6h --keep 7d --continuous
  codis-admin backup schedule --off")]
    Schedule {
        /// The store, as for create
        #[arg(long, value_name = "URL", value_parser = url, required_unless_present = "off")]
        to: Option<String>,
        /// The time between two snapshots of all groups
        #[arg(long, value_name = "TIME", default_value = "24h", value_parser = interval)]
        every: u64,
        /// How far back a restore must be possible, such as 7d, 4w or 3mo. Older backups of the
        /// schedule are deleted
        #[arg(long, value_name = "TIME", default_value = "7d", value_parser = retention)]
        keep: Retention,
        /// Also store all writes between the snapshots
        #[arg(long)]
        continuous: bool,
        /// End the schedule. The store keeps its backups
        #[arg(long, conflicts_with_all = ["to", "every", "keep", "continuous"])]
        off: bool,
        #[command(flatten)]
        consent: Consent,
    },
    /// Show the schedule, the last good backup and the lag
    #[command(after_help = "Example:\n  codis-admin backup status")]
    Status,
    /// Show which times a store can restore, and when data was flushed
    #[command(after_help = "Example:\n  codis-admin backup list --from s3://bucket/shop")]
    List(Source),
    /// Read all files of a store, and check them
    #[command(after_help = "Example:\n  codis-admin backup verify --from s3://bucket/shop")]
    Verify(Source),
    /// Write the data of a moment into this product
    #[command(after_help = "Examples:
  codis-admin backup restore --from s3://bucket/shop --at '2027-01-05 14:03:26Z' --exact
  codis-admin backup restore --from file:///var/backups/shop --filter 'user:*' --db 0=3 --confirm

It shows a plan first. Run it again to continue after an interruption.")]
    Restore(Restore),
    /// Write the data of a moment to one RDB file, which a single server loads
    #[command(
        after_help = "Example:\n  codis-admin backup export --from s3://bucket/shop --rdb dump.rdb"
    )]
    Export(Export),
}

/// A store that is read.
#[derive(Debug, Args)]
pub(crate) struct Source {
    /// The store: file:///FOLDER on this machine, or s3://BUCKET/PREFIX
    #[arg(long, value_name = "URL", value_parser = url)]
    pub(super) from: String,
}

impl Source {
    pub(super) async fn open(&self) -> Result<(Store, Catalogue), Failure> {
        let retries = Retries::default();
        let store = Store::open(&self.from, &retries)?;
        tokio::spawn(report_retries(retries.error.subscribe(), retries.limit));
        let catalogue = Catalogue::read(&store).await?;
        Ok((store, catalogue))
    }
}

/// Says why the command waits.
async fn report_retries(mut errors: watch::Receiver<Option<String>>, limit: Duration) {
    let limit = Period(limit);
    while let Ok(Some(error)) = errors.wait_for(Option::is_some).await.map(|it| it.clone()) {
        let error = codis_import::printable(&error);
        eprintln!("warning: a request to the store is repeated, for at most {limit}: {error}");
        tokio::time::sleep(SAY_EVERY * 6).await;
    }
}

const LACKS_OWNER: &str = "the backups can be restored, but codis-backup.json is missing or \
                           damaged, so no more can be added: put it back, or choose another folder \
                           or prefix";

fn url(text: &str) -> Result<String, String> {
    Location::parse(text).map(|_| text.to_owned())
}

fn whole_seconds(text: &str) -> Result<u64, String> {
    if text.parse::<f64>().is_ok() {
        return Err("give a unit, as in 30m, 6h or 7d".to_owned());
    }
    let time = Period::up_to(text, Duration::from_secs(TIME_S_MAX));
    let seconds = time.map_err(|error| error.to_string())?.0.as_secs();
    (seconds > 0).then_some(seconds).ok_or_else(|| "give at least 1s".to_owned())
}

fn interval(text: &str) -> Result<u64, String> {
    let seconds = whole_seconds(text)?;
    if let Some(readings) = Period::ambiguity(text) {
        eprintln!("warning: --every is {}, but {readings}", Period::from_secs(seconds));
    }
    Ok(seconds)
}

/// The value of `--keep`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Retention {
    seconds: u64,
    /// The number, if its unit was a bare `m`.
    minutes: Option<u64>,
}

fn retention(text: &str) -> Result<Retention, String> {
    // Of all times, only this one deletes data if its months are read as minutes.
    if let Some(readings) = Period::ambiguity(text) {
        return Err(readings.to_string());
    }
    let number = |text: &str| text.trim().parse::<u64>().ok();
    let before_m = text.trim().strip_suffix('m');
    if let Some((years, rest)) = before_m.and_then(|time| time.split_once('y'))
        && let (Some(years), Some(rest)) = (number(years), number(rest))
    {
        return Err(format!(
            "{rest}m can mean {rest} minutes or {rest} months; write {years}y{rest}min or \
             {years}y{rest}mo"
        ));
    }
    let minutes = before_m.and_then(number);
    Ok(Retention { seconds: whole_seconds(text)?, minutes })
}

impl Retention {
    /// Minutes that end before the next backup were probably meant as months.
    fn refuse_ambiguous(self, every_s: u64) -> Result<(), Failure> {
        let Some(number) = self.minutes.filter(|_| self.seconds < every_s) else {
            return Ok(());
        };
        Err(Failure::Said(format!(
            "--keep {number}m is shorter than --every, and can mean {number} minutes or {number} \
             months; write {number}min or {number}mo"
        )))
    }
}

/// What a new schedule does to the backups in its store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RetentionEffect {
    None,
    /// They expire earlier, but none has expired yet.
    Shortens,
    MayDelete,
}

impl From<BackupError> for Failure {
    fn from(error: BackupError) -> Self {
        Self::Said(codis_import::printable(&error.to_string()))
    }
}

impl Session {
    pub(super) async fn data_backup(&mut self, command: BackupCommand) -> Result<(), Failure> {
        match command {
            BackupCommand::Create { to, wait } => self.create_backup(to, wait).await,
            BackupCommand::Schedule { to, every, keep, continuous, consent, .. } => {
                let (every_s, keep_s) = (every, keep.seconds);
                let schedule = to.map(|url| meta::BackupSchedule {
                    url,
                    every_s,
                    keep_s,
                    continuous,
                    ..Default::default()
                });
                if let Some(new) = &schedule {
                    self.confirm_retention(new, keep, consent).await?;
                }
                let what = backups::schedule(schedule.as_ref());
                let request = api::ScheduleBackupsRequest { call: self.named(), schedule };
                let changed = self.client.call(request, Api::schedule_backups).await?;
                self.changed(&what, &changed)
            }
            BackupCommand::Status => {
                let status = self.backups().await?;
                let text = || backups::status(&status).join("\n");
                self.output.answer("codis.admin.v1.BackupStatus", &status, text)
            }
            BackupCommand::List(from) => self.list_backups(&from).await,
            BackupCommand::Verify(from) => self.verify_backups(&from).await,
            BackupCommand::Restore(restore) => self.restore_data(restore).await,
            BackupCommand::Export(export) => self.export(export).await,
        }
    }

    /// Whether the product has the schedule that a command would set.
    pub(super) async fn is_scheduled(&mut self, command: &BackupCommand) -> Result<bool, Failure> {
        let BackupCommand::Schedule { to, every, keep, continuous, .. } = command else {
            return Ok(false);
        };
        let present = self.backups().await?.stored.and_then(|stored| stored.schedule);
        let present = present.map(|it| (it.url, it.every_s, it.keep_s, it.continuous));
        Ok(present == to.clone().map(|url| (url, *every, keep.seconds, *continuous)))
    }

    /// Whether the schedule that a command would set deletes backups which are kept now.
    pub(super) async fn expires_backups(
        &mut self,
        command: &BackupCommand,
    ) -> Result<bool, Failure> {
        let BackupCommand::Schedule { to: Some(url), every, keep, .. } = command else {
            return Ok(false);
        };
        let (url, every_s, keep_s) = (url.clone(), *every, keep.seconds);
        let new = meta::BackupSchedule { url, every_s, keep_s, ..Default::default() };
        Ok(!self.is_scheduled(command).await?
            && self.effect_on_backups(&new).await? == RetentionEffect::MayDelete)
    }

    async fn backups(&mut self) -> Result<api::BackupStatus, Failure> {
        Ok(self.client.call(api::GetBackupsRequest {}, Api::get_backups).await?)
    }

    /// Asks before backups are kept for less time, or no longer have every moment.
    async fn confirm_retention(
        &mut self,
        new: &meta::BackupSchedule,
        keep: Retention,
        consent: Consent,
    ) -> Result<(), Failure> {
        keep.refuse_ambiguous(new.every_s)?;
        let present = self.backups().await?.stored.and_then(|stored| stored.schedule);
        if present.is_some_and(|it| it.continuous) && !new.continuous {
            confirm::ask("without --continuous, this ends the log of all writes", consent.confirm)?;
        }
        let effect = self.effect_on_backups(new).await?;
        if effect == RetentionEffect::None {
            return Ok(());
        }
        confirm::ask("this deletes backups earlier", consent.confirm)
    }

    /// What a schedule does to the backups that are kept now. Prints which it deletes.
    async fn effect_on_backups(
        &mut self,
        new: &meta::BackupSchedule,
    ) -> Result<RetentionEffect, Failure> {
        let request = api::ScheduleBackupsRequest { call: None, schedule: Some(new.clone()) };
        let lost = self.client.call(request, Api::check_backup_schedule).await?.problems;
        lost.iter().for_each(|lost| eprintln!("warning: {}", output::problem(lost)));
        Ok(match lost.first().map(|expiry| expiry.arguments.get("count")) {
            None => RetentionEffect::None,
            Some(Some(count)) if count == "0" => RetentionEffect::Shortens,
            Some(_) => RetentionEffect::MayDelete,
        })
    }

    async fn create_backup(&mut self, url: String, wait: bool) -> Result<(), Failure> {
        let id = RandomState::new().hash_one(&url).max(1);
        let what = format!("a backup to {url} has begun");
        let order = Some(meta::BackupOrder { id, url });
        let request = api::CreateBackupRequest { call: self.named(), order };
        let changed = self.client.call(request, Api::create_backup).await?;
        if !wait || self.output.is_for_people() {
            self.changed(&what, &changed)?;
        }
        if !wait {
            return Ok(());
        }
        let result = tokio::select! {
            result = self.await_backup(id) => result?,
            _ = tokio::signal::ctrl_c() => return Err(Failure::Said(
                "the backup continues without this command: `codis-admin backup status` shows it"
                    .to_owned(),
            )),
        };
        if !result.failure.is_empty() {
            return Err(
                BackupError::Other(format!("no backup was made: {}", result.failure)).into()
            );
        }
        let text = || format!("the backup is complete: {}", backups::result(&result));
        self.output.answer("codis.meta.v1.BackupResult", &result, text)
    }

    async fn await_backup(&mut self, id: u64) -> Result<meta::BackupResult, Failure> {
        let (mut said, mut report) = (Instant::now(), WaitReport::new(Kind::Backup));
        loop {
            report.update(self).await?;
            let status = self.backups().await?;
            let stored = status.stored.unwrap_or_default();
            if stored.ordered.is_none_or(|order| order.id != id) {
                let unknown =
                    "a later backup has replaced the result: see `codis-admin backup list`";
                let result = stored.last_ordered.filter(|result| result.id == id);
                return result.ok_or_else(|| Failure::Said(unknown.to_owned()));
            }
            if let Some(work) = status.ordered.filter(|_| said.elapsed() >= SAY_EVERY) {
                self.output.said(&backups::work(&work));
                said = Instant::now();
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    async fn list_backups(&self, from: &Source) -> Result<(), Failure> {
        let (store, catalogue) = from.open().await?;
        let listed = Listed::of(&store, &catalogue).await;
        self.output.json_line(&listed);
        self.output.said(&listed.text());
        Ok(())
    }

    async fn verify_backups(&self, from: &Source) -> Result<(), Failure> {
        let (store, catalogue) = from.open().await?;
        let (mut intact, mut failed) = (0, 0);
        for series in &catalogue.series {
            let verified = match catalogue.check(&store, series).await {
                Ok(()) => codis_backup::restore::verify(&store, series).await,
                Err(damage) => Err(damage),
            };
            intact += usize::from(verified.as_ref().is_ok_and(|found| found.moments > 0));
            failed += usize::from(verified.is_err());
            let (json, text) = backups::verified(series, &verified);
            self.output.json_line(&json);
            self.output.said(&text);
        }
        match (intact, failed) {
            (0, 0) => Err(Failure::Said("the store has no complete backup".to_owned())),
            (_, 0) => catalogue.owner.map(drop).map_err(|_| Failure::Said(LACKS_OWNER.to_owned())),
            _ => Err(Failure::Said(format!(
                "{} damaged or unreadable, {intact} intact",
                count(failed, "backup")
            ))),
        }
    }
}
