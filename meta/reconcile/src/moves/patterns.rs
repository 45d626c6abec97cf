//! Estimates the memory that a server's keys use, by database and pattern.
//!
//! SCAN returns keys in the order of their hashes, so its first keys are a random sample. Names are
//! cheap, so many are read, which finds patterns with few but large keys. Only the first keys of
//! each pattern are measured.

use std::collections::HashMap;
use std::time::Duration;

use codis_client::{Connection, Net, Request, Value};
use codis_conventions::info::Database;
use codis_problems::Reason;
use codis_state::placement::{Placement, prefixes};
use tokio::time::Instant;

use super::link::{self, Link};
use super::trouble::Trouble;
use super::walk::{Page, Walk};
use super::weigh::{MEASURE_MAX, size_requests, sizes};

/// How many buckets one SCAN visits.
const SCAN_COUNT: usize = 1000;

/// After this time, the names that have been read stand for all.
const SCAN_MAX: Duration = Duration::from_secs(3);

/// One name in this many is measured at most: for one pattern, and for all together.
const OF_PATTERN_ONE_IN: u64 = 50;
const OF_ALL_ONE_IN: u64 = 10;

/// So many keys of each pattern are measured in any case.
const MEASURED_MIN: u64 = 30;

/// How many keys of a pattern are asked for their time to live. Servers count these as hits.
const TIMED_MAX: u64 = 400;

/// A program with more patterns has ids that look like names. A database with more has no programs.
const OF_PROGRAM_MAX: usize = 64;
const PATTERNS_MAX: usize = 4096;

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

/// The keys with one prefix in a database.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct PatternUsage {
    /// The database.
    pub database: u32,
    /// The prefix of their program.
    pub program: Vec<u8>,
    /// Their own prefix, which begins with that.
    pub prefix: Vec<u8>,
    /// Their program has too many patterns to tell them apart.
    pub is_crowded: bool,
    /// Their number, their bytes, and the number of those without a time to live.
    pub figures: [Estimate; 3],
}

/// What the keys of a server use.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct KeyUsage {
    /// In no particular order.
    pub patterns: Vec<PatternUsage>,
    /// How many names were read.
    pub keys_read: u64,
    /// How many keys were measured.
    pub keys_measured: u64,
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

/// The number, the sum and the sum of squares of some values.
#[derive(Debug, Clone, Copy, Default)]
struct Moments([f64; 3]);

impl Moments {
    fn add(&mut self, value: f64) {
        let [count, sum, squares] = self.0;
        self.0 = [count + 1.0, sum + value, squares + value * value];
    }

    /// The sum over all keys, if these values are of some of them.
    fn total(self, keys: Estimate) -> Estimate {
        let [count, sum, squares] = self.0;
        let mean = sum / count.max(1.0);
        // One value says nothing about the others.
        let spread = if count > 1.0 { (squares - sum * mean) / (count - 1.0) } else { squares };
        let of_mean = (1.0 / count.max(1.0) - 1.0 / keys.value).max(0.0) * spread.max(0.0);
        let variance = keys.value.powi(2) * of_mean + mean.powi(2) * keys.variance;
        Estimate { value: keys.value * mean, variance }
    }
}

#[derive(Debug, Default)]
struct Tally {
    usage: PatternUsage,
    seen: u64,
    bytes: Moments,
    lasting: Moments,
}

/// The patterns of a database.
#[derive(Debug, Default)]
struct Tallies {
    all: Vec<Tally>,
    places: HashMap<Vec<u8>, usize>,
    /// How many patterns each program has.
    programs: HashMap<Vec<u8>, usize>,
}

impl Tallies {
    /// The place of a key's pattern.
    fn place_of(&mut self, key: &[u8]) -> usize {
        let [mut program, mut prefix] = prefixes(key);
        if let Some(place) = self.places.get(prefix) {
            return *place;
        }
        let is_crowded = self.programs.get(program).is_some_and(|count| *count >= OF_PROGRAM_MAX);
        if is_crowded {
            prefix = program;
        }
        if self.all.len() >= PATTERNS_MAX && !self.places.contains_key(prefix) {
            (program, prefix) = (b"", b"");
        }
        let place = *self.places.entry(prefix.to_vec()).or_insert(self.all.len());
        if place == self.all.len() {
            *self.programs.entry(program.to_vec()).or_default() += 1;
            let (program, prefix) = (program.to_vec(), prefix.to_vec());
            let usage = PatternUsage { program, prefix, ..PatternUsage::default() };
            self.all.push(Tally { usage, ..Tally::default() });
        }
        self.all[place].usage.is_crowded |= is_crowded;
        place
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
    let keyspace = link.info(&["keyspace"]).await?.keyspace;
    let total = keyspace.values().map(|database| database.keys).sum::<u64>().max(1) as f64;
    let (mut usage, mut until) = (KeyUsage::default(), Instant::now());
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
    let (mut walk, mut tallies) = (Walk::of_database(database), Tallies::default());
    let (mut read, mut measured, is_mixed) = (0, 0, (1..total).contains(&expiring));
    while read == 0 || read < names_max && Instant::now() < until {
        let Some(page) = walk.next_of(SCAN_COUNT, link, Vec::new()).await?.1 else { break };
        read += page.keys.len() as u64;
        let (mut chosen, mut places) = (Page { database, keys: Vec::new() }, Vec::new());
        let mut timed = Vec::new();
        for key in page.keys {
            if !owned[usize::from(placement.place(database, &key))] {
                continue;
            }
            let place = tallies.place_of(&key);
            let tally = &mut tallies.all[place];
            tally.seen += 1;
            if is_mixed && tally.seen <= TIMED_MAX {
                timed.push((place, (database, vec![b"PTTL".to_vec(), key.clone()])));
            }
            let has_room =
                tally.seen <= names_max / OF_PATTERN_ONE_IN && measured < names_max / OF_ALL_ONE_IN;
            if has_room || tally.seen <= MEASURED_MIN {
                measured += 1;
                chosen.keys.push(key);
                places.push(place);
            }
        }
        let (timed, mut requests): (Vec<_>, Vec<_>) = timed.into_iter().unzip();
        requests.extend(size_requests(link.abilities, &chosen));
        let mut times = link.ask(requests, MEASURE_MAX).await?;
        let found = sizes(link, times.split_off(timed.len()))?;
        // Keys that have been deleted meanwhile have neither a size nor a time.
        for (place, bytes) in places.into_iter().zip(found) {
            bytes.into_iter().for_each(|bytes| tallies.all[place].bytes.add(bytes as f64));
        }
        for (place, time) in timed.into_iter().zip(times) {
            if let Some(time @ -1..) = time.integer() {
                tallies.all[place].lasting.add(f64::from(time == -1));
            }
        }
    }
    let share = if walk.is_over() { 1.0 } else { (read as f64 / total as f64).min(1.0) };
    for Tally { usage: pattern, seen, bytes, lasting } in tallies.all {
        let value = seen as f64 / share;
        let keys = Estimate { value, variance: value * (1.0 - share) / share };
        let lasting = match expiring {
            _ if is_mixed => lasting.total(keys),
            0 => keys,
            _ => Estimate::default(),
        };
        let figures = [keys, bytes.total(keys), lasting];
        usage.patterns.push(PatternUsage { database, figures, ..pattern });
    }
    (usage.keys_read, usage.keys_measured) =
        (usage.keys_read + read, usage.keys_measured + measured);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_of_a_total_covers_the_truth_19_times_out_of_20() {
        let mut rng = fastrand::Rng::with_seed(1);
        let is_covered = |_: &u32| {
            let sizes = Vec::from_iter((0..4000).map(|_| 100.0 + 900.0 * rng.f64()));
            let seen = Vec::from_iter(sizes.iter().filter(|_| rng.f64() < 0.1));
            let mut measured = Moments::default();
            seen.iter().take(100).for_each(|size| measured.add(**size));
            let value = seen.len() as f64 / 0.1;
            let total = measured.total(Estimate { value, variance: value * 9.0 });
            (total.value - sizes.iter().sum::<f64>()).abs() <= 2.0 * total.variance.sqrt()
        };
        let covered = (0..200).filter(is_covered).count();
        assert!((180..=198).contains(&covered), "{covered}");
    }

    #[test]
    fn names_that_are_not_known_as_ids_do_not_make_a_pattern_each() {
        let mut tallies = Tallies::default();
        for number in 0..26 * 26 {
            let name = [b'a' + (number / 26) as u8, b'g' + (number % 20) as u8].map(char::from);
            tallies.place_of(format!("user:{}{}:cart", name[0], name[1]).as_bytes());
        }
        assert_eq!(tallies.all.len(), OF_PROGRAM_MAX + 1);
        assert!(tallies.all[tallies.places[&b"user:"[..]]].usage.is_crowded);
    }
}
