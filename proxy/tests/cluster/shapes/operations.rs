//! Two operations at once. `make fleet PAIRS=1` runs every pair.

use codis_testbed::release_for;

use super::*;

const GENTLE: &str = "config set migration_async_numkeys=1 migration_interval=100ms";
const FULL_SPEED: &str = "config set migration_async_numkeys= migration_interval=";

/// Groups of one server each, with keys.
fn product(count: usize) -> (Cluster, Vec<Redis>) {
    let (cluster, servers) = (start(1), servers(count));
    cluster.admin.run(&format!("create {} --replicas 0 --confirm", listed(&servers)));
    eventually("the proxy serves", || cluster.proxies[0].client().run("DBSIZE").error().is_none());
    fill(&cluster);
    (cluster, servers)
}

fn master_of<'a>(cluster: &Cluster, servers: &'a [Redis], gid: usize) -> &'a Redis {
    let address = groups(&cluster.admin).swap_remove(gid - 1).1.swap_remove(0);
    servers.iter().find(|server| server.address() == address).expect("it was started here")
}

fn running(admin: &Admin) -> Vec<String> {
    let kind = |it: &Json| it["kind"].as_str().unwrap_or_default().to_owned();
    items(&json(admin, "operation list")["operations"]).iter().map(kind).collect()
}

fn await_rest(admin: &Admin) {
    eventually("nothing runs", || running(admin).is_empty());
}

fn count(server: &Redis, database: u32, pattern: &str) -> usize {
    let mut client = server.client();
    client.run(&format!("SELECT {database}"));
    client.run(&format!("KEYS {pattern}")).items().len()
}

#[test]
fn a_plan_keeps_a_later_drain_a_later_move_and_a_later_rule() {
    let (cluster, _servers) = product(2);
    let (admin, new) = (&cluster.admin, servers(1));
    admin.run("slots pause");
    admin.run(&format!("scale --add {} --confirm --detach", listed(&new)));
    eventually("its moves are queued", || running(admin).contains(&"move".to_owned()));
    assert!(admin.run("operation list").contains("moves are paused"));
    admin.run("group drain --gid 1 --confirm");
    admin.run("slots migrate --beg 1000 --end 1023 --gid 3 --confirm");
    admin.run("slots migrate --beg 900 --end 900 --gid 1 --confirm");
    admin.run("placement add --keys stock:1* --tag one --confirm --detach");
    assert!(admin.run("status").contains("waits for the change of placement rules"));
    admin.run("slots resume");
    await_rest(admin);
    assert_eq!((groups(admin)[0].0, slots(admin)), (1, vec![1, 511, 512]));
    assert!(items(&json(admin, "slots list")["slots"])[1000..].iter().all(|it| it["group"] == 3));
    assert!(admin.run("placement list").contains("stock:1*"));
    assert_filled(&cluster);
}

#[test]
fn an_amended_plan_ends_although_a_balance_would_need_a_move_to_an_older_release() {
    let Some(old) = release_for("a plan with two releases", "redis-6.2") else { return };
    let Some(new) = release_for("a plan with two releases", "redis-7.0") else { return };
    let run =
        |program| Redis::start_with(RedisOptions { program: Some(program), ..Default::default() });
    let (cluster, old, new) = (start(1), run(old), run(new));
    let admin = &cluster.admin;
    admin.run(&format!("create {} --replicas 0 --confirm", old.address()));
    admin.run("slots pause");
    admin.run(&format!("scale --add {} --confirm --detach", new.address()));
    eventually("its moves are queued", || running(admin).contains(&"move".to_owned()));
    admin.run("slots offline --beg 1000 --end 1023 --confirm");
    admin.run("slots resume");
    await_rest(admin);
    assert_eq!(slots(admin), [488, 512]);
}

#[test]
fn a_second_drain_sends_the_slots_of_the_first_one_elsewhere() {
    let (cluster, _servers) = product(3);
    let admin = &cluster.admin;
    for line in ["slots pause", "group drain --gid 1 --confirm", "group drain --gid 2 --confirm"] {
        admin.run(line);
    }
    admin.run("slots resume");
    await_rest(admin);
    assert_eq!(groups(admin).iter().map(|it| it.0).collect::<Vec<_>>(), [0, 0, 1024]);
    assert_filled(&cluster);
}

#[test]
fn a_group_whose_new_replica_was_removed_gets_no_slots() {
    let (cluster, _servers) = created(1, 2);
    let (admin, new) = (&cluster.admin, servers(2));
    for server in &new {
        server.client().run("CONFIG SET repl-diskless-sync-delay 60");
    }
    admin.run(&format!("scale --add {} --confirm --detach", listed(&new)));
    eventually("the replica has joined", || groups(admin).get(1).is_some_and(|it| it.1.len() == 2));
    let replica = groups(admin).swap_remove(1).1.swap_remove(1);
    admin.run(&format!("group del --gid 2 --addr {replica} --confirm"));
    eventually("the plan waits", || admin.run("operation list").contains("it has no replica"));
    assert_eq!(slots(admin), [0, 1024]);
}

#[test]
fn a_flush_makes_a_move_copy_only_its_database_again() {
    let (cluster, servers) = product(2);
    let (admin, [source, target]) =
        (&cluster.admin, [1, 2].map(|gid| master_of(&cluster, &servers, gid)));
    let mut cache = cluster.proxies[0].client();
    cache.run("SELECT 5");
    admin.run(GENTLE);
    admin.run("slots migrate --beg 0 --end 511 --gid 2 --confirm");
    eventually("copies arrive", || count(target, 0, "stock:*") > count_of_group_2());
    let key = |name: &str| format!("{{{}}}{name}", crate::bed::key_of(7));
    let mut write = |name: &str| {
        assert_eq!(cache.run(&format!("SET {} 1", key(name))), Value::ok());
        eventually("it is copied", || count(target, 5, &key(name)) == 1);
    };
    write("stale");
    source.client().pipeline(&["SELECT 5", "FLUSHDB"]);
    // A key that is written earlier is left to the new scan, which comes last.
    eventually("the copy is removed", || count(target, 5, &key("stale")) == 0);
    write("lost");
    target.client().pipeline(&["SELECT 5", "FLUSHDB"]);
    admin.run(FULL_SPEED);
    await_rest(admin);
    assert_eq!(cache.run("KEYS *"), Value::Array(vec![Value::bulk(key("lost"))]));
    assert_filled(&cluster);
    let stats = target.client().run("INFO commandstats").text();
    let calls = stats.split("cmdstat_restore:calls=").nth(1).and_then(|it| it.split(',').next());
    let calls: usize = calls.and_then(|calls| calls.parse().ok()).expect("keys were copied");
    // The two keys of the flushed database may be copied several times, but not the stock.
    assert!(calls <= stock() - count_of_group_2() + 8, "{calls} keys were copied");
}

/// How many keys of the stock are in the second half of the slots.
fn count_of_group_2() -> usize {
    let slot = |number: usize| codis_conventions::slots::slot(format!("stock:{number}").as_bytes());
    (0..stock()).filter(|number| slot(*number) >= 512).count()
}

#[test]
fn a_restored_state_removes_the_copies_of_an_interrupted_move_and_can_repeat_it() {
    let (mut cluster, servers) = product(2);
    let target = master_of(&cluster, &servers, 2);
    let file = cluster.proxies[0].folder().join("backup").display().to_string();
    cluster.admin.run(&format!("meta backup {file}"));
    cluster.admin.run(GENTLE);
    cluster.admin.run("slots migrate --beg 0 --end 511 --gid 2 --confirm");
    eventually("copies arrive", || count(target, 0, "stock:*") > count_of_group_2());
    let member = &mut cluster.group.members[0];
    member.kill();
    std::fs::remove_dir_all(member.data_dir()).expect("it has data");
    member.restart();
    let restore = format!("meta restore {file} --confirm");
    eventually("it is restored", || cluster.admin.try_run(&restore).code == Some(0));
    eventually("the copies are removed", || count(target, 0, "stock:*") == count_of_group_2());
    cluster.admin.run("slots migrate --beg 0 --end 511 --gid 2 --confirm --wait");
    assert_filled(&cluster);
}

#[test]
fn a_move_that_was_to_fit_evicts_nothing_until_an_operator_allows_it() {
    let (cluster, servers) = product(2);
    let (admin, target) = (&cluster.admin, master_of(&cluster, &servers, 2));
    target
        .client()
        .pipeline(&["CONFIG SET maxmemory 6mb", "CONFIG SET maxmemory-policy allkeys-lru"]);
    admin.run("slots pause");
    assert!(!admin.run("slots migrate --beg 7 --end 7 --gid 2 --confirm").contains("evict"));
    let script = "for i = 1, 2000 do redis.call('SET', KEYS[1] .. i, string.rep('v', 4000)) end";
    let tag = format!("{{{}}}", crate::bed::key_of(7));
    assert!(cluster.proxies[0].client().call(&["EVAL", script, "1", &tag]).error().is_none());
    admin.run("slots resume");
    let advice = "operation allow-eviction --gid 2";
    eventually("the move waits", || admin.run("operation list").contains(advice));
    assert!(target.client().run("INFO stats").text().contains("evicted_keys:0\r"));
    admin.run(advice);
    await_rest(admin);
    assert_eq!(slots(admin), [511, 513]);
}

#[test]
fn a_queued_move_waits_for_a_replica_that_has_become_too_small() {
    let (cluster, servers) = created(1, 4);
    let (admin, address) = (&cluster.admin, groups(&cluster.admin).swap_remove(1).1.swap_remove(1));
    let replica = servers.iter().find(|it| it.address() == address).expect("it was started here");
    let script = "for i = 1, 2000 do redis.call('SET', KEYS[1] .. i, string.rep('v', 4000)) end";
    let tag = format!("{{{}}}", crate::bed::key_of(7));
    assert!(cluster.proxies[0].client().call(&["EVAL", script, "1", &tag]).error().is_none());
    admin.run("slots pause");
    admin.run("slots migrate --beg 7 --end 7 --gid 2 --confirm");
    let small = ["CONFIG SET maxmemory 6mb", "CONFIG SET maxmemory-policy allkeys-lru"];
    replica.client().pipeline(&small);
    admin.run("slots resume");
    let obstacle = format!("{address} would have to evict keys");
    eventually("the move waits", || admin.run("operation list").contains(&obstacle));
    assert_eq!(slots(admin), [512, 512]);
    replica.client().run("CONFIG SET maxmemory 60mb");
    await_rest(admin);
    assert_eq!(slots(admin), [511, 513]);
}

#[test]
fn a_replica_that_becomes_too_small_during_a_copy_stops_the_move_and_is_not_promoted() {
    let (cluster, servers) = created(1, 4);
    let (admin, address) = (&cluster.admin, groups(&cluster.admin).swap_remove(1).1.swap_remove(1));
    let replica = servers.iter().find(|it| it.address() == address).expect("it was started here");
    let script = "for i = 1, 2000 do redis.call('SET', KEYS[1] .. i, string.rep('v', 4000)) end";
    let tag = format!("{{{}}}", crate::bed::key_of(7));
    assert!(cluster.proxies[0].client().call(&["EVAL", script, "1", &tag]).error().is_none());
    admin.run(GENTLE);
    admin.run("slots migrate --beg 7 --end 7 --gid 2 --confirm");
    eventually("the copy has begun", || count(replica, 0, &format!("{tag}*")) > 0);
    let small = ["CONFIG SET maxmemory 6mb", "CONFIG SET maxmemory-policy allkeys-lru"];
    replica.client().pipeline(&small);
    admin.run(FULL_SPEED);
    let obstacle = format!("{address} would have to evict keys");
    eventually("the move waits", || admin.run("operation list").contains(&obstacle));
    assert_eq!(slots(admin), [512, 512]);

    admin.run("operation allow-eviction --gid 2");
    await_rest(admin);
    assert_eq!(problem(admin, "ReplicasTooSmall")["arguments"]["servers"], address);
    let promote = format!("group promote --gid 2 --addr {address}");
    assert!(admin.refused(&promote).contains("has more data than its maxmemory"));
    assert_eq!(count(replica, 0, &format!("{tag}*")), 2000);
    admin.run("risk acknowledge --code ReplicasTooSmall --gid 2");
    admin.run(&promote);
}

#[test]
fn a_slow_copy_of_compressible_keys_stops_at_the_limit_and_keeps_saying_so() {
    let (cluster, servers) = product(2);
    let (admin, target) = (&cluster.admin, master_of(&cluster, &servers, 2));
    let mut client = cluster.proxies[0].client();
    for number in 0..60 {
        // It takes about 1 KB on the wire.
        client.call(&["SET", &format!("jobs:{number}"), &"v".repeat(100_000)]);
    }
    let own = count(target, 0, "jobs:*");
    admin.run("config set migration_async_numkeys=1 migration_interval=200ms");
    admin.run("slots pause");
    let tag = crate::bed::key_of(1000);
    admin.run(&format!("placement add --keys jobs:* --tag {tag} --confirm --detach"));
    let used: u64 = crate::bed::info(target, "used_memory").parse().expect("it is a number");
    let limit = format!("CONFIG SET maxmemory {}", used + 1_500_000);
    target.client().pipeline(&[&limit, "CONFIG SET maxmemory-policy allkeys-lru"]);
    admin.run("slots resume");
    let waits = || admin.run("operation list").contains("would have to evict keys");
    eventually("the change waits", waits);
    eventually("the copies are removed", || count(target, 0, "jobs:*") == own);
    eventually("it tries again", || count(target, 0, "jobs:*") > own);
    assert_eq!(crate::bed::info(target, "evicted_keys"), "0");
    assert!(waits());
    assert_filled(&cluster);
}

#[test]
fn the_check_of_a_move_counts_the_keys_that_a_queued_rule_will_gather() {
    let (cluster, servers) = product(3);
    let (admin, target) = (&cluster.admin, master_of(&cluster, &servers, 3));
    let mut client = cluster.proxies[0].client();
    for number in 0..60 {
        client.call(&["SET", &format!("jobs:{number}"), &"v".repeat(100_000)]);
    }
    admin.run("slots pause");
    admin.run(&format!(
        "placement add --keys jobs:* --tag {} --confirm --detach",
        crate::bed::key_of(7)
    ));
    target
        .client()
        .pipeline(&["CONFIG SET maxmemory 6mb", "CONFIG SET maxmemory-policy allkeys-lru"]);
    let migrate = "slots migrate --beg 7 --end 7 --gid 3";
    assert!(admin.refused(&format!("{migrate} --confirm")).contains("--allow-eviction"));
    let said = admin.run(&format!("{migrate} --allow-eviction"));
    assert!(said.contains("it will evict keys"), "{said}");
}

#[test]
fn a_restore_is_refused_beside_an_import_and_an_interrupted_one_holds_backups_back() {
    let (cluster, servers) = product(1);
    let (admin, folder, source) = (&cluster.admin, cluster.proxies[0].folder(), Redis::start());
    let store = format!("file://{}/store", folder.display());
    admin.run(&format!("backup create --wait --to {store}"));
    source.client().run("SET imported 1");
    let line =
        format!("import --from redis://{} --state {}/state", source.address(), folder.display());
    let mut import = admin.spawn(&line, &folder.join("import"));
    eventually("it copies", || cluster.proxies[0].client().run("GET imported") == Value::bulk("1"));
    let restore = format!("backup restore --exact --confirm --from {store}");
    assert!(admin.refused(&restore).contains(&format!("the import from {}", source.address())));
    import.terminate();
    assert!(import.wait().success(), "{}", import.printed());

    servers[0].client().run("CONFIG SET min-replicas-to-write 9");
    let mut stopped = admin.spawn(&restore, &folder.join("restore"));
    eventually("it has begun", || running(admin) == ["restore"]);
    stopped.terminate();
    assert!(!stopped.wait().success());
    servers[0].client().run("CONFIG SET min-replicas-to-write 0");
    assert_eq!(problem(admin, "RestoreInterrupted")["arguments"]["id"], "2");
    assert!(admin.refused(&format!("backup create --to {store}")).contains("was interrupted"));
    admin.run(&format!("backup schedule --to {store}-2 --every 1h --keep 1d"));
    assert!(problem(admin, "BackupHeldUp")["text"].to_string().contains("was interrupted"));
    admin.run(&restore);
    eventually("the schedule makes its backup", || {
        admin.try_run(&format!("backup verify --from {store}-2")).code == Some(0)
    });
    assert!(admin.run("history").contains("a restore from"));
    assert_filled(&cluster);
}

#[test]
fn a_forced_promotion_of_a_server_that_is_to_leave_ends_the_plan() {
    let (cluster, old) = created(1, 2);
    let (admin, new) = (&cluster.admin, Redis::start());
    let [master, replica] = <[String; 2]>::try_from(groups(admin).swap_remove(0).1).expect("two");
    old.iter().for_each(|it| drop(it.client().run("CONFIG SET repl-diskless-sync-delay 60")));
    let file = cluster.proxies[0].folder().join("declaration");
    let (name, new) = (&json(admin, "status")["product"], new.address());
    let servers = format!("[{{ addr = \"{master}\" }}, {{ addr = \"{new}\" }}]");
    let text = format!("product = {name}\ngroups = 1\nreplicas = 1\nservers = {servers}\n");
    std::fs::write(&file, text).expect("the folder can be written");
    admin.run(&format!("apply -f {} --confirm --detach", file.display()));
    let promote = format!("group promote --gid 1 --addr {replica}");
    assert!(admin.refused(&promote).contains(&format!("removes {replica}")));
    admin.run(&format!("{promote} --force"));
    assert!(!running(admin).contains(&"plan".to_owned()));
}
