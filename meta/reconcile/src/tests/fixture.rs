//! A member alone in its group, and proxies that follow it.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use codis_conventions::connection;
use codis_proto::meta::v1 as pb;
use codis_state::State;
use codis_testbed::{Client, Redis, RedisOptions, Value};
use parking_lot::Mutex;
use pb::command::Change;
use tempfile::TempDir;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

use crate::failover::inquiry;
use crate::redis::servers::RedisServers;
use crate::server::{Marks, Servers};
use crate::server::{Observation, ServerError};
use crate::{Reconciler, start};
use codis_client::Dialer;
use codis_raft::Config;
use codis_raft::disk::{DiskStore, Founding, Identity};
use codis_raft::node::{Node, NodeConfig, Stopper};

/// A member that is the leader of a group of one.
pub(super) struct Meta {
    pub(super) node: Node,
    stopper: Option<Stopper>,
    pub(super) folder: TempDir,
}

impl Drop for Meta {
    fn drop(&mut self) {
        if let Some(stopper) = self.stopper.take() {
            stopper.stop();
        }
    }
}

impl Meta {
    /// Starts a member with the product "demo".
    pub(super) async fn start() -> Meta {
        let folder = TempDir::with_prefix("codis-drive-").expect("a temporary folder can be made");
        let (node, stopper) = member(folder.path());
        let meta = Meta { node, stopper: Some(stopper), folder };
        let product = pb::ProductCreate {
            name: "demo".to_owned(),
            cluster: 1,
            // A slow server is not replaced, unless a test is about failovers.
            settings: [("failover_after".to_owned(), "1m".to_owned())].into(),
            ..pb::ProductCreate::default()
        };
        meta.ok(Change::ProductCreate(product)).await;
        meta
    }

    /// The same, with a group 1 of these servers, master first, which has every slot.
    pub(super) async fn with_group(servers: &[&str]) -> Meta {
        let meta = Meta::start().await;
        meta.group(1, servers).await;
        let slots = Some(pb::SlotRange { first: 0, last: 1023 });
        meta.ok(Change::SlotsAssign(pb::SlotsAssign { slots, group: 1 })).await;
        meta
    }

    /// The same, with the default time after which a master is replaced.
    pub(super) async fn with_failovers(servers: &[&str]) -> Meta {
        let meta = Meta::with_group(servers).await;
        meta.set("failover_after", "").await;
        meta
    }

    pub(super) async fn group(&self, group: u32, servers: &[&str]) {
        self.ok(Change::GroupCreate(pb::GroupCreate { group })).await;
        for server in servers {
            let address = (*server).to_owned();
            let change = pb::ServerAdd { group, address, ..pb::ServerAdd::default() };
            self.ok(Change::ServerAdd(change)).await;
        }
    }

    pub(super) fn drive(&self, password: &str) -> Reconciler {
        start(self.node.clone(), password.to_owned(), Dialer::default(), self.folder.path())
    }

    /// Makes a change that must be accepted. Returns the epoch.
    pub(super) async fn ok(&self, change: Change) -> u64 {
        let deadline = Instant::now() + codis_testbed::PATIENCE;
        let made = self.node.change(None, 0, change.clone(), deadline).await;
        made.unwrap_or_else(|error| panic!("{change:?}: {error}")).epoch
    }

    pub(super) async fn promote(&self, target: &str) -> u64 {
        let change = pb::GroupPromoteBegin { group: 1, target: target.to_owned() };
        self.ok(Change::GroupPromoteBegin(change)).await
    }

    /// Advances the promotion of group 1, after fencing off all processes with an older topology.
    pub(super) async fn advance(&self, epoch: u64, step: pb::PromoteStep) {
        let masters = [(1, self.group_1().await.servers[0].address.clone())].into();
        let fence = pb::FenceAdvance { epoch, masters, ..Default::default() };
        self.ok(Change::FenceAdvance(fence)).await;
        let change =
            pb::GroupPromoteAdvance { group: 1, epoch, step: step.into(), ..Default::default() };
        self.ok(Change::GroupPromoteAdvance(change)).await;
    }

    pub(super) async fn set(&self, name: &str, value: &str) {
        let values = [(name.to_owned(), value.to_owned())].into();
        self.ok(Change::SettingsSet(pb::SettingsSet { values })).await;
    }

    /// The state, with the texts of its reasons.
    pub(super) async fn state(&self) -> pb::State {
        let read =
            self.node.read_stale(|state| codis_state::reasons::with_texts(state.data().clone()));
        read.await.expect("the member runs")
    }

    pub(super) async fn group_1(&self) -> pb::Group {
        self.state().await.groups[&1].clone()
    }

    /// Waits until group 1 has no promotion and no sync. Returns the group.
    pub(super) async fn settled(&self) -> pb::Group {
        let is_idle = |group: &pb::Group| {
            group.promotion.is_none() && group.servers.iter().all(|server| server.sync.is_none())
        };
        self.until("nothing is under way in the group", async || is_idle(&self.group_1().await))
            .await;
        self.group_1().await
    }

    /// Waits until `condition` holds.
    pub(super) async fn until(&self, what: &str, condition: impl AsyncFn() -> bool) {
        until(what, condition).await;
    }

    /// Registers a proxy, which acknowledges nothing by itself.
    pub(super) async fn register(&self, token: &str) {
        let epoch = self.node.topology().borrow().epoch;
        let number = process_of(token) % 10_000 + 1;
        let change = pb::ProxyRegister {
            product: "demo".to_owned(),
            protocol: codis_state::VERSION,
            token: token.to_owned(),
            admin_addr: format!("10.0.0.1:{number}"),
            proxy_addr: format!("10.0.0.2:{number}"),
            proto_type: "tcp4".to_owned(),
            process: process_of(token),
            version: "1".to_owned(),
            epoch,
            ..pb::ProxyRegister::default()
        };
        self.ok(Change::ProxyRegister(change)).await;
    }
}

/// The only member of a group whose data is in the folder.
fn member(folder: &Path) -> (Node, Stopper) {
    let members = [(1, "127.0.0.1:1".to_owned())].into();
    let founding = Founding { members, snapshot: State::new().snapshot() };
    let identity = Identity { group: 7, member: 1 };
    let (store, loaded) =
        DiskStore::open(folder, identity, Some(&founding)).expect("it can be opened");
    let config = NodeConfig { raft: Config::new(1, 7, 1), tick: Duration::from_millis(10) };
    Node::start(config, store, loaded, Box::new(drop)).expect("it can be started")
}

/// The process of a proxy that was registered by [`Meta::register`].
pub(super) fn process_of(token: &str) -> u64 {
    token.bytes().map(u64::from).sum()
}

/// The name of a connection that this process made with the topology of epoch 1.
pub(super) fn old_name(token: &str, process: u64) -> String {
    connection::name(&connection::bearer(token, process), 1)
}

/// Waits until `condition` holds.
pub(super) async fn until(what: &str, condition: impl AsyncFn() -> bool) {
    let began = Instant::now();
    while !condition().await {
        assert!(began.elapsed() < codis_testbed::PATIENCE, "this did not happen: {what}");
        let pause = began.elapsed() / 8;
        sleep(pause.clamp(Duration::from_millis(5), Duration::from_millis(100))).await;
    }
}

/// A server that can quickly become a replica: it has no delay before a full sync.
pub(super) fn redis() -> Redis {
    let args = ["--repl-diskless-sync-delay", "0"].map(str::to_owned).to_vec();
    Redis::start_with(RedisOptions { args, ..RedisOptions::default() })
}

/// A server whose snapshot a crash can explain. One that never saves has got it from an operator.
pub(super) fn saving_redis() -> Redis {
    let args = ["--save", "3600 1", "--repl-diskless-sync-delay", "0"].map(str::to_owned).to_vec();
    Redis::start_with(RedisOptions { args, ..RedisOptions::default() })
}

/// Makes `replica` follow `master` and waits until it does.
pub(super) fn replicate(replica: &Redis, master: &Redis) {
    let port = master.port().to_string();
    let told = replica.client().call(&["REPLICAOF", "127.0.0.1", &port]);
    assert_eq!(told, Value::ok());
    codis_testbed::eventually("the replica follows", || is_linked(replica, master));
}

/// Whether `replica` follows `master` and its link is up.
pub(super) fn is_linked(replica: &Redis, master: &Redis) -> bool {
    let info = replica.client().run("INFO replication").text();
    info.contains("role:slave\r\n")
        && info.contains(&format!("master_port:{}\r\n", master.port()))
        && info.contains("master_link_status:up\r\n")
}

pub(super) fn is_master(server: &Redis) -> bool {
    server.client().run("INFO replication").text().contains("role:master\r\n")
}

/// Marks a server as another metadata group would.
pub(super) async fn mark(server: &Redis, marks: Marks) {
    let servers = RedisServers::new(String::new());
    servers.raise(&server.address(), marks).await.expect("it answers");
}

/// The number under a key; 0 if there is none.
pub(super) fn number_at(server: &Redis, key: &str) -> u64 {
    match server.client().call(&["GET", key]) {
        Value::Bulk(bytes) => {
            let text = String::from_utf8_lossy(&bytes);
            // The seal of a mark follows it.
            text.split(':')
                .next()
                .and_then(|text| text.parse().ok())
                .expect("the key holds a number")
        }
        _ => 0,
    }
}

/// A proxy that writes as fast as it can, one key at a time, and acknowledges each topology.
pub(super) struct Writer {
    stop: Arc<AtomicBool>,
    acknowledged: Arc<Mutex<Vec<String>>>,
    thread: Option<JoinHandle<()>>,
}

impl Writer {
    /// Starts the proxy `token`, which must have been registered.
    pub(super) fn start(node: Node, token: &'static str) -> Writer {
        let stop = Arc::new(AtomicBool::new(false));
        let acknowledged = Arc::new(Mutex::new(Vec::new()));
        let body = WriterThread {
            node,
            token,
            runtime: Handle::current(),
            stop: Arc::clone(&stop),
            acknowledged: Arc::clone(&acknowledged),
        };
        let thread = std::thread::spawn(move || body.run());
        Writer { stop, acknowledged, thread: Some(thread) }
    }

    pub(super) fn count(&self) -> usize {
        self.acknowledged.lock().len()
    }

    /// Stops it. Returns the keys whose writes were acknowledged.
    pub(super) fn finish(mut self) -> Vec<String> {
        self.stop.store(true, Ordering::Relaxed);
        let thread = self.thread.take().expect("it is ended once");
        thread.join().expect("the writer does not panic");
        std::mem::take(&mut self.acknowledged.lock())
    }
}

struct WriterThread {
    node: Node,
    token: &'static str,
    runtime: Handle,
    stop: Arc<AtomicBool>,
    acknowledged: Arc<Mutex<Vec<String>>>,
}

impl WriterThread {
    fn run(self) {
        let mut acked = 0;
        let mut connection: Option<(String, Client)> = None;
        let topologies = self.node.topology();
        let mut number = 0;
        while !self.stop.load(Ordering::Relaxed) {
            let topology = Arc::clone(&topologies.borrow());
            if topology.epoch > acked {
                // Nothing is in flight here.
                acked = topology.epoch;
                acknowledge(&self.runtime, &self.node, self.token, acked);
            }
            if topology.slots[0].locked {
                std::thread::sleep(Duration::from_millis(1));
                continue;
            }
            let master = &topology.groups[0].master;
            if connection.as_ref().is_none_or(|(address, _)| address != master) {
                connection = Some((master.clone(), Client::connect(master.as_str())));
            }
            let Some((_, client)) = &mut connection else { continue };
            number += 1;
            let key = format!("{}:{number}", self.token);
            if client.call(&["SET", &key, "v"]) == Value::ok() {
                self.acknowledged.lock().push(key);
            }
        }
    }
}

/// Acknowledges an epoch for the proxy `token`.
pub(super) fn acknowledge(runtime: &Handle, node: &Node, token: &str, epoch: u64) {
    let acked = pb::proxy_ack::Acked { process: process_of(token), epoch, start_unix_ms: 0 };
    let change = pb::ProxyAck { proxies: [(token.to_owned(), acked)].into() };
    runtime.block_on(node.step(Change::ProxyAck(change))).expect("it is accepted");
}

/// The ones of `keys` that a server lacks.
pub(super) fn missing(server: &Redis, keys: &[String]) -> Vec<String> {
    let mut client = server.client();
    let mut lacks = |key: &str| client.call(&["EXISTS", key]).integer() == 0;
    keys.iter().filter(|key| lacks(key)).cloned().collect()
}

impl RedisServers {
    /// Observes a server and repairs it, as a poll does.
    pub(super) async fn poll(&self, address: &str) -> Result<Observation, ServerError> {
        inquiry::poll(self, address).await
    }
}
