//! Decides which pending slots are copied now: the oldest actions over all sources, as many as the
//! settings allow.

use codis_service::backoff::Backoff;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::time::Duration;

use super::backoff::Backoffs;
use super::plan::{Phase, Plan, SlotMove};

/// How long a slot waits after its move failed.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// See the module documentation.
#[derive(Debug)]
pub(super) struct Admission {
    inner: Mutex<Inner>,
}

/// Actions are identified by their orders.
#[derive(Debug)]
struct Inner {
    admitted: BTreeSet<u64>,
    backoffs: Backoffs<u64>,
    /// For these, sweeps of the target have begun again.
    known_to_sweeps: BTreeSet<u64>,
}

impl Default for Admission {
    fn default() -> Self {
        let backoffs = Backoffs::new(BACKOFF);
        let (admitted, known_to_sweeps) = Default::default();
        Self { inner: Mutex::new(Inner { admitted, backoffs, known_to_sweeps }) }
    }
}

impl Admission {
    /// Admits the next slots of the plan, until the result is dropped.
    pub(super) fn admit(&self, plan: &Plan, now: Duration) -> Admitted<'_> {
        let mut inner = self.inner.lock();
        let queue = &plan.queue;
        inner.backoffs.retain(|order| queue.binary_search(order).is_ok());
        inner.known_to_sweeps.retain(|order| queue.binary_search(order).is_ok());
        let room = plan.rules.parallel_slots.saturating_sub(inner.admitted.len() as u64);
        let room = if plan.rules.paused { 0 } else { usize::try_from(room).unwrap_or(usize::MAX) };
        let may_go = |order: &&u64| {
            !inner.admitted.contains(*order) && !inner.backoffs.is_waiting(order, now)
        };
        let is_wanted = plan.moves.iter().any(|one| may_go(&&one.order));
        let room = if is_wanted { room } else { 0 };
        let chosen: BTreeSet<u64> = queue.iter().filter(may_go).take(room).copied().collect();
        let is_chosen =
            |one: &&SlotMove| one.phase == Phase::Pending && chosen.contains(&one.order);
        let slots: Vec<SlotMove> = plan.moves.iter().filter(is_chosen).cloned().collect();
        inner.admitted.extend(slots.iter().map(|one| one.order));
        Admitted { admission: self, slots }
    }

    /// Whether it would admit any slot.
    pub(super) fn would_admit(&self, plan: &Plan, now: Duration) -> bool {
        !plan.moves.is_empty() && !self.admit(plan, now).slots.is_empty()
    }

    /// Whether sweeps of the target may still take the slot's copies for leftovers. Returns false
    /// if they have begun again since this leader began to copy, as when a move is tried again.
    pub(super) fn is_news_to_sweeps(&self, one: &SlotMove) -> bool {
        // The state may say `copying` since this leader has lost the reply to that change.
        self.inner.lock().known_to_sweeps.insert(one.order) || !one.copying
    }

    /// Records that a slot could not move.
    pub(super) fn failed(&self, one: &SlotMove, now: Duration) {
        self.inner.lock().backoffs.failed(one.order, now);
    }

    /// How long until a slot may be retried.
    pub(super) fn next(&self, now: Duration) -> Option<Duration> {
        self.inner.lock().backoffs.next(now)
    }
}

/// Slots that are being copied.
pub(super) struct Admitted<'a> {
    admission: &'a Admission,
    pub(super) slots: Vec<SlotMove>,
}

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        let mut inner = self.admission.inner.lock();
        for one in &self.slots {
            inner.admitted.remove(&one.order);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use codis_proto::meta::v1 as pb;
    use codis_state::State;

    /// A state in which the slots of each pair move from the first group to the second, in this
    /// order.
    fn state(moves: &[(u32, u32)], parallel: u64) -> pb::State {
        let mut state = State::new().data().clone();
        for id in 1..=9 {
            let server = pb::Server { address: format!("10.0.0.{id}:1"), ..Default::default() };
            let group = pb::Group { id, servers: vec![server], ..Default::default() };
            state.groups.insert(id, group);
        }
        for (number, (from, to)) in moves.iter().enumerate() {
            let phase = Some(pb::slot_action::Phase::Pending(pb::slot_action::Pending {}));
            let order = number as u64 + 1;
            let action = pb::SlotAction { target: *to, order, phase, ..Default::default() };
            state.slots[number] =
                pb::Slot { group: *from, action: Some(action), ..Default::default() };
        }
        state.settings.insert("migration_parallel_slots".into(), parallel.to_string());
        state
    }

    fn numbers(admitted: &Admitted<'_>) -> Vec<u32> {
        admitted.slots.iter().map(|one| one.slot).collect()
    }

    #[test]
    fn slots_are_admitted_in_ascending_order_across_all_sources() {
        let state = state(&[(1, 3), (2, 3), (1, 4), (1, 3), (2, 4)], 3);
        let plans = Plan::all(&state);
        assert!(plans.keys().eq(&[1, 2]));
        let (one, two) = (&plans[&1], &plans[&2]);
        let admission = Admission::default();
        let first = admission.admit(one, Duration::ZERO);
        assert_eq!(numbers(&first), [0, 2]);
        assert_eq!(numbers(&admission.admit(two, Duration::ZERO)), [1]);
        assert!(numbers(&admission.admit(one, Duration::ZERO)).is_empty(), "both are at work");
        drop(first);
        assert_eq!(numbers(&admission.admit(one, Duration::ZERO)), [0, 2]);
    }

    #[test]
    fn sweeps_restart_once_per_action_and_whenever_copying_begins() {
        let mut one = Plan::all(&state(&[(1, 3)], 1))[&1].moves[0].clone();
        let admission = Admission::default();
        one.copying = true;
        assert_eq!([0, 1].map(|_| admission.is_news_to_sweeps(&one)), [true, false]);
        one.copying = false;
        assert!(admission.is_news_to_sweeps(&one), "a failover has put it back");
    }

    #[test]
    fn a_failed_slot_backs_off_and_another_takes_its_place() {
        let state = state(&[(1, 3), (1, 3), (1, 3)], 1);
        let plan = &Plan::all(&state)[&1];
        let admission = Admission::default();
        let second = Duration::from_secs(1);
        admission.failed(&plan.moves[0], Duration::ZERO);
        assert_eq!(numbers(&admission.admit(plan, Duration::ZERO)), [1]);
        assert_eq!(admission.next(Duration::ZERO), Some(second));
        assert_eq!(numbers(&admission.admit(plan, second)), [0]);
    }

    #[test]
    fn the_end_of_a_slots_backoff_is_noticed_without_admitting_it() {
        let state = state(&[(1, 3)], 1);
        let plan = &Plan::all(&state)[&1];
        let admission = Admission::default();
        let second = Duration::from_secs(1);
        admission.failed(&plan.moves[0], Duration::ZERO);
        assert!(!admission.would_admit(plan, second / 2));
        assert!(admission.would_admit(plan, second));
        assert_eq!(numbers(&admission.admit(plan, second)), [0]);
    }

    #[test]
    fn slots_of_a_group_wait_while_its_master_changes() {
        let mut state = state(&[(1, 3), (1, 4), (5, 1)], 9);
        state.groups.get_mut(&3).expect("it is there").promotion = Some(pb::Promotion::default());
        let plan = &Plan::all(&state)[&1];
        assert_eq!(numbers(&Admission::default().admit(plan, Duration::ZERO)), [1]);
        state.groups.get_mut(&1).expect("it is there").promotion = Some(pb::Promotion::default());
        for source in [1, 5] {
            let plan = &Plan::all(&state)[&source];
            assert!(Admission::default().admit(plan, Duration::ZERO).slots.is_empty());
        }
    }
}
