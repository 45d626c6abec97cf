//! MULTI, EXEC, DISCARD, WATCH and UNWATCH, compared with a plain Redis server.

use crate::cluster::{Cluster, Pair};
use codis_testbed::{Redis, Value, encode};

fn pipelined(lines: &[&str]) -> Vec<u8> {
    let words = |line: &&str| encode(&codis_testbed::split_words(line));
    lines.iter().flat_map(words).collect()
}

#[test]
fn transactions_answer_as_one_server_would_redis_too() {
    let mut pair = Pair::start();
    for script in [
        &["MULTI", "SET {t}a 1", "INCR {t}a", "GET {t}a", "EXEC", "GET {t}a"][..],
        &["MULTI", "EXEC", "EXEC", "DISCARD", "UNWATCH"],
        &["MULTI", "MULTI", "WATCH {t}a", "SET {t}a x", "EXEC"],
        &["MULTI", "SET {t}a y", "DISCARD", "GET {t}a", "EXEC"],
        &["MULTI", "SET {t}a z", "GET", "GET {t}a", "EXEC", "GET {t}a"],
        &["MULTI", "NOSUCH {t}a", "SET {t}a 3", "EXEC", "GET {t}a"],
        &["MULTI", "SAVE", "EXEC"],
        &["MULTI", "EXEC extra", "EXEC"],
        &["EXEC extra", "DISCARD extra", "MULTI extra", "WATCH", "UNWATCH extra"],
        &["MULTI", "SET {t}s text", "LPUSH {t}s x", "INCR {t}s", "SET {t}u v", "EXEC", "GET {t}u"],
        &["MULTI", "PING", "ECHO hello", "GET {t}u", "PING again", "SELECT 99", "EXEC"],
        &["MULTI", "CLIENT SETNAME inside", "CLIENT GETNAME", "EXEC", "CLIENT GETNAME"],
        &["MULTI", "SELECT 2", "SET {t}a two", "SELECT 3", "GET {t}a", "EXEC", "GET {t}a"],
        &["SELECT 0", "GET {t}a", "SELECT 2", "GET {t}a", "SELECT 0"],
        &["WATCH {t}a", "MULTI", "SET {t}a watched", "EXEC", "GET {t}a"],
        &["WATCH {t}a", "SET {t}a own", "MULTI", "SET {t}a lost", "EXEC", "GET {t}a"],
        &["WATCH {t}a {t}b", "UNWATCH", "SET {t}b 1", "MULTI", "INCR {t}b", "EXEC"],
        &["WATCH {t}b", "DISCARD", "SET {t}b 7", "MULTI", "PING", "EXEC"],
        &["WATCH {t}b", "MULTI", "DISCARD", "SET {t}b 8", "MULTI", "INCR {t}b", "EXEC"],
        &["WATCH {t}b", "SET {t}b 9", "MULTI", "UNWATCH", "INCR {t}b", "EXEC"],
        &["WATCH {t}none", "MULTI", "SET {t}none 1", "EXEC", "DEL {t}none"],
        &["MULTI", "MGET {t}a {t}b", "MSET {t}c 1 {t}d", "DEL {t}c {t}d", "EXEC"],
        &["MULTI", "LPUSH {t}l a", "BLPOP {t}l 0", "BLPOP {t}l 0", "EXEC"],
        &["MULTI", "EVAL return{KEYS[1]} 1 {t}a", "EVAL return 1 {t}a", "EXEC"],
        &["MULTI", "SET {t}a 1", "RESET", "EXEC", "GET {t}a"],
        &["WATCH {t}a", "RESET", "SET {t}a 5", "MULTI", "GET {t}a", "EXEC"],
    ] {
        for line in script {
            pair.same(line);
        }
        // The same commands in a pipeline.
        pair.same_bytes(&pipelined(script), script.len());
    }
}

#[test]
fn a_large_pipeline_of_transactions_keeps_every_place_redis_too() {
    let mut pair = Pair::start();
    let mut bytes = Vec::new();
    let mut replies = 0;
    for i in 0..300 {
        let lines = [
            format!("SET {{k{i}}} {i}"),
            "MULTI".into(),
            format!("INCR {{k{i}}}"),
            "PING".into(),
            format!("APPEND {{k{i}}}x {i}"),
            "EXEC".into(),
            format!("GET {{k{i}}}x"),
        ];
        let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
        replies += lines.len();
        bytes.extend(pipelined(&lines));
    }
    pair.same_bytes(&bytes, replies);
}

#[test]
fn transactions_over_several_servers_answer_as_one_server_would_redis_too() {
    let mut pair = Pair::splitting();
    for script in [
        // These keys are spread over both servers.
        &["MULTI", "SET a 1", "SET b 2", "SET c 3", "SET d 4", "SET e 5", "SET f 6", "EXEC"][..],
        &["MULTI", "GET f", "GET a", "MGET a b c d e f none", "INCR b", "GET b", "EXEC"],
        &["MULTI", "MSET a x b y c z", "DEL a b none", "EXISTS a b c c", "UNLINK c d", "EXEC"],
        &["MULTI", "PING", "SET a 1", "ECHO between", "SET b 1", "PING last", "EXEC"],
        &["MULTI", "SELECT 3", "SET a three", "SET b three", "SELECT 4", "GET a", "GET b", "EXEC"],
        &["GET a", "SELECT 3", "MGET a b", "SELECT 0", "MGET a b"],
        // A failed request does not affect the others.
        &["MULTI", "SET a text", "INCR a", "LPUSH b x", "LPUSH a x", "SET b 2", "EXEC", "MGET a b"],
        &["MULTI", "SET a lost", "GET", "SET b lost", "EXEC", "MGET a b"],
        &["MULTI", "SET a lost", "NOSUCH b", "EXEC", "MGET a b"],
        &["MULTI", "SET a lost", "SET b lost", "DISCARD", "MGET a b"],
        &["MULTI", "DEL q r s t u", "RPUSH q 1 2", "BLPOP q 0", "BLPOP r 0", "RPUSH s x", "EXEC"],
        &["MULTI", "EVAL return{KEYS[1]} 1 a", "EVAL return{KEYS[1]} 1 b", "EXEC"],
        &["MULTI", "SET a 1", "RESET", "MGET a b"],
        &["WATCH a", "MULTI", "SET b 1", "SET c 2", "SET d 3", "EXEC", "MGET a b c d"],
        &["WATCH a", "GET a", "MULTI", "INCR a", "INCR b", "INCR c", "INCR d", "PING", "EXEC"],
        &[
            "WATCH a",
            "SET a 7",
            "MULTI",
            "SET a lost",
            "SET b lost",
            "SET c lost",
            "EXEC",
            "MGET a b c",
        ],
        &[
            "WATCH b",
            "SET b 7",
            "MULTI",
            "SET a lost",
            "SET c lost",
            "SET d lost",
            "EXEC",
            "MGET a c d",
        ],
        &["WATCH b", "MULTI", "SET a lost", "NOSUCH", "SET c lost", "EXEC", "MGET a b c"],
        &["WATCH b", "MULTI", "DISCARD", "SET b 8", "MULTI", "INCR a", "INCR b", "INCR c", "EXEC"],
    ] {
        for line in script {
            pair.same(line);
        }
        // The same commands in a pipeline.
        pair.same_bytes(&pipelined(script), script.len());
    }
}

#[test]
fn commands_in_a_transaction_read_keys_of_several_servers_redis_too() {
    let mut pair = Pair::splitting();
    let (here, there) = (pair.key_on(0, "here"), pair.key_on(1, "there"));
    for script in [
        // A search of the npm library reds.
        &[
            "ZADD H:z 1 x 2 y 3 z",
            "ZADD T:z 5 y 1 z",
            "MULTI",
            "ZINTERSTORE H:tmp 2 H:z T:z",
            "ZREVRANGE H:tmp 0 -1 WITHSCORES",
            "ZREMRANGEBYRANK H:tmp 0 -1",
            "EXEC",
        ][..],
        &[
            "SADD H:s 1 2 3",
            "SADD T:s 2 3 4",
            "MULTI",
            "SUNIONSTORE H:u H:s T:s",
            "SINTERSTORE T:i H:s T:s none",
            "SCARD H:u",
            "EXISTS T:i",
            "SINTERCARD 2 H:s T:s",
            "DEL T:s",
            "SADD H:s 5",
            "EXEC",
        ],
        &[
            "MSET H:a foobar T:a abcdef",
            "MULTI",
            "BITOP AND H:b H:a T:a",
            "LCS H:a T:a",
            "COPY H:a T:c REPLACE",
            "APPEND H:a x",
            "MGET H:a H:b T:c",
            "EXEC",
        ],
        // A value of the wrong type.
        &["MULTI", "SUNIONSTORE H:w H:s T:a", "SET T:d 1", "EXEC", "EXISTS H:w T:d"],
        &["WATCH T:z", "MULTI", "ZUNIONSTORE H:v 2 H:z T:z", "ZCARD H:v", "EXEC", "DBSIZE"],
        // A watched key whose value is read has changed.
        &["WATCH T:z", "ZADD T:z 9 w", "MULTI", "ZUNIONSTORE H:n 2 H:z T:z", "EXEC", "EXISTS H:n"],
    ] {
        // H and T stand for hash tags on the two servers.
        let tagged = |line: &&str| {
            line.replace("H:", &format!("{{{here}}}")).replace("T:", &format!("{{{there}}}"))
        };
        let lines: Vec<String> = script.iter().map(tagged).collect();
        for line in &lines {
            pair.same(line);
        }
        // The same commands in a pipeline.
        let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
        pair.same_bytes(&pipelined(&lines), lines.len());
    }
}

#[test]
fn commands_for_every_server_run_in_their_place_within_a_transaction_redis_too() {
    let mut pair = Pair::splitting();
    let increment = "FUNCTION LOAD \"#!lua name=l\nredis.register_function('f',function(k)return \
                     redis.call('INCR',k[1])end)\"";
    for script in [
        // A cache that is cleared and filled again.
        &["MSET a old b old c old", "MULTI", "FLUSHDB", "SET a 1", "SET b 2", "EXEC"][..],
        &["GET a", "GET b", "GET c", "DBSIZE"],
        &["MULTI", "FLUSHALL ASYNC", "SET {t}x 1", "EXEC", "GET {t}x", "DBSIZE"],
        &["MULTI", "SET a 3", "FLUSHDB", "GET a", "EXEC", "MULTI", "FLUSHDB wrong", "EXEC"],
        // Each runs in the database that is selected in its place.
        &["SET a zero", "SELECT 1", "SET a one", "SET b one", "SELECT 0"],
        &["MULTI", "SELECT 1", "FLUSHDB", "SELECT 0", "EXEC", "GET a", "DBSIZE"],
        &["SELECT 1", "DBSIZE", "SET a one", "MULTI", "FLUSHDB", "SELECT 0", "EXEC", "GET a"],
        &["MULTI", "DBSIZE", "SELECT 1", "DBSIZE", "EXEC", "DBSIZE", "SELECT 0"],
        // A listing does not see the writes that follow it.
        &[
            "FLUSHALL",
            "MSET a 1 b 2 c 3 d 4",
            "MULTI",
            "DBSIZE",
            "KEYS d",
            "FLUSHDB",
            "DBSIZE",
            "EXEC",
        ],
        &["MULTI", "RANDOMKEY", "KEYS *", "SET a 1", "RANDOMKEY", "KEYS *", "DEL a", "EXEC"],
        &["SET b 1", "MULTI", "DBSIZE", "SELECT 1", "DBSIZE", "SET c 1", "SELECT 0", "EXEC"],
        &["WATCH b", "MULTI", "KEYS *", "HSCAN h 0", "DEL b", "KEYS *", "EXEC"],
        &["MULTI", increment, "FCALL f 1 n", "FCALL f 1 m", "EXEC", "GET m"],
        &["SET a 1", "MULTI", "EVAL return(redis.call('GET',ARGV[1])) 0 a", "SET a 2", "EXEC"],
        &["WATCH a", "SET a 3", "MULTI", "FLUSHDB", "EXEC", "GET a", "FUNCTION FLUSH", "FLUSHALL"],
    ] {
        for line in script {
            pair.same(line);
        }
        // The same commands in a pipeline.
        pair.same_bytes(&pipelined(script), script.len());
    }
}

#[test]
fn a_pipeline_of_transactions_over_servers_keeps_every_place_redis_too() {
    let mut pair = Pair::splitting();
    let mut bytes = Vec::new();
    let mut replies = 0;
    for i in 0..300 {
        let lines = [
            format!("SET k{} {i}", i % 7),
            "MULTI".into(),
            format!("INCR k{}", i % 5),
            format!("APPEND x{} {i}", i % 11),
            format!("MGET k0 k1 k2 k3 x{}", i % 11),
            "EXEC".into(),
            format!("GET x{}", i % 11),
        ];
        let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
        replies += lines.len();
        bytes.extend(pipelined(&lines));
    }
    pair.same_bytes(&bytes, replies);
}

#[test]
fn a_transaction_over_servers_is_refused_at_exec_if_a_command_needs_all_keys_on_one() {
    let cluster = Cluster::start();
    let mut client = cluster.client();
    let (here, there) = (cluster.key_on(0, "here"), cluster.key_on(1, "there"));
    let refused = |reply: Value, word: &str| {
        assert!(reply.error().is_some_and(|text| text.starts_with(word)), "{reply:?}");
    };
    let queued = Value::Simple(b"QUEUED".to_vec());

    // A single command in a transaction that needs keys of both servers.
    client.run("MULTI");
    assert_eq!(client.call(&["SET", &here, "1"]), queued);
    assert_eq!(client.call(&["RENAME", &here, &there]), queued);
    refused(client.run("EXEC"), "CROSSSLOT ");
    assert_eq!(client.call(&["GET", &here]), Value::NullBulk);

    // Watched keys on two servers, which cannot check each other's keys.
    refused(client.call(&["WATCH", &here, &there]), "CROSSSLOT ");
    assert_eq!(client.run("PING"), Value::Simple(b"PONG".to_vec()));
}

#[test]
fn strict_transactions_are_refused_over_servers_and_run_on_one() {
    let cluster = Cluster::with(|options| options.set("transactions = \"strict\""));
    let mut client = cluster.client();
    let (here, near) = (cluster.key_on(0, "here"), cluster.key_on(0, "near"));
    let there = cluster.key_on(1, "there");
    for (other, runs) in [(&near, true), (&there, false)] {
        client.run("MULTI");
        client.call(&["SET", &here, "1"]);
        client.call(&["SET", other, "1"]);
        let reply = client.run("EXEC");
        match runs {
            true => assert_eq!(reply, Value::Array(vec![Value::ok(), Value::ok()])),
            false => {
                assert!(reply.error().is_some_and(|text| text.starts_with("CROSSSLOT ")));
                assert_eq!(client.call(&["GET", other]), Value::NullBulk);
            }
        }
    }
}

#[test]
fn a_server_that_is_down_refuses_a_whole_transaction() {
    let mut cluster = Cluster::start();
    let (up, down) = (cluster.key_on(0, "up"), cluster.key_on(1, "down"));
    let mut client = cluster.client();
    cluster.backends[1].kill();
    for _ in 0..20 {
        client.run("MULTI");
        client.call(&["SET", &up, "1"]);
        client.call(&["SET", &down, "1"]);
        let reply = client.run("EXEC");
        assert!(reply.error().is_some_and(|text| text.contains("backend")), "{reply:?}");
        assert_eq!(client.call(&["GET", &up]), Value::NullBulk);
    }
}

#[test]
fn commands_without_a_slot_run_after_the_rest_and_keep_their_place_in_the_reply() {
    let cluster = Cluster::start();
    let mut client = cluster.client();
    client.call(&["MULTI"]);
    for line in ["SET {a}1 x", "CLIENT LIST", "CONFIG GET product_name", "GET {a}1"] {
        assert_eq!(client.run(line), Value::Simple(b"QUEUED".to_vec()), "{line}");
    }
    let reply = client.run("EXEC");
    let [set, list, config, get] = reply.items() else { panic!("{reply:?}") };
    assert_eq!((set, get), (&Value::ok(), &Value::bulk("x")));
    assert!(list.text().contains("flags=N"), "{list:?}");
    assert_eq!(config.items()[0], Value::bulk("product_name"));
    // The session continues normally.
    assert_eq!(client.run("GET {a}1"), Value::bulk("x"));
}

#[test]
fn a_key_that_another_client_changes_makes_exec_answer_nil() {
    let cluster = Cluster::start();
    let (mut one, mut other) = (cluster.client(), cluster.client());
    for (change, runs) in [("SET {a}watched 2", false), ("SET {a}unwatched 2", true)] {
        one.run("SET {a}watched 1");
        assert_eq!(one.run("WATCH {a}watched"), Value::ok());
        assert_eq!(one.run("GET {a}watched"), Value::bulk("1"));
        other.run(change);
        one.run("MULTI");
        one.run("INCR {a}watched");
        let reply = one.run("EXEC");
        match runs {
            true => assert_eq!(reply, Value::Array(vec![Value::Integer(2)])),
            false => assert_eq!(reply, Value::NullArray),
        }
    }
}

#[test]
fn connections_that_were_used_for_watching_are_clean_when_the_next_session_gets_them() {
    let cluster = Cluster::over(vec![Redis::start()], |options| options);
    let mut changer = cluster.client();
    for round in 0..20 {
        let mut client = cluster.client();
        client.run("WATCH {k}");
        match round % 4 {
            0 => _ = client.run("UNWATCH"),
            1 => _ = client.pipeline(&["MULTI", "DISCARD"]),
            2 => _ = client.pipeline(&["MULTI", "GET {k}", "EXEC"]),
            // The session ends with watched keys.
            _ => drop(client),
        }
        changer.run(&format!("SET {{k}} {round}"));
        let mut next = cluster.client();
        let replies = next.pipeline(&["WATCH {k}other", "MULTI", "GET {k}", "EXEC"]);
        assert_eq!(replies[3], Value::Array(vec![Value::bulk(round.to_string())]));
    }
    let info = changer.run("INFO clients").text();
    let connections = info.lines().find_map(|line| line.strip_prefix("dedicated_connections:"));
    let connections: u32 = connections.and_then(|text| text.trim().parse().ok()).expect("a number");
    assert!((1..=2).contains(&connections), "{connections} connections for one session at a time");
}

#[test]
fn a_server_that_is_lost_while_keys_are_watched_makes_exec_answer_nil() {
    let mut cluster = Cluster::over(vec![Redis::start()], |options| options);
    let mut client = cluster.client();
    client.run("WATCH {k}");
    cluster.backends[0].restart();
    // The shared connection is restored automatically.
    while client.run("SET other 1") != Value::ok() {}
    client.run("MULTI");
    client.run("SET k 1");
    assert_eq!(client.run("EXEC"), Value::NullArray);
    assert_eq!(client.pipeline(&["MULTI", "SET k 2", "EXEC"])[2], Value::Array(vec![Value::ok()]));
}

#[test]
fn replies_stay_in_their_places_where_a_transaction_over_servers_selects_databases_redis_too() {
    let mut pair = Pair::splitting();
    let keys = [0, 1].map(|server| pair.key_on(server, "key"));
    let [a, b] = &keys;
    for line in [
        "MULTI",
        &format!("SET {a} 1"),
        "SELECT 2",
        &format!("INCR {a}"),
        &format!("INCR {b}"),
        &format!("MGET {a} {b}"),
        "SELECT 0",
        &format!("GET {a}"),
        &format!("GET {b}"),
        "EXEC",
    ] {
        pair.same(line);
    }
}

#[test]
fn a_watched_key_need_not_be_on_a_server_of_the_transaction_redis_too() {
    let mut pair = Pair::splitting();
    let [a, b] = [0, 1].map(|server| pair.key_on(server, "key"));
    for (watched, written) in [(&a, &b), (&b, &a)] {
        for changes in [false, true] {
            pair.same(&format!("WATCH {watched}"));
            if changes {
                let (mut ours, mut theirs) = pair.others();
                assert_eq!(ours.call(&["INCR", watched]), theirs.call(&["INCR", watched]));
            }
            for line in ["MULTI", &format!("INCR {written}"), &format!("GET {written}"), "EXEC"] {
                pair.same(line);
            }
        }
    }
}

#[test]
fn by_default_a_transaction_spans_servers_only_if_it_reads_or_replaces_whole_keys() {
    let cluster = Cluster::start();
    let mut client = cluster.client();
    let (a, b) = (cluster.key_on(0, "a"), cluster.key_on(1, "b"));
    for (lines, runs) in [
        ("MULTI;GET @a;TTL @b;SORT @b ALPHA;DBSIZE;PUBLISH c m", true),
        ("WATCH @a;MULTI;GET @b", true),
        ("MULTI;SET @a 1 EX 100;MSET @b 1;EXPIRE @b 100;PUBLISH c m", true),
        ("MULTI;STRLEN @a;DEL @a;GET @b;DEL @b", true),
        ("MULTI;GET @a;DEL @b", false),
        ("MULTI;FLUSHDB;SETEX @a 100 1;UNLINK @b", true),
        ("MULTI;INCR @a;KEYS *;PUBLISH c m", true),
        ("MULTI;DECRBY @a 7;INCRBY @b 7", false),
        ("MULTI;SET @a 2;SET @b 2 NX", false),
        ("MULTI;GET @a;SET @b 2", false),
        ("MULTI;DEL @a;EVAL return(1) 1 @b", false),
        ("MULTI;SORT @a STORE @a;GET @b", false),
        ("WATCH @a;MULTI;SET @b 2", false),
        ("MULTI;FLUSHDB;INCR @a", false),
    ] {
        let before = client.call(&["MGET", &a, &b]);
        let text = format!("{lines};EXEC").replace("@a", &a).replace("@b", &b);
        let error =
            client.pipeline(&Vec::from_iter(text.split(';'))).pop().and_then(|it| it.error());
        assert_eq!(error.is_none(), runs, "{lines}: {error:?}");
        if let Some(error) = error {
            assert!(error.contains("could not be atomic") && error.contains("split"), "{error}");
            assert_eq!(client.call(&["MGET", &a, &b]), before, "{lines}");
        }
    }
}
