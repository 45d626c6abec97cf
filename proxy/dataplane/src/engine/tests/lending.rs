//! Commands with keys on several servers, where values are lent to one of them.

use super::cross_slot::remembered;
use super::several::two_servers;
use super::waits::ON_B;
use super::*;
use crate::engine::core::servers::apart::APART_BYTES_MIN;

const NOTHING: [String; 0] = [];

/// What the npm library reds sends for a search, with key k on another server than the others.
const SEARCH: [&str; 4] = ["MULTI", "ZINTERSTORE l 2 a k", "ZREVRANGE l 0 -1", "EXEC"];

/// Key l is on a:1 and key k on b:1. Requests their union and runs it up to the step in which the
/// values are known.
fn with_values() -> (Rig, BackendId, BackendId) {
    with_values_for(&["SUNIONSTORE l l k"])
}

/// The same for these requests, which need the value of k.
fn with_values_for(requests: &[&str]) -> (Rig, BackendId, BackendId) {
    let mut rig = two_servers();
    rig.runs(requests);
    rig.replies();
    let (a, b) = (rig.backend("a:1", 0), rig.backend("b:1", 0));
    assert_eq!(rig.lines(b), ["MEMORY USAGE k"]);
    rig.says(b, ":60\r\n");
    rig.turn();
    assert_eq!(rig.lines(b), ["DUMP k", "PTTL k"]);
    assert_eq!(rig.lines(a), NOTHING);
    (rig, a, b)
}

#[test]
fn a_command_runs_where_it_writes_and_leaves_no_lent_values_behind() {
    let (mut rig, a, b) = with_values();
    rig.says(b, "$2\r\nvv\r\n:500\r\n");
    rig.turn();
    assert_eq!(
        rig.lines(a),
        ["RESTORE __codis_{lent}__:try:2 1 vv REPLACE"],
        "whether it takes it"
    );
    rig.says(a, "+OK\r\n");
    rig.turn();
    let run = [
        "MULTI",
        "RESTORE __codis_{lent}__:2 500 vv REPLACE",
        "SUNIONSTORE l l __codis_{lent}__:2",
        "DEL __codis_{lent}__:2 __codis_{lent}__:try:2",
        "EXEC",
    ];
    assert_eq!(rig.lines(a), run);
    rig.says(a, "+OK\r\n+QUEUED\r\n+QUEUED\r\n+QUEUED\r\n");
    let is_busy = rig.engine.core.silences().iter().any(|master| master.is_explained());
    assert!(is_busy, "the union of large sets takes long");
    rig.says(a, "*3\r\n+OK\r\n:7\r\n:1\r\n");
    rig.turn();
    assert_eq!(rig.replies(), ":7\r\n");
    rig.runs(&["PING"]);
    assert_eq!(rig.replies(), "+PONG\r\n");
}

#[test]
fn nothing_is_written_if_a_server_refuses_a_value_or_is_lost() {
    for lost in [false, true] {
        let (mut rig, a, b) = with_values();
        let expected = match lost {
            true => {
                rig.engine.on_backend_closed(b, "reset");
                "-ERR backend b:1"
            }
            false => {
                rig.says(b, "$2\r\nvv\r\n:-1\r\n");
                rig.turn();
                rig.lines(a);
                rig.says(a, "-ERR DUMP payload version or checksum are wrong\r\n");
                "-ERR DUMP payload "
            }
        };
        rig.turn();
        assert_eq!(rig.lines(a), NOTHING);
        let reply = rig.replies();
        assert!(reply.starts_with(expected), "{reply}");
    }
}

#[test]
fn a_command_runs_unchanged_once_one_server_has_all_keys() {
    let (mut rig, a, b) = with_values();
    rig.change(3, &[]);
    rig.says(b, "$2\r\nvv\r\n:-1\r\n");
    rig.turn();
    assert_eq!(rig.lines(a), ["SUNIONSTORE l l k"]);
    rig.answer();
    rig.turn();
}

#[test]
fn a_client_that_leaves_meanwhile_does_no_harm() {
    for requests in [&["SUNIONSTORE l l k"][..], &SEARCH] {
        let (mut rig, a, b) = with_values_for(requests);
        rig.engine.on_client_lost(rig.session);
        rig.engine.on_client_closed(rig.session);
        rig.says(b, "$2\r\nvv\r\n:-1\r\n");
        rig.turn();
        assert_eq!(rig.lines(a), NOTHING);
    }
}

#[test]
fn large_values_are_not_lent_on_the_shared_connection() {
    let (mut rig, a, b) = with_values();
    let value = "v".repeat(APART_BYTES_MIN);
    rig.says(b, &format!("{}:-1\r\n", bulk(&value)));
    rig.turn();
    let own = rig.only_dedicated("a:1");
    assert!(rig.lines(own)[0].starts_with("RESTORE __codis_{lent}__:try:2 1 vvv"));
    rig.says(own, "+OK\r\n");
    rig.turn();
    assert_eq!(rig.lines(own).len(), 5, "MULTI, RESTORE, SUNIONSTORE, DEL and EXEC");
    assert_eq!(rig.lines(a), NOTHING);
    rig.says(own, "+OK\r\n+QUEUED\r\n+QUEUED\r\n+QUEUED\r\n*3\r\n+OK\r\n:7\r\n:1\r\n");
    rig.turn();
    assert_eq!(rig.replies(), ":7\r\n");
}

#[test]
fn a_command_in_a_transaction_gets_the_values_of_another_server() {
    for (replies, expected) in [
        ("+OK\r\n:1\r\n:1\r\n*1\r\n$1\r\nm\r\n", "*2\r\n:1\r\n*1\r\n$1\r\nm\r\n"),
        ("+OK\r\n-WRONGTYPE x\r\n:1\r\n*0\r\n", "*2\r\n-WRONGTYPE x\r\n*0\r\n"),
        ("-ERR bad\r\n:0\r\n:0\r\n*0\r\n", "*2\r\n-ERR bad\r\n*0\r\n"),
    ] {
        let (mut rig, a, b) = with_values_for(&SEARCH);
        rig.says(b, "$2\r\nvv\r\n:-1\r\n");
        rig.turn();
        let tries = ["RESTORE __codis_{lent}__:try:2 1 vv REPLACE", "DEL __codis_{lent}__:try:2"];
        assert_eq!(rig.lines(a), tries);
        rig.says(a, "+OK\r\n:1\r\n");
        rig.turn();
        let own = rig.only_dedicated("a:1");
        let part = [
            "MULTI",
            "RESTORE __codis_{lent}__:2 0 vv REPLACE",
            "ZINTERSTORE l 2 a __codis_{lent}__:2",
            "DEL __codis_{lent}__:2 __codis_{lent}__:try:2",
            "ZREVRANGE l 0 -1",
        ];
        assert_eq!(rig.lines(own), part);
        rig.says(own, &format!("+OK\r\n{}", "+QUEUED\r\n".repeat(4)));
        rig.turn();
        assert_eq!(rig.lines(own), ["EXEC"]);
        rig.says(own, &format!("*4\r\n{replies}"));
        rig.turn();
        assert_eq!(rig.replies(), expected);
        rig.runs(&["PING"]);
        assert_eq!(rig.replies(), "+PONG\r\n");
    }
}

#[test]
fn each_command_in_a_transaction_gets_its_own_values() {
    let mut rig = two_servers();
    rig.runs(&["MULTI", "SUNIONSTORE l l k", "SDIFF l k", "DEL k", "EXEC"]);
    rig.replies();
    let (a, b) = (rig.backend("a:1", 0), rig.backend("b:1", 0));
    assert_eq!(rig.lines(b), ["MEMORY USAGE k", "MEMORY USAGE k"]);
    rig.says(b, ":60\r\n:60\r\n");
    rig.turn();
    assert_eq!(rig.lines(b), ["DUMP k", "PTTL k", "DUMP k", "PTTL k"]);
    rig.says(b, "$2\r\nv1\r\n:-1\r\n$2\r\nv2\r\n:-1\r\n");
    rig.turn();
    let tries = ["RESTORE __codis_{lent}__:try:2 1 v1 REPLACE", "DEL __codis_{lent}__:try:2"];
    assert_eq!(rig.lines(a), tries, "only for the write");
    rig.says(a, "+OK\r\n:1\r\n");
    rig.turn();
    let (a, b) = (rig.only_dedicated("a:1"), rig.only_dedicated("b:1"));
    let part = [
        "MULTI",
        "RESTORE __codis_{lent}__:2 0 v1 REPLACE",
        "SUNIONSTORE l l __codis_{lent}__:2",
        "DEL __codis_{lent}__:2 __codis_{lent}__:try:2",
        "RESTORE __codis_{lent}__:1 0 v2 REPLACE",
        "SDIFF l __codis_{lent}__:1",
        "DEL __codis_{lent}__:1",
    ];
    assert_eq!(rig.lines(a), part);
    assert_eq!(rig.lines(b), ["MULTI", "DEL k"]);
    rig.says(a, &format!("+OK\r\n{}", "+QUEUED\r\n".repeat(6)));
    rig.says(b, "+OK\r\n+QUEUED\r\n");
    rig.turn();
    rig.says(a, "*6\r\n+OK\r\n:7\r\n:1\r\n+OK\r\n*0\r\n:1\r\n");
    rig.says(b, "*1\r\n:1\r\n");
    rig.turn();
    assert_eq!(rig.replies(), "*3\r\n:7\r\n*0\r\n:1\r\n");
}

#[test]
fn a_transaction_starts_over_if_slots_move_while_it_gets_values() {
    for (slots, expected) in [
        // The command has to run on b:1, which does not have key a.
        (&[("k", ON_B), ("l", ON_B)][..], &["MEMORY USAGE a"][..]),
        // One server has all keys.
        (&[], &SEARCH),
    ] {
        let (mut rig, a, b) = with_values_for(&SEARCH);
        rig.change(3, slots);
        rig.says(b, "$2\r\nvv\r\n:-1\r\n");
        rig.turn();
        assert_eq!(rig.lines(a), expected);
        assert_eq!(rig.lines(b), NOTHING);
    }
}

#[test]
fn a_transaction_is_refused_if_it_changes_a_value_before_it_would_be_lent() {
    for earlier in ["SADD k 1", "SUNIONSTORE k k l", "FLUSHDB", "EVAL x 0", "SELECT 1"] {
        let mut rig = two_servers();
        rig.runs(&["MULTI", earlier, "SUNIONSTORE l l k", "EXEC"]);
        let replies = rig.replies();
        let last = replies.trim_end().lines().last().expect("a reply");
        assert!(last.starts_with("-CROSSSLOT ") && last.contains("\"k\""), "{earlier}: {last}");
        let (a, b) = (rig.backend("a:1", 0), rig.backend("b:1", 0));
        assert_eq!((rig.lines(a), rig.lines(b)), (vec![], vec![]), "{earlier}");
        rig.runs(&["PING"]);
        assert_eq!(rig.replies(), "+PONG\r\n", "the transaction is over");
        rig.turn();
    }
}

#[test]
fn a_read_runs_on_the_server_with_most_of_the_data() {
    for (of_k, dumped_at_a, dumped_at_b) in [(":90000000\r\n", 4, 0), (":100\r\n", 0, 2)] {
        let mut rig = two_servers();
        rig.runs(&["SINTER x y k"]);
        let (a, b) = (rig.backend("a:1", 0), rig.backend("b:1", 0));
        assert_eq!(rig.lines(a), ["MEMORY USAGE x", "MEMORY USAGE y"]);
        assert_eq!(rig.lines(b), ["MEMORY USAGE k"]);
        rig.says(a, ":60\r\n:60\r\n");
        rig.says(b, of_k);
        rig.turn();
        assert_eq!((rig.lines(a).len(), rig.lines(b).len()), (dumped_at_a, dumped_at_b));
        let (lender, home) = if dumped_at_a > 0 { (a, b) } else { (b, a) };
        rig.says(lender, &"$2\r\nvv\r\n:-1\r\n".repeat((dumped_at_a + dumped_at_b) / 2));
        rig.turn();
        assert!(rig.lines(home).iter().any(|line| line.starts_with("SINTER ")));
    }
}

#[test]
fn a_loan_that_is_too_large_is_refused_with_its_keys_and_a_rule_and_is_remembered() {
    for (requests, kind) in
        [(&["SUNIONSTORE l l k"][..], "sunionstore l k 1"), (&SEARCH, "zinterstore l k 1")]
    {
        let mut rig = two_servers();
        rig.runs(requests);
        rig.replies();
        let b = rig.backend("b:1", 0);
        rig.lines(b);
        rig.says(b, ":20000000\r\n");
        rig.turn();
        let refused = rig.replies();
        assert!(refused.starts_with("-CROSSSLOT ") && refused.contains("\"l\" and \"k\""));
        assert!(
            refused.contains("20000000 bytes") && refused.contains("placement add"),
            "{refused}"
        );
        assert_eq!(remembered(&rig), [kind]);
        rig.runs(&["PING"]);
        assert_eq!(rig.replies(), "+PONG\r\n");
    }
}
