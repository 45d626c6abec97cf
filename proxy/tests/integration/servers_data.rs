//! CONFIG, INFO, HELLO and MEMORY STATS describe the servers, here without a metadata group.

use crate::cluster::Cluster;
use codis_conventions::info::field;
use codis_testbed::{Client, Redis, RedisOptions, Value};
use std::collections::BTreeMap;

/// A server with these arguments.
fn server(args: &str) -> Redis {
    let args = args.split(' ').map(str::to_owned).collect();
    Redis::start_with(RedisOptions { args, ..RedisOptions::default() })
}

fn settings(client: &mut Client, patterns: &str) -> BTreeMap<String, String> {
    let reply = client.run(&format!("CONFIG GET {patterns}"));
    reply.items().chunks(2).map(|pair| (pair[0].text(), pair[1].text())).collect()
}

fn error(client: &mut Client, line: &str) -> String {
    let reply = client.run(line);
    reply.error().unwrap_or_else(|| panic!("{line}: {reply:?}"))
}

#[test]
fn config_get_shows_what_holds_on_all_masters_and_no_secret() {
    let common = "--appendfsync always --masterauth sesame --maxclients 77";
    let servers = ["--hz 20 --notify-keyspace-events KEA", "--hz 30 --notify-keyspace-events Ex"];
    let servers = servers.map(|own| server(&format!("{common} {own}")));
    let mut cluster = Cluster::over(servers.into(), |options| options);
    let mut client = cluster.client();
    let some = settings(&mut client, "APPENDFSYNC notify-* maxclients masterauth h?");
    let expected =
        [("appendfsync", "always"), ("maxclients", "10000"), ("notify-keyspace-events", "Ex")];
    assert_eq!(some, expected.map(|(name, value)| (name.into(), value.into())).into());
    let all = settings(&mut client, "*");
    assert!(all.contains_key("appendonly") && !format!("{all:?}").contains("sesame"));
    assert!(error(&mut client, "CONFIG GET hz").contains("has '30'"));

    cluster.backends[1].kill();
    let down = error(&mut client, "CONFIG GET appendfsync");
    assert!(down.contains(&cluster.backends[1].address()), "{down}");
    let all = settings(&mut client, "* backend_*");
    assert!(all.contains_key("product_name") && !all.contains_key("appendonly"));
}

#[test]
fn without_a_group_config_set_accepts_only_what_the_masters_have() {
    let servers = [(); 2].map(|()| server("--notify-keyspace-events KEA"));
    let cluster = Cluster::over(servers.into(), |options| options);
    let mut client = cluster.client();
    assert_eq!(client.run("CONFIG SET notify-keyspace-events EKA appendonly no"), Value::ok());
    for (line, words) in [
        ("maxclients 9 notify-keyspace-events Ex", "no metadata group"),
        ("appendonly yes", "set it on each server"),
        ("requirepass \"\"", "set it on each server"),
        ("nosuch 1", "Unknown option"),
    ] {
        let said = error(&mut client, &format!("CONFIG SET {line}"));
        assert!(said.contains(words), "{line}: {said}");
    }
    assert_eq!(settings(&mut client, "maxclients")["maxclients"], "10000");
}

#[test]
fn the_first_client_gets_the_version_of_the_masters_unless_a_setting_names_one() {
    let cluster = Cluster::start();
    let info = cluster.backends[0].client().run("INFO server").text();
    let mut client = cluster.client();
    for version in [field(&info, "redis_version").expect("a version"), "9.9.9"] {
        assert_eq!(client.run("HELLO").items()[3].text(), version);
        assert_eq!(field(&client.run("INFO server").text(), "redis_version"), Some(version));
        assert_eq!(client.run("CONFIG SET session_redis_version 9.9.9"), Value::ok());
    }
}

#[test]
fn info_adds_up_the_memory_and_keeps_the_figures_of_a_master_that_is_down() {
    let servers = vec![server("--maxmemory 100mb"), server("--maxmemory 200mb")];
    let mut cluster = Cluster::over(servers, |options| options);
    let mut client = cluster.client();
    client.call(&["SETRANGE", &cluster.key_on(1, "large"), "50000000", "x"]);
    for silent in ["0", "1"] {
        let info = client.run("INFO").text();
        let value = |name| field(&info, name).unwrap_or_else(|| panic!("no {name} in {info}"));
        assert_eq!([value("maxmemory_human"), value("masters_silent")], ["300.00M", silent]);
        assert_eq!([value("rdb_last_bgsave_status"), value("aof_enabled")], ["ok", "0"]);
        assert!(value("used_memory").parse::<u64>().expect("bytes") > 50_000_000);
        cluster.backends[1].kill();
    }
}

#[test]
fn memory_stats_covers_all_groups_in_both_protocols() {
    let cluster = Cluster::start();
    let mut client = cluster.client();
    for (index, server) in cluster.backends.iter().enumerate() {
        client.call(&["SETRANGE", &cluster.key_on(index, "large"), "5000000", "x"]);
        server.client().run("SET __codis_tick__ 1");
    }
    client.run("SELECT 1");
    let stats = client.run("MEMORY STATS");
    let stats: BTreeMap<_, _> = stats.items().chunks(2).map(|it| (it[0].text(), &it[1])).collect();
    assert_eq!(stats["keys.count"].integer(), 2);
    assert!(stats["total.allocated"].integer() > 10_000_000);
    assert!(stats["db.0"].items()[1].integer() > 0);
    assert!(stats["dataset.percentage"].text().parse::<f64>().expect("a number") > 50.0);
    client.run("HELLO 3");
    assert!(matches!(client.run("MEMORY STATS"), Value::Map(_)));
}
