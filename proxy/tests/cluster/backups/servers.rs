//! What a backup costs the servers, the proxies and the metadata group.

use super::{Folder, caught_up, content, exported, fill, forks, from, noise, now_ms, write};
use crate::bed::{Bed, json, key_of};
use crate::members::leader;
use codis_testbed::{Proxy, ProxyOptions, Redis, Relay, eventually, not_applicable};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

/// Stops a server that is followed. It would wait ten minutes for a follower that stays.
fn stops_in_time(server: &Redis) {
    let mut client = server.client();
    eventually("it is followed", || client.run("INFO replication").text().contains("port=0,"));
    if client.run("CONFIG SET shutdown-timeout 600").error().is_some() {
        return not_applicable("the server does not wait for replicas");
    }
    server.process().terminate();
    eventually("it exits", || TcpStream::connect(server.address()).is_err());
}

#[test]
fn no_backup_move_or_import_holds_up_a_server_that_shuts_down() {
    let (bed, store, source) = (Bed::start(1), Folder::new(), Redis::start());
    let line = format!(
        "import --from redis://{0} --spool-dir {1} --state {1}/state",
        source.address(),
        store.0.path().display()
    );
    let _import = bed.admin.spawn(&line, &store.0.path().join("log"));
    stops_in_time(&source);

    let mut client = bed.proxies[0].client();
    for slot in 0..100 {
        client.call(&[b"SET".to_vec(), key_of(slot).into(), noise(200_000)]);
    }
    bed.admin.run(&format!("backup schedule --to {} --continuous", store.url()));
    bed.admin.run("config set migration_mb_per_second=1 migration_snapshot=never");
    bed.admin.run("slots migrate --beg 0 --end 99 --gid 2");
    let master = &bed.servers[0][0];
    eventually("the move and the backup follow it", || {
        master.client().run("INFO replication").text().matches("port=0,state=online").count() == 2
    });
    stops_in_time(master);
}

#[test]
#[ignore = "runs in make test-full"]
fn a_snapshot_that_becomes_the_dump_of_its_server_is_compressed() {
    let (bed, store) = (Bed::start(1), Folder::new());
    let mut master = bed.servers[0][0].client();
    master.run("CONFIG SET repl-diskless-sync no");
    master.run("CONFIG SET save \"3600 1\"");
    bed.proxies[0].client().call(&["SET", &key_of(0), &"x".repeat(1 << 20)]);
    let folder = master.run("CONFIG GET dir").items()[1].text();
    let backup = format!("backup create --to {} --wait", store.url());
    for line in [&backup, "slots migrate --beg 0 --end 99 --gid 2 --wait"] {
        let dump = format!("{folder}/dump.rdb");
        bed.admin.run(line);
        assert!(std::fs::metadata(&dump).expect("it has saved").len() < 100_000, "{line}");
        std::fs::remove_file(dump).expect("it exists");
    }
}

#[test]
#[ignore = "runs in make test-full"]
fn replicas_make_the_snapshots_and_the_leader_commits_changes_meanwhile() {
    let (bed, store) = (Bed::start(3), Folder::new());
    let (url, mut client) = (store.url(), bed.proxies[0].client());
    bed.sync();
    fill(&mut client);
    let snapshots = || bed.servers.each_ref().map(|group| group.each_ref().map(forks));
    let (before, first) = (snapshots(), leader(&bed.admin));
    write(&mut bed.servers[0][1].client(), &["CONFIG SET rdb-key-save-delay 30000"]);
    bed.admin.run(&format!("backup create --to {url}"));
    let mut changes = 0;
    while !json(&bed.admin, "backup status")["stored"]["ordered"].is_null() {
        changes += 1;
        bed.admin.run(&format!("config set barrier_deadline {}s", 50 + changes % 2));
    }
    assert!(changes > 1 && leader(&bed.admin) == first, "{changes}");
    assert_eq!(snapshots(), before.map(|[master, replica]| [master, replica + 1]));
    assert_eq!(exported(&bed.admin, &from(&url)), content(&mut client));
}

#[test]
#[ignore = "runs in make test-full"]
fn a_new_schedule_and_a_new_leader_continue_the_log_although_the_backlog_is_small() {
    let (mut bed, store) = (Bed::start(3), Folder::new());
    let (url, is_done) = (store.url(), AtomicBool::new(false));
    let schedule = format!("backup schedule --to {url} --continuous");
    bed.admin.run(&schedule);
    caught_up(&bed.admin, &url);
    write(&mut bed.servers[0][0].client(), &["CONFIG SET repl-backlog-size 100kb"]);
    let mut client = bed.proxies[0].client();
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            // A panic of the test must not leave it running.
            for _ in (0..10_000).take_while(|_| !is_done.load(Relaxed)) {
                client.call(&["SET", &key_of(0), &"x".repeat(2000)]);
                client.call(&["INCR", &key_of(1)]);
                std::thread::sleep(Duration::from_millis(10));
            }
        });
        let next = leader(&bed.admin) % 3;
        for line in [
            &schedule,
            &format!("{schedule} --keep 9d"),
            &format!("meta transfer --to {}", next + 1),
        ] {
            bed.admin.run(line);
            caught_up(&bed.admin, &url);
        }
        bed.group.members[next].process().terminate();
        assert!(bed.group.members[next].process_mut().wait().success());
        caught_up(&bed.admin, &url);
        is_done.store(true, Relaxed);
        writer.join().expect("it does not panic");
    });
    caught_up(&bed.admin, &url);
    assert_eq!(bed.servers.each_ref().map(|[master, _]| forks(master)), [1, 1]);
    bed.admin.run(&format!("backup verify --from {url}"));
    assert_eq!(exported(&bed.admin, &from(&url)), content(&mut client));
}

#[test]
fn a_backup_has_the_writes_of_a_proxy_that_is_far_from_the_leader() {
    let (bed, store) = (Bed::without_proxies(), Folder::new());
    let link = Relay::distant(&bed.group.addresses()[0], Duration::from_millis(340));
    let far = ProxyOptions { members: vec![link.address()], ..bed.proxy_options() };
    let proxies = [far, bed.proxy_options()].map(|options| Proxy::start(&options));
    for (proxy, line) in proxies.iter().zip(["MSET a 1 b 2 c 3", "MSET d 4 e 5 f 6"]) {
        eventually("the proxy serves", || proxy.admin("/healthz").status == 200);
        write(&mut proxy.client(), &[line]);
    }
    bed.admin.run(&format!("backup create --to {} --wait", store.url()));
    assert_eq!(exported(&bed.admin, &from(&store.url())), content(&mut proxies[1].client()));
}

#[test]
fn a_backup_of_one_distant_group_has_no_write_after_its_time() {
    let (bed, store, master) = (Bed::without_groups(), Folder::new(), Redis::start());
    let link = Relay::distant(&master.address(), Duration::from_millis(60));
    bed.admin.run("group create --gid 1");
    bed.admin.run(&format!("group add --gid 1 --addr {}", link.address()));
    bed.admin.run("slots assign --beg 0 --end 1023 --gid 1");
    let (mut client, create) =
        (master.client(), format!("backup create --to {} --wait", store.url()));
    let mut note_time = || write(&mut client, &[&format!("SET sent_ms {}", now_ms())]);
    note_time();
    std::thread::scope(|scope| {
        let backup = scope.spawn(|| bed.admin.run(&create));
        while !backup.is_finished() {
            note_time();
            std::thread::sleep(Duration::from_millis(5));
        }
    });
    let restore = format!(
        "--json backup restore {} --db 0=1 --confirm --to {}",
        from(&store.url()),
        master.address()
    );
    let plan = bed.admin.run(&restore);
    let plan: serde_json::Value =
        serde_json::from_str(plan.lines().next().expect("a plan")).expect("it is JSON");
    write(&mut client, &["SELECT 1"]);
    let sent_ms: u64 = client.run("GET sent_ms").text().parse().expect("a time");
    assert!(Some(sent_ms) <= plan["unix_ms"].as_u64(), "{sent_ms} is in {plan}");
    assert_eq!(plan["groups"], 1);
}
