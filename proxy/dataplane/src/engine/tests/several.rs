//! Requests other than transactions whose keys are on several servers, such as blocking commands
//! with several keys.

use super::settle::groups;
use super::waits::{FOUND, ON_B};
use super::*;

pub(super) const QUEUED: &str = "+OK\r\n+QUEUED\r\n";
const NEWS: &str = ">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n";

/// Key k is on b:1, all others are on a:1.
pub(super) fn two_servers() -> Rig {
    let mut rig = Rig::new(settings());
    rig.change(2, &[("k", ON_B)]);
    rig
}

impl Rig {
    pub(super) fn runs(&mut self, requests: &[&str]) {
        for words in requests {
            self.engine.on_client_bytes(self.session, &request(words));
            self.serve();
        }
    }

    /// The connection that receives notifications about keys.
    fn lookout(&self, address: &str) -> BackendId {
        let mut all = self.engine.core.backends.iter();
        let found = all.find(|(_, backend)| {
            backend.role == backend::Role::Lookout && &*backend.address == address
        });
        found.expect("a lookout").0
    }

    /// The requests sent to a backend, one per line.
    pub(super) fn lines(&mut self, backend: BackendId) -> Vec<String> {
        requests(&self.sent(backend)).iter().map(|request| request.join(" ")).collect()
    }
}

#[test]
fn keys_in_several_slots_of_one_server_are_served_there() {
    let mut rig = Rig::new(settings());
    let backend = rig.backend("a:1", 0);
    for request in [
        "RENAME a b",
        "SUNION a b c",
        "EVAL x 2 a b",
        "SORT a BY w_* GET o_*",
        "XREAD STREAMS a b 0 0",
        "LMPOP 2 a b LEFT",
    ] {
        rig.runs(&[request]);
        assert_eq!(rig.lines(backend), [request]);
    }
    rig.answer();
    rig.replies();
    rig.runs(&["MULTI", "SET a 1", "INCR b", "EXEC"]);
    assert_eq!(rig.lines(backend), ["MULTI", "SET a 1", "INCR b", "EXEC"]);
    rig.runs(&["BLPOP a b 0"]);
    rig.answer();
    rig.runs(&["PING"]);
    let own = rig.only_dedicated("a:1");
    assert_eq!(rig.lines(own), ["BLPOP a b 0"]);
    rig.turn();
}

#[test]
fn requests_for_one_key_are_not_overtaken_where_a_server_has_several_connections() {
    let mut rig = Rig::new(settings_with(|config| config.backend_primary_parallel = 2));
    rig.runs(&["SET a 1", "SET d 1", "RENAME a d", "GET d"]);
    let shared = |rig: &Rig| -> Vec<BackendId> {
        rig.engine.core.backends.iter().map(|(backend, _)| backend).collect()
    };
    let count = |rig: &mut Rig| -> usize {
        shared(rig).into_iter().map(|backend| rig.lines(backend).len()).sum()
    };
    assert_eq!(count(&mut rig), 2, "RENAME waits for both");
    rig.answer();
    rig.serve();
    assert_eq!(count(&mut rig), 1, "GET waits for RENAME");
    rig.answer();
    rig.serve();
    assert_eq!(count(&mut rig), 1);
    rig.turn();
}

#[test]
fn a_wait_for_keys_of_two_servers_takes_the_first_that_exists() {
    let mut rig = two_servers();
    rig.runs(&["BLPOP l k 0"]);
    let (a, b) = (rig.lookout("a:1"), rig.lookout("b:1"));
    assert_eq!((rig.lines(a), rig.lines(b)), (vec!["EXISTS l".into()], vec!["EXISTS k".into()]));
    rig.says(a, ":0\r\n");
    rig.says(b, ":0\r\n");
    rig.turn();
    let shared = rig.backend("b:1", 0);
    assert_eq!(rig.lines(shared), Vec::<String>::new());
    rig.says(b, NEWS);
    rig.turn();
    assert_eq!((rig.lines(a), rig.lines(b)), (vec!["EXISTS l".into()], vec!["EXISTS k".into()]));
    rig.says(a, ":0\r\n");
    rig.says(b, ":1\r\n");
    rig.turn();
    assert_eq!(rig.lines(shared), ["MULTI", "BLPOP k 0", "EXEC"]);
    // Another client was faster, and a new element has been added since.
    rig.says(b, NEWS);
    rig.says(shared, "+OK\r\n+QUEUED\r\n*1\r\n*-1\r\n");
    rig.turn();
    assert_eq!((rig.lines(a), rig.lines(b)), (vec!["EXISTS l".into()], vec!["EXISTS k".into()]));
    rig.says(a, ":0\r\n");
    rig.says(b, ":1\r\n");
    rig.turn();
    assert_eq!(rig.lines(shared), ["MULTI", "BLPOP k 0", "EXEC"]);
    rig.says(shared, &format!("+OK\r\n+QUEUED\r\n*1\r\n{FOUND}"));
    rig.turn();
    assert_eq!(rig.replies(), FOUND);
}

#[test]
fn a_server_refuses_a_wait_with_wrong_arguments_also_if_there_is_nothing_to_take() {
    const ERROR: &str = "-ERR timeout is not a float or out of range\r\n";
    for request in ["BLPOP l k soon", "BLPOP l k -1", "BLMPOP 0 2 l k MIDDLE"] {
        let mut rig = two_servers();
        rig.runs(&[request]);
        for address in ["a:1", "b:1"] {
            let lookout = rig.lookout(address);
            rig.says(lookout, ":0\r\n");
        }
        rig.turn();
        let shared = rig.backend("a:1", 0);
        assert_eq!(rig.lines(shared).len(), 3, "{request}");
        rig.says(shared, &format!("+OK\r\n+QUEUED\r\n*1\r\n{ERROR}"));
        rig.turn();
        assert_eq!(rig.replies(), ERROR, "{request}");
    }
}

#[test]
fn a_wait_for_keys_of_two_servers_ends_when_its_time_is_over() {
    let mut rig = two_servers();
    rig.runs(&["BLPOP l k 0.5"]);
    let nothing = |rig: &mut Rig| {
        for address in ["a:1", "b:1"] {
            let lookout = rig.lookout(address);
            assert_eq!(rig.lines(lookout).len(), 1);
            rig.says(lookout, ":0\r\n");
        }
        rig.turn();
    };
    nothing(&mut rig);
    rig.to(400_000);
    rig.turn();
    assert_eq!(rig.replies(), "");
    rig.to(500_000);
    rig.turn();
    assert_eq!(rig.replies(), "*-1\r\n");
}

#[test]
fn the_first_waiting_client_is_woken_and_then_the_next() {
    let mut rig = two_servers();
    let sessions = [rig.session, rig.engine.on_client_open(2, None)];
    let (mut a, mut b) = (None, None);
    for session in sessions {
        rig.session = session;
        rig.runs(&["BLPOP l k 0"]);
        let (at_a, at_b) = (rig.lookout("a:1"), rig.lookout("b:1"));
        rig.lines(at_a);
        rig.lines(at_b);
        rig.says(at_a, ":0\r\n");
        rig.says(at_b, ":0\r\n");
        rig.turn();
        (a, b) = (Some(at_a), Some(at_b));
    }
    let (a, b) = (a.expect("a lookout"), b.expect("a lookout"));
    let shared = rig.backend("b:1", 0);
    rig.says(b, NEWS);
    rig.turn();
    for session in sessions {
        assert_eq!(rig.lines(b), ["EXISTS k"], "one looks");
        rig.lines(a);
        rig.says(a, ":0\r\n");
        rig.says(b, ":1\r\n");
        rig.turn();
        rig.lines(shared);
        rig.says(shared, &format!("+OK\r\n+QUEUED\r\n*1\r\n{FOUND}"));
        rig.turn();
        rig.session = session;
        assert_eq!(rig.replies(), FOUND);
    }
}

#[test]
fn streams_of_two_servers_are_read_together() {
    let mut rig = two_servers();
    rig.runs(&["XREAD COUNT 9 STREAMS l k 1-1 2-2"]);
    let (a, b) = (rig.backend("a:1", 0), rig.backend("b:1", 0));
    assert_eq!(rig.lines(a), ["MULTI", "XREAD COUNT 9 STREAMS l 1-1", "EXEC"]);
    assert_eq!(rig.lines(b), ["MULTI", "XREAD COUNT 9 STREAMS k 2-2", "EXEC"]);
    rig.says(b, "+OK\r\n+QUEUED\r\n*1\r\n*1\r\n*2\r\n$1\r\nk\r\n*0\r\n");
    rig.says(a, "+OK\r\n+QUEUED\r\n*1\r\n*1\r\n*2\r\n$1\r\nl\r\n*0\r\n");
    rig.turn();
    assert_eq!(rig.replies(), "*2\r\n*2\r\n$1\r\nl\r\n*0\r\n*2\r\n$1\r\nk\r\n*0\r\n");
}

#[test]
fn a_server_without_tracking_is_polled() {
    let mut rig = two_servers();
    rig.old = vec!["a:1", "b:1"];
    rig.runs(&["BLPOP l k 0"]);
    let (a, b) = (rig.backend("a:1", 0), rig.backend("b:1", 0));
    for round in 1..4 {
        assert_eq!(
            (rig.lines(a), rig.lines(b)),
            (vec!["EXISTS l".into()], vec!["EXISTS k".into()])
        );
        rig.says(a, ":0\r\n");
        rig.says(b, ":0\r\n");
        rig.turn();
        assert!(rig.lines(a).is_empty());
        rig.to(round * 100_000);
        rig.turn();
    }
}

#[test]
fn an_upgraded_server_reports_changed_keys_to_waiting_clients() {
    let mut rig = two_servers();
    rig.old = vec!["a:1", "b:1"];
    rig.runs(&["BLPOP l k 0"]);
    let shared = ["a:1", "b:1"].map(|address| rig.backend(address, 0));
    let lookouts = ["a:1", "b:1"].map(|address| rig.lookout(address));
    let finds_nothing = |rig: &mut Rig, backends: [BackendId; 2]| {
        for (backend, question) in backends.into_iter().zip(["EXISTS l", "EXISTS k"]) {
            assert_eq!(rig.lines(backend), [question]);
            rig.says(backend, ":0\r\n");
        }
        rig.turn();
    };
    finds_nothing(&mut rig, shared);
    rig.old.clear();
    rig.to(11_000_000);
    rig.turn();
    finds_nothing(&mut rig, lookouts);
    rig.to(12_000_000);
    rig.turn();
    for backend in shared.into_iter().chain(lookouts) {
        assert!(rig.lines(backend).is_empty(), "it waits for a report");
    }
    rig.says(lookouts[1], NEWS);
    rig.turn();
    finds_nothing(&mut rig, lookouts);
}

#[test]
fn a_wait_that_found_nothing_while_a_slot_moved_checks_the_new_server() {
    let mut rig = two_servers();
    rig.change(3, &[("k", ON_B), ("m", ON_B)]);
    rig.runs(&["BLPOP l k m 0"]);
    let (a, b) = (rig.lookout("a:1"), rig.lookout("b:1"));
    rig.lines(a);
    rig.lines(b);
    rig.says(a, ":1\r\n");
    rig.says(b, ":0\r\n:0\r\n");
    rig.turn();
    let shared = rig.backend("a:1", 0);
    assert_eq!(rig.lines(shared), ["MULTI", "BLPOP l 0", "EXEC"]);
    // Now k is on a:1, which was never asked about it.
    rig.change(4, &[("m", ON_B)]);
    rig.says(shared, "+OK\r\n+QUEUED\r\n*1\r\n*-1\r\n");
    rig.turn();
    let asked = [rig.lines(a), rig.lines(shared)].concat();
    assert!(asked.iter().any(|line| line.contains(" k")), "{asked:?}");
}

#[test]
fn entries_that_a_consumer_was_given_reach_it_though_another_server_refuses() {
    const ENTRIES: &str = "*1\r\n*2\r\n$1\r\nl\r\n*1\r\n*2\r\n$3\r\n1-1\r\n*0\r\n";
    const ERROR: &str = "-NOGROUP x\r\n";
    for (request, reply) in [
        ("XREADGROUP GROUP g c STREAMS l k > >", ENTRIES),
        // Entries that are read again can be read once more.
        ("XREADGROUP GROUP g c STREAMS l k 0 0", ERROR),
        ("XREAD STREAMS l k 0 0", ERROR),
    ] {
        let mut rig = two_servers();
        rig.runs(&[request]);
        let (a, b) = (rig.backend("a:1", 0), rig.backend("b:1", 0));
        let is_pending = request.starts_with("XREADGROUP") && request.ends_with('0');
        let frame = if is_pending { "" } else { "+OK\r\n+QUEUED\r\n*1\r\n" };
        rig.says(b, &format!("{frame}{ERROR}"));
        rig.says(a, &format!("{frame}{ENTRIES}"));
        rig.turn();
        assert_eq!(rig.replies(), reply);
    }
}

#[test]
fn a_client_that_has_sent_its_last_byte_does_not_wait_for_keys_of_two_servers() {
    let mut rig = two_servers();
    let whole = [request("GET l"), request("BLPOP l k 0")].concat();
    rig.engine.on_client_bytes(rig.session, &whole);
    rig.engine.on_client_eof(rig.session);
    rig.turn();
    let shared = rig.backend("a:1", 0);
    rig.says(shared, "$-1\r\n");
    rig.turn();
    for address in ["a:1", "b:1"] {
        let lookout = rig.lookout(address);
        rig.says(lookout, ":0\r\n");
    }
    rig.turn();
    assert_eq!(rig.replies(), "$-1\r\n*-1\r\n");
}

#[test]
fn streams_are_read_from_their_ends_even_if_the_lookouts_are_full() {
    let mut rig = Rig::new(settings_with(|config| config.backend_max_pipeline = 1));
    rig.change(2, &[("k", ON_B)]);
    // Its questions fill both lookouts.
    rig.runs(&["BLPOP l k 0"]);
    let lookouts = ["a:1", "b:1"].map(|address| rig.lookout(address));
    rig.session = rig.engine.on_client_open(2, None);
    rig.runs(&["XREAD BLOCK 0 STREAMS l k $ $"]);
    let shared = ["a:1", "b:1"].map(|address| rig.backend(address, 0));
    for (backend, question) in shared.into_iter().zip(["XINFO STREAM l", "XINFO STREAM k"]) {
        assert_eq!(rig.lines(backend), [question]);
        rig.says(backend, "*2\r\n$17\r\nlast-generated-id\r\n$3\r\n5-1\r\n");
    }
    rig.turn();
    for reply in [":0\r\n", ":1\r\n"] {
        for lookout in lookouts {
            assert_eq!(rig.lines(lookout).len(), 1);
            rig.says(lookout, reply);
        }
        rig.turn();
    }
    assert_eq!(rig.lines(shared[0]), ["MULTI", "XREAD BLOCK 0 STREAMS l 5-1", "EXEC"]);
}

#[test]
fn client_unblock_ends_a_wait_whose_keys_are_moving_to_one_server() {
    const MOVING_TO_B: SlotState = SlotState::Preparing { from: GroupIndex(0), to: GroupIndex(1) };
    let mut rig = two_servers();
    rig.runs(&["BLPOP l k 0"]);
    for address in ["a:1", "b:1"] {
        let lookout = rig.lookout(address);
        rig.says(lookout, ":0\r\n");
    }
    rig.turn();
    rig.change(3, &[("k", ON_B), ("l", MOVING_TO_B)]);
    assert!(rig.engine.unblock(1, true));
    rig.change(4, &[("k", ON_B), ("l", ON_B)]);
    let (own, shared) = (rig.only_dedicated("b:1"), rig.backend("b:1", 0));
    assert_eq!(rig.lines(own), ["BLPOP l k 0"]);
    assert_eq!(rig.lines(shared), ["CLIENT UNBLOCK 7 TIMEOUT"]);
    rig.says(shared, ":1\r\n");
    rig.says(own, "*-1\r\n");
    rig.turn();
    assert_eq!(rig.replies(), "-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n");
}

#[test]
fn sort_looks_for_weights_on_other_servers_though_their_slots_wait() {
    for master_changes in [false, true] {
        let mut rig = two_servers();
        rig.runs(&["GET k"]);
        let b = if master_changes { "c:1" } else { "b:1" };
        let mut topology = groups(3, &["a:1", b], &[("k", ON_B)]);
        let is_locked = |slot: &Slot| !master_changes && slot.state == ON_B;
        topology.slots.iter_mut().for_each(|slot| slot.locked = is_locked(slot));
        rig.engine.on_topology(&Arc::new(topology));
        rig.session = rig.engine.on_client_open(2, None);
        rig.runs(&["SORT l BY w_*"]);
        let a = rig.backend("a:1", 0);
        assert_eq!(rig.lines(a), ["SORT l LIMIT 0 10001 BY nosort"]);
        rig.turn();
    }
}

#[test]
fn a_wait_for_streams_fails_if_a_server_is_lost_before_it_reports_their_last_ids() {
    let mut rig = two_servers();
    rig.runs(&["XREAD BLOCK 0 STREAMS l k $ $"]);
    let (a, b) = (rig.backend("a:1", 0), rig.backend("b:1", 0));
    rig.says(a, "*2\r\n$17\r\nlast-generated-id\r\n$3\r\n5-1\r\n");
    rig.engine.on_backend_closed(b, "reset");
    rig.turn();
    let reply = rig.replies();
    assert!(reply.starts_with("-ERR backend b:1"), "{reply}");
}

#[test]
fn streams_of_two_servers_are_read_without_waiting_for_replicas() {
    let mut rig = two_servers();
    let mut topology = groups(3, &["a:1", "b:1"], &[("k", ON_B)]);
    let acks = crate::topology::WriteAcks { replicas: 1, timeout_us: 1_000_000 };
    topology.groups.iter_mut().for_each(|group| group.write_acks = acks);
    rig.engine.on_topology(&Arc::new(topology));
    rig.serve();
    // The masters have been asked about their replicas.
    rig.answer();
    rig.runs(&["XREAD STREAMS l k 0 0"]);
    for (address, key) in [("a:1", "l"), ("b:1", "k")] {
        let shared = rig.backend(address, 0);
        rig.lines(shared);
        rig.says(shared, &format!("+OK\r\n+QUEUED\r\n*1\r\n*1\r\n*2\r\n$1\r\n{key}\r\n*0\r\n"));
    }
    rig.turn();
    assert!(rig.replies().starts_with("*2\r\n"));
}

#[test]
fn a_client_waiting_for_a_locked_slot_does_not_keep_others_from_available_elements() {
    const MOVES: SlotState = SlotState::Preparing { from: GroupIndex(1), to: GroupIndex(0) };
    for first in ["BLPOP l k 0", "BLPOP l m k 0"] {
        let mut rig = two_servers();
        rig.change(3, &[("k", ON_B), ("m", ON_B)]);
        for (client, wait) in [(2, first), (3, "BLPOP l m 0")] {
            rig.session = rig.engine.on_client_open(client, None);
            rig.runs(&[wait]);
            for address in ["a:1", "b:1"] {
                let lookout = rig.lookout(address);
                let questions = rig.lines(lookout).len();
                rig.says(lookout, &":0\r\n".repeat(questions));
            }
            rig.turn();
        }
        rig.change(4, &[("k", MOVES), ("m", ON_B)]);
        let a = rig.lookout("a:1");
        rig.says(a, &NEWS.replace("$1\r\nk", "$1\r\nl"));
        rig.turn();
        assert_eq!(rig.lines(a), ["EXISTS l"], "the second one looks: {first}");
    }
}

#[test]
fn a_wait_whose_keys_move_to_one_server_has_only_the_time_that_is_left() {
    let mut rig = two_servers();
    rig.runs(&["BLPOP l k 10"]);
    for address in ["a:1", "b:1"] {
        let lookout = rig.lookout(address);
        rig.lines(lookout);
        rig.says(lookout, ":0\r\n");
    }
    rig.turn();
    rig.to(3_000_000);
    rig.change(3, &[("k", ON_B), ("l", ON_B)]);
    let own = rig.only_dedicated("b:1");
    assert_eq!(rig.lines(own), ["BLPOP l k 7"]);
}

#[test]
fn a_script_without_keys_goes_where_its_first_argument_would() {
    let mut rig = two_servers();
    rig.runs(&["EVAL x 0 k l", "EVAL x 0 l k", "EVAL x 0"]);
    let (a, b) = (rig.backend("a:1", 0), rig.backend("b:1", 0));
    assert_eq!(rig.lines(b), ["EVAL x 0 k l"]);
    assert_eq!(rig.lines(a), ["EVAL x 0 l k", "EVAL x 0"]);
}
