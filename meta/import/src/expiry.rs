//! Times to live: where commands have them, and which keys may expire soon.

use crate::wire::{is, is_any, number};
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::Duration;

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

/// What expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Subject {
    Key,
    Fields,
}

/// The time that a command sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Time {
    pub(crate) subject: Subject,
    /// The position of the argument.
    pub(crate) at: usize,
    /// Its value in milliseconds.
    pub(crate) ms: u64,
    /// It counts from the arrival of the command. Servers before Redis 7.0 replicate such times.
    pub(crate) is_relative: bool,
    pub(crate) is_in_seconds: bool,
}

impl Time {
    /// The time of a command, if it has one that is not negative.
    pub(crate) fn of<'a>(args: impl Iterator<Item = &'a [u8]> + Clone) -> Option<Self> {
        /// Each option, and the commands that take the same kind of time.
        const KINDS: [(&str, &[&str], bool, bool); 4] = [
            ("PXAT", &["PEXPIREAT", "HPEXPIREAT", "SPEXPIREAT"], false, false),
            ("EXAT", &["EXPIREAT"], false, true),
            ("PX", &["PEXPIRE", "PSETEX"], true, false),
            ("EX", &["EXPIRE", "SETEX"], true, true),
        ];
        let name = args.clone().next()?;
        let options = |from: usize| args.clone().enumerate().skip(from);
        let (at, is_relative, is_in_seconds) = if is(name, "RESTORE") {
            (2, !options(4).any(|(_, word)| is(word, "ABSTTL")), false)
        } else if is_any(name, &["SET", "GETEX", "HSETEX"]) {
            let options = options(if is(name, "SET") { 3 } else { 2 });
            options.take_while(|(_, word)| !is(word, "FIELDS")).find_map(|(at, word)| {
                let kind = KINDS.iter().find(|kind| is(word, kind.0))?;
                Some((at + 1, kind.2, kind.3))
            })?
        } else {
            KINDS.iter().find(|kind| is_any(name, kind.1)).map(|kind| (2, kind.2, kind.3))?
        };
        // For RESTORE, 0 means no time.
        let time =
            number(args.clone().nth(at)?).filter(|time| *time > 0 || !is(name, "RESTORE"))?;
        let has_fields = is_any(name, &["HPEXPIREAT", "SPEXPIREAT", "HSETEX"]);
        let subject = if has_fields { Subject::Fields } else { Subject::Key };
        let ms = time.saturating_mul(if is_in_seconds { 1000 } else { 1 });
        Some(Self { subject, at, ms, is_relative, is_in_seconds })
    }

    /// In milliseconds since 1970.
    pub(crate) fn absolute_ms(self) -> u64 {
        self.ms.saturating_add(if self.is_relative { now_ms() } else { 0 })
    }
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
    fn the_time_of_a_command_is_found_in_every_notation() {
        use Subject::{Fields, Key};
        for (line, expected) in [
            ("EXPIRE k 100", Some((Key, 100_000, true))),
            ("setex k 100 v", Some((Key, 100_000, true))),
            ("SET k v NX px 100", Some((Key, 100, true))),
            ("GETEX k EX 100", Some((Key, 100_000, true))),
            ("RESTORE k 100 v REPLACE", Some((Key, 100, true))),
            ("RESTORE k 100 v ABSTTL", Some((Key, 100, false))),
            ("PEXPIREAT k 100 GT", Some((Key, 100, false))),
            ("SET k EX PXAT 100", Some((Key, 100, false))),
            ("HPEXPIREAT k 100 FIELDS 1 f", Some((Fields, 100, false))),
            ("HSETEX k FNX PXAT 100 FIELDS 1 f v", Some((Fields, 100, false))),
            ("HSETEX k FIELDS 1 PXAT 100", None),
            ("SET k EX", None),
            ("GETEX k PERSIST", None),
            ("RESTORE k 0 v", None),
        ] {
            let time = Time::of(line.split(' ').map(str::as_bytes));
            assert_eq!(time.map(|it| (it.subject, it.ms, it.is_relative)), expected, "{line}");
        }
    }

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
