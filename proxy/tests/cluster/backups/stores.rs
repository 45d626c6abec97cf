//! Stores that are damaged or full, and a store of the first format.

use super::{Folder, caught_up, content, exported, files, fill, fill_with_noise, forks, from};
use crate::bed::{Bed, json, operator};
use codis_testbed::{Sandbox, SmallDisk, Value, converges, eventually};
use std::fs;

#[test]
fn a_damaged_file_is_named_nothing_is_restored_from_it_and_other_backups_still_work() {
    let (bed, store) = (Bed::start(1), Folder::new());
    let (url, mut client) = (store.url(), bed.proxies[0].client());
    fill(&mut client);
    let first = json(&bed.admin, &format!("backup create --to {url} --wait"));
    let earlier = files(&store.path());
    let second = json(&bed.admin, &format!("backup create --to {url} --wait"));
    let expected = content(&mut client);
    client.run("FLUSHALL");
    let restore = |backup: &serde_json::Value| {
        let name = backup["series"].as_str().expect("a name");
        format!("backup restore {} --name {name} --confirm", from(&url))
    };
    for path in files(&store.path()).iter().filter(|path| !earlier.contains(path)) {
        let (whole, name) = (fs::read(path).expect("a file"), path.display().to_string());
        let mut altered = whole.clone();
        altered[whole.len() / 2] ^= 1;
        let other = fs::read(&earlier[3]).expect("a file");
        for damaged in [&whole[..whole.len() - 1], &altered, &other, b""] {
            fs::write(path, damaged).expect("it can be written");
            let verified = bed.admin.try_run(&format!("backup verify --from {url}"));
            assert!(verified.code == Some(1) && verified.out.contains(&name), "{verified:?}");
            // A restore needs only the name of this file.
            if !name.contains("/last-") {
                assert!(bed.admin.refused(&restore(&second)).contains(&name));
            }
            assert_eq!(client.run("DBSIZE").integer(), 0);
        }
        fs::write(path, whole).expect("it can be written");
    }
    let (verify, owner) = (format!("backup verify --from {url}"), "codis-backup.json");
    fs::write(store.path().join(owner), "{").expect("it can be written");
    assert!(bed.admin.refused(&verify).contains(owner));
    fs::remove_file(store.path().join(owner)).expect("it exists");
    assert!(bed.admin.refused(&format!("backup create --to {url} --wait")).contains(owner));
    bed.admin.run(&restore(&first));
    assert_eq!(content(&mut client), expected);
    for path in earlier.iter().filter(|path| path.to_string_lossy().contains("/log-")) {
        fs::remove_file(path).expect("it exists");
    }
    assert!(bed.admin.try_run(&verify).out.contains("has lost its log"));
}

#[test]
#[ignore = "runs in make test-full"]
fn a_full_store_fails_a_backup_and_only_delays_a_continuous_one() {
    let test = "backups::stores::a_full_store_fails_a_backup_and_only_delays_a_continuous_one";
    let Sandbox::Entered = Sandbox::enter(test) else { return };
    let (disk, bed) = (SmallDisk::new(8), Bed::start(1));
    let (url, mut client) =
        (format!("file://{}/a", disk.path().display()), bed.proxies[0].client());
    fill(&mut client);
    bed.admin.run(&format!("backup schedule --to {url} --continuous"));
    caught_up(&bed.admin, &url);
    disk.fill();
    let refused = bed.admin.refused(&format!("backup create --to {url} --wait"));
    assert!(refused.contains("No space left"), "{refused}");
    eventually("status says so", || bed.admin.run("status").contains("is held up: cannot write"));
    client.run("SET during outage");
    disk.empty();
    caught_up(&bed.admin, &url);
    let list = json(&bed.admin, &format!("backup list --from {url}"));
    assert!(list["backups"][1].is_null(), "the failed backup has left nothing: {list}");
    assert_eq!(exported(&bed.admin, &from(&url)), content(&mut client));
}

#[test]
#[ignore = "runs in make test-full"]
fn a_full_store_loses_its_expired_backups_and_causes_one_snapshot_at_most() {
    let test =
        "backups::stores::a_full_store_loses_its_expired_backups_and_causes_one_snapshot_at_most";
    let Sandbox::Entered = Sandbox::enter(test) else { return };
    let (disk, bed) = (SmallDisk::new(8), Bed::start(1));
    let (url, mut client) =
        (format!("file://{}/a", disk.path().display()), bed.proxies[0].client());
    let schedule = format!("backup schedule --to {url} --continuous --confirm");
    let snapshots = || bed.servers.iter().map(|[master, _]| forks(master)).max();
    fill_with_noise(&mut client, 3);
    bed.admin.run(&format!("{schedule} --every 1s"));
    converges("there are two bases, and no room for a third", || {
        bed.admin.run("backup status").contains("No server makes another snapshot before")
    });
    let before = snapshots();
    std::thread::sleep(std::time::Duration::from_secs(4));
    assert_eq!(snapshots(), before);
    bed.admin.run(&format!("{schedule} --every 6h"));
    fill_with_noise(&mut client, 3);
    eventually("the log is held up", || bed.admin.run("status").contains("No space left"));
    bed.admin.run(&format!("{schedule} --every 6h --keep 1s"));
    caught_up(&bed.admin, &url);
    assert_eq!(snapshots(), before);
    assert!(exported(&bed.admin, &from(&url)) == content(&mut client));
}

/// Stores of every format must stay readable, so these files must not change.
#[test]
fn a_store_of_format_1_restores_each_of_its_moments() {
    let url = concat!("file://", env!("CARGO_MANIFEST_DIR"), "/../meta/backup/testdata/format-1");
    let admin = operator(&["127.0.0.1:1".to_owned()]);
    admin.run(&format!("backup verify --from {url}"));
    let list = json(&admin, &format!("backup list --from {url}"));
    let value = |at: &serde_json::Value, key: &str| {
        let at = at.as_str().expect("a time");
        let all = exported(&admin, &format!("{} --at \"{at}\"", from(url)));
        all.get(&(0, key.to_owned())).map(|(value, _)| value.clone())
    };
    let range = &list["backups"][0]["ranges"][0];
    assert_eq!(value(&range["from"], "counter"), Some(Value::bulk("1")));
    assert_eq!(value(&list["flushes"][0]["before"], "counter"), Some(Value::bulk("2")));
    assert_eq!(value(&range["to"], "counter"), None);
}

#[test]
#[ignore = "runs in make test-full"]
fn a_continuous_backup_whose_snapshot_is_deleted_begins_again() {
    let (bed, store) = (Bed::start(1), Folder::new());
    let (url, mut client) = (store.url(), bed.proxies[0].client());
    fill(&mut client);
    bed.admin.run(&format!("backup schedule --to {url} --continuous"));
    caught_up(&bed.admin, &url);
    let series = || json(&bed.admin, "backup status")["stored"]["last_scheduled"]["series"].clone();
    let first = series();
    fs::remove_file(&files(&store.path())[0]).expect("it is a snapshot");
    eventually("there is a new base", || series() != first);
    caught_up(&bed.admin, &url);
    assert_eq!(exported(&bed.admin, &from(&url)), content(&mut client));
}
