//! Where the keys of a source go: with their slots to other groups, or to their places under new
//! placement rules.

use std::collections::BTreeSet;
use std::sync::Arc;

use codis_state::limits::SLOT_COUNT;
use codis_state::placement::Placement;

use super::filling::OF_RULES;
use super::keys::Named;
use super::plan::{Change, Placing, Plan, SlotMove};
use codis_conventions::reserved::is_reserved;

/// See the module documentation.
pub(super) struct Destinations {
    source: u32,
    /// The placement rules that apply at the destination.
    placement: Arc<Placement>,
    /// For each slot, the group that its keys go to, and the order of its action; 0 if they stay.
    lanes: [(u32, u64); SLOT_COUNT],
    /// Set if placement rules change, instead of slots moving.
    change: Option<Arc<Change>>,
    /// A target was given up.
    gave_up: bool,
}

impl Destinations {
    /// The destinations of keys whose slots move.
    pub(super) fn of_slots(plan: &Plan, slots: &[SlotMove]) -> Self {
        let mut lanes = [(0, 0); SLOT_COUNT];
        for one in slots.iter().filter(|one| plan.targets.contains_key(&one.target)) {
            lanes[one.slot as usize] = (one.target, one.order);
        }
        let placement = Arc::clone(&plan.placement);
        Self { source: plan.source.group, placement, lanes, change: None, gave_up: false }
    }

    /// The destinations of keys that other rules place elsewhere.
    pub(super) fn of_change(source: u32, change: &Arc<Change>) -> Self {
        let lane = |slot: usize| match change.groups[slot] {
            group if group == source => (0, 0),
            group => (group, 0),
        };
        Self {
            source,
            placement: Arc::clone(&change.after),
            lanes: std::array::from_fn(lane),
            change: Some(Arc::clone(change)),
            gave_up: false,
        }
    }

    /// The group that a key goes to; 0 if it stays, or does not belong to the source.
    pub(super) fn of(&self, database: u32, key: &[u8]) -> u32 {
        let is_elsewhere = |change: &Arc<Change>| change.group_before(database, key) != self.source;
        if is_reserved(key) || self.change.as_ref().is_some_and(is_elsewhere) {
            return 0;
        }
        self.lanes[usize::from(self.slot_of(database, key))].0
    }

    /// The slot that a key has at its destination.
    pub(super) fn slot_of(&self, database: u32, key: &[u8]) -> u16 {
        self.placement.place(database, key)
    }

    /// The whole databases that leave the source, with their slots.
    pub(super) fn whole_databases(&self) -> Vec<(u32, u16)> {
        let stays = |database, slot| {
            self.change.as_ref().is_some_and(|it| it.before.of_whole(database) == Some(slot))
        };
        let leaves = |(database, slot): &(u32, u16)| {
            self.lanes[usize::from(*slot)].0 != 0 && !stays(*database, *slot)
        };
        let spread = self.change.iter().flat_map(|change| {
            change.before.whole_databases().filter(|(database, slot)| {
                change.groups[usize::from(*slot)] == self.source
                    && change.after.of_whole(*database).is_none()
            })
        });
        self.placement.whole_databases().filter(leaves).chain(spread).collect()
    }

    /// Whether any key goes to this group.
    pub(super) fn lead_to(&self, group: u32) -> bool {
        self.lanes.iter().any(|(of, _)| *of == group)
    }

    /// The same for a key with its database.
    pub(super) fn of_named(&self, (database, key): &Named) -> u32 {
        self.of(*database, key)
    }

    /// Whether placement rules change, rather than slots moving.
    pub(super) fn are_of_change(&self) -> bool {
        self.change.is_some()
    }

    /// Whether the change of rules is still the one that is applied here.
    pub(super) fn hold_in(&self, newest: &Placing) -> bool {
        self.change.as_ref().is_some_and(|change| *change == newest.change)
    }

    /// Whether every key stays.
    pub(super) fn are_here(&self) -> bool {
        self.lanes.iter().all(|(group, _)| *group == 0)
    }

    /// The slots that move, with their target groups and the orders of their actions.
    pub(super) fn slots(&self) -> impl Iterator<Item = (u32, (u32, u64))> {
        let moving = self.change.is_none();
        let lanes = (0..).zip(self.lanes);
        lanes.filter(move |(_, (group, _))| moving && *group != 0)
    }

    /// What copies go where, for [`super::filling`].
    pub(super) fn pairs(&self) -> BTreeSet<(u32, u32)> {
        let lanes = (0..).zip(self.lanes).filter(|(_, (group, _))| *group != 0);
        let slot = |slot| if self.are_of_change() { OF_RULES + self.source } else { slot };
        lanes.map(|(number, (group, _))| (slot(number), group)).collect()
    }

    /// Keeps only the slots that must still move as planned here. Returns whether any were left
    /// out.
    pub(super) fn keep(&mut self, moves: &[SlotMove]) -> bool {
        let mut kept = [(0, 0); SLOT_COUNT];
        for one in moves {
            let place = one.slot as usize;
            if self.lanes[place] == (one.target, one.order) {
                kept[place] = self.lanes[place];
            }
        }
        std::mem::replace(&mut self.lanes, kept) != kept
    }

    /// Whether no target was given up.
    pub(super) fn are_whole(&self) -> bool {
        !self.gave_up
    }

    /// Stops copying to a group.
    pub(super) fn give_up(&mut self, group: u32) {
        self.gave_up = true;
        self.lanes.iter_mut().filter(|(of, _)| *of == group).for_each(|lane| *lane = (0, 0));
    }
}
