//! Measures the lag of a standby, what it costs the primary's clients beside a continuous backup,
//! its memory behind a slow link, and how long a switchover holds writes. Prints Markdown tables.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "its output is its purpose")]

use clap::Parser;
use codis_bench::{Programs, describe_machine, median_of};
use codis_testbed::{Client, Cluster, Redis, Relay, Value, converges, encode, even_slots};
use rustix::process::{Pid, setpriority_process};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::sleep;
use std::time::{Duration, Instant};

const ROUND_TRIP: Duration = Duration::from_millis(50);

/// The lowest priority of a process.
const NICE: i32 = 19;

/// The writer sends this many SETs at a time, of values with this many bytes, to this many keys.
const BATCH: u32 = 200;
const VALUE_BYTES: usize = 64;
const KEYS: u32 = 100_000;

/// The slow link carries this many bytes at a time, with this pause: about 2 MB/s.
const SLOW_PIECE_BYTES: usize = 20_000;
const SLOW_PAUSE: Duration = Duration::from_millis(10);

/// Measures a standby beside a continuous backup, with two groups
#[derive(Debug, Parser)]
struct Options {
    #[command(flatten)]
    programs: Programs,
    /// Writes per second
    #[arg(long, default_value_t = 50_000)]
    rate: u32,
    /// The length of each measurement, in seconds
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// Number of rounds; the table has medians
    #[arg(long, default_value_t = 5)]
    rounds: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Setup {
    Alone,
    Backup,
    Standby,
    Both,
}

const SETUPS: [Setup; 4] = [Setup::Alone, Setup::Backup, Setup::Standby, Setup::Both];

const ROWS: [&str; 7] = [
    "writes per second",
    "another client's SET, median, ms",
    "its 99th percentile, ms",
    "CPU of the primary's servers and proxy, µs per write",
    "CPU of the primary's leader, µs per write",
    "median lag, s",
    "longest lag, s; the goal is 3",
];

struct Product {
    cluster: Cluster,
    servers: [Redis; 2],
    relay: Relay,
}

impl Product {
    fn start(programs: &Programs) -> Self {
        let (mut cluster, servers) = (programs.cluster(1), [(); 2].map(|()| Redis::start()));
        for (gid, server) in (1..).zip(&servers) {
            cluster.add_group(gid, &[server.address()], even_slots(gid, servers.len()));
        }
        cluster.add_proxies(1, &cluster.proxy_options(&programs.proxy).shards(1));
        let relay = Relay::distant(&cluster.group.addresses()[0], ROUND_TRIP);
        let product = Self { cluster, servers, relay };
        converges("it serves", || product.client().run("MGET a b c d e").error().is_none());
        product
    }

    fn client(&self) -> Client {
        self.cluster.proxies[0].client()
    }

    /// Leaves it only the CPU time that other processes do not need. A real standby has machines of
    /// its own, and takes none from the primary's clients.
    fn give_way(&self) {
        let (member, proxy) = (&self.cluster.group.members[0], &self.cluster.proxies[0]);
        let servers = self.servers.iter().map(Redis::process);
        for process in servers.chain([member.process(), proxy.process()]) {
            let threads = std::fs::read_dir(format!("/proc/{}/task", process.id()));
            for thread in threads.expect("it runs").flatten() {
                let id = thread.file_name().to_str().and_then(|id| Pid::from_raw(id.parse().ok()?));
                // The thread may have ended.
                let _ = setpriority_process(Some(id.expect("it is a number")), NICE);
            }
        }
    }

    fn follow(&self, primary: &Self) {
        self.give_way();
        let (there, here) = (primary.relay.address(), self.relay.address());
        self.cluster
            .admin
            .run(&format!("standby follow --primary {there} --advertise {here} --confirm"));
    }

    /// The lag of a `backup` or a `standby`, if it is known.
    fn lag_s(&self, of: &str) -> Option<f64> {
        let status = self.cluster.admin.run(&format!("--json {of} status"));
        Some(serde_json::from_str::<serde_json::Value>(&status).ok()?["lag_ms"].as_f64()? / 1e3)
    }

    /// The CPU seconds of its servers and its proxy, and of its leader.
    fn cpu_s(&self) -> [f64; 2] {
        let serving =
            self.servers.iter().map(Redis::process).chain([self.cluster.proxies[0].process()]);
        let leader = self.cluster.group.members[0].process().cpu_time().total_ns;
        [serving.map(|it| it.cpu_time().total_ns).sum(), leader].map(|ns| ns as f64 / 1e9)
    }
}

/// Writes at a rate until it is stopped or refused. Returns the rate that it has reached.
fn write(mut client: Client, rate: u32, is_over: &AtomicBool) -> f64 {
    let (mut rng, began, mut written) = (fastrand::Rng::with_seed(1), Instant::now(), 0);
    while !is_over.load(Relaxed) {
        let set = |_| {
            let value: String = (0..VALUE_BYTES).map(|_| rng.alphanumeric()).collect();
            encode(&["SET".to_owned(), format!("key:{}", rng.u32(..KEYS)), value])
        };
        // A former primary closes the connection.
        let is_sent = client.try_send((0..BATCH).flat_map(set).collect::<Vec<u8>>()).is_ok();
        if !is_sent || !(0..BATCH).all(|_| client.try_read().is_ok_and(|it| it == Value::ok())) {
            break;
        }
        written += BATCH;
        sleep((Duration::from_secs(1) * written / rate).saturating_sub(began.elapsed()));
    }
    f64::from(written) / began.elapsed().as_secs_f64()
}

/// The latencies of single writes in milliseconds, sorted.
fn probe(mut client: Client, is_over: &AtomicBool) -> Vec<f64> {
    let mut latencies = Vec::new();
    while !is_over.load(Relaxed) {
        let sent = Instant::now();
        assert_eq!(client.run("SET probe 1"), Value::ok());
        latencies.push(sent.elapsed().as_secs_f64() * 1e3);
        sleep(Duration::from_millis(1));
    }
    latencies.sort_by(f64::total_cmp);
    latencies
}

/// The time from the primary's last write to the standby's first one, in seconds.
fn switch_over(primary: &Product, standby: &Product, rate: u32) -> f64 {
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let (writer, mut old, mut new) = (primary.client(), primary.client(), standby.client());
        scope.spawn(|| write(writer, rate, &is_over));
        let last = scope.spawn(move || {
            let written = std::iter::from_fn(|| {
                let reply = old.try_send("INCR switch\r\n").and_then(|()| old.try_read()).ok()?;
                let written = (reply, Instant::now(), sleep(Duration::from_millis(1)));
                written.0.error().is_none().then_some(written)
            });
            written.last().expect("it has written")
        });
        let first = scope.spawn(move || {
            let written = std::iter::repeat_with(|| {
                (new.run("INCR switch"), Instant::now(), sleep(Duration::from_millis(1)))
            });
            written
                .into_iter()
                .find(|(reply, ..)| reply.error().is_none())
                .expect("it does not end")
        });
        sleep(Duration::from_secs(1));
        standby.cluster.admin.run("standby switchover --confirm");
        let [last, first] = [last, first].map(|it| it.join().expect("it does not panic"));
        assert_eq!(first.0.integer(), last.0.integer() + 1, "no write is lost");
        (first.1 - last.1).as_secs_f64()
    })
}

fn measure(options: &Options, setup: Setup, switchovers: &mut Vec<f64>) -> [f64; 7] {
    let (primary, store) =
        (Product::start(&options.programs), tempfile::tempdir().expect("a folder"));
    let standby =
        matches!(setup, Setup::Standby | Setup::Both).then(|| Product::start(&options.programs));
    standby.iter().for_each(|standby| standby.follow(&primary));
    if matches!(setup, Setup::Backup | Setup::Both) {
        let store = store.path().display();
        primary.cluster.admin.run(&format!("backup schedule --to file://{store} --continuous"));
    }
    // Each setup is asked as often, because that needs CPU too.
    let lag_s =
        || standby.as_ref().map_or_else(|| primary.lag_s("backup"), |it| it.lag_s("standby"));
    sleep(Duration::from_secs(4));
    converges("it follows", || setup == Setup::Alone || lag_s().is_some_and(|lag| lag < 3.0));
    let (is_over, began, before) = (AtomicBool::new(false), Instant::now(), primary.cpu_s());
    let figures = std::thread::scope(|scope| {
        let (writer, prober) = (primary.client(), primary.client());
        let writer = scope.spawn(|| write(writer, options.rate, &is_over));
        let prober = scope.spawn(|| probe(prober, &is_over));
        let mut lags = Vec::new();
        while began.elapsed().as_secs() < options.seconds {
            lags.push(lag_s().unwrap_or(f64::NAN));
            sleep(Duration::from_millis(370));
        }
        is_over.store(true, Relaxed);
        let (after, seconds) = (primary.cpu_s(), began.elapsed().as_secs_f64());
        let (rate, latencies) =
            (writer.join().expect("it writes"), prober.join().expect("it writes"));
        let cpu = |part: usize| 1e6 * (after[part] - before[part]) / (rate * seconds);
        let [p50, p99] = [50, 99].map(|it| latencies[latencies.len() * it / 100]);
        let longest = lags.iter().copied().fold(f64::NAN, f64::max);
        [rate, p50, p99, cpu(0), cpu(1), median_of(lags), longest]
    });
    switchovers.extend(standby.map(|standby| switch_over(&primary, &standby, options.rate)));
    eprintln!("{setup:?}: {figures:.2?}");
    figures
}

/// The most memory that the primary's leader has during a first copy over a slow link, in MB.
fn memory_behind_slow_link(options: &Options, megabytes: u32) -> u64 {
    let [primary, standby] = [(); 2].map(|()| Product::start(&options.programs));
    let (mut client, mut value) = (primary.client(), vec![0; 100_000]);
    for number in 0..megabytes * 10 {
        fastrand::fill(&mut value);
        assert_eq!(
            client.call(&[b"SET", format!("large:{number}").as_bytes(), &value]),
            Value::ok()
        );
    }
    primary.relay.set_piece(SLOW_PIECE_BYTES);
    primary.relay.set_delay(SLOW_PAUSE);
    standby.follow(&primary);
    let (is_over, leader) = (AtomicBool::new(false), primary.cluster.group.members[0].process());
    std::thread::scope(|scope| {
        scope.spawn(|| write(client, options.rate, &is_over));
        let sample = |_| (sleep(Duration::from_millis(100)), leader.resident_bytes()).1;
        let most = (0..options.seconds * 20).map(sample).max().unwrap_or(0);
        is_over.store(true, Relaxed);
        most / 1_000_000
    })
}

fn main() {
    let (options, mut switchovers) = (Options::parse(), Vec::new());
    let round = |_| SETUPS.map(|it| measure(&options, it, &mut switchovers));
    let rounds = Vec::from_iter((0..options.rounds).map(round));
    println!("# A standby\n\n{}.\n", describe_machine(&[]));
    println!("| | alone | continuous backup | standby | both |\n|---|--:|--:|--:|--:|");
    for (row, title) in ROWS.iter().enumerate() {
        let cell = |setup: usize| {
            let values = rounds.iter().map(|round| round[setup][row]);
            match if title.starts_with("longest") {
                values.fold(f64::NAN, f64::max)
            } else {
                median_of(values)
            } {
                value if value.is_nan() => " |".to_owned(),
                value => format!(" {value:.2} |"),
            }
        };
        println!("| {title} |{}", (0..SETUPS.len()).map(cell).collect::<String>());
    }
    let cpu = |figures: &[f64; 7]| figures[3] + figures[4];
    let ratios = Vec::from_iter(rounds.iter().map(|[_, backup, _, both]| cpu(both) / cpu(backup)));
    println!(
        "\nThe primary's CPU with both, to that with a backup: {ratios:.2?}; the goal is 1.15."
    );
    let memory = [50, 500].map(|megabytes| memory_behind_slow_link(&options, megabytes));
    println!(
        "\nIts leader's memory behind a slow link, with 50 and 500 MB of data: {memory:?} MB."
    );
    println!("\nSeconds without writes in each switchover: {switchovers:.2?}; the goal is 2.");
}
