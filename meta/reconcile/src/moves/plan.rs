//! The part of the state that concerns the slots that leave a group, and those that have left it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use codis_problems::{Reason, reason};
use codis_proto::meta::v1 as pb;
use codis_state::identity::{self, Twins};
use codis_state::operations::{self, Scope, Wanted};
use codis_state::placement::Placement;
use codis_state::placement_rules::{groups_of_slots, groups_with_slots};
use codis_state::settings::{self, Setting};
use codis_state::{actions, eviction, recovery};
use pb::slot_action;

/// The phase of a slot's move, with the epoch that identifies it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// The slot is waiting or being copied.
    Pending,
    Preparing(u64),
}

/// A slot that is moving or waiting to move.
#[derive(Debug, Clone)]
pub(super) struct SlotMove {
    pub(super) slot: u32,
    /// The group that it leaves.
    pub(super) source: u32,
    pub(super) target: u32,
    pub(super) order: u64,
    pub(super) phase: Phase,
    /// The target may have copies from this move.
    pub(super) copying: bool,
    /// The target may have leftover keys of the slot, which are not valid.
    pub(super) leftovers: bool,
}

/// The facts about a group that matter for moves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct GroupMaster {
    pub(super) group: u32,
    pub(super) address: String,
    /// The process that the leader knows as its master; empty if it knows none.
    pub(super) run_id: String,
    pub(super) has_replicas: bool,
    /// Its master is used only in runs that a leader has admitted.
    pub(super) guarded: bool,
    /// How many replicas must have a write before it is acknowledged.
    pub(super) acks: u32,
    /// No moves here: its master is being changed, or one of its servers also has another address.
    pub(super) held: bool,
}

/// Limits of the settings that slow moves down, for scans. A scan visits all keys of a server, not
/// only those that move. Smaller steps or longer pauses would not help clients any further.
const SCAN_COUNT_MIN: usize = 16;
const SCAN_PAUSE_MAX: Duration = Duration::from_millis(1);

/// The settings for moves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Rules {
    pub(super) paused: bool,
    pub(super) parallel_slots: u64,
    pub(super) batch_keys: u64,
    pub(super) batch_bytes: u64,
    /// Keys larger than this are copied in pieces.
    pub(super) big_bytes: u64,
    pub(super) interval: Duration,
    /// The limit for all moves together.
    pub(super) bytes_per_second: Option<u64>,
    pub(super) durability: Durability,
    pub(super) snapshots: Snapshots,
    /// How long a target may be unreachable before its moves are given up.
    pub(super) timeout: Duration,
    /// How long clients may be held up.
    pub(super) deadline: Duration,
}

/// Where copies must be stored before the slots are handed over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Durability {
    /// On a replica of the target, if it has any.
    Replica,
    /// In the target's append-only file.
    Aof,
    /// In the target's memory.
    None,
}

/// When keys are copied from a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Snapshots {
    /// When that is faster, and disturbs the source less.
    Auto,
    Always,
    Never,
}

impl Rules {
    /// How many buckets one SCAN visits: `most`, unless steps must be smaller.
    pub(super) fn scan_count(&self, most: usize) -> usize {
        usize::try_from(self.batch_keys).map_or(most, |keys| keys.clamp(SCAN_COUNT_MIN, most))
    }

    /// The pause between two steps of a scan that copies nothing.
    pub(super) fn scan_pause(&self) -> Duration {
        self.interval.min(SCAN_PAUSE_MAX)
    }

    pub(super) fn of(state: &pb::State) -> Rules {
        let number = |setting| settings::number(state, setting);
        let time = |setting| Duration::from_micros(number(setting));
        Rules {
            paused: settings::flag(state, Setting::MigrationDisabled)
                || !recovery::in_doubt(state).is_empty()
                || codis_state::migration::scripts::pauses_moves(state),
            parallel_slots: number(Setting::MigrationParallelSlots),
            batch_keys: number(Setting::MigrationAsyncNumkeys),
            batch_bytes: number(Setting::MigrationAsyncMaxbytes),
            big_bytes: number(Setting::MigrationBigBytes),
            bytes_per_second: Some(number(Setting::MigrationMbPerSecond) << 20)
                .filter(|rate| *rate > 0),
            interval: time(Setting::MigrationInterval),
            timeout: time(Setting::MigrationTimeout),
            deadline: time(Setting::BarrierDeadline),
            durability: match settings::text(state, Setting::MigrationDurability) {
                "aof" => Durability::Aof,
                "none" => Durability::None,
                _ => Durability::Replica,
            },
            snapshots: match settings::text(state, Setting::MigrationSnapshot) {
                "always" => Snapshots::Always,
                "never" => Snapshots::Never,
                _ => Snapshots::Auto,
            },
        }
    }
}

/// The placement rules before and after a change, and the group of each slot during the change.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Change {
    pub(super) before: Arc<Placement>,
    pub(super) after: Arc<Placement>,
    pub(super) groups: Vec<u32>,
}

impl Change {
    fn of(groups: &[u32], before: &[pb::PlacementRule], after: &[pb::PlacementRule]) -> Self {
        Self { before: placement(before), after: placement(after), groups: groups.to_vec() }
    }

    /// The group of a key under the old rules.
    pub(super) fn group_before(&self, database: u32, key: &[u8]) -> u32 {
        self.groups[usize::from(self.before.place(database, key))]
    }

    /// The group of a key under the new rules.
    pub(super) fn group_after(&self, database: u32, key: &[u8]) -> u32 {
        self.groups[usize::from(self.after.place(database, key))]
    }

    /// Whether a key is a leftover at this group, after the change. A key whose new slot was
    /// offline during the change has not been copied anywhere.
    pub(super) fn has_left(&self, group: u32, database: u32, key: &[u8]) -> bool {
        let after = self.group_after(database, key);
        self.group_before(database, key) == group && after != group && after != 0
    }
}

/// Placement rules from the state, which has already validated them.
pub(super) fn placement(rules: &[pb::PlacementRule]) -> Arc<Placement> {
    Arc::new(Placement::of(rules).unwrap_or_default())
}

/// Whether exactly these rules apply, and no keys are being copied for others.
pub(super) fn are_in_force(rules: &Placement, state: &pb::State) -> bool {
    let Some(all) = &state.placement else { return rules.is_empty() };
    let is_pending = |change: &pb::PlacementChange| {
        matches!(change.phase, Some(pb::placement_change::Phase::Pending(_)))
    };
    *placement(&all.rules) == *rules && all.change.as_ref().is_none_or(is_pending)
}

/// The work for one group.
#[derive(Debug, Clone)]
pub(super) struct Plan {
    pub(super) source: GroupMaster,
    /// The addresses of its replicas.
    pub(super) replicas: Vec<String>,
    /// The number of slots that it has.
    pub(super) slots: usize,
    /// The slots that leave it, in ascending order of their actions.
    pub(super) moves: Vec<SlotMove>,
    /// The target groups. A target without servers is missing.
    pub(super) targets: BTreeMap<u32, GroupMaster>,
    pub(super) rules: Rules,
    /// The orders of all pending slots whose source and target allow moves, ascending.
    pub(super) queue: Arc<[u64]>,
    /// Slots of which the group may have leftover keys, and which are not moving to it.
    pub(super) leftovers: Vec<u32>,
    /// The placement rules in force.
    pub(super) placement: Arc<Placement>,
    /// The change from earlier rules to the current ones: the group may still have keys that the
    /// earlier rules placed there.
    pub(super) past: Option<Arc<Change>>,
    /// Slots that are not being copied wait for a change of placement rules, or for the removal of
    /// its leftovers.
    pub(super) awaits_rules: bool,
    /// The targets that must not evict keys for the copies.
    pub(super) must_fit: Arc<BTreeSet<u32>>,
    /// The order of the newest action.
    pub(super) order_last: u64,
    /// The fence that every master must hold.
    pub(super) fence: u64,
}

/// The plans of all groups that have work to do, by group.
pub(super) type Plans = BTreeMap<u32, Arc<Plan>>;

impl Plan {
    /// All plans of a state.
    pub(super) fn all(state: &pb::State) -> Plans {
        let mut moves: BTreeMap<u32, Vec<SlotMove>> = BTreeMap::new();
        let all = all_moves(state);
        let mut leftovers: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
        for (number, slot) in (0..).zip(&state.slots) {
            // Copies at the target of a move are not leftovers.
            for group in slot.leftovers_at.iter().filter(|at| !actions::has_copies_at(slot, **at)) {
                leftovers.entry(*group).or_default().push(number);
            }
        }
        let none = pb::Placement::default();
        let rules = state.placement.as_ref().unwrap_or(&none);
        let twins = identity::twins(state);
        let place = |group| place(state, group, &twins);
        let places: BTreeMap<u32, GroupMaster> =
            state.groups.values().filter_map(|group| Some((group.id, place(group)?))).collect();
        let is_idle = |id: &u32| places.get(id).is_some_and(|place| !place.held);
        // Slots that are being copied finish before a change of placement rules. Others start after
        // it.
        let awaits_rules = has_to_wait(state, Wanted::Move);
        let turn = |one: &&SlotMove| one.copying || !awaits_rules;
        let waits = |one: &&SlotMove| {
            one.phase == Phase::Pending && is_idle(&one.source) && is_idle(&one.target) && turn(one)
        };
        let queue: Arc<[u64]> = all.iter().filter(waits).map(|one| one.order).collect();
        for one in all {
            moves.entry(one.source).or_default().push(one);
        }
        let sources: BTreeSet<u32> =
            moves.keys().chain(leftovers.keys()).chain(&rules.leftovers_at).copied().collect();
        let past = !rules.leftovers_at.is_empty();
        let past = past.then(|| Arc::new(Change::of(&rules.groups, &rules.past, &rules.rules)));
        let (now, placement) = (Rules::of(state), placement(&rules.rules));
        let must_fit = Arc::new(eviction::must_fit(state));
        let mut held: BTreeMap<u32, usize> = BTreeMap::new();
        state.slots.iter().for_each(|slot| *held.entry(slot.group).or_default() += 1);
        let plan = |source: u32| {
            let moves = moves.remove(&source).unwrap_or_default();
            let target = |one: &SlotMove| Some((one.target, places.get(&one.target)?.clone()));
            let plan = Plan {
                source: places.get(&source)?.clone(),
                replicas: replicas(state, source),
                slots: held.get(&source).copied().unwrap_or(0),
                targets: moves.iter().filter_map(target).collect(),
                queue: Arc::clone(&queue),
                rules: now.clone(),
                leftovers: leftovers.remove(&source).unwrap_or_default(),
                placement: Arc::clone(&placement),
                past: past.clone().filter(|_| rules.leftovers_at.contains(&source)),
                awaits_rules,
                must_fit: Arc::clone(&must_fit),
                order_last: state.order_last,
                fence: state.fence_epoch,
                moves,
            };
            Some((source, Arc::new(plan)))
        };
        sources.into_iter().filter_map(plan).collect()
    }

    /// Whether work based on this plan may continue under the `newest` one.
    pub(super) fn holds_in(&self, newest: &Plan) -> bool {
        // A target that no slot moves to any more is missing in the newest plan.
        let is_there = |(id, place): (&u32, &GroupMaster)| {
            newest.targets.get(id).is_none_or(|now| now == place)
        };
        self.targets.iter().all(is_there)
            && self.source == newest.source
            && self.placement == newest.placement
            && self.rules.paused == newest.rules.paused
    }
}

/// A pending change of placement rules.
#[derive(Debug, Clone)]
pub(super) struct Placing {
    /// The owners of some slots are in doubt since a restore.
    has_doubts: bool,
    pub(super) rules: Vec<pb::PlacementRule>,
    pub(super) change: Arc<Change>,
    /// The groups with slots, each as a source with the others as targets.
    pub(super) sources: Vec<Plan>,
    /// The epoch of its barrier; 0 if there is none.
    pub(super) barrier: u64,
    /// Servers may already have copies of keys.
    pub(super) copying: bool,
    /// It must wait, because slots are moving or have left keys behind.
    pub(super) waits: bool,
    /// The last recorded failure.
    pub(super) failure: Option<codis_problems::Phrase>,
    /// Scripts may have written keys on other servers, although none is known to do so.
    pub(super) is_lenient: bool,
}

impl Placing {
    /// Whether the rules have to change.
    pub(super) fn is_wanted(state: &pb::State) -> bool {
        state.placement.as_ref().is_some_and(|placement| placement.change.is_some())
    }

    /// `None` if the rules do not change.
    pub(super) fn of(state: &pb::State) -> Option<Placing> {
        let all = state.placement.as_ref()?;
        let next = all.change.as_ref()?;
        let change = Arc::new(Change::of(&groups_of_slots(state), &all.rules, &next.rules));
        let twins = identity::twins(state);
        let groups: BTreeSet<u32> = groups_with_slots(state);
        let place = |id: &u32| place(state, state.groups.get(id)?, &twins);
        let places: BTreeMap<u32, GroupMaster> =
            groups.iter().filter_map(|id| Some((*id, place(id)?))).collect();
        let must_fit = Arc::new(BTreeSet::from_iter(next.must_fit.iter().copied()));
        let source = |source: &GroupMaster| Plan {
            source: source.clone(),
            targets: places
                .iter()
                .filter(|(id, _)| **id != source.group)
                .map(|(id, place)| (*id, place.clone()))
                .collect(),
            moves: Vec::new(),
            replicas: replicas(state, source.group),
            slots: 0,
            rules: Rules::of(state),
            queue: Arc::default(),
            leftovers: Vec::new(),
            placement: Arc::clone(&change.before),
            past: None,
            awaits_rules: false,
            must_fit: Arc::clone(&must_fit),
            order_last: state.order_last,
            fence: state.fence_epoch,
        };
        use pb::placement_change::Phase;
        Some(Placing {
            rules: next.rules.clone(),
            sources: places.values().map(source).collect(),
            barrier: match &next.phase {
                Some(Phase::Preparing(barrier)) => barrier.epoch,
                _ => 0,
            },
            copying: !matches!(next.phase, Some(Phase::Pending(_))),
            waits: has_to_wait(state, Wanted::Rules),
            has_doubts: !recovery::in_doubt(state).is_empty(),
            failure: next.failure_code.clone(),
            is_lenient: codis_state::requests_seen::ran_unchecked(state),
            change,
        })
    }

    /// Why nothing can be copied at present, if there is a reason.
    pub(super) fn held(&self) -> Option<Reason> {
        let any = |wanted: fn(&Plan) -> bool| self.sources.iter().any(wanted);
        match () {
            () if self.has_doubts => Some(reason!(RulesAwaitOwners {})),
            () if any(|source| source.rules.paused) => Some(reason!(RulesPaused {})),
            () if self.waits => Some(reason!(RulesAwaitSlots {})),
            () if any(|source| source.source.held) => Some(reason!(RulesAwaitMaster {})),
            () if self.change.groups.contains(&0) => Some(reason!(RulesLackGroups {})),
            () => None,
        }
    }
}

/// Whether an operation holds this work up in all groups.
fn has_to_wait(state: &pb::State, wanted: Wanted) -> bool {
    let running = operations::running(state);
    operations::awaited((state, &running), wanted, &Scope::default()).next().is_some()
}

/// Every slot with an action, in ascending order of the actions.
fn all_moves(state: &pb::State) -> Vec<SlotMove> {
    let one = |(number, slot): (usize, &pb::Slot)| {
        let action = slot.action.as_ref()?;
        Some(SlotMove {
            slot: u32::try_from(number).ok()?,
            source: slot.group,
            target: action.target,
            order: action.order,
            phase: match action.phase.as_ref()? {
                slot_action::Phase::Pending(_) | slot_action::Phase::Copying(_) => Phase::Pending,
                slot_action::Phase::Preparing(barrier) => Phase::Preparing(barrier.epoch),
                // See `migration`.
                slot_action::Phase::Migrating(_) => return None,
            },
            copying: !matches!(action.phase, Some(slot_action::Phase::Pending(_))),
            leftovers: slot.leftovers_at.contains(&action.target),
        })
    };
    let mut all: Vec<SlotMove> = state.slots.iter().enumerate().filter_map(one).collect();
    all.sort_by_key(|one| one.order);
    all
}

fn replicas(state: &pb::State, group: u32) -> Vec<String> {
    replica_records(state, group).into_iter().map(|server| server.address).collect()
}

pub(super) fn replica_records(state: &pb::State, group: u32) -> Vec<pb::Server> {
    let servers =
        state.groups.get(&group).into_iter().flat_map(|group| group.servers.iter().skip(1));
    servers.cloned().collect()
}

pub(super) fn place(
    state: &pb::State,
    group: &pb::Group,
    twins: &[Twins<'_>],
) -> Option<GroupMaster> {
    let master = group.servers.first()?;
    Some(GroupMaster {
        group: group.id,
        address: master.address.clone(),
        run_id: master.run_id.clone(),
        has_replicas: group.servers.len() > 1,
        guarded: group.guarded && group.servers.len() > 1,
        acks: settings::write_acks(state, group),
        held: group.promotion.is_some() || twins.iter().any(|twins| twins.concern(group.id)),
    })
}

#[cfg(test)]
mod tests {
    use codis_state::limits::SLOT_COUNT;

    use super::*;

    fn with_three_groups() -> pb::State {
        let mut state = codis_state::State::new().data().clone();
        for id in 1..=3 {
            let server = pb::Server { address: format!("10.0.0.{id}:1"), ..Default::default() };
            let group = pb::Group { id, servers: vec![server], ..Default::default() };
            state.groups.insert(id, group);
        }
        state
    }

    fn jobs() -> pb::PlacementRule {
        pb::PlacementRule { database: None, keys: "job:*".into(), tag: "jobs".into(), whole: false }
    }

    fn slot(key: &[u8]) -> usize {
        usize::from(codis_conventions::slots::slot(key))
    }

    #[test]
    fn slots_wait_until_no_group_has_leftovers_of_other_rules() {
        let mut state = with_three_groups();
        let phase = Some(slot_action::Phase::Pending(slot_action::Pending {}));
        let action = pb::SlotAction { target: 2, order: 1, phase, ..Default::default() };
        state.slots[0] = pb::Slot { group: 1, action: Some(action), ..Default::default() };
        let waits = |state: &pb::State| {
            let plan = &Plan::all(state)[&1];
            (plan.awaits_rules, plan.queue.is_empty())
        };
        assert_eq!(waits(&state), (false, false));
        let leftovers_at = vec![3];
        state.placement = Some(pb::Placement { leftovers_at, ..Default::default() });
        assert_eq!(waits(&state), (true, true));
    }

    #[test]
    fn a_key_stays_a_leftover_when_its_new_slot_goes_offline() {
        let mut state = with_three_groups();
        let mut groups = vec![0; SLOT_COUNT];
        (groups[slot(b"jobs")], groups[slot(b"job:1")]) = (1, 2);
        let (past, leftovers_at) = (vec![jobs()], vec![1, 2]);
        state.placement = Some(pb::Placement { past, leftovers_at, groups, ..Default::default() });
        assert!(state.slots.iter().all(|slot| slot.group == 0));
        let past = Plan::all(&state)[&1].past.clone().expect("there are leftovers");
        assert!(past.has_left(1, 0, b"job:1"));
    }

    #[test]
    fn a_key_whose_new_slot_was_offline_is_not_a_leftover() {
        let mut groups = vec![0; SLOT_COUNT];
        groups[slot(b"jobs")] = 1;
        let before = placement(&[jobs()]);
        let mut change = Change { before, after: placement(&[]), groups };
        assert!(!change.has_left(1, 0, b"job:1"));
        change.groups[slot(b"job:1")] = 2;
        assert!(change.has_left(1, 0, b"job:1"));
        assert!(!change.has_left(2, 0, b"job:1"));
    }
}
