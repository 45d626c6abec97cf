//! Prepares the targets of a copy, and gives up those that cannot take it.

use std::collections::BTreeSet;
use std::time::Duration;

use codis_client::Net;
use codis_proto::meta::v1 as pb;
use futures_util::future::join_all;

use super::super::files::File;
use super::super::foreign_counts::ForeignCounts;
use super::super::formats::Converter;
use super::super::link::visit_replica;
use super::super::memory::Memory;
use super::super::plan::{GroupMaster, replica_records};
use super::super::trouble::Trouble;
use super::super::{Member, Servers};
use super::Copying;
use super::eviction::Counters;
use super::field_times::Skew;
use super::lane::{Lane, no_room};

impl<'p, M: Member, S: Servers, N: Net> Copying<'p, '_, M, S, N> {
    /// Opens connections to groups that receive their first keys.
    pub(super) async fn open_lanes(&mut self, groups: BTreeSet<u32>) -> Result<(), Trouble> {
        for group in groups {
            let place = self.plan.targets.get(&group);
            let Some(place) = place.filter(|_| !self.lanes.contains_key(&group)) else { continue };
            let file = self.mover.files.take()?;
            match self.open_lane(place, file).await {
                Ok(mut lane) => {
                    lane.skew =
                        Skew::measure(self.mover.net, &mut self.source, &mut lane.link).await?;
                    lane.converter = Converter::between(&mut self.source, &mut lane.link).await?;
                    self.lanes.insert(group, lane);
                }
                Err(trouble @ (Trouble::Lost(_) | Trouble::Stale)) => return Err(trouble),
                Err(trouble) => self.block(group, trouble),
            }
        }
        Ok(())
    }

    async fn open_lane(
        &self,
        place: &'p GroupMaster,
        file: File,
    ) -> Result<Lane<'p, N::Connection>, Trouble> {
        if self.destinations.are_of_change() {
            self.mover.compare(self.plan, place).await?;
        }
        let mut link = self.mover.open(place).await?;
        link.hurry(self.most);
        if !self.destinations.are_of_change() {
            self.mover.ensure_cleared((self.plan.source.group, place.group), &link.run_id)?;
        }
        let counters = Counters::of(&mut link).await?;
        let (target, count) = ((place.address.as_str(), link.run_id.as_str()), counters.evicted);
        self.mover.board.evicted(self.plan.source.group, target, count..count);
        let slots = self.slots().into_iter().filter(|(_, target)| *target == place.group);
        let counts = ForeignCounts::of_group(self.plan.source.group, slots.map(|(slot, _)| slot));
        let mut lane = Lane::new(place, (link, file), counts, counters);
        lane.must_fit = self.plan.must_fit.contains(&place.group);
        if lane.must_fit {
            lane.replica = Box::pin(self.smallest_replica(place.group)).await?;
        }
        Ok(lane)
    }

    /// The replica of a group whose `maxmemory` leaves the least room, of those that answer.
    async fn smallest_replica(&self, group: u32) -> Result<Option<(String, Memory)>, Trouble> {
        let mover = self.mover;
        let replicas = mover.member.read_stale(move |state| replica_records(state, group)).await?;
        let ask = async |server: &pb::Server| {
            let mut link = visit_replica(mover.net, server, mover.password).await.ok()?;
            let info = link.info(&["memory", "keyspace", "replication"]).await.ok()?;
            let mut memory = Memory::read(&info);
            if info.replication.is_syncing == Some(true) {
                // It may hold its old data and a part of the snapshot.
                memory.used_bytes =
                    self.lanes.get(&group).map_or(memory, |it| it.memory).used_bytes;
            }
            memory.max_bytes.map(|_| (server.address.clone(), memory))
        };
        // Clients may wait at a barrier, and a server that hangs must not hold them up.
        let asked = replicas.iter().filter(|_| self.most == Duration::MAX);
        let answers = join_all(asked.map(ask)).await.into_iter().flatten();
        Ok(answers
            .min_by_key(|(_, it)| (it.without_eviction().room_bytes(), !it.is_beyond_limit())))
    }

    /// Gives up the targets with a replica that could not keep the copies as a master. Its limit
    /// may have been lowered since the copy began, or it did not answer then.
    pub(super) async fn check_replicas(&mut self) -> Result<(), Trouble> {
        let is_due =
            |lane: &Lane<'_, _>| lane.must_fit && lane.foreign_counts.counts().next().is_some();
        let due = self.lanes.iter().filter(|(_, lane)| is_due(lane)).map(|(group, _)| *group);
        for group in due.collect::<Vec<u32>>() {
            let smallest = self.smallest_replica(group).await?;
            if let Some((server, memory)) = smallest.filter(|(_, it)| it.is_beyond_limit()) {
                self.block(group, no_room(&server, group, memory.can_evict()));
            }
        }
        Ok(())
    }

    /// Copies function libraries to the targets, if they may have changed.
    pub(in super::super) async fn bring_functions(&mut self) -> Result<(), Trouble> {
        if !std::mem::take(&mut self.has_new_functions) {
            return Ok(());
        }
        for group in self.slots().into_values().collect::<BTreeSet<u32>>() {
            let Some(place) = self.plan.targets.get(&group) else { continue };
            let mut target = self.mover.open(place).await?;
            self.mover.bring_functions(&mut self.source, &mut target, group).await?;
        }
        Ok(())
    }

    /// Gives up a target.
    pub(super) fn block(&mut self, group: u32, why: Trouble) {
        self.lanes.remove(&group);
        self.destinations.give_up(group);
        self.drop_left_out();
        self.blocked.insert(group, why);
    }
}
