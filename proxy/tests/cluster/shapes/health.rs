//! Health is what clients get.

use super::*;
use codis_testbed::{Proxy, http_get};
use std::process::Command;

#[test]
fn a_proxy_that_reaches_no_master_is_unhealthy_and_unlisted() {
    let (cluster, _servers) = created(1, 2);
    let (admin, member) = (&cluster.admin, &cluster.group.addresses()[0]);
    // The servers have no TLS.
    let authority = crate::authority::Authority::new();
    let tls = format!("backend_tls = true\nbackend_tls_ca = {:?}", authority.ca());
    let options = cluster.proxy_options(Path::new(PROXY)).shards(1).set(&tls);
    let wrong = Proxy::launch(&options);
    let text = problem(admin, "ProxiesFail")["text"].to_string();
    assert!(text.contains(&wrong.address()) && text.contains("backend_tls"), "{text}");
    assert_eq!(admin.try_run("status --check").code, Some(1));
    eventually("its health check fails", || wrong.admin("/healthz").status == 503);
    let listed = || http_get(member, "/discovery").body;
    eventually("discovery omits it", || !listed().contains(&wrong.address()));
    assert!(listed().contains(&cluster.proxies[0].address()));
    assert_eq!(cluster.proxies[0].admin("/healthz").status, 200);
}

#[test]
fn a_group_that_is_down_is_one_problem_with_its_effect_and_proxies_stay_healthy() {
    let (cluster, mut servers) = created(1, 4);
    let admin = &cluster.admin;
    let group = groups(admin)[1].1.clone();
    fill(&cluster);
    servers.retain(|server| server.address() != group[1]);
    let master = servers.iter_mut().find(|server| server.address() == group[0]).expect("it runs");
    master.kill();
    problem(admin, "BothServersDown");
    eventually("there is one problem", || problems(admin).len() == 1);
    let checked = admin.try_run("status --check");
    assert_eq!(checked.out.matches("warning: ").count(), 1, "{}", checked.out);
    assert!(checked.err.ends_with(": 1 severe warning\n"), "{}", checked.err);
    let text = problem(admin, "BothServersDown")["text"].to_string();
    assert!(text.starts_with("\"512 slots (") && text.contains("keys) fail since "), "{text}");
    assert!(text.ends_with(": both servers of group 2 are down. Start them.\""), "{text}");
    assert_eq!(cluster.proxies[0].admin("/healthz").status, 200);
    let member = &cluster.group.addresses()[0];
    assert!(http_get(member, "/discovery").body.contains(&cluster.proxies[0].address()));

    let since = problem(admin, "BothServersDown")["since_unix_ms"].clone();
    assert_all_chinese(member);

    // The master returns without its data, and waits for its replica.
    master.restart();
    let waits = problem(admin, "RestartedMasterWaits");
    assert!(waits["since_unix_ms"].as_u64() <= since.as_u64().map(|ms| ms + 1000), "{waits}");
    eventually("its row says so", || admin.run("group list").contains("serves no clients yet"));
    assert_all_chinese(member);
}

/// The problems that `status` prints in Chinese have no English words, except in commands.
fn assert_all_chinese(member: &str) {
    let status = Command::new(program("codis-admin"))
        .args(["--meta", member, "status"])
        .env("LC_ALL", "zh_CN.UTF-8")
        .output();
    let status = String::from_utf8(status.expect("it runs").stdout).expect("it is UTF-8");
    let problems = status.lines().filter(|line| line.contains(|it| ('一'..='龥').contains(&it)));
    let prose: String = problems.flat_map(|line| line.split('`').step_by(2)).collect();
    // A note that a proxy is behind for a moment has its token.
    let is_token = |part: &&str| part.len() == 32 && part.chars().all(|it| it.is_ascii_hexdigit());
    let parts = prose.split(['(', ')']).filter(|part| !is_token(part));
    let words = parts.flat_map(|part| part.split(|it: char| !it.is_ascii_lowercase()));
    let english: Vec<_> = words.filter(|word| !["", "warning", "note"].contains(word)).collect();
    assert!(prose.contains("槽") && english.is_empty(), "{english:?} in {status}");
}

#[test]
fn an_operator_who_must_choose_a_replica_sees_its_position() {
    let (cluster, mut servers) = created(1, 2);
    let admin = &cluster.admin;
    let set = admin.try_run("config set failover_after=0");
    assert!(set.code == Some(0) && set.err.contains("warning: with failover_after = 0"), "{set:?}");
    let group = groups(admin)[0].1.clone();
    // A replica has no position before it has received the first tick.
    eventually("the replica has an offset", || {
        let replica = &json(admin, "group list")["groups"][0]["servers"][1];
        replica["facts"]["replication_offset"].as_u64() > Some(0)
    });
    servers.retain(|server| server.address() != group[0]);
    problem(admin, "MasterLeftToOperator");
    let status = admin.run("status");
    assert!(status.contains(&format!("replica {} is at offset", group[1])), "{status}");
    let offered = status.split('`').find_map(|part| part.strip_prefix("codis-admin "));
    admin.run(offered.expect("it offers a command"));
    assert_eq!(groups(admin)[0].1[0], group[1]);
}

/// Makes `server` the only one, and lets it refuse new connections. Returns a client of the proxy
/// and one of the server.
fn at_maxclients(cluster: &Cluster, server: &Redis) -> [codis_testbed::Client; 2] {
    cluster.admin.run(&format!("create {} --replicas 0 --confirm", server.address()));
    await_health(&cluster.admin);
    let (mut client, mut direct) = (cluster.proxies[0].client(), server.client());
    assert!(client.run("GET a").is_null());
    direct.run("CONFIG SET maxclients 1");
    [client, direct]
}

#[test]
fn a_master_that_refuses_only_new_connections_is_a_problem() {
    let (cluster, server) = (start(1), Redis::start());
    let (admin, [mut client, _direct]) = (&cluster.admin, at_maxclients(&cluster, &server));
    eventually("status reports it", || {
        assert!(client.run("BLPOP q 1").error().is_some() && client.run("GET a").is_null());
        problems(admin).iter().any(|problem| problem["code"] == "MasterAtMaxclients")
    });
    assert_eq!(admin.try_run("status --check").code, Some(1));
}

#[test]
fn a_master_that_refuses_the_leader_fails_its_slots_only_if_it_refuses_proxies_too() {
    let (cluster, server) = (start(1), Redis::start());
    let (admin, [mut client, mut direct]) = (&cluster.admin, at_maxclients(&cluster, &server));
    let list = direct.run("CLIENT LIST").text();
    for line in list.lines().filter(|it| !it.contains("codis-proxy")) {
        let id = line.split([' ', '=']).nth(1).expect("it begins with the id");
        direct.call(&["CLIENT", "KILL", "ID", id]);
    }
    let found = problem(admin, "ServerAtMaxclients");
    assert!(found["impact"].is_null() && client.run("GET a").is_null(), "{found}");

    direct.run("CLIENT KILL TYPE normal");
    eventually("it is an outage once the proxy is locked out too", || {
        client.run("GET a");
        problem(admin, "ServerAtMaxclients")["impact"]["code"] == "SlotsFail"
    });
}

#[test]
fn a_master_that_hangs_may_have_its_data_and_an_empty_successor_is_a_loss() {
    let (cluster, mut servers) = created(1, 2);
    let admin = &cluster.admin;
    admin.run("config set failover_after=0");
    fill(&cluster);
    eventually("the leader has seen the keys", || {
        json(admin, "group list")["groups"][0]["servers"][0]["facts"]["keys"].as_u64() > Some(0)
    });
    let master = groups(admin)[0].1[0].clone();
    servers.sort_by_key(|server| server.address() != master);
    servers[0].process().freeze();
    servers[1].restart();
    let mut status = String::new();
    eventually("it says so", || {
        status = admin.run("status");
        status.contains("may hang or be cut off") && status.contains("give up all of the group's")
    });
    let offered = status.split('`').find(|part| part.starts_with("codis-admin group promote"));
    admin.run(offered.expect("it offers a command").trim_start_matches("codis-admin "));
    assert_eq!(problem(admin, "PromotedEmpty")["severity"], "SEVERITY_RISK");
}
