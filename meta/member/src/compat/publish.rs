//! Publishes the leader's address in Codis's coordinator. Nothing in the metadata group reads it.

use std::time::Duration;

use codis_service::backoff::Backoff;
use tokio::time::{Instant, sleep};

use super::coordinator::{Coordinator, Entry, Held, path_of};
use super::{changes, shapes::Model};
use crate::server::serving::{Services, Serving};

/// How long the entry of a dead leader stays, unless the next one replaces it.
const LIFE: Duration = Duration::from_secs(10);

/// The pause after the first failure, and the longest one after several.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(20);

/// Keeps the entry in place whenever this member is the leader.
pub(crate) async fn publish(services: Services, coordinator: Coordinator) {
    let Ok(serving) = services.begun() else { return };
    let (mut standing, mut backoff) = (serving.node.standing(), Backoff::new(PAUSE_MIN, PAUSE_MAX));
    let mut last_failure = String::new();
    while standing.wait_for(|standing| standing.leads).await.is_ok() {
        let failure = match hold(&serving, &coordinator).await {
            Ok(mut held) => {
                tracing::info!("this member is published in {coordinator}");
                let since = Instant::now();
                let is_over = async { drop(standing.wait_for(|standing| !standing.leads).await) };
                // The next leader may have replaced the entry, so it is left to expire.
                let lost = tokio::select! {
                    reason = held.lost() => reason,
                    () = is_over => continue,
                };
                if since.elapsed() > PAUSE_MAX {
                    backoff.reset();
                }
                lost
            }
            Err(reason) => reason,
        };
        if failure != last_failure {
            tracing::warn!("this member is not published in {coordinator}: {failure}. Retrying");
        }
        last_failure = failure;
        sleep(backoff.failed()).await;
    }
}

async fn hold(serving: &Serving, coordinator: &Coordinator) -> Result<Held, String> {
    let product = &serving.about.product;
    // For a dashboard of Codis, the entry is the lock that keeps a second one from starting.
    if coordinator.dashboards(Some(product)).await?.iter().any(|it| it.members.is_empty()) {
        return Err(format!(
            "{} belongs to a dashboard of Codis 3.2: stop that, or remove its lock",
            path_of(product)
        ));
    }
    let cluster = serving.node.read_stale(|state| state.data().cluster).await;
    let model = Model::of(&serving.about, serving.node.id(), cluster.map_err(|it| it.to_string())?);
    let mut json = serde_json::to_value(model).map_err(|error| error.to_string())?;
    json["members"] = changes::members(serving).into();
    coordinator.hold(&Entry { path: path_of(product), json: format!("{json:#}") }, LIFE).await
}
