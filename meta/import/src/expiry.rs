//! Which keys may expire soon.

use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::Duration;

pub(crate) use codis_replication::expiry::{Subject, Time};
pub(crate) use codis_service::clock::unix_ms as now_ms;

/// A key counts as expiring this long before its time. Half of it is for the way to the target, and
/// half for the difference between the clocks.
pub(crate) const SOON: Duration = Duration::from_secs(60);
/// The number of entries of [`Expiring`].
const ENTRIES: usize = 1 << 20;

pub(crate) fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// The earliest time at which each key has ever been set to expire, in a fixed amount of memory.
/// Keys share entries, so it may report a key that does not expire, but never the reverse.
#[derive(Debug, Default)]
pub(crate) struct Expiring {
    /// Seconds since 1970, subtracted from the largest number.
    entries: OnceLock<Box<[AtomicU32]>>,
    is_unknown: AtomicBool,
}

fn entry(subject: Subject, key: &[u8]) -> usize {
    hash((subject, key)) as usize % ENTRIES
}

fn inverted(ms: u64) -> u32 {
    u32::MAX - u32::try_from(ms / 1000).unwrap_or(u32::MAX)
}

impl Expiring {
    pub(crate) fn note(&self, subject: Subject, key: &[u8], at_ms: u64) {
        self.raise(entry(subject, key), inverted(at_ms));
    }

    fn raise(&self, entry: usize, to: u32) {
        let entries = self.entries.get_or_init(|| (0..ENTRIES).map(|_| 0.into()).collect());
        entries[entry].fetch_max(to, Relaxed);
    }

    /// A key gets the times of another one.
    pub(crate) fn inherit(&self, key: &[u8], from: &[u8]) {
        let Some(entries) = self.entries.get() else { return };
        for subject in [Subject::Key, Subject::Fields] {
            self.raise(entry(subject, key), entries[entry(subject, from)].load(Relaxed));
        }
    }

    /// An earlier import has written the keys, so any of them may expire.
    pub(crate) fn forget(&self) {
        self.is_unknown.store(true, Relaxed);
    }

    /// Whether the key, or a field of it, may expire [`SOON`] or has expired.
    pub(crate) fn is_soon(&self, subject: Subject, key: &[u8]) -> bool {
        let soon = || inverted(now_ms() + SOON.as_millis() as u64);
        self.is_unknown.load(Relaxed)
            || self
                .entries
                .get()
                .is_some_and(|all| all[entry(subject, key)].load(Relaxed) >= soon())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_expires_soon_by_its_earliest_time_and_under_a_new_name() {
        let expiring = Expiring::default();
        let is_soon = |key: &str| expiring.is_soon(Subject::Key, key.as_bytes());
        expiring.note(Subject::Key, b"a", now_ms() + 3_600_000);
        assert!(!is_soon("a"));
        expiring.note(Subject::Key, b"a", now_ms() + 1000);
        expiring.note(Subject::Key, b"a", u64::MAX);
        assert!(is_soon("a") && !is_soon("b") && !expiring.is_soon(Subject::Fields, b"a"));
        expiring.inherit(b"b", b"a");
        assert!(is_soon("b") && !is_soon("c"));
        expiring.forget();
        assert!(is_soon("c"));
    }
}
