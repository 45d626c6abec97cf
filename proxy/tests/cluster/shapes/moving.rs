//! Round trips of all types under writes. One Redis gets the same writes, and is the reference.

use super::*;
use codis_testbed::{converges, release_for};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

/// A time in 2065.
const FAR: u64 = 3_000_000_000_000;

/// The writes of one round. Their effect does not depend on the time.
fn writes(round: usize) -> Vec<String> {
    let (few, long, id) = (round % 7, "x".repeat(100), round + 1);
    let size = if few == 0 { long.as_str() } else { "" };
    vec![
        format!("SET text:{round} {round} PXAT {FAR}"),
        format!("DEL text:{}", round / 2),
        format!("INCR counter:{few}"),
        format!("HSET hash:{few} f{round} v{size}"),
        format!("HSET fields:{few} f{round} v{size} g w"),
        format!("HPEXPIREAT fields:{few} {FAR} FIELDS 1 f{round}"),
        format!("RPUSH list:{few} {round}{size}"),
        format!("PEXPIREAT list:{few} {}", FAR + round as u64),
        format!("SADD set:{few} m{round}{size}"),
        format!("SADD numbers:{few} {round}"),
        format!("ZADD zset:{few} {round}.5 m{round}{size}"),
        format!("PFADD log:{few} {round}"),
        format!("XADD stream:{few} MAXLEN 50 {id}-1 f {round}{size}"),
        format!("XGROUP CREATE stream:{few} readers 0"),
        format!("XREADGROUP GROUP readers one COUNT 1 STREAMS stream:{few} >"),
        format!("XACK stream:{few} readers {}-1", id.saturating_sub(14)),
    ]
}

/// Does `work` while a client writes. `rounds` counts them, and `work` can wait for some more.
fn while_written(
    rounds: &AtomicUsize,
    mut write: impl FnMut(&str) + Send,
    work: impl FnOnce(&dyn Fn()),
) {
    struct End<'a>(&'a AtomicBool);
    impl Drop for End<'_> {
        fn drop(&mut self) {
            self.0.store(true, Relaxed);
        }
    }
    let enough = AtomicBool::new(false);
    let await_writes = || {
        let until = rounds.load(Relaxed) + sized(20, 150);
        converges("the client writes", || rounds.load(Relaxed) > until);
    };
    std::thread::scope(|scope| {
        let _end = End(&enough);
        scope.spawn(|| {
            while !enough.load(Relaxed) {
                writes(rounds.fetch_add(1, Relaxed)).iter().for_each(|line| write(line));
                std::thread::sleep(std::time::Duration::from_millis(5));
            }
        });
        await_writes();
        work(&await_writes);
    });
}

fn of_release(name: &str) -> Option<Redis> {
    let program = Some(release_for("a round trip", name)?);
    let args = ["--repl-diskless-sync-delay", "0"].map(str::to_owned).to_vec();
    Some(Redis::start_with(RedisOptions { program, args, ..Default::default() }))
}

/// Moves all slots from one release to another one, and back.
fn move_there_and_back([first, second]: [&str; 2], settings: &str) {
    let [Some(reference), Some(old), Some(new)] = [first, first, second].map(of_release) else {
        return;
    };
    let (cluster, has_fields) = (start(1), second != "redis-6.2");
    let admin = &cluster.admin;
    admin.run(&format!("create {} --replicas 0 --confirm", old.address()));
    admin.run("group create --gid 2");
    admin.run(&format!("group add --gid 2 --addr {}", new.address()));
    admin.run(&format!("config set migration_big_bytes=2kb {settings}"));
    let (mut product, mut single, rounds) =
        (cluster.proxies[0].client(), reference.client(), AtomicUsize::new(0));
    eventually("the proxy serves", || product.run("DBSIZE").error().is_none());
    for gid in [1, 2] {
        let write = |line: &str| {
            if has_fields || !line.starts_with("HPEXPIREAT") {
                assert_eq!(product.run(line), single.run(line), "{line}");
            }
        };
        while_written(&rounds, write, |_| {
            _ = admin.run(&format!("group drain --gid {gid} --confirm --wait"))
        });
        admin.run(&format!("verify --from {}", reference.address()));
        assert_eq!(groups(admin)[gid - 1].0, 0);
    }
}

#[test]
fn a_product_changes_from_redis_to_valkey_and_back() {
    move_there_and_back(["redis-8.8", "valkey-9.1"], "migration_snapshot=always");
}

#[test]
#[ignore = "runs in make test-full"]
fn a_product_changes_to_an_older_release_and_back() {
    move_there_and_back(["valkey-9.1", "redis-8.8"], "migration_snapshot=never");
    move_there_and_back(["redis-8.8", "redis-6.2"], "migration_snapshot=always");
}

#[test]
fn a_type_that_the_target_lacks_refuses_the_plan_or_stops_the_move() {
    let [Some(old), Some(new)] = ["redis-8.8", "valkey-9.1"].map(of_release) else { return };
    let cluster = start(1);
    let admin = &cluster.admin;
    admin.run(&format!("create {} --replicas 0 --confirm", old.address()));
    let scale = format!("scale --add {} --confirm --detach", new.address());
    for (line, kind) in [("VADD rare VALUES 2 1 2 e", "vectorset"), ("ARSET rare 5 v", "array")] {
        assert_eq!(old.client().pipeline(&["DEL rare", line])[1], Value::Integer(1));
        let refusal = admin.refused(&scale);
        assert!(refusal.contains(&format!("lacks the type {kind}")), "{refusal}");
    }
    old.client().run("DEL rare");
    admin.run("slots pause");
    admin.run(&scale);
    eventually("the group is there", || {
        admin.try_run("group drain --gid 1 --confirm").code == Some(0)
    });
    old.client().run("ARSET rare 5 v");
    admin.run("slots resume");
    eventually("it is named", || admin.run("slots status").contains("cannot hold the array"));
    old.client().run("DEL rare");
    converges("the slots move", || groups(admin)[1].0 == 1024);
}
