//! The data and the files of a release that have settings which have been removed.
//!
//! `scenario_settings` in the fixtures' script says how they were made.

use crate::fixture::{self, Fixture, for_scenario, program};
use crate::report::{self, list};
use codis_testbed::{Process, Value, eventually, free_port};
use std::fs;
use std::path::Path;

const REMOVED: [&str; 3] = ["compatibility", "migration_batch_time", "migration_big_elements"];

/// Checks that `printed` has exactly one line about each removed setting.
fn assert_skips_each_once(printed: &str) {
    for name in REMOVED {
        let is_note = |line: &&str| line.contains(name) && line.contains("is skipped");
        assert_eq!(printed.lines().filter(is_note).count(), 1, "{name}: {printed}");
    }
}

/// Checks that writes go on, although `write_acks` has counted a replica outside its group.
fn assert_takes_writes(fixture: &Fixture) {
    let mut client = fixture.proxy_client();
    // These keys are on both groups.
    for number in 1..=20 {
        let request = format!("SET confirmed:{number} today");
        eventually("the write is confirmed", || client.run(&request) == Value::ok());
    }
}

#[test]
fn a_member_skips_removed_settings_once_and_writes_go_on() {
    for_scenario("settings", |fixture| {
        let (_servers, mut member) = (fixture.start_servers(), fixture.start_member());
        let _proxy = fixture.start_proxy();
        report::await_upgrade(fixture);
        assert_takes_writes(fixture);
        let config = fixture.ask("config get");
        let value = |name: &str| {
            let found = list(&config["settings"]).iter().find(|it| it["name"] == name);
            found.and_then(|it| it["value"].as_str())
        };
        assert_eq!(REMOVED.map(value), [None; 3]);
        assert_eq!(value("script_keys"), None);
        assert_eq!(value("maint_notifications"), Some("false"));
        let log = fixture.read("log");
        assert_skips_each_once(&log);
        assert!(log.contains("other servers are refused from now on"), "{log}");
        assert!(log.contains("write_acks of group 1 is lowered from 2 to 1"), "{log}");

        // It has written a snapshot, so it does not migrate again.
        member.terminate();
        member.wait();
        fs::remove_file(fixture.path("log")).expect("there is a log");
        let _member = fixture.start_member();
        assert!(!fixture.read("log").contains("is skipped"), "{}", fixture.read("log"));
    });
}

#[test]
fn backups_and_an_export_with_removed_settings_can_be_used() {
    for_scenario("settings", |fixture| {
        let _programs = (fixture.start_servers(), fixture.restore_member(), fixture.start_proxy());
        assert_skips_each_once(&fixture.read("log"));
        assert_takes_writes(fixture);
        let (store, proxy) = (fixture.path("single"), fixture.address(fixture::PROXY));
        let mut client = fixture.proxy_client();
        eventually("the product is empty", || client.run("FLUSHALL") == Value::ok());
        let store = store.display();
        for line in [
            format!("backup restore --from file://{store} --to redis://:fixture@{proxy} --confirm"),
            format!("apply --file {} --dry-run", fixture.path("export.toml").display()),
        ] {
            let ran = fixture.admin().try_run(&line);
            assert_eq!(ran.code, Some(0), "{ran:?}");
            assert_skips_each_once(&ran.err);
        }
        assert_eq!(client.run("GET confirmed:7"), Value::bulk("7"));
    });
}

#[test]
fn the_programs_start_with_the_default_files_of_a_release() {
    for_scenario("settings", |fixture| {
        for (name, notes) in [("meta", 0), ("proxy", 1)] {
            let (file, port) = (format!("default-{name}.toml"), free_port());
            let text = fixture.read(&file).replace("0.0.0.0:", "127.0.0.1:");
            let text = text.replace(":19000", &format!(":{}", free_port()));
            let text = text.replace(":18080", ":11080").replace(":11080", &format!(":{port}"));
            fs::write(fixture.path(&file), text).expect("the folder can be written");
            let args = [
                format!("--chdir={}", fixture.path("").display()),
                program(&format!("codis-{name}")).display().to_string(),
                "--ncpu=1".to_owned(),
                format!("--config={file}"),
            ];
            let mut process =
                Process::start(Path::new("env"), &args, &fixture.path(&format!("{name}.log")));
            eventually("it listens", || {
                assert!(process.ended().is_none(), "it has ended: {}", process.printed());
                std::net::TcpStream::connect(("127.0.0.1", port)).is_ok()
            });
            let printed = process.printed();
            assert_eq!(printed.matches("is skipped").count(), notes, "{printed}");
        }
    });
}
