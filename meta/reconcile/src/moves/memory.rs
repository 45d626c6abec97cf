//! What a server reports about its memory, and how much of it copies may fill.

use codis_conventions::info::Info;

/// Copies leave one part in so many of a server's memory to its own clients.
const SPARED: u64 = 20;

/// A small server keeps this much, up to a quarter of its memory: buffers and tables grow in steps
/// that do not depend on its size.
const SPARED_BYTES_MIN: u64 = 1 << 20;

/// The keys with a time to live that may be the product's own: a count in each database.
const OWN_EXPIRING_MAX: u64 = 16;

/// The keys that a full server removes.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum Evicts {
    /// None: it refuses writes, or has no limit.
    #[default]
    Nothing,
    /// Those with a time to live.
    Expiring,
    /// Any.
    Any,
}

/// What a server records about the use of each key.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum Ranks {
    /// The idle time, although its policy does not use it. Snapshots do not include it.
    #[default]
    Not,
    /// The idle time, as with `allkeys-lru`.
    ByIdleTime,
    /// The frequency, as with `allkeys-lfu`.
    ByFrequency,
}

/// See the module documentation.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Memory {
    /// `maxmemory`, if it is set.
    pub max_bytes: Option<u64>,
    /// The memory of its machine, if it reports that.
    pub machine_bytes: Option<u64>,
    /// What counts for `maxmemory`, if it reports that.
    pub used_bytes: Option<u64>,
    /// What it does when it is full.
    pub evicts: Evicts,
    /// How it chooses the keys to evict.
    pub ranks: Ranks,
    /// Whether clients have keys with a time to live.
    pub has_expiring: bool,
}

impl Memory {
    /// Reads the sections `memory` and `keyspace` of INFO.
    #[must_use]
    pub fn read(Info { memory, keyspace, .. }: &Info) -> Self {
        let policy = memory.policy.as_ref().and_then(|policy| policy.split_once('-'));
        let (max_bytes, (keys, order)) = (memory.limit_bytes(), policy.unwrap_or_default());
        Self {
            max_bytes,
            machine_bytes: memory.machine_bytes.filter(|bytes| *bytes > 0),
            used_bytes: memory.counted_bytes(),
            evicts: match keys {
                _ if max_bytes.is_none() => Evicts::Nothing,
                "" => Evicts::Nothing,
                "volatile" => Evicts::Expiring,
                _ => Evicts::Any,
            },
            ranks: match order {
                "" | "random" | "ttl" => Ranks::Not,
                "lfu" => Ranks::ByFrequency,
                _ => Ranks::ByIdleTime,
            },
            has_expiring: keyspace.values().map(|it| it.expiring).sum::<u64>() > OWN_EXPIRING_MAX,
        }
    }

    /// Whether it makes room by itself.
    #[must_use]
    pub fn can_evict(&self) -> bool {
        self.evicts == Evicts::Any || (self.evicts == Evicts::Expiring && self.has_expiring)
    }

    /// Whether it has more than its `maxmemory`, as only a replica can for long.
    #[must_use]
    pub fn is_beyond_limit(&self) -> bool {
        self.max_bytes.is_some() && self.used_bytes > self.max_bytes
    }

    /// The same server if it must not make room.
    #[must_use]
    pub fn without_eviction(self) -> Self {
        Self { evicts: Evicts::Nothing, ..self }
    }

    /// The bytes that copies may add without an eviction or an error; `None` if that is unknown.
    #[must_use]
    pub fn room_bytes(&self) -> Option<u64> {
        let limit = self.max_bytes.or(self.machine_bytes)?;
        let spared = (limit / SPARED).max(SPARED_BYTES_MIN.min(limit / 4));
        let spared = if self.can_evict() { 0 } else { spared };
        Some((limit - spared).saturating_sub(self.used_bytes?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn room_is_what_the_limit_leaves_and_unknown_without_figures() {
        let room = |more: &str| {
            Memory::read(&Info::parse(&format!("used_memory:300\r\n{more}"))).room_bytes()
        };
        assert_eq!(room("maxmemory:1000\r\nmaxmemory_policy:noeviction"), Some(450));
        assert_eq!(room("maxmemory:1000\r\nmem_not_counted_for_evict:100"), Some(550));
        assert_eq!(room("maxmemory:1000\r\nmaxmemory_policy:allkeys-lru"), Some(700));
        assert_eq!(room("maxmemory:0\r\ntotal_system_memory:2000"), Some(1200));
        assert_eq!(room("maxmemory:8388608"), Some((7 << 20) - 300));
        assert_eq!(room("maxmemory:100000000"), Some(95_000_000 - 300));
        assert_eq!(room("maxmemory:100"), Some(0));
        assert_eq!(room("maxmemory:0"), None);
        assert_eq!(Memory::read(&Info::parse("maxmemory:1000")).room_bytes(), None);
    }

    #[test]
    fn a_server_makes_room_only_with_a_limit_and_keys_that_its_policy_may_evict() {
        let can = |limit, policy, expires| {
            let info = format!(
                "maxmemory:{limit}\r\nmaxmemory_policy:{policy}\r\ndb0:keys=900,expires={expires}\r\n"
            );
            Memory::read(&Info::parse(&info)).can_evict()
        };
        assert!(can(9, "allkeys-random", 0) && can(9, "volatile-lru", 800));
        assert!(
            !can(0, "allkeys-lru", 0) && !can(9, "volatile-lru", 1) && !can(9, "noeviction", 800)
        );
    }
}
