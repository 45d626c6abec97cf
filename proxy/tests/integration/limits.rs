//! Large amounts of data and connections, and clients that misbehave.

use crate::cluster::Cluster;
use codis_testbed::{Client, Redis, Value, encode, eventually, need_open_files, sized};
use std::io::Write;
use std::thread;

const MB: u64 = 1 << 20;

#[test]
fn ten_thousand_connections_work_at_once_redis_too() {
    let count: usize = sized(2000, 10_000);
    need_open_files(count as u64 + 1000);
    let cluster = Cluster::with(|options| options.set("proxy_max_clients = 11000"));
    let mut clients: Vec<Client> = (0..count)
        .map(|i| {
            Client::try_connect_small(cluster.address())
                .unwrap_or_else(|error| panic!("connection {i} of {count}: {error}"))
        })
        .collect();
    for round in 0..2 {
        for (i, client) in clients.iter_mut().enumerate() {
            client.send(encode(&["SET", &format!("key:{i}"), &format!("{round}:{i}")]));
            client.send(encode(&["GET", &format!("key:{i}")]));
        }
        for (i, client) in clients.iter_mut().enumerate() {
            assert_eq!(client.read(), Value::ok(), "connection {i}");
            assert_eq!(client.read(), Value::bulk(format!("{round}:{i}")), "connection {i}");
        }
    }
}

#[test]
fn a_client_beyond_the_limit_gets_an_error_and_is_closed() {
    let cluster = Cluster::with(|options| options.set("proxy_max_clients = 5"));
    // The proxy may not have noticed yet that the connection of the readiness check has closed.
    eventually("all places are free", || {
        let clients: Vec<Client> = (0..5).map(|_| cluster.client()).collect();
        clients.into_iter().all(|mut client| client.run("PING").error().is_none())
    });
    let mut clients: Vec<Client> = Vec::new();
    eventually("five clients are in", || {
        let mut client = cluster.client();
        if client.run("PING").error().is_none() {
            clients.push(client);
        }
        clients.len() == 5
    });
    assert_eq!(cluster.client().read_to_end(), b"-ERR max number of clients reached\r\n");
    drop(clients.pop());
    eventually("a place is free again", || {
        let mut client = cluster.client();
        client.try_send("PING\r\n").is_ok()
            && client.try_read().is_ok_and(|reply| reply.error().is_none())
    });
}

#[test]
#[ignore = "runs in make test-full"]
fn values_of_100_mb_pass_both_ways_redis_too() {
    let cluster = Cluster::start();
    let mut client = cluster.client();
    let pattern: Vec<u8> = (0..=255).collect();
    let value = pattern.repeat(100 * MB as usize / 256);
    assert_eq!(client.call(&[b"SET", &b"big"[..], &value]), Value::ok());
    assert_eq!(client.run("STRLEN big"), Value::Integer(100 * MB as i64));
    let reply = client.run("GET big");
    assert!(reply == Value::Bulk(value), "the value came back changed: {reply:?}");
    drop((client, reply));
    let mut other = cluster.client();
    assert_eq!(other.run("DEL big"), Value::Integer(1));
    let rss = cluster.process().resident_bytes();
    println!("resident after 100 MB both ways: {} MB", rss / MB);
}

#[test]
fn a_request_of_a_million_arguments_is_answered_redis_too() {
    let cluster = Cluster::start();
    let mut client = cluster.client();
    let count = sized(100_000, 1_000_000);
    let mut args = vec!["RPUSH".to_owned(), "list".to_owned()];
    args.extend((0..count).map(|i| i.to_string()));
    assert_eq!(client.call(&args), Value::Integer(count as i64));
    let list = client.run("LRANGE list 0 -1");
    assert_eq!(list.items().len(), count);
    assert_eq!(list.items()[count - 1], Value::bulk((count - 1).to_string()));
}

#[test]
fn a_pipeline_of_a_million_commands_is_answered_in_order_with_bounded_memory() {
    let count: usize = sized(50_000, 1_000_000);
    let mut cluster = Cluster::start();
    let mut client = cluster.client();
    let mut writer = client.writer();
    // The client writes everything in a separate thread, regardless of replies.
    let writing = thread::spawn(move || {
        for start in (0..count).step_by(1000) {
            let batch: Vec<u8> =
                (start..start + 1000).flat_map(|i| encode(&["ECHO", &i.to_string()])).collect();
            writer.write_all(&batch).expect("the proxy takes it all in the end");
        }
    });
    let mut most = 0;
    for i in 0..count {
        assert_eq!(client.read(), Value::bulk(i.to_string()));
        if i % 10_000 == 0 {
            most = most.max(cluster.proxy().process().resident_bytes());
        }
    }
    writing.join().expect("all was written");
    println!("resident at most: {} MB", most / MB);
    assert!(most < 200 * MB, "{} MB", most / MB);
}

#[test]
fn a_million_sets_sent_at_once_are_answered_with_bounded_memory() {
    let count: usize = sized(50_000, 1_000_000);
    let mut cluster = Cluster::start();
    let mut client = cluster.client();
    let mut writer = client.writer();
    let value = "x".repeat(64);
    let writing = thread::spawn(move || {
        for start in (0..count).step_by(1000) {
            let set = |i: usize| encode(&["SET", &format!("key:{}", i % 5000), &value]);
            let batch: Vec<u8> = (start..start + 1000).flat_map(set).collect();
            writer.write_all(&batch).expect("the proxy takes it all in the end");
        }
    });
    // Nothing is read until the proxy stops accepting more data. Its memory use is then at its
    // peak.
    let mut most = 0;
    for _ in 0..100 {
        most = most.max(cluster.proxy().process().resident_bytes());
        thread::sleep(std::time::Duration::from_millis(5));
    }
    for i in 0..count {
        assert_eq!(client.read(), Value::ok(), "reply {i}");
        if i % 10_000 == 0 {
            most = most.max(cluster.proxy().process().resident_bytes());
        }
    }
    writing.join().expect("all was written");
    println!("resident at most: {} MB", most / MB);
    assert!(most < 200 * MB, "{} MB", most / MB);
}

#[test]
fn writes_behind_unread_replies_run_before_their_client_is_closed() {
    let cluster = Cluster::with(|options| {
        options
            .set("session_send_timeout = \"1s\"\nsession_output_soft = \"64kb\"")
            .set("session_max_pipeline = 16")
    });
    let mut other = cluster.client();
    assert_eq!(other.call(&["SET", "large", &"v".repeat(100_000)]), Value::ok());
    // The proxy stops reading within these requests.
    let mut deaf = cluster.client();
    deaf.send([encode(&["GET", "large"]), encode(&["INCR", "late"])].concat().repeat(2000));
    eventually("all have run", || other.run("GET late") == Value::bulk("2000"));
    assert!((0..4000).any(|_| deaf.try_read().is_err()), "the client sees the end");
    eventually("it is closed", || other.run("CLIENT LIST").text().lines().count() == 1);
}

#[test]
fn a_client_that_never_reads_is_cut_off_and_others_continue() {
    let mut cluster = Cluster::with(|options| {
        options.set("session_output_soft = \"1mb\"").set("session_output_hard = \"8mb\"")
    });
    let mut other = cluster.client();
    assert_eq!(other.call(&["SET", "big", &"x".repeat(100_000)]), Value::ok());
    let mut silent = cluster.client();
    // 100 MB of replies to requests that fit into one read. All of them are in flight before the
    // first reply arrives.
    silent.send(encode(&["GET", "big"]).repeat(1000));
    eventually("the session is gone", || {
        !other.run("CLIENT LIST").text().contains(&silent.local_address())
    });
    let got = silent.read_to_end();
    assert!(got.len() < 90 * MB as usize, "everything was sent: {}", got.len());
    assert!(cluster.proxy().process().resident_bytes() < 200 * MB);
    assert_eq!(other.run("STRLEN big"), Value::Integer(100_000));
}

#[test]
#[ignore = "runs in make test-full"]
fn memory_of_large_replies_is_given_back() {
    let mut cluster = Cluster::start();
    let large = "x".repeat(5 * MB as usize);
    assert_eq!(cluster.client().call(&["SET", "large", &large]), Value::ok());
    let mut clients: Vec<Client> = (0..80).map(|_| cluster.client()).collect();
    // Small allocations that stay, among the large ones.
    let mut others = Vec::new();
    for _ in 0..2 {
        for client in &mut clients {
            client.send(encode(&["GET", "large"]));
            let mut other = cluster.client();
            assert_eq!(other.call(&["CLIENT", "SETNAME", "stays"]), Value::ok());
            others.push(other);
        }
        for client in &mut clients {
            assert_eq!(client.read().text().len(), large.len());
        }
    }
    let process = cluster.proxy().process();
    // 113 MB stay if the allocator may choose what it gives back, and 52 MB otherwise.
    eventually("it is given back", || process.resident_bytes() < 85 * MB);
}

#[test]
fn a_client_that_reads_late_gets_every_reply() {
    let cluster = Cluster::with(|options| options.set("session_output_soft = \"256kb\""));
    let mut client = cluster.client();
    assert_eq!(client.call(&["SET", "k", &"x".repeat(10_000)]), Value::ok());
    let mut writer = client.writer();
    let writing = thread::spawn(move || {
        for _ in 0..5000 {
            writer.write_all(&encode(&["GET", "k"])).expect("the proxy takes it in the end");
        }
    });
    thread::sleep(std::time::Duration::from_millis(200));
    for i in 0..5000 {
        assert!(matches!(client.read(), Value::Bulk(bytes) if bytes.len() == 10_000), "reply {i}");
    }
    writing.join().expect("all was written");
}

#[test]
fn slow_senders_delay_nobody_redis_too() {
    let cluster = Cluster::start();
    let mut slow: Vec<Client> = (0..200).map(|_| cluster.client()).collect();
    let mut fast = cluster.client();
    let request = encode(&["SET", "slow", "value"]);
    for byte in &request[..request.len() - 1] {
        for client in &mut slow {
            client.send([*byte]);
        }
        assert_eq!(fast.run("GET slow"), Value::NullBulk);
    }
    for client in &mut slow {
        client.send(&request[request.len() - 1..]);
        assert_eq!(client.read(), Value::ok());
    }
    assert_eq!(fast.run("GET slow"), Value::bulk("value"));
}

#[test]
fn a_session_that_sends_nothing_is_closed_after_its_timeout() {
    let cluster = Cluster::with(|options| options.set("session_recv_timeout = \"500ms\""));
    let mut half_a_request = cluster.client();
    half_a_request.send("*2\r\n$3\r\nGET");
    assert!(cluster.client().is_closed());
    assert!(half_a_request.is_closed());
}

#[test]
fn an_argument_beyond_the_configured_size_is_refused() {
    let cluster = Cluster::with(|options| options.set("proto_max_bulk = \"2mb\""));
    let mut client = cluster.client();
    client.send("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$2097153\r\n");
    assert_eq!(client.read_to_end(), b"-ERR Protocol error: invalid bulk length\r\n");
    let mut client = cluster.client();
    assert_eq!(client.call(&["SET", "k", &"x".repeat(2 << 20)]), Value::ok());
}

#[test]
fn a_session_whose_request_never_ends_is_closed_at_its_limit() {
    let cluster = Cluster::with(|options| options.set("session_input_max = \"4mb\""));
    let mut client = cluster.client();
    client.send("*1000000\r\n");
    let argument = [b"$100000\r\n", &[b'x'; 100_000][..], b"\r\n"].concat();
    for _ in 0..100 {
        client.send(&argument);
    }
    let reply = String::from_utf8_lossy(&client.read_to_end()).into_owned();
    let words = "-ERR Protocol error: request is greater than session_input_max\r\n";
    assert_eq!(reply, words);
    assert_eq!(cluster.client().run("PING"), Value::Simple(b"PONG".to_vec()));
}

#[test]
fn a_request_that_is_too_large_for_its_server_is_refused_alone() {
    let cluster = Cluster::over(vec![Redis::start()], |options| options);
    let mut server = cluster.backends[0].client();
    assert_eq!(server.run("CONFIG SET proto-max-bulk-len 1mb"), Value::ok());
    let mut other = cluster.client();
    let mut large = cluster.client();
    let value = "x".repeat(2 << 20);
    for round in 0..20 {
        // These requests are in flight when the server closes the connection with the large
        // request.
        other.send(encode(&["INCR", "count"]).repeat(500));
        large.send(encode(&["SET", "k", &value]));
        other.send(encode(&["INCR", "count"]).repeat(500));
        let refused = large.read();
        assert!(refused.error().is_some(), "{refused:?}");
        for i in 1..=1000 {
            assert_eq!(other.read(), Value::Integer(1000 * round + i));
        }
    }
    assert_eq!(large.run("GET count"), Value::bulk("20000"));
}

#[test]
fn the_largest_client_is_closed_when_all_together_take_too_much_memory() {
    let cluster = Cluster::with(|options| options.set("maxmemory_clients = \"16mb\""));
    let hold = |mb: usize| {
        let mut client = cluster.client();
        client.send(format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${}\r\n", mb << 20));
        client.send("x".repeat((mb << 20) - 1));
        client
    };
    let (mut largest, mut small) = (hold(9), hold(3));
    assert_eq!(cluster.client().run("PING"), Value::Simple(b"PONG".to_vec()));
    let mut last = hold(6);
    assert!(largest.is_closed());
    for client in [&mut small, &mut last] {
        client.send("x\r\n");
        assert_eq!(client.read(), Value::ok());
    }
    let stats = cluster.client().run("INFO stats");
    assert!(stats.text().contains("evicted_clients:1\r\n"), "{stats:?}");
}
