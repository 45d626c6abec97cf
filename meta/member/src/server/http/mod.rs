//! The HTTP pages: for operators, for health probes, for Prometheus, and the routes of
//! [`crate::compat`].
//!
//! - `page`: the web page. `access` protects it with the product's password. The other pages are
//!   open, as with Codis.
//! - `metrics`: the page for Prometheus. `move_metrics` adds the moves of slots.

pub(crate) mod access;
mod metrics;
mod move_metrics;
mod page;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use codis_service::pages::Pages;

use super::serving::Services;
use super::{discovery, health};

/// The list of pages, for clients that ask for `/` or for an unknown page.
const PAGES: &str = "\
/                    the product, for a browser
/healthz             whether this member is working and knows a leader
/metrics             for Prometheus
/discovery           the proxies that clients should connect to
/topom               the whole product, as Codis's JSON; also /topom/model, /topom/stats, /topom/slots
/api/topom/...       the same for Codis's tools, with all changes of its dashboard
gRPC                 codis.admin.v1.Admin, codis.link.v1.Link, grpc.health.v1.Health, server reflection
";

/// Pages that are built once for all clients that request them at the same time.
const SHARED: [&str; 8] = [
    "/discovery",
    "/healthz",
    "/metrics",
    "/topom",
    "/topom/model",
    "/topom/stats",
    "/topom/slots",
    "/api/topom/model",
];

/// The routes, with the same methods as in Codis.
pub(super) fn router(services: Services) -> Router {
    let page = page::routes(&services);
    Router::new()
        .route("/", get(index))
        .route("/healthz", get(healthz))
        .route("/metrics", get(metrics::page))
        .route("/discovery", get(discovery::page))
        .merge(crate::compat::routes(&services))
        .fallback(no_such_page)
        .layer(from_fn_with_state(Pages::new(&SHARED), Pages::answer))
        // Added after the layer above: open web pages are long-lived requests, and must not use up
        // its limit.
        .merge(page)
        .layer(from_fn_with_state(services.clone(), access::protect))
        .with_state(services)
}

/// `GET /`: the web page for a browser, and the list of pages for everything else.
async fn index(State(services): State<Services>, request: Request) -> Response {
    let headers = request.headers();
    let accepted = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
    if accepted.is_some_and(|accepted| accepted.contains("text/html")) {
        if access::is_allowed(&services, &request) {
            page::prepare(&services);
        }
        let others = services.begun().map(|serving| serving.peers.members()).unwrap_or_default();
        return page::index(headers, &others);
    }
    format!("codis-meta {}\n\n{PAGES}", env!("CARGO_PKG_VERSION")).into_response()
}

/// `GET /healthz`: 200, or 503 with the reason.
async fn healthz(State(services): State<Services>) -> (StatusCode, String) {
    match health::complaint(&services) {
        Ok(()) => (StatusCode::OK, "ok\n".to_owned()),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")),
    }
}

/// The reply for an unknown path. gRPC clients get it as a gRPC status.
pub(crate) async fn no_such_page(request: Request) -> Response {
    let kind = request.headers().get(header::CONTENT_TYPE);
    if kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc")) {
        let message = format!("there is no method {}", request.uri().path());
        let (head, ()) = tonic::Status::unimplemented(message).into_http::<()>().into_parts();
        return (head, ()).into_response();
    }
    (StatusCode::NOT_FOUND, format!("there is no such page. The pages are:\n\n{PAGES}"))
        .into_response()
}
