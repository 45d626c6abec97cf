//! Redis Sentinel manages the masters.

use crate::bed::{Bed, expect_failovers, info, key_of};
use codis_testbed::{
    Client, Process, Redis, RedisOptions, Value, converges, eventually, free_port,
};
use tempfile::TempDir;

/// Three sentinels.
struct Sentinels {
    ports: [u16; 3],
    _processes: [Process; 3],
    _folder: TempDir,
}

impl Sentinels {
    fn start() -> Self {
        let folder = TempDir::new().expect("a temporary folder can be made");
        let ports = [free_port(), free_port(), free_port()];
        let start = |port: u16| {
            let file = folder.path().join(format!("{port}.conf"));
            std::fs::write(&file, format!("port {port}\nbind 127.0.0.1\n"))
                .expect("it can be written");
            let args = [file.display().to_string(), "--sentinel".to_owned()];
            let log = folder.path().join(format!("{port}.log"));
            Process::start(&Redis::program(), &args, &log)
        };
        Self { ports, _processes: ports.map(start), _folder: folder }
    }

    /// Puts them in charge of the masters.
    fn watch(&self, bed: &Bed) {
        // A sentinel reconnects once a second, so with 1s it may replace a healthy master.
        bed.admin.run("config set sentinel_down_after=2s sentinel_failover_timeout=5s");
        for port in self.ports {
            eventually("it is a sentinel", || {
                bed.admin.try_run(&format!("sentinel add --addr 127.0.0.1:{port}")).code == Some(0)
            });
        }
        eventually("all watch all groups", || {
            let list = bed.admin.run("sentinel list");
            list.matches("in sync").count() == 3 && !list.contains("out of sync")
        });
        for port in self.ports {
            eventually("the leader listens to its events", || {
                let mut sentinel = Client::connect(("127.0.0.1", port));
                sentinel.run("CLIENT LIST").text().contains(" cmd=subscribe ")
            });
        }
    }
}

#[test]
#[ignore = "runs in make test-full"]
fn sentinels_do_not_bring_back_a_master_that_could_not_follow_its_successor() {
    let bed = Bed::start(1);
    let old = Redis::start_with(RedisOptions::default());
    let new = Redis::start_with(RedisOptions::default());
    let port = old.port().to_string();
    assert_eq!(new.client().call(&["REPLICAOF", "127.0.0.1", &port]), Value::ok());
    eventually("it follows", || info(&new, "master_link_status") == "up");
    bed.admin.run("group create --gid 3");
    for server in [&old, &new] {
        bed.admin.run(&format!("group add --gid 3 --addr {}", server.address()));
    }
    assert_eq!(old.client().run("ACL SETUSER default -replicaof -slaveof"), Value::ok());
    let sentinels = Sentinels::start();
    sentinels.watch(&bed);
    bed.admin.run(&format!("group promote --gid 3 --addr {}", new.address()));
    assert_eq!(new.client().run("SET after promotion"), Value::ok());
    std::thread::sleep(std::time::Duration::from_secs(4));
    assert_eq!(info(&new, "role"), "master");
    assert_eq!(new.client().run("GET after"), Value::bulk("promotion"));
    let list = bed.admin.run("--json group list");
    let places = [&new, &old].map(|server| list.find(&server.address()).expect("it is listed"));
    assert!(places[0] < places[1], "the master is first: {list}");
}

#[test]
fn the_group_follows_its_sentinels_and_they_follow_its_operator() {
    let mut bed = Bed::start(1);
    expect_failovers(&bed.admin);
    bed.sync();
    // With more than one replica, a failover by Sentinel takes a while.
    let third = Redis::start_with(RedisOptions::default());
    bed.admin.run(&format!("group add --gid 1 --addr {}", third.address()));
    bed.admin.run(&format!("group sync --addr {} --confirm", third.address()));
    let sentinels = Sentinels::start();
    let server = bed.servers[0][0].address();
    let said = bed.admin.refused(&format!("sentinel add --addr {server}"));
    assert!(said.contains("cannot be added as a sentinel"), "{said}");
    sentinels.watch(&bed);
    // A sentinel forgets the master of a group that does not exist.
    let mut sentinel = Client::connect(("127.0.0.1", sentinels.ports[0]));
    let mut known = || sentinel.run("INFO sentinel").text();
    let before = known();
    let (_, name) = before.split_once("name=").expect("it watches a master");
    let (product, _) = name.split_once('-').expect("the group's number follows the product");
    let port = third.port().to_string();
    let surplus = format!("{product}-99");
    let watched = Client::connect(("127.0.0.1", sentinels.ports[0])).call(&[
        "SENTINEL",
        "MONITOR",
        &surplus,
        "127.0.0.1",
        &port,
        "2",
    ]);
    assert_eq!(watched, Value::ok());
    eventually("it is forgotten", || !known().contains(&surplus));
    let said = format!("is out of sync: it watched {surplus}, which is no group's master");
    let log = || bed.group.members[0].process().printed();
    eventually("the leader's log says so", || log().contains(&said));
    let list = bed.admin.run("sentinel resync");
    assert_eq!(list.matches("in sync").count(), 3, "{list}");
    // The sentinels learn about a master that an operator has promoted.
    let [old, new] = &bed.servers[1];
    bed.admin.run(&format!("group promote --gid 2 --addr {}", new.address()));
    std::thread::sleep(std::time::Duration::from_secs(4));
    assert_eq!(info(new, "role"), "master");
    eventually("the old master follows", || info(old, "master_link_status") == "up");
    // The group learns about a master that the sentinels have promoted.
    let key = key_of(0);
    let mut client = bed.proxies[0].client();
    assert_eq!(client.call(&["SET", &key, "before"]), Value::ok());
    for replica in [&bed.servers[0][1], &third] {
        converges("the replica has it", || {
            replica.client().call(&["GET", &key]) == Value::bulk("before")
        });
    }
    bed.servers[0][0].kill();
    eventually("the replica serves", || client.call(&["SET", &key, "after"]) == Value::ok());
    let status = bed.admin.run("status");
    assert!(status.contains("of 3 sentinels name it"), "the group did not decide: {status}");
    bed.servers[0][0].restart();
    let [old, second] = &bed.servers[0];
    let (new, other) = match info(second, "role") == "master" {
        true => (second, &third),
        false => (&third, second),
    };
    assert_eq!(info(new, "role"), "master");
    eventually("the other replica follows", || {
        info(other, "master_link_status") == "up"
            && info(other, "master_port") == new.port().to_string()
    });
    eventually("the old master follows", || {
        info(old, "master_link_status") == "up"
            && info(old, "master_port") == new.port().to_string()
    });
    assert_eq!(old.client().call(&["GET", &key]), Value::bulk("after"));
}

#[test]
fn fewer_sentinels_than_their_quorum_are_a_problem() {
    let (bed, sentinels) = (Bed::start(1), Sentinels::start());
    let add = format!("sentinel add --addr 127.0.0.1:{}", sentinels.ports[0]);
    eventually("it is a sentinel", || bed.admin.try_run(&add).code == Some(0));
    let is_reported = || bed.admin.run("status").contains("2 sentinels must agree, but 1 answer");
    eventually("status says that nothing is replaced", is_reported);
    assert_eq!(bed.admin.try_run("status --check").code, Some(1));
    bed.admin.run("config set sentinel_quorum=1");
    eventually("one sentinel is enough", || !is_reported());
}
