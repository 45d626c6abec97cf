//! Polls every server in rounds, and records in the state what a later leader cannot find out.
//!
//! These are the servers' [`processes`], by which any leader can tell servers apart
//! (`codis_state::identity`), which replicas are in step ([`super::steps`]), and [`contents`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use codis_problems::{Code, predicate, reason, role};
use codis_proto::meta::v1 as pb;
use codis_raft::node::unix_ms;
use codis_service::names::is_name;
use codis_state::own_replicas;
use codis_state::promotion::holds_clients;
use futures_util::StreamExt;
use futures_util::stream;
use pb::command::Change;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use super::lags::Lags;
use super::stalls::Stalls;
use super::steps::{ServerProgress, Steps};
use super::{Answer, contents, listed, observe_within, processes};
use crate::Context;
use crate::failover::act::{self, Action, Outcome};
use crate::failover::decide::{backlog, roles};
use crate::failover::group::Group;
use crate::failover::inquiry;
use crate::leader::handle::addresses;
use crate::leader::member::{Lost, Member};
use crate::leader::problems::About;
use crate::server::findings::Finding;
use crate::server::problems;
use crate::server::{Masters, Polled, Repair};
use crate::timeouts::Wait;

/// How often every server is polled. A round never begins before the previous one has ended.
const EVERY: Duration = Duration::from_secs(1);

/// While all servers are well and the state stays the same, a large product is polled less often:
/// this many servers per second, and each at least every [`CALM_EVERY_MAX`]. The health checks of
/// masters do not depend on the rounds.
const CALM_SERVERS_PER_S: u32 = 250;
const CALM_EVERY_MAX: Duration = Duration::from_secs(4);

/// Others wait for a round, so it soon gives up a server that is probably gone. One round in this
/// many waits longer, in case such a server only answers slowly.
const PATIENT_EVERY: u64 = 10;

/// How many servers are polled concurrently.
const SERVERS_AT_A_TIME: usize = 128;

/// What a leader remembers between rounds.
#[derive(Default)]
pub(crate) struct Rounds {
    lags: Lags,
    stalls: Stalls,
    steps: Steps,
    count: u64,
    /// When the latest round began that [`now`] has made.
    shared: Option<Instant>,
    /// How many servers the latest round has polled, if all of them were well. Otherwise 0.
    calm: usize,
}

/// Polls until it is dropped.
pub(crate) async fn run<M: Member, S: Masters>(context: &Context<M, S>) {
    // What was noted in an earlier term says nothing about now.
    *context.rounds.lock().await = Rounds::default();
    let mut ticks = interval(EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let _ = timeout(CALM_EVERY_MAX, after_planned_promotions(&context.member)).await;
        let (began, applied) = (Instant::now(), context.member.applied());
        let mut rounds = context.rounds.lock().await;
        // A former leader stops by itself.
        let _ = round(context, &mut rounds, context.member.read_stale(all_groups)).await;
        let period = period_if_calm(rounds.calm);
        drop(rounds);
        if period > EVERY {
            context.member.applied_beyond(applied, period.saturating_sub(began.elapsed())).await;
        }
    }
}

/// Waits while a planned promotion holds clients. Its steps would wait for the connections.
async fn after_planned_promotions(member: &impl Member) {
    let holds = |state: &pb::State| {
        let holding = state.groups.values().filter(|group| holds_clients(group));
        holding.flat_map(|group| &group.promotion).any(|it| it.failover.is_none())
    };
    loop {
        let applied = member.applied();
        if member.read_stale(holds).await != Ok(true) {
            return;
        }
        member.applied_beyond(applied, EVERY).await;
    }
}

/// The time from one round to the next, if this many servers are all well.
fn period_if_calm(servers: usize) -> Duration {
    let servers = u32::try_from(servers).unwrap_or(u32::MAX);
    (Duration::from_secs(1) / CALM_SERVERS_PER_S * servers).clamp(EVERY, CALM_EVERY_MAX)
}

/// Polls every server now. Callers that wait for each other share a round.
pub(crate) async fn now<M: Member, S: Masters>(context: &Context<M, S>) -> Result<(), Lost> {
    let asked = share_round(context, Instant::now()).await;
    if asked.is_err() || context.member.read_linearizable(|_| ()).await.is_err() {
        // A member that is not the leader knows nothing about servers.
        context.publish(BTreeMap::new());
        return Err(Lost);
    }
    Ok(())
}

/// The same, after all names have been resolved again.
pub(crate) async fn with_names<M: Member, S: Masters>(context: &Context<M, S>) -> Result<(), Lost> {
    context.servers.resolve_again(&addresses(&context.member).await).await;
    now(context).await
}

/// Polls every server, unless a round that began after `called` has done so.
async fn share_round<M: Member, S: Masters>(
    context: &Context<M, S>,
    called: Instant,
) -> Result<(), Lost> {
    let mut rounds = context.rounds.lock().await;
    if rounds.shared.is_some_and(|began| began > called) {
        return Ok(());
    }
    let began = Instant::now();
    round(context, &mut rounds, context.member.read_linearizable(all_groups)).await?;
    rounds.shared = Some(began);
    Ok(())
}

fn all_groups(state: &pb::State) -> Vec<Group> {
    state.groups.keys().filter_map(|id| Group::of(state, *id)).collect()
}

async fn round<M: Member, S: Masters>(
    context: &Context<M, S>,
    rounds: &mut Rounds,
    groups: impl Future<Output = Result<Vec<Group>, Lost>>,
) -> Result<(), Lost> {
    (rounds.count, rounds.calm) = (rounds.count + 1, 0);
    let is_patient = rounds.count.is_multiple_of(PATIENT_EVERY);
    let (groups, began) = (groups.await?, Instant::now());
    let (mut known, mut places, mut calls) = (BTreeSet::new(), Vec::new(), Vec::new());
    for group in &groups {
        for (place, server) in [&group.master].into_iter().chain(&group.replicas).enumerate() {
            known.insert(server.address.clone());
            places.push((group.id, server.address.clone(), place == 0));
            calls.push(poll(context, group, server, is_patient));
        }
    }
    context.problems.retain_servers(|address| known.contains(address));
    let with_spares = BTreeSet::from_iter(addresses(&context.member).await);
    context.servers.retain(|address| with_spares.contains(address));
    let answers = stream::iter(calls).buffer_unordered(SERVERS_AT_A_TIME);
    let (answers, spares) = tokio::join!(answers.unzip(), poll_spares(context, is_patient));
    let (mut polls, steps): (BTreeMap<String, Polled>, Vec<ServerProgress>) = answers;
    for (address, spare) in spares? {
        polls.entry(address).or_insert(spare);
    }
    rounds.lags.measure(began, &places, &mut polls);
    let mut stalls = rounds.stalls.find(&places, &polls);
    let before = context.polled();
    let is_unknown = |address: &String| polls.get(address).and_then(Polled::answer).is_none();
    let headless = groups.iter().filter(|it| it.is_of_standby || is_unknown(&it.master.address));
    let headless: BTreeSet<u32> = headless.map(|group| group.id).collect();
    for (group, address, is_master) in places {
        let Some(polled) = polls.get_mut(&address) else { continue };
        let problem = problems::condition(role(is_master), &address, group, polled);
        // A sync that repeats is the cause of a lag, and of loading.
        let problem = match stalls.remove(&address) {
            Some(stall) if Code::SyncRepeats.is_of(&stall) => Some(stall),
            stall => problem.or(stall),
        };
        // Without the master's offset, a lag only shows for how long it has been unknown.
        let problem =
            problem.filter(|it| !(Code::ReplicaLags.is_of(it) && headless.contains(&group)));
        polled.trouble = problem.as_ref().map(predicate).unwrap_or_default();
        // A master is admitted within a moment, unless something holds it up.
        let is_held_up = is_master && context.problems.has(&About::Master(group));
        if is_held_up && problem.is_none() && polled.last.has(Finding::NotAdmitted) {
            polled.trouble = reason!(ServesNobody {}).to_string();
        }
        let problem = problem.filter(|_| polled.error.is_none());
        polled.problem = polled.problem.take().or_else(|| problem.clone());
        if let Some(problem) = &mut polled.problem {
            let known = before.get(&address).and_then(|before| before.problem.as_ref());
            problem.since_unix_ms = known.map_or_else(unix_ms, |known| known.since_unix_ms);
        }
        context.problems.set(About::Condition(address), problem);
    }
    let is_standby = groups.iter().any(|group| group.is_of_standby);
    let listed_as = listed::news(if is_standby { &[] } else { &groups }, &before, &mut polls);
    let run = |address: &String| {
        Some((address.clone(), polls.get(address)?.answer()?.info.process.run_id.clone()?))
    };
    let (run_ids, announces) =
        (processes::run_ids(&groups, [&before, &polls]), processes::announces(&groups, &polls));
    let in_step = rounds.steps.changes(&steps);
    let in_step_runs = in_step.keys().filter_map(run).collect();
    let is_well = |it: &Polled| it.problem.is_none() && (it.error.is_none() || it.is_spare);
    if polls.values().all(is_well) && steps.iter().all(ServerProgress::is_settled) {
        rounds.calm = polls.len();
    }
    let news = contents::news(&groups, &polls);
    let zones = processes::zones(&groups, &polls);
    // The servers of a standby have no ticks, and none follows another.
    let of_data = match is_standby {
        true => pb::ServersSeen::default(),
        false => pb::ServersSeen { in_step, in_step_runs, listed_as, ..news },
    };
    let change = pb::ServersSeen { run_ids, announces, zones, ..of_data };
    context.publish(polls);
    if change != pb::ServersSeen::default() {
        // Refused only if a run id is malformed.
        let _ = context.member.step(Change::ServersSeen(change), 0).await?;
    }
    Ok(())
}

/// Polls the spares that have host names.
async fn poll_spares<M: Member, S: Masters>(
    context: &Context<M, S>,
    is_patient: bool,
) -> Result<Vec<(String, Polled)>, Lost> {
    let named = |state: &pb::State| -> Vec<String> {
        state.spares.keys().filter(|it| is_name(it)).cloned().collect()
    };
    let one = |address: String| async move {
        let before = context.polled().get(&address).cloned().unwrap_or_default();
        let wait = if before.is_silent() && !is_patient { Wait::Doubtful } else { Wait::Usual };
        let polled = match observe_within(context, &address, wait).await {
            Ok(seen) => Polled::from(seen),
            Err(error) => Polled { error: Some(error), ..Polled::from(before.last) },
        };
        (address, Polled { is_spare: true, ..polled })
    };
    let named = context.member.read_stale(named).await?;
    Ok(stream::iter(named).map(one).buffer_unordered(SERVERS_AT_A_TIME).collect().await)
}

/// Polls one server, and does what its answer calls for.
async fn poll<M: Member, S: Masters>(
    context: &Context<M, S>,
    group: &Group,
    server: &pb::Server,
    is_patient: bool,
) -> ((String, Polled), ServerProgress) {
    let (address, mut facts) = (&server.address, super::begin(context));
    let is_replaced = |it: &pb::Promotion| it.failover.is_some() && it.previous == *address;
    let is_gone = facts.poll.get(address).is_some_and(Polled::is_silent)
        || group.promotion.as_ref().is_some_and(is_replaced);
    let answer = match is_gone && !is_patient {
        true => observe_within(context, address, Wait::Doubtful).await,
        false => context.servers.observe(address).await,
    };
    let answer = inquiry::repaired(&context.servers, address, answer).await;
    let step = step(group, server, &answer);
    facts.add(address, answer);
    // The only other fact that this rule asks for is the epoch.
    let mut actions = roles::decide(group, server, &facts);
    if actions.is_err() {
        facts.epoch = context.member.read_linearizable(|state| state.epoch).await.ok();
        actions = roles::decide(group, server, &facts);
    }
    let mut actions = actions.unwrap_or_default();
    let seen = facts.servers.get(address).and_then(|answer| answer.as_ref().ok());
    let size = seen.filter(|_| group.promotion.is_none()).and_then(|it| backlog::decide(group, it));
    actions.extend(size.map(|size| Action::Repair(address.clone(), Repair::SizeBacklog(size))));
    let _ = act::run(context, group, actions, &mut Outcome::default()).await;
    let polled = match facts.servers.remove(address) {
        Some(Ok(mut seen)) => {
            if group.has_names && facts.is_misdirected(group, &seen) {
                seen.findings.insert(Finding::Misdirected);
            }
            seen.into()
        }
        Some(Err(error)) => {
            let role = role(*address == group.master.address);
            let problem = Some(problems::failure(role, address, group.id, &error));
            let before = facts.poll.get(address).cloned().unwrap_or_default();
            let down_since = before.down_since.or(Some(Instant::now()));
            Polled { error: Some(error), down_since, problem, ..before }
        }
        None => unreachable!("its answer was added above"),
    };
    ((address.clone(), polled), step)
}

/// What an answer shows about whether a server is in step.
fn step(group: &Group, server: &pb::Server, answer: &Answer) -> ServerProgress {
    let is_master = server.address == group.master.address;
    let mut step = ServerProgress {
        group: group.id,
        address: server.address.clone(),
        is_master,
        in_step: server.in_step,
        restarted: server.restarted,
        tick: None,
        links: 0,
    };
    let Ok(seen) = answer else { return step };
    let is_usable = if is_master { seen.is_admitted } else { !seen.is_of_another(group.id) };
    // A replica keeps its old data during a full sync, and falls behind like one without a link.
    let is_filled = (server.in_step || !seen.is_copying()) && is_usable;
    // A replica that loads its data, or lacks its tick, shows as little as a silent one.
    let is_unknown = is_filled && !is_master && (seen.marks.is_none() || seen.has_lost_tick());
    step.tick = (!is_unknown).then_some(if is_filled { seen.tick } else { 0 });
    step.restarted |= !server.run_id.is_empty() && !seen.is_run(&server.run_id);
    step.links = match is_master {
        true => {
            let own: Vec<String> = group.replicas.iter().map(|it| it.listed_as.clone()).collect();
            let listed = seen.info.replication.online_replicas().map(|it| it.name());
            own_replicas::among(&own, &Vec::from_iter(listed)).into_iter().filter(|it| *it).count()
        }
        false => usize::from(seen.is_linked()),
    };
    step
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_large_products_are_polled_less_often() {
        let periods_ms = [0, 250, 500, 1000, 3000].map(|it| period_if_calm(it).as_millis());
        assert_eq!(periods_ms, [1000, 1000, 2000, 4000, 4000]);
    }
}
