//! Tests of the engine with single situations that the simulation found or cannot reach.

mod abandoned;
mod cache;
mod cross_slot;
mod cut;
mod departures;
mod drain;
mod failover;
mod fanout;
mod fault;
mod fence;
mod gone;
mod health;
mod heavy;
mod hello;
mod intake;
mod isolation;
mod learned;
mod lending;
mod many;
mod overload;
mod placed;
mod pubsub;
mod replicas;
mod server_user;
mod sessions;
mod settle;
mod several;
mod silence;
mod sort;
mod timeouts;
mod tracking;
mod traffic;
mod transactions;
mod users;
mod waits;
mod write_acks;

use super::*;
use crate::config::{ProxyConfig, Transactions};
use crate::drive::Drive;
use crate::engine::core::connections::backend::{self, Backend};
use crate::engine::core::connections::flags::Flags;
use crate::engine::core::connections::in_flight::{InFlight, Kind};
use crate::engine::core::connections::lane::Lane;
use crate::ids::BackendId;
use crate::resp::request::{Parsed, parse};
use crate::slots::SLOT_COUNT;
use crate::topology::{Group, GroupIndex, Slot, SlotState, Topology};
use std::sync::Arc;

/// An engine with one session. The tests control the time.
struct Rig {
    engine: Engine,
    session: SessionId,
    epoch: u64,
    /// The servers' reply to GET of the fence.
    fence: String,
    /// Their reply to ACL USERS.
    users: String,
    /// The addresses of servers that do not support HELLO.
    old: Vec<&'static str>,
    /// Servers reject handshake requests with this word as unknown.
    unknown: Option<&'static str>,
    /// The servers' reply to CLIENT INFO.
    identity: String,
}

fn settings() -> Settings {
    let mut settings = Settings::new(&ProxyConfig::default(), "token");
    settings.recv_timeout_us = 1_000_000;
    settings.send_timeout_us = 1_000_000;
    settings.ping_us = 0;
    (settings.silent_us, settings.late_us) = (0, u32::MAX);
    settings.replica_lag_us = 0;
    settings.config.transactions = Transactions::Split;
    // Otherwise HELLO would wait for the servers.
    settings.config.session_redis_version = "7.0.15".into();
    settings
}

/// [`settings`] after a change of a setting that the engine reads as it is.
fn settings_with(change: impl FnOnce(&mut ProxyConfig)) -> Settings {
    let mut settings = settings();
    change(&mut settings.config);
    settings
}

/// A request, as a list of arguments.
type Sent = Vec<String>;

/// An empty request.
const NOTHING: [Sent; 0] = [];

fn group(id: u32, master: &str, has_replicas: bool) -> Group {
    Group {
        id,
        master: Arc::from(master),
        replicas: Vec::new(),
        has_replicas,
        guarded: false,
        write_acks: Default::default(),
        own_replicas: None,
        tenure: Default::default(),
    }
}

/// The content of a bulk string.
fn bulk(text: &str) -> String {
    format!("${}\r\n{text}\r\n", text.len())
}

/// The request in wire format.
fn request(words: &str) -> Vec<u8> {
    let words: Vec<&[u8]> = words.split(' ').map(str::as_bytes).collect();
    let mut bytes = Vec::new();
    crate::resp::write::request(&mut bytes, &words);
    bytes
}

/// Parses the requests in the bytes that were sent.
fn requests(mut bytes: &[u8]) -> Vec<Sent> {
    let mut all = Vec::new();
    let limits = settings().limits;
    while !bytes.is_empty() {
        let mut progress = Progress::default();
        let Parsed::Complete(len) = parse(bytes, &mut progress, &limits) else {
            panic!("not a request: {}", bytes.escape_ascii());
        };
        let request = crate::resp::Request::new(&bytes[..len], &progress.args);
        let args = (0..request.len()).map(|arg| String::from_utf8_lossy(request.arg(arg)));
        all.push(args.map(|arg| arg.into_owned()).collect());
        bytes = &bytes[len..];
    }
    all
}

/// A topology in which every slot has this master and these replicas.
fn one_group(epoch: u64, master: &str, replicas: &[&str]) -> Arc<Topology> {
    let set: Vec<Arc<str>> = replicas.iter().map(|address| Arc::from(*address)).collect();
    let slot = Slot { state: SlotState::Stable(GroupIndex(0)), locked: false };
    Arc::new(Topology {
        epoch,
        groups: vec![Group {
            id: 1,
            master: Arc::from(master),
            replicas: if set.is_empty() { vec![] } else { vec![set] },
            has_replicas: false,
            guarded: false,
            write_acks: Default::default(),
            own_replicas: None,
            tenure: Default::default(),
        }],
        slots: vec![slot; SLOT_COUNT],
        placement: Arc::default(),
        has_plain_fences: false,
        users: Default::default(),
        rules: Default::default(),
    })
}

impl Rig {
    fn new(settings: Settings) -> Self {
        let mut engine = Engine::new(settings, 0, 0, 1);
        engine.on_topology(&one_group(1, "a:1", &[]));
        let session = engine.on_client_open(1, None);
        let (fence, users) = ("$-1\r\n".into(), "*0\r\n".into());
        let (old, identity) = (Vec::new(), bulk(""));
        let mut rig =
            Self { engine, session, epoch: 1, fence, users, old, unknown: None, identity };
        rig.serve();
        rig
    }

    fn install(&mut self, master: &str, replicas: &[&str]) {
        self.epoch += 1;
        self.engine.on_topology(&one_group(self.epoch, master, replicas));
        self.serve();
    }

    /// Carries out the engine's effects on connections to servers. Returns all other effects.
    fn serve(&mut self) -> Vec<Effect> {
        let mut servers = Servers { rig: self, left: Vec::new() };
        while servers.carry_out(0).expect("every effect is accepted") {}
        servers.left
    }

    /// The server's replies to a handshake.
    fn greet(&self, mut greeting: &[u8], address: &str) -> Vec<u8> {
        let mut replies = Vec::new();
        let mut progress = Progress::default();
        while let Parsed::Complete(len) =
            parse(greeting, &mut progress, &self.engine.core.settings.limits)
        {
            let request = String::from_utf8_lossy(&greeting[..len]).into_owned();
            let reply = if self.unknown.is_some_and(|word| request.contains(word)) {
                "-ERR unknown command\r\n"
            } else if request.ends_with("\r\nGET\r\n$15\r\n__codis_fence__\r\n") {
                &self.fence
            } else if request.ends_with("\r\nACL\r\n$5\r\nUSERS\r\n") {
                &self.users
            } else if request.ends_with("\r\nINFO\r\n$6\r\nserver\r\n") {
                "$22\r\n# Server\r\nrun_id:two\r\n\r\n"
            } else if request.ends_with("\r\nHELLO\r\n$1\r\n3\r\n") && self.old.contains(&address) {
                "-ERR unknown command `HELLO`, with args beginning with: `3`, \r\n"
            } else if request.ends_with("\r\nCLIENT\r\n$4\r\nINFO\r\n") {
                &self.identity
            } else if request.ends_with("\r\nCLIENT\r\n$2\r\nID\r\n") {
                ":7\r\n"
            } else {
                "+OK\r\n"
            };
            replies.extend_from_slice(reply.as_bytes());
            greeting = &greeting[len..];
            progress.clear();
        }
        replies
    }

    fn ask(&mut self, requests: &str) {
        let bytes = requests.replace(' ', "\r\n");
        self.engine.on_client_bytes(self.session, bytes.as_bytes());
    }

    /// Takes all output for a backend and reports it as sent.
    fn sent(&mut self, backend: BackendId) -> Vec<u8> {
        let mut all = Vec::new();
        while let Some(segment) = self.engine.take_backend_output(backend) {
            all.extend_from_slice(&segment);
            self.engine.on_backend_sent(backend, segment.len());
            self.engine.recycle_backend(backend, segment);
        }
        all
    }

    /// Sends a null reply to every request in flight.
    fn answer(&mut self) {
        let backends: Vec<BackendId> =
            self.engine.core.backends.iter().map(|(index, _)| index).collect();
        for backend in backends {
            self.sent(backend);
            let count = self.engine.core.backends[backend].in_flight.len();
            self.engine.on_backend_bytes(backend, &b"$-1\r\n".repeat(count));
        }
    }

    /// Takes all output for the client and reports it as sent.
    fn replies(&mut self) -> String {
        let mut all = Vec::new();
        while let Some(segment) = self.engine.take_client_output(self.session) {
            all.extend_from_slice(&segment);
            self.engine.on_client_sent(self.session, segment.len());
            self.engine.recycle(segment);
        }
        String::from_utf8(all).expect("text")
    }

    fn to(&mut self, now_us: u64) {
        while let Some(at) = self.engine.next_deadline().filter(|at| *at <= now_us) {
            self.engine.set_now(at.max(self.engine.core.now_us));
            self.engine.on_tick();
        }
        self.engine.set_now(now_us);
    }

    /// The only connected backend in RESP2 with this address and database.
    fn backend(&self, address: &str, database: u16) -> BackendId {
        let mut found = self.engine.core.backends.iter().filter(|(_, backend)| {
            &*backend.address == address
                && backend.database == database
                && !backend.retired
                && backend.role == backend::Role::Shared
                && backend.protocol == crate::resp::Protocol::Resp2
        });
        let (backend, _) = found.next().expect("a backend");
        assert!(found.next().is_none(), "two backends");
        backend
    }
}

/// Servers that accept every connection and answer its handshake. Clients and the control thread
/// are played by the test.
struct Servers<'a> {
    rig: &'a mut Rig,
    /// The effects that are left to the test.
    left: Vec<Effect>,
}

impl Drive for Servers<'_> {
    fn with_engine<T>(&mut self, _: usize, work: impl FnOnce(&mut Engine) -> T) -> Option<T> {
        Some(work(&mut self.rig.engine))
    }

    fn observe(&mut self, _: usize, effect: &Effect) {
        if !matches!(
            effect,
            Effect::Connect { .. }
                | Effect::CloseBackend { .. }
                | Effect::LocalAddress { .. }
                | Effect::CheckAcks { .. }
        ) {
            self.left.push(effect.clone());
        }
    }

    fn on_connect(&mut self, _: usize, backend: BackendId, address: &str) -> Result<(), String> {
        let rig = &mut *self.rig;
        rig.engine.on_backend_open(backend);
        // A handshake may continue after it seemed complete.
        while matches!(rig.engine.core.backends[backend].state, backend::State::Handshake(_)) {
            let greeting = rig.sent(backend);
            if greeting.is_empty() {
                break;
            }
            let replies = rig.greet(&greeting, address);
            rig.engine.on_backend_bytes(backend, &replies);
        }
        Ok(())
    }

    fn on_close_backend(&mut self, _: usize, backend: BackendId) -> Result<(), String> {
        self.rig.engine.on_backend_closed(backend, "closed");
        Ok(())
    }

    fn on_close_client(&mut self, _: usize, _: SessionId) -> Result<(), String> {
        Ok(())
    }

    fn on_ask(&mut self, _: usize, _: SessionId, _: u32, _: &[Vec<u8>]) -> Result<(), String> {
        Ok(())
    }

    fn on_message(&mut self, _: usize, _: &Effect) -> Result<(), String> {
        Ok(())
    }
}

const GET: &str = "*2 $3 GET $1 k ";
