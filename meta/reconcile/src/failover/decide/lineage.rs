//! Compares how much two servers have of a common history of writes.
//!
//! A history is identified by its replication id, and a position in it by an offset. A server
//! leaves its history when it is promoted, or restarted from a snapshot. It records where that
//! happened in `master_replid2` and `second_repl_offset`. So two servers can be compared to the
//! byte if one has followed the other's history. Offsets in unrelated histories cannot be compared.

use std::cmp::Ordering;
use std::time::Duration;

use codis_conventions::info::{Info, Position};
use codis_proto::meta::v1 as pb;
use codis_service::lag::Offsets;
use tokio::time::Instant;

use super::restart::Saving;
use crate::server::recency::Recency;
use crate::server::{Observation, Offset};

/// How many ticks a replica may lag and still be in step. Ticks are about a second apart.
pub(crate) const BEHIND_MAX: u64 = 30;

/// For how long the offset of every health check is kept. Ticks measure a longer lag.
const OFFSETS_KEPT: Duration = Duration::from_secs(60);

/// How far a master's data had come when this leader last saw it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Last {
    /// 0 if this leader does not know.
    pub(crate) tick: u64,
    /// The tick is only that of a replica. The master may have come further.
    pub(crate) is_lower_bound: bool,
    /// Its replication id and offset, which cannot be evicted.
    place: Option<(String, u64)>,
    /// The keys of clients at its last poll, and whether it may have had persistence then.
    pub(crate) keys: Option<u64>,
    pub(crate) may_persist: bool,
    /// How its files could get its last writes then.
    pub(crate) saving: Saving,
    /// Its offsets at the health checks, by the time since the first of them.
    offsets: Offsets,
    began: Option<Instant>,
}

/// The age of a server's data, compared with [`Last`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Age {
    Current,
    /// One tick behind.
    Second,
    /// At most [`BEHIND_MAX`] ticks behind.
    Recent,
    Old,
    /// This leader does not know how far the master came.
    Unknown,
    /// The server has lost its tick, and its offset does not show that it is current.
    Undated,
}

impl Last {
    #[cfg(test)]
    pub(crate) fn at(tick: u64) -> Last {
        Last { tick, ..Last::default() }
    }

    /// Records what the master has reported.
    pub(crate) fn reach(&mut self, master: &Observation) {
        self.place = present(master).map(|place| (place.id.to_owned(), place.offset));
        (self.keys, self.may_persist) = (Some(master.keys_of_clients()), master.may_persist());
        self.saving = Saving::of(master);
    }

    /// Records the position of a health check.
    pub(crate) fn pass(&mut self, at: Instant, offset: &Offset) {
        let at = at - *self.began.get_or_insert(at);
        self.offsets.note(at, &offset.replication_id, offset.bytes, OFFSETS_KEPT);
    }

    /// The time of the writes that a server lacks, up to the master's last health check. `None` if
    /// that is unknown.
    pub(crate) fn lag_of(&self, seen: &Observation) -> Option<Duration> {
        // A tick can be up to a second old at that check.
        let by_ticks =
            (self.tick > 0 && seen.tick > 0).then(|| match self.tick.saturating_sub(seen.tick) {
                0 => Duration::ZERO,
                ticks => Duration::from_secs(ticks) + Duration::from_millis(500),
            });
        let by_offsets = || {
            let mut places = [present(seen), before(seen)].into_iter().flatten();
            let place = places.find(|place| !self.offsets.is_of_another(place.id))?;
            let (oldest, newest) = self.offsets.oldest().zip(self.offsets.reached(u64::MAX))?;
            match self.offsets.reached(place.offset) {
                Some(reached) => Some(newest - reached),
                // It lacks all of them, so this is only a lower bound.
                None => by_ticks.max(Some(newest - oldest).filter(|it| it.as_secs() > 0)),
            }
        };
        by_offsets().or(by_ticks)
    }

    /// Like [`compare`]. Their lags may also decide, if only one of the servers has a tick.
    pub(crate) fn compare(&self, one: &Observation, other: &Observation) -> Option<Ordering> {
        compare(one, other).or_else(|| {
            let (one, other) = self.lag_of(one).zip(self.lag_of(other))?;
            (one.abs_diff(other) > Duration::from_secs(1)).then(|| other.cmp(&one))
        })
    }

    pub(crate) fn age_of(&self, seen: &Observation) -> Age {
        if seen.has_lost_tick() {
            let has_reached = |place: Position<'_>| {
                let last = self.place.as_ref().filter(|(id, _)| id == place.id);
                last.is_some_and(|(_, offset)| place.offset >= *offset)
            };
            let is_current = [present(seen), before(seen)].into_iter().flatten().any(has_reached);
            return if is_current { Age::Current } else { Age::Undated };
        }
        match self.tick.saturating_sub(seen.tick) {
            _ if self.tick == 0 => Age::Unknown,
            0 => Age::Current,
            _ if seen.tick == 0 => Age::Old,
            1 => Age::Second,
            2..=BEHIND_MAX => Age::Recent,
            _ => Age::Old,
        }
    }
}

/// The position of a server in its current history.
fn present(seen: &Observation) -> Option<Position<'_>> {
    seen.info.replication.position()
}

/// Where it left its previous history.
fn before(seen: &Observation) -> Option<Position<'_>> {
    seen.info.replication.former_position()
}

/// How many bytes of their common history `one` has beyond `other`. Negative if it lacks some,
/// `None` if they have no common history.
pub(crate) fn lead(one: &Observation, other: &Observation) -> Option<i128> {
    let pairs = [
        (present(one), present(other)),
        // One of them has left the common history since.
        (present(one), before(other)),
        (before(one), present(other)),
        (before(one), before(other)),
    ];
    pairs.into_iter().find_map(|pair| match pair {
        (Some(one), Some(other)) if one.id == other.id => {
            Some(i128::from(one.offset) - i128::from(other.offset))
        }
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
/// | may have lost the tick or `acks` | which has all writes of the other; then the order |
///
/// Ticks come before offsets in a former history, because a server that has left it may have newer
/// writes than one that has continued it on its own.
pub(crate) fn compare(one: &Observation, other: &Observation) -> Option<Ordering> {
    let has_data = |seen: &Observation| Recency::of(seen) != Recency::Empty;
    let by_offsets = lead(one, other).map(|bytes| bytes.cmp(&0));
    let is_same = present(one).zip(present(other)).is_some_and(|(one, other)| one.id == other.id);
    if has_data(one) != has_data(other) {
        Some(has_data(one).cmp(&has_data(other)))
    } else if is_same {
        by_offsets
    } else if one.has_lost_tick() || other.has_lost_tick() || is_close_call(one, other) {
        compare_undated(one, other, by_offsets?)
    } else {
        Some(
            Recency::of(one)
                .compare(Recency::of(other))?
                .then(by_offsets.unwrap_or(Ordering::Equal)),
        )
    }
}

/// Whether only `acks` could decide between two servers, but may have been evicted. It then starts
/// again at 1.
pub(crate) fn is_close_call(one: &Observation, other: &Observation) -> bool {
    let is_filling = |seen: &Observation| {
        let both = seen.info.memory.used_bytes.zip(seen.info.memory.limit_bytes());
        may_evict(seen) && both.is_some_and(|(used, max)| max <= used.saturating_mul(2))
    };
    one.tick > 0 && one.tick == other.tick && (is_filling(one) || is_filling(other))
}

/// Compares servers of which at least one has left their common history. `common` says which has
/// more of that.
fn compare_undated(one: &Observation, other: &Observation, common: Ordering) -> Option<Ordering> {
    // A master that is not admitted only expires keys, and receives marks.
    let has_gone_on = |seen: &Observation, other: &Observation| {
        let is_common = |left: &Position<'_>| {
            [present(other), before(other)].into_iter().flatten().any(|it| it.id == left.id)
        };
        let left = before(seen).filter(is_common).zip(present(seen));
        left.is_some_and(|(left, now)| now.offset > left.offset)
            && (seen.is_admitted || !seen.is_master())
    };
    let has_more = has_gone_on(one, other) || common.is_gt();
    let lacks_some = has_gone_on(other, one) || common.is_lt();
    if !(has_more && lacks_some) {
        return Some(has_more.cmp(&lacks_some));
    }
    // Each promotion raises the order, which can be evicted too.
    let orders = (one.order(), other.order());
    (orders.0 > 0 && orders.1 > 0 && orders.0 != orders.1).then(|| orders.0.cmp(&orders.1))
}

/// Whether `replica` can get the rest of `master`'s data from its backlog, without a snapshot.
pub(crate) fn can_resume(replica: &Observation, master: &Observation) -> bool {
    let Some(at) = present(replica).filter(|_| !replica.is_master() && !replica.is_copying())
    else {
        return false;
    };
    let has_passed = |place: Position<'_>| place.id == at.id && place.offset >= at.offset;
    master.info.replication.backlog_start().is_some_and(|start| start <= at.offset)
        && [present(master), before(master)].into_iter().flatten().any(has_passed)
}

/// Whether a restarted replica has only the file of an earlier sync, in a group without
/// persistence. Redis loads that file, although it has keys that clients have deleted long ago.
pub(crate) fn has_sync_file(record: &pb::Server, seen: &Observation, master: &Observation) -> bool {
    let Some(unsaved) = record.unsaved.as_ref().filter(|it| !seen.is_run(&it.run_id)) else {
        return false;
    };
    let loaded =
        if seen.is_master() { before(seen).filter(|_| !seen.is_admitted) } else { present(seen) };
    loaded.is_some_and(|it| it.id == unsaved.replication_id && it.offset <= unsaved.offset)
        && !seen.may_persist()
        && !master.may_persist()
}

/// Whether a server can evict keys that have no time to live, such as the tick.
pub(crate) fn may_evict(seen: &Observation) -> bool {
    seen.info.memory.policy.as_ref().is_some_and(|policy| policy.starts_with("allkeys"))
}

/// Whether a server has loaded no keys at its start. Redis reports that from 7.0 on.
pub(crate) fn has_started_empty(seen: &Observation) -> bool {
    seen.info.persistence.keys_loaded == Some(0) && seen.info.persistence.has_aof == Some(false)
}

/// Whether a restarted server can lack its tick without having loaded a snapshot from elsewhere. It
/// evicts, has the mark of its group, or has only what stray clients have written since its start.
pub(crate) fn explains_lost_tick(seen: &Observation) -> bool {
    may_evict(seen) || seen.group != 0 || has_started_empty(seen)
}

/// The lowest tick with which a master may go on if no leader remembers its last one. A server with
/// older data must not have a higher tick. Ticks rise at most once a second, so the seconds since
/// 1970 are above all earlier ones.
pub(crate) fn first_tick(master: &Observation) -> u64 {
    let had_one = master.has_foreign_tick || master.has_lost_tick() && may_evict(master);
    if had_one { master.unix_ms / 1000 } else { 1 }
}

/// For how long Linux keeps writes in memory by default, in seconds and so in ticks. A power cut
/// can take that much from an append-only file.
pub(crate) const WRITEBACK_S: u64 = 35;

/// The lowest tick that the file from which a server would start can have, if it has `tick` now. 0
/// if it has saved none in this run, or does not say so (a snapshot before Redis 7.0).
pub(crate) fn saved_tick(server: &Observation, tick: u64) -> u64 {
    // The poll may be two seconds old, and its times are rounded.
    const SLACK_S: u64 = 4;
    let Info { process, persistence: disk, .. } = &server.info;
    if server.has_aof() {
        // After a sync, the file has the former data until it is rewritten.
        let is_behind = [disk.is_rewriting, disk.is_rewrite_due].contains(&Some(true));
        let is_current = !is_behind && disk.is_last_append_ok == Some(true);
        return if is_current { tick.saturating_sub(WRITEBACK_S) } else { 0 };
    }
    let age_s = || {
        disk.saves.filter(|saves| *saves > 0 && disk.has_aof == Some(false))?;
        let since = (process.unix_us? / 1_000_000).checked_sub(disk.last_save_unix_s?)?;
        // The count includes snapshots that were cancelled. The time is then that of its start.
        let is_of_this_run = since + 1 < process.uptime_s?;
        is_of_this_run.then(|| since + disk.last_save_took_s.unwrap_or(0) + SLACK_S)
    };
    let has_saved = disk.is_last_save_ok == Some(true) && disk.is_saving == Some(false);
    age_s().filter(|_| has_saved).map_or(0, |age_s| tick.saturating_sub(age_s))
}

/// Whether a server has stopped following another one and written nothing since, so that it has no
/// data that the other lacks.
pub(crate) fn is_spare(one: &Observation, other: &Observation) -> bool {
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

    fn seen(role: &str, id: &str, offset: u64, id2: &str, end2: i64) -> Observation {
        let field = if role == "slave" { "slave_repl_offset" } else { "master_repl_offset" };
        let info = format!(
            "role:{role}\r\nmaster_replid:{id}\r\n{field}:{offset}\r\nmaster_replid2:{id2}\r\n\
             second_repl_offset:{end2}\r\n"
        );
        Observation::of_info(&info)
    }

    #[test]
    fn a_snapshot_that_was_cancelled_says_nothing_about_the_file() {
        let tick = |saved_s: u64| {
            let info = format!(
                "server_time_usec:1000000000 uptime_in_seconds:100 rdb_saves:1 aof_enabled:0 \
                 rdb_bgsave_in_progress:0 rdb_last_bgsave_status:ok rdb_last_save_time:{saved_s}"
            );
            saved_tick(&Observation::with_fields(&info), 500)
        };
        assert_eq!([tick(990), tick(900)], [486, 0]);
    }

    #[test]
    fn an_append_only_file_is_recent_unless_it_is_rewritten_or_cannot_be_written() {
        let tick = |fields: &str| {
            saved_tick(&Observation::with_fields(&format!("aof_enabled:1 {fields}")), 500)
        };
        assert_eq!(tick("aof_last_write_status:ok"), 465);
        assert_eq!(tick("aof_last_write_status:err"), 0);
        assert_eq!(tick("aof_last_write_status:ok aof_rewrite_scheduled:1"), 0);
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
            assert_eq!(is_spare(&server, &master), spare, "{:?}", server.info);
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
            assert_eq!(lead(&replica, &master), lead_of_replica, "{:?}", master.info);
            assert_eq!(lead(&master, &replica), lead_of_replica.map(|lead| -lead));
        }
    }
}
