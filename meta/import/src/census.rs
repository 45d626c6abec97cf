//! What the target's servers report at the start and at the end of an import.

use crate::lane::Lane;
use crate::{ImportError, Result};
use codis_client::Value;
use codis_conventions::info::{Info, field, fields, keyspace, part};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The keys of a database.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Count {
    keys: u64,
}

/// The state of the target at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Census {
    /// The process and the replication history of each master.
    masters: BTreeSet<String>,
    evicted: u64,
    expired: u64,
    counts: BTreeMap<u64, Count>,
}

/// The databases with keys in the reply to INFO. `None` if it may leave some out: hosted services
/// shorten INFO, and a proxy lacks the figures of a silent master.
pub(crate) fn listed_databases(info: &str) -> Option<Vec<u64>> {
    let is_whole =
        info.contains("# Keyspace") && field(info, "masters_silent").is_none_or(|it| it == "0");
    is_whole.then(|| keyspace(info).map(|(database, _)| database).collect())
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
        self.counts.extend(listed_databases(info)?.into_iter().map(|it| (it, Count::default())));
        Some(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.counts.values().all(|count| count.keys == 0)
    }

    pub(crate) fn has_one_master(&self) -> bool {
        self.masters.len() == 1
    }

    pub(crate) fn has_masters_of(&self, other: &Self) -> bool {
        self.masters == other.masters
    }

    /// Why keys that were written since `before` may be lost or changed.
    pub(crate) fn losses(before: Option<&Self>, now: Option<&Self>) -> Option<String> {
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
        Some(why)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn census(info: &str) -> Census {
        let mut census = Census::default();
        census
            .add(&format!("# Keyspace\r\n{}", info.replace(' ', "\r\n")))
            .expect("it has all fields");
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
    fn evictions_and_another_master_may_have_lost_keys() {
        let before = census("run_id:a evicted_keys:5 expired_keys:7");
        for (server, may_have_lost) in [
            ("run_id:a evicted_keys:5 expired_keys:99", false),
            ("run_id:a evicted_keys:6 expired_keys:7", true),
            ("run_id:a evicted_keys:0 expired_keys:7", true),
            ("run_id:b evicted_keys:5 expired_keys:7", true),
        ] {
            let losses = Census::losses(Some(&before), Some(&census(server)));
            assert_eq!(losses.is_some(), may_have_lost, "{server}");
        }
        assert!(Census::losses(None, Some(&before)).is_some());
    }

    #[test]
    fn a_target_that_does_not_list_its_databases_is_not_known_to_be_empty() {
        assert_eq!(listed_databases("# Keyspace\r\ndb3:keys=1\r\n"), Some(vec![3]));
        assert_eq!(listed_databases("# Keyspace\r\n"), Some(Vec::new()));
        assert_eq!(listed_databases("run_id:a\r\n"), None);
        assert_eq!(listed_databases("masters_silent:1\r\n# Keyspace\r\n"), None);
    }
}
