//! What `status` says about data that is gone.

use super::*;
use codis_testbed::{RedisOptions, split_words};

/// A product of one server with these arguments, whose keys the leader has seen.
fn filled(args: &str) -> (Cluster, Redis) {
    let options = RedisOptions { args: split_words(args), ..RedisOptions::default() };
    let (cluster, server) = (start(1), Redis::start_with(options));
    let admin = &cluster.admin;
    admin.run(&format!("create {} --replicas 0 --confirm", server.address()));
    await_health(admin);
    fill(&cluster);
    eventually("the leader has seen the keys", || {
        let keys = &json(admin, "group list")["groups"][0]["servers"][0]["facts"]["keys"];
        keys.as_u64() >= Some(stock() as u64)
    });
    (cluster, server)
}

#[test]
fn a_loss_outlasts_restarts_of_the_server_and_the_leader_until_it_is_acknowledged() {
    let (mut cluster, mut server) = filled("--save 3600 1");
    // The next leader finds a server to which a client has written already.
    cluster.group.members[0].kill();
    server.restart();
    server.client().run("SET first write");
    cluster.group.members[0].relaunch();
    let admin = &cluster.admin;
    assert_eq!(problem(admin, "RestartLostAll")["severity"], "SEVERITY_RISK");
    eventually("it is admitted", || server.client().run("EXISTS __codis_tick__").integer() == 1);
    let (snapshot, tick) = (server.snapshot(), || server.client().run("GET __codis_tick__"));
    let saved = tick();
    eventually("its snapshot is old", || tick() != saved);
    server.restart_with(Some(&snapshot));
    eventually("that is listed too", || items(&json(admin, "loss list")["losses"]).len() == 2);
    cluster.group.members[0].restart();
    let advice = problem(admin, "RestartLostAll")["details"][0]["text"].to_string();
    assert_eq!(admin.try_run("status --check").code, Some(1));
    let command = advice.split('`').nth(1).and_then(|it| it.strip_prefix("codis-admin "));
    admin.run(command.expect("it advises a command"));
    await_health(admin);
    admin.run("loss acknowledge --gid 1");
    assert!(admin.run("loss list").contains("no loss"));
}

#[test]
fn the_total_loss_of_a_cache_fails_the_check_and_is_listed_with_its_size() {
    let (cluster, mut server) = filled("");
    server.restart();
    assert_eq!(problem(&cluster.admin, "RestartLostAll")["severity"], "SEVERITY_RISK");
    assert_eq!(cluster.admin.try_run("status --check").code, Some(1));
    let listed = cluster.admin.run("loss list");
    assert!(listed.contains(&format!("{} -> 0", stock())) && listed.contains("a day"), "{listed}");
    cluster.admin.run("loss acknowledge --gid 1");
    await_health(&cluster.admin);
}
