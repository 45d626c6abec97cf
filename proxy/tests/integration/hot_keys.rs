//! The cache for hot keys, with real servers.

use crate::cluster::Cluster;
use codis_testbed::{Client, Value, converges, eventually, sized};

/// The cache is bypassed while a server needs longer than this to answer, as on a busy machine.
const PATIENT: &str = "hot_keys_stale_max = \"1m\"";

fn cached() -> Cluster {
    Cluster::with(|options| options.set("hot_keys = \"on\"").set(PATIENT))
}

/// How many requests of clients the servers have seen. The cache renews its replies while they are
/// read: it sends each read after a PTTL, and only the cache sends PTTLs here.
fn calls(cluster: &Cluster) -> u64 {
    let calls = |mut server: Client| {
        let info = server.run("INFO commandstats").text();
        let count = |line: &str| {
            let (name, counts) = line.strip_prefix("cmdstat_")?.split_once(":calls=")?;
            let calls = counts.split(',').next()?.parse::<i64>().ok()?;
            Some(match name {
                "ping" | "info" | "hpttl" => 0,
                "pttl" => -calls,
                _ => calls,
            })
        };
        info.lines().filter_map(count).sum::<i64>()
    };
    let all: i64 = cluster.backends.iter().map(|server| calls(server.client())).sum();
    u64::try_from(all).expect("a read follows each PTTL")
}

/// Sends these reads again and again, until the servers hardly see them any more.
fn heat(cluster: &Cluster, client: &mut Client, requests: &[&str]) {
    // The proxy samples one request per pipeline at most, and needs several samples of each key.
    let requests = requests.repeat(48 / requests.len());
    eventually("the reads are answered from the cache", || {
        let before = calls(cluster);
        (0..200).for_each(|_| drop(client.pipeline(&requests)));
        calls(cluster) < before + 500
    });
}

#[test]
fn replies_from_the_cache_are_those_of_the_server_in_both_protocols() {
    let cluster = cached();
    let mut client = cluster.client();
    for setup in [
        "SET {k}string value",
        "HSET {k}hash f 1 g 2",
        "SADD {k}set a b",
        "RPUSH {k}list a b c",
        "ZADD {k}zset 1 a 2.5 b",
    ] {
        client.run(setup);
    }
    let requests = [
        "GET {k}string",
        "GET {k}none",
        "STRLEN {k}string",
        "TYPE {k}list",
        "TTL {k}string",
        "HGETALL {k}hash",
        "HMGET {k}hash f none",
        "SMEMBERS {k}set",
        "LRANGE {k}list 0 -1",
        "ZRANGE {k}zset 0 -1 WITHSCORES",
        "ZSCORE {k}zset b",
        "MGET {k}string {k}none",
    ];
    let answers = || {
        ["HELLO 2", "HELLO 3"].map(|hello| {
            let mut client = cluster.client();
            client.run(hello);
            client.pipeline(&requests)
        })
    };
    let from_server = answers();
    // Replies leave the cache after a second without reads.
    eventually("they come from the cache", || {
        heat(&cluster, &mut client, &requests);
        let before = calls(&cluster);
        assert_eq!(answers(), from_server);
        calls(&cluster) < before + 12
    });
}

#[test]
fn a_client_always_sees_its_own_writes_and_soon_those_of_others() {
    let cluster = cached();
    let (mut writer, mut reader) = (cluster.client(), cluster.client());
    writer.run("SET k 0");
    heat(&cluster, &mut reader, &["GET k"]);
    for value in (1..=300).step_by(sized(13, 1)) {
        let value = value.to_string();
        let write = match value.len() {
            1 => format!("SET k {value}"),
            2 => format!("EVAL \"return redis.call('set', KEYS[1], ARGV[1])\" 1 k {value}"),
            _ => format!("GETSET k {value}"),
        };
        writer.run(&write);
        assert_eq!(writer.run("GET k").text(), value);
        converges("the other client sees it", || reader.run("GET k").text() == value);
    }
    let transaction = ["MULTI", "INCR k", "EXEC", "GET k"];
    assert_eq!(writer.pipeline(&transaction)[3], Value::bulk("301"));
    // A change that does not come through the proxy.
    heat(&cluster, &mut reader, &["GET k"]);
    cluster.backends.iter().for_each(|server| _ = server.client().run("FLUSHALL"));
    converges("the key is gone", || reader.run("GET k").is_null());
}

#[test]
fn the_cache_can_be_switched_while_the_proxy_runs() {
    let cluster = Cluster::with(|options| options.set(PATIENT));
    let mut client = cluster.client();
    client.run("SET k v");
    for (set, is_cached) in [("on", true), ("off", false)] {
        assert_eq!(client.run(&format!("CONFIG SET hot_keys {set}")), Value::ok());
        eventually(&format!("hot_keys is {set}"), || {
            if is_cached {
                heat(&cluster, &mut client, &["GET k"]);
            }
            let before = calls(&cluster);
            (0..100).for_each(|_| _ = client.run("GET k"));
            let is_as_set = (calls(&cluster) < before + 50) == is_cached;
            assert!(is_as_set || is_cached, "the cache is used although it is off");
            is_as_set
        });
    }
    let refused = client.run("CONFIG SET hot_keys sometimes").error().expect("refused");
    assert!(refused.contains("neither \"on\" nor \"off\""), "{refused}");
}
