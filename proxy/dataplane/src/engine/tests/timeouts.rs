//! Timeouts of sessions and of servers, and the clock.

use super::*;

#[test]
fn a_steady_stream_of_requests_does_not_keep_a_frozen_server_alive() {
    let mut rig = Rig::new(settings());
    let backend = rig.backend("a:1", 0);
    for tenth in 0..20 {
        rig.to(tenth * 100_000);
        if tenth < 10 {
            assert!(rig.replies().is_empty(), "too early");
        }
        rig.ask(GET);
        rig.sent(backend);
    }
    let replies = rig.replies();
    assert!(
        replies.starts_with("-ERR backend a:1: connection lost before the reply arrived"),
        "{replies:?}"
    );
}

#[test]
fn time_and_the_slow_log_follow_the_machines_clock_when_it_is_set() {
    let mut settings = settings();
    (settings.slow_us, settings.config.slowlog_max_len) = (0, 8);
    let mut rig = Rig::new(settings);
    for (now_us, unix_us) in [(1, 1_700_000_000_000_000), (2, 1_600_000_000_000_009)] {
        rig.engine.set_now(now_us);
        rig.engine.set_unix(unix_us);
        rig.ask("*1 $4 TIME ");
        let (seconds, micros) = (unix_us / 1_000_000, unix_us % 1_000_000);
        assert_eq!(rig.replies(), format!("*2\r\n$10\r\n{seconds}\r\n$1\r\n{micros}\r\n"));
        rig.ask(GET);
        rig.answer();
        rig.replies();
        let slow = rig.engine.slowlog();
        assert_eq!(slow.first().map(|slow| slow.unix_time_s), Some(seconds));
    }
}

#[test]
fn a_large_request_that_is_still_being_sent_is_given_time() {
    let mut rig = Rig::new(settings());
    let backend = rig.backend("a:1", 0);
    let value = "v".repeat(100_000);
    rig.ask(&format!("*3 $3 SET $1 k $100000 {value} "));
    let segment = rig.engine.take_backend_output(backend).expect("a request");
    for tenth in 0..30 {
        rig.to(tenth * 100_000);
        rig.engine.on_backend_sent(backend, 1_000);
    }
    assert!(rig.replies().is_empty());
    rig.engine.on_backend_sent(backend, segment.len() - 30_000);
    rig.to(3_500_000);
    assert!(rig.replies().is_empty());
    rig.to(4_100_000);
    assert!(rig.replies().contains("backend_recv_timeout"));
}

#[test]
fn a_changed_timeout_applies_to_existing_connections() {
    let mut none = settings();
    none.recv_timeout_us = 0;
    none.send_timeout_us = 0;
    let mut rig = Rig::new(none);
    let backend = rig.backend("a:1", 0);
    rig.ask(GET);
    rig.sent(backend);
    rig.engine.on_settings(settings());
    rig.to(1_000_000);
    assert!(rig.replies().contains("backend_recv_timeout"));
}

#[test]
fn an_unauthenticated_client_has_a_shorter_idle_timeout() {
    let mut settings = settings();
    (settings.session_recv_timeout_s, settings.session_send_timeout_s) = (0, 0);
    settings.users = settings.users.with_default_password("sesame");
    for knows in [true, false] {
        let mut rig = Rig::new(settings.clone());
        if knows {
            rig.ask("*2 $4 AUTH $6 sesame ");
        }
        rig.to(59_000_000);
        assert_eq!(rig.serve(), []);
        rig.to(70_000_000);
        let cut = Effect::CloseClient { session: rig.session };
        assert_eq!(rig.serve(), if knows { vec![] } else { vec![cut] });
    }
}

#[test]
fn a_session_that_waits_for_a_slot_is_closed_after_its_idle_timeout() {
    let mut settings = settings();
    settings.session_recv_timeout_s = 10;
    let mut rig = Rig::new(settings);
    let mut locked = (*one_group(2, "a:1", &[])).clone();
    locked.slots.iter_mut().for_each(|slot| slot.locked = true);
    rig.engine.on_topology(&Arc::new(locked));
    rig.serve();
    rig.ask(GET);
    rig.to(9_000_000);
    assert_eq!(rig.serve(), []);
    rig.to(12_000_000);
    assert_eq!(rig.serve(), [Effect::CloseClient { session: rig.session }]);
}

#[test]
fn the_idle_time_of_a_client_begins_with_its_last_reply() {
    let mut settings = settings();
    settings.session_recv_timeout_s = 10;
    settings.recv_timeout_us = 0;
    let mut rig = Rig::new(settings);
    rig.ask(GET);
    let master = rig.backend("a:1", 0);
    rig.sent(master);
    rig.to(15_000_000);
    assert_eq!(rig.serve(), []);
    rig.answer();
    assert_eq!(rig.replies(), "$-1\r\n");
    rig.to(20_000_000);
    assert_eq!(rig.serve(), []);
    rig.to(30_000_000);
    assert_eq!(rig.serve(), [Effect::CloseClient { session: rig.session }]);
}

#[test]
fn a_timeout_of_a_second_is_not_over_when_the_next_second_begins() {
    let mut settings = settings();
    (settings.session_recv_timeout_s, settings.session_send_timeout_s) = (1, 1);
    let mut rig = Rig::new(settings);
    rig.to(990_000);
    rig.ask("*1 $4 PING ");
    rig.to(1_100_000);
    assert_eq!(rig.serve(), [], "the reply is 110 ms old");
    assert_eq!(rig.replies(), "+PONG\r\n");
    rig.to(1_900_000);
    assert_eq!(rig.serve(), []);
    rig.to(3_200_000);
    assert_eq!(rig.serve(), [Effect::CloseClient { session: rig.session }]);
}
