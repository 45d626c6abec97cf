//! The work of a primary's leader.
//!
//! It keeps nothing for its standby. Each request says where the standby is, and the masters'
//! backlogs have the rest. So any leader can go on, and a standby that is gone costs nothing.
//!
//! - `feed` serves one stream to the standby, and `group` sends one group on it.
//! - `switchover` stops the writes when the standby asks for that.

mod feed;
mod group;
mod switchover;

use std::sync::Arc;
use std::time::Duration;

use codis_proto::meta::v1 as pb;
use codis_proto::standby::v1::Site;
use codis_proto::standby::v1::demand::Progress;
use codis_state::pairing;
use futures_util::future::join_all;
use pb::pairing::Phase;
use pb::pairing_change::Step;
use tokio::time::{sleep, timeout};

use crate::context::Context;
use crate::follower::Inspected;
use crate::{Result, Standby, peer};
pub use feed::Supplies;

/// How often a primary calls a peer that does not follow it.
const GREET_EVERY: Duration = Duration::from_secs(1);

/// How long a new standby waits for the masters to be asked.
const MASTERS_MAX: Duration = Duration::from_secs(4);

/// What a primary knows about its standby.
#[derive(Debug, Default)]
pub(crate) struct Fed {
    /// The number of the stream that is open.
    pub(crate) feed: Option<u64>,
    /// The standby's last report.
    pub(crate) progress: Option<Progress>,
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
                Ok(_) => context.seen.lock().trouble.clear(),
                Err(error) => context.set_trouble(&error),
            }
        }
        sleep(GREET_EVERY).await;
    }
}

impl Standby {
    /// Answers `Join`.
    ///
    /// # Errors
    /// This product is no primary, or has another standby, or the caller cannot load its data.
    pub async fn joined(&self, caller: &Site) -> Result<Site> {
        let state = self.context.read().await?;
        let masters = state.groups.values().filter_map(|group| group.servers.first());
        let inspect = |it: &pb::Server| {
            let address = it.address.clone();
            timeout(MASTERS_MAX, async move { Inspected::at(&self.context, &address).await })
        };
        // The standby's status shows later what a master that cannot be asked would have shown.
        for master in join_all(masters.map(inspect)).await.into_iter().flatten().flatten() {
            caller.servers.iter().try_for_each(|server| master.fits(server))?;
        }
        let advertised = caller.product.clone().unwrap_or_default().addresses;
        let addresses = if advertised.is_empty() { caller.members.clone() } else { advertised };
        let step = Step::Accept(peer::reached_at(caller, addresses));
        // Members of an older release must not get a change that they cannot read.
        self.context.try_step(step.clone()).await?;
        Ok(self.context.site(&*self.context.step(step).await?))
    }
}
