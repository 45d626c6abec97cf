//! Why something could not be moved.

use crate::member::Lost;
use crate::server::ServerError;
use codis_conventions::server_errors::Condition;

/// See the module documentation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Trouble {
    /// See [`Lost`].
    #[error(transparent)]
    Lost(#[from] Lost),
    /// A promotion has begun, or the state has changed: it must be read again.
    #[error("a master, the placement rules or the moves have changed")]
    Stale,
    /// The source has run a write whose keys are unknown. Copying starts again at once.
    #[error("{0} has run a command that may change any key, such as FLUSHDB or SWAPDB")]
    Untracked(String),
    /// No answer arrived, so it is unknown whether the command ran.
    #[error("{address} does not answer ({why})")]
    Away {
        /// The server's address.
        address: String,
        /// The error of the socket, or the timeout.
        why: String,
    },
    /// The server answered with an error.
    #[error("{address} answered {what} with an error: {why}")]
    Refused {
        /// The server's address.
        address: String,
        /// The command.
        what: String,
        /// The server's error text.
        why: String,
    },
    /// The server cannot be used. The message names it.
    #[error("{0}")]
    Unfit(String),
    /// A target has no room for more copies. The message names it.
    #[error("{0}")]
    Full(String),
    /// Copying must start again, after a pause.
    #[error("{0}")]
    Restart(String),
}

impl Trouble {
    /// The address of the server that has not answered, or has answered with an error.
    pub(super) fn server(&self) -> Option<&str> {
        match self {
            Self::Away { address, .. } | Self::Refused { address, .. } => Some(address),
            _ => None,
        }
    }

    /// Whether a server is out of memory.
    pub(super) fn is_full(&self) -> bool {
        match self {
            Self::Refused { why, .. } => Condition::OutOfMemory.is_in(why),
            trouble => matches!(trouble, Self::Full(_)),
        }
    }
}

impl From<ServerError> for Trouble {
    fn from(error: ServerError) -> Self {
        match error {
            ServerError::Silent { address, why } => Self::Away { address, why },
            error => Self::Unfit(error.to_string()),
        }
    }
}
