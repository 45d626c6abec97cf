//! The certificate of the port.
//!
//! This module does the TLS handshake itself. Tonic's own offers only HTTP/2, and some programs
//! read the pages over HTTP/1.1.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

pub use codis_service::tls::TlsError;
use codis_service::tls::{Identity, Reloaded, Trust, Validity, provider};
use futures_util::StreamExt as _;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::server::TlsStream;
use tokio_stream::Stream;

use super::accept::{Accepted, UNAUTHENTICATED_MAX};

/// How long a handshake may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Concurrent handshakes. The limit is higher than the number of unauthenticated clients, so that
/// clients that stall in the handshake cannot block others.
const HANDSHAKES_MAX: usize = 2 * UNAUTHENTICATED_MAX;

/// The protocols that the port speaks, in order of preference.
const PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// The port's certificate and key, and the certificates that clients of the group trust.
#[derive(Clone)]
pub struct Tls {
    server: Arc<ServerConfig>,
    identity: Reloaded<Identity>,
    trust: Reloaded<Trust>,
}

impl std::fmt::Debug for Tls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Tls")
    }
}

impl Tls {
    /// Reads `tls_certificate` (the chain, starting with the member's own certificate), `tls_key`
    /// and, if there is one, `tls_ca`, which a member uses to verify the other members. Without
    /// `tls_ca`, the other members must use this same certificate.
    ///
    /// # Errors
    /// See [`TlsError`].
    pub fn load(certificate: &Path, key: &Path, ca: Option<&Path>) -> Result<Self, TlsError> {
        let own = ("tls_certificate", certificate);
        let identity = Reloaded::identity(own, ("tls_key", key))?;
        let (setting, path) = ca.map_or(own, |path| ("tls_ca", path));
        let trust = Reloaded::trust(setting, path)?;
        let mut server = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("the provider supports the default versions")
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(identity.clone()));
        server.alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).to_vec();
        Ok(Self { server: Arc::new(server), identity, trust })
    }

    /// Verifies the certificate of another member.
    #[must_use]
    pub fn client(&self) -> Reloaded<Trust> {
        self.trust.clone()
    }

    pub(crate) fn certificates(&self) -> Vec<Validity> {
        [self.identity.certificates(), self.trust.certificates()].concat()
    }

    /// The connections of `incoming` after their TLS handshake. Failed handshakes are skipped.
    pub(super) fn accept(
        &self,
        incoming: impl Stream<Item = Accepted>,
    ) -> impl Stream<Item = TlsStream<Accepted>> {
        let acceptor = TlsAcceptor::from(Arc::clone(&self.server));
        let shake = move |socket| timeout(HANDSHAKE_TIMEOUT, acceptor.accept(socket));
        incoming.map(shake).buffer_unordered(HANDSHAKES_MAX).filter_map(|shaken| async {
            match shaken {
                Ok(Ok(stream)) => Some(stream),
                Ok(Err(error)) => {
                    tracing::debug!("a TLS handshake failed: {error}");
                    None
                }
                Err(_elapsed) => None,
            }
        })
    }
}
