//! Decides which groups a plan keeps or creates, and which servers each of them has.

use std::collections::{BTreeMap, BTreeSet};

use codis_conventions::text::count;
use codis_problems::problem;
use codis_proto::admin::v1::plan_shape_request::Mode;
use codis_proto::meta::v1 as pb;
use codis_state::goal;
use codis_state::spares::members;

use super::Planner;
use crate::server::shape::layout::{self, Candidate, Seats};
use crate::server::shape::wanted::{joiners, usual_size};
use crate::server::shape::world::{Condition, follows};

impl<'a> Planner<'a> {
    /// The group that a server is bound to; 0 for none. A spare may have taken its place there.
    fn pin(&self, address: &str) -> u32 {
        let is_away = self.data.spares.get(address).is_some_and(|spare| spare.former.is_some());
        let is_replaced = self.grouped.get(address).is_some_and(|(id, _)| {
            members(&self.data.groups[id]).all(|server| server.address != address)
        });
        self.listed.get(address).filter(|_| !is_away && !is_replaced).map_or(0, |server| server.gid)
    }

    /// The groups that the product is to have: those that servers are bound to, then present ones,
    /// then new ones.
    fn choose_groups(&self) -> Result<BTreeSet<u32>, String> {
        let wanted = self.wanted.groups;
        let pins = self.listed.keys().map(|address| self.pin(address));
        let mut chosen: BTreeSet<u32> = pins.filter(|id| *id != 0).collect();
        if chosen.len() > wanted {
            return Err(format!(
                "the servers name {} groups, but groups is {wanted}",
                chosen.len()
            ));
        }
        let mut present: Vec<&pb::Group> =
            self.data.groups.values().filter(|it| !it.servers.is_empty()).collect();
        let is_listed =
            |group: &pb::Group| members(group).any(|it| self.listed.contains_key(&*it.address));
        let has_slots =
            |group: &pb::Group| self.data.slots.iter().any(|slot| slot.group == group.id);
        if self.wanted.mode == Mode::Shrink {
            present.retain(|group| is_listed(group));
            chosen.retain(|id| present.iter().any(|group| group.id == *id));
        }
        present.sort_by_cached_key(|group| (!is_listed(group), !has_slots(group)));
        let new =
            (1..).filter(|id| self.data.groups.get(id).is_none_or(|it| it.servers.is_empty()));
        let new = new.take(if self.wanted.mode == Mode::Shrink { 0 } else { 2 * wanted });
        for id in present.iter().map(|group| group.id).chain(new) {
            if chosen.len() < wanted {
                chosen.insert(id);
            }
        }
        match chosen.is_empty() && !self.grouped.is_empty() {
            true => Err("none of the listed servers is in a group, so no group could stay".into()),
            false => Ok(chosen),
        }
    }

    /// The seats of a group, with those of its servers that stay.
    fn seats_of(&self, id: u32, usual: usize) -> Seats<'a> {
        let group = self.data.groups.get(&id).filter(|group| !group.servers.is_empty());
        let present = || group.into_iter().flat_map(members);
        let pinned = self.listed.keys().filter(|address| self.pin(address) == id).count();
        let awaited = joiners(self.data)
            .filter(|join| join.group == id && self.listed.contains_key(&*join.address));
        // A server that waits for its successor shares a seat with it.
        let leaves = || goal::running(self.data).into_iter().flat_map(|goal| &goal.leaves);
        let keeps_seat = |server: &&pb::Server| leaves().all(|it| it.address != server.address);
        let size = group.map_or(usual, |_| present().filter(keeps_seat).count() + awaited.count());
        let size = self.wanted.size.unwrap_or(size.max(pinned));
        let mut staying: Vec<_> =
            present().filter(|it| self.listed.contains_key(&*it.address)).collect();
        let master = present().next().map(|master| self.candidate(&master.address));
        staying.sort_by_key(|it| {
            let is_master = master.is_some_and(|master| master.address == it.address);
            (self.pin(&it.address) != id, !is_master, !it.in_step)
        });
        let staying: Vec<_> =
            staying.into_iter().take(size).map(|it| self.candidate(&it.address)).collect();
        let size = if self.wanted.mode == Mode::Shrink { staying.len() } else { size };
        Seats { size, master, staying, ..Seats::default() }
    }

    /// Decides which servers each group has.
    pub(super) fn seat(&mut self) -> Result<BTreeMap<u32, Seats<'a>>, String> {
        let (usual, wanted) = (usual_size(self.data), self.wanted);
        let ids = self.choose_groups()?.into_iter();
        let mut groups: BTreeMap<u32, Seats<'a>> =
            ids.map(|id| (id, self.seats_of(id, usual))).collect();
        for (address, (id, _)) in &self.grouped {
            let pin = self.pin(address);
            if ![0, *id].contains(&pin) {
                return Err(format!(
                    "{address} is in group {id}, not {pin}: correct the file. To move the server, \
                     apply a file without it first"
                ));
            }
        }
        let is_usable = |address: &&str| {
            let spare = self.data.spares.get(*address);
            self.looks.contains_key(*address) && spare.is_none_or(|spare| spare.former.is_none())
        };
        let outside = wanted.servers.iter().map(|server| server.addr.as_str()).filter(is_usable);
        let mut pool: Vec<_> = outside.map(|address| self.candidate(address)).collect();
        self.seat_fixed(&mut groups, &mut pool)?;
        // A spare with keys is no reason to refuse a plan that does not need it.
        let is_spoilt = |it: &Candidate<'_>| {
            !wanted.wipe.contains(it.address)
                && Condition::of(&self.looks[it.address]).obstacle("").is_some()
        };
        pool.sort_by_key(|it| is_spoilt(it) && !wanted.added.contains(it.address));
        let free: usize = groups.values().map(|seats| seats.size - seats.taken()).sum();
        if pool.len() < free {
            if let Some(join) = joiners(self.data).find(|it| !self.looks.contains_key(&it.address))
            {
                return Err(format!(
                    "{} is to join group {}, but does not answer: start it, or run `codis-admin \
                     scale --cancel` first",
                    join.address, join.group
                ));
            }
            return Err(format!(
                "{} more must be in the groups, but only {} can be used: add servers, or declare \
                 fewer groups or replicas",
                count(free, "server"),
                pool.len()
            ));
        }
        if let Some(extra) = pool[free..].iter().find(|it| wanted.added.contains(it.address)) {
            return Err(format!(
                "no group has room for {}: a new group needs {}. `codis-admin spare add` makes it a \
                 spare",
                extra.address,
                count(wanted.size.unwrap_or(usual), "server")
            ));
        }
        let choice = pool.iter().filter(|it| wanted.added.is_empty() && !is_spoilt(it)).count();
        pool.truncate(free.max(choice));
        let (ids, mut seats): (Vec<u32>, Vec<Seats<'a>>) = groups.into_iter().unzip();
        layout::fill(&mut seats, &mut pool);
        for (id, misfit) in ids.iter().zip(&seats).filter_map(|(id, it)| Some((id, it.misfit()?))) {
            let server = misfit.address;
            let reason = format!(
                "{server} cannot be a replica in group {id}: its release cannot read the master's \
                 snapshots, or it has less memory than the master uses"
            );
            self.plan.obstacles.push(problem!(NewServerUnfit { server, reason }));
        }
        Ok(ids.into_iter().zip(seats).collect())
    }

    /// Seats the servers that have no choice: those bound to a group, a master that comes with
    /// keys, and replicas of listed masters with these masters.
    fn seat_fixed(
        &mut self,
        groups: &mut BTreeMap<u32, Seats<'a>>,
        pool: &mut Vec<Candidate<'a>>,
    ) -> Result<(), String> {
        let is_intact = |it: &&Candidate<'a>| !self.wanted.wipe.contains(it.address);
        let is_filled = |it: &&Candidate<'a>| {
            matches!(Condition::of(&self.looks[it.address]), Condition::Filled(_))
        };
        let filled: Vec<_> = pool.iter().filter(is_intact).filter(is_filled).collect();
        // With several such masters, nobody knows which slots each one has.
        let keeper = match filled[..] {
            [only] if self.grouped.is_empty() && !self.data.has_served => Some(only.address),
            _ => None,
        };
        let leads = |master: &Candidate<'a>, replica: &Candidate<'a>| {
            is_intact(&replica)
                && replica.facts.zip(master.facts).is_some_and(|(it, of)| follows(it, of))
        };
        let is_leader = |it: &&Candidate<'a>| {
            Some(it.address) == keeper || pool.iter().any(|other| leads(it, other))
        };
        let leaders: Vec<Candidate<'a>> = pool.iter().filter(is_leader).copied().collect();
        let mut seated = BTreeSet::new();
        let pinned: BTreeSet<u32> = pool.iter().map(|it| self.pin(it.address)).collect();
        for leader in leaders {
            let is_free = |(id, seats): &(&u32, &mut Seats<'a>)| {
                let pin = self.pin(leader.address);
                seats.master.is_none() && if pin == 0 { !pinned.contains(id) } else { pin == **id }
            };
            if let Some((_, seats)) = groups.iter_mut().find(is_free) {
                seats.master = Some(leader);
                seats.fix(leader);
                seated.insert(leader.address);
            }
        }
        let mut kept: BTreeSet<&str> =
            keeper.into_iter().filter(|it| seated.contains(it)).collect();
        self.goal.keeper = kept.first().copied().unwrap_or_default().to_owned();
        let mut others: Vec<_> = pool.iter().filter(|it| !seated.contains(it.address)).collect();
        others.sort_by_key(|it| self.pin(it.address) == 0);
        for server in others {
            let pin = self.pin(server.address);
            let is_led =
                |seats: &Seats<'a>| seats.master.is_some_and(|master| leads(&master, server));
            let is_home = |(id, seats): &(&u32, &mut Seats<'a>)| match pin {
                0 => is_led(seats) && seats.taken() < seats.size,
                pin => pin == **id,
            };
            let Some((id, seats)) = groups.iter_mut().find(is_home) else { continue };
            if seats.taken() == seats.size {
                return Err(format!(
                    "group {id} has no room for {}: raise replicas",
                    server.address
                ));
            }
            kept.extend(is_led(seats).then_some(server.address));
            seats.fix(*server);
            seated.insert(server.address);
        }
        pool.retain(|server| !seated.contains(server.address));
        self.kept = kept;
        Ok(())
    }
}
