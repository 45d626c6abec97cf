//! Measures how fast a proxy takes clients that connect at the same moment, and what another client
//! notices meanwhile. Prints Markdown tables.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "its output is its purpose")]

use clap::Parser;
use codis_bench::{
    CODIS, Contender, Kind, Pinning, Proxies, Rush, describe_machine, median_of, start,
};
use codis_testbed::{
    Client, Process, Redis, RedisOptions, Value, eventually, need_open_files, try_open_files,
};
use hdrhistogram::Histogram;
use rustix::process::{Resource, getrlimit};
use rustix::thread::set_current_timer_slack;
use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::thread;
use std::time::{Duration, Instant};

/// Measures clients that connect at the same moment
#[derive(Debug, Parser)]
struct Options {
    #[command(flatten)]
    proxies: Proxies,
    /// Clients that connect at the same moment; fewer if the limit on open files is too low
    #[arg(long, default_value_t = 20_000)]
    connections: usize,
    /// Number of rounds, in which the proxies take turns
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Numbers of threads for the proxies; each gets its own table
    #[arg(long, value_delimiter = ',', default_value = "1,2")]
    threads: Vec<usize>,
}

/// The goal for connections per second.
const RATE_GOAL: f64 = 20_000.0;
/// The goal for the steady client's p99 during the rush, relative to the time before.
const P99_GOAL: f64 = 2.0;
/// The time between two requests of the steady client.
const PERIOD: Duration = Duration::from_millis(1);
/// How long the steady client is measured before the rush.
const BEFORE: Duration = Duration::from_secs(1);
/// Open files of each process, besides the measured connections.
const OTHER_FILES: usize = 2000;
/// Clients of each process, besides the measured connections.
const OTHER_CLIENTS: usize = 100;

/// p50, p99 and the maximum, in milliseconds.
type Latencies = [f64; 3];

/// What is measured in one round, or the medians of all rounds.
struct Round {
    per_second: f64,
    half_ms: f64,
    cpu_us: f64,
    before: Latencies,
    during: Latencies,
}

/// The measurements of one contender.
struct Measured {
    name: String,
    rounds: Vec<Round>,
    failures: Vec<io::Error>,
}

fn main() -> Result<(), Box<dyn Error>> {
    let options = Options::parse();
    let count = fitting(options.connections);
    let mut kinds = options.proxies.kinds()?;
    kinds.retain(|kind| !matches!(kind, Kind::Epoll(_)));
    println!("# Clients that connect at the same moment\n\n{}.\n", describe_machine(&kinds));
    println!(
        "{count} clients connect at the same moment, and each sends a GET; two Redis servers; \
         medians of {} interleaved rounds. CPU is that of the process that they connect to, in \
         microseconds per connection. The steady client sends 1,000 GETs per second. Its latencies \
         count from when a request was due, in milliseconds.\n",
        options.rounds
    );
    for threads in &options.threads {
        let able: Vec<&Kind> = kinds.iter().filter(|kind| kind.can_have(*threads)).collect();
        println!("### {threads} thread{} each\n", if *threads == 1 { "" } else { "s" });
        print_table(&compare(&able, count, *threads, options.rounds));
    }
    Ok(())
}

/// Raises the limit on open files for `wanted` connections. Returns how many of them fit.
fn fitting(wanted: usize) -> usize {
    let files = (wanted + OTHER_FILES) as u64;
    let Err(why) = try_open_files(files) else { return wanted };
    let hard = getrlimit(Resource::Nofile).maximum.unwrap_or(files);
    need_open_files(hard);
    let count = (hard as usize).saturating_sub(OTHER_FILES);
    eprintln!("{why}. Until then, {count} clients connect instead of {wanted}.");
    count
}

/// Measures the contenders in turns within each round, so that a slow phase of the machine affects
/// all of them.
fn compare(kinds: &[&Kind], count: usize, threads: usize, rounds: usize) -> Vec<Measured> {
    let backends = [start_redis(count), start_redis(count)];
    let place = Pinning { threads, core: None };
    let running: Vec<Contender> = kinds.iter().map(|kind| start(kind, &backends, place)).collect();
    running.iter().for_each(|contender| prepare(contender, count));
    let new = |contender: &Contender| Measured {
        name: contender.name.clone(),
        rounds: Vec::new(),
        failures: Vec::new(),
    };
    let mut measured: Vec<Measured> = running.iter().map(new).collect();
    for number in 1..=rounds {
        for (contender, measured) in running.iter().zip(&mut measured) {
            let process = contender.process().unwrap_or_else(|| backends[0].process());
            let (round, failures) = measure(contender, process, count);
            eprintln!("round {number} {}: {:.0}/s", contender.name, round.per_second);
            measured.rounds.push(round);
            measured.failures.extend(failures);
        }
    }
    measured
}

/// A server that `count` clients can connect to directly, from any address of this machine.
fn start_redis(count: usize) -> Redis {
    let clients = (count + OTHER_CLIENTS).to_string();
    let args = ["--maxclients", &clients, "--tcp-backlog", "4096", "--protected-mode", "no"];
    let args = args.map(str::to_owned).to_vec();
    Redis::start_with(RedisOptions { args, ..RedisOptions::default() })
}

/// Writes the value that all clients read. Lets codis-proxy take `count` clients: by default, it
/// keeps a part of its files for server connections of clients that block.
fn prepare(contender: &Contender, count: usize) {
    let mut client = Client::connect(&contender.address);
    assert_eq!(client.run("SET key value"), Value::ok(), "{}", contender.name);
    if contender.name == CODIS {
        let clients = count + OTHER_CLIENTS;
        let set = format!("CONFIG SET backend_dedicated_max 64 proxy_max_clients {clients}");
        assert_eq!(client.run(&set), Value::ok());
    }
}

/// One rush of clients. Also returns why some of them got no reply.
fn measure(contender: &Contender, process: &Process, count: usize) -> (Round, Vec<io::Error>) {
    let mut client = Client::connect(&contender.address);
    let (before, ()) = beside(&mut client, || thread::sleep(BEFORE));
    let (files, cpu) = (open_files(process), process.cpu_time());
    let server: SocketAddr = contender.address.parse().expect("it listens on an IP address");
    let (during, rush) = beside(&mut client, || Rush::on(server, count));
    let cpu_us = process.cpu_time().since(cpu).total_ns as f64 / 1000.0 / count as f64;
    let half_ms = rush.half().as_secs_f64() * 1000.0;
    let round = Round { per_second: rush.per_second(), half_ms, cpu_us, before, during };
    let failures = rush.close();
    let is_closed = || open_files(process) < files + OTHER_CLIENTS;
    eventually(&format!("{} closes the connections", contender.name), is_closed);
    (round, failures)
}

fn open_files(process: &Process) -> usize {
    std::fs::read_dir(format!("/proc/{}/fd", process.id())).map_or(0, Iterator::count)
}

/// Does `work` while `client` sends requests steadily. Returns the latencies of these requests, and
/// the result of the work.
fn beside<T: Send>(client: &mut Client, work: impl FnOnce() -> T + Send) -> (Latencies, T) {
    thread::scope(|scope| {
        let work = scope.spawn(work);
        let latencies = send_steadily(client, || work.is_finished());
        (latencies, work.join().expect("the work ends without a panic"))
    })
}

/// Sends a GET in each [`PERIOD`], until the work is over and no request is due.
fn send_steadily(client: &mut Client, is_over: impl Fn() -> bool) -> Latencies {
    // By default, the kernel may wake up a thread 0.05 ms late.
    set_current_timer_slack(NonZeroU64::new(1)).expect("a thread may ask for exact timers");
    let mut latencies = Histogram::<u64>::new_with_bounds(1, 100_000_000_000, 3)
        .expect("these bounds are possible");
    let mut due = Instant::now();
    loop {
        let early = due.saturating_duration_since(Instant::now());
        if !early.is_zero() {
            if is_over() {
                break;
            }
            thread::sleep(early);
        }
        assert_eq!(client.call(&["GET", "key"]), Value::bulk("value"));
        latencies.saturating_record(due.elapsed().as_nanos() as u64);
        due += PERIOD;
    }
    let quantiles = [latencies.value_at_quantile(0.5), latencies.value_at_quantile(0.99)];
    [quantiles[0], quantiles[1], latencies.max()].map(|ns| ns as f64 / 1e6)
}

fn median(rounds: &[Round]) -> Round {
    let of = |number: fn(&Round) -> f64| median_of(rounds.iter().map(number));
    let of_each = |latencies: fn(&Round) -> Latencies| {
        [0, 1, 2].map(|which| median_of(rounds.iter().map(|round| latencies(round)[which])))
    };
    Round {
        per_second: of(|round| round.per_second),
        half_ms: of(|round| round.half_ms),
        cpu_us: of(|round| round.cpu_us),
        before: of_each(|round| round.before),
        during: of_each(|round| round.during),
    }
}

fn print_table(measured: &[Measured]) {
    println!(
        "| through | connections/s | half of them after, ms | CPU us | steady client before: p50 | \
         p99 | max | during: p50 | p99 | max |"
    );
    println!("|---|--:|--:|--:|--:|--:|--:|--:|--:|--:|");
    for one in measured {
        let Round { per_second, half_ms, cpu_us, before, during } = median(&one.rounds);
        let row = |latencies: Latencies| latencies.map(|ms| format!("{ms:.3}")).join(" | ");
        println!(
            "| {} | {per_second:.0} | {half_ms:.0} | {cpu_us:.2} | {} | {} |",
            one.name,
            row(before),
            row(during)
        );
    }
    for Measured { name, failures, .. } in measured {
        if let Some(first) = failures.first() {
            println!("\n{name}: {} clients got no value in all rounds ({first}).", failures.len());
        }
    }
    if let Some(ours) = measured.iter().find(|one| one.name == CODIS) {
        print_verdict(ours);
    }
    println!();
}

fn print_verdict(ours: &Measured) {
    let met = |met: bool| if met { "met" } else { "NOT MET" };
    let Round { per_second, before: [_, before, _], during: [_, during, _], .. } =
        median(&ours.rounds);
    println!("\nGoals:\n");
    println!(
        "- {per_second:.0} connections/s, at least {RATE_GOAL}, and a value for every client: {}",
        met(per_second >= RATE_GOAL && ours.failures.is_empty())
    );
    println!(
        "- the steady client's p99 is {:.1} times that before, at most {P99_GOAL}: {}",
        during / before,
        met(during <= P99_GOAL * before)
    );
}
