//! Members that fail, join, leave, and are restored from a backup.

use crate::bed::{Bed, PROXY, has_group, json, meta, operator};
use codis_testbed::{
    Admin, Member, MemberGroup, MemberOptions, Orphan, Proxy, ProxyOptions, Redis, Value,
    converges, eventually,
};
use serde_json::Value as Json;
use std::time::Instant;

#[test]
fn a_group_whose_leader_is_killed_takes_the_next_change() {
    let mut group = MemberGroup::start(MemberOptions::founders(&meta(), 3));
    let admin = operator(&group.addresses());
    admin.run("group create --gid 1");
    let leader = leader(&admin);
    group.members[leader - 1].kill();
    let killed = Instant::now();
    admin.run("group create --gid 2");
    println!("the next change was accepted {:?} after the leader was killed", killed.elapsed());
    group.members[leader - 1].restart();
    assert!(has_group(&admin, 2));
}

#[test]
fn a_lost_member_is_replaced_by_a_new_one() {
    let mut group = MemberGroup::start(MemberOptions::founders(&meta(), 3));
    let admin = operator(&group.addresses());
    admin.run("group create --gid 1");
    let mut lost = group.members.pop().expect("there are three");
    lost.kill();
    admin.run("meta remove --id 3 --confirm");
    let mut options = MemberOptions::alone(&meta());
    options.members = group.members[0].options().members.clone();
    options.members[2] = format!("4@{}", options.address);
    let address = options.address.clone();
    let _new = Member::launch(options);
    admin.run(&format!("meta add --id 4 --addr {address}"));
    // The new member has a vote: without one of the old members, the group still has a majority.
    eventually("the new member has a vote", || voters(&admin) == 3);
    group.members[0].kill();
    admin.run("group create --gid 2");
    assert!(has_group(&admin, 2));
}

#[test]
fn a_proxy_follows_the_group_when_every_member_that_it_started_with_is_gone() {
    let mut group = MemberGroup::start(MemberOptions::founders(&meta(), 3));
    let admin = operator(&group.addresses());
    admin.run("group create --gid 1");
    let proxy = Proxy::start(&ProxyOptions::following(PROXY.as_ref(), &group.addresses()));
    eventually("the proxy follows", || admin.run("proxy list").contains(&proxy.address()));
    // The leader stays to the end and then dies, so it cannot name its successor.
    let last = leader(&admin);
    let mut listed = group.members[0].options().members.clone();
    let mut new = Vec::new();
    for (old, id) in (1..=3).filter(|old| *old != last).chain([last]).zip(4..) {
        group.members[old - 1].kill();
        let known = new.iter().map(|member: &Member| member.address().to_owned());
        let admin = operator(&known.chain(group.addresses()).collect::<Vec<_>>());
        admin.run(&format!("meta remove --id {old} --confirm"));
        let mut options = MemberOptions::alone(&meta());
        let address = options.address.clone();
        listed[old - 1] = format!("{id}@{address}");
        options.members = listed.clone();
        new.push(Member::launch(options));
        admin.run(&format!("meta add --id {id} --addr {address}"));
        eventually("the new member has a vote", || voters(&admin) == 3);
    }
    let (admin, redis) = (operator(&[new[0].address().to_owned()]), Redis::start());
    admin.run(&format!("group add --gid 1 --addr {}", redis.address()));
    admin.run("slots assign --beg 0 --end 1023 --gid 1");
    let mut client = proxy.client();
    eventually("the proxy has the new topology", || client.run("SET a b") == Value::ok());
}

#[test]
fn a_member_that_was_emptied_does_not_take_its_old_place() {
    let mut group = MemberGroup::start(MemberOptions::founders(&meta(), 3));
    let admin = operator(&group.addresses());
    admin.run("group create --gid 1");
    // The leader has seen every member once each has replied.
    eventually("all members take part", || active(&admin) == 3);
    let member = &mut group.members[2];
    member.kill();
    std::fs::remove_dir_all(member.data_dir()).expect("it has data");
    member.relaunch();
    assert!(!member.process_mut().wait().success());
    let said = member.process().printed();
    assert!(said.contains("meta remove"), "it does not say what to do: {said}");
}

#[test]
fn a_backup_restored_into_a_new_group_gives_the_same_topology() {
    let bed = Bed::start(3);
    bed.sync();
    bed.admin.run("config set migration_async_numkeys 321");
    let folder = tempfile::TempDir::new().expect("a temporary folder can be made");
    let file = folder.path().join("backup").display().to_string();
    bed.admin.run(&format!("meta backup {file}"));

    let group = MemberGroup::start(MemberOptions::founders(&meta(), 3));
    let admin = operator(&group.addresses());
    admin.run(&format!("meta restore {file} --confirm"));
    // The epoch is different, so that no proxy of the old group can be ahead of it.
    for (what, part) in [("slots list", "slots"), ("config get", "settings")] {
        let (old, new) = (json(&bed.admin, what), json(&admin, what));
        assert!(old[part].is_array() && old[part] == new[part], "{what}: {old} and {new}");
    }
    let servers = |admin: &Admin| {
        let list = json(admin, "group list");
        let groups = list["groups"].as_array().expect("groups").clone();
        let of = |group: &Json| {
            let servers = group["servers"].as_array().expect("servers").iter();
            (group["gid"].clone(), servers.map(|server| server["addr"].clone()).collect::<Vec<_>>())
        };
        groups.iter().map(of).collect::<Vec<_>>()
    };
    assert_eq!(servers(&bed.admin), servers(&admin));
    // The restored group accepts changes.
    admin.run("group create --gid 77");
}

#[test]
fn a_group_that_is_not_empty_refuses_a_restore() {
    let bed = Bed::start(1);
    let folder = tempfile::TempDir::new().expect("a temporary folder can be made");
    let file = folder.path().join("backup").display().to_string();
    bed.admin.run(&format!("meta backup {file}"));
    bed.admin.refused(&format!("meta restore {file} --confirm"));
}

/// A proxy with the group's only member inside, and a server.
struct Alone {
    _redis: Redis,
    _folder: tempfile::TempDir,
    proxy: Proxy,
    admin: Admin,
}

impl Alone {
    fn start() -> Self {
        let redis = Redis::start();
        let folder = tempfile::TempDir::new().expect("a temporary folder can be made");
        let address = format!("127.0.0.1:{}", codis_testbed::free_port());
        let mut options = ProxyOptions::over(PROXY.as_ref(), &[]);
        options.tables = format!(
            "[meta]\nembedded = true\ndata_dir = {:?}\nadmin_addr = \"{address}\"\n",
            folder.path().join("meta")
        );
        let proxy = Proxy::start(&options);
        let admin = operator(&[address]);
        admin.run("group create --gid 1");
        admin.run(&format!("group add --gid 1 --addr {}", redis.address()));
        admin.run("slots assign --beg 0 --end 1023 --gid 1");
        let mut client = proxy.client();
        eventually("it serves", || client.run("SET a b") == Value::ok());
        Self { _redis: redis, _folder: folder, proxy, admin }
    }
}

#[test]
fn a_proxy_with_an_embedded_member_needs_nothing_else() {
    let mut alone = Alone::start();
    alone.proxy.restart();
    let mut client = alone.proxy.client();
    converges("it serves after a restart", || client.run("GET a") == Value::bulk("b"));
    assert!(has_group(&alone.admin, 1));
}

#[test]
fn a_proxy_is_replaced_once_even_if_the_groups_only_member_is_replaced_with_it() {
    let mut alone = Alone::start();
    let old = alone.proxy.process_mut().id();
    // The first attempt of the call loses its connection, so the call is repeated.
    let said = alone.admin.run("proxy restart --all");
    let listed = || {
        let list = json(&alone.admin, "proxy list");
        let proxies = list["proxies"].as_array().cloned().unwrap_or_default();
        let pids = proxies.iter().filter_map(|proxy| proxy["model"]["pid"].as_u64());
        pids.collect::<Vec<_>>()
    };
    eventually("only the new process is listed", || listed().len() == 1);
    let new = u32::try_from(listed()[0]).expect("a process id");
    assert_ne!(new, old);
    let _new = Orphan::new(new);
    assert!(alone.proxy.process_mut().wait().success());
    assert!(said.contains(&format!("process {new} serves now")), "{said}");
}

fn members(admin: &Admin) -> Vec<Json> {
    let status = json(admin, "meta status");
    status["members"].as_array().unwrap_or_else(|| panic!("no members in {status}")).clone()
}

/// The id of the leader.
pub fn leader(admin: &Admin) -> usize {
    let status = json(admin, "meta status");
    let id = status["leader"].as_u64().unwrap_or_else(|| panic!("no leader in {status}"));
    usize::try_from(id).expect("ids of tests are small")
}

fn voters(admin: &Admin) -> usize {
    members(admin)
        .iter()
        .filter(|member| ["leader", "follower"].iter().any(|role| member["role"] == *role))
        .count()
}

fn active(admin: &Admin) -> usize {
    members(admin).iter().filter(|member| member["active"] == true).count()
}
