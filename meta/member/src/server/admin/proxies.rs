//! Proxies as operators see them.

use std::time::Duration;

use codis_problems::{Notes as _, problem};
use codis_proto::admin::v1 as api;
use codis_proto::link::v1::order::What;
use codis_proto::link::v1::{Reload, Restart};
use codis_proto::meta::v1 as pb;
use codis_state::State;
use tokio::time::{Instant, sleep};
use tonic::{Request, Status};

use super::{change, view};
use crate::server::discovery;
use crate::server::serving::Serving;

/// How long a proxy may take to read its configuration.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a proxy's new process may take until it serves clients.
const RESTART_TIMEOUT: Duration = Duration::from_secs(60);

/// How long to wait for a proxy without a connection, and how often to check.
const ARRIVAL_MAX: Duration = Duration::from_secs(10);
const ARRIVAL_PERIOD: Duration = Duration::from_millis(50);

pub(super) async fn list(
    serving: &Serving,
    _: Request<api::ListProxiesRequest>,
) -> Result<api::Proxies, Status> {
    let links = std::sync::Arc::clone(&serving.links);
    Ok(serving
        .node
        .read(move |state| view::proxies(state.data(), |token| links.seen(token)))
        .await?)
}

/// Removes a proxy. One that may still run is shut out of the servers afterwards.
pub(super) async fn remove(
    serving: &Serving,
    request: Request<api::RemoveProxyRequest>,
) -> Result<api::Changed, Status> {
    let token = request.get_ref().token.clone();
    let mut changed = change::one(serving, request).await?;
    let key = token.clone();
    if serving.node.read_stale(move |state| state.data().leaving.contains_key(&key)).await? {
        changed.note(problem!(ProxyLeaving { proxy: token }));
    }
    Ok(changed)
}

/// Makes a proxy reload its configuration file.
pub(super) async fn reload(
    serving: &Serving,
    request: Request<api::ReloadProxyRequest>,
) -> Result<api::ProxyDone, Status> {
    let token = request.into_inner().token;
    let notes = serving.links.order(&token, What::Reload(Reload {}), RELOAD_TIMEOUT).await?;
    Ok(api::ProxyDone::default().with_notes(notes))
}

/// Makes a proxy replace itself with a new process.
pub(super) async fn restart(
    serving: &Serving,
    request: Request<api::RestartProxyRequest>,
) -> Result<api::ProxyDone, Status> {
    let request = request.into_inner();
    if let Some(successor) = successor(serving, &request).await? {
        let note = problem!(ProxyReplaced { pid: successor.pid, proxy: successor.token });
        return Ok(api::ProxyDone::default().with_notes([note]));
    }
    let order = What::Restart(Restart {});
    let notes = serving.links.order(&request.token, order, RESTART_TIMEOUT).await?;
    Ok(api::ProxyDone::default().with_notes(notes))
}

/// Returns the proxy if its process has been replaced since the caller looked.
///
/// A caller repeats the call if it loses the connection. This always happens if the only member of
/// the group runs in the process that is replaced.
async fn successor(
    serving: &Serving,
    request: &api::RestartProxyRequest,
) -> Result<Option<pb::Proxy>, Status> {
    if request.process == 0 {
        return Ok(None);
    }
    let until = Instant::now() + ARRIVAL_MAX;
    loop {
        let token = request.token.clone();
        let known = move |state: &State| state.data().proxies.get(&token).cloned();
        let proxy = serving.node.read_stale(known).await?;
        if let Some(proxy) = proxy.filter(|proxy| proxy.process != request.process) {
            return Ok(Some(proxy));
        }
        let (is_connected, ..) = serving.links.seen_briefly(&request.token);
        if is_connected || Instant::now() >= until {
            return Ok(None);
        }
        // Either the old process or the new one connects soon.
        sleep(ARRIVAL_PERIOD).await;
    }
}

/// Lists the proxies that clients should connect to.
pub(super) async fn find(
    serving: &Serving,
    _: Request<api::FindProxiesRequest>,
) -> Result<api::FoundProxies, Status> {
    discovery::known(serving).await
}
