//! A promotion as the state has it.

use std::collections::BTreeMap;

use codis_problems::{Reason, reason};
use codis_proto::meta::v1 as pb;
use codis_state::promotion::fenced_groups;
use pb::promotion::Phase;

use crate::failover::group::Group;
use crate::fence::barriers;
use crate::server::recency::Recency;
use crate::server::versions::can_follow;
use crate::server::{Observation, Polled, is_incomplete};
use crate::timeouts::{Distance, Timeouts};

/// A promotion as recorded in the state, with everything needed to drive it.
#[derive(Debug, Clone)]
pub(super) struct View {
    pub(super) group: u32,
    pub(super) target: String,
    /// The run id that the target had when the leader last polled it.
    pub(super) target_run: String,
    pub(super) previous: String,
    pub(super) epoch: u64,
    pub(super) phase: Phase,
    pub(super) promotion: pb::Promotion,
    /// The servers of the group. The target is their master from the phase Finished on.
    pub(super) servers: Group,
    /// The replica from which the target of a failover must copy the last writes.
    pub(super) donor: Option<String>,
    pub(super) barrier: barriers::Barrier,
    /// See [`View::measure`].
    pub(super) distance: Distance,
    /// The previous master is gone, or has lost data.
    pub(super) is_failover: bool,
    /// The data of a failover's target when it was chosen; empty if an operator chose it.
    pub(super) data: Recency,
    /// The replicas were cut off from the previous master beforehand.
    pub(super) cut_off: bool,
    /// The run ids of those that were, by address.
    pub(super) compared: BTreeMap<String, String>,
    /// The previous master of a failover is shutting down, and still answers.
    pub(super) shutdown: bool,
    /// The epoch of the whole state.
    pub(super) state_epoch: u64,
}

impl View {
    pub(super) fn of(state: &pb::State, id: u32) -> Option<View> {
        let group = state.groups.get(&id)?;
        let promotion = group.promotion.as_ref()?;
        let phase = promotion.phase?;
        let is_target = |server: &&pb::Server| server.address == promotion.target;
        let target = group.servers.iter().find(is_target);
        Some(View {
            group: id,
            target: promotion.target.clone(),
            target_run: target.map(|server| server.run_id.clone()).unwrap_or_default(),
            previous: promotion.previous.clone(),
            epoch: promotion.epoch,
            phase,
            promotion: promotion.clone(),
            servers: Group::of(state, id)?,
            donor: promotion.failover.iter().map(|it| it.donor.clone()).find(|it| !it.is_empty()),
            barrier: barriers::Barrier::of(state, promotion.epoch, &fenced_groups(id, promotion)),
            distance: Distance::default(),
            is_failover: promotion.failover.is_some(),
            data: promotion
                .failover
                .as_ref()
                .map_or(Recency::Empty, |it| Recency::from_stored(it.tick, it.acks)),
            cut_off: promotion.failover.as_ref().is_some_and(|failover| failover.cut_off),
            compared: promotion.failover.iter().flat_map(|it| it.compared.clone()).collect(),
            shutdown: promotion.failover.as_ref().is_some_and(|failover| failover.shutdown),
            state_epoch: state.epoch,
        })
    }

    /// Reads the same promotion from a later state, unless its phase has changed.
    pub(super) fn in_same_phase(&self) -> impl FnOnce(&pb::State) -> Option<View> + use<> {
        let (id, epoch, phase) = (self.group, self.epoch, self.phase);
        let is_it = move |it: &View| it.epoch == epoch && it.phase == phase;
        move |state| View::of(state, id).filter(is_it)
    }

    /// Adds the time that the network takes to the barrier's deadline.
    pub(super) fn measure(&mut self, timeouts: &Timeouts) {
        let servers = self.servers.replicas.iter().chain([&self.servers.master]);
        self.distance = timeouts.distance(servers.map(|server| server.address.as_str()));
        self.barrier.length = self.distance.barrier(self.barrier.length);
    }

    /// The order that keeps the target from following again.
    pub(super) fn final_order(&self) -> u64 {
        self.epoch + 1
    }

    /// Whether `target` has stopped following for this promotion, with all data. After a failover,
    /// the data of the target is all there is, unless it has a donor.
    pub(super) fn is_detached(&self, target: &Observation) -> bool {
        let has_all = [self.epoch, self.final_order()].contains(&target.order());
        target.is_master() && (has_all || self.is_failover && self.donor.is_none())
    }

    /// Refuses a target that has skipped commands, unless the failover has accepted that. Neither
    /// its offset nor the order shows it.
    pub(super) fn refuse_incomplete(&self, target: &Observation) -> Result<(), Reason> {
        let record = self.servers.replica(&self.target);
        if self.is_failover && self.donor.is_none()
            || !record.is_some_and(|it| is_incomplete(&target.info, it))
        {
            return Ok(());
        }
        Err(reason!(SkippedCommands { server: self.target }))
    }

    /// Refuses a target that could not keep the data of `master`. If that one is about to stop, a
    /// failover would only lose more.
    pub(super) fn refuse_too_small(
        &self,
        master: &Observation,
        target: &Observation,
    ) -> Result<(), Reason> {
        let must_fit = !self.servers.accepts_small_master && !master.is_stopping();
        match must_fit && target.is_too_small_beside(master) {
            true => Err(reason!(SuccessorTooSmall { server: self.target, group: self.group })),
            false => Ok(()),
        }
    }

    /// The same for a target that would expire keys early. Replication gives it their deadlines.
    pub(super) fn refuse_clock_ahead(
        &self,
        master: &Observation,
        target: &Observation,
    ) -> Result<(), Reason> {
        let Some(ahead_ms) = target.clock_ahead_of(master).filter(|_| !master.is_stopping()) else {
            return Ok(());
        };
        let seconds = (ahead_ms + 500) / 1000;
        Err(reason!(SuccessorClockAhead { server: self.target, master: self.previous, seconds }))
    }

    /// The same for a target that too few servers could follow, so that it would refuse writes.
    pub(super) fn refuse_too_new(
        &self,
        master: &Observation,
        target: &Observation,
        polls: &BTreeMap<String, Polled>,
    ) -> Result<(), Reason> {
        let needed = u64::from(self.servers.minimum_acks).max(target.min_replicas().unwrap_or(0));
        let others = self.servers.replicas.iter().filter(|it| it.address != self.target);
        // A server that is down, or is a master with keys of its own, follows neither of the two.
        let follow = others.filter_map(|server| match polls.get(&server.address) {
            None => Some(true),
            Some(polled) => {
                let seen =
                    polled.answer().filter(|it| !it.is_master() || it.keys_of_clients() == 0);
                seen.map(|seen| can_follow(seen, target))
            }
        });
        let follow = follow.chain([can_follow(master, target)]);
        let (able, unable): (Vec<bool>, Vec<bool>) = follow.partition(|can| *can);
        let is_short = !unable.is_empty() && (able.len() as u64) < needed;
        match !master.is_stopping() && is_short {
            true => Err(reason!(SuccessorTooNew { server: self.target, needed })),
            false => Ok(()),
        }
    }

    /// The server whose last write the target waits for.
    pub(super) fn source(&self) -> &String {
        self.donor.as_ref().unwrap_or(&self.previous)
    }
}
