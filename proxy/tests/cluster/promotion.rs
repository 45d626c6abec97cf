//! Changes the master of a group while clients write.

use crate::bed::{Bed, info, json, key_of};
use codis_testbed::{Client, Value, converges, encode, eventually, sized};

#[test]
fn a_promotion_under_load_loses_no_acknowledged_write_and_no_client_gets_an_error() {
    let bed = Bed::start(sized(1, 3));
    bed.sync();
    let traffic = bed.traffic();
    // Promote the other server and then the first one again. This requires the old master to have
    // become a good replica.
    for round in 0..2 {
        let [one, other] = &bed.servers[0];
        let (master, replica) = if round == 0 { (one, other) } else { (other, one) };
        let before = traffic.answered();
        eventually("there is load", || traffic.answered() > before + 100);
        bed.admin.run(&format!("group promote --gid 1 --addr {}", replica.address()));
        assert_eq!(info(replica, "role"), "master", "round {round}");
        let follows = || {
            info(master, "role") == "slave"
                && info(master, "master_port") == replica.port().to_string()
                && info(master, "master_link_status") == "up"
        };
        eventually("the old master follows the new one", follows);
    }
    assert!(traffic.stop().done > 0);
}

#[test]
fn a_replica_that_cannot_take_over_leaves_everything_as_it_was() {
    let mut bed = Bed::start(1);
    bed.sync();
    let traffic = bed.traffic();
    let address = bed.servers[0][1].address();
    bed.servers[0][1].kill();
    let said = bed.admin.refused(&format!("group promote --gid 1 --addr {address}"));
    assert!(said.contains(&address), "{said}");
    let before = traffic.answered();
    eventually("clients go on", || traffic.answered() > before + 100);
    traffic.stop();
    assert_eq!(info(&bed.servers[0][0], "role"), "master");
}

/// Writes a key of group 1 through a proxy, and waits until the replica has it.
fn keep(bed: &Bed) -> (String, Client) {
    let key = key_of(0);
    let mut client = bed.proxies[0].client();
    assert_eq!(client.call(&["SET", &key, "kept"]), Value::ok());
    converges("the replica has it", || {
        bed.servers[0][1].client().call(&["GET", &key]) == Value::bulk("kept")
    });
    (key, client)
}

#[test]
fn an_operator_makes_a_replica_the_master_though_the_old_one_is_dead() {
    let mut bed = Bed::start(1);
    bed.sync();
    bed.admin.run("config set failover_after=0");
    let (key, mut client) = keep(&bed);
    let [master, replica] = &mut bed.servers[0];
    master.kill();
    eventually("its death is noticed", || {
        let list = json(&bed.admin, "group list");
        !list["groups"][0]["servers"][0]["facts"]["error"].as_str().unwrap_or_default().is_empty()
    });
    let (old, new) = (master.address(), replica.address());
    let said = bed.admin.run(&format!("group promote --gid 1 --addr {new} --force"));
    assert!(said.contains(&format!("writes of {old} that {new} has not received are lost")));
    converges("it serves", || client.call(&["GET", &key]) == Value::bulk("kept"));
    assert_eq!(client.call(&["SET", &key, "more"]), Value::ok());
}

#[test]
fn a_dead_master_without_slots_is_replaced_and_its_group_takes_slots_again() {
    let mut bed = Bed::start(1);
    crate::bed::expect_failovers(&bed.admin);
    bed.sync();
    let key = key_of(600);
    let mut client = bed.proxies[0].client();
    assert_eq!(client.call(&["SET", &key, "kept"]), Value::ok());
    bed.admin.run("slots migrate --beg 512 --end 1023 --gid 1 --wait");
    // No proxy can say whether this master is down.
    bed.servers[1][0].kill();
    let [_, replica] = &bed.servers[1];
    eventually("its replica is the master", || info(replica, "role") == "master");
    let log = bed.group.members[0].process().printed();
    assert_eq!(log.matches("replaces its master").count(), 1, "{log}");
    // Otherwise the move waits for the dead server to come back as a replica.
    let remove = format!("group del --gid 2 --addr {} --confirm", bed.servers[1][0].address());
    eventually("the failover has ended", || bed.admin.try_run(&remove).code == Some(0));
    bed.admin.run("slots migrate --beg 512 --end 1023 --gid 2 --wait");
    assert_eq!(client.call(&["GET", &key]), Value::bulk("kept"));
    assert_eq!(replica.client().call(&["GET", &key]), Value::bulk("kept"));
}

/// Follows the procedure in docs/operating/metadata-group.md.
#[test]
fn a_replica_of_a_master_that_is_gone_serves_as_a_separate_group() {
    let mut bed = Bed::start(1);
    bed.sync();
    let (key, _) = keep(&bed);
    let [master, replica] = &mut bed.servers[0];
    master.kill();
    let address = replica.address();
    bed.admin.run(&format!("group del --gid 1 --addr {address} --confirm"));
    assert_eq!(replica.client().run("REPLICAOF NO ONE"), Value::ok());
    bed.admin.run("group create --gid 7");
    bed.admin.run(&format!("group add --gid 7 --addr {address}"));
    bed.admin.run("slots offline --beg 0 --end 511 --confirm");
    let assign = "slots assign --beg 0 --end 511 --gid 7";
    assert!(bed.admin.refused(assign).contains("group 1 may have keys"));
    bed.admin.run(&format!("{assign} --allow-hidden-keys"));
    for proxy in &bed.proxies {
        let mut client = proxy.client();
        converges("it serves", || client.call(&["GET", &key]) == Value::bulk("kept"));
    }
}

#[test]
fn a_frozen_proxy_is_shut_out_of_a_promotion_and_serves_the_new_master_when_it_wakes() {
    let bed = Bed::start(1);
    bed.impatient();
    bed.sync();
    let key = key_of(0);
    let mut sleeper = bed.proxies[1].client();
    assert_eq!(sleeper.call(&["SET", &key, "before"]), Value::ok());
    bed.proxies[1].process().freeze();
    // This request waits in the frozen proxy. It must not reach the old master when the proxy
    // continues.
    sleeper.send(encode(&["SET", &key, "late"]));
    let [old, new] = &bed.servers[0];
    bed.admin.run(&format!("group promote --gid 1 --addr {}", new.address()));
    assert_eq!(info(new, "role"), "master");
    bed.proxies[1].process().thaw();
    let answer = sleeper.read();
    let kept = new.client().call(&["GET", &key]).text();
    match answer.error() {
        None => assert_eq!(kept, "late", "an acknowledged write is lost"),
        Some(_) => assert!(["before", "late"].contains(&kept.as_str()), "{kept}"),
    }
    eventually("the proxy serves again", || {
        bed.proxies[1].client().call(&["SET", &key, "again"]) == Value::ok()
    });
    assert_eq!(new.client().call(&["GET", &key]), Value::bulk("again"));
    assert_eq!(info(old, "role"), "slave");
}

#[test]
fn a_master_that_runs_a_script_for_ever_stays_the_master_until_any_proxy_kills_the_script() {
    let bed = Bed::start(1);
    bed.sync();
    let [master, _] = &bed.servers[0];
    let key = key_of(1);
    // It is the first script ever, and no connection is prepared for killing it.
    let mut victim = bed.proxies[0].client();
    victim.send(encode(&["EVAL", "while true do end", "1", &key]));
    // To the other proxy, the master just does not answer, for 5 s.
    let mut client = bed.proxies[1].client();
    eventually("the script is killed", || {
        client.call(&["GET", &key]);
        client.run("SCRIPT KILL") == Value::ok()
    });
    assert!(victim.read().error().is_some_and(|text| text.contains("killed")));
    assert_eq!(info(master, "role"), "master");
    eventually("it serves again", || client.call(&["SET", &key, "x"]) == Value::ok());
    assert_eq!(master.client().call(&["GET", &key]), Value::bulk("x"));
}

#[test]
fn the_leaders_log_says_that_a_master_is_dead_and_why_nothing_replaces_it() {
    let mut bed = Bed::start(1);
    crate::bed::expect_failovers(&bed.admin);
    bed.servers[0][0].kill();
    let about = format!("the master {} of group 1 is down", bed.servers[0][0].address());
    eventually("it is logged", || {
        let log = bed.group.members[0].process().printed();
        log.lines().any(|line| line.contains(&about) && line.contains("has no replica"))
    });
}
