//! Connections to Redis servers, with TLS if the configuration says so.

use std::io;
use std::sync::Arc;

use codis_client::Stream;
use codis_service::tls::{Dialing, ServerTls, TlsError, TlsKeys, Written, written};
use parking_lot::Mutex;

/// Makes connections to servers. Clones share their certificates.
#[derive(Debug, Clone, Default)]
pub struct ServerDialer {
    tls: Option<Arc<Encrypting>>,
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

impl ServerDialer {
    /// Uses TLS. The default dialer does not.
    ///
    /// # Errors
    /// A file named in the settings cannot be used.
    pub fn with_tls(settings: TlsSettings) -> Result<Self, TlsError> {
        let newest = Mutex::new((settings.written(), Dialing::load(&settings.borrowed())?));
        Ok(Self { tls: Some(Arc::new(Encrypting { settings, newest })) })
    }

    /// Connects to `host:port`, or to the unix socket at a path.
    ///
    /// # Errors
    /// The connection or the handshake has failed.
    pub async fn dial(&self, address: &str) -> io::Result<Box<dyn Stream>> {
        codis_client::dial(address, self.tls.as_ref().map(|tls| tls.newest()).as_ref()).await
    }
}
