//! Carries out what the rules for a standby's servers have decided.
//!
//! After a promotion, the ordinary rules admit the masters, and sync the other servers. Those have
//! the same history, so they need no snapshot.

use std::collections::BTreeMap;
use std::time::Duration;

use codis_problems::{Reason, reason};
use codis_proto::meta::v1 as pb;
use codis_raft::node::Node;
use codis_state::pairing;
use futures_util::future::join_all;
use pb::command::Change;
use pb::pairing::Phase;
use pb::pairing_change::{Promoted, Step};
use tokio::time::{Instant, sleep, timeout};

use super::Keeper;
use super::promotion::{Chosen, choice};
use super::watch::position_of;
use crate::failover::gate::Replaceable;
use crate::leader::member::{AttemptError, IDLE_MAX, Lost, Member};
use crate::redis::follow::LeadersPort;
use crate::server::{Guard, Marks, Observation, ProcessAt, ServerError, Servers};

/// The shortest and the longest time between two choices of the servers for reads.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// How long a promotion waits for more than one server of each group with slots.
const OTHERS_MAX: Duration = Duration::from_millis(100);

/// How long a partial promotion waits for servers that should get the moment, but do not advance.
const STALL_MAX: Duration = Duration::from_secs(10);

const LOOK_EVERY: Duration = Duration::from_millis(20);

/// Returns whether the state has taken the step. If not, it has moved on.
pub(super) async fn record(member: &Node, step: Step) -> Result<bool, Lost> {
    let change = Change::PairingChange(pb::PairingChange { step: Some(step), pairing_id: 0 });
    Ok(Member::step(member, change, 0).await?.is_ok())
}

/// Makes a server of a group follow the leader, which replaces its data.
pub(super) async fn follow(
    Keeper { context, upstream, .. }: &Keeper,
    group: u32,
    (server, seen): (&Replaceable, &Observation),
) -> Result<Result<(), ServerError>, Lost> {
    let epoch = |state: &pb::State| pairing::is_standby(state).then_some(state.epoch);
    let epoch = context.member.read_linearizable(epoch).await?.ok_or(Lost)?;
    let (process @ ProcessAt { address, run_id }, marks) =
        (server.process(), seen.marks.unwrap_or_default());
    if marks.fence.max(marks.order) > epoch {
        // They are of another product, or of a promotion that was not completed.
        let own = context.servers.only(run_id);
        // A later leader may have promoted it since.
        let taken = match own.inspect(address).await {
            Ok(now) if now.marks != seen.marks => Ok(()),
            Ok(now) => own.take_over(address, !now.is_master(), Marks::default()).await,
            Err(error) => Err(error),
        };
        let (address, held) = (address.to_owned(), marks.order);
        return Ok(taken.and(Err(ServerError::Outranked { address, held, order: epoch })));
    }
    let password = &upstream.password(group, address);
    let port = LeadersPort { host: &upstream.host, number: upstream.port, password };
    Ok(context.servers.follow_leader(process, port, Guard::AtMost(epoch)).await)
}

/// Records the servers for reads, and the layout that they have reached.
pub(super) async fn serve(keeper: &Keeper) -> Result<!, Lost> {
    let (mirror, mut answered) = (&keeper.upstream.mirror, keeper.upstream.answered.subscribe());
    loop {
        answered.mark_unchanged();
        let state = keeper.state().await?;
        let (reached, news) = {
            let mirror = mirror.lock();
            let reached = mirror.newest_reached(&state);
            (reached, mirror.news(&state, reached))
        };
        let is_recorded = match news {
            Some(step) => record(&keeper.context.member, Step::Serve(step)).await?,
            None => true,
        };
        if is_recorded {
            let mut mirror = mirror.lock();
            while let Some(next) = mirror.unreached.pop_front_if(|it| Some(it.number) <= reached) {
                mirror.reached = Some(next);
            }
        }
        sleep(PAUSE_MIN).await;
        let _ = timeout(PAUSE_MAX, answered.changed()).await;
    }
}

/// Waits until the standby is being promoted, and its servers are ready.
pub(super) async fn choose(keeper: &Keeper) -> Result<Vec<Chosen>, Lost> {
    let member = &keeper.context.member;
    loop {
        let applied = member.applied();
        if Member::read_stale(member, pairing::phase).await? == Phase::Promoting {
            break;
        }
        member.applied_beyond(applied, IDLE_MAX).await;
    }
    let (mut answered, mut ready_since) = (keeper.upstream.answered.subscribe(), None);
    let (mut offsets, mut advanced) = (BTreeMap::<String, u64>::new(), Instant::now());
    loop {
        let state = keeper.state().await?;
        let chosen = {
            let mirror = keeper.upstream.mirror.lock();
            for (address, facts) in state.groups.keys().flat_map(|id| mirror.fed(&state, *id)) {
                if offsets.get(address) < Some(&facts.position.offset) {
                    offsets.insert(address.to_owned(), facts.position.offset);
                    advanced = Instant::now();
                }
            }
            let is_current = pairing::phase(&state) == Phase::Promoting;
            choice(&mirror, &state, advanced.elapsed() >= STALL_MAX).filter(|_| is_current)
        };
        ready_since = ready_since.or(Some(Instant::now())).filter(|_| chosen.is_some());
        let has_waited = ready_since.is_some_and(|since| since.elapsed() >= OTHERS_MAX);
        if let Some((chosen, _)) = chosen.filter(|(_, are_all_ready)| *are_all_ready || has_waited)
        {
            return Ok(chosen);
        }
        let _ = timeout(LOOK_EVERY, answered.changed()).await;
    }
}

pub(super) async fn promote(keeper: &Keeper, chosen: Vec<Chosen>) -> Result<(), AttemptError> {
    let member = &keeper.context.member;
    // The promotion has the next epoch. That outranks all that any leader has decided so far.
    let read = |state: &pb::State| {
        (pairing::phase(state) == Phase::Promoting)
            .then(|| (state.epoch + 1, pairing::owners(state).len()))
    };
    let Some((order, owners)) = member.read_linearizable(read).await? else { return Ok(()) };
    let made = join_all(chosen.iter().map(|it| make_master(keeper, it, order))).await;
    // Each group with slots is needed, unless the promotion has given it up.
    let is_exact = chosen.iter().filter(|it| it.is_needed).count() == owners;
    let mut step = Promoted { is_exact, ..Promoted::default() };
    for (chosen, made) in chosen.iter().zip(made) {
        match made {
            Err(error) if chosen.is_needed => return Err(Reason::from(&error).into()),
            Err(error) => tracing::warn!("a server of the standby stays a replica: {error}"),
            Ok(()) => chosen.add_to(&mut step),
        }
    }
    if record(member, Step::Promoted(step)).await? {
        tracing::warn!("the standby is promoted, and takes writes");
    }
    Ok(())
}

async fn make_master(keeper: &Keeper, chosen: &Chosen, order: u64) -> Result<(), ServerError> {
    let (servers, (address, facts)) = (&keeper.context.servers, &chosen.servers[0]);
    let seen = servers.inspect(address).await?;
    if !facts.is_promoted
        && chosen.is_needed
        && position_of(&seen).as_ref() != Some(&facts.position)
    {
        return Err(ServerError::Silent {
            address: address.clone(),
            why: reason!(JustRestarted {}),
        });
    }
    servers
        .follow(ProcessAt { address, run_id: &facts.run_id }, None, Guard::AtMost(order))
        .await?;
    let held = servers.raise(address, Marks { fence: 0, order }).await?;
    ServerError::unless_order(address, held.order, order)?;
    servers.remove_label(address).await
}
