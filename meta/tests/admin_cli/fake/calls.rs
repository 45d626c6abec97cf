//! The fake group's replies to each call.

use std::pin::Pin;

use codis_proto::admin::v1 as pb;
use codis_proto::meta::v1 as meta;
use pb::admin_server::Admin;
use tokio_stream::{Stream, StreamExt};
use tonic::{Request, Response, Status, Streaming, async_trait};

use super::{BACKUP, Fake, Held, after};

type Events<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

fn events<T: Send + 'static>(list: Vec<Result<T, Status>>) -> Response<Events<T>> {
    Response::new(Box::pin(tokio_stream::iter(list)))
}

#[async_trait]
impl Admin for Fake {
    type WatchStream = Events<pb::WatchEvent>;
    type SyncServerStream = Events<pb::SyncProgress>;
    type BackupStream = Events<pb::BackupChunk>;

    async fn get_status(
        &self,
        request: Request<pb::GetStatusRequest>,
    ) -> Result<Response<pb::Status>, Status> {
        self.read("get_status", &request, |held| pb::Status {
            product: "shop".into(),
            members: Some(held.list_members()),
            groups: Some(held.list_groups()),
            slots: Some(held.list_slots()),
            proxies: Some(pb::Proxies::default()),
            severe_warnings: held.severe_warnings,
            ..pb::Status::default()
        })
    }

    /// One event per stream, so that watchers have to reopen it.
    async fn watch(
        &self,
        request: Request<pb::WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        self.arrive("watch", &request)?;
        let change = meta::command::Change::GroupCreate(meta::GroupCreate { group: 7 });
        let command = meta::Command { change: Some(change), ..meta::Command::default() };
        let index = self.calls("watch") as u64;
        let text = "group 7 is created".to_owned();
        let change =
            pb::watch_event::Change { index, epoch: 2, command: Some(command), text, phrase: None };
        let event = pb::WatchEvent { event: Some(pb::watch_event::Event::Change(change)) };
        Ok(events(vec![Ok(event), Err(Status::unavailable("the member leads no more"))]))
    }

    async fn get_history(
        &self,
        request: Request<pb::GetHistoryRequest>,
    ) -> Result<Response<pb::History>, Status> {
        self.read("get_history", &request, |_| pb::History::default())
    }

    async fn list_operations(
        &self,
        request: Request<pb::ListOperationsRequest>,
    ) -> Result<Response<pb::Operations>, Status> {
        self.read("list_operations", &request, |_| pb::Operations::default())
    }

    async fn get_slow_log(
        &self,
        _: Request<pb::GetSlowLogRequest>,
    ) -> Result<Response<pb::SlowLog>, Status> {
        Err(Status::unimplemented("it is tested with real servers"))
    }

    async fn estimate_memory(
        &self,
        _: Request<pb::EstimateMemoryRequest>,
    ) -> Result<Response<pb::MemoryEstimate>, Status> {
        Err(Status::unimplemented("it is tested with real servers"))
    }

    async fn get_local_view(
        &self,
        _: Request<pb::GetLocalViewRequest>,
    ) -> Result<Response<pb::LocalView>, Status> {
        Err(Status::unimplemented("it is tested with real servers"))
    }

    async fn check_maintenance(
        &self,
        _: Request<pb::CheckMaintenanceRequest>,
    ) -> Result<Response<pb::MaintenanceCheck>, Status> {
        Err(Status::unimplemented("it is tested with real servers"))
    }

    async fn change_import(
        &self,
        _: Request<pb::ChangeImportRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        Err(Status::unimplemented("it is tested with real servers"))
    }

    async fn change(
        &self,
        request: Request<pb::ChangeRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        self.make("change", request, |request| &request.call, Held::change).await
    }

    async fn list_groups(
        &self,
        request: Request<pb::ListGroupsRequest>,
    ) -> Result<Response<pb::Groups>, Status> {
        self.read("list_groups", &request, Held::list_groups)
    }

    async fn add_server(
        &self,
        request: Request<pb::AddServerRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        self.make(
            "add_server",
            request,
            |request| &request.call,
            |held, request| {
                let server = pb::Server {
                    addr: request.addr.clone(),
                    datacenter: request.datacenter.clone(),
                    ..pb::Server::default()
                };
                held.group(request.gid)?.push(server);
                Ok(())
            },
        )
        .await
    }

    async fn promote_server(
        &self,
        request: Request<pb::PromoteServerRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        self.make("promote_server", request, |request| &request.call, |_, _| Ok(())).await
    }

    async fn sync_server(
        &self,
        request: Request<pb::SyncServerRequest>,
    ) -> Result<Response<Self::SyncServerStream>, Status> {
        let changed = self.make("sync_server", request, |request| &request.call, |_, _| Ok(()));
        changed.await?;
        let progress = |phase: pb::sync_progress::Phase, left_bytes| {
            let (phase, total_bytes) = (phase as i32, 1000);
            Ok(pb::SyncProgress { phase, total_bytes, left_bytes, behind_another: false })
        };
        use pb::sync_progress::Phase::{Copying, Done};
        let first = progress(Copying, 1000);
        // The member that gets the first call fails before the sync is over.
        if self.calls("sync_server") == 1 {
            return Ok(events(vec![first, Err(Status::unavailable("the member stops"))]));
        }
        Ok(events(vec![first, progress(Copying, 400), progress(Done, 0)]))
    }

    async fn release_servers(
        &self,
        request: Request<pb::ReleaseServersRequest>,
    ) -> Result<Response<pb::Released>, Status> {
        let done = request.get_ref().confirm;
        self.read("release_servers", &request, |_| pb::Released { done, servers: Vec::new() })
    }

    async fn take_over(
        &self,
        request: Request<pb::TakeOverRequest>,
    ) -> Result<Response<pb::TakenOver>, Status> {
        let done = request.get_ref().confirm;
        let marks = [("__codis_fence__".to_owned(), 70)].into();
        self.read("take_over", &request, |_| pb::TakenOver { marks, done, ..Default::default() })
    }

    async fn list_slots(
        &self,
        request: Request<pb::ListSlotsRequest>,
    ) -> Result<Response<pb::Slots>, Status> {
        self.read("list_slots", &request, Held::list_slots)
    }

    async fn assign_slots(
        &self,
        request: Request<pb::AssignSlotsRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        self.make(
            "assign_slots",
            request,
            |request| &request.call,
            |held, request| held.group(request.gid).map(|_| ()),
        )
        .await
    }

    async fn migrate_slots(
        &self,
        request: Request<pb::MigrateSlotsRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        self.make("migrate_slots", request, |request| &request.call, Held::migrate).await
    }

    async fn get_placement(
        &self,
        request: Request<pb::GetPlacementRequest>,
    ) -> Result<Response<meta::Placement>, Status> {
        self.read("get_placement", &request, |held| held.placement.clone())
    }

    async fn edit_placement(
        &self,
        request: Request<pb::EditPlacementRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        self.make(
            "edit_placement",
            request,
            |request| &request.call,
            |held, request| {
                let rules = &mut held.placement.rules;
                rules.retain(|rule| !request.remove.contains(rule));
                rules.extend(request.add.iter().cloned());
                Ok(())
            },
        )
        .await
    }

    async fn suggest_placement(
        &self,
        request: Request<pb::SuggestPlacementRequest>,
    ) -> Result<Response<pb::PlacementSuggestions>, Status> {
        self.read("suggest_placement", &request, |held| held.suggestions.clone())
    }

    async fn check_placement(
        &self,
        request: Request<pb::EditPlacementRequest>,
    ) -> Result<Response<pb::MovesChecked>, Status> {
        self.read("check_placement", &request, |_| pb::MovesChecked::default())
    }

    async fn check_moves(
        &self,
        request: Request<pb::MigrateSlotsRequest>,
    ) -> Result<Response<pb::MovesChecked>, Status> {
        self.read("check_moves", &request, |held| pb::MovesChecked {
            refused: held.suggestions.suggestions.clone(),
            needs: Vec::from_iter(
                held.suggestions.suggestions.first().map(|_| pb::Harm::Separation.into()),
            ),
            notes: held.suggestions.notes.clone(),
            ..Default::default()
        })
    }

    async fn survey_slots(
        &self,
        request: Request<pb::SurveySlotsRequest>,
    ) -> Result<Response<pb::SlotSurvey>, Status> {
        self.read("survey_slots", &request, |_| pb::SlotSurvey::default())
    }

    async fn get_moves(
        &self,
        request: Request<pb::GetMovesRequest>,
    ) -> Result<Response<pb::Moves>, Status> {
        let moves = self.read("get_moves", &request, Held::list_moves)?;
        self.held().one_slot_moves();
        Ok(moves)
    }

    async fn rebalance(
        &self,
        request: Request<pb::RebalanceRequest>,
    ) -> Result<Response<pb::RebalancePlan>, Status> {
        let drained = request.get_ref().drain_gid;
        self.read("rebalance", &request, |held| held.plan(drained))
    }

    async fn list_proxies(
        &self,
        request: Request<pb::ListProxiesRequest>,
    ) -> Result<Response<pb::Proxies>, Status> {
        self.read("list_proxies", &request, |_| pb::Proxies::default())
    }

    async fn list_sentinels(
        &self,
        request: Request<pb::ListSentinelsRequest>,
    ) -> Result<Response<pb::Sentinels>, Status> {
        self.read("list_sentinels", &request, |_| pb::Sentinels::default())
    }

    async fn add_sentinel(
        &self,
        request: Request<pb::AddSentinelRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        self.make("add_sentinel", request, |request| &request.call, |_, _| Ok(())).await
    }

    async fn remove_sentinel(
        &self,
        request: Request<pb::RemoveSentinelRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        self.make("remove_sentinel", request, |request| &request.call, |_, _| Ok(())).await
    }

    async fn resync_sentinels(
        &self,
        request: Request<pb::ResyncSentinelsRequest>,
    ) -> Result<Response<pb::Sentinels>, Status> {
        self.read("resync_sentinels", &request, |_| pb::Sentinels::default())
    }

    async fn remove_proxy(
        &self,
        request: Request<pb::RemoveProxyRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        self.make("remove_proxy", request, |request| &request.call, |_, _| Ok(())).await
    }

    async fn reload_proxy(
        &self,
        _: Request<pb::ReloadProxyRequest>,
    ) -> Result<Response<pb::ProxyDone>, Status> {
        Err(Status::unimplemented("no proxy is connected here"))
    }

    async fn restart_proxy(
        &self,
        _: Request<pb::RestartProxyRequest>,
    ) -> Result<Response<pb::ProxyDone>, Status> {
        Err(Status::unimplemented("no proxy is connected here"))
    }

    async fn find_proxies(
        &self,
        _: Request<pb::FindProxiesRequest>,
    ) -> Result<Response<pb::FoundProxies>, Status> {
        Err(Status::unimplemented("no proxy is connected here"))
    }

    async fn get_members(
        &self,
        request: Request<pb::GetMembersRequest>,
    ) -> Result<Response<pb::Members>, Status> {
        if request.get_ref().local {
            return Ok(Response::new(pb::Members { leader: 0, ..self.held().list_members() }));
        }
        self.read("get_members", &request, Held::list_members)
    }

    async fn add_member(
        &self,
        request: Request<pb::AddMemberRequest>,
    ) -> Result<Response<pb::Members>, Status> {
        let step = self.arrive("add_member", &request)?;
        let pb::AddMemberRequest { id, addr, .. } = request.into_inner();
        let members = {
            let mut held = self.held();
            if held.members.get(&id).is_some_and(|known| *known != addr) {
                return Err(Status::already_exists(format!("member {id} is there already")));
            }
            held.members.insert(id, addr);
            held.list_members()
        };
        after(step).await?;
        Ok(Response::new(members))
    }

    async fn remove_member(
        &self,
        request: Request<pb::RemoveMemberRequest>,
    ) -> Result<Response<pb::Members>, Status> {
        let step = self.arrive("remove_member", &request)?;
        let id = request.into_inner().id;
        let members = {
            let mut held = self.held();
            held.members
                .remove(&id)
                .ok_or_else(|| Status::not_found(format!("there is no member {id}")))?;
            held.list_members()
        };
        after(step).await?;
        Ok(Response::new(members))
    }

    async fn transfer_leadership(
        &self,
        request: Request<pb::TransferLeadershipRequest>,
    ) -> Result<Response<pb::Members>, Status> {
        self.read("transfer_leadership", &request, Held::list_members)
    }

    async fn backup(
        &self,
        request: Request<pb::BackupRequest>,
    ) -> Result<Response<Self::BackupStream>, Status> {
        self.arrive("backup", &request)?;
        let chunk = |data: &[u8]| Ok(pb::BackupChunk { data: data.to_vec(), id: None });
        Ok(events(BACKUP.chunks(300).map(chunk).collect()))
    }

    async fn restore(
        &self,
        request: Request<Streaming<pb::BackupChunk>>,
    ) -> Result<Response<pb::Changed>, Status> {
        let step = self.arrive("restore", &request)?;
        let mut chunks = request.into_inner();
        let mut bytes = Vec::new();
        let mut id = None;
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk?;
            bytes.extend_from_slice(&chunk.data);
            id = id.or(chunk.id);
        }
        let id = id.ok_or_else(|| Status::invalid_argument("no id"))?;
        let changed = pb::Changed { epoch: 9, ..pb::Changed::default() };
        {
            let mut held = self.held();
            let first = held.answered.insert((id.client, id.request), changed.clone()).is_none();
            if first {
                held.restored.push(bytes);
            }
        }
        after(step).await?;
        Ok(Response::new(changed))
    }

    async fn get_settings(
        &self,
        request: Request<pb::GetSettingsRequest>,
    ) -> Result<Response<pb::Settings>, Status> {
        let setting = |name: &str, value: &str| pb::Setting {
            name: name.into(),
            value: value.into(),
            default: "2s".into(),
            ..pb::Setting::default()
        };
        self.read("get_settings", &request, |_| pb::Settings {
            settings: vec![setting("barrier_deadline", "2s"), setting("migration_timeout", "30s")],
            ..pb::Settings::default()
        })
    }

    async fn set_settings(
        &self,
        request: Request<pb::SetSettingsRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        self.make(
            "set_settings",
            request,
            |request| &request.call,
            |held, request| {
                held.settings.extend(request.values.clone());
                Ok(())
            },
        )
        .await
    }

    async fn set_server_settings(
        &self,
        _: Request<pb::SetServerSettingsRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        Err(Status::unimplemented("it is tested with real servers"))
    }

    async fn create_backup(
        &self,
        _: Request<pb::CreateBackupRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        Err(Status::unimplemented("it is tested with real servers"))
    }

    async fn schedule_backups(
        &self,
        _: Request<pb::ScheduleBackupsRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        Err(Status::unimplemented("it is tested with real servers"))
    }

    async fn check_backup_schedule(
        &self,
        _: Request<pb::ScheduleBackupsRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        Err(Status::unimplemented("it is tested with real servers"))
    }

    async fn get_backups(
        &self,
        _: Request<pb::GetBackupsRequest>,
    ) -> Result<Response<pb::BackupStatus>, Status> {
        Err(Status::unimplemented("it is tested with real servers"))
    }

    async fn list_backups(
        &self,
        _: Request<pb::ListBackupsRequest>,
    ) -> Result<Response<pb::BackupList>, Status> {
        Err(Status::unimplemented("it is tested with real servers"))
    }

    async fn get_shape(
        &self,
        _: Request<pb::GetShapeRequest>,
    ) -> Result<Response<pb::Shape>, Status> {
        Err(Status::unimplemented("it is tested with real servers"))
    }

    async fn plan_shape(
        &self,
        _: Request<pb::PlanShapeRequest>,
    ) -> Result<Response<pb::ShapePlan>, Status> {
        Err(Status::unimplemented("it is tested with real servers"))
    }

    async fn add_spare(
        &self,
        _: Request<pb::AddSpareRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        Err(Status::unimplemented("it is tested with real servers"))
    }

    async fn set_server_address(
        &self,
        _: Request<pb::SetServerAddressRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        Err(Status::unimplemented("it is tested with real servers"))
    }

    async fn get_server(
        &self,
        _: Request<pb::GetServerRequest>,
    ) -> Result<Response<pb::ServerFacts>, Status> {
        Err(Status::unimplemented("it is tested with real servers"))
    }

    async fn locate_key(
        &self,
        _: Request<pb::LocateKeyRequest>,
    ) -> Result<Response<pb::KeyLocation>, Status> {
        Err(Status::unimplemented("it is tested with real servers"))
    }

    async fn add_proxy(
        &self,
        _: Request<pb::AddProxyRequest>,
    ) -> Result<Response<pb::ProxyDone>, Status> {
        Err(Status::unimplemented("it is tested with real servers"))
    }

    async fn list_users(
        &self,
        _: Request<pb::ListUsersRequest>,
    ) -> Result<Response<pb::Users>, Status> {
        Err(Status::unimplemented("it is tested with real servers"))
    }

    async fn get_standby(
        &self,
        _: Request<pb::GetStandbyRequest>,
    ) -> Result<Response<pb::StandbyStatus>, Status> {
        Err(Status::unimplemented("it is tested with real servers"))
    }

    async fn change_standby(
        &self,
        _: Request<pb::ChangeStandbyRequest>,
    ) -> Result<Response<pb::StandbyStatus>, Status> {
        Err(Status::unimplemented("it is tested with real servers"))
    }

    async fn change_users(
        &self,
        _: Request<pb::ChangeUsersRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        Err(Status::unimplemented("it is tested with real servers"))
    }

    async fn check_settings(
        &self,
        _: Request<pb::SetSettingsRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        Err(Status::unimplemented("it is tested with real servers"))
    }
}
