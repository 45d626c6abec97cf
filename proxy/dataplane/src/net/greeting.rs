//! The first message of a client that uses TLS, and the settings that fit it.

use rustls::server::{Accepted, Acceptor};
use rustls::{NamedGroup, ServerConfig, ServerConnection};
use std::io;
use std::sync::Arc;

/// The groups for the key exchange that cost little CPU time. Nearly all clients support one.
pub const CHEAP_GROUPS: [NamedGroup; 2] = [NamedGroup::X25519, NamedGroup::secp256r1];

/// The TLS settings for incoming connections.
#[derive(Debug, Clone)]
pub struct Serving {
    /// For clients that support one of [`CHEAP_GROUPS`]. No other groups are used, even if a client
    /// prefers one: an exchange with P-384 costs more than all the rest of a new connection.
    pub cheap: Arc<ServerConfig>,
    /// For all other clients.
    pub any: Arc<ServerConfig>,
    /// Whether [`super::Event::Connected`] carries the common name of the client's certificate.
    pub names_users: bool,
}

/// A client whose first message has not fully arrived.
pub(super) struct Greeting {
    acceptor: Acceptor,
    serving: Serving,
}

impl std::fmt::Debug for Greeting {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Greeting").finish_non_exhaustive()
    }
}

/// Why a client cannot be served, and the TLS message that tells it so.
pub(super) type Refused = (rustls::Error, Vec<u8>);

impl Greeting {
    pub(super) fn new(serving: &Serving) -> Self {
        Self { acceptor: Acceptor::default(), serving: serving.clone() }
    }

    /// Reads bytes from the client. Returns the connection when the first message is complete.
    ///
    /// # Errors
    /// The client does not speak TLS, or nothing that this proxy supports.
    pub(super) fn read(&mut self, bytes: &mut &[u8]) -> Result<Option<ServerConnection>, Refused> {
        let refused = |(error, mut alert): (rustls::Error, rustls::server::AcceptedAlert)| {
            let mut message = Vec::new();
            // Writing to memory does not fail.
            alert.write_all(&mut message).ok();
            (error, message)
        };
        let failed = |error: io::Error| (rustls::Error::General(error.to_string()), Vec::new());
        self.acceptor.read_tls(bytes).map_err(failed)?;
        let Some(accepted) = self.acceptor.accept().map_err(refused)? else { return Ok(None) };
        let config = Arc::clone(self.fitting(&accepted));
        accepted.into_connection(config).map(Some).map_err(refused)
    }

    fn fitting(&self, accepted: &Accepted) -> &Arc<ServerConfig> {
        let hello = accepted.client_hello();
        let groups = hello.named_groups().unwrap_or_default();
        match groups.iter().any(|group| CHEAP_GROUPS.contains(group)) {
            true => &self.serving.cheap,
            false => &self.serving.any,
        }
    }
}
