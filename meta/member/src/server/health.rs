//! The standard gRPC health service, and the check behind it.

use std::time::Duration;

use codis_proto::admin::v1::admin_server::AdminServer;
use tokio::time::interval;
use tonic::server::NamedService as _;
use tonic::{Request, Response, Status};
use tonic_health::ServingStatus;
use tonic_health::pb::health_server::Health as HealthCalls;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};
use tonic_health::server::{HealthReporter, HealthService};

use super::serving::Services;
use crate::auth::Guard;

/// The services whose health is reported: the whole port, and the operators' service.
const NAMES: [&str; 2] = ["", AdminServer::<Services>::NAME];

/// How often the health is checked. Polling is cheaper than waiting for changes: the member's
/// standing changes with every log entry.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);

/// The health service. A check needs no token. A watch does, because it keeps a stream open.
pub(super) struct Health {
    service: HealthService,
    guard: Guard,
}

impl Health {
    pub(super) fn new(reporter: &HealthReporter, guard: Guard) -> Self {
        Self { service: HealthService::from_health_reporter(reporter.clone()), guard }
    }
}

#[tonic::async_trait]
impl HealthCalls for Health {
    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        self.service.check(request).await
    }

    type WatchStream = <HealthService as HealthCalls>::WatchStream;

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        self.guard.check(request.metadata())?;
        self.service.watch(request).await
    }
}

/// Why this member cannot serve, if it cannot: it is not part of the group, or knows no leader.
pub(super) fn complaint(services: &Services) -> Result<(), String> {
    let serving = services.begun().map_err(|status| status.message().to_owned())?;
    let standing = serving.node.standing();
    let standing = standing.borrow();
    if let Some(fault) = &standing.fault {
        return Err(format!("this member is not participating in the group: {fault}"));
    }
    if standing.removed {
        return Err("this member was removed from the group: stop it".to_owned());
    }
    if standing.leader == 0 {
        return Err(
            "no leader is known: an election is under way, or a majority of the members is \
                    out of reach"
                .to_owned(),
        );
    }
    Ok(())
}

/// Keeps the status of the health service up to date.
pub(super) async fn report(services: Services, reporter: HealthReporter) {
    let mut told = None;
    let mut look = interval(LOOK_INTERVAL);
    loop {
        let status = match complaint(&services) {
            Ok(()) => ServingStatus::Serving,
            Err(_) => ServingStatus::NotServing,
        };
        if told != Some(status) {
            for name in NAMES {
                reporter.set_service_status(name, status).await;
            }
            told = Some(status);
        }
        look.tick().await;
    }
}
