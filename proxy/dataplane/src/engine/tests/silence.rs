//! Servers that are silent, with the default timeouts.

use super::waits::POP;
use super::*;

const SET: &str = "*3 $3 SET $1 k $1 v ";
const PING: &str = "*1 $4 PING ";

/// A proxy with the default limits on a silence.
pub(super) fn patient() -> Rig {
    let defaults = Settings::new(&ProxyConfig::default(), "token");
    let Settings { recv_timeout_us, send_timeout_us, silent_us, late_us, .. } = defaults;
    Rig::new(Settings { recv_timeout_us, send_timeout_us, silent_us, late_us, ..settings() })
}

impl Rig {
    /// Continues as a new client. Returns the previous one.
    pub(super) fn next_client(&mut self) -> SessionId {
        let client = self.engine.sessions() as u64 + 1;
        std::mem::replace(&mut self.session, self.engine.on_client_open(client, None))
    }

    fn is_explained(&self) -> bool {
        self.engine.core.silences().iter().any(|master| master.is_explained())
    }
}

#[test]
fn a_write_waits_for_a_silent_server_until_the_timeout() {
    for (ms, is_answered) in [(1_500, true), (29_900, true), (30_100, false)] {
        let mut rig = patient();
        let shared = rig.backend("a:1", 0);
        rig.ask(SET);
        rig.sent(shared);
        rig.to(ms * 1000);
        if is_answered {
            assert_eq!(rig.words(shared), PING, "its machine gets something to acknowledge");
            rig.says(shared, "+OK\r\n+PONG\r\n");
        }
        let reply = rig.replies();
        assert!(
            reply.ends_with(if is_answered { "+OK\r\n" } else { "recv_timeout\r\n" }),
            "{reply}"
        );
    }
}

#[test]
fn only_work_that_may_take_long_explains_a_silence() {
    let large = format!("SET k {}", "v".repeat(1_500_000));
    for (requests, is_explained) in [
        (&["GET k", "SET k v", "INCR k", "MSET k v", "HGET k f"][..], false),
        (&["MULTI", "SET k v", "GET k", "EXEC"], false),
        (&["BLPOP k 0"], false),
        (&["GET k", "DEL k"], true),
        (&["LPOS k absent"], true),
        (&["EVAL x 1 k"], true),
        (&["MULTI", "SET k v", "SMEMBERS k", "EXEC"], true),
        (&[&large], true),
    ] {
        let mut rig = patient();
        rig.runs(requests);
        rig.to(3_000_000);
        assert_eq!(rig.is_explained(), is_explained, "{:.40}", requests.join(", "));
    }
}

#[test]
fn work_that_is_sent_to_a_silent_server_explains_nothing() {
    for (later_ms, is_explained) in [(10, true), (100, false)] {
        let mut rig = patient();
        rig.to(5_000_000);
        rig.ask(GET);
        rig.to(5_000_000 + later_ms * 1000);
        rig.next_client();
        rig.runs(&["SELECT 1", "SINTER k"]);
        rig.to(8_000_000);
        // The other connection has just had its handshake.
        rig.engine.core.backends.iter_mut().for_each(|(_, it)| it.times.heard_us = 0);
        assert_eq!(rig.is_explained(), is_explained, "{later_ms}");
    }
}

#[test]
fn a_failover_ends_the_wait_for_a_silent_master_but_a_promotion_does_not() {
    for is_failing_over in [false, true] {
        let mut rig = patient();
        let shared = rig.backend("a:1", 0);
        rig.runs(&["DEL k"]);
        rig.sent(shared);
        rig.to(2_000_000);
        let mut next = Arc::unwrap_or_clone(one_group(2, "a:1", &[]));
        next.slots.iter_mut().for_each(|slot| slot.locked = true);
        next.groups[0].tenure.is_failing_over = is_failing_over;
        rig.engine.on_topology(&Arc::new(next));
        rig.engine.finish_turn();
        assert_eq!(rig.serve().contains(&Effect::Settled { epoch: 2 }), is_failing_over);
        assert_eq!(rig.replies().contains("may have run"), is_failing_over);
    }
}

#[test]
fn a_proxy_that_has_missed_the_start_of_a_failover_does_not_wait_for_the_old_master() {
    for replicas in [&[][..], &["a:1"]] {
        let mut rig = patient();
        let shared = rig.backend("a:1", 0);
        rig.runs(&["DEL k"]);
        rig.sent(shared);
        rig.to(2_000_000);
        rig.install("b:1", replicas);
        rig.to(2_500_000);
        assert!(rig.replies().contains("from a replaced server"), "{replicas:?}");
    }
}

#[test]
fn a_connection_is_broken_if_its_machine_acknowledges_nothing() {
    let mut rig = patient();
    let shared = rig.backend("a:1", 0);
    rig.ask(SET);
    rig.sent(shared);
    for (ms, is_checked) in [(2_900, false), (3_000, true)] {
        rig.to(ms * 1000);
        let effects = rig.engine.take_effects(Vec::new());
        assert_eq!(effects.contains(&Effect::CheckAcks { backend: shared }), is_checked);
    }
    rig.engine.on_unacknowledged(shared);
    assert!(rig.replies().contains("its machine acknowledges nothing"));
}

#[test]
fn a_new_connection_to_a_busy_server_waits_as_long_as_the_established_ones() {
    let mut rig = patient();
    let shared = rig.backend("a:1", 0);
    rig.ask(POP);
    let own = rig.only_dedicated("a:1");
    rig.engine.take_effects(Vec::new());
    rig.engine.on_backend_open(own);
    let greeting = rig.sent(own);
    rig.to(10_000_000);
    assert_eq!((rig.replies(), rig.words(shared)), (String::new(), PING.into()));
    rig.engine.on_backend_bytes(own, &rig.greet(&greeting, "a:1"));
    assert!(rig.words(own).contains("BLPOP"));
}

#[test]
fn a_new_connection_to_a_busy_server_ends_with_the_timeout_for_replies() {
    let defaults = Settings::new(&ProxyConfig::default(), "token");
    let recv_timeout_us = settings().connect_timeout_us + defaults.silent_us / 2;
    let mut rig =
        Rig::new(Settings { recv_timeout_us, silent_us: defaults.silent_us, ..settings() });
    rig.ask(POP);
    let (own, began_us) = (rig.only_dedicated("a:1"), rig.engine.core.now_us);
    rig.engine.take_effects(Vec::new());
    rig.engine.on_backend_open(own);
    for (us, has_failed) in [(recv_timeout_us - 1, false), (recv_timeout_us, true)] {
        rig.to(began_us + us);
        assert_eq!(rig.engine.core.backends[own].counters.timeouts > 0, has_failed, "{us}");
    }
}

#[test]
fn reads_leave_a_silent_replica_if_they_can_and_wait_for_it_otherwise() {
    for is_pipelined in [false, true] {
        let mut rig = patient();
        rig.install("a:1", &["b:1"]);
        rig.ask(GET);
        rig.serve();
        rig.answer();
        rig.replies();
        let (main, copy) = (rig.backend("a:1", 0), rig.backend("b:1", 0));
        rig.ask(&GET.repeat(usize::from(is_pipelined) * 2));
        let other = rig.next_client();
        rig.ask(GET);
        rig.sent(copy);
        rig.to(1_000_000);
        rig.engine.finish_turn();
        assert_eq!(rig.words(main), GET);
        rig.says(main, "$1\r\n1\r\n");
        assert_eq!(rig.replies(), "$1\r\n1\r\n");
        if is_pipelined {
            rig.sent(copy);
            rig.says(copy, "$1\r\n2\r\n$1\r\n3\r\n$1\r\n4\r\n+PONG\r\n");
            assert_eq!(rig.replies(), "");
            rig.session = other;
            assert_eq!(rig.replies(), "$1\r\n2\r\n$1\r\n3\r\n");
        }
        rig.turn();
    }
}
