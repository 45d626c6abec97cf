//! The settings of earlier cluster versions: those that have been removed, and other defaults.

use std::collections::BTreeMap;

use codis_proto::meta::v1 as pb;

use super::scripts::SCRIPT_KEYS;
use crate::settings::{self, Values};
use crate::version::{V1, V2, V3, V4, V5, V6, V7};

/// A setting that an earlier release has stored, or written into a file.
#[derive(Debug, Clone, Copy)]
enum Removed {
    /// A setting of the product, with the valid values and the default that it had.
    Setting(Values, &'static str),
    /// One value of a key in a configuration file. The key's default applies instead.
    Value(&'static str),
}

/// The releases that `compatibility` could name, by cluster version from 4 on.
const RELEASES: [&str; 3] = ["0.4", "0.5", "0.6"];
const COMPATIBILITY: &str = "compatibility";

/// All removed settings. Stored data and files that have one still open, and it is skipped.
const REMOVED: [(&str, Removed); 7] = [
    ("backend_ping_timeout", Removed::Value("auto")),
    (COMPATIBILITY, Removed::Setting(Values::Choice(&RELEASES), "0.6")),
    ("failover_lag_wait", Removed::Setting(Values::Time(0, 3_600_000_000), "30s")),
    ("failover_max_lag", Removed::Setting(Values::Time(0, 3_600_000_000), "1s")),
    ("migration_batch_time", Removed::Setting(Values::Time(100, 1_000_000), "225us")),
    ("migration_big_elements", Removed::Setting(Values::Number(100, 1_000_000_000), "10000")),
    (SCRIPT_KEYS, Removed::Setting(Values::Choice(&["refuse", "report", "off"]), "report")),
];

fn removed(name: &str) -> Option<Removed> {
    REMOVED.iter().find(|(known, _)| *known == name).map(|(_, removed)| *removed)
}

/// The line for the log, if a setting with this value has been removed and is to be skipped.
#[must_use]
pub fn skip_note(name: &str, value: &str) -> Option<String> {
    let what = match removed(name)? {
        Removed::Setting(..) => "setting",
        Removed::Value(removed) if removed == value => "value",
        Removed::Value(_) => return None,
    };
    Some(format!("{name} = {value:?} is skipped, because this {what} has been removed"))
}

/// Whether earlier releases had a setting of the product with this name.
#[must_use]
pub fn is_removed(name: &str) -> bool {
    matches!(removed(name), Some(Removed::Setting(..)))
}

/// The first version that has a setting.
fn since(name: &str) -> u32 {
    match name {
        "failover_after"
        | "failover_keep_diverged"
        | "migration_snapshot"
        | "write_acks"
        | "write_acks_timeout" => V2,
        "migration_mb_per_second" => V3,
        "failover_lag_wait"
        | "failover_max_lag"
        | "maint_notifications"
        | "replace_after"
        | SCRIPT_KEYS => V4,
        "failover_busy_wait" => V5,
        COMPATIBILITY => V6,
        _ => V1,
    }
}

/// The valid values of a setting under the state's version; `None` if that lacks the setting.
pub(crate) fn values(data: &pb::State, name: &str) -> Option<Values> {
    let values = match removed(name) {
        Some(Removed::Setting(values, _)) => (data.version < V7).then_some(values),
        _ => settings::find(name).map(|spec| match spec.values {
            Values::NumberOrAuto(max) if data.version < V7 => Values::Number(0, max),
            values => values,
        }),
    };
    values.filter(|_| since(name) <= data.version)
}

/// The default of a setting under the state's version, unless that is today's.
pub(crate) fn former_default(data: &pb::State, name: &str) -> Option<&'static str> {
    match (name, removed(name)) {
        _ if data.version >= V7 => None,
        (_, Some(Removed::Setting(_, default))) => Some(default),
        ("migration_async_numkeys", _) if data.version == V1 => Some("500"),
        ("failover_busy_wait", _) if behaves_as(data) == V4 => Some("30s"),
        ("write_acks", _) => Some("0"),
        _ => None,
    }
}

/// The value of a removed setting, if the state's version still has it.
pub(crate) fn former_text<'a>(data: &'a pb::State, name: &str) -> Option<&'a str> {
    let default = former_default(data, name)?;
    Some(data.settings.get(name).map_or(default, String::as_str))
}

/// Whether the state stores this value of a setting, which it does unless that is the default.
pub(crate) fn stores(data: &pb::State, name: &str, value: &str) -> bool {
    let default = former_default(data, name).or_else(|| Some(settings::find(name)?.default));
    // This default depended on `compatibility`.
    default != Some(value) || name == "failover_busy_wait" && data.version == V6
}

/// The version whose behaviour a product has. Version 6 let `compatibility` choose an earlier one.
pub(crate) fn behaves_as(data: &pb::State) -> u32 {
    let chosen = data.settings.get(COMPATIBILITY);
    let found = (V4..).zip(RELEASES).find(|(_, name)| chosen.is_some_and(|it| it == name));
    found.map_or(data.version.max(V4), |(version, _)| version)
}

/// Gives a standby of version 6 the `compatibility` of its primary.
pub(crate) fn follow(data: &mut pb::State, release: &str) -> Result<(), crate::Refusal> {
    if data.version != V6 || release.is_empty() {
        return Ok(());
    }
    settings::set_values(data, &[(COMPATIBILITY.to_owned(), release.to_owned())].into())
}

/// Keeps the value of the one setting whose default has changed after version 1.
pub(super) fn leave_v1(data: &mut pb::State) {
    let name = "migration_async_numkeys";
    let value = data.settings.remove(name).unwrap_or_else(|| "500".to_owned());
    data.settings.extend((value != "1000").then(|| (name.to_owned(), value)));
}

/// Keeps the behaviour of the former version in version 6.
pub(super) fn enter_v6(data: &mut pb::State) {
    let release = RELEASES[(behaves_as(data) - V4) as usize];
    data.settings.insert(COMPATIBILITY.to_owned(), release.to_owned());
}

/// Gives a product today's defaults, and drops the removed settings.
pub(super) fn enter_v7(data: &mut pb::State) {
    if behaves_as(data) == V4 {
        lower_write_acks(data);
    }
    // Products have begun with `true` since version 4, so it is no operator's choice.
    data.settings.remove("maint_notifications");
    data.settings.retain(|name, value| settings::find(name).is_some_and(|it| it.default != value));
    let drop_removed = |all: &mut BTreeMap<String, String>| all.retain(|it, _| !is_removed(it));
    data.goal.iter_mut().for_each(|goal| drop_removed(&mut goal.settings));
    data.originals.iter_mut().for_each(|originals| drop_removed(&mut originals.settings));
}

/// Release 0.4 counted replicas outside a group too, so `write_acks` may include them. A group now
/// waits for at most its own replicas, because it would take no write otherwise.
fn lower_write_acks(data: &mut pb::State) {
    let lacking: Vec<_> = settings::lacking_replicas(data).collect();
    for (group, replicas, _) in lacking {
        crate::groups::get_mut(data, group).write_acks = Some(replicas);
    }
}

/// The groups that would stop taking writes if the version rose now: replicas outside the group may
/// stand in for own ones that are down.
#[must_use]
pub fn groups_that_need_outside_replicas(data: &pb::State) -> Vec<u32> {
    let lacks = |group: &&pb::Group| {
        let replicas = || group.servers.iter().skip(1);
        let wanted = replicas().count().min(settings::write_acks(data, group) as usize);
        replicas().filter(|server| server.in_step && server.deposed.is_none()).count() < wanted
    };
    let groups = data.groups.values().filter(|_| behaves_as(data) == V4);
    groups.filter(lacks).map(|group| group.id).collect()
}

/// The lines for the log that say what converting `before` has done to the settings.
pub(super) fn notes(before: &pb::State, after: &pb::State) -> Vec<String> {
    let skipped = before.settings.iter().filter_map(|(name, value)| skip_note(name, value));
    let lowered = |group: &pb::Group| {
        let old = settings::write_acks(before, before.groups.get(&group.id)?);
        let (id, new) = (group.id, settings::write_acks(after, group));
        (new < old).then(|| {
            format!(
                "write_acks of group {id} is lowered from {old} to {new}, because only its own \
                 replicas confirm writes"
            )
        })
    };
    let changed = settings::SPECS.iter().filter_map(|spec| {
        let [old, new] = [before, after].map(|data| settings::text(data, spec.setting));
        let name = spec.name;
        (old != new)
            .then(|| format!("{name} changes from {old} to {new}, which is its default now"))
    });
    let checked = super::scripts::may_run_unchecked(before)
        .then(|| "scripts that use keys of other servers are refused from now on".to_owned());
    let lowered = after.groups.values().filter_map(lowered);
    skipped.chain(changed).chain(checked).chain(lowered).collect()
}
