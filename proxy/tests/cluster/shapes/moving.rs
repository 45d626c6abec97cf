//! Round trips of all types under writes. One Redis gets the same writes, and is the reference.

use super::*;
use codis_testbed::{Client, converges, free_port, release_for};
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
        // Each step has its own patience, because a busy machine makes the writes slow.
        for _ in 0..sized(1, 8) {
            let until = rounds.load(Relaxed) + 20;
            converges("the client writes", || rounds.load(Relaxed) > until);
        }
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

/// A Redis Cluster of three masters.
fn redis_cluster() -> [Redis; 3] {
    let nodes = [0, 1, 2].map(|number| {
        let line = format!(
            "--cluster-enabled yes --cluster-port {} --repl-diskless-sync-delay 0",
            free_port()
        );
        let node = Redis::start_with(RedisOptions {
            args: line.split(' ').map(str::to_owned).collect(),
            ..Default::default()
        });
        node.client().run(&format!(
            "CLUSTER ADDSLOTSRANGE {} {}",
            number * 5462,
            (number * 5462 + 5461).min(16_383)
        ));
        node
    });
    let bus = nodes[0].client().run("CONFIG GET cluster-port").items()[1].text();
    for node in &nodes[1..] {
        node.client().run(&format!("CLUSTER MEET 127.0.0.1 {} {bus}", nodes[0].port()));
    }
    let serves =
        |node: &Redis| node.client().run("CLUSTER INFO").text().contains("cluster_state:ok");
    converges("the cluster serves", || nodes.iter().all(serves));
    nodes
}

/// Runs a copy while a client writes. `during` runs when the target has the key `copied`.
fn copy_under_writes(
    (admin, line): (&Admin, &str),
    (rounds, write): (&AtomicUsize, impl FnMut(&str) + Send),
    mut is_copied: impl FnMut() -> bool,
    during: impl FnOnce(),
) {
    let folder = tempfile::tempdir().expect("a folder");
    let line = format!("{line} --state {}", folder.path().join("state").display());
    let mut copy = None;
    while_written(rounds, write, |await_writes| {
        let copy = copy.insert(admin.spawn(&line, &folder.path().join("log")));
        converges("the snapshot is copied", || is_copied() || copy.ended().is_some());
        during();
        await_writes();
    });
    let mut copy = copy.expect("it has begun");
    copy.terminate();
    assert!(copy.wait().success(), "{}", copy.printed());
}

const LIBRARY: &str = "#!lua name=own\n\
                       redis.register_function('get', \
                       function(keys, args) return redis.call('GET', args[1]) end)";

#[test]
#[ignore = "runs in make test-full"]
fn a_redis_cluster_moves_in_and_out_again() {
    let (nodes, (cluster, servers)) = (redis_cluster(), created_with(1, servers_on(&[0; 4])));
    let (admin, rounds, reference) = (&cluster.admin, AtomicUsize::new(0), Redis::start());
    let (mut single, mut clients) = (reference.client(), nodes.each_ref().map(Redis::client));
    let on_nodes = |clients: &mut [Client; 3], line: &str| {
        let mut replies = clients.iter_mut().map(|client| client.run(line));
        replies
            .find(|it| !it.error().is_some_and(|error| error.starts_with("MOVED")))
            .expect("one has it")
    };
    let (mut product, at) = (cluster.proxies[0].client(), nodes[1].address());
    let write = |line: &str| {
        assert_eq!(
            on_nodes(&mut clients, line).error().is_some(),
            single.run(line).error().is_some(),
            "{line}"
        )
    };
    let is_copied = || (0..7).all(|few| product.run(&format!("EXISTS hash:{few}")).integer() == 1);
    copy_under_writes((admin, &format!("import --from {at}")), (&rounds, write), is_copied, || ());
    admin.run(&format!("verify --from {}", reference.address()));

    assert!(product.call(&["FUNCTION", "LOAD", LIBRARY]).error().is_none());
    for line in ["DEL hash:3", "MSET a 1 b 2 copied 3"] {
        assert_eq!(product.run(line), single.run(line));
    }
    let write = |line: &str| {
        for line in [line, "MSET a 1 b 2 c 3 d 4", "RENAME a e"]
            .into_iter()
            .take(if line.starts_with("INCR") { 3 } else { 1 })
        {
            assert_eq!(
                product.run(line).error().is_some(),
                single.run(line).error().is_some(),
                "{line}"
            );
        }
    };
    let is_copied = || on_nodes(&mut clients, "EXISTS copied").integer() == 1;
    let promote = || {
        let replica = groups(admin).swap_remove(0).1.swap_remove(1);
        admin.run(&format!("group promote --gid 1 --addr {replica}"));
    };
    copy_under_writes(
        (admin, &format!("copy-out --to {at} --exact")),
        (&rounds, write),
        is_copied,
        promote,
    );
    admin.run(&format!("verify --from {at} --to {}", reference.address()));
    let sizes = clients.iter_mut().map(|client| client.run("DBSIZE").integer());
    assert_eq!(sizes.sum::<i64>(), single.run("DBSIZE").integer());
    for client in &mut clients {
        let library = client.run("FUNCTION LIST WITHCODE").items()[0].clone();
        assert_eq!(library.items().last(), Some(&Value::bulk(LIBRARY)));
    }
    drop(servers);
}

#[test]
fn the_way_back_makes_the_old_server_equal_and_ends_if_slots_move() {
    let (cluster, servers) = created_with(1, servers_on(&[0; 4]));
    let (admin, old, rounds) = (&cluster.admin, Redis::start(), AtomicUsize::new(0));
    let (mut product, mut target) = (cluster.proxies[0].client(), old.client());
    target.run("MSET deleted old counter:1 100");
    product.run("SET copied 1");
    let line = format!("copy-out --to {} --exact", old.address());
    let mut is_copied = || target.run("DEL copied").integer() == 1;
    let refusal = admin.refused(&format!("copy-out --to {}", servers[0].address()));
    assert!(
        refusal.contains("server of a Codis product") || refusal.contains("READONLY"),
        "{refusal}"
    );

    let folder = tempfile::tempdir().expect("a folder");
    let state = format!("--state {}", folder.path().join("state").display());
    let mut copy = admin.spawn(&format!("{line} {state}"), &folder.path().join("log"));
    converges("the snapshot is copied", &mut is_copied);
    admin.run("slots migrate --beg 0 --end 9 --gid 2 --wait");
    assert!(!copy.wait().success() && copy.printed().contains("slots have begun to move"));
    converges("the sweep ends", || !admin.run("--json slots list").contains("\"run_id\""));

    let is_copied = || target.run("EXISTS copied").integer() == 1;
    copy_under_writes(
        (admin, &line),
        (&rounds, |line: &str| _ = product.run(line)),
        is_copied,
        || (),
    );
    admin.run(&format!("verify --from {}", old.address()));
    assert_eq!(target.run("DBSIZE"), product.run("DBSIZE"));
}
