//! A link that is slow or breaks costs the primary's servers nothing.

use super::{Sites, catch_up, client, contents, number, snapshots, status};
use crate::bed::{Bed, expect_failovers, info, json, key_of, meta};
use codis_testbed::{MemberOptions, Redis, Value, eventually};

/// Writes values that cannot be compressed to the first group, 100 KB each.
fn write(bed: &Bed, count: usize) {
    let (mut client, tag) = (client(bed), key_of(1));
    for n in 0..count {
        let (key, mut value) = (format!("{{{tag}}}{n}"), vec![0; 100_000]);
        fastrand::fill(&mut value);
        assert_eq!(client.call(&[b"SET", key.as_bytes(), &value]), Value::ok());
    }
}

/// Leaves the servers backlogs of at most 4 MB.
fn shrink_backlogs(bed: &Bed) {
    for server in bed.servers.iter().flatten() {
        server.client().run("CONFIG SET maxmemory 80mb repl-backlog-size 16384");
    }
}

fn forks(bed: &Bed) -> u64 {
    snapshots(bed.servers.iter().flatten())
}

#[test]
#[ignore = "runs in make test-full"]
fn a_copy_goes_on_where_the_link_has_broken_and_holds_no_server() {
    let sites = Sites::start([1, 1]);
    let (Sites { west, east, .. }, relay) = (&sites, &sites.relays[0][0]);
    write(west, 300);
    let before = forks(west);
    relay.cut_after_reply_bytes(4_000_000);
    east.admin.run(&sites.follow_command(1));
    eventually("the copy has begun", || number(&status(west)["spooled_bytes"]) > 0);
    relay.set_refuse(true);
    let is_idle = |server: &Redis| info(server, "rdb_bgsave_in_progress") == "0";
    eventually("no server waits for the link", || west.servers.iter().flatten().all(is_idle));
    relay.set_refuse(false);
    catch_up(east);
    assert_eq!(contents(east), contents(west));
    assert_eq!(forks(west), before + 2);
    eventually("the spool is empty", || number(&status(west)["spooled_bytes"]) == 0);
}

#[test]
#[ignore = "runs in make test-full"]
fn the_spool_bridges_an_outage_with_a_failover_that_no_backlog_could() {
    let mut sites = Sites::following([1, 1]);
    sites.cut(true);
    let Sites { west, .. } = &mut sites;
    expect_failovers(&west.admin);
    write(west, 100);
    eventually("it is spooled", || number(&status(west)["spooled_bytes"]) > 7_000_000);
    west.admin.run(&format!("group promote --gid 1 --addr {}", west.servers[0][1].address()));
    let has_follower = || info(&west.servers[0][1], "connected_slaves") == "2";
    eventually("the new master is read", has_follower);
    shrink_backlogs(west);
    write(west, 100);
    let before = forks(west);
    sites.cut(false);
    catch_up(&sites.east);
    assert_eq!(contents(&sites.east), contents(&sites.west));
    assert_eq!(forks(&sites.west), before);
}

#[test]
#[ignore = "runs in make test-full"]
fn a_spool_that_is_too_small_stays_in_its_bound_and_the_standby_copies_again() {
    let small = MemberOptions::alone(&meta()).set("standby_spool_size = \"4mb\"");
    let sites = Sites::of([vec![small], MemberOptions::founders(&meta(), 1)]);
    let Sites { west, east, .. } = &sites;
    east.admin.run(&sites.follow_command(1));
    catch_up(east);
    shrink_backlogs(west);
    sites.cut(true);
    for _ in 0..3 {
        write(west, 200);
        assert!(number(&status(west)["spooled_bytes"]) < 5 << 20);
    }
    eventually("it is given up", || number(&status(west)["spooled_bytes"]) == 0);
    sites.cut(false);
    catch_up(east);
    assert_eq!(contents(east), contents(west));
}

#[test]
#[ignore = "runs in make test-full"]
fn a_backup_shares_the_standbys_stream_and_has_no_gap_when_that_ends() {
    let sites = Sites::following([1, 1]);
    let (west, store) = (&sites.west, tempfile::tempdir().expect("a folder can be made"));
    west.admin.run(&format!("backup schedule --to file://{} --continuous", store.path().display()));
    let is_stored =
        |after_ms| number(&json(&west.admin, "backup status")["newest_unix_ms"]) > after_ms;
    eventually("the backup runs", || is_stored(0));
    let has_one_follower = || west.servers.iter().all(|it| info(&it[0], "connected_slaves") == "2");
    eventually("each stream is read once", has_one_follower);
    let (before, bank) = (forks(west), super::Bank::open(west));
    write(west, 50);
    west.admin.run("standby remove --confirm");
    write(west, 50);
    assert_eq!(bank.close().1, None);
    let now = super::unix_ms();
    eventually("the backup goes on", || is_stored(now));
    assert_eq!(forks(west), before);
    assert!(has_one_follower());
}
