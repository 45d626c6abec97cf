//! The settings that applications rely on, across a switchover.

use super::{Sites, catch_up, client, has_problem, status};
use crate::bed::{Bed, json};
use codis_testbed::{Value, eventually};

fn differences(site: &Bed) -> Vec<String> {
    let all = status(site)["differences"].as_array().cloned().unwrap_or_default();
    all.iter().map(|it| it["text"].as_str().unwrap_or_default().to_owned()).collect()
}

#[test]
#[ignore = "runs in make test-full"]
fn confirmed_writes_notifications_and_backups_go_on_after_a_switchover() {
    let sites = Sites::following([1, 1]);
    let Sites { west, east, .. } = &sites;
    let stores = tempfile::TempDir::new().expect("a temporary folder can be made");
    let schedule = |site: &Bed, name: &str| {
        let store = stores.path().join(name);
        site.admin.run(&format!("backup schedule --to file://{} --continuous", store.display()));
    };
    west.admin.run("config set write_acks=1");
    west.admin.run("group write-acks --gid 2 --replicas 0");
    assert_eq!(client(west).run("CONFIG SET notify-keyspace-events Ex"), Value::ok());
    schedule(west, "west");
    let note = "the backup schedule is continuous at the primary, but not set at the standby";
    for site in [east, west] {
        eventually("only the schedule differs", || differences(site) == [note]);
    }
    assert!(east.admin.refused("standby switchover").contains(note));
    assert!(east.admin.refused("config set write_acks=0").contains("from its primary"));
    east.admin.run("config set write_acks=1 failover_after=3s");

    schedule(east, "east");
    assert_eq!(differences(east), [""; 0]);
    assert!(!has_problem(east, "StandbyBackupsPaused"));
    catch_up(east);
    east.admin.run("standby switchover --confirm");
    assert_eq!(client(east).run("MSET a 1 b 2 c 3 d 4"), Value::ok());
    let state = east.state();
    assert_eq!((&*state.settings["write_acks"], state.groups[&2].write_acks), ("1", Some(0)));
    assert_eq!(client(east).run("CONFIG GET notify-keyspace-events").items()[1].text(), "xE");
    eventually("it makes a backup", || {
        json(&east.admin, "backup status").to_string().contains("last_scheduled")
    });
}

#[test]
#[ignore = "runs in make test-full"]
fn a_standby_that_could_confirm_no_write_does_not_take_over() {
    let sites = Sites::following([1, 1]);
    let Sites { west, east, .. } = &sites;
    east.admin.run(&format!("group del --gid 1 --addr {} --confirm", east.servers[0][1].address()));
    west.admin.run("config set write_acks=1");
    eventually("it says so", || has_problem(east, "StandbyLacksReplicas"));
    assert!(east.admin.refused("standby switchover --confirm").contains("could confirm no write"));
    assert_eq!(client(west).run("SET a 1"), Value::ok());
}

#[test]
#[ignore = "runs in make test-full"]
fn only_a_new_standby_guards_its_last_copy() {
    let mut sites = Sites::following([1, 1]);
    sites.west.admin.run("config set write_acks=1");
    eventually("it has the setting", || sites.east.state().settings.contains_key("write_acks"));
    sites.cut(true);
    let east = &mut sites.east;
    eventually("it is cut off", || status(east)["connected"] != true);
    east.servers[0][1].kill();
    let severity = || {
        let problems = status(east)["problems"].as_array().cloned()?;
        let lacks = problems.into_iter().find(|it| it["code"] == "StandbyLacksReplicas")?;
        Some(lacks["severity"].to_string())
    };
    eventually("it warns", || severity().is_some_and(|it| it.contains("RISK")));
    let remove = format!("group del --gid 1 --addr {} --confirm", east.servers[0][0].address());
    assert!(east.admin.refused(&remove).contains("only copy"));
}
