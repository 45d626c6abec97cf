//! Opens what released commits have stored, with today's programs.
//!
//! `scripts/fixtures.sh` made the archives in `fixtures`, and says what they contain. They are
//! never made again: a failure here means that an upgrade would lose something.
//! `CODIS_FIXTURE=cae2d55/move` runs only the fixtures whose names contain this text.
#![allow(
    unreachable_pub,
    reason = "a test program exports nothing; pub marks what its modules share"
)]

mod backups;
mod fixture;
mod keys;
mod losses;
mod programs;
mod report;
mod settings;
mod standby;
mod users;

use codis_service::release::VERSION;
use codis_testbed::{Client, Process, Value, converges, eventually, http_get};
use fixture::{Fixture, for_each_fixture};
use report::Report;
use serde_json::Value as Json;

#[test]
fn a_member_continues_with_the_data_dir_of_a_release() {
    for_each_fixture("/move.", |fixture| {
        let _servers = fixture.start_servers();
        let _member = fixture.start_member();
        let (then, now) = (Report::of_release(fixture), Report::of_today(fixture));
        now.assert_continues(&then);
        assert_eq!(now.proxies(), then.proxies());
        let epochs = now.epoch().checked_sub(then.epoch()).expect("the epoch does not go back");
        assert!(then.is_busy() || epochs <= then.epochs_of_restart(), "{epochs} new epochs");

        let (_proxy, end) = complete(fixture, &[]);
        assert_eq!(end.proxies(), then.proxies());
        let status = fixture.admin().run("status");
        let upgraded =
            status.lines().filter(|line| line.starts_with('│') && line.contains(VERSION));
        assert_eq!(upgraded.count(), 2, "the member and the proxy show their commit: {status}");
        assert_eq!(end.owners(), then.owners_after_moves());
        assert_eq!(end.masters(), then.masters_after_promotions());
        assert_eq!(end.rules(), then.rules_after_change());
        for replica in end.replicas() {
            eventually(&format!("{replica} follows its master"), || {
                info(&mut fixture::connect(&replica), "master_link_status") == "up"
            });
        }
        if fixture.has("import.state") {
            resume_import(fixture);
        }
        report::await_upgrade(fixture);
        keys::assert_all_are_served(fixture);
    });
}

#[test]
fn a_new_group_restores_the_backup_of_a_release() {
    for_each_fixture("/killed.", |fixture| {
        let _servers = fixture.start_servers();
        let _member = fixture.restore_member();
        let (then, now) = (Report::of_release(fixture), Report::of_today(fixture));
        now.assert_continues(&then);
        assert!(now.epoch() > then.epoch(), "proxies would refuse the epoch {}", now.epoch());

        // A restored group gives up promotions and syncs. It does not know that keys at the target
        // of a move are only copies, so such a move waits for the operator, who cancels it here.
        let cancel = ["slots cancel --beg 0 --end 1023", "placement cancel"];
        let (_proxy, end) = complete(fixture, if then.is_migrating() { &[] } else { &cancel });
        end.assert_is_before_or_after_operations(&then);
        if then.is_migrating() {
            assert_eq!(end.owners(), then.owners_after_moves());
        }
        assert_eq!(end.masters(), then.masters());
        report::await_upgrade(fixture);
        keys::assert_all_are_served(fixture);
    });
}

#[test]
fn a_proxy_without_its_group_uses_the_topology_that_a_release_persisted() {
    for_each_fixture("/move", |fixture| {
        let _proxy = fixture.start_proxy();
        let epoch = info(&mut fixture.proxy_client(), "topology_epoch");
        assert_eq!(epoch, fixture.read("expected/proxy-epoch"));

        let page = http_get(&fixture.address(fixture::PROXY_ADMIN), "/proxy/slots");
        let now: Vec<Json> = serde_json::from_str(&page.body).expect("a list of slots");
        let then = fixture.json("expected/proxy-slots.json");
        assert_eq!(now.len(), report::list(&then).len());
        for (now, then) in now.iter().zip(report::list(&then)) {
            if then.get("migrate_from").is_some() {
                // Either group may have a key of this slot, so no request may pass.
                assert_eq!(now["locked"], true, "{now}");
                continue;
            }
            for field in ["backend_addr", "backend_addr_group_id", "replica_groups", "locked"] {
                assert_eq!(now[field], then[field], "{field} of {now}");
            }
        }
    });
}

/// Starts the proxy, and waits until nothing is under way and no leftover keys remain.
fn complete(fixture: &Fixture, meanwhile: &[&str]) -> (Process, Report) {
    // The fixtures have slow settings, so that the release could be stopped halfway. Their long
    // `barrier_deadline` stays, or a busy machine would abort their promotions.
    let defaults = "config set migration_interval= migration_async_numkeys=";
    fixture.admin().run(defaults);
    let proxy = fixture.start_proxy();
    (proxy, Report::once_settled(fixture, meanwhile))
}

/// Continues the import, which must not need another snapshot of its source.
fn resume_import(fixture: &Fixture) {
    let mut source = fixture::connect(&fixture.address(fixture::IMPORT_SOURCE));
    for client in [&mut source, &mut fixture.reference_client()] {
        assert_eq!(client.run("SET imported:today 1"), Value::ok());
    }
    let _import = fixture.resume_import();
    let mut proxy = fixture.proxy_client();
    converges("the import copies a new key", || !proxy.run("GET imported:today").is_null());
    assert_eq!(info(&mut source, "sync_full"), "0");
}

/// A field of INFO; empty if there is none.
fn info(client: &mut Client, field: &str) -> String {
    let text = client.run("INFO").text();
    let value = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    value.unwrap_or_default().to_owned()
}
