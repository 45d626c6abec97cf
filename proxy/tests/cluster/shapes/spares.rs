//! Spares replace replicas that stay down.

use super::*;
use crate::bed::info;
use codis_testbed::converges;

fn take<'a>(servers: &'a mut [Redis], address: &str) -> &'a mut Redis {
    servers.iter_mut().find(|server| server.address() == address).expect("it was started")
}

fn is_ready(admin: &Admin, address: &str) -> bool {
    let list = json(admin, "spare list");
    items(&list["spares"]).iter().any(|spare| spare["addr"] == address && spare["ready"] == true)
}

#[test]
fn after_a_failover_a_spare_makes_the_group_whole_and_the_old_master_becomes_a_spare() {
    let (cluster, mut servers) = created(1, 2);
    crate::bed::expect_failovers(&cluster.admin);
    let (admin, spare) = (&cluster.admin, Redis::start());
    fill(&cluster);
    let [master, replica] = [0, 1].map(|place| groups(admin)[0].1[place].clone());
    assert_eq!(take(&mut servers, &master).client().run("WAIT 1 0"), Value::Integer(1));
    let keys = take(&mut servers, &master).client().run("DBSIZE");
    converges("all is replicated", || take(&mut servers, &replica).client().run("DBSIZE") == keys);
    admin.run(&format!("spare add --addr {}", spare.address()));
    admin.run("config set replace_after=1s");
    take(&mut servers, &master).client().run("CLIENT PAUSE 60000 WRITE");
    let snapshot = take(&mut servers, &master).snapshot();
    take(&mut servers, &master).kill();
    eventually("the group is whole", || groups(admin)[0].1 == [replica.clone(), spare.address()]);
    assert_eq!(info(&spare, "master_link_status"), "up");
    await_health(admin);

    take(&mut servers, &master).restart_with(Some(&snapshot));
    eventually("it is a spare", || is_ready(admin, &master));
    assert_eq!(take(&mut servers, &master).client().run("KEYS stock:*"), Value::Array(vec![]));
    assert_eq!(groups(admin)[0].1, [replica, spare.address()]);
    assert_filled(&cluster);
}

#[test]
#[ignore = "runs in make test-full"]
fn a_server_that_returns_with_keys_of_its_own_keeps_them() {
    let (cluster, mut servers) = created(1, 2);
    let (admin, spare, stranger) = (&cluster.admin, Redis::start(), Redis::start());
    let replica = groups(admin)[0].1[1].clone();
    admin.run(&format!("spare add --addr {}", spare.address()));
    admin.run("config set replace_after=1s");
    let replica = take(&mut servers, &replica);
    replica.kill();
    eventually("it is replaced", || groups(admin)[0].1[1..] == [spare.address()]);
    let fill = "for i = 1, 500 do redis.call('SET', 'precious:' .. i, i) end";
    assert!(stranger.client().call(&["EVAL", fill, "0"]).error().is_none());
    replica.restart_with(Some(&stranger.snapshot()));
    eventually("an operator is asked", || {
        let is_about = |it: &Json| it["text"].to_string().contains(&replica.address());
        problems(admin).iter().any(|it| is_about(it) && it["text"].to_string().contains("500"))
    });
    assert!(!is_ready(admin, &replica.address()));
    assert_eq!(replica.client().run("GET precious:500"), Value::bulk("500"));
}

#[test]
fn nothing_is_replaced_while_servers_of_many_machines_are_down() {
    let (cluster, mut servers) = created_with(1, servers_on(&[1, 2, 2, 3, 3, 1]));
    let (admin, spare) = (&cluster.admin, Redis::start());
    admin.run(&format!("spare add --addr {}", spare.address()));
    admin.run("config set replace_after=0");
    let before = groups(admin);
    before.iter().for_each(|(_, group)| take(&mut servers, &group[1]).kill());
    eventually("all are down", || {
        problems(admin).iter().filter(|it| it["code"] == "ServerSilent").count() == 3
    });
    admin.run("config set replace_after=1s");
    let text = problem(admin, "TooManyDown")["text"].to_string();
    assert!(text.contains("3 of 6 servers"), "{text}");
    assert_eq!(groups(admin), before);
    take(&mut servers, &before[0].1[1]).restart();
    eventually("the spare is used", || {
        groups(admin).iter().any(|it| it.1.contains(&spare.address()))
    });
}

#[test]
#[ignore = "runs in make test-full"]
fn a_spare_with_too_little_memory_is_not_used() {
    let (cluster, mut servers) = created(1, 2);
    let (admin, small) = (&cluster.admin, Redis::start());
    for (server, memory) in [(&servers[0], "100mb"), (&servers[1], "100mb"), (&small, "20mb")] {
        assert_eq!(server.client().call(&["CONFIG", "SET", "maxmemory", memory]), Value::ok());
    }
    eventually("the leader knows the limit", || {
        admin.run("--json group list").contains("104857600")
    });
    admin.run(&format!("spare add --addr {}", small.address()));
    admin.run("config set replace_after=1s");
    take(&mut servers, &groups(admin)[0].1[1]).kill();
    problem(admin, "NoSpareFits");
    assert!(problem(admin, "SpareTooSmall")["text"].to_string().contains("at least 100"));
    assert!(is_ready(admin, &small.address()));
    admin.run(&format!("spare del --addr {}", small.address()));
    eventually("it has left", || admin.run("spare list").contains("there is no spare"));
}
