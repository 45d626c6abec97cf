//! The results of a member: answers, notices and its status.

use std::collections::BTreeMap;

use super::super::message::Envelope;
use super::super::proposal::Refusal;

/// Identifies a proposal or a read until it is answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// The answer to a proposal or a read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    /// The proposal or read.
    pub ticket: Ticket,
    /// The result.
    pub kind: AnswerKind,
}

/// The result of a proposal or a read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AnswerKind {
    /// The proposal is committed and applied here.
    Applied {
        /// Its index in the log.
        index: u64,
        /// The state machine's answer; empty for a change of members.
        outcome: Vec<u8>,
    },
    /// The local state is at least as new as the read request: read [`super::Member::machine`] now.
    Readable {
        /// The index up to which the state is applied.
        index: u64,
    },
    /// It was not accepted, and no part of it will be applied.
    Refused(Refusal),
    /// It is unknown whether it was or will be applied. A retry must use the same request id, so
    /// that the state machine recognizes it.
    Unknown,
}

/// The current role of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// It appends to the log and replicates it.
    Leader,
    /// It follows the leader, or waits for one.
    Follower,
    /// It requests votes.
    Candidate,
    /// It follows the leader, but does not vote.
    Learner,
}

/// Why a member does not participate although its process is running.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// The disk is full. The member participates again by itself once there is space.
    #[error(
        "{0}: free some space in the data directory's file system; the member then continues by \
         itself"
    )]
    Full(String),
    /// It cannot continue. Only a restart may help.
    #[error("{0}: this member has stopped participating; fix the cause and restart it")]
    Failed(String),
}

/// Something that an operator may want to know.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Notice {
    /// The leader changed, as seen by this member; 0 means none.
    Leader {
        /// Its id.
        leader: u64,
        /// The term.
        term: u64,
    },
    /// The member stopped participating.
    Fault(Fault),
    /// The store accepts writes again, and the member participates again.
    Recovered,
    /// A change of members was applied.
    Members,
    /// This member was removed from the group.
    Removed,
    /// An image from the leader replaced the state.
    Installed {
        /// The index of the image.
        index: u64,
    },
    /// The leader had recorded entries for this member that its log lacks: acknowledged entries
    /// were lost here. The leader sends them again.
    LogLost {
        /// The last index in this member's log.
        last_index: u64,
        /// An index that it had acknowledged.
        acknowledged: u64,
    },
}

/// Everything that resulted from the calls since the last [`super::Member::drive`].
#[derive(Debug, Default)]
pub struct Output {
    /// Messages to send. Any of them may be lost, but the order of those to one peer should be
    /// preserved.
    pub messages: Vec<Envelope>,
    /// Finished proposals and reads.
    pub answers: Vec<Answer>,
    /// Other events.
    pub notices: Vec<Notice>,
}

/// The progress of a peer, as seen by the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// The last index that it is known to have made durable.
    pub matched: u64,
    /// Whether it has sent anything within the last two election timeouts.
    pub active: bool,
    /// The tick of its last message.
    pub heard: u64,
}

/// A member's view of itself and the group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// Its id.
    pub id: u64,
    /// The group's id.
    pub group: u64,
    /// Its role.
    pub role: Role,
    /// The leader; 0 if it is unknown.
    pub leader: u64,
    /// The term.
    pub term: u64,
    /// The last index that it knows to be committed.
    pub committed: u64,
    /// The last applied index.
    pub applied: u64,
    /// The first index in its log.
    pub first_index: u64,
    /// The last index in its log.
    pub last_index: u64,
    /// The index of its newest image.
    pub image_index: u64,
    /// The members with a vote.
    pub voters: Vec<u64>,
    /// The members without a vote.
    pub learners: Vec<u64>,
    /// Whether a change of members is in its joint phase.
    pub joint: bool,
    /// Every member's address.
    pub addresses: BTreeMap<u64, String>,
    /// Its peers' progress; empty unless it is the leader.
    pub progress: BTreeMap<u64, Progress>,
    /// Why it does not participate, if so.
    pub fault: Option<Fault>,
}
