//! Measures what a second shard costs. Two shards in one process are compared with two processes,
//! which share nothing, but have the same cores and the same smaller batches. Prints Markdown.
#![allow(clippy::print_stdout, reason = "its output is its purpose")]

use clap::Parser;
use codis_bench::{Contender, Kind, Pinning, describe_machine, median_of, start};
use codis_testbed::{Client, Redis, Value, encode};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;

/// Compares the CPU time of two shards with that of two proxies
#[derive(Debug, Parser)]
struct Options {
    /// Path of codis-proxy
    #[arg(long, default_value = "target/release/codis-proxy")]
    proxy: PathBuf,
    /// How many times each is measured
    #[arg(long, default_value_t = 21)]
    rounds: usize,
}

const CLIENTS: usize = 50;

/// How many pipelines each client sends in a round.
const PIPELINES: usize = 300;

/// There are enough keys to reach both servers.
const KEYS: usize = 64;
const VALUE_BYTES: usize = 64;

fn main() -> io::Result<()> {
    let options = Options::parse();
    let (kind, servers) = (Kind::Codis(options.proxy), [Redis::start(), Redis::start()]);
    let proxy = |threads, core| start(&kind, &servers, Pinning { threads, core });
    let layouts =
        [vec![proxy(1, Some(0))], vec![proxy(1, Some(0)), proxy(1, Some(1))], vec![proxy(2, None)]];
    let (mut client, value) = (Client::connect(&layouts[0][0].address), "x".repeat(VALUE_BYTES));
    for number in 0..KEYS {
        assert_eq!(client.call(&["SET", &key(number), &value]), Value::ok());
    }
    println!("# CPU per GET with a second shard\n\n{}.\n", describe_machine(&[]));
    println!("| µs | one shard | two processes | two shards | two shards / two processes |");
    println!("|---|--:|--:|--:|--:|");
    for depth in [1, 16] {
        let mut rounds = Vec::new();
        for _ in 0..options.rounds {
            let [one, processes, shards] = layouts.each_ref().map(|it| cpu_us(it, depth));
            let (one, processes, shards) = (one?, processes?, shards?);
            rounds.push([one, processes, shards, shards / processes]);
        }
        let median = |column: usize| median_of(rounds.iter().map(|round| round[column]));
        let cells = [0, 1, 2, 3].map(|column| format!("{:.2}", median(column)));
        println!("| P={depth} | {} |", cells.join(" | "));
    }
    Ok(())
}

fn key(number: usize) -> String {
    format!("key:{}", number % KEYS)
}

/// The CPU time of these proxies per request. Clients connect to them in turn, which is also how a
/// proxy gives them to its shards.
fn cpu_us(proxies: &[Contender], depth: usize) -> io::Result<f64> {
    let mut clients = Vec::new();
    for (number, proxy) in (0..CLIENTS).zip(proxies.iter().cycle()) {
        let gets = (number..number + depth).flat_map(|number| encode(&["GET", &key(number)]));
        clients.push((TcpStream::connect(&proxy.address)?, Vec::from_iter(gets)));
    }
    let expected = format!("${VALUE_BYTES}\r\n{}\r\n", "x".repeat(VALUE_BYTES)).repeat(depth);
    let mut replies = vec![0; expected.len()];
    let processes = || proxies.iter().filter_map(Contender::process);
    let used_ns = || processes().map(|it| it.cpu_time().total_ns).sum::<u64>();
    let before_ns = used_ns();
    for sent in 0..=PIPELINES {
        for (client, requests) in &mut clients {
            if sent > 0 {
                client.read_exact(&mut replies)?;
                assert_eq!(replies, expected.as_bytes());
            }
            if sent < PIPELINES {
                client.write_all(requests)?;
            }
        }
    }
    Ok((used_ns() - before_ns) as f64 / 1e3 / (CLIENTS * PIPELINES * depth) as f64)
}
