//! Compares an import that follows its source as a replica with one that scans it. Prints a
//! Markdown table.
#![allow(clippy::print_stdout, reason = "its output is its purpose")]

use clap::Parser;
use codis_bench::{Programs, describe_machine, median_of, peak_mb};
use codis_testbed::{Cluster, Redis, converges, even_slots};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Writes four strings of 100 bytes for each hash of ten fields. Every other key expires.
const FILL: &str = "\
for i = tonumber(ARGV[1]), ARGV[1] + 9999 do
  local key, text = 'key:' .. i, (redis.sha1hex(i) .. redis.sha1hex(-i) .. redis.sha1hex(i / 3)):sub(1, 100)
  if i % 5 > 0 then redis.call('SET', key, text) else
    for field = 1, 10 do redis.call('HSET', key, field, text:sub(field * 10 - 9, field * 10)) end
  end
  if i % 2 == 0 then redis.call('EXPIRE', key, 86400) end
end";

/// Measures imports into two groups, with and without --scan
#[derive(Debug, Parser)]
struct Options {
    #[command(flatten)]
    programs: Programs,
    /// The keys of the smaller source; the larger one has ten times as many
    #[arg(long, default_value_t = 200_000)]
    keys: i64,
    /// Number of rounds; the table has medians
    #[arg(long, default_value_t = 3)]
    rounds: usize,
}

const ROWS: [&str; 4] = [
    "keys per second",
    "from the last key until it is live, s",
    "from Ctrl-C to the verdict, s",
    "peak memory of `codis-admin`, MB",
];

/// Returns a figure for each of [`ROWS`].
fn measure(cluster: &Cluster, source: &Redis, option: &str) -> [f64; 4] {
    let (mut target, keys) = (cluster.proxies[0].client(), source.client().run("DBSIZE"));
    converges("the product is empty", || target.run("FLUSHALL").error().is_none());
    let folder = tempfile::tempdir().expect("a folder");
    let state = folder.path().join("state");
    let line = format!("import --from {} --state {} {option}", source.address(), state.display());
    let (began, mut import) =
        (Instant::now(), cluster.admin.spawn(&line, &folder.path().join("log")));
    let (mut copied, mut live, mut peak) = (None, None, 0.0);
    let status = loop {
        if let Some(status) = import.ended() {
            break status;
        }
        peak = peak_mb(&import).max(peak);
        if copied.is_none() && target.run("DBSIZE") == keys {
            copied = Some(began.elapsed());
        }
        if copied.is_some() && live.is_none() && import.printed().contains("live,") {
            live = Some(began.elapsed());
            import.terminate();
        }
        sleep(Duration::from_millis(10));
    };
    let times = copied.zip(live).filter(|_| status.success());
    let (copied, live) = times.unwrap_or_else(|| panic!("{}", import.printed()));
    let [waiting, end] = [live - copied, began.elapsed() - live].map(|it| it.as_secs_f64());
    [keys.integer() as f64 / copied.as_secs_f64(), waiting, end, peak]
}

fn main() {
    let Options { programs, keys, rounds } = Options::parse();
    let (mut cluster, servers) = (programs.cluster(1), [(); 2].map(|()| Redis::start()));
    for (gid, server) in (1..).zip(&servers) {
        cluster.add_group(gid, &[server.address()], even_slots(gid, servers.len()));
    }
    cluster.add_proxies(1, &cluster.proxy_options(&programs.proxy).shards(1));
    let (source, mut columns) = (Redis::start(), Vec::new());
    println!("# Imports\n\n{}.\n", describe_machine(&[]));
    for keys in [keys, 10 * keys] {
        let mut client = source.client();
        for first in (client.run("DBSIZE").integer()..keys).step_by(10_000) {
            assert!(client.call(&["EVAL", FILL, "0", &first.to_string()]).error().is_none());
        }
        let round = |_| ["", "--scan"].map(|option| measure(&cluster, &source, option));
        let all = Vec::from_iter((0..rounds).map(round));
        let median = |way: usize, row: usize| median_of(all.iter().map(|it| it[way][row]));
        columns
            .push([0, 1, 2, 3].map(|row| format!("{:.1} / {:.1}", median(0, row), median(1, row))));
    }
    println!("| As a replica / with `--scan` | {keys} keys | {} keys |\n|---|--:|--:|", 10 * keys);
    for (at, row) in ROWS.iter().enumerate() {
        println!("| {row} | {} | {} |", columns[0][at], columns[1][at]);
    }
}
