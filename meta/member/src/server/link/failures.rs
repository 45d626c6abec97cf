//! The kinds of requests that have failed at proxies. They are kept here, because a proxy forgets
//! them when it restarts, or when newer ones need the room.

use codis_proto::link::v1::CrossSlot;
use codis_state::placement::{fails, is_same_kind, merge};

/// How many kinds are kept. The oldest goes first.
const KINDS_MAX: usize = 128;

#[derive(Default)]
pub(super) struct Failures(Vec<CrossSlot>);

impl Failures {
    pub(super) fn all(&self) -> &[CrossSlot] {
        &self.0
    }

    /// Adds what a proxy has counted between two of its reports.
    pub(super) fn add(&mut self, before: &[CrossSlot], now: &[CrossSlot]) {
        for kind in now.iter().filter(|kind| fails(kind) && !before.contains(kind)) {
            let mut new = kind.clone();
            if let Some(old) = before.iter().find(|old| is_same_kind(old, kind)) {
                new.refused = kind.refused.saturating_sub(old.refused);
            }
            match self.0.iter_mut().find(|known| is_same_kind(known, kind)) {
                Some(known) => merge(known, &new),
                None => self.0.push(kind.clone()),
            }
        }
        self.0.sort_by_key(|kind| std::cmp::Reverse(kind.unix_ms));
        self.0.truncate(KINDS_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_refusal_counts_once_and_outlasts_its_proxy() {
        let kind = |refused| [CrossSlot { refused, unix_ms: refused, ..CrossSlot::default() }];
        let mut failures = Failures::default();
        failures.add(&[], &kind(2));
        failures.add(&kind(2), &kind(2));
        failures.add(&kind(2), &kind(5));
        failures.add(&kind(5), &kind(0));
        failures.add(&[], &kind(1));
        assert_eq!(failures.all(), [CrossSlot { refused: 6, unix_ms: 5, ..CrossSlot::default() }]);
    }
}
