//! Restarts of servers and whole sites.

use super::{Sites, catch_up, client, contents, has_problem, status};
use crate::bed::{Bed, key_of};
use codis_testbed::{Redis, Value, eventually};

fn write_all(site: &Bed, value: &str) {
    let pairs = String::from_iter((0..100).map(|number| format!(" key:{number} {value}")));
    eventually("it takes writes", || client(site).run(&format!("MSET{pairs}")) == Value::ok());
}

/// Crashes all servers of a site, and starts them from these files.
fn restart_from(site: &mut Bed, files: &[Vec<u8>]) {
    site.servers.iter().flatten().for_each(|server| server.process().freeze());
    site.servers.iter_mut().flatten().for_each(Redis::kill);
    for (server, file) in site.servers.iter_mut().flatten().zip(files) {
        server.restart_with(Some(file));
    }
}

fn snapshots_of(site: &Bed) -> Vec<Vec<u8>> {
    site.servers.iter().flatten().map(Redis::snapshot).collect()
}

#[test]
#[ignore = "runs in make test-full"]
fn a_primary_that_returns_with_old_snapshots_leaves_the_standby_its_writes() {
    let mut sites = Sites::following([1, 1]);
    let Sites { west, east, .. } = &mut sites;
    write_all(west, "old");
    let files = snapshots_of(west);
    // Each moment takes a second, so this is more than a failover may lose.
    (0..4).for_each(|_| catch_up(east));
    write_all(west, "new");
    catch_up(east);
    let kept = contents(east);
    restart_from(west, &files);
    eventually("it says why", || status(east).to_string().contains("loss acknowledge"));
    assert_eq!(contents(east), kept);
    assert!(east.admin.refused("standby switchover --confirm").contains("standby"));
    east.admin.run("standby promote --force --confirm");
    eventually("it serves", || client(east).run("GET key:7") == Value::bulk("new"));
}

#[test]
#[ignore = "runs in make test-full"]
fn draining_a_group_that_has_lost_its_keys_does_not_take_them_from_the_standby() {
    let mut sites = Sites::following([1, 1]);
    let Sites { west, east, .. } = &mut sites;
    write_all(west, "old");
    catch_up(east);
    let kept = contents(east);
    west.servers[0].iter_mut().for_each(Redis::kill);
    west.servers[0].iter_mut().for_each(Redis::restart);
    eventually("the loss is listed", || !west.state().losses.is_empty());
    super::await_replicas(west);
    west.admin.run("slots migrate --beg 0 --end 511 --gid 2 --wait --confirm");
    eventually("it stays behind", || super::number(&status(east)["lag_ms"]) > 8000);
    assert_eq!(contents(east), kept);
    west.admin.run("loss acknowledge --gid 1");
    catch_up(east);
    assert_eq!(contents(east), contents(west));
}

#[test]
#[ignore = "runs in make test-full"]
fn a_loss_that_is_acknowledged_while_the_link_is_cut_returns_to_hold_the_standby() {
    let (mut sites, kept) = cut_off();
    let west = &mut sites.west;
    lose_group(west, 0);
    write_all(west, "new");
    west.admin.run("loss acknowledge --all");
    assert!(west.admin.run("loss list").contains("no loss is listed"));
    west.group.members[0].kill();
    west.group.members[0].restart();
    sites.cut(false);
    let is_named = || sites.west.admin.run("status").contains("may have the only copy of these");
    eventually("the primary says why", is_named);
    assert_held_until_acknowledged(&sites, &kept);
}

/// Checks that the standby keeps its keys, until the operator follows its advice.
fn assert_held_until_acknowledged(sites: &Sites, kept: &[(String, Value)]) {
    let Sites { west, east, .. } = sites;
    eventually("it says why", || status(east).to_string().contains("loss acknowledge"));
    assert_eq!(contents(east), kept);
    let said = status(east).to_string();
    let advice = said.split('`').find_map(|text| text.strip_prefix("codis-admin loss "));
    west.admin.run(&format!("loss {}", advice.expect("it names a command")));
    catch_up(east);
    assert_eq!(contents(east), contents(west));
}

/// A pair with some keys, whose link is cut. Returns the keys too.
fn cut_off() -> (Sites, Vec<(String, Value)>) {
    let sites = Sites::following([1, 1]);
    write_all(&sites.west, "old");
    catch_up(&sites.east);
    sites.cut(true);
    let kept = contents(&sites.east);
    (sites, kept)
}

fn lose_group(site: &mut Bed, place: usize) {
    site.servers[place].iter_mut().for_each(Redis::kill);
    site.servers[place].iter_mut().for_each(Redis::restart);
    eventually("the loss is listed", || !site.state().losses.is_empty());
}

#[test]
#[ignore = "runs in make test-full"]
fn following_again_does_not_discard_the_writes_of_a_forgotten_loss() {
    let (mut sites, kept) = cut_off();
    lose_group(&mut sites.west, 0);
    write_all(&sites.west, "new");
    sites.west.admin.run("loss acknowledge --all");
    sites.west.admin.run("standby remove --confirm");
    sites.cut(false);
    sites.east.admin.run(&sites.follow_command(1));
    assert_held_until_acknowledged(&sites, &kept);
}

#[test]
#[ignore = "runs in make test-full"]
fn a_restore_of_the_metadata_does_not_release_the_standby() {
    let (mut sites, kept) = cut_off();
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("meta.backup").display().to_string();
    sites.west.admin.run(&format!("meta backup {file}"));
    lose_group(&mut sites.west, 0);
    super::roles::restore(&mut sites.west, &file);
    write_all(&sites.west, "new");
    sites.cut(false);
    assert_held_until_acknowledged(&sites, &kept);
}

#[test]
#[ignore = "runs in make test-full"]
fn a_group_that_the_standby_has_never_seen_cannot_lose_its_keys_for_it() {
    let (sites, kept) = cut_off();
    let (west, mut new) = (&sites.west, Redis::start());
    west.admin.run("group create --gid 3");
    west.admin.run(&format!("group add --gid 3 --addr {}", new.address()));
    west.admin.run("slots migrate --beg 0 --end 255 --gid 3 --wait --confirm");
    eventually("the move is over", || west.state().slots[0].leftovers_at.is_empty());
    new.kill();
    new.restart();
    eventually("the loss is listed", || !west.state().losses.is_empty());
    west.admin.run("slots migrate --beg 0 --end 255 --gid 1 --wait --confirm");
    sites.cut(false);
    assert_held_until_acknowledged(&sites, &kept);
}

#[test]
#[ignore = "runs in make test-full"]
fn a_loss_of_writes_that_the_standby_never_had_does_not_stop_it() {
    let mut sites = Sites::following([1, 1]);
    write_all(&sites.west, "old");
    catch_up(&sites.east);
    sites.cut(true);
    let west = &mut sites.west;
    let tick = |site: &Bed| site.servers[0][0].client().run("GET __codis_tick__");
    let await_tick = |site: &Bed| {
        let before = tick(site);
        eventually("the leader ticks", || tick(site) != before);
    };
    await_tick(west);
    // A replica's own snapshot could have a later tick, and its master would then be kept.
    let files = Vec::from_iter(west.servers.iter().flat_map(|[it, _]| vec![it.snapshot(); 2]));
    (0..4).for_each(|_| await_tick(west));
    restart_from(west, &files);
    write_all(west, "new");
    assert!(west.state().losses.iter().any(codis_state::losses::is_certain));
    west.admin.run("loss acknowledge --all");
    super::await_replicas(west);
    west.admin.run("slots migrate --beg 512 --end 600 --gid 1 --wait --confirm");
    sites.cut(false);
    catch_up(&sites.east);
    assert_eq!(contents(&sites.east), contents(&sites.west));
}

#[test]
#[ignore = "runs in make test-full"]
fn a_standby_goes_on_after_a_clean_restart_of_both_sites() {
    let mut sites = Sites::following([1, 1]);
    let Sites { west, east, .. } = &mut sites;
    write_all(west, "old");
    catch_up(east);
    [&mut *west, &mut *east].into_iter().for_each(|site| site.group.members[0].kill());
    for site in [&mut *west, &mut *east] {
        let files = snapshots_of(site);
        restart_from(site, &files);
    }
    [&mut *west, &mut *east].into_iter().for_each(|site| site.group.members[0].restart());
    write_all(west, "new");
    catch_up(east);
    assert_eq!(contents(east), contents(west));
}

#[test]
#[ignore = "runs in make test-full"]
fn a_server_that_restarts_from_the_file_of_its_sync_follows_again() {
    let mut sites = Sites::start([1, 1]);
    write_all(&sites.west, "old");
    for server in sites.east.servers.iter().flatten() {
        // The server then keeps that file.
        server.client().call(&["CONFIG", "SET", "save", "3600 1"]);
    }
    sites.east.admin.run(&sites.follow_command(1));
    let Sites { west, east, .. } = &mut sites;
    catch_up(east);
    for server in &mut east.servers[0] {
        eventually("it has loaded", || crate::bed::info(server, "master_link_status") == "up");
        let folder = server.client().run("CONFIG GET dir").items()[1].text();
        let file = std::fs::read(format!("{folder}/dump.rdb")).expect("it has the file");
        server.restart_with(Some(&file));
        eventually("it follows", || crate::bed::info(server, "role") == "slave");
    }
    write_all(west, "new");
    catch_up(east);
    assert_eq!(contents(east), contents(west));
}

#[test]
#[ignore = "runs in make test-full"]
fn servers_that_miss_a_switchover_follow_again_at_both_sites() {
    let mut sites = Sites::following([1, 1]);
    let Sites { west, east, .. } = &mut sites;
    client(west).call(&["MSET", &key_of(1), "a", &key_of(999), "b"]);
    catch_up(east);
    let saved = west.servers[0][1].snapshot();
    west.servers[0][1].kill();
    east.servers[0][1].kill();
    east.servers[1][1].process().freeze();

    west.admin.run("group write-acks --gid 2 --replicas 1");
    eventually("it could confirm no write", || has_problem(east, "StandbyLacksReplicas"));
    assert!(east.admin.refused("standby switchover --confirm").contains("confirm no write"));
    west.admin.run("group write-acks --gid 2 --default");
    catch_up(east);
    east.admin.run("standby switchover --confirm");
    west.servers[0][1].restart_with(Some(&saved));
    east.servers[0][1].restart();
    east.servers[1][1].process().thaw();
    client(east).call(&["MSET", &key_of(1), "c", &key_of(999), "d"]);
    super::await_replicas(east);
    let has_it = || west.servers[0][1].client().call(&["GET", &key_of(1)]) == Value::bulk("c");
    eventually("the former replica follows", has_it);
}
