//! Compares how much two servers have of a common history of writes.
//!
//! A history is identified by its replication id, and a position in it by an offset. A server
//! leaves its history when it is promoted, or restarted from a snapshot. It records where that
//! happened in `master_replid2` and `second_repl_offset`. So two servers can be compared to the
//! byte if one has followed the other's history. Offsets in unrelated histories cannot be compared.

use std::cmp::Ordering;

use crate::drive::server::Seen;
use crate::node::unix_ms;

/// A position in a history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Place<'a> {
    id: &'a str,
    offset: i128,
}

/// The position of a server in its current history.
fn present(seen: &Seen) -> Option<Place<'_>> {
    let id = seen.info("master_replid");
    let offset = i128::from(seen.facts.replication_offset);
    (!id.is_empty()).then_some(Place { id, offset })
}

/// Where it left its previous history.
fn before(seen: &Seen) -> Option<Place<'_>> {
    let id = seen.info("master_replid2");
    // The offset of the first byte of that history that it does not have.
    let end: i128 = seen.info("second_repl_offset").parse().ok()?;
    let known = end > 0 && id.bytes().any(|byte| byte != b'0');
    known.then_some(Place { id, offset: end - 1 })
}

/// How many bytes of their common history `one` has beyond `other`. Negative if it lacks some,
/// `None` if they have no common history.
pub(super) fn lead(one: &Seen, other: &Seen) -> Option<i128> {
    let pairs = [
        (present(one), present(other)),
        // One of them has left the common history since.
        (present(one), before(other)),
        (before(one), present(other)),
        (before(one), before(other)),
    ];
    pairs.into_iter().find_map(|pair| match pair {
        (Some(one), Some(other)) if one.id == other.id => Some(one.offset - other.offset),
        _ => None,
    })
}

/// Compares how much of the group's writes two servers have. `None` if that is unknown.
///
/// | The servers | Decided by |
/// |---|---|
/// | one is empty, without a tick | the other one has more |
/// | are in the same history | offsets, which cannot be evicted |
/// | both have ticks | the tick, then `acks`, then offsets in a common history |
/// | one has lost its tick | offsets in a common history, or else unknown |
///
/// Ticks come before offsets in a former history, because a server that has left it may have newer
/// writes than one that has continued it on its own.
pub(super) fn compare(one: &Seen, other: &Seen) -> Option<Ordering> {
    let has_data = |seen: &Seen| seen.tick > 0 || seen.has_lost_tick();
    let by_offsets = lead(one, other).map(|bytes| bytes.cmp(&0));
    let is_same = present(one).zip(present(other)).is_some_and(|(one, other)| one.id == other.id);
    if has_data(one) != has_data(other) {
        Some(has_data(one).cmp(&has_data(other)))
    } else if is_same || one.has_lost_tick() || other.has_lost_tick() {
        by_offsets
    } else {
        Some(one.data().cmp(&other.data()).then(by_offsets.unwrap_or(Ordering::Equal)))
    }
}

/// The lowest tick with which a master may go on if no leader remembers its last one. A server with
/// older data must not have a higher tick. Ticks rise at most once a second, so the seconds since
/// 1970 are above all earlier ones.
pub(in crate::drive) fn first_tick(master: &Seen) -> u64 {
    let may_have_evicted = master.info("maxmemory_policy").starts_with("allkeys");
    if master.has_lost_tick() && may_have_evicted { unix_ms() / 1000 } else { 1 }
}

/// Whether a server has stopped following another one and written nothing since, so that it has no
/// data that the other lacks.
pub(super) fn is_spare(one: &Seen, other: &Seen) -> bool {
    match (before(one), present(one), present(other)) {
        (Some(left), Some(now), Some(master)) => {
            left.id == master.id && now.offset == left.offset && left.offset <= master.offset
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drive::info::parse;

    fn seen(role: &str, id: &str, offset: u64, id2: &str, end2: i64) -> Seen {
        let field = if role == "slave" { "slave_repl_offset" } else { "master_repl_offset" };
        let info = format!(
            "role:{role}\r\nmaster_replid:{id}\r\n{field}:{offset}\r\nmaster_replid2:{id2}\r\n\
             second_repl_offset:{end2}\r\n"
        );
        Seen { facts: parse(&info), ..Seen::default() }
    }

    #[test]
    fn a_server_that_stopped_following_and_wrote_nothing_has_no_extra_data() {
        let master = seen("master", "a", 510, "0000", -1);
        for (server, spare) in [
            (seen("master", "b", 500, "a", 501), true),
            (seen("master", "b", 501, "a", 501), false),
            (seen("master", "b", 511, "a", 512), false),
            (seen("master", "b", 500, "c", 501), false),
            (seen("master", "b", 500, "0000", -1), false),
        ] {
            assert_eq!(is_spare(&server, &master), spare, "{:?}", server.facts.info);
        }
    }

    #[test]
    fn servers_are_compared_where_they_have_a_history_in_common() {
        let replica = seen("slave", "a", 500, "0000", -1);
        for (master, lead_of_replica) in [
            (seen("master", "a", 510, "0000", -1), Some(-10)),
            // Restarted from a snapshot that it wrote at offset 300.
            (seen("master", "b", 300, "a", 301), Some(200)),
            // Restarted without data, or from an append-only file.
            (seen("master", "b", 0, "0000", -1), None),
            (seen("master", "b", 700, "a", 501), Some(0)),
        ] {
            assert_eq!(lead(&replica, &master), lead_of_replica, "{:?}", master.facts.info);
            assert_eq!(lead(&master, &replica), lead_of_replica.map(|lead| -lead));
        }
    }
}
