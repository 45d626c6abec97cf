//! Blocking commands, compared with a plain Redis server, and with many clients.

use crate::cluster::{Cluster, Pair};
use codis_testbed::{Client, Redis, Value, encode, eventually};
use std::time::Duration;

/// Waits until the server has this number of blocked clients.
fn wait_for_blocked(server: &Redis, count: usize) {
    let mut client = server.client();
    loop {
        let info = client.run("INFO clients").text();
        let blocked = info.lines().find_map(|line| line.strip_prefix("blocked_clients:"));
        if blocked.map(str::trim) == Some(count.to_string().as_str()) {
            return;
        }
        std::thread::sleep(Duration::from_millis(5));
    }
}

fn ask(client: &mut Client, line: &str) {
    client.send(encode(&codis_testbed::split_words(line)));
}

#[test]
fn blocking_commands_answer_as_one_server_would_redis_too() {
    let mut pair = Pair::start();
    for line in [
        "RPUSH {b}l a b c d e f g h",
        "BLPOP {b}none {b}l 0",
        "BRPOP {b}l 0.1",
        "BLMOVE {b}l {b}m LEFT RIGHT 0",
        "BRPOPLPUSH {b}l {b}m 0",
        "BLMPOP 0 2 {b}none {b}l RIGHT COUNT 2",
        "ZADD {b}z 1 a 2 b 3 c 4 d",
        "BZPOPMIN {b}z 0",
        "BZPOPMAX {b}none {b}z 0",
        "BZMPOP 1 1 {b}z MIN COUNT 10",
        "XADD {b}s 1-1 f v",
        "XREAD BLOCK 0 STREAMS {b}s 0",
        "XREAD COUNT 1 STREAMS {b}s 0",
        "XGROUP CREATE {b}s g 0",
        "XREADGROUP GROUP g c BLOCK 0 STREAMS {b}s >",
        // No element arrives.
        "BLPOP {b}none 0.01",
        "BRPOPLPUSH {b}none {b}m 0.01",
        "BLMOVE {b}none {b}m LEFT LEFT 0.01",
        "BLMPOP 0.01 1 {b}none LEFT",
        "BZPOPMIN {b}none 0.01",
        "BZMPOP 0.01 1 {b}none MAX",
        "XREAD BLOCK 10 STREAMS {b}s $",
        "XREAD BLOCK 10 STREAMS {b}none $",
        "XREADGROUP GROUP g c BLOCK 10 STREAMS {b}s >",
        // Invalid requests.
        "BLPOP {b}l",
        "BLPOP {b}l never",
        "BLPOP {b}l -1",
        "SET {b}x text",
        "BLPOP {b}x 0",
        "BLMOVE {b}l {b}m UP DOWN 0",
        "BLMPOP 0 0 {b}l LEFT",
        "BLMPOP 0 x {b}l LEFT",
        "BZMPOP 0 1 {b}z MIDDLE",
        "XREAD BLOCK x STREAMS {b}s $",
        "XREAD BLOCK -1 STREAMS {b}s $",
        "XREAD BLOCK 0 STREAMS {b}l $",
        "XREADGROUP GROUP none c BLOCK 10 STREAMS {b}s >",
        "PING",
    ] {
        pair.same(line);
    }
}

#[test]
fn popping_from_keys_of_several_servers_answers_as_one_server_would_redis_too() {
    let mut pair = Pair::start();
    for line in [
        // These keys are spread over both servers.
        "RPUSH d 1 2 3 4",
        "RPUSH c 5 6 7",
        "BLPOP a b c d e f 0",
        "BLPOP f e d c b a 0",
        "BRPOP a b c d e f 0",
        "BLMPOP 0 6 a b c d e f LEFT COUNT 3",
        "LMPOP 6 a b c d e f RIGHT COUNT 3",
        "LMPOP 6 a b c d e f RIGHT COUNT 3",
        "LMPOP 6 a b c d e f RIGHT COUNT 3",
        "BLPOP a b c d e f 0.01",
        "BLMPOP 0.01 6 a b c d e f LEFT",
        "ZADD c 1 a 2 b 3 c",
        "ZADD b 4 d 5 e",
        "BZPOPMIN a b c d e f 0",
        "BZPOPMAX f e d c b a 0",
        "BZMPOP 0 6 a b c d e f MIN COUNT 2",
        "ZMPOP 6 a b c d e f MAX",
        "ZMPOP 6 a b c d e f MAX",
        "BZPOPMIN a b c d e f 0.01",
        "XADD s 1-1 f v",
        "XADD t 1-1 f v",
        "XADD u 2-1 f v",
        "XREAD STREAMS s t u 0 0 1-1",
        "XREAD COUNT 1 BLOCK 0 STREAMS u none s 0 0 0",
        "XREAD BLOCK 10 STREAMS s t u $ $ $",
        "XREAD STREAMS s t u 9 9 9",
        "XGROUP CREATE s g 0",
        "XGROUP CREATE t g 0",
        "XGROUP CREATE u g 0",
        "XREADGROUP GROUP g c BLOCK 0 STREAMS s t u > > >",
        "XREADGROUP GROUP g c BLOCK 10 STREAMS s t u > > >",
        "XREADGROUP GROUP g c STREAMS s t u 0 0 0",
        // Invalid requests.
        "SET a text",
        "BLPOP a b c 0",
        "RPUSH b 1",
        "BLPOP b a 0",
        "BLPOP b a never",
        "BLPOP b a -1",
        "BLMPOP 0 2 a b UP",
        "XREADGROUP GROUP none c STREAMS s t u > > >",
        "PING",
    ] {
        pair.same(line);
    }
}

#[test]
fn each_element_pushed_to_keys_of_several_servers_is_taken_once() {
    let cluster = Cluster::with(|options| options.shards(2));
    let keys = [(0, "low"), (1, "high"), (0, "middle")].map(|(at, name)| cluster.key_on(at, name));
    let mut waiters: Vec<Client> = (0..50).map(|_| cluster.client()).collect();
    let ask_for_one = |client: &mut Client| {
        client.send(encode(&["BLPOP", &keys[0], &keys[1], &keys[2], "0"]));
    };
    let mut pusher = cluster.client();
    let mut got = Vec::new();
    for round in 0..20 {
        waiters.iter_mut().for_each(ask_for_one);
        for n in 0..50 {
            let element = (round * 50 + n).to_string();
            pusher.send(encode(&["RPUSH", &keys[n % 3], &element]));
        }
        (0..50).for_each(|_| assert!(matches!(pusher.read(), Value::Integer(1..))));
        for client in &mut waiters {
            got.push(client.read().items()[1].text().parse::<u32>().expect("a number"));
        }
    }
    got.sort_unstable();
    assert_eq!(got, (0..1000).collect::<Vec<u32>>());
    for key in &keys {
        assert_eq!(pusher.call(&["EXISTS", key]), Value::Integer(0));
    }
}

#[test]
fn a_blocked_client_is_answered_in_order_and_delays_nobody() {
    let cluster = Cluster::start();
    let mut waiters: Vec<(String, Client)> = (0..2)
        .flat_map(|server| (0..10).map(move |n| (server, n)))
        .map(|(server, n)| {
            let key = cluster.key_on(server, &format!("queue{n}"));
            let mut client = cluster.client();
            // Commands before and after the blocking one keep their order.
            ask(&mut client, &format!("SET {key}:before 1"));
            ask(&mut client, &format!("BLPOP {key} 0"));
            ask(&mut client, &format!("GET {key}:before"));
            (key, client)
        })
        .collect();
    cluster.backends.iter().for_each(|server| wait_for_blocked(server, 10));
    let mut other = cluster.client();
    assert_eq!(other.run("PING"), Value::Simple(b"PONG".to_vec()));
    for (n, (key, _)) in waiters.iter().enumerate() {
        assert_eq!(other.run(&format!("RPUSH {key} {n}")), Value::Integer(1));
    }
    for (n, (key, client)) in waiters.iter_mut().enumerate() {
        assert_eq!(client.read(), Value::ok());
        let expected = vec![Value::bulk(key.as_str()), Value::bulk(n.to_string())];
        assert_eq!(client.read(), Value::Array(expected));
        assert_eq!(client.read(), Value::bulk("1"));
    }
}

#[test]
fn a_client_that_goes_away_takes_nothing() {
    let cluster = Cluster::over(vec![Redis::start()], |options| options);
    for half in [false, true] {
        let mut gone = cluster.client();
        ask(&mut gone, "BLPOP queue 0");
        wait_for_blocked(&cluster.backends[0], 1);
        if half {
            gone.finish_sending();
        } else {
            drop(gone);
        }
        wait_for_blocked(&cluster.backends[0], 0);
        let mut client = cluster.client();
        assert_eq!(client.run("RPUSH queue x"), Value::Integer(1));
        assert_eq!(client.run("LPOP queue"), Value::bulk("x"));
    }
}

#[test]
fn client_unblock_ends_a_wait_with_nothing_or_with_an_error() {
    let cluster = Cluster::with(|options| options.shards(2));
    let mut operator = cluster.client();
    for (how, expected) in [
        ("", Value::NullArray),
        ("TIMEOUT", Value::NullArray),
        ("ERROR", Value::Error("UNBLOCKED client unblocked via CLIENT UNBLOCK".into())),
    ] {
        let mut client = cluster.client();
        let id = match client.run("CLIENT ID") {
            Value::Integer(id) => id,
            other => panic!("{other:?}"),
        };
        assert_eq!(operator.run(&format!("CLIENT UNBLOCK {id} {how}")), Value::Integer(0));
        ask(&mut client, "BLPOP {a}queue 0");
        let server = usize::from(codis_proxy::slots::slot(b"a")) * 2 / 1024;
        wait_for_blocked(&cluster.backends[server], 1);
        let list = operator.run("CLIENT LIST").text();
        let line = list.lines().find(|line| line.starts_with(&format!("id={id} ")));
        assert!(line.is_some_and(|line| line.contains("flags=b ")), "{line:?}");
        assert_eq!(operator.run(&format!("CLIENT UNBLOCK {id} {how}")), Value::Integer(1));
        assert_eq!(client.read(), expected);
        assert_eq!(client.run("PING"), Value::Simple(b"PONG".to_vec()));
    }
    let reply = operator.run("CLIENT UNBLOCK 1 SOMEHOW");
    assert!(reply.error().is_some_and(|text| text.contains("TIMEOUT or ERROR")), "{reply:?}");
}

#[test]
fn a_server_that_is_lost_ends_the_waits_there_with_an_error() {
    let mut cluster = Cluster::over(vec![Redis::start()], |options| options);
    let mut client = cluster.client();
    ask(&mut client, "BLPOP queue 0");
    wait_for_blocked(&cluster.backends[0], 1);
    cluster.backends[0].restart();
    let reply = client.read();
    assert!(reply.error().is_some_and(|text| text.contains("connection lost")), "{reply:?}");
    while client.run("RPUSH queue x") != Value::Integer(1) {}
    assert_eq!(
        client.run("BLPOP queue 0"),
        Value::Array(vec![Value::bulk("queue"), Value::bulk("x")])
    );
}

#[test]
fn no_more_connections_are_made_for_clients_that_block_than_allowed() {
    let over = |options: codis_testbed::ProxyOptions| options.set("backend_dedicated_max = 3");
    let cluster = Cluster::over(vec![Redis::start()], over);
    let mut waiting: Vec<Client> = (0..3).map(|_| cluster.client()).collect();
    waiting.iter_mut().for_each(|client| ask(client, "BLPOP queue 0"));
    wait_for_blocked(&cluster.backends[0], 3);
    let mut client = cluster.client();
    for line in ["BLPOP queue 0", "WATCH k"] {
        let reply = client.run(line);
        assert!(
            reply.error().is_some_and(|text| text.contains("backend_dedicated_max")),
            "{reply:?}"
        );
    }
    drop(waiting.pop());
    wait_for_blocked(&cluster.backends[0], 2);
    assert_eq!(client.run("BLPOP queue 0.01"), Value::NullArray);
    assert_eq!(client.run("RPUSH queue a b c"), Value::Integer(3));
}

#[test]
fn five_hundred_clients_that_block_at_once_each_get_one_element() {
    let cluster = Cluster::with(|options| options.shards(2));
    let mut clients: Vec<Client> = (0..500).map(|_| cluster.client()).collect();
    clients.iter_mut().for_each(|client| ask(client, "BRPOP {a}queue 0"));
    let server = usize::from(codis_proxy::slots::slot(b"a")) * 2 / 1024;
    wait_for_blocked(&cluster.backends[server], 500);
    let mut pusher = cluster.client();
    let words: Vec<String> = ["RPUSH", "{a}queue"]
        .map(str::to_owned)
        .into_iter()
        .chain((0..500).map(|n| n.to_string()))
        .collect();
    pusher.call(&words);
    let mut got: Vec<u32> = clients
        .iter_mut()
        .map(|client| client.read().items()[1].text().parse().expect("a number"))
        .collect();
    got.sort_unstable();
    assert_eq!(got, (0..500).collect::<Vec<u32>>());
    wait_for_blocked(&cluster.backends[server], 0);
}

#[test]
fn connections_that_end_while_clients_block_leave_no_descriptors_behind() {
    let cluster = Cluster::start();
    let open = || {
        let folder = format!("/proc/{}/fd", cluster.process().id());
        std::fs::read_dir(folder).expect("the proxy is running").count()
    };
    let disconnect = || {
        for server in &cluster.backends {
            server.client().run("CLIENT KILL TYPE normal SKIPME yes");
        }
    };
    let round = || {
        let mut clients: Vec<Client> = (0..20).map(|_| cluster.client()).collect();
        for (place, client) in clients.iter_mut().enumerate() {
            let key = cluster.key_on(place % 2, "nobody pushes");
            let wait = encode(&["BLPOP", &key, "0"]);
            // Some have another request behind the first one.
            client.send(wait.repeat(1 + place % 2));
        }
        cluster.backends.iter().for_each(|server| wait_for_blocked(server, 10));
        cluster.backends.iter().for_each(|server| server.process().freeze());
        clients.truncate(10);
        cluster.backends.iter().for_each(|server| server.process().thaw());
        disconnect();
    };
    round();
    eventually("the first clients are gone", || open() < 60);
    let before = open();
    (0..10).for_each(|_| round());
    cluster.backends.iter().for_each(|server| wait_for_blocked(server, 0));
    eventually("as many are open as before", || {
        // A connection that the proxy has opened for a client that was leaving stays in its pool.
        disconnect();
        open() <= before + 5
    });
}
