//! What servers announce in their process titles.

use super::*;
use crate::bed::info;

fn announce(server: &Redis, words: &str) {
    let title = format!("{{title}} {words}");
    assert_eq!(
        server.client().call(&["CONFIG", "SET", "proc-title-template", &title]),
        Value::ok()
    );
}

fn announce_stop(server: &Redis) {
    let process = server.client().run("INFO server").text();
    let run_id = process.lines().find_map(|line| line.strip_prefix("run_id:"));
    announce(server, &format!("codis-stopping={}", run_id.expect("it is reported").trim()));
}

#[test]
fn a_master_that_announces_its_stop_hands_over_to_a_replica_that_stays() {
    let (cluster, mut servers) = created_with(1, servers_on(&[0, 0]));
    servers.sort_by_key(|server| info(server, "role"));
    let (admin, traffic) = (&cluster.admin, traffic(&cluster));
    servers.iter().rev().for_each(announce_stop);
    assert_eq!(problem(admin, "MasterAwaitsSuccessor")["subject"]["server"], servers[0].address());
    announce(&servers[1], "codis-stopping=an-earlier-run");
    eventually("the master is a replica", || info(&servers[0], "role") == "slave");
    servers[0].kill();
    fill(&cluster);
    traffic.stop();
    assert_eq!(groups(admin)[0].1[0], servers[1].address());
}

#[test]
fn servers_with_addresses_of_their_own_announce_their_machine_and_zone() {
    let (cluster, servers) = created_with(1, servers_on(&[1, 2]));
    servers.iter().for_each(|server| announce(server, "codis-machine=node-7 codis-zone=east"));
    eventually("both losses are fatal", || {
        let survival = &json(&cluster.admin, "status")["survival"];
        let is_fatal = |kind: &str, name: &str| {
            items(&survival["fatal"]).iter().any(|it| it[kind] == name && it["gids"][0] == 1)
        };
        is_fatal("machine", "node-7") && is_fatal("zone", "east")
    });
    servers.iter().for_each(|server| announce(server, "codis-machine=node-8 codis-zone="));
    eventually("the zone is unknown", || !cluster.admin.run("export").contains("east"));
}

#[test]
fn a_server_that_asks_hears_when_it_is_ready_and_when_it_may_stop() {
    let (_cluster, mut servers) = created_with(1, servers_on(&[0, 0]));
    servers.sort_by_key(|server| info(server, "role"));
    let setting = |name: &str| servers[0].client().call(&["CONFIG", "GET", name]).items()[1].text();
    let has = |word| setting("proc-title-template").contains(word);
    announce(&servers[0], "codis-asks");
    eventually("it is ready", || has("codis-ready"));
    assert!(!has("codis-may-stop"));
    announce(&servers[0], &format!("codis-asks codis-stopping={}", info(&servers[0], "run_id")));
    eventually("it may stop", || has("codis-may-stop"));
    assert_eq!(info(&servers[0], "role"), "slave");
    let other = servers[1].client().run("CONFIG GET proc-title-template").items()[1].text();
    assert!(!other.contains("codis"), "{other}");
}
