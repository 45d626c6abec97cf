//! Why work for a standby has failed.

use std::io;
use std::path::{Path, PathBuf};

use codis_backup::BackupError;
use codis_raft::node::{ChangeError, Gone, ReadError, refused};
use codis_reconcile::OperationError;
use codis_reconcile::standby::Misfit;
use tonic::Status;

/// The result of work for a standby.
pub type Result<T> = std::result::Result<T, StandbyError>;

/// What has failed, as a sentence for operators.
#[derive(Debug, thiserror::Error)]
pub enum StandbyError {
    /// A server or a proxy of this product cannot be used now.
    #[error(transparent)]
    Capture(#[from] BackupError),
    /// The reconciler cannot do its part.
    #[error(transparent)]
    Servers(#[from] OperationError),
    /// A rule of the state forbids the step.
    #[error(transparent)]
    Refused(#[from] codis_state::Refusal),
    /// This member is not the leader, or its metadata group does not answer.
    #[error("the member is not the leader any more, or its metadata group does not answer")]
    NotLeader,
    /// No member of the other product answers.
    #[error("{address} cannot be reached: {why}")]
    Unreachable {
        /// The last address that was tried.
        address: String,
        /// The cause.
        why: String,
    },
    /// The other product answers with an error.
    #[error("{address} refuses: {why}")]
    PeerRefuses {
        /// The member that was asked.
        address: String,
        /// Its words.
        why: String,
    },
    /// The other product does not take this one for its peer.
    #[error(
        "the two products are not paired. A primary forgets the other one with `codis-admin \
         standby remove`, and a standby must repeat `codis-admin standby follow`"
    )]
    NotPaired,
    /// The other product has no writes for a standby.
    #[error(
        "the other product is not the primary now: see `codis-admin standby status` there. If it \
         was restored, repeat `codis-admin standby follow` at the standby"
    )]
    NotPrimary,
    /// The other product is too old for a pair with this one.
    #[error("{0}")]
    OldRelease(String),
    /// The primary could not tell its standby about a promotion, or follow it after a switchover.
    #[error(
        "it cannot call the standby's members: {0}. Open that way, or name other addresses with \
         `codis-admin standby follow --advertise`"
    )]
    NoWayBack(Box<Self>),
    /// The standby may have the only copy of a group's writes.
    #[error(
        "group {0} of the primary may have lost writes that the standby has, so that keeps its last \
         moment. Promote it, or save the keys that you need. It goes on after `codis-admin loss \
         acknowledge --gid {0}` at the primary"
    )]
    WritesLost(u32),
    /// The same, if the primary's record of losses has a gap.
    #[error(
        "group {0} of the primary does not continue the standby's data, and has no record of why, \
         so the standby keeps its last moment. Promote it, or save the keys that you need. It goes \
         on after `codis-admin loss acknowledge --id {1}` at the primary"
    )]
    HistoryUnknown(u32, u64),
    /// The other product has sent something that it never should.
    #[error("the other product has sent {0}: upgrade both to the same release")]
    Protocol(&'static str),
    /// The spool has no room for a group.
    #[error(
        "the spool of the primary's leader has had no room for group {0}: the link is down or too \
         slow for its writes. See standby_spool_size in the members' settings"
    )]
    SpoolFull(u32),
    /// A group's recording was given up.
    #[error("the primary begins again with group {0}")]
    NotSpooled(u32),
    /// The stream of a group ends, and the next master continues it.
    #[error("group {0} has a new master")]
    NewMaster(u32),
    /// The standby cannot have the primary's moments.
    #[error("group {0} has slots at the primary, but no server at the standby")]
    GroupMissing(u32),
    /// The journal or the spool cannot be written or read.
    #[error("cannot use the standby's files in {}: {error}", folder.display())]
    Journal {
        /// Its folder.
        folder: PathBuf,
        /// The cause.
        error: io::Error,
    },
    /// The member's disk must keep room for its Raft log.
    #[error(
        "the disk of {} is nearly full: the leader of a standby needs room for a snapshot of all \
         groups",
        .0.display()
    )]
    DiskFull(PathBuf),
    /// The port for the servers cannot be opened.
    #[error("cannot listen on {address} for the standby's servers: {error}; see standby_port")]
    Port {
        /// Its address.
        address: String,
        /// The cause.
        error: io::Error,
    },
    /// Threads cannot be started.
    #[error("cannot start threads for the standby: {0}")]
    Threads(io::Error),
    /// A server cannot be in a standby.
    #[error("{address} {why}")]
    Unfit {
        /// The server.
        address: String,
        /// The cause.
        why: Misfit,
    },
    /// Servers have keys that nobody has agreed to lose.
    #[error("{what}: {servers}. To delete them, add --wipe {addresses}")]
    HasKeys {
        /// What the keys are.
        what: String,
        /// Each server with the number of its keys.
        servers: String,
        /// The value of the option.
        addresses: String,
    },
    /// Groups cannot be brought to the newest moment.
    #[error(
        "no server of these groups has the standby's newest moment: {groups}. {advice}. With \
         --partial, they are promoted with the data that they have"
    )]
    Incomplete {
        /// Their numbers.
        groups: String,
        /// What may help.
        advice: String,
    },
    /// A partial promotion would stop a primary that has more data.
    #[error(
        "the primary answers, and a partial promotion would make it refuse writes. To stop \
         following it, run `codis-admin standby remove` there first"
    )]
    PrimaryAnswers,
    /// The primary was asked to step down, and its answer is missing.
    #[error(
        "{0}. The primary may have stopped its writes, and then the switchover goes on when the \
         link is back: see `codis-admin standby status` at the primary"
    )]
    SwitchoverUnknown(Box<Self>),
    /// A switchover would not be quick or complete.
    #[error("{0}")]
    NoSwitchover(String),
}

impl StandbyError {
    pub(crate) fn journal(folder: &Path) -> impl Fn(io::Error) -> Self {
        move |error| Self::Journal { folder: folder.to_owned(), error }
    }
}

impl From<Gone> for StandbyError {
    fn from(_: Gone) -> Self {
        Self::NotLeader
    }
}

impl From<ReadError> for StandbyError {
    fn from(_: ReadError) -> Self {
        Self::NotLeader
    }
}

impl From<ChangeError> for StandbyError {
    fn from(error: ChangeError) -> Self {
        match error {
            ChangeError::Refused(refusal) => refusal.into(),
            _ => Self::NotLeader,
        }
    }
}

impl From<StandbyError> for Status {
    fn from(error: StandbyError) -> Self {
        match error {
            StandbyError::Refused(refusal) => refused::by_rule(refusal),
            StandbyError::NotLeader => Self::unavailable(error.to_string()),
            error => Self::failed_precondition(error.to_string()),
        }
    }
}
