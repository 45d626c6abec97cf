//! Which connections to give up when an address may lead to another server.
//!
//! With a metadata group, the topology names the process of each master. A connection to that
//! process is right wherever the name leads now, and a connection to another one is wrong. Without
//! that knowledge, connections follow their name.

use crate::engine::core::{Backend, Core, Server, State};
use crate::ids::BackendId;
use crate::topology::{Group, Process, Topology};
use ahash::AHashMap;
use codis_service::names::is_name;

impl Core {
    /// The server whose connections must be made again because the name in `address` has moved.
    pub(crate) fn server_to_follow(&self, address: &str) -> Option<u16> {
        let index = self.routes.server_named(address.as_bytes())?;
        let server = &self.routes.servers[usize::from(index)];
        let group = self.routes.topology.groups.iter().find(|group| *group.master == *address);
        let is_right = |it: &Group| it.tenure.process.is_some() && !self.reaches_other(server, it);
        (!group.is_some_and(is_right)).then_some(index)
    }

    /// The servers whose address has another group in `next`, or whose connections do not reach the
    /// master that it names there.
    pub(crate) fn servers_replaced_by(&self, next: &Topology) -> Vec<u16> {
        let mut groups: AHashMap<&str, &Group> = AHashMap::new();
        for group in next.groups.iter().filter(|_| self.settings.follows_group) {
            let addresses = group.replicas.iter().flatten().chain([&group.master]);
            groups.extend(addresses.map(|address| (&**address, group)));
        }
        let known = &self.routes.topology.groups;
        let is_replaced = |server: &Server| {
            let Some(&group) = groups.get(&*server.address) else { return false };
            // A handshake may have found a later process than the leader has.
            let is_same = |it: &Group| {
                (it.id, it.tenure.process) == (group.id, group.tenure.process)
                    && it.master == group.master
            };
            let names_process = group.master == server.address && group.tenure.process.is_some();
            // Its connections and its waiting requests are those of its present group.
            server.group != group.id
                || names_process && !known.iter().any(is_same) && self.reaches_other(server, group)
        };
        let servers = (0..).zip(&self.routes.servers);
        servers.filter(|(_, server)| is_replaced(server)).map(|(index, _)| index).collect()
    }

    /// The unfinished connections whose requests are for a master that `next` no longer has under
    /// that host name. Their handshakes would not check for it any more.
    pub(crate) fn handshakes_outdated_by(&self, next: &Topology) -> Vec<BackendId> {
        let is_outdated = |it: &Backend| {
            let is_its = |group: &Group| group.id == it.group && group.master == it.address;
            matches!(it.state, State::Connecting | State::Handshake(_))
                && self.settings.follows_group
                && !it.replica
                && !it.owes_nothing()
                && is_name(&it.address)
                && !next.groups.iter().any(is_its)
        };
        self.backends.iter().filter(|(_, it)| is_outdated(it)).map(|(backend, _)| backend).collect()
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
