//! A server of the topology, and the connections to it.

use super::dedicated;
use super::health::Health;
use crate::engine::core::{Backend, Core, Lane, Role, State};
use crate::ids::BackendId;
use crate::topology::{Address, WriteAcks};
use ahash::AHashMap;
use codis_proto::meta::v1::OwnReplicas;
use std::sync::Arc;

/// How many connections may wait for a server's replicas at the same time.
pub(crate) const WAITERS: usize = 2;

/// A server that the topology names, and the connections to it.
#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) address: Address,
    pub(crate) group: u32,
    pub(crate) replica: bool,
    /// The index of its group's master in the same list. A master has its own index.
    pub(crate) master: u16,
    /// Whether reads may go to its replicas.
    pub(crate) has_replicas: bool,
    /// For a master, the conditions under which a write is acknowledged.
    pub(crate) write_acks: WriteAcks,
    pub(crate) own_replicas: Option<Arc<OwnReplicas>>,
    pub(crate) health: Health,
    /// By [`Lane::table`], then by database and position: `database * parallel + slot % parallel`.
    backends: Vec<Vec<Option<BackendId>>>,
    /// The connections that wait for the server's replicas and do nothing else.
    waiters: [Option<BackendId>; WAITERS],
    /// The connection on which scripts are killed.
    controller: Option<BackendId>,
    /// Connections that receive notifications about keys that sessions wait for, by database.
    pub(crate) lookouts: Vec<BackendId>,
    /// The connection subscribed on behalf of all sessions. Masters have one once it is needed.
    pub(crate) subscriber: Option<BackendId>,
    pub(crate) dedicated: dedicated::Pool,
}

impl Server {
    pub(crate) fn address(&self) -> &Address {
        &self.address
    }

    pub(crate) fn set_write_acks(&mut self, acks: WriteAcks) {
        self.write_acks = acks;
        if acks.replicas == 0 {
            // If writes wait for replicas again, these are counted anew.
            let health = &mut self.health;
            (health.lacking_since_us, health.lacks_replicas, health.is_late) = (None, false, false);
        }
    }

    /// Whether it is a master with too few replicas to acknowledge writes.
    pub(crate) fn lacks_replicas(&self) -> bool {
        self.write_acks.replicas > 0 && self.health.lacks_replicas
    }

    /// Whether requests for it have to be checked before they are routed.
    pub(crate) fn needs_checks(&self) -> bool {
        self.lacks_replicas() || self.may_be_stale() || !self.health.abandoned.is_empty()
    }

    /// The shared connection at a place of one of its tables.
    #[inline]
    pub(super) fn backend(&self, table: usize, place: usize) -> Option<BackendId> {
        *self.backends.get(table)?.get(place)?
    }

    /// All connections that carry requests.
    pub(crate) fn connections(&self) -> impl Iterator<Item = BackendId> {
        self.shared().chain(self.dedicated.all.iter().copied())
    }

    /// The connections that are not dedicated to one session.
    pub(crate) fn shared(&self) -> impl Iterator<Item = BackendId> {
        let own = self.waiters.iter().chain([&self.controller]);
        let shared = self.backends.iter().flatten().chain(own).copied().flatten();
        shared.chain(self.lookouts.iter().copied())
    }

    /// Removes the shared connections from the server and returns them.
    pub(crate) fn take_shared(&mut self) -> Vec<BackendId> {
        let taken = self.shared().collect();
        self.backends = Default::default();
        (self.waiters, self.controller) = Default::default();
        self.lookouts = Vec::new();
        taken
    }

    /// Makes the next request that would use this shared connection open a new one. The old
    /// connection stays with the server until its requests in flight are answered. Returns whether
    /// it was a shared connection.
    pub(crate) fn replace(&mut self, backend: BackendId) -> bool {
        let place = self.backends.iter_mut().flatten().find(|known| **known == Some(backend));
        if let Some(place) = place {
            *place = None;
            return self.dedicated.all.insert(backend);
        }
        false
    }

    /// All connections to the server.
    pub(crate) fn all_connections(&self) -> impl Iterator<Item = BackendId> {
        self.connections().chain(self.subscriber)
    }
}

/// The servers of a new topology, each listed once, with their existing connections.
pub(crate) struct ServerList {
    pub(crate) servers: Vec<Server>,
    by_address: AHashMap<Address, u16>,
    old: AHashMap<Address, Server>,
    /// Whether masters and replicas have the same number of connections. Only then does a position
    /// in `Server::backends` mean the same for both.
    same_places: bool,
}

impl ServerList {
    /// An empty list that takes over the connections of `old`.
    pub(crate) fn after(old: Vec<Server>, same_places: bool) -> Self {
        Self {
            servers: Vec::new(),
            by_address: AHashMap::new(),
            old: old.into_iter().map(|server| (Arc::clone(&server.address), server)).collect(),
            same_places,
        }
    }

    /// The index of a server in the list. It is added on first use.
    pub(crate) fn index(&mut self, address: &Address, group: u32, replica: bool) -> u16 {
        if let Some(index) = self.by_address.get(address) {
            return *index;
        }
        let index = self.servers.len() as u16;
        let mut old = self.old.get_mut(address);
        let waiters = old.as_mut().map(|old| std::mem::take(&mut old.waiters));
        let controller = old.as_mut().and_then(|old| old.controller.take());
        let lookouts = old.as_mut().map(|old| std::mem::take(&mut old.lookouts));
        let subscriber = old.as_mut().and_then(|old| old.subscriber.take());
        let dedicated = old.as_mut().map(|old| std::mem::take(&mut old.dedicated));
        let mut health =
            old.as_mut().map(|old| std::mem::take(&mut old.health)).unwrap_or_default();
        if old.as_ref().is_some_and(|old| old.group != group) {
            health.run = Box::default();
        }
        if replica {
            // If it becomes a master again, its replicas are counted anew.
            (health.lacking_since_us, health.lacks_replicas, health.is_late) = (None, false, false);
            (health.abandoned, health.isolation, health.outage) = Default::default();
        }
        let backends = match old {
            Some(old) if old.replica == replica || self.same_places => {
                std::mem::take(&mut old.backends)
            }
            // The connections that are not taken over are retired.
            Some(_) | None => Default::default(),
        };
        self.servers.push(Server {
            address: Arc::clone(address),
            group,
            replica,
            master: index,
            has_replicas: false,
            write_acks: WriteAcks::default(),
            own_replicas: None,
            health,
            backends,
            waiters: waiters.unwrap_or_default(),
            controller,
            lookouts: lookouts.unwrap_or_default(),
            subscriber,
            dedicated: dedicated.unwrap_or_default(),
        });
        self.by_address.insert(Arc::clone(address), index);
        index
    }
}

impl Core {
    /// Connects to every master before the first request needs it, so that an unreachable master is
    /// noticed immediately.
    pub(crate) fn connect_masters(&mut self) {
        for server in 0..self.routes.servers.len() {
            if self.routes.servers[server].replica {
                continue;
            }
            for place in 0..self.settings.config.backend_primary_parallel {
                let backend = self.backend_at(server as u16, Lane::own(0), place as u16);
                if self.backends[backend].state == State::Idle {
                    self.connect(backend);
                }
            }
        }
    }

    /// The connection to a server for a lane. It is created on first use.
    ///
    /// The slot determines the connection. Two requests of a session for one key must use the same
    /// connection, or they could overtake each other.
    #[inline]
    pub(crate) fn backend_at(&mut self, server: u16, lane: Lane, slot: u16) -> BackendId {
        if let Some(session) = lane.tracker {
            return self.tracker_at(session, server, lane, slot);
        }
        let entry = &self.routes.servers[usize::from(server)];
        let parallel = if entry.replica {
            self.settings.config.backend_replica_parallel
        } else {
            self.settings.config.backend_primary_parallel
        };
        let one_of = if parallel == 1 { 0 } else { usize::from(slot) % parallel };
        let place = usize::from(lane.database) * parallel + one_of;
        match entry.backend(lane.table(), place) {
            Some(backend) if lane.heavy_us == 0 => backend,
            known => (lane.heavy_us > 0)
                .then(|| self.twin_at(server, lane, place))
                .flatten()
                .or(known)
                .unwrap_or_else(|| self.make_backend(server, lane, (lane.table(), place))),
        }
    }

    #[cold]
    pub(super) fn make_backend(
        &mut self,
        server: u16,
        lane: Lane,
        (table, place): (usize, usize),
    ) -> BackendId {
        let backend = self.insert_backend(server, lane);
        let backends = &mut self.routes.servers[usize::from(server)].backends;
        if backends.len() <= table {
            backends.resize(table + 1, Vec::new());
        }
        let backends = &mut backends[table];
        if backends.len() <= place {
            backends.resize(place + 1, None);
        }
        backends[place] = Some(backend);
        backend
    }

    pub(crate) fn insert_backend(&mut self, server: u16, lane: Lane) -> BackendId {
        let backend = self.insert_idle_backend(server, lane);
        self.connect_if_silent(backend);
        backend
    }

    /// [`Core::insert_backend`] for a connection whose role decides when it may connect. Once the
    /// role is set, the caller calls [`Core::connect_if_silent`].
    pub(super) fn insert_idle_backend(&mut self, server: u16, lane: Lane) -> BackendId {
        let entry = &self.routes.servers[usize::from(server)];
        let address = Arc::clone(&entry.address);
        let mut backend = Backend::new(address, server, entry.group, entry.replica, lane);
        backend.write_acks = entry.write_acks;
        self.backends.insert(backend)
    }

    /// Connects a new connection at once if its server does not respond. Otherwise requests would
    /// wait for the unreachable server.
    pub(super) fn connect_if_silent(&mut self, backend: BackendId) {
        let target = &mut self.backends[backend];
        let server = &self.routes.servers[usize::from(target.server)];
        if let Some(silence) = &server.health.silence {
            (target.attempts, target.times.down_us) = (1, self.now_us);
            target.last_error.clone_from(silence);
            self.connect(backend);
        }
    }

    /// One of the connections that wait for the replicas of the server at this address. It is
    /// created on first use. Returns `None` if the topology has no such server.
    pub(crate) fn waiter(&mut self, address: &Address, place: usize) -> Option<BackendId> {
        let server = self.routes.servers.iter().position(|server| server.address == *address)?;
        let known = self.routes.servers[server].waiters[place];
        if known.is_some() {
            return known;
        }
        let backend = self.insert_backend(server as u16, Lane::own(0));
        self.backends[backend].role = Role::Waiter;
        self.routes.servers[server].waiters[place] = Some(backend);
        Some(backend)
    }

    /// The connection on which a server's scripts are killed. It is created on first use.
    pub(crate) fn controller(&mut self, server: u16) -> BackendId {
        if let Some(known) = self.routes.servers[usize::from(server)].controller {
            return known;
        }
        let backend = self.insert_backend(server, Lane::own(0));
        let target = &mut self.backends[backend];
        target.role = Role::Controller;
        // A server that runs a script counts as silent, but will answer here.
        target.attempts = 0;
        target.last_error.clear();
        self.routes.servers[usize::from(server)].controller = Some(backend);
        backend
    }

    /// Retires the subscriber connections of servers that are no longer masters.
    pub(crate) fn retire_subscribers_of_replicas(&mut self) {
        let replicas = self.routes.servers.iter_mut().filter(|server| server.replica);
        for backend in replicas.filter_map(|server| server.subscriber.take()).collect::<Vec<_>>() {
            self.retire(backend);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_master_that_was_a_replica_meanwhile_does_not_lack_replicas_from_before() {
        let address = Address::from("a:1");
        let listed = |servers, replica| {
            let mut list = ServerList::after(servers, true);
            list.index(&address, 1, replica);
            list.servers
        };
        let mut servers = listed(Vec::new(), false);
        servers[0].health.lacks_replicas = true;
        let servers = listed(listed(servers, true), false);
        assert!(!servers[0].health.lacks_replicas);
    }
}
