//! Stops a primary's writes for a switchover.
//!
//! Proxies get a topology that forbids writes, at a barrier, and a cut then shows that none is in
//! flight. Until that is recorded, the switchover is rolled back after any failure. Afterwards the
//! product is a standby, and the reconciler finds its last moment.

use std::time::Duration;

use codis_backup::capture::cut_after;
use codis_proto::meta::v1 as pb;
use codis_proto::standby::v1::Site;
use codis_raft::node::unix_ms;
use codis_state::pairing::{self, messages};
use codis_state::placement_rules::groups_with_slots;
use futures_util::future::try_join_all;
use pb::pairing::Phase;
use pb::pairing_change::Step;
use tokio::time::{sleep, timeout};

use super::feed::moment_of;
use super::{check_way_back, history};
use crate::context::Context;
use crate::{Result, Standby, StandbyError};

/// How long a switchover waits for syncs to end.
const SYNCS_MAX: Duration = Duration::from_secs(4);

/// The pause after a step that the metadata group has not taken.
const PAUSE: Duration = Duration::from_millis(100);

/// Completes or rolls back each switchover.
pub(super) async fn run(context: &Context) {
    loop {
        let state = context.until(|state| pairing::phase(state) == Phase::Yielding).await;
        let Err(error) = stop_writes(context, &state).await else { continue };
        tracing::warn!("the switchover is rolled back: {error}");
        if context.step(Step::AbortYield(error.to_string())).await.is_err() {
            sleep(PAUSE).await;
        }
    }
}

async fn stop_writes(context: &Context, state: &pb::State) -> Result<()> {
    context.servers.pass_barrier(state.epoch).await?;
    let cut = cut_after(&context.product, unix_ms() + 1).await?;
    context.step(Step::EndYield(moment_of(&cut))).await.map(drop)
}

impl Standby {
    /// Answers `StepDown`.
    ///
    /// # Errors
    /// The product stays the primary.
    pub async fn asked_to_step_down(&self, caller: &Site) -> Result<Site> {
        let context = &self.context;
        context.read().await?;
        context.hear(caller).await?;
        // Its replicas are still being synced if it has become the primary only just now.
        let is_synced = |state: &pb::State| {
            state.groups.values().flat_map(|group| &group.servers).all(|it| it.sync.is_none())
        };
        let _ = timeout(SYNCS_MAX, context.until(is_synced)).await;
        let state = context.state();
        let change = messages::asked_to_yield(&state, caller).ok_or(StandbyError::NotPrimary)?;
        if pairing::phase(&state) == Phase::Primary {
            // Whatever is known to fail must fail before any client waits.
            context.try_change(change.clone()).await?;
            let standby = context.pairing().peer.unwrap_or_default();
            check_way_back(context, caller, &standby.addresses).await?;
            let owners = groups_with_slots(&state);
            let masters = owners.iter().filter_map(|id| state.groups.get(id)?.servers.first());
            let masters = try_join_all(masters.map(|it| context.inspect(&it.address))).await?;
            let (now, moment) = (context.state(), caller.moment.clone().unwrap_or_default());
            for (group, (master, _)) in owners.into_iter().zip(masters) {
                let master = Some(&master.info.replication);
                history::check(context, &now, &moment, (group, master)).await?;
            }
            history::check_drained(context, &now, &moment, |_| false).await?;
            context.change(change).await?;
        }
        let mut standing = context.node.standing();
        let state = tokio::select! {
            state = context.until(|state| pairing::phase(state) != Phase::Yielding) => state,
            () = async { drop(standing.wait_for(|it| !it.leads).await) } => {
                return Err(StandbyError::NotLeader);
            }
        };
        match state.pairing.as_ref() {
            Some(pairing) if pairing.hands_over => Ok(context.site(&state)),
            Some(pairing) if !pairing.failure.is_empty() => {
                Err(StandbyError::NoSwitchover(pairing.failure.clone()))
            }
            _ => Err(StandbyError::NotPrimary),
        }
    }
}
