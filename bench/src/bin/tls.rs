//! Compares TLS to clients: the CPU time per request and per new connection of codis-proxy, its
//! peers, and redis-server itself. Everything runs on one core, with the same load. Prints a
//! Markdown table.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "its output is its purpose")]

use clap::Parser;
use codis_bench::{
    Bench, CODIS, Contender, Kind, Pinning, Sample, contenders, describe_machine, median,
    start_with_tls,
};
use codis_testbed::{Redis, RedisOptions};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

/// Compares the cost of TLS on one core
#[derive(Debug, Parser)]
struct Options {
    /// Path of codis-proxy
    #[arg(long, default_value = "target/release/codis-proxy")]
    proxy: PathBuf,
    /// Core for all processes
    #[arg(long, default_value_t = codis_testbed::cores() - 1)]
    core: usize,
    /// Number of rounds; the table shows medians
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Number of requests, in percent of the default
    #[arg(long, default_value_t = 100)]
    percent: u64,
    /// Folder with the adapters of peers that serve TLS
    #[arg(long, default_value = "bench/peers/tls")]
    peers: PathBuf,
}

/// A load, with its name in the table.
const LOADS: [(&str, u32, u64, &[&str]); 3] = [
    ("GET, P=1", 1, 100_000, &["--tls", "--insecure"]),
    ("GET, P=16", 16, 500_000, &["--tls", "--insecure"]),
    // Each request has its own connection.
    ("connection and GET", 1, 10_000, &["--tls", "--insecure", "-k", "0"]),
];

/// The peer that the goals refer to.
const PEER: &str = "envoy";

fn main() -> ExitCode {
    match run(&Options::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("error: {why}");
            ExitCode::FAILURE
        }
    }
}

fn run(options: &Options) -> Result<(), String> {
    let folder = tempfile::tempdir().map_err(|error| error.to_string())?;
    make_certificate(folder.path())?;
    let redis =
        || Redis::start_with(RedisOptions { core: Some(options.core), ..RedisOptions::default() });
    let backends = [redis(), redis()];
    let kinds = contenders(&options.proxy, &options.peers, &[])?;
    let place = Pinning { threads: 1, core: Some(options.core) };
    let start = |kind: &Kind| start_with_tls(kind, &backends, place, folder.path());
    let contenders: Vec<Contender> = kinds.iter().map(start).collect();
    println!("# TLS to clients, on one core with its clients and servers\n");
    println!("{}.\n", describe_machine(&kinds));
    println!(
        "50 clients, values of 64 bytes, two Redis servers behind each proxy; medians of {} \
         interleaved rounds; CPU is that of the process that serves TLS, in microseconds per \
         request.\n",
        options.rounds
    );
    println!("| | | requests/s | p50 ms | p99 ms | CPU | of envoy's |");
    println!("|---|---|--:|--:|--:|--:|--:|");
    let mut verdicts = Vec::new();
    for (name, pipeline, requests, more) in LOADS {
        let bench = |command| Bench {
            command,
            pipeline,
            requests: (requests * options.percent / 100).max(500),
            clients: 50,
            value_bytes: 64,
            core: options.core,
            more,
        };
        let mut samples: Vec<Vec<Sample>> = vec![Vec::new(); contenders.len()];
        for _ in 0..options.rounds {
            for (contender, samples) in contenders.iter().zip(&mut samples) {
                samples.push(bench("get").run(contender));
            }
        }
        let results: Vec<(&str, Sample)> = contenders
            .iter()
            .zip(&samples)
            .map(|(contender, samples)| (contender.name.as_str(), median(samples)))
            .collect();
        let of = |name: &str| results.iter().find(|(found, _)| *found == name).map(|(_, one)| *one);
        let peer = of(PEER);
        for (contender, sample) in &results {
            let Sample { per_second, p50_ms, p99_ms, .. } = *sample;
            let cpu = sample.cpu_us();
            let ratio = peer.map_or(String::new(), |peer| format!("{:.2}", cpu / peer.cpu_us()));
            println!(
                "| {name} | {contender} | {per_second:.0} | {p50_ms:.3} | {p99_ms:.3} | {cpu:.2} | \
                 {ratio} |"
            );
        }
        if let (Some(ours), Some(peer)) = (of(CODIS), peer) {
            let met = if ours.cpu_us() <= peer.cpu_us() { "met" } else { "NOT MET" };
            verdicts.push(format!("{name}: no more CPU than {PEER}: {met}"));
        }
    }
    if !verdicts.is_empty() {
        println!("\nGoals:\n");
        verdicts.iter().for_each(|verdict| println!("- {verdict}"));
    }
    Ok(())
}

/// Makes a certificate for this machine, `cert.pem`, and its key, `key.pem`.
fn make_certificate(folder: &Path) -> Result<(), String> {
    let mut command = Command::new("openssl");
    command.current_dir(folder).args(["req", "-x509", "-newkey", "ec", "-nodes", "-days", "2"]);
    command.args(["-pkeyopt", "ec_paramgen_curve:prime256v1", "-subj", "/CN=localhost"]);
    command.args(["-keyout", "key.pem", "-out", "cert.pem"]);
    let output = command.output().map_err(|error| format!("openssl: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("openssl made no certificate: {}", String::from_utf8_lossy(&output.stderr)))
}
