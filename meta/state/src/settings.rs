//! The settings of the product, with their ranges: Codis's `migration_*` and `sentinel_*` keys, and
//! our own.
//!
//! The state stores only settings that differ from their defaults, in canonical spelling.

use super::limits::{TEXT_BYTES_MAX, WRITE_ACKS_MAX};
use super::refusal::Refusal;
use super::{migration, text as texts};
use codis_problems::{Phrase, english, phrase};
use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;
use std::collections::BTreeMap;

/// A setting. Its number is its position in [`SPECS`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(usize)]
#[allow(missing_docs, reason = "each is described in its row of SPECS")]
pub enum Setting {
    BarrierDeadline,
    FailoverAfter,
    FailoverBusyWait,
    FailoverKeepDiverged,
    MaintNotifications,
    MigrationMethod,
    MigrationParallelSlots,
    MigrationAsyncMaxbulks,
    MigrationAsyncMaxbytes,
    MigrationAsyncNumkeys,
    MigrationTimeout,
    MigrationInterval,
    MigrationDisabled,
    MigrationDurability,
    MigrationSnapshot,
    MigrationMbPerSecond,
    MigrationBigBytes,
    ReplaceAfter,
    SentinelClientTimeout,
    SentinelQuorum,
    SentinelParallelSyncs,
    SentinelDownAfter,
    SentinelFailoverTimeout,
    SentinelNotificationScript,
    SentinelClientReconfigScript,
    WriteAcks,
    WriteAcksTimeout,
}

/// The valid values of a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Values {
    /// A whole number in this range.
    Number(u64, u64),
    /// A whole number up to this one, or [`AUTO`].
    NumberOrAuto(u64),
    /// A size in bytes in this range.
    Size(u64, u64),
    /// A time in microseconds in this range.
    Time(u64, u64),
    /// `true` or `false`.
    Flag,
    /// One of these words.
    Choice(&'static [&'static str]),
    /// Any text without control characters.
    Text,
}

/// The specification of a setting.
#[derive(Debug, Clone, Copy)]
pub struct Spec {
    /// The setting.
    pub setting: Setting,
    /// Its name; the same as in Codis if Codis has it.
    pub name: &'static str,
    /// The valid values.
    pub values: Values,
    /// Its default, in canonical spelling.
    pub default: &'static str,
    /// What it does.
    pub about: &'static str,
}

impl Spec {
    /// Its default in a product. That differs from [`Spec::default`] only during an upgrade.
    #[must_use]
    pub fn default_in(&self, data: &pb::State) -> &'static str {
        migration::settings::former_default(data, self.name).unwrap_or(self.default)
    }

    /// Whether it is a setting of Codis 3.2 that has no meaning here.
    #[must_use]
    pub fn has_no_effect(&self) -> bool {
        matches!(self.setting, Setting::MigrationMethod | Setting::MigrationAsyncMaxbulks)
    }
}

/// The value with which a number follows the state of each group.
pub const AUTO: &str = "auto";

const MS: u64 = 1_000;
const SECOND: u64 = 1_000 * MS;
const HOUR: u64 = 3_600 * SECOND;
const GB: u64 = 1 << 30;

macro_rules! specs {
    ($($setting:ident $name:literal $values:expr, $default:literal,
        $about:literal;)*) => {
        [$(Spec {
            setting: Setting::$setting,
            name: $name,
            values: $values,
            default: $default,
            about: $about,
        }),*]
    };
}

/// Every setting, sorted by name within its family.
pub const SPECS: [Spec; 27] = specs! {
    BarrierDeadline "barrier_deadline" Values::Time(100 * MS, 60 * SECOND), "2s",
        "How long clients of a slot wait at a barrier before the change is rolled back";
    FailoverAfter "failover_after" Values::Time(0, HOUR), "2s",
        "How long a master must be silent before a replica replaces it; 0 leaves that to operators";
    FailoverBusyWait "failover_busy_wait" Values::Time(0, HOUR), "10s",
        "How long a master may be silent if a request that can take long was sent to it before";
    FailoverKeepDiverged "failover_keep_diverged" Values::Flag, "false",
        "Leave a replaced master alone whenever its data differs from that of the new master";
    MaintNotifications "maint_notifications" Values::Flag, "false",
        "A proxy that stops names another one to clients that ask";
    MigrationMethod "migration_method" Values::Choice(&["sync", "semi-async"]), "semi-async",
        "No effect: accepted for compatibility with Codis";
    MigrationParallelSlots "migration_parallel_slots" Values::Number(1, 1024), "1024",
        "How many slots may move at a time";
    MigrationAsyncMaxbulks "migration_async_maxbulks" Values::Number(1, 1_000_000), "200",
        "No effect: accepted for compatibility with Codis";
    MigrationAsyncMaxbytes "migration_async_maxbytes" Values::Size(1, GB), "32mb",
        "The most bytes in one step";
    MigrationAsyncNumkeys "migration_async_numkeys" Values::Number(1, 1_000_000), "1000",
        "The most keys in one step";
    MigrationTimeout "migration_timeout" Values::Time(MS, HOUR), "30s",
        "How long the target may be out of reach before its moves are given up";
    MigrationInterval "migration_interval" Values::Time(0, SECOND), "0s",
        "The pause between steps";
    MigrationDisabled "migration_disabled" Values::Flag, "false",
        "Pauses all moves of slots and discards unfinished copies";
    MigrationDurability "migration_durability"
        Values::Choice(&["replica", "aof", "none"]), "replica",
        "Where copies must be stored before slots are handed over";
    MigrationSnapshot "migration_snapshot" Values::Choice(&["auto", "always", "never"]), "auto",
        "Whether keys are copied from a snapshot of the source, for which it forks";
    MigrationMbPerSecond "migration_mb_per_second" Values::Number(0, 1_000_000), "0",
        "The most megabytes per second that all moves together copy; 0 means no limit";
    MigrationBigBytes "migration_big_bytes" Values::Size(1 << 10, GB), "1mb",
        "Larger keys are copied in pieces";
    ReplaceAfter "replace_after" Values::Time(0, 720 * HOUR), "10m",
        "How long a replica must be down before a spare takes its place; 0 turns that off";
    SentinelClientTimeout "sentinel_client_timeout" Values::Time(MS, HOUR), "10s",
        "How long a sentinel may take to answer";
    SentinelQuorum "sentinel_quorum" Values::Number(1, 1000), "2",
        "How many sentinels must find a master down";
    SentinelParallelSyncs "sentinel_parallel_syncs" Values::Number(1, 1000), "1",
        "How many replicas follow a new master at a time";
    SentinelDownAfter "sentinel_down_after" Values::Time(MS, 24 * HOUR), "30s",
        "How long a server must be silent to be down";
    SentinelFailoverTimeout "sentinel_failover_timeout" Values::Time(MS, 24 * HOUR), "5m",
        "How long a failover may take";
    SentinelNotificationScript "sentinel_notification_script" Values::Text, "",
        "Passed on to the sentinels";
    SentinelClientReconfigScript "sentinel_client_reconfig_script" Values::Text, "",
        "Passed on to the sentinels";
    WriteAcks "write_acks" Values::NumberOrAuto(WRITE_ACKS_MAX as u64), "auto",
        "How many replicas must confirm a write; with auto, one while the group has one in sync";
    WriteAcksTimeout "write_acks_timeout" Values::Time(10 * MS, 60 * SECOND), "1s",
        "How long the replicas may take to confirm it before an error; with auto, 4 s are added";
};

/// Units of time in microseconds and of size in bytes, in descending order.
const TIME_UNITS: [(&str, u64); 5] =
    [("h", HOUR), ("m", 60 * SECOND), ("s", SECOND), ("ms", MS), ("us", 1)];
const SIZE_UNITS: [(&str, u64); 4] = [("gb", GB), ("mb", 1 << 20), ("kb", 1 << 10), ("b", 1)];

impl Values {
    /// Describes the valid values, for messages.
    #[must_use]
    pub fn describe(&self) -> String {
        english(&self.phrase())
    }

    /// The same, for translations.
    #[must_use]
    pub fn phrase(&self) -> Phrase {
        let size = |bytes| with_unit(bytes, &SIZE_UNITS);
        let time = |micros| with_unit(micros, &TIME_UNITS);
        match *self {
            Self::Number(min, max) => phrase!(Numbers { min, max }),
            Self::NumberOrAuto(max) => phrase!(NumbersOrAuto { max }),
            Self::Size(min, max) => phrase!(Sizes { min: size(min), max: size(max) }),
            Self::Time(min, max) => phrase!(Times { min: time(min), max: time(max) }),
            Self::Text => phrase!(Texts { bytes: TEXT_BYTES_MAX }),
            Self::Flag | Self::Choice(_) => {
                let (last, others) = self.choices().split_last().unwrap_or((&"", &[]));
                phrase!(Choices { others: others.join(" or "), last })
            }
        }
    }

    /// All valid values, if they are a few words.
    #[must_use]
    pub fn choices(&self) -> &'static [&'static str] {
        match self {
            Self::Flag => &["true", "false"],
            Self::Choice(words) => words,
            _ => &[],
        }
    }

    /// The canonical spelling of `text`, if it is a valid value.
    #[must_use]
    pub fn canonical(&self, text: &str) -> Option<String> {
        match self {
            Self::Number(min, max) => {
                let number = digits(text)?;
                (*min..=*max).contains(&number).then(|| number.to_string())
            }
            Self::NumberOrAuto(_) if text == AUTO => Some(text.into()),
            Self::NumberOrAuto(max) => Self::Number(0, *max).canonical(text),
            Self::Size(min, max) => {
                let bytes = parse_unit(text, &SIZE_UNITS, 1)?;
                (*min..=*max).contains(&bytes).then(|| with_unit(bytes, &SIZE_UNITS))
            }
            Self::Time(min, max) => {
                let micros = parse_unit(text, &TIME_UNITS, SECOND)?;
                (*min..=*max).contains(&micros).then(|| with_unit(micros, &TIME_UNITS))
            }
            Self::Flag | Self::Choice(_) => self.choices().contains(&text).then(|| text.into()),
            Self::Text => {
                texts::check_text("setting", text, TEXT_BYTES_MAX).is_ok().then(|| text.into())
            }
        }
    }
}

/// Parses a number without a sign: "+1" is invalid.
fn digits(text: &str) -> Option<u64> {
    let plain = text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|_| plain)
}

/// Parses a number with a unit, such as "30s". Without a unit, the unit is `plain`.
fn parse_unit(text: &str, units: &[(&str, u64)], plain: u64) -> Option<u64> {
    let end = text.bytes().take_while(u8::is_ascii_digit).count();
    let (number, unit) = text.split_at(end);
    let unit = match unit.to_ascii_lowercase().as_str() {
        "" => plain,
        unit => units.iter().find(|(name, _)| *name == unit)?.1,
    };
    digits(number)?.checked_mul(unit)
}

/// Formats a value in the largest unit that gives a whole number; 0 in the middle unit.
fn with_unit(value: u64, units: &[(&str, u64)]) -> String {
    let fits = |(_, unit): &&(&str, u64)| value != 0 && value.is_multiple_of(*unit);
    let (name, unit) = units.iter().find(fits).unwrap_or(&units[units.len() / 2]);
    format!("{}{name}", value / unit)
}

/// The setting with that name.
#[must_use]
pub fn find(name: &str) -> Option<&'static Spec> {
    SPECS.iter().find(|spec| spec.name == name)
}

/// The value of a setting, in canonical spelling.
#[must_use]
pub fn text(data: &pb::State, setting: Setting) -> &str {
    let spec = &SPECS[setting as usize];
    data.settings.get(spec.name).map_or_else(|| spec.default_in(data), String::as_str)
}

/// The value of a number, of a size in bytes, or of a time in microseconds. [`AUTO`] is 0.
#[must_use]
pub fn number(data: &pb::State, setting: Setting) -> u64 {
    let text = text(data, setting);
    let value = match SPECS[setting as usize].values {
        Values::Number(..) => digits(text),
        Values::NumberOrAuto(_) => digits(text).or(Some(0)),
        Values::Size(..) => parse_unit(text, &SIZE_UNITS, 1),
        Values::Time(..) => parse_unit(text, &TIME_UNITS, SECOND),
        Values::Flag | Values::Choice(_) | Values::Text => None,
    };
    value.expect("the state holds numbers under the names of numbers")
}

/// How many replicas of a group must confirm each write, even if it lacks them. With `auto` that is
/// none: see [`crate::in_sync::acks`].
#[must_use]
pub fn write_acks(data: &pb::State, group: &pb::Group) -> u32 {
    let all = || u32::try_from(number(data, Setting::WriteAcks)).unwrap_or(WRITE_ACKS_MAX);
    group.write_acks.unwrap_or_else(all)
}

/// The groups with slots that have fewer replicas than `write_acks` requires, as (group, replicas,
/// required replicas).
pub fn lacking_replicas(data: &pb::State) -> impl Iterator<Item = (u32, u32, u32)> {
    let groups = data.groups.values().filter_map(|group| {
        let replicas = u32::try_from(group.servers.len().saturating_sub(1)).unwrap_or(u32::MAX);
        let wanted = write_acks(data, group);
        (replicas < wanted).then_some((group.id, replicas, wanted))
    });
    groups.filter(|(id, ..)| data.slots.iter().any(|slot| slot.group == *id))
}

/// The value of a flag.
#[must_use]
pub fn flag(data: &pb::State, setting: Setting) -> bool {
    text(data, setting) == "true"
}

pub(super) fn set(data: &mut pb::State, change: &pb::SettingsSet) -> Result<(), Refusal> {
    set_values(data, &change.values)
}

/// Sets all of `values`, or none of them.
///
/// # Errors
/// A name is unknown, or a value is invalid.
pub fn set_values(data: &mut pb::State, values: &BTreeMap<String, String>) -> Result<(), Refusal> {
    let mut canonical = Vec::with_capacity(values.len());
    for (name, value) in values {
        let valid = migration::settings::values(data, name).ok_or_else(|| unknown(name))?;
        if value.is_empty() {
            canonical.push((name, None));
            continue;
        }
        let value = valid.canonical(value).ok_or_else(|| {
            let message = format!("{name} cannot be {value:?}: give {}", valid.describe());
            Refusal::new(Code::SettingInvalid, message)
        })?;
        canonical.push((name, Some(value)));
    }
    for (name, value) in canonical {
        match value.filter(|value| migration::settings::stores(data, name, value)) {
            Some(value) => data.settings.insert(name.clone(), value),
            None => data.settings.remove(name),
        };
    }
    Ok(())
}

/// The refusal of a name that no setting has.
#[must_use]
pub fn unknown(name: &str) -> Refusal {
    let message = match migration::settings::is_removed(name) {
        true => format!("the setting {name} has been removed: leave it out"),
        false => format!(
            "there is no setting {name:?}: `codis-admin config get` lists all; the settings of a \
             proxy are in its proxy.toml"
        ),
    };
    Refusal::new(Code::SettingUnknown, message)
}

/// The table of the settings, as in `docs/reference/product-settings.md`.
#[must_use]
pub fn settings_table() -> String {
    let mut table = String::from("| Name | Values | Default | What it does |\n|---|---|---|---|\n");
    for spec in SPECS {
        let (name, values, about) = (spec.name, spec.values.describe(), spec.about);
        table.push_str(&format!("| `{name}` | {values} | `\"{}\"` | {about} |\n", spec.default));
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_setting_has_its_row_with_a_default_in_range() {
        for (place, spec) in SPECS.iter().enumerate() {
            assert_eq!(spec.setting as usize, place, "{}", spec.name);
            let new = pb::State { version: crate::VERSION, ..pb::State::default() };
            assert_eq!(spec.default_in(&new), spec.default);
            assert_eq!(spec.values.canonical(spec.default).as_deref(), Some(spec.default));
        }
    }

    #[test]
    fn values_have_one_spelling_and_a_range() {
        let time = Values::Time(MS, HOUR);
        for (text, spelling) in
            [("30", "30s"), ("60s", "1m"), ("1500MS", "1500ms"), ("1000us", "1ms")]
        {
            assert_eq!(time.canonical(text).as_deref(), Some(spelling));
        }
        for text in ["", "s", "999us", "2h", "-1s", "+1s", "1 s", "1d", "99999999999999999999s"] {
            assert_eq!(time.canonical(text), None, "{text}");
        }
        let size = Values::Size(1, GB);
        assert_eq!(size.canonical("2048").as_deref(), Some("2kb"));
        assert_eq!(size.canonical("0"), None);
        assert_eq!(size.canonical("2gb"), None);
        assert_eq!(Values::Time(0, SECOND).canonical("0us").as_deref(), Some("0s"));
        assert_eq!(Values::Number(1, 5).canonical("+2"), None);
        assert_eq!(Values::Text.canonical("a\nb"), None);
    }

    #[test]
    fn the_documentation_has_the_settings_as_they_are() {
        let docs = include_str!("../../../docs/reference/product-settings.md");
        assert!(
            docs.contains(&settings_table()),
            "put this in docs/reference/product-settings.md:\n{}",
            settings_table()
        );
    }
}
