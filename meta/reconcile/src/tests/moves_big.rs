//! Moves of big keys between real servers.

use std::time::Duration;

use codis_testbed::{Redis, Value};
use tokio::time::sleep;

use super::contents::{Contents, contents, difference};
use super::fixture::{Meta, redis, until};
use super::moves_fixture::{at_rest, meta_of, queue};

/// Makes a big key of every type in the selected database, with ARGV[1] elements each.
const MAKE: &str = "
local n = tonumber(ARGV[1])
redis.call('SET', 'string', string.rep('0123456789abcdef', n * 8))
redis.call('SET', 'binary', string.rep(string.char(0, 255, 13, 10), n * 2))
for i = 1, n do
  redis.call('RPUSH', 'list', 'element ' .. i)
  redis.call('SADD', 'set', 'member ' .. i)
  redis.call('SADD', 'numbers', i * 3)
  redis.call('HSET', 'hash', 'field ' .. i, 'value ' .. i)
  redis.call('ZADD', 'zset', i / 7, 'member ' .. i)
  redis.call('XADD', 'stream', i .. '-1', 'field', 'value ' .. i, 'other', i)
end
redis.call('ZADD', 'zset', '-inf', 'low', 'inf', 'high', '1e300', 'far', '-0.1', 'near')
redis.call('HSET', 'hash', 'large', string.rep('x', 600000), 'empty', '')
redis.call('XGROUP', 'CREATE', 'stream', 'one', '0')
redis.call('XGROUP', 'CREATE', 'stream', 'two', '5-1')
redis.call('XREADGROUP', 'GROUP', 'two', 'idle', 'COUNT', 1, 'STREAMS', 'stream', '0')
redis.call('XREADGROUP', 'GROUP', 'one', 'alice', 'COUNT', 700, 'STREAMS', 'stream', '>')
redis.call('XREADGROUP', 'GROUP', 'one', 'bob', 'COUNT', 50, 'STREAMS', 'stream', '>')
redis.call('XCLAIM', 'stream', 'one', 'bob', 0, '3-1', 'RETRYCOUNT', 9)
redis.call('XDEL', 'stream', '1-1', '4-1', '701-1', '900-1')
redis.call('XADD', 'stream', '999999-0', 'last', '1')
redis.call('XDEL', 'stream', '999999-0')
return redis.status_reply('OK')";

fn make(server: &Redis, database: u32, elements: u32) {
    let mut client = server.client();
    assert_eq!(client.call(&["SELECT", &database.to_string()]), Value::ok());
    assert_eq!(client.call(&["EVAL", MAKE, "0", &elements.to_string()]), Value::ok());
}

/// Lowers the limits, so that keys soon count as big.
async fn with_low_limits(from: &[&Redis], to: &[&Redis]) -> Meta {
    let meta = meta_of(from, to).await;
    meta.set("migration_big_bytes", "64kb").await;
    meta
}

#[tokio::test(flavor = "multi_thread")]
async fn big_keys_of_every_type_are_equal_at_the_end() {
    let (from, to) = (redis(), redis());
    make(&from, 0, 5000);
    make(&from, 7, 1500);
    assert_eq!(from.client().run("PEXPIRE hash 3000000"), Value::Integer(1));
    let before = contents(&from);
    let meta = with_low_limits(&[&from], &[&to]).await;
    let _drive = meta.drive("");
    queue(&meta, 0, 1023, 2).await;
    at_rest(&meta).await;
    assert_eq!(difference(&before, &contents(&to)), [""; 0]);
    assert_eq!(contents(&from), Contents::new());
    let left = to.client().run("PTTL hash").integer();
    assert!(left > 2_000_000 && left <= 3_000_000, "{left}");
    assert_eq!(to.client().run("PTTL list"), Value::Integer(-1));
    let idle =
        |server: &Redis| server.client().run("XPENDING stream one 3-1 3-1 1").items()[0].clone();
    assert!(idle(&to).items()[2].integer() > 0, "when it was delivered is known");
}

#[tokio::test(flavor = "multi_thread")]
async fn times_to_live_of_fields_move_with_small_hashes_and_big_ones() {
    let (from, to) = (redis(), redis());
    if from.client().run("HPEXPIRE hash 1 FIELDS 1 field").error().is_some() {
        return codis_testbed::not_applicable("the server has no times to live of fields");
    }
    let fill = "for i = 1, tonumber(ARGV[1]) do redis.call('HSET', KEYS[1], i, 'value') end";
    for (key, elements) in [("small", "20"), ("big", "5000")] {
        assert!(from.client().call(&["EVAL", fill, "1", key, elements]).error().is_none());
        let expire = format!("HPEXPIREAT {key} 33000000000000 FIELDS 3 3 5 7");
        assert_eq!(from.client().run(&expire).items().len(), 3);
    }
    let ask = |server: &Redis, key: &str| {
        server.client().run(&format!("HPEXPIRETIME {key} FIELDS 5 3 4 5 7 gone"))
    };
    let before = ["small", "big"].map(|key| ask(&from, key));
    let meta = with_low_limits(&[&from], &[&to]).await;
    let _drive = meta.drive("");
    queue(&meta, 0, 1023, 2).await;
    at_rest(&meta).await;
    assert_eq!(["small", "big"].map(|key| ask(&to, key)), before);
    assert_eq!(before[0].items()[0], Value::Integer(33_000_000_000_000));
    assert_eq!(to.client().run("HLEN big"), Value::Integer(5000));
    assert_eq!(contents(&from), Contents::new());
}

/// Writes to large keys of every type, repeatedly; `{}` is a rising number.
const WRITES: [&str; 21] = [
    "HSET hash {} v",
    "HDEL hash 7 {}",
    "HINCRBY hash n 1",
    "SADD set {} x",
    "SPOP set",
    "ZADD zset {} new",
    "ZINCRBY zset -1 m7",
    "ZPOPMIN zset",
    "ZPOPMAX zset 2",
    "ZREMRANGEBYSCORE zset 100 101",
    "RPUSH list {} b",
    "LPUSH list {}",
    "LPOP list",
    "RPOP list",
    "LTRIM list 1 -2",
    "RPOPLPUSH list small",
    "APPEND string {}",
    "SETRANGE string 100000 {}",
    "SETBIT string 12345 1",
    "XADD stream * f {}",
    "XTRIM stream MAXLEN 4000",
];

// On one thread, so that keys are copied only between the writes, however busy the machine is.
#[tokio::test]
#[ignore = "runs in make test-full"]
async fn large_keys_are_kept_equal_while_they_are_written_to() {
    let (from, to) = (redis(), redis());
    let fill = "for i = 1, 30000 do
        redis.call('HSET', 'hash', i, 'value ' .. i)
        redis.call('SADD', 'set', 'member ' .. i)
        redis.call('ZADD', 'zset', i / 7, 'm' .. i)
        redis.call('RPUSH', 'list', 'element ' .. i)
        redis.call('XADD', 'stream', i .. '-1', 'f', i)
    end
    redis.call('SET', 'string', string.rep('0123456789', 100000))";
    assert!(from.client().call(&["EVAL", fill, "0"]).error().is_none());
    let meta = with_low_limits(&[&from], &[&to]).await;
    // The slots are handed over when the writer has stopped, because this test does not hold
    // clients back.
    meta.set("migration_interval", "1ms").await;
    let drive = meta.drive("");
    queue(&meta, 0, 1023, 2).await;
    let mut client = from.client();
    let mut number = 0;
    until("copies are under way", async || to.client().run("DBSIZE").integer() >= 6).await;
    for _ in 0..200 {
        for line in WRITES {
            number += 1;
            let answer = client.run(&line.replace("{}", &number.to_string()));
            assert!(answer.error().is_none(), "{line}: {answer:?}");
        }
        sleep(Duration::from_micros(200)).await;
        assert!(meta.state().await.slots.iter().all(|slot| slot.group == 1), "it was too fast");
    }
    // The keys stay there while they are read.
    meta.set("migration_interval", "1s").await;
    let before = contents(&from);
    meta.set("migration_interval", "0").await;
    at_rest(&meta).await;
    drop(drive);
    assert_eq!(difference(&before, &contents(&to)), [""; 0]);
    assert_eq!(contents(&from), Contents::new());
}

fn received_bytes(server: &Redis) -> u64 {
    let stats = server.client().run("INFO stats").text();
    let received = stats.lines().find_map(|line| line.strip_prefix("total_net_input_bytes:"));
    received.expect("a field").trim().parse().expect("a number")
}

// On one thread, so that all writes come while the source is being scanned.
#[tokio::test]
async fn a_large_key_that_is_written_to_before_the_scan_finds_it_is_copied_once() {
    let (from, to) = (redis(), redis());
    let fill = "for i = 1, 2000 do redis.call('SET', 'small' .. i, i) end
    for i = 1, 20 do redis.call('SETRANGE', 'large' .. i, 999999, 'x') end";
    assert!(from.client().call(&["EVAL", fill, "0"]).error().is_none());
    let meta = with_low_limits(&[&from], &[&to]).await;
    meta.set("migration_async_numkeys", "16").await;
    meta.set("migration_interval", "1ms").await;
    let _drive = meta.drive("");
    queue(&meta, 0, 1023, 2).await;
    until("copies are under way", async || to.client().run("DBSIZE").integer() >= 10).await;
    for number in 1..=20 {
        assert!(from.client().run(&format!("SETRANGE large{number} 7 new")).error().is_none());
    }
    let before = contents(&from);
    at_rest(&meta).await;
    let received = received_bytes(&to);
    assert!((20_000_000..21_000_000).contains(&received), "{received} bytes");
    assert_eq!(difference(&before, &contents(&to)), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_move_makes_no_snapshot_and_does_not_copy_a_hash_again_for_each_write() {
    let (from, to) = (redis(), redis());
    let hash = "for i = 1, 5000 do redis.call('HSET', 'hash', i, redis.sha1hex(i)) end";
    assert!(from.client().call(&["EVAL", hash, "0"]).error().is_none());
    super::moves_fixture::fill(&from, 0, 20_000);
    let meta = meta_of(&[&from], &[&to]).await;
    meta.set("migration_async_numkeys", "2").await;
    meta.set("migration_interval", "5ms").await;
    let _drive = meta.drive("");
    queue(&meta, 0, 1023, 2).await;
    let mut client = from.client();
    until("copies are under way", async || to.client().run("DBSIZE").integer() >= 20).await;
    let before = received_bytes(&to);
    for count in 1..=30 {
        client.run("HINCRBY hash count 1");
        let is_copied =
            async || to.client().run("HGET hash count") == Value::bulk(count.to_string());
        until("the write is copied", is_copied).await;
    }
    // The hash has 220 KB, and the other keys have less than 3 MB together.
    let received = received_bytes(&to) - before;
    assert!(received < 4_000_000, "{received} bytes");
    meta.set("migration_async_numkeys", "500").await;
    meta.set("migration_interval", "0").await;
    at_rest(&meta).await;
    assert_eq!(to.client().run("HLEN hash"), Value::Integer(5001));
    let dumps = calls(&from, "dump");
    assert!(dumps >= 20_000, "{dumps} keys were read one by one");
}

fn calls(server: &Redis, command: &str) -> u32 {
    let stats = server.client().run("INFO commandstats").text();
    let rest = stats.split(&format!("cmdstat_{command}:calls=")).nth(1);
    rest.and_then(|rest| rest.split(',').next()?.parse().ok()).unwrap_or(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn pieces_of_several_keys_share_a_round_trip() {
    let (from, to) = (redis(), redis());
    let hashes = "for key = 1, 64 do for i = 1, 50 do \
                  redis.call('HSET', key, i, redis.sha1hex(key .. ':' .. i)) end end";
    assert!(from.client().call(&["EVAL", hashes, "0"]).error().is_none());
    let before = contents(&from);
    let meta = meta_of(&[&from], &[&to]).await;
    meta.set("migration_big_bytes", "1kb").await;
    let _drive = meta.drive("");
    queue(&meta, 0, 1023, 2).await;
    at_rest(&meta).await;
    assert_eq!(difference(&before, &contents(&to)), [""; 0]);
    assert!(calls(&from, "hscan") >= 64, "the keys were not copied in pieces");
    let round_trips = calls(&from, "exec");
    assert!(round_trips <= 16, "{round_trips} round trips");
}
