//! Both sites of a standby that a release has set up.
//!
//! Only the journal has all of the standby's data. The servers of group 1 start empty, and that of
//! group 2 starts with an early dump.

use crate::fixture::{Fixture, for_scenario};
use crate::report::{self, Report};
use crate::{keys, users};
use codis_testbed::{Process, Value, converges, eventually};

#[test]
fn a_standby_takes_over_from_a_lost_primary_with_the_journal_of_a_release() {
    for_scenario("standby", |primary| {
        // The reference is one of these servers. Without their member, the standby gets nothing.
        let _servers = primary.start_servers();
        let standby = primary.take_standby();
        let _standby = start_standby(&standby);
        let (then, now) = (Report::of_release(&standby), Report::of_today(&standby));
        assert_eq!((now.owners(), now.rules()), (then.owners(), then.rules()));

        standby.admin().run("standby promote --force --confirm");
        write(&standby, "promoted");
        keys::assert_all_are_served(&standby);
        users::assert_all_are_kept(&standby);
    });
}

#[test]
fn the_standby_of_a_release_follows_its_primary_and_switches_over() {
    for_scenario("standby", |primary| {
        let _servers = primary.start_servers();
        let standby = primary.take_standby();
        let _standby = start_standby(&standby);
        let _primary = (primary.start_member(), primary.start_proxy());
        for site in [primary, &standby] {
            report::await_upgrade(site);
        }

        write(primary, "before");
        converges("the standby gets a new write", || {
            // The restart of each master counts as a loss, which holds the standby back.
            primary.admin().run("loss acknowledge --all");
            has_value(&standby, "before")
        });
        // It is refused until the standby is up to date.
        eventually("the sites switch over", || {
            standby.admin().try_run("standby switchover --confirm").code == Some(0)
        });
        write(&standby, "after");
        keys::assert_all_are_served(&standby);
        converges("the former primary follows", || has_value(primary, "after"));
    });
}

/// Starts the site, and waits until its servers have the journal's data.
fn start_standby(standby: &Fixture) -> Vec<Process> {
    // The member comes first, because it is the master of the servers.
    let mut programs = vec![standby.start_member()];
    programs.extend(standby.start_servers());
    programs.push(standby.start_proxy());
    let (mut client, keys) = (standby.proxy_client(), standby.reference_client().run("DBSIZE"));
    converges("the standby serves the journal's keys", || client.run("DBSIZE") == keys);
    let reply = client.run("SET today refused");
    assert!(reply.error().is_some_and(|text| text.starts_with("READONLY")), "{reply:?}");
    programs
}

/// Sets a key at the reference, and at the site as soon as it takes writes.
fn write(site: &Fixture, value: &str) {
    let request = ["SET", "today", value];
    assert_eq!(site.reference_client().call(&request), Value::ok());
    eventually("the site takes writes", || site.proxy_client().call(&request) == Value::ok());
}

fn has_value(site: &Fixture, value: &str) -> bool {
    site.proxy_client().run("GET today") == Value::bulk(value)
}
