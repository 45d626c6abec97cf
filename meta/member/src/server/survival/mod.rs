//! Which losses of a machine or a zone the product survives.
//!
//! A product consists of [parts](Part): its groups with slots, its members, its proxies and its
//! sentinels. Each needs some of its processes. A loss is survived if every part keeps enough.
//!
//! - [`parts`]: finds the parts in the state and in the facts of servers.
//! - [`words`]: the line for operators.

mod parts;
#[cfg(test)]
mod tests;
mod words;

use std::collections::{BTreeMap, BTreeSet};

use codis_problems::{Problem, problem};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_reconcile::Machines;
use codis_state::ranges;

pub(super) use parts::{Surroundings, follow_names, now};

/// A process that works.
#[derive(Debug, Clone)]
struct Process {
    machine: String,
    /// Empty if it is unknown.
    zone: String,
    /// It is a master, or would replace one.
    can_lead: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Group(u32),
    /// The metadata group, with its number of voters.
    Members(usize),
    Proxies,
    Sentinels,
}

/// Something that the product cannot do without.
#[derive(Debug, Clone)]
struct Part {
    kind: Kind,
    /// The master of a group comes first.
    processes: Vec<Process>,
    /// How many of them it needs, with the first one and without it.
    needed: (usize, usize),
}

impl Part {
    /// How many processes are left after a loss, if these are too few.
    fn fails_with(&self, is_lost: impl Fn(&Process) -> bool) -> Option<usize> {
        let left = || self.processes.iter().filter(|it| !is_lost(it));
        let has_first = self.processes.first().is_some_and(|it| !is_lost(it));
        let (count, needed) =
            (left().count(), if has_first { self.needed.0 } else { self.needed.1 });
        (count < needed || !left().any(|it| it.can_lead)).then_some(count)
    }
}

/// A machine or a zone. The order is that of [`api::Survival::fatal`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Place<'a> {
    Nowhere,
    Machine(&'a str),
    Zone(&'a str),
}

impl Place<'_> {
    fn has(self, process: &Process) -> bool {
        match self {
            Self::Nowhere => false,
            Self::Machine(machine) => process.machine == machine,
            Self::Zone(zone) => process.zone == zone,
        }
    }
}

/// Gives zones one spelling, and a process without one that of all others on its machine.
fn complete_zones(parts: &mut [Part]) {
    let mut spellings = BTreeMap::<String, String>::new();
    let mut zones = BTreeMap::<String, BTreeSet<String>>::new();
    let all = parts.iter_mut().flat_map(|part| &mut part.processes);
    let (with, without): (Vec<_>, Vec<_>) = all.partition(|it| !it.zone.is_empty());
    for Process { machine, zone, .. } in with {
        let first = spellings.entry(zone.trim().to_lowercase()).or_insert_with(|| zone.clone());
        zone.clone_from(first);
        zones.entry(machine.clone()).or_default().insert(zone.clone());
    }
    for process in without {
        let only = zones.get(&process.machine).filter(|zones| zones.len() == 1);
        process.zone = only.and_then(BTreeSet::first).cloned().unwrap_or_default();
    }
}

fn judge(mut parts: Vec<Part>) -> api::Survival {
    complete_zones(&mut parts);
    let (mut fatal, mut without_zone) = (BTreeMap::<_, api::FatalLoss>::new(), BTreeSet::new());
    for part in &parts {
        let machines = part.processes.iter().map(|it| Place::Machine(&it.machine));
        let zones = part.processes.iter().filter(|it| !it.zone.is_empty());
        let zones: BTreeSet<_> = zones.map(|it| Place::Zone(&it.zone)).collect();
        let places: BTreeSet<_> = match part.fails_with(|_| false) {
            Some(_) => [Place::Nowhere].into(),
            None => machines.chain(zones.iter().copied()).collect(),
        };
        for place in places {
            if let Some(left) = part.fails_with(|it| place.has(it)) {
                record(fatal.entry(place).or_default(), place, (part.kind, left));
            }
        }
        // A process without a zone may be in any.
        let may_fail = |zone: Place<'_>| part.fails_with(|it| zone.has(it) || it.zone.is_empty());
        if zones.into_iter().chain([Place::Nowhere]).any(|zone| may_fail(zone).is_some()) {
            let unplaced = part.processes.iter().filter(|it| it.zone.is_empty());
            without_zone.extend(unplaced.map(|it| it.machine.clone()));
        }
    }
    let has_zones = parts.iter().flat_map(|it| &it.processes).any(|it| !it.zone.is_empty());
    let is_decided = !fatal.is_empty() || without_zone.is_empty();
    let is_undecided = has_zones && !is_decided;
    words::added(api::Survival {
        any_machine: fatal.keys().all(|place| matches!(place, Place::Zone(_))),
        any_zone: (has_zones && is_decided).then_some(fatal.is_empty()),
        without_zone: without_zone.into_iter().filter(|_| is_undecided).collect(),
        fatal: fatal.into_values().collect(),
        ..Default::default()
    })
}

/// Adds a part, of which this many processes are left, to what fails with a place.
fn record(loss: &mut api::FatalLoss, place: Place<'_>, (kind, left): (Kind, usize)) {
    match place {
        Place::Nowhere => {}
        Place::Machine(machine) => machine.clone_into(&mut loss.machine),
        Place::Zone(zone) => zone.clone_into(&mut loss.zone),
    }
    match kind {
        Kind::Group(id) => loss.gids.push(id),
        Kind::Members(all) => (loss.members_down, loss.members) = ((all - left) as u32, all as u32),
        Kind::Proxies => loss.proxies = true,
        Kind::Sentinels => loss.sentinels = true,
    }
}

/// The note on a plan after which the groups of `after` survive a loss less than those of `before`.
pub(super) fn lessened(
    (before, after): (&pb::State, &pb::State),
    facts: parts::Facts<'_>,
    machines: &Machines,
) -> Option<Problem> {
    let of = |data| parts::planned(data, facts, machines);
    let before = Some(of(before)).filter(|parts| !parts.is_empty())?;
    let (known, mut new) = (judge(before).fatal, judge(of(after)).fatal);
    new.retain(|it| !known.iter().any(|old| (&old.machine, &old.zone) == (&it.machine, &it.zone)));
    let places = new.iter().flat_map(|it| [&*it.machine, &*it.zone]).filter(|it| !it.is_empty());
    let places = words::some_of(places);
    let groups = ranges(BTreeSet::from_iter(new.iter().flat_map(|it| it.gids.clone())));
    (!places.is_empty()).then(|| problem!(PlanSurvivesLess { places, groups }))
}
