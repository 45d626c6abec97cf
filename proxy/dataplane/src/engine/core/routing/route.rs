//! Maps a slot to the backend connection that gets its requests.

use crate::engine::core::servers::server::ServerList;
use crate::engine::core::servers::table::Route;
use crate::engine::core::{Core, Flags, Lane, Server, Stall, State};
use crate::ids::{BackendId, SessionId};
use crate::slots::SLOT_COUNT;
use crate::topology::{Group, Topology};
use ahash::AHashSet;
use codis_conventions::reserved::{self, LENT_PREFIX};
use std::sync::Arc;

/// Whether a key belongs to the metadata group or to a slot migration. Clients must not touch it.
#[inline]
pub(crate) fn is_reserved(key: &[u8]) -> bool {
    key.starts_with(reserved::PREFIX.as_bytes())
        && (reserved::is_reserved(key) || key.starts_with(LENT_PREFIX))
}

/// Where a request for a slot goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Destination {
    /// To this backend.
    To(BackendId),
    /// Nowhere.
    Nowhere(NoRoute),
}

/// Why a request cannot be sent to a backend.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NoRoute {
    /// No group serves the slot.
    Offline,
    /// The slot's keys are moving between groups.
    Moving,
    /// The request waits until the slot is unlocked.
    Parked,
}

impl Core {
    /// Installs the servers and the routes of a topology. Returns whether more masters now have to
    /// be asked about their replicas.
    pub(crate) fn install_topology(&mut self, topology: &Arc<Topology>) -> bool {
        let left = self.install_servers(topology);
        self.routes.topology = Arc::clone(topology);
        let owner = topology.slots[0].state.group();
        self.routes.has_one_owner =
            owner.is_some() && topology.slots.iter().all(|slot| slot.state.group() == owner);
        self.routes.has_rules = !topology.placement.is_empty();
        let asks_more = self.update_backends();
        for backend in left {
            // Retiring one connection may have removed another.
            if self.backends.contains(backend) {
                self.retire(backend);
            }
        }
        self.release_returned();
        self.install_routes();
        asks_more
    }

    /// The connections whose writes must not be acknowledged by a topology that needs fewer
    /// replicas, because their master has been replaced or restarted since the one in force.
    pub(crate) fn unconfirmable_by(&self, new: &Topology) -> Vec<BackendId> {
        let mut found = Vec::new();
        for group in &new.groups {
            let is_lowered = |old: &&Group| old.write_acks.replicas > group.write_acks.replicas;
            let mut known = self.routes.topology.groups.iter().filter(is_lowered);
            let Some(old) = known.find(|old| old.master == group.master) else { continue };
            let (old, tenure) = (old.tenure, group.tenure);
            let is_same_process = old.process.is_none() || old.process == tenure.process;
            if old.failover_epoch != tenure.failover_epoch || !is_same_process {
                let servers = self.routes.servers.iter().filter(|it| it.address == group.master);
                let connections = servers.flat_map(Server::connections);
                found.extend(connections.filter(|it| !self.backends[*it].owes_nothing()));
            }
        }
        found
    }

    /// Builds the list of the topology's servers. Returns the connections that no server uses any
    /// more.
    fn install_servers(&mut self, topology: &Topology) -> Vec<BackendId> {
        let old = std::mem::take(&mut self.routes.servers);
        let same_places = self.settings.config.backend_primary_parallel
            == self.settings.config.backend_replica_parallel;
        let mut list = ServerList::after(old, same_places);
        let mut replicas = vec![Vec::new()];
        let mut groups = Vec::new();
        for group in &topology.groups {
            let master = list.index(&group.master, group.id, false);
            let sets: Vec<Vec<u16>> = group
                .replicas
                .iter()
                .map(|set| set.iter().map(|a| list.index(a, group.id, true)).collect())
                .collect();
            list.servers[usize::from(master)].has_replicas = !sets.is_empty();
            list.servers[usize::from(master)].set_write_acks(group.write_acks);
            list.servers[usize::from(master)].own_replicas.clone_from(&group.own_replicas);
            for replica in sets.iter().flatten().filter(|replica| **replica != master) {
                list.servers[usize::from(*replica)].master = master;
            }
            let replicas_index = if sets.is_empty() {
                0
            } else {
                replicas.push(sets);
                (replicas.len() - 1) as u16
            };
            groups.push(Route::Server { master, replicas: replicas_index });
        }
        self.routes.servers = list.servers;
        self.routes.replicas = replicas;
        self.routes.groups = groups;
        // Search all backends, not only those of the old servers: after a panic in this function,
        // the old list is lost.
        let kept: AHashSet<BackendId> =
            self.routes.servers.iter().flat_map(Server::all_connections).collect();
        let backends = self.backends.iter().filter(|(_, backend)| !backend.retired);
        backends.map(|(id, _)| id).filter(|id| !kept.contains(id)).collect()
    }

    /// Puts the newest routes in force, except for slots that have to wait.
    fn install_routes(&mut self) {
        for slot in 0..SLOT_COUNT {
            self.routes.slots[slot] = match self.routes.newest(slot) {
                Route::Server { .. } if self.settling.waits(slot) => Route::Parked,
                route => route,
            };
        }
        self.routes.is_steady =
            (0..SLOT_COUNT).all(|slot| self.routes.newest(slot) != Route::Parked);
        self.routes.forget_shortcuts();
    }

    /// Lets sessions that are waiting for a slot or a failover try again, and held requests too.
    pub(crate) fn wake_parked(&mut self) {
        self.resends.is_due = true;
        let parked = std::mem::take(&mut self.parked);
        self.wake(parked, Stall::Parked);
    }

    /// Updates each backend when its server has changed its group or its role. Returns whether more
    /// masters now have to be asked about their replicas.
    fn update_backends(&mut self) -> bool {
        let mut asks_more = false;
        for (index, server) in self.routes.servers.iter().enumerate() {
            for backend in server.all_connections() {
                self.backends[backend].server = index as u16;
                self.backends[backend].group = server.group;
                self.backends[backend].replica = server.replica;
                let target = &mut self.backends[backend];
                asks_more |= target.write_acks.replicas < server.write_acks.replicas;
                // Writes sent while it was still a master need their confirmations all the same.
                if !server.replica || target.owes_nothing() {
                    target.write_acks = server.write_acks;
                }
            }
        }
        self.mark_sessions();
        asks_more
    }

    /// Whether a request of a session may go to a replica.
    pub(crate) fn may_read_replicas(&self, session: SessionId, read_only: bool) -> bool {
        let target = &self.sessions[session];
        let flags = target.flags;
        let wanted =
            !self.settings.config.backend_primary_only || flags.contains(Flags::READS_REPLICAS);
        // EXEC must fail if what the session reads after WATCH is out of date.
        let watches = target.watches();
        read_only && wanted && !watches && !flags.contains(Flags::READS_MASTERS)
    }

    /// The backend for a slot's request. With `replicas_too` it may be a replica.
    #[inline]
    pub(crate) fn route(&mut self, slot: u16, lane: Lane, replicas_too: bool) -> Destination {
        match self.routes.slots[usize::from(slot) % SLOT_COUNT] {
            Route::Server { master, replicas } => {
                if replicas != 0
                    && replicas_too
                    && lane.tracker.is_none()
                    && let Some(backend) = self.replica(replicas, slot, lane)
                {
                    return Destination::To(backend);
                }
                let backend = self.backend_at(master, lane, slot);
                if replicas == 0 || self.settings.config.backend_primary_only {
                    self.routes.keep_shortcut(slot, lane.row(), backend);
                }
                Destination::To(backend)
            }
            Route::Parked => Destination::Nowhere(NoRoute::Parked),
            Route::Offline => Destination::Nowhere(NoRoute::Offline),
            Route::Moving => Destination::Nowhere(NoRoute::Moving),
        }
    }

    /// A replica that can serve the request now. Replicas without a connection are connected for
    /// later requests.
    fn replica(&mut self, replicas: u16, slot: u16, lane: Lane) -> Option<BackendId> {
        for set in 0..self.routes.replicas[usize::from(replicas)].len() {
            let len = self.routes.replicas[usize::from(replicas)][set].len();
            for step in 0..len {
                let place = (usize::from(slot) + step) % len;
                let server = self.routes.replicas[usize::from(replicas)][set][place];
                let backend = self.backend_at(server, lane, slot);
                match self.backends[backend].state {
                    State::Ready if self.can_read(backend) => return Some(backend),
                    State::Idle => self.connect(backend),
                    _ => {}
                }
            }
        }
        None
    }
}
