//! Wall clocks: that of this machine, and the time on which most machines of a product agree.
//!
//! A time is only a label, and decides no order. But a leader whose own clock is off still labels
//! backups and events correctly, because [`unix_ms`] then follows the others.

use std::collections::BTreeSet;
use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime};

use parking_lot::RwLock;

/// Clocks that differ by at most this much agree, in milliseconds.
pub const TOLERANCE_MS: i64 = 2000;

/// For how long an agreement holds unless it is renewed.
const AGREEMENT_LASTS: Duration = Duration::from_secs(10);

/// With its end, if it has one.
static AGREED: RwLock<Option<(Agreement, Option<Instant>)>> = RwLock::new(None);

/// What a clock has shown. Readings from different moments can be compared, because each is the
/// time of its clock at the same point of this process's monotonic clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reading(i64);

/// The time that most clocks have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Agreement {
    /// One of these clocks.
    pub reading: Reading,
    /// They are on most of the product's hosts, silent ones included. Data may then expire by it.
    pub is_certain: bool,
}

fn monotonic_ms() -> i64 {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    ORIGIN.elapsed().as_millis() as i64
}

impl Reading {
    /// Of a clock that shows this time now. `None` for 0, which is unknown, and for nonsense.
    #[must_use]
    pub fn of(unix_ms: u64) -> Option<Self> {
        (1..1 << 52).contains(&unix_ms).then(|| Self(unix_ms as i64 - monotonic_ms()))
    }

    /// Of this machine's clock.
    #[must_use]
    pub fn own() -> Self {
        Self(own_unix_ms() as i64 - monotonic_ms())
    }

    /// By how many milliseconds its clock is ahead of another. Negative if it is behind.
    #[must_use]
    pub fn ahead_of(self, other: Self) -> i64 {
        self.0 - other.0
    }

    /// Whether the two clocks agree.
    #[must_use]
    pub fn agrees_with(self, other: Self) -> bool {
        self.ahead_of(other).abs() <= TOLERANCE_MS
    }
}

/// The time of this machine's clock, in milliseconds since 1970.
#[must_use]
pub fn own_unix_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_millis() as u64)
}

/// The same, unless most machines are known to have another time. It is then theirs.
#[must_use]
pub fn unix_ms() -> u64 {
    match agreed().map(|it| it.reading).filter(|agreed| !agreed.agrees_with(Reading::own())) {
        Some(Reading(at_origin)) => (at_origin + monotonic_ms()).try_into().unwrap_or(0),
        None => own_unix_ms(),
    }
}

/// The time on which most machines have just agreed, if there is one.
#[must_use]
pub fn agreed() -> Option<Agreement> {
    let (agreement, end) = (*AGREED.read())?;
    end.is_none_or(|end| Instant::now() < end).then_some(agreement)
}

/// Records the result of [`majority`].
pub fn agree_on(agreement: Option<Agreement>) {
    *AGREED.write() = agreement.map(|it| (it, Some(Instant::now() + AGREEMENT_LASTS)));
}

/// Takes over the time on which a product's machines agree, for the rest of a command.
pub fn adopt(reading: Reading) {
    *AGREED.write() = Some((Agreement { reading, is_certain: false }, None));
}

/// The time of most hosts, or of most processes if the hosts are tied. `None` if these are tied
/// too, or if only one process has that time. `all` has the host of each process, and its reading
/// unless it is silent.
#[must_use]
pub fn majority(all: &[(&str, Option<Reading>)]) -> Option<Agreement> {
    let mut readings = Vec::from_iter(all.iter().filter_map(|(host, it)| Some(((*it)?, *host))));
    readings.sort_unstable();
    let sides = readings.chunk_by(|(one, _), (next, _)| one.agrees_with(*next)).map(|side| {
        let hosts = BTreeSet::from_iter(side.iter().map(|(_, host)| host));
        ((hosts.len(), side.len()), side[side.len() / 2].0)
    });
    let mut sides = Vec::from_iter(sides);
    sides.sort_unstable();
    let (weight @ (hosts, processes), reading) = sides.pop()?;
    let is_certain = 2 * hosts > BTreeSet::from_iter(all.iter().map(|(host, _)| host)).len();
    let is_ahead = processes > 1 && sides.last().is_none_or(|(other, _)| *other < weight);
    is_ahead.then_some(Agreement { reading, is_certain })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_hosts_decide_and_no_single_process_does() {
        let decided = |clocks: &[(i64, &'static str)]| {
            // A negative time stands for silence.
            let one =
                |&(s, host): &(i64, &'static str)| (host, (s >= 0).then_some(Reading(s * 1000)));
            majority(&Vec::from_iter(clocks.iter().map(one)))
                .map(|it| (it.reading.0 / 1000, it.is_certain))
        };
        assert_eq!(
            decided(&[(0, "a"), (1, "b"), (60, "c"), (60, "c"), (60, "c")]),
            Some((1, true))
        );
        assert_eq!(decided(&[(0, "a"), (0, "a"), (60, "a")]), Some((0, true)));
        assert_eq!(decided(&[(60, "a"), (60, "a"), (0, "b")]), Some((60, false)));
        assert_eq!(decided(&[(60, "a"), (60, "a"), (-1, "b"), (-1, "c")]), Some((60, false)));
        assert_eq!(decided(&[(0, "a"), (0, "a"), (60, "b"), (60, "b")]), None);
        assert_eq!([decided(&[(0, "a")]), decided(&[])], [None, None]);
    }

    #[test]
    fn the_agreed_time_replaces_only_a_clock_that_is_off() {
        let ahead_s = |of_others_ms: u64| {
            let reading = Reading::of(own_unix_ms() + of_others_ms);
            agree_on(reading.map(|reading| Agreement { reading, is_certain: true }));
            (unix_ms() + 500).saturating_sub(own_unix_ms()) / 1000
        };
        assert_eq!([3_600_000, 1500].map(ahead_s), [3600, 0]);
        assert_eq!([Reading::of(0), Reading::of(u64::MAX)], [None, None]);
    }
}
