//! Estimates the memory that a server's keys use, by database and pattern.
//!
//! SCAN returns keys in the order of their hashes, so its first keys are a random sample. Names are
//! cheap, so many are read. A part of these keys is measured, and a larger part of each rare
//! prefix, whose keys may be large. Each measured key counts for as many as it was chosen from.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use codis_client::{Connection, Net, Request, Value};
use codis_conventions::info::{Database, Info};
use codis_problems::Reason;
use codis_state::placement::{Placement, prefix_of};
use tokio::time::Instant;

use super::link::{self, Link};
use super::trouble::Trouble;
use super::walk::{Page, Walk};
use super::weigh::{MEASURE_MAX, size_requests, sizes};

/// How many buckets one SCAN visits.
const SCAN_COUNT: usize = 1000;

/// After this time, the names that have been read stand for all.
const SCAN_MAX: Duration = Duration::from_secs(3);

/// Of the names that may be read, one in this many is measured, and at most as many again for their
/// rare prefixes.
const MEASURED_ONE_IN: u64 = 10;

/// A prefix is rare while it has at most one in this many of the names that may be read.
const RARE_ONE_IN: u64 = 2000;

/// How many prefixes are counted: so many that an id follows, and as many others. Those may be
/// names of people, and have a key each.
const PREFIXES_MAX: usize = 4096;

/// A figure from a sample.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Estimate {
    /// The figure.
    pub value: f64,
    /// Its variance.
    pub variance: f64,
}

impl std::ops::AddAssign for Estimate {
    fn add_assign(&mut self, other: Self) {
        (self.value, self.variance) = (self.value + other.value, self.variance + other.variance);
    }
}

/// The number of some keys, their bytes, and the number of those without a time to live.
pub type KeyFigures = [Estimate; 3];

/// What the keys of a server use.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct KeyUsage {
    /// By database and prefix.
    pub prefixes: BTreeMap<(u32, Vec<u8>), KeyFigures>,
    /// How many names were read.
    pub keys_read: u64,
    /// How many keys were measured.
    pub keys_measured: u64,
    /// The server's `used_memory`.
    pub used_bytes: u64,
}

/// Which keys of a server count, and how many are read.
#[derive(Clone, Copy)]
pub struct KeyChoice<'a> {
    /// The product's rules.
    pub placement: &'a Placement,
    /// For each slot, whether the server's group owns it. Other keys are copies.
    pub owned: &'a [bool],
    /// How many names are read, in all databases together.
    pub names_max: u64,
}

/// Chooses the keys that are measured.
#[derive(Debug, Default)]
struct Chooser {
    /// The part of all keys that is chosen.
    share: f64,
    /// Up to this many keys of a prefix are all chosen, while `extra_max` lasts.
    rare_max: f64,
    extra_max: f64,
    /// How many keys each prefix has had, by whether an id follows it.
    counts: [HashMap<Vec<u8>, u64>; 2],
    phase: u64,
}

impl Chooser {
    /// For how many keys this one counts, if it is chosen.
    fn weight(&mut self, key: &[u8]) -> Option<f64> {
        let (prefix, has_id) = prefix_of(key);
        let counts = &mut self.counts[usize::from(has_id)];
        if counts.len() < PREFIXES_MAX && !counts.contains_key(prefix) {
            counts.insert(prefix.to_vec(), 0);
        }
        let mut chance = self.share;
        if let Some(count) = counts.get_mut(prefix).filter(|_| self.extra_max > 0.0) {
            *count += 1;
            chance = chance.max(self.rare_max / *count as f64).min(1.0);
            self.extra_max -= chance - self.share;
        }
        // Multiples of the golden ratio are spread evenly, and the keys come in random order.
        self.phase = self.phase.wrapping_add(0x9E37_79B9_7F4A_7C15);
        (self.phase as f64 / u64::MAX as f64 <= chance).then(|| 1.0 / chance)
    }
}

/// Sends requests that change nothing to a server of any role.
pub(crate) async fn read<N: Net>(
    net: &N,
    (address, password): (&str, &str),
    requests: Vec<Request>,
) -> Result<Vec<Value>, Reason> {
    let requests = requests.into_iter().map(|request| (0, request)).collect();
    Ok(link::visit_any(net, address, password).await?.ask(requests, MEASURE_MAX).await?)
}

/// See the module documentation.
pub(crate) async fn key_usage<N: Net>(
    net: &N,
    (address, password): (&str, &str),
    choice: KeyChoice<'_>,
) -> Result<KeyUsage, Reason> {
    let link = &mut link::visit_any(net, address, password).await?;
    link.abilities = link.abilities().await?;
    let Info { keyspace, memory, .. } = link.info(&["memory", "keyspace"]).await?;
    let total = keyspace.values().map(|database| database.keys).sum::<u64>().max(1) as f64;
    let (mut usage, mut until) = (KeyUsage::default(), Instant::now());
    usage.used_bytes = memory.used_bytes.unwrap_or(0);
    for database in keyspace {
        let share = database.1.keys as f64 / total;
        until += SCAN_MAX.mul_f64(share);
        let names_max = (choice.names_max as f64 * share).ceil() as u64;
        of_database(link, database, KeyChoice { names_max, ..choice }, until, &mut usage).await?;
    }
    Ok(usage)
}

async fn of_database<C: Connection>(
    link: &mut Link<C>,
    (database, Database { keys: total, expiring }): (u32, Database),
    KeyChoice { placement, owned, names_max }: KeyChoice<'_>,
    until: Instant,
    usage: &mut KeyUsage,
) -> Result<(), Trouble> {
    let measured_max = (names_max / MEASURED_ONE_IN).max(SCAN_COUNT as u64) as f64;
    let mut chooser = Chooser {
        share: (measured_max / total.min(names_max).max(1) as f64).min(1.0),
        rare_max: (names_max / RARE_ONE_IN).max(10) as f64,
        extra_max: measured_max,
        ..Chooser::default()
    };
    // For each prefix and figure: the sums of weight * value, and of weight² * value² and
    // weight * value², which give the variance.
    let mut sums = BTreeMap::<Vec<u8>, [[f64; 3]; 3]>::new();
    let (mut walk, mut read, is_mixed) =
        (Walk::of_database(database), 0, (1..total).contains(&expiring));
    while read == 0 || read < names_max && Instant::now() < until {
        let Some(page) = walk.next_of(SCAN_COUNT, link, Vec::new()).await?.1 else { break };
        read += page.keys.len() as u64;
        let is_own = |key: &Vec<u8>| owned[usize::from(placement.place(database, key))];
        let weighed = page.keys.into_iter().filter(is_own);
        let (weights, keys): (Vec<f64>, _) =
            weighed.filter_map(|key| Some((chooser.weight(&key)?, key))).unzip();
        let chosen = Page { database, keys };
        let timed = if is_mixed { &chosen.keys[..] } else { &[] };
        let time = |key: &Vec<u8>| (database, vec![b"PTTL".to_vec(), key.clone()]);
        let requests = timed.iter().map(time).chain(size_requests(link.abilities, &chosen));
        let requests = Vec::from_iter(requests);
        let mut times = link.ask(requests, MEASURE_MAX).await?;
        let found = sizes(link, times.split_off(timed.len()))?;
        usage.keys_measured += found.len() as u64;
        for (place, (bytes, weight)) in found.into_iter().zip(weights).enumerate() {
            // It has been deleted meanwhile.
            let Some(bytes) = bytes else { continue };
            let lasts = times.get(place).map_or(expiring == 0, |time| time.integer() == Some(-1));
            let figures = sums.entry(prefix_of(&chosen.keys[place]).0.to_vec()).or_default();
            for (sums, value) in figures.iter_mut().zip([1.0, bytes as f64, f64::from(lasts)]) {
                let part = weight * value;
                *sums = [sums[0] + part, sums[1] + part * part, sums[2] + part * value];
            }
        }
    }
    // The keys that were not read multiply each weight.
    let scale = if walk.is_over() { 1.0 } else { (total as f64 / read as f64).max(1.0) };
    let estimate = |[sum, squares, own]: [f64; 3]| Estimate {
        value: scale * sum,
        variance: (scale * scale * squares - scale * own).max(0.0),
    };
    let all = sums.into_iter().map(|(prefix, sums)| ((database, prefix), sums.map(estimate)));
    usage.prefixes.extend(all);
    usage.keys_read += read;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rare_prefix_is_measured_whole_among_countless_others() {
        let mut chooser =
            Chooser { share: 0.1, rare_max: 50.0, extra_max: 1e4, ..Chooser::default() };
        let (mut rng, mut inboxes, mut videos) = (fastrand::Rng::with_seed(1), 0.0, Vec::new());
        for number in 1..=100_000 {
            let name = String::from_iter((0..6).map(|_| rng.char('g'..='z')));
            inboxes += chooser.weight(format!("{name}:inbox").as_bytes()).unwrap_or(0.0);
            if number % 5000 == 0 {
                videos.push(chooser.weight(format!("video:{number}").as_bytes()));
            }
        }
        assert!((98_000.0..102_000.0).contains(&inboxes), "{inboxes}");
        assert_eq!(videos, [Some(1.0); 20]);
    }
}
