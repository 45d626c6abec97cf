//! What clients are told when their proxy stops.

use super::{Node, connect, leave, master, start, start_with};
use codis_testbed::{Client, Value, eventually};
use std::time::Instant;

/// A client of this library that asks for this kind of address.
fn notified(port: u16, library: &str, kind: &str) -> Client {
    let mut client = connect(port);
    client.run("HELLO 3");
    let line = format!("CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type {kind}");
    assert_eq!(client.run(&line), Value::ok());
    assert_eq!(client.call(&["CLIENT", "SETINFO", "LIB-NAME", library]), Value::ok());
    client
}

/// The message in front of the reply to a request.
fn told(client: &mut Client) -> Option<Value> {
    let first = client.run("ECHO here");
    let is_push = matches!(first, Value::Push(_));
    assert_eq!(if is_push { client.read() } else { first.clone() }, Value::bulk("here"));
    is_push.then_some(first)
}

#[test]
fn a_proxy_that_stops_sends_clients_of_every_mode_to_another_one() {
    let (_bed, mut nodes) = start(2);
    let port = nodes[0].proxy.port();
    let mut moving = notified(port, "node-redis", "internal-ip");
    let mut blocked = notified(port, "go-redis", "internal-ip");
    blocked.send("BLPOP jobs 0\r\n");
    eventually("it blocks", || {
        connect(port).run("INFO clients").text().contains("blocked_clients:1")
    });
    let mut unnamed = notified(port, "Lettuce", "none");
    let mut migrating = notified(nodes[0].cluster, "go-redis", "none");
    let mut harmed = notified(nodes[0].cluster, "node-redis", "none");
    let mut redirected = connect(nodes[0].cluster);
    let watch = |node: &Node| {
        let mut client = connect(node.sentinel);
        client.run("SUBSCRIBE +switch-master");
        client
    };
    let mut watchers = [watch(&nodes[0]), watch(&nodes[1])];
    let (name, _) = master(nodes[0].sentinel);

    let (old, new) = (leave(&mut nodes, 0), &nodes[0]);
    let (push, address) = (moving.read(), Value::bulk(new.proxy.address()));
    assert!(matches!(push, Value::Push(_)) && push.items()[0].text() == "MOVING", "{push:?}");
    assert_eq!(push.items()[2..], [Value::Integer(602), address]);
    assert_eq!(blocked.read().items()[2..], push.items()[2..]);
    assert_eq!(unnamed.read().items()[3], Value::Null);

    let switch = format!("{name} 127.0.0.1 {port} 127.0.0.1 {}", new.proxy.port());
    for watcher in &mut watchers {
        assert_eq!(watcher.read().items()[2].text(), switch);
    }
    let [from, to] = [&old, new].map(|node| format!("127.0.0.1:{}", node.cluster));
    let change = Value::Array([&from, &to, "0-8191"].map(Value::bulk).to_vec());
    assert_eq!(told(&mut migrating).expect("SMIGRATED").items()[2].items(), [change]);
    assert_eq!(told(&mut harmed), None);
    let moved = Some(format!("MOVED 12182 {to}"));
    eventually("it redirects", || redirected.run("GET foo").error() == moved);
}

#[test]
fn a_client_is_told_only_while_it_reads_and_only_what_it_can_use() {
    let (bed, mut nodes) = start(2);
    let port = nodes[0].proxy.port();
    let mut pooled =
        ["go-redis(,go1.22)", "unknown", ""].map(|it| notified(port, it, "internal-ip"));
    let mut needs_name = notified(port, "node-redis", "internal-fqdn");
    let mut selecting = notified(port, "go-redis", "internal-ip");
    let mut keeps_port = notified(port, "redis-py", "internal-ip");
    let mut subscribed = notified(port, "node-redis", "internal-ip");
    subscribed.run("SUBSCRIBE news");
    let _old = leave(&mut nodes, 0);

    let address = Value::bulk(nodes[0].proxy.address());
    for client in &mut pooled {
        assert!(matches!(client.run("CLIENT ID"), Value::Integer(_)), "nothing was waiting");
        assert_eq!(told(client).expect("MOVING").items()[3], address);
        assert_eq!(told(client), None);
    }
    assert_eq!(selecting.run("SELECT 1"), Value::ok());
    for client in [&mut needs_name, &mut keeps_port, &mut selecting, &mut subscribed] {
        assert_eq!(told(client), None);
    }
    assert!(told(&mut notified(port, "node-redis", "external-ip")).is_some());
    bed.admin.run("config set maint_notifications false");
    eventually("it is off", || told(&mut notified(port, "node-redis", "internal-ip")).is_none());
}

#[test]
fn a_connection_lasts_for_the_announced_time_and_an_idle_one_ends_without_a_message() {
    let (_bed, mut nodes) = start_with(2, "");
    let port = nodes[0].proxy.port();
    let mut told = notified(port, "Lettuce", "none");
    let mut idle = notified(port, "go-redis", "internal-ip");
    let before = Instant::now();
    nodes[0].proxy.process().terminate();
    let seconds = told.read().items()[2].integer();
    assert_eq!(seconds, 2);
    while told.try_send("GET a\r\n").is_ok() && told.try_read().is_ok() {
        std::thread::sleep(std::time::Duration::from_millis(20));
    }
    assert!(before.elapsed().as_secs() >= 2, "closed after {:?}", before.elapsed());
    assert_eq!(idle.read_to_end(), b"");
    assert!(nodes[0].proxy.process_mut().wait().success());
}
