//! Failovers of real servers that lack writes, or whose own configuration is in the way.

use codis_conventions::reserved::TICK_KEY;
use codis_problems::Code;
use codis_proto::meta::v1 as pb;
use codis_testbed::{Client, Redis, RedisOptions, Value, split_words};

use super::failover_servers::{group, is_replaced, whole, write};
use super::fixture::{
    Meta, is_linked, is_master, mark, missing, number_at, redis, replicate, until,
};
use super::moves_fixture::run_all;
use super::sync::sync;
use crate::Operations;
use crate::redis::servers::RedisServers;
use crate::remarks;
use crate::server::{HealthCheck, Marks, Masters, Servers};

fn redis_with(args: &str) -> Redis {
    let args = split_words(&format!("--repl-diskless-sync-delay 0 {args}"));
    Redis::start_with(RedisOptions { args, ..RedisOptions::default() })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_out_of_sync_waits_for_a_master_that_persists_whose_data_is_kept_if_it_is_forced()
{
    let (mut master, replica) = (redis(), redis());
    run_all(&master, &["CONFIG SET save \"3600 1\""]);
    let (meta, drive) = group(&master, &replica).await;
    until("its data is dated", async || number_at(&replica, TICK_KEY) > 1).await;
    run_all(&replica, &["CONFIG SET masteruser nobody", "CLIENT KILL TYPE master"]);
    let (keys, reached) = (write(&master, &master), number_at(&replica, TICK_KEY));
    until("it lags", async || number_at(&master, TICK_KEY) > reached + 2).await;
    drive.ask_all().await.expect("it leads");
    let snapshot = master.snapshot();
    master.kill();
    // A new leader knows the in-sync set too.
    drop(drive);
    let drive = meta.drive("");
    until("it waits", async || drive.problems().iter().any(|it| Code::FailoverWaits.is_of(it)))
        .await;
    let forced = pb::GroupFailover { group: 1, target: replica.address(), ..Default::default() };
    meta.ok(pb::command::Change::GroupFailover(forced)).await;
    until("the loss is named", async || !meta.state().await.losses.is_empty()).await;
    master.restart_with(Some(&snapshot));
    until("it is kept", async || {
        meta.group_1().await.servers[1]
            .sync_failure
            .contains("s of writes that the failover has lost")
    })
    .await;
    assert_eq!(missing(&master, &keys), Vec::<String>::new());
    sync(&meta, &master.address()).await;
    is_replaced(&meta, (&master, &replica), &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "runs in make test-full"]
async fn a_replica_out_of_sync_waits_for_a_master_that_was_told_to_follow_a_dead_server() {
    let (master, replica) = (redis(), redis());
    let (meta, drive) = group(&master, &replica).await;
    until("its data is dated", async || number_at(&replica, TICK_KEY) > 1).await;
    run_all(&replica, &["CONFIG SET masteruser nobody", "CLIENT KILL TYPE master"]);
    let (keys, reached) = (write(&master, &master), number_at(&replica, TICK_KEY));
    until("it lags", async || number_at(&master, TICK_KEY) > reached + 2).await;
    let mut dead = redis();
    dead.kill();
    run_all(&master, &[&format!("REPLICAOF 127.0.0.1 {}", dead.port())]);
    until("it waits", async || drive.problems().iter().any(|it| Code::FailoverWaits.is_of(it)))
        .await;
    assert_eq!(meta.group_1().await.servers[0].address, master.address());
    assert_eq!(missing(&master, &keys), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_power_cut_is_a_loss_also_if_a_replica_has_the_newer_snapshot() {
    let (mut master, mut replica) = (redis_with("--save 3600 1"), redis_with("--save 3600 1"));
    let (meta, drive) = group(&master, &replica).await;
    meta.set("write_acks", "1").await;
    until("its data is dated", async || number_at(&replica, TICK_KEY) > 1).await;
    let (older, tick) = (master.snapshot(), number_at(&master, TICK_KEY));
    until("the replica is further", async || number_at(&replica, TICK_KEY) > tick).await;
    let newer = replica.snapshot();
    write(&master, &replica);
    drop(drive);
    master.kill();
    replica.restart_with(Some(&newer));
    master.restart_with(Some(&older));
    let _drive = meta.drive("");
    until("it is replaced", async || meta.group_1().await.servers[0].address == replica.address())
        .await;
    assert_eq!(meta.state().await.losses.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_that_stops_cleanly_and_has_all_its_data_is_no_loss() {
    let mut master = redis_with("--save 3600 1");
    let meta = Meta::with_group(&[&master.address()]).await;
    let drive = meta.drive("");
    until("its data is dated", async || number_at(&master, TICK_KEY) > 1).await;
    drive.ask_all().await.expect("it leads");
    run_all(&master, &["SET key value"]);
    let folder = master.client().run("CONFIG GET dir").items()[1].text();
    master.client().send("SHUTDOWN\r\n");
    until("it has ended", async || Client::try_connect(master.address()).is_err()).await;
    let snapshot = std::fs::read(format!("{folder}/dump.rdb")).expect("it has saved");
    master.restart_with(Some(&snapshot));
    until("its run is recorded", async || !meta.group_1().await.restarted_run_id.is_empty()).await;
    assert_eq!(meta.state().await.losses, []);
    assert_eq!(missing(&master, &["key".to_owned()]), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_promotion_of_a_server_that_follows_nobody_is_a_possible_loss() {
    let (master, other) = (redis(), redis());
    run_all(&master, &["MSET a 1 b 2"]);
    run_all(&other, &["SET a 1"]);
    let meta = Meta::with_group(&[&master.address(), &other.address()]).await;
    let _drive = meta.drive("");
    let forced = pb::GroupFailover { group: 1, target: other.address(), ..Default::default() };
    meta.ok(pb::command::Change::GroupFailover(forced)).await;
    meta.settled().await;
    assert_eq!(meta.state().await.losses[0].extent(), pb::data_loss::Extent::Unknown);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_promotion_keeps_a_replica_that_has_more_writes_and_no_tick() {
    let (mut master, lagging, newer) = (redis(), redis(), redis());
    replicate(&lagging, &master);
    replicate(&newer, &master);
    let meta = Meta::with_group(&[&master.address(), &lagging.address(), &newer.address()]).await;
    let drive = meta.drive("");
    until("both are in step", async || {
        meta.group_1().await.servers[1..].iter().all(|it| it.in_step)
    })
    .await;
    drop(drive);
    run_all(&lagging, &["CONFIG SET masteruser nobody", "CLIENT KILL TYPE master"]);
    // As in a full cache.
    run_all(&master, &[&format!("DEL {TICK_KEY}"), "SET key value"]);
    until("it has the write", async || missing(&newer, &["key".to_owned()]).is_empty()).await;
    master.kill();
    let forced = pb::GroupFailover { group: 1, target: lagging.address(), ..Default::default() };
    meta.ok(pb::command::Change::GroupFailover(forced)).await;
    let _drive = meta.drive("");
    let is_kept = |it: &pb::Server| {
        it.address == newer.address() && it.deposed.as_ref().is_some_and(|it| it.kept)
    };
    until("it is kept", async || meta.group_1().await.servers.iter().any(is_kept)).await;
    assert_eq!(newer.client().run("GET key").text(), "value");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_has_skipped_commands_is_promoted_only_after_a_full_sync() {
    let (master, replica) = (redis(), redis_with("--rename-command LPUSH other"));
    replicate(&replica, &master);
    run_all(&master, &["LPUSH list element"]);
    let meta = Meta::with_group(&[&master.address(), &replica.address()]).await;
    let drive = meta.drive("");
    until("it is noticed", async || meta.group_1().await.servers[1].incomplete).await;
    meta.promote(&replica.address()).await;
    assert!(meta.settled().await.promotion_failure.contains("could not run commands"));
    sync(&meta, &replica.address()).await;
    meta.settled().await;
    drive.ask_all().await.expect("it leads");
    assert!(!meta.group_1().await.servers[1].incomplete);
    assert_eq!(replica.client().run("LLEN list"), Value::Integer(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_master_that_restarts_with_replicaof_keeps_its_data() {
    let mut old = redis();
    let mut new = redis_with(&format!("--replicaof 127.0.0.1 {}", old.port()));
    let meta = Meta::with_group(&[&old.address(), &new.address()]).await;
    let drive = meta.drive("");
    whole(&meta, &new).await;
    meta.promote(&new.address()).await;
    is_replaced(&meta, (&old, &new), &[]).await;
    let warnings = remarks("", 1, &drive.facts()[&new.address()]);
    assert!(warnings.iter().any(|it| Code::StartsAsReplica.is_of(it)), "{warnings:?}");
    old.kill();
    let keys = write(&new, &new);
    let snapshot = new.snapshot();
    new.restart_with(Some(&snapshot));
    until("it is detached", async || is_master(&new)).await;
    old.restart();
    is_replaced(&meta, (&old, &new), &keys).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sync_leaves_no_file_on_servers_without_persistence() {
    let (master, replica) = (redis_with("--repl-diskless-sync no"), redis());
    let meta = Meta::with_group(&[&master.address(), &replica.address()]).await;
    let _drive = meta.drive("");
    sync(&meta, &replica.address()).await;
    until("it follows", async || is_linked(&replica, &master)).await;
    let folder = replica.client().run("CONFIG GET dir").items()[1].text();
    assert!(!std::path::Path::new(&folder).join("dump.rdb").exists());
    until("its position is stored", async || meta.group_1().await.servers[1].unsaved.is_some())
        .await;
    until("a snapshot that somebody wants is safe", async || {
        // Before Redis 7.0, a save in the first second goes unnoticed.
        run_all(&master, &["SAVE"]);
        master.client().run("CONFIG GET rdb-del-sync-files").items()[1].text() == "no"
    })
    .await;
}

#[tokio::test]
async fn a_demoted_master_takes_no_writes_even_if_replicas_are_writable() {
    let (server, servers) =
        (redis_with("--replica-read-only no"), RedisServers::new(String::new()));
    let address = server.address();
    let seen = servers.poll(&address).await.expect("it answers");
    servers
        .admit(&address, (seen.stored_run_id(), 1), Marks { fence: 1, order: 0 })
        .await
        .expect("it is in that run");
    servers.poll(&address).await.expect("it answers");
    run_all(&server, &["REPLICAOF 127.0.0.1 0"]);
    assert!(server.client().run("SET a b").error().is_some_and(|why| why.starts_with("READONLY")));
    run_all(&server, &["CONFIG SET replica-read-only no"]);
    let pulse = servers.check_health(&address, Some((seen.stored_run_id(), 9))).await;
    assert_eq!(pulse, HealthCheck::WITHOUT_MASTER);
    assert!(servers.raise(&address, Marks { fence: 9, order: 9 }).await.is_err());
}

#[tokio::test]
async fn a_full_server_without_enough_replicas_can_be_marked_and_cut_off() {
    let server =
        redis_with("--maxmemory 1 --min-replicas-to-write 1 --replica-ignore-maxmemory no");
    mark(&server, Marks { fence: 9, order: 9 }).await;
    run_all(&server, &["REPLICAOF 127.0.0.1 0"]);
    RedisServers::new(String::new()).cut_off(&server.address()).await.expect("it is cut off");
    for name in ["maxmemory", "min-replicas-to-write"] {
        assert_eq!(server.client().call(&["CONFIG", "GET", name]).items()[1].text(), "1");
    }
}
