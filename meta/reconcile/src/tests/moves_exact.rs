//! A move keeps what a server knows about a key beside its value.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};

use codis_testbed::{Redis, RedisOptions, Value, release_for};

use super::contents::{contents, difference};
use super::fixture::{Meta, redis, replicate, until};
use super::moves_fixture::{at_rest, fill, meta_of, queue, run_all};
use crate::Operations;

fn calls(server: &Redis, command: &str) -> bool {
    server.client().run("INFO commandstats").text().contains(&format!("cmdstat_{command}:"))
}

fn eval(server: &Redis, script: &str) {
    let answer = server.client().call(&["EVAL", script, "0"]);
    assert!(answer.error().is_none(), "{answer:?}");
}

/// Moves keys of each size with this usage, which only the source's master knows. Returns the usage
/// of each at the target.
async fn usage_after_a_move(policy: &str, snapshot: &str, (what, number): (&str, u32)) -> Vec<i64> {
    let (from, replica, to) = (redis(), redis(), redis());
    replicate(&replica, &from);
    let policy = format!("CONFIG SET maxmemory-policy {policy}");
    for server in [&from, &replica, &to] {
        run_all(server, &[&policy, "CONFIG SET lfu-decay-time 0"]);
    }
    let keys = ["string", "set", "long", "hash"];
    // A snapshot that has to wait for another fork is compressed. The hash must be large even then.
    let script = format!(
        "redis.replicate_commands()
        redis.call('SET', 'string', 'value') redis.call('SADD', 'set', 'member')
        redis.call('SETRANGE', 'long', 100000, 'x')
        for i = 1, 3000 do redis.call('HSET', 'hash', i, redis.sha1hex(i) .. redis.sha1hex(-i)) end
        redis.set_repl(redis.REPL_NONE)
        for _, key in ipairs(redis.call('KEYS', '*')) do
          redis.call('RESTORE', key, 0, redis.call('DUMP', key), 'REPLACE', '{what}', {number})
        end"
    );
    eval(&from, &script);
    let meta = meta_of(&[&from, &replica], &[&to]).await;
    meta.set("migration_big_bytes", "64kb").await;
    meta.set("migration_snapshot", snapshot).await;
    // A copy starts again when the leader learns these, and then finds keys that it has read.
    let _drive = meta.drive("");
    meta.until("the masters are known", async || {
        let groups = meta.state().await.groups;
        groups[&1].guarded && groups.values().all(|it| !it.servers[0].run_id.is_empty())
    })
    .await;
    queue(&meta, 0, 1023, 2).await;
    at_rest(&meta).await;
    let usage = keys.map(|key| to.client().call(&["OBJECT", what, key]).integer());
    assert_eq!(to.client().run("HLEN hash"), Value::Integer(3000));
    assert!(calls(&from, "hscan"), "the hash is copied in pieces");
    usage.to_vec()
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_keep_their_idle_time() {
    let is_kept = |idle: &i64| (50_000..51_000).contains(idle);
    for snapshot in ["never", "always"] {
        let idle = usage_after_a_move("allkeys-lru", snapshot, ("IDLETIME", 50_000)).await;
        assert!(idle.iter().all(is_kept), "{snapshot}: {idle:?}");
    }
    let idle = usage_after_a_move("noeviction", "never", ("IDLETIME", 50_000)).await;
    assert!(idle[..2].iter().all(is_kept), "{idle:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_keep_their_frequency() {
    for snapshot in ["never", "always"] {
        let frequencies = usage_after_a_move("allkeys-lfu", snapshot, ("FREQ", 77)).await;
        assert_eq!(frequencies, [77; 4], "{snapshot}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_usage_of_a_large_key_causes_no_error_at_a_replica_of_redis_6() {
    let Some(program) = release_for("usage of large keys", "redis-6.2") else { return };
    let [from, to, replica] = [(); 3].map(|()| {
        let args = ["--maxmemory", "1gb", "--maxmemory-policy", "allkeys-lfu"];
        let (program, args) = (Some(program.clone()), args.map(str::to_owned).into());
        Redis::start_with(RedisOptions { program, args, ..RedisOptions::default() })
    });
    replicate(&replica, &to);
    eval(&from, "for i = 1, 3000 do redis.call('HSET', 'hash', i, redis.sha1hex(i)) end");
    let meta = meta_of(&[&from], &[&to, &replica]).await;
    meta.set("migration_big_bytes", "64kb").await;
    let _drive = meta.drive("");
    queue(&meta, 0, 1023, 2).await;
    meta.until("they move", async || meta.state().await.slots[1023].group == 2).await;
    assert!(calls(&from, "hscan"), "the hash is copied in pieces");
    let stats = replica.client().run("INFO stats").text();
    assert!(stats.contains("unexpected_error_replies:0\r"), "{stats}");
}

/// A stream with deleted entries, entries with other fields, and groups with pending entries.
const STREAM: &str = "
for i = 1, 3000 do redis.call('XADD', 's', i .. '-' .. 9 - i % 7, 'f', i, 'g', 'value ' .. i) end
redis.call('XADD', 's', '4000-0', 'other', '007')
redis.call('XADD', 's', '18446744073709551610-5', 'f', '-1', 'g', '')
redis.call('XTRIM', 's', 'MAXLEN', 2950)
redis.call('XGROUP', 'CREATE', 's', 'one', '0')
redis.call('XGROUP', 'CREATE', 's', 'two', '$')";

/// Reads, in ways that masters do not replicate exactly.
const READS: [&str; 3] = [
    "XREADGROUP GROUP one alice COUNT 20 STREAMS s >",
    "XREADGROUP GROUP one alice COUNT 5 STREAMS s 0",
    "XREADGROUP GROUP two bob STREAMS s >",
];

/// Everything that XINFO tells about the stream, except for the layout of its nodes.
fn stream(server: &Redis) -> Vec<Value> {
    let all = server.client().run("XINFO STREAM s FULL COUNT 0");
    let pairs = all.items().chunks(2).filter(|pair| !pair[0].text().starts_with("radix-tree"));
    pairs.flatten().cloned().collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_keeps_its_counters_and_times_though_a_replica_makes_the_snapshot() {
    let (from, replica, to) = (redis(), redis(), redis());
    replicate(&replica, &from);
    eval(&from, STREAM);
    run_all(&from, &READS);
    let before = stream(&from);
    let meta = meta_of(&[&from, &replica], &[&to]).await;
    meta.set("migration_snapshot", "always").await;
    queue(&meta, 0, 1023, 2).await;
    let _drive = meta.drive("");
    at_rest(&meta).await;
    assert!(calls(&replica, "psync"));
    assert!(stream(&to) == before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_stream_reaches_a_target_with_a_replica_in_parts_and_is_the_same() {
    let (from, to, replica) = (redis(), redis(), redis());
    replicate(&replica, &to);
    eval(&from, STREAM);
    run_all(&from, &READS);
    run_all(&from, &["XDEL s 54-4 700-9 18446744073709551610-5"]);
    let Value::Bulk(dump) = from.client().run("DUMP s") else { panic!("it is there") };
    let before = stream(&from);
    let meta = meta_of(&[&from], &[&to, &replica]).await;
    meta.set("migration_big_bytes", "10kb").await;
    queue(&meta, 0, 1023, 2).await;
    let _drive = meta.drive("");
    at_rest(&meta).await;
    assert!(stream(&to) == before && stream(&replica) == before);
    assert_eq!(calls(&to, "xadd"), dump[0] <= 21, "later encodings are copied whole");
}

// On one thread, so that the move cannot end before the reads have run.
#[tokio::test]
async fn a_large_stream_keeps_the_counters_of_groups_that_read_during_the_move() {
    let (from, to) = (redis(), redis());
    eval(&from, STREAM);
    let meta = meta_of(&[&from], &[&to]).await;
    meta.set("migration_big_bytes", "10kb").await;
    meta.set("migration_async_numkeys", "1").await;
    meta.set("migration_interval", "20ms").await;
    queue(&meta, 0, 1023, 2).await;
    // These keys are found after the stream.
    fill(&from, 1, 100);
    let _drive = meta.drive("");
    until("it is copied", async || to.client().run("EXISTS s").integer() == 1).await;
    run_all(&from, &[READS[0], READS[0], "XACK s one 54-4"]);
    let before = contents(&from);
    meta.set("migration_interval", "0").await;
    at_rest(&meta).await;
    assert_eq!(difference(&before, &contents(&to)), [""; 0]);
    assert!(calls(&to, "xclaim"), "the reads were repeated");
}

/// Passes bytes on. In INFO, it raises each version to 9.9.
fn pass_on(mut from: TcpStream, mut to: TcpStream) {
    const NAME: &[u8] = b"_version:";
    let mut buffer = vec![0; 1 << 16];
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        let bytes = &mut buffer[..length];
        for at in NAME.len()..length.saturating_sub(2) {
            if bytes[..at].ends_with(NAME) && bytes[at + 1] == b'.' {
                bytes[at..at + 3].copy_from_slice(b"9.9");
            }
        }
        if to.write_all(bytes).is_err() {
            break;
        }
    }
    let _ = to.shutdown(Shutdown::Both);
}

/// An address at which a server seems to be of a release that this code does not know.
fn as_future_release(server: &Redis) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let (own, upstream) = (listener.local_addr().expect("it is bound"), server.address());
    std::thread::spawn(move || -> std::io::Result<()> {
        loop {
            let (near, far) = (listener.accept()?.0, TcpStream::connect(&upstream)?);
            near.set_nodelay(true).and(far.set_nodelay(true))?;
            for (from, to) in [(near.try_clone()?, far.try_clone()?), (far, near)] {
                std::thread::spawn(move || pass_on(from, to));
            }
        }
    });
    own.to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn large_keys_of_an_unknown_release_are_copied_whole() {
    let (from, to) = (redis(), redis());
    let script = "for i = 1, 3000 do redis.call('SADD', 'set', 'member ' .. i)
        redis.call('HSET', 'hash', i, i) redis.call('ZADD', 'zset', i, i)
        redis.call('RPUSH', 'list', 'element ' .. i)
        redis.call('APPEND', 'text', 'more ' .. i) end";
    eval(&from, script);
    let before = contents(&from);
    let meta = Meta::with_group(&[&as_future_release(&from)]).await;
    meta.group(2, &[&to.address()]).await;
    meta.set("migration_parallel_slots", "1024").await;
    meta.set("migration_big_bytes", "10kb").await;
    queue(&meta, 0, 1023, 2).await;
    let drive = meta.drive("");
    at_rest(&meta).await;
    assert_eq!(difference(&before, &contents(&to)), [""; 0]);
    assert_eq!(drive.moves().keys_moved, 5, "each is copied whole, once");
    assert!(!["sscan", "hscan", "zscan", "getrange"].iter().any(|name| calls(&from, name)));
}
