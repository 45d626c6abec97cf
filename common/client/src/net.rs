//! Servers and the clock as traits, so that their users can be simulated.

use std::io;
use std::time::Duration;

use crate::{Request, Value, resp};

/// Connects to servers, and provides the clock.
pub trait Net: Send + Sync {
    /// A connection to a server.
    type Connection: Connection;

    /// Connects to `host:port`, or to the unix socket at a path. See also [`crate::connect`].
    fn dial(
        &self,
        address: &str,
        timeout: Duration,
    ) -> impl Future<Output = io::Result<Self::Connection>> + Send;

    /// The user of a login that names none; empty for the default user.
    fn user(&self) -> &str {
        ""
    }

    /// Waits.
    fn sleep(&self, length: Duration) -> impl Future<Output = ()> + Send;

    /// The time since a fixed moment. It never goes back.
    fn now(&self) -> Duration;
}

/// A connection to a server. After an error it cannot be used, and it is unknown which commands
/// have run.
pub trait Connection: Send {
    /// Like [`Net::now`].
    fn now(&self) -> Duration;

    /// Sends encoded requests in one batch, and waits for this number of replies for at most
    /// `timeout`.
    fn exchange(
        &mut self,
        requests: &[u8],
        replies: usize,
        timeout: Duration,
    ) -> impl Future<Output = io::Result<Vec<Value>>> + Send;

    /// Sends the requests in one batch, and waits for their replies for at most `timeout`.
    fn ask(
        &mut self,
        requests: Vec<Request>,
        timeout: Duration,
    ) -> impl Future<Output = io::Result<Vec<Value>>> + Send {
        async move {
            let mut bytes = Vec::new();
            requests.iter().for_each(|request| resp::encode(request, &mut bytes));
            self.exchange(&bytes, requests.len(), timeout).await
        }
    }

    /// Sends bytes, and waits for no reply.
    fn push(
        &mut self,
        bytes: &[u8],
        timeout: Duration,
    ) -> impl Future<Output = io::Result<()>> + Send;

    /// Waits for bytes that the server sends by itself, for at most `timeout`. Returns no bytes if
    /// none arrive.
    fn receive(&mut self, timeout: Duration) -> impl Future<Output = io::Result<Vec<u8>>> + Send;
}
