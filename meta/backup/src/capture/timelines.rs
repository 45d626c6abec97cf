//! Decides in which [`Timeline`] a leader writes.

use super::View;
use crate::moment;
use crate::names::Timeline;
use codis_service::clock::Reading;
use parking_lot::Mutex;

/// After a smaller step back, marks only pause.
const STEP_MS_MIN: u64 = 1000;

/// Whether the clock was set back between two of its times.
pub(super) fn is_set_back(earlier_ms: u64, later_ms: u64) -> bool {
    later_ms + STEP_MS_MIN < earlier_ms
}

/// The timelines of one term.
pub(super) struct Timelines {
    term: u64,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    /// A store has writers with the term before this one.
    term_min: u64,
    steps_back: u64,
    clock: Option<Reading>,
}

impl Timelines {
    pub(super) fn new(term: u64) -> Self {
        Self { term, known: Mutex::default() }
    }

    /// The present one. It changes when the clock has been set back.
    pub(super) fn now(&self, view: &View) -> Timeline {
        self.at(view.terms_before.saturating_add(self.term), Reading::of(moment::now()))
    }

    fn at(&self, term: u64, clock: Option<Reading>) -> Timeline {
        let mut known = self.known.lock();
        let back_ms = std::mem::replace(&mut known.clock, clock)
            .zip(clock)
            .map(|(old, new)| old.ahead_of(new));
        known.steps_back += u64::from(back_ms > Some(STEP_MS_MIN as i64));
        Timeline::new(term.max(known.term_min), known.steps_back)
    }

    /// Makes sure that the present one is not before that of a writer in a store.
    pub(super) fn pass(&self, view: &View, writer: u64) {
        if Timeline::of(writer) > self.now(view) {
            self.known.lock().term_min = Timeline::of(writer).term() + 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_is_set_back_begins_a_timeline() {
        let timelines = Timelines::new(3);
        let seen =
            [5000, 9000, 8500, 2000].map(|s: u64| timelines.at(13, Reading::of(1_000_000 + s)));
        assert_eq!(seen, [0, 0, 0, 1].map(|steps| Timeline::new(13, steps)));
    }

    #[test]
    fn a_leader_writes_after_all_that_its_store_has() {
        let (timelines, view) = (Timelines::new(3), View::of(&Default::default()));
        for (stored, wanted) in [(2, 3), (70, 71), (71, 71)] {
            timelines.pass(&view, Timeline::new(stored, 0).first_writer() + 1);
            assert_eq!(timelines.now(&view), Timeline::new(wanted, 0));
        }
    }
}
