//! The errors of Redis servers that describe the server, and not the request. Programs decide by
//! these classes, never by the text. [`crate::errors`] has the proxy's own errors.

use std::fmt;
use std::time::Duration;

/// Why a server refuses a request that may be right.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    /// It has reached `maxmemory`.
    OutOfMemory,
    /// It loads its data.
    Loading,
    /// It runs a script, a function or a module's command.
    Busy,
    /// It is a replica without a link, and serves no stale data.
    MasterDown,
    /// It is a replica.
    ReadOnly,
    /// It cannot write its snapshot or its append-only file.
    CannotPersist,
    /// It has fewer replicas than `min-replicas-to-write`.
    NoReplicas,
    /// Its Redis Cluster is down, or moves the slot.
    ClusterChanges,
    /// It has reached `maxclients`.
    TooManyClients,
    /// It wants a password, another one, or none.
    Password,
    /// The user may not run the command.
    NoPermission,
    /// The command is renamed, or newer than the server.
    UnknownCommand,
}

/// How the errors begin.
const BEGINNINGS: [(&str, Condition); 17] = [
    ("OOM ", Condition::OutOfMemory),
    ("LOADING ", Condition::Loading),
    ("BUSY ", Condition::Busy),
    ("MASTERDOWN ", Condition::MasterDown),
    ("READONLY ", Condition::ReadOnly),
    ("MISCONF ", Condition::CannotPersist),
    ("NOREPLICAS ", Condition::NoReplicas),
    ("CLUSTERDOWN ", Condition::ClusterChanges),
    ("TRYAGAIN ", Condition::ClusterChanges),
    ("ERR max number of clients", Condition::TooManyClients),
    ("NOAUTH ", Condition::Password),
    ("WRONGPASS ", Condition::Password),
    ("ERR AUTH ", Condition::Password),
    // These two are of releases before Redis 6.0.
    ("ERR invalid password", Condition::Password),
    ("ERR Client sent AUTH", Condition::Password),
    ("NOPERM ", Condition::NoPermission),
    ("ERR unknown command", Condition::UnknownCommand),
];

/// Errors that quote another one: those of transactions, and of scripts before Redis 7.0.
const QUOTING: [&str; 2] = ["EXECABORT ", "ERR Error running script"];

impl Condition {
    /// The class of an error's text, without its `-`.
    #[must_use]
    pub fn of(error: impl AsRef<[u8]>) -> Option<Self> {
        let begins = |(text, _): &&(&str, Self)| error.as_ref().starts_with(text.as_bytes());
        BEGINNINGS.iter().find(begins).map(|(_, condition)| *condition)
    }

    /// The class of a reply in RESP. `None` also if it is no error.
    #[inline]
    #[must_use]
    pub fn of_reply(reply: &[u8]) -> Option<Self> {
        Self::of(reply.strip_prefix(b"-")?)
    }

    /// Whether an error has this class, or quotes one that has. Only for a program's own requests,
    /// because the script of a client can make any error.
    #[must_use]
    pub fn is_in(self, error: &str) -> bool {
        let quotes = QUOTING.iter().any(|beginning| error.starts_with(beginning));
        let quoted = error.match_indices([' ', '-']).map(|(at, _)| &error[at + 1..]);
        quoted.filter(|_| quotes).chain([error]).any(|text| Self::of(text) == Some(self))
    }

    /// Whether it can end without a change of the client.
    #[must_use]
    pub fn is_temporary(self) -> bool {
        !matches!(self, Self::Password | Self::NoPermission | Self::UnknownCommand)
    }
}

/// A server has not answered within this time. It is the cause of an `io::Error`.
#[derive(Debug, Clone, Copy)]
pub struct NoAnswer(pub Duration);

impl fmt::Display for NoAnswer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "no answer within {:?}", self.0)
    }
}

impl std::error::Error for NoAnswer {}

/// Whether a server has refused AUTH because its default user needs no password.
#[must_use]
pub fn needs_no_password(error: &str) -> bool {
    error.contains("AUTH <password> called without any password")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_beginning_of_an_error_decides_unless_it_quotes_another() {
        assert_eq!(Condition::of_reply(b"-BUSY Redis is busy\r\n"), Some(Condition::Busy));
        for other in [&b"-BUSYKEY Target key name\r\n"[..], b"+BUSY \r\n", b"-ERR no OOM here\r\n"]
        {
            assert_eq!(Condition::of_reply(other), None);
        }
        for (error, is_full) in [
            ("OOM command not allowed", true),
            ("ERR Error running script (call to f_1): @user_script:2: -OOM command not", true),
            ("EXECABORT Transaction discarded because of: OOM command not allowed", true),
            ("ERR unknown command 'x', with args beginning with: ' OOM '", false),
        ] {
            assert_eq!(Condition::OutOfMemory.is_in(error), is_full, "{error}");
        }
    }
}
