//! Pools of twemproxy.

use super::{Bench, DONE};
use codis_import::{Char, Phase, PoolOptions, Server, pool_servers};
use codis_testbed::{
    Client, Process, Redis, Value, converges, eventually, free_port, not_tested, sized,
};
use std::path::{Path, PathBuf};

const HASHES: &str =
    "one_at_a_time md5 crc16 crc32 crc32a fnv1_64 fnv1a_64 fnv1_32 fnv1a_32 hsieh murmur jenkins";

fn pool_file(folder: &Path, text: &str) -> PathBuf {
    let path = folder.join("nutcracker.yml");
    std::fs::write(&path, text).expect("it can be written");
    path
}

/// Keys of every length up to 40 and more, with tags of all forms and bytes above 127.
fn keys(count: usize) -> Vec<Vec<u8>> {
    let key = |number: usize| {
        let marks: [&[u8]; 8] =
            [b"", b"{", b"{}", b"{a}", b"}{b}{c}", b"\xc3\xa9", b"{\xff}", b":"];
        let filler = (0..number % 41).map(|at| (number * 31 + at * 57) as u8);
        [number.to_string().as_bytes(), marks[number % 8], &Vec::from_iter(filler)].concat()
    };
    (0..count).map(key).chain([Vec::new()]).collect()
}

#[test]
fn keys_have_the_owners_that_nutcracker_gives_them() {
    let program = Path::new("/usr/sbin/nutcracker");
    if !program.exists() {
        return not_tested("the owners of keys in a pool, because nutcracker is not installed");
    }
    let servers = [(); 5].map(|()| Redis::start());
    let shards = [(0, "3 shard10"), (1, "1 shard9"), (2, "2"), (3, "1 a"), (4, "7"), (0, "1 z")];
    let mut pools = Vec::new();
    for (number, hash) in HASHES.split(' ').enumerate() {
        for distribution in ["ketama", "modula"] {
            let (name, listen) =
                (format!("{hash}-{distribution}"), format!("127.0.0.1:{}", free_port()));
            let tag = ["  hash_tag: \"{}\"\n", "", "  hash_tag: \"::\"\n"][number % 3];
            let lines = shards[..6 - number % 4]
                .iter()
                .map(|(at, rest)| format!("   - {}:{rest}\n", servers[*at].address()));
            let text = format!(
                "{name}:\n  listen: {listen}\n  redis: true\n  hash: {hash}\n{tag}  distribution: \
                 {distribution}\n  servers:\n{}",
                String::from_iter(lines)
            );
            pools.push((name, listen, text));
        }
    }
    let folder = tempfile::tempdir().expect("a folder");
    let file = pool_file(folder.path(), &String::from_iter(pools.iter().map(|it| it.2.as_str())));
    let stats = free_port().to_string();
    let args = ["-c", &file.to_string_lossy(), "-a", "127.0.0.1", "-s", &stats].map(Into::into);
    let _nutcracker = Process::start(program, &args, &folder.path().join("log"));
    let char = if std::ffi::c_char::MIN == 0 { Char::Unsigned } else { Char::Signed };
    let keys = keys(sized(300, 100_000));
    for (name, listen, _) in &pools {
        eventually("it listens", || std::net::TcpStream::connect(listen).is_ok());
        let mut pool = Client::connect(listen);
        for some in keys.chunks(500) {
            let pairs = some.iter().flat_map(|key| [&key[..], b"1"]);
            assert_eq!(
                pool.call(&Vec::from_iter([&b"MSET"[..]].into_iter().chain(pairs))),
                Value::ok()
            );
        }
        let mut found = 0;
        for server in pool_servers(&file, PoolOptions { name: Some(name), database: None, char })
            .expect("it is valid")
        {
            let mut client = Client::connect(&server.address);
            for key in client.run("KEYS *").items() {
                let Value::Bulk(key) = key else { panic!("{key:?}") };
                assert!(server.owns(key), "{name}: {}", key.escape_ascii());
                found += 1;
            }
            client.run("FLUSHALL");
        }
        assert_eq!(found, keys.len(), "{name}");
    }
}

#[test]
fn old_copies_stay_behind_and_a_write_beside_the_pool_is_named() {
    let (bench, second) = (Bench::new(), Redis::start());
    let lines = [&bench.source, &second].map(|it| format!("  - {}:1\n", it.address())).concat();
    let file =
        pool_file(&bench.settings.folder, &format!("a:\n  redis: true\n  servers:\n{lines}"));
    let sources = pool_servers(&file, PoolOptions::default()).expect("it is valid");
    let holder = |key: &str, owns: bool| {
        let is_it = |server: &&Server| server.owns(key.as_bytes()) == owns;
        Client::connect(&sources.iter().find(is_it).expect("there are two").address)
    };
    for (key, owns, value) in
        [("deleted", false, "old"), ("kept", false, "old"), ("kept", true, "new")]
    {
        holder(key, owns)
            .pipeline(&["CONFIG SET repl-diskless-sync-delay 0", &format!("SET {key} {value}")]);
    }
    let start = |settings| {
        let running = bench.start_from(sources.clone(), settings);
        let live =
            || running.progress.seen().sources.into_iter().filter(|it| it.phase == Phase::Live);
        eventually("both are live", || running.task.is_finished() || live().count() == 2);
        running
    };
    let running = start(bench.settings.clone());
    let progress = running.progress.clone();
    // As if the old copy had expired.
    holder("kept", false).run("DEL kept");
    holder("kept", true).run("APPEND kept er");
    assert_eq!(bench.end(running).expect("nothing failed"), DONE);
    let replies = bench.target.client().pipeline(&["DBSIZE", "GET kept"]);
    assert_eq!(replies, [Value::Integer(1), Value::bulk("newer")]);
    assert!(progress.seen().notes.concat().contains("left out 2 keys"));

    let running = start(codis_import::Settings { resume: true, ..bench.settings.clone() });
    holder("stray", false).run("SET stray 1");
    converges("it is named", || running.progress.seen().not_copied.concat().contains("'stray'"));
}
