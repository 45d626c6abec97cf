//! Keeps requests away from a shared connection if they would harm the other requests on it.
//!
//! **Large requests.** A server closes the connection when a request exceeds one of its limits, and
//! everything else in flight there is lost. So a request that may exceed them gets a connection of
//! its own, and the server's error goes only to its client. The proxy does not need to know the
//! limits, which differ and may change at any time.
//!
//! **Replies to clients that are gone.** When a client requests gigabytes and disconnects, the
//! server still sends them, and other requests on that connection wait behind them. So new requests
//! use a new connection immediately. The old one is read from until every waiting client has been
//! answered and every write has run. Then it is closed, and the server drops the rest.

use crate::command::{self, CommandId};
use crate::engine::core::connections::in_flight::since_us;
use crate::engine::core::{Core, Flags, Flow, InFlight, Kind, Role, Stall};
use crate::ids::{BackendId, SessionId};
use crate::slots::SlotSet;

/// From this size on, a request gets a dedicated connection. No server can be configured to accept
/// less than 1 MB, the minimum of `proto-max-bulk-len` and `client-query-buffer-limit`. A request
/// with more than 1,048,576 arguments, which Redis accepts from 7.0 on, is larger than this. The
/// rest of that MB is for what the server has read of the next request.
pub(crate) const APART_BYTES_MIN: usize = 1_000_000;

/// How many bytes are read for clients that are gone before a connection is replaced. Fewer bytes
/// arrive faster than a new connection can be made.
const UNWANTED_BYTES_MAX: usize = 4 << 20;

impl Core {
    /// Replaces `backends` by dedicated connections if the request is a large one. The session's
    /// next request then waits for the reply to this one.
    pub(crate) fn keep_apart(
        &mut self,
        session: SessionId,
        id: CommandId,
        bytes: usize,
        backends: &mut [BackendId],
    ) -> Result<(), Flow> {
        if bytes < APART_BYTES_MIN {
            return Ok(());
        }
        self.lend_for_large(session, id, backends)?;
        backends.iter().for_each(|backend| self.note_apart(session, *backend));
        Ok(())
    }

    /// Records that a large request is sent on this connection.
    pub(crate) fn note_apart(&mut self, session: SessionId, backend: BackendId) {
        let target = &mut self.backends[backend];
        target.large_us = Some(since_us(self.now_us));
        if target.lease.apart {
            self.sessions[session].stall = Stall::Quiet;
        }
    }

    /// Lends a connection for a large request, if the server of a shared one has an idle one.
    /// [`Core::note_apart`] or [`Core::end_apart`] must follow.
    pub(crate) fn lend_idle_in_place_of(
        &mut self,
        session: SessionId,
        shared: BackendId,
    ) -> Option<BackendId> {
        let server = self.routes.servers.get(usize::from(self.backends[shared].server))?;
        server.dedicated.has_idle().then_some(())?;
        self.lend_in_place_of(session, shared).ok().filter(|own| *own != shared)
    }

    #[cold]
    fn lend_for_large(
        &mut self,
        session: SessionId,
        id: CommandId,
        backends: &mut [BackendId],
    ) -> Result<(), Flow> {
        let is_shared = |backend: &BackendId| self.backends[*backend].role == Role::Shared;
        if !backends.iter().any(is_shared) {
            return Ok(());
        }
        if let Some(flow) = self.wait_until_quiet(session) {
            return Err(flow);
        }
        for place in 0..backends.len() {
            match self.lend_in_place_of(session, backends[place]) {
                Ok(own) => backends[place] = own,
                Err(text) => {
                    backends[..place].iter().for_each(|own| self.end_apart(*own));
                    return Err(self.fail(session, id, &text));
                }
            }
        }
        self.sessions[session].stall = Stall::Quiet;
        Ok(())
    }

    /// Lends a connection to the same server as a shared one. A connection that takes no requests
    /// is returned unchanged, because it causes the right error.
    fn lend_in_place_of(
        &mut self,
        session: SessionId,
        backend: BackendId,
    ) -> Result<BackendId, String> {
        let target = &self.backends[backend];
        if target.role != Role::Shared || !target.takes_requests() {
            return Ok(backend);
        }
        let mut servers = self.routes.servers.iter();
        let Some(server) = servers.position(|server| server.address == target.address) else {
            return Ok(backend);
        };
        let lane = target.lane();
        let lease = self.lend(session, server as u16, SlotSet::default(), lane)?;
        self.backends[lease].lease.apart = true;
        Ok(lease)
    }

    /// Returns the connection of a large request once the request has been answered.
    pub(crate) fn end_apart(&mut self, backend: BackendId) {
        let target = &mut self.backends[backend];
        if target.lease.apart && !target.retired && target.owes_nothing() {
            target.lease.apart = false;
            self.give_back(backend);
        }
    }

    /// Handles a piece of a reply whose client is gone. The request has run.
    #[cold]
    pub(crate) fn on_unwanted(&mut self, backend: BackendId, bytes: usize) {
        let target = &mut self.backends[backend];
        target.unwanted += bytes;
        if target.unwanted < UNWANTED_BYTES_MAX || target.role != Role::Shared {
            return;
        }
        target.unwanted = 0;
        if !target.retired {
            self.replace(backend, "clients disconnected before they received large replies");
        }
        let target = &self.backends[backend];
        // Replies that wait for replicas are owed, too.
        let is_owed = !target.unconfirmed.is_empty()
            || target.in_flight.iter().skip(1).any(|entry| self.is_owed(entry));
        if target.retired && !is_owed {
            self.fail_backend(backend, "the clients that its replies are for are gone");
        }
    }

    /// Makes new requests use a new connection to the server. Sessions with requests on the old one
    /// continue after those have been answered, so that none is overtaken.
    pub(crate) fn replace(&mut self, backend: BackendId, reason: &str) {
        let mut servers = self.routes.servers.iter_mut();
        if !servers.any(|server| server.replace(backend)) {
            return;
        }
        self.routes.forget_shortcuts();
        self.end_throttle(backend);
        let target = &mut self.backends[backend];
        target.retired = true;
        tracing::info!(
            shard = self.shard,
            backend = %target.address,
            in_flight = target.in_flight.len(),
            "new requests use a new connection: {reason}"
        );
        let target = &self.backends[backend];
        let waiting: Vec<SessionId> =
            target.in_flight.iter().filter_map(|entry| self.asker_of(entry)).collect();
        for session in waiting {
            if let Some(target) = self.sessions.get_mut(session) {
                target.flags.insert(Flags::BEHIND);
            }
        }
        self.wake_waiters(backend);
        self.close_if_retired(backend);
    }

    /// Whether a request in flight must be given time to complete, because a client waits for it or
    /// it may write.
    fn is_owed(&self, entry: &InFlight) -> bool {
        match self.asker_of(entry) {
            Some(session) => self.is_open(session) || !command::is_read_only(entry.command),
            None => !matches!(entry.kind, Kind::Ping | Kind::Time),
        }
    }

    /// The session that gets the reply to a request in flight, in the order of its requests.
    pub(crate) fn asker_of(&self, entry: &InFlight) -> Option<SessionId> {
        match entry.kind {
            Kind::Reply { session, .. }
            | Kind::Walk { session, .. }
            | Kind::Silent { session, .. }
            | Kind::Whole { session, .. }
            | Kind::Exec { session, .. }
            | Kind::Fan { session, .. } => Some(session),
            Kind::Part { gather, .. } => Some(self.gathers[gather as usize].session),
            _ => None,
        }
    }

    /// The session for which a request was sent, whether or not its client gets the reply.
    pub(crate) fn session_of(&self, entry: &InFlight) -> Option<SessionId> {
        self.asker_of(entry).or(entry.session())
    }
}
