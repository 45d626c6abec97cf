//! Connects [`codis_standby`] with this member, and serves the calls of the other site.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use codis_backup::capture::Product;
use codis_proto::link::v1::Scripts;
use codis_proto::standby::v1::standby_client::StandbyClient;
use codis_proto::standby::v1::{Demand, Site, standby_server};
use codis_raft::node::Node;
use codis_reconcile::Operations;
use codis_service::address::host_port;
use codis_service::tls::{Identity, Reloaded, Trust};
use codis_standby::{Host, PortSettings, SpoolSettings, Standby, StandbyError, Supplies};
use codis_state::scripts::Peer;
use futures_util::future::BoxFuture;
use tokio::time::Instant;
use tokio_stream::StreamExt as _;
use tonic::metadata::MetadataMap;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};

use super::ANSWER_BYTES_MAX;
use super::admin::waiting;
use super::forward::{self, Route};
use super::link::Links;
use super::serving::{About, Services};
use crate::auth::Token;
use crate::transport::{Dialer, Peers, reasons};

/// The folders of the journal and the spool in the member's `data_dir`.
const JOURNAL: &str = "standby";
const SPOOL: &str = "spool";

/// How much may be on its way from the primary. With round trips of 50 ms, that is 80 MB/s.
const WINDOW_BYTES: u32 = 4 << 20;

/// The other site is far away, and its link may be full.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// How a primary and its standby reach each other.
#[derive(Debug, Clone, Default)]
pub struct StandbyAccess {
    /// The link's own password, if it has one.
    pub token: Token,
    /// Verifies the members of the other site; `None` for no TLS.
    pub trust: Option<Reloaded<Trust>>,
    /// The certificate of the port for a standby's servers.
    pub identity: Option<Reloaded<Identity>>,
    /// The address of that port; `None` for this machine only.
    pub listen: Option<IpAddr>,
    /// Its number; 0 for any free one.
    pub port: u16,
    /// The most that a primary's leader keeps for its standby.
    pub spool_bytes: u64,
}

struct MemberHost {
    node: Node,
    peers: Peers,
    links: Arc<Links>,
    dialer: Dialer,
    /// This member's address, which a group of one may not know otherwise.
    address: String,
}

/// The member's part in a pair.
pub(super) fn of(
    node: &Node,
    (peers, links): (&Peers, &Arc<Links>),
    (product, servers): (Arc<dyn Product>, Arc<dyn Operations>),
    (access, about): (StandbyAccess, &About),
) -> Standby {
    let token =
        if access.token.password().is_empty() { peers.token().clone() } else { access.token };
    let host = MemberHost {
        node: node.clone(),
        peers: peers.clone(),
        links: Arc::clone(links),
        dialer: Dialer::new(token, access.trust),
        address: about.admin_addr.clone(),
    };
    let listen = SocketAddr::new(access.listen.unwrap_or(Ipv4Addr::LOCALHOST.into()), access.port);
    let port = PortSettings {
        listen: listen.to_string(),
        host: host_port(&about.admin_addr).map_or("", |(host, _)| host).to_owned(),
        identity: access.identity,
    };
    let (node, folder) = (node.clone(), Path::new(&about.data_dir).join(JOURNAL));
    let spool =
        SpoolSettings { folder: folder.with_file_name(SPOOL), bytes_max: access.spool_bytes };
    Standby::new(codis_standby::Parts {
        node,
        product,
        servers,
        host: Arc::new(host),
        folder,
        spool,
        port,
    })
}

impl Host for MemberHost {
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, codis_standby::Result<Channel>> {
        let connect = async move {
            let endpoint = self.dialer.endpoint(address)?.connect_timeout(CONNECT_TIMEOUT);
            let endpoint = endpoint.initial_stream_window_size(WINDOW_BYTES);
            endpoint.initial_connection_window_size(2 * WINDOW_BYTES).connect().await
        };
        let failed =
            |error| StandbyError::Unreachable { address: address.to_owned(), why: reasons(&error) };
        Box::pin(async move { connect.await.map_err(failed) })
    }

    fn authorize(&self, metadata: &mut MetadataMap) {
        self.dialer.token().add_to(metadata);
    }

    fn members(&self) -> Vec<String> {
        let members = self.peers.members();
        if members.len() > 1 { members } else { vec![self.address.clone()] }
    }

    fn await_proxies(
        &self,
        epoch: u64,
        limit: Duration,
    ) -> BoxFuture<'_, codis_standby::Result<Vec<String>>> {
        Box::pin(async move {
            Ok(waiting::for_running(&self.node, epoch, Instant::now() + limit).await?)
        })
    }

    fn scripts_for(&self, peer: &mut Peer) -> Option<Scripts> {
        self.links.scripts.news_for(peer)
    }

    fn add_scripts(&self, scripts: Scripts) {
        self.links.scripts.add_of_primary(scripts);
    }
}

fn client(channel: Channel, token: Token) -> StandbyClient<InterceptedService<Channel, Token>> {
    StandbyClient::with_interceptor(channel, token).max_decoding_message_size(ANSWER_BYTES_MAX)
}

/// Answers a call with one reply on the leader.
macro_rules! on_leader {
    ($self:ident, $request:ident, $method:ident, $answer:ident) => {{
        let serving = $self.begun()?;
        match forward::route_with(&serving, $request, client)? {
            Route::Here(call) => Ok(Response::new(serving.standby.$answer(call.get_ref()).await?)),
            Route::Leader(mut leader, call) => {
                forward::reply(serving.node.standing(), leader.$method(call)).await
            }
        }
    }};
}

#[tonic::async_trait]
impl standby_server::Standby for Services {
    type FollowStream = Supplies;

    async fn greet(&self, request: Request<Site>) -> Result<Response<Site>, Status> {
        on_leader!(self, request, greet, greeted)
    }

    async fn join(&self, request: Request<Site>) -> Result<Response<Site>, Status> {
        on_leader!(self, request, join, joined)
    }

    async fn step_down(&self, request: Request<Site>) -> Result<Response<Site>, Status> {
        on_leader!(self, request, step_down, asked_to_step_down)
    }

    async fn follow(
        &self,
        request: Request<Streaming<Demand>>,
    ) -> Result<Response<Supplies>, Status> {
        let serving = self.begun()?;
        let supplies = match forward::route_with(&serving, request, client)? {
            Route::Here(call) => serving.standby.followed(call.into_inner()).await?,
            Route::Leader(mut leader, call) => {
                let call = leader.follow(call.map(|demands| demands.map_while(Result::ok)));
                let supplies = forward::reply(serving.node.standing(), call).await?.into_inner();
                Box::pin(supplies.map(|supply| supply.map_err(forward::failed)))
            }
        };
        // An open stream would delay the member's stop.
        let services = self.clone();
        let stopped = async move { services.stopped().await };
        Ok(Response::new(Box::pin(futures_util::StreamExt::take_until(supplies, stopped))))
    }
}
