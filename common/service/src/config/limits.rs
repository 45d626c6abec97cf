//! The values that a setting may have.

use super::value::Setting;
use std::ops::RangeInclusive;

/// The limits of a setting of type `T`, as the table of settings gives them after `in`.
pub trait Limits<T> {
    /// What is wrong with a value outside of the limits, as the end of "`key`: ...".
    fn refusal(&self, value: &T) -> Option<String>;

    /// The limits in words, such as "1 to 100".
    fn range(&self) -> String;
}

/// Values from the first to the last.
impl<T: Setting + PartialOrd> Limits<T> for RangeInclusive<T> {
    fn refusal(&self, value: &T) -> Option<String> {
        (!self.contains(value)).then(|| {
            format!(
                "{} is out of range: it must be between {} and {}",
                value.written(),
                self.start().written(),
                self.end().written()
            )
        })
    }

    fn range(&self) -> String {
        format!("{} to {}", self.start().written(), self.end().written())
    }
}

/// Zero, which usually means "off", or a value in the range.
#[derive(Debug, Clone)]
pub struct ZeroOr<T>(pub RangeInclusive<T>);

impl<T: Setting + PartialOrd + Default> Limits<T> for ZeroOr<T> {
    fn refusal(&self, value: &T) -> Option<String> {
        (*value != T::default() && !self.0.contains(value)).then(|| {
            format!(
                "{} is out of range: it must be 0, or between {} and {}",
                value.written(),
                self.0.start().written(),
                self.0.end().written()
            )
        })
    }

    fn range(&self) -> String {
        format!("0, or {}", self.0.range())
    }
}

#[cfg(test)]
mod tests {
    use super::super::Period;
    use super::*;

    #[test]
    fn a_value_outside_of_its_limits_is_refused_with_both_of_them() {
        assert_eq!((1..=9).refusal(&9_u32), None);
        assert_eq!(
            (1..=9).refusal(&10_u32),
            Some("10 is out of range: it must be between 1 and 9".into())
        );
        let keepalive = ZeroOr(Period::from_secs(1)..=Period::from_secs(90));
        assert_eq!(keepalive.refusal(&Period::default()), None);
        assert_eq!(keepalive.refusal(&Period::from_secs(1)), None);
        assert_eq!(
            keepalive.refusal(&Period::from_millis(10)),
            Some("\"10ms\" is out of range: it must be 0, or between \"1s\" and \"90s\"".into())
        );
    }
}
