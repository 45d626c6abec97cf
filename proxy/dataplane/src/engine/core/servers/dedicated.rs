//! Connections that are lent to one session at a time.
//!
//! A command that blocks would delay all other requests on its connection. WATCH leaves state on
//! the connection that only the session's own EXEC may use. Such requests go to a dedicated
//! connection: it is lent to one session, returned clean and lent again. A lease also ends when the
//! connection is lost, or when the rules of the user that it is logged in as change.
//!
//! A session has requests on one connection at a time. A request that needs another connection
//! waits until all earlier requests of the session have been answered
//! ([`Core::wait_until_quiet`]), and the next request waits for its reply. So the order within a
//! session never depends on which of two connections a server reads first.
//!
//! There are at most `backend_dedicated_max` of these connections. Clients of one address may have
//! at most three times as many as remain free ([`Leases::admit`]). So one address can use three
//! quarters of them, and some remain for the next address.

use crate::command::ids;
use crate::engine::core::{Backend, Core, Lane, Role, Server, Session, State};
use crate::ids::{BackendId, SessionId};
use crate::slots::SlotSet;
use ahash::AHashMap;
use codis_conventions::errors::ErrorClass;
use std::collections::BTreeSet;
use std::collections::hash_map::Entry;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// How many idle connections to a server are kept for later sessions.
const IDLE_MAX: usize = 64;

/// How many connections clients of one address may have for each one that remains free.
const SHARE_TIMES_LEFT: usize = 3;

/// The dedicated connections to one server.
#[derive(Debug, Default)]
pub(crate) struct Pool {
    /// All dedicated connections, and shared ones that take no more requests but have some in
    /// flight.
    pub(crate) all: BTreeSet<BackendId>,
    /// Connections that are not lent. The last reply may still be missing on some of them.
    idle: Vec<BackendId>,
}

impl Pool {
    pub(super) fn has_idle(&self) -> bool {
        !self.idle.is_empty()
    }
}

/// The dedicated connections of a shard, over all servers.
#[derive(Debug, Default)]
pub(crate) struct Leases {
    /// How many connections there are.
    pub(crate) connections: usize,

    /// How many connections the clients of each address have.
    held: AHashMap<IpAddr, usize>,
    /// The sum of `held`.
    held_total: usize,
}

impl Leases {
    /// Checks whether clients of this address may have `more` connections. Returns the error text
    /// if not.
    pub(crate) fn admit(&self, source: IpAddr, more: usize, max: usize) -> Result<(), String> {
        let held = self.held.get(&source).copied().unwrap_or(0);
        let left = max.saturating_sub(self.held_total);
        if more <= left && held + more <= SHARE_TIMES_LEFT * (left - more + 1) {
            return Ok(());
        }
        Err(format!(
            "ERR no dedicated connection is free: clients have {} of {max} on this shard, those \
             with this client's address {held}; raise backend_dedicated_max, or use fewer clients \
             that block, WATCH or track",
            self.held_total
        ))
    }

    /// Records that clients of this address use the connection.
    pub(crate) fn hold(&mut self, target: &mut Backend, source: IpAddr) {
        self.release(target);
        target.lease.holder = Some(source);
        *self.held.entry(source).or_default() += 1;
        self.held_total += 1;
    }

    /// Records that no client uses the connection any more.
    pub(crate) fn release(&mut self, target: &mut Backend) {
        let Some(source) = target.lease.holder.take() else { return };
        self.held_total -= 1;
        if let Entry::Occupied(mut held) = self.held.entry(source) {
            *held.get_mut() -= 1;
            if *held.get() == 0 {
                held.remove();
            }
        }
    }
}

impl Session {
    /// The address that the client's share is counted for. For IPv6 it is the /64 network, because
    /// one client has that many addresses. All clients of a unix socket count as one address.
    pub(crate) fn source(&self) -> IpAddr {
        match self.peer.map(|peer| peer.ip().to_canonical()) {
            Some(IpAddr::V6(address)) => {
                let network = address.to_bits() >> 64 << 64;
                Ipv6Addr::from_bits(network).into()
            }
            Some(address) => address,
            None => Ipv4Addr::UNSPECIFIED.into(),
        }
    }
}

impl Core {
    /// A connection to a server that is dedicated to the session until it is given back. If the
    /// session tracks keys, this is its existing tracking connection.
    pub(crate) fn own_connection(
        &mut self,
        session: SessionId,
        server: u16,
        slots: SlotSet,
    ) -> Result<BackendId, String> {
        let lane = self.sessions[session].lane();
        let Some(slot) = lane.tracker.and(slots.iter().next()) else {
            return self.lend(session, server, slots, lane);
        };
        self.reads_slots(session, &slots);
        let lease = self.tracker_at(session, server, lane, slot);
        match self.leased(lease) {
            Some(_) => Ok(lease),
            None => Err(self.down_text(lease)),
        }
    }

    /// Whether a transaction that the proxy makes of a request would end the session's watch. A
    /// session that tracks keys has one connection to each server, and watches keys there as well.
    pub(crate) fn would_lose_watch(&self, session: SessionId) -> bool {
        let target = self.sessions.get(session);
        target.is_some_and(|target| target.watches() && target.tracker().is_some())
    }

    /// Lends a session a connection of this lane to a server, for keys of these slots and with the
    /// lane's database selected. Returns the error text if there is none.
    pub(crate) fn lend(
        &mut self,
        session: SessionId,
        server: u16,
        slots: SlotSet,
        lane: Lane,
    ) -> Result<BackendId, String> {
        let source = self.sessions[session].source();
        self.leases.admit(source, 1, self.settings.config.backend_dedicated_max)?;
        let backend = match self.idle_connection(server, lane) {
            Some(backend) => backend,
            None => self.make_dedicated(server, lane)?,
        };
        let target = &mut self.backends[backend];
        self.leases.hold(target, source);
        target.lease.lessee = Some(session);
        target.lease.slots = slots;
        // Its timer may still be set for a command that blocks without a timeout.
        self.backend_timer(backend);
        self.select_on(backend, lane.database);
        self.leave_untouched_on(backend, lane.no_touch);
        Ok(backend)
    }

    /// Selects the database for the next requests on a leased connection.
    pub(crate) fn select_on(&mut self, lease: BackendId, database: u16) {
        if let Some(target) = self.leased(lease)
            && target.database != database
        {
            target.database = database;
            let number = database.to_string();
            self.push_swallowed(lease, ids::SELECT, &[b"SELECT", number.as_bytes()]);
        }
    }

    /// Sets CLIENT NO-TOUCH for the next requests on a connection that only one session uses.
    pub(super) fn leave_untouched_on(&mut self, backend: BackendId, no_touch: bool) {
        let target = &mut self.backends[backend];
        if target.no_touch == no_touch || !target.takes_requests() {
            return;
        }
        target.no_touch = no_touch;
        // Before the handshake nothing has to be sent, because the handshake sets it.
        if matches!(target.state, State::Ready | State::Handshake(_)) {
            let word: &[u8] = if no_touch { b"ON" } else { b"OFF" };
            self.push_swallowed(backend, ids::CLIENT_NO_TOUCH, &[b"CLIENT", b"NO-TOUCH", word]);
        }
    }

    fn idle_connection(&mut self, server: u16, lane: Lane) -> Option<BackendId> {
        let fits = |backend: &BackendId| {
            let backend = &self.backends[*backend];
            // A pending request that unblocks its last command could unblock the next one instead.
            backend.protocol == lane.protocol
                && self.has_login_of(backend, lane)
                && backend.owes_nothing()
                && backend.lease.unblocks == 0
        };
        let server = usize::from(server);
        let place = self.routes.servers[server].dedicated.idle.iter().rposition(fits)?;
        Some(self.routes.servers[server].dedicated.idle.swap_remove(place))
    }

    /// Closes an idle connection if the limit has been reached.
    pub(super) fn make_room_for_one(&mut self) {
        if self.leases.connections < self.settings.config.backend_dedicated_max {
            return;
        }
        let mut servers = self.routes.servers.iter();
        if let Some(idle) = servers.find_map(|server| server.dedicated.idle.last().copied()) {
            self.retire(idle);
        }
    }

    fn make_dedicated(&mut self, server: u16, lane: Lane) -> Result<BackendId, String> {
        let target = &self.routes.servers[usize::from(server)];
        if let Some(silence) = &target.health.silence {
            return Err(ErrorClass::ServerDown.text(&target.address, silence));
        }
        self.make_room_for_one();
        let backend = self.insert_backend(server, lane);
        self.backends[backend].role = Role::Dedicated;
        self.leases.connections += 1;
        self.routes.servers[usize::from(server)].dedicated.all.insert(backend);
        Ok(backend)
    }

    /// The leased connection, if it can be used.
    pub(crate) fn leased(&mut self, lease: BackendId) -> Option<&mut Backend> {
        let target = self.backends.get_mut(lease)?;
        let usable = target.takes_requests() && !target.retired;
        usable.then_some(target)
    }

    /// Takes back a connection that has no state left on it.
    pub(crate) fn give_back(&mut self, lease: BackendId) {
        let Some(target) = self.leased(lease) else { return };
        if target.role == Role::Tracker {
            // The session keeps its tracking connection.
            return;
        }
        target.lease.lessee = None;
        target.lease.patience_us = 0;
        let ready = target.state == State::Ready;
        self.leases.release(&mut self.backends[lease]);
        match self.pool_of(lease) {
            Some(server) if ready && server.dedicated.idle.len() < IDLE_MAX => {
                server.dedicated.idle.push(lease);
            }
            _ => self.retire(lease),
        }
    }

    /// Closes a connection that cannot be lent again because of its state.
    pub(crate) fn abandon(&mut self, lease: BackendId, reason: &str) {
        if let Some(target) = self.backends.get_mut(lease) {
            if target.role != Role::Tracker {
                target.lease.lessee = None;
            }
            self.fail_backend(lease, reason);
        }
    }

    /// Ends the lending of a connection that is lost or about to be closed. Slots that leave its
    /// server still wait for what is in flight on it.
    pub(crate) fn forget_dedicated(&mut self, backend: BackendId) {
        if let Some(server) = self.pool_of(backend) {
            server.dedicated.idle.retain(|idle| *idle != backend);
        }
        let target = &mut self.backends[backend];
        self.leases.release(target);
        if !std::mem::replace(&mut target.retired, true) {
            self.leases.connections -= 1;
        }
        let target = &self.backends[backend];
        if target.owes_nothing() && !target.multi.promised {
            self.leave_pool(backend);
        }
    }

    /// Removes a connection from its pool once it is not lent any more and nothing is in flight.
    pub(super) fn leave_pool(&mut self, backend: BackendId) {
        if let Some(server) = self.pool_of(backend) {
            server.dedicated.all.remove(&backend);
        }
    }

    /// The server whose pool contains a connection.
    pub(crate) fn server_of(&self, backend: BackendId) -> Option<u16> {
        let mut servers = self.routes.servers.iter();
        let server = servers.position(|server| server.dedicated.all.contains(&backend))?;
        Some(server as u16)
    }

    fn pool_of(&mut self, backend: BackendId) -> Option<&mut Server> {
        let server = self.server_of(backend)?;
        self.routes.servers.get_mut(usize::from(server))
    }
}
