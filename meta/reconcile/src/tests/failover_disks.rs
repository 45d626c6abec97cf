//! Masters that cannot write to their disks.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use codis_testbed::{Redis, RedisOptions, Value};

use super::failover_servers::{group, is_replaced, leads, write};
use super::fixture::{Meta, is_linked, is_master, missing, redis, replicate, until};

/// A server with an append-only file, which survives a limit on the size of its files.
fn with_aof() -> (Redis, tempfile::TempDir) {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let program = folder.path().join("redis-server");
    let script = format!("#!/bin/sh\ntrap '' XFSZ\nexec {} \"$@\"\n", Redis::program().display());
    std::fs::write(&program, script).expect("it can be written");
    std::fs::set_permissions(&program, PermissionsExt::from_mode(0o755)).expect("it is ours");
    let args = ["--appendonly", "yes", "--repl-diskless-sync-delay", "0"].map(str::to_owned).into();
    let options = RedisOptions { program: Some(program), args, ..RedisOptions::default() };
    (Redis::start_with(options), folder)
}

fn limit_files(server: &Redis, bytes: &str) {
    let args = [format!("--pid={}", server.process().id()), format!("--fsize={bytes}:")];
    assert!(Command::new("prlimit").args(args).status().expect("it runs").success());
}

async fn fill_disk(server: &Redis) {
    limit_files(server, "1");
    until("it refuses writes", async || server.client().run("INCR full").error().is_some()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_with_a_full_disk_is_replaced_and_follows_when_it_has_room_again() {
    let ((master, _folder), replica) = (with_aof(), redis());
    let (meta, _drive) = group(&master, &replica).await;
    let keys = write(&master, &replica);
    fill_disk(&master).await;
    leads(&meta, &replica).await;
    assert_eq!(replica.client().run("GET full"), master.client().run("GET full"));
    assert_eq!(replica.client().run("SET key value"), Value::ok());
    assert!(is_master(&master), "as a replica, it would exit");
    limit_files(&master, "unlimited");
    is_replaced(&meta, (&master, &replica), &keys).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_needs_no_write_on_the_old_master() {
    let ((master, _folder), replica) = (with_aof(), redis());
    replicate(&replica, &master);
    let meta = Meta::with_group(&[&master.address(), &replica.address()]).await;
    let _drive = meta.drive("");
    let keys = write(&master, &replica);
    fill_disk(&master).await;
    meta.promote(&replica.address()).await;
    let group = meta.settled().await;
    assert_eq!((&*group.promotion_failure, &group.servers[0].address), ("", &replica.address()));
    assert_eq!(missing(&replica, &keys), Vec::<String>::new());
    limit_files(&master, "unlimited");
    until("the old master follows", async || is_linked(&master, &replica)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_whose_snapshots_fail_is_replaced_but_one_at_maxmemory_is_not() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let dir = folder.path().display().to_string();
    let args = ["--save", "3600 1", "--dir", &dir, "--repl-diskless-sync-delay", "0"];
    let args = args.map(str::to_owned).into();
    let master = Redis::start_with(RedisOptions { args, ..RedisOptions::default() });
    let replica = redis();
    let (meta, _drive) = group(&master, &replica).await;
    let keys = write(&master, &replica);
    let tick = || master.client().run("GET __codis_tick__");
    assert_eq!(master.client().run("CONFIG SET maxmemory 1"), Value::ok());
    for _ in 0..2 {
        let before = tick();
        until("the leader checks it again", async || tick() != before).await;
    }
    assert_eq!(meta.group_1().await.servers[0].address, master.address());
    assert_eq!(master.client().run("CONFIG SET maxmemory 0"), Value::ok());
    drop(folder);
    master.client().run("BGSAVE");
    leads(&meta, &replica).await;
    assert_eq!(missing(&replica, &keys), Vec::<String>::new());
}
