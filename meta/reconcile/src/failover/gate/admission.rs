//! Evidence that a master may serve clients and replicas in the current run of its process.
//!
//! A restarted master is compared with every server of its group that answers. The *winner* is the
//! one with the most data. Servers that do not answer may have more, so the winner must also show
//! how recent its data is, see [`patience`].

use std::cmp::Ordering;
use std::time::Duration;

use codis_problems::{Reason, reason};
use codis_proto::meta::v1 as pb;

use crate::failover::decide::candidate::{Candidate, Data, Past, Tenure};
use crate::failover::decide::choice::{Election, Entry, Successor};
use crate::failover::decide::flaw::{Flaw, Flaws};
use crate::failover::decide::lineage::{
    Age, BEHIND_MAX, compare, has_started_empty, has_sync_file, is_close_call, lead,
};
use crate::failover::decide::loss::ORDINARY_MAX;
use crate::failover::memory::Master;
use crate::server::recency::Recency;
use crate::server::{Observation, ProcessAt};

/// The shortest wait for a replica that does not answer.
const WAIT_MIN: Duration = Duration::from_secs(1);

/// How long a winner with an append-only file waits for replicas that may have one more second.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// Permission to admit one run of a master.
#[derive(Debug, Clone)]
pub(crate) struct Admission {
    address: String,
    seen: Box<Observation>,
}

impl Admission {
    fn new(address: &str, seen: &Observation) -> Admission {
        Admission { address: address.to_owned(), seen: Box::new(seen.clone()) }
    }

    /// The process was admitted before, and has only lost its marks or its user for replicas.
    pub(crate) fn of_same_run(master: &Master, seen: &Observation) -> Option<Admission> {
        seen.is_run(&master.run_id).then(|| Admission::new(&master.address, seen))
    }

    /// A server of a promotion still has the `data` for which it was chosen in the run `run_id`. A
    /// tick that was evicted meanwhile does not count against it.
    pub(crate) fn of_chosen(
        address: &str,
        seen: &Observation,
        (run_id, data): (&str, Recency),
    ) -> Result<Admission, Reason> {
        let is_same_run = seen.is_run(run_id);
        // Without a tick, then or now, only the run vouches for the data.
        match Recency::of(seen).compare(data).map_or(is_same_run, Ordering::is_ge) {
            true => Ok(Admission::new(address, seen)),
            false => Err(reason!(LostSinceChosen { server: address })),
        }
    }

    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    pub(crate) fn process(&self) -> ProcessAt<'_> {
        ProcessAt::of(&self.address, &self.seen)
    }

    /// The master's answer on which the evidence rests.
    pub(crate) fn seen(&self) -> &Observation {
        &self.seen
    }
}

/// What to do with a restarted master.
#[derive(Debug)]
pub(crate) enum Restart {
    Admit(Admission),
    /// A replica has more data.
    Replace(Successor),
    /// Evidence is missing. With the servers that may have more data, and how much longer they are
    /// waited for; `None` for as long as it takes.
    Wait(Flaws, Option<Duration>),
}

/// What shows that the winner has the group's newest data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Proof {
    /// It has reached the master's last position, or has the data of a replica that was in step.
    Current,
    /// It has loaded an append-only file, or was never restarted, and nothing speaks against it.
    Durable,
    /// It has more than any replica that has fallen out of step.
    Recent,
    None,
}

/// Why a server that does not answer matters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Absence {
    /// It may have the newest writes.
    Awaited,
    /// It was far behind, which may still be more than a master has that lost its disk.
    Outdated,
}

/// How long the winner waits for a server; `None` for as long as it takes.
fn patience(proof: Proof, absence: Absence, after: Duration) -> Option<Duration> {
    match (proof, absence) {
        (Proof::Current, Absence::Awaited) => Some(after.max(WAIT_MIN)),
        (Proof::Current | Proof::Recent, Absence::Outdated) => Some(Duration::ZERO),
        (Proof::Durable, _) => Some(WAIT_MAX),
        (Proof::Recent, Absence::Awaited) | (Proof::None, _) => None,
    }
}

/// Decides about a restarted master, whose admission has `waited` so far.
pub(crate) fn restart(election: Election<'_>, master: &Observation, waited: Duration) -> Restart {
    let richer = match richer(election, master) {
        Ok(richer) => richer,
        Err(undated) => return Restart::Wait(vec![(undated.address.clone(), Flaw::Undated)], None),
    };
    // The master's data may have confirmed writes that a replica has skipped.
    let may_skip = election.group.acks == 0 || !matches!(Data::of(master), Data::Whole(_));
    let has_skipped = |it: &Successor| it.loss.is_some_and(|loss| loss.skipped);
    let best = election.select(&richer).filter(|(it, _)| may_skip || !has_skipped(it));
    if let (None, Some((one, _))) = (&best, richer.first()) {
        return passed_over(one, Flaw::HasMore);
    }
    let winner = best.as_ref().map_or(master, |(_, seen)| seen);
    if election.group.acks > 0 {
        for (one, seen) in &richer {
            match compare(seen, winner) {
                Some(Ordering::Greater) => return passed_over(one, Flaw::HasMore),
                Some(Ordering::Equal | Ordering::Less) => {}
                None => return passed_over(one, Flaw::Undated),
            }
        }
    }
    let (blocking, left) = blocking(election, master, winner, waited);
    match best {
        // Without automatic failovers, an operator is needed after the wait too.
        Some(_) if !blocking.is_empty() && election.group.after.is_zero() => {
            Restart::Wait(blocking, None)
        }
        _ if !blocking.is_empty() => Restart::Wait(blocking, left),
        Some((successor, _)) => Restart::Replace(successor),
        None => Restart::Admit(Admission::new(&election.group.master.address, master)),
    }
}

/// The wait for an operator, who must decide about the data of a replica that is not chosen.
fn passed_over(one: &Candidate, data: Flaw) -> Restart {
    let flaws = [data].into_iter().chain(one.sound().err());
    Restart::Wait(flaws.map(|flaw| (one.address.clone(), flaw)).collect(), None)
}

/// Whether a server that someone else has made the master has the data of all others.
pub(crate) fn has_most(others: Election<'_>, master: &Observation) -> bool {
    richer(others, master).is_ok_and(|richer| richer.is_empty())
        && !may_miss_acks(others, master, master)
}

/// The servers that do not answer, and for which the winner must still wait. Also returns for how
/// much longer, as in [`Restart::Wait`].
fn blocking(
    election: Election<'_>,
    master: &Observation,
    winner: &Observation,
    waited: Duration,
) -> (Flaws, Option<Duration>) {
    let Election { group, candidates, .. } = election;
    let may_miss_acks = may_miss_acks(election, master, winner);
    let (mut flaws, mut longest) = (Flaws::new(), Some(Duration::ZERO));
    for one in candidates {
        let Some(absence) = absence(one, master, candidates) else { continue };
        let proof = proof(election, (master, winner), absence);
        // A server that loads its data will answer, and a confirmed write must never be lost.
        let has_confirmed = group.acks > 0 && one.is_witness();
        let is_needed = matches!(one.data, Data::Loading) || has_confirmed;
        let is_endless =
            may_miss_acks && may_have_acks(one, absence) || proof == Proof::Durable && is_needed;
        let patience = patience(proof, absence, group.after).filter(|_| !is_endless);
        let left = patience.map(|patience| patience.saturating_sub(waited));
        if let Some(flaw) = one.whole().err().filter(|_| left != Some(Duration::ZERO)) {
            flaws.push((one.address.clone(), flaw));
            longest = longest.zip(left).map(|(longest, left)| longest.max(left));
        }
    }
    (flaws, longest)
}

/// Whether a confirmed write may exist only on servers that do not answer. Others may have
/// confirmed it too, and lost their data since.
fn may_miss_acks(election: Election<'_>, master: &Observation, winner: &Observation) -> bool {
    let Election { group, candidates, .. } = election;
    let is_awaited =
        |one: &Candidate| absence(one, master, candidates).is_some_and(|it| may_have_acks(one, it));
    let may_have_confirmed =
        |one: &&Candidate| is_awaited(one) || one.may_have_more(winner).is_some();
    group.acks > 0
        && candidates.iter().any(is_awaited)
        && candidates.iter().filter(may_have_confirmed).count() >= group.acks as usize
}

/// Whether an absent server has confirmed writes, or has been the master whose data is lost since.
fn may_have_acks(one: &Candidate, absence: Absence) -> bool {
    one.is_witness() || absence == Absence::Awaited && matches!(one.past, Past::Replaced { .. })
}

fn absence(one: &Candidate, master: &Observation, candidates: &[Candidate]) -> Option<Absence> {
    match (&one.data, one.past) {
        _ if one.is_awaited() => Some(Absence::Awaited),
        // Its successor has lost its data, so it may be the only one with that of its time.
        (Data::Unknown(_) | Data::Loading, Past::Replaced { .. }) => {
            (!has_successor(one, master, candidates)).then_some(Absence::Awaited)
        }
        (Data::Unknown(_), _) => (one.tenure != Tenure::New).then_some(Absence::Outdated),
        _ => None,
    }
}

fn proof(
    election: Election<'_>,
    (master, winner): (&Observation, &Observation),
    absence: Absence,
) -> Proof {
    let Election { group, candidates, last, .. } = election;
    let chosen = group.replicas.iter().filter_map(|server| server.deposed.as_ref());
    // An append-only file is outdated from a full sync until its rewrite has ended.
    let lacks = |it: &pb::Deposed| Recency::of(winner).compare(Recency::from_stored(it.tick, 0));
    let has_chosen = chosen.map(lacks).all(|order| order != Some(Ordering::Less));
    // After a failover, a replica with more data is kept. It would copy a master that is admitted.
    let is_replaced = !std::ptr::eq(master, winner);
    let has_last_second = |one: &Candidate, seen: &Observation| match last.lag_of(seen) {
        _ if is_replaced
            && (group.acks > 0 && one.vouches_for(winner) || group.always_fails_over()) =>
        {
            true
        }
        Some(lag) => lag <= ORDINARY_MAX,
        None => is_replaced || compare(seen, master) == Some(Ordering::Equal),
    };
    let shows_current = |one: &Candidate| {
        let shows = |seen| has_last_second(one, seen) && !seen.is_linked_to(master);
        one.has_kept_up() && one.eligible(last).is_ok_and(shows)
    };
    let has_data = matches!(Data::of(winner), Data::Whole(_));
    let was_restarted = group.master.restarted || !master.is_run(&group.master.run_id);
    let is_durable = has_data && winner.has_aof() || !was_restarted;
    match last.age_of(winner) {
        _ if candidates.iter().any(shows_current) => Proof::Current,
        Age::Current if has_chosen => Proof::Current,
        Age::Second | Age::Recent if absence == Absence::Outdated => Proof::Recent,
        Age::Current | Age::Second | Age::Unknown | Age::Undated if is_durable && has_chosen => {
            Proof::Durable
        }
        _ => Proof::None,
    }
}

/// Whether a server has the data of the one that replaced `one` as master.
fn has_successor(one: &Candidate, master: &Observation, candidates: &[Candidate]) -> bool {
    let Past::Replaced { epoch, successor_tick, .. } = one.past else { return false };
    // The order alone proves nothing: a leader may have written it on a server that had just lost
    // its data.
    let has_data = |seen: &Observation| seen.tick >= successor_tick.max(1) || seen.has_lost_tick();
    let mut servers = candidates.iter().filter_map(Candidate::seen).chain([master]);
    servers.any(|seen| seen.order() > epoch && has_data(seen))
}

/// The candidates that have more data than the master, or one that cannot be compared. The master's
/// data is known, so any of them is better, however much it lacks.
fn richer<'a>(
    election: Election<'a>,
    master: &Observation,
) -> Result<Vec<Entry<'a>>, &'a Candidate> {
    let (mut richer, mut others) = (Vec::new(), Vec::new());
    for one in election.candidates {
        // A replaced master may have written more to the history that it has in common with the
        // others. But it lacks everything since.
        let counts = match one.is_deposed() {
            true => !has_successor(one, master, election.candidates),
            false => one.has_own_data(),
        };
        let Some(seen) = one.whole().ok().filter(|_| counts) else { continue };
        let record = election.group.replica(&one.address);
        // The master has what it was given in place of this server's data, which stays kept.
        let is_passed_over = |it: &pb::Deposed| {
            it.kept
                && master.tick
                    >= if it.successor_tick > 0 { it.successor_tick } else { it.tick.max(1) }
        };
        if record.and_then(|it| it.deposed.as_ref()).is_some_and(is_passed_over) {
            continue;
        }
        // Less than a second is no reason to wait for an operator, or to accept skipped commands.
        let is_close = Recency::of(seen).ticks_after(Recency::of(master)) == Some(0);
        if record.is_some_and(|record| has_sync_file(record, seen, master))
            || one.sound().is_err() && is_close && election.group.acks == 0
        {
            continue;
        }
        match has_more((one, seen), master, election) {
            Some(true) => richer.push((one, seen)),
            Some(false) => others.push(seen),
            None => return Err(one),
        }
    }
    // A third server may settle what a direct comparison cannot.
    let is_overtaken = |seen| others.iter().any(|it| compare(it, seen) == Some(Ordering::Greater));
    richer.retain(|(_, seen)| election.last.compare(seen, master).is_some() || !is_overtaken(seen));
    // It would win on trust alone, but another replica may have confirmed more.
    let is_doubtful = |(_, seen): &&Entry<'_>| {
        let is_unrelated = |other: &&Observation| election.last.compare(seen, other).is_none();
        election.group.acks > 0 && is_unrelated(&master) && others.iter().any(is_unrelated)
    };
    match richer.iter().find(is_doubtful) {
        Some((one, _)) => Err(one),
        None => Ok(richer),
    }
}

/// Whether a replica has more data than a restarted master. `None` if that is unknown.
fn has_more(
    (one, replica): Entry<'_>,
    master: &Observation,
    election: Election<'_>,
) -> Option<bool> {
    // The replica has already copied the master's data, so there is nothing left to save.
    if replica.is_linked_to(master) {
        return Some(false);
    }
    let is_unrelated = lead(replica, master).is_none() && !master.has_aof();
    // No master is that far ahead of a replica that is in step, so its snapshot is from elsewhere.
    let is_foreign = one.has_kept_up() && master.tick > replica.tick + 2 * BEHIND_MAX;
    // Without `write_acks`, nothing is promised about the last second.
    let is_equal = election.group.acks == 0 && is_close_call(replica, master);
    match election.last.compare(replica, master).or(is_equal.then_some(Ordering::Equal)) {
        Some(Ordering::Greater) => Some(true),
        Some(Ordering::Less) => (!(is_unrelated && is_foreign)).then_some(false),
        // Both are within the same second, and have the same confirmed writes. An append-only file
        // has every write that was answered, but a snapshot may not.
        Some(Ordering::Equal) => Some(is_unrelated),
        // It would also have replaced the master if that had stayed down.
        None if one.has_kept_up() => Some(true),
        // The master has only what stray clients have written since its start.
        None => {
            let has_less = master.keys_of_clients() <= replica.keys_of_clients();
            (one.tenure != Tenure::New && has_started_empty(master) && has_less).then_some(true)
        }
    }
}
