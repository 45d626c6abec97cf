//! Reads the contents of a server, so that two servers can be compared.

use std::collections::BTreeMap;

use codis_testbed::{Client, Redis, Value};

/// Everything that a client can see of each key, except for its time to live.
pub(super) type Contents = BTreeMap<(u32, Vec<u8>), Vec<Value>>;

/// All client keys on a server.
pub(super) fn contents(server: &Redis) -> Contents {
    let mut client = server.client();
    let mut all = Contents::new();
    for database in 0..16 {
        assert_eq!(client.call(&["SELECT", &database.to_string()]), Value::ok());
        for keys in keys(&mut client).chunks(1000) {
            // Most keys are strings. MGET has nil for the others.
            let strings = client.call(&[&[b"MGET".to_vec()], keys].concat());
            for (key, string) in keys.iter().zip(strings.items()) {
                let value = match string.is_null() {
                    true => value(&mut client, key),
                    false => vec![string.clone()],
                };
                all.insert((database, key.clone()), value);
            }
        }
    }
    all
}

/// The number of client keys on a server. Unlike [`contents`], it works while keys are removed.
pub(super) fn count(server: &Redis) -> usize {
    let mut client = server.client();
    let of_database = |database: u32| {
        assert_eq!(client.call(&["SELECT", &database.to_string()]), Value::ok());
        keys(&mut client).len()
    };
    (0..16).map(of_database).sum()
}

/// The differences between two servers: keys that only one has, and the first value of each key
/// that differs.
pub(super) fn difference(before: &Contents, after: &Contents) -> Vec<String> {
    let name = |key: &(u32, Vec<u8>)| format!("{}:{}", key.0, key.1.escape_ascii());
    let missing = before.keys().filter(|key| !after.contains_key(*key));
    let extra = after.keys().filter(|key| !before.contains_key(*key));
    let mut told: Vec<String> = missing.map(|key| format!("{} is missing", name(key))).collect();
    told.extend(extra.map(|key| format!("{} is too much", name(key))));
    for (key, (old, new)) in
        before.iter().filter_map(|(key, old)| Some((key, (old, after.get(key)?))))
    {
        let flat = |values: &[Value]| -> Vec<String> {
            let items = values.iter().flat_map(|value| match value {
                Value::Array(items) => items.clone(),
                other => vec![other.clone()],
            });
            items.map(|item| format!("{item:.200?}")).collect()
        };
        let (old, new) = (flat(old), flat(new));
        if old != new {
            let at = old.iter().zip(&new).position(|(old, new)| old != new);
            let at = at.unwrap_or(old.len().min(new.len()));
            told.push(format!(
                "{}: {} parts and {}, first unlike at {at}: {:?} and {:?}",
                name(key),
                old.len(),
                new.len(),
                old.get(at),
                new.get(at),
            ));
        }
    }
    told
}

/// The client keys in the selected database.
pub(super) fn keys(client: &mut Client) -> Vec<Vec<u8>> {
    let keys = client.call(&["KEYS", "*"]);
    let keys = keys.items().iter().map(|key| match key {
        Value::Bulk(key) => key.clone(),
        other => panic!("no key: {other:?}"),
    });
    keys.filter(|key| !key.starts_with(b"__codis_")).collect()
}

fn value(client: &mut Client, key: &[u8]) -> Vec<Value> {
    let kind = client.call(&[b"TYPE", key]).text();
    let mut ask = |parts: &[&[u8]]| client.call(parts);
    match kind.as_str() {
        "string" => vec![ask(&[b"GET", key])],
        "list" => vec![ask(&[b"LRANGE", key, b"0", b"-1"])],
        "set" => vec![ask(&[b"SMEMBERS", key]).sorted()],
        "hash" => vec![pairs(&ask(&[b"HGETALL", key]))],
        "zset" => vec![ask(&[b"ZRANGE", key, b"0", b"-1", b"WITHSCORES"])],
        "stream" => stream(client, key),
        other => panic!("a key of type {other}"),
    }
}

fn pairs(flat: &Value) -> Value {
    let pairs = flat.items().chunks(2).map(|pair| Value::Array(pair.to_vec())).collect();
    Value::Array(pairs).sorted()
}

fn stream(client: &mut Client, key: &[u8]) -> Vec<Value> {
    let mut seen = vec![client.call(&[b"XRANGE", key, b"-", b"+"])];
    let info = client.call(&[&b"XINFO"[..], b"STREAM", key]);
    let told = ["last-generated-id", "max-deleted-entry-id", "entries-added"];
    let fields = info.items().chunks(2).filter(|pair| told.contains(&pair[0].text().as_str()));
    seen.extend(fields.map(|pair| Value::Array(pair.to_vec())));
    let groups = client.call(&[&b"XINFO"[..], b"GROUPS", key]);
    for group in groups.items() {
        let name = group.items()[1].text();
        seen.push(group.clone());
        let consumers = client.call(&[&b"XINFO"[..], b"CONSUMERS", key, name.as_bytes()]);
        // The name and the number of pending entries; the rest is times.
        let consumers = consumers.items().iter().map(|one| Value::Array(one.items()[..4].to_vec()));
        seen.extend(consumers);
        let all: [&[u8]; 6] = [b"XPENDING", key, name.as_bytes(), b"-", b"+", b"1000000"];
        let pending = client.call(&all);
        // Without the time for which they have been pending.
        let pending = pending.items().iter().map(|one| {
            let parts = one.items();
            Value::Array(vec![parts[0].clone(), parts[1].clone(), parts[3].clone()])
        });
        seen.extend(pending);
    }
    seen
}
