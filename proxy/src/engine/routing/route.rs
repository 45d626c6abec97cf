//! Maps a slot to the backend connection that gets its requests.

use crate::command::{self, CommandId, ids};
use crate::engine::Engine;
use crate::engine::connections::backend::State;
use crate::engine::connections::flags::Flags;
use crate::engine::connections::lane::{Lane, Row};
use crate::engine::connections::session::Stall;
use crate::engine::servers::server::{Server, ServerList};
use crate::ids::{BackendId, SessionId};
use crate::resp::Request;
use crate::slots::{self, SLOT_COUNT, SlotSet};
use crate::topology::{Address, GroupIndex, SlotState, Topology};
use ahash::AHashSet;
use codis_conventions::reserved::{self, LENT_PREFIX, RESERVED_KEYS};
use std::sync::Arc;

/// Whether a key belongs to the metadata group or to a slot migration. Clients must not touch it.
#[inline]
pub(in crate::engine) fn is_reserved(key: &[u8]) -> bool {
    key.starts_with(reserved::PREFIX.as_bytes())
        && (reserved::is_reserved(key) || key.starts_with(LENT_PREFIX))
}

/// The slots of all reserved keys, and of lent ones.
type ReservedSlots = [u16; RESERVED_KEYS.len() + 1];

fn reserved_slots() -> ReservedSlots {
    let mut slots = [slots::slot(LENT_PREFIX); RESERVED_KEYS.len() + 1];
    for (slot, key) in slots.iter_mut().zip(RESERVED_KEYS) {
        *slot = slots::slot(key.as_bytes());
    }
    slots
}

/// Where a slot's requests go.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(in crate::engine) enum Route {
    /// No group serves the slot.
    Offline,
    /// The slot's keys are being migrated, and this proxy cannot follow them.
    Moving,
    /// Requests wait.
    Parked,
    /// The index of the master in `servers`, and of the group's replicas in `replicas`.
    Server { master: u16, replicas: u16 },
}

/// The slot table of a shard.
#[derive(Debug)]
pub(in crate::engine) struct Routes {
    /// The routes in force: those of the newest topology, except that slots waiting for their old
    /// servers are parked ([`super::settle`]).
    pub(in crate::engine) slots: Box<[Route; SLOT_COUNT]>,
    pub(in crate::engine) servers: Vec<Server>,
    /// The replicas of each group, in sets of falling preference. Entry 0 is empty.
    pub(in crate::engine) replicas: Vec<Vec<Vec<u16>>>,
    /// By group of the newest topology: the route of the slots that the group serves.
    groups: Vec<Route>,
    /// By row and slot: the backend of every request for the slot, once one was routed. Slots of
    /// reserved keys have no entry, because a request that uses a shortcut is not checked for them.
    shortcuts: Box<[Option<BackendId>; Row::COUNT * SLOT_COUNT]>,
    /// The shortcuts that are used when there are placement rules.
    placed_shortcuts: Box<[Option<BackendId>; Row::COUNT * SLOT_COUNT]>,
    has_rules: bool,
    /// The slots of the reserved keys.
    reserved: ReservedSlots,
    pub(in crate::engine) topology: Arc<Topology>,
}

/// Where a request for a slot goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::engine) enum Way {
    /// To this backend.
    To(BackendId),
    /// Nowhere.
    Nowhere(NoRoute),
}

/// Why a request cannot be sent to a backend.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::engine) enum NoRoute {
    /// No group serves the slot.
    Offline,
    /// The slot's keys are moving between groups.
    Moving,
    /// The request waits until the slot is unlocked.
    Parked,
}

impl Routes {
    pub(in crate::engine) fn new() -> Self {
        Self {
            slots: Box::new([Route::Offline; SLOT_COUNT]),
            servers: Vec::new(),
            replicas: vec![Vec::new()],
            groups: Vec::new(),
            shortcuts: Box::new([None; Row::COUNT * SLOT_COUNT]),
            placed_shortcuts: Box::new([None; Row::COUNT * SLOT_COUNT]),
            has_rules: false,
            reserved: reserved_slots(),
            topology: Arc::new(Topology::offline()),
        }
    }
}

impl Routes {
    /// The backend of every request for this slot by sessions of this row, if known. Always `None`
    /// while placement rules may put the key in another slot than its own; see
    /// [`Routes::shortcut_by_rules`].
    #[inline(always)]
    pub(in crate::engine) fn shortcut(&self, slot: u16, row: Row) -> Option<BackendId> {
        *self.shortcuts.get(usize::from(row.0) + usize::from(slot))?
    }

    /// [`Routes::shortcut`] for the slot that the placement rules give to a key.
    #[inline(always)]
    pub(in crate::engine) fn placed_shortcut(&self, slot: u16, row: Row) -> Option<BackendId> {
        *self.placed_shortcuts.get(usize::from(row.0) + usize::from(slot))?
    }

    /// [`Routes::shortcut`] for a request with one key when there are placement rules. The slot is
    /// the one computed from the key's name.
    #[inline(always)]
    pub(in crate::engine) fn shortcut_by_rules(
        &self,
        database: u16,
        id: CommandId,
        (own, key): (u16, &[u8]),
        row: Row,
    ) -> Option<BackendId> {
        // Reserved keys are checked by name, and a MOVE concerns two databases.
        if !self.has_rules || key.starts_with(&reserved::PREFIX.as_bytes()[..2]) || id == ids::MOVE
        {
            return None;
        }
        let placed = self.topology.placement.slot(database.into(), key);
        self.placed_shortcut(placed.unwrap_or(own), row)
    }

    /// Whether there are placement rules.
    #[inline]
    pub(in crate::engine) fn has_rules(&self) -> bool {
        self.has_rules
    }

    /// The slot of a key in a database.
    #[inline]
    pub(in crate::engine) fn slot(&self, database: u16, key: &[u8]) -> u16 {
        let placed = self.has_rules.then(|| self.topology.placement.slot(database.into(), key));
        placed.flatten().unwrap_or_else(|| slots::slot(key))
    }

    /// The slot of one of a request's keys, by argument index, for a session in this database.
    pub(in crate::engine) fn slot_in(
        &self,
        database: u16,
        id: CommandId,
        request: &Request<'_>,
        key: u32,
    ) -> u16 {
        let to = (id == ids::COPY && key == 2).then(|| command::copies_to(request)).flatten();
        self.slot(to.unwrap_or(database), request.arg(key as usize))
    }

    /// The slots of a request's keys, both where they are now and where the request puts them.
    pub(in crate::engine) fn slots_in(
        &self,
        database: u16,
        id: CommandId,
        request: &Request<'_>,
        keys: &[u32],
    ) -> SlotSet {
        let slots = keys.iter().map(|key| self.slot_in(database, id, request, *key));
        let to = (id == ids::MOVE).then(|| command::database(request.arg(2))).flatten();
        slots.chain(to.map(|to| self.slot(to, request.arg(1)))).collect()
    }

    /// Forgets all shortcuts. They depend on the topology and on whether replicas are read.
    pub(in crate::engine) fn forget_shortcuts(&mut self) {
        self.shortcuts.fill(None);
        self.placed_shortcuts.fill(None);
    }

    /// A slot's route according to the newest topology.
    pub(in crate::engine) fn newest(&self, slot: usize) -> Route {
        let slot = self.topology.slots[slot];
        match slot.state {
            _ if slot.locked => Route::Parked,
            SlotState::Offline => Route::Offline,
            SlotState::Preparing { .. } => Route::Parked,
            SlotState::Migrating { .. } => Route::Moving,
            SlotState::Stable(group) => self.groups[usize::from(group.0)],
        }
    }

    /// The master of a group of the newest topology.
    pub(in crate::engine) fn master(&self, group: GroupIndex) -> Option<u16> {
        match self.groups.get(usize::from(group.0))? {
            Route::Server { master, .. } => Some(*master),
            _ => None,
        }
    }

    /// A server's address.
    pub(in crate::engine) fn address(&self, server: u16) -> Address {
        Arc::clone(&self.servers[usize::from(server)].address)
    }
}

impl Engine {
    /// Installs the servers and the routes of a topology. Returns whether more masters now have to
    /// be asked about their replicas.
    pub(in crate::engine) fn install_topology(&mut self, topology: &Arc<Topology>) -> bool {
        let left = self.install_servers(topology);
        self.routes.topology = Arc::clone(topology);
        self.routes.has_rules = !topology.placement.is_empty();
        let asks_more = self.keep_facts_true();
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

    /// Builds the list of the topology's servers. Returns the connections that no server uses any
    /// more.
    fn install_servers(&mut self, topology: &Topology) -> Vec<BackendId> {
        let old = std::mem::take(&mut self.routes.servers);
        let same_places = self.settings.primary_parallel == self.settings.replica_parallel;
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
            list.servers[usize::from(master)].write_acks = group.write_acks;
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
        self.routes.forget_shortcuts();
    }

    /// Lets sessions that are waiting for a slot try again.
    pub(in crate::engine) fn wake_parked(&mut self) {
        let parked = std::mem::take(&mut self.parked);
        self.wake(parked, Stall::Parked);
    }

    /// Updates each backend when its server has changed its group or its role. Returns whether more
    /// masters now have to be asked about their replicas.
    fn keep_facts_true(&mut self) -> bool {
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
    pub(in crate::engine) fn may_read_replicas(&self, session: SessionId, read_only: bool) -> bool {
        let target = &self.sessions[session];
        let flags = target.flags;
        let wanted = !self.settings.primary_only || flags.has(Flags::READS_REPLICAS);
        // EXEC must fail if what the session reads after WATCH is out of date.
        let watches = target.own.as_ref().is_some_and(|own| own.watch.is_some());
        read_only && wanted && !watches && !flags.has(Flags::READS_MASTERS)
    }

    /// The backend for a slot's request. With `replicas_too` it may be a replica.
    #[inline]
    pub(in crate::engine) fn route(&mut self, slot: u16, lane: Lane, replicas_too: bool) -> Way {
        match self.routes.slots[usize::from(slot) % SLOT_COUNT] {
            Route::Server { master, replicas } => {
                if replicas != 0
                    && replicas_too
                    && lane.tracker.is_none()
                    && let Some(backend) = self.replica(replicas, slot, lane)
                {
                    return Way::To(backend);
                }
                let backend = self.backend_at(master, lane, slot);
                let place = usize::from(lane.row().0) + usize::from(slot);
                let shortcuts = match self.routes.has_rules {
                    true => &mut self.routes.placed_shortcuts,
                    false => &mut self.routes.shortcuts,
                };
                if (replicas == 0 || self.settings.primary_only)
                    && !self.routes.reserved.contains(&slot)
                    && !self.cache.has_slot(slot)
                    && let Some(shortcut) = shortcuts.get_mut(place)
                {
                    *shortcut = Some(backend);
                }
                Way::To(backend)
            }
            Route::Parked => Way::Nowhere(NoRoute::Parked),
            Route::Offline => Way::Nowhere(NoRoute::Offline),
            Route::Moving => Way::Nowhere(NoRoute::Moving),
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
