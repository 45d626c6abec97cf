//! Clients give up on writes that a barrier holds, and send newer values to another proxy.

use crate::bed::{Bed, key_of};
use codis_testbed::{Client, Process, Proxy, Value, encode, eventually};
use std::time::Duration;

const PAUSE: Duration = Duration::from_millis(200);

/// A promotion that waits for a frozen proxy, while the two others hold the requests of its group.
struct Barrier {
    bed: Bed,
    hung: Proxy,
    _admin: Process,
    keys: Vec<String>,
}

impl Barrier {
    fn begin() -> Self {
        let bed = Bed::start(1);
        bed.sync();
        let hung = Proxy::start(&bed.proxy_options());
        eventually("the third proxy serves", || hung.admin("/healthz").status == 200);
        hung.process().freeze();
        let replica = bed.servers[0][1].address();
        let log = bed.group.members[0].data_dir().with_file_name("admin.log");
        let _admin = bed.admin.spawn(&format!("group promote --gid 1 --addr {replica}"), &log);
        eventually("two proxies hold requests", || {
            let state = bed.state();
            let epoch = state.groups[&1].promotion.as_ref().map_or(u64::MAX, |it| it.epoch);
            state.proxies.values().filter(|proxy| proxy.acked_epoch >= epoch).count() == 2
        });
        let keys = Vec::from_iter((0..20).map(|number| format!("{{{}}}{number}", key_of(0))));
        Self { bed, hung, _admin, keys }
    }

    /// Sets each key, at the proxies from `first` on in turn.
    fn set(&self, first: usize, value: &str) -> Vec<Client> {
        let send = |(proxy, key): (usize, &String)| {
            let mut client = self.bed.proxies[proxy % 2].client();
            client.send(encode(&["SET", key, value]));
            client
        };
        let clients = (first..).zip(&self.keys).map(send).collect();
        std::thread::sleep(PAUSE);
        clients
    }

    fn give_up(clients: &mut [Client]) {
        clients.iter_mut().for_each(Client::finish_sending);
        std::thread::sleep(PAUSE);
    }

    fn values(&self) -> Vec<String> {
        let mut client = self.bed.proxies[1].client();
        self.keys.iter().map(|key| client.call(&["GET", key]).text()).collect()
    }
}

#[test]
fn the_held_write_of_a_closed_client_runs_before_its_retry_at_another_proxy() {
    let barrier = Barrier::begin();
    let mut older = barrier.set(0, "pending");
    Barrier::give_up(&mut older);
    let retries = barrier.set(1, "paid");
    barrier.hung.process().thaw();
    older.into_iter().chain(retries).for_each(|mut client| assert_eq!(client.read(), Value::ok()));
    assert_eq!(barrier.values(), ["paid"; 20]);
}

#[test]
fn a_proxy_that_hangs_while_a_barrier_ends_fails_the_writes_of_closed_clients() {
    let barrier = Barrier::begin();
    let mut older = barrier.set(0, "pending");
    Barrier::give_up(&mut older);
    let mut patient = barrier.bed.proxies[0].client();
    patient.send(encode(&["SET", &key_of(0), "waited"]));
    let mut retries = barrier.set(1, "paid");
    barrier.bed.proxies[0].process().freeze();
    barrier.hung.process().thaw();
    retries.iter_mut().step_by(2).for_each(|client| assert_eq!(client.read(), Value::ok()));
    barrier.bed.proxies[0].process().thaw();
    for client in older.iter_mut().step_by(2) {
        let reply = client.read();
        assert!(reply.error().is_some_and(|it| it.contains("a retry at another")), "{reply:?}");
    }
    retries.iter_mut().skip(1).step_by(2).for_each(|it| assert_eq!(it.read(), Value::ok()));
    assert_eq!(patient.read(), Value::ok());
    assert_eq!(barrier.values(), ["paid"; 20]);
}

#[test]
fn a_new_leader_ends_a_barrier_when_the_proxies_know_of_each_others_writes() {
    let mut barrier = Barrier::begin();
    barrier.bed.group.members[0].kill();
    let mut older = barrier.set(0, "pending");
    Barrier::give_up(&mut older);
    let retries = barrier.set(1, "paid");
    barrier.hung.process().thaw();
    barrier.bed.group.members[0].restart();
    retries.into_iter().for_each(|mut client| assert_eq!(client.read(), Value::ok()));
    // A proxy that is slow to connect fails its writes.
    let failed = older.into_iter().map(|mut it| it.read()).filter(|it| *it != Value::ok()).count();
    println!("{failed} of the older writes have failed");
    assert_eq!(barrier.values(), ["paid"; 20]);
}
