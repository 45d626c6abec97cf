//! Sources that fail over, reshard, lack rights, or send what no known server sends.

use super::{Bench, DONE, fill, while_written};
use codis_import::{ImportError, OnConflict, Phase, Server, Settings};
use codis_testbed::{Client, Redis, RedisOptions, Value, converges, eventually, sized};
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;

fn replica_of(master: &Redis) -> Redis {
    let replica = Redis::start();
    master.client().run("CONFIG SET repl-diskless-sync-delay 0");
    replica.client().run(&format!("REPLICAOF 127.0.0.1 {}", master.port()));
    eventually("it follows", || {
        replica.client().run("INFO replication").text().contains("master_link_status:up")
    });
    replica
}

/// Waits until the replica and the target have a new write.
fn catch_up(bench: &Bench, replica: &Redis) {
    // No ping may reach the import alone.
    bench.source.client().pipeline(&["CONFIG SET repl-ping-replica-period 3600", "INCR n"]);
    for server in [replica, &bench.target] {
        converges("it has the write", || server.client().run("GET n") == Value::bulk("1"));
    }
}

#[test]
fn a_key_of_two_sources_ends_the_import_however_it_gets_there() {
    let cases = [
        (OnConflict::Stop, "PING", &["SET key stray"][..]),
        (OnConflict::Stop, "PING", &["RPUSH key stray", "LPOP key"]),
        (OnConflict::Stop, "SET other 1", &["COPY other key"]),
        (OnConflict::Replace, "SET key own", &[]),
        (OnConflict::Skip, "SET key own", &[]),
    ];
    for &(on_conflict, before, later) in &cases[..sized(1, cases.len())] {
        let (bench, second) = (Bench::new(), Redis::start());
        for (server, line) in [(&bench.source, "SET key own"), (&second, before)] {
            server.client().pipeline(&["CONFIG SET repl-diskless-sync-delay 0", line]);
        }
        let sources = || [&bench.source, &second].map(|it| Server::at(it.address())).into();
        let await_both = |running: &super::Running| {
            let live =
                || running.progress.seen().sources.into_iter().filter(|it| it.phase == Phase::Live);
            eventually("both are live", || running.task.is_finished() || live().count() == 2);
        };
        let running =
            bench.start_from(sources(), Settings { on_conflict, ..bench.settings.clone() });
        await_both(&running);
        second.client().pipeline(later);
        let ended = bench.end(running);
        assert!(
            matches!(&ended, Err(ImportError::Overlap { key, .. }) if key == "key"),
            "{ended:?}"
        );
        assert_eq!(bench.target.client().run("GET key"), Value::bulk("own"), "{later:?}");
        // The error's advice works.
        second.client().run("DEL key");
        let again = Settings { on_conflict: OnConflict::Replace, ..bench.settings.clone() };
        let running = bench.start_from(sources(), again);
        await_both(&running);
        assert_eq!(bench.end(running).expect("nothing failed"), DONE);
    }
}

#[test]
fn an_import_follows_a_dead_source_to_its_replica() {
    let mut bench = Bench::new();
    fill(&mut bench.source.client());
    let replica = replica_of(&bench.source);
    let running = bench.start_live();
    catch_up(&bench, &replica);
    // This ends the old master.
    bench.source = replica;
    bench.source.client().run("REPLICAOF NO ONE");
    while_written(&bench, || running.copy_commands(500));
    assert_eq!(bench.end(running).expect("nothing failed"), DONE);
    assert_eq!(bench.differences(), [""; 0]);
    // The saved position is found under the new address.
    bench.source_address = bench.source.address();
    let running = bench.resume();
    let progress = running.progress.clone();
    assert_eq!(bench.end(running).expect("nothing failed"), DONE);
    assert_eq!(progress.seen().keys, 0);
}

#[test]
fn a_source_whose_replica_has_taken_over_its_clients_is_not_complete() {
    for is_of_sibling in [false, true] {
        let mut bench = Bench::new();
        let (replica, sibling) = (replica_of(&bench.source), replica_of(&bench.source));
        if is_of_sibling {
            sibling.client().run("CONFIG SET repl-diskless-sync-delay 0");
            bench.source_address = sibling.address();
        }
        let running = bench.start_live();
        catch_up(&bench, &replica);
        replica.client().pipeline(&["REPLICAOF NO ONE", "INCR n"]);
        let error = bench.end(running).expect_err("a write is missing").to_string();
        assert!(
            error.contains(&format!("the replica {} has become a master", replica.address())),
            "{error}"
        );
    }
}

#[test]
fn a_cluster_that_moves_a_slot_ends_the_import() {
    let args = ["--cluster-enabled", "yes"].map(Into::into).to_vec();
    let mut bench = Bench::new();
    bench.source = Redis::start_with(RedisOptions { args, ..RedisOptions::default() });
    bench.source_address = bench.source.address();
    let mut source = bench.source.client();
    let slots = (0..16384).map(|slot| slot.to_string());
    source.call(
        &["CLUSTER".to_owned(), "ADDSLOTS".to_owned()].into_iter().chain(slots).collect::<Vec<_>>(),
    );
    eventually("it serves", || source.run("SET a 1") == Value::ok());
    assert_eq!(bench.end(bench.start_live()).expect("nothing failed"), DONE);
    let running = bench.resume();
    source.run("CLUSTER DELSLOTS 7");
    for running in [Some(running), None] {
        let ended = bench.end(running.unwrap_or_else(|| bench.resume()));
        assert!(matches!(ended, Err(ImportError::Resharded { .. })), "{ended:?}");
    }
}

#[test]
fn missing_rights_are_named_before_anything_is_copied() {
    let bench = Bench::new();
    let (mut source, mut target) = bench.clients();
    source.run("SET a 1");
    let refused = |client: &mut Client, commands: &str| {
        client.run(&format!("ACL SETUSER default {commands}"));
        let error = bench.end(bench.start_live()).expect_err("it is refused").to_string();
        client.run("ACL SETUSER default +@all");
        error
    };
    let error = refused(&mut source, "-dump -scan");
    assert!(error.starts_with("source ") && error.contains("it refuses SCAN, DUMP ("), "{error}");
    let error = refused(&mut target, "-restore");
    assert!(error.starts_with("target ") && error.contains("it refuses RESTORE ("), "{error}");
    assert_eq!(target.run("DBSIZE"), Value::Integer(0));
}

/// Serves each connection on a thread. Returns the address.
fn serve(answer: impl Fn(TcpStream) -> std::io::Result<()> + Clone + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let answer = answer.clone();
            thread::spawn(move || answer(stream));
        }
    });
    address
}

#[test]
fn a_snapshot_with_an_unknown_type_is_replaced_by_dump() {
    for is_diskless in ["yes", "no"] {
        let mut bench = Bench::new();
        let upstream = bench.source.address();
        // It changes the type of one key in the snapshot.
        bench.source_address = serve(move |mut near| {
            let mut far = TcpStream::connect(&upstream)?;
            let (mut from, mut to) = (near.try_clone()?, far.try_clone()?);
            thread::spawn(move || {
                std::io::copy(&mut from, &mut to).and_then(|_| to.shutdown(Shutdown::Both))
            });
            let mut bytes = vec![0; 1 << 20];
            while let length @ 1.. = far.read(&mut bytes)? {
                if let Some(at) = bytes[..length].windows(6).position(|it| it == b"\0\x04next") {
                    bytes[at] = 99;
                }
                near.write_all(&bytes[..length])?;
            }
            Ok(())
        });
        let mut source = bench.source.client();
        source.pipeline(&[&format!("CONFIG SET repl-diskless-sync {is_diskless}"), "SET next 1"]);
        fill(&mut source);
        let running = while_written(&bench, || {
            let running = bench.start_live();
            running.copy_commands(500);
            running
        });
        let note = running.progress.seen().notes.concat();
        assert!(note.contains("key 'next' has type 99 of "), "{note}");
        assert_eq!(bench.end(running).expect("nothing failed"), DONE);
        assert_eq!(bench.differences(), [""; 0]);
    }
}

#[test]
fn a_reply_without_an_end_is_refused() {
    let runtime = tokio::runtime::Runtime::new().expect("threads");
    for (head, repeated) in
        [("", "*1\r\n"), ("+", "a"), ("*99999999999\r\n", ":1\r\n"), ("$4000000000\r\n", "a")]
    {
        let address = serve(move |mut stream| {
            stream.write_all(head.as_bytes())?;
            loop {
                stream.write_all(repeated.repeat(10_000).as_bytes())?;
            }
        });
        let found = runtime.block_on(codis_import::discover(vec![Server::at(address)]));
        let error = found.expect_err("it is no server").to_string();
        assert!(
            error.contains("not a Redis reply") || error.contains("more than 64 MB"),
            "{error}"
        );
    }
    assert_eq!(codis_import::printable("a\u{1b}[2J\nb"), r"a\u{1b}[2J\nb");
}
