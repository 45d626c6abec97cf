//! Imports of files into a real server.

use codis_import::{OnConflict, Progress, Seen, Server, Settings, import_file};
use codis_testbed::{Client, Redis, RedisOptions, Value, eventually, release_for};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::runtime::Runtime;

/// Imports a file. Returns what was done, or the error.
fn try_import(target: &Redis, path: &Path, on_conflict: OnConflict) -> Result<Seen, String> {
    let folder = tempfile::tempdir().expect("a folder");
    let settings = Settings::new(vec![Server::at(target.address())], folder.path());
    run(path, &Settings { on_conflict, ..settings })
}

fn run(path: &Path, settings: &Settings) -> Result<Seen, String> {
    let progress = Arc::new(Progress::default());
    let done =
        Runtime::new().expect("threads").block_on(import_file(path, settings, progress.clone()));
    done.map(|()| progress.seen()).map_err(|error| error.to_string())
}

/// Imports a file, and returns the reported problems.
fn import(target: &Redis, path: PathBuf) -> Vec<String> {
    try_import(target, &path, OnConflict::Stop).expect("a whole file").not_copied
}

fn import_bytes(target: &Redis, bytes: &[u8]) -> Result<Seen, String> {
    let mut file = tempfile::NamedTempFile::new().expect("a file");
    file.write_all(bytes).expect("there is room");
    try_import(target, file.path(), OnConflict::Stop)
}

fn aof(lines: &[&str]) -> Vec<u8> {
    lines
        .iter()
        .flat_map(|line| codis_testbed::encode(&line.split(' ').collect::<Vec<_>>()))
        .collect()
}

/// Asserts the replies to commands.
fn has(target: &Redis, replies: &[(&str, &str)]) {
    let mut client = target.client();
    for (line, expected) in replies {
        assert_eq!(words(&client.run(line)), *expected, "{line}");
    }
}

/// A snapshot with `a` = 1.
const SNAPSHOT: &[u8] = b"REDIS0009\xfe\x00\x00\x01a\x011\xff\0\0\0\0\0\0\0\0";

fn rdb(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join(format!("../../common/replication/testdata/{name}.rdb"))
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
        let mut troubles = import(&target, rdb(name));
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
    assert_eq!(import(&target, folder.path().join("appendonlydir")), [""; 0]);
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
    assert_eq!(import(&target, path), [""; 0]);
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
    let mut import = |on_conflict| {
        let done = try_import(&target, &path, on_conflict).map(drop);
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
    assert_eq!(import(&target, path), [""; 0]);
    assert_eq!(words(&target.client().run("MGET a b")), "#1 #1");
}

#[test]
fn an_unfinished_end_is_left_out_as_a_server_leaves_it_out() {
    let incr = aof(&["INCR n"]);
    for (end, note) in [
        (incr[..10].to_vec(), "in the middle of a command"),
        (aof(&["MULTI", "INCR n", "FLUSHALL"]), "in the middle of a transaction"),
        ([&aof(&["MULTI", "INCR n"]), &incr[..10]].concat(), "in the middle of a transaction"),
        (vec![0; 3 << 20], "with zeros"),
        ([&incr[..10], &[0; 100]].concat(), "in the middle of a command"),
    ] {
        let target = Redis::start();
        let seen = import_bytes(&target, &[aof(&["SET n 1"]), end].concat()).expect(note);
        assert!(seen.notes[0].contains(note) && seen.troubles == 0, "{seen:?}");
        has(&target, &[("GET n", "1")]);
    }
}

#[test]
fn a_file_that_a_server_would_refuse_writes_nothing() {
    let target = Redis::start();
    let set = aof(&["SET a 1"]);
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(&set).expect("there is room");
    let gzip = gzip.finish().expect("there is room");
    for (bytes, error) in [
        (Vec::new(), "it is empty"),
        (vec![0; 100], "it has only zeros"),
        (b"<html>".to_vec(), "neither an RDB file nor an append-only file"),
        ([&set[..], b"\0\0", &set].concat(), "damaged after byte 27"),
        (SNAPSHOT[..SNAPSHOT.len() - 1].to_vec(), "incomplete"),
        (SNAPSHOT.repeat(2), "followed by data that are not commands"),
        (gzip[..gzip.len() - 4].to_vec(), "cannot be read to its end"),
        ([&SNAPSHOT[..16], b"\x63\x03new"].concat(), "key 'new' has type 99 of RDB version 9"),
    ] {
        let said = import_bytes(&target, &bytes).expect_err(error);
        assert!(said.contains(error), "{said}");
    }
    has(&target, &[("DBSIZE", "0")]);
}

#[test]
fn the_kind_of_a_file_and_its_compression_are_found_by_its_content() {
    let target = Redis::start();
    let (commands, level) = (aof(&["SET b 1"]), flate2::Compression::fast());
    let gzip = |bytes: &[u8]| {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), level);
        encoder.write_all(bytes).and_then(|()| encoder.finish()).expect("there is room")
    };
    let zstd = |bytes: &[u8]| zstd::encode_all(bytes, 1).expect("there is room");
    let mut lz4 = lz4_flex::frame::FrameEncoder::new(b"VCS\x01\x01\x00\x01".to_vec());
    lz4.write_all(SNAPSHOT).expect("there is room");
    for (bytes, expected) in [
        ([SNAPSHOT, &commands].concat(), "1 1"),
        ([gzip(SNAPSHOT), gzip(&commands)].concat(), "1 1"),
        ([zstd(SNAPSHOT), zstd(&commands)].concat(), "1 1"),
        (lz4.finish().expect("there is room"), "1 nil"),
        // As `redis-cli --rdb -` writes it.
        ([SNAPSHOT, &[b'f'; 40]].concat(), "1 nil"),
    ] {
        import_bytes(&target, &bytes).expect("a whole file");
        has(&target, &[("MGET a b", expected), ("FLUSHALL", "OK")]);
    }
}

#[test]
fn a_part_of_a_servers_files_is_refused() {
    let (target, folder) = (Redis::start(), tempfile::tempdir().expect("a folder"));
    let path = |name: &str| folder.path().join(name);
    let write = |name, bytes: &[u8]| std::fs::write(path(name), bytes).expect("there is room");
    let refused = |name| try_import(&target, &path(name), OnConflict::Stop).expect_err(name);
    write("a.2.base.rdb", SNAPSHOT);
    write("a.2.incr.aof", &aof(&["SET b 1"]));
    assert!(refused("a.2.incr.aof").contains("only the writes since its base file"));
    write("a.manifest", b"file a.2.base.rdb seq 2 type b\nfile a.2.incr.aof seq 2 type i\n");
    for part in ["a.2.base.rdb", "a.2.incr.aof"] {
        assert!(refused(part).contains("only one part of an append-only file"));
    }
    write("b.manifest", b"file gone seq 1 type i\n");
    assert!(refused("").contains("the files of 2 servers"));
    assert!(refused("b.manifest").contains("gone"));
    has(&target, &[("DBSIZE", "0")]);
    assert_eq!(import(&target, path("a.manifest")), [""; 0]);
    has(&target, &[("MGET a b", "1 1")]);
}

#[test]
fn flushes_and_swaps_of_a_file_do_not_touch_other_keys_of_the_target() {
    let target = Redis::start();
    has(&target, &[("MSET own 1 old own", "OK")]);
    let commands = aof(&[
        "SET old 1",
        "FLUSHALL",
        "SET b 0",
        "SELECT 1",
        "SET c 1",
        "SELECT 2",
        "SET old 2",
        "FLUSHDB",
        "SET d 2",
        "MOVE d 0",
        "SWAPDB 0 1",
        "SELECT 0",
        "INCR c",
        "COPY c e DB 1",
    ]);
    let seen = import_bytes(&target, &[SNAPSHOT, &commands].concat()).expect("no conflict");
    assert_eq!(seen.not_copied, [""; 0]);
    has(
        &target,
        &[
            ("MGET own old a b c", "1 own nil nil 2"),
            ("SELECT 1", "OK"),
            ("MGET b d e", "0 2 2"),
            ("SELECT 2", "OK"),
            ("DBSIZE", "0"),
        ],
    );
}

#[test]
fn keys_that_are_moved_out_before_a_flush_stay() {
    let target = Redis::start();
    has(&target, &[("SET a own", "OK")]);
    let commands = aof(&[
        "INCR a",
        "PEXPIREAT a 1000",
        "MOVE a 5",
        "ZADD z 1 m",
        "ZUNIONSTORE z 2 z z",
        "COPY z z DB 5",
        "SET other 1",
        "FLUSHDB",
        "SELECT 5",
        "PERSIST a",
    ]);
    let seen = import_bytes(&target, &[SNAPSHOT, &commands].concat()).expect("a whole file");
    assert_eq!(seen.not_copied, [""; 0]);
    has(
        &target,
        &[
            ("KEYS *", "a"),
            ("GET a", "own"),
            ("SELECT 5", "OK"),
            ("GET a", "2"),
            ("ZSCORE z m", "2"),
        ],
    );
}

#[test]
fn fields_of_a_file_expire_as_they_would_on_a_server() {
    for release in ["redis-8.8", "valkey-9.1"] {
        let Some(program) = release_for("fields that expire", release) else { continue };
        let target =
            Redis::start_with(RedisOptions { program: Some(program), ..RedisOptions::default() });
        // The field `old` of the hash `s` has expired since the snapshot.
        let snapshot =
            b"REDIS0012\x18\x01s\xe8\x03\0\0\0\0\0\0\x01\x01\x03old\x011\xff\0\0\0\0\0\0\0\0";
        let commands = aof(&[
            "HPERSIST s FIELDS 1 old",
            "HSETEX h PXAT 1000 FIELDS 3 gone 1 renewed 1 counted 1",
            "HINCRBY h gone 1",
            "HSETEX h KEEPTTL FIELDS 1 counted 1.5",
            "HPEXPIREAT h 4102444800123 GT FIELDS 1 renewed",
            "RENAME h g",
        ]);
        let seen =
            import_bytes(&target, &[&snapshot[..], &commands].concat()).expect("a whole file");
        assert_eq!(seen.not_copied, [""; 0]);
        let time = ("HPEXPIRETIME g FIELDS 1 renewed", "4102444800123");
        has(&target, &[("HGETALL s", "old 1"), ("HGETALL g", "renewed 1"), time]);
    }
}

#[test]
fn a_target_that_evicts_fails_the_import_of_a_file() {
    let (source, target) = (Redis::start(), Redis::start());
    let value = "x".repeat(5000);
    let lines: Vec<String> = (0..2000).map(|at| format!("APPEND k{at} {value}")).collect();
    let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
    source.client().pipeline(&lines);
    has(
        &target,
        &[("CONFIG SET maxmemory-policy allkeys-random", "OK"), ("CONFIG SET maxmemory 6mb", "OK")],
    );
    for bytes in [source.snapshot(), aof(&lines)] {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("file");
        std::fs::write(&path, bytes).expect("there is room");
        let settings = Settings::new(vec![Server::at(target.address())], folder.path());
        let said = run(&path, &settings).expect_err("keys are missing");
        assert!(said.contains("the target has evicted"), "{said}");
        has(&target, &[("FLUSHALL", "OK")]);
    }
}

#[test]
#[ignore = "runs in make test-full"]
fn large_keys_are_written_in_pieces() {
    let (source, target) = (Redis::start(), Redis::start());
    let fill = "for i = 1, 5000 do local v = i .. string.rep('x', 1000) \
                redis.call('HSET', 'hash', i, v) redis.call('SADD', 'set', v) \
                redis.call('ZADD', 'zset', i / 7, v) redis.call('RPUSH', 'list', string.rep(v, 7)) \
                redis.call('XADD', 'stream', '*', 'f', string.rep(v, 7)) end";
    let mut client = source.client();
    client.call(&["EVAL", fill, "0"]);
    has(&source, &[("CONFIG SET rdbcompression no", "OK"), ("PEXPIREAT hash 4102444800123", "1")]);
    has(&target, &[("SET set own", "OK")]);
    let mut file = tempfile::NamedTempFile::new().expect("a file");
    file.write_all(&source.snapshot()).expect("there is room");
    let conflict =
        try_import(&target, file.path(), OnConflict::Stop).expect_err("it has one of them");
    assert!(conflict.starts_with("key 'set' is in database 0"), "{conflict}");
    let seen = try_import(&target, file.path(), OnConflict::Replace).expect("a whole file");
    assert_eq!((seen.keys, seen.compared, seen.troubles), (5, 5, 0), "{seen:?}");
    let stats = target.client().run("INFO commandstats").text();
    assert!(
        ["hset", "sadd", "zadd", "rpush"]
            .iter()
            .all(|name| stats.contains(&format!("cmdstat_{name}:"))),
        "{stats}"
    );
    let mut copy = target.client();
    for line in [
        "HGET hash 4999",
        "SCARD set",
        "ZSCORE zset 1",
        "ZRANGE zset 4998 -1",
        "LRANGE list 2500 2502",
        "XLEN stream",
        "PEXPIRETIME hash",
    ] {
        assert_eq!(copy.run(line), client.run(line), "{line}");
    }
}

#[test]
fn a_damaged_length_in_the_middle_of_a_file_is_not_taken_for_its_end() {
    let whole = aof(&["SET a 1", "SET b hello", "MULTI", "SET c world", "SET d 4", "EXEC"]);
    let whole = String::from_utf8(whole).expect("it is text");
    for value in ["hello", "world"] {
        for length in [95, 5_000_000_000_u64] {
            let (target, line) = (Redis::start(), |length| format!("${length}\r\n{value}"));
            let damaged = whole.replace(&line(5), &line(length));
            let error = import_bytes(&target, damaged.as_bytes()).expect_err("it is damaged");
            assert!(error.contains("it is damaged after byte"), "{error}");
            has(&target, &[("DBSIZE", "0")]);
        }
    }
}

#[test]
fn a_file_that_replaces_an_older_copy_names_or_deletes_the_keys_that_it_lacks() {
    for bytes in [SNAPSHOT.to_vec(), aof(&["INCR a"])] {
        let (target, folder) = (Redis::start(), tempfile::tempdir().expect("a folder"));
        let path = folder.path().join("file");
        std::fs::write(&path, bytes).expect("there is room");
        target.client().run("MSET a 0 deleted 1");
        let error = try_import(&target, &path, OnConflict::Replace).expect_err("a key is left");
        assert!(error.contains("The source lacks 1 of them"), "{error}");
        let new = Settings::new(vec![Server::at(target.address())], folder.path());
        let exact = Settings { on_conflict: OnConflict::Replace, is_exact: true, ..new };
        assert_eq!(run(&path, &exact).expect("it is whole").deleted, 1);
        has(&target, &[("GET a", "1"), ("DBSIZE", "1")]);
    }
}
