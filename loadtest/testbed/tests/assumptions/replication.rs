//! The replication protocol, which moves and imports speak, and the offsets that failovers compare.

use crate::releases::{exhaust_memory, expect, info, is_refused, must, number};
use codis_testbed::{PATIENCE, Redis, Value, encode, eventually, split_words};
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;

/// A connection that acts as a replica.
struct Link(TcpStream);

impl Link {
    fn to(server: &Redis) -> Self {
        let stream = TcpStream::connect(server.address()).expect("the server listens");
        stream.set_read_timeout(Some(PATIENCE)).expect("the socket is open");
        let mut link = Self(stream);
        link.send(&["REPLCONF capa eof capa psync2"]);
        assert_eq!(link.read_until("\r\n").as_deref(), Some("+OK\r\n"));
        link
    }

    /// Sends commands in one write.
    fn send(&mut self, lines: &[&str]) {
        let bytes: Vec<u8> = lines.iter().flat_map(|line| encode(&split_words(line))).collect();
        self.0.write_all(&bytes).expect("the server reads");
    }

    /// Reads until this text has arrived. Returns `None` if the server closes the link before.
    fn read_until(&mut self, text: &str) -> Option<String> {
        let (mut received, mut buffer) = (Vec::new(), [0; 4096]);
        while !String::from_utf8_lossy(&received).contains(text) {
            match self.0.read(&mut buffer) {
                Ok(0) => return None,
                Ok(count) => received.extend_from_slice(&buffer[..count]),
                Err(error) if error.kind() == ErrorKind::ConnectionReset => return None,
                Err(error) => panic!("no {text:?} in {}: {error}", received.escape_ascii()),
            }
        }
        Some(String::from_utf8_lossy(&received).into_owned())
    }
}

/// So a move can set `repl-diskless-sync-delay` to 0, send PSYNC and restore the delay in one
/// write. No other client sees the change, and it is undone even if the mover dies.
#[test]
fn a_replica_may_change_settings_only_if_it_gets_no_reply() {
    // Redis 6.2 keeps the link, and puts the reply into the replication stream.
    expect([[true, true], [false, true], [false, true], [false, true]], |release| {
        [&[][..], &["CLIENT REPLY SKIP"]].map(|skip| {
            let server = release.start("");
            let mut link = Link::to(&server);
            // This is longer than the test waits for the snapshot.
            let restore = "CONFIG SET repl-diskless-sync-delay 1000";
            link.send(&[&["PSYNC ? -1"], skip, &[restore]].concat());
            let gets_snapshot = link.read_until("$EOF:").is_some();
            let delay = server.client().run("CONFIG GET repl-diskless-sync-delay");
            assert_eq!(delay.items()[1], Value::bulk("1000"));
            gets_snapshot
        })
    });
}

/// Valkey writes an old format for such a replica, and closes the link at the first key that does
/// not fit. So moves and imports send `REPLCONF version`.
#[test]
fn a_replica_that_names_no_version_gets_hash_fields_with_a_time_to_live_only_from_redis() {
    expect([None, None, Some([true, true]), Some([false, true])], |release| {
        let server = release.start("");
        let mut client = server.client();
        must(&mut client, "HSET session user 7");
        if is_refused(&client.run("HEXPIRE session 1000 FIELDS 1 user"), "unknown command") {
            return None;
        }
        Some([false, true].map(|names_version| {
            let mut link = Link::to(&server);
            if names_version {
                link.send(&["REPLCONF version 9.1.0"]);
                link.read_until("\r\n");
            }
            link.send(&["PSYNC ? -1"]);
            link.read_until("session").is_some()
        }))
    });
}

/// Replicas remember the database themselves. A reader that starts at the present offset must not
/// assume database 0.
#[test]
fn a_continued_stream_names_its_database_only_when_that_changes() {
    expect([[false, true]; 4], |release| {
        let server = release.start("");
        let _replica = release.start_replica(&server, "");
        let mut client = server.client();
        must(&mut client, "SELECT 5");
        must(&mut client, "SET first 1");
        let (id, offset) = (info(&server, "master_replid"), number(&server, "master_repl_offset"));
        let mut link = Link::to(&server);
        link.send(&[&format!("PSYNC {id} {}", offset + 1)]);
        assert!(link.read_until("+CONTINUE").is_some());
        [5, 0].map(|database| {
            must(&mut client, &format!("SELECT {database}"));
            must(&mut client, &format!("SET key-{database} 1"));
            let stream = link.read_until(&format!("key-{database}"));
            stream.expect("the link stays open").contains("SELECT")
        })
    });
}

/// So the leader can compare a restarted master with its replicas without any key.
#[test]
fn a_master_that_restarts_from_its_snapshot_reports_the_history_that_it_has_loaded() {
    expect([false, true, true, true], |release| {
        let mut master = release.start("--repl-ping-replica-period 3600");
        drop(release.start_replica(&master, ""));
        let (id, offset) = (info(&master, "master_replid"), number(&master, "master_repl_offset"));
        let snapshot = master.snapshot();
        master.restart_with(Some(&snapshot));
        assert_ne!(info(&master, "master_replid"), id);
        match info(&master, "second_repl_offset").as_str() {
            "-1" => false,
            next => {
                assert_eq!(info(&master, "master_replid2"), id);
                assert_eq!(next, (offset + 1).to_string());
                true
            }
        }
    });
}

/// So a full server's replicas can be made to confirm something, without a key.
#[test]
fn publish_advances_the_replication_offset_even_without_free_memory() {
    expect([true; 4], |release| {
        let master = release.start("--repl-ping-replica-period 3600");
        let _replica = release.start_replica(&master, "");
        let mut client = master.client();
        exhaust_memory(&mut client);
        let before = number(&master, "master_repl_offset");
        must(&mut client, &format!("PUBLISH channel {}", "x".repeat(1000)));
        number(&master, "master_repl_offset") > before + 1000
    });
}

/// So the leader can fence such a master by the copy of its fence, and compare offsets.
#[test]
fn a_master_that_waits_for_a_replica_before_it_exits_says_so_and_pauses_only_writes() {
    expect([false, true, true, true], |release| {
        let master = release.start("");
        let replica = release.start_replica(&master, "");
        let (mut client, mut writer) = (master.client(), master.client());
        // Redis 6.2 lacks the setting, and exits at once.
        if client.run("CONFIG SET shutdown-timeout 3600").error().is_some() {
            return false;
        }
        let id = must(&mut writer, "CLIENT ID").integer();
        replica.process().freeze();
        must(&mut client, "SET key before");
        master.process().terminate();
        let shuts_down = || master.client().run("INFO server").text().contains("shutdown_in_milli");
        eventually("it says so", shuts_down);
        let offset = number(&master, "master_repl_offset");
        writer.send(encode(&["SET", "key", "paused"]));
        eventually("the write hangs", || number(&master, "blocked_clients") == 1);
        must(&mut client, "ACL SETUSER copy");
        assert_eq!(must(&mut client, &format!("CLIENT KILL ID {id}")).integer(), 1);
        assert_eq!(number(&master, "master_repl_offset"), offset);
        must(&mut client, "SHUTDOWN ABORT");
        assert!(!shuts_down());
        must(&mut client, "SET other after");
        client.run("GET key") == Value::bulk("before")
    });
}
