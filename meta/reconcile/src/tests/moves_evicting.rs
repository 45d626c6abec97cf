//! Moves to targets that evict keys.

use codis_conventions::reserved::{COPY_KEY, MARK_KEY, WAIT_KEY};
use codis_testbed::{Redis, Value};

use super::contents::count;
use super::fixture::{redis, until};
use super::moves_fixture::{at_rest, fill, meta_of, queue, run_all};
use crate::Operations;

fn cache(size: &str) -> Redis {
    let (server, limit) = (redis(), format!("CONFIG SET maxmemory {size}"));
    run_all(&server, &[&limit, "CONFIG SET maxmemory-policy allkeys-random"]);
    server
}

/// Moves 40,000 keys to a cache, and runs commands there when it has begun to evict. Returns how
/// many keys were copied and evicted, and the target.
async fn move_to_a_full_cache(commands: &[&str]) -> (u64, u64, Redis) {
    let (from, to) = (redis(), cache("3mb"));
    fill(&from, 0, 40_000);
    let meta = meta_of(&[&from], &[&to]).await;
    meta.set("migration_mb_per_second", "1").await;
    queue(&meta, 0, 1023, 2).await;
    let drive = meta.drive("");
    until("it warns", async || drive.moves().evicting == [to.address()]).await;
    run_all(&to, commands);
    meta.set("migration_mb_per_second", "0").await;
    at_rest(&meta).await;
    (drive.moves().keys_moved, drive.moves().keys_evicted, to)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_eviction_of_the_mark_restarts_no_move_and_evicted_keys_are_counted() {
    let (copied, evicted, to) = move_to_a_full_cache(&[&format!("DEL {MARK_KEY}")]).await;
    assert_eq!(copied, 40_000);
    // Reserved keys are evicted too, and the cache goes on evicting after the handover.
    let lost = 40_000 - count(&to) as u64;
    assert!(lost > 10_000 && evicted.abs_diff(lost) < 2000, "{evicted} of {lost}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "runs in make test-full"]
async fn a_flush_of_a_target_that_evicts_restarts_the_move() {
    // A server that has just been flushed may refuse copies for lack of memory. That would restart
    // the move before it notices the flush.
    let (copied, _, to) = move_to_a_full_cache(&["CONFIG SET maxmemory 100mb", "FLUSHDB"]).await;
    assert_eq!((copied, count(&to)), (80_000, 40_000));
}

#[tokio::test(flavor = "multi_thread")]
async fn large_keys_arrive_at_a_full_cache_whole_or_not_at_all() {
    let (from, to) = (redis(), cache("8mb"));
    let script = "for key = 1, 10 do for i = 1, 3000 do local v = i .. string.rep('v', 100) \
                  redis.call('HSET', 'HLEN' .. key, i, v) redis.call('SADD', 'SCARD' .. key, v) \
                  redis.call('RPUSH', 'LLEN' .. key, v) redis.call('ZADD', 'ZCARD' .. key, i, v) \
                  end end";
    assert!(from.client().call(&["EVAL", script, "0"]).error().is_none());
    let meta = meta_of(&[&from], &[&to]).await;
    meta.set("migration_big_bytes", "10kb").await;
    queue(&meta, 0, 1023, 2).await;
    let _drive = meta.drive("");
    at_rest(&meta).await;
    let mut lengths = std::collections::BTreeSet::new();
    for command in ["HLEN", "SCARD", "LLEN", "ZCARD"] {
        let length = |key| to.client().call(&[command, &format!("{command}{key}")]);
        lengths.extend((1..=10).map(length).map(|length: Value| length.integer()));
    }
    assert_eq!(lengths, [0, 3000].into());
}

/// Moves 2,000 keys, and runs commands on the target once it has some, or all the time. Returns how
/// many keys were copied.
async fn move_despite(commands: &[&str], all_the_time: bool) -> u64 {
    let (from, to) = (redis(), redis());
    fill(&from, 0, 2000);
    let meta = meta_of(&[&from], &[&to]).await;
    meta.set("migration_async_numkeys", "16").await;
    meta.set("migration_interval", "5ms").await;
    queue(&meta, 0, 1023, 2).await;
    let drive = meta.drive("");
    until("it has begun", async || count(&to) > 100).await;
    run_all(&to, commands);
    until("it has ended", async || {
        run_all(&to, if all_the_time { commands } else { &[] });
        meta.state().await.slots[0].group == 2
    })
    .await;
    assert_eq!(count(&to), 2000);
    drive.moves().keys_moved
}

// On one thread, so that the move cannot end before the commands have run.
#[tokio::test]
async fn a_script_that_deletes_or_overwrites_reserved_keys_restarts_no_move() {
    let delete = format!("DEL {MARK_KEY} {COPY_KEY} {WAIT_KEY}");
    assert_eq!(move_despite(&[&delete], true).await, 2000);
    let overwrite = format!("MSET {MARK_KEY} x {COPY_KEY} x {WAIT_KEY} x");
    assert_eq!(move_despite(&[&overwrite], true).await, 2000);
}

#[tokio::test]
async fn a_script_that_empties_the_target_restarts_the_move() {
    let empty =
        "EVAL \"for _, key in ipairs(redis.call('KEYS', '*')) do redis.call('DEL', key) end\" 0";
    assert_eq!(move_despite(&[empty], false).await, 4000);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_without_room_is_reported_until_the_slots_have_moved() {
    let (from, to) = (redis(), redis());
    run_all(&to, &["CONFIG SET maxmemory 3mb"]);
    fill(&from, 0, 30_000);
    let meta = meta_of(&[&from], &[&to]).await;
    queue(&meta, 0, 1023, 2).await;
    let drive = meta.drive("");
    until("it is told", async || !drive.moves().full.is_empty()).await;
    let copied = drive.moves().keys_moved;
    until("it is retried", async || drive.moves().keys_moved > copied).await;
    let full = drive.moves().full;
    assert!(full.len() == 1 && full[0].contains(&to.address()), "{full:?}");
    run_all(&to, &["CONFIG SET maxmemory 0"]);
    at_rest(&meta).await;
    assert_eq!(drive.moves().full, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_move_asks_for_idle_times_only_if_a_policy_uses_them() {
    for (policy, is_asked) in [("noeviction", false), ("allkeys-lru", true)] {
        let (from, to) = (redis(), redis());
        run_all(&to, &[&format!("CONFIG SET maxmemory-policy {policy}")]);
        fill(&from, 0, 20_000);
        let meta = meta_of(&[&from], &[&to]).await;
        queue(&meta, 0, 9, 2).await;
        let _drive = meta.drive("");
        until("they are handed over", async || meta.state().await.slots[0].group == 2).await;
        let commands = from.client().run("INFO commandstats").text();
        assert_eq!(commands.contains("cmdstat_object"), is_asked, "{policy}");
        assert!(count(&to) > 100);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn large_keys_count_once_with_the_bytes_of_their_pieces() {
    let (from, to) = (redis(), redis());
    let script = "for i = 1, 3000 do redis.call('RPUSH', 'list', string.rep('v', 100)) \
                  redis.call('SADD', 'set', string.format('v%099d', i)) end";
    assert!(from.client().call(&["EVAL", script, "0"]).error().is_none());
    run_all(&from, &["SETRANGE text 1999999 x"]);
    let meta = meta_of(&[&from], &[&to]).await;
    meta.set("migration_big_bytes", "10kb").await;
    queue(&meta, 0, 1023, 2).await;
    let drive = meta.drive("");
    at_rest(&meta).await;
    assert_eq!((drive.moves().keys_moved, drive.moves().bytes_moved), (3, 2_600_000));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_keys_that_a_volatile_policy_evicts_are_counted() {
    let (from, to) = (redis(), cache("3mb"));
    run_all(&to, &["CONFIG SET maxmemory-policy volatile-lru"]);
    let script = "for i = 1, 5000 do redis.call('SET', i, string.rep('v', 900), 'EX', 9999) end";
    assert!(from.client().call(&["EVAL", script, "0"]).error().is_none());
    let meta = meta_of(&[&from], &[&to]).await;
    queue(&meta, 0, 1023, 2).await;
    let drive = meta.drive("");
    at_rest(&meta).await;
    let (evicted, lost) = (drive.moves().keys_evicted, 5000 - count(&to) as u64);
    assert!(lost > 2000 && evicted.abs_diff(lost) < 100, "{evicted} of {lost}");
}
