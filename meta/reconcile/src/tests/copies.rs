//! The copies of marks on real servers.

use codis_conventions::reserved::{FENCE_KEY, MOVER_KEY, ORDER_KEY, PREFIX};
use codis_problems::Severity;
use codis_testbed::{Redis, RedisOptions, Value, eventually};

use super::fixture::{is_master, number_at, redis, replicate};
use super::moves_fixture::run_all;
use crate::ProcessAt;
use crate::failover::decide::lineage::first_tick;
use crate::redis::servers::RedisServers;
use crate::remarks;
use crate::server::{Guard, HealthCheck, Marks, Masters, Observation, ServerError, Servers};

const MARKS: Marks = Marks { fence: 10, order: 7 };

async fn look(server: &Redis) -> Observation {
    RedisServers::new(String::new()).poll(&server.address()).await.expect("it answers")
}

/// Admits a server for group 3, with [`MARKS`] and the mark of moves 5. Returns its run id.
async fn admit(servers: &RedisServers, server: &Redis) -> String {
    let (address, run) = (server.address(), look(server).await.stored_run_id().to_owned());
    servers
        .admit(&address, (&run, 3), Marks { fence: 1, order: 0 })
        .await
        .expect("it is in that run");
    assert_eq!(servers.raise(&address, MARKS).await, Ok(MARKS));
    servers.keep_movers_off(&address, 5).await.expect("it answers");
    run
}

fn flush(server: &Redis) {
    assert_eq!(server.client().run("FLUSHALL"), Value::ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_empties_a_server_that_refuses_writes_and_leaves_its_settings() {
    for (name, value) in [("maxmemory", "1000"), ("min-replicas-to-write", "1")] {
        let (server, servers) = (redis(), RedisServers::new(String::new()));
        let run_id = admit(&servers, &server).await;
        assert_eq!(server.client().call(&["CONFIG", "SET", name, value]), Value::ok());
        let flushed = servers.flush(&server.address(), &run_id, Guard::AtMost(u64::MAX)).await;
        flushed.expect("it is emptied");
        assert_eq!(server.client().run("DBSIZE"), Value::Integer(0));
        assert_eq!(server.client().call(&["CONFIG", "GET", name]).items()[1].text(), value);
    }
}

fn copies(server: &Redis) -> Vec<String> {
    let users = server.client().run("ACL USERS");
    users.items().iter().map(Value::text).filter(|user| user.starts_with(PREFIX)).collect()
}

#[tokio::test]
async fn a_flushed_master_keeps_its_marks_and_refuses_a_former_leader() {
    let (server, servers) = (redis(), RedisServers::new(String::new()));
    admit(&servers, &server).await;
    let address = server.address();
    flush(&server);
    assert_eq!(server.client().run("SET one key"), Value::ok());
    let seen = look(&server).await;
    assert_eq!((seen.marks, seen.is_admitted, seen.group), (Some(MARKS), true, 3));
    assert_eq!(seen.keys_of_clients(), 1);
    let told = servers.follow(ProcessAt::any(&address), None, Guard::AtMost(6)).await;
    assert!(matches!(told, Err(ServerError::Outranked { held: 7, .. })), "{told:?}");
    assert_eq!(servers.raise(&address, Marks { fence: 2, order: 2 }).await, Ok(MARKS));
    assert!(servers.keep_movers_off(&address, 4).await.is_err());
    let fences = copies(&server).into_iter().filter(|user| user.starts_with(FENCE_KEY));
    assert_eq!(fences.count(), 1, "lower copies are removed");
}

#[tokio::test]
async fn the_next_tick_restores_the_keys_even_on_a_full_server() {
    let (server, servers) = (redis(), RedisServers::new(String::new()));
    let run_id = admit(&servers, &server).await;
    let fence = server.client().call(&["GET", FENCE_KEY]);
    flush(&server);
    assert_eq!(server.client().run("CONFIG SET maxmemory 1000"), Value::ok());
    let pulse = servers.check_health(&server.address(), Some((&run_id, 9))).await;
    assert_eq!(
        pulse,
        HealthCheck::Answers { run_id, tick: Some(9), offset: None, replicas: Vec::new() }
    );
    assert_eq!(server.client().call(&["GET", FENCE_KEY]), fence);
    assert_eq!([ORDER_KEY, MOVER_KEY].map(|key| number_at(&server, key)), [7, 5]);
}

#[tokio::test]
async fn keys_without_copies_get_them_as_after_an_upgrade_or_acl_load() {
    let (server, servers) = (redis(), RedisServers::new(String::new()));
    admit(&servers, &server).await;
    for user in copies(&server) {
        assert_eq!(server.client().call(&["ACL", "DELUSER", &user]), Value::Integer(1));
    }
    look(&server).await;
    flush(&server);
    let seen = look(&server).await;
    assert_eq!((seen.marks, seen.is_admitted, seen.group), (Some(MARKS), true, 3));
}

#[tokio::test]
async fn copies_that_were_saved_in_a_file_count_in_no_later_run() {
    let mut server = Redis::start_with(RedisOptions { has_config: true, ..Default::default() });
    admit(&RedisServers::new(String::new()), &server).await;
    assert_eq!(server.client().run("CONFIG REWRITE"), Value::ok());
    server.restart();
    assert!(copies(&server).iter().any(|user| user.starts_with(FENCE_KEY)));
    let seen = look(&server).await;
    assert_eq!((seen.marks, seen.is_admitted, seen.group), (Some(Marks::default()), false, 0));
    assert!(copies(&server).iter().all(|user| user.contains(seen.stored_run_id())));
}

#[tokio::test]
async fn a_replica_whose_order_was_evicted_refuses_a_former_leader() {
    let (master, replica, servers) = (redis(), redis(), RedisServers::new(String::new()));
    admit(&servers, &master).await;
    replicate(&replica, &master);
    look(&replica).await;
    flush(&master);
    eventually("the replica has no order", || number_at(&replica, ORDER_KEY) == 0);
    // The copy is no evidence either that the replica has the data up to its order.
    for guard in [Guard::AtMost(6), Guard::Exactly(7)] {
        let told = servers.follow(ProcessAt::any(&replica.address()), None, guard).await;
        assert!(matches!(told, Err(ServerError::Outranked { .. })), "{told:?}");
    }
    assert!(!is_master(&replica));
}

#[tokio::test]
async fn a_takeover_lowers_the_copies_on_a_master_and_on_its_replica() {
    let (master, replica, servers) = (redis(), redis(), RedisServers::new(String::new()));
    admit(&servers, &master).await;
    replicate(&replica, &master);
    look(&replica).await;
    let own = Marks { fence: 2, order: 2 };
    servers.take_over(&master.address(), false, own).await.expect("it answers");
    let seen = look(&master).await;
    assert_eq!((seen.marks, seen.is_admitted), (Some(own), false));
    eventually("the replica has the new order", || number_at(&replica, ORDER_KEY) == 2);
    look(&replica).await;
    servers
        .follow(ProcessAt::any(&replica.address()), None, Guard::AtMost(2))
        .await
        .expect("it may");
    assert_eq!(look(&replica).await.marks, Some(own));
}

#[tokio::test]
async fn a_server_that_moves_to_another_group_forgets_the_first() {
    let (server, servers) = (redis(), RedisServers::new(String::new()));
    let run = admit(&servers, &server).await;
    servers
        .admit(&server.address(), (&run, 2), Marks { fence: 1, order: 0 })
        .await
        .expect("it is in that run");
    flush(&server);
    assert_eq!(look(&server).await.group, 2);
}

#[tokio::test]
async fn a_server_without_acl_works_with_its_keys_and_the_lack_is_noted() {
    let forbidden = ["--user", "default", "on", "nopass", "~*", "&*", "+@all", "-acl"];
    for args in [&["--rename-command", "ACL", "hidden"][..], &forbidden] {
        let args = args.iter().map(|arg| (*arg).to_owned()).collect();
        let server = Redis::start_with(RedisOptions { args, ..RedisOptions::default() });
        admit(&RedisServers::new(String::new()), &server).await;
        let seen = look(&server).await;
        assert_eq!((seen.marks, seen.is_admitted), (Some(MARKS), true));
        let [remark] = &remarks("a:1", 1, &seen.facts())[..] else { panic!("not one remark") };
        assert!(
            remark.severity() == Severity::Note && remark.text.contains("does not allow ACL"),
            "{remark:?}"
        );
    }
}

#[tokio::test]
async fn a_leader_with_another_password_keeps_the_marks_and_shuts_the_former_one_out() {
    let server = redis();
    run_all(&server, &["ACL SETUSER default >old >new"]);
    let [old, new] = ["old", "new"].map(|password| RedisServers::new(password.to_owned()));
    let address = server.address();
    let run = old.poll(&address).await.expect("it answers").stored_run_id().to_owned();
    old.admit(&address, (&run, 3), Marks { fence: 1, order: 0 }).await.expect("it is in that run");
    assert_eq!(old.raise(&address, MARKS).await, Ok(MARKS));
    old.check_health(&address, Some((&run, 9))).await;
    let mut client = server.client();
    assert_eq!(client.run("AUTH new"), Value::ok());
    let mut hashes = || client.run("ACL GETUSER codis-replica").items()[3].items().to_vec();
    let before = hashes();

    let seen = new.poll(&address).await.expect("it answers");
    assert_eq!((seen.marks, seen.is_admitted, seen.group), (Some(MARKS), true, 3));
    assert!(first_tick(&seen) > 9, "older data must not get the higher tick");
    let after = hashes();
    assert!(after.len() == 2 && after.iter().all(|hash| !before.contains(hash)), "{after:?}");
    assert_eq!(client.run("CONFIG GET masterauth").items()[1], Value::bulk("new"));
}
