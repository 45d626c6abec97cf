//! Imports between real servers, compared key by key. A single Redis represents the product. Other
//! tests cover how proxies change commands.

mod completeness;
mod scans;
mod sources;
mod twemproxy;

use codis_import::{
    Compared, ImportError, OnConflict, Outcome, Phase, Progress, Scope, Server, Settings, verify,
};
use codis_testbed::{Client, Redis, Relay, Value, converges, eventually, sized};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::sync::watch;

/// A source and a target, with the settings for an import.
struct Bench {
    source: Redis,
    target: Redis,
    /// The address at which the import reaches the source.
    source_address: String,
    /// The folder for its files, which is removed when this is dropped.
    _folder: TempDir,
    runtime: Runtime,
    settings: Settings,
}

/// A running import.
struct Running {
    progress: Arc<Progress>,
    stop: watch::Sender<bool>,
    task: tokio::task::JoinHandle<Result<Outcome, ImportError>>,
}

impl Running {
    /// Waits until `count` more commands have been copied, or the import has failed.
    fn copy_commands(&self, count: u64) {
        self.copy_commands_of(count, || ());
    }

    /// The same for the commands that `write` sends. They may be copied before it returns.
    fn copy_commands_of(&self, count: u64, write: impl FnOnce()) {
        let seen = self.progress.seen().commands;
        write();
        // In steps, because a busy machine may need longer than `eventually` waits.
        for count in (0..count).step_by(500).chain([count]) {
            converges("commands are copied", || {
                self.task.is_finished() || self.progress.seen().commands > seen + count
            });
        }
    }
}

impl Bench {
    fn new() -> Self {
        let (source, target) = (Redis::start(), Redis::start());
        let folder = tempfile::tempdir().expect("a folder");
        let settings = Settings::new(vec![Server::at(target.address())], folder.path());
        let source_address = source.address();
        // The backlog must cover the time that this machine needs to reconnect.
        assert_eq!(source.client().run("CONFIG SET repl-backlog-size 256mb"), Value::ok());
        Self {
            source,
            target,
            source_address,
            _folder: folder,
            runtime: Runtime::new().expect("threads"),
            settings,
        }
    }

    fn start(&self, settings: Settings) -> Running {
        self.start_from(vec![Server::at(&self.source_address)], settings)
    }

    fn start_from(&self, sources: Vec<Server>, settings: Settings) -> Running {
        let (stop, stopped) = watch::channel(false);
        let progress = Arc::new(Progress::default());
        let shown = progress.clone();
        let task = self
            .runtime
            .spawn(async move { codis_import::import(sources, &settings, shown, stopped).await });
        Running { progress, stop, task }
    }

    fn start_live(&self) -> Running {
        self.start_live_with(self.settings.clone())
    }

    fn resume(&self) -> Running {
        self.start_live_with(Settings { resume: true, ..self.settings.clone() })
    }

    fn start_live_with(&self, settings: Settings) -> Running {
        let running = self.start(settings);
        let is_live =
            || running.progress.seen().sources.iter().any(|source| source.phase == Phase::Live);
        eventually("the snapshot is copied", || running.task.is_finished() || is_live());
        running
    }

    fn end(&self, running: Running) -> Result<Outcome, ImportError> {
        // It may have ended by itself.
        let _ = running.stop.send(true);
        let ended = self.runtime.block_on(running.task).expect("no panic");
        assert_eq!(running.progress.seen().not_copied, [""; 0]);
        ended
    }

    fn differences(&self) -> Vec<String> {
        let sources = vec![Server::at(self.source.address())];
        let compared = Compared::default();
        let found = verify(sources, self.settings.proxies.clone(), &self.settings.scope, &compared);
        self.runtime.block_on(found).expect("both answer").named
    }

    fn clients(&self) -> (Client, Client) {
        (self.source.client(), self.target.client())
    }
}

#[test]
fn an_import_is_not_complete_if_the_source_restarted_before_its_end() {
    let mut bench = Bench::new();
    let running = bench.start_live();
    // The offset of the new history stays below the old one.
    running.copy_commands_of(0, || drop(bench.source.client().run("SET large 1")));
    let filled = "EVAL \"for i = 1, 2000 do redis.call('SET', 'k' .. i, i) end\" 0";
    running.copy_commands_of(100, || drop(bench.source.client().run(filled)));
    bench.source.restart();
    bench.source.client().run("SET after new");
    let ended = bench.end(running);
    assert!(matches!(ended, Err(ImportError::Backlog { .. })), "{ended:?}");
}

/// The reply of MGET.
fn strings(texts: &[Option<&str>]) -> Value {
    Value::Array(texts.iter().map(|text| text.map_or(Value::NullBulk, Value::bulk)).collect())
}

const DONE: Outcome = Outcome::Complete;

fn fill(source: &mut Client) {
    for i in 0..2000 {
        source.run(&format!("SET string:{i} value:{i}"));
        source.run(&format!("HSET hash:{} field:{i} {i}", i % 50));
    }
    for line in [
        "SADD set 1 2 3",
        "SADD words a b c",
        "ZADD zset 1 a 2.5 b",
        "XADD stream 1-1 a b",
        "XGROUP CREATE stream group 0",
        "XREADGROUP GROUP group consumer STREAMS stream >",
        "SET expires soon EX 1000",
        "RPUSH list a b c",
        "SETBIT bits 8000000 1",
        "SELECT 3",
        "SET string:1 elsewhere",
    ] {
        assert!(!matches!(source.run(line), Value::Error(_)), "{line}");
    }
}

/// Writes of all kinds, including some that cannot be repeated on the target.
fn write(source: &mut Client, i: usize) {
    for line in [
        format!("INCR counter:{}", i % 7),
        format!("RPUSH list {i}"),
        "LPOP list".to_owned(),
        format!("SET string:{} new:{i} EX 5000", i % 100),
        format!("DEL string:{}", 100 + i % 500),
        format!("MSET a{i} 1 b{} 2", i % 10),
        format!("RENAME a{i} c{}", i % 10),
        "SPOP words".to_owned(),
        format!("SADD words w{i} x{i}"),
        "SUNIONSTORE union set words".to_owned(),
        "MULTI".to_owned(),
        "INCR counter:t".to_owned(),
        "HINCRBYFLOAT hash:1 f 0.1".to_owned(),
        "EXEC".to_owned(),
        format!("XADD stream * i {i}"),
        format!("MOVE b{} 3", i % 10),
        "COPY counter:t copy DB 3 REPLACE".to_owned(),
        "SORT set STORE sorted".to_owned(),
        "PEXPIRE counter:1 500000".to_owned(),
        format!("SELECT {}", if i.is_multiple_of(3) { 3 } else { 0 }),
    ] {
        source.run(&line);
    }
}

/// Does `work` while a client writes to the source.
fn while_written<T>(bench: &Bench, work: impl FnOnce() -> T) -> T {
    let enough = AtomicBool::new(false);
    thread::scope(|scope| {
        let mut writer = bench.source.client();
        let enough = &enough;
        scope.spawn(move || {
            for i in 0.. {
                write(&mut writer, i);
                if i % 8 == 0 {
                    thread::sleep(Duration::from_millis(sized(2, 0)));
                }
                if enough.load(Ordering::Relaxed) {
                    break;
                }
            }
        });
        // The writer must also stop if the test fails, or the test would never end.
        let done = catch_unwind(AssertUnwindSafe(work));
        enough.store(true, Ordering::Relaxed);
        done.unwrap_or_else(|panic| resume_unwind(panic))
    })
}

#[test]
fn a_source_under_writes_and_its_copy_are_equal_in_the_end() {
    let bench = Bench::new();
    let (mut source, _) = bench.clients();
    fill(&mut source);
    let running = while_written(&bench, || {
        let running = bench.start_live();
        running.copy_commands(sized(2000, 10_000));
        running
    });
    assert_eq!(bench.end(running).expect("nothing failed"), DONE);
    assert_eq!(bench.differences(), [""; 0]);
}

#[test]
fn existing_keys_stop_the_import_or_are_kept_or_replaced() {
    for on_conflict in [OnConflict::Stop, OnConflict::Skip, OnConflict::Replace] {
        let mut bench = Bench::new();
        bench.settings.on_conflict = on_conflict;
        let (mut source, mut target) = bench.clients();
        source.run("MSET a theirs b theirs");
        target.run("SET a ours");
        if on_conflict == OnConflict::Stop {
            let error = bench.end(bench.start_live()).expect_err("a is there").to_string();
            assert!(error.starts_with("key 'a' is in database 0 of the target already"), "{error}");
            continue;
        }
        let running = bench.start_live();
        // Writes of clients must not reach a key that is skipped, either.
        source.run("APPEND a !");
        source.run("APPEND b !");
        converges("the commands are copied", || target.run("GET b") == Value::bulk("theirs!"));
        assert_eq!(running.progress.seen().skipped, u64::from(on_conflict == OnConflict::Skip));
        assert_eq!(bench.end(running).expect("nothing failed"), DONE);
        let expected = if on_conflict == OnConflict::Skip { "ours" } else { "theirs!" };
        assert_eq!(target.run("GET a"), Value::bulk(expected));
    }
}

#[test]
fn only_the_requested_keys_are_copied_and_databases_are_mapped_as_configured() {
    let mut bench = Bench::new();
    bench.settings.scope =
        Scope::new(vec!["user:*".into()], [(0, 5), (1, 0)].into()).expect("good");
    let (mut source, mut target) = bench.clients();
    source.run("MSET user:1 a other 1");
    source.run("SELECT 1");
    source.run("SET user:2 b");
    let running = bench.start_live();
    source.run("MSET user:3 c other 2");
    source.run("SELECT 0");
    source.run("RENAME user:1 user:4");
    source.run("DEL other user:9");
    source.run("SET user:end 1");
    target.run("SELECT 5");
    converges("the commands are copied", || target.run("EXISTS user:end") == Value::Integer(1));
    assert_eq!(bench.end(running).expect("nothing failed"), DONE);
    assert_eq!(target.run("MGET user:4 user:1 other"), strings(&[Some("a"), None, None]));
    target.run("SELECT 0");
    assert_eq!(target.run("MGET user:2 user:3 other"), strings(&[Some("b"), Some("c"), None]));
    assert_eq!(bench.differences(), [""; 0]);
}

#[test]
fn an_import_resumes_where_it_stopped_however_it_ended() {
    let bench = Bench::new();
    let (mut source, _) = bench.clients();
    fill(&mut source);
    let running = while_written(&bench, || {
        // One import is stopped, and one is killed before it could save its latest progress.
        let running = bench.start_live();
        running.copy_commands(sized(600, 3000));
        assert_eq!(bench.end(running).expect("nothing failed"), Outcome::Writers);
        let running = bench.resume();
        running.copy_commands(sized(600, 3000));
        running.task.abort();
        while !running.task.is_finished() {
            thread::yield_now();
        }
        let running = bench.resume();
        running.copy_commands(sized(600, 3000));
        running
    });
    assert_eq!(bench.end(running).expect("nothing failed"), DONE);
    assert_eq!(bench.differences(), [""; 0]);
}

#[test]
fn lost_connections_neither_lose_nor_duplicate_data() {
    let mut bench = Bench::new();
    let (mut source, _) = bench.clients();
    fill(&mut source);
    let (to_source, to_target) =
        (Relay::to(&bench.source.address()), Relay::to(&bench.target.address()));
    bench.source_address = to_source.address();
    bench.settings.proxies = vec![Server::at(to_target.address())];
    let running = while_written(&bench, || {
        let running = bench.start_live();
        for _ in 0..sized(2, 5) {
            running.copy_commands(sized(200, 1000));
            to_target.cut_all();
            running.copy_commands(sized(200, 1000));
            to_source.cut_all();
        }
        running
    });
    assert_eq!(bench.end(running).expect("nothing failed"), DONE);
    assert_eq!(bench.differences(), [""; 0]);
}

#[test]
fn a_source_that_is_emptied_ends_the_import() {
    let bench = Bench::new();
    let (mut source, _) = bench.clients();
    source.run("SET a 1");
    let running = bench.start_live();
    source.run("FLUSHALL");
    eventually("the import ends", || running.task.is_finished());
    let error = bench.end(running).expect_err("it cannot be repeated").to_string();
    assert!(error.starts_with("a client of the source ran FLUSHALL"), "{error}");
}

#[test]
fn a_comparison_names_what_differs_and_how() {
    let bench = Bench::new();
    let (mut source, mut target) = bench.clients();
    for client in [&mut source, &mut target] {
        client.run("MSET same 1 value 1 expires 1 type 1");
        client.run("EXPIRE same 100");
    }
    // The same set, in another encoding.
    source.run("CONFIG SET set-max-intset-entries 1");
    source.run("SADD packed 1 2 3");
    target.run("SADD packed 1 2 3");
    source.run("SET missing 1");
    target.run("SET value 2");
    target.run("EXPIRE expires 100");
    target.run("DEL type");
    target.run("RPUSH type 1");
    target.run("SET extra 1");
    let mut named = bench.differences();
    named.sort();
    assert_eq!(
        named,
        [
            "key 'expires' of database 0 expires at another time in the target",
            "key 'extra' of database 0 is only in the target",
            "key 'missing' of database 0 is missing in the target",
            "key 'type' of database 0 has another value in the target",
            "key 'value' of database 0 has another value in the target",
        ]
    );
}

#[test]
fn expiring_keys_are_not_mistaken_for_client_writes() {
    let bench = Bench::new();
    let (mut source, mut target) = bench.clients();
    let running = bench.start_live();
    for i in 0..300 {
        source.run(&format!("SET soon:{i} x PX {}", 500 + i * 10));
    }
    source.run("SET last 1");
    converges("the commands are copied", || target.run("EXISTS last") == Value::Integer(1));
    assert_eq!(bench.end(running).expect("nothing failed"), DONE);
}

#[test]
fn clients_that_write_other_keys_do_not_prevent_the_end() {
    let mut bench = Bench::new();
    bench.settings.scope = Scope::new(vec!["user:*".into()], [].into()).expect("good");
    let (mut source, _) = bench.clients();
    source.run("SET user:1 a");
    let running = while_written(&bench, || bench.start_live());
    let stop = Arc::new(AtomicBool::new(false));
    let (stopped, mut other) = (stop.clone(), bench.source.client());
    let writer = thread::spawn(move || {
        while !stopped.load(Ordering::Relaxed) {
            other.run("INCR other");
        }
    });
    let ended = bench.end(running);
    stop.store(true, Ordering::Relaxed);
    writer.join().expect("no panic");
    assert_eq!(ended.expect("nothing failed"), DONE);
}

#[test]
fn a_comparison_checks_the_databases_that_an_import_writes_to() {
    let mut bench = Bench::new();
    bench.settings.scope = Scope::new(Vec::new(), [(0, 3)].into()).expect("good");
    let mut target = bench.target.client();
    // Its copy in the source was deleted, so that the source's database is empty.
    for line in ["SET of-others 1", "SELECT 1", "SET deleted 1"] {
        target.run(line);
    }
    assert_eq!(bench.differences(), ["key 'deleted' of database 1 is only in the target"]);
}

#[test]
fn keys_renewed_in_time_are_complete_however_late_the_renewal_arrives() {
    let bench = Bench::new();
    let (mut source, mut target) = bench.clients();
    let running = bench.start_live();
    for key in ["first", "second"] {
        source.run(&format!("HSET {key} a 1"));
        source.run(&format!("PEXPIRE {key} 4000"));
        converges("it is copied", || target.run(&format!("PTTL {key}")).integer() > 0);
    }
    bench.target.process().freeze();
    // The target gets the first command before it is known to be late, and the others after that.
    for key in ["first", "second"] {
        source.run(&format!("HSET {key} b 2"));
        source.run(&format!("PEXPIRE {key} 1000000"));
        thread::sleep(Duration::from_millis(300));
    }
    thread::sleep(Duration::from_secs(4));
    bench.target.process().thaw();
    assert_eq!(bench.end(running).expect("nothing failed"), DONE);
    assert_eq!(source.run("HLEN second"), Value::Integer(2), "it was renewed in time");
    assert_eq!(bench.differences(), [""; 0]);
}

/// Loads a function library that returns this number.
fn load_library(client: &mut Client, name: &str, number: u8) {
    let function = format!("redis.register_function('{name}', function() return {number} end)");
    let code = format!("#!lua name={name}\n{function}");
    assert_eq!(client.call(&["FUNCTION", "LOAD", &code]), Value::bulk(name));
}

#[test]
fn a_function_library_that_the_target_has_too_is_no_problem() {
    let bench = Bench::new();
    let (mut source, mut target) = bench.clients();
    load_library(&mut source, "early", 1);
    load_library(&mut target, "early", 1);
    let running = bench.start_live();
    load_library(&mut target, "late", 1);
    load_library(&mut source, "late", 1);
    source.run("SET end 1");
    converges("the commands are copied", || target.run("EXISTS end") == Value::Integer(1));
    assert_eq!(bench.end(running).expect("nothing failed"), DONE);
}

#[test]
fn a_resumed_import_still_names_the_keys_that_were_not_copied() {
    let bench = Bench::new();
    let (mut source, mut target) = bench.clients();
    load_library(&mut source, "library", 1);
    load_library(&mut target, "library", 2);
    for start in [Bench::start_live, Bench::resume] {
        let running = start(&bench);
        running.stop.send(true).expect("it runs");
        let ended = bench.runtime.block_on(running.task).expect("no panic");
        assert_eq!(ended.expect("nothing failed"), DONE);
        let seen = running.progress.seen();
        assert_eq!((seen.troubles, seen.not_copied.len()), (1, 1), "{seen:?}");
    }
}

#[test]
fn a_folder_that_accepts_no_data_is_noticed_at_once() {
    let mut bench = Bench::new();
    bench.settings.folder = "/proc".into();
    let error = bench.end(bench.start_live()).expect_err("it is read-only").to_string();
    assert!(error.starts_with("/proc: data cannot wait in this folder: "), "{error}");
}

#[test]
fn a_replicas_data_is_copied_to_the_databases_that_clients_of_its_master_use() {
    let bench = Bench::new();
    let master = Redis::start();
    let (mut writer, mut source) = (master.client(), bench.source.client());
    writer.run("CONFIG SET repl-diskless-sync-delay 0");
    source.run(&format!("REPLICAOF 127.0.0.1 {}", master.port()));
    eventually("it follows its master", || {
        source.run("INFO replication").text().contains("master_link_status:up")
    });
    writer.run("SELECT 3");
    source.run("SELECT 3");
    let mut write = |key: &str| {
        writer.run(&format!("SET {key} 1"));
        let is_there = format!("EXISTS {key}");
        converges("the replica has it", || source.run(&is_there) == Value::Integer(1));
    };
    // The master does not select the database again after this.
    write("early");
    for (start, key) in [Bench::start_live, Bench::resume].into_iter().zip(["late", "later"]) {
        let running = start(&bench);
        write(key);
        assert_eq!(bench.end(running).expect("nothing failed"), DONE);
    }
    assert_eq!(bench.differences(), [""; 0]);
}

#[test]
fn an_import_that_copies_a_snapshot_again_names_the_deleted_keys_that_are_left() {
    let bench = Bench::new();
    let (mut source, mut target) = bench.clients();
    source.run("SET kept 1");
    // A client has deleted this key after the first attempt had copied it.
    target.run("SET deleted 1");
    std::fs::write(&bench.settings.state, r#"{"positions":{}}"#).expect("there is room");
    for _ in 0..2 {
        let ended = bench.end(bench.resume()).expect_err("a key is left").to_string();
        assert!(ended.contains("in at least 1 key") && ended.contains("--exact"), "{ended}");
    }
    assert_eq!(bench.differences(), ["key 'deleted' of database 0 is only in the target"]);
}
