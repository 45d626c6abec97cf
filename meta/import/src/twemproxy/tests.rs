use super::*;

const POOL: &str = "shop:\n  listen: 0.0.0.0:22121\n  redis: true\n";

fn of(lines: &str) -> Result<Vec<Server>, String> {
    servers(&format!("{POOL}{lines}"), PoolOptions::default()).map_err(|error| error.to_string())
}

#[test]
fn a_password_is_text_whatever_it_looks_like() {
    for password in ["0123", "1e3", "0x10", "true", "1.50", "null", "~", &"9".repeat(30)] {
        let lines = format!("  redis_auth: {password}\n  redis_db: '0'\n  servers:\n  - a:1:1\n");
        let server = of(&lines).expect("it is valid").remove(0);
        assert_eq!((server.login.password.as_deref(), server.database), (Some(password), Some(0)));
    }
}

#[test]
fn a_server_has_the_name_that_twemproxy_gives_it() {
    for (line, address, name) in [
        ("a:6379:1", "a:6379", "a:6379"),
        ("a:11211:1", "a:11211", "a"),
        ("::1:6379:1 one", "[::1]:6379", "one"),
    ] {
        let shard = shard(line).expect("it is valid");
        assert_eq!((&*shard.address, &*shard.name), (address, name));
    }
    assert_eq!(of("  servers: [a:1:1 one, a:1:1 two]").expect("it is valid").len(), 1);
}

#[test]
fn what_may_put_keys_elsewhere_is_refused_by_name() {
    for (lines, named) in [
        ("  redis_auth: a\n  redis_db: 3", "--pool-db 3"),
        ("  hash: xxhash", "xxhash"),
        ("  distribution: random", "random"),
        ("  redis_master: b:1:1", "redis_master"),
        ("  hash_tag: '{'", "hash_tag"),
        ("  hash: md5\n  hash: crc16", "duplicate"),
        ("  - a:2", "a:2"),
        ("  - a:2:0", "a:2:0"),
        ("  - a:2:1  wide", "wide"),
        ("  - a:2:1 one", "two servers"),
        ("  - a:2:4294967295", "weights"),
        ("  - /run/redis.sock:1", "Unix socket"),
        ("other:\n  redis: true", "--pool: other, shop"),
        ("shop:\n  redis: true", "duplicate"),
    ] {
        let error = of(&format!("  servers:\n  - a:1:1 one\n{lines}\n")).expect_err(lines);
        assert!(error.contains(named), "{lines}: {error}");
    }
}

#[test]
fn the_sign_of_a_char_matters_only_above_127() {
    for hash in [Hash::Fnv1aOf64, Hash::Fnv1Of32, Hash::OneAtATime, Hash::Hsieh] {
        let is_same = |key: &[u8]| hash.of(key, Char::Signed) == hash.of(key, Char::Unsigned);
        assert!(is_same(b"abc") && !is_same(b"ab\xe9"), "{hash:?}");
    }
    // The published value of FNV-1a.
    assert_eq!(Hash::Fnv1aOf32.of(b"\xff\x00\x00\x01", Char::Unsigned), 0xc48f_b86d);
}
