//! The keys that occur most often in the samples.

use super::writers::{Writer, Writers};
use super::{Key, LIST_MAX};
use crate::topology::Address;
use codis_proto::link::v1::{HotKey, KeyWriter};
use std::cmp::Reverse;
use std::collections::HashMap;

/// How many keys are counted.
const KEYS_MAX: usize = 256;

/// All counts are halved at this interval, so that recent traffic counts more.
const HALF_LIFE_US: u64 = 30_000_000;

/// Keys with fewer samples than this are not reported: they may be there by chance. A key with
/// fewer sampled writes is reported without the clients that write it.
const SAMPLES_MIN: u32 = 5;

/// See [`HotKeys::often_read`].
const WRITES_ONE_IN: u32 = 8;

/// Counts keys with the Space-Saving algorithm: a new key replaces the least frequent one, and
/// inherits its count. So a frequent key is never missed, and the error of its count is at most
/// `inherited`.
#[derive(Debug, Default)]
pub(super) struct HotKeys {
    counts: HashMap<Key, Count, ahash::RandomState>,
    samples: u32,
    /// All requests with keys. They are halved together with the counts.
    calls: u64,
    halved_us: u64,
}

#[derive(Debug)]
struct Count {
    samples: u32,
    /// How many of them were writes.
    writes: u32,
    /// The part of `samples` that was inherited from the replaced key.
    inherited: u32,
    /// The length of the rounds in which it was counted, in microseconds, and its certain samples
    /// in them. They are halved together with the counts.
    elapsed_us: u64,
    in_rounds: u32,
    server: Address,
    writers: Writers,
}

impl Count {
    /// The samples that were certainly of this key.
    fn certain(&self) -> u32 {
        self.samples - self.inherited
    }
}

impl HotKeys {
    /// Counts a sample.
    pub(super) fn count(&mut self, key: &Key, server: &Address, is_write: bool) {
        self.samples += 1;
        let writes = u32::from(is_write);
        if let Some(count) = self.counts.get_mut(key) {
            count.samples += 1;
            count.writes += writes;
            if count.server != *server {
                count.server = Address::clone(server);
            }
            return;
        }
        let mut inherited = 0;
        if self.counts.len() >= KEYS_MAX
            && let Some((least, count)) = self.counts.iter().min_by_key(|(_, count)| count.samples)
        {
            inherited = count.samples;
            let least = least.clone();
            self.counts.remove(&least);
        }
        let server = Address::clone(server);
        let writers = Writers::default();
        let count = Count {
            samples: inherited + 1,
            writes,
            inherited,
            elapsed_us: 0,
            in_rounds: 0,
            server,
            writers,
        };
        self.counts.insert(key.clone(), count);
    }

    /// Counts the client of a sampled write.
    pub(super) fn count_writer(&mut self, key: &Key, writer: Writer) {
        if let Some(count) = self.counts.get_mut(key) {
            count.writers.count(writer);
        }
    }

    /// Notes how many requests with keys came in the last `elapsed_us`. Halves the counts, if that
    /// is due.
    pub(super) fn age(&mut self, now_us: u64, calls: u64, elapsed_us: u64) {
        self.calls += calls;
        for count in self.counts.values_mut() {
            count.elapsed_us += elapsed_us;
            count.in_rounds = count.certain();
        }
        // After a pause, more than one half-life may have passed.
        let times = ((now_us - self.halved_us) / HALF_LIFE_US).min(31) as u32;
        if times == 0 {
            return;
        }
        self.halved_us = now_us;
        self.samples >>= times;
        self.calls >>= times;
        self.counts.retain(|_, count| {
            count.samples >>= times;
            count.writes >>= times;
            count.inherited >>= times;
            count.elapsed_us >>= times;
            count.in_rounds >>= times;
            count.writers.halve(times);
            count.samples > 0
        });
    }

    /// The keys that are certainly frequent, with their share of `calls_per_s`, the most frequent
    /// first.
    fn frequent(&self, calls_per_s: u64) -> Vec<(&Key, &Count, u64)> {
        let mut frequent: Vec<(&Key, &Count)> =
            self.counts.iter().filter(|(_, count)| count.certain() >= SAMPLES_MIN).collect();
        frequent.sort_unstable_by_key(|(key, count)| (Reverse(count.certain()), &*key.name));
        let per_s = |count: &Count| self.share(count.certain(), calls_per_s);
        frequent.into_iter().map(|(key, count)| (key, count, per_s(count))).collect()
    }

    /// A key's share of `calls_per_s`; 0 unless it is certainly frequent.
    pub(super) fn rate(&self, key: &Key, calls_per_s: u64) -> u64 {
        let samples = self.counts.get(key).map(Count::certain);
        self.share(samples.filter(|samples| *samples >= SAMPLES_MIN).unwrap_or(0), calls_per_s)
    }

    /// The part of `calls_per_s` that this many samples stand for.
    fn share(&self, samples: u32, calls_per_s: u64) -> u64 {
        calls_per_s * u64::from(samples) / u64::from(self.samples.max(1))
    }

    /// The clients that write a key most, if it is written often.
    fn writers(&self, count: &Count, calls_per_s: u64) -> Vec<KeyWriter> {
        if count.writes < SAMPLES_MIN {
            return Vec::new();
        }
        count.writers.most(|samples| self.share(samples, calls_per_s))
    }

    /// The most frequent keys, as shown to operators. Each has its average rate since it was first
    /// counted, so a key that has just become hot is seen at once. The present rate of all keys
    /// says nothing about a key that is no longer used.
    pub(super) fn most(&self) -> Vec<HotKey> {
        let one = |(key, count, _): (&Key, &Count, u64)| {
            let calls_per_s = self.calls * 1_000_000 / count.elapsed_us;
            HotKey {
                database: key.database.into(),
                key: key.shown(),
                ops_per_s: self.share(count.in_rounds, calls_per_s),
                server: count.server.to_string(),
                cached: false,
                writers: self.writers(count, calls_per_s),
            }
        };
        let counted = self.frequent(0).into_iter().filter(|(_, count, _)| count.elapsed_us > 0);
        let mut used: Vec<HotKey> = counted.map(one).filter(|hot| hot.ops_per_s > 0).collect();
        used.sort_by_key(|hot| Reverse(hot.ops_per_s));
        used.truncate(LIST_MAX);
        used
    }

    /// Forgets a key.
    pub(super) fn forget(&mut self, key: &Key) {
        self.counts.remove(key);
    }

    /// The keys with at least this many requests per second, of which at most
    /// one in [`WRITES_ONE_IN`] is a write.
    pub(super) fn often_read(&self, per_s_min: u64, calls_per_s: u64) -> Vec<Key> {
        let is_often_read = |(_, count, per_s): &(&Key, &Count, u64)| {
            *per_s >= per_s_min && count.writes <= count.samples / WRITES_ONE_IN
        };
        let found = self.frequent(calls_per_s).into_iter().filter(is_often_read);
        found.map(|(key, ..)| key.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str) -> Key {
        Key { database: 0, name: name.as_bytes().into() }
    }

    #[test]
    fn frequent_keys_are_found_among_more_keys_than_are_counted() {
        let (mut keys, server) = (HotKeys::default(), Address::from("a:1"));
        let mut random = fastrand::Rng::with_seed(1);
        for sample in 0..20_000 {
            let name = match random.u32(..100) {
                0..10 => "first".to_owned(),
                10..15 => "second".to_owned(),
                _ => format!("other:{sample}"),
            };
            keys.count(&key(&name), &server, false);
        }
        keys.age(1, 100_000, 1_000_000);
        let most = keys.most();
        let names: Vec<_> = most.iter().map(|hot| String::from_utf8_lossy(&hot.key)).collect();
        assert_eq!(names, ["first", "second"], "keys that were seen once are not hot");
        assert!((9_000..11_000).contains(&most[0].ops_per_s), "{}", most[0].ops_per_s);
        assert!((4_000..6_000).contains(&most[1].ops_per_s), "{}", most[1].ops_per_s);
        assert_eq!(keys.counts.len(), KEYS_MAX);
    }

    #[test]
    fn keys_that_are_often_read_and_seldom_written_are_found() {
        let (mut keys, server) = (HotKeys::default(), Address::from("a:1"));
        for sample in 0..800 {
            keys.count(&key("read"), &server, sample % 8 == 0);
            keys.count(&key("written"), &server, sample % 7 == 0);
            keys.count(&key(&format!("rare:{}", sample % 100)), &server, false);
        }
        assert_eq!(keys.often_read(500, 2_400), [key("read")]);
        keys.forget(&key("read"));
        keys.age(1, 2_400, 1_000_000);
        assert_eq!(keys.most()[0].key, b"written");
    }

    #[test]
    fn the_clients_of_a_key_are_named_if_it_is_written_often() {
        let (mut keys, server) = (HotKeys::default(), Address::from("a:1"));
        for sample in 0..400 {
            for (name, is_write) in [("written", sample % 4 > 0), ("read", sample % 100 == 0)] {
                keys.count(&key(name), &server, is_write);
                if is_write {
                    let client = if sample % 4 == 1 { "few" } else { "many" };
                    keys.count_writer(&key(name), Writer::new(None, client));
                }
            }
        }
        keys.age(1, 8_000, 1_000_000);
        let writers = |keys: &HotKeys, name: &str| {
            let most = keys.most();
            let hot = most.iter().find(|hot| hot.key == name.as_bytes()).expect("it is hot");
            let one = |writer: &KeyWriter| (writer.name.clone(), writer.ops_per_s);
            hot.writers.iter().map(one).collect::<Vec<_>>()
        };
        let expected = [("many".to_owned(), 2_000), ("few".to_owned(), 1_000)];
        assert_eq!(writers(&keys, "written"), expected);
        assert!(writers(&keys, "read").is_empty());
        keys.age(HALF_LIFE_US, 0, 0);
        assert_eq!(writers(&keys, "written"), expected, "the rates stay when counts are halved");
    }

    #[test]
    fn a_key_that_has_just_become_hot_is_shown_with_its_present_rate() {
        let (mut keys, server) = (HotKeys::default(), Address::from("a:1"));
        for second in 1..=20 {
            for sample in 0..100 {
                let name = if second == 20 && sample < 80 { "new" } else { "old" };
                keys.count(&key(name), &server, false);
            }
            keys.age(second * 1_000_000, 1000, 1_000_000);
        }
        let rates: Vec<u64> = keys.most().iter().map(|hot| hot.ops_per_s).collect();
        assert_eq!(rates, [960, 800]);
    }

    #[test]
    fn a_key_that_is_no_longer_used_disappears() {
        let (mut keys, server) = (HotKeys::default(), Address::from("a:1"));
        (0..40).for_each(|_| keys.count(&key("once"), &server, false));
        keys.age(1, 1000, 1_000_000);
        assert_eq!(keys.most()[0].ops_per_s, 1000);
        // Others are asked for from now on.
        let mut most = Vec::new();
        for second in 2..=120 {
            (0..4).for_each(|_| keys.count(&key("now"), &server, false));
            keys.age(second * 1_000_000, 1000, 1_000_000);
            most = keys.most();
        }
        assert_eq!((most.len(), &most[0].key[..]), (1, &b"now"[..]));
        assert!((900..=1000).contains(&most[0].ops_per_s), "{}", most[0].ops_per_s);
        keys.age(1000 * HALF_LIFE_US, 0, 1000 * HALF_LIFE_US);
        assert!(keys.counts.is_empty());
    }
}
