//! What client libraries do with redirects and maintenance notifications, according to their
//! sources.

use crate::engine::core::Session;
use crate::engine::features::pubsub::Ending;

/// What a library can take.
#[derive(Debug, Clone, Copy)]
pub(super) struct Library {
    /// It reads from a connection without a request. Any other finds a message only with its next
    /// request, when the proxy may be gone. redis-py then takes the closed connection for an open
    /// one, because something has arrived.
    pub(super) reads_when_idle: bool,
    /// It understands `[address]:port` in MOVING. The others split at a colon, or keep the
    /// brackets.
    pub(super) takes_ipv6: bool,
    /// SMIGRATED does it no harm. node-redis gives up a blocked command then, and takes its reply
    /// for that of the next one.
    pub(super) takes_smigrated: bool,
    /// After MOVED for a pattern, it asks the named node. redis-py fails, and node-redis asks any.
    pub(super) follows_patterns: bool,
    /// What makes it subscribe to a shard channel again when the slot has another node. Without
    /// that, it would silently miss all messages if its subscription ended.
    pub(super) resubscribes: Option<Ending>,
    pub(super) follows: Follows,
    /// It keeps its nodes after CLUSTERDOWN, and has one connection to each. So the oldest node
    /// stands in for those that it lacks.
    pub(super) needs_cover: bool,
    /// It takes the port from MOVING, not only the host.
    pub(super) takes_port: bool,
}

/// The nodes that a library can be redirected to; see [`super::hints`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Follows {
    Any,
    /// Those that existed when its connection was opened. It may be phpredis, which has no name.
    /// It may also be redis-cli, which connects anew after each redirect.
    Older,
    /// None, because its list of nodes may be older than its connection.
    None,
}

/// A library with another name than those below.
const OTHER: Library = Library {
    reads_when_idle: false,
    takes_ipv6: false,
    takes_smigrated: true,
    follows_patterns: true,
    resubscribes: None,
    follows: Follows::Any,
    needs_cover: false,
    takes_port: true,
};

/// One that sends all requests for a node on one connection, and always reads from it.
const MULTIPLEXING: Library = Library { reads_when_idle: true, needs_cover: true, ..OTHER };

const PYTHON: Library = Library { follows_patterns: false, takes_port: false, ..OTHER };

/// By the start of the name in CLIENT SETINFO.
const KNOWN: [(&str, Library); 7] = [
    ("Glide", Library { resubscribes: Some(Ending::Message), ..MULTIPLEXING }),
    ("go-redis", Library { takes_ipv6: true, ..OTHER }),
    // Before version 6, it reads no slots after `sunsubscribe`.
    ("ioredis", Library { resubscribes: Some(Ending::Close), ..MULTIPLEXING }),
    ("Lettuce", Library { follows: Follows::None, ..MULTIPLEXING }),
    ("node-redis", Library { takes_smigrated: false, follows_patterns: false, ..MULTIPLEXING }),
    ("redis-py", PYTHON),
    ("valkey-py", PYTHON),
];

impl Library {
    pub(super) fn of(target: &Session) -> Self {
        match target.identity.as_ref().map_or("", |identity| &identity.lib_name) {
            "" => Self { follows: Follows::Older, resubscribes: Some(Ending::Message), ..OTHER },
            name => KNOWN.iter().find(|it| name.starts_with(it.0)).map_or(OTHER, |it| it.1),
        }
    }
}
