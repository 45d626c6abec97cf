//! Servers that leave the product, and run on without it.

use crate::bed::{Bed, has_group, info, json, key_of};
use codis_testbed::{Redis, RedisOptions, Value, converges, eventually};

const PASSWORD: &str = "sesame";

fn with_file() -> Redis {
    let args = ["--repl-diskless-sync-delay", "0"].map(str::to_owned).to_vec();
    Redis::start_with(RedisOptions {
        has_config: true,
        password: PASSWORD,
        args,
        ..Default::default()
    })
}

/// A product whose group 3 has the slot 0, a master and a replica. They have the key of that slot.
fn product() -> (Bed, Redis, Redis) {
    let bed = Bed::start_with_password(1, PASSWORD);
    let (master, replica) = (with_file(), with_file());
    bed.admin.run("group create --gid 3");
    for server in [&master, &replica] {
        bed.admin.run(&format!("group add --gid 3 --addr {}", server.address()));
    }
    bed.admin.run(&format!("group sync --addr {} --confirm", replica.address()));
    bed.admin.run("slots offline --beg 0 --end 0 --confirm");
    bed.admin.run("slots assign --beg 0 --end 0 --gid 3");
    let mut client = bed.proxies[0].client();
    eventually("it serves", || client.call(&["SET", &key_of(0), "kept"]) == Value::ok());
    converges("the replica has it", || has(&replica, &key_of(0)));
    (bed, master, replica)
}

fn has(server: &Redis, key: &str) -> bool {
    server.client().call(&["EXISTS", key]) == Value::Integer(1)
}

fn assert_no_trace(server: &Redis) {
    let mut client = server.client();
    assert_eq!(client.run("KEYS __codis*").items(), []);
    assert_eq!(client.run("ACL USERS").items(), [Value::bulk("default")]);
    assert_eq!(client.run("CONFIG GET masteruser").items()[1].text(), "");
    let limits = client.run("CONFIG GET client-output-buffer-limit").items()[1].text();
    assert!(limits.ends_with("pubsub 33554432 8388608 60"), "{limits}");
    let file = server.config();
    assert!(!file.contains("codis-replica") && !file.contains("__codis"), "{file}");
}

fn assert_replicates(master: &Redis, replica: &Redis, key: &str) {
    assert_eq!(master.client().call(&["SET", key, "value"]), Value::ok());
    converges("the replica has the new key", || has(replica, key));
    assert!(has(replica, &key_of(0)));
}

#[test]
fn a_released_group_keeps_its_data_and_its_replication_through_restarts() {
    let (bed, mut master, mut replica) = product();
    let asked = bed.admin.refused("group release --gid 3");
    assert!(asked.contains("takes 1 slot offline") && has_group(&bed.admin, 3), "{asked}");
    let in_use = bed.admin.refused(&format!("group release --addr {} --confirm", master.address()));
    assert!(in_use.contains("is a server of group 3"), "{in_use}");
    let printed = bed.admin.run("group release --gid 3 --confirm");
    let follows = format!("{} is released, and follows {}", replica.address(), master.address());
    assert!(printed.contains(&follows) && !printed.contains(PASSWORD), "{printed}");
    assert!(!has_group(&bed.admin, 3));
    let both = format!("--addr {} --addr {}", master.address(), replica.address());
    let again = json(&bed.admin, &format!("group release {both} --confirm"));
    for place in 0..2 {
        assert_eq!(again["servers"][place]["changes"], serde_json::json!([]), "{again}");
    }
    [&master, &replica].into_iter().for_each(assert_no_trace);
    assert_eq!(master.config(), "");
    assert_replicates(&master, &replica, "released");
    let snapshot = master.snapshot();
    master.restart_with(Some(&snapshot));
    replica.restart();
    assert_replicates(&master, &replica, "restarted");
}

#[test]
#[ignore = "runs in make test-full"]
fn a_server_that_is_down_needs_force_and_is_released_later() {
    let (bed, master, mut replica) = product();
    // Its file gets the leader's login, as that of an adopted replica does.
    assert_eq!(replica.client().run("CONFIG REWRITE"), Value::ok());
    replica.kill();
    let refusal = bed.admin.refused("group release --gid 3 --confirm");
    assert!(refusal.contains("does not answer") && has_group(&bed.admin, 3), "{refusal}");
    let rest = format!("group release --addr {}", replica.address());
    let unfinished = bed.admin.refused("group release --gid 3 --confirm --force");
    assert!(unfinished.contains(&rest), "{unfinished}");
    assert_no_trace(&master);
    replica.restart();
    let refusal = bed.admin.refused(&format!("{rest} --confirm"));
    assert!(refusal.contains("has no link to its master"), "{refusal}");
    bed.admin.run(&format!("{rest} --confirm --force"));
    eventually("it follows", || info(&replica, "master_link_status") == "up");
    assert_replicates(&master, &replica, "released");
    assert!(!replica.config().contains("codis-replica"));
}

#[test]
fn the_servers_of_a_drained_group_are_released_without_a_trace() {
    let (bed, master, replica) = product();
    bed.admin.run("group drain --gid 3 --confirm --wait");
    converges("its old copies are gone", || {
        bed.admin.try_run("group release --gid 3 --confirm").code == Some(0)
    });
    for server in [&master, &replica] {
        assert_no_trace(server);
        assert_eq!(server.client().run("DBSIZE"), Value::Integer(0));
    }
}
