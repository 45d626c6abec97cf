//! Single commands on real servers.

use codis_conventions::reserved::{FENCE_KEY, ORDER_KEY, RESERVED_KEYS, TICK_KEY};
use codis_testbed::{Redis, RedisOptions, Relay};

use super::fixture::{is_linked, is_master, number_at, redis, replicate};
use crate::ProcessAt;
use crate::redis::marks::OLD_MOVE_KEYS;
use crate::redis::servers::RedisServers;
use crate::server::{Guard, HealthCheck, Marks, Masters, Processes, ServerError, Servers};

#[tokio::test]
async fn marks_never_decrease() {
    let server = redis();
    let servers = RedisServers::new(String::new());
    let address = server.address();
    let raise = async |fence, order| {
        servers.raise(&address, Marks { fence, order }).await.expect("it answers")
    };
    assert_eq!(raise(9, 0).await, Marks { fence: 9, order: 0 });
    assert_eq!(raise(10, 7).await, Marks { fence: 10, order: 7 });
    assert_eq!(raise(9, 100).await, Marks { fence: 10, order: 100 });
    assert_eq!(number_at(&server, FENCE_KEY), 10);
    assert_eq!(number_at(&server, ORDER_KEY), 100);
    let seen = servers.poll(&address).await.expect("it answers");
    assert_eq!(seen.marks, Some(Marks { fence: 10, order: 100 }));
    assert_eq!(seen.keys_of_clients(), 0);
}

#[tokio::test]
async fn reserved_keys_of_an_earlier_cluster_version_are_not_keys_of_clients() {
    let server = redis();
    let mut client = server.client();
    // Version 1 has no seals, so these values count as no marks.
    for key in RESERVED_KEYS.iter().chain(&OLD_MOVE_KEYS) {
        client.call(&["SET", key, "7"]);
    }
    let servers = RedisServers::new(String::new());
    let seen = servers.poll(&server.address()).await.expect("it answers");
    assert_eq!((seen.marks, seen.keys_of_clients()), (Some(Marks::default()), 0));
    client.run("SET __codis_of_a_client 1");
    assert_eq!(servers.poll(&server.address()).await.expect("it answers").keys_of_clients(), 1);
}

#[tokio::test]
async fn a_mark_written_by_a_client_script_is_ignored() {
    let server = redis();
    let servers = RedisServers::new(String::new());
    let address = server.address();
    let raise = async |fence| {
        servers.raise(&address, Marks { fence, order: 1 }).await.expect("it answers").fence
    };
    assert_eq!(raise(10).await, 10);
    let mut client = server.client();
    let sealed = client.call(&["GET", FENCE_KEY]).text();
    let seal = sealed.strip_prefix("10:").expect("the number comes first");
    client.run("RPUSH list 1");
    for forged in [
        format!("SET {FENCE_KEY} 1000000"),
        format!("SET {FENCE_KEY} 1000000:{seal}"),
        format!("SET {FENCE_KEY} {sealed}:run:1"),
        format!("SET {FENCE_KEY} hello"),
        format!("COPY list {FENCE_KEY} REPLACE"),
    ] {
        assert!(client.run(&forged).error().is_none(), "{forged}");
        let seen = servers.poll(&address).await.expect("it answers");
        assert_eq!(seen.marks, Some(Marks { fence: 10, order: 1 }), "{forged}");
        assert_eq!(raise(10).await, 10, "{forged}");
        assert_eq!(client.call(&["GET", FENCE_KEY]).text(), sealed);
    }
}

#[tokio::test]
async fn a_replica_takes_no_marks_but_those_of_its_master() {
    let (master, replica) = (redis(), redis());
    replicate(&replica, &master);
    let servers = RedisServers::new(String::new());
    let raised = servers.raise(&replica.address(), Marks { fence: 1, order: 1 }).await;
    assert!(matches!(raised, Err(ServerError::Refused { .. })), "{raised:?}");
}

#[tokio::test]
async fn a_server_follows_only_if_both_are_the_processes_that_gave_the_evidence() {
    let (mut master, mut server) = (redis(), redis());
    let (servers, addresses) =
        (RedisServers::new(String::new()), [&server, &master].map(|it| it.address()));
    for restarted in [&mut server, &mut master] {
        let own = servers.observe(&addresses[0]).await.expect("it answers");
        let of_master = servers.observe(&addresses[1]).await.expect("it answers");
        restarted.restart();
        addresses.iter().for_each(|address| servers.forget(address));
        let both = (ProcessAt::of(&addresses[0], &own), ProcessAt::of(&addresses[1], &of_master));
        let told = servers.follow(both.0, Some(both.1), Guard::AtMost(1)).await;
        assert!(told.expect_err("one is new").to_string().contains("restarted just now"));
    }
    assert!(is_master(&server));
}

#[tokio::test]
async fn a_server_follows_only_as_its_order_allows() {
    let (master, server) = (redis(), redis());
    let servers = RedisServers::new(String::new());
    let address = server.address();
    servers.raise(&address, Marks { fence: 0, order: 5 }).await.expect("it answers");
    for guard in [Guard::AtMost(4), Guard::Exactly(4), Guard::Exactly(6)] {
        let told = servers
            .follow(ProcessAt::any(&address), Some(ProcessAt::any(&master.address())), guard)
            .await;
        assert!(matches!(told, Err(ServerError::Outranked { held: 5, .. })), "{told:?}");
    }
    assert!(is_master(&server));
    let follow = async || {
        servers
            .follow(
                ProcessAt::any(&address),
                Some(ProcessAt::any(&master.address())),
                Guard::AtMost(5),
            )
            .await
    };
    let early = follow().await;
    assert!(matches!(early, Err(ServerError::Silent { .. })), "nobody was let in: {early:?}");
    let run_id =
        servers.poll(&master.address()).await.expect("it answers").stored_run_id().to_owned();
    servers
        .admit(&master.address(), (&run_id, 1), Marks { fence: 1, order: 0 })
        .await
        .expect("it is in that run");
    follow().await.expect("it may");
    codis_testbed::eventually("it follows", || is_linked(&server, &master));
    servers
        .follow(ProcessAt::any(&address), None, Guard::Exactly(0))
        .await
        .expect("its order went with its data");
    assert!(is_master(&server));
}

#[tokio::test]
async fn servers_are_reached_by_unix_sockets() {
    let folder = tempfile::TempDir::new().expect("a temporary folder can be made");
    let path = folder.path().join("redis.sock").display().to_string();
    let args = vec!["--unixsocket".to_owned(), path.clone()];
    let _server = Redis::start_with(RedisOptions { args, ..RedisOptions::default() });
    let servers = RedisServers::new(String::new());
    let seen = servers.poll(&path).await.expect("it answers");
    assert!(seen.is_master());
}

#[tokio::test]
async fn the_default_limit_for_subscribers_is_removed_and_another_one_stays() {
    let server = redis();
    let servers = RedisServers::new(String::new());
    let name = "client-output-buffer-limit";
    for (set, stays) in [
        ("pubsub 33554432 8388608 60", "pubsub 1073741824 0 0"),
        ("pubsub 67108864 0 0", "pubsub 67108864 0 0"),
    ] {
        assert!(server.client().call(&["CONFIG", "SET", name, set]).error().is_none());
        servers.poll(&server.address()).await.expect("it answers");
        let seen = servers.poll(&server.address()).await.expect("it answers");
        let shown = &seen.facts().info[name];
        assert!(shown.ends_with(stays), "{shown}");
    }
}

#[tokio::test]
async fn a_broken_cached_connection_is_reopened() {
    let mut server = redis();
    let servers = RedisServers::new(String::new());
    servers.poll(&server.address()).await.expect("it answers");
    server.kill();
    let silent = servers.poll(&server.address()).await;
    assert!(matches!(silent, Err(ServerError::Silent { .. })), "{silent:?}");
    server.restart();
    servers.poll(&server.address()).await.expect("it answers again");
}

#[tokio::test]
async fn a_server_that_accepts_no_more_clients_is_named_with_the_reason() {
    let args = ["--maxclients", "1"].map(str::to_owned).to_vec();
    let server = Redis::start_with(RedisOptions { args, ..RedisOptions::default() });
    // The connection that waited for the server's start may still count.
    let mut only = None;
    codis_testbed::eventually("it accepts one client", || {
        let only = only.insert(server.client());
        let pong = only.try_send(codis_testbed::encode(&["PING"])).and_then(|()| only.try_read());
        pong.is_ok_and(|pong| pong.error().is_none())
    });
    let servers = RedisServers::new(String::new());
    let error = servers.poll(&server.address()).await.expect_err("it is full").to_string();
    assert!(error.contains("max number of clients reached: raise its maxclients"), "{error}");
}

#[tokio::test]
async fn a_master_that_is_taken_over_keeps_its_tick() {
    let server = redis();
    let servers = RedisServers::new(String::new());
    let address = server.address();
    let run_id = servers.poll(&address).await.expect("it answers").stored_run_id().to_owned();
    servers.check_health(&address, Some((&run_id, 1000))).await;
    let marks = Marks { fence: 1, order: 1 };
    servers.take_over(&address, false, marks).await.expect("it answers");
    assert_eq!(number_at(&server, TICK_KEY), 1000);
}

#[tokio::test]
async fn the_observer_changes_nothing_on_a_server_that_needs_repairs() {
    let server = Redis::start();
    let (servers, address) = (RedisServers::new(String::new()), server.address());
    for line in ["CONFIG SET slave-serve-stale-data no", "REPLICAOF 127.0.0.1 1"] {
        assert!(server.client().run(line).error().is_none());
    }
    let setup = || {
        let lines = ["CONFIG GET slave-serve-stale-data", "CONFIG GET client-output*", "ACL USERS"];
        server.client().pipeline(&lines)
    };
    let before = setup();
    assert_eq!(servers.observe(&address).await.expect("it answers").marks, None);
    assert_eq!(setup(), before);
    assert!(servers.poll(&address).await.expect("it answers").marks.is_some());
    assert!(setup().iter().zip(before).all(|(after, before)| *after != before));
}

#[tokio::test]
async fn calls_that_wait_for_each_other_succeed_on_a_distant_server() {
    let server = redis();
    let relay = Relay::distant(&server.address(), std::time::Duration::from_millis(200));
    let (servers, address) = (RedisServers::new(String::new()), relay.address());
    let raise = |order| servers.raise(&address, Marks { fence: 1, order });
    raise(1).await.expect("it answers");
    let (raised, check) = tokio::join!(
        biased;
        futures_util::future::try_join_all((2..6).map(raise)),
        servers.check_health(&address, None)
    );
    assert_eq!(raised.map(|all| all[3].order), Ok(5));
    assert!(matches!(check, HealthCheck::Answers { .. }), "{check:?}");
}

#[tokio::test]
async fn a_server_that_pauses_writes_can_be_observed() {
    let server = redis();
    let (servers, address) = (RedisServers::new(String::new()), server.address());
    let marks = Marks { fence: 3, order: 4 };
    servers.raise(&address, marks).await.expect("it answers");
    assert!(server.client().run("CLIENT PAUSE 600000 WRITE").error().is_none());
    assert_eq!(servers.observe(&address).await.expect("it answers").marks, Some(marks));
}

/// How often a server has read from its clients during `step`.
async fn round_trips<T>(server: &Redis, step: impl Future<Output = Result<T, ServerError>>) -> u64 {
    let mut client = server.client();
    let mut reads = || {
        let info = client.run("INFO stats").text();
        let count = info.lines().find_map(|it| it.strip_prefix("total_reads_processed:"));
        count.expect("it counts reads").trim().parse::<u64>().expect("a number")
    };
    let before = reads();
    step.await.expect("it succeeds");
    reads() - before - 1
}

#[tokio::test]
async fn each_step_of_a_promotion_is_one_round_trip_after_an_inspection() {
    let (old, new, servers) = (redis(), redis(), RedisServers::new(String::new()));
    let (at_old, at_new) = (old.address(), new.address());
    // It has no link, so that only the leader sends it something.
    assert!(new.client().run("REPLICAOF 127.0.0.1 1").error().is_none());
    let (all, length) = (Processes::AllBut([].into()), std::time::Duration::from_secs(60));
    let mut counts = Vec::new();
    servers.inspect(&at_old).await.expect("it answers");
    counts.push(round_trips(&old, servers.keep_movers_off(&at_old, 1)).await);
    counts.push(round_trips(&old, servers.fence(&at_old, &all, 5)).await);
    counts.push(round_trips(&old, servers.stop_stream(&at_old, 5, length)).await);
    let seen = servers.inspect(&at_new).await.expect("it answers");
    let detached = servers.follow(ProcessAt::of(&at_new, &seen), None, Guard::AtMost(5));
    counts.push(round_trips(&new, detached).await);
    let marks = Marks { fence: 5, order: 6 };
    counts.push(round_trips(&new, servers.admit(&at_new, (seen.stored_run_id(), 1), marks)).await);
    // A busy machine may let an inspection expire, which costs one read.
    assert!(counts.iter().all(|it| *it <= 2) && counts.contains(&1), "{counts:?}");
    let seen = servers.observe(&at_new).await.expect("it answers");
    assert_eq!((seen.marks, seen.is_admitted), (Some(marks), true));
}

#[tokio::test]
async fn an_order_that_arrives_after_an_inspection_still_stops_a_change() {
    let (server, servers) = (redis(), RedisServers::new(String::new()));
    let (address, newer) = (server.address(), RedisServers::new(String::new()));
    servers.inspect(&address).await.expect("it answers");
    newer.raise(&address, Marks { fence: 0, order: 9 }).await.expect("it answers");
    let told = servers.follow(ProcessAt::any(&address), None, Guard::AtMost(5)).await;
    assert!(matches!(told, Err(ServerError::Outranked { held: 9, .. })), "{told:?}");
}

#[tokio::test]
async fn a_master_that_lacks_replicas_gets_its_order_before_it_is_paused() {
    let (server, servers) = (redis(), RedisServers::new(String::new()));
    let (address, length) = (server.address(), std::time::Duration::from_secs(60));
    assert!(server.client().run("CONFIG SET min-replicas-to-write 2").error().is_none());
    servers.inspect(&address).await.expect("it answers");
    assert_eq!(servers.stop_stream(&address, 5, length).await, Ok(true));
    assert_eq!(number_at(&server, ORDER_KEY), 5);
}

#[tokio::test]
async fn a_former_leader_leaves_no_master_paused() {
    let (server, servers) = (redis(), RedisServers::new(String::new()));
    let (address, length) = (server.address(), std::time::Duration::from_secs(3600));
    servers.raise(&address, Marks { fence: 0, order: 9 }).await.expect("it answers");
    let stopped = servers.stop_stream(&address, 5, length).await;
    assert!(matches!(stopped, Err(ServerError::Outranked { held: 9, .. })), "{stopped:?}");
    assert_eq!(server.client().run("SET key value").error(), None);
}
