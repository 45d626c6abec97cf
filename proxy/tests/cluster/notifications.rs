//! Subscribers of keyspace notifications hear what clients do, and nothing of what moves do.

use crate::bed::Bed;
use codis_testbed::{Client, Value, converges, sized};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

/// A subscriber of everything, and one of the channel for expired keys.
fn subscribe(bed: &Bed, flags: &str) -> [Client; 2] {
    let set = bed.proxies[0].client().call(&["CONFIG", "SET", "notify-keyspace-events", flags]);
    assert_eq!(set, Value::ok());
    [(0, "PSUBSCRIBE *"), (1, "SUBSCRIBE __keyevent@0__:expired")].map(|(proxy, line)| {
        let mut client = bed.proxies[proxy].client();
        assert_eq!(client.run(line).items()[2].integer(), 1);
        client
    })
}

/// The channel and the payload of the next message.
fn next(client: &mut Client) -> [String; 2] {
    let message = client.read();
    let [.., channel, payload] = message.items() else { panic!("{message:?}") };
    [channel.text(), payload.text()]
}

#[test]
fn each_write_is_announced_once_and_in_order_while_slots_and_rules_move_its_key() {
    let bed = Bed::start(1);
    let [mut subscriber, _] = subscribe(&bed, "KA");
    let keys: Vec<String> = (0..40).map(|number| format!("app:{number}")).collect();
    let (stop, mut writer) = (AtomicBool::new(false), bed.proxies[1].client());
    let writes = [("SET", "set"), ("APPEND", "append"), ("INCRBY", "incrby")];
    let rounds = thread::scope(|scope| {
        let writing = scope.spawn(|| {
            let mut rounds = 0;
            while !stop.load(Ordering::Relaxed) {
                for key in &keys {
                    assert!(writer.call(&[writes[rounds % 3].0, key, "1"]).error().is_none());
                }
                rounds += 1;
            }
            rounds
        });
        // The first move takes a group out of the topology, and the second brings it back.
        bed.admin.run("slots migrate --beg 0 --end 511 --gid 2 --wait");
        bed.admin.run("slots migrate --beg 300 --end 800 --gid 1 --wait");
        bed.admin.run("placement add --keys app:* --tag app");
        stop.store(true, Ordering::Relaxed);
        writing.join().expect("every write is answered")
    });
    let count = |group: usize| bed.servers[group][0].client().run("KEYS app:*").items().len();
    converges("the old copies are deleted", || count(0) + count(1) == keys.len());
    let mut heard: BTreeMap<String, usize> = BTreeMap::new();
    for _ in 0..rounds * keys.len() {
        let [channel, event] = next(&mut subscriber);
        let count = heard.entry(channel.clone()).or_default();
        assert_eq!(event, writes[*count % 3].1, "event {count} of {channel}");
        *count += 1;
    }
    writer.run("SET end 1");
    assert_eq!(next(&mut subscriber), ["__keyspace@0__:end", "set"]);
}

#[test]
fn a_key_that_has_expired_unnoticed_before_its_move_is_announced_once() {
    let bed = Bed::start(1);
    let [_, mut subscriber] = subscribe(&bed, "Ex");
    let mut client = bed.proxies[0].client();
    // Among many keys that live on, a server takes long to find those that have expired.
    let lasting = (0..sized(5_000, 20_000)).map(|number| format!("SET lasting:{number} v EX 9999"));
    let brief = (0..200).map(|number| format!("SET brief:{number} v PX 1"));
    for lines in lasting.chain(brief).collect::<Vec<_>>().chunks(1000) {
        client.pipeline(&lines.iter().map(String::as_str).collect::<Vec<_>>());
    }
    bed.admin.run("slots migrate --beg 0 --end 511 --gid 2 --wait");
    assert_eq!(client.run("KEYS brief:*"), Value::Array(Vec::new()));
    (0..200).for_each(|number| drop(client.run(&format!("GET brief:{number}"))));
    client.run("SET end v PX 1");
    converges("it expires", || client.run("GET end").is_null());
    let keys = std::iter::repeat_with(|| next(&mut subscriber)).map(|[_, key]| key);
    let mut keys: Vec<String> = keys.take_while(|key| key != "end").collect();
    let mut expected: Vec<String> = (0..200).map(|number| format!("brief:{number}")).collect();
    keys.sort();
    expected.sort();
    assert_eq!(keys, expected);
}
