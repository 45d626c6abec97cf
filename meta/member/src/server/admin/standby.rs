//! The operators' calls about a primary and its standby.

use codis_proto::admin::v1 as api;
use codis_proto::admin::v1::change_standby_request::What;
use codis_standby::Standby;
use codis_state::operations::{self, Kind, Wanted};
use codis_state::server_address;
use tonic::{Request, Status};

use super::change;
use crate::server::refused;
use crate::server::serving::Serving;

pub(super) async fn get(
    serving: &Serving,
    _: Request<api::GetStandbyRequest>,
) -> Result<api::StandbyStatus, Status> {
    let standby = serving.standby.clone();
    Ok(serving.node.read(move |state| standby.status(state.data())).await?.unwrap_or_default())
}

pub(super) async fn change(
    serving: &Serving,
    request: Request<api::ChangeStandbyRequest>,
) -> Result<api::StandbyStatus, Status> {
    let (metadata, _, api::ChangeStandbyRequest { call, what, dry_run }) = request.into_parts();
    let missing = "the request has no change: see ChangeStandbyRequest in admin.proto";
    let change = match what.ok_or_else(|| Status::invalid_argument(missing))? {
        What::Follow(mut follow) => {
            if follow.primary.is_empty() {
                return Err(Status::invalid_argument("the request names no primary"));
            }
            for address in follow.primary.iter_mut().chain(&mut follow.wipe) {
                *address = server_address(address).map_err(refused::by_rule)?;
            }
            Some(serving.standby.follow(follow, dry_run).await?)
        }
        What::Promote(promote) => Some(serving.standby.promote(promote.partial).await?),
        What::Switchover(_) => {
            // The primary admits it beside its own operations.
            let obstacle = |it: &codis_state::State| {
                operations::obstacle(it.data(), Wanted::Plan, Kind::Maintenance)
            };
            if let Some(refusal) = serving.node.read(obstacle).await? {
                return Err(refused::by_rule(refusal));
            }
            serving.standby.switch_over(dry_run).await.map(|()| None)?
        }
        What::Remove(_) => Some(Standby::forget()),
    };
    if let Some(change) = change {
        if dry_run {
            let checked = serving.node.read(move |state| state.after(&change).map(drop)).await?;
            checked.map_err(refused::by_rule)?;
        } else {
            change::with(serving, &metadata, call, change).await?;
        }
    }
    get(serving, Request::new(api::GetStandbyRequest {})).await
}

/// Refuses to take a group's last copy from a standby that cannot get another one now.
pub(super) async fn refuse_removal(
    serving: &Serving,
    codis_proto::meta::v1::ServerRemove { group, address }: codis_proto::meta::v1::ServerRemove,
) -> Result<(), Status> {
    let (standby, address) = (serving.standby.clone(), server_address(&address).unwrap_or(address));
    let own = address.clone();
    let is_last = serving.node.read_stale(move |it| standby.is_last_copy(it.data(), group, &own));
    if !is_last.await? {
        return Ok(());
    }
    Err(Status::failed_precondition(format!(
        "{address} has the standby's only copy of group {group}, and the primary is not connected: \
         wait until another server has it, or use --force"
    )))
}
