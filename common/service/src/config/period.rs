//! Lengths of time, as Codis and other tools write them: "30m", "75s", "1ms", and plain numbers.

use super::units::{Flaw, UnitError, scale, split};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// A length of time.
///
/// Written as numbers with units, such as `1h30m` or `10 min`, as `01:30:00`, as in ISO 8601
/// (`PT90M`), or as a plain number of seconds. `M` is read as minutes; see [`Period::ambiguity`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Period(pub Duration);

/// The duration from which a request is added to the slow log; `None` for never.
///
/// Written as a [`Period`] with a unit, or as a plain number of microseconds, like Redis's setting
/// of the same name. `off` and negative numbers mean never.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct SlowThreshold(pub Option<Duration>);

/// Units of time in nanoseconds, for output, the largest first.
const TIMES: [(&str, u64); 6] = [
    ("h", 3_600_000_000_000),
    ("m", 60_000_000_000),
    ("s", 1_000_000_000),
    ("ms", 1_000_000),
    ("us", 1_000),
    ("ns", 1),
];

const SECOND: u64 = 1_000_000_000;
const DAY: u64 = 86_400 * SECOND;

/// The names of each unit for input, and its length in nanoseconds.
const UNITS: [(&[&str], u64); 10] = [
    (&["y", "year", "years"], 365 * DAY),
    (&["mo", "mon", "mons", "month", "months"], 30 * DAY),
    (&["w", "week", "weeks"], 7 * DAY),
    (&["d", "day", "days"], DAY),
    (&["h", "hr", "hrs", "hour", "hours"], 3600 * SECOND),
    (&["m", "min", "mins", "minute", "minutes"], 60 * SECOND),
    (&["s", "sec", "secs", "second", "seconds"], SECOND),
    (&["ms", "msec"], 1_000_000),
    (&["us", "usec", "\u{b5}s", "\u{3bc}s"], 1_000),
    (&["ns", "nsec"], 1),
];

impl Period {
    /// `n` milliseconds.
    #[must_use]
    pub const fn from_millis(n: u64) -> Self {
        Self(Duration::from_millis(n))
    }

    /// `n` seconds.
    #[must_use]
    pub const fn from_secs(n: u64) -> Self {
        Self(Duration::from_secs(n))
    }

    /// Parses a time that is at most `max`.
    ///
    /// # Errors
    /// It is no time or too long.
    pub fn up_to(text: &str, max: Duration) -> Result<Self, UnitError> {
        match text.parse::<Self>()? {
            period if period.0 > max => Err(Flaw::Above(Self(max).in_days()).of(text)),
            period => Ok(period),
        }
    }

    /// The error with both readings, if `M` is the first unit, or follows years. That is months for
    /// systemd and Grafana, and minutes where case does not matter.
    #[must_use]
    pub fn ambiguity(text: &str) -> Option<UnitError> {
        let (mut number, mut rest) = split(text)?;
        if unit_of(rest).0.starts_with(['y', 'Y']) {
            (number, rest) = split(unit_of(rest).1)?;
        }
        let with = |unit: &str| text.trim().replacen('M', unit, 1);
        let (number, minutes, months) = (number.into(), with("min"), with("mo"));
        (unit_of(rest).0 == "M").then(|| Flaw::MinutesOrMonths { number, minutes, months }.of(text))
    }

    /// Its text, with days as the largest unit.
    #[must_use]
    pub fn in_days(self) -> String {
        let nanos = self.0.as_nanos();
        match nanos > 0 && nanos.is_multiple_of(DAY.into()) {
            true => format!("{}d", nanos / u128::from(DAY)),
            false => self.to_string(),
        }
    }

    /// The duration, or `None` if it is zero: in most settings, zero means "never".
    #[must_use]
    pub fn non_zero(self) -> Option<Duration> {
        (!self.0.is_zero()).then_some(self.0)
    }
}

impl FromStr for Period {
    type Err = UnitError;

    fn from_str(text: &str) -> Result<Self, UnitError> {
        let nanos = with_units(text.trim()).and_then(|plain| nanos_of(&plain));
        nanos.map(|nanos| Self(Duration::from_nanos(nanos))).map_err(|flaw| flaw.of(text))
    }
}

/// Rewrites the notation of ISO 8601, and that of clocks, as numbers with units.
fn with_units(text: &str) -> Result<String, Flaw> {
    if let Some(iso) = text.strip_prefix('P') {
        let (date, time) = iso.split_once('T').unwrap_or((iso, ""));
        return Ok(date.replace('M', "mo") + time);
    }
    let is_whole = |text: &str| text.parse::<u64>().is_ok();
    // Python and PostgreSQL print days before the clock.
    let (days, clock) = text.rsplit_once(' ').unwrap_or(("", text));
    match clock.split(':').collect::<Vec<_>>()[..] {
        [hours, minutes, seconds] if is_whole(hours) && is_whole(minutes) => {
            Ok(format!("{} {hours}h{minutes}m{seconds}s", days.trim_end_matches(',')))
        }
        [first, second] if is_whole(first) && is_whole(second) => {
            Err(Flaw::HoursOrMinutes(first.into(), second.into()))
        }
        _ => Ok(text.to_owned()),
    }
}

/// Splits the unit off the start of a text.
fn unit_of(text: &str) -> (&str, &str) {
    text.split_at(text.find(|c: char| !c.is_alphabetic()).unwrap_or(text.len()))
}

/// The sum of numbers with units, in nanoseconds.
fn nanos_of(text: &str) -> Result<u64, Flaw> {
    let (mut rest, mut nanos, mut last) = (text, 0_u64, None);
    loop {
        let (number, after) = split(rest).ok_or(Flaw::NoTime)?;
        let (unit, after) = unit_of(after);
        let lower = unit.to_ascii_lowercase();
        // "1h30" and "30m1h" are more likely mistakes than sums.
        let factor = match UNITS.iter().find(|(names, _)| names.contains(&lower.as_str())) {
            _ if after.starts_with(',') => return Err(Flaw::Comma),
            Some((_, factor)) if last.is_some_and(|last| *factor >= last) => {
                return Err(Flaw::Order);
            }
            Some((_, factor)) => *factor,
            None if !unit.is_empty() => {
                let known = "ns, us, ms, s, m, h, d, w, mo and y";
                return Err(Flaw::UnknownUnit { unit: unit.into(), known });
            }
            None if after.is_empty() && last.is_none() => SECOND,
            None if after.is_empty() || split(after).is_some() => return Err(Flaw::MissingUnit),
            None => return Err(Flaw::NoTime),
        };
        if number.starts_with('-') {
            return Err(Flaw::Negative("time"));
        }
        let part = scale(number, factor, f64::round).ok_or(Flaw::NoTime)?;
        let sum = part.map(|part| nanos + part).filter(|sum| i64::try_from(*sum).is_ok());
        nanos = sum.ok_or_else(|| Flaw::Above("292 years".into()))?;
        if after.is_empty() {
            return Ok(nanos);
        }
        (rest, last) = (after, Some(factor));
    }
}

impl FromStr for SlowThreshold {
    type Err = UnitError;

    fn from_str(text: &str) -> Result<Self, UnitError> {
        let wrong = || Flaw::NoThreshold.of(text);
        if text.trim().eq_ignore_ascii_case("off") {
            return Ok(Self(None));
        }
        let (number, unit) = split(text).ok_or_else(wrong)?;
        let magnitude = number.trim_start_matches('-');
        let unit = if unit.is_empty() { "us" } else { unit };
        let period: Period = format!("{magnitude}{unit}").parse().map_err(|_| wrong())?;
        let is_off = magnitude != number && !period.0.is_zero();
        Ok(Self((!is_off).then_some(period.0)))
    }
}

impl fmt::Display for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nanos = self.0.as_nanos();
        if nanos == 0 {
            return write!(f, "0");
        }
        let fits = |(_, factor): &&(&str, u64)| nanos.is_multiple_of(u128::from(*factor));
        let (unit, factor) = TIMES.iter().find(fits).expect("one nanosecond divides every time");
        write!(f, "{}{unit}", nanos / u128::from(*factor))
    }
}

impl fmt::Display for SlowThreshold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(duration) => Period(duration).fmt(f),
            None => write!(f, "off"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn time(text: &str) -> Result<Duration, String> {
        text.parse::<Period>().map(|period| period.0).map_err(|error| error.to_string())
    }

    #[test]
    fn times_are_read_as_codis_reads_them() {
        for (text, duration) in [
            ("0", Duration::ZERO),
            ("0s", Duration::ZERO),
            ("30", Duration::from_secs(30)),
            ("1.5", Duration::from_millis(1500)),
            ("30m", Duration::from_secs(1800)),
            ("2h", Duration::from_secs(7200)),
            ("75s", Duration::from_secs(75)),
            (" 1 ms ", Duration::from_millis(1)),
            ("10us", Duration::from_micros(10)),
            ("10\u{b5}s", Duration::from_micros(10)),
            ("7ns", Duration::from_nanos(7)),
            ("0.5s", Duration::from_millis(500)),
            ("4.35s", Duration::from_millis(4350)),
            ("1h30m", Duration::from_secs(5400)),
            ("1d 1.5h 10 sec", Duration::from_secs(91_810)),
            ("1500MS", Duration::from_millis(1500)),
        ] {
            assert_eq!(time(text), Ok(duration), "{text}");
        }
    }

    #[test]
    fn times_are_written_in_the_greatest_unit_that_divides_them() {
        for (millis, text) in [
            (0, "0"),
            (1, "1ms"),
            (1500, "1500ms"),
            (75_000, "75s"),
            (1_800_000, "30m"),
            (7_200_000, "2h"),
        ] {
            assert_eq!(Period::from_millis(millis).to_string(), text);
        }
        assert_eq!(Period(Duration::from_nanos(1500)).to_string(), "1500ns");
    }

    #[test]
    fn an_invalid_time_is_refused_with_an_example() {
        for text in ["", "s", "1.2.3s", "P", "1:2:3:4", "7.00:00:00", "1s;"] {
            let message =
                format!("\"{text}\" is not a time; write it as \"30m\", \"75s\", \"500ms\"");
            assert_eq!(time(text), Err(message));
        }
        assert_eq!(time("-1s"), Err("\"-1s\" is negative; a time cannot be".into()));
        assert_eq!(time("9999999h"), Err("\"9999999h\" is more than 292 years".into()));
    }

    #[test]
    fn times_are_read_as_other_tools_print_them() {
        for (text, seconds) in [
            ("720h0m0s", 30 * 86_400),
            ("2w", 14 * 86_400),
            ("3mo", 90 * 86_400),
            ("1y 1month 1min 2000msec", 395 * 86_400 + 62),
            ("1 day, 2:00:05", 93_605),
            ("01:30:00", 5400),
            ("P3M", 90 * 86_400),
            ("P1DT3M", 86_580),
        ] {
            assert_eq!(time(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
    }

    #[test]
    fn a_refusal_names_its_cause() {
        for (text, cause) in [
            ("10 x", "the unknown unit \"x\""),
            ("1h30", "a number without a unit"),
            ("1 2s", "a number without a unit"),
            ("30m1h", "out of order"),
            ("1s1s", "out of order"),
            ("1,5s", "a comma"),
            ("1h,", "a comma"),
            ("1:30", "write \"1h30m\" or \"1m30s\""),
        ] {
            assert!(time(text).is_err_and(|error| error.contains(cause)), "{text}");
        }
    }

    #[test]
    fn a_capital_m_means_minutes_and_has_a_second_reading_where_it_may_mean_months() {
        let up_to = |text, days: u64| {
            Period::up_to(text, Duration::from_secs(days * 86_400)).map_err(|it| it.to_string())
        };
        let message = "\"3M\" can mean 3 minutes or 3 months; write \"3min\" or \"3mo\"";
        let readings = |text| Period::ambiguity(text).map(|error| error.to_string());
        assert_eq!(readings("3M"), Some(message.into()));
        assert!(readings("1y6M").is_some_and(|error| error.contains("or 6 months")));
        assert!(readings("1y6M").is_some_and(|error| error.ends_with("or \"1y6mo\"")));
        assert!(readings("1M 2d").is_some_and(|error| error.contains("or 1 months")));
        for text in ["3M", "3m", "3MIN", "0H3M", "180000MS"] {
            assert_eq!(readings(text).is_some(), text == "3M");
            assert_eq!(up_to(text, 365), Ok(Period::from_secs(180)), "{text}");
        }
        assert_eq!(up_to("3mo", 30), Err("\"3mo\" is more than 30d".into()));
    }

    #[test]
    fn the_slow_log_threshold_counts_plain_numbers_in_microseconds() {
        for (text, threshold) in [
            ("10ms", Some(Duration::from_millis(10))),
            ("10000", Some(Duration::from_millis(10))),
            ("0", Some(Duration::ZERO)),
            ("0s", Some(Duration::ZERO)),
            ("-1", None),
            ("-1s", None),
            ("off", None),
            ("OFF", None),
        ] {
            assert_eq!(text.parse(), Ok(SlowThreshold(threshold)), "{text}");
        }
        assert_eq!(SlowThreshold(None).to_string(), "off");
        assert_eq!(SlowThreshold(Some(Duration::from_millis(10))).to_string(), "10ms");
        assert_eq!(
            "soon".parse::<SlowThreshold>().expect_err("no time").to_string(),
            "\"soon\" is not a time; write it as \"10ms\", as a number of microseconds, or \"off\""
        );
    }

    proptest! {
        #[test]
        fn every_time_is_read_back_as_it_was_written(
            nanos in 0..=i64::MAX as u64,
            shift in 0..63,
            factor in 0..6_usize,
        ) {
            let (_, factor) = TIMES[factor];
            let period = Period(Duration::from_nanos((nanos >> shift) / factor * factor));
            prop_assert_eq!(period.to_string().parse(), Ok(period));
            let threshold = SlowThreshold(Some(period.0));
            prop_assert_eq!(threshold.to_string().parse(), Ok(threshold));
        }

        #[test]
        fn no_text_makes_the_readers_panic(text in "[-0-9.,: a-zA-Z\u{b5}]{0,24}|.*") {
            let _ = Period::up_to(&text, Duration::MAX);
            let _ = text.parse::<SlowThreshold>();
        }
    }
}
