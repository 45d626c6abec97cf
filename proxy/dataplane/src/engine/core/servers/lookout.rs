//! The connections on which masters report changes of keys to a shard.
//!
//! A shard has at most one such *lookout* per master and database. CLIENT TRACKING is on there, so
//! the server reports once when a requested key has changed. Sessions that wait for keys on several
//! servers share it with the cache for hot keys.

use crate::engine::core::{Core, Lane, Role};
use crate::ids::BackendId;
use crate::resp::{Protocol, read, write};

/// The keys that a push message on a lookout reports; `None` if any key may have changed.
pub(crate) fn changed_keys(push: &[u8]) -> Option<Vec<&[u8]>> {
    // The first releases of Redis 6.0 report a flush as this key.
    read::invalidated(push).filter(|keys| keys[..] != [b"\0"])
}

impl Core {
    /// The connection that requests keys from a server and receives its notifications. It is
    /// created on first use. `None` if the server does not support tracking.
    pub(crate) fn lookout(&mut self, server: u16, database: u16) -> Option<BackendId> {
        let known = self.routes.servers[usize::from(server)].lookouts.iter().copied();
        let mut known = known.filter(|known| self.backends.contains(*known));
        let known = known.find(|known| self.backends[*known].database == database);
        let lookout = known.unwrap_or_else(|| {
            let lane = Lane { protocol: Protocol::Resp3, ..Lane::own(database) };
            let backend = self.insert_backend(server, lane);
            let target = &mut self.backends[backend];
            target.role = Role::Lookout;
            write::request(&mut target.handshake.tracking, &[b"CLIENT", b"TRACKING", b"ON"]);
            self.routes.servers[usize::from(server)].lookouts.push(backend);
            backend
        });
        (!self.is_resp2_only(lookout)).then_some(lookout)
    }
}
