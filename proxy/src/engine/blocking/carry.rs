//! Ends a blocking command early, because its slot goes to another server or a client sends CLIENT
//! UNBLOCK.
//!
//! Only the server can unblock the command without losing a reply that it is about to send. So the
//! proxy sends it CLIENT UNBLOCK on a shared connection. Either the command had already completed,
//! and its reply is on its way, or it ends with a null reply and nothing was taken. CLIENT UNBLOCK
//! may overtake the blocking command, which is on another connection. The server then reports that
//! nothing is blocked, and is asked again.

use super::{Blocked, State, Waiting};
use crate::engine::Engine;
use crate::engine::connections::answers::UNBLOCKED;
use crate::engine::connections::backend::Body;
use crate::engine::connections::in_flight::{InFlight, Kind};
use crate::engine::connections::lane::Lane;
use crate::ids::{BackendId, SessionId};
use crate::resp::write;

impl Engine {
    /// Unblocks a session at its old server if its slot goes to another server.
    pub(in crate::engine) fn carry(&mut self, session: SessionId, leaves: impl Fn(u16) -> bool) {
        let Some(blocked) = self.blocked(session) else { return };
        if !blocked.slots.iter().any(leaves) {
            return;
        }
        match &mut blocked.state {
            State::Several(_) => self.carry_several(session),
            State::Offered | State::Answered(_) => {}
            State::Asking(lease) | State::Asked(lease) => {
                let lease = *lease;
                self.offer_again(session, lease);
            }
            State::Waiting(waiting) => {
                waiting.leaves = true;
                let waiting = *waiting;
                match (self.is_sent(waiting.lease), waiting.released) {
                    (true, _) => self.ask_to_unblock(waiting),
                    (false, None) => self.offer_again(session, waiting.lease),
                    (false, Some(error)) => self.answer_released(session, error),
                }
            }
        }
    }

    /// Offers the request again so that it is sent to another server. Nothing that matters has been
    /// sent yet.
    fn offer_again(&mut self, session: SessionId, lease: BackendId) {
        if let Some(blocked) = self.blocked(session) {
            blocked.state = State::Offered;
        }
        self.abandon(lease, "its slot is moving to another server");
        self.make_resumable(session);
    }

    /// Asks the server to unblock the command on a dedicated connection.
    fn ask_to_unblock(&mut self, waiting: Waiting) {
        // If no topology names the server any more, it was already asked when that topology
        // arrived.
        let Some(server) = self.server_of(waiting.lease) else { return };
        let asked = self.backend_at(server, Lane::own(0), 0);
        if self.backends[asked].takes_requests() {
            self.push_unblock(asked, waiting);
        } else {
            self.abandon(waiting.lease, "its server does not respond");
        }
    }

    fn push_unblock(&mut self, asked: BackendId, waiting: Waiting) {
        let lease = waiting.lease;
        let Some(backend) = self.backends.get_mut(lease) else { return };
        backend.unblocks += 1;
        let client = backend.client_id.to_string();
        let mut bytes = Vec::new();
        // Also used if the client gets an error, because the proxy itself sends the error.
        write::request(&mut bytes, &[b"CLIENT", b"UNBLOCK", client.as_bytes(), b"TIMEOUT"]);
        let entry = InFlight::unblock(lease, self.now_us);
        self.push(asked, entry, Body::Copy(&bytes));
    }

    /// Handles the reply to CLIENT UNBLOCK. It was sent on connection `asked` and concerns
    /// connection `about`.
    #[cold]
    pub(in crate::engine) fn on_unblock_reply(
        &mut self,
        asked: BackendId,
        about: BackendId,
        reply: &[u8],
    ) {
        let Some(backend) = self.backends.get_mut(about) else { return };
        backend.unblocks -= 1;
        let waits = backend.in_flight.iter().any(|sent| matches!(sent.kind, Kind::Blocked { .. }));
        // The connection has not been lent to another session in the meantime.
        let Some(session) = backend.lessee.filter(|_| waits) else { return };
        let Some(blocked) = self.blocked(session) else { return };
        let State::Waiting(waiting) = blocked.state else { return };
        match reply {
            b":1\r\n" => {}
            // Use the same connection, because the server may have left the topology.
            b":0\r\n" => self.push_unblock(asked, waiting),
            _ => {
                let words = String::from_utf8_lossy(reply);
                let reason = format!("the server refused CLIENT UNBLOCK: {}", words.trim_end());
                self.fail_backend(about, &reason);
            }
        }
    }

    /// Handles the loss of the connection on which CLIENT UNBLOCK was sent. The server may still
    /// receive it. So the connection that it concerns can neither stay blocked nor be lent again.
    #[cold]
    pub(in crate::engine) fn on_unblock_lost(&mut self, about: BackendId) {
        if self.backends.contains(about) {
            self.fail_backend(about, "its server could not be told to unblock it");
        }
    }

    /// Unblocks the client with this id if it waits for keys. Returns whether it does.
    pub(in crate::engine) fn unblock_at_keys(&mut self, client: u64, error: bool) -> bool {
        let mut sessions = self.leases.sessions.iter().copied();
        let named = |session: &SessionId| {
            self.sessions.get(*session).is_some_and(|target| target.client == client)
        };
        let session = sessions.find(named);
        session.is_some_and(|session| self.release_wait(session, error))
    }

    /// Unblocks a session, with a null reply or an error. Returns whether it was blocked.
    pub(in crate::engine) fn release_wait(&mut self, session: SessionId, error: bool) -> bool {
        let Some(blocked) = self.blocked(session) else { return false };
        match &mut blocked.state {
            State::Answered(_) => return false,
            State::Several(_) => self.release_several(session, error),
            State::Waiting(waiting) => {
                waiting.released = Some(error);
                let waiting = *waiting;
                // A request that has not been sent yet may still find an element. The server is
                // asked to unblock it once it is sent.
                if self.is_sent(waiting.lease) {
                    self.ask_to_unblock(waiting);
                }
            }
            State::Offered | State::Asking(_) | State::Asked(_) => {
                self.answer_released(session, error);
            }
        }
        true
    }

    /// Replies to an unblocked request of which nothing that matters has been sent.
    fn answer_released(&mut self, session: SessionId, error: bool) {
        let reply = self.nothing(session, error);
        let Some(blocked) = self.blocked(session) else { return };
        let lease = blocked.lease();
        blocked.state = State::Answered(reply);
        if let Some(lease) = lease {
            self.abandon(lease, "the client was unblocked");
        }
        self.make_resumable(session);
    }

    /// The reply to an unblocked request.
    pub(super) fn nothing(&self, session: SessionId, error: bool) -> Vec<u8> {
        let mut reply = Vec::new();
        match error {
            true => write::error(&mut reply, UNBLOCKED),
            false => write::null_array(&mut reply, self.sessions[session].protocol),
        }
        reply
    }

    /// The requests on a dedicated connection are now being sent.
    pub(in crate::engine) fn on_wait_sent(&mut self, backend: BackendId) {
        let Some(session) = self.backends[backend].lessee else { return };
        if let Some(Blocked { state: State::Waiting(waiting), .. }) = self.blocked(session)
            && waiting.released.is_some()
            && waiting.lease == backend
        {
            let waiting = *waiting;
            self.ask_to_unblock(waiting);
        }
    }
}
