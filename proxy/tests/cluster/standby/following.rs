//! A standby follows its primary, whatever happens at either site.

use super::{
    Bank, Sites, catch_up, client, contents, has_problem, leader, number, snapshots, status,
    unix_ms,
};
use crate::bed::{Bed, expect_failovers, json, key_of};
use codis_testbed::{Redis, Value, eventually, http_get, metric_sum};

fn is_read_only(reply: &Value) -> bool {
    reply.error().is_some_and(|error| error.contains("READONLY"))
}

#[test]
fn a_standby_serves_the_primarys_data_scripts_and_users_and_refuses_writes() {
    let sites = Sites::start([1, 1]);
    let (Sites { west, east, .. }, follow) = (&sites, sites.follow_command(1));
    let mut writer = client(west);
    writer.run("MSET a 1 b 2 c 3 d 4");
    let digest = writer.call(&["SCRIPT", "LOAD", "return redis.call('GET', KEYS[1])"]).text();
    west.admin.run("user set shop on >secret ~* +get");
    client(east).call(&["SET", &key_of(1), "own"]);
    let [master, replica] = east.servers[0].each_ref().map(Redis::address);
    eventually("the replica has it", || {
        east.admin.refused(&follow).contains(&format!("1 key on {replica}"))
    });
    let said = east.admin.refused(&follow);
    assert!(said.contains(&format!("--wipe {master},{replica}")), "{said}");
    assert_eq!(status(west)["peer"], serde_json::Value::Null);
    east.admin.run(&format!("{follow} --wipe {master},{replica}"));
    catch_up(east);

    writer.run("SET soon gone PX 1");
    writer.run("SET later here EX 1000");
    writer.pipeline(&["SELECT 3", "SET in 3", "SELECT 0"]);
    let library = "#!lua name=lib\nredis.register_function{function_name='one', \
                   callback=function() return 1 end, flags={'no-writes'}}";
    writer.call(&["FUNCTION", "LOAD", library]);
    catch_up(east);
    assert_eq!(contents(east), contents(west));
    let mut reader = client(east);
    assert!((990..=1000).contains(&reader.run("TTL later").integer()));
    assert_eq!(reader.pipeline(&["SELECT 3", "GET in", "SELECT 0"])[1], Value::bulk("3"));
    assert_eq!(reader.call(&["EVALSHA", &digest, "1", "a"]), Value::bulk("1"));
    assert_eq!(reader.run("FCALL_RO one 0").integer(), 1);
    assert_eq!(client(east).run("AUTH shop secret"), Value::ok());
    for write in
        ["SET a 2", "MSET a 2 b 3 c 4", "FLUSHALL", "EVAL \"return redis.call('DEL', 'a')\" 1 a"]
    {
        assert!(is_read_only(&reader.run(write)), "{write}");
    }
    for change in ["user set other on", "slots offline --beg 0 --end 1 --confirm"] {
        assert!(east.admin.refused(change).contains("this product is a standby"), "{change}");
    }
    for bed in [west, east] {
        eventually("it is well", || bed.admin.try_run("status --check").code == Some(0));
        let page = http_get(&bed.group.addresses()[0], "/metrics").body;
        assert_eq!(metric_sum(&page, "codis_meta_standby_connected"), 1.0);
        assert!(metric_sum(&page, "codis_meta_standby_lag_seconds") > 0.0);
    }
    eventually("its servers are shown as well", || {
        east.admin.run("group list").matches(" ok ").count() == 4
    });
    // Both sites count on without messages.
    sites.cut(true);
    for bed in [west, east] {
        eventually("the lag is the age of the moment", || {
            let status = status(bed);
            let (lag_ms, age_ms) =
                (number(&status["lag_ms"]), unix_ms() - number(&status["moment_unix_ms"]));
            lag_ms > 2000 && lag_ms.abs_diff(age_ms) < 500
        });
    }
}

#[test]
#[ignore = "runs in make test-full"]
fn a_standby_follows_moves_new_rules_and_changing_groups() {
    let sites = Sites::following([1, 1]);
    let Sites { west, east, .. } = &sites;
    let mut writer = client(west);
    for n in 0..200 {
        writer.run(&format!("SET jobs:{n} {n}"));
    }
    let (new, spare) = (Redis::start(), Redis::start());
    west.admin.run("group create --gid 7");
    west.admin.run(&format!("group add --gid 7 --addr {}", new.address()));
    west.admin.run("slots migrate --beg 400 --end 700 --gid 7 --wait");
    eventually("it lacks a server", || has_problem(east, "StandbyNeedsServer"));
    east.admin.run(&format!("spare add --addr {}", spare.address()));
    catch_up(east);
    assert_eq!(contents(east), contents(west));
    assert!(spare.client().run("DBSIZE").integer() > 20);
    west.admin.run("placement add --keys jobs:* --tag jobs --confirm");
    catch_up(east);
    assert_eq!(
        json(&east.admin, "placement list")["rules"],
        json(&west.admin, "placement list")["rules"]
    );
    assert_eq!(contents(east), contents(west));
    west.admin.run("slots migrate --beg 400 --end 700 --gid 1 --wait");
    let remove = format!("group del --gid 7 --addr {} --confirm", new.address());
    eventually("its leftovers are gone", || west.admin.try_run(&remove).code == Some(0));
    west.admin.run("group remove --gid 7 --confirm");
    catch_up(east);
    east.admin.run("standby switchover --confirm");
    catch_up(west);
    assert_eq!(contents(east), contents(west));
}

#[test]
#[ignore = "runs in make test-full"]
fn a_server_that_has_skipped_a_command_stays_unfit_until_it_is_empty() {
    let mut sites = Sites::following([1, 1]);
    let Sites { west, east, .. } = &mut sites;
    let key = key_of(1);
    let mut direct = east.servers[0][0].client();
    direct.pipeline(&["CONFIG SET replica-read-only no", &format!("LPUSH {key} x")]);
    client(west).call(&["INCR", &key]);
    let is_recorded = |east: &Bed| east.state().groups[&1].servers.iter().any(|it| it.incomplete);
    eventually("it is recorded", || is_recorded(east));
    direct.run("CONFIG RESETSTAT");
    catch_up(east);
    assert!(has_problem(east, "StandbyServerUnfit"));
    assert_eq!(client(east).call(&["GET", &key]), Value::bulk("1"));
    east.servers[0][0].restart();
    eventually("it is copied", || {
        east.servers[0][0].client().call(&["GET", &key]) == Value::bulk("1")
    });
    assert!(!is_recorded(east));
}

#[test]
#[ignore = "runs in make test-full"]
fn a_standby_needs_no_snapshot_after_failovers_and_new_leaders_at_both_sites() {
    let mut sites = Sites::following([3, 3]);
    let Sites { west, east, .. } = &mut sites;
    let survivors =
        |west: &Bed| snapshots([&west.servers[0][1], &west.servers[1][0], &west.servers[1][1]]);
    let before = survivors(west);
    expect_failovers(&west.admin);
    let mut written = 0;
    let mut check = |west: &Bed, east: &Bed| {
        written += 1;
        for slot in [1, 999] {
            eventually("it is written", || {
                client(west).call(&["SET", &key_of(slot), &written.to_string()]) == Value::ok()
            });
        }
        catch_up(east);
        assert_eq!(contents(east), contents(west));
    };
    west.servers[0][0].kill();
    check(west, east);
    east.servers[1][0].kill();
    check(west, east);
    let (first, second) = (leader(west), leader(east));
    west.group.members[first].kill();
    east.group.members[second].kill();
    check(west, east);
    // It returns empty, and is copied within the standby.
    east.servers[1][0].restart();
    eventually("it has the data again", || {
        east.servers[1][0].client().call(&["GET", &key_of(999)]) == Value::bulk("3")
    });
    assert_eq!(survivors(west), before);
}

#[test]
#[ignore = "runs in make test-full"]
fn a_standby_keeps_its_last_moment_until_it_has_copied_again() {
    let mut sites = Sites::following([1, 1]);
    let bank = Bank::open(&sites.west);
    catch_up(&sites.east);
    sites.cut(true);
    // Its next process has no spool.
    sites.west.group.members[0].kill();
    sites.west.group.members[0].restart();
    let Sites { west, east, .. } = &sites;
    for bed in [west, east] {
        eventually("it reports the cut", || {
            has_problem(bed, "StandbyDisconnected") || has_problem(bed, "StandbyLags")
        });
    }
    eventually("the servers rest", || {
        status(east)["moment_unix_ms"] == {
            std::thread::sleep(std::time::Duration::from_millis(300));
            status(east)["moment_unix_ms"].clone()
        }
    });
    let (kept, before) = (Bank::transfers_at(east), snapshots(west.servers.iter().flatten()));
    // Random bytes cannot be compressed, so no snapshot passes before the next cut.
    let value = Vec::from_iter(std::iter::repeat_with(|| fastrand::u8(..)).take(300_000));
    for ([master, _], slot) in west.servers.iter().zip([2, 998]) {
        master.client().run("CONFIG SET maxmemory 19mb repl-backlog-size 16384");
        client(west).call(&[b"SET", key_of(slot).as_bytes(), &value]);
    }
    sites.relays[0][0].cut_after_reply_bytes(400_000);
    sites.relays[0][0].set_refuse(false);
    eventually("a snapshot is made", || snapshots(west.servers.iter().flatten()) > before);
    sites.relays[0][0].set_refuse(true);
    eventually("the link is cut again", || status(east)["connected"] != true);
    assert_eq!(Bank::transfers_at(east), kept);
    assert!(!has_problem(east, "StandbyIncomplete"));
    sites.cut(false);
    assert_eq!(bank.close().1, None);
    catch_up(east);
    assert_eq!(contents(east), contents(west));
}

#[test]
#[ignore = "runs in make test-full"]
fn a_server_with_keys_of_unknown_origin_is_not_overwritten() {
    let sites = Sites::following([1, 1]);
    let (east, other) = (&sites.east, Redis::start());
    east.admin.run(&format!("group add --gid 1 --addr {}", other.address()));
    eventually("it is fed", || crate::bed::info(&other, "master_link_status") == "up");
    let (mut other, source) = (other, Redis::start());
    source.client().run("SET precious 1");
    other.restart_with(Some(&source.snapshot()));
    eventually("it is reported", || has_problem(east, "StandbyServerUnfit"));
    assert_eq!(other.client().run("GET precious"), Value::bulk("1"));
    assert_eq!(crate::bed::info(&other, "role"), "master");
}

#[test]
#[ignore = "runs in make test-full"]
fn a_backlog_follows_the_servers_memory_and_is_restored_without_a_standby() {
    let sites = Sites::following([1, 1]);
    let backlog = |server: &Redis| {
        let reply = server.client().run("CONFIG GET repl-backlog-size");
        reply.items()[1].text().parse::<u64>().expect("it is a number") >> 20
    };
    let [small, large] = sites.west.servers.each_ref().map(|[master, _]| master);
    small.client().run("CONFIG SET maxmemory 240mb");
    eventually("it is lowered", || (backlog(small), backlog(large)) == (12, 64));
    sites.west.admin.run("standby remove --confirm");
    let own = backlog(&Redis::start());
    eventually("they are restored", || [small, large].map(backlog) == [own; 2]);
}

#[test]
#[ignore = "runs in make test-full"]
fn a_standby_keeps_the_keys_that_a_group_of_the_primary_has_lost() {
    let mut sites = Sites::following([1, 1]);
    let Sites { west, east, .. } = &mut sites;
    for n in 0..100 {
        client(west).run(&format!("SET key:{n} {n}"));
    }
    catch_up(east);
    let kept = contents(east);
    west.servers[0].iter_mut().for_each(Redis::kill);
    west.servers[0].iter_mut().for_each(Redis::restart);
    for bed in [&*east, &*west] {
        eventually("it says why", || status(bed).to_string().contains("loss acknowledge --gid 1"));
    }
    assert_eq!(contents(east), kept);
    assert!(!has_problem(east, "StandbyIncomplete"));
    west.admin.run("loss acknowledge --gid 1");
    catch_up(east);
    assert_eq!(contents(east), contents(west));
    assert!(contents(east).len() < 70);
}
