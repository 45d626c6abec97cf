//! A client whose keys expire soon, unless it renews them. A standby that expired keys by its own
//! clock while it lags would lose the renewed ones.

use crate::clients::Session;
use crate::transfers::unix_ms;
use codis_testbed::Value;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{JoinHandle, sleep};
use std::time::Duration;

/// How long a key lives without its renewal.
pub(super) const LIFE: Duration = Duration::from_millis(300);
const RENEWED_AFTER: Duration = Duration::from_millis(50);

pub(super) struct Lease {
    pub(super) key: String,
    set_ms: u64,
    /// When its renewal was sent, and when that was confirmed.
    renewed_ms: Option<(u64, Option<u64>)>,
}

impl Lease {
    /// Checks whether the key must exist in the data of a moment, after its first life.
    pub(super) fn check(
        &self,
        exists: bool,
        at_ms: u64,
        losses: &[(u64, u64)],
    ) -> Result<(), String> {
        let confirmed = self.renewed_ms.and_then(|(_, confirmed)| confirmed);
        let may_be_lost =
            |at: u64| losses.iter().any(|(from, until)| at >= *from && self.set_ms <= *until);
        let must = confirmed.is_some_and(|it| it < at_ms && !may_be_lost(it));
        let may = self.renewed_ms.is_some_and(|(sent, _)| sent <= at_ms);
        match exists {
            true if !may => Err(format!("{} has not expired", self.key)),
            false if must => Err(format!("{} has expired, although it was renewed", self.key)),
            _ => Ok(()),
        }
    }
}

pub(super) struct Leases {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Vec<Lease>>,
}

impl Leases {
    pub(super) fn start(proxy: &str) -> Self {
        let (stop, mut session) = (Arc::new(AtomicBool::new(false)), Session::to(proxy));
        let (stops, life) = (Arc::clone(&stop), LIFE.as_millis().to_string());
        let lease = move |number: u64| {
            let (key, set_ms) = (format!("lease:{number}"), unix_ms());
            let is_set = session.call(&["SET", &key, "1", "PX", &life]).is_ok();
            sleep(RENEWED_AFTER);
            let renewed_ms = (is_set && number.is_multiple_of(2)).then(|| {
                let (sent, reply) = (unix_ms(), session.call(&["EXPIRE", &key, "3600"]));
                (sent, (reply == Ok(Value::Integer(1))).then(unix_ms))
            });
            Lease { key, set_ms, renewed_ms }
        };
        let thread = std::thread::spawn(move || {
            (0..).take_while(|_| !stops.load(Relaxed)).map(lease).collect()
        });
        Self { stop, thread }
    }

    pub(super) fn stop(self) -> Vec<Lease> {
        self.stop.store(true, Relaxed);
        self.thread.join().expect("it does not panic")
    }
}
