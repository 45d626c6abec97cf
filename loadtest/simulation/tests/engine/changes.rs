//! What clients assume about "the same server", while masters die, restart and are promoted, and a
//! slot moves. Each process has its own order of a hash's fields, and its own unreplicated writes.
//!
//! Clients of two proxies write, wait for replicas, share their walks as in a pool, and leave.

use codis_conventions::fence::{Fence, secret_of};
use codis_conventions::reserved::FENCE_KEY;
use codis_dataplane::config::ProxyConfig;
use codis_dataplane::engine::{Effect, Engine, Settings};
use codis_dataplane::ids::{BackendId, SessionId};
use codis_dataplane::resp::Request;
use codis_dataplane::resp::request::{Parsed, Progress, parse};
use codis_dataplane::slots::{SLOT_COUNT, slot};
use codis_dataplane::topology::{Group, GroupIndex, Process, Slot, SlotState, Tenure, Topology};
use codis_testbed::{Seeds, Value, caught};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The first two stay in their groups, and the last one moves.
const KEYS: [&str; 3] = ["a", "b", "m"];
const FIELDS: u64 = 8;
/// For so many topologies, a new process has the tag of its predecessor.
const TWIN_EPOCHS: u64 = 24;

/// Proxies try to connect within this time.
const NOTICED_US: u64 = 40_000;

#[derive(Default)]
struct Master {
    address: String,
    run: u64,
    is_down: bool,
    /// When it has last died or started.
    changed_us: u64,
    /// It has restarted behind a host name, so proxies wait for a topology that names it.
    is_unnamed: bool,
    is_locked: bool,
    /// What the topology says.
    tenure: Tenure,
}

impl Master {
    /// Whether proxies may not know yet that it is down, or that it is back.
    fn is_in_doubt(&self, now_us: u64) -> bool {
        self.is_unnamed || now_us <= self.changed_us + NOTICED_US
    }
}

#[derive(Clone, Copy)]
enum Asked {
    /// The key and the number of the write, and whether the key was held when it was sent.
    Set(usize, u64, bool),
    Wait,
    Walk(usize, bool),
}

struct Client {
    proxy: usize,
    session: SessionId,
    asked: Option<Asked>,
    /// Its acknowledged writes of which WAIT has not spoken, and those of the last WAIT.
    recent: Vec<u64>,
    earlier: Vec<u64>,
    /// It has sent a write, and a master has died since.
    may_fail: bool,
    has_written: bool,
}

#[derive(Default)]
struct Walk {
    cursor: u64,
    found: BTreeSet<String>,
    is_busy: bool,
}

#[derive(Default)]
struct World {
    rng: fastrand::Rng,
    proxies: Vec<Engine>,
    now_us: u64,
    epoch: u64,
    numbers: u64,
    masters: [Master; 2],
    owners: [usize; 3],
    is_moving: bool,
    has_names: bool,
    /// The address of each open connection.
    connections: BTreeMap<(usize, BackendId), String>,
    clients: Vec<Client>,
    walks: [Walk; 3],
    /// The key of each write that no replica has.
    unreplicated: BTreeMap<u64, usize>,
    lost: BTreeSet<u64>,
    /// Writes whose client has left while their master was down.
    abandoned: BTreeSet<u64>,
    /// Those whose client has left during a planned change. Each has its proxy, its key, and the
    /// number of the last write that is no retry.
    owed: BTreeMap<u64, (usize, usize, u64)>,
    /// The proxy whose turn it is.
    proxy: usize,
    /// Writes are held for a backup until this time.
    cut_us: u64,
    /// Confirmed waits, failed waits, whole walks, writes that have run after their client.
    counts: [u64; 4],
}

fn bulk(text: &str) -> String {
    format!("${}\r\n{text}\r\n", text.len())
}

impl World {
    fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    fn new_process(&mut self, group: usize, at_new_address: bool) {
        let (number, old) = (self.number(), self.masters[group].run);
        let tag = |run: u64| Process::of(&run.to_string()).map(|process| process.0 % 3067);
        let mut runs = number * 1_000_000..;
        let is_twin = self.epoch < TWIN_EPOCHS;
        let run = runs.find(|run| !is_twin || tag(*run) == tag(old)).expect("a run");
        let master = &mut self.masters[group];
        (master.run, master.is_down, master.is_locked) = (run, false, false);
        master.changed_us = self.now_us;
        if at_new_address {
            // A process behind a host name is used only when a topology names it.
            master.address =
                if self.has_names { format!("server{run}:1") } else { format!("/{run}") };
        }
    }

    fn publish(&mut self) {
        self.epoch += 1;
        for master in self.masters.iter_mut().filter(|master| master.is_unnamed) {
            (master.is_unnamed, master.changed_us) = (false, self.now_us);
        }
        let state = |group: usize| SlotState::Stable(GroupIndex(group as u16));
        let of = |group: usize| Slot { state: state(group), locked: self.masters[group].is_locked };
        let mut slots = vec![of(0); SLOT_COUNT];
        for (key, owner) in KEYS.iter().zip(self.owners) {
            slots[usize::from(slot(key.as_bytes()))] = of(owner);
        }
        if self.is_moving {
            let [from, to] = [self.owners[2], 1 - self.owners[2]].map(|it| GroupIndex(it as u16));
            slots[usize::from(slot(b"m"))].state = SlotState::Preparing { from, to };
        }
        let group = |(id, master): (u32, &Master)| Group {
            id,
            master: Arc::from(&*master.address),
            replicas: Vec::new(),
            has_replicas: true,
            guarded: false,
            write_acks: Default::default(),
            own_replicas: None,
            tenure: Tenure { process: Process::of(&master.run.to_string()), ..master.tenure },
        };
        let groups = (1..).zip(&self.masters).map(group).collect();
        let topology =
            Arc::new(Topology { epoch: self.epoch, groups, slots, ..Topology::offline() });
        self.proxies.iter_mut().for_each(|proxy| proxy.on_topology(&topology));
    }

    fn is_held(&self, key: usize) -> bool {
        let master = &self.masters[self.owners[key]];
        master.is_down
            || master.is_locked
            || key == 2 && self.is_moving
            || self.now_us < self.cut_us
    }

    /// Takes one step of a change of a group's master, or of the move.
    fn change(&mut self, may_die: bool) {
        let group = self.rng.usize(..2);
        let is_calm = self.masters.iter().all(|it| !it.is_down && !it.is_locked);
        if self.masters[group].is_down {
            let fails_over = self.rng.bool();
            self.new_process(group, fails_over);
            if !fails_over {
                // Proxies find a restarted master before a topology names it.
                self.masters[group].is_unnamed = self.has_names;
                return;
            }
            self.masters[group].tenure.failover_epoch = Some(self.epoch);
        } else if self.masters[group].is_locked {
            self.new_process(group, true);
        } else if self.is_moving {
            (self.is_moving, self.owners[2]) = (false, 1 - self.owners[2]);
            let target = &self.masters[self.owners[2]];
            let may_be_down = target.is_down || target.is_in_doubt(self.now_us);
            self.owed.retain(|_, (_, key, _)| *key != 2 || !may_be_down);
        } else {
            match self.rng.u8(..3) {
                0 if may_die => return self.kill(group),
                1 if is_calm => self.is_moving = true,
                _ => self.masters[group].is_locked = true,
            }
        }
        self.publish();
    }

    fn kill(&mut self, group: usize) {
        (self.masters[group].is_down, self.masters[group].changed_us) = (true, self.now_us);
        self.owed.retain(|_, (_, key, _)| self.owners[*key] != group);
        let (owners, address) = (self.owners, &self.masters[group].address);
        let lost = self.unreplicated.extract_if(.., |_, key| owners[*key] == group);
        self.lost.extend(lost.map(|(write, _)| write));
        for ((proxy, backend), _) in self.connections.extract_if(.., |_, to| to == address) {
            self.proxies[proxy].on_backend_closed(backend, "reset");
        }
        self.clients.iter_mut().for_each(|client| client.may_fail |= client.has_written);
    }

    fn answer(&mut self, address: &str, words: &[&str]) -> String {
        let group = self.masters.iter().position(|master| master.address == address);
        let run = group.map_or(0, |group| self.masters[group].run);
        match words {
            ["INFO", "server"] => bulk(&format!("\r\nrun_id:{run}\r\n")),
            ["GET", _] => {
                let fence = Fence { epoch: 1, run: &run.to_string(), group: 0 };
                bulk(&fence.sealed(FENCE_KEY, &secret_of("")))
            }
            ["INCR", _] => ":1\r\n".into(),
            ["SET", key, number] => {
                let number = number.parse().expect("a number");
                assert!(!self.abandoned.contains(&number), "write {number} runs after its client");
                let key = KEYS.iter().position(|it| it == key).expect("a key");
                self.counts[3] += u64::from(self.owed.remove(&number).is_some());
                let is_overtaken =
                    |it: &(_, _, _)| (it.0, it.1) == (self.proxy, key) && it.2 < number;
                assert!(!self.owed.values().any(is_overtaken), "write {number} overtakes another");
                self.unreplicated.insert(number, key);
                "+OK\r\n".into()
            }
            ["WAIT", ..] => {
                self.unreplicated.retain(|_, key| Some(self.owners[*key]) != group);
                ":1\r\n".into()
            }
            ["HSCAN", _, cursor] => {
                let cursor: u64 = cursor.parse().expect("a number");
                let (next, field) =
                    ((cursor + 1) % FIELDS, (cursor + 3 * (run + run / 1_000_000)) % FIELDS);
                format!("*2\r\n{}*1\r\n{}", bulk(&next.to_string()), bulk(&field.to_string()))
            }
            _ => "+OK\r\n".into(),
        }
    }

    /// Answers the requests on a connection. Returns whether there were any.
    fn serve(&mut self, proxy: usize, backend: BackendId, address: &str) -> bool {
        let Some(segment) = self.proxies[proxy].take_backend_output(backend) else { return false };
        let bytes = segment.to_vec();
        self.proxies[proxy].on_backend_sent(backend, bytes.len());
        self.proxies[proxy].recycle_backend(backend, segment);
        let limits = Settings::new(&ProxyConfig::default(), "").limits;
        let (mut rest, mut replies) = (&bytes[..], String::new());
        while !rest.is_empty() {
            let mut progress = Progress::default();
            let Parsed::Complete(len) = parse(rest, &mut progress, &limits) else {
                panic!("not a request");
            };
            let request = Request::new(&rest[..len], &progress.args);
            let words = (0..request.len()).map(|at| str::from_utf8(request.arg(at)).expect("text"));
            let words: Vec<&str> = words.collect();
            replies += &match words[..] {
                ["MULTI"] => "+OK\r\n+QUEUED\r\n*1\r\n".to_owned(),
                ["EXEC"] => String::new(),
                _ => self.answer(address, &words),
            };
            rest = &rest[len..];
        }
        self.proxies[proxy].on_backend_bytes(backend, replies.as_bytes());
        true
    }

    /// Runs a proxy until nothing is left to do.
    fn turn(&mut self, proxy: usize) {
        self.proxy = proxy;
        self.proxies[proxy].set_now(self.now_us);
        self.proxies[proxy].on_tick();
        loop {
            let engine = &mut self.proxies[proxy];
            engine.finish_turn();
            let effects = engine.take_effects(Vec::new());
            let mut is_busy = !effects.is_empty();
            for effect in effects {
                match effect {
                    Effect::Connect { backend, address } => {
                        if self.masters.iter().any(|it| it.address == *address && !it.is_down) {
                            self.connections.insert((proxy, backend), address.to_string());
                            engine.on_backend_open(backend);
                        } else {
                            engine.on_backend_closed(backend, "refused");
                        }
                    }
                    Effect::CloseBackend { backend } => {
                        self.connections.remove(&(proxy, backend));
                        engine.on_backend_closed(backend, "closed");
                    }
                    Effect::CloseClient { session } => engine.on_client_closed(session),
                    _ => {}
                }
            }
            for ((of, backend), address) in self.connections.clone() {
                is_busy |= of == proxy && self.serve(proxy, backend, &address);
            }
            if !is_busy {
                break;
            }
        }
        self.proxies[proxy].audit().expect("healthy");
    }

    fn connect(&mut self) {
        let (proxy, id) = (self.rng.usize(..2), self.number());
        let session = self.proxies[proxy].on_client_open(id, None);
        let (recent, earlier, may_fail, has_written) = Default::default();
        let asked = None;
        self.clients.push(Client { proxy, session, asked, recent, earlier, may_fail, has_written });
    }

    fn act(&mut self, index: usize) {
        let (key, number) = (self.rng.usize(..KEYS.len()), self.number());
        let Client { proxy, session, asked, .. } = self.clients[index];
        let (asked, line) = match (asked, self.rng.u8(..6)) {
            (Some(Asked::Set(key, number, true)), 0 | 1) if self.is_held(key) => {
                let master = &self.masters[self.owners[key]];
                if master.is_in_doubt(self.now_us) {
                    // The write may or may not run.
                } else if !master.is_down {
                    self.owed.insert(number, (proxy, key, self.numbers));
                } else {
                    self.abandoned.insert(number);
                }
                self.proxies[proxy].on_client_deaf(session);
                self.proxies[proxy].on_client_eof(session);
                self.clients.swap_remove(index);
                self.turn(proxy);
                let live = self.clients.iter().filter(|client| client.proxy == proxy).count();
                let counted = self.proxies[proxy].sessions() - self.proxies[proxy].departed();
                assert_eq!(counted, live, "a client that has left takes a place");
                return self.connect();
            }
            (Some(_), _) => return,
            (None, 0 | 1) => {
                (Asked::Set(key, number, self.is_held(key)), format!("SET {} {number}", KEYS[key]))
            }
            (None, 2) => (Asked::Wait, "WAIT 1 0".to_owned()),
            (None, _) if self.walks[key].is_busy => return,
            (None, kind) => {
                self.walks[key].is_busy = true;
                let line = format!("HSCAN {} {}", KEYS[key], self.walks[key].cursor);
                let line = if kind == 3 { format!("MULTI\r\n{line}\r\nEXEC") } else { line };
                (Asked::Walk(key, kind == 3), line)
            }
        };
        self.clients[index].asked = Some(asked);
        self.clients[index].has_written |= matches!(asked, Asked::Set(..));
        self.proxies[proxy].on_client_bytes(session, format!("{line}\r\n").as_bytes());
    }

    fn hear(&mut self, index: usize) {
        let client = &mut self.clients[index];
        let (engine, mut bytes) = (&mut self.proxies[client.proxy], Vec::new());
        while let Some(segment) = engine.take_client_output(client.session) {
            engine.on_client_sent(client.session, segment.len());
            bytes.extend_from_slice(&segment);
        }
        let reply = bytes.strip_prefix(b"+OK\r\n+QUEUED\r\n").unwrap_or(&bytes);
        let shown = reply.escape_ascii();
        match client.asked.take_if(|_| !reply.is_empty()) {
            None => {}
            Some(Asked::Set(_, number, _)) => {
                assert_eq!(reply, b"+OK\r\n", "{shown}");
                client.recent.push(number);
            }
            Some(Asked::Wait) => {
                if !client.recent.is_empty() {
                    client.earlier = std::mem::take(&mut client.recent);
                }
                let is_safe = |it| !self.lost.contains(it) && !self.unreplicated.contains_key(it);
                let confirms = reply == b":1\r\n";
                match confirms {
                    true => assert!(client.earlier.iter().all(is_safe), "WAIT confirms too much"),
                    false => assert!(client.may_fail, "WAIT fails without a loss: {shown}"),
                }
                self.counts[usize::from(!confirms)] += 1;
            }
            Some(Asked::Walk(key, in_multi)) => {
                let page = Value::read(&mut &*reply).expect("a reply");
                let page = if in_multi { page.items()[0].items() } else { page.items() };
                let walk = &mut self.walks[key];
                walk.cursor = page[0].text().parse().expect("a number");
                assert!(walk.cursor < 1 << 31);
                walk.found.insert(page[1].items()[0].text());
                walk.is_busy = false;
                if walk.cursor == 0 {
                    assert_eq!(
                        std::mem::take(walk).found.len() as u64,
                        FIELDS,
                        "fields are missed"
                    );
                    self.counts[2] += 1;
                }
            }
        }
    }
}

/// Masters die only with odd seeds, so that planned changes are also checked alone.
fn run(seed: u64) -> [u64; 5] {
    let mut settings = Settings::new(&ProxyConfig::default(), "token");
    (settings.ping_us, settings.ping_timeout_us, settings.reconnect_us_max) = (0, 0, 20_000);
    settings.failover_wait_us = 600_000_000;
    let engine = |shard| Engine::new(settings.clone(), shard, 0, seed);
    let (rng, proxies) = (fastrand::Rng::with_seed(seed), vec![engine(0), engine(1)]);
    let mut world =
        World { rng, proxies, has_names: seed % 4 > 1, owners: [0, 1, 0], ..World::default() };
    for group in 0..2 {
        world.new_process(group, true);
        world.masters[group].tenure.failover_epoch = Some(0);
    }
    world.publish();
    (0..6).for_each(|_| world.connect());
    for _ in 0..600 {
        world.now_us += 10_000;
        (0..2).for_each(|proxy| world.turn(proxy));
        (0..world.clients.len()).for_each(|client| world.hear(client));
        match world.rng.usize(..12) {
            0 => world.change(seed % 2 == 1),
            1 if world.rng.u8(..4) == 0 => {
                world.cut_us = world.now_us + 200_000;
                world.proxies.iter_mut().for_each(|proxy| proxy.hold_writes(1, 200_000));
            }
            client => world.act(client % world.clients.len()),
        }
    }
    for _ in 0..1000 {
        if world.owed.is_empty() {
            break;
        }
        world.change(false);
        world.now_us += 50_000;
        (0..2).for_each(|proxy| world.turn(proxy));
    }
    assert!(world.owed.is_empty(), "these writes have ended with their clients: {:?}", world.owed);
    let [confirmed, failed, walks, late] = world.counts;
    [confirmed, failed, walks, late, world.abandoned.len() as u64]
}

#[test]
fn waits_walks_and_held_writes_stay_true_while_servers_change() {
    let seeds = Seeds { few: 6, all: 1000 };
    let (count, totals) = seeds.run(seeds.all, |seed| caught(|| Ok(run(seed))));
    println!(
        "{count} seeds; confirmed and failed waits, walks, late and dropped writes: {totals:?}"
    );
    assert!(count < 6 || !totals.contains(&0), "{totals:?}");
}
