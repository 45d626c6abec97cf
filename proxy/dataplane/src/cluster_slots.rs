//! The slots of Redis Cluster, as the cluster port shows them. They have nothing to do with the
//! product's slots.

use crate::slots::hash_tag;
use std::ops::Range;

/// The number of slots in Redis Cluster.
pub const CLUSTER_SLOTS: u16 = 16_384;

/// How many values [`Share::tag`] has. A cursor with any of them stays below 2^53.
pub const SHARE_TAGS: u64 = 90;

/// A key's slot: the CRC16 (XMODEM) of its hash tag, unless that is empty.
#[must_use]
pub fn key_slot(key: &[u8]) -> u16 {
    let hashed = hash_tag(key).filter(|tag| !tag.is_empty()).unwrap_or(key);
    let add = |crc: u16, byte: &u8| {
        let high = crc >> 8 ^ u16::from(*byte);
        let folded = high ^ high >> 4;
        crc << 8 ^ folded << 12 ^ folded << 5 ^ folded
    };
    hashed.iter().fold(0, add) % CLUSTER_SLOTS
}

/// The slot of all keys that match a glob pattern, if they can have only one.
#[must_use]
pub fn pattern_slot(pattern: &[u8]) -> Option<u16> {
    let plain = &pattern[..pattern.iter().take_while(|byte| !b"*?[\\".contains(byte)).count()];
    let has_tag = hash_tag(plain).is_some_and(|tag| !tag.is_empty());
    (has_tag || plain.len() == pattern.len()).then(|| key_slot(plain))
}

/// The slots that a node owns. Nodes have equal shares, in the order of their list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Share {
    start: u16,
    end: u16,
    /// The slots from here on are included too; see [`Share::covering`].
    tail: u16,
    tag: u8,
}

impl Default for Share {
    fn default() -> Self {
        Self::ALL
    }
}

impl Share {
    /// That of a single node, and of the ordinary port.
    pub const ALL: Self = Self { start: 0, end: CLUSTER_SLOTS, tail: CLUSTER_SLOTS, tag: 0 };

    /// That of a proxy which is not in the list, because it starts or stops.
    pub const NONE: Self = Self { start: 0, end: 0, tail: CLUSTER_SLOTS, tag: 0 };

    /// That of the node at this place, from 0, among `count` nodes.
    #[must_use]
    pub fn of(place: usize, count: usize) -> Self {
        let start = |place: usize| (place * usize::from(CLUSTER_SLOTS) / count) as u16;
        let number = (count * (count - 1) / 2 + place) as u64;
        let tag = number.checked_sub(1).map_or(0, |number| 1 + number % (SHARE_TAGS - 1));
        Self { start: start(place), end: start(place + 1), tail: CLUSTER_SLOTS, tag: tag as u8 }
    }

    /// The same with the slots from `tail` on, which belong to nodes that a client does not ask.
    #[must_use]
    pub fn covering(self, tail: u16) -> Self {
        let tag = 1 + (self.tag() + SHARE_TAGS / 2) % (SHARE_TAGS - 1);
        Self { tail: tail.max(self.end), tag: tag as u8, ..self }
    }

    /// The node's own slots.
    #[must_use]
    pub fn slots(self) -> Range<u16> {
        self.start..self.end
    }

    /// Whether it has every slot.
    #[must_use]
    pub fn is_all(self) -> bool {
        self == Self::ALL
    }

    /// Whether it has a slot.
    #[must_use]
    pub fn has(self, slot: u16) -> bool {
        self.slots().contains(&slot) || slot >= self.tail
    }

    /// Whether it has the slot of a key or of a shard channel.
    #[must_use]
    pub fn has_key(self, key: &[u8]) -> bool {
        self.is_all() || self.has(key_slot(key))
    }

    /// A number by which a cursor recognises it; 0 for [`Share::ALL`]. No two shares among up to 12
    /// nodes have the same.
    #[must_use]
    pub fn tag(self) -> u64 {
        self.tag.into()
    }

    /// Its part of a number of keys, in proportion to its slots. The parts of all nodes add up.
    #[must_use]
    pub fn part_of(self, total: i64) -> i64 {
        let before = |slot: u16| total * i64::from(slot) / i64::from(CLUSTER_SLOTS);
        before(self.end) - before(self.start) + total - before(self.tail)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn a_pattern_has_a_slot_if_no_wildcard_comes_before_the_end_of_its_tag() {
        assert_eq!(key_slot(b"123456789"), 0x31c3);
        for (pattern, key) in [("{a}*", "a"), ("x:{a}?[b]", "a"), ("plain", "plain"), ("{}", "{}")]
        {
            assert_eq!(pattern_slot(pattern.as_bytes()), Some(key_slot(key.as_bytes())));
        }
        for pattern in ["*", "*{a}", "{a*}", "{}*", "{}{a}*", "\\{a}", "{a"] {
            let is_plain = pattern == "{a";
            assert_eq!(pattern_slot(pattern.as_bytes()).is_some(), is_plain, "{pattern}");
        }
    }

    #[test]
    fn the_shares_of_any_number_of_nodes_have_each_slot_and_each_key_once() {
        for count in 1..=256 {
            let shares = || (0..count).map(|place| Share::of(place, count));
            assert!(shares().flat_map(Share::slots).eq(0..CLUSTER_SLOTS));
            assert_eq!(shares().map(|share| share.part_of(1_000_003)).sum::<i64>(), 1_000_003);
            assert!(shares().all(|it| it.tag() < SHARE_TAGS && (it.tag() == 0) == it.is_all()));
        }
        let shares = (1..=12).flat_map(|count| (0..count).map(move |at| Share::of(at, count)));
        assert_eq!(shares.map(Share::tag).collect::<BTreeSet<_>>().len(), 78);
    }
}
