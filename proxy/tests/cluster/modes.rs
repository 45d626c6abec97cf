//! Clients in cluster mode and in Sentinel mode, while proxies come and go.

use crate::bed::Bed;
use codis_testbed::{Client, Orphan, Proxy, Value, converges, eventually, free_port};
use std::collections::BTreeSet;

/// A proxy with its further ports.
struct Node {
    proxy: Proxy,
    cluster: u16,
    sentinel: u16,
}

fn connect(port: u16) -> Client {
    Client::connect(("127.0.0.1", port))
}

/// The ports in CLUSTER SLOTS.
fn masters(port: u16) -> Vec<u16> {
    let slots = connect(port).run("CLUSTER SLOTS");
    slots.items().iter().map(|range| range.items()[2].items()[1].integer() as u16).collect()
}

fn await_masters(nodes: &[Node]) {
    let ports: Vec<u16> = nodes.iter().map(|node| node.cluster).collect();
    eventually("all show the same nodes", || ports.iter().all(|port| masters(*port) == ports));
}

/// The name and the port of the master that a Sentinel names.
fn master(sentinel: u16) -> (String, u16) {
    let masters = connect(sentinel).run("SENTINEL MASTERS");
    let fields = masters.items()[0].items();
    (fields[1].text(), fields[5].text().parse().expect("a port"))
}

/// A product whose proxies all have further ports, the oldest first.
fn start(count: usize) -> (Bed, Vec<Node>) {
    let mut bed = Bed::start(1);
    bed.proxies.clear();
    let mut nodes = Vec::new();
    for _ in 0..count {
        let (cluster, sentinel) = (free_port(), free_port());
        let options = bed
            .proxy_options()
            .set(&format!("proxy_cluster_addr = \"127.0.0.1:{cluster}\""))
            .set(&format!("proxy_sentinel_addr = \"127.0.0.1:{sentinel}\""))
            .set("drain_time = \"10m\"");
        nodes.push(Node { proxy: Proxy::start(&options), cluster, sentinel });
        await_masters(&nodes);
    }
    let named = |node: &Node| master(node.sentinel).1;
    eventually("the oldest is named", || {
        nodes.iter().all(|node| named(node) == nodes[0].proxy.port())
    });
    (bed, nodes)
}

/// The sum of DBSIZE, and the keys that KEYS and SCAN return, from all of these nodes.
fn keys_of(nodes: &[Node]) -> (i64, Vec<String>, Vec<String>) {
    let (mut size, mut listed, mut scanned) = (0, Vec::new(), Vec::new());
    for mut client in nodes.iter().map(|node| connect(node.cluster)) {
        size += client.run("DBSIZE").integer();
        listed.extend(client.run("KEYS *").items().iter().map(Value::text));
        let mut cursor = "0".to_owned();
        loop {
            let page = client.call(&["SCAN", &cursor]);
            scanned.extend(page.items()[1].items().iter().map(Value::text));
            cursor = page.items()[0].text();
            if cursor == "0" {
                break;
            }
        }
    }
    listed.sort();
    scanned.sort();
    (size, listed, scanned)
}

#[test]
fn every_master_serves_any_key_and_together_they_have_each_key_once() {
    let (_bed, nodes) = start(3);
    let mut clients: Vec<Client> = nodes.iter().map(|node| connect(node.cluster)).collect();
    let keys: Vec<String> = (10..70).map(|number| format!("key:{number}")).collect();
    for (number, key) in keys.iter().enumerate() {
        assert_eq!(clients[number % 3].call(&["SET", key, "v"]), Value::ok());
    }
    let once = (60, keys.clone(), keys);
    // A proxy without a list has been its own first node for a moment.
    converges("each key is there once", || keys_of(&nodes) == once);
    assert_eq!(keys_of(&nodes[..2]), once, "for a client that does not know the newest proxy");
    let ids: BTreeSet<String> =
        clients.iter_mut().map(|one| one.run("CLUSTER MYID").text()).collect();
    assert_eq!(ids.len(), 3);

    let mut subscriber = connect(nodes[1].cluster);
    subscriber.run("SUBSCRIBE news");
    let mut sum = || -> i64 {
        clients.iter_mut().map(|one| one.run("PUBSUB NUMSUB news").items()[1].integer()).sum()
    };
    eventually("the subscriber is counted once", || sum() == 1);
    let library = "#!lua name=lib\nredis.register_function('one', function() return 1 end)";
    let has_functions = clients[0].run("FUNCTION LIST").error().is_none();
    if !has_functions {
        codis_testbed::not_applicable("the server has no functions");
    }
    for client in clients.iter_mut().filter(|_| has_functions) {
        assert_eq!(client.call(&["FUNCTION", "LOAD", library]), Value::bulk("lib"));
    }
    for client in clients.iter_mut().filter(|_| has_functions) {
        assert_eq!(client.run("FUNCTION DELETE lib"), Value::ok());
    }

    nodes[0].proxy.process().terminate();
    await_masters(&nodes[1..]);
    converges("also for a client that still knows the old proxy", || keys_of(&nodes) == once);
    assert_eq!(keys_of(&nodes[1..]), once);
}

#[test]
fn a_proxy_that_stops_sends_clients_of_every_mode_to_another_one() {
    let (_bed, nodes) = start(2);
    let [old, new] = &nodes[..] else { panic!("there are two") };
    let notified = |port: u16, kind: &str| {
        let mut client = connect(port);
        client.run("HELLO 3");
        let line = format!("CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type {kind}");
        assert_eq!(client.run(&line), Value::ok());
        client
    };
    let (mut moving, mut unnamed) =
        (notified(old.proxy.port(), "internal-ip"), notified(old.proxy.port(), "none"));
    let mut subscribed = notified(old.proxy.port(), "internal-ip");
    subscribed.run("SUBSCRIBE news");
    let (mut migrating, mut redirected) = (notified(old.cluster, "none"), connect(old.cluster));
    let watch = |node: &Node| {
        let mut client = connect(node.sentinel);
        client.run("SUBSCRIBE +switch-master");
        client
    };
    let mut watchers = [watch(old), watch(new)];
    let (name, _) = master(old.sentinel);

    old.proxy.process().terminate();
    let (push, address) = (moving.read(), Value::bulk(new.proxy.address()));
    assert!(matches!(push, Value::Push(_)) && push.items()[0].text() == "MOVING", "{push:?}");
    assert_eq!(push.items()[2..], [Value::Integer(610), address.clone()]);
    assert_eq!(unnamed.read().items()[3], Value::Null);
    assert_eq!(subscribed.run("PING").text(), "PONG", "it would lose its subscription");
    assert_eq!(notified(old.proxy.port(), "external-fqdn").read().items()[3], address);

    let switch = format!("{name} 127.0.0.1 {} 127.0.0.1 {}", old.proxy.port(), new.proxy.port());
    for watcher in &mut watchers {
        assert_eq!(watcher.read().items()[2].text(), switch);
    }
    let [from, to] = [old, new].map(|node| format!("127.0.0.1:{}", node.cluster));
    let change = Value::Array([&from, &to, "0-8191"].map(Value::bulk).to_vec());
    assert_eq!(migrating.read().items()[2].items(), [change]);

    eventually("it shows the other node only", || {
        redirected.run("CLUSTER SLOTS").items().len() == 1
    });
    let replies = redirected.pipeline(&["SET foo 1", "GET foo"]);
    assert_eq!(replies, [Value::ok(), Value::bulk("1")], "a pipeline is served");
    for line in ["MULTI", "INCR foo"] {
        assert_eq!(redirected.run(line).error(), None, "so is a transaction");
    }
    assert_eq!(redirected.run("EXEC").items(), [Value::Integer(2)]);
    let moved = Some(format!("MOVED 12182 {to}"));
    assert_eq!(redirected.run("GET foo").error(), moved);
    assert!(redirected.pipeline(&["GET foo", "GET foo"]).iter().all(|one| one.error() == moved));
    assert_eq!(old.proxy.client().run("GET foo").text(), "2");
}

#[test]
fn clients_of_the_ordinary_port_are_not_sent_away_unless_the_product_allows_it() {
    let (bed, nodes) = start(2);
    bed.admin.run("config set maint_notifications false");
    let mut client = nodes[0].proxy.client();
    client.run("HELLO 3");
    assert_eq!(client.run("CLIENT MAINT_NOTIFICATIONS ON"), Value::ok());
    nodes[0].proxy.process().terminate();
    eventually("it leaves", || masters(nodes[0].cluster) == [nodes[1].cluster]);
    assert_eq!(client.run("PING").text(), "PONG");
}

#[test]
fn a_dead_proxy_leaves_the_view_even_while_the_metadata_group_is_down() {
    let (mut bed, mut nodes) = start(4);
    nodes[0].proxy.process_mut().kill();
    await_masters(&nodes[1..]);
    bed.group.members[0].kill();
    nodes[1].proxy.process_mut().kill();
    await_masters(&nodes[2..]);
    assert_eq!(master(nodes[3].sentinel).1, nodes[2].proxy.port());
    bed.group.members[0].restart();
    nodes[0].proxy.restart();
    let returned = nodes.remove(0);
    nodes.push(returned);
    await_masters(&nodes[1..]);
}

#[test]
fn a_restart_hands_over_the_further_ports_and_changes_no_view() {
    let (_bed, mut nodes) = start(2);
    nodes[0].proxy.process().replace();
    assert!(nodes[0].proxy.process_mut().wait().success());
    let _successor = Orphan::new(nodes[0].proxy.process_id().expect("the new process answers"));
    await_masters(&nodes);
    for node in &nodes {
        assert_eq!(master(node.sentinel).1, nodes[0].proxy.port());
    }
}
