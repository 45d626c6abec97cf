//! Servers that lag, hang, or have another role than the topology says.

use super::waits::{ON_B, POP};
use super::*;
use crate::stats::BackendState;

const SET: &str = "*3 $3 SET $1 k $1 v ";
const REFUSAL: &str = "-READONLY You can't write against a read only replica.\r\n";
const LOOK: &str = "*2 $4 INFO $11 replication ";

/// A master's reply to INFO replication.
fn master(offset: u64) -> String {
    format!("role:master\r\nmaster_replid:a\r\nmaster_repl_offset:{offset}\r\n")
}

/// A replica's reply to INFO replication.
fn replica(offset: u64, link: &str) -> String {
    format!(
        "role:slave\r\nmaster_link_status:{link}\r\nslave_repl_offset:{offset}\r\nmaster_replid:a\r\n"
    )
}

impl Rig {
    /// Answers INFO, if it is the only request in flight.
    fn looked_at(&mut self, backend: BackendId, info: &str) {
        assert_eq!(self.words(backend), LOOK);
        self.says(backend, &format!("${}\r\n{info}\r\n", info.len()));
    }

    /// Whether a read goes to this connection. The read is answered.
    fn reads_at(&mut self, backend: BackendId) -> bool {
        self.ask(GET);
        self.serve();
        let is_there = self.words(backend).contains(GET);
        self.answer();
        assert_eq!(self.replies(), "$-1\r\n");
        is_there
    }
}

#[test]
fn a_master_that_reports_being_a_replica_is_resolved_and_connected_to_again() {
    let queue = "*1 $5 MULTI *3 $3 SET $1 k $1 v *1 $4 EXEC ";
    let script = "*4 $4 EVAL $1 x $1 1 $1 k ";
    let scripts = "*1 $5 MULTI *4 $4 EVAL $1 x $1 1 $1 k *1 $4 EXEC ";
    let aborted = "-EXECABORT Transaction discarded because of previous errors.\r\n";
    let old =
        "-ERR Error running script (call to f_1): @user_script:1: -READONLY You can't write\r\n";
    for (request, answer, told) in [
        (SET, REFUSAL.to_owned(), "-READONLY You can't write"),
        (
            queue,
            format!("+OK\r\n{REFUSAL}{aborted}"),
            "-EXECABORT Transaction discarded because of: READONLY You",
        ),
        (script, REFUSAL.to_owned(), "-READONLY You can't write"),
        (script, old.to_owned(), "-ERR Error running script"),
        (scripts, format!("+OK\r\n+QUEUED\r\n*1\r\n{REFUSAL}"), "*1\r\n-READONLY You can't write"),
    ] {
        let mut rig = Rig::new(settings());
        let before = rig.backend("a:1", 0);
        rig.ask(request);
        rig.sent(before);
        // A script that is not loaded on the connection is loaded first.
        let loads = rig.engine.core.backends[before].in_flight.len()
            - answer.lines().filter(|line| !line.starts_with("*1")).count();
        rig.says(before, &format!("{}{answer}", "+OK\r\n".repeat(loads)));
        rig.turn();
        let replies = rig.replies();
        assert!(replies.contains(told), "{request}: {replies}");
        if !replies.contains("*1\r\n") {
            assert!(replies.ends_with("until the address leads to one.\r\n"), "{replies}");
        }
        let after = rig.backend("a:1", 0);
        assert_ne!(after, before, "{request}");
        rig.ask(SET);
        assert_eq!(rig.words(after), SET);
        rig.says(after, "+OK\r\n");
        assert_eq!(rig.replies(), "+OK\r\n");
    }
}

#[test]
fn requests_to_a_server_that_became_a_replica_are_answered_before_the_next_one_is_sent() {
    let mut rig = Rig::new(settings());
    let before = rig.backend("a:1", 0);
    rig.ask(&format!("{SET}{GET}"));
    rig.sent(before);
    rig.says(before, REFUSAL);
    rig.turn();
    rig.ask(SET);
    rig.turn();
    let after = rig.backend("a:1", 0);
    assert_eq!(rig.words(after), "", "it would overtake the read");
    rig.says(before, "$1\r\n1\r\n");
    rig.turn();
    assert_eq!(rig.words(after), SET);
}

#[test]
fn a_replica_behind_a_wrong_topology_is_not_connected_to_again_and_again() {
    let mut rig = Rig::new(settings());
    let mut names = std::collections::BTreeSet::new();
    for tenth in 0..600 {
        rig.to(tenth * 100_000);
        rig.serve();
        let backend = rig.backend("a:1", 0);
        names.insert(backend);
        rig.ask(SET);
        rig.sent(backend);
        rig.says(backend, REFUSAL);
        rig.turn();
        assert!(rig.replies().starts_with("-READONLY"));
    }
    assert!((10..25).contains(&names.len()), "{} connections in a minute", names.len());
}

#[test]
fn a_master_that_only_answers_reads_is_found_to_be_a_replica_too() {
    let mut settings = settings();
    settings.ping_us = 5_000_000;
    let mut rig = Rig::new(settings);
    let before = rig.backend("a:1", 0);
    rig.looked_at(before, &master(1));
    rig.to(5_000_000);
    rig.looked_at(before, &replica(1, "up"));
    rig.turn();
    let after = rig.backend("a:1", 0);
    assert_ne!(after, before);
}

/// A proxy with a master and a connected replica, both of which get INFO replication.
fn with_replica() -> (Rig, BackendId, BackendId) {
    let mut settings = settings();
    settings.replica_lag_us = 4_000_000;
    let mut rig = Rig::new(settings);
    rig.install("a:1", &["b:1"]);
    rig.ask(GET);
    rig.serve();
    rig.answer();
    assert_eq!(rig.replies(), "$-1\r\n");
    // From now on both are checked at the same times.
    rig.to(1_000_000);
    rig.answer();
    let (main, copy) = (rig.backend("a:1", 0), rig.backend("b:1", 0));
    (rig, main, copy)
}

#[test]
fn a_replica_is_read_from_only_while_it_follows_its_master_closely() {
    let (mut rig, main, copy) = with_replica();
    assert!(!rig.reads_at(copy), "nobody knows yet what it has");
    let mut now_us = 1_000_000;
    let mut both_say = |rig: &mut Rig, of_master: &str, of_replica: &str| {
        now_us += 500_000;
        rig.to(now_us);
        rig.looked_at(main, of_master);
        rig.looked_at(copy, of_replica);
    };
    both_say(&mut rig, &master(10), &replica(10, "up"));
    assert!(rig.reads_at(copy));
    for (why, word) in [
        ("it is a master", master(20)),
        ("it follows another master", replica(20, "up").replace("replid:a", "replid:b")),
        ("it does not say what it is", "nothing\r\n".to_owned()),
    ] {
        both_say(&mut rig, &master(20), &word);
        assert!(!rig.reads_at(copy), "{why}");
        both_say(&mut rig, &master(20), &replica(20, "up"));
        assert!(rig.reads_at(copy), "it is well again, after: {why}");
    }
    // Its data ages while its link is down or it falls behind.
    for (what, offset, word) in
        [("no link", 30, replica(30, "down")), ("behind", 40, replica(35, "up"))]
    {
        for half_second in 1..=9 {
            both_say(&mut rig, &master(offset), &word);
            assert_eq!(rig.reads_at(copy), half_second < 8, "{what}: {half_second}");
        }
        both_say(&mut rig, &master(offset), &replica(offset, "up"));
        assert!(rig.reads_at(copy));
    }
    // It may have been restarted without its data.
    rig.engine.on_backend_closed(copy, "gone");
    rig.to(now_us + 30_000);
    rig.serve();
    assert!(!rig.reads_at(copy));
}

#[test]
fn without_a_limit_on_its_lag_a_replica_must_still_have_data_of_its_master() {
    let (mut rig, main, copy) = with_replica();
    (rig.engine.core.settings.replica_lag_us, rig.engine.core.settings.ping_us) = (0, 500_000);
    let mut now_us = 1_000_000;
    let mut says = |rig: &mut Rig, word: &str| {
        now_us += 500_000;
        rig.to(now_us);
        rig.looked_at(main, &master(20));
        rig.looked_at(copy, word);
        rig.reads_at(copy)
    };
    assert!(!says(&mut rig, &replica(0, "down")), "it may have been emptied");
    assert!(says(&mut rig, &replica(3, "up")), "its lag does not matter");
    assert!(says(&mut rig, &replica(3, "down")), "its data is that of its master");
    let another = replica(20, "up").replace("replid:a", "replid:b");
    for wrong in [master(20), another, "nothing\r\n".to_owned()] {
        assert!(!says(&mut rig, &wrong), "{wrong}");
        assert!(says(&mut rig, &replica(3, "up")));
    }
}

#[test]
fn a_read_that_a_replica_leaves_unanswered_goes_to_another_server() {
    let mut settings = settings();
    settings.ping_timeout_us = 1_000_000;
    let mut rig = Rig::new(settings);
    rig.install("a:1", &["b:1"]);
    rig.ask(GET);
    rig.serve();
    rig.answer();
    rig.replies();
    let (main, copy) = (rig.backend("a:1", 0), rig.backend("b:1", 0));
    rig.ask(GET);
    assert_eq!(rig.words(copy), GET);
    // Other connections do not wait for it.
    rig.to(200_000);
    let first = std::mem::replace(&mut rig.session, rig.engine.on_client_open(2, None));
    rig.ask(GET);
    assert_eq!(rig.words(main), GET);
    rig.says(main, "$1\r\n1\r\n");
    assert_eq!(rig.replies(), "$1\r\n1\r\n");
    rig.session = first;
    rig.to(999_000);
    assert_eq!(rig.words(main), "");
    rig.to(1_001_000);
    rig.engine.finish_turn();
    assert_eq!(rig.words(main), GET);
    rig.says(main, "$1\r\n2\r\n");
    assert_eq!(rig.replies(), "$1\r\n2\r\n");
    rig.turn();
}

fn impatient() -> Rig {
    let mut settings = settings();
    settings.ping_timeout_us = 1_000_000;
    settings.recv_timeout_us = 30_000_000;
    Rig::new(settings)
}

#[test]
fn a_server_that_answers_nothing_is_given_up_with_all_its_pending_requests() {
    let mut rig = impatient();
    rig.asks(POP);
    let own = rig.only_dedicated("a:1");
    rig.sent(own);
    let blocked = std::mem::replace(&mut rig.session, rig.engine.on_client_open(2, None));
    let shared = rig.backend("a:1", 0);
    rig.to(5_000_000);
    rig.ask(GET);
    rig.sent(shared);
    rig.to(5_900_000);
    assert_eq!(rig.replies(), "");
    rig.to(6_000_000);
    let why = "no response for 1000 ms (backend_ping_timeout)\r\n";
    let lost = format!(
        "-ERR backend a:1: connection lost before the reply arrived, the command may have run: \
         {why}"
    );
    assert_eq!(rig.replies(), lost);
    rig.engine.finish_turn();
    // From now on no request waits, whatever connection it would use.
    for request in [GET, SET, POP, "*2 $6 SELECT $1 1 *2 $3 GET $1 k ", "*2 $5 WATCH $1 k "] {
        rig.ask(request);
        rig.engine.finish_turn();
        let replies = rig.replies();
        assert!(
            replies.ends_with(&format!("-ERR backend a:1 is down: {why}")),
            "{request}: {replies}"
        );
    }
    rig.session = blocked;
    assert_eq!(rig.replies(), lost);
    // The server responds again.
    rig.to(6_600_000);
    rig.serve();
    rig.to(7_200_000);
    rig.serve();
    assert_eq!(rig.replies(), "");
    rig.ask(GET);
    let shared = rig.backend("a:1", 0);
    assert_eq!(rig.words(shared), GET);
    rig.says(shared, "$-1\r\n");
    assert_eq!(rig.replies(), "$-1\r\n");
    rig.turn();
}

#[test]
fn a_server_that_accepts_connections_but_never_answers_is_down() {
    for lost_first in [true, false] {
        let mut rig = impatient();
        let shared = rig.backend("a:1", 0);
        let lose = |rig: &mut Rig| {
            rig.engine.on_backend_closed(shared, "reset");
            rig.to(5_000_000);
        };
        if lost_first {
            lose(&mut rig);
        }
        rig.ask("*2 $6 SCRIPT $4 KILL ");
        let controller = rig.engine.core.controller(0);
        rig.engine.on_backend_open(controller);
        assert_eq!(rig.words(controller), "*2 $6 SCRIPT $4 KILL ", "without a handshake");
        if !lost_first {
            lose(&mut rig);
        }
        rig.session = rig.engine.on_client_open(2, None);
        rig.ask("*2 $6 SELECT $1 1 *2 $3 GET $1 k ");
        rig.engine.finish_turn();
        let down = "-ERR backend a:1 is down: no connection within backend_connect_timeout\r\n";
        assert_eq!(rig.replies(), format!("+OK\r\n{down}"), "lost first: {lost_first}");
    }
}

#[test]
fn a_server_that_runs_an_endless_script_is_up_as_long_as_it_says_busy() {
    let mut rig = impatient();
    let script = rig.backend("a:1", 0);
    rig.ask("*4 $4 EVAL $1 x $1 1 $1 k ");
    rig.sent(script);
    let mut asked = 0;
    for ms in (0..20_000).step_by(100) {
        rig.to(ms * 1000);
        rig.serve();
        let controllers = rig.engine.core.backends.iter();
        let controller = controllers.map(|(backend, _)| backend).find(|backend| *backend != script);
        let Some(controller) = controller else { continue };
        if !rig.sent(controller).is_empty() {
            rig.says(controller, "-BUSY Redis is busy running a script.\r\n");
            asked += 1;
        }
    }
    assert_eq!(rig.replies(), "");
    assert!(asked > 10, "{asked}");
    rig.to(30_000_000);
    assert!(rig.replies().starts_with("-ERR backend a:1: connection lost"));
}

#[test]
fn clients_are_told_that_a_script_keeps_their_server_busy() {
    const BUSY: &str = "-BUSY Redis is busy running a script.\r\n";
    let mut rig = impatient();
    let script = rig.backend("a:1", 0);
    rig.ask("*4 $4 EVAL $1 x $1 1 $1 k ");
    rig.ask(GET);
    let first = std::mem::replace(&mut rig.session, rig.engine.on_client_open(2, None));
    rig.ask(GET);
    rig.ask("*3 $3 SET $1 k $1 v ");
    rig.sent(script);
    for ms in (0..7_000).step_by(100) {
        rig.to(ms * 1000);
        rig.serve();
        let mut others = rig.engine.core.backends.iter().map(|(backend, _)| backend);
        if let Some(controller) = others.find(|backend| *backend != script)
            && !rig.sent(controller).is_empty()
        {
            rig.says(controller, BUSY);
        }
    }
    assert_eq!(rig.replies(), BUSY, "the read; the write will run");
    let second = std::mem::replace(&mut rig.session, rig.engine.on_client_open(3, None));
    rig.ask(GET);
    rig.ask("*1 $4 PING ");
    assert_eq!(rig.replies(), BUSY.repeat(2));
    assert!(rig.sent(script).is_empty());
    // Nobody gets the large reply to the read that was answered.
    rig.says(script, "$1\r\n1\r\n$1\r\n2\r\n$100000\r\n");
    (0..10).for_each(|_| rig.says(script, &"3".repeat(10_000)));
    rig.says(script, "\r\n+OK\r\n");
    rig.ask(GET);
    assert!(!rig.sent(script).is_empty(), "it is used again");
    rig.session = second;
    assert_eq!(rig.replies(), "+OK\r\n");
    rig.session = first;
    assert_eq!(rig.replies(), "$1\r\n1\r\n$1\r\n2\r\n", "its own requests wait for its script");
    rig.engine.audit().expect("healthy");
}

#[test]
fn a_server_that_reconnects_after_a_failure_is_shown_as_down() {
    let mut rig = impatient();
    let shared = rig.backend("a:1", 0);
    rig.engine.on_backend_closed(shared, "reset");
    rig.to(1_000_000);
    let states: Vec<BackendState> =
        rig.engine.stats().backends.iter().map(|backend| backend.state).collect();
    assert_eq!(states, [BackendState::Down]);
}

#[test]
fn a_server_that_runs_its_part_of_a_long_transaction_is_not_given_up() {
    for long in ["FLUSHALL", "SORT k", "SUNION k k", "EVAL x 1 k"] {
        let mut rig = impatient();
        rig.change(2, &[("k", ON_B)]);
        rig.runs(&["MULTI", "SET l 1", "SET k 1", long, "EXEC"]);
        let (a, b) = (rig.only_dedicated("a:1"), rig.only_dedicated("b:1"));
        for own in [a, b] {
            rig.sent(own);
            let queued = rig.engine.core.backends[own].in_flight.len();
            rig.says(own, &"+OK\r\n".repeat(queued));
        }
        rig.turn();
        assert_eq!((rig.words(a), rig.words(b)), ("*1 $4 EXEC ".into(), "*1 $4 EXEC ".into()));
        rig.says(a, "*2\r\n+OK\r\n+OK\r\n");
        rig.session = rig.engine.on_client_open(2, None);
        rig.asks(GET);
        let shared = rig.backend("b:1", 0);
        assert_eq!(rig.words(shared), GET);
        rig.to(3_000_000);
        assert_eq!(rig.replies(), "", "{long}");
        let silences = rig.engine.core.silences();
        let master = silences.iter().find(|master| master.address == "b:1").expect("a master");
        assert!(master.is_explained() && master.waited_us > 2_000_000, "{long}: {master:?}");
        rig.says(b, "*2\r\n+OK\r\n+OK\r\n");
        rig.says(shared, "$-1\r\n");
        assert_eq!(rig.replies(), "$-1\r\n", "{long}");
        rig.turn();
    }
}

#[test]
fn a_server_that_is_busy_with_a_long_command_is_waited_for_by_all_shards() {
    for long in ["*2 $3 DEL $1 k ", "*4 $4 EVAL $1 x $1 1 $1 k "] {
        let patience_ms = 30_000;
        let mut rig = impatient();
        let mut other = impatient();
        let shared = rig.backend("a:1", 0);
        let elsewhere = other.backend("a:1", 0);
        rig.ask(long);
        rig.serve();
        rig.sent(shared);
        other.ask(GET);
        other.sent(elsewhere);
        let mut told = 0;
        for ms in (0..patience_ms).step_by(10) {
            rig.to(ms * 1000);
            for effect in rig.serve() {
                let Effect::Busy { address } = effect else { panic!("{effect:?}") };
                other.engine.on_busy(&address);
                told += 1;
            }
            other.to(ms * 1000);
            assert_eq!(rig.replies() + &other.replies(), "", "{long} after {ms} ms");
        }
        assert!((5..=80).contains(&told), "{told}");
        rig.to((patience_ms + 1_100) * 1000);
        other.to((patience_ms + 1_100) * 1000);
        assert!(rig.replies().starts_with("-ERR backend a:1: connection lost"), "{long}");
        assert!(other.replies().starts_with("-ERR backend a:1: connection lost"), "{long}");
    }
}

#[test]
fn a_server_may_flush_for_long_within_a_transaction() {
    let mut rig = impatient();
    let shared = rig.backend("a:1", 0);
    rig.runs(&["MULTI", "FLUSHALL", "SET l 1", "EXEC"]);
    rig.sent(shared);
    // It has read only the beginning.
    rig.says(shared, "+OK\r\n+QUEUED\r\n");
    rig.replies();
    rig.to(3_000_000);
    assert_eq!(rig.replies(), "");
    rig.says(shared, "+QUEUED\r\n*2\r\n+OK\r\n+OK\r\n");
    rig.turn();
    assert_eq!(rig.sent(shared), request("CONFIG GET save"));
    rig.says(shared, "*2\r\n$4\r\nsave\r\n$0\r\n\r\n");
    rig.turn();
    assert_eq!(rig.replies(), "*2\r\n+OK\r\n+OK\r\n");
}

#[test]
fn a_long_error_that_nobody_reads_costs_others_nothing() {
    let mut rig = Rig::new(settings());
    let shared = rig.backend("a:1", 0);
    let other = rig.engine.on_client_open(2, None);
    rig.runs(&["CLIENT REPLY OFF", "EVAL x 1 k"]);
    rig.session = other;
    rig.ask(GET);
    rig.sent(shared);
    rig.says(shared, "-");
    for _ in 0..20 {
        rig.says(shared, &"x".repeat(16 << 10));
    }
    rig.says(shared, "\r\n$1\r\nv\r\n");
    assert_eq!(rig.replies(), "$1\r\nv\r\n");
    rig.turn();
}

#[test]
fn a_replica_that_was_removed_while_it_runs_a_script_may_still_say_busy() {
    let mut rig = impatient();
    rig.install("a:1", &["b:1"]);
    rig.ask(GET);
    rig.serve();
    rig.answer();
    let copy = rig.backend("b:1", 0);
    rig.ask("*4 $7 EVAL_RO $1 x $1 1 $1 k ");
    assert!(!rig.sent(copy).is_empty());
    let controller = (0..60).find_map(|tenth| {
        rig.to(tenth * 100_000);
        rig.serve();
        let mut all = rig.engine.core.backends.iter();
        all.find(|(_, one)| one.role == backend::Role::Controller).map(|(id, _)| id)
    });
    let controller = controller.expect("it is asked");
    assert_eq!(rig.words(controller), "*1 $4 PING ");
    rig.install("a:1", &[]);
    rig.says(controller, "-BUSY Redis is busy running a script.\r\n");
    rig.turn();
}
