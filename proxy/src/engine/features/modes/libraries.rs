//! What client libraries do with maintenance notifications, according to their sources.

use crate::engine::core::Session;

/// What a library can take.
#[derive(Debug, Clone, Copy)]
pub(super) struct Library {
    /// It reads from a connection without a request. Any other finds a message only with its next
    /// request, when the proxy may be gone. redis-py then takes the closed connection for an open
    /// one, because something has arrived.
    pub(super) reads_when_idle: bool,
    /// It understands `[address]:port`. The others split at a colon, or keep the brackets.
    pub(super) takes_ipv6: bool,
    /// It updates its nodes after SMIGRATED.
    pub(super) follows_slots: bool,
}

/// A library that does not name itself may be any of them.
const UNKNOWN: Library =
    Library { reads_when_idle: false, takes_ipv6: false, follows_slots: false };

/// By the start of the name in CLIENT SETINFO.
const KNOWN: [(&str, Library); 5] = [
    ("go-redis", Library { takes_ipv6: true, follows_slots: true, ..UNKNOWN }),
    ("ioredis", Library { reads_when_idle: true, ..UNKNOWN }),
    ("Lettuce", Library { reads_when_idle: true, ..UNKNOWN }),
    ("node-redis", Library { reads_when_idle: true, follows_slots: true, ..UNKNOWN }),
    ("redis-py", Library { follows_slots: true, ..UNKNOWN }),
];

impl Library {
    pub(super) fn of(target: &Session) -> Self {
        let name = target.identity.as_ref().map_or("", |identity| &identity.lib_name);
        KNOWN.iter().find(|(start, _)| name.starts_with(start)).map_or(UNKNOWN, |known| known.1)
    }
}
