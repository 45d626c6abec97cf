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
    rig.to(rig.engine.now_us + 20_000);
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
    let mut backends = rig.engine.backends.iter();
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
    rig.to(rig.engine.now_us + 100_000);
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
