//! The gRPC service for proxies. It passes each stream to [`link`](super::link).

use std::pin::Pin;
use std::sync::Arc;

use codis_proto::admin::v1 as api;
use codis_proto::link::v1::link_server::Link;
use codis_proto::link::v1::{
    AclChangeReply, AclChangeRequest, AclLogReply, ClientKillReply, ConfigSetReply,
    ConfigSetRequest, KillClients, MemberMessage, ProxyMessage, ReadAclLog,
};
use codis_proto::meta::v1::{Presence, Proxy};
use tokio_stream::Stream;
use tonic::{Request, Response, Status, Streaming};

use super::admin::{server_settings, users};
use super::serving::{Services, Serving};

impl Services {
    fn leading(&self) -> Result<Arc<Serving>, Status> {
        let serving = self.begun()?;
        let leads = serving.node.standing().borrow().leads;
        if leads { Ok(serving) } else { Err(Status::unavailable("this member is not the leader")) }
    }
}

#[tonic::async_trait]
impl Link for Services {
    type FollowStream = Pin<Box<dyn Stream<Item = Result<MemberMessage, Status>> + Send + 'static>>;

    async fn follow(
        &self,
        request: Request<Streaming<ProxyMessage>>,
    ) -> Result<Response<Self::FollowStream>, Status> {
        let links = Arc::clone(&self.begun()?.links);
        let outbox = links.admit(request.into_inner()).await?;
        Ok(Response::new(Box::pin(outbox)))
    }

    async fn config_set(
        &self,
        request: Request<ConfigSetRequest>,
    ) -> Result<Response<ConfigSetReply>, Status> {
        let serving = self.leading()?;
        let request = request.map(|ConfigSetRequest { values, operator }| {
            let call = Some(api::Call { operator, ..api::Call::default() });
            api::SetServerSettingsRequest { call, values, remove: Vec::new() }
        });
        server_settings::set(&serving, request).await?;
        Ok(Response::new(ConfigSetReply {}))
    }

    async fn acl_change(
        &self,
        request: Request<AclChangeRequest>,
    ) -> Result<Response<AclChangeReply>, Status> {
        Ok(Response::new(users::change_for_client(&*self.leading()?, request).await?))
    }

    async fn client_kill(
        &self,
        request: Request<KillClients>,
    ) -> Result<Response<ClientKillReply>, Status> {
        let (serving, kill) = (self.leading()?, request.into_inner());
        let running = serving.node.read(|state| {
            let may_serve =
                |it: &&Proxy| matches!(it.presence(), Presence::Online | Presence::Lost);
            Vec::from_iter(
                state.data().proxies.values().filter(may_serve).map(|it| it.token.clone()),
            )
        });
        let mut others = running.await?;
        others.retain(|token| *token != kill.asker);
        let killed = serving.links.kill_clients(&others, &kill).await;
        Ok(Response::new(ClientKillReply {
            killed: killed.map_err(|it| Status::aborted(it.message()))?,
        }))
    }

    async fn acl_log(&self, request: Request<ReadAclLog>) -> Result<Response<AclLogReply>, Status> {
        let entries = self.leading()?.links.acl_log(request.into_inner()).await?;
        Ok(Response::new(AclLogReply { entries }))
    }
}
