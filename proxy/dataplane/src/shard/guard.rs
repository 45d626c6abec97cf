//! Guards the engine of a shard: a panic costs the request that caused it, not the process.
//!
//! Each socket event, each message and each effect is run as a separate piece of work. If one
//! panics, the engine drops the state that may be inconsistent and goes on ([`Engine::recover`]).
//!
//! The engine restarts, which closes the shard's sessions, if it cannot be repaired, or if it
//! panics twice in a short time and no client is to blame. If restarts do not help, the process
//! ends and logs the reason: only another configuration or version will help then.

use crate::engine::Engine;
use crate::ids::SessionId;
use std::ops::Deref;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Panics within this time are assumed to have one cause, in microseconds.
const SOON_US: u64 = 10_000_000;

/// How often the engine may restart within that time.
const RESTARTS_MAX: usize = 3;

/// The result of a panic, for the driver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The engine goes on. It may have new effects.
    Contained,
    /// The engine has restarted. All sockets are without an owner.
    Restarted,
    /// The shard cannot continue.
    Hopeless,
}

/// See the module's documentation. Read-only calls go to the engine directly.
#[derive(Debug)]
pub struct Guarded {
    engine: Engine,
    shard: usize,
    now_us: u64,
    /// The worst fault since the driver last asked.
    fault: Option<Fault>,
    /// When it last panicked without a client to blame.
    failed_us: Option<u64>,
    /// When it restarted, the newest last.
    restarted_us: Vec<u64>,
}

impl Deref for Guarded {
    type Target = Engine;

    fn deref(&self) -> &Engine {
        &self.engine
    }
}

impl Guarded {
    /// Guards this engine.
    #[must_use]
    pub fn new(engine: Engine, shard: usize) -> Self {
        let restarted_us = Vec::new();
        Self { engine, shard, now_us: 0, fault: None, failed_us: None, restarted_us }
    }

    /// See [`Engine::set_now`].
    pub fn set_now(&mut self, now_us: u64) {
        self.now_us = now_us;
        self.engine.set_now(now_us);
    }

    /// Passes on the time of the system clock; see [`Engine::set_unix`].
    pub fn set_unix(&mut self, unix_us: u64) {
        self.engine.set_unix(unix_us);
    }

    /// The worst fault since the last call, if there was one.
    pub fn take_fault(&mut self) -> Option<Fault> {
        self.fault.take()
    }

    /// Runs a piece of work in the engine. `client` is the session that the work is for, if any.
    /// Returns `None` if it panicked.
    #[inline]
    pub fn run<T>(
        &mut self,
        client: Option<SessionId>,
        work: impl FnOnce(&mut Engine) -> T,
    ) -> Option<T> {
        let engine = &mut self.engine;
        // `recover` deals with state that is left inconsistent.
        match catch_unwind(AssertUnwindSafe(|| work(engine))) {
            Ok(done) => Some(done),
            Err(_) => {
                self.contain(client);
                None
            }
        }
    }

    /// Tells the engine something that it must not miss, and tries once more if it panics. Such an
    /// event does not repeat by itself, and hearing it twice is harmless.
    #[inline]
    pub fn insist<T>(&mut self, mut work: impl FnMut(&mut Engine) -> T) -> Option<T> {
        self.run(None, &mut work).or_else(|| self.run(None, &mut work))
    }

    #[cold]
    #[inline(never)]
    fn contain(&mut self, client: Option<SessionId>) {
        if self.fault == Some(Fault::Hopeless) {
            return;
        }
        let engine = &mut self.engine;
        let why = match catch_unwind(AssertUnwindSafe(|| engine.recover(client))) {
            // A client that has found a way to cause panics must not be able to end all sessions.
            Ok(Ok(blamed)) if blamed || !self.fails_again() => {
                tracing::error!(
                    shard = self.shard,
                    "a panic in the proxy was contained: requests in flight on this shard got \
                     error replies; please report this bug, with the panic logged above"
                );
                self.fault = self.fault.or(Some(Fault::Contained));
                return;
            }
            Ok(Ok(_)) => "it panicked twice in a short time".to_owned(),
            Ok(Err(rule)) => rule,
            Err(_) => "its state could not be repaired".to_owned(),
        };
        self.restart(&why);
    }

    /// Records a panic that no client is to blame for. Returns whether there was another a short
    /// time ago.
    fn fails_again(&mut self) -> bool {
        let before = self.failed_us.replace(self.now_us);
        before.is_some_and(|before| self.now_us - before < SOON_US)
    }

    fn restart(&mut self, why: &str) {
        let now_us = self.now_us;
        self.restarted_us.retain(|before| now_us - before < SOON_US);
        self.restarted_us.push(now_us);
        let engine = &mut self.engine;
        let restarted = catch_unwind(AssertUnwindSafe(|| engine.restart())).is_ok();
        if !restarted || self.restarted_us.len() > RESTARTS_MAX {
            self.fault = Some(Fault::Hopeless);
            return;
        }
        tracing::error!(
            shard = self.shard,
            why,
            "a panic in the proxy has closed all client connections of this shard, which serves \
             again; please report this bug, with the panic logged above"
        );
        self.fault = Some(Fault::Restarted);
    }
}
