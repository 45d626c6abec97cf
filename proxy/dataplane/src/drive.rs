//! Carries out the engine's effects where there are no sockets: in unit tests, simulations,
//! fuzzers and benchmarks.
//!
//! Each of them is a world that implements [`Drive`], which says how its bytes travel. A shard does
//! the same with sockets, in `shard/effects.rs`.

use crate::engine::{Effect, Engine, Parcel};
use crate::ids::{BackendId, SessionId};
use crate::net::{Behind, Source, Token};
use crate::shard::{Connections, User};

/// A world around one or more engines. `node` is the number of an engine, for worlds with several.
/// An error ends the run, and says what is wrong.
pub trait Drive {
    /// Runs a piece of work in an engine. Returns `None` if it panicked.
    fn with_engine<T>(&mut self, node: usize, work: impl FnOnce(&mut Engine) -> T) -> Option<T>;

    /// Sees each effect before it is carried out.
    fn observe(&mut self, _node: usize, _effect: &Effect) {}

    /// Connects a backend. `on_backend_open` or `on_backend_closed` must follow.
    fn on_connect(&mut self, node: usize, backend: BackendId, address: &str) -> Result<(), String>;

    /// Closes a backend's connection. `on_backend_closed` must follow.
    fn on_close_backend(&mut self, _node: usize, backend: BackendId) -> Result<(), String> {
        Err(format!("backend {backend} is closed"))
    }

    /// Closes a client's connection. `on_client_closed` must follow.
    fn on_close_client(&mut self, _node: usize, session: SessionId) -> Result<(), String> {
        Err(format!("session {session} is closed"))
    }

    /// Stops reading from a client, or resumes it.
    fn on_pause(&mut self, _node: usize, _session: SessionId, _paused: bool) {}

    /// A request needs an answer from outside the engine. `on_answer` must follow. For CLIENT INFO,
    /// `args` is empty.
    fn on_ask(
        &mut self,
        _node: usize,
        session: SessionId,
        _sequence: u32,
        args: &[Vec<u8>],
    ) -> Result<(), String> {
        Err(format!("session {session} asks {args:?}, which nobody answers"))
    }

    /// The engine has settled on an epoch.
    fn on_settled(&mut self, _node: usize, _epoch: u64) -> Result<(), String> {
        Ok(())
    }

    /// The engine tells the control thread something, or a client of another shard.
    fn on_message(&mut self, _node: usize, message: &Effect) -> Result<(), String> {
        Err(format!("nobody expects {message:?}"))
    }

    /// Sends bytes to a client.
    fn send_to_client(&mut self, _node: usize, _session: SessionId, _bytes: &[u8]) {}

    /// Sends bytes to a server.
    fn send_to_server(&mut self, _node: usize, _backend: BackendId, _bytes: &[u8]) {}

    /// There may be output for a client. By default, all of it is sent at once.
    fn on_client_output(&mut self, node: usize, session: SessionId) {
        let take = |engine: &mut Engine| engine.take_client_output(session);
        while let Some(Some(segment)) = self.with_engine(node, take) {
            self.send_to_client(node, session, &segment);
            self.with_engine(node, |engine| {
                engine.on_client_sent(session, segment.len());
                engine.recycle(segment);
            });
        }
    }

    /// There may be output for a server. By default, all of it is sent at once.
    fn on_backend_output(&mut self, node: usize, backend: BackendId) {
        let take = |engine: &mut Engine| engine.take_backend_output(backend);
        while let Some(Some(segment)) = self.with_engine(node, take) {
            self.send_to_server(node, backend, &segment);
            self.with_engine(node, |engine| {
                engine.on_backend_sent(backend, segment.len());
                engine.recycle_backend(backend, segment);
            });
        }
    }

    /// Ends an engine's turn and carries out its effects. Returns whether there were any, as they
    /// may have caused others.
    fn carry_out(&mut self, node: usize) -> Result<bool, String> {
        self.with_engine(node, Engine::finish_turn);
        let effects = self.with_engine(node, |engine| engine.take_effects(Vec::new()));
        let effects = effects.unwrap_or_default();
        let (any, mut ended) = (!effects.is_empty(), Vec::new());
        for effect in effects {
            self.observe(node, &effect);
            match effect {
                Effect::Connect { backend, address } => self.on_connect(node, backend, &address)?,
                Effect::CloseBackend { backend } => self.on_close_backend(node, backend)?,
                Effect::CloseClient { session } => self.on_close_client(node, session)?,
                Effect::ShutDown { session } => ended.push(session),
                Effect::Pause { session } => self.on_pause(node, session, true),
                Effect::Resume { session } => self.on_pause(node, session, false),
                Effect::Ask { session, sequence, args, .. } => {
                    self.on_ask(node, session, sequence, &args)?;
                }
                Effect::ClientInfo { session, sequence, .. } => {
                    self.on_ask(node, session, sequence, &[])?;
                }
                Effect::Settled { epoch } => self.on_settled(node, epoch)?,
                // The engines of a world do not share what they know of servers.
                Effect::CheckAcks { .. }
                | Effect::Busy { .. }
                | Effect::Flush(_)
                | Effect::Short
                | Effect::Scripts { waiter: None, .. } => {}
                Effect::Scripts { waiter: Some(waiter), .. } => {
                    self.with_engine(node, |engine| engine.on_scripts_shared(waiter));
                }
                // A world has no sockets.
                Effect::LocalAddress { .. } => {}
                Effect::Surveyed { .. }
                | Effect::WritesHeld { .. }
                | Effect::Redirect { .. }
                | Effect::Monitored { .. }
                | Effect::MonitorEnded { .. } => self.on_message(node, &effect)?,
            }
        }
        // A socket that was shut down reports its end in the next turn.
        if !ended.is_empty() {
            self.with_engine(node, |engine| ended.iter().for_each(|it| engine.on_client_eof(*it)));
            self.carry_out(node)?;
        }
        Ok(any)
    }

    /// Sends the output of each connection that has some.
    fn send_output(&mut self, node: usize) {
        while let Some(Some(session)) = self.with_engine(node, Engine::next_dirty_session) {
            self.on_client_output(node, session);
        }
        while let Some(Some(backend)) = self.with_engine(node, Engine::next_dirty_backend) {
            self.on_backend_output(node, backend);
        }
    }
}

/// Gives bytes to an engine as a driver does that reads their socket directly. `send` gets the
/// bytes that are passed to another socket, and returns how many of them that socket takes.
pub fn receive_directly(
    (engine, connections): (&mut Engine, &Connections),
    user: User,
    mut bytes: &[u8],
    mut send: impl FnMut(Token, &[u8]) -> usize,
) {
    while !bytes.is_empty() {
        let mut source = Arrived { bytes, taken: bytes.len(), given: 0, send: &mut send };
        connections.readable(engine, user, &mut source);
        let (given, taken) = (source.given, source.taken);
        match (user, &bytes[given..taken]) {
            (_, []) => {}
            (User::Session(session), rest) => engine.on_client_bytes(session, rest),
            (User::Backend(backend), rest) => engine.on_backend_bytes(backend, rest),
        }
        bytes = &bytes[taken..];
    }
}

/// Bytes that wait in a socket.
struct Arrived<'a, F> {
    bytes: &'a [u8],
    /// How many are read, and how many of these the owner has taken itself.
    taken: usize,
    given: usize,
    send: &'a mut F,
}

impl<F> std::fmt::Debug for Arrived<'_, F> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} bytes", self.bytes.len())
    }
}

impl<F: FnMut(Token, &[u8]) -> usize> Source for Arrived<'_, F> {
    fn limit(&mut self, max: usize) {
        self.taken = self.taken.min(max);
    }

    fn read(&mut self, buffer: &mut Vec<u8>, max: usize) -> usize {
        assert!(max <= buffer.capacity() - buffer.len(), "the buffer has no room");
        self.limit(max);
        buffer.extend_from_slice(&self.bytes[..self.taken]);
        self.given = self.taken;
        self.given
    }

    fn pass(&mut self, to: Token, head: &[u8], max: usize) -> usize {
        self.limit(max);
        let sent = (self.send)(to, &[head, &self.bytes[..self.taken]].concat());
        self.given = sent.saturating_sub(head.len());
        sent
    }

    fn look_behind(&mut self, count: usize, _: bool) -> Behind {
        let behind = self.bytes.get(count..).filter(|behind| !behind.is_empty());
        behind.map_or(Behind::Unknown, |behind| Behind::Bytes(behind.to_vec()))
    }

    fn relay(&mut self, to: Token, Parcel { head, value, tail, unsent }: Parcel<'_>) -> usize {
        let sent = (self.send)(to, &[head, &self.bytes[..value]].concat());
        if sent > 0 {
            unsent.extend_from_slice(&self.bytes[sent.saturating_sub(head.len())..value]);
            (self.given, self.taken) = (value + tail, value + tail);
        }
        sent
    }
}
