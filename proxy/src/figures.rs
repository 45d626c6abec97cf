//! Figures that only the servers know and the proxy's INFO shows: sums over all masters.
//! The proxy's own metrics are in [`crate::stats`].

use codis_conventions::info::{fields, index, part};
use std::collections::BTreeMap;

/// Fields of the servers' INFO that are added up.
pub const SUMS: [&str; 5] = [
    "expired_keys",
    "evicted_keys",
    "keyspace_hits",
    "keyspace_misses",
    "number_of_cached_scripts",
];

/// Figures of all masters together.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Figures {
    /// One number for each of [`SUMS`].
    pub sums: [u64; SUMS.len()],
    /// `maxmemory_policy`. If masters differ, a policy other than `noeviction`; empty if no master
    /// has replied.
    pub maxmemory_policy: String,
    /// The databases that have keys.
    pub databases: BTreeMap<u32, Keys>,
}

/// The keys of a database.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Keys {
    /// How many there are.
    pub keys: u64,
    /// How many of them expire.
    pub expires: u64,
    /// The sum of their remaining times to live, in milliseconds.
    pub ttl_ms: u128,
}

impl Keys {
    /// The average time to live of the keys that expire, in milliseconds.
    #[must_use]
    pub fn avg_ttl_ms(&self) -> u128 {
        self.ttl_ms / u128::from(self.expires.max(1))
    }

    /// Parses `keys=5,expires=2,avg_ttl=1000`, the format of INFO.
    fn parse(text: &str) -> Self {
        let number = |name| part(text, name).and_then(|value| value.parse().ok()).unwrap_or(0);
        let expires: u64 = number("expires");
        Self {
            keys: number("keys"),
            expires,
            ttl_ms: u128::from(number("avg_ttl")) * u128::from(expires),
        }
    }
}

impl Figures {
    /// Adds the INFO reply of one master.
    pub fn add(&mut self, info: &str) {
        for (name, value) in fields(info) {
            if let Some(place) = SUMS.iter().position(|known| *known == name) {
                self.sums[place] += value.parse().unwrap_or(0);
            } else if name == "maxmemory_policy" {
                if self.maxmemory_policy.is_empty() || self.maxmemory_policy == "noeviction" {
                    value.clone_into(&mut self.maxmemory_policy);
                }
            } else if let Some(number) = index(name, "db") {
                let more = Keys::parse(value);
                let sum = self.databases.entry(number).or_default();
                sum.keys += more.keys;
                sum.expires += more.expires;
                sum.ttl_ms += more.ttl_ms;
            }
        }
    }

    /// Subtracts keys of a database that do not belong to clients.
    pub fn leave_out(&mut self, database: u32, keys: u64) {
        if let Some(sum) = self.databases.get_mut(&database) {
            sum.keys = sum.keys.saturating_sub(keys);
        }
        self.databases.retain(|_, sum| sum.keys > 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masters_are_added_up_database_by_database() {
        let mut all = Figures::default();
        all.add(
            "# Memory\r\nmaxmemory_policy:noeviction\r\n# Stats\r\nexpired_keys:3\r\n# Keyspace\r\n\
             db0:keys=5,expires=1,avg_ttl=100\r\ndb3:keys=1,expires=0,avg_ttl=0\r\n",
        );
        all.add(
            "maxmemory_policy:allkeys-lru\r\nexpired_keys:4\r\n\
             db0:keys=7,expires=3,avg_ttl=300,subexpiry=0\r\n",
        );
        all.leave_out(0, 2);
        all.leave_out(3, 1);
        assert_eq!((all.sums[0], all.maxmemory_policy.as_str()), (7, "allkeys-lru"));
        let [(0, keys)] = all.databases.into_iter().collect::<Vec<_>>()[..] else { panic!("one") };
        assert_eq!((keys.keys, keys.expires, keys.avg_ttl_ms()), (10, 4, 250));
    }
}
