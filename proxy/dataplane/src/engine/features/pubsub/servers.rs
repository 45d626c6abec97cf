//! The servers on which topics are subscribed, and the connection to each.

use crate::engine::core::servers::table::Routes;
use crate::engine::core::{Core, Lane, Role};
use crate::ids::BackendId;
use crate::topology::{Address, SlotState};

impl Routes {
    /// The masters with a slot's channels: the one that serves the slot and, if the slot is about
    /// to move, the one that will serve it.
    pub(super) fn masters_of(&self, slot: u16) -> impl Iterator<Item = u16> {
        let groups = match self.topology.slots[usize::from(slot)].state {
            SlotState::Offline => [None, None],
            SlotState::Stable(group) => [Some(group), None],
            SlotState::Preparing { from, to } => [Some(from), Some(to)],
            SlotState::Migrating { to, .. } => [Some(to), None],
        };
        groups.into_iter().flatten().filter_map(|group| self.master(group))
    }

    /// The connection to a server that is subscribed for all sessions, if it exists.
    pub(super) fn subscriber_of(&self, server: u16) -> Option<BackendId> {
        self.servers[usize::from(server)].subscriber
    }

    /// [`Routes::subscriber_of`] by address.
    pub(super) fn subscriber_at(&self, address: &Address) -> Option<BackendId> {
        let server = self.servers.iter().position(|server| server.address == *address)?;
        self.subscriber_of(server as u16)
    }
}

/// The connection to a server that is subscribed for all sessions. It is created on first use.
pub(super) fn subscriber(core: &mut Core, server: u16) -> BackendId {
    if let Some(known) = core.routes.subscriber_of(server) {
        return known;
    }
    let backend = core.insert_backend(server, Lane::own(0));
    core.backends[backend].role = Role::Subscriber;
    core.routes.servers[usize::from(server)].subscriber = Some(backend);
    backend
}
