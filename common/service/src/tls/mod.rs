//! TLS for connections to Redis servers, and shared code for all uses of TLS.

mod explain;
mod reloaded;
#[cfg(test)]
mod tests;
mod trust;
mod validity;

use std::hash::{DefaultHasher, Hasher};
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::ServerName;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, Error};

use crate::address::{AddressError, host_port};
use crate::pem::{self, PemError};

pub use explain::{explain, explain_sources, in_words};
pub use reloaded::Reloaded;
pub use trust::Trust;
pub use validity::{NOTICE_S, Validity, shown_time};

/// Why the files cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// One of the files cannot be used.
    #[error(transparent)]
    File(#[from] PemError),
    /// The certificate and the key do not match, or are of an unsupported type.
    #[error("{certificate} and {key} cannot be used together: {error}")]
    Pair {
        /// The setting that refers to the certificate.
        certificate: &'static str,
        /// The setting that refers to the key.
        key: &'static str,
        /// Why.
        error: String,
    },
    /// The certificates of a CA cannot be used to verify others.
    #[error("{key} cannot be used: {error}")]
    Authority {
        /// The setting that refers to the file.
        key: &'static str,
        /// The TLS library's error.
        error: String,
    },
}

/// The TLS settings for Redis servers.
#[derive(Debug, Clone, Copy)]
pub struct ServerTls<'a> {
    /// The file with the CA that signed the servers' certificates.
    pub ca: &'a str,
    /// The file with the client certificate; empty for none.
    pub certificate: &'a str,
    /// The file with its private key.
    pub key: &'a str,
    /// Whether a server's certificate must be valid for its name.
    pub check_name: bool,
    /// The name in the certificates of all servers; if empty, the host in each server's address is
    /// used.
    pub name: &'a str,
    /// What operators call these settings.
    pub keys: TlsKeys,
}

/// The names of the settings in errors.
#[derive(Debug, Clone, Copy)]
pub struct TlsKeys {
    /// Of [`ServerTls::ca`].
    pub ca: &'static str,
    /// Of [`ServerTls::certificate`].
    pub certificate: &'static str,
    /// Of [`ServerTls::key`].
    pub key: &'static str,
    /// Of [`ServerTls::name`].
    pub name: &'static str,
}

impl TlsKeys {
    /// The names in configuration files.
    pub const BACKEND: Self = Self {
        ca: "backend_tls_ca",
        certificate: "backend_tls_certificate",
        key: "backend_tls_key",
        name: "backend_tls_name",
    };
}

impl<'a> ServerTls<'a> {
    /// The files that the settings refer to, each with its setting.
    #[must_use]
    pub fn files(&self) -> [(&'static str, &'a str); 3] {
        [
            (self.keys.ca, self.ca),
            (self.keys.certificate, self.certificate),
            (self.keys.key, self.key),
        ]
    }
}

/// The TLS settings for outgoing connections.
#[derive(Debug, Clone)]
pub struct Dialing {
    /// The client certificate, and how servers are verified.
    pub config: Arc<ClientConfig>,
    /// The name that server certificates must be valid for; `None` for the host in each server's
    /// address.
    name: Option<ServerName<'static>>,
    /// The setting that an error suggests if no certificate can be issued for a server's host.
    name_key: &'static str,
    any_name: bool,
}

impl Dialing {
    /// Reads the files that the settings refer to.
    ///
    /// # Errors
    /// The first file that cannot be used.
    pub fn load(settings: &ServerTls<'_>) -> Result<Self, TlsError> {
        let TlsKeys { ca, certificate, key, name: name_key } = settings.keys;
        let trust = Trust::load(ca, Path::new(settings.ca))?.check_name(settings.check_name);
        let shown = (!settings.certificate.is_empty()).then(|| {
            identity((certificate, Path::new(settings.certificate)), (key, Path::new(settings.key)))
        });
        let config = client_config(trust, shown.transpose()?);
        let name = match settings.name {
            "" => None,
            name => Some(ServerName::try_from(name.to_owned()).map_err(|error| {
                TlsError::Authority { key: name_key, error: error.to_string() }
            })?),
        };
        Ok(Dialing { config, name, name_key, any_name: !settings.check_name })
    }

    /// The name that the certificate of the server at `address` (`host:port`) must be valid for.
    ///
    /// # Errors
    /// The address has no host name or IP address that a certificate could be issued for.
    pub fn name_of(&self, address: &str) -> Result<ServerName<'static>, AddressError> {
        if let Some(name) = &self.name {
            return Ok(name.clone());
        }
        let (host, _) = host_port(address)?;
        match ServerName::try_from(host.to_owned()) {
            Ok(name) => Ok(name),
            // The name is not checked, and an IP address is not sent to the server.
            Err(_) if self.any_name => Ok(ServerName::from(IpAddr::from([0, 0, 0, 0]))),
            Err(_) => Err(AddressError::NoCertificate(host.to_owned(), self.name_key)),
        }
    }
}

/// The settings of a client that verifies servers with `trust`, and may show a certificate.
#[must_use]
pub fn client_config(trust: Trust, shown: Option<Identity>) -> Arc<ClientConfig> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("the provider supports the default versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(trust));
    Arc::new(match shown {
        Some(identity) => builder.with_client_cert_resolver(identity),
        None => builder.with_no_client_auth(),
    })
}

/// A hash of each file's content; `None` for one that cannot be read.
pub type Written = Vec<Option<u64>>;

/// The contents of files. If they change, the files should be read again. Empty names are skipped.
/// Modification times would not do: `cp -p`, `rsync -t` and image builders keep or fix them.
#[must_use]
pub fn written(files: &[&str]) -> Written {
    let hash = |path: &&str| {
        // A pipe can be read only once.
        Path::new(path).is_file().then_some(())?;
        let mut hasher = DefaultHasher::new();
        hasher.write(&std::fs::read(path).ok()?);
        Some(hasher.finish())
    };
    files.iter().filter(|path| !path.is_empty()).map(hash).collect()
}

/// The cryptography provider for all TLS connections.
#[must_use]
#[expect(deprecated, reason = "its successor, AWS-LC, would add a large C library to each build")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// A certificate chain with its private key, for a server or a client.
pub type Identity = Arc<SingleCertAndKey>;

/// Reads a certificate and its key from files. Each path is given with the setting that refers to
/// it.
///
/// # Errors
/// One of the files cannot be used, or they do not belong together.
pub fn identity(
    (certificate, certificate_path): (&'static str, &Path),
    (key, key_path): (&'static str, &Path),
) -> Result<Identity, TlsError> {
    let unfit = |why: &str| TlsError::Pair { certificate, key, error: why.to_owned() };
    let chain = pem::certificates(certificate, certificate_path)?;
    let private = provider().key_provider.load_private_key(pem::private_key(key, key_path)?);
    let private = private.map_err(|_| {
        unfit(
            "the key is damaged or not supported: use RSA with 2048 to 4096 bits, ECDSA with P-256 \
             or P-384, or Ed25519",
        )
    })?;
    let pair = CertifiedKey::new(chain, private);
    let matches = match pair.cert.first().and_then(trust::version_1) {
        Some(old) => pair.key.public_key() == trust::public_key(&old),
        None => match pair.keys_match() {
            Ok(()) => true,
            Err(Error::InconsistentKeys(_)) => false,
            Err(error) => return Err(unfit(&in_words(&error).replace("the peer's", "the"))),
        },
    };
    if !matches {
        return Err(unfit("the key does not belong to the first certificate in the file"));
    }
    Ok(Arc::new(pair.into()))
}
