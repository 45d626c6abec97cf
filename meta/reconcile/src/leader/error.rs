//! Why an operator's call on servers has failed.

use codis_conventions::shell::word;
use codis_problems::{Problem, Reason, ToReason};

use super::member::Lost;
use crate::server::ServerError;

/// The result of such a call.
pub type OperationResult<T> = Result<T, OperationError>;

/// Each text says what has failed, and what to do.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[expect(missing_docs, reason = "the texts say it")]
pub enum OperationError {
    #[error("{0}: try again")]
    Lost(#[from] Lost),
    #[error(transparent)]
    Server(#[from] ServerError),
    #[error(transparent)]
    Unfit(#[from] Unfit),
    #[error(transparent)]
    Failed(#[from] Reason),
    #[error("{0}: correct the address or start the server first")]
    Unreachable(ServerError),
    #[error("{0}: try again when it is back")]
    MasterAway(ServerError),
    #[error("cannot fence {0}: {1}; retrying every second")]
    NotFenced(String, ServerError),
    #[error("cannot {0} of {1}: {2}")]
    NotScanned(&'static str, String, Reason),
    #[error("{0} was restarted, or has left the pool")]
    LeftPool(String),
    #[error("group {0}'s master is being changed: wait until that has finished")]
    Promoting(u32),
    #[error(
        "{0} is a server of group {1}: release the whole group with --gid {1}, or remove the server \
         first with `codis-admin group del`"
    )]
    Grouped(String, u32),
    #[error("no server could check the value: add or start one first")]
    NoServer,
    #[error("{why} (from {server})")]
    SettingRefused { server: String, why: String },
}

/// Why a server that answers cannot join the product.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[expect(missing_docs, reason = "the texts say it")]
pub enum Unfit {
    /// `status` reports the same for servers of groups.
    #[error("{}", .0.text)]
    Problem(Box<Problem>),
    #[error("{0} is a sentinel, not a server: give the address of a server")]
    Sentinel(String),
    #[error(
        "{0} runs in cluster mode, and would redirect clients: start it with `cluster-enabled no`"
    )]
    Cluster(String),
    #[error("{0} is a proxy of Codis: give the address of a Redis server")]
    Proxy(String),
    #[error(
        "{0} is a Pika, which runs no scripts: it can neither be fenced nor move keys safely. Copy \
         its data to a Redis server"
    )]
    Pika(String),
    #[error(
        "{server} runs version {version:?}: Redis {}.{} or newer, Valkey, or a server of Codis 3.1 \
         or newer is needed; upgrade it", .least.0, .least.1
    )]
    Old { server: String, version: String, least: (u32, u32) },
    #[error("{0}. Upgrade it first")]
    OlderThanMaster(Reason),
    #[error(
        "{server} has renamed or forbidden {command}, which {who}: take `rename-command {}` out of \
         its configuration and restart it, or allow the command to the default user",
        .command.split(' ').next().unwrap_or(.command)
    )]
    CommandMissing { server: String, command: &'static str, who: &'static str },
    #[error("{0} is still loading its data: add it when it has finished")]
    Loading(String),
    #[error(
        "{server} is a replica of {follows}, and the first server of a group must be a master: add \
         {follows} first, or make {server} a master with REPLICAOF NO ONE"
    )]
    FirstIsReplica { server: String, follows: String },
    #[error(
        "{server} is a replica of {follows}, not of {master}, the group's master: make it a master \
         first with REPLICAOF NO ONE, or let it follow that master"
    )]
    FollowsAnother { server: String, follows: String, master: String },
    #[error(
        "{server} has {has} databases, but {master}, the group's master, has {wanted}: set \
         `databases {wanted}` in its configuration and restart it"
    )]
    FewerDatabases { server: String, has: u32, master: String, wanted: u32 },
    #[error(
        "{0} has marks or proxies of another metadata group: `codis-admin group take-over --addr \
         {typed}` shows them, and clears the marks", typed = word(.0)
    )]
    ForeignMarks(String),
}

impl ToReason for OperationError {
    fn to_reason(&self) -> Reason {
        match self {
            Self::Server(error) => error.to_reason(),
            Self::Unfit(unfit) => unfit.to_reason(),
            Self::Failed(reason) => reason.clone(),
            _ => Reason::quote(self),
        }
    }
}

impl ToReason for Unfit {
    fn to_reason(&self) -> Reason {
        match self {
            Self::Problem(problem) => problem.to_reason(),
            _ => Reason::quote(self),
        }
    }
}

impl From<Problem> for Unfit {
    fn from(problem: Problem) -> Self {
        Self::Problem(Box::new(problem))
    }
}

/// For the edge, where errors become sentences.
impl From<OperationError> for String {
    fn from(error: OperationError) -> Self {
        error.to_string()
    }
}
