//! Models of servers and the metadata group, in virtual time.
//!
//! A server's data is the history of its writes. A replica's data is a prefix of its master's. A
//! command takes time to reach a server, and runs there unless the server is frozen. It runs even
//! if its sender has stopped waiting or has died, so a former leader acts as late as possible.
//! Steps of a member that is no longer the leader still reach the log, because members forward
//! them.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use codis_conventions::connection;
use codis_problems::Reason;
use codis_proto::meta::v1 as pb;
use codis_state::{State, VERSION};
use parking_lot::Mutex;
use pb::command::Change;
use pb::outcome::Result as Answer;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep, timeout};

use super::model_history::Write;
use super::model_server::{Kept, ModelServer};
use crate::server::{
    Guard, HealthCheck, Marks, Masters, Observation, Processes, Repair, ServerError, Servers,
};
use crate::{ProcessAt, Timeouts};

/// The processes of copied proxies have numbers above this.
pub(super) const COPIES_FROM: u64 = 1 << 32;

/// How far a late replica is behind.
const LATE_S: usize = 10;

/// A deliberate defect, to prove that the simulation detects it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Broken {
    Nothing,
    /// Fences and kills affect only proxies that the group knows.
    Copies,
    /// A restarted master accepts its replicas at once.
    ReplicaUser,
    /// A leader sees no difference between the data of a master and that of its replicas.
    Comparison,
    /// A leader compares data only to the second.
    Ticks,
    /// A leader believes that replicas which do not answer have no data.
    Silence,
    /// A leader forgets that a server was replaced as master.
    Successors,
    /// Servers obey leaders that have been replaced.
    Orders,
    /// Replicas continue to confirm writes to the old master while one of them is chosen.
    CutOff,
    /// Only what the leader sees counts, not what proxies see.
    Reports,
    /// Proxies stop waiting for a replica by themselves.
    Leave,
    /// A replica is a member as soon as it joins.
    Join,
    /// A replica outside the in-sync set takes over.
    Election,
}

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

    /// The state as leaders see it.
    pub(super) fn seen_state(&self) -> Cow<'_, pb::State> {
        if !matches!(self.broken, Broken::Successors | Broken::Join | Broken::Election) {
            return Cow::Borrowed(self.state.data());
        }
        let mut state = self.state.data().clone();
        let pb::Group { servers, in_sync, .. } = state.groups.get_mut(&1).expect("it is there");
        let replicas = &mut in_sync.get_or_insert_default().replicas;
        let is_master_down = self.servers[&servers[0].address].down_since.is_some();
        for server in &mut servers[1..] {
            let counts = match self.broken {
                Broken::Join => replicas.contains_key(&server.address),
                Broken::Election => server.in_step,
                _ => {
                    server.deposed.iter_mut().for_each(|it| (it.epoch, it.tick) = (0, 0));
                    false
                }
            };
            if counts && is_master_down {
                let replica = replicas.entry(server.address.clone()).or_default();
                replica.set_membership(codis_state::in_sync::Membership::Member);
            }
        }
        Cow::Owned(state)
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

/// The servers as one leader reaches them.
pub(super) struct ModelServers {
    pub(super) world: Shared,
    pub(super) leader: u64,
    timeouts: Timeouts,
}

impl ModelServers {
    pub(super) fn new(world: &Shared, leader: u64) -> Self {
        Self { world: Arc::clone(world), leader, timeouts: Timeouts::default() }
    }

    /// Sends a command. It runs when it arrives, even if the sender has gone.
    async fn send<T: Send + 'static>(
        &self,
        address: &str,
        run: impl FnOnce(&mut ModelServer, &mut u64) -> Result<T, ServerError> + Send + 'static,
    ) -> Result<T, ServerError> {
        let process = self.world.lock().servers[address].run;
        self.send_to_run(address, process, run).await
    }

    /// The same on a connection to one run of the server, which breaks if the server restarts.
    async fn send_to_run<T: Send + 'static>(
        &self,
        address: &str,
        process: u64,
        run: impl FnOnce(&mut ModelServer, &mut u64) -> Result<T, ServerError> + Send + 'static,
    ) -> Result<T, ServerError> {
        let (world, to) = (Arc::clone(&self.world), address.to_owned());
        let is_cut_off = world.lock().cut_off.as_ref() == Some(&(self.leader, to.clone()));
        let (answer, answered) = oneshot::channel();
        tokio::spawn(async move {
            pause(&world).await;
            thawed(&world, &to).await;
            let result = {
                let mut world = world.lock();
                let mut number = world.number();
                let server = world.servers.get_mut(&to).expect("servers stay");
                let is_away = server.dead || server.hidden || server.rejects || is_cut_off;
                match is_away || server.run != process {
                    true => {
                        Err(ServerError::Silent { address: to, why: Reason::quote("it is gone") })
                    }
                    false => run(server, &mut number),
                }
            };
            pause(&world).await;
            let _ = answer.send(result);
        });
        let silent =
            || ServerError::Silent { address: address.to_owned(), why: Reason::quote("a model") };
        let (contact, sent) = (self.timeouts.contact(address), Instant::now());
        let answer = timeout(contact.timeout(Duration::from_secs(1)), answered).await;
        let answer = answer.map_err(|_| silent())?.map_err(|_| silent())?;
        if !matches!(answer, Err(ServerError::Silent { .. })) {
            contact.note(sent.elapsed());
        }
        answer
    }
}

fn read_only(address: &str) -> ServerError {
    ServerError::Refused { address: address.to_owned(), what: "EVAL", why: "READONLY".into() }
}

fn paused(address: &str) -> ServerError {
    ServerError::Silent { address: address.to_owned(), why: Reason::quote("it is shutting down") }
}

impl Servers for ModelServers {
    async fn observe(&self, address: &str) -> Result<Observation, ServerError> {
        let (broken, paused) = (self.world.lock().broken, paused(address));
        let seen = self.send(address, move |server, _| {
            if server.shuts_down {
                return Err(paused);
            }
            let mut seen = server.seen();
            if broken == Broken::Comparison {
                (seen.tick, seen.acks) = (1, 0);
                seen.info.persistence.has_aof = Some(true);
                (seen.info.replication.former_id, seen.info.replication.former_end) = (None, None);
            }
            if broken == Broken::Ticks {
                seen.acks = 0;
            }
            Ok(seen)
        });
        match seen.await {
            Err(_) if broken == Broken::Silence => {
                Ok(Observation { tick: 1, marks: Some(Marks::default()), ..Observation::default() })
            }
            seen => seen,
        }
    }

    async fn raise(&self, address: &str, marks: Marks) -> Result<Marks, ServerError> {
        let (error, paused) = (read_only(address), paused(address));
        self.send(address, move |server, _| {
            if server.shuts_down {
                return Err(paused);
            }
            let held = server.history.reserved().marks;
            let raised =
                Marks { fence: held.fence.max(marks.fence), order: held.order.max(marks.order) };
            if raised != held {
                if server.follows.is_some() {
                    return Err(error);
                }
                server.history.push(Write::Marks(raised));
            }
            Ok(raised)
        })
        .await
    }

    async fn follow(
        &self,
        server: ProcessAt<'_>,
        master: Option<ProcessAt<'_>>,
        guard: Guard,
    ) -> Result<bool, ServerError> {
        let address = server.address;
        let (to, master) = (address.to_owned(), master.map(|it| it.address.to_owned()));
        let obeys = self.world.lock().broken == Broken::Orders;
        let refuse = move |held: u64| {
            let (Guard::Exactly(order) | Guard::AtMost(order)) = guard;
            let outranked = ServerError::Outranked { address: to.clone(), held, order };
            if obeys || guard.admits(held) { Ok(()) } else { Err(outranked) }
        };
        // WATCH and GET, then the transaction, which fails if the order was written in between.
        let (watched, process) = self
            .send(address, |server, _| Ok((server.history.reserved().marks.order, server.run)))
            .await?;
        server.ensure(&process.to_string())?;
        refuse(watched)?;
        let run = move |server: &mut ModelServer, number: &mut u64| {
            if !obeys && server.history.reserved().marks.order != watched {
                return refuse(u64::MAX);
            }
            server.stop_following(*number);
            if master.is_some() {
                (server.has_user, server.follows_as_user) = (false, true);
                server.cut_off = false;
                (server.follows, server.link_run) = (master, 0);
            }
            Ok(())
        };
        // Some commands arrive when their sender has given up, and has perhaps been replaced.
        let late = if obeys { self.world.lock().random.u64(0..40) } else { u64::MAX };
        if late < 20 {
            let late_servers = Self::new(&self.world, self.leader);
            let to = address.to_owned();
            tokio::spawn(async move {
                sleep(Duration::from_secs(late)).await;
                late_servers.send_to_run(&to, process, run).await
            });
            return Err(ServerError::Silent {
                address: address.into(),
                why: Reason::quote("it is late"),
            });
        }
        self.send_to_run(address, process, run).await.map(|()| false)
    }

    async fn forget_ticks(&self, address: &str) -> Result<(), ServerError> {
        let error = read_only(address);
        self.send(address, move |server, _| {
            if server.follows.is_some() {
                return Err(error);
            }
            server.history.push(Write::Tick(0));
            server.history.push(Write::Acks(0));
            Ok(())
        })
        .await
    }

    async fn kill_older(
        &self,
        address: &str,
        processes: &Processes,
        epoch: u64,
    ) -> Result<usize, ServerError> {
        let (processes, spared) = (processes.clone(), self.world.lock().broken == Broken::Copies);
        self.send(address, move |server, _| {
            let before = server.connections.len();
            server.connections.retain(|(process, at, number)| {
                let name = connection::name(&connection::bearer("proxy", *process), *at);
                let line = format!("id={number} name={name}");
                let is_older = processes.older_connection(&line, epoch).is_some();
                !is_older || spared && *process > COPIES_FROM
            });
            Ok(before - server.connections.len())
        })
        .await
    }

    async fn keep_movers_off(&self, address: &str, term: u64) -> Result<(), ServerError> {
        let error = read_only(address);
        self.send(address, move |server, _| {
            let may = server.follows.is_none() && server.keep_movers_off(term);
            if may { Ok(()) } else { Err(error) }
        })
        .await
    }

    async fn databases(&self, _: &str) -> Result<Option<u32>, ServerError> {
        Ok(None)
    }
}

impl Masters for ModelServers {
    fn timeouts(&self) -> &Timeouts {
        &self.timeouts
    }

    async fn check_health(&self, address: &str, raise: Option<(&str, u64)>) -> HealthCheck {
        if !self.accepts(address).await {
            return HealthCheck::Refused;
        }
        let raise = raise.map(|(run, tick)| (run.to_owned(), tick));
        let pulse = self.send(address, move |server, _| {
            if server.shuts_down {
                return Ok(HealthCheck::ShutsDown);
            }
            let (run_id, offset) = (server.run.to_string(), server.offset());
            let replicas = server.listed.clone();
            let raise = raise.filter(|(run, _)| *run == run_id && server.follows.is_none());
            let Some((_, tick)) = raise else {
                return Ok(HealthCheck::Answers { run_id, tick: None, offset, replicas });
            };
            let tick = tick.max(server.history.reserved().tick);
            server.history.push(Write::Tick(tick));
            Ok(HealthCheck::Answers { run_id, tick: Some(tick), offset, replicas })
        });
        match timeout(Duration::from_millis(500), pulse).await {
            Ok(Ok(pulse)) => pulse,
            _ => HealthCheck::Silent,
        }
    }

    async fn repair(&self, _: &str, repair: Repair) -> Result<bool, ServerError> {
        unreachable!("the model has no settings, so nothing calls for {repair:?}")
    }

    async fn info(&self, address: &str) -> Result<Observation, ServerError> {
        self.send(address, |server, _| {
            Ok(Observation { info: server.seen().info, ..Observation::default() })
        })
        .await
    }

    async fn raise_fence_copy(&self, address: &str, fence: u64) -> Result<(), ServerError> {
        self.send(address, move |server, _| {
            server.fence_copy = server.fence_copy.max(fence);
            Ok(())
        })
        .await
    }

    /// Clients are left to the fence, which must be enough.
    async fn stop_stream(
        &self,
        address: &str,
        order: u64,
        length: Duration,
    ) -> Result<bool, ServerError> {
        let held = self.raise(address, Marks { fence: 0, order }).await?.order;
        let stop = self.send(address, move |server, _| {
            server.paused_until = Some(Instant::now() + length);
            Ok(())
        });
        stop.await.and(ServerError::unless_order(address, held, order)).map(|()| true)
    }

    async fn resume_stream(&self, address: &str) -> Result<(), ServerError> {
        self.send(address, |server, _| {
            server.paused_until = None;
            Ok(())
        })
        .await
    }

    async fn accepts(&self, address: &str) -> bool {
        let server = &self.world.lock().servers[address];
        !server.dead && !server.rejects
    }

    /// These models have no slots, so no key has moved away.
    async fn random_keys(&self, _: &str, _: u32, _: usize) -> Result<Vec<Vec<u8>>, ServerError> {
        Ok(Vec::new())
    }

    async fn end_script(&self, _: &str) -> Result<(), ServerError> {
        Ok(())
    }

    async fn admit(
        &self,
        address: &str,
        (run_id, _): (&str, u32),
        marks: Marks,
    ) -> Result<(), ServerError> {
        let (error, run_id) = (read_only(address), run_id.to_owned());
        say(|| format!("let in {address} {run_id}"));
        self.send(address, move |server, _| {
            if server.run.to_string() != run_id || server.follows.is_some() {
                return Err(error);
            }
            server.has_user = true;
            server.history.push(Write::Run(server.run));
            Ok(())
        })
        .await?;
        match marks.order {
            0 => Ok(()),
            order => {
                ServerError::unless_order(address, self.raise(address, marks).await?.order, order)
            }
        }
    }

    async fn cut_off(&self, replica: &str) -> Result<(), ServerError> {
        let cuts = self.world.lock().broken != Broken::CutOff;
        self.send(replica, move |server, _| {
            if cuts {
                (server.cut_off, server.linked) = (true, false);
                server.follows_as_user = true;
            }
            Ok(())
        })
        .await
    }

    async fn reconnect(&self, _: ProcessAt<'_>) -> Result<(), ServerError> {
        Ok(())
    }

    async fn is_cut_off(&self, replica: &str) -> Result<Option<bool>, ServerError> {
        let cuts = self.world.lock().broken != Broken::CutOff;
        self.send(replica, move |server, _| Ok(cuts.then_some(server.cut_off))).await
    }

    async fn protect(&self, replica: &str, _: &str) -> Result<Option<Reason>, ServerError> {
        self.send(replica, |server, _| {
            server.follows_as_user = true;
            Ok(None)
        })
        .await
    }
}
