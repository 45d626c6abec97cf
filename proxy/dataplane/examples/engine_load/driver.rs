//! The engine without a network: this passes bytes in and out, as a shard's driver does.

use codis_dataplane::config::ProxyConfig;
use codis_dataplane::drive::Drive;
use codis_dataplane::engine::{Engine, Settings};
use codis_dataplane::ids::{BackendId, SessionId};
use codis_dataplane::slots::{SLOT_COUNT, slot};
use codis_dataplane::topology::{Group, GroupIndex, Slot, SlotState, Topology};
use codis_dataplane::users::{CentralUsers, DEFAULT};
use codis_proto::meta::v1::{self as pb, PlacementRule};
use codis_state::placement::Placement;
use std::sync::Arc;

pub(crate) const SESSIONS: u32 = 16;
const PIPELINE: usize = 16;
const VALUE: [u8; 64] = [b'v'; 64];
const BACKENDS: usize = 2;
/// Microseconds from one turn to the next.
pub(crate) const TURN_US: u64 = 100;

/// The bytes of one turn: the requests of each session, and the replies of each backend.
pub(crate) struct Load {
    requests: Vec<u8>,
    replies: [Vec<u8>; BACKENDS],
    pub(crate) requests_a_session: usize,
}

/// A key that is served by the backend with this number.
fn key(backend: usize, number: usize) -> String {
    let mut keys = (0..).map(|salt| format!("key:{:06}", number * 1_000 + salt));
    let on = |key: &String| usize::from(slot(key.as_bytes())) % BACKENDS == backend;
    keys.find(on).unwrap_or_default()
}

fn bulk(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(format!("${}\r\n", bytes.len()).as_bytes());
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
}

fn request(out: &mut Vec<u8>, args: &[&[u8]]) {
    out.extend_from_slice(format!("*{}\r\n", args.len()).as_bytes());
    args.iter().for_each(|arg| bulk(out, arg));
}

impl Load {
    /// The load with this name.
    pub(crate) fn named(name: &str) -> Option<Self> {
        let mut requests = Vec::new();
        let mut replies = [Vec::new(), Vec::new()];
        for number in 0..PIPELINE {
            let backend = number % BACKENDS;
            let key = key(backend, number);
            match name {
                "get" | "placed" | "limited" | "restricted" => {
                    request(&mut requests, &[b"GET", key.as_bytes()]);
                    bulk(&mut replies[backend], &VALUE);
                }
                "set" => {
                    request(&mut requests, &[b"SET", key.as_bytes(), &VALUE]);
                    replies[backend].extend_from_slice(b"+OK\r\n");
                }
                "mget" => Self::mget(number, &mut requests, &mut replies),
                _ => return None,
            }
        }
        for backend in &mut replies {
            *backend = backend.repeat(SESSIONS as usize);
        }
        Some(Self { requests, replies, requests_a_session: PIPELINE })
    }

    /// Ten keys, five on each backend.
    fn mget(number: usize, requests: &mut Vec<u8>, replies: &mut [Vec<u8>; BACKENDS]) {
        let keys: Vec<String> = (0..10).map(|i| key(i % BACKENDS, number * 10 + i)).collect();
        let mut args: Vec<&[u8]> = vec![b"MGET"];
        args.extend(keys.iter().map(|key| key.as_bytes()));
        request(requests, &args);
        for backend in replies {
            backend.extend_from_slice(b"*5\r\n");
            (0..5).for_each(|_| bulk(backend, &VALUE));
        }
    }
}

/// The default user with these rules, and with all three limits.
fn limited_default(rules: &str) -> CentralUsers {
    let edit = pb::UserEdit {
        name: DEFAULT.into(),
        rules: ["on", "nopass"].into_iter().chain(rules.split(' ')).map(String::from).collect(),
        requests_per_second: Some(1 << 30),
        bytes_per_second: Some(1 << 40),
        connections: Some(SESSIONS),
    };
    let user = codis_state::users::edited(pb::User::default(), &edit, &|_, _| Ok(()));
    let users = [(edit.name, user.expect("the rules are valid"))].into();
    CentralUsers::of(&pb::Topology { users, ..Default::default() })
}

/// An engine with its sessions and backends.
pub(crate) struct Driver {
    engine: Engine,
    sessions: Vec<SessionId>,
    /// Each backend has its number here.
    backends: Vec<(BackendId, usize)>,
    /// How many bytes of replies were sent.
    replied: usize,
}

impl Drive for Driver {
    fn with_engine<T>(&mut self, _: usize, work: impl FnOnce(&mut Engine) -> T) -> Option<T> {
        Some(work(&mut self.engine))
    }

    fn on_connect(&mut self, node: usize, backend: BackendId, address: &str) -> Result<(), String> {
        self.backends.push((backend, usize::from(address.ends_with(":1"))));
        self.engine.on_backend_open(backend);
        self.on_backend_output(node, backend);
        self.engine.on_backend_bytes(backend, b"+OK\r\n+OK\r\n+OK\r\n$-1\r\n");
        Ok(())
    }

    fn send_to_client(&mut self, _: usize, _: SessionId, bytes: &[u8]) {
        self.replied += bytes.len();
    }
}

impl Driver {
    /// Connects sessions and backends. None of the `rules` placement rules matches a key of the
    /// load, and it stays below the limits that a `user` with ACL rules gets.
    pub(crate) fn new(rules: usize, user: Option<&str>) -> Self {
        let rule = |number| PlacementRule {
            database: None,
            keys: format!("{}{number}:<queue>:*", ["bull", "rq", "resque", "asgi"][number % 4]),
            tag: "<queue>".into(),
            whole: false,
        };
        let rules: Vec<PlacementRule> = (0..rules).map(rule).collect();
        let mut engine = Engine::new(Settings::new(&ProxyConfig::default(), "token"), 0, 0, 1);
        let groups = (0..BACKENDS).map(|number| Group {
            id: number as u32 + 1,
            master: Arc::from(format!("127.0.0.1:{number}")),
            replicas: Vec::new(),
            has_replicas: false,
            guarded: false,
            write_acks: Default::default(),
            own_replicas: None,
            tenure: Default::default(),
        });
        let slots = (0..SLOT_COUNT).map(|slot| Slot {
            state: SlotState::Stable(GroupIndex((slot % BACKENDS) as u16)),
            locked: false,
        });
        engine.on_topology(&Arc::new(Topology {
            epoch: 1,
            groups: groups.collect(),
            slots: slots.collect(),
            placement: Arc::new(Placement::of(&rules).unwrap_or_default()),
            has_plain_fences: false,
            users: user.map(limited_default).unwrap_or_default(),
            rules: Default::default(),
        }));
        let (sessions, backends) = (Vec::new(), Vec::new());
        let mut driver = Self { engine, sessions, backends, replied: 0 };
        driver.carry_out(0).expect("no effect fails");
        let clients = 0..u64::from(SESSIONS);
        driver.sessions =
            clients.map(|client| driver.engine.on_client_open(client, None)).collect();
        driver.widen_windows();
        driver
    }

    /// A new session may have few requests in flight until it has had some short replies.
    fn widen_windows(&mut self) {
        let mut requests = Vec::new();
        (0..PIPELINE).for_each(|_| request(&mut requests, &[b"GET", key(0, 0).as_bytes()]));
        for &session in &self.sessions {
            self.engine.on_client_bytes(session, &requests);
        }
        let mut left = self.sessions.len() * PIPELINE;
        while left > 0 {
            let before = left;
            self.carry_out(0).expect("no effect fails");
            while let Some(backend) = self.engine.next_dirty_backend() {
                let mut sent = 0;
                while let Some(segment) = self.engine.take_backend_output(backend) {
                    sent += memchr::memmem::find_iter(&segment, b"GET").count();
                    self.engine.on_backend_sent(backend, segment.len());
                    self.engine.recycle_backend(backend, segment);
                }
                self.engine.on_backend_bytes(backend, &b"$-1\r\n".repeat(sent));
                left -= sent;
            }
            while let Some(session) = self.engine.next_dirty_session() {
                self.on_client_output(0, session);
            }
            assert!(left < before, "no request is sent: do the replies in on_connect still fit?");
        }
        self.carry_out(0).expect("no effect fails");
        self.replied = 0;
    }

    /// Passes requests to the backends and replies to the clients. Returns how many bytes of
    /// replies were sent.
    pub(crate) fn turn_at(&mut self, now_us: u64, load: &Load) -> usize {
        self.engine.set_now(now_us);
        for &session in &self.sessions {
            self.engine.on_client_bytes(session, &load.requests);
        }
        self.finish_turn();
        for &(backend, number) in &self.backends {
            self.engine.on_backend_bytes(backend, &load.replies[number]);
        }
        self.finish_turn();
        std::mem::take(&mut self.replied)
    }

    fn finish_turn(&mut self) {
        let any = self.carry_out(0).expect("no effect fails");
        assert!(!any, "a steady load has no effects");
        self.send_output(0);
    }
}
