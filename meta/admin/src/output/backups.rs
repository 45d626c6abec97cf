//! Backups of the data: their status, and the content of a store.

use super::moves::time;
use super::tables::{bytes, table};
use codis_backup::format::Flush;
use codis_backup::moment;
use codis_backup::restore::Verified;
use codis_backup::{BackupError, Catalogue, Contents, Kind, Result as BackupResult, Series, Store};
use codis_conventions::text::count;
use codis_import::printable;
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as meta;
use codis_service::config::Period;
use serde::Serialize;
use serde_json::{Value, json};
use std::time::Duration;

pub(crate) fn schedule(schedule: Option<&meta::BackupSchedule>) -> String {
    let Some(schedule) = schedule else { return "no backups are scheduled".to_owned() };
    let [every, keep] =
        [schedule.every_s, schedule.keep_s].map(|it| Period::from_secs(it).in_days());
    let writes = if schedule.continuous { " with all writes in between," } else { "" };
    format!("backups go to {} every {every},{writes} and are kept for {keep}", schedule.url)
}

pub(crate) fn result(result: &meta::BackupResult) -> String {
    let (moment, keys) = (moment::text(result.unix_ms), count(result.keys, "key"));
    format!(
        "{} in {}, as of {moment}; its snapshots have {keys} in {}",
        result.series,
        result.url,
        bytes(result.bytes)
    )
}

pub(crate) fn work(work: &api::BackupWork) -> String {
    let done =
        format!("{} of {} snapshots are stored", work.groups - work.groups_left, work.groups);
    match work.trouble.as_str() {
        "" => done,
        trouble if work.groups == 0 => printable(trouble),
        trouble => format!("{done}; {}", printable(trouble)),
    }
}

/// The lines about backups in a status.
pub(crate) fn status(status: &api::BackupStatus) -> Vec<String> {
    let stored = status.stored.clone().unwrap_or_default();
    let age = |ms: u64| time(Duration::from_secs(ms.div_ceil(1000)));
    let mut lines = vec![schedule(stored.schedule.as_ref())];
    lines.push(match stored.last_good.as_ref().zip(status.age_ms) {
        Some((last, age_ms)) => format!("last good backup, {} ago: {}", age(age_ms), result(last)),
        None => "there is no good backup yet".to_owned(),
    });
    let lag_ms = status.lag_ms.filter(|_| stored.last_scheduled.is_some());
    lines.extend(lag_ms.map(|ms| format!("the continuous backup is {} behind", age(ms))));
    let is_busy = |it: &&api::BackupWork| it.groups_left > 0 || !it.trouble.is_empty();
    lines.extend(
        status.scheduled.iter().filter(is_busy).map(|it| format!("scheduled backup: {}", work(it))),
    );
    match (stored.ordered, stored.last_ordered) {
        (Some(order), _) => {
            let work = status.ordered.as_ref().map_or_else(|| "it waits".to_owned(), work);
            lines.push(format!("backup to {}: {work}", order.url));
        }
        (None, Some(last)) if !last.failure.is_empty() => {
            lines
                .push(format!("the last `backup create` has failed: {}", printable(&last.failure)));
        }
        _ => {}
    }
    lines
}

/// How many flushes a refusal names.
const FLUSHES_MAX: usize = 5;

/// The content of a store. Times are texts that `--at` accepts.
#[derive(Debug, Serialize)]
pub(crate) struct Listed {
    product: String,
    /// Why the product is unknown.
    damage: Option<String>,
    backups: Vec<ListedSeries>,
    flushes: Vec<ListedFlush>,
}

#[derive(Debug, Serialize)]
struct ListedSeries {
    name: String,
    kind: Kind,
    bytes: u64,
    /// Every time in each of them can be restored.
    ranges: Vec<Range>,
    damage: Option<String>,
}

#[derive(Debug, Serialize)]
struct Range {
    from: String,
    to: String,
}

#[derive(Debug, Serialize)]
struct ListedFlush {
    #[serde(skip)]
    flush: Flush,
    time: String,
    /// `None` if the master of `group` has restarted.
    command: Option<&'static str>,
    database: Option<u64>,
    group: Option<u32>,
    /// The last time before it that can be restored.
    before: Option<String>,
}

impl ListedFlush {
    fn text(&self) -> String {
        let Self { time, command, database, group, before, .. } = self;
        let of = database.map(|number| format!(" of database {number}")).unwrap_or_default();
        let before = before.as_ref().map(|it| format!(": the data before it is --at '{it}'"));
        let what = match group {
            Some(group) => format!("group {group} restarted, and may have lost data,"),
            None => format!("{}{of}", command.unwrap_or_default()),
        };
        format!("{what} at {time}{}", before.unwrap_or_default())
    }
}

impl Listed {
    /// Reads what the list shows.
    pub(crate) async fn of(store: &Store, catalogue: &Catalogue) -> Self {
        let damage = catalogue.owner.as_ref().err().map(ToString::to_string);
        let product = catalogue.product().to_owned();
        let Contents { damages, flushes } = catalogue.contents(store).await;
        let range = |(from, to)| Range { from: moment::text(from), to: moment::text(to) };
        let series = |(series, damage): (&Series, Option<BackupError>)| ListedSeries {
            name: series.name.to_string(),
            kind: series.name.kind,
            bytes: series.bytes,
            ranges: series.seconds().into_iter().map(range).collect(),
            damage: damage.map(|error| error.to_string()),
        };
        let flush = |flush: Flush| ListedFlush {
            flush,
            time: moment::text(flush.unix_ms),
            command: flush.command(),
            database: flush.database,
            group: flush.restart_of,
            before: (flush.before_ms != 0).then(|| moment::text(flush.before_ms)),
        };
        let backups = catalogue.series.iter().zip(damages).map(series).collect();
        Self { product, damage, backups, flushes: flushes.into_iter().map(flush).collect() }
    }

    /// The lines about the last flushes that have emptied one of these databases.
    pub(crate) fn flushes_of(&self, is_chosen: impl Fn(u64) -> bool) -> Vec<String> {
        let flushes = self.flushes.iter().filter(|it| it.database.is_none_or(&is_chosen));
        let mut flushes = Vec::from_iter(flushes);
        flushes.sort_by_key(|it| it.flush.unix_ms);
        flushes[flushes.len().saturating_sub(FLUSHES_MAX)..].iter().map(|it| it.text()).collect()
    }

    pub(crate) fn text(&self) -> String {
        let mut table = table(["backup", "restores", "size"]);
        for series in &self.backups {
            let range = |Range { from, to }: &Range| match from == to {
                true => from.clone(),
                false => format!("{from} to {to}"),
            };
            let ranges = match &series.ranges[..] {
                [] => "nothing: it is not complete".to_owned(),
                ranges => ranges.iter().map(range).collect::<Vec<_>>().join("\n"),
            };
            table.add_row([series.name.clone(), ranges, bytes(series.bytes)]);
        }
        let mut lines = vec![format!("backups of product {}\n{table}", printable(&self.product))];
        lines.extend(self.flushes.iter().map(ListedFlush::text));
        let damages = self.backups.iter().filter_map(|series| series.damage.as_deref());
        let damages = damages.chain(self.damage.as_deref());
        lines.extend(damages.map(|damage| format!("warning: {}", printable(damage))));
        lines.join("\n")
    }
}

/// The result of the check of a series, for scripts and for people.
pub(crate) fn verified(series: &Series, verified: &BackupResult<Verified>) -> (Value, String) {
    let name = series.name.to_string();
    let text = match verified {
        Ok(Verified { moments: 0, .. }) => "not complete".to_owned(),
        Ok(Verified { snapshots, keys, moments }) => {
            let (snapshots, keys) = (count(snapshots, "snapshot"), count(keys, "key"));
            let last = series.ranges().last().map(|(_, last_ms)| moment::text(*last_ms));
            let (moments, last) = (count(moments, "moment"), last.unwrap_or_default());
            format!("intact: {snapshots} with {keys}, and {moments} up to {last}")
        }
        Err(BackupError::Damaged { url, what }) => printable(&format!("{url} {what}")),
        Err(error) => printable(&error.to_string()),
    };
    let error = verified.is_err().then_some(&text);
    (
        json!({ "name": name, "found": verified.as_ref().ok(), "error": error }),
        format!("{name}: {text}"),
    )
}
