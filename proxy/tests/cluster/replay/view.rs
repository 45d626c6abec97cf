//! What clients can see of the keys of the examples, read without the product's own comparison.

use crate::dataset;
use codis_testbed::{Client, Value};
use std::collections::BTreeMap;
use std::time::SystemTime;

/// By database and name: the contents, and when the key and its fields expire, in ms.
pub type View = BTreeMap<(u8, String), (Vec<Value>, Vec<i64>)>;

/// The facts of XINFO that do not depend on the time, or on how a server stores the entries.
const STREAM_FACTS: [&str; 8] = [
    "length",
    "last-generated-id",
    "entries-added",
    "iids-tracked",
    "idmp-duration",
    "name",
    "pending",
    "last-delivered-id",
];

pub fn view(client: &mut Client) -> View {
    let mut view = View::new();
    for database in [2, 0] {
        client.run(&format!("SELECT {database}"));
        for key in dataset::keys(client).into_iter().filter(|key| key.starts_with('{')) {
            let seen = look(client, &key);
            view.insert((database, key), seen);
        }
    }
    view
}

fn look(client: &mut Client, key: &str) -> (Vec<Value>, Vec<i64>) {
    let mut ask = |line: &str| client.run(&line.replace('@', key));
    let mut left = vec![ask("PTTL @")];
    let contents = match &*ask("TYPE @").text() {
        "string" if ask("GETRANGE @ 0 3") == Value::bulk("HYLL") => vec![ask("GETRANGE @ 16 -1")],
        "string" => vec![ask("GET @")],
        "list" => vec![ask("LRANGE @ 0 -1")],
        "set" => vec![ask("SMEMBERS @").sorted()],
        "zset" => vec![ask("ZRANGE @ 0 -1 WITHSCORES")],
        "hash" => {
            let fields = ask("HKEYS @").sorted();
            let names = Vec::from_iter(fields.items().iter().map(Value::text)).join(" ");
            let times = ask(&format!("HPTTL @ FIELDS {} {names}", fields.items().len()));
            left.extend(if times.error().is_none() { times.items() } else { &[] }.to_vec());
            vec![ask(&format!("HMGET @ {names}")), fields]
        }
        "stream" => {
            let mut contents = vec![ask("XRANGE @ - +")];
            contents.extend(stream_facts(&ask("XINFO STREAM @")));
            for group in ask("XINFO GROUPS @").items() {
                contents.extend(stream_facts(group));
                let name = group.items()[1].text();
                let consumers = ask(&format!("XINFO CONSUMERS @ {name}"));
                contents.extend(consumers.items().iter().flat_map(stream_facts));
                let pending = ask(&format!("XPENDING @ {name} - + 100"));
                contents
                    .extend(pending.items().iter().flat_map(|entry| entry.items()[..2].to_vec()));
            }
            contents
        }
        "vectorset" => {
            let elements = ask("VRANDMEMBER @ 100").sorted();
            let questions = elements.items().iter().flat_map(|element| {
                ["VEMB", "VGETATTR"].map(|command| format!("{command} @ {}", element.text()))
            });
            questions.map(|question| ask(&question)).collect()
        }
        _ => vec![ask("DUMP @")],
    };
    let now_ms = SystemTime::UNIX_EPOCH.elapsed().expect("it is after 1970").as_millis() as i64;
    let time = |left: &Value| if left.integer() < 0 { 0 } else { now_ms + left.integer() };
    (contents, left.iter().map(time).collect())
}

fn stream_facts(info: &Value) -> Vec<Value> {
    let pairs = info.items().chunks(2);
    pairs.filter(|pair| STREAM_FACTS.contains(&&*pair[0].text())).flatten().cloned().collect()
}

pub fn assert_equal(copy: &View, original: &View) {
    assert!(original.len() > 100);
    let mut wrong = Vec::from_iter(copy.keys().filter(|key| !original.contains_key(key)));
    for (key, (contents, times)) in original {
        let is_equal = copy.get(key).is_some_and(|(copied, copied_times)| {
            copied == contents
                && copied_times.iter().zip(times).all(|(a, b)| a.abs_diff(*b) < 60_000)
        });
        if !is_equal {
            println!("{key:?}: {:?}\ninstead of {contents:?} {times:?}", copy.get(key));
            wrong.push(key);
        }
    }
    assert!(wrong.is_empty(), "these keys differ: {wrong:?}");
}
