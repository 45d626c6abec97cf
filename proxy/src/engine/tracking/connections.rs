//! The connections of sessions that use tracking: one to each master, for as long as the session
//! uses it.

use super::Tracking;
use super::invalidation::without_reserved;
use crate::command::ids;
use crate::engine::Engine;
use crate::engine::connections::backend::{Backend, Body, Role, State};
use crate::engine::connections::lane::Lane;
use crate::engine::servers::server::Server;
use crate::ids::{BackendId, SessionId};
use crate::resp::Protocol;
use crate::slots::SlotSet;

impl Engine {
    /// The session's connection to a server for a request of this slot. It is created on first use.
    #[cold]
    pub(in crate::engine) fn tracker_at(
        &mut self,
        session: SessionId,
        server: u16,
        lane: Lane,
        slot: u16,
    ) -> BackendId {
        if let Some(tracking) = self.tracking_mut(session) {
            tracking.slots[usize::from(slot) % tracking.slots.len()] = true;
        }
        let backend = match self.tracker_of(session, server) {
            Some(backend) => backend,
            None => self.make_tracker(session, server, lane),
        };
        self.select_on_tracker(backend, lane.database);
        self.leave_untouched_on(backend, lane.no_touch);
        backend
    }

    /// Records that a session reads keys in all of these slots on one of its connections.
    pub(in crate::engine) fn reads_slots(&mut self, session: SessionId, slots: &SlotSet) {
        if let Some(tracking) = self.tracking_mut(session) {
            slots.iter().for_each(|slot| tracking.slots[usize::from(slot)] = true);
        }
    }

    fn tracker_of(&self, session: SessionId, server: u16) -> Option<BackendId> {
        let address = &self.routes.address(server);
        let mut connections = self.tracking(session)?.connections.iter();
        let fits = |backend: &&BackendId| {
            let backend = self.backends.get(**backend);
            backend.is_some_and(|backend| !backend.retired && backend.address == *address)
        };
        connections.find(fits).copied()
    }

    fn make_tracker(&mut self, session: SessionId, server: u16, lane: Lane) -> BackendId {
        self.make_room_for_one();
        let backend = self.insert_idle_backend(server, lane);
        let greeting = self.tracking(session).map(|tracking| tracking.options.request(None));
        let target = &mut self.backends[backend];
        target.role = Role::Tracker;
        target.lessee = Some(session);
        target.tracking = greeting.unwrap_or_default();
        self.leases.hold(target, self.sessions[session].source());
        self.leases.connections += 1;
        self.routes.servers[usize::from(server)].dedicated.all.insert(backend);
        let Self { sessions, backends, .. } = self;
        let own = sessions[session].own.as_mut();
        if let Some(tracking) = own.and_then(|own| own.tracking.as_mut()) {
            tracking.connections.retain(|known| backends.contains(*known));
            tracking.connections.push(backend);
        }
        self.connect_if_silent(backend);
        backend
    }

    /// Selects the database for the next requests.
    fn select_on_tracker(&mut self, backend: BackendId, database: u16) {
        let target = &mut self.backends[backend];
        if target.database == database {
            return;
        }
        target.database = database;
        // Before the handshake nothing has to be sent, because the handshake selects the database.
        if matches!(target.state, State::Ready | State::Handshake(_)) {
            let number = database.to_string();
            self.push_swallowed(backend, ids::SELECT, &[b"SELECT", number.as_bytes()]);
        }
    }

    /// Checks whether one more session may use tracking.
    pub(super) fn may_open_connections(&self, session: SessionId) -> Result<(), String> {
        let masters = self.routes.servers.iter().filter(|server| !server.replica).count();
        let source = self.sessions[session].source();
        self.leases.admit(source, masters, self.settings.config.backend_dedicated_max)
    }

    /// With BCAST, connects the session to every master.
    pub(in crate::engine) fn open_for_bcast(&mut self, session: SessionId) {
        let lane = self.sessions[session].lane();
        if lane.tracker.is_none() || !self.tracking(session).is_some_and(Tracking::is_bcast) {
            return;
        }
        for server in 0..self.routes.servers.len() as u16 {
            if self.routes.servers[usize::from(server)].replica {
                continue;
            }
            let backend = match self.tracker_of(session, server) {
                Some(backend) => backend,
                None => self.make_tracker(session, server, lane),
            };
            if self.backends[backend].state == State::Idle {
                self.connect(backend);
            }
        }
    }

    /// Whether the session waits for connections that are on their first attempt.
    pub(in crate::engine) fn is_opening(&self, session: SessionId) -> bool {
        let Some(tracking) = self.tracking(session).filter(|tracking| tracking.opening) else {
            return false;
        };
        tracking.connections.iter().any(|backend| {
            self.backends.get(*backend).is_some_and(|backend| {
                let connects = matches!(backend.state, State::Connecting | State::Handshake(_));
                connects && backend.attempts == 0
            })
        })
    }

    /// Sends the session's changed options to the servers.
    pub(super) fn send_options(&mut self, session: SessionId, request: &[u8]) {
        let Some(tracking) = self.tracking(session) else { return };
        let (greeting, connections) =
            (tracking.options.request(None), tracking.connections.clone());
        for backend in connections {
            let Some(target) = self.backends.get_mut(backend) else { continue };
            target.tracking.clone_from(&greeting);
            if matches!(target.state, State::Ready | State::Handshake(_)) {
                let entry = self.swallowed(ids::CLIENT_TRACKING);
                self.push(backend, entry, Body::Copy(request));
            }
        }
    }

    /// Closes the session's connections once everything in flight there has been answered.
    pub(in crate::engine) fn close_trackers(&mut self, session: SessionId) {
        let connections =
            self.tracking_mut(session).map(|tracking| std::mem::take(&mut tracking.connections));
        for backend in connections.unwrap_or_default() {
            let Some(target) = self.backends.get_mut(backend) else { continue };
            target.lessee = None;
            self.forget_dedicated(backend);
            self.retire(backend);
        }
    }

    /// Applies a new topology. Connections to servers that are no longer masters are closed, and
    /// BCAST needs a connection to each new master.
    pub(in crate::engine) fn keep_trackers_true(&mut self) {
        let sessions: Vec<SessionId> = self.trackers.sessions.iter().copied().collect();
        for session in sessions {
            let connections = self.tracking(session).map(|tracking| tracking.connections.clone());
            for backend in connections.unwrap_or_default() {
                let known = self.backends.get(backend);
                let leads =
                    |server: &Server| !server.replica && server.dedicated.all.contains(&backend);
                if known.is_some_and(|known| !known.retired)
                    && !self.routes.servers.iter().any(leads)
                {
                    self.forget_dedicated(backend);
                    self.retire(backend);
                }
            }
            self.open_for_bcast(session);
            if self.tracking(session).is_some_and(|tracking| tracking.opening) {
                // The connection that it waits for may just have been given up.
                self.make_resumable(session);
            }
        }
    }

    /// Handles a server's push message on a session's tracking connection.
    #[cold]
    pub(in crate::engine) fn on_tracker_push(&mut self, backend: BackendId, push: &[u8]) {
        let Some(session) = self.backends[backend].lessee else { return };
        let redirects = self.tracking(session).is_some_and(|t| t.redirect().is_some());
        if let Some(push) = without_reserved(push).filter(|_| !redirects) {
            self.push_to_tracker(session, &push);
        }
    }

    /// Handles a successful handshake on a session's tracking connection.
    #[cold]
    pub(in crate::engine) fn on_tracker_ready(&mut self, backend: BackendId) {
        let Some(session) = self.backends[backend].lessee else { return };
        match self.tracking(session) {
            Some(tracking) if tracking.opening => self.make_resumable(session),
            // Changes may have been missed before.
            Some(tracking) if tracking.is_bcast() => self.invalidate_all(session),
            _ => {}
        }
    }

    /// Handles a tracking connection that was lost or could not be made.
    #[cold]
    pub(in crate::engine) fn on_tracker_lost(&mut self, backend: BackendId, was_ready: bool) {
        // The session may have ended tracking, or be gone, before the last reply arrived here.
        let Some(session) = self.backends[backend].lessee else { return };
        if was_ready {
            self.invalidate_all(session);
        }
        if self.tracking(session).is_some_and(|tracking| tracking.opening) {
            self.make_resumable(session);
        }
    }

    /// The part of the audit about sessions that use tracking.
    pub(in crate::engine) fn audit_tracking(&self) -> Result<(), String> {
        for session in &self.trackers.sessions {
            let Some(tracking) = self.tracking(*session) else {
                return Err(format!("session {session} is listed as tracking but does not track"));
            };
            let resp3 = self.sessions[*session].protocol == Protocol::Resp3;
            if !resp3 && tracking.redirect().is_none() && !tracking.connections.is_empty() {
                return Err(format!("session {session} has connections that it does not use"));
            }
        }
        match self.lost_trackers().next() {
            Some(backend) => Err(format!("backend {backend} tracks for no session")),
            None => Ok(()),
        }
    }

    /// Connections that track for no session.
    fn lost_trackers(&self) -> impl Iterator<Item = BackendId> {
        let is_used = |backend: BackendId, held: &Backend| {
            let tracking = held.lessee.and_then(|session| self.tracking(session));
            tracking.is_some_and(|tracking| tracking.connections.contains(&backend))
        };
        let trackers = self.backends.iter();
        let trackers = trackers.filter(|(_, held)| held.role == Role::Tracker && !held.retired);
        trackers.filter(move |(id, held)| !is_used(*id, held)).map(|(backend, _)| backend)
    }

    /// Ends the connections that track for no session. A panic may have happened while a session
    /// gave its own up.
    pub(in crate::engine) fn retire_lost_trackers(&mut self) {
        let lost: Vec<BackendId> = self.lost_trackers().collect();
        for backend in lost {
            // Retiring one connection may have removed another.
            if self.backends.contains(backend) {
                self.retire(backend);
            }
        }
    }
}
