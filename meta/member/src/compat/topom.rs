//! The routes of Codis's dashboard, and its JSON of the whole product, with the same keys in the
//! same order.
//!
//! Existing tools and dashboards rely on this format. The data comes from the leader; other members
//! request it from there. Keys that only made sense in Codis are present with a neutral value.

use axum::Router;
use axum::extract::{Path, State};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, put};
use codis_proto::meta::v1 as pb;
use codis_service::compat::{Failure, page, xauth};
use subtle::ConstantTimeEq;
use tonic::Status;

use super::mapped::MappedSlot;
use super::sentinels::{self, Sentinels};
use super::shapes::{Config, Model, Overview, ServerStats, Stats};
use super::{access, changes, settled};
use crate::server::serving::{Services, Serving};

pub(crate) fn routes(services: &Services) -> Router<Services> {
    Router::new()
        .route("/topom", get(overview))
        .route("/topom/model", get(model))
        .route("/topom/stats", get(stats))
        .route("/topom/slots", get(slots))
        .route("/api/topom/model", get(model))
        .route("/api/topom/xping/{xauth}", get(xping))
        .route("/api/topom/stats/{xauth}", get(stats_with_xauth))
        .route("/api/topom/slots/{xauth}", get(slots_with_xauth))
        .route("/api/topom/group/info/{addr}", get(server_info))
        .route("/api/topom/sentinels/info/{addr}", get(sentinel_info))
        .route("/api/topom/sentinels/info/{addr}/monitored", get(sentinel_masters))
        .route(
            "/api/topom/{*path}",
            put(changes::answer).fallback(crate::server::http::no_such_page),
        )
        .route_layer(from_fn_with_state(services.clone(), access::unless_off))
}

type Shared = State<Services>;
type Reply = Result<Response, Failed>;

/// The error of a call. As a response it has Codis's format.
pub(super) struct Failed(pub(super) Status);

impl<E: Into<Status>> From<E> for Failed {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for Failed {
    fn into_response(self) -> Response {
        Failure(self.0.message().to_owned()).into_response()
    }
}

async fn overview(State(services): Shared) -> Reply {
    let serving = services.begun()?;
    let stats = stats_of(&services).await?;
    let model = model_of(&serving).await?;
    let config = Config::of(&serving.about, &own_settings(&serving).await?);
    Ok(page(&Overview::new(config, model, stats)))
}

async fn model(State(services): Shared) -> Reply {
    Ok(page(&model_of(&*services.begun()?).await?))
}

async fn stats(State(services): Shared) -> Reply {
    Ok(page(&stats_of(&services).await?))
}

/// Codis's list of slots, in the form that its dashboard sent to proxies.
async fn slots(State(services): Shared) -> Reply {
    let topology = services.begun()?.node.read(|state| state.topology().clone()).await?;
    Ok(page(&MappedSlot::all(&topology)))
}

async fn xping(services: Shared, Path(xauth): Path<String>) -> Reply {
    verify(&services, &xauth)?;
    Ok(page(&"OK"))
}

async fn stats_with_xauth(services: Shared, Path(xauth): Path<String>) -> Reply {
    verify(&services, &xauth)?;
    stats(services).await
}

async fn slots_with_xauth(services: Shared, Path(xauth): Path<String>) -> Reply {
    verify(&services, &xauth)?;
    slots(services).await
}

/// `GET /api/topom/group/info/{addr}`: INFO of a server, as last seen by the leader.
async fn server_info(State(services): Shared, Path(addr): Path<String>) -> Reply {
    let status = settled::latest(&*services.begun()?).await?;
    let groups = status.groups.unwrap_or_default().groups;
    let server = groups.iter().flat_map(|group| &group.servers).find(|one| one.addr == addr);
    let server = server.ok_or_else(|| {
        Status::not_found(format!("no group has a server {addr:?}: see the list of groups"))
    })?;
    let why = match server.facts.as_ref().map(ServerStats::of) {
        Some(ServerStats { error: None, stats, .. }) => return Ok(page(&stats)),
        Some(ServerStats { error: Some(error), .. }) => error.cause,
        None => format!("{addr} has not been checked yet"),
    };
    Err(Failed(Status::unavailable(why)))
}

/// `GET /api/topom/sentinels/info/{addr}`: INFO of a sentinel.
async fn sentinel_info(State(services): Shared, Path(addr): Path<String>) -> Reply {
    Ok(page(&sentinels::look(&*services.begun()?, &addr).await?.info))
}

/// `GET /api/topom/sentinels/info/{addr}/monitored`: what a sentinel reports about the product's
/// masters.
async fn sentinel_masters(State(services): Shared, Path(addr): Path<String>) -> Reply {
    let seen = sentinels::look(&*services.begun()?, &addr).await?;
    Ok(page(&sentinels::masters(&seen)))
}

async fn model_of(serving: &Serving) -> Result<Model, Status> {
    let cluster = serving.node.read_stale(|state| state.data().cluster).await?;
    Ok(Model::of(&serving.about, serving.node.id(), cluster))
}

async fn stats_of(services: &Services) -> Result<Stats, Status> {
    let serving = services.begun()?;
    let status = settled::status(&serving).await?;
    let sentinels = Sentinels::of(services, &status).await?;
    Ok(Stats::of(&status, &own_settings(&serving).await?, sentinels))
}

/// The settings, in a state that is otherwise empty.
async fn own_settings(serving: &Serving) -> Result<pb::State, Status> {
    let look = |state: &codis_state::State| pb::State {
        settings: state.data().settings.clone(),
        ..pb::State::default()
    };
    Ok(serving.node.read_stale(look).await?)
}

/// Checks Codis's xauth, which proves that the caller knows the product's name.
pub(super) fn verify(services: &Services, given: &str) -> Result<(), Status> {
    let product = &services.begun()?.about.product;
    if xauth(&[product.as_bytes()]).as_bytes().ct_eq(given.as_bytes()).into() {
        return Ok(());
    }
    Err(Status::permission_denied("invalid xauth, please check product name & auth"))
}
