//! The address of a server, and the credentials for it.

use crate::product::Product;
use crate::twemproxy::Share;
use codis_client::Login;
use codis_service::address::{AddressError, Url};
use codis_service::tls::Dialing;

/// A server in the notation for operators: `redis://[USER:PASSWORD@]HOST:PORT[/DB]`, `rediss://`
/// for one that uses TLS, or `HOST:PORT`.
#[derive(Clone)]
pub struct Server {
    /// `host:port`, with brackets around an IPv6 host.
    pub address: String,
    /// User and password.
    pub login: Login,
    /// The only database to use; `None` for all of them.
    pub database: Option<u64>,
    /// Whether it uses TLS.
    pub is_encrypted: bool,
    /// The certificates for TLS.
    pub dialing: Option<Dialing>,
    /// The only keys to use, if it is a server of a pool.
    pub share: Option<Share>,
    /// Whether it is a target that has only some slots of a Redis Cluster.
    pub is_node: bool,
    /// If it is a source in a product: a text that changes with the owners of the product's keys.
    pub layout: Option<String>,
    /// If it is a proxy of the target: the product that each new connection must reach.
    pub product: Option<Product>,
}

impl std::fmt::Debug for Server {
    /// Omits the password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Server({})", self.address)
    }
}

impl Server {
    /// A server without a password.
    #[must_use]
    pub fn at(address: impl Into<String>) -> Self {
        Self {
            address: address.into(),
            login: Login::default(),
            database: None,
            is_encrypted: false,
            dialing: None,
            share: None,
            is_node: false,
            layout: None,
            product: None,
        }
    }

    /// Whether clients find this key here.
    #[must_use]
    pub fn owns(&self, key: &[u8]) -> bool {
        self.share.as_ref().is_none_or(|share| share.has(key))
    }

    /// Its address, with its only database if it has one: `host:port/3`.
    #[must_use]
    pub fn name(&self) -> String {
        match self.database {
            Some(database) => format!("{}/{database}", self.address),
            None => self.address.clone(),
        }
    }

    /// Parses the notation for operators.
    pub fn parse(text: &str) -> Result<Self, AddressError> {
        let Url { address, user, password, database, is_encrypted } = Url::parse(text)?;
        let login = Login { user, password: password.map(|secret| secret.expose().to_owned()) };
        Ok(Self { login, database, is_encrypted, ..Self::at(address) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_named_with_or_without_a_login_and_a_database() {
        let parse = |text| Server::parse(text).expect("good");
        for (text, address) in [
            ("redis://10.0.0.1:7000", "10.0.0.1:7000"),
            ("10.0.0.1:7000", "10.0.0.1:7000"),
            ("redis://h", "h:6379"),
        ] {
            let server = parse(text);
            assert_eq!((server.address.as_str(), server.login), (address, Login::default()));
            assert!(!server.is_encrypted, "{text}");
        }
        assert!(parse("rediss://h:1").is_encrypted);
        assert_eq!(parse("redis://[::1]:7000/0").address, "[::1]:7000");
        let full = parse("redis://me:p%40ss@h:1/3");
        assert_eq!(full.login, Login { user: Some("me".into()), password: Some("p@ss".into()) });
        assert_eq!((full.database, parse("redis://h:1/").database), (Some(3), None));
        assert_eq!(
            parse("redis://:secret@h:1").login,
            Login { user: None, password: Some("secret".into()) }
        );
        assert!(!format!("{full:?}").contains("p@ss"));
    }

    #[test]
    fn an_invalid_server_is_refused_without_showing_its_password() {
        for text in [
            "rediss://:secret@h:x",
            "http://:secret@h",
            "redis://:secret@h:x",
            "redis://:secret@h:1/x",
            "redis://:secret@h:1/0?db=1",
            "redis://:secret@::1",
            "redis://:secret@",
            "redis://:%ff@h",
        ] {
            let error = Server::parse(text).expect_err(text).to_string();
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
