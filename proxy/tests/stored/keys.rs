//! Compares the keys behind the proxy with those of the fixture's reference server.

use crate::fixture::{self, Fixture};
use codis_testbed::{Client, Value};
use std::collections::BTreeSet;

/// The databases that the fixtures have keys in.
const DATABASES: [&str; 2] = ["0", "3"];

/// Checks that clients find every key with its value and expiry time, and no other key.
pub fn assert_all_are_served(fixture: &Fixture) {
    let mut reference = fixture::connect(&fixture.address(fixture::REFERENCE));
    let mut proxy = fixture.proxy_client();
    for database in DATABASES {
        for client in [&mut reference, &mut proxy] {
            assert_eq!(client.call(&["SELECT", database]), Value::ok());
        }
        let (expected, found) = (names(&mut reference), names(&mut proxy));
        assert!(!expected.is_empty(), "the reference has no keys in database {database}");
        let different: Vec<_> = expected.symmetric_difference(&found).collect();
        assert!(different.is_empty(), "lost or added in database {database}: {different:?}");
        for key in &expected {
            let kind = reference.call(&["TYPE", key]).text();
            let (expected, found) =
                (read(&mut reference, key, &kind), read(&mut proxy, key, &kind));
            assert!(found == expected, "{key} in database {database} has changed");
        }
    }
}

fn names(client: &mut Client) -> BTreeSet<String> {
    let (mut names, mut cursor) = (BTreeSet::new(), "0".to_owned());
    loop {
        let reply = client.call(&["SCAN", &cursor, "COUNT", "1000"]);
        names.extend(reply.items()[1].items().iter().map(Value::text));
        cursor = reply.items()[0].text();
        if cursor == "0" {
            return names;
        }
    }
}

/// The value of a key of this type, and when it expires.
fn read(client: &mut Client, key: &str, kind: &str) -> (Value, Value) {
    let value = match kind {
        "string" => client.call(&["GET", key]),
        "list" => client.call(&["LRANGE", key, "0", "-1"]),
        "set" => client.call(&["SMEMBERS", key]).sorted(),
        "zset" => client.call(&["ZRANGE", key, "0", "-1", "WITHSCORES"]),
        "stream" => client.call(&["XRANGE", key, "-", "+"]),
        "hash" => {
            let fields = client.call(&["HGETALL", key]);
            let pairs = fields.items().chunks(2).map(|pair| Value::Array(pair.to_vec()));
            Value::Array(pairs.collect()).sorted()
        }
        _ => panic!("{key} has the unknown type {kind}"),
    };
    // The first release moved keys with the time that they had left, which shifts their expiry.
    let expiry = client.call(&["EXPIRETIME", key]).integer();
    (value, Value::Integer(if expiry < 0 { expiry } else { (expiry + 30) / 60 }))
}
