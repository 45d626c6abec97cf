//! Makes one server of each group a master, at the released moment.
//!
//! The reconciler takes over afterwards: it admits the masters, and syncs the other servers. Those
//! have the same history, so they need no snapshot.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use codis_client::request;
use codis_conventions::reserved::WAIT_KEY;
use codis_proto::meta::v1 as pb;
use codis_state::pairing;
use futures_util::future::join_all;
use pb::pairing::Phase;
use pb::pairing_change::{Promoted, Step};
use tokio::time::{Instant, timeout};

use super::Session;
use super::model::{Facts, Model, servers_of};
use super::server::{Inspected, stream_position};
use crate::Result;
use crate::context::Context;

/// How long a promotion waits for more than one server of each group with slots.
const OTHERS_MAX: Duration = Duration::from_millis(100);

/// How long a partial promotion waits for servers that should get the moment, but do not advance.
const STALL_MAX: Duration = Duration::from_secs(10);

const LOOK_EVERY: Duration = Duration::from_millis(20);

/// The servers of one group that answer. The first one becomes its master.
pub(super) struct Chosen {
    servers: Vec<(String, Facts)>,
    /// The first one has the released moment.
    is_exact: bool,
    /// The promotion fails without this master.
    is_needed: bool,
}

/// Waits until the standby is being promoted, and its servers are ready.
pub(super) async fn choose(session: &Session) -> Vec<Chosen> {
    session.context.until(|state| pairing::phase(state) == Phase::Promoting).await;
    let (mut answered, mut ready_since) = (session.answered.subscribe(), None);
    let (mut offsets, mut advanced) = (BTreeMap::<String, u64>::new(), Instant::now());
    loop {
        let (chosen, are_all_ready) = {
            let (state, model) = (session.context.state(), session.model.lock());
            let fed = state.groups.keys().flat_map(|group| model.fed(&state, *group));
            for (address, facts) in fed {
                if offsets.get(address) < Some(&facts.position.offset) {
                    offsets.insert(address.to_owned(), facts.position.offset);
                    advanced = Instant::now();
                }
            }
            choice(&model, &state, advanced.elapsed() >= STALL_MAX)
        };
        ready_since = ready_since.or(Some(Instant::now())).filter(|_| chosen.is_some());
        let has_waited = ready_since.is_some_and(|since| since.elapsed() >= OTHERS_MAX);
        if let Some(chosen) = chosen.filter(|_| are_all_ready || has_waited) {
            return chosen;
        }
        let _ = timeout(LOOK_EVERY, answered.changed()).await;
    }
}

/// The choice, if one can be made now, and whether every server has the moment.
fn choice(model: &Model, state: &pb::State, is_stalled: bool) -> (Option<Vec<Chosen>>, bool) {
    let Some(pairing) = &state.pairing else { return (None, false) };
    let (owners, mut are_all_ready) = (pairing::owners(state), true);
    let mut all = Vec::new();
    for group in state.groups.keys().copied() {
        let due = pairing.moment.as_ref().and_then(|moment| moment.positions.get(&group));
        let has_it = |facts: &Facts| Some(&facts.position) == due && !facts.has_skipped;
        let serves = |facts: &Facts| pairing.runs.get(&group) == Some(&facts.run_id);
        let mut servers =
            Vec::from_iter(model.fed(state, group).map(|(at, it)| (at.to_owned(), it.clone())));
        servers.sort_by_key(|(_, it)| {
            let lacks = (!has_it(it), !it.is_promoted, !it.has_keys, it.has_skipped);
            (lacks, Reverse(it.position.offset), !serves(it))
        });
        let ready = servers.iter().filter(|(_, facts)| has_it(facts)).count();
        // The model learns of a release after the state does.
        let released = model.groups.get(&group).and_then(|copy| copy.released.as_ref());
        let is_asked =
            servers_of(state, group).iter().all(|it| model.condition(&it.address).is_some());
        let is_hopeless = is_asked
            && released.map(|it| &it.1) == due
            && (!model.can_reach(state, group) || is_stalled && !model.is_loading(state, group));
        let is_given_up = pairing.is_partial && is_hopeless && ready == 0;
        let is_needed = owners.contains(&group) && !is_given_up;
        if is_needed && ready == 0 {
            return (None, false);
        }
        are_all_ready &= ready == servers_of(state, group).len();
        let is_exact = ready > 0;
        all.extend((!servers.is_empty()).then_some(Chosen { servers, is_exact, is_needed }));
    }
    (Some(all), are_all_ready)
}

pub(super) async fn run(context: &Context, chosen: Vec<Chosen>) -> Result<()> {
    let masters = chosen.iter().map(|it| make_master(context, &it.servers[0], it.is_needed));
    let (made, mut step) = (join_all(masters).await, Promoted::default());
    for (Chosen { servers, is_exact, is_needed }, made) in chosen.iter().zip(made) {
        match made {
            Err(error) if *is_needed => return Err(error),
            Err(error) => tracing::warn!("a server of the standby stays a replica: {error}"),
            Ok(()) => {
                let (address, master) = &servers[0];
                step.masters.insert(address.clone(), master.run_id.clone());
                // A server that may have more than its master is left for an operator to sync.
                let is_covered = |it: &Facts| *is_exact || !it.has_keys || master.includes(it);
                for (address, facts) in servers[1..].iter().filter(|(_, it)| is_covered(it)) {
                    step.replicas.insert(address.clone(), facts.run_id.clone());
                    let is_equal = facts.position == master.position && !facts.has_skipped;
                    step.in_step.extend(is_equal.then(|| address.clone()));
                }
            }
        }
    }
    // Each group with slots is needed, unless the promotion has given it up.
    let exact = chosen.iter().filter(|it| it.is_needed).count();
    step.is_exact = exact == pairing::owners(&context.state()).len();
    context.step(Step::Promoted(step)).await?;
    tracing::warn!("the standby is promoted, and takes writes");
    Ok(())
}

async fn make_master(
    context: &Context,
    (address, facts): &(String, Facts),
    is_exact: bool,
) -> Result<()> {
    let mut server = Inspected::at(context, address).await?;
    let position = server.info.replication.position().map(stream_position);
    let is_there = facts.is_promoted || !is_exact || position.as_ref() == Some(&facts.position);
    if server.run_id() != facts.run_id || !is_there {
        return Err(server.connection.failed("it has changed since it was chosen").into());
    }
    server.take_control(context).await?;
    server.connection.call(&["REPLICAOF", "NO", "ONE"]).await?;
    // Its label would let a leader overwrite it. A refusal is not worth a failed promotion.
    server.connection.ask(&[request(&["DEL", WAIT_KEY])]).await?;
    Ok(())
}
