//! Finds function libraries that are not the same on all masters.
//!
//! A client may have changed one without a proxy, or a master may have restarted without its data.
//! A leader that fails within a [`swap`] leaves a difference too. Nothing on the servers shows
//! which code is the newer one, so the operator decides.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use codis_backup::capture::{ServerConnection, View};
use codis_conventions::library::original;
use codis_problems::{Problem, problem};
use codis_proto::meta::v1 as pb;
use codis_raft::node::{Job, JobError, Wake};
use sha2::{Digest, Sha256};

use super::{Libraries, LibraryError, swap};

/// The time between two rounds. A round reads the masters if their numbers in INFO have changed.
const INTERVAL: Duration = Duration::from_secs(1);

/// New code need not change these numbers, so all masters are read after this many rounds.
const ROUNDS_WHILE_EQUAL: u32 = 60;
const ROUNDS_WHILE_DIFFERENT: u32 = 5;

/// How many libraries `status` names.
const SHOWN_MAX: usize = 5;

/// The digests of the clients' code on a master, by library.
type Digests = BTreeMap<String, [u8; 32]>;

fn masters_with_slots(data: &pb::State) -> Vec<(u32, String)> {
    let owners: BTreeSet<u32> = data.slots.iter().map(|slot| slot.group).collect();
    let groups = data.groups.values().filter(|group| owners.contains(&group.id));
    groups.filter_map(|group| Some((group.id, group.servers.first()?.address.clone()))).collect()
}

/// Two groups, each with its digest of a library.
type Mismatch<'a> = [(u32, Option<&'a [u8; 32]>); 2];

fn mismatch<'a>(groups: &'a BTreeMap<u32, Digests>, library: &str) -> Option<Mismatch<'a>> {
    let mut digests = groups.iter().map(|(group, all)| (*group, all.get(library)));
    let first = digests.next()?;
    Some([first, digests.find(|other| other.1 != first.1)?])
}

/// The libraries that differ, and the number of rounds until the next comparison. A client's change
/// reaches the masters one after another, so a mismatch counts only if it is `known` already.
fn judge(found: &BTreeMap<u32, Digests>, known: &BTreeMap<u32, Digests>) -> (Vec<Problem>, u32) {
    let names: BTreeSet<&String> = found.values().flat_map(BTreeMap::keys).collect();
    let (mut lasting, mut rounds) = (Vec::new(), ROUNDS_WHILE_EQUAL);
    for library in names {
        let Some(pair) = mismatch(found, library) else { continue };
        if mismatch(known, library) == Some(pair) {
            lasting.push((library, pair[0].0, pair[1].0));
            rounds = rounds.min(ROUNDS_WHILE_DIFFERENT);
        } else {
            rounds = 0;
        }
    }
    let count = lasting.len();
    let problems = lasting
        .into_iter()
        .take(SHOWN_MAX)
        .map(|(library, group, other)| problem!(LibraryDiffers { library, group, other, count }));
    (problems.collect(), rounds)
}

/// Compares the libraries of the masters.
pub(super) struct Compare {
    libraries: Arc<Libraries>,
    known: BTreeMap<u32, Digests>,
    counts: Vec<(u32, u64, u64)>,
    /// For how many passes equal counts make it needless to read the libraries.
    rounds_left: u32,
}

impl Compare {
    pub(super) fn new(libraries: Arc<Libraries>) -> Self {
        Self { libraries, known: BTreeMap::new(), counts: Vec::new(), rounds_left: 0 }
    }
}

impl Job for Compare {
    const NAME: &'static str = "comparison of libraries";

    async fn run(&mut self, _: u64) -> Result<Wake, JobError> {
        let counts = self.libraries.counts().await;
        if counts == self.counts && self.rounds_left > 0 {
            self.rounds_left -= 1;
        } else {
            let found = self.libraries.read_all(&counts, &self.known).await;
            let (problems, rounds) = judge(&found, &self.known);
            self.libraries.publish(problems);
            (self.known, self.counts, self.rounds_left) = (found, counts, rounds);
        }
        Ok(Wake::after(INTERVAL))
    }

    async fn end_term(&mut self) {
        *self = Self::new(Arc::clone(&self.libraries));
        self.libraries.publish(Vec::new());
    }
}

impl Libraries {
    /// Each group with its numbers of libraries and functions; nothing if none can differ.
    async fn counts(&self) -> Vec<(u32, u64, u64)> {
        let poll = self.servers.polled();
        if poll.values().all(|server| server.last.info.memory.libraries.unwrap_or(0) == 0) {
            return Vec::new();
        }
        let masters = self.node.read_stale(|state| masters_with_slots(state.data())).await;
        let counts = |(group, address): (u32, String)| {
            // Servers before Redis 7.0 have no functions.
            let memory = &poll.get(&address)?.last.info.memory;
            Some((group, memory.libraries?, memory.functions?))
        };
        let counts: Vec<_> = masters.unwrap_or_default().into_iter().filter_map(counts).collect();
        if counts.len() > 1 { counts } else { Vec::new() }
    }

    /// A master that cannot be read keeps the digests that are `known`.
    async fn read_all(
        &self,
        counts: &[(u32, u64, u64)],
        known: &BTreeMap<u32, Digests>,
    ) -> BTreeMap<u32, Digests> {
        let mut found = BTreeMap::new();
        if counts.is_empty() {
            return found;
        }
        let Ok(view) = self.product.view(true).await else { return known.clone() };
        for (group, ..) in counts {
            let read = self.digests(&view, *group).await.inspect_err(|error| {
                tracing::debug!("cannot read the function libraries of group {group}: {error}");
            });
            if let Some(digests) = read.ok().or_else(|| known.get(group).cloned()) {
                found.insert(*group, digests);
            }
        }
        found
    }

    async fn digests(&self, view: &View, group: u32) -> Result<Digests, LibraryError> {
        let mut master = ServerConnection::master(&*self.product, view, group).await?;
        let mut digests = Digests::new();
        for library in swap::list(&mut master, "*").await? {
            digests.insert(library.name, Sha256::digest(original(&library.code)).into());
        }
        Ok(digests)
    }

    fn publish(&self, problems: Vec<Problem>) {
        let mut published = self.differences.lock();
        for problem in problems.iter().filter(|problem| !published.contains(problem)) {
            tracing::warn!("{}", problem.text);
        }
        *published = problems;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_library_that_keeps_changing_is_not_named_and_hides_no_other() {
        let [known, found] = [1, 2].map(|version: u8| {
            let master = |own: &str, version: u8| {
                Digests::from([("busy".to_owned(), [version; 32]), (own.to_owned(), [0; 32])])
            };
            BTreeMap::from([(1, master("old", version)), (2, master("renamed", version + 1))])
        });
        let (problems, rounds) = judge(&found, &known);
        let named =
            Vec::from_iter(problems.iter().map(|problem| &problem.arguments["library"][..]));
        assert_eq!((named, rounds), (vec!["old", "renamed"], 0));
    }
}
