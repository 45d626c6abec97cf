//! Reports who has sent FLUSHALL or FLUSHDB: in the log, and in the history of the metadata group.

use super::link::Link;
use codis_proto::meta::v1::Flush;
use std::collections::BTreeMap;
use tracing::warn;

/// How many flushes of each command are reported per minute. A test suite that flushes all the time
/// must not push everything else out of the history.
const PER_MINUTE: u32 = 6;

/// For each command: the minute of its last call, and the calls in that minute.
#[derive(Debug, Default)]
pub(super) struct Flushes(BTreeMap<String, (u64, u32)>);

impl Flushes {
    pub(super) fn report(&mut self, flush: Flush, link: Option<&Link>) {
        if self.is_due(&flush) {
            let Flush { command, database, client, name, .. } = &flush;
            warn!(client, name, database, "a client sends {}", command.to_uppercase());
            link.into_iter().for_each(|link| link.flushed(flush.clone()));
        }
    }

    fn is_due(&mut self, flush: &Flush) -> bool {
        let (minute, count) = self.0.entry(flush.command.clone()).or_default();
        let now = flush.unix_ms / 60_000;
        (*minute, *count) = (now, if *minute == now { count.saturating_add(1) } else { 1 });
        *count <= PER_MINUTE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_flushes_of_one_kind_hide_no_other() {
        let mut flushes = Flushes::default();
        let mut is_due = |command: &str, unix_ms| {
            flushes.is_due(&Flush { command: command.into(), unix_ms, ..Flush::default() })
        };
        assert_eq!((0..100).filter(|ms| is_due("flushdb", *ms)).count(), 6);
        assert!(is_due("flushall", 100) && is_due("flushdb", 60_000));
    }
}
