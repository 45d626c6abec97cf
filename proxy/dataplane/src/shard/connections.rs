//! Maps sessions and backends to sockets, and tells the engine when a connection is closed.
//!
//! The engine asks for a connection. It is notified exactly once when the connection is closed,
//! whichever side closed it. If a connection fails on its own, the engine hears of it before the
//! socket is freed. Otherwise the engine could ask to close the failed connection and hit the next
//! one. The code here uses no sockets, so that the simulation can run it too.

use crate::engine::{Engine, Intake, Segment};
use crate::ids::{BackendId, OfBackend, OfSession, SessionId, Table};
use crate::net::{Behind, Source, Token};

/// The owner of a socket. The driver stores it as the socket's user number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum User {
    /// A client connection.
    Session(SessionId),
    /// A connection to a server.
    Backend(BackendId),
}

impl User {
    /// The session whose it is, if it is a client's.
    #[inline]
    #[must_use]
    pub fn session(self) -> Option<SessionId> {
        match self {
            Self::Session(session) => Some(session),
            Self::Backend(_) => None,
        }
    }

    /// The user number for the driver.
    #[inline]
    #[must_use]
    pub fn to_number(self) -> u64 {
        match self {
            Self::Session(session) => session.to_bits(),
            Self::Backend(backend) => backend.to_bits() | BackendId::FREE_BIT,
        }
    }

    /// The inverse of [`User::to_number`]; `None` for any other number.
    #[inline]
    #[must_use]
    pub fn of_number(number: u64) -> Option<Self> {
        if number & BackendId::FREE_BIT == 0 {
            SessionId::from_bits(number).map(Self::Session)
        } else {
            BackendId::from_bits(number).map(Self::Backend)
        }
    }
}

/// The state of the connection that the engine asked for last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Link {
    /// It is closed, and the engine has been told.
    #[default]
    None,
    /// Its server's host name is being looked up.
    Resolving,
    /// It has a socket.
    Open(Token),
}

/// The sockets of a shard's sessions and backends.
#[derive(Debug, Default)]
pub struct Connections {
    sessions: Table<OfSession, Token>,
    backends: Table<OfBackend, Link>,
}

impl Connections {
    /// The socket of a session, until it is closed.
    #[inline]
    #[must_use]
    pub fn session(&self, session: SessionId) -> Option<Token> {
        self.sessions.get(session).copied()
    }

    /// The socket of a backend, until it is closed.
    #[inline]
    #[must_use]
    pub fn backend(&self, backend: BackendId) -> Option<Token> {
        match self.backends.get(backend)? {
            Link::Open(token) => Some(*token),
            Link::None | Link::Resolving => None,
        }
    }

    /// Sets the socket of a session.
    pub fn set_session(&mut self, session: SessionId, token: Token) {
        self.sessions.insert(session, token);
    }

    /// Sets the socket of a backend, for the connection that the engine has just asked for.
    pub fn set_backend(&mut self, backend: BackendId, token: Token) {
        debug_assert_eq!(self.backend(backend), None, "a socket that nobody would close");
        self.backends.insert(backend, Link::Open(token));
    }

    /// The backend waits for its server's host name to be resolved.
    pub fn set_resolving(&mut self, backend: BackendId) {
        self.backends.insert(backend, Link::Resolving);
    }

    /// Stops waiting for a backend's host name. Returns whether the backend was waiting.
    pub fn end_resolving(&mut self, backend: BackendId) -> bool {
        let waits = self.backends.get(backend) == Some(&Link::Resolving);
        if waits {
            self.backends.remove(backend);
        }
        waits
    }

    /// Lets the engine choose where the next bytes of a connection go. Returns how many of them it
    /// has taken into its own memory.
    pub fn readable(&self, engine: &mut Engine, user: User, source: &mut dyn Source) -> usize {
        if user.session().is_some_and(|session| self.relay(engine, session, source)) {
            return 0;
        }
        let intake = match user {
            User::Session(session) => engine.client_intake(session),
            User::Backend(backend) => engine.backend_intake(backend),
        };
        match (intake, user) {
            (Intake::Few(max), _) => source.limit(max),
            (Intake::Fill { buffer, max }, User::Session(session)) => {
                let count = source.read(buffer, max);
                engine.on_client_filled(session, count);
                return count;
            }
            (Intake::Pass { session, head, max }, User::Backend(backend)) => {
                let count = self.session(session).map_or(0, |to| source.pass(to, head, max));
                engine.on_backend_passed(backend, session, count);
            }
            _ => {}
        }
        0
    }

    /// Sends a client's large write straight to its server, or waits for the rest of it. Returns
    /// whether it does either.
    fn relay(&self, engine: &mut Engine, session: SessionId, source: &mut dyn Source) -> bool {
        let Some(value) = engine.relayable(session) else { return false };
        match source.look_behind(value.bytes, value.may_wait) {
            Behind::Unknown => false,
            Behind::Awaited => true,
            Behind::Bytes(bytes) => engine.relay(session, (value.bytes, &bytes), |to, parcel| {
                self.backend(to).map_or(0, |to| source.relay(to, parcel))
            }),
        }
    }

    /// Bytes were sent.
    #[inline]
    pub fn sent(&self, engine: &mut Engine, user: User, bytes: usize, done: Option<Segment>) {
        match user {
            User::Session(session) => {
                engine.on_client_sent(session, bytes);
                if let Some(segment) = done {
                    engine.recycle(segment);
                }
            }
            User::Backend(backend) => {
                engine.on_backend_sent(backend, bytes);
                if let Some(segment) = done {
                    engine.recycle_backend(backend, segment);
                }
            }
        }
    }

    /// Reports to the engine that a connection has failed, with the reason. Returns the socket to
    /// close. A session with writes keeps its socket until they have run.
    pub fn lose(&self, engine: &mut Engine, user: User, reason: &str) -> Option<Token> {
        match user {
            User::Session(session) => {
                engine.on_client_deaf(session);
                engine.on_client_eof(session);
                self.session(session).filter(|_| !engine.is_open(session))
            }
            User::Backend(backend) => {
                engine.on_backend_lost(backend, reason);
                self.backend(backend)
            }
        }
    }

    /// The engine asks to close a backend's connection. Returns the socket to close.
    pub fn give_up(&mut self, engine: &mut Engine, backend: BackendId) -> Option<Token> {
        let socket = self.backend(backend);
        // Without a socket the engine has already been told, unless it panicked each time.
        if self.end_resolving(backend) || socket.is_none() && engine.awaits_close(backend) {
            engine.on_backend_closed(backend, "closed");
        }
        socket
    }

    /// A socket has been closed.
    pub fn closed(&mut self, engine: &mut Engine, user: User) {
        match user {
            User::Session(session) => {
                self.sessions.remove(session);
                engine.on_client_closed(session);
            }
            User::Backend(backend) => {
                self.backends.remove(backend);
                engine.on_backend_closed(backend, "closed");
            }
        }
    }

    /// The engine has restarted and knows none of the connections. Returns the sockets to close.
    pub fn abandon(&mut self) -> Vec<Token> {
        let Self { sessions, backends } = std::mem::take(self);
        let backends = backends.iter().filter_map(|(_, link)| match link {
            Link::Open(token) => Some(*token),
            Link::None | Link::Resolving => None,
        });
        sessions.iter().map(|(_, token)| *token).chain(backends).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ProxyConfig;
    use crate::engine::{Effect, Settings};
    use crate::topology::{Group, GroupIndex, Slot, SlotState, Topology};
    use std::sync::Arc;

    fn effects(engine: &mut Engine) -> Vec<Effect> {
        engine.finish_turn();
        engine.take_effects(Vec::new())
    }

    #[test]
    fn closing_a_connection_that_has_already_ended_does_not_close_the_next_one() {
        let mut engine = Engine::new(Settings::new(&ProxyConfig::default(), "token"), 0, 0, 1);
        let slot = Slot { state: SlotState::Stable(GroupIndex(0)), locked: false };
        let (id, master, replicas) = (1, Arc::from("a:1"), Vec::new());
        let groups = vec![Group {
            id,
            master,
            replicas,
            has_replicas: false,
            guarded: false,
            write_acks: Default::default(),
            own_replicas: None,
            tenure: Default::default(),
        }];
        let slots = vec![slot; crate::slots::SLOT_COUNT];
        engine.on_topology(&Arc::new(Topology {
            epoch: 1,
            groups,
            slots,
            placement: Arc::default(),
            has_plain_fences: false,
            users: Default::default(),
            rules: Default::default(),
        }));
        let mut connections = Connections::default();
        let connects = |effect: &Effect| match effect {
            Effect::Connect { backend, .. } => Some(*backend),
            _ => None,
        };
        let backend = effects(&mut engine).iter().find_map(connects).expect("it connects");
        connections.set_backend(backend, 1);
        let user = User::Backend(backend);
        assert_eq!(connections.lose(&mut engine, user, "refused"), Some(1));
        // The socket is closed in a later turn; the reconnect timer runs out as well.
        let mut now_us = 0;
        let mut asked = Vec::new();
        connections.closed(&mut engine, user);
        while !asked.iter().any(|effect| connects(effect).is_some()) {
            now_us += 1_000;
            engine.set_now(now_us);
            engine.on_tick();
            asked.extend(effects(&mut engine));
        }
        // A late effect, which refers to the previous connection.
        assert_eq!(connections.give_up(&mut engine, backend), None);
        connections.set_backend(backend, 2);
        engine.on_backend_open(backend);
        assert!(engine.take_backend_output(backend).is_some(), "the new connection is greeted");
    }
}
