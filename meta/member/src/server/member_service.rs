//! The member service, as it is added to the port.

use std::collections::BTreeMap;

use codis_proto::member::v1::member_server::Member;
use codis_proto::member::v1::{Delivered, HelloReply, HelloRequest, Packet};
use tonic::{Request, Response, Status, Streaming};

use super::refused::stopping;
use super::serving::Services;

impl Services {
    /// See [`crate::transport::MemberService::take_callers`].
    #[must_use]
    pub fn take_callers(&self) -> BTreeMap<u64, String> {
        self.member.take_callers()
    }
}

/// The transport's service, with streams that end when the port is about to close. Other members
/// keep their streams open for as long as they can, and the port would wait for them.
#[tonic::async_trait]
impl Member for Services {
    async fn hello(&self, request: Request<HelloRequest>) -> Result<Response<HelloReply>, Status> {
        let certificates = super::certificates::reported(&(self.certificates)());
        let (reply, clock_unix_ms) =
            (self.member.hello(request).await?, codis_service::clock::own_unix_ms());
        Ok(reply.map(|reply| HelloReply { certificates, clock_unix_ms, ..reply }))
    }

    async fn deliver(
        &self,
        request: Request<Streaming<Packet>>,
    ) -> Result<Response<Delivered>, Status> {
        tokio::select! {
            delivered = self.member.deliver(request) => delivered,
            () = self.stopped() => Err(stopping()),
        }
    }
}
