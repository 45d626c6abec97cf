//! A model of a Redis server, and the connections to it.
//!
//! [`codis_simulation`] has its keys and the commands on them, and [`lua`] its scripts. [`wires`]
//! transports bytes to and from the server, and [`serve`] turns them into requests and replies.
//! [`waits`] handles clients that wait for list elements or stream entries, [`tracking`]
//! client-side caching, and [`stream`] replication.

mod info;
pub(crate) mod lua;
mod replica;
pub(crate) mod serve;
pub(crate) mod stream;
pub(crate) mod tracking;
pub(crate) mod waits;
pub(crate) mod wires;

use codis_dataplane::ids::BackendId;
use codis_simulation::data::{Data, DbKey};
use codis_simulation::reply::{Reply, Request};
use std::collections::{BTreeMap, VecDeque};
use tracking::{Tracked, Tracks};
use waits::Waiting;

/// A server. The state that is lost with its process is in `run`.
pub(crate) struct Server {
    pub(crate) address: String,
    /// The address of its replica, which takes its place in a failover.
    pub(crate) spare: String,
    /// The group whose master it is.
    pub(crate) group: u32,
    pub(crate) data: Data,
    pub(crate) run: Run,
    /// The number of its processes so far.
    pub(crate) runs: u64,
    /// Its process is stopped.
    pub(crate) frozen: bool,
    /// Its process is not running: connections are refused.
    pub(crate) down: bool,
    /// `maxmemory` is reached.
    pub(crate) full: bool,
    /// The data that it starts with after a loss of data.
    pub(crate) snapshot: Option<Data>,
    /// The data of its replica, if it has one.
    pub(crate) replica: Option<Data>,
    /// The replica is offline until this time.
    pub(crate) replica_back_us: u64,
}

/// The state of a server's process.
#[derive(Default)]
pub(crate) struct Run {
    /// Connections that the kernel has accepted, but not yet the process.
    pub(crate) backlog: VecDeque<usize>,
    /// Accepted connections, by id.
    pub(crate) accepted: BTreeMap<i64, usize>,
    pub(crate) last_id: i64,
    pub(crate) stream: stream::Stream,
    /// Its next turn has been scheduled.
    pub(crate) scheduled: bool,
    pub(crate) tracked: Tracked,
    /// The snapshot that is being written, and when it is complete.
    pub(crate) saving: Option<(u64, Data)>,
    /// How many snapshots it has completed. This stands for the time of the last one.
    pub(crate) saves: u64,
    /// The replication history that its data came from, and the offset at which it left that.
    pub(crate) former: Option<(String, usize)>,
    pub(crate) evicted: u64,
    pub(crate) commands: u64,
}

impl Server {
    pub(crate) fn new(address: &str, group: u32) -> Self {
        Self {
            address: address.into(),
            spare: format!("10.0.2.{group}:6379"),
            group,
            data: Data::default(),
            run: Run::default(),
            runs: 0,
            frozen: false,
            down: false,
            full: false,
            snapshot: None,
            replica: None,
            replica_back_us: 0,
        }
    }

    /// Its replication id and offset.
    pub(crate) fn history(&self) -> (String, usize) {
        (self.run_id(), self.run.stream.offset())
    }

    /// Its present data, for a snapshot or a replica.
    pub(crate) fn image(&self) -> Data {
        let mut image = self.data.clone();
        image.history = Some(self.history());
        image
    }

    pub(crate) fn run_id(&self) -> String {
        format!("{:032x}{:08x}", u64::from(self.group), self.runs)
    }
}

/// The owner of the client end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Near {
    /// A shard in one process of a proxy, by the index of its engine.
    Backend { node: usize, life: u64, backend: BackendId },
    /// A leader, with the number of its connection.
    Leader { call: u64 },
}

/// A connection to a server, with the state of both ends.
pub(crate) struct Wire {
    pub(crate) server: usize,
    /// Nothing listens at the address any more.
    pub(crate) refused: bool,
    pub(crate) near: Near,
    /// The server's kernel has accepted it.
    pub(crate) connected: bool,
    /// Bytes in transit to the server.
    pub(crate) flying: Vec<u8>,
    /// The client end is closed after the bytes in transit.
    pub(crate) ended: bool,
    /// Bytes that have arrived at the server, but have not been read.
    pub(crate) input: Vec<u8>,
    /// Bytes in transit from the server.
    pub(crate) back: Vec<u8>,
    /// The server's end is closed.
    pub(crate) killed: bool,
    /// The client end is closed, or has noticed that the server's end is.
    pub(crate) over: bool,
    /// Bytes in transit are delayed until this time, in both directions, because packets were lost
    /// and are sent again.
    pub(crate) stalled_us: u64,
    pub(crate) arriving: bool,
    pub(crate) returning: bool,
    pub(crate) client: Client,
}

/// A server's state for a connection.
#[derive(Default)]
pub(crate) struct Client {
    /// 0 until it is accepted.
    pub(crate) id: i64,
    pub(crate) name: String,
    pub(crate) database: u32,
    pub(crate) command: String,
    pub(crate) transaction: Option<Vec<Request>>,
    /// A queued request was refused, so EXEC will fail.
    pub(crate) spoilt: bool,
    pub(crate) watched: Vec<(DbKey, u64)>,
    /// Replies to commands that ran at once instead of being queued.
    pub(crate) ran: Vec<Reply>,
    /// CLIENT REPLY SKIP: the next command gets no reply.
    pub(crate) skips_reply: bool,
    /// A WAIT of this client is pending.
    pub(crate) waits: bool,
    /// The blocked command of this client.
    pub(crate) waiting: Option<Waiting>,
    pub(crate) resp3: bool,
    pub(crate) tracks: Option<Tracks>,
    /// Push messages to send after the reply to the current command.
    pub(crate) pushes: Vec<Vec<u8>>,
    /// Data of the replication stream to send after that reply.
    pub(crate) follows: Option<Vec<u8>>,
    /// The rest of a snapshot.
    pub(crate) snapshot: Vec<u8>,
}

impl Wire {
    pub(crate) fn new(server: usize, near: Near) -> Self {
        Self {
            server,
            refused: false,
            near,
            connected: false,
            flying: Vec::new(),
            ended: false,
            input: Vec::new(),
            back: Vec::new(),
            killed: false,
            over: false,
            stalled_us: 0,
            arriving: false,
            returning: false,
            client: Client::default(),
        }
    }
}
