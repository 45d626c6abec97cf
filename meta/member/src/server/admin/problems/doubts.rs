//! Slots whose owner is in doubt after a restore.

use std::collections::BTreeSet;

use codis_problems::{Problem, problem};
use codis_proto::meta::v1 as pb;
use codis_state::ranges;

/// One problem for each reason.
pub(in crate::server::admin) fn doubts(data: &pb::State) -> Vec<Problem> {
    let Some(it) = &data.restored else { return Vec::new() };
    let (epoch, fence) = (it.found_epoch, it.fence);
    let (mut outdated, mut contested, mut unchecked) = (0, 0, Vec::new());
    for slot in &it.in_doubt {
        let owner = it.owners[*slot as usize];
        let has_master = data.groups.get(&owner).is_some_and(|group| !group.servers.is_empty());
        if it.contested.contains(slot) {
            contested += 1;
        } else if fence <= epoch && has_master && !it.checked.contains(&owner) {
            unchecked.push(owner);
        } else {
            outdated += 1;
        }
    }
    let (count, groups) = (unchecked.len(), ranges(BTreeSet::from_iter(unchecked)));
    let all = [
        (outdated > 0).then(|| problem!(TopologyOutdated { count: outdated, epoch, fence })),
        (contested > 0).then(|| problem!(SlotsContested { count: contested })),
        (count > 0).then(|| problem!(TopologyUnchecked { count, groups })),
    ];
    all.into_iter().flatten().collect()
}
