//! Offers a server more than it can do, directly and through a proxy, with clients that time out
//! and retry. Prints Markdown.
#![allow(clippy::print_stdout, reason = "its output is its purpose")]

use clap::Parser;
use codis_bench::{Programs, describe_machine, median_of};
use codis_testbed::{Client, Redis, RedisOptions, Value, encode, eventually};
use hdrhistogram::Histogram;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{sleep_until, timeout};

/// Measures what clients get from an overloaded server
#[derive(Debug, Parser)]
struct Options {
    #[command(flatten)]
    programs: Programs,
    /// New requests, as multiples of what the server can do
    #[arg(long, value_delimiter = ',', default_values_t = [1, 2, 5])]
    loads: Vec<u32>,
    /// Seconds per run
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// Runs per load; the table has their medians
    #[arg(long, default_value_t = 5)]
    rounds: u64,
}

/// A client closes its connection after this time, and sends its request this often in all.
const TIMEOUT: Duration = Duration::from_millis(300);
const ATTEMPTS: usize = 3;

/// A key of group 1, and one of group 2.
const SLOW_KEY: &str = "list";
const OTHER_KEY: &str = "other";

/// The slow request searches a list of this length in vain.
const ELEMENTS: usize = 500_000;
const SEARCH: [&str; 3] = ["LPOS", SLOW_KEY, "absent"];
const NOT_FOUND: &[u8; 5] = b"$-1\r\n";

/// A pipeline of this many GETs runs while this many clients search, and never give up.
const PIPELINE: usize = 50;
const BUSY_CLIENTS: usize = 20;

/// The pause between two requests to the other group.
const PROBE_PAUSE: Duration = Duration::from_millis(2);

fn server(core: Option<usize>) -> Redis {
    let args = ["--repl-diskless-sync-delay", "0"].map(str::to_owned).to_vec();
    Redis::start_with(RedisOptions { args, core, ..RedisOptions::default() })
}

/// Keeps one of several cores free of this thread and its later children, and returns it.
fn spare_core() -> Option<usize> {
    let mut cores = sched_getaffinity(None).expect("the cores are known");
    let last = (0..CpuSet::MAX_CPU).filter(|core| cores.is_set(*core)).skip(1).last()?;
    cores.unset(last);
    sched_setaffinity(None, &cores).expect("this thread can be pinned");
    Some(last)
}

fn fill(mut client: Client) {
    let push = [&["RPUSH", SLOW_KEY][..], &["element"; ELEMENTS / 10]].concat();
    (0..10).for_each(|_| assert!(client.call(&push).error().is_none()));
}

/// How many searches a server does per second.
fn capacity(server: &Redis) -> f64 {
    let (mut client, began, mut count) = (server.client(), Instant::now(), 0);
    while began.elapsed() < Duration::from_secs(3) {
        assert!(client.call(&SEARCH).is_null());
        count += 1;
    }
    f64::from(count) / began.elapsed().as_secs_f64()
}

/// Sends one request until it is answered in time. Returns the connection that has got the answer.
async fn request(address: SocketAddr, mut idle: Option<TcpStream>) -> Option<TcpStream> {
    for _ in 0..ATTEMPTS {
        let attempt = async {
            let mut stream = match idle.take() {
                Some(stream) => stream,
                None => TcpStream::connect(address).await?,
            };
            let mut reply = [0; NOT_FOUND.len()];
            stream.write_all(&encode(&SEARCH)).await?;
            stream.read_exact(&mut reply).await?;
            io::Result::Ok((reply == *NOT_FOUND).then_some(stream))
        };
        if let Ok(Ok(Some(stream))) = timeout(TIMEOUT, attempt).await {
            return Some(stream);
        }
    }
    None
}

/// Starts requests at random times. Returns how many are answered in time, per second.
async fn offer(address: SocketAddr, per_s: f64, length: Duration, seed: u64) -> f64 {
    let (mut random, began) = (fastrand::Rng::with_seed(seed), tokio::time::Instant::now());
    let (mut due, mut running, mut pool, mut answers) = (began, JoinSet::new(), Vec::new(), 0);
    while due < began + length {
        sleep_until(due).await;
        while let Some(ended) = running.try_join_next() {
            let answered: Option<TcpStream> = ended.expect("a client does not panic");
            answers += u32::from(answered.is_some());
            pool.extend(answered);
        }
        running.spawn(request(address, pool.pop()));
        due += Duration::from_secs_f64(-(1.0 - random.f64()).ln() / per_s);
    }
    running.shutdown().await;
    f64::from(answers) / length.as_secs_f64()
}

/// The result of `work`, and the p99 of GET at the other group meanwhile, in microseconds.
fn beside_probe<T>(mut client: Client, work: impl FnOnce() -> T) -> (T, f64) {
    let is_over = AtomicBool::new(false);
    let probe = || {
        let mut latencies = Histogram::<u64>::new(3).expect("three digits are allowed");
        while !is_over.load(SeqCst) {
            let began = Instant::now();
            assert!(client.call(&["GET", OTHER_KEY]).is_null(), "the other group serves");
            latencies += began.elapsed().as_micros() as u64;
            sleep(PROBE_PAUSE);
        }
        latencies.value_at_quantile(0.99) as f64
    };
    scope(|scope| {
        let (probe, result) = (scope.spawn(probe), work());
        is_over.store(true, SeqCst);
        (result, probe.join().expect("the probe succeeds"))
    })
}

/// The mean time of a pipeline of cheap requests while other clients keep searching, in ms.
fn cheap_pipeline_ms(address: &str, length: Duration, seed: u64) -> f64 {
    let (mut client, pipeline) = (Client::connect(address), ["GET {list}:cheap"; PIPELINE]);
    client.pipeline(&pipeline);
    let (mut random, end) = (fastrand::Rng::with_seed(seed), Instant::now() + length);
    let search = || {
        let mut client = Client::connect(address);
        while Instant::now() < end {
            assert!(client.call(&SEARCH).is_null());
        }
    };
    scope(|scope| {
        (0..BUSY_CLIENTS).for_each(|_| _ = scope.spawn(search));
        let (mut total, mut count) = (Duration::ZERO, 0);
        while Instant::now() < end {
            // It must not keep step with the server's loop.
            sleep(Duration::from_millis(random.u64(10..100)));
            let began = Instant::now();
            assert!(client.pipeline(&pipeline).iter().all(Value::is_null));
            (total, count) = (total + began.elapsed(), count + 1);
        }
        total.as_secs_f64() * 1000.0 / f64::from(count)
    })
}

fn main() {
    let options = Options::parse();
    let length = Duration::from_secs(options.seconds);
    let machine = describe_machine(&[]);
    // The overloaded servers have a core of their own, as if they were on another machine.
    let core = spare_core();
    let [master, replica, other] = [core, None, None].map(server);
    let filled = || {
        let alone = server(core);
        fill(alone.client());
        alone
    };
    let follow = ["REPLICAOF", "127.0.0.1", &master.port().to_string()];
    assert_eq!(replica.client().call(&follow), Value::ok());
    let replication = || replica.client().run("INFO replication").text();
    eventually("the replica follows", || replication().contains("master_link_status:up"));
    let mut cluster = options.programs.cluster(1);
    let slot = crc32fast::hash(OTHER_KEY.as_bytes()) % 1024;
    cluster.add_group(2, &[other.address()], slot..=slot);
    let slot = crc32fast::hash(SLOW_KEY.as_bytes()) % 1024;
    cluster.add_group(1, &[master.address(), replica.address()], slot..=slot);
    cluster.add_proxies(1, &cluster.proxy_options(&options.programs.proxy).shards(1));
    let proxy = &cluster.proxies[0];
    fill(proxy.client());
    let capacity = capacity(&filled());
    let ((), idle_us) = beside_probe(proxy.client(), || sleep(length));

    println!("{machine}\n");
    println!(
        "The server does {capacity:.0} searches/s. Without load, the other group's p99 is {idle_us} µs.\n"
    );
    println!(
        "| Load | Timely answers/s, direct | Codis | Other group's p99 µs, direct | Codis | Failovers |"
    );
    println!("|--:|--:|--:|--:|--:|--:|");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a runtime can be made");
    for load in options.loads {
        let run = |address: String, seed: u64| {
            let address = address.parse().expect("it is an IP address");
            let work = offer(address, f64::from(load) * capacity, length, seed);
            beside_probe(proxy.client(), || runtime.block_on(work))
        };
        let round = |seed| {
            // It would still run the requests of clients that have left, so each round has its own.
            let alone = filled();
            let direct = run(alone.address(), seed);
            drop(alone);
            let codis = run(proxy.address(), seed);
            [direct.0, codis.0, direct.1, codis.1]
        };
        let rounds: Vec<[f64; 4]> = (0..options.rounds).map(round).collect();
        let cell = |column: usize| format!("{:.0}", median_of(rounds.iter().map(|it| it[column])));
        let failovers =
            cluster.group.members[0].process().printed().matches("replaces its master").count();
        println!("| {load} × | {} | {failovers} |", [0, 1, 2, 3].map(cell).join(" | "));
    }
    let alone = filled();
    let round =
        |seed| [alone.address(), proxy.address()].map(|it| cheap_pipeline_ms(&it, length, seed));
    let rounds: Vec<[f64; 2]> = (0..options.rounds).map(round).collect();
    let [direct, codis] = [0, 1].map(|column| median_of(rounds.iter().map(|it| it[column])));
    println!("\n| With {BUSY_CLIENTS} busy clients | Direct, ms | Codis |\n|---|--:|--:|");
    println!("| a pipeline of {PIPELINE} GETs | {direct:.0} | {codis:.0} |");
}
