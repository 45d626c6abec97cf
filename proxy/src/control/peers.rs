//! Keeps the shards' [view](codis_dataplane::peers) of the product's proxies up to date.
//!
//! Without the leader, the last list stays in use. But all proxies must show the same nodes, so a
//! proxy then asks the others whether they have a newer one. If none reaches a leader, clients must
//! still not be sent to a proxy that has died since. So each proxy also probes the others itself.

use super::http::BODY_BYTES_MAX;
use super::state::State;
use axum::body::to_bytes;
use axum::extract::{self, Path};
use axum::http::{Request, StatusCode};
use codis_dataplane::messages::ShardMessage;
use codis_dataplane::peers::{OwnState, View};
use codis_dataplane::tls;
use codis_proto::link::v1::{Peer, Peers};
use codis_service::compat::xauth;
use codis_service::http::send;
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::info;

/// The pause before each round of probes, and how long a proxy may take to accept one.
const PROBE_PAUSE: Duration = Duration::from_millis(500);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long clients in cluster mode and in Sentinel mode get at least to leave a proxy that stops.
const NOTICE: Duration = Duration::from_secs(1);

/// The last list from a leader.
#[derive(Debug, Clone, Default)]
pub(super) struct Listed {
    pub(super) list: Peers,
    /// Whether the stream on which it came is still open.
    pub(super) is_current: bool,
    /// It comes from an earlier process, whose place in it this one does not inherit.
    pub(super) is_persisted: bool,
}

impl Listed {
    pub(super) fn from_leader(list: Peers) -> Self {
        Self { list, is_current: true, is_persisted: false }
    }

    /// Empty for an old list, which may name dead proxies.
    pub(super) fn current_admin_addrs(&self) -> Vec<String> {
        if self.is_current { self.list.admin_addrs.clone() } else { Vec::new() }
    }
}

/// Whether a proxy names other proxies to its clients while it serves.
pub(super) fn shows_others(me: &Peer) -> bool {
    !me.cluster_addr.is_empty() || !me.sentinel_addr.is_empty()
}

/// The part of a list that other proxies and later processes take over.
pub(super) fn about_proxies(list: Peers) -> Peers {
    Peers { replica_processes: Vec::new(), server_addresses: BTreeMap::new(), ..list }
}

/// What the proxy knows about the others.
#[derive(Debug, Default)]
pub(super) struct Known {
    listed: Listed,
    /// Those on the list that have refused the last probe.
    unreachable: Vec<Peer>,
    /// See [`super::admin_ports`].
    pub(super) unreached_admin_addrs: Vec<String>,
    /// What the shards were told last.
    view: Option<Arc<View>>,
}

impl Known {
    fn on_link(&mut self, listed: Listed) {
        if listed.is_current {
            self.unreachable.clear();
        }
        self.listed = listed;
    }

    /// Takes the list of another proxy that follows a leader, or else the result of the probes.
    fn on_probes(&mut self, current: Option<Peers>, unreachable: Vec<Peer>) {
        self.unreachable = if current.is_some() { Vec::new() } else { unreachable };
        if let Some(list) = current.filter(|list| list.number > self.listed.list.number) {
            let replica_processes = std::mem::take(&mut self.listed.list.replica_processes);
            let list = Peers { replica_processes, ..list };
            self.listed = Listed { list, is_current: false, is_persisted: false };
        }
    }
}

impl State {
    /// Tells the shards the view, if it has changed.
    pub(super) fn show_peers(&self) {
        let mut known = self.peers.lock();
        let Listed { mut list, is_current, .. } = known.listed.clone();
        list.peers.retain(|peer| !known.unreachable.contains(peer));
        // Clients ignore a notification whose number they have seen.
        list.number += known.unreachable.len() as u64;
        let is_leaving = self.is_draining() && self.successor().is_none();
        let mut view = View::new(&self.facts.peer, &list, OwnState { is_leaving, is_current });
        // Some libraries verify the new host, and others the configured one. Both work if the
        // proxies share a certificate, which this one suggests by naming the other.
        view.refuges[1].retain(|refuge| tls::is_certified(&self.config(), &refuge.host));
        let view = Arc::new(view);
        if known.view.as_ref().is_some_and(|old| old.nodes != view.nodes) {
            let (nodes, slots) = (view.nodes.len(), view.share.slots());
            info!(nodes, ?slots, "the nodes of the cluster port have changed");
        }
        if known.view.as_ref() != Some(&view) {
            self.shards.tell_all(|| ShardMessage::View(Arc::clone(&view)));
            known.view = Some(view);
        }
    }

    /// This proxy's place in the list, from 1; 0 for none.
    pub(super) fn place(&self) -> u32 {
        let known = self.peers.lock();
        let place = known.listed.list.peers.iter().position(|peer| *peer == self.facts.peer);
        place.filter(|_| !known.listed.is_persisted).map_or(0, |place| place as u32 + 1)
    }

    /// How long the proxy should go on serving after it has announced that it stops.
    pub(super) fn notice(&self) -> Duration {
        let (known, me) = (self.peers.lock(), &self.facts.peer);
        let peers = &known.listed.list.peers;
        let is_followed =
            !me.cluster_addr.is_empty() || peers.iter().any(|peer| !peer.sentinel_addr.is_empty());
        if is_followed && peers.iter().any(|peer| peer != me) { NOTICE } else { Duration::ZERO }
    }
}

/// Follows the lists of the link until it ends.
pub(super) async fn follow(state: Arc<State>, mut lists: watch::Receiver<Listed>) {
    let me = &state.facts.peer;
    lists.mark_changed();
    loop {
        let listed = state.peers.lock().listed.clone();
        let look_around = async {
            sleep(PROBE_PAUSE).await;
            tokio::join!(ask_others(&state, &listed.list), probe(me, &listed.list))
        };
        tokio::select! {
            changed = lists.changed() => {
                if changed.is_err() {
                    return;
                }
                let listed = lists.borrow_and_update().clone();
                state.names.set_fallbacks(&listed.list.server_addresses);
                state.peers.lock().on_link(listed);
            }
            (current, unreachable) = look_around, if shows_others(me) && !listed.is_current => {
                state.peers.lock().on_probes(current, unreachable);
            }
        }
        state.show_peers();
    }
}

/// `GET /api/proxy/peers/{xauth}`: the leader's list in protobuf, while this proxy follows the
/// leader. The list is no secret, so `xauth` only names the product.
pub(super) async fn page(
    state: extract::State<Arc<State>>,
    Path(xauth): Path<String>,
) -> Result<Vec<u8>, StatusCode> {
    if xauth != product(&state) {
        return Err(StatusCode::FORBIDDEN);
    }
    let Listed { list, is_current, .. } = state.peers.lock().listed.clone();
    is_current.then(|| about_proxies(list).encode_to_vec()).ok_or(StatusCode::SERVICE_UNAVAILABLE)
}

fn product(state: &State) -> String {
    xauth(&[&state.config().product_name])
}

/// The newest list among the proxies that follow a leader.
async fn ask_others(state: &State, list: &Peers) -> Option<Peers> {
    let lists = ask(state, &list.admin_addrs).await.into_iter().filter_map(|(_, answer)| answer);
    lists.filter(|list| list.number > 0).max_by_key(|list| list.number)
}

/// Asks the other proxies for the leader's list. It is empty for a proxy that has none, and `None`
/// if no proxy of this product answers.
pub(super) async fn ask(state: &State, admin_addrs: &[String]) -> Vec<(String, Option<Peers>)> {
    let (path, mut asks) = (format!("/api/proxy/peers/{}", product(state)), JoinSet::new());
    for address in admin_addrs.iter().filter(|it| **it != state.facts.admin_addr).cloned() {
        let request = Request::get(&path);
        asks.spawn(async move {
            let answer = timeout(PROBE_TIMEOUT, async {
                let response = send(&address, request, Vec::new()).await.ok()?;
                match response.status() {
                    StatusCode::OK => {
                        let body = to_bytes(response.into_body(), BODY_BYTES_MAX).await.ok()?;
                        Peers::decode(body).ok()
                    }
                    StatusCode::SERVICE_UNAVAILABLE => Some(Peers::default()),
                    _ => None,
                }
            });
            let answer = answer.await.ok().flatten();
            (address, answer)
        });
    }
    asks.join_all().await
}

/// The other proxies in the list that accept no connection.
async fn probe(me: &Peer, list: &Peers) -> Vec<Peer> {
    let mut probes = JoinSet::new();
    for peer in list.peers.iter().filter(|peer| *peer != me).cloned() {
        probes.spawn(async move {
            let addresses = [&peer.cluster_addr, &peer.sentinel_addr, &peer.tls_addr, &peer.addr];
            let address = addresses.into_iter().find(|address| !address.is_empty())?;
            let connected = timeout(PROBE_TIMEOUT, TcpStream::connect(address.clone())).await;
            (!matches!(connected, Ok(Ok(_)))).then_some(peer)
        });
    }
    probes.join_all().await.into_iter().flatten().collect()
}
