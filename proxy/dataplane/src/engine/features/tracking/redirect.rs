//! CLIENT TRACKING ... REDIRECT: invalidations for a session go to another client.
//!
//! A server sends invalidated keys on one connection and does not say which client has read them.
//! So for each client that is a redirection target, there is a receiver connection to each master,
//! in RESP3 ([`Role::Receiver`]). The sessions' own connections, in any protocol, redirect to the
//! receiver by its client id at the server. A session's connection is made after the receiver is
//! ready, and is given up together with it. Anything read without a receiver would never be
//! invalidated.
//!
//! The target may be on another shard. Its messages then go through the control thread.

use super::Trackers;
use crate::engine::core::{Backend, Core, Flags, Lane, Role, Session, Stall, State};
use crate::engine::effect::Effect;
use crate::ids::{BackendId, SessionId};
use crate::messages::Question;
use crate::resp::{Protocol, write};

/// The channel on which a subscribed RESP2 client receives invalidations, as in Redis.
const CHANNEL: &[u8] = b"__redis__:invalidate";

/// What precedes the keys in a server's push message.
pub(super) const HEAD: &[u8] = b">2\r\n$10\r\ninvalidate\r\n";

/// Sent instead of keys to invalidate all keys.
const ALL_KEYS: &[u8] = b"_\r\n";

/// A connection that receives invalidations for a client.
#[derive(Debug, Clone, Copy)]
pub(super) struct Receiver {
    client: u64,
    backend: BackendId,
    /// The client was not found on this shard. Clients never move to another one.
    is_elsewhere: bool,
}

/// A client that a session wants to redirect to, and whether it exists once the control thread has
/// replied.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sought {
    client: u64,
    found: Option<bool>,
}

impl Trackers {
    /// Whether a client with this id exists on any shard. Returns `None` if the session has to wait
    /// for the answer.
    pub(super) fn seek_client(
        &mut self,
        core: &mut Core,
        session: SessionId,
        client: u64,
    ) -> Option<bool> {
        if self.session_of(core, client).is_some() {
            return Some(true);
        }
        let target = &mut core.sessions[session];
        if let Some(Sought { client: of, found: Some(found) }) = self.sought.remove(&session)
            && of == client
        {
            return Some(found);
        }
        self.sought.insert(session, Sought { client, found: None });
        target.stall = Stall::Answer;
        core.effects.push(Effect::Ask {
            user: String::new(),
            session,
            client: target.client,
            // The request has no sequence in its session yet. It runs again when the reply has
            // arrived.
            sequence: target.next,
            question: Question::ClientExists,
            args: vec![client.to_string().into_bytes()],
            protocol: target.protocol,
        });
        None
    }

    /// Handles a reply of the control thread, if it belongs to [`Trackers::seek_client`].
    pub(crate) fn on_sought(&mut self, core: &mut Core, session: SessionId, reply: &[u8]) -> bool {
        let Some(sought) = self.sought.get_mut(&session) else { return false };
        if sought.found.is_some() {
            return false;
        }
        sought.found = Some(reply == b":1\r\n");
        core.make_resumable(session);
        true
    }

    /// Whether the control thread has yet to say whether a client exists.
    pub(crate) fn seeks(&self, session: SessionId) -> bool {
        self.sought.get(&session).is_some_and(|sought| sought.found.is_none())
    }

    /// The session of a client on this shard.
    fn session_of(&mut self, core: &Core, client: u64) -> Option<SessionId> {
        let is_it =
            |session: &Session| session.client == client && !session.flags.contains(Flags::DEAD);
        if let Some(known) = self.targets.get(&client).copied()
            && core.sessions.get(known).is_some_and(is_it)
        {
            return Some(known);
        }
        let found = core.sessions.iter().find(|(_, session)| is_it(session));
        let found = found.map(|(session, _)| session);
        match found {
            Some(session) => _ = self.targets.insert(client, session),
            None => _ = self.targets.remove(&client),
        }
        found
    }

    pub(crate) fn has_client(&mut self, core: &Core, client: u64) -> bool {
        self.session_of(core, client).is_some()
    }

    /// The connection that receives a client's invalidations from a server. It is created on first
    /// use.
    fn receiver(&mut self, core: &mut Core, server: u16, client: u64) -> BackendId {
        let address = core.routes.address(server);
        let backends = &core.backends;
        self.receivers
            .retain(|known| backends.get(known.backend).is_some_and(|backend| !backend.retired));
        let mut known = self.receivers.iter();
        let hears = |known: &&Receiver| {
            known.client == client && backends[known.backend].address == address
        };
        if let Some(known) = known.find(hears) {
            return known.backend;
        }
        let lane = Lane { protocol: Protocol::Resp3, ..Lane::own(0) };
        let backend = core.insert_backend(server, lane);
        core.backends[backend].role = Role::Receiver;
        core.leases.connections += 1;
        core.routes.servers[usize::from(server)].dedicated.all.insert(backend);
        self.receivers.push(Receiver { client, backend, is_elsewhere: false });
        backend
    }

    /// A receiver that the session's connections need to redirect to a client, and that is not
    /// ready. All of them are opened.
    pub(super) fn missing_receiver(
        &mut self,
        core: &mut Core,
        session: SessionId,
        client: u64,
    ) -> Option<BackendId> {
        let mut missing = None;
        for backend in core.tracked(session)?.connections.clone() {
            let is_open = core.backends.get(backend).is_some_and(|tracker| tracker.asked);
            let Some(server) = is_open.then(|| core.server_of(backend)).flatten() else { continue };
            let receiver = self.receiver(core, server, client);
            if core.backends[receiver].state == State::Idle {
                core.connect(receiver);
            }
            missing =
                missing.or((core.backends[receiver].state != State::Ready).then_some(receiver));
        }
        missing
    }

    /// The client id at its server of the receiver that a tracking connection redirects to, if the
    /// receiver is ready.
    pub(super) fn receiver_id(&self, core: &Core, client: u64, tracker: BackendId) -> Option<i64> {
        let address = &core.backends[tracker].address;
        let own = self.receivers.iter().filter(|known| known.client == client);
        let mut own = own.filter_map(|known| core.backends.get(known.backend));
        let found =
            own.find(|it| !it.retired && it.state == State::Ready && it.address == *address);
        found.map(|receiver| receiver.client_id)
    }

    /// Makes a tracking connection, unless it has to wait for a receiver.
    pub(crate) fn connect_tracker(&mut self, core: &mut Core, backend: BackendId) {
        let target = &core.backends[backend];
        if target.state == State::Connecting
            && !target.asked
            && !self.awaits_receiver(core, backend)
        {
            core.ask_to_connect(backend);
        }
    }

    /// Whether a new tracking connection has to wait for the receiver of the client that its
    /// session redirects to.
    fn awaits_receiver(&mut self, core: &mut Core, backend: BackendId) -> bool {
        let target = &core.backends[backend];
        let Some(session) = target.lease.lessee.filter(|_| target.role == Role::Tracker) else {
            return false;
        };
        let options = self.tracking(session).map(|tracking| tracking.options.clone());
        let Some(options) = options else { return false };
        let Some(client) = options.redirect else { return false };
        let Some(server) = core.server_of(backend) else { return false };
        let receiver = self.receiver(core, server, client);
        let state = core.backends[receiver].state;
        if state == State::Ready {
            let id = core.backends[receiver].client_id;
            core.backends[backend].handshake.tracking = options.request(Some(id));
            return false;
        }

        if state == State::Idle {
            core.connect(receiver);
        }
        true
    }

    fn redirects_to(&self, session: SessionId, client: u64) -> bool {
        let tracking = self.tracking(session);
        tracking.is_some_and(|tracking| tracking.options.redirect == Some(client))
    }

    /// The connections to a receiver's server that redirect to it, or wait for it.
    fn redirecting_to(&self, core: &Core, receiver: BackendId) -> Vec<BackendId> {
        let of = |known: &&Receiver| known.backend == receiver;
        let Some(client) = self.receivers.iter().find(of).map(|known| known.client) else {
            return Vec::new();
        };
        let address = &core.backends[receiver].address;
        let redirects = |backend: &Backend| {
            backend.role == Role::Tracker
                && backend.address == *address
                && backend.lease.lessee.is_some_and(|session| self.redirects_to(session, client))
        };
        let found = core.backends.iter().filter(|(_, backend)| redirects(backend));
        found.map(|(backend, _)| backend).collect()
    }

    /// Makes the connections that were waiting for a receiver that is now ready.
    pub(crate) fn on_receiver_ready(&mut self, core: &mut Core, receiver: BackendId) {
        for backend in self.redirecting_to(core, receiver) {
            self.connect_tracker(core, backend);
        }
    }

    /// Handles the loss of a receiver. Its invalidations are lost, so the connections that redirect
    /// to it are made again.
    pub(crate) fn on_receiver_lost(&self, core: &mut Core, receiver: BackendId, reason: &str) {
        for backend in self.redirecting_to(core, receiver) {
            core.fail_backend(backend, reason);
        }
    }

    /// Closes the receivers of clients that no session redirects to any more.
    pub(super) fn close_receivers(&mut self, core: &mut Core) {
        let mut over = self.receivers.clone();
        over.retain(|receiver| {
            let mut sessions = self.sessions.keys();
            !sessions.any(|session| self.redirects_to(*session, receiver.client))
        });
        for Receiver { client, backend, .. } in over {
            self.targets.remove(&client);
            self.receivers.retain(|known| known.client != client);
            if core.backends.get(backend).is_some() {
                core.forget_dedicated(backend);
                core.retire(backend);
            }
        }
    }

    /// Handles a server's push message on a receiver.
    #[cold]
    pub(crate) fn on_receiver_push(&mut self, core: &mut Core, receiver: BackendId, push: &[u8]) {
        let of = |known: &&Receiver| known.backend == receiver;
        let Some(client) = self.receivers.iter().find(of).map(|known| known.client) else {
            return;
        };
        if let Some(push) = super::invalidation::without_reserved(push)
            && let Some(keys) = push.strip_prefix(HEAD)
        {
            self.redirect(core, client, keys);
        }
    }

    /// Tells a client on any shard that any key may have changed.
    pub(super) fn redirect_all(&mut self, core: &mut Core, client: u64) {
        self.redirect(core, client, ALL_KEYS);
    }

    fn redirect(&mut self, core: &mut Core, client: u64, keys: &[u8]) {
        let mut receivers = self.receivers.iter();
        let is_elsewhere = receivers.any(|known| known.client == client && known.is_elsewhere);
        if !is_elsewhere {
            if self.on_redirected(core, client, keys) {
                return;
            }
            let receivers = self.receivers.iter_mut();
            for known in receivers.filter(|known| known.client == client) {
                known.is_elsewhere = true;
            }
        }
        if self.may_exist(client) {
            core.effects.push(Effect::Redirect { client, keys: keys.to_vec() });
        }
    }

    /// Whether a client that sessions redirect to is not known to be gone.
    fn may_exist(&self, client: u64) -> bool {
        let mut sessions = self.sessions.values();
        sessions.any(|tracking| tracking.options.redirect == Some(client) && !tracking.broken)
    }

    pub(crate) fn on_redirected(&mut self, core: &mut Core, client: u64, keys: &[u8]) -> bool {
        let Some(session) = self.session_of(core, client) else { return false };
        let target = &core.sessions[session];
        let protocol = target.protocol;
        let mut push = Vec::with_capacity(keys.len() + 64);
        match protocol {
            Protocol::Resp3 => push.extend_from_slice(HEAD),
            Protocol::Resp2 if target.is_subscribed() => {
                write::array(&mut push, 3);
                write::bulk(&mut push, b"message");
                write::bulk(&mut push, CHANNEL);
            }
            // The client could not tell this from a reply.
            Protocol::Resp2 => return true,
        }
        match keys {
            ALL_KEYS => write::null(&mut push, protocol),
            keys => push.extend_from_slice(keys),
        }
        core.push_to_session(session, &push);
        true
    }

    pub(crate) fn on_redirect_lost(&mut self, core: &mut Core, client: u64) {
        let sessions: Vec<SessionId> = self.sessions.keys().copied().collect();
        for session in sessions {
            let Some(tracking) = self.tracking_mut(session) else { continue };
            if tracking.options.redirect != Some(client) || tracking.broken {
                continue;
            }
            tracking.broken = true;
            if core.sessions[session].protocol == Protocol::Resp3 {
                let mut push = Vec::new();
                write::push(&mut push, Protocol::Resp3, 2);
                write::bulk(&mut push, b"tracking-redir-broken");
                write::integer(&mut push, client as i64);
                core.push_to_session(session, &push);
            }
        }
    }
}
