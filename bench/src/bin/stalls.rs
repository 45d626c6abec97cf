//! Measures latencies over whole runs of a minute, which include rare stalls, with and without a
//! continuous backup. Prints a Markdown table.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "its output is its purpose")]

use clap::Parser;
use codis_bench::{
    Contender, Deployed, Kind, Mixed, Pinning, Setup, describe_machine, median_of, start,
};
use codis_testbed::{ProxyOptions, Redis, Relay, converges};
use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;

const ROUND_TRIP: Duration = Duration::from_millis(200);
const PINNING: Pinning = Pinning { threads: 1, core: None };

/// The last one is the longest latency.
const QUANTILES: [f64; 4] = [0.5, 0.99, 0.999, 1.0];

/// Measures rare stalls of a deployed product
#[derive(Debug, Parser)]
struct Options {
    /// Path of codis-proxy; codis-meta and codis-admin are in the same folder
    #[arg(long, default_value = "target/release/codis-proxy")]
    proxy: PathBuf,
    /// Requests per second
    #[arg(long, default_value_t = 10_000.0)]
    rate: f64,
    /// The length of each run, in seconds
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Number of rounds; the table has medians, and the longest latency of all
    #[arg(long, default_value_t = 3)]
    rounds: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Case {
    Direct,
    Product,
    Backup,
    DistantProxy,
}

const CASES: [(Case, &str); 4] = [
    (Case::Direct, "one server, directly"),
    (Case::Product, "Codis"),
    (Case::Backup, "with a continuous backup"),
    (Case::DistantProxy, "and another proxy 100 ms from the leader"),
];

/// The [`QUANTILES`] of one run, in milliseconds.
type Latencies = [f64; QUANTILES.len()];

fn load(options: &Options, contender: &Contender) -> Result<Latencies, Box<dyn Error>> {
    let (warmup, duration) = (Duration::from_secs(1), Duration::from_secs(options.seconds));
    let outcome = Mixed { warmup, duration, rate: Some(options.rate) }.run(contender)?;
    if outcome.unanswered > 0 {
        return Err(format!("{} requests had no reply", outcome.unanswered).into());
    }
    let all = outcome.counts.all();
    Ok(QUANTILES.map(|at| all.value_at_quantile(at) as f64 / 1e6))
}

/// Whether the continuous backup can restore the last seconds.
fn is_backed_up(product: &Deployed) -> bool {
    let status = product.cluster.admin.run("--json backup status");
    let status: serde_json::Value = serde_json::from_str(&status).expect("it is JSON");
    !status["stored"]["last_scheduled"].is_null()
        && status["lag_ms"].as_u64().is_some_and(|lag| lag < 4000)
}

/// Whether the store at `url` can restore every second from its first to its last.
fn has_no_gap(product: &Deployed, url: &str) -> bool {
    let list = product.cluster.admin.run(&format!("--json backup list --from {url}"));
    let list: serde_json::Value = serde_json::from_str(&list).expect("it is JSON");
    list["backups"][0]["ranges"].as_array().is_some_and(|ranges| ranges.len() == 1)
}

fn measure(options: &Options, case: Case) -> Result<Latencies, Box<dyn Error>> {
    let (servers, store) = ([Redis::start(), Redis::start()], tempfile::tempdir()?);
    if case == Case::Direct {
        return load(options, &start(&Kind::Direct, &servers, PINNING));
    }
    let product = Deployed::start(&options.proxy, &servers);
    let setup = Setup { pinning: PINNING, host: None, certificates: None };
    let near = Deployed::contender("the proxy", product.proxy_options(), &setup);
    if case == Case::Product {
        return load(options, &near);
    }
    let link = Relay::distant(&product.cluster.group.addresses()[0], ROUND_TRIP);
    let _distant = (case == Case::DistantProxy).then(|| {
        let options = ProxyOptions { members: vec![link.address()], ..product.proxy_options() };
        Deployed::contender("the distant proxy", options, &setup)
    });
    let url = format!("file://{}", store.path().display());
    product.cluster.admin.run(&format!("backup schedule --to {url} --continuous"));
    converges("the backup has begun", || is_backed_up(&product));
    let latencies = load(options, &near)?;
    let is_whole = is_backed_up(&product) && has_no_gap(&product, &url);
    is_whole.then_some(latencies).ok_or_else(|| "the backup is behind, or has a gap".into())
}

fn main() -> Result<(), Box<dyn Error>> {
    let options = Options::parse();
    let mut runs = CASES.map(|_| Vec::new());
    for _ in 0..options.rounds {
        for ((case, title), runs) in CASES.iter().zip(&mut runs) {
            let latencies = measure(&options, *case)?;
            eprintln!("{title}: {latencies:.2?}");
            runs.push(latencies);
        }
    }
    let Options { rate, seconds, rounds, .. } = options;
    println!("# Rare stalls\n\n{}.\n", describe_machine(&[]));
    println!("{}, {rate} requests/s; {rounds} runs of {seconds} s.\n", Mixed::describe());
    println!("| ms | p50 | p99 | p99.9 | longest |\n|---|--:|--:|--:|--:|");
    for ((_, title), runs) in CASES.iter().zip(&runs) {
        let cell = |at: usize| {
            let all = runs.iter().map(|run| run[at]);
            let is_longest = at + 1 == QUANTILES.len();
            format!(" {:.2} |", if is_longest { all.fold(0.0, f64::max) } else { median_of(all) })
        };
        println!("| {title} |{}", (0..QUANTILES.len()).map(cell).collect::<String>());
    }
    Ok(())
}
