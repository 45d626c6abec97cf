//! Servers, groups, proxies, users and clients come and go, and nothing piles up in the processes
//! that stay.
//!
//! `CODIS_CHURN_SECONDS` makes it run for that long. It then compares sizes too.

use crate::bed::{Bed, IDLE, json};
use crate::proxies::token_of;
use codis_proto::meta::v1 as pb;
use codis_testbed::{Client, Member, Process, Proxy, Redis, Value};
use codis_testbed::{env_number, eventually, http_get, sized};
use prost::Message;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Amounts by name.
type Levels = BTreeMap<String, u64>;

/// Pools of connections have filled long before this round.
const ROUNDS_MAX: usize = 40;

#[test]
fn nothing_piles_up_while_servers_proxies_users_and_clients_come_and_go() {
    let length = Duration::from_secs(env_number("CODIS_CHURN_SECONDS").unwrap_or(0));
    let mut bed = Bed::start(sized(1, 3));
    bed.admin.run("config servers set latency-monitor-threshold=200");
    let (began, mut rounds, calm) = (Instant::now(), Vec::new(), sized(2, 8));
    let next = |bed: &mut Bed, rounds: &mut Vec<Levels>| {
        come_and_go(bed, rounds.len());
        rounds.push(counts(bed));
    };
    while rounds.len() <= calm || peaks(&rounds[..rounds.len() - calm]) != peaks(&rounds) {
        assert!(rounds.len() < ROUNDS_MAX, "{:?} has grown to {:?}", rounds[0], peaks(&rounds));
        next(&mut bed, &mut rounds);
    }
    let mut all = Vec::new();
    while began.elapsed() < length {
        next(&mut bed, &mut rounds);
        all.push(sizes(&bed).into_iter().chain(rounds[rounds.len() - 1].clone()).collect());
    }
    if all.len() >= 16 {
        println!("{} rounds", rounds.len());
        assert_levels_off(&all);
    }
}

fn peaks(rounds: &[Levels]) -> Levels {
    let peak = |name: &String| rounds.iter().map(|levels| levels[name]).max().unwrap_or(0);
    rounds[0].keys().map(|name| (name.clone(), peak(name))).collect()
}

/// Each peak of the second half is within a tenth of that of the first.
fn assert_levels_off(rounds: &[Levels]) {
    let quarters = Vec::from_iter(rounds.chunks(rounds.len().div_ceil(4)).map(peaks));
    let mut growing = Vec::new();
    for name in rounds[0].keys() {
        let peaks = Vec::from_iter(quarters.iter().map(|quarter| quarter[name]));
        println!("{name}, peak of each quarter: {peaks:?}");
        let (first, second) = (peaks[0].max(peaks[1]), peaks[2].max(peaks[3]));
        growing.extend((second > first + first / 10).then_some(name));
    }
    assert!(growing.is_empty(), "these keep growing: {growing:?}");
}

/// One of each kind, with a new name or address, takes part and leaves.
fn come_and_go(bed: &mut Bed, round: usize) {
    assert_eq!(bed.proxies[0].client().run("FLUSHALL"), Value::ok());
    let traffic = bed.traffic();
    let mut proxy = Proxy::start(&bed.proxy_options().shards(1));
    eventually("the proxy serves", || proxy.admin("/healthz").status == 200);
    let (user, gid) = (format!("user{round}"), 10 + round);
    bed.admin.run(&format!("user set {user} on nopass ~* &* +@all -@dangerous"));
    bed.admin.run(&format!("user limit {user} --requests-per-second 100000"));
    let (master, replica, spare) = (Redis::start(), Redis::start(), Redis::start());
    bed.admin.run(&format!("spare add --addr {}", spare.address()));
    bed.admin.run(&format!("group create --gid {gid}"));
    for server in [&master, &replica] {
        bed.admin.run(&format!("group add --gid {gid} --addr {}", server.address()));
    }
    bed.admin.run(&format!("group sync --addr {} --confirm", replica.address()));
    let slots = format!("--beg 900 --end {IDLE}");
    bed.admin.run(&format!("slots migrate {slots} --gid {gid} --confirm --wait"));
    let clients = Vec::from_iter(
        bed.proxies.iter().chain([&proxy]).flat_map(|it| clients_with_state(it, &user, round)),
    );
    bed.admin.run(&format!("group promote --addr {}", replica.address()));
    bed.admin.run(&format!("slots migrate {slots} --gid 2 --confirm --wait"));
    traffic.stop();
    bed.admin.run(&format!("user remove {user} --confirm"));
    drop(clients);
    eventually("the old copies are gone", || {
        bed.state().slots.iter().all(|slot| slot.leftovers_at.is_empty())
    });
    for server in [&master, &replica] {
        bed.admin.run(&format!("group del --addr {} --confirm", server.address()));
    }
    bed.admin.run(&format!("group remove --gid {gid} --confirm"));
    bed.admin.run(&format!("spare del --addr {} --force", spare.address()));
    let token = token_of(&json(&bed.admin, "proxy list"), &proxy.address());
    match round % 2 {
        0 => proxy.process().terminate(),
        _ => proxy.process_mut().kill(),
    }
    proxy.process_mut().wait();
    bed.admin.run(&format!("proxy remove --token {token} --force --confirm"));
}

/// Clients that leave in the middle of something.
fn clients_with_state(proxy: &Proxy, user: &str, round: usize) -> Vec<Client> {
    let lines = [
        format!("SUBSCRIBE channel:{round}"),
        format!("PSUBSCRIBE pattern:{round}:*"),
        format!("WATCH watched:{round}\r\nMULTI\r\nSET watched:{round} x"),
        format!("HELLO 3\r\nCLIENT TRACKING ON\r\nGET tracked:{round}"),
        format!("CLIENT SETNAME name{round}\r\nEVAL \"return {round}\" 1 key:{round}"),
        format!("UNKNOWN{round}\r\nSCAN 0\r\nBLPOP list:{round} other:{round} 0"),
    ];
    let start = |line: String| {
        let mut client = proxy.client();
        assert_eq!(client.call(&["AUTH", user, "any"]), Value::ok());
        client.send(line + "\r\n");
        client.read();
        client
    };
    lines.map(start).into()
}

/// The processes that stay.
fn processes(bed: &Bed) -> impl Iterator<Item = (String, &Process)> {
    let members = bed.group.members.iter().map(Member::process).enumerate();
    let proxies = bed.proxies.iter().map(Proxy::process).enumerate();
    let members = members.map(|(number, it)| (format!("member {number}"), it));
    members.chain(proxies.map(|(number, it)| (format!("proxy {number}"), it)))
}

/// What must stop growing within a few rounds.
fn counts(bed: &Bed) -> Levels {
    let mut levels = Levels::new();
    for (name, process) in processes(bed) {
        let files = std::fs::read_dir(format!("/proc/{}/fd", process.id())).expect("it runs");
        levels.insert(format!("{name} files"), files.count() as u64);
    }
    let members = bed.group.members.iter().map(|it| http_get(it.address(), "/metrics"));
    for (number, page) in
        members.chain(bed.proxies.iter().map(|it| it.admin("/metrics"))).enumerate()
    {
        let series = page.body.lines().filter(|line| !line.starts_with('#'));
        levels.insert(format!("page {number} series"), series.count() as u64);
    }
    for (number, [master, _]) in bed.servers.iter().enumerate() {
        let users = master.client().run("ACL USERS");
        let Value::Array(users) = users else { panic!("{users:?}") };
        levels.insert(format!("master {number} users"), users.len() as u64);
    }
    let pb::State { groups, proxies, leaving, spares, users, losses, .. } = bed.state();
    let counts =
        [groups.len(), proxies.len(), leaving.len(), spares.len(), users.len(), losses.len()];
    levels.insert("entries of the state".into(), counts.iter().sum::<usize>() as u64);
    levels
}

/// What may grow for longer, in bytes.
fn sizes(bed: &Bed) -> Levels {
    let resident =
        |(name, process): (String, &Process)| (name + " memory", process.resident_bytes());
    let state = ("the state".to_owned(), bed.state().encoded_len() as u64);
    processes(bed).map(resident).chain([state]).collect()
}
