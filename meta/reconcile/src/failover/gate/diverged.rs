//! Decides what a replaced master has that its successor lacks, and whether a sync may discard it.

use std::time::Duration;

use codis_problems::{Reason, reason};
use codis_proto::meta::v1 as pb;

use crate::failover::decide::lineage::{WRITEBACK_S, has_started_empty, lead, may_evict};
use crate::failover::decide::loss::{ORDINARY_MAX, is_large};
use crate::failover::group::Group;
use crate::server::Observation;
use crate::server::recency::Recency;

/// A smaller difference between the keys of two servers is no sign that one has missed a flush.
const FLUSHED_KEYS_MIN: u64 = 100;

/// Data that only a replaced master has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Extra {
    /// More writes than a failover may lose; with their time, if that is known.
    Unreplicated(Option<Duration>),
    /// Writes beyond the common history, in bytes.
    Writes(i128),
    /// It was restarted with data from the time of the failover, and may have some more writes.
    Unknown,
    /// It was restarted from its own last file, which its successor has overtaken.
    Older { keys: u64 },
    /// The same, but an operator leaves just such a file by going back to the last snapshot, or by
    /// cutting off the end of an append-only file.
    LastSnapshot { keys: u64 },
    /// Nothing shows that the file is its own last one, so an operator may have put it there. Or it
    /// has many more keys than its successor, besides those that have moved.
    Restored { keys: u64, successor: u64 },
    /// It was restarted with data that does not come from its group, as far as can be told.
    Foreign { keys: u64 },
}

/// What is known about the snapshot from which a server may have started.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Snapshot {
    /// The lowest tick in the newest snapshot that the server is known to have written.
    pub(crate) saved_tick: u64,
    /// About how many of its keys have moved to other groups since.
    pub(crate) moved_keys: u64,
    /// It is the file of a sync, in a group without persistence.
    pub(crate) is_of_sync: bool,
    /// Operators have had the time to claim it, and have not done so.
    pub(crate) is_unclaimed: bool,
}

impl Snapshot {
    /// Whether a server that ended at `last_tick` has started from the file that a crash leaves.
    fn is_left_by_crash(self, seen: &Observation, last_tick: u64) -> bool {
        let oldest = match self.saved_tick {
            _ if seen.has_aof() => Some(last_tick.saturating_sub(WRITEBACK_S)),
            _ if !seen.may_persist() => None,
            0 => seen.settings.save_interval_s().map(|it| last_tick.saturating_sub(it)),
            tick => Some(tick),
        };
        self.is_of_sync || seen.tick > 0 && oldest.is_some_and(|oldest| seen.tick >= oldest)
    }
}

/// Finds more writes than a failover may lose, on the master that it replaced or on a replica that
/// it passed over.
pub(super) fn unreplicated(
    group: &Group,
    seen: &Observation,
    master: &Observation,
    deposed: &pb::Deposed,
) -> Option<Extra> {
    // With `write_acks`, no client was told of writes that the successor lacks.
    let loss = deposed.loss.or((group.acks == 0).then(pb::Loss::default))?;
    if seen.keys_of_clients() == 0 || seen.order() > deposed.epoch {
        return None;
    }
    if loss.skipped {
        return Some(Extra::Unreplicated(None));
    }
    let bytes = lead(seen, master);
    let chosen = if deposed.successor_tick > 0 { deposed.successor_tick } else { deposed.tick };
    let ticks = Recency::of(seen).ticks_after(Recency::from_stored(chosen, 0));
    // A master that hung runs one more tick when it continues. That alone shows no lag.
    let is_late_tick = deposed.loss.is_none() && ticks == Some(2);
    let by_ticks = ticks.filter(|_| !is_late_tick).map(Duration::from_secs);
    // Offsets cannot be compared if the successor has caught up from another replica. Equal ticks
    // say nothing about the writes that a running master has taken since its last one.
    if bytes.map_or(ticks == Some(0) && !seen.is_admitted, |bytes| bytes <= 0) {
        None
    } else if by_ticks > Some(ORDINARY_MAX) {
        Some(Extra::Unreplicated(by_ticks))
    } else if is_large(&loss) && (!deposed.spare || ticks != Some(0)) {
        Some(Extra::Unreplicated(loss.lag_ms.map(Duration::from_millis)))
    } else {
        // Offsets show that it has more, and nothing shows that this is little.
        let is_unmeasured = bytes.is_some()
            && ticks.is_none()
            && deposed.loss.is_some_and(|it| it.lag_ms.is_none());
        // Ticks stand still on a master that only a proxy reaches.
        (is_unmeasured || loss.in_use && seen.is_admitted).then_some(Extra::Unreplicated(None))
    }
}

/// What a replaced master has that its successor lacks; `None` if there is nothing.
pub(super) fn extra(
    seen: &Observation,
    master: &Observation,
    deposed: &pb::Deposed,
    snapshot: Snapshot,
) -> Option<Extra> {
    let (keys, successor) = (seen.keys_of_clients(), master.keys_of_clients());
    let own_keys = keys.saturating_sub(snapshot.moved_keys);
    let has_more_keys = own_keys > successor + successor / 10;
    // An operator undoes a flush by cutting it out of the append-only file, whose tick stays.
    let has_missed_flush = !seen.is_admitted && own_keys >= 2 * successor + FLUSHED_KEYS_MIN;
    let may_be_claimed = !(snapshot.is_unclaimed || snapshot.is_of_sync);
    let has_all_confirmed = (seen.tick, seen.acks) >= (deposed.tick.max(1), deposed.acks);
    // Its own snapshot would name a history of the group. An append-only file names none.
    let may_be_own = seen.group != 0
        || has_started_empty(seen)
        || may_evict(seen) && seen.info.persistence.has_aof != Some(false);
    match lead(seen, master) {
        Some(bytes) if bytes > 0 => Some(Extra::Writes(bytes)),
        // The process that was the master has nothing but the common history.
        Some(_) if seen.is_admitted => None,
        None if has_missed_flush => Some(Extra::Restored { keys, successor }),
        None if has_all_confirmed => Some(Extra::Unknown),
        _ if keys == 0 => None,
        _ if has_more_keys => Some(Extra::Restored { keys, successor }),
        None if seen.has_lost_tick() && may_be_own => Some(Extra::Unknown),
        None if seen.has_lost_tick() => Some(Extra::Foreign { keys }),
        // It has just what its successor has begun with.
        Some(0) => Some(Extra::Older { keys }),
        _ if !snapshot.is_left_by_crash(seen, deposed.tick) => {
            Some(Extra::Restored { keys, successor })
        }
        _ if may_be_claimed => Some(Extra::LastSnapshot { keys }),
        _ => Some(Extra::Older { keys }),
    }
}

impl Extra {
    /// Whether the server is left alone until an operator decides. The writes of a failover's last
    /// moment are lost as in Redis itself, unless `failover_keep_diverged` is set.
    pub(super) fn is_kept(self, keep_diverged: bool) -> bool {
        keep_diverged || !matches!(self, Extra::Writes(_) | Extra::Unknown | Extra::Older { .. })
    }

    /// As part of a sentence. Proxies that were cut off with the server may have written until now.
    pub(crate) fn describe(self, deposed: &pb::Deposed, now_unix_ms: u64) -> Reason {
        let seconds = now_unix_ms.saturating_sub(deposed.unix_ms).div_ceil(1000);
        match self {
            Extra::Unreplicated(Some(time)) => {
                reason!(LostSeconds { seconds: time.as_secs_f64().ceil() })
            }
            Extra::Unreplicated(None) => reason!(LostPerhaps {}),
            Extra::Writes(bytes) => reason!(ExtraBytes { bytes, seconds }),
            Extra::Unknown => reason!(ExtraUnknown { seconds }),
            Extra::Older { keys } | Extra::LastSnapshot { keys } => reason!(OlderKeys { keys }),
            Extra::Restored { keys, successor } => reason!(RestoredKeys { keys, successor }),
            Extra::Foreign { keys } => reason!(KeysOfUnknownOrigin { keys }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::Marks;

    fn seen(tick: u64, info: &str) -> Observation {
        let seen = Observation::with_fields(&format!("role:master {info}"));
        Observation { tick, acks: 7, marks: Some(Marks::default()), ..seen }
    }

    #[test]
    fn data_that_a_replaced_master_has_and_its_successor_lacks_is_found() {
        let successor = seen(
            90,
            "master_replid:new master_repl_offset:900 master_replid2:old second_repl_offset:501 \
             db0:keys=10",
        );
        let deposed = pb::Deposed { tick: 50, acks: 7, ..pb::Deposed::default() };
        let last = |keys| Some(Extra::LastSnapshot { keys });
        let aof = "master_replid:other db0:keys=11 aof_enabled:1";
        let restored = |keys| Some(Extra::Restored { keys, successor: 10 });
        let running = |seen| Observation { is_admitted: true, ..seen };
        let cache = "master_replid:other db0:keys=5 maxmemory_policy:allkeys-lfu";
        for (old, expected, is_kept) in [
            (
                running(seen(50, "master_replid:old master_repl_offset:500 db0:keys=99")),
                None,
                false,
            ),
            (seen(53, "master_replid:old master_repl_offset:620"), Some(Extra::Writes(120)), false),
            (seen(53, "master_replid:other"), Some(Extra::Unknown), false),
            (seen(50, "master_replid:other"), Some(Extra::Unknown), false),
            (seen(0, "master_replid:other"), None, false),
            (seen(0, cache), Some(Extra::Unknown), false),
            (seen(0, &format!("{cache} aof_enabled:0")), Some(Extra::Foreign { keys: 5 }), true),
            (seen(0, "master_replid:other db0:keys=5"), Some(Extra::Foreign { keys: 5 }), true),
            (seen(20, "master_replid:other db0:keys=11"), last(11), true),
            (seen(49, aof), last(11), true),
            (Observation { acks: 6, ..seen(50, aof) }, last(11), true),
            (seen(50, "master_replid:other db0:keys=119"), Some(Extra::Unknown), false),
            (seen(50, "master_replid:other db0:keys=120"), restored(120), true),
            (seen(20, "master_replid:other db0:keys=12"), restored(12), true),
            (seen(19, "master_replid:other db0:keys=10"), restored(10), true),
        ] {
            let found = extra(
                &old,
                &successor,
                &deposed,
                Snapshot { saved_tick: 20, ..Snapshot::default() },
            );
            assert_eq!(found, expected, "{:?}", old.info);
            assert_eq!(found.is_some_and(|found| found.is_kept(false)), is_kept, "{found:?}");
            assert!(found.is_none_or(|found| found.is_kept(true)));
        }
    }

    #[test]
    fn a_running_master_with_equal_ticks_is_kept_unless_offsets_show_no_writes() {
        let group = Group::default();
        for (former_id, offset, lag_ms, in_use, is_kept) in [
            ("old", 500, 0, true, false),
            ("old", 620, 0, true, true),
            ("donor", 620, 0, true, true),
            ("donor", 620, 1500, false, true),
            ("donor", 620, 900, false, false),
        ] {
            let loss = Some(pb::Loss { lag_ms: Some(lag_ms), in_use, skipped: false });
            let deposed = pb::Deposed { tick: 50, loss, ..pb::Deposed::default() };
            let old =
                seen(50, &format!("master_replid:old master_repl_offset:{offset} db0:keys=9"));
            let old = Observation { is_admitted: true, ..old };
            let history = format!("master_replid2:{former_id} second_repl_offset:501");
            let successor =
                seen(90, &format!("master_replid:new master_repl_offset:900 {history}"));
            let found = unreplicated(&group, &old, &successor, &deposed);
            assert_eq!(found.is_some_and(|it| it.is_kept(false)), is_kept, "{former_id} {loss:?}");
        }
    }

    #[test]
    fn a_server_with_a_higher_offset_is_kept_if_neither_ticks_nor_a_lag_limit_the_loss() {
        let group = Group::default();
        let successor = seen(
            0,
            "master_replid:new master_repl_offset:900 master_replid2:old second_repl_offset:501",
        );
        for (offset, (tick, successor_tick), lag_ms, is_kept) in [
            (620, (0, 50), None, true),
            (620, (55, 0), None, true),
            (620, (50, 50), None, false),
            (620, (0, 0), Some(300), false),
            (500, (0, 0), None, false),
        ] {
            let loss = Some(pb::Loss { lag_ms, ..pb::Loss::default() });
            let deposed = pb::Deposed { successor_tick, loss, spare: true, ..Default::default() };
            let other =
                seen(tick, &format!("master_replid:old master_repl_offset:{offset} db0:keys=9"));
            let found = unreplicated(&group, &other, &successor, &deposed);
            assert_eq!(found.is_some(), is_kept, "{offset} {tick} {deposed:?}");
        }
    }

    #[test]
    fn an_older_snapshot_is_overwritten_only_if_a_crash_explains_it() {
        let successor = seen(9000, "db0:keys=10");
        let deposed = pb::Deposed { tick: 8000, ..pb::Deposed::default() };
        let defaults = "3600 1 300 100 60 10000";
        for (tick, save, fields, (saved_tick, is_of_sync), is_kept) in [
            (7700, Some(defaults), "aof_enabled:0", (0, false), false),
            (7699, Some(defaults), "aof_enabled:0", (0, false), true),
            (7800, Some(defaults), "aof_enabled:0", (7900, false), true),
            (4000, Some(defaults), "aof_enabled:0", (4000, false), false),
            (7900, Some("10 1"), "aof_enabled:0", (0, false), true),
            (7999, None, "aof_enabled:0", (0, false), true),
            (7900, None, "aof_enabled:0", (7900, false), false),
            (7970, Some(""), "aof_enabled:1", (0, false), false),
            (7900, Some(defaults), "aof_enabled:1", (0, false), true),
            (7900, Some(""), "aof_enabled:0", (7900, false), true),
            (7900, Some(""), "aof_enabled:0 maxmemory_policy:allkeys-lru", (0, false), true),
            (4000, Some(""), "aof_enabled:0", (0, true), false),
        ] {
            let mut old = seen(tick, &format!("db0:keys=10 {fields}"));
            save.into_iter().for_each(|points| old.settings.add("save", points));
            let snapshot = Snapshot { saved_tick, moved_keys: 0, is_of_sync, is_unclaimed: true };
            let found = extra(&old, &successor, &deposed, snapshot);
            assert_eq!(
                found.map(|it| it.is_kept(false)),
                Some(is_kept),
                "{tick} {save:?} {fields}"
            );
        }
    }

    #[test]
    fn keys_that_have_moved_to_other_groups_are_no_sign_of_a_restore() {
        let (old, successor) = (seen(20, "db0:keys=200"), seen(90, "db0:keys=100"));
        let deposed = pb::Deposed { tick: 50, ..pb::Deposed::default() };
        let found = |moved_keys| {
            extra(
                &old,
                &successor,
                &deposed,
                Snapshot { saved_tick: 20, moved_keys, ..Snapshot::default() },
            )
        };
        assert_eq!(found(90), Some(Extra::LastSnapshot { keys: 200 }));
        assert_eq!(found(89), Some(Extra::Restored { keys: 200, successor: 100 }));
    }

    #[test]
    fn lost_writes_may_be_from_the_whole_time_since_the_failover() {
        let deposed = pb::Deposed { unix_ms: 1000, ..pb::Deposed::default() };
        let text = Extra::Writes(120).describe(&deposed, 20_500).to_string();
        assert!(text.starts_with("120 bytes") && text.ends_with("the 20 s since"), "{text}");
    }
}
