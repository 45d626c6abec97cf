//! The commands of the newest releases, with these and with older servers.

use crate::cluster::{Cluster, Pair};
use codis_testbed::{Redis, RedisOptions, Value, release_for};

/// A proxy with two servers of a release, and a third one to compare it with.
fn pair_of(release: &str) -> Option<Pair> {
    let program = release_for("new commands", release)?;
    let start =
        || Redis::start_with(RedisOptions { program: Some(program.clone()), ..Default::default() });
    Some(Pair::of(
        Cluster::over(vec![start(), start()], |options| options.set("transactions = 'split'")),
        start(),
    ))
}

#[test]
fn command_and_acl_cat_describe_the_commands_of_the_newest_releases() {
    let Some(mut pair) = pair_of("redis-8.8") else { return };
    for hello in ["HELLO 2", "HELLO 3"] {
        pair.tested.run(hello);
        pair.reference.run(hello);
        for line in [
            "?ACL CAT",
            "?ACL CAT array",
            "?ACL CAT stream",
            "COMMAND INFO msetex delex zrank arset",
            "COMMAND DOCS get set increx",
            "OBJECT HELP",
            "COMMAND GETKEYS PING",
            "COMMAND GETKEYS MSETEX 2 a 1 b 2 EX 5",
            "COMMAND GETKEYSANDFLAGS DELEX a IFEQ 1",
        ] {
            pair.same(line);
        }
    }
    assert!(pair.tested.run("ACL CAT string").items().contains(&Value::bulk("delifeq")));
}

#[test]
fn msetex_is_split_unless_it_has_a_condition() {
    for release in ["redis-8.8", "valkey-9.1"] {
        let Some(mut pair) = pair_of(release) else { continue };
        let [a, b, c] = [(0, "a"), (1, "b"), (0, "c")].map(|(at, name)| pair.key_on(at, name));
        let keys = format!("{a} 1 {b} 2 {c} 3 {b} 4");
        assert_eq!(pair.same(&format!("MSETEX 4 {keys} exat 4102444800")), Value::Integer(1));
        assert_eq!(pair.same(&format!("EXPIRETIME {b}")), Value::Integer(4_102_444_800));
        for line in [
            format!("MGET {a} {b} {c}"),
            format!("MSETEX 2 {b} 5 {a} 6 KEEPTTL"),
            format!("EXPIRETIME {a}"),
            format!("MSETEX 2 {a} 7 {b} 8 EX 0"),
            format!("MSETEX 2 {a} 7 {b} 8 EX"),
            format!("MSETEX 2 {a} 7 {b}"),
            format!("MSETEX 0 {a} 7 {b} 8"),
            format!("MSETEX 2 {a} 7 {c} 8 NX"),
            format!("MGET {a} {b} {c}"),
            "MULTI".into(),
            format!("MSETEX 4 {keys} PXAT 4102444800123"),
            format!("MSETEX 2 {a} NX {c} XX XX KEEPTTL"),
            format!("PEXPIRETIME {c}"),
            format!("MSETEX 2 {b} 9 {c} 10"),
            format!("MGET {a} {b} {c}"),
            "EXEC".into(),
        ] {
            pair.same(&line);
        }
        let is_refused = |reply: Value| reply.error().is_some_and(|it| it.contains("CROSSSLOT"));
        for options in ["NX", "xx", "EX 5 NX"] {
            let line = format!("MSETEX 2 {a} no {b} no {options}");
            assert!(is_refused(pair.tested.run(&line)), "{line}");
            pair.tested.run("MULTI");
            let replies = [pair.tested.run(&line), pair.tested.run("EXEC")];
            assert!(replies.into_iter().any(is_refused), "{line} in a transaction");
        }
        pair.same(&format!("MGET {a} {b} {c}"));
    }
}

#[test]
fn an_older_server_refuses_a_new_command_in_its_own_words() {
    for release in ["redis-6.2", "redis-7.0"] {
        let Some(mut pair) = pair_of(release) else { continue };
        for line in ["DELEX a IFEQ 1", "DELIFEQ a 1", "ARSET a 0 x", "MSETEX x a 1"] {
            assert!(pair.same(line).error().is_some_and(|text| text.contains("unknown command")));
        }
        let reply = pair.tested.run("MSETEX 4 a 1 b 2 c 3 d 4");
        assert!(reply.error().is_some_and(|text| text.contains("unknown command")), "{reply:?}");
    }
}

#[test]
fn georadius_stores_its_result_on_another_server() {
    let mut pair = Pair::splitting();
    let [from, to, none] = [(0, "from"), (1, "to"), (0, "no")].map(|(at, it)| pair.key_on(at, it));
    pair.same(&format!("GEOADD {from} 13.36 38.11 Palermo 15.08 37.50 Catania 2.35 48.85 Paris"));
    for (line, stored) in [
        (format!("GEORADIUS {from} 15 37 200 km STORE {to}"), 2),
        (format!("GEORADIUS {from} 15 37 200 km COUNT 1 ASC STOREDIST {to}"), 1),
        (format!("GEORADIUSBYMEMBER {from} Paris 2000 km STORE {none} STOREDIST {to}"), 3),
        (format!("GEORADIUS {none} 15 37 200 km STORE {to}"), 0),
    ] {
        assert_eq!(pair.same(&line), Value::Integer(stored));
        pair.same(&format!("ZRANGE {to} 0 -1 WITHSCORES"));
        pair.same("DBSIZE");
    }
    for line in [
        format!("GEORADIUSBYMEMBER {from} Rome 1 km STORE {to}"),
        format!("GEORADIUS {from} 15 37 200 km WITHDIST STORE {to}"),
        "MULTI".into(),
        format!("GEORADIUS {from} 15 37 200 km ASC"),
        format!("GEORADIUSBYMEMBER {from} Palermo 200 km STORE {to}"),
        format!("ZRANGE {to} 0 -1"),
        "EXEC".into(),
    ] {
        pair.same(&line);
    }
}
