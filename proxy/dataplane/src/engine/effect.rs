//! The actions that the engine requests from its driver.

use crate::ids::{BackendId, SessionId};
use crate::messages::Question;
use crate::resp::Protocol;
use crate::topology::Address;
use codis_state::scripts::News;

/// One action. Actions are carried out in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Connect this backend, then call `on_backend_open` or `on_backend_closed`.
    Connect {
        /// The backend.
        backend: BackendId,
        /// The server's address.
        address: Address,
    },
    /// Close this backend's connection, then call `on_backend_closed`.
    CloseBackend {
        /// The backend.
        backend: BackendId,
    },
    /// Pass the local address of this backend's connection to `on_local_address`, if it uses TCP.
    LocalAddress {
        /// The backend.
        backend: BackendId,
    },
    /// Call `on_unacknowledged` if the server's machine has acknowledged nothing on this backend's
    /// connection for `backend_connect_timeout`, although something was sent.
    CheckAcks {
        /// The backend.
        backend: BackendId,
    },
    /// Close this session's connection, then call `on_client_closed`.
    CloseClient {
        /// The session.
        session: SessionId,
    },
    /// Stop reading from this session.
    Pause {
        /// The session.
        session: SessionId,
    },
    /// End both directions of a client's connection, without closing it. The bytes that have
    /// arrived are still read, and `on_client_eof` follows them.
    ShutDown {
        /// The session.
        session: SessionId,
    },
    /// Resume reading from this session.
    Resume {
        /// The session.
        session: SessionId,
    },
    /// Ask the control thread, then pass its reply to `on_answer`.
    Ask {
        /// The name of the client's user.
        user: String,
        /// The session.
        session: SessionId,
        /// The client's id.
        client: u64,
        /// The request's sequence in the session.
        sequence: u32,
        /// The question.
        question: Question,
        /// The request's arguments, starting with the command's name.
        args: Vec<Vec<u8>>,
        /// The protocol of the reply.
        protocol: Protocol,
    },
    /// Reply to CLIENT INFO by `on_answer`. The reply combines
    /// [`Engine::client_info`](crate::engine::Engine::client_info) with what the session's socket
    /// knows.
    ClientInfo {
        /// The session.
        session: SessionId,
        /// The request's sequence in the session.
        sequence: u32,
        /// The protocol of the reply.
        protocol: Protocol,
    },
    /// A reply for [`Engine::survey`](crate::engine::Engine::survey).
    Surveyed {
        /// The survey's number.
        survey: u32,
        /// The master that was asked.
        master: Address,
        /// Its reply in RESP2, or the error in its place.
        reply: Vec<u8>,
    },
    /// Send a client of another shard the invalidation of keys, by `on_redirected`. The keys were
    /// read by sessions that redirect to it.
    Redirect {
        /// The client's id.
        client: u64,
        /// An array of keys, or null for all keys; in RESP3.
        keys: Vec<u8>,
    },
    /// Send these lines to the clients of other shards that run MONITOR.
    Monitored {
        /// Whole lines.
        lines: Vec<u8>,
    },
    /// A client that sent MONITOR is gone, or has stopped monitoring.
    MonitorEnded {
        /// The client's id.
        client: u64,
    },
    /// A command of this shard explains why the server at this address does not respond. The other
    /// shards need to know.
    Busy {
        /// The server.
        address: Address,
    },
    /// A user has run short of this shard's share of its limits. Others may have some to spare.
    Short,
    /// Operators need to know that a client has sent FLUSHALL or FLUSHDB.
    Flush(Box<codis_proto::meta::v1::Flush>),
    /// The other shards and proxies need to know the scripts of this one.
    Scripts {
        /// What has changed.
        news: News,
        /// Pass this to `on_scripts_shared` when they know.
        waiter: Option<u32>,
    },
    /// Writes are held back for a backup, and none is in flight.
    WritesHeld {
        /// The number that the engine was given.
        cut: u64,
    },
    /// All requests that were sent under a topology older than this epoch, for slots that have
    /// moved since, have been answered. Epochs rise from one of these effects to the next.
    Settled {
        /// The epoch.
        epoch: u64,
    },
}
