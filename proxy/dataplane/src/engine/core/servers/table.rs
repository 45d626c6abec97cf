//! The servers of the topology in force, and which of them has each slot.
//!
//! This is data. [`crate::engine::core::routing`] fills it and decides by it.

use crate::command::{self, CommandId, ids};
use crate::engine::core::Server;
use crate::engine::core::connections::lane::Row;
use crate::ids::BackendId;
use crate::resp::Request;
use crate::slots::{self, SLOT_COUNT, SlotSet};
use crate::topology::{Address, GroupIndex, SlotState, Topology};
use codis_conventions::reserved::{self, LENT_PREFIX, RESERVED_KEYS};
use std::sync::Arc;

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
pub(crate) enum Route {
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
pub(crate) struct Routes {
    /// The routes in force: those of the newest topology, except that slots waiting for their old
    /// servers are parked ([`crate::engine::core::routing::settle`]).
    pub(crate) slots: Box<[Route; SLOT_COUNT]>,
    pub(crate) servers: Vec<Server>,
    /// The replicas of each group, in sets of falling preference. Entry 0 is empty.
    pub(crate) replicas: Vec<Vec<Vec<u16>>>,
    /// By group of the newest topology: the route of the slots that the group serves.
    pub(crate) groups: Vec<Route>,
    /// By row and slot: the backend of every request for the slot, once one was routed. Slots of
    /// reserved keys have no entry, because a request that uses a shortcut is not checked for them.
    shortcuts: Box<[Option<BackendId>; Row::COUNT * SLOT_COUNT]>,
    /// The shortcuts that are used when there are placement rules.
    placed_shortcuts: Box<[Option<BackendId>; Row::COUNT * SLOT_COUNT]>,
    pub(crate) has_rules: bool,
    /// One group has all slots in the newest topology.
    pub(crate) has_one_owner: bool,
    /// The newest topology holds back no slot.
    pub(crate) is_steady: bool,
    /// Slots that get no shortcuts, because the keys of their requests have to be checked.
    pub(crate) checked: SlotSet,
    /// The slots of the reserved keys.
    reserved: ReservedSlots,
    pub(crate) topology: Arc<Topology>,
}

impl Routes {
    pub(crate) fn new() -> Self {
        Self {
            slots: Box::new([Route::Offline; SLOT_COUNT]),
            servers: Vec::new(),
            replicas: vec![Vec::new()],
            groups: Vec::new(),
            shortcuts: Box::new([None; Row::COUNT * SLOT_COUNT]),
            placed_shortcuts: Box::new([None; Row::COUNT * SLOT_COUNT]),
            has_rules: false,
            has_one_owner: false,
            is_steady: true,
            checked: SlotSet::default(),
            reserved: reserved_slots(),
            topology: Arc::new(Topology::offline()),
        }
    }

    /// The backend of every request for this slot by sessions of this row, if known. Always `None`
    /// while placement rules may put the key in another slot than its own; see
    /// [`Routes::shortcut_by_rules`].
    #[inline(always)]
    pub(crate) fn shortcut(&self, slot: u16, row: Row) -> Option<BackendId> {
        *self.shortcuts.get(usize::from(row.0) + usize::from(slot))?
    }

    /// [`Routes::shortcut`] for the slot that the placement rules give to a key.
    #[inline(always)]
    fn placed_shortcut(&self, slot: u16, row: Row) -> Option<BackendId> {
        *self.placed_shortcuts.get(usize::from(row.0) + usize::from(slot))?
    }

    /// [`Routes::shortcut`] for a request with one key when there are placement rules. The slot is
    /// the one computed from the key's name. Without rules, there are no such shortcuts.
    #[inline(always)]
    pub(crate) fn shortcut_by_rules(
        &self,
        database: u16,
        id: CommandId,
        (own, key): (u16, &[u8]),
        row: Row,
    ) -> Option<BackendId> {
        // Reserved keys are checked by name, and a MOVE concerns two databases.
        if key.starts_with(&reserved::PREFIX.as_bytes()[..2]) || id == ids::MOVE {
            return None;
        }
        let placed = self.topology.placement.slot(database.into(), key);
        self.placed_shortcut(placed.unwrap_or(own), row)
    }

    /// Whether there are placement rules.
    #[inline]
    pub(crate) fn has_rules(&self) -> bool {
        self.has_rules
    }

    /// The slot of a key in a database.
    #[inline]
    pub(crate) fn slot(&self, database: u16, key: &[u8]) -> u16 {
        let placed = self.has_rules.then(|| self.topology.placement.slot(database.into(), key));
        placed.flatten().unwrap_or_else(|| slots::slot(key))
    }

    /// The slot of one of a request's keys, by argument index, for a session in this database.
    pub(crate) fn slot_in(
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
    pub(crate) fn slots_in(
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

    /// Records the backend of every request for this slot by sessions of this row, unless the slot
    /// has reserved or checked keys, or the row has no shortcuts.
    #[inline]
    pub(crate) fn keep_shortcut(&mut self, slot: u16, row: Row, backend: BackendId) {
        let shortcuts = match self.has_rules {
            true => &mut self.placed_shortcuts,
            false => &mut self.shortcuts,
        };
        if let Some(shortcut) = shortcuts.get_mut(usize::from(row.0) + usize::from(slot))
            && *shortcut != Some(backend)
            && !self.reserved.contains(&slot)
            && !self.checked.contains(slot)
        {
            *shortcut = Some(backend);
        }
    }

    /// Forgets all shortcuts. They depend on the topology and on whether replicas are read.
    pub(crate) fn forget_shortcuts(&mut self) {
        self.shortcuts.fill(None);
        self.placed_shortcuts.fill(None);
    }

    /// A slot's route according to the newest topology.
    pub(crate) fn newest(&self, slot: usize) -> Route {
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
    pub(crate) fn master(&self, group: GroupIndex) -> Option<u16> {
        match self.groups.get(usize::from(group.0))? {
            Route::Server { master, .. } => Some(*master),
            _ => None,
        }
    }

    /// A server's address.
    pub(crate) fn address(&self, server: u16) -> Address {
        Arc::clone(&self.servers[usize::from(server)].address)
    }

    /// Every master, by its index in `servers`.
    pub(crate) fn masters(&self) -> impl Iterator<Item = u16> {
        let servers = self.servers.iter().enumerate();
        servers.filter(|(_, server)| !server.replica).map(|(index, _)| index as u16)
    }

    /// The server with this address.
    pub(crate) fn server_named(&self, address: &[u8]) -> Option<u16> {
        // Only an address has one of these characters. No other argument that clients use here
        // does.
        if !address.iter().any(|byte| matches!(byte, b':' | b'/')) {
            return None;
        }
        let mut servers = (0..).zip(&self.servers);
        let named = servers.find(|(_, server)| server.address().as_bytes() == address);
        named.map(|(index, _)| index)
    }
}
