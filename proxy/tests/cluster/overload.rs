//! Servers that are slow, but alive.

use crate::bed::{Bed, key_of};
use codis_testbed::{Proxy, Value, converges, encode, eventually};
use std::time::Duration;

#[test]
fn requests_wait_for_a_server_that_stalls_and_sessions_of_clients_that_give_up_are_closed() {
    let bed = Bed::start(1);
    let (proxy, key) = (&bed.proxies[1], key_of(1));
    let mut writer = proxy.client();
    assert_eq!(writer.call(&["SET", &key, "1"]), Value::ok());
    let server = bed.servers[0][0].process();
    server.freeze();
    writer.send(encode(&["INCR", &key]));
    assert!(!writer.something_comes_within(Duration::from_millis(1200)));
    eventually("a client that has left is closed", || {
        let mut reader = proxy.client();
        reader.send(encode(&["GET", &key]));
        assert!(!reader.something_comes_within(Duration::from_millis(100)));
        drop(reader);
        proxy.admin("/metrics").body.contains("reason=\"gave_up\"")
    });
    assert!(proxy.client().call(&["GET", &key_of(600)]).is_null(), "the other group serves");
    server.thaw();
    assert_eq!(writer.read(), Value::Integer(2));
}

#[test]
fn status_and_metrics_name_an_overloaded_server_with_its_commands_and_clients() {
    let bed = Bed::start(1);
    let (proxy, key) = (&bed.proxies[1], key_of(1));
    let mut client = proxy.client();
    assert_eq!(client.run("CLIENT SETNAME reports"), Value::ok());
    let slow = encode(&["EVAL", "for i = 1, 5000000 do end", "1", &key]);
    // They last much longer than the test.
    client.send(slow.repeat(5000));
    let named = format!("{} of group 1 is overloaded", bed.servers[0][0].address());
    eventually("status names it", || {
        let status = bed.admin.run("status");
        let status = status.split_whitespace().collect::<Vec<_>>().join(" ");
        [&named, "on EVAL (", "for 127.0.0.1/reports ("].iter().all(|part| status.contains(part))
    });
    eventually("the metrics name it", || {
        let metrics = proxy.admin("/metrics").body;
        let parts = ["kind=\"command\",name=\"eval\"}", "kind=\"client\",name=\"127.0.0.1\"}"];
        parts.iter().all(|part| metrics.contains(part))
    });
    assert!(proxy.client().call(&["GET", &key]).is_null(), "other clients get their turn");
}

#[test]
fn clients_that_write_to_a_stalled_server_and_close_lose_nothing_and_take_no_place() {
    let (bed, key) = (Bed::without_proxies(), key_of(1));
    for (round, io) in (1..).zip(["auto", "epoll"]) {
        let options = bed.proxy_options().shards(1).set("proxy_max_clients = 4");
        let proxy = Proxy::start(&options.set(&format!("io = \"{io}\"")));
        eventually("the proxy serves", || proxy.admin("/healthz").status == 200);
        let (mut watcher, server) = (proxy.client(), bed.servers[0][0].process());
        assert_eq!(watcher.call(&["GET", &key]).error(), None);
        server.freeze();
        for number in 0..20 {
            let mut writer = proxy.client();
            assert_eq!(writer.run("PING").error(), None, "client {number} is admitted");
            writer.send([encode(&["PING"]), encode(&["INCR", &key]).repeat(200)].concat());
            // A client that closes with an unread reply resets its connection.
            if number % 2 == 0 {
                writer.read();
            }
        }
        server.thaw();
        let all = Value::bulk((round * 4000).to_string());
        converges("all writes have run", || watcher.call(&["GET", &key]) == all);
    }
}
