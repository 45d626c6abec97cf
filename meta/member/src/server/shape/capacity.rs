//! How much memory each group has, for sharing slots in that proportion.

use std::collections::BTreeMap;

use codis_proto::meta::v1 as pb;
use codis_reconcile::{Machines, Observation};
use codis_state::spares::members;

use super::world::memory_limit;

/// The bytes of each group's smallest server, because any of them may become the master. Servers
/// without `maxmemory` share what the others leave of their machine.
///
/// It is empty if the groups count as equal: they are, or no server has `maxmemory`, or the memory
/// of a group is unknown.
pub(in crate::server) fn of_groups<'a>(
    groups: impl Iterator<Item = &'a pb::Group> + Clone,
    facts: &dyn Fn(&str) -> Option<&'a Observation>,
    machines: &Machines,
) -> BTreeMap<u32, u64> {
    let seen = |group: &'a pb::Group| {
        let seen = members(group).filter_map(|it| Some((&it.address, facts(&it.address)?)));
        seen.filter(|(_, seen)| memory_limit(seen) > 0)
    };
    // By machine: the sum of the limits, and the number of servers without one.
    let mut claims = BTreeMap::<&str, (u64, u64)>::new();
    for (address, seen) in groups.clone().flat_map(seen) {
        let (bytes, unlimited) = claims.entry(machines.of(address)).or_default();
        match seen.info.memory.limit_bytes() {
            Some(_) => *bytes = bytes.saturating_add(memory_limit(seen)),
            None => *unlimited += 1,
        }
    }
    let of_server = |(address, seen): (&String, &Observation)| {
        let ((claimed, unlimited), memory) = (claims[machines.of(address)], &seen.info.memory);
        let share = || memory_limit(seen).saturating_sub(claimed) / unlimited;
        let least = memory.used_bytes.unwrap_or(0).max(1);
        memory.limit_bytes().map_or_else(|| share().max(least), |_| memory_limit(seen))
    };
    let all = groups.map(|group| Some((group.id, seen(group).map(of_server).min()?)));
    let all: BTreeMap<u32, u64> = all.collect::<Option<_>>().unwrap_or_default();
    let has_limits = claims.values().any(|(bytes, _)| *bytes > 0);
    if has_limits && all.values().min() != all.values().max() { all } else { BTreeMap::new() }
}
