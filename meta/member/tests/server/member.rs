//! Members under test, each with its own data directory and port.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use codis_member::auth::Token;
use codis_member::config::HttpCompat;
use codis_member::server::{self, About, Parts, Services, Tls};
use codis_member::transport::{Dialer, Hall, Me, Peers};
use codis_problems::{Problem, Reason};
use codis_proto::admin::v1 as api;
use codis_proto::admin::v1::admin_client::AdminClient;
use codis_proto::link::v1::link_client::LinkClient;
use codis_proto::meta::v1 as pb;
use codis_raft::node::{Node, NodeConfig, Stopper};
use codis_raft::{Config, DiskStore, Founding, Identity};
use codis_reconcile::moves::{Memory, Verdicts};
use codis_reconcile::standby::{Journal, Upstream};
use codis_reconcile::{
    Fit, KeySample, Lost, Observation, OperationError, OperationResult, Operations, Polled, Reset,
    SentinelSeen, SlotWeight,
};
use codis_state::State;
use codis_testbed::{PATIENCE, free_port};
use futures_util::future::{BoxFuture, OptionFuture};
use parking_lot::Mutex;
use pb::command::Change;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;

pub(crate) type Admin = AdminClient<InterceptedService<Channel, Token>>;
pub(crate) type Link = LinkClient<InterceptedService<Channel, Token>>;

pub(crate) const PRODUCT: &str = "demo";
pub(crate) const CLUSTER: u64 = 0x00c0_d150;
const GROUP: u64 = 77;

/// Fake Redis servers that a test controls.
#[derive(Default)]
pub(crate) struct FakeServers {
    /// Why new servers are refused, if they are.
    pub(crate) refusal: Mutex<Option<String>>,
    pub(crate) notes: Mutex<Vec<Problem>>,
    pub(crate) facts: Mutex<Arc<BTreeMap<String, api::ServerFacts>>>,
    /// What the servers report when they are asked, if it differs from `facts`.
    pub(crate) answers: Mutex<Option<Arc<BTreeMap<String, api::ServerFacts>>>>,
    pub(crate) troubles: Mutex<Vec<Problem>>,
    /// The masters on which the fence was written.
    pub(crate) prepared: Mutex<Vec<String>>,
    pub(crate) moves: Mutex<api::Moves>,
    /// The weights of the slots, by master. Other masters cannot be scanned.
    pub(crate) weights: Mutex<BTreeMap<String, Vec<SlotWeight>>>,
    /// The keys by master. Those of other masters cannot be read.
    pub(crate) samples: Mutex<BTreeMap<String, Vec<KeySample>>>,
    /// What the leader knows about the sentinels.
    pub(crate) sentinels: Mutex<Arc<BTreeMap<String, api::Sentinel>>>,
    /// The replies of the sentinels, by address. Other sentinels do not respond.
    pub(crate) sentinels_seen: Mutex<BTreeMap<String, SentinelSeen>>,
    /// The servers of the pool that answer.
    pub(crate) pool: Mutex<BTreeMap<String, Observation>>,
    /// What happens during the next check or reset of a server.
    pub(crate) meanwhile: Mutex<Option<BoxFuture<'static, ()>>>,
}

#[tonic::async_trait]
impl Operations for FakeServers {
    async fn check_new_server(&self, _gid: u32, _addr: &str) -> OperationResult<Fit> {
        self.take_time().await;
        match self.refusal.lock().clone() {
            Some(why) => Err(Reason::quote(why).into()),
            None => {
                let notes = self.notes.lock().clone();
                Ok(Fit { notes, ..Fit::default() })
            }
        }
    }

    async fn ask_all(&self) -> Result<(), Lost> {
        if let Some(answers) = self.answers.lock().take() {
            *self.facts.lock() = answers;
        }
        Ok(())
    }

    async fn take_over(&self, _addr: &str, done: bool) -> OperationResult<api::TakenOver> {
        Ok(api::TakenOver { done, ..Default::default() })
    }

    async fn prepare_master(&self, addr: &str) -> OperationResult<()> {
        if let Some(why) = self.refusal.lock().clone() {
            return Err(Reason::quote(why).into());
        }
        self.prepared.lock().push(addr.to_owned());
        Ok(())
    }

    fn facts(&self) -> Arc<BTreeMap<String, api::ServerFacts>> {
        Arc::clone(&self.facts.lock())
    }

    fn moves(&self) -> api::Moves {
        self.moves.lock().clone()
    }

    async fn memory(&self, _addr: &str) -> OperationResult<Memory> {
        Ok(Memory { machine_bytes: Some(1 << 30), used_bytes: Some(0), ..Memory::default() })
    }

    async fn weigh(&self, addr: &str, _keys_max: u64) -> OperationResult<Vec<SlotWeight>> {
        let weights = self.weights.lock();
        weights.get(addr).cloned().ok_or_else(|| silent(addr))
    }

    async fn weigh_by(
        &self,
        addr: &str,
        rules: &[codis_proto::meta::v1::PlacementRule],
        keys_max: u64,
    ) -> OperationResult<Vec<SlotWeight>> {
        let Some(samples) = self.samples.lock().get(addr).cloned() else {
            return self.weigh(addr, keys_max).await;
        };
        let placement = codis_state::placement::Placement::of(rules).expect("they are rules");
        let mut weights = vec![SlotWeight::default(); 1024];
        for KeySample { database, keys, .. } in samples {
            keys.iter()
                .for_each(|key| weights[usize::from(placement.place(database, key))].keys += 1);
        }
        Ok(weights)
    }

    async fn index_of(&self, _: &str, _: u32) -> OperationResult<Option<Reason>> {
        Ok(None)
    }

    async fn lacking_type(&self, _: &str, _: &str) -> OperationResult<Option<String>> {
        Ok(None)
    }

    async fn sample(&self, addr: &str) -> OperationResult<Vec<KeySample>> {
        let samples = self.samples.lock();
        samples.get(addr).cloned().ok_or_else(|| silent(addr))
    }

    async fn key_usage(
        &self,
        addr: &str,
        _: codis_reconcile::moves::KeyChoice<'_>,
    ) -> OperationResult<codis_reconcile::moves::KeyUsage> {
        Err(silent(addr))
    }

    async fn read(
        &self,
        addr: &str,
        _: Vec<codis_client::Request>,
    ) -> OperationResult<Vec<codis_client::Value>> {
        Err(silent(addr))
    }

    fn sentinels(&self) -> Arc<BTreeMap<String, api::Sentinel>> {
        Arc::clone(&self.sentinels.lock())
    }

    async fn observe_sentinel(&self, addr: &str) -> OperationResult<SentinelSeen> {
        let seen = self.sentinels_seen.lock();
        seen.get(addr).cloned().ok_or_else(|| silent(addr))
    }

    fn problems(&self) -> Vec<Problem> {
        self.troubles.lock().clone()
    }

    async fn poll(&self, addr: &str) -> OperationResult<Observation> {
        self.pool.lock().get(addr).cloned().ok_or_else(|| silent(addr))
    }

    async fn databases(&self, _addr: &str) -> Option<u32> {
        None
    }

    async fn examine(&self, addr: &str) -> OperationResult<Observation> {
        Err(silent(addr))
    }

    async fn reset(&self, addr: &str, _run_id: &str, _how: Reset) -> OperationResult<()> {
        self.take_time().await;
        self.poll(addr).await.map(drop)
    }

    async fn answer(
        &self,
        _: &str,
        _: &str,
        _: codis_reconcile::Answer,
        _: bool,
    ) -> OperationResult<()> {
        Ok(())
    }

    async fn release(&self, _: api::ReleaseServersRequest) -> OperationResult<api::Released> {
        Err(OperationError::NoServer)
    }

    async fn try_settings(
        &self,
        _values: &BTreeMap<String, String>,
        _others: &[String],
    ) -> OperationResult<()> {
        Err(OperationError::NoServer)
    }

    async fn setting(&self, _: &str, _: &str) -> Option<String> {
        None
    }

    async fn knows(&self, _: &str, _: &str) -> Option<bool> {
        None
    }

    async fn remove_script_users(&self, _: &[String]) {}

    async fn enforce_settings(&self) -> OperationResult<()> {
        Err(OperationError::NoServer)
    }

    async fn forget_masters(&self, _sentinel: &str) -> OperationResult<()> {
        Ok(())
    }

    fn polled(&self) -> Arc<BTreeMap<String, Polled>> {
        Arc::default()
    }

    fn verdicts(&self) -> Verdicts {
        Verdicts::default()
    }

    fn names(&self) -> Arc<codis_service::names::Names> {
        Arc::default()
    }

    fn heard(&self, _proxy: &str, _silences: Vec<codis_proto::link::v1::Silence>) {}

    fn heard_late(&self, _addresses: Vec<String>) {}

    async fn pass_barrier(&self, _: u64) -> OperationResult<()> {
        Ok(())
    }

    fn set_upstream(&self, _: Option<Arc<Upstream<dyn Journal>>>) {}

    fn standby_trouble(&self) -> Option<String> {
        None
    }

    fn news(&self) -> Vec<Problem> {
        Vec::new()
    }
}

fn silent(addr: &str) -> OperationError {
    Reason::quote(format!("{addr} does not answer")).into()
}

impl FakeServers {
    async fn take_time(&self) {
        let meanwhile = self.meanwhile.lock().take();
        OptionFuture::from(meanwhile).await;
    }

    /// Sets the facts that the leader has about a server.
    pub(crate) fn show(&self, address: &str, facts: api::ServerFacts) {
        let mut shown = self.facts.lock();
        let mut all = (**shown).clone();
        all.insert(address.to_owned(), facts);
        *shown = Arc::new(all);
    }

    /// Makes a server look healthy.
    pub(crate) fn show_sound(&self, address: &str, master: Option<&str>) {
        let role = if master.is_some() { "slave" } else { "master" };
        self.show(
            address,
            api::ServerFacts {
                unix_ms: 1_700_000_000_123,
                role: role.to_owned(),
                master_addr: master.unwrap_or_default().to_owned(),
                master_link_up: master.is_some(),
                info: BTreeMap::from([("redis_version".to_owned(), "7.0.15".to_owned())]),
                ..Default::default()
            },
        );
    }
}

/// A running member that serves its port. Dropping it stops the member.
pub(crate) struct Member {
    pub(crate) node: Node,
    pub(crate) servers: Arc<FakeServers>,
    pub(crate) address: String,
    pub(crate) services: Services,
    token: Token,
    close: Option<oneshot::Sender<()>>,
    stopper: Option<Stopper>,
    _dir: TempDir,
}

/// How to start a member.
#[derive(Default)]
pub(crate) struct Options {
    pub(crate) auth: &'static str,
    pub(crate) tls: Option<Tls>,
    pub(crate) http_compat: HttpCompat,
}

impl Member {
    /// The only member of its group, with a product.
    pub(crate) async fn alone() -> Self {
        Self::alone_with(Options::default()).await
    }

    pub(crate) async fn alone_with(options: Options) -> Self {
        let address = format!("127.0.0.1:{}", free_port());
        let members = BTreeMap::from([(1, address)]);
        let member = Self::start(1, &members, Some(&members), options).await;
        member.create_product().await;
        member
    }

    /// A group of `count` members with a product. The first one in the list is the leader.
    pub(crate) async fn group(count: u64) -> Vec<Self> {
        let addresses: BTreeMap<u64, String> =
            (1..=count).map(|id| (id, format!("127.0.0.1:{}", free_port()))).collect();
        let mut members = Vec::new();
        for id in 1..=count {
            members.push(Self::start(id, &addresses, Some(&addresses), Options::default()).await);
        }
        eventually("a leader is elected", async || {
            members.iter().any(|member| member.node.standing().borrow().leads)
        })
        .await;
        members.sort_by_key(|member| !member.node.standing().borrow().leads);
        members[0].create_product().await;
        for member in &members {
            eventually("every member has the product", async || {
                member.node.read_stale(|state| state.data().product == PRODUCT).await == Ok(true)
            })
            .await;
        }
        members
    }

    /// A member at `addresses[id]` that founds the group with `founders`, or waits to be added.
    pub(crate) async fn start(
        id: u64,
        addresses: &BTreeMap<u64, String>,
        founders: Option<&BTreeMap<u64, String>>,
        options: Options,
    ) -> Self {
        let address = addresses[&id].clone();
        let token = Token::new(options.auth).expect("a token that headers can carry");
        let hall = Hall { id, product: PRODUCT.to_owned(), group: GROUP };
        let services = Services::new(hall, token.clone()).with_http_compat(options.http_compat);
        let me = Me { id, group: GROUP, address: address.clone() };
        let dialer = Dialer::new(token.clone(), options.tls.as_ref().map(Tls::client));
        let mut others = addresses.clone();
        others.remove(&id);
        let peers = Peers::new(me, dialer, others, Handle::current());
        let dir = TempDir::new().expect("a temporary directory");
        let (node, stopper) = start_node(id, dir.path(), founders, &peers);
        peers.follow(node.members());
        let servers = Arc::new(FakeServers::default());
        let about = About {
            product: PRODUCT.to_owned(),
            admin_addr: address.clone(),
            data_dir: "/data".to_owned(),
            started: SystemTime::UNIX_EPOCH,
        };
        services.begin(Parts {
            node: node.clone(),
            peers,
            servers: Arc::clone(&servers) as Arc<dyn Operations>,
            access: Default::default(),
            standby: Default::default(),
            about,
        });
        let close = serve(&address, services.clone(), options.tls).await;
        let (close, stopper) = (Some(close), Some(stopper));
        Self { node, servers, address, services, token, close, stopper, _dir: dir }
    }

    async fn create_product(&self) {
        let name = PRODUCT.to_owned();
        self.make(Change::ProductCreate(pb::ProductCreate {
            name,
            cluster: CLUSTER,
            ..Default::default()
        }))
        .await;
    }

    /// Makes a change directly, not through the port.
    pub(crate) async fn make(&self, change: Change) -> pb::Outcome {
        self.node.change(None, 0, change, Instant::now() + PATIENCE).await.expect("a good change")
    }

    /// Creates group `gid` with these servers, all healthy; the first one is the master.
    pub(crate) async fn make_group(&self, gid: u32, servers: &[&str]) {
        self.make(Change::GroupCreate(pb::GroupCreate { group: gid })).await;
        for address in servers {
            let address = (*address).to_owned();
            let add = pb::ServerAdd { group: gid, address: address.clone(), ..Default::default() };
            self.make(Change::ServerAdd(add)).await;
            let master = servers.first().filter(|master| ***master != address);
            self.servers.show_sound(&address, master.copied());
        }
    }

    pub(crate) async fn epoch(&self) -> u64 {
        self.node.read_stale(|state| state.epoch()).await.expect("it runs")
    }

    pub(crate) fn channel(&self) -> Channel {
        Channel::from_shared(format!("http://{}", self.address)).expect("an address").connect_lazy()
    }

    pub(crate) fn admin(&self) -> Admin {
        AdminClient::with_interceptor(self.channel(), self.token.clone())
    }

    pub(crate) fn link(&self) -> Link {
        LinkClient::with_interceptor(self.channel(), self.token.clone())
    }

    /// Closes the port, as the end of the process would.
    pub(crate) fn close(&mut self) {
        self.close = None;
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.close = None;
        if let Some(stopper) = self.stopper.take() {
            stopper.stop();
        }
    }
}

fn start_node(
    id: u64,
    dir: &std::path::Path,
    founders: Option<&BTreeMap<u64, String>>,
    peers: &Peers,
) -> (Node, Stopper) {
    let identity = Identity { group: GROUP, member: id };
    let snapshot = State::new().snapshot();
    let founding = founders.map(|members| Founding { members: members.clone(), snapshot });
    let (store, loaded) =
        DiskStore::open(dir, identity, founding.as_ref()).expect("a directory of its own");
    // Tests expect the leader to stay, so a short stall must not start an election.
    let usual = Config::new(id, GROUP, fastrand::u64(1..));
    let raft = Config { seed: id, election_ticks: 50, answer_ticks: 250, ..usual };
    let config = NodeConfig { raft, tick: Duration::from_millis(20) };
    Node::start(config, store, loaded, peers.outbox()).expect("a sound store")
}

/// Serves a port; dropping the result closes it.
pub(crate) async fn serve(
    address: &str,
    services: Services,
    tls: Option<Tls>,
) -> oneshot::Sender<()> {
    let address: SocketAddr = address.parse().expect("an address");
    let listener = TcpListener::bind(address).await.expect("a free port");
    let (close, closed) = oneshot::channel::<()>();
    tokio::spawn(async move {
        let closed = async {
            let _ = closed.await;
        };
        let served = server::serve(listener, services, tls.as_ref(), closed).await;
        served.expect("the port can be served");
    });
    close
}

/// Polls `condition` until it holds.
pub(crate) async fn eventually(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !condition().await {
        assert!(Instant::now() < deadline, "within {PATIENCE:?} this did not happen: {what}");
        sleep(Duration::from_millis(5)).await;
    }
}
