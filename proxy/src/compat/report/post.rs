//! Posts reports to a URL.

use axum::http::{Request, header};

/// The destination of a report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Endpoint {
    /// `host:port` to connect to.
    authority: String,
    /// The path with its query, without a slash at the end.
    path: String,
}

impl Endpoint {
    /// Parses `http://host[:port][/path]`.
    ///
    /// # Errors
    /// A sentence that quotes the URL, unless it may have a password.
    pub(super) fn parse(url: &str) -> Result<Self, String> {
        let has_secret = url.contains(['@', '?']);
        let shown = codis_service::address::hidden(url).filter(|_| has_secret);
        let shown = shown.as_deref().unwrap_or(url);
        let rest = match url.split_once("://") {
            Some(("http", rest)) => rest,
            Some((scheme, _)) if scheme.bytes().all(|byte| byte.is_ascii_alphabetic()) => {
                return Err(format!("\"{shown}\": {scheme} is not supported; use http"));
            }
            // Codis's Go programs also accepted addresses without a scheme.
            _ => url,
        };
        let (authority, path) = match rest.find('/') {
            Some(slash) => rest.split_at(slash),
            None => (rest, ""),
        };
        let is_plain = |c: char| c.is_ascii_graphic() && c != '@';
        if authority.is_empty() || !rest.chars().all(is_plain) {
            return Err(format!("\"{shown}\" is not a URL such as http://localhost:8086"));
        }
        let has_port =
            authority.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        let port = if has_port { "" } else { ":80" };
        Ok(Self {
            authority: format!("{authority}{port}"),
            path: path.trim_end_matches('/').to_owned(),
        })
    }

    /// Posts `body` to the endpoint's path, followed by `below`.
    ///
    /// # Errors
    /// A sentence that names the endpoint: it cannot be reached, or its status is not 2xx.
    pub(super) async fn post(
        &self,
        below: &str,
        content_type: &str,
        authorization: Option<&str>,
        body: &[u8],
    ) -> Result<(), String> {
        let authority = &self.authority;
        let path = format!("{}{below}", self.path);
        let path = if path.is_empty() { "/" } else { &path };
        let mut request = Request::post(path)
            .header(header::USER_AGENT, "codis-proxy")
            .header(header::CONTENT_TYPE, content_type)
            .header(header::CONNECTION, "close");
        if let Some(value) = authorization {
            request = request.header(header::AUTHORIZATION, value);
        }
        match codis_service::http::send(authority, request, body.to_vec()).await {
            Ok(answer) if answer.status().is_success() => Ok(()),
            Ok(answer) => Err(format!("{authority}{path} answered \"{}\"", answer.status())),
            Err(error) => Err(format!("{authority}: {error}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{listener, take_post};
    use super::*;

    fn endpoint(authority: &str, path: &str) -> Endpoint {
        Endpoint { authority: authority.into(), path: path.into() }
    }

    #[test]
    fn urls_are_read_with_and_without_port_and_path() {
        for (url, expected) in [
            ("http://localhost:8086", endpoint("localhost:8086", "")),
            ("http://localhost:8086/", endpoint("localhost:8086", "")),
            ("http://metrics/in?x=1", endpoint("metrics:80", "/in?x=1")),
            ("http://[::1]:8086/a/", endpoint("[::1]:8086", "/a")),
            ("http://[::1]", endpoint("[::1]:80", "")),
            ("localhost:28000", endpoint("localhost:28000", "")),
        ] {
            assert_eq!(Endpoint::parse(url), Ok(expected), "{url}");
        }
    }

    #[test]
    fn a_url_that_cannot_be_used_is_refused() {
        for url in
            ["https://localhost", "http://", "http:///path", "http://a b", "http://u:p@host", ""]
        {
            assert!(Endpoint::parse(url).is_err(), "{url}");
        }
    }

    #[tokio::test]
    async fn only_a_status_of_success_counts() {
        let (listener, address) = listener().await;
        let endpoint = endpoint(&address.to_string(), "/in");
        let post = || endpoint.post("", "text/plain", None, b"x");
        let refusal = format!("{address}/in answered \"401 Unauthorized\"");
        for (status, expected) in
            [("204 No Content", Ok(())), ("200 OK", Ok(())), ("401 Unauthorized", Err(refusal))]
        {
            assert_eq!(tokio::join!(post(), take_post(&listener, status)).0, expected);
        }
        let hang_up = async { drop(listener.accept().await) };
        assert!(tokio::join!(post(), hang_up).0.is_err(), "no answer is no success");
    }

    #[test]
    fn a_refused_url_is_shown_without_its_password() {
        for url in ["http://me:secret@h:8086", "https://h/write?p=secret", "me:secret@h"] {
            assert!(!Endpoint::parse(url).expect_err(url).contains("secret"), "{url}");
        }
    }
}
