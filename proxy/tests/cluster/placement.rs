//! Adds and removes placement rules while clients use the keys.

use crate::bed::Bed;
use codis_testbed::{Client, Value, converges, eventually, sized};

/// Keys of two queues, in two databases.
fn keys() -> Vec<(usize, String)> {
    let of_queue = |queue: &'static str| {
        (0..sized(40, 200)).map(move |number| (number % 2, format!("bull:{queue}:{number}")))
    };
    of_queue("mail").chain(of_queue("films")).collect()
}

fn select(client: &mut Client, database: usize) {
    assert_eq!(client.call(&["SELECT", &database.to_string()]), Value::ok());
}

/// Asserts that every key has its value through every proxy, and that there are no other keys.
fn assert_all(bed: &Bed) {
    for proxy in &bed.proxies {
        let mut client = proxy.client();
        for (database, key) in keys() {
            select(&mut client, database);
            assert_eq!(client.call(&["GET", &key]), Value::bulk(format!("{key}.{database}")));
        }
        select(&mut client, 1);
        let known = client.run("KEYS bull:*");
        assert!(matches!(&known, Value::Array(all) if all.len() == keys().len() / 2), "{known:?}");
    }
}

/// The result of a script with two keys of a queue.
fn both(client: &mut Client) -> Value {
    let script = "return redis.call('GET',KEYS[1])..redis.call('GET',KEYS[2])";
    let keys: Vec<String> =
        (0..40).step_by(2).map(|number| format!("bull:mail:{number}")).collect();
    let answers =
        keys.windows(2).map(|pair| client.call(&["EVAL", script, "2", &pair[0], &pair[1]]));
    let answers: Vec<Value> = answers.collect();
    let error = answers.iter().find(|answer| answer.error().is_some());
    error.or(answers.first()).cloned().expect("there are answers")
}

#[test]
fn keys_move_to_where_rules_place_them_and_back_while_clients_use_them() {
    let bed = Bed::start(1);
    // The default rules of a new product.
    bed.admin.run("placement remove --all --allow-separation");
    let mut client = bed.proxies[0].client();
    for (database, key) in keys() {
        select(&mut client, database);
        assert_eq!(client.call(&["SET", &key, &format!("{key}.{database}")]), Value::ok());
    }
    select(&mut client, 0);
    let refused = both(&mut client).error().unwrap_or_default();
    assert!(refused.starts_with("CROSSSLOT"), "{refused}");
    // Do not wait for a server that is not a replica yet.
    bed.admin.run(&format!("group add --gid 2 --addr {}", bed.servers[1][1].address()));
    let traffic = bed.traffic();
    eventually("there is load", || traffic.answered() > sized(100, 500));
    bed.admin.run("placement add --program bullmq");
    assert_eq!(both(&mut client), Value::bulk("bull:mail:0.0bull:mail:2.0"));
    assert_all(&bed);
    bed.admin.run("placement add --db 1 --tag one");
    assert_all(&bed);
    bed.admin.run("placement remove --keys bull:* --allow-separation");
    assert_all(&bed);
    // The rule for the database still applies: all its keys are on one server.
    let has_some = |server: usize| {
        let mut server = bed.servers[server][0].client();
        select(&mut server, 1);
        server.run("KEYS bull:*") != Value::Array(Vec::new())
    };
    converges("one server has all", || has_some(0) != has_some(1));
    bed.admin.run("placement remove --db 1 --allow-separation");
    assert_all(&bed);
    eventually("both have some", || has_some(0) && has_some(1));
    assert!(both(&mut client).error().is_some());
    traffic.stop();
}

#[test]
fn rules_are_suggested_for_refused_requests_and_make_them_work() {
    let bed = Bed::start(1);
    let mut client = bed.proxies[0].client();
    for number in 0..100 {
        assert_eq!(client.call(&["SET", &format!("shop:{number}"), "1"]), Value::ok());
    }
    let script = "return #KEYS";
    let mut run = || {
        let sums = (0..20).map(|number| {
            let keys = [number, number + 1].map(|number| format!("shop:{number}"));
            client.call(&["EVAL", script, "2", &keys[0], &keys[1]])
        });
        sums.filter(|answer| answer.error().is_some()).count()
    };
    assert!(run() > 0, "some keys are on different servers");
    eventually("the group has heard of it", || {
        bed.admin.run("placement suggest").contains("EVAL \"shop:")
    });
    let shown = bed.admin.run("placement suggest");
    assert!(shown.contains("placement add --keys 'shop:*' --tag 'shop'"), "{shown}");
    assert!(shown.contains(" keys would move from group "), "{shown}");
    bed.admin.run("placement suggest --confirm");
    assert_eq!(run(), 0);
    let shown = bed.admin.run("placement suggest");
    assert!(shown.starts_with("no request was refused"), "{shown}");
}

#[test]
fn moves_that_would_separate_keys_used_together_need_confirmation() {
    let bed = Bed::start(1);
    bed.admin.run("slots migrate --beg 0 --end 511 --gid 2 --wait");
    let mut client = bed.proxies[0].client();
    assert_eq!(client.run("SET shop:a 1"), Value::ok());
    eventually("the group has heard of it", || {
        assert_eq!(client.run("RENAME shop:a shop:b"), Value::ok());
        assert_eq!(client.run("RENAME shop:b shop:a"), Value::ok());
        bed.admin.run("slots rebalance").contains("placement add --keys 'shop:*' --tag 'shop'")
    });
    let ran = bed.admin.try_run("slots migrate --beg 0 --end 511 --gid 1 --confirm");
    assert!(
        ran.err.contains("RENAME \"shop:") && ran.err.contains("--allow-separation"),
        "{ran:?}"
    );
    assert!(bed.admin.refused("scale --groups 2 --confirm").contains("--allow-separation"));
    bed.admin.run("placement add --keys shop:* --tag shop");
    bed.admin.run("slots migrate --beg 0 --end 511 --gid 1 --wait");
    assert_eq!(client.run("RENAME shop:a shop:b"), Value::ok());
}
