//! Sessions: their input, the order of their replies, pauses and their end.

use super::*;

#[test]
fn all_requests_of_a_client_that_turns_replies_off_and_disconnects_are_run() {
    let mut settings = settings();
    settings.session_requests_max = 1;
    let mut rig = Rig::new(settings);
    rig.ask("*3 $6 CLIENT $5 REPLY $3 OFF ");
    // The requests after the first GET wait for its reply. A PING is answered immediately.
    rig.ask(&format!("{GET}*1 $4 PING {GET}*1 $4 PING {GET}"));
    rig.engine.on_client_eof(rig.session);
    let backend = rig.backend("a:1", 0);
    let mut gets = 0;
    for _ in 0..3 {
        rig.serve();
        gets += usize::from(!rig.sent(backend).is_empty());
        rig.engine.on_backend_bytes(backend, b"$-1\r\n");
    }
    assert_eq!(gets, 3);
    let closed = Effect::CloseClient { session: rig.session };
    assert_eq!(rig.serve().last(), Some(&closed));
}

#[test]
fn replies_wait_only_for_later_ones_of_the_same_pipeline() {
    let mut rig = Rig::new(settings());
    let backend = rig.backend("a:1", 0);
    let reply = |rig: &mut Rig, reply: &str| {
        rig.sent(backend);
        rig.engine.on_backend_bytes(backend, reply.as_bytes());
        rig.engine.awaits_rest_of_pipeline(rig.session)
    };
    rig.ask(&GET.repeat(3));
    assert!(reply(&mut rig, "$-1\r\n") && reply(&mut rig, "$-1\r\n"));
    assert!(!reply(&mut rig, "$-1\r\n"), "the pipeline is complete");
    rig.replies();

    rig.ask(GET);
    rig.ask(GET);
    assert!(!reply(&mut rig, "$-1\r\n"), "the requests came one by one");
    rig.answer();
    rig.replies();

    rig.ask(&GET.repeat(2));
    assert!(!reply(&mut rig, &bulk(&"x".repeat(20_000))), "the reply is worth a send by itself");
}

#[test]
fn sessions_that_come_and_go_while_a_slot_is_locked_leave_nothing() {
    let mut rig = Rig::new(settings());
    let mut locked = (*one_group(2, "a:1", &[])).clone();
    locked.slots.iter_mut().for_each(|slot| slot.locked = true);
    rig.engine.on_topology(&Arc::new(locked));
    for client in 0..10_000 {
        rig.session = rig.engine.on_client_open(client, None);
        rig.ask(GET);
        rig.engine.on_client_closed(rig.session);
    }
    assert!(rig.engine.core.parked.len() < 100, "{}", rig.engine.core.parked.len());
}

#[test]
fn a_request_of_many_small_arguments_is_not_copied_with_every_piece_of_it() {
    let mut rig = Rig::new(settings());
    rig.ask("*200001 $3 DEL ");
    let piece = "$1 k ".repeat(1_000);
    let mut moves = 0;
    let mut capacity = 0;
    for _ in 0..190 {
        rig.ask(&piece);
        let now = rig.engine.core.sessions[rig.session].input.capacity();
        moves += usize::from(now != capacity);
        capacity = now;
    }
    assert!(moves < 20, "{moves} times");
}

#[test]
fn no_effect_names_a_session_after_its_connection_is_lost() {
    let mut rig = Rig::new(settings());
    rig.ask(GET);
    let backend = rig.backend("a:1", 0);
    rig.sent(backend);
    // Half of a reply has been sent, so losing the server closes the session.
    rig.engine.on_backend_bytes(backend, b"$100\r\nhalf");
    rig.engine.on_client_lost(rig.session);
    rig.engine.on_backend_closed(backend, "gone");
    assert_eq!(rig.serve(), []);
    rig.engine.on_client_closed(rig.session);
    assert_eq!(rig.engine.sessions(), 0);
}

#[test]
fn a_session_asks_the_control_thread_one_question_at_a_time() {
    let mut rig = Rig::new(settings());
    rig.ask(&"*2 $6 CLIENT $4 LIST ".repeat(3));
    for round in 0..3_u32 {
        let effects = rig.serve();
        let asked: Vec<u32> = effects
            .iter()
            .filter_map(|effect| match effect {
                Effect::Ask { sequence, .. } => Some(*sequence),
                _ => None,
            })
            .collect();
        assert_eq!(asked, [round]);
        rig.engine.on_answer(rig.session, round, b"+list\r\n");
    }
    rig.serve();
    assert_eq!(rig.replies(), "+list\r\n".repeat(3));
    rig.engine.audit().expect("healthy");
}

#[test]
fn commands_for_the_control_thread_run_for_a_client_with_replies_off() {
    let mut rig = Rig::new(settings());
    let asks = |effects: &[Effect]| effects.iter().any(|e| matches!(e, Effect::Ask { .. }));
    for (choice, sequence) in
        [("*3 $6 CLIENT $5 REPLY $3 OFF ", 1), ("*3 $6 CLIENT $5 REPLY $4 SKIP ", 4)]
    {
        rig.ask(choice);
        rig.ask("*4 $6 CONFIG $3 SET $7 timeout $1 1 ");
        assert!(asks(&rig.serve()), "{choice}");
        rig.engine.on_answer(rig.session, sequence, b"+OK\r\n");
        rig.serve();
        assert_eq!(rig.replies(), "");
        rig.ask("*3 $6 CLIENT $5 REPLY $2 ON ");
        assert_eq!(rig.replies(), "+OK\r\n");
    }
    rig.ask("*2 $6 CLIENT $4 LIST ");
    assert!(asks(&rig.serve()));
    rig.engine.on_answer(rig.session, 6, b"+list\r\n");
    assert_eq!(rig.replies(), "+list\r\n", "one reply was skipped");
}

#[test]
fn a_reply_that_waits_for_its_turn_is_counted_as_it_arrives() {
    let mut settings = settings();
    settings.output_bytes_hard = 100_000;
    settings.config.backend_primary_parallel = 2;
    let mut rig = Rig::new(settings);
    let slot = |key: &str| crate::slots::slot(key.as_bytes()) % 2;
    let other = ["a", "b", "c", "d"].into_iter().find(|key| slot(key) != slot("k"));
    let other = other.expect("one of them is odd");
    rig.ask(&format!("{GET}*2 $3 GET $1 {other} "));
    // The first request gets no reply.
    rig.serve();
    let backends: Vec<BackendId> =
        rig.engine.core.backends.iter().map(|(index, _)| index).collect();
    let request = format!("$1\r\n{other}\r\n");
    let mut late = backends
        .into_iter()
        .filter(|backend| String::from_utf8_lossy(&rig.sent(*backend)).contains(&request));
    let late = late.next().expect("a backend has it");
    rig.engine.on_backend_bytes(late, b"$1000000\r\n");
    for _ in 0..20 {
        rig.engine.on_backend_bytes(late, &[b'x'; 10_000]);
    }
    assert_eq!(rig.serve(), [Effect::CloseClient { session: rig.session }]);
    assert!(rig.engine.core.backends[late].reply.partial.len() <= 110_000);
    // The rest of the reply is read and dropped, and the connection stays in use.
    rig.engine.on_backend_bytes(late, &[b'x'; 800_000]);
    rig.engine.on_backend_bytes(late, b"\r\n");
    assert!(rig.engine.core.backends[late].in_flight.is_empty());
    rig.engine.audit().expect("healthy");
}

#[test]
fn requests_of_paused_clients_run_afterwards_in_order() {
    for all in [false, true] {
        let mut rig = Rig::new(settings());
        let backend = rig.backend("a:1", 0);
        rig.engine.pause_clients(500_000, all);
        rig.ask(GET);
        rig.ask("*3 $3 SET $1 k $1 v ");
        rig.ask(GET);
        rig.serve();
        let sent = String::from_utf8(rig.sent(backend)).expect("text");
        assert_eq!(sent.contains("GET"), !all, "reads wait when all do");
        assert!(!sent.contains("SET"), "writes wait");
        rig.answer();
        rig.engine.audit().expect("healthy");
        if all {
            rig.to(600_000);
        } else {
            rig.engine.unpause_clients();
        }
        rig.serve();
        let sent = String::from_utf8(rig.sent(backend)).expect("text");
        assert!(sent.contains("SET") && sent.ends_with("$3\r\nGET\r\n$1\r\nk\r\n"), "{sent}");
        rig.answer();
        assert_eq!(rig.replies(), "$-1\r\n".repeat(3));
        rig.engine.audit().expect("healthy");
    }
}

#[test]
fn a_session_with_no_touch_has_other_connections_and_an_older_server_is_no_obstacle() {
    let mut rig = Rig::new(settings());
    let plain = rig.backend("a:1", 0);
    rig.ask("*1 $4 PING *3 $6 CLIENT $8 NO-TOUCH $2 ON *2 $3 GET $1 k ");
    assert_eq!(rig.replies(), "+PONG\r\n+OK\r\n");
    let is_other = |rig: &Rig| {
        let mut all = rig.engine.core.backends.iter();
        all.find(|(_, backend)| backend.no_touch).map(|(index, _)| index)
    };
    let other = is_other(&rig).expect("a separate connection");
    assert_ne!(other, plain);
    rig.engine.on_backend_open(other);
    let greeting = String::from_utf8(rig.sent(other)).expect("text");
    assert!(
        greeting.ends_with("*3\r\n$6\r\nCLIENT\r\n$8\r\nNO-TOUCH\r\n$2\r\nON\r\n"),
        "{greeting}"
    );
    let refused =
        b"+OK\r\n+OK\r\n+OK\r\n$-1\r\n-ERR unknown subcommand 'NO-TOUCH'. Try CLIENT HELP.\r\n";
    rig.engine.on_backend_bytes(other, refused);
    assert_eq!(rig.sent(other), b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n");
    rig.engine.on_backend_bytes(other, b"$1\r\n1\r\n");
    assert_eq!(rig.replies(), "$1\r\n1\r\n");
    rig.ask("*3 $6 CLIENT $8 NO-TOUCH $3 OFF *2 $3 GET $1 k ");
    assert_eq!(rig.sent(plain), b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n");
    assert_eq!(rig.sent(other), b"");
}

#[test]
fn a_long_pipeline_is_not_moved_for_each_of_its_requests() {
    const COUNT: usize = 10_000;
    let mut rig = Rig::new(settings());
    rig.ask(&"*1 $6 DBSIZE ".repeat(COUNT));
    let mut replies = 0;
    for run in 1..=COUNT {
        let target = &rig.engine.core.sessions[rig.session];
        assert_eq!(target.waiting_input().len(), (COUNT - run) * 16);
        assert!(run > 1000 || target.input.len() == (COUNT - 1) * 16, "it stays where it is");
        rig.answer();
        rig.serve();
        replies += rig.replies().matches("\r\n").count();
    }
    assert_eq!(replies, COUNT);
    assert!(rig.engine.core.sessions[rig.session].input.is_empty());
}
