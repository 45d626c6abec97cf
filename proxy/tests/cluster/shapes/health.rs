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
    for address in group.iter().rev() {
        servers.retain(|server| server.address() != *address);
    }
    problem(admin, "BothServersDown");
    eventually("there is one problem", || problems(admin).len() == 1);
    let text = problem(admin, "BothServersDown")["text"].to_string();
    assert!(text.starts_with("\"512 slots (50 % of the keys) fail since "), "{text}");
    assert!(text.ends_with(": both servers of group 2 are down. Start one of them.\""), "{text}");
    assert_eq!(cluster.proxies[0].admin("/healthz").status, 200);
    let member = &cluster.group.addresses()[0];
    assert!(http_get(member, "/discovery").body.contains(&cluster.proxies[0].address()));

    let chinese = Command::new(program("codis-admin"))
        .args(["--meta", member, "status"])
        .env("LC_ALL", "zh_CN.UTF-8")
        .output();
    let chinese = String::from_utf8(chinese.expect("it runs").stdout).expect("it is UTF-8");
    assert!(chinese.contains("槽") && !chinese.contains("both servers"), "{chinese}");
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

#[test]
fn a_group_that_comes_back_empty_is_a_problem() {
    let (cluster, mut server) = (start(1), Redis::start());
    let admin = &cluster.admin;
    admin.run(&format!("create {} --replicas 0 --confirm", server.address()));
    await_health(admin);
    fill(&cluster);
    eventually("the leader has seen the keys", || {
        let keys = &json(admin, "group list")["groups"][0]["servers"][0]["facts"]["keys"];
        keys.as_u64() >= Some(stock() as u64)
    });
    server.restart();
    problem(admin, "RestartLostAll");
    assert_ne!(admin.try_run("status --check").code, Some(0));
}

#[test]
fn a_master_that_refuses_only_new_connections_is_a_problem() {
    let (cluster, server) = (start(1), Redis::start());
    let admin = &cluster.admin;
    admin.run(&format!("create {} --replicas 0 --confirm", server.address()));
    await_health(admin);
    let (mut client, mut direct) = (cluster.proxies[0].client(), server.client());
    assert!(client.run("GET a").is_null());
    direct.run("CONFIG SET maxclients 1");
    eventually("status reports it", || {
        assert!(client.run("BLPOP q 1").error().is_some() && client.run("GET a").is_null());
        problems(admin).iter().any(|problem| problem["code"] == "MasterAtMaxclients")
    });
    assert_eq!(admin.try_run("status --check").code, Some(1));
}
