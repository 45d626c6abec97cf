//! Large values that are read directly, and cut at every boundary.

use super::users::{shop, shop_with_rate, user};
use super::*;
use crate::drive::receive_directly;
use crate::shard::{Connections, User};
use codis_proto::meta::v1::UserEdit;

/// Delivers bytes by direct reads. Returns the bytes that were passed to the client, which takes at
/// most `room` of them at a time.
fn directly(rig: &mut Rig, user: User, bytes: &[u8], room: usize) -> String {
    let (mut connections, mut passed) = (Connections::default(), Vec::new());
    connections.set_session(rig.session, 1);
    receive_directly((&mut rig.engine, &connections), user, bytes, |_, bytes| {
        passed.extend(bytes.iter().take(room));
        bytes.len().min(room)
    });
    String::from_utf8(passed).expect("text")
}

fn numbers(bytes: usize) -> String {
    (0..)
        .flat_map(|number: u32| format!("{number},").into_bytes())
        .take(bytes)
        .map(char::from)
        .collect()
}

#[test]
fn replies_arrive_whole_wherever_they_are_cut_and_however_little_the_client_takes() {
    let mut settings = settings();
    settings.large_bytes = 8;
    let long = bulk(&numbers(30));
    let replies = format!("+OK\r\n{long}*2\r\n{long}{long}:1\r\n");
    let mut spliced = 0;
    for (cut, room) in (0..replies.len()).flat_map(|cut| [0, 1, 7, 20, 999].map(|it| (cut, it))) {
        let mut rig = Rig::new(settings.clone());
        let backend = rig.backend("a:1", 0);
        rig.runs(&["GET k"; 4]);
        rig.sent(backend);
        let mut got = String::new();
        for piece in [&replies[..cut], &replies[cut..]] {
            got += &directly(&mut rig, User::Backend(backend), piece.as_bytes(), room);
        }
        got += &rig.replies();
        assert_eq!(got, replies, "cut at {cut}, with room for {room}");
        rig.engine.audit().expect("healthy");
        assert!(rig.engine.core.sessions[rig.session].is_drained());
        let metrics = rig.engine.stats().metrics;
        assert_eq!(metrics.client_bytes_out, replies.len() as u64);
        spliced += metrics.reply_bytes_spliced;
    }
    assert!(spliced > 0);
}

#[test]
fn a_reply_is_not_passed_before_its_turn_or_while_earlier_bytes_are_being_sent() {
    let reply = bulk(&numbers(100_000));
    let (start, rest) = reply.as_bytes().split_at(100);
    let mut rig = several::two_servers();
    let (first, second) = (rig.backend("a:1", 0), rig.backend("b:1", 0));
    rig.runs(&["GET a", "GET k"]);
    for piece in [start, rest] {
        assert_eq!(directly(&mut rig, User::Backend(second), piece, usize::MAX), "");
    }
    assert_eq!(directly(&mut rig, User::Backend(first), start, usize::MAX), "");
    let sending = rig.engine.take_client_output(rig.session).expect("the start");
    assert_eq!(directly(&mut rig, User::Backend(first), rest, usize::MAX), "");
    rig.engine.on_client_sent(rig.session, sending.len());
    assert!([&sending, rig.replies().as_bytes()].concat() == reply.repeat(2).as_bytes());
}

#[test]
fn requests_arrive_whole_wherever_they_are_cut() {
    let set = request(&format!("SET k {} EX 10", numbers(140_000)));
    let all = [&set[..], &request(&format!("SET k {}", numbers(20_000))), &set].concat();
    let ends = [0, set.len(), all.len() - set.len(), all.len()];
    let near = |end: usize| end.saturating_sub(40)..(end + 40).min(all.len());
    for cut in ends.into_iter().flat_map(near).chain([1023, 1024, 2048, 65_536]) {
        let mut rig = Rig::new(settings());
        let (user, backend) = (User::Session(rig.session), rig.backend("a:1", 0));
        for piece in all[..cut].chunks(30_000).chain(all[cut..].chunks(30_000)) {
            directly(&mut rig, user, piece, 0);
        }
        assert!(rig.sent(backend) == all, "cut at {cut}");
        assert_eq!(rig.engine.stats().metrics.client_bytes_in, all.len() as u64);
    }
}

/// Delivers the first `cut` bytes, and then all others at once. Returns the bytes that were passed
/// to a server, which takes at most `room` of them.
fn relayed(rig: &mut Rig, to: BackendId, bytes: &[u8], (cut, room): (usize, usize)) -> Vec<u8> {
    let (mut connections, mut passed) = (Connections::default(), Vec::new());
    connections.set_backend(to, 1);
    for piece in [&bytes[..cut], &bytes[cut..]] {
        let user = User::Session(rig.session);
        receive_directly((&mut rig.engine, &connections), user, piece, |_, bytes| {
            passed.extend(bytes.iter().take(room));
            bytes.len().min(room)
        });
    }
    passed
}

#[test]
fn a_relayed_write_arrives_whole_and_in_order_however_little_the_server_takes() {
    let value = numbers(200_000);
    for set in [format!("SET k {value}"), format!("SET k {value} EX 10")] {
        let all = [request(&set), request("GET k")].concat();
        for room in [0, 1, 1999, 2000, 2001, 100_000, 200_028, 200_029, usize::MAX] {
            let mut rig = Rig::new(settings());
            let backend = rig.backend("a:1", 0);
            let passed = relayed(&mut rig, backend, &all, (2000, room));
            assert_eq!(passed.len(), room.min(200_029));
            assert!([&passed[..], &rig.sent(backend)].concat() == all, "room for {room}");
            rig.says(backend, "+OK\r\n$-1\r\n");
            assert_eq!(rig.replies(), "+OK\r\n$-1\r\n");
            rig.engine.audit().expect("healthy");
            let metrics = rig.engine.stats().metrics;
            assert_eq!(metrics.client_bytes_in, all.len() as u64);
            assert_eq!(metrics.request_bytes_spliced, passed.len().saturating_sub(2000) as u64);
        }
    }
}

#[test]
fn only_a_plain_write_of_a_quiet_session_is_relayed() {
    let value = numbers(200_000);
    for (before, line) in [
        (&["MULTI"][..], "SET k #"),
        (&["GET k"], "SET k #"),
        (&[], "SET __codis_fence__ #"),
        (&[], "SET # v"),
        (&[], "SETEX k #"),
        (&[], "SISMEMBER k #"),
        (&[], "MSET k # l v"),
    ] {
        let mut rig = Rig::new(settings());
        let backend = rig.backend("a:1", 0);
        rig.runs(before);
        rig.sent(backend);
        let all = request(&line.replace('#', &value));
        assert!(relayed(&mut rig, backend, &all, (2000, usize::MAX)).is_empty(), "{line}");
    }
}

/// Sends four large writes as a user, each after the reply to the last one. Returns how many were
/// relayed, how many reached the server at once, and the replies.
fn large_writes(user: &UserEdit, may_relay: bool) -> (usize, usize, String) {
    let (mut rig, set) =
        (Rig::of_shop(user.clone()), request(&format!("SET k {}", numbers(200_000))));
    let (backend, mut relays, mut runs, mut replies) = (rig.backend("a:1", 0), 0, 0, String::new());
    rig.to(1_000_000);
    for _ in 0..4 {
        let passed =
            relayed(&mut rig, backend, &set, (2000, if may_relay { usize::MAX } else { 0 }));
        let all = [&passed[..], &rig.sent(backend)].concat();
        if !all.is_empty() {
            assert!(all == set);
            rig.says(backend, "+OK\r\n");
        }
        relays += usize::from(!passed.is_empty());
        runs += usize::from(!all.is_empty());
        replies += &rig.replies();
        rig.engine.audit().expect("healthy");
    }
    (relays, runs, replies)
}

#[test]
fn rules_and_limits_apply_to_relayed_writes_as_to_copied_ones() {
    let with_bytes = |rate| UserEdit { bytes_per_second: Some(rate), ..shop() };
    for (user, expected) in [
        (user("shop", "on nopass ~k* +@all"), (4, 4)),
        (user("shop", "on nopass ~other +@all"), (0, 0)),
        (user("shop", "on nopass %R~k +@all"), (0, 0)),
        (user("shop", "on nopass %W~k +@all"), (0, 4)),
        (user("shop", "on nopass ~k +@all -set"), (0, 0)),
        (shop_with_rate(1_000_000), (4, 4)),
        (shop_with_rate(2), (2, 2)),
        (with_bytes(500_000), (2, 2)),
        (with_bytes(100_000), (0, 0)),
    ] {
        let (relays, runs, replies) = large_writes(&user, true);
        assert_eq!((relays, runs), expected, "{user:?}");
        assert_eq!(large_writes(&user, false), (0, runs, replies), "{user:?}");
    }
}

#[test]
fn a_write_is_not_relayed_unless_a_line_ends_behind_its_value() {
    let mut rig = Rig::new(settings());
    let backend = rig.backend("a:1", 0);
    let mut all = request(&format!("SET k {}", numbers(200_000)));
    all.splice(all.len() - 2.., *b"17");
    assert!(relayed(&mut rig, backend, &all, (2000, usize::MAX)).is_empty());
}

#[test]
fn the_buffer_of_a_large_request_is_used_again_and_freed_within_a_second() {
    let mut rig = Rig::new(settings());
    let set = request(&format!("SET k {}", numbers(900_000)));
    let (user, backend) = (User::Session(rig.session), rig.backend("a:1", 0));
    let idle = [(); 2].map(|()| {
        set.chunks(50_000).for_each(|piece| drop(directly(&mut rig, user, piece, 0)));
        assert!(rig.sent(backend) == set);
        rig.says(backend, "+OK\r\n");
        rig.engine.core.pool.large_bytes()
    });
    assert!(idle[0] == idle[1] && (900_000..1_000_000).contains(&idle[0]), "{idle:?}");
    rig.to(1_000_000);
    assert_eq!(rig.engine.core.pool.large_bytes(), 0);
}

/// Sends `bytes` in pieces to an engine that takes requests of at most 2,000 bytes.
fn under_a_limit(bytes: &str, piece: usize) -> Rig {
    let mut settings = settings();
    (settings.input_bytes_max, settings.limits.request_bytes_max) = (2_000, 2_000);
    let mut rig = Rig::new(settings);
    for piece in bytes.as_bytes().chunks(piece) {
        rig.engine.on_client_bytes(rig.session, piece);
    }
    rig
}

#[test]
fn a_request_over_the_limit_gets_its_error_wherever_it_is_cut() {
    for (length, piece) in (1..40).flat_map(|length| [1, 700, 1_999].map(|it| (length, it))) {
        let endless = format!("*9999\r\n{}", bulk(&numbers(length)).repeat(999));
        let mut rig = under_a_limit(&endless, piece);
        let error = "-ERR Protocol error: request is greater than session_input_max\r\n";
        assert_eq!(rig.replies(), error, "arguments of {length} bytes, pieces of {piece}");
    }
}

#[test]
fn requests_under_the_limit_run_however_many_arrive_at_once() {
    let value = bulk(&numbers(1_900));
    for piece in [1, 10, 700, 1_999, 5_000] {
        let mut rig = under_a_limit(&format!("*2\r\n$4\r\nECHO\r\n{value}").repeat(9), piece);
        assert!(rig.replies() == value.repeat(9), "pieces of {piece}");
    }
}
