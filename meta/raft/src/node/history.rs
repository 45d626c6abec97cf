//! The history of changes: the latest ones, as this member has applied them.
//!
//! They are in the replicated log. After a restart, a member has those again that are still in its
//! log.

use std::collections::VecDeque;
use std::sync::Arc;

use codis_proto::meta::v1 as pb;
use codis_proto::meta::v1::in_sync_change;
use parking_lot::Mutex;
use pb::SlotStep;
use pb::command::Change;
use pb::pairing_change::Step;
use prost::Message as _;

use super::Accepted;

/// The limits of the history, in changes and in bytes. Size matters because a plan of moves names
/// each slot.
const CHANGES_MAX: usize = 1000;
const BYTES_MAX: usize = 4 << 20;

/// The latest changes.
#[derive(Debug, Default)]
pub(super) struct History {
    kept: Mutex<Kept>,
}

#[derive(Debug, Default)]
struct Kept {
    changes: VecDeque<Arc<Accepted>>,
    bytes: usize,
}

impl History {
    /// Records a change, if it is of a kind that interests operators.
    pub(super) fn note(&self, accepted: &Arc<Accepted>) {
        if !is_for_history(&accepted.command) {
            return;
        }
        let accepted = match &accepted.command.change {
            // Do not keep another copy of the whole state.
            Some(Change::StateRestore(_)) => {
                let change = Some(Change::StateRestore(pb::StateRestore::default()));
                let command = pb::Command { change, ..accepted.command.clone() };
                Arc::new(Accepted { command, ..**accepted })
            }
            _ => Arc::clone(accepted),
        };
        let mut kept = self.kept.lock();
        kept.bytes += accepted.command.encoded_len();
        kept.changes.push_back(accepted);
        while kept.changes.len() > CHANGES_MAX || kept.bytes > BYTES_MAX {
            let Some(oldest) = kept.changes.pop_front() else { return };
            kept.bytes -= oldest.command.encoded_len();
        }
    }

    /// The changes after `index`, oldest first.
    pub(super) fn after(&self, index: u64) -> Vec<Arc<Accepted>> {
        let kept = self.kept.lock();
        let first = kept.changes.partition_point(|change| change.index <= index);
        kept.changes.range(first..).cloned().collect()
    }
}

/// Whether a change interests operators. The steps by which a leader carries out another change do
/// not.
fn is_for_history(command: &pb::Command) -> bool {
    match &command.change {
        Some(Change::SlotActionAdvance(step)) => step.step() == SlotStep::GiveUp,
        Some(Change::InSyncChange(change)) => change.step() != in_sync_change::Step::Join,
        Some(Change::PairingChange(change)) => match &change.step {
            Some(Step::Release(release)) => release.is_last,
            Some(Step::Serve(serve)) => !serve.runs.is_empty(),
            _ => true,
        },
        Some(
            Change::ProxyAck(_)
            | Change::GroupPromoteAdvance(_)
            | Change::GroupSyncAdvance(_)
            | Change::FenceAdvance(_)
            | Change::ServersSeen(_)
            | Change::SlotsSwept(_)
            | Change::PlacementAdvance(_)
            | Change::PlacementSwept(_)
            | Change::MemberStarted(_)
            | Change::RequestsSeen(_)
            | Change::HourPassed(_),
        )
        | None => false,
        Some(_) => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accepted(index: u64, change: Change) -> Arc<Accepted> {
        let command = pb::Command { change: Some(change), ..pb::Command::default() };
        Arc::new(Accepted { index, epoch: index, command })
    }

    fn group(index: u64) -> Arc<Accepted> {
        accepted(index, Change::GroupCreate(pb::GroupCreate { group: 1 }))
    }

    fn indexes(history: &History, after: u64) -> Vec<u64> {
        history.after(after).iter().map(|change| change.index).collect()
    }

    #[test]
    fn the_latest_changes_are_kept_and_steps_are_left_out() {
        let history = History::default();
        history.note(&accepted(1, Change::ProxyAck(pb::ProxyAck::default())));
        (2..=CHANGES_MAX as u64 + 3).for_each(|index| history.note(&group(index)));
        let all = indexes(&history, 0);
        assert_eq!((all.len(), all[0]), (CHANGES_MAX, 4));
        let last = CHANGES_MAX as u64 + 3;
        assert_eq!(indexes(&history, last - 2), [last - 1, last]);
    }

    #[test]
    fn large_changes_stay_within_the_memory_limit() {
        let history = History::default();
        let moves = vec![pb::SlotMove { slot: 1000, from: 1000, target: 2000 }; 100_000];
        for index in 1..=20 {
            let create = pb::SlotActionCreate { moves: moves.clone(), ..Default::default() };
            history.note(&accepted(index, Change::SlotActionCreate(create)));
        }
        assert!((1..10).contains(&indexes(&history, 0).len()));
    }
}
