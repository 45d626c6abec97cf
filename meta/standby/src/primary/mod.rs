//! The work of a primary's leader.
//!
//! It stores nothing about its standby. Each request says where the standby is, and the spool or
//! the masters' backlogs have the rest. So any leader can go on.
//!
//! - A `recording` reads one group into the `spool`.
//! - `feed` serves one stream to the standby, and `group` sends one recording on it.
//! - `history` keeps a group that has lost writes from taking them from the standby.
//! - `switchover` stops the writes when the standby asks for that.

mod feed;
mod group;
mod history;
mod recording;
mod spool;
mod switchover;

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::Duration;

use codis_proto::meta::v1 as pb;
use codis_proto::standby::v1::demand::Progress;
use codis_proto::standby::v1::{Capacity, Site};
use codis_reconcile::standby::shortfall;
use codis_state::pairing;
use codis_state::pairing::messages::{asked_by, cluster_of};
use futures_util::future::join_all;
use pb::pairing::Phase;
use pb::pairing_change::Step;
use tokio::time::{sleep, timeout};

use crate::context::Context;
use crate::peer::Greeted;
use crate::{Result, Standby, StandbyError, peer};
pub use feed::Supplies;
pub(crate) use recording::Recording;
pub(crate) use spool::Spool;

/// How often a primary calls a peer that does not follow it.
const GREET_EVERY: Duration = Duration::from_secs(1);

/// How long a standby's call waits for the masters, and for a call in the other direction.
const CHECKS_MAX: Duration = Duration::from_secs(4);

/// What a primary knows about its standby.
#[derive(Debug, Default)]
pub(crate) struct Fed {
    /// The number of the stream that is open.
    pub(crate) feed: Option<u64>,
    /// The standby's last report, and when it came.
    pub(crate) progress: Option<(Progress, tokio::time::Instant)>,
}

/// A term of this member as the source of one standby.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Source {
    /// The cluster id of the standby.
    standby: u64,
    pairing_id: u64,
    term: u64,
}

impl Source {
    /// Whether the product has writes for that standby.
    fn holds(self, state: &pb::State) -> bool {
        state.pairing.as_ref().is_some_and(|it| {
            let is_primary = matches!(it.phase(), Phase::Primary | Phase::Yielding);
            let has_yielded = it.phase() == Phase::Standby && it.hands_over;
            let is_peer = it.peer.as_ref().is_some_and(|peer| peer.cluster == self.standby);
            (is_primary || has_yielded) && is_peer && it.id == self.pairing_id
        })
    }

    async fn ended(self, context: &Context) {
        let mut standing = context.node.standing();
        let deposed =
            async { drop(standing.wait_for(|it| !it.leads || it.term != self.term).await) };
        tokio::select! {
            _ = context.until(|state| !self.holds(state)) => {}
            () = deposed => {}
        }
    }
}

/// It is never 0.
fn random_id() -> u64 {
    RandomState::new().hash_one(0).max(1)
}

/// Runs while the member leads a product that is no standby.
pub(crate) async fn run(context: Arc<Context>) {
    tokio::join!(keep_greeting(&context), switchover::run(&context));
}

/// Of two products that take themselves for the primary, both must learn which one stays.
async fn keep_greeting(context: &Context) {
    loop {
        let is_fed = context.seen.lock().fed.feed.is_some();
        if !is_fed && pairing::phase(&context.state()) == Phase::Primary {
            match context.greet_peer().await {
                Ok(_) => context.seen.lock().problem.clear(),
                Err(error) => context.set_problem(&error),
            }
        }
        sleep(GREET_EVERY).await;
    }
}

/// Checks that the site which calls can be called at `addresses`.
async fn check_way_back(context: &Context, caller: &Site, addresses: &[String]) -> Result<()> {
    let greeted = timeout(CHECKS_MAX, context.greet(addresses)).await;
    let error = match greeted.unwrap_or_else(|_| Err(peer::silent(&addresses.join(", ")))) {
        Ok(it) if cluster_of(&it.site) == cluster_of(caller) => return Ok(()),
        Ok(Greeted { address, .. }) => {
            StandbyError::Unreachable { address, why: "another product answers there".to_owned() }
        }
        Err(error) => error,
    };
    Err(StandbyError::NoWayBack(Box::new(error)))
}

impl Standby {
    /// Answers `Join`.
    ///
    /// # Errors
    /// This product is no primary, or has another standby, or cannot call the caller. Or that
    /// cannot load its data.
    pub async fn joined(&self, caller: &Site) -> Result<Site> {
        pairing::messages::check_release(caller).map_err(StandbyError::OldRelease)?;
        let state = self.context.read().await?;
        let advertised = caller.product.clone().unwrap_or_default().addresses;
        let addresses = if advertised.is_empty() { caller.members.clone() } else { advertised };
        let standby = peer::reached_at(caller, addresses);
        let change = asked_by(caller, Step::Accept(standby.clone()));
        self.context.try_change(change.clone()).await?;
        let masters = state.groups.values().filter_map(|group| group.servers.first());
        let inspect = |it: &pb::Server| {
            let address = it.address.clone();
            timeout(CHECKS_MAX, async move { self.context.inspect(&address).await })
        };
        let way_back = check_way_back(&self.context, caller, &standby.addresses);
        let (masters, way_back) = tokio::join!(join_all(masters.map(inspect)), way_back);
        // The standby's status shows later what a master that cannot be asked would have shown.
        for (_, master) in masters.into_iter().flatten().flatten() {
            let misfit = |it: &Capacity| Some((it.address.clone(), shortfall(it, &master)?));
            if let Some((address, why)) = caller.servers.iter().find_map(misfit) {
                return Err(StandbyError::Unfit { address, why });
            }
        }
        way_back?;
        Ok(self.context.site(&*self.context.change(change).await?))
    }
}
