//! Clients that send at a fixed rate regardless of replies. The latency of a late request counts
//! from the time when it was due.

use crate::Options;
use codis_testbed::Client;
use hdrhistogram::Histogram;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

pub(crate) const COUNT: u32 = 4;

/// What the clients use: a proxy, or the nodes of a Valkey Cluster.
pub(crate) trait Service {
    /// A connection to each address. A client goes on with the next one when it gets `MOVED`.
    fn connect(&self) -> Vec<Client>;
    /// The keys that move.
    fn keys(&self) -> Arc<Vec<String>>;
    /// Moves the keys to the server with this index, and waits until the other one has removed its
    /// copies. Returns how long the move itself took.
    fn move_to(&self, place: usize) -> Duration;
}

/// Running clients.
pub(crate) struct Paced {
    stop: Arc<AtomicBool>,
    clients: Vec<JoinHandle<(Histogram<u64>, u64)>>,
}

/// The clients' measurements.
pub(crate) struct Seen {
    times: Histogram<u64>,
    errors: u64,
}

impl Paced {
    /// Runs the clients while `what` is executed.
    pub(crate) fn start(service: &dyn Service, options: &Options, what: impl FnOnce()) -> Seen {
        let stop = Arc::<AtomicBool>::default();
        let every = Duration::from_secs(1) * COUNT / options.rate;
        let clients = (0..COUNT).map(|number| {
            let (stop, keys, nodes) = (Arc::clone(&stop), service.keys(), service.connect());
            std::thread::spawn(move || pace(nodes, &keys, every, u64::from(number), &stop))
        });
        let clients = clients.collect();
        let paced = Self { stop, clients };
        what();
        paced.stop()
    }

    fn stop(self) -> Seen {
        self.stop.store(true, SeqCst);
        let mut seen = Seen { times: histogram(), errors: 0 };
        for client in self.clients {
            let (times, errors) = client.join().expect("a client does not panic");
            seen.times.add(times).expect("they are alike");
            seen.errors += errors;
        }
        seen
    }
}

/// Prints the header of a table of [`Seen`].
pub(crate) fn head() {
    println!("| | keys/s | p50 ms | p99 ms | p99.9 ms | max ms | errors |");
    println!("|---|--:|--:|--:|--:|--:|--:|");
}

impl Seen {
    /// A percentile of the latencies, in milliseconds.
    pub(crate) fn ms(&self, quantile: f64) -> f64 {
        self.times.value_at_quantile(quantile) as f64 / 1e3
    }

    pub(crate) fn row(&self, what: &str, speed: Option<f64>) {
        let speed = speed.map_or(String::new(), |speed| format!("{speed:.0}"));
        println!(
            "| {what} | {speed} | {:.2} | {:.2} | {:.2} | {:.2} | {} |",
            self.ms(0.5),
            self.ms(0.99),
            self.ms(0.999),
            self.times.max() as f64 / 1e3,
            self.errors
        );
    }
}

fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, 60_000_000, 3).expect("these are bounds that can be")
}

fn pace(
    mut nodes: Vec<Client>,
    names: &[String],
    every: Duration,
    mut seed: u64,
    stop: &AtomicBool,
) -> (Histogram<u64>, u64) {
    let mut times = histogram();
    let (mut errors, mut due) = (0, Instant::now());
    let value = "y".repeat(100);
    while !stop.load(SeqCst) {
        due += every;
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let name = &names[(seed >> 33) as usize % names.len()];
        let request: &[&str] =
            if seed >> 63 == 0 { &["GET", name] } else { &["SET", name, &value] };
        let mut answer = nodes[0].call(request);
        while answer.error().is_some_and(|error| error.starts_with("MOVED")) {
            nodes.rotate_left(1);
            answer = nodes[0].call(request);
        }
        errors += u64::from(answer.error().is_some());
        times.saturating_record(due.elapsed().as_micros() as u64);
    }
    (times, errors)
}
