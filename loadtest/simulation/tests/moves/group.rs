//! The metadata group: the real state machine, with a log that only orders the commands.

use crate::plan::Bug;
use crate::world::{Event, World};
use codis_dataplane::topology::{Topology, from_group};
use codis_proto::meta::v1 as pb;
use codis_simulation::data::DbKey;
use codis_state::placement::Placement;
use codis_state::{State, VERSION};
use parking_lot::Mutex;
use pb::command::Change;
use std::collections::BTreeMap;
use std::sync::Arc;

/// In this many of 256 cases, a step is executed without its leader ever learning about it.
pub(crate) const REFUSED_LATE: u8 = 4;

/// The start of virtual time.
pub(crate) const UNIX_MS_AT_START: u64 = 1_700_000_000_000;

/// See the module's documentation.
pub(crate) struct Group {
    pub(crate) state: State,
    applied: u64,
    leader: usize,
    term: u64,
    /// The state of deposed leaders, and the index that they have applied.
    stale: BTreeMap<usize, (State, u64)>,
    pub(crate) now_us: u64,
}

/// The group, shared by the leaders and the world.
pub(crate) type SharedGroup = Arc<Mutex<Group>>;

impl Group {
    pub(crate) fn new() -> Self {
        Self {
            state: State::new(),
            applied: 0,
            leader: 0,
            term: 0,
            stale: BTreeMap::new(),
            now_us: 0,
        }
    }

    pub(crate) fn term(&self) -> u64 {
        self.term
    }

    pub(crate) fn leads(&self, leader: usize) -> bool {
        leader == self.leader
    }

    pub(crate) fn leader(&self) -> usize {
        self.leader
    }

    /// Elects a new leader. The old one keeps its state.
    pub(crate) fn elect(&mut self, leader: usize) {
        if self.term > 0 {
            self.stale.insert(self.leader, (self.state.clone(), self.applied));
        }
        self.leader = leader;
        self.term += 1;
    }

    pub(crate) fn seen_by(&self, leader: usize) -> &State {
        self.stale.get(&leader).map_or(&self.state, |(state, _)| state)
    }

    pub(crate) fn applied_at(&self, leader: usize) -> u64 {
        self.stale.get(&leader).map_or(self.applied, |(_, applied)| *applied)
    }

    pub(crate) fn tick(&mut self, now_us: u64) {
        self.now_us = now_us;
    }
}

impl World {
    /// Applies a command, and reports the result to everyone.
    pub(crate) fn apply(&mut self, change: Change, expect_epoch: u64) -> pb::Outcome {
        self.tell(|| format!("the group applies {change:?}"));
        let is_done =
            matches!(&change, Change::PlacementAdvance(it) if it.step() == pb::PlacementStep::Done);
        let hands_over =
            matches!(&change, Change::SlotActionAdvance(it) if it.step() == pb::SlotStep::Done);
        let owners = (is_done || hands_over).then(|| {
            self.note_safe_copies();
            self.owners()
        });
        let (outcome, before, after) = {
            let mut group = self.group.lock();
            let before = group.state.epoch();
            group.applied += 1;
            let command = pb::Command {
                version: VERSION,
                // The clocks of members differ.
                time_unix_ms: group.applied.wrapping_mul(0x9e37_79b9_7f4a_7c15),
                expect_epoch,
                change: Some(change),
                ..pb::Command::default()
            };
            let index = group.applied;
            let outcome = group.state.apply_command(index, &command);
            (outcome, before, group.state.epoch())
        };
        self.tell(|| format!("  epoch {after}: {:?}", outcome.result));
        if is_done && matches!(outcome.result, Some(pb::outcome::Result::Accepted(_))) {
            self.placed += 1;
        }
        if let Some(owners) = owners {
            self.note_handovers(owners);
        }
        if after > before {
            self.publish();
        }
        self.notify_applied();
        outcome
    }

    /// Like [`World::apply`], for changes that cannot be refused.
    pub(crate) fn must_apply(&mut self, change: Change) -> pb::Outcome {
        let outcome = self.apply(change, 0);
        if let Some(pb::outcome::Result::Refused(refused)) = &outcome.result {
            self.fail(format!("the state refuses what it must not: {}", refused.message));
        }
        outcome
    }

    /// The newest topology. No leader admits servers here, so proxies use any process.
    fn newest_topology(&self) -> pb::Topology {
        let mut topology = self.group.lock().state.topology().clone();
        topology.groups.iter_mut().for_each(|group| group.checks_run = false);
        topology
    }

    /// Sends the newest topology to every proxy.
    fn publish(&mut self) {
        let topology = self.newest_topology();
        let epoch = topology.epoch;
        match from_group(&topology, "") {
            Ok(topology) => drop(self.topologies.insert(epoch, Arc::new(topology))),
            Err(wrong) => return self.fail(format!("the topology of epoch {epoch}: {wrong}")),
        }
        for proxy in 0..self.plan.proxies {
            self.send_topology(proxy);
        }
    }

    pub(crate) fn send_topology(&mut self, proxy: usize) {
        let epoch = self.group.lock().state.epoch();
        // A proxy that is cut off from the group makes its clients wait until it is connected
        // again.
        let slow = self.servers_may_fail() && self.rng.u8(..12) == 0;
        let slow = slow || self.plan.bug == Bug::RulesEarly && proxy > 0;
        let delay = if slow { 400_000 } else { 4_000 };
        let life = self.proxies[proxy].life;
        self.soon(delay, Event::Topology { proxy, life, epoch });
    }

    pub(crate) fn topology(&self, epoch: u64) -> Arc<Topology> {
        Arc::clone(&self.topologies[&epoch])
    }

    /// The change of placement rules that is in progress.
    pub(crate) fn rules_change(&self) -> Option<pb::PlacementChange> {
        rules(self.group.lock().state.data()).change
    }

    /// An injected bug: a topology with the coming rules, in place of one that holds requests back.
    pub(crate) fn with_coming_rules(&self, epoch: u64) -> Option<Arc<Topology>> {
        let mut topology = self.newest_topology();
        let placing = |slot: &pb::TopologySlot| slot.kind() == pb::SlotKind::Placing;
        if topology.epoch != epoch || !topology.slots.iter().any(placing) {
            return None;
        }
        topology.placement = self.rules_change()?.rules;
        for slot in topology.slots.iter_mut().filter(|slot| placing(slot)) {
            slot.set_kind(pb::SlotKind::Stable);
        }
        from_group(&topology, "").ok().map(Arc::new)
    }

    /// The group that owns a key, according to the newest state.
    pub(crate) fn owner(&self, place: &DbKey) -> u32 {
        let group = self.group.lock();
        let data = group.state.data();
        data.slots[slot_by(&rules(data).rules, place)].group
    }

    /// The slot of a key.
    pub(crate) fn slot_of(&self, place: &DbKey) -> u32 {
        slot_by(&rules(self.group.lock().state.data()).rules, place) as u32
    }

    /// Whether a key is about to move to a group.
    pub(crate) fn is_pending_target(&self, target: u32, place: &DbKey) -> bool {
        let group = self.group.lock();
        let data = group.state.data();
        let rules = rules(data);
        let slot = &data.slots[slot_by(&rules.rules, place)];
        let comes = |change: pb::PlacementChange| {
            data.slots[slot_by(&change.rules, place)].group == target && slot.group != target
        };
        slot.action.as_ref().is_some_and(|action| action.target == target)
            || rules.change.is_some_and(comes)
    }

    /// Whether a key is about to change its owner.
    pub(crate) fn is_at_barrier(&self, place: &DbKey) -> bool {
        let group = self.group.lock();
        let data = group.state.data();
        let rules = rules(data);
        let slot = &data.slots[slot_by(&rules.rules, place)];
        let phase = slot.action.as_ref().and_then(|action| action.phase.as_ref());
        let change = rules.change.and_then(|change| change.phase);
        matches!(phase, Some(pb::slot_action::Phase::Preparing(_)))
            || matches!(change, Some(pb::placement_change::Phase::Preparing(_)))
    }
}

fn rules(data: &pb::State) -> pb::Placement {
    data.placement.clone().unwrap_or_default()
}

fn slot_by(rules: &[pb::PlacementRule], (database, key): &DbKey) -> usize {
    let placement = Placement::of(rules).expect("the state has checked them");
    usize::from(placement.place(*database, key))
}
