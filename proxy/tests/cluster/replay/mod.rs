//! Every write command runs on a real server during a move, during a live import, and before the
//! import of its append-only file. The copy must equal the server's own data.

mod view;

use crate::bed::Bed;
use codis_dataplane::command::{COMMANDS, Flags, Route};
use codis_testbed::{Client, Redis, RedisOptions, Value, converges, eventually};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, SystemTime};
use view::{assert_equal, view};

/// The commands of each example, with its own keys.
fn examples() -> Vec<Vec<String>> {
    let lines = include_str!("examples.txt").lines();
    let examples = lines.filter(|line| !line.is_empty() && !line.starts_with('#')).enumerate();
    let commands = |(number, line): (usize, &str)| {
        line.replace('@', &format!("{{{number}}}")).split("; ").map(str::to_owned).collect()
    };
    examples.map(commands).collect()
}

fn now_s() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().expect("it is after 1970").as_secs()
}

/// Creates the keys that the examples need, each of more than 1 KB. Returns their names.
fn prepare(client: &mut Client) -> BTreeSet<String> {
    let words = examples().concat().join(" ");
    let mut keys: BTreeSet<String> =
        words.split(' ').filter(|word| word.starts_with('{')).map(str::to_owned).collect();
    let long = "x".repeat(1100);
    keys.retain(|key| {
        let kind = key.split('}').nth(1).unwrap_or_default().trim_end_matches(char::is_numeric);
        let each = |form: &str| -> Vec<String> {
            (1..=12).map(|n| form.replace('@', key).replace('#', &n.to_string())).collect()
        };
        let (mut lines, last) = match kind {
            "text" => (Vec::new(), format!("SET {key} {long}")),
            "hash" => (each("HSET @ e# v"), format!("HSET {key} long {long}")),
            "list" => (each("RPUSH @ e#"), format!("LINSERT {key} AFTER e6 {long}")),
            "set" => (each("SADD @ e#"), format!("SADD {key} {long}")),
            "zset" => (each("ZADD @ # e#"), format!("ZADD {key} 6.5 {long}")),
            "geo" => (Vec::new(), format!("GEOADD {key} 13 38 here 14 37 near 50 50 {long}")),
            "vectors" => (each("VADD @ VALUES 2 # 1 e#"), format!("VSETATTR {key} e3 {{}}")),
            "stream" => {
                let group = format!("XGROUP CREATE {key} readers 0");
                let lines = [each(&format!("XADD @ #-1 f {}", &long[..100])), vec![group]].concat();
                (lines, format!("XREADGROUP GROUP readers one COUNT 4 STREAMS {key} >"))
            }
            _ => return false,
        };
        lines.push(last);
        let replies = client.pipeline(&Vec::from_iter(lines.iter().map(String::as_str)));
        replies.iter().all(|reply| reply.error().is_none())
    });
    keys
}

/// Runs the examples. Returns the last time that SOON has stood for.
fn write(client: &mut Client) -> u64 {
    client.run("SET dumped value");
    let Value::Bulk(dump) = client.run("DUMP dumped") else { panic!("no dump") };
    let (mut ran, mut soon) = (BTreeSet::new(), 0);
    for example in examples() {
        soon = now_s() + 3;
        for line in example {
            let line = line.replace("FAR", "3000000000").replace("SOON", &soon.to_string());
            let word = |word| if word == "DUMP" { &dump[..] } else { str::as_bytes(word) };
            match client.call(&Vec::from_iter(line.split(' ').map(word))).error() {
                Some(error) => println!("skipped: {line}: {error}"),
                None => _ = ran.insert(format!("{} ", line.to_lowercase())),
            }
        }
    }
    for name in write_commands() {
        let info = client.call(&["COMMAND", "INFO", &name.replace(' ', "|")]);
        let has_run = ran.iter().any(|line| line.starts_with(&format!("{name} ")));
        assert!(has_run || info.items()[0].is_null(), "no example of {name} has run");
    }
    soon
}

/// Those without keys are not replayed: they end an import, and restart a move.
fn write_commands() -> impl Iterator<Item = String> {
    let writes = COMMANDS.iter().filter(|command| command.flags.intersects(Flags::WRITE));
    let with_keys = writes.filter(|it| !matches!(it.route, Route::FanOut(_) | Route::Unsupported));
    with_keys.map(|command| command.name.replace('|', " "))
}

#[test]
fn every_write_command_has_an_example() {
    let lines = examples().concat();
    for name in write_commands() {
        let start = format!("{} ", name.to_uppercase());
        assert!(lines.iter().any(|line| line.starts_with(&start)), "{name} needs an example");
    }
}

#[test]
fn a_move_copies_the_effect_of_every_write() {
    let bed = Bed::start(1);
    let move_all = |gid| format!("slots migrate --beg 0 --end 1023 --gid {gid} --confirm");
    bed.admin.run(&format!("{} --wait", move_all(1)));
    let [mut source, mut target] = [0, 1].map(|group| bed.servers[group][0].client());
    let keys = prepare(&mut source);
    // The move cannot end while this key exists.
    let ballast = "for _ = 1, 1e5 do redis.call('rpush', KEYS[1], ARGV[1]) end";
    source.call(&["EVAL", ballast, "1", "ballast", &"x".repeat(600)]);
    bed.admin.run("config set migration_big_bytes=1kb migration_mb_per_second=1");
    bed.admin.run("config set migration_snapshot=never");
    bed.admin.run(&move_all(2));
    let exists = Vec::from_iter(["EXISTS"].into_iter().chain(keys.iter().map(String::as_str)));
    eventually("the keys are copied", || target.call(&exists).integer() == keys.len() as i64);
    write(&mut source);
    let expected = view(&mut source);
    source.run("UNLINK ballast");
    eventually("the move ends", || {
        let slots = crate::bed::json(&bed.admin, "slots list");
        let slots = slots["slots"].as_array().cloned().unwrap_or_default();
        let failure = slots.iter().find_map(|slot| slot["action"]["failure"].as_str());
        // The throttle causes this note if the writes have taken long. The copy continues then.
        let failure = failure.filter(|it| !it.contains("writes faster than its keys"));
        assert_eq!(failure.unwrap_or_default(), "");
        slots.iter().all(|slot| slot["group"] == 2)
    });
    assert_equal(&view(&mut target), &expected);
}

#[test]
#[ignore = "runs in make test-full"]
fn imports_from_a_server_and_from_its_file_copy_the_effect_of_every_write() {
    let bed = Bed::start(1);
    let args = ["--appendonly", "yes", "--repl-diskless-sync-delay", "0"].map(String::from).into();
    let mut server = Redis::start_with(RedisOptions { args, ..RedisOptions::default() });
    let (mut source, mut target) = (server.client(), bed.proxies[0].client());
    let keys = prepare(&mut source);
    let folder = tempfile::tempdir().expect("a folder");
    let state = format!("--state {}", folder.path().join("state").display());
    let line = format!("import --from {} {state} --verify", server.address());
    let mut import = bed.admin.spawn(&line, &folder.path().join("log"));
    converges("the snapshot is copied", || target.run("DBSIZE").integer() == keys.len() as i64);
    let soon = write(&mut source);
    source.run("SET last 1");
    converges("the writes are copied", || target.run("EXISTS last").integer() == 1);
    import.terminate();
    assert!(import.wait().success(), "{}", import.printed());
    let expected = view(&mut source);
    assert_equal(&view(&mut target), &expected);

    let data = source.run("CONFIG GET dir").items()[1].text();
    let files = ["appendonlydir", "appendonly.aof"].map(|name| Path::new(&data).join(name));
    let file = files.iter().find(|path| path.exists()).expect("it has a file");
    target.run("FLUSHALL");
    while now_s() <= soon {
        std::thread::sleep(Duration::from_millis(50));
    }
    server.kill();
    bed.admin.run(&format!("import --aof {} --verify", file.display()));
    assert_equal(&view(&mut target), &expected);
}
