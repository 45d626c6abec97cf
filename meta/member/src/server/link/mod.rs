//! The proxies' streams. Each proxy registers, follows the topology, acknowledges epochs and sends
//! its counters.
//!
//! The leader serves these streams. Work is shared between thousands of streams where possible.
//! Each topology change is encoded once (`feed`) and wakes each stream (`stream`) once.
//! Acknowledgements are written to the log together, in one proposal at a time (`acks`). `registry`
//! knows which streams are open. `presence` keeps the replicated state consistent with them, also
//! after a change of leader. `scripts` passes the scripts of each proxy on to the others.
//! `peers` tells proxies of each other, and `limits` divides the users' limits among them. `held`
//! lets a retry at one proxy wait for the older write at another.

mod acks;
mod failures;
mod feed;
mod held;
mod limits;
mod peers;
mod presence;
mod registry;
mod scripts;
mod stream;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use codis_problems::Problem;
use codis_proto::link::v1::{
    AclLogEntry, CrossSlot, Done, Former, KillClients, MemberMessage, ProxyMessage, ReadAclLog,
    Stats, member_message, order, proxy_message,
};
use codis_proto::meta::v1 as pb;
use futures_util::future::join_all;
use pb::command::Change;
use pb::outcome::Result as Answer;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Mutex, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataMap;
use tonic::{Status, Streaming};

use super::refused::stopping;
use acks::Acks;
use codis_proto::admin::v1::ServerFacts;
use codis_raft::node::{Membership, Node};
use codis_reconcile::Operations;
use feed::Feed;
use peers::Roster;
use registry::{Order, Registry};

/// The metadata key with the leader's address, for proxies that connect to another member.
const LEADER_KEY: &str = "codis-leader";

/// How long a proxy may take to send its registration.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the group may take to accept the registration.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// How often the connection of a proxy that carries out an order is checked, and how long it may be
/// missing.
const GONE_PERIOD: Duration = Duration::from_millis(500);
const GONE_AFTER: Duration = Duration::from_secs(5);

/// How long a proxy may take to send its ACL LOG, or a library with checks.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The most messages that are queued for a proxy's connection.
const OUT_MESSAGES_MAX: usize = 4;

/// Whether this member serves proxies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stand {
    /// It is the leader, in this term.
    Leads(u64),
    Follows,
    Stops,
}

/// All of the proxies' streams at this member.
pub(super) struct Links {
    node: Node,
    servers: Arc<dyn Operations>,
    feed: Feed,
    registry: Registry,
    acks: Acks,
    pub(super) scripts: Arc<scripts::Hub>,
    roster: Arc<Roster>,
    limits: Arc<limits::Divider>,
    held: held::Held,
    /// One client at a time reads ACL LOG, so that proxies have room for the orders of backups.
    client_order: Mutex<()>,
    stand: watch::Sender<Stand>,
}

impl Links {
    /// Starts the tasks that all streams share. They run until `tasks` is dropped.
    pub(super) fn start(
        node: &Node,
        servers: &Arc<dyn Operations>,
        tasks: &mut JoinSet<()>,
    ) -> Arc<Self> {
        let links = Arc::new(Self {
            node: node.clone(),
            servers: Arc::clone(servers),
            feed: Feed::new(),
            registry: Registry::default(),
            acks: Acks::default(),
            scripts: Arc::default(),
            roster: Arc::default(),
            limits: Arc::default(),
            held: held::Held::default(),
            client_order: Mutex::default(),
            stand: watch::Sender::new(Stand::Follows),
        });
        links.feed.install(&node.topology().borrow());
        tasks.spawn(Arc::clone(&links).watch_standing());
        tasks.spawn(Arc::clone(&links).feed_topologies());
        tasks.spawn(Arc::clone(&links).propose_acks());
        tasks.spawn(Arc::clone(&links).keep_presence());
        tasks.spawn(Arc::clone(&links).list_peers());
        tasks.spawn(Arc::clone(&links).divide_limits());
        links
    }

    /// Ends every stream.
    pub(super) fn stop(&self) {
        self.stand.send_replace(Stand::Stops);
    }

    /// Waits until all streams must end.
    pub(super) fn stopped(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut stand = self.stand.subscribe();
        async move {
            // An error means that the member has ended.
            let _ = stand.wait_for(|stand| *stand == Stand::Stops).await;
        }
    }

    /// How many streams are open.
    pub(super) fn count(&self) -> usize {
        self.registry.count()
    }

    /// See [`Registry::protocols`].
    pub(super) fn protocols(&self) -> BTreeMap<String, u32> {
        self.registry.protocols()
    }

    /// See [`Registry::processes`].
    pub(super) fn processes(&self) -> BTreeMap<String, u64> {
        self.registry.processes()
    }

    /// The clock of each connected proxy, by its token.
    pub(super) fn clocks(&self) -> BTreeMap<String, codis_service::clock::Reading> {
        self.registry.clocks()
    }

    /// Whether the proxy's stream to this member is open, and the time and content of its last
    /// counters (0 for never).
    pub(super) fn seen(&self, token: &str) -> (bool, u64, Option<Stats>) {
        self.registry.seen(token)
    }

    /// Like [`Links::seen`], but without the large parts of the counters.
    pub(super) fn seen_briefly(&self, token: &str) -> (bool, u64, Option<Stats>) {
        self.registry.seen_briefly(token)
    }

    /// Sends an operator's order to a proxy and waits for the outcome. Returns notes for the
    /// operator.
    pub(super) async fn order(
        &self,
        token: &str,
        what: order::What,
        patience: Duration,
    ) -> Result<Vec<Problem>, Status> {
        Ok(self.outcome(token, what, patience).await?.problems)
    }

    /// The entries of ACL LOG of all connected proxies that have one.
    pub(super) async fn acl_log(&self, read: ReadAclLog) -> Result<Vec<AclLogEntry>, Status> {
        let (_one, protocols) = (self.client_order.lock().await, self.protocols());
        let tokens = protocols.keys();
        let ask = |token| self.outcome(token, order::What::ReadAclLog(read), ANSWER_TIMEOUT);
        let all: Result<Vec<Done>, Status> =
            join_all(tokens.map(String::as_str).map(ask)).await.into_iter().collect();
        Ok(all?.into_iter().flat_map(|done| done.acl_log).collect())
    }

    /// Closes clients on the proxies with these tokens, and returns how many.
    pub(super) async fn kill_clients(
        &self,
        tokens: &[String],
        kill: &KillClients,
    ) -> Result<u64, Status> {
        let _one = self.client_order.lock().await;
        let order =
            |token| self.outcome(token, order::What::KillClients(kill.clone()), ANSWER_TIMEOUT);
        let all = join_all(tokens.iter().map(String::as_str).map(order)).await;
        all.into_iter().map(|done| Ok(done?.killed)).sum()
    }

    /// A function library with checks, which only proxies can write. `None` if it cannot have any.
    pub(super) async fn add_checks(&self, code: Vec<u8>) -> Result<Option<Vec<u8>>, Status> {
        let able = self.protocols();
        let token = fastrand::choice(able.keys())
            .ok_or_else(|| Status::unavailable("no proxy is connected"))?;
        Ok(self.outcome(token, order::What::AddChecks(code), ANSWER_TIMEOUT).await?.library)
    }

    async fn outcome(
        &self,
        token: &str,
        what: order::What,
        patience: Duration,
    ) -> Result<Done, Status> {
        let away = || {
            let message = format!("proxy {token} is not connected: see codis-admin proxy list");
            Status::failed_precondition(message)
        };
        let (process, orders) = self.registry.orders(token).ok_or_else(away)?;
        let mut waiting = self.registry.expect_done();
        let order = Order { number: waiting.number, what };
        orders.try_send(order).map_err(|error| match error {
            TrySendError::Full(_) => {
                Status::resource_exhausted(format!("proxy {token} has another order: try again"))
            }
            TrySendError::Closed(_) => away(),
        })?;
        // These status codes are final, so that clients do not retry the order automatically.
        let outcome = tokio::select! {
            done = &mut waiting.done => done.unwrap_or_default(),
            () = self.gone(process) => {
                let message = format!("lost the connection to proxy {token} before it answered: \
                                       see its log");
                return Err(Status::aborted(message));
            }
            () = sleep(patience) => {
                let message = format!("proxy {token} did not answer within {patience:?}: see its \
                                       log");
                return Err(Status::aborted(message));
            }
        };
        match outcome.error.as_str() {
            "" => Ok(outcome),
            error => Err(Status::failed_precondition(format!("proxy {token}: {error}"))),
        }
    }

    /// Waits until a process has had no stream to this member for [`GONE_AFTER`].
    async fn gone(&self, process: u64) {
        let mut missing = Duration::ZERO;
        while missing < GONE_AFTER {
            sleep(GONE_PERIOD).await;
            let has_stream = self.registry.has_process(process);
            missing = if has_stream { Duration::ZERO } else { missing + GONE_PERIOD };
        }
    }

    /// See [`Registry::cross_slots`].
    pub(super) fn cross_slots(&self) -> Vec<CrossSlot> {
        self.registry.cross_slots()
    }

    /// The requests for each slot in 1,000 seconds, of all connected proxies together.
    pub(super) fn slot_loads(&self) -> Vec<u64> {
        self.registry.slot_loads()
    }

    /// Whether the master of a group with slots serves the leader.
    fn has_serving_master(&self) -> bool {
        let (topology, facts) = (Arc::clone(&self.node.topology().borrow()), self.servers.facts());
        let serves = |master: &str| {
            let is_well =
                |it: &ServerFacts| codis_reconcile::is_serving(it) && it.problem.is_none();
            facts.get(master).is_some_and(is_well)
        };
        let mut serving = topology.groups.iter().filter(|group| serves(&group.master));
        serving.any(|group| topology.slots.iter().any(|slot| slot.to == group.id))
    }

    /// Updates whether this member is the leader. Streams wait for this value instead of the node's
    /// standing, which changes with every log entry.
    async fn watch_standing(self: Arc<Self>) {
        let mut standing = self.node.standing();
        loop {
            let now = {
                let standing = standing.borrow_and_update();
                if standing.leads { Stand::Leads(standing.term) } else { Stand::Follows }
            };
            self.stand.send_if_modified(|stand| {
                let changed = *stand != now && *stand != Stand::Stops;
                if changed {
                    *stand = now;
                }
                changed
            });
            if standing.changed().await.is_err() {
                return;
            }
        }
    }

    async fn feed_topologies(self: Arc<Self>) {
        let mut topology = self.node.topology();
        loop {
            let newest = Arc::clone(&topology.borrow_and_update());
            self.feed.install(&newest);
            if topology.changed().await.is_err() {
                return;
            }
        }
    }

    /// The status that ends a stream to a member that does not serve it: it names the leader.
    fn redirect(&self) -> Status {
        if *self.stand.borrow() == Stand::Stops {
            return stopping();
        }
        // This must not wait for the member's thread, which may hang.
        let leader = self.node.standing().borrow().leader;
        let members = Arc::clone(&self.node.members().borrow());
        let mut metadata = MetadataMap::new();
        let address = members.addresses.get(&leader).filter(|_| leader != self.node.id());
        let Some(address) = address else {
            let message = "this member is not the leader, and knows no leader yet: try again or \
                           ask another member";
            return Status::unavailable(message);
        };
        if let Ok(value) = address.parse() {
            metadata.insert(LEADER_KEY, value);
        }
        let message = format!("this member is not the leader: member {leader} at {address} is");
        Status::with_metadata(tonic::Code::Unavailable, message, metadata)
    }

    /// Waits until the group has a member that is not among `known`. Returns the status that makes
    /// a proxy reconnect here at once, because only a welcome lists the members.
    async fn new_member(&self, known: &Membership) -> Status {
        let has_new = |now: &Arc<Membership>| {
            now.addresses.keys().any(|id| !known.addresses.contains_key(id))
        };
        if self.node.members().wait_for(has_new).await.is_err() {
            return stopping();
        }
        let mut metadata = MetadataMap::new();
        if let Some(Ok(own)) = known.addresses.get(&self.node.id()).map(|own| own.parse()) {
            metadata.insert(LEADER_KEY, own);
        }
        let message = "the group has a new member: connect again to learn its address";
        Status::with_metadata(tonic::Code::Unavailable, message, metadata)
    }

    /// Registers a proxy and starts its stream.
    pub(super) async fn admit(
        self: Arc<Self>,
        mut inbox: Streaming<ProxyMessage>,
    ) -> Result<Outbox, Status> {
        let mut stand = self.stand.subscribe();
        if !matches!(*stand.borrow_and_update(), Stand::Leads(_)) {
            return Err(self.redirect());
        }
        let (register, former, last) = first_message(&mut inbox).await?;
        let arriving = self.registry.arrive(&register.token);
        if let Some(topology) = last
            && !super::recovery::offer(&self.node, &*self.servers, register.cluster, topology).await
        {
            return Err(self.redirect());
        }
        let attendance = self.roster.attend(register.process);
        let change = Change::ProxyRegister(register.clone());
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        let outcome = tokio::select! {
            outcome = self.node.change(None, 0, change, deadline) => outcome?,
            _ = stand.changed() => return Err(self.redirect()),
        };
        for Former { token, temporary } in former {
            self.offline(&token, register.process, true).await;
            if temporary {
                self.forget(&token).await;
            }
        }
        // Before the welcome is made, so that no new member goes unnoticed.
        let known = Arc::clone(&self.node.members().borrow());
        let (proxy_id, (cluster, epoch), members) = self.introduce(&outcome).await?;
        let (out, outbox) = mpsc::channel(OUT_MESSAGES_MAX);
        let peers = self.roster.list().borrow().clone();
        let welcome = codis_proto::link::v1::Welcome { proxy_id, cluster, members, peers };
        let welcome = MemberMessage { body: Some(member_message::Body::Welcome(welcome)) };
        // This cannot fail: nothing has been sent before, so there is room.
        let _ = out.try_send(Ok(welcome));
        let stream =
            stream::Stream::new(Arc::clone(&self), &register, attendance, inbox, out, stand);
        drop(arriving);
        tokio::spawn(stream.run(known, epoch));
        Ok(ReceiverStream::new(outbox))
    }

    /// The proxy's number, the id of the group with its epoch, and the addresses of its members.
    async fn introduce(
        &self,
        outcome: &pb::Outcome,
    ) -> Result<(u64, (u64, u64), Vec<String>), Status> {
        let proxy_id = match &outcome.result {
            Some(Answer::Accepted(accepted)) => accepted.proxy_id,
            _ => 0,
        };
        let group =
            self.node.read_stale(|state| (state.data().cluster, state.data().epoch)).await?;
        let members = self.node.status().await?.addresses.into_values().collect();
        Ok((proxy_id, group, members))
    }
}

pub(super) type Outbox = ReceiverStream<Result<MemberMessage, Status>>;

/// Reads the registration, which must be the first message, with the former tokens of the process
/// and its last topology.
async fn first_message(
    inbox: &mut Streaming<ProxyMessage>,
) -> Result<(pb::ProxyRegister, Vec<Former>, Option<pb::Topology>), Status> {
    let first = timeout(REGISTER_TIMEOUT, inbox.message()).await.map_err(|_| {
        Status::deadline_exceeded(format!(
            "the proxy did not register within {} s",
            REGISTER_TIMEOUT.as_secs()
        ))
    })??;
    match first {
        Some(ProxyMessage {
            former,
            last_topology,
            body: Some(proxy_message::Body::Register(register)),
        }) => Ok((register, former, last_topology)),
        _ => Err(Status::invalid_argument("a proxy's stream begins with its registration")),
    }
}
