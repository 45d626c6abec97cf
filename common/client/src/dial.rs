//! Connections to Redis servers, with TLS if the configuration says so.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use codis_service::names::Names;
use codis_service::tls::{Dialing, ServerTls, TlsError, TlsKeys, Written, explain, written};
use parking_lot::Mutex;
use tokio::net::{TcpStream, UnixStream};
use tokio::time::Instant;
use tokio_rustls::TlsConnector;

use crate::net::Net;
use crate::socket::{Socket, within};

/// Real servers, and the real clock. Clones share their certificates and the addresses of names.
#[derive(Debug, Clone)]
pub struct Dialer {
    tls: Tls,
    names: Arc<Names>,
    began: Instant,
}

#[derive(Debug, Clone)]
enum Tls {
    Fixed(Option<Dialing>),
    Reloaded(Arc<Encrypting>),
}

/// Certificates, which are read again when their files change.
#[derive(Debug)]
struct Encrypting {
    settings: TlsSettings,
    newest: Mutex<(Written, Dialing)>,
}

/// The settings `backend_tls_*`. [`ServerTls`] explains them.
#[derive(Debug, Clone)]
pub struct TlsSettings {
    /// `backend_tls_ca`.
    pub ca: String,
    /// `backend_tls_certificate`.
    pub certificate: String,
    /// `backend_tls_key`.
    pub key: String,
    /// `backend_tls_check_name`.
    pub check_name: bool,
    /// `backend_tls_name`.
    pub name: String,
}

impl TlsSettings {
    fn borrowed(&self) -> ServerTls<'_> {
        let Self { ca, certificate, key, check_name, name } = self;
        ServerTls { ca, certificate, key, check_name: *check_name, name, keys: TlsKeys::BACKEND }
    }

    fn written(&self) -> Written {
        written(&self.borrowed().files())
    }
}

impl Encrypting {
    fn newest(&self) -> Dialing {
        let mut newest = self.newest.lock();
        let now = self.settings.written();
        if newest.0 != now {
            newest.0 = now;
            match Dialing::load(&self.settings.borrowed()) {
                Ok(dialing) => newest.1 = dialing,
                Err(error) => {
                    tracing::error!(
                        "cannot reload the certificates for servers, the old ones stay in use: \
                         {error}"
                    );
                }
            }
        }
        newest.1.clone()
    }
}

impl Default for Dialer {
    fn default() -> Self {
        Self::new(None)
    }
}

impl Dialer {
    /// Uses TLS if there are certificates.
    #[must_use]
    pub fn new(certificates: Option<Dialing>) -> Self {
        Self { tls: Tls::Fixed(certificates), names: Arc::default(), began: Instant::now() }
    }

    /// The same, with another resolver.
    #[must_use]
    pub fn with_names(self, names: Names) -> Self {
        Self { names: Arc::new(names), ..self }
    }

    /// The host names that it has resolved.
    #[must_use]
    pub fn names(&self) -> &Arc<Names> {
        &self.names
    }

    /// Uses TLS, and reads the files again when they change.
    ///
    /// # Errors
    /// A file named in the settings cannot be used.
    pub fn with_tls(settings: TlsSettings) -> Result<Self, TlsError> {
        let newest = Mutex::new((settings.written(), Dialing::load(&settings.borrowed())?));
        Ok(Self {
            tls: Tls::Reloaded(Arc::new(Encrypting { settings, newest })),
            ..Self::default()
        })
    }
}

impl Net for Dialer {
    type Connection = Socket;

    async fn dial(&self, address: &str, timeout: Duration) -> io::Result<Socket> {
        let certificates = match &self.tls {
            Tls::Fixed(certificates) => certificates.clone(),
            Tls::Reloaded(files) => Some(files.newest()),
        };
        within(Some(timeout), open(address, &self.names, certificates.as_ref())).await
    }

    async fn sleep(&self, length: Duration) {
        tokio::time::sleep(length).await;
    }

    fn now(&self) -> Duration {
        self.began.elapsed()
    }
}

async fn open(address: &str, names: &Arc<Names>, tls: Option<&Dialing>) -> io::Result<Socket> {
    if address.starts_with('/') {
        return Ok(Socket::new(Box::new(UnixStream::connect(address).await?), None));
    }
    let addresses = names.resolve(address).await.map_err(io::Error::other)?;
    let stream = TcpStream::connect(&addresses[..]).await?;
    let peer = Some(stream.peer_addr()?);
    stream.set_nodelay(true)?;
    let Some(dialing) = tls else { return Ok(Socket::new(Box::new(stream), peer)) };
    let name = dialing.name_of(address).map_err(io::Error::other)?;
    let connector = TlsConnector::from(Arc::clone(&dialing.config));
    let explained = |error: io::Error| match explain(&error) {
        Some(why) => io::Error::new(error.kind(), format!("TLS: {why}")),
        None => error,
    };
    Ok(Socket::new(Box::new(connector.connect(name, stream).await.map_err(explained)?), peer))
}
