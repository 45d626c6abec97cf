//! The value under [`FENCE_KEY`](crate::reserved::FENCE_KEY): what a master knows about the
//! metadata group that uses it.
//!
//! Its format is `epoch:seal`, followed by `:run:group` once the leader has let the server in. The
//! seal is a checksum over the key, the other parts and a secret. A client's script can write to
//! the key, but without the secret it cannot make the seal. A value without a valid seal counts as
//! absent.

use sha1::{Digest as _, Sha1};
use sha2::Sha256;

/// A fence with a valid seal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fence<'a> {
    /// Proxies with a topology older than this epoch must not use the server.
    pub epoch: u64,
    /// The run id of the process that may be used; empty if there is none.
    pub run: &'a str,
    /// The group that the server's data belongs to; 0 if it is unknown.
    pub group: u32,
}

impl<'a> Fence<'a> {
    /// Parses a value. `None` if it has no valid seal.
    #[must_use]
    pub fn parse(key: &str, value: &'a str, secret: &str) -> Option<Self> {
        let (number, sealed) = value.split_once(':')?;
        let (seal, rest) = sealed.split_at(sealed.find(':').unwrap_or(sealed.len()));
        if seal != self::seal(key, number, rest, secret) {
            return None;
        }
        let mut parts = rest.split(':').skip(1);
        Some(Self {
            epoch: number.parse().ok()?,
            run: parts.next().unwrap_or_default(),
            group: parts.next().and_then(|group| group.parse().ok()).unwrap_or(0),
        })
    }

    /// Parses a value that release 0.1 has written.
    #[must_use]
    pub fn parse_plain(value: &str) -> Option<Self> {
        Some(Self { epoch: value.parse().ok()?, run: "", group: 0 })
    }

    /// The value of this fence under `key`.
    #[must_use]
    pub fn sealed(&self, key: &str, secret: &str) -> String {
        let (number, rest) = (self.epoch.to_string(), rest(self.run, self.group));
        format!("{number}:{}{rest}", seal(key, &number, &rest, secret))
    }
}

/// The part after the seal: which process may be used, and for which group. Empty without a run id.
#[must_use]
pub fn rest(run: &str, group: u32) -> String {
    if run.is_empty() { String::new() } else { format!(":{run}:{group}") }
}

/// The secret of the seals. It is derived from the servers' password, and does not reveal it.
#[must_use]
pub fn secret_of(password: &str) -> String {
    hex(&Sha256::digest(format!("marks of codis {password}")))
}

pub(crate) fn seal(key: &str, number: &str, rest: &str, secret: &str) -> String {
    hex(&[key, number, rest, secret].iter().fold(Sha1::new(), Sha1::chain_update).finalize())
}

fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    let mut text = String::with_capacity(2 * bytes.len());
    text.extend(digits.filter_map(|digit| char::from_digit(digit.into(), 16)));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fence_is_accepted_only_if_its_seal_covers_all_its_parts() {
        let secret = secret_of("password");
        let fence = |run, group| Fence { epoch: 7, run, group };
        for fence in [fence("", 0), fence("1f", 3)] {
            let value = fence.sealed("key", &secret);
            assert_eq!(Fence::parse("key", &value, &secret), Some(fence), "{value}");
            assert_eq!(Fence::parse("other", &value, &secret), None);
            assert_eq!(Fence::parse("key", &value, &secret_of("")), None);
            for forged in [value.replacen('7', "8", 1), format!("{value}0"), format!("{value}:1")] {
                assert_eq!(Fence::parse("key", &forged, &secret), None, "{forged}");
            }
        }
        for value in ["", "7", "hello", "7:", "7:1f"] {
            assert_eq!(Fence::parse("key", value, &secret), None, "{value}");
        }
    }
}
