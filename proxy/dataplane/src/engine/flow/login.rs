//! Chooses the connections for a request of a restricted user, or behind a confined script.
//!
//! Only scripts need those of the [user](crate::engine::core::servers::user). But a change of
//! connections waits for all earlier replies, which would cost a pipeline a round trip per script.
//! So while a script is in flight, small requests that the proxy sends unchanged follow it.

use crate::command::{Route, ids};
use crate::engine::Engine;
use crate::engine::core::servers::apart::APART_BYTES_MIN;
use crate::engine::core::{Call, Destination, Flags, Flow, Login, State, runs_script};

impl Engine {
    /// Returns `None` if the request need not wait for earlier ones.
    pub(super) fn choose_login(&mut self, call: Call<'_>) -> Option<Flow> {
        let Call { session, id, .. } = call;
        let target = &self.core.sessions[session];
        // Nothing of a transaction is sent before EXEC, which chooses for itself.
        if id == ids::MULTI || target.flags.contains(Flags::MULTI) && id != ids::RESET {
            return None;
        }
        let present = target.login();
        let is_behind_script = present != Login::Proxy && target.in_flight() > 0;
        let login = match runs_script(id) {
            // Whether this one is confined too shows when it is sent.
            true if present == Login::Confined => present,
            true => self.core.login_for_scripts(session),
            false if is_behind_script && self.may_follow(call) => present,
            false => Login::Proxy,
        };
        self.core.change_login(session, login)
    }

    /// Whether a request gets the same reply on the connections of its user, and these are ready.
    fn may_follow(&mut self, call: Call<'_>) -> bool {
        let Call { session, id, request } = call;
        let lane = self.core.sessions[session].lane();
        let has_same_reply = matches!(id.command().route, Route::Key | Route::Split(_))
            && self.core.has_same_rights_at_servers(session)
            && !(lane.is_confined && matches!(id, ids::MOVE | ids::COPY));
        if !has_same_reply || request.bytes.len() >= APART_BYTES_MIN {
            return false;
        }
        let Some(slots) = self.slots_concerned(call) else { return false };
        slots.iter().all(|slot| match self.core.route(slot, lane, false) {
            Destination::To(backend) => self.core.backends[backend].state == State::Ready,
            Destination::Nowhere(_) => false,
        })
    }
}
