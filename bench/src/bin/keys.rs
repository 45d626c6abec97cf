//! Measures the time and the error of `codis-admin keys memory`. Prints a Markdown table.
#![allow(clippy::print_stdout, reason = "its output is its purpose")]

use clap::Parser;
use codis_bench::{Programs, describe_machine, median_of};
use codis_testbed::{Redis, even_slots};
use std::time::Instant;

/// Writes 10,000 keys, and returns the bytes of each of [`PATTERNS`]. Few keys have the first one.
const FILL: &str = "\
local bytes = {0, 0, 0}
for i = tonumber(ARGV[1]), ARGV[1] + 9999 do
  local kind = i % 1000 == 0 and 1 or i % 2 + 2
  local key = ARGV[kind + 1] .. i
  redis.call('SET', key, string.rep('v', kind == 1 and 10000 + i % 7 * 5000 or i % (kind * 30)))
  if kind == 3 then redis.call('EXPIRE', key, 86400) end
  bytes[kind] = bytes[kind] + redis.call('MEMORY', 'USAGE', key)
end
return bytes";

const PATTERNS: [&str; 3] = ["report:", "user:", "session:"];

/// Measures `keys memory` on one server
#[derive(Debug, Parser)]
struct Options {
    #[command(flatten)]
    programs: Programs,
    /// The keys of the first measurement; the second one has ten times as many
    #[arg(long, default_value_t = 1_000_000)]
    keys: i64,
    /// Number of rounds; the table has the median time and the largest error
    #[arg(long, default_value_t = 5)]
    rounds: usize,
}

fn main() {
    let Options { programs, keys, rounds } = Options::parse();
    let (cluster, server) = (programs.cluster(1), Redis::start());
    cluster.add_group(1, &[server.address()], even_slots(1, 1));
    let (mut client, mut truths) = (server.client(), [0; 3]);
    println!("# The memory of keys\n\n{}.\n", describe_machine(&[]));
    println!("| Keys | Time, s | Largest error of a pattern, % |\n|--:|--:|--:|");
    for (from, to) in [(0, keys), (keys, 10 * keys)] {
        for first in (from..to).step_by(10_000).map(|first| first.to_string()) {
            let sizes = client.call(&[&["EVAL", FILL, "0", &first][..], &PATTERNS].concat());
            truths.iter_mut().zip(sizes.items()).for_each(|(sum, more)| *sum += more.integer());
        }
        let round = |_| {
            let began = Instant::now();
            let reply = cluster.admin.run("--json keys memory");
            let seconds = began.elapsed().as_secs_f64();
            let reply: serde_json::Value = serde_json::from_str(&reply).expect("it is JSON");
            let error = |(prefix, truth): (&&str, i64)| {
                let mut all = reply["patterns"].as_array().into_iter().flatten();
                let usage = all.find(|usage| usage["pattern"] == format!("{prefix}*"));
                let bytes = usage.and_then(|usage| usage["bytes"].as_f64()).unwrap_or(0.0);
                100.0 * (bytes / truth as f64 - 1.0).abs()
            };
            (seconds, PATTERNS.iter().zip(truths).map(error).fold(0.0, f64::max))
        };
        let all = Vec::from_iter((0..rounds).map(round));
        let (seconds, errors) = (median_of(all.iter().map(|it| it.0)), all.iter().map(|it| it.1));
        println!("| {to} | {seconds:.1} | {:.1} |", errors.fold(0.0, f64::max));
    }
}
