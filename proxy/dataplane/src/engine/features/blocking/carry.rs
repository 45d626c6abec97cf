//! Ends a blocking command early, because its slot goes to another server or a client sends CLIENT
//! UNBLOCK.
//!
//! Only the server can unblock the command without losing a reply that it is about to send. So the
//! proxy sends it CLIENT UNBLOCK on a shared connection. Either the command had already completed,
//! and its reply is on its way, or it ends with a null reply and nothing was taken. CLIENT UNBLOCK
//! may overtake the blocking command, which is on another connection. The server then reports that
//! nothing is blocked, and is asked again.

use super::{Blocked, Blocking, State, Waiting};
use crate::command::ids;
use crate::engine::core::connections::answers::UNBLOCKED;
use crate::engine::core::{Core, Flags, Kind, Lane};
use crate::engine::features::blocking::is_sent;
use crate::ids::{BackendId, SessionId};
use crate::resp::{encode, write};
use crate::slots::SlotSet;

impl Blocking {
    /// Unblocks sessions at their old servers, because these slots leave them.
    pub(crate) fn on_slots_leave(&mut self, core: &mut Core, leaves: &SlotSet) {
        let leaving = self
            .requests
            .iter()
            .filter(|(_, it)| it.slots.iter().any(|slot| leaves.contains(slot)));
        for session in leaving.map(|(session, _)| *session).collect::<Vec<_>>() {
            self.carry(core, session);
        }
    }

    fn carry(&mut self, core: &mut Core, session: SessionId) {
        let Some(blocked) = self.blocked(session) else { return };
        match &mut blocked.state {
            State::Several(_) => self.carry_several(core, session),
            State::Offered | State::Answered(_) => {}
            State::Asking(lease) | State::Asked(lease) => {
                let lease = *lease;
                self.offer_again(core, session, lease);
            }
            State::Waiting(waiting) => {
                waiting.leaves = true;
                let waiting = *waiting;
                match (is_sent(core, waiting.lease), waiting.released) {
                    (true, _) => ask_to_unblock(core, waiting),
                    (false, None) => self.offer_again(core, session, waiting.lease),
                    (false, Some(error)) => self.answer_released(core, session, error),
                }
            }
        }
    }

    /// Offers the request again so that it is sent to another server. Nothing that matters has been
    /// sent yet.
    fn offer_again(&mut self, core: &mut Core, session: SessionId, lease: BackendId) {
        if let Some(blocked) = self.blocked(session) {
            blocked.state = State::Offered;
        }
        core.abandon(lease, "its slot is moving to another server");
        core.make_resumable(session);
    }

    /// Handles the reply to CLIENT UNBLOCK. It was sent on connection `asked` and concerns
    /// connection `about`.
    #[cold]
    pub(crate) fn on_unblock_reply(
        &mut self,
        core: &mut Core,
        asked: BackendId,
        about: BackendId,
        reply: &[u8],
    ) {
        let Some(backend) = core.backends.get_mut(about) else { return };
        backend.lease.unblocks -= 1;
        let waits = backend.in_flight.iter().any(|sent| matches!(sent.kind, Kind::Blocked { .. }));
        // The connection has not been lent to another session in the meantime.
        let Some(session) = backend.lease.lessee.filter(|_| waits) else { return };
        let Some(blocked) = self.blocked(session) else { return };
        let State::Waiting(waiting) = blocked.state else { return };
        match reply {
            b":1\r\n" => {}
            // Use the same connection, because the server may have left the topology.
            b":0\r\n" => push_unblock(core, asked, waiting),
            _ => {
                let words = String::from_utf8_lossy(reply);
                let reason = format!("the server refused CLIENT UNBLOCK: {}", words.trim_end());
                core.fail_backend(about, &reason);
            }
        }
    }

    /// Unblocks the client with this id if it waits for keys. Returns whether it does.
    pub(crate) fn unblock_at_keys(&mut self, core: &mut Core, client: u64, error: bool) -> bool {
        let mut sessions = self.requests.keys().copied();
        let named = |session: &SessionId| {
            core.sessions.get(*session).is_some_and(|target| target.client == client)
        };
        let session = sessions.find(named);
        session.is_some_and(|session| self.release_wait(core, session, error))
    }

    /// Unblocks a session, with a null reply or an error. Returns whether it was blocked.
    pub(crate) fn release_wait(
        &mut self,
        core: &mut Core,
        session: SessionId,
        error: bool,
    ) -> bool {
        let Some(blocked) = self.blocked(session) else { return false };
        match &mut blocked.state {
            State::Answered(_) => return false,
            State::Several(_) => self.release_several(core, session, error),
            State::Waiting(waiting) => {
                waiting.released = Some(error);
                let waiting = *waiting;
                // A request that has not been sent yet may still find an element. The server is
                // asked to unblock it once it is sent.
                if is_sent(core, waiting.lease) {
                    ask_to_unblock(core, waiting);
                }
            }
            State::Offered | State::Asking(_) | State::Asked(_) => {
                self.answer_released(core, session, error);
            }
        }
        true
    }

    /// Replies to an unblocked request of which nothing that matters has been sent.
    fn answer_released(&mut self, core: &mut Core, session: SessionId, error: bool) {
        let reply = nothing(core, session, error);
        let Some(blocked) = self.blocked(session) else { return };
        let lease = blocked.lease();
        blocked.state = State::Answered(reply);
        if let Some(lease) = lease {
            core.abandon(lease, "the client was unblocked");
        }
        core.make_resumable(session);
    }

    /// The requests on a dedicated connection are now being sent.
    pub(crate) fn on_wait_sent(&mut self, core: &mut Core, backend: BackendId) {
        let Some(session) = core.backends[backend].lease.lessee else { return };
        if let Some(Blocked { state: State::Waiting(waiting), .. }) = self.blocked(session)
            && waiting.released.is_some()
            && waiting.lease == backend
        {
            let waiting = *waiting;
            ask_to_unblock(core, waiting);
        }
    }
}

/// Asks the server to unblock the command on a dedicated connection.
fn ask_to_unblock(core: &mut Core, waiting: Waiting) {
    // If no topology names the server any more, it was already asked when that topology
    // arrived.
    let Some(server) = core.server_of(waiting.lease) else { return };
    let asked = core.backend_at(server, Lane::own(0), 0);
    if core.backends[asked].takes_requests() {
        push_unblock(core, asked, waiting);
    } else {
        core.abandon(waiting.lease, "its server does not respond");
    }
}

fn push_unblock(core: &mut Core, asked: BackendId, waiting: Waiting) {
    let lease = waiting.lease;
    let Some(backend) = core.backends.get_mut(lease) else { return };
    backend.lease.unblocks += 1;
    let client = backend.client_id.to_string();
    // Also used if the client gets an error, because the proxy itself sends the error.
    let bytes = encode::request(&[b"CLIENT", b"UNBLOCK", client.as_bytes(), b"TIMEOUT"]);
    core.ask(asked, ids::CLIENT_UNBLOCK, Kind::Unblock { waiting: lease }, &bytes);
}

/// Handles the loss of the connection on which CLIENT UNBLOCK was sent. The server may still
/// receive it. So the connection that it concerns can neither stay blocked nor be lent again.
#[cold]
pub(crate) fn on_unblock_lost(core: &mut Core, about: BackendId) {
    if core.backends.contains(about) {
        core.fail_backend(about, "its server could not be told to unblock it");
    }
}

/// The reply to an unblocked request.
pub(super) fn nothing(core: &Core, session: SessionId, error: bool) -> Vec<u8> {
    let mut reply = Vec::new();
    match error {
        true if core.sessions[session].flags.contains(Flags::REVOKED) => {
            write::error(&mut reply, "NOPERM this user has lost the permissions for this command");
        }
        true => write::error(&mut reply, UNBLOCKED),
        false => write::null_array(&mut reply, core.sessions[session].protocol),
    }
    reply
}
