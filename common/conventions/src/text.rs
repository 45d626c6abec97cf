//! Numbers and servers' errors in messages.

use std::fmt::Display;
use std::time::Duration;

/// A number with its noun, in the singular or with an `s`: "1 slot", "2 slots".
#[must_use]
pub fn count(number: impl Display, noun: &str) -> String {
    let number = number.to_string();
    let ending = if number == "1" { "" } else { "s" };
    format!("{number} {noun}{ending}")
}

/// A size with its unit: "512 B", "1.5 MB".
#[must_use]
pub fn bytes(bytes: u64) -> String {
    let units = [(1 << 40, "TB"), (1 << 30, "GB"), (1 << 20, "MB"), (1 << 10, "KB")];
    match units.iter().find(|(size, _)| bytes >= *size) {
        Some((size, unit)) => format!("{:.1} {unit}", bytes as f64 / *size as f64),
        None => format!("{bytes} B"),
    }
}

/// A duration in a readable unit.
#[must_use]
pub fn time(time: Duration) -> String {
    match time.as_secs() {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3600),
    }
}

/// A server's error without the arguments that it repeats for an unknown command. They may be
/// passwords, and errors go to logs, to operators and to clients.
#[must_use]
pub fn without_arguments(error: &str) -> &str {
    error.split(", with args beginning with").next().unwrap_or(error)
}

#[cfg(test)]
mod tests {
    use super::count;

    #[test]
    fn one_is_singular() {
        assert_eq!([0, 1, 2].map(|number| count(number, "slot")), ["0 slots", "1 slot", "2 slots"]);
    }
}
