//! The users that a release has stored. `scenario_users` in the fixtures' script has their rules.

use crate::fixture::{self, Fixture, for_scenario};
use crate::report::{self, Report, assert_has_fields, list};
use codis_testbed::{Client, Value, eventually};
use std::time::{Duration, Instant};

/// Each of these requests depends on another rule of the user `shop`.
const ALLOWED: [&str; 4] = ["GET key:1", "HGET hash:1 a", "LLEN list:1", "PUBLISH news:1 a"];
const FORBIDDEN: [&str; 6] = [
    "STRLEN key:1",
    "KEYS *",
    "GET expiring:1",
    "HSET hash:1 a 1",
    "LINDEX list:1 0",
    "PUBLISH other a",
];

#[test]
fn users_keep_their_passwords_rules_and_limits_after_an_upgrade() {
    for_scenario("users", |fixture| {
        // The users must come from the member.
        std::fs::remove_file(fixture.path("proxy/topology")).expect("the proxy has a copy");
        let _programs = (fixture.start_servers(), fixture.start_member(), fixture.start_proxy());
        report::await_upgrade(fixture);
        Report::once_settled(fixture, &[]);
        assert_all_are_kept(fixture);
        assert_limits_apply(fixture);
    });
}

#[test]
fn a_restored_group_has_the_users_of_the_backup_with_the_passwords_of_the_proxy() {
    for_scenario("users", |fixture| {
        let _programs = (fixture.start_servers(), fixture.restore_member(), fixture.start_proxy());
        eventually("the group takes the proxy's passwords", || {
            list(&fixture.ask("user list")["users"]).iter().any(|user| user["passwords"] == 2)
        });
        Report::once_settled(fixture, &[]);
        assert_all_are_kept(fixture);
    });
}

#[test]
fn a_proxy_without_its_group_has_the_users_that_a_release_persisted() {
    for_scenario("users", |fixture| {
        // Restarted servers would not be used without a leader.
        let _proxy = fixture.start_proxy();
        assert_passwords_and_rules_apply(fixture);
        assert_limits_apply(fixture);
    });
}

/// Checks that the group lists the users as the release did, and that the proxy serves them.
pub fn assert_all_are_kept(fixture: &Fixture) {
    let (then, now) = (fixture.json("expected/users.json"), fixture.ask("user list"));
    assert_eq!(list(&now["users"]).len(), list(&then["users"]).len(), "{now}");
    for (now, then) in list(&now["users"]).iter().zip(list(&then["users"])) {
        for field in ["name", "rules", "passwords", "limits"] {
            assert_has_fields(&now[field], &then[field]);
        }
    }
    assert_passwords_and_rules_apply(fixture);
    let (mut shop, mut reference) = (log_in(fixture, "shop", "first"), fixture.reference_client());
    for line in ALLOWED {
        assert_eq!(shop.run(line), reference.run(line), "{line}");
    }
}

fn assert_passwords_and_rules_apply(fixture: &Fixture) {
    for line in ["AUTH shop revoked", "AUTH disabled first", "AUTH removed first"] {
        assert_refused(&mut connect(fixture), line, "WRONGPASS");
    }
    for password in ["first", "second"] {
        let mut shop = log_in(fixture, "shop", password);
        for line in FORBIDDEN {
            assert_refused(&mut shop, line, "NOPERM");
        }
    }
    let mut operator = fixture.proxy_client();
    for line in ALLOWED {
        assert_eq!(operator.run(&format!("ACL DRYRUN shop {line}")), Value::ok(), "{line}");
    }
}

fn assert_limits_apply(fixture: &Fixture) {
    let _only = log_in(fixture, "single", "any");
    assert_refused(&mut connect(fixture), "AUTH single any", "ERR max number of clients");

    // The limit is 20 requests per second, and as many may pass in a burst.
    let (mut slow, began) = (log_in(fixture, "slow", "any"), Instant::now());
    for _ in 0..40 {
        assert_eq!(slow.run("PING").text(), "PONG");
    }
    assert!(began.elapsed() > Duration::from_millis(500), "the requests were not held back");
}

fn connect(fixture: &Fixture) -> Client {
    Client::connect(fixture.address(fixture::PROXY))
}

fn log_in(fixture: &Fixture, user: &str, password: &str) -> Client {
    let mut client = connect(fixture);
    assert_eq!(client.call(&["AUTH", user, password]), Value::ok(), "{user}");
    client
}

fn assert_refused(client: &mut Client, line: &str, error: &str) {
    let reply = client.run(line);
    assert!(reply.error().is_some_and(|text| text.starts_with(error)), "{line}: {reply:?}");
}
