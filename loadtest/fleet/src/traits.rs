//! What a server knows about a key besides its value, and a move must preserve: how much the key
//! is used, and the counters of a stream's groups.

use crate::clients::{Clients, Session};
use crate::cluster::Cluster;
use crate::releases::Release;
use crate::rules::{Checked, Rule};
use crate::status::{Status, key_in_part, slot_of};
use crate::values::{Kind, Shape, command};
use codis_testbed::Value;

/// How many keys exist only to be popular or idle. The checker's reads would disturb others.
const KEYS: usize = 8;

/// So many reads raise an LFU counter from 5 to about 13.
const READS: usize = 300;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trait {
    Frequency,
    IdleSeconds,
    EntriesRead,
}

/// The traits of some keys at one moment.
#[derive(Debug)]
pub(crate) struct Traits(Vec<(String, Trait, i64)>);

fn keys() -> impl Iterator<Item = String> {
    (0..KEYS).map(|part| key_in_part("used", part, KEYS))
}

/// Writes the keys that stay idle from now on.
pub(crate) fn load(cluster: &Cluster) {
    let sets: Vec<_> = keys().map(|key| command(&["SET", &key, "x"])).collect();
    // A key that is missing is not compared.
    let _ = Session::to(&cluster.proxies[0].address).pipeline(&sets);
}

impl Trait {
    /// `None` if it cannot be known, for example because the key was evicted.
    fn read(self, session: &mut Session, key: &str) -> Option<i64> {
        let reply = match self {
            Self::Frequency => session.call(&["OBJECT", "FREQ", key]).ok()?,
            Self::IdleSeconds => session.call(&["OBJECT", "IDLETIME", key]).ok()?,
            Self::EntriesRead => {
                let groups = session.call(&["XINFO", "GROUPS", key]).ok()?;
                let mut fields = groups.items().first()?.items().chunks(2);
                let count = &fields.find(|field| field[0] == Value::bulk("entries-read"))?[1];
                // Redis reports a counter that it does not have as null.
                if count.is_null() { Value::Integer(-1) } else { count.clone() }
            }
        };
        if let Value::Integer(number) = reply { Some(number) } else { None }
    }

    fn is_preserved(self, before: i64, after: i64) -> bool {
        match self {
            // The counter decays by one per minute, and the clock of idle times is coarse.
            Self::Frequency | Self::IdleSeconds => after >= before - 2,
            Self::EntriesRead => before < 0 || after == before,
        }
    }
}

impl Traits {
    pub(crate) fn measure(cluster: &Cluster, clients: &Clients) -> Self {
        let mut session = Session::to(&cluster.proxies[0].address);
        let mut wanted = Vec::new();
        if cluster.setup.policy.ends_with("lfu") {
            load(cluster);
            for key in keys() {
                // If this fails, the key is just less popular.
                let _ = session.pipeline(&vec![command(&["STRLEN", &key]); READS]);
                wanted.push((key, Trait::Frequency));
            }
        } else if cluster.setup.policy.ends_with("lru") {
            wanted.extend(keys().map(|key| (key, Trait::IdleSeconds)));
        }
        for entry in &clients.ledger().entries {
            if matches!(entry.item.shape, Shape::Collection(Kind::Stream, _)) && entry.is_owed() {
                wanted.push((entry.item.key.clone(), Trait::EntriesRead));
            }
        }
        let read = |(key, which): (String, Trait)| {
            which.read(&mut session, &key).map(|number| (key, which, number))
        };
        Self(wanted.into_iter().filter_map(read).collect())
    }

    /// Before Redis 7.2, a server counts the reads of a move as a use of its keys.
    pub(crate) fn note_failed_move(&mut self, cluster: &Cluster, before: &Status) {
        self.0.retain(|(key, which, _)| {
            let source = cluster.server(before.master(before.slots[slot_of(key)].gid));
            *which != Trait::IdleSeconds || source.release > Release::Redis70
        });
    }

    /// Compares them with those of now. No master may have changed, because replicas do not know
    /// how much a key is used.
    pub(crate) fn check(&self, cluster: &Cluster) -> Checked {
        let mut session = Session::to(&cluster.proxies[0].address);
        for (key, which, before) in &self.0 {
            let after = which.read(&mut session, key);
            if let Some(after) = after.filter(|&after| !which.is_preserved(*before, after)) {
                let how =
                    format!("{which:?} of {key} was {before} before the move, and is {after}");
                return Err(Rule::Traits.broken(how));
            }
        }
        Ok(())
    }
}
