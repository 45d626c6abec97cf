//! Performs the engine's effects.

use super::{Shard, User, options};
use crate::clients;
use crate::engine::Effect;
use crate::ids::{BackendId, SessionId};
use crate::messages::{Ask, ControlMessage};
use crate::net::Token;
use crate::net::uring::is_unacknowledged;
use crate::resp::write;
use std::time::Duration;

/// How long a client may take to read its last replies. Then its connection is closed, even if the
/// client is still sending.
const LINGER: Duration = Duration::from_secs(1);

impl Shard {
    /// Closes a session's connection once the client has had time to read its replies. It is closed
    /// at once if the client has nothing to read or misbehaved.
    fn close_client(&mut self, session: SessionId) {
        let Some(token) = self.connections.session(session) else { return };
        let until = self.now_us + LINGER.as_micros() as u64;
        if !self.engine.closes_in_order(session) {
            self.sockets.close(token);
        } else if self.sockets.finish(token, until) {
            self.lingering.push_back((until, token));
        }
    }

    /// Performs the engine's effects, and returns whether there were any.
    pub(super) fn carry_out(&mut self) -> bool {
        let emptied = std::mem::take(&mut self.effects);
        let mut effects =
            self.engine.run(None, |engine| engine.take_effects(emptied)).unwrap_or_default();
        let any = !effects.is_empty();
        for effect in effects.drain(..) {
            match effect {
                // The engine may have restarted since. It then has new ids.
                Effect::Connect { backend, .. } if !self.engine.has_backend(backend) => {}
                Effect::ClientInfo { session, .. } if !self.engine.has_session(session) => {}
                Effect::Connect { backend, address } => self.connect(backend, &address),
                Effect::CloseBackend { backend } => self.close_backend(backend),
                Effect::LocalAddress { backend } => {
                    let token = self.connections.backend(backend);
                    let socket = token.and_then(|token| self.sockets.descriptor(token));
                    if let Some(address) = socket.and_then(options::local_address) {
                        self.work(None, |engine| engine.on_local_address(backend, address));
                    }
                }
                Effect::CheckAcks { backend } => self.check_acks(backend),
                Effect::CloseClient { session } => self.close_client(session),
                Effect::ShutDown { session } => {
                    let token = self.connections.session(session);
                    if let Some(socket) = token.and_then(|token| self.sockets.descriptor(token)) {
                        // It fails only if the connection has ended, which the driver reports.
                        let _ = rustix::net::shutdown(socket, rustix::net::Shutdown::Both);
                    }
                }
                Effect::Pause { session } => {
                    if let Some(token) = self.connections.session(session) {
                        self.sockets.pause(token);
                    }
                }
                Effect::Resume { session } => {
                    if let Some(token) = self.connections.session(session) {
                        self.sockets.resume(token);
                    }
                }
                Effect::Busy { address } => self.tell(ControlMessage::Busy(address)),
                Effect::Short => self.tell(ControlMessage::Short),
                Effect::Flush(flush) => self.tell(ControlMessage::Flush(flush)),
                Effect::Scripts { news, waiter } => {
                    self.tell(ControlMessage::Scripts { shard: self.number, news, waiter });
                }
                Effect::WritesHeld { cut } => {
                    // An error means that nobody waits any more.
                    let _ = self.cut.take_if(|it| it.0 == cut).map(|(_, held)| held.send(()));
                }
                Effect::Settled { epoch } => {
                    self.tell(ControlMessage::Settled { shard: self.number, epoch });
                }
                Effect::Monitored { lines } => {
                    if let Some(lines) = self.monitored.send(lines) {
                        self.tell(ControlMessage::Monitored { shard: self.number, lines });
                    }
                }
                Effect::ClientInfo { session, sequence, protocol } => {
                    let mut info = self.engine.client_info(session);
                    self.describe(session, &mut info);
                    let mut reply = Vec::new();
                    let line = format!("{}\n", clients::line(&info));
                    write::verbatim(&mut reply, protocol, line.as_bytes());
                    self.work(Some(session), |engine| engine.on_answer(session, sequence, &reply));
                }
                Effect::Surveyed { survey, master, reply } => {
                    if let Some(asker) = self.askers.get(&survey) {
                        // An error means that it no longer waits.
                        let _ = asker.send((master, reply));
                    }
                }
                Effect::Redirect { client, keys } => {
                    self.tell(ControlMessage::Redirect { shard: self.number, client, keys });
                }
                Effect::MonitorEnded { client } => {
                    self.tell(ControlMessage::MonitorEnded { client });
                }
                Effect::Ask { user, session, client, sequence, question, args, protocol } => {
                    let shard = self.number;
                    let ask =
                        Ask { user, shard, session, client, sequence, question, args, protocol };
                    self.tell(ControlMessage::Ask(ask));
                }
            }
        }
        self.effects = effects;
        any
    }

    fn connect(&mut self, backend: BackendId, address: &str) {
        match options::parse(address) {
            Some(address) => self.connect_to(backend, address),
            None => {
                self.connections.set_resolving(backend);
                let address = address.to_string();
                self.tell(ControlMessage::Resolve { shard: self.number, backend, address });
            }
        }
    }

    pub(super) fn connect_to(&mut self, backend: BackendId, address: socket2::SockAddr) {
        match self.dial(backend, address) {
            Ok(token) => self.connections.set_backend(backend, token),
            Err(reason) => self.insist(|engine| engine.on_backend_closed(backend, &reason)),
        }
    }

    /// Starts a connection to a server, with TLS if the proxy uses it for servers.
    fn dial(&mut self, backend: BackendId, address: socket2::SockAddr) -> Result<Token, String> {
        let socket = options::socket(&address, self.probes)
            .map_err(|error| format!("cannot make a socket: {error}"))?;
        let user = User::Backend(backend).to_number();
        let tls = self.tls.servers.as_ref().filter(|_| !address.is_unix());
        let Some(dialing) = tls else { return Ok(self.sockets.connect(socket, address, user)) };
        let name = dialing.name_of(self.engine.backend_address(backend).unwrap_or_default())?;
        self.sockets
            .connect_encrypted((socket, address), user, &dialing.config, name)
            .map_err(|error| format!("TLS: {error}"))
    }

    fn check_acks(&mut self, backend: BackendId) {
        let limit = self.probes.unacknowledged_request_max;
        let socket = self.connections.backend(backend).and_then(|it| self.sockets.descriptor(it));
        if socket.is_some_and(|socket| is_unacknowledged(socket, limit)) {
            self.work(None, |engine| engine.on_unacknowledged(backend));
        }
    }

    fn close_backend(&mut self, backend: BackendId) {
        let Self { engine, connections, .. } = self;
        let given_up = engine.insist(|engine| connections.give_up(engine, backend));
        given_up.flatten().into_iter().for_each(|token| self.sockets.close(token));
        self.after_fault();
    }
}
