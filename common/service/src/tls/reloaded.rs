//! Certificates and keys that are read again when their files change.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{DigitallySignedStruct, Error, SignatureScheme};

use super::{Identity, TlsError, Trust, Validity, Written, identity, written};

type Load<T> = dyn Fn() -> Result<T, TlsError> + Send + Sync;

/// What was last made from some files. Files that cannot be used change nothing, so a tool may
/// replace them one at a time. Clones share it.
#[derive(Clone)]
pub struct Reloaded<T> {
    /// Each with the setting that refers to it.
    files: Arc<[(&'static str, String)]>,
    load: Arc<Load<T>>,
    newest: Arc<Mutex<Loaded<T>>>,
}

struct Loaded<T> {
    /// The contents at the last attempt.
    written: Written,
    value: T,
    certificates: Vec<Validity>,
}

impl<T> fmt::Debug for Reloaded<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.files.fmt(f)
    }
}

fn contents(files: &[(&'static str, String)]) -> Written {
    written(&Vec::from_iter(files.iter().map(|(_, path)| path.as_str())))
}

impl<T: Clone> Reloaded<T> {
    /// Calls `load` now, and whenever one of the files has changed.
    ///
    /// # Errors
    /// That of the first call.
    pub fn new(
        files: &[(&'static str, String)],
        load: impl Fn() -> Result<T, TlsError> + Send + Sync + 'static,
    ) -> Result<Self, TlsError> {
        let first =
            Loaded { written: contents(files), value: load()?, certificates: Validity::of(files) };
        Ok(Self { files: files.into(), load: Arc::new(load), newest: Arc::new(Mutex::new(first)) })
    }

    /// What a new connection is to use.
    #[must_use]
    pub fn newest(&self) -> T {
        let mut newest = self.newest.lock();
        let now = contents(&self.files);
        if newest.written != now {
            newest.written = now;
            match (self.load)() {
                Ok(value) => {
                    (newest.value, newest.certificates) = (value, Validity::of(&self.files));
                    tracing::info!("reloaded certificates and keys: {self:?}");
                }
                Err(error) => tracing::warn!("certificates and keys stay as they were: {error}"),
            }
        }
        newest.value.clone()
    }

    /// When its certificates are valid.
    #[must_use]
    pub fn certificates(&self) -> Vec<Validity> {
        drop(self.newest());
        self.newest.lock().certificates.clone()
    }
}

impl Reloaded<Identity> {
    /// See [`identity`].
    ///
    /// # Errors
    /// The files cannot be used.
    pub fn identity(
        certificate: (&'static str, &Path),
        key: (&'static str, &Path),
    ) -> Result<Self, TlsError> {
        let files = [certificate, key].map(|(setting, path)| (setting, path.display().to_string()));
        let [certificate, key] =
            [certificate, key].map(|(setting, path)| (setting, path.to_owned()));
        Self::new(&files, move || identity((certificate.0, &certificate.1), (key.0, &key.1)))
    }
}

impl ResolvesServerCert for Reloaded<Identity> {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.newest().resolve(hello)
    }
}

impl Reloaded<Trust> {
    /// See [`Trust::load`].
    ///
    /// # Errors
    /// The file cannot be used.
    pub fn trust(setting: &'static str, path: &Path) -> Result<Self, TlsError> {
        let own = PathBuf::from(path);
        Self::new(&[(setting, path.display().to_string())], move || Trust::load(setting, &own))
    }
}

impl ServerCertVerifier for Reloaded<Trust> {
    fn verify_server_cert(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.newest().verify_server_cert(der, intermediates, name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.newest.lock().value.verify_tls12_signature(message, der, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.newest.lock().value.verify_tls13_signature(message, der, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.newest.lock().value.supported_verify_schemes()
    }
}
