//! Servers with host names, which restart at other addresses. Each test has its own names.

use crate::bed::{HALVES, PROXY, expect_failovers, info, key_of, meta, patient, state};
use codis_testbed::{
    Client, Cluster, MemberOptions, NameServer, Proxy, ProxyOptions, Redis, RedisOptions, Sandbox,
    Value, beside, eventually,
};
use std::path::Path;

const IPS: [&str; 5] = ["127.0.1.1", "127.0.1.2", "127.0.1.3", "127.0.1.4", "127.0.1.5"];

/// Group 1 of the servers 0 and 1, and group 2 of the servers 2 and 3, behind one proxy.
struct Named {
    cluster: Cluster,
    names: NameServer,
    servers: [Redis; 4],
}

fn name(server: usize) -> String {
    format!("s{server}.test:6400")
}

fn is_outside(test: &str) -> bool {
    Sandbox::enter(&format!("names::{test}")) != Sandbox::Entered
}

fn redis(ip: usize, announced: &str) -> Redis {
    let args = ["--repl-diskless-sync-delay", "0", "--replica-announce-ip", announced];
    let args =
        [&args[..], &["--protected-mode", "no"]].concat().into_iter().map(String::from).collect();
    Redis::start_on(6400, RedisOptions { host: IPS[ip], args, ..RedisOptions::default() })
}

fn has(server: &Redis, slot: u32) -> bool {
    server.client().call(&["EXISTS", &key_of(slot)]) == Value::Integer(1)
}

/// Points the name of each of these servers at an address.
fn point(names: &mut NameServer, at: &[(usize, usize)]) {
    names.set(at.iter().map(|(server, ip)| (format!("s{server}.test"), IPS[*ip].to_owned())));
}

impl Named {
    fn start(announces: bool) -> Self {
        let mut names = NameServer::start();
        point(&mut names, &[0, 1, 2, 3].map(|it| (it, it)));
        let announced = |it| if announces { format!("s{it}.test") } else { String::new() };
        let servers = [0, 1, 2, 3].map(|it| redis(it, &announced(it)));
        let admin = beside(Path::new(PROXY), "codis-admin");
        let mut cluster = patient(MemberOptions::founders(&meta(), 1), &admin, "");
        for (group, half) in HALVES.into_iter().enumerate() {
            cluster.add_group(group as u32 + 1, &[name(2 * group), name(2 * group + 1)], half);
        }
        cluster.add_proxies(1, &cluster.proxy_options(Path::new(PROXY)).shards(1));
        let named = Self { cluster, names, servers };
        named.write("first");
        named.until_it_replicates();
        named
    }

    fn client(&self) -> Client {
        self.cluster.proxies[0].client()
    }

    /// Sets a key in each group, as soon as that works.
    fn write(&self, value: &str) {
        for key in [key_of(1), key_of(600)] {
            eventually("a write works", || {
                self.client().call(&["SET", &key, value]) == Value::ok()
            });
        }
    }

    fn expect(&self, value: &str) {
        for key in [key_of(1), key_of(600)] {
            eventually("a read works", || self.client().call(&["GET", &key]).error().is_none());
            assert_eq!(self.client().call(&["GET", &key]), Value::bulk(value), "{key}");
        }
    }

    fn groups(&self) -> Vec<Vec<serde_json::Value>> {
        let list: serde_json::Value =
            serde_json::from_str(&self.cluster.admin.run("--json group list")).expect("it is JSON");
        let groups = list["groups"].as_array().expect("a list").iter();
        groups.map(|it| it["servers"].as_array().expect("a list").clone()).collect()
    }

    /// The numbers of each group's servers, in ascending order.
    fn shape(&self) -> Vec<Vec<usize>> {
        let is_in = |all: &[serde_json::Value], it| all.iter().any(|one| one["addr"] == name(it));
        self.groups().iter().map(|all| (0..4).filter(|it| is_in(all, *it)).collect()).collect()
    }

    /// Waits until no server has a problem, and each replica has a tick of its present master.
    fn until_it_replicates(&self) {
        let tick = |server: &Redis| server.client().run("GET __codis_tick__");
        eventually("both groups replicate", || {
            self.groups().iter().all(|group| {
                let server = |place: usize| {
                    &self.servers
                        [(0..4).find(|it| group[place]["addr"] == name(*it)).expect("known")]
                };
                let is_well =
                    group.iter().all(|it| it["problem"].is_null() && it["sync"].is_null());
                let ids = [0, 1].map(|place| info(server(place), "master_replid"));
                is_well && ids[0] == ids[1] && !tick(server(1)).is_null()
            })
        });
        eventually("no replica is unprotected", || {
            let logins = self.servers.iter().map(|it| it.client().run("CONFIG GET masteruser"));
            logins.filter(|it| !it.items()[1].text().is_empty()).count() == 2
        });
    }

    fn until_status_has(&self, words: &str) {
        eventually(words, || self.cluster.admin.run("--json status").contains(words));
    }

    /// Restarts these servers, each at an address.
    fn restart(&mut self, at: &[(usize, usize)], keeps_data: bool) {
        let last_snapshot = |server: &Redis| {
            // A snapshot that lacks the leader's last tick is too old for a failover.
            assert_eq!(server.client().run("CLIENT PAUSE 60000 WRITE"), Value::ok());
            server.snapshot()
        };
        let snapshots: Vec<_> = at
            .iter()
            .map(|(it, _)| keeps_data.then(|| last_snapshot(&self.servers[*it])))
            .collect();
        at.iter().for_each(|(server, _)| self.servers[*server].kill());
        for ((server, ip), snapshot) in at.iter().zip(snapshots) {
            self.servers[*server].restart_at(IPS[*ip], snapshot.as_deref());
        }
    }

    fn restart_member(&mut self) {
        let member = &mut self.cluster.group.members[0];
        member.kill();
        member.restart();
    }
}

const ROTATED: [(usize, usize); 4] = [(0, 1), (1, 2), (2, 3), (3, 0)];

#[test]
fn servers_that_get_each_others_addresses_keep_their_data_and_their_groups() {
    if is_outside("servers_that_get_each_others_addresses_keep_their_data_and_their_groups") {
        return;
    }
    let mut named = Named::start(false);
    expect_failovers(&named.cluster.admin);
    named.restart(&ROTATED, true);
    // The replicas have restarted, so their masters may have confirmed writes that they lack.
    named.until_status_has("FailoverWaits");
    point(&mut named.names, &ROTATED);
    named.until_it_replicates();
    named.expect("first");
    named.write("late");
    named.restart_member();
    named.until_it_replicates();
    named.expect("late");
    assert_eq!(named.shape(), [[0, 1], [2, 3]]);
}

#[test]
#[ignore = "runs in make test-full"]
fn a_server_whose_marks_were_evicted_is_known_by_its_keys() {
    if is_outside("a_server_whose_marks_were_evicted_is_known_by_its_keys") {
        return;
    }
    let (mut named, swapped) = (Named::start(false), [(1, 3), (3, 1)]);
    named.cluster.group.members[0].kill();
    let mut client = named.servers[3].client();
    client.run("CONFIG SET replica-read-only no");
    for key in client.run("KEYS __codis*").items() {
        assert_eq!(client.call(&["DEL", &key.text()]), Value::Integer(1));
    }
    named.restart(&swapped, true);
    named.servers[3].client().run("CONFIG SET maxmemory-policy allkeys-random");
    named.cluster.group.members[0].restart();
    named.until_status_has(&format!("{} of group 1 leads to a server of group 2", name(1)));
    assert_eq!(named.servers[3].client().call(&["GET", &key_of(600)]), Value::bulk("first"));
    point(&mut named.names, &swapped);
    named.until_it_replicates();
    assert_eq!(named.shape(), [[0, 1], [2, 3]]);
}

#[test]
#[ignore = "runs in make test-full"]
fn empty_servers_that_were_taken_for_others_keep_the_writes_that_they_have_got() {
    if is_outside("empty_servers_that_were_taken_for_others_keep_the_writes_that_they_have_got") {
        return;
    }
    let mut named = Named::start(false);
    let crossed = [(0, 2), (1, 3), (2, 0), (3, 1)];
    named.restart(&crossed, false);
    named.until_status_has("MasterUnidentified");
    named.write("early");
    point(&mut named.names, &crossed);
    named.until_status_has("ServersExchanged");
    named.until_it_replicates();
    named.expect("early");
}

#[test]
#[ignore = "runs in make test-full"]
fn a_server_that_was_made_a_replica_of_another_group_returns_to_its_own() {
    if is_outside("a_server_that_was_made_a_replica_of_another_group_returns_to_its_own") {
        return;
    }
    let mut named = Named::start(false);
    let reused = [(1, 4), (3, 1)];
    named.restart(&reused, false);
    eventually("it is taken for server 1", || has(&named.servers[3], 1));
    // The process has no name for a while.
    point(&mut named.names, &reused[..1]);
    eventually("server 1 is found", || has(&named.servers[1], 1));
    point(&mut named.names, &reused);
    named.until_it_replicates();
    assert!(has(&named.servers[3], 600) && !has(&named.servers[3], 1));
    assert_eq!(named.shape(), [[0, 1], [2, 3]]);
    named.expect("first");
}

#[test]
#[ignore = "runs in make test-full"]
fn a_new_process_that_two_names_lead_to_keeps_the_writes_that_it_has_got() {
    if is_outside("a_new_process_that_two_names_lead_to_keeps_the_writes_that_it_has_got") {
        return;
    }
    let mut named = Named::start(false);
    named.cluster.admin.run(&format!("group del --gid 1 --addr {} --confirm", name(1)));
    named.servers[3].kill();
    point(&mut named.names, &[(3, 0)]);
    named.restart(&[(0, 4), (3, 0)], false);
    named.until_status_has("RestartLostAll");
    named.write("early");
    point(&mut named.names, &[(0, 4)]);
    named.until_status_has("ServersExchanged");
    named.expect("early");
}

/// Server 1 has followed an outdated name of its master to group 2. The member is down.
fn with_misled_replica() -> Named {
    let mut named = Named::start(false);
    eventually("the state knows its replicas", || {
        state(&named.cluster.admin).groups.values().all(|group| group.servers[1].in_step)
    });
    named.cluster.group.members[0].kill();
    point(&mut named.names, &[(0, 2)]);
    named.restart(&[(1, 1)], false);
    named.servers[1].client().run("REPLICAOF s0.test 6400");
    eventually("it has the data of group 2", || has(&named.servers[1], 600));
    point(&mut named.names, &[(0, 0)]);
    named
}

#[test]
fn a_replica_that_has_copied_the_master_of_another_group_copies_its_own_again() {
    if is_outside("a_replica_that_has_copied_the_master_of_another_group_copies_its_own_again") {
        return;
    }
    let mut named = with_misled_replica();
    named.cluster.group.members[0].restart();
    named.until_it_replicates();
    assert!(has(&named.servers[1], 1) && !has(&named.servers[1], 600));
}

#[test]
fn a_restarted_master_does_not_wait_for_a_replica_that_has_copied_another_group() {
    if is_outside("a_restarted_master_does_not_wait_for_a_replica_that_has_copied_another_group") {
        return;
    }
    let mut named = with_misled_replica();
    named.restart(&[(0, 0)], false);
    named.cluster.group.members[0].restart();
    named.write("late");
    named.until_it_replicates();
    eventually("it has its group's data", || has(&named.servers[1], 1));
    assert!(!has(&named.servers[0], 600) && !has(&named.servers[1], 600));
}

#[test]
fn an_outdated_answer_changes_nothing_for_servers_that_announce_their_names() {
    if is_outside("an_outdated_answer_changes_nothing_for_servers_that_announce_their_names") {
        return;
    }
    let mut named = Named::start(true);
    point(&mut named.names, &[(0, 2), (1, 3), (2, 0), (3, 1)]);
    named.until_status_has("ServerIsAnother");
    let log = |named: &Named| named.cluster.group.members[0].process().printed();
    eventually("the leader has considered it", || log(&named).contains("announces the name"));
    point(&mut named.names, &[0, 1, 2, 3].map(|it| (it, it)));
    named.until_it_replicates();
    named.expect("first");
    assert!(!log(&named).contains("was taken for"));
}

/// Group 1 has only server 0, and server 1 is a spare.
fn with_spare() -> Named {
    let named = Named::start(false);
    let admin = &named.cluster.admin;
    admin.run(&format!("group del --gid 1 --addr {} --confirm", name(1)));
    admin.run(&format!("spare add --addr {} --wipe", name(1)));
    eventually("it is ready", || admin.run("--json spare list").contains("SpareReady"));
    named
}

#[test]
#[ignore = "runs in make test-full"]
fn the_data_of_a_master_is_awaited_and_not_wiped_under_the_name_of_a_spare() {
    if is_outside("the_data_of_a_master_is_awaited_and_not_wiped_under_the_name_of_a_spare") {
        return;
    }
    let (mut named, swapped) = (with_spare(), [(0, 1), (1, 0)]);
    // Nobody waits for the data of a cache.
    named.servers[0].client().run("CONFIG SET save \"3600 1\"");
    named.until_status_has("3600 1");
    let tick = || named.servers[0].client().run("GET __codis_tick__");
    let before = tick();
    eventually("the leader has noted that", || tick() != before);
    named.restart(&swapped, true);
    named.until_status_has("MasterDataElsewhere");
    named.until_status_has("ServerHasOnlyCopy");
    let wiped = named.cluster.admin.try_run(&format!("spare add --addr {} --wipe", name(1)));
    assert!(wiped.err.contains("may have the only copy"), "{}", wiped.err);
    point(&mut named.names, &swapped);
    named.expect("first");
}

#[test]
#[ignore = "runs in make test-full"]
fn a_spare_that_was_taken_for_a_master_keeps_the_writes_that_it_has_got() {
    if is_outside("a_spare_that_was_taken_for_a_master_keeps_the_writes_that_it_has_got") {
        return;
    }
    let (mut named, swapped) = (with_spare(), [(0, 1), (1, 0)]);
    named.restart(&swapped, false);
    named.until_status_has("RestartLostAll");
    named.write("early");
    point(&mut named.names, &swapped);
    named.until_status_has("SpareExchanged");
    named.expect("early");
    assert_eq!(named.shape(), [vec![1], vec![2, 3]]);
}

#[test]
#[ignore = "runs in make test-full"]
fn a_replica_follows_the_last_address_of_its_master_while_the_name_server_is_down() {
    if is_outside("a_replica_follows_the_last_address_of_its_master_while_the_name_server_is_down")
    {
        return;
    }
    let mut named = Named::start(false);
    named.names.set_down(true);
    named.servers[1].client().run("CLIENT KILL TYPE master");
    eventually("it has the address", || info(&named.servers[1], "master_host") == IPS[0]);
    named.until_it_replicates();
    named.names.set_down(false);
    eventually("it has the name", || info(&named.servers[1], "master_host") == "s0.test");
    named.until_it_replicates();
}

#[test]
#[ignore = "runs in make test-full"]
fn an_empty_server_that_announces_its_name_is_taken_for_no_other() {
    if is_outside("an_empty_server_that_announces_its_name_is_taken_for_no_other") {
        return;
    }
    let mut named = Named::start(true);
    named.restart(&ROTATED, false);
    named.until_status_has("ServerIsAnother");
    assert!(named.client().call(&["SET", &key_of(1), "v"]).error().is_some());
    for server in &named.servers {
        assert_eq!(server.client().run("DBSIZE"), Value::Integer(0));
    }
    point(&mut named.names, &ROTATED);
    named.write("late");
    named.until_it_replicates();
    assert_eq!(named.shape(), [[0, 1], [2, 3]]);
}

#[test]
fn proxies_and_replicas_leave_a_master_that_still_runs_when_its_name_has_moved() {
    if is_outside("proxies_and_replicas_leave_a_master_that_still_runs_when_its_name_has_moved") {
        return;
    }
    let mut named = Named::start(false);
    // Without save points, its snapshot would count as one that an operator has restored.
    let args = ["--save", "3600 1", "--protected-mode", "no"].map(String::from).into();
    let mut copy = Redis::start_on(6400, RedisOptions { host: IPS[4], args, ..Default::default() });
    copy.client().run("REPLICAOF 127.0.1.1 6400");
    eventually("it has the data", || info(&copy, "master_link_status") == "up");
    let snapshot = copy.snapshot();
    copy.restart_with(Some(&snapshot));
    let old = std::mem::replace(&mut named.servers[0], copy);
    point(&mut named.names, &[(0, 4)]);
    eventually("nobody uses the old process", || {
        let clients = old.client().run("CLIENT LIST").text();
        clients.lines().count() == 1
    });
    eventually("the copy is kept, or is the master", || {
        let is_kept = named.cluster.admin.run("status").contains("it is kept for 5 minutes");
        if is_kept {
            named.cluster.admin.run(&format!("group sync --addr {} --confirm", name(0)));
        }
        let [copy, other] = [0, 1].map(|it| info(&named.servers[it], "master_replid"));
        is_kept || copy == other
    });
    named.until_it_replicates();
    named.expect("first");
    named.write("late");
    assert_eq!(old.client().call(&["GET", &key_of(1)]), Value::bulk("first"));
}

#[test]
fn new_connections_and_failovers_work_while_the_name_server_is_down() {
    if is_outside("new_connections_and_failovers_work_while_the_name_server_is_down") {
        return;
    }
    let mut named = Named::start(false);
    named.names.set_down(true);
    named.until_status_has("NamesUnresolvedAtProxies");
    named.until_status_has("the leader cannot resolve s0.test:6400");
    assert!(named.client().call(&["BLPOP", &key_of(2), "0.01"]).is_null());
    assert_eq!(named.client().run("SUBSCRIBE news").items()[0], Value::bulk("subscribe"));
    expect_failovers(&named.cluster.admin);
    named.servers[0].kill();
    // The proxy has never resolved the name of the new master.
    named.expect("first");
    named.names.set_down(false);
    eventually("it is over", || !named.cluster.admin.run("status").contains("resolve"));
}

#[test]
fn a_proxy_without_a_metadata_group_follows_the_name() {
    if is_outside("a_proxy_without_a_metadata_group_follows_the_name") {
        return;
    }
    let mut names = NameServer::start();
    let servers = [redis(0, ""), redis(1, "")];
    point(&mut names, &[(0, 0)]);
    let proxy = Proxy::start(&ProxyOptions::over(Path::new(PROXY), &[name(0)]));
    let mut client = proxy.client();
    assert_eq!(client.run("SET who first"), Value::ok());
    servers[1].client().run("SET who second");
    point(&mut names, &[(0, 1)]);
    eventually("it reaches the second", || client.run("GET who") == Value::bulk("second"));
}
