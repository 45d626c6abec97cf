//! Moves between real servers.

use std::time::Duration;

use codis_conventions::reserved::{COPY_KEY, FENCE_KEY, MARK_KEY, MOVER_KEY, WAIT_KEY};
use codis_proto::meta::v1 as pb;
use codis_state::identity;
use codis_testbed::{Redis, RedisOptions, Relay, Value, sized};
use pb::command::Change;
use tokio::time::sleep;

use super::contents::{Contents, contents, count};
use super::fixture::{Meta, number_at, redis, replicate, until};
use super::moves_fixture::{advance, at_rest, failure, fill, is_copying, meta_of, queue, run_all};
use crate::Operations;
use crate::redis::servers::RedisServers;
use crate::server::Servers;

const SOME_OF_EACH: [&str; 16] = [
    "SET string value",
    "SET number 12",
    "SETBIT bits 1000 1",
    "RPUSH list a b c",
    "SADD set 1 2 3",
    "SADD words x y z",
    "HSET hash f 1 g 2",
    "ZADD zset 1.1 a -inf b inf c 0.1 d",
    "XADD stream 1-1 f v",
    "XADD stream 2-0 f v g w",
    "XGROUP CREATE stream group 0",
    "XREADGROUP GROUP group one COUNT 1 STREAMS stream >",
    "SELECT 3",
    "SET string another",
    "SELECT 15",
    "HSET hash f 3",
];

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_key_moves_with_its_database_and_its_time_to_live() {
    let (from, to) = (redis(), redis());
    run_all(&from, &SOME_OF_EACH);
    let mut client = from.client();
    for key in [&b""[..], b"a b", b"\r\n\x00\xff", &[b'x'; 100_000]] {
        assert_eq!(client.call(&[b"SET", key, b"binary"]), Value::ok());
    }
    assert_eq!(client.run("PEXPIRE string 3000000"), Value::Integer(1));
    assert_eq!(client.run("PEXPIRE hash 1"), Value::Integer(1));
    sleep(Duration::from_millis(5)).await;
    fill(&from, 5, 5000);
    let before = contents(&from);
    let meta = meta_of(&[&from], &[&to]).await;
    queue(&meta, 0, 1023, 2).await;
    let drive = meta.drive("");
    at_rest(&meta).await;
    assert_eq!(contents(&to), before);
    assert_eq!(contents(&from), Contents::new());
    let left = to.client().run("PTTL string").integer();
    assert!(left > 2_000_000 && left <= 3_000_000, "{left}");
    assert_eq!(to.client().run("PTTL number"), Value::Integer(-1));
    let state = meta.state().await;
    assert!(state.slots.iter().all(|slot| slot.group == 2 && slot.swept_at == [1]));
    until("the source is left", async || drive.moves().sources.is_empty()).await;
    let figures = drive.moves();
    assert_eq!((figures.keys_moved, figures.slots_done), (before.len() as u64, 1024));
    // Counted as dumped, which is compressed.
    assert!(figures.bytes_moved > 100_000, "{figures:?}");
}

/// Two servers, after these slots with some of 3000 keys have moved from the first to the second.
async fn after_a_move(beg: u32, end: u32) -> (Redis, Redis) {
    let (from, to) = (redis(), redis());
    fill(&from, 0, 3000);
    let meta = meta_of(&[&from], &[&to]).await;
    queue(&meta, beg, end, 2).await;
    let _drive = meta.drive("");
    at_rest(&meta).await;
    (from, to)
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_keys_of_the_slots_that_move_leave() {
    let (from, to) = after_a_move(100, 299).await;
    let moves = |key: &(u32, Vec<u8>)| (100..300).contains(&(crc32fast::hash(&key.1) % 1024));
    let (left, moved) = (contents(&from), contents(&to));
    assert!(!left.is_empty() && !left.keys().any(moves));
    assert!(!moved.is_empty() && moved.keys().all(moves));
    assert_eq!(left.len() + moved.len(), 3000);
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_written_since_the_sweep_survive_the_return_of_their_slots() {
    let (from, to) = (redis(), redis());
    fill(&from, 0, 300);
    let meta = meta_of(&[&from], &[&to]).await;
    let _drive = meta.drive("");
    queue(&meta, 0, 1023, 2).await;
    at_rest(&meta).await;
    run_all(&from, &["SET key:1 other", "SELECT 3", "SET new 1 EX 9000"]);
    queue(&meta, 0, 1023, 1).await;
    meta.until("the others have moved", async || {
        meta.state().await.slots.iter().filter(|slot| slot.action.is_some()).count() == 1
    })
    .await;
    let why = failure(&meta, crc32fast::hash(b"key:1") as usize % 1024).await;
    assert!(why.contains("on their owner") && why.contains("\"key:1\" (db 0)."), "{why}");
    run_all(&to, &["DEL key:1"]);
    at_rest(&meta).await;
    let replies = from.client().pipeline(&["GET key:1", "SELECT 3", "TTL new"]);
    assert!(replies[0] == Value::bulk("other") && replies[2].integer() > 8000, "{replies:?}");
    assert_eq!((contents(&from).len(), contents(&to)), (301, Contents::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_keys_on_the_target_are_not_touched_and_block_only_their_slots() {
    let (from, to) = (redis(), redis());
    run_all(&from, &["SET mine 1", "SET another 2"]);
    run_all(&to, &["SET mine theirs"]);
    let meta = meta_of(&[&from], &[&to]).await;
    queue(&meta, 0, 1023, 2).await;
    let _drive = meta.drive("");
    let slot = crc32fast::hash(b"mine") as usize % 1024;
    meta.until("the others have moved", async || {
        meta.state().await.slots.iter().filter(|slot| slot.action.is_some()).count() == 1
    })
    .await;
    let why = failure(&meta, slot).await;
    let named = [to.address(), "has 1 keys".into(), "\"mine\"".into(), "save them".into()];
    assert!(named.iter().all(|part| why.contains(part)), "{why}");
    assert_eq!(to.client().run("GET mine"), Value::bulk("theirs"));
    run_all(&to, &["UNLINK mine"]);
    at_rest(&meta).await;
    assert_eq!(to.client().run("GET mine"), Value::bulk("1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_connections_do_not_stop_a_move() {
    let (from, to) = (redis(), redis());
    fill(&from, 0, sized(8_000, 20_000));
    let before = contents(&from);
    let meta = meta_of(&[&from], &[&to]).await;
    meta.set("migration_async_numkeys", "20").await;
    queue(&meta, 0, 1023, 2).await;
    let drive = meta.drive("");
    for round in 1..=sized(1, 3) {
        until("it moves", async || drive.moves().keys_moved > round * 1000).await;
        run_all(&from, &["CLIENT KILL TYPE normal", "CLIENT KILL TYPE replica"]);
        run_all(&to, &["CLIENT KILL TYPE normal"]);
    }
    at_rest(&meta).await;
    assert_eq!(contents(&to), before);
    assert_eq!(contents(&from), Contents::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mover_kills_movers_of_older_terms_and_yields_to_newer_ones() {
    let (from, to) = (redis(), redis());
    let meta = meta_of(&[&from], &[&to]).await;
    let named = |name: &str| {
        let mut client = from.client();
        assert_eq!(client.call(&["CLIENT", "SETNAME", name]), Value::ok());
        client
    };
    let term = meta.node.standing().borrow().term;
    let (mut older, mut newer) =
        (named("codis-mover:0"), named(&format!("codis-mover:{}", term + 1)));
    queue(&meta, 0, 1, 2).await;
    let drive = meta.drive("");
    at_rest(&meta).await;
    assert!(older.is_closed());
    assert!(newer.run("PING").error().is_none());
    assert_eq!((number_at(&from, MOVER_KEY), number_at(&to, MOVER_KEY)), (term, term));
    drop(drive);
    // A newer leader has been there.
    let servers = RedisServers::new(String::new());
    servers.keep_movers_off(&from.address(), 1_000_000).await.expect("it answers");
    queue(&meta, 2, 2, 2).await;
    let _drive = meta.drive("");
    until("it is told", async || failure(&meta, 2).await.contains("term 1000000")).await;
    assert_eq!(number_at(&from, MOVER_KEY), 1_000_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_script_that_writes_reserved_keys_stops_no_move() {
    let (from, to) = (redis(), redis());
    fill(&from, 0, 100);
    let meta = meta_of(&[&from], &[&to]).await;
    for server in [&from, &to] {
        for key in [MOVER_KEY, COPY_KEY, MARK_KEY, WAIT_KEY] {
            assert_eq!(server.client().call(&["SET", key, "1e15"]), Value::ok());
        }
    }
    // A count of keys from group 1 that is no number.
    to.client().call(&["DEL", COPY_KEY]);
    assert_eq!(to.client().call(&["HSET", COPY_KEY, "1", "x"]), Value::Integer(1));
    queue(&meta, 0, 1023, 2).await;
    let _drive = meta.drive("");
    at_rest(&meta).await;
    assert_eq!(contents(&from).len(), 0);
    assert_eq!(contents(&to).len(), 100);
}

// On one thread, so that the move cannot end while the test is stalled.
#[tokio::test]
async fn another_leader_continues_a_move() {
    let (from, to) = (redis(), redis());
    fill(&from, 0, sized(8_000, 20_000));
    let before = contents(&from);
    let meta = meta_of(&[&from], &[&to]).await;
    meta.set("migration_async_numkeys", "20").await;
    queue(&meta, 0, 1023, 2).await;
    for round in 1..=3 {
        let drive = meta.drive("");
        until("it moves", async || drive.moves().keys_moved > round * 500).await;
        drop(drive);
    }
    let _drive = meta.drive("");
    at_rest(&meta).await;
    assert_eq!(contents(&to), before);
    assert_eq!(contents(&from), Contents::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn moves_stop_while_they_are_paused() {
    let (from, to) = (redis(), redis());
    fill(&from, 0, sized(8_000, 20_000));
    let meta = meta_of(&[&from], &[&to]).await;
    meta.set("migration_async_numkeys", "20").await;
    // The copy must not end before it is paused.
    meta.set("migration_interval", "30ms").await;
    queue(&meta, 0, 511, 2).await;
    let drive = meta.drive("");
    until("it moves", async || drive.moves().keys_moved > 100).await;
    meta.set("migration_disabled", "true").await;
    let doing = async || {
        let sources = drive.moves().sources;
        sources.first().is_some_and(|source| source.doing == "paused")
    };
    until("it is paused", doing).await;
    // Not `DBSIZE`: the leader writes keys of its own at any time.
    let left = count(&from);
    queue(&meta, 512, 1023, 2).await;
    sleep(Duration::from_millis(300)).await;
    assert_eq!(count(&from), left);
    assert!(is_copying(&meta, 0).await && !is_copying(&meta, 600).await);
    meta.set("migration_interval", "0s").await;
    meta.set("migration_disabled", "false").await;
    at_rest(&meta).await;
    assert_eq!(contents(&from), Contents::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn with_a_replica_keys_leave_once_the_replica_has_them() {
    let (from, to, replica) = (redis(), redis(), redis());
    fill(&from, 0, 2000);
    let before = contents(&from);
    replicate(&replica, &to);
    let meta = meta_of(&[&from], &[&to, &replica]).await;
    queue(&meta, 0, 1023, 2).await;
    // Connected, but silent.
    replica.process().freeze();
    let _drive = meta.drive("");
    let slot = crc32fast::hash(b"key:1") as usize % 1024;
    until("it is told", async || failure(&meta, slot).await.contains("replica")).await;
    assert_eq!(contents(&from), before, "nothing has left");
    replica.process().thaw();
    at_rest(&meta).await;
    assert_eq!(contents(&from), Contents::new());
    codis_testbed::converges("the replica has all", || contents(&replica) == before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_to_a_target_whose_replica_is_gone_waits_until_the_replica_is_removed() {
    let (from, to, mut replica) = (redis(), redis(), redis());
    fill(&from, 0, 2000);
    let before = contents(&from);
    replicate(&replica, &to);
    let meta = meta_of(&[&from], &[&to, &replica]).await;
    let _drive = meta.drive("");
    until("it is seen", async || meta.state().await.groups[&2].servers[1].has_followed).await;
    replica.kill();
    queue(&meta, 0, 1023, 2).await;
    until("it is told", async || failure(&meta, 0).await.contains("no replica online")).await;
    assert!(meta.state().await.slots.iter().all(|slot| slot.group == 1));
    let remove = pb::ServerRemove { group: 2, address: replica.address() };
    meta.ok(Change::ServerRemove(remove)).await;
    at_rest(&meta).await;
    assert_eq!((contents(&from), contents(&to)), (Contents::new(), before));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_stops_before_its_target_is_full_and_resumes_when_that_has_room() {
    let args = ["--maxmemory", "3mb", "--maxmemory-policy", "noeviction"].map(str::to_owned);
    let to = Redis::start_with(RedisOptions { args: args.to_vec(), ..RedisOptions::default() });
    let from = redis();
    fill(&from, 0, 20_000);
    let before = contents(&from);
    let meta = meta_of(&[&from], &[&to]).await;
    queue(&meta, 0, 1023, 2).await;
    let _drive = meta.drive("");
    let full = async |slot: &pb::Slot| {
        slot.action.as_ref().is_some_and(|action| action.failure.contains("OOM"))
    };
    until("it is told", async || {
        for slot in &meta.state().await.slots {
            if full(slot).await {
                return true;
            }
        }
        false
    })
    .await;
    until("its memory is free again", async || count(&to) == 0).await;
    let errors = to.client().run("INFO errorstats").text();
    assert!(!errors.contains("OOM"), "no client can have been refused: {errors}");
    run_all(&to, &["CONFIG SET maxmemory 0"]);
    at_rest(&meta).await;
    assert_eq!((contents(&from), contents(&to)), (Contents::new(), before));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_string_that_its_target_refuses_delays_no_other_target() {
    let (from, full, to) = (redis(), redis(), redis());
    fill(&from, 0, 300);
    run_all(&from, &["SETRANGE large 200000 x"]);
    run_all(&full, &["CONFIG SET maxmemory-policy noeviction", "CONFIG SET maxmemory 1"]);
    let meta = meta_of(&[&from], &[&full]).await;
    meta.group(3, &[&to.address()]).await;
    meta.set("migration_big_bytes", "64kb").await;
    // No other key is in this slot.
    let slot = crc32fast::hash(b"large") % 1024;
    queue(&meta, slot, slot, 2).await;
    queue(&meta, 0, slot - 1, 3).await;
    queue(&meta, slot + 1, 1023, 3).await;
    let _drive = meta.drive("");
    let moved = |state: &pb::State| state.slots.iter().filter(|one| one.group == 3).count();
    until("the others move", async || moved(&meta.state().await) == 1023).await;
    until("it is told", async || failure(&meta, slot as usize).await.contains("OOM")).await;
    run_all(&full, &["CONFIG SET maxmemory 0"]);
    at_rest(&meta).await;
    assert_eq!(full.client().run("STRLEN large"), Value::Integer(200_001));
}

#[tokio::test(flavor = "multi_thread")]
async fn old_copies_are_removed_in_small_portions() {
    // The slot that stays has clients.
    let (from, _to) = after_a_move(1, 1023).await;
    let stats = from.client().run("INFO commandstats").text();
    let calls = stats.lines().find_map(|line| line.strip_prefix("cmdstat_unlink:calls="));
    let calls = calls.and_then(|line| line.split(',').next()?.parse::<u32>().ok());
    assert!(calls.is_some_and(|calls| calls > 25), "{stats}");
}

#[tokio::test(flavor = "multi_thread")]
async fn slots_leave_a_source_that_is_full() {
    let (from, to) = (redis(), redis());
    fill(&from, 3, 3000);
    let large = "for i = 1, 3000 do redis.call('HSET', 'large', 'field ' .. i, i) end";
    assert!(from.client().call(&["EVAL", large, "0"]).error().is_none());
    run_all(&from, &["CONFIG SET maxmemory-policy noeviction", "CONFIG SET maxmemory 1"]);
    let before = contents(&from);
    assert!(from.client().run("SET more value").error().is_some_and(|why| why.contains("OOM")));
    let meta = meta_of(&[&from], &[&to]).await;
    meta.set("migration_big_bytes", "10kb").await;
    queue(&meta, 0, 1023, 2).await;
    let _drive = meta.drive("");
    at_rest(&meta).await;
    assert_eq!(contents(&to), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_that_does_not_reach_a_barrier_is_shut_out_of_the_servers_concerned() {
    let (from, mut other) = (redis(), redis());
    let to = redis();
    let meta = meta_of(&[&from], &[&to]).await;
    meta.group(3, &[&other.address()]).await;
    meta.set("barrier_deadline", "200ms").await;
    meta.register("silent").await;
    // The slot does not concern this server.
    other.kill();
    queue(&meta, 7, 7, 2).await;
    let drive = meta.drive("");
    at_rest(&meta).await;
    assert_eq!(meta.state().await.slots[7].group, 2);
    assert!(number_at(&from, FENCE_KEY) > 0 && number_at(&to, FENCE_KEY) > 0);
    assert!(drive.moves().slowest_barrier_us > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_is_weighed_by_slot() {
    let server = redis();
    fill(&server, 0, 1000);
    fill(&server, 2, 1000);
    let meta = Meta::start().await;
    let weights = meta.drive("").weigh(&server.address(), u64::MAX).await.expect("it answers");
    assert_eq!(weights.len(), 1024);
    assert_eq!(weights.iter().map(|weight| weight.keys).sum::<u64>(), 2000);
    let slot = crc32fast::hash(b"key:1") as usize % 1024;
    assert!(weights[slot].keys >= 2 && weights[slot].bytes > 200);
    let silent = meta.drive("").weigh("127.0.0.1:1", 1).await.expect_err("nobody is there");
    assert!(silent.to_string().contains("127.0.0.1:1"), "{silent}");
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_with_a_password_move_keys() {
    let (from, to) = (Redis::start_with_password("pw"), Redis::start_with_password("pw"));
    fill(&from, 0, 100);
    let before = contents(&from);
    let meta = meta_of(&[&from], &[&to]).await;
    queue(&meta, 0, 1023, 2).await;
    let _drive = meta.drive("pw");
    at_rest(&meta).await;
    assert_eq!((contents(&from), contents(&to)), (Contents::new(), before));
}

#[tokio::test(flavor = "multi_thread")]
async fn slots_take_along_the_functions_that_their_new_server_lacks() {
    let (from, to) = (redis(), redis());
    let load = |server: &Redis, library: &str, answer: &str| {
        let code = format!(
            "#!lua name={library}\nredis.register_function{{function_name='{library}_f', \
             callback=function() return '{answer}' end, flags={{'no-writes'}}}}"
        );
        server.client().call(&["FUNCTION", "LOAD", &code])
    };
    if load(&from, "one", "source").error().is_some() {
        return codis_testbed::not_applicable("the server has no functions");
    }
    load(&from, "two", "source");
    load(&to, "two", "target");
    fill(&from, 0, 100);
    let meta = meta_of(&[&from], &[&to]).await;
    queue(&meta, 0, 1023, 2).await;
    let _drive = meta.drive("");
    at_rest(&meta).await;
    // The target had no slots, so clients' changes of functions did not reach it.
    for function in ["one_f", "two_f"] {
        assert_eq!(to.client().call(&["FCALL", function, "0"]), Value::bulk("source"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_restore_slots_move_whatever_earlier_leaders_have_left() {
    let (from, to) = (redis(), redis());
    fill(&from, 0, 100);
    let backup = meta_of(&[&from], &[&to]).await.state().await;
    for server in [&from, &to] {
        // A newer term than that of the new group.
        let servers = RedisServers::new(String::new());
        servers.keep_movers_off(&server.address(), 4000).await.expect("it answers");
    }
    let meta = Meta::start().await;
    let _drive = meta.drive("");
    meta.ok(Change::StateRestore(pb::StateRestore { backup: Some(backup), check: None })).await;
    queue(&meta, 0, 1023, 2).await;
    at_rest(&meta).await;
    assert_eq!(contents(&from).len(), 0);
    assert!(number_at(&to, MOVER_KEY) > 4000);
}

/// The commands of a client during a move: some of each kind, repeatedly.
const WRITES: [&str; 14] = [
    "INCR counter",
    "APPEND text x",
    "RPUSH list a b",
    "LPOP list",
    "LPUSH other c",
    "RPOPLPUSH list other",
    "SADD set 1 2 3",
    "SPOP set",
    "HINCRBY hash f 1",
    "HDEL hash g",
    "ZINCRBY zset 1.5 m",
    "SET short-lived 1 PX 5",
    "RENAME other list",
    "XADD stream * f v",
];

#[tokio::test(flavor = "multi_thread")]
async fn writes_made_while_slots_move_are_moved_too() {
    let (from, to) = (redis(), redis());
    fill(&from, 0, sized(8_000, 20_000));
    let meta = meta_of(&[&from], &[&to]).await;
    meta.set("migration_async_numkeys", "20").await;
    // The copy must not end before the writes do.
    meta.set("migration_interval", "10ms").await;
    let drive = meta.drive("");
    queue(&meta, 0, 1023, 2).await;
    until("it moves", async || drive.moves().keys_moved > 100).await;
    // This test does not hold clients back, so they must stop before the slots are handed over.
    meta.set("migration_disabled", "true").await;
    meta.set("migration_disabled", "false").await;
    until("much is written", async || {
        let mut client = from.client();
        WRITES.iter().for_each(|line| drop(client.run(line)));
        drive.moves().keys_moved > 2_000
    })
    .await;
    // Wait until short-lived keys have expired, so that the rest can be compared.
    meta.set("migration_interval", "1s").await;
    sleep(Duration::from_millis(50)).await;
    let before = contents(&from);
    meta.set("migration_interval", "0s").await;
    at_rest(&meta).await;
    assert_eq!(contents(&to), before);
    assert_eq!(contents(&from), Contents::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_to_a_target_that_dies_for_good_is_abandoned() {
    let (from, mut gone, other) = (redis(), redis(), redis());
    fill(&from, 0, 5000);
    let before = contents(&from);
    let meta = meta_of(&[&from], &[&gone]).await;
    meta.group(3, &[&other.address()]).await;
    meta.set("migration_timeout", "1s").await;
    meta.set("migration_async_numkeys", "10").await;
    meta.set("migration_interval", "10ms").await;
    queue(&meta, 0, 511, 2).await;
    queue(&meta, 512, 1023, 3).await;
    let _drive = meta.drive("");
    meta.until("keys are copied", async || is_copying(&meta, 7).await).await;
    gone.kill();
    meta.set("migration_interval", "0s").await;
    let given_up = async || {
        let state = meta.state().await;
        state.slots.iter().all(|slot| slot.action.is_none())
    };
    meta.until("the slots stay, and the others move", given_up).await;
    let slots = meta.state().await.slots;
    let gone = format!("{} does not answer", gone.address());
    assert!(slots[..512].iter().all(|slot| slot.group == 1 && slot.given_up.starts_with(&gone)));
    assert!(slots[512..].iter().all(|slot| slot.group == 3 && slot.given_up.is_empty()));
    meta.until("the old copies are removed", async || count(&from) + count(&other) == before.len())
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_of_a_move_that_was_cancelled_are_removed() {
    let (from, to) = (redis(), redis());
    fill(&from, 0, sized(8_000, 20_000));
    let before = contents(&from);
    let meta = meta_of(&[&from], &[&to]).await;
    meta.set("migration_async_numkeys", "20").await;
    // The copy must not end before it is cancelled.
    meta.set("migration_interval", "30ms").await;
    queue(&meta, 0, 1023, 2).await;
    let drive = meta.drive("");
    until("it moves", async || drive.moves().keys_moved > 100).await;
    let slots = Some(pb::SlotRange { first: 0, last: 1023 });
    meta.ok(Change::SlotActionCancel(pb::SlotActionCancel { slots })).await;
    meta.set("migration_interval", "0s").await;
    at_rest(&meta).await;
    assert_eq!((contents(&from), contents(&to)), (before, Contents::new()));
    assert_eq!(to.client().call(&["EXISTS", MARK_KEY]), Value::Integer(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_in_a_database_that_the_target_lacks_stops_the_move_and_loses_nothing() {
    let few = RedisOptions { args: vec!["--databases".into(), "4".into()], ..Default::default() };
    let (from, to) = (redis(), Redis::start_with(few));
    run_all(&from, &["SET key zero", "SELECT 5", "SET key five"]);
    let before = contents(&from);
    let meta = meta_of(&[&from], &[&to]).await;
    queue(&meta, 0, 1023, 2).await;
    let _drive = meta.drive("");
    let slot = crc32fast::hash(b"key") as usize % 1024;
    until("it is told", async || failure(&meta, slot).await.contains("SELECT 5")).await;
    assert_eq!(contents(&from), before);
    run_all(&from, &["SELECT 5", "DEL key"]);
    at_rest(&meta).await;
    assert_eq!(to.client().run("GET key"), Value::bulk("zero"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_in_two_groups_loses_no_live_key_as_a_leftover() {
    let server = redis();
    fill(&server, 0, 1000);
    let meta = Meta::with_group(&[&server.address()]).await;
    meta.group(2, &[&format!("localhost:{}", server.port())]).await;
    // As if the keys had been copied from one to the other.
    queue(&meta, 0, 1023, 2).await;
    advance(&meta, pb::SlotStep::Copy, 0).await;
    let _drive = meta.drive("");
    until("it is found out", async || !identity::twins(&meta.state().await).is_empty()).await;
    let slots = Some(pb::SlotRange { first: 0, last: 1023 });
    meta.ok(Change::SlotActionCancel(pb::SlotActionCancel { slots })).await;
    sleep(Duration::from_millis(300)).await;
    let count = "EVAL \"return #redis.call('KEYS','key:*')\" 0";
    assert_eq!(server.client().run(count).integer(), 1000);
}

#[tokio::test(flavor = "multi_thread")]
async fn new_rules_remove_no_live_key_of_a_server_in_two_groups() {
    let server = redis();
    fill(&server, 0, 1000);
    let meta = Meta::with_group(&[&server.address()]).await;
    meta.group(2, &[&format!("localhost:{}", server.port())]).await;
    let slots = Some(pb::SlotRange { first: 0, last: 511 });
    meta.ok(Change::SlotsOffline(pb::SlotsOffline { slots })).await;
    meta.ok(Change::SlotsAssign(pb::SlotsAssign { slots, group: 2 })).await;
    let rule = pb::PlacementRule {
        database: Some(0),
        keys: String::new(),
        tag: "tag".into(),
        whole: false,
    };
    let add = vec![rule.clone()];
    meta.ok(Change::PlacementEdit(pb::PlacementEdit { add, ..Default::default() })).await;
    // As if keys had been copied from one to the other.
    let copy = pb::PlacementAdvance {
        step: pb::PlacementStep::Copy.into(),
        rules: vec![rule],
        ..pb::PlacementAdvance::default()
    };
    meta.ok(Change::PlacementAdvance(copy)).await;
    let _drive = meta.drive("");
    let change = async || meta.state().await.placement.and_then(|placement| placement.change);
    until("it is found out", async || {
        change().await.is_some_and(|change| !change.failure.is_empty())
    })
    .await;
    sleep(Duration::from_millis(300)).await;
    let count = "EVAL \"return #redis.call('KEYS','key:*')\" 0";
    assert_eq!(server.client().run(count).integer(), 1000);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_short_repl_timeout_restarts_no_move() {
    let (from, to) = (redis(), redis());
    fill(&from, 0, 500);
    run_all(&from, &["CONFIG SET repl-ping-replica-period 1", "CONFIG SET repl-timeout 2"]);
    let meta = meta_of(&[&from], &[&to]).await;
    // The copy takes 5 s.
    meta.set("migration_async_numkeys", "10").await;
    meta.set("migration_interval", "100ms").await;
    queue(&meta, 0, 1023, 2).await;
    let drive = meta.drive("");
    at_rest(&meta).await;
    assert_eq!(drive.moves().keys_moved, 500);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_source_keeps_its_follower_during_many_round_trips_to_a_distant_target() {
    let (from, to) = (redis(), redis());
    fill(&from, 0, 500);
    run_all(&from, &["CONFIG SET repl-ping-replica-period 1", "CONFIG SET repl-timeout 2"]);
    let link = Relay::to(&to.address());
    let meta = Meta::with_group(&[&from.address()]).await;
    meta.group(2, &[&link.address()]).await;
    meta.set("migration_parallel_slots", "1024").await;
    meta.set("migration_async_numkeys", "2").await;
    meta.set("migration_interval", "100ms").await;
    queue(&meta, 0, 1023, 2).await;
    let drive = meta.drive("");
    until("it moves", async || drive.moves().keys_moved > 0).await;
    // The handover loads these one after another.
    for name in 0..16 {
        let code =
            format!("#!lua name=l{name}\nredis.register_function('f{name}', function() end)");
        if from.client().call(&["FUNCTION", "LOAD", &code]).error().is_some() {
            return codis_testbed::not_applicable("the server has no functions");
        }
    }
    link.set_delay(Duration::from_millis(250));
    meta.set("migration_async_numkeys", "1000").await;
    until("they arrive", async || to.client().run("FUNCTION LIST").items().len() == 16).await;
    link.set_delay(Duration::ZERO);
    at_rest(&meta).await;
    let log = from.process().printed();
    assert!(log.contains("Partial resynchronization") && !log.contains("timedout"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_size_of_a_large_database_is_estimated_from_a_sample() {
    let server = redis();
    fill(&server, 0, 10_000);
    fill(&server, 3, 100);
    let meta = Meta::with_group(&[&server.address()]).await;
    let drive = meta.drive("");
    let bytes = async |keys_max| -> u64 {
        let weights = drive.weigh(&server.address(), keys_max).await.expect("it answers");
        weights.iter().map(|weight| weight.bytes).sum()
    };
    let (estimate, all) = (bytes(1000).await, bytes(u64::MAX).await);
    assert!(estimate.abs_diff(all) < all / 20, "{estimate} of {all}");
}
