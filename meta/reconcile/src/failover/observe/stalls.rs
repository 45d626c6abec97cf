//! Finds work of servers that does not come to an end: snapshots that hang, and syncs that repeat.

use std::collections::BTreeMap;

use codis_conventions::info::{Persistence, Stats};
use codis_problems::{Problem, problem, reason, role};

use crate::server::{Observation, Polled};

/// A snapshot is reported when it has shown no progress for this many seconds.
const STALLED_S: u64 = 45;

/// A replica is reported when its master has begun this many full syncs for it.
const SYNCS_MIN: u64 = 3;

/// What earlier rounds have shown, by address.
#[derive(Default)]
pub(super) struct Stalls {
    snapshots: BTreeMap<String, Snapshot>,
    syncs: BTreeMap<String, Unlinked>,
}

/// How many keys a child process had written, and how long it had run when it got there.
#[derive(Clone, Copy)]
struct Snapshot {
    keys: u64,
    reached_s: u64,
    running_s: u64,
}

/// A master's process and its counters, when a replica was first found without a link to it.
#[derive(Clone)]
struct Unlinked {
    run_id: String,
    full_syncs: u64,
    buffer_overflows: Option<u64>,
    /// The replica has been seen in a sync. Backups and moves begin full syncs too.
    has_copied: bool,
}

impl Stalls {
    /// The problems after a round, by address. `places` has the group and address of each server,
    /// and whether it is a master.
    pub(super) fn find(
        &mut self,
        places: &[(u32, String, bool)],
        polls: &BTreeMap<String, Polled>,
    ) -> BTreeMap<String, Problem> {
        let (before, mut found) = (std::mem::take(self), BTreeMap::new());
        let last = |address: &String| polls.get(address).map(|polled| &polled.last);
        for servers in places.chunk_by(|one, other| one.0 == other.0) {
            let (group, master_address, _) = &servers[0];
            let master = last(master_address);
            let is_unlinked =
                |it: &&Observation| !it.is_linked() && it.is_told_to_follow(master_address);
            let unlinked = servers.iter().filter_map(|it| last(&it.1)).filter(is_unlinked).count();
            for (_, server, is_master) in servers {
                let Some(seen) = last(server) else { continue };
                let snapshot = Snapshot::of(&seen.info.persistence, before.snapshots.get(server));
                self.snapshots.extend(snapshot.map(|it| (server.clone(), it)));
                let seconds = snapshot.map_or(0, |it| it.running_s - it.reached_s);
                if seconds >= STALLED_S {
                    let (role, group) = (role(*is_master), *group);
                    let problem = problem!(SnapshotStalled { role, server, group, seconds });
                    found.insert(server.clone(), problem);
                }
                let Some(master) = master.filter(|_| is_unlinked(&seen)) else { continue };
                let Some(first) = Unlinked::of(seen, master, before.syncs.get(server)) else {
                    continue;
                };
                let problem = first.problem((server, *group), master, unlinked as u64);
                found.extend(problem.map(|problem| (server.clone(), problem)));
                self.syncs.insert(server.clone(), first);
            }
        }
        found
    }
}

impl Snapshot {
    fn of(disk: &Persistence, before: Option<&Snapshot>) -> Option<Snapshot> {
        let (keys, running_s) = disk.keys_saved.zip(disk.saving_s.or(disk.rewriting_s))?;
        let same = before.filter(|before| before.keys == keys && before.running_s <= running_s);
        Some(Snapshot { keys, reached_s: same.map_or(running_s, |it| it.reached_s), running_s })
    }
}

impl Unlinked {
    fn of(replica: &Observation, master: &Observation, before: Option<&Self>) -> Option<Self> {
        let Stats { full_syncs, buffer_overflows, .. } = master.info.stats;
        let (run_id, full_syncs) = (master.stored_run_id().to_owned(), full_syncs?);
        let same = before.filter(|it| it.run_id == run_id && it.full_syncs <= full_syncs).cloned();
        let first =
            same.unwrap_or(Self { run_id, full_syncs, buffer_overflows, has_copied: false });
        let has_copied = first.has_copied || replica.is_copying() || master.is_filling(replica);
        Some(Self { has_copied, ..first })
    }

    /// `unlinked` is the number of replicas that share the master's count of syncs.
    fn problem(
        &self,
        (server, group): (&str, u32),
        master: &Observation,
        unlinked: u64,
    ) -> Option<Problem> {
        let count = (master.info.stats.full_syncs? - self.full_syncs) / unlinked;
        let reason = if master.info.stats.buffer_overflows > self.buffer_overflows {
            reason!(SyncOverflows {})
        } else if master.info.persistence.is_last_save_ok == Some(false) {
            reason!(SyncSnapshotFails {})
        } else if self.buffer_overflows.is_none() {
            reason!(SyncMayOverflow {})
        } else {
            reason!(SyncBreaks {})
        };
        let repeats = self.has_copied && count >= SYNCS_MIN;
        repeats.then(|| problem!(SyncRepeats { server, group, count, reason }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The text of the problem after a round in which a master and its replica report these fields.
    fn after(stalls: &mut Stalls, master: &str, replica: &str) -> String {
        let places = [(1, "a:1".to_owned(), true), (1, "b:1".to_owned(), false)];
        let master = Observation::with_fields(&format!("role:master run_id:a {master}"));
        let replica = format!("role:slave master_host:a master_port:1 {replica}");
        let polls = [("a:1", master), ("b:1", Observation::with_fields(&replica))];
        let polls = polls.map(|(address, seen)| (address.to_owned(), seen.into())).into();
        stalls.find(&places, &polls).into_values().map(|problem| problem.text).collect()
    }

    #[test]
    fn a_snapshot_is_reported_when_it_stops_advancing_however_long_it_has_run() {
        let mut stalls = Stalls::default();
        let mut at = |seconds: i32, keys: u32| {
            let info =
                format!("rdb_current_bgsave_time_sec:{seconds} current_save_keys_processed:{keys}");
            after(&mut stalls, &info, "master_link_status:up")
        };
        assert_eq!([at(1, 0), at(500, 1024), at(544, 1024)].concat(), "");
        assert!(at(550, 1024).contains("no progress for 50 s"));
        assert_eq!([at(-1, 0), at(60, 1024)].concat(), "", "that is another snapshot");
    }

    #[test]
    fn a_sync_that_repeats_is_reported_with_its_cause_until_the_replica_has_its_link() {
        let mut stalls = Stalls::default();
        let mut at = |syncs: u32, replica: &str| {
            let info =
                format!("sync_full:{syncs} client_output_buffer_limit_disconnections:{syncs}");
            after(&mut stalls, &info, replica)
        };
        assert_eq!([at(10, "master_sync_in_progress:1"), at(12, "")].concat(), "");
        let text = at(13, "");
        assert!(text.contains("3 times") && text.contains("has dropped it"), "{text}");
        assert_eq!([at(14, "master_link_status:up"), at(14, "")].concat(), "");
        assert_eq!(at(20, ""), "", "these are the syncs of backups");
    }
}
