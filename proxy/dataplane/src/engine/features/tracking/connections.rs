//! Opens and closes the connections of sessions that use tracking
//! ([`crate::engine::core::servers::tracked`]), and handles what happens on them.

use super::invalidation::without_reserved;
use super::options::Options;
use super::{Trackers, Tracking};
use crate::command::ids;
use crate::engine::core::{Backend, Core, Kind, Login, Role, Server, State};
use crate::ids::{BackendId, SessionId};
use crate::resp::Protocol;

impl Trackers {
    /// With BCAST, connects the session to every master.
    pub(super) fn open_for_bcast(&self, core: &mut Core, session: SessionId) {
        let lane = core.sessions[session].lane().with_login(Login::Proxy, 0);
        if lane.tracker.is_none() || !self.tracking(session).is_some_and(Tracking::is_bcast) {
            return;
        }
        for server in 0..core.routes.servers.len() as u16 {
            if core.routes.servers[usize::from(server)].replica {
                continue;
            }
            let backend = core.tracker_of(session, server, lane);
            if core.backends[backend].state == State::Idle {
                core.connect(backend);
            }
        }
    }

    /// Sends the session's changed options to the servers.
    pub(super) fn send_options(&self, core: &mut Core, session: SessionId, added: &Options) {
        let (Some(tracking), Some(tracked)) = (self.tracking(session), core.tracked(session))
        else {
            return;
        };
        for backend in tracked.connections.clone() {
            let Some(target) = core.backends.get(backend) else { continue };
            let is_connected = matches!(target.state, State::Ready | State::Handshake(_));
            // Without a receiver it is not connected, and gets its options when there is one.
            let receiver = added.redirect.and_then(|it| self.receiver_id(core, it, backend));
            core.backends[backend].handshake.tracking = tracking.options.request(receiver);
            if is_connected {
                core.ask(backend, ids::CLIENT_TRACKING, Kind::Swallow, &added.request(receiver));
            }
        }
    }

    /// Handles a server's reply to changed options.
    #[cold]
    pub(crate) fn on_options_changed(&self, core: &mut Core, backend: BackendId) {
        let session = core.backends.get(backend).and_then(|backend| backend.lease.lessee);
        if let Some(session) = session
            && self.tracking(session).is_some_and(|tracking| tracking.opening)
        {
            core.make_resumable(session);
        }
    }

    /// Whether the session waits for connections that are on their first attempt, or for servers
    /// that do not have its changed options yet.
    pub(crate) fn is_opening(&self, core: &Core, session: SessionId) -> bool {
        let is_opening = self.tracking(session).is_some_and(|tracking| tracking.opening);
        let Some(tracked) = core.tracked(session).filter(|_| is_opening) else { return false };
        tracked.connections.iter().any(|backend| {
            core.backends.get(*backend).is_some_and(|backend| {
                let connects = matches!(backend.state, State::Connecting | State::Handshake(_));
                let mut sent = backend.in_flight.iter();
                connects && backend.attempts == 0
                    || sent.any(|entry| entry.command == ids::CLIENT_TRACKING)
            })
        })
    }

    /// Applies a new topology. Connections to servers that are no longer masters are closed, and
    /// BCAST needs a connection to each new master.
    pub(crate) fn on_topology(&self, core: &mut Core) {
        let sessions: Vec<SessionId> = self.sessions.keys().copied().collect();
        for session in sessions {
            let connections = core.tracked(session).map(|tracked| tracked.connections.clone());
            for backend in connections.unwrap_or_default() {
                let known = core.backends.get(backend);
                let leads =
                    |server: &Server| !server.replica && server.dedicated.all.contains(&backend);
                if known.is_some_and(|known| !known.retired)
                    && !core.routes.servers.iter().any(leads)
                {
                    core.forget_dedicated(backend);
                    core.retire(backend);
                }
            }
            self.open_for_bcast(core, session);
            if self.tracking(session).is_some_and(|tracking| tracking.opening) {
                // The connection that it waits for may just have been given up.
                core.make_resumable(session);
            }
        }
    }

    /// Handles a server's push message on a session's tracking connection.
    #[cold]
    pub(crate) fn on_tracker_push(&self, core: &mut Core, backend: BackendId, push: &[u8]) {
        let Some(session) = core.backends[backend].lease.lessee else { return };
        let redirects = self.tracking(session).is_some_and(|t| t.redirect().is_some());
        let in_resp3 = core.sessions.get(session).is_some_and(|it| it.protocol == Protocol::Resp3);
        // Keys may have been on their way when the session began to redirect.
        let is_wanted = in_resp3 && (!redirects || push.starts_with(super::redirect::HEAD));
        if let Some(push) = without_reserved(push).filter(|_| is_wanted) {
            core.push_invalidation(session, &push);
        }
    }

    /// Handles a successful handshake on a session's tracking connection.
    #[cold]
    pub(crate) fn on_tracker_ready(&mut self, core: &mut Core, backend: BackendId) {
        let Some(session) = core.backends[backend].lease.lessee else { return };
        let Some(tracking) = self.tracking(session) else { return };
        if tracking.opening {
            core.make_resumable(session);
        }
        // Changes may have been missed before, unless this is a second connection for scripts.
        let is_first = core.backends[backend].user == 0;
        if is_first && tracking.is_bcast() && (!tracking.opening || tracking.is_changed) {
            self.invalidate_all(core, session);
        }
    }

    /// Handles a tracking connection that was lost or could not be made.
    #[cold]
    pub(crate) fn on_tracker_lost(&mut self, core: &mut Core, backend: BackendId, was_ready: bool) {
        // The session may have ended tracking, or be gone, before the last reply arrived here.
        let Some(session) = core.backends[backend].lease.lessee else { return };
        if was_ready {
            self.invalidate_all(core, session);
        }
        if self.tracking(session).is_some_and(|tracking| tracking.opening) {
            core.make_resumable(session);
        }
    }

    /// The part of the audit about sessions that use tracking.
    pub(crate) fn audit(&self, core: &Core) -> Result<(), String> {
        if let Some(session) = self.sessions.keys().find(|it| core.tracked(**it).is_none()) {
            return Err(format!("session {session} is listed as tracking but does not track"));
        }
        match lost_trackers(core).next() {
            Some(backend) => Err(format!("backend {backend} tracks for no session")),
            None => Ok(()),
        }
    }
}

/// Checks whether one more session may use tracking.
pub(super) fn may_open_connections(core: &Core, session: SessionId) -> Result<(), String> {
    let masters = core.routes.servers.iter().filter(|server| !server.replica).count();
    let source = core.sessions[session].source();
    core.leases.admit(source, masters, core.settings.config.backend_dedicated_max)
}

/// Connections that track for no session.
fn lost_trackers(core: &Core) -> impl Iterator<Item = BackendId> {
    let is_used = |backend: BackendId, held: &Backend| {
        let tracked = held.lease.lessee.and_then(|session| core.tracked(session));
        tracked.is_some_and(|tracked| tracked.connections.contains(&backend))
    };
    let trackers = core.backends.iter();
    let trackers = trackers.filter(|(_, held)| held.role == Role::Tracker && !held.retired);
    trackers.filter(move |(id, held)| !is_used(*id, held)).map(|(backend, _)| backend)
}

/// Ends the connections that track for no session. A panic may have happened while a session
/// gave its own up.
pub(crate) fn retire_lost_trackers(core: &mut Core) {
    let lost: Vec<BackendId> = lost_trackers(core).collect();
    for backend in lost {
        // Retiring one connection may have removed another.
        if core.backends.contains(backend) {
            core.retire(backend);
        }
    }
}
