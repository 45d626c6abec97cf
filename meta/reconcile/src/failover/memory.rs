//! What a leader remembers about a group between passes. A new leader starts without it, and then
//! waits longer or asks the operator: no rule takes a forgotten fact for a good sign.

use std::collections::BTreeMap;
use std::time::Duration;

use codis_problems::{Reason, reasons};
use tokio::time::Instant;

use super::decide::lineage::{Last, first_tick, saved_tick};
use super::group::Group;
use super::observe::{Facts, Votes};
use super::pace::Paces;
use crate::server::Observation;

/// See the module documentation.
#[derive(Debug)]
pub(crate) struct Memory {
    pub(crate) master: Master,
    /// The servers of the group, by address.
    servers: BTreeMap<String, ServerMemory>,
}

/// The current master. It is forgotten when the group gets another one.
#[derive(Debug)]
pub(crate) struct Master {
    pub(crate) address: String,
    /// When it last answered. Before its first answer, when this leader began to watch it.
    pub(crate) answered: Instant,
    /// When the first check began that it has not answered.
    pub(crate) unanswered: Option<Instant>,
    /// When it last answered in the run that is admitted.
    pub(crate) served: Instant,
    /// Since when it has refused every connection.
    pub(crate) refuses: Option<Instant>,
    pub(crate) outage: Outage,
    /// The run id in which it is admitted; empty until this is known.
    pub(crate) run_id: String,
    /// How far its data had come.
    pub(crate) last: Last,
    /// How far its replicas had come.
    pub(crate) paces: Paces,
    /// The lowest tick that may be written; see [`first_tick`].
    pub(crate) tick_min: u64,
    pub(crate) ticked: Instant,
    /// Since when it has answered in a run or role that is not admitted.
    pub(crate) changed: Option<Instant>,
    /// Since when polls have found that it refuses all writes because of its disk.
    pub(crate) unwritable: Option<Instant>,
    /// Since when its admission has waited for evidence.
    pub(crate) waits: Option<Instant>,
    /// When it was last admitted again, for replicas that could not connect.
    pub(crate) readmitted: Option<Instant>,
}

/// What the checks have found since a master last served.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Outage {
    /// A check has had an answer or a refusal. Later silence says nothing about the old process.
    pub(crate) has_sign: bool,
    /// It was silent before that.
    pub(crate) was_silent: bool,
    /// It may have answered proxies meanwhile.
    pub(crate) may_have_served: bool,
}

/// One server of the group.
#[derive(Debug, Clone, Default)]
pub(crate) struct ServerMemory {
    /// When the leader last began a sync of it, and the run id that it had then.
    pub(crate) synced: Option<(Instant, String)>,
    /// The run in which it was to be protected, and when that failed.
    pub(crate) protected: Option<(String, Option<Instant>)>,
    /// Since when it has been a master, although it is a replica in the state.
    pub(crate) promoted: Option<Instant>,
    /// The lowest tick in the newest file that it wrote; 0 if that is unknown.
    pub(crate) saved_tick: u64,
    /// Since when it has answered while it is kept for a limited time.
    pub(crate) kept_briefly: Option<Instant>,
}

/// Something to remember from a decision or an action.
#[derive(Debug, Clone)]
pub(crate) enum Note {
    /// The master is admitted in this run.
    Admitted(Box<Observation>),
    Readmitted,
    /// The master's admission waits for evidence.
    Waits,
    /// A replica has this tick, which the master lacks. The replica may stop answering.
    Outdated(u64),
    /// The replica at this address has left the in-sync set.
    Left(String),
    Synced {
        address: String,
        run_id: String,
    },
    Protected {
        address: String,
        run_id: String,
        failed: bool,
    },
}

/// The time from `since` until `now`; zero if it has not begun.
pub(crate) fn elapsed(since: Option<Instant>, now: Instant) -> Duration {
    now.saturating_duration_since(since.unwrap_or(now))
}

/// Whether something happened less than `length` before `now`.
pub(crate) fn is_within(at: Option<Instant>, length: Duration, now: Instant) -> bool {
    at.is_some() && elapsed(at, now) < length
}

impl Master {
    /// When its silence began at the latest. It may have served clients for most of the time
    /// between two checks.
    pub(crate) fn silent_since(&self, votes: &Votes, now: Instant) -> Instant {
        let latest = self.unanswered.unwrap_or(self.answered);
        let of_proxies = votes.longest(|_| true).and_then(|silent| now.checked_sub(silent));
        of_proxies.map_or(latest, |since| since.min(latest)).max(self.answered)
    }

    fn new(address: &str, now: Instant) -> Master {
        Master {
            address: address.to_owned(),
            answered: now,
            unanswered: None,
            served: now,
            refuses: None,
            outage: Outage::default(),
            run_id: String::new(),
            last: Last::default(),
            paces: Paces::default(),
            tick_min: 0,
            ticked: now,
            changed: None,
            unwritable: None,
            waits: None,
            readmitted: None,
        }
    }
}

impl Memory {
    pub(crate) fn new(now: Instant) -> Memory {
        Memory { master: Master::new("", now), servers: BTreeMap::new() }
    }

    pub(crate) fn server(&self, address: &str) -> ServerMemory {
        self.servers.get(address).cloned().unwrap_or_default()
    }

    /// Follows the state: a new master gets the full timeout, and removed servers are forgotten.
    pub(crate) fn adapt(&mut self, group: &Group, now: Instant) {
        let master = &group.master.address;
        if self.master.address != *master {
            self.master = Master::new(master, now);
            // A server that is the master for a while loses its protection.
            for server in self.servers.values_mut() {
                *server = ServerMemory { saved_tick: server.saved_tick, ..ServerMemory::default() };
            }
        }
        self.servers.retain(|address, _| address == master || group.replica(address).is_some());
    }

    /// Takes from the last poll whether the master can write.
    pub(crate) fn read_disk(&mut self, facts: &Facts) {
        let master = &mut self.master;
        let fails = facts.polled(&master.address).is_some_and(Observation::cannot_persist);
        master.unwritable = fails.then(|| master.unwritable.unwrap_or(facts.now));
    }

    /// Takes from the last poll what later passes may not be able to ask.
    pub(crate) fn read_poll(&mut self, group: &Group, facts: &Facts) {
        let is_admitted = |it: &&Observation| it.is_run(&self.master.run_id);
        if let Some(polled) = facts.polled(&group.master.address).filter(is_admitted) {
            self.master.last.reach(polled);
            let master = self.servers.entry(group.master.address.clone()).or_default();
            // The rule allows for a poll of two seconds ago. Ticks since an older one do not count.
            let age_ms = facts.unix_ms.saturating_sub(polled.unix_ms);
            let tick =
                self.master.last.tick.saturating_sub(age_ms.div_ceil(1000).saturating_sub(2));
            master.saved_tick = master.saved_tick.max(saved_tick(polled, tick));
        }
        for replica in &group.replicas {
            let server = self.servers.entry(replica.address.clone()).or_default();
            // Its sync has failed only because of its name.
            server.synced.take_if(|_| facts.found_at(&replica.address).is_some());
            let Some(polled) = facts.polled(&replica.address) else {
                server.kept_briefly = None;
                // When it answers again, it counts as repaired.
                server.synced.iter_mut().for_each(|(_, run_id)| run_id.clear());
                continue;
            };
            let is_master = polled.is_master();
            server.promoted = is_master.then(|| server.promoted.unwrap_or(facts.now));
            let why = replica.sync_failure_code.clone().map(Reason::from);
            let is_brief = why.is_some_and(|it| it.is(reasons::Code::KeptBriefly));
            server.kept_briefly = is_brief.then(|| server.kept_briefly.unwrap_or(facts.now));
            if polled.is_linked() {
                server.saved_tick = saved_tick(polled, polled.tick);
            }
        }
    }

    pub(crate) fn note(&mut self, note: Note, now: Instant) {
        let master = &mut self.master;
        match note {
            Note::Admitted(seen) => {
                seen.stored_run_id().clone_into(&mut master.run_id);
                master.last.tick = master.last.tick.max(seen.tick);
                master.last.keys = Some(seen.keys_of_clients());
                master.last.may_persist = seen.may_persist();
                if master.last.tick == 0 {
                    master.tick_min = master.tick_min.max(first_tick(&seen));
                }
                (master.changed, master.waits, master.served) = (None, None, now);
                // Syncs may have failed only for want of a master.
                self.servers.values_mut().for_each(|server| server.synced = None);
            }
            Note::Readmitted => master.readmitted = Some(now),
            Note::Waits => master.waits = master.waits.or(Some(now)),
            Note::Outdated(tick) => {
                master.last.is_lower_bound |= master.last.tick == 0;
                (master.last.tick, master.waits) = (master.last.tick.max(tick), None);
            }
            Note::Left(address) => master.paces.note_leave(address, now),
            Note::Synced { address, run_id } => {
                self.servers.entry(address).or_default().synced = Some((now, run_id));
            }
            Note::Protected { address, run_id, failed } => {
                let server = self.servers.entry(address).or_default();
                server.protected = Some((run_id, failed.then_some(now)));
            }
        }
    }
}
