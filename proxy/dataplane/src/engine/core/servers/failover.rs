//! Requests that wait for a failover.
//!
//! While a master is down and a replica can take over, a request for it stays in its session's
//! input, like one for a locked slot. It is offered again when the topology changes, when the
//! master is back, or when the master has been down for `failover_wait`. From then on, requests
//! fail at once.
//!
//! Requests that were already written to a connection are
//! [sent again](crate::engine::core::routing::resend) where that is safe. Those on a dedicated
//! connection are still in their session's input, and start over at the next master. If the old one
//! is alive, only the connection was lost, and the client gets the error: a blocking command may
//! have taken an element.

use crate::command::CommandId;
use crate::engine::core::servers::requests::enlist;
use crate::engine::core::{Core, Flow, Lane, Role, Stall};
use crate::ids::{BackendId, SessionId};
use crate::resp::read;
use crate::topology::{Address, GroupIndex};
use std::collections::BTreeMap;

/// What waits for failovers, apart from the list of parked sessions.
#[derive(Debug)]
pub(crate) struct Failover {
    /// When the first wait ends; `u64::MAX` for never.
    pub(crate) due_us: u64,
    losses: BTreeMap<SessionId, Loss>,
}

/// The dedicated connection of a session's next request is lost.
#[derive(Debug)]
struct Loss {
    /// The request's sequence in its session.
    sequence: u32,
    master: Address,
    at_us: u64,
    /// The error for the request if the master is not replaced.
    error: String,
}

/// Whether a master may be dead.
#[derive(Debug, Default)]
pub(crate) struct Outage {
    /// When a shared connection to it was lost, unless it has answered since.
    since_us: Option<u64>,
    /// When it was last asked because of a [`Loss`].
    asked_us: Option<u64>,
    /// When the newest PING that it has answered was sent.
    answered_us: Option<u64>,
}

impl Default for Failover {
    fn default() -> Self {
        Self { due_us: u64::MAX, losses: BTreeMap::new() }
    }
}

impl Failover {
    pub(crate) fn end_session(&mut self, session: SessionId) {
        self.losses.remove(&session);
    }
}

impl Core {
    /// Whether another server may take the place of this connection's master, or already has.
    pub(crate) fn may_fail_over(&self, backend: BackendId) -> bool {
        let (target, topology) = (&self.backends[backend], &self.routes.topology);
        let group = topology.groups.iter().find(|group| group.master == target.address);
        self.settings.failover_wait_us > 0
            && !self.is_cut_off
            && !topology.rules.manual_failover
            && !target.is_refused
            && group.is_none_or(|group| group.has_replicas && !group.tenure.is_stranded)
    }

    /// Whether a group's master has not answered since a connection to it was lost.
    pub(crate) fn has_outage(&self, group: GroupIndex) -> bool {
        let master = self.routes.master(group).map(|it| &self.routes.servers[usize::from(it)]);
        master.is_some_and(|master| master.health.outage.since_us.is_some())
    }

    /// Until when requests wait for a backend that has no connection. `None` if they fail at once.
    pub(crate) fn failover_deadline(&self, backend: BackendId) -> Option<u64> {
        let target = &self.backends[backend];
        if target.takes_requests() || target.attempts == 0 || !self.may_fail_over(backend) {
            return None;
        }
        let master = &self.routes.servers[self.master_of(backend)?];
        let since_us = target.times.down_us.min(master.health.outage.since_us.unwrap_or(u64::MAX));
        Some(since_us + self.settings.failover_wait_us).filter(|until_us| self.now_us < *until_us)
    }

    /// Makes a session's next request wait if this backend's master may still be replaced.
    pub(crate) fn await_failover(
        &mut self,
        session: SessionId,
        backend: BackendId,
    ) -> Option<Flow> {
        let until_us = self.failover_deadline(backend)?;
        Some(self.park_until(session, until_us))
    }

    /// [`Core::await_failover`] for a request that needs a dedicated connection to this master.
    /// If the master is slow, the request waits for its turn, so that it holds no connection.
    pub(crate) fn await_master(&mut self, session: SessionId, server: u16) -> Option<Flow> {
        let backend = self.backend_at(server, Lane::own(0), 0);
        self.await_failover(session, backend).or_else(|| self.await_turn(session, backend))
    }

    /// Makes sure that everything that waits for a failover is offered again at this time.
    pub(crate) fn wake_parked_at(&mut self, until_us: u64) {
        self.failover.due_us = self.failover.due_us.min(until_us);
    }

    pub(crate) fn park_until(&mut self, session: SessionId, until_us: u64) -> Flow {
        self.wake_parked_at(until_us);
        self.sessions[session].stall = Stall::Parked;
        enlist(&mut self.parked, &self.sessions, session);
        Flow::Wait
    }

    /// Records that the dedicated connection of a session's next request is lost.
    pub(crate) fn note_loss(&mut self, session: SessionId, backend: BackendId, error: &[u8]) {
        let Some(target) = self.sessions.get(session) else { return };
        let loss = Loss {
            sequence: target.next,
            master: Address::clone(&self.backends[backend].address),
            at_us: self.now_us,
            error: String::from_utf8_lossy(read::error(error).unwrap_or_default()).into_owned(),
        };
        self.failover.losses.insert(session, loss);
    }

    /// Lets a request that has lost its connection wait until the master is replaced. It fails if
    /// the master is alive, or stays down. Returns `None` if it can be sent.
    pub(crate) fn await_replacement(&mut self, session: SessionId, id: CommandId) -> Option<Flow> {
        let next = self.sessions[session].next;
        let loss = self.failover.losses.remove(&session).filter(|loss| loss.sequence == next)?;
        let server = self.routes.masters().find(|it| self.routes.address(*it) == loss.master)?;
        let Some(until_us) = self.in_doubt_until(server, loss.at_us) else {
            return Some(self.fail(session, id, &loss.error));
        };
        self.failover.losses.insert(session, loss);
        Some(self.park_until(session, until_us))
    }

    /// Until when to wait for a master that may have died at `lost_us`. Asks it if necessary.
    pub(crate) fn in_doubt_until(&mut self, server: u16, lost_us: u64) -> Option<u64> {
        let backend = self.backend_at(server, Lane::own(0), 0);
        if !self.backends[backend].takes_requests() {
            return self.failover_deadline(backend);
        }
        let until_us = lost_us + self.settings.failover_wait_us;
        let outage = &mut self.routes.servers[usize::from(server)].health.outage;
        if outage.answered_us >= Some(lost_us) || self.now_us >= until_us {
            return None;
        }
        if outage.asked_us < Some(lost_us) {
            outage.asked_us = Some(self.now_us);
            self.ask_role(backend);
        }
        Some(until_us)
    }

    /// A connection is lost, or could not be made.
    pub(super) fn note_outage(&mut self, backend: BackendId) {
        let target = &mut self.backends[backend];
        if target.attempts == 1 {
            target.times.down_us = self.now_us;
        }
        if target.is_refused {
            return self.wake_parked();
        }
        if target.role == Role::Shared
            && !target.retired
            && let Some(server) = self.routes.servers.get_mut(usize::from(target.server))
        {
            server.health.outage.since_us.get_or_insert(self.now_us);
            server.health.outage.asked_us = None;
        }
    }

    /// A server has answered a handshake, or a PING that was sent at `pinged_us`.
    pub(super) fn end_outage(&mut self, backend: BackendId, pinged_us: Option<u64>) {
        let target = &self.backends[backend];
        let server = self.routes.servers.get_mut(usize::from(target.server));
        let Some(server) = server.filter(|_| !target.retired) else { return };
        let outage = &mut server.health.outage;
        let was_in_doubt = outage.asked_us > outage.answered_us;
        outage.answered_us = outage.answered_us.max(pinged_us);
        // Replies that were sent before the master died may still arrive.
        let is_proof = pinged_us.is_none() || pinged_us >= outage.since_us;
        if is_proof {
            outage.since_us = None;
        }
        if was_in_doubt || pinged_us.is_none() && target.attempts > 0 {
            self.wake_parked();
        }
    }
}
