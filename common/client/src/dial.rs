//! Connections to Redis servers, with TLS if the configuration says so.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use codis_service::names::Names;
use codis_service::tls::{Dialing, Reloaded, ServerTls, TlsError, TlsKeys, Validity, explain};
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
    user: Arc<str>,
    began: Instant,
}

#[derive(Debug, Clone)]
enum Tls {
    Fixed(Option<Dialing>),
    Reloaded(Reloaded<Dialing>),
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
        Self {
            tls: Tls::Fixed(certificates),
            names: Arc::default(),
            user: Arc::default(),
            began: Instant::now(),
        }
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
        let files = settings.borrowed().files().map(|(setting, file)| (setting, file.to_owned()));
        let newest = Reloaded::new(&files, move || Dialing::load(&settings.borrowed()))?;
        Ok(Self { tls: Tls::Reloaded(newest), ..Self::default() })
    }

    /// When the certificates from those files are valid.
    #[must_use]
    pub fn certificates(&self) -> Vec<Validity> {
        match &self.tls {
            Tls::Fixed(_) => Vec::new(),
            Tls::Reloaded(files) => files.certificates(),
        }
    }

    /// The same, with this [user](Net::user).
    #[must_use]
    pub fn with_user(self, user: &str) -> Self {
        Self { user: user.into(), ..self }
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

    fn user(&self) -> &str {
        &self.user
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
