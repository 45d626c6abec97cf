//! A backoff for each of several things that can fail.

use codis_service::backoff::Backoff;
use std::collections::BTreeMap;
use std::time::Duration;

/// What has failed, and until when it must not be retried.
#[derive(Debug)]
pub(super) struct Backoffs<K> {
    first: Backoff,
    backoffs: BTreeMap<K, (Backoff, Duration)>,
}

impl<K: Ord> Backoffs<K> {
    pub(super) fn new(first: Backoff) -> Self {
        Self { first, backoffs: BTreeMap::new() }
    }

    /// Records a failure at `now`.
    pub(super) fn failed(&mut self, what: K, now: Duration) {
        self.failed_up_to(what, now, Duration::MAX);
    }

    /// The same, with a lower limit for this delay.
    pub(super) fn failed_up_to(&mut self, what: K, now: Duration, max: Duration) {
        let (backoff, until) = self.backoffs.entry(what).or_insert((self.first, now));
        *until = now + backoff.failed_up_to(max);
    }

    /// Records a success.
    pub(super) fn reset(&mut self, what: &K) {
        self.backoffs.remove(what);
    }

    /// Whether it must still wait at `now`.
    pub(super) fn is_waiting(&self, what: &K, now: Duration) -> bool {
        self.backoffs.get(what).is_some_and(|(_, until)| *until > now)
    }

    /// How long until one of them may be retried.
    pub(super) fn next(&self, now: Duration) -> Option<Duration> {
        let untils = self.backoffs.values().map(|(_, until)| *until).filter(|until| *until > now);
        untils.min().map(|until| until - now)
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&K) -> bool) {
        self.backoffs.retain(|what, _| keep(what));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_failure_doubles_the_backoff_up_to_the_maximum() {
        let second = Duration::from_secs(1);
        let mut backoffs = Backoffs::new(Backoff::new(second, second * 4));
        let mut now = Duration::ZERO;
        let mut lengths = Vec::new();
        for _ in 0..4 {
            backoffs.failed("it", now);
            let length = backoffs.next(now).expect("it waits");
            assert!(backoffs.is_waiting(&"it", now));
            now += length;
            assert!(!backoffs.is_waiting(&"it", now));
            lengths.push(length.as_secs());
        }
        assert_eq!(lengths, [1, 2, 4, 4]);
        backoffs.reset(&"it");
        backoffs.failed("it", now);
        assert_eq!(backoffs.next(now), Some(second));
    }
}
