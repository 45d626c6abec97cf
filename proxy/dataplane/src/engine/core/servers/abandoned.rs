//! Connections that were lost with writes in flight.
//!
//! The clients get errors and go on. But the writes may still be in the network, in a relay or in
//! the server's buffers, and would overwrite newer ones if they arrived. Resetting the socket only
//! drops what this machine holds. So the proxy kills such a connection on the server, and all
//! writes of the shard for that server wait until the server has confirmed it.
//!
//! The handshake asks the server for the connection's id and address. The kill names both, because
//! a restarted server reuses ids. Servers before 6.2 do not report them. There the kill names the
//! socket's local address, which matches nothing behind address translation.
//!
//! A unix socket needs no kill: the server notices its end when it next replies. That does not hold
//! if a relay, such as a TLS tunnel, is in front of the server's unix socket. All clients have the
//! same address there, so after a restart the kill may hit another one.

use crate::command::{ids, may_write};
use crate::engine::core::{Core, Flow, InFlight, Kind, Lane, Role, State};
use crate::engine::effect::Effect;
use crate::ids::{BackendId, SessionId};
use crate::resp::{encode, read, write};
use codis_conventions::info;
use codis_conventions::server_errors::Condition;
use std::net::SocketAddr;

/// The pause after a server was too busy for a kill, in microseconds.
const RETRY_US: u64 = 100_000;

/// The lost connections that may still deliver writes to a master. There are at most as many as the
/// shard had open, because no write is sent while there is one.
#[derive(Debug, Default)]
pub(crate) struct Abandoned {
    kills: Vec<Kill>,
    /// The server's temporary error for a kill, and when to try again.
    refusal: Option<(String, u64)>,
}

#[derive(Debug)]
struct Kill {
    request: Vec<u8>,
    /// The connection on which it is in flight.
    sent_on: Option<BackendId>,
}

impl Abandoned {
    pub(crate) fn is_empty(&self) -> bool {
        self.kills.is_empty()
    }
}

/// The request that kills the connection described by a reply to CLIENT INFO.
fn kill_request(reply: &[u8]) -> Option<Vec<u8>> {
    // In RESP3 the text starts with its format.
    let line = str::from_utf8(reply).ok()?.lines().nth(1)?.trim_start_matches("txt:");
    let (id, address) = (info::client_field(line, "id")?, info::client_field(line, "addr")?);
    let mut request = Vec::new();
    let words = ["CLIENT", "KILL", "ID", id, "ADDR", address];
    write::request(&mut request, &words.map(str::as_bytes));
    Some(request)
}

impl Core {
    /// Handles the handshake's reply to CLIENT INFO.
    pub(super) fn on_identity(&mut self, backend: BackendId, reply: &[u8]) {
        let target = &mut self.backends[backend];
        target.kill = kill_request(reply).filter(|_| !target.address.starts_with('/'));
        if reply.starts_with(b"-") {
            self.effects.push(Effect::LocalAddress { backend });
        }
    }

    pub(crate) fn on_local_address(&mut self, backend: BackendId, address: SocketAddr) {
        let Some(target) = self.backends.get_mut(backend) else { return };
        let request =
            encode::request(&[b"CLIENT", b"KILL", b"ADDR", address.to_string().as_bytes()]);
        target.kill = Some(request);
    }

    /// The index of a connection's server, if that is a master. Retired connections have none of
    /// their own.
    pub(super) fn master_of(&self, backend: BackendId) -> Option<usize> {
        let address = &self.backends[backend].address;
        self.routes.servers.iter().position(|server| !server.replica && server.address == *address)
    }

    /// Remembers a connection that is being lost, if it may still deliver a write.
    pub(super) fn note_abandoned(&mut self, backend: BackendId, was_ready: bool) {
        let request = self.backends[backend].kill.take();
        let Some(server) = self.master_of(backend).filter(|_| was_ready) else { return };
        let target = &self.backends[backend];
        // Clients often leave while they are blocked. They have no next write.
        let has_left = |entry: &InFlight| {
            target.role == Role::Dedicated && entry.session().is_some_and(|id| !self.is_open(id))
        };
        let writes = target.role != Role::Waiter
            && target.in_flight.iter().any(|entry| may_write(entry.command) && !has_left(entry));
        let abandoned = &mut self.routes.servers[server].health.abandoned;
        for kill in &mut abandoned.kills {
            kill.sent_on.take_if(|sent_on| *sent_on == backend);
        }
        if let Some(request) = request.filter(|_| writes) {
            abandoned.kills.push(Kill { request, sent_on: None });
            if abandoned.kills.len() == 1 {
                self.mark_sessions();
            }
        }
        self.send_kills(server);
    }

    /// Sends the kills that were waiting for a connection to this one's server.
    pub(super) fn kill_abandoned(&mut self, ready: BackendId) {
        if let Some(server) = self.master_of(ready) {
            self.send_kills(server);
        }
    }

    /// Sends the kills that are not in flight, if a connection can take them.
    fn send_kills(&mut self, server: usize) {
        let target = &self.routes.servers[server];
        if target.health.abandoned.is_empty() {
            return;
        }
        let fits = |backend: &BackendId| {
            self.backends.get(*backend).is_some_and(|other| {
                (other.role, other.state, other.user) == (Role::Shared, State::Ready, 0)
                    && !other.runs_on
                    && !other.retired
            })
        };
        let Some(backend) = target.shared().find(fits) else { return };
        let kills = self.routes.servers[server].health.abandoned.kills.iter_mut();
        let unsent = kills.filter(|kill| kill.sent_on.is_none()).map(|kill| {
            kill.sent_on = Some(backend);
            kill.request.clone()
        });
        for request in unsent.collect::<Vec<_>>() {
            self.ask(backend, ids::CLIENT_KILL, Kind::Swallow, &request);
        }
    }

    /// Handles the reply to a kill.
    pub(super) fn on_killed(&mut self, backend: BackendId, reply: &[u8]) {
        self.wake_waiters(backend);
        let Some(server) = self.master_of(backend) else { return };
        let abandoned = &mut self.routes.servers[server].health.abandoned;
        let is_answered = |kill: &Kill| kill.sent_on == Some(backend);
        let Some(place) = abandoned.kills.iter().position(is_answered) else { return };
        match read::error(reply).map(String::from_utf8_lossy) {
            Some(error)
                if matches!(Condition::of(&*error), Some(Condition::Busy | Condition::Loading)) =>
            {
                // Replies are matched by their order, so it moves behind those in flight.
                let kill = Kill { sent_on: None, ..abandoned.kills.remove(place) };
                abandoned.kills.push(kill);
                abandoned.refusal = Some((error.into_owned(), self.now_us + RETRY_US));
                return;
            }
            Some(error) => tracing::warn!(
                shard = self.shard,
                backend = %self.backends[backend].address,
                %error,
                "cannot kill a lost connection on its server, so its writes may still run: allow \
                 CLIENT KILL there"
            ),
            None => {}
        }
        abandoned.kills.remove(place);
        abandoned.refusal = None;
        if abandoned.is_empty() {
            self.mark_sessions();
            self.wake_parked();
        }
    }

    /// Makes a write wait until a master's lost connections are dead. Returns the error text if the
    /// master cannot be asked.
    pub(crate) fn await_kills(&mut self, session: SessionId, server: u16) -> Result<Flow, String> {
        let index = usize::from(server);
        if let Some((error, until_us)) = &self.routes.servers[index].health.abandoned.refusal
            && self.now_us < *until_us
        {
            return Err(error.clone());
        }
        self.send_kills(index);
        let kills = &self.routes.servers[index].health.abandoned.kills;
        if let Some(backend) = kills.iter().find_map(|kill| kill.sent_on) {
            return Ok(self.wait_for(session, backend));
        }
        let backend = self.backend_at(server, Lane::own(0), 0);
        if self.backends[backend].state == State::Idle {
            self.connect(backend);
        }
        // The first attempt to reconnect comes at once, and usually succeeds.
        let target = &self.backends[backend];
        let is_silent = self.routes.servers[index].health.silence.is_some();
        if target.takes_requests() || target.attempts == 1 && !is_silent {
            return Ok(self.wait_for(session, backend));
        }
        self.await_failover(session, backend).ok_or_else(|| self.down_text(backend))
    }
}
