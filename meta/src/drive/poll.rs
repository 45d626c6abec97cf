//! Polls every server once a second, and repairs what can be repaired without harm.
//!
//! A master that lost its marks (flushed, evicted) gets them again, so that it still refuses
//! proxies and leaders that are out of date. There are two exceptions. While a group's master is
//! being changed, an order has another meaning, see `promotion`. After a master was restarted, its
//! data is compared first, see `failover`.
//!
//! The run ids of the server processes go to the state, so that any leader can tell servers apart,
//! see `state/identity.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use codis_proto::admin::v1::ServerFacts;
use codis_proto::meta::v1 as pb;
use codis_service::lag::Offsets;
use futures_util::StreamExt;
use futures_util::stream;
use pb::command::Change;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use super::Context;
use super::condition;
use super::member::{Lost, Member};
use super::server::{Marks, Seen, ServerError, Servers};
use super::steps::{Step, Steps};
use super::troubles::About;

/// How often every server is polled. A round never begins before the previous one has ended.
const EVERY: Duration = Duration::from_secs(1);

/// The highest lag that is measured. A longer lag is reported as this one.
const LAG_MAX: Duration = Duration::from_secs(60);

/// How long a round waits for a server that is probably gone. Others wait for the round: after a
/// failover, no replica follows the new master before it ends.
const GONE_MAX: Duration = Duration::from_millis(200);

/// One round in this many waits longer for such servers, in case one only answers slowly.
const PATIENT_EVERY: u64 = 10;

/// How many servers are polled concurrently.
const SERVERS_AT_A_TIME: usize = 128;

/// A server as recorded in the state.
struct Wanted {
    address: String,
    group: u32,
    master: bool,
    /// The group's master is being changed, or this server is being synced or waits for a sync.
    under_way: bool,
    /// The lowest fence that a master must hold.
    fence: u64,
    epoch: u64,
    /// The run id that the state knows.
    run_id: String,
    /// See `steps.rs`.
    in_step: bool,
    restarted: bool,
    /// It is the previous master in a failover.
    replaced: bool,
}

/// Polls until it is dropped.
pub(super) async fn run<M: Member, S: Servers>(context: &Context<M, S>) {
    // What was noted in an earlier term says nothing about now.
    *context.lags.lock().await = Lags::default();
    let mut ticks = interval(EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let mut lags = context.lags.lock().await;
        // A former leader stops by itself.
        let _ = round(context, &mut lags, context.member.peek(all_servers)).await;
    }
}

/// Polls every server now. Callers that wait for each other share a round.
pub(super) async fn now<M: Member, S: Servers>(context: &Context<M, S>) -> Result<(), Lost> {
    let asked = share_round(context, Instant::now()).await;
    if asked.is_err() || context.member.look(|_| ()).await.is_err() {
        // A member that is not the leader knows nothing about servers.
        context.publish(BTreeMap::new());
        return Err(Lost);
    }
    Ok(())
}

/// Polls every server, unless a round that began after `called` has done so.
async fn share_round<M: Member, S: Servers>(
    context: &Context<M, S>,
    called: Instant,
) -> Result<(), Lost> {
    let mut lags = context.lags.lock().await;
    if lags.shared.is_some_and(|began| began > called) {
        return Ok(());
    }
    let began = Instant::now();
    round(context, &mut lags, context.member.look(all_servers)).await?;
    lags.shared = Some(began);
    Ok(())
}

fn all_servers(state: &pb::State) -> Vec<Wanted> {
    let of_group = |group: &pb::Group| {
        let (id, promoting) = (group.id, group.promotion.is_some());
        let failover = group.promotion.as_ref().filter(|one| one.failover.is_some());
        let server = |(place, server): (usize, &pb::Server)| Wanted {
            address: server.address.clone(),
            group: id,
            master: place == 0,
            under_way: promoting
                || server.sync.is_some()
                || server.deposed.as_ref().is_some_and(|deposed| !deposed.kept),
            fence: state.fence_epoch,
            epoch: state.epoch,
            run_id: server.run_id.clone(),
            in_step: server.in_step,
            restarted: server.restarted,
            replaced: failover.is_some_and(|failover| failover.previous == server.address),
        };
        group.servers.iter().enumerate().map(server).collect::<Vec<_>>()
    };
    state.groups.values().flat_map(of_group).collect()
}

async fn round<M: Member, S: Servers>(
    context: &Context<M, S>,
    lags: &mut Lags,
    wanted: impl Future<Output = Result<Vec<Wanted>, Lost>>,
) -> Result<(), Lost> {
    lags.rounds += 1;
    let is_patient = lags.rounds.is_multiple_of(PATIENT_EVERY);
    let (wanted, before) = (wanted.await?, context.facts());
    let known: BTreeMap<String, String> =
        wanted.iter().map(|one| (one.address.clone(), one.run_id.clone())).collect();
    let began = Instant::now();
    let places: Vec<(u32, String, bool)> =
        wanted.iter().map(|one| (one.group, one.address.clone(), one.master)).collect();
    context.troubles.retain_servers(|address| known.contains_key(address));
    let mut calls = Vec::new();
    for wanted in wanted {
        calls.push(ask(context, wanted, &before, is_patient));
    }
    let answers = stream::iter(calls).buffer_unordered(SERVERS_AT_A_TIME);
    let (mut facts, steps): (BTreeMap<String, ServerFacts>, Vec<Step>) = answers.unzip().await;
    lags.measure(began, &places, &mut facts);
    for (group, address, is_master) in places {
        let Some(facts) = facts.get_mut(&address) else { continue };
        facts.trouble = condition::trouble(facts);
        let role = if is_master { "master" } else { "replica" };
        let is_of_now = facts.error.is_empty() && !facts.trouble.is_empty();
        let sentence = format!("the {role} {address} of group {group} {}", facts.trouble);
        context.troubles.set(About::Condition(address), is_of_now.then_some(sentence));
    }
    let run_ids = new_runs(&known, &facts);
    let in_step = lags.steps.changes(&steps);
    let run = |address: &String| {
        // A server that does not answer keeps its previous facts.
        let facts = facts.get(address).filter(|facts| facts.error.is_empty())?;
        Some((address.clone(), facts.info.get("run_id")?.clone()))
    };
    let in_step_runs = in_step.keys().filter_map(run).collect();
    context.publish(facts);
    if !run_ids.is_empty() || !in_step.is_empty() {
        let change =
            pb::ServersSeen { run_ids, in_step, in_step_runs, ..pb::ServersSeen::default() };
        // Refused only if a run id is malformed.
        let _ = context.member.step(Change::ServersSeen(change), 0).await?;
    }
    Ok(())
}

/// The servers whose run id differs from the `known` one.
fn new_runs(
    known: &BTreeMap<String, String>,
    answers: &BTreeMap<String, ServerFacts>,
) -> BTreeMap<String, String> {
    let answered = answers.iter().filter(|(_, facts)| facts.error.is_empty());
    let runs = answered.filter_map(|(address, facts)| Some((address, facts.info.get("run_id")?)));
    let new = runs.filter(|(address, run)| !run.is_empty() && known.get(*address) != Some(*run));
    new.map(|(address, run)| (address.clone(), run.clone())).collect()
}

/// The offsets that masters had reached over time, to compute the lag of their replicas.
#[derive(Default)]
pub(super) struct Lags {
    began: Option<Instant>,
    masters: BTreeMap<String, Offsets>,
    steps: Steps,
    /// The number of rounds.
    rounds: u64,
    /// When the latest round began that [`now`] has made.
    shared: Option<Instant>,
}

impl Lags {
    /// Adds the lag to what replicas answered in a round that began at `at`.
    fn measure(
        &mut self,
        at: Instant,
        places: &[(u32, String, bool)],
        facts: &mut BTreeMap<String, ServerFacts>,
    ) {
        let now = at - *self.began.get_or_insert(at);
        let masters = || places.iter().filter(|(_, _, is_master)| *is_master);
        let named: BTreeMap<u32, &str> =
            masters().map(|(group, address, _)| (*group, address.as_str())).collect();
        let addresses: BTreeSet<&str> = named.values().copied().collect();
        self.masters.retain(|known, _| addresses.contains(known.as_str()));
        let id = |facts: &ServerFacts| facts.info.get("master_replid").cloned().unwrap_or_default();
        for (_, address, _) in masters() {
            if let Some(facts) = facts.get(address).filter(|facts| is_well(facts, "master")) {
                let offsets = self.masters.entry(address.clone()).or_default();
                offsets.note(now, &id(facts), facts.replication_offset, LAG_MAX);
            }
        }
        for (group, address, _) in places.iter().filter(|(_, _, is_master)| !is_master) {
            let Some(&master) = named.get(group) else { continue };
            let leads = facts.get(master).map_or(0, |facts| facts.replication_offset);
            let Some(offsets) = self.masters.get(master) else { continue };
            let Some(facts) = facts.get_mut(address).filter(|facts| is_well(facts, "slave")) else {
                continue;
            };
            if !offsets.is_of_another(&id(facts)) {
                let reached = offsets.reached(facts.replication_offset).or(offsets.oldest());
                let lag = now.saturating_sub(reached.unwrap_or(now));
                facts.lag_ms = u64::try_from(lag.as_millis()).unwrap_or(u64::MAX);
                facts.lag_bytes = leads.saturating_sub(facts.replication_offset);
            }
        }
    }
}

/// Whether a server has answered this round, in that role.
fn is_well(facts: &ServerFacts, role: &str) -> bool {
    facts.error.is_empty() && facts.role == role
}

/// Reads the state of a server, without much patience if it `is_gone`.
async fn look<M, S: Servers>(
    context: &Context<M, S>,
    address: &str,
    is_gone: bool,
) -> Result<Seen, ServerError> {
    let seen = context.servers.look(address);
    if !is_gone {
        return seen.await;
    }
    timeout(GONE_MAX, seen).await.unwrap_or_else(|_| {
        let why = format!("no answer within {GONE_MAX:?}");
        Err(ServerError::Silent { address: address.to_owned(), why })
    })
}

async fn ask<M: Member, S: Servers>(
    context: &Context<M, S>,
    wanted: Wanted,
    before: &BTreeMap<String, ServerFacts>,
    is_patient: bool,
) -> ((String, ServerFacts), Step) {
    let mut step = Step {
        group: wanted.group,
        address: wanted.address.clone(),
        is_master: wanted.master,
        in_step: wanted.in_step,
        restarted: wanted.restarted,
        tick: None,
        links: 0,
    };
    let was_silent = before.get(&wanted.address).is_some_and(|facts| !facts.error.is_empty());
    let is_gone = !is_patient && (was_silent || wanted.replaced);
    let facts = match look(context, &wanted.address, is_gone).await {
        Ok(seen) => {
            let is_usable =
                if wanted.master { seen.let_in } else { !seen.is_of_another(wanted.group) };
            let is_filled = !seen.facts.sync_in_progress && is_usable;
            // A replica without its tick shows as little as one that does not answer.
            let is_unknown = is_filled && !wanted.master && seen.has_lost_tick();
            step.tick = (!is_unknown).then_some(if is_filled { seen.tick } else { 0 });
            step.restarted |= !wanted.run_id.is_empty() && seen.info("run_id") != wanted.run_id;
            step.links = match wanted.master {
                true => seen.replicas_online(),
                false => usize::from(seen.facts.master_link_up),
            };
            let trouble = attend(context, &wanted, &seen).await;
            context.troubles.set(About::Server(wanted.address.clone()), trouble);
            ServerFacts { keys: seen.keys_of_clients(), ..seen.facts }
        }
        Err(error) => {
            let role = if wanted.master { "master" } else { "replica" };
            let trouble = format!("the {role} of group {}: {error}", wanted.group);
            context.troubles.set(About::Server(wanted.address.clone()), Some(trouble));
            let known = before.get(&wanted.address).cloned().unwrap_or_default();
            ServerFacts { error: error.to_string(), ..known }
        }
    };
    ((wanted.address, facts), step)
}

/// Renews the marks of a master. Returns what is wrong with it.
async fn attend<M: Member, S: Servers>(
    context: &Context<M, S>,
    wanted: &Wanted,
    seen: &Seen,
) -> Option<String> {
    let Wanted { address, group, .. } = wanted;
    if wanted.under_way {
        return None;
    }
    if !wanted.master {
        let stray = format!(
            "{address} of group {group} follows no master: make sure that the group's master has \
             all data, then `codis-admin group sync --addr {address}` makes it a replica, which \
             replaces its data"
        );
        return seen.is_master().then_some(stray).or_else(|| seen.without_client(address));
    }
    if seen.is_of_another(*group) && wanted.restarted {
        return Some(format!(
            "{address} is the master of group {group}, but leads to a server of group {}: correct \
             the host name, or remove the address from group {group}",
            seen.group
        ));
    }
    if !seen.is_master() {
        let of = &seen.facts.master_addr;
        return Some(format!(
            "{address} is the master of group {group}, but follows {of}: make it a master again \
             with REPLICAOF NO ONE"
        ));
    }
    let marks = seen.marks?;
    if marks.fence.max(marks.order) > wanted.epoch {
        // The marks are of another group; or of this group, if its state moved on since this round
        // began.
        let epoch = context.member.look(|state| state.epoch).await.ok()?;
        return foreign(address, marks, epoch);
    }
    let unfit =
        seen.without_client(address).or_else(|| condition::limits_replies(address, &seen.facts));
    if !seen.let_in {
        return unfit;
    }
    // Only a missing order is written: a newer one than needed would outrank changes in progress.
    let order = if marks.order == 0 { wanted.epoch } else { 0 };
    if marks.fence < wanted.fence || order > 0 {
        let marks = Marks { fence: wanted.fence, order };
        let raised = context.servers.raise(address, marks).await;
        return raised.err().map(|error| format!("cannot renew the fence: {error}"));
    }
    unfit
}

/// The problem of a server whose marks are newer than this state, which is at `epoch`.
pub(super) fn foreign(address: &str, marks: Marks, epoch: u64) -> Option<String> {
    let Marks { fence, order } = marks;
    (fence.max(order) > epoch).then(|| {
        format!(
            "{address} holds a fence of epoch {fence} and an order of {order}, this group is at \
             epoch {epoch}: they are of another metadata group, and shut out proxies and changes \
             of this one. If that group does not use the server any more, `codis-admin group \
             take-over --addr {address}` shows what it has left, and clears it"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(role: &str, offset: u64, error: &str) -> ServerFacts {
        ServerFacts {
            role: role.into(),
            replication_offset: offset,
            error: error.into(),
            info: [("master_replid".to_owned(), "a".to_owned())].into(),
            ..ServerFacts::default()
        }
    }

    #[test]
    fn the_lag_of_a_replica_is_the_time_since_its_master_was_where_the_replica_is_now() {
        let places = [(1, "a:1".to_owned(), true), (1, "b:1".to_owned(), false)];
        let (mut lags, began) = (Lags::default(), Instant::now());
        let mut lag = |second: u64, master: ServerFacts, replica: ServerFacts| {
            let mut facts = [("a:1".to_owned(), master), ("b:1".to_owned(), replica)].into();
            lags.measure(began + Duration::from_secs(second), &places, &mut facts);
            (facts["b:1"].lag_ms, facts["b:1"].lag_bytes)
        };
        for second in 0..20 {
            let offset = second * 100;
            assert_eq!(lag(second, at("master", offset, ""), at("slave", offset, "")), (0, 0));
        }
        assert_eq!(lag(20, at("master", 2_000, ""), at("slave", 750, "")), (13_000, 1_250));
        // An answer from before the server went silent does not count.
        assert_eq!(lag(21, at("master", 2_100, ""), at("slave", 750, "down")), (0, 0));
        assert_eq!(lag(200, at("master", 9_000, ""), at("slave", 750, "")), (0, 8_250));
        assert_eq!(lag(230, at("master", 9_900, ""), at("slave", 750, "")), (30_000, 9_150));
    }
}
