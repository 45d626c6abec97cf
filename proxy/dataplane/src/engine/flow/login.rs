//! Chooses the connections for a request of a restricted user.
//!
//! Only scripts need those of the [user](crate::engine::core::servers::user). But a change of
//! connections waits for all earlier replies, which would cost a pipeline a round trip per script.
//! So while a script is in flight, small requests that the proxy sends unchanged follow it.

use crate::command::{Route, ids};
use crate::engine::Engine;
use crate::engine::core::servers::apart::APART_BYTES_MIN;
use crate::engine::core::{Call, Destination, Flags, Flow, State, runs_script};

impl Engine {
    /// Returns `None` if the request need not wait for earlier ones.
    pub(super) fn choose_login(&mut self, call: Call<'_>) -> Option<Flow> {
        let Call { session, id, .. } = call;
        let target = &self.core.sessions[session];
        // Nothing of a transaction is sent before EXEC, which chooses for itself.
        if id == ids::MULTI || target.flags.contains(Flags::MULTI) && id != ids::RESET {
            return None;
        }
        let is_behind_script = target.flags.contains(Flags::AS_USER) && target.in_flight() > 0;
        let as_user = match runs_script(id) {
            true => self.core.is_restricted(session),
            false => is_behind_script && self.may_follow(call),
        };
        self.core.send_as_user(session, as_user)
    }

    /// Whether a request gets the same reply on the connections of its user, and these are ready.
    fn may_follow(&mut self, call: Call<'_>) -> bool {
        let Call { session, id, request } = call;
        let has_same_reply = matches!(id.command().route, Route::Key | Route::Split(_))
            && self.core.has_same_rights_at_servers(session);
        let lane = self.core.sessions[session].lane();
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
