//! The losses and the acknowledged risks that a release has recorded.

use crate::fixture::{Fixture, for_scenario};
use crate::report::{self, assert_has_fields, list};

#[test]
fn losses_and_acknowledged_risks_are_listed_after_an_upgrade() {
    for_scenario("losses", |fixture| {
        let _programs = (fixture.start_servers(), fixture.start_member(), fixture.start_proxy());
        report::await_upgrade(fixture);
        assert_are_listed(fixture);
    });
}

#[test]
fn losses_and_acknowledged_risks_are_listed_in_a_restored_group() {
    for_scenario("losses", |fixture| {
        let _programs = (fixture.start_servers(), fixture.restore_member());
        assert_are_listed(fixture);
    });
}

fn assert_are_listed(fixture: &Fixture) {
    let then = fixture.json("expected/losses.json");
    let [loss] = list(&then["losses"]) else { panic!("not one loss: {then}") };
    // The acknowledged loss would come before it. Those of this test's restarts come after it.
    assert_has_fields(&fixture.ask("loss list")["losses"][0], loss);
    let check = fixture.admin().try_run("status --check");
    assert_eq!(check.code, Some(1), "{check:?}");
    assert!(check.out.contains(&format!("loss acknowledge --id {}", loss["id"])), "{check:?}");

    let risks = fixture.json("expected/risks.json");
    assert_eq!(list(&risks["acknowledged"]).len(), 2);
    assert_has_fields(&fixture.ask("risk list")["acknowledged"], &risks["acknowledged"]);
}
