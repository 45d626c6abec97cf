//! Whether this proxy should get traffic.
//!
//! `/healthz` fails if another proxy may serve better. That suits a load balancer which uses all
//! proxies when none is healthy. `/readyz` fails only if the proxy serves nobody, for those that
//! never use a proxy which fails, such as a Kubernetes Service. `/writez` is `/healthz` for clients
//! that write: it also fails at a standby.

use super::super::replaced;
use super::super::state::{Snapshot, State};
use super::super::totals::ServerTotals;
use super::json;
use axum::extract;
use axum::http::StatusCode;
use axum::response::Response;
use codis_dataplane::stats::BackendState;
use codis_dataplane::topology::{Access, SlotState};
use serde::Serialize;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A master counts as unreached after this long without a reply.
const SILENT_MIN: Duration = Duration::from_secs(2);

/// How long all masters may be unreached, as in simultaneous failovers.
const UNREACHED_MAX: Duration = Duration::from_secs(5);

/// The page of all checks.
///
/// Offline slots and servers that are down are shown, but do not make the proxy unhealthy: another
/// proxy could not serve them better. A proxy that fails every request is unhealthy, unless that is
/// because the product's only master is down.
#[derive(Debug, Serialize)]
struct Health {
    status: &'static str,
    /// Why the proxy should get no traffic; empty if it is healthy.
    reasons: Vec<String>,
    shards: usize,
    shards_answering: usize,
    topology_epoch: u64,
    slots_offline: usize,
    slots_locked: usize,
    backends: usize,
    /// Servers without a working connection.
    backends_down: Vec<Down>,
}

/// A server without a working connection.
#[derive(Debug, Serialize)]
struct Down {
    addr: String,
    group: u32,
    role: &'static str,
    error: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Check {
    Health,
    Readiness,
    Writes,
}

/// `GET /healthz`: 200, or 503 with the reasons.
pub(super) async fn healthz(extract::State(state): extract::State<Arc<State>>) -> Response {
    page(&state, Check::Health).await
}

/// `GET /readyz`: the same, without the reasons that leave some requests working.
pub(super) async fn readyz(extract::State(state): extract::State<Arc<State>>) -> Response {
    page(&state, Check::Readiness).await
}

/// `GET /writez`: as `/healthz`, and 503 at a site that refuses writes.
pub(super) async fn writez(extract::State(state): extract::State<Arc<State>>) -> Response {
    page(&state, Check::Writes).await
}

async fn page(state: &Arc<State>, check: Check) -> Response {
    let snapshot = state.snapshot().await;
    let health = health(state, &snapshot, check).await;
    let passes = health.reasons.is_empty();
    json(if passes { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, &health)
}

/// Whether clients should connect to this proxy.
pub(crate) async fn is_healthy(state: &Arc<State>) -> bool {
    is_healthy_in(state, &state.sample().await).await
}

/// [`is_healthy`] at the time of a snapshot.
pub(crate) async fn is_healthy_in(state: &State, snapshot: &Snapshot) -> bool {
    health(state, snapshot, Check::Health).await.reasons.is_empty()
}

async fn health(state: &State, snapshot: &Snapshot, check: Check) -> Health {
    let mut reasons = Vec::new();
    if check != Check::Readiness || snapshot.shards.is_empty() {
        reasons.extend(snapshot.missing.iter().map(ToString::to_string));
    }
    if state.is_draining() {
        reasons.push("the proxy is shutting down: connect to another one".into());
    }
    if check == Check::Writes && snapshot.topology.rules.access != Access::ReadWrite {
        reasons.push("this site refuses writes: see `codis-admin standby status`".into());
    }
    let slots = &snapshot.topology.slots;
    let slots_offline = slots.iter().filter(|slot| slot.state == SlotState::Offline).count();
    if slots_offline == slots.len() {
        reasons.push("every slot is offline: each request gets an error".into());
    }
    if is_cut_off(state, snapshot) {
        reasons.push(
            "this proxy reaches none of the masters: check backend_tls, product_auth and the network"
                .into(),
        );
    }
    if is_shut_out(snapshot) {
        reasons.push(
            "the metadata group has shut this proxy out, because they cannot reach each other"
                .into(),
        );
    }
    if check != Check::Readiness {
        reasons.extend(replaced::masters(state, snapshot).await.iter().map(|master| {
            format!(
                "{master} may have been replaced: it has lost replicas, and this proxy cannot \
                 reach the metadata group"
            )
        }));
    }
    let down = snapshot.totals.servers.iter().filter(|(_, server)| {
        server.in_state(BackendState::Down) > 0 && server.in_state(BackendState::Ready) == 0
    });
    Health {
        status: if reasons.is_empty() { "ok" } else { "failing" },
        reasons,
        shards: state.shards.len(),
        shards_answering: snapshot.shards.len(),
        topology_epoch: snapshot.topology.epoch,
        slots_offline,
        slots_locked: slots.iter().filter(|slot| slot.locked).count(),
        backends: snapshot.totals.servers.len(),
        backends_down: down
            .map(|(key, server)| Down {
                addr: key.address.clone(),
                group: key.group,
                role: key.role(),
                error: server.last_error.clone(),
            })
            .collect(),
    }
}

/// The masters with slots, if none of them answers this proxy; otherwise none.
pub(crate) fn unreached_masters(snapshot: &Snapshot) -> usize {
    let topology = &snapshot.topology;
    let groups = topology.slots.iter().filter_map(|slot| slot.state.group());
    let masters: BTreeSet<&str> = groups.map(|group| &*topology.group(group).master).collect();
    let fails = |server: &ServerTotals| {
        let tries = server.in_state(BackendState::Down) + server.in_state(BackendState::Connecting);
        server.in_state(BackendState::Ready) == 0 && tries > 0 && !server.last_error.is_empty()
    };
    let servers = snapshot.totals.servers.iter().filter(|(key, it)| !key.replica && fails(it));
    let mut unreached: BTreeSet<&str> = servers.map(|(key, _)| key.address.as_str()).collect();
    // Connections to a master behind a broken network stay open for a while.
    let silences = || snapshot.shards.iter().flat_map(|shard| &shard.silences);
    let is_long = |us: u64| Duration::from_micros(us) >= SILENT_MIN;
    let is_heard = |master: &str| {
        silences().any(|it| it.address == master && (it.is_explained() || !is_long(it.unheard_us)))
    };
    let waited = silences().filter(|it| is_long(it.waited_us)).map(|it| it.address.as_str());
    unreached.extend(waited.filter(|master| !is_heard(master)));
    if masters.is_subset(&unreached) { masters.len() } else { 0 }
}

/// Whether the proxy fails every request, for another reason than one master that is down.
fn is_cut_off(state: &State, snapshot: &Snapshot) -> bool {
    let (masters, mut since) = (unreached_masters(snapshot), state.unreached.lock());
    *since = (masters > 0).then(|| since.unwrap_or_else(Instant::now));
    let is_at_fault = snapshot.link.as_ref().is_some_and(|link| link.connected && link.failing);
    since.is_some_and(|since| is_at_fault || (masters > 1 && since.elapsed() >= UNREACHED_MAX))
}

/// Whether the group has fenced this proxy: it has no connection to the group nor to any master,
/// and a master refuses it.
fn is_shut_out(snapshot: &Snapshot) -> bool {
    let cut_off = snapshot.link.as_ref().is_some_and(|link| !link.connected);
    let masters = || snapshot.totals.servers.iter().filter(|(key, _)| !key.replica);

    cut_off
        && masters().all(|(_, server)| server.in_state(BackendState::Ready) == 0)
        && masters().any(|(_, server)| server.is_fenced)
}
