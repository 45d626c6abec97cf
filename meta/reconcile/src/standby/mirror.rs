//! What the leader of a standby knows about its servers, and what follows from it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use codis_proto::meta::v1 as pb;
use codis_proto::standby::v1::Capacity;
use codis_state::pairing;
use pb::StreamPosition;
use pb::pairing_change::Serve;
use tokio::time::Instant;

use super::fitness::{self, Misfit};

/// A server that has not answered for this long counts as silent.
const SILENT_AFTER: Duration = Duration::from_secs(2);

/// How long a server may lack a moment that it could have.
const LATE_AFTER: Duration = Duration::from_secs(2);

/// The replication id of a server without a history, as in PSYNC.
pub const NO_ID: &str = "?";

/// What the leader can give the servers of each group.
pub trait Journal: Send {
    /// The position up to which they get the stream.
    fn released(&self, group: u32) -> Option<&StreamPosition>;
    /// Whether a server at this position needs only the stream to get there.
    fn continues(&self, group: u32, position: &StreamPosition) -> bool;
    /// The RDB version of a snapshot from which a server can get there.
    fn snapshot_format(&self, group: u32) -> Option<u16>;
}

/// What a server that the leader feeds has said.
#[derive(Debug, Clone, Default)]
pub struct Facts {
    /// Its process.
    pub run_id: String,
    /// The position of its data.
    pub position: StreamPosition,
    /// It is not empty.
    pub has_keys: bool,
    /// What it can load.
    pub capacity: Capacity,
    /// It has become a master at `position`.
    pub is_promoted: bool,
    /// It has skipped commands, so it lacks writes whatever its position is.
    pub has_skipped: bool,
    /// It has announced its stop.
    pub is_stopping: bool,
    /// It does not connect to the port, so it stays at its position.
    pub is_cut_off: bool,
    /// The bytes that it uses and its `maxmemory`, if it is beyond that.
    pub excess: Option<(u64, u64)>,
}

impl Facts {
    /// Whether more data would be of use to it.
    #[must_use]
    pub fn takes_data(&self) -> bool {
        !self.has_skipped && !self.is_cut_off
    }

    /// Whether it reads a snapshot with an RDB version.
    #[must_use]
    pub fn reads(&self, format: u16) -> bool {
        fitness::reads(&self.capacity, format)
    }
}

/// The result of the last look at a server.
#[derive(Debug, Clone)]
pub enum Condition {
    /// Its data is unknown.
    Silent,
    /// It loads a snapshot or its own files.
    Loading,
    /// It is left alone.
    Unfit(Misfit),
    /// It is told to follow the leader.
    Fed(Facts),
}

/// A moment that the servers may have.
#[derive(Debug, Clone)]
pub struct Release {
    /// See `Pairing.releases`.
    pub number: u64,
    /// The moment.
    pub moment: pb::Moment,
    /// The groups that have slots at it.
    pub owners: BTreeSet<u32>,
    /// When it was released.
    pub since: Instant,
    /// How old it was then, in milliseconds.
    pub age_ms: u64,
}

/// See the module documentation.
#[derive(Debug)]
pub struct Mirror<J: ?Sized> {
    /// By address, each with the time of its last answer.
    pub(super) servers: BTreeMap<String, (Instant, Condition)>,
    /// The releases that not all groups have reached, the oldest first.
    pub unreached: VecDeque<Release>,
    /// The newest one that the servers for reads have had.
    pub reached: Option<Release>,
    /// The servers that have told the port that they have no history. After a snapshot that they
    /// could not load, INFO still shows their former one.
    pub blank: BTreeSet<String>,
    /// When each server was last connected to the port, or began to be fed.
    pub linked: BTreeMap<String, Instant>,
    /// The processes of the primary's servers.
    pub runs_of_primary: Vec<String>,
    /// What the servers can get.
    pub journal: J,
}

/// The servers of a group, which may not exist.
#[must_use]
pub fn servers_of(state: &pb::State, group: u32) -> &[pb::Server] {
    state.groups.get(&group).map_or(&[], |group| &group.servers)
}

impl<J> Mirror<J> {
    /// No server has been asked yet.
    pub fn new(journal: J) -> Self {
        let (servers, unreached, reached, blank, linked, runs_of_primary) = Default::default();
        Self { servers, unreached, reached, blank, linked, runs_of_primary, journal }
    }
}

impl<J: Journal + ?Sized> Mirror<J> {
    /// `None` if it has not been asked yet.
    pub fn condition(&self, address: &str) -> Option<&Condition> {
        let (at, condition) = self.servers.get(address)?;
        Some(if at.elapsed() < SILENT_AFTER { condition } else { &Condition::Silent })
    }

    /// Whether every server of a group has been asked.
    pub fn has_asked(&self, state: &pb::State, group: u32) -> bool {
        servers_of(state, group).iter().all(|it| self.servers.contains_key(&it.address))
    }

    /// The servers of a group that answer and are fed, in their order.
    pub fn fed<'a>(
        &'a self,
        state: &'a pb::State,
        group: u32,
    ) -> impl Iterator<Item = (&'a str, &'a Facts)> + Clone {
        servers_of(state, group).iter().filter_map(|it| match self.condition(&it.address)? {
            Condition::Fed(facts) => Some((it.address.as_str(), facts)),
            _ => None,
        })
    }

    /// Those of them that have the released history, without a hole.
    pub fn in_step<'a>(
        &'a self,
        state: &'a pb::State,
        group: u32,
    ) -> impl Iterator<Item = (&'a str, &'a Facts)> + Clone {
        self.fed(state, group).filter(move |(_, facts)| {
            !facts.has_skipped && self.journal.continues(group, &facts.position)
        })
    }

    /// Those of them that are not late.
    pub fn on_time<'a>(
        &'a self,
        state: &'a pb::State,
        group: u32,
    ) -> impl Iterator<Item = (&'a str, &'a Facts)> {
        let late = self.unreached.iter().take_while(|it| it.since.elapsed() >= LATE_AFTER).last();
        let due = late.and_then(|it| it.moment.positions.get(&group)).map_or(0, |it| it.offset);
        self.in_step(state, group).filter(move |(_, facts)| facts.position.offset >= due)
    }

    /// Whether a server of a group loads its data.
    pub fn is_loading(&self, state: &pb::State, group: u32) -> bool {
        let loads =
            |it: &pb::Server| matches!(self.condition(&it.address), Some(Condition::Loading));
        servers_of(state, group).iter().any(loads)
    }

    /// Whether a server of the group has the released moment, or will have it without the primary.
    pub fn can_reach(&self, state: &pb::State, group: u32) -> bool {
        let can_load = |format: u16| {
            let mut fed = self.fed(state, group);
            self.is_loading(state, group) || fed.any(|(_, it)| it.takes_data() && it.reads(format))
        };
        let released = self.journal.released(group);
        let arrives = |facts: &Facts| !facts.is_cut_off || released == Some(&facts.position);
        self.in_step(state, group).any(|(_, it)| arrives(it))
            || self.journal.snapshot_format(group).is_some_and(can_load)
    }

    /// The groups with slots that cannot reach the released moment.
    pub fn incomplete(&self, state: &pb::State) -> Vec<u32> {
        pairing::owners(state).into_iter().filter(|it| !self.can_reach(state, *it)).collect()
    }

    /// Whether a server may load the journal's snapshot now. The server for reads keeps the last
    /// good moment until another one has loaded the new one.
    pub fn may_load(&self, state: &pb::State, group: u32, address: &str) -> bool {
        let Some(format) = self.journal.snapshot_format(group) else { return false };
        let readers = self.fed(state, group).filter(|(_, facts)| facts.reads(format));
        let Some((_, own)) = readers.clone().find(|(other, _)| *other == address) else {
            return false;
        };
        let serves = state.pairing.iter().any(|it| it.runs.get(&group) == Some(&own.run_id));
        let has_other = readers.filter(|it| it.1.takes_data()).any(|(other, _)| other != address);
        let is_awaited = has_other || self.is_loading(state, group);
        !(serves && is_awaited && self.in_step(state, group).next().is_none())
    }

    /// The server that is to serve a group's reads, if any has the released history.
    pub fn reader<'a>(&'a self, state: &'a pb::State, group: u32) -> Option<(&'a str, &'a Facts)> {
        let leaves = |(address, facts): &(&str, &Facts)| {
            facts.is_stopping || codis_state::maintenance::has_server(state, address)
        };
        // The first one has served so far. A change is only worth it for more data, or for a stop.
        let on_time = self.on_time(state, group).min_by_key(leaves);
        on_time.or_else(|| self.in_step(state, group).min_by_key(leaves))
    }

    /// The number of the newest release that the readers of all groups with slots have.
    pub(super) fn newest_reached(&self, state: &pb::State) -> Option<u64> {
        let has = |it: &Release, group: &u32| {
            let offset = self.reader(state, *group).map(|(_, facts)| facts.position.offset);
            offset.zip(it.moment.positions.get(group)).is_some_and(|(own, due)| own >= due.offset)
        };
        let mut newest_first = self.unreached.iter().rev();
        newest_first.find(|it| it.owners.iter().all(|group| has(it, group))).map(|it| it.number)
    }

    /// What the state lacks about the servers for reads, which have `reached` a release.
    pub(super) fn news(&self, state: &pb::State, reached: Option<u64>) -> Option<Serve> {
        let pairing = state.pairing.as_ref()?;
        let changed = |group: &pb::Group| {
            let (address, facts) = self.reader(state, group.id)?;
            let is_known = group.servers[0].address == address
                && pairing.runs.get(&group.id) == Some(&facts.run_id);
            (!is_known).then(|| (address.to_owned(), facts.run_id.clone()))
        };
        let runs = state.groups.values().filter_map(changed).collect();
        let step = Serve { runs, reached: reached.unwrap_or(0) };
        let ends_pending = pairing.pending.is_some() && step.reached >= pairing.pending_since;
        // The first reads are served when all groups have their data.
        let may_serve = self.reached.is_some() || !pairing.runs.is_empty() || reached.is_some();
        (may_serve && !step.runs.is_empty() || ends_pending).then_some(step)
    }
}
