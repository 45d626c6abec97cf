//! The tasks that save the newest topology and list of proxies to disk.

use super::super::peers::about_proxies;
use super::{Received, Shared};
use crate::persisted::{DataDir, PersistedError, PersistedTopology};
use codis_proto::link::v1::Peers;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::task::spawn_blocking;
use tracing::{error, info, warn};

/// How long to wait before a failed write is retried.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Saves each new topology, and reports the persisted epoch so that it can be acknowledged.
pub(super) async fn keep(dir: Arc<DataDir>, product: String, shared: Arc<Shared>) {
    let mut received = shared.received.subscribe();
    let mut failing = String::new();
    while received.changed().await.is_ok() {
        let Some(newest) = received.borrow_and_update().clone() else { continue };
        let epoch = newest.topology.epoch;
        match write(Arc::clone(&dir), product.clone(), newest).await {
            Ok(()) => {
                shared.acks.persisted(epoch);
                if !std::mem::take(&mut failing).is_empty() {
                    info!("the topology is persisted again, at epoch {epoch}");
                }
            }
            Err(error) => {
                if failing != error {
                    error!(
                        "the topology of epoch {epoch} cannot be persisted: {error}. The proxy uses \
                         it, but slot migrations and failovers wait until it is persisted: free some \
                         space in {}, or make it writable",
                        dir.topology_path().display()
                    );
                    failing = error;
                }
                tokio::time::sleep(RETRY_PAUSE).await;
                received.mark_changed();
            }
        }
    }
}

async fn write(dir: Arc<DataDir>, product: String, newest: Received) -> Result<(), String> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let persisted = PersistedTopology {
        cluster: newest.cluster,
        product,
        persisted_unix_ms: u64::try_from(now.as_millis()).unwrap_or(u64::MAX),
        topology: Arc::unwrap_or_clone(newest.sent),
    };
    let written = spawn_blocking(move || dir.save(persisted)).await;
    written.map_err(|ended| ended.to_string())?.map_err(|error: PersistedError| error.to_string())
}

/// Saves each new list of proxies. A proxy that starts without a leader then shows the same nodes
/// as the others, instead of claiming all slots.
pub(super) async fn keep_proxies(dir: Arc<DataDir>, shared: Arc<Shared>) {
    let (mut lists, mut saved) = (shared.peers.subscribe(), Peers::default());
    lists.mark_changed();
    while lists.changed().await.is_ok() {
        let listed = lists.borrow_and_update().clone();
        let list = Peers { number: 1, ..about_proxies(listed.list) };
        if !listed.is_current || list == saved {
            continue;
        }
        saved.clone_from(&list);
        let dir = Arc::clone(&dir);
        if let Ok(Err(error)) = spawn_blocking(move || dir.save_proxies(&list)).await {
            warn!("the list of proxies cannot be persisted for a start without a leader: {error}");
        }
    }
}
