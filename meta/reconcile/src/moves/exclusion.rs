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
    gates: Mutex<BTreeMap<u32, Gate>>,
    left: Notify,
}

#[derive(Debug, Default)]
struct Gate {
    inside: usize,
    shut: usize,
    /// How often it has been shut so far.
    times: u64,
}

/// When the state was read, as the number of times that each group had been shut.
#[derive(Debug, Clone, Default)]
pub(crate) struct Moment(BTreeMap<u32, u64>);

impl Exclusion {
    /// The current moment. Must be taken before the state is read.
    pub(crate) fn moment(&self) -> Moment {
        Moment(self.gates.lock().iter().map(|(group, gate)| (*group, gate.times)).collect())
    }

    /// Enters both groups, unless one of them is shut or has been shut since `moment`.
    pub(crate) fn enter(&self, moment: &Moment, groups: [u32; 2]) -> Option<Inside<'_>> {
        let mut gates = self.gates.lock();
        let open = groups.iter().all(|group| {
            let (shut, times) = gates.get(group).map_or((0, 0), |gate| (gate.shut, gate.times));
            shut == 0 && times == moment.0.get(group).copied().unwrap_or(0)
        });
        if !open {
            return None;
        }
        for group in groups {
            gates.entry(group).or_default().inside += 1;
        }
        Some(Inside { exclusion: self, groups })
    }

    /// Shuts a group until the result is dropped.
    pub(crate) fn shut(&self, group: u32) -> Shut<'_> {
        let mut gates = self.gates.lock();
        let gate = gates.entry(group).or_default();
        gate.shut += 1;
        gate.times += 1;
        Shut { exclusion: self, group }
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
            gates.entry(group).or_default().inside -= 1;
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
            let inside = self.exclusion.gates.lock().get(&self.group).map_or(0, |gate| gate.inside);
            if inside == 0 {
                return;
            }
            left.await;
        }
    }
}

impl Drop for Shut<'_> {
    fn drop(&mut self) {
        self.exclusion.gates.lock().entry(self.group).or_default().shut -= 1;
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
}
