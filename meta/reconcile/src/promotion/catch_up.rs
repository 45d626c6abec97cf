//! Gives the target of a promotion everything that the previous master or the donor has.
//!
//! The order shows that the target has every write of clients. That is all that safety needs. But
//! the previous master goes on expiring keys, and whoever has more of its stream than the target
//! would need a full sync. So a planned promotion stops that stream, as Redis's FAILOVER does, and
//! waits until the target has reached its end.

use codis_problems::{Reason, reason};
use codis_proto::meta::v1 as pb;

use super::Attempt;
use super::view::View;
use crate::Context;
use crate::leader::member::Member;
use crate::moves::Shut;
use crate::server::recency::Recency;
use crate::server::{Guard, Marks, Masters, Observation, ServerError, Servers};
use crate::timeouts::Wait;

/// The replication stream of the previous master.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stream {
    Flowing,
    Stopped,
    /// The server is too old for that, or this is a failover.
    Unstoppable,
}

/// Observes the previous master or the donor, and the target.
pub(super) async fn look_at_both<M: Member, S: Servers>(
    context: &Context<M, S>,
    view: &View,
    attempt: &Attempt,
) -> Result<(Observation, Observation), Reason> {
    let both = async {
        tokio::try_join!(
            context.servers.inspect(view.source()),
            context.servers.observe(&view.target)
        )
    };
    attempt.in_time(both).await
}

/// Checks these two, and whether the target follows the other one.
pub(super) fn check_both(
    view: &View,
    previous: &Observation,
    target: &Observation,
) -> Result<(), Reason> {
    let (address, master) = (&view.target, view.source());
    if !previous.is_master() {
        let of = previous.master().unwrap_or_default();
        return Err(reason!(NotMaster { server: master, master: of }));
    }
    // A replica that is not protected may have copied it. The loss must not pass unnoticed. After
    // a restart of both with their data, the promotion goes on.
    let has_run_on = |it: &pb::Server| !it.restarted && target.is_run(&it.run_id);
    let may_have_lost = view.servers.replica(address).is_some_and(has_run_on)
        || Recency::of(previous) == Recency::Empty;
    let is_unchecked = !previous.is_admitted && view.servers.has_restarted(previous);
    if !view.is_failover && is_unchecked && may_have_lost {
        return Err(reason!(ComparedFirst { server: master }));
    }
    if target.is_master() {
        let keys = target.keys_of_clients();
        return Err(reason!(MasterOfItsOwn { server: address, master, keys }));
    }
    if !target.is_linked_to(previous) {
        return Err(reason!(LinkDown {
            server: address,
            master,
            follows: target.master().unwrap_or_default()
        }));
    }
    view.refuse_incomplete(target)
}

/// Ensures that nobody moves keys to or from the previous master any more. Keys that moved after
/// the order was written would be lost, or reappear. A failover does not have to wait for this: its
/// pending slot handovers have been rolled back, and moves start over with the new master.
pub(super) async fn keep_movers_off<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    attempt: &mut Attempt,
    shut: &Shut<'_>,
) -> Result<(), Reason> {
    if attempt.without_movers || view.is_failover {
        return Ok(());
    }
    let all_off = async {
        shut.emptied().await;
        if attempt.may_find_pause {
            context.servers.resume_stream(&view.previous).await?;
        }
        context.servers.keep_movers_off(&view.previous, attempt.term).await
    };
    attempt.in_time(all_off).await?;
    attempt.without_movers = true;
    Ok(())
}

/// Writes the order on the previous master or the donor, and checks whether the target has it. If
/// so, returns the condition under which the target may stop following.
pub(super) async fn catch_up<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    attempt: &mut Attempt,
    (previous, target): (&Observation, &Observation),
) -> Result<Guard, Reason> {
    check_both(view, previous, target)?;
    if previous.order() > view.epoch {
        let (held, order) = (previous.order(), view.epoch);
        return Err(reason!(Outranked { server: view.source(), held, order }));
    }
    let is_level = target.has_all_of(previous);
    let may_leave = match attempt.stream {
        Stream::Flowing => false,
        Stream::Stopped => is_level,
        Stream::Unstoppable => true,
    };
    if may_leave && target.order() == view.epoch {
        return Ok(Guard::Exactly(view.epoch));
    }
    if may_leave && previous.cannot_persist() && is_level {
        return Ok(Guard::AtMost(view.epoch));
    }
    // A target at the end of a stopped stream lacks the order only if that was evicted.
    if attempt.stream != Stream::Stopped || is_level {
        end_stream(context, view, attempt).await?;
    }
    let offsets = previous.info.replication.offset.zip(target.info.replication.data_offset());
    let behind = offsets.map_or(0, |(ahead, reached)| ahead.saturating_sub(reached));
    Err(reason!(Behind { server: view.target, master: view.source(), bytes: behind }))
}

/// Writes the order, and stops the stream after it if that is possible.
pub(super) async fn end_stream<M, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    attempt: &mut Attempt,
) -> Result<(), Reason> {
    let (servers, source) = (&context.servers, view.source());
    if attempt.stream == Stream::Stopped {
        attempt.in_time(servers.resume_stream(source)).await?;
        attempt.stream = Stream::Flowing;
    }
    if attempt.stream == Stream::Unstoppable {
        let marks = Marks { fence: 0, order: view.epoch };
        let held = attempt.in_time(servers.raise(source, marks)).await?.order;
        return ServerError::unless_order(source, held, view.epoch).map_err(|it| Reason::from(&it));
    }
    // If the reply is lost, the stream may have stopped all the same.
    attempt.stream = Stream::Stopped;
    let length = view.barrier.length + Wait::Usual.length();
    if !attempt.in_time(servers.stop_stream(source, view.epoch, length)).await? {
        attempt.stream = Stream::Unstoppable;
    }
    Ok(())
}
