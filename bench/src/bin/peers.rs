//! Compares the CPU time per request of codis-proxy, its peers and a direct connection, from /proc.
//! Everything runs on one core, with the same load. Prints a Markdown table.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "its output is its purpose")]

use clap::Parser;
use codis_bench::{
    Bench, CODIS, Contender, DIRECT, EPOLL, Pinning, Proxies, Sample, describe_machine, median,
    start,
};
use codis_testbed::{Redis, RedisOptions};

/// Compares codis-proxy with its peers on one core
#[derive(Debug, Parser)]
struct Options {
    #[command(flatten)]
    proxies: Proxies,
    /// Core for all processes
    #[arg(long, default_value_t = codis_testbed::cores() - 1)]
    core: usize,
    /// Number of rounds; the table shows medians
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Number of requests, in percent of the default
    #[arg(long, default_value_t = 100)]
    percent: u64,
}

/// A pipelining depth with its load and its goals.
struct Depth {
    pipeline: u32,
    /// Large enough that the 10 ms ticks of CPU times do not affect the result.
    requests: u64,
    /// The goals for the CPU time per request, relative to each of [`PEERS`].
    ratio_goals: [f64; 2],
    /// The goal for the user-space CPU time per request, in microseconds.
    user_goal_us: Option<f64>,
}

const DEPTHS: [Depth; 3] = [
    Depth { pipeline: 1, requests: 200_000, ratio_goals: [0.70, 0.50], user_goal_us: None },
    Depth { pipeline: 16, requests: 1_000_000, ratio_goals: [0.28, 0.35], user_goal_us: Some(0.3) },
    Depth { pipeline: 100, requests: 2_000_000, ratio_goals: [0.1, 0.35], user_goal_us: Some(0.3) },
];
/// The peers that the goals refer to.
const PEERS: [&str; 2] = ["nutcracker", "predixy"];
/// The goal for the CPU time per request by epoll at P=1, relative to io_uring.
const EPOLL_GOAL: f64 = 1.5;
const COMMANDS: [&str; 2] = ["set", "get"];

fn main() {
    let options = Options::parse();
    let redis =
        || Redis::start_with(RedisOptions { core: Some(options.core), ..RedisOptions::default() });
    let backends = [redis(), redis()];
    let kinds = options.proxies.kinds().unwrap_or_else(|why| {
        eprintln!("error: {why}");
        std::process::exit(1);
    });
    let place = Pinning { threads: 1, core: Some(options.core) };
    let contenders: Vec<Contender> =
        kinds.iter().map(|kind| start(kind, &backends, place)).collect();
    for contender in &contenders {
        // Write values for GET to read.
        let _ = bench(&options, &DEPTHS[2], "set").run(contender);
    }
    println!("# CPU per request, on one core with its clients and servers\n");
    println!("{}.\n", describe_machine(&kinds));
    println!(
        "50 clients, values of 64 bytes, two Redis servers behind each proxy; medians of {} \
         interleaved rounds; CPU is that of the proxy's process, in microseconds per request.\n",
        options.rounds
    );
    println!(
        "| P | | through | requests/s | p50 ms | p99 ms | CPU | user | system | of nutcracker's \
         | of predixy's |"
    );
    println!("|--:|---|---|--:|--:|--:|--:|--:|--:|--:|--:|");
    let mut verdicts = Vec::new();
    for depth in &DEPTHS {
        for command in COMMANDS {
            let results = measure(&options, &contenders, depth, command);
            print_rows(depth, command, &results);
            verdicts.extend(verdict(depth, command, &results));
        }
    }
    if !verdicts.is_empty() {
        println!("\nGoals:\n");
        verdicts.iter().for_each(|verdict| println!("- {verdict}"));
    }
}

fn bench(options: &Options, depth: &Depth, command: &'static str) -> Bench {
    let requests = (depth.requests * options.percent / 100).max(1000);
    let Depth { pipeline, .. } = *depth;
    let core = options.core;
    Bench { command, pipeline, requests, clients: 50, value_bytes: 64, core, more: &[] }
}

/// Measures the contenders in turns within each round, so that a slow phase of the machine affects
/// all of them.
fn measure(
    options: &Options,
    contenders: &[Contender],
    depth: &Depth,
    command: &'static str,
) -> Vec<(String, Sample)> {
    let mut samples: Vec<Vec<Sample>> = vec![Vec::new(); contenders.len()];
    for round in 0..options.rounds {
        for (contender, samples) in contenders.iter().zip(&mut samples) {
            let sample = bench(options, depth, command).run(contender);
            eprintln!(
                "round {} P={} {command} {}: {:.0}/s, {:.3} us",
                round + 1,
                depth.pipeline,
                contender.name,
                sample.per_second,
                sample.cpu_us()
            );
            samples.push(sample);
        }
    }
    contenders
        .iter()
        .zip(&samples)
        .map(|(contender, samples)| (contender.name.clone(), median(samples)))
        .collect()
}

fn of_name(results: &[(String, Sample)], name: &str) -> Option<Sample> {
    results.iter().find(|(found, _)| found == name).map(|(_, sample)| *sample)
}

fn print_rows(depth: &Depth, command: &str, results: &[(String, Sample)]) {
    let peers = PEERS.map(|peer| of_name(results, peer));
    for (name, sample) in results {
        let Sample { per_second, p50_ms, p99_ms, user_us, system_us } = *sample;
        let head = format!("| {} | {} | {}", depth.pipeline, command.to_uppercase(), name);
        let load = format!("{per_second:.0} | {p50_ms:.3} | {p99_ms:.3}");
        if name == DIRECT {
            println!("{head} | {load} | | | | | |");
            continue;
        }
        let ratio = |peer: Sample| format!("{:.2}", sample.cpu_us() / peer.cpu_us());
        let ratios = peers.map(|peer| peer.map(ratio).unwrap_or_default()).join(" | ");
        println!(
            "{head} | {load} | {:.3} | {user_us:.3} | {system_us:.3} | {ratios} |",
            sample.cpu_us()
        );
    }
}

fn verdict(depth: &Depth, command: &str, results: &[(String, Sample)]) -> Vec<String> {
    let what = format!("P={} {}", depth.pipeline, command.to_uppercase());
    let met = |met: bool| if met { "met" } else { "NOT MET" };
    let Some(ours) = of_name(results, CODIS) else {
        return Vec::new();
    };
    let mut verdicts = Vec::new();
    for (name, goal) in PEERS.into_iter().zip(depth.ratio_goals) {
        let Some(peer) = of_name(results, name) else { continue };
        let ratio = ours.cpu_us() / peer.cpu_us();
        verdicts.push(format!(
            "{what}: {ratio:.3} of {name}'s CPU, at most {goal}: {}",
            met(ratio <= goal)
        ));
    }
    if let Some(epoll) = of_name(results, EPOLL).filter(|_| depth.pipeline == 1) {
        let ratio = epoll.cpu_us() / ours.cpu_us();
        verdicts.push(format!(
            "{what}: epoll takes {ratio:.2} of io_uring's CPU, at most {EPOLL_GOAL}: {}",
            met(ratio <= EPOLL_GOAL)
        ));
    }
    if let Some(goal) = depth.user_goal_us {
        let user = ours.user_us;
        verdicts.push(format!(
            "{what}: {user:.3} us in user space, at most {goal}: {}",
            met(user <= goal)
        ));
    }
    verdicts
}
