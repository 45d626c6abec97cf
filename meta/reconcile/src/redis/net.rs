//! Servers and the clock as traits, so that everything that moves slots can be simulated.

use std::future::Future;
use std::time::Duration;

use codis_problems::Reason;

use super::{Request, Value, resp};

/// No answer arrived, or an invalid one. The connection cannot be used any more, and it is unknown
/// which commands ran.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct NetError(pub Reason);

/// Connects to servers, and provides the clock.
pub trait Net: Send + Sync {
    /// A connection to a server.
    type Connection: Connection;

    /// Connects to `host:port`, or to the unix socket at a path. Sends nothing yet.
    fn connect(
        &self,
        address: &str,
    ) -> impl Future<Output = Result<Self::Connection, NetError>> + Send;

    /// Waits.
    fn sleep(&self, length: Duration) -> impl Future<Output = ()> + Send;

    /// The time since a fixed moment. It never goes back.
    fn now(&self) -> Duration;
}

/// A connection to a server. It cannot be used after an error.
pub trait Connection: Send {
    /// Sends encoded requests in one batch, and waits for this number of replies for at most
    /// `patience`.
    fn exchange(
        &mut self,
        requests: &[u8],
        replies: usize,
        patience: Duration,
    ) -> impl Future<Output = Result<Vec<Value>, NetError>> + Send;

    /// Sends the requests in one batch, and waits for their replies for at most `patience`.
    fn ask(
        &mut self,
        requests: Vec<Request>,
        patience: Duration,
    ) -> impl Future<Output = Result<Vec<Value>, NetError>> + Send {
        async move {
            let mut bytes = Vec::new();
            requests.iter().for_each(|request| resp::encode(request, &mut bytes));
            self.exchange(&bytes, requests.len(), patience).await
        }
    }

    /// Begins a request whose last argument has `length` bytes. They follow with
    /// [`Connection::push`].
    fn begin(
        &mut self,
        head: Request,
        length: u64,
    ) -> impl Future<Output = Result<(), NetError>> + Send;

    /// Sends a piece of the last argument. After the last piece, [`Connection::finish`] reads the
    /// reply.
    fn push(
        &mut self,
        bytes: &[u8],
        patience: Duration,
    ) -> impl Future<Output = Result<(), NetError>> + Send;

    /// Reads the reply to the request.
    fn finish(
        &mut self,
        patience: Duration,
    ) -> impl Future<Output = Result<Value, NetError>> + Send;

    /// Waits for bytes that the server sends by itself, for at most `patience`. Returns no bytes if
    /// none arrive.
    fn receive(
        &mut self,
        patience: Duration,
    ) -> impl Future<Output = Result<Vec<u8>, NetError>> + Send;
}
