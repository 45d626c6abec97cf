//! Promotions with real servers.

use codis_conventions::reserved::{FENCE_KEY, ORDER_KEY};
use codis_proto::meta::v1 as pb;
use codis_testbed::{CodisServer, Redis, RedisOptions};
use pb::PromoteStep;
use pb::command::Change;

use super::fixture::{
    Meta, Writer, is_linked, is_master, missing, number_at, old_name, process_of, redis, replicate,
    until,
};
use super::sync::sync;
use crate::Operations;
use crate::ProcessAt;
use crate::redis::servers::RedisServers;
use crate::server::{Guard, Marks, Masters, ServerError, Servers};

/// A master and a replica that follows it.
fn pair() -> (Redis, Redis) {
    let (master, replica) = (redis(), redis());
    replicate(&replica, &master);
    (master, replica)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_under_writes_loses_none_that_was_acknowledged() {
    let (master, replica) = pair();
    let third = redis();
    replicate(&third, &master);
    let meta = Meta::with_group(&[&master.address(), &replica.address(), &third.address()]).await;
    for token in ["a", "b"] {
        meta.register(token).await;
    }
    let _drive = meta.drive("");
    let writers = ["a", "b"].map(|token| Writer::start(meta.node.clone(), token));
    let written = async || writers.iter().map(Writer::count).min() > Some(200);
    until("each proxy has written", written).await;
    meta.promote(&replica.address()).await;
    let group = meta.settled().await;
    assert_eq!(group.promotion_failure, "");
    let before: usize = writers.iter().map(Writer::count).sum();
    until("writes go on", async || writers.iter().map(Writer::count).sum::<usize>() > before + 100)
        .await;
    let keys: Vec<String> = writers.into_iter().flat_map(Writer::finish).collect();
    assert_eq!(group.servers[0].address, replica.address());
    assert_eq!(missing(&replica, &keys), Vec::<String>::new());
    let follow = async || is_linked(&master, &replica) && is_linked(&third, &replica);
    until("the others follow the new master", follow).await;
    assert!(group.servers.iter().all(|server| server.sync_failure.is_empty()), "{group:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_back_and_forth_leaves_one_master_each_time() {
    let (one, two) = pair();
    let meta = Meta::with_group(&[&one.address(), &two.address()]).await;
    let _drive = meta.drive("");
    for (target, other) in [(&two, &one), (&one, &two), (&two, &one)] {
        let epoch = meta.promote(&target.address()).await;
        let group = meta.settled().await;
        assert_eq!(group.promotion_failure, "");
        assert_eq!(group.servers[0].address, target.address());
        assert!(is_master(target));
        until("the other follows", async || is_linked(other, target)).await;
        // It is sealed, and its fence is as high as that of any master before.
        assert!(number_at(target, ORDER_KEY) > epoch);
        assert!(number_at(target, FENCE_KEY) >= epoch);
    }
}

fn statistic(server: &Redis, name: &str) -> u64 {
    let info = server.client().run("INFO stats").text();
    codis_conventions::info::field(&info, name).and_then(|it| it.parse().ok()).expect(name)
}

fn ping_period(server: &Redis) -> String {
    server.client().run("CONFIG GET repl-ping-replica-period").items()[1].text()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_server_needs_a_full_sync_although_keys_expire_all_the_time() {
    let servers = [redis(), redis(), redis()];
    servers[1..].iter().for_each(|replica| replicate(replica, &servers[0]));
    for server in &servers {
        server.client().run("CONFIG SET hz 500");
        server.client().run("CONFIG SET repl-ping-replica-period 1");
    }
    let addresses = servers.each_ref().map(Redis::address);
    let meta = Meta::with_group(&addresses.each_ref().map(String::as_str)).await;
    let _drive = meta.drive("");
    let fill = "for i = 1, 3000 do redis.call('SET', 'session:' .. i, 'v', 'PX', i) end";
    let full_syncs = || servers.iter().map(|it| statistic(it, "sync_full")).sum::<u64>();
    let before = full_syncs();
    for (master, target) in [(0, 1), (1, 2), (2, 0)] {
        assert!(servers[master].client().call(&["EVAL", fill, "0"]).error().is_none());
        until("keys expire", async || statistic(&servers[master], "expired_keys") > 0).await;
        meta.promote(&addresses[target]).await;
        assert_eq!(meta.settled().await.promotion_failure, "");
        let follows = |at: usize| at == target || is_linked(&servers[at], &servers[target]);
        until("the others follow", async || (0..3).all(follows)).await;
    }
    assert_eq!(full_syncs(), before);
    assert!(servers.iter().all(|server| ping_period(server) == "1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_write_to_a_new_master_has_its_replica() {
    let (master, replica) = pair();
    for server in [&master, &replica] {
        server.client().run("CONFIG SET min-replicas-to-write 1");
    }
    let meta = Meta::with_group(&[&master.address(), &replica.address()]).await;
    let _drive = meta.drive("");
    let (mut topologies, mut client) = (meta.node.topology(), replica.client());
    meta.promote(&replica.address()).await;
    let serves =
        topologies.wait_for(|it| it.groups[0].master == replica.address() && !it.slots[0].locked);
    drop(serves.await.expect("the member runs"));
    assert_eq!(client.run("SET key value").error(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_that_a_former_leader_has_stopped_is_resumed() {
    let master = redis();
    let servers = RedisServers::new(String::new());
    let stopped =
        servers.stop_stream(&master.address(), 1, std::time::Duration::from_secs(3600)).await;
    assert_eq!(stopped, Ok(true));
    assert_ne!(ping_period(&master), "10");
    let meta = Meta::with_group(&[&master.address()]).await;
    let _drive = meta.drive("");
    until("it pings again", async || ping_period(&master) == "10").await;
    assert_eq!(master.client().run("SET key value").error(), None);
}

#[tokio::test]
async fn a_paused_master_passes_its_health_check() {
    let (master, servers) = (redis(), RedisServers::new(String::new()));
    let address = master.address();
    let seen = servers.observe(&address).await.expect("it answers");
    servers
        .stop_stream(&address, 1, std::time::Duration::from_secs(3600))
        .await
        .expect("it answers");
    let check = servers.check_health(&address, Some((seen.stored_run_id(), 1))).await;
    assert!(matches!(check, crate::HealthCheck::Answers { tick: None, .. }), "{check:?}");
}

#[tokio::test]
async fn a_former_master_is_resumed_also_if_it_follows_already() {
    let (old, new, servers) = (redis(), redis(), RedisServers::new(String::new()));
    let addresses = [old.address(), new.address()];
    let seen = servers.observe(&addresses[1]).await.expect("it answers");
    servers
        .admit(&addresses[1], (seen.stored_run_id(), 1), Marks { fence: 1, order: 0 })
        .await
        .expect("it answers");
    let length = std::time::Duration::from_secs(3600);
    servers.stop_stream(&addresses[0], 1, length).await.expect("it answers");
    replicate(&old, &new);
    let [server, master] = addresses.each_ref().map(|address| ProcessAt::any(address));
    servers.follow(server, Some(master), Guard::AtMost(1)).await.expect("it may");
    assert_eq!(ping_period(&old), "10");
    new.client().run("SET key value");
    until("it runs writes", async || missing(&old, &["key".to_owned()]).is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_that_is_full_can_be_replaced() {
    let (master, replica) = pair();
    let meta = Meta::with_group(&[&master.address(), &replica.address()]).await;
    assert!(master.client().run("CONFIG SET maxmemory 1").error().is_none());
    assert!(
        master.client().run("SET key value").error().is_some_and(|error| error.contains("OOM"))
    );
    let _drive = meta.drive("");
    meta.promote(&replica.address()).await;
    let group = meta.settled().await;
    assert_eq!(group.promotion_failure, "");
    assert_eq!(group.servers[0].address, replica.address());
}

/// Promotes the replica, which must fail. Returns the reason.
async fn promotion_failure(meta: &Meta, master: &Redis, replica: &Redis) -> String {
    meta.promote(&replica.address()).await;
    until("the promotion ends", async || meta.group_1().await.promotion.is_none()).await;
    let group = meta.group_1().await;
    assert_eq!(group.servers[0].address, master.address());
    let slots = meta.node.topology().borrow().slots.clone();
    assert!(slots.iter().all(|slot| !slot.locked && slot.to == 1), "clients are served again");
    group.promotion_failure
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_is_down_is_not_promoted() {
    let (master, mut replica) = pair();
    let meta = Meta::with_group(&[&master.address(), &replica.address()]).await;
    let _drive = meta.drive("");
    replica.kill();
    let reason = promotion_failure(&meta, &master, &replica).await;
    assert!(reason.contains(&replica.address()) && reason.contains("does not answer"), "{reason}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_needs_the_master_that_it_replaces() {
    let (mut master, replica) = pair();
    let meta = Meta::with_group(&[&master.address(), &replica.address()]).await;
    let _drive = meta.drive("");
    master.kill();
    let reason = promotion_failure(&meta, &master, &replica).await;
    assert!(reason.contains(&master.address()) && reason.contains("does not answer"), "{reason}");
    assert!(!is_master(&replica));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_with_its_own_data_is_not_promoted_and_not_touched() {
    let (master, stranger) = (redis(), redis());
    assert!(stranger.client().run("SET own data").error().is_none());
    let meta = Meta::with_group(&[&master.address(), &stranger.address()]).await;
    let _drive = meta.drive("");
    let reason = promotion_failure(&meta, &master, &stranger).await;
    assert!(reason.contains("a master of its own with 1 keys: sync it first"), "{reason}");
    assert_eq!(stranger.client().run("GET own").text(), "data");
    assert!(is_master(&stranger));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_freezes_in_the_middle_rolls_back_and_is_synced_again() {
    let (master, replica) = pair();
    let meta = Meta::with_group(&[&master.address(), &replica.address()]).await;
    meta.register("slow").await;
    let _drive = meta.drive("");
    let epoch = meta.promote(&replica.address()).await;
    // The reconciler has checked both, and is now waiting for the proxy.
    tokio::time::sleep(std::time::Duration::from_millis(300)).await;
    replica.process().freeze();
    let acked = pb::proxy_ack::Acked { process: process_of("slow"), epoch, start_unix_ms: 0 };
    let change = pb::ProxyAck { proxies: [("slow".to_owned(), acked)].into() };
    meta.ok(Change::ProxyAck(change)).await;
    until("it is given up", async || meta.group_1().await.promotion.is_none()).await;
    let group = meta.group_1().await;
    assert!(group.promotion_failure.contains("answer"), "{}", group.promotion_failure);
    assert_eq!(group.servers[0].address, master.address());
    replica.process().thaw();
    let group = meta.settled().await;
    assert_eq!(group.servers[1].sync_failure, "");
    assert!(is_linked(&replica, &master));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_of_another_group_that_died_with_a_proxy_does_not_stop_a_promotion() {
    let (master, replica) = pair();
    let mut elsewhere = redis();
    let meta = Meta::with_group(&[&master.address(), &replica.address()]).await;
    meta.group(2, &[&elsewhere.address()]).await;
    meta.register("dead").await;
    elsewhere.kill();
    let _drive = meta.drive("");
    meta.promote(&replica.address()).await;
    let group = meta.settled().await;
    assert_eq!(group.promotion_failure, "");
    assert_eq!(group.servers[0].address, replica.address());
    until("the other follows", async || is_linked(&master, &replica)).await;
    // The next promotion does not wait for the proxy again, although it is still listed.
    meta.set("barrier_deadline", "1m").await;
    let began = std::time::Instant::now();
    meta.promote(&master.address()).await;
    assert_eq!(meta.settled().await.servers[0].address, master.address());
    assert!(began.elapsed() < std::time::Duration::from_secs(25), "{:?}", began.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn processes_that_have_not_acknowledged_are_shut_out_whether_or_not_they_are_known() {
    let (master, replica) = pair();
    let meta = Meta::with_group(&[&master.address(), &replica.address()]).await;
    meta.register("deaf").await;
    meta.register("good").await;
    let named = |token: &str, process: u64| {
        let mut client = master.client();
        let name = old_name(token, process);
        assert!(client.run(&format!("CLIENT SETNAME {name}")).error().is_none());
        client
    };
    let mut deaf = named("deaf", process_of("deaf"));
    let mut good = named("good", process_of("good"));
    let mut copy = named("good", 12_345);
    let _drive = meta.drive("");
    let epoch = meta.promote(&replica.address()).await;
    let acked = pb::proxy_ack::Acked { process: process_of("good"), epoch, start_unix_ms: 0 };
    let change = pb::ProxyAck { proxies: [("good".to_owned(), acked)].into() };
    meta.ok(Change::ProxyAck(change)).await;
    let group = meta.settled().await;
    assert_eq!(group.promotion_failure, "");
    assert_eq!(group.servers[0].address, replica.address());
    assert!(deaf.is_closed(), "the connection of the proxy that did not answer was killed");
    assert!(copy.is_closed(), "that of a process with another one's token too");
    assert!(good.run("PING").error().is_none(), "others were not");
    assert!(meta.state().await.proxies["deaf"].fenced_epoch >= epoch);
    assert!(number_at(&replica, FENCE_KEY) >= epoch);
}

#[tokio::test(flavor = "multi_thread")]
async fn another_leader_continues_from_the_preparing_phase() {
    let (master, replica) = pair();
    let meta = Meta::with_group(&[&master.address(), &replica.address()]).await;
    meta.register("slow").await;
    meta.set("barrier_deadline", "1m").await;
    let epoch = meta.promote(&replica.address()).await;
    let first = meta.drive("");
    tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    drop(first);
    let acked = pb::proxy_ack::Acked { process: process_of("slow"), epoch, start_unix_ms: 0 };
    let change = pb::ProxyAck { proxies: [("slow".to_owned(), acked)].into() };
    meta.ok(Change::ProxyAck(change)).await;
    assert!(meta.group_1().await.promotion.is_some(), "no driver runs");
    let _second = meta.drive("");
    assert_eq!(meta.settled().await.servers[0].address, replica.address());
}

#[tokio::test(flavor = "multi_thread")]
async fn another_leader_continues_with_a_target_that_has_stopped_following() {
    for sealed in [false, true] {
        let (master, replica) = pair();
        let meta = Meta::with_group(&[&master.address(), &replica.address()]).await;
        let epoch = meta.promote(&replica.address()).await;
        meta.advance(epoch, PromoteStep::Prepared).await;
        // The first leader did this before it died.
        let servers = RedisServers::new(String::new());
        let marks = Marks { fence: 0, order: epoch };
        servers.raise(&master.address(), marks).await.expect("the master answers");
        until("the order comes", async || number_at(&replica, ORDER_KEY) == epoch).await;
        let told =
            servers.follow(ProcessAt::any(&replica.address()), None, Guard::Exactly(epoch)).await;
        told.expect("the replica stops following");
        if sealed {
            let marks = Marks { fence: 0, order: epoch + 1 };
            servers.raise(&replica.address(), marks).await.expect("the target answers");
        }
        let _drive = meta.drive("");
        let group = meta.settled().await;
        assert_eq!(group.promotion_failure, "");
        assert_eq!(group.servers[0].address, replica.address());
        until("the other follows", async || is_linked(&master, &replica)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn another_leader_makes_the_other_servers_follow_the_master_already_named() {
    let (master, replica) = pair();
    let meta = Meta::with_group(&[&master.address(), &replica.address()]).await;
    let epoch = meta.promote(&replica.address()).await;
    meta.advance(epoch, PromoteStep::Prepared).await;
    assert!(replica.client().run("REPLICAOF NO ONE").error().is_none());
    meta.advance(epoch, PromoteStep::Finished).await;
    let _drive = meta.drive("");
    let group = meta.settled().await;
    assert_eq!(group.servers[0].address, replica.address());
    until("the other follows", async || is_linked(&master, &replica)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_promoted_by_someone_else_is_not_mistaken_for_one_that_caught_up() {
    let (master, replica) = pair();
    let meta = Meta::with_group(&[&master.address(), &replica.address()]).await;
    let epoch = meta.promote(&replica.address()).await;
    meta.advance(epoch, PromoteStep::Prepared).await;
    assert!(replica.client().run("REPLICAOF NO ONE").error().is_none());
    assert!(master.client().run("SET late write").error().is_none());
    let _drive = meta.drive("");
    let group = meta.settled().await;
    assert!(group.promotion_failure.contains("master of its own"), "{}", group.promotion_failure);
    assert_eq!(group.servers[0].address, master.address());
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_that_cannot_follow_are_listed_with_the_reason() {
    let (master, replica) = pair();
    let mut dead = redis();
    let stranger = redis();
    assert!(stranger.client().run("SET own data").error().is_none());
    let servers = [master.address(), replica.address(), dead.address(), stranger.address()];
    let meta = Meta::with_group(&servers.each_ref().map(String::as_str)).await;
    dead.kill();
    let _drive = meta.drive("");
    meta.promote(&replica.address()).await;
    let group = meta.settled().await;
    assert_eq!(group.promotion_failure, "");
    let failure = |address: &str| {
        let server = group.servers.iter().find(|server| server.address == address);
        server.expect("it is in the group").sync_failure.clone()
    };
    assert_eq!(failure(&master.address()), "");
    assert!(failure(&dead.address()).contains("sync it when it is back"));
    assert!(failure(&stranger.address()).contains("1 keys of its own"));
    assert_eq!(stranger.client().run("GET own").text(), "data");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_former_leader_is_refused_by_the_servers() {
    let (master, replica) = pair();
    let meta = Meta::with_group(&[&master.address(), &replica.address()]).await;
    let _drive = meta.drive("");
    let epoch = meta.promote(&replica.address()).await;
    meta.settled().await;
    until("the other follows", async || is_linked(&master, &replica)).await;
    let zombie = RedisServers::new(String::new());
    for guard in [Guard::Exactly(epoch), Guard::AtMost(epoch)] {
        // It would restore the old master, and lose what has been written to the new one since.
        let told = zombie
            .follow(
                ProcessAt::any(&replica.address()),
                Some(ProcessAt::any(&master.address())),
                guard,
            )
            .await;
        assert!(matches!(told, Err(ServerError::Outranked { .. })), "{told:?}");
        let told = zombie.follow(ProcessAt::any(&master.address()), None, guard).await;
        assert!(matches!(told, Err(ServerError::Outranked { .. })), "{told:?}");
    }
    assert!(is_master(&replica) && is_linked(&master, &replica));
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_with_a_password_use_it_to_replicate() {
    let with_password = || {
        let args = ["--repl-diskless-sync-delay", "0", "--masterauth", "wrong"];
        let args = args.map(str::to_owned).to_vec();
        Redis::start_with(RedisOptions { password: "secret", args, ..RedisOptions::default() })
    };
    let (master, replica) = (with_password(), with_password());
    assert!(replica.client().run("CONFIG SET masterauth secret").error().is_none());
    replicate(&replica, &master);
    let meta = Meta::with_group(&[&master.address(), &replica.address()]).await;
    let _drive = meta.drive("secret");
    meta.promote(&replica.address()).await;
    assert_eq!(meta.settled().await.promotion_failure, "");
    until("the other follows", async || is_linked(&master, &replica)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_previous_master_that_cannot_read_the_new_ones_snapshots_keeps_its_data() {
    let (old, new) = (CodisServer::start(), redis());
    let meta = Meta::with_group(&[&old.address(), &new.address()]).await;
    assert!(old.client().run("SET key value").error().is_none());
    let _drive = meta.drive("");
    sync(&meta, &new.address()).await;
    assert_eq!(meta.settled().await.servers[1].sync_failure, "");
    meta.promote(&new.address()).await;
    let group = meta.settled().await;
    assert_eq!(group.servers[0].address, new.address(), "{}", group.promotion_failure);
    let failure = &group.servers[1].sync_failure;
    assert!(failure.contains("Redis 3.2") && failure.contains("not changed"), "{failure}");
    assert!(old.client().run("INFO replication").text().contains("role:master"));
    assert_eq!(old.client().run("GET key").text(), "value");
    assert_eq!(new.client().run("GET key").text(), "value");
}

#[tokio::test(flavor = "multi_thread")]
async fn once_a_promotion_is_over_its_servers_are_shown_as_they_are() {
    let (master, replica) = pair();
    let meta = Meta::with_group(&[&master.address(), &replica.address()]).await;
    let drive = meta.drive("");
    until("they were asked", async || drive.facts().len() == 2).await;
    meta.promote(&replica.address()).await;
    meta.settled().await;
    let facts = drive.facts();
    assert_eq!(facts[&replica.address()].role, "master");
    let previous = &facts[&master.address()];
    assert!(previous.role == "slave" && previous.master_link_up, "{previous:?}");
}
