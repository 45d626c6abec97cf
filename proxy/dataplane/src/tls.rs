//! TLS from the configuration: the certificate shown to clients, and how servers are verified.
//!
//! The files are read when the proxy starts, and again when they have changed. New connections then
//! use the new certificates.

use crate::config::ProxyConfig;
use crate::net::greeting::{CHEAP_GROUPS, Serving};
use codis_service::pem;
use codis_service::tls::{
    Dialing, ServerTls, TlsError, TlsKeys, Trust, Validity, Written, identity, provider,
};
use rustls::client::verify_server_name;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::ServerName;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{ServerConfig, ServerConnection};
use std::path::Path;
use std::sync::Arc;

/// The TLS settings of a proxy, where it uses TLS.
#[derive(Debug, Clone, Default)]
pub struct Tls {
    /// For connections from clients.
    pub clients: Option<Serving>,
    /// For connections to servers.
    pub servers: Option<Dialing>,
}

impl ProxyConfig {
    /// Whether connections to clients or to servers use TLS.
    #[must_use]
    pub fn uses_tls(&self) -> bool {
        self.backend_tls || self.serves_tls()
    }

    /// Whether connections to clients may use TLS.
    #[must_use]
    pub fn serves_tls(&self) -> bool {
        self.proxy_cluster_tls || !self.proxy_tls_addr.is_empty()
    }
}

impl Tls {
    /// Reads the files that the configuration names.
    ///
    /// # Errors
    /// The first file that cannot be used.
    pub fn load(config: &ProxyConfig) -> Result<Self, TlsError> {
        let clients = config.serves_tls().then(|| serving(config)).transpose()?;
        Ok(Self { clients, servers: dialing(config)? })
    }
}

/// Reads the files for connections to servers; `None` if these use no TLS.
///
/// # Errors
/// The first file that cannot be used.
pub fn dialing(config: &ProxyConfig) -> Result<Option<Dialing>, TlsError> {
    config.backend_tls.then(|| Dialing::load(&of_servers(config))).transpose()
}

/// The contents of the configured files. If they change, the files should be read again.
#[must_use]
pub fn written(config: &ProxyConfig) -> Written {
    codis_service::tls::written(&Vec::from_iter(files(config).into_iter().map(|(_, file)| file)))
}

/// When the certificates in those files are valid.
#[must_use]
pub fn certificates(config: &ProxyConfig) -> Vec<Validity> {
    Validity::of(&files(config))
}

fn files(config: &ProxyConfig) -> Vec<(&'static str, &str)> {
    let of_clients = config.serves_tls().then_some([
        ("proxy_tls_certificate", &*config.proxy_tls_certificate),
        ("proxy_tls_key", &*config.proxy_tls_key),
        ("proxy_tls_client_ca", &*config.proxy_tls_client_ca),
    ]);
    let of_servers = config.backend_tls.then(|| of_servers(config).files());
    of_clients.into_iter().chain(of_servers).flatten().collect()
}

/// Whether the certificate for clients is valid for a host name or an IP address.
#[must_use]
pub fn is_certified(config: &ProxyConfig, host: &str) -> bool {
    let file = Path::new(&config.proxy_tls_certificate);
    let chain = pem::certificates("proxy_tls_certificate", file).unwrap_or_default();
    let certificate = chain.first().and_then(|der| ParsedCertificate::try_from(der).ok());
    let both = certificate.zip(ServerName::try_from(host).ok());
    both.is_some_and(|(certificate, name)| verify_server_name(&certificate, &name).is_ok())
}

fn of_servers(config: &ProxyConfig) -> ServerTls<'_> {
    ServerTls {
        ca: &config.backend_tls_ca,
        certificate: &config.backend_tls_certificate,
        key: &config.backend_tls_key,
        check_name: config.backend_tls_check_name,
        name: &config.backend_tls_name,
        keys: TlsKeys::BACKEND,
    }
}

fn serving(config: &ProxyConfig) -> Result<Serving, TlsError> {
    const NAMES: (&str, &str) = ("proxy_tls_certificate", "proxy_tls_key");
    let unfit = |error: rustls::Error| TlsError::Pair {
        certificate: NAMES.0,
        key: NAMES.1,
        error: error.to_string(),
    };
    let certificate = Path::new(&config.proxy_tls_certificate);
    let identity = identity((NAMES.0, certificate), (NAMES.1, Path::new(&config.proxy_tls_key)))?;
    let verifier = client_verifier(config)?;
    // Session tickets spare a returning client half of the handshake. The ticket itself holds the
    // session, so shards share no state.
    let tickets = ring::Ticketer::new().map_err(unfit)?;
    let with = |provider: Arc<CryptoProvider>| {
        let builder = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(Arc::clone(&verifier));
        let mut server = builder.with_cert_resolver(identity.clone());
        server.ticketer = Arc::clone(&tickets);
        let server = Arc::new(server);
        // Fail now if the configuration is unusable, rather than at the first client.
        ServerConnection::new(Arc::clone(&server))?;
        Ok(server)
    };
    let any = provider();
    let mut cheap = CryptoProvider::clone(&any);
    cheap.kx_groups.retain(|group| CHEAP_GROUPS.contains(&group.name()));
    let cheap = with(Arc::new(cheap)).map_err(unfit)?;
    let any = with(any).map_err(unfit)?;
    Ok(Serving { cheap, any, names_users: config.proxy_tls_users })
}

/// Checks the certificates of clients, if `proxy_tls_client_ca` is set.
fn client_verifier(config: &ProxyConfig) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    if config.proxy_tls_client_ca.is_empty() {
        return Ok(WebPkiClientVerifier::no_client_auth());
    }
    Ok(Arc::new(Trust::load("proxy_tls_client_ca", Path::new(&config.proxy_tls_client_ca))?))
}
