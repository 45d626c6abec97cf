//! The routes of Codis's dashboard, and its JSON of the whole product, with the same keys in the
//! same order.
//!
//! Existing tools and dashboards rely on this format. The data comes from the leader; other members
//! request it from there. Keys that only made sense in Codis are present with a neutral value.

use axum::Router;
use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, put};
use codis_proto::meta::v1 as pb;
use serde::Serialize;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;
use tonic::Status;

use super::mapped::MappedSlot;
use super::sentinels::{self, Sentinels};
use super::shapes::{Config, Model, Overview, RemoteError, ServerStats, Stats};
use super::{access, changes, settled};
use crate::server::serving::{Services, Serving};

/// Codis's HTTP status for errors, which its clients check.
const STATUS_ERROR: u16 = 800;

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

async fn overview(State(services): Shared) -> Response {
    answer(async {
        let serving = services.begun()?;
        let stats = stats_of(&services).await?;
        let cluster = serving.node.read_stale(|state| state.data().cluster).await?;
        let model = Model::of(&serving.about, serving.node.id(), cluster);
        let config = Config::of(&serving.about, &own_settings(&serving).await?);
        Ok(Overview::new(config, model, stats))
    })
    .await
}

async fn model(State(services): Shared) -> Response {
    answer(async {
        let serving = services.begun()?;
        let cluster = serving.node.read_stale(|state| state.data().cluster).await?;
        Ok(Model::of(&serving.about, serving.node.id(), cluster))
    })
    .await
}

async fn stats(State(services): Shared) -> Response {
    answer(stats_of(&services)).await
}

async fn slots(State(services): Shared) -> Response {
    answer(slots_of(&services)).await
}

async fn xping(State(services): Shared, Path(xauth): Path<String>) -> Response {
    answer(async {
        verify(&services, &xauth)?;
        Ok("OK")
    })
    .await
}

async fn stats_with_xauth(State(services): Shared, Path(xauth): Path<String>) -> Response {
    answer(async {
        verify(&services, &xauth)?;
        stats_of(&services).await
    })
    .await
}

async fn slots_with_xauth(State(services): Shared, Path(xauth): Path<String>) -> Response {
    answer(async {
        verify(&services, &xauth)?;
        slots_of(&services).await
    })
    .await
}

/// `GET /api/topom/group/info/{addr}`: INFO of a server, as last seen by the leader.
async fn server_info(State(services): Shared, Path(addr): Path<String>) -> Response {
    answer(async {
        let status = settled::latest(&*services.begun()?).await?;
        let groups = status.groups.unwrap_or_default().groups;
        let server = groups.iter().flat_map(|group| &group.servers).find(|one| one.addr == addr);
        let server = server.ok_or_else(|| {
            Status::not_found(format!("no group has a server {addr:?}: see the list of groups"))
        })?;
        match server.facts.as_ref().map(ServerStats::of) {
            Some(ServerStats { error: None, stats, .. }) => Ok(stats),
            Some(ServerStats { error: Some(error), .. }) => Err(Status::unavailable(error.cause)),
            None => Err(Status::unavailable(format!("{addr} has not been checked yet"))),
        }
    })
    .await
}

/// `GET /api/topom/sentinels/info/{addr}`: INFO of a sentinel.
async fn sentinel_info(State(services): Shared, Path(addr): Path<String>) -> Response {
    answer(async { Ok(sentinels::look(&*services.begun()?, &addr).await?.info) }).await
}

/// `GET /api/topom/sentinels/info/{addr}/monitored`: what a sentinel reports about the product's
/// masters.
async fn sentinel_masters(State(services): Shared, Path(addr): Path<String>) -> Response {
    answer(async { Ok(sentinels::masters(&sentinels::look(&*services.begun()?, &addr).await?)) })
        .await
}

async fn stats_of(services: &Services) -> Result<Stats, Status> {
    let serving = services.begun()?;
    let status = settled::status(&serving).await?;
    let sentinels = Sentinels::of(services, &status).await?;
    Ok(Stats::of(&status, &own_settings(&serving).await?, sentinels))
}

/// Codis's list of slots, in the form that its dashboard sent to proxies.
async fn slots_of(services: &Services) -> Result<Vec<MappedSlot>, Status> {
    let serving = services.begun()?;
    let topology = serving.node.read(|state| state.topology().clone()).await?;
    Ok(MappedSlot::all(&topology))
}

/// The settings, in a state that is otherwise empty.
async fn own_settings(serving: &Serving) -> Result<pb::State, Status> {
    let look = |state: &codis_state::State| pb::State {
        settings: state.data().settings.clone(),
        ..pb::State::default()
    };
    Ok(serving.node.read_stale(look).await?)
}

/// A page as pretty-printed JSON, or an error in Codis's format.
async fn answer<T: Serialize>(page: impl Future<Output = Result<T, Status>>) -> Response {
    answered(page.await)
}

pub(super) fn answered<T: Serialize>(page: Result<T, Status>) -> Response {
    match page {
        Ok(page) => json(StatusCode::OK, &page),
        Err(status) => failure(status.message()),
    }
}

/// An error in Codis's format.
pub(super) fn failure(cause: &str) -> Response {
    let code = StatusCode::from_u16(STATUS_ERROR).unwrap_or(StatusCode::BAD_GATEWAY);
    json(code, &RemoteError::new(cause))
}

fn json(status: StatusCode, page: &impl Serialize) -> Response {
    match serde_json::to_string_pretty(page) {
        Ok(text) => {
            (status, [(header::CONTENT_TYPE, "application/json; charset=utf-8")], text + "\n")
                .into_response()
        }
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

/// Checks Codis's xauth, which proves that the caller knows the product's name.
pub(super) fn verify(services: &Services, given: &str) -> Result<(), Status> {
    let product = &services.begun()?.about.product;
    if xauth(&[product.as_bytes()]).as_bytes().ct_eq(given.as_bytes()).into() {
        return Ok(());
    }
    Err(Status::permission_denied("invalid xauth, please check product name & auth"))
}

/// Codis's xauth: a hash that proves knowledge of some values. For a dashboard that is the
/// product's name; for a proxy also the password and the proxy's token.
pub(super) fn xauth(known: &[&[u8]]) -> String {
    let mut hash = Sha256::new_with_prefix("Codis-XAuth");
    for part in known {
        hash.update([b"-[", *part, b"]"].concat());
    }
    hash.finalize()[..16].iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_xauth_is_the_first_half_of_a_hash_over_the_known_segments() {
        // printf 'Codis-XAuth-[codis-demo]' | sha256sum | cut -c1-32
        assert_eq!(xauth(&[b"codis-demo"]), "95b62887719520f17e312eaa76d28f2b");
        // printf 'Codis-XAuth-[codis-demo]-[secret]-[token]' | sha256sum | cut -c1-32
        let of_proxy = xauth(&[b"codis-demo", b"secret", b"token"]);
        assert_eq!(of_proxy, "50debcc96c30473b86fc626959d13cb8");
    }
}
