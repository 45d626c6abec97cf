//! Requests that concern every server. The tests choose the servers' replies.

use super::*;

/// An engine whose slots are divided equally between `a:1` and `b:1`.
struct Pair {
    rig: Rig,
}

impl Pair {
    fn new() -> Self {
        let mut settings = settings();
        settings.config.backend_primary_parallel = 2;
        let mut pair = Self { rig: Rig::new(settings) };
        pair.install(2, |slot| SlotState::Stable(GroupIndex(u16::from(slot >= 512))));
        pair
    }

    fn install(&mut self, epoch: u64, state: impl Fn(usize) -> SlotState) {
        let slots = (0..SLOT_COUNT).map(|slot| Slot { state: state(slot), locked: false });
        self.rig.engine.on_topology(&Arc::new(Topology {
            epoch,
            groups: vec![group(1, "a:1", false), group(2, "b:1", false)],
            slots: slots.collect(),
            placement: Arc::default(),
            has_plain_fences: false,
            users: Default::default(),
            rules: Default::default(),
        }));
        self.serve();
    }

    fn serve(&mut self) {
        self.rig.serve();
        self.rig.engine.audit().expect("healthy");
    }

    fn ask(&mut self, words: &str) {
        self.rig.engine.on_client_bytes(self.rig.session, &request(words));
        self.serve();
    }

    /// The connections to a server, and the requests sent on each.
    fn at(&mut self, address: &str) -> Vec<(BackendId, Vec<Sent>)> {
        self.serve();
        let backends = self.rig.engine.core.backends.iter();
        let of: Vec<BackendId> = backends
            .filter(|(_, backend)| &*backend.address == address && !backend.retired)
            .map(|(index, _)| index)
            .collect();
        let sent = of.into_iter().map(|backend| (backend, requests(&self.rig.sent(backend))));
        sent.filter(|(_, sent)| !sent.is_empty()).collect()
    }

    /// The only connection to a server with new requests, and these requests.
    fn one_at(&mut self, address: &str) -> (BackendId, Vec<Sent>) {
        let mut at = self.at(address);
        assert_eq!(at.len(), 1, "{at:?}");
        at.remove(0)
    }

    fn says(&mut self, backend: BackendId, reply: &str) {
        self.rig.engine.on_backend_bytes(backend, reply.as_bytes());
        self.serve();
    }

    /// Answers the one SCAN in flight. Returns the server and the request.
    fn step(&mut self, next: u64, keys: &[&str]) -> (String, Sent) {
        let address =
            match self.rig.engine.core.backends.iter().find(|(_, b)| !b.in_flight.is_empty()) {
                Some((_, backend)) => backend.address.to_string(),
                None => panic!("nobody was asked: {}", self.rig.replies()),
            };
        let (backend, mut sent) = self.one_at(&address);
        let keys: String = keys.iter().map(|key| bulk(key)).collect();
        let count = keys.matches('$').count();
        self.says(backend, &format!("*2\r\n{}*{count}\r\n{keys}", bulk(&next.to_string())));
        (address, sent.remove(0))
    }

    /// The cursor and the keys of the reply to SCAN.
    fn scanned(&mut self) -> (u64, Vec<String>) {
        let reply = self.rig.replies();
        let given = reply.lines().nth(2).and_then(|line| line.parse().ok());
        let keys = reply.lines().skip(5).step_by(2).map(str::to_owned).collect();
        (given.unwrap_or_else(|| panic!("no cursor: {reply:?}")), keys)
    }

    /// A page of SCAN in one step: the server and its cursor, and the cursor returned to the
    /// client. The server returns a key of each half of the slots, which uses COUNT up.
    fn page(&mut self, cursor: u64, next: u64) -> (String, String, u64) {
        self.ask(&format!("SCAN {cursor} COUNT 1"));
        let (address, sent) = self.step(next, &[LOW, HIGH]);
        (address, sent[1].clone(), self.scanned().0)
    }
}

/// A key of the first half of the slots, and one of the second half.
const LOW: &str = "k0";
const HIGH: &str = "k10";

#[test]
fn a_request_to_all_servers_waits_for_earlier_requests_and_later_ones_wait_for_it() {
    let mut pair = Pair::new();
    for words in ["SET k 1", "FLUSHDB", "SET k 2", "SET other 3"] {
        pair.ask(words);
    }
    let mut first = [pair.at("a:1"), pair.at("b:1")].concat();
    assert_eq!(first.len(), 1);
    let (backend, sent) = first.remove(0);
    assert_eq!(sent, [["SET", "k", "1"]]);
    pair.says(backend, "+OK\r\n");
    let (a, at_a) = pair.one_at("a:1");
    let (b, at_b) = pair.one_at("b:1");
    assert_eq!((at_a[0][0].as_str(), at_b[0][0].as_str()), ("EVAL", "EVAL"));
    pair.says(a, "+OK\r\n");
    assert!(pair.at("a:1").is_empty() && pair.at("b:1").is_empty(), "overtaken");
    pair.says(b, "+OK\r\n");
    assert_eq!(pair.rig.replies(), "+OK\r\n+OK\r\n");
    let then = [pair.at("a:1"), pair.at("b:1")].concat();
    assert_eq!(then.iter().map(|(_, sent)| sent.len()).sum::<usize>(), 2);
}

#[test]
fn a_lost_server_fails_the_whole_request_once() {
    let mut pair = Pair::new();
    pair.ask("SELECT 1");
    pair.ask("DBSIZE");
    let (a, sent) = pair.one_at("a:1");
    assert_eq!(sent, [&["DBSIZE"][..], &["HVALS", "__codis_copy__"]], "no other is there");
    let (b, _) = pair.one_at("b:1");
    pair.rig.replies();
    pair.rig.engine.on_backend_closed(a, "reset");
    pair.says(b, ":1\r\n*0\r\n");
    let reply = pair.rig.replies();
    assert!(reply.starts_with("-ERR backend a:1: connection lost"), "{reply}");
    assert_eq!(reply.lines().count(), 1);
}

#[test]
fn a_client_that_goes_away_leaves_nothing_of_its_request() {
    let mut pair = Pair::new();
    pair.ask("KEYS *");
    let (a, _) = pair.one_at("a:1");
    let (b, _) = pair.one_at("b:1");
    pair.rig.engine.on_client_lost(pair.rig.session);
    pair.rig.engine.on_client_closed(pair.rig.session);
    pair.says(a, "*0\r\n");
    pair.says(b, "*0\r\n");
    assert_eq!(pair.rig.engine.sessions(), 0);
}

#[test]
fn flushing_waits_while_a_slot_moves() {
    let mut pair = Pair::new();
    let state = SlotState::Preparing { from: GroupIndex(0), to: GroupIndex(1) };
    let halves = |slot| SlotState::Stable(GroupIndex(u16::from(slot >= 512)));
    pair.install(3, |slot| if slot == 7 { state } else { halves(slot) });
    pair.ask("FLUSHALL");
    assert!(pair.at("a:1").is_empty() && pair.at("b:1").is_empty());
    assert_eq!(pair.rig.replies(), "");
    pair.install(4, halves);
    assert_eq!([pair.at("a:1").len(), pair.at("b:1").len()], [1, 1]);
}

#[test]
fn a_scan_visits_each_group_once_while_nothing_changes() {
    let mut pair = Pair::new();
    let (server, from, next) = pair.page(0, 5);
    assert_eq!((server.as_str(), from.as_str()), ("a:1", "0"));
    let (server, from, next) = pair.page(next, 0);
    assert_eq!((server.as_str(), from.as_str()), ("a:1", "5"));
    let (server, from, next) = pair.page(next, 0);
    assert_eq!((server.as_str(), from.as_str()), ("b:1", "0"));
    assert_eq!(next, 0);
}

#[test]
fn a_scan_revisits_groups_that_received_slots_while_it_ran() {
    let mut pair = Pair::new();
    let (_, _, next) = pair.page(0, 0);
    let (_, _, next) = pair.page(next, 9);
    // The slots of group 2 move to group 1, which was already visited.
    pair.install(3, |_| SlotState::Stable(GroupIndex(0)));
    let (server, from, next) = pair.page(next, 0);
    assert_eq!((server.as_str(), from.as_str()), ("b:1", "9"));
    let (server, from, next) = pair.page(next, 0);
    assert_eq!((server.as_str(), from.as_str()), ("a:1", "0"), "once more");
    assert_eq!(next, 0);
}

#[test]
fn a_scan_that_looks_again_returns_only_keys_of_slots_that_moved() {
    let mut pair = Pair::new();
    let key = |of_a: bool| {
        let mut keys = (0..).map(|number| format!("k{number}"));
        let found = keys.find(|key| (crate::slots::slot(key.as_bytes()) < 512) == of_a);
        found.expect("there is one")
    };
    let (stayed, moved) = (key(true), key(false));
    let (_, _, next) = pair.page(0, 0);
    pair.install(3, |_| SlotState::Stable(GroupIndex(0)));
    let (_, _, next) = pair.page(next, 0);
    pair.ask(&format!("SCAN {next}"));
    let (a, _) = pair.one_at("a:1");
    pair.says(a, &format!("*2\r\n{}*2\r\n{}{}", bulk("0"), bulk(&stayed), bulk(&moved)));
    assert_eq!(pair.rig.replies(), format!("*2\r\n{}*1\r\n{}", bulk("0"), bulk(&moved)));
}

#[test]
fn a_proxy_with_an_older_topology_restarts_a_scan() {
    let (mut newer, mut older) = (Pair::new(), Pair::new());
    newer.install(3, |_| SlotState::Stable(GroupIndex(1)));
    let (_, _, next) = newer.page(0, 5);
    // The proxy's groups and slots are not those with which the SCAN began.
    let (server, from, next) = older.page(next, 0);
    assert_eq!((server.as_str(), from.as_str()), ("a:1", "0"));
    let (server, _, next) = newer.page(next, 0);
    assert_eq!(server, "b:1");
    // Slots have changed since the older topology, so another pass searches for missed keys.
    let (server, from, next) = newer.page(next, 0);
    assert_eq!((server.as_str(), from.as_str(), next), ("b:1", "0", 0));
}

#[test]
fn one_call_of_scan_continues_in_the_next_group_with_the_rest_of_its_count() {
    let mut pair = Pair::new();
    pair.ask("SCAN 0 count 5 MATCH * COUNT 30");
    pair.step(0, &[LOW; 20]);
    let (server, sent) = pair.step(0, &[HIGH]);
    assert_eq!((server.as_str(), sent.join(" ").as_str()), ("b:1", "SCAN 0 COUNT 19 MATCH *"));
    let (next, keys) = pair.scanned();
    assert_eq!((next, keys.len(), keys[20].as_str()), (0, 21, HIGH));
}

#[test]
fn a_scan_that_cannot_continue_in_the_next_group_returns_what_it_has() {
    let mut pair = Pair::new();
    pair.ask("SCAN 0");
    pair.step(0, &[LOW]);
    let (b, _) = pair.one_at("b:1");
    pair.says(b, "-ERR not now\r\n");
    let (next, keys) = pair.scanned();
    assert_eq!(keys, [LOW]);
    let (server, from, next) = pair.page(next, 0);
    assert_eq!((server.as_str(), from.as_str(), next), ("b:1", "0", 0));
}

#[test]
fn a_scan_of_a_huge_table_advances_with_cursors_of_14_digits() {
    let mut pair = Pair::new();
    let (_, _, next) = pair.page(0, (1 << 27) + 5);
    assert!(next < 10_u64.pow(14));
    pair.ask(&format!("SCAN {next} COUNT 1"));
    // These cursors differ from the client's only in bits that do not fit.
    assert_eq!(pair.step((1 << 30) + (1 << 27) + 5, &[LOW]).1[1], "134217733");
    assert_eq!(pair.step((1 << 30) + (1 << 26) + 5, &[LOW]).1[1], "1207959557");
    let (next, keys) = pair.scanned();
    assert!(next < 10_u64.pow(14) && keys.len() == 2);
    assert_eq!(pair.page(next, 0).1, "67108869");
}

#[test]
fn a_server_cursor_that_is_too_large_is_an_error() {
    let mut pair = Pair::new();
    pair.ask("SCAN 0");
    let (a, _) = pair.one_at("a:1");
    pair.says(a, &format!("*2\r\n{}*0\r\n", bulk(&(1_u64 << 40).to_string())));
    assert!(pair.rig.replies().starts_with("-ERR the cursor of the server does not fit"));
}

/// The digest of `return 1`.
const NAME: &str = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";

#[test]
fn a_known_script_is_loaded_once_on_each_connection_right_before_it_is_called() {
    let mut pair = Pair::new();
    pair.rig.engine.on_client_bytes(
        pair.rig.session,
        b"*4\r\n$4\r\nEVAL\r\n$8\r\nreturn 1\r\n$1\r\n1\r\n$1\r\nk\r\n",
    );
    pair.serve();
    pair.rig.answer();
    pair.rig.replies();
    let call = format!("EVALSHA {NAME} 1 k");
    pair.ask(&call);
    pair.ask(&call);
    let sent = [pair.at("a:1"), pair.at("b:1")].concat();
    let [(backend, sent)] = &sent[..] else { panic!("not one connection: {sent:?}") };
    let names: Vec<&str> = sent.iter().map(|request| request[0].as_str()).collect();
    assert_eq!(names, ["SCRIPT", "EVALSHA", "EVALSHA"]);
    assert_eq!(sent[0], ["SCRIPT", "LOAD", "return 1"]);
    let backend = *backend;
    pair.says(backend, &format!("{}:1\r\n:1\r\n", bulk(NAME)));
    assert_eq!(pair.rig.replies(), ":1\r\n:1\r\n", "nobody is given the reply to SCRIPT LOAD");
    // Another client flushes the server's scripts.
    pair.ask(&call);
    pair.rig.sent(backend);
    pair.says(backend, "-NOSCRIPT No matching script. Please use EVAL.\r\n");
    pair.ask(&call);
    assert_eq!(requests(&pair.rig.sent(backend)).len(), 2, "it is loaded anew");
}

#[test]
fn an_unknown_script_goes_to_its_server_as_it_is() {
    let mut pair = Pair::new();
    pair.ask(&format!("EVALSHA {NAME} 1 k"));
    let sent = [pair.at("a:1"), pair.at("b:1")].concat();
    assert_eq!(sent.len(), 1);
    assert_eq!(sent[0].1.len(), 1);
}

#[test]
fn each_wait_ends_on_its_own_terms_regardless_of_other_waits() {
    let mut pair = Pair::new();
    pair.ask("WAIT 9 0");
    let (a, at_a) = pair.one_at("a:1");
    assert_eq!(at_a, [vec!["INCR", "__codis_acks__"], vec!["WAIT", "9", "50"]]);
    let (b, _) = pair.one_at("b:1");
    let patient = pair.rig.session;
    pair.rig.session = pair.rig.engine.on_client_open(2, None);
    pair.ask("WAIT 1 70");
    assert!(pair.at("a:1").is_empty(), "a round is under way");
    for backend in [a, b] {
        pair.says(backend, "+OK\r\n:2\r\n");
    }
    assert_eq!(pair.rig.replies(), "", "that mark was older than its writes");
    let (_, at_a) = pair.one_at("a:1");
    assert_eq!(at_a[1], ["WAIT", "1", "50"], "the least that anyone wants");
    let (_, _) = pair.one_at("b:1");
    for backend in [a, b] {
        pair.says(backend, "+OK\r\n:2\r\n");
    }
    assert_eq!(pair.rig.replies(), ":2\r\n");
    // The other client disconnects.
    pair.rig.engine.on_client_lost(patient);
    pair.rig.engine.on_client_closed(patient);
    for address in ["a:1", "b:1"] {
        let (backend, _) = pair.one_at(address);
        pair.says(backend, "+OK\r\n:2\r\n");
        assert_eq!(
            pair.at(address).into_iter().flat_map(|(_, sent)| sent).collect::<Vec<_>>(),
            NOTHING
        );
    }
    assert_eq!(pair.rig.engine.sessions(), 1);
}

#[test]
fn a_wait_without_a_timeout_ends_when_its_client_stops_sending() {
    let mut pair = Pair::new();
    pair.ask("WAIT 9 0");
    assert!(
        !pair.rig.engine.core.sessions[pair.rig.session].flags.contains(Flags::PAUSED),
        "it is read from"
    );
    pair.rig.engine.on_client_eof(pair.rig.session);
    for address in ["a:1", "b:1"] {
        let (backend, _) = pair.one_at(address);
        pair.says(backend, "+OK\r\n:2\r\n");
    }
    assert_eq!(pair.rig.replies(), ":2\r\n");
    assert!(pair.at("a:1").is_empty(), "nobody waits any more");
}

#[test]
fn a_wait_ends_in_a_transaction_and_when_its_client_is_unblocked() {
    let answer = |pair: &mut Pair| {
        for address in ["a:1", "b:1"] {
            let (backend, _) = pair.one_at(address);
            pair.says(backend, "+OK\r\n:2\r\n");
        }
        pair.rig.replies()
    };
    let mut pair = Pair::new();
    pair.ask("WAIT 9 0");
    assert!(pair.rig.engine.unblock(pair.rig.engine.core.sessions[pair.rig.session].client, false));
    assert_eq!(answer(&mut pair), ":2\r\n");
    assert!(
        !pair.rig.engine.unblock(pair.rig.engine.core.sessions[pair.rig.session].client, false),
        "it does not wait any more"
    );
    for words in ["MULTI", "WAIT 9 0", "EXEC"] {
        pair.ask(words);
    }
    assert_eq!(answer(&mut pair), "+OK\r\n+QUEUED\r\n*1\r\n:2\r\n");
}

#[test]
fn a_wait_ends_at_once_when_its_client_is_unblocked_with_an_error() {
    let mut pair = Pair::new();
    pair.ask("WAIT 9 0");
    let client = pair.rig.engine.core.sessions[pair.rig.session].client;
    assert!(pair.rig.engine.unblock(client, true));
    assert_eq!(pair.rig.replies(), "-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n");
    assert!(!pair.rig.engine.unblock(client, true), "it does not wait any more");
    for address in ["a:1", "b:1"] {
        let (backend, _) = pair.one_at(address);
        pair.says(backend, "+OK\r\n:2\r\n");
    }
    assert_eq!(pair.rig.replies(), "");
}

#[test]
fn ping_says_busy_while_every_master_is_busy_with_a_script() {
    let busy = "-BUSY Redis is busy running a script.\r\n";
    let mut pair = Pair::new();
    pair.ask("PING");
    assert_eq!(pair.rig.replies(), "+PONG\r\n");
    pair.ask("GET k");
    let mut asked = [pair.at("a:1"), pair.at("b:1")].concat();
    pair.says(asked.remove(0).0, busy);
    assert_eq!(pair.rig.replies(), busy);
    for (other, answer) in [(busy, busy), ("+PONG\r\n", "+PONG\r\n")] {
        pair.ask("PING");
        let (a, _) = pair.one_at("a:1");
        let (b, _) = pair.one_at("b:1");
        pair.says(a, busy);
        pair.says(b, other);
        assert_eq!(pair.rig.replies(), answer);
    }
    pair.rig.to(5_000_000);
    pair.ask("PING");
    assert_eq!(pair.rig.replies(), "+PONG\r\n", "nobody has been busy for a while");
}

/// A server's reply to COMMAND INFO about a read command with one key.
const KNOWN: &str =
    "*1\r\n*6\r\n$1\r\nx\r\n:-2\r\n*2\r\n+readonly\r\n+module\r\n:1\r\n:1\r\n:1\r\n";
const UNKNOWN: &str = "*1\r\n*-1\r\n";

#[test]
fn a_command_that_only_some_masters_know_runs_there() {
    let mut pair = Pair::new();
    let of_b = |key: &&str| crate::slots::slot(key.as_bytes()) >= 512;
    let key = ["a", "b", "c", "d", "e", "f"].into_iter().find(of_b).expect("one of them");
    pair.ask(&format!("X.GET {key}"));
    let (a, asked) = pair.one_at("a:1");
    assert_eq!(asked, [["COMMAND", "INFO", "x.get"]]);
    let (b, asked) = pair.one_at("b:1");
    assert_eq!(asked, [["COMMAND", "INFO", "x.get"]]);
    pair.says(a, UNKNOWN);
    assert_eq!(pair.rig.replies(), "", "the other one may know it");
    pair.says(b, KNOWN);
    let (b, sent) = pair.one_at("b:1");
    assert_eq!(sent, [["X.GET", key]]);
    pair.says(b, "$1\r\n1\r\n");
    assert_eq!(pair.rig.replies(), "$1\r\n1\r\n");
    assert!(pair.at("a:1").is_empty());
}

#[test]
fn a_search_over_several_servers_is_refused_and_says_why() {
    let mut pair = Pair::new();
    pair.ask("FT.SEARCH names ann");
    for address in ["a:1", "b:1"] {
        let (backend, _) = pair.one_at(address);
        pair.says(backend, KNOWN);
    }
    let reply = pair.rig.replies();
    assert!(
        reply.starts_with("-ERR 'ft.search' is not supported by this proxy: it sees only"),
        "{reply}"
    );
    assert!(pair.at("a:1").is_empty() && pair.at("b:1").is_empty());
}

#[test]
fn a_learned_command_is_looked_up_again_after_a_server_was_down() {
    let mut pair = Pair::new();
    pair.ask("X.GET k");
    for address in ["a:1", "b:1"] {
        let (backend, _) = pair.one_at(address);
        pair.says(backend, UNKNOWN);
    }
    assert!(pair.rig.replies().starts_with("-ERR unknown command 'X.GET'"));
    let a = pair.rig.engine.core.backend_at(0, Lane::own(0), 0);
    pair.rig.engine.on_backend_closed(a, "restarted");
    pair.rig.to(100_000);
    pair.serve();
    pair.ask("X.GET k");
    assert_eq!(pair.one_at("a:1").1, [["COMMAND", "INFO", "x.get"]]);
}

#[test]
fn a_transaction_does_not_run_without_a_command_that_no_server_could_be_asked_about() {
    let mut pair = Pair::new();
    let backends: Vec<BackendId> = pair.rig.engine.core.backends.iter().map(|(id, _)| id).collect();
    backends.iter().for_each(|backend| pair.rig.engine.on_backend_closed(*backend, "gone"));
    pair.ask("MULTI");
    pair.ask("X.SET k 1");
    pair.ask("EXEC");
    let replies = pair.rig.replies();
    let [begun, refused, aborted] = replies.lines().collect::<Vec<_>>()[..] else {
        panic!("{replies}")
    };
    assert_eq!(begun, "+OK");
    assert!(refused.starts_with("-ERR backend a:1 is down: gone"), "{refused}");
    assert!(aborted.starts_with("-EXECABORT "), "{aborted}");
}

#[test]
fn random_keys_are_drawn_from_every_group_that_has_some() {
    let mut pair = Pair::new();
    pair.ask("SELECT 1");
    let mut drawn = [0; 2];
    for _ in 0..100 {
        pair.ask("RANDOMKEY");
        for address in ["a:1", "b:1"] {
            let (backend, _) = pair.one_at(address);
            pair.says(backend, ":5\r\n*0\r\n");
        }
        for (place, address) in ["a:1", "b:1"].into_iter().enumerate() {
            for (backend, sent) in pair.at(address) {
                assert_eq!(sent, [["RANDOMKEY"]]);
                drawn[place] += 1;
                pair.says(backend, "-ERR enough\r\n");
            }
        }
    }
    assert!(drawn.iter().all(|count| *count > 20), "{drawn:?}");
}

#[test]
fn a_script_that_a_busy_server_did_not_load_is_loaded_before_the_next_call() {
    let mut pair = Pair::new();
    let script = b"*4\r\n$4\r\nEVAL\r\n$8\r\nreturn 1\r\n$1\r\n1\r\n$1\r\nk\r\n";
    pair.rig.engine.on_client_bytes(pair.rig.session, script);
    pair.serve();
    pair.rig.answer();
    pair.rig.replies();
    let call = format!("EVALSHA {NAME} 1 k");
    pair.ask(&call);
    let backend = [pair.at("a:1"), pair.at("b:1")].concat()[0].0;
    pair.says(backend, &"-BUSY Redis is busy running a script.\r\n".repeat(2));
    pair.ask(&call);
    let sent = requests(&pair.rig.sent(backend));
    assert_eq!(sent[0], ["SCRIPT", "LOAD", "return 1"]);
}

#[test]
fn a_wait_for_more_replicas_gets_its_own_rounds() {
    let mut pair = Pair::new();
    for server in &mut pair.rig.engine.core.routes.servers {
        server.health.online_replicas = 2;
    }
    pair.ask("WAIT 2 0");
    let mut wanted = Vec::new();
    for client in 2..5 {
        pair.rig.session = pair.rig.engine.on_client_open(client, None);
        pair.ask("WAIT 1 0");
        for address in ["a:1", "b:1"] {
            let (backend, sent) = pair.one_at(address);
            wanted.push(sent[1][1].clone());
            pair.says(backend, "+OK\r\n:1\r\n");
        }
    }
    assert_eq!(wanted, ["2", "2", "1", "1", "2", "2"]);
}

#[test]
fn keys_are_listed_although_their_slot_moves_meanwhile() {
    let mut pair = Pair::new();
    let mut keys = (0..).map(|number| format!("k{number}"));
    let key = &keys.find(|key| crate::slots::slot(key.as_bytes()) < 512).expect("there is one");
    pair.ask("KEYS *");
    let (a, _) = pair.one_at("a:1");
    let (b, _) = pair.one_at("b:1");
    pair.says(a, &format!("*1\r\n{}", bulk(key)));
    pair.install(3, |_| SlotState::Stable(GroupIndex(1)));
    pair.says(b, "*0\r\n");
    assert_eq!(pair.rig.replies(), format!("*1\r\n{}", bulk(key)));
}

#[test]
fn a_command_that_only_a_lost_master_may_know_is_not_called_unknown() {
    let mut pair = Pair::new();
    let b = pair.rig.engine.core.backend_at(1, Lane::own(0), 0);
    pair.rig.engine.on_backend_closed(b, "gone");
    pair.ask("X.GET k");
    let (a, _) = pair.one_at("a:1");
    pair.says(a, UNKNOWN);
    let reply = pair.rig.replies();
    assert!(reply.starts_with("-ERR backend b:1 is down: gone"), "{reply}");
}

#[test]
fn a_proxy_that_was_shut_out_visits_all_groups_in_a_later_pass() {
    let (mut one, mut other) = (Pair::new(), Pair::new());
    let back = |slot| SlotState::Stable(GroupIndex(u16::from(slot > 512)));
    let (_, _, next) = one.page(0, 0);
    one.install(3, |_| SlotState::Stable(GroupIndex(0)));
    let (_, _, next) = one.page(next, 9);
    one.install(4, back);
    let (_, _, next) = one.page(next, 0);
    other.rig.engine.fans.on_fenced_out(&"b:1".into());
    other.install(4, back);
    let (server, _, next) = other.page(next, 0);
    assert_eq!(server, "a:1");
    assert_ne!(next, 0, "slots may have moved away and back");
    let (server, _, next) = other.page(next, 0);
    assert_eq!((server.as_str(), next), ("b:1", 0));
}
