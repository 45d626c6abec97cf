//! Reads the owner of a certificate.

use x509_cert::Certificate;
use x509_cert::der::Decode;

/// The common name of a certificate's subject, if it has one.
pub(super) fn common_name(certificate: &[u8]) -> Option<String> {
    let certificate = Certificate::from_der(certificate).ok()?;
    let name = certificate.tbs_certificate().subject().common_name().ok()??;
    Some(name.value().into_owned())
}
