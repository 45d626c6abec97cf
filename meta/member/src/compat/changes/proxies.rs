//! Proxies. Codis's dashboard added them and sent them their slots. Here they register on their
//! own, and one that was started without a metadata group is told which to follow.

use std::time::Duration;

use api::admin_server::Admin as _;
use axum::body::to_bytes;
use axum::http::{Method, Request as HttpRequest, StatusCode};
use codis_problems::{Notes as _, problem};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_service::compat::xauth;
use pb::Presence;
use serde::Deserialize;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Request, Status};

use super::{Calls, Reply, done, note, ok, switch, unknown};
use crate::server::serving::Serving;

/// How long a proxy may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// The longest reply that is accepted.
const ANSWER_BYTES_MAX: usize = 1 << 20;

/// How long a proxy may take to shut down, including the running requests of its clients.
const END_TIMEOUT: Duration = Duration::from_secs(40);

/// How long a proxy may take to start again and register.
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);

/// How often to check whether it has registered or shut down.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// The part of a proxy's description that is needed here.
#[derive(Deserialize)]
struct Model {
    token: String,
    product_name: String,
}

/// The addresses of all members, this one first.
pub(in crate::compat) fn members(serving: &Serving) -> Vec<String> {
    let mut others = serving.node.members().borrow().addresses.clone();
    others.remove(&serving.node.id());
    [serving.about.admin_addr.clone()].into_iter().chain(others.into_values()).collect()
}

async fn model(addr: &str) -> Result<Model, String> {
    let body = ask(Method::GET, addr, "/api/proxy/model", Vec::new()).await?;
    serde_json::from_slice(&body).map_err(|error| error.to_string())
}

async fn is_online(serving: &Serving, token: &str) -> Result<bool, Status> {
    let token = token.to_owned();
    let known = serving.node.read(move |state| Some(state.data().proxies.get(&token)?.presence()));
    Ok(known.await? == Some(Presence::Online))
}

/// Makes the proxy at an admin address follow this group, unless it does, and waits until it has
/// registered.
pub(crate) async fn add_proxy(
    serving: &Serving,
    password: &[u8],
    api::AddProxyRequest { addr }: api::AddProxyRequest,
) -> Result<api::ProxyDone, Status> {
    let refuse = |why: String| {
        Status::failed_precondition(format!("the proxy at {addr} was not added: {why}"))
    };
    let silent = |why| Status::failed_precondition(format!("no proxy answers at {addr:?}: {why}"));
    let Model { mut token, product_name } = model(&addr).await.map_err(silent)?;
    let product = &serving.about.product;
    if !is_online(serving, &token).await? {
        if product_name != *product {
            return Err(refuse(format!("its product_name is {product_name:?}, not {product:?}")));
        }
        let xauth = xauth(&[product.as_bytes(), password, token.as_bytes()]);
        let body = serde_json::json!({ "members": members(serving) }).to_string().into_bytes();
        ask(Method::PUT, &addr, &format!("/api/proxy/follow/{xauth}"), body).await.map_err(
            |why| {
                let own = &serving.about.admin_addr;
                refuse(format!(
                    "{why}. It needs the same product_auth; or start it with --meta={own}"
                ))
            },
        )?;
    }
    let until = Instant::now() + JOIN_TIMEOUT;
    while !is_online(serving, &token).await? {
        if Instant::now() > until {
            return Err(refuse(format!(
                "it has not registered within {JOIN_TIMEOUT:?}: see its log"
            )));
        }
        sleep(LOOK_EVERY).await;
        // It starts again, with another token.
        token = model(&addr).await.map_or(token, |model| model.token);
    }
    Ok(api::ProxyDone::default().with_notes([problem!(ProxyAdded { proxy: token, address: addr })]))
}

impl Calls {
    /// `proxy/...`
    pub(super) async fn proxy(&self, path: &[&str]) -> Reply {
        match *path {
            ["create" | "online", addr] => {
                let request = Request::new(api::AddProxyRequest { addr: addr.to_owned() });
                self.services
                    .add_proxy(request)
                    .await?
                    .into_inner()
                    .notes
                    .iter()
                    .for_each(|it| note(it));
                ok()
            }
            ["reinit", token] => {
                if self.known_proxy(token).await?.presence() != Presence::Online {
                    return Err(Status::failed_precondition(format!(
                        "proxy {token} is not connected to the metadata group: it gets its slots \
                         automatically as soon as it is"
                    )));
                }
                self.wait_for_proxies(|late| late == token).await?;
                note(&format!(
                    "proxy {token} has its slots: it follows the metadata group on its own"
                ));
                ok()
            }
            ["remove", token, force] => self.remove_proxy(token, switch("force", force)?).await,
            _ => unknown(),
        }
    }

    async fn known_proxy(&self, token: &str) -> Result<pb::Proxy, Status> {
        let key = token.to_owned();
        let known = self.serving.node.read(move |state| state.data().proxies.get(&key).cloned());
        known.await?.ok_or_else(|| {
            let token = token.escape_debug();
            Status::not_found(format!("there is no proxy \"{token}\": see the list of proxies"))
        })
    }

    /// Shuts down a proxy and removes it. With `force`, also removes a proxy that does not respond.
    async fn remove_proxy(&self, token: &str, force: bool) -> Reply {
        let proxy = self.known_proxy(token).await?;
        if proxy.presence() != Presence::Stopped
            && let Err(why) = self.end_proxy(&proxy).await
        {
            let addr = &proxy.admin_addr;
            if !force {
                return Err(Status::failed_precondition(format!(
                    "proxy {token} at {addr} could not be shut down: {why}. If removed by force, \
                     it is shut out of every server"
                )));
            }
            note(&format!(
                "proxy {token} at {addr} could not be shut down ({why}), so it is removed by force"
            ));
        }
        let request = api::RemoveProxyRequest { call: self.call(), token: token.to_owned(), force };
        done(self.services.remove_proxy(Request::new(request)).await)
    }

    /// Tells a proxy to shut down, and waits until it has signed off.
    async fn end_proxy(&self, proxy: &pb::Proxy) -> Result<(), String> {
        let machine = rustix::system::uname();
        let is_here = machine.nodename().to_bytes() == proxy.hostname.as_bytes();
        if is_here && proxy.pid == std::process::id() {
            return Err(
                "this member runs inside that proxy: send the request to another member".to_owned()
            );
        }
        let product = self.serving.about.product.as_bytes();
        let xauth = xauth(&[product, self.services.password(), proxy.token.as_bytes()]);
        ask(Method::PUT, &proxy.admin_addr, &format!("/api/proxy/shutdown/{xauth}"), Vec::new())
            .await?;
        let until = Instant::now() + END_TIMEOUT;
        while Instant::now() < until {
            let token = proxy.token.clone();
            let look = self.serving.node.read_stale(move |state| {
                let proxy = state.data().proxies.get(&token);
                proxy.is_none_or(|proxy| proxy.presence() == Presence::Stopped)
            });
            if look.await.map_err(|gone| gone.to_string())? {
                return Ok(());
            }
            sleep(LOOK_EVERY).await;
        }
        Err(format!("it was told to shut down, but is still serving clients after {END_TIMEOUT:?}"))
    }
}

/// Calls the admin interface of a proxy. Returns the body, or why there is none.
async fn ask(method: Method, addr: &str, path: &str, body: Vec<u8>) -> Result<Vec<u8>, String> {
    let answer = async {
        let request = HttpRequest::builder().method(method).uri(path);
        let answer = codis_service::http::send(addr, request, body).await;
        let (head, body) = answer.map_err(|error| error.to_string())?.into_parts();
        let body = to_bytes(body, ANSWER_BYTES_MAX).await.map_err(|error| error.to_string())?;
        match head.status {
            StatusCode::OK => Ok(body.to_vec()),
            status => Err(format!("it answered {status}: {}", String::from_utf8_lossy(&body))),
        }
    };
    let answer = timeout(ANSWER_TIMEOUT, answer).await;
    answer.unwrap_or_else(|_| Err(format!("no reply within {ANSWER_TIMEOUT:?}")))
}
