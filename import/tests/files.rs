//! Imports of files into a real server.

use codis_import::{OnConflict, Progress, Scope, Server, Settings, import_aof, import_rdb};
use codis_testbed::{Client, Redis, RedisOptions, Value, eventually};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::runtime::Runtime;

fn settings(target: &Redis, folder: &Path) -> Settings {
    Settings {
        proxies: vec![Server::at(target.address())],
        scope: Scope::new(Vec::new(), [].into()).expect("no pattern"),
        on_conflict: OnConflict::Stop,
        folder: folder.to_owned(),
        state: folder.join("state"),
        resume: false,
    }
}

/// Imports a file, and returns the reported problems.
fn import(target: &Redis, path: PathBuf, is_rdb: bool) -> Vec<String> {
    let folder = tempfile::tempdir().expect("a folder");
    let settings = settings(target, folder.path());
    let progress = Arc::new(Progress::default());
    let runtime = Runtime::new().expect("threads");
    let done = match is_rdb {
        true => runtime.block_on(import_rdb(path, &settings, progress.clone())),
        false => runtime.block_on(import_aof(path, &settings, progress.clone())),
    };
    done.expect("a whole file");
    progress.seen().not_copied
}

fn rdb(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../replication/testdata/{name}.rdb"))
}

#[test]
fn files_of_every_release_are_read_and_features_missing_at_the_target_are_named() {
    for name in [
        "redis-2.8",
        "redis-3.2",
        "redis-5.0",
        "redis-6.2",
        "redis-7.0",
        "redis-7.0-lfu",
        "redis-8.2",
        "valkey-8.1",
        "valkey-9.1",
    ] {
        let target = Redis::start();
        let mut client = target.client();
        let mut troubles = import(&target, rdb(name), true);
        troubles.sort();
        // Redis 7.0 has no fields that expire, and no vectors. It supports everything else, in its
        // own encodings.
        let has_fields = matches!(name, "redis-8.2" | "valkey-9.1");
        let features = [
            ("hash 'fields:long'", "HEXPIRE", has_fields),
            ("hash 'fields:small'", "HEXPIRE", has_fields),
            ("module 'vectors'", "VADD", name == "redis-8.2"),
        ];
        let lacking = features.into_iter().filter(|(_, command, is_in_file)| {
            *is_in_file && client.call(&["COMMAND", "INFO", command]).items()[0].is_null()
        });
        let lacking: Vec<&str> = lacking.map(|(trouble, ..)| trouble).collect();
        assert_eq!(troubles.len(), lacking.len(), "{name}: {troubles:#?}");
        for (trouble, beginning) in troubles.iter().zip(lacking) {
            assert!(trouble.starts_with(beginning), "{name}: {trouble}");
        }
        for (line, expected) in [
            ("GET number:-1234", "-1234"),
            ("GET 42", "a key that is a number"),
            ("LRANGE list:small 0 1", "1 two"),
            ("LLEN list:long", "170"),
            ("SISMEMBER set:small b", "1"),
            ("SCARD set:long", "21"),
            ("ZRANGE zset:small 0 -1 WITHSCORES", "c -inf a 1 b 2.5"),
            ("ZRANGE zset:long 0 1", "n o"),
            ("HGET hash:small other", "7"),
            ("PEXPIRETIME ttl:text", "4102444800123"),
        ] {
            assert_eq!(words(&client.run(line)), expected, "{name}: {line}");
        }
        if !name.contains("2.8") && !name.contains("3.2") {
            assert_eq!(
                words(&client.run("XPENDING stream group")),
                "3 1000-1 1003-1 consumer 2 second 1",
                "{name}"
            );
            assert_eq!(words(&client.run("XLEN stream")), "4", "{name}");
        }
        client.run("SELECT 9");
        assert_eq!(words(&client.run("GET text")), "in database 9", "{name}");
    }
}

fn words(value: &Value) -> String {
    match value {
        Value::Array(items) => items.iter().map(words).collect::<Vec<_>>().join(" "),
        Value::Integer(number) => number.to_string(),
        Value::NullBulk => "nil".into(),
        other => other.text(),
    }
}

fn write(client: &mut Client) {
    client.run("RPUSH list a b c");
    client.run("SELECT 2");
    client.run("SET text two");
    client.run("EXPIRE text 1000");
    client.run("SELECT 0");
    client.run("MULTI");
    client.run("INCR counter");
    client.run("INCR counter");
    client.run("EXEC");
    client.run("RENAME list renamed");
}

#[test]
fn an_append_only_file_is_read_with_its_base_and_its_increments() {
    let folder = tempfile::tempdir().expect("a folder");
    let dir = folder.path().display().to_string();
    // While the disk is busy with an fsync, Redis delays writes.
    let args = ["--appendonly", "yes", "--appendfsync", "no", "--dir", &dir];
    let args = args.map(Into::into).to_vec();
    let source = Redis::start_with(RedisOptions { args, ..RedisOptions::default() });
    let mut client = source.client();
    client.run("SET before 1");
    client.run("BGREWRITEAOF");
    eventually("it is written anew", || {
        client
            .run("INFO persistence")
            .text()
            .contains("aof_rewrite_in_progress:0\r\naof_rewrite_scheduled:0")
    });
    write(&mut client);
    let target = Redis::start();
    assert_eq!(import(&target, folder.path().join("appendonlydir"), false), [""; 0]);
    let mut client = target.client();
    assert_eq!(words(&client.run("MGET before counter list")), "1 2 nil");
    assert_eq!(words(&client.run("LRANGE renamed 0 -1")), "a b c");
    client.run("SELECT 2");
    assert_eq!(words(&client.run("GET text")), "two");
    assert!(client.run("TTL text").integer() > 900);
}

#[test]
fn keys_of_a_file_that_were_renewed_in_time_are_complete() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("appendonly.aof");
    let lines = [
        "HSET session a 1",
        "PEXPIREAT session 1000",
        "HSET session b 2",
        "PEXPIREAT session 4102444800123",
        "SET expired 1 PXAT 1000",
        "SET kept 1 PXAT 1000",
        "RENAME kept renamed",
        "PERSIST renamed",
    ];
    let commands = lines.map(|line| codis_testbed::encode(&line.split(' ').collect::<Vec<_>>()));
    std::fs::write(&path, commands.concat()).expect("there is room");
    let target = Redis::start();
    assert_eq!(import(&target, path, false), [""; 0]);
    let mut client = target.client();
    assert_eq!(words(&client.run("HMGET session a b")), "1 2");
    assert_eq!(words(&client.run("PEXPIRETIME session")), "4102444800123");
    assert_eq!(words(&client.run("MGET expired renamed")), "nil 1");
    assert_eq!(words(&client.run("PTTL renamed")), "-1");
}

#[test]
fn commands_of_a_file_do_not_run_twice_on_the_same_keys() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("appendonly.aof");
    let lines = ["RPUSH list a", "INCR n", "RPUSH list b", "INCR n"];
    let commands = lines.map(|line| codis_testbed::encode(&line.split(' ').collect::<Vec<_>>()));
    std::fs::write(&path, commands.concat()).expect("there is room");
    let target = Redis::start();
    let mut client = target.client();
    let runtime = Runtime::new().expect("threads");
    let mut import = |on_conflict| {
        let folder = tempfile::tempdir().expect("a folder");
        let settings = Settings { on_conflict, ..settings(&target, folder.path()) };
        let done = import_aof(path.clone(), &settings, Arc::default());
        let done = runtime.block_on(done).map_err(|error| error.to_string());
        (done, words(&client.run("LRANGE list 0 -1")), words(&client.run("GET n")))
    };
    let expected = (Ok(()), "a b".to_owned(), "2".to_owned());
    assert_eq!(import(OnConflict::Stop), expected);
    let (again, list, n) = import(OnConflict::Stop);
    assert!(again.expect_err("they are there").contains("is in database 0 of the target already"));
    assert_eq!((&list, &n), (&expected.1, &expected.2));
    assert_eq!(import(OnConflict::Replace), expected);
    assert_eq!(import(OnConflict::Skip), expected);
}

#[test]
fn a_file_with_timestamps_is_not_damaged() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("appendonly.aof");
    let time = &b"#TS:1628217470\r\n"[..];
    let set = |key: &str| codis_testbed::encode(&["SET", key, "#1"]);
    let parts = [time, &set("a")[..], time, time, &set("b")[..], time];
    std::fs::write(&path, parts.concat()).expect("there is room");
    let target = Redis::start();
    assert_eq!(import(&target, path, false), [""; 0]);
    assert_eq!(words(&target.client().run("MGET a b")), "#1 #1");
}

#[test]
fn the_single_file_of_older_servers_may_end_in_the_middle_of_a_command() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("appendonly.aof");
    let whole = codis_testbed::encode(&["SET", "a", "1"]);
    std::fs::write(&path, [&whole[..], &whole[..10]].concat()).expect("there is room");
    let target = Redis::start();
    let troubles = import(&target, path, false);
    assert_eq!(troubles.len(), 1);
    assert!(troubles[0].contains("ends in the middle of a command"), "{troubles:?}");
    assert_eq!(words(&target.client().run("GET a")), "1");
}

#[test]
fn a_file_that_ends_in_a_transaction_is_not_complete() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("appendonly.aof");
    let commands =
        ["MULTI", "INCR n"].map(|line| codis_testbed::encode(&line.split(' ').collect::<Vec<_>>()));
    std::fs::write(&path, commands.concat()).expect("there is room");
    let troubles = import(&Redis::start(), path, false);
    assert!(troubles.concat().contains("in the middle of a transaction"), "{troubles:?}");
}
