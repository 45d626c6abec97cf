//! Measures how much data each slot has on a server.

use std::time::Duration;

use codis_problems::Reason;
use codis_state::limits::SLOT_COUNT;
use codis_state::placement::Placement;

use super::abilities::Abilities;
use super::link::{self, Link};
use super::memory::Memory;
use super::trouble::Trouble;
use super::walk::{Page, Walk};
use codis_client::{Connection, Net, Request, Value, request};

/// A script that returns the size of each key in bytes, or nil if the key does not exist. It
/// replaces MEMORY USAGE on servers without that command.
const SIZES: &str = concat!(
    include_str!("size.lua"),
    "local sizes = {} \
     for i, key in ipairs(KEYS) do sizes[i] = size_of(key) or false end \
     return sizes"
);

/// How many keys a script measures. The server cannot serve others meanwhile.
const SCRIPT_KEYS: usize = 100;

/// How long a server may take to measure a page of keys.
pub(super) const MEASURE_MAX: Duration = Duration::from_secs(5);

/// The number of keys that are sampled per database.
pub(super) const SAMPLE_KEYS: usize = 5000;

/// The size of a slot on its master.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SlotWeight {
    /// The number of keys, in all databases.
    pub keys: u64,
    /// Their size in bytes, as reported by MEMORY USAGE.
    pub bytes: u64,
}

/// A sample of the keys in one database of a server.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeySample {
    /// The database's number.
    pub database: u32,
    /// The number of keys in the database.
    pub total: u64,
    /// The sampled keys: the first ones that SCAN returns, in no particular order.
    pub keys: Vec<Vec<u8>>,
}

/// Asks a master about its memory.
pub(crate) async fn memory<N: Net>(
    net: &N,
    address: &str,
    password: &str,
) -> Result<Memory, Reason> {
    Ok(Memory::read(
        &link::visit(net, address, password).await?.info(&["memory", "keyspace"]).await?,
    ))
}

/// Scans the keys of a server. The placement rules map them to slots. In each database, the first
/// `keys_max` keys stand for all.
pub(crate) async fn weigh<N: Net>(
    net: &N,
    placement: &Placement,
    (address, password): (&str, &str),
    keys_max: u64,
) -> Result<Vec<SlotWeight>, Reason> {
    let link = &mut link::visit(net, address, password).await?;
    let mut walk = Walk::begin(link).await?;
    let mut weights = vec![SlotWeight::default(); SLOT_COUNT];
    while let Some(current @ (database, total)) = walk.database() {
        let mut found = vec![SlotWeight::default(); SLOT_COUNT];
        let mut seen = 0;
        while walk.database() == Some(current) && seen < keys_max {
            let page = walk.next(link).await?.unwrap_or_default();
            let answers = link.ask(size_requests(link.abilities, &page), MEASURE_MAX).await?;
            seen += page.keys.len() as u64;
            for (bytes, key) in sizes(link, answers)?.into_iter().zip(&page.keys) {
                // Keys that have been deleted meanwhile have no size.
                if let Some(bytes) = bytes {
                    let weight = &mut found[usize::from(placement.place(database, key))];
                    weight.keys += 1;
                    weight.bytes += bytes;
                }
            }
        }
        let is_sample = walk.database() == Some(current);
        let scale = if is_sample { total as f64 / seen.max(1) as f64 } else { 1.0 };
        if is_sample {
            walk.skip();
        }
        for (weight, found) in weights.iter_mut().zip(found) {
            weight.keys += (found.keys as f64 * scale) as u64;
            weight.bytes += (found.bytes as f64 * scale) as u64;
        }
    }
    Ok(weights)
}

/// Reads some keys of each database of a server.
pub(crate) async fn sample<N: Net>(
    net: &N,
    address: &str,
    password: &str,
) -> Result<Vec<KeySample>, Reason> {
    let mut link = link::visit(net, address, password).await?;
    let mut walk = Walk::begin(&mut link).await?;
    let mut samples: Vec<KeySample> = Vec::new();
    while let Some((database, total)) = walk.database() {
        let Some(page) = walk.next(&mut link).await? else { break };
        match samples.last_mut().filter(|sample| sample.database == database) {
            Some(sample) => sample.keys.extend(page.keys),
            None => samples.push(KeySample { database, total, keys: page.keys }),
        }
        let is_enough = samples.last().is_some_and(|sample| sample.keys.len() >= SAMPLE_KEYS);
        if is_enough && walk.database() == Some((database, total)) {
            walk.skip();
        }
    }
    Ok(samples)
}

/// Requests the sizes of keys in bytes.
pub(super) fn size_requests(abilities: Abilities, page: &Page) -> Vec<(u32, Request)> {
    if abilities.memory_usage {
        let usage = |key: &Vec<u8>| vec![b"MEMORY".to_vec(), b"USAGE".to_vec(), key.clone()];
        return page.keys.iter().map(|key| (page.database, usage(key))).collect();
    }
    let script = |keys: &[Vec<u8>]| {
        let mut eval = request(&["EVAL", SIZES, &keys.len().to_string()]);
        eval.extend(keys.iter().cloned());
        (page.database, eval)
    };
    page.keys.chunks(SCRIPT_KEYS).map(script).collect()
}

/// Parses the answers: one for each key, `None` if it is gone.
pub(super) fn sizes<C: Connection>(
    link: &Link<C>,
    answers: Vec<Value>,
) -> Result<Vec<Option<u64>>, Trouble> {
    let mut sizes = Vec::with_capacity(answers.len());
    let size = |answer: &Value| answer.integer().and_then(|bytes| u64::try_from(bytes).ok());
    for answer in answers {
        match answer {
            Value::Error(why) => {
                return Err(link.refused("the request for the sizes of keys", &why));
            }
            Value::Array(several) => sizes.extend(several.iter().map(size)),
            one => sizes.push(size(&one)),
        }
    }
    Ok(sizes)
}
