//! How a failover differs if the previous master is shutting down.
//!
//! Such a master pauses writes until its replicas have confirmed everything, and then exits. So the
//! steps of a promotion cannot work: proxies cannot acknowledge while their writes hang, and
//! neither the fence's key nor the order can be written. All of the following happens in
//! *Preparing*:
//!
//! 1. Proxies have a moment to acknowledge.
//! 2. The copy of the fence is raised, and the connections of all other processes are killed. Their
//!    paused writes never run, even after `SHUTDOWN ABORT`.
//! 3. The target must have reached the offset that the master reports *after* that. Then it has
//!    every acknowledged write, and the later steps need nothing from the master.
//!
//! Otherwise the promotion is aborted, which has changed no replica yet. A master that has exited
//! is then replaced like any dead one, and a master whose shutdown was aborted stays.

use codis_problems::{Reason, reason};

use super::previous;
use super::view::View;
use crate::leader::member::{Lost, Member};
use crate::server::{Masters, Processes, ServerError};
use crate::timeouts::Wait;
use crate::{Context, fence};

/// Makes these steps. The result is the reason to abort the promotion, if any.
pub(super) async fn prepare<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
) -> Result<Option<Reason>, Lost> {
    let Context { member, servers, .. } = context;
    let (epoch, master, target) = (view.epoch, &view.previous, &view.target);
    previous::acknowledged(member, view, Wait::Brief).await;
    let kept = member.read_linearizable(move |state| fence::up_to_date(state, epoch)).await?;
    let fence_and_look = async {
        servers.raise_fence_copy(master, epoch).await?;
        servers.kill_older(master, &Processes::AllBut(kept), epoch).await?;
        Ok::<_, ServerError>((servers.info(master).await?, servers.info(target).await?))
    };
    // A master does not answer while it saves its last snapshot.
    Ok(match servers.timeouts().unless_silent(master, Wait::Urgent, fence_and_look).await {
        Err(_) => {
            let time = format!("{:?}", Wait::Urgent.length());
            Some(reason!(EitherLate { master, server: target, time }))
        }
        Ok(Err(error)) => Some(Reason::from(&error)),
        Ok(Ok((old, _))) if !old.shuts_down() => Some(reason!(ShutdownAborted { server: master })),
        Ok(Ok((old, new))) if new.has_all_of(&old) => None,
        Ok(Ok(_)) => Some(reason!(LacksLastWrites { server: target, master })),
    })
}
