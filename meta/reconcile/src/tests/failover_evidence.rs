//! What the leader does on real servers when evidence is missing, or releases differ.

use codis_conventions::reserved::TICK_KEY;
use codis_proto::link::v1::Silence;
use codis_proto::meta::v1 as pb;
use codis_testbed::{Redis, RedisOptions, Value, release_for};
use pb::command::Change;

use super::failover_servers::{group, is_replaced, sync_after_crash, whole, write};
use super::fixture::{Meta, missing, number_at, redis, replicate, saving_redis, until};
use super::moves_fixture::{at_rest, fill, meta_of, queue};
use crate::Operations;
use crate::redis::servers::RedisServers;
use crate::server::Servers;
use crate::{Reconciler, is_serving};

/// Waits until the leader reports a problem with these words.
async fn reports(drive: &Reconciler, words: &str) {
    until(words, async || drive.problems().iter().any(|problem| problem.text.contains(words)))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_that_lost_its_data_waits_for_a_silent_replica_until_that_is_removed() {
    let (mut master, mut replica) = (redis(), redis());
    let (meta, drive) = group(&master, &replica).await;
    write(&master, &replica);
    replica.kill();
    master.restart();
    reports(&drive, &format!("a replica may have more data: the data of {} is", replica.address()))
        .await;
    let servers = RedisServers::new(String::new());
    let is_admitted =
        async || servers.observe(&master.address()).await.is_ok_and(|it| it.is_admitted);
    assert!(!is_admitted().await);
    let serves = || drive.facts().get(&master.address()).is_some_and(is_serving);
    until("no sync is advised", async || !serves()).await;
    meta.ok(Change::ServerRemove(pb::ServerRemove { group: 1, address: replica.address() })).await;
    until("it is admitted", is_admitted).await;
    assert_eq!(meta.state().await.losses[0].extent(), pb::data_loss::Extent::All);
    until("it serves", async || serves()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "runs in make test-full"]
async fn a_snapshot_from_elsewhere_neither_wipes_the_replica_nor_is_wiped() {
    let (mut master, replica, other) = (redis(), redis(), redis());
    assert_eq!(other.client().run("SET foreign data"), Value::ok());
    let (meta, _drive) = group(&master, &replica).await;
    let keys = write(&master, &replica);
    master.restart_with(Some(&other.snapshot()));
    until("it is kept", async || {
        meta.group_1().await.servers[1].sync_failure.contains("1 keys of unknown age and origin")
    })
    .await;
    assert_eq!(missing(&replica, &keys), Vec::<String>::new());
    assert_eq!(master.client().run("GET foreign").text(), "data");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_that_only_a_proxy_cannot_reach_is_reported() {
    let (master, replica) = (redis(), redis());
    let (_meta, drive) = group(&master, &replica).await;
    let silence = Silence { address: master.address(), ms: 9000, ..Silence::default() };
    until("it is reported", async || {
        drive.heard("cut off", vec![silence.clone()]);
        drive.heard("connected", Vec::new());
        drive.problems().iter().any(|problem| problem.text.contains("but not 1 of the 2 proxies"))
    })
    .await;
    until("that ends with the reports", async || drive.problems().is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_is_not_promoted_if_writes_need_a_replica_and_none_could_follow_it() {
    let start = |name| {
        let program = Some(release_for("mixed releases", name)?);
        let args = ["--repl-diskless-sync-delay", "0"].map(str::to_owned).into();
        Some(Redis::start_with(RedisOptions { program, args, ..RedisOptions::default() }))
    };
    let releases = ["redis-7.0", "redis-8.8", "redis-8.8", "redis-8.8"];
    let [Some(old), Some(new), Some(mut dead), Some(unsynced)] = releases.map(start) else {
        return;
    };
    replicate(&new, &old);
    replicate(&dead, &old);
    assert_eq!(unsynced.client().run("SET own data"), Value::ok());
    let addresses = [&old, &new, &dead, &unsynced].map(Redis::address);
    let meta = Meta::with_group(&addresses.each_ref().map(String::as_str)).await;
    let drive = meta.drive("");
    let is_polled = |address| drive.facts().get(address).is_some_and(|it| it.error.is_empty());
    until("the leader has polled all", async || addresses.iter().all(is_polled)).await;
    dead.kill();
    until("it knows that one is down", async || !is_polled(&addresses[2])).await;
    for (needed, master) in [("1", &old), ("0", &new)] {
        new.client().call(&["CONFIG", "SET", "min-replicas-to-write", needed]);
        let is_known = async || !meta.group_1().await.servers[1].run_id.is_empty();
        until("the leader knows the replica", is_known).await;
        meta.promote(&new.address()).await;
        let group = meta.settled().await;
        assert_eq!(group.servers[0].address, master.address(), "{}", group.promotion_failure);
        assert_eq!(group.promotion_failure.contains("lack of replicas"), needed == "1");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_replica_gets_the_last_writes_of_a_newer_one_and_becomes_the_master() {
    let start = |name| {
        let program = Some(release_for("mixed releases", name)?);
        let args = ["--repl-diskless-sync-delay", "0"].map(str::to_owned).into();
        Some(Redis::start_with(RedisOptions { program, args, ..RedisOptions::default() }))
    };
    let [Some(mut master), Some(old), Some(new)] =
        ["redis-7.0", "redis-7.0", "redis-8.8"].map(start)
    else {
        return;
    };
    replicate(&old, &master);
    replicate(&new, &master);
    let meta = Meta::with_failovers(&[&master.address(), &old.address()]).await;
    let drive = meta.drive("");
    let fit = drive.check_new_server(1, &new.address()).await.expect("it can follow");
    assert!(fit.notes.iter().any(|note| note.text.contains("runs a newer release")), "{fit:?}");
    let added = pb::ServerAdd { group: 1, address: new.address(), ..Default::default() };
    meta.ok(Change::ServerAdd(added)).await;
    whole(&meta, &old).await;
    whole(&meta, &new).await;
    // The older replica cannot connect again before the master is gone.
    assert_eq!(master.client().run("ACL SETUSER codis-replica off"), Value::ok());
    assert_eq!(old.client().run("CLIENT KILL TYPE master"), Value::Integer(1));
    let keys = write(&master, &new);
    master.kill();
    is_replaced(&meta, (&new, &old), &keys).await;
    master.restart();
    is_replaced(&meta, (&master, &old), &keys).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "runs in make test-full"]
async fn a_snapshot_that_is_older_than_the_masters_last_one_is_kept() {
    let (mut master, replica) = (redis(), redis());
    if !master.client().run("INFO persistence").text().contains("rdb_saves:") {
        return codis_testbed::not_applicable("the server does not count its snapshots");
    }
    let (meta, drive) = group(&master, &replica).await;
    write(&master, &replica);
    let backup = master.snapshot();
    assert_eq!(master.client().run("SET key:0 damaged"), Value::ok());
    let backed_up = number_at(&master, TICK_KEY);
    until("time has passed", async || number_at(&master, TICK_KEY) > backed_up + 8).await;
    let _ = master.snapshot();
    drive.ask_all().await.expect("it leads");
    let saved = number_at(&master, TICK_KEY);
    until("the leader has seen it", async || number_at(&master, TICK_KEY) > saved + 1).await;
    master.restart_with(Some(&backup));
    until("it is kept", async || {
        meta.group_1().await.servers[1].sync_failure.contains("someone may have restored")
    })
    .await;
    assert_eq!(master.client().run("GET key:0").text(), "value");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "runs in make test-full"]
async fn a_restored_master_that_restarts_is_not_replaced_by_the_server_that_was_given_up() {
    let (mut master, replica) = (redis(), redis());
    let (meta, _drive) = group(&master, &replica).await;
    write(&master, &replica);
    until("it has a tick", async || number_at(&master, TICK_KEY) > 0).await;
    let backup = master.snapshot();
    assert_eq!(master.client().run("SET key:0 damaged"), Value::ok());
    let saved = number_at(&master, TICK_KEY);
    until("the replica is newer", async || number_at(&replica, TICK_KEY) > saved + 3).await;
    master.restart_with(Some(&backup));
    let is_kept = async |server: &Redis| {
        let other = meta.group_1().await.servers.remove(1);
        other.address == server.address() && other.deposed.is_some_and(|it| it.kept)
    };
    until("it is kept", async || is_kept(&master).await).await;
    let forced = pb::GroupFailover { group: 1, target: master.address(), ..Default::default() };
    meta.ok(Change::GroupFailover(forced)).await;
    until("the other one is kept", async || is_kept(&replica).await).await;
    master.restart_with(Some(&backup));
    let servers = RedisServers::new(String::new());
    until("it is admitted", async || {
        servers.observe(&master.address()).await.is_ok_and(|it| it.is_admitted)
    })
    .await;
    assert!(is_kept(&replica).await);
    assert_eq!(master.client().run("GET key:0").text(), "value");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "runs in make test-full"]
async fn a_replica_that_starts_as_a_master_from_an_older_snapshot_than_its_last_is_kept() {
    let (master, mut replica) = (saving_redis(), saving_redis());
    if !master.client().run("INFO persistence").text().contains("rdb_saves:") {
        return codis_testbed::not_applicable("the server does not count its snapshots");
    }
    let (_meta, drive) = group(&master, &replica).await;
    write(&master, &replica);
    until("it has a tick", async || number_at(&replica, TICK_KEY) > 0).await;
    let backup = replica.snapshot();
    assert_eq!(master.client().run("SET key:0 damaged"), Value::ok());
    let backed_up = number_at(&master, TICK_KEY);
    until("time has passed", async || number_at(&replica, TICK_KEY) > backed_up + 8).await;
    let _ = replica.snapshot();
    drive.ask_all().await.expect("it leads");
    let saved = number_at(&master, TICK_KEY);
    until("the leader has seen it", async || number_at(&master, TICK_KEY) > saved + 1).await;
    replica.restart_with(Some(&backup));
    reports(&drive, "It may have the only copy").await;
    let reported = number_at(&master, TICK_KEY);
    until("time has passed", async || number_at(&master, TICK_KEY) > reported + 2).await;
    assert_eq!(replica.client().run("GET key:0").text(), "value");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "runs in make test-full"]
async fn a_snapshot_from_before_a_move_is_kept_only_if_the_group_has_lost_its_own_keys() {
    for is_flushed in [false, true] {
        let (mut master, replica, target) = (saving_redis(), redis(), redis());
        replicate(&replica, &master);
        let meta = meta_of(&[&master, &replica], &[&target]).await;
        let _drive = meta.drive("");
        whole(&meta, &replica).await;
        fill(&master, 0, 1000);
        fill(&master, 3, 1000);
        let snapshot = master.snapshot();
        let saved = number_at(&master, TICK_KEY);
        queue(&meta, 0, 511, 2).await;
        at_rest(&meta).await;
        if is_flushed {
            assert_eq!(master.client().run("FLUSHALL"), Value::ok());
        }
        let now = number_at(&master, TICK_KEY).max(saved);
        until("the replica is newer", async || number_at(&replica, TICK_KEY) > now + 1).await;
        master.restart_with(Some(&snapshot));
        if is_flushed {
            until("it is kept", async || {
                meta.group_1().await.servers[1].sync_failure.contains("someone may have restored")
            })
            .await;
        } else {
            sync_after_crash(&meta, &master).await;
            is_replaced(&meta, (&master, &replica), &[]).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_was_the_master_for_a_while_is_protected_again() {
    let (first, second) = (redis(), redis());
    let (meta, _drive) = group(&first, &second).await;
    for (old, new) in [(&first, &second), (&second, &first)] {
        let port = new.port().to_string();
        assert_eq!(old.client().call(&["FAILOVER", "TO", "127.0.0.1", &port]), Value::ok());
        is_replaced(&meta, (old, new), &[]).await;
        whole(&meta, old).await;
    }
}
