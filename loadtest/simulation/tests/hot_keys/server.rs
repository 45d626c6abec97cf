//! The model servers. All their keys are in one history, because each key is on one server at a
//! time.

use crate::history::History;
use crate::world::Bug;
use codis_proxy::ids::BackendId;
use codis_proxy::resp::request::{Limits, Parsed, Progress, parse};
use codis_proxy::resp::{Request, write};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A connection between an engine and a server.
pub(crate) struct Conn {
    pub(crate) node: usize,
    pub(crate) backend: BackendId,
    pub(crate) server: usize,
    pub(crate) open: bool,
    /// The server neither reads nor writes on it until this time.
    pub(crate) hangs_until_us: u64,
    /// Bytes on their way, with their time of arrival.
    pub(crate) to_server: VecDeque<(u64, Vec<u8>)>,
    pub(crate) to_proxy: VecDeque<(u64, Vec<u8>)>,
    /// Incomplete requests.
    input: Vec<u8>,
    in_resp3: bool,
    /// The keys whose next change is reported; `None` without tracking.
    tracked: Option<BTreeSet<String>>,
    reading: Vec<String>,
    /// The requests since MULTI.
    queue: Option<Vec<Vec<Vec<u8>>>>,
}

impl Conn {
    pub(crate) fn new(node: usize, backend: BackendId, server: usize) -> Self {
        Self {
            node,
            backend,
            server,
            open: true,
            hangs_until_us: 0,
            to_server: VecDeque::new(),
            to_proxy: VecDeque::new(),
            input: Vec::new(),
            in_resp3: false,
            tracked: None,
            reading: Vec::new(),
            queue: None,
        }
    }

    /// The requests that have arrived completely.
    pub(crate) fn take_requests(&mut self, bytes: &[u8]) -> Vec<Vec<Vec<u8>>> {
        self.input.extend_from_slice(bytes);
        let limits = Limits {
            args_max: 1 << 10,
            bulk_bytes_max: 1 << 10,
            request_bytes_max: 1 << 20,
            unauthenticated: false,
        };
        let (mut requests, mut used, mut progress) = (Vec::new(), 0, Progress::default());
        while let Parsed::Complete(len) = parse(&self.input[used..], &mut progress, &limits) {
            let request = Request::new(&self.input[used..used + len], &progress.args);
            requests.push((0..request.len()).map(|place| request.arg(place).to_vec()).collect());
            used += len;
            progress.clear();
        }
        self.input.drain(..used);
        requests
    }

    /// Begins to track the keys that the last request has read. Changes that the request itself has
    /// noticed, such as an expiry, are older.
    pub(crate) fn track(&mut self) {
        let read = std::mem::take(&mut self.reading);
        if let Some(tracked) = &mut self.tracked {
            tracked.extend(read);
        }
    }
}

/// The data of all servers.
#[derive(Default)]
pub(crate) struct Servers {
    pub(crate) history: History,
    /// When a key expires.
    expires_us: BTreeMap<String, u64>,
    /// Keys whose change has yet to be reported.
    pub(crate) changed: Vec<String>,
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

impl Servers {
    pub(crate) fn set(&mut self, key: &str, value: Option<u64>, now_us: u64) {
        self.expire(key, now_us);
        self.history.add(key, now_us, value);
        self.expires_us.remove(key);
        self.changed.push(key.into());
    }

    /// Removes a key that has expired. Servers notice it late, but nobody can read it any more.
    pub(crate) fn expire(&mut self, key: &str, now_us: u64) {
        if let Some(at_us) = self.expires_us.get(key).copied().filter(|at_us| *at_us <= now_us) {
            self.expires_us.remove(key);
            self.history.add(key, at_us, None);
            self.changed.push(key.into());
        }
    }

    /// Executes a request, and returns the reply.
    pub(crate) fn run(
        &mut self,
        conn: &mut Conn,
        args: Vec<Vec<u8>>,
        now_us: u64,
        bug: Bug,
    ) -> Vec<u8> {
        let name = args[0].to_ascii_uppercase();
        match (&*name, &mut conn.queue) {
            (b"MULTI", queue) => {
                *queue = Some(Vec::new());
                return b"+OK\r\n".to_vec();
            }
            (b"EXEC", queue) => {
                let queued = queue.take().unwrap_or_default();
                let mut reply = Vec::new();
                write::array(&mut reply, queued.len());
                for args in queued {
                    reply.extend_from_slice(&self.run(conn, args, now_us, bug));
                }
                return reply;
            }
            (_, Some(queue)) => {
                queue.push(args);
                return b"+QUEUED\r\n".to_vec();
            }
            _ => {}
        }
        let key = |place: usize| args.get(place).map_or_else(String::new, |key| text(key));
        let value = |place: usize| key(place).parse::<u64>().ok();
        let mut reply = Vec::new();
        match &*name {
            b"CLIENT" if key(1) == "TRACKING" => conn.tracked = Some(BTreeSet::new()),
            b"CLIENT" | b"SELECT" => {}
            b"HELLO" => conn.in_resp3 = true,
            b"PING" => reply.extend_from_slice(b"+PONG\r\n"),
            b"GET" => reply = self.get(conn, &key(1), now_us),
            b"MGET" => {
                write::array(&mut reply, args.len() - 1);
                for place in 1..args.len() {
                    reply.extend_from_slice(&self.get(conn, &key(place), now_us));
                }
            }
            b"EXISTS" => {
                let found = self.get(conn, &key(1), now_us).len() > 5;
                write::integer(&mut reply, found.into());
            }
            b"PTTL" => {
                self.get(conn, &key(1), now_us);
                let left_us = self.expires_us.get(&key(1)).map(|at_us| at_us - now_us);
                let left_ms = left_us.filter(|_| bug != Bug::KeysNeverExpire).map(|us| us / 1000);
                write::integer(&mut reply, left_ms.map_or(-1, |ms| ms as i64));
            }
            b"SET" => {
                self.set(&key(1), value(2), now_us);
                if let Some(life_ms) = value(4) {
                    self.expires_us.insert(key(1), now_us + life_ms * 1000);
                }
            }
            b"EVAL" => self.set(&key(3), value(4), now_us),
            _ => reply.extend_from_slice(b"-ERR unknown command\r\n"),
        }
        if reply.is_empty() {
            reply.extend_from_slice(b"+OK\r\n");
        }
        reply
    }

    fn get(&mut self, conn: &mut Conn, key: &str, now_us: u64) -> Vec<u8> {
        self.expire(key, now_us);
        conn.reading.push(key.into());
        let mut reply = Vec::new();
        match self.history.newest(key) {
            Some(value) => write::bulk(&mut reply, value.to_string().as_bytes()),
            None if conn.in_resp3 => reply.extend_from_slice(b"_\r\n"),
            None => reply.extend_from_slice(b"$-1\r\n"),
        }
        reply
    }

    /// The message about a changed key, if a connection gets one.
    pub(crate) fn message(conn: &mut Conn, key: &str) -> Option<Vec<u8>> {
        conn.tracked.as_mut()?.remove(key).then(|| {
            let mut message = b">2\r\n$10\r\ninvalidate\r\n*1\r\n".to_vec();
            write::bulk(&mut message, key.as_bytes());
            message
        })
    }
}
