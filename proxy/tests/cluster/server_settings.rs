//! CONFIG SET of a servers' setting reaches every server, now and later.

use crate::bed::{Bed, json};
use codis_testbed::{Redis, RedisOptions, Value, eventually};

const NOTIFY: &str = "notify-keyspace-events";

fn flags(server: &Redis) -> String {
    server.client().call(&["CONFIG", "GET", NOTIFY]).items()[1].text()
}

#[test]
fn a_harmless_setting_is_stored_and_kept_on_all_servers_until_an_operator_removes_it() {
    let mut bed = Bed::start(1);
    let add = |bed: &Bed, server: &Redis| {
        bed.admin.run(&format!("group add --gid 1 --addr {}", server.address()));
    };
    let stored = |bed: &Bed| json(&bed.admin, "config servers get")["servers"][NOTIFY].clone();
    add(&bed, &bed.servers[0][1]);
    let mut client = bed.proxies[0].client();
    assert_eq!(client.run("CONFIG SET Notify-Keyspace-Events Egx maxclients 99"), Value::ok());
    assert_eq!(bed.proxies[1].client().run("CONFIG GET notify-*").items()[1].text(), "gxE");
    let mut refused = |line: &str, words: &str| {
        let said = client.run(&format!("CONFIG SET {line}")).error().unwrap_or_default();
        assert!(said.contains(words), "{line}: {said}");
    };
    refused("notify-keyspace-events Q", &format!("(from {})", bed.servers[0][0].address()));
    refused("notify-keyspace-events K lazyfree-lazy-expire maybe", "lazyfree-lazy-expire");
    for other in ["dir /", "requirepass x", "maxmemory 1", "maxmemory-policy allkeys-lru"] {
        refused(&format!("{NOTIFY} K {other}"), "set it on each server");
    }
    assert!(bed.admin.refused("config servers set dir=/").contains(NOTIFY));
    assert_eq!(stored(&bed), "Egx");
    assert_eq!([0, 1, 2].map(|it| flags(&bed.servers[it / 2][it % 2])), ["gxE"; 3]);

    add(&bed, &bed.servers[1][1]);
    eventually("a new server gets it", || flags(&bed.servers[1][1]) == "gxE");
    bed.servers[0][1].kill();
    assert_eq!(client.run("CONFIG SET notify-keyspace-events Ex"), Value::ok());
    bed.servers[0][1].restart();
    eventually("a restarted server gets it", || flags(&bed.servers[0][1]) == "xE");

    let args = ["--rename-command", "CONFIG", ""].map(str::to_owned).to_vec();
    let renamed = Redis::start_with(RedisOptions { args, ..RedisOptions::default() });
    add(&bed, &renamed);
    let is_reported = || bed.admin.try_run("status").out.contains("refuses notify-keyspace-events");
    eventually("a server without CONFIG is reported", is_reported);
    let said = client.run("CONFIG SET notify-keyspace-events K").error().unwrap_or_default();
    assert!(said.starts_with("ERR unknown command"), "{said}");
    bed.admin.run("config servers unset notify-keyspace-events");
    eventually("the problem ends", || !is_reported());
    assert!(stored(&bed).is_null());

    bed.group.members[0].kill();
    let said = client.run("CONFIG SET notify-keyspace-events K").error().unwrap_or_default();
    assert!(said.contains("the metadata group, which stores"), "{said}");
    assert_eq!(client.run("CONFIG GET notify-keyspace-events").items()[1].text(), "xE");
}
