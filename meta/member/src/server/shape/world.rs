//! What a pass knows about the product, and what it can do.

use std::collections::{BTreeMap, BTreeSet};

use codis_problems::{Phrase, Problem, phrase, problem};
use codis_proto::admin::v1::{self as api};
use codis_proto::meta::v1 as pb;
use codis_reconcile::{Machines, Observation, Polled, Reset, only_copy};
use codis_standby::Mirrored;
use codis_state::spares::members;
use codis_state::{goal, maintenance, pairing};
use pb::command::Change;
use tokio::time::Instant;

/// How many syncs may run in groups with slots. Each makes a master fork and send all its data.
const SYNCS_MAX: usize = 3;

/// The same for all groups. The master of a group without slots has nothing to send.
const EMPTY_SYNCS_MAX: usize = 32;

/// The answers of servers, by address. A server that does not answer is missing.
pub(in crate::server) type Looks = BTreeMap<String, Observation>;

/// The product at the start of a pass.
#[derive(Debug, Clone, Copy)]
pub(in crate::server) struct World<'a> {
    pub(in crate::server) data: &'a pb::State,
    /// The last poll of the servers in groups.
    pub(in crate::server) facts: &'a BTreeMap<String, Polled>,
    /// The servers of the pool, and those whose first sync has failed.
    pub(in crate::server) looks: &'a Looks,
    pub(in crate::server) machines: &'a Machines,
    /// Spares that a group has refused lately.
    pub(in crate::server) shunned: &'a BTreeSet<String>,
    pub(in crate::server) now: Instant,
    /// Set at a standby. Its groups have no masters: all servers follow the leader.
    pub(in crate::server) standby: Option<&'a Mirrored>,
}

/// Something for the leader to do.
#[derive(Debug, Clone, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "a pass makes a few, and keeps none")]
pub(super) enum Step {
    /// A change that is only right at the epoch of the pass.
    Change(Change),
    /// Checks a spare, and puts it into a group.
    Join(pb::SpareUse),
    /// Resets a run of a spare, and records that.
    Reset {
        address: String,
        run_id: String,
        how: Reset,
    },
    /// See [`codis_reconcile::Operations::answer`].
    Answer {
        address: String,
        run_id: String,
        answer: codis_reconcile::Answer,
        is_expendable: bool,
    },
    /// Raises the fence on a server that may have been a master.
    Fence(String),
    Assign(api::AssignSlotsRequest),
    Move(Vec<api::PlannedMove>),
    ServerSettings(BTreeMap<String, String>),
}

/// The result of the rules.
#[derive(Debug, Default)]
pub(super) struct Next {
    pub(super) steps: Vec<Step>,
    pub(super) problems: Vec<Problem>,
}

impl Next {
    pub(super) fn change(&mut self, change: Change) {
        self.steps.push(Step::Change(change));
    }

    pub(super) fn promote(&mut self, group: &pb::Group, successor: &pb::Server) {
        let begin = pb::GroupPromoteBegin { group: group.id, target: successor.address.clone() };
        self.change(Change::GroupPromoteBegin(begin));
    }

    pub(super) fn retire(&mut self, server: &pb::Server, fate: pb::server_retire::Fate) {
        let (address, fate) = (server.address.clone(), fate.into());
        let retire = pb::ServerRetire { address, fate, left_keys: 0 };
        self.change(Change::ServerRetire(retire));
    }
}

/// What a server of the pool is good for.
#[derive(Debug, Clone, PartialEq)]
pub(in crate::server) enum Condition {
    /// It is an empty master without traces of a group.
    Ready,
    /// It is empty, but its last group has left marks.
    Marked,
    /// It is loading its data.
    Loading,
    Filled(u64),
    Follows(String),
}

impl Condition {
    pub(in crate::server) fn of(seen: &Observation) -> Self {
        match seen.keys_of_clients() {
            _ if seen.marks.is_none() => Self::Loading,
            _ if !seen.is_master() => Self::Follows(seen.master().unwrap_or_default()),
            0 if seen.group == 0 && seen.tick == 0 => Self::Ready,
            0 => Self::Marked,
            keys => Self::Filled(keys),
        }
    }

    /// Why the server cannot be used unless an operator gives its data up.
    pub(in crate::server) fn obstacle(&self, server: &str) -> Option<Problem> {
        match self {
            Self::Filled(keys) => Some(problem!(ServerHasKeys { server, keys })),
            Self::Follows(master) => Some(problem!(ServerFollowsAnother { server, master })),
            Self::Ready | Self::Marked | Self::Loading => None,
        }
    }

    /// The same for a server that is not in the pool yet. Its marks may be another product's.
    pub(in crate::server) fn obstacle_to_adding(&self, server: &str) -> Option<Problem> {
        self.obstacle(server)
            .or_else(|| (*self == Self::Marked).then(|| problem!(ServerMarked { server })))
    }
}

/// Whether a replica has a link to this master, under any address.
pub(super) fn follows(replica: &Observation, master: &Observation) -> bool {
    replica.is_linked() && master.is_master() && replica.shares_stream_with(master)
}

/// The memory that a server may use: its `maxmemory`, or else that of its machine; 0 if unknown.
pub(in crate::server) fn memory_limit(seen: &Observation) -> u64 {
    let memory = &seen.info.memory;
    let known = [memory.max_bytes, memory.machine_bytes].into_iter().flatten();
    known.filter(|bytes| *bytes > 0).min().unwrap_or(0)
}

impl<'a> World<'a> {
    /// The last poll of a server, if it answered.
    pub(super) fn answer(&self, address: &str) -> Option<&'a Observation> {
        self.facts.get(address)?.answer()
    }

    /// Whether a server is about to be stopped, or may be at any time.
    pub(super) fn is_leaving(&self, address: &str) -> bool {
        maintenance::has_server(self.data, address)
            || self.answer(address).is_some_and(Observation::is_stopping)
    }

    /// For how many milliseconds this leader has had no answer from a server of a group.
    pub(super) fn down_ms(&self, address: &str) -> Option<u64> {
        let since = self.facts.get(address)?.down_since?;
        Some(self.now.saturating_duration_since(since).as_millis() as u64)
    }

    /// The group's master, if it serves and is not being changed. At a standby, it is the server
    /// for reads.
    pub(super) fn master(&self, group: &pb::Group) -> Option<&'a Observation> {
        if self.standby.is_some() {
            let first = group.servers.first().filter(|it| self.is_in_step(group, it))?;
            return self.answer(&first.address);
        }
        let polled =
            self.facts.get(&group.servers.first()?.address).filter(|it| it.is_serving())?;
        (group.promotion.is_none() && polled.last.is_master()).then_some(&polled.last)
    }

    /// Whether a replica has more data than its `maxmemory`, and its master has a higher limit.
    pub(super) fn is_too_small(&self, group: &pb::Group, replica: &Observation) -> bool {
        self.master(group).is_some_and(|master| replica.is_too_small_beside(master))
    }

    /// Whether a replica follows its group's master closely.
    pub(super) fn is_in_step(&self, group: &pb::Group, replica: &pb::Server) -> bool {
        if let Some(standby) = self.standby {
            let both = standby.in_step.get(&replica.address).zip(self.answer(&replica.address));
            return both.is_some_and(|(run_id, seen)| seen.stored_run_id() == run_id);
        }
        let is_settled = replica.in_step && replica.sync.is_none() && replica.deposed.is_none();
        let both = self.answer(&replica.address).zip(self.master(group));
        is_settled
            && both.is_some_and(|(replica, master)| {
                replica.is_linked() && replica.info.replication.id == master.info.replication.id
            })
    }

    /// The servers of a group that follow another one.
    pub(super) fn replicas<'b>(
        &self,
        group: &'b pb::Group,
    ) -> impl Iterator<Item = &'b pb::Server> + Clone + use<'b> {
        members(group).skip(usize::from(self.standby.is_none()))
    }

    pub(super) fn has_slots(&self, group: u32) -> bool {
        let gets_some = |it: &Mirrored| {
            it.owners.contains(&group) || pairing::owners(self.data).contains(&group)
        };
        self.data.slots.iter().any(|slot| slot.group == group)
            || self.standby.is_some_and(gets_some)
    }

    /// The answer of a spare that can be used now.
    pub(super) fn ready(&self, address: &str) -> Option<&'a Observation> {
        let (spare, seen) = self.data.spares.get(address).zip(self.looks.get(address))?;
        let is_idle = !spare.leaves && spare.former.is_none() && spare.expendable_run.is_empty();
        (is_idle && Condition::of(seen) == Condition::Ready).then_some(seen)
    }

    /// Why a spare cannot be used.
    pub(super) fn obstacle(&self, address: &str, seen: &Observation) -> Option<Problem> {
        only_copy(self.data, self.facts, (address, seen))
            .or_else(|| Condition::of(seen).obstacle(address))
    }

    /// The group that the goal has a spare for.
    pub(super) fn reserved_for(&self, address: &str) -> Option<u32> {
        goal::destination(goal::running(self.data)?, address)
    }

    /// A spare as operators see it.
    pub(super) fn show(&self, address: &str, spare: &pb::Spare) -> api::Spare {
        let (seen, reserved) = (self.looks.get(address), self.reserved_for(address));
        let state: Phrase = match (seen.map(Condition::of), reserved) {
            _ if spare.leaves => phrase!(SpareLeaving {}),
            (None, _) if spare.former.is_some() => phrase!(SpareAway {}),
            (None, _) => phrase!(SpareDown {}),
            (_, Some(group)) => phrase!(SpareJoining { group }),
            _ if self.ready(address).is_some() => phrase!(SpareReady {}),
            _ if !spare.expendable_run.is_empty() => phrase!(SpareBusy {}),
            (Some(Condition::Filled(keys)), _) => phrase!(SpareFilled { keys }),
            (Some(Condition::Follows(master)), _) => phrase!(SpareFollowing { master }),
            _ => phrase!(SpareBusy {}),
        };
        api::Spare {
            addr: address.to_owned(),
            datacenter: spare.datacenter.clone(),
            ready: reserved.is_none() && self.ready(address).is_some(),
            state: Some(state),
            version: seen.and_then(Observation::version).unwrap_or_default().to_owned(),
            memory_bytes: seen.map_or(0, memory_limit),
        }
    }
}

/// Counts the syncs that run, and those that a pass begins.
#[derive(Debug)]
pub(super) struct SyncBudget {
    all: usize,
    with_data: usize,
}

impl SyncBudget {
    pub(super) fn of(world: &World<'_>) -> Self {
        let syncs = |group: &pb::Group| group.servers.iter().filter(|it| it.sync.is_some()).count();
        let groups = || world.data.groups.values().filter(|group| syncs(group) > 0);
        let with_data = groups().filter(|group| world.has_slots(group.id)).map(syncs).sum();
        Self { all: groups().map(syncs).sum(), with_data }
    }

    /// Counts another sync in a group, if there is room for it.
    pub(super) fn take(&mut self, world: &World<'_>, group: u32) -> bool {
        let has_data = world.has_slots(group);
        let fits = if has_data { self.with_data < SYNCS_MAX } else { self.all < EMPTY_SYNCS_MAX };
        self.all += usize::from(fits);
        self.with_data += usize::from(fits && has_data);
        fits
    }
}
