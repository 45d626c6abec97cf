//! A server gets another address.

use super::*;
use crate::bed::info;

#[test]
fn a_server_is_followed_to_its_new_address_but_no_other_server_is() {
    let (cluster, mut old, mut new) = (start(1), Redis::start(), Redis::start());
    let admin = &cluster.admin;
    admin.run(&format!("create {} --replicas 0 --confirm", old.address()));
    await_health(admin);
    fill(&cluster);
    let set = format!("group set-addr --addr {} --to {}", old.address(), new.address());
    assert!(admin.refused(&set).contains("two servers"));
    let snapshot = old.snapshot();
    old.kill();
    assert!(admin.refused(&set).contains("no data of group 1"));
    new.restart_with(Some(&snapshot));
    admin.run(&set);
    assert_eq!(groups(admin), [(1024, vec![new.address()])]);
    eventually("it serves", || cluster.proxies[0].client().run("GET stock:1").error().is_none());
    assert_filled(&cluster);
}

#[test]
fn replicas_follow_their_master_to_another_name() {
    let (cluster, servers) = created(1, 2);
    let admin = &cluster.admin;
    let master = groups(admin)[0].1[0].clone();
    let (traffic, named) = (traffic(&cluster), master.replace("127.0.0.1", "localhost"));
    admin.run(&format!("group set-addr --addr {master} --to {named}"));
    assert_eq!(groups(admin)[0].1[0], named);
    let replica = servers.iter().find(|it| it.address() != master).expect("there are two");
    eventually("the replica follows", || {
        info(replica, "master_host") == "localhost" && info(replica, "master_link_status") == "up"
    });
    await_health(admin);
    // Nothing but the command shows that this link is outdated.
    admin.run(&format!("group set-addr --addr {named} --to {master}"));
    eventually("the replica follows again", || {
        info(replica, "master_host") == "127.0.0.1" && info(replica, "master_link_status") == "up"
    });
    traffic.stop();
    await_health(admin);
}
