//! Keeps moves and promotions of a group apart, within the leader.
//!
//! A promotion *shuts* the group, and waits until nobody is inside. A move *enters* its groups for
//! each of its steps. A move relies on the state that it has read, so it also passes the moment of
//! that read. If the group has been shut since then, the move cannot enter, because the master may
//! have changed.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// See the module documentation.
#[derive(Debug, Default)]
pub struct Exclusion {
    gates: Mutex<Gates>,
    left: Notify,
}

#[derive(Debug, Default)]
struct Gates {
    by_group: BTreeMap<u32, Gate>,
    now: Moment,
    /// No group without a gate has been shut later.
    forgotten: Moment,
}

#[derive(Debug)]
struct Gate {
    inside: usize,
    shut: usize,
    last_shut: Moment,
}

/// When the state was read, as the number of times that any group had been shut.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Moment(u64);

impl Gates {
    fn of(&mut self, group: u32) -> &mut Gate {
        let last_shut = self.forgotten.clone();
        self.by_group.entry(group).or_insert(Gate { inside: 0, shut: 0, last_shut })
    }
}

impl Exclusion {
    /// The current moment. Must be taken before the state is read.
    pub(crate) fn moment(&self) -> Moment {
        self.gates.lock().now.clone()
    }

    /// Enters both groups, unless one of them is shut or has been shut since `moment`.
    pub(crate) fn enter(&self, moment: &Moment, groups: [u32; 2]) -> Option<Inside<'_>> {
        let mut gates = self.gates.lock();
        let open = groups.iter().all(|group| {
            let gate = gates.of(*group);
            gate.shut == 0 && gate.last_shut <= *moment
        });
        if !open {
            return None;
        }
        for group in groups {
            gates.of(group).inside += 1;
        }
        Some(Inside { exclusion: self, groups })
    }

    /// Shuts a group until the result is dropped.
    pub(crate) fn shut(&self, group: u32) -> Shut<'_> {
        let mut gates = self.gates.lock();
        gates.now.0 += 1;
        let now = gates.now.clone();
        let gate = gates.of(group);
        gate.shut += 1;
        gate.last_shut = now;
        Shut { exclusion: self, group }
    }

    /// Forgets all other groups, unless they are shut or entered.
    pub(super) fn retain(&self, exists: impl Fn(&u32) -> bool) {
        let Gates { by_group, forgotten, .. } = &mut *self.gates.lock();
        let is_unused =
            |group: &u32, gate: &mut Gate| !exists(group) && gate.inside + gate.shut == 0;
        for (_, gate) in by_group.extract_if(.., is_unused) {
            forgotten.0 = forgotten.0.max(gate.last_shut.0);
        }
    }
}

/// A step of a move that is running in two groups.
#[derive(Debug)]
pub(crate) struct Inside<'a> {
    exclusion: &'a Exclusion,
    groups: [u32; 2],
}

impl Drop for Inside<'_> {
    fn drop(&mut self) {
        let mut gates = self.exclusion.gates.lock();
        for group in self.groups {
            gates.of(group).inside -= 1;
        }
        drop(gates);
        self.exclusion.left.notify_waiters();
    }
}

/// A group that no step of a move can enter.
#[derive(Debug)]
pub(crate) struct Shut<'a> {
    exclusion: &'a Exclusion,
    group: u32,
}

impl Shut<'_> {
    /// Waits until no step is running there.
    pub(crate) async fn emptied(&self) {
        loop {
            let left = self.exclusion.left.notified();
            let inside = self.exclusion.gates.lock().of(self.group).inside;
            if inside == 0 {
                return;
            }
            left.await;
        }
    }
}

impl Drop for Shut<'_> {
    fn drop(&mut self) {
        self.exclusion.gates.lock().of(self.group).shut -= 1;
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_group_is_locked_once_its_running_moves_have_left() {
        let exclusion = Exclusion::default();
        let moment = exclusion.moment();
        let inside = exclusion.enter(&moment, [1, 2]).expect("it is open");
        let shut = exclusion.shut(2);
        assert!(exclusion.enter(&moment, [2, 3]).is_none());
        assert!(exclusion.enter(&moment, [1, 3]).is_some(), "other groups are not concerned");
        assert!(shut.emptied().now_or_never().is_none());
        drop(inside);
        shut.emptied().await;
    }

    #[test]
    fn a_check_made_before_a_group_was_locked_must_be_repeated() {
        let exclusion = Exclusion::default();
        let before = exclusion.moment();
        drop(exclusion.shut(1));
        assert!(exclusion.enter(&before, [1, 2]).is_none());
        assert!(exclusion.enter(&exclusion.moment(), [1, 2]).is_some());
    }

    #[test]
    fn forgetting_a_group_lets_no_move_in_that_was_kept_out() {
        let exclusion = Exclusion::default();
        let before = exclusion.moment();
        drop(exclusion.shut(1));
        let _shut = exclusion.shut(2);
        exclusion.retain(|_| false);
        assert_eq!(Vec::from_iter(exclusion.gates.lock().by_group.keys()), [&2]);
        assert!(exclusion.enter(&before, [1, 1]).is_none());
        assert!(exclusion.enter(&exclusion.moment(), [2, 2]).is_none());
        assert!(exclusion.enter(&exclusion.moment(), [1, 3]).is_some());
    }
}
