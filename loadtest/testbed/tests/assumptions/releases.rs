//! Runs an observation on each installed release.

use codis_testbed::{
    Client, Redis, RedisOptions, Value, converges, eventually, release_for, split_words,
};
use std::fmt::Debug;
use std::path::PathBuf;
use std::sync::LazyLock;

/// The releases, in the order in which tests list their expectations.
const NAMES: [&str; 4] = ["redis-6.2", "redis-7.0", "redis-8.8", "valkey-9.1"];

static INSTALLED: LazyLock<[Option<Release>; NAMES.len()]> = LazyLock::new(|| NAMES.map(find));

/// An installed release.
pub(crate) struct Release {
    program: PathBuf,
}

fn find(name: &str) -> Option<Release> {
    release_for("assumptions", name).map(|program| Release { program })
}

/// Asserts that `observe` returns the expected value on Redis 6.2, 7.0, 8.8 and Valkey 9.1.
#[track_caller]
pub(crate) fn expect<T: Debug + PartialEq + Send>(
    expected: [T; NAMES.len()],
    observe: impl Fn(&Release) -> T + Sync,
) {
    let wrong: Vec<String> = std::thread::scope(|scope| {
        let mut running = Vec::new();
        for ((name, release), expected) in NAMES.into_iter().zip(&*INSTALLED).zip(expected) {
            let Some(release) = release else { continue };
            let thread = std::thread::Builder::new().name(name.to_owned());
            let thread = thread.spawn_scoped(scope, || observe(release));
            running.push((name, expected, thread.expect("a thread can be started")));
        }
        let wrong =
            running.into_iter().filter_map(|(name, expected, thread)| match thread.join() {
                Ok(seen) if seen == expected => None,
                Ok(seen) => Some(format!("{name}: {seen:?} instead of {expected:?}")),
                Err(_) => Some(format!("{name}: see the panic above")),
            });
        wrong.collect()
    });
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

impl Release {
    /// Starts a server with these further command line options. It sends snapshots at once.
    pub(crate) fn start(&self, options: &str) -> Redis {
        let snapshots = "--repl-diskless-sync yes --repl-diskless-sync-delay 0";
        Redis::start_with(RedisOptions {
            args: split_words(&format!("{snapshots} {options}")),
            program: Some(self.program.clone()),
            ..RedisOptions::default()
        })
    }

    /// Starts a replica, and waits until it gets the master's writes.
    pub(crate) fn start_replica(&self, master: &Redis, options: &str) -> Redis {
        let replica = self.start(&format!("--replicaof 127.0.0.1 {} {options}", master.port()));
        eventually("the replica follows", || info(&replica, "master_link_status") == "up");
        catch_up(master, &replica);
        replica
    }

    /// Starts a sentinel.
    pub(crate) fn start_sentinel(&self) -> Redis {
        Redis::start_with(RedisOptions {
            args: vec!["--sentinel".to_owned()],
            program: Some(self.program.clone()),
            has_config: true,
            ..RedisOptions::default()
        })
    }
}

/// Waits until a replica has everything that its master has now.
pub(crate) fn catch_up(master: &Redis, replica: &Redis) {
    let mark = master.client().run("INCR mark").integer().to_string();
    converges("the replica has caught up", || {
        replica.client().run("GET mark") == Value::bulk(&mark)
    });
}

/// A field of INFO.
pub(crate) fn info(server: &Redis, field: &str) -> String {
    let text = server.client().run("INFO").text();
    let value = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    value.unwrap_or_else(|| panic!("INFO has no {field}")).to_owned()
}

/// A numeric field of INFO.
pub(crate) fn number(server: &Redis, field: &str) -> u64 {
    info(server, field).parse().expect("the field is a number")
}

/// Runs a command that must succeed.
#[track_caller]
pub(crate) fn must(client: &mut Client, line: &str) -> Value {
    let reply = client.run(line);
    assert_eq!(reply.error(), None, "{line}");
    reply
}

/// Whether a reply is an error that contains these words. Other errors are not expected.
#[track_caller]
pub(crate) fn is_refused(reply: &Value, words: &str) -> bool {
    let error = reply.error();
    assert!(error.as_ref().is_none_or(|error| error.contains(words)), "{error:?}");
    error.is_some()
}

/// Makes a server refuse writes for lack of memory.
pub(crate) fn exhaust_memory(client: &mut Client) {
    must(client, "CONFIG SET maxmemory-policy noeviction");
    must(client, "CONFIG SET maxmemory 1");
    assert!(is_refused(&client.run("SET refused 1"), "OOM"));
}

#[test]
fn every_release_of_the_script_has_its_expectations() {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/servers.sh");
    let names = std::process::Command::new(script).arg("names").output().expect("it runs");
    assert_eq!(String::from_utf8_lossy(&names.stdout).trim(), NAMES.join("\n"));
}
