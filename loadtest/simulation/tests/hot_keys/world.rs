//! One run: two engines with a model of their driver, two servers, clients, and faults.

use crate::server::{Conn, Servers};
use codis_dataplane::config::ProxyConfig;
use codis_dataplane::drive::Drive;
use codis_dataplane::engine::{Engine, HotKeySettings, Settings};
use codis_dataplane::ids::{BackendId, SessionId};
use codis_dataplane::resp::reply::{Scan, Scanner};
use codis_dataplane::resp::write;
use codis_dataplane::slots::{SLOT_COUNT, slot};
use codis_dataplane::topology::{Group, GroupIndex, Slot, SlotState, Topology, WriteAcks};
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::sync::Arc;

/// The maximum age of a cached reply.
const STALE_US: u64 = 5_000;
/// Until then, clients only read, so that the keys become hot.
const CALM_US: u64 = 1_050_000;
const END_US: u64 = 1_400_000;
const KEYS: [&str; 3] = ["a", "b", "c"];
const ADDRESSES: [&str; 2] = ["server:0", "server:1"];

/// Bytes on their way, with their time of arrival.
type Line = VecDeque<(u64, Vec<u8>)>;

/// How late messages are with [`Bug::ReportedLate`].
const LATE_US: u64 = 20_000;

/// A broken promise.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Bug {
    None,
    /// Servers do not report some changes.
    ChangesNotReported,
    /// Servers report that keys do not expire.
    KeysNeverExpire,
    /// The cache uses replies for longer than it should.
    TooLong,
    /// Messages about changes come after replies with newer data.
    ReportedLate,
}

impl Bug {
    pub(crate) const ALL: [Self; 4] =
        [Self::ChangesNotReported, Self::KeysNeverExpire, Self::TooLong, Self::ReportedLate];
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Open(usize),
    Act(usize),
    Request(usize),
    Reply(usize),
    Opened(usize),
    ToServer(usize),
    ToProxy(usize),
    Install(usize, u64),
    Fault,
    Tick,
}

/// What a client expects next.
enum Expected {
    Read { keys: Vec<&'static str>, sent_us: u64 },
    Write { key: &'static str, value: u64 },
    Other,
}

struct Client {
    node: usize,
    session: SessionId,
    open: bool,
    paused: bool,
    to_proxy: Line,
    to_client: Line,
    scanner: Scanner,
    partial: Vec<u8>,
    expected: VecDeque<Expected>,
}

struct Node {
    engine: Engine,
    settled: u64,
}

/// A move of a slot to the other server, in two topologies.
struct Move {
    slot: usize,
    epoch: u64,
}

struct World {
    rng: fastrand::Rng,
    bug: Bug,
    now: u64,
    events: BinaryHeap<Reverse<(u64, u64, Event)>>,
    scheduled: u64,
    nodes: Vec<Node>,
    clients: Vec<Client>,
    conns: Vec<Conn>,
    servers: Servers,
    topologies: Vec<Arc<Topology>>,
    moving: Option<Move>,
    values: u64,
    reads: u64,
    tells: bool,
}

/// Runs a seed. Returns how many reads were checked, and how many requests the cache has answered.
pub(crate) fn run(seed: u64, bug: Bug) -> Result<[u64; 2], String> {
    let mut world = World::new(seed, bug);
    while let Some(Reverse((at, _, event))) = world.events.pop() {
        if at > END_US {
            break;
        }
        world.now = at;
        world.handle(event)?;
    }
    let hits = world.nodes.iter().map(|node| node.engine.stats().metrics.hot_key_hits).sum();
    Ok([world.reads, hits])
}

impl Drive for World {
    fn with_engine<T>(&mut self, node: usize, work: impl FnOnce(&mut Engine) -> T) -> Option<T> {
        Some(work(&mut self.nodes[node].engine))
    }

    fn on_connect(&mut self, node: usize, backend: BackendId, address: &str) -> Result<(), String> {
        let server = ADDRESSES.iter().position(|known| *known == address);
        self.conns.push(Conn::new(node, backend, server.expect("a server")));
        self.soon(100, Event::Opened(self.conns.len() - 1));
        Ok(())
    }

    fn on_close_backend(&mut self, node: usize, backend: BackendId) -> Result<(), String> {
        if let Some(conn) = self.conn_of(node, backend) {
            self.conns[conn].open = false;
        }
        self.nodes[node].engine.on_backend_closed(backend, "closed");
        Ok(())
    }

    /// The proxy has lost the rest of a reply.
    fn on_close_client(&mut self, node: usize, session: SessionId) -> Result<(), String> {
        if let Some(client) = self.client_of(node, session) {
            self.clients[client].open = false;
            self.soon(1_000, Event::Open(node));
        }
        self.nodes[node].engine.on_client_closed(session);
        Ok(())
    }

    fn on_pause(&mut self, node: usize, session: SessionId, paused: bool) {
        if let Some(client) = self.client_of(node, session) {
            self.clients[client].paused = paused;
            self.soon(5, Event::Request(client));
        }
    }

    fn on_settled(&mut self, node: usize, epoch: u64) -> Result<(), String> {
        self.nodes[node].settled = epoch;
        self.continue_moving();
        Ok(())
    }

    /// All replies of a turn travel together.
    fn on_client_output(&mut self, node: usize, session: SessionId) {
        let engine = &mut self.nodes[node].engine;
        let mut bytes = Vec::new();
        while let Some(segment) = engine.take_client_output(session) {
            bytes.extend_from_slice(&segment);
            engine.on_client_sent(session, segment.len());
            engine.recycle(segment);
        }
        if let Some(client) = self.client_of(node, session) {
            self.send(
                |world, to| &mut world.clients[to].to_client,
                client,
                bytes,
                Event::Reply(client),
            );
        }
    }

    fn send_to_server(&mut self, node: usize, backend: BackendId, bytes: &[u8]) {
        if let Some(conn) = self.conn_of(node, backend) {
            self.send(
                |world, to| &mut world.conns[to].to_server,
                conn,
                bytes.to_vec(),
                Event::ToServer(conn),
            );
        }
    }
}

fn settings(bug: Bug) -> Settings {
    let stale_us = if bug == Bug::TooLong { 20 * STALE_US } else { STALE_US };
    let (include, exclude, databases) = (Vec::new(), Vec::new(), Vec::new());
    let hot_keys = Some(HotKeySettings { stale_us, include, exclude, databases });
    Settings { hot_keys, ..Settings::new(&ProxyConfig::default(), "token") }
}

impl World {
    fn new(seed: u64, bug: Bug) -> Self {
        let initial = |slot: usize| Slot {
            state: SlotState::Stable(GroupIndex((slot % ADDRESSES.len()) as u16)),
            locked: false,
        };
        let groups = ADDRESSES.iter().zip(1..).map(|(address, id)| Group {
            id,
            master: Arc::from(*address),
            replicas: Vec::new(),
            has_replicas: false,
            guarded: false,
            write_acks: WriteAcks::default(),
            own_replicas: None,
            tenure: Default::default(),
        });
        let first = Topology {
            epoch: 1,
            groups: groups.collect(),
            slots: (0..SLOT_COUNT).map(initial).collect(),
            placement: Arc::default(),
            has_plain_fences: false,
            users: Default::default(),
            rules: Default::default(),
        };
        let mut world = Self {
            rng: fastrand::Rng::with_seed(seed),
            bug,
            now: 1,
            events: BinaryHeap::new(),
            scheduled: 0,
            nodes: Vec::new(),
            clients: Vec::new(),
            conns: Vec::new(),
            servers: Servers::default(),
            topologies: vec![Arc::new(first)],
            moving: None,
            values: 0,
            reads: 0,
            tells: codis_testbed::is_single_seed(),
        };
        for shard in 0..2 {
            let engine = Engine::new(settings(bug), shard, 0, seed);
            world.nodes.push(Node { engine, settled: 0 });
            let first = Arc::clone(&world.topologies[0]);
            world.turn(shard, |engine| engine.on_topology(&first));
        }
        (0..6).for_each(|client| world.open(client % 2));
        world.at(1_000, Event::Tick);
        world.at(CALM_US, Event::Fault);
        world
    }

    /// Opens a client's connection.
    fn open(&mut self, node: usize) {
        let client = self.clients.len();
        let session = self.turn(node, |engine| engine.on_client_open(client as u64 + 1, None));
        self.clients.push(Client {
            node,
            session,
            open: true,
            paused: false,
            to_proxy: VecDeque::new(),
            to_client: VecDeque::new(),
            scanner: Scanner::default(),
            partial: Vec::new(),
            expected: VecDeque::new(),
        });
        self.soon(5_000, Event::Act(client));
    }

    /// Prints what happens, if only one seed runs.
    fn tell(&self, text: impl FnOnce() -> String) {
        if self.tells && self.now > CALM_US {
            println!("{} us: {}", self.now, text());
        }
    }

    fn at(&mut self, at: u64, event: Event) {
        self.scheduled += 1;
        self.events.push(Reverse((at, self.scheduled, event)));
    }

    fn soon(&mut self, delay_us: u64, event: Event) {
        let delay = self.rng.u64(1..=delay_us);
        self.at(self.now + delay, event);
    }

    /// Puts bytes on a line, behind those that are on their way.
    fn send(
        &mut self,
        line: fn(&mut Self, usize) -> &mut Line,
        to: usize,
        bytes: Vec<u8>,
        event: Event,
    ) {
        let now = self.now;
        let arrival = now + self.rng.u64(5..=100);
        let line = line(self, to);
        // Late messages do not hold others up.
        let before = line.iter().map(|(at, _)| *at).filter(|at| *at < now + LATE_US / 2);
        let arrival = before.max().map_or(arrival, |last| arrival.max(last));
        line.push_back((arrival, bytes));
        self.at(arrival, event);
    }

    /// Runs a piece of work in an engine, then carries out its effects and sends its output.
    fn turn<T>(&mut self, node: usize, work: impl FnOnce(&mut Engine) -> T) -> T {
        let now = self.now;
        let engine = &mut self.nodes[node].engine;
        engine.set_now(now);
        if engine.next_deadline().is_some_and(|due| due <= now) {
            engine.on_tick();
        }
        let done = work(engine);
        while self.carry_out(node).unwrap_or_else(|why| panic!("{why}")) {}
        self.send_output(node);
        done
    }

    fn client_of(&self, node: usize, session: SessionId) -> Option<usize> {
        self.clients.iter().position(|one| one.open && one.node == node && one.session == session)
    }

    fn conn_of(&self, node: usize, backend: BackendId) -> Option<usize> {
        self.conns.iter().position(|one| one.open && one.node == node && one.backend == backend)
    }

    fn handle(&mut self, event: Event) -> Result<(), String> {
        match event {
            Event::Open(node) => self.open(node),
            Event::Act(client) | Event::Request(client) | Event::Reply(client)
                if !self.clients[client].open => {}
            Event::Act(client) => self.act(client),
            Event::Request(client) => {
                while !self.clients[client].paused {
                    let line = &mut self.clients[client].to_proxy;
                    let has_come = line.front().is_some_and(|(at, _)| *at <= self.now);
                    let Some((_, bytes)) = line.pop_front_if(|_| has_come) else { break };
                    let (node, session) = (self.clients[client].node, self.clients[client].session);
                    self.turn(node, |engine| engine.on_client_bytes(session, &bytes));
                }
            }
            Event::Reply(client) => {
                if let Some((_, bytes)) = self.clients[client].to_client.pop_front() {
                    return self.hear(client, &bytes);
                }
            }
            Event::Opened(conn) => {
                let Conn { node, backend, open, .. } = self.conns[conn];
                if open {
                    self.turn(node, |engine| engine.on_backend_open(backend));
                }
            }
            Event::ToServer(conn) => self.serve(conn),
            Event::ToProxy(conn) => self.deliver(conn),
            Event::Install(node, epoch) => {
                let topology = Arc::clone(&self.topologies[epoch as usize - 1]);
                self.turn(node, |engine| engine.on_topology(&topology));
            }
            Event::Fault => self.fault(),
            Event::Tick => {
                (0..self.nodes.len()).for_each(|node| self.turn(node, |_| ()));
                self.at(self.now + 1_000, Event::Tick);
            }
        }
        Ok(())
    }

    /// The server reads requests, runs them, and reports changes.
    fn serve(&mut self, conn: usize) {
        let target = &mut self.conns[conn];
        if target.hangs_until_us > self.now {
            let until = target.hangs_until_us;
            return self.at(until, Event::ToServer(conn));
        }
        let has_come = target.to_server.front().is_some_and(|(at, _)| *at <= self.now);
        let Some((_, bytes)) = target.to_server.pop_front_if(|_| has_come) else { return };
        let server = self.conns[conn].server;
        self.tell(|| format!("server {server} reads from {conn}: {}", bytes.escape_ascii()));
        for request in self.conns[conn].take_requests(&bytes) {
            let reply = self.servers.run(&mut self.conns[conn], request, self.now, self.bug);
            self.report();
            self.conns[conn].track();
            self.answer(conn, reply.to_bytes(self.conns[conn].in_resp3));
        }
    }

    fn answer(&mut self, conn: usize, bytes: Vec<u8>) {
        self.send(|world, to| &mut world.conns[to].to_proxy, conn, bytes, Event::ToProxy(conn));
    }

    /// Tells the connections that track the changed keys. Each change is reported before the
    /// replies to later requests.
    fn report(&mut self) {
        for key in std::mem::take(&mut self.servers.changed) {
            let newest = &self.topologies[self.topologies.len() - 1];
            let owner = newest.slots[usize::from(slot(key.as_bytes()))].state.group();
            for conn in 0..self.conns.len() {
                let is_owner =
                    owner.is_some_and(|owner| usize::from(owner.0) == self.conns[conn].server);
                if !self.conns[conn].open || !is_owner {
                    continue;
                }
                let message = Servers::message(&mut self.conns[conn], &key);
                let is_told = self.bug != Bug::ChangesNotReported || self.rng.u8(..4) > 0;
                if let Some(message) = message.filter(|_| is_told) {
                    self.answer(conn, message);
                    if self.bug == Bug::ReportedLate
                        && let Some((at, _)) = self.conns[conn].to_proxy.back_mut()
                    {
                        *at += LATE_US;
                        let at = *at;
                        self.at(at, Event::ToProxy(conn));
                    }
                }
            }
        }
    }

    /// The proxy reads what has arrived, in pieces of any size.
    fn deliver(&mut self, conn: usize) {
        let target = &mut self.conns[conn];
        let hangs = target.hangs_until_us > self.now;
        if !target.open || hangs {
            let until = target.hangs_until_us;
            if hangs {
                self.at(until, Event::ToProxy(conn));
            }
            return;
        }
        let late = self.bug == Bug::ReportedLate;
        let place = target.to_proxy.iter().position(|(at, _)| *at <= self.now);
        let Some(place) = place.filter(|place| late || *place == 0) else { return };
        let Some((_, mut bytes)) = target.to_proxy.remove(place) else { return };
        if bytes.len() > 1 && !late && self.rng.u8(..8) == 0 {
            let rest = bytes.split_off(self.rng.usize(1..bytes.len()));
            target.to_proxy.push_front((self.now, rest));
            self.soon(50, Event::ToProxy(conn));
        }
        let Conn { node, backend, .. } = self.conns[conn];
        self.tell(|| format!("engine {node} reads from {conn}: {}", bytes.escape_ascii()));
        self.turn(node, |engine| engine.on_backend_bytes(backend, &bytes));
    }

    /// A client sends a few requests at once, unless it still waits for replies.
    fn act(&mut self, client: usize) {
        let calm = self.now < CALM_US;
        self.soon(if calm { 5_000 } else { 400 }, Event::Act(client));
        if !self.clients[client].expected.is_empty() {
            return;
        }
        let mut bytes = Vec::new();
        for _ in 0..self.rng.usize(1..=4) {
            let key = KEYS[self.rng.usize(..KEYS.len())];
            let other = KEYS[self.rng.usize(..KEYS.len())];
            self.values += 1;
            let value = self.values.to_string();
            let life = self.rng.u64(1..30).to_string();
            let write = Expected::Write { key, value: self.values };
            let read = |keys: Vec<&'static str>| Expected::Read { keys, sent_us: self.now };
            let choice = if calm { 99 } else { self.rng.u8(..100) };
            let (request, expected): (Vec<&str>, _) = match choice {
                0..4 => (vec!["SET", key, &value], write),
                4..8 => (vec!["SET", key, &value, "PX", &life], write),
                8..10 => (vec!["EVAL", "w", "0", key, &value], write),
                10..12 => {
                    write::request(&mut bytes, &[b"MULTI"]);
                    write::request(&mut bytes, &[b"SET", key.as_bytes(), value.as_bytes()]);
                    self.clients[client].expected.push_back(Expected::Other);
                    self.clients[client].expected.push_back(Expected::Other);
                    (vec!["EXEC"], write)
                }
                12..30 => (vec!["MGET", key, other], read(vec![key, other])),
                30..40 => (vec!["GET", "cold"], Expected::Other),
                40..45 => (vec!["EXISTS", key], Expected::Other),
                _ => (vec!["GET", key], read(vec![key])),
            };
            let request: Vec<&[u8]> = request.iter().map(|word| word.as_bytes()).collect();
            write::request(&mut bytes, &request);
            self.clients[client].expected.push_back(expected);
        }
        self.send(
            |world, to| &mut world.clients[to].to_proxy,
            client,
            bytes,
            Event::Request(client),
        );
    }

    fn hear(&mut self, client: usize, bytes: &[u8]) -> Result<(), String> {
        self.tell(|| format!("client {client} reads {}", bytes.escape_ascii()));
        let mut at = 0;
        while at < bytes.len() {
            let target = &mut self.clients[client];
            let scan = target.scanner.scan(&bytes[at..]).map_err(|error| error.to_string())?;
            let Scan::End(len) = scan else {
                target.partial.extend_from_slice(&bytes[at..]);
                return Ok(());
            };
            let mut reply = std::mem::take(&mut target.partial);
            reply.extend_from_slice(&bytes[at..at + len]);
            at += len;
            let expected = target.expected.pop_front().ok_or("a reply without a request")?;
            self.check(client, expected, &reply)?;
        }
        Ok(())
    }

    fn check(&mut self, client: usize, expected: Expected, reply: &[u8]) -> Result<(), String> {
        let text = String::from_utf8_lossy(reply);
        match expected {
            // A lost connection. A write may have run.
            _ if reply[0] == b'-' || text.contains("\r\n-ERR") => Ok(()),
            Expected::Other => Ok(()),
            Expected::Write { key, value } => {
                self.servers.history.wrote(client, key, value);
                Ok(())
            }
            Expected::Read { keys, sent_us } => {
                let lines = text.split("\r\n").filter(|line| !line.starts_with('*'));
                let mut lines = lines.filter(|line| !line.is_empty());
                for key in keys {
                    let value = match lines.next() {
                        Some("$-1") => None,
                        Some(_) => lines.next().and_then(|value| value.parse().ok()),
                        None => return Err(format!("an incomplete reply: {text:?}")),
                    };
                    self.reads += 1;
                    self.servers.expire(key, self.now);
                    let since = sent_us.saturating_sub(STALE_US);
                    self.servers.history.check(client, key, value, since)?;
                }
                Ok(())
            }
        }
    }

    fn fault(&mut self) {
        self.soon(10_000, Event::Fault);
        let conn = self.rng.usize(..self.conns.len());
        match self.rng.u8(..10) {
            0..5 => self.conns[conn].hangs_until_us = self.now + self.rng.u64(1..60_000),
            5..7 if self.conns[conn].open => {
                self.conns[conn].open = false;
                let Conn { node, backend, .. } = self.conns[conn];
                self.turn(node, |engine| engine.on_backend_closed(backend, "lost"));
            }
            7 | 8 => {
                // The key is deleted or evicted.
                let key = KEYS[self.rng.usize(..KEYS.len())];
                self.servers.remove(key, self.now);
                self.report();
            }
            _ => self.begin_move(),
        }
    }

    /// Slots wait until all engines have their replies, then go to the other server.
    fn begin_move(&mut self) {
        if self.moving.is_none() {
            let slot = usize::from(slot(KEYS[self.rng.usize(..KEYS.len())].as_bytes()));
            let newest = self.topologies.len() as u64;
            self.moving = Some(Move { slot, epoch: newest + 1 });
            self.publish(slot, |group| SlotState::Preparing {
                from: group,
                to: GroupIndex(1 - group.0),
            });
        }
    }

    fn continue_moving(&mut self) {
        let Some(Move { slot, epoch }) = self.moving else { return };
        if self.nodes.iter().all(|node| node.settled >= epoch) {
            self.moving = None;
            self.publish(slot, |group| SlotState::Stable(GroupIndex(1 - group.0)));
        }
    }

    fn publish(&mut self, slot: usize, state: impl Fn(GroupIndex) -> SlotState) {
        let newest = &self.topologies[self.topologies.len() - 1];
        let mut next = Topology { epoch: newest.epoch + 1, ..Topology::clone(newest) };
        let group = next.slots[slot].state.group().expect("it has one");
        next.slots[slot].state = state(group);
        let epoch = next.epoch;
        self.topologies.push(Arc::new(next));
        self.tell(|| format!("slot {slot} changes in epoch {epoch}"));
        for node in 0..self.nodes.len() {
            self.soon(2_000, Event::Install(node, epoch));
        }
    }
}
