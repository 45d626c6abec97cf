//! Old copies stay until the moved keys are as safe at their owner.

use std::time::Duration;

use codis_proto::meta::v1 as pb;
use codis_testbed::{Redis, RedisOptions, Relay, release_for};
use pb::command::Change;
use tokio::time::sleep;

use super::contents::{Contents, contents, count};
use super::fixture::{Meta, redis, replicate, until};
use super::moves_fixture::{advance, at_rest, failure, fill, meta_of, queue, run_all};
use crate::Operations;
use crate::Reconciler;

const KEYS: u32 = 2000;

fn saving() -> Redis {
    let server = redis();
    run_all(&server, &["CONFIG SET save \"3600 1\""]);
    server
}

fn info(server: &Redis, name: &str) -> String {
    let info = server.client().run("INFO").text();
    let value = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.expect("INFO has the field").to_owned()
}

/// Kills a server, and starts it with the snapshot that it had written.
fn cut_power(server: &mut Redis) {
    let folder = server.client().run("CONFIG GET dir").items()[1].text();
    server.kill();
    let snapshot = std::fs::read(format!("{folder}/dump.rdb")).ok();
    server.restart_with(snapshot.as_deref());
}

/// The state that a leader leaves if it dies right after the handover of all slots.
async fn handed_over(from: &Redis, to: &[&Redis]) -> Meta {
    fill(from, 0, KEYS);
    fill(to[0], 0, KEYS);
    let meta = meta_of(&[from], to).await;
    queue(&meta, 0, 1023, 2).await;
    advance(&meta, pb::SlotStep::Copy, 0).await;
    let phase_epoch = advance(&meta, pb::SlotStep::Prepare, 0).await;
    let masters = [(1, from.address()), (2, to[0].address())].into();
    let fence = pb::FenceAdvance { epoch: phase_epoch, masters, tokens: Vec::new() };
    meta.ok(Change::FenceAdvance(fence)).await;
    let receipt = pb::Receipt { group: 2, run_id: info(to[0], "run_id"), ..Default::default() };
    let done = pb::SlotActionAdvance {
        slots: (0..1024).collect(),
        step: pb::SlotStep::Done.into(),
        phase_epoch,
        receipts: vec![receipt],
        ..Default::default()
    };
    meta.ok(Change::SlotActionAdvance(done)).await;
    meta
}

async fn until_kept(drive: &Reconciler, words: &str) {
    until(words, async || drive.moves().kept.iter().any(|why| why.contains(words))).await;
}

/// Whether the old copies at group 1 may be the only ones of keys that have moved to group 2.
async fn is_lost(meta: &Meta, drive: &Reconciler) -> bool {
    let open = drive.verdicts().unsafe_moves(&meta.state().await);
    open.iter().any(|one| (one.from, one.to, one.lost) == (1, 2, true))
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_are_safe_before_their_old_copies_are_gone_and_stay_so_without_their_source() {
    let (mut from, to) = (saving(), saving());
    let meta = handed_over(&from, &[&to]).await;
    // The sweep takes minutes.
    meta.set("migration_async_numkeys", "1").await;
    meta.set("migration_interval", "100ms").await;
    let drive = meta.drive("");
    let open = async || drive.verdicts().unsafe_moves(&meta.state().await);
    until("they are safe", async || open().await.is_empty()).await;
    assert!(to.client().run("INFO commandstats").text().contains("cmdstat_bgsave"));
    from.kill();
    until_kept(&drive, "does not answer").await;
    assert_eq!(open().await, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn saved_keys_survive_a_power_cut_right_after_the_handover() {
    let (from, mut to) = (saving(), saving());
    fill(&from, 0, KEYS);
    let before = contents(&from);
    // A snapshot takes half a second or more.
    run_all(&to, &["CONFIG SET rdb-key-save-delay 250"]);
    let meta = meta_of(&[&from], &[&to]).await;
    queue(&meta, 0, 1023, 2).await;
    let drive = meta.drive("");
    until("they are handed over", async || meta.state().await.slots[0].group == 2).await;
    drop(drive);
    let receipt = meta.state().await.slots[0].receipt.clone().expect("old copies remain");
    assert_eq!(receipt.run_id, info(&to, "run_id"));
    cut_power(&mut to);
    assert_eq!(contents(&to), before);
    assert_eq!(contents(&from), before, "the target has not saved since the handover");
    let drive = meta.drive("");
    // Clients may have changed keys between that snapshot and the handover.
    until_kept(&drive, "it may have older values").await;
    meta.set("migration_durability", "none").await;
    at_rest(&meta).await;
    assert_eq!((contents(&from), contents(&to)), (Contents::new(), before));
    assert_eq!(meta.state().await.slots[0].receipt, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_that_is_cancelled_is_no_evidence() {
    let (from, mut to) = (saving(), saving());
    let meta = handed_over(&from, &[&to]).await;
    run_all(&to, &["CONFIG SET rdb-key-save-delay 100000"]);
    let _drive = meta.drive("");
    let children = format!("/proc/{0}/task/{0}/children", info(&to, "process_id"));
    for _ in 0..2 {
        until("it saves", async || info(&to, "rdb_bgsave_in_progress") == "1").await;
        assert_eq!(count(&from), KEYS as usize);
        let child = std::fs::read_to_string(&children).expect("Linux lists them");
        // Redis ends a snapshot by this signal, which it does not count as a failure.
        let kill = format!("kill -USR1 {child}");
        assert!(std::process::Command::new("sh").args(["-c", &kill]).status().is_ok());
        let is_gone = async || std::fs::read_to_string(&children).is_ok_and(|now| now != child);
        until("the snapshot has ended", is_gone).await;
        assert_eq!(info(&to, "rdb_last_bgsave_status"), "ok");
    }
    until("it saves again", async || info(&to, "rdb_bgsave_in_progress") == "1").await;
    assert_eq!(count(&from), KEYS as usize);
    to.kill();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_has_the_owner_save_before_it_deletes_old_copies() {
    let (from, mut to) = (saving(), saving());
    let meta = handed_over(&from, &[&to]).await;
    let drive = meta.drive("");
    at_rest(&meta).await;
    drop(drive);
    cut_power(&mut to);
    assert_eq!((count(&from), count(&to)), (0, KEYS as usize));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_owner_that_would_restart_as_a_replica_has_its_former_master_save_too() {
    let (from, mut former) = (saving(), saving());
    let master = former.address().replace(':', " ");
    let to = Redis::start_with(RedisOptions {
        args: format!("--repl-diskless-sync-delay 0 --replicaof {master}")
            .split(' ')
            .map(String::from)
            .collect(),
        ..RedisOptions::default()
    });
    fill(&from, 0, KEYS);
    let meta = meta_of(&[&from], &[&former, &to]).await;
    let drive = meta.drive("");
    let is_noted = async || {
        to.client().run("ACL USERS").items().iter().any(|it| it.text().contains("_replicaof__:1:"))
    };
    until("its start is known", is_noted).await;
    until("it is in step", async || meta.state().await.groups[&2].servers[1].in_step).await;
    meta.ok(Change::GroupPromoteBegin(pb::GroupPromoteBegin { group: 2, target: to.address() }))
        .await;
    let is_promoted = async || meta.state().await.groups[&2].promotion.is_none();
    until("it is promoted", is_promoted).await;
    assert_eq!(meta.state().await.groups[&2].servers[0].address, to.address());
    queue(&meta, 0, 1023, 2).await;
    at_rest(&meta).await;
    drop(drive);
    cut_power(&mut former);
    assert_eq!((count(&from), count(&former)), (0, KEYS as usize));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_target_saves_keys_that_only_a_replica_of_their_source_had_on_disk() {
    let (from, replica, mut to) = (redis(), saving(), redis());
    fill(&from, 0, KEYS);
    replicate(&replica, &from);
    let meta = meta_of(&[&from, &replica], &[&to]).await;
    queue(&meta, 0, 1023, 2).await;
    let drive = meta.drive("");
    at_rest(&meta).await;
    drop(drive);
    cut_power(&mut to);
    assert_eq!((count(&from), count(&to)), (0, KEYS as usize));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_with_an_append_only_file_makes_no_snapshot() {
    let (from, to) = (saving(), redis());
    run_all(&to, &["CONFIG SET appendonly yes"]);
    fill(&from, 0, KEYS);
    let meta = meta_of(&[&from], &[&to]).await;
    queue(&meta, 0, 1023, 2).await;
    let _drive = meta.drive("");
    until("they are handed over", async || meta.state().await.slots[0].group == 2).await;
    sleep(Duration::from_millis(300)).await;
    assert_eq!(count(&from), KEYS as usize, "the file may not be synced yet");
    at_rest(&meta).await;
    assert!(!to.client().run("INFO commandstats").text().contains("cmdstat_bgsave"));
}

#[tokio::test(flavor = "multi_thread")]
async fn slots_stay_while_their_target_cannot_save() {
    let (from, to) = (saving(), redis());
    fill(&from, 0, KEYS);
    // The snapshot cannot get its name.
    let file = format!("{}/dump.rdb", to.client().run("CONFIG GET dir").items()[1].text());
    std::fs::create_dir(&file).expect("the folder can be written");
    let meta = meta_of(&[&from], &[&to]).await;
    queue(&meta, 0, 1023, 2).await;
    let _drive = meta.drive("");
    until("it is told", async || failure(&meta, 0).await.contains("cannot save")).await;
    assert_eq!(meta.state().await.slots[0].group, 1);
    std::fs::remove_dir(&file).expect("it is empty");
    at_rest(&meta).await;
    assert_eq!(count(&to), KEYS as usize);
}

#[tokio::test(flavor = "multi_thread")]
async fn old_copies_stay_if_their_owner_has_restarted_without_the_keys() {
    let (from, mut to) = (saving(), saving());
    let older = to.snapshot();
    let meta = handed_over(&from, &[&to]).await;
    to.restart_with(Some(&older));
    let drive = meta.drive("");
    until_kept(&drive, "may have lost keys").await;
    until("it is lost", async || is_lost(&meta, &drive).await).await;
    // Moving the slots back would delete the copies, too.
    queue(&meta, 0, 1023, 1).await;
    until("it is told", async || failure(&meta, 0).await.contains("may have lost keys")).await;
    let slots = Some(pb::SlotRange { first: 0, last: 1023 });
    meta.ok(Change::SlotActionCancel(pb::SlotActionCancel { slots })).await;
    meta.ok(Change::SlotsOffline(pb::SlotsOffline { slots })).await;
    until_kept(&drive, "offline").await;
    meta.ok(Change::SlotsAssign(pb::SlotsAssign { slots, group: 1 })).await;
    until("the problem is over", async || drive.moves().kept.is_empty()).await;
    assert_eq!(count(&from), KEYS as usize);
}

#[tokio::test(flavor = "multi_thread")]
async fn old_copies_of_placement_rules_stay_if_their_owner_has_restarted_without_the_keys() {
    let (from, mut to) = (saving(), saving());
    fill(&from, 0, KEYS);
    let meta = meta_of(&[&from], &[&to]).await;
    // No key has this slot, before the rule gives it to all.
    let slot = crc32fast::hash(b"tag") % 1024;
    let of_slot = |key: &String| crc32fast::hash(key.as_bytes()) % 1024 == slot;
    for key in (1..=KEYS).map(|number| format!("key:{number}")).filter(of_slot) {
        run_all(&from, &[&format!("DEL {key}")]);
    }
    let (before, slots) = (count(&from), Some(pb::SlotRange { first: slot, last: slot }));
    meta.ok(Change::SlotsOffline(pb::SlotsOffline { slots })).await;
    meta.ok(Change::SlotsAssign(pb::SlotsAssign { slots, group: 2 })).await;
    let add = vec![pb::PlacementRule {
        database: Some(0),
        keys: String::new(),
        tag: "tag".into(),
        whole: false,
    }];
    meta.ok(Change::PlacementEdit(pb::PlacementEdit { add, ..Default::default() })).await;
    // The snapshot after the handover takes a second.
    run_all(&to, &["CONFIG SET rdb-key-save-delay 500"]);
    let drive = meta.drive("");
    let placement = async || meta.state().await.placement.unwrap_or_default();
    until("the rule is in force", async || !placement().await.rules.is_empty()).await;
    drop(drive);
    assert_eq!(placement().await.receipts[0].run_id, info(&to, "run_id"));
    to.restart_with(None);
    let drive = meta.drive("");
    until_kept(&drive, "may have lost keys").await;
    until("it is lost", async || is_lost(&meta, &drive).await).await;
    assert_eq!(count(&from), before);
    meta.set("migration_durability", "none").await;
    until("they are deleted", async || placement().await.leftovers_at.is_empty()).await;
    assert_eq!(count(&from), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn old_copies_stay_while_their_owner_has_no_replica_online() {
    let (from, to, mut replica) = (redis(), redis(), redis());
    replicate(&replica, &to);
    let meta = handed_over(&from, &[&to, &replica]).await;
    // No sweep can begin before the leader has seen the replica.
    from.process().freeze();
    let drive = meta.drive("");
    until("it is seen", async || meta.state().await.groups[&2].servers[1].has_followed).await;
    replica.kill();
    from.process().thaw();
    until_kept(&drive, "no replica online").await;
    assert_eq!(count(&from), KEYS as usize);
    meta.set("migration_durability", "none").await;
    at_rest(&meta).await;
    assert_eq!(count(&from), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_outside_the_group_does_not_let_slots_be_handed_over() {
    let (from, to, own, outside) = (redis(), redis(), redis(), redis());
    fill(&from, 0, KEYS);
    replicate(&own, &to);
    let meta = meta_of(&[&from], &[&to, &own]).await;
    let _drive = meta.drive("");
    let is_named = async || !meta.state().await.groups[&2].servers[1].listed_as.is_empty();
    until("the leader knows the replica's name", is_named).await;
    replicate(&outside, &to);
    own.process().freeze();
    queue(&meta, 0, 1023, 2).await;
    let has_ended =
        async || meta.state().await.slots[0].group == 2 || !failure(&meta, 0).await.is_empty();
    until("the first attempt ends", has_ended).await;
    assert_eq!(meta.state().await.slots[0].group, 1);
    assert!(failure(&meta, 0).await.contains("replica"), "{}", failure(&meta, 0).await);
    own.process().thaw();
    at_rest(&meta).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn slots_move_to_a_busy_master_of_redis_6_whose_replica_is_distant() {
    let Some(program) = release_for("WAIT of old releases", "redis-6.2") else { return };
    let [from, to, replica] = [(); 3].map(|()| {
        Redis::start_with(RedisOptions { program: Some(program.clone()), ..Default::default() })
    });
    let link = Relay::distant(&to.address(), Duration::from_millis(300));
    run_all(&replica, &[&format!("REPLICAOF {}", link.address().replace(':', " "))]);
    until("it follows", async || info(&replica, "master_link_status") == "up").await;
    fill(&from, 0, KEYS);
    let meta = meta_of(&[&from], &[&to, &replica]).await;
    let _drive = meta.drive("");
    queue(&meta, 0, 1023, 2).await;
    let mut client = to.client();
    let writes = async {
        loop {
            client.run("PUBLISH to replicas");
            sleep(Duration::from_millis(5)).await;
        }
    };
    let have_moved = async || meta.state().await.slots[1023].group == 2;
    tokio::select! {
        () = writes => {}
        () = meta.until("they move", have_moved) => {}
    }
    assert_eq!(count(&replica), KEYS as usize);
}

/// Writes keys of 64 kB that cannot be compressed.
fn fill_with_noise(server: &Redis, megabytes: usize) {
    let mut client = server.client();
    let value: Vec<u8> = std::iter::repeat_with(|| fastrand::u8(..)).take(64 << 10).collect();
    for number in 0..megabytes * 16 {
        let key = format!("key:{number}");
        assert!(client.call(&[b"SET", key.as_bytes(), &value]).error().is_none());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "runs in make test-full"]
async fn a_copy_waits_for_a_replica_that_stalls_and_does_not_overflow_its_buffer() {
    let (from, to, replica) = (redis(), redis(), redis());
    fill_with_noise(&from, 80);
    replicate(&replica, &to);
    run_all(&to, &["CONFIG SET client-output-buffer-limit \"slave 32mb 0 0\""]);
    let meta = meta_of(&[&from], &[&to, &replica]).await;
    meta.set("migration_async_numkeys", "16").await;
    let drive = meta.drive("");
    // A move gives up a replica that the leader has never seen follow.
    until("it is seen", async || meta.state().await.groups[&2].servers[1].has_followed).await;
    queue(&meta, 0, 1023, 2).await;
    until("it moves", async || drive.moves().keys_moved > 0).await;
    replica.process().freeze();
    until("it is told", async || failure(&meta, 0).await.contains("did not catch up")).await;
    replica.process().thaw();
    at_rest(&meta).await;
    assert_eq!((info(&to, "sync_full"), info(&to, "sync_partial_ok")), ("1".into(), "0".into()));
    assert_eq!(count(&replica), 80 * 16);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_string_that_is_longer_than_the_buffer_of_a_replica_arrives_in_ranges() {
    let (from, to, replica) = (redis(), redis(), redis());
    let value = "0123456789abcdef".repeat(1_500_000) + "end";
    assert!(from.client().call(&["SET", "long", &value]).error().is_none());
    replicate(&replica, &to);
    run_all(&to, &["CONFIG SET client-output-buffer-limit \"slave 12mb 0 0\""]);
    let meta = meta_of(&[&from], &[&to, &replica]).await;
    queue(&meta, 0, 1023, 2).await;
    let _drive = meta.drive("");
    at_rest(&meta).await;
    assert_eq!((info(&to, "sync_full"), info(&to, "sync_partial_ok")), ("1".into(), "0".into()));
    assert!(replica.client().run("GET long").text() == value);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_string_keeps_to_the_limit_in_megabytes_per_second() {
    let (from, to) = (redis(), redis());
    run_all(&from, &["SETRANGE long 8000000 x"]);
    let meta = meta_of(&[&from], &[&to]).await;
    meta.set("migration_mb_per_second", "1").await;
    queue(&meta, 0, 1023, 2).await;
    let _drive = meta.drive("");
    let received = || info(&to, "total_net_input_bytes").parse::<u64>().expect("a number");
    until("it has begun", async || received() > 1_000_000).await;
    assert!(received() < 8_000_000);
    meta.set("migration_mb_per_second", "0").await;
    at_rest(&meta).await;
    assert_eq!(to.client().run("STRLEN long").integer(), 8_000_001);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_keeps_to_its_limit_in_megabytes_per_second() {
    let (from, to) = (redis(), redis());
    fill_with_noise(&from, 4);
    let meta = meta_of(&[&from], &[&to]).await;
    meta.set("migration_mb_per_second", "2").await;
    queue(&meta, 0, 1023, 2).await;
    let (began, _drive) = (std::time::Instant::now(), meta.drive(""));
    at_rest(&meta).await;
    assert!(began.elapsed() > Duration::from_millis(1700), "{:?}", began.elapsed());
    assert_eq!(count(&to), 4 * 16);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_skips_the_keys_confirms_nothing_at_any_durability() {
    let args = ["--rename-command", "HSET", "other"].map(str::to_owned).to_vec();
    let older = Redis::start_with(RedisOptions { args, ..RedisOptions::default() });
    let (from, to) = (redis(), redis());
    replicate(&older, &to);
    run_all(&to, &["HSET hash field value"]);
    let meta = handed_over(&from, &[&to, &older]).await;
    let in_step = [(older.address(), true)].into();
    meta.ok(Change::ServersSeen(pb::ServersSeen { in_step, ..Default::default() })).await;
    meta.set("migration_durability", "aof").await;
    let drive = meta.drive("");
    until_kept(&drive, "has skipped commands").await;
    drop(older);
    until_kept(&drive, "has no replica online").await;
    assert_eq!(count(&from), KEYS as usize);
}
