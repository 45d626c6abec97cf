//! The one way to connect to a server and log in.

use std::io;
use std::time::Duration;

use codis_conventions::text::without_arguments;

use crate::CallError;
use crate::net::{Connection, Net};
use crate::socket::Farewell;
use crate::value::{Request, Value, request};

/// The credentials for a server.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Login {
    /// The user name; `None` for [`Net::user`].
    pub user: Option<String>,
    /// The password; `None` if the server has none.
    pub password: Option<String>,
}

impl Login {
    /// The default user. An empty password is none.
    #[must_use]
    pub fn with_password(password: &str) -> Self {
        Self { user: None, password: (!password.is_empty()).then(|| password.to_owned()) }
    }
}

/// Why there is no connection.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The server has not accepted the connection in time.
    #[error("it does not accept the connection")]
    Timeout,
    /// The connection was refused or lost, or AUTH got no answer.
    #[error(transparent)]
    Lost(io::Error),
    /// The server's error for AUTH. It never has the password.
    #[error("{0}")]
    Refused(String),
}

impl From<ConnectError> for CallError {
    fn from(error: ConnectError) -> Self {
        match error {
            ConnectError::Timeout => Self::Lost(io::Error::new(io::ErrorKind::TimedOut, error)),
            ConnectError::Lost(error) => Self::Lost(error),
            ConnectError::Refused(why) => Self::Refused(why),
        }
    }
}

/// Connects to a server, and logs in. Each of the two may take `timeout`.
pub async fn connect<N: Net>(
    net: &N,
    address: &str,
    login: &Login,
    timeout: Duration,
) -> Result<N::Connection, ConnectError> {
    Ok(connect_and_ask(net, address, (login, Vec::new()), timeout).await?.0)
}

/// The same, and sends `requests` in one round trip with the login. Also returns their replies.
pub async fn connect_and_ask<N: Net>(
    net: &N,
    address: &str,
    (login, requests): (&Login, Vec<Request>),
    timeout: Duration,
) -> Result<(N::Connection, Vec<Value>), ConnectError> {
    let mut connection = net.dial(address, timeout).await.map_err(|error| match error.kind() {
        io::ErrorKind::TimedOut => ConnectError::Timeout,
        _ => ConnectError::Lost(error),
    })?;
    let of_net = Some(net.user()).filter(|user| !user.is_empty());
    // A user with `nopass` takes any password.
    let auth = login.password.as_deref().or(of_net.map(|_| "")).map(|password| {
        let words = ["AUTH"].into_iter().chain(login.user.as_deref().or(of_net)).chain([password]);
        request(&Vec::from_iter(words))
    });
    let (has_auth, all) = (auth.is_some(), Vec::from_iter(auth.into_iter().chain(requests)));
    if all.is_empty() {
        return Ok((connection, Vec::new()));
    }
    let refused = |why: &str| ConnectError::Refused(without_arguments(why).to_owned());
    let replies = connection.ask(all, timeout).await.map_err(|error| match error.downcast() {
        Ok(Farewell(why)) => refused(&why),
        Err(error) => ConnectError::Lost(error),
    });
    let mut replies = replies?.into_iter();
    match has_auth.then(|| replies.next()) {
        Some(Some(Value::Error(why))) => Err(refused(&why)),
        _ => Ok((connection, replies.collect())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Dialer;
    use codis_testbed::{Redis, RedisOptions};

    async fn log_in(server: &Redis, user: Option<&str>, password: &str) -> Option<String> {
        let login = Login { user: user.map(Into::into), ..Login::with_password(password) };
        let timeout = Duration::from_secs(30);
        let connected = connect(&Dialer::default(), &server.address(), &login, timeout).await;
        connected.err().map(|error| error.to_string())
    }

    #[tokio::test]
    async fn a_refused_login_has_the_servers_error_but_never_the_password() {
        let server = Redis::start();
        server.client().run("ACL SETUSER me on >mine");
        server.client().run("CONFIG SET requirepass secret");
        assert_eq!(log_in(&server, None, "secret").await, None);
        assert_eq!(log_in(&server, Some("me"), "mine").await, None);
        assert!(log_in(&server, None, "mine").await.is_some_and(|it| it.starts_with("WRONGPASS")));
        let args = ["--rename-command", "AUTH", "other"].map(String::from).into();
        let renamed = Redis::start_with(RedisOptions { args, ..RedisOptions::default() });
        let error = log_in(&renamed, None, "secret").await;
        assert_eq!(error.as_deref(), Some("ERR unknown command 'AUTH'"));
    }
}
