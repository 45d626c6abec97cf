//! Spares the servers snapshots that the store of the schedule would not take.

use crate::{BackupError, Result, Store, moment};
use codis_service::backoff::Backoff;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

const PAUSE_MAX: Duration = Duration::from_secs(1800);
const PAUSES: Backoff = Backoff::new(Duration::from_secs(60), PAUSE_MAX);

/// A disk has more room if it has gained an eighth, and this much.
const GAIN_BYTES_MIN: u64 = 1 << 20;

/// The last time that the store has failed to take a snapshot, or the writes after one.
#[derive(Default)]
pub(super) struct Setback(Mutex<Option<Failed>>);

#[derive(Clone)]
struct Failed {
    error: BackupError,
    until: Instant,
    pauses: Backoff,
    free_bytes: Option<u64>,
}

impl Setback {
    /// Notes a failure. The files of the attempt must be gone.
    pub(super) async fn note(&self, store: &Store, cause: &BackupError) {
        let free_bytes = store.free_bytes().await;
        let mut last = self.0.lock();
        let now = Instant::now();
        // Several groups fail for one cause.
        if let Some(last) = last.as_mut().filter(|last| now < last.until) {
            last.free_bytes = free_bytes;
            return;
        }
        let recent = last.as_ref().filter(|last| now < last.until + PAUSE_MAX);
        let mut pauses = recent.map_or(PAUSES, |last| last.pauses);
        let pause = pauses.failed();
        let until_ms = moment::next_second(moment::now() + pause.as_millis() as u64);
        let error = BackupError::Resting { cause: Box::new(cause.clone()), until_ms };
        *last = Some(Failed { error, until: now + pause, pauses, free_bytes });
    }

    pub(super) fn clear(&self) {
        *self.0.lock() = None;
    }

    /// Fails while another snapshot would probably fail too.
    pub(super) async fn check(&self, store: &Store) -> Result<()> {
        let last = self.0.lock().clone().filter(|last| Instant::now() < last.until);
        let Some(last) = last else { return Ok(()) };
        match last.free_bytes.zip(store.free_bytes().await) {
            Some((before, now)) if now > before + before / 8 + GAIN_BYTES_MIN => Ok(()),
            _ => Err(last.error),
        }
    }
}
