//! Old copies that return with older data are removed again, through the gate.

use codis_conventions::reserved::SWEPT_KEY;
use codis_testbed::{Redis, Value};

use super::contents::{contents, count};
use super::fixture::{Meta, number_at, redis, until};
use super::moves_fixture::{at_rest, fill, meta_of, queue, run_all};
use crate::Operations;
use crate::Reconciler;

const KEYS: u32 = 200;

/// Moves half of the slots. Returns the source's snapshot from before.
async fn moved(from: &Redis, to: &Redis) -> (Meta, Reconciler, Vec<u8>) {
    fill(from, 0, KEYS);
    fill(from, 3, KEYS);
    let older = from.snapshot();
    let meta = meta_of(&[from], &[to]).await;
    let drive = meta.drive("");
    until("its run is known", async || !meta.group_1().await.servers[0].run_id.is_empty()).await;
    queue(&meta, 512, 1023, 2).await;
    at_rest(&meta).await;
    (meta, drive, older)
}

#[tokio::test(flavor = "multi_thread")]
async fn old_copies_that_return_with_a_snapshot_are_removed() {
    let (mut from, to) = (redis(), redis());
    let (meta, _drive, older) = moved(&from, &to).await;
    let kept = contents(&from);
    // Clients have deleted the moved keys, which is no loss.
    run_all(&to, &["FLUSHALL"]);
    for _ in 0..2 {
        from.restart_with(Some(&older));
        until("they are removed", async || count(&from) == kept.len()).await;
        at_rest(&meta).await;
        assert_eq!(contents(&from), kept);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn old_copies_that_return_stay_if_their_owner_has_lost_the_keys() {
    let (mut from, mut to) = (redis(), redis());
    let (meta, drive, older) = moved(&from, &to).await;
    drop(drive);
    from.restart_with(Some(&older));
    to.restart_with(None);
    let drive = meta.drive("");
    let is_told = |why: &String| why.contains("may have lost keys");
    until("it is told", async || drive.moves().kept.iter().any(is_told)).await;
    assert_eq!(count(&from), 2 * KEYS as usize);
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_that_a_script_has_written_since_the_sweep_survive_a_restart() {
    let (mut from, to) = (redis(), redis());
    let (meta, _drive, _) = moved(&from, &to).await;
    let key = |slots: std::ops::Range<u32>| {
        let keys = (0..).map(|number| format!("undeclared:{number}"));
        keys.into_iter().find(|key| slots.contains(&(crc32fast::hash(key.as_bytes()) % 1024)))
    };
    let undeclared = key(512..1024).expect("there are enough names");
    run_all(&from, &[&format!("SET {undeclared} live")]);
    // The snapshot includes the first sweep, but not the second, which has another owner.
    let between = from.snapshot();
    let third = redis();
    meta.group(3, &[&third.address()]).await;
    queue(&meta, 256, 511, 3).await;
    at_rest(&meta).await;
    let kept = contents(&from);
    from.restart_with(Some(&between));
    until("the second sweep is repeated", async || count(&from) == kept.len()).await;
    at_rest(&meta).await;
    assert_eq!(from.client().call(&["GET", &undeclared]), Value::bulk("live"));
}

#[tokio::test(flavor = "multi_thread")]
async fn old_copies_of_slots_that_have_moved_on_are_removed() {
    let (mut from, to, third) = (redis(), redis(), redis());
    let (meta, _drive, older) = moved(&from, &to).await;
    meta.group(3, &[&third.address()]).await;
    queue(&meta, 512, 1023, 3).await;
    at_rest(&meta).await;
    let kept = count(&from);
    from.restart_with(Some(&older));
    until("they are removed", async || count(&from) == kept).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_number_that_was_evicted_undoes_no_sweep() {
    let (from, to) = (redis(), redis());
    let (meta, drive, _) = moved(&from, &to).await;
    drop(drive);
    // As scripts write them.
    fill(&from, 0, KEYS);
    run_all(&from, &[&format!("DEL {SWEPT_KEY}")]);
    let (before, _drive) = (contents(&from), meta.drive(""));
    until("it is checked", async || number_at(&from, SWEPT_KEY) > 0).await;
    assert_eq!(contents(&from), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_that_restarts_empty_has_no_leftovers() {
    let (mut from, to) = (redis(), redis());
    let (meta, _drive, _) = moved(&from, &to).await;
    let (number, sweeps) = (number_at(&from, SWEPT_KEY), meta.group_1().await.sweeps);
    assert!(number > 0);
    from.restart_with(None);
    until("it is checked", async || number_at(&from, SWEPT_KEY) == number).await;
    assert_eq!(meta.group_1().await.sweeps, sweeps);
}
