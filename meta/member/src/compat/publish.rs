//! Publishes the leader's address in Codis's coordinator. Nothing in the metadata group reads it.

use std::time::Duration;

use codis_raft::node::{Job, JobError, Wake};
use codis_service::backoff::Backoff;

use super::coordinator::{Coordinator, Entry, Held, path_of};
use super::{changes, shapes::Model};
use crate::server::serving::{Services, Serving};

/// How long the entry of a dead leader stays, unless the next one replaces it.
const LIFE: Duration = Duration::from_secs(10);

/// Keeps the entry in place. One pass writes it, and the next waits until it is lost.
pub(crate) struct Publish {
    services: Services,
    coordinator: Coordinator,
    held: Option<Held>,
}

#[derive(Debug, thiserror::Error)]
#[error("this member is not published in {coordinator}: {why}. Retrying")]
struct NotPublished {
    coordinator: String,
    why: String,
}

impl Publish {
    pub(crate) fn new(services: Services, coordinator: Coordinator) -> Self {
        Self { services, coordinator, held: None }
    }
}

impl Job for Publish {
    const NAME: &'static str = "coordinator";
    const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(20));

    async fn run(&mut self, _: u64) -> Result<Wake, JobError> {
        let Ok(serving) = self.services.begun() else { return Ok(Wake::ON_CHANGE) };
        // The next leader may replace the entry, so a cancelled pass leaves it to expire.
        let why = match self.held.take() {
            Some(mut held) => held.lost().await,
            None => match hold(&serving, &self.coordinator).await {
                Ok(held) => {
                    tracing::info!("this member is published in {}", self.coordinator);
                    self.held = Some(held);
                    return Ok(Wake::NOW);
                }
                Err(why) => why,
            },
        };
        Err(NotPublished { coordinator: self.coordinator.to_string(), why }.into())
    }

    async fn end_term(&mut self) {
        self.held = None;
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
