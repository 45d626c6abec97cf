//! The backups of the data that a release has made.

use crate::fixture::{self, Fixture, for_scenario};
use crate::keys;
use codis_testbed::{Value, converges};
use serde_json::Value as Json;

/// Parts of the commands that a restore prints for the backups of release 0.5 and later.
const RULE_AND_USERS: [&str; 3] = [
    "placement add --db 3 --tag 'third' --whole",
    "user set shop reset on '~key:*' '%R~hash:*' '&news:*' '+@all' '-@dangerous' -strlen",
    "user limit shop --requests-per-second 1000 --mb-per-second 20 --connections 200",
];

#[test]
fn the_backups_of_a_release_are_restored_and_its_continuous_one_goes_on() {
    for_scenario("backups", restore_and_continue);
}

fn restore_and_continue(fixture: &Fixture) {
    let admin = fixture.admin();
    let from = |store: &str| format!("--from file://{}", fixture.path(store).display());
    // Each series with the end of its last range.
    let series = || -> Vec<(Json, Json)> {
        let list = admin.run(&format!("--json backup list {}", from("continuous")));
        let list: Json = serde_json::from_str(&list).expect("JSON");
        let last = |it: &Json| crate::report::list(&it["ranges"]).last().map(|it| it["to"].clone());
        let all = crate::report::list(&list["backups"]).iter();
        all.filter_map(|it| Some((it["name"].clone(), last(it)?))).collect()
    };
    let [(name, end)] = &series()[..] else { panic!("not one series: {:?}", series()) };
    let _programs = (fixture.start_servers(), fixture.start_member(), fixture.start_proxy());
    converges("the backup goes on", || series().last().is_some_and(|it| it.1 != *end));
    assert_eq!(series()[0].0, *name);
    admin.run("backup schedule --off");

    let mut client = fixture.proxy_client();
    let mut restore = |store: &str, at: &str| {
        admin.run(&format!("backup verify {}", from(store)));
        assert_eq!(client.run("FLUSHALL"), Value::ok());
        // The first restore meets the product's own library, which is no conflict.
        if store != "scheduled" {
            assert_eq!(client.run("FUNCTION FLUSH"), Value::ok());
        }
        let proxy = fixture.address(fixture::PROXY);
        let plan = admin.run(&format!(
            "backup restore {} {at} --to redis://:fixture@{proxy} --confirm",
            from(store)
        ));
        assert!(!plan.contains("compatibility="), "it advises a removed setting: {plan}");
        if fixture.has("expected/users.json") {
            for command in RULE_AND_USERS {
                assert!(plan.contains(command), "{store} lacks `{command}`: {plan}");
            }
        }
        ["key:1", "key:5"].map(|key| client.call(&["GET", key]))
    };
    let before = format!("--at \"{}\"", fixture.read("expected/moment-before-writes").trim());
    for (store, at) in [("scheduled", ""), ("continuous", &*before)] {
        assert_eq!(restore(store, at), ["changed", "value:5"].map(Value::bulk), "{store}");
    }
    for (store, at) in [("single", ""), ("continuous", &*format!("--at {end}"))] {
        restore(store, at);
        keys::assert_all_are_served(fixture);
    }
}
