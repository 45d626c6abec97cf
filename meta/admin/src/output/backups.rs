//! Backups of the data: their status, the content of a store, and the plan of a restore.

use super::moves::time;
use super::tables::{bytes, table};
use crate::Failure;
use codis_backup::format::Flush;
use codis_backup::moment::{self, next_second};
use codis_backup::restore::{Exported, Verified};
use codis_backup::{Catalogue, Kind, Point, Result as BackupResult, Series, Store};
use codis_conventions::text::count;
use codis_import::{Differences, OnConflict, printable};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as meta;
use codis_service::config::Period;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// Series that overlap have the same flush at most this far apart, in milliseconds.
const SAME_FLUSH_MS: u64 = 500;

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
        let mut listed = Self { product, damage, backups: Vec::new(), flushes: Vec::new() };
        for series in &catalogue.series {
            let (checked, flushes) =
                (catalogue.check(store, series).await, series.flushes(store).await);
            listed.add(series, checked.and(flushes.clone().map(drop)), flushes.unwrap_or_default());
        }
        listed
    }

    /// The line about the last flush.
    pub(crate) fn last_flush(&self) -> Option<String> {
        self.flushes.iter().max_by_key(|it| it.flush.unix_ms).map(ListedFlush::text)
    }

    fn add(&mut self, series: &Series, checked: BackupResult<()>, flushes: Vec<Flush>) {
        // Marks are made just before the full second that they stand for.
        let second = |unix_ms| moment::text(next_second(unix_ms));
        let range = |(from, to)| match from == to {
            true => Range { from: moment::text(from), to: moment::text(to) },
            false => Range { from: second(from), to: second(to) },
        };
        self.backups.push(ListedSeries {
            name: series.name.to_string(),
            kind: series.name.kind,
            bytes: series.bytes,
            ranges: series.ranges().into_iter().map(range).collect(),
            damage: checked.err().map(|error| error.to_string()),
        });
        let known = self.flushes.len();
        for flush @ Flush { unix_ms, all, database, restart_of: group, before_ms } in flushes {
            let is_same = |it: &ListedFlush| {
                it.flush.is_like(&flush) && it.flush.unix_ms.abs_diff(unix_ms) < SAME_FLUSH_MS
            };
            if self.flushes[..known].iter().any(is_same) {
                continue;
            }
            let command = group.is_none().then_some(if all { "FLUSHALL" } else { "FLUSHDB" });
            let before =
                Some(next_second(before_ms)).filter(|it| *it < unix_ms).unwrap_or(before_ms);
            let (time, before) =
                (moment::text(unix_ms), (before != 0).then(|| moment::text(before)));
            self.flushes.push(ListedFlush { flush, time, command, database, group, before });
        }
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
            // A log that has lost its end looks like a shorter one.
            let last = series.ranges().last().map(|(_, last_ms)| moment::text(*last_ms));
            let (moments, last) = (count(moments, "moment"), last.unwrap_or_default());
            format!("intact: {snapshots} with {keys}, and {moments} up to {last}")
        }
        Err(codis_backup::BackupError::Damaged { url, what }) => {
            printable(&format!("{url} {what}"))
        }
        Err(error) => printable(&error.to_string()),
    };
    let error = verified.is_err().then_some(&text);
    (
        json!({ "name": name, "found": verified.as_ref().ok(), "error": error }),
        format!("{name}: {text}"),
    )
}

/// What a restore or an export has found.
#[derive(Debug, Serialize)]
pub(crate) struct Plan {
    product: String,
    backup: String,
    time: String,
    unix_ms: u64,
    offline_slots: usize,
    #[serde(flatten)]
    exported: Exported,
    /// The keys that the target has with other values; `None` if it is empty.
    pub(crate) conflicts: Option<Differences>,
    pub(crate) new_rules: usize,
    /// Commands for the settings that differ.
    pub(crate) settings: Vec<String>,
    /// The last flush, if the operator has chosen no time and may want the data before it.
    pub(crate) last_flush: Option<String>,
}

impl Plan {
    pub(crate) fn new(product: &str, point: &Point<'_>, exported: Exported) -> Self {
        Self {
            product: product.to_owned(),
            backup: point.series.name.to_string(),
            time: moment::text(point.unix_ms()),
            unix_ms: point.unix_ms(),
            offline_slots: point.layout().offline_slots(),
            exported,
            conflicts: None,
            new_rules: 0,
            settings: Vec::new(),
            last_flush: None,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.exported.keys.is_empty() && self.exported.libraries == 0
    }

    /// Counts the keys by the databases that they are restored to.
    ///
    /// # Errors
    /// Two databases with keys would become one.
    pub(crate) fn move_databases(&mut self, to: impl Fn(u64) -> u64) -> Result<(), Failure> {
        let mut moved = BTreeMap::new();
        for (database, keys) in &self.exported.keys {
            if moved.insert(to(*database), *keys).is_some() {
                return Err(Failure::Said(format!(
                    "the keys of two databases would be restored to database {}: give each its own \
                     with --db, or use --filter",
                    to(*database)
                )));
            }
        }
        self.exported.keys = moved;
        Ok(())
    }

    pub(crate) fn text(&self) -> String {
        let Exported { keys, bytes: size, libraries, expired, strays, modules } = &self.exported;
        let (product, all) = (printable(&self.product), count(keys.values().sum::<u64>(), "key"));
        let mut lines =
            vec![format!("product {product} as of {}: {all}, {}", self.time, bytes(*size))];
        lines.extend(
            keys.iter().map(|(to, keys)| format!("  database {to}: {}", count(keys, "key"))),
        );
        let offline = self.offline_slots;
        for (applies, line) in [
            (*libraries > 0, format!("function libraries: {libraries}")),
            (*expired > 0, format!("left out, as they have expired since: about {expired}")),
            (offline > 0, format!("left out: the keys of {}", count(offline, "offline slot"))),
            (
                *strays > 0,
                format!("left out, as they were on a group that did not serve them: {strays}"),
            ),
            (!modules.is_empty(), format!("left out: data of {modules:?} that belongs to no key")),
        ] {
            lines.extend(applies.then(|| format!("  {line}")));
        }
        lines.extend(self.last_flush.iter().map(|it| format!("note: {it}")));
        lines.join("\n")
    }
}

/// What a restore does to the product.
pub(crate) fn target(plan: &Plan, on_conflict: OnConflict) -> String {
    let mut lines = vec![match plan.conflicts.as_ref().map(|found| found.count) {
        None => "the product is empty".to_owned(),
        Some(0) => "the product has keys, but none of these with another value".to_owned(),
        Some(keys) => {
            let fate = match on_conflict {
                OnConflict::Stop => "",
                OnConflict::Skip => ", which are kept",
                OnConflict::Replace => ", which are overwritten",
            };
            format!("keys and libraries that the product has with other values{fate}: {keys}")
        }
    }];
    if plan.new_rules > 0 {
        lines.push(format!("it gets {} of the backup", count(plan.new_rules, "placement rule")));
    }
    if !plan.settings.is_empty() {
        lines.push("its settings stay as they are. These commands restore the others:".to_owned());
        lines.extend(plan.settings.iter().map(|line| format!("  {}", printable(line))));
    }
    lines.join("\n")
}
