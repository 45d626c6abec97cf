//! How proxies tell each other of writes that wait at a barrier after their clients have closed.
//!
//! A proxy reports the *claims* of such writes to the leader, which sends those of all proxies to
//! each of them. A claim has the checksum of a user's name in its high half, and that of a key in
//! its low half.
//!
//! Claims cannot protect the writes of a proxy that hangs or is cut off. So a proxy that has held
//! such writes for long asks the leader whether their release is late, and fails them if it is.

use std::time::Duration;

/// How long claims count after they were last heard of. Nobody waits longer for a proxy or a leader
/// that hangs.
pub const LEASE: Duration = Duration::from_millis(1500);

/// A proxy that has not heard of a topology within this time is late.
pub const PROMPT: Duration = Duration::from_secs(1);

/// The checksum that stands for all keys.
pub const ANY_KEY: u32 = u32::MAX;

/// The most claims of single keys in a message.
const CLAIMS_MAX: usize = 256;

/// The claim of a user on a key.
#[must_use]
pub fn claim(user: u32, key: u32) -> u64 {
    u64::from(user) << 32 | u64::from(key)
}

/// Sorts claims for a message. If they are too many, their users claim all keys instead.
#[must_use]
pub fn bounded(claims: impl IntoIterator<Item = u64>) -> Vec<u64> {
    let mut claims = Vec::from_iter(claims);
    claims.sort_unstable();
    claims.dedup();
    if claims.len() > CLAIMS_MAX {
        claims.iter_mut().for_each(|claim| *claim |= u64::from(ANY_KEY));
        claims.dedup();
    }
    claims
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_claims_become_one_on_all_keys_for_each_user() {
        let of = |count| bounded((0..count).rev().map(|key| claim(key % 2, key / 2 * 2)));
        assert_eq!(of(3), [claim(0, 0), claim(0, 2), claim(1, 0)]);
        assert_eq!(of(300), [claim(0, ANY_KEY), claim(1, ANY_KEY)]);
    }
}
