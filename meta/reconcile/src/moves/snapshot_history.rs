//! Remembers the sources whose keys must not be read from a snapshot again.
//!
//! A snapshot can fill a narrow link, so that the source drops the replication stream beside it, in
//! every attempt. The mover may notice this only after the snapshot: before Redis 7.2, a closed
//! connection stays open until the forked process exits. So a failed connection counts at any time
//! in an attempt that has used a snapshot.

use std::collections::BTreeSet;

use super::trouble::Trouble;

/// See the module documentation. Sources are identified by their addresses.
#[derive(Debug, Default)]
pub(super) struct SnapshotHistory {
    /// The sources of the snapshots that the current attempt has begun.
    begun: BTreeSet<String>,
    failed: BTreeSet<String>,
}

impl SnapshotHistory {
    /// Whether the keys of a source may be read from a snapshot.
    pub(super) fn allows(&self, source: &str) -> bool {
        !self.failed.contains(source)
    }

    /// Records that the current attempt reads the keys of a source from a snapshot.
    pub(super) fn begin(&mut self, source: &str) {
        self.begun.insert(source.to_owned());
    }

    /// Records how the current attempt has ended.
    pub(super) fn end_attempt(&mut self, result: &Result<(), Trouble>) {
        if let Err(Trouble::Away { address, .. }) = result {
            self.failed.extend(self.begun.take(address));
        }
        self.begun.clear();
    }
}

#[cfg(test)]
mod tests {
    use codis_problems::Reason;

    use super::*;

    fn away(address: &str) -> Result<(), Trouble> {
        Err(Trouble::Away { address: address.into(), why: Reason::quote("closed") })
    }

    #[test]
    fn only_a_failed_connection_to_the_source_of_a_snapshot_prevents_the_next_one() {
        let mut history = SnapshotHistory::default();
        for result in [Ok(()), Err(Trouble::Stale), away("target")] {
            history.begin("source");
            history.end_attempt(&result);
        }
        history.end_attempt(&away("source"));
        assert!(history.allows("source") && history.allows("target"));
        history.begin("source");
        history.begin("other");
        history.end_attempt(&away("source"));
        assert!(!history.allows("source") && history.allows("other"));
    }
}
