//! The common start of all threads.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

/// The times at which the phases of a run start.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Phases {
    /// When the first request is due.
    pub(crate) start: Instant,
    /// When the warm-up ends.
    pub(crate) measured: Instant,
    /// When no more requests are sent.
    pub(crate) end: Instant,
}

/// Makes the threads wait for each other before the load starts.
#[derive(Debug, Default)]
pub struct Start(OnceLock<Phases>);

impl Start {
    /// Lets all threads start.
    pub(crate) fn begin(&self, warmup: Duration, duration: Duration) -> Phases {
        let start = Instant::now();
        let measured = start + warmup;
        self.set(Phases { start, measured, end: measured + duration })
    }

    /// Releases threads that are still waiting, so that they end at once.
    pub(crate) fn give_up(&self) {
        let now = Instant::now();
        self.set(Phases { start: now, measured: now, end: now });
    }

    fn set(&self, phases: Phases) -> Phases {
        *self.0.get_or_init(|| phases)
    }

    /// Waits until the load starts.
    pub(crate) fn wait(&self) -> Phases {
        *self.0.wait()
    }
}
