//! Addresses as operators write them: `host:port`, `[ipv6]:port`, the path of a unix socket, or a
//! URL. Addresses are only parsed here; host names are not resolved. No error repeats a password.

use std::net::{IpAddr, Ipv6Addr};

use percent_encoding::percent_decode_str;

use crate::config::Secret;

/// The port of a Redis server that names none.
const REDIS_PORT: u16 = 6379;

/// A Redis server as `redis://[USER:PASSWORD@]HOST[:PORT][/DB]`, `rediss://` for TLS, or the same
/// without a scheme.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Url {
    /// `host:port`, with brackets around an IPv6 host.
    pub address: String,
    /// The user, if it names one.
    pub user: Option<String>,
    /// The password, if it has one.
    pub password: Option<Secret>,
    /// The database, if it names one.
    pub database: Option<u64>,
    /// Whether the server uses TLS.
    pub is_encrypted: bool,
}

/// Why a text is not an address or a URL. It never has a password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// The text as far as it may be shown, and what is wrong with it.
    #[error("\"{0}\" is not an address: {1}")]
    Address(String, String),
    /// The host, and the setting that can give TLS another name for it.
    #[error("no certificate can be issued for {0}: set {1}")]
    NoCertificate(String, &'static str),
    /// The URL has this scheme.
    #[error("'{0}://' is not supported: use redis://HOST:PORT, or rediss:// for TLS")]
    Scheme(String),
    /// The rest of a URL cannot be parsed.
    #[error("use redis://[USER:PASSWORD@]HOST:PORT[/DB], with special characters as %XX")]
    Url,
}

/// For the edge, where errors become sentences.
impl From<AddressError> for String {
    fn from(error: AddressError) -> Self {
        error.to_string()
    }
}

impl Url {
    /// Parses a URL.
    pub fn parse(text: &str) -> Result<Self, AddressError> {
        let (scheme, rest) = scheme(text.trim());
        let is_encrypted = match scheme.as_deref() {
            None | Some("redis" | "valkey" | "tcp") => false,
            Some("rediss" | "valkeys") => true,
            Some(scheme) => return Err(AddressError::Scheme(scheme.to_owned())),
        };
        Self::after_scheme(rest, is_encrypted).ok_or(AddressError::Url)
    }

    fn after_scheme(text: &str, is_encrypted: bool) -> Option<Self> {
        let (place, database) = text.split_once('/').unwrap_or((text, ""));
        let database = match database {
            "" => None,
            number => Some(number.parse().ok()?),
        };
        let (login, place) = place.rsplit_once('@').unwrap_or(("", place));
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let decoded = |text: &str| {
            let text = percent_decode_str(text).decode_utf8().ok()?;
            Some((!text.is_empty()).then(|| text.into_owned()))
        };
        let address = match place.rsplit_once(':') {
            Some((_, port)) if !port.ends_with(']') => place.to_owned(),
            _ => format!("{place}:{REDIS_PORT}"),
        };
        check_tcp(&address).ok()?;
        let (user, password) = (decoded(user)?, decoded(password)?.map(Secret::new));
        Some(Self { address, user, password, database, is_encrypted })
    }
}

/// Splits a URL into its scheme, in lower case, and the rest.
fn scheme(text: &str) -> (Option<String>, &str) {
    match text.split_once("://") {
        Some((scheme, rest)) if scheme.bytes().all(|byte| byte.is_ascii_alphabetic()) => {
            (Some(scheme.to_ascii_lowercase()), rest)
        }
        _ => (None, text),
    }
}

/// What to show instead of a text that may have a password; `None` if it is harmless. Nobody knows
/// where the password is in a URL that does not parse, so only the scheme is shown.
#[must_use]
pub fn hidden(text: &str) -> Option<String> {
    match scheme(text.trim()) {
        (Some(scheme), _) => Some(format!("{scheme}://...")),
        (None, rest) => (rest.contains('@') || rest.contains(":/")).then(|| "...".to_owned()),
    }
}

/// The plain spelling of an address, for settings and flags that take nothing but an address:
/// `redis://h:1/` becomes `h:1`. Other texts are only trimmed, and checked by those who use them.
///
/// # Errors
/// It is a URL that says more than an address. That is not dropped silently.
pub fn plain(text: &str) -> Result<String, AddressError> {
    let text = text.trim();
    let wrong = |why: &str| AddressError::Address(hidden(text).unwrap_or_default(), why.to_owned());
    let has_login = text.rsplit_once('@').is_some_and(|(login, _)| login.contains(':'));
    let url = match scheme(text) {
        _ if text.starts_with('/') => return Ok(text.to_owned()),
        _ if has_login => return Err(wrong("give host:port; a password has its own setting")),
        (None, _) => return Ok(text.to_owned()),
        (Some(scheme), rest) => match scheme.as_str() {
            "unix" if rest.starts_with('/') && !rest.contains('?') => return Ok(rest.to_owned()),
            "https" | "rediss" | "valkeys" => {
                return Err(wrong("give host:port; TLS has its own setting"));
            }
            "http" => {
                let address = rest.trim_end_matches('/');
                check_tcp(address).map_err(|_| wrong("give host:port"))?;
                return Ok(address.to_owned());
            }
            _ => Url::parse(text).map_err(|_| wrong("give host:port"))?,
        },
    };
    match url.database {
        None | Some(0) => Ok(url.address),
        Some(_) => Err(wrong("give host:port, without a database")),
    }
}

/// The [`plain`] addresses of a list with commas, such as `a:1, b:2`.
pub fn list(text: &str) -> Result<Vec<String>, AddressError> {
    // The path of a socket may have commas.
    let is_separator = |c: char| c == ',' && !text.starts_with('/');
    text.split(is_separator).filter(|one| !one.trim().is_empty()).map(plain).collect()
}

/// `host:port`, with brackets around an IPv6 host.
#[must_use]
pub fn join(host: &str, port: impl std::fmt::Display) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Splits `text` into host and port.
///
/// The host may be empty (`:19000`, which Go programs read as "every address"), a name, an IPv4
/// address, or an IPv6 address in brackets. The brackets are removed.
pub fn host_port(text: &str) -> Result<(&str, u16), AddressError> {
    if let Some(shown) = hidden(text) {
        return Err(AddressError::Address(shown, "give host:port".to_owned()));
    }
    let wrong = |why: &str| AddressError::Address(text.to_owned(), why.to_owned());
    let Some((host, digits)) = text.rsplit_once(':') else {
        return Err(wrong("give host:port, such as 127.0.0.1:6379"));
    };
    // Converted back and compared, so that "+80" and "080" are not accepted.
    let port = digits.parse::<u16>().ok().filter(|port| port.to_string() == digits);
    let Some(port) = port else {
        return Err(wrong(&format!("\"{digits}\" is not a port between 0 and 65535")));
    };
    if let Some(inner) = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        // The system checks the zone (fe80::1%eth0).
        let address = inner.split('%').next().unwrap_or(inner);
        return match address.parse::<Ipv6Addr>() {
            Ok(_) => Ok((inner, port)),
            Err(_) => Err(wrong(&format!("\"{inner}\" is not an IPv6 address"))),
        };
    }
    if host.contains(':') {
        return Err(wrong("an IPv6 address needs brackets, such as [::1]:6379"));
    }
    if !host.chars().all(|c| c.is_alphanumeric() || matches!(c, '.' | '-' | '_')) {
        return Err(wrong("its host has a character that no host name has"));
    }
    // Only digits and dots: this must be an IPv4 address, because no host name looks like that.
    let numeric =
        !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    if numeric && host.parse::<IpAddr>().is_err() {
        return Err(wrong(&format!("\"{host}\" is not an IPv4 address")));
    }
    Ok((host, port))
}

/// Checks the address of a server: like [`check_tcp`], or an absolute path.
pub fn check_server(text: &str) -> Result<(), AddressError> {
    if text.starts_with('/') { Ok(()) } else { check_tcp(text) }
}

/// Checks the address of a TCP server: like [`host_port`], but with a host and a port to connect
/// to.
pub fn check_tcp(text: &str) -> Result<(), AddressError> {
    match host_port(text)? {
        ("", _) => Err(AddressError::Address(text.into(), "it has no host".into())),
        (_, 0) => Err(AddressError::Address(text.into(), "no server listens on port 0".into())),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn hosts_and_ports_are_split_at_the_last_colon() {
        for (text, host, port) in [
            ("127.0.0.1:6379", "127.0.0.1", 6379),
            ("redis-1.example.com:1", "redis-1.example.com", 1),
            ("my_host:65535", "my_host", 65535),
            ("[::1]:80", "::1", 80),
            ("[fe80::1%eth0]:80", "fe80::1%eth0", 80),
            (":19000", "", 19000),
            ("localhost:0", "localhost", 0),
        ] {
            assert_eq!(host_port(text), Ok((host, port)), "{text}");
        }
    }

    #[test]
    fn an_invalid_address_is_refused_with_the_reason() {
        for (text, reason) in [
            ("6379", "give host:port, such as 127.0.0.1:6379"),
            ("", "give host:port, such as 127.0.0.1:6379"),
            ("a:b", "\"b\" is not a port between 0 and 65535"),
            ("a:", "\"\" is not a port between 0 and 65535"),
            ("a:65536", "\"65536\" is not a port between 0 and 65535"),
            ("a:+80", "\"+80\" is not a port between 0 and 65535"),
            ("a:080", "\"080\" is not a port between 0 and 65535"),
            ("::1:80", "an IPv6 address needs brackets, such as [::1]:6379"),
            ("[::g]:80", "\"::g\" is not an IPv6 address"),
            ("a b:80", "its host has a character that no host name has"),
            ("http//x:80", "its host has a character that no host name has"),
            ("256.1.1.1:80", "\"256.1.1.1\" is not an IPv4 address"),
        ] {
            let message = format!("\"{text}\" is not an address: {reason}");
            assert_eq!(host_port(text).map_err(String::from), Err(message));
        }
    }

    #[test]
    fn a_server_has_a_host_and_a_port_or_is_an_absolute_path() {
        assert_eq!(check_server("/run/redis.sock"), Ok(()));
        assert_eq!(check_server("redis:6379"), Ok(()));
        assert!(check_server("run/redis.sock").is_err());
        assert!(check_tcp("/run/redis.sock").is_err());
        assert_eq!(
            check_server(":1").map_err(String::from),
            Err("\":1\" is not an address: it has no host".into())
        );
        assert_eq!(
            check_server("a:0").map_err(String::from),
            Err("\"a:0\" is not an address: no server listens on port 0".into())
        );
    }

    #[test]
    fn a_list_may_have_spaces_and_urls() {
        let all = list(" a:1, redis://b:2/0,REDIS://c ,http://[::1]:4/, unix:///run/r.sock,1@d:5,");
        assert_eq!(all.expect("good"), ["a:1", "b:2", "c:6379", "[::1]:4", "/run/r.sock", "1@d:5"]);
        assert_eq!(list("/run/a,b.sock").expect("a path"), ["/run/a,b.sock"]);
        assert_eq!(list(""), Ok(Vec::new()));
    }

    #[test]
    fn what_a_url_says_besides_its_address_is_neither_dropped_nor_shown() {
        for (text, reason) in [
            ("redis://:secret@h:1", "a password has its own setting"),
            ("me:secret@h:1", "a password has its own setting"),
            ("redis://secret@h:1", "a password has its own setting"),
            ("redis://:secret", "give host:port"),
            ("redis://h:1?password=secret", "give host:port"),
            ("rediss://h:1", "TLS has its own setting"),
            ("redis://h:1/3", "without a database"),
        ] {
            let error = plain(text).expect_err(text).to_string();
            assert!(error.ends_with(reason) && !error.contains("secret"), "{error}");
            assert!(!host_port(text).expect_err(text).to_string().contains("secret"), "{text}");
        }
    }

    proptest! {
        #[test]
        fn no_text_makes_the_reader_panic(text in "[\\[\\]:a-f0-9.%]{0,20}|.*") {
            let _ = host_port(&text);
            let _ = check_server(&text);
            let _ = list(&format!("redis://{text}"));
        }
    }
}
