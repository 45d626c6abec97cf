//! Sources that accept no replica.

use super::{Bench, DONE, fill, while_written};
use codis_import::{ImportError, OnConflict, Outcome, Scope, Settings};
use codis_testbed::{Redis, RedisOptions, Value, converges, sized};

/// Its source is like a hosted service, with these classes of notifications.
fn hosted(events: &str) -> Bench {
    let mut args = vec!["--notify-keyspace-events".to_owned(), events.to_owned()];
    for name in ["PSYNC", "SYNC", "CONFIG", "CLIENT"] {
        args.extend(["--rename-command", name, &format!("hidden-{name}")].map(str::to_owned));
    }
    let mut bench = Bench::new();
    bench.source = Redis::start_with(RedisOptions { args, ..RedisOptions::default() });
    (bench.source_address, bench.settings.scans) = (bench.source.address(), true);
    bench
}

#[test]
fn a_source_under_writes_ends_equal_with_and_without_notifications() {
    for events in &["", "EA", "KA", "E$"][..sized(1, 4)] {
        let bench = hosted(events);
        fill(&mut bench.source.client());
        let running = while_written(&bench, || bench.start_live());
        bench.source.client().pipeline(&["DEL zset", "PERSIST expires", "SET late 1"]);
        assert_eq!(bench.end(running).expect("nothing failed"), DONE, "{events}");
        assert_eq!(bench.differences(), [""; 0], "{events}");
    }
}

#[test]
fn notifications_keep_the_target_up_to_date() {
    for events in ["EA", "KA"] {
        let bench = hosted(events);
        let (mut source, mut target) = bench.clients();
        source.run("SET gone 1");
        let _running = bench.start_live();
        source.pipeline(&["DEL gone", "SET __:new 1"]);
        converges("both are copied", || {
            target.run("KEYS *") == Value::Array(vec![Value::bulk("__:new")])
        });
    }
}

#[test]
fn writers_are_noticed_and_only_keys_of_the_import_are_deleted() {
    let bench = hosted("");
    let (mut source, mut target) = bench.clients();
    let refusal =
        bench.end(bench.start_live_with(Settings { scans: false, ..bench.settings.clone() }));
    assert!(refusal.expect_err("it has no PSYNC").to_string().contains("--scan"));
    source.run("SET gone 1");
    target.run("SET other 1");
    let ended = while_written(&bench, || bench.end(bench.start_live()));
    assert_eq!(ended.expect("nothing failed"), Outcome::Writers);
    source.run("DEL gone");
    assert_eq!(bench.end(bench.resume()).expect("nothing failed"), DONE);
    assert_eq!(bench.differences(), ["key 'other' of database 0 is only in the target"]);
}

#[test]
fn the_copies_stay_if_the_source_has_restarted_without_its_keys() {
    let mut bench = hosted("EA");
    (bench.settings.is_exact, bench.settings.on_conflict) = (true, OnConflict::Replace);
    bench.source.client().run("SET only 1");
    let running = bench.start_live();
    bench.source.restart();
    let ended = bench.end(running);
    assert!(matches!(ended, Err(ImportError::Replaced { .. })), "{ended:?}");
    assert_eq!(bench.target.client().run("GET only"), Value::bulk("1"));
    assert_eq!(bench.end(bench.resume()).expect("the operator accepts it"), DONE);
    assert_eq!(bench.target.client().run("DBSIZE"), Value::Integer(0));
}

#[test]
#[ignore = "runs in make test-full"]
fn a_replica_whose_master_is_gone_or_has_lost_its_keys_gives_no_verdict() {
    let (bench, mut master) = (hosted(""), Redis::start());
    master.client().pipeline(&["CONFIG SET repl-diskless-sync-delay 0", "SET only 1"]);
    let mut source = bench.source.client();
    source.run(&format!("REPLICAOF 127.0.0.1 {}", master.port()));
    let mut has = |keys| {
        source.run("INFO").text().contains("link_status:up")
            && source.run("DBSIZE").integer() == keys
    };
    converges("it follows", || has(1));
    let running = bench.start_live();
    master.kill();
    let error = bench.end(running).expect_err("writes may be missing").to_string();
    assert!(error.contains("lost the connection to its master"), "{error}");
    master.restart();
    converges("it follows", || has(0));
    let ended = bench.end(bench.resume());
    assert!(matches!(ended, Err(ImportError::Replaced { .. })), "{ended:?}");
    assert_eq!(bench.target.client().run("GET only"), Value::bulk("1"));
}

#[test]
fn a_notification_deletes_no_copy_after_the_source_has_got_another_history() {
    let (bench, empty) = (hosted("EA"), Redis::start());
    let (mut source, mut target) = bench.clients();
    source.run("SET only 1");
    let running = bench.start_live();
    empty.client().run("CONFIG SET repl-diskless-sync-delay 0");
    source.run(&format!("REPLICAOF 127.0.0.1 {}", empty.port()));
    converges("it follows", || source.run("INFO").text().contains("link_status:up"));
    source.pipeline(&["REPLICAOF NO ONE", "PUBLISH __keyevent@0__:set only", "SET later 1"]);
    converges("the next key is copied", || target.run("EXISTS later") == Value::Integer(1));
    let ended = bench.end(running);
    assert!(matches!(ended, Err(ImportError::Replaced { .. })), "{ended:?}");
    assert_eq!(target.run("GET only"), Value::bulk("1"));
}

#[test]
fn changes_without_a_notification_arrive_too() {
    let bench = hosted("EA");
    let (mut source, mut target) = bench.clients();
    let library = |name| {
        format!(
            "FUNCTION LOAD \"#!lua name={name}\\nredis.register_function('{name}', function() end)\""
        )
    };
    source.pipeline(&[
        "XADD s 1-1 f v",
        "XGROUP CREATE s g 0",
        "XREADGROUP GROUP g c STREAMS s >",
        &library("old"),
    ]);
    let running = bench.start_live();
    source.pipeline(&["XREADGROUP GROUP g c STREAMS s 0", "FUNCTION DELETE old", &library("new")]);
    assert_eq!(bench.end(running).expect("nothing failed"), DONE);
    assert_eq!(target.run("XPENDING s g - + 1").items()[0].items()[3], Value::Integer(2));
    assert_eq!(target.run("FUNCTION LIST"), source.run("FUNCTION LIST"));
}

#[test]
fn a_key_in_two_databases_that_are_merged_is_named() {
    for scans in [true, false] {
        let mut bench = Bench::new();
        bench.settings.scope = Scope::new(Vec::new(), [(1, 0)].into()).expect("no pattern");
        (bench.settings.scans, bench.settings.on_conflict) = (scans, OnConflict::Replace);
        let lines =
            ["CONFIG SET repl-diskless-sync-delay 0", "SET k zero", "SELECT 1", "SET k one"];
        bench.source.client().pipeline(&lines);
        let ended = bench.end(bench.start_live());
        assert!(matches!(&ended, Err(ImportError::Overlap { key, .. }) if key == "k"), "{ended:?}");
    }
}
