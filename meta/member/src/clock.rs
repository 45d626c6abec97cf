//! Points in time, as text for people.

use time::OffsetDateTime;
use time::macros::format_description;

/// A date and time in UTC to the second, in ISO 8601. `unix_ms` is in milliseconds since 1970.
#[must_use]
pub fn time_text(unix_ms: u64) -> String {
    let format = format_description!("[year]-[month]-[day]T[hour]:[minute]:[second]Z");
    let nanos = i128::from(unix_ms) * 1_000_000;
    let time = OffsetDateTime::from_unix_timestamp_nanos(nanos).ok();
    time.and_then(|time| time.format(format).ok()).unwrap_or_else(|| "at no time".to_owned())
}

/// Like [`time_text`], but only the time of day if that is less than a day before `now_unix_ms`.
#[must_use]
pub fn recent_text(unix_ms: u64, now_unix_ms: u64) -> String {
    let whole = time_text(unix_ms);
    match whole.split_once('T').filter(|_| now_unix_ms.saturating_sub(unix_ms) < 86_400_000) {
        Some((_, time)) => time.replace('Z', " UTC"),
        None => whole,
    }
}
