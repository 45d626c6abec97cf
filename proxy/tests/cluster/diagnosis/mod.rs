//! The commands that find the cause of a problem. [`figures`] compares what they show with one
//! Redis.

mod figures;

use crate::bed::{Bed, json, key_of};
use codis_testbed::{Client, Value, eventually, sized};
use serde_json::Value as Json;

/// A script that runs for 100 ms.
const SLOW: &str = "local a = redis.call('TIME') repeat local b = redis.call('TIME') \
                    until (b[1] - a[1]) * 1e6 + b[2] - a[2] > 1e5";

fn list(json: &Json) -> Vec<Json> {
    json.as_array().cloned().unwrap_or_default()
}

fn number(json: &Json) -> f64 {
    json.as_f64().unwrap_or_else(|| panic!("{json} is no number"))
}

/// Runs the slow script, and 200 requests that wait for it.
fn stall(client: &mut Client) {
    let (key, encode) = (key_of(1), codis_testbed::encode::<&str>);
    let gets = encode(&["GET", &key]).repeat(100);
    // A new client has few requests in flight.
    client.send(gets.repeat(2));
    (0..200).for_each(|_| drop(client.read()));
    client.send([&gets[..], &encode(&["EVAL", SLOW, "1", &key]), &gets].concat());
    (0..201).for_each(|_| assert_eq!(client.read().error(), None));
}

#[test]
fn the_slow_log_tells_the_request_that_ran_from_those_that_waited() {
    let mut bed = Bed::start(1);
    bed.admin.run("user set shop on >secret ~* +@all");
    let mut client = bed.proxies[0].client();
    client.pipeline(&["AUTH shop secret", "CLIENT SETNAME cart"]);
    stall(&mut client);
    let mut log = Json::Null;
    eventually("the proxy has reported it", || {
        log = json(&bed.admin, "slowlog --count 1000");
        list(&log["entries"]).iter().any(|it| it["user"] == "shop" && it["is_bound"] == false)
    });
    let entries = list(&log["entries"]);
    let of = |start: &str| {
        let is_it =
            |entry: &&Json| entry["request"].as_str().is_some_and(|it| it.starts_with(start));
        Vec::from_iter(entries.iter().filter(is_it).filter(|entry| entry["is_own"] == false))
    };
    let [script] = of("EVAL")[..] else { panic!("{log:#}") };
    assert_eq!((&script["user"], &script["name"]), (&"shop".into(), &"cart".into()), "{log:#}");
    assert!(number(&script["run_us"]) > 1e5 && script["wait_us"].is_u64(), "{log:#}");
    assert!(of("GET").iter().any(|get| get["is_bound"] == true), "{log:#}");
    assert!(bed.admin.run("slowlog").contains("shop at 127.0.0.1:"));
    bed.servers[1][0].kill();
    assert!(bed.admin.run("slowlog").contains("note: the figures lack"));
}

/// Writes keys of four patterns, one of them with few and large keys. `ARGV` is their range.
const FILL: &str = "\
for i = ARGV[1], ARGV[2] do
  local function set(name, bytes, ...) redis.call('SET', name .. KEYS[1], ('v'):rep(bytes), ...) end
  if i % 500 == 0 then set('app:report:' .. i, 30000 + i % 7 * 5000)
  elseif i % 4 == 0 then redis.call('HSET', 'app:user:' .. i .. KEYS[1], 'name', ('n'):rep(i % 60))
  elseif i % 4 == 1 then set('session:' .. redis.sha1hex(i), i % 400, 'EX', 999)
  else set('page/' .. i, i % 200, unpack(i % 4 == 2 and {'EX', 999} or {})) end
end";

/// The number of keys that match a pattern, and their bytes.
const TRUTH: &str = "\
local keys, bytes = redis.call('KEYS', ARGV[1]), 0
for _, key in ipairs(keys) do bytes = bytes + redis.call('MEMORY', 'USAGE', key) end
return {#keys, bytes}";

#[test]
fn the_memory_of_each_pattern_is_estimated_on_replicas() {
    let mut bed = Bed::start(1);
    bed.sync();
    for (servers, slot) in bed.servers.iter().zip([1, 1000]) {
        let mut master = servers[0].client();
        master.run("CONFIG SET lua-time-limit 100000");
        let tag = format!("{{{}}}", key_of(slot));
        // One script for all keys could outlast the client's timeout. The small size fits into one
        // page of SCAN, so a slow machine does not turn the count into a sample.
        let (parts, keys) = sized((1, 900), (50, 10_000));
        for part in 0..parts {
            let [first, last] = [part * keys + 1, (part + 1) * keys].map(|it| it.to_string());
            assert_eq!(master.call(&["EVAL", FILL, "1", &tag, &first, &last]).error(), None);
        }
        // It is a copy of a key of the other group.
        master.call(&["SET", &format!("copy:{{{}}}", key_of(1001 - slot)), "v"]);
        assert_eq!(master.run("WAIT 1 0"), Value::Integer(1));
    }
    let replicas = Json::from_iter(bed.servers.iter().map(|servers| servers[1].address()));
    let mut found = Json::Null;
    eventually("it reads the replicas", || {
        found = json(&bed.admin, "keys memory");
        found["servers"] == replicas
    });
    let patterns = list(&found["patterns"]);
    assert_eq!(patterns.len(), 4, "{found:#}");
    for (name, lasting) in
        [("app:report:*", 1.0), ("app:user:*", 1.0), ("session:*", 0.0), ("page/*", 0.5)]
    {
        let usage = patterns.iter().find(|it| it["pattern"] == name).expect("it is listed");
        let truths =
            bed.servers.each_ref().map(|it| it[0].client().call(&["EVAL", TRUTH, "0", name]));
        for (place, figure) in ["keys", "bytes"].into_iter().enumerate() {
            let truth = truths.iter().map(|it| it.items()[place].integer() as f64).sum::<f64>();
            // A slow machine reads fewer keys in the time, and states a larger error.
            let allowed = (0.15 * truth).max(2.5 * number(&usage[format!("{figure}_error")]));
            assert!((number(&usage[figure]) - truth).abs() < allowed, "{truth}: {usage}");
        }
        let share = number(&usage["lasting_keys"]) / number(&usage["keys"]);
        assert!((share - lasting).abs() < 0.1, "{usage}");
    }
    assert!(bed.admin.run("keys memory").contains("(all keys)"));
    bed.servers[1].iter_mut().for_each(codis_testbed::Redis::kill);
    assert!(bed.admin.refused("keys memory").contains("the estimate lacks 1 group"));
}

#[test]
fn a_report_has_no_password_key_name_or_value_and_needs_no_leader() {
    let mut bed = Bed::start_with_password(3, "private-password");
    bed.admin.run("user set shop on >private-word ~private:* +@all");
    bed.admin.run("placement add --keys private:rule:* --tag private-tag --confirm");
    let mut client = bed.proxies[0].client();
    client.run("AUTH shop private-word");
    eventually("the status has key names", || {
        client.call(&["SET", "private:hot", &"private-value".repeat(5000)]);
        client.call(&["EVAL", SLOW, "1", "private:slow"]);
        (0..20).for_each(|n| {
            drop(client.call(&["EVAL", "return 1", "2", "private:a", &format!("private:{n}")]))
        });
        let status = json(&bed.admin, "status");
        ["problems", "proxies"].iter().all(|part| status[part].to_string().contains("private:"))
    });
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("report.json");
    let line = format!("report {}", file.display());
    let check = |has_leader: bool| {
        let text = std::fs::read_to_string(&file).expect("it is written");
        // The second one is the start of a key's name in Base64.
        let leak = text.lines().find(|line| line.contains("private") || line.contains("cHJpdmF0"));
        assert_eq!(leak, None);
        let report: Json = serde_json::from_str(&text).expect("it is JSON");
        assert_eq!(report["missing"].to_string().contains("leader"), !has_leader);
        let info = &report["status"]["groups"]["groups"][1]["servers"][0]["facts"]["info"];
        assert!(info["redis_version"].is_string(), "{text}");
        assert_eq!(report["settings"]["product"]["failover_after"], "1m");
        assert!(report["history"].to_string().contains("group 2 is created"));
        assert!(report["status"]["proxies"]["proxies"][0]["model"]["version"].is_string());
    };
    bed.admin.run(&line);
    check(true);
    assert!(bed.admin.refused(&line).contains("--force"));
    bed.group.members[1..].iter_mut().for_each(codis_testbed::Member::kill);
    let ran = bed.admin.try_run(&format!("--timeout 1 {line} --force"));
    assert_eq!(ran.code, Some(0), "{ran:?}");
    check(false);
}

#[test]
fn a_server_names_its_group() {
    let bed = Bed::start(1);
    bed.sync();
    let server = bed.servers[1][1].address();
    assert!(bed.admin.run(&format!("group del --addr {server} --confirm")).contains("group 2"));
    assert!(
        bed.admin.refused(&format!("group promote --addr {server}")).contains("is in no group")
    );
}
