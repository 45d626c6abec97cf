//! Why an import or a comparison has failed.

use crate::compare::Differences;
use codis_client::Value;
use codis_conventions::text::count;
use std::io;
use std::path::Path;

/// The result of a step of an import.
pub type Result<T, E = ImportError> = std::result::Result<T, E>;

/// Why an import failed.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// A source does not support what an import needs.
    #[error("source {address}: {why}")]
    Source {
        /// The address of the source.
        address: String,
        /// The error text of the source or the system.
        why: String,
    },
    /// No proxy accepted a connection when the import started.
    #[error("target {address}: {why}")]
    Proxy {
        /// The address of the last proxy tried.
        address: String,
        /// The error text of the proxy or the system.
        why: String,
    },
    /// No address that the proxies announce leads to one of them.
    #[error(
        "no proxy of the product can be reached from this machine, so nothing was done. {0}. Give \
         --cacert for a port with TLS, or name a proxy with --to"
    )]
    Unreached(String),
    /// The proxies, or the servers behind them, do not accept requests.
    #[error("the target does not accept requests: {0}")]
    Target(String),
    /// The target has the marks of a product.
    #[error(
        "the target is, or was, a server of a Codis product. Name a proxy of that product, or run \
         `codis-admin group release` for the server first"
    )]
    Managed,
    /// The target has fewer databases.
    #[error(
        "the target has no database {database}: {refused}. Send its keys to another one with --db, \
         or give it more (in a product, backend_number_databases)"
    )]
    Database {
        /// The database.
        database: u64,
        /// The proxy's error text.
        refused: String,
    },
    /// A key already exists in the target.
    #[error(
        "key '{key}' is in database {database} of the target already: give --on-conflict skip to \
         keep such keys, or --resume to continue an earlier import from a server. --on-conflict \
         replace overwrites them"
    )]
    Conflict {
        /// The key, escaped.
        key: String,
        /// The target's database.
        database: u64,
    },
    /// Two sources have the same key.
    #[error(
        "key '{key}' is in both {} and {}, so one would replace the other: delete it where it does \
         not belong, and run it again with --on-conflict replace",
        sources[0],
        sources[1]
    )]
    Overlap {
        /// The key, escaped.
        key: String,
        /// The sources.
        sources: [String; 2],
    },
    /// Whole databases were emptied or swapped, which cannot be repeated if the target has other
    /// data.
    #[error(
        "a client of the source ran {command}: what it removed is still in the target. Empty the \
         target, and start again"
    )]
    Emptied {
        /// The command.
        command: String,
    },
    /// The source's replication backlog no longer has the writes since the link was lost.
    #[error(
        "source {address} no longer has what was written since {since}: its backlog is too small, \
         or it has lost writes in a restart or a failover. Start again with --on-conflict replace"
    )]
    Backlog {
        /// The address of the source.
        address: String,
        /// What happened to the link, and why.
        since: String,
    },
    /// The import cannot be continued without changing keys that are to be skipped.
    #[error(
        "the snapshot was not copied completely, so the keys that it has brought cannot be told \
         from the target's own ones, which --on-conflict skip protects: give --on-conflict replace \
         to replace both"
    )]
    Indistinct,
    /// Keys have moved between masters, whose streams have no common order.
    #[error(
        "slots of the source have moved, or are moving, to or from {address}: their keys may be \
         missing. When the resharding is over, empty the target, remove the state file, and start \
         again"
    )]
    Resharded {
        /// The address of the node.
        address: String,
    },
    /// The comparison at the end has found differences.
    #[error(
        "the target differs from the source in at least {}{}. {}",
        count(differences.count, "key"),
        because(cause.as_ref()),
        cure(differences)
    )]
    Differs {
        /// The keys.
        differences: Differences,
        /// What has happened to the target, if that is known.
        cause: Option<String>,
    },
    /// A source lacks keys, and may have lost its data.
    #[error(
        "the target differs in {}, and the source was restarted or replaced, so it may have lost \
         them. If its data is right, run it again with --exact. That deletes every key that the \
         source lacks, also those of other applications",
        count(differences.count, "key")
    )]
    Replaced {
        /// The keys.
        differences: Differences,
    },
    /// The commands of a file may not have had their effect.
    #[error(
        "keys that the commands of the file have written may be missing or incomplete, because \
         {0}. Run it again with --on-conflict replace"
    )]
    Unproven(String),
    /// A file cannot be used.
    #[error("{path}: {why}")]
    File {
        /// Its path.
        path: String,
        /// What is wrong with it.
        why: String,
    },
    /// The file with the progress of the import cannot be used.
    #[error("cannot use {path}, which records the progress of the import: {why}")]
    State {
        /// Its path.
        path: String,
        /// What is wrong with it.
        why: String,
    },
}

fn cure(differences: &Differences) -> String {
    if let Some(database) = differences.without_rule {
        return format!(
            "A compaction rule needs both of its time series on one server, and --scan copies \
             none. Run `codis-admin placement add --db {database} --whole`, and copy both again \
             with --on-conflict replace and without --scan"
        );
    }
    match differences.extra {
        0 => "Run it again with --on-conflict replace".to_owned(),
        extra => format!(
            "The source lacks {extra} of them. Run it again with --exact, which deletes every key \
             that the source lacks. If they belong to other applications, leave them out with \
             --filter, and give --on-conflict replace"
        ),
    }
}

fn because(cause: Option<&String>) -> String {
    cause.map_or_else(String::new, |cause| format!(", and {cause}"))
}

impl ImportError {
    pub(crate) fn file(path: &Path, why: impl ToString) -> Self {
        Self::File { path: path.display().to_string(), why: why.to_string() }
    }

    pub(crate) fn state(path: &Path, why: impl ToString) -> Self {
        Self::State { path: path.display().to_string(), why: why.to_string() }
    }

    /// A temporary file in `folder` has failed.
    pub(crate) fn no_room(folder: &Path, error: &io::Error) -> Self {
        Self::file(
            folder,
            format!("data cannot wait in this folder: {error}. Name another one with --spool-dir"),
        )
    }

    /// A reply of the target, or its error.
    pub(crate) fn of_target(reply: Value) -> Result<Value, Self> {
        codis_client::good(reply).map_err(|error| Self::Target(error.to_string()))
    }
}
