//! Keys that are in the way of a move. Nobody has seen another copy of them, so no text offers a
//! command that deletes them.

use codis_problems::{Reason, reason};

use super::names::shown;

/// Keys of a slot on its target that were not left by a move.
#[derive(Debug, Default)]
pub(super) struct Foreign {
    pub(super) count: u64,
    pub(super) named: Vec<(u32, Vec<u8>)>,
}

impl Foreign {
    /// Why the slot has to wait, and what to do.
    pub(super) fn reason(&self, server: &str) -> Reason {
        let name = |(database, key): &(u32, Vec<u8>)| format!("{} (db {database})", shown(key));
        let named: Vec<String> = self.named.iter().map(name).collect();
        let keys = named.join(", ") + if self.count > named.len() as u64 { ", ..." } else { "" };
        reason!(KeysInTheWay { server, count: self.count, keys })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_names_some_keys_and_advises_no_deletion() {
        let named = vec![(0, b"a:1".to_vec()), (3, b"a\x00b".to_vec())];
        let text = Foreign { count: 9, named }.reason("a:1").to_string();
        assert!(text.contains("has 9 keys") && text.contains(r#""a\x00b" (db 3), ..."#), "{text}");
        assert!(text.contains("may be the only copy") && !text.contains("redis-cli"), "{text}");
    }
}
