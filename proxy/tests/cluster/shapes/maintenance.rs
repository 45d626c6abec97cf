//! `codis-admin maintenance`

use super::*;
use crate::bed::info;
use codis_testbed::{free_port, release_for};

#[test]
fn a_machine_in_maintenance_has_no_master_and_its_absence_is_no_warning() {
    let (cluster, mut servers) = created_with(1, servers_on(&[1, 2]));
    servers.sort_by_key(|server| info(server, "role"));
    let (admin, traffic) = (&cluster.admin, traffic(&cluster));
    let [one, other] =
        [0, 1].map(|at| servers[at].address().split(':').take(1).collect::<String>());
    assert!(admin.refused("maintenance begin 127.0.0.9").contains("its machines are"));
    let refusal = admin.refused("maintenance begin 127.0.0.1");
    assert!(refusal.contains("no majority") && refusal.contains("no proxy"), "{refusal}");

    admin.run(&format!("maintenance begin {one}"));
    assert_eq!(info(&servers[0], "role"), "slave");
    assert!(admin.refused(&format!("maintenance begin {other}")).contains("end that first"));
    let promote = format!("group promote --gid 1 --addr {}", servers[0].address());
    assert!(admin.refused(&promote).contains("maintenance end"));
    servers[0].kill();
    assert_eq!(problem(admin, "ServerSilent")["severity"], "SEVERITY_NOTE");
    admin.run("status --check");
    assert!(admin.refused(&format!("maintenance end {one} --wait 0.1")).contains("is down"));
    servers[0].restart();
    admin.run(&format!("maintenance end {one}"));
    assert_eq!(info(&servers[0], "master_link_status"), "up");
    admin.run(&promote);
    traffic.stop();
}

#[test]
fn a_maintenance_ends_at_its_time_limit_or_when_the_machine_may_not_stop() {
    let (cluster, mut servers) = created_with(1, servers_on(&[0, 0]));
    servers.sort_by_key(|server| info(server, "role"));
    let admin = &cluster.admin;
    let is_running = || admin.run("operation list").contains("maintenance");
    servers[1].kill();
    let begin = format!("maintenance begin {} --wait 0.1", servers[0].address());
    assert!(admin.refused(&begin).contains("waits for a replica"));
    assert!(!is_running());
    admin.run(&format!("maintenance begin {} --for 3s", servers[1].address()));
    eventually("it has ended", || !is_running());
    assert!(admin.run("history").contains("has reached its time limit"));
    admin.refused("status --check");
}

#[test]
#[ignore = "runs in make test-full"]
fn a_loop_takes_every_machine_from_redis_7_0_to_8_8_without_a_failed_request() {
    let [Some(old), Some(new)] = ["redis-7.0", "redis-8.8"].map(|it| release_for("a loop", it))
    else {
        return;
    };
    let hosts = ["127.0.0.2", "127.0.0.3", "127.0.0.4"];
    let member = |host| MemberOptions {
        address: format!("{host}:{}", free_port()),
        ..MemberOptions::alone(&meta())
    };
    let founders = MemberOptions::founding(hosts.map(member).into());
    let mut cluster = patient(founders, &program("codis-admin"), "");
    cluster.add_proxies(1, &cluster.proxy_options(Path::new(PROXY)).shards(1));
    let server = |host| {
        Redis::start_with(RedisOptions { host, program: Some(old.clone()), ..Default::default() })
    };
    let mut servers = Vec::from_iter(hosts.repeat(2).into_iter().map(server));
    cluster.admin.run(&format!("create {} --confirm", listed(&servers)));
    fill(&cluster);
    let traffic = traffic(&cluster);
    for (at, host) in hosts.into_iter().enumerate() {
        cluster.admin.run(&format!("maintenance begin {host}"));
        let members = json(&cluster.admin, "meta status");
        assert_ne!(items(&members["members"])[at]["role"], "leader");
        cluster.group.members[at].kill();
        let refusal = cluster.admin.refused(&format!("maintenance end {host} --wait 0.1"));
        assert!(refusal.contains(cluster.group.members[at].address()), "{refusal}");
        let is_there = |it: &&mut Redis| it.address().starts_with(host);
        servers.iter_mut().filter(is_there).for_each(Redis::kill);
        problem(&cluster.admin, "ServerSilent");
        cluster.admin.run("status --check");
        cluster.group.members[at].restart();
        servers.iter_mut().filter(is_there).for_each(|it| it.restart_as(new.clone(), None));
        cluster.admin.run(&format!("maintenance end {host}"));
    }
    traffic.stop();
    assert_filled(&cluster);
    await_health(&cluster.admin);
    assert!(servers.iter().all(|it| info(it, "redis_version").starts_with("8.8")));
}
