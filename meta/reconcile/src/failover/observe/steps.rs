//! Tracks which replicas are in step with their master. The state stores it, because a new leader
//! cannot determine it once the master is down.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::failover::decide::lineage::BEHIND_MAX;

/// How long a replica may be silent.
const AWAY_MAX: Duration = Duration::from_secs(30);

/// A server and its latest observations.
#[derive(Debug, Clone, Default)]
pub(super) struct ServerProgress {
    pub(super) group: u32,
    pub(super) address: String,
    pub(super) is_master: bool,
    /// The current value in the state.
    pub(super) in_step: bool,
    /// Whether it was restarted since it was last in step.
    pub(super) restarted: bool,
    /// Its tick, if it has answered. 0 for a replica that is being filled, and for a master that is
    /// not admitted.
    pub(super) tick: Option<u64>,
    /// For a master, how many of its group's replicas it lists. For a replica, 1 if it has a link
    /// to its master.
    pub(super) links: usize,
}

impl ServerProgress {
    /// Whether it is a master that is admitted, or a replica that follows and is in step.
    pub(super) fn is_settled(&self) -> bool {
        let follows = self.in_step && !self.restarted && self.links > 0;
        self.tick.is_some_and(|tick| tick > 0) && (self.is_master || follows)
    }
}

/// What a leader remembers about replicas.
#[derive(Debug, Default)]
pub(super) struct Steps {
    /// Since when each replica has not answered, or has been far behind after a restart.
    away: BTreeMap<String, Instant>,
    /// For each restarted replica that follows again: its tick, and the master's when it began to.
    /// Beyond that it has everything that it had before.
    catching_up: BTreeMap<String, (u64, u64)>,
}

impl Steps {
    /// Whether a restarted replica has everything again that it had before.
    fn has_caught_up(&mut self, replica: &ServerProgress, master: u64) -> bool {
        let tick = replica.tick.unwrap_or(0);
        if !replica.restarted || replica.links == 0 {
            self.catching_up.remove(&replica.address);
            return !replica.restarted;
        }
        let known = self.catching_up.entry(replica.address.clone()).or_insert((tick, master));
        // It has less than before, so it was restarted once more.
        *known = if tick < known.0 { (tick, master) } else { (tick, known.1) };
        tick > known.1
    }

    /// The replicas whose `in_step` changes, or that follow again after a restart, with the value.
    /// It stays as it is while their master does not answer.
    pub(super) fn changes(&mut self, servers: &[ServerProgress]) -> BTreeMap<String, bool> {
        let now = Instant::now();
        let masters = servers.iter().filter(|server| server.is_master);
        let ticks = masters.filter_map(|master| Some((master.group, master.tick?)));
        let ticks: BTreeMap<u32, u64> = ticks.filter(|(_, tick)| *tick > 0).collect();
        // A replica that only this leader cannot reach still confirms writes.
        let of = |group: u32, is_master| {
            let alike =
                servers.iter().filter(move |one| (one.group, one.is_master) == (group, is_master));
            alike.map(|one| one.links).sum::<usize>()
        };
        let is_there = |address: &String| servers.iter().any(|one| one.address == *address);
        self.away.retain(|address, _| is_there(address));
        self.catching_up.retain(|address, _| is_there(address));
        let mut changes = BTreeMap::new();
        for server in servers.iter().filter(|server| !server.is_master) {
            let (mut is_back, mut is_near) = (false, true);
            let in_step = match (server.tick, ticks.get(&server.group)) {
                (None, _) => {
                    let since = *self.away.entry(server.address.clone()).or_insert(now);
                    let is_heard = of(server.group, true) > of(server.group, false);
                    server.in_step && (is_heard || now - since < AWAY_MAX)
                }
                (Some(_), None) => server.in_step,
                // A server that has not followed yet may have the ticks of another group.
                (Some(tick), Some(master)) => {
                    let knows_master = server.in_step || server.links > 0;
                    is_back = self.has_caught_up(server, *master);
                    let begins = server.in_step || is_back;
                    is_near = tick > 0 && tick + BEHIND_MAX >= *master;
                    // It may have confirmed writes just before it was restarted. The others need a
                    // moment to receive them.
                    let is_recent = server.in_step && server.restarted && {
                        let since = *self.away.entry(server.address.clone()).or_insert(now);
                        now - since < AWAY_MAX
                    };
                    knows_master && begins && (is_near || is_recent)
                }
            };
            if server.tick.is_some() && is_near {
                self.away.remove(&server.address);
            }
            // Once its master is gone, a replica that is away cannot miss any more writes.
            let is_known = server.tick.is_some() || ticks.contains_key(&server.group);
            let is_back = in_step && server.restarted && is_back;
            if is_known && (in_step != server.in_step || is_back) {
                changes.insert(server.address.clone(), in_step);
            }
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_replica_is_in_step_while_it_has_what_its_master_had_half_a_minute_ago() {
        let mut steps = Steps::default();
        let mut change = |in_step: bool, master: Option<u64>, replica: Option<u64>| {
            let one = |address: &str, is_master, tick| {
                let address = address.to_owned();
                ServerProgress {
                    group: 1,
                    address,
                    is_master,
                    in_step,
                    tick,
                    links: 1,
                    restarted: false,
                }
            };
            steps.changes(&[one("m:1", true, master), one("r:1", false, replica)]).remove("r:1")
        };
        assert_eq!(change(false, Some(100), Some(0)), None, "it is being filled");
        assert_eq!(change(false, Some(100), Some(70)), Some(true));
        assert_eq!(change(true, Some(101), Some(70)), Some(false));
        // The master is down, or was restarted without data and is not admitted.
        assert_eq!(change(true, None, Some(70)), None);
        assert_eq!(change(true, Some(0), Some(70)), None);
        assert_eq!(change(true, Some(101), None), None, "it may be back soon");
        tokio::time::advance(AWAY_MAX).await;
        assert_eq!(change(true, None, None), None);
        assert_eq!(change(true, Some(131), None), Some(false));
        assert_eq!(change(false, Some(131), Some(131)), Some(true));
    }

    fn change(steps: &mut Steps, master: u64, replica: ServerProgress) -> Option<bool> {
        let master =
            ServerProgress { is_master: true, tick: Some(master), ..ServerProgress::default() };
        steps
            .changes(&[master, ServerProgress { address: "r:1".to_owned(), ..replica }])
            .remove("r:1")
    }

    #[test]
    fn a_server_that_was_added_is_in_step_when_it_follows() {
        let added = |links| ServerProgress { tick: Some(9), links, ..ServerProgress::default() };
        let change = |links| change(&mut Steps::default(), 9, added(links));
        assert_eq!([change(0), change(1)], [None, Some(true)]);
    }

    #[test]
    fn a_restarted_replica_counts_as_such_until_it_has_all_that_it_may_have_had() {
        for in_step in [true, false] {
            let restarted = |tick, links| {
                let tick = Some(tick);
                ServerProgress {
                    in_step,
                    restarted: true,
                    tick,
                    links,
                    ..ServerProgress::default()
                }
            };
            let mut steps = Steps::default();
            let mut after =
                |master, tick, links| change(&mut steps, master, restarted(tick, links));
            assert_eq!(after(20, 12, 0), None, "it does not follow yet");
            assert_eq!(after(21, 15, 1), None);
            assert_eq!(after(23, 21, 1), None, "this tick came before the latest writes");
            assert_eq!(after(25, 11, 1), None, "it was restarted once more");
            assert_eq!(after(26, 25, 1), None);
            assert_eq!(after(26, 26, 1), Some(true));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_replica_that_was_restarted_with_old_data_stays_in_step_for_a_moment() {
        let mut steps = Steps::default();
        let mut after = |master, restarted| {
            let step =
                ServerProgress { in_step: true, restarted, links: 1, ..ServerProgress::default() };
            change(&mut steps, master, ServerProgress { tick: Some(9), ..step })
        };
        assert_eq!(after(100, false), Some(false), "it has run all the time");
        assert_eq!(after(100, true), None);
        tokio::time::advance(AWAY_MAX).await;
        assert_eq!(after(130, true), Some(false));
    }

    #[tokio::test(start_paused = true)]
    async fn a_replica_that_only_this_leader_does_not_reach_stays_in_step() {
        let mut steps = Steps::default();
        let mut changes = |online| {
            let master = ServerProgress {
                is_master: true,
                tick: Some(9),
                links: online,
                ..ServerProgress::default()
            };
            let away = ServerProgress {
                address: "r:1".to_owned(),
                in_step: true,
                ..ServerProgress::default()
            };
            steps.changes(&[master, away])
        };
        assert!(changes(1).is_empty());
        tokio::time::advance(AWAY_MAX).await;
        assert!(changes(1).is_empty(), "its master has it still");
        assert_eq!(changes(0), [("r:1".to_owned(), false)].into());
    }
}
