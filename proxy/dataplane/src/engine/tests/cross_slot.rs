//! The log of requests that need keys of several slots on one server.

use super::settle::groups;
use super::waits::ON_B;
use super::*;
use codis_proto::link::v1::CrossSlot;

/// Key k is on b:1 and all others on a:1.
fn two_servers() -> Rig {
    let mut rig = Rig::new(settings());
    let topology = groups(2, &["a:1", "b:1"], &[("k", ON_B)]);
    rig.epoch = 2;
    rig.engine.on_topology(&Arc::new(topology));
    rig.serve();
    rig
}

/// The recorded commands, each with its keys and how often it was refused.
pub(super) fn remembered(rig: &Rig) -> Vec<String> {
    let shown = |kind: CrossSlot| {
        let keys: Vec<String> =
            kind.keys.iter().map(|key| String::from_utf8_lossy(key).into_owned()).collect();
        format!("{} {} {}", kind.command, keys.join(" "), kind.refused)
    };
    rig.engine.stats().cross_slots.into_iter().map(shown).collect()
}

#[test]
fn requests_that_work_only_while_one_server_has_their_keys_are_remembered() {
    let mut rig = two_servers();
    rig.runs(&["RENAME x y", "EVAL return 2 p:1 p:2", "GET x", "MGET x y", "SINTER x y"]);
    rig.runs(&["EVAL return 2 {t}1 {t}2", "BLPOP x y 1"]);
    assert_eq!(remembered(&rig), ["rename x y 0", "eval p:1 p:2 0"], "the others are served apart");
}

#[test]
fn a_refused_request_is_remembered_beside_those_that_work() {
    let mut rig = two_servers();
    rig.runs(&["RENAME x k", "RENAME k x", "RENAME x y"]);
    assert_eq!(remembered(&rig), ["rename x k 2", "rename x y 0"]);
}

#[test]
fn transactions_that_cannot_be_divided_are_remembered() {
    let mut rig = two_servers();
    rig.runs(&["MULTI", "SINTERSTORE d x y", "SET x 1", "MSET x 1 y 1", "RENAME d x", "EXEC"]);
    assert_eq!(remembered(&rig), ["rename d x 0"]);
    rig.answer();
    rig.runs(&["MULTI", "SMOVE x k m", "EXEC"]);
    assert!(rig.replies().contains("-CROSSSLOT"));
    assert_eq!(remembered(&rig), ["rename d x 0", "smove x k 1"]);
}

#[test]
fn transactions_that_a_move_of_slots_would_break_are_remembered() {
    let store = "SINTERSTORE d x y";
    for (transactions, queue, expected) in [
        (Transactions::Split, ["SET d 1", store], ""),
        (Transactions::Split, ["SET x 1", store], "sinterstore d x 0"),
        (Transactions::Split, ["FLUSHDB", store], "sinterstore d x 0"),
        (Transactions::Split, ["SELECT 1", store], "sinterstore d x 0"),
        (Transactions::Split, ["SET x 1", "SET y 1"], ""),
        (Transactions::Strict, ["GET d", store], "sinterstore d x 0"),
        (Transactions::Strict, ["SET x 1", "SET y 1"], "set x y 0"),
    ] {
        let mut rig = Rig::new(settings_with(|config| config.transactions = transactions));
        rig.runs(&["MULTI", queue[0], queue[1], "EXEC"]);
        assert_eq!(remembered(&rig).join(", "), expected, "{transactions:?}: {queue:?}");
    }
}

#[test]
fn whatever_works_with_one_group_but_not_with_two_is_remembered() {
    let many: Vec<String> = (0..1025).map(|key| format!("s{key}")).collect();
    let many = format!("SUNION {}", many.join(" "));
    let tracks = ["HELLO 3", "CLIENT TRACKING ON", "WATCH x", "SUNION x y"];
    for (transactions, requests, expected) in [
        (Transactions::Split, &["BLMOVE x y LEFT LEFT 0"][..], "blmove x y 0"),
        (Transactions::Split, &[&many[..]], "sunion s0 s1 0"),
        (Transactions::Split, &["MEMORY STATS"], ""),
        (Transactions::Split, &tracks, "sunion x y 0"),
        (Transactions::Split, &["SORT x BY w_* STORE y"], ""),
        (Transactions::Split, &["MULTI", "SORT x STORE y", "EXEC"], "sort x y 0"),
        (Transactions::Strict, &["MULTI", "FLUSHDB", "EXEC"], "flushdb  0"),
        (Transactions::Strict, &["WATCH x", "MULTI", "SET y 1", "EXEC"], "set y 0"),
    ] {
        let mut rig = Rig::new(settings_with(|config| config.transactions = transactions));
        for request in requests {
            rig.runs(&[request]);
            rig.answer();
            rig.turn();
        }
        assert_eq!(remembered(&rig).join(", "), expected, "{:.80}", requests.join("; "));
    }
}

#[test]
fn a_divided_transaction_is_checked_for_what_further_moves_would_break() {
    let mut rig = two_servers();
    rig.runs(&["MULTI", "SET k 1", "RENAME x y", "EXEC"]);
    assert_eq!(remembered(&rig), ["rename x y 0"]);
}

#[test]
fn a_client_is_known_by_its_name_or_else_by_its_host() {
    let mut rig = two_servers();
    rig.session = rig.engine.on_client_open(2, "10.1.2.3:4567".parse().ok());
    for (first, expected) in [("PING", "10.1.2.3"), ("CLIENT SETNAME shop", "shop")] {
        rig.runs(&[first, "RENAME x k"]);
        assert_eq!(rig.engine.stats().cross_slots.pop().expect("a kind").client, expected);
    }
}
