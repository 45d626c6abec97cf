//! PUBLISH and SPUBLISH: sent to the master of the channel's slot.

use crate::command::CommandId;
use crate::engine::core::Core;
use crate::engine::core::connections::session::Flow;
use crate::engine::core::routing::route::NoRoute;
use crate::engine::core::servers::table::Route;
use crate::ids::SessionId;
use crate::resp::Request;
use crate::slots;

/// Sends a request to the master that has the channel in argument 1. There are no keys to wait
/// for while the slot migrates. The request uses the connection of the session's database. So
/// whoever receives the message can already see what the session wrote before, in the channel's
/// slot.
pub(crate) fn publish(
    core: &mut Core,
    session: SessionId,
    id: CommandId,
    request: &Request<'_>,
) -> Flow {
    let slot = slots::slot(request.arg(1));
    let lane = core.sessions[session].lane();
    let reason = match core.routes.slots[usize::from(slot)] {
        Route::Server { master, .. } => {
            let backend = core.backend_at(master, lane, slot);
            return core.send(session, backend, id, request);
        }
        Route::Parked => NoRoute::Parked,
        Route::Offline => NoRoute::Offline,
        Route::Moving => NoRoute::Moving,
    };
    core.no_route(session, id, slot, reason)
}
