//! Commands that the proxy answers itself, and commands that it does not support.

use crate::cluster::{Cluster, Pair};
use codis_proxy::slots::slot;
use codis_testbed::{Client, Redis, RedisOptions, Value, encode, eventually};

#[test]
fn ping_and_echo_answer_as_redis_redis_too() {
    let mut pair = Pair::start();
    for line in
        ["PING", "ping", "PING hello", "PING a b", "ECHO hello", "ECHO", "ECHO a b", "ECHO \"\""]
    {
        pair.same(line);
    }
}

#[test]
fn time_is_two_numbers_redis_too() {
    let cluster = Cluster::start();
    let time = cluster.client().run("TIME");
    let numbers: Vec<u64> =
        time.items().iter().map(|item| item.text().parse().expect("a number")).collect();
    assert!(
        matches!(numbers[..], [seconds, us] if seconds > 1_600_000_000 && us < 1_000_000),
        "{time:?}"
    );
}

#[test]
fn command_describes_what_the_proxy_runs_redis_too() {
    let mut pair = Pair::start();
    assert!(pair.tested.run("COMMAND COUNT").integer() > 150);
    assert!(pair.tested.run("COMMAND").items().len() > 150);
    let first_six = |value: &Value| -> Vec<Value> {
        value.items()[0].items()[..6].iter().cloned().map(Value::sorted).collect()
    };
    for name in ["get", "set", "mget", "zadd", "lrange", "hset"] {
        let line = format!("COMMAND INFO {name}");
        let (ours, theirs) = (pair.tested.run(&line), pair.reference.run(&line));
        assert_eq!(first_six(&ours), first_six(&theirs), "{name}");
    }
    for line in [
        "COMMAND INFO no-such-command",
        "COMMAND GETKEYS GET a",
        "COMMAND GETKEYS MSET a 1 b 2",
        "COMMAND GETKEYS EVAL script 2 a b c",
        "COMMAND GETKEYS ZUNIONSTORE dst 2 a b",
        "COMMAND GETKEYS XREAD COUNT 1 STREAMS a b 0 0",
        "COMMAND GETKEYS SORT l STORE d",
        "COMMAND GETKEYS PING a",
    ] {
        pair.same(line);
    }
    let docs = pair.tested.run("COMMAND DOCS get");
    assert_eq!(docs.items()[0], Value::bulk("get"));
}

#[test]
fn info_has_the_sections_and_the_format_of_redis() {
    let cluster = Cluster::start();
    let mut client = cluster.client();
    let info = client.run("INFO").text();
    for part in
        ["# Server\r\n", "# Clients\r\n", "connected_clients:", "process_id:", "uptime_in_seconds:"]
    {
        assert!(info.contains(part), "no {part:?} in {info}");
    }
    for line in info.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        assert!(line.contains(':'), "a line that is no field: {line:?}");
    }
    let clients_only = client.run("INFO clients").text();
    assert!(
        clients_only.contains("# Clients") && !clients_only.contains("# Server"),
        "{clients_only}"
    );
}

fn setting(client: &mut Client, name: &str) -> String {
    let reply = client.run(&format!("CONFIG GET {name}"));
    match reply.items() {
        [key, value] if key.text() == name => value.text(),
        _ => panic!("CONFIG GET {name}: {reply:?}"),
    }
}

#[test]
fn settings_can_be_read_and_changed() {
    let cluster = Cluster::with(|options| options.set("session_max_pipeline = 77"));
    let mut client = cluster.client();
    assert_eq!(setting(&mut client, "session_max_pipeline"), "77");
    assert_eq!(client.run("CONFIG SET session_max_pipeline 5000"), Value::ok());
    assert_eq!(setting(&mut client, "session_max_pipeline"), "5000");
    assert_eq!(client.run("CONFIG GET no-such-setting"), Value::Array(vec![]));
    assert!(client.run("CONFIG GET backend_*").items().len() > 6);
    for line in
        ["CONFIG SET no-such-setting 1", "CONFIG SET session_max_pipeline many", "CONFIG NOPE"]
    {
        let reply = client.run(line);
        assert!(reply.error().is_some(), "{line}: {reply:?}");
    }
    assert_eq!(setting(&mut client, "session_max_pipeline"), "5000");
    assert_eq!(client.run("CONFIG RESETSTAT"), Value::ok());
}

#[test]
fn secrets_are_shown_nowhere() {
    let mut cluster = Cluster::with(|options| {
        options.set("session_auth = \"secret-of-sessions\"").set("product_auth = \"\"")
    });
    let mut client = cluster.client();
    assert_eq!(client.run("AUTH secret-of-sessions"), Value::ok());
    client.run("GET a");
    let shown = [
        format!("{:?}", client.run("CONFIG GET *")),
        client.run("INFO everything").text(),
        client.run("CLIENT LIST").text(),
        cluster.proxy().admin("/proxy").body,
        cluster.proxy().admin("/metrics").body,
        cluster.proxy().process().printed(),
    ];
    for text in shown {
        assert!(!text.contains("secret-of-sessions"), "{text}");
    }
}

#[test]
fn slow_requests_are_logged_with_their_arguments() {
    let cluster = Cluster::with(|options| options.set("slowlog_log_slower_than = \"0\""));
    let mut client = cluster.client();
    assert_eq!(client.run("SET slow-key value"), Value::ok());
    assert!(client.run("SLOWLOG LEN").integer() >= 1);
    let logged = |client: &mut Client| {
        let log = client.run("SLOWLOG GET 100");
        log.items().iter().any(|entry| {
            let args = Value::Array(["SET", "slow-key", "value"].map(Value::bulk).to_vec());
            entry.items()[3] == args
        })
    };
    assert!(logged(&mut client));
    assert_eq!(client.run("SLOWLOG RESET"), Value::ok());
    assert!(!logged(&mut client));
}

#[test]
fn each_part_of_a_split_request_is_logged_with_its_keys_truncated_as_in_redis() {
    let cluster = Cluster::with(|options| options.set("slowlog_log_slower_than = \"0\""));
    let mut client = cluster.client();
    let long = cluster.key_on(0, &"k".repeat(200));
    let mut request = vec!["MGET".to_owned(), long.clone()];
    request.extend((0..40).map(|number| cluster.key_on(1, &format!("k{number}:"))));
    client.call(&request);
    let log = client.run("SLOWLOG GET -1");
    let logged: Vec<&[Value]> = log.items().iter().map(|entry| entry.items()[3].items()).collect();
    let long = format!("{}... ({} more bytes)", &long[..128], long.len() - 128);
    assert!(logged.iter().any(|args| args[1..] == [Value::bulk(&long)]), "{logged:?}");
    let many = Value::bulk("... (10 more arguments)");
    assert!(logged.iter().any(|args| args.len() == 32 && args[31] == many), "{logged:?}");
}

#[test]
fn slots_commands_show_where_a_key_lives() {
    let cluster = Cluster::start();
    let mut client = cluster.client();
    let expected =
        ["a", "{tag}b", "x{}y"].map(|key| Value::Integer(i64::from(slot(key.as_bytes()))));
    assert_eq!(client.run("SLOTSHASHKEY a {tag}b x{}y"), Value::Array(expected.to_vec()));
    assert_eq!(client.run("SLOTSMAPPING").items().len(), 1024);
    let one = format!("{:?}", client.run("SLOTSMAPPING 600"));
    assert!(one.contains(&cluster.backends[1].address()), "{one}");
}

#[test]
fn slotsrestore_writes_a_key_as_redis_port_does() {
    let cluster = Cluster::start();
    let mut client = cluster.client();
    // The second value is passed on without copying it.
    for (key, length) in [("small", 5), ("large", 3 << 20)] {
        client.call(&["SET", "source", &"x".repeat(length)]);
        let Value::Bulk(dump) = client.run("DUMP source") else { panic!("no value") };
        client.call(&["SET", key, "replaced"]);
        let restore = [&b"slotsrestore"[..], key.as_bytes(), b"90000", &dump];
        assert_eq!(client.call(&restore), Value::ok(), "{key}");
        assert_eq!(client.run(&format!("STRLEN {key}")), Value::Integer(length as i64));
        assert!((1..=90_000).contains(&client.run(&format!("PTTL {key}")).integer()));
    }
    let refusal = Some("ERR SLOTSRESTORE takes one key: SLOTSRESTORE key ttl value".to_owned());
    assert_eq!(client.run("SLOTSRESTORE a 0 x b 0 y").error(), refusal);
    client.run("MULTI");
    assert_eq!(client.run("SLOTSRESTORE a 0").error(), refusal);
    let aborted = client.run("EXEC").error().expect("it does not run");
    assert!(aborted.starts_with("EXECABORT"), "{aborted}");
}

#[test]
fn a_command_that_is_not_supported_is_named_and_the_session_continues() {
    let cluster = Cluster::start();
    let mut client = cluster.client();
    for name in ["NO-SUCH-COMMAND", "SHUTDOWN", "REPLICAOF", "MONITOR", "SYNC", "MIGRATE"] {
        let reply = client.call(&[name, "a", "b"]);
        let text = reply.error().unwrap_or_else(|| panic!("{name}: {reply:?}"));
        assert!(text.to_uppercase().contains(name), "{name}: {text}");
        assert_eq!(client.run("PING"), Value::Simple(b"PONG".to_vec()));
    }
}

#[test]
fn a_command_that_only_the_servers_know_is_routed_by_their_description() {
    let renamed = || {
        let names = ["GETEX", "FETCH", "--rename-command", "MSETNX", "PUTNEW", "--rename-command"];
        let mut args = vec!["--rename-command".to_owned()];
        args.extend(names.map(str::to_owned));
        args.extend(["BLPOP", "AWAIT"].map(str::to_owned));
        Redis::start_with(RedisOptions { args, ..RedisOptions::default() })
    };
    let cluster = Cluster::over(vec![renamed(), renamed()], |options| options);
    let mut client = cluster.client();
    for index in 0..2 {
        let key = cluster.key_on(index, "key");
        assert_eq!(client.call(&["SET", &key, "value"]), Value::ok());
        // Pipelined, so that requests queue behind the one that waits for the command's metadata.
        client.send(encode(&["fetch", &key]));
        client.send(encode(&["FETCH", &key]));
        client.send("PING\r\n");
        assert_eq!(client.read(), Value::bulk("value"));
        assert_eq!(client.read(), Value::bulk("value"));
        assert_eq!(client.read(), Value::Simple(b"PONG".to_vec()));
    }
    let (here, there) = (cluster.key_on(0, "here"), cluster.key_on(1, "there"));
    let reply = client.call(&["PUTNEW", &here, "1", &there, "2"]);
    assert!(reply.error().is_some_and(|text| text.starts_with("CROSSSLOT")), "{reply:?}");
    assert_eq!(client.call(&["PUTNEW", "{a}1", "1", "{a}2", "2"]), Value::Integer(1));
    let reply = client.call(&["AWAIT", "list", "0"]);
    assert!(reply.error().is_some_and(|text| text.contains("may block")), "{reply:?}");
    for _ in 0..2 {
        let reply = client.call(&["NOSUCH", "x"]);
        assert!(reply.error().is_some_and(|text| text.contains("unknown command")), "{reply:?}");
    }
}

#[test]
fn an_option_of_a_newer_release_is_left_to_the_server() {
    let mut pair = Pair::start();
    pair.same("ZADD z 1 a");
    // Redis 7.2 supports this option. 7.0 replies with an error itself.
    pair.same("ZRANK z a WITHSCORE");
    pair.same("ZREVRANK z a WITHSCORE");
}

#[test]
fn info_has_the_figures_that_only_servers_have_and_errors_by_their_code() {
    let cluster = Cluster::start();
    let mut client = cluster.client();
    for index in 0..2 {
        let key = cluster.key_on(index, "key");
        assert_eq!(client.call(&["SET", &key, "text", "PX", "1"]), Value::ok());
        eventually("the key expires", || client.call(&["GET", &key]) == Value::NullBulk);
        assert_eq!(client.call(&["SET", &key, "text"]), Value::ok());
        assert!(client.call(&["INCR", &key]).error().is_some());
        assert!(client.call(&["LPUSH", &key, "a"]).error().is_some());
    }
    assert!(client.call(&["SCRIPT", "LOAD", "return 1"]).error().is_none());
    client.run("NOSUCH");
    let info = client.run("INFO").text();
    for line in [
        "expired_keys:2",
        "number_of_cached_scripts:2",
        "blocked_clients:0",
        "errorstat_WRONGTYPE:count=2",
        "errorstat_ERR:count=3",
        "maxmemory_policy:noeviction",
        "db0:keys=2,expires=0,avg_ttl=0",
    ] {
        assert!(info.lines().any(|shown| shown == line), "no {line} in {info}");
    }
}

#[test]
fn info_adds_up_the_hits_and_evictions_of_all_servers() {
    let cluster = Cluster::start();
    let mut client = cluster.client();
    for (index, server) in cluster.backends.iter().enumerate() {
        let key = cluster.key_on(index, "key");
        client.call(&["SET", &key, "text", "EX", "1000"]);
        for _ in 0..3 {
            assert_eq!(client.call(&["GET", &key]), Value::bulk("text"));
        }
        let mut server = server.client();
        server.run("CONFIG SET maxmemory-policy volatile-random");
        server.run("CONFIG SET maxmemory 1");
        eventually("the key is evicted", || server.run("DBSIZE") == Value::Integer(0));
        server.run("CONFIG SET maxmemory 0");
    }
    let info = client.run("INFO").text();
    for line in ["keyspace_hits:6", "evicted_keys:2"] {
        assert!(info.lines().any(|shown| shown == line), "no {line} in {info}");
    }
}

#[test]
fn latency_histogram_is_the_proxys_own() {
    let cluster = Cluster::start();
    let mut client = cluster.client();
    for index in 0..2 {
        client.call(&["GET", &cluster.key_on(index, "key")]);
    }
    let histogram = client.run("LATENCY HISTOGRAM get set");
    let [name, of_get] = histogram.items() else { panic!("{histogram:?}") };
    assert_eq!(name, &Value::bulk("get"));
    assert_eq!(of_get.items()[..2], [Value::bulk("calls"), Value::Integer(2)]);
    let buckets = of_get.items()[3].items();
    assert_eq!(buckets.last(), Some(&Value::Integer(2)), "the last bucket has all calls");
}
