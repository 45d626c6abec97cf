//! Decides which spare replaces which replica, and names the spares that could replace none.

use std::collections::BTreeSet;

use codis_conventions::text::bytes;
use codis_problems::{Problem, problem};
use codis_proto::meta::v1 as pb;
use codis_reconcile::{Observation, can_follow};
use codis_state::settings::{self, Setting};
use codis_state::spares::members;

use super::wanted::leaves;
use super::world::{Next, Step, SyncBudget, World, memory_limit};

/// Nothing is replaced while at least this many machines have servers that are down, if they are
/// also more than one in [`DOWN_SHARE`]. Then the cause is more likely a network or a zone.
const DOWN_MANY: usize = 3;
const DOWN_SHARE: usize = 4;

/// A spare that is ready.
#[derive(Clone, Copy)]
struct Offer<'a> {
    address: &'a str,
    zone: &'a str,
    seen: &'a Observation,
}

/// A group that has lost a server, or might.
#[derive(Clone, Copy)]
struct Vacancy<'a> {
    group: &'a pb::Group,
    lost: &'a pb::Server,
    /// The master that a spare would follow.
    master: (&'a pb::Server, &'a Observation),
}

/// Why a spare must not fill a vacancy. The last is the easiest to mend.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Unfit {
    Near,
    Old,
    /// It needs this many bytes.
    Small(std::cmp::Reverse<u64>),
}

/// Gives a spare to each group with a replica that has been down for `replace_after`.
pub(super) fn replace(world: &World<'_>, syncs: &mut SyncBudget, next: &mut Next) {
    let data = world.data;
    let after_ms = settings::number(data, Setting::ReplaceAfter).div_ceil(1000);
    let is_offered = |(address, spare): &(&String, &pb::Spare)| {
        !spare.leaves
            && spare.former.is_none()
            && world.reserved_for(address).is_none()
            && !world.is_leaving(address)
    };
    let pool: Vec<_> = data.spares.iter().filter(is_offered).collect();
    if after_ms == 0 || pool.is_empty() {
        return;
    }
    let offers = pool.into_iter().filter_map(|(address, spare)| {
        Some(Offer { address, zone: &spare.datacenter, seen: world.ready(address)? })
    });
    let mut offers: Vec<_> = offers.collect();
    // A standby needs spares for new groups too.
    let idle = offers.iter().filter(|_| world.standby.is_none());
    next.problems.extend(idle.filter_map(|offer| useless(world, offer)));
    offers.retain(|offer| !world.shunned.contains(offer.address));
    let due = data.groups.values().filter_map(|group| {
        let is_due = |it: &&pb::Server| {
            world.down_ms(&it.address).is_some_and(|ms| ms >= after_ms)
                && !leaves(data, group.id, it)
                && it.replaced_by == 0
                && !world.is_leaving(&it.address)
        };
        let (first, lost) = (group.servers.first()?, world.replicas(group).find(is_due)?);
        // A standby's spare gets the data from the leader, so the first server is only its model.
        let model = world.facts.get(&first.address).filter(|_| world.standby.is_some());
        let master = model.map(|polled| &polled.last).or_else(|| world.master(group))?;
        Some(Vacancy { group, lost, master: (first, master) })
    });
    let mut due: Vec<_> = due.collect();
    if let Some(problem) = too_many_down(world).filter(|_| !due.is_empty()) {
        return next.problems.push(problem);
    }
    // A group with a choice must not take the only spare that suits another.
    due.sort_by_cached_key(|it| {
        offers.iter().filter(|offer| it.rate(world, offer).is_ok()).count()
    });
    for vacancy @ Vacancy { group, lost, master } in due {
        let rated = offers.iter().enumerate();
        match rated.filter_map(|(at, it)| Some((vacancy.rate(world, it).ok()?, at))).min() {
            Some((_, at)) if syncs.take(world, group.id) => {
                let offer = offers.remove(at);
                next.steps.push(Step::Join(pb::SpareUse {
                    address: offer.address.to_owned(),
                    group: group.id,
                    run_id: offer.seen.stored_run_id().to_owned(),
                    syncs: world.standby.is_none(),
                    replaces: lost.address.clone(),
                }));
            }
            Some(_) => {}
            None => {
                let (server, size) = (&lost.address, bytes(memory_needed(master.1)));
                next.problems.push(problem!(NoSpareFits { server, group: group.id, size }));
            }
        }
    }
}

/// The servers of one machine count as one failure.
fn too_many_down(world: &World<'_>) -> Option<Problem> {
    let all = || world.data.groups.values().flat_map(members).map(|it| it.address.as_str());
    let down = || all().filter(|it| world.down_ms(it).is_some() && !world.is_leaving(it));
    let machine = |address| world.machines.of(address);
    let machines = BTreeSet::from_iter(down().map(machine)).len();
    let is_many = machines * DOWN_SHARE > BTreeSet::from_iter(all().map(machine)).len();
    (machines >= DOWN_MANY && is_many)
        .then(|| problem!(TooManyDown { count: down().count(), total: all().count(), machines }))
}

/// Why a spare could replace no server, whichever failed.
fn useless(world: &World<'_>, offer: &Offer<'_>) -> Option<Problem> {
    let mut mildest = None;
    for group in world.data.groups.values() {
        for lost in members(group) {
            let Some(master) = members(group).find(|it| it.address != lost.address) else {
                continue;
            };
            // Unknown is not unfit.
            let seen = world.facts.get(&master.address).filter(|it| memory_limit(&it.last) > 0)?;
            let vacancy = Vacancy { group, lost, master: (master, &seen.last) };
            mildest = mildest.max(Some(vacancy.rate(world, offer).err()?));
        }
    }
    let server = offer.address;
    match mildest {
        Some(Unfit::Near) => Some(problem!(SpareTooNear { server })),
        Some(Unfit::Old) => Some(problem!(SpareTooOld { server })),
        Some(Unfit::Small(size)) => Some(problem!(SpareTooSmall { server, size: bytes(size.0) })),
        None => world.data.has_served.then(|| problem!(SpareWithoutReplicas { server })),
    }
}

/// A replica may become the master, so it needs as much memory as that may use.
fn memory_needed(master: &Observation) -> u64 {
    let memory = &master.info.memory;
    match memory.limit_bytes() {
        None => memory.used_bytes.map_or(0, |used| used + used / 10),
        _ => memory_limit(master),
    }
}

impl Vacancy<'_> {
    /// How badly a spare suits it. A spare shares the master's machine or zone only if the lost
    /// server did.
    fn rate(
        &self,
        world: &World<'_>,
        offer: &Offer<'_>,
    ) -> Result<(usize, usize, bool, u64), Unfit> {
        let Self { group, lost, master: (first, master) } = *self;
        let machine = |address| world.machines.of(address);
        let on_machine = |it: &pb::Server| machine(offer.address) == world.machines.of(&it.address);
        let in_zone = |zone: &str, it: &pb::Server| {
            !zone.is_empty() && zone.eq_ignore_ascii_case(&it.datacenter)
        };
        if on_machine(first) && !on_machine(lost)
            || in_zone(offer.zone, first) && !in_zone(&lost.datacenter, first)
        {
            return Err(Unfit::Near);
        }
        if !can_follow(offer.seen, master) {
            return Err(Unfit::Old);
        }
        if memory_limit(offer.seen) < memory_needed(master) {
            return Err(Unfit::Small(std::cmp::Reverse(memory_needed(master))));
        }
        let others = || members(group).filter(|other| other.address != lost.address);
        let machines = others().filter(|other| on_machine(other)).count();
        let zones = others().filter(|other| in_zone(offer.zone, other)).count();
        // The master could not follow a newer release after a failover. Large spares are saved.
        Ok((machines, zones, !can_follow(master, offer.seen), memory_limit(offer.seen)))
    }
}
