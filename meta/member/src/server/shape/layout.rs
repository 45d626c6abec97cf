//! Chooses the servers of each group, so that they are on different hosts and in different zones.
//!
//! Free seats are filled in the order of the servers. Then two servers change places for as long as
//! that removes a conflict. For groups of one size, this finds the fewest conflicts of hosts, and
//! then of zones.

use std::collections::BTreeMap;

use codis_reconcile::{Observation, can_follow};

use super::world::{host, memory_limit};

/// The costs of two servers of a group in one zone, on one host, and unable to replicate.
const SAME_ZONE: u64 = 1;
const SAME_HOST: u64 = 1 << 16;
const UNFIT: u64 = 1 << 32;

/// A server that can be in a group.
#[derive(Debug, Clone, Copy)]
pub(super) struct Candidate<'a> {
    pub(super) address: &'a str,
    pub(super) zone: &'a str,
    /// `None` for a server of a group that has never answered this leader.
    pub(super) facts: Option<&'a Observation>,
}

/// The servers of one group.
#[derive(Debug, Default)]
pub(super) struct Seats<'a> {
    pub(super) size: usize,
    /// The master that the group has, or must get. It may be about to leave.
    pub(super) master: Option<Candidate<'a>>,
    /// The servers that are in the group and stay.
    pub(super) staying: Vec<Candidate<'a>>,
    /// Those that join. The first `fixed` ones can join no other group.
    pub(super) joining: Vec<Candidate<'a>>,
    pub(super) fixed: usize,
}

/// Whether `replica` can copy the data of `master`.
fn fits(replica: &Candidate<'_>, master: &Candidate<'_>) -> bool {
    replica.facts.zip(master.facts).is_none_or(|(replica, master)| {
        let needed = master.info.memory.used_bytes.unwrap_or(0).min(memory_limit(master));
        can_follow(replica, master)
            && (memory_limit(replica) >= needed || master.keys_of_clients() == 0)
    })
}

impl<'a> Seats<'a> {
    pub(super) fn taken(&self) -> usize {
        self.staying.len() + self.joining.len()
    }

    /// Gives a server a seat that it keeps.
    pub(super) fn fix(&mut self, server: Candidate<'a>) {
        self.joining.push(server);
        self.fixed += 1;
    }

    /// How many pairs of its servers are alike in this way.
    fn pairs(&self, are_alike: impl Fn(&Candidate<'_>, &Candidate<'_>) -> bool) -> u64 {
        let all = || self.staying.iter().chain(&self.joining);
        let later = |(at, one)| all().skip(at + 1).filter(|other| are_alike(one, other)).count();
        all().enumerate().map(later).sum::<usize>() as u64
    }

    pub(super) fn on_one_host(&self) -> u64 {
        self.pairs(|one, other| host(one.address) == host(other.address))
    }

    pub(super) fn in_one_zone(&self) -> u64 {
        self.pairs(|one, other| !one.zone.is_empty() && one.zone == other.zone)
    }

    /// The joining servers that all others can follow.
    fn possible_masters(&self) -> impl Iterator<Item = &Candidate<'a>> {
        self.joining.iter().filter(|master| self.joining.iter().all(|it| fits(it, master)))
    }

    /// A joining server that cannot follow the master.
    pub(super) fn misfit(&self) -> Option<&Candidate<'a>> {
        match &self.master {
            Some(master) => self.joining.iter().find(|it| !fits(it, master)),
            None => self.joining.last().filter(|_| self.possible_masters().next().is_none()),
        }
    }

    fn cost(&self) -> u64 {
        let unfit = u64::from(self.misfit().is_some());
        self.in_one_zone() * SAME_ZONE + self.on_one_host() * SAME_HOST + unfit * UNFIT
    }
}

/// Fills the free seats from `pool`, which has enough servers and keeps the others. Afterwards
/// every group has a master, which is the first joining server of a new group.
pub(super) fn fill<'a>(groups: &mut [Seats<'a>], pool: &mut Vec<Candidate<'a>>) {
    for group in groups.iter_mut() {
        let free = group.size.saturating_sub(group.taken()).min(pool.len());
        group.joining.extend(pool.drain(..free));
    }
    while (0..groups.len()).filter(|at| improve(groups, *at, pool)).count() > 0 {}
    let mut masters = BTreeMap::<&str, usize>::new();
    for master in groups.iter().filter_map(|group| group.master) {
        *masters.entry(host(master.address)).or_default() += 1;
    }
    for group in groups.iter_mut().filter(|group| group.master.is_none()) {
        let load = |one: &&Candidate<'_>| masters.get(host(one.address)).copied().unwrap_or(0);
        let Some(master) = group.possible_masters().min_by_key(load).copied() else { continue };
        *masters.entry(host(master.address)).or_default() += 1;
        group.joining.sort_by_key(|server| server.address != master.address);
        group.master = Some(master);
    }
}

/// Exchanges one server of a group for one that lowers the total cost. Returns whether it did.
fn improve<'a>(groups: &mut [Seats<'a>], at: usize, pool: &mut [Candidate<'a>]) -> bool {
    let mut group = std::mem::take(&mut groups[at]);
    let cost = group.cost();
    let is_better = cost > 0
        && (group.fixed..group.joining.len()).rev().any(|seat| {
            let mut with_groups = |other: &mut Seats<'a>| {
                (other.fixed..other.joining.len()).any(|there| {
                    if are_alike(&group.joining[seat], &other.joining[there]) {
                        return false;
                    }
                    let before = cost + other.cost();
                    std::mem::swap(&mut group.joining[seat], &mut other.joining[there]);
                    let is_better = group.cost() + other.cost() < before;
                    if !is_better {
                        std::mem::swap(&mut group.joining[seat], &mut other.joining[there]);
                    }
                    is_better
                })
            };
            groups.iter_mut().any(&mut with_groups)
                || pool.iter_mut().any(|unused| {
                    std::mem::swap(&mut group.joining[seat], unused);
                    let is_better = group.cost() < cost;
                    if !is_better {
                        std::mem::swap(&mut group.joining[seat], unused);
                    }
                    is_better
                })
        });
    groups[at] = group;
    is_better
}

/// Whether exchanging two servers can change nothing.
fn are_alike(one: &Candidate<'_>, other: &Candidate<'_>) -> bool {
    let kind = |it: &Candidate<'_>| {
        it.facts.map(|facts| (facts.version().map(str::to_owned), facts.info.memory.max_bytes))
    };
    one.zone == other.zone && host(one.address) == host(other.address) && kind(one) == kind(other)
}
