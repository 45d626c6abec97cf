//! Writes that are acknowledged once replicas have them.

use crate::bed::{Bed, expect_failovers, info, json, key_of};
use codis_testbed::{
    Client, Redis, RedisOptions, Value, converges, encode, eventually, free_port, sized,
};
use serde_json::Value as Json;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

/// A proxy may get a setting after the command has returned.
fn wait_for_settings(bed: &Bed) {
    let epoch = json(&bed.admin, "slots list")["epoch"].as_u64().expect("an epoch");
    for proxy in &bed.proxies {
        eventually("the proxy has the setting", || {
            let health = serde_json::from_str::<Json>(&proxy.admin("/healthz").body);
            health.is_ok_and(|health| health["topology_epoch"].as_u64() >= Some(epoch))
        });
    }
}

#[test]
fn writes_are_confirmed_once_a_replica_has_them_and_a_promotion_is_not_noticed() {
    let bed = Bed::start(1);
    let said = bed.admin.refused("config set write_acks 1");
    assert!(said.contains("group 1 has too few replicas (0)"), "{said}");
    bed.sync();
    bed.admin.run("config set write_acks 1");
    let traffic = bed.traffic();
    let before = traffic.answered();
    eventually("there is load", || traffic.answered() > before + 100);
    let replica = bed.servers[0][1].address();
    bed.admin.run(&format!("group promote --gid 1 --addr {replica}"));
    let before = traffic.answered();
    eventually("there is load", || traffic.answered() > before + 100);
    assert!(traffic.stop().done > 0);
}

#[test]
fn a_write_that_no_replica_has_is_an_error_and_later_ones_are_refused_before_they_run() {
    let bed = Bed::start(1);
    bed.sync();
    bed.admin.run("config set write_acks=1 write_acks_timeout=500ms");
    wait_for_settings(&bed);
    let [master, replica] = &bed.servers[0];
    let (key, elsewhere) = (key_of(0), key_of(600));
    let mut client = bed.proxies[0].client();
    // On a busy machine, a healthy replica may miss the short timeout too.
    eventually("a write is confirmed", || client.call(&["SET", &key, "first"]) == Value::ok());
    assert_eq!(replica.client().call(&["GET", &key]).text(), "first");
    replica.process().freeze();
    let mut set = |key: &str, value: &str| {
        let answer = client.call(&["SET", key, value]);
        answer.error().unwrap_or_else(|| answer.text())
    };
    let said = set(&key, "second");
    assert!(said.starts_with("NOREPLICAS The write is on the master"), "{said}");
    assert_eq!(master.client().call(&["GET", &key]).text(), "second");
    eventually("writes are refused", || {
        set(&key, "third").starts_with("NOREPLICAS Not enough good replicas to write")
    });
    let kept = master.client().call(&["GET", &key]).text();
    assert!(set(&key, "fourth").starts_with("NOREPLICAS Not enough"));
    assert_eq!(master.client().call(&["GET", &key]).text(), kept, "nothing has run");
    eventually("other groups go on", || {
        let said = set(&elsewhere, "value");
        assert!(said == "OK" || said.starts_with("NOREPLICAS"), "{said}");
        said == "OK"
    });
    replica.process().thaw();
    eventually("it takes writes again", || set(&key, "last") == "OK");
}

#[test]
#[ignore = "runs in make test-full"]
fn a_proxy_without_the_metadata_group_serves_reads_only_while_the_master_has_its_replica() {
    let mut bed = Bed::start_with_password(1, "secret");
    bed.sync();
    bed.admin.run("config set write_acks=1");
    let (key, elsewhere) = (key_of(0), key_of(600));
    let mut client = bed.proxies[0].client();
    assert_eq!(client.call(&["SET", &key, "old"]), Value::ok());
    wait_for_settings(&bed);
    bed.group.members[0].kill();
    let health = || bed.proxies[0].admin("/healthz").status;
    // This is longer than the proxy needs to count as cut off.
    std::thread::sleep(Duration::from_secs(6));
    assert_eq!((client.call(&["GET", &key]), health()), (Value::bulk("old"), 200));
    let [master, replica] = &bed.servers[0];
    assert_eq!(replica.client().run("REPLICAOF NO ONE"), Value::ok());
    eventually("reads are refused", || {
        client.call(&["GET", &key]).error().is_some_and(|error| error.starts_with("MASTERDOWN"))
    });
    eventually("the proxy is unhealthy", || health() == 503);
    assert_eq!(bed.proxies[0].admin("/readyz").status, 200, "it serves better than none");
    assert_eq!(client.call(&["GET", &elsewhere]), Value::NullBulk, "other groups go on");
    replica.client().run(&format!("REPLICAOF 127.0.0.1 {}", master.port()));
    converges("it serves again", || client.call(&["GET", &key]) == Value::bulk("old"));
    eventually("the proxy is healthy", || health() == 200);
    // Its master is nowhere, as that of a replica that has yet to connect.
    replica.client().run(&format!("REPLICAOF 127.0.0.1 {}", free_port()));
    eventually("reads are refused", || client.call(&["GET", &key]).error().is_some());
    eventually("a replica has not replaced the master", || health() == 200);
    bed.servers[0][1].kill();
    eventually("a dead replica has not replaced the master", || {
        bed.proxies[0].admin("/healthz").status == 200
    });
}

#[test]
fn no_confirmed_write_is_lost_with_a_master_that_is_killed_under_load() {
    let mut bed = Bed::start(1);
    expect_failovers(&bed.admin);
    bed.sync();
    let third = Redis::start_with(RedisOptions::default());
    bed.admin.run(&format!("group add --gid 1 --addr {}", third.address()));
    bed.admin.run(&format!("group sync --addr {} --confirm", third.address()));
    bed.admin.await_in_sync(&[third.address()]);
    let addresses = [0, 1].map(|place: usize| bed.proxies[place].address());
    let (ends, count) = (AtomicBool::new(false), AtomicUsize::new(0));
    let write = |writer: usize| {
        let (mut confirmed, mut client) = (Vec::new(), None);
        for number in 0.. {
            if ends.load(SeqCst) {
                break;
            }
            let opened = client.take().or_else(|| Client::try_connect(&*addresses[writer]).ok());
            let Some(mut open) = opened else { continue };
            open.set_patience(Duration::from_secs(1));
            // They all are in the first group.
            let key = format!("{{{}}}{writer}:{number}", key_of(0));
            let sent = open.try_send(encode(&["SET", &key, "value"]));
            let Ok(reply) = sent.and_then(|()| open.try_read()) else { continue };
            client = Some(open);
            std::thread::sleep(Duration::from_millis(sized(3, 0)));
            if reply == Value::ok() {
                confirmed.push(key);
                count.fetch_add(1, SeqCst);
            }
        }
        confirmed
    };
    let confirmed: Vec<String> = std::thread::scope(|scope| {
        let writers = [0, 1].map(|writer| scope.spawn(move || write(writer)));
        let goes_on = || {
            let before = count.load(SeqCst);
            eventually("writes are confirmed", || count.load(SeqCst) > before + sized(50, 300));
        };
        goes_on();
        bed.servers[0][0].kill();
        goes_on();
        ends.store(true, SeqCst);
        writers.into_iter().flat_map(|writer| writer.join().expect("it does not panic")).collect()
    });
    let mut client = bed.proxies[0].client();
    let lost = |key: &&String| client.call(&["GET", key]) != Value::bulk("value");
    assert_eq!(confirmed.iter().filter(lost).collect::<Vec<_>>(), Vec::<&String>::new());
}

#[test]
fn by_default_writes_go_on_without_a_frozen_replica_which_then_does_not_take_over() {
    let mut bed = Bed::start(1);
    assert_eq!(bed.servers[0][0].client().call(&["CONFIG", "SET", "save", "3600 1"]), Value::ok());
    bed.sync();
    let (key, mut client) = (key_of(0), bed.proxies[0].client());
    let says = |bed: &Bed, words: &str| bed.admin.try_run("status").out.contains(words);
    eventually("it is protected", || says(&bed, "groups 1-2 are protected against lost writes"));
    assert_eq!(client.call(&["SET", &key, "first"]), Value::ok());
    let [master, replica] = &bed.servers[0];
    assert_eq!(replica.client().call(&["GET", &key]).text(), "first");
    replica.process().freeze();
    assert_eq!(client.call(&["SET", &key, "second"]), Value::ok());
    assert!(says(&bed, "group 1 is without a replica in sync"));

    // What the replica has not read is lost with its link.
    master.client().run("CLIENT KILL TYPE replica");
    assert_eq!(client.call(&["SET", &key, "third"]), Value::ok());
    let (snapshot, successor) = (master.snapshot(), replica.address());
    expect_failovers(&bed.admin);
    bed.servers[0][0].kill();
    bed.servers[0][1].process().thaw();
    let cure = format!("group promote --gid 1 --addr {successor} --force");
    eventually("the group waits", || says(&bed, "was not in sync") && says(&bed, &cure));
    bed.servers[0][0].restart_with(Some(&snapshot));
    eventually("it serves again", || client.call(&["GET", &key]) == Value::bulk("third"));
    bed.admin.await_in_sync(&[successor]);

    // The replica stays in the set, but cannot take over.
    bed.servers[0].iter().for_each(|server| server.process().freeze());
    eventually("it is unprotected", || says(&bed, "group 1 is without a replica in sync"));
}

#[test]
fn a_replica_outside_the_group_neither_confirms_nor_delays_writes() {
    let bed = Bed::start(1);
    bed.sync();
    let [master, replica] = &bed.servers[0];
    let outside = Redis::start();
    master.client().run("CONFIG SET repl-diskless-sync-delay 0");
    outside.client().run(&format!("REPLICAOF 127.0.0.1 {}", master.port()));
    eventually("it follows", || info(&outside, "master_link_status") == "up");
    eventually("the leader knows the own one", || {
        bed.state().groups.values().all(|group| !group.servers[1].listed_as.is_empty())
    });
    bed.admin.run("config set write_acks=1 write_acks_timeout=500ms");
    wait_for_settings(&bed);
    let (key, mut client) = (key_of(0), bed.proxies[0].client());
    let mut set = |value: &str| client.call(&["SET", &key, value]);
    let has = |server: &Redis, value| server.client().call(&["GET", &key]) == Value::bulk(value);
    eventually("a write is confirmed", || set("first") == Value::ok());
    assert!(has(replica, "first"));

    replica.process().freeze();
    let said = set("second").error().expect("the outside replica does not count");
    assert!(said.starts_with("NOREPLICAS The write is on the master"), "{said}");
    eventually("the outside replica has it", || has(&outside, "second"));
    outside.process().freeze();
    replica.process().thaw();
    eventually("the own replica is enough", || set("third") == Value::ok());
    assert!(has(replica, "third"));
}
