//! Reads from replicas, and what happens when a replica cannot answer.

use super::*;

/// A proxy with a master and a connected replica.
fn with_replica(primary_only: bool) -> (Rig, BackendId, BackendId) {
    let mut settings = settings();
    settings.config.backend_primary_only = primary_only;
    let mut rig = Rig::new(settings);
    rig.install("a:1", &["b:1"]);
    // The first read requests the connection to the replica.
    rig.ask("*1 $8 READONLY ");
    rig.ask(GET);
    rig.serve();
    rig.answer();
    let (master, replica) = (rig.backend("a:1", 0), rig.backend("b:1", 0));
    assert_eq!(rig.replies(), "+OK\r\n$-1\r\n");
    (rig, master, replica)
}

#[test]
fn a_replica_that_becomes_the_master_keeps_no_connection_under_another_database() {
    let mut settings = settings();
    settings.config.backend_primary_parallel = 1;
    settings.config.backend_replica_parallel = 2;
    settings.config.backend_primary_only = false;
    let mut rig = Rig::new(settings);
    rig.install("a:1", &["b:1"]);
    rig.ask("*2 $6 SELECT $1 1 ");
    // Both connections to the replica are made on first use.
    for key in ["k", "m", "l", "n"] {
        rig.ask(&GET.replace('k', key));
        rig.serve();
    }
    rig.answer();
    rig.install("b:1", &[]);
    rig.ask(GET);
    rig.serve();
    let at = rig.backend("b:1", 1);
    assert!(!rig.sent(at).is_empty(), "the request went elsewhere");
}

#[test]
fn reads_still_go_to_the_replica_after_a_write_has_gone_to_the_master() {
    let mut settings = settings();
    settings.config.backend_primary_only = false;
    let mut rig = Rig::new(settings);
    rig.install("a:1", &["b:1"]);
    // The first read requests the connection to the replica.
    rig.ask(GET);
    rig.serve();
    let (master, replica) = (rig.backend("a:1", 0), rig.backend("b:1", 0));
    rig.sent(master);
    for _ in 0..3 {
        rig.ask("*3 $3 SET $1 k $1 v ");
        rig.ask(GET);
        assert!(rig.sent(master).starts_with(b"*3\r\n$3\r\nSET"));
        assert!(rig.sent(replica).starts_with(b"*2\r\n$3\r\nGET"));
    }
}

#[test]
fn a_client_chooses_by_readonly_and_readwrite_where_its_reads_go() {
    for primary_only in [false, true] {
        let (mut rig, master, replica) = with_replica(primary_only);
        for (choice, to_replica) in [
            ("*1 $8 READONLY ", true),
            ("*1 $9 READWRITE ", false),
            ("*1 $8 READONLY ", true),
            ("*1 $5 RESET ", !primary_only),
        ] {
            rig.ask(choice);
            rig.ask(GET);
            let (there, here) = (rig.sent(replica), rig.sent(master));
            assert_eq!(!there.is_empty(), to_replica, "{choice}: primary_only {primary_only}");
            assert_eq!(!here.is_empty(), !to_replica, "{choice}: primary_only {primary_only}");
            rig.answer();
            // Writes are never sent to it.
            rig.ask("*3 $3 SET $1 k $1 v ");
            assert!(rig.sent(replica).is_empty() && !rig.sent(master).is_empty());
            rig.answer();
        }
        rig.engine.audit().expect("healthy");
    }
}

#[test]
fn a_read_that_a_replica_cannot_answer_goes_to_the_master() {
    let (mut rig, master, replica) = with_replica(false);
    rig.ask(GET);
    assert!(!rig.sent(replica).is_empty());
    rig.engine.on_backend_bytes(replica, b"-LOADING Redis is loading the dataset in memory\r\n");
    assert_eq!(rig.sent(master), GET.replace(' ', "\r\n").into_bytes());
    rig.engine.on_backend_bytes(master, b"$1\r\nv\r\n");
    assert_eq!(rig.replies(), "$1\r\nv\r\n");
    // The replica gets no reads for a while.
    rig.ask(GET);
    assert!(rig.sent(replica).is_empty());
    rig.answer();
    rig.to(1_500_000);
    rig.answer();
    rig.replies();
    rig.ask(&GET.repeat(2));
    rig.sent(replica);
    // With other requests in flight it could overtake them, so the client gets the replica's error.
    rig.engine.on_backend_bytes(replica, &b"-MASTERDOWN no\r\n".repeat(2));
    assert!(rig.replies().starts_with("-MASTERDOWN no\r\n"));
    rig.engine.audit().expect("healthy");
}

#[test]
fn a_read_goes_to_another_server_only_if_that_has_all_of_its_keys() {
    for lost in [false, true] {
        let (mut rig, master, replica) = with_replica(false);
        rig.ask("*3 $4 MGET $1 k $1 l ");
        assert!(!rig.sent(replica).is_empty());
        // The slot of the second key leaves the group.
        let mut topology = Topology::clone(&one_group(rig.epoch + 1, "a:1", &["b:1"]));
        topology.slots[usize::from(crate::slots::slot(b"l"))].locked = true;
        rig.engine.on_topology(&Arc::new(topology));
        match lost {
            true => rig.engine.on_backend_closed(replica, "gone"),
            false => rig.engine.on_backend_bytes(replica, b"-LOADING data\r\n"),
        }
        rig.engine.finish_turn();
        assert!(rig.sent(master).is_empty(), "lost: {lost}");
        // The read of a lost connection waits for the slot, until failover_wait has passed.
        rig.to(5_000_000);
        rig.engine.finish_turn();
        assert!(rig.replies().starts_with('-'), "lost: {lost}");
    }
}

#[test]
fn a_script_that_a_replica_cannot_run_is_loaded_on_the_master_first() {
    let (mut rig, master, replica) = with_replica(false);
    rig.to(rig.engine.core.now_us + 1);
    rig.engine.on_client_bytes(rig.session, &request("EVAL x 1 k"));
    rig.answer();
    rig.replies();
    // The digest of `x`.
    let call = request("EVALSHA_RO 11f6ad8ec52a2984abaafd7c3b516503785c2072 1 k");
    rig.engine.on_client_bytes(rig.session, &call);
    assert_eq!(requests(&rig.sent(replica)).len(), 2);
    rig.engine.on_backend_bytes(replica, &b"-LOADING data\r\n".repeat(2));
    let sent = requests(&rig.sent(master));
    assert_eq!(sent[0], ["SCRIPT", "LOAD", "x"]);
    assert_eq!(sent[1][0], "EVALSHA_RO");
}
