//! Every write of a history, and the decision whether a missing one is a loss. It does no I/O.

use crate::plan::Setup;
use crate::rules::{Checked, Rule};
use crate::status::slot_of;
use crate::values::{Item, Seen};
use std::time::Instant;

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    pub(crate) entries: Vec<Entry>,
    /// The writes that the last check has put down to a fault: their slots, and when they were
    /// acknowledged.
    pub(crate) exposed: Vec<(usize, Instant)>,
}

/// An item and its writes. The version of a write is its index.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) item: Item,
    pub(crate) writes: Vec<Write>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Write {
    pub(crate) deletes: bool,
    pub(crate) sent: Instant,
    /// `None` if it has failed, and so may or may not have run, or if its loss was accepted.
    pub(crate) acknowledged: Option<Instant>,
}

/// Writes that Redis itself may lose in a fault.
#[derive(Debug, Clone)]
pub(crate) struct Exposure {
    /// By slot: whether it is affected.
    pub(crate) slots: Vec<bool>,
    /// Writes that were acknowledged before this were safe; `None` if none was.
    pub(crate) from: Option<Instant>,
    /// Writes that were sent after this are safe; `None` for the end of the episode.
    pub(crate) until: Option<Instant>,
}

/// What may be missing after an episode.
#[derive(Debug, Default)]
pub(crate) struct Allowance {
    pub(crate) exposures: Vec<Exposure>,
    /// The most keys that servers can have evicted.
    pub(crate) evictions: u64,
}

/// The items of one check, by what became of their last acknowledged write.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Tally {
    pub(crate) intact: u64,
    pub(crate) evicted: u64,
    pub(crate) exposed: u64,
}

impl Exposure {
    fn covers(&self, slot: usize, write: &Write) -> bool {
        self.slots[slot]
            && self.from.is_none_or(|from| write.acknowledged >= Some(from))
            && self.until.is_none_or(|until| write.sent <= until)
    }
}

impl Entry {
    /// Whether it has an acknowledged write that must still be found.
    pub(crate) fn is_owed(&self) -> bool {
        self.writes.iter().any(|write| write.acknowledged.is_some())
    }

    /// The acknowledged writes that are newer than what a read has found.
    fn missing(&mut self, seen: &Seen) -> impl Iterator<Item = &mut Write> {
        let found = match seen {
            Seen::Version(version) => Some(*version),
            _ => self.writes.iter().rposition(|write| write.deletes),
        };
        let newer = self.writes.iter_mut().skip(found.map_or(0, |version| version + 1));
        newer.filter(|write| write.acknowledged.is_some())
    }
}

impl Ledger {
    /// Adds an item without writes, and returns its index.
    pub(crate) fn add(&mut self, item: Item) -> usize {
        self.entries.push(Entry { item, writes: Vec::new() });
        self.entries.len() - 1
    }

    /// Compares what was read, by index, with what was acknowledged. Writes whose loss is allowed
    /// are not expected again.
    pub(crate) fn check(
        &mut self,
        read: &[(usize, Seen)],
        setup: &Setup,
        allowance: &Allowance,
    ) -> Checked<Tally> {
        let (mut tally, mut lost) = (Tally::default(), Vec::new());
        self.exposed.clear();
        for (index, seen) in read {
            let entry = &mut self.entries[*index];
            let Item { key, shape, expires } = entry.item.clone();
            if let Seen::Damaged(how) = seen {
                return Err(Rule::WholeValues.broken(format!("{key}, a {shape:?}: {how}")));
            }
            let (slot, last) = (slot_of(&key), entry.writes.len() - 1);
            let (mut is_missing, mut unexposed) = (false, None);
            let may_be_evicted = *seen == Seen::Absent && setup.may_evict(expires);
            for write in entry.missing(seen) {
                is_missing = true;
                if !allowance.exposures.iter().any(|exposure| exposure.covers(slot, write)) {
                    unexposed = write.acknowledged;
                } else if !may_be_evicted {
                    self.exposed.extend(write.acknowledged.map(|at| (slot, at)));
                }
                write.acknowledged = None;
            }
            match unexposed {
                None if is_missing => tally.exposed += 1,
                None => tally.intact += 1,
                Some(_) if may_be_evicted => tally.evicted += 1,
                Some(at) => lost.push(format!(
                    "{key} ({shape:?}, slot {slot}) is {seen:?} and its last version is {last}; \
                     the lost write was acknowledged {:.1?} ago",
                    at.elapsed()
                )),
            }
        }
        if let (Some(first), Some(last)) = (lost.first(), lost.last()) {
            let (count, all) = (lost.len(), read.len());
            let how = format!("{count} of {all} items lack a write. First: {first}. Last: {last}");
            return Err(Rule::NoLoss.broken(how));
        }
        if tally.evicted > allowance.evictions {
            return Err(Rule::NoLoss.broken(format!(
                "{} of {} keys are gone, but servers have evicted at most {}",
                tally.evicted,
                read.len(),
                allowance.evictions
            )));
        }
        Ok(tally)
    }
}

#[cfg(test)]
mod tests {
    use super::{Allowance, Exposure, Ledger, Tally, Write};
    use crate::draw::plan;
    use crate::plan::{Memory, Setup};
    use crate::releases::Release;
    use crate::rules::Rule;
    use crate::values::{Item, Seen, Shape};
    use std::sync::LazyLock;
    use std::time::{Duration, Instant};

    fn second(number: u64) -> Instant {
        static START: LazyLock<Instant> = LazyLock::new(Instant::now);
        *START + Duration::from_secs(number)
    }

    /// Checks one key without a TTL. Write N is at second N: `S` sets, `D` deletes, and lower case
    /// is a write that has failed.
    fn check(
        writes: &str,
        seen: Seen,
        policy: &'static str,
        may: &Allowance,
    ) -> Result<Tally, Rule> {
        let mut ledger = Ledger::default();
        ledger.add(Item { key: "k".to_owned(), shape: Shape::String(1), expires: false });
        let write = |(at, kind): (u64, char)| Write {
            deletes: kind.eq_ignore_ascii_case(&'d'),
            sent: second(at),
            acknowledged: kind.is_uppercase().then(|| second(at)),
        };
        ledger.entries[0].writes = (0..).zip(writes.chars()).map(write).collect();
        let setup = Setup { policy, memory: Memory::Full, ..plan(0, &Release::ALL, false).setup };
        ledger.check(&[(0, seen)], &setup, may).map_err(|broken| broken.rule)
    }

    #[test]
    fn only_the_last_acknowledged_write_or_a_later_one_may_be_found() {
        for (writes, seen, is_right) in [
            ("SS", Seen::Version(1), true),
            ("SS", Seen::Version(0), false),
            ("SS", Seen::Absent, false),
            ("Ss", Seen::Version(0), true),
            ("Ss", Seen::Version(1), true),
            ("sS", Seen::Version(0), false),
            ("Sd", Seen::Absent, true),
            ("SD", Seen::Version(0), false),
            ("SDS", Seen::Absent, false),
        ] {
            let result = check(writes, seen.clone(), "noeviction", &Allowance::default());
            assert_eq!(result.is_ok(), is_right, "{writes} {seen:?}");
        }
    }

    #[test]
    fn a_fault_excuses_only_the_writes_of_its_time_and_slots() {
        let is_right = |seen, is_affected| {
            let (from, until) = (Some(second(1)), Some(second(2)));
            let exposures = vec![Exposure { slots: vec![is_affected; 1024], from, until }];
            let allowance = Allowance { exposures, evictions: 0 };
            ["SSS", "SSSS"]
                .map(|writes| check(writes, Seen::clone(&seen), "noeviction", &allowance))
        };
        let excused = Ok(Tally { exposed: 1, ..Tally::default() });
        assert_eq!(is_right(Seen::Version(0), true), [excused, Err(Rule::NoLoss)]);
        assert_eq!(is_right(Seen::Version(0), false), [Err(Rule::NoLoss); 2]);
        assert_eq!(is_right(Seen::Absent, true), [Err(Rule::NoLoss); 2]);
    }

    #[test]
    fn eviction_excuses_only_absent_keys_of_its_policy_and_no_more_than_were_evicted() {
        let one = Allowance { evictions: 1, ..Allowance::default() };
        assert!(check("S", Seen::Absent, "allkeys-lru", &one).is_ok());
        assert_eq!(check("S", Seen::Absent, "volatile-lru", &one), Err(Rule::NoLoss));
        assert_eq!(check("SS", Seen::Version(0), "allkeys-lru", &one), Err(Rule::NoLoss));
        let none = Allowance::default();
        assert_eq!(check("S", Seen::Absent, "allkeys-lru", &none), Err(Rule::NoLoss));
        let partial = Seen::Damaged(String::new());
        assert_eq!(check("S", partial, "allkeys-lru", &one), Err(Rule::WholeValues));
    }
}
