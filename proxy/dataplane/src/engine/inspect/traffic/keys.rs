//! The keys that occur most often in the samples.

use super::writers::{Writer, Writers};
use super::{Key, LIST_MAX, per_s};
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
const SAMPLES_MIN: u64 = 5;

/// See [`HotKeys::often_read`].
const WRITES_ONE_IN: u64 = 8;

/// Counts keys with the Space-Saving algorithm: a new key replaces the least frequent one, and
/// inherits its count. So a frequent key is never missed, and the error of its count is at most
/// `inherited`.
#[derive(Debug, Default)]
pub(super) struct HotKeys {
    counts: HashMap<Key, Count, ahash::RandomState>,
    halved_us: u64,
}

#[derive(Debug)]
struct Count {
    /// The requests that its samples stand for, and the variance of that estimate.
    requests: u64,
    variance: u64,
    /// The count of the key that it has replaced.
    inherited: u64,
    samples: u64,
    /// How many of the samples were writes.
    writes: u64,
    /// The length of the rounds in which it was counted, in microseconds, and its requests in them.
    /// They are halved together with the counts.
    elapsed_us: u64,
    in_rounds: u64,
    server: Address,
    writers: Writers,
}

impl Count {
    /// Its average since it was first counted, so a key that has just become hot is seen at once. 0
    /// unless it is certainly frequent.
    fn rate(&self) -> u64 {
        if self.samples >= SAMPLES_MIN { per_s(self.in_rounds, self.elapsed_us) } else { 0 }
    }

    /// The clients that write it most, if it is written often.
    fn writers(&self) -> Vec<KeyWriter> {
        if self.writes < SAMPLES_MIN {
            return Vec::new();
        }
        self.writers.most(|writes| self.rate().saturating_mul(writes) / self.requests.max(1))
    }
}

impl HotKeys {
    /// Counts a sample that stands for this many requests.
    pub(super) fn count(&mut self, key: &Key, server: &Address, is_write: bool, requests: u64) {
        if !self.counts.contains_key(key) {
            self.admit(key, server);
        }
        let Some(count) = self.counts.get_mut(key) else { return };
        count.requests += requests;
        count.variance = count.variance.saturating_add(requests.saturating_mul(requests - 1));
        count.samples += 1;
        count.writes += u64::from(is_write);
        if count.server != *server {
            count.server = Address::clone(server);
        }
    }

    fn admit(&mut self, key: &Key, server: &Address) {
        let mut inherited = 0;
        let totals = self.counts.iter().map(|(key, count)| (count.requests + count.inherited, key));
        if self.counts.len() >= KEYS_MAX
            && let Some((total, least)) = totals.min_by_key(|(total, _)| *total)
        {
            inherited = total;
            let least = least.clone();
            self.counts.remove(&least);
        }
        let count = Count {
            requests: 0,
            variance: 0,
            inherited,
            samples: 0,
            writes: 0,
            elapsed_us: 0,
            in_rounds: 0,
            server: Address::clone(server),
            writers: Writers::default(),
        };
        self.counts.insert(key.clone(), count);
    }

    /// Counts the client of a sampled write.
    pub(super) fn count_writer(&mut self, key: &Key, writer: Writer, requests: u64) {
        if let Some(count) = self.counts.get_mut(key) {
            count.writers.count(writer, requests);
        }
    }

    /// Ends a round of this length. Halves the counts, if that is due.
    pub(super) fn age(&mut self, now_us: u64, elapsed_us: u64) {
        for count in self.counts.values_mut() {
            count.elapsed_us += elapsed_us;
            count.in_rounds = count.requests;
        }
        // After a pause, more than one half-life may have passed.
        let times = ((now_us - self.halved_us) / HALF_LIFE_US).min(31) as u32;
        if times == 0 {
            return;
        }
        self.halved_us = now_us;
        self.counts.retain(|_, count| {
            count.requests >>= times;
            count.variance >>= 2 * times;
            count.inherited >>= times;
            count.samples >>= times;
            count.writes >>= times;
            count.elapsed_us >>= times;
            count.in_rounds >>= times;
            count.writers.halve(times);
            count.samples > 0
        });
    }

    /// A key's requests per second; 0 unless it is certainly frequent.
    pub(super) fn rate(&self, key: &Key) -> u64 {
        self.counts.get(key).map_or(0, Count::rate)
    }

    /// The keys with at least this many requests per second, the most frequent first.
    fn frequent(&self, per_s_min: u64) -> Vec<(&Key, &Count)> {
        let mut found = Vec::from_iter(self.counts.iter().filter(|it| it.1.rate() >= per_s_min));
        found.sort_unstable_by_key(|(key, count)| (Reverse(count.rate()), &*key.name));
        found
    }

    /// The most frequent keys, as shown to operators.
    pub(super) fn most(&self) -> Vec<HotKey> {
        let one = |(key, count): (&Key, &Count)| HotKey {
            database: key.database.into(),
            key: key.shown(),
            ops_per_s: count.rate(),
            ops_per_s_error: Some(per_s(2 * count.variance.isqrt(), count.elapsed_us)),
            server: count.server.to_string(),
            cached: false,
            writers: count.writers(),
        };
        self.frequent(1).into_iter().take(LIST_MAX).map(one).collect()
    }

    /// Forgets a key.
    pub(super) fn forget(&mut self, key: &Key) {
        self.counts.remove(key);
    }

    /// The keys with at least this many requests per second, of which at most
    /// one in [`WRITES_ONE_IN`] is a write.
    pub(super) fn often_read(&self, per_s_min: u64) -> Vec<Key> {
        let found = self.frequent(per_s_min).into_iter();
        let read = found.filter(|(_, count)| count.writes <= count.samples / WRITES_ONE_IN);
        read.map(|(key, _)| key.clone()).collect()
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
            keys.count(&key(&name), &server, false, 5);
        }
        keys.age(1, 1_000_000);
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
            keys.count(&key("read"), &server, sample % 8 == 0, 1);
            keys.count(&key("written"), &server, sample % 7 == 0, 1);
            keys.count(&key(&format!("rare:{}", sample % 100)), &server, false, 1);
        }
        keys.age(1, 1_000_000);
        assert_eq!(keys.often_read(500), [key("read")]);
        keys.forget(&key("read"));
        assert_eq!(keys.most()[0].key, b"written");
    }

    #[test]
    fn the_clients_of_a_key_are_named_if_it_is_written_often() {
        let (mut keys, server) = (HotKeys::default(), Address::from("a:1"));
        for sample in 0..400 {
            for (name, is_write) in [("written", sample % 4 > 0), ("read", sample % 100 == 0)] {
                keys.count(&key(name), &server, is_write, 10);
                if is_write {
                    let client = if sample % 4 == 1 { "few" } else { "many" };
                    keys.count_writer(&key(name), Writer::new(None, client), 10);
                }
            }
        }
        keys.age(1, 1_000_000);
        let writers = |keys: &HotKeys, name: &str| {
            let most = keys.most();
            let hot = most.iter().find(|hot| hot.key == name.as_bytes()).expect("it is hot");
            let one = |writer: &KeyWriter| (writer.name.clone(), writer.ops_per_s);
            hot.writers.iter().map(one).collect::<Vec<_>>()
        };
        let expected = [("many".to_owned(), 2_000), ("few".to_owned(), 1_000)];
        assert_eq!(writers(&keys, "written"), expected);
        assert!(writers(&keys, "read").is_empty());
        keys.age(HALF_LIFE_US, 0);
        assert_eq!(writers(&keys, "written"), expected, "the rates stay when counts are halved");
    }

    #[test]
    fn a_key_that_has_just_become_hot_is_shown_with_its_present_rate() {
        let (mut keys, server) = (HotKeys::default(), Address::from("a:1"));
        for second in 1..=20 {
            for sample in 0..100 {
                let name = if second == 20 && sample < 80 { "new" } else { "old" };
                keys.count(&key(name), &server, false, 10);
            }
            keys.age(second * 1_000_000, 1_000_000);
        }
        let rates: Vec<u64> = keys.most().iter().map(|hot| hot.ops_per_s).collect();
        assert_eq!(rates, [960, 800]);
    }

    #[test]
    fn a_key_that_is_no_longer_used_disappears() {
        let (mut keys, server) = (HotKeys::default(), Address::from("a:1"));
        (0..40).for_each(|_| keys.count(&key("once"), &server, false, 25));
        keys.age(1, 1_000_000);
        assert_eq!(keys.most()[0].ops_per_s, 1000);
        // Others are asked for from now on.
        let mut most = Vec::new();
        for second in 2..=120 {
            (0..4).for_each(|_| keys.count(&key("now"), &server, false, 250));
            keys.age(second * 1_000_000, 1_000_000);
            most = keys.most();
        }
        assert_eq!((most.len(), &most[0].key[..]), (1, &b"now"[..]));
        assert!((900..=1000).contains(&most[0].ops_per_s), "{}", most[0].ops_per_s);
        keys.age(1000 * HALF_LIFE_US, 1000 * HALF_LIFE_US);
        assert!(keys.counts.is_empty());
    }
}
