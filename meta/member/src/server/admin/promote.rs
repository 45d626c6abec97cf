//! Promotes a replica to master of its group.

use std::time::Duration;

use codis_problems::{Notes as _, Phrase, problem};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_state::reasons::text_of;
use codis_state::{goal, server_address};
use pb::command::Change;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{Instant, sleep_until};
use tonic::{Request, Status};

use super::change;
use super::plain::OneChange;
use crate::server::deadline;
use crate::server::refused;
use crate::server::serving::Serving;
use codis_raft::node::{Event, Gone, Node};

/// How long to wait for a promotion if the caller sets no limit. The promotion has its own
/// deadline, `barrier_deadline`, of at most a minute.
const PROMOTE_TIMEOUT: Duration = Duration::from_secs(90);

/// How a promotion ended.
enum End {
    /// The servers that could not be made to follow the new master, with the reasons.
    Done(Vec<(String, Phrase)>),
    GivenUp(String),
}

/// Starts a promotion and waits until it is over. The promotion continues even if the caller
/// leaves.
pub(super) async fn promote(
    serving: &Serving,
    request: Request<api::PromoteServerRequest>,
) -> Result<api::Changed, Status> {
    let to_take = deadline::of_change(request.metadata());
    let deadline = deadline::within(request.metadata(), PROMOTE_TIMEOUT);
    let patience = to_take.saturating_duration_since(Instant::now());
    let (gid, addr) = (request.get_ref().gid, request.get_ref().addr.clone());
    let address = server_address(&addr).map_err(refused::by_rule)?;
    let (call, begin) = request.into_inner().take_apart();
    let mut events = serving.node.events();
    let call = call.unwrap_or_default();
    let begun = change::make(serving, &call, begin, to_take).await?;
    end_plan_against(serving, &call, (gid, address.clone()), to_take).await?;
    let epoch = begun.epoch;
    let over = tokio::select! {
        over = end(&serving.node, &mut events, (gid, &address), epoch) => over?,
        why = not_over(&serving.node, deadline, patience) => {
            return Err(Status::aborted(format!(
                "the promotion of {addr} in group {gid} has started but is not over yet{why}: \
                 check the state of the group for the result"
            )));
        }
    };
    let not_following = match over {
        End::Done(not_following) => not_following,
        End::GivenUp(why) => {
            return Err(Status::failed_precondition(format!(
                "{addr} was not promoted, and group {gid} is unchanged: {why}"
            )));
        }
    };
    let standing = serving.node.standing().borrow().clone();
    let note = |(server, reason): (String, Phrase)| {
        problem!(SuccessorNotFollowed { server, group: gid, reason })
    };
    let changed =
        api::Changed { index: standing.applied, epoch: standing.epoch, ..Default::default() };
    Ok(changed.with_notes(not_following.into_iter().map(note)))
}

/// Ends a plan that would remove a server which is promoted by force. An emergency must not be
/// refused for a plan, and the plan must not undo it.
async fn end_plan_against(
    serving: &Serving,
    call: &api::Call,
    (gid, address): (u32, String),
    deadline: Instant,
) -> Result<(), Status> {
    let removes = move |state: &codis_state::State| {
        let goal = goal::running(state.data());
        goal.is_some_and(|it| {
            !it.drained.contains(&gid) && goal::leave_of(it, gid, &address).is_some()
        })
    };
    if serving.node.read_stale(removes).await? {
        let call = api::Call { operator: call.operator.clone(), ..api::Call::default() };
        let cancel = Change::GoalCancel(codis_proto::meta::v1::GoalCancel {});
        change::make(serving, &call, cancel, deadline).await?;
    }
    Ok(())
}

/// Waits until it makes no sense to wait longer for a promotion: at the deadline, or when the
/// metadata group has had no leader for `patience`. Returns an addition to the error message.
async fn not_over(node: &Node, deadline: Instant, patience: Duration) -> &'static str {
    tokio::select! {
        () = sleep_until(deadline) => "",
        () = node.leaderless(patience) => ", and the metadata group has no leader",
    }
}

/// Follows the state until the promotion with this `epoch` is over.
async fn end(
    node: &Node,
    events: &mut tokio::sync::broadcast::Receiver<Event>,
    (gid, target): (u32, &str),
    epoch: u64,
) -> Result<End, Gone> {
    loop {
        // The call may be a retry, and its promotion already over.
        if let Some(end) = looked_up(node, (gid, target), epoch).await? {
            return Ok(end);
        }
        loop {
            match events.recv().await {
                Ok(Event::Accepted(accepted)) => match &accepted.command.change {
                    Some(Change::GroupPromoteFinish(end))
                        if (end.group, end.epoch) == (gid, epoch) =>
                    {
                        return Ok(End::Done(end.not_following_code.clone().into_iter().collect()));
                    }
                    Some(Change::GroupPromoteAbort(end))
                        if (end.group, end.epoch) == (gid, epoch) =>
                    {
                        return Ok(End::GivenUp(text_of(end.reason_code.as_ref())));
                    }
                    _ => {}
                },
                Ok(Event::Replaced) | Err(RecvError::Lagged(_)) => break,
                Err(RecvError::Closed) => return Err(Gone),
            }
        }
    }
}

/// The result of the promotion as far as the state shows it; none while it is running. For an older
/// promotion the state may only have the failure of the latest one.
async fn looked_up(
    node: &Node,
    (gid, target): (u32, &str),
    epoch: u64,
) -> Result<Option<End>, Gone> {
    let target = target.to_owned();
    node.read_stale(move |state| {
        let Some(group) = state.data().groups.get(&gid) else {
            return Some(End::GivenUp("the group has since been removed".to_owned()));
        };
        if group.promotion.as_ref().is_some_and(|promotion| promotion.epoch == epoch) {
            return None;
        }
        if group.servers.first().is_some_and(|master| master.address == target) {
            let failed =
                |it: &pb::Server| Some((it.address.clone(), it.sync_failure_code.clone()?));
            return Some(End::Done(group.servers.iter().filter_map(failed).collect()));
        }
        Some(End::GivenUp(match &group.promotion_failure_code {
            None => "the master has since been changed again".to_owned(),
            why => text_of(why.as_ref()),
        }))
    })
    .await
}
