//! What the leader does to the configuration files of real servers.

use codis_problems::Severity;
use codis_testbed::{Client, Redis, RedisOptions, Value};

use super::failover_servers;
use super::fixture::{Meta, is_linked, is_master, until};
use super::sync::sync;
use crate::Operations;
use crate::ProcessAt;
use crate::redis::servers::RedisServers;
use crate::redis::settings::forget_login_of_master;
use crate::server::{Masters, Servers};
use crate::{Reconciler, remarks};

/// A server whose file has these lines.
fn with_file(lines: &str) -> Redis {
    let args = ["--repl-diskless-sync-delay", "0"].map(str::to_owned).to_vec();
    let mut server =
        Redis::start_with(RedisOptions { has_config: true, args, ..Default::default() });
    server.add_to_config(lines);
    server.restart();
    server
}

fn following(master: &Redis) -> Redis {
    with_file(&format!("replicaof 127.0.0.1 {}", master.port()))
}

async fn group(servers: &[&Redis]) -> (Meta, Reconciler) {
    let addresses: Vec<String> = servers.iter().map(|server| server.address()).collect();
    let meta =
        Meta::with_failovers(&addresses.iter().map(String::as_str).collect::<Vec<_>>()).await;
    let drive = meta.drive("");
    (meta, drive)
}

async fn promote(meta: &Meta, new: &Redis, others: &[&Redis]) {
    meta.promote(&new.address()).await;
    assert_eq!(meta.settled().await.servers[0].address, new.address());
    until("all follow it", async || others.iter().all(|other| is_linked(other, new))).await;
}

fn requires_password(server: &Redis) -> bool {
    Client::connect(server.address()).run("PING").error().is_some_and(|why| why.contains("NOAUTH"))
}

async fn is_saved(replica: &Redis) {
    until("its login is saved", async || replica.config().contains("codis-replica")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn files_that_name_no_master_are_never_changed() {
    let (one, mut two, three) = (with_file("# one"), with_file("# two"), with_file("# three"));
    let files = [&one, &two, &three].map(Redis::config);
    let (meta, drive) = group(&[&one, &two, &three]).await;
    for replica in [&two, &three] {
        sync(&meta, &replica.address()).await;
        meta.settled().await;
    }
    // The next leader knows only what is on the servers.
    drop(drive);
    let drive = meta.drive("");
    promote(&meta, &two, &[&one, &three]).await;
    promote(&meta, &one, &[&two, &three]).await;
    drop(drive);
    assert_eq!([&one, &two, &three].map(Redis::config), files);
    two.add_to_config("requirepass secret");
    two.restart();
    assert!(requires_password(&two));
}

/// A master with these lines in its file and with one key, and its protected replica.
async fn protected(lines: &str) -> Option<(Redis, Redis, Meta, Reconciler)> {
    let (master, replica) = (with_file(lines), with_file(""));
    if !counts_subcommands(&master) {
        return None;
    }
    master.client().run("SET key value");
    let (meta, drive) = failover_servers::group(&master, &replica).await;
    Some((master, replica, meta, drive))
}

fn counts_subcommands(server: &Redis) -> bool {
    server.client().run("ACL USERS");
    server.client().run("INFO commandstats").text().contains("acl|users")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_whose_users_a_tool_has_saved_does_not_wipe_its_replica() {
    let users = tempfile::NamedTempFile::new().expect("a file can be made");
    let acl_file = format!("aclfile {}", users.path().display());
    for (lines, command) in [("", "CONFIG REWRITE"), (&acl_file, "ACL SAVE")] {
        let Some((mut master, replica, _meta, drive)) = protected(lines).await else { return };
        let link = || {
            master
                .client()
                .run("CLIENT LIST TYPE replica")
                .text()
                .split(' ')
                .next()
                .map(str::to_owned)
        };
        let before = link();
        assert_eq!(master.client().run(command), Value::ok());
        let saved = || master.config() + &std::fs::read_to_string(users.path()).expect("it exists");
        until("it is saved again", async || saved().contains("user codis-replica off")).await;
        drive.ask_all().await.expect("it leads");
        assert!(!saved().contains("__codis_") && link() == before, "{}", saved());
        drop(drive);
        master.restart();
        until("it refuses the replica", async || {
            !master.client().run("ACL LOG").items().is_empty()
        })
        .await;
        assert_eq!(replica.client().run("GET key"), Value::bulk("value"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_saved_user_is_disabled_after_a_restart_or_else_reported() {
    let Some((mut master, _replica, meta, drive)) = protected("").await else { return };
    drop(drive);
    assert_eq!(master.client().run("CONFIG REWRITE"), Value::ok());
    master.client().run("ACL SETUSER default -config|rewrite");
    let drive = meta.drive("");
    let said = || drive.facts().get(&master.address()).map_or(Vec::new(), |it| remarks("", 1, it));
    until("it is reported", async || said().iter().any(|it| it.code == "ProtectionSaved")).await;
    master.restart();
    until("it is saved again", async || master.config().contains("user codis-replica off")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_names_a_master_is_kept_up_to_date_until_it_names_none() {
    let one = with_file("");
    let (two, three) = (following(&one), following(&one));
    let (meta, drive) = group(&[&one, &two, &three]).await;
    is_saved(&two).await;
    is_saved(&three).await;
    until("the operator is told", async || {
        let facts = drive.facts().get(&two.address()).cloned().unwrap_or_default();
        remarks("", 1, &facts).iter().any(|remark| remark.text.contains("file rewritten"))
    })
    .await;
    promote(&meta, &two, &[&one, &three]).await;
    assert!(three.config().contains(&format!("replicaof 127.0.0.1 {}", two.port())));
    let file = two.config();
    assert!(!file.contains("replicaof") && !file.contains("user codis-replica"), "{file}");
    assert!(file.contains("user \"codis-replica"), "`replicaof` may be an argument too");
    assert_eq!(two.client().run("CONFIG GET masteruser").items()[1].text(), "");
    for file in [&file, &three.config()] {
        assert!(!file.contains("user __codis") && !file.contains("1gb"), "{file}");
    }
    promote(&meta, &one, &[&two, &three]).await;
    assert_eq!(two.config(), file);
    assert_eq!(one.config().trim(), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_whose_file_has_the_login_of_an_earlier_release_loses_it() {
    let master = with_file("masteruser codis-replica\nmasterauth former");
    let _group = group(&[&master]).await;
    until("the login is gone", async || !master.config().contains("codis-replica")).await;
    assert!(is_master(&master));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_that_is_added_to_a_rewritten_file_of_a_replica_is_put_in_force() {
    let master = with_file("");
    let mut replica = following(&master);
    let (_meta, drive) = group(&[&master, &replica]).await;
    is_saved(&replica).await;
    replica.add_to_config("requirepass secret");
    replica.restart();
    until("it requires its password", async || requires_password(&replica)).await;
    until("the operator is told", async || {
        drive.facts().get(&replica.address()).is_some_and(|facts| facts.error.contains("NOAUTH"))
    })
    .await;
    until("that is saved", async || !replica.config().contains("nopass")).await;
    drop(drive);
    replica.restart();
    assert!(requires_password(&replica));
}

#[tokio::test]
async fn an_open_master_is_closed_only_with_the_password_of_the_product() {
    let master = with_file("user default on nopass ~* &* +@all\nrequirepass secret");
    let address = master.address();
    let seen = RedisServers::new(String::new()).poll(&address).await.expect("it is open");
    let [remark] = &remarks(&address, 1, &seen.facts())[..] else { panic!("not one remark") };
    assert!(remark.severity() == Severity::Risk && remark.text.contains("ignores its requirepass"));
    assert!(!format!("{seen:?}").contains("secret"));
    assert!(RedisServers::new("other".to_owned()).poll(&address).await.is_err());
    assert!(!requires_password(&master));
    RedisServers::new("secret".to_owned()).poll(&address).await.expect("it takes the password");
    assert!(requires_password(&master));
}

#[tokio::test]
async fn a_former_password_that_overrides_requirepass_is_a_problem() {
    let server = with_file("user default on >former ~* &* +@all\nrequirepass secret");
    let seen = RedisServers::new("former".to_owned()).poll(&server.address()).await;
    assert!(
        remarks("", 1, &seen.expect("it answers").facts())
            .iter()
            .any(|remark| remark.severity() == Severity::Risk)
    );
    let refused = RedisServers::new("secret".to_owned()).poll(&server.address()).await;
    assert!(refused.is_err_and(|error| error.to_string().contains("`user default`")));
}

#[tokio::test]
async fn a_new_master_loses_replicaof_even_if_the_leader_changes_in_between() {
    let master = with_file("");
    let replica = following(&master);
    let address = replica.address();
    let first = RedisServers::new(String::new());
    first.follow(ProcessAt::any(&address), None, crate::Guard::AtMost(1)).await.expect("it may");
    let second = RedisServers::new(String::new());
    let seen = second.poll(&address).await.expect("it answers");
    second
        .admit(&address, (seen.stored_run_id(), 1), crate::Marks { fence: 1, order: 0 })
        .await
        .expect("it is in that run");
    assert!(!replica.config().contains("replicaof"));
    assert_eq!(replica.client().run("SET a b"), Value::ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn with_write_acks_a_dead_master_is_replaced_on_servers_without_config() {
    let hardened = |lines: &str| with_file(&format!("rename-command CONFIG hidden\n{lines}"));
    let mut master = hardened("");
    let follow = format!("replicaof 127.0.0.1 {}", master.port());
    let (one, two) = (hardened(&follow), hardened(&follow));
    let (meta, _drive) = group(&[&master, &one, &two]).await;
    meta.set("write_acks", "1").await;
    failover_servers::all_in_sync(&meta).await;
    let mut client = master.client();
    assert_eq!(client.run("SET key confirmed"), Value::ok());
    assert!(client.run("WAIT 1 0").integer() >= 1);
    master.kill();
    until("one follows the other", async || is_linked(&one, &two) || is_linked(&two, &one)).await;
    for server in [&one, &two] {
        until("it has the key", async || {
            server.client().run("GET key") == Value::bulk("confirmed")
        })
        .await;
    }
}

/// The poll may have seen it as a master, just before a promotion made it follow.
#[tokio::test(flavor = "multi_thread")]
async fn a_replica_keeps_the_login_that_a_master_would_lose() {
    let (master, replica) = (with_file(""), with_file(""));
    let (meta, drive) = group(&[&master, &replica]).await;
    sync(&meta, &replica.address()).await;
    meta.settled().await;
    drop(drive);
    let servers = RedisServers::new(String::new());
    let mut connection = servers.connect(&replica.address()).await.expect("it answers");
    assert!(!forget_login_of_master(&mut connection, "").await.expect("it answers"));
    assert_eq!(replica.client().run("REPLICAOF NO ONE"), Value::ok());
    assert!(forget_login_of_master(&mut connection, "").await.expect("it answers"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_with_a_user_from_an_included_file_still_starts() {
    let (master, users) = (with_file(""), tempfile::NamedTempFile::new().expect("it can be made"));
    std::fs::write(&users, "user exporter on >secret +info\n").expect("it can be written");
    let (users, port) = (users.path().display(), master.port());
    let mut replica = with_file(&format!("include {users}\nreplicaof 127.0.0.1 {port}"));
    let file = replica.config();
    let (_meta, drive) = group(&[&master, &replica]).await;
    until("the operator is told", async || {
        drive.problems().iter().any(|problem| problem.text.contains("the user \"exporter\""))
    })
    .await;
    assert_eq!(replica.config(), file);
    replica.restart();
}

#[tokio::test]
async fn a_server_in_no_group_is_repaired_when_it_is_polled() {
    let (meta, server) = (Meta::start().await, Redis::start());
    let lines = [
        "CONFIG SET slave-serve-stale-data no",
        "REPLICAOF 127.0.0.1 1",
        "CONFIG SET requirepass secret",
        "ACL SETUSER default nopass",
    ];
    assert!(server.client().pipeline(&lines).iter().all(|reply| reply.error().is_none()));
    let seen = meta.drive("secret").poll(&server.address()).await.expect("it takes the password");
    assert!(seen.marks.is_some(), "it shows its data");
    assert!(server.client().run("PING").error().is_some_and(|why| why.starts_with("NOAUTH")));
}
