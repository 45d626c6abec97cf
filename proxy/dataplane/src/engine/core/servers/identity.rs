//! Which connections to give up when an address may lead to another server.
//!
//! With a metadata group, the topology names the process of each master. A connection to that
//! process is right wherever the name leads now, and a connection to another one is wrong. Without
//! that knowledge, connections follow their name.

use crate::engine::core::{Core, Server, State};
use crate::topology::{Group, Process, Topology};

impl Core {
    /// The server whose connections must be made again because the name in `address` has moved.
    pub(crate) fn server_to_follow(&self, address: &str) -> Option<u16> {
        let index = self.routes.server_named(address.as_bytes())?;
        let server = &self.routes.servers[usize::from(index)];
        let group = self.routes.topology.groups.iter().find(|group| *group.master == *address);
        let is_right = |it: &Group| it.tenure.process.is_some() && !self.reaches_other(server, it);
        (!group.is_some_and(is_right)).then_some(index)
    }

    /// The servers whose connections do not reach the master that `next` names at their address.
    pub(crate) fn servers_replaced_by(&self, next: &Topology) -> Vec<u16> {
        let known = &self.routes.topology.groups;
        let replaced = |group: &Group| {
            let process = group.tenure.process?;
            // A handshake may have found a later process than the leader has.
            let is_same = |it: &Group| {
                (it.id, it.tenure.process) == (group.id, Some(process)) && it.master == group.master
            };
            if known.iter().any(is_same) {
                return None;
            }
            let index = self.routes.server_named(group.master.as_bytes())?;
            let server = &self.routes.servers[usize::from(index)];
            // Requests that wait for a connection are meant for its present group.
            (server.group != group.id || self.reaches_other(server, group)).then_some(index)
        };
        next.groups.iter().filter_map(replaced).collect()
    }

    /// Whether a connection has reached another process than the master of `group`.
    fn reaches_other(&self, server: &Server, group: &Group) -> bool {
        let connections = server.all_connections().filter_map(|backend| self.backends.get(backend));
        let greeted =
            connections.filter(|it| matches!(it.state, State::Handshake(_) | State::Ready));
        let mut processes = greeted.filter_map(|it| Process::of(&it.handshake.greeted_run));
        processes.any(|process| Some(process) != group.tenure.process)
    }
}
