//! Products that are made with `create`, and changed with `scale`, `apply` and spares.

mod adopt;
mod announcements;
mod declared;
mod health;
mod losses;
mod machines;
mod maintenance;
mod moving;
mod operations;
mod restores;
mod risks;
mod rollbacks;
mod servers;
mod spares;
mod starts;

use crate::bed::{PROXY, json, meta, patient};
use codis_testbed::{
    Admin, Cluster, MemberOptions, Redis, RedisOptions, Traffic, Value, beside, eventually, sized,
};
use serde_json::Value as Json;
use std::path::{Path, PathBuf};

/// How many keys [`fill`] writes.
fn stock() -> usize {
    sized(300, 2000)
}

fn program(name: &str) -> PathBuf {
    beside(Path::new(PROXY), name)
}

/// Members and a proxy, without groups.
fn start(members: usize) -> Cluster {
    let founders = MemberOptions::founders(&meta(), members);
    let mut cluster = patient(founders, &program("codis-admin"), "");
    cluster.add_proxies(1, &cluster.proxy_options(Path::new(PROXY)).shards(1));
    cluster
}

/// The same with groups of two of `count` new servers.
fn created(members: usize, count: usize) -> (Cluster, Vec<Redis>) {
    created_with(members, servers(count))
}

fn created_with(members: usize, servers: Vec<Redis>) -> (Cluster, Vec<Redis>) {
    let cluster = start(members);
    cluster.admin.run(&format!("create {} --confirm", listed(&servers)));
    eventually("the proxy serves", || cluster.proxies[0].client().run("DBSIZE").error().is_none());
    (cluster, servers)
}

fn servers(count: usize) -> Vec<Redis> {
    (0..count).map(|_| Redis::start()).collect()
}

/// A server on each of these machines.
fn servers_on(machines: &[usize]) -> Vec<Redis> {
    let hosts = ["127.0.0.1", "127.0.0.2", "127.0.0.3", "127.0.0.4"];
    let args = ["--repl-diskless-sync-delay", "0"].map(str::to_owned).to_vec();
    let options = |host| RedisOptions { host, args: args.clone(), ..RedisOptions::default() };
    machines.iter().map(|machine| Redis::start_with(options(hosts[*machine]))).collect()
}

fn listed(servers: &[Redis]) -> String {
    servers.iter().map(Redis::address).collect::<Vec<_>>().join(" ")
}

fn items(list: &Json) -> &[Json] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// The slots and the servers of each group.
fn groups(admin: &Admin) -> Vec<(u64, Vec<String>)> {
    let address = |server: &Json| server["addr"].as_str().unwrap_or_default().to_owned();
    let group = |group: &Json| {
        let servers = items(&group["servers"]).iter().map(address).collect();
        (group["slots"].as_u64().unwrap_or(0), servers)
    };
    items(&json(admin, "group list")["groups"]).iter().map(group).collect()
}

/// The slots of each group, the fewest first.
fn slots(admin: &Admin) -> Vec<u64> {
    let mut slots: Vec<u64> = groups(admin).into_iter().map(|(slots, _)| slots).collect();
    slots.sort_unstable();
    slots
}

fn problems(admin: &Admin) -> Vec<Json> {
    items(&json(admin, "status")["problems"]).to_vec()
}

/// Waits for a problem of `status`.
fn problem(admin: &Admin, code: &str) -> Json {
    let mut found = None;
    eventually(&format!("status has {code}"), || {
        found = problems(admin).into_iter().find(|problem| problem["code"] == code);
        found.is_some()
    });
    found.expect("it was found")
}

fn await_health(admin: &Admin) {
    eventually("status --check passes", || admin.try_run("status --check").code == Some(0));
}

fn fill(cluster: &Cluster) {
    let mut client = cluster.proxies[0].client();
    for number in 0..stock() {
        assert_eq!(client.run(&format!("SET stock:{number} {number}")), Value::ok());
    }
}

fn assert_filled(cluster: &Cluster) {
    let mut client = cluster.proxies[0].client();
    for number in 0..stock() {
        assert_eq!(client.run(&format!("GET stock:{number}")), Value::bulk(number.to_string()));
    }
}

/// A client that tolerates no error.
fn traffic(cluster: &Cluster) -> Traffic {
    let keys = (0..50).map(|number| format!("traffic:{number}")).collect();
    Traffic::start(vec![(cluster.proxies[0].client(), keys)])
}
