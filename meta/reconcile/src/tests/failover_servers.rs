//! Failovers of real servers.

use std::io::Write as _;
use std::time::Duration;

use codis_conventions::reserved::TICK_KEY;
use codis_proto::meta::v1 as pb;
use codis_state::in_sync::{Membership, membership};
use codis_testbed::{Redis, RedisOptions, Value};
use pb::command::Change;
use tokio::time::sleep;

use super::fixture::{
    Meta, is_linked, is_master, missing, number_at, redis, replicate, saving_redis, until,
};
use super::sync::sync;
use crate::Operations;
use crate::ProcessAt;
use crate::Reconciler;
use crate::redis::servers::RedisServers;
use crate::server::{HealthCheck, Marks, Masters, Servers};

/// A master and a protected replica that has caught up, with a running leader.
pub(super) async fn group(master: &Redis, replica: &Redis) -> (Meta, Reconciler) {
    replicate(replica, master);
    let meta = Meta::with_failovers(&[&master.address(), &replica.address()]).await;
    let drive = meta.drive("");
    whole(&meta, replica).await;
    (meta, drive)
}

/// Waits until `replica` could replace its master.
pub(super) async fn whole(meta: &Meta, replica: &Redis) {
    let is_protected = || {
        let user = replica.client().run("CONFIG GET masteruser");
        let Value::Array(pair) = user else { return false };
        pair.get(1).is_some_and(|user| user.text() == "codis-replica")
    };
    until("the replica is protected", async || meta.group_1().await.guarded && is_protected())
        .await;
    in_sync(meta, replica).await;
}

/// Waits until all replicas are members of the in-sync set.
pub(super) async fn all_in_sync(meta: &Meta) {
    until("the replicas are in sync", async || {
        let pb::Group { servers, in_sync, .. } = meta.group_1().await;
        let set = in_sync.unwrap_or_default();
        servers[1..].iter().all(|it| membership(&set, &it.address) == Membership::Member)
    })
    .await;
}

/// Waits until `replica` is a member of the in-sync set.
async fn in_sync(meta: &Meta, replica: &Redis) {
    until("the replica is in sync", async || {
        let set = meta.group_1().await.in_sync.unwrap_or_default();
        membership(&set, &replica.address()) == Membership::Member
    })
    .await;
}

pub(super) async fn leads(meta: &Meta, server: &Redis) {
    let address = server.address();
    until("it is the master", async || {
        let group = meta.group_1().await;
        group.servers[0].address == address && group.promotion.is_none()
    })
    .await;
}

/// Waits until the replica is the master and the old one follows it. Both must have these keys.
pub(super) async fn is_replaced(meta: &Meta, (old, new): (&Redis, &Redis), keys: &[String]) {
    leads(meta, new).await;
    assert_eq!(missing(new, keys), Vec::<String>::new());
    until("the old master follows", async || is_linked(old, new)).await;
    assert_eq!(missing(old, keys), Vec::<String>::new());
}

/// Syncs a former master that the leader keeps for a few minutes.
pub(super) async fn sync_after_crash(meta: &Meta, old: &Redis) {
    until("it is kept", async || {
        meta.group_1().await.servers[1].sync_failure.contains("it is kept for 5 minutes")
    })
    .await;
    sync(meta, &old.address()).await;
}

/// Writes keys, and waits until the replica has them.
pub(super) fn write(master: &Redis, replica: &Redis) -> Vec<String> {
    let keys: Vec<String> = (0..100).map(|number| format!("key:{number}")).collect();
    let mut client = master.client();
    for key in &keys {
        assert_eq!(client.call(&["SET", key, "value"]), Value::ok());
    }
    codis_testbed::converges("the replica has them", || missing(replica, &keys).is_empty());
    keys
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_replaces_a_dead_master_which_follows_it_on_return() {
    let (mut master, replica) = (redis(), redis());
    let (meta, _drive) = group(&master, &replica).await;
    let keys = write(&master, &replica);
    master.kill();
    leads(&meta, &replica).await;
    assert!(meta.group_1().await.servers[1].deposed.is_some());
    assert_eq!(missing(&replica, &keys), Vec::<String>::new());
    master.restart();
    until("it follows", async || is_linked(&master, &replica)).await;
    until("nothing is left to do", async || meta.group_1().await.servers[1].deposed.is_none())
        .await;
    // Then back again.
    whole(&meta, &master).await;
    let mut replica = replica;
    replica.kill();
    leads(&meta, &master).await;
    assert_eq!(missing(&master, &keys), Vec::<String>::new());
    let history = meta.node.history(0);
    let mut commands = history.iter().map(|accepted| &accepted.command);
    let failover =
        commands.find(|command| matches!(command.change, Some(Change::GroupFailover(_))));
    assert_eq!(failover.expect("it is in the history").operator, "the leader");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_restarted_without_data_does_not_wipe_its_replica() {
    let (mut master, replica) = (redis(), redis());
    let (meta, _drive) = group(&master, &replica).await;
    let keys = write(&master, &replica);
    master.restart();
    is_replaced(&meta, (&master, &replica), &keys).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_restarted_with_an_old_snapshot_does_not_overwrite_its_replicas_newer_data() {
    let (mut master, replica) = (saving_redis(), redis());
    assert_eq!(master.client().run("SET old data"), Value::ok());
    let (meta, _drive) = group(&master, &replica).await;
    let snapshot = master.snapshot();
    let keys = write(&master, &replica);
    master.restart_with(Some(&snapshot));
    sync_after_crash(&meta, &master).await;
    is_replaced(&meta, (&master, &replica), &keys).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_takes_over_though_it_has_too_few_replicas_for_writes() {
    let args = ["--min-replicas-to-write", "1", "--repl-diskless-sync-delay", "0"];
    let options =
        RedisOptions { args: args.map(str::to_owned).to_vec(), ..RedisOptions::default() };
    let (mut master, replica) = (Redis::start_with(options.clone()), Redis::start_with(options));
    let (meta, _drive) = group(&master, &replica).await;
    let keys = write(&master, &replica);
    master.kill();
    leads(&meta, &replica).await;
    let refused = replica.client().run("SET key value");
    assert!(refused.error().is_some_and(|why| why.starts_with("NOREPLICAS")), "{refused:?}");
    master.restart();
    until("the old master follows", async || is_linked(&master, &replica)).await;
    until("clients can write", async || replica.client().run("SET key value") == Value::ok()).await;
    assert_eq!(missing(&master, &keys), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_takes_over_though_its_last_snapshot_has_failed() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let dir = folder.path().display().to_string();
    // By default, the replica would crash at the next tick of its master.
    let args = ["--save", "3600 1", "--dir", &dir, "--replica-ignore-disk-write-errors", "yes"];
    let args = args.map(str::to_owned).to_vec();
    let mut master = redis();
    let replica = Redis::start_with(RedisOptions { args, ..RedisOptions::default() });
    let (meta, _drive) = group(&master, &replica).await;
    let keys = write(&master, &replica);
    drop(folder);
    until("a snapshot has failed", async || {
        replica.client().run("BGSAVE");
        let info = replica.client().run("INFO persistence").text();
        info.contains("rdb_last_bgsave_status:err")
    })
    .await;
    master.kill();
    leads(&meta, &replica).await;
    assert_eq!(missing(&replica, &keys), Vec::<String>::new());
    let refused = replica.client().run("SET key value");
    assert!(refused.error().is_some_and(|why| why.starts_with("MISCONF")), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_is_still_protected_when_it_has_been_restarted_itself() {
    let master = redis();
    let mut replica =
        Redis::start_with(RedisOptions { has_config: true, ..RedisOptions::default() });
    let (_meta, drive) = group(&master, &replica).await;
    let user = |replica: &Redis| replica.client().run("CONFIG GET masteruser").items()[1].text();
    // Valkey saves the setting as `primaryuser`.
    until("it is saved", async || replica.config().contains("user \"codis-replica\"")).await;
    drop(drive);
    replica.restart();
    assert_eq!(user(&replica), "codis-replica");
}

#[test]
fn a_machine_that_accepts_connections_is_detected_over_tcp_and_unix_sockets() {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime can be made");
    let folder = tempfile::tempdir().expect("a folder can be made");
    let path = folder.path().join("redis.sock").display().to_string();
    let servers = RedisServers::new(String::new());
    let accepts = |address: &str| runtime.block_on(servers.accepts(address));
    assert!(!accepts(&path));
    let _listener = std::os::unix::net::UnixListener::bind(&path).expect("it can listen");
    assert!(accepts(&path));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_whose_configuration_makes_it_follow_a_dead_server_is_replaced() {
    let dead = codis_testbed::free_port().to_string();
    let args = ["--replicaof", "127.0.0.1", &dead, "--repl-diskless-sync-delay", "0"];
    let args = args.map(str::to_owned).to_vec();
    let mut master = Redis::start_with(RedisOptions { args, ..RedisOptions::default() });
    let replica = redis();
    assert_eq!(master.client().run("REPLICAOF NO ONE"), Value::ok());
    let (meta, _drive) = group(&master, &replica).await;
    let keys = write(&master, &replica);
    master.restart();
    is_replaced(&meta, (&master, &replica), &keys).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_restarted_with_all_its_data_stays_the_master() {
    let args = ["--appendonly", "yes", "--repl-diskless-sync-delay", "0"].map(str::to_owned);
    let options = RedisOptions { args: args.to_vec(), ..RedisOptions::default() };
    let (mut master, replica) = (Redis::start_with(options), redis());
    let (meta, _drive) = group(&master, &replica).await;
    let keys = write(&master, &replica);
    master.restart();
    until("the replica follows it again", async || is_linked(&replica, &master)).await;
    assert_eq!(meta.group_1().await.servers[0].address, master.address());
    assert_eq!(missing(&replica, &keys), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_that_was_replaced_during_an_endless_script_follows_its_successor() {
    let args = ["--lua-time-limit", "100"].map(str::to_owned).to_vec();
    let master = Redis::start_with(RedisOptions { args, ..RedisOptions::default() });
    let replica = redis();
    let (meta, _drive) = group(&master, &replica).await;
    let mut endless = std::net::TcpStream::connect(master.address()).expect("it listens");
    endless.write_all(b"EVAL 'while true do end' 0\r\n").expect("its socket takes it");
    master.process().freeze();
    leads(&meta, &replica).await;
    master.process().thaw();
    let answers = async || master.client().run("PING") == Value::Simple(b"PONG".to_vec());
    until("its script is ended", answers).await;
    until("it follows", async || is_linked(&master, &replica)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frozen_master_is_replaced_and_then_left_alone_if_so_configured() {
    let args = ["--appendonly", "yes"].map(str::to_owned).to_vec();
    let mut master = Redis::start_with(RedisOptions { args, ..RedisOptions::default() });
    let replica = redis();
    let (meta, _drive) = group(&master, &replica).await;
    meta.set("failover_keep_diverged", "true").await;
    let mut late = std::net::TcpStream::connect(master.address()).expect("it listens");
    master.process().freeze();
    late.write_all(b"SET late write\r\n").expect("its socket takes it");
    leads(&meta, &replica).await;
    master.process().thaw();
    until("it is reported", async || !meta.group_1().await.servers[1].sync_failure.is_empty())
        .await;
    let why = meta.group_1().await.servers[1].sync_failure.clone();
    assert!(why.contains("that its successor lacks") && why.contains("group sync"), "{why}");
    // It stays so, whatever happens to it.
    master.restart();
    sleep(Duration::from_secs(3)).await;
    assert!(is_master(&master));
    assert_eq!(master.client().run("GET late").text(), "write");
    meta.ok(Change::GroupSyncBegin(pb::GroupSyncBegin {
        address: master.address(),
        ..Default::default()
    }))
    .await;
    until("it is synced", async || is_linked(&master, &replica)).await;
    assert!(meta.settled().await.servers[1].deposed.is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn without_automatic_failover_the_group_follows_whoever_replaces_a_dead_master() {
    let (mut master, replica) = (redis(), redis());
    let (meta, _drive) = group(&master, &replica).await;
    meta.set("failover_after", "0").await;
    let keys = write(&master, &replica);
    master.kill();
    sleep(Duration::from_secs(1)).await;
    assert_eq!(replica.client().run("REPLICAOF NO ONE"), Value::ok());
    leads(&meta, &replica).await;
    assert_eq!(missing(&replica, &keys), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn without_automatic_failover_an_operator_can_force_one() {
    let (mut master, replica) = (redis(), redis());
    let (meta, _drive) = group(&master, &replica).await;
    meta.set("failover_after", "0").await;
    master.kill();
    sleep(Duration::from_secs(3)).await;
    assert_eq!(meta.group_1().await.servers[0].address, master.address(), "nobody asked for it");
    let (target, reason) = (replica.address(), "an operator has forced it".to_owned());
    let change = pb::GroupFailover { group: 1, target, reason, ..Default::default() };
    meta.ok(Change::GroupFailover(change)).await;
    leads(&meta, &replica).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_promotion_of_a_master_that_answers_loses_nothing() {
    let (master, replica) = (redis(), redis());
    let (meta, _drive) = group(&master, &replica).await;
    let keys = write(&master, &replica);
    let (target, reason) = (replica.address(), "an operator has forced it".to_owned());
    let change = pb::GroupFailover { group: 1, target, reason, ..Default::default() };
    meta.ok(Change::GroupFailover(change)).await;
    is_replaced(&meta, (&master, &replica), &keys).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_master_made_by_someone_else_is_adopted() {
    let (master, replica) = (redis(), redis());
    let (meta, _drive) = group(&master, &replica).await;
    let keys = write(&master, &replica);
    assert_eq!(replica.client().run("REPLICAOF NO ONE"), Value::ok());
    let port = replica.port().to_string();
    assert_eq!(master.client().call(&["REPLICAOF", "127.0.0.1", &port]), Value::ok());
    is_replaced(&meta, (&master, &replica), &keys).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_write_acks_the_replicas_leave_a_dead_master_before_one_of_them_takes_its_place() {
    let (mut master, one, other) = (redis(), redis(), redis());
    replicate(&one, &master);
    replicate(&other, &master);
    let addresses = [&master, &one, &other].map(Redis::address);
    let meta = Meta::with_failovers(&addresses.each_ref().map(String::as_str)).await;
    meta.set("write_acks", "1").await;
    let _drive = meta.drive("");
    whole(&meta, &one).await;
    whole(&meta, &other).await;
    let keys = write(&master, &one);
    master.kill();
    until("a replica is the master", async || {
        let group = meta.group_1().await;
        group.servers[0].address != addresses[0] && group.promotion.is_none()
    })
    .await;
    let (leads, follows) = match meta.group_1().await.servers[0].address == addresses[1] {
        true => (&one, &other),
        false => (&other, &one),
    };
    until("the other one follows it", async || is_linked(follows, leads)).await;
    assert_eq!(missing(leads, &keys), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn with_write_acks_a_former_master_that_follows_nobody_does_not_hold_up_a_failover() {
    let (mut master, replica, former) = (redis(), redis(), redis());
    let (meta, _drive) = group(&master, &replica).await;
    meta.set("write_acks", "1").await;
    let (servers, address) = (RedisServers::new(String::new()), former.address());
    let seen = servers.observe(&address).await.expect("it answers");
    let marks = Marks { fence: 1, order: 0 };
    servers.admit(&address, (seen.stored_run_id(), 1), marks).await.expect("it is a master");
    assert_eq!(former.client().run("SET own data"), Value::ok());
    let add = pb::ServerAdd { group: 1, address, ..Default::default() };
    meta.ok(Change::ServerAdd(add)).await;
    let keys = write(&master, &replica);
    master.kill();
    leads(&meta, &replica).await;
    assert_eq!(missing(&replica, &keys), Vec::<String>::new());
    assert_eq!(former.client().run("GET own").text(), "data");
    let compared = meta.node.history(0).iter().find_map(|it| match &it.command.change {
        Some(Change::GroupFailover(failover)) => Some(failover.compared.clone()),
        _ => None,
    });
    assert_eq!(compared.expect("it is in the history")[&former.address()], seen.stored_run_id());
}

/// A replica is cut off and compared. A delayed sync then lets it confirm another write, and it
/// ends before the failover looks at it again.
async fn is_aborted_for_a_late_write(ends: fn(&mut Redis)) {
    let (mut master, chosen, mut other) = (redis(), redis(), redis());
    replicate(&chosen, &master);
    replicate(&other, &master);
    let meta = Meta::with_group(&[&master.address(), &chosen.address(), &other.address()]).await;
    meta.set("write_acks", "1").await;
    let servers = RedisServers::new(String::new());
    servers.cut_off(&chosen.address()).await.expect("it answers");
    let seen = servers.observe(&other.address()).await.expect("it answers");
    meta.ok(Change::GroupFailover(pb::GroupFailover {
        group: 1,
        target: chosen.address(),
        cut_off: true,
        compared: [(other.address(), seen.stored_run_id().to_owned())].into(),
        ..Default::default()
    }))
    .await;
    write(&master, &other);
    assert_eq!(other.client().run("SAVE"), Value::ok());
    master.kill();
    ends(&mut other);
    let _drive = meta.drive("");
    let group = meta.settled().await;
    assert_eq!(group.servers[0].address, master.address());
    let why = format!("{} may have received more writes", other.address());
    assert_eq!(group.promotion_failure, why);
}

#[tokio::test(flavor = "multi_thread")]
async fn with_write_acks_a_failover_is_aborted_if_a_compared_replica_has_died() {
    is_aborted_for_a_late_write(Redis::kill).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_write_acks_a_failover_is_aborted_if_a_compared_replica_has_restarted() {
    is_aborted_for_a_late_write(Redis::restart).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_is_still_connecting_to_its_master_can_be_cut_off() {
    // The master lets a new replica wait for its copy.
    let args = ["--repl-diskless-sync", "yes", "--repl-diskless-sync-delay", "3600"];
    let args = args.map(str::to_owned).to_vec();
    let master = Redis::start_with(RedisOptions { args, ..RedisOptions::default() });
    let replica = redis();
    let port = master.port().to_string();
    assert_eq!(replica.client().call(&["REPLICAOF", "127.0.0.1", &port]), Value::ok());
    let has = |replicas: &str| {
        let info = master.client().run("INFO replication").text();
        info.contains(&format!("connected_slaves:{replicas}\r\n"))
    };
    until("the master knows the replica", async || has("1")).await;
    let servers = RedisServers::new(String::new());
    servers.cut_off(&replica.address()).await.expect("it answers");
    until("the master has lost the replica", async || has("0")).await;
    assert_eq!(servers.is_cut_off(&replica.address()).await, Ok(Some(true)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_with_a_link_is_not_cut_off_whatever_its_password_is() {
    let (master, replica) = (redis(), redis());
    replicate(&replica, &master);
    let servers = RedisServers::new(String::new());
    servers.cut_off(&replica.address()).await.expect("it answers");
    assert_eq!(servers.is_cut_off(&replica.address()).await, Ok(Some(true)));
    // It logs in with the password that it has.
    let password = replica.client().run("CONFIG GET masterauth").items()[1].text();
    let user = format!(">{password}");
    let user = ["ACL", "SETUSER", "codis-replica", "on", &user, "+@all"];
    assert_eq!(master.client().call(&user), Value::ok());
    until("it has a link", async || is_linked(&replica, &master)).await;
    assert_eq!(servers.is_cut_off(&replica.address()).await, Ok(Some(false)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_shows_its_settings_but_refuses_to_change_them_is_cut_off() {
    let (master, replica) = (redis(), redis());
    replicate(&replica, &master);
    let rules = "ACL SETUSER default -config +config|get";
    assert_eq!(replica.client().run(rules), Value::ok());
    let servers = RedisServers::new(String::new());
    assert_eq!(servers.is_cut_off(&replica.address()).await, Ok(Some(false)));
    servers.cut_off(&replica.address()).await.expect("it is cut off");
    assert!(!is_linked(&replica, &master));
    assert_eq!(servers.is_cut_off(&replica.address()).await, Ok(Some(true)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_cut_off_for_an_abandoned_failover_follows_again() {
    let (master, replica) = (redis(), redis());
    let (meta, drive) = group(&master, &replica).await;
    drop(drive);
    let servers = RedisServers::new(String::new());
    servers.cut_off(&replica.address()).await.expect("it answers");
    sleep(Duration::from_millis(1500)).await;
    assert!(!is_linked(&replica, &master), "it came back by itself");
    let _drive = meta.drive("");
    until("the leader lets it follow again", async || is_linked(&replica, &master)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_is_synced_for_the_first_time_does_not_replace_the_master_with_its_old_data()
{
    let (mut master, replica, other) = (redis(), redis(), redis());
    let (meta, _drive) = group(&master, &replica).await;
    let keys = write(&master, &replica);
    // It has served another metadata group for longer than this one exists.
    let old = RedisServers::new(String::new());
    let run_id =
        old.observe(&other.address()).await.expect("it answers").stored_run_id().to_owned();
    let raised = old.check_health(&other.address(), Some((&run_id, 1_000_000))).await;
    assert!(matches!(raised, HealthCheck::Answers { tick: Some(_), .. }), "{raised:?}");
    assert_eq!(number_at(&other, TICK_KEY), 1_000_000);
    assert_eq!(other.client().run("SET old data"), Value::ok());
    let address = other.address();
    let add = pb::ServerAdd { group: 1, address: address.clone(), ..Default::default() };
    meta.ok(Change::ServerAdd(add)).await;
    // The copy takes long enough for the master to die during it.
    assert_eq!(master.client().run("CONFIG SET rdb-key-save-delay 100000"), Value::ok());
    sync(&meta, &address).await;
    let copies = || other.client().run("INFO replication").text().contains("sync_in_progress:1");
    until("the copy has begun", async || copies()).await;
    master.kill();
    leads(&meta, &replica).await;
    assert_eq!(missing(&replica, &keys), Vec::<String>::new());
    until("the third one has them too", async || missing(&other, &keys).is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_with_the_password_of_a_former_product_auth_follows_again() {
    let (master, replica) = (redis(), redis());
    let (_meta, _drive) = group(&master, &replica).await;
    assert_eq!(replica.client().run("CONFIG SET masterauth former"), Value::ok());
    assert!(master.client().run("CLIENT KILL TYPE replica").error().is_none());
    until("it is refused", async || !is_linked(&replica, &master)).await;
    until("it follows again", async || is_linked(&replica, &master)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_is_protected_once_its_own_user_is_removed() {
    let (master, replica) = (redis(), redis());
    replicate(&replica, &master);
    assert_eq!(replica.client().run("CONFIG SET masteruser default"), Value::ok());
    let meta = Meta::with_failovers(&[&master.address(), &replica.address()]).await;
    let drive = meta.drive("");
    let is_told = || drive.problems().iter().any(|why| why.text.contains("is not protected"));
    until("the reason is told", async || is_told()).await;
    assert_eq!(replica.client().run("CONFIG SET masteruser \"\""), Value::ok());
    whole(&meta, &replica).await;
    until("nothing is wrong any more", async || !is_told()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_made_by_a_promotion_does_not_replace_the_master_with_its_old_data() {
    let (master, mut replica, other) = (redis(), redis(), redis());
    let (meta, _drive) = group(&master, &replica).await;
    let keys = write(&master, &replica);
    // It has served another metadata group for longer than this one exists, and is empty.
    let old = RedisServers::new(String::new());
    let run_id =
        old.observe(&other.address()).await.expect("it answers").stored_run_id().to_owned();
    let raised = old.check_health(&other.address(), Some((&run_id, 1_000_000))).await;
    assert!(matches!(raised, HealthCheck::Answers { tick: Some(_), .. }), "{raised:?}");
    let add = pb::ServerAdd { group: 1, address: other.address(), ..Default::default() };
    meta.ok(Change::ServerAdd(add)).await;
    // The copy takes long enough for the new master to die during it.
    assert_eq!(replica.client().run("CONFIG SET rdb-key-save-delay 100000"), Value::ok());
    meta.promote(&replica.address()).await;
    leads(&meta, &replica).await;
    let copies = || other.client().run("INFO replication").text().contains("sync_in_progress:1");
    until("the copy has begun", async || copies()).await;
    let tick = number_at(&replica, TICK_KEY);
    until("the leader knows its tick", async || number_at(&replica, TICK_KEY) > tick).await;
    replica.kill();
    leads(&meta, &master).await;
    assert_eq!(missing(&master, &keys), Vec::<String>::new());
}

fn redis_with(args: &[&str]) -> Redis {
    let args = args.iter().chain(&["--repl-diskless-sync-delay", "0"]);
    Redis::start_with(RedisOptions {
        args: args.map(|arg| (*arg).to_owned()).collect(),
        ..RedisOptions::default()
    })
}

/// Removes the reserved keys as eviction does, and ends the master before they are written again.
fn evict_and_kill(master: &mut Redis, replica: &Redis) {
    let mut client = master.client();
    let evict = [&["DEL"][..], &codis_conventions::reserved::KEPT_KEYS].concat();
    for command in [&["MULTI"][..], &evict, &["CLIENT", "PAUSE", "60000", "WRITE"], &["EXEC"]] {
        assert_eq!(client.call(command).error(), None);
    }
    codis_testbed::eventually("the replica has no tick", || {
        replica.client().call(&["EXISTS", TICK_KEY]) == Value::Integer(0)
    });
    master.kill();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_whose_tick_was_evicted_replaces_a_dead_master() {
    let (mut master, replica) = (redis(), redis());
    let (meta, _drive) = group(&master, &replica).await;
    let keys = write(&master, &replica);
    evict_and_kill(&mut master, &replica);
    leads(&meta, &replica).await;
    assert_eq!(missing(&replica, &keys), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_restarted_without_data_does_not_wipe_a_replica_whose_tick_was_evicted() {
    let (mut master, replica) = (redis(), redis());
    let (meta, _drive) = group(&master, &replica).await;
    let keys = write(&master, &replica);
    evict_and_kill(&mut master, &replica);
    master.restart();
    is_replaced(&meta, (&master, &replica), &keys).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_that_is_restored_after_a_flush_is_kept_until_an_operator_chooses_it() {
    let (mut master, replica) = (redis(), redis());
    let (meta, _drive) = group(&master, &replica).await;
    let keys = write(&master, &replica);
    let snapshot = master.snapshot();
    assert_eq!(master.client().run("FLUSHALL"), Value::ok());
    until("the replica is flushed, and has a tick again", async || {
        missing(&replica, &keys) == keys && number_at(&replica, TICK_KEY) > 0
    })
    .await;
    master.restart_with(Some(&snapshot));
    until("it is kept", async || {
        meta.group_1().await.servers[1].deposed.as_ref().is_some_and(|deposed| deposed.kept)
    })
    .await;
    assert_eq!(missing(&master, &keys), Vec::<String>::new());
    let chosen = pb::GroupFailover { group: 1, target: master.address(), ..Default::default() };
    meta.node.step(Change::GroupFailover(chosen)).await.expect("an operator may force it");
    is_replaced(&meta, (&replica, &master), &keys).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_that_is_out_of_memory_becomes_a_replica_and_keeps_its_limit() {
    let (full, other) = (redis(), redis());
    assert_eq!(full.client().run("CONFIG SET maxmemory 1000"), Value::ok());
    assert!(full.client().run("SET a b").error().is_some_and(|why| why.starts_with("OOM")));
    let (servers, master) = (RedisServers::new(String::new()), other.address());
    let run_id = servers.observe(&master).await.expect("it answers").stored_run_id().to_owned();
    servers.admit(&master, (&run_id, 1), Marks { fence: 1, order: 0 }).await.expect("it is let in");
    let guard = crate::Guard::AtMost(1);
    servers
        .follow(ProcessAt::any(&full.address()), Some(ProcessAt::any(&master)), guard)
        .await
        .expect("it follows");
    until("it has a link", async || is_linked(&full, &other)).await;
    let Value::Array(limit) = full.client().run("CONFIG GET maxmemory") else { panic!("no pair") };
    assert_eq!(limit[1].text(), "1000");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_without_config_that_is_out_of_memory_becomes_a_replica() {
    let (full, other) = (redis_with(&["--rename-command", "CONFIG", "hidden"]), redis());
    assert_eq!(full.client().run("hidden SET maxmemory 1000"), Value::ok());
    let (servers, master) = (RedisServers::new(String::new()), other.address());
    let run_id = servers.observe(&master).await.expect("it answers").stored_run_id().to_owned();
    let marks = Marks { fence: 1, order: 0 };
    servers.admit(&master, (&run_id, 1), marks).await.expect("it is let in");
    let (address, guard) = (full.address(), crate::Guard::AtMost(1));
    let followed = servers.follow(ProcessAt::any(&address), Some(ProcessAt::any(&master)), guard);
    followed.await.expect("it follows");
    until("it has a link", async || is_linked(&full, &other)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_without_config_follow_a_new_master() {
    let hardened = || redis_with(&["--rename-command", "CONFIG", "hidden"]);
    let (mut master, replica) = (hardened(), hardened());
    let follow = ["REPLICAOF", "127.0.0.1", &master.port().to_string()];
    assert_eq!(replica.client().call(&follow), Value::ok());
    let meta = Meta::with_failovers(&[&master.address(), &replica.address()]).await;
    let _drive = meta.drive("");
    in_sync(&meta, &replica).await;
    let keys = write(&master, &replica);
    master.kill();
    leads(&meta, &replica).await;
    master.restart();
    is_replaced(&meta, (&master, &replica), &keys).await;
    let mut connection = RedisServers::new(String::new())
        .connect(&master.address())
        .await
        .expect("the master accepts a connection");
    let refused = connection.call(&["CONFIG", "SET", "masterauth", "secret"]).await;
    assert!(refused.is_err_and(|error| !error.to_string().contains("secret")));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_failover_command_of_redis_works_on_a_master_that_was_a_replica() {
    let (mut first, second) = (redis(), redis());
    let (meta, _drive) = group(&first, &second).await;
    let keys = write(&first, &second);
    first.restart();
    is_replaced(&meta, (&first, &second), &keys).await;
    whole(&meta, &first).await;
    until("it has begun", async || second.client().run("FAILOVER") == Value::ok()).await;
    is_replaced(&meta, (&second, &first), &keys).await;
}
