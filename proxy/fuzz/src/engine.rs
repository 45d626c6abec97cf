//! Fuzzes the engine: any valid order of events leaves it consistent, and empty at the end.

use codis_dataplane::config::ProxyConfig;
use codis_dataplane::drive::{Drive, receive_directly};
use codis_dataplane::engine::{Effect, Engine, Segment, Settings};
use codis_dataplane::ids::{BackendId, SessionId};
use codis_dataplane::net::Token;
use codis_dataplane::shard::{Connections, User};
use codis_dataplane::slots::SLOT_COUNT;
use codis_dataplane::topology::{Group, GroupIndex, Slot, SlotState, Topology, WriteAcks};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Reads numbers and byte strings from the input. At its end, all are zero or empty.
struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn byte(&mut self) -> u8 {
        self.0.split_off_first().copied().unwrap_or(0)
    }

    fn piece(&mut self) -> &'a [u8] {
        let len = usize::from(self.byte()).min(self.0.len());
        self.0.split_off(..len).unwrap_or_default()
    }

    /// One of the keys of a map.
    fn pick<K: Copy + Ord, T>(&mut self, from: &BTreeMap<K, T>) -> Option<K> {
        let place = usize::from(self.byte()) % from.len().max(1);
        from.keys().nth(place).copied()
    }
}

#[derive(Default)]
struct Connection {
    open: bool,
    ended: bool,
    sending: Option<(Segment, usize)>,
}

struct Driver {
    engine: Engine,
    connections: Connections,
    sockets: Token,
    now: u64,
    clients: BTreeMap<SessionId, Connection>,
    backends: BTreeMap<BackendId, Connection>,
    /// The sessions and backends whose sockets are being closed.
    closing_clients: Vec<SessionId>,
    closing_backends: Vec<BackendId>,
    questions: Vec<(SessionId, u32)>,
    next_client: u64,
    epoch: u64,
    /// The newest epoch that the engine has reported as settled.
    settled: u64,
    /// Whether the servers have a password.
    password: bool,
}

const REQUESTS: [&str; 23] = [
    "*2\r\n$3\r\nGET\r\n$1\r\na\r\n",
    "*3\r\n$3\r\nSET\r\n$1\r\nb\r\n$2\r\nxy\r\n",
    "*4\r\n$4\r\nMGET\r\n$1\r\na\r\n$1\r\nb\r\n$1\r\nc\r\n",
    "*5\r\n$4\r\nMSET\r\n$1\r\na\r\n$1\r\n1\r\n$1\r\nb\r\n$1\r\n2\r\n",
    "*3\r\n$3\r\nDEL\r\n$1\r\na\r\n$1\r\nd\r\n",
    "*2\r\n$6\r\nSELECT\r\n$1\r\n1\r\n",
    "*3\r\n$6\r\nCLIENT\r\n$5\r\nREPLY\r\n$3\r\nOFF\r\n",
    "*3\r\n$6\r\nCLIENT\r\n$5\r\nREPLY\r\n$4\r\nSKIP\r\n",
    "*1\r\n$4\r\nINFO\r\n",
    "*2\r\n$4\r\nAUTH\r\n$6\r\nsesame\r\n",
    "*1\r\n$5\r\nRESET\r\n",
    "QUIT\r\n",
    "*2\r\n$5\r\nHELLO\r\n$1\r\n3\r\n",
    "*3\r\n$5\r\nBLPOP\r\n$1\r\na\r\n$1\r\n0\r\n",
    "*3\r\n$5\r\nBLPOP\r\n$1\r\na\r\n$3\r\n0.2\r\n",
    "*6\r\n$5\r\nXREAD\r\n$5\r\nBLOCK\r\n$1\r\n0\r\n$7\r\nSTREAMS\r\n$1\r\nb\r\n$1\r\n$\r\n",
    "*2\r\n$5\r\nWATCH\r\n$1\r\na\r\n",
    "*1\r\n$5\r\nMULTI\r\n",
    "*1\r\n$4\r\nEXEC\r\n",
    "*3\r\n$6\r\nCLIENT\r\n$8\r\nTRACKING\r\n$2\r\nON\r\n",
    "*4\r\n$6\r\nCLIENT\r\n$8\r\nTRACKING\r\n$2\r\nON\r\n$5\r\nBCAST\r\n",
    "*2\r\n$9\r\nSUBSCRIBE\r\n$1\r\na\r\n",
    "*1\r\n$6\r\nDBSIZE\r\n",
];

const REPLIES: [&str; 22] = [
    // Large ones, for the limit of these engines.
    "$20\r\n01234567890123456789\r\n",
    "*2\r\n$9\r\n012345678\r\n$10\r\n0123456789\r\n",
    "$300\r\n",
    "+OK\r\n",
    "$-1\r\n",
    "$3\r\nabc\r\n",
    "*2\r\n$1\r\na\r\n$-1\r\n",
    ":1\r\n",
    "-ERR no\r\n",
    // Replies about keys that are being moved.
    "$12\r\nrun_id:run\r\n\r\n",
    "*3\r\n:1\r\n:9\r\n$0\r\n\r\n",
    "*3\r\n:3\r\n:9\r\n$0\r\n\r\n",
    "*3\r\n:4\r\n:9\r\n$2\r\nno\r\n",
    "*4\r\n:2\r\n:5\r\n:9\r\n$0\r\n\r\n",
    "-CODISUNCLEAN no\r\n",
    "-NOSCRIPT no\r\n",
    "$20\r\nconnected_slaves:0\r\n\r\n",
    ":0\r\n",
    // Replies to blocking commands and transactions, and messages that answer no request.
    "*-1\r\n",
    "+QUEUED\r\n",
    ">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\na\r\n",
    "*3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n",
];

/// Feeds the engine with the events that the bytes encode.
pub fn run(data: &[u8]) {
    let mut input = Input(data);
    let mut driver = Driver::new(&mut input);
    while !input.0.is_empty() {
        driver.step(&mut input);
        driver.finish_turn();
    }
    driver.end();
}

impl Drive for Driver {
    fn with_engine<T>(&mut self, _: usize, work: impl FnOnce(&mut Engine) -> T) -> Option<T> {
        Some(work(&mut self.engine))
    }

    fn on_connect(&mut self, _: usize, backend: BackendId, _: &str) -> Result<(), String> {
        let known = self.backends.insert(backend, Connection::default());
        assert!(known.is_none(), "a backend connects twice");
        let token = self.socket();
        self.connections.set_backend(backend, token);
        Ok(())
    }

    fn on_close_backend(&mut self, _: usize, backend: BackendId) -> Result<(), String> {
        if self.connections.give_up(&mut self.engine, backend).is_some() {
            self.close(User::Backend(backend));
        }
        Ok(())
    }

    fn on_close_client(&mut self, _: usize, session: SessionId) -> Result<(), String> {
        if self.clients.contains_key(&session) {
            self.close(User::Session(session));
        }
        Ok(())
    }

    fn on_ask(
        &mut self,
        _: usize,
        session: SessionId,
        sequence: u32,
        _: &[Vec<u8>],
    ) -> Result<(), String> {
        self.questions.push((session, sequence));
        Ok(())
    }

    fn on_settled(&mut self, _: usize, epoch: u64) -> Result<(), String> {
        assert!(self.settled < epoch && epoch <= self.epoch, "epoch {epoch} settles");
        self.settled = epoch;
        Ok(())
    }

    /// Random requests may cause any message.
    fn on_message(&mut self, _: usize, _: &Effect) -> Result<(), String> {
        Ok(())
    }

    /// The input says when bytes are sent.
    fn on_client_output(&mut self, _: usize, _: SessionId) {}

    fn on_backend_output(&mut self, _: usize, _: BackendId) {}
}

impl Driver {
    fn new(input: &mut Input<'_>) -> Self {
        let mut settings = Settings::new(&ProxyConfig::default(), "token");
        let bits = input.byte();
        let pick = |bit: u8, low: usize, high: usize| if bits & 1 << bit == 0 { low } else { high };
        settings.session_requests_max = pick(0, 2, 100) as u32;
        settings.config.backend_max_pipeline = pick(1, 2, 100);
        settings.backend_output_bytes_max = pick(2, 60, 10_000);
        settings.output_bytes_soft = pick(3, 20, 10_000);
        settings.output_bytes_hard = pick(4, 200, 100_000);
        settings.input_bytes_max = pick(5, 600, 100_000);
        settings.limits.request_bytes_max = settings.input_bytes_max;
        settings.config.session_break_on_failure = bits & 64 != 0;
        if bits & 128 != 0 {
            settings.users = settings.users.with_default_password("sesame");
            settings.product_auth = "product".into();
        }
        settings.config.backend_primary_parallel = 2;
        settings.session_recv_timeout_s = 3;
        settings.session_send_timeout_s = 2;
        settings.recv_timeout_us = 900_000;
        settings.send_timeout_us = 700_000;
        settings.connect_timeout_us = 300_000;
        settings.ping_us = 400_000;
        settings.slow_us = 0;
        settings.large_bytes = 8;
        let mut driver = Self {
            engine: Engine::new(settings, 0, 1_700_000_000_000_000, 7),
            connections: Connections::default(),
            sockets: 0,
            now: 0,
            clients: BTreeMap::new(),
            backends: BTreeMap::new(),
            closing_clients: Vec::new(),
            closing_backends: Vec::new(),
            questions: Vec::new(),
            next_client: 1,
            epoch: 0,
            settled: 0,
            password: bits & 128 != 0,
        };
        driver.install(0);
        driver.open_client();
        driver.finish_turn();
        driver
    }

    fn open_client(&mut self) {
        let session = self.engine.on_client_open(self.next_client, None);
        self.next_client += 1;
        let fresh = Connection { open: true, ..Connection::default() };
        assert!(self.clients.insert(session, fresh).is_none(), "a session's name is used twice");
        let token = self.socket();
        self.connections.set_session(session, token);
    }

    fn socket(&mut self) -> Token {
        self.sockets += 1;
        self.sockets
    }

    /// Reports a failed socket, as the ring does.
    fn lose(&mut self, user: User) {
        if self.connections.lose(&mut self.engine, user, "reset").is_some() {
            self.close(user);
        }
    }

    /// Closes a socket. Only its end is reported, later.
    fn close(&mut self, user: User) {
        match user {
            User::Session(session) if !self.closing_clients.contains(&session) => {
                self.closing_clients.push(session);
            }
            User::Backend(backend) if !self.closing_backends.contains(&backend) => {
                self.closing_backends.push(backend);
            }
            _ => {}
        }
    }

    fn step(&mut self, input: &mut Input<'_>) {
        match input.byte() % 16 {
            0 => self.open_client(),
            1 => self.client_bytes(input, None),
            2..4 => {
                let request = match REQUESTS.get(usize::from(input.byte()) % (REQUESTS.len() + 2)) {
                    Some(request) => request,
                    None => &*format!("*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1500\r\n{:1500}\r\n", ""),
                };
                self.client_bytes(input, Some(request.as_bytes()));
            }
            4 => {
                if let Some(session) = input.pick(&self.clients)
                    && !self.closing_clients.contains(&session)
                    && !std::mem::replace(
                        &mut self.clients.get_mut(&session).expect("picked").ended,
                        true,
                    )
                {
                    self.engine.on_client_eof(session);
                }
            }
            5 => {
                if let Some(session) = input.pick(&self.clients) {
                    self.lose(User::Session(session));
                }
            }
            6 => self.backend_bytes(input, None),
            7..9 => {
                let reply = REPLIES[usize::from(input.byte()) % REPLIES.len()];
                self.backend_bytes(input, Some(reply.as_bytes()));
            }
            9 => {
                if let Some(backend) = input.pick(&self.backends)
                    && !self.closing_backends.contains(&backend)
                {
                    self.backend_event(backend, input.byte());
                }
            }
            10 => {
                self.now += u64::from(input.byte()) * 10_000;
                self.engine.set_now(self.now);
                if self.engine.next_deadline().is_some_and(|deadline| deadline <= self.now) {
                    self.engine.on_tick();
                }
            }
            11 => self.install(input.byte()),
            12 => self.send_clients(input.byte()),
            13 => self.send_backends(input.byte()),
            14 => {
                if let Some((session, sequence)) = self.questions.pop() {
                    self.engine.on_answer(session, sequence, b"$4\r\ninfo\r\n");
                }
            }
            _ => {
                if let Some(session) = input.pick(&self.clients) {
                    match input.byte() % 16 {
                        0 => self.engine.drain(1_000_000),
                        1..5 => self.engine.kill(session),
                        // As after a panic that left nothing half done.
                        5 => {
                            self.engine.recover(Some(session)).expect("it was whole before");
                        }
                        _ => {
                            if let Some(session) = self.closing_clients.pop() {
                                self.client_closed(session, true);
                            }
                            if let Some(backend) = self.closing_backends.pop() {
                                self.backend_closed(backend, true);
                            }
                        }
                    }
                }
            }
        }
    }

    fn client_bytes(&mut self, input: &mut Input<'_>, request: Option<&[u8]>) {
        let Some(session) = input.pick(&self.clients) else {
            return;
        };
        if !self.clients[&session].ended && !self.closing_clients.contains(&session) {
            let bytes = request.unwrap_or_else(|| input.piece());
            self.receive(input, User::Session(session), bytes);
        }
    }

    /// Delivers bytes at once, or by direct reads of any size. Each client takes a limited number
    /// of the bytes that are passed to it.
    fn receive(&mut self, input: &mut Input<'_>, user: User, bytes: &[u8]) {
        match (usize::from(input.byte()).checked_sub(127), user) {
            (None | Some(0), User::Session(session)) => self.engine.on_client_bytes(session, bytes),
            (None | Some(0), User::Backend(backend)) => {
                self.engine.on_backend_bytes(backend, bytes)
            }
            (Some(size), _) => {
                let room = size / 4;
                for piece in bytes.chunks((size % bytes.len().max(1)).max(1)) {
                    let engine = (&mut self.engine, &self.connections);
                    receive_directly(engine, user, piece, |_, bytes| bytes.len().min(room));
                }
            }
        }
    }

    fn backend_bytes(&mut self, input: &mut Input<'_>, reply: Option<&[u8]>) {
        let Some(backend) = input.pick(&self.backends) else {
            return;
        };
        if self.backends[&backend].open && !self.closing_backends.contains(&backend) {
            let bytes = reply.unwrap_or_else(|| input.piece());
            self.receive(input, User::Backend(backend), bytes);
        }
    }

    fn backend_event(&mut self, backend: BackendId, what: u8) {
        let target = self.backends.get_mut(&backend).expect("it was picked");
        if what & 3 == 0 {
            self.lose(User::Backend(backend));
        } else if !target.open {
            target.open = true;
            self.engine.on_backend_open(backend);
            if what & 8 == 0 {
                // Random bytes would rarely complete a handshake.
                let password: &[u8] = if self.password { b"+OK\r\n" } else { b"" };
                let replies = [password, b"+OK\r\n+OK\r\n$-1\r\n"].concat();
                self.engine.on_backend_bytes(backend, &replies);
            }
        }
    }

    fn client_closed(&mut self, session: SessionId, recycle: bool) {
        let Some(connection) = self.clients.remove(&session) else {
            return;
        };
        if let Some((segment, _)) = connection.sending
            && recycle
        {
            self.engine.recycle(segment);
        }
        self.closing_clients.retain(|closing| *closing != session);
        self.connections.closed(&mut self.engine, User::Session(session));
    }

    fn backend_closed(&mut self, backend: BackendId, recycle: bool) {
        let Some(connection) = self.backends.remove(&backend) else {
            return;
        };
        if let Some((segment, _)) = connection.sending
            && recycle
        {
            self.engine.recycle_backend(backend, segment);
        }
        self.closing_backends.retain(|closing| *closing != backend);
        self.connections.closed(&mut self.engine, User::Backend(backend));
    }

    /// Sends a part of what each client is owed.
    fn send_clients(&mut self, most: u8) {
        let sessions: Vec<SessionId> = self.clients.keys().copied().collect();
        for session in sessions {
            if self.closing_clients.contains(&session) {
                continue;
            }
            let connection = self.clients.get_mut(&session).expect("a key of the map");
            let (segment, sent) = match connection.sending.take() {
                Some(sending) => sending,
                None => match self.engine.take_client_output(session) {
                    Some(segment) => (segment, 0),
                    None => continue,
                },
            };
            let count = (segment.len() - sent).min(usize::from(most) + 1);
            self.engine.on_client_sent(session, count);
            if sent + count < segment.len() {
                connection.sending = Some((segment, sent + count));
            } else {
                self.engine.recycle(segment);
            }
        }
    }

    fn send_backends(&mut self, most: u8) {
        let backends: Vec<BackendId> = self.backends.keys().copied().collect();
        for backend in backends {
            let connection = self.backends.get_mut(&backend).expect("a key of the map");
            if !connection.open || self.closing_backends.contains(&backend) {
                continue;
            }
            let (segment, sent) = match connection.sending.take() {
                Some(sending) => sending,
                None => match self.engine.take_backend_output(backend) {
                    Some(segment) => (segment, 0),
                    None => continue,
                },
            };
            let count = (segment.len() - sent).min(usize::from(most) + 1);
            self.engine.on_backend_sent(backend, count);
            if sent + count < segment.len() {
                connection.sending = Some((segment, sent + count));
            } else {
                self.engine.recycle_backend(backend, segment);
            }
        }
    }

    /// Installs one of a few topologies.
    fn install(&mut self, which: u8) {
        self.epoch += 1;
        let address = |name: &str| Arc::from(name);
        let replicas = which >> 3 & 1;
        let write_acks = WriteAcks { replicas, timeout_us: u64::from(replicas) * 1_000_000 };
        let groups = vec![
            Group {
                own_replicas: None,
                tenure: Default::default(),
                id: 1,
                master: address(if which & 1 == 0 { "a:1" } else { "b:1" }),
                replicas: Vec::new(),
                has_replicas: which & 2 == 0,
                guarded: which & 4 == 0,
                write_acks,
            },
            Group {
                own_replicas: None,
                tenure: Default::default(),
                id: 2,
                master: address("c:1"),
                replicas: if which & 2 == 0 { Vec::new() } else { vec![vec![address("d:1")]] },
                has_replicas: which & 2 == 0,
                guarded: which & 4 == 0,
                write_acks,
            },
        ];
        let slots = (0..SLOT_COUNT).map(|slot| {
            let group = GroupIndex((slot % 2) as u16);
            let state = match (which >> 2) % 8 {
                1 if slot % 3 == 0 => SlotState::Offline,
                2 if slot % 3 == 0 => SlotState::Preparing { from: group, to: group },
                3 if slot % 3 == 0 => {
                    SlotState::Migrating { from: group, to: GroupIndex(1 - group.0) }
                }
                _ => SlotState::Stable(group),
            };
            Slot { state, locked: (which >> 2) % 8 == 4 && slot % 2 == 0 }
        });
        self.engine.on_topology(&Arc::new(Topology {
            epoch: self.epoch,
            slots: slots.collect(),
            groups,
            placement: Arc::default(),
            has_plain_fences: false,
            users: Default::default(),
            rules: Default::default(),
        }));
    }

    /// The work of a driver at the end of a turn, except for sending.
    fn finish_turn(&mut self) {
        self.carry_out(0).expect("no effect fails");
        self.send_output(0);
        match self.engine.audit() {
            Ok(audit) => assert_eq!(
                audit.questions,
                self.questions.iter().filter(|(asker, _)| self.clients.contains_key(asker)).count(),
                "questions that nobody has"
            ),
            Err(why) => panic!("{why}"),
        }
    }

    /// Closes everything. The engine must be empty afterwards.
    fn end(&mut self) {
        while let Some((session, sequence)) = self.questions.pop() {
            self.engine.on_answer(session, sequence, b"$4\r\ninfo\r\n");
        }
        let sessions: Vec<SessionId> = self.clients.keys().copied().collect();
        for session in sessions {
            self.client_closed(session, true);
        }
        self.epoch += 1;
        self.engine.on_topology(&Arc::new(Topology { epoch: self.epoch, ..Topology::offline() }));
        self.finish_turn();
        let backends: Vec<BackendId> = self.backends.keys().copied().collect();
        for backend in backends {
            self.backend_closed(backend, true);
        }
        self.finish_turn();
        assert_eq!(self.engine.sessions(), 0, "sessions are left");
        assert_eq!(self.engine.backends(), 0, "backends are left");
    }
}
