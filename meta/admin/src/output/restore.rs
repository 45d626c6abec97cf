//! The plan and the result of the restore of a backup.

use super::tables::bytes;
use crate::Failure;
use codis_backup::restore::Exported;
use codis_backup::{Point, moment};
use codis_conventions::text::count;
use codis_import::{Differences, Extra, OnConflict, printable};
use serde::Serialize;
use std::collections::BTreeMap;

/// How many of the keys that the backup lacks are named.
const NAMED_MAX: usize = 5;

/// What a restore or an export has found.
#[derive(Debug, Serialize)]
pub(crate) struct Plan {
    product: String,
    backup: String,
    time: String,
    unix_ms: u64,
    /// How many groups had slots.
    groups: usize,
    offline_slots: usize,
    #[serde(flatten)]
    exported: Exported,
    /// The keys that the target has with other values; `None` if it is empty.
    pub(crate) conflicts: Option<Differences>,
    /// The keys and libraries that only the target has; `None` for an export.
    pub(crate) surplus: Option<Extra>,
    pub(crate) new_rules: usize,
    /// Commands for the placement rules that are left out.
    pub(crate) rules: Vec<String>,
    /// Commands for the settings that differ.
    pub(crate) settings: Vec<String>,
    /// Commands for the users that are missing. A backup has no passwords.
    pub(crate) users: Vec<String>,
    /// A later backup of the product in another store.
    pub(crate) newer: Option<String>,
}

impl Plan {
    pub(crate) fn new(product: &str, point: &Point<'_>, exported: Exported) -> Self {
        Self {
            product: product.to_owned(),
            backup: point.series.name.to_string(),
            time: moment::text(point.unix_ms()),
            unix_ms: point.unix_ms(),
            groups: point.layout().owners().count(),
            offline_slots: point.layout().offline_slots(),
            exported,
            conflicts: None,
            surplus: None,
            new_rules: 0,
            rules: Vec::new(),
            newer: None,
            settings: Vec::new(),
            users: Vec::new(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.exported.keys.is_empty() && self.exported.libraries == 0
    }

    /// Fails if the backup has data of modules that no key holds, which is left out.
    pub(crate) fn check_modules(&self) -> Result<(), Failure> {
        match &self.exported.modules {
            modules if modules.is_empty() => Ok(()),
            modules => Err(Failure::Said(format!(
                "all keys are there, but not the data of {modules:?} that belongs to no key, such \
                 as indexes: create that again"
            ))),
        }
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
        let Exported { keys, bytes: size, libraries, expired, strays, modules, .. } =
            &self.exported;
        let (backup, libraries_left_out) = (&self.backup, self.exported.libraries_left_out);
        let from_snapshots =
            format!("`codis-admin import --rdb FILE` reads them from the snapshots in {backup}");
        let (product, all) = (printable(&self.product), count(keys.values().sum::<u64>(), "key"));
        let mut lines =
            vec![format!("product {product} as of {}: {all}, {}", self.time, bytes(*size))];
        lines.extend(
            keys.iter().map(|(to, keys)| format!("  database {to}: {}", count(keys, "key"))),
        );
        let offline = self.offline_slots;
        for (applies, line) in [
            (*libraries > 0, format!("function libraries: {libraries}")),
            (
                libraries_left_out > 0,
                format!(
                    "left out: function libraries, {libraries_left_out}. The same command without \
                     --filter and --only-db includes them"
                ),
            ),
            (*expired > 0, format!("left out, as they have expired since: about {expired}")),
            (offline > 0, format!("left out: the keys of {}", count(offline, "offline slot"))),
            (
                *strays > 0,
                format!(
                    "left out, as they were on a group that did not serve them: {strays}. \
                     {from_snapshots}"
                ),
            ),
            (!modules.is_empty(), format!("left out: data of {modules:?} that belongs to no key")),
        ] {
            lines.extend(applies.then(|| format!("  {line}")));
        }
        lines.extend(self.newer.iter().map(|it| format!("note: {it}")));
        for (what, commands) in [
            ("placement rules", &self.rules),
            ("settings", &self.settings),
            ("users and their passwords", &self.users),
        ] {
            if !commands.is_empty() {
                lines.push(format!("left out: the backup's {what}. These commands restore them:"));
                lines.extend(commands.iter().map(|line| format!("  {}", printable(line))));
            }
        }
        lines.join("\n")
    }

    /// The lines before the verdict. `remaining` is what the product has besides.
    pub(crate) fn result(&self, remaining: &Extra) -> String {
        let mut lines = vec![format!("restored the data as of {} from {}", self.time, self.backup)];
        lines.extend(surplus(remaining, "they remain, and --exact deletes them"));
        lines.join("\n")
    }
}

fn surplus(found: &Extra, fate: &str) -> Vec<String> {
    let Differences { count: all @ 1.., named, .. } = &found.all else { return Vec::new() };
    let head = format!(
        "keys and libraries that this moment did not have, or that would have expired since: {all}; {fate}"
    );
    let databases =
        found.keys.iter().map(|(of, keys)| format!("  database {of}: {}", count(keys, "key")));
    let names = named.iter().take(NAMED_MAX).map(|name| format!("  {name}"));
    std::iter::once(head).chain(databases).chain(names).collect()
}

/// What a restore does to the product.
pub(crate) fn target(plan: &Plan, on_conflict: OnConflict, is_exact: bool) -> String {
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
    let fate = if is_exact { "they are deleted" } else { "they are kept" };
    lines.extend(plan.surplus.iter().flat_map(|found| surplus(found, fate)));
    lines.join("\n")
}
