//! Opens a stream: connection, registration, welcome, first topology.

use super::failure::{Failure, with_sources};
use bytes::Bytes;
use codis_dataplane::config::ProxyConfig;
use codis_member::auth::Token;
use codis_proto::link::v1 as wire;
use codis_proto::meta::v1 as pb;
use codis_service::tls::{Reloaded, Trust};
use prost::Message;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, ClientTlsConfig, Endpoint};
use wire::link_client::LinkClient;
use wire::member_message::Body as MemberBody;
use wire::proxy_message::Body as ProxyBody;

/// A connection to a member.
pub(super) type Client = LinkClient<InterceptedService<Channel, Token>>;

/// How long a member may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// How often a silent member is pinged.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// How long the member may take to answer a ping.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);

/// The longest message. A full topology of 500 groups takes a tenth of it.
const MESSAGE_BYTES_MAX: usize = 16 << 20;

/// How many messages to the group may wait for the network.
const OUT_MAX: usize = 4;

/// Connects to members.
#[derive(Debug, Clone)]
pub(super) struct Dialer {
    pub(super) tls: Option<Reloaded<Trust>>,
    token: watch::Sender<Token>,
}

/// An open stream.
pub(super) struct Opened {
    /// Messages from the leader.
    pub(super) inbound: Streaming<wire::MemberMessage>,
    /// Messages to the leader.
    pub(super) out: mpsc::Sender<wire::ProxyMessage>,
    /// The leader's welcome.
    pub(super) welcome: wire::Welcome,
    /// The first topology.
    pub(super) topology: pb::Topology,
}

impl Dialer {
    /// Uses TLS if there is a CA to verify members by.
    pub(super) fn new(tls: Option<Reloaded<Trust>>, token: Token) -> Self {
        Self { tls, token: watch::Sender::new(token) }
    }

    /// Keeps the password of this dialer and its clones equal to that of the settings.
    pub(super) async fn follow(self, mut configs: watch::Receiver<Arc<ProxyConfig>>) {
        configs.mark_changed();
        while configs.changed().await.is_ok() {
            // Settings with a password that no token can carry are never loaded.
            if let Ok(token) = Token::new(configs.borrow().product_auth.expose()) {
                self.token.send_replace(token);
            }
        }
    }

    async fn connect(&self, address: &str) -> Result<Channel, Failure> {
        let failed = |error: tonic::transport::Error| {
            Failure::unreachable(with_sources(&error.to_string(), &error)).at_first()
        };
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let endpoint = Endpoint::from_shared(format!("{scheme}://{address}")).map_err(failed)?;
        let mut endpoint = endpoint
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT);
        if let Some(trust) = &self.tls {
            let verifier = Arc::new(trust.clone());
            endpoint = endpoint
                .tls_config_with_verifier(ClientTlsConfig::new(), verifier)
                .map_err(failed)?;
        }
        endpoint.connect().await.map_err(failed)
    }

    /// Connects to the member at `address`.
    pub(super) async fn client(
        &self,
        address: &str,
    ) -> Result<LinkClient<InterceptedService<Channel, Token>>, Failure> {
        let channel = self.connect(address).await?;
        Ok(LinkClient::with_interceptor(channel, self.token.borrow().clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX))
    }

    /// Registers with the member at `address`. `former` is the previous token of this process, if
    /// the token has changed.
    pub(super) async fn open(
        &self,
        address: &str,
        registration: pb::ProxyRegister,
        former: Vec<wire::Former>,
        last_topology: Option<pb::Topology>,
    ) -> Result<Opened, Failure> {
        let mut client = self.client(address).await?;
        let (out, outbound) = mpsc::channel(OUT_MAX);
        let body = Some(ProxyBody::Register(registration));
        let register = wire::ProxyMessage { former, last_topology, body };
        if out.try_send(register).is_err() {
            return Err(Failure::unreachable("the stream ended before the registration was sent"));
        }
        let failed = |status: tonic::Status| Failure::of_status(&status).at_first();
        let response = client.follow(ReceiverStream::new(outbound)).await.map_err(failed)?;
        let mut inbound = response.into_inner();
        let welcome = match next(&mut inbound).await? {
            MemberBody::Welcome(welcome) => welcome,
            _ => return Err(Failure::Nonsense("the first message is not a welcome".into())),
        };
        let topology = match next(&mut inbound).await? {
            MemberBody::Topology(bytes) => decode(&bytes)?,
            _ => return Err(Failure::Nonsense("no topology follows the welcome".into())),
        };
        Ok(Opened { inbound, out, welcome, topology })
    }
}

/// A message to the group.
pub(super) fn message(body: ProxyBody) -> wire::ProxyMessage {
    wire::ProxyMessage { body: Some(body), ..wire::ProxyMessage::default() }
}

/// The next message of the group.
pub(super) async fn next(
    inbound: &mut Streaming<wire::MemberMessage>,
) -> Result<MemberBody, Failure> {
    match inbound.message().await {
        Ok(Some(wire::MemberMessage { body: Some(body) })) => Ok(body),
        Ok(Some(_)) => Err(Failure::Nonsense("a message without content".into())),
        Ok(None) => Err(Failure::unreachable("the member ended the stream")),
        Err(status) => Err(Failure::of_status(&status)),
    }
}

/// Decodes a message that is embedded in another one.
pub(super) fn decode<M: Message + Default>(bytes: &Bytes) -> Result<M, Failure> {
    M::decode(bytes.as_ref()).map_err(|error| Failure::Nonsense(error.to_string()))
}
