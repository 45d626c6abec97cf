//! Sizes in Codis's notation: "128kb", "1gb", and plain numbers. [`super::period`] has the times.
//! Files, flags and commands of all programs use these parsers.

use std::fmt;
use std::str::FromStr;

/// A number of bytes.
///
/// Written as a number with a unit, or as a plain number of bytes. The units are `b`, `kb`, `mb`,
/// `gb`, `tb`, `pb` or their first letters, also as in `MiB` and `Mi`, in any case. Each is 1024
/// times the one before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct ByteSize(pub u64);

/// A memory limit: a number of bytes, or a percentage of the available memory.
///
/// Written as a [`ByteSize`] or as a whole percentage, `50%`. Zero means no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum MemoryLimit {
    /// A number of bytes.
    Bytes(ByteSize),
    /// A percentage, at most 100.
    Percent(u8),
}

/// Why a size or a time is invalid. It reads as the end of "`key`: ...".
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("\"{text}\" {flaw}")]
pub struct UnitError {
    text: String,
    flaw: Flaw,
}

/// What is wrong with a size or a time.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Flaw {
    #[error("is not a size; write it as \"128kb\", \"64mb\", \"1gb\"")]
    NoSize,
    #[error("is not a time; write it as \"30m\", \"75s\", \"500ms\"")]
    NoTime,
    #[error("is not a time; write it as \"10ms\", as a number of microseconds, or \"off\"")]
    NoThreshold,
    #[error("is negative; a {0} cannot be")]
    Negative(&'static str),
    #[error("is not a whole number of bytes; add a unit, such as \"{0}mb\"")]
    PartOfByte(String),
    #[error("is more than {0}")]
    Above(String),
    #[error("is not between \"0%\" and \"100%\"")]
    NoPercentage,
    #[error("has a comma; write fractions with a point, and thousands without a separator")]
    Comma,
    #[error("has the unknown unit \"{unit}\"; the units are {known}")]
    UnknownUnit { unit: String, known: &'static str },
    #[error("has a number without a unit; give each one its unit, as in \"1h30m\"")]
    MissingUnit,
    #[error("has its units out of order; begin with the largest, and use each once")]
    Order,
    #[error("can mean {number} minutes or {number} months; write \"{minutes}\" or \"{months}\"")]
    MinutesOrMonths { number: String, minutes: String, months: String },
    #[error(
        "can mean hours and minutes, or minutes and seconds; write \"{0}h{1}m\" or \"{0}m{1}s\""
    )]
    HoursOrMinutes(String, String),
}

impl Flaw {
    /// The error for a text with this flaw.
    pub(super) fn of(self, text: &str) -> UnitError {
        UnitError { text: text.to_owned(), flaw: self }
    }
}

/// Units of size for output, the largest first.
const SIZES: [(&str, u64); 5] =
    [("pb", 1 << 50), ("tb", 1 << 40), ("gb", 1 << 30), ("mb", 1 << 20), ("kb", 1 << 10)];

impl ByteSize {
    /// The size as a `usize`. A value beyond the address space becomes `usize::MAX`, which amounts
    /// to no limit.
    #[must_use]
    pub fn as_usize(self) -> usize {
        usize::try_from(self.0).unwrap_or(usize::MAX)
    }
}

impl MemoryLimit {
    /// The limit in bytes if there are `all` bytes of memory; `None` for no limit.
    #[must_use]
    pub fn of(self, all: u64) -> Option<u64> {
        let bytes = match self {
            Self::Bytes(size) => size.0,
            Self::Percent(percent) => all / 100 * u64::from(percent),
        };
        (bytes > 0).then_some(bytes)
    }
}

impl FromStr for ByteSize {
    type Err = UnitError;

    fn from_str(text: &str) -> Result<Self, UnitError> {
        bytes_of(text).map(Self).map_err(|flaw| flaw.of(text))
    }
}

fn bytes_of(text: &str) -> Result<u64, Flaw> {
    let (number, unit) = split(text).ok_or(Flaw::NoSize)?;
    let lower = unit.to_ascii_lowercase();
    let is_named = |(name, _): &&(&str, u64)| {
        matches!(lower.strip_prefix(&name[..1]), Some("" | "b" | "i" | "ib"))
    };
    let factor = match SIZES.iter().find(is_named) {
        Some((_, factor)) => *factor,
        None if ["", "b"].contains(&lower.as_str()) => 1,
        None if unit.starts_with(',') => return Err(Flaw::Comma),
        None if unit.chars().all(char::is_alphabetic) => {
            return Err(Flaw::UnknownUnit { unit: unit.into(), known: "b, kb, mb, gb, tb and pb" });
        }
        None => return Err(Flaw::NoSize),
    };
    if number.starts_with('-') {
        return Err(Flaw::Negative("size"));
    }
    if factor == 1 && number.contains('.') {
        return Err(Flaw::PartOfByte(number.into()));
    }
    let bytes = scale(number, factor, f64::trunc).ok_or(Flaw::NoSize)?;
    bytes.ok_or_else(|| Flaw::Above("8191 petabytes".into()))
}

impl FromStr for MemoryLimit {
    type Err = UnitError;

    fn from_str(text: &str) -> Result<Self, UnitError> {
        let Some(percent) = text.trim().strip_suffix('%') else {
            return text.parse().map(Self::Bytes);
        };
        match percent.trim_end().parse() {
            Ok(percent @ 0..=100) => Ok(Self::Percent(percent)),
            _ => Err(Flaw::NoPercentage.of(text)),
        }
    }
}

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match SIZES.iter().find(|(_, factor)| self.0 != 0 && self.0.is_multiple_of(*factor)) {
            Some((unit, factor)) => write!(f, "{}{unit}", self.0 / factor),
            None => write!(f, "{}", self.0),
        }
    }
}

impl fmt::Display for MemoryLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bytes(size) => size.fmt(f),
            Self::Percent(percent) => write!(f, "{percent}%"),
        }
    }
}

/// Splits `text` into a number (digits, at most one dot, optionally a minus sign) and a unit.
pub(super) fn split(text: &str) -> Option<(&str, &str)> {
    let text = text.trim();
    let is_number = |c: char| c.is_ascii_digit() || c == '.';
    let digits = text.strip_prefix('-').unwrap_or(text);
    let sign = text.len() - digits.len();
    let end = sign + digits.find(|c| !is_number(c)).unwrap_or(digits.len());
    let (number, unit) = text.split_at(end);
    number.contains(|c: char| c.is_ascii_digit()).then(|| (number, unit.trim_start()))
}

/// Multiplies `number` by `factor`. `None` if `number` is not a number. `Some(None)` if the product
/// does not fit into a signed 64-bit integer, which is the limit of Codis and of TOML.
pub(super) fn scale(number: &str, factor: u64, whole: fn(f64) -> f64) -> Option<Option<u64>> {
    const MAX: u64 = i64::MAX as u64;
    if number.bytes().all(|byte| byte.is_ascii_digit()) {
        let whole = number.parse::<u64>().ok();
        return Some(whole.and_then(|n| n.checked_mul(factor)).filter(|&n| n <= MAX));
    }
    let product = whole(number.parse::<f64>().ok()? * factor as f64);
    // The cast is precise enough: nobody who writes "1.5gb" cares about the last bytes.
    Some((product < MAX as f64).then_some(product as u64))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn size(text: &str) -> Result<u64, String> {
        text.parse::<ByteSize>().map(|size| size.0).map_err(|error| error.to_string())
    }

    #[test]
    fn sizes_are_read_as_codis_reads_them() {
        for (text, bytes) in [
            ("0", 0),
            ("131072", 131_072),
            ("128kb", 131_072),
            ("128k", 131_072),
            ("128 KB ", 131_072),
            ("7b", 7),
            ("1mb", 1 << 20),
            ("1.5gb", 3 << 29),
            ("64MiB", 64 << 20),
            ("1 Gi", 1 << 30),
            ("2T", 2 << 40),
            ("1pb", 1 << 50),
        ] {
            assert_eq!(size(text), Ok(bytes), "{text}");
        }
    }

    #[test]
    fn sizes_are_written_in_the_greatest_unit_that_divides_them() {
        for (bytes, text) in [
            (0, "0"),
            (1, "1"),
            (1023, "1023"),
            (131_072, "128kb"),
            (1 << 30, "1gb"),
            (3 << 29, "1536mb"),
        ] {
            assert_eq!(ByteSize(bytes).to_string(), text);
        }
    }

    #[test]
    fn an_invalid_size_is_refused_with_an_example() {
        for text in ["", "kb", "1.2.3kb", "kb12", "--1", "1e3"] {
            let message =
                format!("\"{text}\" is not a size; write it as \"128kb\", \"64mb\", \"1gb\"");
            assert_eq!(size(text), Err(message));
        }
        for (text, cause) in [("12xb", "unit \"xb\""), ("1ib", "unit \"ib\""), ("1,5gb", "a comma")]
        {
            assert!(size(text).is_err_and(|error| error.contains(cause)), "{text}");
        }
        let message = "\"1.5\" is not a whole number of bytes; add a unit, such as \"1.5mb\"";
        assert_eq!(size("1.5"), Err(message.into()));
        assert_eq!(size("-1kb"), Err("\"-1kb\" is negative; a size cannot be".into()));
        assert_eq!(size("8192pb"), Err("\"8192pb\" is more than 8191 petabytes".into()));
        assert_eq!(
            size("99999999999999999999999"),
            Err("\"99999999999999999999999\" is more than 8191 petabytes".into())
        );
    }

    #[test]
    fn a_memory_limit_is_a_size_or_a_percentage() {
        for (text, limit, bytes) in [
            ("64mb", MemoryLimit::Bytes(ByteSize(64 << 20)), Some(64 << 20)),
            ("50%", MemoryLimit::Percent(50), Some(500)),
            ("100%", MemoryLimit::Percent(100), Some(1000)),
            ("0%", MemoryLimit::Percent(0), None),
            ("0", MemoryLimit::Bytes(ByteSize(0)), None),
        ] {
            assert_eq!(text.parse(), Ok(limit), "{text}");
            assert_eq!(limit.of(1000), bytes, "{text}");
            assert_eq!(limit.to_string(), text);
        }
        for text in ["101%", "-1%", "%", "1.5%", "50 percent"] {
            assert!(text.parse::<MemoryLimit>().is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn every_size_is_read_back_as_it_was_written(bytes in 0..=i64::MAX as u64, shift in 0..63) {
            let size = ByteSize(bytes >> shift);
            prop_assert_eq!(size.to_string().parse(), Ok(size));
            let round = ByteSize((bytes >> shift) & !0xf_ffff_u64);
            prop_assert_eq!(round.to_string().parse(), Ok(round));
        }

        #[test]
        fn no_text_makes_the_readers_panic(text in "[-0-9. a-zA-Z\u{b5}]{0,24}|.*") {
            let _ = text.parse::<ByteSize>();
        }
    }
}
