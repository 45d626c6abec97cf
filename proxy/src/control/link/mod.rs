//! The link to the metadata group: how a proxy follows it.
//!
//! ```text
//!             ┌─ follower ─ one stream at a time to the member that leads ─┐
//! received <──┤  addresses, failure: where to go on, and why               │
//!             │  session: register, take topologies, acknowledge           │
//!             └────────────────────────────────────────────────────────────┘
//! received ──> save     the newest goes to the disk        ──┐
//! received ──> install  the newest goes to every shard       ├──> acks ──> session
//! session  ──> orders   carries out operators' orders
//! session  <─> scripts  those of all proxies reach every shard
//! session  ──> peers    the list of proxies, for clients
//! session  <─> limits   the users' limits, divided among the shards
//! session  <─> held     the writes of closed clients that wait at a barrier
//! shards   ──> Settled                                     ──┘
//! ```
//!
//! The tasks run on the control thread and share [`Shared`]; none waits for another. The channels
//! between them hold only the newest value. However many changes arrive while a disk or a shard is
//! slow, only the last one is processed.
//!
//! The follower ends by itself only if the group refuses a proxy that serves no client yet. Even
//! then it goes on if the process runs a member into which a backup may be restored. Losing the
//! group changes nothing for clients, unless a master loses its replicas too.
//!
//! The rest of the process uses [`Link`]. Nothing here knows about the sockets of clients or
//! servers.

mod acks;
mod addresses;
mod failure;
mod follower;
mod held;
mod install;
mod limits;
mod open;
mod orders;
mod register;
mod save;
mod scripts;
mod session;
mod setter;
mod start;
mod stats;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod usage;

pub(super) use scripts::share_scripts;
pub(crate) use setter::Setter;
pub use start::{Begin, FIRST_WAIT};

use super::admin_ports;
use super::peers::{self, Listed};
use super::state::State;
use super::{Facts, Signals};
use crate::persisted::{DataDir, PersistedTopology};
use acks::Acks;
use codis_dataplane::config::ProxyConfig;
use codis_dataplane::engine::SharedClaims;
use codis_dataplane::topology::Topology;
use codis_member::auth::Token;
use codis_proto::link::v1 as wire;
use codis_proto::meta::v1 as pb;
use follower::Follower;
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tracing::warn;

/// How long the proxy waits for the group to hear that it stops.
const STOPPING_MAX: Duration = Duration::from_secs(1);

/// How long the proxy waits until the group has its new registration.
const MOVING_MAX: Duration = Duration::from_secs(5);

/// The group's addresses, and the CA to verify its members.
#[derive(Debug, Clone)]
pub struct LinkConfig {
    /// Members as `host:port`, the nearest first.
    pub addresses: Vec<String>,
    /// The PEM text of the CA that signed the members' certificates. Without it, connections use no
    /// TLS.
    pub tls_ca: Option<codis_service::tls::Reloaded<codis_service::tls::Trust>>,
    /// Whether this process replaces another one, which continues if the group refuses this one.
    pub is_successor: bool,
}

/// The proxy's data directory, and what it held at start.
#[derive(Debug)]
pub struct Kept {
    /// The directory.
    pub dir: Arc<DataDir>,
    /// The topology in it, if there is one and it is intact.
    pub topology: Option<PersistedTopology>,
}

/// The state of the link, as INFO and the admin pages show it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Status {
    /// Whether the stream to the group is open.
    pub(super) connected: bool,
    /// The leader that the stream is connected to; the last one while disconnected.
    pub(super) leader: String,
    /// The newest epoch that the group sent.
    pub(super) epoch: u64,
    /// The newest epoch that was acknowledged or sent in a registration.
    pub(super) acked_epoch: u64,
    /// Why the last attempt to reach the group failed; empty while connected.
    pub(super) last_refusal: String,
    /// The leader's last verdict: masters answer it, but not this proxy.
    #[serde(skip)]
    pub(super) failing: bool,
    /// The id of the metadata group that the topology is from; 0 if there is none.
    #[serde(skip)]
    pub(super) cluster: u64,
}

/// A topology from the group.
#[derive(Debug, Clone)]
struct Received {
    /// The id of the metadata group that it came from.
    cluster: u64,
    /// As the group sent it.
    sent: Arc<pb::Topology>,
    /// As the proxy uses it.
    topology: Arc<Topology>,
}

/// What identifies this process on the group's list. It changes while the process is being
/// replaced.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Registration {
    /// Identifies the proxy.
    pub(super) token: String,
    /// The address of the admin pages.
    pub(super) admin_addr: String,
}

/// The state that the link's tasks share: the newest value of each.
struct Shared {
    status: watch::Sender<Status>,
    received: watch::Sender<Option<Received>>,
    /// The counters to send next.
    stats: watch::Sender<Option<wire::Stats>>,
    /// What the proxy needs of the users' limits, and what a leader has given it last.
    demand: watch::Sender<wire::Demand>,
    shares: watch::Sender<wire::Shares>,
    /// What the shards have claimed for closed clients, and what all proxies hold for such clients.
    claims: Arc<SharedClaims>,
    held_elsewhere: watch::Sender<wire::HeldWrites>,
    /// The leader's last answer to whether the release of such writes is late.
    lateness: watch::Sender<wire::Lateness>,
    acks: Acks,
    scripts: scripts::Sharing,
    peers: watch::Sender<Listed>,
    /// Why the group will never accept this proxy.
    refused: watch::Sender<Option<String>>,
    /// An operator has removed the proxy, so it has to stop.
    removed: watch::Sender<bool>,
    /// The last message to the group. It is set when the proxy stops and has no connection to any
    /// server left.
    stopping: watch::Sender<Option<wire::Stopping>>,
    /// The token and admin address to register with, and those that the group knows.
    place: watch::Sender<Registration>,
    registered: watch::Sender<Registration>,
    /// Operators' orders to carry out.
    orders: mpsc::UnboundedSender<wire::Order>,
    /// The outcomes of orders and flushes, to be sent on this stream or the next one.
    done: mpsc::UnboundedSender<wire::proxy_message::Body>,
    /// Clients are served with the persisted topology. From then on, no refusal ends the process.
    serves_persisted: watch::Sender<bool>,
    /// Why the persisted topology must not be used: the refusal of another group.
    barred: watch::Sender<Option<String>>,
}

/// A proxy's link to its group.
pub struct Link {
    shared: Arc<Shared>,
    follower: JoinHandle<()>,
    setter: Setter,
    /// The persisted topology, until it is used.
    persisted: Option<PersistedTopology>,
    datacenter: String,
    /// The orders, until [`Self::attach`] starts the task that carries them out.
    orders: Option<mpsc::UnboundedReceiver<wire::Order>>,
}

/// Registers this process with another token and admin address.
#[derive(Clone)]
pub(super) struct Relocation(Arc<Shared>);

impl Relocation {
    /// Registers again as `place`, and waits a limited time until the group has accepted it. If the
    /// group is unreachable, the proxy registers as soon as it reconnects.
    pub(super) async fn move_to(&self, place: Registration) {
        let mut registered = self.0.registered.subscribe();
        self.0.place.send_replace(place.clone());
        let told = registered.wait_for(|registered| *registered == place);
        if tokio::time::timeout(MOVING_MAX, told).await.is_err() {
            let Registration { token, admin_addr } = place;
            warn!(
                "could not tell the metadata group within {MOVING_MAX:?} that this proxy is now \
                 {token}, with its admin pages at {admin_addr}"
            );
        }
    }
}

impl Signals {
    /// Starts to follow the group on the control thread. `shards` in `facts` gives the number of
    /// shards.
    ///
    /// # Errors
    /// A sentence: the configuration does not allow a connection to the group.
    pub fn follow(
        &self,
        link: LinkConfig,
        config: &ProxyConfig,
        facts: &Facts,
        kept: Kept,
    ) -> Result<Link, String> {
        let _inside = self.runtime.enter();
        Link::start(link, config, facts, kept)
    }
}

impl Link {
    /// Starts the tasks that need no shards: the follower, and saving the topologies that it
    /// receives.
    fn start(
        link: LinkConfig,
        config: &ProxyConfig,
        facts: &Facts,
        kept: Kept,
    ) -> Result<Self, String> {
        let password =
            Token::new(config.product_auth.expose()).map_err(|error| error.to_string())?;
        let Kept { dir, topology } = kept;
        // A topology without groups is as good as none.
        let persisted = topology.filter(|persisted| !persisted.topology.groups.is_empty());
        let epoch = persisted.as_ref().map_or(0, |persisted| persisted.topology.epoch);
        let cluster = persisted.as_ref().map_or(0, |persisted| persisted.cluster);
        let shows_proxies = peers::shows_others(&facts.peer);
        let has_list = shows_proxies && persisted.is_some();
        let list = if has_list { dir.load_proxies() } else { wire::Peers::default() };
        let (sender, orders) = mpsc::unbounded_channel();
        let (done, outcomes) = mpsc::unbounded_channel();
        let shared = Arc::new(Shared {
            status: watch::Sender::new(Status { acked_epoch: epoch, cluster, ..Status::default() }),
            received: watch::Sender::new(None),
            stats: watch::Sender::new(None),
            demand: watch::Sender::default(),
            shares: watch::Sender::default(),
            claims: Arc::default(),
            held_elsewhere: watch::Sender::default(),
            lateness: watch::Sender::default(),
            acks: Acks::new(facts.shards, epoch),
            scripts: scripts::Sharing::default(),
            peers: watch::Sender::new(Listed { list, is_current: false, is_persisted: true }),
            refused: watch::Sender::new(None),
            removed: watch::Sender::new(false),
            stopping: watch::Sender::new(None),
            place: watch::Sender::new(Registration {
                token: facts.token.get(),
                admin_addr: facts.admin_addr.clone(),
            }),
            registered: watch::Sender::new(Registration::default()),
            orders: sender,
            done,
            serves_persisted: watch::Sender::new(false),
            barred: watch::Sender::new(None),
        });
        let saving = save::keep(Arc::clone(&dir), config.product_name.clone(), Arc::clone(&shared));
        tokio::spawn(saving);
        tokio::spawn(held::report(Arc::clone(&shared)));
        tokio::spawn(held::respect(Arc::clone(&shared)));
        if shows_proxies {
            tokio::spawn(save::keep_proxies(Arc::clone(&dir), Arc::clone(&shared)));
        }
        let dialer = open::Dialer::new(link.tls_ca.clone(), password);
        let setter = Setter { dialer: dialer.clone(), status: shared.status.subscribe() };
        let registration = register::registration(config, facts);
        let datacenter = config.proxy_datacenter.clone();
        let me = session::Me {
            registration,
            persisted_cluster: cluster,
            persisted: persisted.as_ref().map(|persisted| persisted.topology.clone()),
            awaits_backup: config.meta.embedded && cluster != 0 && !link.is_successor,
            datacenter: datacenter.clone(),
            token: facts.token.clone(),
            dir,
        };
        let follower = Follower::new(Arc::clone(&shared), link.addresses, (dialer, me), outcomes);
        let follower = tokio::spawn(follower.run());
        Ok(Self { shared, follower, setter, persisted, datacenter, orders: Some(orders) })
    }

    /// Starts the tasks that need the shards: installing topologies, collecting counters for the
    /// group, and carrying out operators' orders.
    pub(super) fn attach(&mut self, state: &Arc<State>) {
        if let Some(orders) = self.orders.take() {
            tokio::spawn(orders::obey(Arc::clone(state), orders, self.shared.done.clone()));
        }
        tokio::spawn(self.setter.dialer.clone().follow(state.configs()));
        tokio::spawn(install::install(Arc::clone(state), Arc::clone(&self.shared)));
        tokio::spawn(scripts::install(Arc::clone(state), Arc::clone(&self.shared)));
        tokio::spawn(limits::divide(Arc::clone(state), Arc::clone(&self.shared)));
        tokio::spawn(stats::report(Arc::clone(state), Arc::clone(&self.shared)));
        tokio::spawn(peers::follow(Arc::clone(state), self.shared.peers.subscribe()));
        tokio::spawn(admin_ports::check(Arc::clone(state), self.shared.peers.subscribe()));
    }

    /// The proxies that serve clients, as the leader has listed them last.
    #[must_use]
    pub fn peers(&self) -> wire::Peers {
        self.shared.peers.borrow().list.clone()
    }

    /// The claims that the shards share with each other, and with other proxies.
    #[must_use]
    pub fn claims(&self) -> Arc<SharedClaims> {
        Arc::clone(&self.shared.claims)
    }

    /// Records that `shard` has applied `epoch`, with no request by an older one in flight.
    pub(super) fn settled(&self, shard: usize, epoch: u64) {
        self.shared.acks.settled(shard, epoch);
    }

    /// Passes a client's flush on to the group's history.
    pub(super) fn flushed(&self, flush: pb::Flush) {
        // The link may have ended.
        let _ = self.shared.done.send(wire::proxy_message::Body::Flush(flush));
    }

    /// The state of the link, and its changes.
    pub(super) fn status(&self) -> watch::Receiver<Status> {
        self.shared.status.subscribe()
    }

    /// Returns a handle that passes the changes of clients to the group.
    pub(super) fn setter(&self) -> Setter {
        self.setter.clone()
    }

    /// Waits until the group refuses the proxy for good. Waits forever if it does not.
    pub(super) async fn refused(&self) -> String {
        refused(self.shared.refused.subscribe()).await
    }

    /// Waits until an operator removes the proxy.
    pub(super) async fn removed(&self) {
        if self.shared.removed.subscribe().wait_for(|removed| *removed).await.is_err() {
            std::future::pending().await
        }
    }

    /// Returns a handle that registers this process with another token and admin address.
    pub(super) fn relocation(&self) -> Relocation {
        Relocation(Arc::clone(&self.shared))
    }

    /// Tells the group that the proxy stops and has no connection to any server left. Gives up
    /// after a short time. `succeeded`: another process has replaced this one.
    pub(super) async fn stop(self, succeeded: bool) {
        self.shared.stopping.send_replace(Some(wire::Stopping { succeeded }));
        if tokio::time::timeout(STOPPING_MAX, self.follower).await.is_err() {
            warn!("could not tell the metadata group that the proxy stops: it did not answer");
        }
    }
}

async fn refused(mut reason: watch::Receiver<Option<String>>) -> String {
    let refused = reason.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
    match refused {
        Some(reason) => reason,
        None => std::future::pending().await,
    }
}
