//! Promotions and switchovers.

use super::{
    Bank, CLOSED, Sites, await_replicas, catch_up, client, contents, has_problem, leader, number,
    snapshots, status,
};
use crate::bed::{Bed, json, key_of};
use codis_testbed::{Redis, Value, eventually};
use std::time::Duration;

/// Loses a site's metadata group, and restores it from a file.
pub(super) fn restore(site: &mut Bed, file: &str) {
    site.group.members[0].kill();
    std::fs::remove_dir_all(site.group.members[0].data_dir()).expect("it is there");
    site.group.members[0].restart();
    site.proxies[0] = codis_testbed::Proxy::launch(&site.proxy_options().shards(1));
    site.admin.run(&format!("meta restore {file} --confirm"));
}

#[test]
fn a_forced_promotion_has_one_moment_and_the_former_primary_keeps_its_later_writes() {
    let sites = Sites::following([1, 1]);
    let Sites { west, east, .. } = &sites;
    let bank = Bank::open(west);
    catch_up(east);
    sites.cut(true);
    let before = snapshots(east.servers.iter().flatten());
    assert!(east.admin.refused("standby promote --force").contains("with the data of 20"));
    let moment =
        number(&json(&east.admin, "standby promote --force --confirm")["promoted_unix_ms"]);
    eventually("it takes writes", || client(east).run("SET new 1") == Value::ok());
    let promoted = Bank::transfers_at(east);
    await_replicas(east);
    assert_eq!(snapshots(east.servers.iter().flatten()), before);

    sites.cut(false);
    eventually("the former primary stops", || bank.thread.is_finished());
    let (times, error) = bank.close();
    assert!(error.is_some_and(|it| it == CLOSED || it.contains("READONLY")));
    let least = times.iter().filter(|(_, acknowledged)| *acknowledged < moment).count();
    let most = times.iter().filter(|(sent, _)| *sent <= moment).count();
    assert!((least..=most).contains(&promoted), "{promoted} is not in {least}..={most}");
    assert!(has_problem(west, "PrimaryDeposed"));
    // The last one may have run without a reply.
    assert!((times.len()..=times.len() + 1).contains(&Bank::transfers_at(west)));

    let said = west.admin.refused(&sites.follow_command(0));
    assert!(said.contains("discards all that this product has written after"), "{said}");
    let (_, wipe) = said.trim().split_once("add --wipe").expect("it names the servers");
    west.admin.run(&format!("{} --wipe {wipe}", sites.follow_command(0)));
    catch_up(west);
    assert_eq!(contents(west), contents(east));
}

#[test]
fn a_switchover_and_the_way_back_lose_no_write_and_need_no_snapshot() {
    let sites = Sites::following([1, 1]);
    let Sites { west, east, .. } = &sites;
    let all = || snapshots([west, east].into_iter().flat_map(|bed| bed.servers.iter().flatten()));
    let (before, mut transfers) = (all(), 0);
    assert!(west.admin.refused("standby switchover --confirm").contains("run at the standby"));
    for (from, to) in [(west, east), (east, west)] {
        // A master goes on deleting these by itself.
        for n in 0..100 {
            client(from).run(&format!("SET short:{n} 1 PX {}", 1000 + 15 * n));
        }
        let bank = Bank::open(from);
        catch_up(to);
        assert!(!to.admin.run("standby switchover --confirm").contains("s behind the primary"));
        eventually("the client is turned away", || bank.thread.is_finished());
        let (times, error) = bank.close();
        assert!(error.is_some_and(|it| it == CLOSED || it.contains("READONLY")));
        transfers += times.len();
        assert_eq!(client(to).run("INCR switchovers").error(), None);
        assert_eq!(Bank::transfers_at(to), transfers);
        await_replicas(to);
        eventually("the short keys expire", || client(to).run("KEYS short:*").items().is_empty());
        catch_up(from);
        assert_eq!(contents(from), contents(to));
    }
    assert_eq!(all(), before);
}

#[test]
#[ignore = "runs in make test-full"]
fn a_switchover_fences_a_proxy_of_the_primary_that_hangs() {
    let mut sites = Sites::following([1, 1]);
    sites.west.proxies.push(codis_testbed::Proxy::start(&sites.west.proxy_options().shards(1)));
    let Sites { west, east, .. } = &sites;
    west.admin.run("config set barrier_deadline=2s");
    let mut late = west.proxies[1].client();
    eventually("it serves", || late.run("SET a 1") == Value::ok());
    catch_up(east);
    west.proxies[1].process().freeze();
    late.send("SET a 2\r\n");
    catch_up(east);
    east.admin.run("standby switchover --confirm");
    west.proxies[1].process().thaw();
    assert!(late.try_read().ok().is_none_or(|reply| reply.error().is_some()));
    catch_up(west);
    assert_eq!(
        [west, east].map(|bed| client(bed).run("GET a")),
        [Value::bulk("1"), Value::bulk("1")]
    );
}

#[test]
#[ignore = "runs in make test-full"]
fn a_former_leader_completes_the_moment_from_its_journal_without_the_primary() {
    let mut sites = Sites::following([1, 3]);
    // These servers take nothing more, because their leader reads the same stream.
    for server in &sites.east.servers[1] {
        server.process().freeze();
    }
    // More than the sockets hold, so that the rest exists only in the journal.
    let large = vec![b'x'; 12 << 20];
    client(&sites.west).call(&[b"SET", key_of(998).as_bytes(), &large]);
    client(&sites.west).call(&["MSET", &key_of(1), "-5", &key_of(999), "5"]);
    let first = || sites.east.servers[0][0].client().call(&["GET", &key_of(1)]);
    eventually("the first group has the moment", || first() == Value::bulk("-5"));
    sites.cut(true);
    let east = &mut sites.east;
    let holder = leader(east);
    east.group.members[holder].kill();
    east.servers[1].iter().for_each(|server| server.process().thaw());
    eventually("the next leader lacks it", || has_problem(east, "StandbyIncomplete"));
    east.group.members[holder].restart();
    eventually("the former one leads", || leader(east) == holder);
    east.admin.run("standby promote --force --confirm");
    eventually("it takes writes", || client(east).run("SET new 1") == Value::ok());
    assert_eq!(Bank::transfers_at(east), 5);
}

#[test]
#[ignore = "runs in make test-full"]
fn a_standby_that_has_lost_a_group_is_promoted_only_on_request() {
    let mut sites = Sites::following([1, 1]);
    client(&sites.west).call(&["MSET", &key_of(1), "a", &key_of(999), "b"]);
    catch_up(&sites.east);
    sites.cut(true);
    let east = &mut sites.east;
    east.servers[1].iter_mut().for_each(Redis::kill);
    east.servers[1].iter_mut().for_each(Redis::restart);
    eventually("it is reported", || has_problem(east, "StandbyIncomplete"));
    assert!(client(east).call(&["GET", &key_of(999)]).error().is_some());
    assert!(east.admin.refused("standby promote --force --confirm").contains("--partial"));
    assert_eq!(status(east)["phase"], "PHASE_STANDBY");
    east.admin.run("standby promote --force --partial --confirm");
    eventually("it serves", || client(east).call(&["SET", &key_of(998), "c"]) == Value::ok());
    assert_eq!(contents(east).len(), 2);
}

#[test]
#[ignore = "runs in make test-full"]
fn a_partial_promotion_takes_the_server_with_data_and_not_an_empty_one() {
    let mut sites = Sites::following([1, 1]);
    client(&sites.west).call(&["MSET", &key_of(1), "a", &key_of(999), "b"]);
    catch_up(&sites.east);
    let Sites { west, east, .. } = &mut sites;
    let [reader, other] = &mut east.servers[1];
    let snapshot = other.snapshot();
    [&mut *reader, &mut *other].into_iter().for_each(Redis::kill);
    west.group.members[0].kill();
    east.group.members[0].kill();
    reader.restart();
    other.restart_with(Some(&snapshot));
    east.group.members[0].restart();
    east.admin.run("standby promote --force --partial --confirm");
    eventually("it serves", || client(east).call(&["SET", &key_of(998), "c"]) == Value::ok());
    assert_eq!(client(east).call(&["GET", &key_of(999)]), Value::bulk("b"));
}

#[test]
fn the_drill_of_the_manual_leaves_the_roles_as_they_were() {
    let sites = Sites::following([1, 1]);
    let Sites { west, east, .. } = &sites;
    let page = include_str!("../../../../docs/operating/standby.md");
    let commands =
        Vec::from_iter(page.lines().filter_map(|it| it.strip_prefix("    codis-admin --meta ")));
    assert_eq!(commands.len(), 4);
    for command in commands {
        let (site, line) = command.split_once(' ').expect("it names a site");
        let (bed, other) = if site == "\"$EAST\"" { (east, west) } else { (west, east) };
        if line.contains("switchover") {
            // The command waits for these only for a few seconds.
            await_replicas(other);
            catch_up(bed);
        }
        bed.admin.run(line);
    }
    assert_eq!(client(west).run("SET a 1"), Value::ok());
    catch_up(east);
    assert_eq!(client(east).run("GET a"), Value::bulk("1"));
}

#[test]
#[ignore = "runs in make test-full"]
fn a_standby_that_the_primary_cannot_call_does_not_follow_and_does_not_take_over() {
    let sites = Sites::start([1, 1]);
    let (east, way_back) = (&sites.east, &sites.relays[1][0]);
    way_back.set_refuse(true);
    assert!(east.admin.refused(&sites.follow_command(1)).contains("--advertise"));
    assert_eq!(status(&sites.west)["peer"], serde_json::Value::Null);
    way_back.set_refuse(false);
    east.admin.run(&sites.follow_command(1));
    catch_up(east);
    way_back.set_refuse(true);
    assert!(east.admin.refused("standby switchover --confirm").contains("--advertise"));
    assert_eq!(client(&sites.west).run("SET a 1"), Value::ok());
}

#[test]
#[ignore = "runs in make test-full"]
fn a_restored_metadata_group_has_the_role_that_its_servers_show() {
    let mut sites = Sites::following([1, 1]);
    let folder = tempfile::TempDir::new().expect("a temporary folder can be made");
    let file = folder.path().join("backup").display().to_string();
    sites.east.admin.run(&format!("meta backup {file}"));
    let Sites { west, east, .. } = &mut sites;
    client(west).run("SET a 1");
    catch_up(east);
    restore(east, &file);
    catch_up(east);
    assert_eq!(contents(east), contents(west));

    east.admin.run("standby switchover --confirm");
    assert_eq!(client(east).run("SET a 2"), Value::ok());
    await_replicas(east);
    restore(east, &file);
    assert_eq!(status(east)["phase"], "PHASE_PRIMARY");
    // Its replicas have joined their in-sync sets since the backup, which has raised the fences.
    east.admin.run("slots recover --empty --confirm");
    eventually("it serves", || east.proxies[0].admin("/healthz").status == 200);
    eventually("it takes writes", || client(east).run("INCR a") == Value::Integer(3));
    catch_up(west);
    assert_eq!(contents(east), contents(west));
}

#[test]
#[ignore = "runs in make test-full"]
fn a_promoted_master_that_needs_replicas_to_write_loses_the_label_of_a_copy() {
    let sites = Sites::following([1, 1]);
    let servers = || sites.east.servers.iter().flatten();
    let labels = || servers().map(|it| it.client().run("EXISTS __codis_wait__").integer());
    eventually("all have the label", || labels().all(|count| count == 1));
    servers().for_each(|it| drop(it.client().run("CONFIG SET min-replicas-to-write 1")));
    sites.cut(true);
    sites.east.admin.run("standby promote --force --confirm");
    await_replicas(&sites.east);
    codis_testbed::converges("none has it", || labels().all(|count| count == 0));
}

#[test]
#[ignore = "runs in make test-full"]
fn twenty_drills_of_a_promotion_never_stop_the_primary() {
    let sites = Sites::following([1, 1]);
    let Sites { west, east, .. } = &sites;
    // A greeting of the promoted site is then still on its way when that follows again.
    sites.relays.iter().flatten().for_each(|relay| relay.set_delay(Duration::from_millis(75)));
    let wipe = Vec::from_iter(east.servers.iter().flatten().map(Redis::address)).join(",");
    let bank = Bank::open(west);
    for _ in 0..20 {
        west.admin.run("standby remove --confirm");
        east.admin.run("standby promote --force --confirm");
        await_replicas(east);
        std::thread::sleep(Duration::from_millis(fastrand::u64(..1000)));
        east.admin.run(&format!("{} --wipe {wipe}", sites.follow_command(1)));
        catch_up(east);
    }
    let (times, error) = bank.close();
    assert_eq!(error, None);
    catch_up(east);
    assert_eq!(Bank::transfers_at(east), times.len());
}

#[test]
#[ignore = "runs in make test-full"]
fn a_former_primary_that_is_restored_from_before_its_switchover_follows_again() {
    let mut sites = Sites::following([1, 1]);
    let follow = sites.follow_command(0);
    let Sites { west, east, .. } = &mut sites;
    let folder = tempfile::TempDir::new().expect("a temporary folder can be made");
    let file = folder.path().join("backup").display().to_string();
    west.admin.run(&format!("meta backup {file}"));
    east.admin.run("standby switchover --confirm");
    assert_eq!(client(east).run("SET a 1"), Value::ok());
    catch_up(west);
    restore(west, &file);
    eventually("it knows that it is replaced", || has_problem(west, "PrimaryDeposed"));
    let wipe = Vec::from_iter(west.servers.iter().flatten().map(Redis::address)).join(",");
    west.admin.run(&format!("{follow} --wipe {wipe}"));
    catch_up(west);
    assert_eq!(contents(west), contents(east));
}
