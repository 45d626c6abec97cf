//! Changes of master with servers that are far away, or answer only now and then.

use std::time::Duration;

use codis_testbed::{Redis, RedisOptions, Relay, split_words};

use super::failover_servers::{all_in_sync, group, leads, whole, write};
use super::fixture::{Meta, is_master, missing, redis, until};

const ROUND_TRIP: Duration = Duration::from_millis(120);

/// A master with keys, and a replica. Everybody reaches them through their relays.
async fn distant_group() -> (Meta, [(Redis, Relay); 2], Vec<String>) {
    let servers = [redis(), redis()].map(|server| {
        let relay = Relay::distant(&server.address(), ROUND_TRIP);
        (server, relay)
    });
    let [(master, to_master), (replica, to_replica)] = &servers;
    let follow = format!("REPLICAOF {}", to_master.address().replace(':', " "));
    assert!(replica.client().run(&follow).error().is_none());
    let keys = write(master, replica);
    (Meta::with_failovers(&[&to_master.address(), &to_replica.address()]).await, servers, keys)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_distant_replica_is_promoted_with_the_default_settings() {
    let (meta, [(master, _to_master), (replica, to_replica)], keys) = distant_group().await;
    let _drive = meta.drive("");
    until("the group is guarded", async || meta.group_1().await.guarded).await;
    meta.promote(&to_replica.address()).await;
    assert_eq!(meta.settled().await.promotion_failure, "");
    assert!(is_master(&replica) && !is_master(&master));
    assert_eq!(missing(&replica, &keys), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_distant_master_that_hangs_is_replaced() {
    let (meta, [(master, _to_master), (replica, to_replica)], keys) = distant_group().await;
    let _drive = meta.drive("");
    all_in_sync(&meta).await;
    master.process().freeze();
    let has_taken_over = async || meta.group_1().await.servers[0].address == to_replica.address();
    until("the replica is the master", has_taken_over).await;
    assert_eq!(missing(&replica, &keys), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_that_answers_seldom_while_it_loads_is_replaced() {
    // It answers after each kilobyte, which takes well over a second.
    let args = split_words("--key-load-delay 20000 --loading-process-events-interval-bytes 1024");
    let mut master = Redis::start_with(RedisOptions { args, ..RedisOptions::default() });
    let replica = redis();
    let (meta, _drive) = group(&master, &replica).await;
    let fill = "for i = 1000, 4000 do redis.call('SET', 'key:' .. i, 'value') end";
    assert!(master.client().call(&["EVAL", fill, "0"]).error().is_none());
    let (snapshot, address) = (master.snapshot(), master.address());
    whole(&meta, &replica).await;
    let restart = tokio::task::spawn_blocking(move || {
        master.restart_with(Some(&snapshot));
        master
    });
    leads(&meta, &replica).await;
    let lines = ["INFO persistence", "CONFIG SET key-load-delay 0"];
    let replies = codis_testbed::Client::connect(&address).pipeline(&lines);
    assert!(replies[0].text().contains("\nloading:1"), "it was replaced only after it had loaded");
    restart.await.expect("it starts");
}
