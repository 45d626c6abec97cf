//! Everything on a member's one port: gRPC for operators, proxies and other members, and the HTTP
//! pages.
//!
//! There are three layers, and each uses only those below it.
//!
//! **The services** answer calls.
//!
//! - `admin`: the operators' calls. `http`: pages for people, health probes and Prometheus.
//! - `link_service`: the calls of proxies. `member_service`: the calls between members, which the
//!   transport implements.
//! - `discovery`: lists the proxies that clients should connect to, also through DNS.
//! - `health`: the standard gRPC health service.
//! - `standby`: the calls between a primary and its standby.
//! - `shape`: takes the product to a declared shape, and heals groups with spares.
//! - `forward`: passes calls that only the leader can answer on to it.
//!
//! **`serving`** holds the state behind the port, from process start to shutdown.
//!
//! **Its parts** know nothing of it.
//!
//! - `link`: the proxies' streams. `live`: the content of open web pages. `backups`: makes backups
//!   of the data while this member leads. `libraries`: adds checks to function libraries.
//! - `counters`: events, for the metrics. `finder`: the latest list of proxies. `tries`: wrong
//!   passwords. `votes`: gives new members their vote. `recovery`: checks a restored topology.
//! - `imports`: notices imports and restores whose commands are silent.
//! - `accept`: accepts connections and limits unauthenticated ones. [`Tls`]: the certificate of the
//!   port.
//! - `deadline`: how long a call may take.
//!
//! The member itself is [`codis_raft::node`], and [`crate::transport`] reaches the other members.
//! Nothing here decides which changes are allowed. The caller supplies the implementation that
//! talks to Redis servers ([`Servers`]).

pub(crate) mod accept;
pub(crate) mod admin;
mod backups;
pub mod certificates;
mod clocks;
mod counters;
mod deadline;
mod discovery;
mod finder;
pub(crate) mod forward;
mod health;
pub(crate) mod http;
mod imports;
mod libraries;
mod link;
mod link_service;
mod live;
mod member_service;
mod recovery;
mod requests_seen;
pub(crate) mod serving;
mod shape;
mod standby;
mod survival;
mod tls;
mod tries;
mod upgrade;
mod viewer;
mod votes;

pub(crate) use codis_raft::node::refused;
use std::time::Duration;

use codis_proto::DESCRIPTORS;
use codis_proto::admin::v1::admin_server::AdminServer;
use codis_proto::link::v1::link_server::LinkServer;
use codis_proto::member::v1::member_server::MemberServer;
use codis_proto::standby::v1::standby_server::StandbyServer;
use tokio::net::TcpListener;
use tokio_stream::StreamExt as _;
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Server;
use tonic_health::pb::health_server::HealthServer;
use tonic_health::server::HealthReporter;

pub use backups::ServerAccess;
pub use discovery::dns;
pub use http::access::REMOTE_HEADER;
pub use serving::{About, Parts, Services};
pub use shape::Reshape;
pub use standby::StandbyAccess;
pub use tls::{Tls, TlsError};

use crate::transport::reasons;

/// The longest message that a member accepts from operators, proxies and other members.
const REQUEST_BYTES_MAX: usize = 16 << 20;

/// The longest reply that a client of a member accepts: the status of a large product, with the
/// facts reported by all its servers and proxies.
pub const ANSWER_BYTES_MAX: usize = 256 << 20;

/// Streams on one connection. Each proxy has its own connection; a program that simulates many
/// proxies may share one.
const CONNECTION_STREAMS_MAX: u32 = 4096;

/// The interval of HTTP/2 keepalive pings, and how long a client may take to answer one before its
/// connection is closed.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long running calls may continue after the port starts to close.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Why the port cannot be served.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The certificate cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The descriptors of the gRPC services cannot be read.
    #[error("the descriptors of the gRPC services cannot be read: {0}")]
    Reflection(#[from] tonic_reflection::server::Error),
    /// The transport failed.
    #[error("the port cannot be served: {}", reasons(.0))]
    Transport(#[from] tonic::transport::Error),
}

/// Serves the port until `shutdown`. Streams are then ended, and running calls get a moment to
/// finish.
///
/// # Errors
/// The certificate cannot be used, or the transport failed.
pub async fn serve(
    listener: TcpListener,
    services: Services,
    tls: Option<&Tls>,
    shutdown: impl Future<Output = ()>,
) -> Result<(), ServeError> {
    let (routes, reporter) = routes(&services)?;
    let health = tokio::spawn(health::report(services.clone(), reporter));
    let mut server = Server::builder()
        .accept_http1(true)
        .max_concurrent_streams(CONNECTION_STREAMS_MAX)
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT));
    let (closing, closed) = tokio::sync::oneshot::channel::<()>();
    let until_closed = async {
        // Whether the sender was used or dropped makes no difference.
        let _ = closed.await;
    };
    let incoming = accept::connections(listener);
    let router = server.add_routes(routes);
    let ended = async {
        match tls {
            None => {
                let incoming = incoming.map(Ok::<_, !>);
                router.serve_with_incoming_shutdown(incoming, until_closed).await
            }
            Some(tls) => {
                let incoming = tls.accept(incoming).map(Ok::<_, !>);
                router.serve_with_incoming_shutdown(incoming, until_closed).await
            }
        }
    };
    tokio::pin!(ended);
    let result = tokio::select! {
        result = &mut ended => result,
        () = shutdown => {
            services.stop();
            drop(closing);
            tokio::time::timeout(DRAIN_TIMEOUT, ended).await.unwrap_or(Ok(()))
        }
    };
    health.abort();
    Ok(result?)
}

/// Every service, with its authentication check.
fn routes(services: &Services) -> Result<(Routes, HealthReporter), ServeError> {
    let guard = accept::Authenticate(services.guard());
    let admin = AdminServer::new(services.clone()).max_decoding_message_size(REQUEST_BYTES_MAX);
    let link = LinkServer::new(services.clone()).max_decoding_message_size(REQUEST_BYTES_MAX);
    let member = MemberServer::new(services.clone()).max_decoding_message_size(REQUEST_BYTES_MAX);
    let reporter = HealthReporter::new();
    let standby = StandbyServer::new(services.clone()).max_decoding_message_size(REQUEST_BYTES_MAX);
    let of_site = accept::AuthenticateSite(services.standby_guard(), guard.clone());
    let readers = viewer::AuthenticateViewer(services.viewer().cloned(), guard.clone());
    let health = health::Health::new(&reporter, services.guard());
    let describe = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(DESCRIPTORS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
    };
    let routes = Routes::from(http::router(services.clone()))
        .add_service(InterceptedService::new(admin, readers.clone()))
        .add_service(InterceptedService::new(link, guard.clone()))
        .add_service(InterceptedService::new(member, guard))
        .add_service(InterceptedService::new(standby, of_site))
        .add_service(HealthServer::new(health))
        .add_service(InterceptedService::new(describe().build_v1()?, readers.clone()))
        .add_service(InterceptedService::new(describe().build_v1alpha()?, readers));
    Ok((routes, reporter))
}
