//! Why a backup or a restore has failed.

use crate::moment;
use std::fmt::Display;
use std::path::Path;

/// The result of work on backups.
pub type Result<T> = std::result::Result<T, BackupError>;

/// What has failed, as a sentence for operators.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    /// The moment of a backup may be within a restore.
    #[error("a restore has begun meanwhile, so the backup is made again after it")]
    RestoreBegun,
    /// The store is unreachable, full, or refuses.
    #[error("cannot {action} {url}: {why}")]
    Store {
        /// A verb.
        action: &'static str,
        /// The store, or a file in it.
        url: String,
        /// The cause.
        why: String,
    },
    /// A file of a backup is missing or wrong.
    #[error("{url} {what}. `codis-admin backup verify` shows which backups are intact")]
    Damaged {
        /// The file.
        url: String,
        /// What is wrong with it.
        what: String,
    },
    /// The log needs a new timeline.
    #[error("the clock was set back meanwhile, so the moment would have a wrong order: try again")]
    ClockSetBack,
    /// More writes wait for a store than the leader keeps.
    #[error("cannot keep all writes in {url}: it is slower than they are")]
    Behind {
        /// The store.
        url: String,
    },
    /// A store has just failed to take a snapshot.
    #[error(
        "{cause}. No server makes another snapshot before {}, unless the disk gets more room, or \
         you repeat `codis-admin backup schedule`",
        moment::text(*until_ms)
    )]
    Resting {
        /// The error of the store.
        cause: Box<Self>,
        /// In milliseconds since 1970.
        until_ms: u64,
    },
    /// The newest moment cannot be restored, and nobody has chosen an older one.
    #[error(
        "a newer backup exists, but cannot be restored: {why}. To take the newest moment that can \
         be, add --at '{}'",
        moment::text(*older_ms)
    )]
    NotNewest {
        /// What is wrong with the newer one.
        why: String,
        /// In milliseconds since 1970.
        older_ms: u64,
    },
    /// A server cannot be used now.
    #[error("server {address}: {why}")]
    Server {
        /// The server.
        address: String,
        /// The cause.
        why: String,
    },
    /// Anything else.
    #[error("{0}")]
    Other(String),
}

impl BackupError {
    pub(crate) fn server(address: &str, why: impl Display) -> Self {
        Self::Server { address: address.to_owned(), why: why.to_string() }
    }

    /// A file in a local folder cannot be written or read.
    pub(crate) fn local(folder: &Path, why: impl Display) -> Self {
        let folder = folder.display();
        Self::Other(format!("cannot work in {folder}: {why}. It needs room for all of the data"))
    }
}

impl From<String> for BackupError {
    fn from(sentence: String) -> Self {
        Self::Other(sentence)
    }
}
