//! Keys that placement rules put into other slots than their own.

use super::cross_slot::remembered;
use super::settle::groups;
use super::waits::ON_B;
use super::*;
use crate::topology::GroupIndex;
use codis_proto::meta::v1::PlacementRule;
use codis_state::placement::Placement;

/// In place of a pattern: the whole database.
const WHOLE: &str = "whole database";

/// Key k is on b:1 and all others on a:1, except those that the rules place with k.
fn placed(rules: &[(Option<u32>, &str)]) -> Rig {
    placed_with(rules, ON_B)
}

/// The same, with this state for the slot of k.
fn placed_with(rules: &[(Option<u32>, &str)], state: SlotState) -> Rig {
    let mut rig = Rig::new(settings());
    let rule = |(database, keys): &(Option<u32>, &str)| PlacementRule {
        database: *database,
        keys: keys.replace(WHOLE, ""),
        tag: "k".into(),
        whole: *keys == WHOLE,
    };
    let rules: Vec<PlacementRule> = rules.iter().map(rule).collect();
    let mut topology = groups(2, &["a:1", "b:1"], &[("k", state)]);
    topology.placement = Arc::new(Placement::of(&rules).expect("good rules"));
    rig.epoch = 2;
    rig.engine.on_topology(&Arc::new(topology));
    rig.serve();
    rig
}

#[test]
fn commands_of_modules_that_need_all_keys_run_only_in_a_whole_database() {
    for (name, flag) in [("ts.mrange", "readonly"), ("ft.create", "write"), ("some.put", "write")] {
        for (database, is_served) in [(0, true), (1, false)] {
            let mut rig = placed(&[(Some(database), WHOLE)]);
            let (a, b) = (rig.backend("a:1", 0), rig.backend("b:1", 0));
            let line = format!("{name} {{x}}");
            rig.runs(&[&line]);
            let told = format!(
                "*1\r\n*6\r\n+{name}\r\n:-2\r\n*2\r\n+{flag}\r\n+module\r\n:0\r\n:0\r\n:0\r\n"
            );
            for server in [a, b] {
                assert_eq!(rig.lines(server), [format!("COMMAND INFO {name}")]);
                rig.says(server, &told);
            }
            rig.turn();
            assert_eq!((rig.lines(a).len(), rig.lines(b) == [line]), (0, is_served), "{name}");
            assert_eq!(rig.replies().ends_with("placement add --db 0 --whole\r\n"), !is_served);
        }
    }
}

#[test]
fn requests_follow_placement_rules_also_through_shortcuts() {
    let mut rig = placed(&[(None, "job:*")]);
    let (a, b) = (rig.backend("a:1", 0), rig.backend("b:1", 0));
    for _ in 0..2 {
        rig.runs(&["GET job:1", "GET other", "GET {other}job:1", "MGET job:1 job:2 other"]);
        assert_eq!(rig.lines(b), ["GET job:1", "MGET job:1 job:2"]);
        assert_eq!(rig.lines(a), ["GET other", "GET {other}job:1", "MGET other"]);
        rig.answer();
    }
    rig.runs(&["EVAL x 2 job:1 k", "MULTI", "SET job:1 1", "SET job:2 2", "EXEC"]);
    assert_eq!(
        rig.lines(b)[..],
        ["EVAL x 2 job:1 k", "MULTI", "SET job:1 1", "SET job:2 2", "EXEC"]
    );
}

#[test]
fn reserved_keys_stay_out_of_reach_whatever_rules_say() {
    let mut rig = placed(&[(Some(0), "")]);
    rig.runs(&["GET any", "GET __codis_fence__", "MGET any __codis_fence__", "DEL __codis_tick__"]);
    let b = rig.backend("b:1", 0);
    assert_eq!(rig.lines(b), ["GET any"]);
}

#[test]
fn a_key_does_not_go_to_a_database_that_is_on_another_server() {
    let mut rig = placed(&[(Some(1), "")]);
    rig.runs(&["MOVE x 1", "MOVE x 2", "MOVE k 1"]);
    let error = rig.replies();
    assert!(error.starts_with("-CROSSSLOT "), "{error}");
    assert!(error.contains(r#""x" of database 0 and "x" of database 1"#), "{error}");
    assert!(error.ends_with("codis-admin placement remove --db 1\r\n"), "{error}");
    let (a, b) = (rig.backend("a:1", 0), rig.backend("b:1", 0));
    assert_eq!((rig.lines(a), rig.lines(b)), (vec!["MOVE x 2".into()], vec!["MOVE k 1".into()]));
    rig.answer();
    rig.replies();
    rig.runs(&["MULTI", "MOVE x 1", "EXEC"]);
    let refused = rig.replies();
    assert!(refused.ends_with(&error) && rig.lines(a).is_empty(), "{refused}");
    assert_eq!(remembered(&rig), ["move x 1 2"]);
}

#[test]
fn a_move_to_another_slot_of_the_same_server_is_remembered() {
    for requests in [&["MOVE x 1"][..], &["MULTI", "MOVE x 1", "EXEC"]] {
        let mut rig = placed_with(&[(Some(1), "")], SlotState::Stable(GroupIndex(0)));
        rig.runs(requests);
        assert_eq!(remembered(&rig), ["move x 1 0"]);
    }
}

#[test]
fn sort_runs_unchanged_only_if_a_hash_tag_has_its_weights_with_the_sorted_key() {
    let mut rig = placed(&[(None, "shop:*")]);
    // An element with braces would take its weight out of the rule's slot.
    rig.runs(&["SORT shop:ids BY w:{k}:*", "SORT shop:ids BY shop:w_*"]);
    let b = rig.backend("b:1", 0);
    assert_eq!(rig.lines(b), ["SORT shop:ids BY w:{k}:*"]);
    rig.says(b, "*0\r\n");
    rig.turn();
    assert_eq!(rig.lines(b), ["SORT shop:ids LIMIT 0 10001 BY nosort"]);
}

#[test]
fn sort_reads_its_elements_first_if_a_rule_takes_some_weights_out_of_the_databases_slot() {
    let mut rig = placed(&[(Some(0), "w_1*"), (Some(0), "")]);
    rig.runs(&["SORT ids BY w_*"]);
    let b = rig.backend("b:1", 0);
    assert_eq!(rig.lines(b), ["SORT ids LIMIT 0 10001 BY nosort"]);
}

#[test]
fn sort_in_a_transaction_is_checked_for_the_database_that_is_selected_there() {
    let mut rig = placed(&[(Some(1), "")]);
    rig.runs(&["MULTI", "SELECT 1", "SORT a BY w_{k}*", "SELECT 0", "SORT a BY w_{k}*", "EXEC"]);
    let refused = rig.replies();
    assert!(refused.contains("+QUEUED\r\n-CROSSSLOT "), "{refused}");
    rig.runs(&["MULTI", "SELECT 1", "SORT a BY w_{k}*", "EXEC"]);
    let b = rig.backend("b:1", 0);
    assert!(rig.lines(b).contains(&"SORT a BY w_{k}*".into()), "the rule has the slot of that tag");
}

#[test]
fn a_key_does_not_go_to_a_slot_that_nobody_serves() {
    let mut rig = placed_with(&[(Some(1), "")], SlotState::Offline);
    rig.runs(&["MOVE x 1"]);
    let refused = rig.replies();
    let a = rig.backend("a:1", 0);
    assert!(refused.starts_with('-') && rig.lines(a).is_empty(), "{refused}");
}

#[test]
fn channels_are_also_subscribed_where_scripts_of_a_placed_database_run() {
    let mut rig = placed(&[(Some(1), "")]);
    rig.runs(&["SUBSCRIBE x"]);
    rig.serve();
    let feeds =
        rig.engine.core.backends.iter().filter(|(_, one)| one.role == backend::Role::Subscriber);
    let feeds: Vec<BackendId> = feeds.map(|(feed, _)| feed).collect();
    assert_eq!(feeds.len(), 2);
    for (place, feed) in feeds.into_iter().enumerate() {
        assert_eq!(rig.replies(), "", "{place} of 2 have confirmed");
        rig.engine.on_backend_bytes(feed, b"*3\r\n$9\r\nsubscribe\r\n$1\r\nx\r\n:1\r\n");
    }
    assert!(rig.replies().contains("subscribe"));
}

#[test]
fn scripts_without_keys_run_where_the_keys_of_a_placed_database_are() {
    let mut rig = placed(&[(Some(0), "")]);
    rig.runs(&["EVAL return 0 {tagged}", "EVAL return 0"]);
    let b = rig.backend("b:1", 0);
    assert_eq!(rig.lines(b), ["EVAL return 0 {tagged}", "EVAL return 0"]);
}
