//! A client of the metadata group, for operators' tools.
//!
//! It gets the addresses of some members. Any of them will do, because members forward calls to the
//! leader. If a member could not take a call, or its reply was lost, the client tries the next
//! member until the timeout. So callers do not notice elections. All attempts of a change carry the
//! same request id, so it is made only once.

mod error;
mod retry;

use std::error::Error as _;
use std::path::Path;
use std::time::{Duration, Instant};

use api::admin_client::AdminClient;
use codis_proto::admin::v1 as api;
use codis_service::tls::Reloaded;
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

pub use error::{ClientError, Unreachable};
pub(crate) use retry::MAY_HAVE_RUN_KEY;
pub use retry::Retry;

use crate::auth::Token;
use crate::transport::{Dialer, reasons, with_tls_hint};

/// The gRPC stub for calls.
pub type Api = AdminClient<InterceptedService<Channel, Token>>;

/// How long to wait before members that could not take a call are tried again.
const PAUSE: Duration = Duration::from_millis(100);

/// The longest reply that is accepted: the complete status of a large product.
const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// Tells a member how many milliseconds the group has to accept a change. The work after that may
/// take until the deadline of the call.
pub(crate) const TAKE_KEY: &str = "codis-take-ms";

/// The time limits of a call: `timeout` for the group to accept it, and `patience` for the work
/// after that.
struct Times {
    timeout: Duration,
    give_up: Instant,
    patience: Duration,
}

impl Times {
    fn new(timeout: Duration, patience: Duration) -> Self {
        Self { timeout, give_up: Instant::now() + timeout, patience }
    }

    /// How much time the group has left to accept the call.
    fn to_take(&self, now: Instant) -> Duration {
        self.give_up.saturating_duration_since(now)
    }

    /// Records that an attempt ended at `now`. If it lasted well beyond the time to accept it, the
    /// group was working on it and the reply was lost. In that case the group gets the full timeout
    /// once more.
    fn ended(&mut self, now: Instant) {
        let worked = now.saturating_duration_since(self.give_up);
        if worked > self.timeout / 4 && !self.patience.is_zero() {
            self.give_up = now + self.timeout;
            self.patience = Duration::ZERO;
        }
    }
}

/// A client of one metadata group.
#[derive(Debug)]
pub struct Client {
    dialer: Dialer,
    members: Vec<String>,
    /// The index of the member that replied last.
    current: usize,
    connected: Option<Api>,
    /// Whether the member has replied on this connection.
    answered: bool,
    timeout: Duration,
    client: u64,
    requests: u64,
}

impl Client {
    /// A client of the group that `members` (`host:port` each) belong to. Calls carry `token`. With
    /// the CA certificate `tls_ca` (PEM), connections use TLS and the members' certificates are
    /// verified. `timeout` limits a whole call, including all attempts.
    ///
    /// # Errors
    /// The certificate cannot be read, or `members` is empty.
    pub fn new(
        members: Vec<String>,
        token: Token,
        tls_ca: Option<&Path>,
        timeout: Duration,
    ) -> Result<Self, ClientError> {
        if members.is_empty() {
            return Err(ClientError::NoMembers);
        }
        let tls = tls_ca.map(|path| Reloaded::trust("--tls-ca", path)).transpose()?;
        Ok(Self {
            dialer: Dialer::new(token, tls),
            members,
            current: 0,
            connected: None,
            answered: false,
            timeout,
            client: fastrand::u64(1..),
            requests: 0,
        })
    }

    /// A client of the same group, for calls that are made beside those of this one.
    #[must_use]
    pub fn another(&self) -> Self {
        Self {
            dialer: self.dialer.clone(),
            members: self.members.clone(),
            connected: None,
            client: fastrand::u64(1..),
            ..*self
        }
    }

    /// The options of a new change: a new request id, and a wait of `wait` for the proxies.
    pub fn change(&mut self, wait: Duration) -> api::Call {
        self.requests += 1;
        let id = api::RequestId { client: self.client, request: self.requests };
        let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
        api::Call { id: Some(id), wait_ms, operator: operator(), ..api::Call::default() }
    }

    /// Makes a call on any member that accepts it.
    ///
    /// # Errors
    /// A member refused the call, or none accepted it in time.
    pub async fn call<Q: Clone, A>(
        &mut self,
        request: Q,
        method: impl AsyncFn(&mut Api, Request<Q>) -> Result<Response<A>, Status>,
    ) -> Result<A, ClientError> {
        self.call_for(Duration::ZERO, request, method).await
    }

    /// Like [`Client::call`], for a call that may take up to `patience` longer than the timeout.
    /// The group must still accept it within the timeout.
    ///
    /// # Errors
    /// See [`Client::call`].
    pub async fn call_for<Q: Clone, A>(
        &mut self,
        patience: Duration,
        request: Q,
        method: impl AsyncFn(&mut Api, Request<Q>) -> Result<Response<A>, Status>,
    ) -> Result<A, ClientError> {
        self.run(Times::new(self.timeout, patience), request, method).await
    }

    /// Calls all members at the same time. Returns the replies that arrived within `time`.
    pub async fn call_each<Q: Clone, A>(
        &self,
        time: Duration,
        request: Q,
        method: impl AsyncFn(&mut Api, Request<Q>) -> Result<Response<A>, Status>,
    ) -> Vec<A> {
        let ask = async |member: &String| {
            let members = vec![member.clone()];
            let mut alone = Self { members, current: 0, answered: false, ..self.another() };
            let mut times = Times::new(time, Duration::ZERO);
            alone.attempt(&mut times, request.clone(), &method).await.ok()
        };
        join_all(self.members.iter().map(ask)).await.into_iter().flatten().collect()
    }

    async fn run<Q: Clone, A>(
        &mut self,
        mut times: Times,
        request: Q,
        method: impl AsyncFn(&mut Api, Request<Q>) -> Result<Response<A>, Status>,
    ) -> Result<A, ClientError> {
        let mut unreachable = Unreachable::default();
        for tried in 1.. {
            match self.attempt(&mut times, request.clone(), &method).await {
                Ok(answer) => return Ok(answer),
                Err(status) => match Retry::of(&status) {
                    Retry::Final => return Err(unreachable.refusal(status)),
                    verdict => {
                        let lost = verdict == Retry::Lost;
                        let said = message_of(&status, self.answered);
                        unreachable.note(&self.members[self.current], said, lost);
                        self.next_member();
                    }
                },
            }
            let pause = if tried % self.members.len() == 0 { PAUSE } else { Duration::ZERO };
            if Instant::now() + pause >= times.give_up {
                break;
            }
            sleep(pause).await;
        }
        Err(ClientError::Unreachable(unreachable))
    }

    async fn attempt<Q, A>(
        &mut self,
        times: &mut Times,
        request: Q,
        method: &impl AsyncFn(&mut Api, Request<Q>) -> Result<Response<A>, Status>,
    ) -> Result<A, Status> {
        let to_connect = times.to_take(Instant::now());
        let late = |_| Status::unavailable("it did not accept the connection in time");
        let stub = timeout(to_connect, self.connection()).await.map_err(late)??;
        let to_take = times.to_take(Instant::now());
        let left = to_take + times.patience;
        let mut request = Request::new(request);
        request.set_timeout(left);
        let to_take_ms = u64::try_from(to_take.as_millis()).unwrap_or(u64::MAX);
        request.metadata_mut().insert(TAKE_KEY, to_take_ms.into());
        let late = |_| Status::deadline_exceeded("it did not answer in time");
        let answer = timeout(left, method(stub, request)).await;
        times.ended(Instant::now());
        let answer = answer.map_err(late)?;
        // A status with a source comes from this side and describes a connection failure.
        self.answered |= answer.as_ref().err().is_none_or(|status| status.source().is_none());
        answer.map(Response::into_inner)
    }

    /// The connection to the current member.
    async fn connection(&mut self) -> Result<&mut Api, Status> {
        if self.connected.is_none() {
            let unreachable = |error: tonic::transport::Error| Status::unavailable(reasons(&error));
            let endpoint =
                self.dialer.endpoint(&self.members[self.current]).map_err(unreachable)?;
            let channel = endpoint.connect().await.map_err(unreachable)?;
            let stub = AdminClient::with_interceptor(channel, self.dialer.token().clone());
            self.connected = Some(stub.max_decoding_message_size(MESSAGE_BYTES_MAX));
        }
        self.connected.as_mut().ok_or_else(|| Status::unavailable("there is no connection"))
    }

    fn next_member(&mut self) {
        self.connected = None;
        self.answered = false;
        self.current = (self.current + 1) % self.members.len();
    }
}

/// The user and host of this program, for the history of changes: user@host.
fn operator() -> String {
    let user = ["SUDO_USER", "USER", "LOGNAME"].iter().find_map(|name| std::env::var(name).ok());
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    user.map_or(host.clone(), |user| format!("{user}@{host}"))
}

/// The message of a status, with its causes. `answered` says whether the member has replied before.
fn message_of(status: &Status, answered: bool) -> String {
    let said = match status.source() {
        Some(source) => format!("{}: {}", status.message(), reasons(source)),
        None => status.message().to_owned(),
    };
    if answered { said } else { with_tls_hint(said, "--tls-ca") }
}

#[cfg(test)]
mod tests;
