//! One run: engines, the model of the driver around them, servers, clients, and virtual time.
//!
//! Everything happens in events. Events at the same time belong to one turn of each engine. The
//! driver model ([`crate::driver`]) fulfils its contract with the engine, but is otherwise as
//! hostile as possible.

use crate::client::Client;
use crate::faults::FAILOVER_US_MAX;
use crate::ledger::{Checked, Ledger};
use crate::operator::Operator;
use crate::plan::{Bug, Mode, Plan};
use crate::script::Script;
use crate::server::{Conn, Server, Store};
use crate::waits::Waits;
use codis_dataplane::drive::Drive;
use codis_dataplane::engine::Engine;
use codis_dataplane::ids::{BackendId, SessionId, fuse};
use codis_dataplane::shard::{Connections, Fault, Guarded};
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// More events than any run needs. A run with this many is in an endless loop.
const EVENTS_MAX: usize = 3_000_000;
/// How long a topology may take to reach a proxy that is cut off from the group. The proxy may
/// reconnect to a server in the meantime.
const CUT_OFF_US_MAX: u64 = 300_000;
/// How long engines may take to drain, in microseconds.
const DRAIN_US: u64 = 10_000_000;
/// How long everything may take to be answered after the last fault, in microseconds.
const HEALED_US_MAX: u64 = 200_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Event {
    ClientOpens(usize),
    ClientWrites(usize),
    ClientReads(usize),
    ClientResets(usize),
    ReadClient(usize),
    SendClient(usize),
    CloseClient(usize),
    Connected(usize),
    ReadServer(usize),
    SendServer(usize),
    CloseServer(usize),
    ServerReads(usize),
    ServerAnswers(usize),
    Fault,
    Recover(usize),
    MasterDies(usize),
    Lock(usize),
    Promote(usize),
    Kill,
    Panic(usize),
    Resolved(usize, BackendId, usize),
    Change,
    Fence,
    Install(usize, usize),
    Answer(usize),
    WaitEnds(usize, u64),
}

/// A query that the control thread has not answered yet.
pub(crate) struct Question {
    pub(crate) node: usize,
    pub(crate) session: SessionId,
    pub(crate) sequence: u32,
    pub(crate) reply: Vec<u8>,
}

/// An engine, with the state of its driver.
pub(crate) struct Node {
    pub(crate) engine: Guarded,
    pub(crate) connections: Connections,
    pub(crate) epoch: u64,
    /// The newest epoch that the engine has reported as settled.
    pub(crate) settled: u64,
    touched: bool,
    /// After this many lookups of sessions and backends, the engine panics; 0 disables this.
    fuse: u32,
    /// The engine has panicked in this turn.
    faulted: bool,
    /// The engine has restarted, and has not reported its epoch as settled yet.
    pub(crate) is_new: bool,
}

pub(crate) struct World {
    pub(crate) plan: Plan,
    pub(crate) rng: fastrand::Rng,
    pub(crate) now: u64,
    events: BinaryHeap<Reverse<(u64, u64, Event)>>,
    scheduled: u64,
    handled: usize,
    pub(crate) nodes: Vec<Node>,
    pub(crate) clients: Vec<Client>,
    pub(crate) conns: Vec<Conn>,
    pub(crate) servers: Vec<Server>,
    pub(crate) stores: Vec<Store>,
    pub(crate) waits: Waits,
    /// By dataset: the fence on its servers; 0 for none.
    pub(crate) fences: Vec<u64>,
    pub(crate) ledger: Ledger,
    operator: Operator,
    pub(crate) questions: Vec<Option<Question>>,
    /// Sessions that the proxy closed before it had sent all replies.
    pub(crate) abrupt: u64,
    pub(crate) healed: bool,
    pub(crate) draining: bool,
    /// How often an engine has restarted.
    pub(crate) restarts: usize,
    hopeless: bool,
    /// An engine has panicked without an injected fault.
    unplanned: bool,
    /// The data that an injected bug needs to remember.
    pub(crate) stash: Option<(usize, Vec<u8>)>,
    /// A hash over all events, to compare runs.
    trace: u64,
}

/// The results of a run.
pub(crate) struct Outcome {
    /// By client: all bytes that it has received.
    pub(crate) received: Vec<Vec<u8>>,
    pub(crate) trace: u64,
    pub(crate) replies: usize,
    /// Requests that were sent again.
    pub(crate) resent: u64,
    /// Bytes of replies that the engines have not seen.
    pub(crate) spliced: u64,
    /// The same for requests.
    pub(crate) relayed: u64,
}

/// Runs one seed.
pub(crate) fn run(seed: u64, mode: Mode, bug: Bug) -> Checked<Outcome> {
    let mut world = World::new(Plan::new(seed, mode, bug));
    if let Err(why) = world.live() {
        if codis_testbed::is_single_seed() {
            println!("{}", world.story());
        }
        return Err(why);
    }
    Ok(Outcome {
        received: world
            .clients
            .iter_mut()
            .map(|client| client.received.take().unwrap_or_default())
            .collect(),
        trace: world.trace,
        resent: world.nodes.iter().map(|node| node.engine.stats().metrics.requests_resent).sum(),
        spliced: world.nodes.iter().map(|it| it.engine.stats().metrics.reply_bytes_spliced).sum(),
        relayed: world.nodes.iter().map(|it| it.engine.stats().metrics.request_bytes_spliced).sum(),
        replies: world.clients.iter().map(|client| client.replies).sum(),
    })
}

impl World {
    fn new(plan: Plan) -> Self {
        let mut rng = fastrand::Rng::with_seed(plan.seed);
        let datasets: Vec<Vec<String>> = (0..plan.datasets)
            .map(|dataset| (0..=plan.replicas).map(|i| format!("s{dataset}r{i}")).collect())
            .collect();
        let servers = datasets.iter().enumerate().flat_map(|(dataset, addresses)| {
            addresses.iter().map(move |address| Server {
                dataset,
                address: address.clone(),
                down: false,
                hangs: false,
                frozen: false,
                refuses: false,
                full: false,
                kills: false,
                faulty: false,
            })
        });
        let servers: Vec<Server> = servers.collect();
        let nodes = (0..plan.nodes).map(|shard| Node {
            engine: Guarded::new(
                Engine::new(
                    plan.settings.clone(),
                    shard,
                    1_700_000_000_000_000,
                    plan.seed ^ shard as u64,
                ),
                shard,
            ),
            connections: Connections::default(),
            epoch: 0,
            settled: 0,
            touched: false,
            fuse: 0,
            faulted: false,
            is_new: false,
        });
        let nodes = nodes.collect();
        let names: Vec<String> = (0..plan.names).map(|i| format!("k{i}")).collect();
        let keep = plan.calm;
        let clients = (0..plan.clients).map(|client| {
            let window = [1, 5, usize::MAX][rng.usize(..3)];
            Client::new(
                rng.usize(..plan.nodes),
                Script::new(client, &plan),
                plan.socket_bytes,
                window,
                keep,
            )
        });
        let clients: Vec<Client> = clients.collect();
        let mut ledger = Ledger::default();
        ledger.write_acks = plan.write_acks.replicas > 0;
        ledger.replicas_read = plan.replicas > 0 && !plan.settings.config.backend_primary_only;
        ledger.awaits_failovers = plan.settings.failover_wait_us > 0;
        ledger.hides_failovers = plan.failovers > 0;
        ledger.addresses = servers.iter().map(|server| server.address.clone()).collect();
        ledger.asked.resize_with(plan.clients, Vec::new);
        ledger.transactions.resize_with(plan.clients, Vec::new);
        Self {
            stores: (0..plan.datasets).map(|_| Store::default()).collect(),
            waits: Waits::default(),
            fences: vec![0; plan.datasets],
            operator: Operator::new(datasets, &names, &plan),
            plan,
            rng,
            now: 0,
            events: BinaryHeap::new(),
            scheduled: 0,
            handled: 0,
            nodes,
            clients,
            conns: Vec::new(),
            servers,
            ledger,
            questions: Vec::new(),
            abrupt: 0,
            healed: false,
            draining: false,
            restarts: 0,
            hopeless: false,
            unplanned: false,
            stash: None,
            trace: 0,
        }
    }

    /// Schedules an event up to `delay_us` from now.
    pub(crate) fn soon(&mut self, delay_us: u64, event: Event) {
        let delay = if delay_us == 0 { 0 } else { self.rng.u64(0..=delay_us) };
        self.at(self.now + delay, event);
    }

    pub(crate) fn at(&mut self, time: u64, event: Event) {
        let time = time.max(self.now).next_multiple_of(self.plan.quantum_us);
        self.scheduled += 1;
        self.events.push(Reverse((time, self.scheduled, event)));
    }

    /// Runs from the first connection until nothing is left of any.
    fn live(&mut self) -> Checked {
        self.ledger
            .topologies
            .push(std::sync::Arc::new(codis_dataplane::topology::Topology::offline()));
        self.publish();
        for client in 0..self.clients.len() {
            let spread = if self.plan.calm { 0 } else { self.plan.chaos_us / 4 };
            self.soon(spread, Event::ClientOpens(client));
        }
        for _ in 0..self.plan.server_faults {
            let at = self.rng.u64(..self.plan.chaos_us);
            self.at(at, Event::Fault);
        }
        for dataset in 0..self.plan.failovers {
            let at = self.rng.u64(..self.plan.chaos_us / 2);
            self.at(at, Event::MasterDies(dataset));
        }
        for _ in 0..self.plan.topology_changes {
            let at = self.rng.u64(..self.plan.chaos_us);
            self.at(at, Event::Change);
        }
        for _ in 0..self.plan.fences {
            let at = self.rng.u64(..self.plan.chaos_us);
            self.at(at, Event::Fence);
        }
        for _ in 0..self.plan.kills {
            let at = self.rng.u64(..self.plan.chaos_us);
            self.at(at, Event::Kill);
        }
        for _ in 0..self.plan.resets {
            let (at, client) =
                (self.rng.u64(..self.plan.chaos_us), self.rng.usize(..self.clients.len()));
            self.at(at, Event::ClientResets(client));
        }
        for _ in 0..self.plan.panics {
            let (at, node) =
                (self.rng.u64(..self.plan.chaos_us), self.rng.usize(..self.nodes.len()));
            self.at(at, Event::Panic(node));
        }
        let failover_us = if self.plan.failovers > 0 { FAILOVER_US_MAX } else { 0 };
        self.run_until(self.plan.chaos_us + failover_us, |_| false)?;
        self.heal();
        let end = self.now + HEALED_US_MAX;
        self.run_until(end, |world| world.clients.iter().all(Client::is_quiet))?;
        if let Some(why) = self.why_not_quiet() {
            return Err(why);
        }
        self.leave();
        let end = self.now + HEALED_US_MAX;
        self.run_until(end, |world| world.clients.iter().all(|client| client.session.is_none()))?;
        let nothing = self.operator.nothing();
        self.install_on_all_shards(nothing);
        let end = self.now + HEALED_US_MAX;
        self.run_until(end, |world| {
            world
                .nodes
                .iter()
                .all(|node| node.engine.sessions() == 0 && node.engine.backends() == 0)
        })?;
        self.check_end()
    }

    fn run_until(&mut self, end: u64, done: impl Fn(&Self) -> bool) -> Checked {
        while !done(self) {
            let event = self.events.peek().map_or(u64::MAX, |Reverse((at, _, _))| *at);
            let deadline = self.nodes.iter().filter_map(|node| node.engine.next_deadline()).min();
            let next = event.min(deadline.unwrap_or(u64::MAX)).max(self.now);
            if next > end {
                self.now = self.now.max(end);
                return Ok(());
            }
            self.now = next;
            self.turn()?;
        }
        Ok(())
    }

    fn turn(&mut self) -> Checked {
        self.handled += 1;
        for node in 0..self.nodes.len() {
            self.nodes[node].engine.set_now(self.now);
            let due = self.nodes[node].engine.next_deadline();
            if due.is_some_and(|deadline| deadline <= self.now) {
                self.work(node, None, |engine, _| engine.on_tick());
            }
        }
        // Events caused by this turn belong to the next one, even at the same time.
        let last = self.scheduled;
        while let Some(&Reverse((at, number, event))) = self.events.peek() {
            if at > self.now || number > last {
                break;
            }
            self.events.pop();
            self.handled += 1;
            self.trace = (self.trace ^ at ^ (self.handled as u64)).wrapping_mul(0x100_0000_01b3);
            self.handle(event)?;
        }
        if self.handled > EVENTS_MAX {
            return Err("the run does not end".into());
        }
        for node in 0..self.nodes.len() {
            if std::mem::take(&mut self.nodes[node].touched) {
                self.finish_turn(node)?;
            }
        }
        Ok(())
    }

    /// Runs a piece of work in an engine, as a shard does. It may trigger the planned panic.
    /// `client` is the session of the event.
    pub(crate) fn work<T>(
        &mut self,
        node: usize,
        client: Option<SessionId>,
        work: impl FnOnce(&mut Engine, &mut Connections) -> T,
    ) -> Option<T> {
        let Node { engine, connections, touched, fuse: left, .. } = &mut self.nodes[node];
        *touched = true;
        let lit = std::mem::take(left);
        fuse::light(lit);
        let done = engine.run(client, |engine| work(engine, connections));
        *left = fuse::put_out();
        if done.is_none() {
            self.unplanned |= lit == 0 || self.nodes[node].fuse > 0;
            self.after_fault(node);
        }
        done
    }

    /// Tells an engine something that it must not miss, and repeats it after a panic.
    pub(crate) fn insist<T>(
        &mut self,
        node: usize,
        work: impl Fn(&mut Engine, &mut Connections) -> T,
    ) -> Option<T> {
        self.work(node, None, &work).or_else(|| self.work(node, None, &work))
    }

    /// Handles a panic of an engine, as a shard does.
    fn after_fault(&mut self, node: usize) {
        self.nodes[node].faulted = true;
        // All requests in flight have failed.
        self.servers.iter_mut().for_each(|server| server.faulty = true);
        match self.nodes[node].engine.take_fault() {
            None | Some(Fault::Contained) => {}
            Some(Fault::Restarted) => {
                self.restarts += 1;
                self.nodes[node].is_new = true;
                for token in self.nodes[node].connections.abandon() {
                    self.close_socket(token);
                }
            }
            Some(Fault::Hopeless) => self.hopeless = true,
        }
    }

    fn finish_turn(&mut self, node: usize) -> Checked {
        loop {
            self.nodes[node].faulted = false;
            if self.carry_out(node)? {
                continue;
            }
            self.send_output(node);
            if self.hopeless {
                return Err("an engine fails again and again".into());
            }
            if self.unplanned {
                return Err("an engine has panicked; its words are above".into());
            }
            if !self.nodes[node].faulted {
                break;
            }
        }
        self.nodes[node].touched = false;
        if self.rng.u8(..8) == 0 {
            self.audit(node)?;
        }
        Ok(())
    }

    /// Checks the engine's invariants, and that it does not wait too long for a silent server.
    pub(crate) fn audit(&mut self, node: usize) -> Checked {
        let audit = self.nodes[node].engine.audit()?;
        let here = |question: &&Question| {
            question.node == node && self.client_of(node, question.session).is_some()
        };
        let questions = self.questions.iter().flatten().filter(here).count();
        // An answer that caused a panic is no longer expected, and its session is being closed.
        if self.plan.panics == 0 && audit.questions != questions {
            return Err(format!("{} questions are open, {questions} were asked", audit.questions));
        }
        self.audit_silence(node)
    }

    pub(crate) fn handle(&mut self, event: Event) -> Checked {
        match event {
            Event::ClientOpens(client) => self.client_opens(client),
            Event::ClientWrites(client) => self.client_writes(client),
            Event::ClientReads(client) => return self.client_reads(client),
            Event::ClientResets(client) => self.client_resets(client),
            Event::ReadClient(client) => self.read_client(client),
            Event::SendClient(client) => self.send_client(client),
            Event::CloseClient(client) => self.close_client(client),
            Event::Connected(conn) => self.connected(conn),
            Event::ReadServer(conn) => self.read_server(conn),
            Event::SendServer(conn) => self.send_server(conn),
            Event::CloseServer(conn) => self.close_server(conn),
            Event::ServerReads(conn) => return self.server_reads(conn),
            Event::ServerAnswers(conn) => self.server_answers(conn),
            Event::Fault => self.fault(),
            Event::Recover(server) => self.recover(server),
            Event::MasterDies(dataset) => self.kill_master(dataset),
            Event::Lock(dataset) => {
                self.operator.lock(dataset, true);
                self.publish();
            }
            Event::Promote(dataset) => {
                self.operator.promote(dataset);
                self.publish();
            }
            Event::Kill => self.kill(),
            Event::Panic(node) => self.nodes[node].fuse = self.rng.u32(1..300),
            Event::Resolved(node, backend, server) => self.resolved(node, backend, server),
            Event::Change => self.change(),
            Event::Fence => self.raise_fence(),
            Event::Install(node, epoch) => self.install(node, epoch),
            Event::Answer(question) => self.answer(question),
            Event::WaitEnds(conn, serial) => self.wait_ends(conn, serial),
        }
        Ok(())
    }

    /// Creates a topology, and sends it to every engine.
    fn publish(&mut self) {
        let topology = self.operator.publish();
        self.install_on_all_shards(topology);
    }

    fn install_on_all_shards(
        &mut self,
        topology: std::sync::Arc<codis_dataplane::topology::Topology>,
    ) {
        let epoch = topology.epoch as usize;
        assert_eq!(self.ledger.topologies.len(), epoch, "epochs follow each other");
        self.ledger.topologies.push(topology);
        for node in 0..self.nodes.len() {
            let delay = if epoch == 1 { 0 } else { self.plan.delay_us };
            let cut_off = epoch > 1 && self.plan.fences > 0 && self.rng.u8(..3) == 0;
            let delay = if cut_off { CUT_OFF_US_MAX } else { delay };
            self.soon(delay, Event::Install(node, epoch));
        }
    }

    fn install(&mut self, node: usize, epoch: usize) {
        let topology = std::sync::Arc::clone(&self.ledger.topologies[epoch]);
        self.insist(node, |engine, _| engine.on_topology(&topology));
        self.nodes[node].epoch = self.nodes[node].epoch.max(epoch as u64);
    }

    /// Acts like CLIENT KILL.
    fn kill(&mut self) {
        let client = self.rng.usize(..self.clients.len());
        if let Some(session) = self.clients[client].session {
            let node = self.clients[client].node;
            self.work(node, Some(session), |engine, _| engine.kill(session));
        }
    }

    fn change(&mut self) {
        self.operator.change(&mut self.rng);
        self.publish();
        if self.plan.fences > 0 && self.rng.bool() {
            self.soon(self.plan.delay_us, Event::Fence);
        }
    }

    /// Ends all faults, and makes all clients read.
    fn heal(&mut self) {
        self.healed = true;
        for server in 0..self.servers.len() {
            self.recover(server);
        }
        self.operator.heal();
        self.publish();
        for client in 0..self.clients.len() {
            if !self.clients[client].hearing {
                self.clients[client].hearing = true;
                self.soon(self.plan.delay_us, Event::ClientReads(client));
            }
        }
        if self.plan.drain {
            self.draining = true;
            for node in 0..self.nodes.len() {
                self.insist(node, |engine, _| engine.drain(DRAIN_US));
            }
        }
    }

    /// Lets all remaining clients close their sending side.
    fn leave(&mut self) {
        for client in 0..self.clients.len() {
            if self.clients[client].session.is_some() {
                self.clients[client].to_proxy.ended = true;
                self.wake_client_reading(client);
            }
        }
    }
}
