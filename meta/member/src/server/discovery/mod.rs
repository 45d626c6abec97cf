//! Which proxies clients should connect to. The list is available through gRPC (`FindProxies`),
//! HTTP (`GET /discovery`) and DNS ([`dns`]).
//!
//! The list contains the proxies that are online, reach the masters and are not draining. Only the
//! leader knows all that.
//! Other members ask the leader, at most once per second for all of their clients. Without a
//! leader, a member returns the last list that it received, or else the proxies in its replicated
//! state. A slightly outdated list is better than none.
//!
//! Proxies report to the leader alone which of them are draining, and where they serve TLS. A new
//! leader answers once it has heard from all of them. Until then, members keep their last list.

pub mod dns;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use codis_proto::admin::v1::{FindProxiesRequest, FoundProxies, FoundProxy};
use codis_proto::link::v1::Stats;
use codis_proto::meta::v1::{Access, Presence, Proxy};
use codis_service::address::host_port;
use codis_state::pairing;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};
use tonic::{Request, Status};

use super::forward::{self, Route};
use super::serving::{Services, Serving};

/// How long the leader may take to answer.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);

/// How long this member may take to read its state. While its disk hangs, it cannot.
const STATE_TIMEOUT: Duration = Duration::from_secs(5);

/// The proxies that clients should connect to.
async fn find(serving: &Serving) -> Result<Arc<FoundProxies>, Status> {
    serving.finder.find(ask(serving), look(serving)).await
}

async fn ask(serving: &Serving) -> Result<FoundProxies, Status> {
    match forward::route(serving, Request::new(FindProxiesRequest {}))? {
        Route::Here(_) => known(serving).await,
        Route::Leader(mut leader, request) => {
            let answer = timeout(LEADER_TIMEOUT, leader.find_proxies(request)).await;
            let late = |_| Status::deadline_exceeded("the leader did not answer in time");
            Ok(answer.map_err(late)??.into_inner())
        }
    }
}

/// The leader's list.
///
/// # Errors
/// The leader is new and has not heard from every proxy yet, or does not answer.
pub(super) async fn known(serving: &Serving) -> Result<FoundProxies, Status> {
    let term = serving.node.standing().borrow().term;
    let is_new = serving.finder.is_new(term, Instant::now());
    match look(serving).await? {
        (_, Some(token)) if is_new => Err(Status::unavailable(format!(
            "the leader has not heard from proxy {token} yet: try again"
        ))),
        (found, _) => Ok(found),
    }
}

/// The list as this member knows it, and the token of an online proxy that has not reported to it.
async fn look(serving: &Serving) -> Result<(FoundProxies, Option<String>), Status> {
    let links = Arc::clone(&serving.links);
    let look = move |state: &codis_state::State| {
        let data = state.data();
        let (mut proxies, mut silent) = (Vec::new(), None);
        for proxy in data.proxies.values().filter(|proxy| proxy.presence() == Presence::Online) {
            let (is_connected, _, stats) = links.seen_briefly(&proxy.token);
            if !is_connected || stats.is_none() {
                silent = Some(proxy.token.clone());
            }
            proxies.extend(listed(proxy, stats));
        }
        let takes_writes = Some(pairing::access(data) == Access::ReadWrite);
        (FoundProxies { product: data.product.clone(), proxies, takes_writes }, silent)
    };
    let late = |_| Status::unavailable("this member does not answer: ask another one");
    Ok(timeout(STATE_TIMEOUT, serving.node.read_stale(look)).await.map_err(late)??)
}

/// An online proxy as the list has it, with what it last reported. `None` if clients should not
/// connect to it.
fn listed(proxy: &Proxy, stats: Option<Stats>) -> Option<FoundProxy> {
    let plain = host_port(&proxy.proxy_addr).ok();
    if stats.is_none() && plain.is_none_or(|(host, _)| is_loopback(host)) {
        // It may serve other machines with TLS only, at an address that is not known yet.
        return None;
    }
    let stats = stats.unwrap_or_default();
    (!stats.draining && !stats.failing).then(|| FoundProxy {
        token: proxy.token.clone(),
        addr: proxy.proxy_addr.clone(),
        tls_addr: stats.proxy_tls_addr,
        datacenter: proxy.datacenter.clone(),
    })
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// `GET /discovery`: the list as JSON.
pub(super) async fn page(State(services): State<Services>) -> Result<Json<Value>, Unavailable> {
    let serving = services.begun().map_err(Unavailable)?;
    let found = find(&serving).await.map_err(Unavailable)?;
    let one = |proxy: &FoundProxy| {
        json!({
            "token": proxy.token,
            "addr": proxy.addr,
            "tls_addr": proxy.tls_addr,
            "datacenter": proxy.datacenter,
        })
    };
    let proxies: Vec<Value> = found.proxies.iter().map(one).collect();
    Ok(Json(
        json!({ "product": found.product, "proxies": proxies, "takes_writes": found.takes_writes }),
    ))
}

/// The list is unavailable, for the reason in the status.
pub(super) struct Unavailable(Status);

impl IntoResponse for Unavailable {
    fn into_response(self) -> Response {
        (StatusCode::SERVICE_UNAVAILABLE, format!("{}\n", self.0.message())).into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_that_may_serve_other_machines_with_tls_only_is_listed_once_it_has_reported() {
        let found = |addr: &str, stats: Option<Stats>| {
            let proxy = Proxy { proxy_addr: addr.to_owned(), ..Proxy::default() };
            listed(&proxy, stats).map(|found| found.tls_addr)
        };
        let tls = Stats { proxy_tls_addr: "10.0.0.1:2".to_owned(), ..Stats::default() };
        for local in ["127.0.0.1:1", "localhost:1", "[::1]:1", "/run/proxy.sock"] {
            assert_eq!(found(local, None), None, "{local}");
            assert_eq!(found(local, Some(tls.clone())).as_deref(), Some("10.0.0.1:2"), "{local}");
            assert_eq!(found(local, Some(Stats::default())).as_deref(), Some(""), "{local}");
        }
        assert_eq!(found("10.0.0.1:1", None).as_deref(), Some(""));
        assert_eq!(found("10.0.0.1:1", Some(Stats { draining: true, ..tls })), None);
    }
}
