//! Decides which replicas join or leave the [in-sync set](codis_state::in_sync) of a group whose
//! master has just passed its health check.

use codis_proto::meta::v1 as pb;
use codis_state::in_sync::{is_counted, may_join};
use pb::in_sync_change::Step;

use super::Inputs;

/// The next step, if any.
pub(crate) fn decide(Inputs { group, memory, facts }: Inputs<'_>) -> Option<pb::InSyncChange> {
    let pace = |server: &pb::Server| memory.master.paces.of(&server.address);
    let (counted, others): (Vec<_>, Vec<_>) =
        group.replicas.iter().partition(|it| is_counted(group.membership(&it.address)));
    // A replica that skips commands confirms writes that it lacks.
    let (staying, leaving): (Vec<_>, Vec<_>) =
        counted.into_iter().partition(|it| pace(it).keeps_up() && !it.incomplete);
    // Writes fail anyway, and go on at once when these are back.
    let is_short = staying.len() < group.minimum_acks as usize;
    let joins = |it: &&pb::Server| {
        may_join(it) && pace(it).is_close && (is_short || !pace(it).backs_off(facts.now))
    };
    let (step, servers) = match leaving.is_empty() || is_short {
        true => (Step::Join, others.into_iter().filter(joins).collect()),
        false => (Step::Leave, leaving),
    };
    (group.stores_in_sync && !servers.is_empty()).then(|| group.in_sync_change(step, servers))
}
