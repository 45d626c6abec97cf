//! Transactions, on one server and over several.

use super::settle::groups;
use super::several::{QUEUED, two_servers};
use super::waits::ON_B;
use super::*;

#[test]
fn a_transaction_over_two_servers_runs_once_both_have_queued_their_part() {
    let mut rig = two_servers();
    rig.runs(&["MULTI", "SET l 1", "MGET k l k", "PING", "SET k 2", "EXEC", "PING"]);
    assert!(rig.replies().ends_with("+QUEUED\r\n"), "and nothing more");
    let (a, b) = (rig.only_dedicated("a:1"), rig.only_dedicated("b:1"));
    assert_eq!(rig.lines(a), ["MULTI", "SET l 1", "MGET l"]);
    assert_eq!(rig.lines(b), ["MULTI", "MGET k k", "SET k 2"]);
    rig.says(a, "+OK\r\n+QUEUED\r\n+QUEUED\r\n");
    rig.turn();
    assert_eq!((rig.lines(a), rig.lines(b)), (vec![], vec![]), "the other one has not answered");
    rig.says(b, "+OK\r\n+QUEUED\r\n+QUEUED\r\n");
    rig.turn();
    assert_eq!((rig.lines(a), rig.lines(b)), (vec!["EXEC".into()], vec!["EXEC".into()]));
    rig.says(b, "*2\r\n*2\r\n$1\r\nK\r\n$1\r\nK\r\n+OK\r\n");
    rig.turn();
    assert_eq!(rig.replies(), "");
    rig.says(a, "*2\r\n+OK\r\n*1\r\n$1\r\nL\r\n");
    rig.turn();
    let values = "*3\r\n$1\r\nK\r\n$1\r\nL\r\n$1\r\nK\r\n";
    assert_eq!(rig.replies(), format!("*4\r\n+OK\r\n{values}+PONG\r\n+OK\r\n+PONG\r\n"));
}

#[test]
fn nothing_of_a_transaction_runs_where_one_server_refuses_its_part_or_is_lost() {
    for lost in [false, true] {
        let mut rig = two_servers();
        rig.runs(&["MULTI", "SET l 1", "SET k 2", "EXEC"]);
        rig.replies();
        let (a, b) = (rig.only_dedicated("a:1"), rig.only_dedicated("b:1"));
        rig.lines(a);
        rig.lines(b);
        rig.says(a, QUEUED);
        match lost {
            true => rig.engine.on_backend_closed(b, "reset"),
            false => rig.says(b, "+OK\r\n-OOM no memory\r\n"),
        }
        rig.turn();
        assert_eq!(rig.lines(a), ["DISCARD"]);
        let expected = match lost {
            true => "-ERR backend b:1 is down: reset\r\n",
            false => "-EXECABORT Transaction discarded because of: OOM no memory\r\n",
        };
        assert_eq!(rig.replies(), expected);
        rig.runs(&["GET l"]);
        rig.turn();
    }
}

#[test]
fn a_part_whose_slot_has_moved_between_the_rounds_is_queued_again() {
    let mut rig = two_servers();
    rig.runs(&["MULTI", "SET l 1", "SET k 2", "EXEC"]);
    rig.replies();
    let (a, b) = (rig.only_dedicated("a:1"), rig.only_dedicated("b:1"));
    rig.lines(a);
    rig.lines(b);
    rig.says(a, QUEUED);
    rig.change(3, &[]);
    rig.says(b, QUEUED);
    rig.turn();
    assert_eq!((rig.lines(a), rig.lines(b)), (vec!["DISCARD".into()], vec!["DISCARD".into()]));
    let shared = rig.backend("a:1", 0);
    assert_eq!(
        rig.lines(shared),
        ["MULTI", "SET l 1", "SET k 2", "EXEC"],
        "one server has all now"
    );
}

#[test]
fn a_client_that_leaves_before_its_transaction_runs_leaves_nothing_at_the_servers() {
    let mut rig = two_servers();
    rig.runs(&["MULTI", "SET l 1", "SET k 2", "EXEC"]);
    let (a, b) = (rig.only_dedicated("a:1"), rig.only_dedicated("b:1"));
    rig.lines(a);
    rig.lines(b);
    rig.engine.on_client_lost(rig.session);
    rig.engine.on_client_closed(rig.session);
    assert_eq!((rig.lines(a), rig.lines(b)), (vec!["DISCARD".into()], vec!["DISCARD".into()]));
    rig.says(a, "+OK\r\n+QUEUED\r\n+OK\r\n");
    rig.says(b, "+OK\r\n+QUEUED\r\n+OK\r\n");
    rig.turn();
}

#[test]
fn exec_refuses_a_command_whose_keys_must_be_on_one_server_and_names_two_of_them() {
    for (transactions, requests) in [
        (Transactions::Split, &["MULTI", "SET l 1", "RENAME k l", "EXEC"][..]),
        (Transactions::Strict, &["MULTI", "SET l 1", "SET k 2", "EXEC"]),
        (Transactions::Strict, &["WATCH k", "MULTI", "SET l 1", "SET k 2", "EXEC"]),
        (Transactions::Strict, &["MULTI", "SUNIONSTORE l l k", "EXEC"]),
    ] {
        let mut rig = two_servers();
        rig.engine.on_settings(settings_with(|config| config.transactions = transactions));
        for request in requests {
            rig.runs(&[request]);
            rig.answer();
            rig.serve();
        }
        let replies = rig.replies();
        let last = replies.trim_end().lines().last().expect("a reply");
        assert!(last.starts_with("-CROSSSLOT ") && last.contains("\"k\""), "{replies}");
        rig.runs(&["PING"]);
        assert_eq!(rig.replies(), "+PONG\r\n", "the transaction is over");
        rig.turn();
    }
}

/// Watches key k at b:1 and lets both servers queue their parts of a transaction.
fn guarded() -> (Rig, BackendId, BackendId) {
    let mut rig = two_servers();
    rig.runs(&["WATCH k"]);
    let b = rig.only_dedicated("b:1");
    assert_eq!(rig.lines(b), ["WATCH k"]);
    rig.says(b, "+OK\r\n");
    rig.turn();
    rig.runs(&["MULTI", "SET l 1", "SET k 2", "EXEC"]);
    rig.replies();
    let a = rig.only_dedicated("a:1");
    assert_eq!(rig.lines(a), ["MULTI", "SET l 1"]);
    assert_eq!(rig.lines(b), ["MULTI", "SET k 2"]);
    rig.says(a, QUEUED);
    rig.says(b, QUEUED);
    rig.turn();
    assert_eq!((rig.lines(a), rig.lines(b)), (vec![], vec!["EXEC".into()]), "who watches is first");
    (rig, a, b)
}

#[test]
fn parts_of_other_servers_run_when_no_watched_key_has_changed() {
    for (reply, then, expected) in [
        ("*1\r\n+OK\r\n", "EXEC", "*2\r\n+OK\r\n+OK\r\n"),
        ("*-1\r\n", "DISCARD", "*-1\r\n"),
        ("-EXECABORT no\r\n", "DISCARD", "-EXECABORT no\r\n"),
    ] {
        let (mut rig, a, b) = guarded();
        rig.says(b, reply);
        rig.turn();
        assert_eq!(rig.lines(a), [then]);
        rig.says(a, if then == "EXEC" { "*1\r\n+OK\r\n" } else { "+OK\r\n" });
        assert!(rig.engine.core.backends.get(a).is_none_or(|a| !a.multi.in_multi));
        rig.turn();
        assert_eq!(rig.replies(), expected);
        rig.runs(&["PING"]);
        assert_eq!(rig.replies(), "+PONG\r\n");
    }
}

#[test]
fn a_transaction_is_discarded_if_only_the_check_of_its_watched_keys_has_run() {
    let mut rig = two_servers();
    rig.runs(&["WATCH k"]);
    let b = rig.only_dedicated("b:1");
    rig.says(b, "+OK\r\n");
    rig.turn();
    rig.runs(&["MULTI", "SET l 1", "PING", "EXEC"]);
    rig.replies();
    let a = rig.only_dedicated("a:1");
    let refusal = "-EXECABORT Transaction discarded because of: OOM no memory\r\n";
    for (server, reply) in [(a, QUEUED), (b, "+OK\r\n"), (b, "*0\r\n"), (a, refusal)] {
        assert!(!rig.lines(server).is_empty());
        rig.says(server, reply);
        rig.turn();
    }
    assert_eq!(rig.replies(), refusal);
}

#[test]
fn a_transaction_that_has_begun_to_run_ends_though_its_client_leaves() {
    let (mut rig, a, b) = guarded();
    rig.engine.on_client_lost(rig.session);
    rig.engine.on_client_closed(rig.session);
    assert!(rig.lines(a).is_empty());
    rig.says(b, "*1\r\n+OK\r\n");
    rig.turn();
    assert_eq!(rig.lines(a), ["EXEC"]);
    rig.says(a, "*1\r\n+OK\r\n");
    rig.turn();
}

#[test]
fn a_slot_does_not_leave_before_the_part_that_was_promised_has_run() {
    let (mut rig, a, b) = guarded();
    // Key l moves to b:1, too.
    rig.change(3, &[("k", ON_B), ("l", ON_B)]);
    assert!(rig.engine.core.settling.pending);
    rig.says(b, "*1\r\n+OK\r\n");
    rig.turn();
    assert_eq!(rig.lines(a), ["EXEC"]);
    assert!(rig.engine.core.settling.pending);
    rig.says(a, "*1\r\n+OK\r\n");
    rig.turn();
    assert!(!rig.engine.core.settling.pending);
    assert_eq!(rig.replies(), "*2\r\n+OK\r\n+OK\r\n");
}

#[test]
fn a_transaction_runs_though_a_server_does_not_know_client_no_touch() {
    let mut rig = two_servers();
    rig.runs(&["CLIENT NO-TOUCH ON", "BLPOP l 0"]);
    let a = rig.only_dedicated("a:1");
    rig.lines(a);
    rig.says(a, "*2\r\n$1\r\nl\r\n$1\r\nv\r\n");
    rig.turn();
    rig.session = rig.engine.on_client_open(2, None);
    rig.runs(&["MULTI", "SET l 1", "SET k 2", "EXEC"]);
    let b = rig.only_dedicated("b:1");
    assert_eq!(rig.lines(a), ["CLIENT NO-TOUCH OFF", "MULTI", "SET l 1"]);
    rig.lines(b);
    rig.says(a, &format!("-ERR unknown subcommand 'NO-TOUCH'. Try CLIENT HELP.\r\n{QUEUED}"));
    rig.says(b, QUEUED);
    rig.turn();
    assert_eq!((rig.lines(a), rig.lines(b)), (vec!["EXEC".into()], vec!["EXEC".into()]));
}

#[test]
fn sort_in_a_transaction_is_checked_again_when_it_runs() {
    let mut rig = Rig::new(settings());
    rig.runs(&["MULTI", "SORT l BY w_*"]);
    assert_eq!(rig.replies(), QUEUED);
    rig.change(2, &[("k", ON_B)]);
    rig.runs(&["EXEC"]);
    let refused = rig.replies();
    assert!(
        refused.starts_with("-CROSSSLOT ") && refused.contains("\"l\" and \"w_*\""),
        "{refused}"
    );
    let a = rig.backend("a:1", 0);
    assert!(rig.lines(a).is_empty());
}

#[test]
fn a_queued_script_without_keys_runs_where_the_other_requests_do() {
    let mut rig = two_servers();
    rig.engine.on_settings(settings_with(|config| config.transactions = Transactions::Strict));
    rig.runs(&["MULTI", "SET k 1", "EVAL x 0", "EXEC"]);
    let b = rig.backend("b:1", 0);
    assert_eq!(rig.lines(b), ["MULTI", "SET k 1", "EVAL x 0", "EXEC"]);
}

#[test]
fn a_script_without_keys_can_be_the_only_request_for_its_server() {
    let mut rig = Rig::new(settings());
    let on_c = SlotState::Stable(GroupIndex(2));
    let topology = groups(2, &["a:1", "b:1", "c:1"], &[("k", ON_B), ("m", on_c)]);
    rig.engine.on_topology(&Arc::new(topology));
    rig.serve();
    rig.runs(&["MULTI", "SET k 1", "SET m 1", "EVAL x 0", "EXEC"]);
    rig.replies();
    let parts = ["a:1", "b:1", "c:1"].map(|address| rig.only_dedicated(address));
    for part in parts {
        assert_eq!(rig.lines(part).len(), 2);
        rig.says(part, QUEUED);
    }
    rig.turn();
    for part in parts {
        assert_eq!(rig.lines(part), ["EXEC"]);
        rig.says(part, "*1\r\n+OK\r\n");
    }
    rig.turn();
    assert_eq!(rig.replies(), "*3\r\n+OK\r\n+OK\r\n+OK\r\n");
}

#[test]
fn transactions_with_long_commands_go_out_in_one_pipeline() {
    let mut rig = Rig::new(settings());
    let backend = rig.backend("a:1", 0);
    let transaction = ["MULTI", "SUNIONSTORE a b c", "EXEC"];
    rig.runs(&[transaction, transaction].concat());
    assert_eq!(rig.lines(backend).len(), 6);
}

#[test]
fn a_transaction_is_not_refused_for_what_another_client_sent_on_its_connection() {
    let mut rig = two_servers();
    rig.runs(&["WATCH l"]);
    let a = rig.only_dedicated("a:1");
    rig.lines(a);
    rig.says(a, "+OK\r\n");
    rig.turn();
    rig.runs(&["CLIENT REPLY OFF", "MULTI", "SET l 1", "EXEC"]);
    rig.lines(a);
    let aborted = "-EXECABORT Transaction discarded because of previous errors.\r\n";
    rig.says(a, &format!("+OK\r\n-OOM no memory\r\n{aborted}"));
    rig.turn();
    rig.session = rig.engine.on_client_open(2, None);
    rig.runs(&["MULTI", "SET l 1", "SET k 2", "EXEC"]);
    let b = rig.only_dedicated("b:1");
    rig.lines(a);
    rig.lines(b);
    rig.says(a, QUEUED);
    rig.says(b, QUEUED);
    rig.turn();
    assert_eq!((rig.lines(a), rig.lines(b)), (vec!["EXEC".into()], vec!["EXEC".into()]));
}

#[test]
fn a_connection_that_stays_in_a_transaction_is_not_lent_again() {
    let mut rig = two_servers();
    rig.runs(&["MULTI", "SET l 1", "SET k 2", "EXEC"]);
    let (a, b) = (rig.only_dedicated("a:1"), rig.only_dedicated("b:1"));
    rig.lines(a);
    rig.lines(b);
    rig.says(a, "+OK\r\n-OOM no memory\r\n");
    rig.says(b, "+OK\r\n+QUEUED\r\n");
    rig.turn();
    assert_eq!(rig.lines(a), ["DISCARD"]);
    rig.says(a, "-OOM no memory\r\n");
    rig.turn();
    assert!(rig.engine.core.backends.get(a).is_none(), "it is closed");
}

#[test]
fn a_shared_connection_that_stays_in_a_transaction_is_closed() {
    let mut rig = Rig::new(settings());
    let shared = rig.backend("a:1", 0);
    rig.runs(&["MULTI", "SET k 1", "EXEC"]);
    rig.lines(shared);
    rig.says(shared, "+OK\r\n+QUEUED\r\n-BUSY a script runs\r\n");
    assert!(rig.replies().ends_with("-BUSY a script runs\r\n"));
    assert_ne!(rig.engine.core.backends[shared].state, backend::State::Ready);
}

#[test]
fn a_connection_whose_busy_server_refuses_multi_stays() {
    let mut rig = Rig::new(settings());
    let shared = rig.backend("a:1", 0);
    rig.runs(&["MULTI", "SET k 1", "EXEC", "GET k"]);
    rig.lines(shared);
    let busy = "-BUSY a script runs\r\n";
    rig.says(shared, &busy.repeat(4));
    assert!(rig.replies().ends_with(&busy.repeat(2)));
    assert_eq!(rig.engine.core.backends[shared].state, backend::State::Ready);
}

#[test]
fn a_connection_that_stays_in_a_transaction_of_the_proxy_is_closed() {
    let mut rig = two_servers();
    rig.runs(&["LMPOP 2 l k LEFT"]);
    let asked = |rig: &mut Rig, backend: &BackendId| !rig.lines(*backend).is_empty();
    let all: Vec<BackendId> = rig.engine.core.backends.iter().map(|(backend, _)| backend).collect();
    let a = all.into_iter().find(|backend| asked(&mut rig, backend)).expect("one is asked");
    rig.says(a, "+OK\r\n+QUEUED\r\n-BUSY a script runs\r\n");
    assert!(rig.engine.core.backends.get(a).is_none_or(|a| a.state != backend::State::Ready));
}

#[test]
fn transactions_without_replies_go_out_in_one_pipeline() {
    let mut rig = Rig::new(settings());
    let backend = rig.backend("a:1", 0);
    rig.runs(&["CLIENT REPLY OFF", "MULTI", "SET a 1", "EXEC", "MULTI", "SET a 1", "EXEC"]);
    assert_eq!(rig.lines(backend).len(), 6);
}

#[test]
fn a_busy_server_ends_no_connection_whose_transaction_is_over() {
    let mut rig = Rig::new(settings());
    let shared = rig.backend("a:1", 0);
    rig.runs(&["MULTI", "GET k", "EXEC"]);
    rig.lines(shared);
    rig.says(shared, "+OK\r\n+QUEUED\r\n*1\r\n$3\r\na");
    rig.says(shared, "bc\r\n");
    rig.runs(&["GET k"]);
    rig.lines(shared);
    rig.says(shared, "-BUSY a script runs\r\n");
    assert_eq!(rig.engine.core.backends[shared].state, backend::State::Ready);
}

#[test]
fn a_connection_that_stays_in_a_transaction_is_closed_also_if_replies_come_in_pieces() {
    let mut rig = Rig::new(settings());
    let shared = rig.backend("a:1", 0);
    rig.runs(&["MULTI", "SET k 1", "EXEC"]);
    rig.lines(shared);
    rig.says(shared, "+O");
    rig.says(shared, "K\r\n+QUEUED\r\n-BUSY a script runs\r\n");
    assert_ne!(rig.engine.core.backends[shared].state, backend::State::Ready);
}
