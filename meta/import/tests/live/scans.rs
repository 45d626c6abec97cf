//! Sources that accept no replica.

use super::{Bench, DONE, fill, while_written};
use codis_import::{ImportError, Outcome, Settings};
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
    let ended = while_written(&bench, || bench.end(bench.start_live()));
    assert_eq!(ended.expect("nothing failed"), Outcome::Writers);
    source.run("DEL gone");
    target.run("SET other 1");
    assert_eq!(bench.end(bench.resume()).expect("nothing failed"), DONE);
    assert_eq!(bench.differences(), ["key 'other' of database 0 is only in the target"]);
}

#[test]
fn the_copies_stay_if_the_source_has_restarted_without_its_keys() {
    let mut bench = hosted("EA");
    bench.source.client().run("SET only 1");
    let running = bench.start_live();
    bench.source.restart();
    let ended = bench.end(running);
    assert!(matches!(ended, Err(ImportError::Replaced { .. })), "{ended:?}");
    assert_eq!(bench.target.client().run("GET only"), Value::bulk("1"));
}
