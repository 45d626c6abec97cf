//! Passes requests on to a member of their product.
//!
//! The page of a product is at `/PRODUCT/`. Scripts for Codis's own codis-fe name the product with
//! `?forward=PRODUCT` instead, and read `/list`.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use axum::body::to_bytes;
use axum::extract::{ConnectInfo, Query, Request, State};
use axum::http::{self, StatusCode, header};
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::routing::get;
use axum::{Json, Router};
use codis_member::server::REMOTE_HEADER;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::products::Products;

/// The longest body of a request, and how long it may take to arrive.
const BODY_BYTES_MAX: usize = 1 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a member may take to accept a connection before the next one is tried.
const CONNECT_MAX: Duration = Duration::from_secs(1);

/// The first segments of the paths that are passed on. gRPC is not among them.
const PASSED: [&str; 7] = ["", "api", "assets", "discovery", "healthz", "metrics", "topom"];

type Known = State<watch::Receiver<Products>>;

pub(crate) fn routes(products: watch::Receiver<Products>) -> Router {
    Router::new().route("/list", get(list)).fallback(answer).with_state(products)
}

async fn list(State(products): Known) -> Json<Vec<String>> {
    Json(products.borrow().keys().cloned().collect())
}

async fn answer(
    State(products): Known,
    ConnectInfo(client): ConnectInfo<SocketAddr>,
    Query(query): Query<HashMap<String, String>>,
    request: Request,
) -> Response {
    let products = products.borrow().clone();
    let target = request.uri().path_and_query().map_or("/", |it| it.as_str()).to_owned();
    let rest = target.strip_prefix('/').unwrap_or_default();
    let (product, rest) = match (query.get("forward"), rest.split_once('/')) {
        (Some(product), _) => (product.as_str(), rest),
        (None, _) if request.uri().path() == "/" => return index(&products),
        (None, None) if products.contains_key(rest) => {
            return Redirect::to(&format!("{rest}/")).into_response();
        }
        (None, split) => split.unwrap_or((rest, "")),
    };
    let is_passed = PASSED.contains(&rest.split(['/', '?']).next().unwrap_or_default());
    let Some(members) = products.get(product).filter(|_| is_passed) else {
        return (StatusCode::NOT_FOUND, "there is no such product or page: see /list\n")
            .into_response();
    };
    relay(members, &format!("/{rest}"), client, request).await.unwrap_or_else(|why| {
        (StatusCode::BAD_GATEWAY, format!("no member of {product} answers: {why}\n"))
            .into_response()
    })
}

/// The page of the only product, or a list to choose from. Names have only letters, digits and
/// `._-`.
fn index(products: &Products) -> Response {
    let links: Vec<_> =
        products.keys().map(|it| format!("<li><a href=\"{it}/\">{it}</a>")).collect();
    let list = match products.keys().next() {
        Some(only) if products.len() == 1 => {
            return Redirect::to(&format!("{only}/")).into_response();
        }
        Some(_) => format!("<ul>{}</ul>", links.concat()),
        None => "<p>No product is published yet. Check coordinator_name and coordinator_addr of \
                 codis-dashboard. 尚未发现产品。</p>"
            .to_owned(),
    };
    let head = "<!doctype html><meta charset=\"utf-8\"><meta name=\"color-scheme\" content=\"light dark\">";
    Html(format!("{head}<title>Codis</title><h1>Codis</h1>{list}\n")).into_response()
}

/// Sends a request to the first member that accepts a connection. `Host` stays, because members
/// compare it with the origin of a browser's request.
async fn relay(
    members: &[String],
    target: &str,
    client: SocketAddr,
    request: Request,
) -> Result<Response, String> {
    let (head, body) = request.into_parts();
    let body = timeout(BODY_TIMEOUT, to_bytes(body, BODY_BYTES_MAX)).await;
    let Ok(Ok(body)) = body else {
        return Ok((StatusCode::BAD_REQUEST, "the body is too long or too slow\n").into_response());
    };
    let mut request = http::Request::builder().method(head.method).uri(target);
    for (name, value) in head.headers.iter().filter(|(name, _)| **name != header::TRANSFER_ENCODING)
    {
        request = request.header(name, value);
    }
    if !client.ip().to_canonical().is_loopback() {
        request = request.header(REMOTE_HEADER, client.ip().to_string());
    }
    for member in members {
        if matches!(timeout(CONNECT_MAX, TcpStream::connect(member)).await, Ok(Ok(_))) {
            let sent = codis_service::http::send(member, request, body.into()).await;
            return sent
                .map_err(|error| format!("{member}: {error}; members with TLS are not supported"));
        }
    }
    Err(format!("nothing listens at {}", members.join(", ")))
}
