//! The changes of each slot since this shard began to follow the topology.
//!
//! A SCAN takes many requests, and slots may change their servers between them. At its end, SCAN
//! has to know which slots did, so that it can search where their keys are now. See
//! README.md in this folder for the argument.

use crate::engine::core::routing::forward::numbers;
use crate::slots::SLOT_COUNT;
use crate::topology::{Address, Process, SlotState, Topology};
use std::collections::VecDeque;
use std::sync::Arc;

/// How many lists of groups are kept. A SCAN begins again if its list is no longer among them.
const GROUP_LISTS_MAX: usize = 256;

/// The numbers of the groups, in ascending order, in consecutive epochs that the shard has seen.
#[derive(Debug)]
struct GroupList {
    first_epoch: u64,
    last_epoch: u64,
    numbers: Vec<u16>,
}

/// The changes of one slot, as epochs.
#[derive(Debug, Clone, Copy, Default)]
struct Changes {
    /// When the newest change of its servers began.
    began: u64,
    /// Since when its servers have been the present ones; `u64::MAX` while its keys are moving.
    quiet: u64,
    /// The value of `quiet` before the newest change.
    before: u64,
}

/// The changes of all slots.
#[derive(Debug)]
pub(crate) struct History {
    /// The epoch since which changes are known.
    known_since: u64,
    /// There has been a topology.
    began: bool,
    /// Servers whose fence says that there are newer topologies. These may have moved a slot away
    /// and back.
    shut_out: Vec<Address>,
    slots: Box<[Changes; SLOT_COUNT]>,
    /// The newest comes first.
    groups: VecDeque<GroupList>,
}

impl Default for History {
    fn default() -> Self {
        let slots = Box::new([Changes::default(); SLOT_COUNT]);
        Self { known_since: 0, began: false, shut_out: Vec::new(), slots, groups: VecDeque::new() }
    }
}

/// A master, and its process if the topology names it. A restarted one orders its keys differently.
type Master<'a> = (&'a Address, Option<Process>);

/// The server that has a slot's keys.
#[derive(PartialEq, Eq)]
enum Holder<'a> {
    Nobody,
    One(Master<'a>),
    /// The keys are moving, or may be, because other proxies may have a newer topology. Both are
    /// the same if the slot is locked, because its master may be about to change.
    Two(Master<'a>, Master<'a>),
}

impl<'a> Holder<'a> {
    fn of(topology: &'a Topology, slot: usize) -> Self {
        let master = |group| (&topology.group(group).master, topology.group(group).tenure.process);
        let slot = topology.slots[slot];
        match slot.state {
            SlotState::Offline => Self::Nobody,
            SlotState::Stable(group) if slot.locked => Self::Two(master(group), master(group)),
            SlotState::Stable(group) => Self::One(master(group)),
            SlotState::Preparing { from, to } | SlotState::Migrating { from, to, .. } => {
                Self::Two(master(from), master(to))
            }
        }
    }
}

impl Changes {
    /// Records a topology with this epoch.
    fn pass(&mut self, epoch: u64, old: &Holder<'_>, new: &Holder<'_>) {
        if old == new {
            return;
        }
        let ends = match (old, new) {
            (Holder::Two(from, to), Holder::One(master)) => from == master || to == master,
            _ => false,
        };
        // Topologies were skipped. The slot moved to the server that it now leaves by a separate
        // change.
        let leapt =
            matches!((old, new), (Holder::One(master), Holder::Two(from, _)) if from != master);
        if !ends {
            self.before = if leapt { epoch } else { self.quiet.min(epoch) };
            self.began = epoch;
        }
        self.quiet = if matches!(new, Holder::Two(..)) { u64::MAX } else { epoch };
    }
}

impl History {
    /// Records the changes of a newer topology.
    pub(crate) fn pass(&mut self, old: &Topology, new: &Topology) {
        // All slots are locked when placement rules change, but that topology may have been
        // skipped.
        let moves_keys = old.placement != new.placement;
        for (slot, changes) in self.slots.iter_mut().enumerate() {
            let (old, new_holder) = (Holder::of(old, slot), Holder::of(new, slot));
            match moves_keys && old == new_holder {
                true => changes.pass(new.epoch, &Holder::Nobody, &new_holder),
                false => changes.pass(new.epoch, &old, &new_holder),
            }
        }
        self.list_groups(new);
        if self.is_blind() {
            self.known_since = new.epoch;
            (self.began, self.shut_out) = (true, Vec::new());
        }
    }

    fn list_groups(&mut self, topology: &Topology) {
        let (epoch, numbers) = (topology.epoch, numbers(topology));
        // Without a metadata group, each proxy counts its own epochs. An earlier list of this proxy
        // then says nothing about the cursors of another one.
        if topology.groups.iter().any(|group| group.tenure.failover_epoch.is_none()) {
            self.groups.retain(|list| list.numbers == numbers);
        }
        match self.groups.front_mut() {
            Some(newest) if newest.numbers == numbers && newest.last_epoch + 1 == epoch => {
                newest.last_epoch = epoch;
            }
            _ => {
                self.groups.truncate(GROUP_LISTS_MAX - 1);
                self.groups.push_front(GroupList {
                    first_epoch: epoch,
                    last_epoch: epoch,
                    numbers,
                });
            }
        }
    }

    /// The numbers of the groups at an epoch, in ascending order, if they are known.
    pub(super) fn groups_at(&self, epoch: u64) -> Option<&[u16]> {
        let has_epoch = |list: &&GroupList| (list.first_epoch..=list.last_epoch).contains(&epoch);
        self.groups.iter().find(has_epoch).map(|list| &list.numbers[..])
    }

    /// Records that the proxy was shut out from a server until a newer topology arrives. Slots may
    /// change more than once in the meantime.
    pub(crate) fn lose_sight(&mut self, server: &Address) {
        if !self.shut_out.contains(server) {
            self.shut_out.push(Arc::clone(server));
        }
    }

    /// Records that a server accepts the proxy with the topology that it has. If it did not before,
    /// its fence was not that of a newer topology, and somebody has removed it.
    pub(crate) fn see_again(&mut self, server: &Address) {
        self.shut_out.retain(|known| known != server);
    }

    fn is_blind(&self) -> bool {
        !self.began || !self.shut_out.is_empty()
    }

    /// Whether all changes after this epoch are known.
    pub(super) fn reaches(&self, epoch: u64) -> bool {
        epoch >= self.known_since && !self.is_blind()
    }

    /// Whether a slot's keys changed their servers, or were moving, after this epoch.
    pub(super) fn was_busy(&self, slot: usize, after: u64) -> bool {
        self.slots[slot].quiet > after
    }

    /// Whether a change of a slot's servers began after this epoch.
    pub(super) fn began(&self, slot: usize, after: u64) -> bool {
        self.slots[slot].began > after
    }

    /// Whether there was another change after this epoch, before the newest one.
    pub(super) fn changed_twice(&self, slot: usize, after: u64) -> bool {
        self.slots[slot].before > after
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::{Group, GroupIndex, Slot};

    #[test]
    fn new_placement_rules_move_keys_also_if_the_barrier_was_not_seen() {
        let before = topology(12, A, ["a", "b"]);
        let mut history = follow(std::slice::from_ref(&before));
        let mut after = topology(14, A, ["a", "b"]);
        history.pass(&before, &after);
        assert!(!history.was_busy(0, 12));
        let rule = codis_proto::meta::v1::PlacementRule {
            database: Some(0),
            tag: "t".into(),
            ..Default::default()
        };
        let placement = codis_state::placement::Placement::of(&[rule]).expect("a good rule");
        after.placement = Arc::new(placement);
        history.pass(&before, &after);
        assert!(history.was_busy(0, 12));
    }

    /// A topology with all slots in this state and with these masters.
    fn topology(epoch: u64, state: SlotState, masters: [&str; 2]) -> Topology {
        let group = |(id, master): (u32, &str)| Group {
            id,
            master: Arc::from(master),
            replicas: Vec::new(),
            has_replicas: false,
            guarded: false,
            write_acks: Default::default(),
            own_replicas: None,
            tenure: Default::default(),
        };
        Topology {
            epoch,
            groups: (1..).zip(masters).map(group).collect(),
            slots: vec![Slot { state, locked: false }; SLOT_COUNT],
            placement: Arc::default(),
            has_plain_fences: false,
            users: Default::default(),
            rules: Default::default(),
        }
    }

    /// Locks all slots, as during a promotion.
    fn locked(mut topology: Topology) -> Topology {
        topology.slots.iter_mut().for_each(|slot| slot.locked = true);
        topology
    }

    const A: SlotState = SlotState::Stable(GroupIndex(0));
    const B: SlotState = SlotState::Stable(GroupIndex(1));

    const PREPARING: SlotState = SlotState::Preparing { from: GroupIndex(0), to: GroupIndex(1) };

    const MOVING: SlotState = SlotState::Migrating { from: GroupIndex(0), to: GroupIndex(1) };

    fn follow(topologies: &[Topology]) -> History {
        let mut history = History::default();
        let offline = Topology::offline();
        let mut old = &offline;
        for new in topologies {
            history.pass(old, new);
            old = new;
        }
        history
    }

    /// The history of these states, with the epochs 1, 2 and so on.
    fn history(states: &[(SlotState, [&str; 2])]) -> History {
        let states = (1..).zip(states);
        let all: Vec<Topology> =
            states.map(|(epoch, (state, masters))| topology(epoch, *state, *masters)).collect();
        follow(&all)
    }

    const MASTERS: [&str; 2] = ["a", "b"];

    #[test]
    fn the_groups_of_an_epoch_are_known_only_if_all_proxies_had_the_same() {
        let (both, one) = (Some(&[1, 2][..]), Some(&[1][..]));
        for (failover_epoch, earlier) in [(Some(0), both), (None, None)] {
            let mut all = [2, 3, 5, 6].map(|epoch| topology(epoch, A, MASTERS));
            all[3].groups.pop();
            for group in all.iter_mut().flat_map(|topology| &mut topology.groups) {
                group.tenure.failover_epoch = failover_epoch;
            }
            let history = follow(&all);
            let lists = [1, 2, 3, 4, 5, 6, 7].map(|epoch| history.groups_at(epoch));
            assert_eq!(lists, [None, earlier, earlier, None, earlier, one, None]);
        }
    }

    #[test]
    fn a_slot_that_stays_is_quiet() {
        let history = history(&[(A, MASTERS), (A, MASTERS), (A, MASTERS)]);
        assert!(history.reaches(1) && !history.reaches(0));
        assert!(!history.was_busy(0, 1));
        assert!(!history.began(0, 1));
    }

    #[test]
    fn a_slot_is_busy_for_as_long_as_its_keys_are_on_their_way_and_its_change_began_once() {
        let history = history(&[(A, MASTERS), (MOVING, MASTERS), (MOVING, MASTERS)]);
        assert!(history.was_busy(0, 1) && history.was_busy(0, 3));
        assert!(history.began(0, 1) && !history.began(0, 2));
        let history = self::history(&[(A, MASTERS), (MOVING, MASTERS), (B, MASTERS), (B, MASTERS)]);
        assert!(history.was_busy(0, 2) && !history.was_busy(0, 3));
        assert!(history.began(0, 1) && !history.began(0, 2));
        assert!(!history.changed_twice(0, 1));
    }

    #[test]
    fn another_master_of_the_same_group_is_a_change() {
        let history = history(&[(A, MASTERS), (A, ["c", "b"])]);
        assert!(history.was_busy(0, 1) && history.began(0, 1) && !history.was_busy(0, 2));
    }

    #[test]
    fn a_second_change_is_distinguished_from_the_first() {
        let states = [(A, MASTERS), (MOVING, MASTERS), (B, MASTERS), (B, ["a", "c"])];
        let history = history(&states);
        assert!(history.changed_twice(0, 2), "moved until 3, promoted at 4");
        assert!(!history.changed_twice(0, 3));
    }

    #[test]
    fn a_move_that_is_replaced_by_another_one_counts_as_two() {
        let back = SlotState::Migrating { from: GroupIndex(1), to: GroupIndex(0) };
        let history = history(&[(A, MASTERS), (MOVING, MASTERS), (back, MASTERS)]);
        assert!(history.changed_twice(0, 2) && history.was_busy(0, 9));
    }

    #[test]
    fn a_slot_that_leaves_a_server_where_it_was_never_seen_to_arrive_has_changed_twice() {
        let back = SlotState::Preparing { from: GroupIndex(1), to: GroupIndex(0) };
        let history = history(&[(A, MASTERS), (back, MASTERS)]);
        assert!(history.changed_twice(0, 1) && history.began(0, 1));
    }

    #[test]
    fn a_slot_that_is_about_to_move_is_busy_as_other_proxies_may_be_ahead() {
        let history = history(&[(A, MASTERS), (PREPARING, MASTERS)]);
        assert!(history.was_busy(0, 2));
        let moved = [(A, MASTERS), (PREPARING, MASTERS), (MOVING, MASTERS), (B, MASTERS)];
        let history = self::history(&moved);
        assert!(history.began(0, 1) && !history.began(0, 2), "it is one change");
        let stayed = [(A, MASTERS), (PREPARING, MASTERS), (A, MASTERS)];
        let history = self::history(&stayed);
        assert!(history.was_busy(0, 2) && !history.was_busy(0, 3) && !history.began(0, 2));
    }

    #[test]
    fn a_locked_slot_is_busy_and_another_master_after_that_is_a_second_change() {
        let lock = locked(topology(2, A, MASTERS));
        let history = follow(&[topology(1, A, MASTERS), lock.clone()]);
        assert!(history.was_busy(0, 2) && history.began(0, 1));
        let history = follow(&[topology(1, A, MASTERS), lock.clone(), topology(3, A, MASTERS)]);
        assert!(!history.changed_twice(0, 1) && !history.was_busy(0, 3));
        let history = follow(&[topology(1, A, MASTERS), lock, topology(3, A, ["c", "b"])]);
        assert!(history.changed_twice(0, 1));
    }

    #[test]
    fn missed_changes_are_unknown_until_the_next_topology() {
        let mut history = history(&[(A, MASTERS)]);
        assert!(history.reaches(1));
        history.lose_sight(&"a:1".into());
        assert!(!history.reaches(1));
        history.see_again(&"b:1".into());
        assert!(!history.reaches(1));
        history.see_again(&"a:1".into());
        assert!(history.reaches(1), "somebody has removed a fence that was not this group's");
        history.lose_sight(&"a:1".into());
        history.pass(&topology(1, A, MASTERS), &topology(9, A, MASTERS));
        assert!(history.reaches(9) && !history.reaches(8));
    }
}
