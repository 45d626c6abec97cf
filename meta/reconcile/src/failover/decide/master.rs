//! Decides what to do about a group's master.

use std::time::Duration;

use codis_conventions::shell::word;
use codis_problems::{Problem, Reason, problem, reason};
use codis_proto::meta::v1 as pb;

use super::candidate::{Candidate, Data, candidates};
use super::choice::{Election, Successor};
use super::flaw::details;
use super::judge::{Liveness, SilentMaster, judge};
use super::{Inputs, loss, names, replicas, restart};
use crate::failover::act::Action;
use crate::failover::gate::{self, Admission, Restart};
use crate::failover::group::Authority;
use crate::failover::memory::{Note, elapsed};
use crate::failover::observe::{Decided, Health, Votes};
use crate::leader::problems::About;
use crate::server::Observation;
use crate::server::findings::Finding;
use crate::server::recency::Recency;

/// How long a master must be silent before a change of master that someone else made is accepted,
/// if there are no automatic failovers.
const OUTSIDE_AFTER: Duration = Duration::from_secs(2);

/// How long a proxy may get no answer from a healthy master before that is reported. Its report can
/// be a second old, and it needs a moment to reconnect.
const PROXY_SILENT_MAX: Duration = Duration::from_secs(3);

/// The actions of one pass over a group.
pub(crate) fn decide(inputs: Inputs<'_>, health: Health) -> Decided<Vec<Action>> {
    if matches!(health, Health::Ticked | Health::Changed)
        && let Some(failover) = unwritable(inputs)?
    {
        return Ok(vec![failover]);
    }
    match health {
        Health::Healthy => Ok(Vec::new()),
        Health::Ticked => {
            Ok([answers(inputs)?].into_iter().chain(replicas::decide(inputs)?).collect())
        }
        Health::Changed => {
            Ok(restart::with_loss(inputs, names::once_settled(inputs, changed(inputs)?)?))
        }
        Health::Loads => names::once_settled(inputs, loads(inputs)?),
        Health::ShutsDown => shuts_down(inputs),
        Health::Refused => unreachable(inputs, true),
        Health::Silent => unreachable(inputs, false),
    }
}

/// Tells proxies when no replica can replace a master that is down, so that its requests fail at
/// once, and when that is over. It asks no question, and so never delays a failover.
pub(crate) fn strand(inputs: Inputs<'_>, health: Health) -> Option<Action> {
    let Inputs { group, facts, .. } = inputs;
    let applies = group.authority() == Authority::Leader && !group.replicas.is_empty();
    let is_stranded = match health {
        _ if !applies => false,
        Health::Healthy | Health::Ticked => false,
        Health::Changed | Health::Loads | Health::ShutsDown => return None,
        Health::Refused | Health::Silent => {
            let candidates = candidates(group, facts).ok()?;
            // A replica that has answered the last poll may only be slow.
            let is_known =
                |one: &Candidate| one.seen().is_some() || facts.polled(&one.address).is_none();
            candidates.iter().all(is_known) && elect(inputs, &candidates, |it| it.choose().is_err())
        }
    };
    (is_stranded != group.stranded).then_some(Action::Strand(is_stranded))
}

/// The action that reports a problem of the master. It adds the arguments `server` and `group`.
macro_rules! report {
    ($inputs:ident, $code:ident { $($arguments:tt)* } $(, $details:expr)?) => {{
        let (address, id) = (&$inputs.group.master.address, $inputs.group.id);
        let problem = problem!($code { server: address, group: id, $($arguments)* });
        let problem = Problem { since_unix_ms: last_served_unix_ms($inputs), ..problem };
        $(let problem = Problem { details: $details, ..problem };)?
        Action::Report(About::Master(id), Some(problem))
    }};
}

/// An outage begins then, however often its cause changes.
fn last_served_unix_ms(Inputs { memory, facts, .. }: Inputs<'_>) -> u64 {
    let since = facts.now.saturating_duration_since(memory.master.served);
    facts.unix_ms.saturating_sub(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

/// The master serves the leader. Reports proxies that it does not serve.
fn answers(inputs: Inputs<'_>) -> Decided<Action> {
    let votes = inputs.facts.votes(&inputs.group.master.address)?;
    let (cut_off, all) = (votes.against(PROXY_SILENT_MAX), votes.silent.len());
    if cut_off == 0 || votes.is_busy() || votes.is_overloaded {
        return Ok(Action::Report(About::Master(inputs.group.id), None));
    }
    Ok(report!(inputs, MasterCutOffFromProxies { count: cut_off, total: all }))
}

/// Runs `rule` on an election among `candidates`.
fn elect<T>(inputs: Inputs<'_>, candidates: &[Candidate], rule: impl Fn(Election<'_>) -> T) -> T {
    let Inputs { group, memory, facts } = inputs;
    let servers = group.replicas.iter().chain([&group.master]);
    let releases: Vec<&Observation> = servers
        .filter_map(|server| match facts.server(&server.address) {
            Ok(Ok(seen)) => Some(seen),
            _ => facts.last_polled(&server.address),
        })
        .collect();
    rule(Election { group, candidates, last: &memory.master.last, releases: &releases })
}

/// The master has not answered.
fn unreachable(inputs: Inputs<'_>, refused: bool) -> Decided<Vec<Action>> {
    let Inputs { group, memory, facts } = inputs;
    let silent = facts.now.saturating_duration_since(memory.master.answered);
    match group.authority() {
        Authority::Leader => {}
        Authority::Sentinels if !group.after.is_zero() && silent >= group.after => {
            return Ok(vec![report!(inputs, MasterAwaitsSentinels {})]);
        }
        Authority::Operator if silent >= OUTSIDE_AFTER => return follow_outside(inputs),
        Authority::Sentinels | Authority::Operator => return Ok(Vec::new()),
    }
    let reach = facts.reach(group, refused)?;
    // No proxy uses the master of a group without slots. So none reports it, as if it answered.
    let (votes, users) = match reach.has_slots {
        true => (facts.votes(&group.master.address)?.clone(), group.proxies),
        false => (Votes::default(), 0),
    };
    // A proxy that has not reported it as silent may still write there.
    let has_users = votes.against(Duration::ZERO) + votes.idle < users;
    let state = match (refused, has_users) {
        (true, _) => Previous::Refuses,
        (false, true) => Previous::InUse,
        (false, false) => Previous::Away,
    };
    let since = memory.master.silent_since(&votes, facts.now);
    match judge(&SilentMaster {
        silent: if refused { silent } else { facts.now.saturating_duration_since(since) },
        refused: refused.then(|| elapsed(memory.master.refuses, facts.now)),
        busy: reach.busy,
        votes,
        users,
        after: group.after,
        busy_wait: group.busy_wait,
    }) {
        Liveness::Wait => Ok(Vec::new()),
        Liveness::Gone(reason) => {
            let successor = elect(inputs, &electable(inputs)?, |election| election.choose_early());
            Ok(Vec::from_iter(successor.map(|successor| replace(inputs, successor, reason))))
        }
        Liveness::Down(reason) => fail_over(inputs, state, reason),
        Liveness::Busy(reason) | Liveness::NoWord(reason) => {
            Ok(vec![report!(inputs, MasterSuspected { reason })])
        }
        // Proxies stay with their process. Another leader would get the same wrong answer.
        Liveness::LeaderAlone(reason) if facts.found_at(&group.master.address).is_some() => {
            Ok(vec![report!(inputs, MasterSuspected { reason })])
        }
        Liveness::LeaderAlone(reason) => {
            Ok(vec![report!(inputs, MasterCutOffFromLeader { reason }), Action::StepDown])
        }
    }
}

/// Without automatic failovers, someone else may replace a master that is down: a script, or a
/// cloud provider.
fn follow_outside(inputs: Inputs<'_>) -> Decided<Vec<Action>> {
    let candidates = candidates(inputs.group, inputs.facts)?;
    let outside = |election: Election<'_>| Some(election.promoted_outside()?.0.address.clone());
    let Some(address) = elect(inputs, &candidates, outside) else { return Ok(Vec::new()) };
    fail_over(inputs, Previous::Useless, reason!(ReplacedOutside { master: address }))
}

/// The master has paused writes, and will exit. Proxies are not asked, because it says so itself.
fn shuts_down(inputs: Inputs<'_>) -> Decided<Vec<Action>> {
    let Inputs { group, facts, .. } = inputs;
    if group.authority() != Authority::Leader {
        return Ok(Vec::new());
    }
    let master = facts.info(&group.master.address)?.as_ref().ok();
    let Some(master) = master.filter(|seen| seen.shuts_down()) else { return Ok(Vec::new()) };
    let successor = elect(inputs, &candidates(group, facts)?, |it| it.choose_complete(master));
    Ok(Vec::from_iter(successor.map(Action::HandOver)))
}

/// Replaces a master that has refused all writes for `failover_after` because of its disk. It still
/// serves reads, so the successor must be able to write, and must have all its data. A master at
/// `maxmemory` stays, because its replica has the same data.
fn unwritable(inputs: Inputs<'_>) -> Decided<Option<Action>> {
    let Inputs { group, memory, facts } = inputs;
    let is_due = elapsed(memory.master.unwritable, facts.now) >= group.after;
    if group.authority() != Authority::Leader || !is_due || group.replicas.is_empty() {
        return Ok(None);
    }
    let Ok(master) = facts.server(&group.master.address)? else { return Ok(None) };
    if !(master.cannot_persist() && master.is_admitted && master.is_run(&memory.master.run_id)) {
        return Ok(None);
    }
    let mut candidates = candidates(group, facts)?;
    candidates.retain(|one| one.seen().is_some_and(|seen| !seen.has_failing_disk()));
    let successor = elect(inputs, &candidates, |it| it.choose_complete(master));
    let reason = reason!(CannotPersist {});
    Ok(successor.map(|successor| Action::FailOver { successor, cut_off: None, reason }))
}

/// The candidates of a failover. The data of one that could not be cut off may still grow.
fn electable(inputs: Inputs<'_>) -> Decided<Vec<Candidate>> {
    let mut candidates = candidates(inputs.group, inputs.facts)?;
    for one in &mut candidates {
        if let Some(reason) = inputs.facts.uncut().and_then(|uncut| uncut.get(&one.address)) {
            one.data = Data::Unknown(reason!(NotCutOff { reason }));
        }
    }
    Ok(candidates)
}

/// What can be expected of a master that is to be replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Previous {
    /// It may return with its data.
    Away,
    /// The same, and some proxy may reach it now.
    InUse,
    /// Nothing listens at its address, so it may return with what it has on its disk.
    Refuses,
    /// It will answer when it has loaded its data.
    Loading,
    /// Waiting for it gains nothing.
    Useless,
}

/// Replaces a master that serves no clients with the best replica. One that is not in sync waits
/// for as long as a server with more data may return.
fn fail_over(inputs: Inputs<'_>, previous: Previous, reason: Reason) -> Decided<Vec<Action>> {
    let (group, candidates) = (inputs.group, electable(inputs)?);
    let mut successor = match elect(inputs, &candidates, |election| election.choose()) {
        Ok(successor) => successor,
        Err(obstacle) => {
            let (obstacle, flaws) = (obstacle.reason(), details(obstacle.flaws(), group.id));
            return Ok(vec![report!(inputs, MasterDown { reason, obstacle }, flaws)]);
        }
    };
    let is_gone = previous == Previous::Refuses && loss::is_gone(inputs, &candidates);
    let may_return = !is_gone || candidates.iter().any(Candidate::is_awaited);
    let waits = loss::lacks_too_much(&successor) && may_return && !group.always_fails_over();
    match previous {
        // The poll reports its progress.
        Previous::Loading if waits => {
            return Ok(vec![Action::Report(About::Master(group.id), None)]);
        }
        Previous::Away | Previous::InUse | Previous::Refuses if waits => {
            let (successor, quoted) = (&successor.address, word(&successor.address));
            return Ok(vec![report!(inputs, FailoverWaits { successor, quoted })]);
        }
        Previous::InUse if group.acks == 0 || group.may_relink(&successor.address) => {
            let none = pb::Loss { lag_ms: Some(0), ..pb::Loss::default() };
            successor.loss.get_or_insert(none).in_use = true;
        }
        _ => {}
    }
    Ok(vec![replace(inputs, successor, reason)])
}

/// With `write_acks`, the replicas are cut off first, so that no more writes are confirmed at the
/// old master. The choice is then made again.
fn replace(inputs: Inputs<'_>, successor: Successor, reason: Reason) -> Action {
    let Inputs { group, facts, .. } = inputs;
    let run = |pb::Server { address, .. }: &pb::Server| {
        let seen = facts.server(address).ok()?.as_ref().ok()?;
        let is_cut_off = !facts.uncut()?.contains_key(address);
        is_cut_off.then(|| (address.clone(), seen.stored_run_id().to_owned()))
    };
    let cut_off = facts.uncut().map(|_| group.replicas.iter().filter_map(run).collect());
    match group.acks > 0 && cut_off.is_none() {
        true => Action::CutOff,
        false => Action::FailOver { successor, cut_off, reason },
    }
}

/// The master answers, but not as it did when it was admitted.
fn changed(inputs: Inputs<'_>) -> Decided<Vec<Action>> {
    let Inputs { group, memory, facts } = inputs;
    // If it is silent again, the next pass handles that.
    let Ok(master) = facts.server(&group.master.address)? else { return Ok(Vec::new()) };
    if let Some(reason) = leads_elsewhere(inputs, master)? {
        return unusable(inputs, Previous::Away, reason);
    }
    if !master.is_master() {
        return demoted(inputs, master);
    }
    if master.is_admitted && !master.is_of_another(group.id) {
        let admitted = Action::Remember(Note::Admitted(Box::new(master.clone())));
        return Ok(vec![admitted, answers(inputs)?]);
    }
    if let Some(admission) = Admission::of_same_run(&memory.master, master) {
        return Ok(vec![Action::Admit(admission)]);
    }
    if master.marks.is_none() {
        return loads(inputs);
    }
    restarted(inputs, master)
}

/// The master loads its data. It is asked nothing more, because its answers may be far apart.
fn loads(inputs: Inputs<'_>) -> Decided<Vec<Action>> {
    let seconds = elapsed(inputs.memory.master.changed, inputs.facts.now).as_secs_f64();
    unusable(inputs, Previous::Loading, reason!(StillLoading { seconds: format!("{seconds:.1}") }))
}

/// Replaces a master that answers, but has been unable to serve the group for `failover_after`.
fn unusable(inputs: Inputs<'_>, previous: Previous, reason: Reason) -> Decided<Vec<Action>> {
    let Inputs { group, memory, facts } = inputs;
    let is_due = elapsed(memory.master.changed, facts.now) >= group.after;
    match group.authority() == Authority::Leader && is_due {
        true => fail_over(inputs, previous, reason),
        false => Ok(Vec::new()),
    }
}

/// Either admits a restarted master, or replaces it with a replica that has more data.
fn restarted(inputs: Inputs<'_>, master: &Observation) -> Decided<Vec<Action>> {
    let Inputs { group, memory, facts } = inputs;
    let candidates = candidates(group, facts)?;
    let waited = elapsed(memory.master.waits, facts.now);
    let successor = match elect(inputs, &candidates, |it| gate::restart(it, master, waited)) {
        Restart::Admit(admission) => return Ok(vec![Action::Admit(admission)]),
        Restart::Replace(successor) => successor,
        Restart::Wait(flaws, left) => {
            let flaws = details(&flaws, group.id);
            let report = if let Some(seconds) = left.map(|left| left.as_secs() + 1) {
                report!(inputs, RestartedMasterResumes { seconds }, flaws)
            } else {
                let reason = flaws.first().cloned();
                report!(inputs, MasterAwaitsReplica { reason }, flaws)
            };
            return Ok(vec![Action::Remember(Note::Waits), report]);
        }
    };
    let (best, tick, holder_tick) = (&successor.address, Recency::of(master), successor.data);
    let holder = successor.donor.as_ref().unwrap_or(best);
    let outdated = Action::Remember(Note::Outdated(holder_tick.tick().unwrap_or(0)));
    if group.after.is_zero() {
        let quoted = word(holder);
        let report = report!(inputs, MasterOutdated { holder, tick, holder_tick, quoted });
        return Ok(vec![outdated, report]);
    }
    let less = reason!(RestartedWithLess { holder, tick, holder_tick });
    Ok(vec![outdated, replace(inputs, successor, less)])
}

/// Why the master's address leads to a server of another group, if it does: the name or the address
/// of a machine that is gone may be given to another one. A server that an operator has moved to
/// this group has been in the same run since then.
fn leads_elsewhere(inputs: Inputs<'_>, master: &Observation) -> Decided<Option<Reason>> {
    if !master.is_of_another(inputs.group.id) {
        return Ok(None);
    }
    Ok(match inputs.facts.identity(&inputs.group.master.address, master)? {
        Ok(Some(record)) if !record.restarted && master.is_run(&record.run_id) => None,
        Ok(_) => Some(reason!(LeadsElsewhere { group: master.group })),
        Err(doubt) => Some(doubt.into()),
    })
}

/// The master follows another server. If that server is in the group and no other has more data,
/// someone has changed the master, and the group follows.
fn demoted(inputs: Inputs<'_>, master: &Observation) -> Decided<Vec<Action>> {
    let mut others = candidates(inputs.group, inputs.facts)?;
    // It has its own data until a snapshot has arrived, so there is still something to save.
    let is_new_run = !master.is_run(&inputs.memory.master.run_id);
    let is_misled = master.has(Finding::StartedAsReplica)
        && is_new_run
        && !(master.is_admitted || master.is_linked() || master.marks.is_none())
        && !inputs.group.has_sentinels;
    if is_misled && elect(inputs, &others, |it| it.promoted_outside().is_none()) {
        let (address, of) = (&inputs.group.master.address, master.master().unwrap_or_default());
        let log = format!("the master {address} was started as a replica of {of}: detaching it");
        let run_id = master.stored_run_id().to_owned();
        return Ok(vec![Action::Log(log), Action::Detach { run_id }]);
    }
    let leads =
        |one: &Candidate| one.seen().is_some_and(|it| it.is_master() && master.is_linked_to(it));
    let Some(place) = others.iter().position(leads) else {
        // Its configuration says whom it followed before. The poll reports it.
        let of = master.master().unwrap_or_default();
        return match master.is_linked() || master.is_copying() {
            true => Ok(Vec::new()),
            false => {
                let previous = match master.marks {
                    None => Previous::Loading,
                    // It has its data until it is linked.
                    Some(_) if master.keys_of_clients() > 0 => Previous::Away,
                    Some(_) => Previous::Useless,
                };
                unusable(inputs, previous, reason!(FollowsWithoutLink { master: of }))
            }
        };
    };
    let leader = others.swap_remove(place);
    let Some(seen) = leader.seen() else { return Ok(Vec::new()) };
    let address = &leader.address;
    // It has copied a former master, so its own data is gone. Only an operator gives up confirmed
    // writes.
    let lacks_confirmed = leader.is_deposed() && inputs.group.acks > 0;
    if lacks_confirmed || !elect(inputs, &others, |it| gate::has_most(it, seen)) {
        let reason = reason!(FollowsPoorer { master: address });
        return unusable(inputs, Previous::Useless, reason);
    }
    let reason = reason!(SwitchedOutside { master: address });
    let successor = elect(inputs, &others, |it| it.successor((&leader, seen), (&leader, seen)));
    Ok(vec![Action::FailOver { successor, cut_off: None, reason }])
}
