//! The keys that are still to be copied.

use std::collections::{BTreeSet, VecDeque};

use super::walk::Page;

/// A key with its database.
pub(super) type Named = (u32, Vec<u8>);

/// The queues of keys to copy.
#[derive(Default)]
pub(super) struct Keys {
    /// Keys found by the scan, not measured yet.
    pub(super) found: VecDeque<Named>,
    /// Keys that were written to.
    pub(super) written: BTreeSet<Named>,
    /// Keys that have expired or were evicted since clients wait; `None` unless that is left to the
    /// targets. They count as written if the handover fails.
    pub(super) expired: Option<BTreeSet<Named>>,
    /// Measured keys of one database, to be read next.
    pub(super) measured: VecDeque<Measured>,
    /// How often a written key has been taken to be measured.
    pub(super) taken_again: u64,
    /// The last batch to be measured consisted only of keys found by the scan.
    walked: bool,
}

pub(super) struct Measured {
    pub(super) key: Named,
    pub(super) size: u64,
    /// It was written to, so the target may have an older copy.
    pub(super) again: bool,
}

impl Keys {
    pub(super) fn are_copied(&self) -> bool {
        self.found.is_empty() && self.written.is_empty() && self.measured.is_empty()
    }

    /// Drops the keys of a database.
    pub(super) fn forget(&mut self, database: u32) {
        self.found.retain(|key| key.0 != database);
        self.written.retain(|key| key.0 != database);
        self.measured.retain(|one| one.key.0 != database);
    }

    /// Takes up to `count` keys of one database to measure, and returns how many of them were
    /// written to. Written keys come first only every other time, so that the scan ends however
    /// many there are.
    pub(super) fn next(&mut self, count: usize) -> (Page, usize) {
        self.walked = !self.walked && !self.found.is_empty();
        let mut none = BTreeSet::new();
        let written = if self.walked { &mut none } else { &mut self.written };
        let mut page = Page::default();
        let mut again = 0;
        while page.keys.len() < count {
            let next = match written.first() {
                Some((database, _)) if page.keys.is_empty() || *database == page.database => {
                    again += 1;
                    written.pop_first()
                }
                Some(_) => None,
                None => self.found.pop_front_if(|(database, _)| {
                    page.keys.is_empty() || *database == page.database
                }),
            };
            let Some((database, key)) = next else { break };
            page.database = database;
            page.keys.push(key);
        }
        self.taken_again += again as u64;
        (page, again)
    }

    /// Takes the measured keys to read next: as many as fit into `bytes`, but at least one.
    pub(super) fn take_measured(&mut self, bytes: u64) -> Vec<Measured> {
        let mut keys = Vec::new();
        let mut room = bytes;
        while let Some(next) =
            self.measured.pop_front_if(|next| next.size <= room || keys.is_empty())
        {
            room = room.saturating_sub(next.size);
            keys.push(next);
        }
        keys
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_walk_continues_however_much_is_written() {
        let mut keys = Keys::default();
        let name = |number: u8| vec![number];
        keys.found.extend((0..4).map(|number| (9, name(number))));
        for _ in 0..2 {
            keys.written.extend((0..9).map(|number| (0, name(number))));
            let ask = |keys: &mut Keys| {
                let (page, again) = keys.next(2);
                (page.database, page.keys.len(), again)
            };
            let both = [ask(&mut keys), ask(&mut keys)];
            assert!(both.contains(&(9, 2, 0)) && both.contains(&(0, 2, 2)), "{both:?}");
        }
        assert!(keys.found.is_empty());
    }
}
