//! The operators' calls.
//!
//! This file lists where each call is answered. `change` makes the changes that need nothing but
//! the rules of the state. A new change of that kind needs no code here and no call in
//! `admin.proto`: list it in [`codis_state::changes::is_for_operators`].
//!
//! The other calls are in files named after their subject, and `plain` has the change that each of
//! them makes. Reads are linearizable. Calls that need information that only the leader has, such
//! as the state of servers, proxies and members, are passed on to it. `deprecated` has the
//! calls that `Change` has superseded.

mod backup;
mod change;
mod cross_slot;
mod deprecated;
mod groups;
mod history;
mod members;
mod misplaced;
mod moves;
mod old_copies;
mod owners;
mod placement;
mod plain;
mod plan;
mod problems;
mod promote;
mod proxies;
pub(crate) mod rebalance;
mod room;
mod sentinels;
mod settings;
mod slots;
pub(crate) mod status;
pub(crate) mod sync;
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

/// The operators' service.
pub(crate) struct AdminService {
    services: Services,
}

impl AdminService {
    pub(crate) fn new(services: Services) -> Self {
        Self { services }
    }
}

/// Answers a call here.
macro_rules! here {
    ($self:ident, $request:ident, $answer:path) => {{
        let serving = $self.services.begun()?;
        Ok(Response::new($answer(&serving, $request).await?))
    }};
}

/// Answers a call here if this member is the leader, and passes it on otherwise.
macro_rules! on_leader {
    ($self:ident, $request:ident, $method:ident, $answer:path) => {{
        let serving = $self.services.begun()?;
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
        let serving = $self.services.begun()?;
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

#[tonic::async_trait]
impl api::admin_server::Admin for AdminService {
    type WatchStream = BoxStream<api::WatchEvent>;
    type SyncServerStream = BoxStream<api::SyncProgress>;
    type BackupStream = BoxStream<api::BackupChunk>;

    async fn get_status(&self, request: Request<api::GetStatusRequest>) -> Answer<api::Status> {
        on_leader!(self, request, get_status, status::get)
    }

    async fn watch(&self, request: Request<api::WatchRequest>) -> Answer<Self::WatchStream> {
        here!(self, request, watch::watch)
    }

    async fn get_history(&self, request: Request<api::GetHistoryRequest>) -> Answer<api::History> {
        here!(self, request, history::list)
    }

    async fn change(&self, request: Request<api::ChangeRequest>) -> Answer<api::Changed> {
        here!(self, request, change::requested)
    }

    async fn list_groups(&self, request: Request<api::ListGroupsRequest>) -> Answer<api::Groups> {
        on_leader!(self, request, list_groups, groups::list)
    }

    async fn add_server(&self, request: Request<api::AddServerRequest>) -> Answer<api::Changed> {
        on_leader!(self, request, add_server, groups::add_server)
    }

    async fn promote_server(
        &self,
        request: Request<api::PromoteServerRequest>,
    ) -> Answer<api::Changed> {
        here!(self, request, promote::promote)
    }

    async fn sync_server(
        &self,
        request: Request<api::SyncServerRequest>,
    ) -> Answer<Self::SyncServerStream> {
        streamed_by_leader!(self, request, sync_server, sync::sync)
    }

    async fn release_servers(
        &self,
        request: Request<api::ReleaseServersRequest>,
    ) -> Answer<api::Released> {
        on_leader!(self, request, release_servers, groups::release)
    }

    async fn take_over(&self, request: Request<api::TakeOverRequest>) -> Answer<api::TakenOver> {
        on_leader!(self, request, take_over, groups::take_over)
    }

    async fn list_slots(&self, request: Request<api::ListSlotsRequest>) -> Answer<api::Slots> {
        here!(self, request, slots::list)
    }

    async fn assign_slots(
        &self,
        request: Request<api::AssignSlotsRequest>,
    ) -> Answer<api::Changed> {
        on_leader!(self, request, assign_slots, slots::assign)
    }

    async fn migrate_slots(
        &self,
        request: Request<api::MigrateSlotsRequest>,
    ) -> Answer<api::Changed> {
        on_leader!(self, request, migrate_slots, moves::migrate)
    }

    async fn get_moves(&self, request: Request<api::GetMovesRequest>) -> Answer<api::Moves> {
        on_leader!(self, request, get_moves, moves::list)
    }

    async fn rebalance(
        &self,
        request: Request<api::RebalanceRequest>,
    ) -> Answer<api::RebalancePlan> {
        on_leader!(self, request, rebalance, rebalance::plan)
    }

    async fn get_placement(
        &self,
        request: Request<api::GetPlacementRequest>,
    ) -> Answer<pb::Placement> {
        here!(self, request, placement::get)
    }

    async fn edit_placement(
        &self,
        request: Request<api::EditPlacementRequest>,
    ) -> Answer<api::Changed> {
        here!(self, request, placement::edit)
    }

    async fn suggest_placement(
        &self,
        request: Request<api::SuggestPlacementRequest>,
    ) -> Answer<api::PlacementSuggestions> {
        on_leader!(self, request, suggest_placement, cross_slot::suggest)
    }

    async fn check_moves(
        &self,
        request: Request<api::MigrateSlotsRequest>,
    ) -> Answer<api::MovesChecked> {
        on_leader!(self, request, check_moves, cross_slot::check_moves)
    }

    async fn list_sentinels(
        &self,
        request: Request<api::ListSentinelsRequest>,
    ) -> Answer<api::Sentinels> {
        on_leader!(self, request, list_sentinels, sentinels::list)
    }

    async fn add_sentinel(
        &self,
        request: Request<api::AddSentinelRequest>,
    ) -> Answer<api::Changed> {
        on_leader!(self, request, add_sentinel, sentinels::add)
    }

    async fn remove_sentinel(
        &self,
        request: Request<api::RemoveSentinelRequest>,
    ) -> Answer<api::Changed> {
        on_leader!(self, request, remove_sentinel, sentinels::remove)
    }

    async fn resync_sentinels(
        &self,
        request: Request<api::ResyncSentinelsRequest>,
    ) -> Answer<api::Sentinels> {
        on_leader!(self, request, resync_sentinels, sentinels::resync)
    }

    async fn list_proxies(
        &self,
        request: Request<api::ListProxiesRequest>,
    ) -> Answer<api::Proxies> {
        on_leader!(self, request, list_proxies, proxies::list)
    }

    async fn remove_proxy(
        &self,
        request: Request<api::RemoveProxyRequest>,
    ) -> Answer<api::Changed> {
        here!(self, request, proxies::remove)
    }

    async fn reload_proxy(
        &self,
        request: Request<api::ReloadProxyRequest>,
    ) -> Answer<api::ProxyDone> {
        on_leader!(self, request, reload_proxy, proxies::reload)
    }

    async fn restart_proxy(
        &self,
        request: Request<api::RestartProxyRequest>,
    ) -> Answer<api::ProxyDone> {
        on_leader!(self, request, restart_proxy, proxies::restart)
    }

    async fn find_proxies(
        &self,
        request: Request<api::FindProxiesRequest>,
    ) -> Answer<api::FoundProxies> {
        on_leader!(self, request, find_proxies, proxies::find)
    }

    async fn get_members(&self, request: Request<api::GetMembersRequest>) -> Answer<api::Members> {
        if request.get_ref().local {
            return here!(self, request, members::list);
        }
        on_leader!(self, request, get_members, members::list)
    }

    async fn add_member(&self, request: Request<api::AddMemberRequest>) -> Answer<api::Members> {
        on_leader!(self, request, add_member, members::add)
    }

    async fn remove_member(
        &self,
        request: Request<api::RemoveMemberRequest>,
    ) -> Answer<api::Members> {
        on_leader!(self, request, remove_member, members::remove)
    }

    async fn transfer_leadership(
        &self,
        request: Request<api::TransferLeadershipRequest>,
    ) -> Answer<api::Members> {
        here!(self, request, members::transfer)
    }

    async fn backup(&self, request: Request<api::BackupRequest>) -> Answer<Self::BackupStream> {
        streamed_by_leader!(self, request, backup, backup::backup)
    }

    async fn restore(&self, request: Request<Streaming<api::BackupChunk>>) -> Answer<api::Changed> {
        here!(self, request, backup::restore)
    }

    async fn get_settings(
        &self,
        request: Request<api::GetSettingsRequest>,
    ) -> Answer<api::Settings> {
        here!(self, request, settings::list)
    }

    async fn set_settings(
        &self,
        request: Request<api::SetSettingsRequest>,
    ) -> Answer<api::Changed> {
        here!(self, request, settings::set)
    }

    async fn create_group(
        &self,
        request: Request<api::CreateGroupRequest>,
    ) -> Answer<api::Changed> {
        here!(self, request, deprecated::change)
    }

    async fn remove_group(
        &self,
        request: Request<api::RemoveGroupRequest>,
    ) -> Answer<api::Changed> {
        here!(self, request, deprecated::change)
    }

    async fn remove_server(
        &self,
        request: Request<api::RemoveServerRequest>,
    ) -> Answer<api::Changed> {
        here!(self, request, deprecated::change)
    }

    async fn set_replica_reads(
        &self,
        request: Request<api::SetReplicaReadsRequest>,
    ) -> Answer<api::Changed> {
        here!(self, request, deprecated::change)
    }

    async fn offline_slots(
        &self,
        request: Request<api::OfflineSlotsRequest>,
    ) -> Answer<api::Changed> {
        here!(self, request, deprecated::change)
    }

    async fn cancel_slots(
        &self,
        request: Request<api::CancelSlotsRequest>,
    ) -> Answer<api::Changed> {
        here!(self, request, deprecated::change)
    }
}
