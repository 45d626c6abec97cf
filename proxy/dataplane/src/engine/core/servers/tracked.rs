//! The connections of sessions that use client tracking: one to each master, for as long as the
//! session uses it. All requests of such a session go there.

use crate::command::ids;
use crate::engine::core::{Core, Flags, Lane, Role, Session, State};
use crate::ids::{BackendId, SessionId};
use crate::slots::SlotSet;

/// What routing needs to know about a session that uses tracking.
#[derive(Debug)]
pub(crate) struct Tracked {
    session: SessionId,
    /// The request that turns tracking on with the session's options.
    pub(crate) greeting: Vec<u8>,
    /// Only reads after CLIENT CACHING YES are tracked.
    pub(crate) is_optin: bool,
    /// One per server, and another for the scripts of a restricted user.
    pub(crate) connections: Vec<BackendId>,
    /// The slots that it may have read from since the last message that all keys have changed.
    pub(crate) slots: SlotSet,
    /// The sequence of its newest split request. Parts of the reply may already be here.
    last_split: u32,
    /// Push messages that arrived since EXEC was sent. The reply may contain older values of the
    /// keys that they invalidate.
    held: Option<Vec<Vec<u8>>>,
}

impl Tracked {
    /// `next` is the sequence of the session's next request.
    pub(crate) fn new(session: SessionId, next: u32) -> Self {
        Self {
            session,
            greeting: Vec::new(),
            is_optin: false,
            connections: Vec::new(),
            slots: SlotSet::default(),
            last_split: next.wrapping_sub(1),
            held: None,
        }
    }
}

impl Session {
    /// The session's id, if its requests go to connections that track keys for it.
    #[inline]
    pub(crate) fn tracker(&self) -> Option<SessionId> {
        // Also in RESP2 without REDIRECT, because the session may change that later.
        Some(self.tracked.as_ref()?.session)
    }

    /// Push messages may arrive before the reply to this request is complete, although it was read
    /// before them. For example, its parts come from several servers.
    #[inline]
    pub(crate) fn on_reply_in_parts(&mut self, sequence: u32) {
        if let Some(tracked) = &mut self.tracked {
            tracked.last_split = sequence;
        }
    }

    /// Holds invalidations back until [`Core::release_invalidations`].
    pub(crate) fn hold_invalidations(&mut self) {
        if let Some(tracked) = &mut self.tracked {
            tracked.held = Some(Vec::new());
        }
    }
}

impl Core {
    pub(crate) fn tracked(&self, session: SessionId) -> Option<&Tracked> {
        self.sessions.get(session)?.tracked.as_deref()
    }

    fn tracked_mut(&mut self, session: SessionId) -> Option<&mut Tracked> {
        self.sessions.get_mut(session)?.tracked.as_deref_mut()
    }

    /// The session's connection to a server for a request of this slot.
    #[cold]
    pub(super) fn tracker_at(
        &mut self,
        session: SessionId,
        server: u16,
        lane: Lane,
        slot: u16,
    ) -> BackendId {
        let Some(tracked) = self.tracked_mut(session) else {
            // A fan-out continues after its client has gone, who needs no invalidations.
            return self.backend_at(server, Lane { tracker: None, ..lane }, slot);
        };
        tracked.slots.insert(slot);
        let backend = self.tracker_of(session, server, lane);
        self.select_on_tracker(backend, lane.database);
        self.leave_untouched_on(backend, lane.no_touch);
        backend
    }

    /// Records that a session reads keys in all of these slots on one of its connections.
    #[inline]
    pub(crate) fn reads_slots(&mut self, session: SessionId, slots: &SlotSet) {
        if let Some(tracked) = self.tracked_mut(session) {
            tracked.slots.extend(slots);
        }
    }

    /// The session's connection to a server. It is created on first use.
    pub(crate) fn tracker_of(&mut self, session: SessionId, server: u16, lane: Lane) -> BackendId {
        let address = self.routes.address(server);
        let fits = |backend: &&BackendId| {
            let backend = self.backends.get(**backend);
            backend.is_some_and(|backend| {
                !backend.retired && backend.address == address && self.has_login_of(backend, lane)
            })
        };
        if let Some(known) = self.tracked(session).and_then(|it| it.connections.iter().find(fits)) {
            return *known;
        }
        self.make_room_for_one();
        let backend = self.insert_idle_backend(server, lane);
        let source = self.sessions[session].source();
        let target = &mut self.backends[backend];
        target.role = Role::Tracker;
        target.lease.lessee = Some(session);
        self.leases.hold(target, source);
        self.leases.connections += 1;
        self.routes.servers[usize::from(server)].dedicated.all.insert(backend);
        if let Some(tracked) = &mut self.sessions[session].tracked {
            target.handshake.tracking.clone_from(&tracked.greeting);
            tracked.connections.retain(|known| self.backends.contains(*known));
            tracked.connections.push(backend);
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

    /// Closes the session's connections once everything in flight there has been answered.
    pub(crate) fn close_trackers(&mut self, session: SessionId) {
        let connections = self.tracked_mut(session).map(|it| std::mem::take(&mut it.connections));
        for backend in connections.unwrap_or_default() {
            let Some(target) = self.backends.get_mut(backend) else { continue };
            target.lease.lessee = None;
            self.forget_dedicated(backend);
            self.retire(backend);
        }
    }

    /// Sends an invalidation to a session, after all replies that may contain older data.
    pub(crate) fn push_invalidation(&mut self, session: SessionId, push: &[u8]) {
        match self.tracked_mut(session) {
            Some(Tracked { held: Some(held), .. }) => held.push(push.to_vec()),
            Some(&mut Tracked { last_split, .. }) => {
                self.push_to_session_after(session, last_split, push);
            }
            None => {}
        }
    }

    /// Sends the invalidations that were held back.
    pub(crate) fn release_invalidations(&mut self, session: SessionId) {
        let held = self.tracked_mut(session).and_then(|tracked| tracked.held.take());
        held.iter().flatten().for_each(|push| self.push_to_session(session, push));
    }

    /// Sends CLIENT CACHING to a server right before a request, if the session has sent it.
    pub(crate) fn push_caching(&mut self, session: SessionId, backend: BackendId) {
        let target = &self.sessions[session];
        if target.flags.contains(Flags::CACHING)
            && let Some(tracked) = &target.tracked
        {
            let word: &[u8] = if tracked.is_optin { b"YES" } else { b"NO" };
            self.push_swallowed(backend, ids::CLIENT_CACHING, &[b"CLIENT", b"CACHING", word]);
        }
    }
}
