//! The releases and encodings whose values can be rebuilt exactly from pieces.
//!
//! A newer release may store something about a value that no piece includes, such as a time to live
//! for each member of a set. Its keys are not refused: they are copied whole, by DUMP and RESTORE.

use codis_conventions::info::Info;

use crate::server::versions::{release, reported};

/// The answers to OBJECT ENCODING.
const ENCODINGS: [&str; 12] = [
    "embstr",
    "hashtable",
    "int",
    "intset",
    "linkedlist",
    "listpack",
    "listpackex",
    "quicklist",
    "raw",
    "skiplist",
    "stream",
    "ziplist",
];

/// Whether the release in this INFO is known.
pub(in super::super) fn is_release(info: &Info) -> bool {
    reported(info).is_some_and(|(vendor, version)| {
        release(version).is_some_and(|it| it <= vendor.newest_checked)
    })
}

pub(in super::super) fn is_encoding(encoding: &str) -> bool {
    ENCODINGS.contains(&encoding)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_after_the_table_are_not_known() {
        let redis = |version| is_release(&Info::parse(&format!("redis_version:{version}\r\n")));
        assert_eq!(["3.2.11", "7.10.0", "8.8.9"].map(redis), [true; 3]);
        assert_eq!(["8.12.0", "9.0.0", "255.255.255", "next", ""].map(redis), [false; 5]);
        let valkey = |own| {
            is_release(&Info::parse(&format!("redis_version:7.2.4\r\nvalkey_version:{own}\r\n")))
        };
        assert_eq!(["9.1.3", "9.2.0"].map(valkey), [true, false]);
    }
}
