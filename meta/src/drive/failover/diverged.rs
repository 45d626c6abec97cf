//! Decides what a replaced master has that its successor lacks, and whether a sync may discard it.

use codis_proto::meta::v1 as pb;

use super::lineage::lead;
use crate::drive::server::Seen;

/// Data that only a replaced master has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Extra {
    /// Writes beyond the common history, in bytes.
    Writes(i128),
    /// It was restarted, and its data is not known to be older than that of its successor.
    Unknown,
    /// Its data is older, but has more keys. An operator may have restored it after a flush.
    Keys { own: u64, successor: u64 },
}

/// What a replaced master has that its successor lacks; `None` if there is nothing.
pub(super) fn extra(seen: &Seen, master: &Seen, deposed: &pb::Deposed) -> Option<Extra> {
    let (own, successor) = (seen.keys_of_clients(), master.keys_of_clients());
    let keys = (own > successor).then_some(Extra::Keys { own, successor });
    match lead(seen, master) {
        Some(bytes) if bytes > 0 => Some(Extra::Writes(bytes)),
        Some(_) => keys,
        // After a restart, its offsets say nothing. It may have writes of the same second.
        None if seen.tick >= deposed.tick && seen.tick > 0 => Some(Extra::Unknown),
        None => keys.or(seen.has_lost_tick().then_some(Extra::Unknown)),
    }
}

impl Extra {
    /// Whether the server is left alone until an operator decides. Without the setting
    /// `failover_keep_diverged`, only if a sync would discard most of its keys.
    pub(super) fn is_kept(self, keep_diverged: bool) -> bool {
        keep_diverged || matches!(self, Extra::Keys { own, successor } if own > 2 * successor)
    }

    /// As part of a sentence. Proxies that were cut off with the server may have written until now.
    pub(super) fn describe(self, deposed: &pb::Deposed, now_unix_ms: u64) -> String {
        let seconds = now_unix_ms.saturating_sub(deposed.unix_ms).div_ceil(1000);
        let when = format!("from just before the failover or the {seconds} s since");
        match self {
            Extra::Writes(bytes) => {
                format!("{bytes} bytes of writes that its successor lacks, {when}")
            }
            Extra::Unknown => {
                format!("an unknown amount of writes that its successor lacks, {when}")
            }
            Extra::Keys { own, successor } => format!(
                "{own} keys of an older snapshot that its successor lacks in part: that has \
                 {successor}"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drive::info::parse;
    use crate::drive::server::Marks;

    fn seen(tick: u64, info: &str) -> Seen {
        let facts = parse(&format!("role:master {info}").replace(' ', "\r\n"));
        Seen { tick, facts, marks: Some(Marks::default()), ..Seen::default() }
    }

    #[test]
    fn data_that_a_replaced_master_has_and_its_successor_lacks_is_found() {
        let successor = seen(
            90,
            "master_replid:new master_repl_offset:900 master_replid2:old second_repl_offset:501 \
             db0:keys=10",
        );
        let deposed = pb::Deposed { tick: 50, ..pb::Deposed::default() };
        let keys = |own| Some(Extra::Keys { own, successor: 10 });
        for (old, expected, is_kept) in [
            (seen(50, "master_replid:old master_repl_offset:500"), None, false),
            (seen(53, "master_replid:old master_repl_offset:620"), Some(Extra::Writes(120)), false),
            (seen(53, "master_replid:other"), Some(Extra::Unknown), false),
            (seen(50, "master_replid:other"), Some(Extra::Unknown), false),
            (seen(0, "master_replid:other db0:keys=5"), Some(Extra::Unknown), false),
            (seen(20, "master_replid:other db0:keys=10"), None, false),
            (seen(20, "master_replid:other db0:keys=20"), keys(20), false),
            (seen(20, "master_replid:other db0:keys=21"), keys(21), true),
        ] {
            let found = extra(&old, &successor, &deposed);
            assert_eq!(found, expected, "{:?}", old.facts.info);
            assert_eq!(found.is_some_and(|found| found.is_kept(false)), is_kept, "{found:?}");
            assert!(found.is_none_or(|found| found.is_kept(true)));
        }
    }

    #[test]
    fn lost_writes_may_be_from_the_whole_time_since_the_failover() {
        let deposed = pb::Deposed { unix_ms: 1000, ..pb::Deposed::default() };
        let text = Extra::Writes(120).describe(&deposed, 20_500);
        assert!(text.starts_with("120 bytes") && text.ends_with("the 20 s since"), "{text}");
    }
}
