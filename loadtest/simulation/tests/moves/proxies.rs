//! Proxies: real engines, one per shard, with models of their driver and their link to the group.
//!
//! The driver here is simple. The other simulation, `tests/engine`, has a hostile one.

use crate::plan::Bug;
use crate::server::{Near, Wire};
use crate::world::{Event, World};
use codis_conventions::connection;
use codis_dataplane::drive::Drive;
use codis_dataplane::engine::Engine;
use codis_dataplane::ids::{BackendId, SessionId};
use codis_proto::meta::v1 as pb;
use pb::command::Change;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum delay of a message to the group, in microseconds.
const GROUP_US_MAX: u64 = 3_000;

/// A proxy's process, and the state that survives it.
pub(crate) struct Proxy {
    pub(crate) token: String,
    /// The number of its processes so far.
    pub(crate) life: u64,
    pub(crate) alive: bool,
    pub(crate) frozen: bool,
    /// The newest epoch that it has received.
    pub(crate) received: u64,
    /// The newest epoch on its disk.
    persisted: u64,
    /// The newest epoch that it has acknowledged.
    acked: u64,
    /// When it last continued after a freeze.
    pub(crate) thawed_us: u64,
}

/// A shard of a proxy.
pub(crate) struct Node {
    pub(crate) engine: Engine,
    pub(crate) proxy: usize,
    wires: BTreeMap<BackendId, usize>,
    pub(crate) sessions: BTreeMap<SessionId, usize>,
    pub(crate) settled: u64,
    touched: bool,
    /// The time for which its next tick is scheduled.
    tick: u64,
}

/// The id of a process, for the group and for servers.
fn process_of(proxy: usize, life: u64) -> u64 {
    (proxy as u64) << 32 | life
}

impl Proxy {
    pub(crate) fn new(number: usize) -> Self {
        Self {
            token: format!("proxy{number}"),
            life: 0,
            alive: false,
            frozen: false,
            received: 0,
            persisted: 0,
            acked: 0,
            thawed_us: 0,
        }
    }
}

impl World {
    /// Whether a proxy is the copy, which has no contact with the group.
    pub(crate) fn is_copy(&self, proxy: usize) -> bool {
        proxy == self.plan.proxies
    }

    /// Starts a process of a proxy, with the state on its disk.
    pub(crate) fn start_proxy(&mut self, proxy: usize) {
        let is_copy = self.is_copy(proxy);
        let newest = self.group.lock().state.epoch();
        let target = &mut self.proxies[proxy];
        if target.alive || is_copy && self.healed {
            return;
        }
        if is_copy {
            target.persisted = newest;
        }
        target.life += 1;
        target.alive = true;
        target.received = target.persisted;
        target.acked = target.persisted;
        let (life, persisted, token) = (target.life, target.persisted, target.token.clone());
        let mut settings = self.plan.settings.clone();
        settings.bearer = connection::bearer(&token, process_of(proxy, life));
        let (first, shards) = (proxy * self.plan.shards, self.plan.shards);
        for node in first..first + shards {
            let seed = self.plan.seed ^ (node as u64) ^ (life << 8);
            let mut engine = Engine::new(settings.clone(), node - first, 0, seed);
            engine.set_now(self.now);
            if persisted > 0 {
                engine.on_topology(&self.topology(persisted));
            }
            let fresh = Node {
                engine,
                proxy,
                wires: BTreeMap::new(),
                sessions: BTreeMap::new(),
                settled: 0,
                touched: true,
                tick: u64::MAX,
            };
            if node < self.nodes.len() {
                self.nodes[node] = fresh;
            } else {
                self.nodes.push(fresh);
            }
        }
        if !is_copy {
            self.soon(GROUP_US_MAX, Event::Register { proxy, life });
        }
    }

    /// Registers a proxy's process with the group.
    pub(crate) fn register(&mut self, proxy: usize, life: u64) {
        let target = &self.proxies[proxy];
        if target.life != life || !target.alive {
            return;
        }
        let change = pb::ProxyRegister {
            product: "sim".into(),
            protocol: codis_state::VERSION,
            token: target.token.clone(),
            admin_addr: format!("10.0.1.{proxy}:11080"),
            proxy_addr: format!("10.0.1.{proxy}:19000"),
            proto_type: "tcp4".into(),
            process: process_of(proxy, life),
            shards: self.plan.shards as u32,
            epoch: target.acked,
            ..pb::ProxyRegister::default()
        };
        self.must_apply(Change::ProxyRegister(change));
        self.send_topology(proxy);
    }

    /// Delivers a topology to a proxy, together with all earlier ones.
    pub(crate) fn topology_comes(&mut self, proxy: usize, life: u64, epoch: u64) {
        let target = &mut self.proxies[proxy];
        if target.life != life || !target.alive || epoch <= target.received {
            return;
        }
        if target.frozen {
            return self.at(self.now + 2_000, Event::Topology { proxy, life, epoch });
        }
        target.received = epoch;
        target.persisted = epoch;
        self.tell(|| format!("proxy {proxy} gets epoch {epoch}"));
        let is_early = self.plan.bug == Bug::RulesEarly && proxy == 0;
        let early = is_early.then(|| self.with_coming_rules(epoch)).flatten();
        let topology = early.unwrap_or_else(|| self.topology(epoch));
        let first = proxy * self.plan.shards;
        for node in first..first + self.plan.shards {
            self.engine(node).on_topology(&Arc::clone(&topology));
        }
        if self.plan.bug == Bug::NotDrained {
            self.acknowledge(proxy, epoch);
        }
    }

    /// Acknowledges the epoch that all shards have settled on.
    fn acknowledge_settled(&mut self, proxy: usize) {
        let first = proxy * self.plan.shards;
        let settled = self.nodes[first..first + self.plan.shards].iter().map(|node| node.settled);
        self.acknowledge(proxy, settled.min().unwrap_or(0));
    }

    fn acknowledge(&mut self, proxy: usize, epoch: u64) {
        let is_copy = self.is_copy(proxy);
        let target = &mut self.proxies[proxy];
        if epoch > target.acked && !is_copy {
            target.acked = epoch;
            let life = target.life;
            self.tell(|| format!("proxy {proxy} acknowledges {epoch}"));
            self.soon(GROUP_US_MAX, Event::Ack { proxy, life, epoch });
        }
    }

    pub(crate) fn ack_arrives(&mut self, proxy: usize, life: u64, epoch: u64) {
        let target = &self.proxies[proxy];
        if target.life == life {
            let acked =
                pb::proxy_ack::Acked { process: process_of(proxy, life), epoch, start_unix_ms: 0 };
            let proxies = [(target.token.clone(), acked)].into();
            self.must_apply(Change::ProxyAck(pb::ProxyAck { proxies }));
        }
    }

    /// Kills a proxy's process.
    pub(crate) fn kill_proxy(&mut self, proxy: usize) {
        let target = &mut self.proxies[proxy];
        if !target.alive {
            return;
        }
        target.alive = false;
        target.frozen = false;
        let change = pb::ProxyOffline {
            token: target.token.clone(),
            process: process_of(proxy, target.life),
            stopped: false,
            start_unix_ms: 0,
        };
        let first = proxy * self.plan.shards;
        for node in first..first + self.plan.shards {
            let wires = std::mem::take(&mut self.nodes[node].wires);
            wires.into_values().for_each(|wire| self.close(wire));
            let sessions = std::mem::take(&mut self.nodes[node].sessions);
            sessions.into_values().for_each(|client| self.session_over(client));
        }
        // This can only be refused because of its registration.
        if !self.is_copy(proxy) {
            self.apply(Change::ProxyOffline(change), 0);
        }
    }

    /// The engine for an event. Its turn will be ended later.
    pub(crate) fn engine(&mut self, node: usize) -> &mut Engine {
        self.begin_turn(node);
        &mut self.nodes[node].engine
    }

    /// Begins a turn of an engine, unless one has begun.
    fn begin_turn(&mut self, node: usize) {
        let target = &mut self.nodes[node];
        target.touched = true;
        target.engine.set_now(self.now);
    }

    pub(crate) fn runs(&self, node: usize) -> bool {
        let proxy = &self.proxies[self.nodes[node].proxy];
        proxy.alive && !proxy.frozen
    }

    pub(crate) fn tick(&mut self, node: usize) {
        if self.nodes[node].tick > self.now {
            return;
        }
        self.nodes[node].tick = u64::MAX;
        if !self.proxies[self.nodes[node].proxy].alive {
            return;
        }
        if !self.runs(node) {
            self.nodes[node].tick = self.now + 5_000;
            return self.at(self.now + 5_000, Event::Tick(node));
        }
        self.engine(node).on_tick();
    }

    /// Ends the turns of all engines that have handled events.
    pub(crate) fn finish_turns(&mut self) -> Result<(), String> {
        for node in 0..self.nodes.len() {
            if std::mem::take(&mut self.nodes[node].touched) {
                self.finish_turn(node)?;
            }
        }
        Ok(())
    }

    fn finish_turn(&mut self, node: usize) -> Result<(), String> {
        let engine = &mut self.nodes[node].engine;
        if engine.next_deadline().is_some_and(|due| due <= self.now) {
            engine.on_tick();
        }
        // Effects and sent bytes may let sessions go on.
        loop {
            while self.carry_out(node)? {}
            self.nodes[node].touched = false;
            self.send_output(node);
            if !self.nodes[node].touched {
                break;
            }
        }
        if let Some(due) = self.nodes[node].engine.next_deadline()
            && due < self.nodes[node].tick
        {
            self.nodes[node].tick = due.max(self.now);
            self.at(due, Event::Tick(node));
        }
        if self.rng.u8(..16) == 0 {
            self.nodes[node].engine.audit()?;
        }
        Ok(())
    }

    /// Tells the engine that a connection is closed, as it has requested.
    pub(crate) fn backend_closed(&mut self, node: usize, life: u64, backend: BackendId) {
        let proxy = &self.proxies[self.nodes[node].proxy];
        if proxy.life != life || !proxy.alive {
            return;
        }
        if proxy.frozen {
            return self.at(self.now + 1_000, Event::BackendClosed { node, life, backend });
        }
        self.engine(node).on_backend_closed(backend, "closed");
    }

    pub(crate) fn backend_event(&mut self, node: usize, backend: BackendId, what: Backend<'_>) {
        match what {
            Backend::Open => self.engine(node).on_backend_open(backend),
            Backend::Bytes(bytes) => self.engine(node).on_backend_bytes(backend, bytes),
            Backend::Lost => {
                self.nodes[node].wires.remove(&backend);
                self.engine(node).on_backend_closed(backend, "Connection reset by peer");
            }
        }
    }

    /// Whether a connection is the current one of a process's backend.
    pub(crate) fn is_backends(
        &self,
        wire: usize,
        node: usize,
        life: u64,
        backend: BackendId,
    ) -> bool {
        self.proxies[self.nodes[node].proxy].life == life
            && self.nodes[node].wires.get(&backend) == Some(&wire)
    }
}

impl Drive for World {
    fn with_engine<T>(&mut self, node: usize, work: impl FnOnce(&mut Engine) -> T) -> Option<T> {
        Some(work(&mut self.nodes[node].engine))
    }

    fn on_connect(&mut self, node: usize, backend: BackendId, address: &str) -> Result<(), String> {
        let (server, refused) = self.server_at(address);
        let life = self.proxies[self.nodes[node].proxy].life;
        let near = Near::Backend { node, life, backend };
        let wire = self.connect(Wire { refused, ..Wire::new(server, near) });
        if self.nodes[node].wires.insert(backend, wire).is_some() {
            return Err(format!("backend {backend} connects twice"));
        }
        Ok(())
    }

    fn on_close_backend(&mut self, node: usize, backend: BackendId) -> Result<(), String> {
        if let Some(wire) = self.nodes[node].wires.remove(&backend) {
            self.close(wire);
            let life = self.proxies[self.nodes[node].proxy].life;
            self.soon(10, Event::BackendClosed { node, life, backend });
        }
        Ok(())
    }

    fn on_close_client(&mut self, node: usize, session: SessionId) -> Result<(), String> {
        if let Some(client) = self.nodes[node].sessions.remove(&session) {
            self.engine(node).on_client_closed(session);
            self.session_over(client);
        }
        Ok(())
    }

    fn on_pause(&mut self, node: usize, session: SessionId, paused: bool) {
        if let Some(client) = self.nodes[node].sessions.get(&session).copied() {
            self.clients[client].paused = paused;
            if !paused {
                self.wake_to_proxy(client);
            }
        }
    }

    fn on_settled(&mut self, node: usize, epoch: u64) -> Result<(), String> {
        self.nodes[node].settled = epoch;
        self.acknowledge_settled(self.nodes[node].proxy);
        Ok(())
    }

    fn send_to_client(&mut self, node: usize, session: SessionId, bytes: &[u8]) {
        // The engine may go on when it hears that these are sent.
        self.begin_turn(node);
        if let Some(client) = self.nodes[node].sessions.get(&session).copied() {
            self.clients[client].from_proxy.extend_from_slice(bytes);
            self.wake_from_proxy(client);
        }
    }

    fn send_to_server(&mut self, node: usize, backend: BackendId, bytes: &[u8]) {
        self.begin_turn(node);
        if let Some(wire) = self.nodes[node].wires.get(&backend).copied() {
            self.send(wire, bytes);
        }
    }
}

/// An event on a backend's connection.
pub(crate) enum Backend<'a> {
    Open,
    Bytes(&'a [u8]),
    Lost,
}
