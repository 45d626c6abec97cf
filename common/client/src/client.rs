//! A connection for one call at a time.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use codis_conventions::server_errors::NoAnswer;
use tokio::time::{Instant, timeout};

use crate::contact::Contact;
use crate::resp;
use crate::socket::{Farewell, Socket};
use crate::value::{Request, Value, request};

/// Why a call has failed.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The server's error reply.
    #[error("{0}")]
    Refused(String),
    /// There is no reply. The connection cannot be used any more.
    #[error("{0}")]
    Lost(#[from] io::Error),
}

/// The result of a call.
pub type CallResult<T> = Result<T, CallError>;

impl CallError {
    /// The server has sent a reply that the command never has.
    pub fn odd() -> Self {
        Self::Lost(io::Error::new(io::ErrorKind::InvalidData, "it sent an unexpected reply"))
    }
}

/// Returns a reply, or its error as an error.
pub fn good(reply: Value) -> CallResult<Value> {
    match reply {
        Value::Error(text) => Err(CallError::Refused(text)),
        reply => Ok(reply),
    }
}

/// A connection for one call at a time.
#[derive(Debug)]
pub struct Client {
    socket: Socket,
    /// Replies may still arrive.
    is_awaited: bool,
    user: String,
    /// Where replies are recorded, and how long the server may work on a call.
    timed: Option<(Arc<Contact>, Duration)>,
}

impl Client {
    /// Uses a connection that has logged in.
    pub fn new(socket: Socket) -> Self {
        Self { socket, is_awaited: false, user: String::new(), timed: None }
    }

    /// Records each reply in `contact`. A call fails if the server works on it for over `work_max`.
    #[must_use]
    pub fn timed(self, contact: Arc<Contact>, work_max: Duration) -> Self {
        Self { timed: Some((contact, work_max)), ..self }
    }

    /// Records the user as which it has logged in.
    #[must_use]
    pub fn of_user(self, user: &str) -> Self {
        Self { user: user.to_owned(), ..self }
    }

    /// That user; empty for the default one.
    pub fn user(&self) -> &str {
        &self.user
    }

    /// Whether it can be used: nobody has stopped waiting for a reply.
    pub fn is_usable(&self) -> bool {
        !self.is_awaited
    }

    /// Keeps it from being used again, because it may have state such as a watched key.
    pub fn abandon(&mut self) {
        self.is_awaited = true;
    }

    /// The IP address and port that it is connected to; `None` for a unix socket.
    pub fn peer(&self) -> Option<SocketAddr> {
        self.socket.peer
    }

    /// Sends requests together. Returns their replies, errors included.
    pub async fn ask(&mut self, requests: &[Request]) -> CallResult<Vec<Value>> {
        let mut bytes = Vec::new();
        requests.iter().for_each(|request| resp::encode(request, &mut bytes));
        self.is_awaited = true;
        let replies = self.round_trip(&bytes, requests.len()).await;
        let replies = replies.map_err(|error| match error.downcast::<Farewell>() {
            Ok(Farewell(why)) => CallError::Refused(why),
            Err(error) => CallError::Lost(error),
        })?;
        self.is_awaited = false;
        Ok(replies)
    }

    async fn round_trip(&mut self, requests: &[u8], count: usize) -> io::Result<Vec<Value>> {
        let (sent, replies) = (Instant::now(), self.socket.round_trip(requests, count));
        let Some((contact, work_max)) = &self.timed else { return replies.await };
        let silent = |_| io::Error::new(io::ErrorKind::TimedOut, NoAnswer(*work_max));
        let replies = timeout(contact.timeout(*work_max), replies).await.map_err(silent)??;
        if count > 0 {
            contact.note(sent.elapsed());
        }
        Ok(replies)
    }

    /// Sends requests together. Returns their replies, or the first error.
    pub async fn calls(&mut self, requests: &[Request]) -> CallResult<Vec<Value>> {
        self.ask(requests).await?.into_iter().map(good).collect()
    }

    /// Sends a request, and returns its reply.
    pub async fn call<T: AsRef<[u8]>>(&mut self, parts: &[T]) -> CallResult<Value> {
        let mut replies = self.calls(&[request(parts)]).await?;
        replies.pop().ok_or_else(CallError::odd)
    }

    /// Waits for the next message of a subscription.
    pub async fn message(&mut self) -> CallResult<Value> {
        let message = self.socket.round_trip(&[], 1).await?.pop();
        message.ok_or_else(CallError::odd)
    }

    /// Runs requests as a transaction. Returns `None` if a watched key has changed.
    pub async fn transact(&mut self, requests: Vec<Request>) -> CallResult<Option<Vec<Value>>> {
        self.transact_between(Vec::new(), requests, Vec::new()).await
    }

    /// The same, sent together with requests `before` and `after` the transaction.
    pub async fn transact_between(
        &mut self,
        before: Vec<Request>,
        requests: Vec<Request>,
        after: Vec<Request>,
    ) -> CallResult<Option<Vec<Value>>> {
        let exec = before.len() + 1 + requests.len();
        let all = [before, vec![request(&["MULTI"])], requests, vec![request(&["EXEC"])], after];
        let mut replies = self.ask(&all.concat()).await?;
        if replies.len() <= exec {
            return Err(CallError::odd());
        }
        let outcome = replies.remove(exec);
        // The reply to EXEC does not say why a request was refused.
        replies.into_iter().try_for_each(|reply| good(reply).map(drop))?;
        match good(outcome)?.into_items() {
            Some(items) => items.into_iter().map(good).collect::<CallResult<_>>().map(Some),
            None => Ok(None),
        }
    }
}
