//! Measures the migration of large keys: the effect on other clients, and on clients that write to
//! these keys.

use crate::Options;
use crate::clients::{self, Paced, Service};
use crate::cluster::{Cluster, names};
use codis_testbed::{Redis, Value};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// How many elements one script adds.
const STEP: usize = 100_000;

const HASH: &str = "for i=ARGV[1],ARGV[2] do redis.call('HSET',KEYS[1],'field'..i,'value'..i) end";
const LIST: &str = "for i=ARGV[1],ARGV[2] do redis.call('RPUSH',KEYS[1],'element'..i) end";

pub(crate) fn measure(cluster: &Cluster, options: &Options) {
    let key = names(1).next().expect("there is one");
    let named = |kind: &str| format!("{kind}:{{{key}}}");
    let mut client = cluster.servers[0].client();
    for (kind, script) in [("hash", HASH), ("list", LIST)] {
        for from in (0..options.elements).step_by(STEP) {
            let to = (from + STEP).min(options.elements) - 1;
            let (from, to) = (from.to_string(), to.to_string());
            client.call(&["EVAL", script, "1", &named(kind), &from, &to]);
        }
    }
    client.call(&["SETRANGE", &named("string"), &(options.string_bytes - 1).to_string(), "x"]);
    for server in &cluster.servers {
        let mut client = server.client();
        client.run("CONFIG SET slowlog-log-slower-than 1000");
        client.run("CONFIG SET slowlog-max-len 10000");
        client.run("SLOWLOG RESET");
    }
    println!(
        "## A hash and a list of {} elements and a string of {} MB among them\n",
        options.elements,
        options.string_bytes >> 20
    );
    clients::head();
    let writers = ["hash", "list", "string"].map(|kind| Writer::start(cluster, named(kind), kind));
    let mut took = Duration::ZERO;
    let seen = Paced::start(cluster, options, || took = cluster.move_to(1));
    seen.row("other keys", Some(options.keys as f64 / took.as_secs_f64()));
    println!();
    for writer in writers {
        let (kind, longest) = writer.stop();
        println!("A write to the {kind} took at most {:.1} ms.", longest.as_secs_f64() * 1e3);
    }
    println!("\nAll of it took {:.2} s.", took.as_secs_f64());
    for (server, role) in cluster.servers.iter().zip(["source", "target"]) {
        let (us, command) = slowest(server);
        println!("The longest command at the {role} took {:.1} ms: {command}.", us as f64 / 1e3);
    }
}

/// The longest command in a server's slow log: its duration and its name.
fn slowest(server: &Redis) -> (i64, String) {
    let answer = server.client().run("SLOWLOG GET 10000");
    let Value::Array(entries) = answer else { return (0, String::new()) };
    let read = |entry: Value| {
        let Value::Array(parts) = entry else { return None };
        let [_, _, Value::Integer(us), Value::Array(args), ..] = &parts[..] else { return None };
        Some((*us, args.first().map(Value::text).unwrap_or_default()))
    };
    entries.into_iter().filter_map(read).max().unwrap_or_default()
}

/// Writes to one large key all the time.
struct Writer {
    kind: &'static str,
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Duration>,
}

impl Writer {
    fn start(cluster: &Cluster, key: String, kind: &'static str) -> Self {
        let stop = Arc::<AtomicBool>::default();
        let (mut client, stopped) = (cluster.proxy.client(), Arc::clone(&stop));
        let thread = std::thread::spawn(move || {
            let write = match kind {
                "hash" => ["HSET", &key, "field1", "again"],
                "list" => ["LSET", &key, "1", "again"],
                _ => ["SETRANGE", &key, "1000", "again"],
            };
            let mut longest = Duration::ZERO;
            while !stopped.load(SeqCst) {
                let began = Instant::now();
                let answer = client.call(&write);
                assert!(answer.error().is_none(), "{answer:?}");
                longest = longest.max(began.elapsed());
                std::thread::sleep(Duration::from_millis(5));
            }
            longest
        });
        Self { kind, stop, thread }
    }

    fn stop(self) -> (&'static str, Duration) {
        self.stop.store(true, SeqCst);
        (self.kind, self.thread.join().expect("it is answered without errors"))
    }
}
