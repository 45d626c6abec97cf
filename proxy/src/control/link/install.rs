//! The task that applies the newest topology.

use super::Received;
use crate::control::state::State;
use std::sync::Arc;
use tokio::sync::watch;
use tracing::info;

/// Installs each new topology on every shard.
pub(super) async fn install(state: Arc<State>, mut received: watch::Receiver<Option<Received>>) {
    // Also take the one received before there were shards.
    received.mark_changed();
    while received.changed().await.is_ok() {
        let newest = received.borrow_and_update().clone();
        let Some(Received { topology, .. }) = newest else { continue };
        if topology.epoch > state.topology().epoch {
            info!("applying the topology of epoch {}", topology.epoch);
            state.install_topology(topology);
        }
    }
}
