//! Tracks which slots are being copied where, within the leader.
//!
//! A move, or a change of placement rules, can be cancelled while copies of keys are in flight. The
//! leftovers of such copies may be removed only when no more copies can arrive.

use parking_lot::Mutex;
use std::collections::BTreeSet;

/// For a change of placement rules, each source counts as a slot with this number plus its own.
pub(super) const OF_RULES: u32 = 1 << 16;

/// Pairs of a slot and the group that it is copied to.
#[derive(Debug, Default)]
pub(super) struct Filling(Mutex<BTreeSet<(u32, u32)>>);

impl Filling {
    /// Those of the slots that are not being copied to `group`.
    pub(super) fn without(&self, group: u32, slots: &[u32]) -> Vec<u32> {
        let filling = self.0.lock();
        slots.iter().copied().filter(|slot| !filling.contains(&(*slot, group))).collect()
    }

    /// Whether keys are being copied to `group` for a change of placement rules.
    pub(super) fn has_of_rules(&self, group: u32) -> bool {
        self.0.lock().range((OF_RULES, 0)..).any(|(_, to)| *to == group)
    }

    /// Records pairs of a slot and its target. Each stays until it is given up or the result is
    /// dropped.
    pub(super) fn begin(&self, pairs: BTreeSet<(u32, u32)>) -> Filled<'_> {
        self.0.lock().extend(&pairs);
        Filled { filling: self, pairs }
    }
}

/// The slots that one task copies.
#[derive(Debug)]
pub(super) struct Filled<'a> {
    filling: &'a Filling,
    pairs: BTreeSet<(u32, u32)>,
}

impl Filled<'_> {
    /// Keeps only the wanted pairs: no more copies arrive for the others.
    pub(super) fn keep(&mut self, wanted: impl Fn(u32, u32) -> bool) {
        let mut filling = self.filling.0.lock();
        self.pairs.retain(|pair| {
            let kept = wanted(pair.0, pair.1);
            if !kept {
                filling.remove(pair);
            }
            kept
        });
    }
}

impl Drop for Filled<'_> {
    fn drop(&mut self) {
        self.keep(|_, _| false);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::destinations::Destinations;
    use super::super::plan::Change;
    use super::*;

    #[test]
    fn other_rules_fill_a_group_until_no_source_copies_to_it() {
        let groups = (0..1024).map(|slot| 1 + slot % 3).collect();
        let change = Change { before: Arc::default(), after: Arc::default(), groups };
        let (change, filling) = (Arc::new(change), Filling::default());
        let begin = |source| filling.begin(Destinations::of_change(source, &change).pairs());
        let (one, two) = (begin(1), begin(2));
        let filled = || [1, 2, 3].map(|group| filling.has_of_rules(group));
        assert_eq!(filled(), [true; 3]);
        drop(one);
        assert_eq!(filled(), [true, false, true]);
        drop(two);
        assert_eq!(filled(), [false; 3]);
    }
}
