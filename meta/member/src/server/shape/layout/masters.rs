//! Chooses the master of each group, so that no machine has many more than another.
//!
//! A machine with too many gives one away along a chain: a group takes its master on a second
//! machine, which gives one to a third, and so on. When no such chain is left, no choice is more
//! even. Groups that need a new master anyway go first, because the others need a promotion.

use std::collections::{BTreeMap, VecDeque};

use codis_reconcile::{Observation, can_follow};

use super::{Candidate, Seats};
use crate::server::shape::world::memory_limit;

/// The possible masters of a group, of which the first is chosen.
struct Choice<'a> {
    options: Vec<Candidate<'a>>,
    /// Its master stays in the group.
    has_master: bool,
}

impl<'a> Seats<'a> {
    fn choice(&self, may_promote: bool) -> Choice<'a> {
        let Some(master) = self.master else {
            let mut options: Vec<_> = self.possible_masters().copied().collect();
            options.sort_by_key(|it| it.group != 0);
            return Choice { options, has_master: false };
        };
        let has_master = self.all().any(|it| it.address == master.address);
        let can_lead = |seen: &Observation| {
            let mut others = self.all().chain([&master]).filter_map(|it| it.facts);
            seen.may_be_master()
                && others.all(|other| can_follow(other, seen))
                && master.facts.is_some_and(|it| memory_limit(seen) >= memory_limit(it))
        };
        // Operators put masters into the zone of their applications.
        let is_near = |it: &Candidate<'_>| !has_master || it.zone == master.zone;
        let successors = self.all().filter(|it| {
            may_promote && it.is_sound && is_near(it) && it.facts.is_some_and(can_lead)
        });
        let options = has_master.then_some(master).into_iter().chain(successors.copied());
        Choice { options: options.collect(), has_master }
    }
}

/// Gives each new group a master, which becomes its first joining server. Other groups get a
/// successor if `may_promote` allows it for their position.
pub(in crate::server::shape) fn spread(
    groups: &mut [Seats<'_>],
    may_promote: impl Fn(usize) -> bool,
) {
    let choices = groups.iter().enumerate().map(|(at, group)| group.choice(may_promote(at)));
    let mut choices: Vec<_> = choices.collect();
    while relieve(&mut choices, false) {}
    while relieve(&mut choices, true) {}
    for (group, choice) in groups.iter_mut().zip(choices) {
        let Some(chosen) = choice.options.first().copied() else { continue };
        match group.master {
            Some(master) if master.address == chosen.address => {}
            Some(_) => group.successor = Some(chosen),
            None => {
                group.joining.sort_by_key(|server| server.address != chosen.address);
                group.master = Some(chosen);
            }
        }
    }
}

/// Moves one master from a machine to one that has at least two fewer. Returns whether it could.
fn relieve(choices: &mut [Choice<'_>], promotes: bool) -> bool {
    let mut masters = BTreeMap::<&str, Vec<usize>>::new();
    for (at, choice) in choices.iter().enumerate() {
        choice.options.first().inspect(|it| masters.entry(it.machine).or_default().push(at));
    }
    let on = |machine: &str| masters.get(machine).map_or(&[][..], Vec::as_slice);
    let mut starts: Vec<&str> = masters.keys().copied().collect();
    starts.sort_by_key(|machine| std::cmp::Reverse(on(machine).len()));
    // By machine: the group and the option through which the search has come there.
    let mut reached = BTreeMap::<&str, Option<(usize, usize)>>::new();
    for start in starts {
        if reached.contains_key(start) {
            continue;
        }
        reached.insert(start, None);
        let mut queue = VecDeque::from([start]);
        while let Some(mut machine) = queue.pop_front() {
            if on(machine).len() + 2 <= on(start).len() {
                while let Some((at, option)) = reached[machine] {
                    machine = choices[at].options[0].machine;
                    choices[at].options.swap(0, option);
                }
                return true;
            }
            for at in on(machine).iter().filter(|at| promotes || !choices[**at].has_master) {
                for (option, server) in choices[*at].options.iter().enumerate() {
                    reached.entry(server.machine).or_insert_with(|| {
                        queue.push_back(server.machine);
                        Some((*at, option))
                    });
                }
            }
        }
    }
    false
}
