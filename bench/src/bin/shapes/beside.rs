//! The latency of a small GET while other clients read a large value from the same server.

use codis_bench::{Contender, Kind, Pinning, median_of, start};
use codis_testbed::{Client, Process, Redis, Value};
use std::fmt::Write;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

const LARGE_CLIENTS: &str = "4";
const LARGE_BYTES: usize = 1 << 20;

/// The pause between two small requests.
const PAUSE: Duration = Duration::from_micros(500);

/// A Markdown table with the medians of the rounds. The system places all processes.
pub(crate) fn table(kinds: &[Kind], rounds: usize, round: Duration) -> String {
    let servers = [Redis::start()];
    let mut client = servers[0].client();
    assert_eq!(client.call(&["SET", "large", &"x".repeat(LARGE_BYTES)]), Value::ok());
    assert_eq!(client.call(&["SET", "small", &"x".repeat(64)]), Value::ok());
    let start = |kind| start(kind, &servers, Pinning { threads: 1, core: None });
    let contenders: Vec<Contender> = kinds.iter().map(start).collect();
    let one_round = |_| contenders.iter().map(|one| latencies_ms(one, round)).collect();
    let rounds: Vec<Vec<[f64; 2]>> = (0..rounds).map(one_round).collect();
    let names: Vec<&str> = contenders.iter().map(|contender| &*contender.name).collect();
    let mut table =
        format!("| ms | {} |\n|---|{}\n", names.join(" | "), "--:|".repeat(names.len()));
    for (row, name) in ["p50", "p99"].into_iter().enumerate() {
        let median = |place: usize| median_of(rounds.iter().map(|round| round[place][row]));
        let cells: Vec<String> = (0..names.len()).map(|it| format!("{:.2}", median(it))).collect();
        writeln!(table, "| {name} | {} |", cells.join(" | ")).expect("a string can be written to");
    }
    table
}

/// The median and the 99th percentile.
fn latencies_ms(contender: &Contender, duration: Duration) -> [f64; 2] {
    let (host, port) = contender.host_and_port();
    let args = ["-h", host, "-p", port, "-c", LARGE_CLIENTS, "-l", "-q", "GET", "large"];
    let program = Path::new("redis-benchmark");
    let mut large = Process::start(program, &args.map(str::to_owned), Path::new("/dev/null"));
    let mut client = Client::connect(&contender.address);
    sleep(duration / 10);
    let (began, mut times) = (Instant::now(), Vec::new());
    while began.elapsed() < duration {
        let asked = Instant::now();
        assert!(matches!(client.call(&["GET", "small"]), Value::Bulk(_)));
        times.push(asked.elapsed());
        sleep(PAUSE);
    }
    assert_eq!(large.ended(), None, "the clients of the large value have failed");
    times.sort_unstable();
    [50, 99].map(|percent| times[times.len() * percent / 100].as_secs_f64() * 1000.0)
}
