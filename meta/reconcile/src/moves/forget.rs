//! Forgets the groups and processes that have left the product. A term can last for years.

use std::collections::BTreeSet;

use codis_client::Net;
use codis_proto::meta::v1 as pb;

use super::{Member, Mover, Servers};

/// The groups of a state, and the run ids of their servers.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Inventory {
    groups: BTreeSet<u32>,
    runs: BTreeSet<String>,
}

impl Inventory {
    fn of(state: &pb::State) -> Self {
        let servers = state.groups.values().flat_map(|group| &group.servers);
        let runs = servers.map(|server| server.run_id.clone()).collect();
        Self { groups: state.groups.keys().copied().collect(), runs }
    }
}

impl<M: Member, S: Servers, N: Net> Mover<'_, M, S, N> {
    /// Forgets what the state lacks, unless it is as at the `last` call. No task of [`Self::run`]
    /// may be polled meanwhile, because it could clear a target that only a newer state has.
    ///
    /// The state may not know the run id of a server yet. Forgetting that process only repeats a
    /// check of its abilities, or a snapshot.
    pub(super) async fn forget_removed(&self, last: &mut Inventory) {
        let Ok(now) = self.member.read_stale(Inventory::of).await else { return };
        if now == *last {
            return;
        }
        let has_group = |group: &u32| now.groups.contains(group);
        let has_run = |run_id: &str| now.runs.contains(run_id);
        self.hosts.retain(has_run);
        self.saves.retain(has_run);
        self.exclusion.retain(has_group);
        self.sweeps.retain(has_group);
        self.absent.retain(has_group);
        self.retries.lock().retain(has_group);
        self.checks.lock().retain(has_group);
        self.asked.lock().retain(|group, _| has_group(group));
        self.cleared.lock().retain(|(source, target), _| has_group(source) && has_group(target));
        *last = now;
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{Parts, state_of};
    use super::*;

    #[tokio::test]
    async fn only_the_pairs_of_existing_groups_stay_cleared() {
        let parts = Parts::new(&state_of(["a:1".into(), "b:1".into()]));
        let mover = parts.mover();
        for pair in [(1, 2), (1, 3), (3, 2)] {
            mover.note_cleared(pair, "run");
        }
        mover.forget_removed(&mut Inventory::default()).await;
        assert_eq!(Vec::from_iter(mover.cleared.lock().keys()), [&(1, 2)]);
    }
}
