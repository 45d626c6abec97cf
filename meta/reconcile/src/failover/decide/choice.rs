//! Chooses the replica that replaces a master.
//!
//! | Step | Rule |
//! |---|---|
//! | 1 | A replica with the newest writes that someone else has promoted stays the master. |
//! | 2 | Only [eligible](Candidate::eligible) replicas count. |
//! | 3 | The most data wins. Ties: the oldest release, the same data center, the priority. |
//! | 4 | With `write_acks`, fewer than that many servers may have more data than the winner. |
//! | 5 | A replica of an older release takes the winner's place if it can copy the rest from it. |

use std::cmp::{Ordering, Reverse};

use codis_proto::admin::v1::ServerFacts;
use codis_state::version::V3;

use super::candidate::{Candidate, Link, Past, Syncing, priority};
use super::lineage::{Age, Last, can_resume, compare};
use crate::failover::group::Group;
use crate::kind::can_follow;
use crate::server::Seen;

/// A candidate with data that can be compared.
pub(crate) type Entry<'a> = (&'a Candidate, &'a Seen);

/// The next master of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Successor {
    pub(crate) address: String,
    /// The tick and `acks` that it must have; zeros if its data was not compared.
    pub(crate) data: (u64, u64),
    /// A replica from which it must copy the last writes first.
    pub(crate) donor: Option<String>,
}

impl Successor {
    pub(crate) fn of((candidate, seen): Entry<'_>) -> Successor {
        Successor { address: candidate.address.clone(), data: seen.data(), donor: None }
    }
}

/// Everything that the choice depends on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Election<'a> {
    pub(crate) group: &'a Group,
    pub(crate) candidates: &'a [Candidate],
    /// How far the master's data had come.
    pub(crate) last: &'a Last,
    /// What each server of the group last reported, also if it is down now.
    pub(crate) releases: &'a [&'a ServerFacts],
}

impl<'a> Election<'a> {
    /// The successor of a master that is down, or why there is none and what to do.
    pub(crate) fn choose(&self) -> Result<Successor, String> {
        let outside = self.promoted_outside();
        if let Some(entry) = outside.filter(|(_, seen)| self.has_confirmed(seen).is_ok()) {
            return Ok(Successor::of(entry));
        }
        if self.group.after.is_zero() {
            return Err("automatic failovers are off (failover_after is 0)".to_owned());
        }
        let eligible = self.eligible();
        let best = self.best(eligible.iter().copied()).ok_or_else(|| self.why_none())?;
        self.has_confirmed(best.1)?;
        Ok(self.successor(best, &eligible))
    }

    fn eligible(&self) -> Vec<Entry<'a>> {
        let eligible = |one: &'a Candidate| Some((one, one.eligible(self.last).ok()?));
        self.candidates.iter().filter_map(eligible).collect()
    }

    /// The successor of a master whose process seems to be gone, if waiting would gain nothing. A
    /// replica with a link shows that the process runs, behind a firewall or a relay. And if the
    /// best replica lacks the last tick, the master may still return with more data.
    pub(crate) fn choose_early(&self) -> Option<Successor> {
        let mut answers = self.candidates.iter().filter_map(Candidate::seen);
        let (_, best) = self.best(self.eligible().into_iter())?;
        let is_clear = answers.all(|seen| !seen.facts.master_link_up)
            && self.last.age_of(best) == Age::Current;
        self.choose().ok().filter(|_| is_clear)
    }

    /// The successor of a master that shuts down, once it has all writes of that master. Step 4 is
    /// not needed, because no other replica can have more.
    pub(crate) fn choose_complete(&self, master: &Seen) -> Option<Successor> {
        let eligible = self.eligible();
        let best = self.best(eligible.iter().copied()).filter(|it| it.1.has_all_of(master))?;
        // A replica that would need a donor is still catching up with the master.
        Some(self.successor(best, &eligible)).filter(|successor| successor.donor.is_none())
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
                let has_more = |other: &Seen| compare(other, seen).is_none_or(Ordering::is_gt);
                !self.candidates.iter().any(Candidate::is_awaited)
                    && !known.into_iter().any(|(_, other)| has_more(other))
            }
        };
        has_newest.then_some((one, seen))
    }

    /// The entry that wins by step 3. If nothing distinguishes two, the first one wins.
    pub(crate) fn best(&self, entries: impl Iterator<Item = Entry<'a>>) -> Option<Entry<'a>> {
        let trust = |one: &Candidate| (one.has_kept_up(), one.link == Link::Master);
        let preference = |(one, seen): Entry<'_>| {
            let is_near = one.datacenter == self.group.master.datacenter;
            (self.followers(seen), is_near, Reverse(priority(seen)))
        };
        entries.reduce(|one, other| {
            let by_data = compare(one.1, other.1).unwrap_or(trust(one.0).cmp(&trust(other.0)));
            let order = by_data.then_with(|| preference(one).cmp(&preference(other)));
            if order.is_ge() { one } else { other }
        })
    }

    /// Step 5: the winner, or one of `others` with the winner as its donor.
    pub(crate) fn successor(&self, best: Entry<'a>, others: &[Entry<'a>]) -> Successor {
        let is_heir = |(_, seen): &Entry<'_>| {
            self.followers(seen) > self.followers(best.1) && can_resume(seen, best.1)
        };
        // A winner that is a master already has failed as a donor before.
        let may_donate = self.group.version >= V3 && !best.1.is_master();
        let heirs = others.iter().copied().filter(|one| may_donate && is_heir(one));
        let most = heirs.clone().map(|(_, seen)| self.followers(seen)).max();
        match self.best(heirs.filter(|(_, seen)| Some(self.followers(seen)) == most)) {
            Some((heir, _)) => Successor {
                address: heir.address.clone(),
                data: best.1.data(),
                donor: Some(best.0.address.clone()),
            },
            None => Successor::of(best),
        }
    }

    /// How many servers of the group can read the snapshots of this one.
    fn followers(&self, master: &Seen) -> usize {
        self.releases.iter().filter(|replica| can_follow(replica, &master.facts)).count()
    }

    /// Step 4: checks that `best` has every write that `write_acks` replicas have confirmed.
    pub(crate) fn has_confirmed(&self, best: &Seen) -> Result<(), String> {
        let doubt = |one: &Candidate| {
            Some(format!("{}: {}", one.address, one.may_have_more(best, self.last)?))
        };
        let doubts: Vec<String> = self.candidates.iter().filter_map(doubt).collect();
        let acks = self.group.acks;
        if acks == 0 || doubts.len() < acks as usize {
            return Ok(());
        }
        Err(format!(
            "a confirmed write (write_acks is {acks}) may be on a server that cannot be compared \
             ({}). Start it again, or choose a replica with `codis-admin group promote --gid N \
             --addr A --force`, which may lose such writes",
            doubts.join("; ")
        ))
    }

    /// Why no replica is eligible, and what to do.
    fn why_none(&self) -> String {
        if self.candidates.is_empty() {
            return "the group has no replica: start the master again. If its data is gone for \
                    good, give its slots to another group, where they begin empty: `codis-admin \
                    slots offline`, then `slots assign`"
                .to_owned();
        }
        let why =
            |one: &Candidate| Some(format!("{}: {}", one.address, one.eligible(self.last).err()?));
        let why: Vec<String> = self.candidates.iter().filter_map(why).collect();
        let advice = match self.candidates.iter().any(|one| one.seen().is_some()) {
            true => {
                "Start the master again, or choose a replica with `codis-admin group promote --gid \
                 N --addr A --force`, which may lose writes"
            }
            false => "Start one of these servers, or the master",
        };
        format!("no replica can replace it ({}). {advice}", why.join("; "))
    }
}
