//! Verifies the certificates of peers.
//!
//! The rules of the web (`webpki`) decide first. They refuse three kinds of certificates that
//! OpenSSL makes by default, and that Redis accepts:
//!
//! - `openssl req -x509` marks its certificate as a CA;
//! - `openssl x509 -req` makes X.509 version 1;
//! - both name the host only in the common name.
//!
//! These are accepted without intermediates: a self-signed certificate that is in the CA file byte
//! for byte, or one that a certificate in that file has signed. Dates, purposes and the proof of
//! the private key are checked as for any other.

use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{
    CertificateDer, ServerName, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use x509_cert::der::asn1::{AnyRef, ObjectIdentifier};
use x509_cert::der::{Decode, Encode};
use x509_cert::ext::pkix::{ExtendedKeyUsage, NameConstraints, SubjectAltName};
use x509_cert::{Certificate, Version};

use super::{TlsError, provider};
use crate::pem;

/// The purposes of keys, from RFC 5280, section 4.2.1.12.
const SERVER_AUTH: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.1");
const CLIENT_AUTH: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.2");

/// The certificates of a CA file, as a verifier of servers and of clients.
#[derive(Debug, Clone)]
pub struct Trust {
    certificates: Arc<[CertificateDer<'static>]>,
    roots: Arc<RootCertStore>,
    clients: Arc<dyn ClientCertVerifier>,
    algorithms: WebPkiSupportedAlgorithms,
    any_name: bool,
}

impl Trust {
    /// Reads the file that the setting `key` refers to.
    ///
    /// # Errors
    /// The file cannot be used.
    pub fn load(key: &'static str, path: &Path) -> Result<Self, TlsError> {
        let unfit = |error: String| TlsError::Authority { key, error };
        let certificates = pem::certificates(key, path)?;
        let mut roots = RootCertStore::empty();
        for (place, certificate) in certificates.iter().enumerate() {
            let damaged = |_| unfit(format!("certificate {} in it is damaged", place + 1));
            roots.add(certificate.clone()).map_err(damaged)?;
        }
        let roots = Arc::new(roots);
        let clients = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider())
            .build()
            .map_err(|error| unfit(error.to_string()))?;
        let algorithms = provider().signature_verification_algorithms;
        Ok(Self { certificates: certificates.into(), roots, clients, algorithms, any_name: false })
    }

    /// Whether a server's certificate must be valid for its name. By default it must.
    #[must_use]
    pub fn check_name(self, check_name: bool) -> Self {
        Self { any_name: !check_name, ..self }
    }

    /// Whether this is a self-signed certificate of the CA file.
    fn pins(&self, der: &CertificateDer<'_>, certificate: &Certificate) -> bool {
        let fields = certificate.tbs_certificate();
        fields.issuer() == fields.subject() && self.certificates.iter().any(|one| one == der)
    }

    /// Whether a certificate of the CA file has signed this one. Name constraints are not evaluated
    /// here, so neither may have any.
    fn has_issued(&self, certificate: &Certificate) -> bool {
        let fields = certificate.tbs_certificate();
        let (Ok(signed), Ok(named), Some(signature)) =
            (fields.to_der(), fields.signature().to_der(), certificate.signature().as_bytes())
        else {
            return false;
        };
        let Ok(named) = AnyRef::from_der(&named) else { return false };
        let is_free = |one: &Certificate| {
            matches!(one.tbs_certificate().get_extension::<NameConstraints>(), Ok(None))
        };
        let has_signed = |issuer: Certificate| {
            let all = self.algorithms.all.iter().copied();
            let algorithms = all.filter(|one| one.signature_alg_id().as_ref() == named.value());
            issuer.tbs_certificate().subject() == fields.issuer()
                && is_free(&issuer)
                && is_signed_by(&issuer, algorithms, &signed, signature)
        };
        let mut issuers =
            self.certificates.iter().filter_map(|one| Certificate::from_der(one).ok());
        is_free(certificate) && issuers.any(has_signed)
    }

    /// Verifies a certificate that the rules of the web have `refused`, except for its name.
    fn verify_directly(
        &self,
        der: &CertificateDer<'_>,
        purpose: ObjectIdentifier,
        now: UnixTime,
        refused: Error,
    ) -> Result<(), Error> {
        let Ok(certificate) = Certificate::from_der(der) else { return Err(refused) };
        let fields = certificate.tbs_certificate();
        // The parser of the web refuses unknown critical extensions.
        if version_1(der).is_none() {
            ParsedCertificate::try_from(der)?;
        }
        if !self.pins(der, &certificate) && !self.has_issued(&certificate) {
            let is_self_signed = fields.issuer() == fields.subject();
            return Err(if is_self_signed {
                CertificateError::UnknownIssuer.into()
            } else {
                refused
            });
        }
        if now.as_secs() < fields.validity().not_before.to_unix_duration().as_secs() {
            return Err(CertificateError::NotValidYet.into());
        }
        if now.as_secs() > fields.validity().not_after.to_unix_duration().as_secs() {
            return Err(CertificateError::Expired.into());
        }
        match fields.get_extension::<ExtendedKeyUsage>() {
            Ok(None) => Ok(()),
            Ok(Some((_, usage))) if usage.0.contains(&purpose) => Ok(()),
            _ => Err(CertificateError::InvalidPurpose.into()),
        }
    }

    /// Whether a verified certificate without a subjectAltName is that of `name`. A pinned one
    /// needs no name: it is the very certificate that the operator has named.
    fn is_named_otherwise(&self, der: &CertificateDer<'_>, name: &ServerName<'_>) -> bool {
        let Ok(certificate) = Certificate::from_der(der) else { return false };
        let fields = certificate.tbs_certificate();
        let common = fields.subject().common_name().ok().flatten();
        let is_its =
            common.is_some_and(|common| common.value().eq_ignore_ascii_case(&name.to_str()));
        matches!(fields.get_extension::<SubjectAltName>(), Ok(None))
            && (self.pins(der, &certificate) || (is_its && self.has_issued(&certificate)))
    }
}

/// The certificate, if it has X.509 version 1, which has no extensions.
pub(super) fn version_1(der: &CertificateDer<'_>) -> Option<Certificate> {
    let certificate = Certificate::from_der(der).ok()?;
    let fields = certificate.tbs_certificate();
    (fields.version() == Version::V1 && fields.extensions().is_none()).then_some(certificate)
}

pub(super) fn public_key(certificate: &Certificate) -> Option<SubjectPublicKeyInfoDer<'static>> {
    certificate.tbs_certificate().subject_public_key_info().to_der().ok().map(Into::into)
}

/// Whether the key of `signer` has signed `message` with one of these algorithms.
fn is_signed_by(
    signer: &Certificate,
    mut algorithms: impl Iterator<Item = &'static dyn SignatureVerificationAlgorithm>,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let Some(key) = public_key(signer) else { return false };
    let Ok(key) = webpki::RawPublicKeyEntity::try_from(&key) else { return false };
    algorithms.any(|algorithm| key.verify_signature(algorithm, message, signature).is_ok())
}

/// The checks of the handshake's signature, which both traits have.
macro_rules! signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            der: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let Some(certificate) = version_1(der) else {
                return crypto::verify_tls12_signature(message, der, signed, &self.algorithms);
            };
            let schemes = self.algorithms.mapping.iter().filter(|(one, _)| *one == signed.scheme);
            let algorithms = schemes.flat_map(|(_, algorithms)| algorithms.iter().copied());
            match is_signed_by(&certificate, algorithms, message, signed.signature()) {
                true => Ok(HandshakeSignatureValid::assertion()),
                false => Err(CertificateError::BadSignature.into()),
            }
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            der: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            match version_1(der).as_ref().and_then(public_key) {
                Some(key) => crypto::verify_tls13_signature_with_raw_key(
                    message,
                    &key,
                    signed,
                    &self.algorithms,
                ),
                None => crypto::verify_tls13_signature(message, der, signed, &self.algorithms),
            }
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.algorithms.supported_schemes()
        }
    };
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(der);
        let by_web = parsed.as_ref().map_err(Error::clone).and_then(|parsed| {
            let all = self.algorithms.all;
            verify_server_cert_signed_by_trust_anchor(parsed, &self.roots, intermediates, now, all)
        });
        by_web.or_else(|refused| self.verify_directly(der, SERVER_AUTH, now, refused))?;
        if self.any_name
            || parsed.is_ok_and(|parsed| verify_server_name(&parsed, name).is_ok())
            || self.is_named_otherwise(der, name)
        {
            return Ok(ServerCertVerified::assertion());
        }
        let (expected, presented) = (name.to_owned(), Vec::new());
        Err(CertificateError::NotValidForNameContext { expected, presented }.into())
    }

    signatures!();
}

impl ClientCertVerifier for Trust {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.clients.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.clients.verify_client_cert(der, intermediates, now).or_else(|refused| {
            self.verify_directly(der, CLIENT_AUTH, now, refused)?;
            Ok(ClientCertVerified::assertion())
        })
    }

    signatures!();
}
