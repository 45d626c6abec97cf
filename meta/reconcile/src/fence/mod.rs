//! Fences: masters refuse proxies and commands that use an older topology.
//!
//! First the fence is written on a master, then the older connections to that master are killed. A
//! proxy names its connection before it reads the fence. So a proxy that connects in between is
//! either in the connection list, or has seen the fence. Only then does the state record that the
//! group is fenced, and only if the group still has the same master.

pub(crate) mod barriers;

use codis_service::backoff::Backoff;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use codis_problems::{Reason, problem, reason};
use codis_proto::meta::v1 as pb;
use codis_state::barrier;
use futures_util::StreamExt;
use futures_util::future::OptionFuture;
use futures_util::stream;
use pb::RefusalCode;
use pb::command::Change;
use tokio::time::sleep;

use super::Context;
use super::server::{Processes, ServerError, Servers};
use crate::leader::member::{AttemptError, Member};
use crate::leader::problems::About;

/// How many masters are fenced concurrently.
const MASTERS_AT_A_TIME: usize = 64;

/// How often the masters may change during a fence before it fails for now.
const ATTEMPTS_MAX: usize = 100;

/// The first pause after a failure, and the longest one.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// The masters of the given groups.
pub(crate) fn masters(
    state: &pb::State,
    groups: impl IntoIterator<Item = u32>,
) -> BTreeMap<u32, String> {
    let master = |id: u32| Some((id, state.groups.get(&id)?.servers.first()?.address.clone()));
    groups.into_iter().filter_map(master).collect()
}

/// The processes that have applied `epoch` or a later one.
pub(crate) fn up_to_date(state: &pb::State, epoch: u64) -> BTreeSet<u64> {
    let proxies = state.proxies.values().filter(|proxy| proxy.acked_epoch >= epoch);
    proxies.map(|proxy| proxy.process).collect()
}

/// Shuts every process that has not acknowledged `epoch` out of the masters of `groups`, including
/// unknown processes. The `next` step begins when they are out, right after the proposal that
/// records that. So both are committed together.
pub(crate) async fn fence<M: Member, S: Servers>(
    member: &M,
    servers: &S,
    epoch: u64,
    groups: &BTreeSet<u32>,
    next: impl Future<Output = ()>,
) -> Result<(), AttemptError> {
    let (mut fenced, mut next) = (BTreeSet::new(), Some(next));
    for _ in 0..ATTEMPTS_MAX {
        let groups = groups.clone();
        let look = move |state: &pb::State| {
            let late = barrier::waiting(state, epoch, &groups).tokens;
            (masters(state, groups), up_to_date(state, epoch), late)
        };
        let mut seen = member.read_stale(look.clone()).await?;
        // A proxy may have acknowledged to a newer leader.
        if !seen.2.is_empty() {
            seen = member.read_linearizable(look).await?;
        }
        let (masters, kept, _) = seen;
        let open = masters.values().filter(|master| !fenced.contains(*master));
        let open: Vec<String> = open.cloned().collect();
        shut_out(servers, &open, epoch, &Processes::AllBut(kept)).await?;
        fenced.extend(open);
        let change = pb::FenceAdvance { epoch, masters, tokens: Vec::new() };
        let recorded = member.step(Change::FenceAdvance(change), 0);
        match tokio::join!(biased; recorded, OptionFuture::from(next.take())).0? {
            Ok(_) => return Ok(()),
            // A master changed meanwhile, or a group is gone.
            Err(RefusalCode::EpochConflict | RefusalCode::GroupUnknown) => {}
            Err(code) => {
                let code = code.as_str_name();
                return Err(AttemptError::Failed(reason!(FenceRefused { code })));
            }
        }
    }
    Err(AttemptError::Failed(reason!(MastersChange {})))
}

/// Writes the fence on each of the masters, and kills the older connections.
async fn shut_out<S: Servers>(
    servers: &S,
    masters: &[String],
    fence: u64,
    processes: &Processes,
) -> Result<(), AttemptError> {
    let mut calls = Vec::new();
    for master in masters {
        calls.push(shut_out_of(servers, master, fence, processes));
    }
    let outcomes = stream::iter(calls).buffer_unordered(MASTERS_AT_A_TIME);
    let outcomes: Vec<_> = outcomes.collect().await;
    let failures = outcomes.iter().filter_map(|outcome| outcome.as_ref().err().map(Reason::from));
    // The same one each time, so that the log does not repeat it.
    failures.min().map_or(Ok(()), |reason| Err(reason!(MasterNotFenced { reason }).into()))
}

pub(crate) async fn shut_out_of<S: Servers>(
    servers: &S,
    master: &str,
    fence: u64,
    processes: &Processes,
) -> Result<(), ServerError> {
    let killed = servers.fence(master, processes, fence).await?;
    if killed > 0 {
        tracing::warn!(
            "killed {killed} proxy connections to {master}: their topologies are older than epoch \
             {fence}"
        );
    }
    Ok(())
}

/// Shuts proxies that were removed by force out of every master, and retries until that has
/// succeeded. No barrier waits for it.
pub(crate) async fn run<M: Member, S: Servers>(context: &Context<M, S>) {
    let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    loop {
        let applied = context.member.applied();
        let removed = context.member.read_stale(Removed::of).await.unwrap_or_default();
        if removed.tokens.is_empty() {
            context.problems.set(About::Fence, None);
            context.member.applied_beyond(applied, PAUSE_MAX).await;
            continue;
        }
        // The fence would hang at a master that is paused, and delay the promotion.
        if removed.has_planned_promotion {
            context.member.applied_beyond(applied, PAUSE_MAX).await;
            continue;
        }
        let tokens = removed.tokens.join(", ");
        match removed.shut_out(context).await {
            Ok(()) => backoff.reset(),
            Err(AttemptError::Lost(_)) => sleep(PAUSE_MIN).await,
            Err(AttemptError::Failed(why)) => {
                let problem = problem!(ProxiesNotFenced { proxies: tokens, reason: why });
                context.problems.set(About::Fence, Some(problem));
                sleep(backoff.failed()).await;
            }
        }
    }
}

/// The proxies that were removed by force and may still be running.
#[derive(Default)]
struct Removed {
    tokens: Vec<String>,
    processes: BTreeSet<u64>,
    /// All of their topologies are older than this epoch.
    epoch: u64,
    masters: Vec<String>,
    has_planned_promotion: bool,
}

impl Removed {
    fn of(state: &pb::State) -> Removed {
        Removed {
            tokens: state.leaving.keys().cloned().collect(),
            processes: state.leaving.values().map(|leaving| leaving.process).collect(),
            epoch: state.leaving.values().map(|leaving| leaving.epoch).max().unwrap_or(0),
            masters: masters(state, state.groups.keys().copied()).into_values().collect(),
            has_planned_promotion: state
                .groups
                .values()
                .flat_map(|it| &it.promotion)
                .any(|it| it.failover.is_none()),
        }
    }

    async fn shut_out<M: Member, S: Servers>(
        self,
        context: &Context<M, S>,
    ) -> Result<(), AttemptError> {
        let Removed { tokens, processes, epoch, masters, .. } = self;
        shut_out(&context.servers, &masters, epoch, &Processes::Only(processes)).await?;
        let change = pb::FenceAdvance { epoch, tokens, masters: BTreeMap::new() };
        // Refused only if the whole state has been replaced: the caller checks again.
        let _ = context.member.step(Change::FenceAdvance(change), 0).await?;
        Ok(())
    }
}
