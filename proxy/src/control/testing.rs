//! Fake shards without sockets, for tests of the control plane. Each one answers with given data,
//! is silent, or is gone.

use super::shards::Shards;
use super::state::State;
use super::{Control, Facts, Log, Signal, Source};
use crate::logging::Level;
use crate::successor::Handover;
use codis_dataplane::clients::{ClientInfo, CutReason, KillFilter, SlowEntry};
use codis_dataplane::config::ProxyConfig;
use codis_dataplane::ids::{BackendId, SessionId};
use codis_dataplane::messages::{
    ClientsWeight, ControlMessage, ShardGone, ShardMailbox, ShardMessage, Survey,
};
use codis_dataplane::resp::encode;
use codis_dataplane::stats::{
    BackendMetrics, BackendState, BackendStats, CommandStats, Histogram, PubsubStats, ShardMetrics,
    ShardStats,
};
use codis_dataplane::topology::{Address, Topology};
use parking_lot::Mutex;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::mpsc;

/// How a fake shard treats messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Manner {
    Answers,
    /// Accepts messages and never answers.
    Silent,
    /// Accepts no messages.
    Gone,
}

/// A message that a fake shard has received, without the channels in it.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Seen {
    Answer {
        session: SessionId,
        sequence: u32,
        reply: String,
    },
    Settings(Arc<ProxyConfig>),
    Topology(Arc<Topology>),
    Busy(Address),
    Resolved(BackendId, Result<SocketAddr, String>),
    Kill {
        not: Option<u64>,
    },
    Unblock {
        client: u64,
        error: bool,
    },
    /// The memory of the client that it closed, if it closed one.
    Evict(Option<u64>),
    Pause {
        duration_us: u64,
        all: bool,
    },
    Unpause,
    SlowlogReset,
    Monitoring(Vec<usize>),
    MonitorLines(String),
    StatsReset,
    Drain,
    Stop,
}

/// A shard's mailbox, and the shard behind it.
pub(crate) struct FakeShard {
    number: usize,
    manner: Manner,
    clients: Arc<Mutex<Vec<ClientInfo>>>,
    /// The memory of each of its clients, in bytes.
    weights: Mutex<Vec<u64>>,
    /// The messages it has received, except for queries that it answered.
    seen: mpsc::UnboundedSender<(usize, Seen)>,
    /// Messages that it does not answer. They are kept so that their channels stay open.
    unanswered: Mutex<Vec<ShardMessage>>,
    /// How many times it was asked for its counters.
    pub(crate) stats_asked: Arc<AtomicUsize>,
}

impl ShardMailbox for FakeShard {
    fn send(&self, message: ShardMessage) -> Result<(), ShardGone> {
        match self.manner {
            Manner::Gone => Err(ShardGone),
            Manner::Answers => {
                self.act(message);
                Ok(())
            }
            Manner::Silent => {
                self.unanswered.lock().push(message);
                Ok(())
            }
        }
    }
}

impl FakeShard {
    fn act(&self, message: ShardMessage) {
        let seen = match message {
            ShardMessage::Stats(answer) => {
                self.stats_asked.fetch_add(1, Ordering::Relaxed);
                let _ = answer.send(stats(self.number));
                return;
            }
            ShardMessage::Knows(client, answer) => {
                let _ = answer.send(u64::from(self.number == 1 && client == 7));
                return;
            }
            ShardMessage::Redirected { .. }
            | ShardMessage::RedirectLost(_)
            | ShardMessage::Subscribers(..)
            | ShardMessage::Tls(_) => {
                unreachable!("no client of a test redirects, counts subscribers or speaks TLS")
            }
            ShardMessage::Survey { what, replies, .. } => {
                let info = "redis_version:7.2.4\r\nused_memory:9\r\nexpired_keys:1\r\n\
                            number_of_cached_scripts:5\r\nmaxmemory_policy:noeviction\r\n\
                            db2:keys=7,expires=2,avg_ttl=30\r\n";
                let settings = "appendonly yes save  requirepass pw-of-the-product maxclients 3";
                let settings: Vec<&[u8]> = settings.split(' ').map(str::as_bytes).collect();
                let all = match what {
                    Survey::Info => {
                        vec![encode::bulk(info.as_bytes()), encode::integer(0), b"*0\r\n".to_vec()]
                    }
                    Survey::Config => vec![encode::request(&settings)],
                };
                for reply in all {
                    let _ = replies.send(("127.0.0.1:6380".into(), reply));
                }
                return;
            }
            ShardMessage::Clients(answer) => {
                let _ = answer.send(self.clients.lock().clone());
                return;
            }
            ShardMessage::WeighClients(answer) => {
                let weights = self.weights.lock();
                let largest = weights.iter().max().copied().unwrap_or(0);
                let _ = answer.send(ClientsWeight { total: weights.iter().sum(), largest });
                return;
            }
            ShardMessage::EvictClient { bytes_min } => {
                let mut weights = self.weights.lock();
                weights.sort_unstable();
                Seen::Evict(weights.pop_if(|largest| *largest >= bytes_min))
            }
            ShardMessage::Slowlog(answer) => {
                let _ = answer.send(slowlog(self.number));
                return;
            }
            ShardMessage::Pause { duration_us, all, done } => {
                let _ = done.send(());
                Seen::Pause { duration_us, all }
            }
            ShardMessage::Unpause(done) => {
                let _ = done.send(());
                Seen::Unpause
            }
            ShardMessage::Unblock(client, error, answer) => {
                // Only one client is blocked in tests, on the second shard.
                let _ = answer.send(u64::from(self.number == 1 && client == 7));
                Seen::Unblock { client, error }
            }
            ShardMessage::Kill(filter, answer) => {
                let _ = answer.send(self.kill(&filter));
                Seen::Kill { not: filter.not }
            }
            ShardMessage::Answer { session, sequence, reply } => {
                let reply = String::from_utf8(reply).expect("replies in tests are text");
                Seen::Answer { session, sequence, reply }
            }
            ShardMessage::Resolved { backend, result } => Seen::Resolved(backend, result),
            ShardMessage::Settings(config) => Seen::Settings(config),
            ShardMessage::Topology(topology) => Seen::Topology(topology),
            ShardMessage::CutOff(_) | ShardMessage::Overtaken | ShardMessage::NameMoved(_) => {
                return;
            }
            ShardMessage::HoldWrites { .. } | ShardMessage::ReleaseWrites { .. } => return,
            ShardMessage::View(_) | ShardMessage::Header(..) => return,
            ShardMessage::Busy(address) => Seen::Busy(address),
            ShardMessage::Scripts { .. } | ShardMessage::ScriptsShared(_) => return,
            ShardMessage::Monitoring { shards, done } => {
                let _ = done.send(());
                Seen::Monitoring(shards.iter().copied().collect())
            }
            ShardMessage::MonitorLines(lines) => Seen::MonitorLines(
                String::from_utf8(lines.to_vec()).expect("lines in tests are text"),
            ),
            ShardMessage::SlowlogReset => Seen::SlowlogReset,
            ShardMessage::StatsReset => Seen::StatsReset,
            ShardMessage::Drain(_) => Seen::Drain,
            ShardMessage::Stop => Seen::Stop,
            ShardMessage::AclLog(..) | ShardMessage::Demand(_) | ShardMessage::Shares(_) => return,
            ShardMessage::Accepted(_) => {
                unreachable!("the control thread sends none")
            }
        };
        let _ = self.seen.send((self.number, seen));
    }

    fn kill(&self, filter: &KillFilter) -> u64 {
        let mut clients = self.clients.lock();
        let before = clients.len();
        clients.retain(|client| !filter.matches(client));
        (before - clients.len()) as u64
    }
}

/// The counters of fake shard `shard`.
pub(crate) fn stats(shard: usize) -> ShardStats {
    let mut latency = Histogram::default();
    for _ in 0..100 {
        latency.record(100);
    }
    let get = CommandStats { calls: 100, rejected: 1, errors: 2, fails: 3, latency };
    let master = BackendStats {
        address: "127.0.0.1:6380".into(),
        group: 1,
        replica: false,
        database: 0,
        state: BackendState::Ready,
        metrics: BackendMetrics {
            requests: 90,
            in_flight: 4,
            bytes_in: 1000,
            bytes_out: 2000,
            errors: 2,
            loading: 1,
            connects: 1,
            ..BackendMetrics::default()
        },
        last_error: String::new(),
        is_fenced: false,
        ping_us: 150,
        lag_us: None,
        is_read: false,
    };
    let replica = BackendStats {
        address: "127.0.0.1:6381".into(),
        replica: true,
        lag_us: Some(1_500_000),
        is_read: true,
        state: BackendState::Down,
        last_error: "Connection refused".into(),
        ..master.clone()
    };
    ShardStats {
        users: Default::default(),
        refused_connections: Vec::new(),
        overloads: Vec::new(),
        shard,
        core: shard + 2,
        slot_loads: Vec::new(),
        server_rates: Vec::new(),
        epoch: 1,
        metrics: ShardMetrics {
            sessions_alive: 5,
            sessions_blocked: 2,
            dedicated_connections: 3,
            sessions_total: 10,
            client_bytes_in: 5000,
            client_bytes_out: 6000,
            client_output_bytes: 10,
            protocol_errors: 1,
            failed_logins: 3,
            hot_key_hits: 5,
            cached_keys: 2,
            turns: 42,
            cpu_user_us: 1_500_000,
            cpu_system_us: 500_000,
            ..ShardMetrics::default()
        },
        sessions_cut: vec![(CutReason::Output, 1), (CutReason::MaxClients, 7)],
        errors: [("LOADING".to_owned(), 2)].into(),
        pubsub: PubsubStats { channels: 2, patterns: 1, received: 8, ..PubsubStats::default() },
        commands: vec![("client|list", CommandStats::default()), ("get", get)],
        backends: vec![master, replica],
        silences: Vec::new(),
        isolated_masters: Vec::new(),
        cross_slots: Vec::new(),
        slow: slowlog(shard),
        hot_keys: Vec::new(),
        big_keys: Vec::new(),
        busy_clients: Vec::new(),
    }
}

fn slowlog(shard: usize) -> Vec<SlowEntry> {
    let entry = |id: u64| SlowEntry {
        id,
        unix_time_s: 1_000_000 + 10 * id + shard as u64,
        duration_us: 20_000,
        args: vec![b"get".to_vec(), format!("key{shard}{id}").into_bytes()],
        addr: "127.0.0.1:5".into(),
        name: "n".into(),
        user: "default".into(),
        others: 0,
        backend: String::new(),
    };
    vec![entry(1), entry(0)]
}

/// The clients of fake shard `shard`: ids 1 and 3 on shard 0, 2 and 4 on shard 1.
fn clients(shard: usize) -> Vec<ClientInfo> {
    let client = |id: u64| ClientInfo {
        id,
        addr: Some(SocketAddr::from(([127, 0, 0, 1], 5000 + id as u16))),
        laddr: Some(SocketAddr::from(([127, 0, 0, 1], 19_000))),
        shard,
        age_s: 10 * id,
        command: "get",
        user: "default".into(),
        ..ClientInfo::default()
    };
    // Not sorted by id, just as a real shard's.
    vec![client(shard as u64 + 3), client(shard as u64 + 1)]
}

/// A log that only records calls.
#[derive(Debug, Default)]
pub(crate) struct FakeLog {
    pub(crate) reopened: AtomicUsize,
    pub(crate) level: Mutex<Option<Level>>,
}

impl Log for Arc<FakeLog> {
    fn reopen(&self) {
        self.reopened.fetch_add(1, Ordering::Relaxed);
    }

    fn set_level(&self, level: Level) {
        *self.level.lock() = Some(level);
    }

    fn lost_lines(&self) -> u64 {
        3
    }
}

/// A control plane with fake shards.
pub(crate) struct Fixture {
    pub(crate) control: Control,
    /// Sends messages to the control plane as the shards do.
    pub(crate) shards: mpsc::UnboundedSender<ControlMessage>,
    /// The messages that the shards received: shard and message.
    pub(crate) seen: mpsc::UnboundedReceiver<(usize, Seen)>,
    pub(crate) admin: SocketAddr,
    pub(crate) log: Arc<FakeLog>,
    /// How many times shard 0 was asked for its counters.
    pub(crate) stats_asked: Arc<AtomicUsize>,
    pub(crate) token: String,
}

/// Makes one fake shard per manner. `set` changes the settings.
pub(crate) fn fixture_with(manners: &[Manner], set: impl FnOnce(&mut ProxyConfig)) -> Fixture {
    let (sender, inbox) = mpsc::unbounded_channel();
    let (seen_sender, seen) = mpsc::unbounded_channel();
    let stats_asked = Arc::new(AtomicUsize::new(0));
    let shard = |(number, &manner): (usize, &Manner)| -> Box<dyn ShardMailbox> {
        Box::new(FakeShard {
            number,
            manner,
            clients: Arc::new(Mutex::new(clients(number))),
            weights: Mutex::new(vec![10 << 20, (20 + number as u64) << 20]),
            seen: seen_sender.clone(),
            unanswered: Mutex::default(),
            stats_asked: if number == 0 { Arc::clone(&stats_asked) } else { Arc::default() },
        })
    };
    let shards = manners.iter().enumerate().map(shard).collect();
    let mut config = ProxyConfig { product_auth: "pw-of-the-product".into(), ..Default::default() };
    set(&mut config);
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let admin = listener.local_addr().expect("a bound socket");
    let log = Arc::new(FakeLog::default());
    let facts = Facts::gather(admin, "127.0.0.1:19000", (2, "io_uring"), None);
    let token = facts.token.get();
    let source = Source::fixed(config.clone());
    let control = Control {
        shards,
        inbox,
        config: Arc::new(config),
        topology: Arc::new(topology()),
        admin: listener,
        log: Box::new(Arc::clone(&log)),
        facts,
        link: None,
        source,
        handover: Handover::default(),
    };
    Fixture { control, shards: sender, seen, admin, log, stats_asked, token }
}

/// Makes one fake shard per manner.
pub(crate) fn fixture(manners: &[Manner]) -> Fixture {
    fixture_with(manners, |_| {})
}

/// Slots 0 and 1 in group 1, the others offline, at epoch 1.
fn topology() -> Topology {
    let json = r#"[{"id":0,"backend_addr":"127.0.0.1:6380","backend_addr_group_id":1},
                   {"id":1,"backend_addr":"127.0.0.1:6380","backend_addr_group_id":1}]"#;
    crate::compat::fillslots::parse(json).expect("a list of slots")
}

impl Fixture {
    /// Only the state, for tests that do not need the loop.
    pub(crate) fn state(self) -> (Arc<State>, mpsc::UnboundedReceiver<(usize, Seen)>) {
        let Control { shards, config, topology, log, facts, source, .. } = self.control;
        let (signals, _) = mpsc::unbounded_channel();
        let shards = Shards::new(shards);
        (Arc::new(State::new(shards, facts, log, source, config, topology, signals)), self.seen)
    }

    /// Starts the loop in a task.
    pub(crate) fn start(self) -> Running {
        let (signals, receiver) = mpsc::unbounded_channel();
        let aside = tokio::runtime::Handle::current();
        let exit = tokio::spawn(super::serve(self.control, signals.clone(), receiver, aside));
        Running {
            exit,
            signals,
            shards: self.shards,
            seen: self.seen,
            admin: self.admin,
            log: self.log,
            stats_asked: self.stats_asked,
            token: self.token,
        }
    }
}

/// A running control plane.
pub(crate) struct Running {
    pub(crate) exit: tokio::task::JoinHandle<super::Exit>,
    pub(super) signals: mpsc::UnboundedSender<Signal>,
    pub(crate) shards: mpsc::UnboundedSender<ControlMessage>,
    pub(crate) seen: mpsc::UnboundedReceiver<(usize, Seen)>,
    pub(crate) admin: SocketAddr,
    pub(crate) log: Arc<FakeLog>,
    pub(crate) stats_asked: Arc<AtomicUsize>,
    pub(crate) token: String,
}

impl Running {
    /// The next message that a shard received.
    pub(crate) async fn next(&mut self) -> (usize, Seen) {
        self.seen.recv().await.expect("the shards are there")
    }

    /// Sends a message as a shard.
    pub(crate) fn say(&self, message: ControlMessage) {
        self.shards.send(message).expect("the control plane runs");
    }

    pub(super) fn signal(&self, signal: Signal) {
        self.signals.send(signal).expect("the control plane runs");
    }

    /// The value that authenticates a caller of the API.
    pub(crate) fn xauth(&self) -> String {
        codis_service::compat::xauth(&["codis-demo", "pw-of-the-product", &self.token])
    }
}
