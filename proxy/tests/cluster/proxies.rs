//! Proxies that start and stop, and a metadata group that is down for a while.

use crate::bed::{Bed, IDLE, json, key_of};
use codis_testbed::{Member, Orphan, Proxy, Value, eventually, sized};
use std::collections::BTreeMap;
use std::thread;

#[test]
fn proxies_keep_serving_while_the_whole_group_is_down_and_follow_it_when_it_is_back() {
    let mut bed = Bed::start(3);
    let traffic = bed.traffic();
    bed.group.members.iter_mut().for_each(Member::kill);
    let before = traffic.answered();
    eventually("clients go on without a group", || traffic.answered() > before + 200);
    bed.group.members.iter_mut().for_each(Member::relaunch);
    bed.admin.run(&format!("slots offline --beg {IDLE} --end {IDLE} --confirm"));
    let key = key_of(IDLE);
    for proxy in &bed.proxies {
        let mut client = proxy.client();
        eventually("a later change arrives", || client.call(&["GET", &key]).error().is_some());
    }
    traffic.stop();
}

#[test]
fn a_killed_proxy_starts_from_its_last_topology_while_the_group_is_gone() {
    let mut bed = Bed::start(1);
    let key = key_of(700);
    assert_eq!(bed.proxies[0].client().call(&["SET", &key, "kept"]), Value::ok());
    bed.proxies[0].process_mut().kill();
    bed.group.members[0].kill();
    bed.proxies[0].restart();
    assert_eq!(bed.proxies[0].client().call(&["GET", &key]), Value::bulk("kept"));
    let dir = bed.proxies[0].folder().join("data");
    let line = format!("the proxy continues with its existing data in {}", dir.display());
    eventually("it reports its data", || bed.proxies[0].process().printed().contains(&line));
    // The proxy follows the group as soon as the group is available.
    bed.group.members[0].restart();
    bed.admin.run("slots offline --beg 700 --end 700 --confirm");
    let mut client = bed.proxies[0].client();
    eventually("the slot is offline", || client.call(&["GET", &key]).error().is_some());
}

#[test]
fn a_proxy_that_started_before_its_group_serves_once_there_is_one() {
    let mut bed = Bed::start(1);
    bed.group.members[0].kill();
    let mut late = Proxy::launch(&bed.proxy_options());
    bed.group.members[0].restart();
    late.wait_until_ready();
    let key = key_of(1);
    let mut client = late.client();
    eventually("it serves", || client.call(&["SET", &key, "x"]) == Value::ok());
}

#[test]
fn the_operator_sees_every_proxy_and_removes_one_that_has_stopped() {
    let mut bed = Bed::start(1);
    let list = bed.admin.run("proxy list");
    for proxy in &bed.proxies {
        assert!(list.contains(&proxy.address()), "{list}");
    }
    let mut gone = bed.proxies.pop().expect("there are two");
    let address = gone.address();
    gone.process().terminate();
    assert!(gone.process_mut().wait().success());
    let token = token_of(&json(&bed.admin, "proxy list"), &address);
    bed.admin.run(&format!("proxy remove --token {token} --confirm"));
    let list = bed.admin.run("proxy list");
    assert!(!list.contains(&address), "{list}");
}

#[test]
fn a_running_proxy_that_is_removed_by_force_stops() {
    let mut bed = Bed::start(1);
    let address = bed.proxies[1].address();
    let token = token_of(&json(&bed.admin, "proxy list"), &address);
    bed.admin.run(&format!("proxy remove --token {token} --force --confirm"));
    assert!(bed.proxies[1].process_mut().wait().success());
    assert!(!bed.admin.run("proxy list").contains(&address));
    bed.proxies[1].restart();
    let (key, mut client) = (key_of(1), bed.proxies[1].client());
    eventually("it serves again", || client.call(&["SET", &key, "x"]) == Value::ok());
}

#[test]
fn two_proxies_that_were_given_one_token_are_listed_as_two_and_both_continue() {
    let mut bed = Bed::start(1);
    let token = |bed: &Bed, number: usize| {
        token_of(&json(&bed.admin, "proxy list"), &bed.proxies[number].address())
    };
    let shared = token(&bed, 0);
    let mut second = bed.proxies.pop().expect("there are two");
    second.process().terminate();
    assert!(second.process_mut().wait().success());
    std::fs::write(second.folder().join("data/token"), &shared).expect("it can be written");
    second.restart();
    bed.proxies.push(second);
    let mut clients = bed.clients();
    // The first one may register again after the second, so either can keep the token.
    eventually("both are listed, and only one has that token", || {
        let list = json(&bed.admin, "proxy list");
        let keeps_it = |proxy: &Proxy| {
            let mut models = list["proxies"].as_array()?.iter().map(|listed| &listed["model"]);
            Some(models.find(|model| model["pid"] == proxy.process().id())?["token"] == *shared)
        };
        keeps_it(&bed.proxies[0]).zip(keeps_it(&bed.proxies[1])).is_some_and(|(a, b)| a != b)
    });
    let key = key_of(IDLE);
    assert!(clients.iter_mut().all(|client| client.call(&["SET", &key, "x"]) == Value::ok()));
}

#[test]
fn an_operator_replaces_every_proxy_while_clients_continue() {
    let mut bed = Bed::start(sized(1, 3));
    let listed = |bed: &Bed| {
        let list = json(&bed.admin, "proxy list");
        let proxies = list["proxies"].as_array().cloned().unwrap_or_default();
        let id = |model: &serde_json::Value| {
            let token = model["token"].as_str().unwrap_or_default().to_owned();
            (token, model["pid"].as_u64().unwrap_or(0))
        };
        proxies.iter().map(|proxy| id(&proxy["model"])).collect::<BTreeMap<String, u64>>()
    };
    let before = listed(&bed);
    assert_eq!(before.len(), 2);
    let said = bed.admin.run("proxy restart --all");
    let after = listed(&bed);
    let new = after.values().filter(|pid| !before.values().any(|old| old == *pid));
    let _new: Vec<Orphan> =
        new.map(|pid| Orphan::new(u32::try_from(*pid).expect("a process id"))).collect();
    assert_eq!(said.matches("serves now, as proxy").count(), 2, "{said}");
    eventually("the old processes have left the list", || listed(&bed).len() == 2);
    let after = listed(&bed);
    assert!(before.keys().eq(after.keys()), "the proxies keep their tokens: {after:?}");
    assert!(before.iter().all(|(token, pid)| after[token] != *pid), "{before:?} {after:?}");
    bed.proxies.iter_mut().for_each(|proxy| assert!(proxy.process_mut().wait().success()));
    let key = key_of(IDLE);
    let mut clients = bed.clients();
    assert!(clients.iter_mut().all(|client| client.call(&["SET", &key, "x"]) == Value::ok()));
    // Changes of the topology do not wait for the old processes.
    bed.admin.run(&format!("slots offline --beg {IDLE} --end {IDLE} --confirm"));
    eventually("the change arrives", || {
        clients.iter_mut().all(|client| client.call(&["GET", &key]).error().is_some())
    });
}

#[test]
fn the_operator_sees_hot_keys_big_keys_and_busy_clients() {
    let bed = Bed::start(1);
    let mut client = bed.proxies[0].client();
    client.call(&["CLIENT", "SETNAME", "busy"]);
    assert_eq!(client.call(&["SET", "big:key", &"x".repeat(100_000)]), Value::ok());
    let mut round = 0;
    eventually("all of them are listed", || {
        for _ in 0..500 {
            round += 1;
            client.call(&["GET", "hot:key"]);
            client.call(&["INCR", "hot:counter"]);
            client.call(&["STRLEN", "big:key"]);
            client.call(&["GET", &format!("other:{round}")]);
        }
        let shown = bed.admin.run("top --once");
        let row = |name: &str| shown.lines().find(|line| line.starts_with(name));
        let hot = bed.admin.run("keys hot");
        let written = |line: &str| line.contains("hot:counter") && line.contains(" (busy) ");
        hot.lines().any(written)
            && shown.contains("Hot keys")
            && row("hot:key").is_some()
            && shown.lines().any(|line| line.starts_with("big:key") && line.contains(" KB"))
            && shown.lines().any(|line| line.contains("busy") && line.contains("default"))
            && !shown.contains("other:")
    });
}

/// The token of the proxy with the client address `address`.
pub fn token_of(list: &serde_json::Value, address: &str) -> String {
    let proxies = list["proxies"].as_array().unwrap_or_else(|| panic!("no proxies in {list}"));
    let found = proxies.iter().find(|proxy| proxy.to_string().contains(address));
    let found = found.unwrap_or_else(|| panic!("{address} is not in {list}"));
    let token = found["model"]["token"].as_str();
    token.unwrap_or_else(|| panic!("no token in {found}")).to_owned()
}

#[test]
fn changes_are_made_and_clients_are_served_while_everybody_asks_for_pages() {
    let bed = Bed::start(1);
    // It sees everything, and reads nothing.
    let mut watcher = bed.proxies[0].client();
    assert_eq!(watcher.run("MONITOR"), Value::ok());
    let traffic = bed.traffic();
    thread::scope(|scope| {
        for reader in 0..20 {
            let proxy = &bed.proxies[reader % 2];
            let path = ["/proxy", "/metrics"][reader / 2 % 2];
            scope.spawn(move || {
                (0..sized(5, 40)).for_each(|_| assert_eq!(proxy.admin(path).status, 200))
            });
        }
        for _ in 0..3 {
            bed.admin.run(&format!("slots offline --beg {IDLE} --end {IDLE} --confirm"));
            bed.admin.run(&format!("slots assign --beg {IDLE} --end {IDLE} --gid 2"));
            for proxy in &bed.proxies {
                assert!(proxy.client().run("INFO").text().contains("redis_version"));
            }
        }
    });
    assert!(traffic.stop().done > 0);
    for proxy in &bed.proxies {
        let resident = proxy.process().resident_bytes();
        assert!(resident < 300 << 20, "{resident} bytes");
    }
}
