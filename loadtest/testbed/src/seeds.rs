//! Runs simulations by the thousand on a few threads. Each run is determined by a seed.

use crate::sized;
use parking_lot::Mutex;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};

const THREADS: usize = 2;

/// The simulation runs of one test program.
///
/// `SEED` is the first seed, 0 by default. `SEEDS` is the number of seeds of the main test, in
/// place of `all`; other tests are scaled accordingly. `SEED` without `SEEDS` runs one seed.
#[derive(Debug, Clone, Copy)]
pub struct Seeds {
    /// How many seeds its main test runs in `make test`.
    pub few: u64,
    /// The same in `make test-full`.
    pub all: u64,
}

/// The number in an environment variable.
///
/// # Panics
/// It is set to something else.
#[must_use]
pub fn env_number(name: &str) -> Option<u64> {
    let value = std::env::var(name).ok().filter(|value| !value.is_empty())?;
    Some(value.parse().unwrap_or_else(|_| panic!("{name}={value} is not a number")))
}

/// `SEED`, or else 0.
#[must_use]
pub fn first_seed() -> u64 {
    env_number("SEED").unwrap_or(0)
}

/// Whether one seed runs alone. A simulation then prints what happens.
#[must_use]
pub fn is_single_seed() -> bool {
    env_number("SEED").is_some() && env_number("SEEDS").is_none()
}

impl Seeds {
    /// The seeds for a test whose share is `default` of `all`.
    #[must_use]
    pub fn range(&self, default: u64) -> Range<u64> {
        let first = first_seed();
        let count = match env_number("SEEDS") {
            Some(asked) => (asked * default).div_ceil(self.all),
            None if is_single_seed() => 1,
            None => (sized(self.few, self.all) * default).div_ceil(self.all),
        };
        first..first + count
    }

    /// Runs `one` for each seed. Returns the number of runs, and the sums of their counters.
    ///
    /// # Panics
    /// A run fails. The message has the lowest seed that failed, and how to run it alone.
    pub fn run<const N: usize>(
        &self,
        default: u64,
        one: impl Fn(u64) -> Result<[u64; N], String> + Sync,
    ) -> (u64, [u64; N]) {
        let Range { start: first, end } = self.range(default);
        let count = end - first;
        let next = AtomicU64::new(0);
        let sums = [const { AtomicU64::new(0) }; N];
        let failures = Mutex::new(Vec::new());
        let work = || {
            loop {
                let offset = next.fetch_add(1, Ordering::Relaxed);
                if offset >= count {
                    return;
                }
                let seed = first.wrapping_add(offset);
                match one(seed) {
                    Ok(counts) => {
                        for (sum, count) in sums.iter().zip(counts) {
                            sum.fetch_add(count, Ordering::Relaxed);
                        }
                    }
                    Err(why) => {
                        next.store(count, Ordering::Relaxed);
                        failures.lock().push((seed, why));
                    }
                }
            }
        };
        std::thread::scope(|scope| (0..THREADS).for_each(|_| drop(scope.spawn(work))));
        let failures = failures.into_inner();
        if let Some((seed, why)) = failures.into_iter().min() {
            // The test harness names a thread after its test.
            let test = std::thread::current().name().unwrap_or_default().to_owned();
            let target = sized("test", "test-full");
            panic!("seed {seed}: {why}\nrun it alone: make {target} SEED={seed} T={test}");
        }
        (count, sums.map(AtomicU64::into_inner))
    }
}

/// Calls `run`, and turns a panic into an error.
///
/// # Errors
/// Those of `run`, and the message of a panic.
pub fn caught<T>(run: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(ToString::to_string));
        Err(format!("panic: {}", text.unwrap_or_default()))
    })
}

/// Calls `work` for each item, on a few threads.
pub fn for_each<T: Copy + Sync>(items: &[T], work: impl Fn(T) + Sync) {
    let next = AtomicU64::new(0);
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                while let Some(item) = items.get(next.fetch_add(1, Ordering::Relaxed) as usize) {
                    work(*item);
                }
            });
        }
    });
}
