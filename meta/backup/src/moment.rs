//! Points in time, in milliseconds since 1970.

use std::time::SystemTime;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use time::macros::format_description;

/// The time on this machine.
#[must_use]
pub fn now() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_millis() as u64)
}

/// The first whole second that is not before a time.
#[must_use]
pub fn next_second(unix_ms: u64) -> u64 {
    unix_ms.div_ceil(1000).saturating_mul(1000)
}

/// A time in UTC, as [`parse`] reads it. It has milliseconds unless they are 0.
#[must_use]
pub fn text(unix_ms: u64) -> String {
    let format = format_description!("[year]-[month]-[day] [hour]:[minute]:[second]");
    let time = OffsetDateTime::from_unix_timestamp((unix_ms / 1000) as i64).ok();
    match (time.and_then(|time| time.format(format).ok()), unix_ms % 1000) {
        (Some(time), 0) => format!("{time}Z"),
        (Some(time), ms) => format!("{time}.{ms:03}Z"),
        (None, _) => format!("{unix_ms} ms"),
    }
}

/// Parses a time of RFC 3339, which may have a space in place of the `T`.
///
/// # Errors
/// What is expected.
pub fn parse(text: &str) -> Result<u64, String> {
    let time = OffsetDateTime::parse(&text.trim().replacen(' ', "T", 1), &Rfc3339).ok();
    let unix_ms = time.and_then(|time| (time.unix_timestamp_nanos() / 1_000_000).try_into().ok());
    unix_ms.ok_or_else(|| {
        "give a time with its zone, such as '2027-01-05 14:03:27Z' or '2027-01-05 15:03:27+01:00'"
            .to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_read_as_it_is_shown_and_needs_its_zone() {
        for shown in ["2027-01-05 14:03:27Z", "2027-01-05 14:03:26.090Z"] {
            assert_eq!(parse(shown).map(text).as_deref(), Ok(shown));
        }
        assert_eq!(parse("2027-01-05T15:03:27+01:00"), Ok(1_799_157_807_000));
        for wrong in ["2027-01-05 14:03:27", "14:03", "", "1960-01-01 00:00:00Z"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
