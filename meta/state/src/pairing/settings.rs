//! The settings that applications would miss after a switchover. A standby takes most of them from
//! its primary, and the status names the differences that remain.

use std::collections::BTreeSet;

use codis_problems::{Problem, problem};
use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;

use super::roles::Role;
use crate::limits::WRITE_ACKS_MAX;
use crate::migration::scripts::SCRIPT_KEYS;
use crate::migration::settings::{behaves_as, former_text, is_removed};
use crate::refusal::Refusal;
use crate::settings::{find, set_values, text};
use crate::{server_settings, version};

/// The settings of the product that a standby takes. This list is a rule of cluster version 6.
const TAKEN: [&str; 4] = ["maint_notifications", SCRIPT_KEYS, "write_acks", "write_acks_timeout"];

/// The setting of the servers that it takes.
const NOTIFICATIONS: &str = "notify-keyspace-events";

/// The kind of backups that are scheduled. Each product needs its own store, so none takes this.
const BACKUP: &str = "the backup schedule";

/// How a setting without a value is shown.
const UNSET: &str = "not set";

/// The settings in [`TAKEN`] that the state's version has, with their values.
fn taken(data: &pb::State) -> impl Iterator<Item = (&'static str, &str)> {
    let value = |name| find(name).map(|it| text(data, it.setting)).or(former_text(data, name));
    TAKEN.into_iter().filter_map(move |name| Some((name, value(name)?)))
}

/// Whether a standby takes this setting of the product or of its servers.
#[must_use]
pub fn is_taken(name: &str) -> bool {
    name == NOTIFICATIONS || TAKEN.contains(&name)
}

/// Those of a product.
#[must_use]
pub fn of(data: &pb::State) -> pb::SiteSettings {
    let schedule = data.backups.as_ref().and_then(|backups| backups.schedule.as_ref());
    let values = taken(data)
        .chain(data.server_settings.get(NOTIFICATIONS).map(|value| (NOTIFICATIONS, &**value)))
        .chain(schedule.map(|it| (BACKUP, if it.continuous { "continuous" } else { "periodic" })));
    pb::SiteSettings {
        values: values.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        write_acks: data.groups.values().filter_map(|it| Some((it.id, it.write_acks?))).collect(),
    }
}

/// Whether a product has a backup schedule.
#[must_use]
pub fn has_backups(settings: &pb::SiteSettings) -> bool {
    settings.values.contains_key(BACKUP)
}

/// A note for each difference between two products.
#[must_use]
pub fn differences(primary: &pb::SiteSettings, standby: &pb::SiteSettings) -> Vec<Problem> {
    let [primary, standby] = [primary, standby].map(|settings| {
        let of_group =
            |(id, acks): (&u32, &u32)| (format!("write_acks of group {id}"), acks.to_string());
        let mut values = settings.values.clone();
        values.extend(settings.write_acks.iter().map(of_group));
        values
    });
    let names = BTreeSet::from_iter(primary.keys().chain(standby.keys()));
    let difference = |setting: &String| {
        let [primary, standby] =
            [&primary, &standby].map(|values| values.get(setting).map_or(UNSET, String::as_str));
        (primary != standby).then(|| problem!(StandbyDiffers { setting, primary, standby }))
    };
    names.into_iter().filter(|name| !is_removed(name)).filter_map(difference).collect()
}

fn takes_them(data: &pb::State) -> bool {
    behaves_as(data) >= version::V6 && Role::of(data).is_following()
}

/// Whether a standby has yet to take some of these.
#[must_use]
pub fn lacks(data: &pb::State, primary: &pb::SiteSettings) -> bool {
    let own = of(data);
    let mut names = taken(data).map(|(name, _)| name).chain([NOTIFICATIONS]);
    let differs = |name| match primary.values.get(name) {
        None if is_removed(name) => false,
        value => own.values.get(name) != value,
    };
    takes_them(data)
        && (names.any(differs)
            || data.groups.keys().any(|id| own.write_acks.get(id) != primary.write_acks.get(id)))
}

/// Gives a standby its primary's. A value of a later release stays a difference, and stops nothing.
pub(super) fn take(data: &mut pb::State, primary: &pb::SiteSettings) {
    if !takes_them(data) {
        return;
    }
    for (name, value) in TAKEN.into_iter().filter_map(|it| primary.values.get_key_value(it)) {
        let _ = set_values(data, &[(name.clone(), value.clone())].into());
    }
    match primary.values.get(NOTIFICATIONS) {
        Some(value) if server_settings::check(data.version, NOTIFICATIONS, value).is_err() => {}
        Some(value) => _ = data.server_settings.insert(NOTIFICATIONS.into(), value.clone()),
        None => _ = data.server_settings.remove(NOTIFICATIONS),
    }
    for group in data.groups.values_mut() {
        let acks = primary.write_acks.get(&group.id).copied();
        group.write_acks = acks.map(|acks| acks.min(WRITE_ACKS_MAX));
    }
}

/// Changes settings, unless the primary's next moment would undo that.
pub(crate) fn change(
    data: &mut pb::State,
    change: impl FnOnce(&mut pb::State) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    if !takes_them(data) {
        return change(data);
    }
    let before = of(data);
    Refusal::whole(data, |data| {
        change(data)?;
        Refusal::unless(!lacks(data, &before), Code::Standby, || {
            "this product is a standby, and takes that setting from its primary: change it there"
                .into()
        })
    })
}
