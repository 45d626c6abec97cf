//! Connections that are lost with writes in flight.

use super::*;

const SET: &str = "*3 $3 SET $1 k $1 v ";
const KILL: &str = "*6 $6 CLIENT $4 KILL $2 ID $1 7 $4 ADDR $10 10.0.0.9:5 ";

/// A rig whose server `b:1` reports the identity of each connection.
fn rig() -> (Rig, BackendId) {
    let mut rig = Rig::new(settings());
    rig.identity = "=47\r\ntxt:id=7 addr=10.0.0.9:5 laddr=10.0.0.1:1 db=0\n\r\n".into();
    rig.install("b:1", &[]);
    let shared = rig.backend("b:1", 0);
    (rig, shared)
}

/// Loses the shared connection with this request in flight, and reconnects.
fn lose(rig: &mut Rig, shared: BackendId, request: &str) {
    rig.asks(request);
    rig.sent(shared);
    rig.engine.on_backend_closed(shared, "gone");
    rig.to(rig.engine.core.now_us + 20_000);
    rig.turn();
    assert!(rig.replies().contains("may have run"));
}

#[test]
fn the_next_write_waits_until_the_lost_connection_is_killed_and_reads_do_not() {
    let (mut rig, shared) = rig();
    lose(&mut rig, shared, SET);
    rig.asks(&format!("{GET}{SET}"));
    assert_eq!(rig.words(shared), format!("{KILL}{GET}"));
    rig.says(shared, ":1\r\n");
    rig.turn();
    assert_eq!(rig.words(shared), SET);
}

#[test]
fn a_connection_that_is_lost_with_only_reads_is_not_killed() {
    let (mut rig, shared) = rig();
    lose(&mut rig, shared, GET);
    rig.asks(SET);
    assert_eq!(rig.words(shared), SET);
}

#[test]
fn a_kill_that_is_lost_is_sent_again() {
    let (mut rig, shared) = rig();
    lose(&mut rig, shared, SET);
    lose(&mut rig, shared, GET);
    rig.asks(SET);
    assert_eq!(rig.words(shared), KILL);
}

#[test]
fn a_lost_dedicated_connection_is_killed_through_a_shared_one() {
    let (mut rig, shared) = rig();
    rig.asks("*3 $5 BLPOP $1 k $1 0 ");
    let mut backends = rig.engine.core.backends.iter();
    let lease = backends.find(|(_, backend)| backend.role == backend::Role::Dedicated);
    let (lease, _) = lease.expect("it blocks on one");
    drop(backends);
    rig.sent(lease);
    rig.engine.on_backend_closed(lease, "gone");
    rig.turn();
    rig.asks(SET);
    assert_eq!(rig.words(shared), KILL);
    rig.says(shared, ":0\r\n");
    rig.turn();
    assert_eq!(rig.words(shared), SET);
}

#[test]
fn writes_fail_while_the_server_is_too_busy_for_the_kill() {
    let (mut rig, shared) = rig();
    lose(&mut rig, shared, SET);
    rig.asks(SET);
    assert_eq!(rig.words(shared), KILL);
    rig.says(shared, "-BUSY a script runs\r\n");
    rig.turn();
    assert_eq!(rig.replies(), "-BUSY a script runs\r\n");
    rig.to(rig.engine.core.now_us + 100_000);
    rig.asks(SET);
    assert_eq!(rig.words(shared), KILL);
}

#[test]
fn a_server_that_forbids_the_kill_still_gets_writes() {
    let (mut rig, shared) = rig();
    lose(&mut rig, shared, SET);
    rig.asks(SET);
    rig.sent(shared);
    rig.says(shared, "-NOPERM no\r\n");
    rig.turn();
    assert_eq!(rig.words(shared), SET);
}

#[test]
fn a_server_without_client_info_is_told_the_local_address() {
    let mut rig = Rig::new(settings());
    rig.identity = "-ERR Unknown subcommand\r\n".into();
    rig.install("b:1", &[]);
    let shared = rig.backend("b:1", 0);
    rig.engine.on_local_address(shared, ([10, 0, 0, 9], 6).into());
    lose(&mut rig, shared, SET);
    assert_eq!(rig.words(shared), "*4 $6 CLIENT $4 KILL $4 ADDR $10 10.0.0.9:6 ");
}

/// Loses a write, and lets the server refuse the kill as busy.
fn busy() -> Rig {
    let (mut rig, shared) = rig();
    lose(&mut rig, shared, SET);
    rig.sent(shared);
    rig.says(shared, "-BUSY a script runs\r\n");
    rig
}

#[test]
fn a_transaction_that_cannot_wait_for_the_kill_fails_like_any_write_and_ends() {
    let mut rig = busy();
    for line in ["MULTI", "SET k v", "EXEC", "EXEC"] {
        rig.run(line);
    }
    let expected = "+OK\r\n+QUEUED\r\n-BUSY a script runs\r\n-ERR EXEC without MULTI\r\n";
    assert_eq!(rig.replies(), expected);
}

#[test]
fn a_malformed_write_gets_its_own_error_without_waiting_for_the_kill() {
    let mut rig = busy();
    rig.run("MSET k v l");
    assert_eq!(rig.replies(), "-ERR wrong number of arguments for 'mset' command\r\n");
}

#[test]
fn every_kind_of_write_waits_for_the_kill() {
    for line in ["MSET k v l w", "EVAL return 1 k", "EVAL return 0", "BLPOP k 0", "FLUSHALL"] {
        let mut rig = busy();
        rig.run(line);
        assert_eq!(rig.replies(), "-BUSY a script runs\r\n", "{line}");
    }
}

#[test]
fn a_connection_that_times_out_with_a_script_is_killed() {
    let (mut rig, shared) = rig();
    rig.run("EVAL return 1 k");
    rig.sent(shared);
    rig.engine.core.fail_backend(shared, "no answer within backend_recv_timeout");
    rig.engine.handle_events();
    rig.serve();
    rig.to(rig.engine.core.now_us + 20_000);
    rig.turn();
    assert_eq!(rig.words(shared), KILL);
}

#[test]
fn a_connection_through_a_relay_to_a_unix_socket_is_killed() {
    let mut rig = Rig::new(settings());
    rig.identity = bulk("id=7 addr=/s:0 laddr=/s:0");
    rig.install("b:1", &[]);
    let shared = rig.backend("b:1", 0);
    lose(&mut rig, shared, SET);
    assert_eq!(rig.words(shared), "*6 $6 CLIENT $4 KILL $2 ID $1 7 $4 ADDR $4 /s:0 ");
}

#[test]
fn the_reason_of_a_server_that_refuses_the_whole_connection_is_reported() {
    for reason in ["ERR max number of clients reached", "DENIED Redis is in protected mode"] {
        let mut rig = Rig::new(settings());
        rig.identity = format!("-{reason}\r\n");
        rig.install("b:1", &[]);
        rig.asks(GET);
        let reply = rig.replies();
        assert!(reply.contains(reason), "{reply}");
    }
}
