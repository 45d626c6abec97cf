//! Compares the keys behind the proxy with those of the fixture's reference server.

use crate::fixture::Fixture;
use codis_testbed::{Client, Value};
use std::collections::BTreeSet;

/// The databases that the fixtures have keys in.
const DATABASES: [&str; 2] = ["0", "3"];

/// Checks that clients find every key with its value and expiry time, and no other key. They must
/// also find the function library, if the fixture has one.
pub fn assert_all_are_served(fixture: &Fixture) {
    let mut reference = fixture.reference_client();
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
    if !reference.run("FUNCTION LIST").items().is_empty() {
        assert_library_works(&mut reference, &mut proxy);
    }
}

/// The function `length` reads a key that it does not declare. Without a rule, `key:1` and the tag
/// `third` are in different groups.
fn assert_library_works(reference: &mut Client, proxy: &mut Client) {
    // Database 3 is whole, so even a key with a hash tag is on the function's server.
    let whole = ["SELECT 3", "FCALL length 1 key:1 {big}string", "FUNCTION LIST WITHCODE"];
    for line in whole {
        assert_eq!(proxy.run(line), reference.run(line), "{line}");
    }
    assert_eq!(proxy.run("SELECT 0"), Value::ok());
    let reply = proxy.run("FCALL length 1 {third} key:1");
    let is_refused = reply.error().is_some_and(|text| text.contains("non local key"));
    assert!(is_refused, "the library has lost its checks: {reply:?}");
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
