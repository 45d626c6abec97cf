//! SORT whose patterns and STORE name keys of several servers.

use crate::cluster::{Cluster, Pair};
use codis_testbed::{Value, encode};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

/// A list, a set and a sorted set of ids, whose weights and objects are on both servers.
fn with_objects() -> Pair {
    let mut pair = Pair::start();
    for id in 1..=12 {
        pair.same(&format!("RPUSH list {} 3", id * 5 % 13));
        pair.same(&format!("SADD set {id}"));
        pair.same(&format!("ZADD zset {} {id}", id * 7 % 13));
        // Some ids have nothing, and some have keys of other types.
        match id {
            4 => continue,
            8 => pair.same("RPUSH w_8 x"),
            _ => pair.same(&format!("MSET w_{id} {} o_{id}_name n{}", id * 3 % 7, id % 5)),
        };
        pair.same(&format!("HSET h_{id} age {} name h{id}", 40 - id));
    }
    pair
}

#[test]
fn sort_with_keys_of_several_servers_answers_as_one_server_would_redis_too() {
    for is_resp3 in [false, true] {
        let mut pair = with_objects();
        if is_resp3 {
            pair.tested.run("HELLO 3");
            pair.reference.run("HELLO 3");
        }
        let stores = [pair.key_on(0, "sorted"), pair.key_on(1, "sorted")];
        for key in ["list", "set", "zset", "none", "w_1"] {
            for options in [
                "DESC",
                "BY w_*",
                "BY w_* DESC LIMIT 2 5 GET # GET o_*_name",
                "BY h_*->age GET h_*->name GET h_*->none GET constant GET w_*->f GET h_*",
                "BY h_*->name ALPHA DESC LIMIT 0 9 GET h_*->name",
                "BY o_*_name GET #",
                "BY nosort GET w_* GET #",
                "BY nosort DESC LIMIT 1 4 GET w_*",
                "BY nosort BY w_* GET h_*->",
                "BY none_* BY w_* LIMIT -3 -3",
                "ALPHA LIMIT 3 0 GET w_*",
                "ALPHA LIMIT 100 5 GET w_*",
                "ALPHA GET w_*",
                "GET w_* LIMIT 1 x",
                "GET w_* NONSENSE",
            ] {
                pair.same(&format!("SORT {key} {options}"));
                pair.same(&format!("SORT_RO {key} {options}"));
                for store in &stores {
                    pair.same(&format!("SORT {key} {options} STORE {store}"));
                    pair.same(&format!("LRANGE {store} 0 -1"));
                }
            }
        }
        pair.same("SORT list BY o_*_name ALPHA GET #");
        pair.same("SORT_RO list BY w_* STORE sorted");
        pair.same("DBSIZE");
    }
}

#[test]
fn a_page_of_a_long_list_is_served_but_weights_for_all_of_it_are_refused() {
    let mut pair = Pair::start();
    let ids = (0..10_000).map(|id| id.to_string());
    pair.same_args(
        &["RPUSH".to_owned(), "my:ids".into()].into_iter().chain(ids).collect::<Vec<_>>(),
    );
    pair.same("MSET my:w_7 -1 my:w_8 -2 my:w_9998 5");
    pair.same("SORT my:ids BY my:w_*");
    pair.same("RPUSH my:ids 10000");
    pair.same("SORT my:ids DESC LIMIT 0 5 GET my:w_*");
    let reply = pair.tested.run("SORT my:ids BY my:w_* LIMIT 0 5");
    let text = reply.error().expect("a refusal");
    assert!(
        text.starts_with("CROSSSLOT ") && text.contains("placement add --db 0 --whole"),
        "{text}"
    );
}

#[test]
fn sort_never_shows_an_element_without_the_value_that_it_always_had() {
    let cluster = Cluster::start();
    let stop = AtomicBool::new(false);
    let (mut writer, mut reader) = (cluster.client(), cluster.client());
    let replies: Vec<Value> = thread::scope(|scope| {
        scope.spawn(|| {
            for id in (0_u64..).take_while(|_| !stop.load(Ordering::Relaxed)) {
                writer.run(&format!("SET o_{id} value"));
                writer.run(&format!("RPUSH ids {id}"));
                if id >= 8 {
                    writer.run("LPOP ids");
                    writer.run(&format!("DEL o_{}", id - 8));
                }
            }
        });
        let sort = encode(&["SORT", "ids", "BY", "nosort", "GET", "o_*"]);
        let ask = |_| reader.try_send(&sort).and_then(|()| reader.try_read()).ok();
        let replies = (0..500).map_while(ask).collect();
        stop.store(true, Ordering::Relaxed);
        replies
    });
    assert_eq!(replies.len(), 500);
    let is_refusal = |reply: &&Value| reply.error().is_some_and(|text| text.contains("faster"));
    let served = replies.iter().filter(|reply| !is_refusal(reply));
    let values: Vec<&Value> = served.flat_map(Value::items).collect();
    assert!(!values.is_empty() && values.iter().all(|value| **value == Value::bulk("value")));
}
