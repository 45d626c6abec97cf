//! Migrates slots between groups while clients use them.
//!
//! `CODIS_MOVE_KEYS` and `CODIS_MOVE_FREEZE_SECONDS` make the tests larger. `make soak` sets them.

use crate::bed::{Bed, IDLE, json, key_of};
use crate::dataset::{assert_same, fill, keys, snapshot};
use codis_proxy::slots::slot;
use codis_testbed::{Redis, Traffic, Value, converges, eventually, sized};
use std::time::Duration;

/// The slots of group 1.
pub const MOVED: std::ops::RangeInclusive<u16> = 0..=511;

fn number(name: &str, default: usize) -> usize {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

fn move_all(bed: &Bed, gid: u32) {
    bed.admin.run(&format!("slots migrate --beg 0 --end 511 --gid {gid} --wait"));
}

/// Whether group `gid` has all migrated slots, and no slot has an action.
pub fn has_all(bed: &Bed, gid: u64) -> bool {
    let list = json(&bed.admin, "slots list");
    let slots = list["slots"].as_array().unwrap_or_else(|| panic!("no slots in {list}"));
    let moved = &slots[usize::from(*MOVED.start())..=usize::from(*MOVED.end())];
    moved.iter().all(|slot| slot["group"] == gid && slot.get("action").is_none_or(|a| a.is_null()))
}

/// How many of the migrated slots group `gid` has.
pub fn count_moved(bed: &Bed, gid: u64) -> usize {
    let list = json(&bed.admin, "slots list");
    let slots = list["slots"].as_array().unwrap_or_else(|| panic!("no slots in {list}"));
    MOVED.filter(|slot| slots[usize::from(*slot)]["group"] == gid).count()
}

/// The keys that a server still has in slots that have left it, in any database.
fn left(redis: &Redis) -> Vec<String> {
    let mut client = redis.client();
    let of_database = |database: u32| {
        assert_eq!(client.call(&["SELECT", &database.to_string()]), Value::ok());
        let found = keys(&mut client).into_iter().filter(|key| !key.starts_with("__codis_"));
        found.filter(|key| MOVED.contains(&slot(key.as_bytes()))).collect::<Vec<_>>()
    };
    (0..16).flat_map(of_database).collect()
}

fn assert_swept(redis: &Redis) {
    converges("the old copies are removed", || left(redis).is_empty());
}

#[test]
fn slots_move_there_and_back_under_load_and_no_client_notices() {
    let bed = Bed::start(1);
    let [source, target] = [&bed.servers[0][0], &bed.servers[1][0]];
    fill(source, MOVED, number("CODIS_MOVE_KEYS", sized(400, 6_000)));
    let before = snapshot(source);
    let traffic = bed.traffic();
    eventually("there is load", || traffic.answered() > sized(100, 500));
    move_all(&bed, 2);
    assert_same(&before, &snapshot(target));
    assert_swept(source);
    let moved = traffic.answered();
    eventually("there is load", || traffic.answered() > moved + sized(100, 500));
    bed.admin.run("config set migration_snapshot never");
    move_all(&bed, 1);
    assert_same(&before, &snapshot(source));
    assert_swept(target);
    traffic.stop();
}

#[test]
fn replicas_have_the_moved_keys_before_the_source_removes_them() {
    let bed = Bed::start(1);
    bed.sync();
    fill(&bed.servers[0][0], MOVED, sized(300, 1_500));
    let before = snapshot(&bed.servers[0][0]);
    let traffic = bed.traffic();
    move_all(&bed, 2);
    let replica = &bed.servers[1][1];
    assert_same(&before, &snapshot(replica));
    assert_swept(&bed.servers[0][0]);
    traffic.stop();
}

#[test]
#[ignore = "runs in make test-full"]
fn a_replica_makes_the_snapshot_and_no_setting_stays_changed() {
    let bed = Bed::start(1);
    bed.sync();
    let [master, replica] = &bed.servers[0];
    fill(master, MOVED, sized(300, 1_500));
    let before = snapshot(&bed.servers[0][0]);
    let snapshots = |redis: &Redis| {
        let info = redis.client().run("INFO stats").text();
        let count = info.lines().find_map(|line| line.strip_prefix("sync_full:"));
        count.and_then(|count| count.parse::<u32>().ok()).expect("it counts them")
    };
    let settings = |redis: &Redis| {
        let mut client = redis.client();
        ["repl-diskless-sync-delay", "rdbcompression"]
            .map(|name| client.call(&["CONFIG", "GET", name]))
    };
    let usual = [master, replica].map(settings);
    let made = [master, replica].map(snapshots);
    move_all(&bed, 2);
    assert_same(&before, &snapshot(&bed.servers[1][0]));
    assert_eq!([master, replica].map(snapshots), [made[0], made[1] + 1]);
    assert_eq!([master, replica].map(settings), usual);
    assert_swept(master);
    move_all(&bed, 1);
    assert_same(&before, &snapshot(master));
    // Until then, the next move needs the replica.
    eventually("no old copies are left", || !bed.admin.run("slots list --json").contains("run_id"));
    // A replica that was made a master by hand has other data, so the master makes the next
    // snapshot. Without a write of its own, the leader would take it back at its next tick.
    let detached = replica.client().pipeline(&["REPLICAOF NO ONE", "SET own value"]);
    assert_eq!(detached, [Value::ok(), Value::ok()]);
    move_all(&bed, 2);
    assert_eq!([master, replica].map(snapshots), made.map(|count| count + 1));
    assert_same(&before, &snapshot(&bed.servers[1][0]));
}

#[test]
fn a_move_continues_whatever_dies_and_ends_without_an_operator() {
    let mut bed = Bed::start(3);
    bed.impatient();
    fill(&bed.servers[0][0], MOVED, number("CODIS_MOVE_KEYS", sized(400, 6_000)));
    let before = snapshot(&bed.servers[0][0]);
    let traffic = traffic_that_may_break(&bed);
    eventually("there is load", || traffic.answered() > sized(100, 500));
    bed.admin.run("config set migration_interval 20ms");
    bed.admin.run("slots migrate --beg 0 --end 511 --gid 2");
    let frozen = Duration::from_secs(number("CODIS_MOVE_FREEZE_SECONDS", 3) as u64);

    // This includes the leader.
    for member in &mut bed.group.members {
        member.kill();
        let answered = traffic.answered();
        eventually("clients go on", || traffic.answered() > answered + sized(100, 200));
        member.restart();
    }
    bed.proxies[0].process().freeze();
    std::thread::sleep(frozen);
    bed.proxies[0].process().thaw();
    bed.proxies[1].process_mut().kill();
    bed.proxies[1].restart();
    for [master, _] in &bed.servers {
        master.client().run("CLIENT KILL TYPE normal");
    }
    bed.admin.run("config set migration_interval 0s");
    eventually("every slot has moved", || has_all(&bed, 2));
    assert_same(&before, &snapshot(&bed.servers[1][0]));
    assert_swept(&bed.servers[0][0]);
    let answered = traffic.answered();
    eventually("clients go on", || traffic.answered() > answered + sized(100, 500));
    traffic.stop();
}

/// Starts clients on both proxies, in the slots below [`IDLE`].
fn traffic_that_may_break(bed: &Bed) -> Traffic {
    let clients = bed.proxies.iter().flat_map(|proxy| [proxy.address(), proxy.address()]);
    let keys = |number: usize| {
        let keys = (0..).map(|n| format!("traffic:{number}:{n}"));
        keys.filter(|key| u32::from(slot(key.as_bytes())) < IDLE).take(sized(5, 50)).collect()
    };
    let clients = clients.enumerate().map(|(number, address)| (address, keys(number)));
    Traffic::start_that_may_lose_connections(clients.collect())
}

#[test]
fn a_frozen_proxy_and_a_frozen_master_elsewhere_delay_no_move() {
    let bed = Bed::start(1);
    bed.impatient();
    // A third group, which is not involved in the migration.
    let third = Redis::start();
    bed.admin.run("group create --gid 3");
    bed.admin.run(&format!("group add --gid 3 --addr {}", third.address()));
    let key = key_of(5);
    let mut client = bed.proxies[1].client();
    assert_eq!(client.call(&["SET", &key, "value"]), Value::ok());
    third.process().freeze();
    bed.proxies[0].process().freeze();
    bed.admin.run("slots migrate --beg 0 --end 9 --gid 2");
    let moved = || json(&bed.admin, "slots list")["slots"][5]["group"] == 2;
    eventually("the proxy is shut out, and the slot moves", moved);
    assert_eq!(client.call(&["GET", &key]), Value::bulk("value"));
    bed.proxies[0].process().thaw();
    third.process().thaw();
    let value = || bed.proxies[0].client().call(&["GET", &key]);
    converges("the proxy serves by the newest topology", || value() == Value::bulk("value"));
}

#[test]
fn foreign_keys_on_the_target_stop_a_move_and_are_not_touched() {
    let bed = Bed::start(1);
    let key = key_of(3);
    let mut target = bed.servers[1][0].client();
    assert_eq!(target.call(&["SET", &key, "whose?"]), Value::ok());
    bed.admin.run("slots migrate --beg 0 --end 9 --gid 2");
    let list = || json(&bed.admin, "slots list");
    let reason = || list()["slots"][3]["action"]["failure"].to_string();
    eventually("the reason names the key", || reason().contains(&key));
    eventually("the others go on", || list()["slots"][4]["group"] == 2);
    assert_eq!(target.call(&["GET", &key]), Value::bulk("whose?"));
    assert_eq!(list()["slots"][3]["group"], 1);
    assert_eq!(target.call(&["DEL", &key]), Value::Integer(1));
    eventually("it goes on by itself", || list()["slots"][3]["group"] == 2);
}

#[test]
fn large_keys_are_copied_in_pieces_and_are_equal_at_the_end() {
    let bed = Bed::start(1);
    let elements = number("CODIS_MOVE_ELEMENTS", sized(3_000, 60_000));
    bed.admin.run(&format!("config set migration_big_bytes={}", sized("64kb", "")));
    let mut client = bed.servers[0][0].client();
    let names = ["hash", "list", "set", "zset"].map(|kind| format!("{kind}:{{{}}}", key_of(11)));
    let fills = [
        "for i=1,ARGV[1] do redis.call('HSET',KEYS[1],'field'..i,'value'..i) end",
        "for i=1,ARGV[1] do redis.call('RPUSH',KEYS[1],'element'..i) end",
        "for i=1,ARGV[1] do redis.call('SADD',KEYS[1],'member'..i) end",
        "for i=1,ARGV[1] do redis.call('ZADD',KEYS[1],i/3,'member'..i) end",
    ];
    for (name, fill) in names.iter().zip(fills) {
        client.call(&["EVAL", fill, "1", name, &elements.to_string()]);
    }
    let text = format!("string:{{{}}}", key_of(11));
    client.call(&["SETRANGE", &text, &(elements * 200).to_string(), "end"]);
    client.call(&["EXPIRE", &names[0], "10000"]);
    let look = |client: &mut codis_testbed::Client| {
        let sorted = |value: Value| match value {
            Value::Array(mut all) => {
                all.sort_by_key(Value::text);
                Value::Array(all)
            }
            other => other,
        };
        [
            sorted(client.call(&["HVALS", &names[0]])),
            sorted(client.call(&["HKEYS", &names[0]])),
            client.call(&["LRANGE", &names[1], "0", "-1"]),
            sorted(client.call(&["SMEMBERS", &names[2]])),
            client.call(&["ZRANGE", &names[3], "0", "-1", "WITHSCORES"]),
            client.call(&["GET", &text]),
        ]
    };
    let before = look(&mut client);
    let traffic = bed.traffic();
    bed.admin.run("slots migrate --beg 0 --end 20 --gid 2 --wait");
    let after = look(&mut bed.servers[1][0].client());
    assert!(before == after, "a large key has changed on its way");
    let ttl = bed.proxies[0].client().call(&["TTL", &names[0]]);
    assert!(matches!(ttl, Value::Integer(1..=10_000)), "{ttl:?}");
    let exist = ["EXISTS", &names[0], &names[1], &names[2], &names[3], &text];
    converges("the old copies are removed", || client.call(&exist) == Value::Integer(0));
    traffic.stop();
}

/// How many keys are copied at a time.
const STEP: u64 = 20;

#[test]
fn commands_that_list_keys_see_each_key_once_while_slots_are_copied() {
    let bed = Bed::start(1);
    fill(&bed.servers[0][0], MOVED, 2_000);
    let mut client = bed.proxies[0].client();
    let look = |client: &mut codis_testbed::Client| {
        let Value::Array(listed) = client.call(&["KEYS", "*"]) else { panic!("no list of keys") };
        let mut listed: Vec<String> = listed.iter().map(Value::text).collect();
        listed.sort_unstable();
        // The keys of one step may be in transit at this moment.
        let size = client.call(&["DBSIZE"]).integer();
        assert!(
            size.abs_diff(listed.len() as i64) <= STEP,
            "{size} keys, {} in the list",
            listed.len()
        );
        (listed, keys(client).len())
    };
    let before = look(&mut client);
    bed.admin.run(&format!("config set migration_async_numkeys {STEP}"));
    bed.admin.run("config set migration_interval 50ms");
    bed.admin.run("slots migrate --beg 0 --end 511 --gid 2");
    let target = &bed.servers[1][0];
    eventually("copies are on their way", || left(target).len() > 100);
    assert!(look(&mut client) == before, "copies that are on their way are seen");
    bed.admin.run("config set migration_interval 0s");
    eventually("every slot has moved", || has_all(&bed, 2));
    assert_swept(&bed.servers[0][0]);
    assert!(look(&mut client) == before, "what has moved is not seen as it was");
}

#[test]
fn a_flush_in_the_middle_of_a_move_leaves_nothing_and_loses_nothing() {
    let bed = Bed::start(1);
    fill(&bed.servers[0][0], MOVED, 2_000);
    let mut client = bed.proxies[0].client();
    bed.admin.run("config set migration_async_numkeys 20");
    bed.admin.run("config set migration_interval 50ms");
    bed.admin.run("slots migrate --beg 0 --end 511 --gid 2");
    eventually("copies are on their way", || left(&bed.servers[1][0]).len() > 100);
    assert_eq!(client.call(&["FLUSHALL"]), Value::ok());
    let key = key_of(7);
    assert_eq!(client.call(&["SET", &key, "after"]), Value::ok());
    bed.admin.run("config set migration_interval 0s");
    eventually("every slot has moved", || has_all(&bed, 2));
    assert_eq!(client.call(&["GET", &key]), Value::bulk("after"));
    assert_eq!(client.call(&["DBSIZE"]), Value::Integer(1));
}

#[test]
#[ignore = "runs in make test-full"]
fn a_target_that_dies_for_good_is_noticed_by_no_client_and_the_slots_stay() {
    let bed = Bed::start(1);
    let mut third = Redis::start();
    bed.admin.run("group create --gid 3");
    bed.admin.run(&format!("group add --gid 3 --addr {}", third.address()));
    bed.admin.run("config set migration_timeout 1s");
    fill(&bed.servers[0][0], MOVED, sized(1_000, 2_000));
    let before = snapshot(&bed.servers[0][0]);
    let traffic = bed.traffic();
    eventually("there is load", || traffic.answered() > sized(100, 500));
    bed.admin.run("config set migration_async_numkeys 20");
    bed.admin.run("config set migration_interval 50ms");
    bed.admin.run("slots migrate --beg 0 --end 511 --gid 3");
    eventually("copies are on their way", || left(&third).len() > 100);
    third.kill();
    eventually("the moves are given up", || has_all(&bed, 1));
    let status = json(&bed.admin, "status").to_string();
    assert!(status.contains("the moves of 512 slots were abandoned"), "{status}");
    assert_same(&before, &snapshot(&bed.servers[0][0]));
    let answered = traffic.answered();
    eventually("clients go on", || traffic.answered() > answered + sized(100, 500));
    traffic.stop();
}

#[test]
fn commands_with_several_keys_or_databases_are_correct_during_and_after_a_move() {
    let bed = Bed::start(1);
    let tag = key_of(3);
    let mut client = bed.proxies[0].client();
    let mut run = |line: &str| {
        let parts: Vec<String> =
            line.split(' ').map(|part| part.replace('@', &format!("{{{tag}}}"))).collect();
        client.call(&parts)
    };
    run("RPUSH @ids 1 2 3");
    for (id, weight) in [(1, 30), (2, 10), (3, 20)] {
        run(&format!("SET @weight_{id} {weight}"));
        run(&format!("SET @name_{id} n{id}"));
    }
    run("SET @both here");
    run("SELECT 5");
    run("SET @both there");
    run("SELECT 0");
    // Enough other keys to make copying take a while.
    fill(&bed.servers[0][0], MOVED, 2_000);
    bed.admin.run("config set migration_async_numkeys 20");
    bed.admin.run("config set migration_interval 50ms");
    bed.admin.run("slots migrate --beg 0 --end 511 --gid 2");
    eventually("copies are on their way", || left(&bed.servers[1][0]).len() > 100);
    let names = |names: [&str; 3]| Value::Array(names.map(Value::bulk).to_vec());
    let mut is_right = || {
        assert_eq!(run("SORT @ids BY @weight_* GET @name_*"), names(["n2", "n3", "n1"]));
        assert_eq!(run("SORT @ids BY @weight_* GET @name_* STORE @sorted"), Value::Integer(3));
        assert_eq!(run("LRANGE @sorted 0 -1"), names(["n2", "n3", "n1"]));
        assert_eq!(run("MOVE @both 5"), Value::Integer(0));
        assert_eq!(run("COPY @both @both DB 5"), Value::Integer(0));
        assert_eq!(run("GET @both"), Value::bulk("here"));
    };
    is_right();
    bed.admin.run("config set migration_interval 0s");
    eventually("every slot has moved", || has_all(&bed, 2));
    is_right();
}

#[test]
fn sort_finds_the_keys_of_its_patterns_on_all_servers_while_slots_move() {
    let bed = Bed::start(1);
    let mut client = bed.proxies[0].client();
    for id in 0..40 {
        client.run(&format!("RPUSH ids {id}"));
        client.run(&format!("MSET weight_{id} -{id} name_{id} n{id}"));
    }
    let names = Value::Array((0..40).rev().map(|id| Value::bulk(format!("n{id}"))).collect());
    for gid in [2, 1] {
        bed.admin.run(&format!("slots migrate --beg 0 --end 511 --gid {gid}"));
        eventually("every slot has moved", || {
            assert_eq!(client.run("SORT ids BY weight_* GET name_*"), names);
            assert_eq!(client.run("SORT ids BY weight_* GET name_* STORE all"), Value::Integer(40));
            assert_eq!(client.run("LRANGE all 0 -1"), names);
            has_all(&bed, gid)
        });
    }
}

#[test]
fn a_repeated_drain_waits_for_the_slots_that_are_still_moving() {
    let bed = Bed::start(1);
    bed.admin.run("config set migration_disabled=true");
    bed.admin.run("group drain --gid 1 --confirm");
    std::thread::scope(|scope| {
        let repeated = scope.spawn(|| {
            bed.admin.run("group drain --gid 1 --confirm --wait");
            count_moved(&bed, 2)
        });
        // The command may start later. It then has nothing to wait for.
        std::thread::sleep(Duration::from_secs(1));
        bed.admin.run("config set migration_disabled=false");
        assert_eq!(repeated.join().expect("it succeeds"), 512);
    });
}

#[test]
#[ignore = "runs in make test-full"]
fn slots_are_handed_over_although_the_round_trips_alone_exceed_the_deadline() {
    let mut bed = Bed::without_groups();
    let round_trip = Duration::from_millis(60);
    let far =
        |[master, _]: &[Redis; 2]| codis_testbed::Relay::distant(&master.address(), round_trip);
    let relays = bed.servers.each_ref().map(far);
    for (gid, relay) in (1..).zip(&relays) {
        bed.admin.run(&format!("group create --gid {gid}"));
        bed.admin.run(&format!("group add --gid {gid} --addr {}", relay.address()));
    }
    bed.admin.run("slots assign --beg 0 --end 1023 --gid 1");
    bed.proxies.push(codis_testbed::Proxy::start(&bed.proxy_options()));
    eventually("the proxy serves", || bed.proxies[0].admin("/healthz").status == 200);
    bed.admin.run("config set barrier_deadline=100ms");
    let traffic = bed.traffic();
    bed.admin.run("slots migrate --beg 0 --end 1023 --gid 2 --confirm --wait");
    traffic.stop();
}
