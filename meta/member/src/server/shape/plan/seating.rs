//! Decides which groups a plan keeps or creates, and which servers each of them has.

use std::collections::{BTreeMap, BTreeSet};

use codis_conventions::text::{bytes, count};
use codis_problems::{Problem, Reason, problem};
use codis_proto::admin::v1::plan_shape_request::Mode;
use codis_proto::meta::v1 as pb;
use codis_reconcile::can_follow;
use codis_state::goal;
use codis_state::spares::members;

use super::Planner;
use crate::server::shape::layout::{self, Candidate, Seats, masters};
use crate::server::shape::wanted::{joiners, leaves, usual_size};
use crate::server::shape::world::{Condition, follows, memory_limit};

/// Why a joining server cannot follow the master of its group.
fn unfit(group: u32, seats: &Seats<'_>) -> Option<Problem> {
    let Candidate { address: server, facts, .. } = seats.misfit()?;
    let master = seats.master.or(seats.joining.first().copied()).and_then(|it| it.facts);
    let why = match facts.zip(master).filter(|it| can_follow(it.0, it.1)) {
        Some((replica, master)) => format!(
            "it has {} of memory, and the master uses {}. Raise its maxmemory, or move slots away \
             from that group first",
            bytes(memory_limit(replica)),
            bytes(master.info.memory.used_bytes.unwrap_or(0))
        ),
        None => "its release cannot read the master's snapshots".to_owned(),
    };
    let reason = format!("{server} cannot be a replica in group {group}: {why}");
    Some(problem!(NewServerUnfit { server, reason: Reason::quote(reason) }))
}

impl<'a> Planner<'a> {
    /// The group that a server is bound to; 0 for none. A spare may have taken its place there.
    pub(super) fn pin(&self, address: &str) -> u32 {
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
        let is_whole =
            |group: &pb::Group| members(group).all(|it| self.listed.contains_key(&*it.address));
        let was_drained = |id| goal::running(self.data).is_some_and(|it| it.drained.contains(&id));
        present.sort_by_cached_key(|it| {
            (!is_listed(it), !has_slots(it), was_drained(it.id), !is_whole(it))
        });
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

    /// The seats of the chosen groups, with those of their servers that stay, and those that a
    /// running goal brings.
    fn seats(&self, usual: usize) -> Result<BTreeMap<u32, Seats<'a>>, String> {
        let (data, ids) = (self.data, self.choose_groups()?);
        let awaited: Vec<_> =
            joiners(data).filter(|join| self.listed.contains_key(&*join.address)).collect();
        // A replica that comes with its master is seated with that.
        let brings_data = |join: &&pb::goal::Join| {
            let spare = data.spares.get(&join.address).filter(|it| it.expendable_run.is_empty());
            spare.and(self.looks.get(&join.address)).is_some_and(|seen| !seen.is_master())
        };
        // A repeated command keeps the seats. So does any during an exchange, where they depend on
        // each other.
        let running = goal::running(data).filter(|goal| {
            let is_transfer = |it: &pb::goal::Leave| goal::destination(goal, &it.address).is_some();
            let is_known = |(address, _): (&&str, _)| {
                let zone = self.candidate(address).zone;
                self.grouped.contains_key(address)
                    || data.spares.get(*address).is_some_and(|spare| spare.datacenter == zone)
            };
            self.wanted.mode != Mode::Shrink
                && !awaited.iter().any(brings_data)
                && (goal.leaves.iter().any(is_transfer)
                    || goal.keeper.is_empty()
                        && data.has_served
                        && self.listed.iter().all(is_known))
        });
        let is_on_its_way = |join: &&&'a pb::goal::Join| {
            let is_possible = |goal: &pb::Goal| match self.grouped.get(&*join.address) {
                Some((from, _)) => ids.contains(from) != goal.drained.contains(from),
                None => self.looks.contains_key(&join.address) && self.pin(&join.address) == 0,
            };
            ids.contains(&join.group) && running.is_some_and(is_possible)
        };
        let transfers: Vec<_> = awaited.iter().filter(is_on_its_way).copied().collect();
        let pins: Vec<u32> = self.listed.keys().map(|address| self.pin(address)).collect();
        let seats_of = |id: u32| {
            let group = data.groups.get(&id).filter(|group| !group.servers.is_empty());
            let present = || group.into_iter().flat_map(members);
            let pinned = pins.iter().filter(|pin| **pin == id).count();
            // A server that waits for its successor shares a seat with it.
            let seated = present().filter(|it| !leaves(data, id, it)).count();
            let awaited = awaited.iter().filter(|join| join.group == id).count();
            let size = group.map_or(usual, |_| seated + awaited);
            let size = self.wanted.size.unwrap_or(size.max(pinned));
            let is_given =
                |it: &&pb::Server| transfers.iter().any(|join| join.address == it.address);
            let listed = present().filter(|it| self.listed.contains_key(&*it.address));
            let master = present().next().map(|master| self.candidate(&master.address));
            let gives = present().any(|it| is_given(&it));
            let mut seats = Seats { size, master, gives, ..Seats::default() };
            seats.keep(
                listed.filter(|it| !is_given(it)).map(|it| self.candidate(&it.address)).collect(),
            );
            if self.wanted.mode == Mode::Shrink {
                seats.size = seats.staying.len();
            }
            let coming = transfers.iter().filter(|join| join.group == id);
            for join in coming.take(seats.size - seats.taken()) {
                seats.fix(self.candidate(&join.address));
            }
            (id, seats)
        };
        Ok(ids.iter().copied().map(seats_of).collect())
    }

    /// The servers that lose their seats, and could take others. Slots wait for new groups, so
    /// these cannot wait for the servers of drained ones.
    fn unseated(&self, groups: &BTreeMap<u32, Seats<'a>>) -> Vec<Candidate<'a>> {
        let seated: BTreeSet<&str> =
            groups.values().flat_map(Seats::all).map(|it| it.address).collect();
        let has_new = groups.values().any(|seats| seats.master.is_none());
        let is_free = |it: &Candidate<'_>| match groups.get(&it.group) {
            Some(seats) => it.is_sound && seats.taken() == seats.size,
            None => !has_new && self.facts.get(it.address).is_some_and(|it| it.error.is_none()),
        };
        let all = self.data.groups.values().flat_map(members).map(|it| it.address.as_str());
        let all = all.filter(|it| self.listed.contains_key(it) && !seated.contains(it));
        all.map(|address| self.candidate(address)).filter(is_free).collect()
    }

    /// Decides which servers each group has.
    pub(super) fn seat(&mut self) -> Result<BTreeMap<u32, Seats<'a>>, String> {
        let (usual, wanted) = (usual_size(self.data), self.wanted);
        let mut groups = self.seats(usual)?;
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
        let fixed: BTreeSet<&str> =
            groups.values().flat_map(|it| &it.joining).map(|it| it.address).collect();
        pool.retain(|it| !fixed.contains(it.address));
        self.seat_fixed(&mut groups, &mut pool)?;
        // A spare with keys is no reason to refuse a plan that does not need it.
        let is_spoilt = |it: &Candidate<'_>| {
            let condition = self.looks.get(it.address).map(Condition::of);
            !wanted.wipe.contains(it.address)
                && condition.is_some_and(|it| it.obstacle("").is_some())
        };
        pool.sort_by_key(|it| is_spoilt(it) && !wanted.added.contains(it.address));
        let free: usize = groups.values().map(|seats| seats.size - seats.taken()).sum();
        let is_silent = |it: &&pb::goal::Join| {
            !self.looks.contains_key(&it.address) && !self.grouped.contains_key(&*it.address)
        };
        let usable = pool.iter().filter(|it| !is_spoilt(it) || wanted.added.contains(it.address));
        let (usable, unseated) = (usable.count(), self.unseated(&groups));
        if (usable + 1..=usable + unseated.len()).contains(&free) {
            pool.truncate(usable);
            for server in &unseated {
                groups.entry(server.group).and_modify(|seats| seats.gives = true);
            }
            pool.extend(unseated);
        }
        if pool.len() < free {
            if let Some(join) = joiners(self.data).find(is_silent) {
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
        let has_drained = pool.iter().any(|it| it.group != 0 && !ids.contains(&it.group));
        layout::fill(&mut seats, &mut pool, !has_drained);
        if seats.iter().any(Seats::is_blocked) {
            let why = "groups would wait for each other's servers: run `codis-admin scale --cancel` first";
            return Err(why.to_owned());
        }
        // A plan that changes no group changes no master.
        let staying: usize = seats.iter().map(|it| it.staying.len()).sum();
        let changes = free > 0
            || staying < self.data.groups.values().flat_map(members).count()
            || goal::running(self.data).is_some_and(|goal| !goal.masters.is_empty());
        let may_promote = |at: usize| {
            let group = self.data.groups.get(&ids[at]);
            let is_quiet = group.is_some_and(|it| it.promotion_failure_code.is_none());
            changes
                && is_quiet
                && wanted.mode != Mode::Shrink
                && self.data.sentinels.is_empty()
                && !codis_state::pairing::is_standby(self.data)
        };
        masters::spread(&mut seats, may_promote);
        self.plan.obstacles.extend(ids.iter().zip(&seats).filter_map(|(id, it)| unfit(*id, it)));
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
        let is_replica = |it: &&Candidate<'a>| it.facts.is_some_and(|seen| seen.is_linked());
        let replicas: Vec<_> = pool.iter().filter(is_replica).copied().collect();
        let is_leader = |it: &&Candidate<'a>| {
            Some(it.address) == keeper || replicas.iter().any(|other| leads(it, other))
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
        others.retain(|it| it.is_pinned || is_replica(it));
        others.sort_by_key(|it| !it.is_pinned);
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
