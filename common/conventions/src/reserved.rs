//! Keys on the servers that belong to the product itself. Proxies hide them from clients, and they
//! never move.

/// The prefix of all reserved keys. Hardly any other key has it.
pub const PREFIX: &str = "__codis_";

/// The key of the fence on every master: a decimal epoch. Proxies with an older topology must not
/// use a connection to the server. The key is reserved, and proxies hide it from clients.
pub const FENCE_KEY: &str = "__codis_fence__";

/// The key on every master with the epoch of the last promotion or sync that a leader began there.
/// It stops actions of deposed leaders. Reserved, like the fence.
pub const ORDER_KEY: &str = "__codis_order__";

/// The key on every master with a number that the leader increments every second. A replica's copy
/// shows how recent its data is, even when replication offsets cannot be compared. Reserved, like
/// the fence.
pub const TICK_KEY: &str = "__codis_tick__";

/// The key on every server that slots have moved from or to, with the highest term of a leader
/// whose migrator worked there. Reserved, like the fence.
pub const MOVER_KEY: &str = "__codis_mover__";

/// The key on every master with a number that proxies increment to have earlier writes confirmed by
/// replicas. Of two servers with the same tick, the one with the higher number has more data.
/// Reserved, like the fence.
pub const ACKS_KEY: &str = "__codis_acks__";

/// A script that increments the number under [`ACKS_KEY`], its only key, where INCR cannot: on a
/// server that is out of memory, as a script that has deleted something may continue to write; and
/// over a value that a client's script has left there.
pub const COUNT_ACKS: &str = "\
local acks = redis.pcall('GET', KEYS[1])
acks = type(acks) == 'string' and #acks < 16 and tonumber(string.match(acks, '^%d+$')) or 0
redis.call('DEL', KEYS[1])
redis.call('SET', KEYS[1], string.format('%.0f', acks + 1))";

/// The key for writes that are needed only for their effect on replication. Reserved, like the
/// fence.
pub const WAIT_KEY: &str = "__codis_wait__";

/// The key on every master that old copies were removed from, with the number of the last sweep.
/// Data with a lower number has these copies again. Reserved, like the fence.
pub const SWEPT_KEY: &str = "__codis_swept__";

/// The key in every database with keys of slots that another group serves: a hash with their
/// numbers, and with that of the marks under [`MARK_KEY`]. It expires unless it is renewed.
/// Reserved, like the fence.
pub const COPY_KEY: &str = "__codis_copy__";

/// The key in every database that slots are copied to: a hash with a field for each group that keys
/// come from. A flush removes it, which shows that the database was flushed. It does not expire, as
/// a full server may evict keys that do. Reserved, like the fence.
pub const MARK_KEY: &str = "__codis_mark__";

/// The prefix of the keys under which a proxy lends values to a server for one command. They are
/// all in one slot. Proxies hide them from clients too. They last for one transaction or one
/// millisecond, so they are not among [`RESERVED_KEYS`].
pub const LENT_PREFIX: &[u8] = b"__codis_{lent}__:";

/// The channel on which the mover marks the end of its writes before a handover, on the source and
/// the targets. The message is the number of the source's group, or 0 for a change of placement
/// rules. Proxies hide channels with this prefix from clients.
pub const HANDOVER_CHANNEL: &str = "__codis_subscribers__:handover";

/// The reserved keys that survive a flush of the server. A flush by a script is recognized by its
/// write to the last one.
pub const KEPT_KEYS: [&str; 7] =
    [FENCE_KEY, ORDER_KEY, TICK_KEY, ACKS_KEY, MOVER_KEY, SWEPT_KEY, WAIT_KEY];

/// All reserved keys. One EXISTS names them all, and a server allows ten words before a login.
pub const RESERVED_KEYS: [&str; 9] =
    [FENCE_KEY, ORDER_KEY, TICK_KEY, ACKS_KEY, MOVER_KEY, SWEPT_KEY, WAIT_KEY, COPY_KEY, MARK_KEY];

/// Names the standby and the group whose copy a server's data is. The value of [`WAIT_KEY`] begins
/// with it there, and so does `masterauth`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StandbyLabel {
    /// The cluster id of the standby.
    pub cluster: u64,
    /// The group.
    pub group: u32,
}

impl StandbyLabel {
    /// The one that a text begins with, and the rest of that.
    #[must_use]
    pub fn parse(text: &str) -> Option<(Self, &str)> {
        let (cluster, rest) = text.strip_prefix("standby:")?.split_once(':')?;
        let (group, rest) = rest.split_once(':')?;
        Some((
            Self { cluster: u64::from_str_radix(cluster, 16).ok()?, group: group.parse().ok()? },
            rest,
        ))
    }
}

impl std::fmt::Display for StandbyLabel {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "standby:{:016x}:{}:", self.cluster, self.group)
    }
}

/// Whether a key is reserved.
#[inline]
#[must_use]
pub fn is_reserved(key: &[u8]) -> bool {
    key.starts_with(PREFIX.as_bytes())
        && RESERVED_KEYS.iter().any(|reserved| reserved.as_bytes() == key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_keys_are_distinguished_from_client_keys() {
        for key in RESERVED_KEYS {
            assert!(is_reserved(key.as_bytes()), "{key}");
        }
        for key in ["__codis_fence__2", "__codis", "", "__codis_"] {
            assert!(!is_reserved(key.as_bytes()), "{key}");
        }
    }
}
