//! Machines with several servers, and servers of unequal size.

use super::*;

fn used(server: &Redis) -> u64 {
    let info = server.client().run("INFO memory").text();
    let used = info.lines().find_map(|line| line.strip_prefix("used_memory:")?.parse().ok());
    used.expect("it is reported")
}

fn limit(server: &Redis, bytes: u64, policy: &str) {
    for line in [format!("maxmemory {bytes}"), format!("maxmemory-policy {policy}")] {
        assert_eq!(server.client().run(&format!("CONFIG SET {line}")), Value::ok());
    }
}

/// Two groups of one server, each with 4 MB in keys `user:N`.
fn heavy() -> (Cluster, Vec<Redis>) {
    let (cluster, servers) = (start(1), servers(2));
    cluster.admin.run(&format!("create {} --replicas 0 --confirm", listed(&servers)));
    let mut client = cluster.proxies[0].client();
    eventually("the proxy serves", || client.run("MGET a b c d e").error().is_none());
    for number in 0..400 {
        assert_eq!(client.run(&format!("SETRANGE user:{number} 19999 x")), Value::Integer(20_000));
    }
    (cluster, servers)
}

#[test]
fn a_new_machine_gets_no_whole_group_and_can_leave_again() {
    let (cluster, old) = created_with(1, servers_on(&[1, 1, 2, 2]));
    let (admin, new) = (&cluster.admin, servers_on(&[3, 3]));
    fill(&cluster);
    await_health(admin);
    admin.run(&format!(
        "group replica-reads --gid 1 --addr {} --enabled true",
        groups(admin)[0].1[1]
    ));
    let plan = admin.run(&format!("scale --add {} --confirm", listed(&new).replace(' ', ",")));
    assert!(plan.contains("from group 1 to group 3") && plan.contains("used then"), "{plan}");
    assert!(json(admin, "group list")["groups"][0]["servers"][1]["replica_reads"] == true);
    let assert_apart = |count| {
        let machine = |address: &String| address.split(':').next().map(str::to_owned);
        let groups = groups(admin);
        let is_apart =
            |servers: &[String]| servers.len() == 2 && machine(&servers[0]) != machine(&servers[1]);
        assert!(groups.len() == count && groups.iter().all(|it| is_apart(&it.1)), "{groups:?}");
        assert_filled(&cluster);
    };
    assert_apart(3);
    let line = "Does not survive the loss of machine localhost (1 of 1 members, and all proxies)\n";
    eventually("only this machine is needed", || admin.run("status").contains(line));

    let file = tempfile::NamedTempFile::new().expect("a file");
    let servers: Vec<_> = old.iter().map(|it| format!("{{ addr = {:?} }}", it.address())).collect();
    std::fs::write(&file, format!("groups = 2\nservers = [{}]\n", servers.join(", ")))
        .expect("written");
    admin.run(&format!("apply -f {} --confirm", file.path().display()));
    assert_apart(2);
}

#[test]
#[ignore = "runs in make test-full"]
fn a_dead_machine_is_given_up_with_fewer_groups() {
    let (cluster, mut servers) = created_with(1, servers_on(&[1, 3, 2, 3]));
    fill(&cluster);
    let mut dead: Vec<Redis> =
        servers.extract_if(.., |it| it.address().starts_with("127.0.0.4")).collect();
    assert!(groups(&cluster.admin).iter().all(|it| it.1[1].starts_with("127.0.0.4")));
    dead.iter_mut().for_each(Redis::kill);
    let file = tempfile::NamedTempFile::new().expect("a file");
    let listed: Vec<_> =
        servers.iter().map(|it| format!("{{ addr = {:?} }}", it.address())).collect();
    std::fs::write(&file, format!("groups = 1\nservers = [{}]\n", listed.join(", ")))
        .expect("written");
    cluster.admin.run(&format!("apply -f {} --confirm", file.path().display()));
    assert_eq!(groups(&cluster.admin), [(1024, servers.iter().map(Redis::address).collect())]);
    assert_filled(&cluster);
}

#[test]
fn a_group_on_one_machine_is_announced_and_stays_in_status() {
    let (cluster, servers) = (start(1), servers_on(&[1, 1, 1, 2]));
    let plan = cluster.admin.run(&format!("create {} --confirm", listed(&servers)));
    assert!(
        plan.contains("afterwards: Does not survive the loss of machine 127.0.0.2 (group"),
        "{plan}"
    );
    problem(&cluster.admin, "GroupsOnOneMachine");
    assert_eq!(json(&cluster.admin, "status")["survival"]["any_machine"], false);
}

#[test]
fn a_rule_whose_keys_do_not_fit_needs_consent_or_is_refused() {
    let (cluster, servers) = heavy();
    let (admin, add) = (&cluster.admin, "placement add --keys user:* --tag user");
    for (policy, words) in [("allkeys-lru", "--allow-eviction"), ("noeviction", "do not fit")] {
        servers.iter().for_each(|it| limit(it, used(it) * 3 / 2, policy));
        let refusal = admin.refused(&format!("{add} --confirm"));
        assert!(refusal.contains(words), "{refusal}");
    }
    assert!(!admin.run("placement list").contains("user"));
    servers.iter().for_each(|it| limit(it, used(it) * 3, "noeviction"));
    assert!(admin.run(add).contains("gives about"));
    assert_eq!(cluster.proxies[0].client().run("DBSIZE"), Value::Integer(400));
}

#[test]
fn bytes_are_balanced_by_the_share_of_maxmemory() {
    let (cluster, servers) = heavy();
    limit(&servers[0], 10 << 20, "noeviction");
    limit(&servers[1], 90 << 20, "noeviction");
    let plan = json(&cluster.admin, "slots rebalance --by bytes");
    let weight = |at: usize| plan["shares"][at]["weight_after"].as_f64().expect("a number");
    assert!((8.5..9.5).contains(&(weight(1) / weight(0))), "{plan}");
    let small = &plan["memory"]["servers"][0];
    assert!(small["after_bytes"].as_u64() < small["before_bytes"].as_u64(), "{small}");
}

#[test]
fn apply_checks_server_settings_first_and_ends_at_a_lasting_obstacle() {
    let (cluster, mut servers) = (start(1), servers(2));
    let (admin, file) = (&cluster.admin, tempfile::NamedTempFile::new().expect("a file"));
    let apply = |servers: &[Redis], setting: &str| {
        let listed: Vec<_> =
            servers.iter().map(|it| format!("{{ addr = {:?} }}", it.address())).collect();
        let (replicas, listed) = (servers.len() - 1, listed.join(", "));
        let text = format!(
            "groups = 1\nreplicas = {replicas}\nservers = [{listed}]\n[server_settings]\n{setting}\n"
        );
        std::fs::write(&file, text).expect("written");
        admin.try_run(&format!("apply -f {} --confirm --give-up-after 1", file.path().display()))
    };
    let mistyped = apply(&servers[..1], "notify-keyspace-events = 'Expired'");
    assert!(
        mistyped.err.contains("notify-keyspace-events") && groups(admin).is_empty(),
        "{mistyped:?}"
    );
    assert_eq!(apply(&servers[..1], "lazyfree-lazy-expire = true").code, Some(0));
    assert_eq!(servers[0].client().run("CONFIG GET lazyfree-lazy-expire").items()[1].text(), "yes");
    admin.run("config set failover_after=0");
    servers[0].kill();
    let stuck = apply(&servers, "");
    assert!(
        stuck.code == Some(1) && stuck.err.contains("is needed, but does not answer"),
        "{stuck:?}"
    );
}
