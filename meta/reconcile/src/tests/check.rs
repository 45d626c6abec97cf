//! Checks of servers that are to be added.

use codis_conventions::reserved::ORDER_KEY;
use codis_testbed::{Redis, RedisOptions};

use super::fixture::{Meta, mark, number_at, redis, replicate};
use crate::Operations;
use crate::Reconciler;
use crate::server::Marks;

fn redis_with(args: &[&str]) -> Redis {
    let args = args.iter().map(|arg| (*arg).to_owned()).collect();
    Redis::start_with(RedisOptions { args, ..RedisOptions::default() })
}

async fn refusal(drive: &Reconciler, gid: u32, server: &Redis) -> String {
    let address = server.address();
    let refusal =
        drive.check_new_server(gid, &address).await.expect_err("it is refused").to_string();
    assert!(refusal.contains(&address), "{refusal}");
    refusal
}

/// The notes on a server that can be added.
async fn notes_on(drive: &Reconciler, server: &Redis) -> Vec<String> {
    let fit = drive.check_new_server(1, &server.address()).await.expect("it will do");
    codis_problems::texts(&fit.notes)
}

#[tokio::test(flavor = "multi_thread")]
async fn unsuitable_servers_are_refused_with_advice() {
    let meta = Meta::start().await;
    meta.group(1, &[]).await;
    let drive = meta.drive("");
    let mut dead = redis();
    dead.kill();
    let cluster = redis_with(&["--cluster-enabled", "yes"]);
    let replica = redis();
    let of = redis();
    replicate(&replica, &of);
    let locked = Redis::start_with_password("secret");
    let marked = redis();
    mark(&marked, Marks { fence: 1_000_000, order: 0 }).await;
    let renamed = redis_with(&["--rename-command", "CLIENT", "HIDDEN"]);
    for (server, words) in [
        (&renamed, "rename-command CLIENT"),
        (&dead, "start the server first"),
        (&cluster, "cluster-enabled no"),
        (&replica, "REPLICAOF NO ONE"),
        (&locked, "NOAUTH"),
        (&marked, "another metadata group"),
    ] {
        let refusal = refusal(&drive, 1, server).await;
        assert!(refusal.contains(words), "{refusal}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unneeded_password_is_detected() {
    let meta = Meta::start().await;
    meta.group(1, &[]).await;
    let drive = meta.drive("secret");
    let (open, other) = (redis(), Redis::start_with_password("other"));
    for server in [&open, &other] {
        let refusal = refusal(&drive, 1, server).await;
        assert!(refusal.contains("requirepass"), "{refusal}");
    }
    let good = Redis::start_with_password("secret");
    assert_eq!(notes_on(&drive, &good).await, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_server_is_a_master_and_gets_the_fence_of_the_state() {
    let meta = Meta::start().await;
    meta.group(1, &[]).await;
    let drive = meta.drive("");
    let few = redis_with(&["--databases", "4"]);
    let notes = notes_on(&drive, &few).await;
    assert!(notes.len() == 1 && notes[0].contains("4 databases"), "{notes:?}");
    let master = redis();
    assert_eq!(notes_on(&drive, &master).await, Vec::<String>::new());
    let epoch = meta.state().await.epoch;
    drive.prepare_master(&master.address()).await.expect("it answers");
    assert!(number_at(&master, ORDER_KEY) >= epoch);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_further_server_is_or_becomes_a_replica_of_the_groups_master() {
    let master = redis();
    let meta = Meta::with_group(&[&master.address()]).await;
    let drive = meta.drive("");
    let replica = redis();
    replicate(&replica, &master);
    assert_eq!(notes_on(&drive, &replica).await, Vec::<String>::new());
    let own = redis();
    assert!(own.client().run("SET own data").error().is_none());
    let notes = notes_on(&drive, &own).await;
    let note = notes.first().map_or("", String::as_str);
    assert!(note.contains("1 keys") && note.contains("group sync --addr"), "{note}");
    let (of, foreign) = (redis(), redis());
    replicate(&foreign, &of);
    let reason = refusal(&drive, 1, &foreign).await;
    assert!(reason.contains(&format!("a replica of 127.0.0.1:{}", of.port())), "{reason}");
    let few = redis_with(&["--databases", "4"]);
    let reason = refusal(&drive, 1, &few).await;
    assert!(reason.contains("databases 16"), "{reason}");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_server_under_two_addresses_is_detected() {
    let mut master = redis();
    let meta = Meta::with_group(&[&master.address()]).await;
    meta.group(2, &[]).await;
    let drive = meta.drive("");
    let alias = format!("localhost:{}", master.port());
    // This also works just after a leader has started, and if the server was restarted since it was
    // last polled.
    for restarted in [false, true] {
        if restarted {
            master.restart();
        }
        for gid in [1, 2] {
            let refusal =
                drive.check_new_server(gid, &alias).await.expect_err("it is refused").to_string();
            assert!(refusal.contains("the same server as"), "{refusal}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_lacks_a_needed_command_is_refused_by_its_name() {
    let meta = Meta::start().await;
    meta.group(1, &[]).await;
    let drive = meta.drive("");
    for name in ["EVAL", "INFO", "MULTI", "EXEC", "WATCH", "DEL", "PSYNC", "RESTORE"] {
        let renamed = redis_with(&["--rename-command", name, "hidden"]);
        let forbidden = redis();
        let rule = format!("ACL SETUSER default -{name}");
        assert_eq!(forbidden.client().run(&rule).error(), None);
        for server in [&renamed, &forbidden] {
            let refusal = refusal(&drive, 1, server).await;
            assert!(refusal.contains(&format!("forbidden {name},")), "{refusal}");
            assert_eq!(server.client().run("DBSIZE").integer(), 0, "no command has run");
        }
    }
    let hide = |name| ["--rename-command", name, if name == "SLAVEOF" { "one" } else { "two" }];
    let neither = redis_with(&[hide("REPLICAOF"), hide("SLAVEOF")].concat());
    assert!(refusal(&drive, 1, &neither).await.contains("forbidden REPLICAOF,"));
    assert_eq!(notes_on(&drive, &redis_with(&hide("REPLICAOF"))).await, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_only_loses_a_guarantee_is_added_with_a_note() {
    let meta = Meta::start().await;
    meta.group(1, &[]).await;
    let drive = meta.drive("");
    for name in ["CONFIG", "ACL", "WAIT", "BGSAVE", "SCRIPT"] {
        let notes = notes_on(&drive, &redis_with(&["--rename-command", name, "hidden"])).await;
        assert!(notes.len() == 1 && notes[0].contains(name), "{notes:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_that_a_server_repeats_is_not_in_the_refusal() {
    let meta = Meta::start().await;
    meta.group(1, &[]).await;
    let server = redis_with(&["--rename-command", "AUTH", "hidden"]);
    let refusal = refusal(&meta.drive("sesame"), 1, &server).await;
    assert!(refusal.contains("AUTH") && !refusal.contains("sesame"), "{refusal}");
}
