//! One run: its components, virtual time, and the delivery of events.

use crate::clients::Client;
use crate::group::{Group, SharedGroup, UNIX_MS_AT_START};
use crate::history::Histories;
use crate::leader::queue::SharedQueue;
use crate::leader::{Leader, Lines};
use crate::old_copies::OldCopies;
use crate::plan::Plan;
use crate::proxies::{Backend, Node, Proxy};
use crate::readers::Added;
use crate::server::lua::Scripts;
use crate::server::{Near, Server, Wire};
use codis_dataplane::ids::BackendId;
use codis_dataplane::topology::Topology;
use codis_proto::meta::v1::command::Change;
use codis_simulation::data::DbKey;
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::sync::Arc;

/// More events than any run needs. A run with this many is in an endless loop.
const EVENTS_MAX: usize = 2_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Event {
    // Servers and their connections.
    Serve(usize),
    Connected(usize),
    Opened(usize),
    Arrive(usize),
    Return(usize),
    Waited { server: usize, run: u64, wire: usize, follows: bool },
    WaitLate { server: usize, run: u64, wire: usize, serial: u64 },
    SendSnapshot(usize),
    // Proxies.
    Tick(usize),
    BackendClosed { node: usize, life: u64, backend: BackendId },
    Topology { proxy: usize, life: u64, epoch: u64 },
    Register { proxy: usize, life: u64 },
    Ack { proxy: usize, life: u64, epoch: u64 },
    // Clients.
    ClientTurn(usize),
    ToProxy(usize),
    FromProxy(usize),
    // Leaders.
    LeaderTurn(usize),
    Wake(usize, u64),
    Look(usize, u64),
    Step(usize, u64),
    AskLate(u64, u64),
    // Faults and operators' actions.
    Fault,
    ThawServer { server: usize, run: u64 },
    StartServer(usize),
    Promote { server: usize, epoch: u64 },
    Relieve(usize),
    Snapshot(usize),
    Lose(usize),
    ThawProxy { proxy: usize, life: u64 },
    StartProxy(usize),
    ThawLeader(usize),
    DropLeader(usize),
    Operate,
}

pub(crate) struct World {
    pub(crate) plan: Plan,
    pub(crate) rng: fastrand::Rng,
    pub(crate) now: u64,
    events: BinaryHeap<Reverse<(u64, u64, Event)>>,
    scheduled: u64,
    pub(crate) handled: usize,
    serial: u64,
    failure: Option<String>,
    pub(crate) healed: bool,
    pub(crate) servers: Vec<Server>,
    pub(crate) wires: Vec<Wire>,
    pub(crate) scripts: Scripts,
    pub(crate) group: SharedGroup,
    pub(crate) topologies: BTreeMap<u64, Arc<Topology>>,
    pub(crate) queue: SharedQueue,
    pub(crate) leaders: Vec<Leader>,
    pub(crate) lines: Lines,
    pub(crate) steps: BTreeMap<u64, (Change, u64)>,
    pub(crate) beyond: BTreeMap<u64, (usize, u64)>,
    pub(crate) proxies: Vec<Proxy>,
    pub(crate) nodes: Vec<Node>,
    pub(crate) clients: Vec<Client>,
    pub(crate) histories: Histories,
    pub(crate) old_copies: OldCopies,
    pub(crate) added: Added,
    /// By server: the keys of requests that were executed after their proxies had abandoned them.
    pub(crate) late: BTreeSet<(usize, DbKey)>,
    /// How often placement rules have changed.
    pub(crate) placed: u64,
    /// How many elements were popped by requests whose lists were on several servers.
    pub(crate) spread: u64,
    /// A hash over all events, to compare runs.
    pub(crate) trace: u64,
    /// A log of all events, to analyse a failure.
    pub(crate) story: Option<Vec<String>>,
}

impl World {
    pub(crate) fn new(plan: Plan) -> Self {
        let servers = (0..plan.groups).map(|number| {
            let mut server = Server::new(&format!("10.0.0.{}:6379", number + 1), number as u32 + 1);
            server.replica = plan.replicas.then(Default::default);
            server
        });
        let clients = (0..plan.all_clients()).map(|number| Client::new(number, &plan));
        let mut histories = Histories::default();
        plan.pairs.iter().for_each(|(first, second)| histories.pair(first, second));
        Self {
            rng: fastrand::Rng::with_seed(plan.seed),
            now: 0,
            events: BinaryHeap::new(),
            scheduled: 0,
            handled: 0,
            serial: 0,
            failure: None,
            healed: false,
            servers: servers.collect(),
            wires: Vec::new(),
            scripts: Scripts::new(),
            group: Arc::new(Mutex::new(Group::new())),
            topologies: BTreeMap::new(),
            queue: SharedQueue::default(),
            leaders: Vec::new(),
            lines: Lines::new(),
            steps: BTreeMap::new(),
            beyond: BTreeMap::new(),
            proxies: (0..plan.all_proxies()).map(Proxy::new).collect(),
            nodes: Vec::new(),
            clients: clients.collect(),
            histories,
            old_copies: OldCopies::new(),
            added: Added::new(),
            late: BTreeSet::new(),
            placed: 0,
            spread: 0,
            trace: 0,
            story: codis_testbed::is_single_seed().then(Vec::new),
            plan,
        }
    }

    /// Marks the run as failed.
    pub(crate) fn fail(&mut self, why: String) {
        self.failure.get_or_insert(why);
    }

    /// Adds an entry to the log of events.
    pub(crate) fn tell(&mut self, what: impl FnOnce() -> String) {
        let now = self.now;
        if let Some(story) = &mut self.story {
            story.push(format!("{now:>9} {}", what()));
        }
    }

    pub(crate) fn now_ms(&self) -> u64 {
        UNIX_MS_AT_START + self.now / 1000
    }

    pub(crate) fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    /// Schedules an event up to `delay_us` from now.
    pub(crate) fn soon(&mut self, delay_us: u64, event: Event) {
        let delay = self.rng.u64(0..=delay_us);
        self.at(self.now + delay, event);
    }

    pub(crate) fn at(&mut self, time: u64, event: Event) {
        self.scheduled += 1;
        self.events.push(Reverse((time.max(self.now), self.scheduled, event)));
    }

    /// How many of the available bytes are transferred at once.
    pub(crate) fn chunk(&mut self, available: usize) -> usize {
        if !self.plan.cut || available <= 1 || self.rng.bool() {
            return available;
        }
        self.rng.usize(1..=available)
    }

    pub(crate) fn find_server(&self, address: &str) -> Option<usize> {
        self.servers.iter().position(|server| server.address == *address)
    }

    /// The server with this address, and whether a failover has taken the address from it.
    pub(crate) fn server_at(&self, address: &str) -> (usize, bool) {
        let former = || self.servers.iter().position(|server| server.spare == *address);
        match self.find_server(address) {
            Some(server) => (server, false),
            None => {
                (former().unwrap_or_else(|| panic!("{address} is the address of no server")), true)
            }
        }
    }

    /// Runs until `done`, or until the time `end`.
    pub(crate) fn run_until(
        &mut self,
        end: u64,
        done: impl Fn(&Self) -> bool,
    ) -> Result<(), String> {
        while !done(self) {
            let Some(&Reverse((at, _, _))) = self.events.peek() else { break };
            if at > end {
                break;
            }
            self.now = at;
            self.group.lock().tick(at);
            // Servers also expire keys without a request.
            while let Some(&Reverse((due, number, event))) = self.events.peek() {
                if due > self.now {
                    break;
                }
                self.events.pop();
                self.handled += 1;
                self.trace = (self.trace ^ due ^ number).wrapping_mul(0x100_0000_01b3);
                self.handle(event);
                self.finish_turns()?;
                if let Some(why) = self.failure.take() {
                    return Err(why);
                }
            }
            if self.handled > EVENTS_MAX {
                return Err("the run does not end".into());
            }
        }
        Ok(())
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Serve(server) => self.serve(server),
            Event::Connected(wire) => self.connected(wire),
            Event::Opened(wire) => self.opened(wire),
            Event::Arrive(wire) => self.arrive(wire),
            Event::Return(wire) => self.come_back(wire),
            Event::Waited { server, run, wire, follows } => self.waited(server, run, wire, follows),
            Event::SendSnapshot(wire) => self.send_snapshot(wire),
            Event::WaitLate { server, run, wire, serial } => {
                self.wait_late(server, run, wire, serial)
            }
            Event::Tick(node) => self.tick(node),
            Event::BackendClosed { node, life, backend } => {
                self.backend_closed(node, life, backend)
            }
            Event::Topology { proxy, life, epoch } => self.topology_comes(proxy, life, epoch),
            Event::Register { proxy, life } => self.register(proxy, life),
            Event::Ack { proxy, life, epoch } => self.ack_arrives(proxy, life, epoch),
            Event::ClientTurn(client) => self.client_turn(client),
            Event::ToProxy(client) => self.reach_proxy(client),
            Event::FromProxy(client) => self.receive_from_proxy(client),
            Event::LeaderTurn(leader) => self.leader_turn(leader),
            Event::Wake(_, id) => self.wake_leader(id),
            Event::Look(leader, id) => self.look_at_group(leader, id),
            Event::Step(leader, id) => self.step(leader, id),
            Event::AskLate(call, id) => self.ask_late(call, id),
            Event::Fault => self.fault(),
            Event::ThawServer { server, run } => self.thaw_server(server, run),
            Event::StartServer(server) => self.start_server(server),
            Event::Promote { server, epoch } => self.promote(server, epoch),
            Event::Relieve(server) => self.servers[server].full = false,
            Event::Snapshot(server) => self.take_snapshot(server),
            Event::Lose(_) if self.healed => {}
            Event::Lose(server) => self.lose_data(server, 0),
            Event::ThawProxy { proxy, life } => self.thaw_proxy(proxy, life),
            Event::StartProxy(proxy) => self.start_proxy(proxy),
            Event::ThawLeader(leader) => self.thaw_leader(leader),
            Event::DropLeader(leader) => self.drop_leader(leader),
            Event::Operate => self.operate(),
        }
    }

    // Events for the client ends of connections.

    pub(crate) fn near_is_frozen(&self, wire: usize) -> bool {
        match self.wires[wire].near {
            Near::Backend { node, life, .. } => {
                let proxy = &self.proxies[self.nodes[node].proxy];
                proxy.life == life && proxy.frozen
            }
            // Data for a leader waits in the answers to its orders.
            Near::Leader { .. } => false,
        }
    }

    /// Tells the owner of a connection that it is open.
    fn opened(&mut self, wire: usize) {
        if self.wires[wire].over {
            return;
        }
        if self.near_is_frozen(wire) {
            return self.at(self.now + 1_000, Event::Opened(wire));
        }
        match self.wires[wire].near {
            Near::Backend { node, life, backend } => {
                if self.is_backends(wire, node, life, backend) {
                    self.backend_event(node, backend, Backend::Open);
                }
            }
            Near::Leader { call } => self.line_connected(call),
        }
    }

    pub(crate) fn near_bytes(&mut self, wire: usize, bytes: &[u8]) {
        match self.wires[wire].near {
            Near::Backend { node, life, backend } => {
                if self.is_backends(wire, node, life, backend) {
                    self.backend_event(node, backend, Backend::Bytes(bytes));
                }
            }
            Near::Leader { call } => self.line_bytes(call, bytes),
        }
    }

    pub(crate) fn near_lost(&mut self, wire: usize) {
        match self.wires[wire].near {
            Near::Backend { node, life, backend } => {
                if self.is_backends(wire, node, life, backend) {
                    self.backend_event(node, backend, Backend::Lost);
                }
            }
            Near::Leader { call } => self.line_lost(call),
        }
    }
}
