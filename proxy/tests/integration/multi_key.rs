//! Commands with many keys: split over the servers where possible, refused otherwise.

use crate::cluster::{Cluster, Pair};
use codis_testbed::{Redis, SlotRange, Value};

#[test]
fn split_commands_answer_as_one_server_would_redis_too() {
    let mut pair = Pair::start();
    for line in [
        "MSET a 1 b 2 c 3 d 4 e 5 f 6 g 7 h 8",
        "MGET a b c d e f g h",
        "MGET h none a none h a",
        "MSET dup 1 x 1 dup 2 y 1 dup 3",
        "GET dup",
        "RPUSH list x",
        "MGET a list b",
        "MSET list now-a-string other 1",
        "GET list",
        "EXISTS a b c none a",
        "TOUCH a b c none a",
        "DEL a a b none",
        "UNLINK c c d none",
        "EXISTS a b c d e f",
        "MSET",
        "MSET a",
        "MSET a 1 b",
        "MGET",
        "DEL",
        "EXISTS",
        "UNLINK",
        "TOUCH",
    ] {
        pair.same(line);
    }
}

#[test]
fn ten_thousand_keys_in_one_command_come_back_in_order_redis_too() {
    let mut pair = Pair::start();
    let keys: Vec<String> = (0..10_000).map(|i| format!("key:{i}")).collect();
    let pairs = keys.iter().flat_map(|key| [key.clone(), format!("value of {key}")]);
    let with = |name: &str, rest: &[String]| [&[name.to_owned()], rest].concat();
    pair.same_args(&with("MSET", &pairs.collect::<Vec<_>>()));
    pair.same_args(&with("MGET", &keys));
    pair.same_args(&with("EXISTS", &keys));
    pair.same_args(&with("DEL", &keys[..5000]));
    pair.same_args(&with("MGET", &keys));
    pair.same_args(&with("UNLINK", &keys));
}

#[test]
fn split_commands_in_a_pipeline_keep_their_places_redis_too() {
    let mut pair = Pair::start();
    let mut bytes = Vec::new();
    for i in 0..500 {
        let keys = [format!("a{i}"), format!("b{i}"), format!("c{i}")];
        let [a, b, c] = keys.each_ref().map(String::as_str);
        bytes.extend(codis_testbed::encode(&["MSET", a, "1", b, "2", c, "3"]));
        bytes.extend(codis_testbed::encode(&["GET", b]));
        bytes.extend(codis_testbed::encode(&["MGET", c, a, b]));
        bytes.extend(codis_testbed::encode(&["DEL", a, c]));
        bytes.extend(codis_testbed::encode(&["EXISTS", a, b, c]));
    }
    pair.same_bytes(&bytes, 2500);
}

#[test]
fn keys_of_different_servers_are_refused_where_one_server_must_see_them_all() {
    let cluster = Cluster::start();
    let mut client = cluster.client();
    let (a, b) = (cluster.key_on(0, "a"), cluster.key_on(1, "b"));
    let keys = [Some(a.as_bytes()), Some(b.as_bytes())];
    let refusals = [(0, 1), (1, 0)].map(|(one, other)| {
        use codis_dataplane::command::{advice, crossslot};
        let named = [keys[one], keys[other]];
        let advice = advice(&Default::default(), 0, &named.map(Option::unwrap_or_default));
        Value::Error(crossslot(named, None, &advice).into())
    });
    for line in [
        "RENAME A B",
        "LMOVE A B LEFT RIGHT",
        "MSETNX A 1 B 2",
        "RENAMENX A B",
        "SMOVE A B member",
        "RPOPLPUSH A B",
        "EVAL \"return 1\" 2 A B",
    ] {
        let line = line.replace('A', "{a}").replace('B', "{b}");
        // The letters above also occur in words. Only separate letters are keys.
        let words: Vec<String> = codis_testbed::split_words(&line)
            .into_iter()
            .map(|word| match word.as_str() {
                "{a}" => a.clone(),
                "{b}" => b.clone(),
                other => other.replace("{a}", "A").replace("{b}", "B"),
            })
            .collect();
        let reply = client.call(&words);
        assert!(refusals.contains(&reply), "{words:?}: {reply:?}");
    }
    assert_eq!(client.run("PING"), Value::Simple(b"PONG".to_vec()), "the session goes on");
}

#[test]
fn commands_that_read_keys_of_several_servers_answer_as_one_server_would_redis_too() {
    for hello in ["PING", "HELLO 3"] {
        let mut pair = Pair::start();
        if hello == "HELLO 3" {
            pair.tested.run(hello);
            pair.reference.run(hello);
        }
        for line in [
            // These keys are spread over both servers.
            "SADD a 1 2 3 4",
            "SADD b 2 3 4",
            "SADD c 3 4 5",
            "?SUNION a b c none",
            "?SINTER a b c",
            "?SDIFF a b none",
            "SINTERCARD 3 a b c",
            "SINTERCARD 3 a b none",
            "SUNIONSTORE d a b c",
            "?SMEMBERS d",
            "SINTERSTORE a a c",
            "?SMEMBERS a",
            "SDIFFSTORE e none other",
            "EXISTS e",
            "ZADD y 1 one 2 two",
            "ZADD z 3 two 4 three",
            "ZADD w 5 one",
            "ZUNION 3 w y z WITHSCORES",
            "ZINTER 2 y z WEIGHTS 2 3 AGGREGATE MAX WITHSCORES",
            "ZDIFF 2 y z",
            "ZINTERCARD 2 y z",
            "ZUNIONSTORE x 3 w y z",
            "ZRANGESTORE v y 0 0",
            "ZRANGESTORE u z 0 -1",
            "ZRANGE x 0 -1 WITHSCORES",
            "GEOADD g 13 38 p 15 37 q",
            "GEOSEARCHSTORE h g FROMLONLAT 15 37 BYRADIUS 500 km",
            "GEOSEARCHSTORE i g FROMLONLAT 15 37 BYRADIUS 5 km",
            "ZCARD h",
            "ZCARD i",
            "PFADD p1 a b c",
            "PFADD p2 c d",
            "PFADD p3 e",
            "PFCOUNT p1 p2 p3",
            "PFMERGE p4 p1 p2 p3",
            "PFMERGE p1 p2 p3",
            "PFCOUNT p4",
            "PFCOUNT p1",
            "MSET s1 foobar s2 abcdef s3 zzz",
            "BITOP AND s4 s1 s2 s3",
            "BITOP NOT s5 s1",
            "BITOP NOT s6 s1",
            "MGET s4 s5 s6",
            "LCS s1 s2",
            "LCS s1 s3 LEN",
            "COPY s1 t1",
            "COPY s1 t2",
            "COPY s1 t3",
            "COPY s1 t3",
            "COPY s2 t3 REPLACE",
            "MGET t1 t2 t3",
            "COPY none t1",
            "COPY s1 t4 DB 2",
            "COPY s1 t5 DB 2",
            // Invalid requests.
            "?SUNION a s1 b",
            "?SUNION s1 s2 s3",
            "SUNIONSTORE a b s1 c",
            "?SMEMBERS a",
            "ZUNION 2 y z NONSENSE",
            "LCS a s1",
            "DBSIZE",
            "SELECT 2",
            "MGET t4 t5",
            "DBSIZE",
            "SELECT 0",
        ] {
            pair.same(line);
        }
        for (source, target) in [("s1", "u1"), ("s1", "u2"), ("s1", "u3")] {
            pair.same(&format!("PEXPIRE {source} 100000"));
            pair.same(&format!("COPY {source} {target}"));
            let ttl = pair.tested.run(&format!("PTTL {target}")).integer();
            assert!((1..=100_000).contains(&ttl), "{ttl}");
        }
        // In a pipeline, each command sees the earlier writes too.
        let lines = [
            "SADD a x",
            "SUNIONSTORE k1 a b",
            "SADD b y",
            "SUNIONSTORE k2 a b",
            "SCARD k1",
            "SCARD k2",
        ];
        let bytes: Vec<u8> = lines
            .iter()
            .flat_map(|line| codis_testbed::encode(&codis_testbed::split_words(line)))
            .collect();
        pair.same_bytes(&bytes, lines.len());
    }
}

#[test]
fn values_that_are_too_large_are_not_sent_from_server_to_server() {
    let cluster = Cluster::start();
    let mut client = cluster.client();
    let (here, there) = (cluster.key_on(0, "here"), cluster.key_on(1, "there"));
    client.call(&["SET", &here, "small"]);
    assert_eq!(client.call(&["SETRANGE", &there, "20000000", "x"]), Value::Integer(20_000_001));
    let reply = client.call(&["BITOP", "OR", &here, &here, &there]);
    assert!(reply.error().is_some_and(|text| text.starts_with("CROSSSLOT ")), "{reply:?}");
    let names = format!("\"{here}\" and \"{there}\"");
    let helps = |text: &str| text.contains(&names) && text.contains("codis-admin placement add");
    assert!(reply.error().is_some_and(|text| helps(&text)), "{reply:?}");
    assert_eq!(client.call(&["GET", &here]), Value::bulk("small"));
}

#[test]
fn a_small_value_is_sent_to_the_server_of_a_large_one() {
    let cluster = Cluster::start();
    let mut client = cluster.client();
    let (small, large) = (cluster.key_on(0, "small"), cluster.key_on(1, "large"));
    client.call(&["SADD", &small, "a", "b"]);
    client.call(&["SADD", &large, "a", &"x".repeat(20_000_000)]);
    assert_eq!(client.call(&["SINTERCARD", "2", &small, &large]), Value::Integer(1));
}

#[test]
fn one_server_that_has_all_keys_serves_them_whatever_their_slots_are_redis_too() {
    let mut pair = Pair::of(Cluster::over(vec![Redis::start()], |options| options), Redis::start());
    for line in [
        "MSETNX one 1 two 2 three 3",
        "MSETNX one 1 four 4",
        "MGET one two three four",
        "RENAME one five",
        "COPY five six",
        "RENAMENX two six",
        "SADD s a b c",
        "SADD t b c d",
        "?SINTER s t",
        "SUNIONSTORE u s t",
        "SMOVE s t a",
        "PFADD p a b",
        "PFADD q b c",
        "PFCOUNT p q",
        "PFMERGE r p q",
        "BITOP OR bits five six",
        "RPUSH list 2 1 3",
        "MSET w_1 3 w_2 2 w_3 1 n_1 one n_2 two n_3 three",
        "SORT list BY w_* GET n_* GET #",
        "SORT list BY w_* GET n_* STORE sorted",
        "LRANGE sorted 0 -1",
        "LMOVE list other LEFT RIGHT",
        "BLMOVE list other LEFT RIGHT 0",
        "BRPOPLPUSH none other 0.01",
        "EVAL \"return redis.call('MGET', KEYS[1], KEYS[2])\" 2 five six",
        "EVAL \"return redis.call('GET', 'five')\" 0",
        "BLPOP none other 0",
        "WATCH five six other",
        "MULTI",
        "SET five 5",
        "SINTERSTORE v s t u",
        "RENAME five seven",
        "EXEC",
        "WATCH seven six",
        "SET six changed",
        "MULTI",
        "SET other x",
        "EXEC",
        "PING",
    ] {
        pair.same(line);
    }
}

#[test]
fn a_key_of_an_offline_slot_is_an_error_and_other_keys_work() {
    let cluster = Cluster::with(|mut options| {
        let first: SlotRange = options.slots[0].clone();
        options.slots = vec![first];
        options
    });
    let mut client = cluster.client();
    let (served, offline) = (cluster.key_on(0, "served"), cluster.key_on(1, "offline"));
    assert_eq!(client.call(&["SET", &served, "1"]), Value::ok());
    let is_error = |value: &Value| value.error().is_some();
    for args in [
        vec!["GET", &offline],
        vec!["SET", &offline, "1"],
        vec!["MGET", &served, &offline],
        vec!["DEL", &offline, &served],
        vec!["MSET", &offline, "1", &served, "2"],
    ] {
        let reply = client.call(&args);
        assert!(is_error(&reply), "{args:?}: {reply:?}");
    }
    let reply = client.call(&["EXISTS", &served]);
    assert!(matches!(reply, Value::Integer(_)), "{reply:?}");
}

#[test]
fn one_server_down_makes_a_split_command_one_error() {
    let mut cluster = Cluster::start();
    let (up, down) = (cluster.key_on(0, "up"), cluster.key_on(1, "down"));
    let mut client = cluster.client();
    assert_eq!(client.call(&["MSET", &up, "1", &down, "2"]), Value::ok());
    cluster.backends[1].kill();
    for _ in 0..20 {
        let reply = client.call(&["MGET", &up, &down, &up]);
        assert!(reply.error().is_some(), "{reply:?}");
        assert_eq!(
            client.call(&["MGET", &up, &up]),
            Value::Array(vec![Value::bulk("1"), Value::bulk("1")])
        );
    }
}

#[test]
fn a_transaction_that_does_not_run_leaves_no_lent_value_behind() {
    let cluster = Cluster::splitting();
    let mut client = cluster.client();
    let (here, there) = (cluster.key_on(0, "here"), cluster.key_on(1, "there"));
    client.call(&["SADD", &there, "a"]);
    for _ in 0..10 {
        client.call(&["WATCH", &here]);
        client.call(&["SET", &here, "changed"]);
        client.run("MULTI");
        client.call(&["SUNIONSTORE", &here, &there]);
        assert_eq!(client.run("EXEC"), Value::NullArray);
        assert_eq!(client.run("DBSIZE"), Value::Integer(2));
    }
}
