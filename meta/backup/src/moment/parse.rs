//! Reads a point in time as common tools print it.
//!
//! A text is split into words. The time of day, the zone and the day of the week are taken out, and
//! the remaining words are the date.

use time::format_description::BorrowedFormatItem;
use time::format_description::well_known::Rfc3339;
use time::macros::format_description;
use time::{Date, OffsetDateTime, PrimitiveDateTime, Time, UtcOffset};

/// Why a text is no point in time.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MomentError {
    /// No part of it is a time of day.
    #[error("it has no time of day: write it as '2027-01-05 14:03:27Z'")]
    NoClock,
    /// The time of day is out of range.
    #[error("{0:?} is not a time of day")]
    Clock(String),
    /// The date is missing, has an unknown form, or does not exist.
    #[error("it has no valid date with a year: write it as '2027-01-05 14:03:27Z'")]
    Date,
    /// A guess could be wrong by hours.
    #[error("it has no time zone: add Z for UTC, or an offset such as +08:00")]
    NoZone,
    /// The zone's name has several meanings.
    #[error("the zone {0} can mean {1}: write one of these offsets instead")]
    AmbiguousZone(&'static str, &'static str),
    /// The zone is neither an offset nor a known name.
    #[error("the zone {0:?} is unknown: write its offset instead, such as +08:00")]
    UnknownZone(String),
    /// It is out of range.
    #[error("it is before 1970")]
    Early,
}

type Format = &'static [BorrowedFormatItem<'static>];

const DATES: [Format; 7] = [
    format_description!("[year]-[month]-[day]"),
    format_description!("[year]/[month]/[day]"),
    format_description!("[year][month][day]"),
    format_description!("[year]年 [month]月 [day]日"),
    format_description!("[month repr:short] [day padding:none] [year]"),
    format_description!("[day padding:none] [month repr:short] [year]"),
    format_description!("[day]/[month repr:short]/[year]"),
];

const CLOCKS: [Format; 3] = [
    format_description!(
        version = 2,
        "[hour padding:none]:[minute][optional [:[second][optional [.[subsecond]]]]]"
    ),
    format_description!(version = 2, "[hour][minute][second][optional [.[subsecond]]]"),
    format_description!("[hour repr:12 padding:none]:[minute]:[second] [period]"),
];

/// Names of zones, and their offsets in hours.
const ZONES: [(&[&str], i8); 14] = [
    (&["Z", "UTC", "GMT", "WET"], 0),
    (&["CET", "WEST"], 1),
    (&["CEST", "EET"], 2),
    (&["EEST", "MSK"], 3),
    (&["HKT", "SGT", "AWST"], 8),
    (&["JST", "KST"], 9),
    (&["AEST"], 10),
    (&["AEDT"], 11),
    (&["NZST"], 12),
    (&["NZDT"], 13),
    (&["EDT"], -4),
    (&["EST"], -5),
    (&["MDT"], -6),
    (&["MST", "PDT"], -7),
];

/// Names that the time zone database uses for several offsets.
const AMBIGUOUS_ZONES: [(&str, &str); 5] = [
    ("BST", "+01:00 (Britain) or +06:00 (Bangladesh)"),
    ("CDT", "-05:00 (North America) or -04:00 (Cuba)"),
    ("CST", "+08:00 (China) or -06:00 (North America)"),
    ("IST", "+05:30 (India), +02:00 (Israel) or +01:00 (Ireland)"),
    ("PST", "-08:00 (North America) or +08:00 (Philippines)"),
];

const WEEKDAYS: [&str; 8] = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun", "星期"];

/// Parses a time with its zone, or a Unix time. Returns milliseconds since 1970.
///
/// # Errors
/// What is missing, wrong or ambiguous.
pub fn parse(text: &str) -> Result<u64, MomentError> {
    let text = text.trim().trim_matches(['[', ']']);
    if let Some(unix_ms) = unix_time(text) {
        return Ok(unix_ms);
    }
    let time = OffsetDateTime::parse(text, &Rfc3339).or_else(|_| calendar_time(text))?;
    u64::try_from(time.unix_timestamp_nanos() / 1_000_000).map_err(|_| MomentError::Early)
}

/// Seconds since 1970, or milli-, micro- or nanoseconds, as the number of digits shows.
fn unix_time(text: &str) -> Option<u64> {
    let text = text.strip_prefix('@').unwrap_or(text);
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits = format!("{whole}{fraction}000");
    let is_time =
        [10, 13, 16, 19].contains(&whole.len()) && digits.bytes().all(|it| it.is_ascii_digit());
    digits.get(..13).filter(|_| is_time)?.parse().ok()
}

fn calendar_time(text: &str) -> Result<OffsetDateTime, MomentError> {
    // JavaScript adds the zone's name in parentheses. `date -Ins` has a comma before the fraction.
    let text = text.split('(').next().unwrap_or_default().replace(", ", " ").replace(',', ".");
    let mut words: Vec<&str> = text.split_whitespace().flat_map(date_and_clock).collect();
    words.retain(|word| !word.is_empty() && !WEEKDAYS.iter().any(|day| word.starts_with(day)));
    let is_clock = |(place, word): &(usize, &&str)| {
        let follows_compact_date = *place == 1 && words[0].parse::<u32>().is_ok_and(|it| it > 9999);
        word.starts_with(|c: char| c.is_ascii_digit())
            && (word.contains(':') || follows_compact_date)
    };
    let (place, _) = words.iter().enumerate().find(is_clock).ok_or(MomentError::NoClock)?;
    let mut later = words.split_off(place);
    let word = later.remove(0);
    let end = word.find(|c: char| !c.is_ascii_digit() && !":.".contains(c)).unwrap_or(word.len());
    let (mut clock, mut zones) = (word[..end].to_owned(), Vec::new());
    for word in [&word[end..]].into_iter().chain(later).filter(|word| !word.is_empty()) {
        match word.replace('.', "").to_ascii_uppercase().as_str() {
            half @ ("AM" | "PM") => clock = format!("{clock} {half}"),
            year if year.bytes().all(|byte| byte.is_ascii_digit()) => words.push(word),
            // Go's monotonic clock.
            _ if word.starts_with("m=") => {}
            _ => zones.push(word),
        }
    }
    let time = CLOCKS.iter().find_map(|format| Time::parse(&clock, format).ok());
    let time = time.ok_or(MomentError::Clock(clock))?;
    let date = DATES.iter().find_map(|format| Date::parse(&words.join(" "), format).ok());
    let local = PrimitiveDateTime::new(date.ok_or(MomentError::Date)?, time);
    // Go prints the offset, and then the zone's name.
    let is_name = |name: &str| name.bytes().all(|byte| byte.is_ascii_uppercase());
    let zone = match zones[..] {
        [] => return Err(MomentError::NoZone),
        [zone] => zone,
        [zone, name]
            if zone.starts_with(['+', '-']) && (is_name(name) || zone.starts_with(name)) =>
        {
            zone
        }
        _ => return Err(MomentError::UnknownZone(zones.join(" "))),
    };
    Ok(local.assume_offset(offset(zone)?))
}

/// Splits a word that has both a date and a time of day, as in ISO 8601 or a web server's log.
fn date_and_clock(word: &str) -> [&str; 2] {
    let separator = if word.contains('/') { ':' } else { 'T' };
    let parts = word.split_once(separator).filter(|(date, _)| date.ends_with(char::is_numeric));
    parts.map_or([word, ""], |(date, clock)| [date, clock])
}

fn offset(zone: &str) -> Result<UtcOffset, MomentError> {
    const OFFSETS: [Format; 3] = [
        format_description!("[offset_hour sign:mandatory]:[offset_minute]"),
        format_description!("[offset_hour sign:mandatory][offset_minute]"),
        format_description!("[offset_hour sign:mandatory padding:none]"),
    ];
    let name = zone.to_ascii_uppercase();
    if let Some((name, meanings)) = AMBIGUOUS_ZONES.iter().find(|(known, _)| *known == name) {
        return Err(MomentError::AmbiguousZone(name, meanings));
    }
    let number = name.trim_start_matches("GMT").trim_start_matches("UTC");
    let found = match ZONES.iter().find(|(names, _)| names.contains(&name.as_str())) {
        Some((_, hours)) => UtcOffset::from_hms(*hours, 0, 0).ok(),
        None => OFFSETS.iter().find_map(|format| UtcOffset::parse(number, format).ok()),
    };
    found.ok_or_else(|| MomentError::UnknownZone(zone.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::moment::text;

    #[test]
    fn a_time_is_read_as_it_is_shown() {
        for shown in ["2027-01-05 14:03:27Z", "2027-01-05 14:03:26.090Z"] {
            assert_eq!(parse(shown).map(text).as_deref(), Ok(shown));
        }
    }

    #[test]
    fn a_time_is_read_as_common_tools_print_it() {
        for (printed, ms) in [
            ("2027-01-05T15:03:27+01:00", 0),
            ("Tue Jan  5 14:03:27 UTC 2027", 0),
            ("Tue Jan  5 03:03:27 PM CET 2027", 0),
            ("Tue 05 Jan 2027 09:03:27 AM EST", 0),
            ("Tue Jan  5 18:03:27 +04 2027", 0),
            ("2027年 01月 05日 星期二 14:03:27 UTC", 0),
            ("Tue, 05 Jan 2027 10:33:27 -0330", 0),
            ("Tue, 05 Jan 2027 14:03:27 GMT", 0),
            ("Tue Jan 5 22:03:27 2027 +0800", 0),
            ("Tue 2027-01-05 14:03:27 UTC", 0),
            ("Tue Jan 05 2027 15:03:27 GMT+0100 (Central European Standard Time)", 0),
            ("2027-01-05T14:03:27+0000", 0),
            ("2027-01-05T14:03:27,412999999+00:00", 412),
            ("2027-01-05 22:03:27.412+08", 412),
            ("2027-01-05 22:03:27.412 +0800 CST m=+0.000012", 412),
            ("2027-01-05 14:03:27 z", 0),
            ("2027-01-05 10:03:27 p.m. +0800", 0),
            ("2027/01/05 22:03:27 UTC+8", 0),
            ("05 Jan 2027 14:03:27.412 Z", 412),
            ("[05/Jan/2027:09:03:27 -0500]", 0),
            ("20270105T140327.412Z", 412),
            ("1799157807", 0),
            ("@1799157807.412345", 412),
            ("1799157807412", 412),
            ("1799157807412345678", 412),
        ] {
            assert_eq!(parse(printed), Ok(1_799_157_807_000 + ms), "{printed}");
        }
    }

    #[test]
    fn a_refusal_names_its_cause() {
        for (wrong, cause) in [
            ("2027-01-05 14:03:27", "no time zone"),
            ("05 Jan 2027 14:03:27.412", "no time zone"),
            ("Tue Jan  5 22:03:27 CST 2027", "+08:00 (China) or -06:00"),
            ("2027-01-05 14:03:27 Europe/Paris", "\"Europe/Paris\" is unknown"),
            ("2027-01-05 14:03:27 UTC -5 min", "\"UTC -5 min\" is unknown"),
            ("2027-01-05", "no time of day"),
            ("20270105140327", "no time of day"),
            ("", "no time of day"),
            ("2027-01-05 25:03:27Z", "\"25:03:27\" is not a time of day"),
            ("14:03", "no valid date"),
            ("2027-02-30 14:03:27Z", "no valid date"),
            ("05/01/2027 14:03:27Z", "no valid date"),
            ("1960-01-01 00:00:00Z", "before 1970"),
        ] {
            assert!(parse(wrong).is_err_and(|it| it.to_string().contains(cause)), "{wrong}");
        }
    }
}
