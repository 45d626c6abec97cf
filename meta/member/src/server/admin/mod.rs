//! The operators' calls.
//!
//! This file lists where each call is answered. `change` makes the changes that need nothing but
//! the rules of the state. A new change of that kind needs no code here and no call in
//! `admin.proto`: list it in [`codis_state::changes::is_for_operators`].
//!
//! The other calls are in files named after their subject, and `plain` has the change that each of
//! them makes. Reads are linearizable. Calls that need information that only the leader has, such
//! as the state of servers, proxies and members, are passed on to it.

mod address;
mod backup;
pub(super) mod backup_list;
pub(super) mod change;
mod cross_slot;
mod data_backups;
mod groups;
mod hidden_keys;
mod history;
mod indexes;
mod key_memory;
mod local_view;
mod maintenance;
mod members;
mod misplaced;
mod moves;
mod old_copies;
mod operations;
mod owners;
mod placement;
mod plain;
pub(super) mod plan;
mod problems;
mod promote;
mod proxies;
pub(crate) mod rebalance;
pub(super) mod refusals;
pub(super) mod room;
mod sentinels;
pub(crate) mod server_settings;
pub(super) mod settings;
mod shape;
mod slots;
mod slow_log;
mod standby;
pub(crate) mod status;
pub(crate) mod sync;
pub(crate) mod users;
mod view;
pub(crate) mod waiting;
mod watch;

use std::pin::Pin;

use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Request, Response, Status, Streaming};

use super::forward::{self, Route};
use super::serving::Services;

type Answer<T> = Result<Response<T>, Status>;
type BoxStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send + 'static>>;

/// Answers a call here.
macro_rules! here {
    ($self:ident, $request:ident, $method:ident, $answer:path) => {{
        let serving = $self.begun()?;
        Ok(Response::new($answer(&serving, $request).await?))
    }};
}

/// The same for a call that also needs the product's password.
macro_rules! with_password {
    ($self:ident, $request:ident, $method:ident, $answer:path) => {{
        let serving = $self.begun()?;
        Ok(Response::new($answer(&serving, $self.password(), $request.into_inner()).await?))
    }};
}

/// Answers a call here if this member is the leader, and passes it on otherwise.
macro_rules! on_leader {
    ($self:ident, $request:ident, $method:ident, $answer:path) => {{
        let serving = $self.begun()?;
        match forward::route(&serving, $request)? {
            Route::Here(request) => Ok(Response::new($answer(&serving, request).await?)),
            Route::Leader(mut leader, request) => {
                forward::reply(serving.node.standing(), leader.$method(request)).await
            }
        }
    }};
}

/// The same for a call whose reply is a stream.
macro_rules! streamed_by_leader {
    ($self:ident, $request:ident, $method:ident, $answer:path) => {{
        let serving = $self.begun()?;
        match forward::route(&serving, $request)? {
            Route::Here(request) => Ok(Response::new($answer(&serving, request).await?)),
            Route::Leader(mut leader, request) => {
                let answer = forward::reply(serving.node.standing(), leader.$method(request));
                let answer = answer.await?;
                let stream = answer.into_inner().map(|item| item.map_err(forward::failed));
                Ok(Response::new(Box::pin(stream) as BoxStream<_>))
            }
        }
    }};
}

/// Answers a call here if it asks for this member's own view, and on the leader otherwise.
macro_rules! on_leader_unless_local {
    ($self:ident, $request:ident, $method:ident, $answer:path) => {
        match $request.get_ref().local {
            true => here!($self, $request, $method, $answer),
            false => on_leader!($self, $request, $method, $answer),
        }
    };
}

/// Implements the operators' service. A row has a call of `admin.proto`, the macro above that says
/// where it is answered, and the function that answers it.
macro_rules! calls {
    ($($method:ident($request:ty) -> $reply:ty = $route:ident($answer:path);)+) => {
        #[tonic::async_trait]
        impl api::admin_server::Admin for Services {
            type WatchStream = BoxStream<api::WatchEvent>;
            type SyncServerStream = BoxStream<api::SyncProgress>;
            type BackupStream = BoxStream<api::BackupChunk>;

            $(async fn $method(&self, request: Request<$request>) -> Answer<$reply> {
                super::viewer::check(&request, stringify!($method))?;
                $route!(self, request, $method, $answer)
            })+
        }
    };
}

calls! {
    get_status(api::GetStatusRequest) -> api::Status = on_leader(status::get);
    watch(api::WatchRequest) -> BoxStream<api::WatchEvent> = here(watch::watch);
    get_history(api::GetHistoryRequest) -> api::History = here(history::list);
    list_operations(api::ListOperationsRequest) -> api::Operations = on_leader(operations::list);
    get_slow_log(api::GetSlowLogRequest) -> api::SlowLog = on_leader(slow_log::get);
    estimate_memory(api::EstimateMemoryRequest) -> api::MemoryEstimate =
        on_leader(key_memory::estimate);
    get_local_view(api::GetLocalViewRequest) -> api::LocalView = here(local_view::get);
    change_import(api::ChangeImportRequest) -> api::Changed = on_leader(operations::change_import);
    check_maintenance(api::CheckMaintenanceRequest) -> api::MaintenanceCheck =
        on_leader(maintenance::check);
    change(api::ChangeRequest) -> api::Changed = here(change::requested);
    get_shape(api::GetShapeRequest) -> api::Shape = on_leader(shape::get);
    plan_shape(api::PlanShapeRequest) -> api::ShapePlan = on_leader(shape::plan);
    add_spare(api::AddSpareRequest) -> api::Changed = on_leader(shape::add_spare);
    set_server_address(api::SetServerAddressRequest) -> api::Changed = on_leader(address::set);
    get_server(api::GetServerRequest) -> api::ServerFacts = on_leader(groups::server);
    locate_key(api::LocateKeyRequest) -> api::KeyLocation = here(slots::locate);
    list_groups(api::ListGroupsRequest) -> api::Groups = on_leader(groups::list);
    add_server(api::AddServerRequest) -> api::Changed = on_leader(groups::add_server);
    promote_server(api::PromoteServerRequest) -> api::Changed = here(promote::promote);
    sync_server(api::SyncServerRequest) -> BoxStream<api::SyncProgress> =
        streamed_by_leader(sync::sync);
    release_servers(api::ReleaseServersRequest) -> api::Released = on_leader(groups::release);
    take_over(api::TakeOverRequest) -> api::TakenOver = on_leader(groups::take_over);
    list_slots(api::ListSlotsRequest) -> api::Slots = here(slots::list);
    assign_slots(api::AssignSlotsRequest) -> api::Changed = on_leader(slots::assign);
    survey_slots(api::SurveySlotsRequest) -> api::SlotSurvey = on_leader(slots::survey);
    migrate_slots(api::MigrateSlotsRequest) -> api::Changed = on_leader(moves::migrate);
    get_moves(api::GetMovesRequest) -> api::Moves = on_leader(moves::list);
    rebalance(api::RebalanceRequest) -> api::RebalancePlan = on_leader(rebalance::plan);
    get_placement(api::GetPlacementRequest) -> pb::Placement = here(placement::get);
    edit_placement(api::EditPlacementRequest) -> api::Changed = on_leader(placement::edit);
    check_placement(api::EditPlacementRequest) -> api::MovesChecked = on_leader(placement::check);
    suggest_placement(api::SuggestPlacementRequest) -> api::PlacementSuggestions =
        on_leader(cross_slot::suggest);
    check_moves(api::MigrateSlotsRequest) -> api::MovesChecked = on_leader(cross_slot::check_moves);
    list_sentinels(api::ListSentinelsRequest) -> api::Sentinels = on_leader(sentinels::list);
    add_sentinel(api::AddSentinelRequest) -> api::Changed = on_leader(sentinels::add);
    remove_sentinel(api::RemoveSentinelRequest) -> api::Changed = on_leader(sentinels::remove);
    resync_sentinels(api::ResyncSentinelsRequest) -> api::Sentinels = on_leader(sentinels::resync);
    list_proxies(api::ListProxiesRequest) -> api::Proxies = on_leader(proxies::list);
    add_proxy(api::AddProxyRequest) -> api::ProxyDone = with_password(crate::compat::add_proxy);
    remove_proxy(api::RemoveProxyRequest) -> api::Changed = here(proxies::remove);
    reload_proxy(api::ReloadProxyRequest) -> api::ProxyDone = on_leader(proxies::reload);
    restart_proxy(api::RestartProxyRequest) -> api::ProxyDone = on_leader(proxies::restart);
    find_proxies(api::FindProxiesRequest) -> api::FoundProxies = on_leader(proxies::find);
    get_members(api::GetMembersRequest) -> api::Members = on_leader_unless_local(members::list);
    add_member(api::AddMemberRequest) -> api::Members = on_leader(members::add);
    remove_member(api::RemoveMemberRequest) -> api::Members = on_leader(members::remove);
    transfer_leadership(api::TransferLeadershipRequest) -> api::Members = here(members::transfer);
    backup(api::BackupRequest) -> BoxStream<api::BackupChunk> = streamed_by_leader(backup::backup);
    restore(Streaming<api::BackupChunk>) -> api::Changed = here(backup::restore);
    create_backup(api::CreateBackupRequest) -> api::Changed = on_leader(data_backups::create);
    schedule_backups(api::ScheduleBackupsRequest) -> api::Changed =
        on_leader(data_backups::schedule);
    check_backup_schedule(api::ScheduleBackupsRequest) -> api::Changed =
        on_leader(data_backups::check_schedule);
    get_backups(api::GetBackupsRequest) -> api::BackupStatus = on_leader(data_backups::get);
    list_backups(api::ListBackupsRequest) -> api::BackupList = on_leader(backup_list::list);
    list_users(api::ListUsersRequest) -> api::Users = on_leader(users::list);
    change_users(api::ChangeUsersRequest) -> api::Changed = on_leader(users::change);
    get_standby(api::GetStandbyRequest) -> api::StandbyStatus = on_leader(standby::get);
    change_standby(api::ChangeStandbyRequest) -> api::StandbyStatus = on_leader(standby::change);
    get_settings(api::GetSettingsRequest) -> api::Settings = here(settings::list);
    set_settings(api::SetSettingsRequest) -> api::Changed = here(settings::set);
    check_settings(api::SetSettingsRequest) -> api::Changed = here(settings::check);
    set_server_settings(api::SetServerSettingsRequest) -> api::Changed =
        on_leader(server_settings::set);
}
