//! Why something could not be moved.

use crate::leader::member::Lost;
use crate::server::ServerError;
use codis_conventions::server_errors::Condition;
use codis_problems::{Reason, ToReason, reason};

/// Makes a [`Trouble::Unfit`] for the server of a link. It adds the argument `server`.
macro_rules! unfit {
    ($link:expr, $code:ident { $($arguments:tt)* }) => {
        $crate::moves::trouble::Trouble::Unfit(codis_problems::reason!($code {
            server: $link.address(), $($arguments)*
        }))
    };
}
pub(super) use unfit;

/// See the module documentation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", Reason::from(self))]
pub(super) enum Trouble {
    /// See [`Lost`].
    Lost(#[from] Lost),
    /// A promotion has begun, or the state has changed: it must be read again.
    Stale,
    /// The source has run a write whose keys are unknown. Copying starts again at once.
    Untracked(String),
    /// No answer arrived, so it is unknown whether the command ran.
    Away {
        /// The server's address.
        address: String,
        /// The error of the socket, or the timeout.
        why: Reason,
    },
    /// The server answered with an error.
    Refused {
        /// The server's address.
        address: String,
        /// The command.
        what: Reason,
        /// The server's error text.
        why: String,
    },
    /// The server cannot be used. The reason names it.
    Unfit(Reason),
    /// A target has no room for more copies. The reason names it.
    Full(Reason),
    /// Copying must start again, after a pause.
    Restart(Reason),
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

impl From<&Trouble> for Reason {
    fn from(trouble: &Trouble) -> Reason {
        match trouble {
            Trouble::Lost(_) => reason!(NotLeader {}),
            Trouble::Stale => reason!(PlanChanged {}),
            Trouble::Untracked(server) => reason!(Untracked { server }),
            Trouble::Away { address: server, why: reason } => reason!(Silent { server, reason }),
            Trouble::Refused { address: server, what: command, why } => {
                reason!(Refused { server, command, reason: Reason::quote(why) })
            }
            Trouble::Unfit(reason) | Trouble::Full(reason) | Trouble::Restart(reason) => {
                reason.clone()
            }
        }
    }
}

impl ToReason for Trouble {
    fn to_reason(&self) -> Reason {
        self.into()
    }
}

impl From<Trouble> for Reason {
    fn from(trouble: Trouble) -> Reason {
        Reason::from(&trouble)
    }
}

impl From<ServerError> for Trouble {
    fn from(error: ServerError) -> Self {
        match error {
            ServerError::Silent { address, why } => Self::Away { address, why },
            ServerError::Wrong { address, mismatch, .. } => {
                Self::Away { address, why: Reason::from(&mismatch) }
            }
            error => Self::Unfit(Reason::from(&error)),
        }
    }
}
