//! Compares the latencies of codis-proxy with those of its peers: in a closed loop at full speed,
//! and in open loops at half of that speed and at the same rate for all. Prints Markdown tables,
//! and plots the latencies.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "its output is its purpose")]

use clap::Parser;
use codis_bench::{Contender, DIRECT, Kind, Mixed, Pinning, Proxies, describe_machine, start};
use codis_loadtest::run::Outcome;
use codis_loadtest::run::report::{Series, plot_latencies};
use codis_testbed::Redis;
use hdrhistogram::Histogram;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use std::error::Error;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

/// Compares latencies at the same rate, and at half of each proxy's maximum
#[derive(Debug, Parser)]
struct Options {
    #[command(flatten)]
    proxies: Proxies,
    /// Numbers of threads for the proxies, one table each; without a number, these tables are
    /// skipped
    #[arg(long, value_delimiter = ',', num_args = 0.., default_value = "1,2")]
    threads: Vec<usize>,
    /// A core reserved for the load generator, for one additional table; one-thread proxies and the
    /// servers share the other cores
    #[arg(long)]
    load_core: Option<usize>,
    /// Number of rounds, in which the proxies take turns
    #[arg(long, default_value_t = 201)]
    rounds: usize,
    /// Duration of each loop in seconds, after a warm-up of the same length
    #[arg(long, default_value_t = 0.1)]
    seconds: f64,
    /// Folder for the plots; none are written without it
    #[arg(long)]
    plots: Option<PathBuf>,
}

/// The measurements of one contender, by round. A stall of the machine affects only a few rounds,
/// and therefore not the medians.
struct Measured {
    name: String,
    per_second: Vec<f64>,
    cpu_us: Vec<f64>,
    half: Rounds,
    same: Rounds,
    unsent: u64,
}

/// The latencies by round.
#[derive(Default)]
struct Rounds(Vec<Histogram<u64>>);

impl Rounds {
    /// The median of a value over all rounds.
    fn middle(&self, of: impl Fn(&Histogram<u64>) -> u64) -> f64 {
        median(&self.0.iter().map(|round| of(round) as f64).collect::<Vec<_>>())
    }

    fn quantile(&self, at: f64) -> f64 {
        self.middle(|round| round.value_at_quantile(at))
    }

    /// The number of rounds in which p99.9 was lower than that of the other contender, and the
    /// number of rounds.
    fn beside(&self, other: &Self) -> (usize, usize) {
        let p999 = |round: &Histogram<u64>| round.value_at_quantile(0.999);
        let rounds = self.0.iter().zip(&other.0);
        let less = rounds.clone().filter(|(ours, theirs)| p999(ours) < p999(theirs)).count();
        (less, rounds.count())
    }

    /// The round whose p99.9 is the median.
    fn typical(&self) -> Option<&Histogram<u64>> {
        let mut rounds: Vec<&Histogram<u64>> = self.0.iter().collect();
        rounds.sort_by_key(|round| round.value_at_quantile(0.999));
        rounds.get(rounds.len() / 2).copied()
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let options = Options::parse();
    let mut kinds = options.proxies.kinds()?;
    kinds.retain(|kind| !matches!(kind, Kind::Epoll(_)));
    println!("# Latencies in open loops\n\n{}.\n", describe_machine(&kinds));
    println!(
        "{}, two Redis servers; medians of {} rounds of {} s. Latencies count from when a request \
         was due, in milliseconds.\n",
        Mixed::describe(),
        options.rounds,
        options.seconds
    );
    let all = sched_getaffinity(None)?;
    for threads in &options.threads {
        let plural = if *threads == 1 { "" } else { "s" };
        let layout = Layout {
            title: format!("{threads} thread{plural} each, no process bound to a core"),
            plot: threads.to_string(),
            threads: *threads,
            servers: all,
            load: all,
        };
        measure(&options, &kinds, &layout)?;
    }
    if let Some(core) = options.load_core {
        let title =
            "1 thread each; the load has a core of its own, proxy and servers share the others";
        let (load, servers) = part(&all, core)?;
        let (title, plot) = (title.to_owned(), "load-core".to_owned());
        measure(&options, &kinds, &Layout { title, plot, threads: 1, servers, load })?;
    }
    Ok(())
}

/// The cores for each part.
struct Layout {
    title: String,
    /// The suffix of the plot's name.
    plot: String,
    /// Threads per proxy.
    threads: usize,
    /// The cores for the proxies and the servers.
    servers: CpuSet,
    /// The cores for the load generator.
    load: CpuSet,
}

/// Splits the cores into `core` and all others.
fn part(all: &CpuSet, core: usize) -> Result<(CpuSet, CpuSet), Box<dyn Error>> {
    if core >= CpuSet::MAX_CPU || !all.is_set(core) || all.count() < 2 {
        return Err(format!(
            "--load-core={core}: this process must be allowed that core and one more"
        )
        .into());
    }
    let (mut one, mut others) = (CpuSet::new(), *all);
    one.set(core);
    others.unset(core);
    Ok((one, others))
}

/// Compares the contenders that support this layout. Prints a table, and plots the latencies.
fn measure(options: &Options, kinds: &[Kind], layout: &Layout) -> Result<(), Box<dyn Error>> {
    let kinds: Vec<Kind> =
        kinds.iter().filter(|kind| kind.can_have(layout.threads)).cloned().collect();
    let (measured, rate) = compare(options, &kinds, layout)?;
    println!("### {}\n", layout.title);
    print_table(&measured, rate);
    if let Some(folder) = &options.plots {
        std::fs::create_dir_all(folder)?;
        let series: Vec<Series<'_>> = measured
            .iter()
            .filter_map(|one| Some(Series { name: &one.name, latencies: one.same.typical()? }))
            .collect();
        let title = format!("{}; {rate:.0} requests/s", layout.title);
        plot_latencies(&folder.join(format!("latency-{}.svg", layout.plot)), &title, &series)?;
    }
    Ok(())
}

/// Measures all contenders. Also returns the rate that was the same for all.
fn compare(
    options: &Options,
    kinds: &[Kind],
    layout: &Layout,
) -> Result<(Vec<Measured>, f64), Box<dyn Error>> {
    // Processes inherit the cores of the process that starts them.
    sched_setaffinity(None, &layout.servers)?;
    let backends = [Redis::start(), Redis::start()];
    let place = Pinning { threads: layout.threads, core: None };
    let running: Vec<Contender> = kinds.iter().map(|kind| start(kind, &backends, place)).collect();
    sched_setaffinity(None, &layout.load)?;
    let mut measured: Vec<Measured> = running.iter().map(|one| Measured::new(&one.name)).collect();
    let length = Duration::from_secs_f64(options.seconds);
    for _ in 0..options.rounds {
        for (contender, measured) in running.iter().zip(&mut measured) {
            measured.closed(contender, length)?;
        }
    }
    // Half of what the slowest contender can do, so that all of them can handle it.
    let slowest = measured.iter().map(Measured::middle).fold(f64::INFINITY, f64::min);
    let same = (slowest / 2.0 / 100.0).round() * 100.0;
    for _ in 0..options.rounds {
        for (contender, measured) in running.iter().zip(&mut measured) {
            let outcome = load(contender, length, Some(measured.middle() / 2.0))?;
            measured.unsent += outcome.unsent + outcome.unanswered;
            measured.half.0.push(outcome.counts.all());
            let outcome = load(contender, length, Some(same))?;
            measured.unsent += outcome.unsent + outcome.unanswered;
            measured.same.0.push(outcome.counts.all());
        }
    }
    Ok((measured, same))
}

impl Measured {
    fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            per_second: Vec::new(),
            cpu_us: Vec::new(),
            half: Rounds::default(),
            same: Rounds::default(),
            unsent: 0,
        }
    }

    fn closed(&mut self, contender: &Contender, duration: Duration) -> Result<(), Box<dyn Error>> {
        let before = contender.process().map(|process| process.cpu_time());
        let outcome = load(contender, duration, None)?;
        let after = contender.process().map(|process| process.cpu_time());
        let replies = outcome.counts.replies() as f64;
        self.per_second.push(replies / outcome.elapsed.as_secs_f64());
        if let (Some(before), Some(after)) = (before, after) {
            // The CPU time includes the warm-up, but the replies do not.
            let counted = outcome.elapsed.as_secs_f64();
            let part = counted / (counted + duration.as_secs_f64());
            self.cpu_us.push(after.since(before).total_ns as f64 / 1000.0 * part / replies);
        }
        Ok(())
    }

    fn middle(&self) -> f64 {
        median(&self.per_second)
    }
}

fn median(numbers: &[f64]) -> f64 {
    let mut numbers = numbers.to_vec();
    numbers.sort_by(f64::total_cmp);
    numbers.get(numbers.len() / 2).copied().unwrap_or_default()
}

fn load(
    contender: &Contender,
    duration: Duration,
    rate: Option<f64>,
) -> Result<Outcome, Box<dyn Error>> {
    Mixed { warmup: duration, duration, rate }.run(contender)
}

fn print_table(measured: &[Measured], same: f64) {
    println!(
        "| through | closed loop, requests/s | CPU us | at half of that: p50 | p99 | p99.9 | max | \
         at {same:.0}/s: p50 | p99 | p99.9 | max |"
    );
    println!("|---|--:|--:|--:|--:|--:|--:|--:|--:|--:|--:|");
    for one in measured {
        let cpu = if one.cpu_us.is_empty() {
            String::new()
        } else {
            format!("{:.2}", median(&one.cpu_us))
        };
        let ms = |ns: f64| format!("{:.3}", ns / 1e6);
        let row = |rounds: &Rounds| {
            let quantiles = [0.5, 0.99, 0.999].map(|at| ms(rounds.quantile(at)));
            format!("{} | {}", quantiles.join(" | "), ms(rounds.middle(Histogram::max)))
        };
        println!(
            "| {} | {:.0} | {cpu} | {} | {} |",
            one.name,
            one.middle(),
            row(&one.half),
            row(&one.same)
        );
    }
    let unsent: u64 = measured.iter().map(|one| one.unsent).sum();
    if unsent > 0 {
        println!("\n{unsent} requests of the open loops were not sent or not answered in time.");
    }
    verdict(measured);
    println!();
}

/// Prints whether codis-proxy's p99.9 is lower than that of each other proxy, at half of each one's
/// maximum and at the same rate.
fn verdict(measured: &[Measured]) {
    let proxies: Vec<&Measured> = measured.iter().filter(|one| one.name != DIRECT).collect();
    let [ours, peers @ ..] = &proxies[..] else { return };
    for (what, of) in [
        ("at half of what each can do", (|one| &one.half) as fn(&Measured) -> &Rounds),
        ("at the same rate", |one| &one.same),
    ] {
        for peer in peers {
            let (less, rounds) = of(ours).beside(of(peer));
            let how = Lower::of(less, rounds);
            println!(
                "\np99.9 of codis-proxy {what}: {how} {} (lower in {less} of {rounds} rounds).",
                peer.name
            );
        }
    }
}

/// The result of comparing two contenders that were measured in turns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lower {
    Yes,
    No,
    /// The result could be due to chance.
    NotShown,
}

impl Lower {
    /// A sign test. Without a real difference, one of twenty tables would still show one.
    fn of(less: usize, rounds: usize) -> Self {
        const DEVIATIONS: f64 = 1.96;
        let (less, rounds) = (less as f64, rounds as f64);
        let above = (less - rounds / 2.0) / (rounds / 4.0).sqrt();
        match above {
            _ if above > DEVIATIONS => Self::Yes,
            _ if above < -DEVIATIONS => Self::No,
            _ => Self::NotShown,
        }
    }
}

impl fmt::Display for Lower {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Yes => "lower than that of",
            Self::No => "HIGHER than that of",
            Self::NotShown => "no difference shows from that of",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Lower;

    #[test]
    fn a_difference_counts_only_if_chance_cannot_explain_it() {
        assert_eq!(Lower::of(114, 201), Lower::NotShown);
        assert_eq!(Lower::of(115, 201), Lower::Yes);
        assert_eq!(Lower::of(87, 201), Lower::NotShown);
        assert_eq!(Lower::of(86, 201), Lower::No);
        assert_eq!(Lower::of(3, 3), Lower::NotShown, "too few to say");
        assert_eq!(Lower::of(0, 0), Lower::NotShown);
    }
}
