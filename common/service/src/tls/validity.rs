//! When the certificates of a program expire.

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use x509_cert::Certificate;
use x509_cert::der::{DateTime, Decode};

use crate::exposition::{Kind, Page};
use crate::pem;

/// How long before its end a certificate is reported, in seconds.
pub const NOTICE_S: u64 = 14 * 24 * 3600;

/// When the certificate of a setting is valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    /// The setting that refers to its file.
    pub setting: &'static str,
    /// Its start, in seconds since 1970.
    pub from_unix_s: u64,
    /// Its end.
    pub until_unix_s: u64,
}

/// A time in seconds since 1970, as RFC 3339 writes it.
#[must_use]
pub fn shown_time(unix_s: u64) -> String {
    let time = DateTime::from_unix_duration(Duration::from_secs(unix_s));
    time.map_or_else(|_| unix_s.to_string(), |time| time.to_string())
}

impl Validity {
    /// Reads these files, except keys, and logs the certificates that expire soon. A chain ends
    /// with its first certificate to expire. A file of CAs ends with its last one, because it may
    /// keep former CAs.
    #[must_use]
    pub fn of(files: &[(&'static str, impl AsRef<str>)]) -> Vec<Self> {
        let now_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let mut found = Vec::new();
        for (setting, file) in files.iter().map(|(setting, file)| (*setting, file.as_ref())) {
            // A pipe can be read only once.
            if setting.ends_with("key") || !Path::new(file).is_file() {
                continue;
            }
            let all = pem::certificates(setting, Path::new(file)).unwrap_or_default();
            let times = all.iter().flat_map(|der| Certificate::from_der(der)).map(|certificate| {
                let validity = certificate.tbs_certificate().validity();
                [validity.not_after, validity.not_before].map(|it| it.to_unix_duration().as_secs())
            });
            let chosen = if setting.ends_with("ca") { times.max() } else { times.min() };
            let Some([until_unix_s, from_unix_s]) = chosen else { continue };
            if until_unix_s < now_s + NOTICE_S {
                let verb = if until_unix_s < now_s { "expired" } else { "expires" };
                tracing::warn!("{setting} {file} {verb} on {}: renew it", shown_time(until_unix_s));
            }
            found.push(Self { setting, from_unix_s, until_unix_s });
        }
        found
    }

    /// Writes the metric of both programs.
    pub fn write(all: &[Self], page: &mut Page) {
        let samples =
            all.iter().map(|it| (vec![("setting", it.setting.to_owned())], it.until_unix_s));
        let help = "When the certificate in use for a setting expires, as a unix timestamp.";
        page.family(Kind::Gauge, "codis_certificate_expiry_timestamp_seconds", help, samples);
    }
}
