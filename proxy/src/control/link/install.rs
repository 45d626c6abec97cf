//! The task that tells the shards what the link knows: the newest topology, and whether a newer one
//! could have been missed.

use super::{Received, Shared, held};
use crate::control::state::State;
use codis_dataplane::messages::ShardMessage;
use codis_proto::link::v1::Shares;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use tracing::{info, warn};

/// The proxy counts as cut off after this long without a stream. An election takes less.
const CUT_OFF_AFTER: Duration = Duration::from_secs(4);

/// Installs each new topology on every shard, and tells them when the proxy is cut off.
pub(super) async fn install(state: Arc<State>, shared: Arc<Shared>) {
    let (mut received, mut status) = (shared.received.subscribe(), shared.status.subscribe());
    let (mut lost_at, mut was_cut_off) = (None, false);
    let mut held_since = state.topology().holds_requests().then(Instant::now);
    loop {
        // A stream brings its topology before it counts as connected. Shards get them in the same
        // order, so they do not return to a replaced master in between.
        let is_connected = status.borrow_and_update().connected;
        let newest = received.borrow_and_update().clone();
        if let Some(Received { topology, .. }) = newest
            // A new product is at epoch 0, as a proxy without a topology is.
            && (topology.epoch > state.topology().epoch || !state.topology().users.are_known())
        {
            let epoch = state.topology().epoch;
            if let Some(since) = held_since
                && held::is_overtaken(&shared, epoch, since).await
            {
                warn!(
                    "the topology after epoch {epoch} has arrived late: the held writes of closed \
                     clients fail, because their retries may have run at other proxies"
                );
                state.shards.tell_all(|| ShardMessage::Overtaken);
            }
            held_since = topology.holds_requests().then(|| held_since.unwrap_or_else(Instant::now));
            info!("applying the topology of epoch {}", topology.epoch);
            state.install_topology(topology);
        }
        let now = Instant::now();
        lost_at = (!is_connected).then(|| lost_at.unwrap_or(now));
        let due = lost_at.unwrap_or(now) + CUT_OFF_AFTER;
        let is_cut_off = now >= due;
        if std::mem::replace(&mut was_cut_off, is_cut_off) != is_cut_off {
            state.shards.tell_all(|| ShardMessage::CutOff(is_cut_off));
            if is_cut_off {
                // Clients may have moved since the last division, so it takes equal shares.
                shared.shares.send_replace(Shares::default());
            }
        }
        let changed = tokio::select! {
            changed = received.changed() => changed,
            changed = status.changed() => changed,
            () = sleep_until(due), if !is_connected && !is_cut_off => Ok(()),
        };
        if changed.is_err() {
            return;
        }
    }
}
