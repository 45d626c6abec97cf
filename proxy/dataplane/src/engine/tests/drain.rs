//! Tests of how a draining proxy closes its sessions.

use super::*;

const SECOND_US: u64 = 1_000_000;

impl Rig {
    /// Lets time pass, and returns whether the session was closed.
    fn is_closed_after(&mut self, us: u64) -> bool {
        self.engine.set_now(self.engine.core.now_us + us);
        self.engine.on_tick();
        let close = Effect::CloseClient { session: self.session };
        self.serve().contains(&close)
    }
}

#[test]
fn a_busy_client_is_closed_after_its_reply() {
    let mut rig = Rig::new(settings());
    let shared = rig.backend("a:1", 0);
    rig.ask("*2 $3 GET $1 k ");
    rig.sent(shared);
    rig.engine.drain(10 * SECOND_US);
    assert!(rig.serve().is_empty(), "its request is in flight");
    rig.engine.on_backend_bytes(shared, b"$1\r\n1\r\n");
    rig.serve();
    assert_eq!(rig.replies(), "$1\r\n1\r\n");
    assert_eq!(rig.serve(), [Effect::CloseClient { session: rig.session }]);
    assert!(rig.engine.closes_in_order(rig.session), "it has time to read the reply");
}

#[test]
fn the_last_reply_is_known_to_be_the_last() {
    let mut rig = Rig::new(settings());
    let last = |rig: &mut Rig, request: &str| {
        rig.ask(request);
        let segment = rig.engine.take_client_output(rig.session).expect("a reply");
        let ends = rig.engine.ends_with_output(rig.session, segment.len());
        rig.engine.on_client_sent(rig.session, segment.len());
        ends
    };
    assert!(!last(&mut rig, "*1 $4 PING "));
    rig.engine.drain(10 * SECOND_US);
    assert!(!last(&mut rig, "*1 $5 MULTI "), "the transaction is open");
    assert!(!last(&mut rig, "*1 $4 EXEC *2 $4 ECHO"), "another request has begun");
    assert!(last(&mut rig, " $1 a "));
}

#[test]
fn an_active_client_gets_time_for_another_request() {
    let mut rig = Rig::new(settings());
    rig.engine.drain(10 * SECOND_US);
    assert!(rig.serve().is_empty());
    assert!(!rig.is_closed_after(SECOND_US));
    rig.ask("*2 $6 CLIENT $2 ID ");
    assert_eq!(rig.replies(), ":1\r\n");
    assert!(rig.serve().is_empty(), "it is being set up");
    rig.ask("*2 $4 ECHO $1 a ");
    assert_eq!(rig.replies(), "$1\r\na\r\n");
    assert_eq!(rig.serve(), [Effect::CloseClient { session: rig.session }]);
}

#[test]
fn an_idle_client_is_not_waited_for() {
    let mut rig = Rig::new(settings());
    rig.engine.set_now(3 * SECOND_US);
    rig.engine.drain(10 * SECOND_US);
    assert_eq!(rig.serve(), [Effect::CloseClient { session: rig.session }]);
    assert!(!rig.engine.closes_in_order(rig.session));
}

#[test]
fn the_rest_of_a_request_is_waited_for_but_not_for_ever() {
    for comes in [true, false] {
        let mut rig = Rig::new(settings());
        rig.ask("*1 $4 PI");
        rig.engine.drain(10 * SECOND_US);
        assert!(!rig.is_closed_after(4 * SECOND_US));
        if comes {
            rig.ask("NG ");
            assert_eq!(rig.replies(), "+PONG\r\n");
        }
        assert!(rig.is_closed_after(SECOND_US));
    }
}

#[test]
fn an_open_transaction_is_waited_for() {
    let mut rig = Rig::new(settings());
    rig.ask("*1 $5 MULTI ");
    assert_eq!(rig.replies(), "+OK\r\n");
    rig.engine.drain(10 * SECOND_US);
    assert!(!rig.is_closed_after(SECOND_US));
    rig.ask("*2 $4 ECHO $1 a *1 $4 EXEC ");
    assert_eq!(rig.replies(), "+QUEUED\r\n*1\r\n$1\r\na\r\n");
    assert!(rig.is_closed_after(0));
}

#[test]
fn a_pipeline_that_begins_without_a_reply_is_run_to_its_end() {
    let skip = "*3 $6 CLIENT $5 REPLY $4 SKIP ";
    let echo = "*2 $4 ECHO $1 a *2 $4 ECHO $1 b ";
    let off = "*3 $6 CLIENT $5 REPLY $3 OFF *2 $4 ECHO $1 a *3 $6 CLIENT $5 REPLY $2 ON ";
    for (packets, replies) in [
        ([&*format!("{skip}{echo}"), ""], "$1\r\nb\r\n"),
        ([skip, echo], "$1\r\nb\r\n"),
        ([off, ""], "+OK\r\n"),
    ] {
        let mut rig = Rig::new(settings());
        rig.engine.drain(10 * SECOND_US);
        packets.into_iter().for_each(|packet| rig.ask(packet));
        assert_eq!(rig.replies(), replies, "{packets:?}");
        assert_eq!(rig.serve(), [Effect::CloseClient { session: rig.session }], "{packets:?}");
    }
}

#[test]
fn in_the_second_half_a_client_that_tracks_keys_is_no_longer_read_from() {
    let mut rig = Rig::new(settings());
    rig.run("HELLO 3");
    rig.run("CLIENT TRACKING ON");
    rig.run("GET k");
    rig.replies();
    let own = rig.tracker("a:1");
    rig.sent(own);
    rig.engine.drain(SECOND_US);
    assert!(!rig.is_closed_after(SECOND_US / 2), "its request is in flight");
    rig.ask(GET);
    rig.engine.on_backend_bytes(own, b"$1\r\n1\r\n");
    rig.serve();
    assert_eq!(rig.replies(), "$1\r\n1\r\n");
    assert_eq!(rig.serve(), [Effect::CloseClient { session: rig.session }]);
}

#[test]
fn many_idle_clients_are_closed_one_after_another() {
    let mut rig = Rig::new(settings());
    for client in 2..=2_000 {
        rig.engine.on_client_open(client, None);
    }
    rig.engine.set_now(3 * SECOND_US);
    rig.engine.drain(10 * SECOND_US);
    let mut closed = Vec::new();
    for _ in 0..=10 {
        closed.push(rig.serve().len());
        rig.engine.set_now(rig.engine.core.now_us + SECOND_US / 10);
        rig.engine.on_tick();
    }
    assert_eq!(closed.iter().sum::<usize>(), 2_000);
    assert!(closed.iter().all(|closed| *closed <= 200), "{closed:?}");
}

#[test]
fn a_client_that_arrives_late_has_time_for_a_request() {
    let mut rig = Rig::new(settings());
    rig.engine.drain(10 * SECOND_US);
    rig.serve();
    rig.session = rig.engine.on_client_open(2, None);
    assert!(!rig.is_closed_after(SECOND_US / 2));
    rig.ask("*1 $4 PING ");
    assert_eq!(rig.replies(), "+PONG\r\n");
    assert!(!rig.is_closed_after(SECOND_US / 2), "the next request may be on its way");
    assert!(rig.is_closed_after(2 * SECOND_US));
}

#[test]
fn a_transaction_that_only_published_is_over_after_exec() {
    let mut rig = Rig::new(settings());
    let shared = rig.backend("a:1", 0);
    rig.ask("*1 $5 MULTI *3 $7 PUBLISH $1 c $1 m *1 $4 EXEC ");
    rig.sent(shared);
    rig.engine.on_backend_bytes(shared, b":0\r\n");
    rig.serve();
    assert_eq!(rig.replies(), "+OK\r\n+QUEUED\r\n*1\r\n:0\r\n");
    rig.engine.set_now(3 * SECOND_US);
    rig.engine.drain(10 * SECOND_US);
    assert_eq!(rig.serve(), [Effect::CloseClient { session: rig.session }]);
}

#[test]
fn a_send_may_be_reported_late_while_nothing_follows_from_it_and_the_client_counts_as_idle() {
    let mut rig = Rig::new(settings());
    let mut allows = |request: &str| {
        rig.ask(request);
        while rig.engine.next_dirty_session().is_some() {}
        let segment = rig.engine.take_client_output(rig.session).expect("a reply");
        let is_allowed = rig.engine.allow_late_sent(rig.session, segment.len());
        rig.engine.set_now(rig.engine.core.now_us + 3 * SECOND_US);
        rig.engine.on_client_sent(rig.session, segment.len());
        is_allowed.then(|| rig.engine.client_info(rig.session).idle_s)
    };
    assert_eq!(allows("*1 $4 PING "), Some(3));
    assert_eq!(allows("*1 $4 QUIT "), None);
}
