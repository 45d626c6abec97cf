//! Measures the metadata group: how long a change takes to reach every shard, how many changes per
//! second are possible, what 1,000 proxies cost the leader, the size of a large state, the
//! restart time of a member, the time of a large plan, and what many servers cost an idle leader.
//! Prints Markdown.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "its output is its purpose")]

mod calls;
mod group;
mod idle;
mod large;
mod plans;
mod streams;

use clap::Parser;
use codis_bench::{Programs, describe_machine};
use codis_testbed::need_open_files;
use group::Group;
use hdrhistogram::Histogram;
use std::time::{Duration, Instant};

/// Measures the metadata group
#[derive(Debug, Parser)]
struct Options {
    #[command(flatten)]
    programs: Programs,
    /// Number of sequential changes, each of which waits for every shard
    #[arg(long, default_value_t = 2000)]
    changes: usize,
    /// Number of clients that make changes in parallel
    #[arg(long, default_value_t = 32)]
    clients: usize,
    /// Duration of the parallel changes, and of each measurement of an idle leader, in seconds
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// Number of proxy streams on one leader
    #[arg(long, default_value_t = 1000)]
    streams: usize,
    /// Numbers of groups for an idle leader; each group has two real servers
    #[arg(long, value_delimiter = ',', default_value = "64,250,500")]
    groups: Vec<usize>,
    /// Measure only the idle leader
    #[arg(long)]
    idle: bool,
    /// Measure only the plans
    #[arg(long, conflicts_with = "idle")]
    plans: bool,
    /// Measure nothing: start a member with 500 groups and 1,000 proxies, print its address, and
    /// wait until the standard input ends
    #[arg(long)]
    hold: bool,
}

fn main() {
    let options = Options::parse();
    need_open_files(4096);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("the system gives a runtime");
    if options.hold {
        return runtime.block_on(large::hold(&options.programs));
    }
    println!("# The metadata group\n\n{}.\n", describe_machine(&[]));
    runtime.block_on(async {
        if options.plans {
            return plans::measure(&options.programs).await;
        }
        if !options.idle {
            reach_of_changes(&options).await;
            cost_of_streams(&options).await;
            large::measure(&options.programs).await;
            plans::measure(&options.programs).await;
        }
        let duration = Duration::from_secs(options.seconds);
        idle::measure(&options.programs, &options.groups, duration).await;
    });
}

/// Measures the time from the call to the acknowledgement of every shard, then the maximum rate of
/// changes.
async fn reach_of_changes(options: &Options) {
    let mut group = Group::start(&options.programs, 3).await;
    group.add_proxies(&options.programs, 2);
    println!("## Three members, two proxies with two shards each\n");
    println!("| | changes/s | p50 ms | p99 ms | max ms |\n|---|--:|--:|--:|--:|");

    let mut client = group.client().await;
    let mut times = histogram();
    let begin = Instant::now();
    for number in 0..options.changes {
        let slot = (number % 1024) as u32;
        let began = Instant::now();
        let changed = calls::toggle(&mut client, slot, number / 1024 % 2 == 0, 10_000).await;
        assert!(changed.proxies_waiting.is_empty(), "{changed:?}");
        record(&mut times, began.elapsed());
    }
    row(
        "one after another, until every shard has applied it",
        options.changes,
        begin.elapsed(),
        &times,
    );

    let (done, took, times) = calls::in_parallel(&group, options.clients, options.seconds).await;
    row(&format!("{} clients at a time, until committed", options.clients), done, took, &times);
    println!();
}

/// Measures the cost of many proxies for the leader.
async fn cost_of_streams(options: &Options) {
    let group = Group::start(&options.programs, 3).await;
    println!("## {} proxies' streams on one leader\n", options.streams);
    println!("| | |\n|---|--:|");
    streams::measure(&group, options.streams).await;
    println!();
}

/// A histogram for times in microseconds, up to a minute.
fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, 60_000_000, 3).expect("these bounds are possible")
}

fn record(times: &mut Histogram<u64>, time: Duration) {
    times.saturating_record(u64::try_from(time.as_micros()).unwrap_or(u64::MAX));
}

fn row(what: &str, count: usize, took: Duration, times: &Histogram<u64>) {
    let rate = count as f64 / took.as_secs_f64();
    println!(
        "| {what} | {rate:.0} | {} | {} | {} |",
        ms(times.value_at_quantile(0.5)),
        ms(times.value_at_quantile(0.99)),
        ms(times.max())
    );
}

/// Formats microseconds as milliseconds.
fn ms(us: u64) -> String {
    format!("{:.2}", us as f64 / 1000.0)
}
