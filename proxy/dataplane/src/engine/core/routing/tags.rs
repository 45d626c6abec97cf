//! The tags by which the cursors of [`walk`](super::walk) name a server's process.
//!
//! A tag is a hash of the process, so proxies agree on it without a message. It is short, so two
//! processes can have the same one. A proxy that knows both trusts that tag for neither, and they
//! use their tags of the next *level*. A collision can therefore go unnoticed only at a proxy that
//! does not know the process that made the cursor.

use crate::topology::Process;
use ahash::{AHashMap, AHashSet};
use std::collections::VecDeque;

/// How many tags each level has. These are primes, so a collision at one level says nothing about
/// the next. Only the last level is too large for a short cursor.
const TAGS_OF_LEVEL: [u32; 4] = [3067, 761, 251, 16_381];

/// How many levels there are. The numbers below this one are no tags.
pub(super) const LEVELS: usize = TAGS_OF_LEVEL.len();

/// How many processes are remembered after they have gone.
const GONE_MAX: usize = 256;

/// The tag of a process at a level.
pub(super) fn tag_of(process: Process, level: usize) -> u32 {
    LEVELS as u32 + TAGS_OF_LEVEL[..level].iter().sum::<u32>() + process.0 % TAGS_OF_LEVEL[level]
}

/// The processes that a shard knows, and the tags that proxies may have issued for them.
#[derive(Debug, Default)]
pub(crate) struct Tags {
    /// The oldest first.
    known: VecDeque<Process>,
    /// The replicas that the leader has named last.
    listed: Vec<Process>,
    /// The process of each tag; `None` if several have it.
    owners: AHashMap<u32, Option<Process>>,
}

impl Tags {
    /// Records a process that may answer walks, at this proxy or another one.
    pub(crate) fn note(&mut self, process: Process) {
        if !self.known.contains(&process) {
            self.known.push_back(process);
            self.claim(process, 0);
        }
    }

    /// Records the replicas that serve reads. This shard may never have connected to them.
    pub(crate) fn list(&mut self, replicas: &[Process]) {
        if self.listed != replicas {
            replicas.clone_into(&mut self.listed);
            replicas.iter().for_each(|process| self.note(*process));
        }
    }

    fn claim(&mut self, process: Process, level: usize) {
        if level == LEVELS {
            return;
        }
        let owner = self.owners.entry(tag_of(process, level)).or_insert(Some(process));
        if *owner != Some(process) {
            for sharer in owner.take().into_iter().chain([process]) {
                self.claim(sharer, level + 1);
            }
        }
    }

    /// Forgets the oldest processes that have gone, if there are too many.
    pub(crate) fn prune(&mut self, present: impl Iterator<Item = Process>) {
        if self.known.len() <= GONE_MAX {
            return;
        }
        let present: AHashSet<Process> = present.chain(self.listed.iter().copied()).collect();
        let gone = self.known.iter().filter(|it| !present.contains(it)).count();
        let Some(mut excess) = gone.checked_sub(GONE_MAX).filter(|it| *it > 0) else { return };
        self.owners.clear();
        for process in std::mem::take(&mut self.known) {
            if excess > 0 && !present.contains(&process) {
                excess -= 1;
            } else {
                self.known.push_back(process);
                self.claim(process, 0);
            }
        }
    }

    /// The first level from `lowest` on at which no other process has the tag of this one.
    pub(super) fn level_of(&self, process: Process, lowest: usize) -> usize {
        let is_unique = |level: &usize| {
            self.owners.get(&tag_of(process, *level)).is_none_or(|owner| *owner == Some(process))
        };
        (lowest..LEVELS).find(is_unique).unwrap_or(LEVELS - 1)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Another process whose tags are the same at the first `levels`.
    pub(in super::super) fn twin(process: Process, levels: usize) -> Process {
        let period: u32 = TAGS_OF_LEVEL[..levels].iter().product();
        Process(process.0.checked_add(period).unwrap_or_else(|| process.0 - period))
    }

    #[test]
    fn a_process_is_remembered_while_it_is_present_and_for_a_while_after() {
        let (present, gone, listed) = (Process(0), Process(1), Process(2000));
        let mut tags = Tags::default();
        tags.list(&[listed]);
        let levels = |tags: &Tags| [present, gone, listed].map(|it| tags.level_of(twin(it, 1), 0));
        for process in 0..=GONE_MAX as u32 {
            tags.note(Process(process));
            tags.prune([present].into_iter());
        }
        assert_eq!(levels(&tags), [1, 1, 1]);
        tags.note(Process(1000));
        tags.prune([present].into_iter());
        assert_eq!((levels(&tags), tags.known.len()), ([1, 0, 1], GONE_MAX + 2));
    }
}
