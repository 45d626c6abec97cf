//! PUBLISH and SPUBLISH: sent to the master of the channel's slot.

use crate::command::CommandId;
use crate::engine::Engine;
use crate::engine::connections::session::Flow;
use crate::engine::routing::route::NoRoute;
use crate::engine::servers::table::Route;
use crate::ids::SessionId;
use crate::resp::Request;
use crate::slots;

impl Engine {
    /// Sends a request to the master that has the channel in argument 1. There are no keys to wait
    /// for while the slot migrates. The request uses the connection of the session's database. So
    /// whoever receives the message can already see what the session wrote before, in the channel's
    /// slot.
    pub(in crate::engine) fn publish(
        &mut self,
        session: SessionId,
        id: CommandId,
        request: &Request<'_>,
    ) -> Flow {
        let slot = slots::slot(request.arg(1));
        let lane = self.sessions[session].lane();
        let reason = match self.routes.slots[usize::from(slot)] {
            Route::Server { master, .. } => {
                let backend = self.backend_at(master, lane, slot);
                return self.send(session, backend, id, request);
            }
            Route::Parked => NoRoute::Parked,
            Route::Offline => NoRoute::Offline,
            Route::Moving => NoRoute::Moving,
        };
        self.no_route(session, id, slot, reason)
    }
}
