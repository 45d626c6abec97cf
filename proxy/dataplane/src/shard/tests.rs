//! Tests a shard with real sockets, a real server and real clients.

use super::*;
use crate::config::ProxyConfig;
use crate::messages::{ShardMailbox, ShardMessage};
use crate::net::uring::RingConfig;
use crate::topology::{Group, GroupIndex, Slot, SlotState, Topology};
use codis_testbed::{Client, Redis, Value, eventually};
use std::net::TcpListener;
use std::thread::JoinHandle;

struct Running {
    address: String,
    shard: ShardSender,
    thread: Option<JoinHandle<Result<(), String>>>,
    loads: Arc<[AtomicUsize]>,
    _redis: Redis,
    control: tokio::sync::mpsc::UnboundedReceiver<ControlMessage>,
}

impl Running {
    fn start() -> Self {
        let redis = Redis::start();
        let slot = Slot { state: SlotState::Stable(GroupIndex(0)), locked: false };
        let (id, master, replicas) = (1, Arc::from(redis.address()), Vec::new());
        let topology = Topology {
            epoch: 1,
            groups: vec![Group {
                id,
                master,
                replicas,
                has_replicas: false,
                guarded: false,
                write_acks: Default::default(),
                own_replicas: None,
                tenure: Default::default(),
            }],
            slots: vec![slot; crate::slots::SLOT_COUNT],
            placement: Arc::default(),
            has_plain_fences: false,
            users: Default::default(),
            rules: Default::default(),
        };
        let (shard, mailbox) = mailbox().expect("an eventfd");
        shard.send(ShardMessage::Topology(Arc::new(topology))).expect("the shard is there");
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("it is bound").to_string();
        let (control, inbox) = tokio::sync::mpsc::unbounded_channel();
        let loads: Arc<[AtomicUsize]> = Arc::new([AtomicUsize::new(0)]);
        let config = ShardConfig {
            shard: 0,
            core: None,
            settings: Settings::new(&ProxyConfig::default(), "token"),
            probes: Probes::default(),
            driver: Driver::Uring(RingConfig::default()),
            tls: Arc::default(),
            mailbox,
            control,
            loads: Arc::clone(&loads),
            claims: Arc::default(),
            acceptor: Some(Acceptor::new(
                vec![(listener.into(), crate::clients::Entrance::default())],
                vec![shard.clone()],
                &ProxyConfig::default(),
            )),
        };
        let thread = Some(std::thread::spawn(move || run(config, || {})));
        Self { address, shard, thread, loads, _redis: redis, control: inbox }
    }

    fn client(&self) -> Client {
        Client::connect(self.address.as_str())
    }

    fn fails(&self) {
        self.shard.send(ShardMessage::Fail).expect("the shard is there");
    }

    fn sessions(&self) -> usize {
        self.loads[0].load(Ordering::Relaxed)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.shard.send(ShardMessage::Stop);
        let ended = self.thread.take().map(JoinHandle::join);
        if !std::thread::panicking() {
            assert!(matches!(ended, Some(Ok(Ok(())))), "{ended:?}");
        }
    }
}

/// Waits until requests succeed. They fail until the connections to servers are open again.
fn serves(client: &mut Client) {
    eventually("the server is back", || client.run("SET k v") == Value::ok());
}

#[test]
fn a_panic_in_a_shard_leaves_its_clients_connected() {
    let running = Running::start();
    let mut clients = [running.client(), running.client()];
    clients.iter_mut().for_each(serves);
    running.fails();
    clients.iter_mut().for_each(serves);
}

#[test]
fn a_shard_that_fails_twice_restarts_and_leaves_no_socket_open() {
    let running = Running::start();
    let mut clients = [running.client(), running.client()];
    clients.iter_mut().for_each(serves);
    running.fails();
    running.fails();
    assert!(clients.iter_mut().all(Client::is_closed));
    eventually("the sessions are over", || running.sessions() == 0);
    serves(&mut running.client());
}

#[test]
fn a_drain_waits_for_a_connection_that_is_on_its_way_to_a_shard() {
    let mut running = Running::start();
    running.loads[0].fetch_add(1, Ordering::Relaxed);
    running.shard.send(ShardMessage::Drain(Duration::from_secs(60))).expect("the shard is there");
    // Each answer comes in a later turn than the one before.
    for _ in 0..10 {
        let (answer, answered) = oneshot::channel();
        running.shard.send(ShardMessage::Stats(answer)).expect("the shard is there");
        answered.blocking_recv().expect("it answers");
    }
    let mut is_drained = || {
        let mut messages = std::iter::from_fn(|| running.control.try_recv().ok());
        messages.any(|message| matches!(message, ControlMessage::Drained { .. }))
    };
    assert!(!is_drained());
    running.loads[0].fetch_sub(1, Ordering::Relaxed);
    eventually("the drain ends", is_drained);
}
