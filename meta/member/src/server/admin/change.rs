//! Making a change, and waiting for the proxies to apply it.

use std::time::Duration;

use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_reconcile::risks;
use codis_state::changes::is_for_operators;
use pb::command::Change;
use tokio::time::Instant;
use tonic::metadata::MetadataMap;
use tonic::{Request, Status};

use super::plain::OneChange;
use super::{old_copies, settings, waiting};
use crate::server::deadline;
use crate::server::serving::Serving;
use codis_raft::node::RequestId;

/// The maximum length of an operator's name; longer names are cut.
const OPERATOR_BYTES_MAX: usize = 128;

/// Makes a change that the operator has requested as it is.
pub(super) async fn requested(
    serving: &Serving,
    request: Request<api::ChangeRequest>,
) -> Result<api::Changed, Status> {
    let (metadata, _, request) = request.into_parts();
    let change = request.command.and_then(|command| command.change).ok_or_else(|| {
        Status::invalid_argument("the request has no change: see ChangeRequest in admin.proto")
    })?;
    if !is_for_operators(&change) {
        return Err(Status::invalid_argument(
            "this change cannot be requested on its own: see the calls in admin.proto",
        ));
    }
    if let Change::RiskAcknowledge(pb::RiskAcknowledge { risk: Some(risk), undo: false }) = &change
        && !risks::codes(risk.group).any(|code| code == risk.code)
    {
        let codes = risks::codes(risk.group).collect::<Vec<_>>().join(", ");
        let scope = if risk.group == 0 { "" } else { " for one group" };
        let message = format!("{:?} cannot be acknowledged{scope}: give one of {codes}", risk.code);
        return Err(Status::invalid_argument(message));
    }
    settings::refuse_without_replicas(serving, &change).await?;
    if let (Change::ServerRemove(removal), false) = (&change, request.force) {
        super::standby::refuse_removal(serving, removal.clone()).await?;
        old_copies::refuse_removal(serving, removal, deadline::of_change(&metadata)).await?;
    }
    with(serving, &metadata, request.call, change).await
}

/// Handles a call that makes a single change.
pub(super) async fn one<R: OneChange>(
    serving: &Serving,
    request: Request<R>,
) -> Result<api::Changed, Status> {
    let (metadata, _, request) = request.into_parts();
    let (call, change) = request.take_apart();
    with(serving, &metadata, call, change).await
}

/// Makes the change for a call with this metadata.
pub(super) async fn with(
    serving: &Serving,
    metadata: &MetadataMap,
    call: Option<api::Call>,
    change: Change,
) -> Result<api::Changed, Status> {
    let deadline = deadline::of_change(metadata);
    let has_deadline = metadata.contains_key("grpc-timeout");
    let call = call.unwrap_or_default();
    let outcome = make(serving, &call, change, deadline).await?;
    let mut changed = changed(&outcome);
    if call.wait_ms > 0 {
        let wait = Instant::now() + Duration::from_millis(call.wait_ms);
        // The deadline of the call also limits the wait.
        let until = if has_deadline { wait.min(deadline) } else { wait };
        changed.proxies_waiting = waiting::for_proxies(&serving.node, changed.epoch, until).await?;
    }
    Ok(changed)
}

/// Makes a change.
pub(super) async fn make(
    serving: &Serving,
    call: &api::Call,
    change: Change,
    deadline: Instant,
) -> Result<pb::Outcome, Status> {
    let mut command = command(call, change);
    if let (true, epoch @ 1..) = (call.ignores_users, call.expect_epoch) {
        let past_users = serving.node.read_stale(move |state| state.epoch_past_users(epoch));
        command.expect_epoch = past_users.await?;
    }
    Ok(serving.node.submit(request_id(call)?, command, deadline).await?)
}

/// The command for a change with these options.
pub(in crate::server) fn command(call: &api::Call, change: Change) -> pb::Command {
    let api::Call { expect_epoch, goal_step, .. } = *call;
    let (operator, change) = (operator(call), Some(change));
    pb::Command { operator, expect_epoch, goal_step, change, ..pb::Command::default() }
}

/// The name for the history: as given by the caller, without control characters.
pub(super) fn operator(call: &api::Call) -> String {
    let mut name: String = call.operator.chars().filter(|c| !c.is_control()).collect();
    name.truncate(name.floor_char_boundary(OPERATOR_BYTES_MAX));
    name
}

/// The request id that the caller gave to its change.
pub(super) fn request_id(call: &api::Call) -> Result<Option<RequestId>, Status> {
    let Some(api::RequestId { client, request }) = call.id else { return Ok(None) };
    if client == 0 {
        return Err(Status::invalid_argument(
            "the client of a request id must not be 0: choose a random one for each run of the \
             program",
        ));
    }
    Ok(Some(RequestId { client, request }))
}

/// The reply of a call, from the outcome of its change.
pub(super) fn changed(outcome: &pb::Outcome) -> api::Changed {
    api::Changed { index: outcome.index, epoch: outcome.epoch, ..api::Changed::default() }
}
