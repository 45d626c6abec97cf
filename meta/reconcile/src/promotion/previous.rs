//! How a promotion differs if the previous master is gone or has lost data.
//!
//! The steps are those of [`super`]. When a step needs something from the previous master, a
//! failover asks once, and continues without an answer:
//!
//! - *Preparing.* Connected proxies have a moment to acknowledge. Then the previous master is
//!   fenced, if it answers. If it does not, a proxy that has lost the metadata group but not that
//!   master may continue to write there until it is fenced (`failover/decide/replicas.rs`).
//!   `docs/operating/failover.md` tells operators how to limit that.
//! - *Prepared.* If the previous master answered and the target follows it, the leader waits for
//!   the order as in any promotion, and no write is lost. Otherwise the target continues with the
//!   data that it has.
//! - *Finished.* The other servers follow the target. Those that do not answer will follow when
//!   they are back.

use codis_problems::{Reason, reason};
use codis_state::barrier;
use futures_util::future::join_all;
use tokio::time::Instant;

use super::view::View;
use crate::failover::act;
use crate::leader::member::Member;
use crate::server::{Masters, Processes};
use crate::timeouts::Wait;
use crate::{Context, fence};

/// Waits for a while for connected proxies to acknowledge that the group's slots are locked.
pub(super) async fn acknowledged<M: Member>(member: &M, view: &View, wait: Wait) {
    let (epoch, until) = (view.epoch, Instant::now() + view.distance.acknowledgement(wait));
    loop {
        let applied = member.applied();
        let late = member.read_stale(move |state| barrier::online_without(state, epoch));
        let late = late.await.unwrap_or_default();
        if late.is_empty() {
            return;
        }
        let left = until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            let late = late.join(", ");
            tracing::warn!(
                "continuing a failover without these proxies, which have not acknowledged it: \
                 {late}"
            );
            return;
        }
        member.applied_beyond(applied, left).await;
    }
}

/// Fences the previous master, if it answers. Returns whether it did.
pub(super) async fn fence_previous<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
) -> bool {
    let (epoch, master) = (view.epoch, &view.previous);
    let Ok(kept) =
        context.member.read_linearizable(move |state| fence::up_to_date(state, epoch)).await
    else {
        return false;
    };
    let processes = Processes::AllBut(kept);
    let fenced = fence::shut_out_of(&context.servers, master, epoch, &processes);
    let fenced = context.servers.timeouts().within(master, Wait::Doubtful, fenced).await;
    if let Err(error) = &fenced {
        tracing::info!("the replaced master of group {} is not fenced yet: {error}", view.group);
    }
    fenced.is_ok()
}

/// Cuts all replicas off from a previous master that cannot be fenced, so that they confirm no more
/// writes of proxies that still use it. Those writes would be lost.
pub(super) async fn cut_off_replicas<M: Member, S: Masters>(context: &Context<M, S>, view: &View) {
    for (replica, why) in act::cut_off(context, &view.servers, Wait::Doubtful).await {
        tracing::warn!("{replica} may still confirm writes: {why}");
    }
}

/// Names a replica that may have confirmed writes since the target was chosen. A sync that was
/// still running then may have let it follow the previous master again.
pub(super) async fn reconnected<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
) -> Option<Reason> {
    let others = view.servers.replicas.iter().map(|server| &server.address);
    let others = others.filter(|one| ![view.source(), &view.target].contains(one));
    let look = async |other: &String| {
        may_have_confirmed(context, view, other)
            .await
            .then(|| reason!(MayHaveMore { server: other }))
    };
    join_all(others.map(look)).await.into_iter().flatten().next()
}

/// Only a change since the choice counts, because the next choice would be the same otherwise.
async fn may_have_confirmed<M, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    replica: &str,
) -> bool {
    let run = view.compared.get(replica);
    // The choice has assumed the worst of it.
    if run.is_none() && !view.compared.is_empty() {
        return false;
    }
    let servers = &context.servers;
    let asked = async { Ok((servers.is_cut_off(replica).await?, servers.observe(replica).await?)) };
    let Ok((is_cut_off, seen)) = servers.timeouts().within(replica, Wait::Urgent, asked).await
    else {
        // Nothing shows whether it had a link in the meantime.
        return run.is_some();
    };
    // Such a server confirms nothing at the previous master, whatever its login is.
    let is_apart = seen.is_master() || seen.is_of_another(view.group);
    run.is_some_and(|run| run != seen.stored_run_id()) || is_cut_off == Some(false) && !is_apart
}
