//! PUBLISH and SPUBLISH: sent to the master of the channel's slot.

use super::notification::Subject;
use crate::command::ids;
use crate::engine::core::servers::table::Route;
use crate::engine::core::{Call, Core, Flow, NoRoute};
use crate::slots;

/// Sends a request to the master that has the channel in argument 1. There are no keys to wait
/// for while the slot migrates. The request uses the connection of the session's database. So
/// whoever receives the message can already see what the session wrote before, in the channel's
/// slot.
pub(crate) fn publish(core: &mut Core, call: Call<'_>) -> Flow {
    let Call { session, id, request } = call;
    // A message in the form of a keyspace notification is delivered only from its key's master.
    let slot = match Subject::of(request.arg(1), request.arg(2)).filter(|_| id == ids::PUBLISH) {
        Some(Subject { database, key }) => core.routes.slot(database, key),
        None => slots::slot(request.arg(1)),
    };
    let lane = core.sessions[session].lane();
    let reason = match core.routes.slots[usize::from(slot)] {
        Route::Server { master, .. } => {
            let backend = core.backend_at(master, lane, slot);
            return core.send(call, backend);
        }
        Route::Parked => NoRoute::Parked,
        Route::Offline => NoRoute::Offline,
        Route::Moving => NoRoute::Moving,
    };
    core.no_route(session, id, slot, reason)
}
