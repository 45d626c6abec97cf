//! Who may make changes through Codis's HTTP interface.
//!
//! Codis's own check, the xauth, is derived from the product's name, which is public. It prevents
//! changes to the wrong product, but it does not authenticate anyone. So if there is a password,
//! changes require it by HTTP Basic. Browsers prompt for that, even through codis-fe. Browsers also
//! send requests on behalf of any open page, so requests from pages of other sites are refused.

use std::net::IpAddr;

use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::uri::Authority;
use axum::http::{StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use codis_service::compat::Failure;

use crate::config::HttpCompat;
use crate::server::http::access;
use crate::server::serving::Services;

/// Why a request may not make changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Denied {
    /// The password is missing or wrong.
    Password,
    /// The request came from a page of another site, with the reason for this assumption.
    OtherSite(String),
}

impl IntoResponse for Denied {
    fn into_response(self) -> Response {
        match self {
            Self::Password => {
                let ask = "Basic realm=\"codis: any name, product_auth as the password\", \
                           charset=\"UTF-8\"";
                let text = "changes require the product's password: send product_auth by HTTP \
                            Basic, with any user name. Codis's own codis-admin cannot do that: use \
                            the one of this release, or see http_compat\n";
                (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, ask)], text).into_response()
            }
            Self::OtherSite(why) => (StatusCode::FORBIDDEN, why + "\n").into_response(),
        }
    }
}

/// Whether a request may make changes: it does not come from a page of another site, and it carries
/// the product's password if one is required. A session of the web page counts as well.
pub(super) fn is_allowed(services: &Services, request: &Parts) -> Result<(), Denied> {
    let guard = services.guard();
    let is_open = guard.is_open() || services.http_compat() == HttpCompat::Open;
    refuse_other_sites(services, request, is_open)?;
    let knows = || access::knows(services, &request.headers, &request.extensions);
    if is_open || knows() { Ok(()) } else { Err(Denied::Password) }
}

/// Middleware for Codis's routes: replies with an error if they are disabled.
pub(super) async fn unless_off(
    State(services): State<Services>,
    request: Request,
    next: Next,
) -> Response {
    if services.http_compat() == HttpCompat::Off {
        let why = "Codis's HTTP interface is disabled here (http_compat = \"off\"): use codis-admin \
                   of this release";
        return Failure(why.into()).into_response();
    }
    next.run(request).await
}

/// Refuses requests that a browser sends on behalf of another site. Other programs do not send the
/// headers checked here. `is_open` means that no password is required.
fn refuse_other_sites(services: &Services, request: &Parts, is_open: bool) -> Result<(), Denied> {
    let text = |name: &str| request.headers.get(name).and_then(|value| value.to_str().ok());
    let (fetch_site, origin) = (text("sec-fetch-site"), text("origin"));
    if fetch_site.is_none() && origin.is_none() {
        return Ok(());
    }
    let host = text("host").or_else(|| request.uri.authority().map(Authority::as_str));
    let host = host.unwrap_or_default();
    let is_own = match (fetch_site, origin.and_then(|origin| origin.split_once("://"))) {
        // Browsers send this header on encrypted connections and to localhost only.
        (Some(site), _) => matches!(site, "same-origin" | "none"),
        (None, Some((_, origin))) => {
            let forwarded = text("x-forwarded-host");
            [Some(host), forwarded]
                .into_iter()
                .flatten()
                .any(|host| host.eq_ignore_ascii_case(origin))
        }
        (None, None) => false,
    };
    if !is_own {
        return Err(Denied::OtherSite(format!(
            "this request came from a page of another site ({}), not of {host}: nothing was \
             changed. If there is a proxy in between, it must preserve the Host header",
            origin.unwrap_or("unknown")
        )));
    }
    // DNS rebinding: if someone else points a domain at this machine, any of their pages counts as
    // the same site. The browser does not send them the password, so this matters only if none is
    // required.
    if is_open && is_strange(services, host) {
        return Err(Denied::OtherSite(format!(
            "{host} is not a known name of this member: nothing was changed. Use its IP address, \
             or set product_auth"
        )));
    }
    Ok(())
}

/// Whether a browser has reached this very port by a host name that someone else may control.
fn is_strange(services: &Services, host: &str) -> bool {
    let Ok(serving) = services.begun() else { return false };
    let Some((name, port)) = host.rsplit_once(':') else { return false };
    let own = &serving.about.admin_addr;
    // A different port belongs to a program in between, such as codis-fe.
    if own.rsplit_once(':').is_none_or(|(_, own)| own != port) {
        return false;
    }
    let name = name.to_ascii_lowercase();
    let is_address = name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    // Nobody can register a name without a dot.
    let is_local = !name.contains('.') || name.ends_with(".localhost");
    let machine = rustix::system::uname();
    let is_machine = machine.nodename().to_bytes().eq_ignore_ascii_case(name.as_bytes());
    let members = serving.node.members().borrow().addresses.clone();
    let is_member = members.values().chain([own]).any(|known| {
        known.rsplit_once(':').is_some_and(|(known, _)| known.eq_ignore_ascii_case(&name))
    });
    !(is_address || is_local || is_machine || is_member)
}
