//! Chooses the replica that replaces a master.
//!
//! | Step | Rule |
//! |---|---|
//! | 1 | A replica with the newest writes that someone else has promoted stays the master. |
//! | 2 | Only [eligible](Candidate::eligible) replicas count. |
//! | 3 | The most data wins. Ties: no flaw, oldest release, no failed attempt, zone, priority. |
//! | 4 | A fitter replica takes the winner's place if it can copy the rest from it. |
//! | 5 | Otherwise a winner with a [flaw](Candidate::sound) yields to the best one without. |
//! | 6 | Fewer replicas of the in-sync set than confirm a write may have more than the result. |
//!
//! Replicas that are short of memory are left out, if the result then has no loss to list. The
//! result is *in sync* if it has all data of a member of the set, and no confirmation is lost.

use std::cmp::{Ordering, Reverse};
use std::time::Duration;

use codis_proto::meta::v1 as pb;

use super::candidate::{Candidate, CandidateStatus, Data, Link, Past, Syncing, Tenure, priority};
use super::flaw::{Flaw, Flaws, Obstacle};
use super::lineage::{Age, Last, can_resume, compare};
use super::loss;
use crate::failover::group::Group;
use crate::server::Observation;
use crate::server::recency::Recency;
use crate::server::versions::can_follow;

/// A candidate with data that can be compared.
pub(crate) type Entry<'a> = (&'a Candidate, &'a Observation);

/// The next master of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Successor {
    pub(crate) address: String,
    /// The data that it must have; empty if its data was not compared.
    pub(crate) data: Recency,
    /// It has every acknowledged write. If replicas confirm none, it only lags by little.
    pub(crate) is_in_sync: bool,
    /// What it lacks, unless it is in sync and that is at most a second of writes.
    pub(crate) loss: Option<pb::Loss>,
    /// A replica from which it must copy the last writes first.
    pub(crate) donor: Option<String>,
}

/// Everything that the choice depends on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Election<'a> {
    pub(crate) group: &'a Group,
    pub(crate) candidates: &'a [Candidate],
    /// How far the master's data had come.
    pub(crate) last: &'a Last,
    /// What each server of the group last reported, also if it is down now.
    pub(crate) releases: &'a [&'a Observation],
}

impl<'a> Election<'a> {
    /// The successor of a master that is down, or why there is none.
    pub(crate) fn choose(&self) -> Result<Successor, Obstacle> {
        let outside = self.promoted_outside();
        if let Some(entry) = outside.filter(|(_, seen)| self.has_confirmed(seen).is_ok()) {
            return Ok(self.successor(entry, entry));
        }
        if self.group.after.is_zero() {
            return Err(Obstacle::Manual);
        }
        let (successor, data) = self.select_with_room().ok_or_else(|| self.why_none())?;
        self.has_confirmed(data).map(|()| successor)
    }

    /// Steps 2 to 5, if possible without the replicas that lack memory, or expire keys early.
    fn select_with_room(&self) -> Option<(Successor, &'a Observation)> {
        let eligible = self.eligible();
        let keeps_keys = |it: &Entry<'a>| {
            !self.is_too_small(it.1)
                && !self.references().any(|other| it.1.clock_ahead_of(other).is_some())
        };
        self.select(&Vec::from_iter(eligible.iter().copied().filter(keeps_keys)))
            .filter(|(successor, data)| {
                successor.loss.is_none() && self.has_confirmed(data).is_ok()
            })
            .or_else(|| self.select(&eligible))
    }

    /// The master. A leader that has never seen it compares the replicas with each other.
    fn references(&self) -> impl Iterator<Item = &Observation> {
        let knows_master = self.releases.iter().any(|it| it.is_master());
        self.releases.iter().copied().filter(move |it| it.is_master() || !knows_master)
    }

    fn is_too_small(&self, seen: &Observation) -> bool {
        self.references().any(|other| seen.is_too_small_beside(other))
    }

    fn eligible(&self) -> Vec<Entry<'a>> {
        // It is not in sync, and so takes over only if waiting gains nothing.
        let is_allowed = |one: &Candidate, seen: &Observation| {
            matches!(one.status(seen), CandidateStatus::InStep | CandidateStatus::Lagging)
                && one.tenure != Tenure::New
                && !seen.has_lost_tick()
        };
        let eligible = |one: &'a Candidate| {
            let seen = one.whole().ok()?;
            (one.eligible(self.last).is_ok() || is_allowed(one, seen)).then_some((one, seen))
        };
        self.candidates.iter().filter_map(eligible).collect()
    }

    /// The successor of a master whose process seems to be gone, if waiting would gain nothing. A
    /// replica with a link shows that the process runs, behind a firewall or a relay. And if the
    /// best replica lacks the last tick, the master may still return with more data.
    pub(crate) fn choose_early(&self) -> Option<Successor> {
        let mut answers = self.candidates.iter().filter_map(Candidate::seen);
        let (_, best) = self.best(self.eligible().into_iter())?;
        let is_clear =
            answers.all(|seen| !seen.is_linked()) && self.last.age_of(best) == Age::Current;
        self.choose().ok().filter(|it| is_clear && it.loss.is_none())
    }

    /// The successor of a master that still answers, once it has all writes of that master. Step 6
    /// is not needed, because no other replica can have more.
    pub(crate) fn choose_complete(&self, master: &Observation) -> Option<Successor> {
        let (successor, data) = self.select_with_room()?;
        // A replica that would need a donor is still catching up with the master.
        let has_all = data.has_all_of(master) && successor.donor.is_none();
        let has_skipped = successor.loss.is_some_and(|loss| loss.skipped);
        (has_all && !has_skipped).then_some(Successor { loss: None, ..successor })
    }

    /// The replica that someone else has made the master, if there is exactly one. A restarted
    /// server may be a master too, because it has forgotten whom it followed.
    pub(crate) fn promoted_outside(&self) -> Option<Entry<'a>> {
        let is_ordinary = |one: &&Candidate| {
            let was_involved = matches!(one.past, Past::Chosen { .. } | Past::Absent);
            one.has_kept_up() && one.syncing == Syncing::No && !was_involved
        };
        let known = self.candidates.iter().filter(is_ordinary);
        let known = known.filter_map(|one| Some((one, one.whole().ok()?)));
        let mut masters = known.clone().filter(|(_, seen)| seen.is_master());
        let (one, seen) = masters.next().filter(|_| masters.next().is_none())?;
        let is_dated = self.last.tick > 0 && !seen.has_lost_tick();
        let has_newest = match is_dated {
            true => seen.tick >= self.last.tick,
            // Only the other replicas can show how far the master came.
            false => {
                let has_more =
                    |other: &Observation| compare(other, seen).is_none_or(Ordering::is_gt);
                !self.candidates.iter().any(Candidate::is_awaited)
                    && !known.into_iter().any(|(_, other)| has_more(other))
            }
        };
        // Its priority does not matter, because somebody has chosen it.
        let is_sound = !seen.has_failing_aof() && !one.is_incomplete;
        (has_newest && is_sound).then_some((one, seen))
    }

    /// The entry that wins by step 3. If nothing distinguishes two, the first one wins.
    fn best(&self, entries: impl Iterator<Item = Entry<'a>>) -> Option<Entry<'a>> {
        let trust = |(one, seen): Entry<'_>| {
            let is_current = self.last.lag_of(seen) == Some(Duration::ZERO);
            (one.has_kept_up(), is_current, one.link == Link::Master)
        };
        let preference = |(one, seen): Entry<'_>| {
            let is_near = one.datacenter == self.group.master.datacenter;
            // It may refuse to become a master each time.
            let has_failed = matches!(one.past, Past::Chosen { .. }) && !seen.is_master();
            (self.fitness((one, seen)), !has_failed, is_near, Reverse(priority(seen)))
        };
        entries.reduce(|one, other| {
            let by_data =
                self.last.compare(one.1, other.1).unwrap_or_else(|| trust(one).cmp(&trust(other)));
            let order = by_data.then_with(|| preference(one).cmp(&preference(other)));
            if order.is_ge() { one } else { other }
        })
    }

    /// Steps 3 to 5. Returns the successor, and the answer of the server whose data it gets.
    pub(crate) fn select(&self, entries: &[Entry<'a>]) -> Option<(Successor, &'a Observation)> {
        // It has confirmed the writes that it has skipped, so no other copy may be passed over.
        let may_be_complete = |one: &Candidate| match one.data {
            Data::Whole(_) => !one.is_incomplete,
            Data::Unknown(_) | Data::Loading => one.has_own_data(),
            Data::Empty(_) | Data::Foreign(_) => false,
        };
        let may_skip = self.group.acks == 0
            || self.group.minimum_acks == 0 && !self.candidates.iter().any(may_be_complete);
        let among = |counts: fn(&Candidate) -> bool| {
            let entries = entries.iter().copied().filter(|(one, _)| counts(one));
            let winner = self.best(entries.clone())?;
            Some((self.heir(winner, entries).unwrap_or(winner), winner))
        };
        let (target, winner) = among(|_| true)
            .filter(|((target, _), _)| target.sound().is_ok())
            .or_else(|| among(|one| one.sound().is_ok()))
            .or_else(|| among(|one| one.promotable().is_ok()).filter(|_| may_skip))?;
        Some((self.successor(target, winner), winner.1))
    }

    /// Step 4. The backlog of the winner also has the commands that it has skipped.
    fn heir(
        &self,
        winner: Entry<'a>,
        others: impl Iterator<Item = Entry<'a>> + Clone,
    ) -> Option<Entry<'a>> {
        // A winner that is a master already has failed as a donor before.
        let may_donate = !winner.1.is_master();
        // A donor is a master for a moment, and its heir would copy the evictions.
        let may_donate =
            may_donate && !(self.is_too_small(winner.1) && winner.1.eviction().is_some());
        let heirs = others.filter(|one| {
            let is_fitter = one.0.sound().is_ok() && self.fitness(*one) > self.fitness(winner);
            may_donate && is_fitter && can_resume(one.1, winner.1)
        });
        let most = heirs.clone().map(|one| self.fitness(one)).max();
        self.best(heirs.filter(|one| Some(self.fitness(*one)) == most))
    }

    /// `target` as the master, with the data of `winner`.
    pub(crate) fn successor(&self, (target, _): Entry<'_>, (winner, data): Entry<'_>) -> Successor {
        let is_vouched = self.candidates.iter().chain([winner]).any(|it| it.vouches_for(data));
        let is_in_sync = is_vouched && !target.is_incomplete && self.doubts(data).is_empty();
        Successor {
            address: target.address.clone(),
            data: Recency::of(data),
            is_in_sync,
            loss: loss::of(self, (target, data), is_in_sync),
            donor: (winner.address != target.address).then(|| winner.address.clone()),
        }
    }

    /// Whether it has no flaw, and how many servers of the group can read its snapshots.
    fn fitness(&self, (one, seen): Entry<'_>) -> (bool, usize) {
        let followers = self.releases.iter().filter(|replica| can_follow(replica, seen));
        (one.sound().is_ok(), followers.count())
    }

    /// The replicas that may have confirmed a write which `best` lacks, if they are enough for
    /// that.
    fn doubts(&self, best: &Observation) -> Vec<(&'a Candidate, Flaw)> {
        let doubt = |one: &'a Candidate| Some((one, one.may_have_more(best)?));
        let doubts: Vec<_> = self.candidates.iter().filter_map(doubt).collect();
        if (1..=doubts.len()).contains(&(self.group.acks as usize)) { doubts } else { Vec::new() }
    }

    /// Step 6: checks that no replica may still have a confirmed write that `best` lacks.
    fn has_confirmed(&self, best: &Observation) -> Result<(), Obstacle> {
        let doubts = self.doubts(best);
        if doubts.iter().all(|(_, flaw)| matches!(flaw, Flaw::Empty | Flaw::Restarted)) {
            return Ok(());
        }
        let explained = doubts.into_iter().flat_map(|(one, doubt)| {
            let not_chosen = one.flaw(self.last).filter(|_| doubt == Flaw::HasMore);
            [doubt].into_iter().chain(not_chosen).map(|flaw| (one.address.clone(), flaw))
        });
        Err(Obstacle::Confirmed(explained.collect()))
    }

    /// Why no replica is eligible.
    fn why_none(&self) -> Obstacle {
        let flaw = |one: &Candidate| Some((one.address.clone(), one.flaw(self.last)?));
        let flaws: Flaws = self.candidates.iter().filter_map(flaw).collect();
        if self.candidates.is_empty() { Obstacle::NoReplica } else { Obstacle::NoneEligible(flaws) }
    }
}
