//! What clients are told when their proxy stops.

use super::{LONG_DRAIN, Node, connect, join, join_with, leave, master, start, start_with};
use crate::authority::{Authority, Identity};
use crate::bed::Bed;
use codis_testbed::{Client, Value, eventually, free_port};
use std::io::Write;
use std::process::{Command, Stdio};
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
fn push_before_reply(client: &mut Client) -> Option<Value> {
    let first = client.run("ECHO here");
    let is_push = matches!(first, Value::Push(_));
    assert_eq!(if is_push { client.read() } else { first.clone() }, Value::bulk("here"));
    is_push.then_some(first)
}

#[test]
fn a_proxy_that_stops_sends_clients_of_every_mode_to_another_one() {
    let (bed, mut nodes) = start(2);
    bed.admin.run("config set maint_notifications true");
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
    assert_eq!(push_before_reply(&mut migrating).expect("SMIGRATED").items()[2].items(), [change]);
    assert_eq!(push_before_reply(&mut harmed), None);
    let moved = Some(format!("MOVED 12182 {to}"));
    eventually("it redirects", || redirected.run("GET foo").error() == moved);
}

#[test]
fn a_client_is_told_only_while_it_reads_and_only_what_it_can_use() {
    let (bed, mut nodes) = start(2);
    bed.admin.run("config set maint_notifications true");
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
        assert_eq!(push_before_reply(client).expect("MOVING").items()[3], address);
        assert_eq!(push_before_reply(client), None);
    }
    assert_eq!(selecting.run("SELECT 1"), Value::ok());
    for client in [&mut needs_name, &mut keeps_port, &mut selecting, &mut subscribed] {
        assert_eq!(push_before_reply(client), None);
    }
    assert!(push_before_reply(&mut notified(port, "node-redis", "external-ip")).is_some());
    bed.admin.run("config set maint_notifications false");
    eventually("it is off", || {
        push_before_reply(&mut notified(port, "node-redis", "internal-ip")).is_none()
    });
}

#[test]
fn a_connection_lasts_for_the_announced_time_and_an_idle_one_ends_without_a_message() {
    let (_bed, mut nodes) = start_with(2, "");
    let port = nodes[0].proxy.port();
    let mut busy = notified(port, "Lettuce", "none");
    let mut idle = notified(port, "go-redis", "internal-ip");
    let before = Instant::now();
    nodes[0].proxy.process().terminate();
    let seconds = busy.read().items()[2].integer();
    assert_eq!(seconds, 2);
    while busy.try_send("GET a\r\n").is_ok() && busy.try_read().is_ok() {
        std::thread::sleep(std::time::Duration::from_millis(20));
    }
    assert!(before.elapsed().as_secs() >= 2, "closed after {:?}", before.elapsed());
    assert_eq!(idle.read_to_end(), b"");
    assert!(nodes[0].proxy.process_mut().wait().success());
}

#[test]
fn an_ipv6_address_has_brackets_and_goes_only_to_a_library_that_reads_them() {
    let (bed, mut nodes, ports) = (Bed::without_proxies(), Vec::new(), [free_port(), free_port()]);
    bed.admin.run("config set maint_notifications true");
    for port in ports {
        let mut options = bed.proxy_options().set(LONG_DRAIN);
        options.args.push(format!("--host-proxy=[::1]:{port}"));
        join_with(options, &mut nodes);
    }
    let old = leave(&mut nodes, 0);
    let push = |library| push_before_reply(&mut notified(old.proxy.port(), library, "internal-ip"));
    let address = Value::bulk(format!("[::1]:{}", ports[1]));
    assert_eq!(push("go-redis").expect("MOVING").items()[3], address);
    assert_eq!(push("node-redis"), None);
}

#[test]
fn a_client_with_tls_is_sent_only_to_a_host_that_the_certificate_covers() {
    let (bed, authority) = (Bed::without_proxies(), Authority::new());
    bed.admin.run("config set maint_notifications true");
    let Identity { certificate, key } = authority.sign("proxy");
    let (mut nodes, port, other_port) = (Vec::new(), free_port(), free_port());
    for address in [("127.0.0.1", port), ("127.0.0.2", port), ("127.0.0.1", other_port)] {
        let settings = format!(
            "{LONG_DRAIN}\nproxy_tls_addr = \"{}:{}\"\n\
             proxy_tls_certificate = {certificate:?}\nproxy_tls_key = {key:?}",
            address.0, address.1
        );
        join(&bed, &mut nodes, &settings);
    }
    let printed = || {
        let mut cli = Command::new("redis-cli");
        cli.args(["-3", "--show-pushes", "yes", "--tls", "-p", &port.to_string(), "--cacert"]);
        cli.arg(authority.ca()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut cli = cli.spawn().expect("redis-cli runs");
        let requests = b"CLIENT MAINT_NOTIFICATIONS ON\nCLIENT SETINFO LIB-NAME go-redis\nPING\n";
        cli.stdin.take().expect("a pipe").write_all(requests).expect("it reads");
        String::from_utf8_lossy(&cli.wait_with_output().expect("it ends").stdout).into_owned()
    };
    // The proxy with the same port is preferred, and 127.0.0.2 is not in the certificate.
    let _old = leave(&mut nodes, 0);
    assert_eq!(printed(), "OK\nOK\nPONG\n");
    let _uncovered = leave(&mut nodes, 0);
    eventually("it names the other", || printed().contains(&format!("127.0.0.1:{other_port}")));
}
