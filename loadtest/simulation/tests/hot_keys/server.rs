//! The model servers. All their keys are in one history, because each key is on one server at a
//! time.

use crate::history::History;
use crate::world::Bug;
use codis_dataplane::ids::BackendId;
use codis_simulation::commands::{self, Call};
use codis_simulation::data::{Data, Value};
use codis_simulation::reply::{Reply, Request, invalidation, parse_request, request};
use std::collections::{BTreeSet, VecDeque};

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
    pub(crate) in_resp3: bool,
    /// The keys whose next change is reported; `None` without tracking.
    tracked: Option<BTreeSet<String>>,
    reading: Vec<String>,
    /// The requests since MULTI.
    queue: Option<Vec<Request>>,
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
    pub(crate) fn take_requests(&mut self, bytes: &[u8]) -> Vec<Request> {
        self.input.extend_from_slice(bytes);
        let mut requests = Vec::new();
        while let Some((request, len)) = parse_request(&self.input).expect("a valid request") {
            requests.push(request);
            self.input.drain(..len);
        }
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
    data: Data,
    /// Keys whose change has yet to be reported.
    pub(crate) changed: Vec<String>,
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

impl Servers {
    /// Removes a key that has expired. Servers notice it late, but nobody can read it any more.
    pub(crate) fn expire(&mut self, key: &str, now_us: u64) {
        let last_ms = self.data.get(&(0, key.into())).and_then(|entry| entry.expires);
        if let Some(at_us) = last_ms.map(|ms| (ms + 1) * 1000).filter(|at_us| *at_us <= now_us) {
            self.data.remove(&(0, key.into()));
            self.record(at_us);
        }
    }

    /// Deletes or evicts a key.
    pub(crate) fn remove(&mut self, key: &str, now_us: u64) {
        self.expire(key, now_us);
        self.data.remove(&(0, key.into()));
        self.record(now_us);
    }

    /// Adds the latest changes to the history.
    fn record(&mut self, at_us: u64) {
        for key in self.data.take_touched() {
            let value = match self.data.get(&key).map(|entry| &entry.value) {
                Some(Value::Text(value)) => text(value).parse().ok(),
                _ => None,
            };
            self.history.add(&text(&key.1), at_us, value);
            self.changed.push(text(&key.1));
        }
    }

    /// Executes a request, and returns the reply.
    pub(crate) fn run(&mut self, conn: &mut Conn, args: Request, now_us: u64, bug: Bug) -> Reply {
        let name = args[0].to_ascii_uppercase();
        match (&*name, &mut conn.queue) {
            (b"MULTI", queue) => *queue = Some(Vec::new()),
            (b"EXEC", queue) => {
                let queued = queue.take().unwrap_or_default().into_iter();
                return Reply::Array(
                    queued.map(|args| self.run(conn, args, now_us, bug)).collect(),
                );
            }
            (_, Some(queue)) => {
                queue.push(args);
                return Reply::Status("QUEUED".into());
            }
            (b"CLIENT", _) if args[1] == b"TRACKING" => conn.tracked = Some(BTreeSet::new()),
            (b"CLIENT" | b"SELECT", _) => {}
            (b"HELLO", _) => conn.in_resp3 = true,
            (b"EVAL", _) => {
                return self.run(conn, request(&[&b"SET"[..], &args[3], &args[4]]), now_us, bug);
            }
            _ => {
                let reads = matches!(&*name, b"GET" | b"MGET" | b"EXISTS" | b"PTTL");
                for key in args[1..].iter().map(|key| text(key)) {
                    self.expire(&key, now_us);
                    conn.reading.extend(reads.then_some(key));
                }
                let rng = &mut fastrand::Rng::with_seed(0);
                let reply =
                    commands::run(&mut Call::new(&mut self.data, 0, now_us / 1000, rng), &args);
                self.record(now_us);
                return match reply {
                    Some(_) if name == b"PTTL" && bug == Bug::KeysNeverExpire => Reply::Int(-1),
                    reply => reply.unwrap_or_else(|| Reply::Error("ERR unknown command".into())),
                };
            }
        }
        Reply::ok()
    }

    /// The message about a changed key, if a connection gets one.
    pub(crate) fn message(conn: &mut Conn, key: &str) -> Option<Vec<u8>> {
        conn.tracked.as_mut()?.remove(key).then(|| invalidation([key.into()]))
    }
}
