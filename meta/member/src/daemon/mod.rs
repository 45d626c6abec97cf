//! A whole member, from its configuration to a served port and back.
//!
//! - [`Plan`]: everything that a member is run with. `configured` makes it from a configuration
//!   file.
//! - `founding`: how a member with an empty data directory begins.
//! - `duties`: what a member does on its own.
//! - `port`: serves the port. `servers`: the driver, as the port's calls use it.
//!
//! [`run_plan`] wires these together and has no rules of its own.

mod configured;
mod duties;
pub mod founding;
mod plan;
mod port;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use codis_service::config::Secret;
use codis_service::protected::OpenPort;
use tokio::net::{TcpListener, lookup_host};
use tokio::runtime::Handle;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::timeout;

use crate::auth::Token;
use crate::server::dns::{self, Dns};
use crate::server::{About, Parts, Services, StandbyAccess, Tls};
use crate::transport::{Dialer, Hall, Me, Peers};
use codis_raft::node::{Node, Standing, Stopper};
use codis_raft::{DiskStore, Identity};
use founding::{Beginning, Founders};
use port::Port;

pub use crate::config::Times;
pub use configured::run;
pub use plan::Plan;

/// How long a leader that shuts down may take to choose another member, and then waits for that
/// member to take over.
const HAND_OVER: Duration = Duration::from_secs(1);

/// How long to wait for the member's thread to end. While its disk hangs, it does not.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// A member that has begun.
struct Begun {
    node: Node,
    stopper: Stopper,
    peers: Peers,
}

/// A member that has begun and serves its port.
#[derive(Clone)]
pub struct Ready {
    /// The address of the port.
    pub address: SocketAddr,
    /// The member.
    pub node: Node,
}

/// Runs a member until `shutdown`. `ready` is called once the member has begun and everything is
/// served. Before that, the port only answers other members that want to found a group with this
/// one.
///
/// # Errors
/// Why the member cannot run or continue: a sentence for the operator.
pub async fn run_plan(
    plan: Plan,
    ready: impl FnOnce(Ready) + Send,
    shutdown: impl Future<Output = ()> + Send,
) -> Result<(), String> {
    tokio::pin!(shutdown);
    let started = SystemTime::now();
    // First: whoever can connect to `admin_addr` may expect `dns_addr` to answer, too.
    let dns = bind_dns(&plan).await?;
    let (listener, address) = listen(&plan).await?;
    let whose = DiskStore::identity(&plan.data_dir).map_err(|error| error.to_string())?;
    let founders = founders(&plan, whose)?;
    codis_service::data_dir::announce("member", &plan.data_dir, whose.is_some());
    let hall = Hall { id: founders.me, product: plan.product.clone(), group: founders.group };
    let token_of = |password: &Secret| Token::new(password.expose()).map_err(|it| it.to_string());
    let token = token_of(&plan.product_auth)?.accepting(token_of(&plan.product_auth_also)?);
    let viewer = token_of(&plan.viewer_auth)?;
    let services = Services::new(hall, token.clone())
        .with_http_compat(plan.http_compat)
        .with_viewer(&viewer)
        .with_certificates(plan.certificates())
        .with_standby(&plan.standby.token)
        .with_protection(plan.protected_mode && plan.product_auth.is_empty());
    let mut port = Port::open(listener, services.clone(), plan.tls.clone());
    // Dropping the set ends its tasks.
    let mut beside = JoinSet::new();
    if let Some((sockets, domain)) = dns {
        beside.spawn(Dns::new(services.clone(), &plan.product, domain).serve(sockets));
    }
    let dialer = Dialer::new(token, plan.tls.as_ref().map(Tls::client));
    let beginning = tokio::select! {
        beginning = beginning(whose, &founders, &dialer, &services, address) => beginning?,
        reason = port.ended() => return Err(reason),
        () = &mut shutdown => return Ok(()),
    };
    let Begun { node, stopper, peers } = begin(&plan, &founders, beginning, dialer).await?;
    let about = About {
        product: plan.product.clone(),
        admin_addr: shown_address(address, &peers.me().address),
        data_dir: plan.data_dir.display().to_string(),
        started,
    };
    let driver = codis_reconcile::start(
        node.clone(),
        plan.product_auth.expose().to_owned(),
        plan.servers.clone(),
        &plan.data_dir,
    );
    let (servers, others) = (Arc::new(driver), peers.clone());
    let password = plan.product_auth.expose().to_owned();
    let access = crate::server::ServerAccess { dialer: plan.servers.clone(), password };
    let trust = plan.standby.trust.clone().or_else(|| plan.tls.as_ref().map(Tls::client));
    let standby = StandbyAccess { trust, listen: Some(address.ip()), ..plan.standby.clone() };
    services.begin(Parts { node: node.clone(), peers: others, servers, access, standby, about });
    beside.spawn(node.clone().drive(crate::server::Reshape::new(services.clone())));
    if let Some(coordinator) = plan.coordinator.clone() {
        beside
            .spawn(node.clone().drive(crate::compat::Publish::new(services.clone(), coordinator)));
    }
    ready(Ready { address, node: node.clone() });
    let result = tokio::select! {
        reason = duties::attend(&plan, &node) => Err(reason),
        reason = port.ended() => Err(reason),
        () = services.shutdown_requested() => Ok(()),
        () = shutdown => Ok(()),
    };
    beside.shutdown().await;
    hand_over(&node).await;
    services.leave_backups().await;
    port.close().await;
    peers.close();
    stop(stopper).await;
    result
}

/// The address for links to this member's pages: `own`, which the other members use, unless the
/// port is open to this machine only.
fn shown_address(bound: SocketAddr, own: &str) -> String {
    if bound.ip().is_loopback() || own.is_empty() { bound.to_string() } else { own.to_owned() }
}

async fn listen(plan: &Plan) -> Result<(TcpListener, SocketAddr), String> {
    let address = &plan.listen;
    let failed = |error: std::io::Error| {
        format!("cannot listen on {address}: {error}; free the address, or set another admin_addr")
    };
    let mut addresses: Vec<SocketAddr> = lookup_host(address).await.map_err(failed)?.collect();
    if plan.protected_mode && plan.product_auth.is_empty() {
        let port = OpenPort { address_key: "admin_addr", password_key: "product_auth" };
        addresses = port.protect(addresses)?;
        reached_by_founders(plan).await?;
    }
    let listener = TcpListener::bind(&addresses[..]).await.map_err(failed)?;
    let bound = listener.local_addr().map_err(failed)?;
    Ok((listener, bound))
}

/// Binds the DNS sockets if `dns_addr` is set. Returns them with the domain.
async fn bind_dns(plan: &Plan) -> Result<Option<(dns::Sockets, &str)>, String> {
    let Some((address, domain)) = &plan.dns else { return Ok(None) };
    let failed = |error: std::io::Error| {
        format!(
            "cannot listen on dns_addr {address}: {error}; free the address, or set another one"
        )
    };
    let sockets = dns::Sockets::bind(address).await.map_err(failed)?;
    let bound = sockets.address().map_err(failed)?;
    tracing::info!("answering DNS queries for {}.{domain} at {bound}", plan.product);
    Ok(Some((sockets, domain)))
}

/// Refuses a member that only its own machine can reach while other members of the group are on
/// other machines. They would try to reach it forever.
async fn reached_by_founders(plan: &Plan) -> Result<(), String> {
    for (id, address) in &plan.founders {
        // An address that does not resolve now is resolved again when the group is founded.
        let Ok(found) = lookup_host(address).await else { continue };
        if found.into_iter().any(|address| !address.ip().is_loopback()) {
            return Err(format!(
                "member {id} at {address} is on the network, but without a password each member \
                 accepts connections from its own machine only: set the same product_auth on all \
                 members, or protected_mode = false if nobody else can reach them"
            ));
        }
    }
    Ok(())
}

/// The founding members of the group, whether or not it has been founded yet.
fn founders(plan: &Plan, whose: Option<Identity>) -> Result<Founders, String> {
    let own = match (&plan.own, whose) {
        (Ok((id, _)), Some(whose)) if *id != whose.member => {
            return Err(format!(
                "the data directory {} belongs to member {}, but the configuration says that this \
                 is member {id}: correct data_dir, member_id or members",
                plan.data_dir.display(),
                whose.member
            ));
        }
        (Ok(own), _) => own.clone(),
        (Err(_), Some(whose)) => (whose.member, String::new()),
        (Err(reason), None) => return Err(reason.clone()),
    };
    Ok(Founders::new(&plan.product, own, plan.founders.clone()))
}

/// The group's id, and whether this member founds it. The port is at `address`.
async fn beginning(
    whose: Option<Identity>,
    founders: &Founders,
    dialer: &Dialer,
    services: &Services,
    address: SocketAddr,
) -> Result<(u64, Beginning), String> {
    if let Some(Identity { group, .. }) = whose {
        // The data directory has the rest.
        return Ok((group, Beginning::Join { group, is_member: true }));
    }
    let say = |waits: &str| services.wait_for(waits);
    let beginning = if founders.members.len() > 1 {
        founding::settle(founders, dialer, say).await?
    } else if address.ip().is_loopback() {
        // Members that could call are on the same machine, and have most likely lost the same disk.
        Beginning::Found
    } else {
        founding::settle_alone(founders, dialer, || services.take_callers(), say).await?
    };
    let group = match &beginning {
        Beginning::Found => {
            tracing::info!("starting as member {} of a new group", founders.me);
            founders.group
        }
        Beginning::Join { group, is_member } => {
            say_joining(founders, *is_member);
            *group
        }
    };
    Ok((group, beginning))
}

fn say_joining(founders: &Founders, is_member: bool) {
    let me = founders.me;
    let address = founders.members.get(&me).map_or("HOST:PORT", String::as_str);
    if is_member {
        tracing::info!("starting as member {me} of an existing group; waiting for its state");
    } else {
        tracing::warn!(
            "the group does not have member {me} yet: run codis-admin meta add --id {me} --addr \
             {typed}",
            typed = codis_conventions::shell::word(address)
        );
    }
}

/// Opens the data directory and starts the member from it.
async fn begin(
    plan: &Plan,
    founders: &Founders,
    (group, beginning): (u64, Beginning),
    dialer: Dialer,
) -> Result<Begun, String> {
    let identity = Identity { group, member: founders.me };
    let config = plan.node_config(identity);
    let founding = (beginning == Beginning::Found).then(|| founders.founding());
    let address = founders.members.get(&founders.me).cloned().unwrap_or_default();
    let me = Me { id: founders.me, group, address };
    let peers = Peers::new(me, dialer, founders.others(), Handle::current());
    let (outbox, dir) = (peers.outbox(), plan.data_dir.clone());
    let start = move || {
        let (store, loaded) = DiskStore::open(&dir, identity, founding.as_ref())
            .map_err(|error| error.to_string())?;
        Node::start(config, store, loaded, outbox).map_err(|error| error.to_string())
    };
    let started = spawn_blocking(start).await;
    let (node, stopper) =
        started.map_err(|_| "the member could not be started: see the log".to_owned())??;
    peers.follow(node.members());
    Ok(Begun { node, stopper, peers })
}

/// A leader that shuts down transfers the leadership first, so that the group does not have to wait
/// for an election timeout.
async fn hand_over(node: &Node) {
    if matches!(timeout(HAND_OVER, node.hand_over()).await, Ok(true)) {
        let mut standing = node.standing();
        let another = |standing: &Standing| !standing.leads && standing.leader != 0;
        // If this fails, the other members elect a leader after the timeout.
        let _ = timeout(HAND_OVER, standing.wait_for(another)).await;
    }
}

async fn stop(stopper: Stopper) {
    // An inner error means that the thread panicked, which is logged already.
    if timeout(STOP_TIMEOUT, spawn_blocking(|| stopper.stop())).await.is_err() {
        tracing::warn!("the disk does not answer: not waiting for the last write to the log");
    }
}
