//! Keeps operators from removing servers whose old copies of moved keys are still needed.

use std::collections::BTreeMap;
use std::time::Duration;

use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_reconcile::Polled;
use codis_state::{State, server_address};
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::groups::not_fit;
use crate::server::serving::Serving;

/// How long a removal waits for evidence, which usually comes right after the handover.
const PATIENCE: Duration = Duration::from_secs(3);
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Refuses to remove a server of a drained group while the moved keys are not safe.
pub(super) async fn refuse_removal(
    serving: &Serving,
    removal: &pb::ServerRemove,
    deadline: Instant,
) -> Result<(), Status> {
    // The state refuses a bad address.
    let Ok(address) = server_address(&removal.address) else { return Ok(()) };
    let (group, until) = (removal.group, deadline.min(Instant::now() + PATIENCE));
    loop {
        let (verdicts, server) = (serving.servers.verdicts(), address.clone());
        let polled = serving.servers.polled();
        let needed = move |state: &State| {
            let servers = &state.data().groups.get(&group)?.servers;
            let is_guarded = is_drained(state.data(), group)
                && servers.iter().any(|it| it.address == server)
                && !holds_up(&server, &servers[0].address, &polled);
            let all = is_guarded.then(|| verdicts.unsafe_moves(state.data()))?;
            all.into_iter().filter(|one| one.from == group).max_by_key(|one| one.lost)
        };
        let Some(api::UnsafeMove { to, reason, lost, .. }) = serving.node.read(needed).await?
        else {
            return Ok(());
        };
        if lost || Instant::now() + LOOK_EVERY >= until {
            let owner = if to == 0 { "another group".to_owned() } else { format!("group {to}") };
            let why = format!(
                "{address} stays in group {group}, whose old copies are needed until the moved keys \
                 are safe at {owner}: {reason}. Keep it running, or accept the risk with \
                 `codis-admin group del --force`"
            );
            return Err(not_fit(serving, why));
        }
        sleep(LOOK_EVERY).await;
    }
}

/// Whether a group has no slots. Other groups keep their master anyway.
fn is_drained(data: &pb::State, group: u32) -> bool {
    data.slots.iter().all(|slot| slot.group != group)
}

/// Whether a restarted master with keys waits for its replica `server`. `status` then offers to
/// remove that replica, and no evidence about the old copies can come before.
fn holds_up(server: &str, master: &str, polled: &BTreeMap<String, Polled>) -> bool {
    let waits = |it: &Polled| {
        it.answer().is_some_and(|seen| seen.keys_of_clients() > 0) && !it.is_serving()
    };
    server != master && polled.get(master).is_some_and(waits)
}
