//! Access control over HTTP: clients need the product's password, and scripts of other sites are
//! refused.
//!
//! Each request carries the password (`Authorization: Basic` with any user name, or `Bearer` as in
//! gRPC), or the cookie of a session that was opened with it ([`open_session`]). Sessions are not
//! stored. The cookie contains the hour in which it was made, as counted by the group, and a seal
//! that only someone with the password can create. So every member accepts it, whatever its clock.

use std::net::{IpAddr, Ipv4Addr};

use axum::extract::{Request, State};
use axum::http::{Extensions, HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use codis_problems::{Problem, problem};

use crate::auth::Guard;
use crate::server::live::MEMBER_HEADER;
use crate::server::serving::Services;
use crate::server::tries::PasswordCheck;
use crate::server::{accept, viewer};

/// How many hours a session is valid.
const SESSION_HOURS: u64 = 12;

/// The header with which `codis-fe` marks the request of a client on another machine.
pub const REMOTE_HEADER: &str = "codis-remote-client";

/// Whether a request has a session of the read-only login.
pub(super) fn is_viewer(services: &Services, headers: &HeaderMap) -> bool {
    services.viewer().is_some_and(|viewer| has_session(viewer, headers, hour(services)))
}

/// Keeps protected mode in force behind `codis-fe`, whose connections come from this machine.
pub(super) async fn protect(
    State(services): State<Services>,
    request: Request,
    next: Next,
) -> Response {
    if services.is_protected() && request.headers().contains_key(REMOTE_HEADER) {
        return Denial(StatusCode::FORBIDDEN, problem!(OnlyFromItsMachine {}).into())
            .into_response();
    }
    next.run(request).await
}

/// Whether a request carries the product's password, or a session that was opened with it. Without
/// a password, every request is allowed.
pub(super) fn is_allowed(services: &Services, request: &Request) -> bool {
    services.guard().is_open() || knows(services, request.headers(), request.extensions())
}

/// Whether these headers carry the password, or a session that was opened with it.
pub(crate) fn knows(services: &Services, headers: &HeaderMap, known: &Extensions) -> bool {
    let guard = services.guard();
    match headers.get(header::AUTHORIZATION).map(|value| password(value.as_bytes())) {
        Some(Some(password)) => {
            services.tries().judge(&guard, &password, from(known)) == PasswordCheck::Right
        }
        Some(None) => false,
        None => has_session(&guard, headers, hour(services)),
    }
}

/// Extracts the password from an `Authorization` header.
fn password(header: &[u8]) -> Option<Vec<u8>> {
    let place = header.iter().position(|byte| *byte == b' ')?;
    let (scheme, value) = (&header[..place], &header[place + 1..]);
    if scheme.eq_ignore_ascii_case(b"bearer") {
        return Some(value.to_vec());
    }
    if !scheme.eq_ignore_ascii_case(b"basic") {
        return None;
    }
    let pair = BASE64_STANDARD.decode(value).ok()?;
    let colon = pair.iter().position(|byte| *byte == b':')?;
    Some(pair[colon + 1..].to_vec())
}

/// The address that a request came from.
pub(super) fn from(known: &Extensions) -> IpAddr {
    accept::peer(known).map_or(Ipv4Addr::UNSPECIFIED.into(), |peer| peer.from)
}

/// The name of the cookie. It depends on the password, because browsers send a host's cookies to
/// all of its ports, and other products may run there.
fn cookie_name(guard: &Guard) -> String {
    format!("codis-{}", &guard.seal("the name of the cookie")[..8])
}

fn session_seal(guard: &Guard, hour: u64) -> String {
    guard.seal(&format!("a session from hour {hour}"))
}

/// The hour as counted by the group.
pub(super) fn hour(services: &Services) -> u64 {
    services.begun().map_or(0, |serving| serving.node.standing().borrow().hours)
}

/// The cookie of a new session.
pub(super) fn open_session(guard: &Guard, hour: u64, encrypted: bool) -> String {
    let value = format!("{hour}.{}", session_seal(guard, hour));
    cookie(guard, &value, SESSION_HOURS * 3600, encrypted)
}

/// A cookie that ends the session.
pub(super) fn close_session(guard: &Guard, encrypted: bool) -> String {
    cookie(guard, "", 0, encrypted)
}

fn cookie(guard: &Guard, value: &str, max_age_s: u64, encrypted: bool) -> String {
    let secure = if encrypted { "; Secure" } else { "" };
    let name = cookie_name(guard);
    format!("{name}={value}; Path=/; Max-Age={max_age_s}; HttpOnly; SameSite=Strict{secure}")
}

fn has_session(guard: &Guard, headers: &HeaderMap, now: u64) -> bool {
    let name = cookie_name(guard);
    let cookies = headers.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
    let mut pairs = cookies.flat_map(|all| all.split(';')).filter_map(|one| one.split_once('='));
    pairs.any(|(key, value)| {
        let Some((hour, seal)) = value.trim().split_once('.') else { return false };
        let is_ours = key.trim() == name;
        // This member may not have counted the latest hour yet.
        let is_valid = |hour: &u64| is_ours && now.saturating_sub(*hour) <= SESSION_HOURS;
        hour.parse().ok().filter(is_valid).is_some_and(|hour| {
            let expected = session_seal(guard, hour);
            subtle::ConstantTimeEq::ct_eq(expected.as_bytes(), seal.as_bytes()).into()
        })
    })
}

/// The reply to a refused request.
struct Denial(StatusCode, Box<Problem>);

impl IntoResponse for Denial {
    fn into_response(self) -> Response {
        let Self(status, problem) = self;
        (status, axum::Json(crate::json::error(&problem))).into_response()
    }
}

/// Accepts requests only from this member's own page, or from programs that are not browsers.
pub(super) async fn from_own_page(
    State(services): State<Services>,
    request: Request,
    next: Next,
) -> Response {
    match check_site(&services.guard(), &request) {
        Ok(()) => next.run(request).await,
        Err(denial) => denial.into_response(),
    }
}

/// Accepts requests that [`is_allowed`] allows, and reads of the read-only login.
pub(super) async fn with_password(
    State(services): State<Services>,
    request: Request,
    next: Next,
) -> Response {
    if !is_allowed(&services, &request) {
        if !is_viewer(&services, request.headers()) {
            return Denial(StatusCode::UNAUTHORIZED, problem!(PasswordMissing {}).into())
                .into_response();
        }
        let method = request.uri().path().strip_prefix("/api/admin/");
        if request.method() != Method::GET && !method.is_some_and(viewer::may_call) {
            return Denial(StatusCode::FORBIDDEN, problem!(ReadOnly {}).into()).into_response();
        }
    }
    // An open page sends nothing while it only shows data. It must not be disconnected like a
    // silent unauthenticated client.
    if let Some(peer) = accept::peer(request.extensions()) {
        peer.mark_authenticated();
    }
    next.run(request).await
}

/// Checks that no script of another site has sent this request. Browsers add the cookies of this
/// host to such requests too.
fn check_site(guard: &Guard, request: &Request) -> Result<(), Denial> {
    let headers = request.headers();
    if headers.contains_key(MEMBER_HEADER) {
        return Ok(());
    }
    let text = |name| headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok());
    let host = request.uri().authority().map(http::uri::Authority::as_str);
    let host = host.or_else(|| text(header::HOST)).unwrap_or_default();
    let is_same = match (headers.get("sec-fetch-site"), headers.get(header::ORIGIN)) {
        (Some(site), _) => site == "same-origin" || site == "none",
        (None, Some(_)) => text(header::ORIGIN)
            .and_then(|origin| origin.split_once("://"))
            .is_some_and(|(_, origin)| origin.eq_ignore_ascii_case(host)),
        (None, None) => true,
    };
    if !is_same {
        return Err(Denial(StatusCode::FORBIDDEN, problem!(OtherSite {}).into()));
    }
    // Forms and images of other sites can send requests without a preflight, but never with this
    // content type.
    let is_json =
        text(header::CONTENT_TYPE).is_some_and(|kind| kind.starts_with("application/json"));
    if request.method() != Method::GET && !is_json {
        return Err(Denial(StatusCode::UNSUPPORTED_MEDIA_TYPE, problem!(BodyNotJson {}).into()));
    }
    // DNS rebinding: anyone can point a domain of theirs at this address, and their page then
    // counts as the same site.
    if guard.is_open() && !is_encrypted(request) && !is_plain_host(host) {
        return Err(Denial(StatusCode::FORBIDDEN, problem!(HostNeedsPassword { host }).into()));
    }
    Ok(())
}

pub(super) fn is_encrypted(request: &Request) -> bool {
    accept::is_encrypted(request.extensions())
}

/// Whether a host is an IP address or localhost, which nobody else can point at this machine.
fn is_plain_host(host: &str) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    };
    let address = name.trim_start_matches('[').trim_end_matches(']');
    name.eq_ignore_ascii_case("localhost") || address.parse::<IpAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;
    use crate::auth::Token;

    fn guard(password: &str) -> Guard {
        Token::new(password).expect("fit for a header").guard()
    }

    fn request(method: Method, headers: &[(&str, &str)]) -> Request {
        let mut request = Request::builder().method(method).uri("/api/live");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.body(Body::empty()).expect("a request")
    }

    #[test]
    fn passwords_come_as_basic_with_any_name_or_as_bearer() {
        // printf 'me:se:cret' | base64
        assert_eq!(password(b"Basic bWU6c2U6Y3JldA=="), Some(b"se:cret".to_vec()));
        assert_eq!(password(b"bearer se cret"), Some(b"se cret".to_vec()));
        for nonsense in [&b"Basic !"[..], b"Digest x", b"Basic", b""] {
            assert_eq!(password(nonsense), None);
        }
    }

    #[test]
    fn a_session_is_valid_at_every_member_until_it_expires() {
        let cookie = open_session(&guard("secret"), 100, false);
        let pair = cookie.split(';').next().expect("a name and a value").to_owned();
        let mut headers = HeaderMap::new();
        headers.insert("cookie", format!("other=1; {pair}").parse().expect("a header"));
        for (hour, is_good) in [(99, true), (100, true), (112, true), (113, false)] {
            assert_eq!(has_session(&guard("secret"), &headers, hour), is_good, "{hour}");
        }
        assert!(!has_session(&guard("another"), &headers, 100));
        let longer = pair.replace("=100", "=900");
        headers.insert("cookie", longer.parse().expect("a header"));
        assert!(!has_session(&guard("secret"), &headers, 100), "its hour is under the seal");
    }

    #[test]
    fn requests_that_another_site_may_have_sent_are_refused() {
        let json = ("content-type", "application/json");
        let host = ("host", "10.0.0.1:18080");
        let judge = |password: &str, method: Method, headers: &[(&str, &str)]| {
            let judged = check_site(&guard(password), &request(method, headers));
            judged.map_err(|Denial(status, _)| status.as_u16())
        };
        let post = |headers: &[(&str, &str)]| judge("secret", Method::POST, headers);
        assert_eq!(post(&[host, json]), Ok(()), "curl");
        assert_eq!(post(&[host, json, ("sec-fetch-site", "same-origin")]), Ok(()));
        assert_eq!(post(&[host, json, ("origin", "http://10.0.0.1:18080")]), Ok(()));
        assert_eq!(post(&[host, json, ("sec-fetch-site", "cross-site")]), Err(403));
        assert_eq!(post(&[host, json, ("sec-fetch-site", "same-site")]), Err(403));
        assert_eq!(post(&[host, json, ("origin", "http://evil.example")]), Err(403));
        assert_eq!(post(&[host, json, ("origin", "null")]), Err(403));
        assert_eq!(post(&[host, ("content-type", "text/plain")]), Err(415));
        let named = [("host", "evil.example:18080")];
        assert_eq!(judge("secret", Method::GET, &named), Ok(()));
        assert_eq!(judge("", Method::GET, &named), Err(403));
        for host in ["127.0.0.1:1", "localhost", "LOCALHOST:80", "[::1]:18080", "[::1]"] {
            assert_eq!(judge("", Method::GET, &[("host", host)]), Ok(()), "{host}");
        }
    }
}
