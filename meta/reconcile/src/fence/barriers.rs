//! Completes a barrier: waits for the proxies' acknowledgements, then fences the masters that the
//! change concerns.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use codis_problems::{Reason, reason};
use codis_proto::meta::v1 as pb;
use codis_state::barrier::{self, Waiting};
use codis_state::settings::{self, Setting};
use futures_util::future::{Either, select};
use tokio::time::{Instant, sleep};

use crate::fence;
use crate::leader::member::{AttemptError, Lost, Member};
use crate::server::{Masters, Servers};

/// The pause before a fence is retried.
const PAUSE: Duration = Duration::from_millis(50);

/// How many proxies an error message names.
const NAMED_MAX: usize = 5;

/// A barrier as recorded in the state.
#[derive(Debug, Clone)]
pub(crate) struct Barrier {
    epoch: u64,
    waiting: Waiting,
    masters: Vec<String>,
    /// How long clients may wait at a barrier. Each leader counts from the moment when it first saw
    /// the barrier, on its own monotonic clock, because the clocks of two machines differ.
    pub(crate) length: Duration,
}

impl Barrier {
    /// The barrier of a change that concerns the masters of `groups`.
    pub(crate) fn of(state: &pb::State, epoch: u64, groups: &BTreeSet<u32>) -> Barrier {
        let master = |id| Some(state.groups.get(id)?.servers.first()?.address.clone());
        Barrier {
            masters: groups.iter().filter_map(master).collect(),
            epoch,
            waiting: barrier::waiting(state, epoch, groups),
            length: Duration::from_micros(settings::number(state, Setting::BarrierDeadline)),
        }
    }

    /// The addresses of the masters that the change concerns.
    pub(crate) fn masters(&self) -> impl Iterator<Item = &str> {
        self.masters.iter().map(String::as_str)
    }

    pub(crate) fn is_over(&self) -> bool {
        self.waiting.is_over()
    }
}

/// The result of a barrier's fences so far.
#[derive(Debug, Default)]
pub(crate) struct Fencing {
    failure: Option<Reason>,
}

/// Waits for a change of the state, or fences. The result is the reason to give up the barrier, if
/// any.
///
/// During the first half of the time, proxies can still acknowledge by themselves. A fence costs
/// the others their connections.
///
/// `left` is how long clients may still wait. `sleep` is a parameter so that a simulation can
/// provide the clock. For `next`, see [`fence::fence`].
pub(crate) async fn bring_about<M: Member, S: Servers, Slept: Future<Output = ()>>(
    (member, servers, sleep): (&M, &S, &impl Fn(Duration) -> Slept),
    barrier: &Barrier,
    left: Duration,
    fencing: &mut Fencing,
    applied: u64,
    next: impl Future<Output = ()>,
) -> Result<Option<Reason>, Lost> {
    if left.is_zero() {
        return Ok(Some(failure(&barrier.waiting, fencing)));
    }
    let grace = left.saturating_sub(barrier.length / 2);
    if !grace.is_zero() && !barrier.waiting.tokens.is_empty() {
        member.applied_beyond(applied, grace).await;
        return Ok(None);
    }
    let fence = pin!(fence::fence(member, servers, barrier.epoch, &barrier.waiting.groups, next));
    match select(fence, pin!(sleep(left))).await {
        Either::Left((Ok(()), _)) => fencing.failure = None,
        Either::Left((Err(AttemptError::Lost(lost)), _)) => return Err(lost),
        Either::Left((Err(AttemptError::Failed(why)), _)) => {
            fencing.failure = Some(why);
            sleep(PAUSE.min(left)).await;
        }
        Either::Right(_) => fencing.failure = Some(reason!(MastersLate {})),
    }
    Ok(None)
}

/// Completes the barrier at `epoch` for these `groups`. The result is the reason to give it up, if
/// any.
pub(crate) async fn pass(
    member: &impl Member,
    servers: &impl Masters,
    epoch: u64,
    groups: impl Fn(&pb::State) -> BTreeSet<u32> + Copy + Send + 'static,
) -> Result<Option<Reason>, Lost> {
    let (began, mut fencing) = (Instant::now(), Fencing::default());
    loop {
        let applied = member.applied();
        let read = move |state: &pb::State| Barrier::of(state, epoch, &groups(state));
        let mut barrier = member.read_stale(read).await?;
        if barrier.is_over() {
            return Ok(None);
        }
        barrier.length = servers.timeouts().distance(barrier.masters()).barrier(barrier.length);
        let (parts, left) =
            ((member, servers, &sleep), barrier.length.saturating_sub(began.elapsed()));
        if let Some(reason) =
            bring_about(parts, &barrier, left, &mut fencing, applied, async {}).await?
        {
            return Ok(Some(reason));
        }
    }
}

fn failure(waiting: &Waiting, fencing: &Fencing) -> Reason {
    let named: Vec<&str> = waiting.tokens.iter().take(NAMED_MAX).map(String::as_str).collect();
    let more = if waiting.tokens.len() > NAMED_MAX { ", ..." } else { "" };
    let reason = fencing.failure.clone().unwrap_or_else(|| reason!(NoTimeLeft {}));
    match named.is_empty() {
        true => reason!(OlderProxiesStay { reason }),
        false => reason!(LateProxiesStay { proxies: named.join(", ") + more, reason }),
    }
}
