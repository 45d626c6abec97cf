//! Which server of a pool owns a key.

use super::hash::{Char, Hash, md5};
use serde::Deserialize;
use std::sync::Arc;

/// The value of `distribution`. With `random`, no server owns a key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Distribution {
    #[default]
    Ketama,
    Modula,
}

/// A line of `servers`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Shard {
    pub(super) address: String,
    pub(super) weight: u32,
    pub(super) name: String,
}

/// See the module documentation.
#[derive(Debug)]
pub(super) struct Ring {
    hash: (Hash, Char),
    tag: Option<[u8; 2]>,
    /// The sum of the weights with `modula`.
    modulus: Option<u32>,
    /// In ascending order. A key belongs to the first point that is not below its hash.
    points: Vec<(u32, Arc<str>)>,
}

impl Ring {
    /// There must be shards, and the sum of their weights must fit 32 bits.
    pub(super) fn new(
        mut shards: Vec<Shard>,
        distribution: Distribution,
        hash: (Hash, Char),
        tag: Option<[u8; 2]>,
    ) -> Self {
        // The order in the file does not count.
        shards.sort_by_key(|shard| (shard.name.len(), shard.name.clone()));
        let total: u32 = shards.iter().map(|shard| shard.weight).sum();
        let (mut points, mut passed) = (Vec::new(), 0);
        for Shard { address, weight, name } in &shards {
            let address = Arc::<str>::from(address.as_str());
            passed += weight;
            if distribution == Distribution::Modula {
                points.push((passed - 1, address));
                continue;
            }
            // The rounding of single precision decides whether there are 39 or 40.
            let digests =
                (*weight as f32 / total as f32 * 160.0 / 4.0 * shards.len() as f32) as u32;
            let own = (0..digests).flat_map(|number| md5(format!("{name}-{number}").as_bytes()));
            points.extend(own.map(|point| (point, address.clone())));
        }
        points.sort_by_key(|(point, _)| *point);
        Self { hash, tag, modulus: (distribution == Distribution::Modula).then_some(total), points }
    }

    fn tagged<'a>(&self, key: &'a [u8]) -> Option<&'a [u8]> {
        let [open, close] = self.tag?;
        let rest = &key[key.iter().position(|byte| *byte == open)? + 1..];
        Some(&rest[..rest.iter().position(|byte| *byte == close)?]).filter(|tag| !tag.is_empty())
    }

    fn owner(&self, key: &[u8]) -> &str {
        let hash = self.hash.0.of(self.tagged(key).unwrap_or(key), self.hash.1);
        let hash = self.modulus.map_or(hash, |modulus| hash % modulus);
        let at = self.points.partition_point(|(point, _)| *point < hash);
        &self.points[at % self.points.len()].1
    }
}

/// The keys that a pool gives to one of its servers.
#[derive(Debug, Clone)]
pub struct Share {
    pub(super) ring: Arc<Ring>,
    /// As in the pool's file, also after a failover.
    pub(super) address: Arc<str>,
}

impl Share {
    pub(crate) fn has(&self, key: &[u8]) -> bool {
        self.ring.owner(key) == &*self.address
    }
}
