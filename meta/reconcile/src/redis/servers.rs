//! A connection to each server, for calls that can be repeated.
//!
//! It is kept between calls. It is dropped at the first failure, when its server's name moves, and
//! when its server leaves the product. Calls to one server wait for each other.

use std::collections::HashMap;
use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;

use codis_client::Dialer;
use codis_conventions::fence::secret_of;
use codis_problems::Reason;
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};

use super::proven::Proven;
use super::{CallError, CallResult};
use crate::server::ServerError;
use crate::timeouts::{Timeouts, Wait};
use codis_raft::node::Node;

/// The kept connection to a server, for the duration of a call.
pub(crate) type Kept = OwnedMutexGuard<Proven>;

/// Which process a connection must have reached.
#[derive(Clone)]
pub(super) enum Expected {
    Any,
    /// The server that a member's state has at that address.
    ByState(Node),
    /// The one with this run id.
    Run(String),
}

/// See the module documentation.
pub(crate) struct RedisServers {
    pub(crate) password: String,
    /// The secret that seals marks.
    pub(crate) secret: String,
    pub(super) expected: Expected,
    pub(super) dialer: Dialer,
    pub(super) timeouts: Arc<Timeouts>,
    /// The folder for [`super::replaced_data`].
    pub(super) replaced: PathBuf,
    connections: Mutex<HashMap<String, Arc<AsyncMutex<Proven>>>>,
}

impl RedisServers {
    /// `password` is empty if the servers have none.
    pub(crate) fn new(password: String) -> Self {
        let secret = secret_of(&password);
        let (dialer, timeouts, replaced, connections) = Default::default();
        let expected = Expected::Any;
        Self { password, secret, expected, dialer, timeouts, replaced, connections }
    }

    /// The same servers, as the state of a member knows them.
    pub(crate) fn of_member(self, node: Node) -> Self {
        Self { expected: Expected::ByState(node), ..self }
    }

    /// The same kind of connections, but only to one process, whatever the state says about it.
    pub(crate) fn only(&self, run_id: &str) -> Self {
        let expected = Expected::Run(run_id.to_owned());
        Self { expected, ..Self::new(self.password.clone()).through(self.dialer.clone()) }
    }

    /// The setting `backend_user`.
    pub(crate) fn user(&self) -> &str {
        codis_client::Net::user(&self.dialer)
    }

    /// The secret with which marks are written.
    pub(crate) fn seal(&self) -> &str {
        &self.secret
    }

    /// The same servers, with connections made by `dialer`.
    pub(crate) fn through(self, dialer: Dialer) -> Self {
        Self { dialer, ..self }
    }

    /// The same servers, whose data is saved in `folder` before it is replaced.
    pub(crate) fn saving_in(self, folder: PathBuf) -> Self {
        Self { replaced: folder, ..self }
    }

    /// The same kind of connections, but without a password.
    pub(crate) fn without_password(&self) -> Self {
        let (expected, secret) = (self.expected.clone(), self.secret.clone());
        Self {
            expected,
            secret,
            timeouts: Arc::clone(&self.timeouts),
            ..Self::new(String::new()).through(self.dialer.clone().with_user(""))
        }
    }

    /// Returns the kept connection to a server, or makes a new one.
    pub(crate) async fn kept(&self, address: &str) -> CallResult<Kept> {
        let known = self.connections.lock().get(address).cloned();
        if let Some(known) = known {
            let mut client = known.lock_owned().await;
            let has_left = |peer| self.dialer.names().has_left(address, peer);
            if client.is_usable() && !client.peer().is_some_and(has_left) {
                return self.prove(address, &mut client).await.map(|()| client);
            }
        }
        let client = Arc::new(AsyncMutex::new(self.connect(address).await?));
        self.connections.lock().insert(address.to_owned(), Arc::clone(&client));
        Ok(client.lock_owned().await)
    }

    /// Whether there is a kept connection to a server.
    pub(crate) fn has_kept(&self, address: &str) -> bool {
        self.connections.lock().contains_key(address)
    }

    /// Makes the next call use a new connection.
    pub(crate) fn forget(&self, address: &str) {
        self.connections.lock().remove(address);
    }

    /// Closes the idle connections to servers that are not `known`, and forgets these servers.
    pub(crate) fn close_others(&self, known: impl Fn(&str) -> bool) {
        let is_in_use = |kept: &Arc<_>| Arc::strong_count(kept) > 1;
        self.connections.lock().retain(|address, kept| known(address) || is_in_use(kept));
        self.timeouts.retain(known);
    }

    /// Makes a call on the kept connection.
    pub(crate) async fn call<T, F: Future<Output = CallResult<T>>>(
        &self,
        address: &str,
        what: &'static str,
        call: impl FnOnce(Kept) -> F,
    ) -> Result<T, ServerError> {
        let call = async { call(self.kept(address).await?).await };
        let result = self.in_time(address, what, call).await;
        if result.is_err() {
            self.forget(address);
        }
        result
    }

    /// Waits for a call while its server answers, and explains its failure.
    pub(crate) fn in_time<T>(
        &self,
        address: &str,
        what: &'static str,
        call: impl Future<Output = CallResult<T>>,
    ) -> impl Future<Output = Result<T, ServerError>> {
        let result = self.timeouts.unless_silent(address, Wait::Usual, call);
        async move { result.await?.map_err(|error| explain(address.to_owned(), what, error)) }
    }
}

fn explain(address: String, what: &'static str, error: CallError) -> ServerError {
    match error {
        CallError::Refused(why) => ServerError::Refused { address, what, why },
        CallError::Lost(error) => error
            .downcast()
            .unwrap_or_else(|error| ServerError::Silent { address, why: Reason::from(&error) }),
    }
}
