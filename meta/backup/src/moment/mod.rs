//! Points in time, in milliseconds since 1970.

mod parse;

pub use codis_service::clock::unix_ms as now;
pub use parse::{MomentError, parse};
use time::OffsetDateTime;
use time::macros::format_description;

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
