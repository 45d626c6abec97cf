//! Makes connections to members.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use codis_proto::member::v1::member_client::MemberClient;
use codis_service::tls::{Reloaded, Trust, explain_sources};
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, ClientTlsConfig, Endpoint};

use super::MESSAGE_BYTES_MAX;
use crate::auth::Token;

/// The time limit for making a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// How often to check whether a peer is alive, even if the connection is idle...
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// ... and how long it may take to answer.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);

/// The client stub with which members call each other.
pub(crate) type Client = MemberClient<InterceptedService<Channel, Token>>;

/// The settings that all connections to members share.
#[derive(Debug, Clone)]
pub struct Dialer {
    token: Token,
    tls: Option<Reloaded<Trust>>,
}

impl Dialer {
    /// Calls carry `token`. With `tls` they are encrypted, and the member's certificate is
    /// verified.
    #[must_use]
    pub fn new(token: Token, tls: Option<Reloaded<Trust>>) -> Self {
        Self { token, tls }
    }

    /// The token.
    #[must_use]
    pub fn token(&self) -> &Token {
        &self.token
    }

    /// The endpoint at `address`, a `host:port`.
    ///
    /// # Errors
    /// The address is invalid, or the certificates cannot be used.
    pub fn endpoint(&self, address: &str) -> Result<Endpoint, tonic::transport::Error> {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let endpoint = Endpoint::from_shared(format!("{scheme}://{address}"))?
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .keep_alive_while_idle(true)
            .tcp_nodelay(true);
        match &self.tls {
            Some(trust) => {
                endpoint.tls_config_with_verifier(ClientTlsConfig::new(), Arc::new(trust.clone()))
            }
            None => Ok(endpoint),
        }
    }

    /// Connects to the member at `address`.
    ///
    /// # Errors
    /// It cannot be reached.
    pub(crate) async fn connect(&self, address: &str) -> Result<Client, tonic::transport::Error> {
        let channel = self.endpoint(address)?.connect().await?;
        Ok(MemberClient::with_interceptor(channel, self.token.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX))
    }
}

/// The error text of a connection that was lost before its first answer. A hint is added if the
/// other side seems to use TLS. `key` is the setting that names the certificate authority for it. A
/// connection that has had an answer was simply cut, so it gets no hint.
#[must_use]
pub fn with_tls_hint(said: String, key: &str) -> String {
    // The first bytes of a TLS alert, parsed as an HTTP/2 frame; or the connection was closed
    // before the alert could be read.
    let signs = ["frame with invalid size", "stream closed because of a broken pipe"];
    match signs.iter().any(|sign| said.contains(sign)) {
        true => {
            format!(
                "{said}: it is no member of a metadata group, or accepts only TLS: then set the \
                 authority of its certificate ({key})"
            )
        }
        false => said,
    }
}

/// An error with its causes, in one line. The outermost error alone says little.
#[must_use]
pub fn reasons(error: &dyn Error) -> String {
    if let Some(why) = explain_sources(error) {
        return format!("TLS: {why}");
    }
    let mut said = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let text = error.to_string();
        if !said.ends_with(&text) {
            said = format!("{said}: {text}");
        }
        cause = error.source();
    }
    said
}
