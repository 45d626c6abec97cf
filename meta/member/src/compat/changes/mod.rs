//! The changes of Codis's dashboard: `PUT /api/topom/...`.
//!
//! Each becomes a call of the operators' service, which checks it and forwards it to the leader;
//! there are no rules here. This file handles requests in general and the calls about the member
//! itself. `groups`, `proxies`, `sentinels` and `slots` have the calls on those. A call returns
//! when the change is made and the proxies have applied it. Where the behaviour differs from Codis,
//! the log says so.

mod groups;
mod proxies;
mod sentinels;
mod slots;

pub(crate) use proxies::add_proxy;
pub(super) use proxies::members;

use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use api::admin_server::Admin as _;
use axum::body::{Body, to_bytes};
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1::command::Change;
use codis_service::compat::page;
use codis_service::logging;
use serde_json::Value;
use tokio::time::timeout;
use tonic::{Code, Request, Status};

use super::access;
use super::topom::{Failed, verify};
use crate::server::accept;
use crate::server::serving::{Services, Serving};

/// How long a call waits for the proxies to apply a change. Codis's tools wait for a minute.
const PROXIES_WAIT: Duration = Duration::from_secs(10);

/// The longest body, which lists all slots, and how long it may take to arrive.
const BODY_BYTES_MAX: usize = 1 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// The reply of a call: "OK", or the requested data.
type Reply = Result<Value, Status>;

/// What is needed to make calls.
struct Calls {
    /// Who makes them, for the history.
    operator: String,
    services: Services,
    serving: Arc<Serving>,
}

/// `PUT /api/topom/{path}`
pub(super) async fn answer(
    State(services): State<Services>,
    Path(path): Path<String>,
    request: axum::extract::Request,
) -> Response {
    let (head, body) = request.into_parts();
    if let Err(denied) = access::is_allowed(&services, &head) {
        return denied.into_response();
    }
    let mut call: Vec<&str> = path.trim_end_matches('/').split('/').collect();
    let place = xauth_place(&call);
    if place >= call.len() {
        return crate::server::http::no_such_page(axum::extract::Request::from_parts(head, body))
            .await;
    }
    let xauth = call.remove(place);
    let reply = async {
        verify(&services, xauth)?;
        let body = read(body).await?;
        let from = accept::mark_authenticated(&head.extensions).map(|from| from.to_string());
        let from = from.unwrap_or_default();
        let of = head.headers.get("x-forwarded-for").and_then(|of| of.to_str().ok());
        let of = of.map(|of| format!(" for {}", of.escape_debug())).unwrap_or_default();
        tracing::info!("Codis's HTTP interface: request {call:?} from {from}{of}");
        let operator = format!("{from}{of}, Codis's HTTP interface");
        let serving = services.begun()?;
        Calls { operator, services, serving }.make(&call, &body).await
    };
    match reply.await {
        Err(status) if status.code() == Code::Unimplemented => {
            crate::server::http::no_such_page(axum::extract::Request::from_parts(
                head,
                Body::empty(),
            ))
            .await
        }
        reply => reply.map(|content| page(&content)).map_err(Failed).into_response(),
    }
}

/// The position of the xauth in the path: after the words that name the call.
fn xauth_place(path: &[&str]) -> usize {
    match path {
        ["group" | "slots", "action", ..] => 3,
        ["proxy" | "group" | "slots" | "sentinels", ..] => 2,
        _ => 1,
    }
}

async fn read(body: Body) -> Result<Vec<u8>, Status> {
    let read = timeout(BODY_TIMEOUT, to_bytes(body, BODY_BYTES_MAX)).await;
    let body = read.map_err(|_| {
        Status::deadline_exceeded(format!("the body did not arrive within {BODY_TIMEOUT:?}"))
    })?;
    let body = body.map_err(|error| {
        Status::invalid_argument(format!("the body cannot be read, or has more than 1 MB: {error}"))
    })?;
    Ok(body.to_vec())
}

impl Calls {
    /// The call options of all changes.
    fn call(&self) -> Option<api::Call> {
        let wait_ms = PROXIES_WAIT.as_millis() as u64;
        Some(api::Call { wait_ms, operator: self.operator.clone(), ..api::Call::default() })
    }

    /// The same for one of several changes. The caller waits for the proxies after the last one, so
    /// that a late proxy does not keep the others from being made.
    fn call_among_several(&self) -> Option<api::Call> {
        self.call().map(|call| api::Call { wait_ms: 0, ..call })
    }

    /// Makes a single change of the state.
    async fn change(&self, change: Change) -> Reply {
        self.change_with(self.call(), change).await
    }

    async fn change_with(&self, call: Option<api::Call>, change: Change) -> Reply {
        let request = api::ChangeRequest::new(call, change);
        done(self.services.change(Request::new(request)).await)
    }

    /// Makes the call that is named by a path without its xauth.
    async fn make(&self, call: &[&str], body: &[u8]) -> Reply {
        match call {
            ["reload"] => {
                self.serving.node.read(|_| ()).await?;
                note("reload: nothing to do, because there is no cache here");
                ok()
            }
            ["shutdown"] => {
                tracing::warn!(
                    "an operator shuts down this member; the other members keep running"
                );
                self.services.end();
                ok()
            }
            ["loglevel", level] => set_log_level(level),
            ["proxy", call @ ..] => self.proxy(call).await,
            ["group", call @ ..] => self.group(call).await,
            ["slots", call @ ..] => self.slots(call, body).await,
            ["sentinels", call @ ..] => self.sentinels(call).await,
            _ => unknown(),
        }
    }
}

fn set_log_level(text: &str) -> Reply {
    let level = text.parse().map_err(|error| {
        Status::invalid_argument(format!("\"{}\" is not a log level: {error}", text.escape_debug()))
    })?;
    if !logging::set_level(level) {
        return Err(Status::failed_precondition("this process keeps no log"));
    }
    tracing::warn!("the log level was set to {level}");
    ok()
}

/// Codis's reply to a change.
fn ok() -> Reply {
    Ok("OK".into())
}

fn unknown() -> Reply {
    Err(Status::unimplemented("there is no such call"))
}

/// The reply to a change: "OK", or why it was refused, or which proxies do not know of it yet.
/// Further information goes to the log.
fn done(answer: Result<tonic::Response<api::Changed>, Status>) -> Reply {
    let changed = answer?.into_inner();
    changed.notes.iter().for_each(|one| note(one));
    if !changed.proxies_waiting.is_empty() {
        let late = changed.proxies_waiting.join(", ");
        return Err(Status::deadline_exceeded(format!(
            "the change is made, but these proxies have not applied it yet: {late}. They will do \
             so as soon as they can; see their logs"
        )));
    }
    ok()
}

/// Logs information that has no place in Codis's replies.
fn note(what: &str) {
    tracing::info!("Codis's HTTP interface: {what}");
}

/// Parses a number in the path; `what` names it in errors.
fn number<T: FromStr>(what: &str, text: &str) -> Result<T, Status> {
    text.parse().map_err(|_| {
        Status::invalid_argument(format!(
            "{what} cannot be \"{}\": give a number",
            text.escape_debug()
        ))
    })
}

/// Parses a switch in the path: 0 means off.
fn switch(what: &str, text: &str) -> Result<bool, Status> {
    Ok(number::<i64>(what, text)? != 0)
}

#[cfg(test)]
mod tests {
    use super::xauth_place;

    #[test]
    fn the_xauth_follows_the_name_of_the_call() {
        for path in [
            "reload/X",
            "loglevel/X/INFO",
            "proxy/remove/X/t/0",
            "group/add/X/1/a:1",
            "group/action/create/X/a:1",
            "slots/assign/X/offline",
            "slots/action/create-some/X/1/2/3",
            "sentinels/del/X/a:1/1",
        ] {
            let path: Vec<&str> = path.split('/').collect();
            assert_eq!(path[xauth_place(&path)], "X", "{path:?}");
        }
    }
}
