//! What the HTTP interfaces of Codis's proxy and dashboard have in common.

use crate::hex::hex;
use crate::pages::json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use sha2::{Digest, Sha256};
use time::OffsetDateTime;
use time::macros::format_description;

/// Codis's HTTP status for errors, which its clients check.
const STATUS_ERROR: u16 = 800;

/// The reply to a call that has succeeded.
pub fn page(content: &impl Serialize) -> Response {
    json(StatusCode::OK, content)
}

/// The cause of a failed call. As a response it has Codis's format.
#[derive(Debug)]
pub struct Failure(pub String);

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(STATUS_ERROR).expect("it has three digits");
        json(status, &serde_json::json!({ "Cause": self.0, "Stack": null }))
    }
}

/// Codis's xauth: a hash that proves knowledge of some values. For a dashboard that is the
/// product's name; for a proxy also the password and the proxy's token.
#[must_use]
pub fn xauth(known: &[impl AsRef<[u8]>]) -> String {
    let mut hash = Sha256::new_with_prefix("Codis-XAuth");
    for part in known {
        hash.update([b"-[", part.as_ref(), b"]"].concat());
    }
    hex(&hash.finalize()[..16])
}

/// Formats a time in UTC as Codis does.
#[must_use]
pub fn time_text(at: impl Into<OffsetDateTime>) -> String {
    let format = format_description!(
        "[year]-[month]-[day] [hour]:[minute]:[second].[subsecond digits:9] +0000 UTC"
    );
    at.into().format(format).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_xauth_is_the_first_half_of_a_hash_over_the_values_in_brackets() {
        // printf 'Codis-XAuth-[codis-demo]' | sha256sum | cut -c1-32
        assert_eq!(xauth(&["codis-demo"]), "95b62887719520f17e312eaa76d28f2b");
        // printf 'Codis-XAuth-[codis-demo]-[secret]-[token]' | sha256sum | cut -c1-32
        assert_eq!(xauth(&["codis-demo", "secret", "token"]), "50debcc96c30473b86fc626959d13cb8");
    }
}
