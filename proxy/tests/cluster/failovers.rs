//! The master of a group is lost, in ways that need no operator.

use crate::bed::{Bed, PROXY, expect_failovers, info, key_of, meta, patient};
use crate::dataset::{assert_same, fill, snapshot};
use crate::moves::{MOVED, count_moved, has_all};
use codis_testbed::{
    Client, MemberOptions, Redis, RedisOptions, Relay, Value, beside, converges, eventually, sized,
};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

/// The place of a group's master, and that of its replica, once the replica follows.
fn roles(servers: &[Redis; 2]) -> [usize; 2] {
    let is_replica = |server: &Redis| {
        info(server, "role") == "slave" && info(server, "master_link_status") == "up"
    };
    eventually("one follows the other", || {
        servers.iter().filter(|one| is_replica(one)).count() == 1
    });
    if is_replica(&servers[1]) { [0, 1] } else { [1, 0] }
}

#[test]
fn slots_arrive_whole_though_a_master_is_replaced_while_they_move() {
    let mut bed = Bed::start(1);
    expect_failovers(&bed.admin);
    // Only a full sync gives a replica the exact times of a stream's consumers.
    fill(&bed.servers[0][0], MOVED, sized(500, 2_000));
    bed.sync();
    let before = snapshot(&bed.servers[0][0]);
    // So that the moves take a while.
    bed.admin.run("config set migration_parallel_slots=64");
    let rounds = [(2, 1, false), (1, 1, false), (2, 2, true)];
    for (to, lost, by_force) in rounds.into_iter().take(sized(1, 3)) {
        let _ = bed.servers.each_ref().map(roles);
        // The moves must not end before the master is lost.
        bed.admin.run("config set migration_interval=200ms");
        bed.admin.run(&format!("slots migrate --beg 0 --end 511 --gid {to}"));
        eventually("some slots have moved", || count_moved(&bed, to) > 0);
        assert!(!has_all(&bed, to), "a master must be lost in the middle");
        let group = &mut bed.servers[lost - 1];
        let [master, replica] = roles(group);
        if by_force {
            let address = group[replica].address();
            bed.admin.run(&format!("group promote --gid {lost} --addr {address} --force"));
        } else {
            group[master].kill();
        }
        bed.admin.run("config set migration_interval=20ms");
        let group = &bed.servers[lost - 1];
        eventually("its replica is the master", || info(&group[replica], "role") == "master");
        // Slots move only to a group that has its replica back.
        let is_target = lost == to as usize;
        if !by_force && is_target {
            bed.servers[lost - 1][master].restart();
        }
        eventually("every slot has moved", || has_all(&bed, to));
        if !by_force && !is_target {
            bed.servers[lost - 1][master].restart();
        }
        let target = &bed.servers[to as usize - 1];
        assert_same(&before, &snapshot(&target[roles(target)[0]]));
    }
}

#[test]
fn clients_of_a_killed_master_get_errors_only_for_writes_in_flight() {
    let mut bed = Bed::start(1);
    expect_failovers(&bed.admin);
    bed.sync();
    let _ = bed.servers.each_ref().map(roles);
    let (key, counter, other, list) = (key_of(1), key_of(2), key_of(600), key_of(3));
    let client = || {
        let mut client = bed.proxies[0].client();
        // A busy machine may take longer than the default.
        assert_eq!(client.run("CONFIG SET failover_wait 60s"), Value::ok());
        client
    };
    let (mut waiter, mut subscriber, mut main) = (client(), client(), client());
    assert_eq!(main.call(&["SET", &key, "v"]), Value::ok());
    assert_eq!(main.run("WAIT 1 0"), Value::Integer(1));
    waiter.send(format!("BLPOP {list} 0\r\n"));
    let has_waiter =
        |server: &Redis| server.client().run("INFO").text().contains("blocked_clients:1");
    eventually("it blocks", || has_waiter(&bed.servers[0][0]));
    // The requests of a client, and how many of its rounds may fail.
    let loads = [
        (format!("GET {key}"), 0),
        (format!("MGET {key} {other}"), 0),
        (format!("SUNION {{{key}}}set {{{other}}}set"), 0),
        (format!("MULTI;GET {key};EXEC"), 0),
        (format!("MULTI;GET {key};GET {other};EXEC"), 1),
        ("DBSIZE".to_owned(), 0),
        ("SCAN 0".to_owned(), 0),
        (format!("INCR {counter}"), 1),
        (format!("EVAL return(1) 1 {counter}"), 1),
    ];
    let clients: Vec<Client> = loads.iter().map(|_| client()).collect();
    let (rounds, is_over) = (loads.each_ref().map(|_| AtomicUsize::new(0)), AtomicBool::new(false));
    let all_go_on = || {
        let before = rounds.each_ref().map(|count| count.load(SeqCst));
        for (count, before) in rounds.iter().zip(before) {
            eventually("every client is served", || count.load(SeqCst) > before + 2);
        }
    };
    std::thread::scope(|scope| {
        for ((mut client, (requests, allowed)), count) in
            clients.into_iter().zip(&loads).zip(&rounds)
        {
            let is_over = &is_over;
            scope.spawn(move || {
                let mut errors = Vec::new();
                // The limit ends the thread if the test has failed.
                while !is_over.load(SeqCst) && count.fetch_add(1, SeqCst) < 200_000 {
                    let replies = requests.split(';').map(|line| format!("{:?}", client.run(line)));
                    errors.extend(
                        replies.filter(|reply| reply.starts_with('-') || reply.contains("ERR")),
                    );
                }
                assert!(errors.len() <= *allowed, "{requests}: {errors:?}");
                let may_have_run =
                    |it: &String| it.contains("connection lost") || it.contains("may not have it");
                assert!(errors.iter().all(may_have_run), "{errors:?}");
            });
        }
        all_go_on();
        bed.servers[0][0].kill();
        subscriber.send(format!("SUBSCRIBE {key}\r\n"));
        eventually("its replica is the master", || info(&bed.servers[0][1], "role") == "master");
        all_go_on();
        is_over.store(true, SeqCst);
    });
    assert_eq!(subscriber.read().items()[0], Value::bulk("subscribe"));
    assert_eq!(main.call(&["PUBLISH", &key, "news"]), Value::Integer(1));
    assert_eq!(main.call(&["RPUSH", &list, "job"]), Value::Integer(1));
    assert_eq!(waiter.read(), Value::Array(vec![Value::bulk(&list), Value::bulk("job")]));
}

/// A machine that is gone may have its address, or its host name, given to another one.
#[test]
#[ignore = "runs in make test-full"]
fn an_address_that_leads_to_the_server_of_another_group_is_not_used() {
    let bed = Bed::start(1);
    expect_failovers(&bed.admin);
    let (mut own, replica) = (Redis::start(), Redis::start());
    let name = Relay::to(&own.address());
    bed.admin.run("group create --gid 3");
    for address in [name.address(), replica.address()] {
        bed.admin.run(&format!("group add --gid 3 --addr {address}"));
    }
    bed.admin.run(&format!("group sync --addr {} --confirm", replica.address()));
    bed.admin.run("slots migrate --beg 0 --end 9 --gid 3 --wait");
    let (key, elsewhere) = (key_of(5), key_of(600));
    let mut client = bed.proxies[0].client();
    assert_eq!(client.call(&["SET", &key, "kept"]), Value::ok());
    assert_eq!(client.call(&["SET", &elsewhere, "kept"]), Value::ok());
    converges("the replica has it", || {
        replica.client().call(&["GET", &key]) == Value::bulk("kept")
    });
    bed.admin.await_in_sync(&[replica.address()]);
    let stranger = &bed.servers[1][0];
    own.kill();
    name.set_upstream(&stranger.address());
    name.cut_all();
    eventually("the replica serves", || client.call(&["SET", &key, "more"]) == Value::ok());
    assert_eq!(info(&replica, "role"), "master");
    assert_eq!(replica.client().call(&["GET", &key]), Value::bulk("more"));
    assert_eq!(stranger.client().call(&["GET", &key]), Value::NullBulk, "it was written there");
    // It is not taken for the old master of group 3, which would now become a replica.
    std::thread::sleep(Duration::from_secs(2));
    assert_eq!(info(stranger, "role"), "master");
    assert_eq!(client.call(&["GET", &elsewhere]), Value::bulk("kept"));
    let status = bed.admin.run("status");
    let names_it = format!("leads to the server {} of group 2", stranger.address());
    assert!(status.contains(&names_it), "{status}");
}

#[test]
fn a_master_that_shuts_down_is_replaced_while_it_waits_and_no_read_fails() {
    let bed = Bed::start(1);
    let ([master, replica], hung) = (&bed.servers[0], Redis::start());
    if master.client().run("CONFIG SET shutdown-timeout 3600").error().is_some() {
        return codis_testbed::not_applicable("servers before Redis 7.0 exit at once");
    }
    // A PING after the takeover would add to the master's offset.
    let settings = "CONFIG SET repl-diskless-sync-delay 0 repl-ping-replica-period 3600";
    assert_eq!(master.client().run(settings), Value::ok());
    for address in [replica.address(), hung.address()] {
        bed.admin.run(&format!("group add --gid 1 --addr {address}"));
        bed.admin.run(&format!("group sync --addr {address} --confirm"));
    }
    // So that only the shutdown can explain a failover.
    bed.admin.run("config set failover_after=1h");
    bed.admin.run("group write-acks --gid 1 --replicas 1");
    let (key, stop) = (key_of(0), AtomicBool::new(false));
    let (acknowledged, reads) = (AtomicI64::new(0), AtomicI64::new(0));
    let until = |what: &str, count: &AtomicI64| {
        let before = count.load(SeqCst);
        eventually(what, || count.load(SeqCst) > before + 10);
    };
    let run = |place: usize, mut client: Client| {
        while !stop.load(SeqCst) {
            let reply = client.call(&[["INCR", "GET"][place % 2], &key]);
            match (place % 2, reply) {
                (0, Value::Integer(count)) => drop(acknowledged.fetch_max(count, SeqCst)),
                (0, _) => {}
                (_, reply) => {
                    assert_eq!(reply.error(), None);
                    reads.fetch_add(1, SeqCst);
                }
            }
            std::thread::sleep(Duration::from_millis(5));
        }
    };
    let clients = [0, 0, 1, 1].map(|proxy| bed.proxies[proxy].client());
    std::thread::scope(|scope| {
        for (place, client) in clients.into_iter().enumerate() {
            scope.spawn(move || run(place, client));
        }
        let replaced = catch_unwind(AssertUnwindSafe(|| {
            until("clients write", &acknowledged);
            hung.process().freeze();
            until("one replica lags", &acknowledged);
            master.process().terminate();
            eventually("the other takes over", || info(replica, "role") == "master");
            let offset = |server, field| info(server, field).parse::<u64>().expect("a number");
            let left = offset(replica, "second_repl_offset") - 1;
            assert_eq!(left, offset(master, "master_repl_offset"), "it has every write");
            // Neither of the other servers can confirm a write now.
            bed.admin.run("group write-acks --gid 1 --replicas 0");
            until("clients write again", &acknowledged);
            until("clients read again", &reads);
        }));
        stop.store(true, SeqCst);
        replaced.unwrap_or_else(|panic| resume_unwind(panic));
    });
    assert_eq!(master.client().run("SHUTDOWN ABORT"), Value::ok(), "it still waits");
    eventually("it follows", || info(master, "master_link_status") == "up");
}

#[test]
fn a_replica_with_its_own_login_is_reported_as_unprotected() {
    let bed = Bed::start(1);
    let master = &bed.servers[0][0];
    let port = master.port().to_string();
    let args = ["--replicaof", "127.0.0.1", &port, "--masteruser", "default"];
    let args = args.map(str::to_owned).to_vec();
    let replica = Redis::start_with(RedisOptions { args, ..RedisOptions::default() });
    eventually("it follows", || info(&replica, "master_link_status") == "up");
    bed.admin.run(&format!("group add --gid 1 --addr {}", replica.address()));
    eventually("the operator is told", || {
        let status = bed.admin.run("status");
        status.contains(&format!("{} of group 1 is not protected", replica.address()))
            && status.contains("\"default\" of its own configuration")
    });
}

/// Such a replica refuses almost everything while its master is down, even to say what it has.
#[test]
fn a_replica_that_serves_no_stale_data_replaces_its_master() {
    let mut bed = Bed::start(1);
    expect_failovers(&bed.admin);
    bed.sync();
    let key = key_of(0);
    let mut client = bed.proxies[0].client();
    assert_eq!(client.call(&["SET", &key, "kept"]), Value::ok());
    let [master, replica] = &mut bed.servers[0];
    let set = ["CONFIG", "SET", "replica-serve-stale-data", "no"];
    assert_eq!(replica.client().call(&set), Value::ok());
    converges("the replica has it", || {
        replica.client().call(&["GET", &key]) == Value::bulk("kept")
    });
    master.kill();
    eventually("it serves", || client.call(&["SET", &key, "more"]) == Value::ok());
    assert_eq!(info(replica, "role"), "master");
}

#[test]
fn a_proxy_that_has_missed_the_first_replica_writes_nothing_to_the_replaced_master() {
    let mut servers = [Redis::start(), Redis::start()];
    let admin = beside(Path::new(PROXY), "codis-admin");
    let mut cluster = patient(MemberOptions::founders(&meta(), 1), &admin, "");
    // Even such a group may lose only the writes of the moment of a failure.
    cluster.admin.run("config set write_acks=0");
    cluster.add_group(1, &[servers[0].address()], 0..=1023);
    cluster.add_proxies(1, &cluster.proxy_options(Path::new(PROXY)).shards(1));
    assert_eq!(cluster.proxies[0].client().run("SET key old"), Value::ok());
    cluster.proxies[0].process().terminate();
    assert!(cluster.proxies[0].process_mut().wait().success());
    let replica = servers[1].address();
    cluster.admin.run(&format!("group add --gid 1 --addr {replica}"));
    cluster.admin.run(&format!("group sync --addr {replica} --confirm"));
    cluster.admin.await_in_sync(std::slice::from_ref(&replica));
    cluster.admin.run(&format!("group promote --gid 1 --addr {replica}"));
    cluster.group.members[0].kill();
    servers[0].kill();
    servers[0].restart();

    cluster.proxies[0].restart();
    let mut client = cluster.proxies[0].client();
    eventually("the write is refused", || {
        let reply = client.run("SET key lost");
        reply.error().expect("no write is acknowledged").contains("was restarted")
    });
    cluster.group.members[0].restart();
    eventually("it uses the new master", || client.run("GET key") == Value::bulk("old"));
}

#[test]
#[ignore = "runs in make test-full"]
fn a_restarted_proxy_uses_a_flushed_master_while_no_leader_can_restore_its_fence() {
    let mut bed = Bed::start(1);
    bed.sync();
    // This waits until the proxies have persisted a topology in which the group is guarded.
    bed.admin.run("slots offline --beg 1000 --end 1000 --confirm");
    bed.group.members[0].kill();
    assert_eq!(bed.servers[0][0].client().run("FLUSHALL"), Value::ok());
    bed.proxies[0].restart();
    let mut client = bed.proxies[0].client();
    eventually("it serves", || client.call(&["SET", &key_of(0), "value"]) == Value::ok());
}
