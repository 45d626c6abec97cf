//! The admin pages: a small HTTP/1.1 server at `admin_addr`.
//!
//! [`api`] has Codis's JSON pages and API calls. [`health`] is the check for load balancers.
//! [`metrics`] is the page for Prometheus, written by [`exposition`]. Pages only read. Calls that
//! change something need an `xauth`, which only callers who know the product's password can
//! compute.
//!
//! No client can block the server. Each connection has its own task, and requests are limited in
//! time and size. A page is generated once for all clients that request it at the same time. If too
//! many connections are open, the address with the most loses its oldest one.

mod health;
mod metrics;
#[cfg(test)]
mod tests;

pub(crate) use health::{is_healthy, is_healthy_in, unreached_masters};

use super::peers;
use super::proxy_protocol::skip_header;
use super::state::State;
use crate::compat::api;
use axum::Router;
use axum::http::StatusCode;
use axum::middleware::from_fn_with_state;
use axum::response::{Redirect, Response};
use axum::routing::get;
use codis_dataplane::balancers::Network;
use codis_service::pages::{Pages, json};
use codis_service::unauthenticated::Acceptor;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use std::io;
use std::net::{IpAddr, TcpListener};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tracing::warn;

/// The most connections at a time, in total and per address. Beyond the limit, one is closed. A
/// monitoring system will reconnect, and a client that keeps idle connections open must not lock
/// others out.
const CONNECTIONS_MAX: usize = 256;
const CONNECTIONS_BY_ADDRESS_MAX: usize = 128;

/// How long a client may take to send the header of a request, and how long a connection may be
/// idle.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a client may take to send the body of a request.
pub(crate) const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// The longest body of a request. All slots with several replicas and long names fit many times
/// over.
pub(crate) const BODY_BYTES_MAX: usize = 2 << 20;

/// The longest header of a request.
const HEAD_BYTES_MAX: usize = 16 << 10;

/// How long sent bytes may stay unacknowledged before the connection is closed. This happens if a
/// client does not read its page.
const UNREAD_TIMEOUT: Duration = Duration::from_secs(30);

/// How long pending requests may take when the proxy stops.
const FINISH_TIMEOUT: Duration = Duration::from_secs(1);

/// How long to wait if no connection can be accepted, for example because no file descriptors are
/// left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(200);

/// The list of pages that an unknown path returns.
const PAGES: [&str; 23] = [
    "GET /healthz",
    "GET /readyz",
    "GET /writez",
    "GET /metrics",
    "GET /proxy",
    "GET /proxy/model",
    "GET /proxy/stats",
    "GET /proxy/slots",
    "GET /api/proxy/model",
    "GET /api/proxy/xping/{xauth}",
    "GET /api/proxy/stats/{xauth}",
    "GET /api/proxy/stats/{xauth}/{flags}",
    "GET /api/proxy/slots/{xauth}",
    "PUT /api/proxy/start/{xauth}",
    "PUT /api/proxy/stats/reset/{xauth}",
    "PUT /api/proxy/shutdown/{xauth}",
    "PUT /api/proxy/loglevel/{xauth}/{level}",
    "PUT /api/proxy/fillslots/{xauth}",
    "PUT /api/proxy/sentinels/{xauth}",
    "PUT /api/proxy/sentinels/{xauth}/rewatch",
    "PUT /api/proxy/forcegc/{xauth}",
    "HEAD as GET",
    "GET / leads to /proxy",
];

/// Pages that are generated once for all clients that request them at the same time.
const SHARED: [&str; 9] = [
    "/healthz",
    "/readyz",
    "/writez",
    "/metrics",
    "/proxy",
    "/proxy/model",
    "/proxy/stats",
    "/proxy/slots",
    "/api/proxy/model",
];

/// The routes.
fn router(state: Arc<State>) -> Router {
    Router::new()
        .route("/", get(|| async { Redirect::temporary("/proxy") }))
        .route("/healthz", get(health::healthz))
        .route("/readyz", get(health::readyz))
        .route("/writez", get(health::writez))
        .route("/metrics", get(metrics::metrics))
        .route("/api/proxy/peers/{xauth}", get(peers::page))
        .merge(api::routes())
        .fallback(async || hint(StatusCode::NOT_FOUND, "there is no such page"))
        .method_not_allowed_fallback(async || {
            hint(StatusCode::METHOD_NOT_ALLOWED, "the page does not support this method")
        })
        .layer(from_fn_with_state(Pages::new(&SHARED), Pages::answer))
        .with_state(state)
}

/// An error that lists the available pages.
fn hint(status: StatusCode, error: &str) -> Response {
    json(status, &serde_json::json!({ "error": error, "pages": PAGES }))
}

/// The running server.
pub(super) struct Server {
    accepting: JoinHandle<()>,
    finishing: watch::Sender<bool>,
}

impl Server {
    /// Serves the pages on `listener`.
    pub(super) fn start(listener: TcpListener, state: Arc<State>) -> io::Result<Self> {
        listener.set_nonblocking(true)?;
        let listener = tokio::net::TcpListener::from_std(listener)?;
        let (finishing, finish) = watch::channel(false);
        let accepting = tokio::spawn(accept(listener, state, finish));
        Ok(Self { accepting, finishing })
    }

    /// Stops accepting connections, and waits a moment for pending requests.
    pub(super) async fn finish(self) {
        self.finishing.send_replace(true);
        // Remaining connections are closed when the runtime ends.
        let _ = timeout(FINISH_TIMEOUT, self.accepting).await;
    }
}

/// Accepts connections until `finish` is set, then lets the open ones finish.
async fn accept(
    listener: tokio::net::TcpListener,
    state: Arc<State>,
    mut finish: watch::Receiver<bool>,
) {
    let mut acceptor = Acceptor::new(listener, CONNECTIONS_MAX, CONNECTIONS_BY_ADDRESS_MAX);
    let (router, finishing) = (router(Arc::clone(&state)), finish.clone());
    let spawn = |stream: TcpStream| {
        let is_balancer = stream.peer_addr().is_ok_and(|peer| is_balancer(&state, peer.ip()));
        serve(stream, is_balancer, router.clone(), finishing.clone())
    };
    loop {
        let error = tokio::select! {
            error = acceptor.run(spawn) => error,
            _ = finish.wait_for(|finish| *finish) => break,
        };
        warn!("cannot accept a connection to the admin pages: {error}");
        tokio::time::sleep(ACCEPT_PAUSE).await;
    }
    acceptor.finish().await;
}

fn is_balancer(state: &State, peer: IpAddr) -> bool {
    let includes = |text: &String| Network::parse(text).is_ok_and(|network| network.contains(peer));
    state.config().proxy_protocol_from.iter().any(includes)
}

/// Serves one connection in its own task. A client that connected just before the end still gets
/// its answer.
fn serve(
    mut stream: TcpStream,
    is_balancer: bool,
    router: Router,
    mut finish: watch::Receiver<bool>,
) -> JoinHandle<()> {
    // The connection works without these options.
    let _ = stream.set_nodelay(true);
    let _ = socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(UNREAD_TIMEOUT));
    tokio::spawn(async move {
        // A graceful shutdown closes a connection of which nothing has been read. So it must wait
        // for the first byte, and come after the first read.
        let begin = async {
            if is_balancer {
                skip_header(&mut stream).await?;
            }
            stream.peek(&mut [0]).await
        };
        let Ok(Ok(1)) = timeout(HEAD_TIMEOUT, begin).await else { return };
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEAD_TIMEOUT)
            .max_buf_size(HEAD_BYTES_MAX)
            .serve_connection(TokioIo::new(stream), TowerToHyperService::new(router));
        let mut connection = pin!(connection);
        let served = tokio::select! {
            biased;
            served = connection.as_mut() => served,
            () = async { drop(finish.wait_for(|finish| *finish).await) } => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        };
        if let Err(error) = served {
            tracing::debug!("a connection to the admin pages failed: {error}");
        }
    })
}
