//! Stops a primary's writes for a switchover.
//!
//! Proxies get a topology that forbids writes, and a cut then shows that none is in flight. Until
//! that is recorded, the switchover is rolled back after any failure. Afterwards the product is a
//! standby, and `follower::freeze` finds its last moment.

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
use crate::follower::Inspected;
use crate::{Result, Standby, StandbyError};

/// How long the proxies may take to stop writing.
const PROXIES_MAX: Duration = Duration::from_secs(1);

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

fn unreached(state: &pb::State, tokens: &[String]) -> Result<()> {
    let proxies = tokens.iter().filter_map(|token| state.proxies.get(token));
    let proxies = Vec::from_iter(proxies.map(|proxy| proxy.proxy_addr.as_str())).join(", ");
    match tokens.is_empty() {
        true => Ok(()),
        false => Err(StandbyError::NoSwitchover(format!(
            "these proxies of the primary do not answer, and might go on writing: {proxies}. Start \
             them, or remove them with `codis-admin proxy remove`"
        ))),
    }
}

async fn stop_writes(context: &Context, state: &pb::State) -> Result<()> {
    unreached(state, &context.host.await_proxies(state.epoch, PROXIES_MAX).await?)?;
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
            let lost = state.proxies.values().filter(|it| it.presence() == pb::Presence::Lost);
            unreached(&state, &Vec::from_iter(lost.map(|proxy| proxy.token.clone())))?;
            let owners = groups_with_slots(&state);
            let masters = owners.iter().filter_map(|id| state.groups.get(id)?.servers.first());
            let masters =
                try_join_all(masters.map(|it| Inspected::at(context, &it.address))).await?;
            let (now, moment) = (context.state(), caller.moment.clone().unwrap_or_default());
            for (group, master) in owners.into_iter().zip(masters) {
                let held = history::held_at(&now, group, moment.clone());
                history::check(&now, group, &master.info.replication, &held)?;
            }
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
