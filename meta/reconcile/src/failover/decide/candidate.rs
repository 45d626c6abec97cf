//! A candidate: a replica that could become the master, by the state and by its own answer.

use codis_problems::{Reason, reason};
use codis_proto::meta::v1 as pb;
use codis_state::in_sync::Membership;

use super::flaw::Flaw;
use super::lineage::{Age, Last, compare};
use crate::failover::group::Group;
use crate::failover::observe::{Answer, Decided, Facts};
use crate::server::recency::Recency;
use crate::server::{Observation, is_incomplete};

/// The default priority of a replica, as in Redis.
const PRIORITY: u64 = 100;

/// The data on a server.
#[derive(Debug, Clone)]
pub(crate) enum Data {
    /// It may have anything. With the reason.
    Unknown(Reason),
    Loading,
    /// It has nothing of the group's data.
    Empty(Box<Observation>),
    /// The same, but it has a copy of this other group, whose ticks and marks prove nothing here.
    Foreign(u32),
    /// The data of one moment. A replica keeps it while it receives a newer snapshot.
    Whole(Box<Observation>),
}

/// How closely a server has followed the group's masters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tenure {
    /// It has never been in step, and may have the data and ticks of another group.
    New,
    /// It was in step before, so its data belongs to the group.
    Behind,
    /// It kept up with its master for as long as both were seen.
    InStep,
}

/// A server's part in an earlier change of master, until it has been synced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Past {
    None,
    /// It was chosen with this tick, and may have stopped following. The promotion was aborted.
    Chosen {
        tick: u64,
    },
    /// It did not answer when the group got a new master.
    Absent,
    /// It was the master until the failover of this epoch. Its successor had this tick.
    Replaced {
        epoch: u64,
        successor_tick: u64,
        has_successors_data: bool,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Syncing {
    No,
    /// Its last sync has failed, or it could not follow a new master.
    Failed,
    Waiting,
    /// It may have all data already.
    Running,
}

/// Whether a server's process has restarted since it was last in step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Run {
    Same,
    Restarted,
}

/// Whom a server follows, or tries to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Link {
    /// The group's master. A new server must also have copied its data.
    Master,
    Other,
}

/// What a candidate's history says about its data. The first variant that applies counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CandidateStatus {
    /// It was replaced as master, and lacks the data of its successor.
    Deposed,
    /// Its data may be of another group.
    Unrelated,
    /// It was chosen before, and still has the data that it had then.
    Chosen,
    /// It follows nobody, or is being synced.
    Detached,
    /// It was too far behind, and may just have come back.
    Lagging,
    /// It may have loaded an old snapshot.
    Restarted,
    InStep,
}

/// See the module documentation.
#[derive(Debug, Clone)]
pub(crate) struct Candidate {
    pub(crate) address: String,
    pub(crate) datacenter: String,
    pub(crate) data: Data,
    pub(crate) tenure: Tenure,
    pub(crate) membership: Membership,
    pub(crate) past: Past,
    pub(crate) syncing: Syncing,
    pub(crate) run: Run,
    pub(crate) link: Link,
    /// It has skipped commands, so it lacks writes that its tick and its offset include.
    pub(crate) is_incomplete: bool,
    /// As a master it would evict keys, which nobody has accepted.
    pub(crate) is_too_small: bool,
}

/// The replicas of a group, as candidates.
pub(crate) fn candidates(group: &Group, facts: &Facts) -> Decided<Vec<Candidate>> {
    let master = facts.last_polled(&group.master.address);
    let both = group.replicas.iter().zip(facts.replicas(group)?);
    Ok(both.map(|(server, answer)| Candidate::new(group, master, server, answer)).collect())
}

impl Data {
    pub(crate) fn of(seen: &Observation) -> Data {
        if seen.marks.is_none() {
            Data::Loading
        } else if Recency::of(seen) == Recency::Empty {
            Data::Empty(Box::new(seen.clone()))
        } else {
            Data::Whole(Box::new(seen.clone()))
        }
    }
}

impl Candidate {
    /// `master` is what the master last reported.
    fn new(
        group: &Group,
        master: Option<&Observation>,
        server: &pb::Server,
        answer: &Answer,
    ) -> Self {
        // A new server has the data of its former group until it is synced.
        let seen = answer.as_ref().ok().filter(|seen| !seen.is_of_another(group.id));
        // A sync removes the tick of a new server first.
        let has_marks = |seen: &Observation| seen.group == group.id && seen.tick > 0;
        let awaits_first_data = |seen: &Observation| {
            let is_new = !server.has_followed && server.deposed.is_none();
            is_new && seen.is_copying() && seen.marks.is_some() && !has_marks(seen)
        };
        // Otherwise, its address may lead to a server of that group.
        let is_misled = |seen: &Observation| {
            seen.has_been_linked() && seen.master().is_some_and(|of| group.has_server(&of))
        };
        let data = match (seen, answer) {
            (Some(seen), _) if awaits_first_data(seen) => Data::Empty(Box::new(seen.clone())),
            (Some(seen), _) => Data::of(seen),
            (None, Ok(other)) if is_misled(other) => Data::Foreign(other.group),
            (None, Ok(other)) => Data::Unknown(reason!(HasDataOfGroup { group: other.group })),
            (None, Err(error)) => Data::Unknown(error.into()),
        };
        let tenure = match (server.in_step, server.has_followed) {
            (true, _) => Tenure::InStep,
            (false, true) => Tenure::Behind,
            (false, false) => Tenure::New,
        };
        let syncing = match server.sync {
            Some(sync) if sync.running => Syncing::Running,
            Some(_) => Syncing::Waiting,
            None if server.sync_failure_code.is_none() => Syncing::No,
            None => Syncing::Failed,
        };
        let past = match &server.deposed {
            None => Past::None,
            Some(pb::Deposed { spare: true, absent: true, .. }) => Past::Absent,
            Some(pb::Deposed { spare: true, tick, .. }) => Past::Chosen { tick: *tick },
            Some(pb::Deposed { epoch, tick, .. }) => Past::Replaced {
                epoch: *epoch,
                successor_tick: *tick,
                has_successors_data: seen
                    .map_or(syncing == Syncing::Running, |seen| seen.order() > *epoch),
            },
        };
        let is_new_run =
            |seen: &Observation| !server.run_id.is_empty() && !seen.is_run(&server.run_id);
        let follows = |seen: &Observation| {
            let has_copied =
                has_marks(seen) || master.is_some_and(|it| seen.shares_stream_with(it));
            seen.is_told_to_follow(&group.master.address) && (server.has_followed || has_copied)
        };
        let restarted = server.restarted || seen.is_some_and(is_new_run);
        let must_fit = !group.always_fails_over() && !group.accepts_small_master;
        Candidate {
            address: server.address.clone(),
            datacenter: server.datacenter.clone(),
            data,
            tenure,
            membership: group.membership(&server.address),
            past,
            syncing,
            run: if restarted { Run::Restarted } else { Run::Same },
            link: if seen.is_some_and(follows) { Link::Master } else { Link::Other },
            is_incomplete: seen.is_some_and(|seen| is_incomplete(&seen.info, server)),
            is_too_small: must_fit && seen.is_some_and(|seen| would_evict(seen, master)),
        }
    }

    /// Its answer, unless it is loading or has the data of another group.
    pub(crate) fn seen(&self) -> Option<&Observation> {
        match &self.data {
            Data::Empty(seen) | Data::Whole(seen) => Some(seen),
            Data::Unknown(_) | Data::Loading | Data::Foreign(_) => None,
        }
    }

    /// Its answer if its data can be compared, or else why it cannot.
    pub(crate) fn whole(&self) -> Result<&Observation, Flaw> {
        match &self.data {
            Data::Whole(seen) => Ok(seen),
            Data::Unknown(why) => Err(Flaw::Unknown(why.clone())),
            Data::Foreign(group) => Err(Flaw::Unknown(reason!(HasDataOfGroup { group }))),
            Data::Loading => Err(Flaw::Loading),
            Data::Empty(_) => Err(Flaw::Empty),
        }
    }

    /// The same, if it can become a master.
    pub(crate) fn promotable(&self) -> Result<&Observation, Flaw> {
        let seen = self.whole()?;
        match seen.has_failing_aof() {
            true => Err(Flaw::AofFails),
            false if priority(seen) == 0 => Err(Flaw::PriorityZero),
            false if self.is_too_small => Err(Flaw::TooSmall),
            false => Ok(seen),
        }
    }

    /// The same, if it has also run every command that it has received.
    pub(crate) fn sound(&self) -> Result<&Observation, Flaw> {
        let seen = self.promotable()?;
        if self.is_incomplete { Err(Flaw::Skipped) } else { Ok(seen) }
    }

    pub(crate) fn status(&self, seen: &Observation) -> CandidateStatus {
        let is_chosen = match (self.past, self.run) {
            (Past::Chosen { tick }, Run::Same) => seen.tick >= tick || seen.has_lost_tick(),
            (Past::Chosen { tick }, Run::Restarted) => tick > 0 && seen.tick >= tick,
            _ => false,
        };
        let syncs = matches!(self.syncing, Syncing::Waiting | Syncing::Running);
        match self.tenure {
            _ if self.is_deposed() => CandidateStatus::Deposed,
            _ if !self.has_own_data() => CandidateStatus::Unrelated,
            Tenure::InStep if is_chosen => CandidateStatus::Chosen,
            _ if !is_chosen && (seen.is_master() || syncs) => CandidateStatus::Detached,
            Tenure::New | Tenure::Behind => CandidateStatus::Lagging,
            Tenure::InStep if self.run == Run::Restarted => CandidateStatus::Restarted,
            Tenure::InStep => CandidateStatus::InStep,
        }
    }

    /// Its answer if its data is recent enough to replace a master that is down, or else why not.
    pub(crate) fn eligible(&self, last: &Last) -> Result<&Observation, Flaw> {
        use Age::{Current, Old, Second, Undated, Unknown};
        use CandidateStatus::{Chosen, Deposed, Detached, InStep, Lagging, Restarted, Unrelated};
        let seen = self.whole()?;
        match (self.status(seen), last.age_of(seen)) {
            (Deposed, _) => Err(Flaw::Deposed),
            (Chosen, _) => Ok(seen),
            (InStep, Old) => Err(Flaw::Behind),
            (InStep, _) => Ok(seen),
            (Lagging | Restarted, Current | Second) => Ok(seen),
            (Detached, Current) => Ok(seen),
            (_, Undated) => Err(Flaw::Undated),
            (Unrelated | Lagging, _) => Err(Flaw::NeverCaughtUp),
            (Restarted, _) => Err(Flaw::Restarted),
            (Detached, Unknown) => Err(Flaw::Detached),
            (Detached, _) => Err(Flaw::Behind),
        }
    }

    pub(crate) fn is_deposed(&self) -> bool {
        matches!(self.past, Past::Replaced { has_successors_data: false, .. })
    }

    /// Whether the state shows that its data is recent, whatever its tick says.
    pub(crate) fn has_kept_up(&self) -> bool {
        self.tenure == Tenure::InStep && self.run == Run::Same && !self.is_deposed()
    }

    /// Whether its data belongs to the group.
    pub(crate) fn has_own_data(&self) -> bool {
        // A former master that has copied its successor may never have been a replica before.
        let has_copied = matches!(self.past, Past::Replaced { has_successors_data: true, .. });
        self.tenure != Tenure::New || self.link == Link::Master || has_copied
    }

    /// Whether it may turn out to have the newest writes, once it answers or has loaded its data.
    pub(crate) fn is_awaited(&self) -> bool {
        let receives = self.tenure == Tenure::InStep || self.link == Link::Master;
        match self.data {
            Data::Unknown(_) => receives && !self.is_deposed() || self.syncing == Syncing::Running,
            Data::Loading => {
                self.tenure != Tenure::New && !self.is_deposed() || self.syncing == Syncing::Running
            }
            Data::Empty(_) | Data::Foreign(_) | Data::Whole(_) => false,
        }
    }

    /// Whether a proxy may have counted its confirmations.
    pub(crate) fn is_witness(&self) -> bool {
        self.membership != Membership::Out
    }

    /// Why it may have confirmed writes that `best` lacks.
    pub(crate) fn may_have_more(&self, best: &Observation) -> Option<Flaw> {
        let flaw = match self.whole().map(|seen| compare(seen, best)) {
            Err(flaw) => Some(flaw),
            Ok(None) => Some(Flaw::Undated),
            Ok(Some(order)) if order.is_gt() => Some(Flaw::HasMore),
            Ok(Some(_)) => (self.run == Run::Restarted).then_some(Flaw::Restarted),
        };
        flaw.filter(|_| self.is_witness())
    }

    /// Whether it shows that `best` has the writes from before the in-sync set was settled.
    pub(crate) fn vouches_for(&self, best: &Observation) -> bool {
        self.membership == Membership::Member && self.may_have_more(best).is_none()
    }

    /// Why it cannot replace a master that is down, if it cannot.
    pub(crate) fn flaw(&self, last: &Last) -> Option<Flaw> {
        self.sound().and(self.eligible(last)).err()
    }
}

/// Whether a replica would evict keys that `master` could hold. If the leader has never seen that
/// master, only a quarter above the limit counts, because the replica of a full one is close to it.
fn would_evict(seen: &Observation, master: Option<&Observation>) -> bool {
    let memory = &seen.info.memory;
    let is_too_small = match master.filter(|master| master.unix_ms > 0) {
        Some(master) => seen.is_too_small_beside(master),
        None => {
            !seen.is_copying()
                && memory.counted_bytes() > memory.limit_bytes().map(|it| it + it / 4)
        }
    };
    seen.eviction().is_some() && is_too_small
}

/// A server's `replica-priority`. The lowest one is preferred, except for 0.
pub(crate) fn priority(seen: &Observation) -> u64 {
    seen.info.replication.priority.or(seen.settings.priority).unwrap_or(PRIORITY)
}
