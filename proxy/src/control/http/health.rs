//! `/healthz`: whether this proxy should get traffic.

use super::super::replaced;
use super::super::state::{Snapshot, State};
use super::json;
use crate::stats::BackendState;
use crate::topology::SlotState;
use axum::extract;
use axum::http::StatusCode;
use axum::response::Response;
use serde::Serialize;
use std::sync::Arc;

/// The `/healthz` page.
///
/// Offline slots and servers that are down are shown, but do not make the proxy unhealthy: another
/// proxy could not serve them better. A proxy with every slot offline is unhealthy. It may not have
/// received its topology yet, and other proxies may have.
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

/// `GET /healthz`: 200, or 503 with the reasons.
pub(super) async fn healthz(extract::State(state): extract::State<Arc<State>>) -> Response {
    let snapshot = state.snapshot().await;
    let health = health(&state, &snapshot).await;
    let healthy = health.reasons.is_empty();
    json(if healthy { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, &health)
}

/// Whether clients should connect to this proxy.
pub(crate) async fn is_healthy(state: &Arc<State>) -> bool {
    health(state, &state.sample().await).await.reasons.is_empty()
}

async fn health(state: &State, snapshot: &Snapshot) -> Health {
    let mut reasons: Vec<String> = snapshot.missing.iter().map(ToString::to_string).collect();
    if state.is_draining() {
        reasons.push("the proxy is shutting down: connect to another one".into());
    }
    let slots = &snapshot.topology.slots;
    let slots_offline = slots.iter().filter(|slot| slot.state == SlotState::Offline).count();
    if slots_offline == slots.len() {
        reasons.push("every slot is offline: each request gets an error".into());
    }
    if is_shut_out(snapshot) {
        reasons.push(
            "the metadata group has shut this proxy out, because they cannot reach each other"
                .into(),
        );
    }
    reasons.extend(replaced::masters(state, snapshot).await.iter().map(|master| {
        format!(
            "{master} may have been replaced: it has lost replicas, and this proxy cannot reach \
             the metadata group"
        )
    }));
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

/// Whether the group has fenced this proxy: it has no connection to the group nor to any master,
/// and a master refuses it.
fn is_shut_out(snapshot: &Snapshot) -> bool {
    let cut_off = snapshot.link.as_ref().is_some_and(|link| !link.connected);
    let masters = || snapshot.totals.servers.iter().filter(|(key, _)| !key.replica);

    cut_off
        && masters().all(|(_, server)| server.in_state(BackendState::Ready) == 0)
        && masters().any(|(_, server)| server.is_fenced)
}
