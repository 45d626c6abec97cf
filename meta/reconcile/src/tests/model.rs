//! Models of servers and the metadata group, in virtual time.
//!
//! A server's data is the history of its writes. A replica's data is a prefix of its master's.
//! Steps of a member that is no longer the leader still reach the log, because members forward
//! them.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use codis_proto::meta::v1 as pb;
use codis_state::{State, VERSION};
use parking_lot::Mutex;
use pb::command::Change;
use pb::outcome::Result as Answer;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::model_defects::Broken;
use super::model_history::Write;
use super::model_server::{Kept, ModelServer};

/// The processes of copied proxies have numbers above this.
pub(super) const COPIES_FROM: u64 = 1 << 32;

/// How far a late replica is behind.
const LATE_S: usize = 10;

/// The whole simulated world.
pub(super) struct World {
    pub(super) state: State,
    pub(super) applied: u64,
    /// Wakes everybody who waits for a change.
    pub(super) changed: Arc<Notify>,
    pub(super) leader: u64,
    pub(super) servers: BTreeMap<String, ModelServer>,
    pub(super) random: fastrand::Rng,
    pub(super) acknowledged: Vec<u64>,
    pub(super) promoted: usize,
    /// No more faults are injected.
    pub(super) calm: bool,
    pub(super) broken: Broken,
    /// How long a proxy pauses between its writes.
    pub(super) pace: Duration,
    /// How long each message is on its way at least.
    pub(super) distance: Duration,
    /// After which time dead servers are restarted.
    pub(super) downtime: Duration,
    /// Clients wait for a replica themselves, whatever the topology says.
    pub(super) waits_for_replica: bool,
    /// A replica that is always [`LATE_S`] seconds behind its master.
    pub(super) late: Option<String>,
    /// A leader and the only server that it cannot reach.
    pub(super) cut_off: Option<(u64, String)>,
    /// How often a leader has asked another member to lead.
    pub(super) resigned: usize,
    /// Too few members are running, so nothing can be committed.
    pub(super) has_no_majority: bool,
    numbers: u64,
}

/// Prints events with their virtual time if `CODIS_DRIVE_LOG` is set, to analyze a seed.
#[allow(clippy::print_stderr, reason = "that is what it is for")]
pub(super) fn say(what: impl FnOnce() -> String) {
    static BEGAN: OnceLock<Instant> = OnceLock::new();
    if std::env::var_os("CODIS_DRIVE_LOG").is_some() {
        let began = BEGAN.get_or_init(Instant::now);
        eprintln!("{:.3} {}", began.elapsed().as_secs_f64(), what());
    }
}

pub(super) type Shared = Arc<Mutex<World>>;

impl World {
    pub(super) fn new(seed: u64, servers: &[&str]) -> World {
        let servers = (1..).zip(servers).map(|(run, address)| {
            let began = Some(Instant::now());
            (
                (*address).to_owned(),
                ModelServer { run, replication_id: run, began, ..ModelServer::default() },
            )
        });
        World {
            state: State::new(),
            applied: 0,
            changed: Arc::default(),
            leader: 0,
            servers: servers.collect(),
            random: fastrand::Rng::with_seed(seed),
            acknowledged: Vec::new(),
            promoted: 0,
            calm: false,
            broken: Broken::Nothing,
            pace: Duration::from_millis(2),
            distance: Duration::ZERO,
            downtime: Duration::from_secs(8),
            waits_for_replica: false,
            late: None,
            cut_off: None,
            resigned: 0,
            has_no_majority: false,
            numbers: 100,
        }
    }

    pub(super) fn apply(&mut self, change: Change, expect_epoch: u64) -> pb::Outcome {
        self.applied += 1;
        self.changed.notify_waiters();
        // The clocks of any two members differ.
        let time_unix_ms = self.random.u64(..);
        let finish = matches!(change, Change::GroupPromoteFinish(_));
        let command = pb::Command {
            version: VERSION,
            time_unix_ms,
            expect_epoch,
            change: Some(change),
            ..pb::Command::default()
        };
        let outcome = self.state.apply_command(self.applied, &command);
        if !matches!(command.change, Some(Change::ProxyAck(_) | Change::FenceAdvance(_))) {
            say(|| format!("{:?}: {:?}", command.change, outcome.result));
        }
        self.promoted += usize::from(finish && !matches!(outcome.result, Some(Answer::Refused(_))));
        outcome
    }

    pub(super) fn group(&self) -> &pb::Group {
        &self.state.data().groups[&1]
    }

    pub(super) fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    /// The duration of an operation: usually short, sometimes very long.
    fn delay(&mut self) -> Duration {
        let rare = !self.calm && self.random.u32(0..100) < 3;
        self.distance + Duration::from_millis(self.random.u64(0..if rare { 4000 } else { 4 }))
    }

    /// Someone promotes a replica by hand, without the metadata group.
    pub(super) fn meddle(&mut self, address: &str) {
        let number = self.number();
        let server = self.servers.get_mut(address).expect("servers stay");
        server.stop_following(number);
    }

    /// Kills a server's process.
    pub(super) fn kill(&mut self, address: &str) {
        say(|| format!("kill {address}"));
        let server = self.servers.get_mut(address).expect("servers stay");
        (server.dead, server.has_user, server.shuts_down) = (true, false, false);
        server.down_since.get_or_insert_with(Instant::now);
        let is_its = |it: &&mut ModelServer| it.follows.as_deref() == Some(address);
        self.servers.values_mut().filter(is_its).for_each(|replica| replica.linked = false);
    }

    /// Begins the shutdown of a server, or aborts it.
    pub(super) fn shut_down(&mut self, address: &str, shuts_down: bool) {
        say(|| format!("shut down {address} {shuts_down}"));
        self.servers.get_mut(address).expect("servers stay").shuts_down = shuts_down;
    }

    /// Puts a server behind a firewall that refuses connections, or removes that.
    pub(super) fn reject(&mut self, address: &str, rejects: bool) {
        let server = self.servers.get_mut(address).expect("servers stay");
        (server.rejects, server.down_since) = (rejects, rejects.then(Instant::now));
    }

    /// Restarts a server, which may be dead already.
    pub(super) fn restart(&mut self, address: &str, kept: Kept) {
        let (number, keeps_users) = (self.number(), self.broken == Broken::ReplicaUser);
        say(|| format!("restart {address} {kept:?}"));
        let server = self.servers.get_mut(address).expect("servers stay");
        server.restart(number, kept);
        server.has_user = keeps_users;
    }

    /// Freezes a server, or resumes it.
    pub(super) fn freeze(&mut self, address: &str, freeze: bool) {
        say(|| format!("freeze {address} {freeze}"));
        let server = self.servers.get_mut(address).expect("servers stay");
        server.frozen = freeze;
        server.hidden = false;
        server.down_since =
            (freeze || server.dead).then(|| server.down_since.unwrap_or_else(Instant::now));
    }

    /// Makes a server unreachable for the group and most proxies, but not for the others.
    pub(super) fn hide(&mut self, address: &str) {
        say(|| format!("hide {address}"));
        let server = self.servers.get_mut(address).expect("servers stay");
        server.hidden = true;
        server.down_since.get_or_insert_with(Instant::now);
    }

    /// Lets each master that is a full cache evict its tick or `acks`, about once a second.
    fn evict(&mut self) {
        let is_active = |it: &&mut ModelServer| it.follows.is_none() && !it.dead && !it.frozen;
        for server in self.servers.values_mut().filter(|it| it.evicts).filter(is_active) {
            if server.is_admitted()
                && !server.shuts_down
                && server.paused_until.is_none_or(|until| until <= Instant::now())
                && self.random.u128(0..1000) < self.pace.as_millis() + 3
            {
                let key = if self.random.bool() { Write::Tick(0) } else { Write::Acks(0) };
                say(|| format!("evict {key:?}"));
                server.history.push(key);
            }
        }
    }

    /// Replicates data from masters to replicas once.
    pub(super) fn replicate(&mut self) {
        self.evict();
        let addresses: Vec<String> = self.servers.keys().cloned().collect();
        for address in addresses {
            let replica = &self.servers[&address];
            let Some(master) = replica.follows.as_ref().and_then(|of| self.servers.get(of)) else {
                continue;
            };
            if replica.frozen || master.frozen || replica.dead || master.dead || replica.cut_off {
                continue;
            }
            if replica.link_run != master.run && replica.follows_as_user && !master.has_user {
                // The replica is refused, and keeps its data.
                if let Some(replica) = self.servers.get_mut(&address) {
                    replica.linked = false;
                }
                continue;
            }
            let kept = replica.history.len();
            let continues = master.history.continues(&replica.history);
            if !continues && master.is_newer && !replica.is_newer {
                // It drops its data, and then cannot read the snapshot.
                if let Some(replica) = self.servers.get_mut(&address) {
                    replica.history.truncate(0);
                    replica.linked = false;
                }
                continue;
            }
            let arrived = if continues {
                let arrived = match self.late.as_ref() == Some(&address) {
                    true => master.history.len_before(LATE_S).max(kept),
                    false => master.history.len(),
                };
                kept + self.random.usize(0..=arrived - kept)
            } else {
                let lost = || master.lacks(replica.history.clients());
                say(|| format!("{address} drops {:?} for what {:?} has", lost(), replica.follows));
                master.history.len()
            };
            let of = replica.follows.clone().unwrap_or_default();
            let Some(mut replica) = self.servers.remove(&address) else { continue };
            let master = &self.servers[&of];
            replica.history.copy(&master.history, arrived);
            (replica.mover_term, replica.link_run) = (master.mover_term, master.run);
            if !continues {
                replica.left = None;
            } else if replica.replication_id != master.replication_id {
                replica.left = Some((replica.replication_id, kept));
            }
            (replica.replication_id, replica.linked) = (master.replication_id, true);
            self.servers.insert(address, replica);
        }
        let link = |(address, it): (&String, &ModelServer)| {
            let master = it.follows.clone().filter(|_| it.linked && !it.dead)?;
            Some((master, it.link_run, (address.clone(), it.history.len() as u64)))
        };
        let links = Vec::from_iter(self.servers.iter().filter_map(link));
        for (address, server) in &mut self.servers {
            let own = links.iter().filter(|(of, run, _)| of == address && *run == server.run);
            server.listed = own.map(|(.., listed)| listed.clone()).collect();
        }
    }
}

pub(super) async fn pause(world: &Shared) {
    let delay = world.lock().delay();
    sleep(delay).await;
}

/// Waits until changes can be committed.
pub(super) async fn majority(world: &Shared) {
    while world.lock().has_no_majority {
        sleep(Duration::from_millis(3)).await;
    }
}

/// Waits until the server is not frozen.
pub(super) async fn thawed(world: &Shared, address: &str) {
    while world.lock().servers[address].frozen {
        sleep(Duration::from_millis(20)).await;
    }
}
