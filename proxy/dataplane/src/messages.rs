//! The messages between the control thread and the shards. None is needed to forward an ordinary
//! request.

use crate::balancers::Header;
use crate::clients::{ClientInfo, Entrance, KillFilter, SlowEntry};
use crate::config::ProxyConfig;
use crate::ids::{BackendId, SessionId};
use crate::peers::View;
use crate::resp::Protocol;
use crate::stats::ShardStats;
use crate::tls::Tls;
use crate::topology::{Address, Topology};
use codis_proto::link::v1::{AclLogEntry, Demand, ReadAclLog, Shares};
use codis_state::scripts::News;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::ops::Deref;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// The sending end of a shard's mailbox. `send` must not block: it puts the message in a queue and
/// wakes the shard.
///
/// A shard answers every message until it gets [`ShardMessage::Stop`], even after it has reported
/// that it is drained.
pub trait ShardMailbox: Send + Sync {
    /// Puts `message` in the shard's queue. Messages are handled in the order in which they were
    /// sent.
    ///
    /// # Errors
    /// The shard has ended.
    fn send(&self, message: ShardMessage) -> Result<(), ShardGone>;
}

/// The shard has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the shard has ended")]
pub struct ShardGone;

/// A connection that one shard accepted for another.
#[derive(Debug)]
pub struct Accepted {
    /// The connected socket.
    pub socket: OwnedFd,
    /// The client's id, unique in the process.
    pub client: u64,
    /// How the client has reached the proxy.
    pub entrance: Entrance,
    /// The client's address, if a load balancer has named it.
    pub named: Option<SocketAddr>,
}

/// Where a load balancer's connection comes from, and where it has arrived.
#[derive(Debug, Clone, Copy)]
pub struct Arrival {
    /// The load balancer.
    pub balancer: SocketAddr,
    /// The port.
    pub entrance: Entrance,
}

/// Lines for clients that run MONITOR. Their bytes are counted until they are delivered.
#[derive(Debug)]
pub struct MonitorLines {
    lines: Vec<u8>,
    under_way: Arc<AtomicUsize>,
}

impl MonitorLines {
    /// Adds the length of `lines` to `under_way`, until this is dropped.
    #[must_use]
    pub fn new(lines: Vec<u8>, under_way: &Arc<AtomicUsize>) -> Self {
        under_way.fetch_add(lines.len(), Ordering::Relaxed);
        Self { lines, under_way: Arc::clone(under_way) }
    }
}

impl Deref for MonitorLines {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.lines
    }
}

impl Drop for MonitorLines {
    fn drop(&mut self) {
        self.under_way.fetch_sub(self.lines.len(), Ordering::Relaxed);
    }
}

/// The memory that clients use for unanswered requests and unsent replies, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ClientsWeight {
    /// The sum for all clients.
    pub total: u64,
    /// The largest use by one client, among those that may be closed.
    pub largest: u64,
}

/// What all masters are asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Survey {
    /// INFO, then two counts of the keys in database 0 that do not belong to clients.
    Info,
    /// `CONFIG GET *`
    Config,
}

impl Survey {
    /// How many replies each master gives.
    #[must_use]
    pub fn replies(self) -> usize {
        match self {
            Self::Info => 3,
            Self::Config => 1,
        }
    }
}

/// The subscriptions that all shards are asked for.
#[derive(Debug)]
pub enum Census {
    /// Those of the channels that match this pattern.
    Matching(Vec<u8>),
    /// Those of these channels.
    Named(BTreeSet<Vec<u8>>),
    /// Those of patterns.
    Patterns,
}

/// Takes each reply of a survey, with the address of its master.
pub type SurveyReplies = mpsc::UnboundedSender<(Address, Vec<u8>)>;

/// A message to a shard, from the control thread or from the shard that accepts connections.
#[derive(Debug)]
pub enum ShardMessage {
    /// A connection that the shard will serve.
    Accepted(Accepted),
    /// The answer to [`ControlMessage::ReadHeader`].
    Header(Arrival, Header),
    /// What to tell clients about the product's proxies from now on.
    View(Arc<View>),
    /// A topology to install, if it is newer than the installed one.
    Topology(Arc<Topology>),
    /// Settings changed at run time.
    Settings(Arc<ProxyConfig>),
    /// Certificates and keys for new connections.
    Tls(Arc<Tls>),
    /// What a backend's host name resolved to.
    Resolved {
        /// The backend that connects.
        backend: BackendId,
        /// The address, or why there is none.
        result: Result<SocketAddr, String>,
    },
    /// The host name in this address has other IP addresses now.
    NameMoved(Address),
    /// The reply to an earlier [`ControlMessage::Ask`].
    Answer {
        /// The session that asked.
        session: SessionId,
        /// The request's sequence number in the session.
        sequence: u32,
        /// One complete RESP reply.
        reply: Vec<u8>,
    },
    /// Reply with the counters.
    Stats(oneshot::Sender<ShardStats>),
    /// Ask all masters.
    Survey {
        /// It differs from the numbers of recent surveys.
        survey: u32,
        /// What to ask.
        what: Survey,
        /// Where the replies go.
        replies: SurveyReplies,
    },
    /// Whether the shard has this client: 1 or 0.
    Knows(u64, oneshot::Sender<u64>),
    /// Invalidated keys for a client of this shard: sessions of another shard redirect their
    /// tracking to it.
    Redirected {
        /// The other shard.
        from: usize,
        /// The client's id.
        client: u64,
        /// An array of keys, or null for all keys, in RESP3.
        keys: Vec<u8>,
    },
    /// A client to which sessions of this shard redirect their tracking has disconnected.
    RedirectLost(u64),
    /// Reply with the channels or patterns, each with its number of subscribers.
    Subscribers(Arc<Census>, oneshot::Sender<Vec<(Vec<u8>, u64)>>),
    /// Reply with the sessions.
    Clients(oneshot::Sender<Vec<ClientInfo>>),
    /// Close the sessions that match, and reply with their number.
    Kill(KillFilter, oneshot::Sender<u64>),
    /// Reply with the memory that the shard's clients use.
    WeighClients(oneshot::Sender<ClientsWeight>),
    /// Close the client that uses the most memory, if it uses at least `bytes_min`.
    EvictClient {
        /// The minimum, from the comparison of the shards.
        bytes_min: u64,
    },
    /// Unblock the client with this id, with an error if the flag is set. Replies with 1 if it was
    /// blocked, else 0.
    Unblock(u64, bool, oneshot::Sender<u64>),
    /// Pause clients: either only their writes, or all commands.
    Pause {
        /// In microseconds.
        duration_us: u64,
        /// Whether reads wait too.
        all: bool,
        /// Notified when the pause has begun.
        done: oneshot::Sender<()>,
    },
    /// See [`Engine::hold_writes`](crate::engine::Engine::hold_writes).
    HoldWrites {
        /// Identifies the attempt.
        cut: u64,
        /// Writes continue after this long in any case, in microseconds.
        limit_us: u64,
        /// Notified when no write is in flight any more.
        held: oneshot::Sender<()>,
    },
    /// Let these writes continue.
    ReleaseWrites {
        /// Identifies the attempt.
        cut: u64,
        /// Receives whether they were held until now.
        was_held: oneshot::Sender<bool>,
    },
    /// End the pause of clients.
    Unpause(oneshot::Sender<()>),
    /// Reply with the slow log, the newest entry first.
    Slowlog(oneshot::Sender<Vec<SlowEntry>>),
    /// Reply with the entries of ACL LOG.
    AclLog(ReadAclLog, oneshot::Sender<Vec<AclLogEntry>>),
    /// Reply with what the shard needs of the users' limits.
    Demand(oneshot::Sender<Demand>),
    /// The shard's part of these limits from now on.
    Shares(Shares),
    /// The shards that have clients running MONITOR. The shard confirms that it knows.
    Monitoring {
        /// Their numbers.
        shards: Arc<BTreeSet<usize>>,
        /// Notified when the shard knows.
        done: oneshot::Sender<()>,
    },
    /// Whether the proxy is cut off from its metadata group.
    CutOff(bool),
    /// The next topology comes late, so retries may have overtaken the held writes of closed
    /// clients.
    Overtaken,
    /// The server at this address is busy with a command of another shard, which explains its
    /// silence.
    Busy(Address),
    /// Scripts have changed in another shard or proxy.
    Scripts {
        /// What has changed.
        news: Arc<News>,
        /// See [`Engine::on_scripts`](crate::engine::Engine::on_scripts).
        completes: bool,
        /// Receives an answer when the shard has the news.
        done: oneshot::Sender<()>,
    },
    /// The answer to [`ControlMessage::Scripts`], with its waiter.
    ScriptsShared(u32),
    /// Lines for this shard's clients that run MONITOR.
    MonitorLines(Arc<MonitorLines>),
    /// Empty the slow log.
    SlowlogReset,
    /// Set the counters to zero.
    StatsReset,
    /// Stop accepting, close every session at a quiet moment, then send `Drained`. Sessions that
    /// are left after this time are closed at once.
    Drain(Duration),
    /// Make the engine panic.
    #[cfg(test)]
    Fail,
    /// End now.
    Stop,
}

/// A message from a shard to the control thread.
#[derive(Debug)]
pub enum ControlMessage {
    /// A client's command needs all shards. The reply is exactly one [`ShardMessage::Answer`].
    Ask(Ask),
    /// Read the header of the PROXY protocol. Shard 0 gets exactly one [`ShardMessage::Header`].
    ReadHeader(Arrival, OwnedFd),
    /// Resolve `address` (`host:port`). The reply is a [`ShardMessage::Resolved`].
    Resolve {
        /// The shard that asks.
        shard: usize,
        /// The backend that connects.
        backend: BackendId,
        /// `host:port`.
        address: String,
    },
    /// A server is busy with a command of this shard, which explains its silence. Every shard is
    /// told.
    Busy(Address),
    /// A client has sent FLUSHALL or FLUSHDB.
    Flush(Box<codis_proto::meta::v1::Flush>),
    /// A user has run short of the shard's share of its limits.
    Short,
    /// A master has begun to refuse connections. The metadata group is told at once.
    MasterLost,
    /// A client has loaded a script or removed all. Every shard and every proxy is told.
    Scripts {
        /// The client's shard.
        shard: usize,
        /// What has changed.
        news: News,
        /// Set if the shard waits for that.
        waiter: Option<u32>,
    },
    /// The shard has received so much that its clients may exceed `maxmemory_clients` now.
    WeighClients,
    /// The shard has applied the topology of this epoch. All requests in changed slots that were
    /// sent under older epochs have been answered.
    Settled {
        /// The shard.
        shard: usize,
        /// The topology's epoch.
        epoch: u64,
    },
    /// Lines for clients of other shards that run MONITOR.
    Monitored {
        /// The shard.
        shard: usize,
        /// Complete lines, in the format for clients.
        lines: MonitorLines,
    },
    /// See [`ShardMessage::Redirected`].
    Redirect {
        /// The shard that sends this.
        shard: usize,
        /// The client's id.
        client: u64,
        /// An array of keys, or null for all keys, in RESP3.
        keys: Vec<u8>,
    },
    /// See [`ShardMessage::RedirectLost`].
    RedirectLost {
        /// The shard whose sessions redirect.
        shard: usize,
        /// The client's id.
        client: u64,
    },
    /// A client that ran MONITOR has disconnected or stopped it.
    MonitorEnded {
        /// The client's id.
        client: u64,
    },
    /// Every session of the shard has been closed after [`ShardMessage::Drain`].
    Drained {
        /// The shard.
        shard: usize,
    },
    /// The shard cannot continue, and the process must end with this reason.
    Failed {
        /// The shard.
        shard: usize,
        /// What failed and what to do.
        reason: String,
    },
}

/// A client's request that needs every shard.
#[derive(Debug)]
pub struct Ask {
    /// The name of the client's user.
    pub user: String,
    /// The shard that asks.
    pub shard: usize,
    /// See [`ShardMessage::Answer`].
    pub session: SessionId,
    /// The client's id.
    pub client: u64,
    /// See [`ShardMessage::Answer`].
    pub sequence: u32,
    /// The command.
    pub question: Question,
    /// The request's arguments, the command's name first.
    pub args: Vec<Vec<u8>>,
    /// The protocol version for the reply.
    pub protocol: Protocol,
}

/// The commands that need every shard. The shard that asks has checked their arity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Question {
    /// `INFO [section ...]`
    Info,
    /// The same on the cluster port.
    InfoOfNode,
    /// `CONFIG GET pattern ...` on the cluster port.
    ConfigGetOfNode,
    /// `PUBSUB CHANNELS`, `NUMSUB` or `NUMPAT` on the cluster port.
    Subscribers,
    /// `CLIENT LIST [...]`
    ClientList,
    /// Whether a client with the id in the only argument exists; used by `CLIENT TRACKING ON
    /// REDIRECT id`.
    ClientExists,
    /// `CLIENT KILL ...`
    ClientKill,
    /// `CLIENT UNBLOCK id [TIMEOUT|ERROR]`
    ClientUnblock,
    /// `CLIENT PAUSE timeout [WRITE|ALL]`
    ClientPause,
    /// `CLIENT UNPAUSE`
    ClientUnpause,
    /// `CONFIG GET pattern ...`
    ConfigGet,
    /// `CONFIG SET key value ...`
    ConfigSet,
    /// `CONFIG RESETSTAT`
    ConfigResetStat,
    /// `CONFIG REWRITE`
    ConfigRewrite,
    /// `LATENCY HISTOGRAM [command ...]`
    LatencyHistogram,
    /// `SLOWLOG GET [count]`
    SlowlogGet,
    /// `SLOWLOG LEN`
    SlowlogLen,
    /// `SLOWLOG RESET`
    SlowlogReset,
    /// `ACL SETUSER name [rule ...]`
    AclSetUser,
    /// `ACL DELUSER name ...`
    AclDelUser,
    /// `ACL LOG [count | RESET]`
    AclLog,
    /// `MONITOR`. Starts and ends are processed in order.
    Monitor,
}
