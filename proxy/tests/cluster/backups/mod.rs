//! Backups of the data, and restores. `make fleet` has them during faults.

mod buckets;
mod clocks;
mod restores;
mod servers;
mod stores;

use crate::bed::{Bed, json, key_of};
use codis_testbed::{Admin, Client, Redis, Value, converges, eventually, http_get, metric_sum};
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use tempfile::TempDir;

/// A store in a folder.
struct Folder(TempDir);

impl Folder {
    fn new() -> Self {
        Self(TempDir::new().expect("a folder"))
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("store")
    }

    fn url(&self) -> String {
        format!("file://{}", self.path().display())
    }
}

/// The options of a restore or an export.
fn from(url: &str) -> String {
    format!("--from {url} --replay-server {}", Redis::program().display())
}

fn now_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().expect("it is later").as_millis() as u64
}

/// Waits until the continuous backup has everything so far. Returns that moment, for `--at`.
fn caught_up(admin: &Admin, url: &str) -> String {
    let wanted = now_ms();
    converges("the backup catches up", || {
        let (asked, status) = (now_ms(), json(admin, "backup status"));
        let has_base = !status["stored"]["last_scheduled"].is_null();
        has_base && status["lag_ms"].as_u64().is_some_and(|lag| asked - lag > wanted + 1100)
    });
    let list = json(admin, &format!("backup list --from {url}"));
    let all = list["backups"].as_array().expect("a list").iter();
    let ends = all.filter_map(|backup| backup["ranges"].as_array()?.last()?["to"].as_str());
    let end = ends.max().expect("there is a range").to_owned();
    // What is written next must be after it.
    std::thread::sleep(std::time::Duration::from_secs(1));
    end
}

/// The keys of the first databases, with their values and whether they expire.
fn content(client: &mut Client) -> BTreeMap<(u32, String), (Value, bool)> {
    let mut all = BTreeMap::new();
    for database in (0..4).rev() {
        client.run(&format!("SELECT {database}"));
        for key in client.run("KEYS *").items().iter().map(Value::text) {
            let value = match client.call(&["TYPE", &key]).text().as_str() {
                "string" => client.call(&["GET", &key]),
                "list" => client.call(&["LRANGE", &key, "0", "-1"]),
                "set" => client.call(&["SMEMBERS", &key]).sorted(),
                "hash" => client.call(&["HGETALL", &key]).sorted(),
                "zset" => client.call(&["ZRANGE", &key, "0", "-1", "WITHSCORES"]),
                _ => client.call(&["XRANGE", &key, "-", "+"]),
            };
            let expires = client.call(&["TTL", &key]).integer() >= 0;
            all.insert((database, key), (value, expires));
        }
    }
    all
}

/// How many snapshots a server has made.
fn forks(server: &Redis) -> u64 {
    let info = server.client().run("INFO stats").text();
    let count = info.lines().find_map(|line| line.strip_prefix("sync_full:")?.parse().ok());
    count.expect("INFO has it")
}

fn noise(bytes: usize) -> Vec<u8> {
    let mut noise = vec![0; bytes];
    fastrand::fill(&mut noise);
    noise
}

/// Writes this many keys with 1 MB that cannot be compressed, all in one slot.
fn fill_with_noise(client: &mut Client, megabytes: u32) {
    for n in 0..megabytes {
        let set = [b"SET".to_vec(), format!("{{a}}{n}").into(), noise(1 << 20)];
        assert_eq!(client.call(&set), Value::ok());
    }
}

fn write(client: &mut Client, lines: &[&str]) {
    for (line, reply) in lines.iter().zip(client.pipeline(lines)) {
        assert_eq!(reply.error(), None, "{line}");
    }
}

fn fill(client: &mut Client) {
    for n in 0..40 {
        let lines = format!(
            "SET s:{n} {n} EX 9999;RPUSH l:{n} a b c;SADD set:{n} {n} x;HSET h:{n} f {n};\
             ZADD z:{n} 1.5 a;XADD x:{n} * f {n};SELECT 1;SET one:{n} v;SELECT 0"
        );
        write(client, &lines.split(';').collect::<Vec<_>>());
    }
}

/// The content of a single server that has loaded an export.
fn exported(admin: &Admin, options: &str) -> BTreeMap<(u32, String), (Value, bool)> {
    let folder = TempDir::new().expect("a folder");
    let file = folder.path().join("dump.rdb");
    admin.run(&format!("backup export {options} --rdb {}", file.display()));
    let mut server = Redis::start();
    server.restart_with(Some(&std::fs::read(file).expect("it was written")));
    eventually("it has loaded the file", || server.client().run("DBSIZE").error().is_none());
    content(&mut server.client())
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let entries =
        std::fs::read_dir(folder).expect("it exists").map(|it| it.expect("a file").path());
    let mut all: Vec<_> =
        entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect();
    all.sort();
    all
}

#[test]
fn after_a_flushall_the_list_names_the_time_that_restores_all_data() {
    let (bed, store) = (Bed::start_with_password(1, "secret-word"), Folder::new());
    let (url, mut client) = (store.url(), bed.proxies[0].client());
    bed.sync();
    fill(&mut client);
    bed.admin.run(&format!("backup schedule --to {url} --continuous"));
    let (early, at_first) = (content(&mut client), caught_up(&bed.admin, &url));
    // Commands that read other keys, other servers or other databases.
    let lines = "SUNIONSTORE union set:1 set:2 set:3 set:4;RENAME l:1 {l:1}new;RENAME s:9 {s:9};\
                 INCR s:1;DEL h:1 h:2;SPOP set:5;LPOP l:3;MOVE z:1 2;XADD x:1 * g 1;PERSIST s:2;\
                 SET gone v PX 1;SELECT 1;APPEND one:1 w;SELECT 0;PUBLISH news secret-word";
    write(&mut client, &lines.split(';').collect::<Vec<_>>());
    bed.servers.iter().for_each(|[master, _]| write(&mut master.client(), &["SWAPDB 1 3"]));
    bed.admin.run("slots migrate --beg 100 --end 399 --gid 2 --wait");
    bed.admin.run("placement add --keys l:* --tag lists");
    bed.admin.run(&format!("group promote --gid 2 --addr {}", bed.servers[1][1].address()));
    write(&mut client, &["RPUSH l:4 d", "INCR s:3"]);
    let late = content(&mut client);
    caught_up(&bed.admin, &url);
    write(&mut client, &["FLUSHALL", "SET after flush"]);
    caught_up(&bed.admin, &url);

    let list = json(&bed.admin, &format!("backup list --from {url}"));
    let [flush] = &list["flushes"].as_array().expect("a list")[..] else { panic!("{list}") };
    assert_eq!(flush["command"], "FLUSHALL");
    let (from, before) = (from(&url), flush["before"].as_str().expect("a time"));
    assert_eq!(exported(&bed.admin, &format!("{from} --at \"{at_first}\"")), early);
    let refusal = bed.admin.refused(&format!("backup restore {from} --exact --confirm"));
    let listed = bed.admin.run(&format!("backup list --from {url}"));
    let name = listed.split_whitespace().find(|it| it.ends_with("-continuous")).expect("its name");
    let named = bed.admin.refused(&format!("backup restore {from} --name {name} --confirm"));
    assert!(named.contains("Choose a moment"), "{named}");
    assert!(refusal.contains(&format!("the data before it is --at '{before}'")), "{refusal}");
    let (_, newest) = refusal.split_once("the newest data is ").expect("it offers both");
    let newest = exported(&bed.admin, &format!("{from} {}", newest.trim().replace('\'', "\"")));
    assert_eq!(newest.into_keys().collect::<Vec<_>>(), [(0, "after".into())]);
    let restore = format!("backup restore {from} --at \"{before}\"");
    assert!(bed.admin.refused(&restore).contains("--confirm"));
    assert_eq!(content(&mut client).len(), 1);
    assert!(
        bed.admin
            .run(&format!("{restore} --exact --confirm --wait"))
            .ends_with("nothing is missing\n")
    );
    assert_eq!(content(&mut client), late);

    let refused =
        bed.admin.refused(&format!("backup restore {from} --at \"2020-01-01 00:00:00Z\""));
    assert!(refused.contains("The nearest it can is"), "{refused}");
    assert!(bed.admin.run("status").contains("the continuous backup is "));
    let metrics = http_get(bed.group.members[0].address(), "/metrics").body;
    assert!(metric_sum(&metrics, "codis_meta_backup_lag_seconds") > 0.0);
    assert!(metric_sum(&metrics, "codis_meta_backup_age_seconds") > 0.0);
    bed.admin.run("backup schedule --off");
    bed.admin.run(&format!("backup verify --from {url}"));
    let paths = files(&store.path());
    for path in paths.iter().filter(|path| path.extension().is_some_and(|it| it == "zst")) {
        let plain = zstd::decode_all(&std::fs::read(path).expect("a file")[..]).expect("zstd");
        let text = String::from_utf8_lossy(&plain);
        assert!(!text.contains("secret-word") && !text.contains("__codis_fence"), "{path:?}");
    }
    let snapshots = paths.iter().filter(|path| path.to_string_lossy().contains(".rdb"));
    assert_eq!(snapshots.count(), 2, "neither the move nor the promotion has made a gap");
}

#[test]
#[ignore = "runs in make test-full"]
fn a_restore_leaves_misplaced_keys_out_and_gives_a_new_product_its_keys_and_rules() {
    let (bed, store) = (Bed::start(1), Folder::new());
    let (url, mut client) = (store.url(), bed.proxies[0].client());
    bed.admin.run("placement add --keys l:* --tag lists");
    fill(&mut client);
    let library = "#!lua name=lib\nredis.register_function('one', function() return 1 end)";
    let has_functions = client.call(&["FUNCTION", "LOAD", library]).error().is_none();
    bed.admin.run("slots migrate --beg 0 --end 99 --gid 2 --wait");
    let moved = key_of(7);
    client.call(&["SET", &moved, "new"]);
    // A key that is written after the sweep is no copy, so the backup keeps it.
    eventually("the leftovers are gone", || {
        !json(&bed.admin, "slots list").to_string().contains("leftovers_at\":[1")
    });
    bed.servers[0][0].client().call(&["SET", &moved, "old"]);
    let made = json(&bed.admin, &format!("backup create --to {url} --wait"));
    let expected = content(&mut client);
    assert_eq!(made["keys"], expected.len() + 1);

    let new = Bed::start(1);
    new.admin.run("slots migrate --beg 512 --end 1023 --gid 1 --wait");
    new.admin.run("config set migration_snapshot never");
    let said = new.admin.run(&format!("backup restore {} --confirm", from(&url)));
    assert!(said.contains("did not serve them: 1."), "{said}");
    assert!(said.contains("codis-admin config set 'migration_snapshot=always'"), "{said}");
    let mut client = new.proxies[0].client();
    assert_eq!(content(&mut client), expected);
    assert!(new.admin.run("placement list").contains("l:*"));
    assert!(!has_functions || client.run("FCALL one 0").integer() == 1);
    if has_functions {
        client.call(&["FUNCTION", "LOAD", "REPLACE", &library.replace("return 1", "return 2")]);
        let ran = new.admin.try_run(&format!("backup restore {} --confirm", from(&url)));
        assert!(ran.code == Some(1) && ran.out.contains("name=lib' has other code"), "{ran:?}");
    }
    let refused = new.admin.refused(&format!("backup create --to {url} --wait"));
    assert!(refused.contains("has the backups of another product"), "{refused}");
}

#[test]
#[ignore = "runs in make test-full"]
fn a_restore_continues_an_earlier_one_and_overwrites_only_if_it_is_told_to() {
    let (bed, store) = (Bed::start(1), Folder::new());
    let (url, mut client) = (store.url(), bed.proxies[0].client());
    fill(&mut client);
    let expected = content(&mut client);
    bed.admin.run(&format!("backup create --to {url} --wait"));
    let restore = format!("backup restore {} --confirm", from(&url));
    write(&mut client, &["DEL s:1 l:1 h:1"]);
    bed.admin.run(&restore);
    assert_eq!(content(&mut client), expected);

    write(&mut client, &["DEL s:1", "SET s:2 changed"]);
    assert!(bed.admin.refused(&restore).contains("1 item with another value"));
    assert_eq!(client.run("EXISTS s:1").integer(), 0);
    bed.admin.run(&format!("{restore} --on-conflict skip"));
    assert_eq!(client.run("MGET s:1 s:2").items(), [Value::bulk("1"), Value::bulk("changed")]);
    bed.admin.run(&format!("{restore} --on-conflict replace"));
    assert_eq!(content(&mut client), expected);

    write(&mut client, &["SELECT 1", "FLUSHDB", "SELECT 0", "DEL s:1", "SET s:2 changed"]);
    bed.admin.run(&format!("{restore} --only-db 1"));
    assert_eq!(client.run("MGET s:1 s:2").items()[1], Value::bulk("changed"));
    assert_eq!(content(&mut client).len(), expected.len() - 1, "only s:1 is missing");
    bed.admin.run(&format!("{restore} --on-conflict replace"));

    assert!(bed.admin.refused(&format!("{restore} --db 0=1")).contains("two databases"));
    bed.admin.run(&format!("{restore} --filter s:1* --db 0=3"));
    assert_eq!(client.pipeline(&["SELECT 3", "DBSIZE"])[1].integer(), 11);
}

#[test]
fn retention_deletes_old_scheduled_backups_but_no_manual_one_and_not_the_last() {
    let (bed, store) = (Bed::start(1), Folder::new());
    let url = store.url();
    bed.proxies[0].client().run("SET a 1");
    bed.admin.run(&format!("backup create --to {url} --wait"));
    let names = || -> Vec<Json> {
        let list = json(&bed.admin, &format!("backup list --from {url}"));
        let all = list["backups"].as_array().expect("a list").iter();
        all.filter(|it| it["ranges"][0].is_object()).map(|it| it["name"].clone()).collect()
    };
    let manual = names().remove(0);
    bed.admin.run(&format!("backup schedule --to {url} --every 1s --keep 1s"));
    let mut seen = Vec::new();
    eventually("a scheduled one is deleted", || {
        let now = names();
        assert!(now[0] == manual && (seen.len() < 2 || now.len() > 1), "{now:?}");
        seen.extend(now.iter().filter(|name| !seen.contains(*name)).cloned().collect::<Vec<_>>());
        seen.iter().any(|name| !now.contains(name))
    });
}

#[test]
fn retention_keeps_the_backup_that_has_the_oldest_time_to_keep() {
    let (bed, store) = (Bed::start(1), Folder::new());
    let url = store.url();
    let last = || json(&bed.admin, "backup status")["stored"]["last_scheduled"]["series"].clone();
    // Each new backup is younger than `keep`, so only the one before it goes back that far.
    bed.admin.run(&format!("backup schedule --to {url} --every 2s --keep 1s"));
    eventually("there is one", || !last().is_null());
    let first = store.path().join(last().as_str().expect("a name"));
    eventually("the first one is deleted", || !first.exists());
    let rest = json(&bed.admin, &format!("backup list --from {url}"));
    assert!(rest["backups"][1].is_object(), "{rest}");
}

#[test]
fn a_schedule_that_would_delete_backups_earlier_needs_clear_units_and_warns() {
    let (bed, store) = (Bed::start(1), Folder::new());
    let line = format!("backup schedule --to {} --every 1d --keep", store.url());
    let stored = || json(&bed.admin, "backup status")["stored"].take();
    let keep_days = || stored()["schedule"]["keep_s"].as_f64().expect("a number") / 86_400.0;
    bed.admin.run(&format!("{line} 30d"));
    eventually("there is one", || !stored()["last_scheduled"].is_null());
    let refused = [("3M", "or 3 months"), ("3m", "or 3 months"), ("1y6m", "or 1y6mo")];
    for (keep, words) in refused {
        let ran = bed.admin.try_run(&format!("{line} {keep}"));
        assert!(ran.code != Some(0) && ran.err.contains(words), "{keep}: {}", ran.err);
        assert_eq!(keep_days(), 30.0);
    }
    for (keep, days) in [("30d", 30.0), ("3mo", 90.0), ("2w --confirm", 14.0)] {
        bed.admin.run(&format!("{line} {keep}"));
        assert_eq!(keep_days(), days);
    }
    let ran = bed.admin.try_run(&format!("{line} 1w"));
    assert!(ran.code == Some(1) && ran.err.contains("only 7d"), "{}", ran.err);
    assert_eq!(keep_days(), 14.0);
}

#[test]
fn a_scheduled_backup_that_is_gone_from_its_store_is_made_again() {
    let (bed, store) = (Bed::start(1), Folder::new());
    let schedule = format!("backup schedule --to {}", store.url());
    let last = || json(&bed.admin, "backup status")["stored"]["last_scheduled"]["series"].clone();
    bed.admin.run(&schedule);
    eventually("there is one", || !last().is_null());
    let first = last();
    std::fs::rename(store.path(), store.0.path().join("gone")).expect("it exists");
    // The leader looks at once, and then every minute.
    bed.admin.run(&schedule);
    eventually("there is another", || last() != first);
    bed.admin.run(&format!("backup verify --from {}", store.url()));
}

#[test]
#[ignore = "runs in make test-full"]
fn a_gap_in_the_writes_makes_a_new_snapshot_and_is_not_listed() {
    let (mut bed, store) = (Bed::start(1), Folder::new());
    let (url, mut client) = (store.url(), bed.proxies[0].client());
    bed.admin.run(&format!("backup schedule --to {url} --continuous"));
    caught_up(&bed.admin, &url);
    bed.servers[0][0].client().run("CONFIG SET repl-backlog-size 1mb");
    bed.group.members[0].kill();
    // More than the replication backlog holds.
    (0..30).for_each(|_| drop(client.call(&["APPEND", &key_of(0), &"x".repeat(100_000)])));
    client.call(&["SET", &key_of(1000), "meanwhile"]);
    std::thread::sleep(std::time::Duration::from_secs(2));
    bed.group.members[0].relaunch();
    caught_up(&bed.admin, &url);
    let list = json(&bed.admin, &format!("backup list --from {url}"));
    assert!(list["backups"][0]["ranges"][1].is_object() && list["backups"][1].is_null(), "{list}");
    assert_eq!(exported(&bed.admin, &from(&url)), content(&mut client));
    let snapshots = files(&store.path()).into_iter().map(|path| path.display().to_string());
    assert_eq!(snapshots.filter(|path| path.contains("group-1-")).count(), 2);
}

#[test]
#[ignore = "runs in make test-full"]
fn the_list_shows_when_a_master_has_restarted_without_its_data() {
    let (mut bed, store) = (Bed::start(1), Folder::new());
    let (url, mut client) = (store.url(), bed.proxies[0].client());
    fill(&mut client);
    let expected = content(&mut client);
    bed.admin.run(&format!("backup schedule --to {url} --continuous"));
    caught_up(&bed.admin, &url);
    bed.servers[1][0].restart();
    caught_up(&bed.admin, &url);
    let loss = &json(&bed.admin, &format!("backup list --from {url}"))["flushes"][0];
    assert_eq!(loss["group"], 2);
    assert_eq!(exported(&bed.admin, &format!("{} --at {}", from(&url), loss["before"])), expected);
}

#[test]
fn fields_that_were_renewed_or_made_persistent_outlive_their_first_time() {
    let (bed, store) = (Bed::start(1), Folder::new());
    let (url, mut client) = (store.url(), bed.proxies[0].client());
    client.run("HSET early a 1 b 1 c 1");
    if client.run("HPEXPIRE early 999999 FIELDS 1 a").error().is_some() {
        return codis_testbed::not_applicable("the server has no times to live of fields");
    }
    bed.admin.run(&format!("backup schedule --to {url} --continuous"));
    caught_up(&bed.admin, &url);
    let lines = "MULTI;HPEXPIRE early 500 FIELDS 3 a b c;HPERSIST early FIELDS 1 a;\
                 HINCRBY early b 1;HEXPIRE early 9999 FIELDS 1 b;EXEC";
    write(&mut client, &lines.split(';').collect::<Vec<_>>());
    let at = caught_up(&bed.admin, &url);
    client.run("DEL early");
    bed.admin.run(&format!("backup restore {} --at {at:?} --confirm", from(&url)));
    assert_eq!(client.run("HMGET early a b").items(), [Value::bulk("1"), Value::bulk("2")]);
    assert!(client.run("HGET early c").is_null());
}
