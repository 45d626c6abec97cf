//! Why a backup or a restore has failed.

use std::fmt::Display;
use std::path::Path;

/// The result of work on backups.
pub type Result<T> = std::result::Result<T, BackupError>;

/// What has failed, as a sentence for operators.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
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
