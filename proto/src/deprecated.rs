//! The names of reserved keys that the first release exported. Their values never change.

/// The key on every master that holds the epoch below which no proxy may use the server.
pub const FENCE_KEY: &str = "__codis_fence__";

/// The key on every master that holds the epoch of the last promotion or sync there.
pub const ORDER_KEY: &str = "__codis_order__";

/// The key that holds the highest term of a leader that has moved keys from or to the server.
pub const MOVER_KEY: &str = "__codis_mover__";

/// The hash in which the first release recorded the targets of a source of moves.
pub const CLEAN_KEY: &str = "__codis_clean__";

/// The key that the first release wrote on a target of moves before it waited for replicas.
pub const WAIT_KEY: &str = "__codis_wait__";

/// The prefix of the hidden names under which the first release copied big keys.
pub const BIG_KEY_PREFIX: &str = "{__codis_big__}:";

/// The set in which the first release listed the copies of big keys on a target.
pub const COPIES_KEY: &str = "__codis_copies__";

/// The reserved keys of the first release, without the copies of big keys.
pub const RESERVED_KEYS: [&str; 6] =
    [FENCE_KEY, ORDER_KEY, MOVER_KEY, CLEAN_KEY, WAIT_KEY, COPIES_KEY];
