//! Requests that were sent to a server and have no reply yet, and what to do with each reply.

use crate::command::{CommandId, ids};
use crate::engine::core::routing::walk::Tag;
use crate::ids::{BackendId, SessionId};

/// What to do with a reply. A sequence is the request's position in its session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Send it to the session.
    Reply { session: SessionId, sequence: u32 },
    /// Send it to the session with another cursor; see [`crate::engine::core::routing::walk`].
    Walk { session: SessionId, sequence: u32, tag: Tag },
    /// Drop it because the client wants no reply (CLIENT REPLY). Its position in the order is kept.
    Silent { session: SessionId, sequence: u32 },
    /// The reply to EXEC of a transaction whose reply the proxy completes.
    Exec { session: SessionId, sequence: u32 },
    /// The reply to the last request of a part of a transaction. The part is now queued.
    Queued { session: SessionId },
    /// The reply to EXEC of a part of a transaction.
    ExecPart { session: SessionId, sequence: u32, part: u16 },
    /// The reply to EXEC of a transaction on one server. Send it to the session. Errors of scripts
    /// are inside the reply.
    Whole { session: SessionId, sequence: u32 },
    /// The reply to a part of a split request.
    Part { gather: u32, part: u16 },
    /// The reply to the proxy's own PING.
    Ping,
    /// The reply to the proxy's own TIME; see [`crate::engine::core::servers::overload`].
    Time,
    /// It reports the server's role: a master, or a replica and its master.
    Role,
    /// It describes a command: the one at this index of the list of learned commands.
    Learn { place: u32 },
    /// A master's reply for the proxy's own INFO or CONFIG GET.
    Survey { survey: u32 },
    /// It has a master's version.
    Version,
    /// A master's reply to FUNCTION LIST, for CLIENT PAUSE.
    Functions,
    /// The same, for the checks of the functions of a group.
    Twins { group: u32 },
    /// The memory that a key uses; see [`crate::engine::inspect::traffic`].
    Weight,
    /// The reply to a request of the cache for hot keys; see [`crate::engine::features::cache`].
    Cache,
    /// Not needed. The connection is given up if it is an error that must not happen.
    Swallow,
    /// It is about one key of a session's request that has keys on several servers.
    OfSeveral { session: SessionId, round: u32, key: u16 },
    /// It ends the session's blocking command on this connection.
    Blocked { session: SessionId },
    /// It describes a stream that the session is about to wait for on this connection.
    StreamEnd { session: SessionId },
    /// The reply to CLIENT UNBLOCK for the command that blocks on the other connection.
    Unblock { waiting: BackendId },
    /// It is about a channel or a pattern.
    Topic { topic: u32 },
    /// The reply to a PING sent after a server's last messages. It ends that hold.
    Flush { hold: u32 },
    /// The reply to a part of a fan-out.
    Fan { session: SessionId, fan: u32, part: u16 },
    /// One of the replies of a round, reporting to a line of waiting requests what replicas have
    /// acknowledged.
    Acks { line: u32, part: u32 },
    /// It has the master's offset after the writes before it.
    Probe,
}

impl Kind {
    /// Whether the reply, or a part of it, goes to a client.
    pub(crate) fn is_for_client(self) -> bool {
        matches!(
            self,
            Kind::Reply { .. }
                | Kind::Walk { .. }
                | Kind::Part { .. }
                | Kind::Exec { .. }
                | Kind::ExecPart { .. }
                | Kind::Whole { .. }
                | Kind::Blocked { .. }
                | Kind::OfSeveral { .. }
                | Kind::Fan { .. }
        )
    }
}

/// A request that was passed to a backend and has no reply yet.
#[derive(Debug, Clone, Copy)]
pub(crate) struct InFlight {
    /// When its last byte was read, on the engine's clock (microseconds, wrapping).
    pub(crate) since_us: u32,
    /// See [`InFlight::offset`].
    pub(super) offset: u32,
    pub(crate) command: CommandId,
    pub(crate) repeat: Repeat,
    pub(crate) kind: Kind,
}

/// Whether a request was in flight on another connection before, which was lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Repeat {
    No,
    /// It has not reached a master.
    Delayed,
    /// It is a read that a master may have run.
    Resent,
}

impl InFlight {
    /// `now_us` is the time on the engine's clock. A client's own request takes its place in the
    /// session's order, so it comes from [`Session::entry`](super::session::Session::entry).
    #[inline(always)]
    pub(crate) fn new(command: CommandId, kind: Kind, now_us: u64) -> Self {
        Self { since_us: since_us(now_us), offset: 0, command, repeat: Repeat::No, kind }
    }

    /// The EXEC of one part of the transaction that `exec` ends. Its time counts from `exec`.
    pub(crate) fn exec_part(
        command: CommandId,
        (session, sequence, part): (SessionId, u32, u16),
        exec: &Self,
    ) -> Self {
        Self { command, kind: Kind::ExecPart { session, sequence, part }, ..*exec }
    }

    /// Where its first byte is in everything ever written to its connection (wrapping).
    pub(crate) fn offset(&self) -> u32 {
        self.offset
    }

    /// The command that statistics count. An EXEC is in flight under a command of its transaction.
    pub(crate) fn counted(&self) -> CommandId {
        match self.kind {
            Kind::Whole { .. } | Kind::Exec { .. } | Kind::ExecPart { .. } => ids::EXEC,
            _ => self.command,
        }
    }

    /// Whether a client has sent it, or the request that it is a part of.
    #[inline(always)]
    pub(crate) fn is_of_client(&self) -> bool {
        match self.kind {
            Kind::Silent { .. } | Kind::Queued { .. } => true,
            // Those with keys are in a transaction.
            Kind::Swallow => !self.command.command().specs.is_empty(),
            kind => kind.is_for_client(),
        }
    }

    /// The session that it belongs to, if it belongs to exactly one.
    pub(crate) fn session(&self) -> Option<SessionId> {
        match self.kind {
            Kind::Reply { session, .. }
            | Kind::Walk { session, .. }
            | Kind::Silent { session, .. }
            | Kind::Exec { session, .. }
            | Kind::ExecPart { session, .. }
            | Kind::Queued { session }
            | Kind::Whole { session, .. }
            | Kind::Blocked { session }
            | Kind::OfSeveral { session, .. }
            | Kind::StreamEnd { session } => Some(session),
            _ => None,
        }
    }
}

/// A write that has run, whose reply is held until replicas have the write; see
/// [`crate::engine::features::fanout`].
#[derive(Debug)]
pub(crate) struct Unconfirmed {
    pub(crate) entry: InFlight,
    pub(crate) reply: Box<[u8]>,
    /// The first round of questions that covers it; see [`crate::engine::features::fanout`].
    pub(crate) round: u64,
    /// The master's offset after it, once a probe has shown that.
    pub(crate) offset: Option<u64>,
}

/// The engine's clock as stored for requests in flight: microseconds, wrapping after 71 minutes.
#[inline]
pub(crate) fn since_us(now_us: u64) -> u32 {
    now_us as u32
}
