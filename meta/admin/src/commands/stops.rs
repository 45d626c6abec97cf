//! The signals that stop a long command: SIGINT (Ctrl-C) and SIGTERM.

use crate::Failure;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Once this exists, the signals no longer end the process by themselves.
pub(super) struct Stops([Signal; 2]);

impl Stops {
    pub(super) fn new() -> Result<Self, Failure> {
        let listen = |kind| {
            signal(kind).map_err(|error| Failure::Said(format!("cannot handle signals: {error}")))
        };
        Ok(Self([listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?]))
    }

    pub(super) async fn next(&mut self) {
        let [interrupt, terminate] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    }

    /// Runs work that writes no key. A signal drops it, which ends its processes and removes its
    /// temporary files.
    pub(super) async fn interrupt<T>(
        &mut self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        tokio::select! {
            done = work => done,
            () = self.next() => Err(Failure::Said("stopped before any key was written".to_owned())),
        }
    }
}
