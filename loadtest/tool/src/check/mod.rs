//! Checks that replies are consistent: `codis-loadtest check`.
//!
//! Many clients ([`client`]) work on keys, each shared by a few of them. They write unique values,
//! and record all operations and results ([`history`]). Other clients with demanding sessions come
//! and go ([`churn`]), and faults can be injected ([`faults`]). At the end, all keys are read once
//! more ([`audit`]), and the history of each key is checked ([`rules`]).
//!
//! A request without a reply may have been executed, may be executed later, or never.

mod audit;
mod churn;
mod client;
pub mod faults;
pub mod history;
mod report;
mod request;
pub mod rules;

pub use audit::Unreadable;
pub use report::{Report, Told};

use client::{CREW, Crew, Shared, Worker};
use history::{Clock, History, What};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// The options of a check.
#[derive(Debug, Clone)]
pub struct CheckOptions {
    /// `HOST:PORT` of each proxy or server. Clients switch to the next one if a connection is lost.
    pub targets: Vec<String>,
    /// The number of clients.
    pub clients: usize,
    /// The number of requests that a client sends together.
    pub batch: usize,
    /// The maximum number of requests per second, for all clients together.
    pub rate: Option<f64>,
    /// How long a client waits for a reply.
    pub timeout: Duration,
    /// How long reading all keys at the end may take.
    pub patience: Duration,
    /// Leave out what clients read before the end.
    pub ignore_reads: bool,
    /// The seed for random choices.
    pub seed: u64,
}

/// A running check.
#[derive(Debug)]
pub struct Check {
    options: CheckOptions,
    shared: Arc<Shared>,
    clients: Vec<JoinHandle<History>>,
    churners: Vec<JoinHandle<()>>,
}

impl Check {
    /// Starts the clients.
    ///
    /// # Errors
    /// The operating system cannot create more threads.
    pub fn start(options: CheckOptions) -> std::io::Result<Self> {
        let gap = options
            .rate
            .map(|rate| Duration::from_secs_f64((options.clients * options.batch) as f64 / rate));
        let shared = Arc::new(Shared {
            run: format!("{:x}", fastrand::u32(..)),
            targets: options.targets.clone(),
            clock: Clock::start(),
            stopped: AtomicBool::new(false),
            batch: options.batch,
            gap,
            timeout: options.timeout,
            crews: (0..options.clients.div_ceil(CREW)).map(|_| Crew::default()).collect(),
            done: AtomicU64::new(0),
        });
        let mut check = Self { options, shared, clients: Vec::new(), churners: Vec::new() };
        for number in 0..check.options.clients {
            let worker = Worker::new(Arc::clone(&check.shared), number, check.options.seed);
            let name = format!("client-{number}");
            check.clients.push(thread::Builder::new().name(name).spawn(move || worker.run())?);
        }
        for number in 0..check.options.clients.div_ceil(CREW) {
            let rng = fastrand::Rng::with_seed(check.options.seed ^ !(number as u64));
            let (shared, name) = (Arc::clone(&check.shared), format!("churn-{number}"));
            let churner = thread::Builder::new().name(name);
            check.churners.push(churner.spawn(move || churn::run(&shared, rng))?);
        }
        Ok(check)
    }

    /// The number of replies so far.
    #[must_use]
    pub fn done(&self) -> u64 {
        self.shared.done.load(Relaxed)
    }

    /// Stops the clients. Returns the recorded history.
    #[must_use]
    pub fn stop(&mut self) -> History {
        self.shared.stopped.store(true, Relaxed);
        let mut history = History::default();
        for client in self.clients.drain(..) {
            // Clients do not panic. If one did, its operations would be missing, and the check
            // would report it.
            history.add(client.join().unwrap_or_default());
        }
        for churner in self.churners.drain(..) {
            drop(churner.join());
        }
        history
    }

    /// Reads all keys once more, and checks the history.
    ///
    /// # Errors
    /// Some keys cannot be read.
    pub fn judge(&self, mut history: History) -> Result<Report, Unreadable> {
        if self.options.ignore_reads {
            history.operations.retain(|one| !matches!(one.what, What::Read(_)));
        }
        audit::audit(&self.shared, &mut history, self.options.patience)?;
        Ok(Report::new(&history, rules::judge(&history), &self.shared.run))
    }
}

impl Drop for Check {
    fn drop(&mut self) {
        self.shared.stopped.store(true, Relaxed);
    }
}
