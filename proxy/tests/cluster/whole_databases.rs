//! A database that a rule keeps in one slot, whatever the hash tags of its keys.

use crate::bed::{Bed, PROXY, json, meta, patient};
use crate::scripts::{is_refused, key_on};
use codis_conventions::reserved::{COPY_KEY, MARK_KEY};
use codis_proxy::slots::slot;
use codis_testbed::{MemberOptions, Redis, RedisOptions, Value, beside, eventually, not_tested};
use std::path::Path;

/// Debian's package `redis-redisearch` has it.
const REDISEARCH: &str = "/usr/lib/redis/modules/redisearch.so";

#[test]
fn a_whole_database_acts_as_one_redis_and_an_older_rule_keeps_its_meaning() {
    let mut bed = Bed::start(1);
    bed.admin.run("placement add --db 1 --tag one --untagged");
    bed.admin.run("placement add --db 1 --tag one");
    let mut client = bed.proxies[0].client();
    client.run("SELECT 1");
    let [one, other] = [1, 2].map(|gid| format!("{{{}}}:n", key_on(gid, "user")));
    client.call(&["MSET", &one, "1", &other, "10"]);
    let count = "return redis.call('incr', KEYS[1]) + redis.call('incr', KEYS[2])";
    let error = client.call(&["EVAL", count, "2", &one, &other]).error().unwrap_or_default();
    let (_, cure) = error.split_once("codis-admin ").expect("it names a command");
    bed.admin.run(cure);
    let rule = &json(&bed.admin, "placement list")["rules"][0];
    assert!(rule["whole"] == true && rule["tag"] == "one", "{rule}");

    let home = slot(b"one");
    for (gid, expected) in [(home / 512 + 1, 13), (2 - home / 512, 15)] {
        if expected > 13 {
            bed.admin.run(&format!("slots migrate --beg {home} --end {home} --gid {gid} --wait"));
        }
        assert_eq!(client.call(&["EVAL", count, "2", &one, &other]), Value::Integer(expected));
        let listed = client.call(&["EVAL", "return #redis.call('keys', '*:n')", "0"]);
        assert_eq!(listed, Value::Integer(2));
        let far = key_on(3 - gid, "far");
        assert_eq!(
            client.call(&["EVAL", "return redis.call('del', ARGV[1])", "0", &far]).integer(),
            0
        );
        for leaves in ["'flushall'", "'move', ARGV[1], 0", "'copy', 'a', ARGV[1], 'db', 0"] {
            let script = format!("return redis.call({leaves})");
            assert!(is_refused(&client.call(&["EVAL", &script, "0", &far])), "{leaves}");
        }
    }

    bed.servers[usize::from(home / 512)][0].kill();
    assert_eq!(client.run("DBSIZE"), Value::Integer(2));
    assert_eq!(client.run("KEYS *").items().len(), 2);
    assert_eq!(client.run("SCAN 0 COUNT 100").items()[0], Value::bulk("0"));
}

#[test]
fn keys_are_listed_in_transactions_and_scripts_as_on_one_redis() {
    let bed = Bed::start(1);
    bed.admin.run("placement add --db 0 --whole");
    let (mut client, mut single) = (bed.proxies[0].client(), bed.servers[0][1].client());
    // The proxy may still be at the barrier of the rule. A request with a key waits for its end.
    client.run("EXISTS a");
    let look = ["DBSIZE", "keys *", "RANDOMKEY"];
    let queue = [&["MULTI"][..], &look, &["SET a 1"], &look, &["FLUSHDB"], &look, &["EXEC"]];
    for hello in ["HELLO 2", "HELLO 3"] {
        let [found, expected] = [&mut client, &mut single].map(|it| {
            it.run(hello);
            it.pipeline(&queue.concat())
        });
        assert_eq!(found, expected);
    }
    let masters = bed.servers.each_ref().map(|[master, _]| master);
    let are_fenced = || masters.map(|it| it.client().run("EXISTS __codis_fence__").integer());
    eventually("the masters have reserved keys", || are_fenced() == [1, 1]);
    let look = "redis.call('dbsize'), redis.call('KEYS', '*'), redis.pcall('randomkey'), \
        redis.call('scan', 0, 'count', 100), redis.pcall('scan', 'x')";
    let script = format!(
        "return {{{look}, redis.call('set', 'a', 1), {look}, redis.call('flushdb'), {look}}}"
    );
    let [found, expected] = [&mut client, &mut single].map(|it| it.call(&["EVAL", &script, "0"]));
    assert_eq!((found, are_fenced()), (expected, [1, 1]));
    if masters.iter().all(|it| it.client().run("ACL SETUSER default -dump") == Value::ok()) {
        let error = client.call(&["EVAL", "return redis.call('flushdb')", "0"]).error();
        assert!(error.as_ref().is_some_and(|it| it.contains("FLUSHDB needs DUMP")), "{error:?}");
        assert_eq!(are_fenced(), [1, 1]);
        masters.iter().for_each(|it| drop(it.client().run("ACL SETUSER default +dump")));
    }
    client.pipeline(&["FLUSHDB", "MSET a 1 b 2 c 3 d 4", "MULTI", "DBSIZE"]);
    bed.admin.run("placement remove --db 0 --allow-separation");
    let exec = client.run("EXEC");
    assert!(matches!(exec.items(), [Value::Integer(_)]), "{exec:?}");
}

#[test]
fn a_listing_in_a_transaction_leaves_out_the_keys_of_other_groups() {
    let bed = Bed::start(1);
    let (mut client, key) = (bed.proxies[0].client(), crate::bed::key_of(1));
    client.call(&["SET", &key, "x"]);
    // As a move leaves its target.
    let mut other = bed.servers[1][0].client();
    other.call(&["SET", &key, "a copy"]);
    other.call(&["HSET", MARK_KEY, "1", "a mark"]);
    other.call(&["HSET", COPY_KEY, "1", "1", "marks", "1"]);
    let own = crate::bed::key_of(600);
    client.call(&["SET", &own, "y"]);
    let mut first = |line: &str| {
        let replies = client.pipeline(&["MULTI", line, &format!("DEL {key}"), "EXEC"]);
        replies[3].items()[0].clone()
    };
    assert_eq!(first("DBSIZE"), Value::Integer(2));
    assert_eq!(first("KEYS *"), Value::Array(vec![Value::bulk(&own)]));
    let is_refused = |it: &Value| it.error().is_some_and(|it| it.starts_with("TRYAGAIN"));
    let drawn = (0..60).map(|_| first("RANDOMKEY")).filter(|it| !is_refused(it));
    assert_eq!(Vec::from_iter(drawn.take(10)), vec![Value::bulk(&own); 10]);
    let script = format!("EVAL \"return redis.call('GET', '{own}')\" 0");
    let replies = client.pipeline(&["MULTI", "DBSIZE", &format!("SET {own} z"), &script, "EXEC"]);
    assert_eq!(replies[4].items()[2], Value::bulk("z"), "it runs where the other requests do");
}

#[test]
fn a_search_index_works_in_a_whole_database_and_keeps_it_on_its_server() {
    if !Path::new(REDISEARCH).exists() || std::env::var_os("CODIS_TEST_SERVER").is_some() {
        return not_tested("search indexes; they need Debian's redis-redisearch and its server");
    }
    let admin = beside(Path::new(PROXY), "codis-admin");
    let mut cluster = patient(MemberOptions::founders(&meta(), 1), &admin, "");
    let args = vec!["--loadmodule".to_owned(), REDISEARCH.to_owned()];
    let servers = [(); 2].map(|()| {
        Redis::start_with(RedisOptions { args: args.clone(), ..RedisOptions::default() })
    });
    cluster.add_group(1, &[servers[0].address()], 0..=1022);
    cluster.add_group(2, &[servers[1].address()], 1023..=1023);
    cluster.add_proxies(1, &cluster.proxy_options(Path::new(PROXY)));
    eventually("the proxy serves", || cluster.proxies[0].admin("/healthz").status == 200);
    let (mut client, admin) = (cluster.proxies[0].client(), &cluster.admin);
    let create = "FT.CREATE notes SCHEMA text TEXT";
    let error = client.run(create).error().unwrap_or_default();
    assert!(error.ends_with("codis-admin placement add --db 0 --whole"), "{error}");
    let error = client.call(&["EVAL", "return redis.call('FT.SEARCH', 'notes', 'a')", "0"]).error();
    assert!(error.as_ref().is_some_and(|it| it.ends_with("add --db 0 --whole")), "{error:?}");

    // A plan by slots takes the lowest ones first.
    let tag = (0..).map(|it| format!("t{it}")).find(|it| slot(it.as_bytes()) == 0).expect("one");
    admin.run(&format!("placement add --db 0 --tag {tag}"));
    admin.run("config set migration_disabled=true");
    let migrate = "slots migrate --beg 0 --end 1 --gid 2 --confirm";
    assert!(admin.refused(migrate).contains("--allow-module-loss"));
    let plan = admin.run(&format!("{migrate} --allow-module-loss"));
    assert!(plan.contains("which has the modules ft."), "{plan}");
    assert_eq!(client.run(create), Value::ok());
    let replies = client.pipeline(&["MULTI", "FT.ADD notes {a} 1 FIELDS text hello", "EXEC"]);
    assert_eq!(replies[2].items(), [Value::ok()]);
    admin.run("config set migration_disabled=false");
    let reason = "the search index \"notes\" of database 0 cannot leave";
    eventually("status has the reason", || admin.run("status").contains(reason));
    admin.run("slots cancel --beg 0 --end 0");
    assert!(
        admin.refused("slots migrate --beg 0 --end 0 --gid 2 --allow-module-loss").contains(reason)
    );
    assert!(
        admin
            .refused("placement remove --db 0 --allow-module-loss --allow-separation")
            .contains(reason)
    );
    admin.run("slots rebalance --confirm --wait");
    let found = client.run("FT.SEARCH notes hello NOCONTENT");
    assert_eq!(found.items(), [Value::Integer(1), Value::bulk("{a}")]);
    assert_eq!(servers[0].client().run("EXISTS {a}"), Value::Integer(1));
}
