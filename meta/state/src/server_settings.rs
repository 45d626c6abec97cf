//! The settings that the leader gives every Redis server. Clients change them by CONFIG SET.

use super::limits::TEXT_BYTES_MAX;
use super::refusal::Refusal;
use super::{text, version};
use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;

/// The settings that can be stored, by Redis's names. No value of them loses data, changes how it
/// is stored or replicated, or concerns connections and logins.
///
/// This list is a rule of cluster version 4. A further name needs a new version.
pub const HARMLESS: [&str; 9] = [
    "active-expire-effort",
    "activedefrag",
    "latency-monitor-threshold",
    "latency-tracking",
    "lazyfree-lazy-expire",
    "lazyfree-lazy-server-del",
    "lazyfree-lazy-user-del",
    "lazyfree-lazy-user-flush",
    "notify-keyspace-events",
];

/// Checks whether a setting can be stored under a cluster version.
///
/// # Errors
/// Why it cannot.
pub fn check(version: u32, name: &str, value: &str) -> Result<(), Refusal> {
    Refusal::unless(version >= version::V4, Code::UnsupportedVersion, || {
        format!("settings of servers cannot be stored yet: {}", version::FINISH_UPGRADE)
    })?;
    Refusal::unless(HARMLESS.contains(&name), Code::SettingUnknown, || {
        format!(
            "{name:?} cannot be set for all servers: change it in the configuration of each. \
             These can: {}",
            HARMLESS.join(", ")
        )
    })?;
    text::check_text("setting", value, TEXT_BYTES_MAX)
}

pub(super) fn set(data: &mut pb::State, change: &pb::ServerSettingsSet) -> Result<(), Refusal> {
    let removed = change.remove.iter().map(|name| (name, ""));
    let set = change.values.iter().map(|(name, value)| (name, value.as_str()));
    removed.chain(set).try_for_each(|(name, value)| check(data.version, name, value))?;
    data.server_settings.retain(|name, _| !change.remove.contains(name));
    data.server_settings.extend(change.values.clone());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(values: &[(&str, &str)], remove: &[&str]) -> pb::ServerSettingsSet {
        pb::ServerSettingsSet {
            values: values.iter().map(|(name, it)| ((*name).into(), (*it).into())).collect(),
            remove: remove.iter().map(|name| (*name).into()).collect(),
        }
    }

    #[test]
    fn harmless_settings_are_stored_all_or_none_and_can_be_removed() {
        let mut data = pb::State { version: version::V4, ..pb::State::default() };
        let good = change(&[("notify-keyspace-events", ""), ("activedefrag", "no")], &[]);
        set(&mut data, &good).expect("harmless");
        for bad in [
            change(&[("activedefrag", "yes"), ("dir", "/")], &[]),
            change(&[("notify-keyspace-events", "K\n")], &["activedefrag"]),
            change(&[], &["activedefrag", "maxmemory"]),
        ] {
            set(&mut data, &bad).expect_err("refused");
            assert_eq!(data.server_settings, good.values);
        }
        set(&mut data, &change(&[], &["activedefrag"])).expect("removed");
        assert_eq!(Vec::from_iter(data.server_settings.keys()), ["notify-keyspace-events"]);
    }

    #[test]
    fn nothing_is_stored_before_the_upgrade_is_finished() {
        for version in [version::V1, version::V2, version::V3] {
            let mut data = pb::State { version, ..pb::State::default() };
            let refusal = set(&mut data, &change(&[("activedefrag", "no")], &[]));
            assert_eq!(refusal.expect_err("too early").code, Code::UnsupportedVersion);
            assert!(data.server_settings.is_empty());
        }
    }
}
