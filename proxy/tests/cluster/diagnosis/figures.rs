//! The same load runs against one Redis and against a product, and their figures are compared.

use super::{list, number, stall};
use crate::bed::{Bed, json};
use codis_testbed::{Client, Redis, Value, eventually};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// One of most kinds of requests. The first 14 name the keys `hot` and `queue`.
const MIX: [&str; 20] = [
    "SET hot 1",
    "GET hot",
    "MGET hot a b c",
    "MULTI",
    "INCR hot",
    "EXEC",
    "WATCH hot",
    "MULTI",
    "INCR hot",
    "EXEC",
    "RPUSH queue a b",
    "BLPOP queue 1",
    "LPOP queue",
    "EVAL \"return 1\" 1 hot",
    "GET missing",
    "HGET hot field",
    "SET passing 1 EX 100",
    "DBSIZE",
    "KEYS pass*",
    "PING",
];

fn info(client: &mut Client, section: &str) -> BTreeMap<String, String> {
    let text = client.run(&format!("INFO {section}")).text();
    let fields = text.lines().filter_map(|line| line.split_once(':'));
    fields.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// The calls and failures of each command, the errors by code, and the keys.
fn counts(client: &mut Client) -> Vec<String> {
    let all = ["commandstats", "errorstats", "keyspace"].map(|section| info(client, section));
    let is_count = |part: &&str| !part.starts_with("usec") && !part.starts_with("avg_ttl");
    let one = |(name, value): (String, String)| {
        let parts = value.split(',').filter(is_count).take(if name == "db0" { 2 } else { 3 });
        format!("{name} {}", Vec::from_iter(parts).join(" "))
    };
    all.into_iter().flatten().filter(|(name, _)| !name.contains("monitor")).map(one).collect()
}

/// The requests that MONITOR has shown, up to the last one of [`MIX`].
fn monitored(monitor: &mut Client) -> Vec<String> {
    let mut lines = Vec::<String>::new();
    while lines.last().is_none_or(|line| line != "\"PING\"") {
        lines.push(monitor.read().text().split_once("] ").expect("a request").1.to_owned());
    }
    lines
}

fn logged_commands(client: &mut Client) -> Vec<String> {
    let log = client.run("SLOWLOG GET");
    log.items().iter().map(|entry| entry.items()[3].items()[0].text()).collect()
}

#[test]
fn info_monitor_the_slow_log_and_the_metrics_say_what_one_redis_says() {
    let (bed, redis) = (Bed::start(1), Redis::start());
    redis.client().run("CONFIG RESETSTAT");
    let proxy = &bed.proxies[0];
    let connects: [&dyn Fn() -> Client; 2] = [&|| redis.client(), &|| proxy.client()];
    let [truth, ours] = connects.map(|connect| {
        let (mut client, mut monitor) = (connect(), connect());
        let before = counts(&mut client);
        assert_eq!(monitor.run("MONITOR"), Value::ok());
        MIX.iter().for_each(|line| drop(client.run(line)));
        let mut counted = counts(&mut client);
        // The programs have checked that they are up.
        counted.retain(|line| !before.contains(line) && !line.starts_with("cmdstat_info"));
        counted.retain(|line| !line.starts_with("cmdstat_ping"));
        let shown = monitored(&mut monitor);
        drop(monitor);
        stall(&mut client);
        (counted, shown, logged_commands(&mut client).contains(&"EVAL".to_owned()))
    });
    assert_eq!(ours, truth);
    assert!(truth.2 && truth.0.len() > 12, "{truth:?}");
    let metrics = proxy.admin("/metrics").body;
    let calls = metrics.lines().filter(|line| line.starts_with("codis_command_calls_total{"));
    let gets = calls.filter(|line| line.contains("\"get\""));
    let gets = gets.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok());
    assert_eq!(gets.sum::<u64>(), 402);
}

/// The requests per second of each group in `top`.
fn rates_of_groups(bed: &Bed) -> Vec<String> {
    let shown = bed.admin.run("top --once");
    let rows = shown.lines().skip_while(|line| *line != "Groups").skip(2).take(2);
    rows.filter_map(|row| Some(row.split_whitespace().nth(3)?.to_owned())).collect()
}

#[test]
fn the_requests_of_codis_are_not_counted_as_load() {
    let bed = Bed::start(1);
    bed.sync();
    eventually("the groups are idle", || rates_of_groups(&bed) == ["0", "0"]);
    assert!(list(&json(&bed.admin, "keys hot")["hot_keys"]).is_empty());
}

#[test]
#[ignore = "runs in make test-full"]
fn a_key_has_its_own_rate_beside_bursts_of_others() {
    let bed = Bed::start(1);
    let (mut client, mut job) = (bed.proxies[1].client(), bed.proxies[1].client());
    let (began, mut rounds) = (Instant::now(), 0.0);
    for second in 1..=12 {
        let rows = Vec::from_iter((0..5000).map(|row| format!("GET row:{second}:{row}")));
        job.pipeline(&Vec::from_iter(rows.iter().map(String::as_str)));
        // On a busy machine, the job alone can take the whole second.
        let least = rounds + 20.0;
        while rounds < least || began.elapsed() < Duration::from_secs(second) {
            MIX[..14].iter().for_each(|line| drop(client.run(line)));
            rounds += 1.0;
            std::thread::sleep(Duration::from_millis(10));
        }
    }
    let (rate, hot) = (rounds / began.elapsed().as_secs_f64(), json(&bed.admin, "keys hot"));
    // The names are in Base64.
    for (key, requests) in [("aG90", 7.0), ("cXVldWU=", 3.0)] {
        let shown = list(&hot["hot_keys"]).into_iter().find(|it| it["key"] == key);
        let shown = shown.unwrap_or_else(|| panic!("no {key} in {hot}"));
        // The last second is missing, and the machine's load varies.
        let slack = 2.0 * shown["ops_per_s_error"].as_f64().unwrap_or(0.0) + 0.2 * requests * rate;
        let off = number(&shown["ops_per_s"]) - requests * rate;
        assert!(off.abs() <= slack, "{} per second, but {shown}", requests * rate);
    }
}
