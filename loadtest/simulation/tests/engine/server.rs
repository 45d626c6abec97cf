//! Model Redis servers. They read the requests of each connection, execute them in order, and reply
//! after a delay. Every execution is checked against the ledger.

use crate::executions::OOM;
use crate::ledger::{Checked, Ledger, Runner, read_key};
use crate::pipe::Pipe;
use crate::plan::Bug;
use crate::script::filler;
use crate::waits::Waits;
use codis_conventions::fence::{Fence, secret_of};
use codis_conventions::reserved::FENCE_KEY;
use codis_dataplane::engine::Segment;
use codis_dataplane::ids::BackendId;
use codis_simulation::commands::{self, Call};
use codis_simulation::data::Data;
use codis_simulation::reply::{Reply, parse_request, request};
use std::collections::{HashMap, VecDeque};

/// A server. All servers of one dataset have the same data.
pub(crate) struct Server {
    pub(crate) dataset: usize,
    pub(crate) address: String,
    /// Refuses connections.
    pub(crate) down: bool,
    /// Lets connections hang.
    pub(crate) hangs: bool,
    /// Neither reads nor writes.
    pub(crate) frozen: bool,
    /// Answers the first request of a connection with an error.
    pub(crate) refuses: bool,
    /// Refuses writes.
    pub(crate) full: bool,
    /// It kills its connections when it continues after a freeze.
    pub(crate) kills: bool,
    /// Whether it has ever failed.
    pub(crate) faulty: bool,
}

/// A database and a key name.
pub(crate) type KeyName = (u16, String);

/// A dataset, by database and name. Lists are separate from values, so that there are no wrong
/// types.
#[derive(Default)]
pub(crate) struct Store {
    pub(crate) values: Data,
    pub(crate) lists: HashMap<KeyName, VecDeque<Vec<u8>>>,
    /// How often each value was changed, or may have been.
    versions: HashMap<KeyName, u64>,
}

impl Store {
    pub(crate) fn version(&self, slot: &KeyName) -> u64 {
        self.versions.get(slot).copied().unwrap_or(0)
    }
}

/// The state of a connection, as seen by the driver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    Connecting,
    Open,
    /// The engine has been told that it is closed.
    Over,
}

/// A connection between a proxy and a server, with the state of both ends.
pub(crate) struct Conn {
    pub(crate) node: usize,
    pub(crate) backend: BackendId,
    pub(crate) server: usize,
    pub(crate) stage: Stage,
    pub(crate) to_server: Pipe,
    pub(crate) to_proxy: Pipe,
    /// The data that the driver is sending, and how much of it has been sent.
    pub(crate) sending: Option<(Segment, usize)>,
    pub(crate) last_sent: Vec<u8>,
    /// The engine has asked to close it.
    pub(crate) closing: bool,
    /// The server's end is closed.
    pub(crate) lost: bool,
    pub(crate) reading: bool,
    pub(crate) stepping: bool,
    pub(crate) answering: bool,
    /// When the connection last showed activity, or had nothing to do.
    pub(crate) quiet_since: u64,
    input: Vec<u8>,
    pub(crate) database: u16,
    greeted: u8,
    pub(crate) resp3: bool,
    /// Its index among all connections. CLIENT ID returns this plus one.
    id: usize,
    /// It has sent CLIENT ID, so it is a dedicated connection that is lent to sessions.
    is_lent: bool,
    /// The requests queued since MULTI.
    pub(crate) queued: Option<Vec<Vec<Vec<u8>>>>,
    /// A request could not be queued.
    pub(crate) refused: bool,
    pub(crate) watched: Vec<(KeyName, u64)>,
    /// CLIENT TRACKING: the keys that were read, with the names that the reader used for them.
    pub(crate) tracked: Option<HashMap<KeyName, Vec<u8>>>,
    /// How many requests had been executed when a mark for the replicas was last written here.
    marked: u64,
    /// The BLPOP that is blocked on it. Nothing more is read in the meantime.
    pub(crate) waiting: Option<u64>,
    pub(crate) replies: VecDeque<(u64, Vec<u8>)>,
    pub(crate) output: Pipe,
    /// Its requests stay in the network until this time.
    pub(crate) held_until: u64,
}

impl Conn {
    pub(crate) fn new(
        node: usize,
        backend: BackendId,
        server: usize,
        socket_bytes: usize,
        now: u64,
        id: usize,
    ) -> Self {
        Self {
            node,
            backend,
            server,
            stage: Stage::Connecting,
            to_server: Pipe::new(socket_bytes),
            to_proxy: Pipe::new(socket_bytes),
            sending: None,
            last_sent: Vec::new(),
            closing: false,
            lost: false,
            reading: false,
            stepping: false,
            answering: false,
            quiet_since: now,
            input: Vec::new(),
            database: 0,
            greeted: 0,
            resp3: false,
            id,
            is_lent: false,
            queued: None,
            refused: false,
            watched: Vec::new(),
            tracked: None,
            marked: 0,
            waiting: None,
            replies: VecDeque::new(),
            output: Pipe::new(usize::MAX),
            held_until: 0,
        }
    }
}

/// The context that a server needs to execute a request.
pub(crate) struct Context<'a> {
    pub(crate) server: &'a Server,
    pub(crate) store: &'a mut Store,
    pub(crate) ledger: &'a mut Ledger,
    pub(crate) epoch: u64,
    /// The oldest epoch whose requests may still arrive here.
    pub(crate) oldest: u64,
    /// The fence on the server.
    pub(crate) fence: u64,
    pub(crate) auth: &'a str,
    pub(crate) bearer: &'a str,
    pub(crate) primary_only: bool,
    pub(crate) bug: Bug,
    /// There are no faults in this run.
    pub(crate) calm: bool,
    pub(crate) rng: &'a mut fastrand::Rng,
    /// The proxy has abandoned the connection.
    pub(crate) given_up: bool,
    pub(crate) waits: &'a mut Waits,
    /// The changed keys, for client-side caching.
    pub(crate) changed: Vec<KeyName>,
    /// The connections that CLIENT KILL has named.
    pub(crate) killed: Vec<usize>,
}

pub(crate) fn bulk(bytes: &[u8]) -> Vec<u8> {
    Reply::bulk(bytes).to_bytes(false)
}

impl Conn {
    /// Executes the available requests, and returns the replies.
    pub(crate) fn serve(
        &mut self,
        bytes: &[u8],
        context: &mut Context<'_>,
    ) -> Checked<Vec<Vec<u8>>> {
        self.input.extend_from_slice(bytes);
        let mut replies = Vec::new();
        let mut at = 0;
        while at < self.input.len() && self.waiting.is_none() {
            let Some((args, len)) = parse_request(&self.input[at..])? else {
                break;
            };
            at += len;
            replies.extend(self.run(&args, context)?);
        }
        self.input.drain(..at);
        Ok(replies)
    }

    /// Executes a request. There is no reply yet if it blocks.
    fn run(&mut self, args: &[Vec<u8>], context: &mut Context<'_>) -> Checked<Option<Vec<u8>>> {
        let name = args[0].to_ascii_uppercase();
        context.ledger.server = self.server;
        match (&name[..], self.greeted, &self.queued) {
            (b"BLPOP", 3.., None) => {
                self.greeted = 4;
                self.wait(args, context)
            }
            (b"EXEC", 3.., Some(_)) => self.execute(context).map(Some),
            (b"DISCARD", 3.., Some(_)) => self.discard_asked(context).map(Some),
            (_, 3.., Some(_)) => self.enqueue(args, context).map(Some),
            _ => self.answer(&name, args, context).map(Some),
        }
    }

    fn answer(
        &mut self,
        name: &[u8],
        args: &[Vec<u8>],
        context: &mut Context<'_>,
    ) -> Checked<Vec<u8>> {
        match (name, self.greeted) {
            (b"AUTH", 0) if !context.auth.is_empty() => {
                if args[1] != context.auth.as_bytes() {
                    return Err("a server was given the wrong password".into());
                }
                self.greeted = 1;
                Ok(self.greeting(context))
            }
            (b"HELLO", greeted) if (greeted == 0) == context.auth.is_empty() && greeted < 2 => {
                self.resp3 = args.get(1).is_some_and(|version| version == b"3");
                Ok(match context.server.refuses {
                    true => self.greeting(context),
                    false => b"%1\r\n$5\r\nproto\r\n:3\r\n".to_vec(),
                })
            }
            // The connection that asks beside a long script has no greeting but the password.
            (b"PING", greeted) if (greeted == 0) == context.auth.is_empty() && greeted < 2 => {
                Ok(b"+PONG\r\n".to_vec())
            }
            (b"CLIENT", 0 | 1) if args[1] == b"INFO" => {
                Ok(bulk(format!("id={0} addr=proxy:{0}\n", self.id + 1).as_bytes()))
            }
            (b"CLIENT", greeted) if (greeted == 0) == context.auth.is_empty() && greeted < 2 => {
                let expected = format!("codis-proxy:{}:", context.bearer);
                if !args[2].starts_with(expected.as_bytes()) {
                    return Err(format!("a connection named itself {}", args[2].escape_ascii()));
                }
                self.greeted = 2;
                Ok(self.greeting(context))
            }
            (b"INFO", 2) => Ok(bulk(format!("run_id:{}\r\n", self.server).as_bytes())),
            (b"GET", 2) if args[1] == b"__codis_fence__" && args.len() == 2 => {
                self.greeted = 3;
                Ok(match context.fence {
                    _ if context.server.refuses => self.greeting(context),
                    0 => self.nil(),
                    epoch => {
                        let (run, group) = ("", 0);
                        let secret = secret_of(context.auth);
                        bulk(Fence { epoch, run, group }.sealed(FENCE_KEY, &secret).as_bytes())
                    }
                })
            }
            (b"CLIENT", 3..) if args[1] == b"TRACKING" => {
                self.is_lent = true;
                self.tracked.get_or_insert_default();
                Ok(b"+OK\r\n".to_vec())
            }
            // A connection that tracks keys follows the protocol of its session.
            (b"HELLO", 3..) if self.tracked.is_some() => {
                self.resp3 = args[1] == b"3";
                Ok(Reply::Map(vec![Reply::bulk("proto"), Reply::bulk(&args[1])])
                    .to_bytes(self.resp3))
            }
            (b"CLIENT", 3..) if args[1].eq_ignore_ascii_case(b"ID") => {
                self.is_lent = true;
                Ok(format!(":{}\r\n", self.id + 1).into_bytes())
            }
            (b"CLIENT", 3..) if args[1] == b"KILL" => {
                let id = String::from_utf8_lossy(&args[3]).parse::<usize>();
                context.killed.push(id.map_err(|_| "CLIENT KILL of no id".to_string())? - 1);
                Ok(b":1\r\n".to_vec())
            }
            (b"CLIENT", 3..) => {
                let id = String::from_utf8_lossy(&args[2]).parse::<usize>().unwrap_or(0);
                let ended = id > 0 && context.waits.unblock(self.server, id - 1);
                Ok(format!(":{}\r\n", u8::from(ended)).into_bytes())
            }
            (b"MULTI", 3..) => {
                self.greeted = 4;
                self.queued = Some(Vec::new());
                Ok(b"+OK\r\n".to_vec())
            }
            (b"UNWATCH", 3..) => {
                self.watched.clear();
                Ok(b"+OK\r\n".to_vec())
            }
            // After the handshake, only dedicated connections may change the database.
            (b"SELECT", 3..) if self.greeted == 3 || self.is_lent => {
                let number = String::from_utf8_lossy(&args[1]).parse();
                self.database = number.map_err(|_| "SELECT of no number".to_string())?;
                if context.bug == Bug::WrongDatabase {
                    self.database = 0;
                }
                Ok(b"+OK\r\n".to_vec())
            }
            (b"COMMAND", 3..) => Ok(match &args[2][..] {
                b"sim.get" => {
                    b"*1\r\n*6\r\n$7\r\nsim.get\r\n:2\r\n*1\r\n+readonly\r\n:1\r\n:1\r\n:1\r\n"
                        .to_vec()
                }
                _ => b"*1\r\n*-1\r\n".to_vec(),
            }),
            (b"INCR", 3..) if args[1] == b"__codis_acks__" => {
                self.marked = context.ledger.orders;
                Ok(b":1\r\n".to_vec())
            }
            (b"WAIT", 3..) => {
                if !context.calm && context.rng.u8(..8) == 0 {
                    return Ok(b":0\r\n".to_vec());
                }
                let lacks = context.bug == Bug::ReplicaLacksWrites && context.rng.u8(..4) == 0;
                let confirmed = context.ledger.confirmed.entry(self.server).or_default();
                *confirmed = (*confirmed).max(if lacks { 0 } else { self.marked });
                Ok(b":1\r\n".to_vec())
            }
            (b"PING", 3..) => Ok(b"+PONG\r\n".to_vec()),
            (b"TIME", 3..) if context.rng.u8(..40) == 0 => Ok(b"-NOPERM not allowed\r\n".to_vec()),
            (b"TIME", 3..) => {
                let us = context.rng.u32(100_000..103_000);
                Ok(format!("*2\r\n$1\r\n1\r\n$6\r\n{us}\r\n").into_bytes())
            }
            // The proxy looks for big keys.
            (b"MEMORY", 3..) => Ok(match context.rng.u8(..3) {
                0 => b"$-1\r\n".to_vec(),
                1 => b"-LOADING Redis is loading the dataset in memory\r\n".to_vec(),
                _ => b":100000\r\n".to_vec(),
            }),
            (b"INFO", 3..) => Ok(bulk(self.replication(context).as_bytes())),
            (_, 3..) => {
                self.greeted = 4;
                self.run_asked(name, args, context)
            }
            _ => Err(format!("{} came before the greeting", name.escape_ascii())),
        }
    }

    /// The server's role: usually what the proxy expects, but sometimes the opposite.
    fn replication(&self, context: &mut Context<'_>) -> String {
        let topology = &context.ledger.topologies[context.epoch as usize];
        let is_master =
            topology.groups.iter().any(|group| *group.master == *context.server.address);
        match is_master != (!context.calm && context.rng.u8(..6) == 0) {
            true => "role:master\r\nslave0:ip=r,port=1,state=online,offset=1,lag=0\r\n\
                     master_replid:a\r\nmaster_repl_offset:1\r\n"
                .into(),
            false => {
                let link = if context.rng.u8(..4) == 0 { "down" } else { "up" };
                format!(
                    "role:slave\r\nmaster_link_status:{link}\r\nslave_repl_offset:1\r\nmaster_replid:a\r\n"
                )
            }
        }
    }

    pub(crate) fn id(&self) -> usize {
        self.id
    }

    fn greeting(&mut self, context: &Context<'_>) -> Vec<u8> {
        if context.server.refuses {
            b"-LOADING Redis is loading the dataset in memory\r\n".to_vec()
        } else {
            b"+OK\r\n".to_vec()
        }
    }

    /// The null array in the connection's protocol.
    pub(crate) fn nothing(&self) -> Vec<u8> {
        if self.resp3 { b"_\r\n".to_vec() } else { b"*-1\r\n".to_vec() }
    }

    pub(crate) fn nil(&self) -> Vec<u8> {
        Reply::Nil.to_bytes(self.resp3)
    }

    /// Finds the request in the ledger, and checks all details.
    pub(crate) fn identify(
        &self,
        args: &[Vec<u8>],
        context: &Context<'_>,
    ) -> Checked<(usize, usize, Vec<usize>)> {
        self.identify_as(args, context, false)
    }

    /// The same for a request that is only queued if `is_queued` is true.
    pub(crate) fn identify_as(
        &self,
        args: &[Vec<u8>],
        context: &Context<'_>,
        is_queued: bool,
    ) -> Checked<(usize, usize, Vec<usize>)> {
        let runner = Runner {
            address: &context.server.address,
            database: self.database,
            epoch: context.epoch,
            oldest: context.oldest,
            node: self.node,
            primary_only: context.primary_only,
            resp3: self.resp3,
            in_transaction: self.queued.is_some(),
            is_queued,
        };
        context.ledger.identify(args, &runner)
    }

    pub(crate) fn run_asked(
        &mut self,
        name: &[u8],
        args: &[Vec<u8>],
        context: &mut Context<'_>,
    ) -> Checked<Vec<u8>> {
        if name == b"EXISTS"
            && let Some(reply) = self.look(args, context)?
        {
            return Ok(reply);
        }
        let (client, number, places) = self.identify(args, context)?;
        if name == b"WATCH" {
            return self.watch(args, client, number, context);
        }
        let write = context.ledger.asked[client][number].write;
        for place in &places {
            let asked = &context.ledger.asked[client][number];
            let key = &asked.args[asked.keys[*place]];
            let slot = (self.database, read_key(key)?.0.to_string());
            if write {
                context.ledger.check_not_late(client, number, &slot, &context.server.address)?;
                *context.store.versions.entry(slot.clone()).or_default() += 1;
                context.changed.push(slot);
            } else if let Some(tracked) = &mut self.tracked {
                tracked.insert(slot, key.clone());
            }
        }
        let split = matches!(name, b"MGET" | b"MSET" | b"DEL" | b"EXISTS" | b"UNLINK" | b"TOUCH");
        if context.bug == Bug::WriteNotRun && name == b"SET" && context.rng.u8(..4) == 0 {
            return Ok(b"+OK\r\n".to_vec());
        }
        if context.server.full && write {
            let error = [b"-", OOM].concat();
            for place in places {
                context.ledger.ran(client, number, place, error.clone());
            }
            return Ok(error);
        }
        if !split {
            let reply = self.run_one(name, args, client, number, context)?;
            context.ledger.ran(client, number, 0, reply.clone());
            return Ok(reply);
        }
        let stride = if name == b"MSET" { 2 } else { 1 };
        let mut whole = Vec::new();
        let mut sum = 0;
        let shares = args[1..].chunks(stride);
        let count = shares.len();
        for (share, place) in shares.zip(places) {
            let name: &[u8] = match name {
                b"MGET" => b"GET",
                b"MSET" => b"SET",
                name => name,
            };
            let reply = self.on_value(name, share, context)?;
            sum += usize::from(reply == b":1\r\n");
            whole.extend_from_slice(&reply);
            context.ledger.ran(client, number, place, reply);
        }
        Ok(match name {
            b"MGET" => [format!("*{count}\r\n").into_bytes(), whole].concat(),
            b"MSET" => b"+OK\r\n".to_vec(),
            _ => format!(":{sum}\r\n").into_bytes(),
        })
    }

    /// Runs a command on the value of the key in `args[0]`.
    fn on_value(
        &self,
        name: &[u8],
        args: &[Vec<u8>],
        context: &mut Context<'_>,
    ) -> Checked<Vec<u8>> {
        let mut words = request(&[name, read_key(&args[0])?.0.to_string().as_bytes()]);
        words.extend_from_slice(&args[1..]);
        let mut call = Call::new(&mut context.store.values, self.database.into(), 0, context.rng);
        let reply = commands::run(&mut call, &words).ok_or("the model lacks a command")?;
        Ok(reply.to_bytes(self.resp3))
    }

    fn run_one(
        &mut self,
        name: &[u8],
        args: &[Vec<u8>],
        client: usize,
        number: usize,
        context: &mut Context<'_>,
    ) -> Checked<Vec<u8>> {
        let key_at = if name == b"EVAL" { 3 } else { 1 };
        let slot = (self.database, read_key(&args[key_at])?.0.to_string());
        let value = context.store.values.get(&(slot.0.into(), slot.1.clone().into_bytes()));
        let integer = |value: usize| format!(":{value}\r\n").into_bytes();
        let count = |arg: &[u8]| String::from_utf8_lossy(arg).parse::<usize>().unwrap_or(0);
        Ok(match name {
            b"GET" | b"SIM.GET" => self.on_value(b"GET", &args[1..], context)?,
            b"APPEND" if value.is_some_and(|it| it.value.bytes() >= 500_000) => {
                self.on_value(b"STRLEN", &args[1..2], context)?
            }
            b"SET" | b"APPEND" | b"INCR" => self.on_value(name, &args[1..], context)?,
            b"GETRANGE" => bulk(&filler(client, number, count(&args[3]))),
            b"LRANGE" => {
                let len = count(&args[3]);
                let mut out = format!("*{len}\r\n").into_bytes();
                for i in 0..len {
                    match i % 4 {
                        0 => out
                            .extend_from_slice(&bulk(format!("{client}.{number}.{i}").as_bytes())),
                        1 => out.extend_from_slice(
                            format!("*2\r\n:{i}\r\n*1\r\n+{client}.{number}\r\n").as_bytes(),
                        ),
                        2 => out.extend_from_slice(&self.nil()),
                        _ => out.extend_from_slice(b"*0\r\n"),
                    }
                }
                out
            }
            b"RPUSH" => {
                let list = context.store.lists.entry(slot).or_default();
                list.push_back(args[2].clone());
                integer(list.len())
            }
            b"RENAME" => format!("+renamed {client}.{number}\r\n").into_bytes(),
            b"EVAL" => format!(":{}\r\n", client * 1000 + number).into_bytes(),
            _ => return Err(format!("a server was sent {}", name.escape_ascii())),
        })
    }
}
