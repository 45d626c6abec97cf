//! Sessions that use tracking: which invalidations they receive, and when.

use super::settle::groups;
use super::*;
use crate::engine::core::connections::backend::{Role, State};

const ON_B: SlotState = SlotState::Stable(GroupIndex(1));
const ALL: &str = ">2\r\n$10\r\ninvalidate\r\n_\r\n";
const OF_K: &str = ">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n";

fn request(line: &str) -> String {
    let words: Vec<&str> = line.split(' ').collect();
    let bulks = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len()));
    format!("*{}\r\n{}", words.len(), bulks.collect::<String>())
}

impl Rig {
    /// Two servers, the slot of `l` on the second one, and a session that uses tracking.
    fn tracking(options: &str) -> Self {
        let mut rig = Self::new(settings());
        rig.change(2, &[("l", ON_B)]);
        rig.run("HELLO 3");
        rig.run(&format!("CLIENT TRACKING ON{options}"));
        assert!(rig.replies().ends_with("+OK\r\n"));
        rig
    }

    /// Sends a request and lets the engine process it.
    pub(super) fn run(&mut self, line: &str) {
        self.engine.on_client_bytes(self.session, request(line).as_bytes());
        self.serve();
        self.engine.audit().expect("healthy");
    }

    /// The session's own connection to a server.
    pub(super) fn tracker(&self, address: &str) -> BackendId {
        let mut found = self.engine.core.backends.iter().filter(|(_, backend)| {
            backend.role == Role::Tracker && &*backend.address == address && !backend.retired
        });
        found.next().expect("there is one").0
    }

    fn answers(&mut self, backend: BackendId, bytes: &str) {
        self.sent(backend);
        self.engine.on_backend_bytes(backend, bytes.as_bytes());
        self.serve();
        self.engine.audit().expect("healthy");
    }
}

#[test]
fn all_keys_are_invalidated_after_the_last_reply_of_the_server_that_a_slot_leaves() {
    let mut rig = Rig::tracking("");
    rig.run("GET k");
    let a = rig.tracker("a:1");
    rig.sent(a);
    rig.engine.on_topology(&Arc::new(groups(3, &["a:1", "b:1"], &[("l", ON_B), ("k", ON_B)])));
    assert!(rig.settled().is_empty());
    assert_eq!(rig.replies(), "", "an old value may still come");
    rig.engine.on_backend_bytes(a, b"$1\r\n1\r\n");
    assert_eq!(rig.settled(), [3]);
    assert_eq!(rig.replies(), format!("$1\r\n1\r\n{ALL}"));
}

#[test]
fn a_slot_that_the_session_has_not_read_leaves_without_an_invalidation() {
    let mut rig = Rig::tracking("");
    rig.run("GET k");
    let a = rig.tracker("a:1");
    rig.answers(a, "$1\r\n1\r\n");
    rig.replies();
    rig.engine.on_topology(&Arc::new(groups(3, &["a:1", "b:1"], &[])));
    rig.serve();
    assert_eq!(rig.replies(), "");
    // A key that was read is invalidated once.
    rig.engine.on_topology(&Arc::new(groups(4, &["a:1", "b:1"], &[("k", ON_B)])));
    rig.serve();
    assert_eq!(rig.replies(), ALL);
    rig.engine.on_topology(&Arc::new(groups(5, &["a:1", "b:1"], &[])));
    rig.serve();
    assert_eq!(rig.replies(), "");
}

#[test]
fn an_invalidation_follows_the_split_reply_that_holds_the_old_value() {
    let mut rig = Rig::tracking("");
    rig.run("MGET k l");
    let (a, b) = (rig.tracker("a:1"), rig.tracker("b:1"));
    rig.answers(a, "*1\r\n$3\r\nold\r\n");
    rig.answers(a, OF_K);
    assert_eq!(rig.replies(), "");
    rig.answers(b, "*1\r\n_\r\n");
    assert_eq!(rig.replies(), format!("*2\r\n$3\r\nold\r\n_\r\n{OF_K}"));
    rig.answers(a, OF_K);
    assert_eq!(rig.replies(), OF_K);
}

#[test]
fn streams_of_two_servers_are_tracked_and_invalidated_after_their_joined_reply() {
    let mut rig = Rig::tracking(" OPTIN");
    rig.run("CLIENT CACHING YES");
    rig.run("XREAD STREAMS k l 0 0");
    rig.replies();
    let (a, b) = (rig.tracker("a:1"), rig.tracker("b:1"));
    assert_eq!(rig.lines(a), ["CLIENT CACHING YES", "MULTI", "XREAD STREAMS k 0", "EXEC"]);
    let found = |key: &str| format!("+OK\r\n+OK\r\n+QUEUED\r\n*1\r\n%1\r\n$1\r\n{key}\r\n*0\r\n");
    rig.answers(a, &found("k"));
    rig.answers(a, OF_K);
    assert_eq!(rig.replies(), "");
    rig.answers(b, &found("l"));
    assert_eq!(rig.replies(), format!("%2\r\n$1\r\nk\r\n*0\r\n$1\r\nl\r\n*0\r\n{OF_K}"));
}

#[test]
fn client_caching_is_sent_to_the_server_right_before_the_request() {
    let mut rig = Rig::tracking(" OPTOUT");
    rig.run("GET k");
    let a = rig.tracker("a:1");
    rig.answers(a, "_\r\n");
    rig.run("CLIENT CACHING NO");
    rig.run("CLIENT TRACKINGINFO");
    rig.run("GET k");
    let sent = String::from_utf8(rig.sent(a)).expect("text");
    assert_eq!(sent, request("CLIENT CACHING NO") + &request("GET k"));
    rig.answers(a, "+OK\r\n_\r\n");
    rig.run("GET k");
    assert_eq!(String::from_utf8(rig.sent(a)).expect("text"), request("GET k"));
}

#[test]
fn a_lost_connection_invalidates_all_keys_and_tracks_again_when_it_is_back() {
    let mut rig = Rig::tracking(" NOLOOP");
    rig.run("GET k");
    let a = rig.tracker("a:1");
    rig.answers(a, "_\r\n");
    rig.replies();
    rig.engine.on_backend_closed(a, "reset by peer");
    rig.serve();
    assert_eq!(rig.replies(), ALL);
    let due = rig.engine.next_deadline().expect("it will connect again");
    rig.engine.set_now(due);
    rig.engine.on_tick();
    let effects = rig.engine.take_effects(Vec::new());
    assert!(effects.iter().any(|e| matches!(e, Effect::Connect { backend, .. } if *backend == a)));
    rig.engine.on_backend_open(a);
    let greeting = String::from_utf8(rig.sent(a)).expect("text");
    assert!(greeting.ends_with(&request("CLIENT TRACKING ON NOLOOP")), "{greeting}");
}

#[test]
fn a_slot_that_is_being_read_when_all_keys_are_invalidated_is_invalidated_again_when_it_leaves() {
    let mut rig = Rig::tracking("");
    rig.run("GET l");
    let b = rig.tracker("b:1");
    rig.answers(b, "_\r\n");
    rig.run("GET k");
    rig.replies();
    rig.engine.on_topology(&Arc::new(groups(3, &["a:1", "b:1"], &[])));
    rig.serve();
    assert_eq!(rig.replies(), ALL);
    let a = rig.tracker("a:1");
    rig.answers(a, "$3\r\nold\r\n");
    rig.replies();
    rig.engine.on_topology(&Arc::new(groups(4, &["a:1", "b:1"], &[("k", ON_B)])));
    rig.serve();
    assert_eq!(rig.replies(), ALL);
}

#[test]
fn requests_of_a_closed_session_are_waited_for_when_their_slot_leaves() {
    let mut rig = Rig::tracking("");
    rig.run("SET k 1");
    let a = rig.tracker("a:1");
    rig.sent(a);
    rig.engine.on_client_closed(rig.session);
    rig.serve();
    rig.engine.on_topology(&Arc::new(groups(3, &["a:1", "b:1"], &[("l", ON_B), ("k", ON_B)])));
    assert!(rig.settled().is_empty());
    rig.engine.on_backend_bytes(a, b"+OK\r\n");
    assert_eq!(rig.settled(), [3]);
}

#[test]
fn watch_is_refused_while_the_sessions_connection_is_down() {
    let mut rig = Rig::tracking("");
    rig.run("GET k");
    let a = rig.tracker("a:1");
    rig.answers(a, "_\r\n");
    rig.engine.on_backend_closed(a, "reset by peer");
    rig.serve();
    rig.replies();
    rig.run("WATCH k");
    assert_eq!(rig.replies(), "-ERR backend a:1 is down: reset by peer\r\n");
}

#[test]
fn a_watch_of_a_session_that_tracks_keys_is_not_ended_by_a_command_over_several_servers() {
    let mut rig = Rig::tracking("");
    rig.run("WATCH k");
    let a = rig.tracker("a:1");
    rig.answers(a, "+OK\r\n");
    rig.replies();
    for line in ["SUNION k l", "LMPOP 2 k l LEFT", "BLPOP k l 0"] {
        rig.run(line);
        assert!(rig.replies().starts_with("-CROSSSLOT"), "{line}");
        assert!(rig.sent(a).is_empty(), "{line}");
    }
}

#[test]
fn an_exec_after_the_watching_connection_was_lost_runs_nothing() {
    let mut rig = Rig::tracking("");
    rig.run("WATCH k");
    let a = rig.tracker("a:1");
    rig.answers(a, "+OK\r\n");
    rig.engine.on_backend_closed(a, "reset by peer");
    let due = rig.engine.next_deadline().expect("it will connect again");
    rig.engine.set_now(due);
    rig.engine.on_tick();
    rig.serve();
    assert_eq!(rig.engine.core.backends[a].state, State::Ready);
    rig.replies();
    rig.run("MULTI");
    rig.run("SET k 1");
    rig.run("EXEC");
    assert_eq!(rig.replies(), "+OK\r\n+QUEUED\r\n_\r\n");
}

#[test]
fn bcast_is_confirmed_even_if_a_server_that_it_waits_for_leaves() {
    let mut rig = Rig::new(settings());
    rig.change(2, &[("l", ON_B)]);
    rig.run("HELLO 3");
    rig.replies();
    rig.engine.on_client_bytes(rig.session, request("CLIENT TRACKING ON BCAST").as_bytes());
    rig.engine.finish_turn();
    rig.engine.on_topology(&Arc::new(groups(3, &["a:1"], &[])));
    rig.engine.finish_turn();
    rig.engine.audit().expect("healthy");
    rig.serve();
    assert!(rig.replies().ends_with("+OK\r\n"));
}

#[test]
fn bcast_is_confirmed_when_every_server_tracks() {
    let mut rig = Rig::new(settings());
    rig.change(2, &[("l", ON_B)]);
    rig.run("HELLO 3");
    rig.replies();
    let line = request("CLIENT TRACKING ON BCAST");
    rig.engine.on_client_bytes(rig.session, line.as_bytes());
    rig.engine.finish_turn();
    rig.engine.audit().expect("healthy");
    assert_eq!(rig.replies(), "");
    rig.serve();
    assert_eq!(rig.replies(), "+OK\r\n");
    assert_ne!(rig.tracker("a:1"), rig.tracker("b:1"));
    // The messages of a new master have been missed until now.
    rig.engine.on_topology(&Arc::new(groups(3, &["a:1", "c:1"], &[("l", ON_B)])));
    rig.serve();
    assert!(rig.replies().contains(ALL));
    rig.tracker("c:1");
    rig.engine.on_client_closed(rig.session);
    rig.serve();
    rig.engine.audit().expect("healthy");
    assert!(rig.engine.core.backends.iter().all(|(_, backend)| backend.role != Role::Tracker));
}

#[test]
fn a_database_selected_during_the_handshake_is_selected_after_it() {
    let mut rig = Rig::tracking(" BCAST");
    let on_c = SlotState::Stable(GroupIndex(2));
    let masters = ["a:1", "b:1", "c:1"];
    rig.engine.on_topology(&Arc::new(groups(3, &masters, &[("k", on_c)])));
    let own = rig.tracker("c:1");
    rig.engine.finish_turn();
    rig.engine.take_effects(Vec::new());
    rig.engine.on_backend_open(own);
    let greeting = rig.sent(own);
    rig.replies();
    let later = request("SELECT 5") + &request("GET k");
    rig.engine.on_client_bytes(rig.session, later.as_bytes());
    let replies = rig.greet(&greeting, "a:1");
    rig.engine.on_backend_bytes(own, &replies);
    rig.serve();
    assert_eq!(rig.words(own), "*2 $6 SELECT $1 5 *2 $3 GET $1 k ");
    rig.says(own, "+OK\r\n$1\r\n5\r\n");
    assert_eq!(rig.replies(), format!("+OK\r\n{ALL}$1\r\n5\r\n"));
    rig.turn();
}

#[test]
fn bcast_does_not_report_reserved_keys() {
    let mut rig = Rig::tracking(" BCAST");
    let a = rig.tracker("a:1");
    rig.replies();
    rig.answers(a, ">2\r\n$10\r\ninvalidate\r\n*1\r\n$14\r\n__codis_wait__\r\n");
    assert_eq!(rig.replies(), "");
    rig.answers(a, OF_K);
    assert_eq!(rig.replies(), OF_K);
}

/// The connection to a server that receives the redirected invalidations.
fn receiver(rig: &Rig, address: &str) -> BackendId {
    let mut found = rig.engine.core.backends.iter().filter(|(_, backend)| {
        backend.role == Role::Receiver && &*backend.address == address && !backend.retired
    });
    found.next().expect("there is one").0
}

/// Session 1 listens in RESP2. Session 2 redirects to it and has read `k`.
fn redirected() -> Rig {
    let mut rig = Rig::new(settings());
    rig.change(2, &[("l", ON_B)]);
    rig.run("SUBSCRIBE __redis__:invalidate");
    let feeds = rig.engine.core.backends.iter().filter(|(_, feed)| !feed.in_flight.is_empty());
    let feeds: Vec<BackendId> = feeds.map(|(feed, _)| feed).collect();
    rig.answers(feeds[0], "*3\r\n$9\r\nsubscribe\r\n$20\r\n__redis__:invalidate\r\n:1\r\n");
    rig.replies();
    rig.session = rig.engine.on_client_open(2, None);
    rig.run("CLIENT TRACKING ON REDIRECT 1 NOLOOP");
    rig.run("GET k");
    let a = rig.tracker("a:1");
    let told = request("CLIENT TRACKING ON REDIRECT 7 NOLOOP");
    assert_eq!(rig.engine.core.backends[a].handshake.tracking, told.as_bytes());
    rig.answers(a, "$1\r\n1\r\n");
    assert_eq!(rig.replies(), "+OK\r\n$1\r\n1\r\n");
    rig
}

/// The message that the listener receives about these keys.
fn heard(rig: &mut Rig) -> String {
    let reader = rig.session;
    let found = rig.engine.core.sessions.iter().find(|(_, session)| session.client == 1);
    rig.session = found.expect("the listener").0;
    let heard = rig.replies();
    rig.session = reader;
    heard
}

const MESSAGE: &str = "*3\r\n$7\r\nmessage\r\n$20\r\n__redis__:invalidate\r\n";

#[test]
fn invalidations_for_a_resp2_client_go_to_its_redirect_target() {
    let mut rig = redirected();
    let a = receiver(&rig, "a:1");
    rig.answers(a, OF_K);
    assert_eq!(heard(&mut rig), format!("{MESSAGE}*1\r\n$1\r\nk\r\n"));
    assert_eq!(rig.replies(), "");
    rig.run("CLIENT GETREDIR");
    assert_eq!(rig.replies(), ":1\r\n");
    rig.run("CLIENT TRACKING OFF");
    assert!(rig.engine.core.backends.iter().all(|(_, left)| left.role != Role::Receiver));
}

#[test]
fn all_keys_are_invalidated_when_the_redirect_target_loses_its_connection() {
    let mut rig = redirected();
    let a = receiver(&rig, "a:1");
    rig.engine.on_backend_closed(a, "reset by peer");
    rig.serve();
    assert_eq!(heard(&mut rig), format!("{MESSAGE}$-1\r\n"));
    // The next read uses a connection that redirects to a new receiver.
    rig.to(1_000_000);
    rig.serve();
    rig.run("GET k");
    let tracker = rig.tracker("a:1");
    rig.answers(tracker, "$1\r\n2\r\n");
    assert_eq!(rig.replies(), "$1\r\n2\r\n");
    let a = receiver(&rig, "a:1");
    rig.answers(a, OF_K);
    assert_eq!(heard(&mut rig), format!("{MESSAGE}*1\r\n$1\r\nk\r\n"));
}

#[test]
fn a_connection_to_a_silent_server_redirects_like_any_other() {
    let mut rig = redirected();
    let mut servers = rig.engine.core.routes.servers.iter_mut();
    let server = servers.find(|server| &**server.address() == "b:1").expect("it is a master");
    server.health.silence = Some("no response".into());
    rig.run("GET l");
    assert_eq!(rig.replies(), "-ERR backend b:1 is down: no response\r\n");
    let b = rig.tracker("b:1");
    let told = request("CLIENT TRACKING ON REDIRECT 7 NOLOOP");
    assert_eq!(rig.engine.core.backends[b].handshake.tracking, told.as_bytes());
}

#[test]
fn a_client_of_another_shard_is_looked_for_once_and_gets_nothing_after_it_has_gone() {
    let mut rig = Rig::new(settings());
    rig.run("CLIENT TRACKING ON REDIRECT 99");
    rig.engine.on_answer(rig.session, 0, b":1\r\n");
    rig.run("GET k");
    let a = receiver(&rig, "a:1");
    let is_told = |rig: &mut Rig| {
        rig.engine.on_backend_bytes(a, OF_K.as_bytes());
        rig.serve().iter().any(|effect| matches!(effect, Effect::Redirect { client: 99, .. }))
    };
    assert!(is_told(&mut rig));
    // No two clients have the same id, so this one is found only by another search.
    rig.engine.on_client_open(99, None);
    assert!(is_told(&mut rig));
    rig.engine.on_redirect_lost(99);
    assert!(!is_told(&mut rig));
}

#[test]
fn a_client_that_is_on_no_shard_cannot_be_redirected_to() {
    let mut rig = Rig::new(settings());
    for (answer, reply) in [
        (":0\r\n", "-ERR The client ID you want redirect to does not exist\r\n"),
        (":1\r\n", "+OK\r\n"),
    ] {
        rig.engine
            .on_client_bytes(rig.session, request("CLIENT TRACKING ON REDIRECT 99").as_bytes());
        let effects = rig.serve();
        let asked = effects.iter().find_map(|effect| match effect {
            Effect::Ask { sequence, args, .. } => Some((*sequence, args.clone())),
            _ => None,
        });
        let (sequence, args) = asked.expect("the control thread is asked");
        assert_eq!(args, [b"99"]);
        rig.engine.on_answer(rig.session, sequence, answer.as_bytes());
        rig.serve();
        assert_eq!(rig.replies(), reply);
        rig.engine.audit().expect("healthy");
    }
    // The client has disconnected in the meantime.
    rig.engine.on_redirect_lost(99);
    rig.run("CLIENT TRACKINGINFO");
    assert!(rig.replies().contains("broken_redirect"));
}

#[test]
fn losing_a_server_does_no_harm_after_a_tracking_client_has_sent_reset() {
    let mut rig = Rig::tracking("");
    rig.run("GET k");
    let a = rig.tracker("a:1");
    rig.sent(a);
    rig.engine.on_client_lost(rig.session);
    rig.engine.on_client_closed(rig.session);
    rig.session = rig.engine.on_client_open(2, None);
    rig.engine.on_backend_lost(a, "no answer");
    rig.engine.on_backend_closed(a, "closed");
    rig.run("PING");
    assert_eq!(rig.replies(), "+PONG\r\n");
}

#[test]
fn randomkey_does_no_harm_if_its_tracking_client_was_killed() {
    let mut rig = Rig::tracking("");
    rig.run("RANDOMKEY");
    let (a, b) = (rig.tracker("a:1"), rig.tracker("b:1"));
    rig.sent(a);
    rig.sent(b);
    rig.engine.on_client_lost(rig.session);
    rig.engine.on_client_closed(rig.session);
    rig.answers(a, ":1\r\n");
    rig.answers(b, ":1\r\n");
    rig.serve();
    rig.engine.audit().expect("healthy");
}

#[test]
fn a_transaction_for_no_server_runs_its_own_requests_after_client_caching() {
    let mut rig = Rig::tracking(" OPTIN");
    for line in ["CLIENT CACHING YES", "MULTI", "PUBLISH c m", "EXEC"] {
        rig.run(line);
    }
    let backends: Vec<BackendId> =
        rig.engine.core.backends.iter().map(|(index, _)| index).collect();
    let sent: Vec<u8> = backends.into_iter().flat_map(|backend| rig.sent(backend)).collect();
    let sent = String::from_utf8(sent).expect("text");
    assert!(sent.contains("PUBLISH") && !sent.contains("EXEC"), "{sent}");
}

#[test]
fn a_watch_ends_when_the_session_begins_to_track_what_it_reads() {
    let mut rig = Rig::new(settings());
    for line in ["HELLO 3", "WATCH k"] {
        rig.run(line);
    }
    let watching = rig.only_dedicated("a:1");
    rig.answers(watching, "+OK\r\n");
    for line in ["CLIENT TRACKING ON", "MULTI", "GET k"] {
        rig.run(line);
    }
    rig.replies();
    rig.run("EXEC");
    assert_eq!(rig.replies(), "_\r\n");
}

#[test]
fn all_keys_are_invalidated_when_their_master_may_have_been_replaced() {
    let mut rig = Rig::tracking("");
    rig.run("GET k");
    rig.answers(rig.tracker("a:1"), "$1\r\nv\r\n");
    rig.replies();
    isolation::isolate(&mut rig);
    assert_eq!(rig.replies(), ALL);
}
