//! A proxy with two servers, and a single server that gets the same commands.

use crate::compare::Comparison;
use crate::generate::{Call, Generator};
use codis_dataplane::command::{REDIS_VERSION, SERVERS};
use codis_testbed::{Client, Proxy, ProxyOptions, Redis, Value, encode};
use fastrand::Rng;
use std::collections::BTreeSet;
use std::fmt::Write;
use std::io;
use std::path::Path;

/// The minimum number of commands in a sequence. All its keys have a common prefix.
const SEQUENCE_LEN: usize = 120;

/// The number of hash tags: enough to use both servers, and few enough to reuse keys.
const TAGS: usize = 16;

/// The maximum number of commands that are sent without waiting for replies.
const PIPELINE_MAX: usize = 48;

/// How many calls before a difference are shown.
const SHOWN_CALLS: usize = 60;

/// The maximum number of steps in an iteration over all keys.
const WALK_STEPS_MAX: usize = 10_000;

/// The databases that commands may have changed.
const DATABASES: [&str; 3] = ["1", "15", "0"];

/// The rules of the proxy's default user. That of the single server has none.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Rules {
    None,
    /// One unused command is forbidden. Scripts then take other connections, so there are more.
    Restricted,
}

const RESTRICTED: &str = "users = [{ name = 'default', no_password = true, commands = '+@all \
                          -shutdown', keys = ['*'], channels = ['*'] }]";

/// The compared programs, and the connections to them.
pub struct World {
    tested: Client,
    reference: Client,
    dump: Vec<u8>,
    rules: Rules,
    /// Whether the server has the version whose error texts the proxy uses.
    same_words: bool,
    /// Whether it has the version whose descriptions of commands the proxy uses.
    same_help: bool,
    proxy: Proxy,
    redis: Redis,
    backends: [Redis; 2],
}

impl World {
    pub fn start(rules: Rules) -> Self {
        let backends = [Redis::start(), Redis::start()];
        let addresses: Vec<String> = backends.iter().map(Redis::address).collect();
        let binary = Path::new(env!("CARGO_BIN_EXE_codis-proxy"));
        let users = if rules == Rules::Restricted { RESTRICTED } else { "" };
        let proxy = Proxy::start(
            &ProxyOptions::over(binary, &addresses).set(users).set("transactions = 'split'"),
        );
        let redis = Redis::start();
        let mut reference = redis.client();
        reference.call(&["SET", "dumped", "value"]);
        let Value::Bulk(dump) = reference.call(&["DUMP", "dumped"]) else {
            panic!("the server does not dump");
        };
        reference.call(&["DEL", "dumped"]);
        let info = reference.run("INFO server").text();
        let minor = |version: &str| version.rsplit_once('.').map(|(minor, _)| minor.to_owned());
        let is_same = |line: &str| {
            let version = line.strip_prefix("redis_version:");
            version.is_some_and(|version| minor(version) == minor(REDIS_VERSION))
        };
        let same_words = info.lines().any(is_same) && !info.contains("server_name:valkey");
        let described = SERVERS.split([' ', ',']).nth(1).and_then(minor).unwrap_or_default();
        let same_help = info.contains(&format!("redis_version:{described}."));
        if !same_words {
            println!(
                "a server with other words than Redis {REDIS_VERSION}: errors are equal by their \
                 first word"
            );
        }
        let tested = proxy.client();
        Self { tested, reference, dump, rules, same_words, same_help, proxy, redis, backends }
    }

    /// The names of the server's commands.
    pub fn commands(&mut self) -> BTreeSet<String> {
        let list = self.reference.run("COMMAND LIST");
        list.items().iter().map(Value::text).collect()
    }

    /// Runs one sequence. Returns its number of commands, or the difference that it found.
    pub fn run_sequence(&mut self, generator: &Generator, seed: u64) -> Result<usize, String> {
        let mut rng = Rng::with_seed(seed);
        let tag = rng.usize(..TAGS);
        let start = if rng.bool() { format!("{{t{tag}}}") } else { format!("t{tag}") };
        let mut calls = vec![Call {
            comparison: Comparison::Type,
            ..Call::exact(&["HELLO", rng.choice(["2", "3"]).unwrap_or("3")])
        }];
        while calls.len() < SEQUENCE_LEN {
            calls.extend(generator.next(&mut rng, &start, &self.dump));
            if self.rules == Rules::Restricted && rng.usize(..4) == 0 {
                let key = rng.choice(crate::arguments::keys(&start)).expect("there are keys");
                let script = b"return redis.call('TYPE', KEYS[1])";
                calls.push(Call::exact(&[&b"EVAL"[..], script, b"1", &key]));
            }
        }
        for database in DATABASES {
            calls.push(Call::exact(&["SELECT", database]));
            let mut del = vec![b"DEL".to_vec()];
            del.extend(crate::arguments::keys(&start));
            calls.push(Call::exact(&del));
        }
        let mut done = 0;
        while done < calls.len() {
            let most = rng.usize(1..=PIPELINE_MAX).min(calls.len() - done);
            // An iteration over keys must not see the effects of later commands.
            let walk = calls[done..][..most].iter().position(|c| c.comparison == Comparison::Walk);
            let depth = walk.map_or(most, |place| place + 1);
            self.compare(&calls, done, depth).map_err(|words| format!("seed {seed}: {words}"))?;
            done += depth;
        }
        Ok(done)
    }

    fn compare(&mut self, calls: &[Call], first: usize, count: usize) -> Result<(), String> {
        let bytes: Vec<u8> =
            calls[first..][..count].iter().flat_map(|call| encode(&call.args)).collect();
        self.tested.send(&bytes);
        self.reference.send(&bytes);
        for place in first..first + count {
            let call = &calls[place];
            let (mut ours, mut theirs) = (self.tested.try_read(), self.reference.try_read());
            if call.comparison == Comparison::Walk {
                ours = ours.and_then(|reply| walk(&mut self.tested, call, reply));
                theirs = theirs.and_then(|reply| walk(&mut self.reference, call, reply));
            }
            let (ours, theirs) = match (ours, theirs) {
                (Ok(ours), Ok(theirs)) => (ours, theirs),
                (ours, theirs) => {
                    return Err(difference(
                        calls,
                        place,
                        &format!("{ours:?}"),
                        &format!("{theirs:?}"),
                    ));
                }
            };
            let same = call.comparison.holds(&ours, &theirs)
                || !self.same_help && call.asks_for_help_text()
                || !self.same_words && same_except_error_texts(&ours, &theirs);
            if !same {
                return Err(difference(calls, place, &format!("{ours:?}"), &format!("{theirs:?}")));
            }
        }
        Ok(())
    }

    /// Resets everything after a difference.
    pub fn clean(&mut self) {
        self.tested = self.proxy.client();
        self.reference = self.redis.client();
        for server in self.backends.iter().chain([&self.redis]) {
            server.client().run("FLUSHALL");
        }
    }
}

/// Whether the replies match, ignoring the texts of errors.
fn same_except_error_texts(ours: &Value, theirs: &Value) -> bool {
    match (ours, theirs) {
        (Value::Error(ours), Value::Error(theirs)) => {
            let first = |text: &[u8]| text.split(|byte| *byte == b' ').next().map(<[u8]>::to_vec);
            first(ours) == first(theirs)
        }
        (Value::Array(ours), Value::Array(theirs)) => {
            ours.len() == theirs.len()
                && ours.iter().zip(theirs).all(|(a, b)| a == b || same_except_error_texts(a, b))
        }
        _ => false,
    }
}

/// Continues an iteration with a cursor from its first reply to the end. Returns all results as one
/// reply.
fn walk(client: &mut Client, call: &Call, first: Value) -> io::Result<Value> {
    let mut found = Vec::new();
    let mut reply = first;
    for _ in 0..WALK_STEPS_MAX {
        let Value::Array(parts) = &reply else { return Ok(reply) };
        let [cursor, keys] = &parts[..] else { return Ok(reply) };
        found.extend_from_slice(keys.items());
        if *cursor == Value::bulk("0") {
            found.sort();
            // SCAN may return a key twice.
            found.dedup();
            return Ok(Value::Array(found));
        }
        let mut args = call.args.clone();
        args[1] = cursor.text().into_bytes();
        client.try_send(encode(&args))?;
        reply = client.try_read()?;
    }
    Err(io::Error::other("the cursor does not come to an end"))
}

/// Describes a difference.
fn difference(calls: &[Call], place: usize, ours: &str, theirs: &str) -> String {
    let mut words = format!("\n  {}\n", calls[place].text());
    let _ = write!(words, "  the proxy answered {ours}\n  Redis answered     {theirs}\n  after:\n");
    for call in &calls[place.saturating_sub(SHOWN_CALLS)..place] {
        let _ = writeln!(words, "    {}", call.text());
    }
    words
}
