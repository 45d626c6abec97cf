//! An import is complete only if the target has the data.

use super::{Bench, DONE, fill};
use codis_import::{ImportError, OnConflict, Scope};
use codis_testbed::{Redis, RedisOptions, Value, converges, eventually, release_for};
use std::thread::sleep;
use std::time::Duration;

/// Ends an import that has copied everything, after `damage` to the target.
fn verdict_after(bench: &mut Bench, damage: impl FnOnce(&mut Redis)) -> (u64, String) {
    fill(&mut bench.source.client());
    let running = bench.start_live();
    damage(&mut bench.target);
    match bench.end(running) {
        Err(ImportError::Differs { differences, cause }) => {
            (differences.count, cause.unwrap_or_default())
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn all_keys_are_compared_before_an_import_is_live_and_not_again_at_its_end() {
    let bench = Bench::new();
    fill(&mut bench.source.client());
    let keys = bench.source.client().run("DBSIZE").integer() as u64;
    let running = bench.start_live();
    let progress = running.progress.clone();
    assert!(progress.seen().compared >= keys, "{:?}", progress.seen());
    bench.source.client().run("CONFIG RESETSTAT");
    assert_eq!(bench.end(running).expect("nothing failed"), DONE);
    assert!(!bench.source.client().run("INFO commandstats").text().contains("cmdstat_dump"));
    assert_eq!(progress.seen().notes, [""; 0]);
}

#[test]
fn a_repeated_import_names_the_keys_that_the_source_has_deleted_and_exact_deletes_them() {
    for scans in [false, true] {
        let mut bench = Bench::new();
        let (mut source, mut target) = bench.clients();
        source.run("SET kept 2");
        target.run("MSET kept 1 deleted 1");
        (bench.settings.on_conflict, bench.settings.scans) = (OnConflict::Replace, scans);
        let refusal = bench.end(bench.start_live()).expect_err("a key is back").to_string();
        assert!(refusal.contains("The source lacks 1 of them"), "{refusal}");
        bench.settings.is_exact = true;
        assert_eq!(bench.end(bench.start_live()).expect("nothing failed"), DONE);
        assert_eq!(bench.differences(), [""; 0]);
    }
}

#[test]
fn keys_of_the_other_applications_of_a_target_are_no_difference() {
    let bench = Bench::new();
    let (mut source, mut target) = bench.clients();
    source.run("SET copied 1");
    target.run("SET before 1");
    let running = bench.start_live();
    target.run("SET meanwhile 1");
    assert_eq!(bench.end(running).expect("nothing failed"), DONE);
}

#[test]
fn one_missing_key_is_found_with_and_without_a_filter() {
    for patterns in [Vec::new(), vec!["string:*".to_owned()]] {
        let mut bench = Bench::new();
        bench.settings.scope = Scope::new(patterns, [].into()).expect("valid");
        let (count, _) =
            verdict_after(&mut bench, |target| drop(target.client().run("DEL string:77")));
        assert_eq!(count, 1);
    }
}

#[test]
fn a_target_that_has_evicted_or_restarted_is_compared_in_full() {
    let (_, cause) = verdict_after(&mut Bench::new(), |target| {
        target.client().pipeline(&[
            "CONFIG SET maxmemory-policy volatile-lru",
            "CONFIG SET maxmemory 1",
            "SET a 1",
        ]);
        eventually("it evicts", || target.client().run("EXISTS expires") == Value::Integer(0));
        target.client().run("CONFIG SET maxmemory 0");
    });
    assert!(cause.starts_with("the target has evicted 1 keys"), "{cause}");
    let (count, cause) = verdict_after(&mut Bench::new(), |target| {
        target.client().run("SET string:77 older");
        let snapshot = target.snapshot();
        target.restart_with(Some(&snapshot));
    });
    assert!(count == 1 && cause.contains("was restarted"), "{count} {cause}");
}

#[test]
fn a_changed_value_a_changed_expiry_and_an_extra_key_are_found_with_and_without_tracking() {
    for (verify, refuses_tracking) in [(false, false), (true, false), (false, true)] {
        let mut bench = Bench::new();
        bench.settings.verify = verify;
        if refuses_tracking {
            bench.target.client().run("ACL SETUSER default -client");
        }
        let lines = ["MSET string:77 other extra 1", "EXPIRE string:78 9000"];
        let changed = |target: &mut Redis| drop(target.client().pipeline(&lines));
        assert_eq!(verdict_after(&mut bench, changed).0, 3, "{verify} {refuses_tracking}");
    }
}

#[test]
fn a_key_whose_write_has_an_unexpected_reply_is_copied_again() {
    let bench = Bench::new();
    let (mut source, mut target) = bench.clients();
    source.pipeline(&["SADD set a b", "RPUSH list a b"]);
    let running = bench.start_live();
    target.pipeline(&["DEL set", "SET list other"]);
    source.pipeline(&["SREM set a", "RPUSH list c"]);
    assert_eq!(bench.end(running).expect("nothing failed"), DONE);
    assert_eq!(bench.differences(), [""; 0]);
}

#[test]
fn keys_that_expire_during_a_short_stall_of_the_target_are_not_lost() {
    let bench = Bench::new();
    let (mut source, mut target) = bench.clients();
    let running = bench.start_live();
    // By now, commands arrive in time.
    sleep(Duration::from_millis(1200));
    source.pipeline(&[
        "MULTI",
        "SET text x PX 1500",
        "HSET hash a 1",
        "PEXPIRE hash 1500",
        "RPUSH old a",
        "PEXPIRE old 1500",
        "RENAME old list",
        "SET last 1",
        "EXEC",
    ]);
    converges("they are copied", || target.run("EXISTS last") == Value::Integer(1));
    bench.target.process().freeze();
    source.pipeline(&[
        "PEXPIRE text 600000",
        "HSET hash b 2",
        "PERSIST hash",
        "RPUSH list b",
        "PEXPIRE list 600000",
    ]);
    sleep(Duration::from_millis(1600));
    bench.target.process().thaw();
    assert_eq!(bench.end(running).expect("nothing failed"), DONE);
    assert_eq!(bench.differences(), [""; 0]);
}

#[test]
fn a_comparison_covers_the_times_of_fields() {
    let programs = ["redis-8.8", "valkey-9.1"].map(|name| release_for("fields that expire", name));
    let [Some(redis), Some(valkey)] = programs else { return };
    let start = |program| {
        Redis::start_with(RedisOptions { program: Some(program), ..RedisOptions::default() })
    };
    let mut bench = Bench::new();
    (bench.source, bench.target) = (start(redis), start(valkey));
    bench.settings.proxies[0].address = bench.target.address();
    let (mut source, mut target) = bench.clients();
    for client in [&mut source, &mut target] {
        client.pipeline(&[
            "HSETEX same PXAT 4102444800123 FIELDS 1 f 1",
            "HSETEX other PXAT 4102444800123 FIELDS 1 f 1",
        ]);
    }
    target.run("HPERSIST other FIELDS 1 f");
    assert_eq!(
        bench.differences(),
        ["key 'other' of database 0 has fields that expire at another time in the target"]
    );
}

#[test]
fn a_key_that_the_source_creates_later_is_not_merged_with_the_targets_own() {
    for (on_conflict, expected) in
        [(OnConflict::Stop, "100"), (OnConflict::Skip, "100"), (OnConflict::Replace, "2")]
    {
        let mut bench = Bench::new();
        bench.settings.on_conflict = on_conflict;
        let (mut source, mut target) = bench.clients();
        source.run("CONFIG SET repl-diskless-sync-delay 0");
        target.run("SET counter 100");
        if on_conflict != OnConflict::Replace {
            target.run("SET other 1");
        }
        assert_eq!(bench.end(bench.start_live()).expect("nothing failed"), DONE);
        let running = bench.resume();
        source.pipeline(&["INCR counter", "INCR counter"]);
        match bench.end(running) {
            Err(ImportError::Conflict { key, .. }) => {
                assert_eq!((&*key, on_conflict), ("counter", OnConflict::Stop))
            }
            ended => {
                assert!(matches!(ended, Ok(DONE)) && on_conflict != OnConflict::Stop, "{ended:?}")
            }
        }
        assert_eq!(target.run("GET counter"), Value::bulk(expected), "{on_conflict:?}");
    }
}
