//! Sizes the replication backlogs of a primary and its standby. They bridge a change of leader or
//! of master, which would otherwise cost a new copy.

use crate::failover::group::Group;
use crate::server::findings::Finding;
use crate::server::{Backlog, Observation};

const MIB: u64 = 1 << 20;

/// The size that is wanted, and its largest part of `maxmemory`, for which it counts.
const BYTES: u64 = 64 * MIB;
const DIVISOR: u64 = 20;

/// The operator's size. Release 0.5 has kept that in the remainder of a size that it has raised.
fn without_release_0_5(size: u64) -> u64 {
    if size % 16 == 11 && size / MIB <= 64 { size % MIB / 16 * 1024 } else { size }
}

fn room(seen: &Observation) -> u64 {
    let memory = &seen.info.memory;
    let Some(limit) = memory.limit_bytes() else { return BYTES };
    let free = limit.saturating_sub(memory.counted_bytes().unwrap_or(limit));
    // It must not make the server refuse writes.
    let harmless = if seen.eviction().is_some() { limit } else { free / 2 };
    BYTES.min(limit / DIVISOR).min(harmless) / MIB * MIB
}

/// The size that a server is to get, if it has another one.
pub(crate) fn decide(group: &Group, seen: &Observation) -> Option<Backlog> {
    let present = seen.info.replication.backlog_bytes?;
    let raised = seen.backlog.filter(|it| it.set == present);
    let own = match raised {
        Some(raised) => raised.own,
        None if group.needs_backlog => without_release_0_5(present),
        None => present,
    };
    let wanted = own.max(if group.needs_backlog { room(seen) } else { 0 });
    // Free memory changes all the time, and before Redis 7.0 each change empties the backlog.
    let is_near = own < present.min(wanted) && (present / MIB * MIB..2 * present).contains(&wanted);
    let size = Backlog { own, set: if is_near { present } else { wanted } };
    let is_so = size == raised.unwrap_or(Backlog { own: present, set: present });
    let can_undo = !seen.has(Finding::NoUsers) && !seen.has(Finding::NoConfig);
    (!is_so && can_undo && seen.marks.is_some()).then_some(size)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::Marks;

    #[test]
    fn a_raised_size_follows_the_memory_and_returns_to_the_operators() {
        let of_release_0_5 = 64 * MIB + 10 * 1024 * 16 + 11;
        for (needs_backlog, present, raised_to, limit, wanted) in [
            (true, 10 * MIB, 0, 0, Some(64)),
            (true, of_release_0_5, 0, 0, Some(64)),
            (true, of_release_0_5, 0, 410, Some(20)),
            (true, 64 * MIB, 64, 0, None),
            (true, 64 * MIB, 64, 410, Some(20)),
            (true, 20 * MIB, 20, 600, None),
            (true, 20 * MIB, 20, 60, Some(10)),
            (true, 500 * MIB, 64, 0, None),
            (false, 64 * MIB, 64, 0, Some(10)),
            (false, of_release_0_5, 0, 0, None),
        ] {
            let limit = limit * MIB;
            let fields = format!(
                "repl_backlog_size:{present} maxmemory:{limit} maxmemory_policy:allkeys-lru"
            );
            let backlog = Some(Backlog { own: 10 * MIB, set: raised_to * MIB });
            let marks = Some(Marks::default());
            let seen = Observation { backlog, marks, ..Observation::with_fields(&fields) };
            let size = decide(&Group { needs_backlog, ..Group::default() }, &seen);
            let size = size.map(|it| (it.own, it.set / MIB));
            assert_eq!(size, wanted.map(|mib| (10 * MIB, mib)), "{fields}");
        }
    }
}
