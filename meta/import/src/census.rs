//! What the target's servers report at the start and at the end of an import, and how much must be
//! compared as a result.

use crate::compare::Depth;
use crate::lane::Lane;
use crate::{ImportError, Result};
use codis_client::Value;
use codis_conventions::info::{Info, fields, keyspace, part};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The keys of a database.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Count {
    pub(crate) keys: u64,
    /// How many of them have a time to live.
    pub(crate) expiring: u64,
}

impl Count {
    /// From a line of `INFO keyspace`.
    pub(crate) fn parse(counts: &str) -> Self {
        let number = |name| part(counts, name).and_then(|it| it.parse().ok()).unwrap_or(0);
        Self { keys: number("keys"), expiring: number("expires") }
    }

    pub(crate) fn add(&mut self, more: Self) {
        self.keys += more.keys;
        self.expiring += more.expiring;
    }
}

/// The keys of each database of the target.
pub(crate) type Counts = BTreeMap<u64, Count>;

/// The state of the target at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Census {
    /// The process and the replication history of each master.
    masters: BTreeSet<String>,
    evicted: u64,
    expired: u64,
    counts: Counts,
}

/// How much must be compared, and why more than a sample.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Doubt {
    pub(crate) depth: Depth,
    pub(crate) why: String,
}

impl Census {
    /// Asks every master. `None` if one does not tell.
    pub(crate) async fn take(lane: &mut Lane) -> Result<Option<Self>> {
        let slots = lane.call(0, &[b"SLOTSMAPPING"]).await?.into_list();
        let master = |slot: Value| slot.into_list().into_iter().nth(1)?.into_bytes();
        let mut masters: BTreeSet<Vec<u8>> = slots.into_iter().filter_map(master).collect();
        masters.remove(&b""[..]);
        let mut census = Self::default();
        let mut is_known = !masters.is_empty();
        for master in masters {
            is_known = is_known
                && census.add(&lane.call(0, &[b"INFO", &master]).await?.into_text()).is_some();
        }
        let mut parts = lane.parts().await?;
        if !is_known {
            // The target is no product, or the user may not ask the servers behind a proxy.
            census = Self::default();
            for part in &mut parts {
                if census.add(&part.call(0, &[b"INFO"]).await?.into_text()).is_none() {
                    return Ok(None);
                }
            }
        }
        for (database, count) in &mut census.counts {
            // A proxy does not count reserved keys and the copies of a move.
            count.keys = 0;
            for part in &mut parts {
                match part.call(*database, &[b"DBSIZE"]).await.map(|size| size.integer()) {
                    Ok(Some(size)) => count.keys += size.unsigned_abs(),
                    Ok(None) => return Ok(None),
                    Err(ImportError::Database { .. }) => *count = Count::default(),
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(Some(census))
    }

    fn add(&mut self, info: &str) -> Option<()> {
        // Of a restart, a proxy knows only that it has lost its connections.
        let backends =
            fields(info).filter_map(|(name, it)| name.starts_with("backend").then_some(it));
        for master in backends.filter(|backend| part(backend, "role") == Some("master")) {
            // Its sums lack a master that is down.
            part(master, "down").filter(|down| *down == "0")?;
            self.masters.insert(format!("{} {}", part(master, "addr")?, part(master, "failures")?));
        }
        let Info { process, replication, stats, .. } = Info::parse(info);
        // This changes when a replica becomes the master.
        let former = replication.former_id.unwrap_or_default();
        self.masters.insert(format!("{} {former}", process.run_id?));
        self.evicted += stats.evicted_keys?;
        self.expired += stats.expired_keys?;
        for (database, counts) in keyspace(info) {
            self.counts.entry(database).or_default().add(Count::parse(counts));
        }
        Some(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.counts.values().all(|count| count.keys == 0)
    }

    pub(crate) fn has_one_master(&self) -> bool {
        self.masters.len() == 1
    }

    /// Why keys that were written since `before` may be lost or changed.
    pub(crate) fn losses(before: Option<&Self>, now: Option<&Self>) -> Option<Doubt> {
        let why = match before.zip(now) {
            None => "it is unknown what the target's servers did during the import".to_owned(),
            Some((before, now)) if before.masters != now.masters => {
                "a master of the target was restarted, replaced or added".to_owned()
            }
            Some((before, now)) if now.evicted > before.evicted => {
                let keys = now.evicted - before.evicted;
                format!("the target has evicted {keys} keys: raise the maxmemory of its servers")
            }
            Some((before, now)) if now.evicted < before.evicted || now.expired < before.expired => {
                "the statistics of a server of the target were reset".to_owned()
            }
            Some(_) => return None,
        };
        Some(Doubt { depth: Depth::Values, why })
    }

    /// Why keys may be missing, if the target has not gained the `copied` keys since `before`.
    pub(crate) fn shortfall(&self, before: &Self, copied: &Counts) -> Option<Doubt> {
        let expired = self.expired.saturating_sub(before.expired);
        copied.iter().find_map(|(database, copied)| {
            let of = |census: &Self| census.counts.get(database).copied().unwrap_or_default();
            let (mut expected, now) = (of(before), of(self));
            expected.add(*copied);
            let lasting = |count: Count| count.keys.saturating_sub(count.expiring);
            // Servers count a key until they have noticed its expiry: up to a tenth of such keys.
            let slack = expired.min(expected.expiring / 10);
            let fits = lasting(now) == lasting(expected)
                && now.expiring.abs_diff(expected.expiring) <= slack;
            let (keys, wanted) = (now.keys, expected.keys);
            let why = match of(before).keys {
                0 => format!(
                    "database {database} of the target has {keys} keys, and {wanted} were expected"
                ),
                _ => format!(
                    "database {database} of the target had keys before, so its count proves nothing"
                ),
            };
            (!fits).then_some(Doubt { depth: Depth::Keys, why })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn census(info: &str) -> Census {
        let mut census = Census::default();
        census.add(&info.replace(' ', "\r\n")).expect("it has all fields");
        census
    }

    #[test]
    fn a_proxy_shows_a_lost_master_by_its_failures() {
        let of = |rest| {
            format!("run_id:p evicted_keys:0 expired_keys:0 backend0:addr=a:1,role=master,{rest}")
        };
        let [before, now] =
            ["down=0,failures=0", "down=0,failures=1"].map(|rest| census(&of(rest)));
        assert_eq!(Census::losses(Some(&before), Some(&before)), None);
        assert!(Census::losses(Some(&before), Some(&now)).is_some());
        assert_eq!(Census::default().add(&of("down=1,failures=1").replace(' ', "\n")), None);
    }

    #[test]
    fn only_a_target_that_has_gained_every_key_undisturbed_is_sampled() {
        let before = census("run_id:a evicted_keys:5 expired_keys:7 db0:keys=10,expires=0");
        let copied = [(0, Count { keys: 200, expiring: 100 })].into();
        for (server, keys, depth) in [
            ("run_id:a evicted_keys:5 expired_keys:7", "210,expires=100", None),
            ("run_id:a evicted_keys:5 expired_keys:10", "207,expires=97", None),
            ("run_id:a evicted_keys:5 expired_keys:9", "207,expires=97", Some(Depth::Keys)),
            ("run_id:a evicted_keys:5 expired_keys:99", "199,expires=89", Some(Depth::Keys)),
            ("run_id:a evicted_keys:5 expired_keys:99", "209,expires=100", Some(Depth::Keys)),
            ("run_id:a evicted_keys:6 expired_keys:7", "210,expires=100", Some(Depth::Values)),
            ("run_id:a evicted_keys:0 expired_keys:7", "210,expires=100", Some(Depth::Values)),
            ("run_id:b evicted_keys:5 expired_keys:7", "210,expires=100", Some(Depth::Values)),
        ] {
            let now = census(&format!("{server} db0:keys={keys}"));
            let doubt =
                Census::losses(Some(&before), Some(&now)).or(now.shortfall(&before, &copied));
            assert_eq!(doubt.map(|doubt| doubt.depth), depth, "{server} {keys}");
        }
        assert!(Census::losses(None, Some(&before)).is_some());
    }
}
