//! Tests of the engine with single situations that the simulation found or cannot reach.

mod cache;
mod cross_slot;
mod drain;
mod fanout;
mod fault;
mod fence;
mod gone;
mod health;
mod hello;
mod learned;
mod lending;
mod many;
mod placed;
mod pubsub;
mod server_user;
mod settle;
mod several;
mod sort;
mod tracking;
mod traffic;
mod transactions;
mod waits;
mod write_acks;

use super::connections::in_flight::{InFlight, Kind};
use super::connections::lane::Lane;
use super::*;
use crate::config::{ProxyConfig, Transactions};
use crate::drive::Drive;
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
    /// The addresses of servers that do not support HELLO.
    old: Vec<&'static str>,
    /// Servers reject handshake requests with this word as unknown.
    unknown: Option<&'static str>,
}

fn settings() -> Settings {
    let mut settings = Settings::new(&ProxyConfig::default(), "token");
    settings.recv_timeout_us = 1_000_000;
    settings.send_timeout_us = 1_000_000;
    settings.ping_us = 0;
    settings.ping_timeout_us = 0;
    settings.replica_lag_us = 0;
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
        let request = crate::resp::Request { bytes: &bytes[..len], args: &progress.args };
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
        }],
        slots: vec![slot; SLOT_COUNT],
        placement: Arc::default(),
    })
}

impl Rig {
    fn new(settings: Settings) -> Self {
        let mut engine = Engine::new(settings, 0, 0, 1);
        engine.on_topology(&one_group(1, "a:1", &[]));
        let session = engine.on_client_open(1, None);
        let fence = "$-1\r\n".into();
        let mut rig = Self { engine, session, epoch: 1, fence, old: Vec::new(), unknown: None };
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
            parse(greeting, &mut progress, &self.engine.settings.limits)
        {
            let request = String::from_utf8_lossy(&greeting[..len]).into_owned();
            let reply = if self.unknown.is_some_and(|word| request.contains(word)) {
                "-ERR unknown command\r\n"
            } else if request.ends_with("\r\nGET\r\n$15\r\n__codis_fence__\r\n") {
                &self.fence
            } else if request.ends_with("\r\nINFO\r\n$6\r\nserver\r\n") {
                "$22\r\n# Server\r\nrun_id:two\r\n\r\n"
            } else if request.ends_with("\r\nHELLO\r\n$1\r\n3\r\n") && self.old.contains(&address) {
                "-ERR unknown command `HELLO`, with args beginning with: `3`, \r\n"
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
            self.engine.backends.iter().map(|(index, _)| index).collect();
        for backend in backends {
            self.sent(backend);
            let count = self.engine.backends[backend].in_flight.len();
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
            self.engine.set_now(at.max(self.engine.now_us));
            self.engine.on_tick();
        }
        self.engine.set_now(now_us);
    }

    /// The only connected backend in RESP2 with this address and database.
    fn backend(&self, address: &str, database: u16) -> BackendId {
        let mut found = self.engine.backends.iter().filter(|(_, backend)| {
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
        if !matches!(effect, Effect::Connect { .. } | Effect::CloseBackend { .. }) {
            self.left.push(effect.clone());
        }
    }

    fn on_connect(&mut self, _: usize, backend: BackendId, address: &str) -> Result<(), String> {
        let rig = &mut *self.rig;
        rig.engine.on_backend_open(backend);
        // A handshake may continue after it seemed complete.
        while matches!(rig.engine.backends[backend].state, backend::State::Handshake(_)) {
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

#[test]
fn all_requests_of_a_client_that_turns_replies_off_and_disconnects_are_run() {
    let mut settings = settings();
    settings.session_requests_max = 1;
    let mut rig = Rig::new(settings);
    rig.ask("*3 $6 CLIENT $5 REPLY $3 OFF ");
    // The requests after the first GET wait for its reply. A PING is answered immediately.
    rig.ask(&format!("{GET}*1 $4 PING {GET}*1 $4 PING {GET}"));
    rig.engine.on_client_eof(rig.session);
    let backend = rig.backend("a:1", 0);
    let mut gets = 0;
    for _ in 0..3 {
        rig.serve();
        gets += usize::from(!rig.sent(backend).is_empty());
        rig.engine.on_backend_bytes(backend, b"$-1\r\n");
    }
    assert_eq!(gets, 3);
    let closed = Effect::CloseClient { session: rig.session };
    assert_eq!(rig.serve().last(), Some(&closed));
}

#[test]
fn a_replica_that_becomes_the_master_keeps_no_connection_under_another_database() {
    let mut settings = settings();
    settings.config.backend_primary_parallel = 1;
    settings.config.backend_replica_parallel = 2;
    settings.config.backend_primary_only = false;
    let mut rig = Rig::new(settings);
    rig.install("a:1", &["b:1"]);
    rig.ask("*2 $6 SELECT $1 1 ");
    // Both connections to the replica are made on first use.
    for key in ["k", "m", "l", "n"] {
        rig.ask(&GET.replace('k', key));
        rig.serve();
    }
    rig.answer();
    rig.install("b:1", &[]);
    rig.ask(GET);
    rig.serve();
    let at = rig.backend("b:1", 1);
    assert!(!rig.sent(at).is_empty(), "the request went elsewhere");
}

#[test]
fn replies_wait_only_for_later_ones_of_the_same_pipeline() {
    let mut rig = Rig::new(settings());
    let backend = rig.backend("a:1", 0);
    let reply = |rig: &mut Rig, reply: &str| {
        rig.sent(backend);
        rig.engine.on_backend_bytes(backend, reply.as_bytes());
        rig.engine.awaits_rest_of_pipeline(rig.session)
    };
    rig.ask(&GET.repeat(3));
    assert!(reply(&mut rig, "$-1\r\n") && reply(&mut rig, "$-1\r\n"));
    assert!(!reply(&mut rig, "$-1\r\n"), "the pipeline is complete");
    rig.replies();

    rig.ask(GET);
    rig.ask(GET);
    assert!(!reply(&mut rig, "$-1\r\n"), "the requests came one by one");
    rig.answer();
    rig.replies();

    rig.ask(&GET.repeat(2));
    assert!(!reply(&mut rig, &bulk(&"x".repeat(20_000))), "the reply is worth a send by itself");
}

#[test]
fn a_steady_stream_of_requests_does_not_keep_a_frozen_server_alive() {
    let mut rig = Rig::new(settings());
    let backend = rig.backend("a:1", 0);
    for tenth in 0..20 {
        rig.to(tenth * 100_000);
        if tenth < 10 {
            assert!(rig.replies().is_empty(), "too early");
        }
        rig.ask(GET);
        rig.sent(backend);
    }
    let replies = rig.replies();
    assert!(
        replies.starts_with("-ERR backend a:1: connection lost before the reply arrived"),
        "{replies:?}"
    );
}

#[test]
fn time_and_the_slow_log_follow_the_machines_clock_when_it_is_set() {
    let mut settings = settings();
    (settings.slow_us, settings.config.slowlog_max_len) = (0, 8);
    let mut rig = Rig::new(settings);
    for (now_us, unix_us) in [(1, 1_700_000_000_000_000), (2, 1_600_000_000_000_009)] {
        rig.engine.set_now(now_us);
        rig.engine.set_unix(unix_us);
        rig.ask("*1 $4 TIME ");
        let (seconds, micros) = (unix_us / 1_000_000, unix_us % 1_000_000);
        assert_eq!(rig.replies(), format!("*2\r\n$10\r\n{seconds}\r\n$1\r\n{micros}\r\n"));
        rig.ask(GET);
        rig.answer();
        rig.replies();
        let slow = rig.engine.slowlog();
        assert_eq!(slow.first().map(|slow| slow.unix_time_s), Some(seconds));
    }
}

#[test]
fn a_large_request_that_is_still_being_sent_is_given_time() {
    let mut rig = Rig::new(settings());
    let backend = rig.backend("a:1", 0);
    let value = "v".repeat(100_000);
    rig.ask(&format!("*3 $3 SET $1 k $100000 {value} "));
    let segment = rig.engine.take_backend_output(backend).expect("a request");
    for tenth in 0..30 {
        rig.to(tenth * 100_000);
        rig.engine.on_backend_sent(backend, 1_000);
    }
    assert!(rig.replies().is_empty());
    rig.engine.on_backend_sent(backend, segment.len() - 30_000);
    rig.to(3_500_000);
    assert!(rig.replies().is_empty());
    rig.to(4_100_000);
    assert!(rig.replies().contains("backend_recv_timeout"));
}

#[test]
fn a_changed_timeout_applies_to_existing_connections() {
    let mut none = settings();
    none.recv_timeout_us = 0;
    none.send_timeout_us = 0;
    let mut rig = Rig::new(none);
    let backend = rig.backend("a:1", 0);
    rig.ask(GET);
    rig.sent(backend);
    rig.engine.on_settings(settings());
    rig.to(1_000_000);
    assert!(rig.replies().contains("backend_recv_timeout"));
}

#[test]
fn sessions_that_come_and_go_while_a_slot_is_locked_leave_nothing() {
    let mut rig = Rig::new(settings());
    let mut locked = (*one_group(2, "a:1", &[])).clone();
    locked.slots.iter_mut().for_each(|slot| slot.locked = true);
    rig.engine.on_topology(&Arc::new(locked));
    for client in 0..10_000 {
        rig.session = rig.engine.on_client_open(client, None);
        rig.ask(GET);
        rig.engine.on_client_closed(rig.session);
    }
    assert!(rig.engine.parked.len() < 100, "{}", rig.engine.parked.len());
}

#[test]
fn a_request_of_many_small_arguments_is_not_copied_with_every_piece_of_it() {
    let mut rig = Rig::new(settings());
    rig.ask("*200001 $3 DEL ");
    let piece = "$1 k ".repeat(1_000);
    let mut moves = 0;
    let mut capacity = 0;
    for _ in 0..190 {
        rig.ask(&piece);
        let now = rig.engine.sessions[rig.session].input.capacity();
        moves += usize::from(now != capacity);
        capacity = now;
    }
    assert!(moves < 20, "{moves} times");
}

#[test]
fn no_effect_names_a_session_after_its_connection_is_lost() {
    let mut rig = Rig::new(settings());
    rig.ask(GET);
    let backend = rig.backend("a:1", 0);
    rig.sent(backend);
    // Half of a reply has been sent, so losing the server closes the session.
    rig.engine.on_backend_bytes(backend, b"$100\r\nhalf");
    rig.engine.on_client_lost(rig.session);
    rig.engine.on_backend_closed(backend, "gone");
    assert_eq!(rig.serve(), []);
    rig.engine.on_client_closed(rig.session);
    assert_eq!(rig.engine.sessions(), 0);
}

#[test]
fn a_session_asks_the_control_thread_one_question_at_a_time() {
    let mut rig = Rig::new(settings());
    rig.ask(&"*2 $6 CLIENT $4 LIST ".repeat(3));
    for round in 0..3_u32 {
        let effects = rig.serve();
        let asked: Vec<u32> = effects
            .iter()
            .filter_map(|effect| match effect {
                Effect::Ask { sequence, .. } => Some(*sequence),
                _ => None,
            })
            .collect();
        assert_eq!(asked, [round]);
        rig.engine.on_answer(rig.session, round, b"+list\r\n");
    }
    rig.serve();
    assert_eq!(rig.replies(), "+list\r\n".repeat(3));
    rig.engine.audit().expect("healthy");
}

#[test]
fn commands_for_the_control_thread_run_for_a_client_with_replies_off() {
    let mut rig = Rig::new(settings());
    let asks = |effects: &[Effect]| effects.iter().any(|e| matches!(e, Effect::Ask { .. }));
    for (choice, sequence) in
        [("*3 $6 CLIENT $5 REPLY $3 OFF ", 1), ("*3 $6 CLIENT $5 REPLY $4 SKIP ", 4)]
    {
        rig.ask(choice);
        rig.ask("*4 $6 CONFIG $3 SET $7 timeout $1 1 ");
        assert!(asks(&rig.serve()), "{choice}");
        rig.engine.on_answer(rig.session, sequence, b"+OK\r\n");
        rig.serve();
        assert_eq!(rig.replies(), "");
        rig.ask("*3 $6 CLIENT $5 REPLY $2 ON ");
        assert_eq!(rig.replies(), "+OK\r\n");
    }
    rig.ask("*2 $6 CLIENT $4 LIST ");
    assert!(asks(&rig.serve()));
    rig.engine.on_answer(rig.session, 6, b"+list\r\n");
    assert_eq!(rig.replies(), "+list\r\n", "one reply was skipped");
}

#[test]
fn a_reply_that_waits_for_its_turn_is_counted_as_it_arrives() {
    let mut settings = settings();
    settings.output_bytes_hard = 100_000;
    settings.config.backend_primary_parallel = 2;
    let mut rig = Rig::new(settings);
    let slot = |key: &str| crate::slots::slot(key.as_bytes()) % 2;
    let other = ["a", "b", "c", "d"].into_iter().find(|key| slot(key) != slot("k"));
    let other = other.expect("one of them is odd");
    rig.ask(&format!("{GET}*2 $3 GET $1 {other} "));
    // The first request gets no reply.
    rig.serve();
    let backends: Vec<BackendId> = rig.engine.backends.iter().map(|(index, _)| index).collect();
    let request = format!("$1\r\n{other}\r\n");
    let mut late = backends
        .into_iter()
        .filter(|backend| String::from_utf8_lossy(&rig.sent(*backend)).contains(&request));
    let late = late.next().expect("a backend has it");
    rig.engine.on_backend_bytes(late, b"$1000000\r\n");
    for _ in 0..20 {
        rig.engine.on_backend_bytes(late, &[b'x'; 10_000]);
    }
    assert_eq!(rig.serve(), [Effect::CloseClient { session: rig.session }]);
    assert!(rig.engine.backends[late].partial.len() <= 110_000);
    // The rest of the reply is read and dropped, and the connection stays in use.
    rig.engine.on_backend_bytes(late, &[b'x'; 800_000]);
    rig.engine.on_backend_bytes(late, b"\r\n");
    assert!(rig.engine.backends[late].in_flight.is_empty());
    rig.engine.audit().expect("healthy");
}

#[test]
fn reads_still_go_to_the_replica_after_a_write_has_gone_to_the_master() {
    let mut settings = settings();
    settings.config.backend_primary_only = false;
    let mut rig = Rig::new(settings);
    rig.install("a:1", &["b:1"]);
    // The first read requests the connection to the replica.
    rig.ask(GET);
    rig.serve();
    let (master, replica) = (rig.backend("a:1", 0), rig.backend("b:1", 0));
    rig.sent(master);
    for _ in 0..3 {
        rig.ask("*3 $3 SET $1 k $1 v ");
        rig.ask(GET);
        assert!(rig.sent(master).starts_with(b"*3\r\n$3\r\nSET"));
        assert!(rig.sent(replica).starts_with(b"*2\r\n$3\r\nGET"));
    }
}

#[test]
fn an_unauthenticated_client_has_a_shorter_idle_timeout() {
    let mut settings = settings();
    (settings.session_recv_timeout_s, settings.session_send_timeout_s) = (0, 0);
    settings.users = settings.users.with_default_password("sesame");
    for knows in [true, false] {
        let mut rig = Rig::new(settings.clone());
        if knows {
            rig.ask("*2 $4 AUTH $6 sesame ");
        }
        rig.to(59_000_000);
        assert_eq!(rig.serve(), []);
        rig.to(70_000_000);
        let cut = Effect::CloseClient { session: rig.session };
        assert_eq!(rig.serve(), if knows { vec![] } else { vec![cut] });
    }
}

#[test]
fn a_session_that_waits_for_a_slot_is_closed_after_its_idle_timeout() {
    let mut settings = settings();
    settings.session_recv_timeout_s = 10;
    let mut rig = Rig::new(settings);
    let mut locked = (*one_group(2, "a:1", &[])).clone();
    locked.slots.iter_mut().for_each(|slot| slot.locked = true);
    rig.engine.on_topology(&Arc::new(locked));
    rig.serve();
    rig.ask(GET);
    assert_eq!(rig.serve(), [Effect::Pause { session: rig.session }]);
    rig.to(9_000_000);
    assert_eq!(rig.serve(), []);
    rig.to(12_000_000);
    assert_eq!(rig.serve(), [Effect::CloseClient { session: rig.session }]);
}

/// A proxy with a master and a connected replica.
fn with_replica(primary_only: bool) -> (Rig, BackendId, BackendId) {
    let mut settings = settings();
    settings.config.backend_primary_only = primary_only;
    let mut rig = Rig::new(settings);
    rig.install("a:1", &["b:1"]);
    // The first read requests the connection to the replica.
    rig.ask("*1 $8 READONLY ");
    rig.ask(GET);
    rig.serve();
    rig.answer();
    let (master, replica) = (rig.backend("a:1", 0), rig.backend("b:1", 0));
    assert_eq!(rig.replies(), "+OK\r\n$-1\r\n");
    (rig, master, replica)
}

#[test]
fn a_client_chooses_by_readonly_and_readwrite_where_its_reads_go() {
    for primary_only in [false, true] {
        let (mut rig, master, replica) = with_replica(primary_only);
        for (choice, to_replica) in [
            ("*1 $8 READONLY ", true),
            ("*1 $9 READWRITE ", false),
            ("*1 $8 READONLY ", true),
            ("*1 $5 RESET ", !primary_only),
        ] {
            rig.ask(choice);
            rig.ask(GET);
            let (there, here) = (rig.sent(replica), rig.sent(master));
            assert_eq!(!there.is_empty(), to_replica, "{choice}: primary_only {primary_only}");
            assert_eq!(!here.is_empty(), !to_replica, "{choice}: primary_only {primary_only}");
            rig.answer();
            // Writes are never sent to it.
            rig.ask("*3 $3 SET $1 k $1 v ");
            assert!(rig.sent(replica).is_empty() && !rig.sent(master).is_empty());
            rig.answer();
        }
        rig.engine.audit().expect("healthy");
    }
}

#[test]
fn a_read_that_a_replica_cannot_answer_goes_to_the_master() {
    let (mut rig, master, replica) = with_replica(false);
    rig.ask(GET);
    assert!(!rig.sent(replica).is_empty());
    rig.engine.on_backend_bytes(replica, b"-LOADING Redis is loading the dataset in memory\r\n");
    assert_eq!(rig.sent(master), GET.replace(' ', "\r\n").into_bytes());
    rig.engine.on_backend_bytes(master, b"$1\r\nv\r\n");
    assert_eq!(rig.replies(), "$1\r\nv\r\n");
    // The replica gets no reads for a while.
    rig.ask(GET);
    assert!(rig.sent(replica).is_empty());
    rig.answer();
    rig.to(1_500_000);
    rig.answer();
    rig.replies();
    rig.ask(&GET.repeat(2));
    rig.sent(replica);
    // With other requests in flight it could overtake them, so the client gets the replica's error.
    rig.engine.on_backend_bytes(replica, &b"-MASTERDOWN no\r\n".repeat(2));
    assert!(rig.replies().starts_with("-MASTERDOWN no\r\n"));
    rig.engine.audit().expect("healthy");
}

#[test]
fn a_read_goes_to_another_server_only_if_that_has_all_of_its_keys() {
    for lost in [false, true] {
        let (mut rig, master, replica) = with_replica(false);
        rig.ask("*3 $4 MGET $1 k $1 l ");
        assert!(!rig.sent(replica).is_empty());
        // The slot of the second key leaves the group.
        let mut topology = Topology::clone(&one_group(rig.epoch + 1, "a:1", &["b:1"]));
        topology.slots[usize::from(crate::slots::slot(b"l"))].locked = true;
        rig.engine.on_topology(&Arc::new(topology));
        match lost {
            true => rig.engine.on_backend_closed(replica, "gone"),
            false => rig.engine.on_backend_bytes(replica, b"-LOADING data\r\n"),
        }
        rig.engine.finish_turn();
        assert!(rig.sent(master).is_empty(), "lost: {lost}");
        assert!(rig.replies().starts_with('-'), "lost: {lost}");
    }
}

#[test]
fn requests_of_paused_clients_run_afterwards_in_order() {
    for all in [false, true] {
        let mut rig = Rig::new(settings());
        let backend = rig.backend("a:1", 0);
        rig.engine.pause_clients(500_000, all);
        rig.ask(GET);
        rig.ask("*3 $3 SET $1 k $1 v ");
        rig.ask(GET);
        rig.serve();
        let sent = String::from_utf8(rig.sent(backend)).expect("text");
        assert_eq!(sent.contains("GET"), !all, "reads wait when all do");
        assert!(!sent.contains("SET"), "writes wait");
        rig.answer();
        rig.engine.audit().expect("healthy");
        if all {
            rig.to(600_000);
        } else {
            rig.engine.unpause_clients();
        }
        rig.serve();
        let sent = String::from_utf8(rig.sent(backend)).expect("text");
        assert!(sent.contains("SET") && sent.ends_with("$3\r\nGET\r\n$1\r\nk\r\n"), "{sent}");
        rig.answer();
        assert_eq!(rig.replies(), "$-1\r\n".repeat(3));
        rig.engine.audit().expect("healthy");
    }
}

#[test]
fn a_session_with_no_touch_has_other_connections_and_an_older_server_is_no_obstacle() {
    let mut rig = Rig::new(settings());
    let plain = rig.backend("a:1", 0);
    rig.ask("*1 $4 PING *3 $6 CLIENT $8 NO-TOUCH $2 ON *2 $3 GET $1 k ");
    assert_eq!(rig.replies(), "+PONG\r\n+OK\r\n");
    let is_other = |rig: &Rig| {
        let mut all = rig.engine.backends.iter();
        all.find(|(_, backend)| backend.no_touch).map(|(index, _)| index)
    };
    let other = is_other(&rig).expect("a separate connection");
    assert_ne!(other, plain);
    rig.engine.on_backend_open(other);
    let greeting = String::from_utf8(rig.sent(other)).expect("text");
    assert!(
        greeting.ends_with("*3\r\n$6\r\nCLIENT\r\n$8\r\nNO-TOUCH\r\n$2\r\nON\r\n"),
        "{greeting}"
    );
    let refused = b"+OK\r\n$-1\r\n-ERR unknown subcommand 'NO-TOUCH'. Try CLIENT HELP.\r\n";
    rig.engine.on_backend_bytes(other, refused);
    assert_eq!(rig.sent(other), b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n");
    rig.engine.on_backend_bytes(other, b"$1\r\n1\r\n");
    assert_eq!(rig.replies(), "$1\r\n1\r\n");
    rig.ask("*3 $6 CLIENT $8 NO-TOUCH $3 OFF *2 $3 GET $1 k ");
    assert_eq!(rig.sent(plain), b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n");
    assert_eq!(rig.sent(other), b"");
}

#[test]
fn the_idle_time_of_a_client_begins_with_its_last_reply() {
    let mut settings = settings();
    settings.session_recv_timeout_s = 10;
    settings.recv_timeout_us = 0;
    let mut rig = Rig::new(settings);
    rig.ask(GET);
    let master = rig.backend("a:1", 0);
    rig.sent(master);
    rig.to(15_000_000);
    assert_eq!(rig.serve(), []);
    rig.answer();
    assert_eq!(rig.replies(), "$-1\r\n");
    rig.to(20_000_000);
    assert_eq!(rig.serve(), []);
    rig.to(30_000_000);
    assert_eq!(rig.serve(), [Effect::CloseClient { session: rig.session }]);
}

#[test]
fn a_timeout_of_a_second_is_not_over_when_the_next_second_begins() {
    let mut settings = settings();
    (settings.session_recv_timeout_s, settings.session_send_timeout_s) = (1, 1);
    let mut rig = Rig::new(settings);
    rig.to(990_000);
    rig.ask("*1 $4 PING ");
    rig.to(1_100_000);
    assert_eq!(rig.serve(), [], "the reply is 110 ms old");
    assert_eq!(rig.replies(), "+PONG\r\n");
    rig.to(1_900_000);
    assert_eq!(rig.serve(), []);
    rig.to(3_200_000);
    assert_eq!(rig.serve(), [Effect::CloseClient { session: rig.session }]);
}

#[test]
fn a_long_pipeline_is_not_moved_for_each_of_its_requests() {
    const COUNT: usize = 10_000;
    let mut rig = Rig::new(settings());
    rig.ask(&"*1 $6 DBSIZE ".repeat(COUNT));
    let target = &rig.engine.sessions[rig.session];
    assert_eq!(target.input.len(), COUNT * 16, "it stays where it is");
    assert_eq!(target.waiting_input().len(), (COUNT - 1) * 16);
    let mut replies = 0;
    for _ in 0..COUNT {
        rig.answer();
        rig.serve();
        replies += rig.replies().matches("\r\n").count();
    }
    assert_eq!(replies, COUNT);
    assert!(rig.engine.sessions[rig.session].input.is_empty());
}

#[test]
fn a_script_that_a_replica_cannot_run_is_loaded_on_the_master_first() {
    let (mut rig, master, replica) = with_replica(false);
    rig.engine.on_client_bytes(rig.session, &request("EVAL x 1 k"));
    rig.answer();
    rig.replies();
    // The digest of `x`.
    let call = request("EVALSHA_RO 11f6ad8ec52a2984abaafd7c3b516503785c2072 1 k");
    rig.engine.on_client_bytes(rig.session, &call);
    assert_eq!(requests(&rig.sent(replica)).len(), 2);
    rig.engine.on_backend_bytes(replica, &b"-LOADING data\r\n".repeat(2));
    let sent = requests(&rig.sent(master));
    assert_eq!(sent[0], ["SCRIPT", "LOAD", "x"]);
    assert_eq!(sent[1][0], "EVALSHA_RO");
}
