//! Chooses the servers of each group, on different machines and in different zones.
//!
//! This module says what a group [costs](Cost).
//!
//! - [`search`]: fills the free seats at the lowest cost that it finds.
//! - [`masters`]: spreads the masters over the machines.

pub(super) mod masters;
mod search;

use std::hash::{DefaultHasher, Hash, Hasher as _};

use codis_reconcile::{Observation, can_follow};

use super::world::memory_limit;
pub(super) use search::fill;

/// What is wrong with groups. Each of these weighs more than any amount of the one before.
type Cost = u128;
/// Two servers of a group with different `maxmemory`, in one zone, and on one machine.
const UNEQUAL: Cost = 1;
const SAME_ZONE: Cost = 1 << 16;
const SAME_MACHINE: Cost = 1 << 32;
/// A whole group in one zone, and on one machine.
const ONE_ZONE: Cost = 1 << 48;
const ONE_MACHINE: Cost = 1 << 64;
/// A group that cannot be formed.
const UNFIT: Cost = 1 << 80;

/// A server that can be in a group.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Candidate<'a> {
    pub(super) address: &'a str,
    pub(super) machine: &'a str,
    pub(super) zone: &'a str,
    /// `None` for a server of a group that has never answered this leader.
    pub(super) facts: Option<&'a Observation>,
    /// The group that it is in now; 0 for none.
    pub(super) group: u32,
    /// It is a replica in step, or is in no group.
    pub(super) is_sound: bool,
    /// An operator has bound it to its group.
    pub(super) is_pinned: bool,
    pub(super) traits: Traits,
}

/// A server's machine, zone and `maxmemory` as numbers, because a search compares them very often.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Traits {
    machine: u64,
    /// 0 for none.
    zone: u64,
    max_bytes: u64,
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

impl Candidate<'_> {
    pub(super) fn with_traits(self) -> Self {
        let zone = if self.zone.is_empty() { 0 } else { hash(self.zone.trim().to_lowercase()) };
        let max_bytes = self.facts.and_then(|it| it.info.memory.max_bytes).unwrap_or(0);
        Self { traits: Traits { machine: hash(self.machine), zone, max_bytes }, ..self }
    }

    fn shares_zone(&self, other: &Self) -> bool {
        self.traits.zone != 0 && self.traits.zone == other.traits.zone
    }

    /// Whether it can copy the data of `master`.
    fn fits(&self, master: &Self, is_emptied: bool) -> bool {
        self.facts.zip(master.facts).is_none_or(|(replica, seen)| {
            let needed = seen.info.memory.used_bytes.unwrap_or(0).min(memory_limit(seen));
            can_follow(replica, seen)
                && (memory_limit(replica) >= needed || is_emptied || seen.keys_of_clients() == 0)
        })
    }
}

/// The servers of one group.
#[derive(Debug, Clone, Default)]
pub(super) struct Seats<'a> {
    pub(super) size: usize,
    /// The master that the group has, or must get. It may be about to leave.
    pub(super) master: Option<Candidate<'a>>,
    /// The server that replaces that master.
    pub(super) successor: Option<Candidate<'a>>,
    /// The servers that are in the group and stay.
    pub(super) staying: Vec<Candidate<'a>>,
    /// Those that join. The first `fixed` ones can join no other group.
    pub(super) joining: Vec<Candidate<'a>>,
    pub(super) fixed: usize,
    /// Another group waits for one of its servers. So it must not wait for one itself.
    pub(super) gives: bool,
}

impl<'a> Seats<'a> {
    pub(super) fn taken(&self) -> usize {
        self.staying.len() + self.joining.len()
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Candidate<'a>> + Clone {
        self.staying.iter().chain(&self.joining)
    }

    /// Gives a server a seat that it keeps.
    pub(super) fn fix(&mut self, server: Candidate<'a>) {
        self.joining.push(server);
        self.fixed += 1;
    }

    /// Keeps those of a group's servers that suit each other best. Pinned ones come first, then the
    /// master, then replicas in step.
    pub(super) fn keep(&mut self, mut present: Vec<Candidate<'a>>) {
        while self.staying.len() < self.size && !present.is_empty() {
            let rank = |at: &usize| {
                let (it, kept) = (&present[*at], &self.staying);
                let is_master = self.master.is_some_and(|master| master.address == it.address);
                let machines = kept.iter().filter(|other| other.machine == it.machine).count();
                let zones = kept.iter().filter(|other| other.shares_zone(it)).count();
                (!it.is_pinned, !is_master, !it.is_sound, machines, zones)
            };
            let best = (0..present.len()).min_by_key(rank).unwrap_or(0);
            self.staying.push(present.remove(best));
        }
    }

    /// How many pairs of its servers are on one machine, are in one zone, and differ in memory.
    pub(super) fn pairs(&self) -> [usize; 3] {
        let (staying, joining) = (self.staying.as_slice(), self.joining.as_slice());
        let (kept, mut pairs) = (staying.len(), [0; 3]);
        let seat =
            |at: usize| if at < kept { &staying[at].traits } else { &joining[at - kept].traits };
        for at in 1..kept + joining.len() {
            for before in 0..at {
                let (one, other) = (seat(at), seat(before));
                pairs[0] += usize::from(one.machine == other.machine);
                pairs[1] += usize::from(one.zone != 0 && one.zone == other.zone);
                pairs[2] += usize::from(one.max_bytes != other.max_bytes);
            }
        }
        pairs
    }

    /// A joining server that cannot follow this master. One that changes its group is emptied
    /// first.
    fn misfit_for(&self, master: &Candidate<'_>) -> Option<&Candidate<'a>> {
        let is_emptied =
            master.group != 0 && self.joining.iter().any(|it| it.address == master.address);
        self.joining.iter().find(|it| !it.fits(master, is_emptied))
    }

    /// The joining servers that all others can follow.
    fn possible_masters(&self) -> impl Iterator<Item = &Candidate<'a>> {
        self.joining.iter().filter(|master| self.misfit_for(master).is_none())
    }

    /// A joining server that cannot follow the master.
    pub(super) fn misfit(&self) -> Option<&Candidate<'a>> {
        match &self.master {
            Some(master) => self.misfit_for(master),
            None => self.joining.last().filter(|_| self.possible_masters().next().is_none()),
        }
    }

    /// Whether it would wait for a server of another group while one waits for it.
    pub(super) fn is_blocked(&self) -> bool {
        self.gives && self.joining.iter().any(|it| it.group != 0)
    }

    /// The part of the cost that is quick to find.
    fn cost_of_places(&self) -> Cost {
        let [machines, zones, unequal] = self.pairs();
        let all = self.taken() * self.taken().saturating_sub(1) / 2;
        let is_whole = |pairs| Cost::from(all > 0 && pairs == all);
        unequal as Cost * UNEQUAL
            + zones as Cost * SAME_ZONE
            + machines as Cost * SAME_MACHINE
            + is_whole(zones) * ONE_ZONE
            + is_whole(machines) * ONE_MACHINE
    }

    fn cost(&self) -> Cost {
        self.cost_of_places() + Cost::from(self.is_blocked() || self.misfit().is_some()) * UNFIT
    }
}
