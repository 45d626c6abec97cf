//! The gRPC service for proxies. It passes each stream to [`link`](super::link).

use std::pin::Pin;
use std::sync::Arc;

use codis_proto::link::v1::link_server::Link;
use codis_proto::link::v1::{MemberMessage, ProxyMessage};
use tokio_stream::Stream;
use tonic::{Request, Response, Status, Streaming};

use super::serving::Services;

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
}
